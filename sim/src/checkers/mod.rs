//! What must always hold, judged by what was asked for and what really happened.
//!
//! The checkers know what frameworks and the operator sent and were told, which containers really
//! ran, what is durable on which disk, and every entry that any master applied. Of the machines
//! they believe nothing: amounts are added up anew, lives of tasks are counted where containers
//! start, and durability is looked up on the simulated disks.

pub mod commands;
pub mod durability;
pub mod fences;
pub mod frameworks;
pub mod history;
pub mod jobs;
pub mod launch_once;
pub mod leaders;
pub mod offers;
pub mod operator_requests;
pub mod outbox;
pub mod registers;
pub mod services;
pub mod single_task;
pub mod tasks;
pub mod updates;
pub mod volumes;

use crate::plan::ClusterSpec;
use tepui_master_machine::{
    Machine,
    output::{MasterOutput, OutboxMessage},
};
use tepui_model::{link, wire};

/// All of them.
#[derive(Debug)]
pub struct Checkers {
    /// One history on all masters.
    pub history: history::HistoryChecker,
    /// What is committed is durable on a quorum.
    pub durability: durability::DurabilityChecker,
    /// Nothing leaves before it may.
    pub outbox: outbox::OutboxChecker,
    /// What was asked for.
    pub tasks: tasks::TaskTracker,
    /// One life for each task, on resources that are there.
    pub launches: launch_once::LaunchOnceChecker,
    /// Each update once, in order, none invented.
    pub updates: updates::StatusUpdateChecker,
    /// Data is made and destroyed by order alone.
    pub volumes: volumes::VolumeChecker,
    /// Agents obey no leader of before.
    pub fences: fences::FencingChecker,
    /// Agents skip no command.
    pub commands: commands::CommandSequences,
    /// Nothing is offered twice, no quota is passed.
    pub offers: offers::OfferChecker,
    /// No framework is forgotten too soon.
    pub frameworks: frameworks::FrameworkChecker,
    /// What the operator was promised.
    pub operator_requests: operator_requests::OperatorRequestChecker,
    /// What clients of the state service saw.
    pub registers: registers::LinearizabilityChecker,
    /// Who was elected by it.
    pub leaders: leaders::LeaseElectionChecker,
    /// One task for each instance of a service and each run of a job.
    pub single_task: single_task::SingleTaskChecker,
    /// What clients of services were promised.
    pub services: services::ServiceChecker,
    /// What was seen of runs stays.
    pub jobs: jobs::JobChecker,
}

impl Checkers {
    /// Nothing has happened.
    pub fn new(shape: &ClusterSpec) -> Checkers {
        let drift = 2 * shape.drift.unsigned_abs().max(1_000_000);
        let leaps = shape.clock_jumps * crate::clock::SECOND;
        Checkers {
            history: history::HistoryChecker::default(),
            durability: durability::DurabilityChecker::default(),
            outbox: outbox::OutboxChecker::default(),
            tasks: tasks::TaskTracker::new(shape),
            launches: launch_once::LaunchOnceChecker::default(),
            updates: updates::StatusUpdateChecker::default(),
            volumes: volumes::VolumeChecker::default(),
            fences: fences::FencingChecker::default(),
            commands: commands::CommandSequences::default(),
            offers: offers::OfferChecker::default(),
            frameworks: frameworks::FrameworkChecker::new(shape),
            operator_requests: operator_requests::OperatorRequestChecker::default(),
            registers: registers::LinearizabilityChecker::new(drift, leaps),
            leaders: leaders::LeaseElectionChecker::new(drift, leaps),
            single_task: single_task::SingleTaskChecker::default(),
            services: services::ServiceChecker::default(),
            jobs: jobs::JobChecker::default(),
        }
    }

    /// A machine was born.
    pub fn on_term_started(&mut self, now: u64, master: usize, term: u64, machine: &Machine) {
        self.outbox.on_term_started(now, master, term);
        self.offers.reset_master(master);
        let _ = machine;
    }

    /// A machine was thrown away.
    pub fn on_term_ended(&mut self, master: usize) {
        self.outbox.on_term_ended(master);
        self.offers.reset_master(master);
    }

    /// All masters and their disks are gone, and a backup takes their place: what was decided
    /// since is forgotten, and may be promised anew. What agents and frameworks know stays.
    pub fn on_backup_restored(&mut self) {
        self.history = history::HistoryChecker::default();
        self.durability = durability::DurabilityChecker::default();
        self.outbox = outbox::OutboxChecker::default();
        self.operator_requests.on_backup_restored();
        self.tasks.on_backup_restored();
        self.updates.on_backup_restored();
    }

    /// A machine has made a step.
    pub fn check_step(
        &mut self,
        now: u64,
        master: usize,
        machine: &Machine,
        output: &MasterOutput,
    ) -> Vec<(&'static str, String)> {
        let _ = now;
        let mut violations = Vec::new();
        if let Err(text) = self.offers.check_step(master, machine.state(), output) {
            violations.push(("resources", text));
        }
        violations
    }

    /// A message leaves a master.
    pub fn check_sent(
        &mut self,
        now: u64,
        master: usize,
        outgoing: &OutboxMessage,
    ) -> Result<(), String> {
        self.outbox
            .check_sent(now, master, outgoing, &self.durability, &self.history)
    }

    /// A task's container has come up.
    pub fn check_task_started(
        &mut self,
        now: u64,
        agent: usize,
        task: &str,
        container: &str,
    ) -> Result<(), String> {
        self.launches
            .check_started(now, agent, task, container, &self.tasks)?;
        self.single_task
            .check_started(now, task, &self.tasks, &self.launches)
    }

    /// A task's container that ran has ended.
    pub fn on_task_ended(&mut self, agent: usize, task: &str, success: bool, killed: bool) {
        self.launches.on_task_ended(agent, task, success, killed);
        self.volumes.on_task_ended(task);
    }

    /// A record of an agent is durable.
    pub fn on_agent_record(&mut self, agent: usize, record: &link::Record) {
        self.fences.on_agent_record(agent, record);
        self.updates.on_agent_record(agent, record);
    }

    /// A framework is told about a task.
    pub fn check_status_update(
        &mut self,
        now: u64,
        framework: usize,
        status: &wire::TaskStatus,
    ) -> Result<(), String> {
        self.updates
            .check_received(now, framework, status, &self.tasks, &self.launches)
    }
}
