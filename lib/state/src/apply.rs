//! Applies log operations to the records.
//!
//! The leader has already made every decision, so nothing is validated or rejected here. An
//! operation on a record that does not exist is a no-op. The only operation that stops a replica is
//! one that it does not know, since guessing would make it diverge.

use std::sync::Arc;

use prost::Message;
use tepui_model::{
    id::{AgentId, ExecutorId, FrameworkId},
    records::Malformed,
    time::ClusterTime,
    wire::{
        TaskState,
        task_status::{Reason, Source},
    },
};
use tepui_protocol::log::{self, operation::Kind};

use crate::{
    agent::AgentRecord,
    command::CommandRecord,
    compression::decompress_entry,
    encoded::{self, EncodedEntry, HotOperation, LaunchTaskView, TaskIdsView, UpdateTaskView},
    state::{ClusterState, MAX_COMPLETED_FRAMEWORKS, SYNTHETIC_VERSION, VERSION},
    task::{TaskRecord, TaskStatusView},
};

/// An error that must stop the replica, because continuing would make it diverge from the others.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The operation's oneof variant is unknown to this release.
    #[error(
        "the log contains an operation that this release does not support; run a release at \
         least as new as the leader's"
    )]
    UnknownOperation,
    /// The cluster version is raised beyond what this release supports.
    #[error(
        "the cluster was upgraded to version {version}, but this release supports versions up to \
         {supported}; run a newer release"
    )]
    NewerVersion {
        /// The new cluster version.
        version: u64,
        /// The newest version that this release supports.
        supported: u64,
    },
    /// The leader tried to write an operation that the cluster version does not permit.
    #[error("{operation} is not enabled at cluster version {version}; run `tepui master upgrade`")]
    NotEnabled {
        /// The protobuf name of the operation.
        operation: String,
        /// The current cluster version.
        version: u64,
    },
    /// The log entry cannot be decoded.
    #[error("cannot decode the log entry")]
    Malformed(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// This replica's state has diverged from the leader's.
    #[error(
        "state differs from the leader's: hash {found:016x} but the log entry has {expected:016x}"
    )]
    Diverged {
        /// The hash in the entry.
        expected: u64,
        /// The hash of this replica's records.
        found: u64,
    },
}

impl From<prost::DecodeError> for ApplyError {
    fn from(error: prost::DecodeError) -> ApplyError {
        ApplyError::Malformed(error.into())
    }
}

impl From<Malformed> for ApplyError {
    fn from(error: Malformed) -> ApplyError {
        ApplyError::Malformed(error.into())
    }
}

/// Decodes a log entry. Payloads are copied out of `bytes`, because records are long-lived and a
/// small slice would keep the whole entry in memory.
///
/// # Errors
/// [`ApplyError::Malformed`] if the bytes are not a valid entry.
pub fn decode_entry(bytes: &[u8]) -> Result<log::Entry, ApplyError> {
    Ok(log::Entry::decode(&*decompress_entry(bytes)?)?)
}

/// Returns whether `state`, the numeric value of a `mesos.v1.TaskState`, is terminal. UNREACHABLE
/// and UNKNOWN are not terminal, because the task may come back.
pub fn is_terminal(state: i32) -> bool {
    TaskState::try_from(state).is_ok_and(|it| match it {
        TaskState::TaskFinished
        | TaskState::TaskFailed
        | TaskState::TaskKilled
        | TaskState::TaskError
        | TaskState::TaskLost
        | TaskState::TaskDropped
        | TaskState::TaskGone
        | TaskState::TaskGoneByOperator => true,
        TaskState::TaskStaging
        | TaskState::TaskStarting
        | TaskState::TaskRunning
        | TaskState::TaskKilling
        | TaskState::TaskUnreachable
        | TaskState::TaskUnknown => false,
    })
}

impl ClusterState {
    /// Applies one committed entry. First verifies the state hash, if the entry has one and
    /// tracking is enabled, then applies the operations, then advances cluster time.
    ///
    /// # Errors
    /// Any [`ApplyError`]; the replica must stop. The entry may be partially applied, so the state
    /// must not be used or written to disk afterwards.
    pub fn apply_entry(&mut self, entry: &log::Entry) -> Result<(), ApplyError> {
        self.verify_hash(entry)?;
        for operation in &entry.operations {
            self.apply(operation)?;
        }
        self.advance_time(ClusterTime(entry.cluster_time_ns));
        Ok(())
    }

