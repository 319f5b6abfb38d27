//! What an agent knows: the fold of its checkpoint records.

use crate::{
    executors::{ContainerTree, ExecutorKey, command_executor_records, is_command_executor},
    task_summary::TaskSummary,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::OnceLock,
};
use tepui_model::{link, link::record::Kind, log, wire};

/// A task with its stream of updates.
#[derive(Clone, Debug)]
pub struct TrackedTask {
    /// As launched.
    pub launched: link::LaunchedTask,
    /// Where it stands.
    pub progress: link::TaskProgress,
    /// Updates that are not acknowledged yet, encoded, oldest first.
    pub pending_updates: VecDeque<bytes::Bytes>,
    /// Every status, consecutive equal states collapsed; for endpoints.
    pub statuses: Vec<wire::TaskStatus>,
    /// Uuids of the last ones that its executor has sent: it repeats what was not acknowledged to it.
    pub(crate) recent_update_uuids: VecDeque<bytes::Bytes>,
    summary: OnceLock<TaskSummary>,
}

/// Uuids remembered for each task under an executor.
const MAX_RECENT_UPDATE_UUIDS: usize = 64;

impl TrackedTask {
    pub(crate) fn summary(&self) -> &TaskSummary {
        let decode = || TaskSummary::decode(&self.launched.task_info_payload);
        self.summary.get_or_init(decode)
    }
}

/// Names a task: framework and task id.
pub type TaskKey = (String, String);

/// Everything that survives the process.
#[derive(Clone, Debug, Default)]
pub struct AgentState {
    pub(crate) identity: link::Identity,
    pub(crate) boot_id: String,
    pub(crate) fence: link::Fence,
    pub(crate) commands_done: u64,
    pub(crate) total: Option<Vec<wire::Resource>>,
    pub(crate) frameworks: BTreeMap<String, wire::FrameworkInfo>,
    pub(crate) framework_payloads: BTreeMap<String, bytes::Bytes>,
    /// Also those that are forgotten but for their completed tasks; for endpoints.
    pub(crate) seen_frameworks: BTreeMap<String, wire::FrameworkInfo>,
    pub(crate) executors: BTreeMap<ExecutorKey, link::KnownExecutor>,
    pub(crate) containers: ContainerTree,
    pub(crate) tasks: BTreeMap<TaskKey, TrackedTask>,
    /// Ids of tasks under executors of frameworks.
    tasks_by_executor: BTreeMap<ExecutorKey, BTreeSet<String>>,
    /// Bytes of the descriptions of each framework's tasks and executors.
    info_bytes_by_framework: BTreeMap<String, usize>,
    /// Ended and acknowledged, oldest first; bounded.
    pub(crate) completed: VecDeque<TrackedTask>,
    /// Bytes of their descriptions.
    completed_bytes: usize,
    pub(crate) operations: BTreeMap<String, link::PendingOperation>,
    pub(crate) draining: Option<link::Draining>,
    /// `host:port` of every master.
    pub(crate) masters: Vec<String>,
}

/// Completed tasks remembered, over all frameworks (Mesos: 200 per executor).
const MAX_COMPLETED_TASKS: usize = 1000;
/// Bytes of their descriptions.
const MAX_COMPLETED_BYTES: usize = 64 << 20;

/// Bytes of the descriptions of tasks that are not forgotten, all together and of one framework: a master takes 1 GB
/// of an agent that registers.
const MAX_INFO_BYTES: usize = 768 << 20;
const MAX_INFO_BYTES_PER_FRAMEWORK: usize = 256 << 20;

/// What a task takes that is over, about.
fn completed_task_bytes(task: &TrackedTask) -> usize {
    let statuses = task.statuses.iter().map(prost::Message::encoded_len);
    task.launched.task_info_payload.len() + statuses.sum::<usize>()
}

