//! Events for operator API subscribers. They are derived from committed operations and view changes
//! once for all subscribers, and encoded once per content type.

use crate::render::{agents, frameworks, tasks, v1};
use bytes::Bytes;
use prost::Message;
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};
use tepui_master_machine::{
    model::{
        id::{AgentId, FrameworkId, TaskId},
        wire::{
            self,
            master::{Event, event},
        },
    },
    output::ViewChange,
};
use tepui_master_query::view::{
    View,
    authorization::{Approver, user_of_framework, user_of_task},
};
use tepui_protocol::log::{self, operation::Kind};
use tepui_service::proto::{media::ContentType, recordio};
use tepui_state::TaskRecord;
use tokio::sync::mpsc;

/// The object that an event is about. A subscriber receives the event only if it is authorized to
/// view that object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum EventScope {
    /// A cluster-wide event, visible to all subscribers.
    #[default]
    Cluster,
    /// An event about a framework, with the framework's user.
    Framework(String),
    /// An event about a task, with the user of its framework its own user, if it sets one, and
    /// its role.
    Task {
        framework: String,
        task: Option<String>,
        role: String,
    },
}

impl EventScope {
    fn for_framework(record: Option<&Arc<log::Framework>>) -> EventScope {
        EventScope::Framework(record.map(|it| user_of_framework(it)).unwrap_or_default())
    }

    fn for_task(view: &View, record: &TaskRecord) -> EventScope {
        let framework = view.state().framework(&record.framework_id);
        EventScope::Task {
            framework: framework
                .map(|it| user_of_framework(it))
                .unwrap_or_default(),
            task: user_of_task(record.info_payload()),
            role: record.role().to_owned(),
        }
    }
}

/// An event with its lazily cached JSON and protobuf encodings.
#[derive(Debug)]
pub(crate) struct EncodedEvent {
    pub(crate) event: Event,
    scope: EventScope,
    json: OnceLock<Bytes>,
    protobuf: OnceLock<Bytes>,
}

impl EncodedEvent {
    /// Creates an event that is visible to all subscribers.
    pub(crate) fn new(event: Event) -> EncodedEvent {
        EncodedEvent::with_scope(EventScope::Cluster, event)
    }

    fn with_scope(scope: EventScope, event: Event) -> EncodedEvent {
        EncodedEvent {
            event,
            scope,
            json: OnceLock::new(),
            protobuf: OnceLock::new(),
        }
    }

    /// Returns the event as the subscriber may see it, or `None` if the ACLs hide it entirely.
    pub(crate) fn filter_for(
        self: Arc<EncodedEvent>,
        approver: &Approver,
    ) -> Option<Arc<EncodedEvent>> {
        let permitted = match &self.scope {
            EventScope::Cluster => true,
            EventScope::Framework(user) => approver.can_view_framework(user),
            EventScope::Task {
                framework,
                task,
                role,
            } => {
                approver.can_view_framework(framework)
                    && approver.can_view_task(task.as_ref().unwrap_or(framework), role)
            }
        };
        if !permitted {
            return None;
        }
        match &self.event.agent_added {
            Some(added) if approver.restricted_principal().is_some() => {
                let mut added = added.clone();
                agents::filter_resources(&mut added.agent, approver);
                let mut event = empty_event(event::Type::AgentAdded);
                event.agent_added = Some(added);
                Some(Arc::new(EncodedEvent::new(event)))
            }
            _ if matches!(self.scope, EventScope::Framework(_)) && approver.has_teams() => {
                let mut event = self.event.clone();
                let added = event.framework_added.iter_mut().map(|it| &mut it.framework);
                let updated = event
                    .framework_updated
                    .iter_mut()
                    .map(|it| &mut it.framework);
                (added.chain(updated)).for_each(|it| frameworks::hide_other_teams(it, approver));
                Some(Arc::new(EncodedEvent::new(event)))
            }
            _ => Some(self),
        }
    }

    /// Returns the event encoded as one RecordIO record.
    pub(crate) fn to_recordio(&self, content_type: ContentType) -> Bytes {
        match content_type {
            ContentType::Json => self
                .json
                .get_or_init(|| recordio::encode(v1::render_event(&self.event).as_bytes()))
                .clone(),
            _ => self
                .protobuf
                .get_or_init(|| recordio::encode(&self.event.encode_to_vec()))
                .clone(),
        }
    }
}

/// An item sent to a subscriber.
#[derive(Debug)]
pub(crate) enum SubscriptionItem {
    /// The state at the start of the subscription.
    Snapshot(Arc<View>),
    /// An event after the snapshot.
    Event(Arc<EncodedEvent>),
}

/// The sending half of a subscriber's queue, held by the view thread.
pub(crate) type SubscriberSender = mpsc::Sender<SubscriptionItem>;

