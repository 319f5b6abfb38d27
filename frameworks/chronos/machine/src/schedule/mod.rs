//! Job schedules: computes when a job is due.
//!
//! A [`Schedule`] is an ISO 8601 repeating interval (`R5/2026-12-17T07:30:00Z/P1D`) or a cron
//! expression (`30 7 * * MON-FRI`) in a time zone, with optional excluded days and an optional end.
//! It stores the time up to which its due times have been consumed, so it can be queried at any
//! time, including after downtime or a clock adjustment.
//!
//! ```text
//! now ──▶ take_due_times ──▶ the due time to run, and the skipped ones with the reason
//! ```

mod clock_skew;
mod cron;
mod error;
mod exclusions;
mod iso8601;
mod misfire;
mod period;
mod repeating_interval;
mod serialize;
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
use tepui_framework_machine::Timestamp;

/// The times at which a job starts automatically, and the progress through them.
#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    /// The name by which Metronome clients address the schedule.
    id: Option<String>,
    /// The expression as the client wrote it.
    expression: String,
    /// The time zone name as the client wrote it. If empty, the offset of the start time applies.
    zone_name: String,
    zone: ScheduleZone,
    recurrence: Recurrence,
    /// Nothing is due after this time.
    end_time: Option<Timestamp>,
    excluded_days: ExcludedDays,
    /// Names of the calendars whose days are also excluded.
    calendars: Vec<String>,
    /// The days of those calendars.
    calendar_days: ExcludedDays,
    /// Due times up to and including this time have been consumed.
    consumed_until: Timestamp,
    /// The number of remaining runs; `None` means unlimited.
    remaining_runs: Option<u64>,
    /// Whether the schedule has started or skipped a run.
    has_advanced: bool,
}

/// Limits the work of a search for due times. An excluded day costs 1, and a due time costs
/// [`DUE_TIME_COST`].
#[derive(Clone, Copy, Debug)]
pub struct SearchBudget(u32);

/// The cost of computing a due time, relative to checking one day.
const DUE_TIME_COST: u32 = 10;

impl Default for SearchBudget {
    /// Returns an effectively unlimited budget.
    fn default() -> SearchBudget {
        SearchBudget(u32::MAX)
    }
}

impl SearchBudget {
    /// The budget for one request: enough for 1,000 runs of a job that can only run on leap days.
    pub const PER_REQUEST: SearchBudget = SearchBudget(2_000_000);

    /// Returns one of `count` equal shares of this budget.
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

/// Maximum number of consecutive excluded days (13 years; a range counts as one), and of excluded
/// intervals that one search skips. More is treated as a configuration mistake, and the search
/// gives up.
const MAX_EXCLUSION_STEPS: u32 = 5_000;
/// The search also gives up at an exclusion that continues for more than a century.
const MAX_EXCLUSION_LENGTH: Duration = Duration::from_secs(100 * 366 * 24 * 3_600);
/// A day that ends within the supported time range in every time zone.
const LAST_DAY: Date = jiff::civil::date(9999, 12, 1);

impl Schedule {
    /// Parses a repeating interval, a cron expression or `manual` that a client submitted at `now`.
    ///
    /// If the start is in the past, only the latest due time counts and it is due immediately, as
    /// in Chronos. A start without a date means the next occurrence of that time of day. `zone` is
    /// a name accepted by [`ScheduleZone::from_name`], or empty. With a named zone, the start is
    /// read as wall-clock time in that zone, regardless of the offset it is written with.
    ///
    /// # Errors
    /// The expression is invalid. The error describes the expected form.
    pub fn parse(text: &str, zone: &str, now: Timestamp) -> Result<Schedule, ScheduleError> {
        match text.strip_prefix('R') {
            Some(rest) => Schedule::parse_repetition(text, rest, zone, now),
            // The start is fixed, so that the same file always gives the same definition.
            None if text == "manual" => Schedule::parse("R0/2000-01-01T00:00:00Z/PT24H", zone, now),
            None => Schedule::parse_cron(text, zone, now),
        }
    }

