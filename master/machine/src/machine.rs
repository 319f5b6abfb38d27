//! The state machine: recovery from the committed state, one step per input, and the helpers that
//! all handlers use.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use tepui_allocator::Allocator;
use tepui_model::agent::Host;
use tepui_model::event::Event;
use tepui_model::framework::FrameworkInfo;
use tepui_model::id::{AgentId, FrameworkId, Principal};
use tepui_model::resources::Resources;
use tepui_model::role::Role;
use tepui_model::time::{ClusterTime, Instant, WallTime};
use tepui_model::wire;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};
use tepui_state::{ClusterState, TaskRecord, is_being_removed};

use crate::accounting::Accounting;
use crate::agents::absence::Absences;
use crate::agents::agent_gc;
use crate::agents::agent_table::{AgentAddr, AgentFeatures, AgentTable, AgentTableEntry};
use crate::agents::conditions::ConditionTable;
use crate::agents::removal_limits::PendingRemovals;
use crate::agents::silence::SilenceTable;
use crate::config::{MachineConfig, PreemptionConfig};
use crate::counters::MasterCounters;
use crate::frameworks::framework_table::FrameworkTable;
use crate::id_generator::IdGenerator;
use crate::input::{ConnectionId, MasterInput, RequestId};
use crate::leader::cluster_time;
use crate::leader::recovery_state::IdGeneratorState;
use crate::networks::NetworkState;
use crate::offers::allocation::{AllocationSchedule, ResourceParseCache};
use crate::offers::claims::ClaimTable;
use crate::offers::demand::DemandTable;
use crate::offers::guarantees::GuaranteeRounds;
use crate::offers::holds::HoldTable;
use crate::offers::idle_offers::IdleOffers;
use crate::offers::inverse_offer_table::InverseOfferTable;
use crate::offers::offer_table::OfferTable;
use crate::offers::room_search::RoomSearch;
use crate::offers::shortlists::Shortlists;
use crate::offers::victims::VictimTable;
use crate::output::{
    Destination, MasterOutput, MessageBody, OperationAuthor, OutboxMessage, ResponseStatus,
    SendCondition, ViewChange,
};
use crate::shares::RefusedTeams;
use crate::state_service::lease_timers::LeaseTimers;
use crate::state_service::watches::Watches;
use crate::tasks::statuses::is_terminal;
use crate::tasks::update_buffer::UpdateBuffer;
use crate::timers::Timers;

/// The master's state machine for one leader term; see the crate documentation.
#[derive(Debug)]
pub struct Machine {
    pub(crate) config: MachineConfig,
    /// Shared by all SUBSCRIBED events.
    pub(crate) master_info: Arc<wire::MasterInfo>,
    pub(crate) state: ClusterState,
    pub(crate) ids: IdGenerator,
    pub(crate) frameworks: FrameworkTable,
    /// Each framework's `FrameworkInfo`, decoded once from its record because every call needs it.
    pub(crate) framework_infos: BTreeMap<FrameworkId, Arc<FrameworkInfo>>,
    pub(crate) agents: AgentTable,
    pub(crate) conditions: ConditionTable,
    pub(crate) silence: SilenceTable,
    /// See [`Machine::agent_health_version`].
    pub(crate) health_version: u64,
    /// Set while the tasks of a returning agent are reconciled, when it may seem to have none.
    pub(crate) is_readmitting: bool,
    /// For how long no entry has been committed although one is waiting. Messages wait behind it.
    pub(crate) log_stalled_for: core::time::Duration,
    pub(crate) pending_removals: PendingRemovals,
    pub(crate) offers: OfferTable,
    pub(crate) inverse_offers: InverseOfferTable,
    /// When each graceful drain starts to kill tasks.
    pub(crate) drain_deadlines: Timers<AgentId>,
    pub(crate) upload_waits: crate::agents::upload_waits::UploadWaits,
    /// When each agent with a lifetime starts its final drain.
    pub(crate) lifetime_drains: Timers<AgentId>,
    pub(crate) absences: Absences,
    pub(crate) leases: LeaseTimers,
    pub(crate) update_buffer: UpdateBuffer,
    pub(crate) watches: Watches,
    pub(crate) allocator: Allocator,
    pub(crate) allocation_schedule: AllocationSchedule,
    pub(crate) idle_offers: IdleOffers,
    pub(crate) refused_teams: RefusedTeams,
    pub(crate) demands: DemandTable,
    pub(crate) claims: ClaimTable,
    pub(crate) holds: HoldTable,
    pub(crate) shortlists: Shortlists,
    pub(crate) guarantee_rounds: GuaranteeRounds,
    pub(crate) room_search: RoomSearch,
    pub(crate) victims: VictimTable,
    pub(crate) accounting: Accounting,
    pub(crate) networks: NetworkState,
    /// The settings of the flag, with the operator's overrides.
    pub(crate) preemption: PreemptionConfig,
    /// When unreachable and gone agents are next garbage-collected.
    pub(crate) next_gc_at: Instant,
    pub(crate) last_gc: (Instant, WallTime),
    /// When to next check whether a timestamp-only entry is due.
    pub(crate) next_timestamp_at: Instant,
    pub(crate) counters: MasterCounters,
    /// Time of the current step.
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    pub(crate) output: MasterOutput,
    pub(crate) recovered_at: Instant,
    pub(crate) cluster_time_at_recovery: ClusterTime,
}

