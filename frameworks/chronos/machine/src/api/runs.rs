//! What was run, what runs and what waits; and what can be done about it.

use super::{
    Present, response,
    ui_stream::word,
    request::{Call, Outcome},
    error::Error,
};
use crate::{
    command::{Ask, Reply},
    graph::JobName,
    urls,
    runs::{Cause, Due, Given, Run, RunId, State},
    state::View,
};
use http::StatusCode;
use serde_json::{Map, Value, json};
use tepui_driver_machine::{Timestamp, storage_quota};

/// `GET job/{name}/runs`: those that are remembered, the latest first, and why each one waits. One for which there is no
/// room yet is shown, too; it gets its id when there is.
pub(super) fn list(call: &Call<'_>) -> Outcome {
    let job = call.job()?;
    let (view, name) = (call.view(), call.name());
    let shown = |run: &Run| {
        let mut value = shown(view, &name, run);
        link(&mut value, run, call.present);
        value
    };
    let due = job.schedule().and_then(|it| it.due());
    let held = due.filter(|_| view.held.contains(&name)).map(|at| {
        let id = RunId {
            job: name.clone(),
            at,
        };
        let run = Run::new(id, Cause::Schedule(Due::at(at)), None);
        let mut value = shown(&run);
        value["waitsFor"] = json!({ "kind": "role", "reason": storage_quota::FULL });
        value
    });
    let runs = view.state.runs_of(&name).rev();
    let runs = runs.map(|it| shown(it));
    let runs: Vec<Value> = held.into_iter().chain(runs).collect();
    Ok(response::ok(&runs).into())
}

fn shown(view: &View, job: &JobName, run: &Run) -> Value {
    // Plain data with texts as keys cannot fail.
    let mut value = serde_json::to_value(run).unwrap_or_default();
    value["status"] = word(run).into();
    if let (Some(run_of), false) = (value.as_object_mut(), run.given.is_nothing()) {
        run_of.remove("given");
        let Given {
            arguments,
            environment_variables,
        } = &run.given;
        if let Some(arguments) = arguments {
            run_of.insert("arguments".into(), arguments.join(" ").into());
        }
        if !environment_variables.is_empty() {
            let variables = json!(environment_variables);
            run_of.insert("environmentVariables".into(), variables);
        }
    }
    let exit_status = run.attempt().and_then(|it| it.exit_status());
    if let Some(status) = exit_status {
        value["exitStatus"] = status.into();
    }
    if let State::Waiting { until } = run.state {
        value["waitsFor"] = reason(view, job, run, until);
    }
    value
}

/// Adds where people see the run, and where the output of each attempt is.
fn link(value: &mut Value, run: &Run, present: &Present) {
    let url = &present.settings.webui_url;
    let framework = present.view.framework_id.as_deref();
    let Some(framework) = framework.filter(|_| run.has_begun()) else {
        return;
    };
    value["page"] = urls::page(url, &run.id).into();
    for (number, attempt) in run.attempts.iter().enumerate() {
        for name in ["stdout", "stderr"] {
            value["attempts"][number][name] = urls::file(url, framework, attempt, name).into();
        }
    }
}

/// Why a run waits: `attempt`, `run`, `role` or `offers`, with what is known about it.
fn reason(view: &View, job: &JobName, run: &Run, until: Option<Timestamp>) -> Value {
    if let Some(until) = until {
        return json!({ "kind": "attempt", "until": until });
    }
    let is_alone = view.state.jobs.get(job).is_none_or(|it| !it.concurrent);
    let mut others = view.state.runs_of(job).filter(|it| it.id != run.id);
    let other = others.find(|it| !it.is_over() && (it.has_begun() || it.id < run.id));
    if let Some(other) = other.filter(|_| is_alone && !run.has_begun()) {
        return json!({ "kind": "run", "run": other.id });
    }
    if let Some(reason) = view.refused(job) {
        return json!({ "kind": "role", "reason": reason });
    }
    match view.needs.refusal(job) {
        None => json!({ "kind": "offers" }),
        Some(it) => json!({
            "kind": "offers",
            "reason": it.reason.to_string(),
            "offers": it.offers,
            "at": it.at,
        }),
    }
}

/// `POST job/{name}/runs`: runs a job now, with other `arguments` than its own, and with `environmentVariables` beside
/// its own. Answers which run that is.
pub(super) fn create(call: &Call<'_>) -> Outcome {
    let given = match call.request.body().is_empty() {
        true => Given::default(),
        false => call.json()?,
    };
    call.ask(Ask::Start(call.name(), given), |reply| match reply {
        Reply::Waits(run) => response::json(StatusCode::CREATED, &json!({ "run": run })),
        _ => response::done(),
    })
}

/// `PUT job/{name}/runs/{run}`: tries one again that did not end well. Its name is the time in its id.
pub(super) fn repeat(call: &Call<'_>) -> Outcome {
    call.order(Ask::Repeat(call.stamped("run")?))
}

/// `DELETE job/{name}/runs/{run}`: ends one, or keeps it from beginning.
pub(super) fn stop(call: &Call<'_>) -> Outcome {
    call.order(Ask::Stop(call.stamped("run")?))
}

/// What else reports of progress may say of a task. Nothing comes of it.
const TOLD: [&str; 8] = [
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
pub(super) fn progress(call: &Call<'_>) -> Outcome {
    const FIELD: &str = "numAdditionalElementsProcessed";
    let body: Map<String, Value> = call.json()?;
    let is_known = |it: &String| it == FIELD || TOLD.contains(&it.as_str());
    if let Some(other) = body.keys().find(|it| !is_known(it)) {
        let text = format!("{other}: is not known; expected {FIELD}");
        return Err(Error::invalid(text));
    }
    let more = match body.get(FIELD) {
        None | Some(Value::Null) => 0,
        Some(more) => more.as_u64().ok_or_else(|| {
            Error::invalid(format!(
                "{FIELD}: expected a whole number from 0 on, and not {more}"
            ))
        })?,
    };
    call.order(Ask::Progress {
        job: call.name(),
        task_id: call.names.get(1).cloned().unwrap_or_default(),
        more,
    })
}

/// `DELETE task/all`
pub(super) fn cancel(call: &Call<'_>) -> Outcome {
    call.order(Ask::Cancel)
}

/// `DELETE task/kill/{name}`
pub(super) fn kill(call: &Call<'_>) -> Outcome {
    call.order(Ask::Kill(call.name()))
}

/// `PUT task/{id}`: what came of an `async` run.
pub(super) fn report(call: &Call<'_>) -> Outcome {
    let body: Value = call.json()?;
    let Some(status) = body.get("statusCode").and_then(Value::as_i64) else {
        let text = "statusCode: expected a whole number, 0 for a success";
        return Err(Error::invalid(text));
    };
    call.order(Ask::Report {
        task_id: call.name().to_string(),
        is_success: status == 0,
    })
}
