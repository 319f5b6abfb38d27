//! Per-app reconciler: creates, stops and replaces instances until they match the app's
//! [`AppTarget`].

use super::{
    MarathonScheduler,
    app_state::{AppState, AppTarget},
    rollout::{self, RolloutStep},
};
use crate::{
    App, Instance, PathId,
    instance::{Condition, Goal, InstanceId},
    state::LaunchQueueEntry,
};
use std::sync::Arc;
use tepui_workload::constraint;
use tepui_workload::services::id::with_index;

impl MarathonScheduler {
    /// Moves an app's instances toward its target, as far as is possible in this step.
    pub(super) fn reconcile_app(&mut self, id: &PathId) {
        self.update_reachability(id);
        let Some(app_state) = self.app_states.get(id) else {
            return;
        };
        match app_state.target {
            AppTarget::Stop => self.decommission_all(id),
            target if app_state.app.as_ref().is_some_and(|it| it.stateful) => {
                let is_upgrade = matches!(target, AppTarget::Replace(_))
                    || app_state.leftover_count > 0 && app_state.active_action.is_none();
                self.reconcile_members(id, app_state.target_count(), is_upgrade)
            }
            _ if app_state.canary.is_some() => self.maintain_canaries(id),
            AppTarget::Maintain(count)
                if app_state.leftover_count > 0 && app_state.active_action.is_none() =>
            {
                self.roll_out(id, count)
            }
            AppTarget::Maintain(count) => {
                self.update_migrations(id);
                self.scale_to(id, count);
            }
            AppTarget::Replace(count) => {
                let vacated_before = app_state.vacated_agent_count();
                self.retire_outdated_inactive(id);
                self.roll_out(id, count);
                if self
                    .app_states
                    .get(id)
                    .is_some_and(|it| it.vacated_agent_count() > vacated_before)
                {
                    self.store_vacated_agents(id);
                }
            }
        }
        if self.work_budget == 0 {
            // The step's budget is exhausted, so work may remain.
            self.dirty_apps.insert(id.clone());
        }
        self.update_release(id.pre_deploy_of().as_ref().unwrap_or(id));
        self.update_queue_entry(id);
        self.update_offer_demand(id);
        self.release_unneeded_room(id);
        self.mark_demand_changed();
        let Some(app_state) = self.app_states.get(id) else {
            return;
        };
        if app_state.is_action_complete() {
            self.complete_action(id);
        } else if app_state.is_idle() {
            self.app_states.remove(id);
            self.blocked.forget_service(id);
        }
    }

    /// Decommissions all instances of an app, which also releases their reservations.
    fn decommission_all(&mut self, id: &PathId) {
        let Some(app_state) = self.app_states.get(id) else {
            return;
        };
        let uuids: Vec<u128> = app_state
            .instance_index
            .not_decommissioned()
            .take(self.work_budget as usize)
            .collect();
        for uuid in uuids {
            self.work_budget -= 1;
            self.set_goal(&instance_id(id, uuid), Goal::Decommissioned);
        }
    }

    /// Scales an app to `target` instances, regardless of their configuration.
    fn scale_to(&mut self, id: &PathId, target: u32) {
        let Some(app_state) = self.app_states.get(id) else {
            return;
        };
        // Daemon instances are created during offer matching, on agents that have none.
        if app_state.is_daemon() {
            return;
        }
        let active = app_state.instance_index.active_count();
        let overlapping = if app_state
            .app
            .as_ref()
            .is_some_and(|it| it.must_not_overlap())
        {
            app_state.instance_index.terminating_count()
        } else {
            0
        };
        if active < target {
            self.start_instances(id, (target - active).saturating_sub(overlapping));
        } else {
            self.stop_instances(id, active - target);
        }
        self.retire_replaced(id, target);
    }

    /// Stops the unhealthy and migrating instances whose replacements are up.
    pub(super) fn retire_replaced(&mut self, id: &PathId, target: u32) {
        let Some(app_state) = self.app_states.get(id) else {
            return;
        };
        let missing = target.saturating_sub(app_state.instance_index.up_count());
        let outgoing = app_state.instance_index.outgoing_instances();
        let replaced = outgoing.len().saturating_sub(missing as usize);
        for uuid in outgoing.into_iter().take(replaced) {
            self.retire_instance(&instance_id(id, uuid));
        }
    }

