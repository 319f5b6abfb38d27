//! Custom executors: framework-provided programs that run any number of tasks in one container.
//!
//! An executor subscribes to the agent, receives the tasks that were queued for it, and sends their
//! status updates. The agent acknowledges an update to the executor as soon as it is checkpointed,
//! independently of the master and the framework. An executor survives an agent restart and
//! resubscribes. When it terminates, so do all of its tasks.
//!
//! The default executor shares the records and the exit handling of custom executors; the rest of
//! it is in `task_groups.rs`.

mod calls;
mod delivery;
mod lifecycle;

use crate::{
    executors::{ExecutorKey, is_default_executor, parent_container_id},
    input::UNKNOWN_WAIT_STATUS,
    machine::Machine,
    output::{ContainerCommand, LaunchRequest},
};
use prost::Message;
use tepui_model::wire::{
    self,
    executor::{Event, event::Type},
    task_status::Reason,
};
use tepui_protocol::{
    link::{self, record::Kind},
    log,
};

/// Progress of resizing an executor's container to fit its tasks. Tasks are identified by the
/// sequence numbers of their launch commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResizeState {
    /// The container has the resources of all active tasks up to this sequence number.
    completed_sequence: u64,
    /// The highest sequence number that the resize in progress covers.
    pending_sequence: Option<u64>,
    /// Whether tasks were added or terminated during the resize in progress.
    needs_another_resize: bool,
}

/// The action that an executor must complete before its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExecutorTimeout {
    /// Subscribe after its container has started.
    Registration,
    /// Resubscribe after an agent restart.
    Reregistration,
    /// Exit after a SHUTDOWN event.
    Shutdown,
}

/// The status of a live custom executor, used to validate calls made in its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecutorStatus {
    /// The executor's container ID. Other parties do not learn it in time to impersonate the
    /// executor.
    pub container_id: String,
    /// Whether the executor is currently subscribed.
    pub is_subscribed: bool,
}

/// Returns whether new tasks expect a CSI volume that no container launch would reject: that of a
/// custom executor's task, or that of a `running` executor, which an earlier release has started.
fn has_unchecked_csi_volume(
    runs: &[log::RunTask],
    running: Option<&link::KnownExecutor>,
    tasks_have_containers: bool,
) -> bool {
    runs.iter()
        .filter(|_| !tasks_have_containers)
        .filter_map(|run| {
            wire::TaskInfo::decode(run.task_info_payload.clone())
                .ok()?
                .container
        })
        .chain(running.and_then(|executor| executor_info(executor).container))
        .flat_map(|container| container.volumes)
        .any(|volume| {
            volume
                .source
                .is_some_and(|source| source.csi_volume.is_some())
        })
}

impl Machine {
    /// Returns whether container recovery has finished. Until then, it is unknown which executors
    /// are alive.
    pub fn has_recovered(&self) -> bool {
        self.recovered
    }

    /// Returns the status of a custom executor, or `None` if there is none with this ID.
    pub fn find_executor(&self, framework_id: &str, executor_id: &str) -> Option<ExecutorStatus> {
        let key = (framework_id.to_owned(), executor_id.to_owned());
        let executor = self.state.custom_executor(&key);
        let executor = executor.filter(|_| !self.state.is_default_executor(&key))?;
        Some(ExecutorStatus {
            container_id: executor.container_id.clone(),
            is_subscribed: self.subscriptions.contains_key(&key),
        })
    }

