//! How long a framework takes to get to what it is told.
//!
//! One that has a hundred updates to read does not notice whether the next one comes 5 ms later, and everybody is
//! better off when it comes with others: each entry of the log and each offer costs the same, however much is in it.
//! A framework that acknowledges at once waits for the next word, and gets it at once.

use bytes::Bytes;
use core::time::Duration;

use tepui_model::time::Instant;

/// Who takes longer has other things to do than to wait for the next word. More than what is told later on
/// this account, or a framework would stay behind because it once was.
const BEHIND: Duration = Duration::from_millis(20);

/// How long a measurement counts, and how long an acknowledgement is waited for: many never come.
const MEMORY: Duration = Duration::from_millis(500);

/// Of one subscription: measured by one update after the other, from the step that decides to tell it. So a log that
/// is as slow makes everybody behind, and what is told then later by little.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lag {
    watched: Option<Watched>,
    // When one was last acknowledged, and how long that had taken; nothing when there was no more to read.
    last: Option<(Instant, Duration)>,
}

#[derive(Clone, Debug)]
struct Watched {
    uuid: Bytes,
    told: Instant,
    /// Another update was told since.
    is_followed: bool,
}

impl Lag {
    /// The framework is told of an update with this uuid.
    pub(crate) fn told(&mut self, uuid: &Bytes, now: Instant) {
        match &mut self.watched {
            Some(it) if is_fresh(it.told, now) => it.is_followed = true,
            watched => {
                *watched = Some(Watched {
                    uuid: uuid.clone(),
                    told: now,
                    is_followed: false,
                });
            }
        }
    }

    /// The framework acknowledges it.
    pub(crate) fn acknowledged(&mut self, uuid: &Bytes, now: Instant) {
        if let Some(it) = self.watched.take_if(|it| it.uuid == *uuid) {
            self.last = it.is_followed.then(|| (now, now.saturating_since(it.told)));
        }
    }

    /// Whether it has other things to do than to wait for the next word.
    pub(crate) fn is_behind(&self, now: Instant) -> bool {
        let took = self.last.filter(|it| is_fresh(it.0, now)).map(|it| it.1);
        let watched = self.watched.as_ref();
        let watched = watched.filter(|it| it.is_followed && is_fresh(it.told, now));
        let takes = watched.map(|it| now.saturating_since(it.told));
        took.max(takes).is_some_and(|it| it >= BEHIND)
    }
}

fn is_fresh(at: Instant, now: Instant) -> bool {
    now.saturating_since(at) < MEMORY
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
    fn who_acknowledges_at_once_is_not_behind() {
        let mut lag = Lag::default();
        for time in 0..100 {
            lag.told(&uuid(time), at(time.into()));
            assert!(!lag.is_behind(at(time.into())));
            lag.acknowledged(&uuid(time), at(u64::from(time) + 1));
        }
        assert!(!lag.is_behind(at(101)));
    }

    #[test]
    fn who_takes_long_is_behind_for_a_while() {
        let mut lag = Lag::default();
        lag.told(&uuid(1), at(0));
        lag.told(&uuid(2), at(1));
        assert!(!lag.is_behind(at(19)));
        assert!(lag.is_behind(at(20)), "it has not even said a word");
        lag.acknowledged(&uuid(1), at(30));
        assert!(lag.is_behind(at(31)));
        lag.told(&uuid(3), at(40));
        lag.acknowledged(&uuid(3), at(41));
        assert!(!lag.is_behind(at(41)), "it has caught up");
    }

    #[test]
    fn who_has_nothing_else_to_read_waits_for_the_next_word() {
        let mut lag = Lag::default();
        for number in 0..3 {
            let now = 50 * u64::from(number);
            lag.told(&uuid(number), at(now));
            assert!(!lag.is_behind(at(now + 49)));
            lag.acknowledged(&uuid(number), at(now + 49));
        }
    }

    #[test]
    fn who_never_acknowledges_is_waited_for_no_longer() {
        let mut lag = Lag::default();
        lag.told(&uuid(1), at(0));
        lag.told(&uuid(2), at(0));
        assert!(lag.is_behind(at(499)));
        assert!(!lag.is_behind(at(500)));
    }
}
