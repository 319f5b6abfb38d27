//! Tells the master which instances wait for room, and which room to keep for them.

use super::MarathonScheduler;
use crate::{App, PathId, demand};
use std::cmp::Reverse;
use tepui_framework_machine::shares::take_fairly;
use tepui_workload::request::{MAX_REQUESTS, WorkloadRequest};

impl MarathonScheduler {
    /// Schedules a REQUEST, because the demand may differ from what the master knows.
    pub(super) fn mark_demand_changed(&mut self) {
        let has_demand =
            !self.kept_room.by_app.is_empty() || self.launch_queue.roles().next().is_some();
        self.requests.mark_changed(self.now.monotonic, has_demand);
    }

    /// Emits a REQUEST if one is due.
    pub(super) fn emit_request(&mut self) {
        if !self.requests.is_due(self.now.monotonic) {
            return;
        }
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
        let workloads = apps.iter().filter_map(|id| self.workload_request(id));
        let workloads = workloads.collect();
        self.out.calls.extend(self.requests.state(workloads));
    }

    /// Returns an app's definition, unless the master has rejected its role.
    fn requesting_app(&self, id: &PathId) -> Option<&App> {
        let app = self.app_states.get(id)?.app.as_deref()?;
        (!self.offer_demand.rejected_roles().contains_key(&app.role)).then_some(app)
    }

    fn workload_request(&self, id: &PathId) -> Option<WorkloadRequest> {
        let (app_state, app) = (self.app_states.get(id)?, self.requesting_app(id)?);
        let instances = self.state.instances.get(id);
        let instances = || instances.into_iter().flat_map(|it| it.values());
        let mut demand = demand::workload(app, &self.settings, false);
        if !demand::needs_special_disk(app) {
            let pending = instances().map(|it| it.is_waiting() && it.reservation.is_none());
            demand.pending = pending.map(u32::from).sum();
        }
        if demand.pending > 0 && !app.constraints.is_empty() {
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
            ..WorkloadRequest::default()
        })
    }
}
