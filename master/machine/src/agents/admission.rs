//! Agent admission: assigns the ID of a registering agent, updates its record in the log, and binds
//! its link.
//!
//! The log is authoritative for admission, task assignment, reservations, volumes, and the intent
//! to kill or drain. The agent is authoritative for what is running; `agent_reconcile` has the
//! rules for its tasks. The rules for the agent itself:
//!
//! | log | agent | result |
//! |---|---|---|
//! | command unconfirmed | - | the command is resent |
//! | any | boot ID changed | the agent keeps its ID |
//! | agent known | work directory wiped | new ID; tasks of the old ID are LOST |
//! | agent removed | has volumes | new ID, with the reservations of the old one |
//! | resources differ | other resources checkpointed | the log wins |

use std::sync::Arc;

use tepui_auth::hosts::CERTIFICATE_PREFIX;
use tepui_model::agent::{AgentInfo, Host};
use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};
use tepui_state::AgentRecord;

use crate::agents::agent_table::{AgentAddr, AgentTableEntry};
use crate::agents::registration::{RegistrationRejection, ValidatedRegistration};
use crate::agents::unreachable::AgentRemovalReason;
use crate::counters::Counter;
use crate::machine::Machine;
use crate::offers::offer_operations::check_range_and_item_limit;
use crate::output::{Destination, ResponseStatus};
use crate::tasks::statuses::is_terminal;

impl Machine {
    pub(crate) fn admit_agent(
        &mut self,
        registration: ValidatedRegistration,
    ) -> Result<(), RegistrationRejection> {
        if registration.register.agent_id.is_empty() {
            self.admit_new_agent(registration)
        } else {
            self.readmit_agent(registration)
        }
    }

    // ------------------------------------------------------------ first registration

    fn admit_new_agent(
        &mut self,
        registration: ValidatedRegistration,
    ) -> Result<(), RegistrationRejection> {
        let mut repeated = None;
        if let Some(known) = self.agents.find_by_address(&registration.address).cloned() {
            if self.is_repeated_registration(&known, &registration) {
                repeated = Some(known);
            } else {
                // The agent's work directory was wiped, or another agent took over its address.
                if !self.is_of_former_host(&known) {
                    self.check_agent_principal(&known, &registration)?;
                }
                self.check_address_not_in_use(&known, &registration)?;
                self.remove_agent(&known, AgentRemovalReason::Replaced);
            }
        }
        let total = match repeated.as_ref().and_then(|known| self.state.agent(known)) {
            Some(record) => record.resources(),
            None => self.take_over_reservations(&registration)?,
        };
        let agent_id = match repeated {
            Some(agent_id) => {
                self.close_previous_link(&agent_id);
                agent_id
            }
            None => self.next_unused_agent_id(),
        };
        let mut record = self.build_agent_record(&agent_id, &registration, &total);
        record.wall_registered = self.wall.as_secs();
        self.log_operation(Kind::PutAgent(Box::new(log::PutAgent {
            agent: Some(record),
        })));
        self.counters.increment(Counter::SlaveRegistrations);
        self.bind_agent_link(&agent_id, &registration, total, false);
        Ok(())
    }

    /// Returns whether the agent's principal is the certificate of a host that has left the cluster.
    fn is_of_former_host(&self, agent_id: &AgentId) -> bool {
        let owner = self.state.agent(agent_id).map_or("", |it| &it.principal);
        let directory = self.config.authorizer.teams();
        owner.starts_with(CERTIFICATE_PREFIX)
            && directory.is_some_and(|it| it.grants(Some(owner)).is_empty())
    }

    /// Checks that only the principal that registered an agent can replace it or re-register as it.
    fn check_agent_principal(
        &self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
    ) -> Result<(), RegistrationRejection> {
        if self.is_agent_owner(agent_id, registration.principal.as_ref()) {
            Ok(())
        } else {
            Err(RegistrationRejection::retry(format!(
                "agent '{agent_id}' was registered by another principal: authenticate as that \
                 principal, or mark the agent gone and start with an empty work directory"
            )))
        }
    }

    /// Rejects the registration if a connected, and therefore live, agent claims the same address.
    /// This happens when two agents are both left at the default loopback address.
    fn check_address_not_in_use(
        &self,
        other: &AgentId,
        registration: &ValidatedRegistration,
    ) -> Result<(), RegistrationRejection> {
        if !self.agents.is_connected(other) {
            return Ok(());
        }
        Err(RegistrationRejection::retry(format!(
            "connected agent '{other}' already has the address {}: give each agent its own --ip \
             and --port",
            registration.register.address
        )))
    }

    /// Generates an agent ID, skipping any that an agent has already registered with.
    fn next_unused_agent_id(&mut self) -> AgentId {
        loop {
            let id = self.ids.next_agent_id();
            if self.state.agent(&id).is_none() {
                return id;
            }
        }
    }

