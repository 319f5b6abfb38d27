//! Reads groups, apps and pods from Marathon's responses, as definitions that can be sent to another
//! Marathon.

use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Fields that responses add to an app definition.
const RESPONSE_ONLY_FIELDS: [&str; 13] = [
    "deployments",
    "lastTaskFailure",
    "readinessCheckResults",
    "taskRateLimit",
    "taskStats",
    "tasks",
    "tasksHealthy",
    "tasksRunning",
    "tasksStaged",
    "tasksStats",
    "tasksUnhealthy",
    "version",
    "versionInfo",
];

/// Overlapping fields that Marathon up to 1.4 returns together. If the first is present, the second
/// is dropped, unless only the second has entries.
const DUPLICATE_FIELDS: [(&str, &str); 5] = [
    ("fetch", "uris"),
    ("portDefinitions", "ports"),
    ("networks", "ipAddress"),
    ("ipAddress", "portDefinitions"),
    ("ipAddress", "ports"),
];

/// The selected groups and apps of a Marathon.
#[derive(Debug, Default)]
pub(super) struct MarathonInventory {
    /// Groups by path, excluding the root.
    pub groups: BTreeMap<String, SourceGroup>,
    /// Apps and pods by path.
    pub apps: BTreeMap<String, SourceApp>,
}

/// A group's own settings, without its apps and subgroups.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct SourceGroup {
    /// Paths of the apps and groups that this group depends on.
    pub dependencies: Vec<String>,
    /// Whether the group's name is the role of all its apps.
    pub enforces_role: bool,
    /// Whether the group has apps, pods or subgroups, whose import creates it implicitly.
    pub has_members: bool,
}

impl SourceGroup {
    /// Returns whether both groups have the same dependencies, in any order, and role enforcement.
    pub fn has_settings_of(&self, other: &SourceGroup) -> bool {
        let dependencies = BTreeSet::from_iter(&self.dependencies);
        self.enforces_role == other.enforces_role
            && dependencies == BTreeSet::from_iter(&other.dependencies)
    }
}

/// An app or pod as read from Marathon.
#[derive(Debug, Clone, Default)]
pub(super) struct SourceApp {
    /// The app's definition, without response-only fields.
    pub body: Map<String, Value>,
    /// The desired number of instances.
    pub instances: u64,
}

/// The apps and groups selected with `--only`, including the groups' contents. An empty list
/// selects everything.
#[derive(Debug, Clone, Default)]
pub(super) struct PathSelection(Vec<String>);

impl PathSelection {
    pub fn new(paths: &[String]) -> PathSelection {
        let absolute = |it: &String| format!("/{}", it.trim_matches('/'));
        let mut paths: Vec<String> = paths.iter().map(absolute).collect();
        // Selecting the root selects everything.
        if paths.iter().any(|it| it == "/") {
            paths.clear();
        }
        PathSelection(paths)
    }

    /// Returns whether an app or group is selected.
    pub fn contains(&self, id: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|it| is_within(id, it))
    }

    /// Returns whether any selected path is inside `group`.
    fn has_path_within(&self, group: &str) -> bool {
        self.0.iter().any(|it| is_within(it, group))
    }
}

