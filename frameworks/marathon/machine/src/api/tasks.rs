//! Tasks: lists of them, and their end.

use super::{
    response::{self, Each, Under},
    apps::{all_below, known_group},
    request::{Call, Outcome, deployed},
    error::Error,
    groups::now,
    serialize::{Task, instances, service_ports},
};
use crate::{
    App, Instance, InstanceId, Json, State,
    command::{Change, Reply},
    instance::Condition,
};
use http::StatusCode;
use std::{collections::BTreeSet, fmt::Write};

/// `/v2/tasks`
pub(super) fn list(call: &Call<'_>) -> Outcome {
    let state = &call.view.state;
    if wants_text(call)? {
        return Ok(text(state, state.apps.values().map(|it| &**it)).into());
    }
    let wanted = Wanted::of(call);
    let tasks = || {
        state.apps.values().flat_map(move |app| {
            let ports = service_ports(app);
            instances(state, &app.id)
                .filter(move |it| wanted.takes(it.condition))
                .filter_map(move |it| Task::new(it, &ports))
        })
    };
    Ok(response::ok(&Under("tasks", Each(tasks))).into())
}

/// Tasks of one app, or of all in a group (`/shop/*`).
pub(super) fn of_app(call: &Call<'_>) -> Outcome {
    let state = &call.view.state;
    let is_text = wants_text(call)?;
    let tree = now(state);
    let apps: Vec<&App> = match all_below(&call.id) {
        Some(group) => {
            known_group(call, &group)?;
            tree.apps_within(&group).map(|it| &**it).collect()
        }
        None => vec![call.app()?],
    };
    if is_text {
        return Ok(text(state, apps).into());
    }
    let tasks: Vec<Task<'_>> = apps.into_iter().flat_map(|it| tasks(state, it)).collect();
    Ok(response::ok(&Under("tasks", tasks)).into())
}

fn tasks<'a>(state: &'a State, app: &'a App) -> Vec<Task<'a>> {
    let ports = service_ports(app);
    let tasks = instances(state, &app.id).filter_map(|it| Task::new(it, &ports));
    tasks.collect()
}

/// Which tasks `status` and `status[]` ask for. Unknown words do not count.
#[derive(Clone, Copy, Debug, Default)]
struct Wanted {
    running: bool,
    staging: bool,
}

impl Wanted {
    fn of(call: &Call<'_>) -> Wanted {
        let mut wanted = Wanted::default();
        for word in call.values("status").chain(call.values("status[]")) {
            wanted.running |= word.eq_ignore_ascii_case("running");
            wanted.staging |= word.eq_ignore_ascii_case("staging");
        }
        wanted
    }

    fn takes(self, condition: Condition) -> bool {
        match condition {
            _ if !self.running && !self.staging => true,
            Condition::Running => self.running,
            // Those that have been launched or have started are neither.
            Condition::Staging => self.staging,
            _ => false,
        }
    }
}

/// Whether the client reads text alone, as scripts of old do.
///
/// # Errors
/// 406: it does, and that is not switched on.
fn wants_text(call: &Call<'_>) -> Result<bool, Error> {
    if call.takes("application/json") {
        return Ok(false);
    }
    let message = match call.takes("text/plain") {
        true if call.server.has_text_tasks => return Ok(true),
        true => "tasks are told as JSON; --deprecated_features=text_plain_tasks tells them as text",
        false => "the answer is application/json",
    };
    Err(Error::new(StatusCode::NOT_ACCEPTABLE, message))
}

/// A line for each service port: the app's id with `_` for `/`, the port, and `host:port` of each
/// running task, with tabs between them.
fn text<'a>(state: &State, apps: impl IntoIterator<Item = &'a App>) -> response::Answer {
    let mut text = String::new();
    for app in apps {
        let running = || {
            instances(state, &app.id)
                .filter(|it| it.condition == Condition::Running)
                .filter_map(|it| it.place.as_deref())
        };
        let ports = service_ports(app);
        let id = app.id.flat();
        let mut line = |port: &dyn std::fmt::Display, mut places: Vec<String>| {
            places.sort();
            // Writing to a text does not fail.
            let _ = write!(text, "{id}\t{port}\t");
            for place in places {
                let _ = write!(text, "{place}\t");
            }
            text.push('\n');
        };
        if ports.is_empty() {
            line(
                &' ',
                running().map(|it| it.agent.hostname.to_string()).collect(),
            );
        }
        for (at, port) in ports.iter().enumerate() {
            let place = |it: &crate::instance::Place| {
                let port = it.ports.get(at).copied().unwrap_or(0);
                format!("{}:{port}", it.agent.hostname)
            };
            line(port, running().map(place).collect());
        }
    }
    response::text(StatusCode::OK, text)
}

