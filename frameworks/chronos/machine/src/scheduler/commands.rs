//! Applies client commands.

use super::{ChronosScheduler, reconcile::MAX_UNFINISHED_RUNS, records, teams::Shares};
use crate::{
    Job, Schedule,
    command::{
        ChronosCommand, ChronosRejection, ChronosReply, DefineOptions, OrphanPolicy, WriteMode,
    },
    graph::{JobName, ParentEdge},
    job::{self, ChronosApiVersion, JobParseContext, JobTrigger},
    launch,
    notification::{NotificationEvent, OwnerNotification},
    runs::{Run, RunCause, RunId, RunOutcome, RunOverrides, RunState, SkipReason, StopReason},
    schedule::{ExcludedDays, SkippedDueTimes},
    state::VersionId,
};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{
    RecordWrite, StorageLimitError, StoredRecord, activity::ActivityKind, storage_quota,
};

/// Maximum size of a stored job. The state service limits a record to 1 MiB, and a leader whose
/// writes are rejected must step down.
const MAX_JOB_BYTES: usize = 900 << 10;
/// Maximum size of a run's overrides, which are part of every write of that run.
const MAX_OVERRIDES_BYTES: usize = 100 << 10;
/// Minimum gap between two versions of a job, which keeps their timestamps unique.
const MIN_VERSION_GAP: Duration = Duration::from_millis(1);
/// Maximum total size of the schedule or parents that the children of a deleted job inherit.
const MAX_INHERITED_BYTES: usize = 32 << 20;
/// Bytes per parent, in addition to its name, in the record that counts its successes.
const EDGE_OVERHEAD_BYTES: usize = 40;

/// The result of a command. An error becomes [`ChronosReply::Rejected`].
type ChronosCommandResult = Result<ChronosReply, ChronosRejection>;

fn invalid(message: impl Into<String>) -> ChronosRejection {
    ChronosRejection::Invalid(message.into())
}

fn disabled_or_enabled(is_disabled: bool) -> &'static str {
    if is_disabled { "disabled" } else { "enabled" }
}

impl From<StorageLimitError> for ChronosRejection {
    fn from(error: StorageLimitError) -> ChronosRejection {
        match error {
            StorageLimitError::QuotaExceeded { .. } => {
                ChronosRejection::QuotaExceeded(error.to_string())
            }
            _ => ChronosRejection::Invalid(error.to_string()),
        }
    }
}

impl ChronosScheduler {
    pub(super) fn handle_command(
        &mut self,
        command: ChronosCommand,
        shares: Shares,
    ) -> ChronosReply {
        let result = match command {
            ChronosCommand::WithinShares(command) => {
                Ok(self.handle_command(*command, Shares::Enforced))
            }
            ChronosCommand::DefineJob(options, body) => self.define_job(options, &body, shares),
            ChronosCommand::Submit(body, submission) => self.submit(&body, *submission, shares),
            ChronosCommand::RestoreVersion(version) => self.restore_version(&version, shares),
            ChronosCommand::DeleteJob(job, orphan_policy) => {
                self.delete_job(&job, orphan_policy, shares)
            }
            ChronosCommand::SetDisabled(job, disabled) => self.set_disabled(&job, disabled),
            ChronosCommand::SetParentSuccesses(job, successes) => {
                self.set_parent_successes(&job, &successes)
            }
            ChronosCommand::StartRun(job, overrides) => {
                self.start_manual_run(&job, overrides, shares)
            }
            ChronosCommand::RetryRun(run) => self.retry_run(&run, shares),
            ChronosCommand::StopRun(run) => self.stop_run(&run),
            ChronosCommand::MarkSuccessful(job) => self.mark_successful(&job),
            ChronosCommand::KillTasks(job) => self.kill_job_tasks(&job),
            ChronosCommand::CancelQueuedRuns => Ok(self.cancel_queued_runs()),
            ChronosCommand::ReportAsyncResult {
                task_id,
                is_success,
            } => Ok(self.report_async_result(&task_id, is_success)),
            ChronosCommand::SetCalendar(calendar, days) => self.set_calendar(&calendar, days),
            ChronosCommand::AcknowledgeNotifications(until) => {
                self.acknowledge_notifications(until);
                Ok(ChronosReply::Done)
            }
            ChronosCommand::ReportAgentHealth {
                timed_out,
                is_partition_suspected,
            } => {
                self.handle_agent_health(timed_out, is_partition_suspected);
                Ok(ChronosReply::Done)
            }
            ChronosCommand::ReportUnplaceable(reasons) => {
                self.unplaceable = Arc::new(reasons);
                Ok(ChronosReply::Done)
            }
            ChronosCommand::ReportProgress {
                job,
                task_id,
                additional_elements: additional,
            } => self.report_progress(&job, &task_id, additional),
        };
        result.unwrap_or_else(ChronosReply::Rejected)
    }

