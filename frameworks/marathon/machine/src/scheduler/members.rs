//! The reconciler of stateful services. Each index below the target has one member. An index gets a
//! task only when every earlier task of it is known to have ended, and the scheduler takes one member
//! down at a time.

use super::{MarathonScheduler, departing_agents::Departure, ids::created_at};
use crate::{Instance, PathId, instance::Goal};
use std::{collections::BTreeMap, sync::Arc};

impl MarathonScheduler {
    /// Moves a stateful service toward `target` members. An upgrade also replaces the outdated ones.
    pub(super) fn reconcile_members(&mut self, id: &PathId, target: u32, is_upgrade: bool) {
        let mut by_index: BTreeMap<Option<u16>, Vec<Arc<Instance>>> = BTreeMap::new();
        for instance in self.instances_of(id) {
            by_index
                .entry(instance.id.index())
                .or_default()
                .push(instance.clone());
        }
        let budget_before = self.work_budget;
        let (mut members, mut surplus) = (Vec::new(), None);
        for (index, instances) in &by_index {
            let mut running =
                Vec::from_iter(instances.iter().filter(|it| it.goal == Goal::Running));
            // Adoption can bring a second instance of an index, or one without any.
            running.sort_by_key(|it| {
                let may_be_gone =
                    it.condition.is_unreachable() || self.inherited_instances.contains(&it.id);
                let (is_idle, has_no_data) = (!it.condition.has_task(), it.reservation.is_none());
                // Of two with volumes the older stays, since the other may have started empty.
                let is_dispensable = has_no_data && !it.is_up();
                (is_idle, has_no_data, may_be_gone, is_dispensable)
            });
            for duplicate in running.split_off(running.len().min(usize::from(index.is_some()))) {
                self.retire_member(duplicate);
            }
            match running.pop() {
                Some(it) if index.is_some_and(|index| u32::from(index) < target) => {
                    members.push(it)
                }
                Some(it) => surplus = Some(it),
                None => {}
            }
        }
        for index in (0..=u16::MAX).take(target as usize) {
            let instances = by_index.get(&Some(index)).map_or(&[][..], |it| it);
            if !instances
                .iter()
                .any(|it| it.goal == Goal::Running || it.condition.has_task())
            {
                self.start_member(id, index, instances);
            }
        }
        let is_stopping = |it: &Arc<Instance>| {
            it.goal != Goal::Running && it.condition.has_task() && !it.condition.is_unreachable()
        };
        if self.work_budget != budget_before || by_index.values().flatten().any(is_stopping) {
            return;
        }
        let are_all_up =
            members.len() == target as usize && members.iter().all(|member| member.is_up());
        if let Some(highest) = surplus.filter(|highest| are_all_up || !self.stands_in(highest)) {
            return self.retire_member(highest);
        }
        // A member cannot be replaced while an unreachable second task of its index may still run.
        let has_second_task = |member: &&Arc<Instance>| {
            let mut instances = by_index[&member.id.index()].iter();
            instances.any(|it| it.id != member.id && it.condition.has_task())
        };
        if members.len() < target as usize || members.iter().any(has_second_task) {
            return;
        }
        if is_upgrade {
            self.upgrade_next_member(id, &members)
        } else {
            self.drain_next_member(&members)
        }
    }

    /// Returns whether a member serves that is surplus only because the records are older than it, as
    /// after a restore. No one has asked for its end.
    fn stands_in(&self, member: &Instance) -> bool {
        let (app, uuid) = (&member.id.app, member.id.uuid);
        let definition = self.app_with_state(app);
        definition.is_some_and(|(definition, _)| created_at(uuid) > definition.version)
            && (member.is_up() || self.may_be_up_unnoticed(app, uuid))
    }

    fn retire_member(&mut self, instance: &Instance) {
        if self.work_budget > 0 {
            self.work_budget -= 1;
            self.retire_instance(&instance.id);
        }
    }

    /// Starts an index on the volumes of its `stopped` instances, or else anew. Restored ones come
    /// first, then those that were used last.
    fn start_member(&mut self, id: &PathId, index: u16, stopped: &[Arc<Instance>]) {
        let Some((app, _)) = self.app_with_state(id).filter(|_| self.work_budget > 0) else {
            return;
        };
        self.work_budget -= 1;
        let rank = |it: &&Arc<Instance>| (it.is_restoring(), it.since);
        match stopped.iter().max_by_key(rank) {
            Some(instance) => self.resume_stopped(instance, &app),
            None => drop(self.create_instance(&app, Some(index))),
        }
    }

    /// Stops an outdated member for its replacement, once all replaced ones are up. One that is down
    /// goes first. Otherwise all must be up, and the highest index goes.
    fn upgrade_next_member(&mut self, id: &PathId, members: &[&Arc<Instance>]) {
        let Some(app_state) = self.app_states.get(id) else {
            return;
        };
        let (replaced, outdated): (Vec<&Arc<Instance>>, Vec<_>) = members
            .iter()
            .copied()
            .partition(|it| app_state.is_current(it));
        let down = outdated.iter().rfind(|it| !it.is_up());
        let next = down.or(outdated.last()).filter(|it| {
            replaced.iter().all(|it| it.is_up())
                && !it.condition.is_unreachable()
                && !self.may_be_up_unnoticed(id, it.id.uuid)
                && !self.awaits_room(&it.id)
        });
        if let Some(next) = next {
            self.retire_member(next);
        }
    }

    /// Stops a member on an agent that gets no new tasks, if all others are up. One with volumes
    /// then waits for that agent.
    fn drain_next_member(&mut self, members: &[&Arc<Instance>]) {
        let down = Vec::from_iter(members.iter().filter(|it| !it.is_up()));
        let next = members.iter().rfind(|it| {
            self.departure_of(it) == Some(Departure::Started)
                && down.iter().all(|down| down.id == it.id)
        });
        if let Some(next) = next {
            self.restart_instance(&next.id);
        }
    }
}
