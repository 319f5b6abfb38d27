//! What went slowly of late: for the line that says what began an election.
//!
//! An election without a fault has its reason in the machine, and that has passed when somebody
//! looks. So the raft thread remembers, for some seconds, the worst of what it saw.

use std::time::{Duration, Instant, SystemTime};

/// How long the worst is remembered, at least; at most twice as long.
const WINDOW: Duration = Duration::from_secs(5);

/// Two clocks that differ by less say nothing: one of them was read a little later.
const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_millis(20);

/// The worst of a span that ends now.
#[derive(Clone, Copy, Debug)]
struct WindowedMax {
    // Since then, and in the span before.
    window_start: Instant,
    current: Duration,
    previous: Duration,
}

impl WindowedMax {
    fn new(now: Instant) -> WindowedMax {
        WindowedMax {
            window_start: now,
            current: Duration::ZERO,
            previous: Duration::ZERO,
        }
    }

    fn rotate(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.window_start);
        if age >= WINDOW {
            self.previous = match age >= 2 * WINDOW {
                true => Duration::ZERO,
                false => self.current,
            };
            self.current = Duration::ZERO;
            self.window_start = now;
        }
    }

    fn add(&mut self, now: Instant, sample: Duration) {
        self.rotate(now);
        self.current = self.current.max(sample);
    }

    fn get(&mut self, now: Instant) -> Duration {
        self.rotate(now);
        self.current.max(self.previous)
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct SlowOps {
    // When a message of a leader was taken last, if one ever was.
    last_leader_message: Option<Instant>,
    timer_delay: WindowedMax,
    write_latency: WindowedMax,
    clock_jump: WindowedMax,
    // Both clocks, when they were read together last.
    last_clock_reading: (Instant, SystemTime),
}

/// What [`Strain`] says of the last seconds, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlowOpsReport {
    /// Since the last message of a leader; none ever came otherwise.
    pub(crate) leader_message_age_ms: Option<u128>,
    /// How late this thread's own timers ran at worst.
    pub(crate) timer_delay_ms: u128,
    /// The longest write of the log, the one under way included.
    pub(crate) write_latency_ms: u128,
    /// The most by which the wall clock left the steady one: set, or asleep.
    pub(crate) clock_jump_ms: u128,
}

impl SlowOps {
    pub(crate) fn new(now: Instant, wall: SystemTime) -> SlowOps {
        SlowOps {
            last_leader_message: None,
            timer_delay: WindowedMax::new(now),
            write_latency: WindowedMax::new(now),
            clock_jump: WindowedMax::new(now),
            last_clock_reading: (now, wall),
        }
    }

    /// A message of the leader was taken.
    pub(crate) fn record_leader_message(&mut self, now: Instant) {
        self.last_leader_message = Some(now);
    }

    /// The thread's timer was to ring `late` ago, and the clocks show this.
    pub(crate) fn record_tick(&mut self, now: Instant, wall: SystemTime, delay: Duration) {
        self.timer_delay.add(now, delay);
        let (before, wall_before) = std::mem::replace(&mut self.last_clock_reading, (now, wall));
        let monotonic_elapsed = now.saturating_duration_since(before);
        let jump = match wall.duration_since(wall_before) {
            Ok(wall_elapsed) => wall_elapsed.abs_diff(monotonic_elapsed),
            Err(backwards) => backwards.duration() + monotonic_elapsed,
        };
        if jump >= CLOCK_JUMP_THRESHOLD {
            self.clock_jump.add(now, jump);
        }
    }

    /// A write of the log took so long, or does by now.
    pub(crate) fn record_write(&mut self, now: Instant, latency: Duration) {
        self.write_latency.add(now, latency);
    }

    pub(crate) fn report(&mut self, now: Instant) -> SlowOpsReport {
        let age = self
            .last_leader_message
            .map(|it| now.saturating_duration_since(it));
        SlowOpsReport {
            leader_message_age_ms: age.map(|it| it.as_millis()),
            timer_delay_ms: self.timer_delay.get(now).as_millis(),
            write_latency_ms: self.write_latency.get(now).as_millis(),
            clock_jump_ms: self.clock_jump.get(now).as_millis(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn maximums_expire_after_the_window() {
        let (start, wall) = (Instant::now(), SystemTime::UNIX_EPOCH);
        let mut slow_ops = SlowOps::new(start, wall);
        slow_ops.record_tick(start + SECOND, wall + SECOND, 300 * MILLI);
        slow_ops.record_tick(start + 2 * SECOND, wall + 2 * SECOND, MILLI);
        slow_ops.record_write(start + 2 * SECOND, 700 * MILLI);
        slow_ops.record_leader_message(start + 2 * SECOND);
        let report = slow_ops.report(start + 6 * SECOND);
        let expected = SlowOpsReport {
            leader_message_age_ms: Some(4000),
            timer_delay_ms: 300,
            write_latency_ms: 700,
            clock_jump_ms: 0,
        };
        assert_eq!(report, expected);
        let report = slow_ops.report(start + 60 * SECOND);
        assert_eq!((report.timer_delay_ms, report.write_latency_ms), (0, 0));
    }

    #[test]
    fn clock_jumps_are_detected_in_both_directions() {
        let (start, wall) = (Instant::now(), SystemTime::UNIX_EPOCH + 1000 * SECOND);
        for (wall_now, jump) in [
            (wall + SECOND, 0),
            (wall + SECOND + 10 * MILLI, 0),
            (wall + 61 * SECOND, 60_000),
            (wall - 9 * SECOND, 10_000),
        ] {
            let mut slow_ops = SlowOps::new(start, wall);
            slow_ops.record_tick(start + SECOND, wall_now, Duration::ZERO);
            assert_eq!(slow_ops.report(start + SECOND).clock_jump_ms, jump);
        }
    }
}
