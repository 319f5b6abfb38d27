//! `multi-framework`: runs service, build and analytics frameworks together until every task is
//! placed.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::{CallCost, Measurement, time_call},
    parameters::number,
    result::MetricUnit,
    workload::Workload,
};
use anyhow::{Result, bail};
use core::time::Duration;
use tepui_allocator::{FrameworkSpec, OfferAllocation};
use tepui_model::{Resources, Role};

const CYCLE: &str = "cycle";
const ROUNDS: &str = "rounds until all is placed";
const TOTAL_ALLOCATOR_TIME: &str = "allocator until all is placed";
/// Round limit; reaching it means that placement is stuck.
const MAX_ROUNDS: u64 = 10_000;
/// The default `refuse_seconds` in Mesos.
const REFUSE_DURATION: Duration = Duration::from_secs(5);

pub(super) static WORKLOAD: Workload = Workload {
    name: "multi-framework",
    description: "service, build and analytics frameworks use what they need from each offer, decline the \
         rest for 5 s, and suppress offers once done; measures the rounds and time until all \
         tasks are placed",
    parameters: &[
        number("agents", 80, 1, 100_000, "agents with 64 cpus and 488 GB"),
        number(
            "services",
            4,
            0,
            1_000,
            "frameworks with many small tasks of 0.1 cpus and 200 MB",
        ),
        number(
            "service_tasks",
            4_000,
            1,
            100_000,
            "tasks per service framework",
        ),
        number(
            "builds",
            500,
            0,
            10_000,
            "build servers with tasks of 0.5 cpus and 2 GB",
        ),
        number("build_tasks", 5, 1, 100_000, "tasks per build server"),
        number(
            "analytics",
            50,
            0,
            10_000,
            "analytics frameworks with tasks of 1 cpu and 8 GB",
        ),
        number(
            "analytics_tasks",
            20,
            1,
            100_000,
            "tasks per analytics framework",
        ),
        number(
            "tasks_per_offer",
            100,
            1,
            100_000,
            "maximum number of tasks launched per offer",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 5,
    goals: &[],
    estimate_memory: |values| {
        let frameworks = ["services", "builds", "analytics"].map(|it| values.number(it));
        let frameworks: u64 = frameworks.iter().sum();
        values.number("agents") * (AGENT_BYTES + frameworks * 64) + frameworks * FRAMEWORK_BYTES
    },
    run,
};

/// The tasks that one framework still has to place.
struct FrameworkDemand {
    pending_tasks: u64,
    task: Resources,
}

fn framework_demands(measure: &Measurement) -> Vec<(Role, FrameworkDemand)> {
    let mut demands = Vec::new();
    for (name, tasks, resources) in [
        ("services", "service_tasks", "cpus:0.1;mem:200"),
        ("builds", "build_tasks", "cpus:0.5;mem:2048"),
        ("analytics", "analytics_tasks", "cpus:1;mem:8192"),
    ] {
        let role = Role::from(name);
        let task = fixture::parse_resources(resources).allocate(&role);
        for _ in 0..measure.number(name) {
            let pending = measure.number(tasks);
            let task = task.clone();
            demands.push((
                role.clone(),
                FrameworkDemand {
                    pending_tasks: pending,
                    task,
                },
            ));
        }
    }
    demands
}

fn run(measure: &mut Measurement) -> Result<()> {
    let agents = measure.number("agents");
    let frameworks = framework_demands(measure).len() as u64;
    if frameworks == 0 {
        bail!("services, builds and analytics are all 0; set at least one of them to 1 or more");
    }
    baseline::measure(measure, agents, frameworks);
    measure.begin_phase("placing", measure.repeats);
    for _ in 0..measure.repeats {
        place_all(measure)?;
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}

fn place_all(measure: &mut Measurement) -> Result<()> {
    let mut fixture = AllocatorFixture::new(measure.seed);
    let mut demands: Vec<FrameworkDemand> = Vec::new();
    for (role, demand) in demands_in_subscription_order(measure) {
        let spec = FrameworkSpec {
            roles: [role].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        let id = fixture::framework_id(demands.len() as u64);
        fixture.allocator.add_framework(&id, spec);
        demands.push(demand);
    }
    let agent_resources =
        fixture::parse_resources("cpus:64;mem:499712;disk:1000000;ports:[31000-32000]");
    fixture.add_agents(measure.number("agents"), &agent_resources);
    let max_tasks = measure.number("tasks_per_offer");
    let mut pending: u64 = demands.iter().map(|it| it.pending_tasks).sum();
    let (tasks, mut rounds, mut total_cost) = (pending, 0, CallCost::default());
    let mut idle_rounds = 0;
    while pending > 0 {
        rounds += 1;
        let cycle = fixture.run_next_cycle();
        cycle.record(measure, CYCLE);
        add_cost(&mut total_cost, cycle.cost);
        let pending_before: u64 = pending;
        for it in &cycle.allocations {
            let demand = &mut demands[fixture::index_from_id(it.framework.as_str()) as usize];
            let (cost, used) = time_call(|| use_offer(&mut fixture, demand, it, max_tasks));
            add_cost(&mut total_cost, cost);
            pending -= used;
        }
        // Filters expire over time, so one round without a placement does not prove that placement
        // is stuck.
        idle_rounds = if pending_before == pending {
            idle_rounds + 1
        } else {
            0
        };
        if idle_rounds > 60 || rounds >= MAX_ROUNDS {
            measure.add_note(format!(
                "{pending} of {tasks} tasks were not placed within {rounds} rounds"
            ));
            break;
        }
    }
    measure.record_sample(ROUNDS, MetricUnit::Count, rounds as f64);
    measure.record_count(ROUNDS, "tasks", (tasks - pending) as f64);
    measure.record_per_call(TOTAL_ALLOCATOR_TIME, total_cost, 1);
    Ok(())
}

/// Returns the frameworks with the most tasks last, so that they gain no advantage from
/// subscription order.
fn demands_in_subscription_order(measure: &Measurement) -> Vec<(Role, FrameworkDemand)> {
    let mut demands = framework_demands(measure);
    demands.reverse();
    demands
}

fn add_cost(sum: &mut CallCost, cost: CallCost) {
    sum.time += cost.time;
    sum.memory.bytes += cost.memory.bytes;
}

/// Uses an offer for as many tasks as fit and declines the rest. Returns the number of tasks
/// placed.
fn use_offer(
    fixture: &mut AllocatorFixture,
    demand: &mut FrameworkDemand,
    offer: &OfferAllocation,
    max_tasks: u64,
) -> u64 {
    let mut unused = offer.with_allocation_role();
    let mut used = 0;
    while used < max_tasks.min(demand.pending_tasks) && unused.try_sub(&demand.task) {
        used += 1;
    }
    demand.pending_tasks -= used;
    let (allocator, now) = (&mut fixture.allocator, fixture.now);
    allocator.recover(
        now,
        &offer.framework,
        &offer.agent,
        &unused,
        Some(REFUSE_DURATION),
    );
    if demand.pending_tasks == 0 {
        allocator.suppress(&offer.framework, &[]);
    }
    used
}
