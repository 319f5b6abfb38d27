//! An agent: the machine of production over a checkpoint log on a faulty disk, links to masters,
//! and simulated containers.
//!
//! The gate is that of production, too: what stands here is its disk and the world around it.

mod executors;
mod links;

use crate::{
    clock::{Clock, MILLI, SECOND},
    containers::{Coming, Containers, Turn},
    core::{Core, Event as WorldEvent},
    network::{Conn, End, Frame, Host},
    trace::note,
    workload::RACKS,
};
use bytes::Bytes;
use executors::Executors;
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use tepui_agent_machine::{
    Machine, Options,
    checkpoint_barrier::{self, Gate, Order},
    input::{Input, Intervals, LinkId},
    model::{link, resources::Resources, time::Instant, wire},
    output::{Leave, ProcessCommand, VolumeCommand},
};

/// What an agent has; see [`RESOURCES`].
pub const CPUS: i64 = 8;
/// Megabytes of memory of an agent.
pub const MEM: i64 = 8192;
/// Megabytes of disk of an agent.
pub const DISK: i64 = 20_000;
/// The same as the flag says it.
pub const RESOURCES: &str = "cpus:8;mem:8192;disk:20000;ports:[31000-31019]";

/// First and longest wait between two tries to reach a master.
const FIRST_BACKOFF: u64 = 100 * MILLI;
const LAST_BACKOFF: u64 = 5 * SECOND;
/// A master has this long to take a link.
const CONNECT: u64 = 5 * SECOND;
/// Between two questions whether a quiet link is still there; a third of what production has.
const KEEP_ALIVE: u64 = 7 * SECOND;
/// ... and this long to say whether it leads.
const UNINVITED: u64 = SECOND;

/// What happens inside an agent.
#[derive(Debug)]
pub enum Event {
    /// It starts.
    Start,
    /// The containers of an earlier life have been looked for.
    Recover,
    /// The machine's deadline, of this generation.
    Wake(u64),
    /// The disk has finished what it was asked for last.
    Disk,
    /// A link to this master is tried, of this try.
    Try(usize, u64),
    /// A link that is being opened has had its time.
    Impatient(Conn),
    /// A master that has taken a link says nothing of itself.
    Uninvited(Conn),
    /// Is the other end of a link still there?
    KeepAlive(Conn),
    /// A container has a turn, in this boot of the machine.
    Container(u64, String, Turn),
}

impl Event {
    /// For the trace.
    pub fn kind(&self) -> u64 {
        match self {
            Event::Start => 1,
            Event::Recover => 2,
            Event::Wake(generation) => 3 ^ generation << 4,
            Event::Disk => 4,
            Event::Try(master, number) => 5 ^ (*master as u64) << 4 ^ number << 8,
            Event::Impatient(conn) => 6 ^ conn.0 << 4,
            Event::Container(boot, id, turn) => {
                7 ^ boot << 4 ^ crate::trace::bytes_hash(id.as_bytes()) ^ (*turn as u64) << 8
            }
            Event::Uninvited(conn) => 9 ^ conn.0 << 4,
            Event::KeepAlive(conn) => 10 ^ conn.0 << 4,
        }
    }
}

/// How far the way to one master is open.
#[derive(Debug)]
struct Way {
    conn: Option<Conn>,
    open: bool,
    /// The master has said something.
    said: bool,
    /// When anything last came on the link.
    heard_at: u64,
    /// While the master leads: the machine's name for the link, and the term.
    session: Option<(LinkId, u64)>,
    backoff: u64,
    tries: u64,
    /// The machine said how long: news does not make it shorter.
    told_to_wait: bool,
}

#[derive(Debug)]
struct Process {
    gate: Gate,
    ways: Vec<Way>,
    masters: BTreeMap<Conn, usize>,
    links: BTreeMap<LinkId, Conn>,
    made: u64,
    /// Not taken yet, oldest first.
    waiting: VecDeque<Input>,
    /// Inputs are being taken: what they lead to waits for its turn.
    busy: bool,
    /// What the disk is at.
    order: Option<Order>,
    /// The deadline that it will be woken for, the newest of so many.
    wakes_at: Option<Instant>,
    generation: u64,
    stopped: bool,
}