    /// Returns a schedule that runs once, immediately. Chronos uses this for a job without a
    /// schedule.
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

    /// Returns a schedule that is never due, so the job only runs when started manually.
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
            id: None,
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
            id: None,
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

    /// Excludes `days`, interpreted in the schedule's time zone. Due times on excluded days do not
    /// use up repetitions.
    ///
    /// # Errors
    /// The exclusions leave no day on which the job is due.
    pub fn with_excluded_days(self, days: ExcludedDays) -> Result<Schedule, ScheduleError> {
        self.update_exclusions(|it| it.excluded_days = days)
    }

    /// Excludes the current days of the named calendars, like [`Schedule::with_excluded_days`].
    ///
    /// # Errors
    /// A calendar does not exist, the calendars have too many entries, or no day is left on which
    /// the job is due.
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
        if was_due && self.next_due().is_none() {
            Err(ScheduleError::AllDaysExcluded)
        } else {
            Ok(self)
        }
    }

    /// Sets the end, after which nothing is due. `text` is a date (inclusive) or a timestamp,
    /// either with an offset or in the schedule's time zone.
    ///
    /// # Errors
    /// `text` is neither a date nor a timestamp.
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

    /// Returns the schedule to use when this one replaces `old` in a job update.
    ///
    /// If this schedule only restates `old`, it keeps the progress of `old`. A job that is read,
    /// modified and written back therefore neither repeats nor misses a run, and keeps the day of
    /// its first start.
    #[must_use]
    pub fn replacing(self, old: &Schedule) -> Schedule {
        if self.zone_name == old.zone_name && self.is_restatement_of(old) {
            self.continuing(old)
        } else {
            self
        }
    }

    /// Returns `old`, with its progress, and with the end, the exclusions and any ID of this
    /// schedule.
    pub(crate) fn continuing(self, old: &Schedule) -> Schedule {
        let old = old.clone();
        Schedule {
            id: self.id.or(old.id),
            end_time: self.end_time,
            excluded_days: self.excluded_days,
            calendars: self.calendars,
            calendar_days: self.calendar_days,
            expression: old.expression,
            zone_name: old.zone_name,
            zone: old.zone,
            recurrence: old.recurrence,
            consumed_until: old.consumed_until,
            remaining_runs: old.remaining_runs,
            has_advanced: old.has_advanced,
        }
    }

    /// Returns whether both schedules were submitted with the same expression and time zone.
    pub(crate) fn is_written_like(&self, other: &Schedule) -> bool {
        self.expression == other.expression && self.zone_name == other.zone_name
    }

    /// Returns whether this schedule is a result of [`Schedule::once`].
    pub(crate) fn is_once(&self) -> bool {
        self.start()
            .is_some_and(|it| self.is_written_like(&Schedule::once(it)))
    }

