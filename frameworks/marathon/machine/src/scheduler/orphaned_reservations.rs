//! Tracks the reservations of deleted instances until they have been released on their agents.

use super::{
    MarathonScheduler, launch_queue::OfferWaiter, offers::OfferInUse,
    records::OrphanedReservationRecord, reservations,
};
use crate::{instance::InstanceId, orphan::Orphan};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_framework_machine::RecordWrite;
use tepui_model::time::Instant;

/// How long offers are requested solely to release a reservation. Volumes that show up in a later
/// offer are listed as orphans.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

/// A reservation that is not offered for this long, with no status update from a task using it, is
/// assumed not to exist: the call that should have created it was lost.
const MISSING_RESERVATION_TIMEOUT: Duration = Duration::from_secs(600);

/// Orphaned reservations, keyed like offers by agent and role.
#[derive(Debug, Default)]
pub(super) struct OrphanedReservations(
    BTreeMap<(String, String), BTreeMap<InstanceId, OrphanedReservation>>,
);

#[derive(Debug)]
struct OrphanedReservation {
    record: OrphanedReservationRecord,
    /// When tracking began, or when a task using the reservation was last reported.
    last_activity: Instant,
    /// Whether the reservation has been offered and its release requested. If a later offer lacks
    /// it, the release succeeded.
    was_offered: bool,
}

impl OrphanedReservations {
    /// Returns the role of each orphaned reservation.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let all = self.0.values().flat_map(|it| it.values());
        all.map(|it| it.record.role.as_str())
    }

    /// Returns the instances that hold a copy, each with the instance that has the original.
    pub(super) fn copies(&self) -> impl Iterator<Item = (&InstanceId, InstanceId)> {
        self.0.values().flatten().filter_map(|(id, orphan)| {
            let (original, _) = InstanceId::from_task_id(orphan.record.copy_of.as_ref()?)?;
            Some((id, original))
        })
    }

    fn get_mut(&mut self, id: &InstanceId, agent: &str) -> Option<&mut OrphanedReservation> {
        let on_agent = self.0.range_mut((agent.to_owned(), String::new())..);
        let mut on_agent = on_agent.take_while(|((it, _), _)| it == agent);
        on_agent.find_map(|(_, it)| it.get_mut(id))
    }
}

impl MarathonScheduler {
    /// Records that an instance's reservation is to be released the next time its agent offers it.
    pub(super) fn schedule_release(&mut self, id: &InstanceId, agent: &str, role: &str) {
        self.store_release(id, agent, role, None);
    }

    /// Like [`Self::schedule_release`]. With `copy_of`, the release waits for [`Self::give_up_copy`].
    pub(super) fn store_release(
        &mut self,
        id: &InstanceId,
        agent: &str,
        role: &str,
        copy_of: Option<String>,
    ) {
        let record = OrphanedReservationRecord {
            agent: agent.to_owned(),
            role: role.to_owned(),
            since: self.now.wall,
            copy_of,
        };
        self.out.writes.push(RecordWrite::Put(record.to_record(id)));
        self.track_orphaned_reservation(id.clone(), record);
    }

    /// Tracks an orphaned reservation, and requests offers until it is released.
    pub(super) fn track_orphaned_reservation(
        &mut self,
        id: InstanceId,
        record: OrphanedReservationRecord,
    ) {
        let key = (record.agent.clone(), record.role.clone());
        let role = key.1.clone();
        let orphan = OrphanedReservation {
            record,
            last_activity: self.now.monotonic,
            was_offered: false,
        };
        let on_agent = self.orphaned_reservations.0.entry(key).or_default();
        if on_agent.insert(id.clone(), orphan).is_none() {
            self.acquire_role(&role);
        }
        self.launch_queue.insert(&role, OfferWaiter::Release(id));
        self.offer_demand.request_offers(&role, self.now.monotonic);
    }

    /// Lets a copy be released, because its original stays in use.
    pub(super) fn give_up_copy(&mut self, id: &InstanceId) {
        let mut tracked = self.orphaned_reservations.0.values_mut();
        if let Some(orphan) = tracked.find_map(|orphans| orphans.get_mut(id)) {
            orphan.record.copy_of = None;
            self.out
                .writes
                .push(RecordWrite::Put(orphan.record.to_record(id)));
            (self.offer_demand).request_offers(&orphan.record.role, self.now.monotonic);
        }
    }

