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
mod cron;
mod error;
mod exclusions;
mod iso8601;
mod misfire;
mod period;
mod repeating_interval;
mod stored;
mod zone;

pub use clock_skew::MAX_CLOCK_SKEW;
pub use error::ScheduleError;
pub use exclusions::{Calendars, ExcludedDays};
pub use misfire::{DueTimeOutcome, MisfireConfig, MisfirePolicy, MisfireReason, SkippedDueTimes};
pub use zone::ScheduleZone;

use cron::CronExpression;
use iso8601::PartialDateTime;
use jiff::{
    civil::{Date, DateTime, Time},
    tz::Offset,
};
use period::Period;
use repeating_interval::RepeatingInterval;
use std::{iter, time::Duration};
use tepui_driver_machine::Timestamp;

/// When a job runs by itself, and how far it has come.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    /// As a client wrote it.
    expression: String,
    /// As a client wrote it; empty: the offset of the start counts.
    zone_name: String,
    zone: ScheduleZone,
    recurrence: Recurrence,
    /// Nothing is due after it.
    end_time: Option<Timestamp>,
    excluded_days: ExcludedDays,
    /// Their days are excluded, too.
    calendars: Vec<String>,
    /// What these days are.
    calendar_days: ExcludedDays,
    /// Due times up to here are behind it.
    consumed_until: Timestamp,
    /// How many runs there still are; `None`: no limit.
    remaining_runs: Option<u64>,
    /// A run was started by it, or skipped.
    has_advanced: bool,
}

/// What a search may still look at: excluded days, and due times, each of which is as much work as [`DUE`] days.
#[derive(Clone, Copy, Debug)]
pub struct SearchBudget(u32);

/// To find a due time takes so much longer than to look at a day.
const DUE_TIME_COST: u32 = 10;

impl Default for SearchBudget {
    /// As many as anything takes.
    fn default() -> SearchBudget {
        SearchBudget(u32::MAX)
    }
}

impl SearchBudget {
    /// As many as one answer may take: enough for a thousand runs with only leap days left to them.
    pub const PER_REQUEST: SearchBudget = SearchBudget(2_000_000);

    /// The share of one of so many.
    #[must_use]
    pub fn split_among(self, count: usize) -> SearchBudget {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        SearchBudget(self.0 / count.max(1))
    }

