//! What outlives an agent's ID: its volumes, and the doubt whether its tasks have ended.
//!
//! A removed agent keeps its record, as a gone one with an [`log::Absence`], while either matters.
//! Its host returns as a new agent, which takes the reservations over. Only an operator who marks the
//! agent gone gives them up.

use std::collections::{BTreeMap, BTreeSet};

use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::resources::{Resource, Resources};
use tepui_protocol::log::{self, absence::Reason, operation::Kind};
use tepui_state::{AgentRecord, ClusterState};
use tepui_workload::scheduler::SchedulerKind;

use crate::agents::agent_table::AgentAddr;
use crate::agents::registration::{RegistrationRejection, ValidatedRegistration};
use crate::agents::unreachable::AgentRemovalReason;
use crate::input::ConnectionId;
use crate::machine::Machine;

/// Indexes of the agents' records, and the links on which an answer is expected.
#[derive(Debug, Default)]
pub(crate) struct Absences {
    /// The removed agents whose tasks may still run.
    stopping: BTreeSet<AgentId>,
    /// The links of those that have been told to shut down in this term.
    pub(crate) links: BTreeMap<ConnectionId, AgentId>,
    /// The agents that have not registered since a restore.
    awaited: BTreeSet<AgentId>,
}

impl Absences {
    pub(crate) fn load(state: &ClusterState) -> Absences {
        let ids = |is_selected: fn(&AgentRecord) -> bool| {
            let selected = state.agents().filter(|(_, record)| is_selected(record));
            selected.map(|(id, _)| id.clone()).collect()
        };
        Absences {
            stopping: ids(may_run_tasks),
            links: BTreeMap::new(),
            awaited: ids(|record| record.is_awaited),
        }
    }

    /// Records that an agent has registered, or that its tasks are known to have ended.
    pub(crate) fn settle(&mut self, agent_id: &AgentId) {
        self.awaited.remove(agent_id);
        self.stopping.remove(agent_id);
    }

    /// Returns whether the records of an agent's tasks are still those of a backup.
    pub(crate) fn awaits(&self, agent_id: &AgentId) -> bool {
        self.awaited.contains(agent_id)
    }

    /// Returns whether an agent may run tasks that are newer than the restored records.
    pub(crate) fn awaits_agents(&self) -> bool {
        !self.awaited.is_empty()
    }
}

pub(crate) fn may_run_tasks(record: &AgentRecord) -> bool {
    record.absence.is_some_and(|absence| absence.may_run_tasks)
}

pub(crate) fn has_volumes(record: &AgentRecord) -> bool {
    !record.resources().persistent_volumes().is_empty()
}

impl Machine {
    pub(crate) fn is_service_scheduler(&self, framework_id: &FrameworkId) -> bool {
        let info = self.framework_infos.get(framework_id);
        info.is_some_and(|info| SchedulerKind::of(&info.wire) == Some(SchedulerKind::Services))
    }

    /// Returns whether tasks may run that a restore has hidden from a scheduler: their agent is
    /// missing, or the scheduler has yet to ask for them.
    pub(crate) fn may_have_unreported_tasks(&self, framework_id: &FrameworkId) -> bool {
        self.absences.awaits_agents()
            || self.state.cluster().incarnation > 1
                && !self.frameworks.has_listed_tasks(framework_id)
                && self.is_service_scheduler(framework_id)
    }

    /// Reports the instances on an awaited agent, ahead of any offer that says it has returned.
    pub(crate) fn report_instances_on(&mut self, agent_id: &AgentId) {
        for (framework_id, task_id) in self.task_keys_of_agent(agent_id) {
            if self.is_service_scheduler(&framework_id) {
                self.reconcile_task(&framework_id, &task_id, Some(agent_id));
            }
        }
    }

    /// Returns what must be remembered of an agent that is about to be removed, if anything.
    pub(crate) fn absence_after(
        &self,
        agent_id: &AgentId,
        removal: AgentRemovalReason,
    ) -> Option<log::Absence> {
        let record = self.state.agent(agent_id)?;
        let mut tasks = self.state.tasks_of_agent(agent_id);
        let has_instances = tasks.any(|(framework_id, ..)| self.is_service_scheduler(framework_id));
        // A restored record lacks the instances that started after the backup.
        let may_run_instances = has_instances || record.is_awaited;
        let (reason, may_run_tasks) = match removal {
            AgentRemovalReason::Gone => return None,
            AgentRemovalReason::Unregistered => (Reason::Left, may_run_instances),
            AgentRemovalReason::MachineDown => (Reason::Maintenance, may_run_instances),
            AgentRemovalReason::Replaced => (Reason::Replaced, false),
            AgentRemovalReason::HostRemoved => (Reason::HostRemoved, false),
        };
        let absence = log::Absence {
            reason: reason.into(),
            may_run_tasks,
        };
        let is_needed = may_run_tasks || has_volumes(record);
        (is_needed && self.state.can_write("tepui.log.v1.MarkGone", "absence")).then_some(absence)
    }

    /// Logs the removal of an agent whose tasks have been ended.
    pub(crate) fn log_removal(&mut self, agent_id: &AgentId, absence: Option<log::Absence>) {
        let (id, wall_time) = (agent_id.to_string(), self.wall.as_secs());
        if absence.is_some_and(|absence| absence.may_run_tasks) {
            self.absences.stopping.insert(agent_id.clone());
        } else {
            self.absences.settle(agent_id);
        }
        self.log_operation(match absence {
            Some(_) => Kind::MarkGone(log::MarkGone {
                agent_id: id,
                wall_time,
                absence,
            }),
            None => Kind::RemoveAgent(log::RemoveAgent {
                agent_id: id,
                wall_time,
            }),
        });
    }

