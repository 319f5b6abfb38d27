//! Finds the fields of an app that the target would accept but not keep.
//!
//! The definition is built here with the scheduler's own code and compared with the source's, so no
//! list of supported fields has to be maintained.

use super::source::SourceApp;
use anyhow::{Context as _, Result, anyhow};
use serde_json::Value;
use std::sync::Arc;
use tepui_marathon_machine::{
    MarathonCommand, PathId, Settings, State, Version,
    command::{RequestOrigin, RequestedChange},
    update,
};

/// The target's flags that affect how a definition is stored.
const DEFINITION_FLAGS: [&str; 4] = [
    "compatibility",
    "default_network_name",
    "mesos_bridge_name",
    "mesos_role",
];

/// Deprecated fields that are converted as a whole, as parent and key.
const CONVERTED_FIELDS: [(&str, &str); 5] = [
    ("", "ports"),
    ("", "uris"),
    ("/container/docker", "network"),
    ("/ipAddress", "labels"),
    ("/ipAddress", "networkName"),
];

/// Deprecated lists that become `container.portMappings`, as parent and key.
const PORT_MAPPING_LISTS: [(&str, &str); 2] = [
    ("/container/docker", "portMappings"),
    ("/ipAddress/discovery", "ports"),
];

/// Returns the settings under which the target builds definitions, given its `GET /config`.
pub(super) fn target_settings(config: &Value) -> Result<Settings> {
    let flags = DEFINITION_FLAGS
        .iter()
        .filter_map(|name| Some(format!("--{name}={}", config[name].as_str()?)));
    // The target's dry run has already checked the features.
    let features = "--enable_features=external_volumes,gpu_resources,secrets".to_owned();
    crate::config::settings_from_flags(flags.chain([features]))
}

/// Returns the paths of the fields whose values the target would drop or change.
pub(super) fn dropped_fields(app: &SourceApp, settings: &Settings) -> Result<Vec<String>> {
    let mut source = Value::Object(app.body.clone());
    // The import chooses the instance count itself.
    remove_field(&mut source, "", "instances");
    remove_field(&mut source, "", "scaling");
    let stored = build_definition(&source, app.is_pod(), settings)?;
    let mut paths = Vec::new();
    for (parent, key) in CONVERTED_FIELDS {
        remove_field(&mut source, parent, key);
    }
    for (parent, key) in PORT_MAPPING_LISTS {
        let Some(Value::Array(mut ports)) = remove_field(&mut source, parent, key) else {
            continue;
        };
        for port in &mut ports {
            // It becomes `containerPort`.
            remove_field(port, "", "number");
        }
        let mappings = &stored["container"]["portMappings"];
        let path = format!("{parent}/{key}");
        collect_missing(&ports.into(), mappings, &path, &mut paths);
    }
    // Marathon up to 1.4 repeats the service ports of port mappings as port definitions.
    if stored["portDefinitions"].is_null() {
        let definitions = source.get_mut("portDefinitions");
        for port in definitions
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            remove_field(port, "", "port");
            remove_field(port, "", "protocol");
        }
    }
    collect_missing(&source, &stored, "", &mut paths);
    Ok(paths)
}

fn remove_field(value: &mut Value, parent: &str, key: &str) -> Option<Value> {
    value.pointer_mut(parent)?.as_object_mut()?.remove(key)
}

/// Returns the definition that the import's request for `body` stores.
fn build_definition(body: &Value, is_pod: bool, settings: &Settings) -> Result<Value> {
    let mut settings = settings.clone();
    // The groups that allow the role exist only on the target.
    if let Some(role) = body["role"].as_str().filter(|_| !settings.lenient_roles) {
        role.clone_into(&mut settings.role);
    }
    let mut state = State::default();
    state.groups.insert(PathId::root(), Arc::default());
    let change = if is_pod {
        RequestedChange::CreatePod(body.clone().into())
    } else {
        RequestedChange::UpdateApps {
            apps: vec![body.clone().into()],
            partial: false,
            create: true,
        }
    };
    let command = MarathonCommand {
        change,
        force: false,
        dry_run: true,
        options: Default::default(),
        queue: false,
        origin: RequestOrigin::default(),
    };
    let updated = update::compute_update(&state, &settings, &command, Version(1), false)
        .map_err(|it| anyhow!("{}", it.rejection))?;
    let app = updated
        .tree
        .apps
        .values()
        .next()
        .context("no app was built")?;
    Ok(serde_json::to_value(&**app)?)
}

