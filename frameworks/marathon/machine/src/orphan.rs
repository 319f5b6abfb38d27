//! Instances that exist on an agent but not in the scheduler's records.

use crate::{InstanceId, Version};
use std::collections::BTreeSet;
use tepui_framework_machine::{
    Timestamp,
    offer_matching::{MatchContext, OfferRemainder},
};
use tepui_model::{Resources, wire};
use tepui_workload::services::reconciliation::{InstanceDescription, TaskDescription};

/// An instance of which the scheduler has no record: its tasks, its volumes, or both.
#[derive(Clone, Debug)]
pub struct Orphan {
    /// The instance's ID.
    pub id: InstanceId,
    /// The number of the launch that started its tasks.
    pub incarnation: u32,
    /// Its agent, and the resources that it holds there.
    pub holdings: OfferRemainder,
    /// Its live tasks, each with only those ports that are on the host.
    pub tasks: Vec<TaskDescription>,
    /// The version of the definition that its tasks run.
    pub version: Option<Version>,
    /// When the master first knew of its tasks.
    pub launched_at: Option<Timestamp>,
}

impl Orphan {
    /// Creates an orphan with tasks. Returns `None` if the description has invalid resources.
    pub(crate) fn running(
        id: InstanceId,
        incarnation: u32,
        agent_id: &str,
        description: InstanceDescription,
    ) -> Option<Orphan> {
        let InstanceDescription {
            agent,
            mut tasks,
            resources,
            version,
            launched_at,
            is_cluster_restored: _,
        } = description;
        let host_ports = Resources::from_wire(&resources).ok()?.ports();
        for task in &mut tasks {
            // A port is listed once for each protocol and network.
            let mut seen = BTreeSet::new();
            task.ports.retain(|it| {
                let mut labels = it.labels.iter().flat_map(|it| &it.labels);
                !labels.any(|it| it.key == "network-scope" && it.value() == "container")
                    && host_ports.contains_number(it.number.into())
                    && seen.insert(it.number)
            });
        }
        let offer = wire::Offer {
            agent_id: wire::AgentId {
                value: agent_id.to_owned(),
            },
            hostname: agent.hostname,
            domain: agent.domain,
            attributes: agent.attributes,
            allocation_info: resources.iter().find_map(|it| it.allocation_info.clone()),
            resources,
            ..wire::Offer::default()
        };
        Some(Orphan {
            id,
            incarnation,
            holdings: OfferRemainder::new(&offer, &MatchContext::default()).ok()?,
            tasks,
            version: version.parse().ok(),
            // Float-to-integer casts saturate.
            launched_at: Some(Timestamp((launched_at * 1000.0) as i64)),
        })
    }

    /// Creates an orphan that has only a reservation, which one task at least has used.
    pub(crate) fn idle(id: InstanceId, holdings: OfferRemainder) -> Orphan {
        Orphan {
            id,
            incarnation: 1,
            holdings,
            tasks: Vec::new(),
            version: None,
            launched_at: None,
        }
    }

    /// Returns the ID of its agent.
    pub fn agent_id(&self) -> &str {
        &self.holdings.agent_id.value
    }

    /// Returns the IDs of its live tasks.
    pub fn task_ids(&self) -> impl Iterator<Item = &str> {
        self.tasks.iter().map(|it| it.status.task_id.value.as_str())
    }

    /// Returns whether it has persistent volumes.
    pub fn has_volumes(&self) -> bool {
        self.holdings.volume_ids().next().is_some()
    }
}
