//! Tells the master which instances wait for room, and which room to keep for them.

use super::{MarathonScheduler, launch_queue::OfferWaiter};
use crate::{App, PathId, demand};
use std::cmp::Reverse;
use tepui_framework_machine::shares::take_fairly;
use tepui_workload::request::{MAX_REQUESTS, Ranking, WorkloadRequest, fits_shortlist};

/// A request for a shortlist names the agent of every instance, so a larger app gets none.
const MAX_PLACED_INSTANCES: usize = 2000;

impl MarathonScheduler {
    /// Schedules a REQUEST, because the demand may differ from what the master knows.
    pub(super) fn mark_demand_changed(&mut self) {
        let has_demand =
            !self.kept_room.by_app.is_empty() || self.launch_queue.roles().next().is_some();
        self.requests.mark_changed(self.now.monotonic, has_demand);
    }

    /// Emits a REQUEST if one is due.
    pub(super) fn emit_request(&mut self) {
        if self.requests.is_due(self.now.monotonic) {
            let workloads = self.waiting_workloads(&[]);
            self.out.calls.extend(self.requests.state(workloads));
        }
    }

    /// Asks for a shortlist in each of the `roles` that has only a few instances to place, on any agent.
    pub(super) fn request_shortlists(&mut self, roles: &[String]) {
        let has_little_work = |role: &&String| {
            let waiters = self.launch_queue.waiters(role);
            fits_shortlist(waiters.map(|waiter| self.freely_placed(waiter).unwrap_or(u64::MAX)))
        };
        let shortlisted: Vec<&String> = roles.iter().filter(has_little_work).collect();
        // An inherited copy of a volume waits for the offer of its original.
        if !shortlisted.is_empty() && self.orphaned_reservations.copies().next().is_none() {
            let workloads = self.waiting_workloads(&shortlisted);
            let request = self.requests.state_early(workloads, self.now.monotonic);
            self.out.calls.push(request);
        }
    }

    /// Returns the number of instances that a waiter has to place, unless it needs particular agents or
    /// something that a workload does not describe.
    fn freely_placed(&self, waiter: &OfferWaiter) -> Option<u64> {
        let OfferWaiter::Launch(id) = waiter else {
            return None;
        };
        let (app_state, instances) = (self.app_states.get(id)?, self.state.instances.get(id)?);
        let app = self.requesting_app(id)?;
        let is_free = instances.len() <= MAX_PLACED_INSTANCES
            && !app_state.is_daemon()
            && app_state.canary.is_none()
            && !demand::needs_special_disk(app)
            && !self.avoids_agents(app)
            && !self.moves.contains_key(id)
            && !self.has_open_reservation_change(id)
            && instances
                .values()
                .all(|instance| !instance.is_waiting() || instance.reservation.is_none());
        is_free.then(|| app_state.instance_index.waiting_count().into())
    }

    /// Returns the workloads, most urgent first. Those of the `shortlisted` roles ask for a shortlist.
    fn waiting_workloads(&self, shortlisted: &[&String]) -> Vec<WorkloadRequest> {
        let (kept, queue) = (&self.kept_room.by_app, &self.launch_queue);
        let mut waiting = Vec::from_iter(queue.roles().flat_map(|it| queue.apps(it)));
        waiting.sort_by_cached_key(|id| {
            self.queued_apps
                .get(id)
                .map(|it| (Reverse(it.app.priority), it.since))
        });
        let waiting = waiting.into_iter();
        let apps = (kept.keys().cloned()).chain(waiting.filter(|it| !kept.contains_key(it)));
        let apps = apps
            .filter(|id| self.requesting_app(id).is_some())
            .collect();
        let apps = take_fairly(apps, MAX_REQUESTS, |id: &PathId| {
            self.directory.team_of_path(id.as_str())
        });
        let workloads = apps.iter();
        let workloads = workloads.filter_map(|id| self.workload_request(id, shortlisted));
        workloads.collect()
    }

    /// Returns an app's definition, unless the master has rejected its role.
    fn requesting_app(&self, id: &PathId) -> Option<&App> {
        let app = self.app_states.get(id)?.app.as_deref()?;
        (!self.offer_demand.rejected_roles().contains_key(&app.role)).then_some(app)
    }

    fn workload_request(&self, id: &PathId, shortlisted: &[&String]) -> Option<WorkloadRequest> {
        let (app_state, app) = (self.app_states.get(id)?, self.requesting_app(id)?);
        let instances = self.state.instances.get(id);
        let instances = || instances.into_iter().flat_map(|it| it.values());
        let mut demand = demand::workload(app, &self.settings, false);
        if !demand::needs_special_disk(app) {
            let pending = instances().map(|it| it.is_waiting() && it.reservation.is_none());
            demand.pending = pending.map(u32::from).sum();
        }
        let shortlist = shortlisted.contains(&&app.role).then_some(Ranking {
            placement: self.settings.placement,
            scorer: self.session.scorer,
        });
        if demand.pending > 0 && (shortlist.is_some() || !app.constraints.is_empty()) {
            let placed = instances().filter(|it| it.counts_for_constraints(Some(app)));
            let placed = placed.filter_map(|it| Some(it.location.as_ref()?.agent_id.clone()));
            demand.placed = placed.collect();
        }
        let vacancies = self.kept_room.by_app.get(id).into_iter().flatten();
        let runtime = app_state.requirements.as_ref()?.runtime;
        Some(WorkloadRequest {
            demand,
            needs_engine: runtime.has_image(),
            runtime: runtime.has_image().then_some(runtime),
            networks: app_state.requirements.as_ref()?.networks.clone(),
            is_delayed: self.launch_requirements(id).is_none()
                || !self.has_quota_for_launch(id, None),
            is_daemon: app_state.is_daemon(),
            kept: vacancies.map(|it| it.agent_id.clone()).collect(),
            priority: app.priority.into(),
            shortlist,
            ..WorkloadRequest::default()
        })
    }
}
