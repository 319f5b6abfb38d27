//! Scenarios for the Chronos scheduler under cluster faults.

use super::{
    Scenario, check_at_least, cluster_spec, count_tasks_ran_since, fault, plan,
    services::scheduler_failovers,
};
use crate::{
    clock::SECOND,
    generate::PlanProfile,
    network::SimHost,
    plan::{ClusterSpec, Fault, PlanStep, SimPlan},
    random::SimRng,
    workload::FrameworkSpec,
    world::World,
};
use std::collections::BTreeSet;

/// Random faults of every kind for this seed, plus wall clock changes.
pub(super) const JOBS: Scenario = Scenario {
    name: "jobs",
    invariant: "every scheduled time results in a run or a history entry, under any fault",
    plan: |seed| SimPlan::draw(seed, PlanProfile::Jobs),
    check: |_| Ok(()),
};

/// Only the scheduler's leader fails, so no other fault can explain a lost or duplicate run.
pub(super) const LEADERS_OF_JOBS: Scenario = Scenario {
    name: "leaders_of_jobs",
    invariant: "a job scheduler failover neither loses nor duplicates a run",
    plan: |seed| {
        let parts = scheduler_failovers(&mut SimRng::new(seed, "leaders of jobs"));
        plan(
            cluster_spec(seed, vec![FrameworkSpec::jobs(), FrameworkSpec::batch()]),
            parts,
        )
    },
    check: |world| check_jobs_ran(world, 0),
};

/// The 2015 Jepsen test of Chronos 2.3: repeated partitions with schedulers and agents on both
/// sides. In that test, jobs ran late or not at all until Chronos was restarted.
pub(super) const PARTITIONS_OF_JOBS: Scenario = Scenario {
    name: "partitions_of_jobs",
    invariant: "jobs run on schedule again after any partition",
    plan: |seed| {
        let mut random = SimRng::new(seed, "partitions of jobs");
        let shape = cluster_spec(seed, vec![FrameworkSpec::jobs()]);
        let masters = (0..shape.masters).map(SimHost::Master);
        let agents = (0..shape.agents).map(SimHost::Agent);
        let hosts: Vec<SimHost> = masters
            .chain(agents)
            .chain([SimHost::Framework(0)])
            .collect();
        let mut parts = Vec::new();
        for at in [5, 13, 21, 29] {
            let is_here = |_: &SimHost| random.chance(500);
            let (from, to): (BTreeSet<SimHost>, BTreeSet<SimHost>) =
                hosts.iter().copied().partition(is_here);
            let cut = Fault::Partition {
                from,
                to,
                symmetric: true,
                duration: 6 * SECOND,
            };
            parts.push(fault(at * SECOND, cut));
        }
        plan(shape, parts)
    },
    check: |world| check_jobs_ran(world, 36 * SECOND),
};

/// Agents are partitioned in turn, some for less and some for more than the time after which their
/// runs are abandoned.
pub(super) const AGENTS_OF_JOBS: Scenario = Scenario {
    name: "agents_of_jobs",
    invariant: "a run on an unreachable agent gets no second task until it is abandoned",
    plan: |seed| {
        let mut random = SimRng::new(seed, "agents of jobs");
        let shape = cluster_spec(seed, vec![FrameworkSpec::jobs(), FrameworkSpec::batch()]);
        let masters: BTreeSet<SimHost> = (0..shape.masters).map(SimHost::Master).collect();
        let mut parts: Vec<(u64, PlanStep)> = Vec::new();
        for number in 0..shape.agents {
            let cut = Fault::Partition {
                from: BTreeSet::from([SimHost::Agent(number)]),
                to: masters.clone(),
                symmetric: random.chance(500),
                duration: random.between(5, 25) * SECOND,
            };
            parts.push(fault((5 + 5 * number as u64) * SECOND, cut));
        }
        plan(shape, parts)
    },
    check: |world| check_jobs_ran(world, 0),
};

/// The leader's clock is a month ahead for a while. Then it is corrected, or a leader with a
/// correct clock takes over.
pub(super) const CLOCKS_OF_JOBS: Scenario = Scenario {
    name: "clocks_of_jobs",
    invariant: "jobs resume from the current time after a clock was far ahead",
    plan: |seed| {
        let mut random = SimRng::new(seed, "clocks of jobs");
        let host = SimHost::Framework(0);
        let ahead = Fault::SetWallClock {
            host,
            error: 30 * 24 * 3_600,
        };
        let right = Fault::SetWallClock { host, error: 0 };
        let mut parts = vec![
            fault(random.between(5, 12) * SECOND, ahead),
            fault(random.between(14, 20) * SECOND, right),
        ];
        if random.chance(500) {
            parts.extend(scheduler_failovers(&mut random));
        }
        plan(
            cluster_spec(seed, vec![FrameworkSpec::jobs(), FrameworkSpec::batch()]),
            parts,
        )
    },
    // Jobs run every 6 and every 4 seconds, plus their dependents.
    check: |world| check_jobs_ran(world, 30 * SECOND),
};

/// All agents are partitioned until their runs are abandoned, then return with their tasks. The
/// scheduler is down until the masters mark the agents unreachable, because an earlier kill would
/// be queued for the agent and stop the task on its return.
pub(super) const STRANGERS_OF_JOBS: Scenario = Scenario {
    name: "strangers_of_jobs",
    invariant: "the task of an abandoned run is killed when its agent returns",
    plan: |seed| {
        let shape = ClusterSpec {
            duration: 50 * SECOND,
            ..cluster_spec(seed, vec![FrameworkSpec::jobs()])
        };
        let away = Fault::Partition {
            from: (0..shape.agents).map(SimHost::Agent).collect(),
            to: (0..shape.masters).map(SimHost::Master).collect(),
            symmetric: true,
            duration: 28 * SECOND,
        };
        // Agents are marked unreachable after at most twelve seconds of unanswered pings.
        let dead = Fault::CrashFramework {
            framework: 0,
            duration: 14 * SECOND,
        };
        let at = 16 * SECOND;
        plan(shape, vec![fault(at, away), fault(at, dead)])
    },
    check: |world| check_jobs_ran(world, 0),
};

/// Checks that job tasks launched from `since` on ran.
fn check_jobs_ran(world: &World, since: u64) -> Result<(), String> {
    check_at_least(count_tasks_ran_since(world, 0, since), 6, "job tasks ran")
}
