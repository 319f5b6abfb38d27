//! Invariant checks of the state, for tests and the simulator.

use crate::{
    dirty_tracking::record_hash,
    eviction::CompletedTasks,
    state::{
        COMPLETED_BYTES_VERSION, ClusterIndexes, ClusterState, MAX_COMPLETED_FRAMEWORKS,
        MAX_COMPLETED_TASK_BYTES, MAX_COMPLETED_TASKS, MAX_UNREACHABLE_TASKS,
    },
};

impl ClusterState {
    /// Checks the indexes, ring buffers and hash against the records. It is expensive, because it
    /// encodes every record.
    ///
    /// # Panics
    /// If an invariant is violated, which is a bug in this crate.
    pub fn check_invariants(&self) {
        assert_eq!(self.indexes, self.rebuild_indexes(), "indexes");
        let completed = self.completed_frameworks().count();
        assert!(completed <= MAX_COMPLETED_FRAMEWORKS, "{completed}");
        for (id, tasks) in &self.tasks {
            assert!(!tasks.is_empty(), "{id}: empty task table");
            for (task, slot) in tasks {
                let record = &slot.record;
                assert!(
                    !record.completed,
                    "{id}: {task} is completed but in the live task table"
                );
                assert_eq!(record.unreachable, record.ring_sequence > 0, "{id}: {task}");
            }
            let unreachable = self.unreachable_tasks(id).count();
            assert!(unreachable <= MAX_UNREACHABLE_TASKS, "{id}: {unreachable}");
        }
        for (id, ring) in &self.completed_tasks {
            assert!(!ring.is_empty(), "{id}: empty ring of completed tasks");
            assert!(ring.len() <= MAX_COMPLETED_TASKS, "{id}: {}", ring.len());
            assert!(
                ring.values().all(|it| it.record.completed),
                "{id}: live task in the ring of completed tasks"
            );
        }
        if self.cluster_version() >= COMPLETED_BYTES_VERSION {
            for (id, CompletedTasks { bytes, .. }) in &self.indexes.completed_tasks {
                let has_single_task = self.completed_tasks(id).len() == 1;
                assert!(
                    has_single_task || *bytes <= MAX_COMPLETED_TASK_BYTES,
                    "{id}: {bytes}"
                );
            }
        }
        for (id, commands) in &self.commands {
            let last = self.agent(id).map(|it| it.last_command);
            let newest = commands.get_max().map(|(sequence, _)| *sequence);
            assert!(
                last >= newest,
                "{id}: pending command {newest:?} is newer than last_command {last:?}"
            );
        }
        self.state_service.check_invariants();
        let mut copy = self.clone();
        let sum = self
            .keys()
            .iter()
            .map(|key| {
                let slot = self.slot(key).expect("every listed key has a record");
                record_hash(key, &slot.encode())
            })
            .fold(0, u64::wrapping_add);
        assert_eq!(copy.hash(), sum, "hash");
    }

    fn rebuild_indexes(&self) -> ClusterIndexes {
        let mut indexes = ClusterIndexes::default();
        for (framework, slot) in &self.frameworks {
            if slot.record.completed {
                let ring_sequence = slot.record.ring_sequence;
                indexes
                    .completed_frameworks
                    .insert(ring_sequence, framework.clone());
            }
        }
        for (framework, task, record) in self.tasks() {
            let agent = record.agent_id.clone();
            let tasks = indexes.tasks_by_agent.entry(agent).or_default();
            tasks.insert((framework.clone(), task.clone()));
            if record.unreachable {
                let ring = indexes.unreachable_tasks.entry(framework.clone());
                ring.or_default().insert(record.ring_sequence, task.clone());
            }
        }
        for (framework, ring) in &self.completed_tasks {
            let index = indexes
                .completed_tasks
                .entry(framework.clone())
                .or_default();
            ring.values().for_each(|slot| index.add(&slot.record));
        }
        for (agent, executors) in &self.executors {
            for (framework, executor) in executors.keys() {
                let index = indexes.executors_by_framework.entry(framework.clone());
                index.or_default().insert((agent.clone(), executor.clone()));
            }
        }
        for (uuid, slot) in &self.operations {
            let agent = slot.record.agent_id.as_str().into();
            let index = indexes.operations_by_agent.entry(agent);
            index.or_default().insert(uuid.clone());
            let framework = slot.record.framework_id.as_str().into();
            let index = indexes.operations_by_framework.entry(framework);
            index.or_default().insert(uuid.clone());
        }
        indexes
    }
}
