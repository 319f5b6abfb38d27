//! What went slowly of late: for the line that says what began an election.
//!
//! An election without a fault has its reason in the machine, and that has passed when somebody
//! looks. So the raft thread remembers, for some seconds, the worst of what it saw.

use std::time::{Duration, Instant, SystemTime};

/// How long the worst is remembered, at least; at most twice as long.
const MEMORY: Duration = Duration::from_secs(5);

/// Two clocks that differ by less say nothing: one of them was read a little later.
const AGREE: Duration = Duration::from_millis(20);

/// The worst of a span that ends now.
#[derive(Clone, Copy, Debug)]
struct Worst {
    // Since then, and in the span before.
    since: Instant,
    now: Duration,
    before: Duration,
}

impl Worst {
    fn new(now: Instant) -> Worst {
        Worst {
            since: now,
            now: Duration::ZERO,
            before: Duration::ZERO,
        }
    }

    fn turn(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.since);
        if age >= MEMORY {
            self.before = match age >= 2 * MEMORY {
                true => Duration::ZERO,
                false => self.now,
            };
            self.now = Duration::ZERO;
            self.since = now;
        }
    }

    fn add(&mut self, now: Instant, sample: Duration) {
        self.turn(now);
        self.now = self.now.max(sample);
    }

    fn get(&mut self, now: Instant) -> Duration {
        self.turn(now);
        self.now.max(self.before)
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Strain {
    // When a message of a leader was taken last, if one ever was.
    heard: Option<Instant>,
    late: Worst,
    wrote: Worst,
    jumped: Worst,
    // Both clocks, when they were read together last.
    read: (Instant, SystemTime),
}

/// What [`Strain`] says of the last seconds, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// Since the last message of a leader; none ever came otherwise.
    pub(crate) heard: Option<u128>,
    /// How late this thread's own timers ran at worst.
    pub(crate) late: u128,
    /// The longest write of the log, the one under way included.
    pub(crate) wrote: u128,
    /// The most by which the wall clock left the steady one: set, or asleep.
    pub(crate) jumped: u128,
}

impl Strain {
    pub(crate) fn new(now: Instant, wall: SystemTime) -> Strain {
        Strain {
            heard: None,
            late: Worst::new(now),
            wrote: Worst::new(now),
            jumped: Worst::new(now),
            read: (now, wall),
        }
    }

    /// A message of the leader was taken.
    pub(crate) fn heard(&mut self, now: Instant) {
        self.heard = Some(now);
    }

    /// The thread's timer was to ring `late` ago, and the clocks show this.
    pub(crate) fn ticked(&mut self, now: Instant, wall: SystemTime, late: Duration) {
        self.late.add(now, late);
        let (before, wall_before) = std::mem::replace(&mut self.read, (now, wall));
        let steady = now.saturating_duration_since(before);
        let jumped = match wall.duration_since(wall_before) {
            Ok(passed) => passed.abs_diff(steady),
            Err(back) => back.duration() + steady,
        };
        if jumped >= AGREE {
            self.jumped.add(now, jumped);
        }
    }

    /// A write of the log took so long, or does by now.
    pub(crate) fn wrote(&mut self, now: Instant, took: Duration) {
        self.wrote.add(now, took);
    }

    pub(crate) fn report(&mut self, now: Instant) -> Report {
        let heard = self.heard.map(|it| now.saturating_duration_since(it));
        Report {
            heard: heard.map(|it| it.as_millis()),
            late: self.late.get(now).as_millis(),
            wrote: self.wrote.get(now).as_millis(),
            jumped: self.jumped.get(now).as_millis(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn the_worst_is_remembered_for_some_seconds() {
        let (began, wall) = (Instant::now(), SystemTime::UNIX_EPOCH);
        let mut strain = Strain::new(began, wall);
        strain.ticked(began + SECOND, wall + SECOND, 300 * MILLI);
        strain.ticked(began + 2 * SECOND, wall + 2 * SECOND, MILLI);
        strain.wrote(began + 2 * SECOND, 700 * MILLI);
        strain.heard(began + 2 * SECOND);
        let report = strain.report(began + 6 * SECOND);
        let expected = Report {
            heard: Some(4000),
            late: 300,
            wrote: 700,
            jumped: 0,
        };
        assert_eq!(report, expected);
        let report = strain.report(began + 60 * SECOND);
        assert_eq!((report.late, report.wrote), (0, 0));
    }

    #[test]
    fn clocks_that_part_are_noticed_whichever_way() {
        let (began, wall) = (Instant::now(), SystemTime::UNIX_EPOCH + 1000 * SECOND);
        for (shown, jumped) in [
            (wall + SECOND, 0),
            (wall + SECOND + 10 * MILLI, 0),
            (wall + 61 * SECOND, 60_000),
            (wall - 9 * SECOND, 10_000),
        ] {
            let mut strain = Strain::new(began, wall);
            strain.ticked(began + SECOND, shown, Duration::ZERO);
            assert_eq!(strain.report(began + SECOND).jumped, jumped);
        }
    }
}
