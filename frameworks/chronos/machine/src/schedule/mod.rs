//! When a job is due.
//!
//! A [`Schedule`] is a repetition in ISO 8601 (`R5/2026-12-17T07:30:00Z/P1D`) or a cron text
//! (`30 7 * * MON-FRI`) in a zone, without some days and up to an end. It remembers up to where its due
//! times are behind it, so it can be asked at any time, after any pause, and by a clock that was set.
//!
//! ```text
//! now ──▶ turn ──▶ a due time to run for, and those that are skipped, with the reason
//! ```

mod clock_skew;
mod iso8601;
mod cron;
mod exclusions;
mod error;
mod misfire;
mod period;
mod repeating_interval;
mod stored;
mod zone;

pub use clock_skew::SKEW;
pub use exclusions::{Calendars, Days};
pub use error::Invalid;
pub use misfire::{Misfire, Policy, Reason, Skipped, Turn};
pub use zone::Zone;

use iso8601::Written;
use cron::Cron;
use jiff::{
    civil::{Date, DateTime, Time},
    tz::Offset,
};
use period::Period;
use repeating_interval::Repetition;
use std::{iter, time::Duration};
use tepui_driver_machine::Timestamp;

/// When a job runs by itself, and how far it has come.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    /// As a client wrote it.
    text: String,
    /// As a client wrote it; empty: the offset of the start counts.
    zone_name: String,
    zone: Zone,
    timing: Timing,
    /// Nothing is due after it.
    end: Option<Timestamp>,
    except: Days,
    /// Their days are excluded, too.
    calendars: Vec<String>,
    /// What these days are.
    closed: Days,
    /// Due times up to here are behind it.
    passed: Timestamp,
    /// How many runs there still are; `None`: no limit.
    left: Option<u64>,
    /// A run was started by it, or skipped.
    has_moved: bool,
}

/// What a search may still look at: excluded days, and due times, each of which is as much work as [`DUE`] days.
#[derive(Clone, Copy, Debug)]
pub struct Steps(u32);

/// To find a due time takes so much longer than to look at a day.
const DUE: u32 = 10;

impl Default for Steps {
    /// As many as anything takes.
    fn default() -> Steps {
        Steps(u32::MAX)
    }
}

impl Steps {
    /// As many as one answer may take: enough for a thousand runs with only leap days left to them.
    pub const MOMENT: Steps = Steps(2_000_000);

    /// The share of one of so many.
    #[must_use]
    pub fn among(self, count: usize) -> Steps {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        Steps(self.0 / count.max(1))
    }