/// Adds the path of each value in `source` that `stored` does not have. Paths are in Marathon's
/// notation.
fn collect_missing(source: &Value, stored: &Value, path: &str, paths: &mut Vec<String>) {
    let is_kept = match (source, stored) {
        (Value::Object(fields), _) => {
            for (key, value) in fields {
                collect_missing(value, &stored[key], &format!("{path}/{key}"), paths);
            }
            true
        }
        (Value::Array(items), _) => {
            // Some lists are sets, whose order is not kept.
            let candidates = stored.as_array().map_or(&[][..], Vec::as_slice);
            for (index, item) in items.iter().enumerate() {
                if !candidates.iter().any(|it| contains(it, item)) {
                    collect_missing(item, &stored[index], &format!("{path}({index})"), paths);
                }
            }
            true
        }
        // Port 0 asks for any port, and responses omit fields that are off.
        (Value::Number(number), _) => {
            let number = number.as_f64();
            let is_unset = stored.is_null() || path.ends_with("/port") || path.ends_with("Port");
            number == stored.as_f64() || number == Some(0.0) && is_unset
        }
        // Keywords are stored in one case.
        (Value::String(text), Value::String(other)) => text.eq_ignore_ascii_case(other),
        (Value::String(text), Value::Null) => text.is_empty(),
        (Value::Null, _) | (Value::Bool(false), Value::Null) => true,
        _ => source == stored,
    };
    if !is_kept {
        paths.push(path.to_owned());
    }
}

fn contains(stored: &Value, source: &Value) -> bool {
    let mut paths = Vec::new();
    collect_missing(source, stored, "", &mut paths);
    paths.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn dropped(mut app: Value, config: &Value) -> Vec<String> {
        app["id"] = "/shop/web".into();
        app["cmd"] = "true".into();
        dropped_fields(&SourceApp::new(&app), &target_settings(config).unwrap()).unwrap()
    }

    #[test]
    fn fields_that_are_not_stored_are_found() {
        let port = json!({"number": 80, "name": "http", "protocol": "tcp", "labels": {"a": "b"}});
        for (app, expected) in [
            (json!({"executorResources": {"cpus": 0.5}}), &[][..]),
            (json!({"storeUrls": [], "future": null, "tty": false}), &[]),
            (json!({"uris": ["http://a/b"], "ports": [0]}), &[]),
            (json!({"role": "shop", "dependencies": ["/db"]}), &[]),
            (json!({"storeUrls": ["http://a/b"]}), &["/storeUrls(0)"]),
            (json!({"future": {"size": 1}}), &["/future/size"]),
            (
                json!({"healthChecks": [{"path": "/", "portIndex": 0, "ignoreHttp1xx": true}]}),
                &["/healthChecks(0)/ignoreHttp1xx"],
            ),
            (
                json!({"fetch": [{"uri": "http://a/b", "outputFile": "c"}]}),
                &["/fetch(0)/outputFile"],
            ),
            (
                json!({"ipAddress":
                    {"networkName": "n", "groups": ["g"], "discovery": {"ports": [port]}}}),
                &[
                    "/ipAddress/discovery/ports(0)/labels/a",
                    "/ipAddress/groups(0)",
                ],
            ),
            (
                json!({"portDefinitions": [{"port": 10001, "protocol": "tcp", "labels": {}}],
                    "container": {"type": "DOCKER", "docker": {"image": "a", "network": "BRIDGE",
                        "portMappings": [{"containerPort": 80, "servicePort": 10001}]}}}),
                &[],
            ),
        ] {
            assert_eq!(dropped(app.clone(), &Value::Null), expected, "{app}");
        }
        let lenient = json!({"compatibility": "1.8"});
        assert_eq!(dropped(json!({"role": "shop"}), &lenient), ["/role"]);
    }

    #[test]
    fn definitions_that_marathon_returned_are_kept_whole() {
        let settings = target_settings(&Value::Null).unwrap();
        let recordings = [
            include_str!("../../machine/tests/golden/corpus.jsonl"),
            include_str!("../../machine/tests/golden/random.jsonl"),
            include_str!("../../machine/tests/golden/pods.jsonl"),
        ];
        let mut count = 0;
        for line in recordings.iter().flat_map(|it| it.lines()) {
            let step: Value = serde_json::from_str(line).unwrap();
            let response = &step["json"];
            for app in [response, &response["app"]] {
                // A rejected app is not imported at all.
                if (app["cpus"].is_number() || app["containers"].is_array())
                    && let Ok(paths) = dropped_fields(&SourceApp::new(app), &settings)
                {
                    assert!(paths.is_empty(), "{paths:?} of {app}");
                    count += 1;
                }
            }
        }
        assert!(count > 100, "{count}");
    }
}
