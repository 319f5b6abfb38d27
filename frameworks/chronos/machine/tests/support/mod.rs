//! A world around the machine of jobs: masters that do what they are told, a state service that keeps rows,
//! a clock that only tests move, and clients of the REST API.

#![allow(dead_code)] // each test binary uses a part

#[path = "../../../../marathon/machine/tests/support/cluster.rs"]
pub mod cluster;

use bytes::Bytes;
use cluster::{Cluster, framework};
use imbl::OrdMap;
use serde_json::Value;
use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};
use tepui_chronos_machine::{
    Job, Jobs, Settings,
    api::{self, Handled, Present},
    command::{Ask, Reply},
    graph::JobName,
    runs::Run,
};
use tepui_driver_machine::{
    Input, Moment, Output, Row, Scheduler, Ticket, Timestamp, Write, task_outcome::Fate,
};
use tepui_model::{
    time::Instant,
    wire::{TaskState, TaskStatus},
};

pub struct World {
    pub jobs: Jobs,
    pub settings: Settings,
    pub rows: BTreeMap<String, Row>,
    pub cluster: Cluster,
    pub now: Moment,
    pub seed: u64,
    /// What readers and clients heard since somebody looked.
    pub output: Output<Reply, Infallible>,
    /// After each step its tables have to agree. That takes the longer the more there is.
    pub is_checked: bool,
    /// After so many steps, how far the next one comes before another leader takes over.
    pub crash: Option<(u32, Crash)>,
    /// Last words of tasks: agents repeat them until they are acknowledged.
    last_words: BTreeMap<String, TaskStatus>,
    tickets: u64,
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
    /// Masters with one agent, and a leader that they know.
    pub fn new() -> World {
        let mut world = World::bare(Settings {
            has_news: true,
            ..Settings::default()
        });
        world
            .cluster
            .add("one", "cpus:8;mem:8192;disk:8192", "rack:a");
        world.subscribe();
        world
    }

    /// Nobody is reached yet.
    pub fn bare(settings: Settings) -> World {
        let now = Moment {
            at: Instant::ZERO + Duration::from_secs(1000),
            wall: START,
        };
        World {
            jobs: Jobs::birth(settings.clone(), Vec::new(), now, 1).expect("a birth"),
            settings,
            rows: BTreeMap::new(),
            cluster: Cluster::default(),
            now,
            seed: 1,
            output: Output::default(),
            is_checked: true,
            crash: None,
            last_words: BTreeMap::new(),
            tickets: 0,
        }
    }