    /// Like [`ClusterState::apply_entry`], but for an encoded entry.
    ///
    /// `observe` is called with the state just before each operation, the operation's index in the
    /// entry, and the operation. It is not called for the normal task lifecycle: launches, updates
    /// to STARTING, RUNNING and FINISHED, acknowledgements, removals and command confirmations.
    /// Those operations are not decoded at all.
    ///
    /// # Errors
    /// See [`ClusterState::apply_entry`].
    pub fn apply_encoded(
        &mut self,
        entry: &EncodedEntry<'_>,
        mut observe: impl FnMut(&ClusterState, usize, &Kind),
    ) -> Result<(), ApplyError> {
        self.verify_hash(&entry.header)?;
        for (index, bytes) in entry.operations().enumerate() {
            let mut decode_and_observe = |state: &ClusterState| {
                let operation = log::Operation::decode(bytes)?;
                if let Some(kind) = &operation.kind {
                    observe(state, index, kind);
                }
                Ok::<_, ApplyError>(operation)
            };
            match HotOperation::parse(bytes)? {
                Some(hot_operation) => {
                    if !is_normal_task_progress(&hot_operation) {
                        decode_and_observe(self)?;
                    }
                    self.apply_hot_operation(hot_operation)?;
                }
                None => self.apply(&decode_and_observe(self)?)?,
            }
        }
        self.advance_time(ClusterTime(entry.header.cluster_time_ns));
        Ok(())
    }

    /// The leader's variant of [`ClusterState::apply`]. Clears the fields of `operation` that are
    /// newer than the cluster version, applies it, and appends it to `entry`, an encoded
    /// `tepui.log.v1.Entry`.
    ///
    /// # Errors
    /// Those of `apply`, and [`ApplyError::NotEnabled`], in which case nothing has changed.
    pub fn apply_and_append(
        &mut self,
        operation: &mut log::Operation,
        entry: &mut Vec<u8>,
    ) -> Result<(), ApplyError> {
        if self.cluster_version() < VERSION {
            self.clear_newer_fields(operation)?;
        }
        self.encode_and_apply(operation, entry)
    }

    fn encode_and_apply(
        &mut self,
        operation: &log::Operation,
        entry: &mut Vec<u8>,
    ) -> Result<(), ApplyError> {
        match HotOperation::parse(encoded::append_operation(operation, entry))? {
            Some(hot_operation) => self.apply_hot_operation(hot_operation),
            None => self.apply(operation),
        }
    }

    fn apply_hot_operation(&mut self, hot_operation: HotOperation<'_>) -> Result<(), ApplyError> {
        match hot_operation {
            HotOperation::Launch(op) => self.apply_launch_task(&op)?,
            HotOperation::Update(op) => self.apply_update_task(&op),
            HotOperation::Acknowledge { task, uuid } => self.apply_acknowledge_task(task, uuid),
            HotOperation::Remove(op) => self.complete_task(op.framework_id, op.task_id, |_| ()),
            HotOperation::Confirm { agent_id, up_to } => self.delete_commands(agent_id, up_to),
        }
        Ok(())
    }

    fn verify_hash(&mut self, entry: &log::Entry) -> Result<(), ApplyError> {
        if let Some(expected) = entry.state_hash
            && !self.tracker.is_stopped()
        {
            let found = self.hash();
            if found != expected {
                return Err(ApplyError::Diverged { expected, found });
            }
        }
        Ok(())
    }

    /// Advances cluster time; an earlier time is ignored. Like the replicas, the leader calls this
    /// with the timestamp of each entry after applying the entry's operations.
    pub fn advance_time(&mut self, time: ClusterTime) {
        if time > self.cluster_time() {
            self.edit_cluster(|it| it.cluster_time_ns = time.0);
        }
    }

