//! Three distinct time types that must not be mixed.
//!
//! State machines never read a clock; the I/O shell passes the time in. [`Instant`] drives the
//! timers of one process. [`ClusterTime`] is replicated and advances only while the cluster has a
//! leader. [`WallTime`] is for display.

use crate::wire;
use core::{
    ops::{Add, Sub},
    time::Duration,
};

macro_rules! monotone {
    ($($(#[$doc:meta])* $name:ident;)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The earliest time.
            pub const ZERO: $name = $name(0);
            /// The latest representable time, which is never reached.
            pub const MAX: $name = $name(u64::MAX);

            /// Returns the nanoseconds since the origin.
            pub fn as_nanos(self) -> u64 {
                self.0
            }

            /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than `self`.
            pub fn saturating_since(self, earlier: $name) -> Duration {
                Duration::from_nanos(self.0.saturating_sub(earlier.0))
            }
        }

        impl Add<Duration> for $name {
            type Output = $name;

            /// Saturates at [`Self::MAX`], a deadline that never expires.
            fn add(self, by: Duration) -> $name {
                $name(self.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
            }
        }

        impl Sub<$name> for $name {
            type Output = Duration;

            fn sub(self, earlier: $name) -> Duration {
                self.saturating_since(earlier)
            }
        }

        impl Sub<Duration> for $name {
            type Output = $name;

            /// Saturates at [`Self::ZERO`].
            fn sub(self, by: Duration) -> $name {
                $name(self.0.saturating_sub(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
            }
        }
    )* };
}

monotone! {
    /// Nanoseconds on one process's monotonic clock. The I/O shell chooses the origin.
    Instant;
    /// Total nanoseconds during which the cluster has had a leader. Part of the replicated state.
    ClusterTime;
}

/// Seconds since the Unix epoch, for display and for Mesos timestamp fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
pub struct WallTime(pub f64);

impl WallTime {
    /// Returns the seconds since the epoch, as used in `timestamp` fields.
    pub fn as_secs(self) -> f64 {
        self.0
    }

    /// Returns the nanoseconds since the epoch. Saturates on overflow and returns zero for NaN.
    pub fn as_nanos(self) -> i64 {
        // A float-to-integer cast saturates and maps NaN to zero.
        (self.0 * 1e9) as i64
    }

    /// Creates a time from nanoseconds since the epoch.
    pub fn from_nanos(nanos: i64) -> WallTime {
        WallTime(nanos as f64 / 1e9)
    }

    /// Converts to the protobuf message.
    pub fn to_wire(self) -> wire::TimeInfo {
        wire::TimeInfo {
            nanoseconds: self.as_nanos(),
        }
    }

    /// Converts from the protobuf message.
    pub fn from_wire(time: &wire::TimeInfo) -> WallTime {
        WallTime::from_nanos(time.nanoseconds)
    }
}

/// Converts seconds to nanoseconds, which may be negative. Returns `None` if the result does not
/// fit in an `i64` (about 292 years), which Mesos calls unrepresentable.
pub fn nanos_from_secs(seconds: f64) -> Option<i64> {
    let nanos = seconds * 1e9;
    // 2^63 is exactly representable as `f64`, and the range check also rejects NaN.
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    (-LIMIT..LIMIT).contains(&nanos).then_some(nanos as i64)
}

/// Converts seconds to a duration. Returns `None` if negative or unrepresentable.
pub fn duration_from_secs(seconds: f64) -> Option<Duration> {
    nanos_from_secs(seconds).and_then(duration_from_nanos)
}

/// Converts nanoseconds to a duration. Returns `None` if negative.
pub fn duration_from_nanos(nanos: i64) -> Option<Duration> {
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

/// Converts a `DurationInfo` to a duration. Returns `None` if negative.
pub fn duration_from_wire(duration: &wire::DurationInfo) -> Option<Duration> {
    duration_from_nanos(duration.nanoseconds)
}

/// Converts a duration to a `DurationInfo`, saturating on overflow.
pub fn duration_to_wire(duration: Duration) -> wire::DurationInfo {
    wire::DurationInfo {
        nanoseconds: i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrepresentable_seconds_are_rejected() {
        assert_eq!(duration_from_secs(1.5), Some(Duration::from_millis(1500)));
        assert_eq!(nanos_from_secs(-1.0), Some(-1_000_000_000));
        assert_eq!(duration_from_secs(-1.0), None);
        for bad in [f64::NAN, f64::INFINITY, -f64::INFINITY, 1e300, 9.3e9] {
            assert_eq!(nanos_from_secs(bad), None, "{bad}");
        }
    }

    #[test]
    fn deadlines_saturate() {
        assert_eq!(Instant::MAX + Duration::from_secs(1), Instant::MAX);
        assert_eq!(Instant(5) + Duration::MAX, Instant::MAX);
        assert_eq!(Instant(5) - Instant(7), Duration::ZERO);
        assert_eq!(WallTime(f64::NAN).as_nanos(), 0);
    }
}
