//! Parses ISO 8601 timestamps, allowing the same omissions as Chronos.

use super::zone::parse_offset;
use jiff::{
    SignedDuration,
    civil::{Date, ISOWeekDate, Time, Weekday},
    tz::Offset,
};

/// A timestamp such as `2026-12-17T07:30:00+01:00`, in which components may be omitted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct PartialDateTime {
    /// `2026-12-17`, `2026-12`, `2026`, `2026-351` or `2026-W51-4`.
    pub day: Option<Date>,
    /// `07:30:00.5`, `07:30`, `07`, or with a fractional hour `07.5` (07:30).
    pub time: Option<Time>,
    /// `Z`, `+01:00`, `+0100` or `+01`. Only valid after the `T` separator.
    pub offset: Option<Offset>,
}

impl PartialDateTime {
    /// Parses `text`, ignoring case. Returns `None` if it is malformed or has neither a date nor a
    /// time.
    pub fn parse(text: &str) -> Option<PartialDateTime> {
        let text = text.to_ascii_uppercase();
        let (day, rest) = match text.split_once('T') {
            Some((day, rest)) => (day, Some(rest)),
            None => (text.as_str(), None),
        };
        let day = if day.is_empty() {
            None
        } else {
            Some(parse_date(day)?)
        };
        let rest = rest.unwrap_or_default();
        let (time_text, offset_text) =
            rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
        let time = if time_text.is_empty() {
            None
        } else {
            Some(parse_time(time_text)?)
        };
        let offset = match offset_text {
            "" => None,
            "Z" => Some(Offset::UTC),
            offset_text => {
                Some(parse_offset(offset_text).filter(|_| has_two_digit_fields(offset_text))?)
            }
        };
        let has_date_or_time = day.is_some() || time.is_some();
        has_date_or_time.then_some(PartialDateTime { day, time, offset })
    }
}

/// Returns whether the hours and minutes of an offset have two digits each. Timestamps require
/// this; time zone names do not.
fn has_two_digit_fields(offset: &str) -> bool {
    match offset.split_once(':') {
        Some((hours, minutes)) => (hours.len(), minutes.len()) == (3, 2),
        None => matches!(offset.len(), 3 | 5),
    }
}

fn parse_date(text: &str) -> Option<Date> {
    let (year, rest) = match text.split_once('-') {
        Some((year, rest)) => (year, Some(rest)),
        None => (text, None),
    };
    if year.len() != 4 {
        return None;
    }
    let year = parse_digits(year)?;
    let Some(rest) = rest else {
        return Date::new(year, 1, 1).ok();
    };
    if let Some(week) = rest.strip_prefix('W') {
        let (week, day) = week.split_once('-').unwrap_or((week, "1"));
        let day = Weekday::from_monday_one_offset(parse_two_digits(day)?).ok()?;
        return Some(
            ISOWeekDate::new(year, parse_two_digits(week)?, day)
                .ok()?
                .date(),
        );
    }
    match rest.split_once('-') {
        Some((month, day)) => {
            Date::new(year, parse_two_digits(month)?, parse_two_digits(day)?).ok()
        }
        None if rest.len() == 3 => {
            let first = Date::new(year, 1, 1).ok()?;
            first.with().day_of_year(parse_digits(rest)?).build().ok()
        }
        None => Date::new(year, parse_two_digits(rest)?, 1).ok(),
    }
}

fn parse_time(text: &str) -> Option<Time> {
    let (whole, fraction) = match text.split_once(['.', ',']) {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let mut units = [(24, 3_600_000), (60, 60_000), (60, 1_000)].into_iter();
    let (mut millis, mut last_unit) = (0, 0);
    for part in whole.split(':') {
        let (limit, unit) = units.next()?;
        let part = i64::from(parse_two_digits(part)?);
        if part >= limit {
            return None;
        }
        millis += part * unit;
        last_unit = unit;
    }
    if let Some(fraction) = fraction {
        millis += parse_fraction(fraction, last_unit)?;
    }
    let midnight = Time::midnight();
    midnight
        .checked_add(SignedDuration::from_millis(millis))
        .ok()
}

/// Converts the decimal digits `fraction` of a unit of `unit` milliseconds to milliseconds,
/// truncating the rest. For example, `5` of 1,000 is 500.
pub(super) fn parse_fraction(fraction: &str, unit: i64) -> Option<i64> {
    if fraction.is_empty() || !fraction.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let digits = &fraction[..fraction.len().min(9)];
    let value = digits.parse::<i64>().ok()?;
    let scale = 10_i64.pow(u32::try_from(digits.len()).ok()?);
    Some(value * unit / scale)
}

/// Parses a number of one or two digits.
fn parse_two_digits(text: &str) -> Option<i8> {
    (text.len() <= 2).then_some(())?;
    i8::try_from(parse_digits(text)?).ok()
}

/// Parses a number that consists only of ASCII digits.
fn parse_digits(text: &str) -> Option<i16> {
    let is_number = !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_components_match_chronos() {
        for (text, expected) in [
            ("2040-01-01T00:00:00Z", "2040-01-01 00:00:00 +00"),
            (
                "2040-02-03T04:05:06.789+02:00",
                "2040-02-03 04:05:06.789 +02",
            ),
            ("2040-02-03T04:05-0330", "2040-02-03 04:05:00 -03:30"),
            ("2040-02-03t04:05z", "2040-02-03 04:05:00 +00"),
            ("2040-02-03T04.5", "2040-02-03 04:30:00 -"),
            ("2040-2-3T4:5", "2040-02-03 04:05:00 -"),
            ("2040", "2040-01-01 - -"),
            ("2040-03", "2040-03-01 - -"),
            ("2040-060", "2040-02-29 - -"),
            ("2040-W01-1", "2040-01-02 - -"),
            ("2040-W02", "2040-01-09 - -"),
            ("2040-w02t04+02", "2040-01-09 04:00:00 +02"),
            ("T05:50Z", "- 05:50:00 +00"),
        ] {
            let parsed = PartialDateTime::parse(text).expect(text);
            let or_dash = |it: Option<String>| it.unwrap_or("-".to_owned());
            let day = or_dash(parsed.day.map(|it| it.to_string()));
            let time = or_dash(parsed.time.map(|it| it.to_string()));
            let offset = or_dash(parsed.offset.map(|it| it.to_string()));
            assert_eq!(format!("{day} {time} {offset}"), expected, "{text}");
        }
        for text in [
            "",
            "T",
            "TZ",
            "now",
            "20400101T000000Z",
            "2040-02-30T00:00:00Z",
            "2041-366",
            "2040-01-01T24:00:00Z",
            "2040-01-01T00:60Z",
            "2040-01-01T00:00:00:00Z",
            "2040-01-01T00:00:00 02:00",
            "2040-01-01T00:00:00CET",
            "2040-01-01T00:00:00+2",
            "2040-01-01T00:00:00+2:00",
            "2040-01-01T00:00:00+200",
            "2040-01-01T00:00:00+02:0",
            "2040-01-01T00:00:00.Z",
            "2040-01-01T00:00:00Zé",
            "2040-01-01T00:00:00+é1",
            "2040-01-01T0é",
            "+2040-01-01",
        ] {
            assert_eq!(PartialDateTime::parse(text), None, "{text}");
        }
    }
}
