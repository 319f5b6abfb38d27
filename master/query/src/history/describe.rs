//! Formats raw events as history events with a human-readable message.

use super::{
    collector::{RawEvent, RawEventKind},
    event::{EventLevel, HistoryEvent},
    reported,
};
use crate::{
    records,
    view::authorization::{user_of_framework, user_of_task},
    volumes,
};
use prost::Message as _;
use std::collections::BTreeMap;
use tepui_master_machine::model::{
    Resources,
    truncate::{MAX_NAME, truncate_str},
    wire::{self, TaskState, machine_info::Mode, offer::operation::Type},
};
use tepui_protocol::log;
use tepui_protocol::volumes::{VolumeChange, VolumeEvent};
use tepui_service::auth::{hosts::Hosts, teams::Directory};

/// Size limit of an event's message.
const MAX_TEXT_BYTES: usize = 2 << 10;

/// Truncates a user-supplied name, because thousands of events are held in memory.
fn truncate_name<T: for<'a> From<&'a str>>(text: &str) -> T {
    T::from(&truncate_str(text, MAX_NAME))
}

/// Builds the history events, including all the fields that queries can filter on. There is exactly
/// one, except for a change of access and in the report of a scheduler or the autoscaler.
pub(super) fn to_history_events(raw_event: RawEvent, hosts: &Hosts) -> Vec<HistoryEvent> {
    let RawEvent {
        position,
        timestamp,
        kind: raw_kind,
        principal,
        agent,
        framework,
        task,
    } = raw_event;
    let mut event = HistoryEvent {
        place: position,
        at: timestamp,
        ..HistoryEvent::default()
    };
    if let Some(record) = &agent {
        event.agent = record.agent_id.as_str().into();
        event.host = truncate_name(&records::decode_agent_info(record).hostname);
        event.host_name = hosts
            .name_of_agent(&record.principal)
            .unwrap_or_default()
            .into();
    }
    if let Some(record) = &framework {
        event.framework = record.framework_id.as_str().into();
        event.framework_name = truncate_name(&records::decode_framework_info(record).name);
        event.framework_user = Some(truncate_name(&user_of_framework(record)));
    }
    if let Some(record) = &task {
        event.task = record.task_id.as_str().into();
        event.name = truncate_name(record.name());
        let owner = records::owner_of(record);
        event.service = truncate_name(&owner.service().unwrap_or_default());
        event.job = truncate_name(owner.job().unwrap_or_default());
        event.role = record.role().into();
        event.task_user = user_of_task(record.info_payload()).map(|it| truncate_name(&it));
    }
    let (kind, level, text) = match &raw_kind {
        RawEventKind::Reported(value) => return reported::parse_events(value, &event),
        RawEventKind::AutoscalerReported(it) => {
            return reported::parse_autoscaler_events(it, &event);
        }
        RawEventKind::AccessChanged(change) => {
            event.principal = principal.unwrap_or_default().into();
            return describe_access(&change.0, &change.1, &event);
        }
        _ => describe_kind(&raw_kind, &mut event),
    };
    event.event = kind.into();
    event.level = level;
    event.text = truncate_str(&text, MAX_TEXT_BYTES).as_ref().into();
    if let Some(principal) = principal {
        event.principal = principal.into();
    }
    vec![event]
}

/// Returns an event for each thing that `change` makes different from the `replaced` records.
fn describe_access(
    replaced: &log::ChangeDirectory,
    change: &log::ChangeDirectory,
    template: &HistoryEvent,
) -> Vec<HistoryEvent> {
    let mut before = Directory::default();
    before.apply_change(replaced);
    let mut after = before.clone();
    after.apply_change(change);
    let events = after
        .events_since(&before)
        .into_iter()
        .map(|access| HistoryEvent {
            event: access.kind.into(),
            role: access.team.unwrap_or_default().into(),
            text: truncate_str(&access.text, MAX_TEXT_BYTES).as_ref().into(),
            ..template.clone()
        });
    events.collect()
}

/// Returns a suffix such as `, affecting 3 tasks`, or an empty string for zero tasks.
fn task_count_suffix(tasks: usize) -> String {
    match tasks {
        0 => String::new(),
        1 => ", affecting 1 task".to_owned(),
        _ => format!(", affecting {tasks} tasks"),
    }
}

