//! Matches ready runs with offers and launches their tasks.

use super::ChronosScheduler;
use std::{mem, time::Duration};
use tepui_framework_machine::{
    call,
    offer_matching::{MatchContext, OfferRemainder},
};
use tepui_model::{
    hash,
    wire::{self, Filters, OfferId},
};
use tepui_workload::placement::BETTER_OFFER_WAIT;

const NO_FILTER: Filters = Filters {
    refuse_seconds: Some(0.0),
};

impl ChronosScheduler {
    /// Launches queued runs on the offers and declines the unused offers.
    pub(super) fn match_offers(&mut self, offers: Vec<wire::Offer>) {
        let context = MatchContext {
            now: self.now.wall,
            // Do not launch on hosts that are being drained.
            draining_window: Some(Duration::ZERO),
            region: self.session.region.clone(),
            seed: hash::bytes(self.seed, &self.now.monotonic.as_nanos().to_le_bytes()),
        };
        let (mut accepts, mut to_decline) = (Vec::with_capacity(offers.len()), Vec::new());
        let kept = mem::take(&mut self.gangs.offers);
        accepts.extend(kept.into_iter().map(|it| self.open_offer(it)));
        for offer in offers {
            match OfferRemainder::new(&offer, &context) {
                Ok(remainder) => accepts.push(self.open_offer(remainder)),
                Err(_) => to_decline.push(offer.id),
            }
        }
        let (placed, has_more) = self.place_queued_runs(&mut accepts);
        let mut tasks = vec![Vec::new(); accepts.len()];
        for (run, matches) in placed {
            if self
                .quota
                .launch_blocker(self.changes.estimated_bytes())
                .is_some()
            {
                self.is_launch_blocked = true;
                self.jobs_to_prune.insert(run.job);
                break;
            }
            let places = matches
                .into_iter()
                .map(|(index, it)| (index, (&accepts[index].remainder, it)));
            let (indexes, places): (Vec<_>, _) = places.unzip();
            for (index, task) in indexes.into_iter().zip(self.launch_run(&run, places)) {
                tasks[index].push(task);
            }
        }
        // If the work budget ran out before every queued run was tried, have the remaining
        // resources re-offered immediately.
        let filters = if has_more {
            NO_FILTER
        } else {
            self.offer_demand.filters()
        };
        let brief = Filters {
            refuse_seconds: Some(
                filters
                    .refuse_seconds()
                    .min(BETTER_OFFER_WAIT.as_secs_f64()),
            ),
        };
        let mut deferred = Vec::new();
        for (offer, tasks) in accepts.into_iter().zip(tasks) {
            let (unused, filters) = match offer.is_deferred {
                _ if offer.is_kept => (&mut deferred, NO_FILTER),
                true => (&mut deferred, brief),
                false => (&mut to_decline, filters),
            };
            match tasks.is_empty() {
                true if offer.is_kept => self.gangs.offers.push(offer.remainder),
                true => unused.push(offer.remainder.id),
                false => {
                    let accept = call::accept(
                        vec![offer.remainder.id],
                        vec![call::launch(tasks)],
                        Some(filters),
                    );
                    self.output.calls.push(accept);
                }
            }
        }
        self.decline(deferred, brief);
        self.decline(to_decline, filters);
    }

    /// Declines the offers that a gang has kept in vain.
    pub(super) fn release_kept_offers(&mut self) {
        let offers = self.gangs.expire(self.now.monotonic).into_iter();
        let refuse_seconds = Some(BETTER_OFFER_WAIT.as_secs_f64());
        self.decline(offers.map(|it| it.id).collect(), Filters { refuse_seconds });
    }

    fn decline(&mut self, offers: Vec<OfferId>, filters: Filters) {
        if !offers.is_empty() {
            self.output.calls.push(call::decline(offers, Some(filters)));
        }
    }
}
