//! What the running jobs use, where and for whom, and how long runs take.

use super::ChronosScheduler;
use crate::{
    Job,
    graph::JobName,
    runs::{Run, RunId},
};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_framework_machine::{Instant, Now, Timestamp};
use tepui_workload::room::Room;

/// A queued run is overdue after this many times the mean duration of a run.
const PATIENCE_IN_RUNS: u32 = 10;
const MIN_PATIENCE: Duration = Duration::from_secs(10);
pub(super) const MAX_PATIENCE: Duration = Duration::from_secs(86_400);
/// The patience until the first run has ended.
const INITIAL_PATIENCE: Duration = Duration::from_secs(600);
/// The mean duration is of about this many recent runs.
const RUNS_IN_MEAN: u32 = 1000;
/// Maximum number of a job's latest runs that its expected duration is based on.
const RUNS_IN_ESTIMATE: usize = 32;
/// A task's start and its grace period may add this much to its expected duration.
const OVERRUN_MARGIN: Duration = Duration::from_secs(30);
/// Idle owners are forgotten only when there are more owners than this.
const MIN_OWNERS_KEPT: usize = 1000;

/// A job's role and its `owner`.
pub(super) type Owner = Arc<(String, String)>;

/// A run that holds resources.
#[derive(Clone, Debug)]
pub(super) struct RunningTask {
    pub owner: Owner,
    pub room: Room,
    pub launched_at: Timestamp,
    pub duration: Option<Duration>,
}

impl RunningTask {
    /// Returns the time until the task ends, and whether that is more than a guess. The guess is that
    /// it has run half of its time.
    pub fn remaining(&self, now: Timestamp) -> (Duration, bool) {
        let age = now.since(self.launched_at);
        match self.duration.filter(|it| age <= *it + OVERRUN_MARGIN) {
            Some(duration) => (duration.saturating_sub(age), true),
            None => (age, false),
        }
    }
}

/// The [size](Room::size) of an owner's tasks, and its moving average.
#[derive(Clone, Copy, Debug, Default)]
struct OwnerUsage {
    current: i64,
    average: f64,
    updated_at: Instant,
}

impl OwnerUsage {
    fn average_at(&self, now: Instant, half_life: Duration) -> f64 {
        let half_lives = now
            .saturating_since(self.updated_at)
            .div_duration_f64(half_life);
        self.current as f64 + (self.average - self.current as f64) * (-half_lives).exp2()
    }
}

/// A snapshot of the part of the usage that orders the queue.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnerUsages {
    owners: OrdMap<Owner, OwnerUsage>,
    /// See [`Usage::patience`].
    pub patience: Duration,
}

impl OwnerUsages {
    /// Returns the sum of an owner's present and average usage.
    pub fn of_owner(&self, owner: &Owner, now: Instant) -> i64 {
        let average = |it: &OwnerUsage| it.average_at(now, self.patience) as i64;
        (self.owners.get(owner)).map_or(0, |it| it.current.saturating_add(average(it)))
    }
}

/// The usage as this leader has seen it.
#[derive(Debug, Default)]
pub(super) struct Usage {
    by_agent: BTreeMap<String, BTreeMap<RunId, RunningTask>>,
    agents: BTreeMap<RunId, String>,
    owners: OrdMap<Owner, OwnerUsage>,
    mean_duration: Duration,
    ended_runs: u32,
}

impl Usage {
    /// Returns how long a queued run lets shorter ones pass. It is also the half-life of past usage.
    pub fn patience(&self) -> Duration {
        match self.ended_runs {
            0 => INITIAL_PATIENCE,
            _ => (self.mean_duration * PATIENCE_IN_RUNS).clamp(MIN_PATIENCE, MAX_PATIENCE),
        }
    }

    pub fn of_owners(&self) -> OwnerUsages {
        OwnerUsages {
            owners: self.owners.clone(),
            patience: self.patience(),
        }
    }

