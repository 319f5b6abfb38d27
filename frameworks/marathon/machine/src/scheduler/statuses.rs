//! Handles task status updates and applies them to instances.

use super::MarathonScheduler;
use crate::{
    Instance,
    event::MarathonEvent,
    instance::{Condition, Goal, InstanceId, TaskFailure},
    launch,
};
use std::sync::Arc;
use tepui_framework_machine::{
    Timestamp,
    task_outcome::{self, TaskOutcome},
};
use tepui_model::{
    truncate::{MAX_MESSAGE, truncate_str},
    wire::{TaskState, TaskStatus, task_status::Reason},
};
use tepui_workload::image_digest;
use tepui_workload::services::{
    id::{APP_TASK_NAME, TaskId},
    reconciliation,
};

/// Storage quota usage, in percent, above which failure messages are truncated to
/// [`TRUNCATED_MESSAGE_BYTES`].
const TRUNCATE_AT_QUOTA_PERCENT: u64 = 70;
const TRUNCATED_MESSAGE_BYTES: usize = 500;

/// A status update for a live task of an instance.
#[derive(Clone, Copy)]
pub(super) struct TaskUpdate<'a> {
    pub status: &'a TaskStatus,
    /// The condition of the task.
    pub condition: Condition,
    /// The index of the task's container in a pod.
    pub container: Option<usize>,
}

impl TaskUpdate<'_> {
    /// Returns the name of the reported task state, such as `TASK_RUNNING`. `TASK_LOST` is replaced
    /// by the more specific state of the condition.
    pub fn state_name(self) -> &'static str {
        match self.status.state() {
            TaskState::TaskLost => self.condition.task_state(),
            state => state.as_str_name(),
        }
    }
}

impl MarathonScheduler {
    /// Handles a status update, which reports a state change or responds to reconciliation.
    pub(super) fn handle_status_update(&mut self, status: &TaskStatus) {
        let task_id = &status.task_id.value;
        if let Some(agent) = task_id.strip_prefix(reconciliation::AGENT_QUERY_PREFIX) {
            return self.handle_agent_reply(agent, status);
        }
        let condition = Condition::from(TaskOutcome::from_status(status));
        self.failed_agents.confirm(task_id);
        let Some((id, incarnation)) = InstanceId::from_task_id(task_id) else {
            return self.handle_unknown_task_status(status, condition, None);
        };
        let Some(instance) = self.instance(&id).cloned() else {
            return self.handle_unknown_task_status(status, condition, Some((id, incarnation)));
        };
        let name = TaskId::split(task_id)
            .and_then(|task| task.name)
            .unwrap_or_default();
        let container = instance.containers.iter().position(|it| it.name == name);
        let is_current = instance.incarnation == incarnation
            && instance.condition.has_task()
            && (container.is_some() || !instance.app.is_pod() && name == APP_TASK_NAME);
        if !is_current {
            return self.handle_unknown_task_status(status, condition, Some((id, incarnation)));
        }
        self.end_description_request(&id.app, task_id);
        let is_from_agent = status.uuid.is_some() || status.reason.is_none();
        let is_confirmed = condition.has_task() && !reconciliation::is_unconfirmed(status);
        // The end of a task does not show that no later one has used its volumes.
        let is_latest = condition.has_task() || instance.reservation.is_none();
        if (is_from_agent || is_confirmed) && is_latest && !condition.is_unreachable() {
            self.confirm_inherited(&instance);
        }
        if is_confirmed && !condition.is_unreachable() {
            self.blocked.note_running(&instance);
        } else if is_missing(status) {
            self.blocked.note_missing(&instance);
        }
        // The agent was removed, and the master will not say unasked when it has stopped the task.
        if condition.is_unreachable()
            && reconciliation::is_unconfirmed(status)
            && let Some(location) = &instance.location
        {
            self.await_confirmation(task_id, &location.agent_id);
        }
        // What the master remembers of a silent agent does not show that the task is back.
        if instance.condition.is_unreachable()
            && condition.has_task()
            && !condition.is_unreachable()
            && reconciliation::is_unconfirmed(status)
            && let Some(location) = &instance.location
        {
            return self.await_confirmation(task_id, &location.agent_id);
        }
        // A late update of a finished container must not cause a kill, which ends the whole group.
        if container.is_none_or(|it| instance.containers[it].condition.has_task()) {
            // A failed container ends its whole pod. So if the master does not know one container
            // while others are live, it has finished unnoticed, for example before a restore. If the
            // whole pod is lost, the reply about its last container fails the instance.
            // The exceptions are an unknown agent, and a launch that the agent dropped: that reply
            // has an executor ID.
            let may_have_run = status.executor_id.is_none()
                || reconciliation::is_from_backup(status)
                || container.is_some_and(|it| instance.containers[it].started_at.is_some());
            let has_finished = is_missing(status)
                && condition != Condition::Unknown
                && may_have_run
                && instance.live_task_ids().count() > 1;
            let condition = if has_finished {
                Condition::Finished
            } else {
                condition
            };
            let update = TaskUpdate {
                status,
                condition,
                container,
            };
            self.apply_status_update(&instance, update);
        }
    }

