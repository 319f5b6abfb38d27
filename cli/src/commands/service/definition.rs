//! Helpers for Marathon app, pod and group definitions.

use crate::{commands::rows, exit_code::FailureKind};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_marathon::field_table::SERVICE;
use tepui_operator_api::text;

pub(crate) fn is_group(definition: &Value) -> bool {
    definition.get("apps").is_some() || definition.get("groups").is_some()
}

/// Returns whether this is the definition of a pod, or a pod in the form of an app.
pub(super) fn is_pod(definition: &Value) -> bool {
    definition.get("containers").is_some() || definition.get("pod").is_some()
}

/// Returns whether an app or a pod has persistent volumes.
pub(super) fn has_persistent_volumes(definition: &Value) -> bool {
    let owner = definition.get("pod").unwrap_or(definition);
    let volumes = rows(owner.get("container").unwrap_or(owner), "volumes");
    volumes.iter().any(|it| it["persistent"].is_object())
}

/// Returns the apps, pods and groups of a file as complete definitions with absolute IDs.
///
/// # Errors
/// The file is empty, contains anything else, or has an app without an ID.
pub(crate) fn normalize(file: Value) -> Result<Vec<Value>> {
    let mut definitions = match file {
        Value::Array(definitions) => definitions,
        definition => vec![definition],
    };
    ensure!(
        !definitions.is_empty() && definitions.iter().all(Value::is_object),
        FailureKind::Usage.error("the file must contain a service, a list of services or a group")
    );
    for definition in &mut definitions {
        let id = resolve_id(text(definition, "id"), "");
        let is_root_group =
            is_group(definition) && (definition["id"].is_null() || definition["id"].is_string());
        ensure!(
            id != "/" || is_root_group,
            FailureKind::Usage
                .error("the service definition needs an id, such as \"id\": \"/shop/web\"")
        );
        definition["id"] = id.into();
        if is_group(definition) {
            complete_group(definition);
        }
    }
    Ok(definitions)
}

/// Makes a group replace the stored one. The API keeps omitted dependencies, and takes the
/// `version` of an exported group as a request to roll back.
fn complete_group(group: &mut Value) {
    let Some(fields) = group.as_object_mut() else {
        return;
    };
    fields.remove("version");
    fields.entry("dependencies").or_insert(json!([]));
    let groups = fields.get_mut("groups").and_then(Value::as_array_mut);
    groups.into_iter().flatten().for_each(complete_group);
}

/// Resolves an ID, which may be relative to `group`.
pub(crate) fn resolve_id(id: &str, group: &str) -> String {
    let base = if id.starts_with('/') { "" } else { group };
    let mut segments = Vec::new();
    for segment in base.split('/').chain(id.split('/')) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    format!("/{}", segments.join("/"))
}

/// Returns the IDs of all apps in normalized definitions, including the members of groups.
pub(crate) fn app_ids(definitions: &[Value]) -> Vec<String> {
    let ids = definitions.iter().flat_map(|it| {
        if is_group(it) {
            member_ids(it, "")
        } else {
            vec![text(it, "id").to_owned()]
        }
    });
    ids.collect()
}

fn member_ids(group: &Value, parent: &str) -> Vec<String> {
    let id = resolve_id(text(group, "id"), parent);
    let apps = rows(group, "apps").iter();
    let apps = apps.map(|it| resolve_id(text(it, "id"), &id));
    let groups = rows(group, "groups").iter();
    apps.chain(groups.flat_map(|it| member_ids(it, &id)))
        .collect()
}

/// Returns the `dependencies` of a definition in `parent` and of its members, each as the absolute
/// IDs of the dependent and of what it depends on.
pub(super) fn dependencies(definition: &Value, parent: &str) -> Vec<(String, String)> {
    let id = resolve_id(text(definition, "id"), parent);
    let base = if is_group(definition) { &id } else { parent };
    let own = rows(definition, "dependencies").iter();
    let own = own.filter_map(|it| Some((id.clone(), resolve_id(it.as_str()?, base))));
    let members = ["apps", "groups"].map(|key| rows(definition, key));
    own.chain(
        members
            .into_iter()
            .flatten()
            .flat_map(|it| dependencies(it, &id)),
    )
    .collect()
}

