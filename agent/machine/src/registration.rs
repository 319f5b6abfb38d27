//! Agent registration: master links, registration with backoff, ping timeouts and shutdown.

use crate::{
    input::LinkId, machine::Machine, output::ProcessCommand, reconfiguration::changed_total,
};
use core::time::Duration;
use prost::Message;
use tepui_model::{
    digest::{Digest, DigestHeader},
    time::Instant,
    wire,
};
use tepui_protocol::link::{self, agent_message, record::Kind};

/// The state of an open link to a master.
#[derive(Debug, Default)]
pub(crate) struct MasterLinkState {
    /// The master's leader term, or 0 if it sent none.
    term: u64,
}

/// Exponential backoff between registration attempts.
#[derive(Debug, Default)]
pub(crate) struct RegistrationBackoff {
    /// Upper limit of the next delay. Doubles with each unanswered attempt.
    max_delay: Duration,
    next_attempt_at: Option<Instant>,
}

/// Consecutive registration rejections, counted for backoff.
#[derive(Debug, Default)]
pub(crate) struct RegistrationRejections {
    /// The rejecting leader's term. The count resets for a new leader, which may decide
    /// differently.
    term: u64,
    count: u32,
}

/// Detects a master that has gone silent on the registered link.
#[derive(Debug, Default)]
pub(crate) struct PingTimer {
    /// The total ping timeout set by the master; zero if it set none.
    timeout: Duration,
    deadline: Option<Instant>,
}

impl Machine {
    pub(crate) fn handle_link_up(&mut self, link: LinkId, term: u64) {
        self.links.insert(link, MasterLinkState { term });
        if let Some(current) = self.registered_link.filter(|_| term != 0) {
            // Several links can lead to the same leader: through different addresses, or while an
            // old link is not yet known to be closed. A deposed leader may also still believe that
            // it leads.
            if term <= self.term_of(current) {
                return;
            }
            self.lose_registration();
        }
        if self.recovered {
            if term != 0 {
                // This leader has not ignored an attempt yet, so reset the backoff.
                self.registration = RegistrationBackoff::default();
            }
            self.register(link);
        }
    }

    pub(crate) fn handle_link_down(&mut self, link: LinkId) {
        self.links.remove(&link);
        if self.registered_link == Some(link) {
            self.lose_registration();
            if let Some(other) = self.newest_leader_link() {
                self.register(other);
            }
        }
    }

    fn term_of(&self, link: LinkId) -> u64 {
        self.links.get(&link).map_or(0, |it| it.term)
    }

    /// Returns a link to the leader with the highest term.
    fn newest_leader_link(&self) -> Option<LinkId> {
        let newest = self.links.iter().max_by_key(|(_, it)| it.term);
        newest.map(|(link, _)| *link)
    }

    fn lose_registration(&mut self) {
        self.registered_link = None;
        self.ping_timer.deadline = None;
        self.task_update_manager.clear();
        self.operation_update_manager.clear();
    }

    /// Registers on every link to the leader with the highest term. Requires container recovery to
    /// have finished, so that the reported tasks are accurate.
    pub(crate) fn register_with_newest_leader(&mut self) {
        let newest = self.newest_leader_link().map(|it| self.term_of(it));
        let leaders = self.links.iter().filter(|(_, it)| Some(it.term) == newest);
        let links: Vec<LinkId> = leaders.map(|(link, _)| *link).collect();
        for link in links {
            self.register(link);
        }
    }

    fn register(&mut self, to: LinkId) {
        let is_first_attempt = self.registration.max_delay.is_zero();
        let factor = self.options.timeouts.registration_backoff;
        let backoff_limit = self.options.timeouts.registration_backoff_max;
        self.registration.max_delay = match self.registration.max_delay {
            Duration::ZERO => factor * 2,
            max_delay => (max_delay * 2).min(backoff_limit),
        };
        // Full jitter spreads out the registrations of a cluster's agents.
        let wait = self
            .registration
            .max_delay
            .mul_f64(self.next_random() as f64 / u64::MAX as f64);
        self.registration.next_attempt_at = Some(self.now + wait.max(factor));
        let term = self.term_of(to);
        let was_registered =
            !self.state.identity.agent_id.is_empty() && !self.state.fence.cluster_id.is_empty();
        // Only the first attempt sends a digest. If the master does not respond, send the full
        // state.
        if is_first_attempt && was_registered && term != 0 {
            let attach = self.attach_message(term);
            self.send_to_master(to, agent_message::Kind::Attach(attach));
        } else {
            self.send_full_registration(to);
        }
    }

    pub(crate) fn send_full_registration(&mut self, to: LinkId) {
        // It would register as a new agent while it waits for its tasks to exit.
        if self.has_left() || self.has_shut_down {
            return;
        }
        let register = link::Register {
            term: self.term_of(to),
            ..self.register_message()
        };
        self.send_to_master(to, agent_message::Kind::Register(Box::new(register)));
    }

