//! Property test: the agent crashes at random points, on a disk that may be full, and no status
//! update is lost, duplicated or spurious.
//!
//! Only durable records survive a crash. A crash between a step and its fsync discards the step's
//! records and all of its outgoing messages.

use proptest::prelude::*;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use tepui_agent_machine::{
    AgentOptions, Machine,
    checkpoint_barrier::{self, CheckpointBarrier, DiskRequest},
    input::{AgentInput, AgentTimeouts, ContainerEvent, ContainerExit, LinkId, RecoveredState},
    model::{
        time::{Instant, WallTime},
        wire::{self, TaskState},
    },
    output::{ContainerCommand, Outgoing},
};
use tepui_protocol::{
    link::{self, agent_message, master_message},
    log,
};

/// A randomly generated test step.
#[derive(Debug, Clone)]
enum TestEvent {
    Run,
    Kill(usize),
    Start(usize),
    Exit(usize, bool),
    Acknowledge(usize),
    Wait(u64),
    BreakLink,
    /// The agent crashes; if `true`, before the last step's records are durable.
    Crash(bool),
    /// The disk fills up except for the reserve (`true`), or has free space again.
    DiskFull(bool),
}

/// Number of records that fit in the reserve.
const RESERVE_RECORDS: usize = 12;
/// Number of records above which the log is compacted.
const COMPACTION_THRESHOLD: usize = 60;

fn event_strategy() -> impl Strategy<Value = TestEvent> {
    prop_oneof![
        2 => Just(TestEvent::Run),
        1 => (0..8usize).prop_map(TestEvent::Kill),
        4 => (0..8usize).prop_map(TestEvent::Start),
        3 => (0..8usize, any::<bool>()).prop_map(|(task, success)| TestEvent::Exit(task, success)),
        6 => (0..8usize).prop_map(TestEvent::Acknowledge),
        1 => (1..700u64).prop_map(TestEvent::Wait),
        1 => Just(TestEvent::BreakLink),
        1 => any::<bool>().prop_map(TestEvent::Crash),
        1 => any::<bool>().prop_map(TestEvent::DiskFull),
    ]
}

/// The actual state of a container. It is kept outside the agent, because containers survive a
/// crash.
#[derive(Debug, Clone, Copy, PartialEq)]
enum ContainerState {
    Launched,
    Running,
    Exited(bool),
}

/// The agent and its simulated environment: disk, containers, master and framework.
struct TestCluster {
    barrier: CheckpointBarrier,
    disk: Vec<link::Record>,
    disk_full: bool,
    /// Number of records that still fit on the full disk.
    free_records: usize,
    now: u64,
    containers: BTreeMap<String, ContainerState>,
    unconfirmed_commands: Vec<log::Command>,
    sequence: u64,
    /// The latest unacknowledged update that the master has received for each task.
    unacknowledged: BTreeMap<String, wire::TaskStatus>,
    /// Updates that the master buffers until their turn, each with the UUID of its predecessor.
    buffered_updates: BTreeMap<String, Vec<(bytes::Bytes, wire::TaskStatus)>>,
    /// The acknowledged states of each task, in order, and all acknowledged UUIDs.
    history: BTreeMap<String, Vec<TaskState>>,
    acknowledged: BTreeSet<Vec<u8>>,
    launched_tasks: Vec<String>,
    /// Whether each terminated container actually succeeded.
    actual_outcomes: BTreeMap<String, bool>,
    kills: BTreeSet<String>,
    /// Number of agent restarts. Each uses a new seed, as the I/O shell does.
    restarts: u64,
}

fn options() -> AgentOptions {
    AgentOptions {
        info: wire::AgentInfo {
            hostname: "h".into(),
            ..Default::default()
        },
        address: "127.0.0.1:5051".into(),
        version: "1.12.0".into(),
        capabilities: Vec::new(),
        boot_id: "b".into(),
        pid: 1,
        timeouts: AgentTimeouts::default(),
        detected_resources: Vec::new(),
        detected_attributes: Vec::new(),
        reconfiguration_policy: None,
    }
}

impl TestCluster {
    fn new() -> TestCluster {
        let (barrier, disk) = recover_agent(Vec::new(), 0, 3);
        let mut cluster = TestCluster {
            barrier,
            disk,
            disk_full: false,
            free_records: 0,
            now: 0,
            containers: BTreeMap::new(),
            unconfirmed_commands: Vec::new(),
            sequence: 0,
            unacknowledged: BTreeMap::new(),
            buffered_updates: BTreeMap::new(),
            history: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            launched_tasks: Vec::new(),
            actual_outcomes: BTreeMap::new(),
            kills: BTreeSet::new(),
            restarts: 0,
        };
        cluster.recover_and_register();
        cluster
    }

