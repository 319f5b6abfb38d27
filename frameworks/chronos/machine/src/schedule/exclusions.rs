//! Days on which nothing is due: weekends, holidays, a pause.

use super::Invalid;
use imbl::OrdMap;
use jiff::civil::{Date, Weekday};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, sync::Arc};

/// So many belong to one calendar, and to all of a job's.
pub const MOST: usize = 1_000;

/// Days that several jobs share, by name.
pub type Calendars = OrdMap<Arc<str>, Arc<Days>>;

/// Excluded days, in the order in which they were given. A copy costs next to nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Days(Arc<Table>);

/// The same, ready for use: schedules ask about day after day.
#[derive(Debug, Default, PartialEq)]
struct Table {
    given: Vec<Day>,
    /// From Monday on.
    weekdays: [bool; 7],
    /// In order, as are the ranges.
    yearly: Vec<(i8, i8)>,
    /// First and last days, also of single dates. None has a day of another one.
    ranges: Vec<(Date, Date)>,
}

/// Some days.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Day {
    /// `SAT`
    Weekday(Weekday),
    /// `2026-12-25`
    Date(Date),
    /// `12-25`: month and day of each year.
    Yearly(i8, i8),
    /// `2026-12-24/2027-01-06`: both are among them.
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

impl Days {
    /// Reads `["SAT", "SUN", "12-25", "2026-12-24/2027-01-06"]`.
    ///
    /// # Errors
    /// A text that is no day, or more than [`MOST`] of them.
    pub fn read<T: AsRef<str>>(texts: &[T]) -> Result<Days, Invalid> {
        match texts.len() > MOST {
            true => Err(Invalid::TooManyDays),
            false => Days::stored(texts),
        }
    }

    /// Days that were taken once are read, however many are taken now.
    fn stored<T: AsRef<str>>(texts: &[T]) -> Result<Days, Invalid> {
        let days = texts.iter().map(|it| it.as_ref().parse());
        Ok(Days::new(days.collect::<Result<_, _>>()?))
    }

    fn new(given: Vec<Day>) -> Days {
        let mut table = Table::default();
        let mut ranges = Vec::new();
        for day in &given {
            match *day {
                Day::Weekday(day) => table.weekdays[place(day)] = true,
                Day::Yearly(month, day) => table.yearly.push((month, day)),
                Day::Date(date) => ranges.push((date, date)),
                Day::Range(first, last) => ranges.push((first, last)),
            }
        }
        table.yearly.sort_unstable();
        ranges.sort_unstable();
        for (first, last) in ranges {
            match table.ranges.last_mut() {
                Some((_, end)) if first <= *end => *end = last.max(*end),
                _ => table.ranges.push((first, last)),
            }
        }
        table.given = given;
        Days(Arc::new(table))
    }

    /// The first and the last day of the longest pause with this day in it, if it is excluded.
    pub fn pause(&self, date: Date) -> Option<(Date, Date)> {
        let Table {
            weekdays,
            yearly,
            ranges,
            ..
        } = &*self.0;
        let begun = ranges.partition_point(|(first, _)| *first <= date);
        let range = ranges[..begun].last().filter(|(_, last)| date <= *last);
        let is_yearly = || yearly.binary_search(&(date.month(), date.day())).is_ok();
        let is_off = || weekdays[place(date.weekday())] || is_yearly();
        range.copied().or_else(|| is_off().then_some((date, date)))
    }

    /// All days of some calendars.
    ///
    /// # Errors
    /// There is no calendar of a name, or together they have more than [`MOST`].
    pub(super) fn of(names: &[String], calendars: &Calendars) -> Result<Days, Invalid> {
        let find = |name: &String| {
            let found = calendars.get(name.as_str());
            found.ok_or_else(|| Invalid::Calendar(name.clone()))
        };
        if let [name] = names {
            return find(name).map(|it| Days::clone(it));
        }
        let mut days = Vec::new();
        for name in names {
            let calendar = &find(name)?.0.given;
            if days.len() + calendar.len() > MOST {
                return Err(Invalid::TooManyDays);
            }
            days.extend(calendar);
        }
        Ok(Days::new(days))
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.0.given.is_empty()
    }

    /// As they are written.
    pub fn texts(&self) -> impl Iterator<Item = String> {
        self.0.given.iter().map(Day::to_string)
    }
}

/// From 0 for Monday on.
fn place(day: Weekday) -> usize {
    day.to_monday_zero_offset().unsigned_abs().into()
}

impl FromStr for Day {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Day, Invalid> {
        let weekday = WEEKDAYS.iter().find(|it| it.0.eq_ignore_ascii_case(text));
        let date = |it: &str| it.parse::<Date>().ok().filter(|_| it.len() == 10);
        let day = if let Some((_, weekday)) = weekday {
            Some(Day::Weekday(*weekday))
        } else if let Some((first, last)) = text.split_once('/') {
            let range = date(first).zip(date(last)).filter(|it| it.0 <= it.1);
            range.map(|(first, last)| Day::Range(first, last))
        } else if text.len() == 5 {
            // Of a leap year: it has every day that some year has.
            let date = date(&format!("2000-{text}"));
            date.map(|it| Day::Yearly(it.month(), it.day()))
        } else {
            date(text).map(Day::Date)
        };
        day.ok_or_else(|| Invalid::Day(text.to_owned()))
    }
}

impl fmt::Display for Day {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Day::Weekday(weekday) => {
                let name = WEEKDAYS.iter().find(|it| it.1 == *weekday);
                to.write_str(name.map_or("", |it| it.0))
            }
            Day::Date(date) => write!(to, "{date}"),
            Day::Yearly(month, day) => write!(to, "{month:02}-{day:02}"),
            Day::Range(first, last) => write!(to, "{first}/{last}"),
        }
    }
}

impl TryFrom<Vec<String>> for Days {
    type Error = Invalid;

    fn try_from(texts: Vec<String>) -> Result<Days, Invalid> {
        Days::stored(&texts)
    }
}

impl From<Days> for Vec<String> {
    fn from(days: Days) -> Vec<String> {
        days.texts().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_written_as_they_are_read() {
        let texts = [
            "SAT",
            "2026-12-25",
            "02-29",
            "2026-12-24/2027-01-06",
            "2026-12-20/2026-12-24",
        ];
        let days = Days::read(&texts).unwrap();
        assert_eq!(days.texts().collect::<Vec<_>>(), texts);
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
                days.pause(date.parse().unwrap()).is_some(),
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
            assert!(Days::read(&[text]).is_err(), "{text}");
        }
        assert!(Days::read(&["SAT"; MOST]).is_ok());
        let many = ["SAT"; MOST + 1];
        assert!(Days::read(&many).is_err());
        let row = serde_json::to_string(&many[..]).unwrap();
        assert!(serde_json::from_str::<Days>(&row).is_ok());
    }
}
