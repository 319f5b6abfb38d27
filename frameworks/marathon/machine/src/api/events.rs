//! The `/v2/events` stream of server-sent events (SSE).
//!
//! Lines end with CRLF and the heartbeat is an empty line, because some clients accept nothing
//! else. Each event has a Tepui-specific ID, so a reconnecting client can resume after the last
//! event it received (`Last-Event-ID`).

use super::{
    groups::{self, GroupEmbed, GroupIndex, GroupJson},
    request::RequestContext,
    response::{AsString, SingleKey},
    serialize::IpAddressJson,
};
use crate::{
    Deployment, DeploymentId, Instance, InstanceId, PathId, State, TimestampedEvent, Version,
    definition::HealthCheck,
    deployment::DeploymentStep,
    event::{MarathonEvent, PodChange},
    instance::Condition,
};
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeSet, fmt};
use tepui_framework_machine::Timestamp;

/// The heartbeat sent on an idle stream.
pub const HEARTBEAT: &[u8] = b"\r\n";

/// A subscriber's options for the event stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// The event types to send. Empty means all.
    types: BTreeSet<String>,
    /// Whether deployment plans include the full original and target root groups, as they did until
    /// Marathon 1.7.
    pub is_heavy: bool,
    /// The ID of the last event that the client received.
    pub last_event_id: Option<String>,
}

impl EventFilter {
    pub(super) fn from_request(ctx: &RequestContext<'_>) -> EventFilter {
        let last_event_id = ctx.request.headers().get("last-event-id");
        EventFilter {
            types: ctx.query_values("event_type").map(str::to_owned).collect(),
            is_heavy: match ctx.query_value("plan-format") {
                Some("heavy") => true,
                Some("light") => false,
                _ => ctx.server.heavy_events,
            },
            last_event_id: last_event_id.and_then(|it| Some(it.to_str().ok()?.to_owned())),
        }
    }

    /// Returns whether the subscriber wants events of this type.
    pub fn matches(&self, name: &str) -> bool {
        self.types.is_empty() || self.types.contains(name)
    }
}

/// Encodes an event as an SSE frame. Plans use the heavy format, built from `target`, if it is
/// given, and the light format otherwise.
pub fn encode_event(
    id: &dyn fmt::Display,
    notification: &TimestampedEvent,
    target: Option<&State>,
) -> Vec<u8> {
    let writer = FrameWriter {
        id: Some(id),
        name: event_type(&notification.event),
        at: notification.timestamp,
    };
    writer.write_event(&notification.event, target)
}

/// Encodes the event for a new subscriber. It is the first event on that stream and also goes to
/// all other subscribers, subject to their filters.
pub fn encode_attached(address: &str, at: Timestamp) -> Vec<u8> {
    encode_subscriber_event(ATTACHED, address, at)
}

/// Encodes the event for a subscriber that disconnected.
pub fn encode_detached(address: &str, at: Timestamp) -> Vec<u8> {
    encode_subscriber_event(DETACHED, address, at)
}

/// The event type of [`encode_attached`].
pub const ATTACHED: &str = "event_stream_attached";
/// The event type of [`encode_detached`].
pub const DETACHED: &str = "event_stream_detached";

fn encode_subscriber_event(name: &'static str, remote_address: &str, at: Timestamp) -> Vec<u8> {
    let writer = FrameWriter { id: None, name, at };
    writer.write(SingleKey("remoteAddress", remote_address))
}

