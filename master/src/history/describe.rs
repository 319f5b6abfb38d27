//! Puts into words what has happened.

use super::{
    event::{Event, Level},
    collector::{Happening, What},
};
use crate::{
    render::{agents, frameworks},
    view::authorization::{user_of_framework, user_of_task},
};
use prost::Message as _;
use std::collections::BTreeMap;
use tepui_master_machine::model::{
    Resources, log,
    truncate::{MAX_NAME, cut},
    wire::{self, TaskState, machine_info::Mode, offer::operation::Type},
};

/// Bytes of a sentence.
const SENTENCE: usize = 2 << 10;

/// The beginning of a name that somebody chose: thousands of events are kept.
fn name<T: for<'a> From<&'a str>>(text: &str) -> T {
    T::from(&cut(text, MAX_NAME))
}

/// The event, with everything that can be filtered by.
pub(super) fn tell(happening: Happening) -> Event {
    let Happening {
        place,
        at,
        what,
        author,
        agent,
        framework,
        task,
    } = happening;
    let mut event = Event {
        place,
        at,
        ..Event::default()
    };
    if let Some(row) = &agent {
        event.agent = row.agent_id.as_str().into();
        event.host = name(&agents::info(row).hostname);
    }
    if let Some(row) = &framework {
        event.framework = row.framework_id.as_str().into();
        event.framework_name = name(&frameworks::info(row).name);
        event.framework_user = Some(name(&user_of_framework(row)));
    }
    if let Some(row) = &task {
        event.task = row.task_id.as_str().into();
        event.name = name(row.name());
        event.role = row.role().into();
        event.task_user = user_of_task(row.info_payload()).map(|it| name(&it));
    }
    let (kind, level, text) = words(&what, &mut event);
    event.event = kind.into();
    event.level = level;
    event.text = cut(&text, SENTENCE).as_ref().into();
    event.principal = author.unwrap_or_default().into();
    event
}

/// `with 3 tasks`, or nothing.
fn with(tasks: usize) -> String {
    match tasks {
        0 => String::new(),
        1 => ", with one task".to_owned(),
        _ => format!(", with {tasks} tasks"),
    }
}

/// Kind, level and sentence; what else there is to know is put into `about`.
fn words(what: &What, about: &mut Event) -> (&'static str, Level, String) {
    use Level::{Error, Info, Warning};
    let (host, framework) = (&*about.host, &*about.framework_name);
    match what {
        What::Formed => ("cluster_formed", Info, "the cluster was formed".into()),
        What::Leads(address) => {
            // Of an older release.
            let who = if address.is_empty() {
                "another master"
            } else {
                address
            };
            ("leader_changed", Warning, format!("{who} leads"))
        }
        What::Version(version) => {
            let text = format!("the cluster is at version {version}");
            ("version_raised", Info, text)
        }
        What::MasterAdded(who) => ("master_added", Info, format!("master {who} was added")),
        What::MasterRemoved(who) => {
            let text = format!("master {who} was removed");
            ("master_removed", Warning, text)
        }
        What::Restored => {
            let text = "what happened before this is not known to this master: it got the state as it is now";
            ("history_missing", Warning, text.into())
        }
        What::Registered => ("agent_registered", Info, format!("{host} registered")),
        What::AgentBack => ("agent_back", Info, format!("{host} is back")),
        What::AgentDisconnected => {
            let text = format!("{host} lost its connection");
            ("agent_disconnected", Warning, text)
        }
        What::Unreachable(tasks) => {
            let text = format!("{host} is unreachable{}", with(*tasks));
            ("agent_unreachable", Error, text)
        }
        What::Gone(tasks) => {
            let text = format!("{host} was marked gone{}", with(*tasks));
            ("agent_gone", Warning, text)
        }
        What::AgentRemoved(tasks) => {
            let text = format!("{host} left the cluster{}", with(*tasks));
            ("agent_removed", Warning, text)
        }
        What::Deactivated => {
            let text = format!("{host} was deactivated: it gets no new tasks");
            ("agent_deactivated", Info, text)
        }
        What::Draining => (
            "agent_draining",
            Info,
            format!("{host} is drained: its tasks end"),
        ),
        What::Drained => (
            "agent_drained",
            Info,
            format!("{host} is drained: nothing is left on it"),
        ),
        What::Reactivated => {
            let text = format!("{host} was reactivated: it gets tasks again");
            ("agent_reactivated", Info, text)
        }
        What::Operation(payload) => operation(payload, about),
        What::Subscribed => (
            "framework_subscribed",
            Info,
            format!("{framework} subscribed"),
        ),
        What::FrameworkBack => ("framework_back", Info, format!("{framework} is back")),
        What::FrameworkDisconnected => {
            let text = format!("{framework} lost its connection");
            ("framework_disconnected", Warning, text)
        }
        What::FrameworkEnded(tasks) => {
            let text = format!("{framework} ended{}", with(*tasks));
            ("framework_ended", Info, text)
        }
        What::TornDown(tasks) => {
            let text = format!("{framework} was torn down{}", with(*tasks));
            ("framework_torn_down", Warning, text)
        }
        What::FrameworkRemoved(tasks) => {
            let text = format!("{framework} stayed away and was removed{}", with(*tasks));
            ("framework_removed", Warning, text)
        }
        What::Ended(status) => ended(status, about),
        What::Killed => {
            let text = format!("{} of {framework} was to be killed", about.task);
            ("task_killed", Info, text)
        }
        What::Weight(weight) => {
            about.role = weight.role.as_str().into();
            let text = match weight.micro {
                0 => format!("the weight of role {} is 1 again", weight.role),
                micro => format!(
                    "the weight of role {} is {}",
                    weight.role,
                    micro as f64 / 1e6
                ),
            };
            ("weight_changed", Info, text)
        }
        What::Quota(quota) => {
            about.role = quota.role.as_str().into();
            let parts = [("guarantees", &quota.guarantees), ("limits", &quota.limits)];
            let parts = parts.into_iter().filter(|(_, it)| !it.is_empty());
            let parts: Vec<_> = parts
                .map(|(name, it)| format!("{name} {}", amounts(it)))
                .collect();
            let text = match parts.is_empty() {
                true => format!("the quota of role {} was removed", quota.role),
                false => format!("the quota of role {} has {}", quota.role, parts.join(", ")),
            };
            ("quota_changed", Info, text)
        }
        What::Maintenance(before, now) => {
            let text = maintenance(before.as_deref(), now);
            ("maintenance_changed", Info, text)
        }
    }
}

