//! The only way to change what is stored: the row, the counts of the app and what readers see change
//! together.

use super::{
    MarathonScheduler,
    app_state::{AppState, AppTarget},
    records,
};
use crate::{
    Deployment, DeploymentId, Instance, PathId,
    event::MarathonEvent,
    instance::{Condition, Goal, InstanceId, TaskFailure},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{RecordWrite, StoredRecord};

/// What a step has changed, as it was before.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    instances: BTreeMap<InstanceId, Option<Arc<Instance>>>,
    deployments: BTreeMap<DeploymentId, Option<Arc<Deployment>>>,
    failures: BTreeSet<PathId>,
    /// See [`Touched::bytes`].
    bytes: usize,
}

/// What the row of a task takes at least.
const MIN_INSTANCE_RECORD_BYTES: usize = 512;

impl PendingChanges {
    /// About so many bytes are still to be stored of tasks.
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    fn add_size_estimate(&mut self, instance: &Instance) {
        let Some(location) = &instance.location else {
            return;
        };
        let attributes = location.agent.attributes.iter();
        let attributes: usize = attributes
            .map(|(name, value)| name.len() + value.len())
            .sum();
        // Both are written as words, with a comma behind them.
        let item_count = location.ports.len() + instance.health.len();
        self.bytes += MIN_INSTANCE_RECORD_BYTES + attributes + 6 * item_count;
    }
}

impl MarathonScheduler {
    /// An instance as it is now.
    pub(super) fn instance(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        self.state.instances.get(&id.app)?.get(&id.uuid)
    }

    /// An instance is made, or is not as before.
    pub(super) fn put_instance(&mut self, instance: Instance) -> Arc<Instance> {
        let id = instance.id.clone();
        let instance = Arc::new(instance);
        let instances = self.state.instances.entry(id.app.clone()).or_default();
        let before = instances.insert(id.uuid, instance.clone());
        let app_state = self.app_states.entry(id.app.clone()).or_insert_with(|| {
            // Whose app is not wanted any more.
            AppState::new(None, AppTarget::Stop, &self.settings)
        });
        if let Some(before) = &before {
            app_state.remove_instance(before);
        }
        app_state.add_instance(&instance);
        self.update_role_refs(before.as_deref(), Some(&instance));
        self.dirty_apps.insert(id.app.clone());
        self.pending_changes.add_size_estimate(&instance);
        self.pending_changes.instances.entry(id).or_insert(before);
        instance
    }

    /// An instance is gone for good.
    pub(super) fn expunge_instance(&mut self, id: &InstanceId) {
        let Some(instances) = self.state.instances.get_mut(&id.app) else {
            return;
        };
        let Some(before) = instances.remove(&id.uuid) else {
            return;
        };
        if instances.is_empty() {
            self.state.instances.remove(&id.app);
        }
        if let Some(app_state) = self.app_states.get_mut(&id.app) {
            app_state.expunge_instance(&before);
        }
        if before.condition.has_task() {
            self.kills.remove(&before.task_id());
        }
        if let Some(reservation) = &before.reservation {
            self.schedule_release(&before, reservation);
        }
        self.update_role_refs(Some(&before), None);
        self.revive_for_constrained_app(&before);
        self.dirty_apps.insert(id.app.clone());
        let entry = self.pending_changes.instances.entry(id.clone());
        entry.or_insert(Some(before));
    }

    /// Something else is wanted of an instance from now on. Without a task it is there at once.
    pub(super) fn set_goal(&mut self, id: &InstanceId, goal: Goal) {
        let Some(before) = self.instance(id).cloned() else {
            return;
        };
        if before.goal == goal {
            return;
        }
        let after = self.put_instance(Instance {
            goal,
            ..(*before).clone()
        });
        self.emit_instance_changed(&after);
        if goal == Goal::Running {
            return;
        }
        match after.condition {
            condition if !condition.has_task() => {
                if goal == Goal::Decommissioned {
                    self.expunge_instance(id);
                }
            }
            // Nobody is there to kill it. Should it come back, it is killed as unknown.
            condition if condition.is_unreachable() && goal == Goal::Decommissioned => {
                self.expunge_instance(id)
            }
            condition if condition.is_unreachable() => {}
            _ => self.kill_task(&after),
        }
    }

