//! Interprets the tasks of a service: their health, readiness and failures.

use crate::{exit_code::FailureKind, time_format};
use anyhow::{Result, ensure};
use tepui_marathon::responses::{AppJson, HealthCheckResultJson, TaskJson, Version};
use tepui_operator_api::is_terminal;
use tepui_workload::services::id::{TaskId, instance_index};

/// Returns the ID of the instance that a task belongs to. It stays the same across restarts.
pub(crate) fn instance_id(task_id: &str) -> &str {
    launch_id(task_id).0
}

/// Returns a task's instance ID and incarnation, which the containers of a pod share.
pub(super) fn launch_id(task_id: &str) -> (&str, &str) {
    TaskId::split(task_id).map_or((task_id, ""), |task| (task.instance, task.incarnation))
}

/// Returns the names of a pod's containers; none for an app.
pub(crate) fn container_names<'a>(app: &'a AppJson) -> Vec<&'a str> {
    let containers = app.definition.pod_containers().iter();
    containers
        .map(|container| container.name.as_str())
        .collect()
}

/// Reduces a stateful service to its instance with `index`, if that is given.
pub(crate) fn retain_index(app: &mut AppJson, index: Option<u16>) -> Result<()> {
    let (id, Some(number)) = (app.id().to_owned(), index) else {
        return Ok(());
    };
    ensure!(
        app.definition.stateful,
        FailureKind::Usage.error(format!("{id} is not stateful; omit --index"))
    );
    let is_other = |task: &str| instance_index(instance_id(task)) != index;
    app.tasks
        .get_or_insert_default()
        .retain(|it| !is_other(&it.id));
    app.last_task_failure.take_if(|it| is_other(&it.task_id));
    app.definition.instances = 1;
    ensure!(
        !app.tasks().is_empty(),
        FailureKind::NotFound.error(format!(
            "{id} has no instance with index {number}; `tepui service show {id}` lists them"
        ))
    );
    Ok(())
}

/// Converts the `--index` of a command that also takes jobs, which have more indexes.
pub(crate) fn narrow_index(index: Option<u32>) -> Result<Option<u16>> {
    let too_large = |_| FailureKind::Usage.error("--index: a service has at most 65,536 instances");
    index.map(u16::try_from).transpose().map_err(too_large)
}

/// Returns whether `version` differs from the current definition by scaling at most.
fn is_current(app: &AppJson, version: Option<Version>) -> bool {
    version >= app.definition.version_info.last_config_change_at
}

pub(super) fn is_running(task: &TaskJson) -> bool {
    task.state == "TASK_RUNNING"
}

pub(super) fn has_ended(task: &TaskJson) -> bool {
    is_terminal(&task.state)
}

/// Returns whether a task ended without being killed. A service must not exit, even with status 0.
pub(super) fn has_crashed(task: &TaskJson) -> bool {
    has_ended(task) && task.state != "TASK_KILLED"
}

/// Returns `healthy`, `unhealthy`, `unknown` until the checks have a result, or an empty string if
/// the task is not checked.
pub(super) fn health(app: &AppJson, task: &TaskJson) -> &'static str {
    let results = &task.health_check_results;
    let expected = if is_current(app, task.version) {
        app.definition.health_checks.len()
    } else {
        results.len()
    };
    let has_failed =
        |result: &HealthCheckResultJson| !result.alive && result.last_failure.is_some();
    match () {
        () if !is_running(task) || expected + results.len() == 0 => "",
        () if results.iter().any(has_failed) => "unhealthy",
        () if results.len() < expected || results.iter().any(|result| !result.alive) => "unknown",
        () => "healthy",
    }
}

/// Returns whether a task's health checks have no result yet and still ignore failures at `now`.
pub(super) fn is_in_grace_period(app: &AppJson, task: &TaskJson, now: f64) -> bool {
    let checks = app.definition.health_checks.iter();
    let mut grace_periods = checks.filter_map(|check| check.grace_period_seconds);
    let started = task.started_at.map(time_format::whole_seconds);
    health(app, task) == "unknown"
        && started.is_some_and(|started| grace_periods.any(|it| now < started + it))
}

