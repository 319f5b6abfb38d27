//! Random lives of an agent that dies at any moment, on a disk that may be full: no update is lost,
//! doubled or invented.
//!
//! The disk has what was durable when the agent died: a crash between a step and its sync
//! takes back the step's records and everything that it wanted to send.

use proptest::prelude::*;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use tepui_agent_machine::{
    Machine, Options,
    checkpoint_barrier::{self, Gate, Order},
    input::{ContainerEvent, Ended, Input, Intervals, LinkId, RecoveredState},
    model::{
        link::{self, agent_message, master_message},
        log,
        time::{Instant, WallTime},
        wire::{self, TaskState},
    },
    output::{ContainerCommand, Leave},
};

/// What happens next.
#[derive(Debug, Clone)]
enum Event {
    Run,
    Kill(usize),
    Start(usize),
    Exit(usize, bool),
    Acknowledge(usize),
    Wait(u64),
    BreakLink,
    /// The agent dies; with `true` before what the last step wrote was durable.
    Crash(bool),
    /// The disk is full but for the reserve, or has room again.
    Full(bool),
}

/// Records that fit into the reserve.
const RESERVE: usize = 12;
/// Records of a log that is written anew.
const LONG: usize = 60;

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => Just(Event::Run),
        1 => (0..8usize).prop_map(Event::Kill),
        4 => (0..8usize).prop_map(Event::Start),
        3 => (0..8usize, any::<bool>()).prop_map(|(task, success)| Event::Exit(task, success)),
        6 => (0..8usize).prop_map(Event::Acknowledge),
        1 => (1..700u64).prop_map(Event::Wait),
        1 => Just(Event::BreakLink),
        1 => any::<bool>().prop_map(Event::Crash),
        1 => any::<bool>().prop_map(Event::Full),
    ]
}

/// How a container stands, outside of the agent: containers survive it.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Container {
    Launched,
    Running,
    Ended(bool),
}

/// The world around the agent: disk, containers, and the master with its framework.
struct World {
    gate: Gate,
    disk: Vec<link::Record>,
    full: bool,
    /// Records that still fit on a full disk.
    room: usize,
    now: u64,
    containers: BTreeMap<String, Container>,
    /// Commands that the agent has not confirmed.
    pending: Vec<log::Command>,
    sequence: u64,
    /// Latest unacknowledged update of each task that the master has seen.
    seen: BTreeMap<String, wire::TaskStatus>,
    /// Updates that the master keeps for when their turn has come, each behind the one with this uuid.
    early: BTreeMap<String, Vec<(bytes::Bytes, wire::TaskStatus)>>,
    /// States acknowledged by task, in order, and all uuids acknowledged.
    history: BTreeMap<String, Vec<TaskState>>,
    acknowledged: BTreeSet<Vec<u8>>,
    ordered: Vec<String>,
    /// How containers really ended.
    truth: BTreeMap<String, bool>,
    kills: BTreeSet<String>,
    /// Lives of the agent; each draws another seed, as the shell does.
    lives: u64,
}

fn options() -> Options {
    Options {
        info: wire::AgentInfo {
            hostname: "h".into(),
            ..Default::default()
        },
        address: "127.0.0.1:5051".into(),
        version: "1.12.0".into(),
        capabilities: Vec::new(),
        boot_id: "b".into(),
        pid: 1,
        intervals: Intervals::default(),
        measured: Vec::new(),
        reconfiguration_additive: false,
    }
}

impl World {
    fn new() -> World {
        let (gate, disk) = born(Vec::new(), 0, 3);
        let mut world = World {
            gate,
            disk,
            full: false,
            room: 0,
            now: 0,
            containers: BTreeMap::new(),
            pending: Vec::new(),
            sequence: 0,
            seen: BTreeMap::new(),
            early: BTreeMap::new(),
            history: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            ordered: Vec::new(),
            truth: BTreeMap::new(),
            kills: BTreeSet::new(),
            lives: 0,
        };
        world.attach();
        world
    }