impl Machine {
    /// Starts a leader term from the committed state, and logs `FormCluster` (once per cluster
    /// incarnation) and `BeginTerm`.
    ///
    /// No agent or framework is connected yet. Those that were connected to the previous leader get
    /// their full timeout again, and at least `agent_reregister_timeout`. The timeouts of the others
    /// continue.
    ///
    /// `seed` is random, supplied by the I/O shell and never replicated. `master_id` is a fresh
    /// UUID that prefixes every ID generated in this term.
    pub fn recover(
        state: ClusterState,
        term: u64,
        now: Instant,
        wall: WallTime,
        seed: u64,
        master_id: &str,
        config: MachineConfig,
    ) -> (Machine, MasterOutput) {
        let ids = IdGenerator::new(master_id, seed);
        Machine::from_state(state, term, (now, wall), seed, ids, config)
    }

    /// Replaces a state machine that panicked, continuing its term from the committed state. Takes
    /// that one's [`Machine::id_generator_state`]; otherwise like [`Machine::recover`].
    pub fn recover_after_panic(
        state: ClusterState,
        term: u64,
        now: Instant,
        wall: WallTime,
        IdGeneratorState(mut ids): IdGeneratorState,
        config: MachineConfig,
    ) -> (Machine, MasterOutput) {
        let seed = ids.next_seed();
        Machine::from_state(state, term, (now, wall), seed, ids, config)
    }

    /// Returns the ID generator state from which a replacement in this term continues. Valid even
    /// after a panic, when nothing else in this state machine can be trusted.
    pub fn id_generator_state(&self) -> IdGeneratorState {
        IdGeneratorState(self.ids.clone())
    }

    fn from_state(
        state: ClusterState,
        term: u64,
        (now, wall): (Instant, WallTime),
        seed: u64,
        ids: IdGenerator,
        mut config: MachineConfig,
    ) -> (Machine, MasterOutput) {
        config.master_info.id = ids.master_id().to_owned();
        let allocator = Allocator::new(config.allocator.clone(), seed);
        let cluster_time_at_recovery = state.cluster_time();
        let mut machine = Machine {
            next_gc_at: now + agent_gc::GC_INTERVAL,
            last_gc: (now, wall),
            next_timestamp_at: now + cluster_time::TIMESTAMP_INTERVAL,
            allocation_schedule: AllocationSchedule::new(now, config.allocator.allocation_interval),
            refused_teams: RefusedTeams::default(),
            idle_offers: IdleOffers::new(now, config.idle_offer_timeout),
            demands: DemandTable::default(),
            claims: ClaimTable::new(),
            holds: HoldTable::new(),
            shortlists: Shortlists::new(),
            guarantee_rounds: GuaranteeRounds::default(),
            room_search: RoomSearch::default(),
            victims: VictimTable::default(),
            accounting: Accounting::new(&state, now, wall),
            networks: NetworkState::load(&state),
            preemption: PreemptionConfig::default(),
            state,
            ids,
            frameworks: FrameworkTable::new(),
            framework_infos: BTreeMap::new(),
            agents: AgentTable::new(),
            conditions: ConditionTable::default(),
            silence: SilenceTable::new(),
            health_version: 0,
            is_readmitting: false,
            log_stalled_for: core::time::Duration::ZERO,
            pending_removals: PendingRemovals::new(now),
            offers: OfferTable::default(),
            inverse_offers: InverseOfferTable::default(),
            drain_deadlines: Timers::new(),
            upload_waits: crate::agents::upload_waits::UploadWaits::new(),
            lifetime_drains: Timers::new(),
            absences: Absences::default(),
            leases: LeaseTimers::new(),
            update_buffer: UpdateBuffer::default(),
            watches: Watches::default(),
            allocator,
            counters: MasterCounters::default(),
            now,
            wall,
            output: MasterOutput::default(),
            recovered_at: now,
            master_info: Arc::new(config.master_info.clone()),
            cluster_time_at_recovery,
            config,
        };
        machine.begin_term(term);
        machine.index_maintenance_windows();
        machine.load_preemption();
        machine.load_directory();
        machine.recover_weights_and_quotas();
        machine.recover_frameworks();
        machine.recover_agents();
        machine.recover_silences();
        machine.recover_deactivated_agents();
        machine.absences = Absences::load(&machine.state);
        machine.recover_drain_deadlines();
        machine.recover_leases();
        machine.recover_victims();
        machine.flush_usage_if_due();
        let output = std::mem::take(&mut machine.output);
        (machine, output)
    }

