//! What was reserved for instances that are gone, until their agents have it back.

use super::{Services, reservations, launch_queue::Want, offers::Hand, records::Released};
use crate::{
    Instance,
    instance::{InstanceId, Reservation},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::{Timestamp, Write};

/// For so long offers are wanted for nothing else. Should it be seen later, it is given back, too.
const PATIENCE: Duration = Duration::from_secs(7 * 86_400);

/// What was never offered for so long, while nothing was heard of a task that has it, is not there: the
/// call that was to make it was never heard.
const DOUBT: Duration = Duration::from_secs(600);

/// By agent and role, as it is offered.
#[derive(Debug, Default)]
pub(super) struct Leftovers(BTreeMap<(String, String), BTreeMap<InstanceId, Leftover>>);

#[derive(Debug)]
struct Leftover {
    released: Released,
    /// Since when nothing was heard of it.
    quiet_since: Timestamp,
    /// It was offered, and given back. If it is not offered again, that was done.
    was_seen: bool,
}

impl Leftovers {
    /// The role of each.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let all = self.0.values().flat_map(|it| it.values());
        all.map(|it| it.released.role.as_str())
    }
}

impl Services {
    /// Nobody needs what was reserved for an instance: it is given back when its agent offers it.
    pub(super) fn release(&mut self, instance: &Instance, reservation: &Reservation) {
        let Some(place) = &instance.place else {
            return;
        };
        let released = Released {
            agent: place.agent_id.clone(),
            role: reservation.role.clone(),
            since: self.now.wall,
        };
        self.out.write.push(Write::Put(released.row(&instance.id)));
        self.want_back(instance.id.clone(), released);
    }

    /// Offers are wanted until something was given back.
    pub(super) fn want_back(&mut self, id: InstanceId, released: Released) {
        let role = &released.role;
        self.join(role);
        self.hunger.insert(role, Want::Release(id.clone()));
        self.appetite.want(role, self.now.at);
        let key = (released.agent.clone(), role.clone());
        let leftover = Leftover {
            released,
            quiet_since: self.now.wall,
            was_seen: false,
        };
        self.leftovers
            .0
            .entry(key)
            .or_default()
            .insert(id, leftover);
    }

    /// Gives back what an agent keeps for instances that are gone.
    pub(super) fn clear_out(&mut self, hand: &mut Hand) {
        let Some(framework) = self.session.framework.clone() else {
            return;
        };
        let mut here = BTreeSet::new();
        let owners = hand.room.owners().into_iter();
        for owner in owners.filter(|it| it.framework == framework) {
            let id = reservations::instance(&owner);
            let known = id.as_ref().and_then(|it| self.instance(it));
            if known.is_none_or(|it| it.reservation.is_none()) {
                hand.operations.extend(hand.room.release(&owner));
                hand.gives_back = true;
                here.extend(id);
            }
        }
        let room = &hand.room;
        let key = (room.agent_id.value.clone(), room.role.to_string());
        let Some(leftovers) = self.leftovers.0.get_mut(&key) else {
            return;
        };
        let mut gone = Vec::new();
        for (id, it) in leftovers {
            it.was_seen |= here.contains(id);
            let is_quiet = self.now.wall.since(it.quiet_since) > DOUBT;
            if !here.contains(id) && (it.was_seen || is_quiet) {
                gone.push(id.clone());
            }
        }
        self.are_given_back(&key, gone);
    }

    /// A task of an instance that is gone still has what was reserved for it.
    pub(super) fn is_in_use(&mut self, id: &InstanceId, agent: &str) {
        let first = (agent.to_owned(), String::new());
        let here = self.leftovers.0.range_mut(first..);
        let here = here.take_while(|((it, _), _)| it == agent);
        for leftover in here.filter_map(|(_, it)| it.get_mut(id)) {
            leftover.quiet_since = self.now.wall;
        }
    }

    /// Waits no more for agents that did not come back.
    pub(super) fn give_up_leftovers(&mut self) {
        let now = self.now.wall;
        let mut old = Vec::new();
        for (key, leftovers) in &self.leftovers.0 {
            let here = leftovers.iter();
            let here = here.filter(|(_, it)| now.since(it.released.since) > PATIENCE);
            let here: Vec<InstanceId> = here.map(|(id, _)| id.clone()).collect();
            old.push((key.clone(), here));
        }
        old.into_iter()
            .for_each(|(key, ids)| self.are_given_back(&key, ids));
    }

    /// What was reserved for instances is not there any more.
    fn are_given_back(&mut self, key: &(String, String), ids: Vec<InstanceId>) {
        let Some(here) = self.leftovers.0.get_mut(key) else {
            return;
        };
        for id in &ids {
            here.remove(id);
        }
        if here.is_empty() {
            self.leftovers.0.remove(key);
        }
        for id in ids {
            self.out.write.push(Write::Remove(Released::name(&id)));
            if self.hunger.remove(&key.1, &Want::Release(id)) {
                self.appetite.enough(&key.1, self.now.at);
            }
            self.leave(&key.1);
        }
    }
}