/// The operator API subscribers, and the agents and frameworks that they already know about.
#[derive(Debug)]
pub(crate) struct OperatorEventFeed {
    subscribers: Vec<SubscriberSender>,
    /// Maximum number of subscribers. Beyond it, the oldest is disconnected.
    max_subscribers: usize,
    known_agents: BTreeSet<AgentId>,
    known_frameworks: BTreeSet<FrameworkId>,
}

impl OperatorEventFeed {
    pub(crate) fn new(max_subscribers: usize) -> OperatorEventFeed {
        OperatorEventFeed {
            subscribers: Vec::new(),
            max_subscribers,
            known_agents: BTreeSet::new(),
            known_frameworks: BTreeSet::new(),
        }
    }

    /// Adds a subscriber and sends it `view` as its initial snapshot.
    pub(crate) fn subscribe(&mut self, subscriber: SubscriberSender, view: &Arc<View>) {
        self.subscribers.retain(|it| !it.is_closed());
        if self.subscribers.is_empty() {
            // Known agents and frameworks are not tracked without subscribers, so reset them from
            // this view.
            self.known_agents = view
                .registered_agents()
                .map(|(id, ..)| id.clone())
                .collect();
            self.known_frameworks = view
                .state()
                .frameworks()
                .map(|(id, _)| id.clone())
                .collect();
        }
        if subscriber
            .try_send(SubscriptionItem::Snapshot(view.clone()))
            .is_ok()
        {
            self.subscribers.push(subscriber);
        }
        if self.subscribers.len() > self.max_subscribers {
            self.subscribers.remove(0);
        }
    }

    /// Returns whether there are no subscribers.
    pub(crate) fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    /// Disconnects all subscribers.
    pub(crate) fn clear(&mut self) {
        self.subscribers.clear();
    }

    /// Sends all subscribers the events for an entry's operations and view changes, which must
    /// already be applied to `view`.
    pub(crate) fn publish(
        &mut self,
        view: &View,
        operations: &[log::Operation],
        changes: &[ViewChange],
    ) {
        if self.subscribers.is_empty() {
            return;
        }
        for event in self.derive_events(view, operations, changes) {
            let encoded = Arc::new(event);
            // A subscriber whose queue is full is dropped, which ends its stream.
            self.subscribers.retain(|subscriber| {
                subscriber
                    .try_send(SubscriptionItem::Event(encoded.clone()))
                    .is_ok()
            });
        }
    }

    /// Converts operations and view changes to operator events, in order.
    fn derive_events(
        &mut self,
        view: &View,
        operations: &[log::Operation],
        changes: &[ViewChange],
    ) -> Vec<EncodedEvent> {
        let mut events = Vec::new();
        // A framework whose record and connection both changed gets only one event.
        let mut reported_frameworks = BTreeSet::new();
        for kind in operations.iter().filter_map(|it| it.kind.as_ref()) {
            self.collect_operation_events(view, kind, &mut reported_frameworks, &mut events);
        }
        for change in changes {
            self.collect_change_events(view, change, &mut reported_frameworks, &mut events);
        }
        events
    }