    /// One step, stored at once; the masters hear what it says.
    pub fn step(&mut self, input: Input<Ask>) {
        let output = self.jobs.step(self.now, input);
        if self.is_checked {
            self.jobs.check_invariants();
        }
        match self.crash_now() {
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

    fn crash_now(&mut self) -> Option<Crash> {
        let (steps, crash) = self.crash.as_mut()?;
        if *steps > 0 {
            *steps -= 1;
            return None;
        }
        let crash = *crash;
        self.crash = None;
        Some(crash)
    }

    fn store(&mut self, writes: &[Write]) {
        self.jobs.room().note(writes);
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
        self.cluster.roles = self.jobs.framework().roles.into_iter().collect();
        self.step(Input::Subscribed {
            framework: framework(),
            region: None,
        });
    }

    /// Another leader, from what is stored.
    pub fn succeed(&mut self) {
        self.seed += 1;
        let rows = self.rows.values().cloned().collect();
        let jobs = Jobs::birth(self.settings.clone(), rows, self.now, self.seed);
        self.jobs = jobs.expect("a birth");
        self.jobs.check_invariants();
        self.subscribe();
    }

    /// What a client is answered: status and body.
    pub fn request(&mut self, line: &str, body: Option<&Value>) -> (u16, String) {
        let content_type = body.map(|_| "application/json");
        let body = body.map(ToString::to_string).unwrap_or_default();
        self.request_of(line, content_type, body)
    }

    /// The same for a body of any type.
    pub fn request_of(
        &mut self,
        line: &str,
        content_type: Option<&str>,
        body: String,
    ) -> (u16, String) {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let request = http::Request::builder().method(method).uri(path);
        let request = match content_type {
            Some(content_type) => request.header("Content-Type", content_type),
            None => request,
        };
        let request = request.body(Bytes::from(body)).expect("a request");
        let present = Present {
            view: self.jobs.view(),
            settings: self.settings.clone(),
            leader: Some("127.0.0.1:4400".into()),
            now: self.now.wall,
        };
        let answer = match api::handle(&present, &request) {
            Handled::Answer(answer) => answer,
            Handled::Ask(ask, then) => {
                self.tickets += 1;
                let ticket = Ticket(self.tickets);
                self.step(Input::Ask(ticket, ask));
                let replies = std::mem::take(&mut self.output.reply);
                let reply = replies.into_iter().find(|(it, _)| *it == ticket);
                then(reply.expect("a reply").1)
            }
        };
        let text = String::from_utf8(answer.body().to_vec()).expect("a text");
        (answer.status().as_u16(), text)
    }

    /// A job that has to be taken.
    pub fn post(&mut self, job: Value) {
        let door = match job.get("parents") {
            Some(_) => "dependency",
            None => "iso8601",
        };
        let line = format!("POST /v1/scheduler/{door}");
        let (status, text) = self.request(&line, Some(&job));
        assert_eq!(status, 204, "{job}: {text}");
    }

    /// JSON that has to be there.
    pub fn get(&mut self, path: &str) -> Value {
        let (status, text) = self.request(&format!("GET /v1/scheduler/{path}"), None);
        assert_eq!(status, 200, "{path}: {text}");
        serde_json::from_str(&text).expect("JSON")
    }

    /// Time passes; the machine is woken whenever it wants to be.
    pub fn advance(&mut self, by: Duration) {
        let end = self.now.at + by;
        while let Some(next) = self.jobs.next_deadline().filter(|it| *it <= end) {
            self.set_clock(next.max(self.now.at));
            self.step(Input::Tick);
        }
        self.set_clock(end);
    }

    /// Time passes until the machine wants to be woken, which it is.
    pub fn wake(&mut self) {
        if let Some(next) = self.jobs.next_deadline() {
            self.set_clock(next.max(self.now.at));
            self.step(Input::Tick);
        }
    }

    fn set_clock(&mut self, at: Instant) {
        // Nobody sees less than a millisecond: what passed is counted from the start.
        let origin = self.now.at.as_nanos() / 1_000_000;
        let passed = at.as_nanos() / 1_000_000 - origin;
        self.now = Moment {
            at,
            wall: self.now.wall.after(Duration::from_millis(passed)),
        };
    }

    /// The machine hears what its tasks did.
    pub fn deliver(&mut self) {
        while !self.cluster.statuses.is_empty() {
            for status in std::mem::take(&mut self.cluster.statuses) {
                let id = status.task_id.value.clone();
                if Fate::of(&status).is_over() && status.reason.is_none() {
                    self.last_words.insert(id.clone(), status.clone());
                }
                // Masters know how a task has ended until somebody has heard it.
                let status = self.last_words.get(&id).cloned().unwrap_or(status);
                let leader = self.seed;
                self.step(Input::Status(Box::new(status)));
                if self.seed != leader {
                    // Whoever comes next hears of everything anew.
                    let again = self.last_words.values().cloned();
                    self.cluster.statuses.extend(again);
                    break;
                }
                self.last_words.remove(&id);
            }
        }
    }

    /// The masters offer what they have.
    pub fn offer(&mut self) {
        let offers = self.cluster.offer();
        if !offers.is_empty() {
            self.step(Input::Offers(offers));
        }
    }

    /// Offers are made, and what was launched runs.
    pub fn run(&mut self) {
        for _ in 0..3 {
            self.advance(Duration::from_millis(100));
            self.offer();
            for id in self.tasks() {
                if self.cluster.tasks[&id].state == TaskState::TaskStaging {
                    self.set(&id, TaskState::TaskRunning);
                }
            }
        }
    }

    /// A task becomes something else, and the machine hears of it.
    pub fn set(&mut self, task: &str, state: TaskState) {
        self.cluster.set(task, state, "");
        self.deliver();
    }

    /// All tasks of one job end so. Answers how many they were.
    pub fn end(&mut self, job: &str, state: TaskState) -> usize {
        let tasks = self.tasks_of(job);
        tasks.iter().for_each(|it| self.set(it, state));
        tasks.len()
    }

    pub fn tasks(&self) -> Vec<String> {
        self.cluster.tasks.keys().cloned().collect()
    }

    /// The tasks of a job.
    pub fn tasks_of(&self, job: &str) -> Vec<String> {
        let name = format!("ChronosTask:{job}");
        let tasks = self.cluster.tasks.iter();
        let theirs = tasks.filter(|(_, it)| it.info.name == name);
        theirs.map(|(id, _)| id.clone()).collect()
    }

    /// All jobs.
    pub fn jobs_by_name(&self) -> OrdMap<JobName, Arc<Job>> {
        self.jobs.view().state.jobs
    }

    /// The runs of a job, the oldest first.
    pub fn runs(&self, job: &str) -> Vec<Run> {
        let state = self.jobs.view().state;
        let job = job.into();
        let runs = state.runs_of(&job).map(|it| (**it).clone());
        runs.collect()
    }
}
