//! What a scheduler reports to the cluster's event history, such as deployments and job runs.
//!
//! A step produces [`Activity`] records. The [`ActivityOutbox`] holds them until the step is
//! durable, limits their rate, and hands them out for the state variable `NAME/events`, from whose
//! writes every master derives the events.

use crate::shares::take_fairly;
use serde::Serialize;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tepui_auth::teams::Directory;
use tepui_model::{
    time::Instant,
    truncate::{MAX_NAME, truncate_str},
};

/// The period of the rate limits, and the longest time that a coalesced event is held. Each team
/// has its own limits, and so has the work outside all teams.
const WINDOW: Duration = Duration::from_secs(60);
/// Events of one type that are reported individually per window, unless they recur.
const MAX_EVENTS_PER_WINDOW: usize = 500;
/// Jobs whose recurring failures are reported individually per window.
const MAX_FAILING_JOBS_PER_WINDOW: usize = 100;
/// Jobs whose routine starts, or successes, are reported individually per window.
const MAX_ROUTINE_JOBS_PER_WINDOW: usize = 20;
/// Events that wait to be written. One team's rate limits allow fewer than this in one window.
const MAX_READY_EVENTS: usize = 8000;
const MAX_TEXT_BYTES: usize = 1000;

/// The type of an event. It is serialized as the event's name in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActivityKind {
    /// A service was created, or its definition changed.
    ServiceDeployed,
    /// Only a service's instance count changed.
    ServiceScaled,
    /// A service's instances are replaced without a change.
    ServiceRestarted,
    /// A service returned to an earlier definition.
    ServiceRolledBack,
    /// A service was deleted.
    ServiceDestroyed,
    /// A deployment completed.
    DeploymentSucceeded,
    /// A deployment failed or was canceled.
    DeploymentFailed,
    /// A job was created.
    JobCreated,
    /// A job was changed, disabled or enabled.
    JobChanged,
    /// A job was deleted.
    JobDeleted,
    /// A run was requested, or was launched automatically.
    JobRunStarted,
    /// A run succeeded.
    JobRunSucceeded,
    /// A run failed after all retries, or was killed.
    JobRunFailed,
    /// The scheduler changed the instance count of a service with `autoscale`.
    ServiceAutoscaled,
    /// A service's `preDeploy` command succeeded.
    PreDeploySucceeded,
    /// A service's canaries were promoted.
    CanaryPromoted,
    /// A service was given released volumes back.
    VolumeRestored,
    /// An instance has moved to another agent with its volumes.
    VolumeMoved,
}

impl ActivityKind {
    /// Returns what happened to several subjects, after "N more".
    fn plural_phrase(self) -> &'static str {
        match self {
            ActivityKind::ServiceDeployed => "services were deployed",
            ActivityKind::ServiceScaled => "services were scaled",
            ActivityKind::ServiceAutoscaled => "services were autoscaled",
            ActivityKind::ServiceRestarted => "services were restarted",
            ActivityKind::ServiceRolledBack => "services were rolled back",
            ActivityKind::ServiceDestroyed => "services were destroyed",
            ActivityKind::DeploymentSucceeded => "deployments succeeded",
            ActivityKind::DeploymentFailed => "deployments failed",
            ActivityKind::PreDeploySucceeded => "preDeploy commands succeeded",
            ActivityKind::CanaryPromoted => "canaries were promoted",
            ActivityKind::VolumeRestored => "volumes were restored",
            ActivityKind::VolumeMoved => "volumes were moved",
            ActivityKind::JobCreated => "jobs were created",
            ActivityKind::JobChanged => "jobs were changed",
            ActivityKind::JobDeleted => "jobs were deleted",
            ActivityKind::JobRunStarted => "runs started",
            ActivityKind::JobRunSucceeded => "runs succeeded",
            ActivityKind::JobRunFailed => "runs failed",
        }
    }
}

/// What led to an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ActivityCause {
    /// The step's command asked for it, so the event names the command's principal.
    Client,
    /// The scheduler decided or observed it.
    Scheduler,
    /// It recurs without a request, like a scheduled run. Repeats are coalesced.
    Recurring,
}

/// One event for the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Activity {
    /// The type.
    #[serde(rename = "event")]
    pub kind: ActivityKind,
    /// What led to it.
    #[serde(skip)]
    pub cause: ActivityCause,
    /// The service's ID or the job's name. Empty in a summary of several.
    pub subject: String,
    /// The subject's team, which the outbox sets.
    #[serde(skip)]
    team: Option<String>,
    /// A sentence for people.
    pub text: String,
    /// Who asked for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The user that the subject's tasks run as, if not the framework's. ACLs match on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The version of the service that the deployment leads to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<crate::Timestamp>,
    /// The number of events that this one stands for, if more than one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
}

impl Activity {
    /// Creates an event. Long strings are truncated.
    pub fn new(kind: ActivityKind, cause: ActivityCause, subject: &str, text: &str) -> Activity {
        Activity {
            kind,
            cause,
            subject: truncate_str(subject, MAX_NAME).into_owned(),
            text: truncate_str(text, MAX_TEXT_BYTES).into_owned(),
            team: None,
            principal: None,
            user: None,
            version: None,
            count: None,
        }
    }

