//! Submitted scripts: gives them IDs, holds them back for their dependencies, and collects the finished
//! ones.

use super::{
    ChronosScheduler, completion::SHRINK_HISTORY_QUOTA_PERCENT, teams::Shares, timers::ChronosTimer,
};
use crate::{
    Job, Schedule,
    command::{ChronosRejection, ChronosReply},
    graph::JobName,
    job::{
        self, ChronosApiVersion, Dependency, DependencyCondition, JobEndpoint, JobParseContext,
        JobTrigger, Submission,
    },
    runs::{RunCause, RunOutcome, RunOverrides, SkipReason},
    shares::owner_of_job,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_framework_machine::Instant;

/// An ID is at least the number of seconds since this time, 2027-01-01. So the IDs of collected scripts,
/// which name output files, are not used again.
const ID_EPOCH_SECONDS: i64 = 1_798_761_600;
const COLLECTION_INTERVAL: Duration = Duration::from_secs(10);
/// A team's oldest finished scripts beyond this number are collected early.
const MAX_FINISHED: usize = 1000;
/// Even then, a script stays this long, so that a workflow engine learns how it has ended.
const MIN_RETENTION: Duration = Duration::from_secs(300);

/// What is derived from the stored submissions.
#[derive(Debug, Default)]
pub(super) struct Submissions {
    /// `None` until the first submission of this term.
    next_id: Option<u64>,
    /// The scripts that wait for each job.
    waiters: BTreeMap<JobName, BTreeSet<JobName>>,
    /// The finished scripts by team and ID, each with when this leader first saw it so.
    finished: BTreeMap<String, BTreeMap<u64, (JobName, Instant)>>,
}

impl ChronosScheduler {
    pub(super) fn submit(
        &mut self,
        definition: &Value,
        mut submission: Submission,
        shares: Shares,
    ) -> Result<ChronosReply, ChronosRejection> {
        let context = JobParseContext {
            endpoint: JobEndpoint::Iso8601,
            api_version: ChronosApiVersion::V3,
            existing: None,
            defaults: &self.settings.defaults,
            calendars: &self.state.calendars,
            now: self.now.wall,
        };
        let parsed = job::parse_job(definition, &context);
        let mut job = parsed
            .map_err(|error| ChronosRejection::Invalid(error.to_string()))?
            .job;
        submission
            .validate(&job)
            .map_err(ChronosRejection::Invalid)?;
        let mut awaited = submission
            .after
            .iter()
            .map(|dependency| dependency.job.as_str());
        let is_script = |name: &str| {
            self.state
                .jobs
                .get(name)
                .is_some_and(|job| job.submission.is_some())
        };
        if let Some(unknown) = awaited.find(|name| !is_script(name)) {
            let message = format!("dependency: there is no submitted script '{unknown:.200}'");
            return Err(ChronosRejection::Invalid(message));
        }
        submission.id = self.first_free_id();
        let name_with = |id: u64| format!("{}-{id}", job.name);
        while self
            .state
            .jobs
            .contains_key(name_with(submission.id).as_str())
        {
            submission.id += 1;
        }
        job.name = name_with(submission.id);
        let (name, next_id) = (JobName::from(job.name.as_str()), submission.next_id());
        let default_limit = self.settings.default_time_limit;
        let default_limit = default_limit.and_then(|limit| limit.as_secs().try_into().ok());
        job.max_completion_time = job.max_completion_time.or(default_limit);
        job.trigger = JobTrigger::Schedule(Box::new(Schedule::manual_only(self.now.wall)));
        job.submission = Some(Arc::new(submission));
        self.check_run_shares(&name, 0, shares)?;
        self.admit_run(&job, &RunOverrides::default(), 0, shares)?;
        self.install_definition(job, None, false, shares)?;
        self.submissions.next_id = Some(next_id);
        let run = self.create_run(&name, RunCause::Manual, None, RunOverrides::default());
        Ok(ChronosReply::Queued(run))
    }

    fn first_free_id(&self) -> u64 {
        let after_stored = || {
            let stored = self
                .state
                .jobs
                .values()
                .filter_map(|job| job.submission.as_ref());
            stored
                .map(|submission| submission.next_id())
                .max()
                .unwrap_or(1)
        };
        let of_clock = u64::try_from(self.now.wall.0 / 1000 - ID_EPOCH_SECONDS).unwrap_or(0);
        of_clock.max(self.submissions.next_id.unwrap_or_else(after_stored))
    }

    /// Follows a change of a job, which may be a script or may have been one.
    pub(super) fn reconcile_submission(&mut self, name: &JobName) {
        // They register again if they still wait.
        let waiters = self.submissions.waiters.remove(name);
        self.dirty_jobs.extend(waiters.into_iter().flatten());
        let Some(job) = self.state.jobs.get(name).cloned() else {
            return;
        };
        let Some(submission) = &job.submission else {
            return;
        };
        self.check_dependencies(name, &job, submission);
        let team = owner_of_job(name).unwrap_or_default().to_owned();
        let was_idle = self.submissions.finished.is_empty();
        if self.state.runs_of(name).all(|run| run.is_finished()) {
            let finished = self.submissions.finished.entry(team).or_default();
            let entry = finished.entry(submission.id);
            entry.or_insert((name.clone(), self.now.monotonic));
            if was_idle {
                self.schedule_collection();
            }
        } else if let Some(finished) = self.submissions.finished.get_mut(&team) {
            finished.remove(&submission.id);
        }
    }

    /// Drops the dependencies that are met, so that their scripts can be collected. Cancels the run if
    /// one can no longer be met.
    fn check_dependencies(&mut self, name: &JobName, job: &Job, submission: &Submission) {
        let (mut pending, mut is_doomed) = (Vec::new(), false);
        for dependency in &submission.after {
            match self.is_met(dependency) {
                Some(is_met) => is_doomed |= !is_met,
                None => pending.push(dependency.clone()),
            }
        }
        if is_doomed {
            pending.clear();
            for run in self.unfinished_runs(name) {
                let outcome = RunOutcome::Skipped(SkipReason::Dependency);
                self.put_run((*run).clone().into_finished(self.now.wall, outcome));
            }
        }
        for dependency in &pending {
            let waiters = self
                .submissions
                .waiters
                .entry(dependency.job.as_str().into());
            waiters.or_default().insert(name.clone());
        }
        if pending.len() < submission.after.len() {
            let submission = Submission {
                after: pending,
                ..submission.clone()
            };
            self.put_job(Job {
                submission: Some(Arc::new(submission)),
                ..job.clone()
            });
        }
    }

    /// Returns `None` while that is still open.
    fn is_met(&self, dependency: &Dependency) -> Option<bool> {
        let name = JobName::from(dependency.job.as_str());
        let run = self.state.runs_of(&name).next_back();
        if let Some(run) = run.filter(|run| !run.is_finished()) {
            let is_met = dependency.condition == DependencyCondition::Started && run.has_started();
            return is_met.then_some(true);
        }
        // A full storage quota leaves a job only its counters.
        let has_succeeded = match run {
            Some(run) => run.outcome() == Some(RunOutcome::Succeeded),
            None => (self.state.jobs.get(&name)).is_some_and(|job| job.tally.success_count > 0),
        };
        Some(match dependency.condition {
            DependencyCondition::Started | DependencyCondition::Ended => true,
            DependencyCondition::Succeeded => has_succeeded,
            DependencyCondition::Failed => !has_succeeded,
        })
    }

    fn schedule_collection(&mut self) {
        let at = self.now.monotonic + COLLECTION_INTERVAL;
        self.timers.reset(at, ChronosTimer::CollectSubmissions);
    }

    /// Removes the finished scripts that are old, or whose room is needed. Ages are measured by this
    /// leader alone, so a wrong clock removes nothing.
    pub(super) fn collect_submissions(&mut self) {
        let mut teams = std::mem::take(&mut self.submissions.finished);
        for finished in teams.values_mut() {
            let mut count = finished.len();
            finished.retain(|_, (name, since)| {
                let age = self.now.monotonic.saturating_since(*since);
                let needs_room = age >= MIN_RETENTION
                    && (count > MAX_FINISHED
                        || self.is_storage_above(SHRINK_HISTORY_QUOTA_PERCENT, name));
                let is_due = age >= self.settings.submission_retention || needs_room;
                let is_kept = self.state.jobs.contains_key(name)
                    && !(is_due && self.work_budget > 0 && self.remove_finished(name));
                count -= usize::from(!is_kept);
                is_kept
            });
        }
        teams.retain(|_, finished| !finished.is_empty());
        if !teams.is_empty() {
            self.schedule_collection();
        }
        self.submissions.finished = teams;
    }

    /// Removes a script with its runs, unless it has been started again or has become a parent.
    fn remove_finished(&mut self, name: &JobName) -> bool {
        let is_parent = self.state.graph.children(name).next().is_some();
        if is_parent || !self.unfinished_runs(name).is_empty() {
            return false;
        }
        let runs: Vec<_> = self.state.runs_of(name).map(|run| run.id.clone()).collect();
        runs.iter().for_each(|id| self.remove_run(id));
        self.remove_job(name);
        self.work_budget = self.work_budget.saturating_sub(1 + runs.len());
        true
    }
}