/// Returns whether `id` equals `ancestor` or is below it.
fn is_within(id: &str, ancestor: &str) -> bool {
    let suffix = id.strip_prefix(ancestor);
    suffix.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

impl MarathonInventory {
    /// Parses the response to `GET /v2/groups`.
    pub fn new(root: &Value, selection: &PathSelection) -> MarathonInventory {
        let mut inventory = MarathonInventory::default();
        let mut groups = vec![root];
        while let Some(group) = groups.pop() {
            let subgroups = json_array(group, "groups");
            let apps = json_array(group, "apps");
            let id = json_str(group, "id");
            if id != "/" && (selection.contains(id) || selection.has_path_within(id)) {
                let dependencies = json_array(group, "dependencies").iter();
                let it = SourceGroup {
                    dependencies: dependencies
                        .filter_map(Value::as_str)
                        .map(str::to_owned)
                        .collect(),
                    enforces_role: group["enforceRole"] == true,
                    has_members: ["apps", "pods", "groups"]
                        .iter()
                        .any(|it| !json_array(group, it).is_empty()),
                };
                inventory.groups.insert(id.to_owned(), it);
            }
            for app in apps
                .iter()
                .filter(|it| selection.contains(json_str(it, "id")))
            {
                inventory
                    .apps
                    .insert(json_str(app, "id").to_owned(), SourceApp::new(app));
            }
            groups.extend(subgroups);
        }
        inventory
    }

    /// Adds the selected pods of a response to `GET /v2/pods`.
    pub fn add_pods(&mut self, pods: &Value, selection: &PathSelection) {
        for pod in pods.as_array().into_iter().flatten() {
            let id = json_str(pod, "id");
            if selection.contains(id) {
                self.apps.insert(id.to_owned(), SourceApp::new(pod));
            }
        }
    }
}

impl SourceApp {
    /// Reads an app or pod of a response.
    pub fn new(json: &Value) -> SourceApp {
        let mut body = json.as_object().cloned().unwrap_or_default();
        body.retain(|key, value| !value.is_null() && !RESPONSE_ONLY_FIELDS.contains(&key.as_str()));
        let is_empty_list = |it: &Value| it.as_array().is_some_and(Vec::is_empty);
        for (preferred, duplicate) in DUPLICATE_FIELDS {
            let is_redundant = body.get(preferred).is_some_and(|it| {
                !is_empty_list(it) || body.get(duplicate).is_none_or(is_empty_list)
            });
            if is_redundant {
                body.remove(duplicate);
            }
        }
        let instances = json.get("scaling").unwrap_or(json)["instances"].as_u64();
        SourceApp {
            instances: instances.unwrap_or(1),
            body,
        }
    }

    /// Returns whether this is a pod.
    pub fn is_pod(&self) -> bool {
        self.body.contains_key("containers")
    }

    /// Returns whether the app has persistent or external volumes, whose data is not imported.
    pub fn has_stateful_volumes(&self) -> bool {
        let container = self.body.get("container");
        let volumes = container.map_or(self.body.get("volumes"), |it| it.get("volumes"));
        let volumes = volumes.and_then(Value::as_array).into_iter();
        let is_stateful = |it: &Value| it.get("persistent").or(it.get("external")).is_some();
        volumes.flatten().any(is_stateful)
    }

    /// Returns whether the app has the `executorResources` that `source` sets.
    pub fn has_executor_resources_of(&self, source: &SourceApp) -> bool {
        match [self, source].map(|it| it.body.get("executorResources")) {
            [Some(own), Some(Value::Object(wanted))] => wanted
                .iter()
                .all(|(name, value)| own[name].as_f64() == value.as_f64()),
            [own, wanted] => own == wanted,
        }
    }

    /// Returns the names of the secrets that the app uses.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let secrets = self.body.get("secrets").and_then(Value::as_object);
        let secrets = secrets.into_iter().flat_map(Map::values);
        secrets.map(|it| json_str(it, "source").trim_start_matches('/'))
    }

    /// Returns the paths of the apps and groups that the app depends on.
    pub fn dependencies(&self) -> impl Iterator<Item = &str> {
        let dependencies = self.body.get("dependencies").and_then(Value::as_array);
        dependencies.into_iter().flatten().filter_map(Value::as_str)
    }
}