    /// Returns whether the schedule had due times and has used them up.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_advanced && self.next_due().is_none()
    }

    /// Returns this earlier schedule, reactivated at `now` in place of the job's `current` one. Due
    /// times from the period when it was not in effect are not made up, and its calendars are
    /// resolved to their current days.
    ///
    /// # Errors
    /// See [`Schedule::with_calendars`].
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
        // The client either read the schedule before the latest run and wrote it back afterwards,
        // or resent the original expression.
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

    /// Returns the next due time. It may be in the past, in which case it is waiting for
    /// [`Schedule::take_due_times`].
    pub fn next_due(&self) -> Option<Timestamp> {
        self.next_due_within(&mut SearchBudget::default())
    }

    /// Returns the next due time, or `None` if the search exhausts `budget`.
    pub fn next_due_within(&self, budget: &mut SearchBudget) -> Option<Timestamp> {
        match self.remaining_runs {
            Some(0) => None,
            _ => self.next_after_within(self.consumed_until, budget),
        }
    }

    /// Returns the first due time after `after`, regardless of the number of remaining runs.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        self.next_after_within(after, &mut SearchBudget::default())
    }

    /// Returns the first due time after `after`, or `None` if the search exhausts `budget`.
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

    /// Returns the last due time at or before `until`, regardless of the number of remaining runs.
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

    /// If `at` falls on an excluded day, returns the first and last instant of the consecutive
    /// excluded days around it. Stepping from day to day is cheaper than computing the due times of
    /// each day.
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
        // If this exhausts the budget, the caller stops at its next step.
        budget.0 = budget
            .0
            .saturating_sub(MAX_EXCLUSION_STEPS - remaining_steps);
        let (start, _) = self.zone.day_bounds(first)?;
        let (_, end) = self.zone.day_bounds(last.min(LAST_DAY).max(day))?;
        Some((start, end))
    }

    /// Returns the first and last day of the excluded range that contains `day`, or `None` if `day`
    /// is not excluded.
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

    /// Returns the times of the upcoming runs as of `now`, as far as they can be found within
    /// [`SearchBudget::PER_REQUEST`]. An overdue run is listed at `now`.
    pub fn upcoming_runs(&self, now: Timestamp) -> impl Iterator<Item = Timestamp> {
        let mut budget = SearchBudget::PER_REQUEST;
        let first = self.next_due_within(&mut budget).map(|it| it.max(now));
        let remaining = self.remaining_runs.and_then(|it| usize::try_from(it).ok());
        let next = move |last: &Timestamp| self.next_after_within(*last, &mut budget);
        iter::successors(first, next).take(remaining.unwrap_or(usize::MAX))
    }

    /// Returns the expression shown to clients. As in Chronos, a repeating interval that has
    /// advanced shows the next start and the remaining runs; otherwise this is the original
    /// expression.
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

    /// Returns the expression as the client wrote it, regardless of progress.
    pub fn original_expression(&self) -> &str {
        &self.expression
    }

    /// Returns the time zone name as the client wrote it. If it is empty, the offset of the start
    /// time applies.
    pub fn zone_name(&self) -> &str {
        &self.zone_name
    }

    /// Sets the name by which Metronome clients address the schedule.
    pub(crate) fn with_id(self, id: Option<String>) -> Schedule {
        Schedule { id, ..self }
    }

    /// Returns the name that [`Schedule::with_id`] set.
    pub(crate) fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// Returns the effective time zone.
    pub fn zone(&self) -> &ScheduleZone {
        &self.zone
    }

    /// Returns the first start of a repeating interval, or `None` for a cron expression.
    pub fn start(&self) -> Option<Timestamp> {
        match &self.recurrence {
            Recurrence::Repetition(repetition) => Some(repetition.first),
            Recurrence::Cron(_) => None,
        }
    }

    /// Returns the last instant at which a run may be due, formatted in the schedule's time zone.
    pub fn formatted_end(&self) -> Option<String> {
        self.end_time.map(|end| self.zone.format(end))
    }

    /// Returns the names of the calendars whose days are excluded.
    pub fn calendars(&self) -> &[String] {
        &self.calendars
    }

    /// Returns the number of remaining runs; `None` means unlimited.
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

fn millisecond_before(at: Timestamp) -> Timestamp {
    Timestamp(at.0.saturating_sub(1))
}

/// Parses the repeat count. The maximum is 2^63 - 1, as in Chronos.
fn parse_repeat_count(text: &str) -> Option<u64> {
    let is_number = text.bytes().all(|it| it.is_ascii_digit());
    u64::try_from(text.parse::<i64>().ok().filter(|_| is_number)?).ok()
}

/// Parses the start of a repeating interval into its time zone, wall-clock time and timestamp.
fn parse_start(
    text: &str,
    named_zone: Option<ScheduleZone>,
    now: Timestamp,
) -> Option<(ScheduleZone, DateTime, Timestamp)> {
    if text.is_empty() {
        let zone = named_zone.unwrap_or_else(|| ScheduleZone::fixed(Offset::UTC));
        // As in Chronos, start one second ago so that the job is due immediately.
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
            if zone.resolve(today.to_datetime(time))? > now {
                today.to_datetime(time)
            } else {
                today.tomorrow().ok()?.to_datetime(time)
            }
        }
    };
    let first = zone.resolve_with_offset(wall_time, offset)?;
    Some((zone, wall_time, first))
}