    fn collect_operation_events(
        &mut self,
        view: &View,
        kind: &Kind,
        reported_frameworks: &mut BTreeSet<FrameworkId>,
        events: &mut Vec<EncodedEvent>,
    ) {
        match kind {
            Kind::LaunchTask(launch) => {
                if let Some(record) = &launch.task.as_ref().map(TaskRecord::from) {
                    let task = tasks::task_v1(record);
                    let mut event = empty_event(event::Type::TaskAdded);
                    event.task_added = Some(event::TaskAdded { task });
                    events.push(EncodedEvent::with_scope(
                        EventScope::for_task(view, record),
                        event,
                    ));
                }
            }
            Kind::UpdateTask(update) => events.extend(event_for_task_update(view, update)),
            Kind::PutFramework(put) => {
                if let Some(record) = &put.framework {
                    let id = FrameworkId::from(record.framework_id.as_str());
                    // A new framework is reported by the view change that marks it connected, which
                    // follows this operation.
                    if self.known_frameworks.contains(&id) && reported_frameworks.insert(id.clone())
                    {
                        events.extend(framework_added_or_updated(view, &id, false));
                    }
                }
            }
            Kind::RemoveFramework(removed) => {
                let id = FrameworkId::from(removed.framework_id.as_str());
                // Removing a framework ends its tasks without an operation per task.
                let reason = Some(wire::task_status::Reason::FrameworkRemoved as i32);
                for task in view.state().completed_tasks(&id) {
                    // Skip tasks that ended earlier: their own operations were already reported.
                    let ended_by_removal = |it: &tepui_state::TaskStatusView<'_>| {
                        it.reason == reason && it.timestamp == removed.wall_time
                    };
                    if let Some(status) = task.last_status().filter(ended_by_removal) {
                        events.push(task_updated_event(
                            view,
                            task,
                            &status.decode(),
                            status.state,
                        ));
                    }
                }
                self.known_frameworks.remove(&id);
                let completed = view.state().completed_frameworks();
                let record = view.state().framework(&id).or_else(|| {
                    completed
                        .into_iter()
                        .find(|(it, _)| **it == id)
                        .map(|(_, record)| record)
                });
                if let Some(record) = record {
                    let framework_info = frameworks::info_v1(record);
                    let mut event = empty_event(event::Type::FrameworkRemoved);
                    event.framework_removed = Some(event::FrameworkRemoved { framework_info });
                    events.push(EncodedEvent::with_scope(
                        EventScope::for_framework(Some(record)),
                        event,
                    ));
                }
            }
            _ => {}
        }
    }

    fn collect_change_events(
        &mut self,
        view: &View,
        change: &ViewChange,
        reported_frameworks: &mut BTreeSet<FrameworkId>,
        events: &mut Vec<EncodedEvent>,
    ) {
        match change {
            ViewChange::Framework {
                framework_id,
                connected: true,
                ..
            } => {
                let is_new = self.known_frameworks.insert(framework_id.clone());
                if reported_frameworks.insert(framework_id.clone()) {
                    events.extend(framework_added_or_updated(view, framework_id, is_new));
                }
            }
            ViewChange::Agent {
                agent_id,
                connected: true,
                ..
            } => {
                if !self.known_agents.contains(agent_id)
                    && let (Some(record), Some(link)) = (
                        view.state().agent(agent_id),
                        view.agent_connection(agent_id),
                    )
                {
                    self.known_agents.insert(agent_id.clone());
                    let agent = agents::agent_v1(view, agent_id, record, link);
                    let mut event = empty_event(event::Type::AgentAdded);
                    event.agent_added = Some(event::AgentAdded { agent });
                    events.push(EncodedEvent::new(event));
                }
            }
            ViewChange::AgentRemoved(agent_id) => {
                self.known_agents.remove(agent_id);
                let agent_id = agent_id.to_wire();
                let mut event = empty_event(event::Type::AgentRemoved);
                event.agent_removed = Some(event::AgentRemoved { agent_id });
                events.push(EncodedEvent::new(event));
            }
            _ => {}
        }
    }
}

/// Returns an event of the given type with no payload.
pub(crate) fn empty_event(kind: event::Type) -> Event {
    Event {
        r#type: Some(kind as i32),
        ..Default::default()
    }
}

fn framework_added_or_updated(view: &View, id: &FrameworkId, is_new: bool) -> Option<EncodedEvent> {
    let record = view.state().framework(id).filter(|it| !it.completed)?;
    let framework = frameworks::framework_for_event(view, id, record);
    let mut event;
    if is_new {
        event = empty_event(event::Type::FrameworkAdded);
        event.framework_added = Some(event::FrameworkAdded { framework });
    } else {
        event = empty_event(event::Type::FrameworkUpdated);
        event.framework_updated = Some(event::FrameworkUpdated { framework });
    }
    Some(EncodedEvent::with_scope(
        EventScope::for_framework(Some(record)),
        event,
    ))
}

fn event_for_task_update(view: &View, update: &log::UpdateTask) -> Option<EncodedEvent> {
    let status = update.status.as_ref()?;
    let framework_id = FrameworkId::from(update.framework_id.as_str());
    let task_id = TaskId::from(update.task_id.as_str());
    let state = view.state();
    let record = state.task(&framework_id, &task_id).or_else(|| {
        let mut completed = state.completed_tasks(&framework_id);
        completed.find(|record| record.task_id.as_str() == update.task_id)
    })?;
    let latest = update.latest_state.unwrap_or(status.state);
    Some(task_updated_event(view, record, status, latest))
}

