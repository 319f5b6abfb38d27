//! How containers ended. The results of tasks are kept too, because a client that was attached to
//! a task asks for its exit status after the agent has removed the container.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};
use tepui_containerizer::{Exit, Limitation, Termination, messages};
use tokio::sync::watch;

/// Number of results kept.
const MAX_EXITS: usize = 1024;

/// How a container ended.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// Its command exited, possibly because it exceeded a limit.
    Exited(Exit, Option<Limitation>),
    /// It never started, or its exit status was lost.
    Failed(String),
}

impl Outcome {
    /// The outcome of a container that the agent has destroyed.
    pub(super) const KILLED: Outcome = Outcome::Exited(Exit::Signal(super::SIGKILL), None);

    /// Returns the status in the encoding of `waitpid`.
    pub(crate) fn wait_status(&self) -> Option<i32> {
        match self {
            Outcome::Exited(Exit::Code(code), _) => Some(code << 8),
            Outcome::Exited(Exit::Signal(signal), _) => Some(*signal),
            Outcome::Exited(Exit::Unknown, _) | Outcome::Failed(_) => None,
        }
    }
}

impl From<&Termination> for Outcome {
    fn from(termination: &Termination) -> Outcome {
        Outcome::Exited(termination.exit, termination.limitation.clone())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self {
            Outcome::Exited(exit, None) => messages::format_exit(*exit, false),
            Outcome::Exited(exit, limit) => {
                Termination::describe("Container", *exit, limit.as_ref(), false)
            }
            Outcome::Failed(message) => message.clone(),
        })
    }
}

#[derive(Debug, Default)]
struct Exits {
    by_id: BTreeMap<String, Outcome>,
    /// Oldest first.
    order: VecDeque<String>,
}

/// The most recent exits of the containerizer's containers, by runtime ID.
#[derive(Debug, Default)]
pub(super) struct ExitLog(watch::Sender<Exits>);

impl ExitLog {
    pub(super) fn record(&self, id: &str, outcome: Outcome) {
        self.0.send_modify(|exits| {
            if exits.by_id.insert(id.to_owned(), outcome).is_none() {
                exits.order.push_back(id.to_owned());
            }
            if exits.order.len() > MAX_EXITS
                && let Some(oldest) = exits.order.pop_front()
            {
                exits.by_id.remove(&oldest);
            }
        });
    }

    /// Wakes the callers of [`ExitLog::wait_for_start`].
    pub(super) fn note_start(&self) {
        self.0.send_modify(|_| {});
    }

    pub(super) fn get(&self, id: &str) -> Option<Outcome> {
        self.0.borrow().by_id.get(id).cloned()
    }

    /// Waits until the container has ended or `has_started` holds.
    pub(super) async fn wait_for_start(&self, id: &str, has_started: impl Fn() -> bool) {
        let mut exits = self.0.subscribe();
        let is_done = |it: &Exits| it.by_id.contains_key(id) || has_started();
        // Cannot fail: `self` owns the sender.
        let _ = exits.wait_for(is_done).await;
    }

    /// Waits until the container has ended.
    pub(super) async fn wait(&self, id: &str) -> Outcome {
        let mut exits = self.0.subscribe();
        loop {
            if let Some(outcome) = self.get(id) {
                return outcome;
            }
            // Cannot fail: `self` owns the sender.
            let _ = exits.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_newest_exits_are_kept() {
        let log = ExitLog::default();
        for number in 0..=MAX_EXITS {
            log.record(&number.to_string(), Outcome::Exited(Exit::Code(4), None));
        }
        assert!(log.get("0").is_none());
        assert_eq!(log.wait("1").await.wait_status(), Some(1024));
    }
}
