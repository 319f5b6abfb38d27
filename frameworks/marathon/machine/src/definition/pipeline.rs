//! From a client's JSON to an app that can be part of the root group, or to everything that is wrong.

use super::{
    App, NetworkMode, build,
    draft::{AppDraft, ContainerDraft},
    json, legacy, parse,
    roles::RoleSettings,
    scala_hash_order,
    serialize::{from_record, to_record},
    validate,
};
use crate::{OrderedJson, PathId, command::CommandRejection, settings::Settings};

/// What is said of a whole app.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn parse_app(body: &OrderedJson) -> Result<AppDraft, CommandRejection> {
    parse::app(body).map_err(parse_rejection)
}

/// What is said of an app that may be there already.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn parse_partial_app(body: &OrderedJson) -> Result<AppDraft, CommandRejection> {
    parse::partial_app(body).map_err(parse_rejection)
}

/// What is said of a whole app whose id is known otherwise.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn parse_app_with_id(
    body: &OrderedJson,
    id: &PathId,
) -> Result<AppDraft, CommandRejection> {
    let OrderedJson::Object(fields) = body else {
        let result = json::object(body).map(|_| ());
        return result
            .map(|()| AppDraft::default())
            .map_err(parse_rejection);
    };
    let mut fields = fields.clone();
    fields.insert("id".into(), OrderedJson::String(id.to_string()));
    parse_app(&OrderedJson::Object(fields))
}

/// What is to be changed of an app, in its newest form.
///
/// # Errors
/// Every field that cannot be read, or has no new form.
pub(crate) fn parse_app_update(
    body: &OrderedJson,
    settings: &Settings,
) -> Result<AppDraft, CommandRejection> {
    let mut draft = parse_partial_app(body)?;
    legacy::migrate(&mut draft, &settings.bridge_name)?;
    legacy::default_health_check_ports(&mut draft);
    let mut networks = draft.networks.iter().flatten();
    if draft.container.is_none() && networks.any(|it| it.mode != NetworkMode::Host) {
        // As with Marathon, who leaves the host's network without a word of a container gets a plain one.
        draft.container = Some(ContainerDraft {
            port_mappings: Some(vec![legacy::default_port_mapping()]),
            ..ContainerDraft::without_image()
        });
    }
    Ok(draft)
}

pub(crate) fn parse_rejection(errors: Vec<json::JsonFieldError>) -> CommandRejection {
    CommandRejection::UnparsableFields(json::group_by_field(errors))
}

/// An app with some of its fields replaced, before the second round of looking at it.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn apply_update(
    app: &App,
    update: AppDraft,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    // The only field that Marathon forgets unless it is said again.
    let executor_resources = update.executor_resources;
    let mut draft = update.with_fallback(to_draft(app)?);
    draft.id = Some(app.id.to_string());
    draft.executor_resources = executor_resources;
    build_app(draft, &PathId::root(), settings, roles)
}

/// An app that is sent as a whole to its own path, before the second round of looking at it.
///
/// Marathon makes an app of the body, says that again, and makes the app of what it has said. On the way
/// health checks get the port that goes without saying, and what executors take is lost.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn build_replacement(
    draft: AppDraft,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    let mut app = build_app(draft, &PathId::root(), settings, roles)?;
    app.executor_resources = None;
    if app.service_ports().next().is_some() {
        app.default_health_check_ports();
    }
    Ok(app)
}

/// What would have to be said for an app.
fn to_draft(app: &App) -> Result<AppDraft, CommandRejection> {
    let json =
        serde_json::to_value(app).map_err(|it| CommandRejection::Malformed(it.to_string()))?;
    parse::stored_app(&json.into()).map_err(parse_rejection)
}

/// The app that a draft stands for, in a group.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn build_and_validate(
    draft: AppDraft,
    group: &PathId,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    let app = build_app(draft, group, settings, roles)?;
    validate_built_app(&app, roles)?;
    Ok(app)
}

/// The second round of looking at an app.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn validate_built_app(app: &App, roles: &RoleSettings) -> Result<(), CommandRejection> {
    validate::validate_app(app, roles)?;
    // Whoever leads next has to read it.
    let round_trip = from_record(&to_record(app));
    round_trip.map(drop).map_err(|error| {
        CommandRejection::Malformed(format!("the app definition cannot be stored: {error}"))
    })
}

/// Like [`finished`], without the second round of looking at it.
///
/// # Errors
/// Everything that does not go together.
pub(crate) fn build_app(
    mut draft: AppDraft,
    group: &PathId,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    let make_absolute = |it: &mut String| *it = PathId::resolve(it, group).to_string();
    draft.id.iter_mut().for_each(make_absolute);
    draft
        .dependencies
        .iter_mut()
        .flatten()
        .for_each(make_absolute);
    legacy::validate(&draft)?;
    // An empty list says as little as none.
    draft.networks = draft.networks.take().filter(|it| !it.is_empty());
    let has_definitions = draft
        .port_definitions
        .as_ref()
        .is_some_and(|it| !it.is_empty());
    legacy::migrate(&mut draft, &settings.bridge_name)?;
    legacy::apply_network_defaults(&mut draft, has_definitions);

    let requested_role = draft.role.take().filter(|_| !roles.lenient);
    let role = requested_role.unwrap_or_else(|| roles.default.clone());
    if let Some(accepted) = &mut draft.accepted_resource_roles {
        *accepted = scala_hash_order::set_order(std::mem::take(accepted), |it| {
            scala_hash_order::string_hash(it)
        });
        if roles.lenient {
            roles.sanitize_accepted_roles(accepted, &role);
        }
    }
    draft.role = Some(role);
    validate::validate_draft(&draft, settings, roles)?;
    build::build_app(draft, settings.default_network.as_deref())
}
