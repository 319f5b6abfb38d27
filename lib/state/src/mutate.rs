//! Inserts, edits and deletes records, keeping the indexes and the change tracker consistent.
//!
//! Log operations modify the tables only through these functions and those of the state service.

use std::sync::Arc;

use tepui_model::{
    id::{AgentId, ExecutorId, FrameworkId},
    wire::quota::QuotaConfig,
};
use tepui_protocol::log;

use crate::{
    agent::AgentRecord,
    command::CommandRecord,
    dirty_tracking::{ChangeTracker, RecordSlot},
    key::RecordKey,
    state::{
        COMPLETED_BYTES_VERSION, ClusterState, MAX_COMPLETED_TASK_BYTES, MAX_COMPLETED_TASKS,
        MAX_UNREACHABLE_TASKS,
    },
    table::{Set, Table},
    task::{IdInterner, TaskRecord},
};

/// Inserts a record into a table and returns the record that it replaces.
pub(crate) fn put_record<K: Ord + Clone, V: Clone>(
    tracker: &mut ChangeTracker,
    table: &mut Table<K, RecordSlot<V>>,
    key: K,
    record: Arc<V>,
    record_key: impl FnOnce(K) -> RecordKey,
) -> Option<Arc<V>> {
    if let Some(slot) = table.get_mut(&key) {
        return Some(tracker.replace(slot, record, || record_key(key)));
    }
    let slot = tracker.add(record, || record_key(key.clone()));
    table.insert(key, slot);
    None
}

fn remove_from_index<A: Ord + Clone + std::borrow::Borrow<str>, B: Ord + Clone>(
    index: &mut Table<A, Set<B>>,
    outer: &str,
    inner: &B,
) {
    if let Some(set) = index.get_mut(outer) {
        set.remove(inner);
        if set.is_empty() {
            index.remove(outer);
        }
    }
}

// Returns the inner table for `key`, creating it if necessary. The key is allocated only on
// insertion.
fn get_or_insert_table<'a, A, B>(tables: &'a mut Table<A, B>, key: &str) -> &'a mut B
where
    A: Ord + Clone + std::borrow::Borrow<str> + for<'b> From<&'b str>,
    B: Clone + Default,
{
    if !tables.contains_key(key) {
        tables.insert(key.into(), B::default());
    }
    tables
        .get_mut(key)
        .expect("the table exists or was just inserted")
}

// Returns the sequence number after the newest one in a ring. A filling ring evicts only its oldest
// records, so no number is reused while its record is still visible.
fn next_ring_sequence<V>(ring: Option<&Table<u64, V>>) -> u64 {
    ring.and_then(|it| it.get_max())
        .map_or(1, |(ring_sequence, _)| ring_sequence.saturating_add(1))
}

fn task_key(record: &TaskRecord) -> RecordKey {
    RecordKey::Task(record.framework_id.clone(), record.task_id.clone())
}

/// Interns ids: tasks share the strings that are the keys of their frameworks and agents, so each
/// id is stored once and compared by address.
impl IdInterner for ClusterState {
    fn framework(&self, id: &str) -> FrameworkId {
        let known = self.frameworks.get_key_value(id);
        known.map_or_else(|| id.into(), |(it, _)| it.clone())
    }

    fn agent(&self, id: &str) -> AgentId {
        let known = self.agents.get_key_value(id);
        known.map_or_else(|| id.into(), |(it, _)| it.clone())
    }
}

impl ClusterState {
    pub(crate) fn edit_cluster(&mut self, change: impl FnOnce(&mut log::Cluster)) {
        let record_key = || RecordKey::Cluster;
        self.tracker.edit(&mut self.cluster, record_key, change);
    }

    pub(crate) fn put_cluster(&mut self, record: Arc<log::Cluster>) {
        let record_key = || RecordKey::Cluster;
        self.tracker.replace(&mut self.cluster, record, record_key);
    }

    // ------------------------------------------------------------ agents

    /// Inserts or replaces an agent. Returns whether it is new.
    pub(crate) fn put_agent(&mut self, id: AgentId, record: Arc<AgentRecord>) -> bool {
        let (tracker, table) = (&mut self.tracker, &mut self.agents);
        put_record(tracker, table, id, record, RecordKey::Agent).is_none()
    }

