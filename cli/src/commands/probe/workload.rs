//! The app or job that a probe runs: its definition, how to recognize it, and its progress.

use crate::scheduler_client::describe_decline_reason;
use serde_json::{Value, json};
use std::fmt;
use tepui_operator_api::text;

/// The label of a probe's app, and the description of a probe's job.
const MARK: &str = "tepui-probe";
/// The command of INDIGO's probes, whose leftovers have no other mark.
const INDIGO_COMMAND: &str = "echo hi; sleep 10; echo bye;";
const MEMORY_MB: u32 = 32;

/// What a scheduler runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    App,
    Job,
}

impl Kind {
    pub(super) fn default_name(self) -> &'static str {
        match self {
            Kind::App => "zabbix-test-app",
            Kind::Job => "zabbix-test-job",
        }
    }
}

/// The app or job of one probe.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) image: Option<String>,
    pub(super) cpus: f64,
}

/// How far the task has come. A string gives the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Waiting(String),
    Done,
    Failed(String),
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::App => write!(f, "the service /{}", self.name),
            Kind::Job => write!(f, "the job {}", self.name),
        }
    }
}

impl Workload {
    /// Returns the definition to post to the scheduler.
    pub(super) fn definition(&self) -> Value {
        let mut definition = match self.kind {
            Kind::App => json!({
                "id": format!("/{}", self.name),
                "cmd": "exec sleep 3600",
                "labels": {MARK: "true"},
                "portDefinitions": [],
                // The first process of a container ignores SIGTERM.
                "taskKillGracePeriodSeconds": 1,
            }),
            Kind::Job => json!({
                "name": self.name,
                "command": "true",
                "description": MARK,
                // Once, now.
                "schedule": "R1//PT24H",
                "retries": 0,
            }),
        };
        definition["cpus"] = json!(self.cpus);
        definition["mem"] = json!(MEMORY_MB);
        if let Some(image) = &self.image {
            definition["container"] = match self.kind {
                Kind::App => json!({"type": "DOCKER", "docker": {"image": image}}),
                Kind::Job => json!({"type": "DOCKER", "image": image}),
            };
        }
        definition
    }

    /// Returns whether a probe created `found`, the stored definition with this workload's name.
    pub(super) fn is_from_probe(&self, found: &Value) -> bool {
        let (is_marked, command) = match self.kind {
            Kind::App => (found["labels"][MARK] == "true", &found["cmd"]),
            Kind::Job => (found["description"] == MARK, &found["command"]),
        };
        is_marked || (self.name == self.kind.default_name() && command == INDIGO_COMMAND)
    }
}

/// Reads the progress of an app with its tasks.
pub(super) fn app_progress(app: &Value) -> Progress {
    let failure = &app["lastTaskFailure"];
    if app["tasksRunning"].as_u64() > Some(0) {
        Progress::Done
    } else if failure.is_object() && failure["version"] == app["version"] {
        Progress::Failed(text(failure, "message").to_owned())
    } else {
        Progress::Waiting(match app["tasks"][0]["host"].as_str() {
            Some(host) => format!("it is starting on {host}"),
            None => "no agent has offered the resources for it".to_owned(),
        })
    }
}

/// Reads the progress of a job's run, which is null until it is due.
pub(super) fn run_progress(run: &Value) -> Progress {
    let attempt = run["attempts"].as_array().and_then(|it| it.last());
    let message = attempt.and_then(|it| it["last"]["message"].as_str());
    match text(run, "status") {
        "succeeded" => Progress::Done,
        "" | "waiting" => Progress::Waiting(match run["waitsFor"]["reason"].as_str() {
            Some(reason) => describe_decline_reason(reason).to_owned(),
            None => "it was not launched".to_owned(),
        }),
        "running" | "reporting" => Progress::Waiting("it was launched".to_owned()),
        status => Progress::Failed(message.unwrap_or(status).to_owned()),
    }
}

/// Accepts the names that are valid for both an app and a job, and need no escaping in a URL.
pub(super) fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_allowed = |it: char| matches!(it, 'a'..='z' | '0'..='9' | '-');
    match !name.is_empty() && name.trim_matches('-') == name && name.chars().all(is_allowed) {
        true => Ok(name.to_owned()),
        false => Err("use lowercase letters, digits and inner hyphens"),
    }
}

pub(super) fn parse_cpus(number: &str) -> Result<f64, &'static str> {
    let cpus = number.parse().ok();
    cpus.filter(|it: &f64| it.is_finite() && *it > 0.0)
        .ok_or("expected a positive number, such as 0.1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_of_the_current_version_fails_the_probe() {
        let app = |failed_version: &str| {
            json!({"version": "2", "tasksRunning": 0, "tasks": [{"host": "a1"}],
                "lastTaskFailure": {"version": failed_version, "message": "no image"}})
        };
        let starting = Progress::Waiting("it is starting on a1".into());
        assert_eq!(app_progress(&app("1")), starting);
        assert_eq!(app_progress(&app("2")), Progress::Failed("no image".into()));
    }

    #[test]
    fn failed_run_gives_the_message_of_its_task() {
        let run = json!({"status": "failed", "attempts": [{"last": {"message": "no image"}}]});
        assert_eq!(run_progress(&run), Progress::Failed("no image".into()));
    }
}
