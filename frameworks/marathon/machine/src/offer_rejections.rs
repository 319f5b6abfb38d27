//! Why something waits: what each agent says to it, as far as its last offer is known.

use crate::{
    App, Instance,
    state::{LaunchQueueEntry, SchedulerView},
};
use prost::Message;
use std::collections::BTreeMap;
use tepui_driver_machine::{
    Timestamp,
    constraint::ConstraintTracker,
    offer_matching::{MatchContext, MismatchReason, OfferRemainder, ResourceRequirements},
};
use tepui_model::wire;

/// What agents offered last, ready to be asked about: by role.
pub struct LastOffers(BTreeMap<String, Vec<DecodedOffer>>);

/// An offer of which something is wanted.
#[derive(Clone, Debug)]
pub struct DecodedOffer {
    /// As it came.
    pub offer: wire::Offer,
    /// When.
    pub received_at: Timestamp,
    remainder: OfferRemainder,
}

impl LastOffers {
    /// The last offer of each agent. All other things that decide are as they were `now`.
    pub fn new(view: &SchedulerView, now: Timestamp) -> LastOffers {
        let context = MatchContext {
            now,
            ..view.match_context.clone()
        };
        let mut by_role: BTreeMap<String, Vec<DecodedOffer>> = BTreeMap::new();
        for ((role, _), last_offer) in &view.offers {
            let offer = wire::Offer::decode(last_offer.offer.clone()).ok();
            // One that makes no sense was declined.
            let remainder = offer
                .as_ref()
                .and_then(|it| OfferRemainder::new(it, &context).ok());
            if let (Some(offer), Some(remainder)) = (offer, remainder) {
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

    /// The agents that something cannot be launched on, each with the first reason. No more than `most`
    /// are asked.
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

/// What the next one needs. Where all that wait have volumes somewhere, it is these.
fn next_requirements(queued: &LaunchQueueEntry, instances: &[&Instance]) -> ResourceRequirements {
    let mut requirements = (*queued.requirements).clone();
    let mut waiting = instances.iter().filter(|it| it.is_waiting());
    if let Some(reservation) = &mut requirements.reservation {
        reservation.is_new = waiting.any(|it| it.reservation.is_none());
    }
    requirements
}

fn constraint_tracker(app: &App, instances: &[&Instance]) -> ConstraintTracker {
    // Definitions are checked: their constraints can be used.
    let mut tracker = ConstraintTracker::new(&app.constraints).unwrap_or_default();
    let others = instances
        .iter()
        .filter(|it| it.counts_for_constraints(Some(app)));
    let locations = others.filter_map(|it| it.location.as_ref());
    locations.for_each(|it| tracker.add(&it.agent));
    tracker
}
