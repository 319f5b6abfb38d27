//! Timers of the scheduler. Timers are never canceled: each handler checks whether its timer still
//! applies.

use crate::{DeploymentId, PathId, instance::InstanceId};
use std::time::Duration;
use tepui_framework_machine::timers;

/// The action that is due when a timer fires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SchedulerTimer {
    /// The app's launch backoff may have expired.
    Backoff(PathId),
    /// The task of this incarnation should be running by now.
    LaunchTimeout(InstanceId, u32),
    /// The task of this incarnation may have run for `minReadySeconds`.
    WarmUp(InstanceId, u32),
    /// The task with this ID is killed even if a balancer has not released it.
    DrainTimeout(String),
    /// The app's waiting instances may now use agents that they avoided so far.
    RelaxPlacement(PathId),
    /// The room that is kept for the app's replacements may have expired.
    KeptRoom(PathId),
    /// An agent's inverse offer may have become due, or expired.
    DepartingAgents,
    /// The next deadline of the instance's unreachable strategy may have passed.
    Unreachable(InstanceId),
    /// The queued updates of a recovered or adopted instance should have arrived.
    CaughtUp(InstanceId),
    /// One more agent's instances may be replaced, although a partition is suspected.
    WriteOffAgent,
    /// Ask the master again about the tasks of silent agents.
    ConfirmTasks,
    /// The master should have described the unknown task with this ID by now.
    Description(String),
    /// The deployment may have exceeded its deadline.
    DeploymentDeadline(DeploymentId),
    /// Check what keeps instances with volumes or indexes waiting.
    ReviewObstacles,
    /// The client of the app's move may have stopped renewing it.
    MoveLease(PathId),
    /// Reconcile all tasks with the master.
    Reconcile,
    /// Ask the master about the agents that wait for a daemon's replacement.
    VacatedAgents,
    /// Reconcile launched tasks that have not reported yet. Holds the current retry delay.
    ReconcileUnconfirmed(Duration),
}

pub(super) type TimerQueue = timers::TimerQueue<SchedulerTimer>;