/// The room that an agent keeps for the last words on a full disk.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reserve {
    Gone,
    /// Nothing was written since it is there: what is written next may have been said before.
    Fresh,
    Kept,
}

/// An agent with its machine.
#[derive(Debug)]
pub struct Agent {
    /// Its number.
    pub number: usize,
    /// Of its processes; rises.
    pub life: u64,
    /// Boots of the machine.
    pub boot: u64,
    /// Its clock.
    pub clock: Clock,
    /// Nothing can be written but into the room that the reserve had.
    pub full: bool,
    /// Records that still fit into that.
    room: usize,
    reserve: Reserve,
    /// Its containers.
    pub containers: Containers,
    // Durable records, encoded.
    records: Vec<Bytes>,
    /// How many there were when they were written anew.
    shortest: usize,
    executors: Executors,
    process: Option<Process>,
}

impl Agent {
    /// An agent that was never started.
    pub fn new(core: &mut Core, number: usize) -> Agent {
        let drift = core.shape.drift;
        let span = 2 * drift.unsigned_abs();
        let drift = core.random.below(span + 1) as i64 - drift;
        let local = core.random.below(1000 * SECOND);
        Agent {
            number,
            life: 0,
            boot: 0,
            clock: Clock::new(core.now, local, drift),
            full: false,
            room: 0,
            reserve: Reserve::Gone,
            containers: Containers::default(),
            records: Vec::new(),
            shortest: 0,
            executors: Executors::default(),
            process: None,
        }
    }

    fn host(&self) -> Host {
        Host::Agent(self.number)
    }

    /// Whether its process runs.
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The id that a master gave it; empty when none did.
    pub fn id(&self) -> String {
        let process = self.process.as_ref();
        process.map_or_else(String::new, |it| it.gate.machine().view().agent_id)
    }

    /// Totals of resources as the agent has them on its disk.
    pub fn total(&self) -> Vec<wire::Resource> {
        let process = self.process.as_ref();
        process.map_or_else(Vec::new, |it| it.gate.machine().view().total)
    }