    /// Decides on the copies of an earlier leader's moves. One is released once its original has been
    /// seen. If that is given up first, the copy may be the only one, and is kept as an orphan.
    pub(super) fn review_inherited_copies(&mut self, offers: &[OfferInUse]) {
        let copies = self.orphaned_reservations.copies();
        let inherited = copies.filter(|(copy, _)| !self.is_move_successor(copy));
        for (copy, original) in Vec::from_iter(inherited.map(|(copy, of)| (copy.clone(), of))) {
            let Some(original) = self.instance(&original) else {
                self.withdraw_release(&copy);
                continue;
            };
            let owner = self.reservation_of(original, &original.app).owner;
            if offers.iter().any(|offer| offer.has_volumes_of(&owner))
                || original.condition.has_task() && !self.inherited_instances.contains(&original.id)
            {
                self.give_up_copy(&copy);
            }
        }
    }

    /// Takes back the order to release an instance's reservation.
    pub(super) fn withdraw_release(&mut self, id: &InstanceId) {
        let mut tracked = self.orphaned_reservations.0.iter();
        let found = tracked.find(|(_, orphans)| orphans.contains_key(id));
        if let Some(key) = found.map(|(key, _)| key.clone()) {
            self.remove_orphaned_reservations(&key, vec![id.clone()]);
        }
    }

    /// Tracks a reservation on the offer's agent, if it is to be released and was on another.
    pub(super) fn move_orphaned_reservation(&mut self, id: &InstanceId, offer: &OfferInUse) {
        let agent = &offer.remainder.agent_id.value;
        let mut tracked = self.orphaned_reservations.0.iter();
        let found = tracked.find(|((own, _), orphans)| own != agent && orphans.contains_key(id));
        let found = found.map(|(key, orphans)| (key.clone(), orphans[id].record.copy_of.clone()));
        if let Some((key, copy_of)) = found {
            self.acquire_role(&key.1);
            self.remove_orphaned_reservations(&key, vec![id.clone()]);
            self.store_release(id, agent, &key.1, copy_of);
            self.release_role(&key.1);
        }
    }

    /// Adds operations that release the offer's reservations for deleted instances, and stops
    /// tracking reservations that are gone.
    pub(super) fn release_orphaned_reservations(&mut self, offer: &mut OfferInUse) {
        let Some(framework_id) = self.session.framework_id.clone() else {
            return;
        };
        let mut offered = BTreeSet::new();
        let owners = offer.remainder.reservation_owners().into_iter();
        for owner in owners.filter(|it| it.framework_id == framework_id) {
            let id = reservations::owning_instance(&owner);
            let instance = id.as_ref().and_then(|it| self.instance(it));
            if instance.is_some_and(|instance| instance.reservation.is_some()) {
                continue;
            }
            let (agent, has_instance) = (&offer.remainder.agent_id.value, instance.is_some());
            let orphans = &mut self.orphaned_reservations;
            let tracked = id.as_ref().and_then(|id| orphans.get_mut(id, agent));
            if tracked.is_some_and(|orphan| orphan.record.copy_of.is_some()) {
                continue;
            }
            if let Some(id) = id.clone().filter(|_| !has_instance)
                && self.orphaned_reservations.get_mut(&id, agent).is_none()
                && let orphan = Orphan::idle(id, offer.remainder.reserved_for(&owner))
                && orphan.has_volumes()
            {
                self.keep_offered_volumes(orphan);
                continue;
            }
            offer.release_reservation(&owner);
            offered.extend(id);
        }
        let remainder = &offer.remainder;
        let key = (remainder.agent_id.value.clone(), remainder.role.to_string());
        let Some(orphans) = self.orphaned_reservations.0.get_mut(&key) else {
            return;
        };
        let mut finished = Vec::new();
        for (id, entry) in orphans {
            if entry.record.copy_of.is_some() {
                entry.last_activity = self.now.monotonic;
            }
            entry.was_offered |= offered.contains(id);
            let has_timed_out = self.now.monotonic.saturating_since(entry.last_activity)
                > MISSING_RESERVATION_TIMEOUT;
            if !offered.contains(id) && (entry.was_offered || has_timed_out) {
                finished.push(id.clone());
            }
        }
        self.remove_orphaned_reservations(&key, finished);
    }

    /// Records that a task of a deleted instance is still using its reservation. Returns whether
    /// there is one to release.
    pub(super) fn mark_reservation_in_use(&mut self, id: &InstanceId, agent: &str) -> bool {
        let Some(orphan) = self.orphaned_reservations.get_mut(id, agent) else {
            return false;
        };
        orphan.last_activity = self.now.monotonic;
        let has_moved = orphan.record.copy_of.is_some();
        if has_moved {
            self.withdraw_release(id);
        }
        !has_moved
    }

    /// Stops tracking reservations whose agent has not returned within [`RELEASE_TIMEOUT`].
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

    /// Stops tracking the given reservations and deletes their records.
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
