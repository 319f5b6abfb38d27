//! Whether the clock here is that of the masters.
//!
//! Who keeps a schedule goes by its own clock. One that is far from the leading master's is wrong, or that one is: somebody
//! should know before jobs run at the wrong time.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, SystemTime},
};
use tonic::metadata::MetadataMap;

/// Answers take a while, and clocks differ a little.
const FAR: Duration = Duration::from_secs(60);

/// Says once that they are far apart, and once that they are not any more.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    are_apart: AtomicBool,
}

impl Clocks {
    /// An answer of the leading master says what time it is there.
    pub fn compare(&self, answer: &MetadataMap) {
        let date = answer.get("date").and_then(|it| it.to_str().ok());
        let Some(there) = date.and_then(|it| httpdate::parse_http_date(it).ok()) else {
            return;
        };
        let (is_ahead, distance) = distance(SystemTime::now(), there);
        let are_apart = distance > FAR;
        if self.are_apart.swap(are_apart, Ordering::Relaxed) == are_apart {
            return;
        }
        let seconds = distance.as_secs();
        match (are_apart, is_ahead) {
            (true, true) => tracing::error!(
                seconds,
                "the clock of this machine is far ahead of the leading master's: one of them is wrong"
            ),
            (true, false) => tracing::error!(
                seconds,
                "the clock of this machine is far behind the leading master's: one of them is wrong"
            ),
            (false, _) => tracing::info!("the clocks here and at the leading master agree again"),
        }
    }
}

/// Whether it is later here, and by how much the clocks differ.
fn distance(here: SystemTime, there: SystemTime) -> (bool, Duration) {
    match here.duration_since(there) {
        Ok(ahead) => (true, ahead),
        Err(behind) => (false, behind.duration()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_that_are_far_apart_are_noticed_once() {
        let answer = |seconds: i64| {
            let now = SystemTime::now();
            let by = Duration::from_secs(seconds.unsigned_abs());
            let there = if seconds < 0 { now - by } else { now + by };
            let mut answer = MetadataMap::new();
            let date = httpdate::fmt_http_date(there);
            answer.insert("date", date.parse().expect("a date"));
            answer
        };
        let clocks = Clocks::default();
        for (seconds, are_apart) in [(0, false), (-3600, true), (3600, true), (20, false)] {
            clocks.compare(&answer(seconds));
            assert_eq!(clocks.are_apart.load(Ordering::Relaxed), are_apart);
        }
        clocks.compare(&MetadataMap::new());
        assert!(!clocks.are_apart.load(Ordering::Relaxed));
    }
}
