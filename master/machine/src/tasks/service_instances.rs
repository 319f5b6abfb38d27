//! The additions to reconciliation replies with which a service scheduler adopts tasks, and tells a
//! task that has returned from one that is only remembered.

use prost::Message as _;
use tepui_model::id::AgentId;
use tepui_model::wire;
use tepui_state::TaskRecord;
use tepui_workload::image_digest;
use tepui_workload::services::definition_version;
use tepui_workload::services::id::TaskId as ServiceTaskId;
use tepui_workload::services::reconciliation::{self, InstanceDescription, TaskDescription};

use crate::AgentCondition;
use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

fn image_label(task: &TaskRecord) -> Option<wire::Label> {
    let newest = task.agent_statuses().last()?.decode();
    let labels = wire::Labels::decode(&newest.labels_payload[..]).ok()?;
    let digest = image_digest::find(&labels.labels)?;
    Some(image_digest::label(digest.to_owned()))
}

impl Machine {
    /// Completes the reply about a known task, if its framework is a service scheduler. A brief reply
    /// has no description.
    pub(crate) fn add_service_details(
        &self,
        task: &TaskRecord,
        is_brief: bool,
        status: &mut wire::TaskStatus,
    ) {
        if !self.is_service_scheduler(&task.framework_id) {
            return;
        }
        // The scheduler does not store it.
        if let Some(label) = image_label(task) {
            status.labels.get_or_insert_default().labels.push(label);
        }
        if !self.agents.is_connected(&task.agent_id) || self.silence.is_silent(&task.agent_id) {
            reconciliation::mark_unconfirmed(status);
        } else if !is_brief && let Some(description) = self.describe_instance(task) {
            description.attach_to(status);
        }
    }

    /// Completes the reply to a query about an agent. A condition does not count as deactivation: all agents may
    /// have the same one, and an upgrade that passed over them would stop every instance of a daemon.
    pub(crate) fn add_agent_details(&self, status: &mut wire::TaskStatus) {
        let Some(agent_id) = status
            .task_id
            .value
            .strip_prefix(reconciliation::AGENT_QUERY_PREFIX)
        else {
            return;
        };
        let agent_id = AgentId::from(agent_id);
        let conditions = self.conditions.get(&agent_id);
        let of_host = conditions.iter().find_map(|condition| match condition {
            AgentCondition::Silent | AgentCondition::HostDown => Some("does not answer"),
            AgentCondition::DiskPressure => Some("is under disk pressure"),
            AgentCondition::EngineDown => Some("has no working Docker engine"),
            AgentCondition::GpuFault => None,
        });
        let record = self.state.agent(&agent_id);
        if let Some(reason) = record
            .and_then(|record| record.unavailability())
            .or(of_host)
        {
            reconciliation::set_unavailability(status, reason);
        }
        if self.is_deactivated(&agent_id) {
            reconciliation::mark_deactivated(status);
        }
    }

    fn describe_instance(&self, task: &TaskRecord) -> Option<InstanceDescription> {
        let (framework_id, agent_id) = (&task.framework_id, &task.agent_id);
        let id = ServiceTaskId::split(task.task_id.as_str())?;
        let agent = self.state.agent(agent_id)?;
        let executor_id = task.executor_id().into();
        let executor = self.state.executor(framework_id, agent_id, &executor_id);
        let mut description = InstanceDescription {
            agent: wire::AgentInfo::decode(agent.info_payload.clone()).ok()?,
            resources: executor.map_or_else(Vec::new, |it| it.resources.clone()),
            launched_at: task.wall_launched,
            is_cluster_restored: self.state.cluster().incarnation > 1,
            ..InstanceDescription::default()
        };
        let prefix = format!("{}.", id.instance);
        let is_of_launch = |it: &TaskRecord| {
            let member = it.task_id.as_str();
            member.starts_with(&prefix)
                && ServiceTaskId::split(member).is_some_and(|it| it.incarnation == id.incarnation)
        };
        let members = self
            .state
            .tasks_of_framework_after(framework_id, Some(&prefix.as_str().into()))
            .take_while(|(it, _)| it.as_str().starts_with(&prefix))
            .map(|(_, it)| it)
            .filter(|it| is_of_launch(it));
        // A pod's agent may still be stopping the other containers after one has failed. An end that
        // the master has only presumed stops nothing.
        let has_reported_end = |it: &TaskRecord| {
            let newest = it.agent_statuses().last();
            is_terminal(it.state) && newest.is_some_and(|it| is_terminal(it.state))
        };
        let completed = executor.map(|_| self.state.completed_tasks(framework_id));
        let completed = completed.into_iter().flatten();
        let ended = completed.filter(|it| is_of_launch(it) && has_reported_end(it));
        for member in members.chain(ended) {
            // The record is ahead of the updates that the framework has been sent.
            if member.state == wire::TaskState::TaskFinished as i32 {
                continue;
            }
            if is_terminal(member.state) || member.kill_intended {
                // The whole instance is ending, and must not displace one that serves.
                description.tasks.clear();
                break;
            }
            let status = self.latest_status(member);
            let info = wire::TaskInfo::decode(member.info_payload()).ok()?;
            if let Some(version) = definition_version(&info) {
                description.version = version.to_owned();
            }
            description.resources.extend(member.resources());
            let ports = info.discovery.and_then(|it| it.ports);
            let ports = ports.map_or_else(Vec::new, |it| it.ports);
            description.tasks.push(TaskDescription { status, ports });
        }
        Some(description)
    }
}
