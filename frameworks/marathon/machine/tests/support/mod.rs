//! Test harness for the scheduler's state machine: a fake cluster that executes its calls, an
//! in-memory record store, and a manual clock.

#![allow(dead_code)] // each test binary uses only part of this module

mod reconciliation;
pub mod trace;

pub use tepui_framework_testing::cluster;

use cluster::{FakeCluster, framework_id};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};
use tepui_framework_machine::{
    Now, RecordWrite, RequestId, Scheduler, SchedulerInput, SchedulerOutput, StoredRecord,
    Timestamp, activity::Activity,
};
use tepui_marathon_machine::{
    CommandReply, MarathonCommand, MarathonScheduler, PathId, Settings, TimestampedEvent,
    command::{ChangeOptions, RequestOrigin, RequestedChange},
    state::SchedulerView,
};
use tepui_model::{
    probes::ProbeStatus,
    time::Instant,
    wire::{self, TaskState},
};

/// Checks an invariant by comparing the views before and after a step.
pub type StepCheck = fn(&SchedulerView, &SchedulerView) -> Result<(), String>;

pub struct SchedulerHarness {
    pub scheduler: MarathonScheduler,
    pub settings: Settings,
    pub records: BTreeMap<String, StoredRecord>,
    pub cluster: FakeCluster,
    /// The agents that the master has lost contact with, but not marked unreachable.
    pub silent_agents: BTreeSet<String>,
    /// Whether the master was restored from a backup.
    pub is_restored: bool,
    /// `false` for a master of an earlier release.
    pub describes_tasks: bool,
    pub now: Now,
    pub seed: u64,
    /// Output accumulated since the test last cleared it.
    pub output: SchedulerOutput<CommandReply, TimestampedEvent>,
    /// Events for the cluster's history since the test last cleared them.
    pub activity: Vec<Activity>,
    /// If set, the leader crashes at this point of the next step and a new leader takes over.
    pub crash: Option<CrashPoint>,
    /// Runs after each step, except those in which a client kills instances or cancels a
    /// deployment.
    pub step_check: Option<StepCheck>,
    /// The most recent steps, printed when a test fails.
    pub step_log: StepLog,
    last_request_id: u64,
}

pub struct StepLog {
    /// Whether steps are recorded.
    pub is_enabled: bool,
    names: trace::IdShortener,
    steps: VecDeque<String>,
}

impl StepLog {
    fn add(&mut self, input: String, output: &SchedulerOutput<CommandReply, TimestampedEvent>) {
        let mut step = input;
        step.truncate(step.floor_char_boundary(400));
        let step =
            self.names.shorten(&step) + "\n" + &trace::format_output(&mut self.names, output);
        self.steps.push_back(step);
        if self.steps.len() > 12 {
            self.steps.pop_front();
        }
    }
}

impl Drop for StepLog {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.steps.iter().for_each(|it| eprintln!("{it}"));
        }
    }
}

/// The point in a step at which the leader crashes.
#[derive(Clone, Copy, Debug)]
pub enum CrashPoint {
    BeforeStoring,
    BeforeSending,
    /// The master fails too, having committed only the first operation of each ACCEPT.
    AfterFirstOperation,
}

/// 2026-01-01T00:00:00Z
pub const START: Timestamp = Timestamp(1_767_225_600_000);

impl SchedulerHarness {
    pub fn new(settings: Settings) -> SchedulerHarness {
        let now = Now {
            monotonic: Instant::ZERO + Duration::from_secs(1000),
            wall: START,
        };
        SchedulerHarness {
            scheduler: MarathonScheduler::recover(settings.clone(), Vec::new(), now, 1)
                .expect("recovery from an empty store succeeds"),
            settings,
            records: BTreeMap::new(),
            cluster: FakeCluster::default(),
            silent_agents: BTreeSet::new(),
            is_restored: false,
            describes_tasks: true,
            now,
            seed: 1,
            output: SchedulerOutput::default(),
            activity: Vec::new(),
            crash: None,
            step_check: None,
            step_log: StepLog {
                is_enabled: false,
                names: trace::IdShortener::new(),
                steps: VecDeque::new(),
            },
            last_request_id: 0,
        }
    }

