//! Time as a scheduler is given it: for timers, and for people.

use std::{fmt, str::FromStr, time::Duration};
use tepui_model::time::Instant;

/// One moment by both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Of the process' monotone clock: what timers go by.
    pub monotonic: Instant,
    /// Of the calendar: what is stored and shown. It may jump, also back.
    pub wall: Timestamp,
}

/// Milliseconds since the Unix epoch, in UTC: the precision of Marathon's and Chronos' times.
///
/// Its text is `2026-12-17T17:28:48.518Z`, always with three decimals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// So much later; saturating.
    #[must_use]
    pub fn after(self, duration: Duration) -> Timestamp {
        let duration = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        Timestamp(self.0.saturating_add(duration))
    }

    /// The time since an earlier one; zero when that one is later.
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

/// A text that is no moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid timestamp '{0}': expected a format like 2026-12-17T17:28:48.518Z")]
pub struct InvalidTimestamp(pub String);

impl FromStr for Timestamp {
    type Err = InvalidTimestamp;

    /// With any offset, with or without a fraction; what is finer than a millisecond is cut off.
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