    fn step(
        &mut self,
        input: checkpoint_barrier::BarrierInput,
    ) -> checkpoint_barrier::BarrierOutput {
        let wall = WallTime(self.now as f64 / 1e9);
        let output = self.barrier.step(Instant(self.now), wall, input);
        self.barrier.machine().check_invariants();
        output
    }

    /// Processes an input and flushes it, delivering its outputs if the disk accepts the records.
    fn process_input(&mut self, input: AgentInput) {
        for input in [
            checkpoint_barrier::BarrierInput::Machine(input),
            checkpoint_barrier::BarrierInput::Flush,
        ] {
            let mut next = Some(input);
            while let Some(input) = next.take() {
                let output = self.step(input);
                self.deliver(output.outgoing);
                next = output.disk_request.map(|it| self.execute_disk_request(it));
            }
        }
    }

    fn execute_disk_request(&mut self, request: DiskRequest) -> checkpoint_barrier::BarrierInput {
        match request {
            DiskRequest::Write { records, .. } => {
                if self.disk_full {
                    match self.free_records.checked_sub(records.len()) {
                        Some(left) => self.free_records = left,
                        None => return checkpoint_barrier::BarrierInput::DiskFailed,
                    }
                }
                self.disk.extend(records.iter().cloned());
            }
            DiskRequest::ReleaseReserve => self.free_records = RESERVE_RECORDS,
            DiskRequest::AllocateReserve | DiskRequest::Compact(_) if self.disk_full => {
                return checkpoint_barrier::BarrierInput::DiskFailed;
            }
            DiskRequest::AllocateReserve => {}
            DiskRequest::Compact(records) => self.disk = records,
        }
        checkpoint_barrier::BarrierInput::DiskDone {
            needs_compaction: self.disk.len() > COMPACTION_THRESHOLD,
        }
    }

    fn deliver(&mut self, outgoing: Outgoing) {
        for command in outgoing.containers {
            match command {
                ContainerCommand::Launch(it) => {
                    let name = it.container_id.clone();
                    self.containers
                        .entry(name)
                        .or_insert(ContainerState::Launched);
                }
                ContainerCommand::Kill { container_id, .. } => {
                    if let Some(it) = self.containers.get_mut(&container_id)
                        && !matches!(it, ContainerState::Exited(_))
                    {
                        *it = ContainerState::Exited(false);
                        self.actual_outcomes.insert(container_id.clone(), false);
                    }
                }
                ContainerCommand::Resize { .. } => {}
                ContainerCommand::Remove { container_id } => {
                    self.containers.remove(&container_id);
                }
            }
        }
        for (_, message) in outgoing.master_messages {
            match message.kind {
                Some(agent_message::Kind::TaskUpdate(it)) => {
                    let status =
                        wire::TaskStatus::decode(it.status_payload).expect("valid TaskStatus");
                    self.unacknowledged
                        .insert(status.task_id.value.clone(), status);
                }
                Some(agent_message::Kind::NextUpdate(it)) => {
                    let status = it
                        .update
                        .expect("NextUpdate contains an update")
                        .status_payload;
                    let status = wire::TaskStatus::decode(status).expect("valid TaskStatus");
                    let id = status.task_id.value.clone();
                    // The master may drop any buffered update.
                    if status.uuid().first().is_none_or(|it| it % 3 != 0) {
                        self.buffered_updates
                            .entry(id)
                            .or_default()
                            .push((it.after, status));
                    }
                }
                Some(agent_message::Kind::CommandsDone(it)) => {
                    self.unconfirmed_commands
                        .retain(|command| command.sequence > it.up_to);
                }
                _ => {}
            }
        }
    }

    fn recover_and_register(&mut self) {
        let containers = self.containers.iter().map(|(id, it)| {
            let state = match it {
                ContainerState::Launched => RecoveredState::Launching,
                ContainerState::Running => RecoveredState::Running(started()),
                ContainerState::Exited(success) => RecoveredState::Terminated(exited(*success)),
            };
            (id.clone(), state)
        });
        let containers = containers.collect();
        self.process_input(AgentInput::Recovered { containers });
        self.connect();
    }