    /// Whether it runs nothing because it is to be emptied.
    pub fn drains(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|it| it.gate.machine().view().drain.is_some())
    }

    /// What it has on its disk and waits to be told that it was heard, in words.
    pub fn waits_for(&self) -> Option<String> {
        use link::record::Kind;
        let machine = self.process.as_ref()?.gate.machine();
        machine.snapshot().into_iter().find_map(|it| match it.kind {
            Some(Kind::AppendUpdate(it)) => Some(format!("an update of task {}", it.task_id)),
            Some(Kind::Operation(it)) => {
                Some(format!("the end of operation {}", it.operation_uuid))
            }
            _ => None,
        })
    }

    /// Whether it has kept room for its last words.
    pub fn has_reserve(&self) -> bool {
        self.reserve != Reserve::Gone
    }

    /// Starts the process in a while.
    pub fn start_after(&mut self, core: &mut Core, delay: u64) {
        self.later(core, delay, Event::Start);
    }

    fn later(&self, core: &mut Core, delay: u64, event: Event) {
        core.after(delay, WorldEvent::Agent(self.number, self.life, event));
    }

    /// Says what no agent should, on every link to a leader.
    pub fn talk_nonsense(&mut self, core: &mut Core) {
        use link::agent_message::Kind;
        let Some(process) = &self.process else { return };
        let uuid: Bytes = core.random.next().to_le_bytes().repeat(2).into();
        let framework_id = "no framework".to_owned();
        let status = wire::TaskStatus {
            task_id: wire::TaskId {
                value: "no task".to_owned(),
            },
            state: core.random.below(20) as i32,
            uuid: Some(uuid.clone()),
            ..wire::TaskStatus::default()
        };
        let kinds = [
            Kind::CommandsDone(link::CommandsDone { up_to: u64::MAX }),
            Kind::CommandsDone(link::CommandsDone { up_to: 0 }),
            Kind::TaskUpdate(link::TaskUpdate {
                framework_id: framework_id.clone(),
                status_payload: status.encode_to_vec().into(),
                latest_state: 99,
            }),
            Kind::TaskUpdate(link::TaskUpdate {
                framework_id: framework_id.clone(),
                status_payload: uuid.clone(),
                latest_state: 1,
            }),
            Kind::OperationUpdate(link::OperationUpdate {
                framework_id: framework_id.clone(),
                operation_uuid: "no operation".to_owned(),
                status_payload: uuid.clone(),
                latest_state: 1,
            }),
            Kind::ExecutorExited(link::ExecutorExited {
                framework_id: framework_id.clone(),
                executor_id: String::new(),
                status: -1,
                container_id: String::new(),
            }),
            Kind::ExecutorMessage(link::ExecutorMessage {
                framework_id,
                executor_id: String::new(),
                data: uuid,
            }),
            Kind::Pong(link::Pong { connected: false }),
            Kind::Attach(link::Attach::default()),
            Kind::Register(Box::default()),
        ];
        let conns: Vec<Conn> = process.links.values().copied().collect();
        for conn in conns {
            for kind in kinds.clone() {
                let message = link::AgentMessage { kind: Some(kind) };
                let frame = Frame::FromAgent(message.encode_to_vec().into());
                core.send(conn, End::Server, frame);
            }
        }
    }

    /// The process dies. What it was writing may be on the disk or not.
    pub fn crash(&mut self, core: &mut Core) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.life += 1;
        if let Some(order) = process.order
            && core.random.chance(500)
        {
            let _ = self.obey_disk(core, order);
        }
        note!(core, self.host(), "crashes");
        core.resume(self.host());
        // Whoever starts it again wakes its machine.
        self.clock.sleep(core.now, false);
        core.hang_up(self.host());
    }

    /// The machine is booted: the containers are dead, the disk is as it was.
    pub fn reboot(&mut self, core: &mut Core) {
        self.crash(core);
        self.boot += 1;
        core.checkers.tasks.rebooted(self.number);
        self.containers.die(core, self.number);
    }

    /// Somebody removes the containers while no agent looks after them.
    pub fn prune(&mut self, core: &mut Core) {
        self.crash(core);
        core.checkers.tasks.rebooted(self.number);
        for (_, it) in self.containers.iter() {
            if !core.checkers.updates.has_begun(self.number, &it.task) {
                core.checkers.lives.forget(&it.task);
            }
        }
        self.containers.die(core, self.number);
    }

    /// Everything that it had is deleted.
    pub fn wipe(&mut self, core: &mut Core) {
        self.reboot(core);
        self.records.clear();
        self.room = 0;
        self.reserve = Reserve::Gone;
        self.executors = Executors::default();
        core.checkers.commands.wiped(self.number);
        core.checkers.tasks.wiped(self.number);
        core.checkers.volumes.wiped(self.number);
    }

    fn append(&mut self, core: &mut Core, records: &[link::Record]) {
        for record in records {
            core.checkers.recorded(self.number, record);
            let verdict = core.checkers.commands.recorded(self.number, record);
            core.judge("commands", verdict);
            let bytes = Bytes::from(record.encode_to_vec());
            core.trace.bytes(&bytes);
            self.records.push(bytes);
        }
    }

    fn start(&mut self, core: &mut Core) {
        if self.process.is_some() {
            return;
        }
        let read = |it: &Bytes| link::Record::decode(it.clone());
        let records = self.records.iter().map(read).collect::<Result<Vec<_>, _>>();
        let records = match records {
            Ok(it) => it,
            Err(error) => return core.violate("wire", format!("a checkpoint: {error}")),
        };
        let (retry_min, retry_max) = core.shape.timing.retry;
        let span = core::time::Duration::from_nanos;
        let resources = Resources::parse(RESOURCES, "*").unwrap_or_default();
        let options = Options {
            info: wire::AgentInfo {
                hostname: format!("host{}", self.number),
                port: Some(5051),
                resources: resources.to_wire(),
                attributes: vec![wire::Attribute {
                    name: "rack".to_owned(),
                    r#type: wire::value::Type::Text as i32,
                    text: Some(wire::value::Text {
                        value: (self.number % RACKS).to_string(),
                    }),
                    ..wire::Attribute::default()
                }],
                ..wire::AgentInfo::default()
            },
            address: format!("10.1.{}.{}:5051", self.number / 250, self.number % 250 + 1),
            version: "0.1.0".to_owned(),
            capabilities: [
                "MULTI_ROLE",
                "HIERARCHICAL_ROLE",
                "RESERVATION_REFINEMENT",
                "RESOURCE_PROVIDER",
                "RESIZE_VOLUME",
                "AGENT_OPERATION_FEEDBACK",
                // What stands for the containerizer runs them; see `Executors`.
                "TEPUI_CUSTOM_EXECUTOR",
            ]
            .map(str::to_owned)
            .to_vec(),
            boot_id: format!("boot{}", self.boot),
            pid: 1,
            intervals: Intervals {
                retry_min: span(retry_min),
                retry_max: span(retry_max),
                registration_backoff: span(SECOND / 2),
                registration_backoff_max: span(10 * SECOND),
                ..Intervals::default()
            },
            measured: Vec::new(),
            reconfiguration_additive: false,
        };
        let (now, wall) = (self.clock.now(core.now), self.clock.wall(core.now));
        let seed = core.random.next();
        let (machine, birth) = match Machine::birth(records, options, now, wall, seed) {
            Ok(it) => it,
            Err(text) => return core.violate("start", format!("{}: {text}", self.host())),
        };
        let said = birth.records.clone();
        let (gate, anew) = Gate::new(machine, birth, core.shape.limits.held);
        if !anew.is_empty() {
            if self.full {
                note!(core, self.host(), "cannot start: its disk is full");
                return self.start_after(core, 3 * SECOND);
            }
            for record in &said {
                core.checkers.recorded(self.number, record);
            }
            self.rewrite(&anew);
        }
        note!(core, self.host(), "starts");
        let way = || Way {
            conn: None,
            open: false,
            said: false,
            heard_at: 0,
            session: None,
            backoff: FIRST_BACKOFF,
            tries: 0,
            told_to_wait: false,
        };
        self.process = Some(Process {
            gate,
            ways: (0..core.shape.masters).map(|_| way()).collect(),
            masters: BTreeMap::new(),
            links: BTreeMap::new(),
            made: 0,
            waiting: VecDeque::new(),
            busy: false,
            order: None,
            wakes_at: None,
            generation: 0,
            stopped: false,
        });
        self.turn(core, None);
        let delay = core.random.between(MILLI, SECOND / 2);
        self.later(core, delay, Event::Recover);
    }

    /// Something happens inside, in the life in which it was begun.
    pub fn handle(&mut self, core: &mut Core, event: Event) {
        match event {
            Event::Start => self.start(core),
            // Containers live without the agent.
            Event::Container(boot, id, turn) => {
                if boot == self.boot {
                    let (event, coming) = self.containers.turn(core, self.number, &id, turn);
                    for it in coming {
                        self.expect(core, it);
                    }
                    if let Some(event) = event {
                        let container_id = id;
                        self.input(
                            core,
                            Input::Container {
                                container_id,
                                event,
                            },
                        );
                    }
                }
            }
            _ if self.process.is_none() => {}
            Event::Recover => self.recover(core),
            Event::Wake(generation) => {
                let newest = self.process.as_mut();
                if let Some(process) = newest.filter(|it| it.generation == generation) {
                    process.wakes_at = None;
                    self.input(core, Input::Tick);
                }
            }
            Event::Disk => {
                let order = self.process.as_mut().and_then(|it| it.order.take());
                if let Some(order) = order {
                    let answer = self.obey_disk(core, order);
                    self.turn(core, Some(answer));
                }
            }
            Event::Try(master, number) => self.try_master(core, master, number),
            Event::Impatient(conn) => self.impatient(core, conn),
            Event::Uninvited(conn) => self.uninvited(core, conn),
            Event::KeepAlive(conn) => self.keep_alive(core, conn),
        }
    }

    fn expect(&self, core: &mut Core, coming: Coming) {
        let event = Event::Container(self.boot, coming.id, coming.turn);
        let life = match coming.by_agent {
            true => self.life,
            // In every life of the agent.
            false => ANY_LIFE,
        };
        core.after(coming.after, WorldEvent::Agent(self.number, life, event));
    }

    fn recover(&mut self, core: &mut Core) {
        let Some(process) = &self.process else { return };
        let expected = process.gate.machine().expected_containers();
        let containers = self.containers.recover(core, self.number, &expected);
        self.input(core, Input::Recovered { containers });
        for master in 0..core.shape.masters {
            let delay = core.random.below(FIRST_BACKOFF);
            self.later(core, delay, Event::Try(master, 0));
        }
    }

    // ------------------------------------------------------------ the loop

    fn input(&mut self, core: &mut Core, input: Input) {
        if let Some(process) = &mut self.process {
            process.waiting.push_back(input);
            self.turn(core, None);
        }
    }

    /// Hands to the gate what the disk answers and all inputs that wait, until nothing does. What
    /// comes of them meanwhile waits for its turn.
    fn turn(&mut self, core: &mut Core, answer: Option<checkpoint_barrier::Input>) {
        let idle = |it: &mut Process| !std::mem::replace(&mut it.busy, true);
        if !self.process.as_mut().is_some_and(idle) {
            return;
        }
        if let Some(answer) = answer {
            self.step(core, answer);
            self.tell_executors(core);
        }
        loop {
            while let Some(input) = self.next_input() {
                self.hear(core, input);
            }
            self.step(core, checkpoint_barrier::Input::Flush);
            let Some(process) = &mut self.process else {
                return;
            };
            if process.waiting.is_empty() || process.gate.is_full() {
                break;
            }
        }
        self.wake_later(core);
    }

    fn next_input(&mut self) -> Option<Input> {
        let process = self.process.as_mut()?;
        match process.gate.is_full() {
            true => None,
            false => process.waiting.pop_front(),
        }
    }

    fn wake_later(&mut self, core: &mut Core) {
        let Some(process) = &mut self.process else {
            return;
        };
        process.busy = false;
        let at = process.gate.next_deadline();
        if at == process.wakes_at {
            return;
        }
        process.wakes_at = at;
        process.generation += 1;
        if let Some(at) = at {
            let due = self.clock.true_time(core.now, at).max(core.now + 1_000);
            let event = Event::Wake(process.generation);
            core.at(due, WorldEvent::Agent(self.number, self.life, event));
        }
    }

    /// An input for the machine. One of a leader of before must change nothing.
    fn hear(&mut self, core: &mut Core, input: Input) {
        let of = self.number;
        let known = |it: &Agent| it.process.as_ref().map(|it| it.gate.machine().snapshot());
        let old = match &input {
            Input::Master { message, .. } => core.checkers.fences.is_old(of, &message.fence),
            _ => false,
        };
        let before = old.then(|| known(self));
        self.step(core, checkpoint_barrier::Input::Machine(input));
        if before.is_some_and(|before| before != known(self)) {
            core.violate("fences", format!("agent {of} obeys a leader of before"));
        }
        if let Some(process) = self.process.as_ref().filter(|_| core.is_sample()) {
            process.gate.machine().check_invariants();
        }
    }

    /// Steps the gate and does what it says.
    fn step(&mut self, core: &mut Core, input: checkpoint_barrier::Input) {
        let (now, wall) = (self.clock.now(core.now), self.clock.wall(core.now));
        let Some(process) = &mut self.process else {
            return;
        };
        let output = process.gate.step(now, wall, input);
        self.let_out(core, output.leave);
        let Some(order) = output.order else { return };
        if let Order::Write { volumes, .. } = &order {
            for command in volumes {
                self.obey_volume(core, command);
            }
        }
        if let Some(process) = &mut self.process {
            process.order = Some(order);
            let (low, high) = core.shape.sync;
            let delay = core.random.between(low, high);
            self.later(core, delay, Event::Disk);
        }
    }

    fn obey_volume(&self, core: &mut Core, command: &VolumeCommand) {
        let verdict = match command {
            VolumeCommand::Create(it) => core.checkers.volumes.made(self.number, &persistence(it)),
            VolumeCommand::Destroy(volume) => {
                let it = &mut core.checkers;
                it.volumes
                    .destroyed(self.number, &persistence(volume), &it.tasks)
            }
        };
        core.judge("volumes", verdict);
    }

    /// What becomes of an order.
    fn obey_disk(&mut self, core: &mut Core, order: Order) -> checkpoint_barrier::Input {
        match order {
            Order::Write { records, .. } => {
                if self.full {
                    let Some(left) = self.room.checked_sub(records.len()) else {
                        return checkpoint_barrier::Input::Refused;
                    };
                    self.room = left;
                }
                if self.reserve == Reserve::Kept && blames_disk(&records) {
                    let text = format!("agent {} has room and takes no tasks", self.number);
                    core.violate("disks", text);
                }
                if self.reserve == Reserve::Fresh {
                    self.reserve = Reserve::Kept;
                }
                self.append(core, &records);
            }
            Order::Release => {
                self.reserve = Reserve::Gone;
                self.room = core.shape.limits.reserve;
            }
            // What is there already is written over.
            Order::Reserve if self.full && self.reserve == Reserve::Gone => {
                return checkpoint_barrier::Input::Refused;
            }
            Order::Reserve => {
                self.reserve = Reserve::Fresh;
                self.room = 0;
            }
            Order::Rewrite(_) if self.full => return checkpoint_barrier::Input::Refused,
            Order::Rewrite(records) => self.rewrite(&records),
        }
        checkpoint_barrier::Input::Done {
            long: self.records.len() > core.shape.limits.records.max(2 * self.shortest),
        }
    }

    fn rewrite(&mut self, records: &[link::Record]) {
        self.records = records.iter().map(|it| it.encode_to_vec().into()).collect();
        self.shortest = records.len();
    }

    fn let_out(&mut self, core: &mut Core, leave: Leave) {
        let Some(process) = &mut self.process else {
            return;
        };
        for (link, mut message) in leave.send {
            self.executors.say(core, self.number, &mut message);
            if core.trace.is_read() {
                let text = brief(&message);
                note!(core, Host::Agent(self.number), "says {text}");
            }
            let frame = Frame::FromAgent(message.encode_to_vec().into());
            if let Some(conn) = process.links.get(&link) {
                core.send(*conn, End::Server, frame);
            }
        }
        for command in leave.containers {
            let (event, coming) = self.containers.obey(core, self.number, command);
            if let Some(coming) = coming {
                self.expect(core, coming);
            }
            if let Some((container_id, event)) = event {
                self.input(
                    core,
                    Input::Container {
                        container_id,
                        event,
                    },
                );
            }
        }
        for command in leave.process {
            match command {
                ProcessCommand::Reconnect { link, after } => {
                    let process = self.process.as_ref();
                    if let Some(conn) = process.and_then(|it| it.links.get(&link).copied()) {
                        self.close(core, conn, after.as_nanos() as u64);
                    }
                }
                ProcessCommand::FollowLeader(address) => self.follow(core, &address),
                ProcessCommand::Exit(reason) => {
                    note!(core, self.host(), "ends: {reason}");
                    core.checkers.tasks.left(self.number);
                    if let Some(process) = &mut self.process {
                        process.stopped = true;
                    }
                    // Its supervisor starts it again; it is somebody new then.
                    self.crash(core);
                    self.containers.die(core, self.number);
                    self.start_after(core, 3 * SECOND);
                    return;
                }
            }
        }
    }

    // ------------------------------------------------------------ links
}

