//! The one rule: instances are made, ended and replaced until they are as their app's duty says.

use super::{
    Services,
    app_state::{Desk, Duty},
    task_reconciliation::SILENCE,
    rollout::{self, Moves},
};
use crate::{
    App, Deployment, Instance, PathId,
    instance::{Condition, Goal, InstanceId},
    state::Queued,
};
use std::{collections::BTreeSet, sync::Arc};
use tepui_driver_machine::constraint;

impl Services {
    /// Moves the instances of an app towards what is wanted, as far as that can be done now.
    pub(super) fn tend(&mut self, id: &PathId) {
        let Some(desk) = self.desks.get(id) else {
            return;
        };
        match desk.duty {
            Duty::Stop => self.stop(id),
            Duty::Keep(count) => self.level(id, count),
            Duty::Replace(count) => {
                let before = desk.emptied();
                self.replace_those_given_up(id);
                self.replace(id, count);
                if self.desks.get(id).is_some_and(|it| it.emptied() > before) {
                    self.note_emptied(id);
                }
            }
        }
        if self.effort == 0 {
            // There may be more to do.
            self.due.insert(id.clone());
        }
        self.queue(id);
        self.crave(id);
        let Some(desk) = self.desks.get(id) else {
            return;
        };
        if desk.is_done() {
            self.finish_errand(id);
        } else if desk.is_idle() {
            self.desks.remove(id);
        }
    }

    /// Ends all, with what is reserved for them.
    fn stop(&mut self, id: &PathId) {
        let Some(desk) = self.desks.get(id) else {
            return;
        };
        let all: Vec<u128> = desk.roster.remaining().take(self.effort as usize).collect();
        for uuid in all {
            self.effort -= 1;
            self.set_goal(&instance_id(id, uuid), Goal::Decommissioned);
        }
    }

    /// As many as are wanted, whatever their configuration.
    fn level(&mut self, id: &PathId, wanted: u32) {
        let Some(desk) = self.desks.get(id) else {
            return;
        };
        // Those of a daemon are made where an agent has none.
        if desk.is_daemon() {
            return;
        }
        let staying = desk.roster.staying();
        match staying < wanted {
            true => self.start(id, wanted - staying),
            false => self.end(id, staying - wanted),
        }
        self.relieve(id, wanted);
    }

    /// Ends those that do not work and have a replacement that does.
    fn relieve(&mut self, id: &PathId, wanted: u32) {
        let Some(desk) = self.desks.get(id) else {
            return;
        };
        let missing = wanted.saturating_sub(desk.roster.up());
        let sick = desk.roster.sick();
        let relieved = sick.len().saturating_sub(missing as usize);
        for uuid in sick.into_iter().take(relieved) {
            self.retire(&instance_id(id, uuid));
        }
    }

    /// Others run in the place of instances that nobody reaches. They are not to come back as they were.
    fn replace_those_given_up(&mut self, id: &PathId) {
        let Some((app, desk)) = self.desk_with_app(id) else {
            return;
        };
        let renewed_at = app.version_info.renewed_at;
        let given_up = desk.roster.given_up().map(|it| instance_id(id, it));
        let is_old = |it: &InstanceId| {
            let instance = self.instance(it);
            instance.is_some_and(|it| it.app.version_info.renewed_at != renewed_at)
        };
        for old in given_up.filter(is_old).collect::<Vec<_>>() {
            self.retire(&old);
        }
    }

