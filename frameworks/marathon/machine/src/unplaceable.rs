//! Finds the queued apps and pods that fit on no agent, by matching them against the agents' total
//! resources. Offers cannot tell this: they hold only what is free.

use crate::{
    Instance, PathId, Version,
    instance::Goal,
    offer_rejections::{constraint_tracker, next_requirements},
    state::{LaunchQueueEntry, SchedulerView},
};
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::offer_matching::{MismatchReason, OfferRemainder};
use tepui_model::wire::{self, master::response::GetAgents};

/// The start of every explanation.
const PREFIX: &str = "fits on no agent: ";

/// The apps that fit on no agent, each with the version that was examined and the explanation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnplaceableApps(BTreeMap<PathId, (Version, String)>);

impl UnplaceableApps {
    /// Examines the launch queue. The masters hide the reservations of roles that the scheduler may
    /// not view, so apps of roles other than `*` and `visible_roles` are not judged.
    pub fn find(view: &SchedulerView, agents: GetAgents, visible_roles: &[&str]) -> Self {
        let registered = agents.agents.into_iter();
        let registered = registered.map(|it| (it.total_resources, it.agent_info));
        let recovered = agents.recovered_agents.into_iter();
        let recovered = recovered.map(|it| (it.resources.clone(), it));
        let offers = registered.chain(recovered).map(|(total, info)| {
            let offer = wire::Offer {
                hostname: info.hostname,
                domain: info.domain,
                attributes: info.attributes,
                resources: total.into_iter().map(without_instance_claim).collect(),
                ..wire::Offer::default()
            };
            OfferRemainder::new(&offer, &view.match_context)
        });
        // An agent whose resources cannot be read might fit anything.
        let Ok(mut offers) = offers.collect::<Result<Vec<_>, _>>() else {
            return UnplaceableApps::default();
        };
        let is_visible = |role: &str| role == "*" || visible_roles.contains(&role);
        let queue = view.queue.iter();
        let queue = queue.filter(|(_, it)| it.count > 0 && is_visible(&it.app.role));
        let explained = queue.filter_map(|(id, queued)| {
            let reason = explain(view, queued, &mut offers)?;
            let explanation = format!("{PREFIX}{reason}");
            Some((id.clone(), (queued.app.version, explanation)))
        });
        UnplaceableApps(explained.collect())
    }

    /// Returns `view` with the explanations as the launch blockers of its queue, where nothing else
    /// blocks the launch.
    pub fn annotate(&self, mut view: SchedulerView) -> SchedulerView {
        for (id, (version, explanation)) in &self.0 {
            if let Some(queued) = view.queue.get_mut(id)
                && queued.app.version == *version
                && queued.launch_blocker.is_none()
                && view.launch_blocker.is_none()
                && !view.rejected_roles.contains_key(&queued.app.role)
            {
                Arc::make_mut(queued).launch_blocker = Some(explanation.clone());
            }
        }
        view
    }
}

impl LaunchQueueEntry {
    /// Returns the explanation, if [`UnplaceableApps::annotate`] has added one.
    pub(crate) fn unplaceable(&self) -> Option<&str> {
        let blocker = self.launch_blocker.as_deref();
        blocker.filter(|it| it.starts_with(PREFIX))
    }
}

/// Returns a resource as it will be once the instance that has reserved it is deleted.
fn without_instance_claim(mut resource: wire::Resource) -> wire::Resource {
    let is_claim = |it: &mut wire::resource::ReservationInfo| {
        let mut labels = it.labels.iter().flat_map(|it| &it.labels);
        labels.any(|it| it.key == "instance_id")
    };
    if resource.reservations.pop_if(is_claim).is_some() {
        // The master also sends the reservation in its legacy form.
        #[allow(deprecated)]
        {
            (resource.role, resource.reservation) = (None, None);
        }
        let source = resource.disk.take().and_then(|it| it.source);
        resource.disk = source.map(|source| {
            Box::new(wire::resource::DiskInfo {
                source: Some(source),
                ..Default::default()
            })
        });
    }
    resource
}

/// Returns why the next instance fits on none of the empty agents, or `None` if it fits on one.
fn explain(
    view: &SchedulerView,
    queued: &LaunchQueueEntry,
    agents: &mut [OfferRemainder],
) -> Option<String> {
    let instances = view.state.instances.get(&queued.app.id);
    let instances = instances.into_iter().flat_map(|it| it.values());
    // Instances that are being stopped will not hold up a constraint for long.
    let instances = instances.filter(|it| it.goal == Goal::Running);
    let instances: Vec<&Instance> = instances.map(|it| &**it).collect();
    let mut needs = next_requirements(queued, &instances);
    if queued.app.daemon || needs.reservation.as_ref().is_some_and(|it| !it.is_new) {
        // The instance waits for one particular agent.
        return None;
    }
    // GPUs stop protecting an agent once they are in use.
    needs.may_waste_gpus = true;
    let tracker = constraint_tracker(&queued.app, &instances);
    // Reasons are ordered as they are checked, so the greatest is that of the closest match.
    let mut closest = None;
    for agent in agents {
        agent.role = needs.role.clone();
        closest = closest.max(Some(agent.mismatch_reason(&needs, &tracker)?));
    }
    let lacking = match closest {
        None => return Some("no agent is registered".to_owned()),
        Some(MismatchReason::UnfulfilledRole) => {
            return Some(format!("no agent has resources for role {}", needs.role));
        }
        Some(MismatchReason::UnfulfilledConstraint) => {
            return Some("no agent meets its constraints".to_owned());
        }
        Some(MismatchReason::InsufficientCpus) => format!("CPUs ({})", needs.cpus),
        Some(MismatchReason::InsufficientMemory) => format!("memory ({} MB)", needs.mem),
        Some(MismatchReason::InsufficientGpus) => format!("GPUs ({})", needs.gpus),
        Some(MismatchReason::InsufficientCores) => "whole cores".to_owned(),
        Some(MismatchReason::InsufficientCustomResources) => "customResources".to_owned(),
        Some(MismatchReason::InsufficientDisk) => "disk space".to_owned(),
        Some(MismatchReason::InsufficientPorts) => "ports".to_owned(),
        Some(_) => return None,
    };
    Some(format!(
        "no eligible agent has the {lacking} that one instance needs, even when empty"
    ))
}
