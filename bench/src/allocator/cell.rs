//! `cell`: a Borg-style cell with several host types and a workload mix modeled on public traces.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::{CallCost, Measurement, time_call},
    parameters::number,
    random::WorkloadRng,
    result::MetricUnit,
    workload::Workload,
};
use anyhow::Result;
use core::time::Duration;
use std::{cmp::Reverse, collections::BinaryHeap};
use tepui_allocator::FrameworkSpec;
use tepui_model::{AgentId, FrameworkId, Resource, Resources, Role, Scalar};

const CYCLE: &str = "cycle";
const CALLS: &str = "calls between cycles, each";
const TASKS: &str = "tasks placed in a cycle";
const FILLING: &str = "cycle while filling";

/// Duration of the filter with which a framework declines unused resources.
const REFUSE_DURATION: Duration = Duration::from_secs(5);

/// Host types as (share in parts per thousand, cpus, memory in GB). The mix follows the public 2011
/// trace, in which two types make up 53 % and 31 % of the hosts, scaled to 64 cpus and 256 GB.
const HOST_TYPES: [(u64, i64, i64); 6] = [
    (530, 32, 128),
    (310, 32, 64),
    (80, 32, 192),
    (60, 64, 256),
    (10, 16, 64),
    (10, 32, 32),
];

