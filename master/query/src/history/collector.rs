//! Collects history events from committed log entries on the Raft thread. Each event is queued for
//! the writer thread, together with the records that it concerns as they were at that moment.
//!
//! Only failures and deliberate changes are recorded. Launches and normal task exits can occur
//! thousands of times per second, and are skipped after a check of their type.

use super::{event::LogPosition, reported};
use crate::{autoscaler, records};
use prost::Message as _;
use std::sync::Arc;
use tepui_master_machine::model::{
    id::{AgentId, FrameworkId},
    label::DETACHED,
    wire::{DrainState, TaskState, task_status::Reason},
};
use tepui_protocol::log::{self, command, operation::Kind};
use tepui_protocol::volumes::VolumeEvent;
use tepui_service::{auth::acls::Authorizer, observability::system, reload::Reloadable};
use tepui_state::{
    AgentRecord, ClusterState, REMOVAL_IN_PROGRESS, TaskRecord, is_being_removed, is_terminal,
    master_variables::{self, Victim},
};

/// Maximum number of log entries whose events are queued for the writer. An entry has at most a few
/// hundred events. When the queue is full, new events are dropped and counted.
const QUEUE_CAPACITY: usize = 256;
/// First sequence number for events that do not come from a log entry.
const OUT_OF_BAND_SEQUENCE_BASE: u32 = 1 << 30;

/// The type of a raw event, with its type-specific data.
#[derive(Debug, Clone)]
pub(super) enum RawEventKind {
    ClusterFormed,
    LeaderChanged(String),
    ClusterVersionRaised(u64),
    MasterAdded(String),
    MasterRemoved(String),
    /// Earlier events are missing: the state came from another master's snapshot, or predates the
    /// event history.
    HistoryMissing,
    AgentRegistered,
    AgentReconnected,
    AgentDisconnected,
    /// Holds the number of affected tasks, as do `AgentGone` and `AgentRemoved`.
    AgentUnreachable(usize),
    AgentGone(usize),
    AgentRemoved(usize),
    AgentDeactivated,
    AgentDrainingGracefully,
    AgentDraining,
    AgentDrained,
    AgentReactivated,
    /// A reservation or volume operation, as an encoded `mesos.v1.Offer.Operation`.
    ResourceOperation(bytes::Bytes),
    /// An agent has released or purged a volume.
    VolumeChanged(Box<VolumeEvent>),
    FrameworkSubscribed,
    FrameworkReconnected,
    FrameworkDisconnected,
    /// Holds the number of non-terminal tasks, as do `FrameworkUnregistered` and
    /// `FrameworkRemoved`.
    FrameworkTornDown(usize),
    /// The framework tore itself down.
    FrameworkUnregistered(usize),
    FrameworkRemoved(usize),
    TaskFailed(Box<log::TaskStatus>),
    TaskKillRequested,
    /// A task was chosen for preemption.
    TaskPreempted(Box<Victim>),
    /// The same, for the framework that gets the room. Also holds the task's ID.
    PreemptionStarted(Box<Victim>, String),
    PreemptionChanged,
    /// A client ran this program in a task, or attached to the task's own if there is none.
    SessionOpened(Option<String>),
    /// A scheduler wrote this value to its variable `NAME/events`.
    Reported(bytes::Bytes),
    /// A client wrote the autoscaler's events to this variable.
    AutoscalerReported(Box<log::Variable>),
    /// The directory's records that a change replaces or removes, and that change.
    AccessChanged(Box<(log::ChangeDirectory, log::ChangeDirectory)>),
    WeightChanged(log::Weight),
    QuotaChanged(Box<tepui_master_machine::model::wire::quota::QuotaConfig>),
    /// The maintenance state before and after the change.
    MaintenanceChanged(Option<Arc<log::SetMaintenance>>, Box<log::SetMaintenance>),
}