    /// Applies one operation. An operation on a record that does not exist is a no-op.
    ///
    /// # Errors
    /// Only [`ApplyError::UnknownOperation`] and [`ApplyError::NewerVersion`]: the operation comes
    /// from a newer release, or requires one.
    pub fn apply(&mut self, operation: &log::Operation) -> Result<(), ApplyError> {
        let kind = operation
            .kind
            .as_ref()
            .ok_or(ApplyError::UnknownOperation)?;
        match kind {
            Kind::FormCluster(op) => self.apply_form_cluster(op),
            Kind::BeginTerm(op) => self.apply_begin_term(op),
            Kind::SetClusterVersion(op) => self.apply_set_cluster_version(op.version)?,
            Kind::Synthetic(_) if self.supported_version >= SYNTHETIC_VERSION => {
                self.edit_cluster(|record| record.synthetic += 1);
            }
            Kind::Synthetic(_) => return Err(ApplyError::UnknownOperation),
            Kind::PutAgent(op) => self.apply_put_agent(op),
            Kind::AgentConnected(op) => self.apply_agent_connected(op),
            Kind::AgentDisconnected(op) => self.edit_agent(&op.agent_id, |record| {
                record.disconnected_at_ns = Some(op.cluster_time_ns);
            }),
            Kind::MarkUnreachable(op) => self.edit_agent(&op.agent_id, |record| {
                record.set_state(log::AgentState::Unreachable);
                record.wall_unreachable = Some(op.wall_time);
            }),
            Kind::MarkGone(op) => self.apply_mark_gone(op),
            Kind::RemoveAgent(op) => self.apply_remove_agent(op),
            Kind::SetAgentResources(op) => self.edit_agent(&op.agent_id, |record| {
                record.set_total(&op.total);
            }),
            Kind::SetAgentActivation(op) => self.edit_agent(&op.agent_id, |record| {
                record.deactivated = op.deactivated;
                record.drain = op.drain;
            }),
            Kind::AddCommand(op) => self.add_decoded_command(&op.agent_id, op.command.as_ref())?,
            Kind::PutFramework(op) => self.apply_put_framework(op),
            Kind::FrameworkConnected(op) => {
                self.edit_framework(&op.framework_id, |record| {
                    record.disconnected_at_ns = None;
                    record.wall_disconnected = None;
                    record.wall_reregistered = Some(op.wall_time);
                });
            }
            Kind::FrameworkDisconnected(op) => {
                self.edit_framework(&op.framework_id, |record| {
                    record.disconnected_at_ns = Some(op.cluster_time_ns);
                    record.wall_disconnected = Some(op.wall_time);
                });
            }
            Kind::RemoveFramework(op) => self.apply_remove_framework(op),
            Kind::SetSuppressed(op) => self.edit_framework(&op.framework_id, |record| {
                record.suppressed_roles.clone_from(&op.suppressed_roles);
            }),
            Kind::LaunchTask(_)
            | Kind::UpdateTask(_)
            | Kind::AcknowledgeTask(_)
            | Kind::RemoveTask(_)
            | Kind::ConfirmCommands(_) => self.encode_and_apply(operation, &mut Vec::new())?,
            Kind::KillTask(op) => self.apply_kill_task(op)?,
            Kind::RemoveExecutor(op) => self.delete_executor(
                &to_framework_id(&op.framework_id),
                &to_agent_id(&op.agent_id),
                &ExecutorId::from(op.executor_id.as_str()),
            ),
            Kind::PutOperation(op) => {
                if let Some(record) = &op.operation {
                    self.put_operation(Arc::new(record.clone()));
                }
            }
            Kind::UpdateOperation(op) => self.edit_operation(&op.operation_uuid, |record| {
                record.status_payload = op.status_payload.clone();
                record.state = op.state;
            }),
            Kind::RemoveOperation(op) => self.delete_operation(&op.operation_uuid),
            Kind::SetWeights(op) => self.apply_set_weights(op),
            Kind::SetQuotas(op) => self.apply_set_quotas(op),
            Kind::SetMaintenance(op) => self.put_maintenance(Arc::new(op.clone())),
            Kind::PutVariable(op) => self.apply_put_variable(op),
            Kind::RemoveVariable(op) => self.apply_remove_variable(op),
            Kind::PutLease(op) => self.apply_put_lease(op),
            Kind::RemoveLease(op) => self.apply_remove_lease(op),
            Kind::ChangeDirectory(op) => self.apply_change_directory(op),
            Kind::ReportVolumeEvent(_) => {}
        }
        Ok(())
    }

    // ------------------------------------------------------------ the cluster

