//! The agent's checkpointed state, built by replaying its checkpoint records.

use crate::{
    executors::{
        ContainerTree, ExecutorKey, command_executor_records, is_command_executor,
        is_default_executor, is_group_member,
    },
    task_summary::{TaskSummary, reported_network},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::OnceLock,
};
use tepui_model::{secrets::redact_executor, wire};
use tepui_protocol::{
    link::{self, record::Kind},
    log,
};

/// A task on this agent, with its status update stream.
#[derive(Clone, Debug)]
pub struct TrackedTask {
    /// The launch parameters.
    pub launched: link::LaunchedTask,
    /// The current state, kill flags and check results.
    pub progress: link::TaskProgress,
    /// The status update stream: unacknowledged updates, encoded, oldest first.
    pub pending_updates: VecDeque<bytes::Bytes>,
    /// Status history for the HTTP endpoints. Of consecutive statuses with the same state, only the
    /// last is kept.
    pub statuses: Vec<wire::TaskStatus>,
    /// UUIDs of the latest updates, for deduplication: a custom executor resends unacknowledged
    /// updates.
    pub(crate) recent_update_uuids: VecDeque<bytes::Bytes>,
    summary: OnceLock<TaskSummary>,
}

/// Number of update UUIDs remembered per task of a custom executor.
const MAX_RECENT_UPDATE_UUIDS: usize = 64;

impl TrackedTask {
    pub(crate) fn summary(&self) -> &TaskSummary {
        let decode = || TaskSummary::decode(&self.launched.task_info_payload);
        self.summary.get_or_init(decode)
    }
}

/// Identifies a task: framework ID and task ID.
pub type TaskKey = (String, String);

/// The state that survives an agent restart.
#[derive(Clone, Debug, Default)]
pub struct AgentState {
    pub(crate) identity: link::Identity,
    pub(crate) boot_id: String,
    pub(crate) fence: link::Fence,
    pub(crate) commands_done: u64,
    pub(crate) total: Option<Vec<wire::Resource>>,
    pub(crate) frameworks: BTreeMap<String, wire::FrameworkInfo>,
    pub(crate) framework_payloads: BTreeMap<String, bytes::Bytes>,
    /// Framework infos for the HTTP endpoints, including frameworks that have only completed tasks
    /// left.
    pub(crate) seen_frameworks: BTreeMap<String, wire::FrameworkInfo>,
    pub(crate) executors: BTreeMap<ExecutorKey, link::KnownExecutor>,
    /// The default executors among `executors`, with the network that their tasks report.
    pub(crate) default_executors: BTreeMap<ExecutorKey, Option<Box<wire::NetworkInfo>>>,
    pub(crate) containers: ContainerTree,
    pub(crate) tasks: BTreeMap<TaskKey, TrackedTask>,
    /// Task IDs of each custom or default executor.
    tasks_by_executor: BTreeMap<ExecutorKey, BTreeSet<String>>,
    /// Total size of each framework's `TaskInfo` and `ExecutorInfo` payloads.
    info_bytes_by_framework: BTreeMap<String, usize>,
    /// A bounded history of terminated, fully acknowledged tasks, oldest first.
    pub(crate) completed: VecDeque<TrackedTask>,
    /// Approximate size of `completed`.
    completed_bytes: usize,
    pub(crate) operations: BTreeMap<String, link::PendingOperation>,
    pub(crate) draining: Option<link::Draining>,
    /// The `host:port` of every master.
    pub(crate) masters: Vec<String>,
    /// Whether the log has the secrets of a task or an executor that is gone. The barrier resets it.
    pub(crate) has_stale_secrets: bool,
}

/// Maximum number of completed tasks kept across all frameworks (Mesos keeps 200 per executor).
const MAX_COMPLETED_TASKS: usize = 1000;
/// Maximum total size of the completed tasks kept.
const MAX_COMPLETED_BYTES: usize = 64 << 20;

