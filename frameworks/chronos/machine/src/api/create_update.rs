//! `iso8601` and `dependency`: a job is to be this from now on. `preview`: when it would run.

use super::{
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
};
use crate::{
    command::{ChronosCommand, DefineOptions, WriteMode},
    job::{self, JobEndpoint, JobParseContext, JobValidationError, ParsedJob},
};
use serde_json::{Value, json};
use tepui_driver_machine::Timestamp;

/// So many coming runs are shown, at most.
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

/// `POST iso8601`, in 2.4 also `PUT`
pub(super) fn define_scheduled(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(request, JobEndpoint::Iso8601, WriteMode::CreateOrReplace)
}

/// `POST dependency`
pub(super) fn define_dependent(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(request, JobEndpoint::Dependency, WriteMode::CreateOrReplace)
}

/// `PUT dependency`
pub(super) fn replace_dependent(request: &ApiRequest<'_>) -> HandlerResult {
    submit_definition(request, JobEndpoint::Dependency, WriteMode::Replace)
}

/// Where a body belongs that does not say it.
pub(super) fn infer_endpoint(body: &Value) -> JobEndpoint {
    match body.get("parents") {
        Some(_) => JobEndpoint::Dependency,
        None => JobEndpoint::Iso8601,
    }
}

/// What a body would be as a job, in the place of the one that is there.
pub(super) fn parse_job(
    request: &ApiRequest<'_>,
    body: &Value,
) -> Result<ParsedJob, JobValidationError> {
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

/// How many coming runs are wanted: 10, unless `count` says otherwise.
pub(super) fn preview_count(request: &ApiRequest<'_>) -> Result<usize, ChronosApiError> {
    let count = request.query_int("count", 10)?.clamp(0, MAX_PREVIEW_RUNS);
    Ok(count.unsigned_abs() as usize)
}

/// `POST preview`: the next runs (`count`, 10) of the job in the body, which is not stored, and what of it would
/// be left out.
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