    /// Those of an old configuration give way to new ones.
    fn replace(&mut self, id: &PathId, wanted: u32) {
        while self.effort > 0 {
            let Some((app, desk)) = self.desk_with_app(id) else {
                return;
            };
            let census = desk.roster.census();
            // There are as many of a daemon as agents have one, or had one until it gave way.
            let wanted = match app.daemon && wanted > 0 {
                true => census.old() + census.new + census.leaving + desk.empty_homes(),
                false => wanted,
            };
            let in_place = app.is_resident() || app.daemon;
            let bounds = rollout::bounds(wanted, &app.upgrade, in_place);
            let Moves { start, end } = census.moves(wanted, bounds);
            let surplus = census.new.saturating_sub(wanted);
            if start + end + surplus == 0 || app.daemon && end + surplus == 0 {
                return;
            }
            for uuid in desk.roster.old_victims(end.min(self.effort)) {
                self.effort -= 1;
                if app.daemon {
                    self.empty_home(id, uuid);
                }
                self.retire(&instance_id(id, uuid));
            }
            if !app.daemon {
                self.start(id, start);
            }
            if surplus > 0 {
                self.end(id, surplus);
            }
        }
    }

    /// The agent of an instance waits for another one, if it is there and still to have one.
    fn empty_home(&mut self, id: &PathId, uuid: u128) {
        let instance = self.instance(&instance_id(id, uuid));
        let instance = instance.filter(|it| !it.condition.is_lost());
        let place = instance.and_then(|it| it.place.clone());
        let (Some(place), Some(desk)) = (place, self.desks.get_mut(id)) else {
            return;
        };
        if let (None, Some(errand)) = (desk.spread.obstacle(&place.agent), &mut desk.errand) {
            errand.emptied.insert(place.agent_id.clone());
        }
    }

