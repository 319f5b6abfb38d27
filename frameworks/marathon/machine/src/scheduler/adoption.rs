//! Makes an instance of an [`Orphan`]. Adoption itself stops no task that runs: the reconciler then
//! removes whatever is surplus, and replaces [leftovers](Instance::is_leftover) as in an upgrade.

use super::{
    MarathonScheduler, app_state::AppTarget, ids::created_at, offers::with_reservation, pod_tasks,
    reconcile_instances::instance_id, reservations,
};
use crate::{
    App, DeploymentId, Instance, PathId,
    definition::UnreachableStrategy,
    instance::{Condition, ContainerTask, Goal, HealthCheckState, Reservation, TaskLocation},
    orphan::Orphan,
};
use std::sync::Arc;
use tepui_workload::constraint::ConstraintTracker;
use tepui_workload::services::{
    id::{APP_TASK_NAME, TaskId},
    reconciliation::TaskDescription,
};

impl Instance {
    /// Returns whether the instance's task was adopted only to serve until it is replaced. It has
    /// no launch time, and its `app` may only stand in for a definition that is lost.
    pub fn is_leftover(&self) -> bool {
        self.condition.has_task() && self.staged_at.is_none()
    }
}

impl MarathonScheduler {
    /// Returns the stored definition that an orphan's tasks run.
    pub(super) fn definition_of(&self, orphan: &Orphan) -> Option<&Arc<App>> {
        let versions = self.state.history.apps.get(&orphan.id.app)?;
        versions.get(&orphan.version?)
    }

    /// Adopts an orphan into the service `current`. Returns `false` if it is of another kind, or if
    /// the service could not use its volumes.
    pub(super) fn adopt(&mut self, orphan: &Orphan, current: &Arc<App>) -> bool {
        let Some(instance) = self.rebuild_instance(orphan, current) else {
            return false;
        };
        let app_state = self.app_states.get(&current.id);
        let is_second_daemon = self.instance(&orphan.id).is_none()
            && app_state.is_some_and(|it| it.daemon_agents.contains_key(orphan.agent_id()));
        if let Some(before) = self.instance(&orphan.id).cloned() {
            self.cancel_kill(&before);
        }
        if instance.condition.has_task() {
            self.set_launch_timer(&instance.id, instance.incarnation, self.now.wall);
        } else {
            self.inherited_instances.insert(instance.id.clone());
        }
        self.put_instance(instance);
        for task in &orphan.tasks {
            self.handle_status_update(&task.status);
        }
        if let Some(it) = self
            .instance(&orphan.id)
            .filter(|it| it.started_at.is_some())
        {
            // It is older than its replacement, and has had its warm-up.
            self.put_instance(Instance {
                started_at: orphan.launched_at,
                is_warming_up: false,
                ..(**it).clone()
            });
        }
        if is_second_daemon {
            self.retire_instance(&orphan.id);
        } else if !orphan.tasks.is_empty() {
            // A second copy that does harm is not waited for. Of two members, one is stopped anyway.
            if current.stateful || !current.must_not_overlap() {
                self.start_catching_up(&orphan.id);
            }
            self.drop_waiting_replacement(current);
        }
        true
    }

    /// Returns the service that may adopt the orphans with its ID. A first version that has yet to
    /// pass its `preDeploy` may not, because it would relaunch them.
    pub(super) fn adopting_service(&self, id: &PathId) -> Option<Arc<App>> {
        let (app, app_state) = self.app_with_state(id)?;
        let mut deployments = app_state
            .deployments
            .iter()
            .filter_map(|it| self.state.deployments.get(&it.1));
        let is_untested =
            deployments.any(|it| it.pre_deploys.contains(id) && self.baseline(it, id).is_none());
        (app_state.target != AppTarget::Stop && !is_untested).then_some(app)
    }

    /// Adopts offered volumes in place of an instance that would otherwise start with empty ones.
    pub(super) fn adopt_volumes(&mut self, orphan: &Orphan) -> bool {
        let id = &orphan.id;
        let empty = self
            .instances_of(&id.app)
            .find(|it| it.is_waiting() && it.reservation.is_none() && it.id.index() == id.index());
        let (Some(empty), Some(app)) = (empty.cloned(), self.adopting_service(&id.app)) else {
            return false;
        };
        let is_adopted = self.adopt(orphan, &app);
        if let Some(adopted) = self.instance(id).cloned() {
            self.retire_instance(&empty.id);
            self.resume_stopped(&adopted, &app);
        }
        is_adopted
    }

    /// Forgets the instances that are older than a deployment whose rollback has just deleted their
    /// service. They were adopted, and become orphans again.
    pub(super) fn undo_adoptions(&mut self, id: DeploymentId) {
        let deployment = self.state.deployments.get(&id).cloned();
        let Some(deployment) = deployment.filter(|it| !it.is_rollback && it.waits_for.is_empty())
        else {
            return;
        };
        let deleted = deployment
            .changes
            .apps
            .keys()
            .filter(|it| !self.state.apps.contains_key(*it));
        let adopted = deleted.flat_map(|it| self.instances_of(it)).filter(|it| {
            it.goal != Goal::Decommissioned && created_at(it.id.uuid) < created_at(id.0)
        });
        for instance in Vec::from_iter(adopted.cloned()) {
            self.put_instance(Instance {
                reservation: None,
                ..(*instance).clone()
            });
            self.expunge_instance(&instance.id);
            for task_id in instance.live_task_ids() {
                self.request_description(&task_id);
            }
        }
    }