/// Limits on the total `TaskInfo` and `ExecutorInfo` size, for the whole agent and per framework.
/// Completed tasks do not count. A master accepts at most 1 GB in a registration.
const MAX_INFO_BYTES: usize = 768 << 20;
const MAX_INFO_BYTES_PER_FRAMEWORK: usize = 256 << 20;

/// Returns the approximate memory usage of a completed task.
fn completed_task_bytes(task: &TrackedTask) -> usize {
    let statuses = task.statuses.iter().map(prost::Message::encoded_len);
    task.launched.task_info_payload.len() + statuses.sum::<usize>()
}

fn executor_has_secrets(executor: &link::KnownExecutor) -> bool {
    let info: wire::ExecutorInfo =
        prost::Message::decode(executor.info_payload.clone()).unwrap_or_default();
    let mut redacted = info.clone();
    redact_executor(&mut redacted);
    redacted != info
}

impl AgentState {
    /// Applies one record. Never fails: a record that refers to something unknown is ignored.
    pub fn apply(&mut self, record: &link::Record) {
        use prost::Message;
        let Some(kind) = &record.kind else { return };
        match kind {
            Kind::Identity(it) => self.identity = it.clone(),
            Kind::Boot(it) => self.boot_id.clone_from(&it.boot_id),
            Kind::Fence(it) => self.fence = it.clone(),
            Kind::CommandsDone(it) => self.commands_done = it.up_to,
            Kind::Totals(it) => self.total = Some(it.total.clone()),
            Kind::Framework(it) => {
                let info = wire::FrameworkInfo::decode(it.info_payload.clone()).unwrap_or_default();
                self.seen_frameworks
                    .insert(it.framework_id.clone(), info.clone());
                self.frameworks.insert(it.framework_id.clone(), info);
                self.framework_payloads
                    .insert(it.framework_id.clone(), it.info_payload.clone());
            }
            Kind::ForgetFramework(it) => {
                self.frameworks.remove(&it.framework_id);
                self.framework_payloads.remove(&it.framework_id);
            }
            Kind::Executor(it) => {
                let key = (it.framework_id.clone(), it.executor_id.clone());
                let info = wire::ExecutorInfo::decode(it.info_payload.clone()).unwrap_or_default();
                if is_default_executor(&info) {
                    let network = reported_network(info.container);
                    self.default_executors.insert(key.clone(), network);
                }
                self.add_info_bytes(&it.framework_id, it.info_payload.len());
                if let Some(previous) = self.executors.insert(key, it.clone()) {
                    self.subtract_info_bytes(&previous.framework_id, previous.info_payload.len());
                }
            }
            Kind::ForgetExecutor(it) => {
                let key = (it.framework_id.clone(), it.executor_id.clone());
                self.default_executors.remove(&key);
                if let Some(executor) = self.executors.remove(&key) {
                    self.has_stale_secrets |= executor_has_secrets(&executor);
                    self.containers.remove_subtree(&executor.container_id);
                    self.subtract_info_bytes(&executor.framework_id, executor.info_payload.len());
                }
            }
            Kind::Container(it) => self.containers.upsert(it.clone()),
            Kind::Task(it) => {
                let executor = (it.framework_id.clone(), it.executor_id.clone());
                let has_executor = it.under_executor || it.in_group;
                let is_command = !has_executor && !it.container_id.is_empty();
                if is_command && !self.executors.contains_key(&executor) {
                    let (executor_record, container) = command_executor_records(it);
                    self.executors.insert(executor.clone(), executor_record);
                    self.containers.upsert(container);
                }
                let key = (it.framework_id.clone(), it.task_id.clone());
                let progress = link::TaskProgress {
                    framework_id: it.framework_id.clone(),
                    task_id: it.task_id.clone(),
                    state: wire::TaskState::TaskStaging as i32,
                    ..Default::default()
                };
                let task = TrackedTask {
                    launched: it.clone(),
                    progress,
                    pending_updates: VecDeque::new(),
                    statuses: Vec::new(),
                    recent_update_uuids: VecDeque::new(),
                    summary: OnceLock::new(),
                };
                if has_executor {
                    let ids = self.tasks_by_executor.entry(executor).or_default();
                    ids.insert(it.task_id.clone());
                }
                self.add_info_bytes(&it.framework_id, it.task_info_payload.len());
                if let Some(previous) = self.tasks.insert(key, task) {
                    let launched = previous.launched;
                    self.subtract_info_bytes(
                        &launched.framework_id,
                        launched.task_info_payload.len(),
                    );
                }
            }
            Kind::Progress(it) => {
                let key = (it.framework_id.clone(), it.task_id.clone());
                let Some(task) = self.tasks.get_mut(&key) else {
                    return;
                };
                task.progress = it.clone();
                if it.started
                    && let Some(container) = self.containers.get_mut(&task.launched.container_id)
                {
                    container.started = true;
                    container.pid = it.pid;
                    container.ip_addresses.clone_from(&it.ip_addresses);
                }
            }
            Kind::AppendUpdate(it) => {
                let key = (it.framework_id.clone(), it.task_id.clone());
                let Some(task) = self.tasks.get_mut(&key) else {
                    return;
                };
                // Decode from a slice, which copies, so that the retained fields do not keep the
                // whole payload alive.
                let status = wire::TaskStatus::decode(&it.status_payload[..]).unwrap_or_default();
                if task
                    .statuses
                    .last()
                    .is_some_and(|last| last.state == status.state)
                {
                    task.statuses.pop();
                }
                task.statuses.push(wire::TaskStatus {
                    data: None,
                    ..status.clone()
                });
                task.pending_updates.push_back(it.status_payload.clone());
                if task.launched.under_executor {
                    task.recent_update_uuids.extend(status.uuid);
                    let surplus = task
                        .recent_update_uuids
                        .len()
                        .saturating_sub(MAX_RECENT_UPDATE_UUIDS);
                    task.recent_update_uuids.drain(..surplus);
                }
            }
            Kind::PopUpdate(it) => {
                let key = (it.framework_id.clone(), it.task_id.clone());
                if let Some(task) = self.tasks.get_mut(&key) {
                    task.pending_updates.pop_front();
                }
            }
            Kind::ForgetTask(it) => {
                let key = (it.framework_id.clone(), it.task_id.clone());
                if let Some(task) = self.tasks.remove(&key) {
                    let executor = (key.0, task.launched.executor_id.clone());
                    if let Some(ids) = self.tasks_by_executor.get_mut(&executor)
                        && ids.remove(&key.1)
                        && ids.is_empty()
                    {
                        self.tasks_by_executor.remove(&executor);
                    }
                    self.remove_task_container(&task.launched);
                    let bytes = task.launched.task_info_payload.len();
                    self.subtract_info_bytes(&it.framework_id, bytes);
                    self.has_stale_secrets |= task.summary().has_secrets;
                    self.add_completed_task(task);
                }
            }
            Kind::Operation(it) => {
                self.operations
                    .insert(it.operation_uuid.clone(), it.clone());
            }
            Kind::ForgetOperation(it) => {
                self.operations.remove(&it.operation_uuid);
            }
            Kind::Draining(it) => self.draining = it.draining.then_some(*it),
            Kind::Masters(it) => self.masters.clone_from(&it.address),
        }
    }

