//! The tasks of an instance: one for an app, and one for each container of a pod. A pod instance's
//! condition is aggregated from its tasks, so the rest of the scheduler treats it like an app's.

use crate::{
    Instance,
    definition::Pod,
    instance::{Condition, ContainerTask, Goal, HealthCheckState},
    launch,
};
use tepui_framework_machine::Timestamp;
use tepui_model::{truncate::truncate_str, wire::TaskStatus};
use tepui_workload::services::id::format_task_id;

/// Termination messages are stored with the instance, and are truncated to this length.
const MAX_MESSAGE_BYTES: usize = 500;

/// Returns the tasks of a pod instance that has just been launched with these host ports.
pub(super) fn launched_tasks(
    pod: &Pod,
    ports: &[Option<u16>],
    now: Timestamp,
) -> Vec<ContainerTask> {
    let ports = launch::host_ports_by_container(pod, ports);
    let tasks = pod.containers.iter().zip(ports);
    let tasks = tasks.map(|(container, ports)| ContainerTask {
        name: container.name.clone(),
        condition: Condition::Provisioned,
        since: now,
        started_at: None,
        message: None,
        exit_code: None,
        image_digest: None,
        ports,
    });
    tasks.collect()
}

impl ContainerTask {
    /// Applies a status update. Returns whether the condition has changed.
    pub(super) fn update(
        &mut self,
        condition: Condition,
        status: &TaskStatus,
        now: Timestamp,
    ) -> bool {
        if condition == self.condition {
            return false;
        }
        (self.condition, self.since) = (condition, now);
        if condition == Condition::Running {
            self.started_at.get_or_insert(now);
        }
        if condition.is_terminal() {
            let message = status.message.as_deref();
            self.message = message.map(|it| truncate_str(it, MAX_MESSAGE_BYTES).into_owned());
            self.exit_code = message.and_then(exit_code);
        }
        true
    }

    /// Returns whether the task has terminated in a way that ends its instance.
    fn ends_instance(&self) -> bool {
        self.condition.is_terminal() && self.condition != Condition::Finished
    }
}

/// Reads the exit code from a message such as `Command exited with status 3`. A status update has
/// no field for it.
fn exit_code(message: &str) -> Option<i32> {
    let (_, rest) = message.split_once("exited with status ")?;
    let mut numbers = rest.split(|it: char| !it.is_ascii_digit());
    numbers.next()?.parse().ok()
}

impl Instance {
    /// Returns the ID of the instance's current task. A pod instance has several, so its launch as a
    /// whole is identified instead, as in the endpoint table: `shop_web.instance-<uuid>.1`.
    pub fn task_id(&self) -> String {
        if self.app.is_pod() {
            format_task_id(&self.id, None, self.incarnation).to_string()
        } else {
            self.id.task_id(self.incarnation)
        }
    }

    /// Returns the task ID of the container with this index, or with `None` that of an app.
    pub fn task_id_of(&self, container: Option<usize>) -> String {
        match container.and_then(|it| self.containers.get(it)) {
            Some(it) => self.id.container_task_id(&it.name, self.incarnation),
            None => self.task_id(),
        }
    }

    /// Returns the IDs of the instance's tasks that have not terminated.
    pub fn live_task_ids(&self) -> impl Iterator<Item = String> {
        let of_app = (self.containers.is_empty() && self.condition.has_task()).then_some(None);
        let containers = self.containers.iter().enumerate();
        let live = containers.filter(|(_, it)| it.condition.has_task());
        let all = live.map(|(index, _)| Some(index)).chain(of_app);
        all.map(|it| self.task_id_of(it))
    }

    /// Returns the health check result of a pod's container, if it has a check and has not
    /// terminated.
    pub fn container_health(&self, name: &str) -> Option<&HealthCheckState> {
        let mut checked = self.checked_containers().zip(&self.health);
        let found = checked.find(|(it, _)| it.name == name && it.condition.has_task());
        found.map(|(_, health)| health)
    }

    /// Returns the container that each of a pod's health checks belongs to.
    pub(super) fn checked_containers(&self) -> impl Iterator<Item = &ContainerTask> {
        let definitions = self.app.pod.iter().flat_map(|it| &it.containers);
        let tasks = definitions.zip(&self.containers);
        tasks.filter_map(|(it, task)| it.health_check.as_ref().map(|_| task))
    }

    /// Returns whether a container has ended the instance, so that the others must stop.
    pub(super) fn has_lost_container(&self) -> bool {
        self.containers.iter().any(ContainerTask::ends_instance)
    }

    /// Returns whether the instance's live tasks are to be killed.
    pub(super) fn should_stop(&self) -> bool {
        self.goal != Goal::Running || self.is_restarting || self.has_lost_container()
    }

    /// Aggregates the conditions of a pod's tasks. The result is terminal only if all are, and
    /// `Running` only if every task runs or has finished.
    pub(super) fn aggregate_condition(&self) -> Condition {
        use Condition::*;
        let has =
            |condition: &Condition| self.containers.iter().any(|it| it.condition == *condition);
        let live = [
            Unreachable,
            Killing,
            Provisioned,
            Staging,
            Starting,
            Running,
        ];
        let terminal = [Error, Failed, Gone, Dropped, Unknown, Killed];
        match live.into_iter().find(has) {
            // Keeps `UnreachableInactive` until the last task is back.
            Some(Unreachable) => self.condition,
            Some(_) if self.has_lost_container() => Killing,
            Some(condition) => condition,
            None => terminal.into_iter().find(has).unwrap_or(Finished),
        }
    }
}
