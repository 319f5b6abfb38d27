//! An omniscient scheduler that sees all hosts and jobs: the baseline for offer-based scheduling.

use super::TraceJob;
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
};

/// Number of waiting jobs at the head of the queue that are considered for backfilling.
const BACKFILL_WINDOW: usize = 50;

/// An amount of CPU and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResourceSize {
    /// CPUs in thousandths.
    pub(crate) cpus: i64,
    /// Memory in MB.
    pub(crate) mem: i64,
}

impl ResourceSize {
    /// Returns the size of one task of `job`.
    pub(crate) fn of_task(job: &TraceJob) -> ResourceSize {
        ResourceSize {
            cpus: job.cpus_millis as i64,
            mem: job.mem_mb as i64,
        }
    }

    /// Returns whether `other` fits in this amount.
    pub(crate) fn contains(self, other: ResourceSize) -> bool {
        self.cpus >= other.cpus && self.mem >= other.mem
    }

    /// Returns how many times `other` fits in this amount.
    pub(crate) fn fit_count(self, other: ResourceSize) -> u64 {
        let quotient = |total: i64, per_task: i64| {
            if per_task > 0 {
                total / per_task
            } else {
                i64::MAX
            }
        };
        quotient(self.cpus, other.cpus)
            .min(quotient(self.mem, other.mem))
            .max(0) as u64
    }
}

/// When a job's first task started and its last task ended, in trace seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobTiming {
    /// [`f64::MAX`] if no task has started.
    pub(crate) started: f64,
    /// Zero if no task has ended.
    pub(crate) ended: f64,
}

impl JobTiming {
    /// The timing of a job that has not run.
    pub(crate) const NOT_RUN: JobTiming = JobTiming {
        started: f64::MAX,
        ended: 0.0,
    };

    /// Extends the timing to include tasks that ran from `started` to `ended`.
    pub(crate) fn add(&mut self, started: f64, ended: f64) {
        self.started = self.started.min(started);
        self.ended = self.ended.max(ended);
    }
}

/// Min-heap entry for tasks of one job that started together on one host: end time in nanoseconds,
/// agent, job, and task count.
pub(crate) type TaskGroupEnd = Reverse<(u64, u32, u32, u64)>;

/// Converts seconds to integer nanoseconds, which are totally ordered.
pub(crate) fn to_nanos(seconds: f64) -> u64 {
    (seconds * 1e9) as u64
}

/// Simulates first-come, first-served scheduling with backfilling. A task is placed as soon as it
/// fits on any host.
pub(crate) fn simulate_omniscient(
    jobs: &[TraceJob],
    host_size: ResourceSize,
    agents: usize,
) -> Vec<JobTiming> {
    let mut free = vec![host_size; agents];
    let mut timings = vec![JobTiming::NOT_RUN; jobs.len()];
    let mut running: BinaryHeap<TaskGroupEnd> = BinaryHeap::new();
    let mut pending: VecDeque<(u32, u64)> = VecDeque::new();
    let mut arrived = 0;
    loop {
        let arrival = jobs.get(arrived).map(|it| to_nanos(it.submit_secs));
        let next_end = running.peek().map(|it| it.0.0);
        let Some(now) = [arrival, next_end].into_iter().flatten().min() else {
            return timings;
        };
        let mut freed_agents = Vec::new();
        while let Some(Reverse((at, agent, job, count))) = running.peek().copied()
            && at <= now
        {
            running.pop();
            let size = ResourceSize::of_task(&jobs[job as usize]);
            let it = &mut free[agent as usize];
            it.cpus += size.cpus * count as i64;
            it.mem += size.mem * count as i64;
            freed_agents.push(agent);
        }
        let already_pending = pending.len();
        while let Some(job) = jobs
            .get(arrived)
            .filter(|it| to_nanos(it.submit_secs) <= now)
        {
            pending.push_back((arrived as u32, job.tasks));
            arrived += 1;
        }
        freed_agents.sort_unstable();
        freed_agents.dedup();
        let seconds = now as f64 / 1e9;
        for (at, (job, count)) in pending.iter_mut().enumerate() {
            // A job that was already waiting can only fit on agents that just freed resources. A
            // new job can fit anywhere.
            if at >= BACKFILL_WINDOW && at < already_pending {
                continue;
            }
            let it = &jobs[*job as usize];
            let mut place = |agent: u32| {
                let size = ResourceSize::of_task(it);
                let available = &mut free[agent as usize];
                let placed = available.fit_count(size).min(*count);
                if placed > 0 {
                    available.cpus -= size.cpus * placed as i64;
                    available.mem -= size.mem * placed as i64;
                    *count -= placed;
                    timings[*job as usize].add(seconds, seconds + it.duration);
                    let end = to_nanos(seconds + it.duration);
                    running.push(Reverse((end, agent, *job, placed)));
                }
                *count > 0
            };
            if at < already_pending {
                freed_agents.iter().copied().all(&mut place);
            } else {
                (0..agents as u32).all(&mut place);
            };
        }
        pending.retain(|it| it.1 > 0);
    }
}