    fn add_info_bytes(&mut self, framework_id: &str, bytes: usize) {
        if bytes > 0 {
            *self
                .info_bytes_by_framework
                .entry(framework_id.to_owned())
                .or_default() += bytes;
        }
    }

    fn subtract_info_bytes(&mut self, framework_id: &str, bytes: usize) {
        if let Some(total) = self.info_bytes_by_framework.get_mut(framework_id) {
            *total -= bytes;
            if *total == 0 {
                self.info_bytes_by_framework.remove(framework_id);
            }
        }
    }

    /// Describes the size limit, if any, that these tasks would exceed. The limits keep the
    /// registration message small enough.
    pub(crate) fn exceeded_info_size_limit(
        &self,
        framework_id: &str,
        runs: &[log::RunTask],
    ) -> Option<String> {
        let bytes = |it: &log::RunTask| it.task_info_payload.len() + it.executor_info_payload.len();
        let new_bytes = runs.iter().map(bytes).sum::<usize>();
        let framework_bytes = self
            .info_bytes_by_framework
            .get(framework_id)
            .copied()
            .unwrap_or(0);
        let total_bytes = self.info_bytes_by_framework.values().sum::<usize>();
        if new_bytes + framework_bytes > MAX_INFO_BYTES_PER_FRAMEWORK {
            Some(format!(
                "{} MB per framework",
                MAX_INFO_BYTES_PER_FRAMEWORK >> 20
            ))
        } else if new_bytes + total_bytes > MAX_INFO_BYTES {
            Some(format!("{} MB for all frameworks", MAX_INFO_BYTES >> 20))
        } else {
            None
        }
    }