/// Returns the `eventType` of an event.
pub fn event_type(event: &MarathonEvent) -> &'static str {
    match event {
        MarathonEvent::ApiPost(..) => "api_post_event",
        MarathonEvent::PodChanged(_, PodChange::Created) => "pod_created_event",
        MarathonEvent::PodChanged(_, PodChange::Updated) => "pod_updated_event",
        MarathonEvent::PodChanged(_, PodChange::Deleted) => "pod_deleted_event",
        MarathonEvent::GroupChanged(..) => "group_change_success",
        MarathonEvent::GroupChangeFailed(..) => "group_change_failed",
        MarathonEvent::DeploymentStepStarted(..) => "deployment_info",
        MarathonEvent::DeploymentStepSucceeded(..) => "deployment_step_success",
        MarathonEvent::DeploymentSucceeded(..) => "deployment_success",
        MarathonEvent::DeploymentFailed(..) => "deployment_failed",
        MarathonEvent::AppTerminated(..) => "app_terminated_event",
        MarathonEvent::StatusUpdate(..) | MarathonEvent::ContainerStatusUpdate(..) => {
            "status_update_event"
        }
        MarathonEvent::InstanceChanged(..) => "instance_changed_event",
        MarathonEvent::InstanceHealthChanged(..) => "instance_health_changed_event",
        MarathonEvent::HealthCheckFailed(..) => "failed_health_check_event",
        MarathonEvent::HealthStatusChanged(..) => "health_status_changed_event",
        MarathonEvent::HealthCheckAdded(..) => "add_health_check_event",
        MarathonEvent::HealthCheckRemoved(..) => "remove_health_check_event",
        MarathonEvent::UnhealthyInstanceKilled(..) => "unhealthy_instance_kill_event",
        MarathonEvent::UnknownInstanceTerminated(..) => "unknown_instance_terminated_event",
        MarathonEvent::DeploymentQueued(..) => "deployment_waits",
    }
}

/// Encodes a single SSE frame.
struct FrameWriter<'a> {
    id: Option<&'a dyn fmt::Display>,
    name: &'static str,
    at: Timestamp,
}

/// An event payload together with the fields common to all events.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventEnvelope<T> {
    #[serde(flatten)]
    about: T,
    event_type: &'static str,
    timestamp: Timestamp,
}

