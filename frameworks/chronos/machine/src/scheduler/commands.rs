//! What clients want.

use super::{Jobs, records, reconcile::OPEN};
use crate::{
    Job, Schedule,
    command::{Ask, Orphans, Place, Post, Refusal, Reply},
    graph::{Edge, JobName},
    job::{self, Dialect, Terms, Trigger},
    launch,
    notification::{Event, News},
    runs::{Cause, End, Given, Reason, Run, RunId, State, Stop},
    schedule::{Days, Skipped},
    state::VersionId,
};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tepui_driver_machine::{Row, Unfit, Write, storage_quota};

/// Bytes that a job may have as it is stored. The state service takes a row of 1 MiB, and a leader whose rows are not
/// taken has to make way.
const LARGEST: usize = 900 << 10;
/// Bytes that a single run may be given: they are in each row of it.
const GIVEN: usize = 100 << 10;
/// No two definitions of a job are of the same time.
const TICK: Duration = Duration::from_millis(1);
/// Bytes that the children of a removed job may take over from it, all together.
const INHERITED: usize = 32 << 20;
/// What a parent costs beside its name, in the row that counts its successes.
const EDGE: usize = 40;

/// A refusal is the answer.
type Answer = Result<Reply, Refusal>;

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::Invalid(text.into())
}

impl From<Unfit> for Refusal {
    fn from(unfit: Unfit) -> Refusal {
        match unfit {
            Unfit::Full { .. } => Refusal::Full(unfit.to_string()),
            _ => Refusal::Invalid(unfit.to_string()),
        }
    }
}

impl Jobs {
    pub(super) fn answer(&mut self, ask: Ask) -> Reply {
        let answer = match ask {
            Ask::Define(post, body) => self.define(post, &body),
            Ask::Restore(version) => self.restore(&version),
            Ask::Delete(job, orphans) => self.delete(&job, orphans),
            Ask::Disable(job, disabled) => self.disable(&job, disabled),
            Ask::Start(job, given) => self.start_by_hand(&job, given),
            Ask::Repeat(run) => self.repeat(&run),
            Ask::Stop(run) => self.end(&run),
            Ask::Succeed(job) => Ok(self.mark(&job)),
            Ask::Kill(job) => self.kill(&job),
            Ask::Cancel => Ok(self.cancel()),
            Ask::Report {
                task_id,
                is_success,
            } => Ok(self.report(&task_id, is_success)),
            Ask::Close(calendar, days) => self.close(&calendar, days),
            Ask::Told(until) => {
                self.told(until);
                Ok(Reply::Done)
            }
            Ask::Progress { job, task_id, more } => self.progress(&job, &task_id, more),
        };
        answer.unwrap_or_else(Reply::Refused)
    }

    /// A job that a client names.
    fn named(&self, job: &JobName) -> Result<Arc<Job>, Refusal> {
        let found = self.state.jobs.get(job).cloned();
        found.ok_or_else(|| invalid(format!("Job '{job}' not found")))
    }

    /// A run that a client names.
    fn named_run(&self, id: &RunId) -> Result<Arc<Run>, Refusal> {
        let found = self.state.runs.get(id).cloned();
        found.ok_or_else(|| invalid(format!("there is no run {id} (any more)")))
    }

    /// Those that are not over, the oldest first.
    pub(super) fn open_runs(&self, job: &JobName) -> Vec<Arc<Run>> {
        let runs = self.state.runs_of(job);
        runs.filter(|it| !it.is_over()).cloned().collect()
    }

