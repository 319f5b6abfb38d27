//! Looks at the machine's tables while it works, so that a contradiction is known before a client
//! suffers of it.
//!
//! Tests check all tables after every step. Here it is one agent after the other, with what it runs
//! and was offered of: never more than a thousandth of the thread's time.

use crate::shell::machine_thread::panic_text;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::{Duration, Instant},
};
use tepui_master_machine::{Machine, model::AgentId};

/// The shortest time between two looks.
const PAUSE: Duration = Duration::from_millis(100);
/// So many times as long as a look took it is waited for the next one.
const REST: u32 = 1_000;
/// After a contradiction: who reads the log has understood.
const LONG_PAUSE: Duration = Duration::from_secs(60);

/// Whose turn is next, and when.
#[derive(Debug)]
pub(crate) struct Audit {
    last: Option<AgentId>,
    next: Instant,
}

impl Audit {
    pub(crate) fn new(now: Instant) -> Audit {
        Audit {
            last: None,
            next: now,
        }
    }

    /// Checks the next agent, if it is time. False when something is wrong, which is logged.
    pub(crate) fn look(&mut self, machine: &Machine) -> bool {
        let began = Instant::now();
        if began < self.next {
            return true;
        }
        let Some(agent) = machine.agent_after(self.last.as_ref()).cloned() else {
            return true;
        };
        let checked = catch_unwind(AssertUnwindSafe(|| machine.check_agent(&agent)));
        let rest = began.elapsed().saturating_mul(REST);
        self.next = began + rest.max(PAUSE);
        if let Err(panic) = &checked {
            self.next = began + rest.max(LONG_PAUSE);
            let text = panic_text(panic.as_ref());
            tracing::error!(
                %agent,
                text,
                "the machine's tables contradict each other: please report this; another leader \
                 (tepui master transfer) builds them anew"
            );
        }
        self.last = Some(agent);
        checked.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::{
        Config,
        model::{
            Resources,
            log::{self, operation::Kind},
            time,
        },
    };
    use tepui_state::ClusterState;

    /// Two agents with 2 cpus each; tasks on `b` use 3.
    fn contradictory() -> Machine {
        let cpus = |count| {
            let parsed = Resources::parse(&format!("cpus:{count}"), "*");
            parsed.expect("valid").to_wire()
        };
        let agent = |id: &str| {
            let mut row = log::Agent {
                agent_id: id.to_owned(),
                total: cpus(2),
                ..log::Agent::default()
            };
            row.set_state(log::AgentState::Admitted);
            Kind::PutAgent(Box::new(log::PutAgent { agent: Some(row) }))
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
            state.apply(&operation).expect("a known operation");
        }
        let (now, wall) = (time::Instant(1), time::WallTime(1.0));
        Machine::birth(state, 1, now, wall, 7, "master", Config::default()).0
    }

    #[test]
    fn a_contradiction_is_found_and_survived() {
        let machine = contradictory();
        let mut audit = Audit::new(Instant::now());
        assert!(audit.look(&machine));
        assert_eq!(audit.last.as_ref().map(AgentId::as_str), Some("a"));
        audit.next = Instant::now();
        assert!(!audit.look(&machine));
        assert_eq!(audit.last.as_ref().map(AgentId::as_str), Some("b"));
        assert!(audit.look(&machine), "it rests");
        assert_eq!(audit.last.as_ref().map(AgentId::as_str), Some("b"));
    }
}
