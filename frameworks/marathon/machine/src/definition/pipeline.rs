//! From a client's JSON to an app that can be part of the root group, or to everything that is wrong.

use super::{
    App, NetworkMode, build, validate,
    draft::{ContainerDraft, Draft},
    json, legacy, scala_hash_order, parse,
    roles::Roles,
    serialize::{from_row, to_row},
};
use crate::{Json, PathId, command::Refusal, settings::Settings};

/// What is said of a whole app.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn whole(body: &Json) -> Result<Draft, Refusal> {
    parse::app(body).map_err(unread)
}

/// What is said of an app that may be there already.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn some(body: &Json) -> Result<Draft, Refusal> {
    parse::part(body).map_err(unread)
}

/// What is said of a whole app whose id is known otherwise.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn named(body: &Json, id: &PathId) -> Result<Draft, Refusal> {
    let Json::Object(fields) = body else {
        let fault = json::object(body).map(|_| ());
        return fault.map(|()| Draft::default()).map_err(unread);
    };
    let mut fields = fields.clone();
    fields.insert("id".into(), Json::String(id.to_string()));
    whole(&Json::Object(fields))
}

/// What is to be changed of an app, in its newest form.
///
/// # Errors
/// Every field that cannot be read, or has no new form.
pub(crate) fn part(body: &Json, settings: &Settings) -> Result<Draft, Refusal> {
    let mut draft = some(body)?;
    legacy::renew(&mut draft, &settings.bridge_name)?;
    legacy::name_ports(&mut draft);
    let mut networks = draft.networks.iter().flatten();
    if draft.container.is_none() && networks.any(|it| it.mode != NetworkMode::Host) {
        // As with Marathon, who leaves the host's network without a word of a container gets a plain one.
        draft.container = Some(ContainerDraft {
            port_mappings: Some(vec![legacy::default_mapping()]),
            ..ContainerDraft::plain()
        });
    }
    Ok(draft)
}

pub(crate) fn unread(faults: Vec<json::Fault>) -> Refusal {
    Refusal::Unread(json::problems(faults))
}

/// An app with some of its fields replaced, before the second round of looking at it.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn changed(
    app: &App,
    part: Draft,
    settings: &Settings,
    roles: &Roles,
) -> Result<App, Refusal> {
    // The only field that Marathon forgets unless it is said again.
    let executor_resources = part.executor_resources;
    let mut draft = part.over(said(app)?);
    draft.id = Some(app.id.to_string());
    draft.executor_resources = executor_resources;
    built(draft, &PathId::root(), settings, roles)
}

/// An app that is sent as a whole to its own path, before the second round of looking at it.
///
/// Marathon makes an app of the body, says that again, and makes the app of what it has said. On the way
/// health checks get the port that goes without saying, and what executors take is lost.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn replaced(draft: Draft, settings: &Settings, roles: &Roles) -> Result<App, Refusal> {
    let mut app = built(draft, &PathId::root(), settings, roles)?;
    app.executor_resources = None;
    if app.service_ports().next().is_some() {
        app.name_ports();
    }
    Ok(app)
}

/// What would have to be said for an app.
fn said(app: &App) -> Result<Draft, Refusal> {
    let json = serde_json::to_value(app).map_err(|it| Refusal::Malformed(it.to_string()))?;
    parse::stored(&json.into()).map_err(unread)
}

/// The app that a draft stands for, in a group.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn finished(
    draft: Draft,
    group: &PathId,
    settings: &Settings,
    roles: &Roles,
) -> Result<App, Refusal> {
    let app = built(draft, group, settings, roles)?;
    second(&app, roles)?;
    Ok(app)
}

/// The second round of looking at an app.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn second(app: &App, roles: &Roles) -> Result<(), Refusal> {
    validate::app(app, roles)?;
    // Whoever leads next has to read it.
    let read = from_row(&to_row(app));
    read.map(drop)
        .map_err(|why| Refusal::Malformed(format!("it cannot be kept: {why}")))
}

/// Like [`finished`], without the second round of looking at it.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn built(
    mut draft: Draft,
    group: &PathId,
    settings: &Settings,
    roles: &Roles,
) -> Result<App, Refusal> {
    let absolute = |it: &mut String| *it = PathId::resolve(it, group).to_string();
    draft.id.iter_mut().for_each(absolute);
    draft.dependencies.iter_mut().flatten().for_each(absolute);
    legacy::check(&draft)?;
    // An empty list says as little as none.
    draft.networks = draft.networks.take().filter(|it| !it.is_empty());
    let has_definitions = draft
        .port_definitions
        .as_ref()
        .is_some_and(|it| !it.is_empty());
    legacy::renew(&mut draft, &settings.bridge_name)?;
    legacy::settle(&mut draft, has_definitions);

    let given = draft.role.take().filter(|_| !roles.lenient);
    let role = given.unwrap_or_else(|| roles.default.clone());
    if let Some(accepted) = &mut draft.accepted_resource_roles {
        *accepted = scala_hash_order::set(std::mem::take(accepted), |it| scala_hash_order::text(it));
        if roles.lenient {
            roles.cut(accepted, &role);
        }
    }
    draft.role = Some(role);
    validate::draft(&draft, settings, roles)?;
    build::app(draft, settings.default_network.as_deref())
}