/// An event that has not been formatted yet, with the records that it concerns.
#[derive(Debug, Clone)]
pub(super) struct RawEvent {
    pub(super) position: LogPosition,
    /// Seconds since the Unix epoch.
    pub(super) timestamp: f64,
    pub(super) kind: RawEventKind,
    /// The principal that requested the change; an empty string for an unauthenticated client.
    pub(super) principal: Option<String>,
    pub(super) agent: Option<Arc<AgentRecord>>,
    pub(super) framework: Option<Arc<log::Framework>>,
    pub(super) task: Option<Arc<TaskRecord>>,
}

/// The raw events of one log entry.
#[derive(Debug, Default)]
pub(super) struct RawEventBatch {
    pub(super) events: Vec<RawEvent>,
    /// Number of events dropped before this batch because the queue was full.
    pub(super) dropped: usize,
}

impl RawEventBatch {
    /// Returns the event for an exec session. The writer positions it after the latest event.
    pub(super) fn for_session(
        state: &ClusterState,
        task: Arc<TaskRecord>,
        principal: &str,
        program: Option<String>,
    ) -> RawEventBatch {
        let event = RawEvent {
            position: LogPosition::default(),
            timestamp: system::now(),
            kind: RawEventKind::SessionOpened(program),
            principal: Some(principal.to_owned()),
            agent: state.agent(&task.agent_id).cloned(),
            framework: state.framework(&task.framework_id).cloned(),
            task: Some(task),
        };
        RawEventBatch {
            events: vec![event],
            dropped: 0,
        }
    }
}

/// The Raft thread's end of the queue to the history writer.
#[derive(Debug)]
pub struct EventCollector {
    pub(super) queue: flume::Sender<RawEventBatch>,
    dropped: usize,
    last_position: LogPosition,
    authorizer: Reloadable<Authorizer>,
}

impl EventCollector {
    /// Creates a collector for a master that has applied the log up to `applied`.
    pub(super) fn new(
        applied: u64,
        authorizer: Reloadable<Authorizer>,
    ) -> (EventCollector, flume::Receiver<RawEventBatch>) {
        let (queue, batches) = flume::bounded(QUEUE_CAPACITY);
        let collector = EventCollector {
            queue,
            dropped: 0,
            last_position: LogPosition(applied, OUT_OF_BAND_SEQUENCE_BASE),
            authorizer,
        };
        (collector, batches)
    }

    /// Starts collecting the events of an entry. The caller must pass each operation to
    /// [`EntryEvents::observe`] before applying it.
    pub fn begin_entry(&mut self, index: u64, entry: &mut log::Entry) -> EntryEvents {
        self.last_position = LogPosition(index, OUT_OF_BAND_SEQUENCE_BASE);
        EntryEvents {
            index,
            timestamp: match entry.wall_time {
                // Entries written by older releases have no timestamp.
                0.0 => system::now(),
                at => at,
            },
            authors: std::mem::take(&mut entry.authors),
            tasks_lost_with_agent: 0,
            events: Vec::new(),
        }
    }

    /// Queues the events of an entry for the writer. Never blocks.
    pub fn submit(&mut self, mut entry_events: EntryEvents) {
        entry_events.events.retain(|it| match &it.kind {
            RawEventKind::AutoscalerReported(variable) => {
                autoscaler::is_trusted(&self.authorizer.current(), &variable.principal)
            }
            _ => true,
        });
        if entry_events.events.is_empty() {
            return;
        }
        let batch = RawEventBatch {
            events: entry_events.events,
            dropped: self.dropped,
        };
        self.dropped = match self.queue.try_send(batch) {
            Ok(()) => 0,
            // The queue is full. It can be disconnected only during shutdown.
            Err(error) => self.dropped + error.into_inner().events.len(),
        };
    }

    /// Records that the master at `address` was added to or removed from the cluster.
    pub fn record_membership_change(&mut self, address: String, is_added: bool) {
        self.record_out_of_band(if is_added {
            RawEventKind::MasterAdded(address)
        } else {
            RawEventKind::MasterRemoved(address)
        });
    }

    /// Records a gap in the history, for example after a snapshot has replaced the local state.
    pub fn record_missing_history(&mut self) {
        self.record_out_of_band(RawEventKind::HistoryMissing);
    }