/// The app whose tasks are to end.
///
/// # Errors
/// Words that do not go together, which count before anything else. 404: there is no such app, or it is to
/// have fewer instances and has none.
fn concerned<'a>(call: &'a Call<'_>) -> Result<&'a App, Error> {
    let (scale, _) = manner(call)?;
    let has_some = instances(&call.view.state, &call.id).next().is_some();
    match scale && !has_some {
        true => {
            let what = format!("Path '{}' does not exist", call.id);
            Err(Error::new(StatusCode::NOT_FOUND, what))
        }
        false => call.app().map(|it| &**it),
    }
}

/// Tasks of an app, all or those on one agent.
pub(super) fn kill_all(call: &Call<'_>) -> Outcome {
    let app = concerned(call)?.id.clone();
    let host = call.value("host").filter(|it| *it != "*");
    let found = instances(&call.view.state, &app).filter(|it| {
        let place = it.place.as_deref();
        host.is_none_or(|host| place.is_some_and(|it| &*it.agent.hostname == host))
    });
    kill(call, found.collect(), |tasks| {
        response::ok(&Under("tasks", tasks))
    })
}

/// One task of an app.
pub(super) fn kill_one(call: &Call<'_>) -> Outcome {
    let app = concerned(call)?;
    let wanted = InstanceId::of_task(&call.last).map(|it| it.0);
    let wanted = wanted.filter(|it| it.app == app.id);
    let found = wanted.and_then(|it| instance(&call.view.state, &it));
    if found.is_none() && !call.switch("scale") {
        let what = format!("Task '{}' does not exist", call.last);
        return Err(Error::absent(what));
    }
    kill(call, found.into_iter().collect(), |tasks| {
        response::ok(&Under("task", tasks.first()))
    })
}

/// Tasks by their ids, of any apps. Those that are not there are passed over.
pub(super) fn kill_these(call: &Call<'_>) -> Outcome {
    manner(call)?;
    let body: Json = call.json()?;
    let Some(Json::Array(ids)) = body.get("ids") else {
        return Err(Error::unread_field(
            "",
            "expected {\"ids\": [\"<id of a task>\"]}",
        ));
    };
    let mut wanted = BTreeSet::new();
    for (at, id) in ids.iter().enumerate() {
        let Some(id) = id.as_str() else {
            let problem = format!("expected the id of a task, a text, and not {id}");
            return Err(Error::unread_field(&format!("({at})"), problem));
        };
        if !id.contains(['.', '_']) {
            return Err(Error::malformed(format!("'{id}' is no id of a task")));
        }
        wanted.extend(InstanceId::of_task(id).map(|it| it.0));
    }
    let found = wanted
        .iter()
        .filter_map(|it| instance(&call.view.state, it));
    kill(call, found.collect(), |tasks| {
        response::ok(&Under("tasks", tasks))
    })
}

fn instance<'a>(state: &'a State, id: &InstanceId) -> Option<&'a Instance> {
    Some(state.instances.get(&id.app)?.get(&id.uuid)?)
}

/// Whether an app gets fewer instances by it, and whether what they keep is given back.
fn manner(call: &Call<'_>) -> Result<(bool, bool), Error> {
    match (call.switch("scale"), call.switch("wipe")) {
        (true, true) => Err(Error::malformed(
            "You cannot use scale and wipe at the same time.",
        )),
        manner => Ok(manner),
    }
}

/// Ends instances. The answer shows them as they were.
fn kill(
    call: &Call<'_>,
    instances: Vec<&Instance>,
    show: fn(&[Task<'_>]) -> response::Answer,
) -> Outcome {
    let (scale, wipe) = manner(call)?;
    // What waits for an offer has nothing to be ended, but may have something to be given back.
    let takes = |it: &&Instance| wipe || it.condition.has_task();
    let instances: Vec<InstanceId> = instances
        .into_iter()
        .filter(takes)
        .map(|it| it.id.clone())
        .collect();
    if instances.is_empty() && !scale {
        return Ok(show(&[]).into());
    }
    let change = Change::Kill {
        instances,
        scale,
        wipe,
    };
    call.ask(change, move |reply| {
        let Reply::Kills(killed) = reply else {
            return deployed(reply);
        };
        let task = |it| Task::new(it, &service_ports(&it.app));
        let tasks: Vec<Task<'_>> = killed.iter().map(|it| &**it).filter_map(task).collect();
        show(&tasks)
    })
}
