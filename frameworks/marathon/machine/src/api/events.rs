//! `/v2/events`: what happened, as a stream of server-sent events.
//!
//! Lines end with CRLF and a sign of life is an empty line: there are clients that take nothing
//! else. Each event has an id of ours, so that a client which comes back can go on after the last
//! one that it has seen (`Last-Event-ID`).

use super::{
    response::{Text, Under},
    request::Call,
    groups::{self, Branches, GroupInfo, Parts},
    serialize::{Address, TaskId},
};
use crate::{
    Deployment, DeploymentId, Instance, InstanceId, Note, PathId, State, Version,
    definition::HealthCheck, deployment::Step, instance::Condition, event::Event,
};
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeSet, fmt};
use tepui_driver_machine::Timestamp;

/// A sign of life, for whenever nothing else was said.
pub const ALIVE: &[u8] = b"\r\n";

/// What a client wants to hear.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// By name; all when empty.
    types: BTreeSet<String>,
    /// Deployments come with everything that there was and will be, as they did until Marathon 1.7.
    pub is_heavy: bool,
    /// The id of the last one that it has seen.
    pub after: Option<String>,
}

impl Filter {
    pub(super) fn of(call: &Call<'_>) -> Filter {
        let last = call.request.headers().get("last-event-id");
        Filter {
            types: call.values("event_type").map(str::to_owned).collect(),
            is_heavy: match call.value("plan-format") {
                Some("heavy") => true,
                Some("light") => false,
                _ => call.server.has_heavy_events,
            },
            after: last.and_then(|it| Some(it.to_str().ok()?.to_owned())),
        }
    }

    /// Whether events of this name are wanted.
    pub fn takes(&self, name: &str) -> bool {
        self.types.is_empty() || self.types.contains(name)
    }
}

/// What is written for a note. With a state, plans are heavy and that is their target; without one
/// they are light.
pub fn frame(id: &dyn fmt::Display, note: &Note, target: Option<&State>) -> Vec<u8> {
    let writer = Writer {
        id: Some(id),
        name: name(&note.event),
        at: note.at,
    };
    writer.event(&note.event, target)
}

/// Somebody follows from now on: the first event of its stream, and told to all others, as far as they want to
/// hear it.
pub fn attached(address: &str, at: Timestamp) -> Vec<u8> {
    guest(ATTACHED, address, at)
}

/// Somebody has gone.
pub fn detached(address: &str, at: Timestamp) -> Vec<u8> {
    guest(DETACHED, address, at)
}

/// The name of [`attached`].
pub const ATTACHED: &str = "event_stream_attached";
/// The name of [`detached`].
pub const DETACHED: &str = "event_stream_detached";

fn guest(name: &'static str, remote_address: &str, at: Timestamp) -> Vec<u8> {
    let writer = Writer { id: None, name, at };
    writer.write(Under("remoteAddress", remote_address))
}

/// The name of an event: its `eventType`.
pub fn name(event: &Event) -> &'static str {
    match event {
        Event::Defined(..) => "api_post_event",
        Event::GroupChanged(..) => "group_change_success",
        Event::GroupRefused(..) => "group_change_failed",
        Event::StepBegins(..) => "deployment_info",
        Event::StepDone(..) => "deployment_step_success",
        Event::Deployed(..) => "deployment_success",
        Event::DeploymentFailed(..) => "deployment_failed",
        Event::Terminated(..) => "app_terminated_event",
        Event::Status(..) => "status_update_event",
        Event::InstanceChanged(..) => "instance_changed_event",
        Event::HealthChanged(..) => "instance_health_changed_event",
        Event::CheckFailed(..) => "failed_health_check_event",
        Event::Alive(..) => "health_status_changed_event",
        Event::CheckAdded(..) => "add_health_check_event",
        Event::CheckRemoved(..) => "remove_health_check_event",
        Event::UnhealthyKilled(..) => "unhealthy_instance_kill_event",
        Event::UnknownTerminated(..) => "unknown_instance_terminated_event",
        Event::Queued(..) => "deployment_waits",
    }
}

/// Writes one event.
struct Writer<'a> {
    id: Option<&'a dyn fmt::Display>,
    name: &'static str,
    at: Timestamp,
}