    /// Records an event that does not come from a log entry. It is positioned after the latest
    /// entry.
    fn record_out_of_band(&mut self, event_kind: RawEventKind) {
        self.last_position.1 += 1;
        self.submit(EntryEvents {
            events: vec![RawEvent {
                position: self.last_position,
                timestamp: system::now(),
                kind: event_kind,
                principal: None,
                agent: None,
                framework: None,
                task: None,
            }],
            ..EntryEvents::default()
        });
    }
}

/// The events collected so far from one log entry.
#[derive(Debug, Default)]
pub struct EntryEvents {
    index: u64,
    timestamp: f64,
    authors: Vec<log::Author>,
    /// Number of tasks just terminated by the removal of their agent. They are counted in the
    /// agent's event instead of getting their own.
    tasks_lost_with_agent: usize,
    events: Vec<RawEvent>,
}

impl EntryEvents {
    /// Collects the events for one operation. `state` must not include the operation yet.
    pub fn observe(&mut self, state: &ClusterState, operation_index: usize, kind: &Kind) {
        match kind {
            Kind::UpdateTask(it) => self.observe_task_update(state, operation_index, it),
            Kind::KillTask(it) => {
                // Record only kills by operators, not those by the task's own framework.
                if self.principal_of(operation_index).is_some()
                    && let Some(record) = state.task_by_str(&it.framework_id, &it.task_id)
                {
                    let record = record.clone();
                    self.push_task_event(
                        state,
                        operation_index,
                        RawEventKind::TaskKillRequested,
                        record,
                    );
                }
            }
            Kind::AddCommand(it) => {
                let command = it.command.as_ref().and_then(|it| it.kind.as_ref());
                if let Some(command::Kind::ApplyOperation(operation)) = command {
                    let event_kind =
                        RawEventKind::ResourceOperation(operation.info_payload.clone());
                    let event =
                        self.push_agent_event(state, operation_index, event_kind, &it.agent_id);
                    event.framework = find_framework(state, &operation.framework_id);
                }
            }
            Kind::PutAgent(it) => {
                let Some(record) = &it.agent else { return };
                let event_kind = match state.agent(&AgentId::from(record.agent_id.as_str())) {
                    None => RawEventKind::AgentRegistered,
                    Some(existing) if is_disconnected_or_unreachable(existing) => {
                        RawEventKind::AgentReconnected
                    }
                    Some(_) => return,
                };
                self.push(operation_index, event_kind).agent = Some(Arc::new(record.into()));
            }
            Kind::AgentConnected(it) => {
                let existing = state.agent(&AgentId::from(it.agent_id.as_str()));
                if existing.is_some_and(|it| is_disconnected_or_unreachable(it)) {
                    self.push_agent_event(
                        state,
                        operation_index,
                        RawEventKind::AgentReconnected,
                        &it.agent_id,
                    );
                }
            }
            Kind::AgentDisconnected(it) => {
                self.push_agent_event(
                    state,
                    operation_index,
                    RawEventKind::AgentDisconnected,
                    &it.agent_id,
                );
            }
            Kind::MarkUnreachable(it) => {
                let tasks = state.task_count_of_agent(&AgentId::from(it.agent_id.as_str()));
                self.push_agent_event(
                    state,
                    operation_index,
                    RawEventKind::AgentUnreachable(tasks),
                    &it.agent_id,
                );
            }
            Kind::MarkGone(mark) if mark.absence.is_some() => {
                self.push_agent_removal(state, operation_index, &mark.agent_id);
            }
            Kind::MarkGone(it) => {
                let tasks = std::mem::take(&mut self.tasks_lost_with_agent);
                self.push_agent_event(
                    state,
                    operation_index,
                    RawEventKind::AgentGone(tasks),
                    &it.agent_id,
                );
            }
            Kind::RemoveAgent(removal) => {
                self.push_agent_removal(state, operation_index, &removal.agent_id);
            }
            Kind::SetAgentActivation(it) => {
                let draining = DrainState::Draining as i32;
                let event_kind = match &it.drain {
                    Some(drain) if drain.state == draining => RawEventKind::AgentDraining,
                    Some(drain) if drain.state == tepui_state::GRACEFUL_DRAIN => {
                        RawEventKind::AgentDrainingGracefully
                    }
                    Some(_) => RawEventKind::AgentDrained,
                    None if it.deactivated => RawEventKind::AgentDeactivated,
                    None => RawEventKind::AgentReactivated,
                };
                self.push_agent_event(state, operation_index, event_kind, &it.agent_id);
            }
            Kind::PutFramework(it) => {
                if let Some(record) = &it.framework
                    && find_framework(state, &record.framework_id).is_none()
                {
                    let record = Arc::new(record.clone());
                    self.push(operation_index, RawEventKind::FrameworkSubscribed)
                        .framework = Some(record);
                }
            }
            Kind::FrameworkConnected(it) => {
                let existing = find_framework(state, &it.framework_id);
                if existing.is_some_and(|it| it.disconnected_at_ns.is_some()) {
                    self.push_framework_event(
                        state,
                        operation_index,
                        RawEventKind::FrameworkReconnected,
                        &it.framework_id,
                    );
                }
            }
            Kind::FrameworkDisconnected(it) if it.cluster_time_ns == REMOVAL_IN_PROGRESS => {
                self.observe_framework_removal(state, operation_index, &it.framework_id);
            }
            // Disconnecting is how a detached framework hands its tasks to the master.
            Kind::FrameworkDisconnected(it) if is_detached(state, &it.framework_id) => {}
            Kind::FrameworkDisconnected(it) => {
                let event_kind = RawEventKind::FrameworkDisconnected;
                self.push_framework_event(state, operation_index, event_kind, &it.framework_id);
            }
            Kind::RemoveFramework(it) => {
                let record = state.framework(&FrameworkId::from(it.framework_id.as_str()));
                // An incremental removal was already recorded at its first step.
                if !record.is_some_and(|it| is_being_removed(it)) {
                    self.observe_framework_removal(state, operation_index, &it.framework_id);
                }
            }
            Kind::SetWeights(it) => {
                for weight in &it.weights {
                    self.push(operation_index, RawEventKind::WeightChanged(weight.clone()));
                }
            }
            Kind::SetQuotas(it) => {
                for quota in &it.quotas {
                    self.push(
                        operation_index,
                        RawEventKind::QuotaChanged(Box::new(quota.clone())),
                    );
                }
            }
            Kind::SetMaintenance(it) => {
                let before = state.maintenance().cloned();
                self.push(
                    operation_index,
                    RawEventKind::MaintenanceChanged(before, Box::new(it.clone())),
                );
            }
            Kind::PutVariable(it) => {
                let Some(variable) = &it.variable else { return };
                if variable.principal == master_variables::OWNER {
                    self.observe_master_variable(state, operation_index, variable);
                } else if reported::is_autoscaler_report(variable) {
                    let event_kind = RawEventKind::AutoscalerReported(Box::new(variable.clone()));
                    self.push(operation_index, event_kind);
                } else if let Some(framework) = reported::reporting_framework(state, variable) {
                    let event_kind = RawEventKind::Reported(variable.value.clone());
                    self.push(operation_index, event_kind).framework = Some(framework);
                }
            }
            Kind::ReportVolumeEvent(report) => {
                if let Some(event) = report.event.as_ref().and_then(VolumeEvent::from_message) {
                    self.push_volume_event(state, operation_index, &report.agent_id, event.into());
                }
            }
            Kind::ChangeDirectory(change) => self.observe_directory(state, operation_index, change),
            Kind::FormCluster(_) => {
                self.push(operation_index, RawEventKind::ClusterFormed);
            }
            Kind::BeginTerm(it) => {
                self.push(
                    operation_index,
                    RawEventKind::LeaderChanged(it.address.clone()),
                );
            }
            Kind::SetClusterVersion(it) => {
                self.push(
                    operation_index,
                    RawEventKind::ClusterVersionRaised(it.version),
                );
            }
            Kind::LaunchTask(_)
            | Kind::AcknowledgeTask(_)
            | Kind::RemoveTask(_)
            | Kind::ConfirmCommands(_)
            | Kind::SetAgentResources(_)
            | Kind::SetSuppressed(_)
            | Kind::RemoveExecutor(_)
            | Kind::PutOperation(_)
            | Kind::UpdateOperation(_)
            | Kind::RemoveOperation(_)
            | Kind::RemoveVariable(_)
            | Kind::PutLease(_)
            | Kind::RemoveLease(_)
            | Kind::Synthetic(_) => {}
        }
    }

