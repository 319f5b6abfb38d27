//! Invariants that hold between steps. Tests check them after every step.

use super::{ChronosScheduler, workflows::WorkflowIndex};
use crate::{
    runs::{MemberCounts, Run, RunState},
    state::JobActivity,
};
use imbl::OrdMap;

impl ChronosScheduler {
    /// Panics if an index disagrees with the stored state, or if a run is orphaned.
    pub fn check_invariants(&self) {
        let mut workflows = WorkflowIndex::default();
        let mut activity: OrdMap<_, JobActivity> = OrdMap::new();
        let mut tasks = 0;
        for (id, run) in &self.state.runs {
            assert_eq!(*id, run.id);
            workflows.add(run);
            let job_activity = activity.entry(id.job.clone()).or_default();
            match run.state {
                RunState::Waiting { .. } => job_activity.queued += 1,
                RunState::Active | RunState::Reporting => {
                    job_activity.running += 1;
                    if run.tasks.is_none() || run.state == RunState::Reporting {
                        tasks += 1;
                        self.check_task(run);
                    }
                }
                RunState::Over { .. } => {}
            }
            let is_tracked = self.state.jobs.contains_key(&id.job) || run.state == RunState::Active;
            assert!(is_tracked, "run {id} has neither a job nor a task");
        }
        let mut counts: OrdMap<_, MemberCounts> = OrdMap::new();
        for (id, member) in &self.state.members {
            counts.entry(id.whole()).or_default().add(member);
            let run = self.state.runs.get(&id.whole());
            let is_supervised =
                run.is_some_and(|it| member.is_finished() || it.state == RunState::Active);
            assert!(is_supervised, "member {id} has outlived its run");
            if member.has_task() {
                tasks += 1;
                self.check_task(member);
            }
        }
        assert_eq!(
            self.members.counts, counts,
            "member counts do not match the members"
        );
        let busy = activity.into_iter();
        let activity: OrdMap<_, _> = busy
            .filter(|(_, it)| *it != JobActivity::default())
            .collect();
        assert_eq!(
            self.activity, activity,
            "job activity counters do not match the runs"
        );
        assert_eq!(
            self.workflows, workflows,
            "workflow counters do not match the runs"
        );
        assert_eq!(
            self.runs_by_task.len(),
            tasks,
            "the task index does not match the active runs"
        );
        let mut ready_runs: OrdMap<_, u32> = OrdMap::new();
        for (id, position) in self.launch_queue.positions() {
            *ready_runs.entry(id.job.clone()).or_default() += position.launches;
            let run = self.state.runs.get(id);
            let is_waiting = run.is_some_and(|it| match it.state {
                RunState::Waiting { .. } => true,
                RunState::Active => it.tasks.is_some() && !it.is_gang(),
                _ => false,
            });
            assert!(
                is_waiting,
                "run {id} is in the launch queue but has nothing to launch"
            );
            // A job that just changed has no demand until it is reconciled.
            let is_dirty = self.dirty_jobs.contains(&id.job) || self.backlog.contains(&id.job);
            let has_demand = self.demands.get(&id.job).is_some() || is_dirty;
            assert!(has_demand, "queued run {id} has no resource demand");
        }
        assert_eq!(
            *self.launch_queue.runs_per_job(),
            ready_runs,
            "the counts of ready runs do not match the launch queue"
        );
    }

    fn check_task(&self, run: &Run) {
        let task = run.last_attempt().map(|it| it.task_id.as_str());
        let task = task.unwrap_or_else(|| panic!("run {} is active but has no task", run.id));
        assert_eq!(
            self.runs_by_task.get(task),
            Some(&run.id),
            "task {task} is missing from the task index"
        );
    }
}
