//! Detects clock skew between this host and the leading master.
//!
//! A scheduler runs jobs by its own clock. If that differs greatly from the leader's, one of the
//! two is wrong, and the operator should know before jobs run at the wrong time.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, SystemTime},
};
use tonic::metadata::MetadataMap;

/// Tolerated skew. It allows for response latency and ordinary drift.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// Logs once when the skew exceeds the limit, and once when it is back within it.
#[derive(Debug, Default)]
pub(super) struct ClockSkewMonitor {
    is_skewed: AtomicBool,
}

impl ClockSkewMonitor {
    /// Compares the local clock with the `date` header of a response from the leader.
    pub fn check(&self, metadata: &MetadataMap) {
        let date = metadata.get("date").and_then(|it| it.to_str().ok());
        let Some(master_time) = date.and_then(|it| httpdate::parse_http_date(it).ok()) else {
            return;
        };
        let (is_ahead, skew) = clock_offset(SystemTime::now(), master_time);
        let is_skewed = skew > MAX_CLOCK_SKEW;
        if self.is_skewed.swap(is_skewed, Ordering::Relaxed) == is_skewed {
            return;
        }
        let seconds = skew.as_secs();
        match (is_skewed, is_ahead) {
            (true, true) => tracing::error!(
                seconds,
                "clock skew: this host's clock is far ahead of the leading master's; check time \
                 synchronization on both hosts"
            ),
            (true, false) => tracing::error!(
                seconds,
                "clock skew: this host's clock is far behind the leading master's; check time \
                 synchronization on both hosts"
            ),
            (false, _) => {
                tracing::info!("this host's clock is in sync with the leading master's again")
            }
        }
    }
}

/// Returns whether the local clock is ahead, and the absolute difference.
fn clock_offset(local_time: SystemTime, master_time: SystemTime) -> (bool, Duration) {
    match local_time.duration_since(master_time) {
        Ok(ahead) => (true, ahead),
        Err(behind) => (false, behind.duration()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_detected_and_cleared() {
        let response = |seconds: i64| {
            let now = SystemTime::now();
            let offset = Duration::from_secs(seconds.unsigned_abs());
            let master_time = if seconds < 0 {
                now - offset
            } else {
                now + offset
            };
            let mut response = MetadataMap::new();
            let date = httpdate::fmt_http_date(master_time);
            response.insert(
                "date",
                date.parse().expect("an HTTP date is a valid header value"),
            );
            response
        };
        let monitor = ClockSkewMonitor::default();
        for (seconds, is_skewed) in [(0, false), (-3600, true), (3600, true), (20, false)] {
            monitor.check(&response(seconds));
            assert_eq!(monitor.is_skewed.load(Ordering::Relaxed), is_skewed);
        }
        monitor.check(&MetadataMap::new());
        assert!(!monitor.is_skewed.load(Ordering::Relaxed));
    }
}
