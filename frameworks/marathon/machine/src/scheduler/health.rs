//! Health, readiness and report-only check results, as reported in status updates.

use super::{
    MarathonScheduler,
    statuses::{TaskUpdate, timestamp_from_seconds},
};
use crate::{
    Instance,
    definition::UnhealthyStrategy,
    event::MarathonEvent,
    instance::{
        Condition, Goal, HealthCheckState, ReadinessResponse, ReadinessResult, TaskCheckResult,
    },
    launch,
};
use http::StatusCode;
use std::sync::Arc;
use tepui_model::{
    probes::ProbeStatus,
    wire::{CheckStatusInfo, check_info, task_status::Reason},
};

/// The health changes contained in one status update.
#[derive(Debug, Default)]
pub(super) struct HealthChanges {
    /// Indexes of the health checks that have failed again.
    failed_checks: Vec<usize>,
    /// The new result of each health check whose result changed.
    transitions: Vec<bool>,
    /// The combined health of the instance, if it changed.
    overall_health: Option<bool>,
    /// Whether a Mesos-level health check changed or failed. Marathon learns of those through
    /// status updates, so a `status_update_event` is emitted too.
    pub emits_status_event: bool,
}

/// Applies the check results in a status update to the instance, and returns what changed.
/// `before` is its health before the update.
pub(super) fn apply_check_results(
    instance: &mut Instance,
    before: Option<bool>,
    update: TaskUpdate<'_>,
) -> HealthChanges {
    let status = update.status;
    // At cluster version 1, the masters remember only a task's overall health.
    if status.reason() == Reason::Reconciliation
        && status.probe_statuses.is_empty()
        && status.healthy()
    {
        presume_healthy(instance, update.container);
    }
    let mut changes = HealthChanges::default();
    for probe in &status.probe_statuses {
        if probe.name == launch::READINESS_PROBE_NAME {
            instance.readiness = Some(readiness_result(probe));
        } else if let Some(index) = launch::health_check_index(&probe.name)
            && let Some(check) = instance.app.health_checks.get(index)
            && let Some(health) = instance.health.get_mut(index)
        {
            let (was_alive, failures) = (health.alive == Some(true), health.consecutive_failures);
            *health = self::health_check_state(probe, health);
            let has_changed = was_alive != probe.success;
            let has_failed = health.consecutive_failures > failures;
            if has_failed {
                changes.failed_checks.push(index);
            }
            if has_changed {
                changes.transitions.push(probe.success);
            }
            changes.emits_status_event |= (has_changed || has_failed) && check.is_mesos_check();
        }
    }
    changes.overall_health = instance.is_healthy().filter(|it| before != Some(*it));
    if let Some(result) = status.check_status.as_ref().and_then(task_check_result) {
        instance.check = Some(result);
    }
    changes
}

/// Counts the health checks of one task as passed if they have no result.
fn presume_healthy(instance: &mut Instance, container: Option<usize>) {
    let name = container.map(|it| &instance.containers[it].name);
    let check = instance
        .checked_containers()
        .position(|it| Some(&it.name) == name);
    for (index, health) in instance.health.iter_mut().enumerate() {
        if container.is_none() || check == Some(index) {
            health.alive.get_or_insert(true);
        }
    }
}

fn health_check_state(probe: &ProbeStatus, before: &HealthCheckState) -> HealthCheckState {
    let code = probe.http.as_ref().filter(|_| !probe.success);
    let code = code.and_then(|it| u16::try_from(it.status_code).ok());
    let code = code.and_then(|it| StatusCode::from_u16(it).ok());
    let cause = match code {
        Some(code) => Some(code.to_string()),
        None => probe.message.clone().filter(|it| !it.is_empty()),
    };
    HealthCheckState {
        alive: Some(probe.success),
        consecutive_failures: probe.consecutive_failures.unwrap_or(0),
        first_success: probe
            .first_success
            .map(timestamp_from_seconds)
            .or(before.first_success),
        last_success: probe
            .last_success
            .map(timestamp_from_seconds)
            .or(before.last_success),
        last_failure: probe
            .last_failure
            .map(timestamp_from_seconds)
            .or(before.last_failure),
        last_failure_cause: cause.or_else(|| before.last_failure_cause.clone()),
    }
}