    /// Returns whether this is a retry of a first registration whose response was lost. Nothing can
    /// have happened on the agent since, so it may get the same ID.
    fn is_repeated_registration(
        &self,
        known: &AgentId,
        registration: &ValidatedRegistration,
    ) -> bool {
        let Some(record) = self.state.agent(known) else {
            return false;
        };
        // A record from a backup does not tell what has happened since.
        !record.is_awaited
            && record.boot_id == registration.register.boot_id
            && record.info_payload == registration.register.info_payload
            && record.last_command == 0
            && record.wall_reregistered.is_none()
            && self.state.tasks_of_agent(known).next().is_none()
    }

    // ------------------------------------------------------------ re-registration

    fn readmit_agent(
        &mut self,
        registration: ValidatedRegistration,
    ) -> Result<(), RegistrationRejection> {
        let agent_id = AgentId::from(registration.register.agent_id.as_str());
        tepui_model::id::validate("agent_id", agent_id.as_str())
            .map_err(|error| RegistrationRejection::retry(error.to_string()))?;
        self.check_agent_principal(&agent_id, &registration)?;
        let known = self.state.agent(&agent_id).cloned();
        let should_adopt = match &known {
            None => true,
            Some(record) => {
                if record.is_given_up() {
                    return Err(RegistrationRejection::gone());
                } else if record.state() == log::AgentState::Gone {
                    let message = "the agent was removed; restart it to register as a new agent";
                    return Err(RegistrationRejection::shutdown(message));
                }
                self.check_same_host(record, &registration)?;
                // After a restore from backup, the agent may know more than the log.
                let fence = registration.register.fence.as_ref();
                fence.is_some_and(|fence| fence.incarnation < self.state.cluster().incarnation)
            }
        };
        // If the log has forgotten the agent or is older than it, continue from the agent's
        // reservations, volumes and command sequence number. The agent treats a command with a
        // number it has already seen as done.
        let commands_done = registration.register.commands_done;
        let diverged = if should_adopt {
            self.find_diverged_commands(&agent_id, &registration.register)
        } else {
            None
        };
        let is_agent_ahead = diverged.is_some();
        let mut has_shrunk = false;
        let total = match known.as_ref().filter(|_| !is_agent_ahead) {
            None => registration.total.clone(),
            Some(record) => {
                let total = total_after_reregistration(record, &registration)?;
                // Tasks fit the total that they were launched on, even if their records do not: an
                // unreachable task may have ended, and its resources may have gone to another.
                has_shrunk =
                    Resources::from_wire(&record.total()).is_ok_and(|it| !total.contains(&it));
                if has_shrunk {
                    self.check_usage_fits_total(&agent_id, &registration.register, &total)?;
                }
                total
            }
        };
        if let Some(other) = self.agents.find_by_address(&registration.address).cloned()
            && other != agent_id
        {
            // Two agents cannot listen on one address, so the other one must be gone.
            self.check_agent_principal(&other, &registration)?;
            self.check_address_not_in_use(&other, &registration)?;
            self.remove_agent(&other, AgentRemovalReason::Replaced);
        }
        if known.is_none() {
            self.end_absences_of_host(&registration.address, &total);
        }
        self.close_previous_link(&agent_id);

        let was_unreachable = known
            .as_ref()
            .is_some_and(|record| record.state() == log::AgentState::Unreachable);
        let changed = is_agent_ahead
            || self.needs_principal_stored(&agent_id, registration.principal.as_ref())
            || known
                .as_ref()
                .is_none_or(|record| is_record_outdated(record, &registration, &total));
        if changed {
            let mut record = self.build_agent_record(&agent_id, &registration, &total);
            if is_agent_ahead {
                record.last_command = record.last_command.max(commands_done);
            }
            record.wall_registered = known
                .as_ref()
                .map_or(self.wall.as_secs(), |record| record.wall_registered);
            self.log_operation(Kind::PutAgent(Box::new(log::PutAgent {
                agent: Some(record),
            })));
        }
        self.log_operation(Kind::AgentConnected(log::AgentConnected {
            agent_id: agent_id.as_str().to_owned(),
            wall_time: self.wall.as_secs(),
        }));
        self.confirm_commands(&agent_id, registration.register.commands_done);
        self.supersede_stale_totals(&agent_id, &total);
        self.counters.increment(Counter::SlaveReregistrations);
        self.is_readmitting = true;
        if should_adopt || has_shrunk {
            // Before the allocator gets the total, which may lack what these used.
            self.reconcile_agent_executors(&agent_id, &registration);
            self.release_ended_tasks(&agent_id, &registration);
        }
        self.bind_agent_link(&agent_id, &registration, total, true);
        self.reconcile_agent_executors(&agent_id, &registration);
        if should_adopt {
            self.adopt_reported_state(&agent_id, &registration);
        }
        self.reconcile_agent_tasks(&agent_id, &registration, was_unreachable || known.is_none());
        if was_unreachable {
            self.restore_executors(&agent_id, &registration);
        }
        self.shut_down_unknown_executors(&agent_id, &registration);
        if let Some(diverged) = diverged {
            self.repair_commands(&agent_id, diverged);
        }
        self.mark_operations_pending(&agent_id);
        self.is_readmitting = false;
        self.absences.settle(&agent_id);
        if known.is_some_and(|record| record.is_awaited) {
            self.report_instances_on(&agent_id);
        }
        // The agent's last task may have been removed just now, or while it was unreachable.
        self.finish_drain_if_empty(&agent_id);
        self.resume_graceful_drain(&agent_id);
        if was_unreachable && self.is_deactivated(&agent_id) {
            // Its inverse offers ended when it became unreachable.
            self.handle_activation_change(&agent_id);
        }
        Ok(())
    }