    fn step(&mut self, input: checkpoint_barrier::Input) -> checkpoint_barrier::Output {
        let wall = WallTime(self.now as f64 / 1e9);
        let output = self.gate.step(Instant(self.now), wall, input);
        self.gate.machine().check_invariants();
        output
    }

    /// An input whose effects reach the disk and the world, if the disk takes them.
    fn live(&mut self, input: Input) {
        for input in [checkpoint_barrier::Input::Machine(input), checkpoint_barrier::Input::Flush] {
            let mut next = Some(input);
            while let Some(input) = next.take() {
                let output = self.step(input);
                self.let_out(output.leave);
                next = output.order.map(|it| self.obey(it));
            }
        }
    }

    fn obey(&mut self, order: Order) -> checkpoint_barrier::Input {
        match order {
            Order::Write { records, .. } => {
                if self.full {
                    match self.room.checked_sub(records.len()) {
                        Some(left) => self.room = left,
                        None => return checkpoint_barrier::Input::Refused,
                    }
                }
                self.disk.extend(records.iter().cloned());
            }
            Order::Release => self.room = RESERVE,
            Order::Reserve | Order::Rewrite(_) if self.full => return checkpoint_barrier::Input::Refused,
            Order::Reserve => {}
            Order::Rewrite(records) => self.disk = records,
        }
        checkpoint_barrier::Input::Done {
            long: self.disk.len() > LONG,
        }
    }

    fn let_out(&mut self, leave: Leave) {
        for command in leave.containers {
            match command {
                ContainerCommand::Launch(it) => {
                    let name = it.container_id.clone();
                    self.containers.entry(name).or_insert(Container::Launched);
                }
                ContainerCommand::Kill { container_id, .. } => {
                    if let Some(it) = self.containers.get_mut(&container_id)
                        && !matches!(it, Container::Ended(_))
                    {
                        *it = Container::Ended(false);
                        self.truth.insert(container_id.clone(), false);
                    }
                }
                ContainerCommand::Resize { .. } => {}
                ContainerCommand::Remove { container_id } => {
                    self.containers.remove(&container_id);
                }
            }
        }
        for (_, message) in leave.send {
            match message.kind {
                Some(agent_message::Kind::TaskUpdate(it)) => {
                    let status = wire::TaskStatus::decode(it.status_payload).expect("a status");
                    self.seen.insert(status.task_id.value.clone(), status);
                }
                Some(agent_message::Kind::NextUpdate(it)) => {
                    let status = it.update.expect("an update").status_payload;
                    let status = wire::TaskStatus::decode(status).expect("a status");
                    let id = status.task_id.value.clone();
                    // It may forget any of them.
                    if status.uuid().first().is_none_or(|it| it % 3 != 0) {
                        self.early.entry(id).or_default().push((it.after, status));
                    }
                }
                Some(agent_message::Kind::CommandsDone(it)) => {
                    self.pending.retain(|command| command.sequence > it.up_to);
                }
                _ => {}
            }
        }
    }

    fn attach(&mut self) {
        let containers = self.containers.iter().map(|(id, it)| {
            let state = match it {
                Container::Launched => RecoveredState::Launching,
                Container::Running => RecoveredState::Running(started()),
                Container::Ended(success) => RecoveredState::Over(exited(*success)),
            };
            (id.clone(), state)
        });
        let containers = containers.collect();
        self.live(Input::Recovered { containers });
        self.link();
    }

    fn link(&mut self) {
        self.early.clear();
        self.live(Input::LinkUp {
            link: LinkId(1),
            term: 1,
        });
        self.master(master_message::Kind::Registered(link::Registered {
            agent_id: "S0".into(),
            ..Default::default()
        }));
        for command in self.pending.clone() {
            self.master(master_message::Kind::Command(command));
        }
    }

