//! A simulated framework scheduler: it finds the leader, subscribes, responds to offers by its
//! strategy, acknowledges updates, reconciles and fails over.
//!
//! It uses either Tepui's client session or an emulated third-party client. Over HTTP, calls are
//! sent one at a time, each on its own connection. Over gRPC, they are sent on the subscription
//! stream and get no response.

mod events;
mod jobs;
pub(crate) mod leader;
mod native_client;
mod offers;
mod services;
mod state_client;
mod subscription;
mod tasks;
mod third_party_client;
mod updates;

use crate::{
    checkers::tasks::LaunchResponse,
    clock::{MILLI, SECOND},
    core::{SimContext, SimEvent as WorldEvent},
    network::{ConnId, SimHost, addresses},
    offer_strategies,
    random::SimRng,
    trace::note,
    workload::{FrameworkSpec, WorkloadKind},
};
use bytes::Bytes;
use leader::LeaderProcess;
use native_client::NativeClient;
use prost::Message as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_model::wire::{
    self, TaskState,
    scheduler::{self, call, event},
};
use tepui_scheduler_machine::{
    self as machine, Acknowledge, CallMode, EventReceipt, SessionConfig,
};
use third_party_client::ThirdPartyClient;

/// Timeout for a master's response.
const REQUEST_TIMEOUT: u64 = 5 * SECOND;
/// Delay before a scheduler is restarted after its session has ended.
const RESTART_DELAY: u64 = 100 * MILLI;

/// The CPUs of a daemon instance in an elastic workload, fewer than those of any other task.
pub(crate) const DAEMON_CPUS: f64 = 0.05;

/// Starts the task IDs of the single-instance app that users define.
pub(crate) const SINGLE_INSTANCE_TASK_PREFIX: &str = "solo.";

/// A timer or deferred action inside a scheduler.
#[derive(Debug)]
pub enum FrameworkEvent {
    /// The scheduler starts.
    Start,
    /// The subscription attempt with this number is due.
    Subscribe(u64),
    /// The request on this connection has timed out.
    RequestTimeout(ConnId),
    /// The session's timer fires. Holds the deadline that it was set for.
    SessionTimer(u64),
    /// The scheduler's periodic work is due.
    Tick,
    /// A delayed acknowledgement of a task status update is due.
    Acknowledge(Box<call::Acknowledge>),
    /// A delayed acknowledgement of an operation status update is due.
    AcknowledgeOperation(Box<call::AcknowledgeOperationStatus>),
    /// The delayed response to these offers is due.
    RespondToOffers(Vec<wire::Offer>),
    /// The response to all held offers is due.
    RespondToHeldOffers,
    /// A slow scheduler resumes reading events.
    ResumeReading,
    /// An event of a built-in scheduler.
    Leader(leader::LeaderEvent),
}

impl FrameworkEvent {
    /// Returns a digest of the event for the trace hash.
    pub fn kind(&self) -> u64 {
        match self {
            FrameworkEvent::Start => 1,
            FrameworkEvent::Subscribe(number) => 2 ^ number << 4,
            FrameworkEvent::RequestTimeout(conn) => 3 ^ conn.0 << 4,
            FrameworkEvent::Tick => 4,
            FrameworkEvent::Acknowledge(_) => 5,
            FrameworkEvent::RespondToOffers(offers) => 6 ^ (offers.len() as u64) << 4,
            FrameworkEvent::ResumeReading => 7,
            FrameworkEvent::RespondToHeldOffers => 8,
            FrameworkEvent::AcknowledgeOperation(_) => 9,
            FrameworkEvent::SessionTimer(_) => 10,
            FrameworkEvent::Leader(_) => 11,
        }
    }
}

/// A framework's record of a task, which survives scheduler crashes.
#[derive(Clone, Debug)]
pub struct TaskEntry {
    /// The id of the task's agent.
    pub agent_id: String,
    /// The last state received.
    pub state: Option<TaskState>,
    /// Whether the framework wants the task killed.
    pub kill_requested: bool,
    /// Whether the master acknowledged the KILL.
    pub kill_acknowledged: bool,
}

