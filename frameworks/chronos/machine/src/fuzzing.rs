//! Entry points for the fuzz targets and the corpus regression test. Not part of the public API.

use crate::{
    ChronosSettings, Job, Schedule,
    api::{self, ChronosApiAction, ChronosSnapshot},
    job::{self, ChronosApiVersion, JobDefaults, JobEndpoint, JobJson, JobParseContext, UriFormat},
    schedule::{Calendars, MisfireConfig},
    state::ChronosView,
};
use serde_json::json;
use tepui_framework_machine::Timestamp;

/// 2026-01-01T00:00:00Z
const NOW: Timestamp = Timestamp(1_767_225_600_000);

/// Parses the input as a job definition for each endpoint and API version. An accepted job must
/// round-trip through both its stored record and its API JSON. Also submits the input to the
/// Metronome API.
pub fn jobs(data: &[u8]) {
    metronome(data);
    let Ok(body) = job::parse_json(data) else {
        return;
    };
    let (defaults, calendars) = (JobDefaults::default(), Calendars::default());
    for endpoint in [JobEndpoint::Iso8601, JobEndpoint::Dependency] {
        for api_version in [ChronosApiVersion::V2, ChronosApiVersion::V3] {
            let context = JobParseContext {
                endpoint,
                api_version,
                existing: None,
                defaults: &defaults,
                calendars: &calendars,
                now: NOW,
            };
            let Ok(parsed) = job::parse_job(&body, &context) else {
                continue;
            };
            let job = parsed.job;
            let record = serde_json::to_vec(&job).expect("plain data with string keys serializes");
            let decoded: Job =
                serde_json::from_slice(&record).expect("the stored record deserializes");
            assert_eq!(decoded, job);
            let uri_format = UriFormat::Stored;
            let json = JobJson {
                job: &job,
                api_version,
                uri_format,
            };
            let json = serde_json::to_value(json).expect("the job serializes to API JSON");
            let context = JobParseContext {
                existing: Some(&job),
                ..context
            };
            let resubmitted =
                job::parse_job(&json, &context).expect("the API JSON is a valid definition");
            let resubmitted = Job {
                // API version 2 always returns an `epsilon`, even if none was set.
                epsilon: job.epsilon.clone(),
                ..resubmitted.job.replacing(&job)
            };
            assert_eq!(resubmitted, job);
        }
    }
}

/// Submits the input as a Metronome job and as a schedule, for a new job and for an existing one.
fn metronome(data: &[u8]) {
    let mut snapshot = ChronosSnapshot {
        view: ChronosView::default(),
        settings: ChronosSettings::default(),
        leader: None,
        now: NOW,
    };
    let context = JobParseContext {
        endpoint: JobEndpoint::Iso8601,
        api_version: ChronosApiVersion::V3,
        existing: None,
        defaults: &JobDefaults::default(),
        calendars: &Calendars::default(),
        now: NOW,
    };
    let body = json!({ "name": "a", "schedule": "@daily", "container": { "image": "busybox" } });
    let existing = job::parse_job(&body, &context).expect("a valid job").job;
    snapshot.view.state.jobs.insert("a".into(), existing.into());
    for (method, path) in [("POST", ""), ("PUT", "/a"), ("PUT", "/a/schedules/default")] {
        let request = http::Request::builder()
            .method(method)
            .uri(format!("/metronome/v1/jobs{path}"))
            .header("content-type", "application/json")
            .body(data.to_vec().into())
            .expect("a valid request");
        if let ChronosApiAction::Respond(response) = api::handle(&snapshot, &request) {
            assert!(response.status().is_client_error(), "{response:?}");
        }
    }
}

/// Parses the first line as a schedule and the rest as its time zone. Checks that due times
/// strictly increase and that the schedule round-trips.
pub fn schedules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (text, zone) = text.split_once('\n').unwrap_or((&text, ""));
    let Ok(mut schedule) = Schedule::parse(text, zone, NOW) else {
        return;
    };
    let upcoming: Vec<Timestamp> = schedule.upcoming_runs(NOW).take(5).collect();
    assert!(
        upcoming.is_sorted_by(|earlier, later| earlier < later),
        "{upcoming:?}"
    );
    let record = serde_json::to_vec(&schedule).expect("plain data with string keys serializes");
    let decoded: Schedule =
        serde_json::from_slice(&record).expect("the stored record deserializes");
    assert_eq!(decoded, schedule);
    let in_one_year = Timestamp(NOW.0 + 365 * 24 * 3_600_000);
    let turn = schedule.take_due_times(in_one_year, &MisfireConfig::default());
    assert!(turn.run.is_none_or(|it| it <= in_one_year), "{turn:?}");
    assert!(
        schedule.next_due().is_none_or(|it| it > in_one_year),
        "{schedule:?}"
    );
}

#[test]
fn replay_corpus() {
    tepui_model::fuzzing::replay("jobs", jobs);
    tepui_model::fuzzing::replay("schedules", schedules);
}