/// Workload tiers as (role, weight in millionths, percent of all cpus, percent of frameworks,
/// median task cpus in thousandths, median task memory in MB, median task duration in seconds).
const TIERS: [(&str, u64, u64, u64, f64, f64, f64); 3] = [
    ("production", 8_000_000, 50, 20, 1_500.0, 6_000.0, 20_000.0),
    ("batch", 2_000_000, 35, 50, 800.0, 2_000.0, 300.0),
    ("free", 1_000_000, 15, 30, 400.0, 1_000.0, 60.0),
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "cell",
    description: "hosts of six types run production, batch and free tiers, weighted in that order; \
         finished tasks are replaced to keep the cell at the target utilization",
    parameters: &[
        fixture::agents_parameter(12_500),
        fixture::frameworks_parameter(200),
        number(
            "full_percent",
            80,
            1,
            95,
            "cpu demand, in percent of the cell's capacity",
        ),
        number(
            "filling",
            20,
            1,
            1_000,
            "initial cycles that fill the cell; reported separately",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 60,
    goals: &[],
    estimate_memory: |values| {
        // About 40 tasks per host, each tracked by the harness.
        let agents = values.number("agents");
        agents * (AGENT_BYTES + 40 * 64 + values.number("frameworks") * 16)
            + values.number("frameworks") * FRAMEWORK_BYTES
    },
    run,
};

/// A running task, ordered by end time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RunningTask {
    ends_at: u64,
    agent: u32,
    framework: u32,
    cpus: i64,
    mem: i64,
}

struct CellFramework {
    id: FrameworkId,
    role: Role,
    tier: usize,
    /// Unmet cpu demand, in thousandths of a cpu.
    pending_millicpus: i64,
}

struct CellSimulation {
    fixture: AllocatorFixture,
    random: WorkloadRng,
    agents: Vec<AgentId>,
    frameworks: Vec<CellFramework>,
    running: BinaryHeap<Reverse<RunningTask>>,
}

fn host_size(index: u64) -> (i64, i64) {
    // Spread the host types evenly for any number of hosts.
    let mut permille = index * 389 % 1_000;
    for (share, cpus, mem) in HOST_TYPES {
        match permille.checked_sub(share) {
            Some(remainder) => permille = remainder,
            None => return (cpus, mem),
        }
    }
    (32, 64)
}

fn cpus_and_mem(cpus: i64, mem: i64) -> Resources {
    let mut resources = Resources::new();
    resources.push(Resource::scalar("cpus", Scalar::from_millis(cpus)));
    resources.push(Resource::scalar("mem", Scalar::from_units(mem)));
    resources
}

fn build_cell(measure: &Measurement) -> CellSimulation {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let mut fixture = AllocatorFixture::new(measure.seed);
    let mut cpus = 0;
    let mut ids = Vec::new();
    for index in 0..agents {
        let (host_cpus, mem) = host_size(index);
        cpus += host_cpus * 1_000;
        let mut total = cpus_and_mem(host_cpus * 1_000, mem * 1_024);
        total.add(&fixture::parse_resources(
            "disk:1000000;ports:[31000-32000]",
        ));
        let id = fixture::agent_id(index);
        fixture
            .allocator
            .add_agent(&id, fixture::agent_spec(index, &total), true);
        ids.push(id);
    }
    let demand = cpus / 100 * measure.number("full_percent") as i64;
    for (name, weight, ..) in TIERS {
        fixture.allocator.set_weight(Role::from(name), weight);
    }
    let mut cell_frameworks: Vec<CellFramework> = Vec::new();
    for index in 0..frameworks {
        // Assign frameworks to tiers by percentage. The first tier always gets at least one.
        let percentile = index * 100 / frameworks;
        let production_percent = TIERS[0].3;
        let tier = match percentile {
            it if it < production_percent => 0,
            it if it < production_percent + TIERS[1].3 => 1,
            _ => 2,
        };
        let role = Role::from(format!("{}/team-{}", TIERS[tier].0, index % 10));
        let id = fixture::framework_id(index);
        let spec = FrameworkSpec {
            roles: [role.clone()].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        fixture.allocator.add_framework(&id, spec);
        cell_frameworks.push(CellFramework {
            id,
            role,
            tier,
            pending_millicpus: 0,
        });
    }
    for (tier, tier_config) in TIERS.iter().enumerate() {
        let count = cell_frameworks
            .iter()
            .filter(|it| it.tier == tier)
            .count()
            .max(1) as i64;
        for it in cell_frameworks.iter_mut().filter(|it| it.tier == tier) {
            it.pending_millicpus = demand / 100 * tier_config.2 as i64 / count;
        }
    }
    CellSimulation {
        fixture,
        random: measure.random(5),
        agents: ids,
        frameworks: cell_frameworks,
        running: BinaryHeap::new(),
    }
}

impl CellSimulation {
    /// Releases the resources of tasks whose end time has passed. Returns the number of such tasks.
    fn finish_due_tasks(&mut self) -> u64 {
        let now = self.fixture.now.as_nanos();
        let mut ended = 0;
        while let Some(Reverse(it)) = self.running.peek().copied()
            && it.ends_at <= now
        {
            self.running.pop();
            let framework = &mut self.frameworks[it.framework as usize];
            framework.pending_millicpus += it.cpus;
            let resources = cpus_and_mem(it.cpus, it.mem).allocate(&framework.role);
            let agent = &self.agents[it.agent as usize];
            self.fixture.allocator.recover(
                self.fixture.now,
                &framework.id,
                agent,
                &resources,
                None,
            );
            ended += 1;
        }
        ended
    }

    /// Places tasks on an offer while the framework has unmet demand. Returns the number placed.
    fn place_tasks(&mut self, offer: &tepui_allocator::OfferAllocation) -> u64 {
        let index = fixture::index_from_id(offer.framework.as_str()) as usize;
        let framework = &mut self.frameworks[index];
        let (_, _, _, _, cpus, mem, seconds) = TIERS[framework.tier];
        let free = |it: Option<Scalar>| it.map_or(0, Scalar::as_millis);
        let (mut free_cpus, mut free_mem) = (
            free(offer.resources.cpus()),
            free(offer.resources.mem()) / 1_000,
        );
        let (mut used_cpus, mut used_mem, mut placed) = (0, 0, 0);
        while framework.pending_millicpus > 0 {
            let cpus = (self.random.log_normal(cpus, 0.8) as i64).clamp(10, 16_000);
            let mem = (self.random.log_normal(mem, 0.8) as i64).clamp(32, 60_000);
            if cpus > free_cpus || mem > free_mem {
                break;
            }
            free_cpus -= cpus;
            free_mem -= mem;
            used_cpus += cpus;
            used_mem += mem;
            framework.pending_millicpus -= cpus;
            placed += 1;
            let seconds = self.random.log_normal(seconds, 1.0);
            let runtime = Duration::from_secs_f64(seconds.clamp(1.0, 1e6));
            self.running.push(Reverse(RunningTask {
                ends_at: (self.fixture.now + runtime).as_nanos(),
                agent: fixture::index_from_id(offer.agent.as_str()) as u32,
                framework: index as u32,
                cpus,
                mem,
            }));
        }
        let used = cpus_and_mem(used_cpus, used_mem).allocate(&framework.role);
        let unused = offer.with_allocation_role().difference(&used);
        let (allocator, now) = (&mut self.fixture.allocator, self.fixture.now);
        allocator.recover(
            now,
            &offer.framework,
            &offer.agent,
            &unused,
            Some(REFUSE_DURATION),
        );
        placed
    }
}

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    baseline::measure(measure, agents, frameworks);
    let mut cell = build_cell(measure);
    let filling = measure.number("filling");
    measure.begin_phase("cycles", filling + measure.repeats);
    for round in 0..filling + measure.repeats {
        let (finish_cost, ended) = time_call(|| cell.finish_due_tasks());
        let cycle = cell.fixture.run_next_cycle();
        let (place_cost, placed) = time_call(|| -> u64 {
            cycle
                .allocations
                .iter()
                .map(|it| cell.place_tasks(it))
                .sum()
        });
        if round < filling {
            cycle.record(measure, FILLING);
        } else {
            cycle.record(measure, CYCLE);
            let mut total_cost: CallCost = finish_cost;
            total_cost.time += place_cost.time;
            total_cost.memory.bytes += place_cost.memory.bytes;
            measure.record_per_call(CALLS, total_cost, ended + cycle.allocations.len() as u64);
            measure.record_sample(TASKS, MetricUnit::Count, placed as f64);
        }
        if !measure.finish_step() {
            break;
        }
    }
    let used_cpus: i64 = cell.running.iter().map(|it| it.0.cpus).sum();
    let total_cpus: i64 = (0..agents).map(|it| host_size(it).0 * 1_000).sum();
    measure.add_note(format!(
        "at the end of the run, {} tasks use {:.1} % of the cpus",
        cell.running.len(),
        used_cpus as f64 / total_cpus as f64 * 100.0
    ));
    Ok(())
}
