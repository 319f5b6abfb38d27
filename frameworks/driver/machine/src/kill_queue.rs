//! Killing until it is confirmed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};
use tepui_model::{
    time::Instant,
    wire::{AgentId, KillPolicy, TaskId, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// Tasks that are to end, each told so again until it has.
///
/// What is here is not stored: a new leader finds out from its instances who is to end.
#[derive(Clone, Debug)]
pub struct Kills {
    most: usize,
    retry: Duration,
    tasks: BTreeMap<String, Kill>,
    /// Those that were not told yet, in order.
    waiting: VecDeque<String>,
    /// When those that were told are told again.
    told: BTreeSet<(Instant, String)>,
    /// So many of them were told once. Who does not end for long keeps nobody else from it.
    fresh: usize,
}

#[derive(Clone, Debug)]
struct Kill {
    agent_id: Option<AgentId>,
    policy: Option<KillPolicy>,
    again: Option<Instant>,
    is_fresh: bool,
}

impl Kills {
    /// At most so many are on their way at a time, and are repeated after this time.
    pub fn new(most: usize, retry: Duration) -> Kills {
        Kills {
            most: most.max(1),
            retry,
            tasks: BTreeMap::new(),
            waiting: VecDeque::new(),
            told: BTreeSet::new(),
            fresh: 0,
        }
    }

    /// A task is to end, by its own kill policy or by this one. Once is enough.
    pub fn kill(&mut self, task_id: &str, agent_id: Option<&str>, policy: Option<KillPolicy>) {
        if self.contains(task_id) {
            return;
        }
        let kill = Kill {
            agent_id: agent_id.map(|it| AgentId {
                value: it.to_owned(),
            }),
            policy,
            again: None,
            is_fresh: false,
        };
        self.tasks.insert(task_id.to_owned(), kill);
        self.waiting.push_back(task_id.to_owned());
    }

    /// Whether a task is to end.
    pub fn contains(&self, task_id: &str) -> bool {
        self.tasks.contains_key(task_id)
    }

    /// A task has ended, or is not to end any more.
    pub fn forget(&mut self, task_id: &str) {
        let Some(kill) = self.tasks.remove(task_id) else {
            return;
        };
        self.fresh -= usize::from(kill.is_fresh);
        if let Some(again) = kill.again {
            self.told.remove(&(again, task_id.to_owned()));
        }
    }

    /// The masters are reached again: what was said lately may not have arrived.
    pub fn subscribed(&mut self) {
        for (_, task_id) in std::mem::take(&mut self.told) {
            if let Some(kill) = self.tasks.get_mut(&task_id) {
                kill.again = None;
                kill.is_fresh = false;
                self.waiting.push_back(task_id);
            }
        }
        self.fresh = 0;
    }

    /// What is to be said now. To be asked while the masters are reached.
    pub fn due(&mut self, now: Instant) -> Vec<Call> {
        let mut due = Vec::new();
        while let Some((again, task_id)) = self.told.pop_first() {
            if again > now {
                self.told.insert((again, task_id));
                break;
            }
            due.push(task_id);
        }
        for task_id in &due {
            if let Some(kill) = self.tasks.get_mut(task_id) {
                self.fresh -= usize::from(std::mem::take(&mut kill.is_fresh));
            }
        }
        let repeated = due.len();
        while self.fresh + due.len() - repeated < self.most
            && let Some(task_id) = self.waiting.pop_front()
        {
            // It may have ended meanwhile.
            if self
                .tasks
                .get(&task_id)
                .is_some_and(|it| it.again.is_none())
            {
                due.push(task_id);
            }
        }
        let again = now + self.retry;
        let mut calls = Vec::with_capacity(due.len());
        for (at, task_id) in due.into_iter().enumerate() {
            // One that was forgotten and named again waits twice.
            let kill = self.tasks.get_mut(&task_id);
            let Some(kill) = kill.filter(|it| it.again != Some(again)) else {
                continue;
            };
            kill.again = Some(again);
            kill.is_fresh = at >= repeated;
            self.fresh += usize::from(kill.is_fresh);
            let value = task_id.clone();
            self.told.insert((again, task_id));
            calls.push(call::kill(
                TaskId { value },
                kill.agent_id.clone(),
                kill.policy,
            ));
        }
        calls
    }

    /// When something is due, if nothing ends before.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.told.first().map(|(again, _)| *again)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everybody_is_told_until_the_end() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut kills = Kills::new(2, Duration::from_secs(30));
        let told = |kills: &mut Kills, seconds| -> Vec<String> {
            let calls = kills.due(at(seconds)).into_iter();
            calls
                .filter_map(|it| Some(it.kill?.task_id.value))
                .collect()
        };
        for task in ["a", "b", "c", "a"] {
            kills.kill(task, Some("agent"), None);
        }
        assert_eq!(told(&mut kills, 0), ["a", "b"]);
        assert_eq!(told(&mut kills, 1), [""; 0]);
        kills.forget("a");
        assert_eq!(told(&mut kills, 2), ["c"], "there is room for it");
        assert_eq!(kills.next_deadline(), Some(at(30)));
        assert_eq!(told(&mut kills, 31), ["b"]);
        kills.subscribed();
        assert_eq!(told(&mut kills, 31), ["c", "b"]);
        kills.forget("b");
        kills.forget("c");
        assert_eq!((kills.next_deadline(), kills.contains("c")), (None, false));
        assert_eq!(told(&mut kills, 99), [""; 0]);
    }

    #[test]
    fn who_does_not_end_keeps_nobody_else_from_it() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut kills = Kills::new(2, Duration::from_secs(30));
        for task in ["a", "b", "c", "d", "e"] {
            kills.kill(task, None, None);
        }
        assert_eq!(kills.due(at(0)).len(), 2);
        assert_eq!(kills.due(at(30)).len(), 4, "two again, and two others");
        assert_eq!(kills.due(at(60)).len(), 5);
        for task in ["a", "b", "c", "d", "e"] {
            kills.forget(task);
        }
        assert_eq!((kills.fresh, kills.told.len()), (0, 0));
    }
}