    /// Handles one input. Never fails: invalid client input yields an output like any other.
    ///
    /// `now` must not decrease; an earlier value is treated as the previous one.
    ///
    /// # Panics
    /// On [`MasterInput::InjectPanic`], or if the cluster state rejects an operation that the step
    /// logs.
    pub fn step(&mut self, now: Instant, wall: WallTime, input: MasterInput) -> MasterOutput {
        self.now = self.now.max(now);
        self.wall = wall;
        match input {
            MasterInput::Tick => {}
            MasterInput::Subscribe(input) => self.handle_subscribe(input),
            MasterInput::SchedulerCall(call) => self.handle_scheduler_call(call),
            MasterInput::SchedulerDisconnected { connection } => {
                self.handle_scheduler_disconnected(connection)
            }
            MasterInput::SchedulerBackpressure {
                connection,
                is_behind,
            } => {
                self.set_scheduler_backpressure(connection, is_behind);
            }
            MasterInput::SchedulerCaughtUp { connection } => {
                self.handle_scheduler_caught_up(connection)
            }
            MasterInput::AgentMessage {
                connection,
                principal,
                message,
            } => self.handle_agent_message(connection, principal, *message),
            MasterInput::AgentDisconnected { connection } => self.agent_disconnected(connection),
            MasterInput::SilentAgents(agents) => self.handle_silent_agents(&agents),
            MasterInput::VictimsReleased(victims) => self.kill_released_victims(victims),
            MasterInput::Operator(input) => self.handle_operator_call(input),
            MasterInput::State(input) => self.handle_state_request(input),
            MasterInput::StateWatch {
                connection,
                principal,
                prefix,
            } => self.open_watch(connection, principal.as_ref(), prefix),
            MasterInput::StateWatchClosed { connection } => self.close_watch(connection),
            MasterInput::UpdateWhitelist(hosts) => self.set_whitelist(hosts),
            MasterInput::UpdateAcls(rules) => self.update_acls(&rules),
            MasterInput::InjectPanic { connection } => {
                panic!("injected test panic (connection {connection:?})")
            }
        }
        self.tick();
        std::mem::take(&mut self.output)
    }

