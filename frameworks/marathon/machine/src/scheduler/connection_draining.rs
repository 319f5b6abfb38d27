//! Holds the kill of a task until the load balancers have drained it.
//!
//! Storing an instance's goal marks its endpoints as draining. A balancer applies changes in order,
//! and a replacement is ready before the instance that it replaces is told to stop. So once the
//! balancers have released a task, they also route to its replacement.

use super::{MarathonScheduler, timers::SchedulerTimer};
use crate::{
    Instance, PathId,
    instance::{Condition, InstanceId},
};
use std::collections::{BTreeMap, BTreeSet};

/// The balancers' state, and the kills that wait for them.
#[derive(Debug, Default)]
pub(super) struct ConnectionDraining {
    /// The apps that a balancer routes to. `None` until the master has said so in this term.
    balanced: Option<BTreeSet<PathId>>,
    /// The tasks that all their balancers have released.
    drained: BTreeSet<String>,
    /// The instances whose kills are held, by [task ID](Instance::task_id).
    held: BTreeMap<String, InstanceId>,
}

impl ConnectionDraining {
    pub fn is_held(&self, task_id: &str) -> bool {
        self.held.contains_key(task_id)
    }

    fn must_wait(&self, app: &PathId, task_id: &str) -> bool {
        self.balanced.as_ref().is_none_or(|it| it.contains(app)) && !self.drained.contains(task_id)
    }
}

impl MarathonScheduler {
    /// Kills an instance's tasks, as soon as no balancer sends it requests.
    pub(super) fn kill_task(&mut self, instance: &Instance) {
        let (task_id, timeout) = (instance.task_id(), self.settings.drain_timeout);
        let must_wait = instance.condition == Condition::Running
            && !timeout.is_zero()
            && !instance.live_task_ids().any(|it| self.kills.contains(&it))
            && self.draining.must_wait(&instance.id.app, &task_id);
        if !must_wait {
            self.draining.held.remove(&task_id);
            return self.send_kill(instance);
        }
        if self
            .draining
            .held
            .insert(task_id.clone(), instance.id.clone())
            .is_none()
        {
            self.timers.reset(
                self.now.monotonic + timeout,
                SchedulerTimer::DrainTimeout(task_id),
            );
        }
    }

    fn send_kill(&mut self, instance: &Instance) {
        let agent = instance.location.as_ref().map(|it| it.agent_id.as_str());
        for task_id in instance.live_task_ids() {
            self.kills.kill(&task_id, agent, None);
        }
    }

    /// Forgets the kills of an instance that has ended or cannot be reached. `before` is its last
    /// state with live tasks.
    pub(super) fn cancel_kill(&mut self, before: &Instance) {
        self.draining.held.remove(&before.task_id());
        before.live_task_ids().for_each(|it| self.kills.remove(&it));
    }

    /// Sends a held kill.
    pub(super) fn release_kill(&mut self, task_id: &str) {
        let id = self.draining.held.remove(task_id);
        if let Some(instance) = id.and_then(|it| self.instance(&it)).cloned() {
            self.send_kill(&instance);
        }
    }

    /// Handles a report of the balancers. `balanced` is `None` if it has not changed.
    pub(super) fn handle_drain_status(&mut self, balanced: Option<&[PathId]>, drained: &[String]) {
        let draining = &mut self.draining;
        if let Some(balanced) = balanced {
            draining.balanced = Some(balanced.iter().cloned().collect());
        }
        draining.drained = drained.iter().cloned().collect();
        let released = draining
            .held
            .iter()
            .filter(|(task, id)| !draining.must_wait(&id.app, task));
        for task_id in released.map(|(task, _)| task.clone()).collect::<Vec<_>>() {
            self.release_kill(&task_id);
        }
    }
}