    fn apply_status_update(&mut self, before: &Arc<Instance>, update: TaskUpdate<'_>) {
        let status = update.status;
        if update.condition.is_unreachable() {
            return self.handle_unreachable(before, update);
        }
        // The master reports a returning task's latest state before its agent resends older updates.
        let container = update.container.map(|index| &before.containers[index]);
        if container.map_or(before.condition, |it| it.condition) == Condition::Running
            && matches!(update.condition, Condition::Staging | Condition::Starting)
        {
            return;
        }
        let mut after = (**before).clone();
        let (has_task_changed, condition) = match update.container {
            Some(index) => (
                after.containers[index].update(update.condition, status, self.now.wall),
                after.aggregate_condition(),
            ),
            None => (update.condition != before.condition, update.condition),
        };
        let has_changed = condition != before.condition;
        if has_changed {
            after.condition = condition;
            after.since = self.now.wall;
        }
        let is_terminal = condition.is_terminal();
        if is_terminal {
            after.is_restarting = false;
            after.is_warming_up = false;
            after.is_migrating = false;
            after.readiness = None;
            after.check = None;
        }
        if condition == Condition::Running {
            after.started_at = before.started_at.or(Some(self.now.wall));
            if has_changed && (before.started_at.is_none() || before.is_warming_up) {
                after.is_warming_up = self.start_warm_up(&after);
            }
        }
        let addresses = task_outcome::ip_addresses(status);
        if !addresses.is_empty() {
            after.addresses = addresses;
        }
        if let Some(digest) = image_digest::of_status(status) {
            let known = match update.container {
                Some(index) => &mut after.containers[index].image_digest,
                None => &mut after.image_digest,
            };
            *known = Some(digest.into());
        }
        let health_changes =
            super::health::apply_check_results(&mut after, before.is_healthy(), update);
        if is_terminal {
            after.health.clear();
        }
        if !has_changed && after == **before {
            return;
        }
        let after = self.put_instance(after);
        if has_task_changed || health_changes.emits_status_event {
            self.emit_status_update(&after, update);
        }
        if has_changed {
            self.emit_instance_changed(&after);
        }
        self.emit_health_events(&after, health_changes);
        if update.condition.is_terminal() {
            self.handle_task_terminated(before, &after, update);
        }
        // The instance is reachable again, or has just lost a container.
        let needs_kill = before.condition.is_unreachable()
            || after.has_lost_container() && !before.has_lost_container();
        match condition {
            _ if is_terminal => self.handle_instance_terminated(before, &after, status),
            _ if condition.is_unreachable() => {}
            _ if needs_kill && after.should_stop() => self.kill_task(&after),
            Condition::Running if has_changed => {
                self.touch_launch_backoff(&after.id.app);
                self.check_for_migration(&after);
            }
            _ => {}
        }
    }

    /// Emits `status_update_event`.
    pub(super) fn emit_status_update(&mut self, instance: &Arc<Instance>, update: TaskUpdate<'_>) {
        let (instance, state) = (instance.clone(), update.state_name());
        let message = update.status.message().to_owned();
        self.emit_event(match update.container {
            Some(index) => MarathonEvent::ContainerStatusUpdate(instance, state, message, index),
            None => MarathonEvent::StatusUpdate(instance, state, message),
        });
    }