/// A framework's persistent state, kept on a disk that never fails.
#[derive(Clone, Debug, Default)]
pub struct FrameworkStore {
    /// The framework id assigned by the master.
    pub id: Option<String>,
    /// The tasks that are not known to be terminal.
    pub tasks: BTreeMap<String, TaskEntry>,
    /// Number of task ids generated.
    pub tasks_created: u64,
    /// The framework's persistent volumes, by id.
    pub volumes: BTreeMap<String, offer_strategies::VolumeUsage>,
}

/// The context needed to handle the response to a call.
#[derive(Clone, Debug)]
pub(crate) enum CallContext {
    /// An ACCEPT or DECLINE.
    OfferResponse {
        /// The ids of the launched tasks.
        tasks: Vec<String>,
        /// The ids of the framework's own offers in the call.
        offers: Vec<String>,
    },
    /// A KILL of this task.
    Kill(String),
    /// A DECLINE of this offer with a long filter.
    LongDecline(Box<wire::Offer>),
    /// A change of roles or suppression.
    DemandChange(RoleDemand),
    /// A call whose response is ignored.
    Untracked,
}

/// The roles for which a framework wants offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoleDemand {
    roles: Vec<String>,
    /// Whether all roles are suppressed.
    suppressed: bool,
}

/// An event that a client delivers to its scheduler.
#[derive(Debug)]
enum ClientEvent {
    /// A scheduler event, with the receipt to return to the session once it is handled.
    FrameworkEvent(Box<machine::Event>, Option<EventReceipt>),
    /// The HTTP status of a call, or `None` if the response was lost.
    Response(CallContext, Option<u16>),
    /// An ERROR event, which ends its stream.
    Error(String),
    /// The session has ended.
    SessionEnded(String),
}

/// Identifies one scheduler process: the framework's index and the process epoch.
#[derive(Clone, Copy, Debug)]
struct FrameworkHandle {
    number: usize,
    epoch: u64,
}

impl FrameworkHandle {
    fn host(self) -> SimHost {
        SimHost::Framework(self.number)
    }

    fn schedule(self, core: &mut SimContext, delay: u64, event: FrameworkEvent) {
        core.schedule_after(delay, WorldEvent::Framework(self.number, self.epoch, event));
    }
}

/// Decodes a scheduler event and records the contact with the checker.
fn decode_event(
    core: &mut SimContext,
    handle: FrameworkHandle,
    bytes: Bytes,
) -> Option<scheduler::Event> {
    match scheduler::Event::decode(bytes) {
        Ok(event) => {
            if event.r#type() != event::Type::Error {
                core.checkers.frameworks.on_event(core.now, handle.number);
            }
            Some(event)
        }
        Err(error) => {
            core.report_violation("wire", format!("cannot decode a scheduler event: {error}"));
            None
        }
    }
}

/// The client through which a scheduler talks to the masters.
#[derive(Debug)]
enum SchedulerClient {
    Native(Box<NativeClient>),
    ThirdParty(Box<ThirdPartyClient>),
}

#[derive(Debug)]
struct SchedulerProcess {
    client: SchedulerClient,
    reconcile_at: u64,
    /// Offers that are held to be answered together later.
    held_offers: Vec<wire::Offer>,
    /// Whether the framework has asked to suppress offers.
    suppressed: bool,
    /// Whether it subscribed with all roles suppressed and has sent no change since.
    suppressed_since_subscribe: bool,
    /// The roles that it has, or may have had, since it subscribed.
    roles: BTreeSet<String>,
    /// The last demand that the master acknowledged.
    acknowledged_demand: RoleDemand,
    /// Number of calls that change the demand and await a response.
    pending_changes: usize,
    /// Whether such a call was answered while events were unread, so that they may predate it.
    changed_while_slow: bool,
}