    fn attach_message(&self, term: u64) -> link::Attach {
        let state = &self.state;
        let total = self.total_resources();
        let mut digest = Digest::new(DigestHeader {
            cluster_id: &state.fence.cluster_id,
            incarnation: state.fence.incarnation,
            info_payload: &self.options.info.encode_to_vec(),
            address: &self.options.address,
            version: &self.options.version,
            capabilities: &self.options.capabilities,
            boot_id: &self.options.boot_id,
            total: &total,
        });
        for task in state.tasks.values().filter(|it| !it.progress.silent) {
            let launched = &task.launched;
            digest.task(
                &launched.framework_id,
                &launched.task_id,
                &launched.container_id,
                task.is_terminal(),
            );
        }
        for (key, executor) in state.custom_executors() {
            digest.executor(&key.0, &key.1, &executor.container_id);
        }
        link::Attach {
            agent_id: state.identity.agent_id.clone(),
            digest: digest.finish(),
            commands_done: state.commands_done,
            term,
        }
    }

    fn register_message(&self) -> link::Register {
        let agent_state = &self.state;
        let tasks = agent_state.tasks.values().filter(|it| !it.progress.silent);
        let uuid_and_state = |payload: Option<&bytes::Bytes>| {
            let status = payload.map(|it| wire::TaskStatus::decode(it.clone()).unwrap_or_default());
            let state = status.as_ref().map_or(0, |it| it.state);
            (status.and_then(|it| it.uuid).unwrap_or_default(), state)
        };
        link::Register {
            agent_id: agent_state.identity.agent_id.clone(),
            info_payload: self.options.info.encode_to_vec().into(),
            address: self.options.address.clone(),
            version: self.options.version.clone(),
            capabilities: self.options.capabilities.clone(),
            boot_id: self.options.boot_id.clone(),
            total: changed_total(agent_state, &self.options)
                .unwrap_or_else(|| self.total_resources()),
            commands_done: agent_state.commands_done,
            fence: (!agent_state.fence.cluster_id.is_empty()).then(|| agent_state.fence.clone()),
            tasks: tasks
                .map(|task| {
                    let (update_uuid, update_state) = uuid_and_state(task.pending_updates.front());
                    link::AgentTask {
                        framework_id: task.launched.framework_id.clone(),
                        task_id: task.launched.task_id.clone(),
                        container_id: task.launched.container_id.clone(),
                        state: task.progress.state,
                        executor_id: if task.launched.under_executor || task.launched.in_group {
                            task.launched.executor_id.clone()
                        } else {
                            String::new()
                        },
                        update_uuid,
                        update_state,
                        task_info_payload: task.launched.task_info_payload.clone(),
                        resources: task.launched.resources.clone(),
                    }
                })
                .collect(),
            executors: agent_state
                .custom_executors()
                .map(|(_, it)| link::AgentExecutor {
                    framework_id: it.framework_id.clone(),
                    executor_info_payload: it.info_payload.clone(),
                    resources: it.resources.clone(),
                    container_id: it.container_id.clone(),
                })
                .collect(),
            resource_version_uuid: String::new(),
            framework_info_payloads: agent_state.framework_payloads.values().cloned().collect(),
            operations: agent_state
                .operations
                .values()
                .map(|it| link::AgentOperation {
                    uuid: it.operation_uuid.clone(),
                    state: wire::OperationState::OperationFinished as i32,
                })
                .collect(),
            principal: String::new(),
            term: 0,
            former: (self.former_resources.clone()).filter(|_| agent_state.total.is_none()),
        }
    }

    /// Sets what an agent without checkpoints tells the masters about its volumes.
    #[must_use]
    pub fn with_former_resources(mut self, former: Option<link::FormerResources>) -> Machine {
        self.former_resources = former;
        self
    }

    /// Returns the total resources and their cluster, once a master has confirmed them.
    pub fn confirmed_resources(&self) -> Option<link::FormerResources> {
        Some(link::FormerResources {
            cluster_id: self.state.fence.cluster_id.clone(),
            total: self.state.total.clone()?,
        })
    }

    /// Returns the total resources with reservations and volumes applied, or the configured
    /// resources if no totals are checkpointed yet.
    pub(crate) fn total_resources(&self) -> Vec<wire::Resource> {
        let checkpointed = self.state.total.clone();
        checkpointed.unwrap_or_else(|| self.options.info.resources.clone())
    }

    pub(crate) fn registration_deadline(&self) -> Option<Instant> {
        let can_register =
            self.registered_link.is_none() && self.recovered && !self.links.is_empty();
        self.registration.next_attempt_at.filter(|_| can_register)
    }

    pub(crate) fn register_if_due(&mut self) {
        if self
            .registration_deadline()
            .is_some_and(|at| at <= self.now)
        {
            self.registration.next_attempt_at = None;
            self.register_with_newest_leader();
        }
    }

    pub(crate) fn ping_deadline(&self) -> Option<Instant> {
        self.ping_timer.deadline
    }

