//! What becomes of due times that passed: nobody led, no resources came, or the run before took long.

use super::{Recurrence, Schedule, millisecond_before};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_driver_machine::Timestamp;

/// What a job wants to happen with runs that could not start in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MisfireConfig {
    /// Which of them start later.
    pub policy: MisfirePolicy,
    /// How late a run may start. Without it a minute for [`Policy::Skip`], and else any time.
    pub window: Option<Duration>,
}

/// Which of several due times that have passed get their run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MisfirePolicy {
    /// The last, for all of them: as in Chronos 3.
    #[default]
    Once,
    /// Each, in order.
    All,
    /// The last, if it is hardly late.
    Skip,
}

/// How late "hardly" is: what Chronos 2 allowed by itself.
const DEFAULT_SKIP_WINDOW: Duration = Duration::from_secs(60);

/// Due times that get no run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedDueTimes {
    /// The first of them.
    pub first: Timestamp,
    /// The last.
    pub last: Timestamp,
    /// How many they are; of a cron text or with excluded days [`MOST_COUNTED`] can be more.
    pub count: u64,
    /// Why.
    pub reason: MisfireReason,
}

/// Why a due time gets no run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MisfireReason {
    /// It could not start within its window.
    TooLate,
    /// A later one was due as well, and its run is for both.
    Merged,
}

/// What is to be done about due times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct DueTimeOutcome {
    /// A run starts for this one. There may be more: take turns until there is none.
    pub run: Option<Timestamp>,
    /// These have none.
    pub skipped: Vec<SkippedDueTimes>,
}

/// Where due times must be walked through to be counted, more than these are not counted.
pub const MAX_COUNTED_DUE_TIMES: u64 = 1_000;

impl MisfireConfig {
    /// How late a run may start; `None`: any time.
    pub fn effective_window(&self) -> Option<Duration> {
        let default_window = (self.policy == MisfirePolicy::Skip).then_some(DEFAULT_SKIP_WINDOW);
        self.window.or(default_window)
    }

    /// Whether a run that was due then may not start any more.
    pub fn is_too_late(&self, due: Timestamp, now: Timestamp) -> bool {
        let lateness = now.since(due);
        self.effective_window()
            .is_some_and(|window| lateness > window)
    }
}

impl Schedule {
    /// Takes the due times up to `now`: from then on they are behind it.
    ///
    /// With [`Policy::All`] it takes the first alone. A job that may not run twice at once takes its turn
    /// when the run before has ended; until then its due times wait here, however many they are.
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
            // One run for all of them is one repetition, as in Chronos.
            self.remaining_runs = remaining_runs;
        }
        self.consume(run, 1);
        outcome.run = Some(run);
        outcome
    }

    /// Takes the due times up to `now` for a run that was made for an earlier one and still waits: they are no more
    /// repetitions than that one, unless that was made before the schedule was written.
    pub fn merge_due_times(&mut self, now: Timestamp) -> DueTimeOutcome {
        let remaining_before = self.remaining_runs.filter(|_| self.has_advanced);
        let outcome = self.take_due_times(now, &MisfireConfig::default());
        self.remaining_runs = remaining_before.or(self.remaining_runs);
        outcome
    }

    /// Leaves out what was due while nobody wanted it to run, but for the last.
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

    /// Leaves out what is due from `first`, a due time, to `until`.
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
            // One run for all of them is one repetition, as in Chronos.
            MisfireReason::Merged => self.count_due_times(first, until, u64::MAX),
        };
        SkippedDueTimes {
            first,
            last,
            count,
            reason,
        }
    }

    /// The last due time from `first` to `until`, and how many they are: `most` at most.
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
