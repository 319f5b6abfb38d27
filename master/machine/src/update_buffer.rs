//! Updates that agents have sent before their turn.
//!
//! A framework hears of one state of a task at a time: the next one when it has acknowledged the one before. A
//! task is STARTING and RUNNING within one moment, and its agent sends both; what is kept here leaves with the
//! acknowledgement, and not after a way to the agent and back. To lose one costs that way and nothing else.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use tepui_model::id::{AgentId, FrameworkId, TaskId};

use crate::updates::Told;

/// Updates of one task that are kept. What a task does at once is to start, run and end.
const OF_TASK: usize = 4;
/// Bytes that are kept of all agents, about.
const BYTES: usize = 64 << 20;
/// What an update takes beside its texts.
const EACH: usize = 512;

type Key = (FrameworkId, TaskId);

#[derive(Debug)]
struct Waiting {
    /// Uuid of the one before it.
    after: Bytes,
    told: Told,
    bytes: usize,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Early {
    // No queue and no agent is kept empty.
    agents: BTreeMap<AgentId, BTreeMap<Key, VecDeque<Waiting>>>,
    bytes: usize,
}

impl Early {
    /// Keeps an update behind the one with the uuid `after`, which is the newest of its task that is kept, or
    /// `in_flight`. Any other is of no use, and one for which there is no room is sent again.
    pub(crate) fn keep(&mut self, agent_id: &AgentId, after: Bytes, told: Told, in_flight: &[u8]) {
        let bytes = told.bytes() + EACH;
        let key = (told.framework_id.clone(), told.task_id.clone());
        let waiting = self.agents.get(agent_id).and_then(|it| it.get(&key));
        let before = waiting.and_then(VecDeque::back);
        let before = before.map_or(in_flight, |it| &it.told.uuid[..]);
        let is_full = waiting.is_some_and(|it| it.len() >= OF_TASK) || self.bytes + bytes > BYTES;
        if before.is_empty() || *before != after || is_full {
            return;
        }
        self.bytes += bytes;
        let tasks = self.agents.entry(agent_id.clone()).or_default();
        tasks
            .entry(key)
            .or_default()
            .push_back(Waiting { after, told, bytes });
    }

    /// The update behind the one with this uuid, whose turn has come, with the newest state of the task that is
    /// known here. What is kept behind another one is of no use any more.
    pub(crate) fn take(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        after: &Bytes,
    ) -> Option<Told> {
        let key = (framework_id.clone(), task_id.clone());
        let waiting = self.agents.get_mut(agent_id)?.get_mut(&key)?;
        let latest = waiting.back().and_then(|it| it.told.latest);
        let next = waiting.pop_front_if(|it| it.after == *after);
        if next.is_none() || waiting.is_empty() {
            self.forget_task(agent_id, framework_id, task_id);
        }
        let Waiting { told, bytes, .. } = next?;
        self.bytes -= bytes;
        Some(Told { latest, ..told })
    }

    /// The task has no next update.
    pub(crate) fn forget_task(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) {
        let Some(tasks) = self.agents.get_mut(agent_id) else {
            return;
        };
        let waiting = tasks.remove(&(framework_id.clone(), task_id.clone()));
        self.bytes -= sum(waiting.iter());
        if tasks.is_empty() {
            self.agents.remove(agent_id);
        }
    }

    /// Nobody listens to its tasks any more.
    pub(crate) fn forget_framework(&mut self, framework_id: &FrameworkId) {
        let bytes = &mut self.bytes;
        self.agents.retain(|_, tasks| {
            tasks.retain(|key, waiting| {
                let stays = key.0 != *framework_id;
                *bytes -= if stays { 0 } else { sum([&*waiting]) };
                stays
            });
            !tasks.is_empty()
        });
    }

    /// Its link has ended: it sends again what is not acknowledged.
    pub(crate) fn forget_agent(&mut self, agent_id: &AgentId) {
        let tasks = self.agents.remove(agent_id).unwrap_or_default();
        self.bytes -= sum(tasks.values());
    }

    /// Agents of which something is kept.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.agents.keys()
    }

    pub(crate) fn check_invariants(&self) {
        let queues = self.agents.values().flat_map(BTreeMap::values);
        assert!(queues.clone().all(|it| !it.is_empty()), "an empty queue");
        assert!(self.agents.values().all(|it| !it.is_empty()));
        assert_eq!(self.bytes, sum(queues), "bytes of early updates");
    }
}

fn sum<'a>(queues: impl IntoIterator<Item = &'a VecDeque<Waiting>>) -> usize {
    let waiting = queues.into_iter().flatten();
    waiting.map(|it| it.bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uuid(number: u8) -> Bytes {
        vec![number; 16].into()
    }

    fn told(number: u8) -> Told {
        Told {
            framework_id: "f".into(),
            task_id: "t".into(),
            uuid: uuid(number),
            status: Box::default(),
            latest: None,
        }
    }

    /// Keeps updates, each given with the one before it, while the first is on its way.
    fn kept(updates: &[(u8, u8)]) -> Early {
        let mut early = Early::default();
        for (after, number) in updates {
            early.keep(&"a".into(), uuid(*after), told(*number), &uuid(1));
            early.check_invariants();
        }
        early
    }

    fn take(early: &mut Early, after: u8) -> Option<u8> {
        let next = early.take(&"a".into(), &"f".into(), &"t".into(), &uuid(after));
        early.check_invariants();
        next.map(|it| it.uuid[0])
    }

    #[test]
    fn updates_leave_in_their_order() {
        let mut early = kept(&[(1, 2), (2, 3)]);
        assert_eq!(take(&mut early, 1), Some(2));
        assert_eq!(take(&mut early, 2), Some(3));
        assert_eq!(take(&mut early, 3), None);
        assert_eq!(early.agents().count(), 0);
    }

    #[test]
    fn one_that_does_not_follow_is_not_kept() {
        let mut early = kept(&[(7, 8), (1, 2), (1, 3), (3, 4)]);
        assert_eq!(take(&mut early, 1), Some(2));
        assert_eq!(take(&mut early, 2), None);
    }

    #[test]
    fn what_waits_for_another_one_is_forgotten() {
        let mut early = kept(&[(1, 2), (2, 3)]);
        assert_eq!(take(&mut early, 9), None);
        assert_eq!(take(&mut early, 1), None);
    }

    #[test]
    fn a_task_has_few() {
        let many: Vec<_> = (1..100).map(|it| (it, it + 1)).collect();
        let mut early = kept(&many);
        let taken = (1..100).map_while(|it| take(&mut early, it));
        assert_eq!(taken.count(), OF_TASK);
    }

    #[test]
    fn nothing_is_kept_of_who_has_gone() {
        let mut early = kept(&[(1, 2), (2, 3)]);
        early.forget_framework(&"g".into());
        assert_eq!(early.agents().count(), 1);
        early.forget_framework(&"f".into());
        early.check_invariants();
        assert_eq!(early.agents().count(), 0);
        let mut early = kept(&[(1, 2)]);
        early.forget_agent(&"a".into());
        early.check_invariants();
        assert_eq!(early.agents().count(), 0);
    }
}
