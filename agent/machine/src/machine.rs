//! The agent's [`Machine`]: recovery from checkpoint records, and one step per input.

use crate::{
    custom_executors::ExecutorTimeout,
    executors::ExecutorKey,
    input::{AgentInput, AgentTimeouts, LinkId, SubscriptionId},
    output::{AgentOutput, AgentView, ContainerCommand, ProcessCommand, SubscriptionCommand},
    reconfiguration,
    state::{AgentState, TaskKey},
    status_update_manager::StatusUpdateManager,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::{
    Resources, Uuid,
    agent::ReconfigurationPolicy,
    hash,
    time::{Instant, WallTime},
    wire,
};
use tepui_protocol::link::{self, record::Kind};

/// The agent's startup configuration.
#[derive(Clone, Debug)]
pub struct AgentOptions {
    /// Hostname, port, resources, attributes and fault domain.
    pub info: wire::AgentInfo,
    /// `ip:port` of the agent's HTTP endpoint.
    pub address: String,
    /// The version that `/version` reports.
    pub version: String,
    /// Names of `mesos.v1.AgentInfo.Capability.Type`.
    pub capabilities: Vec<String>,
    /// The host's boot ID, which changes on every reboot.
    pub boot_id: String,
    /// The agent's PID, reported as the executor PID of a task whose container has not started yet.
    pub pid: u32,
    /// Timeouts and backoff intervals.
    pub timeouts: AgentTimeouts,
    /// Names of the auto-detected resources, whose amounts can vary slightly between starts.
    pub detected_resources: Vec<String>,
    /// Names of the attributes that no flag sets. They stay as registered under a policy.
    pub detected_attributes: Vec<String>,
    /// `--reconfiguration_policy`. `None` allows any change that leaves what is in use.
    pub reconfiguration_policy: Option<ReconfigurationPolicy>,
}

/// The agent's state machine; see the crate documentation.
#[derive(Debug)]
pub struct Machine {
    pub(crate) options: AgentOptions,
    pub(crate) state: AgentState,
    pub(crate) seed: u64,
    pub(crate) random_counter: u64,
    /// Whether a master has said that an operator marked the agent gone.
    pub(crate) is_gone: bool,
    /// What is stored beside the volumes, for a registration without checkpoints.
    pub(crate) former_resources: Option<tepui_protocol::link::FormerResources>,
    /// Whether the agent has given its ID up, and is about to exit.
    pub(crate) has_shut_down: bool,
    /// Open links to masters.
    pub(crate) links: BTreeMap<LinkId, crate::registration::MasterLinkState>,
    /// The link on which the agent is registered.
    pub(crate) registered_link: Option<LinkId>,
    pub(crate) registration: crate::registration::RegistrationBackoff,
    pub(crate) rejections: crate::registration::RegistrationRejections,
    pub(crate) ping_timer: crate::registration::PingTimer,
    /// In-flight status updates of tasks and of operations, with their retry timers.
    pub(crate) task_update_manager: StatusUpdateManager<TaskKey>,
    pub(crate) operation_update_manager: StatusUpdateManager<String>,
    /// The current subscription of each custom executor.
    pub(crate) subscriptions: BTreeMap<ExecutorKey, SubscriptionId>,
    /// Executor exits to report once the agent is registered.
    pub(crate) pending_executor_exits: Vec<tepui_protocol::link::ExecutorExited>,
    /// Tasks for which an executor's update was left unacknowledged because the stream was
    /// backlogged.
    pub(crate) throttled_tasks: BTreeSet<TaskKey>,
    /// Resize progress of each custom executor's container.
    pub(crate) resizes: BTreeMap<ExecutorKey, crate::custom_executors::ResizeState>,
    /// The deadline by which each executor must subscribe, resubscribe or exit.
    pub(crate) executor_deadlines: BTreeMap<ExecutorKey, (Instant, ExecutorTimeout)>,
    /// Default executors whose tasks have ended, or that were told to shut down, in this step.
    pub(crate) changed_groups: BTreeSet<ExecutorKey>,
    /// The estimator's latest estimate of oversubscribed resources.
    pub(crate) oversubscribed: Resources,
    /// Host users that tasks have run as since the agent started.
    pub(crate) known_users: BTreeSet<String>,
    /// The labels that each task's container started with. Container recovery restores them.
    pub(crate) running_labels: BTreeMap<TaskKey, Vec<wire::Label>>,
    /// `None` for an agent that never leaves on its own.
    pub(crate) departure: Option<crate::departure::Departure>,
    /// Whether container recovery has finished.
    pub(crate) recovered: bool,
    pub(crate) writable: bool,
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    pub(crate) out: AgentOutput,
    pub(crate) counters: crate::MessageCounters,
    misread_flags: Vec<&'static str>,
}

impl Machine {
    /// Recovers the state machine from its checkpoint records, which are empty for a new agent.
    ///
    /// # Errors
    /// Fails if the resources, attributes, hostname or port differ from those the agent registered
    /// with, and the reconfiguration policy forbids the change. The message includes the remedy.
    pub fn recover(
        records: Vec<link::Record>,
        mut options: AgentOptions,
        now: Instant,
        wall: WallTime,
        seed: u64,
    ) -> Result<(Machine, AgentOutput), String> {
        let mut state = AgentState::default();
        for record in &records {
            state.apply(record);
        }
        reconfiguration::keep_registered_detections(&state, &mut options);
        let rebooted = reconfiguration::has_rebooted(&state, &options);
        let configured = options.info.clone();
        let mut registered = reconfiguration::registered_info(&state);
        let mut misread_flags = crate::misread::reconcile(&mut registered, &mut options.info);
        if !state.identity.agent_id.is_empty()
            && let Err(error) = reconfiguration::validate(&state, &registered, &options)
        {
            // Nothing is running after a reboot, so the host may start as a new agent, unless that
            // would lose persistent volumes.
            let resources = state.total.iter().flatten();
            let has_volumes = |it: &wire::Resource| {
                let disk = it.disk.as_ref();
                disk.is_some_and(|it| it.persistence.is_some())
            };
            if !rebooted || resources.clone().any(has_volumes) {
                return Err(error);
            }
            state = AgentState::default();
            options.info = configured;
            misread_flags.clear();
        }
        let mut machine = Machine {
            options,
            misread_flags,
            state,
            seed,
            random_counter: 0,
            is_gone: false,
            former_resources: None,
            has_shut_down: false,
            counters: crate::MessageCounters::default(),
            links: BTreeMap::new(),
            registered_link: None,
            registration: crate::registration::RegistrationBackoff::default(),
            rejections: crate::registration::RegistrationRejections::default(),
            ping_timer: crate::registration::PingTimer::default(),
            task_update_manager: StatusUpdateManager::default(),
            known_users: BTreeSet::new(),
            running_labels: BTreeMap::new(),
            operation_update_manager: StatusUpdateManager::default(),
            subscriptions: BTreeMap::new(),
            pending_executor_exits: Vec::new(),
            throttled_tasks: BTreeSet::new(),
            resizes: BTreeMap::new(),
            executor_deadlines: BTreeMap::new(),
            changed_groups: BTreeSet::new(),
            oversubscribed: Resources::new(),
            departure: None,
            recovered: false,
            writable: true,
            now,
            wall,
            out: AgentOutput::default(),
        };
        if machine.state.identity.agent_id.is_empty() {
            // Start from an empty state, discarding anything that an incompatible earlier agent
            // left.
            machine.record(Kind::Identity(link::Identity::default()));
        }
        if rebooted {
            machine.handle_host_reboot();
        }
        if machine.state.boot_id != machine.options.boot_id {
            let boot_id = machine.options.boot_id.clone();
            machine.record(Kind::Boot(link::Boot { boot_id }));
        }
        let out = std::mem::take(&mut machine.out);
        Ok((machine, out))
    }

    /// Returns the flags whose values are not in effect, because the agent registered with a
    /// misreading of their files.
    pub fn misread_flags(&self) -> &[&'static str] {
        &self.misread_flags
    }

    /// Returns the `host:port` of each master, as last reported by the leader.
    pub fn masters(&self) -> &[String] {
        &self.state.masters
    }

    /// Returns the IDs of the containers to recover: those of non-terminal tasks, then those of
    /// executors.
    pub fn expected_containers(&self) -> Vec<String> {
        let live = self.state.tasks.values().filter(|it| !it.is_terminal());
        let command_containers = live.filter(|it| !it.launched.under_executor);
        let command_containers = command_containers.map(|it| &it.launched.container_id);
        let executors = self
            .state
            .custom_executors()
            .map(|(_, it)| &it.container_id);
        let ids = command_containers.chain(executors);
        let known = ids.filter(|it| self.state.containers.get(it).is_some());
        known.cloned().collect()
    }

    /// Processes one input. Never fails, whatever a master sends.
    pub fn step(&mut self, now: Instant, wall: WallTime, input: AgentInput) -> AgentOutput {
        self.now = self.now.max(now);
        self.wall = wall;
        match input {
            AgentInput::Tick => {}
            AgentInput::LinkUp { link, term } => self.handle_link_up(link, term),
            AgentInput::LinkDown { link } => self.handle_link_down(link),
            AgentInput::Master { link, message } => self.handle_master_message(link, *message),
            AgentInput::Container {
                container_id,
                event,
            } => self.handle_container_event(&container_id, event),
            AgentInput::Executor {
                framework_id,
                executor_id,
                call,
            } => self.handle_executor_call((framework_id, executor_id), call),
            AgentInput::Recovered { containers } => self.handle_recovered_containers(containers),
            AgentInput::Disk { writable } => self.writable = writable,
            AgentInput::Estimate(estimate) => self.handle_estimate(estimate),
            AgentInput::Unregister => self.unregister(),
        }
        self.tick();
        std::mem::take(&mut self.out)
    }

    fn tick(&mut self) {
        self.reconnect_on_ping_timeout();
        self.register_if_due();
        self.retry_due_updates();
        self.expire_executor_timeouts();
        self.depart_if_due();
        self.reconcile_groups();
    }

    /// Returns the latest time to step with [`AgentInput::Tick`].
    pub fn next_deadline(&self) -> Option<Instant> {
        self.registration_deadline()
            .into_iter()
            .chain(self.retry_deadline())
            .chain(self.ping_deadline())
            .chain(self.departure_deadline())
            .chain(self.executor_deadlines.values().map(|(at, _)| *at))
            .min()
    }

    /// Returns a copy of the state for the HTTP endpoints.
    pub fn view(&self) -> AgentView {
        crate::view::build_view(self)
    }

    /// Returns the counts of forwarded and dropped messages.
    pub fn counters(&self) -> crate::MessageCounters {
        self.counters
    }

    /// Returns records that rebuild the current state, for log compaction.
    pub fn snapshot(&self) -> Vec<link::Record> {
        self.state.snapshot()
    }

    /// Panics if an internal invariant is violated.
    pub fn check_invariants(&self) {
        for (key, task) in &self.state.tasks {
            assert_eq!(key.0, task.launched.framework_id);
            assert!(
                !task.pending_updates.is_empty() || !task.is_terminal() || task.progress.silent,
                "{key:?} is terminal but has no pending update"
            );
            assert_eq!(
                self.task_update_manager.contains(key),
                self.registered_link.is_some()
                    && !task.pending_updates.is_empty()
                    && !task.progress.silent,
                "{key:?}: the head of the update stream must be in flight exactly when the agent \
                 is registered"
            );
        }
        for (key, executor) in &self.state.executors {
            let container = self.state.containers.get(&executor.container_id);
            assert!(container.is_some(), "executor {key:?} has no container");
        }
        for (key, task) in &self.state.tasks {
            let executor = (key.0.clone(), task.launched.executor_id.clone());
            assert!(
                !(task.launched.under_executor || task.launched.in_group)
                    || task.is_terminal()
                    || self.state.custom_executor(&executor).is_some(),
                "active task {key:?} has no executor"
            );
        }
        for key in self
            .subscriptions
            .keys()
            .chain(self.executor_deadlines.keys())
        {
            let exists = self.state.custom_executor(key).is_some();
            assert!(
                exists,
                "terminated executor {key:?} still has a subscription or deadline"
            );
        }
        for key in self.task_update_manager.keys() {
            assert!(
                self.state.tasks.contains_key(key),
                "unknown task {key:?} has an update in flight"
            );
        }
        if let Some(link) = self.registered_link {
            assert!(
                self.links.contains_key(&link),
                "registered on a closed link"
            );
        }
    }

    // ------------------------------------------------------------ helpers

    /// Applies a record and queues it for the checkpoint log.
    pub(crate) fn record(&mut self, kind: Kind) {
        let record = link::Record { kind: Some(kind) };
        self.state.apply(&record);
        self.out.records.push(record);
    }

    pub(crate) fn send_to_master(&mut self, to: LinkId, kind: link::agent_message::Kind) {
        let message = link::AgentMessage { kind: Some(kind) };
        self.out.outgoing.master_messages.push((to, message));
    }

    pub(crate) fn send_to_executor(&mut self, to: SubscriptionId, message: SubscriptionCommand) {
        self.out.outgoing.executors.push((to, message));
    }

    pub(crate) fn push_container_command(&mut self, command: ContainerCommand) {
        self.out.outgoing.containers.push(command);
    }

    pub(crate) fn push_process_command(&mut self, command: ProcessCommand) {
        self.out.outgoing.process.push(command);
    }

    /// Returns a deterministic pseudorandom number, derived from the seed and a counter.
    pub(crate) fn next_random(&mut self) -> u64 {
        self.random_counter += 1;
        hash::bytes(self.seed, &self.random_counter.to_le_bytes())
    }

    pub(crate) fn new_uuid(&mut self) -> bytes::Bytes {
        let bits = u128::from(self.next_random()) << 64 | u128::from(self.next_random());
        Uuid::from_random_bits(bits).to_bytes()
    }
}
