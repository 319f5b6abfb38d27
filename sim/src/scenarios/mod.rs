//! What went wrong in practice, each by name: a plan that leads there, and what must hold at its
//! end beside everything that the checkers watch all the time.

mod agents;
mod clients;
mod jobs;
mod masters;
mod operators;
mod resources;
mod services;
mod tasks;

use crate::{
    clock::SECOND,
    network::SimHost,
    plan::{ClusterSpec, Fault, PlanStep, SimPlan},
    workload::FrameworkSpec,
    world::{RunOptions, RunOutcome, World, run_checked},
};

/// A scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// What must hold.
    pub invariant: &'static str,
    plan: fn(u64) -> SimPlan,
    check: fn(&World) -> Result<(), String>,
}

/// Runs a scenario under a seed.
pub fn run(scenario: &Scenario, seed: u64, options: RunOptions) -> RunOutcome {
    run_checked((scenario.plan)(seed), options, scenario.check)
}

/// All of them.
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
    clients::ROUGH_MANNERS,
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
];

// ------------------------------------------------------------ what must hold at the end

fn check_at_least(actual: u64, min: u64, description: &str) -> Result<(), String> {
    match actual >= min {
        true => Ok(()),
        false => Err(format!(
            "only {actual} {description}, expected at least {min}"
        )),
    }
}

/// A framework got its work done meanwhile.
fn check_tasks_ran(world: &World, framework: usize, min: u64) -> Result<(), String> {
    check_tasks_ran_since(world, framework, 0, min)
}

/// The same of what it asked for after a time.
fn check_tasks_ran_since(
    world: &World,
    framework: usize,
    since: u64,
    min: u64,
) -> Result<(), String> {
    let ran = count_tasks_ran_since(world, framework, since);
    check_at_least(ran, min, &format!("tasks of framework {framework} ran"))
}

/// Tasks of a framework that were asked for after a time and ran.
fn count_tasks_ran_since(world: &World, framework: usize, since: u64) -> u64 {
    let checkers = &world.core.checkers;
    let launched = checkers.tasks.iter();
    let launched = launched.filter(|it| it.plan.framework == framework && it.requested_at >= since);
    let ran = launched.filter(|it| checkers.launches.get(&it.plan.id).is_some());
    ran.count() as u64
}

fn check_max_terms(world: &World, max: usize) -> Result<(), String> {
    let terms = world.core.checkers.history.term_count();
    match terms <= max {
        true => Ok(()),
        false => Err(format!(
            "{terms} terms, more than the injected faults explain"
        )),
    }
}

// ------------------------------------------------------------ how to get there

/// Whoever leads then dies, with what its disk had not synced when the `power` fails.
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

/// Batches of one role that hold all they can.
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
