//! The time that is passed to a scheduler: monotonic for timers, wall-clock for records and
//! display.

use std::{fmt, str::FromStr, time::Duration};
use tepui_model::time::Instant;

/// The current time on both the monotonic and the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The process's monotonic time, used for timers.
    pub monotonic: Instant,
    /// The wall-clock time, used in records and shown to users. It may jump, even backward.
    pub wall: Timestamp,
}

/// Milliseconds since the Unix epoch, in UTC. Marathon and Chronos use the same precision.
///
/// It is formatted as `2026-12-17T17:28:48.518Z`, always with three decimals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Returns this time plus `duration`, saturating on overflow.
    #[must_use]
    pub fn after(self, duration: Duration) -> Timestamp {
        let duration = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        Timestamp(self.0.saturating_add(duration))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = jiff::Timestamp::from_millisecond(self.0).unwrap_or(jiff::Timestamp::MAX);
        write!(f, "{time:.3}")
    }
}

/// A string that is not a valid timestamp.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid timestamp '{0}': expected a format like 2026-12-17T17:28:48.518Z")]
pub struct InvalidTimestamp(pub String);

impl FromStr for Timestamp {
    type Err = InvalidTimestamp;

    /// Parses a timestamp with any UTC offset and an optional fraction, which is truncated to
    /// milliseconds.
    fn from_str(text: &str) -> Result<Timestamp, InvalidTimestamp> {
        match text.parse::<jiff::Timestamp>() {
            Ok(time) => Ok(Timestamp(time.as_millisecond())),
            Err(_) => Err(InvalidTimestamp(text.to_owned())),
        }
    }
}

impl serde::Serialize for Timestamp {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Timestamp {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_like_marathon() {
        for (text, expected) in [
            ("2026-12-17T17:28:48.518Z", "2026-12-17T17:28:48.518Z"),
            ("2026-12-17T17:28:48Z", "2026-12-17T17:28:48.000Z"),
            ("2026-12-17T18:28:48.5189+01:00", "2026-12-17T17:28:48.518Z"),
        ] {
            assert_eq!(text.parse::<Timestamp>().unwrap().to_string(), expected);
        }
        assert!("yesterday".parse::<Timestamp>().is_err());
    }
}