/// Containers outlive the agent's processes.
pub const ANY_LIFE: u64 = u64::MAX;

fn persistence(resource: &wire::Resource) -> String {
    let disk = resource.disk.as_ref();
    let persistence = disk.and_then(|it| it.persistence.as_ref());
    persistence.map_or_else(String::new, |it| it.id.clone())
}

/// Whether a task is refused among these records because the disk is full.
fn blames_disk(records: &[link::Record]) -> bool {
    use link::record::Kind;
    let is_refusal = |it: &link::Record| {
        let Some(Kind::AppendUpdate(it)) = &it.kind else {
            return false;
        };
        let status = wire::TaskStatus::decode(it.status_payload.clone()).unwrap_or_default();
        status.reason() == wire::task_status::Reason::GcError
    };
    // It is refused as soon as it is known.
    let is_new = |it: &link::Record| matches!(it.kind, Some(Kind::Task(_)));
    records.iter().any(is_new) && records.iter().any(is_refusal)
}

/// A frame of an agent in a line.
fn brief(message: &link::AgentMessage) -> String {
    match &message.kind {
        Some(link::agent_message::Kind::TaskUpdate(it)) => {
            let status = wire::TaskStatus::decode(it.status_payload.clone()).unwrap_or_default();
            format!(
                "{} is {}",
                status.task_id.value,
                status.state().as_str_name()
            )
        }
        Some(link::agent_message::Kind::Register(it)) => {
            format!("Register {} with {} tasks", it.agent_id, it.tasks.len())
        }
        kind => {
            let text = format!("{kind:?}");
            text.chars().take(160).collect()
        }
    }
}