    /// Retires inactive (unreachable and already replaced) instances with an outdated
    /// configuration, so that they do not resume if their agent returns.
    fn retire_outdated_inactive(&mut self, id: &PathId) {
        let Some((app, app_state)) = self.app_with_state(id) else {
            return;
        };
        let renewed_at = app.version_info.renewed_at;
        let inactive = app_state
            .instance_index
            .inactive_instances()
            .map(|it| instance_id(id, it));
        let is_old = |it: &InstanceId| {
            let instance = self.instance(it);
            instance.is_some_and(|it| it.app.version_info.renewed_at != renewed_at)
        };
        for old in inactive.filter(is_old).collect::<Vec<_>>() {
            self.retire_instance(&old);
        }
    }

    /// Replaces instances with an outdated configuration, within the limits of the app's upgrade
    /// strategy.
    fn roll_out(&mut self, id: &PathId, target: u32) {
        while self.work_budget > 0 {
            let Some((app, app_state)) = self.app_with_state(id) else {
                return;
            };
            let counts = app_state.instance_index.instance_counts();
            // A daemon's target is the number of agents that have an instance, or had one that was
            // stopped for replacement.
            let target = if app.daemon && target > 0 {
                counts.old() + counts.new + counts.terminating + app_state.unfilled_agent_count()
            } else {
                target
            };
            let in_place = app.is_resident() || app.daemon || app.must_not_overlap();
            let limits = rollout::capacity_limits(target, &app.upgrade, in_place);
            let RolloutStep { start, stop } = counts.next_step(target, limits);
            let surplus = counts.new.saturating_sub(target);
            let budget_before = self.work_budget;
            let mut victims = app_state
                .instance_index
                .old_instances_to_kill(stop.min(self.work_budget));
            victims.retain(|it| {
                !self.may_be_up_unnoticed(id, *it) && !self.awaits_room(&instance_id(id, *it))
            });
            for uuid in victims {
                self.work_budget -= 1;
                if app.daemon {
                    self.mark_agent_vacated(id, uuid);
                }
                self.retire_instance(&instance_id(id, uuid));
            }
            if !app.daemon {
                self.start_instances(id, start);
            }
            if surplus > 0 {
                self.stop_instances(id, surplus);
            }
            if self.work_budget == budget_before {
                return;
            }
        }
    }

    pub(super) fn app_with_state(&self, id: &PathId) -> Option<(Arc<App>, &AppState)> {
        let app_state = self.app_states.get(id)?;
        Some((app_state.app.clone()?, app_state))
    }

    /// Adds `count` instances. Stopped instances that hold a reservation are reused first.
    pub(super) fn start_instances(&mut self, id: &PathId, count: u32) {
        let count = count.min(self.work_budget);
        let Some((app, app_state)) = self.app_with_state(id) else {
            return;
        };
        let stopped: Vec<u128> = app_state
            .instance_index
            .stopped_instances()
            .take(count as usize)
            .collect();
        self.work_budget -= count;
        let to_create = count - u32::try_from(stopped.len()).unwrap_or(count);
        for uuid in stopped {
            if let Some(instance) = self.instance(&instance_id(id, uuid)).cloned() {
                self.resume_stopped(&instance, &app);
            }
        }
        for _ in 0..to_create {
            self.create_instance(&app, None);
        }
    }

    /// Lets a stopped instance wait for an offer of its reservation, to run `app` on it.
    pub(super) fn resume_stopped(&mut self, before: &Instance, app: &Arc<App>) {
        self.await_instance(&app.id, before.id.uuid);
        let after = self.put_instance(Instance {
            app: app.clone(),
            goal: Goal::Running,
            condition: Condition::Scheduled,
            since: self.now.wall,
            containers: Vec::new(),
            ..before.clone()
        });
        self.emit_instance_changed(&after);
    }

    /// Creates an instance that waits for an offer. In a stateful service it has an `index`.
    pub(super) fn create_instance(&mut self, app: &Arc<App>, index: Option<u16>) -> Arc<Instance> {
        let instance = self.new_instance(app, index);
        self.await_instance(&app.id, instance.id.uuid);
        let instance = self.put_instance(instance);
        self.emit_instance_changed(&instance);
        instance
    }

