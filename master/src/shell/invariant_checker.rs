//! Background invariant check of the running state machine, to detect inconsistent state before it
//! affects a client.
//!
//! Tests check all invariants after every step. In production, one agent is checked at a time, with
//! its tasks and offers, using at most 0.1 % of the thread's time.

use crate::shell::machine_thread::panic_message;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant},
};
use tepui_master_machine::{Machine, model::AgentId};

/// Minimum interval between two checks.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval until the next check is at least this multiple of the last check's duration.
const IDLE_TO_CHECK_RATIO: u32 = 1_000;
/// Minimum interval after a violation, so that the error does not flood the log.
const INTERVAL_AFTER_VIOLATION: Duration = Duration::from_secs(60);

/// Checks the invariants of the agents round robin, at a limited rate.
#[derive(Debug)]
pub(crate) struct InvariantChecker {
    last_agent: Option<AgentId>,
    next_check_at: Instant,
}

impl InvariantChecker {
    pub(crate) fn new(now: Instant) -> InvariantChecker {
        InvariantChecker {
            last_agent: None,
            next_check_at: now,
        }
    }

    /// Checks the next agent if a check is due. Logs an error and returns `false` if an invariant
    /// is violated.
    pub(crate) fn check_next_agent(&mut self, machine: &Machine) -> bool {
        let started_at = Instant::now();
        if started_at < self.next_check_at {
            return true;
        }
        let Some(agent) = machine
            .next_agent_to_check(self.last_agent.as_ref())
            .cloned()
        else {
            return true;
        };
        let result = catch_unwind(AssertUnwindSafe(|| machine.check_agent_invariants(&agent)));
        let idle_time = started_at.elapsed().saturating_mul(IDLE_TO_CHECK_RATIO);
        self.next_check_at = started_at + idle_time.max(MIN_CHECK_INTERVAL);
        if let Err(panic) = &result {
            self.next_check_at = started_at + idle_time.max(INTERVAL_AFTER_VIOLATION);
            let text = panic_message(panic.as_ref());
            tracing::error!(
                %agent,
                text,
                "state machine invariant violated: please report this bug; transferring \
                 leadership (tepui master transfer) rebuilds the in-memory state"
            );
        }
        self.last_agent = Some(agent);
        result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::{
        MachineConfig,
        model::{Resources, time},
    };
    use tepui_protocol::log::{self, operation::Kind};
    use tepui_state::ClusterState;

    /// Returns a state machine with two agents of 2 CPUs each, where a task on agent `b` uses 3.
    fn machine_with_overcommitted_agent() -> Machine {
        let cpus = |count| {
            let parsed = Resources::parse(&format!("cpus:{count}"), "*");
            parsed.expect("valid").to_wire()
        };
        let agent = |id: &str| {
            let mut record = log::Agent {
                agent_id: id.to_owned(),
                total: cpus(2),
                ..log::Agent::default()
            };
            record.set_state(log::AgentState::Admitted);
            Kind::PutAgent(Box::new(log::PutAgent {
                agent: Some(record),
            }))
        };
        let framework = log::Framework {
            framework_id: "f".to_owned(),
            ..log::Framework::default()
        };
        let task = log::Task {
            framework_id: "f".to_owned(),
            task_id: "t".to_owned(),
            agent_id: "b".to_owned(),
            resources: cpus(3),
            ..log::Task::default()
        };
        let mut state = ClusterState::new();
        for kind in [
            agent("a"),
            agent("b"),
            Kind::PutFramework(Box::new(log::PutFramework {
                framework: Some(framework),
            })),
            Kind::LaunchTask(Box::new(log::LaunchTask {
                task: Some(task),
                ..log::LaunchTask::default()
            })),
        ] {
            let operation = log::Operation { kind: Some(kind) };
            state.apply(&operation).expect("operation is valid");
        }
        let (now, wall) = (time::Instant(1), time::WallTime(1.0));
        Machine::recover(state, 1, now, wall, 7, "master", MachineConfig::default()).0
    }

    #[test]
    fn invariant_violation_is_detected_without_crashing() {
        let machine = machine_with_overcommitted_agent();
        let mut checker = InvariantChecker::new(Instant::now());
        assert!(checker.check_next_agent(&machine));
        assert_eq!(checker.last_agent.as_ref().map(AgentId::as_str), Some("a"));
        checker.next_check_at = Instant::now();
        assert!(!checker.check_next_agent(&machine));
        assert_eq!(checker.last_agent.as_ref().map(AgentId::as_str), Some("b"));
        assert!(
            checker.check_next_agent(&machine),
            "no check is due right after a violation"
        );
        assert_eq!(checker.last_agent.as_ref().map(AgentId::as_str), Some("b"));
    }
}
