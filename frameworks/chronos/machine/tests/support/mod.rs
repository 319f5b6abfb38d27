//! Test harness for the Chronos state machine: a fake cluster, an in-memory state service, a manual
//! clock and a REST API client.

#![allow(dead_code)] // each test binary uses only some of the helpers

pub use tepui_framework_testing::cluster;

use bytes::Bytes;
use cluster::{FakeCluster, framework_id};
use imbl::OrdMap;
use serde_json::Value;
use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};
use tepui_auth::teams::Access;
use tepui_chronos_machine::{
    ChronosScheduler, ChronosSettings, Job,
    api::{self, ChronosApiAction, ChronosSnapshot},
    command::{ChronosCommand, ChronosReply},
    graph::JobName,
    runs::Run,
};
use tepui_framework_machine::{
    Now, RecordWrite, RequestId, Scheduler, SchedulerInput, SchedulerOutput, StoredRecord,
    Timestamp, activity::Activity, task_outcome::TaskOutcome,
};
use tepui_model::{
    time::Instant,
    wire::{TaskState, TaskStatus},
};

pub struct ChronosHarness {
    pub scheduler: ChronosScheduler,
    pub settings: ChronosSettings,
    pub records: BTreeMap<String, StoredRecord>,
    pub cluster: FakeCluster,
    pub now: Now,
    pub seed: u64,
    /// What the sender of the requests may do.
    pub access: Access,
    /// The accumulated output of all steps since a test last cleared it.
    pub output: SchedulerOutput<ChronosReply, Infallible>,
    /// Events for the cluster's history since a test last cleared them.
    pub activity: Vec<Activity>,
    /// Whether invariants are checked after each step. The cost grows with the size of the state.
    pub checks_invariants: bool,
    /// A planned leader crash: the number of steps that still complete, and the point at which the
    /// next one fails.
    pub crash: Option<(u32, CrashPoint)>,
    /// Terminal status updates, which agents resend until they are acknowledged.
    unacked_terminal_updates: BTreeMap<String, TaskStatus>,
    last_request_id: u64,
}

/// The point within a step at which the leader crashes.
#[derive(Clone, Copy, Debug)]
pub enum CrashPoint {
    BeforeStoring,
    BeforeSending,
}

/// 2026-01-01T00:00:00Z
pub const START: Timestamp = Timestamp(1_767_225_600_000);

impl ChronosHarness {
    /// Creates a subscribed scheduler and a cluster with one agent.
    pub fn new() -> ChronosHarness {
        let mut harness = ChronosHarness::unsubscribed(ChronosSettings {
            notifications_enabled: true,
            ..ChronosSettings::default()
        });
        harness
            .cluster
            .add_agent("one", "cpus:8;mem:8192;disk:8192", "rack:a");
        harness.subscribe();
        harness
    }

    /// Creates a scheduler that has not subscribed yet, and an empty cluster.
    pub fn unsubscribed(settings: ChronosSettings) -> ChronosHarness {
        let now = Now {
            monotonic: Instant::ZERO + Duration::from_secs(1000),
            wall: START,
        };
        ChronosHarness {
            scheduler: ChronosScheduler::recover(settings.clone(), Vec::new(), now, 1)
                .expect("recovery succeeds"),
            settings,
            records: BTreeMap::new(),
            cluster: FakeCluster::default(),
            now,
            seed: 1,
            access: Access::default(),
            output: SchedulerOutput::default(),
            activity: Vec::new(),
            checks_invariants: true,
            crash: None,
            unacked_terminal_updates: BTreeMap::new(),
            last_request_id: 0,
        }
    }

    /// Runs one step, stores its writes immediately and delivers its calls to the cluster.
    pub fn step(&mut self, input: SchedulerInput<ChronosCommand>) {
        let output = self.scheduler.step(self.now, input);
        if self.checks_invariants {
            self.scheduler.check_invariants();
        }
        match self.take_due_crash() {
            None => {
                self.store(&output.writes);
                output
                    .calls
                    .iter()
                    .for_each(|it| self.cluster.handle_call(it));
                self.output.append(output);
                self.activity.extend(self.scheduler.take_activity());
            }
            Some(CrashPoint::BeforeStoring) => self.fail_over(),
            Some(CrashPoint::BeforeSending) => {
                self.store(&output.writes);
                self.fail_over();
            }
        }
    }

