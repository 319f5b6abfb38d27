//! Decides on tasks and volumes that belong to no recorded instance: those that were expunged while
//! their agent was unreachable, and those that are newer than a restored backup.
//!
//! A status update says too little to decide, so the scheduler first asks the master to describe
//! the task. It is then
//!
//! | if | |
//! |---|---|
//! | a later task of its instance exists, or its volumes were given up | killed |
//! | its service exists | [adopted](super::adoption) |
//! | a restore may have lost its service, or no stored definition fits its pod | kept and listed |
//! | its service was deleted | killed |
//!
//! Volumes are destroyed only on the scheduler's own record of a release. The list is not stored: a
//! new leader rebuilds it from reconciliation and offers.

use super::{MarathonScheduler, timers::SchedulerTimer};
use crate::{
    App, CommandRejection, CommandReply, InstanceId, PathId, event::MarathonEvent,
    instance::Condition, orphan::Orphan,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_framework_machine::call;
use tepui_model::wire::{self, TaskStatus, scheduler::call::reconcile};
use tepui_workload::services::reconciliation::{self, InstanceDescription};

/// The delay before a description is requested again. A master of an earlier release sends none.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The tasks whose description has been requested, by app and task ID. The value tells whether the
/// first request is still open. A member's task stays here until it is adopted or has ended.
#[derive(Debug, Default)]
pub(super) struct DescriptionRequests(BTreeMap<PathId, BTreeMap<String, bool>>);

impl DescriptionRequests {
    /// Returns whether a task of the app is about to be decided on. A launch could duplicate it.
    pub fn blocks_launch(&self, app: &PathId) -> bool {
        let mut tasks = self.0.get(app).into_iter().flat_map(|it| it.values());
        tasks.any(|is_first| *is_first)
    }

    /// Returns whether a task without a record may run the index of this instance.
    pub fn has_index_of(&self, member: &InstanceId) -> bool {
        let tasks = self.0.get(&member.app).into_iter().flat_map(BTreeMap::keys);
        let mut owners = tasks.filter_map(|task_id| InstanceId::from_task_id(task_id));
        member.index().is_some() && owners.any(|(owner, _)| owner.index() == member.index())
    }

    fn contains(&self, app: &PathId, task_id: &str) -> bool {
        self.0
            .get(app)
            .is_some_and(|tasks| tasks.contains_key(task_id))
    }

    fn remove(&mut self, app: &PathId, task_id: &str) -> bool {
        let Some(tasks) = self.0.get_mut(app) else {
            return false;
        };
        let was_requested = tasks.remove(task_id).is_some();
        if tasks.is_empty() {
            self.0.remove(app);
        }
        was_requested
    }
}

impl MarathonScheduler {
    /// Handles an update for a task that is not the current task of any instance. `instance` is
    /// `None` if its ID is not one of this scheduler's.
    pub(super) fn handle_unknown_task_status(
        &mut self,
        status: &TaskStatus,
        condition: Condition,
        instance: Option<(InstanceId, u32)>,
    ) {
        let task_id = &status.task_id.value;
        let agent = status.agent_id.as_ref().map(|it| it.value.as_str());
        if condition.is_terminal() {
            return self.handle_unknown_task_end(task_id, condition, instance.map(|it| it.0));
        }
        let (Some((id, incarnation)), Some(agent)) = (instance, agent) else {
            if !condition.is_unreachable() {
                self.kills.kill(task_id, agent, None);
            }
            return;
        };
        if condition.is_unreachable() {
            if self.description_requests.contains(&id.app, task_id) {
                self.settle_description_request(&id, incarnation, task_id);
            }
            return;
        }
        let is_superseded = self.instance(&id).is_some_and(|it| {
            it.incarnation > incarnation || it.incarnation == incarnation && it.condition.has_task()
        });
        let is_released = self.mark_reservation_in_use(&id, agent);
        if is_superseded || is_released || self.kills.contains(task_id) {
            self.kills.kill(task_id, Some(agent), None);
        } else if reconciliation::is_unconfirmed(status) {
            self.await_confirmation(task_id, agent);
        } else if let Some(description) = InstanceDescription::from_status(status) {
            let may_be_lost = description.is_cluster_restored;
            if let Some(orphan) = Orphan::running(id.clone(), incarnation, agent, description) {
                self.decide_on(orphan, may_be_lost);
            }
        } else {
            let requests = self.description_requests.0.entry(id.app).or_default();
            if !requests.contains_key(task_id) {
                requests.insert(task_id.clone(), true);
                self.request_description(task_id);
            }
            return;
        }
        self.settle_description_request(&id, incarnation, task_id);
    }

    /// Lets a service launch again. A member that was not adopted goes on blocking its index, and is
    /// asked about until it ends.
    fn settle_description_request(&mut self, id: &InstanceId, incarnation: u32, task_id: &str) {
        let is_adopted = self.instance(id).is_some_and(|instance| {
            instance.incarnation == incarnation && instance.condition.has_task()
        });
        if is_adopted || id.index().is_none() {
            return self.end_description_request(&id.app, task_id);
        }
        let requests = self.description_requests.0.entry(id.app.clone());
        match requests.or_default().insert(task_id.to_owned(), false) {
            Some(true) => self.request_offers_again(&id.app),
            Some(false) => {}
            None => {
                let timer = SchedulerTimer::Description(task_id.to_owned());
                self.timers
                    .reset(self.now.monotonic + DESCRIPTION_TIMEOUT, timer);
            }
        }
    }

    fn handle_unknown_task_end(
        &mut self,
        task_id: &str,
        condition: Condition,
        id: Option<InstanceId>,
    ) {
        let was_killed = self.kills.contains(task_id);
        self.kills.remove(task_id);
        let Some(id) = id else { return };
        self.end_description_request(&id.app, task_id);
        if let Some(orphan) = self.orphans.get_mut(&id).map(Arc::make_mut) {
            orphan.tasks.retain(|it| it.status.task_id.value != task_id);
            if orphan.tasks.is_empty() && !orphan.has_volumes() {
                self.orphans.remove(&id);
            }
        }
        if was_killed && self.instance(&id).is_none() {
            self.emit_event(MarathonEvent::UnknownInstanceTerminated(id, condition));
        }
    }

    pub(super) fn request_description(&mut self, task_id: &str) {
        if self.session.is_connected {
            self.out.calls.push(call::reconcile(vec![reconcile::Task {
                task_id: wire::TaskId {
                    value: task_id.to_owned(),
                },
                agent_id: None,
            }]));
        }
        let timer = SchedulerTimer::Description(task_id.to_owned());
        self.timers
            .reset(self.now.monotonic + DESCRIPTION_TIMEOUT, timer);
    }

    /// Repeats an unanswered request for a description. Launches do not wait for it any longer.
    pub(super) fn repeat_description_request(&mut self, task_id: &str) {
        let Some((id, _)) = InstanceId::from_task_id(task_id) else {
            return;
        };
        let requests = self.description_requests.0.get_mut(&id.app);
        let Some(is_first) = requests.and_then(|it| it.get_mut(task_id)) else {
            return;
        };
        if std::mem::take(is_first) {
            self.request_offers_again(&id.app);
        }
        self.request_description(task_id);
    }

    pub(super) fn end_description_request(&mut self, app: &PathId, task_id: &str) {
        if self.description_requests.remove(app, task_id) {
            self.request_offers_again(app);
        }
    }

    fn decide_on(&mut self, orphan: Orphan, may_be_lost: bool) {
        self.orphans.remove(&orphan.id);
        // A command without a record belongs to no deployment.
        let is_pre_deploy = orphan.id.app.pre_deploy_of().is_some();
        let app = self
            .adopting_service(&orphan.id.app)
            .filter(|_| !is_pre_deploy);
        // The history may have dropped the definition of a pod that has other containers by now.
        let may_be_lost = may_be_lost || app.as_ref().is_some_and(|it| it.is_pod());
        if orphan.tasks.is_empty() || app.is_some_and(|it| self.adopt(&orphan, &it)) {
            return;
        }
        // A stored definition shows that the records are not older than the task, unless they may
        // be from the time of its `preDeploy`.
        let may_be_newer = self
            .definition_of(&orphan)
            .is_none_or(|it| it.pre_deploy.is_some());
        if may_be_lost && !is_pre_deploy && may_be_newer {
            self.orphans.insert(orphan.id.clone(), Arc::new(orphan));
        } else {
            self.kill_orphan(&orphan)
        }
    }

    fn kill_orphan(&mut self, orphan: &Orphan) {
        for task_id in orphan.task_ids() {
            self.kills.kill(task_id, Some(orphan.agent_id()), None);
        }
    }

    /// Adopts or lists volumes that are offered for an instance of which there is no record.
    pub(super) fn keep_offered_volumes(&mut self, orphan: Orphan) {
        if self.adopt_volumes(&orphan) {
            self.orphans.remove(&orphan.id);
        } else if !self.orphans.contains_key(&orphan.id) {
            self.orphans.insert(orphan.id.clone(), Arc::new(orphan));
        }
    }

    /// Takes the orphans of a lost agent off the list. They are found again if it returns.
    pub(super) fn forget_orphans_on(&mut self, agent: &str) {
        let on_agent = self.orphans.values().filter(|it| it.agent_id() == agent);
        for orphan in on_agent.cloned().collect::<Vec<_>>() {
            self.orphans.remove(&orphan.id);
        }
    }

    fn orphans_of(&self, service: &PathId) -> Vec<Arc<Orphan>> {
        let first = InstanceId {
            app: service.clone(),
            uuid: 0,
        };
        let orphans = self.orphans.range(first..).map(|(_, it)| it);
        let orphans = orphans.take_while(|it| it.id.app == *service);
        orphans.cloned().collect()
    }

    /// Gives a service that is being created the orphans that have its ID.
    pub(super) fn adopt_orphans(&mut self, app: &Arc<App>) {
        for orphan in self.orphans_of(&app.id) {
            if self.adopt(&orphan, app) {
                self.orphans.remove(&orphan.id);
            }
        }
    }

    /// Kills the orphaned tasks of a service and destroys its orphaned volumes.
    pub(super) fn discard_orphans(&mut self, service: &PathId) -> CommandReply {
        let orphans = self.orphans_of(service);
        if orphans.is_empty() {
            let message = format!("Service '{service}' has no orphaned tasks or volumes");
            return CommandReply::Rejected(CommandRejection::NotFound(message));
        }
        for orphan in orphans {
            self.orphans.remove(&orphan.id);
            self.kill_orphan(&orphan);
            if let Some(role) = orphan.holdings.reservation_role() {
                self.schedule_release(&orphan.id, orphan.agent_id(), role.as_str());
            }
        }
        CommandReply::Done
    }
}
