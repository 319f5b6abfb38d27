//! Handlers for the version history of a job: listing, diffs and rollback.

use super::{
    error::ChronosApiError,
    request::{ApiRequest, HandlerResult},
    response,
};
use crate::{
    Job,
    command::ChronosCommand,
    job::{ChronosApiVersion, JobJson, UriFormat},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Fields that change as a job runs and are not part of its definition.
const STATUS_FIELDS: [&str; 7] = [
    "successCount",
    "errorCount",
    "lastSuccess",
    "lastError",
    "errorsSinceLastSuccess",
    "disabled",
    "awaitingHandOver",
];

/// `GET job/{name}/versions`: returns the retained versions, newest first, each with its diff in
/// `changed`.
pub(super) fn list(request: &ApiRequest<'_>) -> HandlerResult {
    let (current, name) = (request.job()?, request.path_name());
    let previous = request.view().state.versions_of(&name).rev();
    let definitions: Vec<&Job> = [current]
        .into_iter()
        .chain(previous)
        .map(|it| &**it)
        .collect();
    let versions = definitions.iter().enumerate().map(|(index, job)| {
        let mut version = json!({ "version": job.version.0, "at": job.version });
        // The oldest version has no predecessor to compare with.
        if let Some(before) = definitions.get(index + 1) {
            version["changed"] = diff_fields(before, job).into();
        }
        version
    });
    let versions: Vec<Value> = versions.collect();
    Ok(response::ok(&versions).into())
}

/// Returns the fields that differ, with their old and new values. `null` means that the field is
/// absent.
fn diff_fields(before: &Job, job: &Job) -> Vec<Value> {
    let (before, job) = (definition_fields(before), definition_fields(job));
    let names: BTreeSet<&String> = before.keys().chain(job.keys()).collect();
    let changed_names = names
        .into_iter()
        .filter(|it| before.get(*it) != job.get(*it));
    let to_change = |it: &String| json!({ "field": it, "from": before.get(it), "to": job.get(it) });
    changed_names.map(to_change).collect()
}

/// Returns the job's JSON fields without [`STATUS_FIELDS`].
pub(super) fn definition_fields(job: &Job) -> Map<String, Value> {
    let json = JobJson {
        job,
        api_version: ChronosApiVersion::V3,
        uri_format: UriFormat::Stored,
    };
    match serde_json::to_value(json) {
        Ok(Value::Object(mut fields)) => {
            STATUS_FIELDS.iter().for_each(|it| drop(fields.remove(*it)));
            if job.runs_as_image_user() {
                fields.remove("runAsUser");
            }
            if let Some(schedule) = job.schedule() {
                // Use the schedule as submitted: the serialized one also reflects its progress.
                fields.insert("schedule".into(), schedule.original_expression().into());
            }
            fields
        }
        _ => Map::new(),
    }
}

/// `GET job/{name}/versions/{version}`: returns that version of the definition.
pub(super) fn get(request: &ApiRequest<'_>) -> HandlerResult {
    let (current, id) = (request.job()?, request.path_id("version")?);
    let previous = request.view().state.versions.get(&id);
    let job = previous.or(Some(current).filter(|it| it.version == id.at));
    let job = job.ok_or_else(|| {
        ChronosApiError::bad_request(format!(
            "job '{}' has no version {}; it may have been pruned",
            id.job, id.at.0
        ))
    })?;
    Ok(response::ok(&definition_fields(job)).into())
}

/// `PUT job/{name}/versions/{version}`: rolls the job back to that version.
pub(super) fn restore(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::RestoreVersion(request.path_id("version")?))
}
