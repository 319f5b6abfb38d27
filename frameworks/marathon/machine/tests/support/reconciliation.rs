//! What a master adds to the fake cluster's reconciliation replies for a service scheduler.

use super::SchedulerHarness;
use tepui_marathon_machine::InstanceId;
use tepui_model::wire::{self, TaskState, scheduler::Call};
use tepui_workload::services::{
    VERSION_VARIABLE,
    reconciliation::{
        AGENT_QUERY_PREFIX, InstanceDescription, TaskDescription, mark_deactivated,
        mark_unconfirmed,
    },
};

impl SchedulerHarness {
    /// Sends a call to the cluster.
    pub(super) fn send_call(&mut self, call: &Call) {
        let first_reply = self.cluster.pending_updates.len();
        self.cluster.handle_call(call);
        let Some(reconcile) = &call.reconcile else {
            return;
        };
        let wants_description = reconcile.tasks.iter().any(|it| it.agent_id.is_none());
        for mut reply in self.cluster.pending_updates.split_off(first_reply) {
            if let Some(agent) = reply.task_id.value.strip_prefix(AGENT_QUERY_PREFIX) {
                match self.cluster.agents.get(agent) {
                    None => reply.set_state(TaskState::TaskUnknown),
                    Some(it) if !it.is_reachable => reply.set_state(TaskState::TaskUnreachable),
                    Some(it) if it.is_draining => mark_deactivated(&mut reply),
                    Some(_) => {}
                }
            }
            let is_known = reply.state() != TaskState::TaskUnreachable;
            if let Some(agent) = reply.agent_id.clone().filter(|_| is_known) {
                if self.silent_agents.contains(&agent.value) {
                    mark_unconfirmed(&mut reply);
                } else if wants_description && self.describes_tasks {
                    let description = self.describe(&reply.task_id.value, &agent.value);
                    description.attach_to(&mut reply);
                }
            }
            self.cluster.pending_updates.push(reply);
        }
    }

    fn describe(&mut self, task_id: &str, agent: &str) -> InstanceDescription {
        let mut description = InstanceDescription {
            agent: wire::AgentInfo {
                hostname: format!("{agent}.host"),
                attributes: self.cluster.agents[agent].attributes.clone(),
                ..wire::AgentInfo::default()
            },
            is_cluster_restored: self.is_restored,
            ..InstanceDescription::default()
        };
        if let Some(executor) = &self.cluster.tasks[task_id].executor {
            description.resources = executor.resources.clone();
        }
        let launch = InstanceId::from_task_id(task_id);
        for id in self.cluster.tasks_on_agent(agent) {
            if InstanceId::from_task_id(&id) != launch {
                continue;
            }
            let info = self.cluster.tasks[&id].info.clone();
            let environment = info.command.iter().flat_map(|it| &it.environment);
            let mut variables = environment.flat_map(|it| &it.variables);
            let version = variables.find(|it| it.name == VERSION_VARIABLE).unwrap();
            description.version = version.value().to_owned();
            description.resources.extend(info.resources.clone());
            self.cluster.report_task(&id, None);
            description.tasks.push(TaskDescription {
                status: self.cluster.pending_updates.pop().unwrap(),
                ports: info.discovery.clone().unwrap().ports.unwrap().ports,
            });
        }
        // The first 48 bits of a UUIDv7 are its time in milliseconds.
        description.launched_at = (launch.unwrap().0.uuid >> 80) as f64 / 1000.0;
        description
    }
}