    /// Runs one step, stores its writes immediately and sends its calls to the cluster.
    pub fn step(&mut self, input: SchedulerInput<MarathonCommand>) {
        let text = self.step_log.is_enabled.then(|| format!("> {input:?}"));
        let step_check = self.step_check.filter(|_| !is_kill_or_cancel(&input));
        let before = step_check.map(|it| (it, self.scheduler.view()));
        let output = self.scheduler.step(self.now, input);
        if let Some(text) = text {
            self.step_log.add(text, &output);
        }
        self.scheduler.check_invariants();
        if let Some((step_check, before)) = before {
            let result = step_check(&before, &self.scheduler.view());
            result.unwrap_or_else(|it| panic!("{it}"));
        }
        match self.crash.take() {
            None => {
                self.store(&output.writes);
                output.calls.iter().for_each(|it| self.send_call(it));
                self.output.append(output);
                self.activity.extend(self.scheduler.take_activity());
            }
            Some(CrashPoint::BeforeStoring) => self.fail_over(),
            Some(CrashPoint::AfterFirstOperation) => {
                self.store(&output.writes);
                for mut call in output.calls {
                    if let Some(accept) = &mut call.accept {
                        accept.operations.truncate(1);
                    }
                    self.send_call(&call);
                }
                self.fail_over();
            }
            Some(CrashPoint::BeforeSending) => {
                self.store(&output.writes);
                self.fail_over();
            }
        }
    }

    pub fn store(&mut self, writes: &[RecordWrite]) {
        self.scheduler.storage_quota().apply_writes(writes);
        for write in writes {
            match write {
                RecordWrite::Put(record) => {
                    drop(self.records.insert(record.name.clone(), record.clone()))
                }
                RecordWrite::Remove(name) => drop(self.records.remove(name)),
            }
        }
    }

    /// Subscribes the framework with the master.
    pub fn subscribe(&mut self) {
        self.cluster.reset_framework();
        self.cluster.roles = self.scheduler.framework_info().roles.into_iter().collect();
        self.step(SchedulerInput::Subscribed {
            framework_id: framework_id(),
            region: None,
        });
        let agents: Vec<String> = self.cluster.agents.keys().cloned().collect();
        agents.iter().for_each(|it| self.send_inverse_offer(it));
    }

    /// Schedules maintenance for an agent, or with `None` starts a graceful drain.
    pub fn announce_departure(&mut self, name: &str, starts_in: Option<Duration>) {
        let agent = self.cluster.agents.get_mut(name).expect("agent exists");
        let nanoseconds = self.now.wall.after(starts_in.unwrap_or_default()).0 * 1_000_000;
        agent.is_draining = starts_in.is_none();
        agent.unavailability = Some(wire::Unavailability {
            start: wire::TimeInfo { nanoseconds },
            duration: None,
        });
        self.send_inverse_offer(name);
    }

    /// Cancels an agent's drain or maintenance window.
    pub fn cancel_departure(&mut self, name: &str) {
        let agent = self.cluster.agents.get_mut(name).expect("agent exists");
        (agent.is_draining, agent.unavailability) = (false, None);
        let id = wire::OfferId { value: name.into() };
        self.step(SchedulerInput::RescindInverseOffer(id));
    }

    fn send_inverse_offer(&mut self, name: &str) {
        if let Some(unavailability) = self.cluster.agents[name].unavailability {
            self.step(SchedulerInput::InverseOffers(vec![wire::InverseOffer {
                id: wire::OfferId { value: name.into() },
                agent_id: Some(wire::AgentId { value: name.into() }),
                unavailability,
                ..wire::InverseOffer::default()
            }]));
        }
    }

    /// Replaces the scheduler with a new leader that recovers from the stored records.
    pub fn fail_over(&mut self) {
        self.step_log.steps.push_back("> successor".to_owned());
        self.seed += 1;
        let records = self.records.values().cloned().collect();
        let scheduler =
            MarathonScheduler::recover(self.settings.clone(), records, self.now, self.seed);
        self.scheduler = scheduler.expect("recovery succeeds");
        self.scheduler.check_invariants();
        self.subscribe();
    }

    pub fn send_command(&mut self, change: RequestedChange, options: &str) -> RequestId {
        self.last_request_id += 1;
        let request_id = RequestId(self.last_request_id);
        let has = |it: &str| options.split_whitespace().any(|option| option == it);
        let command = MarathonCommand {
            change,
            force: has("force"),
            dry_run: has("dry-run"),
            options: ChangeOptions {
                relaxed: has("relaxed"),
                rollback: has("rollback"),
            },
            queue: has("queue"),
            origin: RequestOrigin::default(),
        };
        self.step(SchedulerInput::Command(request_id, command));
        request_id
    }

    pub fn put_app(&mut self, id: &str, body: Value, options: &str) -> RequestId {
        let change = RequestedChange::UpdateApp {
            app: PathId::new(id),
            body: body.into(),
            partial: true,
            create: true,
        };
        self.send_command(change, options)
    }

