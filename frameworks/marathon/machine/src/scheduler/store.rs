//! Mutators for the stored state. All changes go through here, so that the stored record, the app's
//! instance counts and the read view stay consistent.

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
use tepui_framework_machine::{RecordWrite, StoredRecord};

/// The objects changed in the current step, with their previous values.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    instances: BTreeMap<InstanceId, Option<Arc<Instance>>>,
    deployments: BTreeMap<DeploymentId, Option<Arc<Deployment>>>,
    failures: BTreeSet<PathId>,
    /// See [`PendingChanges::bytes`].
    bytes: usize,
}

/// Minimum size of the record of an instance with a task.
const MIN_INSTANCE_RECORD_BYTES: usize = 512;
/// Typical size that each container of a pod adds to it.
const CONTAINER_RECORD_BYTES: usize = 192;

impl PendingChanges {
    /// Returns the estimated size of the instance records that are not written yet.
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
        // Each port and health result is stored as a short token followed by a comma.
        let item_count = location.ports.len() + instance.health.len();
        self.bytes += MIN_INSTANCE_RECORD_BYTES + attributes + 6 * item_count;
        self.bytes += CONTAINER_RECORD_BYTES * instance.containers.len();
    }
}

impl MarathonScheduler {
    /// Returns the current state of an instance.
    pub(super) fn instance(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        self.state.instances.get(&id.app)?.get(&id.uuid)
    }

    /// Inserts or updates an instance.
    pub(super) fn put_instance(&mut self, instance: Instance) -> Arc<Instance> {
        let id = instance.id.clone();
        let instance = Arc::new(instance);
        let instances = self.state.instances.entry(id.app.clone()).or_default();
        let before = instances.insert(id.uuid, instance.clone());
        let app_state = self.app_states.entry(id.app.clone()).or_insert_with(|| {
            // The instance's app has been deleted.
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

    /// Deletes an instance and schedules the release of its reservation.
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
        self.inherited_instances.remove(id);
        self.reservation_changes.remove(id);
        if let Some(app_state) = self.app_states.get_mut(&id.app) {
            app_state.expunge_instance(&before);
        }
        if before.condition.has_task() {
            self.cancel_kill(&before);
        }
        if let (Some(reservation), Some(location)) = (&before.reservation, &before.location) {
            self.schedule_release(id, &location.agent_id, &reservation.role);
        }
        self.update_role_refs(Some(&before), None);
        self.revive_for_constrained_app(&before);
        self.dirty_apps.insert(id.app.clone());
        let entry = self.pending_changes.instances.entry(id.clone());
        entry.or_insert(Some(before));
    }

    /// Sets the goal of an instance, and kills its task if it should not run. An instance without a
    /// task reaches the goal immediately.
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
        if !after.is_restoring() {
            self.reservation_changes.remove(id);
        }
        match after.condition {
            condition if !condition.has_task() => {
                if goal == Goal::Decommissioned {
                    self.expunge_instance(id);
                }
            }
            // An unreachable task cannot be killed.
            condition if condition.is_unreachable() => {
                if goal == Goal::Decommissioned && self.may_abandon(&after) {
                    self.expunge_instance(id);
                }
            }
            _ => self.kill_task(&after),
        }
    }

    /// Stops an instance if it has a reservation, which is kept, and decommissions it otherwise.
    pub(super) fn retire_instance(&mut self, id: &InstanceId) {
        let is_reserved = self.instance(id).is_some_and(|it| it.reservation.is_some());
        let goal = if is_reserved {
            Goal::Stopped
        } else {
            Goal::Decommissioned
        };
        self.set_goal(id, goal);
    }

    /// Kills the instance's task so that a new one is launched.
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

    /// Emits `instance_changed_event` with the instance's current condition.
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

    /// Inserts or updates a deployment.
    pub(super) fn put_deployment(&mut self, deployment: Deployment) -> Arc<Deployment> {
        let deployment = Arc::new(deployment);
        let id = deployment.id;
        let before = self.state.deployments.insert(id, deployment.clone());
        self.pending_changes.deployments.entry(id).or_insert(before);
        deployment
    }

    /// Removes a deployment that has ended.
    pub(super) fn remove_deployment(&mut self, id: DeploymentId) -> Option<Arc<Deployment>> {
        let before = self.state.deployments.remove(&id)?;
        self.prunable_versions.insert(before.version);
        let entry = self.pending_changes.deployments.entry(id);
        entry.or_insert_with(|| Some(before.clone()));
        Some(before)
    }

    /// Sets the app's `lastTaskFailure`. `None` clears it when the app is deleted.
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

    /// Emits the record writes for every object that changed in this step.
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
