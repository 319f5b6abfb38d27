//! What an operator does at the end of a run, so that the cluster can converge.

use crate::{
    checkers::availability::Eviction, framework::SINGLE_INSTANCE_TASK_PREFIX,
    offer_strategies::parse_agent_index, world::World,
};
use std::collections::BTreeMap;
use tepui_marathon_machine::InstanceId;
use tepui_master_machine::input::OperatorRequest;
use tepui_model::{AgentId, agent::Host, wire};
use tepui_protocol::log::AgentState;

impl World {
    /// Takes one step toward bringing all hosts up and clearing the maintenance schedule, at the
    /// end of a run.
    pub(crate) fn clear_maintenance(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        let state = self.leader_state().and_then(|(_, it)| it.maintenance());
        let Some(maintenance) = state.cloned() else {
            return;
        };
        let down = maintenance
            .machines
            .iter()
            .filter(|it| it.mode == wire::machine_info::Mode::Down as i32)
            .map(|it| wire::MachineId {
                hostname: Some(it.hostname.clone()),
                ip: None,
            });
        let down: Vec<_> = down.collect();
        let request = if !down.is_empty() {
            OperatorRequest::StopMaintenance { machines: down }
        } else if maintenance
            .schedules
            .iter()
            .any(|it| !it.windows.is_empty())
        {
            let schedule = wire::maintenance::Schedule::default();
            OperatorRequest::UpdateMaintenanceSchedule { schedule }
        } else {
            return;
        };
        self.operator.submit(&mut self.core, request);
    }

    /// Declares an agent gone if a task there must not run twice and its host has come back under
    /// another ID, as the scheduler's alert asks, at the end of a run.
    pub(crate) fn declare_awaited_agent_gone(&mut self) {
        let tasks = self.frameworks.iter().flat_map(|it| &it.store.tasks);
        let mut awaited = tasks.filter(|(id, it)| {
            let instance = InstanceId::from_task_id(id);
            let is_member_or_pre_deploy = instance
                .is_some_and(|(it, _)| it.index().is_some() || it.app.pre_deploy_of().is_some());
            (is_member_or_pre_deploy || id.starts_with(SINGLE_INSTANCE_TASK_PREFIX))
                && it.state == Some(wire::TaskState::TaskUnreachable)
        });
        let is_replaced = |id: &str| {
            let mut current = self.agents.iter().map(|it| it.id());
            // The task may be from before a restore, and its agent removed since.
            let record = self
                .leader_state()
                .and_then(|(_, state)| state.agent(&id.into()));
            current.all(|it| !it.is_empty() && it != id)
                && record.is_some_and(|record| record.absence.is_none() && !record.is_given_up())
        };
        if let Some((id, task)) = awaited.find(|(_, it)| is_replaced(&it.agent_id))
            && self.core.checkers.operator_requests.pending_count() == 0
        {
            let agent_id = task.agent_id.as_str().into();
            if let Some(plan) = self.core.checkers.tasks.plan(id) {
                self.evict(plan.agent, Eviction::Gone);
            }
            let request = OperatorRequest::MarkAgentGone { agent_id };
            self.operator.submit(&mut self.core, request);
        }
    }

    /// Declares an agent gone that cannot return and is waited for, as the alerts ask, at the end of a
    /// run. In odd seeds, users wipe the instances of a removed agent instead.
    pub(crate) fn give_up_lost_agent(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        if let Some((agent_id, host)) = self.find_lost_agent() {
            self.evict(host, Eviction::Gone);
            let request = OperatorRequest::MarkAgentGone { agent_id };
            self.operator.submit(&mut self.core, request);
        }
    }

    /// Returns an agent that a restore awaits or whose volumes were wiped, if its host has a new ID.
    fn find_lost_agent(&self) -> Option<(AgentId, usize)> {
        let mut services = self
            .frameworks
            .iter()
            .flat_map(|framework| framework.style.released);
        services.next()?;
        let mut records = self.leader_state()?.1.agents();
        records.find_map(|(id, record)| {
            let host = parse_agent_index(&Host::from_payload(&record.info_payload).hostname);
            let disks = record
                .total()
                .into_iter()
                .filter_map(|resource| resource.disk);
            let mut volumes = disks.filter_map(|disk| disk.persistence);
            let is_wiped =
                volumes.any(|volume| self.core.checkers.volumes.is_lost(host, &volume.id));
            let is_waited_for = match record.state() {
                AgentState::Unreachable => is_wiped || record.is_awaited,
                _ => is_wiped && record.absence.is_some() && self.core.shape.seed.is_multiple_of(2),
            };
            (is_waited_for && self.agent_id(host)? != *id).then(|| (id.clone(), host))
        })
    }

    /// Reactivates an agent at the end of a run, if a service may wait for it. The agent may have its
    /// volumes, or be the only one of the rack that is next in turn.
    pub(crate) fn reactivate_needed_agent(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        let fixed_size = self.frameworks.iter().filter(|it| !it.style.is_elastic);
        let reports = fixed_size.filter_map(|it| it.demand(&self.core));
        let mut workloads = reports.flat_map(|it| it.workloads);
        let is_constrained = workloads.any(|it| it.pending > 0 && !it.constraints.is_empty());
        let has_volumes = self.frameworks.iter().any(|framework| {
            framework
                .style
                .released
                .iter()
                .any(|service| service.has_volume())
        });
        if !is_constrained && !has_volumes {
            return;
        }
        let Some((_, state)) = self.leader_state() else {
            return;
        };
        let unused = state
            .agents()
            .filter(|(_, record)| record.state() == AgentState::Admitted)
            .find(|(_, it)| !it.is_draining() && (it.deactivated || it.drain.is_some()))
            .map(|(id, _)| id.clone());
        if let Some(agent_id) = unused {
            let request = OperatorRequest::ReactivateAgent { agent_id };
            self.operator.submit(&mut self.core, request);
        }
    }

    /// Removes all quota guarantees at the end of a run.
    pub(crate) fn clear_quota_guarantees(&mut self) {
        if self.core.checkers.operator_requests.pending_count() > 0 {
            return;
        }
        let Some((_, state)) = self.leader_state() else {
            return;
        };
        let guaranteed = state.quotas().filter(|(_, it)| !it.guarantees.is_empty());
        let configs = guaranteed.map(|(_, it)| wire::quota::QuotaConfig {
            guarantees: BTreeMap::new(),
            ..wire::quota::QuotaConfig::clone(it)
        });
        let configs: Vec<_> = configs.collect();
        if !configs.is_empty() {
            let force = true;
            let request = OperatorRequest::UpdateQuota { force, configs };
            self.operator.submit(&mut self.core, request);
        }
    }
}