fn amounts(all: &BTreeMap<String, wire::value::Scalar>) -> String {
    let all = all.iter().map(|(name, it)| format!("{name}:{}", it.value));
    all.collect::<Vec<_>>().join(";")
}

/// A task that did not end well.
fn ended(status: &log::TaskStatus, about: &Event) -> (&'static str, Level, String) {
    let (kind, verb) = match TaskState::try_from(status.state) {
        Ok(TaskState::TaskError) => ("task_error", "could not be run"),
        Ok(TaskState::TaskLost) => ("task_lost", "was lost"),
        Ok(TaskState::TaskDropped) => ("task_dropped", "never got there"),
        Ok(TaskState::TaskGone | TaskState::TaskGoneByOperator) => ("task_gone", "is gone"),
        _ => ("task_failed", "failed"),
    };
    let mut text = format!("{} {verb}", about.task);
    if !about.host.is_empty() {
        text += &format!(" on {}", about.host);
    }
    // The first line says it; a task's own words may be long.
    let message = status.message.lines().next().unwrap_or_default();
    if !message.is_empty() {
        text += ": ";
        text.extend(message.chars().take(300));
    }
    (kind, Level::Error, text)
}

/// A reservation or a volume.
fn operation(payload: &bytes::Bytes, about: &mut Event) -> (&'static str, Level, String) {
    let operation = wire::offer::Operation::decode(payload.clone()).unwrap_or_default();
    let (kind, verb, resources) = match operation.r#type() {
        Type::Reserve => {
            let it = operation.reserve.unwrap_or_default();
            ("resources_reserved", "reserved", it.resources)
        }
        Type::Unreserve => {
            let it = operation.unreserve.unwrap_or_default();
            ("resources_unreserved", "no longer reserved", it.resources)
        }
        Type::Create => {
            let it = operation.create.unwrap_or_default();
            ("volume_created", "made into volumes", it.volumes)
        }
        Type::Destroy => {
            let it = operation.destroy.unwrap_or_default();
            ("volume_destroyed", "no volumes any more", it.volumes)
        }
        Type::GrowVolume => {
            let it = operation.grow_volume.unwrap_or_default();
            ("volume_grown", "added to a volume", vec![it.addition])
        }
        Type::ShrinkVolume => {
            let it = operation.shrink_volume.unwrap_or_default();
            ("volume_shrunk", "a smaller volume now", vec![it.volume])
        }
        _ => ("resources_changed", "changed", Vec::new()),
    };
    let reservation = resources.iter().find_map(|it| it.reservations.last());
    if let Some(role) = reservation.and_then(|it| it.role.as_deref()) {
        about.role = role.into();
    }
    // What the log has was checked.
    let plain = resources.into_iter().map(|it| wire::Resource {
        reservations: Vec::new(),
        disk: None,
        allocation_info: None,
        ..it
    });
    let plain: Vec<_> = plain.collect();
    let amount = Resources::from_wire(&plain).unwrap_or_default();
    let mut text = format!("{amount} of {} is {verb}", about.host);
    if kind == "resources_reserved" {
        text += &format!(" for role {}", about.role);
    }
    (kind, Level::Info, text)
}

/// What differs between two states of maintenance.
fn maintenance(before: Option<&log::SetMaintenance>, now: &log::SetMaintenance) -> String {
    fn down(it: &log::SetMaintenance) -> Vec<&str> {
        let down = it.machines.iter().filter(|it| it.mode == Mode::Down as i32);
        let names = down.map(|it| match it.hostname.as_str() {
            "" => it.ip.as_str(),
            name => name,
        });
        names.collect()
    }
    let old = before.map(down).unwrap_or_default();
    let new = down(now);
    let went: Vec<_> = new.iter().copied().filter(|it| !old.contains(it)).collect();
    let came: Vec<_> = old.iter().copied().filter(|it| !new.contains(it)).collect();
    match (went.as_slice(), came.as_slice()) {
        ([], []) => {
            let windows = now.schedules.iter().flat_map(|it| &it.windows);
            let machines = windows
                .clone()
                .map(|it| it.machine_ids.len())
                .sum::<usize>();
            let windows = windows.count();
            format!("the maintenance schedule has {machines} machines in {windows} windows")
        }
        ([], came) => format!("{} is up after maintenance", some(came)),
        (went, _) => format!("{} is down for maintenance", some(went)),
    }
}

/// The first of them, and how many more there are.
fn some(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first, others @ ..] => format!("{first} (and {} more)", others.len()),
    }
}