    /// Adds a task to the completed history, evicting the oldest ones beyond the limits.
    fn add_completed_task(&mut self, task: TrackedTask) {
        self.completed_bytes += completed_task_bytes(&task);
        self.completed.push_back(task);
        while (self.completed.len() > MAX_COMPLETED_TASKS
            || self.completed_bytes > MAX_COMPLETED_BYTES)
            && let Some(dropped) = self.completed.pop_front()
        {
            self.completed_bytes -= completed_task_bytes(&dropped);
            self.prune_seen_framework(&dropped.launched.framework_id);
        }
    }

    /// Removes a task's own container, and the implicit executor of a command task.
    fn remove_task_container(&mut self, launched: &link::LaunchedTask) {
        if is_group_member(launched) {
            return self.containers.remove_subtree(&launched.container_id);
        }
        let key = (launched.framework_id.clone(), launched.executor_id.clone());
        if !launched.under_executor && self.executors.get(&key).is_some_and(is_command_executor) {
            self.executors.remove(&key);
            self.containers.remove_subtree(&launched.container_id);
        }
    }

    /// Drops a framework from `seen_frameworks` once it has neither active nor completed tasks.
    fn prune_seen_framework(&mut self, framework_id: &str) {
        let mut completed = self.completed.iter();
        if !self.has_tasks_of(framework_id)
            && !completed.any(|it| it.launched.framework_id == framework_id)
        {
            self.seen_frameworks.remove(framework_id);
        }
    }

    /// Returns a minimal list of records that rebuilds this state. Completed tasks are omitted,
    /// since they are only informational.
    pub fn snapshot(&self) -> Vec<link::Record> {
        let mut records = vec![
            Kind::Identity(self.identity.clone()),
            Kind::Boot(link::Boot {
                boot_id: self.boot_id.clone(),
            }),
            Kind::Fence(self.fence.clone()),
            Kind::CommandsDone(link::CommandsDone {
                up_to: self.commands_done,
            }),
        ];
        if let Some(total) = &self.total {
            let total = total.clone();
            records.push(Kind::Totals(link::Totals { total }));
        }
        for (framework_id, payload) in &self.framework_payloads {
            records.push(Kind::Framework(link::KnownFramework {
                framework_id: framework_id.clone(),
                info_payload: payload.clone(),
            }));
        }
        records.extend(self.executors.values().cloned().map(Kind::Executor));
        records.extend(self.containers.iter().cloned().map(Kind::Container));
        for ((framework_id, task_id), task) in &self.tasks {
            records.push(Kind::Task(task.launched.clone()));
            records.push(Kind::Progress(task.progress.clone()));
            for payload in &task.pending_updates {
                records.push(Kind::AppendUpdate(link::AppendUpdate {
                    framework_id: framework_id.clone(),
                    task_id: task_id.clone(),
                    status_payload: payload.clone(),
                }));
            }
        }
        records.extend(self.operations.values().cloned().map(Kind::Operation));
        records.extend(self.draining.map(Kind::Draining));
        if !self.masters.is_empty() {
            let address = self.masters.clone();
            records.push(Kind::Masters(link::Masters { address }));
        }
        let record = |kind| link::Record { kind: Some(kind) };
        records.into_iter().map(record).collect()
    }

