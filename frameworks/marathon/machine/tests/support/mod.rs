//! A world around the machine of services: masters that do what they are told, a state service that
//! keeps rows, and a clock that only tests move.

#![allow(dead_code)] // each test binary uses a part

pub mod cluster;
pub mod trace;

use cluster::{Cluster, framework};
use serde_json::Value;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tepui_driver_machine::{Input, Moment, Output, Row, Scheduler, Ticket, Timestamp, Write};
use tepui_marathon_machine::{
    Ask, Note, PathId, Reply, Services, Settings,
    command::{Change, Origin},
    state::View,
};
use tepui_model::{probes::ProbeStatus, time::Instant, wire::TaskState};

/// Compares what readers saw before a step and after it.
pub type Judge = fn(&View, &View) -> Result<(), String>;

pub struct World {
    pub services: Services,
    pub settings: Settings,
    pub rows: BTreeMap<String, Row>,
    pub cluster: Cluster,
    pub now: Moment,
    pub seed: u64,
    /// What readers and clients heard since somebody looked.
    pub output: Output<Reply, Note>,
    /// How far the next step comes, before another leader takes over.
    pub crash: Option<Crash>,
    /// Looks at what readers saw before and after each step that nobody asked to end something.
    pub judge: Option<Judge>,
    /// The last steps, shown when a test fails.
    pub history: History,
    tickets: u64,
}

pub struct History {
    /// Whether steps are remembered at all.
    pub is_kept: bool,
    names: trace::Names,
    steps: VecDeque<String>,
}

impl History {
    fn add(&mut self, input: String, output: &Output<Reply, Note>) {
        let mut step = input;
        step.truncate(step.floor_char_boundary(400));
        let step = self.names.shorten(&step) + "\n" + &trace::output(&mut self.names, output);
        self.steps.push_back(step);
        if self.steps.len() > 12 {
            self.steps.pop_front();
        }
    }
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.steps.iter().for_each(|it| eprintln!("{it}"));
        }
    }
}

/// When a leader dies.
#[derive(Clone, Copy, Debug)]
pub enum Crash {
    BeforeStoring,
    BeforeSpeaking,
}

/// 2026-01-01T00:00:00Z
pub const START: Timestamp = Timestamp(1_767_225_600_000);

impl World {
    pub fn new(settings: Settings) -> World {
        let now = Moment {
            at: Instant::ZERO + Duration::from_secs(1000),
            wall: START,
        };
        World {
            services: Services::birth(settings.clone(), Vec::new(), now, 1).expect("a birth"),
            settings,
            rows: BTreeMap::new(),
            cluster: Cluster::default(),
            now,
            seed: 1,
            output: Output::default(),
            crash: None,
            judge: None,
            history: History {
                is_kept: false,
                names: trace::Names::new(),
                steps: VecDeque::new(),
            },
            tickets: 0,
        }
    }

    /// One step, stored at once; the masters hear what it says.
    pub fn step(&mut self, input: Input<Ask>) {
        let text = self.history.is_kept.then(|| format!("> {input:?}"));
        let judge = self.judge.filter(|_| !ends_something(&input));
        let before = judge.map(|it| (it, self.services.view()));
        let output = self.services.step(self.now, input);
        if let Some(text) = text {
            self.history.add(text, &output);
        }
        self.services.check_invariants();
        if let Some((judge, before)) = before {
            let verdict = judge(&before, &self.services.view());
            verdict.unwrap_or_else(|it| panic!("{it}"));
        }
        match self.crash.take() {
            None => {
                self.store(&output.write);
                output.call.iter().for_each(|it| self.cluster.hear(it));
                self.output.append(output);
            }
            Some(Crash::BeforeStoring) => self.succeed(),
            Some(Crash::BeforeSpeaking) => {
                self.store(&output.write);
                self.succeed();
            }
        }
    }

    pub fn store(&mut self, writes: &[Write]) {
        self.services.room().note(writes);
        for write in writes {
            match write {
                Write::Put(row) => drop(self.rows.insert(row.name.clone(), row.clone())),
                Write::Remove(name) => drop(self.rows.remove(name)),
            }
        }
    }

    /// The masters know the framework.
    pub fn subscribe(&mut self) {
        self.cluster.forget_framework();
        self.cluster.roles = self.services.framework().roles.into_iter().collect();
        self.step(Input::Subscribed {
            framework: framework(),
            region: None,
        });
    }

    /// Another leader, from what is stored.
    pub fn succeed(&mut self) {
        self.history.steps.push_back("> successor".to_owned());
        self.seed += 1;
        let rows = self.rows.values().cloned().collect();
        let services = Services::birth(self.settings.clone(), rows, self.now, self.seed);
        self.services = services.expect("a birth");
        self.services.check_invariants();
        self.subscribe();
    }