    pub fn put_pod(&mut self, id: &str, mut body: Value, options: &str) -> RequestId {
        body["id"] = id.into();
        let (pod, body) = (PathId::new(id), body.into());
        self.send_command(RequestedChange::UpdatePod { pod, body }, options)
    }

    /// Advances the clock, with a tick at each of the scheduler's deadlines.
    pub fn advance(&mut self, duration: Duration) {
        let end = self.now.monotonic + duration;
        while let Some(next) = self.scheduler.next_deadline().filter(|it| *it <= end) {
            self.set_clock(next.max(self.now.monotonic));
            self.step(SchedulerInput::Tick);
        }
        self.set_clock(end);
    }

    fn set_clock(&mut self, monotonic: Instant) {
        let elapsed = monotonic.saturating_since(self.now.monotonic);
        self.now = Now {
            monotonic,
            wall: self.now.wall.after(elapsed),
        };
    }

    /// Delivers all pending status updates to the scheduler.
    pub fn deliver_status_updates(&mut self) {
        while !self.cluster.pending_updates.is_empty() {
            for status in std::mem::take(&mut self.cluster.pending_updates) {
                self.step(SchedulerInput::StatusUpdate(Box::new(status)));
            }
        }
    }

    /// Sends offers for the free resources. Returns whether there were any.
    pub fn send_offers(&mut self) -> bool {
        let offers = self.cluster.make_offers();
        let has_offers = !offers.is_empty();
        if has_offers {
            self.step(SchedulerInput::Offers(offers));
        }
        has_offers
    }

    /// Sends offers, starts launched tasks and terminates killed ones until nothing changes.
    pub fn run_until_idle(&mut self) {
        for _ in 0..1000 {
            self.advance(Duration::from_millis(100));
            let mut is_busy = self.send_offers();
            let tasks = self.cluster.tasks.iter();
            let in_transition =
                tasks.filter(|(_, it)| it.is_killed || it.state != TaskState::TaskRunning);
            let in_transition: Vec<(String, bool)> = in_transition
                .map(|(id, it)| (id.clone(), it.is_killed))
                .filter(|(id, _)| self.is_reachable(id))
                .collect();
            is_busy |= self.pass_checks();
            for (id, is_killed) in in_transition {
                is_busy = true;
                let state = if is_killed {
                    TaskState::TaskKilled
                } else {
                    TaskState::TaskRunning
                };
                self.cluster.set_task_state(&id, state, "");
                self.deliver_status_updates();
            }
            if !is_busy {
                return;
            }
        }
        panic!("the cluster did not become idle within 1000 rounds");
    }

    /// Makes all checks of running tasks pass. Returns whether any result changed.
    pub fn pass_checks(&mut self) -> bool {
        let tasks = self.cluster.tasks.iter_mut();
        let running = tasks.filter(|(_, it)| it.state == TaskState::TaskRunning && !it.is_killed);
        let mut updated_tasks = Vec::new();
        for (id, task) in running {
            let probes = task.info.probes.iter().map(|it| ProbeStatus {
                name: it.name.clone(),
                success: true,
                ..ProbeStatus::default()
            });
            let probes: Vec<ProbeStatus> = probes.collect();
            if task.probes != probes {
                task.probes = probes;
                updated_tasks.push(id.clone());
            }
        }
        updated_tasks
            .iter()
            .for_each(|it| self.cluster.report_task(it, None));
        self.deliver_status_updates();
        !updated_tasks.is_empty()
    }

    pub fn is_reachable(&self, task: &str) -> bool {
        let agent = &self.cluster.tasks[task].info.agent_id.value;
        self.cluster.agents[agent].is_reachable
    }
}

/// Returns whether the input is a client command that kills instances or cancels a deployment. Both
/// may go below the minimum capacity.
fn is_kill_or_cancel(input: &SchedulerInput<MarathonCommand>) -> bool {
    match input {
        SchedulerInput::Command(_, command) => matches!(
            command.change,
            RequestedChange::Kill { .. } | RequestedChange::CancelDeployment(_)
        ),
        _ => false,
    }
}

/// Returns the settings for tests, which are close to the flag defaults.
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
        draining_window: Some(Duration::ZERO),
        min_ready: Duration::ZERO,
        drain_timeout: Duration::ZERO,
        placement: Default::default(),
        unrestricted_gpus: false,
        decline_duration: Duration::from_secs(120),
        revive_interval: Duration::from_secs(5),
        launch_timeouts: (Duration::from_secs(300), Duration::from_secs(300)),
        kill_retry_timeout: Duration::from_secs(30),
        reconcile_interval: Duration::from_secs(600),
        expunge_interval: Duration::from_secs(30),
        new_groups_enforce_role: false,
        lenient_roles: false,
    }
}
