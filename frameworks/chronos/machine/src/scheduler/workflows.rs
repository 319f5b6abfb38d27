//! Workflow runs: tracks which jobs have run in each, so that a child starts once and after the
//! right parents.
//!
//! A run that no parent triggered starts a workflow run, and all runs that follow from it belong to
//! that workflow run. The index is derived from the runs, which are retained until their workflow
//! run finishes.

use crate::{
    graph::JobName,
    runs::{Run, RunId, RunOutcome, SkipReason},
};
use std::collections::BTreeMap;

/// All workflow runs that have retained runs, by the ID of their first run.
#[derive(Debug, Default, PartialEq)]
pub(super) struct WorkflowIndex(BTreeMap<RunId, WorkflowRun>);

#[derive(Debug, Default, PartialEq)]
struct WorkflowRun {
    /// Number of unfinished runs.
    unfinished: usize,
    /// Number of unsuccessful runs, which may be retried.
    failed: usize,
    /// Run counters by job.
    jobs: BTreeMap<JobName, WorkflowJobCounters>,
}

/// Counts the runs of one job in one workflow run.
#[derive(Debug, Default, PartialEq)]
struct WorkflowJobCounters {
    runs: u32,
    /// Number of runs whose outcome triggers the job's children.
    successes: u32,
    /// Number of runs that were merged into a run of another workflow run.
    merged: u32,
}

impl WorkflowIndex {
    /// Counts a run in its current state.
    pub fn add(&mut self, run: &Run) {
        let workflow = self.0.entry(run.flow.clone()).or_default();
        workflow.unfinished += usize::from(!run.is_finished());
        workflow.failed += usize::from(is_retryable(run));
        let counters = workflow.jobs.entry(run.id.job.clone()).or_default();
        counters.runs += 1;
        counters.successes += u32::from(triggers_children(run));
        counters.merged += u32::from(is_merged(run));
    }

    /// Reverts [`WorkflowIndex::add`]. `run` must be in the state in which it was added.
    pub fn remove(&mut self, run: &Run) {
        let Some(workflow) = self.0.get_mut(&run.flow) else {
            return;
        };
        workflow.unfinished -= usize::from(!run.is_finished());
        workflow.failed -= usize::from(is_retryable(run));
        if let Some(counters) = workflow.jobs.get_mut(&run.id.job) {
            counters.runs -= 1;
            counters.successes -= u32::from(triggers_children(run));
            counters.merged -= u32::from(is_merged(run));
            if counters.runs == 0 {
                workflow.jobs.remove(&run.id.job);
            }
        }
        if workflow.jobs.is_empty() {
            self.0.remove(&run.flow);
        }
    }

    /// Returns whether a finished run must be retained because its workflow run is unfinished.
    pub fn is_needed(&self, run: &Run) -> bool {
        let workflow = self.0.get(&run.flow);
        workflow.is_some_and(|it| it.unfinished > 0)
    }

    /// Returns whether a finished run would be needed if a user retried an unsuccessful run of its
    /// workflow run.
    pub fn is_needed_for_retry(&self, run: &Run) -> bool {
        let workflow = self.0.get(&run.flow);
        triggers_children(run) && workflow.is_some_and(|it| it.failed > 0)
    }

    /// Returns whether the job has a run in the workflow run, even a skipped one.
    pub fn contains_job(&self, workflow: &RunId, job: &str) -> bool {
        let workflow = self.0.get(workflow);
        workflow.is_some_and(|it| it.jobs.contains_key(job))
    }

    /// Returns whether the job has a run in the workflow run that triggers its children.
    pub fn has_success(&self, workflow: &RunId, job: &str) -> bool {
        self.counters(workflow, job)
            .is_some_and(|it| it.successes > 0)
    }

    /// Returns whether a run of the job in the workflow run was merged into another run.
    pub fn has_merged(&self, workflow: &RunId, job: &str) -> bool {
        self.counters(workflow, job).is_some_and(|it| it.merged > 0)
    }

    fn counters(&self, workflow: &RunId, job: &str) -> Option<&WorkflowJobCounters> {
        self.0.get(workflow)?.jobs.get(job)
    }
}

/// Returns whether a user may retry the run: it failed, was killed, or was skipped without being
/// merged.
fn is_retryable(run: &Run) -> bool {
    match run.outcome() {
        Some(RunOutcome::Skipped(reason)) => reason != SkipReason::Merged,
        outcome => matches!(outcome, Some(RunOutcome::Failed | RunOutcome::Killed)),
    }
}

fn is_merged(run: &Run) -> bool {
    run.outcome() == Some(RunOutcome::Skipped(SkipReason::Merged))
}

/// Returns whether the run's outcome lets the job's children run.
pub(super) fn triggers_children(run: &Run) -> bool {
    matches!(
        run.outcome(),
        Some(RunOutcome::Succeeded | RunOutcome::Excused)
    )
}