    /// Returns the job, or a rejection if it does not exist.
    pub(super) fn require_job(&self, job: &JobName) -> Result<Arc<Job>, ChronosRejection> {
        let found = self.state.jobs.get(job).cloned();
        found.ok_or_else(|| invalid(format!("Job '{job}' not found")))
    }

    /// Returns the run, or a rejection if it does not exist.
    fn require_run(&self, id: &RunId) -> Result<Arc<Run>, ChronosRejection> {
        let found = self.state.runs.get(id).cloned();
        found.ok_or_else(|| invalid(format!("run {id} not found; it may have been pruned")))
    }

    /// Returns the job's unfinished runs, oldest first.
    pub(super) fn unfinished_runs(&self, job: &JobName) -> Vec<Arc<Run>> {
        let runs = self.state.runs_of(job);
        runs.filter(|it| !it.is_finished()).cloned().collect()
    }

    /// Creates or replaces a job. Runs in progress continue, and their results count toward the new
    /// definition.
    fn define_job(
        &mut self,
        options: DefineOptions,
        body: &Value,
        shares: Shares,
    ) -> ChronosCommandResult {
        let name = JobName::from(job::job_name(body).unwrap_or_default());
        let old = self.state.jobs.get(&name).cloned();
        match (options.mode, &old) {
            (WriteMode::Replace | WriteMode::ReplaceKeepingCounters | WriteMode::Apply, None) => {
                return Err(invalid(format!("Job '{name}' not found")));
            }
            (WriteMode::Create, Some(_)) => {
                let message = format!("name: job '{name}' already exists");
                return Err(ChronosRejection::Conflict(message));
            }
            _ => {}
        }
        let context = JobParseContext {
            endpoint: options.endpoint,
            api_version: options.api_version,
            existing: old.as_deref(),
            defaults: &self.settings.defaults,
            calendars: &self.state.calendars,
            now: self.now.wall,
        };
        let job = job::parse_job(body, &context)
            .map_err(|it| invalid(it.to_string()))?
            .job;
        let mut job = match &old {
            Some(old) => job.replacing(old),
            None => job,
        };
        match (options.mode, &old) {
            (WriteMode::ReplaceKeepingCounters, Some(old)) => {
                job.tally = old.tally.clone();
                // An editor sends back the user that it was shown.
                if job.has_mesos_container() && job.run_as_user == old.shown_user() {
                    job.run_as_user.clone_from(&old.run_as_user);
                }
            }
            (WriteMode::Apply, Some(old)) => job = job.applied_to(old, body),
            _ => {}
        }
        // Chronos 3.0 accepts a new job before its parents exist. The job counts as new until they
        // all do.
        let is_new = old
            .as_ref()
            .is_none_or(|it| !self.state.has_all_parents(it));
        let allow_missing_parents = is_new && options.api_version == ChronosApiVersion::V3;
        self.install_definition(job, old, allow_missing_parents, shares)
    }

    /// Replaces the current definition with an earlier version.
    fn restore_version(&mut self, id: &VersionId, shares: Shares) -> ChronosCommandResult {
        let current = self.require_job(&id.job)?;
        let previous = self.state.versions.get(id).ok_or_else(|| {
            let message = format!(
                "job '{}' has no version {}; it may have been pruned",
                id.job, id.at.0
            );
            invalid(message)
        })?;
        let job = previous.restored(&current, &self.state.calendars, self.now.wall);
        let job = job.map_err(|it| invalid(it.to_string()))?;
        self.install_definition(job, Some(current), false, shares)
    }

