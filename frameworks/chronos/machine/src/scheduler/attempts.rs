//! Starts the attempts of placed runs, and builds their tasks.

use super::{ChronosScheduler, completion::SHRINK_HISTORY_QUOTA_PERCENT};
use crate::{
    Job,
    graph::JobName,
    job::JobGang,
    launch::{self, RunLaunch},
    runs::{Attempt, Run, RunCause, RunId, RunState, TaskSet},
};
use std::time::Duration;
use tepui_framework_machine::{
    Timestamp,
    gang::{self, Gang},
    offer_matching::{OfferMatch, OfferRemainder},
};
use tepui_model::wire::TaskInfo;
use tepui_workload::chunk::CHUNK_VARIABLE;

/// The offer of one task, and the resources that were matched there.
pub(super) type Place<'a> = (&'a OfferRemainder, OfferMatch);

impl ChronosScheduler {
    /// Returns the run's tasks for the places, in their order.
    pub(super) fn launch_run(&mut self, id: &RunId, mut places: Vec<Place<'_>>) -> Vec<TaskInfo> {
        let (Some(job), Some(run)) = (self.state.jobs.get(&id.job), self.state.runs.get(id)) else {
            return Vec::new();
        };
        let (job, mut run) = (job.clone(), (**run).clone());
        let stamp = match run.stamp {
            None => id.at,
            Some(_) => self.next_unique_timestamp(&id.job),
        };
        // The queue lags behind a change that has used up a step's work budget.
        let gang = match job.gang {
            Some(it) if it.count as usize != places.len() => return Vec::new(),
            Some(it) => {
                self.remove_members(id, |_| true);
                run.tasks = TaskSet::of(&job);
                Some(self.form_gang(it, &format!("{id}/{}", stamp.0), &places))
            }
            None => {
                places.truncate(self.launchable(&job, &run) as usize);
                None
            }
        };
        self.report_launch(&run);
        run.stamp = Some(stamp);
        let mut tasks = Vec::with_capacity(places.len());
        for (places_left, place) in (1..=places.len() as u32).rev().zip(places) {
            let mut member = self.next_member(&mut run);
            if let Some(member) = &mut member {
                member.chunk_end = self.max_chunk_end(&job, &run, member, places_left);
            }
            let (attempt, mut task) = self.build_attempt(&job, &run, member.as_mut(), place);
            if let Some(mut member) = member {
                if let Some((tasks, last)) = run.tasks.as_mut().zip(member.chunk_end) {
                    tasks.pending.remove_up_to(last);
                }
                member.start_attempt(stamp, attempt.clone());
                self.put_member(member);
            }
            if run.state != RunState::Active {
                run.start_attempt(stamp, attempt);
            }
            if let Some(gang) = &gang {
                gang.prepare(tasks.len() as u32, &mut task);
            }
            tasks.push(task);
        }
        if self.is_storage_above(SHRINK_HISTORY_QUOTA_PERCENT, &id.job) {
            run.prune_attempts(1);
        }
        if job.array.is_some() {
            self.enqueue(&job, &run, &self.lane_of(&id.job, &job));
        }
        self.put_run(run);
        tasks
    }

    fn form_gang(&self, definition: JobGang, launch_id: &str, places: &[Place<'_>]) -> Gang {
        let members = places.iter().map(|(offer, matched)| gang::Member {
            address: offer.address.clone(),
            ports: matched.ports.iter().flatten().copied().collect(),
        });
        let key = || gang::mpi_key(&self.settings.mpi_secret, launch_id);
        Gang::new(&Vec::from_iter(members), definition.mpi.then(key))
    }

    /// Returns the member that starts next: a retry, or else the lowest pending index.
    fn next_member(&self, run: &mut Run) -> Option<Run> {
        let tasks = run.tasks.as_mut()?;
        if let Some(id) = self.members.ready.range(run.id.members()).next() {
            return Some((**self.state.members.get(id)?).clone());
        }
        let id = run.id.member(tasks.pending.pop_first()?);
        Some(Run::new(
            id,
            RunCause::Parent(run.id.clone()),
            Some(run.id.clone()),
        ))
    }

    /// Shortens the member's chunk to what one task can describe.
    fn build_attempt(
        &self,
        job: &Job,
        run: &Run,
        member: Option<&mut Run>,
        (offer, matched): Place<'_>,
    ) -> (Attempt, TaskInfo) {
        let (stamp, index) = (
            run.stamp.unwrap_or(run.id.at),
            member.as_ref().and_then(|member| member.id.index),
        );
        // An array counts failures for each member, and a gang for all together.
        let number = run.failures + member.as_ref().map_or(0, |member| member.failures);
        let task_id = launch::format_task_id(stamp, number, job, &run.given, index);
        let launch = RunLaunch {
            job,
            overrides: &run.given,
            index,
            task_id: &task_id,
            run_time: if index.is_some() { run.id.at } else { stamp },
            attempt_number: number,
            inputs: job
                .inputs
                .iter()
                .map(|parent| self.input_run(parent, run))
                .collect(),
            offer,
            resources: matched.resources,
            ports: matched.ports,
            settings: &self.settings,
        };
        let chunk = member.and_then(|member| {
            let plan = launch::plan_chunk(&launch, member.chunk_end.take()?)?;
            member.chunk_end = Some(plan.last);
            Some(plan)
        });
        let mut task = launch::build_task_info(launch);
        if let Some(plan) = chunk {
            gang::set_variable(
                &mut task,
                CHUNK_VARIABLE,
                serde_json::json!(plan).to_string(),
            );
        }
        let attempt = Attempt {
            task_id,
            number,
            agent_id: offer.agent_id.value.clone(),
            hostname: offer.agent.hostname.to_string(),
            launched_at: self.now.wall,
            started_at: None,
            last: None,
            last_lines: String::new(),
            report: None,
            processed: 0,
        };
        (attempt, task)
    }

    /// Returns a timestamp that no run ID or task ID of the job contains: the current time, or 1 ms
    /// after the latest one in use.
    pub(super) fn next_unique_timestamp(&self, job: &JobName) -> Timestamp {
        let runs = self.state.runs_of(job);
        let last = runs.map(|it| {
            it.stamp
                .map_or(it.id.at, |task_timestamp| task_timestamp.max(it.id.at))
        });
        let after_last = last.max().map(|it| it.after(Duration::from_millis(1)));
        after_last.map_or(self.now.wall, |it| it.max(self.now.wall))
    }
}