/// A request to one of Marathon's own endpoints.
#[derive(Debug, PartialEq)]
pub(super) struct DeployRequest {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: Value,
}

/// Chooses the request for normalized definitions: one app, one group or a list of apps.
///
/// # Errors
/// No single request has the required effect.
pub(super) fn marathon_request(definitions: &[Value], update: bool) -> Result<DeployRequest> {
    ensure!(
        !definitions.iter().any(is_pod),
        FailureKind::Usage.error(
            "`tepui service` manages pods only with tepui-marathon; send the pod to this \
             scheduler's /v2/pods instead"
        )
    );
    let (method, path, body) = match definitions {
        [one] => {
            let kind = if is_group(one) { "groups" } else { "apps" };
            if update {
                ("PUT", format!("/v2/{kind}{}", text(one, "id")), one.clone())
            } else {
                ("POST", format!("/v2/{kind}"), one.clone())
            }
        }
        apps if update && !apps.iter().any(is_group) => ("PUT", "/v2/apps".to_owned(), apps.into()),
        _ => {
            return Err(FailureKind::Usage.error(
                "this scheduler takes several definitions only as a list of services for `tepui \
                 service apply`; use that, or one file for each",
            ));
        }
    };
    Ok(DeployRequest { method, path, body })
}

/// Returns a service's definition without its runtime status and version fields.
pub(super) fn without_status_fields(app: &Value) -> Value {
    let mut app = app.get("pod").unwrap_or(app).clone();
    if let Some(fields) = app.as_object_mut() {
        let reported = SERVICE.fields().iter().filter(|field| field.is_status());
        let reported = reported.map(|field| field.name);
        for name in reported.chain(["version", "versionInfo"]) {
            fields.remove(name);
        }
    }
    app
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definition_kind_selects_method_and_path() {
        for (file, update, expected) in [
            (json!({"id": "/web"}), false, Some(("POST", "/v2/apps"))),
            (json!({"id": "web"}), true, Some(("PUT", "/v2/apps/web"))),
            (
                json!({"id": "s", "apps": []}),
                false,
                Some(("POST", "/v2/groups")),
            ),
            (
                json!({"id": "s", "groups": []}),
                true,
                Some(("PUT", "/v2/groups/s")),
            ),
            (
                json!([{"id": "a"}, {"id": "b"}]),
                true,
                Some(("PUT", "/v2/apps")),
            ),
            (json!([{"id": "a"}, {"id": "b"}]), false, None),
            (json!({"cmd": "x"}), false, None),
            (json!({"id": "/p", "containers": []}), false, None),
            (json!([]), true, None),
            (json!("web"), false, None),
        ] {
            let actual = normalize(file.clone())
                .and_then(|it| marathon_request(&it, update))
                .ok();
            let actual = actual.as_ref().map(|it| (it.method, it.path.as_str()));
            assert_eq!(actual, expected, "{file}");
        }
    }

    #[test]
    fn only_the_definition_is_left_of_a_response() {
        let response = json!({"id": "/web", "mem": 32, "version": "1", "tasksRunning": 2,
            "images": [{"image": "nginx"}]});
        let definition = without_status_fields(&response);
        assert_eq!(definition, json!({"id": "/web", "mem": 32}));
    }

    #[test]
    fn member_ids_are_relative_to_their_group() {
        let file = json!([{"id": "web"}, {"id": "shop", "version": "1", "apps": [{"id": "/shop/a"}],
            "groups": [{"id": "db", "apps": [{"id": "b"}]}]}]);
        let definitions = normalize(file).unwrap();
        assert_eq!(app_ids(&definitions), ["/web", "/shop/a", "/shop/db/b"]);
        assert_eq!(definitions[1]["groups"][0]["dependencies"], json!([]));
        assert!(definitions[1].get("version").is_none());
    }

    #[test]
    fn dependencies_are_relative_to_the_enclosing_group() {
        let group = json!({"id": "/g", "dependencies": ["../x"],
            "apps": [{"id": "a", "dependencies": ["b", "/c"]}]});
        let expected = [("/g", "/x"), ("/g/a", "/g/b"), ("/g/a", "/c")];
        let expected = expected.map(|it| (it.0.to_owned(), it.1.to_owned()));
        assert_eq!(dependencies(&group, ""), expected);
    }
}
