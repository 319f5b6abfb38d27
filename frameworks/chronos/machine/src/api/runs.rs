//! Handlers that list, start, retry and stop runs, and that accept reports from tasks.

use super::{
    ChronosSnapshot,
    error::ChronosApiError,
    queue::place_json,
    request::{ApiRequest, HandlerResult},
    response,
    tasks::counts_json,
    types::{
        AttemptJson, AttemptStatusJson, OrUnknown, RunJson, RunOutcomeJson, RunStateJson,
        StartedRunJson, WaitReasonJson,
    },
    ui_stream::run_status,
};
use crate::{
    command::{ChronosCommand, ChronosReply},
    runs::{Attempt, DueTimes, Run, RunCause, RunId, RunOutcome, RunOverrides, RunState},
    state::ChronosView,
    urls,
};
use http::StatusCode;
use serde_json::{Map, Value, json};
use std::cell::LazyCell;
use tepui_framework_machine::storage_quota;

/// `GET job/{name}/runs`: returns the retained runs, newest first, with the place of each queued run
/// and the reason why it is waiting. A due run that the storage quota defers is listed too; it gets
/// its final ID once it is stored.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let job = request.job()?;
    let (view, name) = (request.view(), request.path_name());
    let due = job.schedule().and_then(|it| it.next_due());
    let deferred = due
        .filter(|_| view.quota_blocked_jobs.contains(&name))
        .map(|at| {
            let id = RunId::new(name.clone(), at);
            let run = Run::new(id, RunCause::Schedule(DueTimes::at(at)), None);
            let reason = storage_quota::QUOTA_FULL_MESSAGE.into();
            let mut listed = run_json(request.snapshot, &run);
            listed.waits_for = Some(WaitReasonJson::Role { reason });
            json!(listed)
        });
    let order = LazyCell::new(|| view.queue.order(request.snapshot.now));
    let place_of = |id: &RunId| {
        let role = view.queue.role_of(id)?;
        let queue = order.roles.get(role)?;
        Some(place_json(role, queue, queue.index_of(id)?))
    };
    let runs = view.state.runs_of(&name).rev().map(|run| {
        let mut listed = run_json(request.snapshot, run);
        listed.queue = place_of(&run.id);
        // The conversion to `Value` sorts the keys.
        json!(listed)
    });
    let runs: Vec<Value> = deferred.into_iter().chain(runs).collect();
    Ok(response::ok(&runs).into())
}

pub(super) fn run_json<'a>(snapshot: &'a ChronosSnapshot, run: &'a Run) -> RunJson<'a> {
    let Run {
        id,
        cause,
        flow,
        given,
        is_wanted,
        state,
        stop,
        stamp,
        failures,
        attempts,
        tasks: _,
        chunk_end: _,
    } = run;
    let has_page = snapshot.view.framework_id.is_some() && run.has_started();
    RunJson {
        id: id.to_string(),
        cause: Some(OrUnknown::Known(cause.clone())),
        state: Some(state_json(*state)),
        status: run_status(run).into(),
        waits_for: wait_reason(&snapshot.view, run),
        queue: None,
        index: id.index,
        tasks: counts_json(&snapshot.view, run),
        usage: run.last_attempt().and_then(Attempt::usage),
        attempts: attempts
            .iter()
            .map(|attempt| attempt_json(snapshot, attempt))
            .collect(),
        exit_status: run.last_attempt().and_then(Attempt::exit_status),
        flow: flow.to_string(),
        arguments: given.arguments.as_ref().map(|words| words.join(" ")),
        environment_variables: given.environment_variables.as_slice().into(),
        is_wanted: *is_wanted,
        stop: *stop,
        stamp: *stamp,
        failures: *failures,
        page: has_page.then(|| urls::run_page(&snapshot.settings.webui_url, id)),
    }
}

fn state_json(state: RunState) -> RunStateJson {
    let RunState::Over { at, end } = state else {
        return RunStateJson::Other(json!(state));
    };
    let end = match end {
        RunOutcome::Skipped(reason) => RunOutcomeJson::Skipped(OrUnknown::Known(reason)),
        other => RunOutcomeJson::Other(json!(other)),
    };
    RunStateJson::Over { at, end }
}

fn attempt_json<'a>(snapshot: &ChronosSnapshot, attempt: &'a Attempt) -> AttemptJson<'a> {
    let Attempt {
        task_id,
        number,
        agent_id,
        hostname,
        launched_at,
        started_at,
        last,
        last_lines,
        report,
        processed,
    } = attempt;
    let url = &snapshot.settings.webui_url;
    let framework = snapshot.view.framework_id.as_deref();
    let link = |file| Some(urls::sandbox_file(url, framework?, attempt, file));
    AttemptJson {
        task_id: task_id.into(),
        hostname: hostname.into(),
        launched_at: Some(*launched_at),
        last: last.as_ref().map(|status| AttemptStatusJson {
            message: status.message.as_str().into(),
            state: status.state.as_str_name(),
            since: status.since,
        }),
        last_lines: last_lines.into(),
        number: *number,
        agent_id: agent_id.into(),
        started_at: *started_at,
        report: *report,
        processed: *processed,
        stdout: link("stdout"),
        stderr: link("stderr"),
    }
}