/// Returns why a running task does not pass its checks, or `None` if it does.
pub(super) fn check_problem(app: &AppJson, task: &TaskJson) -> Option<String> {
    let results = task.health_check_results.iter();
    let mut causes = results.filter_map(|result| result.last_failure_cause.as_ref());
    let mut readiness = app.readiness_check_results.iter().flatten();
    match (health(app, task), causes.next()) {
        ("unhealthy", Some(cause)) => Some(format!("fails its health check: {cause}")),
        ("unhealthy", None) => Some("fails its health check".to_owned()),
        ("unknown", _) => Some("has not passed its health check".to_owned()),
        _ => readiness
            .any(|result| result.task_id == task.id && !result.ready)
            .then(|| "has not passed its readiness check".to_owned()),
    }
}

/// Returns whether a task is running and passes its checks.
pub(crate) fn is_ready(app: &AppJson, task: &TaskJson) -> bool {
    is_running(task) && check_problem(app, task).is_none()
}

/// Returns the IDs of the tasks that have crashed or fail their checks, most relevant first.
///
/// An instance in a crash loop runs for a moment between failures. The service's last failure is
/// therefore included while the service lacks instances or is being deployed.
pub(super) fn failing_task_ids<'a>(app: &'a AppJson) -> Vec<&'a str> {
    let tasks = app.tasks();
    let ready = tasks.iter().filter(|task| is_ready(app, task)).count();
    let is_unsettled = !app.deployments().is_empty() || ready < app.definition.instances as usize;
    let last = app
        .last_task_failure
        .as_ref()
        .filter(|failure| is_unsettled && is_current(app, Some(failure.version)))
        .map(|failure| &*failure.task_id);
    let crashed = tasks.iter().filter(|it| has_crashed(it));
    let unready = tasks.iter().filter(|it| check_problem(app, it).is_some());
    let others = crashed.chain(unready).map(|task| task.id.as_str());
    last.into_iter()
        .chain(others.filter(|it| Some(launch_id(it)) != last.map(launch_id)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::{decode, version};
    use serde_json::json;

    #[test]
    fn health_follows_the_check_results() {
        let app = json!({"healthChecks": [{}], "versionInfo": {"lastConfigChangeAt": version(2)}});
        let app = decode(&app).unwrap();
        for (number, results, expected) in [
            (2, json!([{"alive": true}]), "healthy"),
            (
                2,
                json!([{"alive": false, "lastFailure": version(3)}]),
                "unhealthy",
            ),
            (2, json!([{"alive": false}]), "unknown"),
            (2, json!([]), "unknown"),
            // The old version has no health check.
            (1, json!([]), ""),
        ] {
            let task = json!({"state": "TASK_RUNNING", "version": version(number),
                "healthCheckResults": results});
            assert_eq!(health(&app, &decode(&task).unwrap()), expected, "{task}");
        }
    }

    #[test]
    fn grace_period_ends_with_a_result_or_with_time() {
        let app = json!({"healthChecks": [{"gracePeriodSeconds": 60}]});
        let app = decode(&app).unwrap();
        let task = json!({"state": "TASK_RUNNING", "startedAt": "1970-01-01T00:00:10.000Z"});
        let mut task: TaskJson = decode(&task).unwrap();
        assert!(is_in_grace_period(&app, &task, 69.0));
        assert!(!is_in_grace_period(&app, &task, 70.0));
        task.health_check_results = decode(&json!([{"alive": true}])).unwrap();
        assert!(!is_in_grace_period(&app, &task, 69.0));
    }

    #[test]
    fn a_past_failure_counts_only_while_instances_are_missing() {
        let mut app = json!({"instances": 1, "tasks": [{"id": "b", "state": "TASK_RUNNING"}],
            "lastTaskFailure": {"taskId": "a"}});
        assert_eq!(failing_task_ids(&decode(&app).unwrap()), [""; 0]);
        app["tasks"][0]["state"] = "TASK_FINISHED".into();
        assert_eq!(failing_task_ids(&decode(&app).unwrap()), ["a", "b"]);
    }
}
