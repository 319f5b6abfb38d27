//! A state that requests change, without instances and deployments.

use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Display, sync::Arc};
use tepui_marathon_machine::{
    App, Json, PathId, Settings, State, Version,
    command::{Ask, Change, Origin, Refusal},
    update,
};

/// Any will do.
const UUID: &str = "00000000-0000-0000-0000-000000000000";

pub struct World {
    pub state: State,
    pub settings: Settings,
    /// What later requests may name.
    saved: BTreeMap<String, String>,
    clock: i64,
}

/// What came of a request.
#[derive(Debug, Default)]
pub struct Answer {
    pub status: u16,
    pub json: Value,
    /// Of the fields that were refused.
    pub paths: Vec<String>,
    pub location: Option<String>,
}

impl Answer {
    fn of(status: u16, json: Value) -> Answer {
        Answer {
            status,
            json,
            ..Answer::default()
        }
    }
}

impl World {
    pub fn new(flags: &[&str]) -> World {
        let role = flags.iter().find_map(|it| it.strip_prefix("role="));
        let settings = Settings {
            role: role.unwrap_or("*").into(),
            features: flags.iter().map(|it| (*it).into()).collect(),
            ..Settings::default()
        };
        let mut world = World {
            state: State::default(),
            settings,
            saved: BTreeMap::new(),
            clock: 1_700_000_000_000,
        };
        world.clear();
        world
    }

    /// Removes everything. Versions of what was stay.
    pub fn clear(&mut self) {
        self.state = State {
            history: std::mem::take(&mut self.state.history),
            ..State::default()
        };
        self.state.groups.insert(PathId::root(), Arc::default());
    }

    pub fn save(&mut self, name: &str, value: Option<&Value>) {
        let value = value.and_then(Value::as_str).unwrap_or_default();
        self.saved.insert(format!("{{{name}}}"), value.to_owned());
    }

    fn fill(&self, text: &str) -> String {
        let fill = |text: String, (name, value): (&String, &String)| text.replace(name, value);
        self.saved.iter().fold(text.to_owned(), fill)
    }

    pub fn send(&mut self, request: &str, body: Option<&dyn Display>, raw: Option<&str>) -> Answer {
        let request = self.fill(request);
        let (method, uri) = request.split_once(' ').expect("a method and a path");
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let body = match (body, raw) {
            (Some(body), _) => serde_json::from_str(&self.fill(&body.to_string())),
            (None, Some(raw)) => {
                let mut values = serde_json::Deserializer::from_str(raw).into_iter();
                values.next().unwrap_or_else(|| serde_json::from_str(""))
            }
            (None, None) => Ok(Json::Null),
        };
        let Ok(body) = body else {
            return Answer::of(400, Value::Null);
        };
        if method == "GET" {
            return self.read(path);
        }
        let (kind, id) = self.split(path);
        let change = match (method, kind, id.is_root()) {
            ("POST", "apps", true) => Change::Create(body),
            ("PUT" | "PATCH", "apps", true) => match body {
                Json::Array(apps) => Change::UpdateAll {
                    apps,
                    partial: !query.contains("partialUpdate=false"),
                    create: method == "PUT",
                },
                _ => {
                    let mut answer = Answer::of(422, Value::Null);
                    answer.paths.push(String::new());
                    return answer;
                }
            },
            ("POST", "apps", false) => {
                let app = path.strip_suffix("/restart").expect("a restart");
                Change::Restart(self.split(app).1)
            }
            ("PUT" | "PATCH", "apps", _) => Change::Update {
                app: id,
                body,
                partial: !query.contains("partialUpdate=false"),
                create: method == "PUT",
            },
            ("DELETE", "apps", _) => Change::Delete(id),
            ("POST", "groups", _) => Change::CreateGroup(id, body),
            ("PUT", "groups", _) => Change::UpdateGroup(id, body),
            ("DELETE", "groups", _) => Change::DeleteGroup(id),
            other => panic!("{other:?}"),
        };
        self.ask(change, query)
    }