    /// Returns the time by which [`MasterInput::Tick`] must be stepped.
    pub fn next_deadline(&self) -> Option<Instant> {
        [
            self.frameworks.next_deadline(),
            self.agents.next_deadline(),
            self.silence.next_deadline(),
            self.pending_removals.next_deadline(),
            self.offers.next_deadline(),
            self.inverse_offers.next_deadline(),
            self.drain_deadlines.next_deadline(),
            self.upload_waits.next_deadline(),
            self.lifetime_drains.next_deadline(),
            self.leases.next_deadline(),
            self.allocation_schedule.next_deadline(),
            self.allocator.next_deadline(),
            self.allocator.has_unsynced_roles().then_some(self.now),
            self.idle_offers.next_deadline(),
            self.next_room_scan(),
            self.accounting.next_deadline(),
            Some(self.next_gc_at),
            self.next_timestamp_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the cluster time for the log entry that holds the steps up to `now`. It advances
    /// with this leader's clock from its value at recovery.
    pub fn cluster_time(&self, now: Instant) -> ClusterTime {
        self.cluster_time_at_recovery + now.saturating_since(self.recovered_at)
    }

    /// Advances cluster time to the timestamp of an entry that was just proposed. Every replica
    /// does the same after applying the entry's operations.
    pub fn advance_cluster_time(&mut self, to: ClusterTime) {
        self.state.advance_time(to);
    }

    /// Returns the hash of the state, for entries that carry one.
    pub fn state_hash(&mut self) -> u64 {
        self.state.hash()
    }

    /// Returns the replicated state, including changes that are not committed yet.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Returns the master ID of this term.
    pub fn master_id(&self) -> &str {
        self.ids.master_id()
    }

    /// Returns the metric counters of this term.
    pub fn counters(&self) -> &MasterCounters {
        &self.counters
    }

    /// Returns how late the most recent allocation run started.
    pub fn last_allocation_delay(&self) -> Duration {
        self.allocation_schedule.last_run_delay()
    }

    /// Returns the number of active offer filters per role. Takes time linear in the number of
    /// frameworks.
    pub fn filter_counts_by_role(&self) -> BTreeMap<Role, u64> {
        self.allocator.filter_counts_by_role()
    }

    /// Returns the configuration. `master_info.id` is this term's master ID.
    pub fn config(&self) -> &MachineConfig {
        &self.config
    }

    /// Returns the resources used by the agent's tasks and executors, without allocation info.
    pub(crate) fn used_resources(&self, agent_id: &AgentId) -> Resources {
        let mut used = Resources::default();
        for (_, _, task) in self.state.tasks_of_agent(agent_id) {
            if holds_resources(task) {
                used.add(&task.allocated_resources().unallocate());
            }
        }
        for (_, _, executor) in self.state.executors_of_agent(agent_id) {
            used.add(
                &Resources::from_wire(&executor.resources)
                    .unwrap_or_default()
                    .unallocate(),
            );
        }
        used
    }

    fn begin_term(&mut self, term: u64) {
        let is_new = !self.state.is_formed();
        if is_new || self.state.cluster().incarnation < self.config.incarnation {
            let kind = Kind::FormCluster(log::FormCluster {
                cluster_id: self.config.cluster_id.clone(),
                incarnation: self.config.incarnation.max(1),
                wall_time: self.wall.as_secs(),
            });
            self.log_operation(kind);
        }
        if is_new {
            // A new cluster has no masters of older releases to wait for.
            let newest = tepui_state::VERSION.min(self.state.supported_version());
            let raised = self.raise_cluster_version(newest);
            debug_assert!(raised.is_ok(), "this release supports the version");
        }
        let kind = Kind::BeginTerm(log::BeginTerm {
            term,
            master_id: self.ids.master_id().to_owned(),
            wall_time: self.wall.as_secs(),
            address: self.config.client_address(),
        });
        self.log_operation(kind);
        if self.state.cluster_version() >= tepui_state::SYNTHETIC_VERSION {
            self.log_operation(Kind::Synthetic(log::Synthetic {}));
        }
    }

    fn recover_frameworks(&mut self) {
        let records: Vec<_> = self
            .state
            .frameworks()
            .map(|(id, record)| (id.clone(), record.clone()))
            .collect();
        for (framework_id, record) in records {
            let info = Arc::new(FrameworkInfo::from_payload(record.info_payload.clone()));
            self.framework_infos
                .insert(framework_id.clone(), info.clone());
            self.allocator
                .add_framework(&framework_id, self.framework_spec(&framework_id, false));
            if is_being_removed(&record) {
                self.frameworks
                    .schedule_removal_step(&framework_id, self.now);
                continue;
            }
            let deadline = match record.disconnected_at_ns {
                // A leader change does not count as a disconnection.
                None => {
                    self.now
                        + info
                            .failover_timeout
                            .max(self.config.agent_reregister_timeout)
                }
                Some(deadline) => {
                    self.to_local_instant(ClusterTime(deadline) + info.failover_timeout)
                }
            };
            self.frameworks
                .set_failover_deadline(&framework_id, deadline);
            self.track_idle_framework(&framework_id);
        }
    }

    fn recover_agents(&mut self) {
        let timeout = self.config.agent_reregister_timeout;
        let mut recovered = Vec::with_capacity(self.state.agents().len());
        // A cluster has few distinct host types.
        let mut totals = ResourceParseCache::default();
        for (agent_id, record) in self.state.agents() {
            if record.state() != log::AgentState::Admitted {
                continue;
            }
            let total =
                totals.get_or_parse(record.total_cache_key(), |_| Arc::new(record.resources()));
            let agent = AgentTableEntry {
                connection: None,
                has_connected: false,
                unanswered_pings: 0,
                host: Arc::new(Host::from_payload(&record.info_payload)),
                address: AgentAddr::parse(&record.address).unwrap_or(AgentAddr {
                    ip: record.address.as_str().into(),
                    port: 0,
                }),
                capabilities: AgentFeatures::from_names(&record.capabilities),
                total: total.clone(),
                oversubscribed: None,
            };
            let deadline = match record.disconnected_at_ns {
                None => self.now + timeout,
                Some(at) => self.to_local_instant(ClusterTime(at) + timeout),
            };
            recovered.push((agent_id.clone(), agent, deadline));
        }
        // The allocator gets each agent when it re-registers, and the others in batches, so that
        // frameworks need not wait however many agents there are.
        let agent_ids = recovered.iter().map(|(id, _, _)| id.clone());
        self.allocation_schedule
            .queue_agents_to_load(agent_ids.collect(), self.now);
        self.pending_removals.agents_at_recovery = recovered.len();
        self.agents.recover(recovered);
    }

    /// Converts a cluster time to this leader's clock. The result is never earlier than the
    /// recovery.
    pub(crate) fn to_local_instant(&self, at: ClusterTime) -> Instant {
        self.recovered_at + at.saturating_since(self.cluster_time_at_recovery)
    }

    // ------------------------------------------------------------ helpers for the handlers

    /// Applies an operation to the state and adds it to this step's log output.
    pub(crate) fn log_operation(&mut self, kind: Kind) {
        let limited_agent = self.agent_with_executor_change(&kind);
        self.networks.observe(&kind);
        let mut operation = log::Operation { kind: Some(kind) };
        if let Err(error) = self
            .state
            .apply_and_append(&mut operation, &mut self.output.encoded_operations)
        {
            // The panic discards the step, so no client sees a change that is not in the log.
            panic!("cannot log an operation: {error}");
        }
        self.accounting.observe(&self.state, &operation, self.wall);
        self.output.operations.push(operation);
        if let Some(agent_id) = limited_agent {
            self.apply_executor_limit(&agent_id);
        }
    }

    /// Attributes all operations logged so far in this step to `principal`.
    pub(crate) fn set_author(&mut self, principal: Option<&Principal>) {
        let operation_count = self.output.operations.len();
        self.output.author = (operation_count > 0).then(|| OperationAuthor {
            principal: principal.cloned(),
            operation_count,
        });
    }

    /// Returns whether the framework is known and neither completed nor being removed.
    pub(crate) fn is_framework_live(&self, framework_id: &FrameworkId) -> bool {
        let record = self.state.framework(framework_id);
        record.is_some_and(|record| !record.completed)
            && !self.frameworks.is_being_removed(framework_id)
    }

    /// Returns whether the framework has a backlog of status updates, and so is not waiting for the
    /// next one.
    pub(crate) fn is_framework_lagging(&self, framework_id: &str) -> bool {
        self.frameworks.is_lagging(framework_id, self.now)
    }

    /// Returns whether the destination is the subscription of a lagging framework.
    pub(crate) fn is_destination_lagging(&self, destination: Destination) -> bool {
        let framework_id = match destination {
            Destination::Scheduler(connection) => self.frameworks.find_by_connection(connection),
            _ => None,
        };
        framework_id.is_some_and(|it| self.is_framework_lagging(it.as_str()))
    }

    /// Sends an event, if the framework is connected.
    pub(crate) fn send_event(&mut self, framework_id: &FrameworkId, event: Event) {
        self.send_event_when(framework_id, event, SendCondition::Committed);
    }

    /// Sends an event once `condition` holds, for example confirmed leadership if the event reports
    /// that something does not exist.
    pub(crate) fn send_event_when(
        &mut self,
        framework_id: &FrameworkId,
        event: Event,
        condition: SendCondition,
    ) {
        if let Some(session) = self.frameworks.session(framework_id) {
            self.output
                .messages
                .push(session.outgoing_event(Arc::new(event), condition));
        }
    }

    /// Sends the same event to every connected framework.
    pub(crate) fn broadcast_event(&mut self, event: Event) {
        let event = Arc::new(event);
        for framework_id in self.frameworks.connected() {
            if let Some(session) = self.frameworks.session(framework_id) {
                let event = session.outgoing_event(event.clone(), SendCondition::Committed);
                self.output.messages.push(event);
            }
        }
    }

    /// Sends a message to an agent if it is connected, and returns whether it was.
    pub(crate) fn send_to_agent(&mut self, agent_id: &AgentId, kind: ToAgent) -> bool {
        let Some(connection) = self.agents.connection(agent_id) else {
            return false;
        };
        let kind = match kind {
            ToAgent::Command(command) => ToAgent::Command(self.attach_framework_info(command)),
            other => other,
        };
        self.send_on_agent_link(connection, kind);
        true
    }

    /// Adds the `FrameworkInfo` to a launch command. The log omits it, to avoid one copy per task.
    fn attach_framework_info(&self, mut command: log::Command) -> log::Command {
        use log::command::Kind;
        let run = match &mut command.kind {
            Some(Kind::RunTask(run)) => Some(run),
            Some(Kind::RunTaskGroup(group)) => group.tasks.first_mut(),
            _ => None,
        };
        if let Some(run) = run
            && let Some(record) = self.state.framework_by_str(&run.framework_id)
        {
            run.framework_info_payload = record.info_payload.clone();
        }
        command
    }

    /// Sends a message on an agent link, with this term's fencing token.
    pub(crate) fn send_on_agent_link(&mut self, connection: ConnectionId, kind: ToAgent) {
        let is_shutdown_rejection = matches!(&kind, ToAgent::Refused(refused) if refused.shutdown);
        let cluster = self.state.cluster();
        let fence = link::Fence {
            cluster_id: cluster.cluster_id.clone(),
            incarnation: cluster.incarnation,
            term: cluster.term,
        };
        self.output.messages.push(OutboxMessage {
            to: Destination::Agent(connection),
            message: MessageBody::ToAgent(Box::new(link::MasterMessage {
                fence: Some(fence),
                kind: Some(kind),
            })),
            // A rejection is not backed by any log entry, and a permanent one shuts down the agent
            // and its tasks. A deposed leader must not send it.
            condition: if is_shutdown_rejection {
                SendCondition::LeadershipConfirmed
            } else {
                SendCondition::Committed
            },
        });
    }

    /// Closes a connection after the messages already queued for it.
    pub(crate) fn close_connection(
        &mut self,
        to: Destination,
        status: ResponseStatus,
        reason: &str,
    ) {
        self.output.messages.push(OutboxMessage {
            to,
            message: MessageBody::Close {
                status,
                reason: reason.into(),
            },
            condition: SendCondition::Committed,
        });
    }

    /// Responds to a request once the step is committed.
    pub(crate) fn respond(
        &mut self,
        reply: RequestId,
        status: ResponseStatus,
        message: impl Into<String>,
    ) {
        self.respond_when(reply, status, message, SendCondition::Committed);
    }

    /// Responds to a request once `condition` holds. A response that relies on something not
    /// existing needs confirmed leadership.
    pub(crate) fn respond_when(
        &mut self,
        reply: RequestId,
        status: ResponseStatus,
        message: impl Into<String>,
        condition: SendCondition,
    ) {
        self.output.messages.push(OutboxMessage {
            to: Destination::Reply(reply),
            message: MessageBody::Response {
                status,
                message: message.into(),
            },
            condition,
        });
    }

    /// Publishes an agent's connection and activation status to the read view.
    pub(crate) fn publish_agent_status(&mut self, agent_id: &AgentId) {
        let connected = self.agents.is_connected(agent_id);
        let active = connected && !self.is_withdrawn(agent_id);
        self.output.view_changes.push(ViewChange::Agent {
            agent_id: agent_id.clone(),
            connected,
            active,
        });
    }

    /// Builds the agent's next command. Sequence numbers are consecutive per agent.
    pub(crate) fn next_command(
        &self,
        agent_id: &AgentId,
        kind: log::command::Kind,
    ) -> log::Command {
        let last = self
            .state
            .agent(agent_id)
            .map_or(0, |record| record.last_command);
        log::Command {
            sequence: last + 1,
            kind: Some(kind),
        }
    }

    /// Logs a standalone command and sends it, now or when the agent reconnects.
    pub(crate) fn issue_command(&mut self, agent_id: &AgentId, kind: log::command::Kind) {
        let command = self.next_command(agent_id, kind);
        self.log_operation(Kind::AddCommand(Box::new(log::AddCommand {
            agent_id: agent_id.as_str().to_owned(),
            command: Some(command.clone()),
        })));
        self.send_to_agent(agent_id, ToAgent::Command(command));
    }
}

/// Returns whether the task's resources count as used on its agent.
pub(crate) fn holds_resources(task: &TaskRecord) -> bool {
    !task.unreachable && !task.completed && !is_terminal(task.state)
}