    /// Accepts a task or a task group for the executor that the first task names. Launches the
    /// executor if it is new.
    pub(crate) fn run_with_executor(
        &mut self,
        runs: &mut [log::RunTask],
        sequence: u64,
        group: bool,
    ) {
        // Duplicate launch, resent after a failover.
        let is_known = |it: &log::RunTask| {
            let key = (it.framework_id.clone(), it.task_id.clone());
            self.state.tasks.contains_key(&key)
        };
        if runs.iter().any(is_known) {
            return;
        }
        let size_rejection = self.reject_oversized_tasks(runs);
        let runs = &*runs;
        let Some(first) = runs.first() else { return };
        let payload = &first.executor_info_payload;
        let info = wire::ExecutorInfo::decode(payload.clone()).unwrap_or_default();
        let is_default = is_default_executor(&info);
        let key = (first.framework_id.clone(), info.executor_id.value);
        let container_id = parent_container_id(&first.container_id).unwrap_or(&first.container_id);
        self.checkpoint_framework(first);
        let rejection =
            size_rejection.or_else(|| self.executor_launch_rejection(&key, first, runs));
        let is_new = self.state.custom_executor(&key).is_none();
        if is_new && rejection.is_none() {
            self.record(Kind::Executor(link::KnownExecutor {
                framework_id: key.0.clone(),
                executor_id: key.1.clone(),
                container_id: container_id.to_owned(),
                info_payload: payload.clone(),
                resources: first.executor_resources.clone(),
                ..Default::default()
            }));
            self.record(Kind::Container(link::KnownContainer {
                container_id: container_id.to_owned(),
                framework_id: key.0.clone(),
                executor_id: key.1.clone(),
                ..Default::default()
            }));
        }
        for run in runs {
            if is_default && rejection.is_none() {
                self.record(Kind::Container(link::KnownContainer {
                    container_id: run.container_id.clone(),
                    parent_container_id: container_id.to_owned(),
                    framework_id: key.0.clone(),
                    executor_id: key.1.clone(),
                    ..Default::default()
                }));
            }
            self.record(Kind::Task(link::LaunchedTask {
                executor_id: key.1.clone(),
                under_executor: !is_default,
                sequence,
                in_group: group,
                ..self.new_launched_task(run)
            }));
            if let Some((reason, message)) = &rejection {
                let task = (run.framework_id.clone(), run.task_id.clone());
                self.drop_task(&task, *reason, message);
            }
        }
        match (rejection, is_new) {
            // The master already counts the executor as running, so report that it exited.
            (Some(_), true) => {
                self.report_executor_exit(&key, container_id.to_owned(), UNKNOWN_WAIT_STATUS);
            }
            (Some(_), false) => {}
            (None, true) => self.launch_executor(&key),
            (None, false) if is_default => self.launch_group_members(&key, sequence),
            (None, false) => self.resize_executor(&key),
        }
    }

    /// Returns the reason, if any, why these tasks cannot be launched on the executor.
    fn executor_launch_rejection(
        &self,
        key: &ExecutorKey,
        first: &log::RunTask,
        runs: &[log::RunTask],
    ) -> Option<(Reason, String)> {
        if let Some(rejection) = self.launch_rejection(&key.0) {
            return Some(rejection);
        }
        let executor = self.state.custom_executor(key);
        let resources = runs.iter().flat_map(|it| &it.resources);
        // A task of the default executor mounts its volumes in a container of its own.
        let parent = parent_container_id(&first.container_id);
        let disks = resources.filter(|_| parent.is_none());
        let mut disks = disks.filter_map(|it| it.disk.as_ref());
        let is_other_run =
            |it: &link::KnownExecutor| parent.is_some_and(|id| id != it.container_id);
        if executor.is_none() && self.state.executors.contains_key(key) {
            let message = format!(
                "the executor ID '{}' is already in use as the ID of a command task",
                key.1
            );
            Some((Reason::TaskInvalid, message))
        } else if executor.map_or(first.executor_runs, |it| it.ending || is_other_run(it)) {
            Some((
                Reason::ExecutorTerminated,
                "the executor has terminated".to_owned(),
            ))
        } else if executor.is_some() && disks.any(|it| it.persistence.is_some()) {
            let message = "cannot add a persistent volume to a running executor; launch the task with a \
                 new executor";
            Some((Reason::TaskInvalid, message.to_owned()))
        } else if has_unchecked_csi_volume(runs, executor, parent.is_some()) {
            let message = "container.volumes.source.csi_volume: CSI plugins are not supported; use a \
                 Docker volume plugin";
            Some((Reason::TaskInvalid, message.to_owned()))
        } else {
            None
        }
    }

