//! Handlers for `jobs` and `job`: job definitions and their status.

use super::{
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
};
use crate::{
    Job,
    command::{ChronosCommand, ChronosReply, OrphanPolicy},
    graph::JobName,
    job::{JobJson, UriFormat},
    runs::RunOverrides,
    state::ChronosView,
};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_framework_machine::Timestamp;

/// Returns the result of the job's last run: `success`, `failure`, or `fresh` if it has neither.
pub(super) fn last_run_status(job: &Job) -> &'static str {
    // Clients can send any string as a time. An unparsable one counts as the epoch, so it is older
    // than the others.
    let parse_time = |text: &str| match text {
        "" => None,
        text => Some(text.parse::<Timestamp>().unwrap_or_default()),
    };
    match (
        parse_time(&job.tally.last_success),
        parse_time(&job.tally.last_error),
    ) {
        (None, None) => "fresh",
        (success, error) if success > error => "success",
        _ => "failure",
    }
}

/// Returns the job's current activity, such as `idle`, `queued` or `2 running`.
pub(super) fn activity(view: &ChronosView, job: &JobName) -> String {
    let activity = view.activity.get(job).copied();
    activity.unwrap_or_default().to_string()
}

fn to_json<'a>(request: &ApiRequest<'_>, job: &'a Job, uri_format: UriFormat) -> JobJson<'a> {
    JobJson {
        job,
        api_version: request.api_version(),
        uri_format,
    }
}

/// `GET jobs`
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let jobs = request.view().state.jobs.values();
    let jobs: Vec<JobJson<'_>> = jobs
        .map(|it| to_json(request, it, UriFormat::Filled))
        .collect();
    Ok(response::ok(&jobs).into())
}

/// `GET jobs/search`: searches names and commands for a substring, ignoring case.
pub(super) fn search(request: &ApiRequest<'_>) -> HandlerResult {
    let search_term = |name: &str| {
        let value = request.query_value(name).filter(|it| !it.is_empty());
        value.map(str::to_lowercase)
    };
    let (name, command, any) = (
        search_term("name"),
        search_term("command"),
        search_term("any"),
    );
    let (limit, offset) = (
        request.query_int("limit", 10)?,
        request.query_int("offset", 0)?,
    );
    let contains_term = |text: &str, term: &Option<String>| {
        term.as_ref()
            .is_some_and(|it| text.to_lowercase().contains(it))
    };
    let is_match = |job: &&Arc<Job>| {
        let matches_both = (name.is_none() || contains_term(&job.name, &name))
            && (command.is_none() || contains_term(&job.command, &command));
        // `any` only adds matches. Without `name` or `command`, every job matches.
        matches_both || contains_term(&job.name, &any) || contains_term(&job.command, &any)
    };
    // A negative offset reduces the limit.
    let end = usize::try_from(offset.saturating_add(limit)).unwrap_or(0);
    let start = usize::try_from(offset).unwrap_or(0);
    let jobs = request.view().state.jobs.values().filter(is_match);
    let page = jobs.take(end).skip(start);
    let page: Vec<JobJson<'_>> = page
        .map(|it| to_json(request, it, UriFormat::Stored))
        .collect();
    Ok(response::ok(&page).into())
}

/// `GET jobs/summary`
pub(super) fn summary(request: &ApiRequest<'_>) -> HandlerResult {
    let jobs = request.view().state.jobs.iter().map(|(name, job)| {
        let schedule = job.schedule().map(|it| it.current_expression());
        json!({
            "name": job.name,
            "status": last_run_status(job),
            "state": activity(request.view(), name),
            "schedule": schedule.unwrap_or_default(),
            "parents": job.parents(),
            "disabled": job.disabled,
        })
    });
    let jobs: Vec<Value> = jobs.collect();
    Ok(response::ok(&json!({ "jobs": jobs })).into())
}

/// `GET job/{name}`
pub(super) fn get(request: &ApiRequest<'_>) -> HandlerResult {
    Ok(response::ok(&to_json(request, request.job()?, UriFormat::Stored)).into())
}

/// `DELETE job/{name}`: deletes a job. With `children=refuse` the request is rejected if the job
/// has children; with `children=detach` they only lose this parent.
pub(super) fn delete(request: &ApiRequest<'_>) -> HandlerResult {
    let orphan_policy = match request.query_value("children") {
        None | Some("inherit") => OrphanPolicy::Inherit,
        Some("detach") => OrphanPolicy::Detach,
        Some("refuse") => OrphanPolicy::Reject,
        Some(other) => {
            let message = format!("children: expected inherit, detach or refuse, got '{other}'");
            return Err(ChronosApiError::bad_request(message));
        }
    };
    request.submit_no_content(ChronosCommand::DeleteJob(
        request.path_name(),
        orphan_policy,
    ))
}

/// `PUT job/{name}`: runs the job now.
pub(super) fn start(request: &ApiRequest<'_>) -> HandlerResult {
    let arguments = request.query_value("arguments");
    let arguments = arguments.filter(|it| !it.trim().is_empty());
    let overrides = RunOverrides {
        arguments: arguments.map(|it| vec![it.to_owned()]),
        ..RunOverrides::default()
    };
    request.submit_no_content(ChronosCommand::StartRun(request.path_name(), overrides))
}

/// `PUT job/success/{name}`
pub(super) fn mark_successful(request: &ApiRequest<'_>) -> HandlerResult {
    let name = request.path_name();
    request.submit(ChronosCommand::MarkSuccessful(name.clone()), move |reply| {
        let is_done = reply == ChronosReply::Done;
        response::text_as_json(format!("marked job {name} as successful: {is_done}"))
    })
}

/// `GET leader`
pub(super) fn leader(request: &ApiRequest<'_>) -> HandlerResult {
    let leader = request.snapshot.leader.as_deref().unwrap_or_default();
    Ok(response::ok(&json!({ "leader": leader })).into())
}