    /// Appends a command with the current total if the pending commands carry a total from before
    /// the agent was reconfigured.
    fn supersede_stale_totals(&mut self, agent_id: &AgentId, total: &Resources) {
        let newest = self.state.pending_commands(agent_id).filter_map(|command| {
            match command.decode().kind {
                Some(log::command::Kind::ApplyOperation(it)) => Some(it.total),
                Some(log::command::Kind::SetResources(it)) => Some(it.total),
                _ => None,
            }
        });
        let outdated = newest.last().is_some_and(|newest| {
            !Resources::from_wire(&newest).is_ok_and(|newest| newest.is_equivalent(total))
        });
        if outdated {
            let set = log::SetResources {
                total: total.to_wire(),
            };
            self.issue_command(agent_id, log::command::Kind::SetResources(set));
        }
    }

    fn check_same_host(
        &self,
        record: &AgentRecord,
        registration: &ValidatedRegistration,
    ) -> Result<(), RegistrationRejection> {
        let known = AgentAddr::parse(&record.address);
        let hostname = Host::from_payload(&record.info_payload).hostname;
        if known.is_some_and(|known| known.ip != registration.address.ip)
            || *hostname != *registration.info.hostname
        {
            return Err(RegistrationRejection::shutdown(format!(
                "the agent was registered as {hostname} at {}, but is re-registering as {} at {}; \
                 restart it to register as a new agent",
                record.address, registration.info.hostname, registration.register.address
            )));
        }
        Ok(())
    }

    /// Checks that what the agent still runs, or is about to, fits into `total`. Revocable resources
    /// are excluded: the oversubscription estimate is not known yet and may be below the amount in use.
    fn check_usage_fits_total(
        &self,
        agent_id: &AgentId,
        register: &link::Register,
        total: &Resources,
    ) -> Result<(), RegistrationRejection> {
        let confirmed = if self.was_command_issued(agent_id, register.commands_done) {
            register.commands_done
        } else {
            0
        };
        let mut tasks = self.unconfirmed_launches(agent_id, confirmed);
        let running = register.tasks.iter().filter(|it| !is_terminal(it.state));
        tasks.extend(
            running.map(|it| (it.framework_id.as_str().into(), it.task_id.as_str().into())),
        );
        let mut containers = self.unconfirmed_executors(agent_id, confirmed);
        containers.extend(register.executors.iter().map(|it| it.container_id.clone()));
        let mut used = Resources::default();
        for (framework_id, task_id, task) in self.state.tasks_of_agent(agent_id) {
            if tasks.contains(&(framework_id.clone(), task_id.clone())) {
                used.add(&task.allocated_resources().unallocate());
            }
        }
        for (_, _, executor) in self.state.executors_of_agent(agent_id) {
            if containers.contains(&executor.container_id) {
                let resources = Resources::from_wire(&executor.resources).unwrap_or_default();
                used.add(&resources.unallocate());
            }
        }
        let used = used.non_shared().non_revocable();
        if total.contains(&used) {
            return Ok(());
        }
        // Shutting down would kill those tasks.
        Err(RegistrationRejection::retry(format!(
            "the agent's total resources ({total}) do not cover what its tasks use ({used}); \
             restart it with its previous resources"
        )))
    }

    /// Closes the agent's existing link, if any. The newest link wins.
    pub(crate) fn close_previous_link(&mut self, agent_id: &AgentId) {
        if let Some(connection) = self.agents.connection(agent_id) {
            self.detach_agent(agent_id);
            self.close_connection(
                Destination::Agent(connection),
                ResponseStatus::Conflict,
                "the agent reconnected on another link",
            );
        }
    }

