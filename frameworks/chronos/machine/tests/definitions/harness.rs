//! A minimal job store that handles the requests to define and read jobs.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_chronos_machine::{
    Job,
    job::{
        self, ChronosApiVersion, FieldIssue, JobDefaults, JobEndpoint, JobJson, JobParseContext,
        JobValidationError, UriFormat,
    },
    schedule::Calendars,
};

/// The time of the recordings. A job without a schedule is returned with this start time.
pub const NOW: &str = "2026-12-17T17:34:31.283Z";

/// The jobs defined so far, by name.
#[derive(Default)]
pub struct JobDefinitionHarness {
    pub jobs: BTreeMap<String, Job>,
}

impl JobDefinitionHarness {
    /// Handles a request such as `POST /v1/scheduler/iso8601`. Returns the response status and JSON
    /// body.
    pub fn send(&mut self, request: &str, body: &str) -> (u16, Value) {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let path = path
            .strip_prefix("/v1/scheduler/")
            .expect("a Chronos 3 path");
        let bad_request = |error: JobValidationError| (400, json!({"message": error.to_string()}));
        match (method, path) {
            ("POST", "iso8601") => self
                .put_job(JobEndpoint::Iso8601, body)
                .map_or_else(bad_request, no_content),
            ("POST", "dependency") => self
                .put_job(JobEndpoint::Dependency, body)
                .map_or_else(bad_request, no_content),
            ("GET", "jobs") => {
                let jobs = self.jobs.values();
                let jobs_json: Vec<Value> =
                    jobs.map(|it| job_to_json(it, UriFormat::Filled)).collect();
                (200, Value::Array(jobs_json))
            }
            ("GET", path) => {
                let name = path.strip_prefix("job/").expect("a request for a job");
                match self.jobs.get(name) {
                    Some(job) => (200, job_to_json(job, UriFormat::Stored)),
                    None => bad_request(FieldIssue::new("", "unknown job").into()),
                }
            }
            _ => panic!("unsupported request: {request}"),
        }
    }

    /// Creates or updates a job. Returns the warnings about ignored input.
    pub fn put_job(
        &mut self,
        endpoint: JobEndpoint,
        body: &str,
    ) -> Result<Vec<FieldIssue>, JobValidationError> {
        let body = job::parse_json(body.as_bytes())?;
        let existing = job::job_name(&body).and_then(|it| self.jobs.get(&it));
        let context = JobParseContext {
            endpoint,
            api_version: ChronosApiVersion::V3,
            existing,
            defaults: &JobDefaults::default(),
            calendars: &Calendars::default(),
            now: NOW.parse().expect("a time"),
        };
        let parsed = job::parse_job(&body, &context)?;
        let job = match existing {
            Some(existing) => parsed.job.replacing(existing),
            None => parsed.job,
        };
        self.jobs.insert(job.name.clone(), job);
        Ok(parsed.warnings)
    }
}

fn no_content(_: Vec<FieldIssue>) -> (u16, Value) {
    (204, Value::Null)
}

/// Serializes a job as the Chronos 3 API returns it.
pub fn job_to_json(job: &Job, uri_format: UriFormat) -> Value {
    let api_version = ChronosApiVersion::V3;
    serde_json::to_value(JobJson {
        job,
        api_version,
        uri_format,
    })
    .expect("a job serializes to JSON")
}