/// Returns the event type, level and message. Sets the role in `event` where one applies.
fn describe_kind(
    kind: &RawEventKind,
    event: &mut HistoryEvent,
) -> (&'static str, EventLevel, String) {
    use EventLevel::{Error, Info, Warning};
    let (host, framework) = (event.agent_name(), &*event.framework_name);
    match kind {
        RawEventKind::Reported(_)
        | RawEventKind::AutoscalerReported(_)
        | RawEventKind::AccessChanged(_) => {
            unreachable!("these have several events")
        }
        RawEventKind::ClusterFormed => (
            "cluster_formed",
            Info,
            "the cluster was bootstrapped".into(),
        ),
        RawEventKind::LeaderChanged(address) => {
            // Entries written by older releases have no address.
            let master = if address.is_empty() {
                "another master"
            } else {
                address
            };
            (
                "leader_changed",
                Warning,
                format!("{master} became the leader"),
            )
        }
        RawEventKind::ClusterVersionRaised(version) => {
            let text = format!("the cluster version was raised to {version}");
            ("version_raised", Info, text)
        }
        RawEventKind::MasterAdded(master) => {
            ("master_added", Info, format!("master {master} was added"))
        }
        RawEventKind::MasterRemoved(master) => {
            let text = format!("master {master} was removed");
            ("master_removed", Warning, text)
        }
        RawEventKind::HistoryMissing => {
            let text = "earlier events are missing: this master started from a snapshot or from state \
                 without an event history";
            ("history_missing", Warning, text.into())
        }
        RawEventKind::AgentRegistered => ("agent_registered", Info, format!("{host} registered")),
        RawEventKind::AgentReconnected => ("agent_back", Info, format!("{host} reconnected")),
        RawEventKind::AgentDisconnected => {
            let text = format!("{host} disconnected");
            ("agent_disconnected", Warning, text)
        }
        RawEventKind::AgentUnreachable(tasks) => {
            let text = format!("{host} is unreachable{}", task_count_suffix(*tasks));
            ("agent_unreachable", Error, text)
        }
        RawEventKind::AgentGone(tasks) => {
            let text = format!("{host} was marked gone{}", task_count_suffix(*tasks));
            ("agent_gone", Warning, text)
        }
        RawEventKind::AgentRemoved(tasks) => {
            let text = format!(
                "{host} was removed from the cluster{}",
                task_count_suffix(*tasks)
            );
            ("agent_removed", Warning, text)
        }
        RawEventKind::AgentDeactivated => {
            let text = format!("{host} was deactivated and accepts no new tasks");
            ("agent_deactivated", Info, text)
        }
        RawEventKind::AgentDrainingGracefully => (
            "agent_draining",
            Info,
            format!("{host} is draining: its tasks can move or finish until the deadline"),
        ),
        RawEventKind::AgentDraining => (
            "agent_draining",
            Info,
            format!("{host} is draining: its tasks are being stopped"),
        ),
        RawEventKind::AgentDrained => (
            "agent_drained",
            Info,
            format!("{host} is drained: no tasks remain"),
        ),
        RawEventKind::AgentReactivated => {
            let text = format!("{host} was reactivated and accepts tasks again");
            ("agent_reactivated", Info, text)
        }
        RawEventKind::ResourceOperation(payload) => describe_operation(payload, event),
        RawEventKind::VolumeChanged(change) => describe_volume_change(change, event),
        RawEventKind::FrameworkSubscribed => (
            "framework_subscribed",
            Info,
            format!("{framework} subscribed"),
        ),
        RawEventKind::FrameworkReconnected => {
            ("framework_back", Info, format!("{framework} reconnected"))
        }
        RawEventKind::FrameworkDisconnected => {
            let text = format!("{framework} disconnected");
            ("framework_disconnected", Warning, text)
        }
        RawEventKind::FrameworkUnregistered(tasks) => {
            let text = format!("{framework} unregistered{}", task_count_suffix(*tasks));
            ("framework_ended", Info, text)
        }
        RawEventKind::FrameworkTornDown(tasks) => {
            let text = format!("{framework} was torn down{}", task_count_suffix(*tasks));
            ("framework_torn_down", Warning, text)
        }
        RawEventKind::FrameworkRemoved(tasks) => {
            let text = format!(
                "{framework} was removed: failover timeout expired{}",
                task_count_suffix(*tasks)
            );
            ("framework_removed", Warning, text)
        }
        RawEventKind::TaskFailed(status) => describe_task_failure(status, event),
        RawEventKind::TaskKillRequested => {
            let text = format!("kill requested for task {} of {framework}", event.task);
            ("task_killed", Info, text)
        }
        RawEventKind::TaskPreempted(victim) => {
            let (task, beneficiary) = (&event.task, victim.beneficiary());
            let text = format!("task {task} of {framework} is preempted for {beneficiary}");
            ("task_preempted", Warning, text)
        }
        RawEventKind::PreemptionStarted(victim, task) => {
            let text = format!("{} preempts task {task}", victim.beneficiary());
            event.role = victim.for_role.as_str().into();
            if victim.for_workload.starts_with('/') {
                event.service = truncate_name(&victim.for_workload);
            }
            ("preemption_started", Info, text)
        }
        RawEventKind::PreemptionChanged => {
            let text = "the preemption settings were changed".to_owned();
            ("preemption_changed", Info, text)
        }
        RawEventKind::SessionOpened(program) => {
            let task = format!("task {} of {framework}", event.task);
            match program {
                Some(program) => ("task_exec", Info, format!("{program} was run in {task}")),
                None => ("task_attach", Info, format!("a client attached to {task}")),
            }
        }
        RawEventKind::WeightChanged(weight) => {
            event.role = weight.role.as_str().into();
            let text = match weight.micro {
                0 => format!("the weight of role {} was reset to 1", weight.role),
                millionths => format!(
                    "the weight of role {} was set to {}",
                    weight.role,
                    millionths as f64 / 1e6
                ),
            };
            ("weight_changed", Info, text)
        }
        RawEventKind::QuotaChanged(quota) => {
            event.role = quota.role.as_str().into();
            let parts = [("guarantees", &quota.guarantees), ("limits", &quota.limits)];
            let parts = parts.into_iter().filter(|(_, it)| !it.is_empty());
            let parts: Vec<_> = parts
                .map(|(name, it)| format!("{name} {}", format_amounts(it)))
                .collect();
            let text = if parts.is_empty() {
                format!("the quota of role {} was removed", quota.role)
            } else {
                format!(
                    "the quota of role {} was set to {}",
                    quota.role,
                    parts.join(", ")
                )
            };
            ("quota_changed", Info, text)
        }
        RawEventKind::MaintenanceChanged(before, after) => {
            let text = describe_maintenance(before.as_deref(), after);
            ("maintenance_changed", Info, text)
        }
    }
}