    fn connect(&mut self) {
        self.buffered_updates.clear();
        self.process_input(AgentInput::LinkUp {
            link: LinkId(1),
            term: 1,
        });
        self.send_from_master(master_message::Kind::Registered(link::Registered {
            agent_id: "S0".into(),
            ..Default::default()
        }));
        for command in self.unconfirmed_commands.clone() {
            self.send_from_master(master_message::Kind::Command(command));
        }
    }

    fn send_from_master(&mut self, kind: master_message::Kind) {
        let message = link::MasterMessage {
            fence: Some(link::Fence {
                cluster_id: "c".into(),
                incarnation: 1,
                term: 1,
            }),
            kind: Some(kind),
        };
        self.process_input(AgentInput::Master {
            link: LinkId(1),
            message: Box::new(message),
        });
    }

    fn send_command(&mut self, kind: log::command::Kind) {
        self.sequence += 1;
        let command = log::Command {
            sequence: self.sequence,
            kind: Some(kind),
        };
        self.unconfirmed_commands.push(command.clone());
        self.send_from_master(master_message::Kind::Command(command));
    }

    fn task_id_at(&self, index: usize) -> Option<String> {
        self.launched_tasks
            .get(index % self.launched_tasks.len().max(1))
            .cloned()
    }

    fn apply_event(&mut self, event: TestEvent) {
        match event {
            TestEvent::Run => {
                let id = format!("t{}", self.launched_tasks.len());
                self.launched_tasks.push(id.clone());
                self.send_command(log::command::Kind::RunTask(log::RunTask {
                    framework_id: "f".into(),
                    task_id: id.clone(),
                    container_id: format!("c-{id}"),
                    framework_info_payload: wire::FrameworkInfo::default().encode_to_vec().into(),
                    ..Default::default()
                }));
            }
            TestEvent::Kill(index) => {
                // The master does not kill a task that it knows is terminal.
                if let Some(id) = self.task_id_at(index).filter(|id| !self.is_terminal(id)) {
                    self.kills.insert(id.clone());
                    self.send_command(log::command::Kind::Kill(log::Kill {
                        framework_id: "f".into(),
                        task_id: id,
                        ..Default::default()
                    }));
                }
            }
            TestEvent::Start(index) => {
                if let Some(name) = self.task_id_at(index).map(|id| format!("c-{id}"))
                    && self.containers.get(&name) == Some(&ContainerState::Launched)
                {
                    self.containers
                        .insert(name.clone(), ContainerState::Running);
                    self.send_container_event(name, started());
                }
            }
            TestEvent::Exit(index, success) => {
                if let Some(name) = self.task_id_at(index).map(|id| format!("c-{id}")) {
                    match self.containers.get(&name) {
                        Some(ContainerState::Running) => {
                            self.containers
                                .insert(name.clone(), ContainerState::Exited(success));
                            self.actual_outcomes.insert(name.clone(), success);
                            self.send_container_event(name, exited(success));
                        }
                        Some(ContainerState::Exited(success)) => {
                            let event = exited(*success);
                            self.send_container_event(name, event);
                        }
                        _ => {}
                    }
                }
            }
            TestEvent::Acknowledge(index) => {
                if let Some(id) = self.task_id_at(index) {
                    self.acknowledge(&id);
                }
            }
            TestEvent::Wait(seconds) => {
                self.now += seconds * 1_000_000_000;
                self.process_input(AgentInput::Tick);
            }
            TestEvent::BreakLink => {
                self.process_input(AgentInput::LinkDown { link: LinkId(1) });
                self.connect();
            }
            TestEvent::Crash(before_sync) => {
                if before_sync {
                    // The disk request is never executed, so the outputs that depend on it are
                    // never sent.
                    self.now += 1_000_000_000;
                    for input in [
                        checkpoint_barrier::BarrierInput::Machine(AgentInput::Tick),
                        checkpoint_barrier::BarrierInput::Flush,
                    ] {
                        let output = self.step(input);
                        self.deliver(output.outgoing);
                    }
                }
                self.restarts += 1;
                let records = std::mem::take(&mut self.disk);
                let (barrier, compacted) =
                    recover_agent(records.clone(), self.now, self.restarts << 32);
                self.barrier = barrier;
                self.disk = if compacted.is_empty() {
                    records
                } else {
                    compacted
                };
                self.recover_and_register();
            }
            TestEvent::DiskFull(full) => self.disk_full = full,
        }
    }

    fn send_container_event(&mut self, container_id: String, event: ContainerEvent) {
        self.process_input(AgentInput::Container {
            container_id,
            event,
        });
    }