    fn spend(&mut self, count: u32) -> Option<()> {
        self.0 = self.0.checked_sub(count)?;
        Some(())
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Recurrence {
    Repetition(RepeatingInterval),
    Cron(CronExpression),
}

/// So many excluded days in a row are a mistake: thirteen years. A range counts as one. So are so many pauses.
const MAX_EXCLUSION_STEPS: u32 = 5_000;
/// So is what is left of a range that goes on for a century.
const MAX_EXCLUSION_LENGTH: Duration = Duration::from_secs(100 * 366 * 24 * 3_600);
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
    pub fn parse(text: &str, zone: &str, now: Timestamp) -> Result<Schedule, ScheduleError> {
        match text.strip_prefix('R') {
            Some(rest) => Schedule::parse_repetition(text, rest, zone, now),
            None => Schedule::parse_cron(text, zone, now),
        }
    }

    /// What Chronos makes of a job without a schedule: it runs once, now.
    pub fn once(now: Timestamp) -> Schedule {
        let zone = ScheduleZone::fixed(Offset::UTC);
        let repetition = RepeatingInterval {
            first_wall_time: zone.wall_time(now).unwrap_or_default(),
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
    pub fn manual_only(now: Timestamp) -> Schedule {
        Schedule {
            expression: format!("R0/{now}/PT24H"),
            remaining_runs: Some(0),
            ..Schedule::once(now)
        }
    }

    fn new(
        expression: String,
        zone_name: &str,
        zone: ScheduleZone,
        repetition: RepeatingInterval,
        remaining_runs: Option<u64>,
        now: Timestamp,
    ) -> Schedule {
        let next = repetition
            .last_at_or_before(now, &zone)
            .unwrap_or(repetition.first);
        Schedule {
            expression,
            zone_name: zone_name.to_owned(),
            zone,
            recurrence: Recurrence::Repetition(repetition),
            end_time: None,
            excluded_days: ExcludedDays::default(),
            calendars: Vec::new(),
            calendar_days: ExcludedDays::default(),
            consumed_until: millisecond_before(next),
            remaining_runs,
            has_advanced: false,
        }
    }

    fn parse_repetition(
        text: &str,
        rest: &str,
        zone_name: &str,
        now: Timestamp,
    ) -> Result<Schedule, ScheduleError> {
        let format_error = || ScheduleError::UnknownFormat(text.to_owned());
        let (count, rest) = rest.split_once('/').ok_or_else(format_error)?;
        let (start, period) = rest.rsplit_once('/').ok_or_else(format_error)?;
        let period = Period::parse(period)?;
        let remaining_runs = match count {
            "" => None,
            count => Some(
                parse_repeat_count(count)
                    .ok_or_else(|| ScheduleError::InvalidCount(format!("R{count}")))?,
            ),
        };
        let named_zone = (!zone_name.is_empty()).then(|| ScheduleZone::from_name(zone_name));
        let (zone, wall_time, first) = self::parse_start(start, named_zone, now)
            .ok_or_else(|| ScheduleError::InvalidStart(start.to_owned()))?;
        let repetition = RepeatingInterval {
            first_wall_time: wall_time,
            first,
            period,
        };
        let text = text.to_owned();
        Ok(Schedule::new(
            text,
            zone_name,
            zone,
            repetition,
            remaining_runs,
            now,
        ))
    }

    fn parse_cron(text: &str, zone_name: &str, now: Timestamp) -> Result<Schedule, ScheduleError> {
        if !text.starts_with('@') && text.split_whitespace().count() < 5 {
            return Err(ScheduleError::UnknownFormat(text.to_owned()));
        }
        let cron = CronExpression::parse(text)?;
        let zone = match zone_name {
            "" => ScheduleZone::fixed(Offset::UTC),
            name => ScheduleZone::from_name(name),
        };
        Ok(Schedule {
            expression: text.to_owned(),
            zone_name: zone_name.to_owned(),
            zone,
            recurrence: Recurrence::Cron(cron),
            end_time: None,
            excluded_days: ExcludedDays::default(),
            calendars: Vec::new(),
            calendar_days: ExcludedDays::default(),
            consumed_until: now,
            remaining_runs: None,
            has_advanced: false,
        })
    }

    /// Nothing is due on these days of its zone. They do not count as repetitions.
    ///
    /// # Errors
    /// No day is left.
    pub fn with_excluded_days(self, days: ExcludedDays) -> Result<Schedule, ScheduleError> {
        self.update_exclusions(|it| it.excluded_days = days)
    }

    /// The same for the days of some calendars, as they are now.
    ///
    /// # Errors
    /// There is no calendar of a name, or no day is left.
    pub fn with_calendars(
        self,
        names: Vec<String>,
        calendars: &Calendars,
    ) -> Result<Schedule, ScheduleError> {
        let days = ExcludedDays::from_calendars(&names, calendars)?;
        self.update_exclusions(|it| (it.calendars, it.calendar_days) = (names, days))
    }

    fn update_exclusions(
        mut self,
        change: impl FnOnce(&mut Schedule),
    ) -> Result<Schedule, ScheduleError> {
        let was_due = self.next_due().is_some();
        change(&mut self);
        match was_due && self.next_due().is_none() {
            true => Err(ScheduleError::AllDaysExcluded),
            false => Ok(self),
        }
    }

    /// Nothing is due after this: a day (with all of it) or a moment, by the wall clock of its zone or
    /// with an offset.
    ///
    /// # Errors
    /// The text is neither.
    pub fn with_end(mut self, text: &str) -> Result<Schedule, ScheduleError> {
        let end = || {
            let PartialDateTime { day, time, offset } = PartialDateTime::parse(text)?;
            let zone = offset.map_or_else(|| self.zone.clone(), ScheduleZone::fixed);
            match time {
                Some(time) => zone.resolve(day?.to_datetime(time)),
                None => Some(zone.day_bounds(day?)?.1),
            }
        };
        self.end_time = Some(end().ok_or_else(|| ScheduleError::InvalidEnd(text.to_owned()))?);
        Ok(self)
    }

    /// This schedule in the place of an older one of the same job.
    ///
    /// When it only says again what the old one says, it goes on where that one is: a job that is read,
    /// changed and sent back neither runs again nor leaves anything out, and keeps the day of its first
    /// start.
    #[must_use]
    pub fn replacing(self, old: &Schedule) -> Schedule {
        match self.zone_name == old.zone_name && self.is_restatement_of(old) {
            true => Schedule {
                end_time: self.end_time,
                excluded_days: self.excluded_days,
                calendars: self.calendars,
                calendar_days: self.calendar_days,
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
        current: Option<&Schedule>,
        calendars: &Calendars,
        now: Timestamp,
    ) -> Result<Schedule, ScheduleError> {
        let restored = match current
            .filter(|it| self.zone_name == it.zone_name && self.is_restatement_of(it))
        {
            Some(current) => self.clone().replacing(current),
            None => Schedule {
                consumed_until: self.consumed_until.max(now),
                ..self.clone()
            },
        };
        restored.with_calendars(self.calendars.clone(), calendars)
    }

    fn is_restatement_of(&self, old: &Schedule) -> bool {
        if self.expression == old.current_expression() {
            return true;
        }
        let (Recurrence::Repetition(new), Recurrence::Repetition(old_repetition)) =
            (&self.recurrence, &old.recurrence)
        else {
            return false;
        };
        // Read before the last run and sent after it, or the text with which it began.
        let is_earlier_state = match (self.remaining_runs, old.remaining_runs) {
            (None, None) => self.expression == old.expression || new.first <= old.consumed_until,
            (Some(new_remaining), Some(old_remaining)) => {
                new.first == old.consumed_until && new_remaining == old_remaining + 1
            }
            _ => false,
        };
        is_earlier_state
            && new.period == old_repetition.period
            && !self.expression.contains("//")
            && old_repetition.last_at_or_before(new.first, &old.zone) == Some(new.first)
    }

    /// The next due time. It may have passed: then it waits for its [turn](Schedule::turn).
    pub fn next_due(&self) -> Option<Timestamp> {
        self.next_due_within(&mut SearchBudget::default())
    }

    /// The same, unless it takes too long to find.
    pub fn next_due_within(&self, budget: &mut SearchBudget) -> Option<Timestamp> {
        match self.remaining_runs {
            Some(0) => None,
            _ => self.next_after_within(self.consumed_until, budget),
        }
    }

    /// The first due time after any moment, however many runs are left.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        self.next_after_within(after, &mut SearchBudget::default())
    }

    /// The same, unless it takes too long to find.
    pub fn next_after_within(
        &self,
        after: Timestamp,
        budget: &mut SearchBudget,
    ) -> Option<Timestamp> {
        let mut after = after;
        for _ in 0..MAX_EXCLUSION_STEPS {
            budget.spend(DUE_TIME_COST)?;
            let next = self.recurrence.next_after(after, &self.zone)?;
            if self.end_time.is_some_and(|end| next > end) {
                return None;
            }
            match self.excluded_interval(next, budget) {
                Some((_, last)) if last.since(next) > MAX_EXCLUSION_LENGTH => return None,
                Some((_, last)) => after = last.max(next),
                None => return Some(next),
            }
        }
        None
    }

    /// The last due time that is not after this moment, however many runs are left.
    fn last_at_or_before(&self, until: Timestamp) -> Option<Timestamp> {
        let mut until = self.end_time.map_or(until, |end| until.min(end));
        for _ in 0..MAX_EXCLUSION_STEPS {
            let last = self.recurrence.last_at_or_before(until, &self.zone)?;
            match self.excluded_interval(last, &mut SearchBudget::default()) {
                Some((first, _)) if last.since(first) > MAX_EXCLUSION_LENGTH => return None,
                Some((first, _)) => until = millisecond_before(first.min(last)),
                None => return Some(last),
            }
        }
        None
    }

    /// The first and the last moment of all excluded days around this one, if its day is excluded. To look from day to
    /// day costs less than to look for what is due on each.
    fn excluded_interval(
        &self,
        at: Timestamp,
        budget: &mut SearchBudget,
    ) -> Option<(Timestamp, Timestamp)> {
        if !self.has_exclusions() {
            return None;
        }
        let day = self.zone.wall_time(at)?.date();
        let (mut first, mut last) = self.excluded_range(day)?;
        let mut remaining_steps = MAX_EXCLUSION_STEPS;
        while let Some((_, end)) = last.tomorrow().ok().and_then(|it| self.excluded_range(it)) {
            remaining_steps -= 1;
            last = if remaining_steps == 0 { LAST_DAY } else { end };
            if last >= LAST_DAY {
                break;
            }
        }
        while remaining_steps > 0
            && let Some((start, _)) = first
                .yesterday()
                .ok()
                .and_then(|it| self.excluded_range(it))
        {
            remaining_steps -= 1;
            first = start;
        }
        // Whoever has none left does not go on from here.
        budget.0 = budget
            .0
            .saturating_sub(MAX_EXCLUSION_STEPS - remaining_steps);
        let (start, _) = self.zone.day_bounds(first)?;
        let (_, end) = self.zone.day_bounds(last.min(LAST_DAY).max(day))?;
        Some((start, end))
    }

    /// The first and the last of the excluded days that were given together with this one, if it is among them.
    fn excluded_range(&self, day: Date) -> Option<(Date, Date)> {
        let ranges = [
            self.excluded_days.range_containing(day),
            self.calendar_days.range_containing(day),
        ];
        let ranges = ranges.into_iter().flatten();
        ranges.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
    }

    fn has_exclusions(&self) -> bool {
        !self.excluded_days.is_empty() || !self.calendar_days.is_empty()
    }

    /// The runs that come, as far as is known `now`, and found in a moment. One that is due already comes now.
    pub fn upcoming_runs(&self, now: Timestamp) -> impl Iterator<Item = Timestamp> {
        let mut budget = SearchBudget::PER_REQUEST;
        let first = self.next_due_within(&mut budget).map(|it| it.max(now));
        let remaining = self.remaining_runs.and_then(|it| usize::try_from(it).ok());
        let next = move |last: &Timestamp| self.next_after_within(*last, &mut budget);
        iter::successors(first, next).take(remaining.unwrap_or(usize::MAX))
    }

    /// As clients read it: what was written, and once it has moved the next start with the runs that are
    /// left, as in Chronos.
    pub fn current_expression(&self) -> String {
        let (Recurrence::Repetition(repetition), true) = (&self.recurrence, self.has_advanced)
        else {
            return self.expression.clone();
        };
        let next = repetition.next_after(self.consumed_until, &self.zone);
        let start = self.zone.format(next.unwrap_or(self.consumed_until));
        let remaining = self
            .remaining_runs
            .map(|it| it.to_string())
            .unwrap_or_default();
        let period = self.expression.rsplit('/').next().unwrap_or_default();
        format!("R{remaining}/{start}/{period}")
    }

    /// As a client wrote it, however far it has come since.
    pub fn original_expression(&self) -> &str {
        &self.expression
    }

    /// The zone as a client named it; empty when the start's offset counts.
    pub fn zone_name(&self) -> &str {
        &self.zone_name
    }

    /// The zone that counts.
    pub fn zone(&self) -> &ScheduleZone {
        &self.zone
    }

    /// The moment from which a repetition is counted.
    pub fn start(&self) -> Option<Timestamp> {
        match &self.recurrence {
            Recurrence::Repetition(repetition) => Some(repetition.first),
            Recurrence::Cron(_) => None,
        }
    }

    /// The last moment at which something may be due, as clients read it.
    pub fn formatted_end(&self) -> Option<String> {
        self.end_time.map(|end| self.zone.format(end))
    }

    /// The days on which nothing is due, beside those of its calendars.
    pub fn excluded_days(&self) -> &ExcludedDays {
        &self.excluded_days
    }

    /// The calendars on whose days nothing is due.
    pub fn calendars(&self) -> &[String] {
        &self.calendars
    }

    /// How many runs it still starts; `None`: no limit.
    pub fn remaining_runs(&self) -> Option<u64> {
        self.remaining_runs
    }
}

impl Recurrence {
    fn next_after(&self, after: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        match self {
            Recurrence::Repetition(repetition) => repetition.next_after(after, zone),
            Recurrence::Cron(cron) => cron.next_after(after, zone),
        }
    }

    fn last_at_or_before(&self, until: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        match self {
            Recurrence::Repetition(repetition) => repetition.last_at_or_before(until, zone),
            Recurrence::Cron(cron) => cron.last_at_or_before(until, zone),
        }
    }
}

/// The millisecond before.
fn millisecond_before(at: Timestamp) -> Timestamp {
    Timestamp(at.0.saturating_sub(1))
}

/// How often, as Chronos counts: up to 2^63 - 1.
fn parse_repeat_count(text: &str) -> Option<u64> {
    let is_number = text.bytes().all(|it| it.is_ascii_digit());
    u64::try_from(text.parse::<i64>().ok().filter(|_| is_number)?).ok()
}

/// The zone of a start, what its wall clock shows then, and the moment.
fn parse_start(
    text: &str,
    named_zone: Option<ScheduleZone>,
    now: Timestamp,
) -> Option<(ScheduleZone, DateTime, Timestamp)> {
    if text.is_empty() {
        let zone = named_zone.unwrap_or_else(|| ScheduleZone::fixed(Offset::UTC));
        // Chronos' second, so that it is due at once.
        let first = Timestamp(now.0.saturating_sub(1_000));
        let wall_time = zone.wall_time(first)?;
        return Some((zone, wall_time, first));
    }
    let PartialDateTime { day, time, offset } = PartialDateTime::parse(text)?;
    let zone = named_zone.unwrap_or_else(|| ScheduleZone::fixed(offset.unwrap_or(Offset::UTC)));
    let time = time.unwrap_or(Time::midnight());
    let wall_time = match day {
        Some(day) => day.to_datetime(time),
        None => {
            let today = zone.wall_time(now)?.date();
            match zone.resolve(today.to_datetime(time))? > now {
                true => today.to_datetime(time),
                false => today.tomorrow().ok()?.to_datetime(time),
            }
        }
    };
    let first = zone.resolve_with_offset(wall_time, offset)?;
    Some((zone, wall_time, first))
}
