//! The agents on which a job's tasks have just failed. Such an agent is the emptiest, so it would
//! get every retry and every further index.

use crate::{graph::JobName, runs::Attempt};
use std::{collections::BTreeMap, time::Duration};
use tepui_framework_machine::{Instant, Now};

/// A failure counts if it comes this soon after the task's start.
const EARLY_FAILURE_TIME: Duration = Duration::from_secs(10);
/// How long the agent is then the job's last choice.
const AVOIDANCE_TIME: Duration = Duration::from_secs(300);
/// How long it gets no task of the job after one that did not even start, while other agents are busy.
const REST_TIME: Duration = Duration::from_secs(5);
/// A job that fails on more agents than this is itself at fault.
const MAX_AGENTS_PER_JOB: usize = 16;

/// The latest early failure of a job on an agent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    at: Instant,
    has_started: bool,
}

impl Failure {
    /// Returns whether the job should rather wait for another agent.
    pub fn is_resting(self, now: Instant) -> bool {
        !self.has_started && now < self.at + REST_TIME
    }

    fn is_recent(self, now: Instant) -> bool {
        now < self.at + AVOIDANCE_TIME
    }
}

/// The failures by job and agent ID.
#[derive(Debug, Default)]
pub(super) struct AvoidedAgents(BTreeMap<JobName, BTreeMap<String, Failure>>);

impl AvoidedAgents {
    /// Records an attempt that has just failed.
    pub fn record(&mut self, job: &JobName, attempt: &Attempt, now: Now) {
        let is_early = |started_at| now.wall.since(started_at) < EARLY_FAILURE_TIME;
        if !attempt.started_at.is_none_or(is_early) {
            return;
        }
        let failures = self.0.entry(job.clone()).or_default();
        failures.retain(|_, failure| failure.is_recent(now.monotonic));
        if failures.len() < MAX_AGENTS_PER_JOB || failures.contains_key(&attempt.agent_id) {
            let failure = Failure {
                at: now.monotonic,
                has_started: attempt.started_at.is_some(),
            };
            failures.insert(attempt.agent_id.clone(), failure);
        }
    }

    /// Returns why a job avoids an agent, if it does.
    pub fn get(&self, job: &JobName, agent_id: &str, now: Instant) -> Option<Failure> {
        let failure = *self.0.get(job)?.get(agent_id)?;
        failure.is_recent(now).then_some(failure)
    }

    /// Returns whether a job avoids some agent.
    pub fn has_any(&self, job: &JobName, now: Instant) -> bool {
        let mut failures = self.0.get(job).into_iter().flat_map(BTreeMap::values);
        failures.any(|failure| failure.is_recent(now))
    }

    /// Forgets a job that was deleted.
    pub fn remove(&mut self, job: &JobName) {
        self.0.remove(job);
    }
}