    /// Stores a definition after checking its size, the storage quota and its parents.
    pub(super) fn install_definition(
        &mut self,
        mut job: Job,
        old: Option<Arc<Job>>,
        allow_missing_parents: bool,
        shares: Shares,
    ) -> ChronosCommandResult {
        if old.as_ref().is_some_and(|old| old.submission.is_some()) {
            let message = format!(
                "job '{}' is a submitted script, and cannot be changed; submit it again",
                job.name
            );
            return Err(ChronosRejection::Conflict(message));
        }
        let name = JobName::from(job.name.as_str());
        let parents = job.parents().iter().map(|it| JobName::from(it.as_str()));
        let parents: Vec<JobName> = parents.collect();
        // Serializing plain data with string keys cannot fail.
        let bytes =
            serde_json::to_vec(&job).map_or(0, |it| it.len()) + EDGE_OVERHEAD_BYTES * parents.len();
        if bytes > MAX_JOB_BYTES {
            let message =
                format!("the job definition is {bytes} bytes; the limit is {MAX_JOB_BYTES}");
            return Err(invalid(message));
        }
        if !job.disabled {
            self.require_team_not_removed(&job)?;
        }
        self.check_definition_shares(&job, shares)?;
        self.quota
            .check_writes(&[records::write_job(&name, Some(&job))])?;
        if let Some(old) = &old {
            self.check_index_change(old, &job)?;
        }
        let missing = parents.iter().find(|it| !self.state.jobs.contains_key(*it));
        if let Some(missing) = missing.filter(|_| !allow_missing_parents) {
            return Err(invalid(format!("parents: job '{missing}' not found")));
        }
        let was_scheduled = old.as_ref().is_some_and(|it| it.schedule().is_some());
        if job.schedule().is_none() || !was_scheduled {
            let result = self.state.graph.set_parents(&name, &parents);
            if result.map_err(|it| invalid(it.to_string()))? {
                self.changes.mark_links(&name);
            }
        }
        let change = match &old {
            None => Some((ActivityKind::JobCreated, "created")),
            Some(old) if !old.has_same_definition(&job) => {
                Some((ActivityKind::JobChanged, "changed"))
            }
            Some(old) if old.disabled != job.disabled => {
                Some((ActivityKind::JobChanged, disabled_or_enabled(job.disabled)))
            }
            Some(_) => None,
        };
        job.version = match &old {
            Some(old) if old.has_same_definition(&job) => old.version,
            Some(old) => {
                self.archive_version(old.clone());
                self.now.wall.max(old.version.after(MIN_VERSION_GAP))
            }
            None => self.now.wall,
        };
        self.demands.remove(&name);
        let skipped = old.map_or_else(Vec::new, |old| self.resume_schedule(&mut job, &old));
        let job = self.put_job(job);
        self.update_task_sets(&job);
        if let Some((kind, what)) = change {
            self.report_request(kind, &name, what);
        }
        self.record_skips(&name, skipped);
        Ok(ChronosReply::Done)
    }

    /// Sets the days of a calendar and updates the jobs that use it. `None` deletes the calendar.
    fn set_calendar(
        &mut self,
        name: &Arc<str>,
        days: Option<ExcludedDays>,
    ) -> ChronosCommandResult {
        let uses_calendar = |it: &&Arc<Job>| {
            let calendars = it.schedule().map_or(&[][..], |it| it.calendars());
            calendars.iter().any(|it| **it == **name)
        };
        let jobs: Vec<Arc<Job>> = self
            .state
            .jobs
            .values()
            .filter(uses_calendar)
            .cloned()
            .collect();
        let mut calendars = self.state.calendars.clone();
        match (days, jobs.first()) {
            (Some(days), _) => drop(calendars.insert(name.clone(), Arc::new(days))),
            (None, None) => drop(calendars.remove(name)),
            (None, Some(job)) => {
                let message = format!(
                    "calendar '{name}' is in use; remove it from the excludedCalendars of job \
                     '{}' first",
                    job.name
                );
                return Err(ChronosRejection::Conflict(message));
            }
        }
        let days = calendars.get(name).map(|it| &**it);
        let mut writes = vec![records::write_calendar(name, days)];
        let mut changed = Vec::with_capacity(jobs.len());
        for affected_job in &jobs {
            let mut job = (**affected_job).clone();
            if let Some(schedule) = job.schedule_mut() {
                let names = schedule.calendars().to_vec();
                let updated = schedule.clone().with_calendars(names, &calendars);
                *schedule =
                    updated.map_err(|it| invalid(format!("'{}': {it}", affected_job.name)))?;
            }
            writes.push(records::write_job(
                &JobName::from(job.name.as_str()),
                Some(&job),
            ));
            changed.push(job);
            // Each job's record holds a copy of the days. Check the quota along the way, so that an
            // oversized update fails before it is fully built.
            if writes.len().is_power_of_two() {
                self.quota.check_writes(&writes)?;
            }
        }
        self.quota.check_writes(&writes)?;
        self.state.calendars = calendars;
        self.changes.mark_calendar(name);
        for job in changed {
            self.put_job(job);
        }
        Ok(ChronosReply::Done)
    }

