//! Handlers for Metronome's `/v1/jobs` API, which `dcos job` uses.
//!
//! Metronome jobs are ordinary jobs. Reads show them in Metronome's format (`render`). Writes are
//! translated into a Chronos definition (`translate`) and submitted like any other.

mod render;
mod translate;

use super::{
    ChronosApiAction, create_update,
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response::{self, ChronosResponse},
};
use crate::{
    Job,
    command::{
        ChronosCommand, ChronosRejection, ChronosReply, DefineOptions, OrphanPolicy, WriteMode,
    },
    graph::JobName,
    job::{ChronosApiVersion, FieldIssue},
    runs::{Run, RunCause, RunOverrides},
};
use http::StatusCode;
use serde_json::{Value, json};
use tepui_framework_machine::api::request::encoding_hint;

fn error(status: StatusCode, message: String) -> ChronosApiError {
    ChronosApiError::WithMessage(status, message)
}

fn find_job<'a>(request: &'a ApiRequest<'_>) -> Result<&'a Job, ChronosApiError> {
    let name = request.path_name();
    let job = request.view().state.jobs.get(&name).map(|it| &**it);
    job.ok_or_else(|| error(StatusCode::NOT_FOUND, format!("Job '{name}' not found")))
}

/// Returns the job in the path and its schedule, which must have the ID in the path.
fn find_schedule<'a>(request: &'a ApiRequest<'_>) -> Result<(&'a Job, Value), ChronosApiError> {
    let (job, id) = (find_job(request)?, &request.path_params[1]);
    let schedule = render::schedule(job).filter(|it| it["id"] == **id);
    let message = || format!("Job '{}' has no schedule '{id}'", job.name);
    Ok((
        job,
        schedule.ok_or_else(|| error(StatusCode::NOT_FOUND, message()))?,
    ))
}

fn find_run<'a>(request: &'a ApiRequest<'_>) -> Result<&'a Run, ChronosApiError> {
    let (job, id) = (find_job(request)?, request.path_id("run").ok());
    let run = id.and_then(|it| request.view().state.runs.get(&it));
    let message = || format!("Job '{}' has no run '{}'", job.name, request.path_params[1]);
    run.map(|it| &**it)
        .ok_or_else(|| error(StatusCode::NOT_FOUND, message()))
}

fn active_runs(request: &ApiRequest<'_>, name: &JobName) -> Vec<Value> {
    let runs = request.view().state.runs_of(name);
    runs.filter(|it| !it.is_finished())
        .map(|it| render::run(it))
        .collect()
}

/// Returns a job with the parts that the `embed` parameters ask for.
fn job_with_embeds(request: &ApiRequest<'_>, job: &Job) -> Value {
    let (mut value, name) = (render::job(job), JobName::from(job.name.as_str()));
    let embeds = |part: &str| request.query.values("embed").any(|value| value == part);
    if embeds("schedules") {
        value["schedules"] = render::schedule(job).into_iter().collect();
    }
    if embeds("activeRuns") {
        // The CLI shows a job as running whenever the field is present.
        let runs = active_runs(request, &name);
        if !runs.is_empty() {
            value["activeRuns"] = runs.into();
        }
    }
    if embeds("history") {
        let runs = request.view().state.runs_of(&name).map(|it| &**it);
        value["history"] = render::history(job, runs);
    }
    if embeds("historySummary") {
        value["historySummary"] = render::history_summary(job);
    }
    value
}

/// Submits a command. A rejection is a 422, because the CLI hides the message of a 400 or 409.
fn submit(
    command: ChronosCommand,
    to_response: impl FnOnce(ChronosReply) -> ChronosResponse + Send + 'static,
) -> HandlerResult {
    let to_response = move |reply| match reply {
        ChronosReply::Rejected(
            ChronosRejection::Invalid(message) | ChronosRejection::Conflict(message),
        ) => error(StatusCode::UNPROCESSABLE_ENTITY, message).into_response(false),
        ChronosReply::Rejected(rejection) => ChronosApiError::from(rejection).into_response(false),
        reply => to_response(reply),
    };
    Ok(ChronosApiAction::Submit(command, Box::new(to_response)))
}

/// Validates and submits a Chronos definition. `respond` builds the response from the new job.
fn define(
    request: &ApiRequest<'_>,
    definition: Value,
    mode: WriteMode,
    respond: impl FnOnce(&Job) -> ChronosResponse,
) -> HandlerResult {
    let parsed = create_update::parse_job(request, &definition);
    let response = respond(&parsed.map_err(translate::to_metronome_issue)?.job);
    let options = DefineOptions {
        endpoint: create_update::infer_endpoint(&definition),
        api_version: ChronosApiVersion::V3,
        mode,
    };
    submit(ChronosCommand::DefineJob(options, definition), |_| response)
}

/// Parses the body, which must have the ID `expected` if that is given.
fn parse_body(request: &ApiRequest<'_>, expected: Option<&str>) -> Result<Value, FieldIssue> {
    if let Some(hint) = encoding_hint(request.http.body()) {
        return Err(FieldIssue::new("/", hint));
    }
    let body: Value = serde_json::from_slice(request.http.body())
        .map_err(|it| FieldIssue::new("/", format!("is not valid JSON: {it}")))?;
    match expected {
        Some(id) if body["id"] != id => Err(FieldIssue::new(
            "/id",
            format!("must be '{id}', as in the path"),
        )),
        _ => Ok(body),
    }
}

/// `GET jobs`
pub(super) fn list_jobs(request: &ApiRequest<'_>) -> HandlerResult {
    let jobs = request.view().state.jobs.values();
    let jobs: Vec<Value> = jobs.map(|it| job_with_embeds(request, it)).collect();
    Ok(response::ok(&jobs).into())
}