    /// Returns the keys of a framework's tasks.
    pub(crate) fn tasks_of(&self, framework_id: &str) -> Vec<TaskKey> {
        let keys = self.tasks.keys();
        keys.filter(|(owner, _)| owner == framework_id)
            .cloned()
            .collect()
    }

    /// Returns whether a framework has any tasks.
    pub(crate) fn has_tasks_of(&self, framework_id: &str) -> bool {
        let first = (framework_id.to_owned(), String::new());
        let mut range = self.tasks.range(first..);
        range
            .next()
            .is_some_and(|((owner, _), _)| owner == framework_id)
    }

    /// Returns the executor whose top-level container has this ID.
    fn executor_by_container(
        &self,
        container_id: &str,
    ) -> Option<(ExecutorKey, &link::KnownExecutor)> {
        let container = self.containers.get(container_id)?;
        let key = (
            container.framework_id.clone(),
            container.executor_id.clone(),
        );
        let executor = self.executors.get(&key)?;
        (executor.container_id == container_id).then_some((key, executor))
    }

    /// Returns the task that has this container to itself: a task of the default executor, or a
    /// command task, whose task ID equals its executor ID.
    pub(crate) fn task_by_container(&self, container_id: &str) -> Option<TaskKey> {
        let container = self.containers.get(container_id)?;
        if let Some((executor, _)) = self.executor_by_container(&container.parent_container_id) {
            let ids = self.tasks_by_executor.get(&executor)?.iter();
            let mut keys = ids.map(|id| (executor.0.clone(), id.clone()));
            return keys.find(|it| {
                let task = self.tasks.get(it);
                task.is_some_and(|it| it.launched.container_id == container_id)
            });
        }
        let (key, executor) = self.executor_by_container(container_id)?;
        (is_command_executor(executor) && self.tasks.contains_key(&key)).then_some(key)
    }

    /// Returns the custom executor that runs in this container.
    pub(crate) fn custom_executor_by_container(&self, container_id: &str) -> Option<ExecutorKey> {
        let (key, executor) = self.executor_by_container(container_id)?;
        (!is_command_executor(executor)).then_some(key)
    }

    /// Returns the executor with this key, unless it belongs to a command task.
    pub(crate) fn custom_executor(&self, key: &ExecutorKey) -> Option<&link::KnownExecutor> {
        self.executors
            .get(key)
            .filter(|it| !is_command_executor(it))
    }

    /// Returns whether this is a default executor that has not terminated.
    pub(crate) fn is_default_executor(&self, key: &ExecutorKey) -> bool {
        self.default_executors.contains_key(key)
    }

    /// Iterates over all custom and default executors.
    pub(crate) fn custom_executors(
        &self,
    ) -> impl Iterator<Item = (&ExecutorKey, &link::KnownExecutor)> {
        self.executors
            .iter()
            .filter(|(_, it)| !is_command_executor(it))
    }

    /// Returns the keys of all custom executors, for callers that modify the state while iterating.
    pub(crate) fn custom_executor_keys(&self) -> Vec<ExecutorKey> {
        self.custom_executors()
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Iterates over the tasks of a custom or default executor that are not completed.
    pub(crate) fn tasks_under(&self, executor: &ExecutorKey) -> impl Iterator<Item = &TrackedTask> {
        let ids = self.tasks_by_executor.get(executor).into_iter().flatten();
        ids.filter_map(|id| self.tasks.get(&(executor.0.clone(), id.clone())))
    }

    /// Returns the non-terminal tasks of a custom or default executor.
    pub(crate) fn active_tasks_of(&self, executor: &ExecutorKey) -> Vec<TaskKey> {
        let ids = self.tasks_by_executor.get(executor).into_iter().flatten();
        let keys = ids.map(|id| (executor.0.clone(), id.clone()));
        keys.filter(|it| self.tasks.get(it).is_some_and(|it| !it.is_terminal()))
            .collect()
    }

    /// Returns the container that a task runs in.
    pub(crate) fn container_of(&self, key: &TaskKey) -> Option<&link::KnownContainer> {
        self.containers
            .get(&self.tasks.get(key)?.launched.container_id)
    }
}