/// An event with what all have.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Data<T> {
    #[serde(flatten)]
    about: T,
    event_type: &'static str,
    timestamp: Timestamp,
}

impl Writer<'_> {
    fn write(self, about: impl Serialize) -> Vec<u8> {
        let mut frame = Vec::with_capacity(512);
        if let Some(id) = self.id {
            frame.extend_from_slice(format!("id: {id}\r\n").as_bytes());
        }
        frame.extend_from_slice(format!("event: {}\r\ndata: ", self.name).as_bytes());
        let data = Data {
            about,
            event_type: self.name,
            timestamp: self.at,
        };
        // Into memory, with texts as keys: nothing can fail.
        let written = serde_json::to_writer(&mut frame, &data);
        debug_assert!(written.is_ok(), "{written:?}");
        frame.extend_from_slice(b"\r\n\r\n");
        frame
    }

    fn event(self, event: &Event, target: Option<&State>) -> Vec<u8> {
        match event {
            Event::Defined(origin, app) => self.write(Defined {
                client_ip: &origin.address,
                uri: &origin.uri,
                app_definition: whole(app),
            }),
            Event::GroupChanged(group_id, version) => self.write(GroupChange {
                group_id,
                version: *version,
                reason: None,
            }),
            Event::GroupRefused(group_id, version, reason) => self.write(GroupChange {
                group_id,
                version: *version,
                reason: Some(reason),
            }),
            Event::StepBegins(deployment, step) | Event::StepDone(deployment, step) => {
                self.write(Progress {
                    plan: Plan::new(deployment, target),
                    current_step: step,
                })
            }
            Event::Deployed(deployment) => self.write(End {
                id: Text(deployment.id),
                plan: Plan::new(deployment, target),
                reason: None,
            }),
            Event::DeploymentFailed(deployment, reason) => self.write(End {
                id: Text(deployment.id),
                plan: Plan::new(deployment, target),
                reason: Some(reason),
            }),
            Event::Terminated(app) | Event::CheckRemoved(app) => self.write(Under("appId", app)),
            Event::CheckAdded(app, version, check) => self.write(Check {
                app_id: app,
                task_id: None,
                version: Some(*version),
                health_check: check,
            }),
            Event::UnknownTerminated(id, condition) => self.write(Unknown {
                instance_id: Text(id),
                run_spec_id: &id.app,
                condition: word(*condition),
            }),
            Event::Queued(id, blockers) => self.write(Waits {
                id: Text(*id),
                deployments: blockers.iter().map(|it| Text(*it)).collect(),
            }),
            Event::Status(instance, ..)
            | Event::InstanceChanged(instance, ..)
            | Event::HealthChanged(instance, ..)
            | Event::CheckFailed(instance, ..)
            | Event::Alive(instance, ..)
            | Event::UnhealthyKilled(instance, ..) => self.of_instance(event, instance),
        }
    }

    fn of_instance(self, event: &Event, instance: &Instance) -> Vec<u8> {
        let place = instance.place.as_deref();
        let host = place.map(|it| &*it.agent.hostname);
        let agent = place.map(|it| it.agent_id.as_str());
        let id = Text(&instance.id);
        let (app, version) = (&instance.id.app, instance.app.version);
        let task_id = Text(TaskId(&instance.id, instance.incarnation));
        match event {
            Event::Status(_, state, message) => self.write(Status {
                slave_id: agent,
                task_id,
                task_status: state,
                message,
                app_id: app,
                host,
                ip_addresses: instance
                    .addresses
                    .iter()
                    .map(|it| Address::new(it))
                    .collect(),
                ports: place.map_or(&[], |it| &it.ports),
                version,
            }),
            Event::InstanceChanged(_, condition) => self.write(Changed {
                instance_id: id,
                condition: word(*condition),
                run_spec_id: app,
                agent_id: agent,
                host,
                run_spec_version: version,
            }),
            Event::HealthChanged(_, healthy) => self.write(Healthy {
                instance_id: id,
                run_spec_id: app,
                healthy: *healthy,
                run_spec_version: version,
            }),
            Event::CheckFailed(_, check) => self.write(Check {
                app_id: app,
                task_id: Some(id),
                version: None,
                health_check: check,
            }),
            Event::UnhealthyKilled(_, reason) => self.write(Killed {
                app_id: app,
                task_id,
                instance_id: id,
                version,
                reason,
                host,
                slave_id: agent,
            }),
            Event::Alive(_, alive) => self.write(Alive {
                app_id: app,
                instance_id: id,
                version,
                alive: *alive,
            }),
            _ => self.write(Under("instanceId", id)),
        }
    }
}

