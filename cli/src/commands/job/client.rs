//! HTTP client for `tepui-chronos`.

use crate::{
    Context,
    commands::service::withheld,
    exit_code::FailureKind,
    ids,
    response::{WithJson, decode},
    scheduler_client::{SchedulerClient, SchedulerProfile},
};
use anyhow::Result;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Write as _};
use tepui_chronos::responses::{
    JobListUpdate, JobRow, NextRunsJson, PreviewJson, QueuedRunJson, RunJson, RunQueueJson,
    RunTasksJson, SubmissionRequest, SubmittedJson,
};
use tepui_operator_api::text;

pub(crate) type ListedJob = WithJson<JobRow<'static>>;
pub(super) type ListedRun = WithJson<RunJson<'static>>;
pub(super) type ListedQueuedRun = WithJson<QueuedRunJson<'static>>;

pub(crate) const CHRONOS: SchedulerProfile = SchedulerProfile {
    workload: "jobs",
    binary: "tepui-chronos",
    address_flag: "--jobs",
    saved_address: |context| context.jobs.as_deref(),
    default_address: "127.0.0.1:4400",
    framework_name: "chronos",
    conflict_hint: None,
};
/// Path prefix of the Chronos API.
const API_PREFIX: &str = "/v1/scheduler";

/// Client for the job scheduler.
pub(crate) struct ChronosClient(SchedulerClient);

/// Returns the path of a job, relative to [`API_PREFIX`].
pub(crate) fn job_path(name: &str) -> String {
    format!("/job/{}", percent_encode(name))
}

/// Percent-encodes a name for use in a URL path. Chronos 2 job names may contain spaces and `#`.
pub(super) fn percent_encode(name: &str) -> String {
    let mut encoded = String::new();
    for byte in name.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'.' | b'-' => {
                encoded.push(char::from(byte));
            }
            // Writing to a `String` cannot fail.
            _ => drop(write!(encoded, "%{byte:02X}")),
        }
    }
    encoded
}

/// Returns the timestamp that identifies a run within its job: `1797000000123` for
/// `backup@1797000000123`.
pub(super) fn run_timestamp(run: &str) -> &str {
    run.rsplit_once('@').map_or(run, |(_, stamp)| stamp)
}

/// Returns whether a run is queued or in progress.
pub(super) fn is_active(run: &ListedRun) -> bool {
    matches!(&*run.status, "waiting" | "running" | "reporting")
}

impl ChronosClient {
    /// Creates a client for `address` or, by default, for the scheduler that the masters know.
    pub(crate) async fn discover(
        context: &Context,
        address: Option<&str>,
    ) -> Result<ChronosClient> {
        Ok(ChronosClient(
            SchedulerClient::connect(context, &CHRONOS, address).await?,
        ))
    }

    /// Returns a client if there is a scheduler, and it has a job of exactly this name.
    pub(super) async fn find_with_job(context: &Context, name: &str) -> Option<ChronosClient> {
        let client = SchedulerClient::find(context, &CHRONOS, "TEPUI_JOBS").await;
        let client = ChronosClient(client?);
        let names = client.job_names().await.ok()?;
        names.iter().any(|known| known == name).then_some(client)
    }