    fn observe_directory(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        change: &log::ChangeDirectory,
    ) {
        // Moving the directory from its variable into records changes nobody's access.
        if state
            .variable(master_variables::OWNER, master_variables::TEAMS)
            .is_some()
        {
            return;
        }
        let put = change
            .put
            .iter()
            .map(|record| (record.table(), &record.name));
        let removed = change.removed.iter().map(|key| (key.table(), &key.name));
        let replaced = put
            .chain(removed)
            .filter_map(|(table, name)| state.directory().get(table, name));
        let before = log::ChangeDirectory {
            put: replaced.cloned().collect(),
            removed: Vec::new(),
        };
        let event_kind = RawEventKind::AccessChanged(Box::new((before, change.clone())));
        self.push(operation_index, event_kind);
    }

    fn observe_task_update(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        update: &log::UpdateTask,
    ) {
        let Some(status) = &update.status else { return };
        let is_failure = matches!(
            TaskState::try_from(status.state),
            Ok(TaskState::TaskFailed
                | TaskState::TaskError
                | TaskState::TaskLost
                | TaskState::TaskDropped
                | TaskState::TaskGone
                | TaskState::TaskGoneByOperator)
        );
        if !is_failure {
            return;
        }
        let agent_removal_reasons = [Reason::AgentRemoved, Reason::AgentRemovedByOperator];
        if agent_removal_reasons
            .iter()
            .any(|it| status.reason == Some(*it as i32))
        {
            self.tasks_lost_with_agent += 1;
            return;
        }
        let Some(record) = state.task_by_str(&update.framework_id, &update.task_id) else {
            return;
        };
        // Record a failure only once, however often the update is retried.
        let was_terminal = record.last_status().is_some_and(|it| is_terminal(it.state));
        if !was_terminal || record.unreachable {
            let (event_kind, record) = (
                RawEventKind::TaskFailed(Box::new(status.clone())),
                record.clone(),
            );
            self.push_task_event(state, operation_index, event_kind, record);
        }
    }

