//! What a job was before somebody changed it, what is different, and the way back.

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

/// What a job does changes these, and nobody has to.
const STATUS_FIELDS: [&str; 6] = [
    "successCount",
    "errorCount",
    "lastSuccess",
    "lastError",
    "errorsSinceLastSuccess",
    "disabled",
];

/// `GET job/{name}/versions`: the definitions that are remembered, the present one first, each with what it has `changed`.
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
        // Of the oldest one nobody knows what was before.
        if let Some(before) = definitions.get(index + 1) {
            version["changed"] = diff_fields(before, job).into();
        }
        version
    });
    let versions: Vec<Value> = versions.collect();
    Ok(response::ok(&versions).into())
}

/// Fields that are not the same, with what they were and are; `null`: the field is not there.
fn diff_fields(before: &Job, job: &Job) -> Vec<Value> {
    let (before, job) = (definition_fields(before), definition_fields(job));
    let names: BTreeSet<&String> = before.keys().chain(job.keys()).collect();
    let changed_names = names
        .into_iter()
        .filter(|it| before.get(*it) != job.get(*it));
    let to_change = |it: &String| json!({ "field": it, "from": before.get(it), "to": job.get(it) });
    changed_names.map(to_change).collect()
}

/// As clients read them, but for what nobody has defined.
fn definition_fields(job: &Job) -> Map<String, Value> {
    let json = JobJson {
        job,
        api_version: ChronosApiVersion::V3,
        uri_format: UriFormat::Stored,
    };
    match serde_json::to_value(json) {
        Ok(Value::Object(mut fields)) => {
            STATUS_FIELDS.iter().for_each(|it| drop(fields.remove(*it)));
            if let Some(schedule) = job.schedule() {
                // It says how far it has come, too.
                fields.insert("schedule".into(), schedule.original_expression().into());
            }
            fields
        }
        _ => Map::new(),
    }
}

/// `GET job/{name}/versions/{version}`: the job as it was defined then.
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

/// `PUT job/{name}/versions/{version}`: the job is that again from now on.
pub(super) fn restore(request: &ApiRequest<'_>) -> HandlerResult {
    request.submit_no_content(ChronosCommand::RestoreVersion(request.path_id("version")?))
}
