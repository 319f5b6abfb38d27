//! The time for retention periods. It follows a jump of the wall clock only once that has lasted, so
//! that a clock which is wrong for a moment deletes nothing.

use super::system;
use parking_lot::Mutex;
use std::{sync::LazyLock, time::Instant};

/// A change of the clock by more seconds than this is a jump.
const MAX_STEP: f64 = 60.0;
/// A jump is believed after this many seconds.
const SETTLING_TIME: f64 = 600.0;

/// Returns the earlier of the wall clock and the settled one, for judging what has expired.
pub fn earliest_now() -> f64 {
    let (wall, settled) = read();
    wall.min(settled)
}

/// Returns the later of the two, for the start of a retention period.
pub fn latest_now() -> f64 {
    let (wall, settled) = read();
    wall.max(settled)
}

fn read() -> (f64, f64) {
    static CLOCK: LazyLock<(Instant, Mutex<SettledClock>)> =
        LazyLock::new(|| (Instant::now(), Mutex::new(SettledClock::new(system::now()))));
    let (started, clock) = &*CLOCK;
    let (wall, elapsed) = (system::now(), started.elapsed().as_secs_f64());
    (wall, clock.lock().read(wall, elapsed))
}

/// All times are in seconds.
struct SettledClock {
    /// The wall time at which no time had elapsed.
    origin: f64,
    /// The elapsed time at the first of the latest readings that disagree.
    disagrees_since: Option<f64>,
}

impl SettledClock {
    fn new(origin: f64) -> SettledClock {
        SettledClock {
            origin,
            disagrees_since: None,
        }
    }

    fn read(&mut self, wall: f64, elapsed: f64) -> f64 {
        let origin = wall - elapsed;
        if (origin - self.origin).abs() <= MAX_STEP
            || elapsed - *self.disagrees_since.get_or_insert(elapsed) >= SETTLING_TIME
        {
            *self = SettledClock::new(origin);
        }
        self.origin + elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_jump_is_followed() {
        let mut clock = SettledClock::new(5000.0);
        for (wall, elapsed, expected) in [
            (5011.0, 10.0, 5011.0),
            (90_020.0, 20.0, 5021.0),
            (5031.0, 30.0, 5031.0),
            (1700.0, 700.0, 5701.0),
            (2300.0, 1300.0, 2300.0),
        ] {
            assert_eq!(clock.read(wall, elapsed), expected);
        }
    }
}
