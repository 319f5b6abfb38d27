//! ISO 8601 periods, made of calendar units (months, days) and elapsed time.

use super::{ScheduleError, iso8601::parse_fraction};

/// The interval between two repetitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Period {
    /// Calendar months. A year counts as 12.
    pub months: i64,
    /// Calendar days, which have 23 or 25 hours at a daylight saving transition. A week counts as
    /// 7.
    pub days: i64,
    /// Elapsed milliseconds, unaffected by daylight saving.
    pub millis: i64,
}

const DAY_MILLIS: i64 = 24 * 3_600_000;

impl Period {
    /// Parses a period such as `P1D`, `PT1H30M` or `P1Y2M3W4DT5H6M7.5S`. A bare `P` is a zero
    /// period, as in Chronos.
    ///
    /// # Errors
    /// The period is malformed, or mixes positive and negative amounts.
    pub fn parse(text: &str) -> Result<Period, ScheduleError> {
        let invalid = |hint| ScheduleError::InvalidPeriod {
            text: text.to_owned(),
            hint,
        };
        let period = Period::parse_components(text).ok_or_else(|| {
            let lacks_time_designator = text.ends_with(['H', 'S']) && !text.contains('T');
            invalid(if lacks_time_designator {
                "; hours, minutes and seconds must follow a T"
            } else {
                ""
            })
        })?;
        let parts = [period.months, period.days, period.millis];
        if parts.iter().any(|it| *it < 0) && parts.iter().any(|it| *it > 0) {
            Err(invalid("; positive and negative amounts cannot be mixed"))
        } else {
            Ok(period)
        }
    }

    fn parse_components(text: &str) -> Option<Period> {
        let text = text.strip_prefix('P')?;
        let (date, time) = match text.split_once(['T', 't']) {
            Some((_, "")) => return None,
            Some(parts) => parts,
            None => (text, ""),
        };
        let [years, months, weeks, days] = parse_amounts(date, ['Y', 'M', 'W', 'D'])?;
        let [hours, minutes, millis] = parse_amounts(time, ['H', 'M', 'S'])?;
        Some(Period {
            months: years * 12 + months,
            days: weeks * 7 + days,
            millis: hours * 3_600_000 + minutes * 60_000 + millis,
        })
    }

    /// Returns whether the period is greater than zero.
    pub fn is_positive(self) -> bool {
        self.months > 0 || self.days > 0 || self.millis > 0
    }

    /// Returns whether the period has no calendar units, so that its length is the same on any date
    /// and in any time zone.
    pub fn is_fixed_length(self) -> bool {
        self.months == 0 && self.days == 0
    }

    /// Returns the shortest and longest possible length in milliseconds, ignoring time zone
    /// transitions.
    pub fn length_range(self) -> (i64, i64) {
        let rest = self
            .days
            .saturating_mul(DAY_MILLIS)
            .saturating_add(self.millis);
        let with_months = |days| {
            self.months
                .saturating_mul(days * DAY_MILLIS)
                .saturating_add(rest)
        };
        (with_months(28), with_months(31))
    }
}

/// Parses numbers followed by their units. Units must appear in the order of `units`, each at most
/// once. The amount for `S` is returned in milliseconds.
fn parse_amounts<const N: usize>(mut text: &str, units: [char; N]) -> Option<[i64; N]> {
    let mut amounts = [0; N];
    let mut next = 0;
    while !text.is_empty() {
        let at = text.find(|it: char| it.is_ascii_alphabetic())?;
        let (amount, rest) = text.split_at(at);
        let unit = rest.chars().next()?.to_ascii_uppercase();
        let index = next + units[next..].iter().position(|it| *it == unit)?;
        amounts[index] = match unit {
            'S' => parse_seconds_as_millis(amount)?,
            _ => parse_integer(amount)?,
        };
        next = index + 1;
        text = &rest[1..];
    }
    Some(amounts)
}

fn parse_integer(text: &str) -> Option<i64> {
    text.parse::<i32>().ok().map(i64::from)
}

fn parse_seconds_as_millis(text: &str) -> Option<i64> {
    let Some((seconds, fraction)) = text.split_once(['.', ',']) else {
        return Some(parse_integer(text)? * 1_000);
    };
    let fraction = parse_fraction(fraction, 1_000)?;
    let sign = if seconds.starts_with('-') { -1 } else { 1 };
    Some(parse_integer(seconds)? * 1_000 + sign * fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_parse_as_in_chronos() {
        for (text, months, days, millis) in [
            ("P", 0, 0, 0),
            ("P1Y2M3W4DT5H6M7.5S", 14, 25, 18_367_500),
            ("P1M", 1, 0, 0),
            ("PT1M", 0, 0, 60_000),
            ("PT24H", 0, 0, 86_400_000),
            ("PT0S", 0, 0, 0),
            ("PT0.5S", 0, 0, 500),
            ("PT-0.5S", 0, 0, -500),
            ("P-1D", 0, -1, 0),
            ("P1d", 0, 1, 0),
        ] {
            let period = Period {
                months,
                days,
                millis,
            };
            assert_eq!(Period::parse(text), Ok(period), "{text}");
            let is_positive = months > 0 || days > 0 || millis > 0;
            assert_eq!(period.is_positive(), is_positive, "{text}");
        }
        for text in [
            "",
            "P1",
            "1D",
            "P1H",
            "PT",
            "P1DT",
            "P1.5D",
            "PT1.5M",
            "P1D1M",
            "P1D2D",
            "P1D ",
            "PT99999999999S",
            "PDT1H",
            "P1DT-1H",
            "PT1é",
            "P1X",
        ] {
            assert!(Period::parse(text).is_err(), "{text}");
        }
        let message = Period::parse("P1H").unwrap_err().to_string();
        assert!(message.contains("must follow a T"), "{message}");
    }
}
