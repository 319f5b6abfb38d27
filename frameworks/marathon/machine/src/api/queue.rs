//! `/v2/queue`: what waits to be launched, and why.

use super::{
    response::{self, Each, Text, Under},
    request::{Call, Outcome},
    error::Error,
    offers::Unused,
};
use crate::{
    App,
    command::Change,
    offer_rejections::{Offered, Rooms},
    state::{Queued, Statistics},
};
use http::StatusCode;
use serde::Serialize;
use tepui_driver_machine::{Timestamp, offer_matching::Reason};

/// So often agents are asked for one answer, however much waits and however many agents there are.
const ASKED: usize = 100_000;

/// So many are asked about each app.
const FEWEST_ASKED: usize = 20;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Item<'a> {
    count: u32,
    role: &'a str,
    delay: Delay,
    since: Timestamp,
    processed_offers_summary: Summary,
    /// Ours: why it cannot be launched whatever is offered.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<&'a str>,
    app: &'a App,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_unused_offers: Option<Vec<Unused<'a>>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Delay {
    /// Whole seconds until it may be launched.
    time_left_seconds: u64,
    /// That time has passed, and there is no offer that it fits.
    overdue: bool,
}

/// What became of offers since it waits.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    processed_offers_count: u32,
    unused_offers_count: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_unused_offer_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_used_offer_at: Option<Timestamp>,
    reject_summary_last_offers: Vec<Refused>,
    reject_summary_launch_attempt: Vec<Refused>,
}

/// How many offers came as far as a question, and how many it was the end of.
#[derive(Serialize)]
struct Refused {
    reason: Text<Reason>,
    declined: u32,
    processed: u32,
}

/// Each reason in the order in which they are looked for.
fn funnel(processed: u32, refusals: [u32; Reason::ALL.len()]) -> Vec<Refused> {
    let mut left = processed;
    let step = |(reason, declined): (Reason, u32)| {
        let processed = left;
        left = left.saturating_sub(declined);
        Refused {
            reason: Text(reason),
            declined,
            processed,
        }
    };
    Reason::ALL.into_iter().zip(refusals).map(step).collect()
}

impl Summary {
    fn new(offers: &Statistics, last: &[(&Offered, Reason)]) -> Summary {
        let mut refusals = [0; Reason::ALL.len()];
        last.iter().for_each(|(_, it)| refusals[*it as usize] += 1);
        let refused = u32::try_from(last.len()).unwrap_or(u32::MAX);
        Summary {
            processed_offers_count: offers.processed,
            unused_offers_count: offers.unused,
            last_unused_offer_at: offers.unused_at,
            last_used_offer_at: offers.used_at,
            reject_summary_last_offers: funnel(refused, refusals),
            reject_summary_launch_attempt: funnel(offers.processed, offers.refusals),
        }
    }
}

impl Delay {
    /// What never had to wait for the end of a pause is not overdue.
    fn new(until: Option<Timestamp>, now: Timestamp) -> Delay {
        Delay {
            time_left_seconds: until.map_or(0, |it| it.since(now).as_secs()),
            overdue: until.is_some_and(|it| now.since(it).as_secs() > 0),
        }
    }
}

impl<'a> Item<'a> {
    fn new(
        call: &'a Call<'_>,
        queued: &'a Queued,
        refusals: &[(&'a Offered, Reason)],
        shows_offers: bool,
    ) -> Item<'a> {
        let (now, refused) = (call.now, &call.view.refused);
        let refused = refused.get(&queued.app.role).map(String::as_str);
        let general = call.view.obstacle.or(refused);
        Item {
            count: queued.count,
            role: &queued.app.role,
            delay: Delay::new(queued.delayed_until, now),
            since: queued.since,
            processed_offers_summary: Summary::new(&queued.offers, refusals),
            obstacle: queued.obstacle.as_deref().or(general),
            app: &queued.app,
            last_unused_offers: shows_offers.then(|| {
                let unused = refusals.iter().map(|(it, reason)| Unused::new(it, *reason));
                unused.collect()
            }),
        }
    }
}

pub(super) fn list(call: &Call<'_>) -> Outcome {
    let shows_offers = call.values("embed").any(|it| it == "lastUnusedOffers");
    let (rooms, queue) = (Rooms::new(call.view, call.now), &call.view.queue);
    let most = (ASKED / queue.len().max(1)).max(FEWEST_ASKED);
    let items = || {
        queue.values().map(|it| {
            let refusals: Vec<_> = rooms.refusals(call.view, it, most).collect();
            Item::new(call, it, &refusals, shows_offers)
        })
    };
    Ok(response::ok(&Under("queue", Each(items))).into())
}

/// `/tepui/v1/queue/ID`: the same of one app, with its offers. Nothing is listed when nothing of it waits.
pub(super) fn show(call: &Call<'_>) -> Outcome {
    let id = &call.app()?.id;
    let rooms = Rooms::new(call.view, call.now);
    let item = call.view.queue.get(id).map(|it| {
        let refusals: Vec<_> = rooms.refusals(call.view, it, ASKED).collect();
        Item::new(call, it, &refusals, true)
    });
    Ok(response::ok(&Under("queue", Vec::from_iter(item))).into())
}

/// Failures of before count no more: what waits is launched with the next offer.
pub(super) fn end_delay(call: &Call<'_>) -> Outcome {
    if !call.view.queue.contains_key(&call.id) {
        let what = format!("Application {} not found in tasks queue.", call.id);
        return Err(Error::absent(what));
    }
    call.ask(Change::EndDelay(call.id.clone()), |_| {
        response::empty(StatusCode::NO_CONTENT)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pause_that_has_passed_is_overdue() {
        let now = Timestamp(1_000_000);
        for (until, left, is_overdue) in [
            (None, 0, false),
            (Some(1_005_000), 5, false),
            (Some(999_500), 0, false),
            (Some(990_000), 0, true),
        ] {
            let delay = Delay::new(until.map(Timestamp), now);
            let found = (delay.time_left_seconds, delay.overdue);
            assert_eq!(found, (left, is_overdue), "{until:?}");
        }
    }
}
