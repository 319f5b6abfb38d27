//! The app or job that a probe runs: its definition, how to recognize it, and its progress.

use crate::scheduler_client::describe_decline_reason;
use serde_json::{Value, json};
use std::fmt;
use tepui_chronos::responses::{JobSummary, RunJson, WaitReasonJson};
use tepui_marathon::responses::{AppJson, AppSummary};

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

    /// Returns whether a probe created the stored app with this workload's name.
    pub(super) fn is_probe_app(&self, app: &AppSummary) -> bool {
        app.labels.get(MARK).is_some_and(|value| value == "true")
            || self.is_from_indigo(app.cmd.as_deref().unwrap_or_default())
    }

    /// Returns whether a probe created the stored job with this workload's name.
    pub(super) fn is_probe_job(&self, job: &JobSummary) -> bool {
        job.description == MARK || self.is_from_indigo(&job.command)
    }

    fn is_from_indigo(&self, command: &str) -> bool {
        self.name == self.kind.default_name() && command == INDIGO_COMMAND
    }
}

/// Reads the progress of an app with its tasks.
pub(super) fn app_progress(app: &AppJson) -> Progress {
    if app.counts().tasks_running > 0 {
        Progress::Done
    } else if let Some(failure) = &app.last_task_failure
        && Some(failure.version) == app.definition.version
    {
        Progress::Failed(failure.message.to_string())
    } else {
        Progress::Waiting(match app.tasks().first() {
            Some(task) => format!("it is starting on {}", task.host),
            None => "no agent has offered the resources for it".to_owned(),
        })
    }
}

/// Reads the progress of a job's run, which is empty until it is due.
pub(super) fn run_progress(run: &RunJson) -> Progress {
    let last = run
        .attempts
        .last()
        .and_then(|attempt| attempt.last.as_ref());
    let message = last
        .map(|status| &*status.message)
        .filter(|message| !message.is_empty());
    match &*run.status {
        "succeeded" => Progress::Done,
        "" | "waiting" => Progress::Waiting(match &run.waits_for {
            Some(WaitReasonJson::Role { reason }) => reason.to_string(),
            Some(WaitReasonJson::Offers {
                reason: Some(reason),
                ..
            }) => describe_decline_reason(reason).to_owned(),
            _ => "it was not launched".to_owned(),
        }),
        "running" | "reporting" => Progress::Waiting("it was launched".to_owned()),
        status => Progress::Failed(message.unwrap_or(status).to_owned()),
    }
}

/// Accepts the names that are valid for both an app and a job, and need no escaping in a URL. A
/// team's name can precede them.
pub(super) fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_allowed = |it: char| matches!(it, 'a'..='z' | '0'..='9' | '-');
    let is_word =
        |it: &str| !it.is_empty() && it.trim_matches('-') == it && it.chars().all(is_allowed);
    if name.splitn(2, ['/', '.']).all(is_word) {
        Ok(name.to_owned())
    } else {
        Err("use lowercase letters, digits and inner hyphens, after any TEAM/ or TEAM.")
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
    use crate::response::{decode, version};

    #[test]
    fn only_a_failure_of_the_current_version_fails_the_probe() {
        let app = |failed: i64| {
            let app = json!({"version": version(2), "tasksRunning": 0, "tasks": [{"host": "a1"}],
                "lastTaskFailure": {"version": version(failed), "message": "no image"}});
            decode::<AppJson>(&app).unwrap()
        };
        let starting = Progress::Waiting("it is starting on a1".into());
        assert_eq!(app_progress(&app(1)), starting);
        assert_eq!(app_progress(&app(2)), Progress::Failed("no image".into()));
    }

    #[test]
    fn failed_run_gives_the_message_of_its_task() {
        let run = json!({"status": "failed", "attempts": [{"last": {"message": "no image"}}]});
        let run = decode(&run).unwrap();
        assert_eq!(run_progress(&run), Progress::Failed("no image".into()));
    }
}