    fn apply_form_cluster(&mut self, op: &log::FormCluster) {
        // Only a restored or recovered cluster has agents already.
        if self.can_write("tepui.log.v1.Agent", "is_awaited") {
            let known: Vec<AgentId> = self.agents().map(|(id, _)| id.clone()).collect();
            for id in known {
                self.edit_agent(id.as_str(), |record| {
                    record.is_awaited |= record.state() != log::AgentState::Gone;
                });
            }
        }
        self.edit_cluster(|record| {
            record.cluster_id.clone_from(&op.cluster_id);
            record.incarnation = op.incarnation;
            record.wall_formed = op.wall_time;
        });
    }

    fn apply_begin_term(&mut self, op: &log::BeginTerm) {
        self.edit_cluster(|record| {
            record.term = op.term;
            record.master_id.clone_from(&op.master_id);
            record.wall_term_began = op.wall_time;
        });
    }

    fn apply_set_cluster_version(&mut self, version: u64) -> Result<(), ApplyError> {
        let supported = self.supported_version;
        if version > supported {
            return Err(ApplyError::NewerVersion { version, supported });
        }
        if version > self.cluster_version() {
            self.edit_cluster(|record| record.cluster_version = version);
            self.trim_all_completed_tasks();
        }
        Ok(())
    }

    // ------------------------------------------------------------ agents

    fn apply_put_agent(&mut self, it: &log::PutAgent) {
        let Some(record) = &it.agent else { return };
        let id = to_agent_id(&record.agent_id);
        let mut record = AgentRecord::from(record);
        // Never lower `last_command`, so that command sequence numbers are not reused.
        let last = self.agent(&id).map_or(0, |it| it.last_command);
        record.last_command = record.last_command.max(last);
        if self.put_agent(id, Arc::new(record)) {
            self.edit_cluster(|record| record.agents_made = record.agents_made.saturating_add(1));
        }
    }

    fn apply_agent_connected(&mut self, op: &log::AgentConnected) {
        self.edit_agent(&op.agent_id, |record| {
            record.set_state(log::AgentState::Admitted);
            record.disconnected_at_ns = None;
            record.wall_unreachable = None;
            record.is_awaited = false;
            record.wall_reregistered = Some(op.wall_time);
        });
    }

    fn apply_mark_gone(&mut self, op: &log::MarkGone) {
        let id = to_agent_id(&op.agent_id);
        self.edit_agent(&op.agent_id, |record| {
            record.set_state(log::AgentState::Gone);
            record.wall_gone = Some(op.wall_time);
            record.absence = op.absence;
            record.is_awaited &= op.absence.is_some_and(|absence| absence.may_run_tasks);
        });
        if op.absence.is_some() {
            return self.clear_removed_agent(&id, op.wall_time);
        }
        self.clear_agent_dependents(&id, &|id| {
            let message = format!("Agent {id} has been marked gone");
            let reason = Reason::AgentRemovedByOperator;
            master_status(TaskState::TaskGoneByOperator, reason, op.wall_time, message)
        });
    }

    fn apply_remove_agent(&mut self, op: &log::RemoveAgent) {
        let id = to_agent_id(&op.agent_id);
        self.delete_agent(&id);
        self.clear_removed_agent(&id, op.wall_time);
    }

    fn clear_removed_agent(&mut self, id: &AgentId, wall_time: f64) {
        self.clear_agent_dependents(id, &|id| {
            let message = format!("Agent {id} removed");
            let reason = Reason::AgentRemoved;
            master_status(TaskState::TaskLost, reason, wall_time, message)
        });
    }

    /// Deletes an agent's commands, executors and offer operations, and completes its tasks.
    /// Non-terminal tasks get `status` as their final status.
    fn clear_agent_dependents(
        &mut self,
        id: &AgentId,
        status: &dyn Fn(&AgentId) -> log::TaskStatus,
    ) {
        self.delete_commands(id.as_str(), u64::MAX);
        let tasks: Vec<_> = self
            .tasks_of_agent(id)
            .map(|(framework, task, _)| (framework.clone(), task.clone()))
            .collect();
        for (framework, task) in tasks {
            let terminate = |record: &mut TaskRecord| terminate_task(record, || status(id));
            self.complete_task(framework.as_str(), task.as_str(), terminate);
        }
        let executors: Vec<_> = self
            .executors_of_agent(id)
            .map(|(framework, executor, _)| (framework.clone(), executor.clone()))
            .collect();
        for (framework, executor) in executors {
            self.delete_executor(&framework, id, &executor);
        }
        let operations: Vec<_> = self
            .operations_of_agent(id)
            .map(|it| it.uuid.clone())
            .collect();
        for uuid in operations {
            self.delete_operation(&uuid);
        }
    }