    pub(crate) fn edit_agent(&mut self, id: &str, change: impl FnOnce(&mut AgentRecord)) {
        if let Some(slot) = self.agents.get_mut(id) {
            let record_key = || RecordKey::Agent(id.into());
            self.tracker.edit(slot, record_key, change);
        }
    }

    pub(crate) fn delete_agent(&mut self, id: &AgentId) {
        if let Some(slot) = self.agents.remove(id) {
            let record_key = || RecordKey::Agent(id.clone());
            self.tracker.mark_deleted(&slot, record_key);
        }
    }

    pub(crate) fn put_command(&mut self, agent: &AgentId, record: Arc<CommandRecord>) {
        let sequence = record.sequence;
        let table = self.commands.entry(agent.clone()).or_default();
        put_record(&mut self.tracker, table, sequence, record, |sequence| {
            RecordKey::Command(agent.clone(), sequence)
        });
    }

    /// Deletes the agent's commands up to and including `up_to`.
    pub(crate) fn delete_commands(&mut self, agent: &str, up_to: u64) {
        let Some(table) = self.commands.get_mut(agent) else {
            return;
        };
        let mut confirmed = Vec::new();
        for (sequence, slot) in table.range(..=up_to) {
            let record_key = || RecordKey::Command(agent.into(), *sequence);
            self.tracker.mark_deleted(slot, record_key);
            confirmed.push(*sequence);
        }
        if confirmed.len() == table.len() {
            self.commands.remove(agent);
            return;
        }
        for sequence in confirmed {
            table.remove(&sequence);
        }
    }

    // ------------------------------------------------------------ frameworks

    /// Inserts or replaces a framework. Returns whether it is new.
    pub(crate) fn put_framework(&mut self, id: FrameworkId, record: Arc<log::Framework>) -> bool {
        let (completed, ring_sequence) = (record.completed, record.ring_sequence);
        let (tracker, table) = (&mut self.tracker, &mut self.frameworks);
        let old = put_record(tracker, table, id.clone(), record, RecordKey::Framework);
        let ring = &mut self.indexes.completed_frameworks;
        if let Some(old) = &old
            && old.completed
        {
            ring.remove(&old.ring_sequence);
        }
        if completed {
            ring.insert(ring_sequence, id);
        }
        old.is_none()
    }

    /// Edits a framework. `change` must not modify `completed` or `ring_sequence`.
    pub(crate) fn edit_framework(&mut self, id: &str, change: impl FnOnce(&mut log::Framework)) {
        if let Some(slot) = self.frameworks.get_mut(id) {
            let record_key = || RecordKey::Framework(id.into());
            self.tracker.edit(slot, record_key, change);
        }
    }

    pub(crate) fn next_framework_ring_sequence(&self) -> u64 {
        next_ring_sequence(Some(&self.indexes.completed_frameworks))
    }

    pub(crate) fn delete_framework(&mut self, id: &FrameworkId) {
        if let Some(slot) = self.frameworks.remove(id) {
            if slot.record.completed {
                self.indexes
                    .completed_frameworks
                    .remove(&slot.record.ring_sequence);
            }
            let record_key = || RecordKey::Framework(id.clone());
            self.tracker.mark_deleted(&slot, record_key);
        }
    }

    // ------------------------------------------------------------ tasks

    pub(crate) fn put_task(&mut self, record: Arc<TaskRecord>) {
        let (framework, task) = (record.framework_id.clone(), record.task_id.clone());
        let slot = self.tracker.add(record.clone(), || task_key(&record));
        let records = self.tasks.entry(framework.clone()).or_default();
        if let Some(old) = records.insert(task.clone(), slot) {
            self.untrack_task(&old);
        }
        if record.unreachable {
            self.indexes
                .unreachable_tasks
                .entry(framework.clone())
                .or_default()
                .insert(record.ring_sequence, task.clone());
        }
        let agent_tasks = self.indexes.tasks_by_agent.entry(record.agent_id.clone());
        agent_tasks.or_default().insert((framework, task));
    }