    fn set_disabled(&mut self, name: &JobName, disabled: bool) -> ChronosCommandResult {
        let job = self.require_job(name)?;
        if !disabled {
            self.require_team_not_removed(&job)?;
        }
        if job.disabled != disabled {
            let mut next = Job {
                disabled,
                awaiting_hand_over: false,
                ..(*job).clone()
            };
            let skipped = self.resume_schedule(&mut next, &job);
            self.put_job(next);
            self.report_request(
                ActivityKind::JobChanged,
                name,
                disabled_or_enabled(disabled),
            );
            self.record_skips(name, skipped);
        }
        Ok(ChronosReply::Done)
    }

    /// Resumes the schedule of a re-enabled job and returns the skipped due times. Only the last
    /// time missed while it was disabled can run, even with the `ALL` misfire policy.
    fn resume_schedule(&self, job: &mut Job, before: &Job) -> Vec<SkippedDueTimes> {
        let is_reenabled = before.disabled && !job.disabled;
        let schedule = job.schedule_mut().filter(|_| is_reenabled);
        let skipped = schedule.and_then(|it| it.resume(self.now.wall));
        skipped.into_iter().collect()
    }

    fn delete_job(
        &mut self,
        name: &JobName,
        orphan_policy: OrphanPolicy,
        shares: Shares,
    ) -> ChronosCommandResult {
        let job = self.require_job(name)?;
        let children: Vec<JobName> = self.state.graph.children(name).cloned().collect();
        if orphan_policy == OrphanPolicy::Reject && !children.is_empty() {
            let message = format!("job '{name}' is a parent of {}", children.join(", "));
            return Err(ChronosRejection::Conflict(message));
        }
        // Serializing plain data with string keys cannot fail.
        let trigger_bytes = serde_json::to_vec(&job.trigger).map_or(0, |it| it.len());
        let links_bytes = self
            .quota
            .stored_size(&format!("{}{name}", records::LINKS_PREFIX));
        let bytes_per_child = trigger_bytes + links_bytes as usize;
        if orphan_policy == OrphanPolicy::Inherit
            && bytes_per_child * children.len() > MAX_INHERITED_BYTES
        {
            let message = format!(
                "job '{name}' has {} children, and its schedule or parent list is too large for \
                 all of them to inherit; use children=detach",
                children.len()
            );
            return Err(ChronosRejection::Conflict(message));
        }
        // The records of all children are rewritten.
        let extra_bytes = if orphan_policy == OrphanPolicy::Inherit {
            bytes_per_child
        } else {
            0
        } as u64;
        let child_sizes = children.iter().map(|it| {
            let names = [
                format!("{}{it}", records::JOBS_PREFIX),
                format!("{}{it}", records::LINKS_PREFIX),
            ];
            names
                .map(|it| self.quota.stored_size(&it))
                .iter()
                .sum::<u64>()
                + extra_bytes
        });
        let (largest, step_bytes) =
            child_sizes.fold((0, 0), |(largest, all), it| (it.max(largest), all + it));
        let is_too_large = orphan_policy == OrphanPolicy::Inherit && largest > MAX_JOB_BYTES as u64;
        let extra_bytes = extra_bytes * children.len() as u64;
        if is_too_large || !self.quota.allows_rewrite(extra_bytes, step_bytes) {
            let remedy = match orphan_policy {
                OrphanPolicy::Inherit => "children=detach needs less space",
                _ => "delete some of the children first",
            };
            let limit = if is_too_large {
                format!("the limit of {MAX_JOB_BYTES} bytes per job")
            } else {
                "the storage quota (--state_quota)".to_owned()
            };
            let message =
                format!("updating the children of job '{name}' would exceed {limit}; {remedy}");
            return Err(ChronosRejection::Conflict(message));
        }
        let freed = (self.quota).stored_size(&format!("{}{name}", records::JOBS_PREFIX));
        if let Err(error) = self.check_growth(name, extra_bytes.saturating_sub(freed), shares) {
            let message = format!("{error}; children=detach needs less space");
            return Err(ChronosRejection::QuotaExceeded(message));
        }
        for child in &children {
            self.reparent_child(child, name, &job, orphan_policy);
        }
        for run in self.state.runs_of(name).cloned().collect::<Vec<_>>() {
            match run.state {
                RunState::Active => self.request_task_kill(&run, StopReason::Removed),
                _ => self.remove_run(&run.id),
            }
        }
        self.report_request(ActivityKind::JobDeleted, name, "deleted");
        self.remove_job(name);
        self.queue_notification(OwnerNotification::new(NotificationEvent::Removed, &job));
        Ok(ChronosReply::Done)
    }

