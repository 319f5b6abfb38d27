//! `trace-allocator`: places the jobs of a trace through offers and compares the result with an
//! omniscient scheduler.
//!
//! The run uses the trace's simulated time and never sleeps. Each user is a framework in the role
//! of its tier. It places its jobs in arrival order, declines unused resources for 5 s, and
//! suppresses offers when it has no pending tasks. For comparison, a scheduler that sees every host
//! and job places the same jobs without delay. The difference is the overhead of the offer model.

use super::{
    baseline,
    fixture::{self, AllocatorFixture},
};
use crate::{
    harness::{
        interrupt,
        measurement::Measurement,
        parameters::number,
        workload::{ALL_SIZES, GoalStatistic, NO_LIMIT, PerformanceGoal, Workload},
    },
    trace::{
        self, TIERS, TraceJob,
        omniscient::{JobTiming, ResourceSize, TaskGroupEnd, simulate_omniscient, to_nanos},
        parameters,
    },
};
use anyhow::{Result, bail};
use core::time::Duration;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
};
use tepui_allocator::{FrameworkSpec, OfferAllocation};
use tepui_model::{FrameworkId, Resource, Resources, Role, Scalar, time::Instant};

const RESPONSE_TIME: &str = "response of a job, by offers";
const WAIT_TIME: &str = "wait of a job, by offers";
const CYCLE: &str = "cycle";

const REFUSE_DURATION: Duration = Duration::from_secs(5);
/// Simulated seconds after the last arrival within which all tasks must be placed.
const MAX_DRAIN_SECONDS: f64 = 30.0 * 24.0 * 3600.0;