    /// A job is to be this from now on. What runs goes on, and its end counts for the new text.
    fn define(&mut self, post: Post, body: &Value) -> Answer {
        let name = JobName::from(job::name(body).unwrap_or_default());
        let old = self.state.jobs.get(&name).cloned();
        match (post.place, &old) {
            (Place::Taken | Place::Kept, None) => {
                return Err(invalid(format!("Job '{name}' not found")));
            }
            (Place::Free, Some(_)) => {
                let text = format!("name: there is a job '{name}' already");
                return Err(Refusal::Conflict(text));
            }
            _ => {}
        }
        let terms = Terms {
            door: post.door,
            dialect: post.dialect,
            old: old.as_deref(),
            defaults: &self.settings.defaults,
            calendars: &self.state.calendars,
            now: self.now.wall,
        };
        let job = job::read(body, &terms)
            .map_err(|it| invalid(it.to_string()))?
            .job;
        let mut job = match &old {
            Some(old) => job.replacing(old),
            None => job,
        };
        if let (Place::Kept, Some(old)) = (post.place, &old) {
            job.tally = old.tally.clone();
        }
        // In 3.0 a new job can come before its parents, and counts as new until they are there.
        let is_new = old.as_ref().is_none_or(|it| !self.state.is_complete(it));
        let may_be_early = is_new && post.dialect == Dialect::V3;
        self.place(job, old, may_be_early)
    }

    /// A former definition takes the place of the present one.
    fn restore(&mut self, id: &VersionId) -> Answer {
        let present = self.named(&id.job)?;
        let former = self.state.versions.get(id).ok_or_else(|| {
            let text = format!("'{}' has no version {} (any more)", id.job, id.at.0);
            invalid(text)
        })?;
        let job = former.restored(&present, &self.state.calendars, self.now.wall);
        let job = job.map_err(|it| invalid(it.to_string()))?;
        self.place(job, Some(present), false)
    }

    /// Puts a job into its place, if its parents allow that.
    fn place(&mut self, mut job: Job, old: Option<Arc<Job>>, may_be_early: bool) -> Answer {
        let name = JobName::from(job.name.as_str());
        let parents = job.parents().iter().map(|it| JobName::from(it.as_str()));
        let parents: Vec<JobName> = parents.collect();
        // Plain data with texts as keys cannot fail.
        let bytes = serde_json::to_vec(&job).map_or(0, |it| it.len()) + EDGE * parents.len();
        if bytes > LARGEST {
            let text = format!("the job has {bytes} bytes, and {LARGEST} are taken");
            return Err(invalid(text));
        }
        self.room.admit(&[records::job(&name, Some(&job))])?;
        let missing = parents.iter().find(|it| !self.state.jobs.contains_key(*it));
        if let Some(missing) = missing.filter(|_| !may_be_early) {
            return Err(invalid(format!("parents: there is no job '{missing}'")));
        }
        let was_scheduled = old.as_ref().is_some_and(|it| it.schedule().is_some());
        if job.schedule().is_none() || !was_scheduled {
            let linked = self.state.graph.link(&name, &parents);
            if linked.map_err(|it| invalid(it.to_string()))? {
                self.touched.links(&name);
            }
        }
        job.version = match &old {
            Some(old) if old.is_defined_as(&job) => old.version,
            Some(old) => {
                self.keep_version(old.clone());
                self.now.wall.max(old.version.after(TICK))
            }
            None => self.now.wall,
        };
        self.needs.remove(&name);
        let skipped = old.map_or_else(Vec::new, |old| self.resume(&mut job, &old));
        self.put_job(job);
        self.skip_all(&name, skipped);
        Ok(Reply::Done)
    }

