//! The only way to change what is stored: the row, the counts of the app and what readers see change
//! together.

use super::{
    Services,
    app_state::{Desk, Duty},
    records,
};
use crate::{
    Deployment, DeploymentId, Instance, PathId,
    instance::{Condition, Failure, Goal, InstanceId},
    event::Event,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{Row, Write};

/// What a step has changed, as it was before.
#[derive(Debug, Default)]
pub(super) struct Touched {
    instances: BTreeMap<InstanceId, Option<Arc<Instance>>>,
    deployments: BTreeMap<DeploymentId, Option<Arc<Deployment>>>,
    failures: BTreeSet<PathId>,
    /// See [`Touched::bytes`].
    bytes: usize,
}

/// What the row of a task takes at least.
const ROW: usize = 512;

impl Touched {
    /// About so many bytes are still to be stored of tasks.
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    fn weigh(&mut self, instance: &Instance) {
        let Some(place) = &instance.place else {
            return;
        };
        let attributes = place.agent.attributes.iter();
        let attributes: usize = attributes
            .map(|(name, value)| name.len() + value.len())
            .sum();
        // Both are written as words, with a comma behind them.
        let words = place.ports.len() + instance.health.len();
        self.bytes += ROW + attributes + 6 * words;
    }
}

impl Services {
    /// An instance as it is now.
    pub(super) fn instance(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        self.state.instances.get(&id.app)?.get(&id.uuid)
    }

    /// An instance is made, or is not as before.
    pub(super) fn put(&mut self, instance: Instance) -> Arc<Instance> {
        let id = instance.id.clone();
        let instance = Arc::new(instance);
        let all = self.state.instances.entry(id.app.clone()).or_default();
        let before = all.insert(id.uuid, instance.clone());
        let desk = self.desks.entry(id.app.clone()).or_insert_with(|| {
            // Whose app is not wanted any more.
            Desk::new(None, Duty::Stop, &self.settings)
        });
        if let Some(before) = &before {
            desk.remove(before);
        }
        desk.add(&instance);
        self.change_roles(before.as_deref(), Some(&instance));
        self.due.insert(id.app.clone());
        self.touched.weigh(&instance);
        self.touched.instances.entry(id).or_insert(before);
        instance
    }

    /// An instance is gone for good.
    pub(super) fn forget(&mut self, id: &InstanceId) {
        let Some(all) = self.state.instances.get_mut(&id.app) else {
            return;
        };
        let Some(before) = all.remove(&id.uuid) else {
            return;
        };
        if all.is_empty() {
            self.state.instances.remove(&id.app);
        }
        if let Some(desk) = self.desks.get_mut(&id.app) {
            desk.forget(&before);
        }
        if before.condition.has_task() {
            self.kills.forget(&before.task_id());
        }
        if let Some(reservation) = &before.reservation {
            self.release(&before, reservation);
        }
        self.change_roles(Some(&before), None);
        self.make_room(&before);
        self.due.insert(id.app.clone());
        let kept = self.touched.instances.entry(id.clone());
        kept.or_insert(Some(before));
    }

    /// Something else is wanted of an instance from now on. Without a task it is there at once.
    pub(super) fn set_goal(&mut self, id: &InstanceId, goal: Goal) {
        let Some(before) = self.instance(id).cloned() else {
            return;
        };
        if before.goal == goal {
            return;
        }
        let after = self.put(Instance {
            goal,
            ..(*before).clone()
        });
        self.tell_of(&after);
        if goal == Goal::Running {
            return;
        }
        match after.condition {
            condition if !condition.has_task() => {
                if goal == Goal::Decommissioned {
                    self.forget(id);
                }
            }
            // Nobody is there to kill it. Should it come back, it is killed as unknown.
            condition if condition.is_lost() && goal == Goal::Decommissioned => self.forget(id),
            condition if condition.is_lost() => {}
            _ => self.kill(&after),
        }
    }

    /// What is left of an instance that is not to run any more: its reservation stays.
    pub(super) fn retire(&mut self, id: &InstanceId) {
        let is_reserved = self.instance(id).is_some_and(|it| it.reservation.is_some());
        let goal = match is_reserved {
            true => Goal::Stopped,
            false => Goal::Decommissioned,
        };
        self.set_goal(id, goal);
    }

    /// Its task ends, and it gets another one.
    pub(super) fn restart(&mut self, id: &InstanceId) {
        let Some(before) = self.instance(id).cloned() else {
            return;
        };
        if !before.condition.has_task() || before.condition.is_lost() || before.is_ending {
            return;
        }
        let after = self.put(Instance {
            is_ending: true,
            ..(*before).clone()
        });
        self.kill(&after);
    }

    pub(super) fn kill(&mut self, instance: &Instance) {
        let place = instance.place.as_ref();
        let agent = place.map(|it| it.agent_id.clone());
        self.kills.kill(&instance.task_id(), agent.as_deref(), None);
    }

    /// Says what an instance is.
    pub(super) fn tell_of(&mut self, instance: &Arc<Instance>) {
        self.tell_of_as(instance, instance.condition);
    }

    pub(super) fn tell_of_as(&mut self, instance: &Arc<Instance>, condition: Condition) {
        self.tell(Event::InstanceChanged(instance.clone(), condition));
    }

    /// A deployment is made, or has moved on.
    pub(super) fn put_deployment(&mut self, deployment: Deployment) -> Arc<Deployment> {
        let deployment = Arc::new(deployment);
        let id = deployment.id;
        let before = self.state.deployments.insert(id, deployment.clone());
        self.touched.deployments.entry(id).or_insert(before);
        deployment
    }

    /// A deployment has ended.
    pub(super) fn forget_deployment(&mut self, id: DeploymentId) -> Option<Arc<Deployment>> {
        let before = self.state.deployments.remove(&id)?;
        self.settled.insert(before.version);
        let kept = self.touched.deployments.entry(id);
        kept.or_insert_with(|| Some(before.clone()));
        Some(before)
    }

    /// How the last task of an app has ended that did not end well; `None`: the app is gone.
    pub(super) fn put_failure(&mut self, id: &PathId, failure: Option<Failure>) {
        let was_there = match failure {
            Some(failure) => {
                self.state.failures.insert(id.clone(), Arc::new(failure));
                true
            }
            None => self.state.failures.remove(id).is_some(),
        };
        if was_there {
            self.touched.failures.insert(id.clone());
        }
    }

    /// One row for each thing that is not as it was before the step.
    pub(super) fn store(&mut self) {
        let touched = std::mem::take(&mut self.touched);
        for (id, before) in touched.instances {
            let after = self.instance(&id);
            let row = records::instance_change(&id, before.as_deref(), after.map(|it| &**it));
            self.out.write.extend(row);
        }
        for (id, before) in touched.deployments {
            let after = self.state.deployments.get(&id);
            let rows = records::deployment_change(id, before.as_deref(), after.map(|it| &**it));
            self.out.write.extend(rows);
        }
        for id in touched.failures {
            let name = records::failure_name(&id);
            self.out.write.push(match self.state.failures.get(&id) {
                Some(failure) => Write::Put(Row {
                    name,
                    value: records::failure(failure),
                }),
                None => Write::Remove(name),
            });
        }
    }
}