    fn take(&mut self, count: u32) -> Option<()> {
        self.0 = self.0.checked_sub(count)?;
        Some(())
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Timing {
    Repetition(Repetition),
    Cron(Cron),
}

/// So many excluded days in a row are a mistake: thirteen years. A range counts as one. So are so many pauses.
const MOST_DAYS_OFF: u32 = 5_000;
/// So is what is left of a range that goes on for a century.
const LONGEST_PAUSE: Duration = Duration::from_secs(100 * 366 * 24 * 3_600);
/// A day that ends before time does, in each zone.
const LAST_DAY: Date = jiff::civil::date(9999, 12, 1);

impl Schedule {
    /// Reads a repetition or a cron text, as somebody sends it `now`.
    ///
    /// Of a start in the past only the last due time counts, which is due at once, as in Chronos. A start
    /// without a date is the next moment at which the clock shows it. `zone` is a name that
    /// [`Zone::named`] takes, or empty; the fields of a start are its wall clock, whatever offset is
    /// written behind them.
    ///
    /// # Errors
    /// What is wrong, and what would be right.
    pub fn read(text: &str, zone: &str, now: Timestamp) -> Result<Schedule, Invalid> {
        match text.strip_prefix('R') {
            Some(rest) => Schedule::repetition(text, rest, zone, now),
            None => Schedule::cron(text, zone, now),
        }
    }

    /// What Chronos makes of a job without a schedule: it runs once, now.
    pub fn once(now: Timestamp) -> Schedule {
        let zone = Zone::fixed(Offset::UTC);
        let repetition = Repetition {
            clock: zone.clock(now).unwrap_or_default(),
            first: now,
            period: Period {
                millis: 24 * 3_600_000,
                ..Period::default()
            },
        };
        let text = format!("R1/{now}/PT24H");
        Schedule::new(text, "", zone, repetition, Some(1), now)
    }

    /// One that starts nothing: the job runs when somebody starts it.
    pub fn by_hand(now: Timestamp) -> Schedule {
        Schedule {
            text: format!("R0/{now}/PT24H"),
            left: Some(0),
            ..Schedule::once(now)
        }
    }

    fn new(
        text: String,
        zone_name: &str,
        zone: Zone,
        repetition: Repetition,
        left: Option<u64>,
        now: Timestamp,
    ) -> Schedule {
        let next = repetition.until(now, &zone).unwrap_or(repetition.first);
        Schedule {
            text,
            zone_name: zone_name.to_owned(),
            zone,
            timing: Timing::Repetition(repetition),
            end: None,
            except: Days::default(),
            calendars: Vec::new(),
            closed: Days::default(),
            passed: before(next),
            left,
            has_moved: false,
        }
    }

    fn repetition(
        text: &str,
        rest: &str,
        zone_name: &str,
        now: Timestamp,
    ) -> Result<Schedule, Invalid> {
        let form = || Invalid::Form(text.to_owned());
        let (count, rest) = rest.split_once('/').ok_or_else(form)?;
        let (start, period) = rest.rsplit_once('/').ok_or_else(form)?;
        let period = Period::read(period)?;
        let left = match count {
            "" => None,
            count => Some(times(count).ok_or_else(|| Invalid::Count(format!("R{count}")))?),
        };
        let named = (!zone_name.is_empty()).then(|| Zone::named(zone_name));
        let (zone, clock, first) =
            self::start(start, named, now).ok_or_else(|| Invalid::Start(start.to_owned()))?;
        let repetition = Repetition {
            clock,
            first,
            period,
        };
        let text = text.to_owned();
        Ok(Schedule::new(text, zone_name, zone, repetition, left, now))
    }

    fn cron(text: &str, zone_name: &str, now: Timestamp) -> Result<Schedule, Invalid> {
        if !text.starts_with('@') && text.split_whitespace().count() < 5 {
            return Err(Invalid::Form(text.to_owned()));
        }
        let cron = Cron::read(text)?;
        let zone = match zone_name {
            "" => Zone::fixed(Offset::UTC),
            name => Zone::named(name),
        };
        Ok(Schedule {
            text: text.to_owned(),
            zone_name: zone_name.to_owned(),
            zone,
            timing: Timing::Cron(cron),
            end: None,
            except: Days::default(),
            calendars: Vec::new(),
            closed: Days::default(),
            passed: now,
            left: None,
            has_moved: false,
        })
    }

    /// Nothing is due on these days of its zone. They do not count as repetitions.
    ///
    /// # Errors
    /// No day is left.
    pub fn except(self, days: Days) -> Result<Schedule, Invalid> {
        self.without(|it| it.except = days)
    }

    /// The same for the days of some calendars, as they are now.
    ///
    /// # Errors
    /// There is no calendar of a name, or no day is left.
    pub fn closed_by(self, names: Vec<String>, calendars: &Calendars) -> Result<Schedule, Invalid> {
        let days = Days::of(&names, calendars)?;
        self.without(|it| (it.calendars, it.closed) = (names, days))
    }

    fn without(mut self, change: impl FnOnce(&mut Schedule)) -> Result<Schedule, Invalid> {
        let was_due = self.due().is_some();
        change(&mut self);
        match was_due && self.due().is_none() {
            true => Err(Invalid::NoDays),
            false => Ok(self),
        }
    }

    /// Nothing is due after this: a day (with all of it) or a moment, by the wall clock of its zone or
    /// with an offset.
    ///
    /// # Errors
    /// The text is neither.
    pub fn until(mut self, text: &str) -> Result<Schedule, Invalid> {
        let end = || {
            let Written { day, time, offset } = Written::read(text)?;
            let zone = offset.map_or_else(|| self.zone.clone(), Zone::fixed);
            match time {
                Some(time) => zone.moment(day?.to_datetime(time)),
                None => Some(zone.day(day?)?.1),
            }
        };
        self.end = Some(end().ok_or_else(|| Invalid::End(text.to_owned()))?);
        Ok(self)
    }

    /// This schedule in the place of an older one of the same job.
    ///
    /// When it only says again what the old one says, it goes on where that one is: a job that is read,
    /// changed and sent back neither runs again nor leaves anything out, and keeps the day of its first
    /// start.
    #[must_use]
    pub fn replacing(self, old: &Schedule) -> Schedule {
        match self.zone_name == old.zone_name && self.is_said_by(old) {
            true => Schedule {
                end: self.end,
                except: self.except,
                calendars: self.calendars,
                closed: self.closed,
                ..old.clone()
            },
            false => self,
        }
    }

    /// This schedule, which was given up for `present` some time ago, from now on. What was due meanwhile was not due
    /// by it, and the days of its calendars are those of today.
    ///
    /// # Errors
    /// As for [`Schedule::closed_by`].
    pub fn restored(
        &self,
        present: Option<&Schedule>,
        calendars: &Calendars,
        now: Timestamp,
    ) -> Result<Schedule, Invalid> {
        let restored =
            match present.filter(|it| self.zone_name == it.zone_name && self.is_said_by(it)) {
                Some(present) => self.clone().replacing(present),
                None => Schedule {
                    passed: self.passed.max(now),
                    ..self.clone()
                },
            };
        restored.closed_by(self.calendars.clone(), calendars)
    }

    fn is_said_by(&self, old: &Schedule) -> bool {
        if self.text == old.text() {
            return true;
        }
        let (Timing::Repetition(new), Timing::Repetition(known)) = (&self.timing, &old.timing)
        else {
            return false;
        };
        // Read before the last run and sent after it, or the text with which it began.
        let is_behind = match (self.left, old.left) {
            (None, None) => self.text == old.text || new.first <= old.passed,
            (Some(new_left), Some(left)) => new.first == old.passed && new_left == left + 1,
            _ => false,
        };
        is_behind
            && new.period == known.period
            && !self.text.contains("//")
            && known.until(new.first, &old.zone) == Some(new.first)
    }

    /// The next due time. It may have passed: then it waits for its [turn](Schedule::turn).
    pub fn due(&self) -> Option<Timestamp> {
        self.due_within(&mut Steps::default())
    }

    /// The same, unless it takes too long to find.
    pub fn due_within(&self, steps: &mut Steps) -> Option<Timestamp> {
        match self.left {
            Some(0) => None,
            _ => self.next_within(self.passed, steps),
        }
    }

    /// The first due time after any moment, however many runs are left.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        self.next_within(after, &mut Steps::default())
    }

    /// The same, unless it takes too long to find.
    pub fn next_within(&self, after: Timestamp, steps: &mut Steps) -> Option<Timestamp> {
        let mut after = after;
        for _ in 0..MOST_DAYS_OFF {
            steps.take(DUE)?;
            let next = self.timing.after(after, &self.zone)?;
            if self.end.is_some_and(|end| next > end) {
                return None;
            }
            match self.day_off(next, steps) {
                Some((_, last)) if last.since(next) > LONGEST_PAUSE => return None,
                Some((_, last)) => after = last.max(next),
                None => return Some(next),
            }
        }
        None
    }

    /// The last due time that is not after this moment, however many runs are left.
    fn last(&self, until: Timestamp) -> Option<Timestamp> {
        let mut until = self.end.map_or(until, |end| until.min(end));
        for _ in 0..MOST_DAYS_OFF {
            let last = self.timing.until(until, &self.zone)?;
            match self.day_off(last, &mut Steps::default()) {
                Some((first, _)) if last.since(first) > LONGEST_PAUSE => return None,
                Some((first, _)) => until = before(first.min(last)),
                None => return Some(last),
            }
        }
        None
    }

    /// The first and the last moment of all excluded days around this one, if its day is excluded. To look from day to
    /// day costs less than to look for what is due on each.
    fn day_off(&self, at: Timestamp, steps: &mut Steps) -> Option<(Timestamp, Timestamp)> {
        if !self.has_days_off() {
            return None;
        }
        let day = self.zone.clock(at)?.date();
        let (mut first, mut last) = self.pause(day)?;
        let mut left = MOST_DAYS_OFF;
        while let Some((_, end)) = last.tomorrow().ok().and_then(|it| self.pause(it)) {
            left -= 1;
            last = if left == 0 { LAST_DAY } else { end };
            if last >= LAST_DAY {
                break;
            }
        }
        while left > 0
            && let Some((start, _)) = first.yesterday().ok().and_then(|it| self.pause(it))
        {
            left -= 1;
            first = start;
        }
        // Whoever has none left does not go on from here.
        steps.0 = steps.0.saturating_sub(MOST_DAYS_OFF - left);
        let (start, _) = self.zone.day(first)?;
        let (_, end) = self.zone.day(last.min(LAST_DAY).max(day))?;
        Some((start, end))
    }

    /// The first and the last of the excluded days that were given together with this one, if it is among them.
    fn pause(&self, day: Date) -> Option<(Date, Date)> {
        let pauses = [self.except.pause(day), self.closed.pause(day)];
        let pauses = pauses.into_iter().flatten();
        pauses.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
    }

    fn has_days_off(&self) -> bool {
        !self.except.is_empty() || !self.closed.is_empty()
    }

    /// The runs that come, as far as is known `now`, and found in a moment. One that is due already comes now.
    pub fn coming(&self, now: Timestamp) -> impl Iterator<Item = Timestamp> {
        let mut steps = Steps::MOMENT;
        let first = self.due_within(&mut steps).map(|it| it.max(now));
        let left = self.left.and_then(|it| usize::try_from(it).ok());
        let next = move |last: &Timestamp| self.next_within(*last, &mut steps);
        iter::successors(first, next).take(left.unwrap_or(usize::MAX))
    }

    /// As clients read it: what was written, and once it has moved the next start with the runs that are
    /// left, as in Chronos.
    pub fn text(&self) -> String {
        let (Timing::Repetition(repetition), true) = (&self.timing, self.has_moved) else {
            return self.text.clone();
        };
        let next = repetition.after(self.passed, &self.zone);
        let start = self.zone.text(next.unwrap_or(self.passed));
        let left = self.left.map(|it| it.to_string()).unwrap_or_default();
        let period = self.text.rsplit('/').next().unwrap_or_default();
        format!("R{left}/{start}/{period}")
    }

    /// As a client wrote it, however far it has come since.
    pub fn written(&self) -> &str {
        &self.text
    }

    /// The zone as a client named it; empty when the start's offset counts.
    pub fn zone_name(&self) -> &str {
        &self.zone_name
    }

    /// The zone that counts.
    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    /// The moment from which a repetition is counted.
    pub fn start(&self) -> Option<Timestamp> {
        match &self.timing {
            Timing::Repetition(repetition) => Some(repetition.first),
            Timing::Cron(_) => None,
        }
    }

    /// The last moment at which something may be due, as clients read it.
    pub fn end(&self) -> Option<String> {
        self.end.map(|end| self.zone.text(end))
    }

    /// The days on which nothing is due, beside those of its calendars.
    pub fn days_off(&self) -> &Days {
        &self.except
    }

    /// The calendars on whose days nothing is due.
    pub fn calendars(&self) -> &[String] {
        &self.calendars
    }

    /// How many runs it still starts; `None`: no limit.
    pub fn left(&self) -> Option<u64> {
        self.left
    }
}

impl Timing {
    fn after(&self, after: Timestamp, zone: &Zone) -> Option<Timestamp> {
        match self {
            Timing::Repetition(repetition) => repetition.after(after, zone),
            Timing::Cron(cron) => cron.after(after, zone),
        }
    }