    /// Returns an instance with a new ID, without adding it.
    pub(super) fn new_instance(&mut self, app: &Arc<App>, index: Option<u16>) -> Instance {
        let uuid = self.ids.next_uuid(self.now.wall);
        Instance {
            id: instance_id(&app.id, index.map_or(uuid, |it| with_index(uuid, it))),
            app: app.clone(),
            goal: Goal::Running,
            condition: Condition::Scheduled,
            since: self.now.wall,
            incarnation: 0,
            location: None,
            staged_at: None,
            started_at: None,
            addresses: Vec::new(),
            health: Vec::new(),
            readiness: None,
            check: None,
            reservation: None,
            is_restarting: false,
            is_warming_up: false,
            image_digest: None,
            is_migrating: false,
            containers: Vec::new(),
        }
    }

    fn await_instance(&mut self, id: &PathId, uuid: u128) {
        let app_state = self.app_states.get_mut(id);
        if let Some(action) = app_state.and_then(|it| it.active_action.as_mut()) {
            action.wait_for(uuid);
        }
    }

    /// Stops `count` instances, preferring those whose loss matters least and keeping the
    /// constraints satisfied for the rest.
    fn stop_instances(&mut self, id: &PathId, count: u32) {
        let count = count.min(self.work_budget);
        let Some(app_state) = self.app_states.get(id).filter(|_| count > 0) else {
            return;
        };
        let mut victims = self.select_instances_to_kill(id, app_state, count as usize);
        victims.retain(|it| !self.may_be_up_unnoticed(id, *it));
        for uuid in victims {
            self.work_budget -= 1;
            self.retire_instance(&instance_id(id, uuid));
        }
    }

    fn select_instances_to_kill(
        &self,
        id: &PathId,
        app_state: &AppState,
        count: usize,
    ) -> Vec<u128> {
        let constraints = app_state.app.as_ref().map_or(&[][..], |it| &it.constraints);
        let has_group_by = constraints
            .iter()
            .any(|it| it.operator == constraint::ConstraintOperator::GroupBy);
        let kill_order = app_state.instance_index.in_kill_order();
        if !has_group_by {
            return kill_order.take(count).collect();
        }
        let (mut placed, mut victims) = (Vec::new(), Vec::new());
        for uuid in kill_order {
            let instance = self.instance(&instance_id(id, uuid));
            // An instance that serves must not make way for one that does not.
            let instance = instance.filter(|it| match app_state.instance_index.up_count() {
                0 => it.condition.has_task(),
                _ => it.is_up(),
            });
            match instance.and_then(|it| it.location.as_ref()) {
                Some(placement) => placed.push((uuid, &placement.agent)),
                None => victims.push(uuid),
            }
        }
        victims.truncate(count);
        let agents: Vec<&constraint::AgentFields> =
            placed.iter().map(|(_, agent)| *agent).collect();
        let chosen =
            constraint::select_instances_to_kill(constraints, &agents, count - victims.len());
        victims.extend(chosen.into_iter().map(|it| placed[it].0));
        victims
    }

    /// Updates the app's entry in the launch queue that clients read.
    pub(super) fn update_queue_entry(&mut self, id: &PathId) {
        self.watch_obstacles(id);
        let (now, missing_volume) = (self.now, self.missing_volume(id));
        let obstacle = (missing_volume.as_ref().map(ToString::to_string))
            .or_else(|| {
                let host = self.held_for_move(id)?.0.agent.display_name();
                Some(format!("its volume is being moved to {host}"))
            })
            .or_else(|| self.member_obstacle(id))
            .or_else(|| self.lack_of_room(id));
        let waiting = self.app_states.get_mut(id).and_then(|app_state| {
            let count = app_state.instance_index.waiting_count();
            if count == 0 {
                (app_state.queued_since, app_state.passed_over_since) = (None, None);
                return None;
            }
            let since = *app_state.queued_since.get_or_insert(now.wall);
            let app = app_state.app.clone()?;
            let backoff = app_state
                .launch_backoff
                .filter(|it| it.is_current(&app.backoff, now.monotonic));
            Some(LaunchQueueEntry {
                app,
                requirements: app_state.requirements.clone()?,
                count,
                since,
                delayed_until: backoff.map(|it| it.until_wall),
                launch_blocker: app_state.launch_blocker.clone().or(obstacle),
                missing_volume,
                offers: app_state.offer_stats,
            })
        });
        match waiting {
            Some(queued) => drop(self.queued_apps.insert(id.clone(), Arc::new(queued))),
            None => drop(self.queued_apps.remove(id)),
        }
    }
}

/// Returns the ID of the app's instance with this UUID.
pub(super) fn instance_id(app: &PathId, uuid: u128) -> InstanceId {
    InstanceId {
        app: app.clone(),
        uuid,
    }
}