    pub fn ask(&mut self, change: Change, options: &str) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let has = |it: &str| options.split_whitespace().any(|option| option == it);
        let ask = Ask {
            change,
            force: has("force"),
            dry_run: has("dry-run"),
            queue: has("queue"),
            origin: Origin::default(),
        };
        self.step(Input::Ask(ticket, ask));
        ticket
    }

    pub fn put(&mut self, id: &str, body: Value, options: &str) -> Ticket {
        let change = Change::Update {
            app: PathId::new(id),
            body: body.into(),
            partial: true,
            create: true,
        };
        self.ask(change, options)
    }

    /// Time passes; the machine is woken whenever it wants to be.
    pub fn advance(&mut self, by: Duration) {
        let end = self.now.at + by;
        while let Some(next) = self.services.next_deadline().filter(|it| *it <= end) {
            self.set_clock(next.max(self.now.at));
            self.step(Input::Tick);
        }
        self.set_clock(end);
    }

    fn set_clock(&mut self, at: Instant) {
        let passed = at.saturating_since(self.now.at);
        self.now = Moment {
            at,
            wall: self.now.wall.after(passed),
        };
    }

    /// The machine hears what its tasks did.
    pub fn deliver(&mut self) {
        while !self.cluster.statuses.is_empty() {
            for status in std::mem::take(&mut self.cluster.statuses) {
                self.step(Input::Status(Box::new(status)));
            }
        }
    }

    /// The masters offer what they have. Answers whether that was anything.
    pub fn offer(&mut self) -> bool {
        let offers = self.cluster.offer();
        let is_something = !offers.is_empty();
        if is_something {
            self.step(Input::Offers(offers));
        }
        is_something
    }

    /// Until nothing more happens: offers are made, tasks run, those that are to end do.
    pub fn settle(&mut self) {
        for _ in 0..1000 {
            self.advance(Duration::from_millis(100));
            let mut is_busy = self.offer();
            let tasks = self.cluster.tasks.iter();
            let moving = tasks.filter(|(_, it)| it.is_killed || it.state != TaskState::TaskRunning);
            let moving: Vec<(String, bool)> = moving
                .map(|(id, it)| (id.clone(), it.is_killed))
                .filter(|(id, _)| self.is_reached(id))
                .collect();
            is_busy |= self.pass_checks();
            for (id, is_killed) in moving {
                is_busy = true;
                let state = match is_killed {
                    true => TaskState::TaskKilled,
                    false => TaskState::TaskRunning,
                };
                self.cluster.set(&id, state, "");
                self.deliver();
            }
            if !is_busy {
                return;
            }
        }
        panic!("it does not come to rest");
    }

    /// All checks of running tasks succeed. Answers whether that is news.
    pub fn pass_checks(&mut self) -> bool {
        let tasks = self.cluster.tasks.iter_mut();
        let running = tasks.filter(|(_, it)| it.state == TaskState::TaskRunning && !it.is_killed);
        let mut passed = Vec::new();
        for (id, task) in running {
            let probes = task.info.probes.iter().map(|it| ProbeStatus {
                name: it.name.clone(),
                success: true,
                ..ProbeStatus::default()
            });
            let probes: Vec<ProbeStatus> = probes.collect();
            if task.probes != probes {
                task.probes = probes;
                passed.push(id.clone());
            }
        }
        passed.iter().for_each(|it| self.cluster.tell_of(it, None));
        self.deliver();
        !passed.is_empty()
    }

    pub fn is_reached(&self, task: &str) -> bool {
        let agent = &self.cluster.tasks[task].info.agent_id.value;
        self.cluster.agents[agent].is_reached
    }
}

/// Whether a client ends instances by name, or goes back to fewer.
fn ends_something(input: &Input<Ask>) -> bool {
    match input {
        Input::Ask(_, ask) => matches!(ask.change, Change::Kill { .. } | Change::Cancel(_)),
        _ => false,
    }
}

/// As the flags of a plain start.
pub fn settings() -> Settings {
    Settings {
        framework_name: "marathon".into(),
        role: "*".into(),
        user: "root".into(),
        principal: None,
        webui_url: "http://localhost:8080".into(),
        failover_timeout: Duration::from_secs(604_800),
        features: ["secrets", "gpu_resources", "external_volumes"]
            .map(String::from)
            .into(),
        default_accepted_roles: None,
        default_network: None,
        bridge_name: "mesos-bridge".into(),
        env_prefix: None,
        service_ports: 10_000..=20_000,
        max_apps: None,
        max_instances: 100_000,
        state_quota: 64 << 20,
        max_instances_per_offer: Some(100),
        max_versions: 5,
        draining: Some(Duration::ZERO),
        gpus_for_all: false,
        decline_duration: Duration::from_secs(120),
        revive_interval: Duration::from_secs(5),
        launch_timeouts: (Duration::from_secs(300), Duration::from_secs(300)),
        kill_retry: Duration::from_secs(30),
        reconcile_interval: Duration::from_secs(600),
        expunge_interval: Duration::from_secs(30),
        new_groups_enforce_role: false,
        lenient_roles: false,
    }
}