    /// Sends a request to the Chronos API and returns the JSON response.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        query: &[(&str, &str)],
        body: &Value,
    ) -> Result<Value> {
        let path = format!("{API_PREFIX}{path}");
        self.0.request(method, &path, query, body).await
    }

    /// Sends a GET request to the Chronos API and decodes the response.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.0.get(&format!("{API_PREFIX}{path}"), &[]).await
    }

    /// Sends a GET request to the Chronos API and returns the plain-text response.
    pub(super) async fn get_text(&self, path: &str) -> Result<String> {
        self.0.get_text(&format!("{API_PREFIX}{path}")).await
    }

    /// Returns all jobs, as the summary rows that the web UI uses.
    pub(crate) async fn jobs(&self) -> Result<Vec<ListedJob>> {
        let list: JobListUpdate<ListedJob> = self.0.get("/tepui/v1/jobs", &[]).await?;
        Ok(list.jobs)
    }

    /// Returns the days of each calendar, keyed by calendar name.
    pub(super) async fn calendars(&self) -> Result<BTreeMap<String, Vec<String>>> {
        self.get("/calendars").await
    }

    /// Returns the next `count` run times of a job, in its time zone.
    pub(super) async fn next_run_times(&self, name: &str, count: usize) -> Result<Vec<String>> {
        let path = format!("/tepui/v1/coming/{}", percent_encode(name));
        let query = [("count", &*count.to_string())];
        Ok(self.0.get::<NextRunsJson>(&path, &query).await?.runs)
    }

    /// Validates a job definition and returns its next run times and errors, without storing it.
    /// For an existing job, the result also has its `current` and its `updated` definition.
    pub(super) async fn preview(&self, job: &Value) -> Result<WithJson<PreviewJson>> {
        let query = [("count", "5"), ("apply", "true")];
        let request = self.0.request("POST", "/tepui/v1/preview", &query, job);
        decode(&request.await?)
    }

    pub(super) async fn job_names(&self) -> Result<Vec<String>> {
        let jobs = self.jobs().await?;
        Ok(jobs.iter().map(|job| job.name.to_string()).collect())
    }

    /// Resolves a full or partial job name to the full name.
    pub(super) async fn resolve_name(&self, partial_name: &str) -> Result<String> {
        let names = self.job_names().await?;
        let has_id = |name: &&String| {
            name.rsplit_once('-')
                .is_some_and(|(_, id)| id == partial_name)
        };
        let is_id =
            partial_name.parse::<u64>().is_ok() && !names.iter().any(|name| name == partial_name);
        if let [script] = names.iter().filter(has_id).collect::<Vec<_>>()[..]
            && is_id
        {
            return Ok(script.clone());
        }
        let names = names.iter().map(String::as_str);
        ids::resolve_partial("job", "tepui job list", partial_name, names)
    }

    /// Returns the retained runs of a job, newest first.
    pub(super) async fn runs(&self, name: &str) -> Result<Vec<ListedRun>> {
        self.get(&format!("{}/runs", job_path(name))).await
    }

    /// Returns the first `limit` queued runs of one role, or of all.
    pub(super) async fn queue(
        &self,
        role: Option<&str>,
        limit: u16,
    ) -> Result<RunQueueJson<ListedQueuedRun>> {
        let limit = limit.to_string();
        let mut query = vec![("limit", &*limit)];
        query.extend(role.map(|it| ("role", it)));
        let result = self.0.get("/tepui/v1/queue", &query).await;
        result.map_err(|error| match FailureKind::from_error(&error) {
            Some(FailureKind::NotFound) => FailureKind::NotFound
                .error("this release of the job scheduler does not report its queue; upgrade it"),
            _ => error,
        })
    }

    /// Returns the quotas and claims for which the master withholds resources from a role's runs.
    pub(super) async fn withheld(&self, role: &str) -> Vec<String> {
        match self
            .queue(Some(role), 0)
            .await
            .ok()
            .and_then(|it| it.framework)
        {
            Some(framework) => withheld::fetch(self.0.context(), &framework, Some(role)).await,
            None => Vec::new(),
        }
    }

    /// Creates a job, or updates it if it exists. An update preserves the job's history and the
    /// progress of its schedule, and does not enable it unless the definition says so.
    pub(super) async fn create_or_update(&self, job: &Value, exists: bool) -> Result<()> {
        let (method, path) = if exists {
            (
                "PUT",
                format!("/tepui/v1/job/{}", percent_encode(text(job, "name"))),
            )
        } else {
            ("POST", "/tepui/v1/job".to_owned())
        };
        self.0
            .request(method, &path, &[("apply", "true")], job)
            .await
            .map(drop)
    }

    /// Queues a script.
    pub(crate) async fn submit(&self, request: &SubmissionRequest) -> Result<SubmittedJson> {
        let body = serde_json::to_value(request)?;
        let response = self
            .0
            .request("POST", "/tepui/v1/submissions", &[], &body)
            .await;
        decode(&response.map_err(|error| {
            match FailureKind::from_error(&error) {
                Some(FailureKind::NotFound) => FailureKind::NotFound
                    .error("this release of the job scheduler takes no scripts; upgrade it"),
                _ => error,
            }
        })?)
    }

    /// Disables or enables automatic runs of a job.
    pub(super) async fn set_disabled(&self, name: &str, is_disabled: bool) -> Result<()> {
        let method = if is_disabled { "PUT" } else { "DELETE" };
        let path = format!("/tepui/v1/disabled/{}", percent_encode(name));
        self.0
            .request(method, &path, &[], &Value::Null)
            .await
            .map(drop)
    }

    /// Returns the states of a run's indexes, and the details of up to `limit` of them.
    pub(super) async fn tasks(
        &self,
        name: &str,
        run: &str,
        status: Option<&str>,
        from: u32,
        limit: u16,
    ) -> Result<RunTasksJson<ListedRun>> {
        let path = format!(
            "{API_PREFIX}{}/runs/{}/tasks",
            job_path(name),
            run_timestamp(run)
        );
        let (from, limit) = (from.to_string(), limit.to_string());
        let mut query = vec![("from", &*from), ("limit", &*limit)];
        query.extend(status.map(|it| ("status", it)));
        self.0.get(&path, &query).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_job_names_and_extracts_run_timestamps() {
        assert_eq!(job_path("a.b-c_1"), "/job/a.b-c_1");
        assert_eq!(job_path("a b#1/é"), "/job/a%20b%231%2F%C3%A9");
        assert_eq!((run_timestamp("a@b@17"), run_timestamp("17")), ("17", "17"));
    }
}
