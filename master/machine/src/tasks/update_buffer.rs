//! Buffers status updates that an agent sends before the previous one is acknowledged.
//!
//! A framework receives one update per task at a time, and the next only after it acknowledges. A
//! task becomes STARTING and RUNNING almost simultaneously, and its agent sends both. A buffered
//! update is forwarded as soon as the acknowledgement arrives, which saves a round trip to the
//! agent. Losing one costs only that round trip.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use tepui_model::id::{AgentId, FrameworkId, TaskId};

use crate::tasks::updates::ParsedUpdate;

/// Maximum number of buffered updates per task. A quick task starts, runs and ends in one burst.
const MAX_UPDATES_PER_TASK: usize = 4;
/// Approximate size limit of the buffer, across all agents.
const MAX_BUFFERED_BYTES: usize = 64 << 20;
/// Estimated size of an update, excluding its strings.
const UPDATE_OVERHEAD_BYTES: usize = 512;

type TaskKey = (FrameworkId, TaskId);

#[derive(Debug)]
struct BufferedUpdate {
    /// UUID of the preceding update.
    predecessor: Bytes,
    update: ParsedUpdate,
    bytes: usize,
}

/// Status updates waiting for the acknowledgement of their predecessor; see the module
/// documentation.
#[derive(Debug, Default)]
pub(crate) struct UpdateBuffer {
    // Empty queues and empty per-agent maps are removed.
    agents: BTreeMap<AgentId, BTreeMap<TaskKey, VecDeque<BufferedUpdate>>>,
    bytes: usize,
}

impl UpdateBuffer {
    /// Buffers an update if `predecessor` is the UUID of the task's last buffered update or, with
    /// none buffered, equals `in_flight`. Other updates are dropped, as are those over a limit; the
    /// agent resends them.
    pub(crate) fn push(
        &mut self,
        agent_id: &AgentId,
        predecessor: Bytes,
        update: ParsedUpdate,
        in_flight: &[u8],
    ) {
        let bytes = update.approximate_size() + UPDATE_OVERHEAD_BYTES;
        let key = (update.framework_id.clone(), update.task_id.clone());
        let queue = self.agents.get(agent_id).and_then(|it| it.get(&key));
        let last_uuid = queue.and_then(VecDeque::back);
        let last_uuid = last_uuid.map_or(in_flight, |it| &it.update.uuid[..]);
        let is_full = queue.is_some_and(|it| it.len() >= MAX_UPDATES_PER_TASK)
            || self.bytes + bytes > MAX_BUFFERED_BYTES;
        if last_uuid.is_empty() || *last_uuid != predecessor || is_full {
            return;
        }
        self.bytes += bytes;
        let tasks = self.agents.entry(agent_id.clone()).or_default();
        tasks.entry(key).or_default().push_back(BufferedUpdate {
            predecessor,
            update,
            bytes,
        });
    }

    /// Removes and returns the update that follows `predecessor`, carrying the task's latest
    /// buffered state. If the next update follows a different UUID, the task's queue is stale and
    /// is dropped.
    pub(crate) fn pop_next(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        predecessor: &Bytes,
    ) -> Option<ParsedUpdate> {
        let key = (framework_id.clone(), task_id.clone());
        let queue = self.agents.get_mut(agent_id)?.get_mut(&key)?;
        let latest = queue.back().and_then(|it| it.update.latest);
        let next = queue.pop_front_if(|it| it.predecessor == *predecessor);
        if next.is_none() || queue.is_empty() {
            self.remove_task(agent_id, framework_id, task_id);
        }
        let BufferedUpdate { update, bytes, .. } = next?;
        self.bytes -= bytes;
        Some(ParsedUpdate { latest, ..update })
    }

    /// Drops the buffered updates of a task.
    pub(crate) fn remove_task(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) {
        let Some(tasks) = self.agents.get_mut(agent_id) else {
            return;
        };
        let queue = tasks.remove(&(framework_id.clone(), task_id.clone()));
        self.bytes -= total_bytes(queue.iter());
        if tasks.is_empty() {
            self.agents.remove(agent_id);
        }
    }

