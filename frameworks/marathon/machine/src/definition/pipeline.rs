//! The app definition pipeline: parses, migrates, validates and builds an [`App`] from a client's
//! JSON, or reports all errors.

use super::{
    App, NetworkMode, autoscale, build, build_pod,
    draft::{AppDraft, ContainerDraft, PodDraft, VolumeKindDraft},
    json, legacy, mount_paths, parse,
    roles::RoleSettings,
    scala_hash_order,
    serialize::{from_record, to_record},
    validate,
};
use crate::{OrderedJson, PathId, command::CommandRejection, settings::Settings};

/// Parses a complete app definition.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn parse_app(body: &OrderedJson) -> Result<AppDraft, CommandRejection> {
    parse::app(body).map_err(parse_rejection)
}

/// Parses a partial definition of an app that may already exist.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn parse_partial_app(body: &OrderedJson) -> Result<AppDraft, CommandRejection> {
    parse::partial_app(body).map_err(parse_rejection)
}

/// Parses a complete app definition, using `id` in place of any ID in the body.
///
/// # Errors
/// Lists every field that cannot be parsed.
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

/// Parses a partial app update and migrates its deprecated fields.
///
/// # Errors
/// Lists the fields that cannot be parsed or migrated.
pub(crate) fn parse_app_update(
    body: &OrderedJson,
    settings: &Settings,
) -> Result<AppDraft, CommandRejection> {
    let mut draft = parse_partial_app(body)?;
    legacy::migrate(&mut draft, &settings.bridge_name)?;
    legacy::default_health_check_ports(&mut draft);
    let mut networks = draft.networks.iter().flatten();
    if draft.container.is_none() && networks.any(|it| it.mode != NetworkMode::Host) {
        // As in Marathon, an update that leaves the host network without specifying a container
        // gets a default container.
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

/// Applies a partial update to an app. The caller still has to run [`validate_built_app`].
///
/// # Errors
/// Lists the validation errors.
pub(crate) fn apply_update(
    app: &App,
    update: AppDraft,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    // This is the only field that Marathon drops unless the update repeats it.
    let executor_resources = update.executor_resources;
    let mut draft = update.with_fallback(to_draft(app)?);
    draft.id = Some(app.id.to_string());
    draft.executor_resources = executor_resources;
    build_app(draft, &PathId::root(), settings, roles)
}

/// Builds an app from a complete definition sent to the app's own path. The caller still has to run
/// [`validate_built_app`].
///
/// Marathon builds the app from the body, serializes it, and builds it again from the result. In
/// that round trip health checks get their implicit port index and `executorResources` is lost.
/// This function has the same effect.
///
/// # Errors
/// Lists the validation errors.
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

/// Converts an app back into the draft that would produce it.
fn to_draft(app: &App) -> Result<AppDraft, CommandRejection> {
    let json =
        serde_json::to_value(app).map_err(|it| CommandRejection::Malformed(it.to_string()))?;
    parse::stored_app(&json.into()).map_err(parse_rejection)
}

/// Builds and fully validates an app from a draft. Relative paths are resolved against `group`.
///
/// # Errors
/// Lists the validation errors.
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

/// Runs the second validation pass, on the built app or pod.
///
/// # Errors
/// Lists the validation errors.
pub(crate) fn validate_built_app(app: &App, roles: &RoleSettings) -> Result<(), CommandRejection> {
    if app.is_pod() {
        validate::validate_pod(app, roles)?;
    } else {
        validate::validate_app(app, roles)?;
    }
    autoscale::validate(app)?;
    validate::validate_extensions(app)?;
    // The next leader must be able to read the stored record.
    let round_trip = from_record(&to_record(app));
    round_trip.map(drop).map_err(|error| {
        CommandRejection::Malformed(format!("the app definition cannot be stored: {error}"))
    })
}

/// Like [`build_and_validate`], but without the second validation pass.
///
/// # Errors
/// Lists the validation errors.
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
    if roles.relaxed {
        mount_paths::expand(&mut draft)?;
    }
    legacy::validate(&draft)?;
    // An empty list is equivalent to an absent one.
    draft.networks = draft.networks.take().filter(|it| !it.is_empty());
    let has_definitions = draft
        .port_definitions
        .as_ref()
        .is_some_and(|it| !it.is_empty());
    legacy::migrate(&mut draft, &settings.bridge_name)?;
    legacy::apply_network_defaults(&mut draft, has_definitions);

    let is_resident = draft.residency.is_some();
    apply_role_defaults(&mut draft, roles, is_resident);
    validate::validate_draft(&draft, settings, roles)?;
    build::build_app(draft, settings.default_network.as_deref())
}

fn apply_role_defaults(draft: &mut AppDraft, roles: &RoleSettings, is_resident: bool) {
    let requested_role = draft.role.take().filter(|_| !roles.lenient);
    let role = requested_role.unwrap_or_else(|| roles.default_for(is_resident));
    if let Some(accepted) = &mut draft.accepted_resource_roles {
        *accepted = scala_hash_order::set_order(std::mem::take(accepted), |it| {
            scala_hash_order::string_hash(it)
        });
        if roles.lenient {
            roles.sanitize_accepted_roles(accepted, &role);
        }
    }
    draft.role = Some(role);
}

/// Parses a pod definition and runs the first validation pass. Also returns the pod's ID.
///
/// # Errors
/// Lists the fields that cannot be parsed or, if there are none, the validation errors.
pub(crate) fn parse_and_validate_pod(
    body: &OrderedJson,
    settings: &Settings,
) -> Result<(PathId, PodDraft), CommandRejection> {
    let mut draft = parse::pod(body).map_err(parse_rejection)?;
    validate::validate_pod_draft(&draft, settings)?;
    let id = draft.shared.id.as_deref().unwrap_or_default();
    let id = PathId::resolve(id, &PathId::root());
    draft.shared.id = Some(id.to_string());
    Ok((id, draft))
}

/// Builds a pod from the result of [`parse_and_validate_pod`], and runs the second validation pass.
///
/// # Errors
/// Lists the validation errors.
pub(crate) fn build_pod(
    mut draft: PodDraft,
    settings: &Settings,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    let is_resident =
        (draft.volume_sources()).any(|it| matches!(it, VolumeKindDraft::Persistent { .. }));
    apply_role_defaults(&mut draft.shared, roles, is_resident);
    let pod = build_pod::build_pod(draft, settings.default_network.as_deref())?;
    validate_built_app(&pod, roles)?;
    Ok(pod)
}
