//! A framework's scheduler: finds the leader, subscribes, answers offers in its own way,
//! acknowledges, reconciles, fails over.
//!
//! It speaks with our session or as foreign clients do; over HTTP, one call after the other, each on
//! a connection of its own, or over gRPC, on the stream of the subscription without an answer.

mod jobs;
mod leader;
mod native_client;
mod offers;
mod services;
mod state_client;
mod third_party_client;
mod updates;

use crate::{
    checkers::tasks::LaunchResponse,
    clock::{MILLI, SECOND},
    core::{SimContext, SimEvent as WorldEvent},
    network::{ConnId, SimFrame, SimHost, addresses},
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
use tepui_driver_machine::SchedulerInput;
use tepui_model::wire::{
    self, TaskState,
    framework_info::capability::Type as Capability,
    scheduler::{
        self,
        attribute_constraint::{self, predicate, predicate::Predicate, selector::Selector},
        call, event,
        offer_constraints::{RoleConstraints, role_constraints::Group},
    },
};
use tepui_scheduler_machine::{
    self as machine, Acknowledge, CallMode, EventReceipt, SessionConfig,
};
use third_party_client::ThirdPartyClient;

/// A master has this long to answer.
const REQUEST_TIMEOUT: u64 = 5 * SECOND;
/// Until a scheduler whose session has ended is started again.
const RESTART_DELAY: u64 = 100 * MILLI;

/// What happens inside a scheduler.
#[derive(Debug)]
pub enum FrameworkEvent {
    /// It starts.
    Start,
    /// It tries to subscribe, of this try.
    Subscribe(u64),
    /// What it waits for on this connection has had its time.
    RequestTimeout(ConnId),
    /// Its session is due, at the time for which this was set.
    SessionTimer(u64),
    /// Its own clock.
    Tick,
    /// It acknowledges what it heard a while ago.
    Acknowledge(Box<call::Acknowledge>),
    /// The same of an operation.
    AcknowledgeOperation(Box<call::AcknowledgeOperationStatus>),
    /// It answers offers that it kept.
    RespondToOffers(Vec<wire::Offer>),
    /// It answers all that it has.
    RespondToHeldOffers,
    /// It reads its events again.
    ResumeReading,
    /// Something of a scheduler of ours.
    Leader(leader::LeaderEvent),
}

impl FrameworkEvent {
    /// For the trace.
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

/// What a framework remembers of a task, also when its scheduler dies.
#[derive(Clone, Debug)]
pub struct TaskEntry {
    /// The agent's id.
    pub agent_id: String,
    /// What was heard last.
    pub state: Option<TaskState>,
    /// It wants the task to end.
    pub kill_requested: bool,
    /// The master took note of that.
    pub kill_acknowledged: bool,
}

/// What a framework has on a disk of its own, which never fails.
#[derive(Clone, Debug, Default)]
pub struct FrameworkStore {
    /// As the master named it.
    pub id: Option<String>,
    /// Tasks that have not ended as far as is known.
    pub tasks: BTreeMap<String, TaskEntry>,
    /// Tasks made so far.
    pub tasks_created: u64,
    /// Its volumes, and what they are used for.
    pub volumes: BTreeMap<String, offer_strategies::VolumeUsage>,
}

/// What a call is about, for when its answer comes.
#[derive(Clone, Debug)]
pub(crate) enum CallContext {
    /// Offers are answered.
    OfferResponse {
        /// Tasks that are launched.
        tasks: Vec<String>,
        /// Offers of its own.
        offers: Vec<String>,
    },
    /// This one is to end.
    Kill(String),
    /// This is refused for long.
    LongDecline(Box<wire::Offer>),
    /// What it wants offers for.
    DemandChange(RoleDemand),
    /// Nothing that needs an answer.
    Untracked,
}

/// For which roles a framework wants offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoleDemand {
    roles: Vec<String>,
    /// For none of them.
    suppressed: bool,
}

/// What a scheduler hears.
#[derive(Debug)]
enum ClientEvent {
    /// An event, with the receipt that its session wants back.
    FrameworkEvent(Box<machine::Event>, Option<EventReceipt>),
    /// What became of a call: its status, unless the answer is lost.
    Response(CallContext, Option<u16>),
    /// An ERROR, which is the last event of its stream.
    Error(String),
    /// The session has ended.
    SessionEnded(String),
}

/// Which life of which framework something is for.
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

/// Reads an event.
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

/// Agents of one rack.
fn rack_constraint(rack: usize) -> RoleConstraints {
    let selector = Selector::AttributeName("rack".to_owned());
    let value = rack.to_string();
    let predicate = Predicate::TextEquals(predicate::TextEquals { value });
    let constraint = scheduler::AttributeConstraint {
        selector: attribute_constraint::Selector {
            selector: Some(selector),
        },
        predicate: attribute_constraint::Predicate {
            predicate: Some(predicate),
        },
    };
    RoleConstraints {
        groups: vec![Group {
            attribute_constraints: vec![constraint],
        }],
    }
}

/// How a scheduler speaks to the masters.
#[derive(Debug)]
enum SchedulerClient {
    Native(Box<NativeClient>),
    ThirdParty(Box<ThirdPartyClient>),
}

#[derive(Debug)]
struct SchedulerProcess {
    client: SchedulerClient,
    reconcile_at: u64,
    /// Offers that it will answer together, in a while.
    held_offers: Vec<wire::Offer>,
    /// It said that it wants no offers.
    suppressed: bool,
    /// ... when it subscribed, and nothing else since.
    suppressed_since_subscribe: bool,
    /// Roles that it has or may have had since it subscribed.
    roles: BTreeSet<String>,
    /// What the master took last of that.
    acknowledged_demand: RoleDemand,
    /// Calls that change it and are not answered.
    pending_changes: usize,
    /// Whether such a call was sent while events were unread, so that they may predate it.
    changed_while_slow: bool,
}

/// A framework.
#[derive(Debug)]
pub struct SimFramework {
    /// Its number.
    pub number: usize,
    /// Its ways.
    pub style: FrameworkSpec,
    /// Of its schedulers; rises.
    pub epoch: u64,
    /// What outlives a scheduler.
    pub store: FrameworkStore,
    /// It does not read what comes.
    pub is_slow_reader: bool,
    /// It wants no more.
    pub retired: bool,
    random: SimRng,
    /// It has our session, and is no foreign client.
    uses_native_client: bool,
    process: Option<SchedulerProcess>,
    /// What decides in it, if it is a scheduler of ours.
    leader: Option<Box<LeaderProcess>>,
}

impl SimFramework {
    /// A framework that was never there.
    pub fn new(core: &SimContext, number: usize, style: FrameworkSpec) -> SimFramework {
        // Nobody talks nonsense with it, or chooses among agents.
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

    /// Whether a scheduler runs.
    pub fn is_up(&self) -> bool {
        self.process.is_some() || self.leader.is_some()
    }

    /// Whether it is subscribed.
    pub fn is_subscribed(&self) -> bool {
        self.process.as_ref().is_some_and(|it| match &it.client {
            SchedulerClient::Native(client) => client.is_subscribed(),
            SchedulerClient::ThirdParty(client) => client.is_subscribed(),
        })
    }

    /// Calls that wait for an answer or for their turn.
    pub fn pending_calls(&self) -> usize {
        self.process.as_ref().map_or(0, |it| match &it.client {
            SchedulerClient::Native(client) => client.open_calls(),
            SchedulerClient::ThirdParty(client) => client.pending_calls(),
        })
    }

    /// Starts a scheduler in a while.
    pub fn start_after(&mut self, core: &mut SimContext, delay: u64) {
        self.schedule(core, delay, FrameworkEvent::Start);
    }

    /// The scheduler dies.
    pub fn crash(&mut self, core: &mut SimContext) {
        if self.stop_scheduler() {
            self.epoch += 1;
            self.is_slow_reader = false;
            note!(core, self.host(), "crashes");
            core.resume(self.host());
            core.close_connections(self.host());
        }
    }

    /// Another scheduler of the same framework subscribes while the first one is there: as a
    /// process it is the first one's successor, and the first one is forgotten here.
    pub fn take_over(&mut self, core: &mut SimContext) {
        if self.stop_scheduler() {
            self.epoch += 1;
            self.is_slow_reader = false;
            note!(core, self.host(), "fails over to a new scheduler");
            self.start_after(core, MILLI);
        }
    }

    /// Answers whether there was anything.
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
        let client = match self.uses_native_client {
            true => {
                let info = self.framework_info(demand.roles.clone());
                self.new_native_client(core, target, info, &demand)
                    .map(SchedulerClient::Native)
            }
            false => Some(SchedulerClient::ThirdParty(Box::new(
                ThirdPartyClient::new(target, streamed),
            ))),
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
        match self.uses_native_client {
            true => self.schedule(core, 0, FrameworkEvent::SessionTimer(u64::MAX)),
            false => self.subscribe(core, 0),
        }
        self.schedule(core, SECOND / 2, FrameworkEvent::Tick);
    }

    /// A session of ours that asks `first` first.
    fn new_native_client(
        &mut self,
        core: &SimContext,
        first: usize,
        framework: wire::FrameworkInfo,
        demand: &RoleDemand,
    ) -> Option<Box<NativeClient>> {
        let suppressed_roles = match demand.suppressed {
            true => demand.roles.clone(),
            false => Vec::new(),
        };
        // Our schedulers acknowledge what is stored, and ask for what they do not know.
        let is_built_in = self.style.kind.is_built_in();
        let settings = SessionConfig {
            masters: addresses(core.shape.masters, first),
            framework,
            suppressed_roles,
            calls: match self.style.streams_calls {
                true => CallMode::Streamed,
                false => CallMode::Answered,
            },
            acknowledge: match self.style.max_ack_delay == 0 && !is_built_in {
                true => Acknowledge::Automatic,
                false => Acknowledge::Explicit,
            },
            reconcile: !is_built_in,
            patience: Duration::from_nanos(REQUEST_TIMEOUT),
        };
        NativeClient::new(settings, self.random.next()).map(Box::new)
    }

    /// Something happens inside, in the life in which it was begun.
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
            // One of ours may have no session yet.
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
                    for (conn, frame) in client.take_unread() {
                        self.handle_frame(core, conn, frame);
                    }
                }
            }
        }
        self.poll_client(core);
    }

    // ------------------------------------------------------------ the subscription

    fn framework_info(&self, roles: Vec<String>) -> wire::FrameworkInfo {
        let mut capabilities = vec![
            Capability::MultiRole,
            Capability::ReservationRefinement,
            Capability::TaskKillingState,
            Capability::SharedResources,
        ];
        if self.style.partition_aware {
            capabilities.push(Capability::PartitionAware);
        }
        let capability = |it: Capability| wire::framework_info::Capability {
            r#type: Some(it as i32),
        };
        wire::FrameworkInfo {
            user: "nobody".to_owned(),
            name: format!("framework {}", self.number),
            id: self
                .store
                .id
                .clone()
                .map(|value| wire::FrameworkId { value }),
            failover_timeout: Some(self.style.failover_timeout_secs as f64),
            roles,
            principal: Some(self.principal()),
            capabilities: capabilities.into_iter().map(capability).collect(),
            ..wire::FrameworkInfo::default()
        }
    }

    /// Who it is to the master.
    pub fn principal(&self) -> String {
        format!("principal{}", self.number)
    }

    /// Its role; one of rough manners has a second one below it now and then.
    fn draw_roles(&mut self) -> Vec<String> {
        let first = self.style.role.clone();
        match self.style.kind == WorkloadKind::Rough && self.random.chance(500) {
            true => vec![format!("{first}/more"), first],
            false => vec![first],
        }
    }

    fn draw_demand(&mut self) -> RoleDemand {
        RoleDemand {
            roles: self.draw_roles(),
            suppressed: self.style.kind == WorkloadKind::Rough && self.random.chance(200),
        }
    }

    /// A foreign client may say something else each time.
    fn subscribe(&mut self, core: &mut SimContext, attempt: u64) {
        let demand = self.draw_demand();
        let (handle, info) = (
            self.framework_handle(),
            self.framework_info(demand.roles.clone()),
        );
        let Some(process) = &mut self.process else {
            return;
        };
        let SchedulerClient::ThirdParty(client) = &mut process.client else {
            return;
        };
        if !client.is_attempt_due(attempt) {
            return;
        }
        process.roles = demand.roles.iter().cloned().collect();
        (process.suppressed_since_subscribe, process.suppressed) =
            (demand.suppressed, demand.suppressed);
        let suppressed_roles = match demand.suppressed {
            true => demand.roles,
            false => Vec::new(),
        };
        let mut call = machine::call::subscribe(info, suppressed_roles);
        if let (Some(subscribe), Some(rack)) = (&mut call.subscribe, self.style.rack) {
            let roles = subscribe.framework_info.roles.iter();
            subscribe.offer_constraints = Some(scheduler::OfferConstraints {
                role_constraints: roles
                    .map(|it| (it.clone(), rack_constraint(rack)))
                    .collect(),
            });
        }
        client.subscribe(core, handle, &call);
    }

    // ------------------------------------------------------------ calls

    /// Sends a call, now or when those before it are answered.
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
                // One that is away was not told.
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
                    match accepted {
                        true if demand.roles.is_empty() => {
                            process.acknowledged_demand.suppressed = demand.suppressed;
                        }
                        true => process.acknowledged_demand = demand,
                        // It tries again.
                        false => process.suppressed = process.acknowledged_demand.suppressed,
                    }
                }
            }
            CallContext::Kill(_) | CallContext::LongDecline(_) | CallContext::Untracked => {}
        }
    }

    // ------------------------------------------------------------ its own clock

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

    /// It wants no offers for a while, or some again.
    fn vary_demand(&mut self, core: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        if !core.workload_stopped && self.random.chance(50) {
            self.change_roles(core);
            return;
        }
        let toggles = match process.suppressed {
            true => self.random.chance(400),
            false => !core.workload_stopped && self.random.chance(100),
        };
        if !toggles {
            return;
        }
        let call = match process.suppressed {
            true => machine::call::revive(Vec::new()),
            false => machine::call::suppress(Vec::new()),
        };
        let demand = RoleDemand {
            // Unchanged. An UPDATE_FRAMEWORK that is still queued may replace them before this call.
            roles: Vec::new(),
            suppressed: !process.suppressed,
        };
        note!(core, self.host(), "sends {}", call.r#type().as_str_name());
        self.send_demand_change(core, call, demand);
    }

    fn send_demand_change(
        &mut self,
        core: &mut SimContext,
        call: scheduler::Call,
        demand: RoleDemand,
    ) {
        if let Some(process) = &mut self.process {
            process.roles.extend(demand.roles.iter().cloned());
            (process.suppressed_since_subscribe, process.suppressed) = (false, demand.suppressed);
            process.pending_changes += 1;
            process.changed_while_slow |= self.is_slow_reader;
        }
        self.send_call(core, call, CallContext::DemandChange(demand));
    }

    /// It has these roles, too, from now on.
    fn add_roles(&mut self, roles: &[String]) {
        if let Some(process) = &mut self.process {
            process.roles.extend(roles.iter().cloned());
            process
                .acknowledged_demand
                .roles
                .extend(roles.iter().cloned());
        }
    }

    fn change_roles(&mut self, core: &mut SimContext) {
        let roles = self.draw_roles();
        let info = self.framework_info(roles.clone());
        note!(core, self.host(), "changes its roles to {:?}", info.roles);
        let call = machine::call::update_framework(info, Vec::new());
        let suppressed = false;
        self.send_demand_change(core, call, RoleDemand { roles, suppressed });
    }

    fn schedule_reconcile(&mut self, core: &mut SimContext) {
        let wait = match core.workload_stopped {
            true => 3 * SECOND,
            false => self.random.between(8 * SECOND, 20 * SECOND),
        };
        if let Some(process) = &mut self.process {
            process.reconcile_at = core.now + wait;
        }
    }

    /// Asks what became of everything that has not ended.
    fn reconcile(&mut self, core: &mut SimContext) {
        self.schedule_reconcile(core);
        let tasks = self
            .store
            .tasks
            .iter()
            .map(|(id, entry)| call::reconcile::Task {
                task_id: wire::TaskId { value: id.clone() },
                agent_id: Some(wire::AgentId {
                    value: entry.agent_id.clone(),
                }),
            });
        // An empty one asks for everything: also for what was taken for lost.
        let tasks: Vec<_> = match self.random.chance(500) {
            true => Vec::new(),
            false => tasks.collect(),
        };
        let call = scheduler::Call {
            r#type: Some(call::Type::Reconcile as i32),
            reconcile: Some(call::Reconcile { tasks }),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Untracked);
        if self.style.kind == WorkloadKind::Reserver {
            self.reconcile_operations(core);
        }
    }

    /// The same of its operations: of all that are not over, or of those that made volumes.
    fn reconcile_operations(&mut self, core: &mut SimContext) {
        let agent = self.store.tasks.values().next();
        let agent_id = agent.map(|it| wire::AgentId {
            value: it.agent_id.clone(),
        });
        let volumes = self.store.volumes.keys();
        let operations = volumes.map(|it| call::reconcile_operations::Operation {
            operation_id: offer_strategies::operation_id("create", it),
            agent_id: agent_id.clone(),
            resource_provider_id: None,
        });
        let operations = match self.random.chance(500) {
            true => Vec::new(),
            false => operations.collect(),
        };
        let call = scheduler::Call {
            r#type: Some(call::Type::ReconcileOperations as i32),
            reconcile_operations: Some(call::ReconcileOperations { operations }),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Untracked);
    }

    fn kill_random_tasks(&mut self, core: &mut SimContext) {
        if matches!(
            self.style.kind,
            WorkloadKind::Service(_) | WorkloadKind::Rough
        ) && !core.workload_stopped
            && self.random.chance(150)
        {
            let running: Vec<String> = self
                .store
                .tasks
                .iter()
                .filter(|(_, it)| it.state == Some(TaskState::TaskRunning) && !it.kill_requested)
                .map(|(id, _)| id.clone())
                .collect();
            if !running.is_empty() {
                let id = self.random.pick(&running).clone();
                self.kill(core, &id);
                if self.style.kind == WorkloadKind::Rough {
                    self.kill(core, &id);
                }
            }
        }
        // Only what the master took note of is never asked for again.
        let unacknowledged: Vec<String> = self
            .store
            .tasks
            .iter()
            .filter(|(_, it)| it.kill_requested && !it.kill_acknowledged)
            .map(|(id, _)| id.clone())
            .collect();
        if self.pending_calls() == 0 && self.random.chance(300) {
            for id in unacknowledged {
                self.kill(core, &id);
            }
        }
    }

    /// Asks for the end of a task.
    pub fn kill(&mut self, core: &mut SimContext, task: &str) {
        let Some(entry) = self.store.tasks.get_mut(task) else {
            return;
        };
        entry.kill_requested = true;
        let agent = entry.agent_id.clone();
        core.checkers.tasks.on_kill_requested(task);
        if self.random.chance(200) {
            // A task that has no executor of its own is named like it. No answer says that it was
            // there: a KILL follows.
            note!(core, self.host(), "shuts down executor {task}");
            let shutdown = call::Shutdown {
                executor_id: wire::ExecutorId {
                    value: task.to_owned(),
                },
                agent_id: wire::AgentId { value: agent },
            };
            let call = scheduler::Call {
                r#type: Some(call::Type::Shutdown as i32),
                shutdown: Some(shutdown),
                ..scheduler::Call::default()
            };
            return self.send_call(core, call, CallContext::Untracked);
        }
        note!(core, self.host(), "kills {task}");
        let call = scheduler::Call {
            r#type: Some(call::Type::Kill as i32),
            kill: Some(call::Kill {
                task_id: wire::TaskId {
                    value: task.to_owned(),
                },
                ..call::Kill::default()
            }),
            ..scheduler::Call::default()
        };
        self.send_call(core, call, CallContext::Kill(task.to_owned()));
    }

    // ------------------------------------------------------------ frames

    /// A frame of a master.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        let handle = self.framework_handle();
        let Some(frame) = self.handle_state_frame(core, conn, frame) else {
            return self.poll_client(core);
        };
        match self.process.as_mut().map(|it| &mut it.client) {
            Some(SchedulerClient::Native(client)) => client.handle_frame(core, handle, conn, frame),
            Some(SchedulerClient::ThirdParty(client)) => {
                client.handle_frame(
                    core,
                    handle,
                    &mut self.random,
                    (conn, frame),
                    self.is_slow_reader,
                );
            }
            None => {}
        }
        self.poll_client(core);
    }

    /// Hears what there is to hear; no events while it does not read.
    fn poll_client(&mut self, core: &mut SimContext) {
        self.drain_client_events(core);
        if let Some(process) = &mut self.process {
            process.changed_while_slow &= self.is_slow_reader;
        }
        if self.leader.is_some() {
            // What was answered makes room for more.
            self.send_pending_calls(core);
        }
    }

    fn drain_client_events(&mut self, core: &mut SimContext) {
        while let Some(client_event) = self.next_client_event() {
            match client_event {
                ClientEvent::FrameworkEvent(event, receipt) => {
                    self.handle_scheduler_event(core, *event);
                    let handle = self.framework_handle();
                    if let Some(receipt) = receipt
                        && let Some(SchedulerClient::Native(client)) =
                            self.process.as_mut().map(|it| &mut it.client)
                    {
                        client.confirm_event(core, handle, receipt);
                    }
                }
                ClientEvent::Response(context, status) => {
                    self.handle_response(core, context, status)
                }
                ClientEvent::Error(text) => self.handle_error(core, &text),
                ClientEvent::SessionEnded(text) if self.leader.is_some() => {
                    self.handle_error(core, &text);
                    self.handle_session_ended(core);
                }
                ClientEvent::SessionEnded(text) => {
                    self.handle_error(core, &text);
                    self.crash(core);
                    self.start_after(core, RESTART_DELAY);
                }
            }
        }
    }

    /// What comes next; no events for who does not read, or has no room.
    fn next_client_event(&mut self) -> Option<ClientEvent> {
        let is_full = self.leader.as_ref().is_some_and(|it| it.is_full());
        let slow = self.is_slow_reader || is_full;
        match &mut self.process.as_mut()?.client {
            SchedulerClient::Native(client) => client.next_notification(slow),
            SchedulerClient::ThirdParty(client) => client.next_event(),
        }
    }

    fn handle_scheduler_event(&mut self, core: &mut SimContext, event: machine::Event) {
        let event = match event {
            machine::Event::Rescind(id) if self.leader.is_some() => {
                return self.step_scheduler(core, SchedulerInput::Rescind(id));
            }
            machine::Event::Failure {
                agent_id: Some(agent),
                executor_id: None,
                ..
            } if self.leader.is_some() => {
                return self.step_scheduler(core, SchedulerInput::AgentLost(agent));
            }
            machine::Event::Update(status) if self.leader.is_some() => {
                self.handle_status_update(core, (*status).clone());
                return self.step_scheduler(core, SchedulerInput::StatusUpdate(status));
            }
            machine::Event::Disconnected { .. } if self.leader.is_some() => {
                return self.handle_disconnected(core);
            }
            machine::Event::InverseOffers(_) | machine::Event::UpdateOperationStatus(_)
                if self.leader.is_some() =>
            {
                return;
            }
            event => event,
        };
        match event {
            machine::Event::Subscribed {
                framework_id,
                again,
                ..
            } => self.handle_subscribed(core, framework_id.value, again),
            machine::Event::Offers(offers) => self.handle_offers(core, offers),
            machine::Event::Rescind(id) => {
                if let Some(process) = &mut self.process {
                    process.held_offers.retain(|it| it.id != id);
                }
            }
            machine::Event::Update(status) => self.handle_status_update(core, *status),
            machine::Event::UpdateOperationStatus(status) => {
                self.handle_operation_update(core, *status)
            }
            machine::Event::InverseOffers(offers) => self.respond_to_inverse_offers(core, offers),
            machine::Event::Disconnected { .. } => {
                if let Some(process) = &mut self.process {
                    process.held_offers.clear();
                }
            }
            _ => {}
        }
    }

    fn handle_subscribed(&mut self, core: &mut SimContext, id: String, is_resubscription: bool) {
        if let Some(known_id) = &self.store.id
            && *known_id != id
        {
            let text = format!("framework {known_id} resubscribed but was assigned the id {id}");
            core.report_violation("frameworks", text);
        }
        note!(core, self.host(), "is subscribed as {id}");
        core.checkers
            .frameworks
            .on_subscribed(core.now, self.number, &id);
        self.store.id = Some(id);
        if let Some(process) = &mut self.process
            && self.uses_native_client
            && process.pending_changes == 0
            && !process.changed_while_slow
        {
            // The session says what it said before.
            process.suppressed_since_subscribe = process.acknowledged_demand.suppressed;
            process.roles = process.acknowledged_demand.roles.iter().cloned().collect();
        }
        if self.leader.is_some() {
            let value = self.store.id.clone().unwrap_or_default();
            let framework_id = wire::FrameworkId { value };
            let region = None;
            return self.step_scheduler(
                core,
                SchedulerInput::Subscribed {
                    framework_id,
                    region,
                },
            );
        }
        match is_resubscription {
            // The session has asked.
            true => self.schedule_reconcile(core),
            false => self.reconcile(core),
        }
    }

    /// An ERROR is the last event of its stream.
    fn handle_error(&mut self, core: &mut SimContext, text: &str) {
        note!(core, self.host(), "receives an error: {text}");
        if text.contains("has been removed") {
            let id = self.store.id.take().unwrap_or_default();
            let verdict = core
                .checkers
                .frameworks
                .check_removed(core.now, self.number, &id);
            core.report_if_err("frameworks", verdict);
            core.checkers.tasks.on_framework_removed(core.now, &id);
            self.store.tasks.clear();
            self.store.volumes.clear();
        }
    }
}
