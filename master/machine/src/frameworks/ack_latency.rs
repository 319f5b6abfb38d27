//! Measures how long a framework takes to acknowledge status updates.
//!
//! A framework with a backlog of a hundred updates does not notice 5 ms of extra delay, so its
//! updates are batched by group commit: a log entry and an offer have a fixed cost, whatever their
//! size. A framework that acknowledges promptly is waiting for the next event and gets it without
//! delay.

use bytes::Bytes;
use core::time::Duration;

use tepui_model::time::Instant;

/// Latency from which a framework counts as lagging. It must exceed the delay added to a lagging
/// framework's updates, or that delay alone would keep the framework lagging.
const LAG_THRESHOLD: Duration = Duration::from_millis(20);

/// How long a measurement stays valid, and how long to wait for an acknowledgement; many never
/// arrive.
const SAMPLE_TTL: Duration = Duration::from_millis(500);

/// Acknowledgement latency of one subscription. One update at a time is timed, from the step that
/// emits it. If commits are as slow as the threshold, every framework counts as lagging, but the
/// added delay is then negligible.
#[derive(Clone, Debug, Default)]
pub(crate) struct AckLatency {
    pending: Option<PendingSample>,
    // Time and latency of the last timed acknowledgement; `None` if the framework had no backlog.
    last_sample: Option<(Instant, Duration)>,
}

#[derive(Clone, Debug)]
struct PendingSample {
    uuid: Bytes,
    sent_at: Instant,
    /// Whether another update has been sent since.
    has_later_update: bool,
}

impl AckLatency {
    /// Records that an update with this UUID was sent to the framework.
    pub(crate) fn record_sent(&mut self, uuid: &Bytes, now: Instant) {
        match &mut self.pending {
            Some(sample) if is_fresh(sample.sent_at, now) => sample.has_later_update = true,
            pending => {
                *pending = Some(PendingSample {
                    uuid: uuid.clone(),
                    sent_at: now,
                    has_later_update: false,
                });
            }
        }
    }

    /// Records that the framework acknowledged the update with this UUID.
    pub(crate) fn record_acknowledged(&mut self, uuid: &Bytes, now: Instant) {
        if let Some(sample) = self.pending.take_if(|it| it.uuid == *uuid) {
            self.last_sample = sample
                .has_later_update
                .then(|| (now, now.saturating_since(sample.sent_at)));
        }
    }

    /// Returns whether the framework has a backlog of updates, and so is not waiting for the next
    /// one.
    pub(crate) fn is_lagging(&self, now: Instant) -> bool {
        let last_latency = self
            .last_sample
            .filter(|it| is_fresh(it.0, now))
            .map(|it| it.1);
        let pending = self.pending.as_ref();
        let pending = pending.filter(|it| it.has_later_update && is_fresh(it.sent_at, now));
        let pending_latency = pending.map(|it| now.saturating_since(it.sent_at));
        last_latency
            .max(pending_latency)
            .is_some_and(|it| it >= LAG_THRESHOLD)
    }
}

fn is_fresh(at: Instant, now: Instant) -> bool {
    now.saturating_since(at) < SAMPLE_TTL
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uuid(number: u8) -> Bytes {
        vec![number; 16].into()
    }

    fn at(milliseconds: u64) -> Instant {
        Instant(0) + Duration::from_millis(milliseconds)
    }

    #[test]
    fn prompt_acknowledgements_are_not_lagging() {
        let mut latency = AckLatency::default();
        for time in 0..100 {
            latency.record_sent(&uuid(time), at(time.into()));
            assert!(!latency.is_lagging(at(time.into())));
            latency.record_acknowledged(&uuid(time), at(u64::from(time) + 1));
        }
        assert!(!latency.is_lagging(at(101)));
    }

    #[test]
    fn slow_acknowledgement_is_lagging_until_caught_up() {
        let mut latency = AckLatency::default();
        latency.record_sent(&uuid(1), at(0));
        latency.record_sent(&uuid(2), at(1));
        assert!(!latency.is_lagging(at(19)));
        assert!(
            latency.is_lagging(at(20)),
            "lagging even before the first acknowledgement"
        );
        latency.record_acknowledged(&uuid(1), at(30));
        assert!(latency.is_lagging(at(31)));
        latency.record_sent(&uuid(3), at(40));
        latency.record_acknowledged(&uuid(3), at(41));
        assert!(!latency.is_lagging(at(41)), "the framework has caught up");
    }

    #[test]
    fn slow_framework_without_backlog_is_not_lagging() {
        let mut latency = AckLatency::default();
        for number in 0..3 {
            let now = 50 * u64::from(number);
            latency.record_sent(&uuid(number), at(now));
            assert!(!latency.is_lagging(at(now + 49)));
            latency.record_acknowledged(&uuid(number), at(now + 49));
        }
    }

    #[test]
    fn unacknowledged_sample_expires() {
        let mut latency = AckLatency::default();
        latency.record_sent(&uuid(1), at(0));
        latency.record_sent(&uuid(2), at(0));
        assert!(latency.is_lagging(at(499)));
        assert!(!latency.is_lagging(at(500)));
    }
}