    fn master(&mut self, kind: master_message::Kind) {
        let message = link::MasterMessage {
            fence: Some(link::Fence {
                cluster_id: "c".into(),
                incarnation: 1,
                term: 1,
            }),
            kind: Some(kind),
        };
        self.live(Input::Master {
            link: LinkId(1),
            message: Box::new(message),
        });
    }

    fn order(&mut self, kind: log::command::Kind) {
        self.sequence += 1;
        let command = log::Command {
            sequence: self.sequence,
            kind: Some(kind),
        };
        self.pending.push(command.clone());
        self.master(master_message::Kind::Command(command));
    }

    fn task(&self, index: usize) -> Option<String> {
        self.ordered.get(index % self.ordered.len().max(1)).cloned()
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Run => {
                let id = format!("t{}", self.ordered.len());
                self.ordered.push(id.clone());
                self.order(log::command::Kind::RunTask(log::RunTask {
                    framework_id: "f".into(),
                    task_id: id.clone(),
                    container_id: format!("c-{id}"),
                    framework_info_payload: wire::FrameworkInfo::default().encode_to_vec().into(),
                    ..Default::default()
                }));
            }
            Event::Kill(index) => {
                // The master kills no task that it knows to have ended.
                if let Some(id) = self.task(index).filter(|id| !self.has_ended(id)) {
                    self.kills.insert(id.clone());
                    self.order(log::command::Kind::Kill(log::Kill {
                        framework_id: "f".into(),
                        task_id: id,
                        ..Default::default()
                    }));
                }
            }
            Event::Start(index) => {
                if let Some(name) = self.task(index).map(|id| format!("c-{id}"))
                    && self.containers.get(&name) == Some(&Container::Launched)
                {
                    self.containers.insert(name.clone(), Container::Running);
                    self.container(name, started());
                }
            }
            Event::Exit(index, success) => {
                if let Some(name) = self.task(index).map(|id| format!("c-{id}")) {
                    match self.containers.get(&name) {
                        Some(Container::Running) => {
                            self.containers
                                .insert(name.clone(), Container::Ended(success));
                            self.truth.insert(name.clone(), success);
                            self.container(name, exited(success));
                        }
                        Some(Container::Ended(success)) => {
                            let event = exited(*success);
                            self.container(name, event);
                        }
                        _ => {}
                    }
                }
            }
            Event::Acknowledge(index) => {
                if let Some(id) = self.task(index) {
                    self.acknowledge(&id);
                }
            }
            Event::Wait(seconds) => {
                self.now += seconds * 1_000_000_000;
                self.live(Input::Tick);
            }
            Event::BreakLink => {
                self.live(Input::LinkDown { link: LinkId(1) });
                self.link();
            }
            Event::Crash(early) => {
                if early {
                    // What never reached the disk never left.
                    self.now += 1_000_000_000;
                    for input in [checkpoint_barrier::Input::Machine(Input::Tick), checkpoint_barrier::Input::Flush] {
                        let output = self.step(input);
                        self.let_out(output.leave);
                    }
                }
                self.lives += 1;
                let records = std::mem::take(&mut self.disk);
                let (gate, anew) = born(records.clone(), self.now, self.lives << 32);
                self.gate = gate;
                self.disk = match anew.is_empty() {
                    true => records,
                    false => anew,
                };
                self.attach();
            }
            Event::Full(full) => self.full = full,
        }
    }

    fn container(&mut self, container_id: String, event: ContainerEvent) {
        self.live(Input::Container {
            container_id,
            event,
        });
    }

    fn acknowledge(&mut self, id: &str) {
        let Some(status) = self.seen.remove(id) else {
            return;
        };
        let uuid = status.uuid.clone().expect("a uuid");
        // The same update again: the acknowledgement was lost, or the retry came first.
        if self.acknowledged.insert(uuid.to_vec()) {
            self.history
                .entry(id.to_owned())
                .or_default()
                .push(status.state());
        }
        let early = self.early.remove(id).unwrap_or_default();
        let mut early = early.into_iter().skip_while(|(after, _)| *after != uuid);
        let next = early.next().map(|(_, status)| status);
        let named = next.as_ref().and_then(|it| it.uuid.clone());
        if let Some(next) = next {
            self.seen.insert(id.to_owned(), next);
            self.early.insert(id.to_owned(), early.collect());
        }
        self.master(master_message::Kind::AcknowledgeUpdate(
            link::AcknowledgeUpdate {
                framework_id: "f".into(),
                task_id: id.to_owned(),
                uuid,
                next: named.unwrap_or_default(),
            },
        ));
    }

    fn has_ended(&self, id: &str) -> bool {
        let last = self.history.get(id).and_then(|it| it.last());
        last.is_some_and(|it| tepui_agent_machine::model::task::is_terminal(*it))
    }

    /// Lets everything end that still can, and everything be acknowledged.
    fn settle(&mut self) {
        self.full = false;
        for _ in 0..20 {
            for index in 0..self.ordered.len() {
                self.happen(Event::Start(index));
                self.happen(Event::Exit(index, true));
                self.happen(Event::Acknowledge(index));
            }
            self.happen(Event::Wait(700));
        }
    }
}