    /// Handles the termination of one task, and records its failure. In a pod, the first failure is
    /// the cause of the others.
    fn handle_task_terminated(
        &mut self,
        before: &Instance,
        after: &Arc<Instance>,
        update: TaskUpdate<'_>,
    ) {
        let TaskUpdate {
            status, condition, ..
        } = update;
        self.kills.remove(&status.task_id.value);
        let is_first_failure = !before.containers.iter().any(|it| it.condition.is_failure());
        if !before.should_stop()
            && status.healthy == Some(false)
            && condition != Condition::Finished
        {
            let causes = before.health.iter().filter(|it| it.alive == Some(false));
            let cause = causes.filter_map(|it| it.last_failure_cause.clone()).next();
            let cause = cause.unwrap_or_else(|| "unknown".to_owned());
            let message = format!("Task was killed since health check failed. Reason: {cause}");
            self.record_task_failure(after, update, "TASK_KILLED", &message);
            if update.container.is_none() {
                self.emit_event(MarathonEvent::UnhealthyInstanceKilled(after.clone(), cause));
            }
        } else if condition.is_failure() && is_first_failure {
            self.record_task_failure(after, update, update.state_name(), status.message());
        }
    }

    /// Handles the termination of an instance's last task: applies backoff, and removes the instance
    /// if it is not to be relaunched.
    fn handle_instance_terminated(
        &mut self,
        before: &Instance,
        after: &Arc<Instance>,
        status: &TaskStatus,
    ) {
        self.cancel_kill(before);
        self.check_for_last_migration(before);
        if status.reason() != Reason::ContainerPreempted {
            self.keep_room(before);
        }
        if let Some(placement) = &before.location {
            let cleanup_calls =
                launch::executor_shutdown_call(&before.app, &before.task_id(), &placement.agent_id);
            self.out.calls.extend(cleanup_calls);
            for port in &placement.ports {
                let freed = self.freed_ports.entry(placement.agent_id.clone());
                Arc::make_mut(freed.or_default()).push(*port);
            }
            if after.condition == Condition::Unknown {
                // The master does not know the agent. If the host still exists, it has a new agent
                // ID.
                self.forget_vacated_agent(&placement.agent_id);
            }
        }
        // A command that never reached its agent is launched again.
        let was_lost = before.started_at.is_none()
            && (after.condition == Condition::Dropped
                || after.condition == Condition::Gone
                    && before.condition != Condition::Starting
                    && is_missing(status));
        if let Some(service) = after.id.app.pre_deploy_of()
            && before.goal == Goal::Running
            && !was_lost
        {
            return self.finish_pre_deploy(&service, after, status);
        }
        let should_be_running = before.goal == Goal::Running && !before.is_restarting;
        let (id, condition) = (&after.id, after.condition);
        let is_refused = self.note_group_refusal(after, status);
        // Agent draining, invalid offers and preemption are not the app's fault.
        let is_external_cause = matches!(
            status.reason(),
            Reason::AgentDraining | Reason::InvalidOffers | Reason::ContainerPreempted
        ) && status.reason.is_some();
        let needs_backoff = condition.is_failure() || condition == Condition::Finished;
        if should_be_running && needs_backoff && !is_external_cause && !is_refused {
            self.increase_launch_backoff(after);
            self.count_deployment_failure(after);
            self.avoid_agent_of(after);
        }
        if after.reservation.is_some() && is_missing(status) {
            // What confirmed the task may have been an update from a backup.
            self.inherited_instances.insert(id.clone());
        }
        // A task can be refused after its volumes were created. New ones for each attempt would pile up.
        let is_refusal = condition == Condition::Error || status.uuid.is_some();
        if is_refusal && after.is_reservation_unconfirmed() && !is_refused {
            self.unconfirmed_reservations
                .insert(id.clone(), self.now.monotonic);
        }
        if after.goal == Goal::Decommissioned {
            self.expunge_instance(id);
        } else if after.reservation.is_some() && status.reason() == Reason::AgentRemovedByOperator {
            self.decommission_without_release(after);
        } else if after.is_reservation_unconfirmed()
            && !is_refused
            && self.unconfirmed_reservations.contains_key(id)
        {
            self.await_volumes(id);
        } else if after.is_reservation_unconfirmed() || is_refused && after.reservation.is_some() {
            self.set_goal(id, Goal::Decommissioned);
        } else if after.goal == Goal::Running && after.app.daemon {
            // The replacement is created when an agent without an instance sends an offer.
            self.retire_instance(id);
        } else if after.reservation.is_none() && before.started_at.is_some() && is_missing(status) {
            // The next incarnation's task ID may be in use already, by a task that is newer than a
            // restored backup. The replacement is therefore a new instance.
            self.retire_instance(id);
        }
    }

