//! What a job was before somebody changed it, what is different, and the way back.

use super::{
    response,
    request::{Call, Outcome},
    error::Error,
};
use crate::{
    Job,
    command::Ask,
    job::{Dialect, Shown, Uris},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// What a job does changes these, and nobody has to.
const COUNTERS: [&str; 6] = [
    "successCount",
    "errorCount",
    "lastSuccess",
    "lastError",
    "errorsSinceLastSuccess",
    "disabled",
];

/// `GET job/{name}/versions`: the definitions that are remembered, the present one first, each with what it has `changed`.
pub(super) fn list(call: &Call<'_>) -> Outcome {
    let (present, name) = (call.job()?, call.name());
    let former = call.view().state.versions_of(&name).rev();
    let all: Vec<&Job> = [present]
        .into_iter()
        .chain(former)
        .map(|it| &**it)
        .collect();
    let versions = all.iter().enumerate().map(|(at, job)| {
        let mut version = json!({ "version": job.version.0, "at": job.version });
        // Of the oldest one nobody knows what was before.
        if let Some(before) = all.get(at + 1) {
            version["changed"] = changed(before, job).into();
        }
        version
    });
    let versions: Vec<Value> = versions.collect();
    Ok(response::ok(&versions).into())
}

/// Fields that are not the same, with what they were and are; `null`: the field is not there.
fn changed(before: &Job, job: &Job) -> Vec<Value> {
    let (before, job) = (fields(before), fields(job));
    let names: BTreeSet<&String> = before.keys().chain(job.keys()).collect();
    let differing = names
        .into_iter()
        .filter(|it| before.get(*it) != job.get(*it));
    let one = |it: &String| json!({ "field": it, "from": before.get(it), "to": job.get(it) });
    differing.map(one).collect()
}

/// As clients read them, but for what nobody has defined.
fn fields(job: &Job) -> Map<String, Value> {
    let shown = Shown {
        job,
        dialect: Dialect::V3,
        uris: Uris::Stored,
    };
    match serde_json::to_value(shown) {
        Ok(Value::Object(mut fields)) => {
            COUNTERS.iter().for_each(|it| drop(fields.remove(*it)));
            if let Some(schedule) = job.schedule() {
                // It says how far it has come, too.
                fields.insert("schedule".into(), schedule.written().into());
            }
            fields
        }
        _ => Map::new(),
    }
}

/// `GET job/{name}/versions/{version}`: the job as it was defined then.
pub(super) fn show(call: &Call<'_>) -> Outcome {
    let (present, id) = (call.job()?, call.stamped("version")?);
    let former = call.view().state.versions.get(&id);
    let job = former.or(Some(present).filter(|it| it.version == id.at));
    let job = job.ok_or_else(|| {
        Error::invalid(format!(
            "'{}' has no version {} (any more)",
            id.job, id.at.0
        ))
    })?;
    Ok(response::ok(&fields(job)).into())
}

/// `PUT job/{name}/versions/{version}`: the job is that again from now on.
pub(super) fn restore(call: &Call<'_>) -> Outcome {
    call.order(Ask::Restore(call.stamped("version")?))
}