fn task_updated_event(
    view: &View,
    record: &TaskRecord,
    status: &log::TaskStatus,
    state: i32,
) -> EncodedEvent {
    let mut event = empty_event(event::Type::TaskUpdated);
    event.task_updated = Some(event::TaskUpdated {
        framework_id: wire::FrameworkId {
            value: record.framework_id.as_str().to_owned(),
        },
        status: tasks::status_v1(record, status),
        state,
    });
    EncodedEvent::with_scope(EventScope::for_task(view, record), event)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_state::ClusterState;

    /// Applies operations and changes as the view thread does, and returns the types of the
    /// resulting events.
    fn apply(
        feed: &mut OperatorEventFeed,
        view: &mut View,
        kinds: Vec<Kind>,
        changes: &[ViewChange],
    ) -> Vec<event::Type> {
        let operations = kinds
            .into_iter()
            .map(|kind| log::Operation { kind: Some(kind) });
        let entry = log::Entry {
            operations: operations.collect(),
            ..Default::default()
        };
        view.apply_entry(&prost::Message::encode_to_vec(&entry))
            .unwrap();
        changes.iter().for_each(|it| view.apply_change(it));
        let events = feed.derive_events(view, &entry.operations, changes);
        events.iter().map(|it| it.event.r#type()).collect()
    }

    fn put_framework() -> Kind {
        let info = wire::FrameworkInfo {
            user: "u".into(),
            name: "n".into(),
            ..Default::default()
        };
        Kind::PutFramework(Box::new(log::PutFramework {
            framework: Some(log::Framework {
                framework_id: "F".into(),
                info_payload: info.encode_to_vec().into(),
                ..Default::default()
            }),
        }))
    }

    fn framework_connection(connected: bool) -> ViewChange {
        ViewChange::Framework {
            framework_id: "F".into(),
            connected,
            active: connected,
            transport: None,
            metrics: None,
        }
    }

    fn launch_task(id: &str) -> Kind {
        Kind::LaunchTask(Box::new(log::LaunchTask {
            task: Some(log::Task {
                framework_id: "F".into(),
                task_id: id.into(),
                agent_id: "S".into(),
                state: wire::TaskState::TaskStaging as i32,
                ..Default::default()
            }),
            ..Default::default()
        }))
    }

    fn update_task(id: &str, state: wire::TaskState) -> Kind {
        Kind::UpdateTask(Box::new(log::UpdateTask {
            framework_id: "F".into(),
            task_id: id.into(),
            status: Some(log::TaskStatus {
                state: state as i32,
                ..Default::default()
            }),
            ..Default::default()
        }))
    }

    #[test]
    fn framework_lifecycle_emits_expected_events() {
        use event::Type::{FrameworkAdded, FrameworkRemoved, FrameworkUpdated};
        use event::Type::{TaskAdded, TaskUpdated};
        let (mut feed, mut view) = (OperatorEventFeed::new(1), View::new(ClusterState::new()));
        let mut apply = |kinds, changes: &[_]| apply(&mut feed, &mut view, kinds, changes);
        assert_eq!(
            apply(vec![put_framework()], &[framework_connection(true)]),
            [FrameworkAdded]
        );
        let launches = vec![launch_task("a"), launch_task("b")];
        assert_eq!(apply(launches, &[]), [TaskAdded, TaskAdded]);
        let ended = update_task("a", wire::TaskState::TaskFinished);
        assert_eq!(apply(vec![ended], &[]), [TaskUpdated]);
        assert_eq!(apply(vec![], &[framework_connection(false)]), []);
        assert_eq!(
            apply(vec![put_framework()], &[framework_connection(true)]),
            [FrameworkUpdated]
        );
        assert_eq!(apply(vec![put_framework()], &[]), [FrameworkUpdated]);
        // The running task gets an update; the one that had already finished does not.
        let remove = Kind::RemoveFramework(log::RemoveFramework {
            framework_id: "F".into(),
            wall_time: 1.0,
        });
        let gone = ViewChange::FrameworkRemoved("F".into());
        assert_eq!(
            apply(vec![remove], &[gone]),
            [TaskUpdated, FrameworkRemoved]
        );
    }

    #[test]
    fn slow_subscriber_is_dropped_and_oldest_is_evicted_at_limit() {
        let mut view = View::new(ClusterState::new());
        let mut feed = OperatorEventFeed::new(2);
        let snapshot = Arc::new(view.clone());
        let (slow, slow_items) = mpsc::channel(1);
        let (quick, mut quick_items) = mpsc::channel(8);
        feed.subscribe(slow, &snapshot);
        feed.subscribe(quick, &snapshot);
        let Kind::PutFramework(operation) = put_framework() else {
            return;
        };
        let entry = log::Entry {
            operations: vec![log::Operation {
                kind: Some(Kind::PutFramework(operation)),
            }],
            ..Default::default()
        };
        view.apply_entry(&prost::Message::encode_to_vec(&entry))
            .unwrap();
        feed.publish(&view, &entry.operations, &[framework_connection(true)]);
        assert!(slow_items.is_closed());
        assert!(matches!(
            quick_items.try_recv(),
            Ok(SubscriptionItem::Snapshot(_))
        ));
        assert!(matches!(
            quick_items.try_recv(),
            Ok(SubscriptionItem::Event(_))
        ));
        let newer_subscribers: Vec<_> = (0..2)
            .map(|_| {
                let (subscriber, items) = mpsc::channel(8);
                feed.subscribe(subscriber, &snapshot);
                items
            })
            .collect();
        assert!(quick_items.is_closed());
        assert!(newer_subscribers.iter().all(|it| !it.is_closed()));
    }
}