    /// Asks the containerizer to launch an executor's container.
    fn launch_executor(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.state.custom_executor(key).cloned() else {
            return;
        };
        if self.state.is_default_executor(key) {
            return self.launch_group_container(key, &executor);
        }
        let info = executor_info(&executor);
        let name = info.name.clone().unwrap_or_default();
        // Probes apply to the whole container, so they run only if it has a single task. With
        // several, a failure could not be attributed to one of them.
        let tasks = self.state.active_tasks_of(key);
        let only_task = tasks.first().filter(|_| tasks.len() == 1);
        let only_task = only_task.and_then(|it| self.state.tasks.get(it));
        let only_task = only_task.map(|it| task_info(&it.launched, &info));
        let (probes, mut labels) = only_task
            .map(|it| (it.probes, it.labels))
            .unwrap_or_default();
        if let Some(wire::Labels { labels }) = &mut labels {
            labels.retain(|it| it.key.starts_with(tepui_model::probe_address::LABEL_PREFIX));
        }
        if !probes.is_empty() {
            self.record(Kind::Executor(link::KnownExecutor {
                probed_task_id: tasks[0].1.clone(),
                ..executor.clone()
            }));
        }
        let launch = LaunchRequest {
            agent_id: self.state.identity.agent_id.clone(),
            framework_id: key.0.clone(),
            framework: self.framework_info(&key.0),
            executor_id: key.1.clone(),
            container_id: executor.container_id.clone(),
            task: wire::TaskInfo {
                name,
                task_id: wire::TaskId {
                    value: key.1.clone(),
                },
                command: info.command,
                container: info.container,
                kill_policy: info.shutdown_grace_period.map(|it| wire::KillPolicy {
                    grace_period: Some(it),
                }),
                probes,
                labels: labels.filter(|it| !it.labels.is_empty()),
                ..Default::default()
            },
            is_executor: true,
            group: None,
            resources: self.executor_total_resources(key),
        };
        self.push_container_command(ContainerCommand::Launch(Box::new(launch)));
    }

    /// Returns the resources of an executor plus those of its active tasks.
    fn executor_total_resources(&self, key: &ExecutorKey) -> Vec<wire::Resource> {
        let executor_resources = self.state.custom_executor(key).map(|it| &it.resources);
        let mut resources: Vec<wire::Resource> =
            executor_resources.into_iter().flatten().cloned().collect();
        for task in self.state.active_tasks_of(key) {
            let task = self.state.tasks.get(&task);
            resources.extend(task.iter().flat_map(|it| &it.launched.resources).cloned());
        }
        resources
    }

    /// Resizes an executor's container to its current total resources. New tasks are delivered once
    /// the resize completes. A container that is not running yet is resized when it starts.
    fn resize_executor(&mut self, key: &ExecutorKey) {
        let executor = self.state.custom_executor(key).map(|it| &it.container_id);
        let container = executor.and_then(|it| self.state.containers.get(it));
        let Some(container) = container.filter(|it| it.started) else {
            return;
        };
        let container_id = container.container_id.clone();
        let resize = self.resizes.entry(key.clone()).or_default();
        if resize.pending_sequence.is_some() {
            // Only one resize runs at a time; the next one covers all changes made meanwhile.
            resize.needs_another_resize = true;
            return;
        }
        let active_tasks = self.state.active_tasks_of(key);
        let active_tasks = active_tasks
            .iter()
            .filter_map(|it| self.state.tasks.get(it));
        resize.pending_sequence = Some(
            active_tasks
                .map(|it| it.launched.sequence)
                .max()
                .unwrap_or(0),
        );
        let resources = self.executor_total_resources(key);
        self.push_container_command(ContainerCommand::Resize {
            container_id,
            resources,
        });
    }

    fn handle_executor_resized(&mut self, key: &ExecutorKey) {
        let Some(resize) = self.resizes.get_mut(key) else {
            return;
        };
        if let Some(sequence) = resize.pending_sequence.take() {
            resize.completed_sequence = resize.completed_sequence.max(sequence);
        }
        if std::mem::take(&mut resize.needs_another_resize) {
            self.resize_executor(key);
        }
        self.deliver_queued_tasks(key);
    }
}

/// Returns the `ExecutorInfo`, with its resources as allocated.
pub(crate) fn executor_info(executor: &link::KnownExecutor) -> wire::ExecutorInfo {
    let payload = executor.info_payload.clone();
    wire::ExecutorInfo {
        resources: executor.resources.clone(),
        ..wire::ExecutorInfo::decode(payload).unwrap_or_default()
    }
}

/// Returns the `TaskInfo` to send to the task's executor.
fn task_info(task: &link::LaunchedTask, executor: &wire::ExecutorInfo) -> wire::TaskInfo {
    let payload = task.task_info_payload.clone();
    wire::TaskInfo {
        resources: task.resources.clone(),
        executor: Some(executor.clone()),
        ..wire::TaskInfo::decode(payload).unwrap_or_default()
    }
}

fn new_event(kind: Type) -> Event {
    Event {
        r#type: Some(kind as i32),
        ..Event::default()
    }
}
