//! A framework's scheduler: finds the leader, subscribes, answers offers in its own way,
//! acknowledges, reconciles, fails over.
//!
//! It speaks with our session or as foreign clients do; over HTTP, one call after the other, each on
//! a connection of its own, or over gRPC, on the stream of the subscription without an answer.

mod state_client;
mod third_party_client;
mod jobs;
mod offers;
mod native_client;
mod leader;
mod services;
mod updates;

use crate::{
    checkers::tasks::Answer,
    offer_strategies,
    clock::{MILLI, SECOND},
    core::{Core, Event as WorldEvent},
    network::{Conn, Frame, Host, addresses},
    random::Random,
    trace::note,
    workload::{Kind, Style},
};
use bytes::Bytes;
use third_party_client::Foreign;
use native_client::Ours;
use prost::Message as _;
use leader::Reign;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::Input;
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
use tepui_scheduler_machine::{self as machine, Acknowledge, Calls, Receipt, Settings};

/// A master has this long to answer.
const PATIENCE: u64 = 5 * SECOND;
/// Until a scheduler whose session has ended is started again.
const RESTART: u64 = 100 * MILLI;

/// What happens inside a scheduler.
#[derive(Debug)]
pub enum Event {
    /// It starts.
    Start,
    /// It tries to subscribe, of this try.
    Subscribe(u64),
    /// What it waits for on this connection has had its time.
    Impatient(Conn),
    /// Its session is due, at the time for which this was set.
    Alarm(u64),
    /// Its own clock.
    Beat,
    /// It acknowledges what it heard a while ago.
    Acknowledge(Box<call::Acknowledge>),
    /// The same of an operation.
    AcknowledgeOperation(Box<call::AcknowledgeOperationStatus>),
    /// It answers offers that it kept.
    Answer(Vec<wire::Offer>),
    /// It answers all that it has.
    AnswerAll,
    /// It reads its events again.
    ReadOn,
    /// Something of a scheduler of ours.
    Reign(leader::Event),
}

impl Event {
    /// For the trace.
    pub fn kind(&self) -> u64 {
        match self {
            Event::Start => 1,
            Event::Subscribe(number) => 2 ^ number << 4,
            Event::Impatient(conn) => 3 ^ conn.0 << 4,
            Event::Beat => 4,
            Event::Acknowledge(_) => 5,
            Event::Answer(offers) => 6 ^ (offers.len() as u64) << 4,
            Event::ReadOn => 7,
            Event::AnswerAll => 8,
            Event::AcknowledgeOperation(_) => 9,
            Event::Alarm(_) => 10,
            Event::Reign(_) => 11,
        }
    }
}

/// What a framework remembers of a task, also when its scheduler dies.
#[derive(Clone, Debug)]
pub struct Known {
    /// The agent's id.
    pub agent: String,
    /// What was heard last.
    pub state: Option<TaskState>,
    /// It wants the task to end.
    pub kill: bool,
    /// The master took note of that.
    pub kill_taken: bool,
}

/// What a framework has on a disk of its own, which never fails.
#[derive(Clone, Debug, Default)]
pub struct Store {
    /// As the master named it.
    pub id: Option<String>,
    /// Tasks that have not ended as far as is known.
    pub tasks: BTreeMap<String, Known>,
    /// Tasks made so far.
    pub made: u64,
    /// Its volumes, and what they are used for.
    pub volumes: BTreeMap<String, offer_strategies::Volume>,
}

/// What a call is about, for when its answer comes.
#[derive(Clone, Debug)]
pub(crate) enum About {
    /// Offers are answered.
    Answer {
        /// Tasks that are launched.
        tasks: Vec<String>,
        /// Offers of its own.
        offers: Vec<String>,
    },
    /// This one is to end.
    Kill(String),
    /// This is refused for long.
    Refuse(Box<wire::Offer>),
    /// What it wants offers for.
    Change(Wants),
    /// Nothing that needs an answer.
    Nothing,
}

