//! The room of an ended instance is kept for its replacement. The master withholds it from other
//! frameworks and roles, and the scheduler from the role's other apps.

use super::{MarathonScheduler, offers::OfferInUse, timers::SchedulerTimer};
use crate::{Instance, PathId, launch};
use imbl::OrdSet;
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::offer_matching::{MismatchReason, ResourceRequirements};
use tepui_model::{Scalar, time::Instant};
use tepui_workload::request::KEPT_ROOM_TIME;

/// The room that one instance has left.
#[derive(Debug)]
pub(super) struct Vacancy {
    app: PathId,
    pub agent_id: String,
    size: ResourceRequirements,
    expires_at: Instant,
}

/// The vacancies of all apps.
#[derive(Debug, Default)]
pub(super) struct KeptRoom {
    /// Oldest first.
    pub by_app: BTreeMap<PathId, Vec<Arc<Vacancy>>>,
    /// The apps that were denied an offer because of a vacancy, since one was last given up.
    pub denied: OrdSet<PathId>,
}

impl KeptRoom {
    /// Tells each offer which vacancies it contains.
    pub fn mark_offers(&self, offers: &mut [OfferInUse]) {
        let mut by_agent: BTreeMap<_, Vec<Arc<Vacancy>>> = BTreeMap::new();
        for vacancy in self.by_app.values().flatten() {
            let key = (vacancy.agent_id.as_str(), &vacancy.size.role);
            by_agent.entry(key).or_default().push(vacancy.clone());
        }
        for offer in offers {
            let key = (
                offer.remainder.agent_id.value.as_str(),
                &offer.remainder.role,
            );
            offer.vacancies = by_agent.get(&key).cloned().unwrap_or_default();
        }
    }

    /// Checks that an instance of `app` would not take the room of another app's replacement.
    pub fn check(
        &mut self,
        app: &PathId,
        needs: &ResourceRequirements,
        offer: &OfferInUse,
    ) -> Result<(), MismatchReason> {
        if offer.vacancies.is_empty() || offer.vacancies.iter().any(|it| it.app == *app) {
            return Ok(());
        }
        let mut check = |name, amount: fn(&ResourceRequirements) -> Scalar, reason| {
            let kept = offer.vacancies.iter().map(|it| amount(&it.size));
            let spare = kept.fold(offer.remainder.remaining(name), Scalar::saturating_sub);
            let fits = amount(needs) <= spare;
            if !fits && amount(needs) <= offer.remainder.remaining(name) {
                self.denied.insert(app.clone());
            }
            fits.then_some(()).ok_or(reason)
        };
        check("cpus", |it| it.cpus, MismatchReason::InsufficientCpus)?;
        check("mem", |it| it.mem, MismatchReason::InsufficientMemory)?;
        check("disk", |it| it.disk, MismatchReason::InsufficientDisk)?;
        check("gpus", |it| it.gpus, MismatchReason::InsufficientGpus)
    }

    /// Records that an instance of `app` was launched on an offer.
    pub fn fill(&mut self, app: &PathId, offer: &mut OfferInUse) {
        let Some(index) = offer.vacancies.iter().position(|it| it.app == *app) else {
            return;
        };
        let filled = offer.vacancies.remove(index);
        if let Some(vacancies) = self.by_app.get_mut(app) {
            vacancies.retain(|it| !Arc::ptr_eq(it, &filled));
        }
    }
}

impl MarathonScheduler {
    /// Keeps the room of an instance whose tasks have ended. A reservation keeps its own.
    pub(super) fn keep_room(&mut self, ended: &Instance) {
        let location = ended.reachable_location();
        let Some(location) = location.filter(|_| ended.reservation.is_none()) else {
            return;
        };
        let vacancy = Vacancy {
            app: ended.id.app.clone(),
            agent_id: location.agent_id.clone(),
            size: launch::resource_requirements(&ended.app, &self.settings),
            expires_at: self.now.monotonic + KEPT_ROOM_TIME,
        };
        let vacancies = self.kept_room.by_app.entry(vacancy.app.clone());
        vacancies.or_default().push(Arc::new(vacancy));
    }

    /// Gives up the app's vacancies that have expired or that no instance waits for.
    pub(super) fn release_unneeded_room(&mut self, id: &PathId) {
        let Some(mut vacancies) = self.kept_room.by_app.remove(id) else {
            return;
        };
        let (now, count_before) = (self.now.monotonic, vacancies.len());
        let needed = self.app_states.get(id).map_or(0, |it| {
            if it.is_daemon() {
                count_before
            } else {
                it.instance_index.waiting_count() as usize
            }
        });
        vacancies.drain(..count_before.saturating_sub(needed));
        vacancies.retain(|it| now < it.expires_at);
        let has_shrunk = vacancies.len() < count_before || vacancies.is_empty();
        if has_shrunk && !std::mem::take(&mut self.kept_room.denied).is_empty() {
            for role in self.launch_queue.roles() {
                self.offer_demand.request_offers(role, now);
            }
        }
        if let Some(oldest) = vacancies.first() {
            self.timers
                .reset(oldest.expires_at, SchedulerTimer::KeptRoom(id.clone()));
            self.kept_room.by_app.insert(id.clone(), vacancies);
        }
    }
}