    /// A calendar has these days from now on, and none without any. Jobs that use it follow.
    fn close(&mut self, name: &Arc<str>, days: Option<Days>) -> Answer {
        let uses = |it: &&Arc<Job>| {
            let calendars = it.schedule().map_or(&[][..], |it| it.calendars());
            calendars.iter().any(|it| **it == **name)
        };
        let jobs: Vec<Arc<Job>> = self.state.jobs.values().filter(uses).cloned().collect();
        let mut calendars = self.state.calendars.clone();
        match (days, jobs.first()) {
            (Some(days), _) => drop(calendars.insert(name.clone(), Arc::new(days))),
            (None, None) => drop(calendars.remove(name)),
            (None, Some(job)) => {
                let text = format!(
                    "the job '{}' does not run on the days of '{name}'",
                    job.name
                );
                return Err(Refusal::Conflict(text));
            }
        }
        let days = calendars.get(name).map(|it| &**it);
        let mut writes = vec![records::calendar(name, days)];
        let mut changed = Vec::with_capacity(jobs.len());
        for user in &jobs {
            let mut job = (**user).clone();
            if let Some(schedule) = job.schedule_mut() {
                let names = schedule.calendars().to_vec();
                let closed = schedule.clone().closed_by(names, &calendars);
                *schedule = closed.map_err(|it| invalid(format!("'{}': {it}", user.name)))?;
            }
            writes.push(records::job(&JobName::from(job.name.as_str()), Some(&job)));
            changed.push(job);
            // Each has all days in its row. What never fits is not made as a whole first.
            if writes.len().is_power_of_two() {
                self.room.admit(&writes)?;
            }
        }
        self.room.admit(&writes)?;
        self.state.calendars = calendars;
        self.touched.calendar(name);
        for job in changed {
            self.put_job(job);
        }
        Ok(Reply::Done)
    }

    fn disable(&mut self, name: &JobName, disabled: bool) -> Answer {
        let job = self.named(name)?;
        if job.disabled != disabled {
            let mut next = Job {
                disabled,
                ..(*job).clone()
            };
            let skipped = self.resume(&mut next, &job);
            self.put_job(next);
            self.skip_all(name, skipped);
        }
        Ok(Reply::Done)
    }

    /// Of what was due while a job was disabled the last is enough, also where each is wanted otherwise.
    fn resume(&self, job: &mut Job, before: &Job) -> Vec<Skipped> {
        let is_back = before.disabled && !job.disabled;
        let schedule = job.schedule_mut().filter(|_| is_back);
        let skipped = schedule.and_then(|it| it.resume(self.now.wall));
        skipped.into_iter().collect()
    }

    fn delete(&mut self, name: &JobName, orphans: Orphans) -> Answer {
        let job = self.named(name)?;
        let children: Vec<JobName> = self.state.graph.children(name).cloned().collect();
        if orphans == Orphans::Refuse && !children.is_empty() {
            let text = format!("'{name}' is a parent of {}", children.join(", "));
            return Err(Refusal::Conflict(text));
        }
        // Plain data with texts as keys cannot fail.
        let trigger = serde_json::to_vec(&job.trigger).map_or(0, |it| it.len());
        let links = self.room.cost(&format!("{}{name}", records::LINKS));
        let each = trigger + links as usize;
        if orphans == Orphans::Inherit && each * children.len() > INHERITED {
            let text = format!(
                "'{name}' is a parent of {} jobs, and has too much for each of them to take over: \
                 children=detach leaves it out",
                children.len()
            );
            return Err(Refusal::Conflict(text));
        }
        // The rows of all children are written anew.
        let more = if orphans == Orphans::Inherit { each } else { 0 } as u64;
        let rows = children.iter().map(|it| {
            let names = [
                format!("{}{it}", records::JOBS),
                format!("{}{it}", records::LINKS),
            ];
            names.map(|it| self.room.cost(&it)).iter().sum::<u64>() + more
        });
        let (longest, step) = rows.fold((0, 0), |(longest, all), it| (it.max(longest), all + it));
        let is_long = orphans == Orphans::Inherit && longest > LARGEST as u64;
        let more = more * children.len() as u64;
        if is_long || !self.room.admits_change(more, step) {
            let way = match orphans {
                Orphans::Inherit => "children=detach needs less",
                _ => "delete some of them first",
            };
            let count = children.len();
            let text = format!(
                "'{name}' is a parent of {count} jobs, and there is no room to change them: {way}"
            );
            return Err(Refusal::Conflict(text));
        }
        for child in &children {
            self.orphan(child, name, &job, orphans);
        }
        for run in self.state.runs_of(name).cloned().collect::<Vec<_>>() {
            match run.state {
                State::Active => self.stop(&run, Stop::Removed),
                _ => self.forget_run(&run.id),
            }
        }
        self.forget_job(name);
        self.tell(News::new(Event::Removed, &job));
        Ok(Reply::Done)
    }

