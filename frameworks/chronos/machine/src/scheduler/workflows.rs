//! Workflow runs: which jobs have run in each, so that a child starts once, after the right parents.
//!
//! A run that no parent started begins one, and all that follow from it belong to it. All of this is made
//! from the runs themselves: they are kept as long as their workflow run goes on.

use crate::{
    graph::JobName,
    runs::{Run, RunId, RunOutcome, SkipReason},
};
use std::collections::BTreeMap;

/// Those of which runs are remembered.
#[derive(Debug, Default, PartialEq)]
pub(super) struct WorkflowIndex(BTreeMap<RunId, WorkflowRun>);

#[derive(Debug, Default, PartialEq)]
struct WorkflowRun {
    /// So many of its runs are not over.
    unfinished: usize,
    /// So many did not end well, and may be tried again.
    failed: usize,
    /// Its runs, by job.
    jobs: BTreeMap<JobName, WorkflowJobCounters>,
}

/// Runs of a job in one workflow run.
#[derive(Debug, Default, PartialEq)]
struct WorkflowJobCounters {
    runs: u32,
    /// So many have let the job's children run.
    successes: u32,
    /// For so many another run was enough, which is of another workflow run.
    merged: u32,
}

impl WorkflowIndex {
    /// A run is as it is now.
    pub fn add(&mut self, run: &Run) {
        let workflow = self.0.entry(run.flow.clone()).or_default();
        workflow.unfinished += usize::from(!run.is_finished());
        workflow.failed += usize::from(is_retryable(run));
        let counters = workflow.jobs.entry(run.id.job.clone()).or_default();
        counters.runs += 1;
        counters.successes += u32::from(triggers_children(run));
        counters.merged += u32::from(is_merged(run));
    }

    /// A run is not any more what it was when it was added.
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

    /// Whether a run that is over decides what may still happen in its workflow run.
    pub fn is_needed(&self, run: &Run) -> bool {
        let workflow = self.0.get(&run.flow);
        workflow.is_some_and(|it| it.unfinished > 0)
    }

    /// Whether it would do so if somebody had a run tried again that did not end well.
    pub fn is_needed_for_retry(&self, run: &Run) -> bool {
        let workflow = self.0.get(&run.flow);
        triggers_children(run) && workflow.is_some_and(|it| it.failed > 0)
    }

    /// Whether a job has run in it, or was skipped.
    pub fn contains_job(&self, workflow: &RunId, job: &str) -> bool {
        let workflow = self.0.get(workflow);
        workflow.is_some_and(|it| it.jobs.contains_key(job))
    }

    /// Whether a job has succeeded in it, as far as its children are concerned.
    pub fn has_success(&self, workflow: &RunId, job: &str) -> bool {
        self.counters(workflow, job)
            .is_some_and(|it| it.successes > 0)
    }

    /// Whether another run was enough for one of a job in it.
    pub fn has_merged(&self, workflow: &RunId, job: &str) -> bool {
        self.counters(workflow, job).is_some_and(|it| it.merged > 0)
    }

    fn counters(&self, workflow: &RunId, job: &str) -> Option<&WorkflowJobCounters> {
        self.0.get(workflow)?.jobs.get(job)
    }
}

/// Whether somebody may have a run tried again: it did not end well, or never began.
fn is_retryable(run: &Run) -> bool {
    match run.outcome() {
        Some(RunOutcome::Skipped(reason)) => reason != SkipReason::Merged,
        outcome => matches!(outcome, Some(RunOutcome::Failed | RunOutcome::Killed)),
    }
}

fn is_merged(run: &Run) -> bool {
    run.outcome() == Some(RunOutcome::Skipped(SkipReason::Merged))
}

/// Whether what comes after a run may come.
pub(super) fn triggers_children(run: &Run) -> bool {
    matches!(
        run.outcome(),
        Some(RunOutcome::Succeeded | RunOutcome::Excused)
    )
}