    fn take_due_crash(&mut self) -> Option<CrashPoint> {
        let (steps, crash) = self.crash.as_mut()?;
        if *steps > 0 {
            *steps -= 1;
            return None;
        }
        let crash = *crash;
        self.crash = None;
        Some(crash)
    }

    fn store(&mut self, writes: &[RecordWrite]) {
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

    /// Subscribes the framework to the fake cluster.
    pub fn subscribe(&mut self) {
        self.cluster.reset_framework();
        self.cluster.roles = self.scheduler.framework_info().roles.into_iter().collect();
        self.step(SchedulerInput::Subscribed {
            framework_id: framework_id(),
            region: None,
        });
    }

    /// Replaces the leader with a new one that recovers from the stored records.
    pub fn fail_over(&mut self) {
        self.seed += 1;
        let records = self.records.values().cloned().collect();
        let scheduler =
            ChronosScheduler::recover(self.settings.clone(), records, self.now, self.seed);
        self.scheduler = scheduler.expect("recovery succeeds");
        self.scheduler.check_invariants();
        self.subscribe();
    }

    /// Sends a request with an optional JSON body. Returns the response status and body.
    pub fn request(&mut self, request_line: &str, body: Option<&Value>) -> (u16, String) {
        let content_type = body.map(|_| "application/json");
        let body = body.map(ToString::to_string).unwrap_or_default();
        self.request_with_content_type(request_line, content_type, body)
    }

    /// Sends a request with the given content type. Returns the response status and body.
    pub fn request_with_content_type(
        &mut self,
        request_line: &str,
        content_type: Option<&str>,
        body: String,
    ) -> (u16, String) {
        let (method, path) = request_line.split_once(' ').expect("a method and a path");
        let request = http::Request::builder().method(method).uri(path);
        let request = request.extension(self.access.clone());
        let request = match content_type {
            Some(content_type) => request.header("Content-Type", content_type),
            None => request,
        };
        let request = request.body(Bytes::from(body)).expect("a request");
        let context = ChronosSnapshot {
            view: self.scheduler.view(),
            settings: self.settings.clone(),
            leader: Some("127.0.0.1:4400".into()),
            now: self.now.wall,
        };
        let response = match api::handle(&context, &request) {
            ChronosApiAction::Respond(response) => response,
            ChronosApiAction::Submit(command, respond) => {
                self.last_request_id += 1;
                let request_id = RequestId(self.last_request_id);
                self.step(SchedulerInput::Command(request_id, command));
                let replies = std::mem::take(&mut self.output.replies);
                let reply = replies.into_iter().find(|(it, _)| *it == request_id);
                respond(reply.expect("a reply").1)
            }
        };
        let text = String::from_utf8(response.body().to_vec()).expect("a UTF-8 body");
        (response.status().as_u16(), text)
    }

    /// Creates or updates a job, and asserts that it is accepted.
    pub fn post_job(&mut self, job: Value) {
        let endpoint = match job.get("parents") {
            Some(_) => "dependency",
            None => "iso8601",
        };
        let request_line = format!("POST /v1/scheduler/{endpoint}");
        let (status, text) = self.request(&request_line, Some(&job));
        assert_eq!(status, 204, "{job}: {text}");
    }

    /// Sends a GET request, asserts that it succeeds, and returns the JSON body.
    pub fn get_json(&mut self, path: &str) -> Value {
        let (status, text) = self.request(&format!("GET /v1/scheduler/{path}"), None);
        assert_eq!(status, 200, "{path}: {text}");
        serde_json::from_str(&text).expect("JSON")
    }

    /// Advances the clock, ticking the state machine at each of its deadlines.
    pub fn advance(&mut self, duration: Duration) {
        let end = self.now.monotonic + duration;
        while let Some(next) = self.scheduler.next_deadline().filter(|it| *it <= end) {
            self.set_clock(next.max(self.now.monotonic));
            self.step(SchedulerInput::Tick);
        }
        self.set_clock(end);
    }

    /// Advances the clock to the state machine's next deadline and ticks it.
    pub fn advance_to_next_deadline(&mut self) {
        if let Some(next) = self.scheduler.next_deadline() {
            self.set_clock(next.max(self.now.monotonic));
            self.step(SchedulerInput::Tick);
        }
    }

    fn set_clock(&mut self, monotonic: Instant) {
        // Wall time has millisecond resolution. Round both instants rather than their difference,
        // so that rounding errors do not accumulate.
        let origin = self.now.monotonic.as_nanos() / 1_000_000;
        let elapsed_millis = monotonic.as_nanos() / 1_000_000 - origin;
        self.now = Now {
            monotonic,
            wall: self.now.wall.after(Duration::from_millis(elapsed_millis)),
        };
    }

    /// Delivers all pending status updates to the state machine.
    pub fn deliver_updates(&mut self) {
        while !self.cluster.pending_updates.is_empty() {
            for status in std::mem::take(&mut self.cluster.pending_updates) {
                let id = status.task_id.value.clone();
                if TaskOutcome::from_status(&status).is_terminal() && status.reason.is_none() {
                    self.unacked_terminal_updates
                        .insert(id.clone(), status.clone());
                }
                // Masters keep reporting a task's terminal status until it is acknowledged.
                let status = self
                    .unacked_terminal_updates
                    .get(&id)
                    .cloned()
                    .unwrap_or(status);
                let leader = self.seed;
                self.step(SchedulerInput::StatusUpdate(Box::new(status)));
                if self.seed != leader {
                    // The new leader receives all unacknowledged updates again.
                    let unacked = self.unacked_terminal_updates.values().cloned();
                    self.cluster.pending_updates.extend(unacked);
                    break;
                }
                self.unacked_terminal_updates.remove(&id);
            }
        }
    }

    /// Offers the cluster's free resources to the scheduler.
    pub fn send_offers(&mut self) {
        let offers = self.cluster.make_offers();
        if !offers.is_empty() {
            self.step(SchedulerInput::Offers(offers));
        }
    }

    /// Runs three offer cycles and moves the launched tasks to TASK_RUNNING.
    pub fn launch_pending(&mut self) {
        for _ in 0..3 {
            self.advance(Duration::from_millis(100));
            self.send_offers();
            for id in self.tasks() {
                if self.cluster.tasks[&id].state == TaskState::TaskStaging {
                    self.set_task_state(&id, TaskState::TaskRunning);
                }
            }
        }
    }

    /// Changes the state of a task and delivers the status update.
    pub fn set_task_state(&mut self, task: &str, state: TaskState) {
        self.cluster.set_task_state(task, state, "");
        self.deliver_updates();
    }

    /// Moves all tasks of a job to `state`. Returns the number of tasks.
    pub fn end_tasks(&mut self, job: &str, state: TaskState) -> usize {
        let tasks = self.tasks_of(job);
        tasks.iter().for_each(|it| self.set_task_state(it, state));
        tasks.len()
    }

    pub fn tasks(&self) -> Vec<String> {
        self.cluster.tasks.keys().cloned().collect()
    }

    /// Returns the IDs of a job's tasks.
    pub fn tasks_of(&self, job: &str) -> Vec<String> {
        let name = format!("ChronosTask:{job}");
        let tasks = self.cluster.tasks.iter();
        let job_tasks = tasks.filter(|(_, it)| it.info.name == name);
        job_tasks.map(|(id, _)| id.clone()).collect()
    }

    /// Returns an environment variable of a task.
    pub fn variable(&self, task: &str, name: &str) -> &str {
        let command = self.cluster.tasks[task].info.command.as_ref().unwrap();
        let mut variables = command.environment.iter().flat_map(|it| &it.variables);
        variables.find(|it| it.name == name).expect(name).value()
    }

    /// Returns the IDs of a job's tasks by their index.
    pub fn members(&self, job: &str) -> BTreeMap<u32, String> {
        let mut members = BTreeMap::new();
        for task in self.tasks_of(job) {
            let index = self.variable(&task, "TEPUI_TASK_INDEX").parse().unwrap();
            assert_eq!(members.insert(index, task), None, "{index} runs twice");
        }
        members
    }

    /// Ends the tasks that the scheduler has killed, and returns their number.
    pub fn confirm_kills(&mut self) -> usize {
        let mut tasks = self.tasks();
        tasks.retain(|it| self.cluster.tasks[it].is_killed);
        tasks
            .iter()
            .for_each(|it| self.set_task_state(it, TaskState::TaskKilled));
        tasks.len()
    }

    pub fn jobs_by_name(&self) -> OrdMap<JobName, Arc<Job>> {
        self.scheduler.view().state.jobs
    }

    /// Returns the runs of a job, oldest first.
    pub fn runs(&self, job: &str) -> Vec<Run> {
        let state = self.scheduler.view().state;
        let job = job.into();
        let runs = state.runs_of(&job).map(|it| (**it).clone());
        runs.collect()
    }
}