/// A simulated framework.
#[derive(Debug)]
pub struct SimFramework {
    /// Index of the framework.
    pub number: usize,
    /// The framework's behavior.
    pub style: FrameworkSpec,
    /// Process epoch, incremented whenever a scheduler crashes or is replaced.
    pub epoch: u64,
    /// The state that survives scheduler crashes.
    pub store: FrameworkStore,
    /// Whether the scheduler has stopped reading events.
    pub is_slow_reader: bool,
    /// Whether the framework is finished and must not be restarted.
    pub retired: bool,
    /// The error of its host's wall clock, in seconds. It outlasts the process.
    pub wall_clock_error: f64,
    random: SimRng,
    /// Whether it uses Tepui's client session rather than the third-party client.
    uses_native_client: bool,
    process: Option<SchedulerProcess>,
    /// The leader state, if this is a built-in scheduler.
    leader: Option<Box<LeaderProcess>>,
}

impl SimFramework {
    /// Creates a framework that has not been started.
    pub fn new(core: &SimContext, number: usize, style: FrameworkSpec) -> SimFramework {
        // Invalid calls and offer constraints need the third-party client.
        let can_use_native = style.kind != WorkloadKind::Hostile && style.rack.is_none();
        let uses_native_client = style.kind.is_built_in()
            || can_use_native
                && SimRng::new(core.shape.seed, &format!("client {number}")).chance(600);
        SimFramework {
            number,
            uses_native_client,
            style,
            epoch: 0,
            store: FrameworkStore::default(),
            is_slow_reader: false,
            retired: false,
            wall_clock_error: 0.0,
            random: SimRng::new(core.shape.seed, &format!("framework {number}")),
            process: None,
            leader: None,
        }
    }

    fn framework_handle(&self) -> FrameworkHandle {
        FrameworkHandle {
            number: self.number,
            epoch: self.epoch,
        }
    }

    fn host(&self) -> SimHost {
        self.framework_handle().host()
    }

    fn schedule(&self, core: &mut SimContext, delay: u64, event: FrameworkEvent) {
        self.framework_handle().schedule(core, delay, event);
    }

    /// Returns whether a scheduler is running.
    pub fn is_up(&self) -> bool {
        self.process.is_some() || self.leader.is_some()
    }

    /// Returns whether the scheduler is subscribed.
    pub fn is_subscribed(&self) -> bool {
        self.process.as_ref().is_some_and(|it| match &it.client {
            SchedulerClient::Native(client) => client.is_subscribed(),
            SchedulerClient::ThirdParty(client) => client.is_subscribed(),
        })
    }

    /// Returns the number of calls that are queued or await a response.
    pub fn pending_calls(&self) -> usize {
        self.process.as_ref().map_or(0, |it| match &it.client {
            SchedulerClient::Native(client) => client.open_calls(),
            SchedulerClient::ThirdParty(client) => client.pending_calls(),
        })
    }

    /// Starts a scheduler after `delay`.
    pub fn start_after(&mut self, core: &mut SimContext, delay: u64) {
        self.schedule(core, delay, FrameworkEvent::Start);
    }

    /// Kills the scheduler process.
    pub fn crash(&mut self, core: &mut SimContext) {
        if self.stop_scheduler() {
            self.epoch += 1;
            self.is_slow_reader = false;
            note!(core, self.host(), "crashes");
            core.resume(self.host());
            core.close_connections(self.host());
        }
    }

    /// Fails over to a new scheduler while the old one is still connected. The new process succeeds
    /// the old one, which is not simulated further.
    pub fn take_over(&mut self, core: &mut SimContext) {
        if self.stop_scheduler() {
            self.epoch += 1;
            self.is_slow_reader = false;
            note!(core, self.host(), "fails over to a new scheduler");
            self.start_after(core, MILLI);
        }
    }

    /// Drops the scheduler's state. Returns whether one was running.
    fn stop_scheduler(&mut self) -> bool {
        let (session, leader) = (self.process.take(), self.leader.take());
        session.is_some() || leader.is_some()
    }

    fn start(&mut self, core: &mut SimContext) {
        if self.is_up() || self.retired {
            return;
        }
        self.is_slow_reader = false;
        if self.style.kind.is_built_in() {
            return self.start_leader(core);
        }
        let target = self.random.index(core.shape.masters);
        let streamed = self.style.streams_calls;
        let demand = self.draw_demand();
        let client = if self.uses_native_client {
            let info = self.framework_info(demand.roles.clone());
            self.new_native_client(core, target, info, &demand)
                .map(SchedulerClient::Native)
        } else {
            Some(SchedulerClient::ThirdParty(Box::new(
                ThirdPartyClient::new(target, streamed),
            )))
        };
        let Some(client) = client else {
            core.report_violation("frameworks", "cannot create a scheduler session".to_owned());
            return;
        };
        self.start_process(core, client, demand);
    }