    /// Drops the buffered updates of a removed framework.
    pub(crate) fn remove_framework(&mut self, framework_id: &FrameworkId) {
        let bytes = &mut self.bytes;
        self.agents.retain(|_, tasks| {
            tasks.retain(|key, queue| {
                let retain = key.0 != *framework_id;
                *bytes -= if retain { 0 } else { total_bytes([&*queue]) };
                retain
            });
            !tasks.is_empty()
        });
    }

    /// Drops the buffered updates of a disconnected agent, which resends unacknowledged updates
    /// when it reconnects.
    pub(crate) fn remove_agent(&mut self, agent_id: &AgentId) {
        let tasks = self.agents.remove(agent_id).unwrap_or_default();
        self.bytes -= total_bytes(tasks.values());
    }

    /// Returns the agents that have buffered updates.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.agents.keys()
    }

    pub(crate) fn check_invariants(&self) {
        let queues = self.agents.values().flat_map(BTreeMap::values);
        assert!(
            queues.clone().all(|it| !it.is_empty()),
            "update buffer: empty queue was not removed"
        );
        assert!(self.agents.values().all(|it| !it.is_empty()));
        assert_eq!(
            self.bytes,
            total_bytes(queues),
            "update buffer: byte count is wrong"
        );
    }
}

fn total_bytes<'a>(queues: impl IntoIterator<Item = &'a VecDeque<BufferedUpdate>>) -> usize {
    let updates = queues.into_iter().flatten();
    updates.map(|it| it.bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uuid(number: u8) -> Bytes {
        vec![number; 16].into()
    }

    fn update(number: u8) -> ParsedUpdate {
        ParsedUpdate {
            framework_id: "f".into(),
            task_id: "t".into(),
            uuid: uuid(number),
            status: Box::default(),
            latest: None,
        }
    }

    /// Returns a buffer with the given (predecessor, update) pairs, pushed while update 1 is in
    /// flight.
    fn buffer_with(updates: &[(u8, u8)]) -> UpdateBuffer {
        let mut buffer = UpdateBuffer::default();
        for (predecessor, number) in updates {
            buffer.push(&"a".into(), uuid(*predecessor), update(*number), &uuid(1));
            buffer.check_invariants();
        }
        buffer
    }

    fn pop_next(buffer: &mut UpdateBuffer, predecessor: u8) -> Option<u8> {
        let next = buffer.pop_next(&"a".into(), &"f".into(), &"t".into(), &uuid(predecessor));
        buffer.check_invariants();
        next.map(|it| it.uuid[0])
    }

    #[test]
    fn updates_are_released_in_order() {
        let mut buffer = buffer_with(&[(1, 2), (2, 3)]);
        assert_eq!(pop_next(&mut buffer, 1), Some(2));
        assert_eq!(pop_next(&mut buffer, 2), Some(3));
        assert_eq!(pop_next(&mut buffer, 3), None);
        assert_eq!(buffer.agents().count(), 0);
    }

    #[test]
    fn out_of_order_update_is_dropped() {
        let mut buffer = buffer_with(&[(7, 8), (1, 2), (1, 3), (3, 4)]);
        assert_eq!(pop_next(&mut buffer, 1), Some(2));
        assert_eq!(pop_next(&mut buffer, 2), None);
    }

    #[test]
    fn unexpected_acknowledgement_clears_the_queue() {
        let mut buffer = buffer_with(&[(1, 2), (2, 3)]);
        assert_eq!(pop_next(&mut buffer, 9), None);
        assert_eq!(pop_next(&mut buffer, 1), None);
    }

    #[test]
    fn updates_per_task_are_limited() {
        let many: Vec<_> = (1..100).map(|it| (it, it + 1)).collect();
        let mut buffer = buffer_with(&many);
        let taken = (1..100).map_while(|it| pop_next(&mut buffer, it));
        assert_eq!(taken.count(), MAX_UPDATES_PER_TASK);
    }

    #[test]
    fn removing_a_framework_or_agent_drops_its_updates() {
        let mut buffer = buffer_with(&[(1, 2), (2, 3)]);
        buffer.remove_framework(&"g".into());
        assert_eq!(buffer.agents().count(), 1);
        buffer.remove_framework(&"f".into());
        buffer.check_invariants();
        assert_eq!(buffer.agents().count(), 0);
        let mut buffer = buffer_with(&[(1, 2)]);
        buffer.remove_agent(&"a".into());
        buffer.check_invariants();
        assert_eq!(buffer.agents().count(), 0);
    }
}
