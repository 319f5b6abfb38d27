//! The agents on which an upgrade has stopped a daemon's instance. The upgrade waits for the
//! replacement there, unless the agent is lost or deactivated.
//!
//! A framework without a task on an agent hears of neither reliably. So the scheduler reconciles a
//! task that does not exist, and the reply tells the state of the agent.

use super::{
    MarathonScheduler, reconcile_instances::instance_id, task_reconciliation::reconcile_calls,
    timers::SchedulerTimer,
};
use crate::{Deployment, PathId};
use std::{collections::BTreeSet, time::Duration};
use tepui_model::wire::{self, TaskState, TaskStatus, scheduler::call::reconcile};
use tepui_workload::services::reconciliation::{self, AGENT_QUERY_PREFIX};

/// The interval at which the master is asked about agents that still lack their replacement.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

impl MarathonScheduler {
    /// Marks the agent of a daemon instance as awaiting a replacement, if it is reachable and still
    /// satisfies the constraints.
    pub(super) fn mark_agent_vacated(&mut self, id: &PathId, uuid: u128) {
        let instance = self.instance(&instance_id(id, uuid));
        let instance = instance.filter(|it| !it.condition.is_unreachable());
        let placement = instance.and_then(|it| it.location.clone());
        let (Some(placement), Some(app_state)) = (placement, self.app_states.get_mut(id)) else {
            return;
        };
        if let (None, Some(action)) = (
            app_state
                .constraint_tracker
                .first_violated(&placement.agent),
            &mut app_state.active_action,
        ) {
            action.vacated_agents.insert(placement.agent_id.clone());
            self.set_vacated_agents_timer();
        }
    }

    /// Stores the vacated agents with the deployment. Otherwise the next leader would treat them as
    /// agents that never had an instance, and would stop further instances in the meantime.
    pub(super) fn store_vacated_agents(&mut self, id: &PathId) {
        let Some((app, app_state)) = self.app_with_state(id) else {
            return;
        };
        let Some(action) = &app_state.active_action else {
            return;
        };
        let Some(deployment) = self.state.deployments.get(&action.deployment) else {
            return;
        };
        let instances = self.state.instances.get(id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let renewed_at = app.version_info.renewed_at;
        let new = instances.filter(|it| it.app.version_info.renewed_at == renewed_at && it.is_up());
        let refilled: BTreeSet<&str> = new
            .filter_map(|it| Some(it.location.as_ref()?.agent_id.as_str()))
            .collect();
        let vacated = action.vacated_agents.iter();
        let vacated = vacated.filter(|it| !refilled.contains(it.as_str()));
        let mut vacated_by_app = deployment.vacated_agents.clone();
        vacated_by_app.insert(id.clone(), vacated.cloned().collect());
        let deployment = Deployment {
            vacated_agents: vacated_by_app,
            ..(**deployment).clone()
        };
        self.put_deployment(deployment);
    }

    /// Stops waiting for a daemon replacement on an agent that cannot get one.
    pub(super) fn forget_vacated_agent(&mut self, agent: &str) {
        for (id, app_state) in &mut self.app_states {
            let action = app_state.active_action.as_mut();
            if action.is_some_and(|it| it.vacated_agents.remove(agent)) {
                self.dirty_apps.insert(id.clone());
            }
        }
    }

    pub(super) fn set_vacated_agents_timer(&mut self) {
        let at = self.now.monotonic + QUERY_INTERVAL;
        self.timers.reset(at, SchedulerTimer::VacatedAgents);
    }

    /// Asks the master about the vacated agents that have no instance.
    pub(super) fn query_vacated_agents(&mut self) {
        if self
            .app_states
            .values()
            .all(|it| it.vacated_agent_count() == 0)
        {
            return;
        }
        self.set_vacated_agents_timer();
        let agents = self.app_states.values().flat_map(|it| it.unfilled_agents());
        self.query_agents(agents.cloned().collect());
    }

    pub(super) fn query_agents(&mut self, agents: BTreeSet<String>) {
        let queries = agents.iter().map(|agent| reconcile::Task {
            task_id: wire::TaskId {
                value: format!("{AGENT_QUERY_PREFIX}{agent}"),
            },
            agent_id: Some(wire::AgentId {
                value: agent.clone(),
            }),
        });
        if self.session.is_connected {
            self.out
                .calls
                .extend(reconcile_calls(&queries.collect::<Vec<_>>()));
        }
    }

    /// Handles the master's reply, which is TASK_GONE for an agent that is admitted.
    pub(super) fn handle_agent_reply(&mut self, agent: &str, status: &TaskStatus) {
        self.note_agent_of_volumes(agent, status);
        if status.state() != TaskState::TaskGone || reconciliation::is_deactivated(status) {
            self.forget_vacated_agent(agent);
        }
    }
}
