//! `jobs` and `job`: what is defined, and how it goes.

use super::{
    response,
    request::{Call, Outcome},
    error::Error,
};
use crate::{
    Job,
    command::{Ask, Orphans, Reply},
    graph::JobName,
    job::{Shown, Uris},
    runs::Given,
    state::View,
};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// How the last run of a job has ended.
pub(super) fn status(job: &Job) -> &'static str {
    // Clients can send any text for a time; one that is none is older than all others.
    let time = |text: &str| match text {
        "" => None,
        text => Some(text.parse::<Timestamp>().unwrap_or_default()),
    };
    match (time(&job.tally.last_success), time(&job.tally.last_error)) {
        (None, None) => "fresh",
        (success, error) if success > error => "success",
        _ => "failure",
    }
}

/// What a job does right now.
pub(super) fn activity(view: &View, job: &JobName) -> String {
    let activity = view.activity.get(job).copied();
    activity.unwrap_or_default().to_string()
}

fn shown<'a>(call: &Call<'_>, job: &'a Job, uris: Uris) -> Shown<'a> {
    Shown {
        job,
        dialect: call.dialect(),
        uris,
    }
}

/// `GET jobs`
pub(super) fn list(call: &Call<'_>) -> Outcome {
    let jobs = call.view().state.jobs.values();
    let jobs: Vec<Shown<'_>> = jobs.map(|it| shown(call, it, Uris::Filled)).collect();
    Ok(response::ok(&jobs).into())
}

/// `GET jobs/search`: by parts of names and commands, whatever their letter case.
pub(super) fn search(call: &Call<'_>) -> Outcome {
    let wanted = |name: &str| {
        let value = call.value(name).filter(|it| !it.is_empty());
        value.map(str::to_lowercase)
    };
    let (name, command, any) = (wanted("name"), wanted("command"), wanted("any"));
    let (limit, offset) = (call.number("limit", 10)?, call.number("offset", 0)?);
    let has = |text: &str, part: &Option<String>| {
        part.as_ref()
            .is_some_and(|it| text.to_lowercase().contains(it))
    };
    let fits = |job: &&Arc<Job>| {
        let fits_both = (name.is_none() || has(&job.name, &name))
            && (command.is_none() || has(&job.command, &command));
        // It adds to the others; alone it keeps nothing away.
        fits_both || has(&job.name, &any) || has(&job.command, &any)
    };
    // An offset below zero takes from the limit.
    let end = usize::try_from(offset.saturating_add(limit)).unwrap_or(0);
    let start = usize::try_from(offset).unwrap_or(0);
    let jobs = call.view().state.jobs.values().filter(fits);
    let found = jobs.take(end).skip(start);
    let found: Vec<Shown<'_>> = found.map(|it| shown(call, it, Uris::Stored)).collect();
    Ok(response::ok(&found).into())
}

/// `GET jobs/summary`
pub(super) fn summary(call: &Call<'_>) -> Outcome {
    let jobs = call.view().state.jobs.iter().map(|(name, job)| {
        let schedule = job.schedule().map(|it| it.text());
        json!({
            "name": job.name,
            "status": status(job),
            "state": activity(call.view(), name),
            "schedule": schedule.unwrap_or_default(),
            "parents": job.parents(),
            "disabled": job.disabled,
        })
    });
    let jobs: Vec<Value> = jobs.collect();
    Ok(response::ok(&json!({ "jobs": jobs })).into())
}

/// `GET job/{name}`
pub(super) fn show(call: &Call<'_>) -> Outcome {
    Ok(response::ok(&shown(call, call.job()?, Uris::Stored)).into())
}

/// `DELETE job/{name}`. With `children=refuse` nothing is done when there are some, with `children=detach`
/// they only lose this parent.
pub(super) fn delete(call: &Call<'_>) -> Outcome {
    let orphans = match call.value("children") {
        None | Some("inherit") => Orphans::Inherit,
        Some("detach") => Orphans::Detach,
        Some("refuse") => Orphans::Refuse,
        Some(other) => {
            let text = format!("children: expected inherit, detach or refuse, and not '{other}'");
            return Err(Error::invalid(text));
        }
    };
    call.order(Ask::Delete(call.name(), orphans))
}

/// `PUT job/{name}`: runs it now.
pub(super) fn start(call: &Call<'_>) -> Outcome {
    let arguments = call.value("arguments");
    let arguments = arguments.filter(|it| !it.trim().is_empty());
    let given = Given {
        arguments: arguments.map(|it| vec![it.to_owned()]),
        ..Given::default()
    };
    call.order(Ask::Start(call.name(), given))
}

/// `PUT job/success/{name}`
pub(super) fn succeed(call: &Call<'_>) -> Outcome {
    let name = call.name();
    call.ask(Ask::Succeed(name.clone()), move |reply| {
        let is_done = reply == Reply::Done;
        response::bare_text(format!("marked job {name} as successful: {is_done}"))
    })
}

/// `GET leader`
pub(super) fn leader(call: &Call<'_>) -> Outcome {
    let leader = call.present.leader.as_deref().unwrap_or_default();
    Ok(response::ok(&json!({ "leader": leader })).into())
}