/// `GET jobs/{name}`
pub(super) fn get_job(request: &ApiRequest<'_>) -> HandlerResult {
    Ok(response::ok(&job_with_embeds(request, find_job(request)?)).into())
}

/// `POST jobs`: creates a job that runs only on demand.
pub(super) fn create_job(request: &ApiRequest<'_>) -> HandlerResult {
    let body = parse_body(request, None)?;
    if let Some(name) = body["id"]
        .as_str()
        .filter(|it| request.view().state.jobs.contains_key(*it))
    {
        return Err(error(
            StatusCode::CONFLICT,
            format!("Job '{name}' already exists"),
        ));
    }
    let definition = translate::job(&body, None, request.snapshot.now)?;
    define(request, definition, WriteMode::Create, |it| {
        response::json(StatusCode::CREATED, &render::job(it))
    })
}

/// `PUT jobs/{name}`: replaces a job, but not its schedule.
pub(super) fn update_job(request: &ApiRequest<'_>) -> HandlerResult {
    let job = find_job(request)?;
    let body = parse_body(request, Some(&job.name))?;
    let definition = translate::job(&body, Some(job), request.snapshot.now)?;
    define(
        request,
        definition,
        WriteMode::ReplaceKeepingCounters,
        |it| response::ok(&render::job(it)),
    )
}

/// `DELETE jobs/{name}`: deletes a job that no other job depends on.
pub(super) fn delete_job(request: &ApiRequest<'_>) -> HandlerResult {
    find_job(request)?;
    let name = request.path_name();
    let may_stop_runs = request.query_value("stopCurrentJobRuns") == Some("true");
    if !may_stop_runs && !active_runs(request, &name).is_empty() {
        let message =
            format!("Job '{name}' has active runs; set stopCurrentJobRuns=true to stop them");
        return Err(error(StatusCode::CONFLICT, message));
    }
    submit(
        ChronosCommand::DeleteJob(name, OrphanPolicy::Reject),
        |_| response::empty(StatusCode::OK),
    )
}

/// `GET jobs/{name}/schedules`
pub(super) fn list_schedules(request: &ApiRequest<'_>) -> HandlerResult {
    Ok(response::ok(render::schedule(find_job(request)?).as_slice()).into())
}

/// `GET jobs/{name}/schedules/{schedule}`
pub(super) fn get_schedule(request: &ApiRequest<'_>) -> HandlerResult {
    Ok(response::ok(&find_schedule(request)?.1).into())
}

/// `POST jobs/{name}/schedules`
pub(super) fn create_schedule(request: &ApiRequest<'_>) -> HandlerResult {
    let job = find_job(request)?;
    let obstacle = match render::schedule(job) {
        Some(it) => Some(format!(
            "the schedule {}, and a job can have only one; update or remove it",
            it["id"]
        )),
        None if job.schedule().is_none() => {
            Some("parents, so it cannot have a schedule".to_owned())
        }
        None => None,
    };
    if let Some(obstacle) = obstacle {
        let message = format!("Job '{}' has {obstacle}", job.name);
        return Err(error(StatusCode::UNPROCESSABLE_ENTITY, message));
    }
    let definition = translate::schedule(&parse_body(request, None)?, job, request.snapshot.now)?;
    define(
        request,
        definition,
        WriteMode::ReplaceKeepingCounters,
        |it| response::json(StatusCode::CREATED, &render::schedule(it)),
    )
}

/// `PUT jobs/{name}/schedules/{schedule}`
pub(super) fn update_schedule(request: &ApiRequest<'_>) -> HandlerResult {
    let (job, schedule) = find_schedule(request)?;
    let body = parse_body(request, schedule["id"].as_str())?;
    let definition = translate::schedule(&body, job, request.snapshot.now)?;
    define(
        request,
        definition,
        WriteMode::ReplaceKeepingCounters,
        |it| response::ok(&render::schedule(it)),
    )
}

/// `DELETE jobs/{name}/schedules/{schedule}`
pub(super) fn delete_schedule(request: &ApiRequest<'_>) -> HandlerResult {
    let definition = translate::without_schedule(find_schedule(request)?.0, request.snapshot.now);
    define(
        request,
        definition,
        WriteMode::ReplaceKeepingCounters,
        |_| response::empty(StatusCode::OK),
    )
}

/// `GET jobs/{name}/runs`: returns the unfinished runs.
pub(super) fn list_runs(request: &ApiRequest<'_>) -> HandlerResult {
    find_job(request)?;
    Ok(response::ok(&active_runs(request, &request.path_name())).into())
}

/// `GET jobs/{name}/runs/{run}`
pub(super) fn get_run(request: &ApiRequest<'_>) -> HandlerResult {
    Ok(response::ok(&render::run(find_run(request)?)).into())
}

/// `POST jobs/{name}/runs`
pub(super) fn start_run(request: &ApiRequest<'_>) -> HandlerResult {
    find_job(request)?;
    if !request.http.body().is_empty() && parse_body(request, None)? != json!({}) {
        let message = "a run cannot override the job's settings; send no body";
        return Err(FieldIssue::new("/", message).into());
    }
    let command = ChronosCommand::StartRun(request.path_name(), RunOverrides::default());
    submit(command, |reply| match reply {
        ChronosReply::Queued(id) => response::json(
            StatusCode::CREATED,
            &render::run(&Run::new(id, RunCause::Manual, None)),
        ),
        _ => response::no_content(),
    })
}

/// `POST jobs/{name}/runs/{run}/actions/stop`
pub(super) fn stop_run(request: &ApiRequest<'_>) -> HandlerResult {
    let command = ChronosCommand::StopRun(find_run(request)?.id.clone());
    submit(command, |_| response::empty(StatusCode::OK))
}
