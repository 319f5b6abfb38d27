//! Looks at every entry that is committed, on the raft thread: what is worth telling goes to the thread that
//! writes it down, with the rows that it is about as they were at that moment.
//!
//! Worth telling is what went wrong and what somebody did. Launches and ends that went well are thousands a
//! second; they are passed over at the price of a look at their kind.

use super::event::LogPosition;
use std::sync::Arc;
use tepui_master_machine::model::{
    id::{AgentId, FrameworkId},
    log::{self, command, operation::Kind},
    wire::{DrainState, TaskState, task_status::Reason},
};
use tepui_server::system;
use tepui_state::{
    AgentRecord, ClusterState, REMOVAL_IN_PROGRESS, TaskRecord, is_being_removed, is_terminal,
};

/// Entries that wait to be written down. One has some hundred happenings at most; what comes when there
/// is no room is counted, and missed.
const QUEUE_CAPACITY: usize = 256;
/// Numbers of happenings that are in no entry begin here.
const OUT_OF_BAND_SEQUENCE_BASE: u32 = 1 << 30;

/// What has happened.
#[derive(Debug, Clone)]
pub(super) enum RawEventKind {
    ClusterFormed,
    LeaderChanged(String),
    ClusterVersionRaised(u64),
    MasterAdded(String),
    MasterRemoved(String),
    /// The state came as it was, from other masters or from a time without history.
    HistoryMissing,
    AgentRegistered,
    AgentReconnected,
    AgentDisconnected,
    /// With so many tasks, as in the two below.
    AgentUnreachable(usize),
    AgentGone(usize),
    AgentRemoved(usize),
    AgentDeactivated,
    AgentDraining,
    AgentDrained,
    AgentReactivated,
    /// A reservation or a volume was made or given up: `mesos.v1.Offer.Operation`.
    ResourceOperation(bytes::Bytes),
    FrameworkSubscribed,
    FrameworkReconnected,
    FrameworkDisconnected,
    /// With so many tasks that ran; so the two below.
    FrameworkTornDown(usize),
    /// By itself.
    FrameworkUnregistered(usize),
    FrameworkRemoved(usize),
    TaskFailed(Box<log::TaskStatus>),
    TaskKillRequested,
    WeightChanged(log::Weight),
    QuotaChanged(Box<tepui_master_machine::model::wire::quota::QuotaConfig>),
    /// What there was, and what there is.
    MaintenanceChanged(Option<Arc<log::SetMaintenance>>, Box<log::SetMaintenance>),
}

/// Something that has happened, and what it is about.
#[derive(Debug, Clone)]
pub(super) struct RawEvent {
    pub(super) position: LogPosition,
    /// Seconds since the epoch.
    pub(super) timestamp: f64,
    pub(super) kind: RawEventKind,
    /// Who asked for it; empty for somebody without an account.
    pub(super) principal: Option<String>,
    pub(super) agent: Option<Arc<AgentRecord>>,
    pub(super) framework: Option<Arc<log::Framework>>,
    pub(super) task: Option<Arc<TaskRecord>>,
}

/// Everything of one entry.
#[derive(Debug, Default)]
pub(super) struct RawEventBatch {
    pub(super) events: Vec<RawEvent>,
    /// How many found no room before these.
    pub(super) dropped: usize,
}

/// The end of the queue at the raft thread.
#[derive(Debug)]
pub(crate) struct EventCollector {
    queue: flume::Sender<RawEventBatch>,
    dropped: usize,
    last_position: LogPosition,
}

impl EventCollector {
    /// Of a master that has applied the log up to `applied`.
    pub(super) fn new(applied: u64) -> (EventCollector, flume::Receiver<RawEventBatch>) {
        let (queue, batches) = flume::bounded(QUEUE_CAPACITY);
        let collector = EventCollector {
            queue,
            dropped: 0,
            last_position: LogPosition(applied, OUT_OF_BAND_SEQUENCE_BASE),
        };
        (collector, batches)
    }

    /// Begins an entry, whose operations are to be shown before they are applied.
    pub(crate) fn begin_entry(&mut self, index: u64, entry: &mut log::Entry) -> EntryEvents {
        self.last_position = LogPosition(index, OUT_OF_BAND_SEQUENCE_BASE);
        EntryEvents {
            index,
            timestamp: match entry.wall_time {
                // Of an older release.
                0.0 => system::now(),
                at => at,
            },
            authors: std::mem::take(&mut entry.authors),
            tasks_lost_with_agent: 0,
            events: Vec::new(),
        }
    }