fn format_amounts(amounts: &BTreeMap<String, wire::value::Scalar>) -> String {
    let amounts = amounts
        .iter()
        .map(|(name, it)| format!("{name}:{}", it.value));
    amounts.collect::<Vec<_>>().join(";")
}

/// Describes a task that terminated abnormally.
fn describe_task_failure(
    status: &log::TaskStatus,
    event: &HistoryEvent,
) -> (&'static str, EventLevel, String) {
    let (kind, verb) = match TaskState::try_from(status.state) {
        Ok(TaskState::TaskError) => ("task_error", "was rejected"),
        Ok(TaskState::TaskLost) => ("task_lost", "was lost"),
        Ok(TaskState::TaskDropped) => ("task_dropped", "was dropped before launch"),
        Ok(TaskState::TaskGone | TaskState::TaskGoneByOperator) => ("task_gone", "is gone"),
        _ => ("task_failed", "failed"),
    };
    let mut text = match (&*event.service, &*event.job) {
        ("", "") => format!("{} {verb}", event.task),
        ("", job) => format!("a task of {job} {verb}"),
        (service, _) => format!("an instance of {service} {verb}"),
    };
    if !event.host.is_empty() {
        text += &format!(" on {}", event.agent_name());
    }
    // Use only the first line, because a status message can be long.
    let message = status.message.lines().next().unwrap_or_default();
    if !message.is_empty() {
        text += ": ";
        text.extend(message.chars().take(300));
    }
    (kind, EventLevel::Error, text)
}

/// Describes the release or the purge of a volume. An agent's text is not trusted.
fn describe_volume_change(
    VolumeEvent { volume, change }: &VolumeEvent,
    event: &mut HistoryEvent,
) -> (&'static str, EventLevel, String) {
    use EventLevel::{Info, Warning};
    let name = |text: &str| reported::sanitize(text, MAX_NAME);
    event.service = name(&volumes::service_of(volume).unwrap_or_default());
    event.role = name(&volume.role);
    event.task_user = event.framework_user.clone();
    let (id, service, host) = (name(&volume.id), &event.service, event.agent_name());
    let subject = format!("volume {id} of {service} on {host}");
    let (level, reason) = match change {
        VolumeChange::Released(seconds) => {
            let period = match seconds {
                7200.. => format!("{} hours", seconds / 3600),
                120.. => format!("{} minutes", seconds / 60),
                _ => format!("{seconds} s"),
            };
            let text = format!("{subject} was released; its data is kept for {period}");
            return ("volume_released", Info, text);
        }
        VolumeChange::NotKept => (Info, "on release, because --volume_retention is 0"),
        VolumeChange::Expired => (Info, "because its retention ended"),
        VolumeChange::DiskPressure => (Warning, "early, under disk pressure"),
        VolumeChange::DiskReused => (Warning, "early, because its mount disk was reused"),
        VolumeChange::Requested(principal) => {
            event.principal = name(principal.as_deref().unwrap_or_default());
            (Info, "by an operator")
        }
    };
    let text = format!("{subject} was purged {reason}");
    ("volume_purged", level, text)
}