/// For which roles a framework wants offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wants {
    roles: Vec<String>,
    /// For none of them.
    suppressed: bool,
}

/// What a scheduler hears.
#[derive(Debug)]
enum Heard {
    /// An event, with the receipt that its session wants back.
    Event(Box<machine::Event>, Option<Receipt>),
    /// What became of a call: its status, unless the answer is lost.
    Answered(About, Option<u16>),
    /// An ERROR, which is the last event of its stream.
    Error(String),
    /// The session has ended.
    Over(String),
}

/// Which life of which framework something is for.
#[derive(Clone, Copy, Debug)]
struct Me {
    number: usize,
    life: u64,
}

impl Me {
    fn host(self) -> Host {
        Host::Framework(self.number)
    }

    fn later(self, core: &mut Core, delay: u64, event: Event) {
        core.after(delay, WorldEvent::Framework(self.number, self.life, event));
    }
}

/// Reads an event.
fn read(core: &mut Core, me: Me, bytes: Bytes) -> Option<scheduler::Event> {
    match scheduler::Event::decode(bytes) {
        Ok(event) => {
            if event.r#type() != event::Type::Error {
                core.checkers.frameworks.heard(core.now, me.number);
            }
            Some(event)
        }
        Err(error) => {
            core.violate("wire", format!("an event: {error}"));
            None
        }
    }
}