    /// Hands over what was seen of an entry. Waits for nobody.
    pub(crate) fn submit(&mut self, entry_events: EntryEvents) {
        if entry_events.events.is_empty() {
            return;
        }
        let batch = RawEventBatch {
            events: entry_events.events,
            dropped: self.dropped,
        };
        self.dropped = match self.queue.try_send(batch) {
            Ok(()) => 0,
            // The writer is gone only when everything ends.
            Err(error) => self.dropped + error.into_inner().events.len(),
        };
    }

    /// A master is a member now, or none any more: its address.
    pub(crate) fn record_membership_change(&mut self, address: String, is_added: bool) {
        self.record_out_of_band(match is_added {
            true => RawEventKind::MasterAdded(address),
            false => RawEventKind::MasterRemoved(address),
        });
    }

    /// The rows of another master are in the place of ours.
    pub(crate) fn record_missing_history(&mut self) {
        self.record_out_of_band(RawEventKind::HistoryMissing);
    }

    /// Something that no entry says, behind the newest one.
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

/// What was seen of one entry so far.
#[derive(Debug, Default)]
pub(crate) struct EntryEvents {
    index: u64,
    timestamp: f64,
    authors: Vec<log::Author>,
    /// Tasks that have just ended because their agent is no more: it is told with the agent.
    tasks_lost_with_agent: usize,
    events: Vec<RawEvent>,
}

impl EntryEvents {
    /// Looks at an operation; `state` does not have it yet.
    pub(crate) fn observe(&mut self, state: &ClusterState, operation_index: usize, kind: &Kind) {
        match kind {
            Kind::UpdateTask(it) => self.observe_task_update(state, operation_index, it),
            Kind::KillTask(it) => {
                // What a framework does with its own tasks is its business.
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
            Kind::MarkGone(it) => {
                let tasks = std::mem::take(&mut self.tasks_lost_with_agent);
                self.push_agent_event(
                    state,
                    operation_index,
                    RawEventKind::AgentGone(tasks),
                    &it.agent_id,
                );
            }
            Kind::RemoveAgent(it) => {
                let tasks = std::mem::take(&mut self.tasks_lost_with_agent);
                let existing = state.agent(&AgentId::from(it.agent_id.as_str()));
                // One that was gone for long is only forgotten.
                if existing.is_some_and(|it| it.state() == log::AgentState::Admitted) {
                    self.push_agent_event(
                        state,
                        operation_index,
                        RawEventKind::AgentRemoved(tasks),
                        &it.agent_id,
                    );
                }
            }
            Kind::SetAgentActivation(it) => {
                let draining = DrainState::Draining as i32;
                let event_kind = match &it.drain {
                    Some(drain) if drain.state == draining => RawEventKind::AgentDraining,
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
            Kind::FrameworkDisconnected(it) => {
                let event_kind = RawEventKind::FrameworkDisconnected;
                self.push_framework_event(state, operation_index, event_kind, &it.framework_id);
            }
            Kind::RemoveFramework(it) => {
                let record = state.framework(&FrameworkId::from(it.framework_id.as_str()));
                // One that went step by step was told of with the first of them.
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
            | Kind::PutVariable(_)
            | Kind::RemoveVariable(_)
            | Kind::PutLease(_)
            | Kind::RemoveLease(_)
            | Kind::Synthetic(_) => {}
        }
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
        // It is told once, however often it is said.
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
            // Nobody removes one that is connected but itself.
            (None, true) => RawEventKind::FrameworkUnregistered(tasks),
            (None, false) => RawEventKind::FrameworkRemoved(tasks),
        };
        self.push_framework_event(state, operation_index, event_kind, framework_id);
    }

    /// Who asked for an operation.
    fn principal_of(&self, operation_index: usize) -> Option<&str> {
        let operation_index = u32::try_from(operation_index).ok()?;
        let author = self
            .authors
            .iter()
            .find(|it| (it.from..it.to).contains(&operation_index));
        author.map(|it| it.principal.as_str())
    }

    fn push(&mut self, operation_index: usize, event_kind: RawEventKind) -> &mut RawEvent {
        // One operation may tell several things.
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

fn is_disconnected_or_unreachable(record: &AgentRecord) -> bool {
    record.state() == log::AgentState::Unreachable || record.disconnected_at_ns.is_some()
}
