//! Test harness that applies requests to app and group definitions, without instances or
//! deployments.

use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Display, sync::Arc};
use tepui_marathon_machine::{
    App, OrderedJson, PathId, Settings, State, Version,
    command::{CommandRejection, MarathonCommand, RequestOrigin, RequestedChange},
    update,
};

/// Placeholder deployment ID. The value is arbitrary.
const DEPLOYMENT_ID: &str = "00000000-0000-0000-0000-000000000000";

pub struct DefinitionHarness {
    pub state: State,
    pub settings: Settings,
    /// Values from earlier responses that later requests can reference as `{name}`.
    saved: BTreeMap<String, String>,
    clock: i64,
}

/// The response to a request.
#[derive(Debug, Default)]
pub struct TestResponse {
    pub status: u16,
    pub json: Value,
    /// Paths of the rejected fields.
    pub paths: Vec<String>,
    pub location: Option<String>,
}

impl TestResponse {
    fn new(status: u16, json: Value) -> TestResponse {
        TestResponse {
            status,
            json,
            ..TestResponse::default()
        }
    }
}

impl DefinitionHarness {
    pub fn new(flags: &[&str]) -> DefinitionHarness {
        let role = flags.iter().find_map(|it| it.strip_prefix("role="));
        let settings = Settings {
            role: role.unwrap_or("*").into(),
            features: flags.iter().map(|it| (*it).into()).collect(),
            ..Settings::default()
        };
        let mut world = DefinitionHarness {
            state: State::default(),
            settings,
            saved: BTreeMap::new(),
            clock: 1_700_000_000_000,
        };
        world.clear();
        world
    }

    /// Removes all apps and groups but keeps the version history.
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

    fn substitute_saved(&self, text: &str) -> String {
        let fill = |text: String, (name, value): (&String, &String)| text.replace(name, value);
        self.saved.iter().fold(text.to_owned(), fill)
    }

    pub fn send(
        &mut self,
        request: &str,
        body: Option<&dyn Display>,
        raw: Option<&str>,
    ) -> TestResponse {
        let request = self.substitute_saved(request);
        let (method, uri) = request
            .split_once(' ')
            .expect("request has a method and a path");
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let body = match (body, raw) {
            (Some(body), _) => serde_json::from_str(&self.substitute_saved(&body.to_string())),
            (None, Some(raw)) => {
                let mut values = serde_json::Deserializer::from_str(raw).into_iter();
                values.next().unwrap_or_else(|| serde_json::from_str(""))
            }
            (None, None) => Ok(OrderedJson::Null),
        };
        let Ok(body) = body else {
            return TestResponse::new(400, Value::Null);
        };
        if method == "GET" {
            return self.handle_get(path);
        }
        let (kind, id) = self.split_path(path);
        let change = match (method, kind, id.is_root()) {
            ("POST", "apps", true) => RequestedChange::CreateApp(body),
            ("PUT" | "PATCH", "apps", true) => match body {
                OrderedJson::Array(apps) => RequestedChange::UpdateApps {
                    apps,
                    partial: !query.contains("partialUpdate=false"),
                    create: method == "PUT",
                },
                _ => {
                    let mut response = TestResponse::new(422, Value::Null);
                    response.paths.push(String::new());
                    return response;
                }
            },
            ("POST", "apps", false) => {
                let app = path
                    .strip_suffix("/restart")
                    .expect("path ends with /restart");
                RequestedChange::RestartApp(self.split_path(app).1)
            }
            ("PUT" | "PATCH", "apps", _) => RequestedChange::UpdateApp {
                app: id,
                body,
                partial: !query.contains("partialUpdate=false"),
                create: method == "PUT",
            },
            ("DELETE", "apps", _) => RequestedChange::DeleteApp(id),
            ("POST", "groups", _) => RequestedChange::CreateGroup(id, body),
            ("PUT", "groups", _) => RequestedChange::UpdateGroup(id, body),
            ("DELETE", "groups", _) => RequestedChange::DeleteGroup(id),
            other => panic!("{other:?}"),
        };
        self.apply_change(change, query)
    }