    fn build_agent_record(
        &self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
        total: &Resources,
    ) -> log::Agent {
        let mut record = match self.state.agent(agent_id) {
            Some(record) => record.decode(),
            None => log::Agent::default(),
        };
        let register = &registration.register;
        record.agent_id = agent_id.as_str().to_owned();
        record.set_state(log::AgentState::Admitted);
        record.info_payload = register.info_payload.clone();
        record.address = register.address.clone();
        record.version = register.version.clone();
        record.capabilities = register.capabilities.clone();
        record.boot_id = register.boot_id.clone();
        record.total = total.to_wire();
        record.resource_version_uuid = register.resource_version_uuid.clone();
        record.disconnected_at_ns = None;
        if let Some(principal) = &registration.principal {
            record.principal = principal.as_str().to_owned();
        }
        record
    }

    /// Binds the link to the agent, sends the agent its ID, total and pending commands, and starts
    /// offering its resources.
    fn bind_agent_link(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
        total: Resources,
        is_reregistration: bool,
    ) {
        let total = self.agents.intern_total(total);
        let agent = AgentTableEntry {
            connection: Some(registration.connection),
            has_connected: true,
            unanswered_pings: 0,
            host: Arc::new(Host::from_payload(&registration.register.info_payload)),
            address: registration.address.clone(),
            capabilities: registration.capabilities,
            total,
            oversubscribed: None,
        };
        self.cancel_unreachable(agent_id);
        self.reset_conditions(agent_id, registration.connection);
        self.agents.insert_connected(
            agent_id,
            registration.connection,
            agent,
            self.now,
            self.config.agent_ping_timeout,
        );
        self.send_registered(agent_id, is_reregistration);
        self.sync_agent_to_allocator(agent_id);
        self.publish_agent_status(agent_id);
        self.schedule_lifetime_drain(agent_id);
    }

    /// Sends the registration response with the agent's ID and total, then its pending commands and
    /// a first ping.
    pub(crate) fn send_registered(&mut self, agent_id: &AgentId, is_reregistration: bool) {
        let total_ping_timeout = self.config.total_ping_timeout();
        let total = self
            .state
            .agent(agent_id)
            .map(|record| record.total())
            .unwrap_or_default();
        self.send_to_agent(
            agent_id,
            ToAgent::Registered(link::Registered {
                agent_id: agent_id.as_str().to_owned(),
                total_ping_timeout_ns: u64::try_from(total_ping_timeout.as_nanos())
                    .unwrap_or(u64::MAX),
                total,
                reregistered: is_reregistration,
            }),
        );
        self.send_networks(agent_id);
        self.send_pending_commands(agent_id);
        self.send_to_agent(agent_id, ToAgent::Ping(link::Ping { connected: true }));
    }

    /// Sends all commands that the agent has not confirmed, in order.
    pub(crate) fn send_pending_commands(&mut self, agent_id: &AgentId) {
        let pending = self.state.pending_commands(agent_id);
        let pending: Vec<_> = pending.map(|it| it.decode()).collect();
        for command in pending {
            self.send_to_agent(agent_id, ToAgent::Command(command));
        }
    }
}

/// Returns the agent's total after re-registration: the logged total, adjusted by the changes to
/// the agent's configuration. Reserved resources and volumes cannot be removed by reconfiguration.
fn total_after_reregistration(
    record: &AgentRecord,
    registration: &ValidatedRegistration,
) -> Result<Resources, RegistrationRejection> {
    let mut total = Resources::from_wire(&record.total()).map_err(|error| {
        RegistrationRejection::retry(format!(
            "invalid total resources in the agent's record: {error}"
        ))
    })?;
    let old_resources = AgentInfo::from_payload(record.info_payload.clone()).resources;
    let new_resources = &registration.info.resources;
    if old_resources.is_equivalent(new_resources) {
        return Ok(total);
    }
    let removed = old_resources.difference(new_resources);
    if !total.try_sub(&removed) {
        return Err(RegistrationRejection::retry(format!(
            "cannot remove {removed} from the agent: some are reserved or persistent volumes \
             (total: {total})"
        )));
    }
    total.add(&new_resources.difference(&old_resources));
    check_range_and_item_limit(&total).map_err(RegistrationRejection::retry)?;
    Ok(total)
}

/// Returns whether the registration changes the agent's record.
fn is_record_outdated(
    record: &AgentRecord,
    registration: &ValidatedRegistration,
    total: &Resources,
) -> bool {
    let register = &registration.register;
    record.info_payload != register.info_payload
        || record.address != register.address
        || record.version != register.version
        || *record.capabilities != *register.capabilities
        || record.boot_id != register.boot_id
        || record.resource_version_uuid != register.resource_version_uuid
        || record.state() != log::AgentState::Admitted
        || !record.resources().is_equivalent(total)
}