    /// Drops the registration and reconnects if the ping timeout has expired.
    pub(crate) fn reconnect_on_ping_timeout(&mut self) {
        let Some(link) = self.registered_link else {
            return;
        };
        if self.ping_timer.deadline.is_some_and(|at| at <= self.now) {
            // Another link may already lead to restored masters, whose term need not be higher.
            self.handle_link_down(link);
            let after = Duration::ZERO;
            self.push_process_command(ProcessCommand::Reconnect { link, after });
        }
    }

    /// Restarts the ping timeout. Any message from the leader proves that it is alive.
    pub(crate) fn reset_ping_timer(&mut self, from: LinkId) {
        if self.registered_link == Some(from) && !self.ping_timer.timeout.is_zero() {
            self.ping_timer.deadline = Some(self.now + self.ping_timer.timeout);
        }
    }

    pub(crate) fn handle_registration_rejected(&mut self, from: LinkId, rejection: link::Refused) {
        self.is_gone |= rejection.is_gone;
        if rejection.shutdown && self.is_leaving() {
            return self.handle_removal(rejection.message);
        }
        if rejection.shutdown {
            self.shut_down(rejection.message);
            return;
        }
        let term = self.term_of(from);
        if self.rejections.term != term {
            self.rejections = RegistrationRejections { term, count: 0 };
        }
        // Back off: the master will keep rejecting the agent until an operator changes something.
        let timeouts = &self.options.timeouts;
        let multiplier = 2_u32.saturating_pow(self.rejections.count);
        let after = timeouts.registration_backoff.saturating_mul(multiplier);
        let after = after.min(timeouts.registration_backoff_max);
        self.rejections.count = self.rejections.count.saturating_add(1);
        self.push_process_command(ProcessCommand::Reconnect { link: from, after });
    }

    pub(crate) fn handle_registered(&mut self, from: LinkId, registered: link::Registered) {
        if self.has_left() {
            return self.unregister_if_leaving(from);
        }
        let current_id = &self.state.identity.agent_id;
        if !current_id.is_empty() && *current_id != registered.agent_id {
            // A new ID means that the master has forgotten the old agent and considers its tasks
            // lost.
            let tasks: Vec<_> = self.state.tasks.keys().cloned().collect();
            self.kill_all_executors();
            for key in tasks {
                self.kill_task_silently(&key);
            }
        }
        let identity = link::Identity {
            agent_id: registered.agent_id,
            info_payload: self.options.info.encode_to_vec().into(),
        };
        if self.state.identity != identity {
            self.set_identity(identity);
        }
        if !registered.total.is_empty() && self.state.total.as_ref() != Some(&registered.total) {
            self.record(Kind::Totals(link::Totals {
                total: registered.total,
            }));
        }
        self.registered_link = Some(from);
        self.registration = RegistrationBackoff::default();
        self.rejections = RegistrationRejections::default();
        self.ping_timer.timeout = Duration::from_nanos(registered.total_ping_timeout_ns);
        self.reset_ping_timer(from);
        self.resend_all_updates();
        self.send_pending_executor_exits();
        self.resend_oversubscribed();
        self.unregister_if_leaving(from);
    }

    pub(crate) fn handle_ping(&mut self, from: LinkId, connected: bool) {
        let is_registered_link = self.registered_link == Some(from);
        self.send_to_master(
            from,
            agent_message::Kind::Pong(link::Pong {
                connected: is_registered_link,
            }),
        );
        if is_registered_link && !connected {
            // The master considers this link disconnected.
            self.lose_registration();
            self.register(from);
        }
    }

    /// Handles SIGUSR1: asks the master to remove the agent, then shuts down. An agent with a
    /// departure policy first waits for the master's confirmation.
    pub(crate) fn unregister(&mut self) {
        if self.departure.is_some() {
            return self.leave("the agent was asked to leave");
        }
        if let Some(link) = self.registered_link {
            self.send_to_master(link, agent_message::Kind::Unregister(link::Unregister {}));
        }
        self.shut_down("the agent was asked to unregister (SIGUSR1)".to_owned());
    }

    /// Kills all tasks and executors without sending status updates.
    pub(crate) fn kill_everything(&mut self) {
        self.kill_all_executors();
        let tasks: Vec<_> = self.state.tasks.keys().cloned().collect();
        for key in tasks {
            self.kill_task_silently(&key);
        }
    }

    /// Kills all tasks and executors, and exits. The agent ID is not reused.
    pub(crate) fn shut_down(&mut self, reason: String) {
        self.has_shut_down = true;
        self.kill_everything();
        self.set_identity(link::Identity::default());
        self.push_process_command(ProcessCommand::Exit(reason));
    }

    /// Checkpoints a new identity. If the agent ID changes, the command sequence restarts at zero
    /// and any drain of the old agent is canceled.
    fn set_identity(&mut self, identity: link::Identity) {
        if self.state.identity.agent_id != identity.agent_id {
            self.record(Kind::CommandsDone(link::CommandsDone { up_to: 0 }));
            if self.state.draining.is_some() {
                self.record(Kind::Draining(link::Draining::default()));
            }
        }
        self.record(Kind::Identity(identity));
    }
}