    fn add_command(&mut self, id: &AgentId, command: CommandRecord) {
        // A command for an unknown agent would never be confirmed.
        if !self.agents.contains_key(id) {
            return;
        }
        self.edit_agent(id.as_str(), |record| {
            record.last_command = record.last_command.max(command.sequence);
        });
        self.put_command(id, Arc::new(command));
    }

    fn add_decoded_command(
        &mut self,
        id: &str,
        command: Option<&log::Command>,
    ) -> Result<(), Malformed> {
        if let Some(command) = command {
            self.add_command(
                &to_agent_id(id),
                CommandRecord::parse(&command.encode_to_vec())?,
            );
        }
        Ok(())
    }

    // ------------------------------------------------------------ frameworks

    fn apply_put_framework(&mut self, op: &log::PutFramework) {
        let Some(record) = &op.framework else { return };
        let mut record = record.clone();
        // Only RemoveFramework moves a framework into the ring of completed frameworks.
        record.completed = false;
        record.ring_sequence = 0;
        if self.put_framework(to_framework_id(&record.framework_id), Arc::new(record)) {
            self.edit_cluster(|record| {
                record.frameworks_made = record.frameworks_made.saturating_add(1)
            });
        }
    }

    fn apply_remove_framework(&mut self, op: &log::RemoveFramework) {
        let id = to_framework_id(&op.framework_id);
        let Some(record) = self.framework(&id) else {
            return;
        };
        if record.completed {
            return;
        }
        let mut record = Arc::clone(record);
        let completed = Arc::make_mut(&mut record);
        completed.completed = true;
        completed.wall_unregistered = Some(op.wall_time);
        completed.ring_sequence = self.next_framework_ring_sequence();
        self.put_framework(id.clone(), record);

        self.complete_tasks(&id, |record| {
            terminate_task(record, || {
                let message = format!("Framework {id} removed");
                let reason = Reason::FrameworkRemoved;
                master_status(TaskState::TaskKilled, reason, op.wall_time, message)
            });
        });
        self.delete_executors_and_operations(&id);
        while self.indexes.completed_frameworks.len() > MAX_COMPLETED_FRAMEWORKS
            && let Some(evicted) = self.framework_to_evict()
        {
            self.evict_framework(&evicted);
        }
    }

    fn delete_executors_and_operations(&mut self, id: &FrameworkId) {
        let executors: Vec<_> = self
            .executors_of_framework(id)
            .map(|it| {
                (
                    to_agent_id(&it.agent_id),
                    ExecutorId::from(it.executor_id.as_str()),
                )
            })
            .collect();
        for (agent, executor) in executors {
            self.delete_executor(id, &agent, &executor);
        }
        let operations: Vec<_> = self
            .operations_of_framework(id)
            .map(|it| it.uuid.clone())
            .collect();
        for uuid in operations {
            self.delete_operation(&uuid);
        }
    }

    /// Deletes a framework that no longer fits into the ring of completed frameworks, with all its
    /// records.
    fn evict_framework(&mut self, id: &FrameworkId) {
        let completed: Vec<_> = self
            .completed_tasks(id)
            .map(|it| it.ring_sequence)
            .collect();
        for ring_sequence in completed {
            self.delete_completed_task(id, ring_sequence);
        }
        // A live task of a completed framework would be a bug in the leader, but must not leak.
        let tasks: Vec<_> = self
            .tasks_of_framework(id)
            .map(|(task, _)| task.clone())
            .collect();
        for task in tasks {
            self.delete_task(id.as_str(), task.as_str());
        }
        self.delete_executors_and_operations(id);
        self.delete_framework(id);
    }

    // ------------------------------------------------------------ tasks