    /// A parent of a job goes.
    fn orphan(&mut self, child: &JobName, removed: &str, parent: &Job, orphans: Orphans) {
        let Some(mut job) = self.state.jobs.get(child).map(|it| (**it).clone()) else {
            // It was never there itself.
            return;
        };
        let graph = &mut self.state.graph;
        let edges = graph.parents(child).iter();
        let others: Vec<Edge> = edges.filter(|it| *it.parent != *removed).cloned().collect();
        let schedule = match (orphans, &parent.trigger) {
            (Orphans::Inherit, Trigger::Schedule(schedule)) => Some(schedule.clone()),
            (Orphans::Inherit, Trigger::Parents(_)) => {
                // The way is shorter than before, and no circle was there: nobody has to look for one.
                let parents = graph.without(removed, child).into_iter();
                graph.set(child, parents.map(Edge::new).collect());
                None
            }
            // Without any parent it waits for somebody to start it.
            _ => others
                .is_empty()
                .then(|| Box::new(Schedule::by_hand(self.now.wall))),
        };
        if schedule.is_some() || orphans != Orphans::Inherit {
            graph.set(child, others);
        }
        if let Trigger::Parents(parents) = &mut job.trigger {
            let edges = graph.parents(child).iter();
            parents.names = edges.map(|it| it.parent.to_string()).collect();
            if let Some(schedule) = schedule {
                job.trigger = Trigger::Schedule(schedule);
            }
        }
        self.touched.links(child);
        self.put_job(job);
    }

    /// Starts a job. When a run that was given the same waits already, that is the one.
    fn start_by_hand(&mut self, name: &JobName, given: Given) -> Answer {
        self.named(name)?;
        let bytes = given.bytes();
        if bytes > GIVEN {
            let text = format!("what the run is given has {bytes} bytes, and {GIVEN} are taken");
            return Err(invalid(text));
        }
        if bytes > 0 {
            // Each that waits has a row with it.
            let row = Row {
                name: format!("{}{name}", records::RUNS),
                value: vec![0; bytes].into(),
            };
            self.room.admit(&[Write::Put(row)])?;
        }
        let open = self.open_runs(name);
        let mut waiting = open.iter().filter(|it| it.waits_to_begin());
        let same = waiting.find(|it| it.given == given);
        if same.is_none() {
            self.admit_run(name, open.len())?;
        }
        Ok(Reply::Waits(match same {
            Some(run) => {
                let wanted = Run {
                    is_wanted: true,
                    ..(**run).clone()
                };
                self.put_run(wanted);
                run.id.clone()
            }
            None => self.start(name, Cause::Manual, None, given),
        }))
    }

    /// Whether a job of which so many runs are not over may have one more.
    fn admit_run(&self, name: &JobName, open: usize) -> Result<(), Refusal> {
        if open >= OPEN {
            let text = format!("{open} runs of '{name}' are not over yet");
            return Err(Refusal::Conflict(text));
        }
        match self.is_crowded() {
            true => Err(Refusal::Full(storage_quota::FULL.to_owned())),
            false => Ok(()),
        }
    }

    fn repeat(&mut self, id: &RunId) -> Answer {
        self.named(&id.job)?;
        let run = self.named_run(id)?;
        match run.end() {
            None => return Err(Refusal::Conflict(format!("the run {id} is not over"))),
            Some(End::Succeeded | End::Excused) => {
                let text = format!("the run {id} has succeeded: start the job anew instead");
                return Err(invalid(text));
            }
            _ => {}
        }
        let is_better = |it: &Run| !it.is_over() || it.end() == Some(End::Succeeded);
        let is_done = |it: &Arc<Run>| it.flow == run.flow && is_better(it);
        if self.state.runs_of(&id.job).any(is_done) {
            let text = format!("the run {id} is tried again already");
            return Err(Refusal::Conflict(text));
        }
        self.admit_run(&id.job, self.open_runs(&id.job).len())?;
        let (cause, flow) = (Cause::Repeat(id.clone()), run.flow.clone());
        let again = self.start(&id.job, cause, Some(flow), run.given.clone());
        Ok(Reply::Waits(again))
    }