    pub fn tasks_on(&self, agent_id: &str) -> impl ExactSizeIterator<Item = &RunningTask> {
        self.by_agent
            .get(agent_id)
            .map(BTreeMap::values)
            .unwrap_or_default()
    }

    /// Returns what the task of a run or member was given.
    pub fn room_of(&self, id: &RunId) -> Option<Room> {
        Some(self.by_agent.get(self.agents.get(id)?)?.get(id)?.room)
    }

    fn charge(&mut self, owner: &Owner, size: i64, now: Instant) {
        if self.owners.len() > MIN_OWNERS_KEPT + 2 * self.agents.len() {
            let owners = std::mem::take(&mut self.owners).into_iter();
            self.owners = owners.filter(|(_, it)| it.current != 0).collect();
        }
        let half_life = self.patience();
        let usage = self.owners.entry(owner.clone()).or_default();
        *usage = OwnerUsage {
            current: usage.current.saturating_add(size),
            average: usage.average_at(now, half_life),
            updated_at: now,
        };
    }

    fn add(&mut self, id: &RunId, agent_id: &str, task: RunningTask, now: Instant) {
        self.charge(&task.owner, task.room.size(), now);
        self.agents.insert(id.clone(), agent_id.to_owned());
        let tasks = self.by_agent.entry(agent_id.to_owned());
        tasks.or_default().insert(id.clone(), task);
    }

    /// Records the end of a run's task, if it has one.
    pub fn remove(&mut self, id: &RunId, now: Now) {
        if let Some(agent_id) = self.agents.remove(id)
            && let Some(tasks) = self.by_agent.get_mut(&agent_id)
            && let Some(task) = tasks.remove(id)
        {
            if tasks.is_empty() {
                self.by_agent.remove(&agent_id);
            }
            self.charge(&task.owner, -task.room.size(), now.monotonic);
            self.ended_runs = RUNS_IN_MEAN.min(self.ended_runs + 1);
            self.mean_duration -= self.mean_duration / self.ended_runs;
            // The limit keeps a wrong clock from distorting the mean.
            self.mean_duration +=
                now.wall.since(task.launched_at).min(3 * MAX_PATIENCE) / self.ended_runs;
        }
    }
}

impl ChronosScheduler {
    /// Brings the usage up to date with a run's state.
    pub(super) fn track_usage(&mut self, run: &Run) {
        let Some(attempt) = run
            .last_attempt()
            .filter(|it| run.has_task() && !it.is_lost())
        else {
            return self.usage.remove(&run.id, self.now);
        };
        if !self.usage.agents.contains_key(&run.id)
            && let Some(job) = self.state.jobs.get(&run.id.job)
        {
            let needs = job.resources(&self.settings.defaults);
            let task = RunningTask {
                owner: self.owner_of(job),
                room: Room::new([needs.cpus, needs.mem, needs.disk, needs.gpus.into()]),
                launched_at: attempt.launched_at,
                duration: self.expected_duration(&run.id.job, job),
            };
            self.usage
                .add(&run.id, &attempt.agent_id, task, self.now.monotonic);
        }
    }

    pub(super) fn owner_of(&self, job: &Job) -> Owner {
        let role = job.role.as_ref().unwrap_or(&self.settings.role);
        Arc::new((role.clone(), job.owner.clone()))
    }

    /// Returns the job's time limit, or its longest successful run if that is shorter. That run counts
    /// as a power of two seconds, so that similar jobs keep their order.
    pub(super) fn expected_duration(&self, name: &JobName, job: &Job) -> Option<Duration> {
        let runs = self.state.runs_of(name).rev().take(RUNS_IN_ESTIMATE);
        let longest = runs.filter_map(|it| it.task_seconds()).max();
        let limit = job.max_completion_time;
        longest
            .into_iter()
            .chain(limit)
            .min()
            .map(|it| Duration::from_secs(it.into()))
    }
}