    /// Updates a child whose parent `removed` is being deleted.
    fn reparent_child(
        &mut self,
        child: &JobName,
        removed: &str,
        parent: &Job,
        orphan_policy: OrphanPolicy,
    ) {
        let Some(mut job) = self.state.jobs.get(child).map(|it| (**it).clone()) else {
            // The child does not exist as a job.
            return;
        };
        let graph = &mut self.state.graph;
        let edges = graph.parents(child).iter();
        let others: Vec<ParentEdge> = edges.filter(|it| *it.parent != *removed).cloned().collect();
        let schedule = match (orphan_policy, &parent.trigger) {
            (OrphanPolicy::Inherit, JobTrigger::Schedule(schedule)) => Some(schedule.clone()),
            (OrphanPolicy::Inherit, JobTrigger::Parents(_)) => {
                // This only shortens paths in an acyclic graph, so no cycle check is needed.
                let parents = graph.parents_without(removed, child).into_iter();
                graph.set_edges(child, parents.map(ParentEdge::new).collect());
                None
            }
            // A child without parents runs only when started manually.
            _ => others
                .is_empty()
                .then(|| Box::new(Schedule::manual_only(self.now.wall))),
        };
        if schedule.is_some() || orphan_policy != OrphanPolicy::Inherit {
            graph.set_edges(child, others);
        }
        if let JobTrigger::Parents(parents) = &mut job.trigger {
            let edges = graph.parents(child).iter();
            parents.names = edges.map(|it| it.parent.to_string()).collect();
            if let Some(schedule) = schedule {
                job.trigger = JobTrigger::Schedule(schedule);
            }
        }
        self.changes.mark_links(child);
        self.put_job(job);
    }

    /// Queues a manual run. If a run with the same overrides is already queued, returns that run
    /// instead.
    fn start_manual_run(
        &mut self,
        name: &JobName,
        overrides: RunOverrides,
        shares: Shares,
    ) -> ChronosCommandResult {
        let job = self.require_job(name)?;
        self.require_handed_over(name)?;
        let variables = &overrides.environment_variables;
        if variables.iter().any(|it| it.secret.is_some()) {
            let message = "environmentVariables: a run cannot add a secret; set it in the job";
            return Err(invalid(message));
        }
        let bytes = overrides.encoded_len();
        if bytes > MAX_OVERRIDES_BYTES {
            let message = format!(
                "the run's arguments and environment variables are {bytes} bytes; the limit is \
                 {MAX_OVERRIDES_BYTES}"
            );
            return Err(invalid(message));
        }
        let unfinished = self.unfinished_runs(name);
        let mut waiting = unfinished.iter().filter(|it| it.awaits_first_attempt());
        let duplicate = waiting.find(|it| it.given == overrides && !it.is_partial());
        if duplicate.is_none() {
            self.admit_run(&job, &overrides, unfinished.len(), shares)?;
        }
        self.report_request(ActivityKind::JobRunStarted, name, "started manually");
        Ok(ChronosReply::Queued(match duplicate {
            Some(run) => {
                let wanted = Run {
                    is_wanted: true,
                    ..(**run).clone()
                };
                self.put_run(wanted);
                run.id.clone()
            }
            None => self.create_run(name, RunCause::Manual, None, overrides),
        }))
    }