    fn split_path<'a>(&self, path: &'a str) -> (&'a str, PathId) {
        let path = path.strip_prefix("/v2/").expect("path starts with /v2/");
        let (kind, id) = path.split_once('/').unwrap_or((path, ""));
        (kind, PathId::resolve(id, &PathId::root()))
    }

    fn apply_change(&mut self, change: RequestedChange, query: &str) -> TestResponse {
        self.clock += 1000;
        let version = Version(self.clock);
        let command = MarathonCommand {
            change,
            force: query.contains("force=true"),
            dry_run: query.contains("dryRun=true"),
            options: Default::default(),
            queue: false,
            origin: RequestOrigin::default(),
        };
        let next =
            match update::compute_update(&self.state, &self.settings, &command, version, true) {
                Ok(next) => next,
                Err(rejected) => return self::rejection_response(rejected.rejection),
            };
        if command.dry_run {
            return TestResponse::new(200, Value::Null);
        }
        let created_id = match &command.change {
            RequestedChange::CreateGroup(path, body) => {
                let id = body
                    .get("id")
                    .and_then(OrderedJson::as_str)
                    .unwrap_or_default();
                Some(PathId::resolve(id, path))
            }
            _ => next.changes.apps.keys().next().cloned(),
        };
        let mut response = match &next.created_app {
            Some(app) => TestResponse::new(201, json!(app)),
            None => {
                let json = json!({"deploymentId": DEPLOYMENT_ID, "version": next.version});
                TestResponse::new(if next.created { 201 } else { 200 }, json)
            }
        };
        response.location = created_id.filter(|_| next.created).map(|it| it.to_string());
        for (id, change) in &next.changes.apps {
            for app in change.to.iter().cloned() {
                let versions = self.state.history.apps.entry(id.clone()).or_default();
                versions.insert(app.version, app);
            }
        }
        self.state.instance_count = self.state.instance_count_after(&next.changes);
        self.state.groups = next.tree.groups;
        self.state.apps = next.tree.apps;
        self.state.ports = next.ports;
        self.state.version = next.version;
        let changes = Arc::new(next.changes);
        self.state.history.changes.insert(next.version, changes);
        response
    }

    fn handle_get(&self, path: &str) -> TestResponse {
        if let Some((app, version)) = path.split_once("/versions") {
            return self.get_versions(&self.split_path(app).1, version);
        }
        let (kind, id) = self.split_path(path);
        let json = match (kind, path.strip_suffix("/apps")) {
            ("apps", _) => self.state.apps.get(&id).map(|it| json!({"app": it})),
            (_, Some(group)) => {
                let group = self.split_path(group).1;
                let apps = self
                    .state
                    .apps
                    .values()
                    .filter(|it| it.id.is_within(&group));
                Some(json!(apps.collect::<Vec<_>>()))
            }
            _ => self.group_json(&id),
        };
        match json {
            Some(json) => TestResponse::new(200, json),
            None => TestResponse::new(404, Value::Null),
        }
    }

    fn get_versions(&self, id: &PathId, version: &str) -> TestResponse {
        let history = self.state.history.apps.get(id);
        let Some(version) = version.strip_prefix('/') else {
            let versions = history.into_iter().flatten().map(|(version, _)| version);
            let versions: Vec<&Version> = versions.collect();
            return match history {
                Some(_) => TestResponse::new(200, json!({"versions": versions})),
                None => TestResponse::new(200, json!([self.state.version])),
            };
        };
        let Ok(version) = version.parse::<Version>() else {
            return TestResponse::new(422, Value::Null);
        };
        match history.and_then(|it| it.get(&version)) {
            Some(app) => TestResponse::new(200, json!(app)),
            None => TestResponse::new(404, Value::Null),
        }
    }

    fn group_json(&self, id: &PathId) -> Option<Value> {
        let group = self.state.groups.get(id)?;
        let within = |it: &PathId| it.parent().as_ref() == Some(id);
        let apps = self.state.apps.values().filter(|it| within(&it.id));
        let groups = self.state.groups.keys().filter(|it| within(it));
        let mut json = json!({
            "id": id,
            "apps": apps.collect::<Vec<&Arc<App>>>(),
            "pods": [],
            "groups": groups.map(|it| self.group_json(it)).collect::<Vec<_>>(),
            "dependencies": group.dependencies,
            "version": self.state.version,
        });
        if let Some(enforces) = group.enforce_role {
            json["enforceRole"] = enforces.into();
        }
        Some(json)
    }
}

fn rejection_response(rejection: CommandRejection) -> TestResponse {
    let json = Value::from(format!("{rejection:?}"));
    let status = match &rejection {
        CommandRejection::Malformed(_) => 400,
        CommandRejection::Forbidden(_) => 403,
        CommandRejection::NotFound(_) => 404,
        CommandRejection::AlreadyExists(_) | CommandRejection::Locked(_) => 409,
        CommandRejection::QuotaExceeded(_) => 507,
        CommandRejection::Unprocessable(_)
        | CommandRejection::UnparsableFields(_)
        | CommandRejection::InvalidFields(_) => 422,
    };
    let mut response = TestResponse::new(status, json);
    if let CommandRejection::UnparsableFields(errors) | CommandRejection::InvalidFields(errors) =
        rejection
    {
        response.paths = errors.into_iter().map(|it| it.path).collect();
    }
    response
}
