//! What pages ask of single jobs beside Chronos' API, below `/tepui/v1/`. All jobs together are told by `browse`.

use super::{
    create_update,
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
    ui_stream::{epoch_seconds, run_status},
};
use crate::{
    Job, Schedule,
    command::{ChronosCommand, DefineOptions, WriteMode},
    graph::JobName,
    job::{self, FieldIssue, JobValidationError},
    runs::{Run, RunCause, RunState},
    schedule::SearchBudget,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_driver_machine::Timestamp;

/// Jobs that are shown on one timeline.
const MAX_TIMELINE_JOBS: usize = 100;
/// Runs that come are left out where more than these would be in one lane: they would lie on each other.
const MAX_TIMELINE_MARKERS: u32 = 200;

/// A run on a timeline, in seconds since the epoch.
#[derive(Serialize)]
struct TimelineRun {
    /// The time in its id.
    run: i64,
    state: &'static str,
    /// When it should have begun.
    due: f64,
    /// When its first task was launched.
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<f64>,
}

impl TimelineRun {
    fn from_run(run: &Run) -> TimelineRun {
        let due = match run.cause {
            RunCause::Schedule(due) => due.last,
            _ => run.created_at(),
        };
        let end = match run.state {
            RunState::Over { at, .. } => Some(at),
            _ => None,
        };
        TimelineRun {
            run: run.id.at.0,
            state: run_status(run),
            due: epoch_seconds(due),
            start: run.attempts.first().map(|it| epoch_seconds(it.launched_at)),
            end: end.map(epoch_seconds),
        }
    }
}

/// `GET coming/{name}`: when a job is due next (`count`, 10), as the clock of its zone shows it.
pub(super) fn next_runs(request: &ApiRequest<'_>) -> HandlerResult {
    let runs = format_next_runs(
        request.job()?,
        request.snapshot.now,
        create_update::preview_count(request)?,
    );
    Ok(response::ok(&json!({ "runs": runs })).into())
}

fn format_next_runs(job: &Job, now: Timestamp, count: usize) -> Vec<String> {
    let schedule = job.schedule().into_iter();
    let times = schedule.flat_map(|it| it.upcoming_runs(now).map(|at| it.zone().format(at)));
    times.take(count).collect()
}

/// `GET timeline`: runs of some jobs (`job`, for each) between two moments (`from` and `to`, seconds since the
/// epoch), and those that come.
pub(super) fn timeline(request: &ApiRequest<'_>) -> HandlerResult {
    let job_params = request.query.iter().filter(|(it, _)| it == "job");
    let mut names: Vec<JobName> = job_params.map(|(_, name)| name.as_str().into()).collect();
    let mut seen = BTreeSet::new();
    names.retain(|it| seen.insert(it.clone()));
    if names.len() > MAX_TIMELINE_JOBS {
        return Err(ChronosApiError::bad_request(format!(
            "job: expected at most {MAX_TIMELINE_JOBS} jobs"
        )));
    }
    let (from, to) = (
        query_timestamp(request, "from")?,
        query_timestamp(request, "to")?,
    );
    if to <= from {
        return Err(ChronosApiError::bad_request(
            "to: expected a time later than 'from'",
        ));
    }
    let now = request.snapshot.now;
    let state = &request.view().state;
    // However many lanes there are. Some have thousands of excluded days between two runs, and of a schedule that ends all
    // runs have to be walked through.
    let steps = SearchBudget::PER_REQUEST.split_among(names.len());
    let lanes = names.iter().filter_map(|name| {
        let job = state.jobs.get(name)?;
        let timeline_runs = state.runs_of(name).map(|it| TimelineRun::from_run(it));
        let is_in_range = |it: &TimelineRun| {
            it.due <= epoch_seconds(to)
                && it.end.unwrap_or_else(|| epoch_seconds(now)) >= epoch_seconds(from)
        };
        let runs: Vec<TimelineRun> = timeline_runs.filter(is_in_range).collect();
        let schedule = job.schedule().filter(|_| !job.disabled);
        // One that is due already waits for its turn.
        let upcoming = schedule.map(|it| sample_due_times(it, now, (from, to), steps));
        let upcoming = upcoming.unwrap_or_default().into_iter().map(epoch_seconds);
        let upcoming: Vec<f64> = upcoming.collect();
        Some(json!({ "name": name, "runs": runs, "coming": upcoming }))
    });
    let lanes: Vec<Value> = lanes.collect();
    Ok(response::ok(&json!({ "jobs": lanes, "at": epoch_seconds(now) })).into())
}

/// A parameter that is a moment.
fn query_timestamp(request: &ApiRequest<'_>, name: &str) -> Result<Timestamp, ChronosApiError> {
    let text = request.query_value(name).unwrap_or_default();
    let seconds: i64 = text.parse().map_err(|_| {
        let text = format!("{name}: expected seconds since the epoch, got '{text}'");
        ChronosApiError::bad_request(text)
    })?;
    Ok(Timestamp(seconds.saturating_mul(1000)))
}

/// The runs that come between two moments, without those that would lie on the one before, and as far as they are found
/// in so many steps.
fn sample_due_times(
    schedule: &Schedule,
    now: Timestamp,
    (from, to): (Timestamp, Timestamp),
    mut steps: SearchBudget,
) -> Vec<Timestamp> {
    let min_gap = to.since(from) / MAX_TIMELINE_MARKERS;
    let mut sampled: Vec<Timestamp> = Vec::new();
    let mut remaining = schedule.remaining_runs();
    let mut next = schedule.next_due_within(&mut steps).map(|it| it.max(now));
    if remaining.is_none() && next.is_some_and(|it| it < from) {
        // However far away that is, it is found at once.
        next = schedule.next_after_within(Timestamp(from.0.saturating_sub(1)), &mut steps);
    }
    while let Some(at) = next.filter(|it| *it <= to && remaining != Some(0)) {
        let last = sampled.last();
        if at >= from && last.is_none_or(|last| at.since(*last) >= min_gap) {
            sampled.push(at);
        }
        let after = match &mut remaining {
            Some(remaining) => {
                *remaining -= 1;
                at
            }
            // It is looked for behind a moment, and may be at this one.
            None => Timestamp(at.after(min_gap).0 - 1).max(at),
        };
        next = schedule.next_after_within(after, &mut steps);
    }
    sampled
}

fn submit_definition(request: &ApiRequest<'_>, body: Value, mode: WriteMode) -> HandlerResult {
    let options = DefineOptions {
        endpoint: create_update::infer_endpoint(&body),
        api_version: request.api_version(),
        mode,
    };
    request.submit_no_content(ChronosCommand::DefineJob(options, body))
}

/// `POST job`: a new job. One that is there already is left as it is.
pub(super) fn create(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(
        request,
        create_update::parse_body(request)?,
        WriteMode::Create,
    )
}

/// `PUT job/{name}`: a job is to be this, and what it has done stays.
pub(super) fn replace(request: &ApiRequest<'_>) -> HandlerResult {
    let (body, name) = (create_update::parse_body(request)?, request.path_name());
    if job::job_name(&body).as_deref() != Some(&*name) {
        let message = format!("name: expected '{name}'; a job cannot be renamed");
        return Err(ChronosApiError::bad_request(message));
    }
    submit_definition(request, body, WriteMode::ReplaceKeepingCounters)
}

/// `PUT disabled/{name}`: a job does not run by itself any more.
pub(super) fn disable(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::SetDisabled(request.path_name(), true))
}

/// `DELETE disabled/{name}`: it does again.
pub(super) fn enable(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::SetDisabled(request.path_name(), false))
}

/// `POST preview`: when the job in the body is due next (`count`, 10), and by field what is wrong in it, or is left
/// out. Nothing is stored.
pub(super) fn preview(request: &ApiRequest<'_>) -> HandlerResult {
    let body = create_update::parse_body(request)?;
    let count = create_update::preview_count(request)?;
    let preview = match create_update::parse_job(request, &body) {
        Ok(parsed) => json!({
            "runs": format_next_runs(&parsed.job, request.snapshot.now, count),
            "notices": to_field_errors(&parsed.warnings),
        }),
        Err(JobValidationError(errors)) => json!({ "faults": to_field_errors(&errors) }),
    };
    Ok(response::ok(&preview).into())
}

/// As Marathon tells of fields: `/container/volumes(0)/mode`.
fn to_field_errors(errors: &[FieldIssue]) -> Vec<Value> {
    let to_json = |error: &FieldIssue| {
        let path = error.field.replace('.', "/");
        let path = path.replace('[', "(").replace(']', ")");
        json!({ "path": format!("/{path}"), "errors": [error.message] })
    };
    errors.iter().map(to_json).collect()
}
