//! Rate-limited queue of KILL calls, each retried until its task terminates.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};
use tepui_model::{
    time::Instant,
    wire::{AgentId, KillPolicy, TaskId, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// The tasks that are being killed.
///
/// The queue is not persisted: a new leader rebuilds it from its instances.
#[derive(Clone, Debug)]
pub struct KillQueue {
    max_in_flight: usize,
    retry_interval: Duration,
    tasks: BTreeMap<String, PendingKill>,
    /// Tasks whose KILL has not been sent yet, in order.
    unsent: VecDeque<String>,
    /// Tasks whose KILL has been sent, ordered by the time of the next retry.
    retries: BTreeSet<(Instant, String)>,
    /// The number of tasks whose KILL has been sent exactly once. Only these count toward
    /// `max_in_flight`, so a task that is slow to terminate does not block the others.
    first_attempts: usize,
}

#[derive(Clone, Debug)]
struct PendingKill {
    agent_id: Option<AgentId>,
    policy: Option<KillPolicy>,
    retry_at: Option<Instant>,
    is_first_attempt: bool,
}

impl KillQueue {
    /// Creates a queue that has at most `max_in_flight` first attempts outstanding and resends each
    /// KILL after `retry_interval`.
    pub fn new(max_in_flight: usize, retry_interval: Duration) -> KillQueue {
        KillQueue {
            max_in_flight: max_in_flight.max(1),
            retry_interval,
            tasks: BTreeMap::new(),
            unsent: VecDeque::new(),
            retries: BTreeSet::new(),
            first_attempts: 0,
        }
    }

    /// Queues a KILL for a task. `policy` overrides the task's own kill policy. Idempotent.
    pub fn kill(&mut self, task_id: &str, agent_id: Option<&str>, policy: Option<KillPolicy>) {
        if self.contains(task_id) {
            return;
        }
        let kill = PendingKill {
            agent_id: agent_id.map(|it| AgentId {
                value: it.to_owned(),
            }),
            policy,
            retry_at: None,
            is_first_attempt: false,
        };
        self.tasks.insert(task_id.to_owned(), kill);
        self.unsent.push_back(task_id.to_owned());
    }

    /// Returns whether a task is being killed.
    pub fn contains(&self, task_id: &str) -> bool {
        self.tasks.contains_key(task_id)
    }

    /// Removes a task that has terminated or whose kill was canceled.
    pub fn remove(&mut self, task_id: &str) {
        let Some(kill) = self.tasks.remove(task_id) else {
            return;
        };
        self.first_attempts -= usize::from(kill.is_first_attempt);
        if let Some(retry_at) = kill.retry_at {
            self.retries.remove(&(retry_at, task_id.to_owned()));
        }
    }

    /// Requeues all sent kills after a new subscription, since recent calls may have been lost.
    pub fn handle_subscribed(&mut self) {
        for (_, task_id) in std::mem::take(&mut self.retries) {
            if let Some(kill) = self.tasks.get_mut(&task_id) {
                kill.retry_at = None;
                kill.is_first_attempt = false;
                self.unsent.push_back(task_id);
            }
        }
        self.first_attempts = 0;
    }

    /// Returns the KILL calls that are due. Call it only while subscribed.
    pub fn take_due_calls(&mut self, now: Instant) -> Vec<Call> {
        let mut due = Vec::new();
        while let Some((retry_at, task_id)) = self.retries.pop_first() {
            if retry_at > now {
                self.retries.insert((retry_at, task_id));
                break;
            }
            due.push(task_id);
        }
        for task_id in &due {
            if let Some(kill) = self.tasks.get_mut(task_id) {
                self.first_attempts -= usize::from(std::mem::take(&mut kill.is_first_attempt));
            }
        }
        let retry_count = due.len();
        while self.first_attempts + due.len() - retry_count < self.max_in_flight
            && let Some(task_id) = self.unsent.pop_front()
        {
            // The task may have terminated while it was queued.
            if self
                .tasks
                .get(&task_id)
                .is_some_and(|it| it.retry_at.is_none())
            {
                due.push(task_id);
            }
        }
        let retry_at = now + self.retry_interval;
        let mut calls = Vec::with_capacity(due.len());
        for (index, task_id) in due.into_iter().enumerate() {
            // A task that was removed and added again is queued twice; send only one KILL.
            let kill = self.tasks.get_mut(&task_id);
            let Some(kill) = kill.filter(|it| it.retry_at != Some(retry_at)) else {
                continue;
            };
            kill.retry_at = Some(retry_at);
            kill.is_first_attempt = index >= retry_count;
            self.first_attempts += usize::from(kill.is_first_attempt);
            let value = task_id.clone();
            self.retries.insert((retry_at, task_id));
            calls.push(call::kill(
                TaskId { value },
                kill.agent_id.clone(),
                kill.policy,
            ));
        }
        calls
    }

    /// Returns when the next retry is due, unless its task terminates first.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.retries.first().map(|(retry_at, _)| *retry_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kills_are_retried_until_the_task_terminates() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut kills = KillQueue::new(2, Duration::from_secs(30));
        let killed_ids = |kills: &mut KillQueue, seconds| -> Vec<String> {
            let calls = kills.take_due_calls(at(seconds)).into_iter();
            calls
                .filter_map(|it| Some(it.kill?.task_id.value))
                .collect()
        };
        for task in ["a", "b", "c", "a"] {
            kills.kill(task, Some("agent"), None);
        }
        assert_eq!(killed_ids(&mut kills, 0), ["a", "b"]);
        assert_eq!(killed_ids(&mut kills, 1), [""; 0]);
        kills.remove("a");
        assert_eq!(killed_ids(&mut kills, 2), ["c"], "a slot is free");
        assert_eq!(kills.next_deadline(), Some(at(30)));
        assert_eq!(killed_ids(&mut kills, 31), ["b"]);
        kills.handle_subscribed();
        assert_eq!(killed_ids(&mut kills, 31), ["c", "b"]);
        kills.remove("b");
        kills.remove("c");
        assert_eq!((kills.next_deadline(), kills.contains("c")), (None, false));
        assert_eq!(killed_ids(&mut kills, 99), [""; 0]);
    }

    #[test]
    fn stuck_task_does_not_block_other_kills() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut kills = KillQueue::new(2, Duration::from_secs(30));
        for task in ["a", "b", "c", "d", "e"] {
            kills.kill(task, None, None);
        }
        assert_eq!(kills.take_due_calls(at(0)).len(), 2);
        assert_eq!(
            kills.take_due_calls(at(30)).len(),
            4,
            "two retries and two new kills"
        );
        assert_eq!(kills.take_due_calls(at(60)).len(), 5);
        for task in ["a", "b", "c", "d", "e"] {
            kills.remove(task);
        }
        assert_eq!((kills.first_attempts, kills.retries.len()), (0, 0));
    }
}
