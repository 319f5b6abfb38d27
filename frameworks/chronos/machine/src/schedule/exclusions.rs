//! Excluded days, on which a job is not due: weekends, holidays or date ranges.

use super::ScheduleError;
use imbl::OrdMap;
use jiff::civil::{Date, Weekday};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, sync::Arc};

/// Maximum number of entries in one calendar, and in all calendars of a job together.
pub const MAX_EXCLUSIONS: usize = 1_000;

/// Named sets of excluded days that jobs share.
pub type Calendars = OrdMap<Arc<str>, Arc<ExcludedDays>>;

/// A list of excluded days in the order the client gave them. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct ExcludedDays(Arc<ExclusionIndex>);

/// The entries of [`ExcludedDays`], indexed for fast lookup because schedules check many
/// consecutive days.
#[derive(Debug, Default, PartialEq)]
struct ExclusionIndex {
    entries: Vec<Exclusion>,
    /// Indexed by weekday, starting with Monday.
    weekdays: [bool; 7],
    /// Sorted (month, day) pairs.
    yearly: Vec<(i8, i8)>,
    /// Sorted, non-overlapping (first, last) ranges. A single date is a range of one day.
    ranges: Vec<(Date, Date)>,
}

/// One entry of an exclusion list.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Exclusion {
    /// `SAT`
    Weekday(Weekday),
    /// `2026-12-25`
    Date(Date),
    /// `12-25`: this month and day in every year.
    Yearly(i8, i8),
    /// `2026-12-24/2027-01-06`: both ends are inclusive.
    Range(Date, Date),
}

const WEEKDAYS: [(&str, Weekday); 7] = [
    ("MON", Weekday::Monday),
    ("TUE", Weekday::Tuesday),
    ("WED", Weekday::Wednesday),
    ("THU", Weekday::Thursday),
    ("FRI", Weekday::Friday),
    ("SAT", Weekday::Saturday),
    ("SUN", Weekday::Sunday),
];

impl ExcludedDays {
    /// Parses entries such as `["SAT", "SUN", "12-25", "2026-12-24/2027-01-06"]`.
    ///
    /// # Errors
    /// An entry is invalid, or there are more than [`MAX_EXCLUSIONS`].
    pub fn parse<T: AsRef<str>>(texts: &[T]) -> Result<ExcludedDays, ScheduleError> {
        if texts.len() > MAX_EXCLUSIONS {
            Err(ScheduleError::TooManyDays)
        } else {
            ExcludedDays::parse_unlimited(texts)
        }
    }

    /// Parses without the entry limit, so that a stored list remains readable if the limit is
    /// lowered.
    fn parse_unlimited<T: AsRef<str>>(texts: &[T]) -> Result<ExcludedDays, ScheduleError> {
        let days = texts.iter().map(|it| it.as_ref().parse());
        Ok(ExcludedDays::new(days.collect::<Result<_, _>>()?))
    }

    fn new(entries: Vec<Exclusion>) -> ExcludedDays {
        let mut index = ExclusionIndex::default();
        let mut ranges = Vec::new();
        for day in &entries {
            match *day {
                Exclusion::Weekday(day) => index.weekdays[weekday_index(day)] = true,
                Exclusion::Yearly(month, day) => index.yearly.push((month, day)),
                Exclusion::Date(date) => ranges.push((date, date)),
                Exclusion::Range(first, last) => ranges.push((first, last)),
            }
        }
        index.yearly.sort_unstable();
        ranges.sort_unstable();
        for (first, last) in ranges {
            match index.ranges.last_mut() {
                Some((_, end)) if first <= *end => *end = last.max(*end),
                _ => index.ranges.push((first, last)),
            }
        }
        index.entries = entries;
        ExcludedDays(Arc::new(index))
    }

    /// Returns the first and last day of the longest excluded range that contains `date`, or `None`
    /// if `date` is not excluded.
    pub fn range_containing(&self, date: Date) -> Option<(Date, Date)> {
        let ExclusionIndex {
            weekdays,
            yearly,
            ranges,
            ..
        } = &*self.0;
        let started_count = ranges.partition_point(|(first, _)| *first <= date);
        let range = ranges[..started_count]
            .last()
            .filter(|(_, last)| date <= *last);
        let is_yearly = || yearly.binary_search(&(date.month(), date.day())).is_ok();
        let is_excluded = || weekdays[weekday_index(date.weekday())] || is_yearly();
        range
            .copied()
            .or_else(|| is_excluded().then_some((date, date)))
    }