    /// Edits a task and returns the updated record. `change` must not modify the ids, `unreachable`
    /// or `ring_sequence`.
    pub(crate) fn edit_task(
        &mut self,
        framework: &str,
        task: &str,
        change: impl FnOnce(&mut TaskRecord),
    ) -> Option<&TaskRecord> {
        self.edit_task_if(framework, task, |_| true, change)
    }

    /// Like [`Self::edit_task`], but applies `change` only if `predicate` holds.
    pub(crate) fn edit_task_if(
        &mut self,
        framework: &str,
        task: &str,
        predicate: impl FnOnce(&TaskRecord) -> bool,
        change: impl FnOnce(&mut TaskRecord),
    ) -> Option<&TaskRecord> {
        let slot = self.tasks.get_mut(framework)?.get_mut(task)?;
        if predicate(&slot.record) {
            change(Arc::make_mut(&mut slot.record));
            self.tracker.mark_changed(slot, task_key);
        }
        Some(&slot.record)
    }

    /// Moves a task into or out of its framework's ring of unreachable tasks. A full ring evicts
    /// its oldest task.
    pub(crate) fn set_unreachable(&mut self, framework: &str, task: &str, unreachable: bool) {
        let Some(slot) = self.tasks.get(framework).and_then(|it| it.get(task)) else {
            return;
        };
        if slot.record.unreachable == unreachable {
            return;
        }
        let ring_sequence = if unreachable {
            next_ring_sequence(self.indexes.unreachable_tasks.get(framework))
        } else {
            0
        };
        let mut record = Arc::clone(&slot.record);
        let changed = Arc::make_mut(&mut record);
        changed.unreachable = unreachable;
        changed.ring_sequence = ring_sequence;
        self.put_task(record);
        let framework = IdInterner::framework(self, framework);
        while let Some(ring) = self.indexes.unreachable_tasks.get(&framework)
            && ring.len() > MAX_UNREACHABLE_TASKS
            && let Some((_, oldest)) = ring.get_min()
        {
            let oldest = oldest.clone();
            self.delete_task(framework.as_str(), oldest.as_str());
        }
    }

    pub(crate) fn delete_task(&mut self, framework: &str, task: &str) -> Option<Arc<TaskRecord>> {
        let records = self.tasks.get_mut(framework)?;
        let slot = records.remove(task)?;
        if records.is_empty() {
            self.tasks.remove(framework);
        }
        self.untrack_task(&slot);
        Some(slot.record)
    }

    /// Updates the indexes and the change tracker for a task that was removed from its table.
    fn untrack_task(&mut self, slot: &RecordSlot<TaskRecord>) {
        let record = &slot.record;
        let key = (record.framework_id.clone(), record.task_id.clone());
        remove_from_index(
            &mut self.indexes.tasks_by_agent,
            record.agent_id.as_str(),
            &key,
        );
        if record.unreachable
            && let Some(ring) = self.indexes.unreachable_tasks.get_mut(&record.framework_id)
        {
            ring.remove(&record.ring_sequence);
            if ring.is_empty() {
                self.indexes.unreachable_tasks.remove(&record.framework_id);
            }
        }
        self.tracker
            .mark_deleted(slot, || RecordKey::Task(key.0, key.1));
    }

    /// Moves a task into its framework's ring of completed tasks. A full ring
    /// [evicts](crate::eviction) another.
    pub(crate) fn complete_task(
        &mut self,
        framework: &str,
        task: &str,
        change: impl FnOnce(&mut TaskRecord),
    ) {
        let ring_sequence = next_ring_sequence(self.completed_tasks.get(framework));
        self.complete_task_at(framework, task, ring_sequence, change);
    }

