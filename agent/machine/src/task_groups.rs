//! Task groups on the default executor.
//!
//! The default executor has no process. Its container holds what the tasks share, and once it has
//! started, each task is launched in a nested container and then handled like a command task. When
//! a task ends in any state but TASK_FINISHED, the tasks that were launched with it are killed. The
//! executor exits with its last task.

use crate::{
    custom_executors::executor_info,
    executors::{ExecutorKey, is_group_member, parent_container_id},
    input::LaunchFailureCause,
    machine::Machine,
    output::{ContainerCommand, GroupContainer, GroupRole, LaunchRequest},
    state::{TaskKey, TrackedTask},
};
use std::collections::BTreeSet;
use tepui_model::wire::{self, TaskState};
use tepui_protocol::link::{self, record::Kind};

impl Machine {
    /// Asks the containerizer to launch the container of a default executor.
    pub(crate) fn launch_group_container(
        &mut self,
        key: &ExecutorKey,
        executor: &link::KnownExecutor,
    ) {
        let members = || self.state.tasks_under(key).filter(|it| !it.is_terminal());
        let has_images = members().any(|it| it.summary().has_image);
        // As in Mesos, the shared directories may fill the disk quota of the whole group.
        let disks = members().flat_map(|it| &it.launched.resources);
        let disks = disks.filter(|it| it.name == "disk" && it.disk.is_none());
        let launch = LaunchRequest {
            agent_id: self.state.identity.agent_id.clone(),
            framework_id: key.0.clone(),
            framework: self.framework_info(&key.0),
            executor_id: key.1.clone(),
            container_id: executor.container_id.clone(),
            task: wire::TaskInfo {
                task_id: wire::TaskId {
                    value: key.1.clone(),
                },
                container: executor_info(executor).container,
                ..Default::default()
            },
            is_executor: true,
            group: Some(GroupRole::Executor { has_images }),
            resources: executor.resources.iter().chain(disks).cloned().collect(),
        };
        self.push_container_command(ContainerCommand::Launch(Box::new(launch)));
    }

    /// Launches the executor's tasks that arrived with command `first_sequence` or later, provided
    /// that its container has started.
    pub(crate) fn launch_group_members(&mut self, key: &ExecutorKey, first_sequence: u64) {
        // Recovery launches the tasks whose containers it did not find.
        if !self.recovered {
            return;
        }
        for task in self.state.active_tasks_of(key) {
            let tracked = self.state.tasks.get(&task);
            if tracked.is_some_and(|it| it.launched.sequence >= first_sequence) {
                self.launch_task_container(&task);
            }
        }
    }

    /// Returns the role of a task's container, or `None` if the task is not in a group.
    pub(crate) fn member_role(&self, task: &link::LaunchedTask) -> Option<GroupRole> {
        let container = self.group_container_of(task)?;
        let key = (task.framework_id.clone(), task.executor_id.clone());
        let executor = self.state.custom_executor(&key)?;
        Some(GroupRole::Member(Box::new(GroupContainer {
            container_id: container.container_id.clone(),
            info: executor_info(executor).container,
            resources: executor.resources.clone(),
            ip_addresses: container.ip_addresses.clone(),
        })))
    }

    fn group_container_of(&self, task: &link::LaunchedTask) -> Option<&link::KnownContainer> {
        let id = parent_container_id(&task.container_id).filter(|_| is_group_member(task))?;
        self.state.containers.get(id)
    }

    /// Returns whether a task's launch waits for the container of its group to start.
    pub(crate) fn waits_for_group(&self, key: &TaskKey) -> bool {
        let task = self.state.tasks.get(key).filter(|it| !it.is_terminal());
        let group = task.and_then(|it| self.group_container_of(&it.launched));
        group.is_some_and(|it| !it.started)
    }

    /// Ends a task that [waits for its group](Self::waits_for_group), and so has no container to
    /// kill. Returns whether the task was waiting.
    pub(crate) fn kill_waiting_member(&mut self, key: &TaskKey) -> bool {
        let is_waiting = self.waits_for_group(key);
        if is_waiting {
            let message = "killed before launch".to_owned();
            self.handle_launch_failure(key, true, LaunchFailureCause::Failed, message);
        }
        is_waiting
    }

    /// Notes that a task has ended, so that its group is reconciled at the end of the step.
    pub(crate) fn note_member_ended(&mut self, key: &TaskKey) {
        let task = self.state.tasks.get(key).map(|it| &it.launched);
        if let Some(task) = task.filter(|it| is_group_member(it)) {
            self.changed_groups
                .insert((key.0.clone(), task.executor_id.clone()));
        }
    }

    /// Kills all tasks of a default executor, each with its own grace period, and then the
    /// executor.
    pub(crate) fn shut_down_group(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.state.custom_executor(key).filter(|it| !it.ending) else {
            return;
        };
        self.record(Kind::Executor(link::KnownExecutor {
            ending: true,
            ..executor.clone()
        }));
        self.changed_groups.insert(key.clone());
    }

    /// Reconciles the groups that changed in this step.
    pub(crate) fn reconcile_groups(&mut self) {
        // Until recovery has finished, it is unknown which containers exist.
        while self.recovered
            && let Some(key) = self.changed_groups.pop_first()
        {
            self.reconcile_group(&key);
        }
    }

    /// Kills the tasks that must not outlive a failed one or the executor, and kills the executor
    /// once it has no task left.
    fn reconcile_group(&mut self, key: &ExecutorKey) {
        let executor = self.state.custom_executor(key);
        let Some(executor) = executor.filter(|_| self.state.is_default_executor(key)) else {
            return;
        };
        let tasks = || self.state.tasks_under(key);
        if tasks().all(TrackedTask::is_terminal) {
            return self.kill_executor(key, None);
        }
        let failed = tasks().filter(|it| has_failed(it));
        let failed_groups: BTreeSet<u64> = failed.map(|it| it.launched.sequence).collect();
        let doomed = tasks()
            .filter(|it| !it.is_terminal() && !it.progress.kill_ordered)
            .filter(|it| executor.ending || failed_groups.contains(&it.launched.sequence));
        let doomed: Vec<TaskKey> = doomed
            .map(|it| (key.0.clone(), it.launched.task_id.clone()))
            .collect();
        for task in doomed {
            self.kill_task(&task, None);
        }
    }
}

fn has_failed(task: &TrackedTask) -> bool {
    task.is_terminal() && task.progress.state != TaskState::TaskFinished as i32
}
