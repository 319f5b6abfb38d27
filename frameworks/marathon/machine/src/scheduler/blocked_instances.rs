//! Waiting instances that no offer can launch: those whose volumes are on an agent that takes no
//! tasks, and members whose index may be running on an agent that is missing since a restore.
//!
//! An instance without a task gets no status update about its agent, so the scheduler asks. Its
//! volumes are given up only if an operator has marked that agent gone.

use super::{MarathonScheduler, reconcile_instances::instance_id, timers::SchedulerTimer};
use crate::{Instance, PathId, state::MissingVolume};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_model::wire::{TaskState, TaskStatus};
use tepui_workload::services::reconciliation;

/// The interval at which the obstacles of waiting instances are checked.
const REVIEW_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct BlockedInstances {
    /// Why each agent with the volumes of a waiting instance takes no tasks, and whether it is removed.
    unavailable_agents: BTreeMap<String, (String, bool)>,
    /// Whether the latest offer said that an agent is missing since a restore.
    pub awaits_agents: bool,
    /// The indexes that this leader has seen running. No missing agent can run them too.
    seen_indexes: BTreeMap<PathId, BTreeSet<u16>>,
    is_review_due: bool,
}

impl BlockedInstances {
    /// Records that a connected agent runs an instance.
    pub fn note_running(&mut self, instance: &Instance) {
        if let Some(index) = instance.id.index() {
            let seen = self.seen_indexes.entry(instance.id.app.clone());
            seen.or_default().insert(index);
        }
    }

    /// Records that an instance's task is missing. What said that it runs may have been a backup.
    pub fn note_missing(&mut self, instance: &Instance) {
        let seen = self.seen_indexes.get_mut(&instance.id.app);
        if let Some((seen, index)) = seen.zip(instance.id.index()) {
            seen.remove(&index);
        }
    }

    pub fn forget_service(&mut self, id: &PathId) {
        self.seen_indexes.remove(id);
    }

    /// Returns whether a member must not be placed, because its index may run unnoticed.
    pub fn may_run_elsewhere(&self, instance: &Instance) -> bool {
        let seen = self.seen_indexes.get(&instance.id.app);
        let is_unseen = |index| seen.is_none_or(|seen| !seen.contains(&index));
        self.awaits_agents && instance.id.index().is_some_and(is_unseen)
    }
}

impl MarathonScheduler {
    /// Returns the instances that have volumes but no task, each after its agent's ID.
    fn idle_residents(&self) -> impl Iterator<Item = (&String, &Arc<Instance>)> {
        let all = self.state.instances.values().flat_map(|own| own.values());
        all.filter(|instance| instance.reservation.is_some() && !instance.condition.has_task())
            .filter_map(|instance| Some((&instance.location.as_ref()?.agent_id, instance)))
    }

    /// Returns the waiting instances of a service that has volumes or indexes.
    fn waiting_with_identity(&self, id: &PathId) -> impl Iterator<Item = &Arc<Instance>> {
        let found = self.app_with_state(id);
        let found = found.filter(|(app, _)| app.stateful || app.is_resident());
        let waiting = found
            .into_iter()
            .flat_map(|(_, state)| state.instance_index.waiting_instances());
        waiting.filter_map(move |uuid| self.instance(&instance_id(id, uuid)))
    }

    pub(super) fn query_agents_of_idle_volumes(&mut self) {
        let agents = BTreeSet::from_iter(self.idle_residents().map(|(agent, _)| agent.clone()));
        let unavailable = &mut self.blocked.unavailable_agents;
        unavailable.retain(|agent, _| agents.contains(agent));
        self.query_agents(agents);
    }

    /// Handles the master's reply about an agent.
    pub(super) fn note_agent_of_volumes(&mut self, agent: &str, status: &TaskStatus) {
        let is_removed = status.state() == TaskState::TaskUnknown;
        let reason = reconciliation::unavailability(status);
        let reason = reason.or(is_removed.then_some("has left the cluster"));
        let unavailable = &mut self.blocked.unavailable_agents;
        match reason {
            Some(reason) => unavailable.insert(agent.to_owned(), (reason.to_owned(), is_removed)),
            None => unavailable.remove(agent),
        };
        let on_agent = self.idle_residents().filter(|(own, _)| *own == agent);
        let on_agent: Vec<_> = on_agent.map(|(_, instance)| instance.clone()).collect();
        for instance in on_agent {
            self.dirty_apps.insert(instance.id.app.clone());
            if status.state() == TaskState::TaskGoneByOperator {
                self.decommission_without_release(&instance);
            }
        }
    }

    /// Returns the first volume that a waiting instance of a service cannot reach.
    pub(super) fn missing_volume(&self, id: &PathId) -> Option<MissingVolume> {
        let mut blocked = self.waiting_with_identity(id).filter_map(|instance| {
            let location = instance
                .reservation
                .as_ref()
                .and(instance.location.as_ref())?;
            let agent = self.blocked.unavailable_agents.get(&location.agent_id)?;
            Some((instance, location, agent))
        });
        let (instance, location, (reason, is_removed)) = blocked.next()?;
        Some(MissingVolume {
            index: instance.id.index(),
            host: location.agent.display_name().to_owned(),
            reason: reason.clone(),
            is_host_removed: *is_removed,
            waiting_instances: 1 + blocked.count(),
        })
    }

    /// Returns a sentence on the first member of a service that waits for missing agents.
    pub(super) fn member_obstacle(&self, id: &PathId) -> Option<String> {
        let mut waiting = self.waiting_with_identity(id);
        if let Some(member) =
            waiting.find(|member| self.description_requests.has_index_of(&member.id))
        {
            return Some(format!(
                "index {} may still have a task without a record; see `tepui service orphans`",
                member.id.index()?
            ));
        }
        let mut waiting = self.waiting_with_identity(id);
        let member = waiting.find(|instance| {
            instance.reservation.is_none() && self.blocked.may_run_elsewhere(instance)
        })?;
        Some(format!(
            "index {} may run on an agent that has not registered since the masters were restored; \
             `tepui status` names it",
            member.id.index()?
        ))
    }

    /// Has the obstacles checked soon, if an instance of this service may have one.
    pub(super) fn watch_obstacles(&mut self, id: &PathId) {
        let may_be_blocked = self.waiting_with_identity(id).any(|instance| {
            instance.reservation.is_some() || self.blocked.may_run_elsewhere(instance)
        });
        if may_be_blocked && !std::mem::replace(&mut self.blocked.is_review_due, true) {
            let timer = SchedulerTimer::ReviewObstacles;
            self.timers.set_after(self.now, REVIEW_INTERVAL, timer);
        }
    }

    pub(super) fn review_obstacles(&mut self) {
        self.blocked.is_review_due = false;
        let mut agents = BTreeSet::new();
        for id in self.queued_apps.keys().cloned().collect::<Vec<_>>() {
            let residents = self.waiting_with_identity(&id);
            let residents = residents.filter(|instance| instance.reservation.is_some());
            agents.extend(
                residents.filter_map(|instance| Some(instance.location.as_ref()?.agent_id.clone())),
            );
            // Only an offer tells whether the agents have returned.
            if self.member_obstacle(&id).is_some() {
                self.request_offers_again(&id);
            }
            self.watch_obstacles(&id);
        }
        self.query_agents(agents);
    }
}
