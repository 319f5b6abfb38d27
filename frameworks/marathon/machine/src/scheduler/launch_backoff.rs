//! Pauses after failures: each is longer than the one before.

use super::{Services, timers::Timer};
use crate::{PathId, definition::Backoff};
use std::time::Duration;
use tepui_driver_machine::{Moment, Timestamp};
use tepui_model::time::Instant;

/// The pause of one app. It is forgotten when its configuration changes, when somebody ends it, and when
/// nothing has failed for the longest time that a pause may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pause {
    /// How long it is.
    length: Duration,
    /// Until when nothing is launched.
    pub until: Instant,
    /// The same for people.
    pub until_wall: Timestamp,
    /// When an instance was last heard to run or to fail.
    touched: Instant,
}

impl Pause {
    /// Whether it is not forgotten yet.
    pub fn counts(&self, backoff: &Backoff, now: Instant) -> bool {
        now.saturating_since(self.touched) <= Duration::from_secs(backoff.max_seconds.into())
    }

    /// The pause after one more failure.
    fn after(before: Option<Pause>, backoff: &Backoff, now: Moment) -> Pause {
        let longest = Duration::from_secs(backoff.max_seconds.into());
        let recent = before.filter(|it| it.counts(backoff, now.at));
        let length = match recent {
            None => Duration::from_secs(backoff.seconds.into()),
            Some(before) => {
                let seconds = before.length.as_secs_f64() * backoff.factor;
                // More than any duration is more than the longest.
                Duration::try_from_secs_f64(seconds).unwrap_or(longest)
            }
        };
        let length = length.min(longest);
        Pause {
            length,
            until: now.at + length,
            until_wall: now.wall.after(length),
            touched: now.at,
        }
    }
}

impl Services {
    /// An instance of the present configuration has failed, or ended by itself.
    pub(super) fn pause(&mut self, id: &PathId) {
        let now = self.now;
        let Some(desk) = self.desks.get_mut(id) else {
            return;
        };
        let Some(app) = &desk.app else { return };
        let pause = Pause::after(desk.pause, &app.backoff, now);
        desk.pause = Some(pause);
        self.timers.set(pause.until, Timer::Pause(id.clone()));
    }

    /// An instance runs: failures long after this are new ones.
    pub(super) fn runs_well(&mut self, id: &PathId) {
        let now = self.now.at;
        if let Some(pause) = self.desks.get_mut(id).and_then(|it| it.pause.as_mut()) {
            pause.touched = now;
        }
    }

    /// The next instance is launched without a pause. Answers whether there was one that waits.
    pub(super) fn end_pause(&mut self, id: &PathId) -> bool {
        let Some(desk) = self.desks.get_mut(id) else {
            return false;
        };
        desk.pause = None;
        self.due.insert(id.clone());
        desk.roster.waiting() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit_and_are_forgotten() {
        let backoff = Backoff {
            seconds: 1,
            factor: 2.0,
            max_seconds: 5,
        };
        let mut now = Moment {
            at: Instant::ZERO,
            wall: Timestamp(0),
        };
        let mut pause = None;
        let mut lengths = Vec::new();
        for wait in [0, 1, 2, 4, 5, 6] {
            now.at = now.at + Duration::from_secs(wait);
            let next = Pause::after(pause, &backoff, now);
            lengths.push(next.until.saturating_since(now.at).as_secs());
            pause = Some(next);
        }
        assert_eq!(lengths, [1, 2, 4, 5, 5, 1]);
    }
}
