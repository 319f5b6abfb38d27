//! `/v2/apps`: definitions, with what runs of them.

use super::{
    response::{self, Answer, Each, Under},
    request::{Call, Outcome, deployed},
    embed::Embed,
    error::Error,
    groups::now,
    selector::Selection,
    serialize::{self, Apps},
};
use crate::{
    Json, PathId,
    command::{Change, Reply},
};
use http::{StatusCode, header};

pub(super) fn list(call: &Call<'_>) -> Outcome {
    let selection = Selection::of(call)?;
    let state = &call.view.state;
    let shown = Apps::new(state, Embed::of_list(call), call.now);
    let apps = || {
        let selected = state.apps.values().filter(|it| selection.takes(it));
        selected.map(|it| shown.info(it))
    };
    Ok(response::ok(&Under("apps", Each(apps))).into())
}

/// One app; with `*` at the end all that are in a group, at any depth.
pub(super) fn show(call: &Call<'_>) -> Outcome {
    let state = &call.view.state;
    let shown = Apps::new(state, Embed::of_one(call), call.now);
    if let Some(group) = all_below(&call.id) {
        known_group(call, &group)?;
        let tree = now(state);
        let apps = || tree.apps_within(&group).map(|it| shown.info(it));
        return Ok(response::ok(&Under("*", Each(apps))).into());
    }
    let app = call.app()?;
    Ok(response::ok(&Under("app", shown.info(app))).into())
}

/// The group of a path like `/shop/*`.
pub(super) fn all_below(id: &PathId) -> Option<PathId> {
    let last = id.segments().next_back();
    id.parent().filter(|_| last == Some("*"))
}

/// # Errors
/// 404: there is no such group.
pub(super) fn known_group(call: &Call<'_>, group: &PathId) -> Result<(), Error> {
    match group.is_root() || call.view.state.groups.contains_key(group) {
        true => Ok(()),
        false => Err(Error::absent(format!("Group '{group}' does not exist"))),
    }
}

pub(super) fn create(call: &Call<'_>) -> Outcome {
    let base = call.location(&PathId::root());
    call.ask(Change::Create(call.json()?), move |reply| {
        let Reply::Deploys {
            id, app: Some(app), ..
        } = reply
        else {
            return deployed(reply);
        };
        let created = response::json(StatusCode::CREATED, &serialize::created(&app, id));
        at(response::named(created, id), &base, &app.id)
    })
}

/// With the place of what was made. `base` is the place of the root.
pub(super) fn at(answer: Answer, base: &str, id: &PathId) -> Answer {
    let place = format!("{}{id}", base.trim_end_matches('/'));
    response::with(answer, header::LOCATION, &place)
}

pub(super) fn update(call: &Call<'_>) -> Outcome {
    change_one(call, call.switch_or("partialUpdate", true), true)
}

pub(super) fn patch(call: &Call<'_>) -> Outcome {
    change_one(call, true, false)
}

fn change_one(call: &Call<'_>, partial: bool, create: bool) -> Outcome {
    let change = Change::Update {
        app: call.id.clone(),
        body: call.json()?,
        partial,
        create,
    };
    let (base, path) = (call.location(&PathId::root()), call.id.clone());
    call.ask(change, move |reply| match reply {
        Reply::Deploys {
            id,
            version,
            created: true,
            ..
        } => {
            let answer = response::deployment(StatusCode::CREATED, id, version);
            at(answer, &base, &path)
        }
        reply => deployed(reply),
    })
}

pub(super) fn update_all(call: &Call<'_>) -> Outcome {
    change_all(call, call.switch_or("partialUpdate", true), true)
}

pub(super) fn patch_all(call: &Call<'_>) -> Outcome {
    change_all(call, true, false)
}

fn change_all(call: &Call<'_>, partial: bool, create: bool) -> Outcome {
    let Json::Array(apps) = call.json()? else {
        return Err(Error::unread_field(
            "",
            "expected a list of apps: [{\"id\": ...}]",
        ));
    };
    let change = Change::UpdateAll {
        apps,
        partial,
        create,
    };
    call.ask(change, deployed)
}

/// Deployments in its way are cancelled unless the client says otherwise.
pub(super) fn delete(call: &Call<'_>) -> Outcome {
    let force = call.switch_or("force", true);
    call.ask_with(force, Change::Delete(call.id.clone()), deployed)
}

/// `restart` is the name of an app here, which no app can have.
pub(super) fn delete_restart(call: &Call<'_>) -> Outcome {
    let force = call.switch_or("force", true);
    call.ask_with(force, Change::Delete(call.id.join("restart")), deployed)
}

pub(super) fn restart(call: &Call<'_>) -> Outcome {
    call.ask(Change::Restart(call.id.clone()), deployed)
}
