//! Moments as people write them in ISO 8601, with as much left out as Chronos lets them.

use super::zone::offset;
use jiff::{
    SignedDuration,
    civil::{Date, ISOWeekDate, Time, Weekday},
    tz::Offset,
};

/// A text like `2026-12-17T07:30:00+01:00`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Written {
    /// `2026-12-17`, `2026-12`, `2026`, `2026-351` or `2026-W51-4`.
    pub day: Option<Date>,
    /// `07:30:00.5`, `07:30`, `07`; also `07.5`, half past seven.
    pub time: Option<Time>,
    /// `Z`, `+01:00`, `+0100` or `+01`; only behind a time.
    pub offset: Option<Offset>,
}

impl Written {
    /// What a text means, if it is of this form, in letters of any case. A day or a time is there.
    pub fn read(text: &str) -> Option<Written> {
        let text = text.to_ascii_uppercase();
        let (day, rest) = match text.split_once('T') {
            Some((day, rest)) => (day, Some(rest)),
            None => (text.as_str(), None),
        };
        let day = match day.is_empty() {
            true => None,
            false => Some(date(day)?),
        };
        let rest = rest.unwrap_or_default();
        let (clock, distance) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
        let time = match clock.is_empty() {
            true => None,
            false => Some(time(clock)?),
        };
        let offset = match distance {
            "" => None,
            "Z" => Some(Offset::UTC),
            distance => Some(offset(distance).filter(|_| is_whole(distance))?),
        };
        let is_something = day.is_some() || time.is_some();
        is_something.then_some(Written { day, time, offset })
    }
}

/// Whether hours and minutes of an offset have two digits each, which names of zones need not have.
fn is_whole(offset: &str) -> bool {
    match offset.split_once(':') {
        Some((hours, minutes)) => (hours.len(), minutes.len()) == (3, 2),
        None => matches!(offset.len(), 3 | 5),
    }
}

fn date(text: &str) -> Option<Date> {
    let (year, rest) = match text.split_once('-') {
        Some((year, rest)) => (year, Some(rest)),
        None => (text, None),
    };
    if year.len() != 4 {
        return None;
    }
    let year = number(year)?;
    let Some(rest) = rest else {
        return Date::new(year, 1, 1).ok();
    };
    if let Some(week) = rest.strip_prefix('W') {
        let (week, day) = week.split_once('-').unwrap_or((week, "1"));
        let day = Weekday::from_monday_one_offset(small(day)?).ok()?;
        return Some(ISOWeekDate::new(year, small(week)?, day).ok()?.date());
    }
    match rest.split_once('-') {
        Some((month, day)) => Date::new(year, small(month)?, small(day)?).ok(),
        None if rest.len() == 3 => {
            let first = Date::new(year, 1, 1).ok()?;
            first.with().day_of_year(number(rest)?).build().ok()
        }
        None => Date::new(year, small(rest)?, 1).ok(),
    }
}

fn time(text: &str) -> Option<Time> {
    let (whole, fraction) = match text.split_once(['.', ',']) {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let mut units = [(24, 3_600_000), (60, 60_000), (60, 1_000)].into_iter();
    let (mut millis, mut last) = (0, 0);
    for part in whole.split(':') {
        let (limit, unit) = units.next()?;
        let part = i64::from(small(part)?);
        if part >= limit {
            return None;
        }
        millis += part * unit;
        last = unit;
    }
    if let Some(fraction) = fraction {
        millis += thousandths(fraction, last)?;
    }
    let midnight = Time::midnight();
    midnight
        .checked_add(SignedDuration::from_millis(millis))
        .ok()
}

/// How many thousandths a fraction of a unit of so many is: `5` of 1,000 is 500. Finer is cut off.
pub(super) fn thousandths(fraction: &str, unit: i64) -> Option<i64> {
    if fraction.is_empty() || !fraction.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let digits = &fraction[..fraction.len().min(9)];
    let value = digits.parse::<i64>().ok()?;
    let scale = 10_i64.pow(u32::try_from(digits.len()).ok()?);
    Some(value * unit / scale)
}

/// A number of one or two digits.
fn small(text: &str) -> Option<i8> {
    (text.len() <= 2).then_some(())?;
    i8::try_from(number(text)?).ok()
}

/// A number of digits alone.
fn number(text: &str) -> Option<i16> {
    let is_number = !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_left_out_is_as_in_chronos() {
        for (text, meaning) in [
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
            let read = Written::read(text).expect(text);
            let or = |it: Option<String>| it.unwrap_or("-".to_owned());
            let day = or(read.day.map(|it| it.to_string()));
            let time = or(read.time.map(|it| it.to_string()));
            let offset = or(read.offset.map(|it| it.to_string()));
            assert_eq!(format!("{day} {time} {offset}"), meaning, "{text}");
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
            assert_eq!(Written::read(text), None, "{text}");
        }
    }
}