impl FrameWriter<'_> {
    fn write(self, payload: impl Serialize) -> Vec<u8> {
        let mut frame = Vec::with_capacity(512);
        if let Some(id) = self.id {
            frame.extend_from_slice(format!("id: {id}\r\n").as_bytes());
        }
        frame.extend_from_slice(format!("event: {}\r\ndata: ", self.name).as_bytes());
        let data = EventEnvelope {
            about: payload,
            event_type: self.name,
            timestamp: self.at,
        };
        // Serializing to memory with string keys cannot fail.
        let result = serde_json::to_writer(&mut frame, &data);
        debug_assert!(result.is_ok(), "{result:?}");
        frame.extend_from_slice(b"\r\n\r\n");
        frame
    }

    fn write_event(self, event: &MarathonEvent, target: Option<&State>) -> Vec<u8> {
        match event {
            MarathonEvent::ApiPost(origin, app) => self.write(ApiPostJson {
                client_ip: &origin.address,
                uri: &origin.uri,
                app_definition: Some(to_json_with_integers(app)),
            }),
            MarathonEvent::PodChanged(origin, _) => self.write(ApiPostJson {
                client_ip: &origin.address,
                uri: &origin.uri,
                app_definition: None,
            }),
            MarathonEvent::GroupChanged(group_id, version) => self.write(GroupChangeJson {
                group_id,
                version: *version,
                reason: None,
            }),
            MarathonEvent::GroupChangeFailed(group_id, version, reason) => {
                self.write(GroupChangeJson {
                    group_id,
                    version: *version,
                    reason: Some(reason),
                })
            }
            MarathonEvent::DeploymentStepStarted(deployment, step)
            | MarathonEvent::DeploymentStepSucceeded(deployment, step) => {
                self.write(DeploymentStepJson {
                    plan: PlanJson::new(deployment, target),
                    current_step: step,
                })
            }
            MarathonEvent::DeploymentSucceeded(deployment) => self.write(DeploymentEndJson {
                id: AsString(deployment.id),
                plan: PlanJson::new(deployment, target),
                reason: None,
            }),
            MarathonEvent::DeploymentFailed(deployment, reason) => self.write(DeploymentEndJson {
                id: AsString(deployment.id),
                plan: PlanJson::new(deployment, target),
                reason: Some(reason),
            }),
            MarathonEvent::AppTerminated(app) | MarathonEvent::HealthCheckRemoved(app) => {
                self.write(SingleKey("appId", app))
            }
            MarathonEvent::HealthCheckAdded(app, version, check) => {
                self.write(HealthCheckEventJson {
                    app_id: app,
                    task_id: None,
                    version: Some(*version),
                    health_check: check,
                })
            }
            MarathonEvent::UnknownInstanceTerminated(id, condition) => {
                self.write(UnknownInstanceTerminatedJson {
                    instance_id: AsString(id),
                    run_spec_id: &id.app,
                    condition: condition_name(*condition),
                })
            }
            MarathonEvent::DeploymentQueued(id, blockers) => self.write(DeploymentWaitsJson {
                id: AsString(*id),
                deployments: blockers.iter().map(|it| AsString(*it)).collect(),
            }),
            MarathonEvent::StatusUpdate(instance, ..)
            | MarathonEvent::ContainerStatusUpdate(instance, ..)
            | MarathonEvent::InstanceChanged(instance, ..)
            | MarathonEvent::InstanceHealthChanged(instance, ..)
            | MarathonEvent::HealthCheckFailed(instance, ..)
            | MarathonEvent::HealthStatusChanged(instance, ..)
            | MarathonEvent::UnhealthyInstanceKilled(instance, ..) => {
                self.write_instance_event(event, instance)
            }
        }
    }

    fn write_instance_event(self, event: &MarathonEvent, instance: &Instance) -> Vec<u8> {
        let placement = instance.location.as_deref();
        let host = placement.map(|it| &*it.agent.hostname);
        let agent = placement.map(|it| it.agent_id.as_str());
        let id = AsString(&instance.id);
        let (app, version) = (&instance.id.app, instance.app.version);
        let status_update = |task_status, message, task_id, ports| StatusUpdateJson {
            slave_id: agent,
            task_id,
            task_status,
            message,
            app_id: app,
            host,
            ip_addresses: (instance.addresses.iter())
                .map(|it| IpAddressJson::new(it))
                .collect(),
            ports,
            version,
        };
        match event {
            MarathonEvent::StatusUpdate(_, state, message) => {
                let ports = placement.map(|it| it.ports.clone()).unwrap_or_default();
                self.write(status_update(state, message, instance.task_id(), ports))
            }
            MarathonEvent::ContainerStatusUpdate(_, state, message, index) => {
                let own = &instance.containers[*index].ports;
                let mut ports = placement.map(|it| it.ports.clone()).unwrap_or_default();
                ports.retain(|port| own.values().any(|it| it == port));
                let task_id = instance.task_id_of(Some(*index));
                self.write(status_update(state, message, task_id, ports))
            }
            MarathonEvent::InstanceChanged(_, condition) => self.write(InstanceChangedJson {
                instance_id: id,
                condition: condition_name(*condition),
                run_spec_id: app,
                agent_id: agent,
                host,
                run_spec_version: version,
            }),
            MarathonEvent::InstanceHealthChanged(_, healthy) => {
                self.write(InstanceHealthChangedJson {
                    instance_id: id,
                    run_spec_id: app,
                    healthy: *healthy,
                    run_spec_version: version,
                })
            }
            MarathonEvent::HealthCheckFailed(_, check) => self.write(HealthCheckEventJson {
                app_id: app,
                task_id: Some(id),
                version: None,
                health_check: check,
            }),
            MarathonEvent::UnhealthyInstanceKilled(_, reason) => self.write(UnhealthyKillJson {
                app_id: app,
                task_id: instance.task_id(),
                instance_id: id,
                version,
                reason,
                host,
                slave_id: agent,
            }),
            MarathonEvent::HealthStatusChanged(_, alive) => self.write(HealthStatusChangedJson {
                app_id: app,
                instance_id: id,
                version,
                alive: *alive,
            }),
            _ => self.write(SingleKey("instanceId", id)),
        }
    }
}

