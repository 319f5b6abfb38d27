//! Create, update, delete, restart and scale-down operations on apps.

use super::{group_roles, transaction::TreeTransaction};
use crate::{
    App, InstanceId, OrderedJson, PathId, Settings, Version,
    command::{CommandRejection, FieldError},
    definition::{
        AppDraft, pipeline,
        roles::RoleSettings,
        validation_errors::{MAX_REPORTED_ERRORS, reject_field},
    },
    instance::Condition,
};

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// Maximum number of times that one app may appear in a bulk update. Each entry rebuilds the whole
/// app, however few fields it sets.
const MAX_UPDATES_PER_APP: usize = 10;

pub(super) fn create(
    txn: &mut TreeTransaction,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let draft = pipeline::parse_app(body)?;
    let root = PathId::root();
    let id = PathId::resolve(draft.id.as_deref().unwrap_or_default(), &root);
    let roles = group_roles::roles_for_app(txn, &id);
    let app = pipeline::build_and_validate(draft, &root, txn.settings, &roles)?;
    txn.set_event_group(id.parent());
    if txn.app(&id).is_some() {
        let error = format!("An app with id [{id}] already exists.");
        return Err(CommandRejection::AlreadyExists(error));
    }
    txn.created_app = Some(Arc::new(App {
        version: txn.version,
        ..app.clone()
    }));
    txn.created = true;
    txn.put_app(app);
    Ok(())
}

/// A parsed update of an app that may already exist.
enum AppUpdate {
    /// A complete definition.
    Replace(AppDraft),
    /// Only the fields to change.
    Partial(AppDraft),
    /// A rollback to an earlier version.
    Rollback(Version),
}

impl AppUpdate {
    /// Returns whether the update sets the instance count, and is not a definition with `autoscale`.
    fn is_scaling(&self) -> bool {
        matches!(self, AppUpdate::Partial(it) if it.instances.is_some() && it.autoscale.is_none())
    }

    /// Parses a partial update or a rollback.
    ///
    /// # Errors
    /// Fails if the body cannot be parsed, or combines `version` with any field other than `id`.
    fn parse_partial(
        body: &OrderedJson,
        settings: &Settings,
    ) -> Result<AppUpdate, CommandRejection> {
        let partial_draft = pipeline::parse_app_update(body, settings)?;
        let Some(version) = partial_draft.version else {
            return Ok(AppUpdate::Partial(partial_draft));
        };
        let id_and_version = AppDraft {
            id: partial_draft.id.clone(),
            version: partial_draft.version,
            ..AppDraft::default()
        };
        if partial_draft == id_and_version {
            Ok(AppUpdate::Rollback(version))
        } else {
            reject_field(
                "/",
                "version selects a rollback and cannot be combined with any field other than id",
            )
        }
    }
}

/// Updates one app. With `partial`, omitted fields keep their values. With `create`, a missing app
/// is created.
pub(super) fn update(
    txn: &mut TreeTransaction,
    id: &PathId,
    body: &OrderedJson,
    partial: bool,
    create: bool,
) -> Result<(), CommandRejection> {
    let roles = group_roles::roles_for_app(txn, id);
    txn.created = txn.app(id).is_none();
    let update = if partial && !txn.created {
        AppUpdate::parse_partial(body, txn.settings)?
    } else {
        AppUpdate::Replace(pipeline::parse_app_with_id(body, id)?)
    };
    if let AppUpdate::Rollback(version) = update {
        txn.set_event_group(id.parent());
        txn.options.rollback = true;
        let app = app_at_version(txn, id, version)?;
        txn.put_app(app);
        return Ok(());
    }
    txn.scaled.extend(update.is_scaling().then(|| id.clone()));
    let app = build_updated_app(txn, id, update, &roles)?;
    txn.set_event_group(id.parent());
    if txn.created && !create {
        return Err(app_not_found(id));
    }
    pipeline::validate_built_app(&app, &roles)?;
    txn.put_app(app);
    Ok(())
}

