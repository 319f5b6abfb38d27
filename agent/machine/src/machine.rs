//! The machine: birth from the records, one step per input.

use crate::{
    custom_executors::Overdue,
    executors::ExecutorKey,
    input::{Input, Intervals, LinkId, SubscriptionId},
    state::{Knowledge, TaskKey},
    output::{AgentView, ContainerCommand, Output, ProcessCommand, ToExecutor},
    status_update_retries::Retries,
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
pub struct Options {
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
    pub intervals: Intervals,
    /// Names of resources whose amounts were measured, and differ a little from start to start.
    pub measured: Vec<String>,
    /// `--reconfiguration_policy=additive`: resources and attributes may be added.
    pub reconfiguration_additive: bool,
}

/// Part of an amount by which it may differ and be the same.
const NEARLY: f64 = 0.05;

/// The machine; see the crate's documentation.
#[derive(Debug)]
pub struct Machine {
    pub(crate) options: Options,
    pub(crate) knowledge: Knowledge,
    pub(crate) seed: u64,
    pub(crate) drawn: u64,
    /// Open links and how far each has come.
    pub(crate) links: BTreeMap<LinkId, crate::registration::Link>,
    /// The link on which the agent is registered.
    pub(crate) registered: Option<LinkId>,
    pub(crate) registration: crate::registration::Registration,
    pub(crate) refusals: crate::registration::Refusals,
    pub(crate) pings: crate::registration::Pings,
    /// Heads of streams and operations in flight: when to send again, and the wait after that.
    pub(crate) retries: Retries<TaskKey>,
    pub(crate) operation_retries: Retries<String>,
    /// Where executors of frameworks listen.
    pub(crate) subscriptions: BTreeMap<ExecutorKey, SubscriptionId>,
    /// Executors that have ended while the agent was not registered.
    pub(crate) exits: Vec<tepui_model::link::ExecutorExited>,
    /// Tasks of which an executor has said something that there was no room for.
    pub(crate) unheard: BTreeSet<TaskKey>,
    /// For which of their tasks their containers are large enough.
    pub(crate) rooms: BTreeMap<ExecutorKey, crate::custom_executors::Room>,
    /// What becomes of those that do not do what they have to, and when.
    pub(crate) patience: BTreeMap<ExecutorKey, (Instant, Overdue)>,
    /// What may be given away once more, as the estimator said last.
    pub(crate) oversubscribed: Resources,
    /// Tasks have run as these users since the agent began.
    pub(crate) users: BTreeSet<String>,
    /// The containers of an earlier life have been looked for.
    pub(crate) recovered: bool,
    pub(crate) writable: bool,
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    pub(crate) out: Output,
}

impl Machine {
    /// An agent from what it has on its disk; nothing for a new one.
    ///
    /// # Errors
    /// The agent is started with other resources, attributes, host name or port than it is
    /// registered with, and the policy does not allow that; the text says what to do.
    pub fn birth(
        records: Vec<link::Record>,
        mut options: Options,
        now: Instant,
        wall: WallTime,
        seed: u64,
    ) -> Result<(Machine, Output), String> {
        let mut knowledge = Knowledge::default();
        for record in &records {
            knowledge.apply(record);
        }
        keep_measured(&knowledge, &mut options);
        let rebooted = !knowledge.boot_id.is_empty() && knowledge.boot_id != options.boot_id;
        if !knowledge.identity.agent_id.is_empty()
            && let Err(text) = check_info(&knowledge, &options)
        {
            // After a reboot nothing runs any more: the machine may become a new agent, unless somebody's data would be lost.
            let all = knowledge.total.iter().flatten();
            let has_volumes = |it: &wire::Resource| {
                let disk = it.disk.as_ref();
                disk.is_some_and(|it| it.persistence.is_some())
            };
            if !rebooted || all.clone().any(has_volumes) {
                return Err(text);
            }
            knowledge = Knowledge::default();
        }
        let mut machine = Machine {
            options,
            knowledge,
            seed,
            drawn: 0,
            links: BTreeMap::new(),
            registered: None,
            registration: crate::registration::Registration::default(),
            refusals: crate::registration::Refusals::default(),
            pings: crate::registration::Pings::default(),
            retries: Retries::default(),
            users: BTreeSet::new(),
            operation_retries: Retries::default(),
            subscriptions: BTreeMap::new(),
            exits: Vec::new(),
            unheard: BTreeSet::new(),
            rooms: BTreeMap::new(),
            patience: BTreeMap::new(),
            oversubscribed: Resources::new(),
            recovered: false,
            writable: true,
            now,
            wall,
            out: Output::default(),
        };
        if machine.knowledge.identity.agent_id.is_empty() {
            // A fold of nothing: what an incompatible earlier agent left is void.
            machine.record(Kind::Identity(link::Identity::default()));
        }
        if rebooted {
            machine.containers_died();
        }
        if machine.knowledge.boot_id != machine.options.boot_id {
            let boot_id = machine.options.boot_id.clone();
            machine.record(Kind::Boot(link::Boot { boot_id }));
        }
        let out = std::mem::take(&mut machine.out);
        Ok((machine, out))
    }

    /// The masters of the cluster as its leader named them last, `host:port` each.
    pub fn masters(&self) -> &[String] {
        &self.knowledge.masters
    }

    /// Containers that an earlier life may have left: those of tasks that have not ended, and of executors.
    pub fn expected_containers(&self) -> Vec<String> {
        let live = self.knowledge.tasks.values().filter(|it| !it.is_terminal());
        let own = live.filter(|it| !it.launched.under_executor);
        let own = own.map(|it| &it.launched.container_id);
        let executors = self.knowledge.customs().map(|(_, it)| &it.container_id);
        own.chain(executors)
            .flat_map(|it| self.knowledge.containers.within(it))
            .map(|it| it.container_id.clone())
            .collect()
    }

    /// Takes one input. Total: whatever a master sends, the answer is an output.
    pub fn step(&mut self, now: Instant, wall: WallTime, input: Input) -> Output {
        self.now = self.now.max(now);
        self.wall = wall;
        match input {
            Input::Tick => {}
            Input::LinkUp { link, term } => self.link_up(link, term),
            Input::LinkDown { link } => self.link_down(link),
            Input::Master { link, message } => self.master_message(link, *message),
            Input::Container {
                container_id,
                event,
            } => self.container_event(&container_id, event),
            Input::Executor {
                framework_id,
                executor_id,
                call,
            } => self.executor_call((framework_id, executor_id), call),
            Input::Recovered { containers } => self.containers_recovered(containers),
            Input::Disk { writable } => self.writable = writable,
            Input::Estimate(estimate) => self.estimated(estimate),
            Input::Unregister => self.unregister(),
        }
        self.tick();
        std::mem::take(&mut self.out)
    }

    fn tick(&mut self) {
        self.leave_if_silent();
        self.register_if_due();
        self.retry_if_due();
        self.lose_patience_if_due();
    }

    /// When to step with [`Input::Tick`] at the latest.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.registration_deadline()
            .into_iter()
            .chain(self.retry_deadline())
            .chain(self.ping_deadline())
            .chain(self.patience.values().map(|(at, _)| *at))
            .min()
    }

    /// What endpoints show.
    pub fn view(&self) -> AgentView {
        crate::view::view(self)
    }

    /// Records with the same fold, for the compaction of the log.
    pub fn snapshot(&self) -> Vec<link::Record> {
        self.knowledge.snapshot()
    }

    /// Panics when what the machine holds contradicts itself.
    pub fn check_invariants(&self) {
        for (key, task) in &self.knowledge.tasks {
            assert_eq!(key.0, task.launched.framework_id);
            assert!(
                !task.updates.is_empty() || !task.is_terminal() || task.progress.silent,
                "{key:?} has ended, and nothing is left to be acknowledged"
            );
            assert_eq!(
                self.retries.contains(key),
                self.registered.is_some() && !task.updates.is_empty() && !task.progress.silent,
                "{key:?}: the head of its stream is in flight while registered"
            );
        }
        for (key, executor) in &self.knowledge.executors {
            let container = self.knowledge.containers.get(&executor.container_id);
            assert!(container.is_some(), "{key:?} runs nowhere");
        }
        for (key, task) in &self.knowledge.tasks {
            let executor = (key.0.clone(), task.launched.executor_id.clone());
            assert!(
                !task.launched.under_executor
                    || task.is_terminal()
                    || self.knowledge.custom(&executor).is_some(),
                "{key:?} lives under no executor"
            );
        }
        for key in self.subscriptions.keys().chain(self.patience.keys()) {
            let is_there = self.knowledge.custom(key).is_some();
            assert!(is_there, "{key:?} is waited for and has ended");
        }
        for key in self.retries.keys() {
            assert!(
                self.knowledge.tasks.contains_key(key),
                "{key:?} is sent and unknown"
            );
        }
        if let Some(link) = self.registered {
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
        self.knowledge.apply(&record);
        self.out.records.push(record);
    }

    pub(crate) fn send(&mut self, to: LinkId, kind: link::agent_message::Kind) {
        let message = link::AgentMessage { kind: Some(kind) };
        self.out.leave.send.push((to, message));
    }

    pub(crate) fn say(&mut self, to: SubscriptionId, what: ToExecutor) {
        self.out.leave.executors.push((to, what));
    }

    pub(crate) fn container(&mut self, command: ContainerCommand) {
        self.out.leave.containers.push(command);
    }

    pub(crate) fn process(&mut self, command: ProcessCommand) {
        self.out.leave.process.push(command);
    }

    /// A number that looks random, from the seed and how many were drawn.
    pub(crate) fn draw(&mut self) -> u64 {
        self.drawn += 1;
        hash::bytes(self.seed, &self.drawn.to_le_bytes())
    }

    pub(crate) fn uuid(&mut self) -> bytes::Bytes {
        let bits = u128::from(self.draw()) << 64 | u128::from(self.draw());
        Uuid::from_random_bits(bits).to_bytes()
    }
}

/// Kernels and file systems take a little more or less for themselves each time. What is nearly what was registered is that.
fn keep_measured(knowledge: &Knowledge, options: &mut Options) {
    let known = wire::AgentInfo::decode(knowledge.identity.info_payload.clone());
    let known = known.unwrap_or_default().resources;
    for resource in &mut options.info.resources {
        let before = known.iter().find(|it| it.name == resource.name);
        let before = before.and_then(|it| it.scalar);
        if let (Some(before), Some(now)) = (before, resource.scalar)
            && options.measured.contains(&resource.name)
            && (before.value - now.value).abs() <= before.value * NEARLY
        {
            resource.scalar = Some(before);
        }
    }
}

/// Compares what the agent is started with to what it is registered with.
fn check_info(knowledge: &Knowledge, options: &Options) -> Result<(), String> {
    let old = AgentInfo::from_payload(knowledge.identity.info_payload.clone());
    let new = AgentInfo::from_payload(options.info.encode_to_vec().into());
    let policy = match options.reconfiguration_additive {
        true => ReconfigurationPolicy::Additive,
        false => ReconfigurationPolicy::Equal,
    };
    old.check_reconfiguration(&new, policy).map_err(|error| {
        format!(
            "{error}; start it as before, or with --reconfiguration_policy=additive for \
                 additions, or remove the work folder to make it a new agent (its tasks are lost)"
        )
    })
}