    fn observe_framework_removal(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        framework_id: &str,
    ) {
        let id = FrameworkId::from(framework_id);
        let tasks = state.tasks_of_framework(&id);
        let tasks = tasks.filter(|(_, it)| !is_terminal(it.state)).count();
        let record = state.framework(&id);
        let is_connected = record.is_some_and(|it| it.disconnected_at_ns.is_none());
        let event_kind = match (self.principal_of(operation_index), is_connected) {
            (Some(_), _) => RawEventKind::FrameworkTornDown(tasks),
            // Without an operator, only the framework itself can remove a connected framework.
            (None, true) => RawEventKind::FrameworkUnregistered(tasks),
            (None, false) if is_detached(state, framework_id) => {
                RawEventKind::FrameworkUnregistered(tasks)
            }
            (None, false) => RawEventKind::FrameworkRemoved(tasks),
        };
        self.push_framework_event(state, operation_index, event_kind, framework_id);
    }

    /// Returns the principal that requested the operation, if any.
    fn principal_of(&self, operation_index: usize) -> Option<&str> {
        let operation_index = u32::try_from(operation_index).ok()?;
        let author = self
            .authors
            .iter()
            .find(|it| (it.from..it.to).contains(&operation_index));
        author.map(|it| it.principal.as_str())
    }

