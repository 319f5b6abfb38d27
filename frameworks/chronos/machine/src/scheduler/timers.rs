//! Monotonic timers. A timer may be stale, so its handler rechecks whether there is work to do.

use crate::{graph::JobName, runs::RunId};
use tepui_framework_machine::timers::TimerQueue;

/// The action of a timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChronosTimer {
    /// Reconcile the runs of this job.
    Job(JobName),
    /// Reconcile this member of an array or gang.
    Member(RunId),
    /// Remove the finished scripts that are due.
    CollectSubmissions,
    /// Reconcile all tasks with the master.
    ReconcileTasks,
    /// Ask again about the launches that the master has not confirmed.
    ReconcileUnanswered,
}

pub(super) type ChronosTimerQueue = TimerQueue<ChronosTimer>;