    fn split<'a>(&self, path: &'a str) -> (&'a str, PathId) {
        let path = path.strip_prefix("/v2/").expect("a path of the API");
        let (kind, id) = path.split_once('/').unwrap_or((path, ""));
        (kind, PathId::resolve(id, &PathId::root()))
    }

    fn ask(&mut self, change: Change, query: &str) -> Answer {
        self.clock += 1000;
        let version = Version(self.clock);
        let ask = Ask {
            change,
            force: query.contains("force=true"),
            dry_run: query.contains("dryRun=true"),
            queue: false,
            origin: Origin::default(),
        };
        let next = match update::next(&self.state, &self.settings, &ask, version) {
            Ok(next) => next,
            Err(refused) => return self::refused(refused.why),
        };
        if ask.dry_run {
            return Answer::of(200, Value::Null);
        }
        let made = match &ask.change {
            Change::CreateGroup(path, body) => {
                let id = body.get("id").and_then(Json::as_str).unwrap_or_default();
                Some(PathId::resolve(id, path))
            }
            _ => next.changes.apps.keys().next().cloned(),
        };
        let mut answer = match &next.answer {
            Some(app) => Answer::of(201, json!(app)),
            None => {
                let json = json!({"deploymentId": UUID, "version": next.version});
                Answer::of(if next.created { 201 } else { 200 }, json)
            }
        };
        answer.location = made.filter(|_| next.created).map(|it| it.to_string());
        for (id, change) in &next.changes.apps {
            for app in change.to.iter().cloned() {
                let versions = self.state.history.apps.entry(id.clone()).or_default();
                versions.insert(app.version, app);
            }
        }
        self.state.groups = next.tree.groups;
        self.state.apps = next.tree.apps;
        self.state.ports = next.ports;
        self.state.version = next.version;
        let changes = Arc::new(next.changes);
        self.state.history.changes.insert(next.version, changes);
        answer
    }

    fn read(&self, path: &str) -> Answer {
        if let Some((app, version)) = path.split_once("/versions") {
            return self.versions(&self.split(app).1, version);
        }
        let (kind, id) = self.split(path);
        let json = match (kind, path.strip_suffix("/apps")) {
            ("apps", _) => self.state.apps.get(&id).map(|it| json!({"app": it})),
            (_, Some(group)) => {
                let group = self.split(group).1;
                let apps = self
                    .state
                    .apps
                    .values()
                    .filter(|it| it.id.is_within(&group));
                Some(json!(apps.collect::<Vec<_>>()))
            }
            _ => self.group(&id),
        };
        match json {
            Some(json) => Answer::of(200, json),
            None => Answer::of(404, Value::Null),
        }
    }

    fn versions(&self, id: &PathId, version: &str) -> Answer {
        let known = self.state.history.apps.get(id);
        let Some(version) = version.strip_prefix('/') else {
            let versions = known.into_iter().flatten().map(|(version, _)| version);
            let versions: Vec<&Version> = versions.collect();
            return match known {
                Some(_) => Answer::of(200, json!({"versions": versions})),
                None => Answer::of(200, json!([self.state.version])),
            };
        };
        let Ok(version) = version.parse::<Version>() else {
            return Answer::of(422, Value::Null);
        };
        match known.and_then(|it| it.get(&version)) {
            Some(app) => Answer::of(200, json!(app)),
            None => Answer::of(404, Value::Null),
        }
    }

    fn group(&self, id: &PathId) -> Option<Value> {
        let group = self.state.groups.get(id)?;
        let within = |it: &PathId| it.parent().as_ref() == Some(id);
        let apps = self.state.apps.values().filter(|it| within(&it.id));
        let groups = self.state.groups.keys().filter(|it| within(it));
        let mut json = json!({
            "id": id,
            "apps": apps.collect::<Vec<&Arc<App>>>(),
            "pods": [],
            "groups": groups.map(|it| self.group(it)).collect::<Vec<_>>(),
            "dependencies": group.dependencies,
            "version": self.state.version,
        });
        if let Some(enforces) = group.enforce_role {
            json["enforceRole"] = enforces.into();
        }
        Some(json)
    }
}

fn refused(refusal: Refusal) -> Answer {
    let json = Value::from(format!("{refusal:?}"));
    let status = match &refusal {
        Refusal::Malformed(_) => 400,
        Refusal::Forbidden(_) => 403,
        Refusal::Absent(_) => 404,
        Refusal::Taken(_) | Refusal::Locked(_) => 409,
        Refusal::Full(_) => 507,
        Refusal::Unclear(_) | Refusal::Unread(_) | Refusal::Invalid(_) => 422,
    };
    let mut answer = Answer::of(status, json);
    if let Refusal::Unread(problems) | Refusal::Invalid(problems) = refusal {
        answer.paths = problems.into_iter().map(|it| it.path).collect();
    }
    answer
}