fn readiness_result(probe: &ProbeStatus) -> ReadinessResult {
    let response = probe.http.as_ref().and_then(|it| {
        Some(ReadinessResponse {
            status: u16::try_from(it.status_code).unwrap_or(0),
            content_type: it.content_type.clone().unwrap_or_default(),
            body: String::from_utf8_lossy(it.body.as_deref()?).into_owned(),
        })
    });
    ReadinessResult {
        is_ready: probe.success,
        response,
    }
}

fn task_check_result(status: &CheckStatusInfo) -> Option<TaskCheckResult> {
    use check_info::Type;
    match status.r#type() {
        Type::Http => {
            let code = status.http.and_then(|it| it.status_code);
            Some(TaskCheckResult::Http(
                code.and_then(|it| u16::try_from(it).ok()),
            ))
        }
        Type::Tcp => {
            let succeeded = status.tcp.and_then(|it| it.succeeded);
            Some(TaskCheckResult::Tcp(succeeded.unwrap_or(false)))
        }
        Type::Command => {
            let command = status.command;
            Some(TaskCheckResult::Command(
                command.and_then(|it| it.exit_code),
            ))
        }
        Type::Unknown => None,
    }
}

impl MarathonScheduler {
    pub(super) fn emit_health_events(&mut self, instance: &Arc<Instance>, changes: HealthChanges) {
        // Marathon has events about single checks only for apps.
        let is_app = !instance.app.is_pod();
        for index in changes.failed_checks.into_iter().filter(|_| is_app) {
            let check = instance.app.health_checks[index].clone();
            self.emit_event(MarathonEvent::HealthCheckFailed(instance.clone(), check));
        }
        for is_alive in changes.transitions.into_iter().filter(|_| is_app) {
            self.emit_event(MarathonEvent::HealthStatusChanged(
                instance.clone(),
                is_alive,
            ));
        }
        if changes.overall_health.is_some() {
            self.emit_event(MarathonEvent::InstanceHealthChanged(
                instance.clone(),
                changes.overall_health,
            ));
        }
    }
}

impl Instance {
    /// Returns the health check results with their indexes, without those of finished containers.
    fn health_results(&self) -> impl Iterator<Item = (usize, &HealthCheckState)> {
        let mut containers = self.checked_containers();
        let results = self.health.iter().enumerate();
        results.filter(move |_| {
            (containers.next()).is_none_or(|it| it.condition != Condition::Finished)
        })
    }

    /// Returns the combined health: `Some(true)` if all checks pass, `Some(false)` if any fails,
    /// and `None` if there are no checks or results are still missing.
    pub fn is_healthy(&self) -> Option<bool> {
        let results = || self.health_results().map(|(_, it)| it.alive);
        match results().any(|it| it == Some(false)) {
            true => Some(false),
            false if results().next().is_none() => None,
            false => results().all(|it| it == Some(true)).then_some(true),
        }
    }

    /// Returns whether the instance is running, not being restarted, and passing any health and
    /// readiness checks. A replacement without checks must also have finished its warm-up.
    pub fn is_up(&self) -> bool {
        let is_healthy = self.health.len() >= self.app.health_checks.len()
            && self.health_results().all(|(_, it)| it.alive == Some(true));
        let is_ready = self.app.readiness_checks.is_empty()
            || self.readiness.as_ref().is_some_and(|it| it.is_ready);
        let is_running = self.condition == Condition::Running && !self.is_restarting;
        is_running && is_healthy && is_ready && !self.is_warming_up
    }

    /// Returns whether the instance should be killed once it has a replacement: it is migrating, or
    /// unhealthy under `REPLACE_FIRST`.
    pub(super) fn needs_replacement(&self) -> bool {
        let results = self.health_results();
        let checks =
            results.filter_map(|(index, it)| Some((self.app.health_checks.get(index)?, it)));
        let mut failed = checks.filter(|(check, health)| {
            let is_dead = health.alive == Some(false);
            is_dead && check.max_failures > 0 && health.consecutive_failures >= check.max_failures
        });
        self.is_migrating
            || self.app.unhealthy == UnhealthyStrategy::ReplaceFirst && failed.next().is_some()
    }

    /// Returns whether the instance should run but has no task.
    pub fn is_waiting(&self) -> bool {
        self.goal == Goal::Running && !self.condition.has_task()
    }
}
