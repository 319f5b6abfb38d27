//! The machine: birth from the records, one step per input.

use crate::{
    custom_executors::ExecutorTimeout,
    executors::ExecutorKey,
    input::{AgentInput, AgentTimeouts, LinkId, SubscriptionId},
    output::{AgentOutput, AgentView, ContainerCommand, ProcessCommand, SubscriptionCommand},
    state::{AgentState, TaskKey},
    status_update_retries::StatusUpdateManager,
};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::{
    Resources, Uuid,
    agent::{AgentInfo, ReconfigurationPolicy},
    hash, link,
    link::record::Kind,
    time::{Instant, WallTime},
    wire,
};

/// What an agent is started with.
#[derive(Clone, Debug)]
pub struct AgentOptions {
    /// Host name, port, resources, attributes, domain.
    pub info: wire::AgentInfo,
    /// `ip:port` of the agent's HTTP endpoint.
    pub address: String,
    /// As `/version` has it.
    pub version: String,
    /// Names of `mesos.v1.AgentInfo.Capability.Type`.
    pub capabilities: Vec<String>,
    /// Changes with every boot of the machine.
    pub boot_id: String,
    /// Of the agent: it is the executor of a task whose container does not run yet.
    pub pid: u32,
    /// Clocks.
    pub timeouts: AgentTimeouts,
    /// Names of resources whose amounts were measured, and differ a little from start to start.
    pub detected_resources: Vec<String>,
    /// `--reconfiguration_policy=additive`: resources and attributes may be added.
    pub reconfiguration_additive: bool,
}

/// Part of an amount by which it may differ and be the same.
const DETECTED_RESOURCE_TOLERANCE: f64 = 0.05;

/// The machine; see the crate's documentation.
#[derive(Debug)]
pub struct Machine {
    pub(crate) options: AgentOptions,
    pub(crate) state: AgentState,
    pub(crate) seed: u64,
    pub(crate) random_counter: u64,
    /// Open links and how far each has come.
    pub(crate) links: BTreeMap<LinkId, crate::registration::MasterLinkState>,
    /// The link on which the agent is registered.
    pub(crate) registered_link: Option<LinkId>,
    pub(crate) registration: crate::registration::RegistrationBackoff,
    pub(crate) rejections: crate::registration::RegistrationRejections,
    pub(crate) ping_timer: crate::registration::PingTimer,
    /// Heads of streams and operations in flight: when to send again, and the wait after that.
    pub(crate) task_update_manager: StatusUpdateManager<TaskKey>,
    pub(crate) operation_update_manager: StatusUpdateManager<String>,
    /// Where executors of frameworks listen.
    pub(crate) subscriptions: BTreeMap<ExecutorKey, SubscriptionId>,
    /// Executors that have ended while the agent was not registered.
    pub(crate) pending_executor_exits: Vec<tepui_model::link::ExecutorExited>,
    /// Tasks of which an executor has said something that there was no room for.
    pub(crate) throttled_tasks: BTreeSet<TaskKey>,
    /// For which of their tasks their containers are large enough.
    pub(crate) resizes: BTreeMap<ExecutorKey, crate::custom_executors::ResizeState>,
    /// What becomes of those that do not do what they have to, and when.
    pub(crate) executor_deadlines: BTreeMap<ExecutorKey, (Instant, ExecutorTimeout)>,
    /// What may be given away once more, as the estimator said last.
    pub(crate) oversubscribed: Resources,
    /// Tasks have run as these users since the agent began.
    pub(crate) known_users: BTreeSet<String>,
    /// The containers of an earlier life have been looked for.
    pub(crate) recovered: bool,
    pub(crate) writable: bool,
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    pub(crate) out: AgentOutput,
}

