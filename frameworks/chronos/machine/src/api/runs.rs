//! Handlers that list, start, retry and stop runs, and that accept reports from tasks.

use super::{
    ChronosSnapshot,
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
    ui_stream::run_status,
};
use crate::{
    command::{ChronosCommand, ChronosReply},
    graph::JobName,
    runs::{DueTimes, Run, RunCause, RunId, RunOverrides, RunState},
    state::ChronosView,
    urls,
};
use http::StatusCode;
use serde_json::{Map, Value, json};
use tepui_framework_machine::{Timestamp, storage_quota};

/// `GET job/{name}/runs`: returns the retained runs, newest first, with the reason why each queued
/// run is waiting. A due run that the storage quota defers is listed too; it gets its final ID once
/// it is stored.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let job = request.job()?;
    let (view, name) = (request.view(), request.path_name());
    let to_json = |run: &Run| {
        let mut value = run_to_json(view, &name, run);
        add_links(&mut value, run, request.snapshot);
        value
    };
    let due = job.schedule().and_then(|it| it.next_due());
    let deferred = due
        .filter(|_| view.quota_blocked_jobs.contains(&name))
        .map(|at| {
            let id = RunId {
                job: name.clone(),
                at,
            };
            let run = Run::new(id, RunCause::Schedule(DueTimes::at(at)), None);
            let mut value = to_json(&run);
            value["waitsFor"] =
                json!({ "kind": "role", "reason": storage_quota::QUOTA_FULL_MESSAGE });
            value
        });
    let runs = view.state.runs_of(&name).rev();
    let runs = runs.map(|it| to_json(it));
    let runs: Vec<Value> = deferred.into_iter().chain(runs).collect();
    Ok(response::ok(&runs).into())
}

fn run_to_json(view: &ChronosView, job: &JobName, run: &Run) -> Value {
    // Serializing plain data with string keys cannot fail.
    let mut value = serde_json::to_value(run).unwrap_or_default();
    value["status"] = run_status(run).into();
    if let (Some(object), false) = (value.as_object_mut(), run.given.is_empty()) {
        object.remove("given");
        let RunOverrides {
            arguments,
            environment_variables,
        } = &run.given;
        if let Some(arguments) = arguments {
            object.insert("arguments".into(), arguments.join(" ").into());
        }
        if !environment_variables.is_empty() {
            let variables = json!(environment_variables);
            object.insert("environmentVariables".into(), variables);
        }
    }
    let exit_status = run.last_attempt().and_then(|it| it.exit_status());
    if let Some(status) = exit_status {
        value["exitStatus"] = status.into();
    }
    if let RunState::Waiting { until } = run.state {
        value["waitsFor"] = wait_reason(view, job, run, until);
    }
    value
}

/// Adds the URLs of the run's UI page and of each attempt's stdout and stderr.
fn add_links(value: &mut Value, run: &Run, snapshot: &ChronosSnapshot) {
    let url = &snapshot.settings.webui_url;
    let framework = snapshot.view.framework_id.as_deref();
    let Some(framework) = framework.filter(|_| run.has_started()) else {
        return;
    };
    value["page"] = urls::run_page(url, &run.id).into();
    for (number, attempt) in run.attempts.iter().enumerate() {
        for name in ["stdout", "stderr"] {
            value["attempts"][number][name] =
                urls::sandbox_file(url, framework, attempt, name).into();
        }
    }
}

/// Returns why a run is waiting, with details. The kind is `attempt` (retry delay), `run` (another
/// run of the job), `role` (rejected role or storage quota) or `offers`.
fn wait_reason(view: &ChronosView, job: &JobName, run: &Run, until: Option<Timestamp>) -> Value {
    if let Some(until) = until {
        return json!({ "kind": "attempt", "until": until });
    }
    let is_exclusive = view.state.jobs.get(job).is_none_or(|it| !it.concurrent);
    let mut others = view.state.runs_of(job).filter(|it| it.id != run.id);
    let blocking_run = others.find(|it| !it.is_finished() && (it.has_started() || it.id < run.id));
    if let Some(blocking_run) = blocking_run.filter(|_| is_exclusive && !run.has_started()) {
        return json!({ "kind": "run", "run": blocking_run.id });
    }
    if let Some(reason) = view.blocked_reason(job) {
        return json!({ "kind": "role", "reason": reason });
    }
    match view.demand.last_mismatch(job) {
        None => json!({ "kind": "offers" }),
        Some(it) => json!({
            "kind": "offers",
            "reason": it.reason.to_string(),
            "offers": it.offers,
            "at": it.at,
        }),
    }
}

/// `POST job/{name}/runs`: runs a job now and returns the run's ID. `arguments` replaces the job's
/// arguments, and `environmentVariables` adds to its environment.
pub(super) fn create(request: &ApiRequest<'_>) -> HandlerResult {
    let overrides = match request.http.body().is_empty() {
        true => RunOverrides::default(),
        false => request.parse_body()?,
    };
    request.submit(
        ChronosCommand::StartRun(request.path_name(), overrides),
        |reply| match reply {
            ChronosReply::Queued(run) => {
                response::json(StatusCode::CREATED, &json!({ "run": run }))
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