/// Returns why a run is waiting, or `None` if it is not.
pub(super) fn wait_reason<'a>(view: &'a ChronosView, run: &Run) -> Option<WaitReasonJson<'a>> {
    let until = match run.state {
        RunState::Waiting { until } => until,
        // An array that has started may wait for room for further indexes.
        _ => view.queue.role_of(&run.id).map(|_| None)?,
    };
    if let Some(until) = until {
        return Some(WaitReasonJson::Attempt { until });
    }
    let job = &run.id.job;
    let script = view
        .state
        .jobs
        .get(job)
        .and_then(|job| job.submission.as_ref());
    if let Some(dependency) = script.and_then(|script| script.after.first()) {
        let run = dependency.job.clone();
        return Some(WaitReasonJson::Run { run });
    }
    let is_exclusive = view.state.jobs.get(job).is_none_or(|job| !job.concurrent);
    let mut others = view.state.runs_of(job).filter(|other| other.id != run.id);
    let blocking_run =
        others.find(|other| !other.is_finished() && (other.has_started() || other.id < run.id));
    if let Some(blocking_run) =
        blocking_run.filter(|_| is_exclusive && !run.has_started() && run.id.index.is_none())
    {
        let run = blocking_run.id.to_string();
        return Some(WaitReasonJson::Run { run });
    }
    let unplaceable = view.unplaceable.get(&**job).map(String::as_str);
    if let Some(reason) = view.blocked_reason(job).or(unplaceable) {
        let reason = reason.into();
        return Some(WaitReasonJson::Role { reason });
    }
    let mismatch = view.demand.last_mismatch(job);
    Some(WaitReasonJson::Offers {
        reason: mismatch.as_ref().map(|last| last.reason.as_str().into()),
        offers: mismatch.as_ref().map(|last| last.offers),
        at: mismatch.map(|last| last.at),
    })
}

/// `POST job/{name}/runs`: runs a job now and returns the run's ID. `arguments` replaces the job's
/// arguments, and `environmentVariables` adds to its environment.
pub(super) fn create(request: &ApiRequest<'_>) -> HandlerResult {
    let overrides = if request.http.body().is_empty() {
        RunOverrides::default()
    } else {
        request.parse_body()?
    };
    request.submit(
        ChronosCommand::StartRun(request.path_name(), overrides),
        |reply| match reply {
            ChronosReply::Queued(run) => {
                let run = run.to_string();
                response::json(StatusCode::CREATED, &StartedRunJson { run })
            }
            _ => response::no_content(),
        },
    )
}

/// `PUT job/{name}/runs/{run}`: retries an unsuccessful run. `{run}` is the timestamp in its ID.
pub(super) fn retry(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::RetryRun(request.path_id("run")?))
}

/// `DELETE job/{name}/runs/{run}`: kills a run, or cancels it if it has not started.
pub(super) fn stop(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::StopRun(request.path_id("run")?))
}

/// Other fields that a progress report may contain. They are accepted and ignored.
const IGNORED_PROGRESS_FIELDS: [&str; 8] = [
    "taskId",
    "jobName",
    "taskSlaveId",
    "taskStartTs",
    "taskEndTs",
    "taskDuration",
    "taskStatus",
    "numElementsProcessed",
];

/// `POST job/{name}/task/{task}/progress`
pub(super) fn report_progress(request: &ApiRequest<'_>) -> HandlerResult {
    const FIELD: &str = "numAdditionalElementsProcessed";
    let body: Map<String, Value> = request.parse_body()?;
    let is_known = |it: &String| it == FIELD || IGNORED_PROGRESS_FIELDS.contains(&it.as_str());
    if let Some(other) = body.keys().find(|it| !is_known(it)) {
        let message = format!("{other}: unknown field; expected {FIELD}");
        return Err(ChronosApiError::bad_request(message));
    }
    let additional = match body.get(FIELD) {
        None | Some(Value::Null) => 0,
        Some(additional) => additional.as_u64().ok_or_else(|| {
            ChronosApiError::bad_request(format!(
                "{FIELD}: expected a non-negative integer, got {additional}"
            ))
        })?,
    };
    request.submit_no_content(ChronosCommand::ReportProgress {
        job: request.path_name(),
        task_id: request.path_params.get(1).cloned().unwrap_or_default(),
        additional_elements: additional,
    })
}

/// `DELETE task/all`
pub(super) fn cancel_queued(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::CancelQueuedRuns)
}

/// `DELETE task/kill/{name}`
pub(super) fn kill_tasks(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::KillTasks(request.path_name()))
}

/// `PUT task/{id}`: reports the result of an `async` run.
pub(super) fn report_async_result(request: &ApiRequest<'_>) -> HandlerResult {
    let body: Value = request.parse_body()?;
    let Some(status) = body.get("statusCode").and_then(Value::as_i64) else {
        let message = "statusCode: expected an integer (0 for success)";
        return Err(ChronosApiError::bad_request(message));
    };
    request.submit_no_content(ChronosCommand::ReportAsyncResult {
        task_id: request.path_name().to_string(),
        is_success: status == 0,
    })
}

/// `GET /tepui/v1/demand`. Without a leader, the last known demand could be arbitrarily old.
pub(super) fn demand(request: &ApiRequest<'_>) -> HandlerResult {
    if request.snapshot.leader.is_none() {
        let (status, message) = (
            StatusCode::SERVICE_UNAVAILABLE,
            "no leader is currently elected",
        );
        return Err(ChronosApiError::WithMessage(status, message.into()));
    }
    let report = crate::demand::report(request.view(), &request.snapshot.settings);
    Ok(response::ok(&report).into())
}
