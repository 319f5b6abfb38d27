//! Handlers that create or update a job (`iso8601`, `dependency`) or preview its runs (`preview`).

use super::{
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response, teams,
};
use crate::{
    command::{ChronosCommand, DefineOptions, WriteMode},
    job::{self, JobEndpoint, JobParseContext, JobValidationError, ParsedJob},
};
use serde_json::{Value, json};
use tepui_framework_machine::Timestamp;

/// Maximum number of upcoming runs in a preview.
const MAX_PREVIEW_RUNS: i32 = 1000;

fn submit_definition(
    request: &ApiRequest<'_>,
    endpoint: JobEndpoint,
    mode: WriteMode,
) -> HandlerResult {
    let options = DefineOptions {
        endpoint,
        api_version: request.api_version(),
        mode,
    };
    request.submit_no_content(ChronosCommand::DefineJob(options, parse_body(request)?))
}

pub(super) fn parse_body(request: &ApiRequest<'_>) -> Result<Value, ChronosApiError> {
    let body = job::parse_json(request.http.body());
    body.map_err(|it| ChronosApiError::bad_request(it.to_string()))
}

/// `POST iso8601` (also `PUT` in Chronos 2.4): creates or replaces a scheduled job.
pub(super) fn define_scheduled(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(request, JobEndpoint::Iso8601, WriteMode::CreateOrReplace)
}

/// `POST dependency`: creates or replaces a dependent job.
pub(super) fn define_dependent(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(request, JobEndpoint::Dependency, WriteMode::CreateOrReplace)
}

/// `PUT dependency`: replaces an existing job with a dependent job.
pub(super) fn replace_dependent(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(request, JobEndpoint::Dependency, WriteMode::Replace)
}

/// Infers the endpoint from the body, for routes that accept both scheduled and dependent jobs.
pub(super) fn infer_endpoint(body: &Value) -> JobEndpoint {
    match body.get("parents") {
        Some(_) => JobEndpoint::Dependency,
        None => JobEndpoint::Iso8601,
    }
}

/// Parses a body into the job that would replace the existing job of that name, if any.
pub(super) fn parse_job(
    request: &ApiRequest<'_>,
    body: &Value,
) -> Result<ParsedJob, JobValidationError> {
    let completed = teams::with_defaults(request.access, body);
    let body = completed.as_ref().unwrap_or(body);
    let name = job::job_name(body).unwrap_or_default();
    let context = JobParseContext {
        endpoint: infer_endpoint(body),
        api_version: request.api_version(),
        existing: request.view().state.jobs.get(&*name).map(|it| &**it),
        defaults: &request.snapshot.settings.defaults,
        calendars: &request.view().state.calendars,
        now: request.snapshot.now,
    };
    let parsed = job::parse_job(body, &context)?;
    Ok(match context.existing {
        Some(old) => ParsedJob {
            job: parsed.job.replacing(old),
            ..parsed
        },
        None => parsed,
    })
}

/// Returns the number of upcoming runs to list: the `count` parameter, or 10 by default.
pub(super) fn preview_count(request: &ApiRequest<'_>) -> Result<usize, ChronosApiError> {
    let count = request.query_int("count", 10)?.clamp(0, MAX_PREVIEW_RUNS);
    Ok(count.unsigned_abs() as usize)
}

/// `POST preview`: returns the next `count` (default 10) runs of the job in the body, and warnings
/// about ignored fields. Nothing is stored.
pub(super) fn preview(request: &ApiRequest<'_>) -> HandlerResult {
    let parsed = parse_job(request, &parse_body(request)?);
    let parsed = parsed.map_err(|it| ChronosApiError::bad_request(it.to_string()))?;
    let schedule = parsed.job.schedule().into_iter();
    let upcoming = schedule.flat_map(|it| it.upcoming_runs(request.snapshot.now));
    let upcoming: Vec<Timestamp> = upcoming.take(preview_count(request)?).collect();
    let notices = parsed.warnings.iter().map(ToString::to_string);
    let notices: Vec<String> = notices.collect();
    Ok(response::ok(&json!({ "runs": upcoming, "notices": notices })).into())
}
