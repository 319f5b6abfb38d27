//! The alerts that only the built-in schedulers know, merged with the master's as in the console.

use crate::{
    commands::{job::client::CHRONOS, service::client::MARATHON_PROFILE},
    lists::pages::get_json,
    scheduler_client::{SchedulerProfile, select_service},
};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_operator_api::{Api, text};
use tokio::time::timeout;

/// How long the summary waits for a scheduler.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the overview's alerts and those of the schedulers that the gateway reaches for this user.
pub(super) async fn fetch_all(api: &Api, overview: &Value) -> Vec<Value> {
    let (services, jobs) = tokio::join!(
        fetch_summary(api, &MARATHON_PROFILE),
        fetch_summary(api, &CHRONOS)
    );
    merge(overview, &services, &jobs)
}

async fn fetch_summary(api: &Api, profile: &SchedulerProfile) -> Value {
    let fetch = async {
        let gateway = get_json(api, "gateway", &[]).await.ok()?;
        let scheduler = select_service(gateway["services"].as_array()?, profile)?;
        if scheduler["available"] != true || scheduler["kind"] != profile.workload {
            return None;
        }
        let scheduler = api.service(text(scheduler, "name"));
        get_json(&scheduler, profile.workload, &[]).await.ok()
    };
    let summary = timeout(SCHEDULER_TIMEOUT, fetch).await;
    summary.ok().flatten().unwrap_or_default()
}

fn entries<'a>(object: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object[key].as_array().into_iter().flatten()
}

fn service_alert(app: &Value) -> Option<Value> {
    // A scheduler of an earlier release reports only `unplaceable`.
    let id = text(app, "id");
    let (level, message) = match &app["alert"] {
        Value::Null => ("error", format!("{id} {}", app["unplaceable"].as_str()?)),
        alert => (text(alert, "level"), text(alert, "text").to_owned()),
    };
    Some(json!({"level": level, "about": "services", "service": id, "text": message}))
}

fn job_alert(job: &Value) -> Option<Value> {
    let is_idle = ["running", "queued", "disabled"].map(|key| job[key].is_null()) == [true; 3];
    let name = text(job, "name");
    let message = format!("The last run of job {name} failed");
    (is_idle && matches!(text(job, "last"), "failed" | "excused"))
        .then(|| json!({"level": "error", "about": "jobs", "job": name, "text": message}))
}

/// Errors come first. A service or job gets one alert: its scheduler's error, or else the master's.
fn merge(overview: &Value, services: &Value, jobs: &Value) -> Vec<Value> {
    let mut alerts: Vec<Value> = entries(services, "apps")
        .filter_map(service_alert)
        .collect();
    alerts.extend(entries(jobs, "jobs").filter_map(job_alert));
    for alert in entries(overview, "attention") {
        let is_about =
            |other: &Value, key: &str| alert[key].is_string() && other[key] == alert[key];
        let mut others = alerts.iter_mut();
        match others.find(|it| is_about(it, "service") || is_about(it, "job")) {
            Some(other) if other["level"] == "error" => {}
            Some(other) => *other = alert.clone(),
            None => alerts.push(alert.clone()),
        }
    }
    alerts.extend(
        entries(services, "orphans")
            .map(|it| json!({"level": it["level"], "about": "orphans", "text": it["text"]})),
    );
    alerts.sort_by_key(|it| it["level"] != "error");
    alerts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_workload_gets_its_most_severe_alert() {
        let overview = json!({"attention": [
            {"level": "warning", "text": "agent"},
            {"level": "error", "service": "/a", "text": "/a crashes"},
            {"level": "error", "service": "/b", "text": "/b crashes"},
        ]});
        let services = json!({
            "apps": [
                {"id": "/a", "alert": {"level": "warning", "text": "/a waits"}},
                {"id": "/b", "unplaceable": "fits on no agent"},
                {"id": "/c"},
            ],
            "orphans": [{"level": "warning", "text": "orphans"}],
        });
        let jobs = json!({"jobs": [
            {"name": "x", "last": "failed"},
            {"name": "y", "last": "failed", "running": 1},
        ]});
        let alerts = merge(&overview, &services, &jobs);
        assert_eq!(
            Vec::from_iter(alerts.iter().map(|it| text(it, "text"))),
            [
                "/a crashes",
                "/b fits on no agent",
                "The last run of job x failed",
                "agent",
                "orphans"
            ]
        );
    }
}