/// Definitions in events have `16` where answers have `16.0`.
fn whole(definition: impl Serialize) -> Value {
    fn shorten(value: &mut Value) {
        match value {
            Value::Number(number) => {
                let number = number.as_f64().filter(|it| it.fract() == 0.0);
                // Floats saturate when they become integers.
                if let Some(number) = number {
                    *value = (number as i64).into();
                }
            }
            Value::Array(items) => items.iter_mut().for_each(shorten),
            Value::Object(fields) => fields.values_mut().for_each(shorten),
            _ => {}
        }
    }
    // Its keys are texts: nothing can fail.
    let mut value = serde_json::to_value(definition).unwrap_or_default();
    shorten(&mut value);
    value
}

/// As Marathon calls it, which is as we do.
fn word(condition: Condition) -> String {
    format!("{condition:?}")
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Defined<'a> {
    client_ip: &'a str,
    uri: &'a str,
    app_definition: Value,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupChange<'a> {
    group_id: &'a PathId,
    version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Progress<'a> {
    plan: Plan<'a>,
    current_step: &'a Step,
}

#[derive(Serialize)]
struct End<'a> {
    id: Text<DeploymentId>,
    plan: Plan<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize)]
struct Waits {
    id: Text<DeploymentId>,
    deployments: Vec<Text<DeploymentId>>,
}

/// A deployment, light or heavy.
#[derive(Serialize)]
struct Plan<'a> {
    id: Text<DeploymentId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Value>,
    steps: &'a [Step],
    version: Version,
}

impl<'a> Plan<'a> {
    fn new(deployment: &'a Deployment, target: Option<&State>) -> Plan<'a> {
        // What is not known any more is the same as it is now.
        let root = |state: &State, version| {
            let tree = state.at(version).unwrap_or_else(|| groups::now(state));
            let branches = Branches::new(&tree, version, Parts::ALL);
            let root: GroupInfo<'_, _> = branches.group(&PathId::root(), &|app| app);
            whole(root)
        };
        let before = |state: &State| {
            let changes = state.history.changes.keys();
            let earlier = changes.rev().find(|it| **it < deployment.version);
            earlier.copied().unwrap_or(deployment.version)
        };
        Plan {
            id: Text(deployment.id),
            original: target.map(|it| root(it, before(it))),
            target: target.map(|it| root(it, deployment.version)),
            steps: &deployment.steps,
            version: deployment.version,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    slave_id: Option<&'a str>,
    task_id: Text<TaskId<'a>>,
    task_status: &'a str,
    message: &'a str,
    app_id: &'a PathId,
    host: Option<&'a str>,
    ip_addresses: Vec<Address<'a>>,
    ports: &'a [u16],
    version: Version,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Changed<'a> {
    instance_id: Text<&'a InstanceId>,
    condition: String,
    run_spec_id: &'a PathId,
    agent_id: Option<&'a str>,
    host: Option<&'a str>,
    run_spec_version: Version,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Healthy<'a> {
    instance_id: Text<&'a InstanceId>,
    run_spec_id: &'a PathId,
    healthy: Option<bool>,
    run_spec_version: Version,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Unknown<'a> {
    instance_id: Text<&'a InstanceId>,
    run_spec_id: &'a PathId,
    condition: String,
}

/// Since Marathon 1.5 `taskId` is the instance's id.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Check<'a> {
    app_id: &'a PathId,
    #[serde(skip_serializing_if = "Option::is_none")]
    task_id: Option<Text<&'a InstanceId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Version>,
    health_check: &'a HealthCheck,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Killed<'a> {
    app_id: &'a PathId,
    task_id: Text<TaskId<'a>>,
    instance_id: Text<&'a InstanceId>,
    version: Version,
    reason: &'a str,
    host: Option<&'a str>,
    slave_id: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Alive<'a> {
    app_id: &'a PathId,
    instance_id: Text<&'a InstanceId>,
    version: Version,
    alive: bool,
}