    /// Removes one surplus instance that waits for an offer. It would start beside the adopted one,
    /// whatever the upgrade strategy allows.
    fn drop_waiting_replacement(&mut self, app: &App) {
        let app_state = self.app_states.get(&app.id);
        let index = app_state.map(|it| &it.instance_index);
        let index = index.filter(|it| it.active_count() > app.instances);
        if let Some(uuid) = index.and_then(|it| it.waiting_instances().next()) {
            self.retire_instance(&instance_id(&app.id, uuid));
        }
    }

    /// Returns the orphan as an instance whose tasks have just been launched.
    fn rebuild_instance(&self, orphan: &Orphan, current: &Arc<App>) -> Option<Instance> {
        let definition = self.definition_of(orphan);
        let app = definition.unwrap_or(current).clone();
        let is_idle = orphan.tasks.is_empty();
        let (ports, containers) = match &app.pod {
            _ if is_idle => (Vec::new(), Vec::new()),
            Some(_) => self.rebuild_containers(orphan, &app)?,
            None => {
                let ports = orphan.task_named(APP_TASK_NAME)?.ports.iter();
                let ports = ports.filter_map(|it| u16::try_from(it.number).ok());
                (ports.collect(), Vec::new())
            }
        };
        let reservation = if orphan.has_volumes() {
            Some(Arc::new(self.rebuild_reservation(orphan, current)?))
        } else {
            None
        };
        if app.is_pod() != current.is_pod() {
            return None;
        }
        // An explicit `expungeAfterSeconds` says that a task that returns later must not stay.
        let may_stay = definition
            .is_some_and(|it| it.version_info.renewed_at == current.version_info.renewed_at)
            && (current.unreachable == UnreachableStrategy::Disabled
                || current.unreachable.is_default());
        let (goal, condition, checks) = if is_idle {
            (Goal::Stopped, Condition::Killed, 0)
        } else {
            (
                Goal::Running,
                Condition::Provisioned,
                app.health_checks.len(),
            )
        };
        Some(Instance {
            id: orphan.id.clone(),
            goal,
            condition,
            since: self.now.wall,
            incarnation: orphan.incarnation,
            location: Some(Arc::new(TaskLocation {
                agent_id: orphan.agent_id().to_owned(),
                agent: orphan.holdings.agent.clone(),
                ports,
            })),
            staged_at: orphan.launched_at.filter(|_| may_stay),
            started_at: None,
            addresses: Vec::new(),
            health: vec![HealthCheckState::default(); checks],
            readiness: None,
            check: None,
            reservation,
            is_restarting: false,
            image_digest: None,
            is_warming_up: false,
            is_migrating: false,
            containers,
            app,
        })
    }

    /// Returns a pod instance's host ports and tasks. A container without a task has finished, or
    /// else the whole pod would have ended.
    fn rebuild_containers(
        &self,
        orphan: &Orphan,
        app: &App,
    ) -> Option<(Vec<u16>, Vec<ContainerTask>)> {
        let pod = app.pod.as_ref()?;
        let described = || orphan.tasks.iter().flat_map(|it| &it.ports);
        let ports = pod.endpoints().map(|endpoint| {
            let port = described().find(|it| it.name() == endpoint.name)?;
            u16::try_from(port.number).ok()
        });
        let ports: Vec<Option<u16>> = ports.collect();
        let mut containers = pod_tasks::launched_tasks(pod, &ports, self.now.wall);
        for container in &mut containers {
            if orphan.task_named(&container.name).is_none() {
                container.condition = Condition::Finished;
            }
        }
        let live = containers.iter().filter(|it| it.condition.has_task());
        let has_every_task = live.count() == orphan.tasks.len();
        has_every_task.then(|| (ports.into_iter().flatten().collect(), containers))
    }

    /// Returns the orphan's reservation, if an instance of `app` could be launched on it.
    fn rebuild_reservation(&self, orphan: &Orphan, app: &App) -> Option<Reservation> {
        let reservation = reservations::held_reservation(app, &orphan.holdings)?;
        let owner = orphan.holdings.reservation_owners().pop()?;
        let requirements = with_reservation(
            &reservations::requirements_for_new_instance(app, &self.settings),
            reservations::to_instance_reservation(&self.settings, app, &reservation, owner, false),
        );
        let no_constraints = ConstraintTracker::default();
        let mismatch = orphan
            .holdings
            .mismatch_reason(&requirements, &no_constraints);
        mismatch.is_none().then_some(reservation)
    }
}

impl Orphan {
    fn task_named(&self, name: &str) -> Option<&TaskDescription> {
        let has_name = |id: &str| TaskId::split(id).is_some_and(|it| it.name == Some(name));
        let mut tasks = self.tasks.iter();
        tasks.find(|it| has_name(&it.status.task_id.value))
    }
}