    /// The next leader has to know them, too. It would take them for agents that never had one, and end others meanwhile.
    fn note_emptied(&mut self, id: &PathId) {
        let Some((app, desk)) = self.desk_with_app(id) else {
            return;
        };
        let Some(errand) = &desk.errand else { return };
        let Some(deployment) = self.state.deployments.get(&errand.deployment) else {
            return;
        };
        let instances = self.state.instances.get(id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let renewed_at = app.version_info.renewed_at;
        let new = instances.filter(|it| it.app.version_info.renewed_at == renewed_at && it.is_up());
        let filled: BTreeSet<&str> = new
            .filter_map(|it| Some(it.place.as_ref()?.agent_id.as_str()))
            .collect();
        let emptied = errand.emptied.iter();
        let emptied = emptied.filter(|it| !filled.contains(it.as_str()));
        let mut all = deployment.emptied.clone();
        all.insert(id.clone(), emptied.cloned().collect());
        let deployment = Deployment {
            emptied: all,
            ..(**deployment).clone()
        };
        self.put_deployment(deployment);
    }

    /// An agent is gone, or away for long: nobody waits for what it was to have.
    pub(super) fn homes_lost(&mut self, agent: &str) {
        for (id, desk) in &mut self.desks {
            let errand = desk.errand.as_mut();
            if errand.is_some_and(|it| it.emptied.remove(agent)) {
                self.due.insert(id.clone());
            }
        }
    }

    /// Which agents were lost while the masters were not reached, nobody says: those are taken for it that have offered
    /// nothing since.
    pub(super) fn silent_homes_lost(&mut self) {
        if !self.session.is_open || self.session.since + SILENCE > self.now.at {
            return;
        }
        let desks = self.desks.values();
        let emptied = desks.flat_map(|it| it.errand.iter().flat_map(|it| &it.emptied));
        let silent = emptied.filter(|it| !self.session.agents.contains(*it));
        for agent in silent.cloned().collect::<BTreeSet<String>>() {
            self.homes_lost(&agent);
        }
    }

    fn desk_with_app(&self, id: &PathId) -> Option<(Arc<App>, &Desk)> {
        let desk = self.desks.get(id)?;
        Some((desk.app.clone()?, desk))
    }

    /// Makes instances: first those again for which something is reserved.
    fn start(&mut self, id: &PathId, count: u32) {
        let count = count.min(self.effort);
        let Some((app, desk)) = self.desk_with_app(id) else {
            return;
        };
        let parked: Vec<u128> = desk.roster.parked().take(count as usize).collect();
        self.effort -= count;
        let made = count - u32::try_from(parked.len()).unwrap_or(count);
        for uuid in parked {
            self.wait_for(id, uuid);
            let Some(before) = self.instance(&instance_id(id, uuid)).cloned() else {
                continue;
            };
            let after = self.put(Instance {
                app: app.clone(),
                goal: Goal::Running,
                condition: Condition::Scheduled,
                since: self.now.wall,
                ..(*before).clone()
            });
            self.tell_of(&after);
        }
        for _ in 0..made {
            self.make(&app);
        }
    }

    /// A new instance, which waits for an offer.
    pub(super) fn make(&mut self, app: &Arc<App>) -> Arc<Instance> {
        let uuid = self.ids.next(self.now.wall);
        self.wait_for(&app.id, uuid);
        let instance = self.put(Instance {
            id: instance_id(&app.id, uuid),
            app: app.clone(),
            goal: Goal::Running,
            condition: Condition::Scheduled,
            since: self.now.wall,
            incarnation: 0,
            place: None,
            staged_at: None,
            started_at: None,
            addresses: Vec::new(),
            health: Vec::new(),
            readiness: None,
            check: None,
            reservation: None,
            is_ending: false,
        });
        self.tell_of(&instance);
        instance
    }

    fn wait_for(&mut self, id: &PathId, uuid: u128) {
        let desk = self.desks.get_mut(id);
        if let Some(errand) = desk.and_then(|it| it.errand.as_mut()) {
            errand.wait_for(uuid);
        }
    }

    /// Ends so many: those that would be missed least, and such that constraints hold for the rest.
    fn end(&mut self, id: &PathId, count: u32) {
        let count = count.min(self.effort);
        let Some(desk) = self.desks.get(id).filter(|_| count > 0) else {
            return;
        };
        let victims = self.victims(id, desk, count as usize);
        for uuid in victims {
            self.effort -= 1;
            self.retire(&instance_id(id, uuid));
        }
    }

    fn victims(&self, id: &PathId, desk: &Desk, count: usize) -> Vec<u128> {
        let constraints = desk.app.as_ref().map_or(&[][..], |it| &it.constraints);
        let is_spread = constraints
            .iter()
            .any(|it| it.operator == constraint::Operator::GroupBy);
        let by_preference = desk.roster.by_preference();
        if !is_spread {
            return by_preference.take(count).collect();
        }
        let (mut placed, mut victims) = (Vec::new(), Vec::new());
        for uuid in by_preference {
            let instance = self.instance(&instance_id(id, uuid));
            let instance = instance.filter(|it| it.condition.has_task());
            match instance.and_then(|it| it.place.as_ref()) {
                Some(place) => placed.push((uuid, &place.agent)),
                None => victims.push(uuid),
            }
        }
        victims.truncate(count);
        let agents: Vec<&constraint::Agent> = placed.iter().map(|(_, agent)| *agent).collect();
        let chosen = constraint::most_crowded(constraints, &agents, count - victims.len());
        victims.extend(chosen.into_iter().map(|it| placed[it].0));
        victims
    }

    /// Shows what waits to be launched.
    pub(super) fn queue(&mut self, id: &PathId) {
        let now = self.now;
        let waiting = self.desks.get_mut(id).and_then(|desk| {
            let count = desk.roster.waiting();
            if count == 0 {
                desk.waits_since = None;
                return None;
            }
            let since = *desk.waits_since.get_or_insert(now.wall);
            let app = desk.app.clone()?;
            let pause = desk.pause.filter(|it| it.counts(&app.backoff, now.at));
            Some(Queued {
                app,
                demand: desk.demand.clone()?,
                count,
                since,
                delayed_until: pause.map(|it| it.until_wall),
                obstacle: desk.obstacle.clone(),
                offers: desk.offers,
            })
        });
        match waiting {
            Some(queued) => drop(self.queue.insert(id.clone(), Arc::new(queued))),
            None => drop(self.queue.remove(id)),
        }
    }
}

/// The id of an instance of an app.
pub(super) fn instance_id(app: &PathId, uuid: u128) -> InstanceId {
    InstanceId {
        app: app.clone(),
        uuid,
    }
}
