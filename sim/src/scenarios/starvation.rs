//! Scenarios in which a task that needs a whole agent waits behind an endless stream of small jobs.
//! The bounds follow from `docs/operate/sharing.md`.

use super::{Scenario, check_at_least, cluster_spec, plan};
use crate::{
    agent::CPUS,
    clock::{MILLI, SECOND},
    plan::{ClusterSpec, SimPlan},
    workload::{Contest, FrameworkSpec},
    world::World,
};

const LONGEST_JOB: u64 = Contest::JOB_DURATION.1;

/// Time for the reports, scans and offers between a submission and its launch.
const MARGIN: u64 = 4 * SECOND;

/// A run is overdue after ten times the mean duration, which is less than the longest. The jobs on
/// the held agent then have to end.
const MAX_JOB_WAIT: u64 = 10 * LONGEST_JOB + LONGEST_JOB + MARGIN;

/// The master holds room after two seconds. The job scheduler may backfill it while the jobs in the
/// way are expected to run, and then the backfilled ones have to end.
const MAX_SERVICE_WAIT: u64 = 2 * SECOND + 2 * LONGEST_JOB + MARGIN;

/// The job scheduler holds the room, within its role.
pub(super) const LARGE_JOB: Scenario = Scenario {
    name: "large_job",
    invariant: "a stream of small jobs does not starve a large one",
    plan: |seed| contest(seed, vec![jobs(Contest::LargeTask)], MAX_JOB_WAIT),
    check: |world| check_large_task_started(world, MAX_JOB_WAIT),
};

/// The master holds the room, against the role with the larger share.
pub(super) const LARGE_SERVICE: Scenario = Scenario {
    name: "large_service",
    invariant: "a stream of small jobs does not starve a large service",
    plan: |seed| service_contest(seed, Contest::LargeTask),
    check: |world| check_large_task_started(world, MAX_SERVICE_WAIT),
};

/// The check for leaked claims, which ends every run, finds a hold that is left.
pub(super) const WITHDRAWN_DEMAND: Scenario = Scenario {
    name: "withdrawn_demand",
    invariant: "a hold ends when the service that it is for is deleted",
    plan: |seed| service_contest(seed, Contest::WithdrawnService),
    check: |world| {
        let holds = u64::from(world.core.checkers.claims.has_seen_hold);
        check_at_least(holds, 1, "holds")
    },
};

fn jobs(contest: Contest) -> FrameworkSpec {
    FrameworkSpec {
        contest: Some(contest),
        ..FrameworkSpec::jobs()
    }
}

fn service_contest(seed: u64, part: Contest) -> SimPlan {
    let services = FrameworkSpec {
        contest: Some(part),
        ..FrameworkSpec::services(false)
    };
    contest(
        seed,
        vec![services, jobs(Contest::SmallJobs)],
        MAX_SERVICE_WAIT,
    )
}

/// Returns a plan without faults, whose stream of small jobs outlasts `max_wait`.
fn contest(seed: u64, frameworks: Vec<FrameworkSpec>, max_wait: u64) -> SimPlan {
    let cluster = ClusterSpec {
        masters: 1,
        agents: 2,
        duration: Contest::LARGE_AT + max_wait,
        ..cluster_spec(seed, frameworks)
    };
    plan(cluster, Vec::new())
}

fn check_large_task_started(world: &World, max_wait: u64) -> Result<(), String> {
    let checkers = &world.core.checkers;
    let ran = || {
        checkers
            .tasks
            .iter()
            .filter(|it| checkers.launches.get(&it.plan.id).is_some())
    };
    let large = ran().find(|it| it.plan.cpus == CPUS * 1000);
    let launched_at = large.ok_or("the large task never ran")?.requested_at;
    let wait = launched_at - Contest::LARGE_AT;
    if wait > max_wait {
        let (wait, max_wait) = (wait / MILLI, max_wait / MILLI);
        return Err(format!(
            "the large task waited {wait} ms, expected at most {max_wait}"
        ));
    }
    let passed = ran().filter(|it| (Contest::LARGE_AT..launched_at).contains(&it.requested_at));
    check_at_least(
        passed.count() as u64,
        4,
        "small jobs started while the large task waited",
    )
}
