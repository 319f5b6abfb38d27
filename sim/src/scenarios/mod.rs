//! Named scenarios, based on failures seen in production. Each has a plan that provokes the failure
//! and a final check in addition to the continuous checkers.

mod agents;
mod autoscaler;
mod availability;
mod clients;
mod executors;
mod jobs;
mod masters;
mod operators;
mod releases;
mod resources;
mod services;
mod starvation;
mod stateful;
mod tasks;
mod teams;

use crate::{
    clock::SECOND,
    network::SimHost,
    plan::{ClusterSpec, Fault, PlanStep, SimPlan},
    workload::FrameworkSpec,
    world::{RunOptions, RunOutcome, World, run_checked},
};

/// A named plan with a final check.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name used on the command line.
    pub name: &'static str,
    /// The property that the scenario tests.
    pub invariant: &'static str,
    plan: fn(u64) -> SimPlan,
    check: fn(&World) -> Result<(), String>,
}

/// Runs a scenario with a seed.
pub fn run(scenario: &Scenario, seed: u64, options: RunOptions) -> RunOutcome {
    run_checked((scenario.plan)(seed), options, scenario.check)
}

/// All scenarios.
pub const ALL: &[Scenario] = &[
    clients::UNEXPECTED_MESSAGES,
    clients::CRASHED_FRAMEWORK,
    clients::RESUBSCRIPTIONS,
    masters::STUCK_ELECTION,
    masters::BUSY_MACHINES,
    masters::HANGING_DISKS,
    masters::HAND_OVERS,
    masters::SLOW_ROWS,
    clients::SLOW_READER,
    tasks::LOST_KILL,
    agents::AGENT_CRASHES,
    resources::PERSISTENT_DATA,
    resources::SLOW_OPERATIONS,
    agents::SLOW_AGENT,
    tasks::DEAD_TASKS,
    resources::OVERCOMMIT,
    agents::RETURNING_AGENTS,
    operators::MAINTENANCE,
    masters::REGISTERS,
    masters::RESTORED_BACKUP,
    tasks::LOST_ENDS,
    masters::OLD_LEADER,
    agents::OLD_REGISTRATIONS,
    masters::PANICS,
    resources::QUOTA,
    resources::GUARANTEES,
    clients::REFUSED_OFFERS,
    clients::NEVER_DECLINES,
    clients::HOARDERS,
    clients::UNRULY_FRAMEWORKS,
    clients::MISTAKES,
    clients::RACKS,
    operators::DRAINS,
    operators::WITHDRAWN_AGENTS,
    resources::WEIGHTS,
    clients::FAILOVER_TIMEOUT,
    masters::MASS_RETURN,
    masters::MEMBERS_REPLACED,
    masters::FULL_DISKS,
    masters::UPGRADE,
    agents::FORGOTTEN_AGENTS,
    services::SERVICES,
    services::LEADERS_OF_SERVICES,
    services::AGENTS_OF_SERVICES,
    jobs::JOBS,
    jobs::LEADERS_OF_JOBS,
    jobs::PARTITIONS_OF_JOBS,
    jobs::AGENTS_OF_JOBS,
    jobs::CLOCKS_OF_JOBS,
    jobs::STRANGERS_OF_JOBS,
    executors::EXECUTORS,
    executors::AGENTS_OF_EXECUTORS,
    services::PODS,
    services::LEADERS_OF_PODS,
    autoscaler::AUTOSCALER,
    autoscaler::AUTOSCALER_FAILOVERS,
    autoscaler::PROVIDER_FAULTS,
    availability::MASS_PARTITION,
    availability::RESTORED_SERVICES,
    availability::SINGLE_INSTANCE,
    starvation::LARGE_JOB,
    starvation::LARGE_SERVICE,
    starvation::WITHDRAWN_DEMAND,
    releases::STATEFUL_SERVICES,
    releases::RESIZED_VOLUMES,
    releases::MOVED_VOLUMES,
    releases::PRE_DEPLOYS,
    releases::CANARIES,
    stateful::RETURNING_VOLUMES,
    stateful::ABANDONED_VOLUMES,
    stateful::RESTORED_MEMBERS,
    stateful::RESTORED_MAINTENANCE,
    stateful::RESTORED_ABSENCE,
    stateful::RECREATED_MEMBERS,
    masters::SLOW_LEADER_DISK,
    teams::PREEMPTION,
    teams::TEAMS,
];

// ------------------------------------------------------------ final checks

fn check_at_least(actual: u64, min: u64, description: &str) -> Result<(), String> {
    if actual >= min {
        Ok(())
    } else {
        Err(format!(
            "only {actual} {description}, expected at least {min}"
        ))
    }
}

/// Checks that at least `min` tasks of a framework ran.
fn check_tasks_ran(world: &World, framework: usize, min: u64) -> Result<(), String> {
    check_tasks_ran_since(world, framework, 0, min)
}

/// Checks that at least `min` tasks that a framework launched from `since` on ran.
fn check_tasks_ran_since(
    world: &World,
    framework: usize,
    since: u64,
    min: u64,
) -> Result<(), String> {
    let ran = count_tasks_ran_since(world, framework, since);
    check_at_least(ran, min, &format!("tasks of framework {framework} ran"))
}

/// Counts the tasks that a framework launched from `since` on and that ran.
fn count_tasks_ran_since(world: &World, framework: usize, since: u64) -> u64 {
    let checkers = &world.core.checkers;
    let launched = checkers.tasks.iter();
    let launched = launched.filter(|it| it.plan.framework == framework && it.requested_at >= since);
    let ran = launched.filter(|it| checkers.launches.get(&it.plan.id).is_some());
    ran.count() as u64
}

fn check_max_terms(world: &World, max: usize) -> Result<(), String> {
    let terms = world.core.checkers.history.term_count();
    if terms <= max {
        Ok(())
    } else {
        Err(format!(
            "{terms} terms, more than the injected faults explain"
        ))
    }
}

// ------------------------------------------------------------ plan builders

/// Crashes the current leader at time `at`. With `power_loss`, its peers are not notified.
fn crash_leader(at: u64, power_loss: bool, duration: u64) -> (u64, PlanStep) {
    fault(
        at,
        Fault::CrashMaster {
            master: 0,
            target_leader: true,
            power_loss,
            duration,
        },
    )
}

fn fault(at: u64, fault: Fault) -> (u64, PlanStep) {
    (at, PlanStep::Fault(fault))
}

fn cluster_spec(seed: u64, frameworks: Vec<FrameworkSpec>) -> ClusterSpec {
    ClusterSpec {
        frameworks,
        duration: 40 * SECOND,
        ..ClusterSpec::healthy(seed)
    }
}

fn plan(cluster: ClusterSpec, mut steps: Vec<(u64, PlanStep)>) -> SimPlan {
    steps.sort_by_key(|(at, _)| *at);
    SimPlan { cluster, steps }
}

/// Returns a batch framework in `role` that uses as many resources as it can.
fn greedy(role: &str) -> FrameworkSpec {
    FrameworkSpec {
        role: role.to_owned(),
        max_tasks: 16,
        ..FrameworkSpec::batch()
    }
}

fn pause(at: u64, host: SimHost, duration: u64) -> (u64, PlanStep) {
    let target_leader = false;
    fault(
        at,
        Fault::Pause {
            host,
            target_leader,
            duration,
        },
    )
}
