//! Tepui-specific endpoints for the web UI, under `/tepui/v1/`. The list of all jobs is served by
//! `ui_stream`.

use super::{
    create_update,
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response, teams,
    types::{FieldErrorsJson, NextRunsJson, PreviewJson},
    ui_stream::run_status,
    versions,
};
use crate::{
    Job, Schedule,
    command::{ChronosCommand, DefineOptions, WriteMode},
    graph::JobName,
    job::{self, FieldIssue, JobValidationError, ParsedJob},
    runs::{Run, RunCause, RunState},
    schedule::SearchBudget,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_framework_machine::{Timestamp, api::ui_stream::epoch_seconds};

/// Maximum number of jobs in one timeline request.
const MAX_TIMELINE_JOBS: usize = 100;
/// Upcoming runs are thinned out to about this many per job; more markers would overlap.
const MAX_TIMELINE_MARKERS: u32 = 200;

/// A run on the timeline. Times are in seconds since the epoch.
#[derive(Serialize)]
struct TimelineRun {
    /// The timestamp in the run's ID, in milliseconds.
    run: i64,
    state: &'static str,
    /// When the run was due to start.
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

/// `GET coming/{name}`: returns the next `count` (default 10) due times of a job, formatted in its
/// time zone.
pub(super) fn next_runs(request: &ApiRequest<'_>) -> HandlerResult {
    let runs = format_next_runs(
        request.job()?,
        request.snapshot.now,
        create_update::preview_count(request)?,
    );
    Ok(response::ok(&NextRunsJson { runs }).into())
}

fn format_next_runs(job: &Job, now: Timestamp, count: usize) -> Vec<String> {
    let schedule = job.schedule().into_iter();
    let times = schedule.flat_map(|it| it.upcoming_runs(now).map(|at| it.zone().format(at)));
    times.take(count).collect()
}

/// `GET timeline`: returns the past and upcoming runs of the jobs in the repeated `job` parameter,
/// between `from` and `to` (seconds since the epoch).
pub(super) fn timeline(request: &ApiRequest<'_>) -> HandlerResult {
    let mut names: Vec<JobName> = request.query.values("job").map(JobName::from).collect();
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
    // All jobs share one search budget. A schedule may have thousands of excluded days between two
    // runs, and a finite schedule has to be iterated run by run.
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
        // An overdue run is still waiting to start, so it is shown at `now`.
        let upcoming = schedule.map(|it| sample_due_times(it, now, (from, to), steps));
        let upcoming = upcoming.unwrap_or_default().into_iter().map(epoch_seconds);
        let upcoming: Vec<f64> = upcoming.collect();
        Some(json!({ "name": name, "runs": runs, "coming": upcoming }))
    });
    let lanes: Vec<Value> = lanes.collect();
    Ok(response::ok(&json!({ "jobs": lanes, "at": epoch_seconds(now) })).into())
}

/// Parses a query parameter in seconds since the epoch.
fn query_timestamp(request: &ApiRequest<'_>, name: &str) -> Result<Timestamp, ChronosApiError> {
    let text = request.query_value(name).unwrap_or_default();
    let seconds: i64 = text.parse().map_err(|_| {
        let text = format!("{name}: expected seconds since the epoch, got '{text}'");
        ChronosApiError::bad_request(text)
    })?;
    Ok(Timestamp(seconds.saturating_mul(1000)))
}

/// Returns the upcoming due times between `from` and `to`, omitting those whose markers would
/// overlap the previous one. Stops early when the `steps` budget runs out.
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
        // An unlimited schedule can jump straight to `from`, however far away it is.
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
            // The search is exclusive, so start 1 ms early to include a run exactly `min_gap`
            // later.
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

/// `POST job`: creates a job. Fails with 409 if it exists.
pub(super) fn create(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(
        request,
        create_update::parse_body(request)?,
        WriteMode::Create,
    )
}

