//! Tells the cluster autoscaler what the apps and pods run and wait for.

use crate::{
    App, Instance, PathId, Settings,
    definition::{PersistentDiskType, VolumeKind},
    launch,
    state::{LaunchQueueEntry, SchedulerView},
};
use std::collections::BTreeSet;
use tepui_framework_machine::{Timestamp, offer_matching::PortRequest};
use tepui_workload::demand::{DemandReport, DrainOutcome, WorkloadDemand};

/// Returns one workload for each configuration of an app that has placed or pending instances.
pub fn report(view: &SchedulerView, now: Timestamp) -> DemandReport {
    let deployments = view.state.deployments.values();
    let deploying: BTreeSet<&PathId> = deployments.flat_map(|it| it.affected_apps()).collect();
    let mut workloads = Vec::new();
    for (id, instances) in &view.state.instances {
        let (current, queued) = (view.state.apps.get(id), view.queue.get(id));
        let describe = |app| workload(app, &view.settings, deploying.contains(id));
        let mut configurations: Vec<(&App, WorkloadDemand)> = Vec::new();
        if let Some(queued) = queued {
            let mut demand = describe(&queued.app);
            if needs_only_an_agent(view, queued, now) {
                let is_pending = |it: &Instance| it.is_waiting() && it.reservation.is_none();
                demand.pending = instances.values().map(|it| u32::from(is_pending(it))).sum();
            }
            configurations.push((&queued.app, demand));
        }
        for instance in instances.values() {
            // If such a reservation exists after all, the autoscaler sees it on its agent.
            let may_be_lost =
                !instance.condition.has_task() && instance.is_reservation_unconfirmed();
            let holds_resources = instance.reachable_location().is_some()
                || instance.reservation.is_some() && !may_be_lost;
            let Some(location) = instance.location.as_ref().filter(|_| holds_resources) else {
                continue;
            };
            let is_same = |app: &App| is_same_configuration(app, &instance.app);
            let index = configurations.iter().position(|(app, _)| is_same(app));
            let index = index.unwrap_or_else(|| {
                let app = current.filter(|it| is_same(it)).unwrap_or(&instance.app);
                configurations.push((app, describe(app)));
                configurations.len() - 1
            });
            let (_, demand) = &mut configurations[index];
            demand.placed.push(location.agent_id.clone());
        }
        let demands = configurations.into_iter().map(|(_, it)| it);
        workloads.extend(demands.filter(|it| it.pending > 0 || !it.placed.is_empty()));
    }
    // A daemon takes room on every new agent, even if it has no instance now.
    let daemons = view
        .state
        .apps
        .values()
        .filter(|it| it.daemon && it.instances > 0);
    for app in daemons {
        let name = app.id.to_string();
        if !workloads.iter().any(|it: &WorkloadDemand| it.name == name) {
            workloads.push(workload(app, &view.settings, false));
        }
    }
    DemandReport { workloads }
}

/// Returns whether instances of both definitions have the same size, and count toward each other's
/// constraints.
fn is_same_configuration(a: &App, b: &App) -> bool {
    a.version_info.renewed_at == b.version_info.renewed_at
        && (!a.is_pod() || a.executor_resources == b.executor_resources)
}

fn volumes(app: &App) -> impl Iterator<Item = &VolumeKind> {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    volumes.map(|it| &it.kind)
}

/// Returns whether the app needs a disk that a workload cannot describe.
pub(crate) fn needs_special_disk(app: &App) -> bool {
    volumes(app).any(|it| match it {
        VolumeKind::Persistent(it) => it.kind != PersistentDiskType::Root || it.profile.is_some(),
        _ => false,
    })
}

/// Returns whether a new agent of the right size would let the queued instances launch now.
fn needs_only_an_agent(view: &SchedulerView, queued: &LaunchQueueEntry, now: Timestamp) -> bool {
    !queued.app.daemon
        && !needs_special_disk(&queued.app)
        && queued.delayed_until.is_none_or(|it| it <= now)
        && (queued.launch_blocker.is_none() || queued.unplaceable().is_some())
        && view.launch_blocker.is_none()
        && !view.rejected_roles.contains_key(&queued.app.role)
}

/// Describes an app's instances, without counting them.
pub(crate) fn workload(app: &App, settings: &Settings, is_deploying: bool) -> WorkloadDemand {
    let needs = launch::resource_requirements(app, settings);
    let volume_sizes = volumes(app).map(|it| match it {
        VolumeKind::Persistent(it) if it.kind == PersistentDiskType::Root => it.size as f64,
        _ => 0.0,
    });
    let mut fixed_ports = BTreeSet::new();
    let ports = needs.ports.iter().filter_map(|it| match *it {
        PortRequest::None => None,
        PortRequest::Any => Some(0),
        // A port may be listed for both TCP and UDP.
        PortRequest::Exactly(port) => fixed_ports.insert(port).then_some(port),
    });
    let constraints = app.placement_constraints();
    let constraints = constraints
        .iter()
        .map(|it| it.parts().map(str::to_owned).collect());
    let never_moves = is_deploying || settings.draining_window.is_none() || app.is_resident();
    WorkloadDemand {
        name: app.id.to_string(),
        role: app.role.clone(),
        accepted_roles: Vec::from_iter(needs.accepted_roles.iter().map(|it| it.to_string())),
        cpus: needs.cpus.as_f64(),
        mem: needs.mem.as_f64(),
        disk: needs.disk.as_f64() + volume_sizes.sum::<f64>(),
        gpus: needs.gpus.as_f64(),
        scalars: needs.scalar_demand(),
        ports: ports.collect(),
        may_use_gpu_agents: needs.may_waste_gpus,
        constraints: constraints.collect(),
        pending: 0,
        is_gang: false,
        placed: Vec::new(),
        on_drain: match app.daemon {
            _ if never_moves => DrainOutcome::Stays,
            true => DrainOutcome::Daemon,
            false if app.is_exclusive() => DrainOutcome::Stays,
            false => DrainOutcome::Moves,
        },
    }
}