/// Agents of one rack.
fn in_rack(rack: usize) -> RoleConstraints {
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
enum Client {
    Ours(Box<Ours>),
    Foreign(Box<Foreign>),
}

#[derive(Debug)]
struct Process {
    client: Client,
    reconcile_at: u64,
    /// Offers that it will answer together, in a while.
    kept: Vec<wire::Offer>,
    /// It said that it wants no offers.
    suppressed: bool,
    /// ... when it subscribed, and nothing else since.
    muted: bool,
    /// Roles that it has or may have had since it subscribed.
    roles: BTreeSet<String>,
    /// What the master took last of that.
    taken: Wants,
    /// Calls that change it and are not answered.
    changing: usize,
    /// Whether such a call was sent while events were unread, so that they may predate it.
    changed_while_slow: bool,
}

/// A framework.
#[derive(Debug)]
pub struct Framework {
    /// Its number.
    pub number: usize,
    /// Its ways.
    pub style: Style,
    /// Of its schedulers; rises.
    pub life: u64,
    /// What outlives a scheduler.
    pub store: Store,
    /// It does not read what comes.
    pub slow: bool,
    /// It wants no more.
    pub retired: bool,
    random: Random,
    /// It has our session, and is no foreign client.
    ours: bool,
    process: Option<Process>,
    /// What decides in it, if it is a scheduler of ours.
    reign: Option<Box<Reign>>,
}

impl Framework {
    /// A framework that was never there.
    pub fn new(core: &Core, number: usize, style: Style) -> Framework {
        // Nobody talks nonsense with it, or chooses among agents.
        let is_free = style.kind != Kind::Hostile && style.rack.is_none();
        let ours = style.kind.is_ours()
            || is_free && Random::new(core.shape.seed, &format!("client {number}")).chance(600);
        Framework {
            number,
            ours,
            style,
            life: 0,
            store: Store::default(),
            slow: false,
            retired: false,
            random: Random::new(core.shape.seed, &format!("framework {number}")),
            process: None,
            reign: None,
        }
    }

    fn me(&self) -> Me {
        Me {
            number: self.number,
            life: self.life,
        }
    }

    fn host(&self) -> Host {
        self.me().host()
    }

    fn later(&self, core: &mut Core, delay: u64, event: Event) {
        self.me().later(core, delay, event);
    }

    /// Whether a scheduler runs.
    pub fn is_up(&self) -> bool {
        self.process.is_some() || self.reign.is_some()
    }

    /// Whether it is subscribed.
    pub fn is_subscribed(&self) -> bool {
        self.process.as_ref().is_some_and(|it| match &it.client {
            Client::Ours(client) => client.is_subscribed(),
            Client::Foreign(client) => client.is_subscribed(),
        })
    }

    /// Calls that wait for an answer or for their turn.
    pub fn open_calls(&self) -> usize {
        self.process.as_ref().map_or(0, |it| match &it.client {
            Client::Ours(client) => client.open_calls(),
            Client::Foreign(client) => client.open_calls(),
        })
    }

    /// Starts a scheduler in a while.
    pub fn start_after(&mut self, core: &mut Core, delay: u64) {
        self.later(core, delay, Event::Start);
    }

    /// The scheduler dies.
    pub fn crash(&mut self, core: &mut Core) {
        if self.end() {
            self.life += 1;
            self.slow = false;
            note!(core, self.host(), "crashes");
            core.resume(self.host());
            core.hang_up(self.host());
        }
    }

    /// Another scheduler of the same framework subscribes while the first one is there: as a
    /// process it is the first one's successor, and the first one is forgotten here.
    pub fn take_over(&mut self, core: &mut Core) {
        if self.end() {
            self.life += 1;
            self.slow = false;
            note!(core, self.host(), "is taken over");
            self.start_after(core, MILLI);
        }
    }

    /// Answers whether there was anything.
    fn end(&mut self) -> bool {
        let (session, reign) = (self.process.take(), self.reign.take());
        session.is_some() || reign.is_some()
    }

    fn start(&mut self, core: &mut Core) {
        if self.is_up() || self.retired {
            return;
        }
        self.slow = false;
        if self.style.kind.is_ours() {
            return self.stand(core);
        }
        let target = self.random.index(core.shape.masters);
        let inside = self.style.inside;
        let wants = self.draw_wants();
        let client = match self.ours {
            true => {
                let info = self.info(wants.roles.clone());
                self.session(core, target, info, &wants).map(Client::Ours)
            }
            false => Some(Client::Foreign(Box::new(Foreign::new(target, inside)))),
        };
        let Some(client) = client else {
            core.violate("frameworks", "no session can be made".to_owned());
            return;
        };
        self.begin(core, client, wants);
    }

    fn begin(&mut self, core: &mut Core, client: Client, wants: Wants) {
        self.process = Some(Process {
            client,
            reconcile_at: 0,
            kept: Vec::new(),
            suppressed: wants.suppressed,
            muted: wants.suppressed,
            roles: wants.roles.iter().cloned().collect(),
            taken: wants,
            changing: 0,
            changed_while_slow: false,
        });
        match self.ours {
            true => self.later(core, 0, Event::Alarm(u64::MAX)),
            false => self.subscribe(core, 0),
        }
        self.later(core, SECOND / 2, Event::Beat);
    }

    /// A session of ours that asks `first` first.
    fn session(
        &mut self,
        core: &Core,
        first: usize,
        framework: wire::FrameworkInfo,
        wants: &Wants,
    ) -> Option<Box<Ours>> {
        let suppressed_roles = match wants.suppressed {
            true => wants.roles.clone(),
            false => Vec::new(),
        };
        // Our schedulers acknowledge what is stored, and ask for what they do not know.
        let has_machine = self.style.kind.is_ours();
        let settings = Settings {
            masters: addresses(core.shape.masters, first),
            framework,
            suppressed_roles,
            calls: match self.style.inside {
                true => Calls::Streamed,
                false => Calls::Answered,
            },
            acknowledge: match self.style.slow_ack == 0 && !has_machine {
                true => Acknowledge::Automatic,
                false => Acknowledge::Explicit,
            },
            reconcile: !has_machine,
            patience: Duration::from_nanos(PATIENCE),
        };
        Ours::new(settings, self.random.next()).map(Box::new)
    }

    /// Something happens inside, in the life in which it was begun.
    pub fn handle(&mut self, core: &mut Core, event: Event) {
        let event = match event {
            Event::Start => return self.start(core),
            Event::Reign(event) => {
                self.work(core, event);
                return self.listen(core);
            }
            event => event,
        };
        if let Event::ReadOn = event {
            // One of ours may have no session yet.
            self.slow = false;
        }
        let me = self.me();
        let Some(process) = &mut self.process else {
            return;
        };
        match event {
            Event::Start | Event::Reign(_) => {}
            Event::Subscribe(number) => self.subscribe(core, number),
            Event::Impatient(conn) => {
                if let Client::Foreign(client) = &mut process.client {
                    client.impatient(core, me, &mut self.random, conn);
                }
            }
            Event::Alarm(due) => {
                if let Client::Ours(client) = &mut process.client {
                    client.alarm(core, me, due);
                }
            }
            Event::Beat => self.beat(core),
            Event::Acknowledge(it) => self.acknowledge(core, *it),
            Event::AcknowledgeOperation(it) => self.acknowledge_operation(core, *it),
            Event::Answer(offers) => self.answer_offers(core, offers),
            Event::AnswerAll => self.answer_roughly(core),
            Event::ReadOn => {
                if let Client::Foreign(client) = &mut process.client {
                    for (conn, frame) in client.unread() {
                        self.frame(core, conn, frame);
                    }
                }
            }
        }
        self.listen(core);
    }

    // ------------------------------------------------------------ the subscription

    fn info(&self, roles: Vec<String>) -> wire::FrameworkInfo {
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
            failover_timeout: Some(self.style.failover as f64),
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
        match self.style.kind == Kind::Rough && self.random.chance(500) {
            true => vec![format!("{first}/more"), first],
            false => vec![first],
        }
    }

    fn draw_wants(&mut self) -> Wants {
        Wants {
            roles: self.draw_roles(),
            suppressed: self.style.kind == Kind::Rough && self.random.chance(200),
        }
    }

    /// A foreign client may say something else each time.
    fn subscribe(&mut self, core: &mut Core, number: u64) {
        let wants = self.draw_wants();
        let (me, info) = (self.me(), self.info(wants.roles.clone()));
        let Some(process) = &mut self.process else {
            return;
        };
        let Client::Foreign(client) = &mut process.client else {
            return;
        };
        if !client.is_due(number) {
            return;
        }
        process.roles = wants.roles.iter().cloned().collect();
        (process.muted, process.suppressed) = (wants.suppressed, wants.suppressed);
        let suppressed_roles = match wants.suppressed {
            true => wants.roles,
            false => Vec::new(),
        };
        let mut call = machine::call::subscribe(info, suppressed_roles);
        if let (Some(subscribe), Some(rack)) = (&mut call.subscribe, self.style.rack) {
            let roles = subscribe.framework_info.roles.iter();
            subscribe.offer_constraints = Some(scheduler::OfferConstraints {
                role_constraints: roles.map(|it| (it.clone(), in_rack(rack))).collect(),
            });
        }
        client.subscribe(core, me, &call);
    }

    // ------------------------------------------------------------ calls

    /// Sends a call, now or when those before it are answered.
    pub(crate) fn call(&mut self, core: &mut Core, mut call: scheduler::Call, about: About) {
        let Some(id) = self.store.id.clone() else {
            return;
        };
        call.framework_id = Some(wire::FrameworkId { value: id });
        let me = self.me();
        match self.process.as_mut().map(|it| &mut it.client) {
            Some(Client::Ours(client)) => client.call(core, me, call, about),
            Some(Client::Foreign(client)) => client.call(core, me, &call, about),
            None => {}
        }
    }

    fn answered(&mut self, core: &mut Core, about: About, status: Option<u16>) {
        let taken = status.is_some_and(|it| it < 300);
        match about {
            About::Answer { tasks, offers } => {
                if taken {
                    core.checkers.offers.taken(offers);
                }
                let answer = match status {
                    None => Answer::None,
                    Some(_) if taken => Answer::Accepted,
                    Some(_) => Answer::Refused,
                };
                for task in tasks {
                    core.checkers.tasks.answer(&task, answer);
                    if answer == Answer::Refused {
                        self.store.tasks.remove(&task);
                    }
                }
            }
            About::Kill(task) if taken => {
                // One that is away was not told.
                let is_there =
                    |it: &&mut Known| it.kill && it.state != Some(TaskState::TaskUnreachable);
                if let Some(known) = self.store.tasks.get_mut(&task).filter(is_there) {
                    known.kill_taken = true;
                    core.checkers.tasks.kill_taken(&task);
                }
            }
            About::Refuse(offer) if taken => {
                core.checkers
                    .frameworks
                    .refused(core.now, self.number, &offer);
            }
            About::Change(wants) => {
                if let Some(process) = &mut self.process {
                    process.changing = process.changing.saturating_sub(1);
                    match taken {
                        true if wants.roles.is_empty() => {
                            process.taken.suppressed = wants.suppressed;
                        }
                        true => process.taken = wants,
                        // It tries again.
                        false => process.suppressed = process.taken.suppressed,
                    }
                }
            }
            About::Kill(_) | About::Refuse(_) | About::Nothing => {}
        }
    }

    // ------------------------------------------------------------ its own clock

    fn beat(&mut self, core: &mut Core) {
        if self.reign.is_some() {
            return;
        }
        let wait = self.random.between(SECOND / 2, SECOND);
        self.later(core, wait, Event::Beat);
        let silence = 5 * core.shape.timing.heartbeat;
        let me = self.me();
        if let Some(Client::Foreign(client)) = self.process.as_mut().map(|it| &mut it.client)
            && !self.slow
        {
            client.listen_for(core, me, &mut self.random, silence);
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
        self.kill_some(core);
        if self.style.kind == Kind::Hostile && !core.quiet {
            let call = offer_strategies::nonsense(&mut self.random, &self.store);
            self.call(core, call, About::Nothing);
        }
        if self.style.kind == Kind::Rough {
            self.change_its_mind(core);
        }
    }

    /// It wants no offers for a while, or some again.
    fn change_its_mind(&mut self, core: &mut Core) {
        let Some(process) = &mut self.process else {
            return;
        };
        if !core.quiet && self.random.chance(50) {
            self.change_roles(core);
            return;
        }
        let changes = match process.suppressed {
            true => self.random.chance(400),
            false => !core.quiet && self.random.chance(100),
        };
        if !changes {
            return;
        }
        let call = match process.suppressed {
            true => machine::call::revive(Vec::new()),
            false => machine::call::suppress(Vec::new()),
        };
        let wants = Wants {
            // Unchanged. An UPDATE_FRAMEWORK that is still queued may replace them before this call.
            roles: Vec::new(),
            suppressed: !process.suppressed,
        };
        note!(core, self.host(), "sends {}", call.r#type().as_str_name());
        self.change(core, call, wants);
    }

    fn change(&mut self, core: &mut Core, call: scheduler::Call, wants: Wants) {
        if let Some(process) = &mut self.process {
            process.roles.extend(wants.roles.iter().cloned());
            (process.muted, process.suppressed) = (false, wants.suppressed);
            process.changing += 1;
            process.changed_while_slow |= self.slow;
        }
        self.call(core, call, About::Change(wants));
    }

    /// It has these roles, too, from now on.
    fn join(&mut self, roles: &[String]) {
        if let Some(process) = &mut self.process {
            process.roles.extend(roles.iter().cloned());
            process.taken.roles.extend(roles.iter().cloned());
        }
    }

    fn change_roles(&mut self, core: &mut Core) {
        let roles = self.draw_roles();
        let info = self.info(roles.clone());
        note!(core, self.host(), "changes its roles to {:?}", info.roles);
        let call = machine::call::update_framework(info, Vec::new());
        let suppressed = false;
        self.change(core, call, Wants { roles, suppressed });
    }

    fn reconcile_later(&mut self, core: &mut Core) {
        let wait = match core.quiet {
            true => 3 * SECOND,
            false => self.random.between(8 * SECOND, 20 * SECOND),
        };
        if let Some(process) = &mut self.process {
            process.reconcile_at = core.now + wait;
        }
    }

    /// Asks what became of everything that has not ended.
    fn reconcile(&mut self, core: &mut Core) {
        self.reconcile_later(core);
        let tasks = self
            .store
            .tasks
            .iter()
            .map(|(id, known)| call::reconcile::Task {
                task_id: wire::TaskId { value: id.clone() },
                agent_id: Some(wire::AgentId {
                    value: known.agent.clone(),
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
        self.call(core, call, About::Nothing);
        if self.style.kind == Kind::Reserver {
            self.reconcile_operations(core);
        }
    }

    /// The same of its operations: of all that are not over, or of those that made volumes.
    fn reconcile_operations(&mut self, core: &mut Core) {
        let agent = self.store.tasks.values().next();
        let agent_id = agent.map(|it| wire::AgentId {
            value: it.agent.clone(),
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
        self.call(core, call, About::Nothing);
    }

    fn kill_some(&mut self, core: &mut Core) {
        if matches!(self.style.kind, Kind::Service(_) | Kind::Rough)
            && !core.quiet
            && self.random.chance(150)
        {
            let running: Vec<String> = self
                .store
                .tasks
                .iter()
                .filter(|(_, it)| it.state == Some(TaskState::TaskRunning) && !it.kill)
                .map(|(id, _)| id.clone())
                .collect();
            if !running.is_empty() {
                let id = self.random.pick(&running).clone();
                self.kill(core, &id);
                if self.style.kind == Kind::Rough {
                    self.kill(core, &id);
                }
            }
        }
        // Only what the master took note of is never asked for again.
        let again: Vec<String> = self
            .store
            .tasks
            .iter()
            .filter(|(_, it)| it.kill && !it.kill_taken)
            .map(|(id, _)| id.clone())
            .collect();
        if self.open_calls() == 0 && self.random.chance(300) {
            for id in again {
                self.kill(core, &id);
            }
        }
    }

    /// Asks for the end of a task.
    pub fn kill(&mut self, core: &mut Core, task: &str) {
        let Some(known) = self.store.tasks.get_mut(task) else {
            return;
        };
        known.kill = true;
        let agent = known.agent.clone();
        core.checkers.tasks.kill(task);
        if self.random.chance(200) {
            // A task that has no executor of its own is named like it. No answer says that it was
            // there: a KILL follows.
            note!(core, self.host(), "shuts {task} down");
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
            return self.call(core, call, About::Nothing);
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
        self.call(core, call, About::Kill(task.to_owned()));
    }

    // ------------------------------------------------------------ frames

    /// A frame of a master.
    pub fn frame(&mut self, core: &mut Core, conn: Conn, frame: Frame) {
        let me = self.me();
        let Some(frame) = self.state_frame(core, conn, frame) else {
            return self.listen(core);
        };
        match self.process.as_mut().map(|it| &mut it.client) {
            Some(Client::Ours(client)) => client.frame(core, me, conn, frame),
            Some(Client::Foreign(client)) => {
                client.frame(core, me, &mut self.random, (conn, frame), self.slow);
            }
            None => {}
        }
        self.listen(core);
    }

    /// Hears what there is to hear; no events while it does not read.
    fn listen(&mut self, core: &mut Core) {
        self.hear_all(core);
        if let Some(process) = &mut self.process {
            process.changed_while_slow &= self.slow;
        }
        if self.reign.is_some() {
            // What was answered makes room for more.
            self.say(core);
        }
    }

    fn hear_all(&mut self, core: &mut Core) {
        while let Some(heard) = self.next_heard() {
            match heard {
                Heard::Event(event, receipt) => {
                    self.event(core, *event);
                    let me = self.me();
                    if let Some(receipt) = receipt
                        && let Some(Client::Ours(client)) =
                            self.process.as_mut().map(|it| &mut it.client)
                    {
                        client.taken(core, me, receipt);
                    }
                }
                Heard::Answered(about, status) => self.answered(core, about, status),
                Heard::Error(text) => self.refused(core, &text),
                Heard::Over(text) if self.reign.is_some() => {
                    self.refused(core, &text);
                    self.session_over(core);
                }
                Heard::Over(text) => {
                    self.refused(core, &text);
                    self.crash(core);
                    self.start_after(core, RESTART);
                }
            }
        }
    }

    /// What comes next; no events for who does not read, or has no room.
    fn next_heard(&mut self) -> Option<Heard> {
        let is_full = self.reign.as_ref().is_some_and(|it| it.is_full());
        let slow = self.slow || is_full;
        match &mut self.process.as_mut()?.client {
            Client::Ours(client) => client.hear(slow),
            Client::Foreign(client) => client.hear(),
        }
    }

    fn event(&mut self, core: &mut Core, event: machine::Event) {
        let event = match event {
            machine::Event::Rescind(id) if self.reign.is_some() => {
                return self.serve(core, Input::Rescind(id));
            }
            machine::Event::Failure {
                agent_id: Some(agent),
                executor_id: None,
                ..
            } if self.reign.is_some() => {
                return self.serve(core, Input::AgentLost(agent));
            }
            machine::Event::Update(status) if self.reign.is_some() => {
                self.updated(core, (*status).clone());
                return self.serve(core, Input::Status(status));
            }
            machine::Event::Disconnected { .. } if self.reign.is_some() => {
                return self.disconnected(core);
            }
            machine::Event::InverseOffers(_) | machine::Event::UpdateOperationStatus(_)
                if self.reign.is_some() =>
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
            } => self.subscribed(core, framework_id.value, again),
            machine::Event::Offers(offers) => self.offered(core, offers),
            machine::Event::Rescind(id) => {
                if let Some(process) = &mut self.process {
                    process.kept.retain(|it| it.id != id);
                }
            }
            machine::Event::Update(status) => self.updated(core, *status),
            machine::Event::UpdateOperationStatus(status) => self.operation_updated(core, *status),
            machine::Event::InverseOffers(offers) => self.answer_inverse(core, offers),
            machine::Event::Disconnected { .. } => {
                if let Some(process) = &mut self.process {
                    process.kept.clear();
                }
            }
            _ => {}
        }
    }

    fn subscribed(&mut self, core: &mut Core, id: String, again: bool) {
        if let Some(known) = &self.store.id
            && *known != id
        {
            let text = format!("framework {known} subscribes and is called {id}");
            core.violate("frameworks", text);
        }
        note!(core, self.host(), "is subscribed as {id}");
        core.checkers
            .frameworks
            .subscribed(core.now, self.number, &id);
        self.store.id = Some(id);
        if let Some(process) = &mut self.process
            && self.ours
            && process.changing == 0
            && !process.changed_while_slow
        {
            // The session says what it said before.
            process.muted = process.taken.suppressed;
            process.roles = process.taken.roles.iter().cloned().collect();
        }
        if self.reign.is_some() {
            let value = self.store.id.clone().unwrap_or_default();
            let framework = wire::FrameworkId { value };
            let region = None;
            return self.serve(core, Input::Subscribed { framework, region });
        }
        match again {
            // The session has asked.
            true => self.reconcile_later(core),
            false => self.reconcile(core),
        }
    }

    /// An ERROR is the last event of its stream.
    fn refused(&mut self, core: &mut Core, text: &str) {
        note!(core, self.host(), "is told an error: {text}");
        if text.contains("has been removed") {
            let id = self.store.id.take().unwrap_or_default();
            let verdict = core.checkers.frameworks.removed(core.now, self.number, &id);
            core.judge("frameworks", verdict);
            core.checkers.tasks.framework_removed(core.now, &id);
            self.store.tasks.clear();
            self.store.volumes.clear();
        }
    }
}