    fn apply_launch_task(&mut self, op: &LaunchTaskView<'_>) -> Result<(), ApplyError> {
        if let Some(record) = op.executor {
            let mut record = log::Executor::decode(record)?;
            // Decoding leaves spare capacity.
            record.resources.shrink_to_fit();
            self.put_executor(Arc::new(record));
        }
        if let Some(record) = op.task {
            let mut record = TaskRecord::parse(record, self)?;
            // A new task never starts in the completed or unreachable ring.
            record.completed = false;
            record.unreachable = false;
            record.ring_sequence = 0;
            if let Some(command) = op.command {
                self.add_command(&record.agent_id, CommandRecord::parse(command)?);
            }
            self.put_task(Arc::new(record));
        }
        Ok(())
    }

    fn apply_update_task(&mut self, op: &UpdateTaskView<'_>) {
        let (framework, task) = (op.task.framework_id, op.task.task_id);
        if let Some(status) = op.status {
            let record = self.edit_task(framework, task, |record| {
                record.state = op.latest_state.unwrap_or(status.state);
                // Statuses generated by the master have no uuid and need no acknowledgement.
                if !status.uuid.is_empty() {
                    record.forwarded_state = Some(status.state);
                    record.forwarded_uuid = status.uuid.into();
                }
                record.push_status(&status);
            });
            // The common case: reachability is unchanged, so skip the second lookup.
            if record.is_none_or(|record| record.unreachable == op.unreachable) {
                return;
            }
        }
        self.set_unreachable(framework, task, op.unreachable);
    }

    fn apply_acknowledge_task(&mut self, task: TaskIdsView<'_>, uuid: &[u8]) {
        // Ignore the acknowledgement of a status that a newer one has superseded.
        let awaits_acknowledgement =
            |record: &TaskRecord| *record.forwarded_uuid == *uuid && !uuid.is_empty();
        self.edit_task_if(
            task.framework_id,
            task.task_id,
            awaits_acknowledgement,
            |record| {
                record.forwarded_state = None;
                record.forwarded_uuid = Box::default();
            },
        );
    }

    fn apply_kill_task(&mut self, op: &log::KillTask) -> Result<(), Malformed> {
        let (framework, task) = (&op.framework_id, &op.task_id);
        let Some(record) = self.edit_task(framework, task, |record| record.kill_intended = true)
        else {
            return Ok(());
        };
        let agent = record.agent_id.clone();
        self.add_decoded_command(agent.as_str(), op.command.as_ref())
    }

    // ------------------------------------------------------------ weights and quotas

    fn apply_set_weights(&mut self, op: &log::SetWeights) {
        for record in &op.weights {
            match record.micro {
                0 => self.delete_weight(&record.role),
                _ => self.put_weight(Arc::new(record.clone())),
            }
        }
    }

    fn apply_set_quotas(&mut self, op: &log::SetQuotas) {
        for record in &op.quotas {
            if record.guarantees.is_empty() && record.limits.is_empty() {
                self.delete_quota(&record.role)
            } else {
                self.put_quota(Arc::new(record.clone()))
            }
        }
    }
}

fn to_agent_id(id: &str) -> AgentId {
    id.into()
}

fn to_framework_id(id: &str) -> FrameworkId {
    id.into()
}

/// Returns whether the operation is part of the normal task lifecycle: anything but an update
/// without a status or to a state other than STARTING, RUNNING or FINISHED.
fn is_normal_task_progress(hot_operation: &HotOperation<'_>) -> bool {
    let HotOperation::Update(update) = hot_operation else {
        return true;
    };
    update.status.is_some_and(|it| {
        use TaskState::{TaskFinished, TaskRunning, TaskStarting};
        matches!(
            TaskState::try_from(it.state),
            Ok(TaskStarting | TaskRunning | TaskFinished)
        )
    })
}

/// Gives a task a terminal status when its agent or framework is removed, unless it is already
/// terminal.
fn terminate_task(record: &mut TaskRecord, status: impl FnOnce() -> log::TaskStatus) {
    if is_terminal(record.state) {
        return;
    }
    let status = status().encode_to_vec();
    let status = TaskStatusView::parse(&status).expect("a freshly encoded status parses");
    record.state = status.state;
    record.push_status(&status);
}

fn master_status(
    state: TaskState,
    reason: Reason,
    wall_time: f64,
    message: String,
) -> log::TaskStatus {
    log::TaskStatus {
        state: state.into(),
        reason: Some(reason.into()),
        source: Some(Source::Master.into()),
        timestamp: wall_time,
        message,
        ..log::TaskStatus::default()
    }
}