    fn until(&self, until: Timestamp, zone: &Zone) -> Option<Timestamp> {
        match self {
            Timing::Repetition(repetition) => repetition.until(until, zone),
            Timing::Cron(cron) => cron.until(until, zone),
        }
    }
}

/// The millisecond before.
fn before(at: Timestamp) -> Timestamp {
    Timestamp(at.0.saturating_sub(1))
}

/// How often, as Chronos counts: up to 2^63 - 1.
fn times(text: &str) -> Option<u64> {
    let is_number = text.bytes().all(|it| it.is_ascii_digit());
    u64::try_from(text.parse::<i64>().ok().filter(|_| is_number)?).ok()
}

/// The zone of a start, what its wall clock shows then, and the moment.
fn start(text: &str, named: Option<Zone>, now: Timestamp) -> Option<(Zone, DateTime, Timestamp)> {
    if text.is_empty() {
        let zone = named.unwrap_or_else(|| Zone::fixed(Offset::UTC));
        // Chronos' second, so that it is due at once.
        let first = Timestamp(now.0.saturating_sub(1_000));
        let clock = zone.clock(first)?;
        return Some((zone, clock, first));
    }
    let Written { day, time, offset } = Written::read(text)?;
    let zone = named.unwrap_or_else(|| Zone::fixed(offset.unwrap_or(Offset::UTC)));
    let time = time.unwrap_or(Time::midnight());
    let clock = match day {
        Some(day) => day.to_datetime(time),
        None => {
            let today = zone.clock(now)?.date();
            match zone.moment(today.to_datetime(time))? > now {
                true => today.to_datetime(time),
                false => today.tomorrow().ok()?.to_datetime(time),
            }
        }
    };
    let first = zone.moment_written(clock, offset)?;
    Some((zone, clock, first))
}
