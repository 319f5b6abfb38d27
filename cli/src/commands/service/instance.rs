//! Interprets the tasks in an app's JSON: their health, readiness and failures.

use crate::time_format;
use serde_json::Value;
use tepui_marathon_records::id::TaskId;
use tepui_operator_api::{is_terminal, text};

/// Returns the elements of an array field, or nothing if the field is missing.
pub(super) fn elements<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the ID of the instance that a task belongs to. It stays the same across restarts.
pub(super) fn instance_id(task_id: &str) -> &str {
    launch_id(task_id).0
}

/// Returns a task's instance ID and incarnation, which the containers of a pod share.
pub(super) fn launch_id(task_id: &str) -> (&str, &str) {
    TaskId::split(task_id).map_or((task_id, ""), |task| (task.instance, task.incarnation))
}

/// Returns the names of a pod's containers; none for an app.
pub(super) fn container_names(app: &Value) -> Vec<&str> {
    let containers = elements(&app["pod"], "containers").iter();
    containers.map(|it| text(it, "name")).collect()
}

pub(super) fn is_running(task: &Value) -> bool {
    task["state"] == "TASK_RUNNING"
}

pub(super) fn has_ended(task: &Value) -> bool {
    is_terminal(text(task, "state"))
}

/// Returns whether a task ended without being killed. A service must not exit, even with status 0.
pub(super) fn has_crashed(task: &Value) -> bool {
    has_ended(task) && task["state"] != "TASK_KILLED"
}

/// Returns `healthy`, `unhealthy`, `unknown` until the checks have a result, or an empty string if
/// the task is not checked.
pub(super) fn health(app: &Value, task: &Value) -> &'static str {
    let results = elements(task, "healthCheckResults");
    let is_current = text(task, "version") >= text(&app["versionInfo"], "lastConfigChangeAt");
    let expected = match is_current {
        true => elements(app, "healthChecks").len(),
        false => results.len(),
    };
    let has_failed = |it: &Value| it["alive"] == false && it["lastFailure"].is_string();
    match () {
        () if !is_running(task) || expected + results.len() == 0 => "",
        () if results.iter().any(has_failed) => "unhealthy",
        () if results.len() < expected || results.iter().any(|it| it["alive"] != true) => "unknown",
        () => "healthy",
    }
}

/// Returns whether a task's health checks have no result yet and still ignore failures at `now`.
pub(super) fn is_in_grace_period(app: &Value, task: &Value, now: f64) -> bool {
    let checks = elements(app, "healthChecks").iter();
    let mut grace_periods = checks.filter_map(|it| it["gracePeriodSeconds"].as_f64());
    let started = time_format::parse_time(text(task, "startedAt"), 0.0);
    health(app, task) == "unknown"
        && started.is_ok_and(|started| grace_periods.any(|it| now < started + it))
}

/// Returns why a running task does not pass its checks, or `None` if it does.
pub(super) fn check_problem(app: &Value, task: &Value) -> Option<String> {
    let results = elements(task, "healthCheckResults").iter();
    let mut causes = results.filter_map(|it| it["lastFailureCause"].as_str());
    let mut readiness = elements(app, "readinessCheckResults").iter();
    match (health(app, task), causes.next()) {
        ("unhealthy", Some(cause)) => Some(format!("fails its health check: {cause}")),
        ("unhealthy", None) => Some("fails its health check".to_owned()),
        ("unknown", _) => Some("has not passed its health check".to_owned()),
        _ => readiness
            .any(|it| it["taskId"] == task["id"] && it["ready"] == false)
            .then(|| "has not passed its readiness check".to_owned()),
    }
}

/// Returns whether a task is running and passes its checks.
pub(super) fn is_ready(app: &Value, task: &Value) -> bool {
    is_running(task) && check_problem(app, task).is_none()
}

/// Returns the IDs of the tasks that have crashed or fail their checks, most relevant first.
///
/// An instance in a crash loop runs for a moment between failures. The service's last failure is
/// therefore included while the service lacks instances or is being deployed.
pub(super) fn failing_task_ids(app: &Value) -> Vec<&str> {
    let tasks = elements(app, "tasks");
    let failure = &app["lastTaskFailure"];
    let is_deploying = !elements(app, "deployments").is_empty();
    let ready = tasks.iter().filter(|it| is_ready(app, it)).count() as u64;
    let is_unsettled = is_deploying || Some(ready) < app["instances"].as_u64();
    let is_current = text(failure, "version") >= text(&app["versionInfo"], "lastConfigChangeAt");
    let last = failure["taskId"].as_str();
    let last = last.filter(|_| is_unsettled && is_current);
    let crashed = tasks.iter().filter(|it| has_crashed(it));
    let unready = tasks.iter().filter(|it| check_problem(app, it).is_some());
    let others = crashed.chain(unready).map(|it| text(it, "id"));
    last.into_iter()
        .chain(others.filter(|it| Some(launch_id(it)) != last.map(launch_id)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn health_follows_the_check_results() {
        let app = json!({"healthChecks": [{}], "versionInfo": {"lastConfigChangeAt": "2"}});
        for (version, results, expected) in [
            ("2", json!([{"alive": true}]), "healthy"),
            (
                "2",
                json!([{"alive": false, "lastFailure": "3"}]),
                "unhealthy",
            ),
            ("2", json!([{"alive": false}]), "unknown"),
            ("2", json!([]), "unknown"),
            // The old version has no health check.
            ("1", json!([]), ""),
        ] {
            let task =
                json!({"state": "TASK_RUNNING", "version": version, "healthCheckResults": results});
            assert_eq!(health(&app, &task), expected, "{task}");
        }
    }

    #[test]
    fn grace_period_ends_with_a_result_or_with_time() {
        let app = json!({"healthChecks": [{"gracePeriodSeconds": 60}]});
        let mut task = json!({"state": "TASK_RUNNING", "startedAt": "1970-01-01T00:00:10.000Z"});
        assert!(is_in_grace_period(&app, &task, 69.0));
        assert!(!is_in_grace_period(&app, &task, 70.0));
        task["healthCheckResults"] = json!([{"alive": true}]);
        assert!(!is_in_grace_period(&app, &task, 69.0));
    }

    #[test]
    fn a_past_failure_counts_only_while_instances_are_missing() {
        let mut app = json!({"instances": 1, "tasks": [{"id": "b", "state": "TASK_RUNNING"}],
            "lastTaskFailure": {"taskId": "a"}});
        assert_eq!(failing_task_ids(&app), [""; 0]);
        app["tasks"][0]["state"] = "TASK_FINISHED".into();
        assert_eq!(failing_task_ids(&app), ["a", "b"]);
    }
}