/// An agent with its gate, and the log if it has to be written anew.
fn born(disk: Vec<link::Record>, now: u64, seed: u64) -> (Gate, Vec<link::Record>) {
    let wall = WallTime(now as f64 / 1e9);
    let (machine, output) =
        Machine::birth(disk, options(), Instant(now), wall, seed).expect("the same agent");
    Gate::new(machine, output, 1000)
}

fn started() -> ContainerEvent {
    ContainerEvent::Started {
        pid: 1,
        ip_addresses: Vec::new(),
        data: None,
    }
}

fn exited(success: bool) -> ContainerEvent {
    ContainerEvent::Exited(Ended {
        success,
        status: i32::from(!success) << 8,
        killed: false,
        limit: None,
        message: String::new(),
        last_output: Vec::new(),
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn no_update_is_lost_doubled_or_invented(
        events in prop::collection::vec(event(), 1..80),
    ) {
        let mut world = World::new();
        for event in events {
            world.happen(event);
        }
        world.settle();
        for id in &world.ordered {
            let history = world.history.get(id).cloned().unwrap_or_default();
            let last = history.last().copied();
            let terminal = |it: &TaskState| tepui_agent_machine::model::task::is_terminal(*it);
            prop_assert!(last.as_ref().is_some_and(terminal), "{id} has not ended: {history:?}");
            let ends = history.iter().filter(|it| terminal(it)).count();
            prop_assert_eq!(ends, 1, "{}: {:?}", id, history);
            // STARTING, RUNNING, the end: each once, in this order.
            let before: Vec<TaskState> = history[..history.len() - 1].to_vec();
            let whole = [TaskState::TaskStarting, TaskState::TaskRunning];
            prop_assert!(
                before.is_empty() || before == whole,
                "{}: {:?}", id, history
            );
            // A task that was not killed ends as its container did.
            if !world.kills.contains(id) {
                let expected = match world.truth.get(&format!("c-{id}")) {
                    Some(true) => TaskState::TaskFinished,
                    Some(false) => TaskState::TaskFailed,
                    // Refused on a full disk.
                    None => TaskState::TaskLost,
                };
                prop_assert_eq!(last, Some(expected), "{}: {:?}", id, history);
            } else {
                prop_assert!(
                    matches!(
                        last,
                        Some(
                            TaskState::TaskKilled
                                | TaskState::TaskFinished
                                | TaskState::TaskFailed
                                | TaskState::TaskLost
                        )
                    ),
                    "{}: {:?}", id, history
                );
            }
        }
        prop_assert!(world.containers.is_empty(), "left: {:?}", world.containers);
    }
}