    fn mark(&mut self, name: &JobName) -> Reply {
        if !self.state.jobs.contains_key(name) {
            return Reply::Nothing;
        }
        let id = RunId {
            job: name.clone(),
            at: self.fresh(name),
        };
        let entry = Run::new(id, Cause::Marked, None);
        self.put_run(entry.over(self.now.wall, End::Succeeded));
        Reply::Done
    }

    /// Ends what a job does, also what is left of a removed one. Runs that have not begun still will.
    fn kill(&mut self, name: &JobName) -> Answer {
        let open = self.open_runs(name);
        if open.is_empty() {
            self.named(name)?;
        }
        for run in open.iter().filter(|it| it.has_begun()) {
            match run.state {
                State::Waiting { .. } => {
                    let killed = (**run).clone().over(self.now.wall, End::Killed);
                    self.put_run(killed);
                }
                _ => self.stop(run, Stop::Killed),
            }
        }
        Ok(Reply::Done)
    }

    /// Ends one run, however far it is.
    fn end(&mut self, id: &RunId) -> Answer {
        let run = self.named_run(id)?;
        let end = match run.state {
            State::Over { .. } => {
                return Err(Refusal::Conflict(format!("the run {id} is over already")));
            }
            State::Waiting { .. } if run.has_begun() => End::Killed,
            State::Waiting { .. } => End::Skipped(Reason::Cancelled),
            State::Active | State::Reporting => {
                self.stop(&run, Stop::Killed);
                return Ok(Reply::Done);
            }
        };
        self.put_run((*run).clone().over(self.now.wall, end));
        Ok(Reply::Done)
    }

    fn stop(&mut self, run: &Run, why: Stop) {
        // What is left of a job that was removed has nothing to do with one that has its name now.
        let removed = run.stop.filter(|it| *it == Stop::Removed);
        self.put_run(Run {
            stop: removed.or(Some(why)),
            ..run.clone()
        });
    }

    fn cancel(&mut self) -> Reply {
        let waiting = self.state.runs.values().filter(|it| it.waits_to_begin());
        for run in waiting.cloned().collect::<Vec<_>>() {
            let end = End::Skipped(Reason::Cancelled);
            self.put_run((*run).clone().over(self.now.wall, end));
        }
        Reply::Done
    }

    fn report(&mut self, task_id: &str, is_success: bool) -> Reply {
        let run = self.tasks.get(task_id);
        let Some(run) = run.and_then(|it| self.state.runs.get(it)).cloned() else {
            return Reply::Nothing;
        };
        let rules = self.rules(&run);
        if rules.is_async || run.state == State::Reporting {
            let mut run = (*run).clone();
            run.report(is_success, &rules, self.now.wall);
            self.put_run(run);
        }
        Reply::Done
    }

    fn progress(&mut self, name: &JobName, task_id: &str, more: u64) -> Answer {
        let job = self.named(name)?;
        if !launch::is_task_id(task_id) {
            return Err(invalid(format!(
                "'{task_id}' is no task id like ct:1797000000123:0:{name}:"
            )));
        }
        if !job.data_processing {
            let text = format!("dataProcessingJobType: '{name}' is not a job that counts elements");
            return Err(invalid(text));
        }
        let is_meant = |it: &&Arc<Run>| it.attempts.iter().any(|it| it.task_id == task_id);
        let run = self.state.runs_of(name).rev().find(is_meant).cloned();
        let Some(run) = run else {
            return Ok(Reply::Nothing);
        };
        let mut run = (*run).clone();
        for it in run.attempts.iter_mut().filter(|it| it.task_id == task_id) {
            it.processed = it.processed.saturating_add(more);
        }
        self.put_run(run);
        Ok(Reply::Done)
    }
}
