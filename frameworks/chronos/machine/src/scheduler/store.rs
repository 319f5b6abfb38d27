//! The only way to change what is stored: the row, all that is counted, and what readers see change
//! together.

use super::{Jobs, completion::TIGHT, records};
use crate::{
    Job,
    graph::JobName,
    notification::{self, News},
    runs::{Run, RunId, State},
    state::{Activity, VersionId},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tepui_driver_machine::Timestamp;

/// What a step has changed.
#[derive(Debug, Default)]
pub(super) struct Touched {
    jobs: BTreeSet<JobName>,
    links: BTreeSet<JobName>,
    runs: BTreeSet<RunId>,
    versions: BTreeSet<VersionId>,
    news: BTreeSet<Timestamp>,
    calendars: BTreeSet<Arc<str>>,
}

/// What a run may take more than before, as far as is known before it is written.
pub(super) const RUN: u64 = 512;

impl Touched {
    /// About so many bytes are still to be stored.
    pub fn bytes(&self) -> u64 {
        self.runs.len() as u64 * RUN
    }

    /// The days of a calendar are not as before.
    pub fn calendar(&mut self, name: &Arc<str>) {
        self.calendars.insert(name.clone());
    }

    /// The parents of a job, or how they are counted, are not as before.
    pub fn links(&mut self, child: &JobName) {
        self.links.insert(child.clone());
    }
}

/// So many bytes are as much work as a run: a step of such writes is stored at once.
const BYTES: usize = 2 << 10;

/// What bytes cost that are written.
pub(super) fn effort(bytes: usize) -> usize {
    bytes / BYTES
}

impl Jobs {
    /// A job is made, or is not as before.
    pub(super) fn put_job(&mut self, job: Job) -> Arc<Job> {
        let (name, job) = (JobName::from(job.name.as_str()), Arc::new(job));
        // First what comes, so that no role is left that is still wanted.
        self.join(&job);
        let before = self.state.jobs.insert(name.clone(), job.clone());
        if let Some(before) = before {
            self.leave(&before);
        }
        self.due.insert(name.clone());
        self.effort = self.effort.saturating_sub(self.job_effort(&name));
        self.touched.jobs.insert(name);
        job
    }

    /// What it costs to write a job, or to launch it, as far as that is not little.
    pub(super) fn job_effort(&self, name: &JobName) -> usize {
        effort(self.room.cost(&format!("{}{name}", records::JOBS)) as usize)
    }

    /// A job is there, and offers to its role are of use.
    pub(super) fn join(&mut self, job: &Job) {
        if let Some(role) = job.role.as_ref().filter(|it| **it != self.settings.role) {
            let count = self.roles.entry(role.clone()).or_default();
            *count += 1;
            if *count == 1 {
                self.appetite.join(role);
            }
        }
    }

    /// It is not any more. Nothing is offered to a role of which no job is left.
    fn leave(&mut self, job: &Job) {
        let role = job.role.as_ref();
        if let Some(role) = role
            && let Some(count) = self.roles.get_mut(role)
        {
            *count -= 1;
            if *count == 0 {
                self.roles.remove(role);
                self.appetite.leave(role);
            }
        }
    }

    /// A job is not defined like this any more.
    pub(super) fn keep_version(&mut self, job: Arc<Job>) {
        let name = JobName::from(job.name.as_str());
        let id = VersionId {
            job: name.clone(),
            at: job.version,
        };
        let kept = match self.room.is_beyond(TIGHT) {
            // Others need the room to run.
            true => 0,
            false => self.settings.kept_versions,
        };
        self.state.versions.insert(id.clone(), job);
        self.touched.versions.insert(id);
        let count = self.state.versions_of(&name).count();
        self.forget_versions(&name, count.saturating_sub(kept));
    }

    /// The oldest definitions of a job are not remembered any more.
    pub(super) fn forget_versions(&mut self, job: &JobName, count: usize) {
        let versions = self.state.versions_of(job).take(count);
        let ids = versions.map(|it| VersionId {
            job: job.clone(),
            at: it.version,
        });
        for id in ids.collect::<Vec<_>>() {
            self.state.versions.remove(&id);
            self.touched.versions.insert(id);
        }
    }

    /// A job is gone, with all that is over.
    pub(super) fn forget_job(&mut self, name: &JobName) {
        self.forget_versions(name, usize::MAX);
        if let Some(before) = self.state.jobs.remove(name) {
            self.leave(&before);
        }
        self.state.graph.set(name, Vec::new());
        self.touched.links(name);
        self.needs.remove(name);
        self.due.insert(name.clone());
        self.touched.jobs.insert(name.clone());
    }

    /// A run is made, or is not as before. What follows from its end is done, too.
    pub(super) fn put_run(&mut self, run: Run) {
        let (id, run) = (run.id.clone(), Arc::new(run));
        let before = self.state.runs.insert(id.clone(), run.clone());
        if let Some(before) = &before {
            self.discount(before);
        }
        self.count(&run);
        self.due.insert(id.job.clone());
        if run.is_over() {
            self.deadlines.remove(&id);
        }
        self.touched.runs.insert(id);
        let effort = 1 + effort(run.given.bytes());
        self.effort = self.effort.saturating_sub(effort);
        if run.is_over() && before.is_none_or(|it| !it.is_over()) {
            self.follow(&run);
        }
    }

    /// A run is not remembered any more.
    pub(super) fn forget_run(&mut self, id: &RunId) {
        if let Some(before) = self.state.runs.remove(id) {
            self.discount(&before);
            self.deadlines.remove(id);
            self.touched.runs.insert(id.clone());
        }
    }

    /// A run is as it is now.
    pub(super) fn count(&mut self, run: &Run) {
        self.flows.add(run);
        self.unbegun += u64::from(run.waits_to_begin());
        if let State::Active | State::Reporting = run.state
            && let Some(attempt) = run.attempt()
        {
            let id = (attempt.task_id.clone(), run.id.clone());
            self.tasks.insert(id.0, id.1);
        }
        self.change_activity(run, |it| it + 1);
    }

    /// A run is not any more what it was when it was counted.
    fn discount(&mut self, run: &Run) {
        self.flows.remove(run);
        self.unbegun -= u64::from(run.waits_to_begin());
        self.queue.remove(&run.id);
        if let Some(attempt) = run.attempt() {
            self.tasks.remove(&attempt.task_id);
        }
        self.change_activity(run, |it| it - 1);
    }

    fn change_activity(&mut self, run: &Run, change: fn(u32) -> u32) {
        let job = &run.id.job;
        let mut activity = self.activity.get(job).copied().unwrap_or_default();
        match run.state {
            State::Waiting { .. } => activity.queued = change(activity.queued),
            State::Active | State::Reporting => activity.running = change(activity.running),
            State::Over { .. } => return,
        }
        match activity == Activity::default() {
            true => drop(self.activity.remove(job)),
            false => drop(self.activity.insert(job.clone(), activity)),
        }
    }

    /// Owners are to be told something.
    pub(super) fn tell(&mut self, news: News) {
        if !self.settings.has_news {
            return;
        }
        // Who tells them goes by their times, and clocks are set back.
        let last = self.state.news.get_max().map(|it| it.0);
        let last = last.max(self.last_news);
        let after_last = last.map(|it| it.after(Duration::from_millis(1)));
        let at = after_last.map_or(self.now.wall, |it| it.max(self.now.wall));
        self.last_news = Some(at);
        self.state.news.insert(at, Arc::new(news));
        self.touched.news.insert(at);
        let most = match self.is_crowded() {
            true => notification::MOST / 10,
            false => notification::MOST,
        };
        while self.state.news.len() > most
            && let Some((oldest, _)) = self.state.news.get_min().cloned()
        {
            self.told(oldest);
        }
    }

    /// Owners know everything up to this.
    pub(super) fn told(&mut self, until: Timestamp) {
        while let Some((at, _)) = self
            .state
            .news
            .get_min()
            .cloned()
            .filter(|it| it.0 <= until)
        {
            self.state.news.remove(&at);
            self.touched.news.insert(at);
        }
    }

    /// One row for each thing that the step has changed.
    pub(super) fn store(&mut self) {
        let touched = std::mem::take(&mut self.touched);
        let (state, write) = (&self.state, &mut self.out.write);
        for name in touched.jobs {
            write.push(records::job(&name, state.jobs.get(&name).map(|it| &**it)));
        }
        for name in touched.links {
            write.push(records::links(&name, state.graph.parents(&name)));
        }
        for name in touched.calendars {
            let days = state.calendars.get(&name).map(|it| &**it);
            write.push(records::calendar(&name, days));
        }
        for at in touched.news {
            write.push(records::news(at, state.news.get(&at).map(|it| &**it)));
        }
        for id in touched.versions {
            write.push(records::version(&id, state.versions.get(&id).map(|it| &**it)));
        }
        for id in touched.runs {
            write.push(records::run(&id, state.runs.get(&id).map(|it| &**it)));
        }
    }
}
