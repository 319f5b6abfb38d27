//! The persistent volumes of the cluster: the existing ones from the replicated state, and the
//! released ones and all measurements from the agents' reports.

use crate::{
    agent_reports::AgentReports,
    records,
    view::{View, authorization::AuthorizedView},
};
use serde::Serialize;
use std::collections::BTreeSet;
use tepui_master_machine::model::{AgentId, FrameworkId};
use tepui_protocol::log;
use tepui_protocol::volumes::{ReleasedVolume, VolumeInfo, VolumeReport};
use tepui_state::{AgentRecord, is_terminal};
use tepui_workload::services::id::{instance_index, parse_instance_id, service_id};

/// A row of `GET /tepui/v1/volumes`.
#[derive(Debug, Serialize)]
pub struct VolumeRow {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    framework_id: Option<String>,
    role: String,
    agent_id: String,
    host: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    host_name: Option<String>,
    container_path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    root: Option<String>,
    size_mb: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    used_mb: Option<f64>,
    state: &'static str,
    /// Why its agent takes no tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    released_at: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    purge_at: Option<f64>,
}

/// The existing and the released volumes of one agent.
#[derive(Debug)]
pub struct AgentVolumes {
    /// The volumes among the agent's resources.
    pub existing: Vec<VolumeInfo>,
    /// Those whose data is kept, except any that are being restored.
    pub released: Vec<ReleasedVolume>,
}

impl AgentVolumes {
    /// Collects the volumes of an agent, whatever the ACLs.
    pub fn new(agent: &AgentRecord, report: Option<&VolumeReport>) -> AgentVolumes {
        let total = agent.total();
        let existing: Vec<_> = total.iter().filter_map(VolumeInfo::from_wire).collect();
        let released = report.iter().flat_map(|it| &it.released);
        let released = released.filter(|kept| !existing.iter().any(|it| it.restores(&kept.volume)));
        let released = released.cloned().collect();
        AgentVolumes { existing, released }
    }
}

/// Returns the ID of the service that a volume belongs to.
pub fn service_of(volume: &VolumeInfo) -> Option<String> {
    let (prefix, _) = parse_instance_id(volume.instance.as_ref()?)?;
    Some(service_id(prefix))
}

/// Returns whether the client may view a volume's role and framework. If the framework is no longer
/// known, it must be allowed to view all of them.
pub fn is_visible(view: &AuthorizedView, volume: &VolumeInfo) -> bool {
    let state = view.unfiltered().state();
    let can_view_framework = |id: &String| {
        let id = FrameworkId::from(id.as_str());
        let completed = || state.completed_frameworks().find(|it| *it.0 == id);
        match state.framework(&id).or_else(|| Some(completed()?.1)) {
            Some(framework) => view.is_framework_visible(framework),
            None => view.approver.can_view_all_workloads(),
        }
    };
    view.approver.restricted_principal().is_none()
        || view.approver.can_view_role(&volume.role)
            && volume.framework_id.as_ref().is_none_or(can_view_framework)
}

/// Lists the visible volumes, of one service and of one framework if those are given.
pub fn list(
    view: &AuthorizedView,
    reports: &AgentReports,
    service: Option<&str>,
    framework: Option<&str>,
) -> Vec<VolumeRow> {
    let is_selected = |it: &VolumeInfo| {
        service.is_none_or(|id| service_of(it).as_deref() == Some(id))
            && framework.is_none_or(|id| it.framework_id.as_deref() == Some(id))
            && is_visible(view, it)
    };
    let (mut rows, reports) = (Vec::new(), reports.snapshot());
    let hosts = view.unfiltered().hosts();
    // Every client may view every agent.
    let agents = view.unfiltered().state().agents();
    for (id, agent) in agents.filter(|(_, record)| !record.is_given_up()) {
        let report = reports.get(id).and_then(|it| it.volumes.as_deref());
        let mut volumes = AgentVolumes::new(agent, report);
        volumes.existing.retain(is_selected);
        volumes.released.retain(|it| is_selected(&it.volume));
        if volumes.existing.is_empty() && volumes.released.is_empty() {
            continue;
        }
        let hostname = records::decode_agent_info(agent).hostname;
        let host = (hostname.as_str(), hosts.name_of_agent(&agent.principal));
        let in_use = volumes_in_use(view.unfiltered(), id);
        for volume in volumes.existing {
            let mut measured = report.iter().flat_map(|it| &it.measured);
            let measured = measured.find(|it| it.id == volume.id && it.role == volume.role);
            let state = if agent.state() != log::AgentState::Admitted {
                "away"
            } else if in_use.contains(&(volume.role.clone(), volume.id.clone())) {
                "in_use"
            } else {
                "idle"
            };
            let used_bytes = measured.map(|it| it.used_bytes);
            let name = host.1.unwrap_or(host.0);
            rows.push(VolumeRow {
                reason: agent
                    .unavailability()
                    .map(|reason| format!("{name} {reason}")),
                ..VolumeRow::new(volume, id, host, used_bytes, state)
            });
        }
        rows.extend(volumes.released.into_iter().map(|it| VolumeRow {
            released_at: Some(it.released_at),
            purge_at: Some(it.purge_at),
            ..VolumeRow::new(it.volume, id, host, it.used_bytes, "released")
        }));
    }
    rows.sort_by(|a, b| (&a.service, a.index, &a.id).cmp(&(&b.service, b.index, &b.id)));
    rows
}

/// Returns the role and ID of each volume that a task or an executor on the agent has.
fn volumes_in_use(view: &View, agent: &AgentId) -> BTreeSet<(String, String)> {
    let tasks = view.state().tasks_of_agent(agent).map(|it| it.2);
    let tasks = tasks.filter(|it| !is_terminal(it.state));
    let executors = view.state().executors_of_agent(agent);
    let resources = tasks.flat_map(|it| it.resources());
    let resources = resources.chain(executors.flat_map(|it| it.2.resources.clone()));
    let volumes = resources.filter_map(|it| VolumeInfo::from_wire(&it));
    volumes.map(|it| (it.role, it.id)).collect()
}

impl VolumeRow {
    fn new(
        volume: VolumeInfo,
        agent: &AgentId,
        (host, host_name): (&str, Option<&str>),
        used_bytes: Option<u64>,
        state: &'static str,
    ) -> VolumeRow {
        // A tree that is too deep to measure has the largest size.
        let used_bytes = used_bytes.filter(|it| *it != u64::MAX);
        VolumeRow {
            service: service_of(&volume),
            index: volume.instance.as_deref().and_then(instance_index),
            id: volume.id,
            instance: volume.instance,
            framework_id: volume.framework_id,
            role: volume.role,
            agent_id: agent.to_string(),
            host: host.to_owned(),
            host_name: host_name.map(str::to_owned),
            container_path: volume.container_path,
            root: volume.root,
            size_mb: volume.size_mb,
            used_mb: used_bytes.map(crate::agent_reports::megabytes),
            state,
            reason: None,
            released_at: None,
            purge_at: None,
        }
    }
}