    fn start_process(
        &mut self,
        core: &mut SimContext,
        client: SchedulerClient,
        demand: RoleDemand,
    ) {
        self.process = Some(SchedulerProcess {
            client,
            reconcile_at: 0,
            held_offers: Vec::new(),
            suppressed: demand.suppressed,
            suppressed_since_subscribe: demand.suppressed,
            roles: demand.roles.iter().cloned().collect(),
            acknowledged_demand: demand,
            pending_changes: 0,
            changed_while_slow: false,
        });
        if self.uses_native_client {
            self.schedule(core, 0, FrameworkEvent::SessionTimer(u64::MAX));
        } else {
            self.subscribe(core, 0);
        }
        self.schedule(core, SECOND / 2, FrameworkEvent::Tick);
    }

    /// Creates a native client that contacts master `first` first.
    fn new_native_client(
        &mut self,
        core: &SimContext,
        first: usize,
        framework: wire::FrameworkInfo,
        demand: &RoleDemand,
    ) -> Option<Box<NativeClient>> {
        let suppressed_roles = if demand.suppressed {
            demand.roles.clone()
        } else {
            Vec::new()
        };
        // Built-in schedulers acknowledge an update only once it is stored, and reconcile by
        // themselves.
        let is_built_in = self.style.kind.is_built_in();
        let settings = SessionConfig {
            masters: addresses(core.shape.masters, first),
            framework,
            suppressed_roles,
            calls: if self.style.streams_calls {
                CallMode::Streamed
            } else {
                CallMode::Answered
            },
            acknowledge: if self.style.max_ack_delay == 0 && !is_built_in {
                Acknowledge::Automatic
            } else {
                Acknowledge::Explicit
            },
            reconcile: !is_built_in,
            patience: Duration::from_nanos(REQUEST_TIMEOUT),
        };
        NativeClient::new(settings, self.random.next()).map(Box::new)
    }

    /// Handles an event that was scheduled in the current process epoch.
    pub fn handle(&mut self, core: &mut SimContext, event: FrameworkEvent) {
        let event = match event {
            FrameworkEvent::Start => return self.start(core),
            FrameworkEvent::Leader(event) => {
                self.handle_leader_event(core, event);
                return self.poll_client(core);
            }
            event => event,
        };
        if let FrameworkEvent::ResumeReading = event {
            // Cleared before the check below, since a built-in scheduler may have no session yet.
            self.is_slow_reader = false;
        }
        let handle = self.framework_handle();
        let Some(process) = &mut self.process else {
            return;
        };
        match event {
            FrameworkEvent::Start | FrameworkEvent::Leader(_) => {}
            FrameworkEvent::Subscribe(attempt) => self.subscribe(core, attempt),
            FrameworkEvent::RequestTimeout(conn) => {
                if let SchedulerClient::ThirdParty(client) = &mut process.client {
                    client.handle_timeout(core, handle, &mut self.random, conn);
                }
            }
            FrameworkEvent::SessionTimer(due) => {
                if let SchedulerClient::Native(client) = &mut process.client {
                    client.handle_timer(core, handle, due);
                }
            }
            FrameworkEvent::Tick => self.handle_tick(core),
            FrameworkEvent::Acknowledge(it) => self.acknowledge(core, *it),
            FrameworkEvent::AcknowledgeOperation(it) => self.acknowledge_operation(core, *it),
            FrameworkEvent::RespondToOffers(offers) => self.respond_to_offers(core, offers),
            FrameworkEvent::RespondToHeldOffers => self.respond_to_held_offers(core),
            FrameworkEvent::ResumeReading => {
                if let SchedulerClient::ThirdParty(client) = &mut process.client {
                    // Buffered events may be from a former leader, so they prove no contact now.
                    let contact = core.checkers.frameworks.last_event_at(self.number);
                    for (conn, frame) in client.take_unread() {
                        self.handle_frame(core, conn, frame);
                    }
                    core.checkers.frameworks.on_event(contact, self.number);
                }
            }
        }
        self.poll_client(core);
    }

