//! Checks the runs of arrays and gangs by the containers that ran. The scheduler's view only says
//! which member a task belongs to, and what it has recorded.

use super::{
    availability::GroundTruth,
    launch_once::LaunchOnceChecker,
    releases::{is_running, may_be_lost},
};
use std::collections::BTreeMap;
use tepui_chronos_machine::{
    runs::{RunId, RunOutcome},
    state::ChronosView,
};
use tepui_framework_machine::Timestamp;

/// The `parallelism` of every simulated array.
pub const PARALLELISM: usize = 3;

#[derive(Debug)]
struct MemberTask {
    /// Its index in the first run, which a user's retries continue.
    member: RunId,
    /// Tells the launches of a gang apart. `None` in an array.
    gang_launch: Option<Timestamp>,
}

/// Judges the tasks of arrays and gangs. Their jobs have no parents.
#[derive(Debug, Default)]
pub struct TaskSetChecker {
    tasks: BTreeMap<String, MemberTask>,
    /// When readers first saw the success of each index of an array.
    successes: BTreeMap<RunId, u64>,
}

impl TaskSetChecker {
    /// Records the tasks and successes in a view that readers see.
    pub fn on_view_published(&mut self, now: u64, view: &ChronosView) {
        for record in view.state.members.values() {
            let (Some(attempt), Some(index)) = (record.last_attempt(), record.id.index) else {
                continue;
            };
            let run = &view.state.runs[&record.id.whole()];
            let (member, gang_launch) = (
                run.flow.member(index),
                record.stamp.filter(|_| run.is_gang()),
            );
            if !run.is_gang() && record.outcome() == Some(RunOutcome::Succeeded) {
                self.successes.entry(member.clone()).or_insert(now);
            }
            self.tasks.insert(
                attempt.task_id.clone(),
                MemberTask {
                    member,
                    gang_launch,
                },
            );
        }
    }

    /// Checks a task whose container has started.
    pub fn check_started(&self, truth: GroundTruth<'_>, task: &str) -> Result<(), String> {
        let (Some(own), Some(request)) = (self.tasks.get(task), truth.tasks.get(task)) else {
            return Ok(());
        };
        let (succeeded_at, run) = (self.successes.get(&own.member), own.member.whole());
        if succeeded_at.is_some_and(|it| *it <= request.requested_at) {
            return Err(format!("{task} starts after {} has succeeded", own.member));
        }
        let live = Vec::from_iter(self.tasks.iter().filter(|(id, it)| {
            it.member.whole() == run && is_running(truth, id) && !may_be_lost(truth, id)
        }));
        if live
            .iter()
            .any(|it| it.1.gang_launch != live[0].1.gang_launch)
        {
            return Err(format!("two launches of the gang {run} overlap: {live:?}"));
        }
        if own.gang_launch.is_none() && live.len() > PARALLELISM {
            Err(format!("{run} exceeds its parallelism: {live:?}"))
        } else {
            Ok(())
        }
    }

    /// Checks that each index of a successful run had a task that succeeded: in a gang, all in its
    /// last launch.
    pub fn check_outcomes(
        &self,
        view: &ChronosView,
        containers: &LaunchOnceChecker,
    ) -> Result<(), String> {
        let runs = view.state.runs.values();
        for run in runs.filter(|it| it.outcome() == Some(RunOutcome::Succeeded)) {
            let has_succeeded = |index| {
                self.tasks.iter().any(|(id, it)| {
                    it.member == run.flow.member(index)
                        && it.gang_launch == run.stamp.filter(|_| run.is_gang())
                        && containers
                            .get(id)
                            .is_some_and(|it| matches!(it.ended, Some((true, _))))
                })
            };
            let count = run.tasks.as_ref().map_or(0, |it| it.count);
            if let Some(index) = (0..count).find(|it| !has_succeeded(*it)) {
                return Err(format!(
                    "{} succeeded, but its index {index} did not",
                    run.id
                ));
            }
        }
        Ok(())
    }
}
