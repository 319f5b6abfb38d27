//! The alerts that only the built-in schedulers know, merged with the master's as in the console.

use crate::{
    commands::{job::client::CHRONOS, service::client::MARATHON_PROFILE},
    lists::pages::get_json,
    scheduler_client::{SchedulerProfile, select_service},
};
use serde_json::Value;
use std::time::Duration;
use tepui_operator_api::{Api, text};
use tepui_service::observability::alert::{self, Alert, AlertKind, AlertLevel, Subject};
use tokio::time::timeout;

/// How long the summary waits for a scheduler.
const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the overview's alerts and those of the schedulers that the gateway reaches for this user.
pub(super) async fn fetch_all(api: &Api, overview: &Value) -> Vec<Alert> {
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

/// Returns the master's alerts.
pub(super) fn of_overview(overview: &Value) -> Vec<Alert> {
    entries(overview, "attention")
        .filter_map(Alert::from_json)
        .collect()
}

/// Reads an alert of the service scheduler. One of release 0.2.0 does not name its list.
fn reported_alert(reported: &Value, subject: Subject) -> Alert {
    if let Some(alert) = Alert::from_json(reported).filter(|alert| !alert.subject.list.is_empty()) {
        return alert;
    }
    let level = if reported["level"] == "error" {
        AlertLevel::Error
    } else {
        AlertLevel::Warning
    };
    let problem = text(reported, "text").to_owned();
    Alert::new(level, AlertKind::Workloads, subject, problem)
}

fn service_alert(app: &Value) -> Option<Alert> {
    let id = text(app, "id");
    let subject = Subject::service(id, "");
    if !app["alert"].is_null() {
        return Some(reported_alert(&app["alert"], subject));
    }
    // A scheduler of an earlier release reports only `unplaceable`.
    let problem = format!("{id} {}", app["unplaceable"].as_str()?);
    Some(Alert::new(
        AlertLevel::Error,
        AlertKind::Workloads,
        subject,
        problem,
    ))
}

fn job_alert(job: &Value) -> Option<Alert> {
    let is_idle = ["running", "queued", "disabled"].map(|key| job[key].is_null()) == [true; 3];
    let name = text(job, "name");
    let problem = format!("The last run of job {name} failed");
    (is_idle && matches!(text(job, "last"), "failed" | "excused")).then(|| {
        Alert::new(
            AlertLevel::Error,
            AlertKind::Workloads,
            Subject::job(name, ""),
            problem,
        )
    })
}

/// The worst comes first. A service or job gets one alert: its scheduler's error, or else the master's.
fn merge(overview: &Value, services: &Value, jobs: &Value) -> Vec<Alert> {
    let mut alerts = Vec::from_iter(entries(services, "apps").filter_map(service_alert));
    alerts.extend(entries(jobs, "jobs").filter_map(job_alert));
    for alert in of_overview(overview) {
        let Subject { service, job, .. } = &alert.subject;
        let has_workload = service.is_some() || job.is_some();
        let same = alerts.iter_mut().find(|other| {
            has_workload && other.subject.service == *service && other.subject.job == *job
        });
        match same {
            Some(other) if other.is_error() => {}
            Some(other) => *other = alert,
            None => alerts.push(alert),
        }
    }
    let orphans = entries(services, "orphans");
    alerts.extend(orphans.map(|orphan| reported_alert(orphan, Subject::rows("orphans", ""))));
    alert::sort(&mut alerts);
    alerts
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_workload_gets_its_most_severe_alert() {
        let overview = json!({"attention": [
                    {"level": "warning", "about": "agents", "text": "agent"},
        {"level": "error", "kind": "quorum", "problem": "master", "text": "master"},
                    {"level": "error", "count": 3, "service": "/a", "text": "/a crashes"},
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
            Vec::from_iter(alerts.iter().map(|alert| alert.text.as_str())),
            [
                "master",
                "/a crashes",
                "/b fits on no agent",
                "The last run of job x failed",
                "agent",
                "orphans"
            ]
        );
    }
}