    /// Records the app's `lastTaskFailure`.
    pub(super) fn record_task_failure(
        &mut self,
        instance: &Instance,
        update: TaskUpdate<'_>,
        state: &str,
        message: &str,
    ) {
        let placement = instance.location.as_ref();
        // One failure is stored per app, and a task's message can be arbitrarily long.
        let max_len = if self
            .storage_quota
            .exceeds_percent(TRUNCATE_AT_QUOTA_PERCENT)
        {
            TRUNCATED_MESSAGE_BYTES
        } else {
            MAX_MESSAGE
        };
        let message = truncate_str(message, max_len).into_owned();
        let failure = TaskFailure {
            task_id: update.status.task_id.value.clone(),
            state: state.to_owned(),
            message,
            host: placement.map_or_else(String::new, |it| it.agent.hostname.to_string()),
            agent_id: placement.map(|it| it.agent_id.clone()),
            failed_at: self.now.wall,
            version: instance.app.version,
        };
        let id = &instance.id.app;
        match id.pre_deploy_of() {
            None => self.set_last_task_failure(id, Some(failure)),
            Some(service) if instance.goal == Goal::Running => {
                self.set_last_task_failure(&service, Some(failure))
            }
            Some(_) => {}
        }
    }
}

/// Returns whether a task turned out not to exist, without its agent reporting an end.
fn is_missing(status: &TaskStatus) -> bool {
    use TaskState::*;
    status.reason() == Reason::Reconciliation
        && matches!(status.state(), TaskDropped | TaskGone | TaskUnknown)
}

impl Condition {
    /// Returns whether the instance's agent is unreachable, so that the state of its task is
    /// unknown.
    pub fn is_unreachable(self) -> bool {
        matches!(
            self,
            Condition::Unreachable | Condition::UnreachableInactive
        )
    }

    /// Returns whether the condition counts as a task failure.
    pub fn is_failure(self) -> bool {
        use Condition::*;
        matches!(self, Failed | Error | Gone | Dropped | Unknown)
    }
}

impl From<TaskOutcome> for Condition {
    fn from(outcome: TaskOutcome) -> Condition {
        match outcome {
            TaskOutcome::Staging => Condition::Staging,
            TaskOutcome::Starting => Condition::Starting,
            TaskOutcome::Running => Condition::Running,
            TaskOutcome::Killing => Condition::Killing,
            TaskOutcome::Unreachable => Condition::Unreachable,
            TaskOutcome::Finished => Condition::Finished,
            TaskOutcome::Failed => Condition::Failed,
            TaskOutcome::Killed => Condition::Killed,
            TaskOutcome::Error => Condition::Error,
            TaskOutcome::Gone => Condition::Gone,
            TaskOutcome::Dropped => Condition::Dropped,
            TaskOutcome::Unknown => Condition::Unknown,
        }
    }
}

impl Condition {
    /// Returns the name of the corresponding Mesos task state.
    pub fn task_state(self) -> &'static str {
        let state = match self {
            Condition::Scheduled | Condition::Provisioned | Condition::Staging => {
                TaskState::TaskStaging
            }
            Condition::Starting => TaskState::TaskStarting,
            Condition::Running => TaskState::TaskRunning,
            Condition::Killing => TaskState::TaskKilling,
            Condition::Unreachable | Condition::UnreachableInactive => TaskState::TaskUnreachable,
            Condition::Finished => TaskState::TaskFinished,
            Condition::Failed => TaskState::TaskFailed,
            Condition::Killed => TaskState::TaskKilled,
            Condition::Error => TaskState::TaskError,
            Condition::Gone => TaskState::TaskGone,
            Condition::Dropped => TaskState::TaskDropped,
            Condition::Unknown => TaskState::TaskUnknown,
        };
        state.as_str_name()
    }
}

/// Converts seconds since the Unix epoch, as used in status updates, to a [`Timestamp`].
pub(super) fn timestamp_from_seconds(seconds: f64) -> Timestamp {
    // Float-to-integer casts saturate.
    Timestamp((seconds * 1000.0) as i64)
}