/// `PUT job/{name}`: replaces the definition of a job and keeps its counters. With
/// `apply=true`, the update is declarative: see [`Job::applied_to`].
pub(super) fn replace(request: &ApiRequest<'_>) -> HandlerResult {
    let (body, name) = (create_update::parse_body(request)?, request.path_name());
    if job::job_name(&body).as_deref() != Some(&*name) {
        let message = format!("name: expected '{name}'; a job cannot be renamed");
        return Err(ChronosApiError::bad_request(message));
    }
    let mode = if is_apply(request) {
        WriteMode::Apply
    } else {
        WriteMode::ReplaceKeepingCounters
    };
    submit_definition(request, body, mode)
}

fn is_apply(request: &ApiRequest<'_>) -> bool {
    request.query_value("apply") == Some("true")
}

/// `PUT parent-successes/{name}`: sets how often each parent has succeeded, from a body such as
/// `{"extract": 1}`.
pub(super) fn set_parent_successes(request: &ApiRequest<'_>) -> HandlerResult {
    let command = ChronosCommand::SetParentSuccesses(request.path_name(), request.parse_body()?);
    request.submit_no_content(command)
}

/// `PUT disabled/{name}`: disables the automatic runs of a job.
pub(super) fn disable(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::SetDisabled(request.path_name(), true))
}

/// `DELETE disabled/{name}`: enables the automatic runs of a job.
pub(super) fn enable(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::SetDisabled(request.path_name(), false))
}

const ARRAY_IN_PROGRESS: &str = "a run is in progress, and its indexes that have not started will use the new definition; kill the run first if all must use the same";

/// `POST preview`: returns the next `count` (default 10) due times of the job in the body, and
/// errors or warnings by field. Nothing is stored. With `apply=true`, the response for an existing
/// job also has its `current` and its `updated` definition.
pub(super) fn preview(request: &ApiRequest<'_>) -> HandlerResult {
    let body = create_update::parse_body(request)?;
    let count = create_update::preview_count(request)?;
    let mut preview = PreviewJson::default();
    match create_update::parse_job(request, &body) {
        Ok(ParsedJob { mut job, warnings }) => {
            if is_apply(request) {
                teams::require_deployer(request.access, &job.name)?;
                teams::check_job(request.access, &job)?;
            }
            preview.notices = Some(to_field_errors(&warnings));
            let old = request.view().state.jobs.get(job.name.as_str());
            if let Some(old) = old.filter(|_| is_apply(request)) {
                job = job.applied_to(old, &body);
                preview.current = Some(comparable_fields(old));
                preview.updated = Some(comparable_fields(&job));
                let name = job.name.as_str().into();
                let mut runs = request.view().state.runs_of(&name);
                let is_running = runs.any(|run| run.has_started() && !run.is_finished());
                if is_running && old.array.is_some() && preview.current != preview.updated {
                    preview
                        .notices
                        .get_or_insert_default()
                        .push(super::types::FieldErrorsJson {
                            errors: vec![ARRAY_IN_PROGRESS.to_owned()],
                            path: "/array".to_owned(),
                        });
                }
            }
            preview.runs = Some(format_next_runs(&job, request.snapshot.now, count));
        }
        Err(JobValidationError(errors)) => preview.faults = Some(to_field_errors(&errors)),
    }
    Ok(response::ok(&preview).into())
}

/// Returns the fields that an update can change, with defaults filled in.
fn comparable_fields(job: &Job) -> Value {
    let mut fields = Value::Object(versions::definition_fields(job));
    fields["disabled"] = job.disabled.into();
    fields["awaitingHandOver"] = job.awaiting_hand_over.into();
    fields
}

/// Formats field errors as Marathon does, with paths such as `/container/volumes(0)/mode`.
fn to_field_errors(errors: &[FieldIssue]) -> Vec<FieldErrorsJson> {
    let to_json = |error: &FieldIssue| {
        let path = error.field.replace('.', "/");
        let path = path.replace('[', "(").replace(']', ")");
        FieldErrorsJson {
            path: format!("/{path}"),
            errors: vec![error.message.clone()],
        }
    };
    errors.iter().map(to_json).collect()
}