    /// Sets the user of the subject's tasks. An empty one stands for the framework's.
    #[must_use]
    pub fn with_user(self, user: Option<&str>) -> Activity {
        let user = user.filter(|it| !it.is_empty());
        let user = user.map(|it| truncate_str(it, MAX_NAME).into_owned());
        Activity { user, ..self }
    }
}

/// Events that were withheld in the current window.
#[derive(Debug, Default)]
struct Withheld {
    count: u32,
    latest: Option<Activity>,
}

impl Withheld {
    fn add(&mut self, activity: Activity) {
        self.count = self.count.saturating_add(1);
        self.latest = Some(activity);
    }

    /// Returns one event that stands for all withheld ones, if there are any.
    fn take_summary(&mut self, keeps_subject: bool) -> Option<Activity> {
        let Withheld { count, latest } = std::mem::take(self);
        let mut summary = latest?;
        if count > 1 {
            let phrase = summary.kind.plural_phrase();
            let mut text = format!("{count} more {phrase} within a minute");
            if keeps_subject {
                text += &format!("; latest: {}", summary.text);
            } else {
                summary.subject.clear();
                (summary.user, summary.version) = (None, None);
            }
            (summary.text, summary.count) = (text, Some(count));
        }
        Some(summary)
    }
}

/// The events of one leader term, on their way from the state machine to the masters.
#[derive(Debug, Default)]
pub struct ActivityOutbox {
    /// Events whose step is not durable yet, with the step's number. The journal's backpressure
    /// bounds the number of such steps.
    held: VecDeque<(u64, Activity)>,
    window_ends_at: Option<Instant>,
    /// How many events of each team and type were reported individually in this window, apart for
    /// recurring ones.
    reported: BTreeMap<(Option<String>, ActivityKind, bool), usize>,
    /// Repeats of the recurring events that were reported, by subject.
    repeats: BTreeMap<(ActivityKind, String), Withheld>,
    /// Events beyond the rate limits, by principal.
    excess: BTreeMap<(ActivityKind, Option<String>), Withheld>,
    ready: VecDeque<Activity>,
}

impl ActivityOutbox {
    /// Holds the events of the step with this [number](crate::Journal::steps). `principal` sent the
    /// step's command.
    pub fn hold(
        &mut self,
        step: u64,
        events: Vec<Activity>,
        principal: Option<&str>,
        directory: &Directory,
    ) {
        for mut activity in events {
            let team = if activity.subject.starts_with('/') {
                directory.team_of_path(&activity.subject)
            } else {
                directory.team_of_job(&activity.subject)
            };
            activity.team = team.map(str::to_owned);
            let principal = principal.filter(|_| activity.cause == ActivityCause::Client);
            activity.principal = principal.map(|it| truncate_str(it, MAX_NAME).into_owned());
            self.held.push_back((step, activity));
        }
    }

    /// Releases the events of the [durable steps](crate::Journal::durable_steps), and the summaries
    /// that are due.
    pub fn release(&mut self, durable_steps: u64, now: Instant) {
        if self.window_ends_at.take_if(|it| *it <= now).is_some() {
            self.end_window(now);
        }
        while let Some((_, activity)) = self.held.pop_front_if(|it| it.0 <= durable_steps) {
            self.window_ends_at.get_or_insert(now + WINDOW);
            self.admit(activity);
        }
        if self.ready.len() > MAX_READY_EVENTS {
            let newest_first = self.ready.drain(..).rev().collect();
            let kept = take_fairly(newest_first, MAX_READY_EVENTS, |event: &Activity| {
                event.team.as_deref()
            });
            self.ready = kept.into_iter().rev().collect();
        }
    }

    /// Returns when [`ActivityOutbox::release`] must be called again.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.window_ends_at
    }

    /// Removes the oldest released event.
    pub fn pop(&mut self) -> Option<Activity> {
        self.ready.pop_front()
    }

    fn admit(&mut self, activity: Activity) {
        let (kind, recurs) = (activity.kind, activity.cause == ActivityCause::Recurring);
        let key = (kind, activity.subject.clone());
        if recurs && let Some(repeats) = self.repeats.get_mut(&key) {
            return repeats.add(activity);
        }
        let limit = match (recurs, kind) {
            (false, _) => MAX_EVENTS_PER_WINDOW,
            (true, ActivityKind::JobRunFailed) => MAX_FAILING_JOBS_PER_WINDOW,
            (true, _) => MAX_ROUTINE_JOBS_PER_WINDOW,
        };
        let budget = (activity.team.clone(), kind, recurs);
        let reported = self.reported.entry(budget).or_default();
        if *reported >= limit {
            let excess = self.excess.entry((kind, activity.principal.clone()));
            return excess.or_default().add(activity);
        }
        *reported += 1;
        if recurs {
            self.repeats.insert(key, Withheld::default());
        }
        self.ready.push_back(activity);
    }

    /// Reports what was withheld. An event that has repeated stays coalesced in the next window.
    fn end_window(&mut self, now: Instant) {
        self.reported.clear();
        self.repeats.retain(|(kind, _), repeats| {
            let Some(summary) = repeats.take_summary(true) else {
                return false;
            };
            let budget = (summary.team.clone(), *kind, true);
            *self.reported.entry(budget).or_default() += 1;
            self.ready.push_back(summary);
            true
        });
        let excess = std::mem::take(&mut self.excess).into_values();
        self.ready
            .extend(excess.filter_map(|mut it| it.take_summary(false)));
        self.window_ends_at = (!self.repeats.is_empty()).then_some(now + WINDOW);
    }
}