    /// Returns the union of the named calendars.
    ///
    /// # Errors
    /// A calendar does not exist, or together they have more than [`MAX_EXCLUSIONS`] entries.
    pub(super) fn from_calendars(
        names: &[String],
        calendars: &Calendars,
    ) -> Result<ExcludedDays, ScheduleError> {
        let find = |name: &String| {
            let found = calendars.get(name.as_str());
            found.ok_or_else(|| ScheduleError::UnknownCalendar(name.clone()))
        };
        if let [name] = names {
            return find(name).map(|it| ExcludedDays::clone(it));
        }
        let mut days = Vec::new();
        for name in names {
            let calendar = &find(name)?.0.entries;
            if days.len() + calendar.len() > MAX_EXCLUSIONS {
                return Err(ScheduleError::TooManyDays);
            }
            days.extend(calendar);
        }
        Ok(ExcludedDays::new(days))
    }

    /// Returns whether no day is excluded.
    pub fn is_empty(&self) -> bool {
        self.0.entries.is_empty()
    }

    /// Returns the entries in their string form.
    pub fn to_strings(&self) -> impl Iterator<Item = String> {
        self.0.entries.iter().map(Exclusion::to_string)
    }
}

/// Returns 0 for Monday through 6 for Sunday.
fn weekday_index(day: Weekday) -> usize {
    day.to_monday_zero_offset().unsigned_abs().into()
}

impl FromStr for Exclusion {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Exclusion, ScheduleError> {
        let weekday = WEEKDAYS.iter().find(|it| it.0.eq_ignore_ascii_case(text));
        let date = |it: &str| it.parse::<Date>().ok().filter(|_| it.len() == 10);
        let day = if let Some((_, weekday)) = weekday {
            Some(Exclusion::Weekday(*weekday))
        } else if let Some((first, last)) = text.split_once('/') {
            let range = date(first).zip(date(last)).filter(|it| it.0 <= it.1);
            range.map(|(first, last)| Exclusion::Range(first, last))
        } else if text.len() == 5 {
            // Use a leap year so that `02-29` is valid.
            let date = date(&format!("2000-{text}"));
            date.map(|it| Exclusion::Yearly(it.month(), it.day()))
        } else {
            date(text).map(Exclusion::Date)
        };
        day.ok_or_else(|| ScheduleError::InvalidDay(text.to_owned()))
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exclusion::Weekday(weekday) => {
                let name = WEEKDAYS.iter().find(|it| it.1 == *weekday);
                f.write_str(name.map_or("", |it| it.0))
            }
            Exclusion::Date(date) => write!(f, "{date}"),
            Exclusion::Yearly(month, day) => write!(f, "{month:02}-{day:02}"),
            Exclusion::Range(first, last) => write!(f, "{first}/{last}"),
        }
    }
}

impl TryFrom<Vec<String>> for ExcludedDays {
    type Error = ScheduleError;

    fn try_from(texts: Vec<String>) -> Result<ExcludedDays, ScheduleError> {
        ExcludedDays::parse_unlimited(&texts)
    }
}

impl From<ExcludedDays> for Vec<String> {
    fn from(days: ExcludedDays) -> Vec<String> {
        days.to_strings().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusions_parse_match_and_round_trip() {
        let texts = [
            "SAT",
            "2026-12-25",
            "02-29",
            "2026-12-24/2027-01-06",
            "2026-12-20/2026-12-24",
        ];
        let days = ExcludedDays::parse(&texts).unwrap();
        assert_eq!(days.to_strings().collect::<Vec<_>>(), texts);
        for (date, is_excluded) in [
            ("2026-12-19", true),
            ("2026-12-18", false),
            ("2026-12-20", true),
            ("2026-12-24", true),
            ("2027-01-06", true),
            ("2027-01-07", false),
            ("2028-02-29", true),
        ] {
            assert_eq!(
                days.range_containing(date.parse().unwrap()).is_some(),
                is_excluded,
                "{date}"
            );
        }
        for text in [
            "",
            "SATURN",
            "25.12.",
            "13-01",
            "2026-02-29",
            "2027-01-06/2026-12-24",
        ] {
            assert!(ExcludedDays::parse(&[text]).is_err(), "{text}");
        }
        assert!(ExcludedDays::parse(&["SAT"; MAX_EXCLUSIONS]).is_ok());
        let too_many = ["SAT"; MAX_EXCLUSIONS + 1];
        assert!(ExcludedDays::parse(&too_many).is_err());
        let record = serde_json::to_string(&too_many[..]).unwrap();
        assert!(serde_json::from_str::<ExcludedDays>(&record).is_ok());
    }
}
