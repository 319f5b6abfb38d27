//! The only mutators of stored state. Each keeps the record, the derived indexes and the readers'
//! view in sync.

use super::{ChronosScheduler, completion::SHRINK_HISTORY_QUOTA_PERCENT, records};
use crate::{
    Job,
    graph::JobName,
    notification::{self, OwnerNotification},
    runs::{Run, RunId, RunState},
    shares::{owner_of_job, role_weight},
    state::{JobActivity, VersionId},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tepui_framework_machine::Timestamp;

/// The keys of the records that the current step has changed.
#[derive(Debug, Default)]
pub(super) struct ChangedKeys {
    jobs: BTreeSet<JobName>,
    links: BTreeSet<JobName>,
    runs: BTreeSet<RunId>,
    versions: BTreeSet<VersionId>,
    notifications: BTreeSet<Timestamp>,
    calendars: BTreeSet<Arc<str>>,
}

/// The estimated growth of a run's record per change, before its real size is known.
pub(crate) const ESTIMATED_RUN_BYTES: u64 = 512;

impl ChangedKeys {
    /// Estimates the bytes that this step will add to storage.
    pub fn estimated_bytes(&self) -> u64 {
        self.runs.len() as u64 * ESTIMATED_RUN_BYTES
    }

    /// Marks a run or a member as changed.
    pub fn mark_run(&mut self, id: RunId) {
        self.runs.insert(id);
    }

    /// Marks a calendar as changed.
    pub fn mark_calendar(&mut self, name: &Arc<str>) {
        self.calendars.insert(name.clone());
    }

    /// Marks a job's parents or their success counts as changed.
    pub fn mark_links(&mut self, child: &JobName) {
        self.links.insert(child.clone());
    }
}

/// Number of written bytes that cost as much work budget as one run. A whole step of such writes is
/// stored at once.
const BYTES_PER_WORK_UNIT: usize = 2 << 10;

/// Returns the work budget that writing `bytes` costs.
pub(super) fn work_units(bytes: usize) -> usize {
    bytes / BYTES_PER_WORK_UNIT
}

impl ChronosScheduler {
    /// Inserts or updates a job.
    pub(super) fn put_job(&mut self, job: Job) -> Arc<Job> {
        let (name, job) = (JobName::from(job.name.as_str()), Arc::new(job));
        // Retain the new role before releasing the old one, so that an unchanged role is never
        // dropped.
        self.retain_role(&job);
        let previous = self.state.jobs.insert(name.clone(), job.clone());
        if let Some(previous) = previous {
            self.release_role(&previous);
        }
        self.dirty_jobs.insert(name.clone());
        self.work_budget = self.work_budget.saturating_sub(self.job_work_units(&name));
        self.changes.jobs.insert(name);
        job
    }

    /// Returns the extra work budget that writing or launching a job costs. Zero for a small job.
    pub(super) fn job_work_units(&self, name: &JobName) -> usize {
        work_units(
            self.quota
                .stored_size(&format!("{}{name}", records::JOBS_PREFIX)) as usize,
        )
    }

    /// Counts a job's role, and subscribes to the role for its first job.
    pub(super) fn retain_role(&mut self, job: &Job) {
        if let Some(role) = job.role.as_ref().filter(|it| **it != self.settings.role) {
            let count = self.role_ref_counts.entry(role.clone()).or_default();
            *count += 1;
            if *count == 1 {
                self.offer_demand.add_role(role);
                let owner = role.split('/').next();
                self.role_weights.replace(owner, 0, role_weight(role));
            }
        }
    }

    /// Reverts [`ChronosScheduler::retain_role`], and unsubscribes from the role after its last
    /// job.
    fn release_role(&mut self, job: &Job) {
        let role = job.role.as_ref();
        if let Some(role) = role
            && let Some(count) = self.role_ref_counts.get_mut(role)
        {
            *count -= 1;
            if *count == 0 {
                self.role_ref_counts.remove(role);
                self.offer_demand.remove_role(role);
                let owner = role.split('/').next();
                self.role_weights.replace(owner, role_weight(role), 0);
            }
        }
    }

    /// Adds a replaced definition to the version history and prunes the oldest versions.
    pub(super) fn archive_version(&mut self, job: Arc<Job>) {
        let name = JobName::from(job.name.as_str());
        let id = VersionId::new(name.clone(), job.version);
        let max_versions = if self.is_storage_above(SHRINK_HISTORY_QUOTA_PERCENT, &name) {
            // Leave the space for runs.
            0
        } else {
            self.settings.retained_versions
        };
        self.state.versions.insert(id.clone(), job);
        self.changes.versions.insert(id);
        let count = self.state.versions_of(&name).count();
        self.remove_oldest_versions(&name, count.saturating_sub(max_versions));
    }

    /// Removes the `count` oldest versions of a job.
    pub(super) fn remove_oldest_versions(&mut self, job: &JobName, count: usize) {
        let versions = self.state.versions_of(job).take(count);
        let ids = versions.map(|it| VersionId::new(job.clone(), it.version));
        for id in ids.collect::<Vec<_>>() {
            self.state.versions.remove(&id);
            self.changes.versions.insert(id);
        }
    }

    /// Removes a job with its versions and its edges to parents. The caller handles its runs.
    pub(super) fn remove_job(&mut self, name: &JobName) {
        self.remove_oldest_versions(name, usize::MAX);
        if let Some(previous) = self.state.jobs.remove(name) {
            self.release_role(&previous);
        }
        self.state.graph.set_edges(name, Vec::new());
        self.changes.mark_links(name);
        self.avoided_agents.remove(name);
        self.demands.remove(name);
        self.dirty_jobs.insert(name.clone());
        self.changes.jobs.insert(name.clone());
    }

    /// Inserts or updates a run or a member. If it just ended, also applies the effects of that.
    pub(super) fn put_run(&mut self, run: Run) {
        if run.id.index.is_some() {
            return self.put_member(run);
        }
        let (id, run) = (run.id.clone(), Arc::new(run));
        let previous = self.state.runs.insert(id.clone(), run.clone());
        if let Some(previous) = &previous {
            self.unindex_run(previous);
            if previous.stop != run.stop {
                self.mark_members_dirty(&id);
            }
        }
        // An array stays in the queue while it launches.
        let is_array = run.tasks.is_some() && !run.is_gang();
        if !is_array || run.state != RunState::Active || run.stop.is_some() {
            self.launch_queue.remove(&id);
        }
        self.index_run(&run);
        self.dirty_jobs.insert(id.job.clone());
        if run.is_finished() {
            self.deadlines.remove(&id);
        }
        self.changes.runs.insert(id);
        let cost = 1 + work_units(run.given.encoded_len());
        self.work_budget = self.work_budget.saturating_sub(cost);
        if run.is_finished() && previous.is_none_or(|it| !it.is_finished()) {
            self.handle_run_finished(&run);
        }
    }

    /// Removes a run.
    pub(super) fn remove_run(&mut self, id: &RunId) {
        if let Some(previous) = self.state.runs.remove(id) {
            self.unindex_run(&previous);
            self.launch_queue.remove(id);
            self.remove_members(id, |_| true);
            self.usage.remove(id, self.now);
            self.deadlines.remove(id);
            self.changes.runs.insert(id.clone());
        }
    }

    /// Adds a run in its current state to the derived indexes and counters.
    pub(super) fn index_run(&mut self, run: &Run) {
        self.workflows.add(run);
        self.track_usage(run);
        let (owner, is_unstarted) = (owner_of_job(&run.id.job), run.awaits_first_attempt());
        self.unstarted_runs.replace(owner, 0, is_unstarted.into());
        if let Some(task_id) = run.awaited_task() {
            self.runs_by_task.insert(task_id.to_owned(), run.id.clone());
        }
        self.update_activity(run, |it| it + 1);
    }

    /// Reverts [`ChronosScheduler::index_run`].
    fn unindex_run(&mut self, run: &Run) {
        self.workflows.remove(run);
        let (owner, is_unstarted) = (owner_of_job(&run.id.job), run.awaits_first_attempt());
        self.unstarted_runs.replace(owner, is_unstarted.into(), 0);
        if let Some(task_id) = run.awaited_task() {
            self.runs_by_task.remove(task_id);
        }
        self.update_activity(run, |it| it - 1);
    }

    fn update_activity(&mut self, run: &Run, change: fn(u32) -> u32) {
        let job = &run.id.job;
        let mut activity = self.activity.get(job).copied().unwrap_or_default();
        match run.state {
            RunState::Waiting { .. } => activity.queued = change(activity.queued),
            RunState::Active | RunState::Reporting => activity.running = change(activity.running),
            RunState::Over { .. } => return,
        }
        if activity == JobActivity::default() {
            self.activity.remove(job);
        } else {
            self.activity.insert(job.clone(), activity);
        }
    }

    /// Queues a notification for a job's owners. A full queue drops older ones.
    pub(super) fn queue_notification(&mut self, notification: OwnerNotification) {
        if !self.settings.notifications_enabled {
            return;
        }
        // Delivery is tracked by timestamp, so timestamps must increase even if the clock is set
        // back.
        let last = self.state.notifications.get_max().map(|it| it.0);
        let last = last.max(self.last_notification_at);
        let after_last = last.map(|it| it.after(Duration::from_millis(1)));
        let at = after_last.map_or(self.now.wall, |it| it.max(self.now.wall));
        self.last_notification_at = Some(at);
        self.state.notifications.insert(at, Arc::new(notification));
        self.changes.notifications.insert(at);
        let limit = if self.is_quota_nearly_full() {
            notification::MAX_PENDING / 10
        } else {
            notification::MAX_PENDING
        };
        while self.state.notifications.len() > limit
            && let Some(dropped) = self.notification_to_drop()
        {
            self.state.notifications.remove(&dropped);
            self.changes.notifications.insert(dropped);
        }
    }

    /// Removes all notifications up to and including `until`.
    pub(super) fn acknowledge_notifications(&mut self, until: Timestamp) {
        while let Some((at, _)) = self
            .state
            .notifications
            .get_min()
            .cloned()
            .filter(|it| it.0 <= until)
        {
            self.state.notifications.remove(&at);
            self.changes.notifications.insert(at);
        }
    }

    /// Emits one write for each record that the step has changed.
    pub(super) fn persist_changes(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        let (state, writes) = (&self.state, &mut self.output.writes);
        for name in changes.jobs {
            writes.push(records::write_job(
                &name,
                state.jobs.get(&name).map(|it| &**it),
            ));
        }
        for name in changes.links {
            writes.push(records::write_links(&name, state.graph.parents(&name)));
        }
        for name in changes.calendars {
            let days = state.calendars.get(&name).map(|it| &**it);
            writes.push(records::write_calendar(&name, days));
        }
        for at in changes.notifications {
            writes.push(records::write_notification(
                at,
                state.notifications.get(&at).map(|it| &**it),
            ));
        }
        for id in changes.versions {
            writes.push(records::write_version(
                &id,
                state.versions.get(&id).map(|it| &**it),
            ));
        }
        for id in changes.runs {
            writes.push(records::write_run(&id, state.run(&id).map(|it| &**it)));
        }
    }
}
