//! Describes changes to jobs, and their runs, for the cluster's event history.

use super::ChronosScheduler;
use crate::runs::{Run, RunCause, RunOutcome, StopReason};
use tepui_framework_machine::activity::{Activity, ActivityCause, ActivityKind};

impl ChronosScheduler {
    /// Reports an event of a job that exists.
    pub(super) fn report(&mut self, activity: Activity) {
        let job = self.state.jobs.get(&*activity.subject);
        let user = job.map(|job| job.shown_user());
        self.reports.push(activity.with_user(user));
    }

    /// Reports what a client has done to a job. `what` follows "JOB was".
    pub(super) fn report_request(&mut self, kind: ActivityKind, job: &str, what: &str) {
        let text = format!("{job} was {what}");
        let activity = Activity::new(kind, ActivityCause::Client, job, &text);
        self.report(activity);
    }

    /// Reports the first launch of a run. A manual run was already reported when it was requested.
    pub(super) fn report_launch(&mut self, run: &Run) {
        if run.has_started() || run.is_manually_requested() {
            return;
        }
        let job = &run.id.job;
        let text = match &run.cause {
            RunCause::Parent(parent) => format!("{job} started after {}", parent.job),
            _ => format!("{job} started on schedule"),
        };
        let kind = ActivityKind::JobRunStarted;
        let activity = Activity::new(kind, ActivityCause::Recurring, job, &text);
        self.report(activity);
    }

    /// Reports the end of a run, unless it never started.
    pub(super) fn report_run_ended(&mut self, run: &Run) {
        let (job, Some(duration)) = (&run.id.job, run.duration()) else {
            return;
        };
        let (kind, text) = match run.outcome() {
            Some(RunOutcome::Succeeded) => {
                let text = format!("{job} succeeded after {:.1} s", duration.as_secs_f64());
                (ActivityKind::JobRunSucceeded, text)
            }
            _ => (ActivityKind::JobRunFailed, describe_failure(run)),
        };
        let cause = if run.is_manually_requested() {
            ActivityCause::Scheduler
        } else {
            ActivityCause::Recurring
        };
        self.report(Activity::new(kind, cause, job, &text));
    }
}

fn describe_failure(run: &Run) -> String {
    let (job, attempt) = (&run.id.job, run.last_attempt());
    let status = attempt.and_then(|it| it.last.as_ref());
    let reason = match status {
        _ if run.stop == Some(StopReason::TimedOut) => "it exceeded maxCompletionTime",
        _ if run.outcome() == Some(RunOutcome::Killed) => return format!("{job} was killed"),
        _ if attempt.is_some_and(|it| it.report == Some(false)) => "it reported a failure",
        Some(it) => it.message.lines().next().unwrap_or(it.state.as_str_name()),
        None => "its task reported no status",
    };
    match run.failures {
        0 | 1 => format!("{job} failed: {reason}"),
        attempts => format!("{job} failed after {attempts} attempts: {reason}"),
    }
}