    /// Calls [`Self::complete_task`] for all tasks of a framework, in id order. Tasks that the ring
    /// would evict immediately (nearly all, of a hundred thousand) are deleted without entering it.
    pub(crate) fn complete_tasks(
        &mut self,
        framework: &FrameworkId,
        change: impl Fn(&mut TaskRecord),
    ) {
        let tasks = self.tasks_of_framework(framework);
        let tasks: Vec<_> = tasks.map(|(task, _)| task.clone()).collect();
        let ring_sequence = next_ring_sequence(self.completed_tasks.get(framework));
        let (evicted, retained) = tasks.split_at(tasks.len().saturating_sub(MAX_COMPLETED_TASKS));
        for task in evicted {
            self.delete_task(framework.as_str(), task.as_str());
        }
        for (ring_sequence, task) in (ring_sequence + evicted.len() as u64..).zip(retained) {
            self.complete_task_at(framework.as_str(), task.as_str(), ring_sequence, &change);
        }
    }

    fn complete_task_at(
        &mut self,
        framework: &str,
        task: &str,
        ring_sequence: u64,
        change: impl FnOnce(&mut TaskRecord),
    ) {
        let Some(mut record) = self.delete_task(framework, task) else {
            return;
        };
        let completed = Arc::make_mut(&mut record);
        change(completed);
        completed.completed = true;
        completed.unreachable = false;
        completed.ring_sequence = ring_sequence;
        let framework = record.framework_id.clone();
        self.put_completed_task(record);
        self.trim_completed_tasks(&framework);
    }

    /// Evicts a framework's completed tasks until the ring is within its limits, or has only one.
    fn trim_completed_tasks(&mut self, framework: &FrameworkId) {
        // Older releases have no size limit, so enforcing it before this version would make
        // replicas diverge.
        let max_bytes = if self.cluster_version() >= COMPLETED_BYTES_VERSION {
            MAX_COMPLETED_TASK_BYTES
        } else {
            usize::MAX
        };
        while self.completed_tasks(framework).len() > MAX_COMPLETED_TASKS
            && let Some(evicted) = self.task_to_evict(framework, |holding| holding.tasks)
        {
            self.delete_completed_task(framework, evicted);
        }
        while self.completed_task_bytes(framework) > max_bytes
            && let Some(evicted) = self.task_to_evict(framework, |holding| holding.bytes)
        {
            self.delete_completed_task(framework, evicted);
        }
    }

    /// Trims the completed tasks of every framework, after a version upgrade that may have changed
    /// the limits.
    pub(crate) fn trim_all_completed_tasks(&mut self) {
        let frameworks: Vec<FrameworkId> = self.completed_tasks.keys().cloned().collect();
        for framework in &frameworks {
            self.trim_completed_tasks(framework);
        }
    }

    pub(crate) fn completed_task_bytes(&self, framework: &FrameworkId) -> usize {
        let index = self.indexes.completed_tasks.get(framework);
        index.map_or(0, |index| index.bytes)
    }

    pub(crate) fn put_completed_task(&mut self, record: Arc<TaskRecord>) {
        let framework = record.framework_id.clone();
        let ring_sequence = record.ring_sequence;
        self.delete_completed_task(&framework, ring_sequence);
        let index = self.indexes.completed_tasks.entry(framework.clone());
        index.or_default().add(&record);
        let record_key = || RecordKey::CompletedTask(framework.clone(), ring_sequence);
        let slot = self.tracker.add(record, record_key);
        let ring = self.completed_tasks.entry(framework).or_default();
        ring.insert(ring_sequence, slot);
    }

    pub(crate) fn delete_completed_task(&mut self, framework: &FrameworkId, ring_sequence: u64) {
        let Some(records) = self.completed_tasks.get_mut(framework) else {
            return;
        };
        let Some(slot) = records.remove(&ring_sequence) else {
            return;
        };
        let record_key = || RecordKey::CompletedTask(framework.clone(), ring_sequence);
        self.tracker.mark_deleted(&slot, record_key);
        if records.is_empty() {
            self.completed_tasks.remove(framework);
            self.indexes.completed_tasks.remove(framework);
        } else if let Some(index) = self.indexes.completed_tasks.get_mut(framework) {
            index.remove(&slot.record);
        }
    }

    // ------------------------------------------------------------ executors

