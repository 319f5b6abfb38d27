//! Explains why a queued app is waiting, by matching it against each agent's last offer.

use crate::{
    App, Instance,
    state::{LaunchQueueEntry, SchedulerView},
};
use prost::Message;
use std::collections::BTreeMap;
use tepui_framework_machine::{
    Timestamp,
    offer_matching::{MatchContext, MismatchReason, OfferRemainder, ResourceRequirements},
};
use tepui_model::wire;
use tepui_workload::{constraint::ConstraintTracker, offers::HINTS_ATTRIBUTE};

/// The last offer of each agent, decoded for matching and grouped by role.
pub struct LastOffers(BTreeMap<String, Vec<DecodedOffer>>);

/// A decoded offer that queued apps can be matched against.
#[derive(Clone, Debug)]
pub struct DecodedOffer {
    /// The offer as received.
    pub offer: wire::Offer,
    /// When the offer was received.
    pub received_at: Timestamp,
    remainder: OfferRemainder,
}

impl DecodedOffer {
    /// Returns whether the role's quota has limited the resource that the offer lacks.
    pub fn blames_quota(&self, reason: MismatchReason) -> bool {
        reason.blames_quota(&self.remainder.hints)
    }
}

impl LastOffers {
    /// Decodes the last offer of each agent. Time-dependent conditions are evaluated at `now`.
    pub fn new(view: &SchedulerView, now: Timestamp) -> LastOffers {
        let context = MatchContext {
            now,
            ..view.match_context.clone()
        };
        let mut by_role: BTreeMap<String, Vec<DecodedOffer>> = BTreeMap::new();
        for ((role, _), last_offer) in &view.offers {
            let offer = wire::Offer::decode(last_offer.offer.clone()).ok();
            // An offer that cannot be parsed was declined, and is skipped here.
            let remainder = offer
                .as_ref()
                .and_then(|it| OfferRemainder::new(it, &context).ok());
            if let (Some(mut offer), Some(remainder)) = (offer, remainder) {
                offer.attributes.retain(|it| it.name != HINTS_ATTRIBUTE);
                let received_at = last_offer.received_at;
                let decoded = DecodedOffer {
                    offer,
                    received_at,
                    remainder,
                };
                by_role.entry(role.clone()).or_default().push(decoded);
            }
        }
        LastOffers(by_role)
    }

    /// Returns the offers that `queued` does not match, each with the first mismatch reason.
    /// Examines at most `limit` offers.
    pub fn rejections<'a>(
        &'a self,
        view: &SchedulerView,
        queued: &LaunchQueueEntry,
        limit: usize,
    ) -> impl Iterator<Item = (&'a DecodedOffer, MismatchReason)> + use<'a> {
        let instances = view.state.instances.get(&queued.app.id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let instances: Vec<&Instance> = instances.map(|it| &**it).collect();
        let (requirements, tracker) = (
            next_requirements(queued, &instances),
            constraint_tracker(&queued.app, &instances),
        );
        let offers = self.0.get(&queued.app.role).into_iter().flatten();
        let mismatch =
            move |it: &DecodedOffer| it.remainder.mismatch_reason(&requirements, &tracker);
        offers
            .take(limit)
            .filter_map(move |it| Some((it, mismatch(it)?)))
    }
}

/// Returns the requirements of the next instance to launch. If every waiting instance already has a
/// reservation, an existing reservation is required.
pub(crate) fn next_requirements(
    queued: &LaunchQueueEntry,
    instances: &[&Instance],
) -> ResourceRequirements {
    let mut requirements = (*queued.requirements).clone();
    let mut waiting = instances.iter().filter(|it| it.is_waiting());
    if let Some(reservation) = &mut requirements.reservation {
        reservation.is_new = waiting.any(|it| it.reservation.is_none());
    }
    requirements
}

pub(crate) fn constraint_tracker(app: &App, instances: &[&Instance]) -> ConstraintTracker {
    // The definition has been validated, so its constraints compile.
    let mut tracker = ConstraintTracker::new(&app.placement_constraints()).unwrap_or_default();
    let others = instances
        .iter()
        .filter(|it| it.counts_for_constraints(Some(app)));
    let locations = others.filter_map(|it| it.location.as_ref());
    locations.for_each(|it| tracker.add(&it.agent));
    tracker
}