/// Describes a reservation or volume operation.
fn describe_operation(
    payload: &bytes::Bytes,
    event: &mut HistoryEvent,
) -> (&'static str, EventLevel, String) {
    let operation = wire::offer::Operation::decode(payload.clone()).unwrap_or_default();
    let (kind, verb, resources) = match operation.r#type() {
        Type::Reserve => {
            let item = operation.reserve.unwrap_or_default();
            ("resources_reserved", "reserved", item.resources)
        }
        Type::Unreserve => {
            let item = operation.unreserve.unwrap_or_default();
            ("resources_unreserved", "unreserved", item.resources)
        }
        Type::Create => {
            let item = operation.create.unwrap_or_default();
            (
                "volume_created",
                "converted to persistent volumes",
                item.volumes,
            )
        }
        Type::Destroy => {
            let item = operation.destroy.unwrap_or_default();
            (
                "volume_destroyed",
                "released from persistent volumes",
                item.volumes,
            )
        }
        Type::GrowVolume => {
            let item = operation.grow_volume.unwrap_or_default();
            (
                "volume_grown",
                "added to a persistent volume",
                vec![item.addition],
            )
        }
        Type::ShrinkVolume => {
            let item = operation.shrink_volume.unwrap_or_default();
            let removed = wire::Resource {
                scalar: Some(item.subtract),
                ..item.volume
            };
            (
                "volume_shrunk",
                "removed from a persistent volume",
                vec![removed],
            )
        }
        _ => ("resources_changed", "changed", Vec::new()),
    };
    let reservation = resources.iter().find_map(|it| it.reservations.last());
    if let Some(role) = reservation.and_then(|it| it.role.as_deref()) {
        event.role = role.into();
    }
    // Resources in the log were already validated, so the conversion cannot fail.
    let stripped = resources.into_iter().map(|item| wire::Resource {
        reservations: Vec::new(),
        disk: None,
        allocation_info: None,
        ..item
    });
    let stripped: Vec<_> = stripped.collect();
    let amount = Resources::from_wire(&stripped).unwrap_or_default();
    let mut text = format!("{amount} on {} was {verb}", event.agent_name());
    if kind == "resources_reserved" {
        text += &format!(" for role {}", event.role);
    }
    (kind, EventLevel::Info, text)
}

/// Describes the difference between two maintenance states.
fn describe_maintenance(
    before: Option<&log::SetMaintenance>,
    after: &log::SetMaintenance,
) -> String {
    fn down_machines(it: &log::SetMaintenance) -> Vec<&str> {
        let down = it.machines.iter().filter(|it| it.mode == Mode::Down as i32);
        let names = down.map(|it| match it.hostname.as_str() {
            "" => it.ip.as_str(),
            name => name,
        });
        names.collect()
    }
    let old = before.map(down_machines).unwrap_or_default();
    let new = down_machines(after);
    let went_down: Vec<_> = new.iter().copied().filter(|it| !old.contains(it)).collect();
    let came_up: Vec<_> = old.iter().copied().filter(|it| !new.contains(it)).collect();
    match (went_down.as_slice(), came_up.as_slice()) {
        ([], []) => {
            let windows = after.schedules.iter().flat_map(|it| &it.windows);
            let machines = windows
                .clone()
                .map(|it| it.machine_ids.len())
                .sum::<usize>();
            let counted = |count: usize, noun: &str| match count {
                1 => format!("1 {noun}"),
                _ => format!("{count} {noun}s"),
            };
            let machines = counted(machines, "machine");
            let windows = counted(windows.count(), "window");
            format!("the maintenance schedule has {machines} in {windows}")
        }
        ([], came_up) => format!("{} is up after maintenance", abbreviate_list(came_up)),
        (went_down, _) => format!("{} is down for maintenance", abbreviate_list(went_down)),
    }
}

/// Returns the first name, followed by the number of remaining ones.
fn abbreviate_list(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first, others @ ..] => format!("{first} (and {} more)", others.len()),
    }
}
