//! Invariant checkers, based on the requests sent and on what actually happened.
//!
//! The checkers know what frameworks and the operator sent and received, which containers ran, what
//! is durable on each disk, and every entry that any master applied. They do not trust the state
//! machines: resource totals are recomputed, task launches are counted where containers start, and
//! durability is looked up on the simulated disks.

pub mod availability;
pub mod claims;
pub mod commands;
pub mod durability;
pub mod endpoints;
pub mod fences;
pub mod frameworks;
pub mod groups;
pub mod history;
pub mod jobs;
pub mod launch_once;
pub mod leaders;
pub mod moves;
pub mod nodes;
pub mod offers;
pub mod operator_requests;
pub mod outbox;
pub mod releases;
pub mod services;
pub mod single_task;
pub mod task_sets;
pub mod tasks;
pub mod updates;
pub mod volumes;

use crate::plan::ClusterSpec;
use tepui_master_machine::{
    Machine,
    output::{MasterOutput, OutboxMessage},
};
use tepui_model::wire;
use tepui_protocol::link;

/// All checkers of one run.
#[derive(Debug)]
pub struct Checkers {
    /// All masters apply the same log.
    pub history: history::HistoryChecker,
    /// Committed entries are durable on a quorum.
    pub durability: durability::DurabilityChecker,
    /// No message is sent before its send condition holds.
    pub outbox: outbox::OutboxChecker,
    /// The tasks that frameworks requested.
    pub tasks: tasks::TaskTracker,
    /// Each task runs at most once, on available resources.
    pub launches: launch_once::LaunchOnceChecker,
    /// Status updates are genuine, ordered and acknowledged.
    pub updates: updates::StatusUpdateChecker,
    /// Persistent volumes are created and destroyed only on request.
    pub volumes: volumes::VolumeChecker,
    /// Agents ignore stale leaders.
    pub fences: fences::FencingChecker,
    /// Agents skip no command.
    pub commands: commands::CommandSequences,
    /// No resource is offered twice, and no quota is exceeded.
    pub offers: offers::OfferChecker,
    /// No claim or hold outlives its bound.
    pub claims: claims::ClaimChecker,
    /// The endpoint table follows the tasks.
    pub endpoints: endpoints::EndpointChecker,
    /// No framework is removed before its failover timeout.
    pub frameworks: frameworks::FrameworkChecker,
    /// Acknowledged operator requests persist.
    pub operator_requests: operator_requests::OperatorRequestChecker,
    /// The state service is linearizable.
    pub registers: tepui_linearizability::LinearizabilityChecker,
    /// Elections through the state service have one leader at a time.
    pub leaders: leaders::LeaseElectionChecker,
    /// Each service instance and each job run has one task at a time.
    pub single_task: single_task::SingleTaskChecker,
    /// Acknowledged Marathon changes survive failover.
    pub services: services::ServiceChecker,
    /// Services keep the ready instances that they require.
    pub availability: availability::AvailabilityChecker,
    /// Indexes, `preDeploy`, canaries and resizes keep their promises.
    pub releases: releases::ReleaseChecker,
    /// Job runs that readers have seen survive failover.
    pub jobs: jobs::JobChecker,
    /// Arrays and gangs neither lose nor repeat an index.
    pub task_sets: task_sets::TaskSetChecker,
    /// The cluster autoscaler doubles no node and removes none that is in use.
    pub nodes: nodes::NodeChecker,
}

impl Checkers {
    /// Creates the checkers for a new run.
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
            claims: claims::ClaimChecker::default(),
            endpoints: endpoints::EndpointChecker::default(),
            frameworks: frameworks::FrameworkChecker::new(shape),
            operator_requests: operator_requests::OperatorRequestChecker::default(),
            registers: tepui_linearizability::LinearizabilityChecker::new(drift, leaps),
            leaders: leaders::LeaseElectionChecker::new(drift, leaps),
            single_task: single_task::SingleTaskChecker::default(),
            services: services::ServiceChecker::default(),
            availability: availability::AvailabilityChecker::default(),
            releases: releases::ReleaseChecker::default(),
            jobs: jobs::JobChecker::default(),
            task_sets: task_sets::TaskSetChecker::default(),
            nodes: nodes::NodeChecker::default(),
        }
    }

    /// Records that a master created its state machine for a leader term.
    pub fn on_term_started(&mut self, now: u64, master: usize, term: u64, machine: &Machine) {
        self.outbox.on_term_started(now, master, term);
        self.offers.reset_master(master);
        let _ = machine;
    }

    /// Records that a master discarded its state machine.
    pub fn on_term_ended(&mut self, master: usize) {
        self.outbox.on_term_ended(master);
        self.endpoints.on_term_ended(master);
        self.offers.reset_master(master);
    }

    /// Records that all masters and their disks were replaced from a backup. Later decisions are
    /// lost and may be made again. Agents and frameworks keep their state.
    pub fn on_backup_restored(&mut self) {
        self.history = history::HistoryChecker::default();
        self.durability = durability::DurabilityChecker::default();
        self.outbox = outbox::OutboxChecker::default();
        self.operator_requests.on_backup_restored();
        self.tasks.on_backup_restored();
        self.updates.on_backup_restored();
        self.services = services::ServiceChecker::default();
        self.availability.on_backup_restored();
        self.releases.on_backup_restored();
    }

    /// Checks the output of one step of a master's state machine. Returns violations with their
    /// checker names.
    pub fn check_step(
        &mut self,
        now: u64,
        master: usize,
        machine: &Machine,
        output: &MasterOutput,
    ) -> Vec<(&'static str, String)> {
        let mut violations = Vec::new();
        if let Err(text) = self.offers.check_step(master, machine.state(), output) {
            violations.push(("resources", text));
        }
        if let Err(text) = self
            .claims
            .check_step(now, master, &machine.claim_reports())
        {
            violations.push(("claims", text));
        }
        if !output.operations.is_empty()
            && let Err(text) = self.endpoints.check_step(master, machine.state())
        {
            violations.push(("endpoints", text));
        }
        violations
    }

    /// Checks a message that a master sends.
    pub fn check_sent(
        &mut self,
        now: u64,
        master: usize,
        outgoing: &OutboxMessage,
    ) -> Result<(), String> {
        self.outbox
            .check_sent(now, master, outgoing, &self.durability, &self.history)
    }

    /// Checks that a task whose container has started is allowed to run.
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

    /// Records that the running container of a task has exited.
    pub fn on_task_ended(&mut self, agent: usize, task: &str, success: bool, killed: bool) {
        self.launches.on_task_ended(agent, task, success, killed);
        self.volumes.on_task_ended(task);
    }

    /// Records that an agent's checkpoint record is durable.
    pub fn on_agent_record(&mut self, agent: usize, record: &link::Record) {
        self.fences.on_agent_record(agent, record);
        self.updates.on_agent_record(agent, record);
    }

    /// Checks a status update that a framework receives.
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
