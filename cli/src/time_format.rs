//! Parses and formats times and durations, using the local time zone.

use jiff::{
    Timestamp,
    civil::{DateTime, Time},
    tz::TimeZone,
};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the current time in seconds since the epoch.
pub(crate) fn now() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0.0, |it| it.as_secs_f64())
}

/// Formats seconds since the epoch as local time, such as `2026-12-22 03:12:09 +01:00`.
pub(crate) fn format_local(at: f64) -> String {
    format_in_zone(at, TimeZone::system())
}

fn format_in_zone(at: f64, zone: TimeZone) -> String {
    match Timestamp::from_second(at as i64) {
        Ok(at) => at
            .to_zoned_datetime(zone)
            .strftime("%Y-%m-%d %H:%M:%S %:z")
            .to_string(),
        // The timestamp is out of range; print the raw number.
        Err(_) => at.to_string(),
    }
}

/// Parses a time into seconds since the epoch.
///
/// Accepts `2026-12-24T22:00:00Z`, `2026-12-24 22:00` (local time) or `22:00` (the first occurrence
/// at or after `now`).
///
/// # Errors
/// The input is not a valid time. The message lists the accepted formats.
pub(crate) fn parse_time(input: &str, now: f64) -> Result<f64, String> {
    parse_time_in_zone(input, now, &TimeZone::system())
}

/// Returns a scheduler's timestamp in whole seconds since the epoch, as [`parse_time`] would.
pub(crate) fn whole_seconds(at: tepui_framework_machine::Timestamp) -> f64 {
    (at.0 / 1000) as f64
}

fn parse_time_in_zone(input: &str, now: f64, zone: &TimeZone) -> Result<f64, String> {
    let input = input.trim();
    if let Ok(at) = input.parse::<Timestamp>() {
        return Ok(at.as_second() as f64);
    }
    let to_epoch_seconds = |at: DateTime| Some(zone.to_timestamp(at).ok()?.as_second() as f64);
    let is_time_of_day = input.len() <= "22:00:00".len();
    let at = match input.parse::<Time>() {
        Ok(time) if is_time_of_day => next_occurrence(time, now, zone, to_epoch_seconds),
        _ => input.parse::<DateTime>().ok().and_then(to_epoch_seconds),
    };
    at.ok_or_else(|| {
        format!(
            "{input:?} is not a valid time; expected a value such as 22:00, \"2026-12-24 22:00\" \
             or 2026-12-24T22:00:00Z"
        )
    })
}

/// Returns the first occurrence of the time of day `time` at or after `now`.
fn next_occurrence(
    time: Time,
    now: f64,
    zone: &TimeZone,
    to_epoch_seconds: impl Fn(DateTime) -> Option<f64>,
) -> Option<f64> {
    let today = zone
        .to_datetime(Timestamp::from_second(now as i64).ok()?)
        .date();
    let at = to_epoch_seconds(today.to_datetime(time)).filter(|it| *it >= now);
    at.or_else(|| to_epoch_seconds(today.tomorrow().ok()?.to_datetime(time)))
}

/// Parses a duration such as `90s`, `5m`, `2h`, `1d` or `1h30m`. The default unit is seconds.
///
/// # Errors
/// The input is not a valid duration. The message lists the accepted formats.
pub(crate) fn parse_duration(input: &str) -> Result<Duration, String> {
    let invalid = || {
        format!("{input:?} is not a valid duration; expected a value such as 90s, 5m, 2h or 1h30m")
    };
    let mut seconds = 0.0;
    let mut rest = input.trim();
    if rest.is_empty() {
        return Err(invalid());
    }
    while !rest.is_empty() {
        let end = rest.find(|it: char| !it.is_ascii_digit() && it != '.');
        let (number, tail) = rest.split_at(end.unwrap_or(rest.len()));
        let unit = tail
            .find(|it: char| it.is_ascii_digit())
            .unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit);
        let unit = match unit.trim() {
            "ms" => 0.001,
            "" | "s" | "sec" | "secs" => 1.0,
            "m" | "min" | "mins" => 60.0,
            "h" | "hrs" => 3_600.0,
            "d" | "days" => 86_400.0,
            _ => return Err(invalid()),
        };
        seconds += number.parse::<f64>().map_err(|_| invalid())? * unit;
        rest = tail;
    }
    Duration::try_from_secs_f64(seconds).map_err(|_| invalid())
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::tz::offset;

    #[test]
    fn formatted_times_include_utc_offset() {
        assert_eq!(
            format_in_zone(0.0, TimeZone::UTC),
            "1970-01-01 00:00:00 +00:00"
        );
        let east = TimeZone::fixed(offset(5));
        assert_eq!(
            format_in_zone(1_766_428_000.1, east),
            "2025-12-22 23:26:40 +05:00"
        );
    }

    #[test]
    fn parses_absolute_local_and_clock_times() {
        let (now, east) = (1_766_428_000.0, TimeZone::fixed(offset(1)));
        for (input, expected) in [
            ("2025-12-22T18:26:40Z", Some(0.0)),
            ("2025-12-22 19:27:40", Some(60.0)),
            ("2025-12-22T19:26", Some(-40.0)),
            ("19:27", Some(20.0)),
            // Already past today, so it means tomorrow.
            ("19:26", Some(86_360.0)),
            ("tomorrow", None),
            ("25:00", None),
        ] {
            let at = parse_time_in_zone(input, now, &east)
                .ok()
                .map(|it| it - now);
            assert_eq!(at, expected, "{input}");
        }
    }

    #[test]
    fn parses_durations_with_units() {
        for (input, expected) in [
            ("90", Some(90.0)),
            ("1.5s", Some(1.5)),
            ("1h30m", Some(5400.0)),
            ("2d", Some(172_800.0)),
            ("5mins", Some(300.0)),
            ("", None),
            ("m", None),
            ("5 weeks", None),
            ("-5", None),
        ] {
            let parsed = parse_duration(input).ok().map(|it| it.as_secs_f64());
            assert_eq!(parsed, expected, "{input:?}");
        }
    }
}