    fn push(&mut self, operation_index: usize, event_kind: RawEventKind) -> &mut RawEvent {
        // Number by event, because one operation can produce several.
        let position = LogPosition(self.index, self.events.len() as u32);
        let principal = self.principal_of(operation_index).map(str::to_owned);
        self.events.push(RawEvent {
            position,
            timestamp: self.timestamp,
            kind: event_kind,
            principal,
            agent: None,
            framework: None,
            task: None,
        });
        let last = self.events.len() - 1;
        &mut self.events[last]
    }

    fn push_agent_removal(&mut self, state: &ClusterState, operation_index: usize, agent_id: &str) {
        let tasks = std::mem::take(&mut self.tasks_lost_with_agent);
        let existing = state.agent(&AgentId::from(agent_id));
        // Removing an agent that is no longer admitted is only garbage collection.
        if existing.is_some_and(|record| record.state() == log::AgentState::Admitted) {
            let kind = RawEventKind::AgentRemoved(tasks);
            self.push_agent_event(state, operation_index, kind, agent_id);
        }
    }

    fn push_agent_event(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        event_kind: RawEventKind,
        id: &str,
    ) -> &mut RawEvent {
        let event = self.push(operation_index, event_kind);
        event.agent = state.agent(&AgentId::from(id)).cloned();
        event
    }

    fn push_framework_event(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        event_kind: RawEventKind,
        id: &str,
    ) {
        self.push(operation_index, event_kind).framework = find_framework(state, id);
    }

    fn observe_master_variable(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        variable: &log::Variable,
    ) {
        let ids = master_variables::parse_victim_variable(&variable.principal, &variable.name);
        if variable.name == master_variables::PREEMPTION {
            self.push(operation_index, RawEventKind::PreemptionChanged);
        } else if variable.name == master_variables::VOLUME_EVENT
            && let Ok(value) = str::from_utf8(&variable.value)
            && let Some((agent, json)) = value.split_once('\n')
            && let Ok(event) = serde_json::from_str::<Box<VolumeEvent>>(json)
        {
            self.push_volume_event(state, operation_index, agent, event);
        } else if let Some(task) = ids.and_then(|(framework, id)| state.task_by_str(framework, id))
            && let Ok(victim) = Victim::decode(&variable.value[..]).map(Box::new)
        {
            let event_kind = RawEventKind::TaskPreempted(victim.clone());
            self.push_task_event(state, operation_index, event_kind, task.clone());
            let framework = find_framework(state, &victim.for_framework);
            let event_kind = RawEventKind::PreemptionStarted(victim, task.task_id.to_string());
            self.push(operation_index, event_kind).framework = framework;
        }
    }

    fn push_volume_event(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        agent: &str,
        event: Box<VolumeEvent>,
    ) {
        let framework = event.volume.framework_id.as_ref();
        let framework = framework.and_then(|id| find_framework(state, id));
        let event_kind = RawEventKind::VolumeChanged(event);
        self.push_agent_event(state, operation_index, event_kind, agent)
            .framework = framework;
    }

    fn push_task_event(
        &mut self,
        state: &ClusterState,
        operation_index: usize,
        event_kind: RawEventKind,
        record: Arc<TaskRecord>,
    ) {
        let event =
            self.push_agent_event(state, operation_index, event_kind, record.agent_id.as_str());
        event.framework = find_framework(state, record.framework_id.as_str());
        event.task = Some(record);
    }
}

fn find_framework(state: &ClusterState, id: &str) -> Option<Arc<log::Framework>> {
    state.framework(&FrameworkId::from(id)).cloned()
}

/// Returns whether the framework has the label that leaves its tasks to the master.
fn is_detached(state: &ClusterState, id: &str) -> bool {
    let framework = state.framework_by_str(id);
    let labels = framework.and_then(|it| records::decode_framework_info(it).labels);
    labels.is_some_and(|it| it.labels.iter().any(|label| label.key == DETACHED))
}

fn is_disconnected_or_unreachable(record: &AgentRecord) -> bool {
    record.state() == log::AgentState::Unreachable || record.disconnected_at_ns.is_some()
}
