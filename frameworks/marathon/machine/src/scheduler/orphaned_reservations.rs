//! What was reserved for instances that are gone, until their agents have it back.

use super::{
    MarathonScheduler, launch_queue::OfferWaiter, offers::OfferInUse,
    records::OrphanedReservationRecord, reservations,
};
use crate::{
    Instance,
    instance::{InstanceId, Reservation},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::{RecordWrite, Timestamp};

/// For so long offers are wanted for nothing else. Should it be seen later, it is given back, too.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

/// What was never offered for so long, while nothing was heard of a task that has it, is not there: the
/// call that was to make it was never heard.
const MISSING_RESERVATION_TIMEOUT: Duration = Duration::from_secs(600);

/// By agent and role, as it is offered.
#[derive(Debug, Default)]
pub(super) struct OrphanedReservations(
    BTreeMap<(String, String), BTreeMap<InstanceId, OrphanedReservation>>,
);

#[derive(Debug)]
struct OrphanedReservation {
    record: OrphanedReservationRecord,
    /// Since when nothing was heard of it.
    last_activity: Timestamp,
    /// It was offered, and given back. If it is not offered again, that was done.
    was_offered: bool,
}

impl OrphanedReservations {
    /// The role of each.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let all = self.0.values().flat_map(|it| it.values());
        all.map(|it| it.record.role.as_str())
    }
}

impl MarathonScheduler {
    /// Nobody needs what was reserved for an instance: it is given back when its agent offers it.
    pub(super) fn schedule_release(&mut self, instance: &Instance, reservation: &Reservation) {
        let Some(location) = &instance.location else {
            return;
        };
        let record = OrphanedReservationRecord {
            agent: location.agent_id.clone(),
            role: reservation.role.clone(),
            since: self.now.wall,
        };
        self.out
            .writes
            .push(RecordWrite::Put(record.to_record(&instance.id)));
        self.track_orphaned_reservation(instance.id.clone(), record);
    }

    /// Offers are wanted until something was given back.
    pub(super) fn track_orphaned_reservation(
        &mut self,
        id: InstanceId,
        record: OrphanedReservationRecord,
    ) {
        let role = &record.role;
        self.acquire_role(role);
        self.launch_queue
            .insert(role, OfferWaiter::Release(id.clone()));
        self.offer_demand.request_offers(role, self.now.monotonic);
        let key = (record.agent.clone(), role.clone());
        let orphan = OrphanedReservation {
            record,
            last_activity: self.now.wall,
            was_offered: false,
        };
        self.orphaned_reservations
            .0
            .entry(key)
            .or_default()
            .insert(id, orphan);
    }

    /// Gives back what an agent keeps for instances that are gone.
    pub(super) fn release_orphaned_reservations(&mut self, offer: &mut OfferInUse) {
        let Some(framework_id) = self.session.framework_id.clone() else {
            return;
        };
        let mut offered = BTreeSet::new();
        let owners = offer.remainder.reservation_owners().into_iter();
        for owner in owners.filter(|it| it.framework_id == framework_id) {
            let id = reservations::owning_instance(&owner);
            let instance = id.as_ref().and_then(|it| self.instance(it));
            if instance.is_none_or(|it| it.reservation.is_none()) {
                offer
                    .operations
                    .extend(offer.remainder.release_reservation(&owner));
                offer.releases_reservation = true;
                offered.extend(id);
            }
        }
        let remainder = &offer.remainder;
        let key = (remainder.agent_id.value.clone(), remainder.role.to_string());
        let Some(orphans) = self.orphaned_reservations.0.get_mut(&key) else {
            return;
        };
        let mut finished = Vec::new();
        for (id, entry) in orphans {
            entry.was_offered |= offered.contains(id);
            let has_timed_out =
                self.now.wall.since(entry.last_activity) > MISSING_RESERVATION_TIMEOUT;
            if !offered.contains(id) && (entry.was_offered || has_timed_out) {
                finished.push(id.clone());
            }
        }
        self.remove_orphaned_reservations(&key, finished);
    }

    /// A task of an instance that is gone still has what was reserved for it.
    pub(super) fn mark_reservation_in_use(&mut self, id: &InstanceId, agent: &str) {
        let first = (agent.to_owned(), String::new());
        let on_agent = self.orphaned_reservations.0.range_mut(first..);
        let on_agent = on_agent.take_while(|((it, _), _)| it == agent);
        for orphan in on_agent.filter_map(|(_, it)| it.get_mut(id)) {
            orphan.last_activity = self.now.wall;
        }
    }

    /// Waits no more for agents that did not come back.
    pub(super) fn expire_orphaned_reservations(&mut self) {
        let now = self.now.wall;
        let mut expired = Vec::new();
        for (key, orphans) in &self.orphaned_reservations.0 {
            let ids_on_agent = orphans.iter();
            let ids_on_agent =
                ids_on_agent.filter(|(_, it)| now.since(it.record.since) > RELEASE_TIMEOUT);
            let ids_on_agent: Vec<InstanceId> = ids_on_agent.map(|(id, _)| id.clone()).collect();
            expired.push((key.clone(), ids_on_agent));
        }
        expired
            .into_iter()
            .for_each(|(key, ids)| self.remove_orphaned_reservations(&key, ids));
    }

    /// What was reserved for instances is not there any more.
    fn remove_orphaned_reservations(&mut self, key: &(String, String), ids: Vec<InstanceId>) {
        let Some(orphans) = self.orphaned_reservations.0.get_mut(key) else {
            return;
        };
        for id in &ids {
            orphans.remove(id);
        }
        if orphans.is_empty() {
            self.orphaned_reservations.0.remove(key);
        }
        for id in ids {
            self.out
                .writes
                .push(RecordWrite::Remove(OrphanedReservationRecord::record_name(
                    &id,
                )));
            if self.launch_queue.remove(&key.1, &OfferWaiter::Release(id)) {
                self.offer_demand
                    .stop_requesting_offers(&key.1, self.now.monotonic);
            }
            self.release_role(&key.1);
        }
    }
}