    fn acknowledge(&mut self, id: &str) {
        let Some(status) = self.unacknowledged.remove(id) else {
            return;
        };
        let uuid = status.uuid.clone().expect("update has a UUID");
        // Ignore duplicates, which occur when an acknowledgement is lost or a retry overtakes it.
        if self.acknowledged.insert(uuid.to_vec()) {
            self.history
                .entry(id.to_owned())
                .or_default()
                .push(status.state());
        }
        let buffered = self.buffered_updates.remove(id).unwrap_or_default();
        let mut buffered = buffered.into_iter().skip_while(|(after, _)| *after != uuid);
        let next = buffered.next().map(|(_, status)| status);
        let next_uuid = next.as_ref().and_then(|it| it.uuid.clone());
        if let Some(next) = next {
            self.unacknowledged.insert(id.to_owned(), next);
            self.buffered_updates
                .insert(id.to_owned(), buffered.collect());
        }
        self.send_from_master(master_message::Kind::AcknowledgeUpdate(
            link::AcknowledgeUpdate {
                framework_id: "f".into(),
                task_id: id.to_owned(),
                uuid,
                next: next_uuid.unwrap_or_default(),
            },
        ));
    }

    fn is_terminal(&self, id: &str) -> bool {
        let last = self.history.get(id).and_then(|it| it.last());
        last.is_some_and(|it| tepui_agent_machine::model::task::is_terminal(*it))
    }

    /// Runs all remaining tasks to completion and acknowledges all updates.
    fn run_to_completion(&mut self) {
        self.disk_full = false;
        for _ in 0..20 {
            for index in 0..self.launched_tasks.len() {
                self.apply_event(TestEvent::Start(index));
                self.apply_event(TestEvent::Exit(index, true));
                self.apply_event(TestEvent::Acknowledge(index));
            }
            self.apply_event(TestEvent::Wait(700));
        }
    }
}

/// Recovers an agent. Returns its barrier, and the records to replace the log with, if any.
fn recover_agent(
    disk: Vec<link::Record>,
    now: u64,
    seed: u64,
) -> (CheckpointBarrier, Vec<link::Record>) {
    let wall = WallTime(now as f64 / 1e9);
    let (machine, output) = Machine::recover(disk, options(), Instant(now), wall, seed)
        .expect("recovery with unchanged options succeeds");
    CheckpointBarrier::new(machine, output, 1000)
}

fn started() -> ContainerEvent {
    ContainerEvent::Started {
        pid: 1,
        ip_addresses: Vec::new(),
        data: None,
        labels: Vec::new(),
    }
}

fn exited(success: bool) -> ContainerEvent {
    ContainerEvent::Exited(ContainerExit {
        success,
        status: i32::from(!success) << 8,
        killed: false,
        limit: None,
        message: String::new(),
        last_output: Vec::new(),
        labels: None,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn status_updates_are_never_lost_duplicated_or_spurious(
        events in prop::collection::vec(event_strategy(), 1..80),
    ) {
        let mut cluster = TestCluster::new();
        for event in events {
            cluster.apply_event(event);
        }
        cluster.run_to_completion();
        for id in &cluster.launched_tasks {
            let history = cluster.history.get(id).cloned().unwrap_or_default();
            let last = history.last().copied();
            let terminal = |it: &TaskState| tepui_agent_machine::model::task::is_terminal(*it);
            prop_assert!(last.as_ref().is_some_and(terminal), "{id} is not terminal: {history:?}");
            let ends = history.iter().filter(|it| terminal(it)).count();
            prop_assert_eq!(ends, 1, "{}: {:?}", id, history);
            // TASK_STARTING, TASK_RUNNING and the terminal state each occur once, in this order.
            let before: Vec<TaskState> = history[..history.len() - 1].to_vec();
            let whole = [TaskState::TaskStarting, TaskState::TaskRunning];
            prop_assert!(
                before.is_empty() || before == whole,
                "{}: {:?}", id, history
            );
            // The terminal state of a task that was not killed matches its container's outcome.
            if !cluster.kills.contains(id) {
                let expected = match cluster.actual_outcomes.get(&format!("c-{id}")) {
                    Some(true) => TaskState::TaskFinished,
                    Some(false) => TaskState::TaskFailed,
                    // The task was rejected because the disk was full.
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
        prop_assert!(cluster.containers.is_empty(), "leaked containers: {:?}", cluster.containers);
    }
}