    /// Checks that a job with `unfinished` runs may have another.
    pub(super) fn admit_run(
        &self,
        job: &Job,
        overrides: &RunOverrides,
        unfinished: usize,
        shares: Shares,
    ) -> Result<(), ChronosRejection> {
        let (name, bytes) = (&job.name, overrides.encoded_len());
        self.require_team_not_removed(job)?;
        // Like a scheduled run, a job's only run without overrides needs no share.
        if unfinished > 0 || bytes > 0 {
            self.check_run_shares(name, bytes as u64, shares)?;
        }
        if bytes > 0 {
            // Every queued run stores its overrides in its record.
            let record = StoredRecord {
                name: format!("{}{name}", records::RUNS_PREFIX),
                value: vec![0; bytes].into(),
            };
            self.quota.check_writes(&[RecordWrite::Put(record)])?;
        }
        if unfinished >= MAX_UNFINISHED_RUNS {
            let message = format!(
                "job '{name}' has too many unfinished runs ({unfinished}); wait for some to \
                 finish or stop them"
            );
            return Err(ChronosRejection::Conflict(message));
        }
        if self.is_quota_nearly_full() {
            Err(ChronosRejection::QuotaExceeded(
                storage_quota::QUOTA_FULL_MESSAGE.to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    fn retry_run(&mut self, id: &RunId, shares: Shares) -> ChronosCommandResult {
        let job = self.require_job(&id.job)?;
        self.require_handed_over(&id.job)?;
        let run = self.require_run(id)?;
        match run.outcome() {
            None => {
                return Err(ChronosRejection::Conflict(format!(
                    "run {id} has not finished"
                )));
            }
            Some(RunOutcome::Excused) if job.array.is_some() => {}
            Some(RunOutcome::Succeeded | RunOutcome::Excused) => {
                let message =
                    format!("run {id} succeeded and cannot be retried; start a new run instead");
                return Err(invalid(message));
            }
            _ => {}
        }
        let is_pending_or_successful =
            |it: &Run| !it.is_finished() || it.outcome() == Some(RunOutcome::Succeeded);
        let is_retry = |it: &Arc<Run>| it.flow == run.flow && is_pending_or_successful(it);
        if self.state.runs_of(&id.job).any(is_retry) {
            let message = format!("run {id} has already been retried");
            return Err(ChronosRejection::Conflict(message));
        }
        self.admit_run(
            &job,
            &run.given,
            self.unfinished_runs(&id.job).len(),
            shares,
        )?;
        let (cause, workflow) = (RunCause::Repeat(id.clone()), run.flow.clone());
        let retry_id = RunId::new(id.job.clone(), self.next_unique_timestamp(&id.job));
        self.put_run(Run {
            given: run.given.clone(),
            tasks: self.tasks_to_retry(&job, &run)?,
            ..Run::new(retry_id.clone(), cause, Some(workflow))
        });
        self.report_request(ActivityKind::JobRunStarted, &id.job, "retried manually");
        Ok(ChronosReply::Queued(retry_id))
    }

    fn mark_successful(&mut self, name: &JobName) -> ChronosCommandResult {
        if !self.state.jobs.contains_key(name) {
            return Ok(ChronosReply::NotFound);
        }
        self.require_handed_over(name)?;
        let id = RunId::new(name.clone(), self.next_unique_timestamp(name));
        self.report_request(ActivityKind::JobRunSucceeded, name, "marked as successful");
        let entry = Run::new(id, RunCause::Marked, None);
        self.put_run(entry.into_finished(self.now.wall, RunOutcome::Succeeded));
        Ok(ChronosReply::Done)
    }

    /// Kills the job's started runs, including those left over from a deleted job. Queued runs that
    /// have not started are unaffected.
    fn kill_job_tasks(&mut self, name: &JobName) -> ChronosCommandResult {
        let unfinished = self.unfinished_runs(name);
        if unfinished.is_empty() {
            self.require_job(name)?;
        }
        for run in unfinished.iter().filter(|it| it.has_started()) {
            match run.state {
                RunState::Waiting { .. } => {
                    let killed = (**run)
                        .clone()
                        .into_finished(self.now.wall, RunOutcome::Killed);
                    self.put_run(killed);
                }
                _ => self.request_task_kill(run, StopReason::Killed),
            }
        }
        Ok(ChronosReply::Done)
    }

    /// Kills or cancels one run, depending on its state.
    pub(super) fn stop_run(&mut self, id: &RunId) -> ChronosCommandResult {
        let run = self.require_run(id)?;
        let outcome = match run.state {
            RunState::Over { .. } => {
                return Err(ChronosRejection::Conflict(format!(
                    "run {id} has already finished"
                )));
            }
            RunState::Waiting { .. } if run.has_started() => RunOutcome::Killed,
            RunState::Waiting { .. } => RunOutcome::Skipped(SkipReason::Cancelled),
            RunState::Active | RunState::Reporting => {
                self.request_task_kill(&run, StopReason::Killed);
                return Ok(ChronosReply::Done);
            }
        };
        self.put_run((*run).clone().into_finished(self.now.wall, outcome));
        Ok(ChronosReply::Done)
    }

    fn request_task_kill(&mut self, run: &Run, reason: StopReason) {
        // Keep `Removed`: a leftover run of a deleted job must not be attributed to a new job of
        // the same name.
        let removed = run.stop.filter(|it| *it == StopReason::Removed);
        self.put_run(Run {
            stop: removed.or(Some(reason)),
            ..run.clone()
        });
    }

    fn cancel_queued_runs(&mut self) -> ChronosReply {
        let waiting = self
            .state
            .runs
            .values()
            .filter(|it| it.awaits_first_attempt());
        for run in waiting.cloned().collect::<Vec<_>>() {
            let outcome = RunOutcome::Skipped(SkipReason::Cancelled);
            self.put_run((*run).clone().into_finished(self.now.wall, outcome));
        }
        ChronosReply::Done
    }

    fn report_async_result(&mut self, task_id: &str, is_success: bool) -> ChronosReply {
        let run = self.runs_by_task.get(task_id);
        let Some(run) = run.and_then(|it| self.state.runs.get(it)).cloned() else {
            return ChronosReply::NotFound;
        };
        let policy = self.completion_policy(&run);
        if policy.is_async || run.state == RunState::Reporting {
            let mut run = (*run).clone();
            run.apply_report(is_success, &policy, self.now.wall);
            self.put_run(run);
        }
        ChronosReply::Done
    }

    fn report_progress(
        &mut self,
        name: &JobName,
        task_id: &str,
        additional: u64,
    ) -> ChronosCommandResult {
        let job = self.require_job(name)?;
        if !launch::is_task_id(task_id) {
            return Err(invalid(format!(
                "'{task_id}' is not a task ID like ct:1797000000123:0:{name}:"
            )));
        }
        if !job.data_processing {
            let message =
                format!("dataProcessingJobType: must be true for job '{name}' to report progress");
            return Err(invalid(message));
        }
        let has_task = |it: &&Arc<Run>| it.attempts.iter().any(|it| it.task_id == task_id);
        let current = self.runs_by_task.get(task_id).filter(|it| it.job == *name);
        let current = current.and_then(|it| self.state.run(it));
        let run = current
            .or_else(|| self.state.runs_of(name).rev().find(has_task))
            .cloned();
        let Some(run) = run else {
            return Ok(ChronosReply::NotFound);
        };
        let mut run = (*run).clone();
        for it in run.attempts.iter_mut().filter(|it| it.task_id == task_id) {
            it.processed = it.processed.saturating_add(additional);
        }
        self.put_run(run);
        Ok(ChronosReply::Done)
    }
}