    // ------------------------------------------------------------ calls

    /// Sends a call, or queues it until earlier calls have their responses.
    pub(crate) fn send_call(
        &mut self,
        core: &mut SimContext,
        mut call: scheduler::Call,
        context: CallContext,
    ) {
        let Some(id) = self.store.id.clone() else {
            return;
        };
        call.framework_id = Some(wire::FrameworkId { value: id });
        let handle = self.framework_handle();
        match self.process.as_mut().map(|it| &mut it.client) {
            Some(SchedulerClient::Native(client)) => client.call(core, handle, call, context),
            Some(SchedulerClient::ThirdParty(client)) => {
                client.send_call(core, handle, &call, context)
            }
            None => {}
        }
    }

    fn handle_response(
        &mut self,
        core: &mut SimContext,
        context: CallContext,
        status: Option<u16>,
    ) {
        let accepted = status.is_some_and(|it| it < 300);
        match context {
            CallContext::OfferResponse { tasks, offers } => {
                if accepted {
                    core.checkers.offers.on_answer_acknowledged(offers);
                }
                let response = match status {
                    None => LaunchResponse::None,
                    Some(_) if accepted => LaunchResponse::Accepted,
                    Some(_) => LaunchResponse::Rejected,
                };
                for task in tasks {
                    core.checkers.tasks.on_launch_response(&task, response);
                    if response == LaunchResponse::Rejected {
                        self.store.tasks.remove(&task);
                    }
                }
            }
            CallContext::Kill(task) if accepted => {
                // The KILL does not reach an unreachable task.
                let is_reachable = |it: &&mut TaskEntry| {
                    it.kill_requested && it.state != Some(TaskState::TaskUnreachable)
                };
                if let Some(entry) = self.store.tasks.get_mut(&task).filter(is_reachable) {
                    entry.kill_acknowledged = true;
                    core.checkers.tasks.on_kill_acknowledged(&task);
                }
            }
            CallContext::LongDecline(offer) if accepted => {
                core.checkers
                    .frameworks
                    .on_declined(core.now, self.number, &offer);
            }
            CallContext::DemandChange(demand) => {
                if let Some(process) = &mut self.process {
                    process.pending_changes = process.pending_changes.saturating_sub(1);
                    process.changed_while_slow |= self.is_slow_reader;
                    match accepted {
                        true if demand.roles.is_empty() => {
                            process.acknowledged_demand.suppressed = demand.suppressed;
                        }
                        true => process.acknowledged_demand = demand,
                        // Roll back, so that the change is retried.
                        false => process.suppressed = process.acknowledged_demand.suppressed,
                    }
                }
            }
            CallContext::Kill(_) | CallContext::LongDecline(_) | CallContext::Untracked => {}
        }
    }

    // ------------------------------------------------------------ periodic work

    fn handle_tick(&mut self, core: &mut SimContext) {
        if self.leader.is_some() {
            return;
        }
        let wait = self.random.between(SECOND / 2, SECOND);
        self.schedule(core, wait, FrameworkEvent::Tick);
        let heartbeat_timeout = 5 * core.shape.timing.heartbeat_interval;
        let handle = self.framework_handle();
        if let Some(SchedulerClient::ThirdParty(client)) =
            self.process.as_mut().map(|it| &mut it.client)
            && !self.is_slow_reader
        {
            client.check_heartbeat(core, handle, &mut self.random, heartbeat_timeout);
        }
        if !self.is_subscribed() {
            return;
        }
        if self
            .process
            .as_ref()
            .is_some_and(|it| core.now >= it.reconcile_at)
        {
            self.reconcile(core);
        }
        self.kill_random_tasks(core);
        if self.style.kind == WorkloadKind::Hostile && !core.workload_stopped {
            let call = offer_strategies::invalid_call(&mut self.random, &self.store);
            self.send_call(core, call, CallContext::Untracked);
        }
        if self.style.kind == WorkloadKind::Rough {
            self.vary_demand(core);
        }
    }
}
