//! Chooses the runs of its parents whose outputs a run gets.

use super::ChronosScheduler;
use crate::runs::{Run, RunCause, RunOutcome, RunState};
use tepui_workload::results::InputRun;

fn outcome(run: &Run) -> Option<RunOutcome> {
    match run.state {
        RunState::Over { end, .. } => Some(end),
        _ => None,
    }
}

impl ChronosScheduler {
    /// Takes the parent's run in the child's own workflow run, or else its latest that has let children start.
    pub(super) fn input_run(&self, parent: &str, child: &Run) -> InputRun {
        let mut input = InputRun {
            job: parent.to_owned(),
            run_times: Vec::new(),
            successes: 0,
        };
        let name = parent.into();
        let runs: Vec<&Run> = self.state.runs_of(&name).map(|run| &**run).collect();
        let usable = runs.iter().filter(|run| {
            matches!(
                outcome(run),
                Some(RunOutcome::Succeeded | RunOutcome::Excused)
            ) && run.cause != RunCause::Marked
        });
        let Some(chosen) = usable.max_by_key(|run| (run.flow == child.flow, run.id.at)) else {
            return input;
        };
        let Some(tasks) = &chosen.tasks else {
            input.run_times.push(chosen.stamp.unwrap_or(chosen.id.at).0);
            input.successes = u32::from(outcome(chosen) == Some(RunOutcome::Succeeded));
            return input;
        };
        // A retry of an array runs only the indexes that no earlier run of its workflow run has finished.
        let earlier = runs
            .iter()
            .rev()
            .filter(|run| run.flow == chosen.flow && run.id.at <= chosen.id.at);
        for run in earlier {
            input.run_times.insert(0, run.id.at.0);
            if tasks.is_gang || !matches!(run.cause, RunCause::Repeat(_)) {
                break;
            }
        }
        let members = self.state.members_of(&chosen.id);
        let failed = members
            .filter(|member| outcome(member) != Some(RunOutcome::Succeeded))
            .count();
        input.successes = tasks
            .count
            .saturating_sub(tasks.pending.count() + failed as u32);
        input
    }
}
