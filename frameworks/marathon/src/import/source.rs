//! What a Marathon has, out of its answers: groups, and definitions that another one takes.

use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// What answers add to a definition.
const TOLD: [&str; 14] = [
    "deployments",
    "lastTaskFailure",
    "readinessCheckResults",
    "storeUrls",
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

/// Old and new words for the same, as Marathon has both of them up to 1.4; the first counts.
const TWICE: [(&str, &str); 5] = [
    ("fetch", "uris"),
    ("portDefinitions", "ports"),
    ("networks", "ipAddress"),
    ("ipAddress", "portDefinitions"),
    ("ipAddress", "ports"),
];

/// A part of a Marathon.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// By path, without the root.
    pub groups: BTreeMap<String, Group>,
    /// By path.
    pub apps: BTreeMap<String, App>,
}

/// A group, without what is in it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Group {
    /// Paths of what runs before it.
    pub dependencies: Vec<String>,
    /// Its name is the role of all that is in it.
    pub enforces_role: bool,
    /// It would be there without being made.
    pub is_used: bool,
}

/// An app.
#[derive(Debug, Clone, Default)]
pub(super) struct App {
    /// Its definition, without what only answers have.
    pub body: Map<String, Value>,
    /// How many instances it is to have.
    pub instances: u64,
}

/// Which part is meant: all, or groups and apps with what is in them.
#[derive(Debug, Clone, Default)]
pub(super) struct Part(Vec<String>);

impl Part {
    pub fn new(paths: &[String]) -> Part {
        let absolute = |it: &String| format!("/{}", it.trim_matches('/'));
        let mut paths: Vec<String> = paths.iter().map(absolute).collect();
        // The root is all.
        if paths.iter().any(|it| it == "/") {
            paths.clear();
        }
        Part(paths)
    }

    /// Whether an app or a group is in it.
    pub fn has(&self, id: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|it| is_within(id, it))
    }

    /// Whether something that it names is in a group.
    fn is_in(&self, group: &str) -> bool {
        self.0.iter().any(|it| is_within(it, group))
    }
}

/// Whether a path is another one, or below it.
fn is_within(id: &str, other: &str) -> bool {
    let below = id.strip_prefix(other);
    below.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

impl Found {
    /// Out of the answer to `GET /v2/groups`.
    pub fn new(root: &Value, part: &Part) -> Found {
        let mut found = Found::default();
        let mut groups = vec![root];
        while let Some(group) = groups.pop() {
            let inner = list(group, "groups");
            let apps = list(group, "apps");
            let id = text(group, "id");
            if id != "/" && (part.has(id) || part.is_in(id)) {
                let dependencies = list(group, "dependencies").iter();
                let it = Group {
                    dependencies: dependencies
                        .filter_map(Value::as_str)
                        .map(str::to_owned)
                        .collect(),
                    enforces_role: group["enforceRole"] == true,
                    is_used: !apps.is_empty() || !inner.is_empty(),
                };
                found.groups.insert(id.to_owned(), it);
            }
            for app in apps.iter().filter(|it| part.has(text(it, "id"))) {
                found.apps.insert(text(app, "id").to_owned(), App::new(app));
            }
            groups.extend(inner);
        }
        found
    }
}

impl App {
    fn new(shown: &Value) -> App {
        let mut body = shown.as_object().cloned().unwrap_or_default();
        body.retain(|key, value| !value.is_null() && !TOLD.contains(&key.as_str()));
        for (counts, other) in TWICE {
            if body.contains_key(counts) {
                body.remove(other);
            }
        }
        App {
            instances: shown["instances"].as_u64().unwrap_or(1),
            body,
        }
    }

    /// Whether it has data that stay where they are.
    pub fn keeps_data(&self) -> bool {
        let container = self.body.get("container");
        let volumes = container.map_or(&[][..], |it| list(it, "volumes"));
        let is_kept = |it: &Value| it.get("persistent").or(it.get("external")).is_some();
        volumes.iter().any(is_kept)
    }

    /// The names of its secrets.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let secrets = self.body.get("secrets").and_then(Value::as_object);
        let secrets = secrets.into_iter().flat_map(Map::values);
        secrets.map(|it| text(it, "source").trim_start_matches('/'))
    }

    /// Paths of what runs before it.
    pub fn dependencies(&self) -> impl Iterator<Item = &str> {
        let dependencies = self.body.get("dependencies").and_then(Value::as_array);
        dependencies.into_iter().flatten().filter_map(Value::as_str)
    }
}

/// Apps in bundles: those that wait for one another are in one, so that one which never runs
/// holds up no others.
pub(super) fn bundles(apps: &[String], of: &Found) -> Vec<Vec<String>> {
    // Each app and group leads to another one of its bundle, or to itself.
    let mut next: BTreeMap<&str, &str> = BTreeMap::new();
    fn first<'a>(next: &BTreeMap<&'a str, &'a str>, mut id: &'a str) -> &'a str {
        while let Some(other) = next.get(id).filter(|it| **it != id) {
            id = other;
        }
        id
    }
    for id in apps {
        let app = of.apps.get(id);
        let own = app.into_iter().flat_map(App::dependencies);
        let groups = of.groups.iter().filter(|(group, _)| is_within(id, group));
        let groups = groups.flat_map(|(_, it)| it.dependencies.iter().map(String::as_str));
        for needed in own.chain(groups) {
            for other in apps.iter().filter(|it| is_within(it, needed)) {
                let (one, other) = (first(&next, id), first(&next, other));
                next.insert(one, other);
            }
        }
    }
    let mut bundles: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for id in apps {
        bundles
            .entry(first(&next, id))
            .or_default()
            .push(id.clone());
    }
    bundles.into_values().collect()
}

pub(super) fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn root() -> Value {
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
    fn a_part_has_what_is_in_it_and_the_groups_around() {
        let ids = |paths: &[&str]| {
            let paths: Vec<String> = paths.iter().map(|it| (*it).to_owned()).collect();
            let found = Found::new(&root(), &Part::new(&paths));
            let apps: Vec<String> = found.apps.into_keys().collect();
            let groups: Vec<String> = found.groups.into_keys().collect();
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
    fn apps_that_wait_for_one_another_come_together() {
        let found = Found::new(&root(), &Part::default());
        let apps: Vec<String> = found.apps.keys().cloned().collect();
        let bundles = bundles(&apps, &found);
        let mut bundles: Vec<String> = bundles.iter().map(|it| it.join(" ")).collect();
        bundles.sort();
        assert_eq!(
            bundles,
            ["/alone", "/base/db /shop/api /shop/in/web", "/shop-x/a"]
        );
    }

    /// As Marathon 1.4 shows an app: everything in old and new words.
    #[test]
    fn definitions_lose_what_only_answers_have() {
        let app = App::new(&json!({
            "id": "/a", "instances": 3, "cmd": null, "fetch": [{"uri": "x"}], "uris": ["x"],
            "ports": [10000], "portDefinitions": [{"port": 10000}], "storeUrls": [], "tasksRunning": 3,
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
        assert!(app.keeps_data());
        assert_eq!(app.secrets().collect::<Vec<_>>(), ["db/password"]);
        assert_eq!(app.instances, 3);
    }
}