impl AgentState {
    /// Applies one record. Total: a record about something unknown changes nothing.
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
                self.add_info_bytes(&it.framework_id, it.info_payload.len());
                if let Some(previous) = self.executors.insert(key, it.clone()) {
                    self.subtract_info_bytes(&previous.framework_id, previous.info_payload.len());
                }
            }
            Kind::ForgetExecutor(it) => {
                let key = (it.framework_id.clone(), it.executor_id.clone());
                if let Some(executor) = self.executors.remove(&key) {
                    self.containers.remove_subtree(&executor.container_id);
                    self.subtract_info_bytes(&executor.framework_id, executor.info_payload.len());
                }
            }
            Kind::Container(it) => self.containers.upsert(it.clone()),
            Kind::Task(it) => {
                let executor = (it.framework_id.clone(), it.executor_id.clone());
                let is_command = !it.under_executor && !it.container_id.is_empty();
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
                if it.under_executor {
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
                // Copied: what is remembered of it must not keep the whole.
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
                    self.remove_command_executor(&task.launched);
                    let bytes = task.launched.task_info_payload.len();
                    self.subtract_info_bytes(&it.framework_id, bytes);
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

    /// Whether these tasks of a framework can be told of together with all others, when the agent registers.
    pub(crate) fn fits_info_size_limits(&self, framework_id: &str, runs: &[log::RunTask]) -> bool {
        let bytes = |it: &log::RunTask| it.task_info_payload.len() + it.executor_info_payload.len();
        let new_bytes = runs.iter().map(bytes).sum::<usize>();
        let framework_bytes = self
            .info_bytes_by_framework
            .get(framework_id)
            .copied()
            .unwrap_or(0);
        let total_bytes = self.info_bytes_by_framework.values().sum::<usize>();
        new_bytes + framework_bytes <= MAX_INFO_BYTES_PER_FRAMEWORK
            && new_bytes + total_bytes <= MAX_INFO_BYTES
    }

    /// Remembers a task that is over, in the place of the oldest ones.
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

    /// The executor of a command task ends with it.
    fn remove_command_executor(&mut self, launched: &link::LaunchedTask) {
        let key = (launched.framework_id.clone(), launched.executor_id.clone());
        if !launched.under_executor && self.executors.get(&key).is_some_and(is_command_executor) {
            self.executors.remove(&key);
            self.containers.remove_subtree(&launched.container_id);
        }
    }

    /// Drops a framework of which nothing is shown any more.
    fn prune_seen_framework(&mut self, framework_id: &str) {
        let mut completed = self.completed.iter();
        if !self.has_tasks_of(framework_id)
            && !completed.any(|it| it.launched.framework_id == framework_id)
        {
            self.seen_frameworks.remove(framework_id);
        }
    }

    /// The shortest list of records with the same fold, but for completed tasks, which are
    /// remembered for people only.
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

    /// Tasks of a framework.
    pub(crate) fn tasks_of(&self, framework_id: &str) -> Vec<TaskKey> {
        let keys = self.tasks.keys();
        keys.filter(|(owner, _)| owner == framework_id)
            .cloned()
            .collect()
    }

    /// Whether a framework has tasks.
    pub(crate) fn has_tasks_of(&self, framework_id: &str) -> bool {
        let first = (framework_id.to_owned(), String::new());
        let mut range = self.tasks.range(first..);
        range
            .next()
            .is_some_and(|((owner, _), _)| owner == framework_id)
    }

    /// The executor whose own container this is.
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

    /// The command task that runs in this container: its executor has its name.
    pub(crate) fn command_task_by_container(&self, container_id: &str) -> Option<TaskKey> {
        let (key, executor) = self.executor_by_container(container_id)?;
        (is_command_executor(executor) && self.tasks.contains_key(&key)).then_some(key)
    }

    /// The executor of a framework that runs in this container.
    pub(crate) fn custom_executor_by_container(&self, container_id: &str) -> Option<ExecutorKey> {
        let (key, executor) = self.executor_by_container(container_id)?;
        (!is_command_executor(executor)).then_some(key)
    }

    /// An executor of a framework.
    pub(crate) fn custom_executor(&self, key: &ExecutorKey) -> Option<&link::KnownExecutor> {
        self.executors
            .get(key)
            .filter(|it| !is_command_executor(it))
    }

    /// All executors of frameworks.
    pub(crate) fn custom_executors(
        &self,
    ) -> impl Iterator<Item = (&ExecutorKey, &link::KnownExecutor)> {
        self.executors
            .iter()
            .filter(|(_, it)| !is_command_executor(it))
    }

    /// Their names, for those who change them one by one.
    pub(crate) fn custom_executor_keys(&self) -> Vec<ExecutorKey> {
        self.custom_executors()
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Tasks under an executor of a framework that have not ended.
    pub(crate) fn active_tasks_of(&self, executor: &ExecutorKey) -> Vec<TaskKey> {
        let ids = self.tasks_by_executor.get(executor).into_iter().flatten();
        let keys = ids.map(|id| (executor.0.clone(), id.clone()));
        keys.filter(|it| self.tasks.get(it).is_some_and(|it| !it.is_terminal()))
            .collect()
    }

    /// The container that a task runs in.
    pub(crate) fn container_of(&self, key: &TaskKey) -> Option<&link::KnownContainer> {
        self.containers
            .get(&self.tasks.get(key)?.launched.container_id)
    }
}