#[cfg(test)]
mod tests {
    use super::{ActivityCause::*, ActivityKind::*, *};

    /// Passes one durable event through the outbox at `second`, and returns what is released.
    fn pass(outbox: &mut ActivityOutbox, second: u64, event: Option<Activity>) -> Vec<Activity> {
        let mut directory = Directory::default();
        for team in ["lab", "shop"] {
            directory.teams.insert(team.to_owned(), Default::default());
        }
        outbox.hold(0, Vec::from_iter(event), Some("ana"), &directory);
        outbox.release(0, Instant::ZERO + Duration::from_secs(second));
        std::iter::from_fn(|| outbox.pop()).collect()
    }

    fn event(kind: ActivityKind, cause: ActivityCause, subject: &str) -> Option<Activity> {
        Some(Activity::new(kind, cause, subject, "text"))
    }

    #[test]
    fn events_wait_for_their_step_and_name_only_who_asked() {
        let mut outbox = ActivityOutbox::default();
        let scaled = event(ServiceScaled, Client, "/a");
        let events = scaled
            .into_iter()
            .chain(event(DeploymentFailed, Scheduler, "/b"));
        outbox.hold(7, events.collect(), Some("ana"), &Directory::default());
        outbox.release(6, Instant::ZERO);
        assert_eq!(outbox.pop(), None);
        outbox.release(7, Instant::ZERO);
        assert_eq!(outbox.pop().unwrap().principal.as_deref(), Some("ana"));
        assert_eq!(outbox.pop().unwrap().principal, None);
    }

    #[test]
    fn job_that_runs_every_second_has_one_event_per_minute() {
        let (mut outbox, mut events) = (ActivityOutbox::default(), Vec::new());
        for second in 0..180 {
            let success = event(JobRunSucceeded, Recurring, "tick");
            events.extend(pass(&mut outbox, second, success));
        }
        // Neither a manual run nor the first failure waits.
        for (kind, cause) in [(JobRunSucceeded, Scheduler), (JobRunFailed, Recurring)] {
            assert_eq!(pass(&mut outbox, 179, event(kind, cause, "tick")).len(), 1);
        }
        events.extend(pass(&mut outbox, 180, None));
        let counts: Vec<_> = events.iter().map(|it| it.count).collect();
        assert_eq!(counts, [None, Some(59), Some(60), Some(60)]);
        assert!(events.iter().all(|it| it.subject == "tick"));
        assert_eq!(pass(&mut outbox, 240, None), []);
        assert_eq!(outbox.next_deadline(), None);
    }

    #[test]
    fn each_team_has_its_own_rate_limits() {
        for (kind, cause, busy, others) in [
            (JobRunStarted, Recurring, "lab.", ["shop.once", "backup"]),
            (ServiceDeployed, Client, "/lab/", ["/shop/web", "/web"]),
        ] {
            let mut outbox = ActivityOutbox::default();
            let mut count = |subject: &str| pass(&mut outbox, 0, event(kind, cause, subject)).len();
            for index in 0..MAX_EVENTS_PER_WINDOW {
                count(&format!("{busy}{index}"));
            }
            assert_eq!(count(&format!("{busy}last")), 0);
            assert_eq!(others.map(count), [1, 1]);
        }
    }

    #[test]
    fn events_beyond_the_rate_limits_are_counted() {
        for (kind, cause, limit, principal) in [
            (JobRunStarted, Recurring, MAX_ROUTINE_JOBS_PER_WINDOW, None),
            (JobRunFailed, Recurring, MAX_FAILING_JOBS_PER_WINDOW, None),
            (JobCreated, Client, MAX_EVENTS_PER_WINDOW, Some("ana")),
        ] {
            let mut outbox = ActivityOutbox::default();
            let pass_job = |it: u32| pass(&mut outbox, 0, event(kind, cause, &it.to_string()));
            assert_eq!((0..1000).flat_map(pass_job).count(), limit);
            let [summary] = &pass(&mut outbox, 60, None)[..] else {
                panic!("expected one summary of {kind:?}");
            };
            assert_eq!(summary.count, Some(1000 - limit as u32));
            assert_eq!(summary.principal.as_deref(), principal);
            assert_eq!(summary.subject, "");
        }
    }
}