    /// What is left of an instance that is not to run any more: its reservation stays.
    pub(super) fn retire_instance(&mut self, id: &InstanceId) {
        let is_reserved = self.instance(id).is_some_and(|it| it.reservation.is_some());
        let goal = match is_reserved {
            true => Goal::Stopped,
            false => Goal::Decommissioned,
        };
        self.set_goal(id, goal);
    }

    /// Its task ends, and it gets another one.
    pub(super) fn restart_instance(&mut self, id: &InstanceId) {
        let Some(before) = self.instance(id).cloned() else {
            return;
        };
        if !before.condition.has_task() || before.condition.is_unreachable() || before.is_restarting
        {
            return;
        }
        let after = self.put_instance(Instance {
            is_restarting: true,
            ..(*before).clone()
        });
        self.kill_task(&after);
    }

    pub(super) fn kill_task(&mut self, instance: &Instance) {
        let location = instance.location.as_ref();
        let agent = location.map(|it| it.agent_id.clone());
        self.kills.kill(&instance.task_id(), agent.as_deref(), None);
    }

    /// Says what an instance is.
    pub(super) fn emit_instance_changed(&mut self, instance: &Arc<Instance>) {
        self.emit_instance_changed_as(instance, instance.condition);
    }

    pub(super) fn emit_instance_changed_as(
        &mut self,
        instance: &Arc<Instance>,
        condition: Condition,
    ) {
        self.emit_event(MarathonEvent::InstanceChanged(instance.clone(), condition));
    }

    /// A deployment is made, or has moved on.
    pub(super) fn put_deployment(&mut self, deployment: Deployment) -> Arc<Deployment> {
        let deployment = Arc::new(deployment);
        let id = deployment.id;
        let before = self.state.deployments.insert(id, deployment.clone());
        self.pending_changes.deployments.entry(id).or_insert(before);
        deployment
    }

    /// A deployment has ended.
    pub(super) fn remove_deployment(&mut self, id: DeploymentId) -> Option<Arc<Deployment>> {
        let before = self.state.deployments.remove(&id)?;
        self.prunable_versions.insert(before.version);
        let entry = self.pending_changes.deployments.entry(id);
        entry.or_insert_with(|| Some(before.clone()));
        Some(before)
    }

    /// How the last task of an app has ended that did not end well; `None`: the app is gone.
    pub(super) fn set_last_task_failure(&mut self, id: &PathId, failure: Option<TaskFailure>) {
        let has_changed = match failure {
            Some(failure) => {
                self.state.failures.insert(id.clone(), Arc::new(failure));
                true
            }
            None => self.state.failures.remove(id).is_some(),
        };
        if has_changed {
            self.pending_changes.failures.insert(id.clone());
        }
    }

    /// One row for each thing that is not as it was before the step.
    pub(super) fn persist_changes(&mut self) {
        let changes = std::mem::take(&mut self.pending_changes);
        for (id, before) in changes.instances {
            let after = self.instance(&id);
            let write = records::write_for_instance(&id, before.as_deref(), after.map(|it| &**it));
            self.out.writes.extend(write);
        }
        for (id, before) in changes.deployments {
            let after = self.state.deployments.get(&id);
            let writes =
                records::writes_for_deployment(id, before.as_deref(), after.map(|it| &**it));
            self.out.writes.extend(writes);
        }
        for id in changes.failures {
            let name = records::failure_record_name(&id);
            self.out.writes.push(match self.state.failures.get(&id) {
                Some(failure) => RecordWrite::Put(StoredRecord {
                    name,
                    value: records::encode_failure(failure),
                }),
                None => RecordWrite::Remove(name),
            });
        }
    }
}
