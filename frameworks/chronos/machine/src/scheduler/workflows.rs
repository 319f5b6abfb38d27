//! Workflow runs: which jobs have run in each, so that a child starts once, after the right parents.
//!
//! A run that no parent started begins one, and all that follow from it belong to it. All of this is made
//! from the runs themselves: they are kept as long as their workflow run goes on.

use crate::{
    graph::JobName,
    runs::{End, Reason, Run, RunId},
};
use std::collections::BTreeMap;

/// Those of which runs are remembered.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Flows(BTreeMap<RunId, Flow>);

#[derive(Debug, Default, PartialEq)]
struct Flow {
    /// So many of its runs are not over.
    open: usize,
    /// So many did not end well, and may be tried again.
    failed: usize,
    /// Its runs, by job.
    jobs: BTreeMap<JobName, Tally>,
}

/// Runs of a job in one workflow run.
#[derive(Debug, Default, PartialEq)]
struct Tally {
    runs: u32,
    /// So many have let the job's children run.
    successes: u32,
    /// For so many another run was enough, which is of another workflow run.
    merged: u32,
}

impl Flows {
    /// A run is as it is now.
    pub fn add(&mut self, run: &Run) {
        let flow = self.0.entry(run.flow.clone()).or_default();
        flow.open += usize::from(!run.is_over());
        flow.failed += usize::from(has_failed(run));
        let tally = flow.jobs.entry(run.id.job.clone()).or_default();
        tally.runs += 1;
        tally.successes += u32::from(lets_children_run(run));
        tally.merged += u32::from(is_merged(run));
    }

    /// A run is not any more what it was when it was added.
    pub fn remove(&mut self, run: &Run) {
        let Some(flow) = self.0.get_mut(&run.flow) else {
            return;
        };
        flow.open -= usize::from(!run.is_over());
        flow.failed -= usize::from(has_failed(run));
        if let Some(tally) = flow.jobs.get_mut(&run.id.job) {
            tally.runs -= 1;
            tally.successes -= u32::from(lets_children_run(run));
            tally.merged -= u32::from(is_merged(run));
            if tally.runs == 0 {
                flow.jobs.remove(&run.id.job);
            }
        }
        if flow.jobs.is_empty() {
            self.0.remove(&run.flow);
        }
    }

    /// Whether a run that is over decides what may still happen in its workflow run.
    pub fn needs(&self, run: &Run) -> bool {
        let flow = self.0.get(&run.flow);
        flow.is_some_and(|it| it.open > 0)
    }

    /// Whether it would do so if somebody had a run tried again that did not end well.
    pub fn may_need(&self, run: &Run) -> bool {
        let flow = self.0.get(&run.flow);
        lets_children_run(run) && flow.is_some_and(|it| it.failed > 0)
    }

    /// Whether a job has run in it, or was skipped.
    pub fn has(&self, flow: &RunId, job: &str) -> bool {
        let flow = self.0.get(flow);
        flow.is_some_and(|it| it.jobs.contains_key(job))
    }

    /// Whether a job has succeeded in it, as far as its children are concerned.
    pub fn has_success(&self, flow: &RunId, job: &str) -> bool {
        self.tally(flow, job).is_some_and(|it| it.successes > 0)
    }

    /// Whether another run was enough for one of a job in it.
    pub fn has_merged(&self, flow: &RunId, job: &str) -> bool {
        self.tally(flow, job).is_some_and(|it| it.merged > 0)
    }

    fn tally(&self, flow: &RunId, job: &str) -> Option<&Tally> {
        self.0.get(flow)?.jobs.get(job)
    }
}

/// Whether somebody may have a run tried again: it did not end well, or never began.
fn has_failed(run: &Run) -> bool {
    match run.end() {
        Some(End::Skipped(reason)) => reason != Reason::Merged,
        end => matches!(end, Some(End::Failed | End::Killed)),
    }
}

fn is_merged(run: &Run) -> bool {
    run.end() == Some(End::Skipped(Reason::Merged))
}

/// Whether what comes after a run may come.
pub(super) fn lets_children_run(run: &Run) -> bool {
    matches!(run.end(), Some(End::Succeeded | End::Excused))
}
