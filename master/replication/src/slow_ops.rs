//! Recent worst-case latencies, for the log line that gives the cause of a leader election.
//!
//! A spurious election is caused by a stall on the host, which is over by the time an operator
//! investigates. The Raft thread therefore keeps the worst latencies of the last few seconds.

use std::time::{Duration, Instant, SystemTime};

/// Minimum time for which a maximum is kept. It is kept at most twice as long.
const WINDOW: Duration = Duration::from_secs(5);

/// Smaller differences between the two clocks are noise from reading one slightly after the other.
const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_millis(20);

/// The maximum of the samples in the current and the previous window.
#[derive(Clone, Copy, Debug)]
struct WindowedMax {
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
            self.previous = if age >= 2 * WINDOW {
                Duration::ZERO
            } else {
                self.current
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

/// Tracks the worst recent timer delay, write latency and clock jump.
#[derive(Debug)]
pub(crate) struct SlowOps {
    // When the last message from a leader was processed, if any.
    last_leader_message: Option<Instant>,
    timer_delay: WindowedMax,
    write_latency: WindowedMax,
    clock_jump: WindowedMax,
    // The last paired reading of the monotonic clock and the wall clock.
    last_clock_reading: (Instant, SystemTime),
}

/// The measurements of [`SlowOps`] for the last few seconds, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlowOpsReport {
    /// Time since the last message from a leader, or `None` if there was none.
    pub(crate) leader_message_age_ms: Option<u128>,
    /// Longest delay of the Raft thread's timer.
    pub(crate) timer_delay_ms: u128,
    /// Longest log write, including one in progress.
    pub(crate) write_latency_ms: u128,
    /// Largest jump of the wall clock against the monotonic clock, caused by setting the clock or
    /// suspending the host.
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

    /// Records that a message from the leader was processed.
    pub(crate) fn record_leader_message(&mut self, now: Instant) {
        self.last_leader_message = Some(now);
    }

    /// Records a tick that fired `delay` late, and checks the clock readings for a jump.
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

    /// Records the latency of a completed log write, or the elapsed time of one in progress.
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