    /// Handles the last message of a removed agent.
    pub(crate) fn handle_tasks_stopped(&mut self, connection: ConnectionId) {
        if let Some(agent_id) = self.absences.links.remove(&connection) {
            self.confirm_tasks_stopped(&agent_id);
        }
    }

    /// An agent kills its earlier tasks before it asks for a new ID.
    pub(crate) fn confirm_tasks_stopped_at(&mut self, address: &AgentAddr) {
        let is_there = |agent_id: &&AgentId| {
            let record = self.state.agent(agent_id);
            record.is_some_and(|record| AgentAddr::parse(&record.address).as_ref() == Some(address))
        };
        let stopped: Vec<AgentId> = self
            .absences
            .stopping
            .iter()
            .filter(is_there)
            .cloned()
            .collect();
        for agent_id in stopped {
            self.confirm_tasks_stopped(&agent_id);
        }
    }

    fn confirm_tasks_stopped(&mut self, agent_id: &AgentId) {
        let record = self.state.agent(agent_id);
        let Some(record) = record.filter(|record| may_run_tasks(record)) else {
            return;
        };
        let absence = record.absence.filter(|_| has_volumes(record));
        let absence = absence.map(|absence| log::Absence {
            may_run_tasks: false,
            ..absence
        });
        self.log_removal(agent_id, absence);
    }

    /// Removes the agents that a host's certificate has registered, and keeps their volumes listed.
    pub(crate) fn remove_agents_of(&mut self, principal: &str) {
        let agents = self.state.agents();
        let own =
            agents.filter(|(_, record)| record.principal == principal && !record.is_given_up());
        for agent_id in own.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.remove_agent(&agent_id, AgentRemovalReason::HostRemoved);
        }
    }

    /// Returns the total of a new agent, with the reservations that it had under an earlier ID if it
    /// has volumes. The records that had them are removed.
    ///
    /// # Errors
    /// The agent's resources have no room for one of its volumes.
    pub(crate) fn take_over_reservations(
        &mut self,
        registration: &ValidatedRegistration,
    ) -> Result<Resources, RegistrationRejection> {
        let former = match &registration.register.former {
            Some(former) if former.cluster_id == self.state.cluster().cluster_id => {
                Resources::from_wire(&former.total).unwrap_or_default()
            }
            _ => registration.total.clone(),
        };
        let (configured, volumes) = (&registration.info.resources, former.persistent_volumes());
        if volumes.is_empty() {
            return Ok(configured.clone());
        }
        let holders = self.holders_of(&volumes);
        // The disk is a copy of a live agent's.
        if holders
            .iter()
            .any(|holder| self.agents.is_connected(holder))
        {
            return Ok(configured.clone());
        }
        let total = reapply(configured, &former).map_err(|volume| {
            RegistrationRejection::retry(format!(
                "the agent's resources have no room for its volume {volume}: restart it with its \
                 previous disks and --resources"
            ))
        })?;
        for holder in holders {
            self.forget_former_id(&holder);
        }
        Ok(total)
    }

    /// Ends the absences of a host that returned under a new ID after the restored backup was taken.
    pub(crate) fn end_absences_of_host(&mut self, address: &AgentAddr, total: &Resources) {
        self.confirm_tasks_stopped_at(address);
        for holder in self.holders_of(&total.persistent_volumes()) {
            let record = self.state.agent(&holder);
            if record.is_some_and(|record| record.absence.is_some()) {
                self.forget_former_id(&holder);
            }
        }
    }

    /// Returns the agents whose records have one of these volumes.
    fn holders_of(&self, volumes: &Resources) -> Vec<AgentId> {
        if volumes.is_empty() {
            return Vec::new();
        }
        let has_same_volume = |record: &AgentRecord| {
            let held = record.resources().persistent_volumes();
            held.iter()
                .any(|volume| volumes.iter().any(|own| own == volume))
        };
        let agents = self.state.agents();
        let holders = agents.filter(|(_, record)| has_same_volume(record));
        holders.map(|(id, _)| id.clone()).collect()
    }

    fn forget_former_id(&mut self, agent_id: &AgentId) {
        self.remove_agent(agent_id, AgentRemovalReason::Replaced);
        self.log_removal(agent_id, None);
    }
}

/// Applies the volumes of `former` to `configured`, and then the reservations that still fit. Returns
/// the first volume that does not.
fn reapply(configured: &Resources, former: &Resources) -> Result<Resources, Resources> {
    let mut claimed: Vec<&Resource> = former
        .iter()
        .filter(|resource| resource.is_persistent_volume() || resource.is_dynamically_reserved())
        .collect();
    claimed.sort_by_key(|resource| !resource.is_persistent_volume());
    let mut total = configured.clone();
    for resource in claimed {
        let own = former.filter(|other| other == resource);
        let mut plain = own.without_volumes();
        while plain.iter().any(Resource::is_dynamically_reserved)
            && let Ok(popped) = plain.pop_reservation()
        {
            plain = popped;
        }
        if total.try_sub(&plain) {
            total.add(&own);
        } else if resource.is_persistent_volume() {
            return Err(own);
        }
    }
    Ok(total)
}
