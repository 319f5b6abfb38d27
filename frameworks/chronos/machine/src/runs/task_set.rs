//! The progress of a run that has many tasks.
//!
//! An index that has started is a *member*: a [`Run`] of its own, with attempts and
//! retries. An index that is neither pending, nor a member, nor in a member's chunk has succeeded, so
//! the size of an array costs nothing.

use super::{Attempt, Run, RunOutcome, RunState, TaskUsage, is_zero};
use crate::Job;
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, fmt};

/// The tasks of an array or gang run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskSet {
    /// Whether they start and fail together.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_gang: bool,
    /// The number of indexes.
    pub count: u32,
    /// The indexes that have not started.
    pub pending: IndexRanges,
    /// The time of the longest successful task, rounded up. Zero until there is one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub longest_seconds: u32,
    /// The most that any one task has used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<TaskUsage>,
    /// How many indexes the next task may run. Zero stands for one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub chunk_size: u32,
}

impl TaskSet {
    /// Returns the tasks of a new run, or `None` if the job has only one.
    pub fn of(job: &Job) -> Option<Box<TaskSet>> {
        let count = job.array.as_ref().map(|it| it.count);
        let count = count.or(job.gang.map(|it| it.count))?;
        Some(Box::new(TaskSet {
            is_gang: job.gang.is_some(),
            count,
            pending: IndexRanges::from_iter([(0, count.checked_sub(1)?)]),
            longest_seconds: 0,
            usage: None,
            chunk_size: 0,
        }))
    }
}

impl Run {
    /// Returns whether it is the run of a gang.
    pub fn is_gang(&self) -> bool {
        self.tasks.as_ref().is_some_and(|it| it.is_gang)
    }

    /// Returns the number of its indexes that have not started.
    pub fn pending_count(&self) -> u32 {
        self.tasks.as_ref().map_or(0, |it| it.pending.count())
    }

    /// Returns the first and last index of a member's chunk, while it is not known which of them run.
    pub(crate) fn open_chunk(&self) -> Option<(u32, u32)> {
        self.id.index.zip(self.chunk_end)
    }

    /// Returns whether a queued run repeats only some indexes, and so cannot stand in for another.
    pub(crate) fn is_partial(&self) -> bool {
        self.tasks
            .as_ref()
            .is_some_and(|it| !it.is_gang && it.pending.count() < it.count)
    }

    /// Makes the latest attempt show the ended task of a member.
    pub(crate) fn adopt_status(&mut self, member: &Run, failed: u32) {
        let (Some(own), Some(attempt), Some(tasks), Some(index)) = (
            self.attempts.last_mut(),
            member.last_attempt(),
            &self.tasks,
            member.id.index,
        ) else {
            return;
        };
        *own = Attempt {
            launched_at: own.launched_at,
            ..attempt.clone()
        };
        if let Some(status) = &mut own.last {
            status.usage = tasks.usage;
            let prefix = match failed {
                2.. if !tasks.is_gang => format!("index {index}, the first of {failed} to fail: "),
                _ => format!("index {index}: "),
            };
            status.message.insert_str(0, &prefix);
        }
    }
}

/// A set of indexes, as the first and last of each range in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IndexRanges(VecDeque<(u32, u32)>);

impl IndexRanges {
    /// Returns the ranges.
    pub fn ranges(&self) -> impl Iterator<Item = (u32, u32)> {
        self.0.iter().copied()
    }

    /// Returns the number of indexes.
    pub fn count(&self) -> u32 {
        self.ranges().map(|(first, last)| last - first + 1).sum()
    }

    /// Removes and returns the lowest index.
    pub fn pop_first(&mut self) -> Option<u32> {
        let (first, last) = self.0.pop_front()?;
        if first < last {
            self.0.push_front((first + 1, last));
        }
        Some(first)
    }

    /// Removes the indexes up to `last`, which must be among the lowest range.
    pub fn remove_up_to(&mut self, last: u32) {
        self.0.pop_front_if(|(_, end)| *end <= last);
        if let Some((first, _)) = self.0.front_mut() {
            *first = (last + 1).max(*first);
        }
    }
}

impl FromIterator<(u32, u32)> for IndexRanges {
    fn from_iter<T: IntoIterator<Item = (u32, u32)>>(ranges: T) -> IndexRanges {
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1 + 1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        IndexRanges(ranges.into())
    }
}

impl fmt::Display for IndexRanges {
    /// Formats the first ten ranges, as in `3, 7-9`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (first, last)) in self.ranges().enumerate() {
            match place {
                0 => write!(f, "{first}")?,
                10 => return f.write_str(", ..."),
                _ => write!(f, ", {first}")?,
            }
            if last > first {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

/// The number of a run's members in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberCounts {
    /// Those that wait for another attempt.
    pub waiting: u32,
    /// Those that have a task.
    pub running: u32,
    /// The successful ones whose records are retained.
    pub retained: u32,
    /// Those that have used up their retries.
    pub failed: u32,
    /// Those that were killed.
    pub killed: u32,
    /// The indexes that follow the running members in their chunks.
    pub chunked: u32,
}

impl MemberCounts {
    pub(crate) fn add(&mut self, member: &Run) {
        *self.of(member) += 1;
        self.chunked += member.open_chunk().map_or(0, |(first, last)| last - first);
    }

    pub(crate) fn remove(&mut self, member: &Run) {
        *self.of(member) -= 1;
        self.chunked -= member.open_chunk().map_or(0, |(first, last)| last - first);
    }

    /// Returns the count that a member belongs to.
    pub(crate) fn of(&mut self, member: &Run) -> &mut u32 {
        match (member.state, member.outcome()) {
            (RunState::Waiting { .. }, _) => &mut self.waiting,
            (_, None) => &mut self.running,
            (_, Some(RunOutcome::Succeeded)) => &mut self.retained,
            (_, Some(RunOutcome::Failed)) => &mut self.failed,
            (_, Some(_)) => &mut self.killed,
        }
    }

    /// Returns the number of members whose last task has ended without success.
    pub fn unsuccessful(self) -> u32 {
        self.waiting + self.failed + self.killed
    }
}