/// Splits apps into batches that are deployed independently. Apps linked by dependencies share a
/// batch, so an app that never starts does not block unrelated apps.
pub(super) fn dependency_batches(
    apps: &[String],
    inventory: &MarathonInventory,
) -> Vec<Vec<String>> {
    // Union-find: each app points to another app of its batch, or to itself.
    let mut parents: BTreeMap<&str, &str> = BTreeMap::new();
    fn find_root<'a>(parents: &BTreeMap<&'a str, &'a str>, mut id: &'a str) -> &'a str {
        while let Some(other) = parents.get(id).filter(|it| **it != id) {
            id = other;
        }
        id
    }
    for id in apps {
        let app = inventory.apps.get(id);
        let app_dependencies = app.into_iter().flat_map(SourceApp::dependencies);
        let groups = inventory
            .groups
            .iter()
            .filter(|(group, _)| is_within(id, group));
        let groups = groups.flat_map(|(_, it)| it.dependencies.iter().map(String::as_str));
        for dependency in app_dependencies.chain(groups) {
            for other in apps.iter().filter(|it| is_within(it, dependency)) {
                let (one, other) = (find_root(&parents, id), find_root(&parents, other));
                parents.insert(one, other);
            }
        }
    }
    let mut batches: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for id in apps {
        batches
            .entry(find_root(&parents, id))
            .or_default()
            .push(id.clone());
    }
    batches.into_values().collect()
}

pub(super) fn json_array<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn json_str<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn sample_root_group() -> Value {
        let app =
            |id: &str| json!({"id": id, "instances": 2, "version": "2026-01-01T00:00:00.000Z"});
        json!({"id": "/", "apps": [app("/alone")], "groups": [
            {"id": "/base", "apps": [app("/base/db")], "groups": []},
            {"id": "/shop", "apps": [app("/shop/api")], "dependencies": ["/base"], "groups": [
                {"id": "/shop/in", "apps": [app("/shop/in/web")], "enforceRole": null},
            ]},
            {"id": "/shop-x", "apps": [app("/shop-x/a")]},
        ]})
    }

    #[test]
    fn selection_includes_descendants_and_ancestor_groups() {
        let ids = |paths: &[&str]| {
            let paths: Vec<String> = paths.iter().map(|it| (*it).to_owned()).collect();
            let inventory =
                MarathonInventory::new(&sample_root_group(), &PathSelection::new(&paths));
            let apps: Vec<String> = inventory.apps.into_keys().collect();
            let groups: Vec<String> = inventory.groups.into_keys().collect();
            (apps.join(" "), groups.join(" "))
        };
        let (apps, groups) = ids(&["shop"]);
        assert_eq!(apps, "/shop/api /shop/in/web");
        assert_eq!(groups, "/shop /shop/in");
        assert_eq!(
            ids(&["/shop/in/web"]),
            ("/shop/in/web".into(), "/shop /shop/in".into())
        );
        assert_eq!(ids(&["/"]), ids(&[]));
    }

    #[test]
    fn dependent_apps_are_in_one_batch() {
        let inventory = MarathonInventory::new(&sample_root_group(), &PathSelection::default());
        let apps: Vec<String> = inventory.apps.keys().cloned().collect();
        let batches = dependency_batches(&apps, &inventory);
        let mut batches: Vec<String> = batches.iter().map(|it| it.join(" ")).collect();
        batches.sort();
        assert_eq!(
            batches,
            ["/alone", "/base/db /shop/api /shop/in/web", "/shop-x/a"]
        );
    }

    /// The input is in the format of Marathon 1.4, which returns both deprecated and current
    /// fields.
    #[test]
    fn response_only_and_duplicate_fields_are_removed() {
        let app = SourceApp::new(&json!({
            "id": "/a", "instances": 3, "cmd": null, "fetch": [{"uri": "x"}], "uris": ["x"],
            "ports": [10000], "portDefinitions": [{"port": 10000}], "tasksRunning": 3,
            "container": {"volumes": [{"persistent": {"size": 1}}]},
            "secrets": {"pw": {"source": "/db/password"}},
        }));
        let keys: Vec<&String> = app.body.keys().collect();
        assert_eq!(
            keys,
            [
                "container",
                "fetch",
                "id",
                "instances",
                "portDefinitions",
                "secrets"
            ]
        );
        assert!(app.has_stateful_volumes());
        assert_eq!(app.secrets().collect::<Vec<_>>(), ["db/password"]);
        assert_eq!(app.instances, 3);
        let app = SourceApp::new(&json!({"fetch": [], "uris": ["x"]}));
        assert_eq!(app.body["uris"], json!(["x"]));
    }
}
