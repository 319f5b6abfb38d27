//! The way to `tepui-chronos`.

use crate::{
    Context, ids,
    scheduler_client::{Profile, Scheduler},
};
use anyhow::Result;
use serde_json::{Map, Value};
use std::{fmt::Write as _, time::Duration};
use tepui_operator_api::{list, text};

const JOBS: Profile = Profile {
    what: "jobs",
    binary: "tepui-chronos",
    option: "--jobs",
    near: "127.0.0.1:4400",
    name: "chronos",
    conflict: None,
};
/// Of Chronos' API.
const PREFIX: &str = "/v1/scheduler";
/// Between two looks whether a run has ended.
const LOOK: Duration = Duration::from_millis(300);

/// Who answers for jobs.
pub(super) struct Way(Scheduler);

/// The path of a job.
pub(super) fn job(name: &str) -> String {
    format!("/job/{}", escaped(name))
}

/// A name in a path. Those of Chronos 2 may have blanks and `#`.
pub(super) fn escaped(name: &str) -> String {
    let mut escaped = String::new();
    for byte in name.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'.' | b'-' => {
                escaped.push(char::from(byte));
            }
            // Nothing fails that writes into a text.
            _ => drop(write!(escaped, "%{byte:02X}")),
        }
    }
    escaped
}

/// What tells runs of a job apart: `1797000000123` of `backup@1797000000123`.
pub(super) fn stamp(run: &str) -> &str {
    run.rsplit_once('@').map_or(run, |(_, stamp)| stamp)
}

/// Whether a run waits, or is under way.
pub(super) fn is_open(run: &Value) -> bool {
    matches!(text(run, "status"), "waiting" | "running" | "reporting")
}

impl Way {
    /// At `named`, or where the framework says that people find it.
    pub(super) async fn find(context: &Context, named: Option<&str>) -> Result<Way> {
        Ok(Way(Scheduler::find(context, &JOBS, named).await?))
    }

    /// Asks Chronos' API.
    pub(super) async fn ask(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let path = format!("{PREFIX}{path}");
        self.0.ask(method, &path, query, body).await
    }

    /// The same where the answer is a text.
    pub(super) async fn read(&self, path: &str) -> Result<String> {
        self.0.read(&format!("{PREFIX}{path}")).await
    }

    /// All jobs, as pages see them.
    pub(super) async fn jobs(&self) -> Result<Vec<Value>> {
        let jobs = self.0.ask("GET", "/tepui/v1/jobs", &[], &Value::Null);
        Ok(list(jobs.await?, "jobs")?)
    }

    /// The days of each calendar, by its name.
    pub(super) async fn calendars(&self) -> Result<Map<String, Value>> {
        let calendars = self.ask("GET", "/calendars", &[], &Value::Null).await?;
        Ok(calendars.as_object().cloned().unwrap_or_default())
    }

    /// When a job is due next, by the clock of its zone.
    pub(super) async fn coming(&self, name: &str, count: usize) -> Result<Vec<String>> {
        let path = format!("/tepui/v1/coming/{}", escaped(name));
        let query = [("count", &*count.to_string())];
        let runs = self.0.ask("GET", &path, &query, &Value::Null).await?;
        let runs = list(runs, "runs")?;
        let runs = runs.iter().filter_map(Value::as_str);
        Ok(runs.map(str::to_owned).collect())
    }

    /// When a job would be due that is not made, and what is wrong with it.
    pub(super) async fn preview(&self, job: &Value) -> Result<Value> {
        let (path, count) = ("/tepui/v1/preview", [("count", "5")]);
        self.0.ask("POST", path, &count, job).await
    }

    /// The names of all jobs.
    pub(super) async fn names(&self) -> Result<Vec<String>> {
        let jobs = self.jobs().await?;
        Ok(jobs.iter().map(|it| text(it, "name").to_owned()).collect())
    }

    /// The name that is meant.
    pub(super) async fn name(&self, named: &str) -> Result<String> {
        let names = self.names().await?;
        let names = names.iter().map(String::as_str);
        ids::choose("job", "tepui job list", named, names)
    }

    /// The runs of a job that are remembered, the latest first.
    pub(super) async fn runs(&self, name: &str) -> Result<Vec<Value>> {
        let path = format!("{}/runs", job(name));
        let mut runs = self.ask("GET", &path, &[], &Value::Null).await?;
        Ok(runs.as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// Makes a job, or changes one that is there; what that has done stays.
    pub(super) async fn put(&self, job: &Value, is_there: bool) -> Result<()> {
        let (method, path) = match is_there {
            true => (
                "PUT",
                format!("/tepui/v1/job/{}", escaped(text(job, "name"))),
            ),
            false => ("POST", "/tepui/v1/job".to_owned()),
        };
        self.0.ask(method, &path, &[], job).await.map(drop)
    }

    /// Has a job not run by itself any more, or again.
    pub(super) async fn disable(&self, name: &str, is_disabled: bool) -> Result<()> {
        let method = if is_disabled { "PUT" } else { "DELETE" };
        let path = format!("/tepui/v1/disabled/{}", escaped(name));
        self.0.ask(method, &path, &[], &Value::Null).await.map(drop)
    }

    /// Waits until a run has ended. One that is not remembered has.
    pub(super) async fn wait(&self, name: &str, id: &str) -> Result<Value> {
        loop {
            let runs = self.runs(name).await?;
            let run = runs.into_iter().find(|it| text(it, "id") == id);
            if !run.as_ref().is_some_and(is_open) {
                return Ok(run.unwrap_or_default());
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_and_runs_found_by_their_times() {
        assert_eq!(job("a.b-c_1"), "/job/a.b-c_1");
        assert_eq!(job("a b#1/é"), "/job/a%20b%231%2F%C3%A9");
        assert_eq!((stamp("a@b@17"), stamp("17")), ("17", "17"));
    }
}