/// Updates several apps atomically, with the same options as [`update`].
pub(super) fn update_all(
    txn: &mut TreeTransaction,
    apps: &[OrderedJson],
    partial: bool,
    create: bool,
) -> Result<(), CommandRejection> {
    let parse = if partial {
        pipeline::parse_partial_app
    } else {
        pipeline::parse_app
    };
    let indexed = apps.iter().enumerate();
    let field_errors = indexed.filter_map(|(index, body)| match parse(body) {
        Err(CommandRejection::UnparsableFields(field_errors)) => {
            Some(prefix_with_index(index, field_errors))
        }
        _ => None,
    });
    let field_errors: Vec<FieldError> = field_errors.flatten().take(MAX_REPORTED_ERRORS).collect();
    if !field_errors.is_empty() {
        return Err(CommandRejection::UnparsableFields(field_errors));
    }
    let mut changes = Vec::with_capacity(apps.len());
    let mut occurrences: HashMap<PathId, usize> = HashMap::new();
    for body in apps {
        let Some(id) = body.get("id").and_then(OrderedJson::as_str) else {
            let error = "every app in the list must have an id, such as {\"id\": \"/shop/web\"}";
            return Err(CommandRejection::Unprocessable(error.into()));
        };
        let update = if partial {
            AppUpdate::parse_partial(body, txn.settings)?
        } else {
            AppUpdate::Replace(pipeline::parse_app(body)?)
        };
        let id = PathId::resolve(id, &PathId::root());
        let count = occurrences.entry(id.clone()).or_default();
        *count += 1;
        if *count > MAX_UPDATES_PER_APP {
            let error = format!("'{id}' appears in the list more than {MAX_UPDATES_PER_APP} times");
            return Err(CommandRejection::Unprocessable(error));
        }
        changes.push((id, update));
    }
    txn.set_event_group(None);
    for (id, update) in changes {
        if !create && txn.app(&id).is_none() {
            return Err(app_not_found(&id));
        }
        let roles = group_roles::roles_for_app(txn, &id);
        // Unlike Marathon, keep `executorResources`, so that one request stores a complete
        // definition as it is. The import relies on that.
        let executor_resources = match &update {
            AppUpdate::Replace(draft) => draft.executor_resources,
            _ => None,
        };
        txn.scaled.extend(update.is_scaling().then(|| id.clone()));
        let mut app = build_updated_app(txn, &id, update, &roles)?;
        app.executor_resources = app.executor_resources.or(executor_resources);
        pipeline::validate_built_app(&app, &roles)?;
        txn.put_app(app);
    }
    Ok(())
}

/// Builds the app that results from applying an update to the current definition, if there is one.
fn build_updated_app(
    txn: &TreeTransaction,
    id: &PathId,
    update: AppUpdate,
    roles: &RoleSettings,
) -> Result<App, CommandRejection> {
    let settings = txn.settings;
    match (update, txn.app(id)) {
        (AppUpdate::Replace(draft), _) => pipeline::build_replacement(draft, settings, roles),
        (AppUpdate::Partial(partial_draft), Some(app)) => {
            pipeline::apply_update(app, partial_draft, settings, roles)
        }
        (AppUpdate::Partial(partial_draft), None) => {
            // An app created by a partial bulk update gets no default port.
            let defaults = AppDraft {
                id: Some(id.to_string()),
                port_definitions: Some(Vec::new()),
                ..AppDraft::default()
            };
            pipeline::build_app(
                partial_draft.with_fallback(defaults),
                &PathId::root(),
                settings,
                roles,
            )
        }
        (AppUpdate::Rollback(version), _) => app_at_version(txn, id, version),
    }
}

/// Returns an app's definition at an earlier version.
fn app_at_version(
    txn: &TreeTransaction,
    id: &PathId,
    version: Version,
) -> Result<App, CommandRejection> {
    let history = txn.state.history.apps.get(id);
    let app = history.and_then(|it| it.get(&version));
    let app = app.filter(|it| !it.is_pod());
    let not_found =
        || CommandRejection::NotFound(format!("App '{id}' does not exist in version {version}"));
    app.map(|it| App::clone(it)).ok_or_else(not_found)
}

/// Prefixes each error path with the index of the list element.
fn prefix_with_index(
    index: usize,
    field_errors: Vec<FieldError>,
) -> impl Iterator<Item = FieldError> {
    field_errors.into_iter().map(move |it| FieldError {
        path: format!("({index}){}", it.path),
        ..it
    })
}

fn app_not_found(id: &PathId) -> CommandRejection {
    CommandRejection::NotFound(format!("App '{id}' does not exist"))
}

pub(super) fn delete(txn: &mut TreeTransaction, id: &PathId) -> Result<(), CommandRejection> {
    txn.set_event_group(id.parent());
    if txn.app(id).is_none() {
        return Err(app_not_found(id));
    }
    txn.remove_app(id);
    Ok(())
}

pub(super) fn restart(txn: &mut TreeTransaction, id: &PathId) -> Result<(), CommandRejection> {
    txn.set_event_group(id.parent());
    let app = txn.app(id).cloned().ok_or_else(|| app_not_found(id))?;
    txn.restarted.insert(id.clone());
    txn.put_app(app);
    Ok(())
}

/// Reduces each app's instance count by the number of its listed instances. Instances that are
/// already being killed or have been replaced do not count.
pub(super) fn scale_down(
    txn: &mut TreeTransaction,
    instances: &[InstanceId],
) -> Result<(), CommandRejection> {
    txn.set_event_group(None);
    let mut decrements: BTreeMap<&PathId, u32> = BTreeMap::new();
    for id in instances {
        let app_instances = txn.state.instances.get(&id.app);
        let is_gone = app_instances
            .and_then(|it| it.get(&id.uuid))
            .is_some_and(|it| {
                matches!(
                    it.condition,
                    Condition::Killing | Condition::UnreachableInactive
                )
            });
        *decrements.entry(&id.app).or_default() += u32::from(!is_gone);
    }
    for (id, count) in decrements {
        let mut app = App::clone(txn.tree.apps.get(id).ok_or_else(|| app_not_found(id))?);
        if app.daemon {
            // A daemon app runs one instance per agent, so decrementing its count could stop it on
            // all of them.
            continue;
        }
        app.instances = app.instances.saturating_sub(count);
        txn.put_scaled_app(app);
    }
    Ok(())
}