    pub(crate) fn put_executor(&mut self, record: Arc<log::Executor>) {
        let framework = FrameworkId::from(record.framework_id.as_str());
        let agent = AgentId::from(record.agent_id.as_str());
        let executor = ExecutorId::from(record.executor_id.as_str());
        self.indexes
            .executors_by_framework
            .entry(framework.clone())
            .or_default()
            .insert((agent.clone(), executor.clone()));
        let table = self.executors.entry(agent.clone()).or_default();
        let key = (framework, executor);
        put_record(
            &mut self.tracker,
            table,
            key,
            record,
            |(framework, executor)| RecordKey::Executor(framework, agent, executor),
        );
    }

    pub(crate) fn delete_executor(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        executor: &ExecutorId,
    ) {
        let Some(records) = self.executors.get_mut(agent) else {
            return;
        };
        let slot = records.remove(&(framework.clone(), executor.clone()));
        if records.is_empty() {
            self.executors.remove(agent);
        }
        if let Some(slot) = slot {
            remove_from_index(
                &mut self.indexes.executors_by_framework,
                framework.as_str(),
                &(agent.clone(), executor.clone()),
            );
            let record_key =
                || RecordKey::Executor(framework.clone(), agent.clone(), executor.clone());
            self.tracker.mark_deleted(&slot, record_key);
        }
    }

    // ------------------------------------------------------------ operations

    pub(crate) fn put_operation(&mut self, record: Arc<log::OfferOperation>) {
        let uuid: Arc<str> = record.uuid.as_str().into();
        self.delete_operation(&uuid);
        get_or_insert_table(&mut self.indexes.operations_by_agent, &record.agent_id)
            .insert(Arc::clone(&uuid));
        get_or_insert_table(
            &mut self.indexes.operations_by_framework,
            &record.framework_id,
        )
        .insert(Arc::clone(&uuid));
        let (tracker, table) = (&mut self.tracker, &mut self.operations);
        put_record(tracker, table, uuid, record, RecordKey::Operation);
    }

    /// Edits an offer operation. `change` must not modify the ids.
    pub(crate) fn edit_operation(
        &mut self,
        uuid: &str,
        change: impl FnOnce(&mut log::OfferOperation),
    ) {
        if let Some(slot) = self.operations.get_mut(uuid) {
            let record_key = || RecordKey::Operation(uuid.into());
            self.tracker.edit(slot, record_key, change);
        }
    }

    pub(crate) fn delete_operation(&mut self, uuid: &str) {
        if let Some((uuid, slot)) = self.operations.remove_with_key(uuid) {
            let (agent, framework) = (&slot.record.agent_id, &slot.record.framework_id);
            remove_from_index(&mut self.indexes.operations_by_agent, agent, &uuid);
            remove_from_index(&mut self.indexes.operations_by_framework, framework, &uuid);
            let record_key = || RecordKey::Operation(uuid);
            self.tracker.mark_deleted(&slot, record_key);
        }
    }

    // ------------------------------------------------------------ weights, quotas, maintenance

    pub(crate) fn put_weight(&mut self, record: Arc<log::Weight>) {
        let role: Arc<str> = record.role.as_str().into();
        let (tracker, table) = (&mut self.tracker, &mut self.weights);
        put_record(tracker, table, role, record, RecordKey::Weight);
    }

    pub(crate) fn delete_weight(&mut self, role: &str) {
        if let Some(slot) = self.weights.remove(role) {
            let record_key = || RecordKey::Weight(role.into());
            self.tracker.mark_deleted(&slot, record_key);
        }
    }

    pub(crate) fn put_quota(&mut self, record: Arc<QuotaConfig>) {
        let role: Arc<str> = record.role.as_str().into();
        let (tracker, table) = (&mut self.tracker, &mut self.quotas);
        put_record(tracker, table, role, record, RecordKey::Quota);
    }

    pub(crate) fn delete_quota(&mut self, role: &str) {
        if let Some(slot) = self.quotas.remove(role) {
            let record_key = || RecordKey::Quota(role.into());
            self.tracker.mark_deleted(&slot, record_key);
        }
    }

    pub(crate) fn put_maintenance(&mut self, record: Arc<log::SetMaintenance>) {
        let record_key = || RecordKey::Maintenance;
        match &mut self.maintenance {
            Some(slot) => drop(self.tracker.replace(slot, record, record_key)),
            None => self.maintenance = Some(self.tracker.add(record, record_key)),
        }
    }
}
