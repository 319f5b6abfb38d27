//! The built-in Chronos scheduler in the simulator: its workload and its convergence conditions.

mod users;

pub(super) use users::{BREAKING_COMMAND, ENDLESS_COMMAND};

use super::leader::{ConvergenceContext, SimulatedScheduler, TrackedTask};
use crate::{
    checkers::jobs::{SCHEDULED_JOBS, check_due_times, check_outcomes, check_workflows},
    core::SimContext,
    random::SimRng,
    workload::{Contest, FrameworkSpec},
};
use std::time::Duration;
use tepui_chronos_machine::{
    ChronosScheduler, ChronosSettings,
    command::{ChronosCommand, ChronosReply},
    runs::{Run, RunCause},
    state::ChronosView,
};
use tepui_endpoints::balancer::DrainStatus;
use tepui_framework_machine::Timestamp;
use tepui_workload::demand::DemandReport;

/// Maximum delay between a run's due time and its launch when nothing blocks it.
const MAX_START_DELAY: Duration = Duration::from_secs(2);

impl SimulatedScheduler for ChronosScheduler {
    const CHECKER: &'static str = "jobs";

    fn settings(style: &FrameworkSpec, principal: String) -> ChronosSettings {
        let seconds = Duration::from_secs;
        ChronosSettings {
            role: style.role.clone(),
            principal: Some(principal),
            failover_timeout: seconds(style.failover_timeout_secs),
            failure_retry_delay: seconds(1),
            // Retain every run for the checkers.
            retained_runs: 100_000,
            decline_duration: seconds(10),
            revive_interval: seconds(2),
            reconcile_interval: seconds(15),
            unreachable_timeout: seconds(10),
            kill_retry_interval: seconds(5),
            ..ChronosSettings::default()
        }
    }

    fn draw_command(
        random: &mut SimRng,
        spec: &FrameworkSpec,
        view: &ChronosView,
    ) -> Option<ChronosCommand> {
        match spec.is_elastic {
            true => users::next_elastic_command(random, view),
            false if spec.has_task_sets && random.chance(400) => {
                users::next_task_set_command(random, view)
            }
            false => users::next_command(random, view),
        }
    }

    fn contest_command(contest: Contest, now: u64, view: &ChronosView) -> Option<ChronosCommand> {
        users::next_contest_command(contest, now, view)
    }

    fn drain_command(status: DrainStatus) -> Option<ChronosCommand> {
        let agents = status.agents?;
        Some(ChronosCommand::ReportAgentHealth {
            timed_out: agents.timed_out.into_iter().collect(),
            is_partition_suspected: agents.is_partition_suspected,
        })
    }

    fn demand(view: &ChronosView, settings: &ChronosSettings, _: Timestamp) -> DemandReport {
        tepui_chronos_machine::demand::report(view, settings)
    }

    fn on_reply(_: &mut SimContext, _: usize, _: &ChronosReply) {}

    fn observe_view(core: &mut SimContext, framework: usize, view: &ChronosView) {
        core.checkers.jobs.on_view_published(framework, view);
        core.checkers.task_sets.on_view_published(core.now, view);
    }

    fn validate_recovery(
        core: &mut SimContext,
        framework: usize,
        view: &ChronosView,
    ) -> Result<(), String> {
        core.checkers.jobs.check_recovered(framework, view)
    }

    fn check_transition(
        _: &mut SimContext,
        _: Option<&ChronosCommand>,
        _: &ChronosView,
        _: &ChronosView,
    ) -> Result<(), String> {
        Ok(())
    }

    fn assert_invariants(&self) {
        self.check_invariants();
    }

    fn tracked_tasks(view: &ChronosView) -> Vec<TrackedTask> {
        let all = view.state.runs.values().chain(view.state.members.values());
        let with_task = all.filter(|it| it.has_task());
        let works = with_task.filter_map(|it| {
            let attempt = it.last_attempt()?;
            Some(TrackedTask {
                name: it.id.to_string(),
                task_id: attempt.task_id.clone(),
                agent_id: attempt.agent_id.clone(),
                hostname: attempt.hostname.clone(),
                is_unreachable: attempt.is_lost(),
            })
        });
        works.collect()
    }

    fn task_owner(view: &ChronosView, task_id: &str) -> Option<String> {
        // Example task id: ct:1797000000123:0:backup:--full
        let job = task_id.split(':').nth(3)?.into();
        let runs = view.state.runs_of(&job).rev();
        let mut runs = runs.flat_map(|it| {
            view.state
                .members_of(&it.id)
                .chain(it.tasks.is_none().then_some(it))
        });
        let has_attempt = |it: &Run| it.attempts.iter().any(|it| it.task_id == task_id);
        runs.find(|it| has_attempt(it)).map(|it| it.id.to_string())
    }

    fn unconverged(
        scene: &ConvergenceContext<'_>,
        view: &ChronosView,
        next: &ChronosView,
    ) -> Option<String> {
        let (now, state) = (scene.now.wall, &view.state);
        let mut all = state.members.values().chain(state.runs.values());
        if let Some(run) = all.find(|it| !it.is_finished()) {
            return Some(format!("a run has not finished: {run:?}"));
        }
        let enabled = state.jobs.values().filter(|it| !it.disabled);
        let mut due = enabled.filter_map(|it| Some((&it.name, it.schedule()?.next_due()?)));
        if let Some((name, due)) = due.find(|it| it.1 <= now) {
            return Some(format!("{name} was due at {due}, but has not run by {now}"));
        }
        if state.jobs != next.state.jobs
            || state.runs != next.state.runs
            || state.members != next.state.members
            || state.graph != next.state.graph
        {
            return Some("the next leader would recover a different state".to_owned());
        }
        let verdict = check_due_times(view)
            .and_then(|()| check_workflows(view))
            .and_then(|()| check_outcomes(scene.core.now, view, &scene.core.checkers));
        verdict.err().or_else(|| find_late_run(view, now))
    }
}

/// Describes a scheduled job that never ran or whose last run started late. Launch times in the
/// future, from a wrong clock, are ignored.
fn find_late_run(view: &ChronosView, now: Timestamp) -> Option<String> {
    SCHEDULED_JOBS.iter().find_map(|(name, _)| {
        let job = (*name).into();
        view.state.jobs.get(&job).filter(|it| !it.disabled)?;
        let due_and_launch_time = |it: &Run| -> Option<(Timestamp, Timestamp)> {
            let RunCause::Schedule(due) = it.cause else {
                return None;
            };
            Some((due.last, it.attempts.first()?.launched_at))
        };
        let last = view
            .state
            .runs_of(&job)
            .rev()
            .find_map(|it| due_and_launch_time(it));
        let Some((due, launched_at)) = last else {
            return Some(format!("{name} never ran"));
        };
        let is_late = launched_at.since(due) > MAX_START_DELAY && launched_at <= now;
        is_late.then(|| format!("{name} was due at {due}, but started at {launched_at}"))
    })
}
