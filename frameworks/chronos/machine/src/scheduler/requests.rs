//! Tells the master which runs wait for room.

use super::{ChronosScheduler, queue::DemandGroup};
use crate::demand::shape_of;
use std::{cmp::Reverse, collections::BTreeSet};
use tepui_framework_machine::shares::take_fairly;
use tepui_workload::{
    demand::{DrainOutcome, WorkloadDemand},
    request::{MAX_REQUESTS, Ranking, WorkloadRequest, fits_shortlist},
};

impl ChronosScheduler {
    /// Emits a REQUEST if one is due.
    pub(super) fn emit_request(&mut self) {
        let now = self.now.monotonic;
        if std::mem::take(&mut self.launch_queue.has_changed) {
            let has_demand = self.launch_queue.groups().next().is_some();
            self.requests.mark_changed(now, has_demand);
        }
        if self.requests.is_due(now) {
            let workloads = self.waiting_workloads(&[]);
            self.output.calls.extend(self.requests.state(workloads));
        }
    }

    /// Asks for a shortlist in each of the `roles` that has only a few tasks to place.
    pub(super) fn request_shortlists(&mut self, roles: &[String]) {
        let has_little_work = |role: &&String| {
            let groups = || {
                let all = self.launch_queue.groups();
                all.filter(|group| group.demand.key.role == **role)
            };
            fits_shortlist(groups().flat_map(|group| group.launches.values().copied()))
                && groups().all(|group| self.is_freely_placed(group))
        };
        let shortlisted: Vec<&String> = roles.iter().filter(has_little_work).collect();
        if !shortlisted.is_empty() {
            let workloads = self.waiting_workloads(&shortlisted);
            let request = self.requests.state_early(workloads, self.now.monotonic);
            self.output.calls.push(request);
        }
    }

    /// Returns whether the master can tell the best agents for a group's runs.
    fn is_freely_placed(&self, group: &DemandGroup) -> bool {
        let mut runs = group.lanes.values().flatten();
        group.demand.key.gang_size.is_none()
            && !runs.any(|(_, run)| self.avoided_agents.has_any(&run.job, self.now.monotonic))
    }

    /// Returns the workloads, most urgent first. Those of the `shortlisted` roles ask for a shortlist.
    fn waiting_workloads(&self, shortlisted: &[&String]) -> Vec<WorkloadRequest> {
        let mut groups: Vec<&DemandGroup> = self.launch_queue.groups().collect();
        let rejected = self.offer_demand.rejected_roles();
        groups.retain(|group| !rejected.contains_key(&group.demand.key.role));
        groups.sort_by_cached_key(|group| {
            let heads = group
                .lanes
                .iter()
                .map(|(lane, runs)| (Reverse(lane.priority), runs.first()));
            (self.held_agent(group).is_none(), heads.min())
        });
        let groups = take_fairly(groups, MAX_REQUESTS, |group| {
            self.directory.team_of_role(&group.demand.key.role)
        });
        let workloads = groups.iter().flat_map(|group| {
            let ranking = Ranking {
                placement: self.placement_of(&group.demand),
                scorer: self.scorer,
            };
            let is_shortlisted = shortlisted.contains(&&group.demand.key.role);
            self.workload_requests(group, is_shortlisted.then_some(ranking))
        });
        take_fairly(
            workloads.collect(),
            MAX_REQUESTS,
            |workload: &WorkloadRequest| self.directory.team_of_role(&workload.demand.role),
        )
    }

    fn held_agent(&self, group: &DemandGroup) -> Option<&String> {
        let held = self.holds.get(&group.demand.key.role)?.agent.as_ref()?;
        (held.demand == group.demand.key).then_some(&held.agent_id)
    }

    /// Returns a workload for each `priority` in a group, highest first. Only the first has the hold.
    fn workload_requests(
        &self,
        group: &DemandGroup,
        shortlist: Option<Ranking>,
    ) -> Vec<WorkloadRequest> {
        let first = group.lanes.values().find_map(BTreeSet::first);
        let Some(job) = first.and_then(|(_, run)| self.state.jobs.get(&run.job)) else {
            return Vec::new();
        };
        if self.quota.launch_blocker(0).is_some() {
            return Vec::new();
        }
        let gang_size = group.demand.key.gang_size;
        let mut held = self
            .held_agent(group)
            .filter(|_| gang_size.is_none())
            .cloned();
        // The master recognizes a workload by its name and size, and the first run changes. A gang's
        // holds must end with its launch, though.
        let name = first.filter(|_| gang_size.is_some());
        let name = name.map_or("queued jobs".to_owned(), |(_, run)| run.to_string());
        let workloads = group
            .launches
            .iter()
            .rev()
            .map(|(&priority, &pending)| WorkloadRequest {
                demand: WorkloadDemand {
                    name: name.clone(),
                    pending: gang_size.unwrap_or(u32::try_from(pending).unwrap_or(u32::MAX)),
                    may_use_gpu_agents: true,
                    on_drain: DrainOutcome::Finishes,
                    ..shape_of(job, &self.settings)
                },
                needs_engine: group.demand.resources.runtime.has_image(),
                runtime: Some(group.demand.resources.runtime).filter(|need| need.has_image()),
                networks: group.demand.resources.networks.clone(),
                held: held.take(),
                priority: priority.into(),
                shortlist,
                ..WorkloadRequest::default()
            });
        workloads.take(MAX_REQUESTS).collect()
    }
}