pub(super) static WORKLOAD: Workload = Workload {
    name: "trace-allocator",
    description: "runs the jobs of a trace (a CSV file, or generated from the seed) on a standalone \
         allocator in simulated time; compares response times with an omniscient scheduler",
    parameters: &[
        fixture::agents_parameter(500),
        parameters::FILE,
        parameters::jobs(2_000),
        parameters::users(50),
        parameters::FULL_PERCENT,
        parameters::max_duration(86_400),
        number(
            "cpus",
            32,
            1,
            1_024,
            "cpus per host, with 4 GB of memory per cpu",
        ),
        number(
            "interval_ms",
            1_000,
            10,
            60_000,
            "simulated time between allocation cycles",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 1,
    goals: &[PerformanceGoal {
        metric: RESPONSE_TIME,
        statistic: GoalStatistic::MedianRatio(trace::OMNISCIENT_METRICS.1),
        must: NO_LIMIT,
        aim: 1.1,
        sizes: ALL_SIZES,
    }],
    estimate_memory: |values| {
        // A job has a few dozen tasks at a time; the largest jobs have thousands.
        values.number("agents") * (fixture::AGENT_BYTES + values.number("users") * 64)
            + values.number("jobs") * 4_000
    },
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let agents = measure.number("agents");
    let cpus = measure.number("cpus") as i64 * 1_000;
    let host_size = ResourceSize {
        cpus,
        mem: cpus * 4,
    };
    let jobs = trace::load_jobs(measure, host_size, agents)?;
    baseline::measure(
        measure,
        agents,
        jobs.len().min(fixture::MAX_FRAMEWORKS as usize) as u64,
    );
    let by_offers = OfferSimulation::new(measure, &jobs, host_size, agents).run(measure)?;
    let Some(by_offers) = by_offers else {
        return Ok(());
    };
    let ideal = simulate_omniscient(&jobs, host_size, agents as usize);
    trace::record_response_times(measure, &jobs, (WAIT_TIME, RESPONSE_TIME), &by_offers);
    trace::record_response_times(measure, &jobs, trace::OMNISCIENT_METRICS, &ideal);
    measure.record_count(RESPONSE_TIME, "jobs", jobs.len() as f64);
    let tasks: u64 = jobs.iter().map(|it| it.tasks).sum();
    measure.record_count(RESPONSE_TIME, "tasks", tasks as f64);
    Ok(())
}

fn resources(task_size: ResourceSize, count: u64) -> Resources {
    let count = count as i64;
    let mut total = Resources::new();
    total.push(Resource::scalar(
        "cpus",
        Scalar::from_millis(task_size.cpus * count),
    ));
    total.push(Resource::scalar(
        "mem",
        Scalar::from_units(task_size.mem * count),
    ));
    total
}

struct SimulatedFramework {
    id: FrameworkId,
    role: Role,
    /// Jobs with unplaced tasks, as (job index, number of tasks).
    pending: VecDeque<(u32, u64)>,
}

struct OfferSimulation<'a> {
    jobs: &'a [TraceJob],
    fixture: AllocatorFixture,
    frameworks: Vec<SimulatedFramework>,
    /// Index of the framework that owns each job.
    owners: Vec<u32>,
    running: BinaryHeap<TaskGroupEnd>,
    job_times: Vec<JobTiming>,
}

impl<'a> OfferSimulation<'a> {
    fn new(
        measure: &Measurement,
        jobs: &'a [TraceJob],
        host_size: ResourceSize,
        agents: u64,
    ) -> OfferSimulation<'a> {
        let mut fixture = AllocatorFixture::new(measure.seed);
        for (tier, weight) in TIERS.iter().map(|it| (it.name, it.weight)) {
            fixture.allocator.set_weight(Role::from(tier), weight);
        }
        fixture.add_agents(agents, &resources(host_size, 1));
        let mut by_user: BTreeMap<(&str, &str), u32> = BTreeMap::new();
        let mut frameworks: Vec<SimulatedFramework> = Vec::new();
        let mut owners = Vec::new();
        for job in jobs {
            let next = frameworks.len() as u32;
            let index = *by_user.entry((&job.tier, &job.user)).or_insert(next);
            owners.push(index);
            if index != next {
                continue;
            }
            let (id, role) = (
                fixture::framework_id(next.into()),
                Role::from(job.tier.as_str()),
            );
            let spec = FrameworkSpec {
                roles: [role.clone()].into(),
                suppressed: [role.clone()].into(),
                active: true,
                ..FrameworkSpec::default()
            };
            fixture.allocator.add_framework(&id, spec);
            let pending = VecDeque::new();
            frameworks.push(SimulatedFramework { id, role, pending });
        }
        OfferSimulation {
            jobs,
            fixture,
            frameworks,
            owners,
            running: BinaryHeap::new(),
            job_times: vec![JobTiming::NOT_RUN; jobs.len()],
        }
    }

    /// Runs the trace to completion. Returns `None` if interrupted.
    fn run(mut self, measure: &mut Measurement) -> Result<Option<Vec<JobTiming>>> {
        let interval = measure.number("interval_ms") as f64 / 1e3;
        measure.begin_phase("trace jobs", self.jobs.len() as u64);
        let (mut arrived, mut now) = (0, 0.0);
        let last_arrival = self.jobs.last().map_or(0.0, |it| it.submit_secs);
        let mut unplaced: u64 = 0;
        loop {
            self.fixture.now = Instant(to_nanos(now));
            self.finish_due_tasks();
            while let Some(job) = self.jobs.get(arrived).filter(|it| it.submit_secs <= now) {
                let framework = &mut self.frameworks[self.owners[arrived] as usize];
                if framework.pending.is_empty() {
                    self.fixture.allocator.revive(&framework.id, &[]);
                }
                framework.pending.push_back((arrived as u32, job.tasks));
                unplaced += job.tasks;
                arrived += 1;
                measure.set_progress(arrived as u64);
            }
            if unplaced > 0 {
                let cycle = self.fixture.run_cycle_now();
                cycle.record(measure, CYCLE);
                for it in &cycle.allocations {
                    unplaced -= self.place_tasks(it, now);
                }
            }
            if unplaced == 0 && arrived == self.jobs.len() {
                return Ok(Some(self.job_times));
            }
            if interrupt::is_requested() {
                return Ok(None);
            }
            if now > last_arrival + MAX_DRAIN_SECONDS {
                bail!(
                    "{unplaced} tasks were still unplaced {MAX_DRAIN_SECONDS} s after the last \
                     job arrived"
                );
            }
            now += interval;
            // No tasks are pending: skip ahead to the next arrival.
            if unplaced == 0
                && let Some(next) = self.jobs.get(arrived)
            {
                now = now.max((next.submit_secs / interval).ceil() * interval);
            }
        }
    }

    fn finish_due_tasks(&mut self) {
        while let Some(Reverse((ends_at, agent, job, count))) = self.running.peek().copied()
            && ends_at <= self.fixture.now.as_nanos()
        {
            self.running.pop();
            let framework = &self.frameworks[self.owners[job as usize] as usize];
            let task_resources = resources(ResourceSize::of_task(&self.jobs[job as usize]), count);
            let task_resources = task_resources.allocate(&framework.role);
            let agent = fixture::agent_id(agent.into());
            let (allocator, now) = (&mut self.fixture.allocator, self.fixture.now);
            allocator.recover(now, &framework.id, &agent, &task_resources, None);
        }
    }

    /// Places pending tasks on an offer in arrival order. Returns the number placed.
    fn place_tasks(&mut self, offer: &OfferAllocation, now: f64) -> u64 {
        let index = fixture::index_from_id(offer.framework.as_str()) as usize;
        let agent = fixture::index_from_id(offer.agent.as_str()) as u32;
        let framework = &mut self.frameworks[index];
        let millis = |it: Option<Scalar>| it.map_or(0, Scalar::as_millis);
        let mut free = ResourceSize {
            cpus: millis(offer.resources.cpus()),
            mem: millis(offer.resources.mem()) / 1_000,
        };
        let offered = free;
        let mut placed = 0;
        for (job, pending) in &mut framework.pending {
            let (size, duration) = {
                let it = &self.jobs[*job as usize];
                (ResourceSize::of_task(it), it.duration)
            };
            let count = free.fit_count(size).min(*pending);
            if count == 0 {
                continue;
            }
            free.cpus -= size.cpus * count as i64;
            free.mem -= size.mem * count as i64;
            *pending -= count;
            placed += count;
            self.job_times[*job as usize].add(now, now + duration);
            self.running
                .push(Reverse((to_nanos(now + duration), agent, *job, count)));
        }
        framework.pending.retain(|it| it.1 > 0);
        let used = ResourceSize {
            cpus: offered.cpus - free.cpus,
            mem: offered.mem - free.mem,
        };
        let unused = offer
            .with_allocation_role()
            .difference(&resources(used, 1).allocate(&framework.role));
        let (allocator, time) = (&mut self.fixture.allocator, self.fixture.now);
        allocator.recover(
            time,
            &offer.framework,
            &offer.agent,
            &unused,
            Some(REFUSE_DURATION),
        );
        if framework.pending.is_empty() {
            allocator.suppress(&offer.framework, &[]);
        }
        placed
    }
}