/// Serializes a definition with whole numbers as integers: events have `16` where responses have
/// `16.0`.
fn to_json_with_integers(definition: impl Serialize) -> Value {
    fn convert_to_integers(value: &mut Value) {
        match value {
            Value::Number(number) => {
                let number = number.as_f64().filter(|it| it.fract() == 0.0);
                // The float-to-integer cast saturates.
                if let Some(number) = number {
                    *value = (number as i64).into();
                }
            }
            Value::Array(items) => items.iter_mut().for_each(convert_to_integers),
            Value::Object(fields) => fields.values_mut().for_each(convert_to_integers),
            _ => {}
        }
    }
    // All keys are strings, so serialization cannot fail.
    let mut value = serde_json::to_value(definition).unwrap_or_default();
    convert_to_integers(&mut value);
    value
}

/// Returns Marathon's name for a condition, which equals the variant name.
fn condition_name(condition: Condition) -> String {
    format!("{condition:?}")
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ApiPostJson<'a> {
    client_ip: &'a str,
    uri: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    app_definition: Option<Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupChangeJson<'a> {
    group_id: &'a PathId,
    version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeploymentStepJson<'a> {
    plan: PlanJson<'a>,
    current_step: &'a DeploymentStep,
}

#[derive(Serialize)]
struct DeploymentEndJson<'a> {
    id: AsString<DeploymentId>,
    plan: PlanJson<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize)]
struct DeploymentWaitsJson {
    id: AsString<DeploymentId>,
    deployments: Vec<AsString<DeploymentId>>,
}

/// A deployment plan in the light or heavy format.
#[derive(Serialize)]
struct PlanJson<'a> {
    id: AsString<DeploymentId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Value>,
    steps: &'a [DeploymentStep],
    version: Version,
}

impl<'a> PlanJson<'a> {
    fn new(deployment: &'a Deployment, target: Option<&State>) -> PlanJson<'a> {
        // Fall back to the current tree if the version is not in the history.
        let root_group = |state: &State, version| {
            let tree = state
                .root_group_at(version)
                .unwrap_or_else(|| groups::current_tree(state));
            let index = GroupIndex::new(&tree, version, GroupEmbed::ALL);
            let root_group: GroupJson<'_, _> = index.to_json(&PathId::root(), &|app| app);
            to_json_with_integers(root_group)
        };
        let previous_version = |state: &State| {
            let changes = state.history.changes.keys();
            let earlier = changes.rev().find(|it| **it < deployment.version);
            earlier.copied().unwrap_or(deployment.version)
        };
        PlanJson {
            id: AsString(deployment.id),
            original: target.map(|it| root_group(it, previous_version(it))),
            target: target.map(|it| root_group(it, deployment.version)),
            steps: &deployment.steps,
            version: deployment.version,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusUpdateJson<'a> {
    slave_id: Option<&'a str>,
    task_id: String,
    task_status: &'a str,
    message: &'a str,
    app_id: &'a PathId,
    host: Option<&'a str>,
    ip_addresses: Vec<IpAddressJson<'a>>,
    ports: Vec<u16>,
    version: Version,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InstanceChangedJson<'a> {
    instance_id: AsString<&'a InstanceId>,
    condition: String,
    run_spec_id: &'a PathId,
    agent_id: Option<&'a str>,
    host: Option<&'a str>,
    run_spec_version: Version,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InstanceHealthChangedJson<'a> {
    instance_id: AsString<&'a InstanceId>,
    run_spec_id: &'a PathId,
    healthy: Option<bool>,
    run_spec_version: Version,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UnknownInstanceTerminatedJson<'a> {
    instance_id: AsString<&'a InstanceId>,
    run_spec_id: &'a PathId,
    condition: String,
}

/// A health check event. Since Marathon 1.5, `taskId` holds the instance ID.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HealthCheckEventJson<'a> {
    app_id: &'a PathId,
    #[serde(skip_serializing_if = "Option::is_none")]
    task_id: Option<AsString<&'a InstanceId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<Version>,
    health_check: &'a HealthCheck,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UnhealthyKillJson<'a> {
    app_id: &'a PathId,
    task_id: String,
    instance_id: AsString<&'a InstanceId>,
    version: Version,
    reason: &'a str,
    host: Option<&'a str>,
    slave_id: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HealthStatusChangedJson<'a> {
    app_id: &'a PathId,
    instance_id: AsString<&'a InstanceId>,
    version: Version,
    alive: bool,
}
