//! Jobs by name, and the requests that define and show them.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_chronos_machine::{
    Job,
    job::{self, Defaults, Dialect, Door, Invalid, Problem, Shown, Terms, Uris},
    schedule::Calendars,
};

/// When the recordings were made: a job without a schedule is shown with this start.
pub const NOW: &str = "2026-12-17T17:34:31.283Z";

/// The jobs that are there.
#[derive(Default)]
pub struct World {
    pub jobs: BTreeMap<String, Job>,
}

impl World {
    /// The answer to `POST /v1/scheduler/iso8601` and the like: status and JSON.
    pub fn send(&mut self, request: &str, body: &str) -> (u16, Value) {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let path = path.strip_prefix("/v1/scheduler/").expect("of version 3");
        let refused = |error: Invalid| (400, json!({"message": error.to_string()}));
        match (method, path) {
            ("POST", "iso8601") => self.put(Door::Iso8601, body).map_or_else(refused, done),
            ("POST", "dependency") => self.put(Door::Dependency, body).map_or_else(refused, done),
            ("GET", "jobs") => {
                let jobs = self.jobs.values();
                let shown: Vec<Value> = jobs.map(|it| shown(it, Uris::Filled)).collect();
                (200, Value::Array(shown))
            }
            ("GET", path) => {
                let name = path.strip_prefix("job/").expect("a request for a job");
                match self.jobs.get(name) {
                    Some(job) => (200, shown(job, Uris::Stored)),
                    None => refused(Problem::new("", "unknown job").into()),
                }
            }
            _ => panic!("{request} defines nothing"),
        }
    }

    /// Defines a job, and returns what was left out.
    pub fn put(&mut self, door: Door, body: &str) -> Result<Vec<Problem>, Invalid> {
        let body = job::parse(body.as_bytes())?;
        let old = job::name(&body).and_then(|it| self.jobs.get(&it));
        let terms = Terms {
            door,
            dialect: Dialect::V3,
            old,
            defaults: &Defaults::default(),
            calendars: &Calendars::default(),
            now: NOW.parse().expect("a time"),
        };
        let reading = job::read(&body, &terms)?;
        let job = match old {
            Some(old) => reading.job.replacing(old),
            None => reading.job,
        };
        self.jobs.insert(job.name.clone(), job);
        Ok(reading.notices)
    }
}

fn done(_: Vec<Problem>) -> (u16, Value) {
    (204, Value::Null)
}

/// A job as clients of version 3 read it.
pub fn shown(job: &Job, uris: Uris) -> Value {
    let dialect = Dialect::V3;
    serde_json::to_value(Shown { job, dialect, uris }).expect("a job has a JSON")
}
