//! Handlers for `/v2/queue`: the launch queue, and why its entries are waiting.

use super::{
    error::ErrorResponse,
    offers::UnusedOfferJson,
    request::{HandlerResult, RequestContext},
    response::{self, LazySeq},
    types::{DelayJson, OffersSummaryJson, QueueItemJson, QueueJson, RejectStepJson},
};
use crate::{
    App,
    command::RequestedChange,
    offer_rejections::{DecodedOffer, LastOffers},
    state::{LaunchQueueEntry, OfferStatistics},
};
use http::StatusCode;
use std::borrow::Cow;
use tepui_framework_machine::{Timestamp, offer_matching::MismatchReason};

/// Budget of offer evaluations per response, regardless of the queue length and the number of
/// agents.
const MAX_OFFER_EVALUATIONS: usize = 100_000;

/// Lower limit on each app's share of that budget.
const MIN_OFFERS_PER_APP: usize = 20;

/// Returns one entry per mismatch reason, in the order in which the matcher checks them.
fn rejection_funnel(
    processed: u32,
    mismatches: [u32; MismatchReason::ALL.len()],
) -> Vec<RejectStepJson> {
    let mut remaining = processed;
    let step = |(reason, declined): (MismatchReason, u32)| {
        let processed = remaining;
        remaining = remaining.saturating_sub(declined);
        RejectStepJson {
            reason: reason.as_str().into(),
            declined,
            processed,
        }
    };
    MismatchReason::ALL
        .into_iter()
        .zip(mismatches)
        // Marathon's clients see the other reasons only where they apply.
        .filter(|(reason, declined)| reason.is_of_marathon() || *declined > 0)
        .map(step)
        .collect()
}

impl OffersSummaryJson {
    fn new(
        stats: &OfferStatistics,
        last_offers: &[(&DecodedOffer, MismatchReason)],
    ) -> OffersSummaryJson {
        let mut mismatches = [0; MismatchReason::ALL.len()];
        last_offers
            .iter()
            .for_each(|(_, it)| mismatches[*it as usize] += 1);
        let declined = u32::try_from(last_offers.len()).unwrap_or(u32::MAX);
        OffersSummaryJson {
            processed_offers_count: stats.processed,
            unused_offers_count: stats.unused,
            last_unused_offer_at: stats.last_unused_at,
            last_used_offer_at: stats.last_used_at,
            reject_summary_last_offers: rejection_funnel(declined, mismatches),
            reject_summary_launch_attempt: rejection_funnel(stats.processed, stats.mismatches),
        }
    }
}

impl DelayJson {
    fn new(until: Option<Timestamp>, now: Timestamp) -> DelayJson {
        DelayJson {
            time_left_seconds: until.map_or(0, |until| until.since(now).as_secs().cast_signed()),
            overdue: until.is_none_or(|it| it <= now),
        }
    }
}

impl<'a> QueueItemJson<'a, &'a App> {
    fn new(
        ctx: &'a RequestContext<'_>,
        queued: &'a LaunchQueueEntry,
        mismatches: &[(&'a DecodedOffer, MismatchReason)],
        embed_offers: bool,
    ) -> QueueItemJson<'a, &'a App> {
        let (now, role_rejection) = (ctx.now, &ctx.view.rejected_roles);
        let role_rejection = role_rejection.get(&queued.app.role).map(String::as_str);
        let general_obstacle = ctx.view.launch_blocker.or(role_rejection);
        let is_limited = mismatches
            .iter()
            .any(|(it, reason)| it.blames_quota(*reason));
        let general_obstacle = general_obstacle
            .or(is_limited.then_some("the quota of its role limits its offers; see `tepui roles`"));
        let is_denied = ctx.view.denied_kept_room.contains(&queued.app.id);
        let general_obstacle = general_obstacle.or(is_denied
            .then_some("free room is kept for another service's replacement, for up to a minute"));
        QueueItemJson {
            count: queued.count,
            role: &queued.app.role,
            delay: DelayJson::new(queued.delayed_until, now),
            since: queued.since,
            processed_offers_summary: OffersSummaryJson::new(&queued.offers, mismatches),
            obstacle: queued
                .launch_blocker
                .as_deref()
                .or(general_obstacle)
                .map(Cow::Borrowed),
            unplaceable: queued.unplaceable(),
            app: Some(&*queued.app).filter(|app| !app.is_pod()),
            pod: Some(&*queued.app).filter(|app| app.is_pod()),
            last_unused_offers: embed_offers.then(|| {
                let unused = mismatches
                    .iter()
                    .map(|(it, reason)| UnusedOfferJson::new(it, *reason));
                unused.collect()
            }),
        }
    }
}

pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let embed_offers = ctx.query_values("embed").any(|it| it == "lastUnusedOffers");
    let (last_offers, queue) = (LastOffers::new(ctx.view, ctx.now), &ctx.view.queue);
    let offers_per_app = (MAX_OFFER_EVALUATIONS / queue.len().max(1)).max(MIN_OFFERS_PER_APP);
    let items = || {
        queue.values().map(|it| {
            let mismatches: Vec<_> = last_offers
                .rejections(ctx.view, it, offers_per_app)
                .collect();
            QueueItemJson::new(ctx, it, &mismatches, embed_offers)
        })
    };
    let queue = LazySeq(items);
    Ok(response::ok(&QueueJson { queue }).into())
}

/// Handles `/tepui/v1/queue/ID`: the queue entry of one app or pod, with its unused offers. The list is
/// empty if neither the app nor its `preDeploy` command is queued.
pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let id = &ctx.pod(&ctx.id).or_else(|_| ctx.app())?.id;
    let last_offers = LastOffers::new(ctx.view, ctx.now);
    let queued = ctx
        .view
        .queue
        .get(id)
        .or(ctx.view.queue.get(&id.pre_deploy_run()));
    let item = queued.map(|it| {
        let mismatches: Vec<_> = last_offers
            .rejections(ctx.view, it, MAX_OFFER_EVALUATIONS)
            .collect();
        QueueItemJson::new(ctx, it, &mismatches, true)
    });
    let queue = item.as_slice();
    Ok(response::ok(&QueueJson { queue }).into())
}

/// Reports the placed and pending instances to the cluster autoscaler.
pub(super) fn demand(ctx: &RequestContext<'_>) -> HandlerResult {
    Ok(response::ok(&crate::demand::report(ctx.view, ctx.now)).into())
}

/// Resets an app's restart backoff, so that its queued instances launch with the next offer.
pub(super) fn reset_delay(ctx: &RequestContext<'_>) -> HandlerResult {
    if !ctx.view.queue.contains_key(&ctx.id) {
        let message = format!("Application {} not found in tasks queue.", ctx.id);
        return Err(ErrorResponse::not_found(message));
    }
    ctx.submit(RequestedChange::ResetDelay(ctx.id.clone()), |_| {
        response::empty(StatusCode::NO_CONTENT)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_unless_a_backoff_is_pending() {
        let now = Timestamp(1_000_000);
        for (until, left, is_overdue) in [
            (None, 0, true),
            (Some(1_005_000), 5, false),
            (Some(1_000_500), 0, false),
            (Some(1_000_000), 0, true),
            (Some(999_500), 0, true),
            (Some(990_000), 0, true),
        ] {
            let delay = DelayJson::new(until.map(Timestamp), now);
            let actual = (delay.time_left_seconds, delay.overdue);
            assert_eq!(actual, (left, is_overdue), "{until:?}");
        }
    }
}
