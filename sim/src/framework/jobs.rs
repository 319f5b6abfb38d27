//! Our scheduler of jobs: what people want of it, and what must become of that.

mod users;

pub(super) use users::STAYS;

use super::leader::{Scene, Trade, Work};
use crate::{
    checkers::jobs::{CLOCKED, check_due_times, check_ends, check_flows},
    core::Core,
    random::Random,
    workload::Style,
};
use std::time::Duration;
use tepui_chronos_machine::{
    Jobs, Settings,
    command::{Ask, Reply},
    runs::{Cause, Run},
    state::View,
};
use tepui_driver_machine::Timestamp;

/// A run begins within this time when nothing is in its way.
const PROMPT: Duration = Duration::from_secs(2);

impl Trade for Jobs {
    const CHECKER: &'static str = "jobs";

    fn settings(style: &Style, principal: String) -> Settings {
        let seconds = Duration::from_secs;
        Settings {
            role: style.role.clone(),
            principal: Some(principal),
            failover_timeout: seconds(style.failover),
            failure_retry: seconds(1),
            // Checkers look at all of them.
            kept_runs: 100_000,
            decline_duration: seconds(10),
            revive_interval: seconds(2),
            reconcile_interval: seconds(15),
            unreachable_timeout: seconds(10),
            kill_retry: seconds(5),
            ..Settings::default()
        }
    }

    fn wish(random: &mut Random, _: &Style, view: &View) -> Option<Ask> {
        users::ask(random, view)
    }

    fn answered(_: &mut Core, _: usize, _: &Reply) {}

    fn shown(core: &mut Core, framework: usize, view: &View) {
        core.checkers.jobs.shown(framework, view);
    }

    fn born(core: &Core, framework: usize, view: &View) -> Result<(), String> {
        core.checkers.jobs.born(framework, view)
    }

    fn moved(_: Option<&Ask>, _: &View, _: &View) -> Result<(), String> {
        Ok(())
    }

    fn check(&self) {
        self.check_invariants();
    }

    fn works(view: &View) -> Vec<Work> {
        let with_task = view.state.runs.values().filter(|it| it.has_task());
        let works = with_task.filter_map(|it| {
            let attempt = it.attempt()?;
            Some(Work {
                name: it.id.to_string(),
                task_id: attempt.task_id.clone(),
                agent_id: attempt.agent_id.clone(),
                hostname: attempt.hostname.clone(),
                is_lost: attempt.is_lost(),
            })
        });
        works.collect()
    }

    fn work(view: &View, task_id: &str) -> Option<String> {
        // ct:1797000000123:0:backup:--full
        let job = task_id.split(':').nth(3)?.into();
        let mut runs = view.state.runs_of(&job).rev();
        let is_of = |it: &Run| it.attempts.iter().any(|it| it.task_id == task_id);
        runs.find(|it| is_of(it)).map(|it| it.id.to_string())
    }

    fn unsettled(scene: &Scene<'_>, view: &View, next: &View) -> Option<String> {
        let (now, state) = (scene.now.wall, &view.state);
        if let Some(run) = state.runs.values().find(|it| !it.is_over()) {
            return Some(format!("a run is not over: {run:?}"));
        }
        let enabled = state.jobs.values().filter(|it| !it.disabled);
        let mut due = enabled.filter_map(|it| Some((&it.name, it.schedule()?.due()?)));
        if let Some((name, due)) = due.find(|it| it.1 <= now) {
            return Some(format!("{name} was due at {due}, and it is {now}"));
        }
        if state.jobs != next.state.jobs
            || state.runs != next.state.runs
            || state.graph != next.state.graph
        {
            return Some("the next leader would know something else".to_owned());
        }
        let verdict = check_due_times(view)
            .and_then(|()| check_flows(view))
            .and_then(|()| check_ends(scene.core.now, view, &scene.core.checkers));
        verdict.err().or_else(|| late(view, now))
    }
}

/// The last run of each schedule began when it was due, but for one that a wrong clock began.
fn late(view: &View, now: Timestamp) -> Option<String> {
    CLOCKED.iter().find_map(|(name, _)| {
        let job = (*name).into();
        view.state.jobs.get(&job).filter(|it| !it.disabled)?;
        let begun = |it: &Run| -> Option<(Timestamp, Timestamp)> {
            let Cause::Schedule(due) = it.cause else {
                return None;
            };
            Some((due.last, it.attempts.first()?.launched_at))
        };
        let last = view.state.runs_of(&job).rev().find_map(|it| begun(it));
        let Some((due, began)) = last else {
            return Some(format!("{name} never ran"));
        };
        let is_late = began.since(due) > PROMPT && began <= now;
        is_late.then(|| format!("{name} was due at {due}, and began at {began}"))
    })
}
