//! Applies the apps, pods and groups of a definition file as one change.

use super::{
    apps, group_body::GroupBody, group_content::GroupContent, group_roles, group_rules, groups,
    pods, transaction::TreeTransaction,
};
use crate::{
    App, OrderedJson, PathId,
    command::{CommandRejection, FieldError},
    definition::pipeline,
};
use std::{collections::BTreeSet, sync::Arc};

/// Creates each app, pod (which has `containers`) and group or, if `replace` is set and it exists, replaces its definition.
pub(super) fn apply(
    txn: &mut TreeTransaction,
    definitions: &[OrderedJson],
    replace: bool,
) -> Result<(), CommandRejection> {
    let root = PathId::root();
    let mut ordered = Vec::new();
    let mut seen = BTreeSet::new();
    for body in definitions {
        let is_app = body.get("apps").is_none() && body.get("groups").is_none();
        let id = body.get("id").and_then(OrderedJson::as_str);
        let id = PathId::resolve(id.unwrap_or_default(), &root);
        if !seen.insert(id.clone()) {
            let error = format!("'{id}' is defined more than once; remove one of the definitions");
            return Err(CommandRejection::Unprocessable(error));
        }
        ordered.push((is_app, id, body));
    }
    // A group removes the members that it does not list, so it goes before anything inside it.
    ordered.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    for (is_app, id, body) in ordered {
        let result = match (is_app, replace) {
            (true, true) if body.get("containers").is_some() => pods::replace(txn, &id, body),
            (true, false) if body.get("containers").is_some() => pods::create(txn, body),
            (true, true) => replace_app(txn, &id, body),
            (true, false) => apps::create(txn, body),
            (false, true) => replace_group(txn, &id, body),
            (false, false) => groups::create(txn, &root, body),
        };
        result.map_err(|it| match definitions.len() {
            1 => it,
            _ => prefix_with_id(&id, it),
        })?;
    }
    keep_equivalent_health_checks(txn);
    txn.set_event_group(None);
    Ok(())
}

/// Builds the app as a `POST` would. Marathon's `PUT` loses `executorResources`.
fn replace_app(
    txn: &mut TreeTransaction,
    id: &PathId,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let roles = group_roles::roles_for_app(txn, id);
    let draft = pipeline::parse_app(body)?;
    let app = pipeline::build_and_validate(draft, &PathId::root(), txn.settings, &roles)?;
    txn.put_app(app);
    Ok(())
}

/// Replaces a group's content. Marathon's `PUT` takes the ID of any existing group that is not
/// top-level as a change of its `enforceRole`, so the body is validated without those groups.
fn replace_group(
    txn: &mut TreeTransaction,
    id: &PathId,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let body = GroupBody::parse(body)?;
    let mut top_level = TreeTransaction::new(txn.state, txn.settings, txn.version, txn.force);
    top_level.options = txn.options;
    let groups = txn
        .tree
        .groups
        .iter()
        .filter(|it| it.1.enforce_role.is_some());
    top_level.tree.groups = groups.map(|(id, it)| (id.clone(), it.clone())).collect();
    group_rules::validate(&top_level, &body, id, &PathId::root())?;
    GroupContent::new(txn, &body, id.clone())?.apply(txn)
}

/// Keeps stored health checks that differ from the new ones only by an explicit default port, which
/// any `PUT` of the app adds. That difference is not a change.
fn keep_equivalent_health_checks(txn: &mut TreeTransaction) {
    let explicit_checks = |app: &App| {
        let mut app = app.clone();
        app.default_health_check_ports();
        app.health_checks
    };
    for (id, before) in &txn.state.apps {
        let is_equivalent = txn.app(id).is_some_and(|app| {
            app.health_checks != before.health_checks
                && explicit_checks(app) == explicit_checks(before)
        });
        if is_equivalent && let Some(app) = txn.tree.apps.get_mut(id) {
            let checks = &mut Arc::make_mut(app).health_checks;
            checks.clone_from(&before.health_checks);
        }
    }
}

/// Adds the ID of the invalid definition to each error path.
pub(super) fn prefix_with_id(id: &PathId, mut rejection: CommandRejection) -> CommandRejection {
    if let CommandRejection::UnparsableFields(errors) | CommandRejection::InvalidFields(errors) =
        &mut rejection
    {
        for FieldError { path, .. } in errors {
            *path = format!("{id}: {path}");
        }
    }
    rejection
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, State, Version};
    use serde_json::{Value, json};

    /// Applies definitions to `state`, and returns the IDs of the apps and groups that changed.
    fn apply_to(state: &mut State, file: &Value, replace: bool) -> Result<Vec<String>, String> {
        let definitions = file.as_array().unwrap().iter().map(|it| it.clone().into());
        let definitions: Vec<OrderedJson> = definitions.collect();
        let (settings, version) = (Settings::default(), Version(state.version.0 + 1));
        let mut txn = TreeTransaction::new(state, &settings, version, false);
        apply(&mut txn, &definitions, replace).map_err(|it| it.to_string())?;
        let next = txn.finish().map_err(|it| it.to_string())?;
        (state.apps, state.groups) = (next.tree.apps, next.tree.groups);
        (state.ports, state.version) = (next.ports, version);
        let ids = next.changes.apps.keys().chain(next.changes.groups.keys());
        Ok(ids.map(PathId::to_string).collect())
    }

    #[test]
    fn applying_the_same_file_again_changes_nothing() {
        let file = json!([
            {"id": "/shop/web", "cmd": "run", "dependencies": ["/shop/db"],
                "healthChecks": [{"protocol": "TCP"}], "executorResources": {"cpus": 0.2}},
            {"id": "/shop", "dependencies": [], "apps": [{"id": "db", "cmd": "run"}]},
            {"id": "/team", "groups": [{"id": "a", "apps": [{"id": "x", "cmd": "run"}]}]},
            {"id": "/other/b", "apps": [{"id": "x", "cmd": "run"}]},
            {"id": "/", "dependencies": [], "apps": [{"id": "top", "cmd": "run"}]},
        ]);
        let mut state = State::default();
        apply_to(&mut state, &file, true).unwrap();
        assert_eq!(state.apps.len(), 5);
        let web = state.apps.get_mut(&PathId::new("/shop/web")).unwrap();
        assert!(web.executor_resources.is_some());
        Arc::make_mut(web).default_health_check_ports();
        assert_eq!(apply_to(&mut state, &file, true), Ok(Vec::new()));

        let shorter = json!([{"id": "/shop/web", "cmd": "run"}]);
        assert_eq!(apply_to(&mut state, &shorter, true).unwrap(), ["/shop/web"]);
        assert!(
            state.apps[&PathId::new("/shop/web")]
                .health_checks
                .is_empty()
        );
    }

    #[test]
    fn errors_name_the_definition() {
        let (a, mut state) = (json!({"id": "a", "cmd": "run"}), State::default());
        apply_to(&mut state, &json!([a]), false).unwrap();
        for (file, replace, expected) in [
            (
                json!([a, {"id": "b", "cmd": "run"}]),
                false,
                "[/a] already exists",
            ),
            (json!([a, a]), true, "'/a' is defined more than once"),
            (
                json!([a, {"id": "b", "cmd": "run", "cpus": -1}]),
                true,
                "/b: /cpus",
            ),
        ] {
            let error = apply_to(&mut state, &file, replace).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
