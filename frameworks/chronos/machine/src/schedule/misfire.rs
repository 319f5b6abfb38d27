//! Misfire handling: due times that were missed because there was no leader, no resources were
//! offered, or the previous run took too long.

use super::{Recurrence, Schedule, millisecond_before};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_framework_machine::Timestamp;

/// A job's settings for runs that could not start on time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MisfireConfig {
    /// Which missed runs start late.
    pub policy: MisfirePolicy,
    /// How late a run may start. Defaults to one minute for [`MisfirePolicy::Skip`], and to no
    /// limit otherwise.
    pub window: Option<Duration>,
}

/// Selects which of several missed due times get a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MisfirePolicy {
    /// Runs once, for the latest due time, as Chronos 3 does.
    #[default]
    Once,
    /// Runs once for each due time, in order.
    All,
    /// Runs for the latest due time only if it is within the window, which defaults to one minute.
    Skip,
}

/// The default window of [`MisfirePolicy::Skip`]. Matches the default of Chronos 2.
const DEFAULT_SKIP_WINDOW: Duration = Duration::from_secs(60);

/// Consecutive due times that get no run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedDueTimes {
    /// The first skipped due time.
    pub first: Timestamp,
    /// The last skipped due time.
    pub last: Timestamp,
    /// The number of skipped due times. Capped at [`MAX_COUNTED_DUE_TIMES`] for cron expressions
    /// and schedules with excluded days.
    pub count: u64,
    /// Why they were skipped.
    pub reason: MisfireReason,
}

/// The reason why a due time gets no run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MisfireReason {
    /// The run could not start within the misfire window.
    TooLate,
    /// A later time was also due, and one run covers both.
    Merged,
}

/// The result of [`Schedule::take_due_times`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct DueTimeOutcome {
    /// The due time to start a run for. More may be due, so call again until this is `None`.
    pub run: Option<Timestamp>,
    /// The due times that get no run.
    pub skipped: Vec<SkippedDueTimes>,
}

/// Counting stops here for schedules whose due times can only be counted by iterating over them.
pub const MAX_COUNTED_DUE_TIMES: u64 = 1_000;

impl MisfireConfig {
    /// Returns how late a run may start; `None` means no limit.
    pub fn effective_window(&self) -> Option<Duration> {
        let default_window = (self.policy == MisfirePolicy::Skip).then_some(DEFAULT_SKIP_WINDOW);
        self.window.or(default_window)
    }

    /// Returns whether a run that was due at `due` has missed its window.
    pub fn is_too_late(&self, due: Timestamp, now: Timestamp) -> bool {
        let lateness = now.since(due);
        self.effective_window()
            .is_some_and(|window| lateness > window)
    }
}

impl Schedule {
    /// Consumes the due times up to `now`, and returns which one runs and which are skipped.
    ///
    /// With [`MisfirePolicy::All`], only the first due time that can run is consumed. For a job
    /// without concurrent runs, the scheduler calls this after the previous run has ended; until
    /// then any number of due times stay pending in the schedule.
    pub fn take_due_times(&mut self, now: Timestamp, misfire: &MisfireConfig) -> DueTimeOutcome {
        let mut outcome = DueTimeOutcome::default();
        let Some(mut first) = self.due_by(now) else {
            return outcome;
        };
        if misfire.is_too_late(first, now) {
            let window = misfire.effective_window().unwrap_or_default().as_millis();
            let window = i64::try_from(window).unwrap_or(i64::MAX);
            let oldest = Timestamp(now.0.saturating_sub(window));
            outcome.skipped.push(self.skip(
                first,
                millisecond_before(oldest),
                MisfireReason::TooLate,
            ));
            match self.due_by(now) {
                Some(next) => first = next,
                None => return outcome,
            }
        }
        let run = match misfire.policy {
            MisfirePolicy::All => first,
            MisfirePolicy::Once | MisfirePolicy::Skip => {
                self.last_at_or_before(now).unwrap_or(first).max(first)
            }
        };
        if run > first {
            let remaining_runs = self.remaining_runs;
            outcome
                .skipped
                .push(self.skip(first, millisecond_before(run), MisfireReason::Merged));
            // As in Chronos, a run that covers several due times uses one repetition.
            self.remaining_runs = remaining_runs;
        }
        self.consume(run, 1);
        outcome.run = Some(run);
        outcome
    }

    /// Consumes the due times up to `now` on behalf of a queued run that was created for an earlier
    /// due time. They use no additional repetition, unless that run predates this schedule.
    pub fn merge_due_times(&mut self, now: Timestamp) -> DueTimeOutcome {
        let remaining_before = self.remaining_runs.filter(|_| self.has_advanced);
        let outcome = self.take_due_times(now, &MisfireConfig::default());
        self.remaining_runs = remaining_before.or(self.remaining_runs);
        outcome
    }

    /// Skips all but the latest of the due times that passed while the job was disabled.
    pub fn resume(&mut self, now: Timestamp) -> Option<SkippedDueTimes> {
        let first = self.due_by(now)?;
        let last = self.last_at_or_before(now).filter(|it| *it > first)?;
        let skipped = self.skip(first, millisecond_before(last), MisfireReason::Merged);
        self.consume(skipped.last, 0);
        Some(skipped)
    }

    fn due_by(&self, now: Timestamp) -> Option<Timestamp> {
        self.next_due().filter(|it| *it <= now)
    }

    fn consume(&mut self, until: Timestamp, count: u64) {
        self.consumed_until = until;
        self.remaining_runs = self.remaining_runs.map(|it| it.saturating_sub(count));
        self.has_advanced = true;
    }

    /// Skips the due times from `first`, which must be a due time, through `until`.
    fn skip(
        &mut self,
        first: Timestamp,
        until: Timestamp,
        reason: MisfireReason,
    ) -> SkippedDueTimes {
        let (last, count) = match reason {
            MisfireReason::TooLate => {
                let (last, count) =
                    self.count_due_times(first, until, self.remaining_runs.unwrap_or(u64::MAX));
                self.consume(last, count);
                (last, count)
            }
            // As in Chronos, a run that covers several due times uses one repetition.
            MisfireReason::Merged => self.count_due_times(first, until, u64::MAX),
        };
        SkippedDueTimes {
            first,
            last,
            count,
            reason,
        }
    }

    /// Returns the last of the due times from `first` through `until`, and their count. Stops after
    /// `limit` of them.
    fn count_due_times(&self, first: Timestamp, until: Timestamp, limit: u64) -> (Timestamp, u64) {
        let until = self.end_time.map_or(until, |end| until.min(end));
        if let Recurrence::Repetition(repetition) = &self.recurrence
            && !self.has_exclusions()
        {
            let earlier_count = repetition.count_until(first, &self.zone) - 1;
            let count = repetition.count_until(until, &self.zone) - earlier_count;
            let count = count.clamp(1, i64::try_from(limit).unwrap_or(i64::MAX));
            let last = repetition.nth(earlier_count + count - 1, &self.zone);
            return (last.unwrap_or(first), count.unsigned_abs());
        }
        let (mut last, mut count) = (first, 1);
        while count < limit
            && let Some(next) = self.next_after(last).filter(|it| *it <= until)
        {
            if count == MAX_COUNTED_DUE_TIMES {
                return (self.last_at_or_before(until).unwrap_or(last), count);
            }
            (last, count) = (next, count + 1);
        }
        (last, count)
    }
}