impl Machine {
    /// An agent from what it has on its disk; nothing for a new one.
    ///
    /// # Errors
    /// The agent is started with other resources, attributes, host name or port than it is
    /// registered with, and the policy does not allow that; the text says what to do.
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
        keep_registered_amounts(&state, &mut options);
        let rebooted = !state.boot_id.is_empty() && state.boot_id != options.boot_id;
        if !state.identity.agent_id.is_empty()
            && let Err(error) = validate_reconfiguration(&state, &options)
        {
            // After a reboot nothing runs any more: the machine may become a new agent, unless somebody's data would be lost.
            let resources = state.total.iter().flatten();
            let has_volumes = |it: &wire::Resource| {
                let disk = it.disk.as_ref();
                disk.is_some_and(|it| it.persistence.is_some())
            };
            if !rebooted || resources.clone().any(has_volumes) {
                return Err(error);
            }
            state = AgentState::default();
        }
        let mut machine = Machine {
            options,
            state,
            seed,
            random_counter: 0,
            links: BTreeMap::new(),
            registered_link: None,
            registration: crate::registration::RegistrationBackoff::default(),
            rejections: crate::registration::RegistrationRejections::default(),
            ping_timer: crate::registration::PingTimer::default(),
            task_update_manager: StatusUpdateManager::default(),
            known_users: BTreeSet::new(),
            operation_update_manager: StatusUpdateManager::default(),
            subscriptions: BTreeMap::new(),
            pending_executor_exits: Vec::new(),
            throttled_tasks: BTreeSet::new(),
            resizes: BTreeMap::new(),
            executor_deadlines: BTreeMap::new(),
            oversubscribed: Resources::new(),
            recovered: false,
            writable: true,
            now,
            wall,
            out: AgentOutput::default(),
        };
        if machine.state.identity.agent_id.is_empty() {
            // A fold of nothing: what an incompatible earlier agent left is void.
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

    /// The masters of the cluster as its leader named them last, `host:port` each.
    pub fn masters(&self) -> &[String] {
        &self.state.masters
    }

    /// Containers that an earlier life may have left: those of tasks that have not ended, and of executors.
    pub fn expected_containers(&self) -> Vec<String> {
        let live = self.state.tasks.values().filter(|it| !it.is_terminal());
        let command_containers = live.filter(|it| !it.launched.under_executor);
        let command_containers = command_containers.map(|it| &it.launched.container_id);
        let executors = self
            .state
            .custom_executors()
            .map(|(_, it)| &it.container_id);
        command_containers
            .chain(executors)
            .flat_map(|it| self.state.containers.subtree(it))
            .map(|it| it.container_id.clone())
            .collect()
    }

    /// Takes one input. Total: whatever a master sends, the answer is an output.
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
    }

    /// When to step with [`Input::Tick`] at the latest.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.registration_deadline()
            .into_iter()
            .chain(self.retry_deadline())
            .chain(self.ping_deadline())
            .chain(self.executor_deadlines.values().map(|(at, _)| *at))
            .min()
    }

    /// What endpoints show.
    pub fn view(&self) -> AgentView {
        crate::view::build_view(self)
    }

    /// Records with the same fold, for the compaction of the log.
    pub fn snapshot(&self) -> Vec<link::Record> {
        self.state.snapshot()
    }

    /// Panics when what the machine holds contradicts itself.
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
                !task.launched.under_executor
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

    // ------------------------------------------------------------ tools

    /// Applies a record and queues it for the disk.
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

    /// A number that looks random, from the seed and how many were drawn.
    pub(crate) fn next_random(&mut self) -> u64 {
        self.random_counter += 1;
        hash::bytes(self.seed, &self.random_counter.to_le_bytes())
    }

    pub(crate) fn new_uuid(&mut self) -> bytes::Bytes {
        let bits = u128::from(self.next_random()) << 64 | u128::from(self.next_random());
        Uuid::from_random_bits(bits).to_bytes()
    }
}

/// Kernels and file systems take a little more or less for themselves each time. What is nearly what was registered is that.
fn keep_registered_amounts(state: &AgentState, options: &mut AgentOptions) {
    let registered = wire::AgentInfo::decode(state.identity.info_payload.clone());
    let registered = registered.unwrap_or_default().resources;
    for resource in &mut options.info.resources {
        let previous = registered.iter().find(|it| it.name == resource.name);
        let previous = previous.and_then(|it| it.scalar);
        if let (Some(previous), Some(current)) = (previous, resource.scalar)
            && options.detected_resources.contains(&resource.name)
            && (previous.value - current.value).abs()
                <= previous.value * DETECTED_RESOURCE_TOLERANCE
        {
            resource.scalar = Some(previous);
        }
    }
}

/// Compares what the agent is started with to what it is registered with.
fn validate_reconfiguration(state: &AgentState, options: &AgentOptions) -> Result<(), String> {
    let old = AgentInfo::from_payload(state.identity.info_payload.clone());
    let new = AgentInfo::from_payload(options.info.encode_to_vec().into());
    let policy = match options.reconfiguration_additive {
        true => ReconfigurationPolicy::Additive,
        false => ReconfigurationPolicy::Equal,
    };
    old.check_reconfiguration(&new, policy).map_err(|error| {
        format!(
            "{error}; restore the previous configuration, pass --reconfiguration_policy=additive \
             to allow additions, or remove the work directory to start as a new agent (its tasks \
             are lost)"
        )
    })
}
