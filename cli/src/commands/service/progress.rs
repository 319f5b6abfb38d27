//! Decides from successive snapshots of a service whether its deployment has succeeded or failed.
//!
//! The API lists only deployments in progress, so the outcome is derived from the service itself.

use super::{
    client::Service,
    instance::{self, launch_id},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_marathon::responses::{
    ActionKind, AppJson, CanaryJson, DeploymentJson, TaskJson, Version,
};

/// Failures of one instance that make a crash loop.
const CRASH_LOOP_FAILURES: usize = 3;
/// How long the first instances of a service without checks must run, unless `minReadySeconds` is
/// set. The scheduler does not wait for them.
const DEFAULT_MIN_READY: Duration = Duration::from_secs(3);

/// The state of a service's release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pending,
    Done,
    /// The canaries are up, and wait for a person.
    AwaitsPromotion,
    /// New instances fail, and the scheduler will not roll back.
    Failing,
    /// The deployment ended before it had replaced or started all instances.
    Canceled,
    /// A later change, which may be a rollback, has replaced the definition.
    Replaced,
}

/// The deployment that is waited for.
#[derive(Clone, Debug, Default)]
pub(super) struct Release {
    /// The deployment's ID, or empty to wait for whatever the services are doing.
    pub(super) id: String,
    pub(super) version: Option<Version>,
    /// Whether it rolls back another deployment. A rollback keeps the surviving old instances, and
    /// is never rolled back itself.
    pub(super) is_rollback: bool,
}

/// What has been observed of one service.
#[derive(Default)]
pub(super) struct ServiceProgress {
    /// Whether the release is expected to delete the service.
    is_deleted: bool,
    /// The version that the service should reach.
    version: Option<Version>,
    /// Whether the deployment replaces all instances.
    is_restart: bool,
    /// The latest task of each new instance, and when it was first seen running.
    tasks: BTreeMap<String, (String, Option<Duration>)>,
    /// The [launches](launch_id) of the new tasks that have failed.
    failures: BTreeSet<(String, String)>,
    /// The ID of the task that failed last, and the scheduler's message if there is one.
    pub(super) last_failure: Option<(String, String)>,
    /// A new task that is running and does not pass its checks, and the reason.
    pub(super) unready: Option<(String, String)>,
    /// Number of instances that are ready.
    pub(super) ready: usize,
    /// Whether the wait is not stalled although no instance becomes ready: the scheduler will
    /// decide at a deadline, a `preDeploy` command runs, or canaries get the requests they need.
    pub(super) is_advancing: bool,
    /// Whether nothing is left to do for this service until the deployment's next step.
    pub(super) is_settled: bool,
    /// Set while the service waits for its `preDeploy` command. Holds the task once it is launched.
    pub(super) pre_deploy: Option<Option<String>>,
    /// The canaries as last seen, also after they have ended.
    pub(super) canary: Option<CanaryJson>,
    /// Whether those canaries have been promoted.
    pub(super) is_promoted: bool,
    /// One line that describes the state.
    pub(super) summary: String,
}

impl ServiceProgress {
    pub(super) fn new(is_deleted: bool) -> ServiceProgress {
        ServiceProgress {
            is_deleted,
            ..ServiceProgress::default()
        }
    }

    /// Takes in a snapshot. `deployment` is the release's entry in the deployment list, which must
    /// have been fetched before `app`. `now` is the time since the wait began.
    pub(super) fn observe(
        &mut self,
        release: &Release,
        deployment: Option<&DeploymentJson>,
        app: Option<&Service>,
        now: Duration,
    ) -> Verdict {
        self.is_settled = app.is_none();
        let Some(app) = app else {
            return match (deployment, self.is_deleted) {
                (Some(_), _) => Verdict::Pending,
                (None, true) => Verdict::Done,
                (None, false) => Verdict::Replaced,
            };
        };
        let current = app.definition.version.unwrap_or_default();
        let released = release.version.unwrap_or(current);
        let version = *self.version.get_or_insert(released.min(current));
        let is_queued = self.read_steps(release, deployment, app);
        if !is_queued {
            self.record_tasks(app, version, now);
        }
        if current != version || self.is_deleted {
            return deployment.map_or(Verdict::Replaced, |_| Verdict::Pending);
        }
        let old = self.summarize(app, version);
        let is_deploying = deployment.is_some() || !app.deployments().is_empty();
        let strategy = &app.definition.upgrade_strategy;
        let can_roll_back = is_deploying && !release.is_rollback;
        let has_deadline = can_roll_back && strategy.deadline_seconds.is_some();
        let will_roll_back = has_deadline || can_roll_back && strategy.max_failures.is_some();
        self.is_advancing = self.read_phase(app) || has_deadline;
        let canary = app.release.as_ref().and_then(|it| it.canary);
        let desired = desired_instances(app);
        let is_complete = self.ready >= desired && old == 0;
        let is_stable = is_complete && self.is_stable(release, app, version, now);
        self.is_settled = is_queued || is_stable && app.release.is_none();
        match () {
            () if self.pre_deploy.is_some() => Verdict::Pending,
            () if canary.is_some_and(|it| !it.automatic && it.ready >= it.instances) => {
                Verdict::AwaitsPromotion
            }
            () if is_stable && !is_deploying => Verdict::Done,
            () if self.is_crash_loop(desired) && !will_roll_back => Verdict::Failing,
            () if is_deploying || is_complete || app.release.is_some() => Verdict::Pending,
            () if old > 0 => Verdict::Canceled,
            () if !self.failures.is_empty() => Verdict::Failing,
            () if self.is_new_instance_stopping(app) => Verdict::Pending,
            () if Some(version) == release.version => Verdict::Canceled,
            () => Verdict::Pending,
        }
    }

    /// Notes what the service's release waits for. Returns whether that wait is advancing.
    fn read_phase(&mut self, app: &Service) -> bool {
        let phase = app.release.as_ref();
        let pre_deploy = phase.filter(|it| it.phase == "preDeploy");
        self.pre_deploy = pre_deploy.map(|it| it.task.clone());
        let canary = phase.and_then(|it| it.canary);
        let before = self.canary;
        self.canary = canary.or(before);
        // A canceled deployment leaves no deployment behind, or a new version.
        let is_going_on = !app.deployments().is_empty() || self.ready >= desired_instances(app);
        self.is_promoted = canary.is_none() && before.is_some() && is_going_on;
        let Some(phase) = phase else {
            return false;
        };
        let mut parts = vec![phase.text.clone()];
        parts.extend(phase.task.iter().map(|it| format!("in task {it}")));
        if phase.phase != "preDeploy" {
            parts.extend(self.problems());
        }
        self.summary = parts.join(", ");
        let needed = app.json["upgradeStrategy"]["canary"]["minRequests"].as_u64();
        let is_judged = |it: CanaryJson| {
            it.ready >= it.instances
                && (it.requests >= needed.unwrap_or_default()
                    || it.requests > before.unwrap_or_default().requests)
        };
        phase.task.is_some() || canary.is_some_and(|it| it.automatic && is_judged(it))
    }

    /// Describes the new instances that have failed or do not pass their checks.
    fn problems(&self) -> impl Iterator<Item = String> {
        let count = self.failures.len();
        let failed = (count > 0).then(|| format!("{count} failed"));
        let unready = self.unready.iter().map(|it| format!("one {}", it.1));
        failed.into_iter().chain(unready)
    }

    /// Notes whether the deployment restarts the service. Returns whether the service's turn has
    /// not come yet.
    fn read_steps(
        &mut self,
        release: &Release,
        deployment: Option<&DeploymentJson>,
        app: &AppJson,
    ) -> bool {
        let Some(deployment) = deployment else {
            return false;
        };
        let mut is_queued = false;
        for (step, number) in deployment.steps.iter().zip(1..) {
            let actions = step.actions.iter();
            for action in actions.filter(|action| action.service() == app.id()) {
                self.is_restart |=
                    action.kind() == Some(ActionKind::Restart) && !release.is_rollback;
                is_queued |= number > deployment.current_step;
            }
        }
        is_queued
    }

    /// Records the new tasks and their failures.
    fn record_tasks(&mut self, app: &AppJson, version: Version, now: Duration) {
        for task in app.tasks() {
            let id = task.id.as_str();
            // A task that has ended is listed without its version.
            if instance::has_crashed(task) {
                // The old version is kept running while a release waits, and may fail by itself.
                let is_new = |it: &(String, _)| launch_id(&it.0) == launch_id(id);
                let seen = self.tasks.get(instance::instance_id(id));
                if app.release.is_none() || seen.is_some_and(is_new) {
                    self.record_failure(id, "");
                }
            } else if task.version == Some(version) {
                let instance = instance::instance_id(id).to_owned();
                let before = self.tasks.remove(&instance);
                let (same, earlier) = match before {
                    Some((before, since)) if launch_id(&before) == launch_id(id) => (since, None),
                    before => (None, before),
                };
                if let Some((earlier, _)) = earlier {
                    self.record_failure(&earlier, "");
                }
                let since = same.or(instance::is_running(task).then_some(now));
                self.tasks.insert(instance, (id.to_owned(), since));
            }
        }
        if let Some(failure) = &app.last_task_failure
            && failure.version == version
        {
            self.record_failure(&failure.task_id, &failure.message);
        }
    }

    fn record_failure(&mut self, task: &str, message: &str) {
        let launch = launch_id(task);
        let is_last = (self.last_failure.as_ref()).is_some_and(|it| launch_id(&it.0) == launch);
        let is_new = self.failures.insert((launch.0.into(), launch.1.into()));
        if is_new || is_last && !message.is_empty() {
            self.last_failure = Some((task.to_owned(), message.to_owned()));
        }
    }

    /// Counts the instances and updates the summary. Returns the number of old instances that the
    /// deployment has yet to stop.
    fn summarize(&mut self, app: &AppJson, version: Version) -> usize {
        let tasks = app.tasks().iter();
        let (old, new): (Vec<&TaskJson>, Vec<&TaskJson>) = tasks
            .filter(|it| instance::is_running(it))
            .partition(|task| self.is_restart && task.version < Some(version));
        self.ready = new.iter().filter(|it| instance::is_ready(app, it)).count();
        self.unready = new.iter().find_map(|task| {
            let problem = instance::check_problem(app, task)?;
            Some((task.id.clone(), problem))
        });
        let kind = if self.is_restart { "new " } else { "" };
        let desired = desired_instances(app);
        let mut parts = vec![format!("{} of {desired} {kind}instances up", self.ready)];
        parts.extend((!old.is_empty()).then(|| format!("{} old running", old.len())));
        parts.extend(self.problems());
        self.summary = parts.join(", ");
        old.len()
    }

    /// Returns whether a new instance is being killed. The reason may follow: the other containers of
    /// a pod can be reported as killed before the one that failed.
    fn is_new_instance_stopping(&self, app: &AppJson) -> bool {
        app.tasks().iter().any(|task| {
            matches!(&*task.state, "TASK_KILLING" | "TASK_KILLED")
                && self.tasks.contains_key(instance::instance_id(&task.id))
        })
    }

    /// A daemon service gets a new instance after each failure, so the total counts too.
    fn is_crash_loop(&self, desired: usize) -> bool {
        let mut counts = BTreeMap::<&str, usize>::new();
        for (instance, _) in &self.failures {
            *counts.entry(instance).or_default() += 1;
        }
        self.failures.len() >= CRASH_LOOP_FAILURES * desired.max(1)
            || counts.values().any(|it| *it >= CRASH_LOOP_FAILURES)
    }

    /// Returns whether there is evidence that the definition works: checks that pass, an instance
    /// from before the release, or instances that have kept running.
    fn is_stable(&self, release: &Release, app: &AppJson, version: Version, now: Duration) -> bool {
        let mut tasks = app.tasks().iter();
        let is_proven = Some(version) != release.version
            || tasks.any(|task| instance::is_running(task) && task.version < Some(version));
        let readiness_checks = app
            .definition
            .readiness_checks
            .as_deref()
            .unwrap_or_default();
        let has_checks = !app.definition.health_checks.is_empty() || !readiness_checks.is_empty();
        if has_checks || is_proven && self.failures.is_empty() {
            return true;
        }
        let min_ready = app.definition.upgrade_strategy.min_ready_seconds;
        let min_ready = min_ready.map_or(DEFAULT_MIN_READY, Duration::from_secs);
        let tasks = app.tasks().iter();
        let seen = tasks.filter_map(|task| self.tasks.get(instance::instance_id(&task.id)));
        seen.filter_map(|(_, since)| *since)
            .all(|since| now.saturating_sub(since) >= min_ready)
    }
}

/// Returns the number of instances to wait for. For a daemon service it depends on the agents.
fn desired_instances(app: &AppJson) -> usize {
    if !app.definition.daemon {
        return app.definition.instances as usize;
    }
    let tasks = app.tasks().iter();
    let count = tasks.filter(|task| task.state != "TASK_KILLED").count();
    let failure = app.last_task_failure.as_ref();
    let has_failed = failure.is_some_and(|failure| Some(failure.version) == app.definition.version);
    count.max(usize::from(has_failed))
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};
    use crate::response::{decode, version};
    use serde_json::{Value, json};

    /// Follows a release of version 2 of `/web`, with one snapshot per second.
    struct Scenario {
        progress: ServiceProgress,
        app: Value,
        seconds: u64,
    }

    impl Scenario {
        fn new(strategy: Value) -> Scenario {
            Scenario {
                progress: ServiceProgress::new(false),
                app: json!({"id": "/web", "version": version(2), "instances": 1, "upgradeStrategy": strategy}),
                seconds: 0,
            }
        }

        /// `action` is that of the deployment, if it is in progress. Each task is
        /// `INSTANCE.INCARNATION STATE VERSION`.
        fn observe(&mut self, action: Option<&str>, tasks: &[&str]) -> Verdict {
            let tasks = tasks.iter().map(|it| {
                let words: Vec<&str> = it.split(' ').collect();
                json!({"id": words[0].replace('.', "._app."), "state": format!("TASK_{}", words[1]),
                    "version": words.get(2).map(|number| version(number.parse().unwrap()))})
            });
            self.app["tasks"] = tasks.collect();
            let deployment = action.map(|it| {
                json!({"currentStep": 1, "steps": [{"actions": [{"app": "/web", "action": it}]}]})
            });
            let release = Release {
                version: Some(version(2)),
                ..Release::default()
            };
            self.seconds += 1;
            let now = Duration::from_secs(self.seconds);
            let deployment = deployment.map(|json| decode(&json).unwrap());
            let app = decode(&self.app).unwrap();
            self.progress
                .observe(&release, deployment.as_ref(), Some(&app), now)
        }
    }

    const RESTART: Option<&str> = Some("RestartApplication");

    #[test]
    fn first_start_must_keep_running() {
        let mut good = Scenario::new(json!({}));
        let verdicts = [(); 4].map(|()| good.observe(None, &["a.1 RUNNING 2"]));
        assert_eq!(verdicts, [Pending, Pending, Pending, Done]);
        for end in ["a.1 FAILED", "a.1 FINISHED"] {
            let mut bad = Scenario::new(json!({}));
            assert_eq!(bad.observe(None, &["a.1 RUNNING 2"]), Pending);
            assert_eq!(bad.observe(None, &[end]), Failing);
        }
    }

    #[test]
    fn crash_loop_without_backoff_is_noticed() {
        let mut scenario = Scenario::new(json!({}));
        let verdicts =
            [1, 2, 3, 4].map(|it| scenario.observe(None, &[&format!("a.{it} RUNNING 2")]));
        assert_eq!(verdicts, [Pending, Pending, Pending, Failing]);
    }

    #[test]
    fn containers_of_one_launch_count_as_one_failure() {
        let mut progress = ServiceProgress::new(false);
        progress.record_failure("a.web.1", "");
        progress.record_failure("a.sidecar.1", "exited");
        assert_eq!(progress.failures.len(), 1);
        assert_eq!(progress.last_failure.unwrap().0, "a.sidecar.1");
    }

    #[test]
    fn kill_that_is_reported_before_its_cause_is_no_cancellation() {
        let mut scenario = Scenario::new(json!({}));
        let tasks = ["a.1 KILLING 2", "a.1 KILLED", "a.1 FAILED"];
        let verdicts = tasks.map(|it| scenario.observe(None, &[it]));
        assert_eq!(verdicts, [Pending, Pending, Failing]);
    }

    #[test]
    fn scaling_a_working_service_does_not_wait() {
        let mut scenario = Scenario::new(json!({}));
        scenario.app["instances"] = 2.into();
        assert_eq!(
            scenario.observe(None, &["a.1 RUNNING 1", "b.1 RUNNING 2"]),
            Done
        );
    }

    #[test]
    fn crash_loop_fails_unless_the_scheduler_will_roll_back() {
        for (strategy, expected) in [
            (json!({}), Failing),
            (json!({"maxFailures": 5}), Pending),
            (json!({"deadlineSeconds": 60}), Pending),
        ] {
            let mut scenario = Scenario::new(strategy);
            let verdicts = [1, 2, 3]
                .map(|it| scenario.observe(RESTART, &["a.1 RUNNING 1", &format!("b.{it} FAILED")]));
            assert_eq!(verdicts, [Pending, Pending, expected]);
            scenario.app["version"] = json!(version(3));
            assert_eq!(scenario.observe(None, &["a.1 RUNNING 1"]), Replaced);
        }
    }

    #[test]
    fn crashes_of_the_old_version_do_not_fail_a_pre_deploy_command() {
        let mut scenario = Scenario::new(json!({}));
        scenario.app["release"] = json!({"phase": "preDeploy", "text": "running", "task": "t"});
        for number in 1..=4 {
            let verdict = scenario.observe(RESTART, &[&format!("a.{number} FAILED")]);
            assert_eq!(verdict, Pending);
        }
        let progress = &scenario.progress;
        assert!(progress.is_advancing && progress.last_failure.is_none());
        assert_eq!(progress.summary, "running, in task t");
    }

    #[test]
    fn only_canaries_that_wait_for_a_person_end_the_wait() {
        let tasks = ["a.1 RUNNING 1", "b.1 RUNNING 2"];
        for (automatic, ready, requests, verdict, is_advancing) in [
            (false, 0, 0, Pending, false),
            (false, 1, 0, AwaitsPromotion, false),
            (true, 1, 5, Pending, false),
            (true, 1, 10, Pending, true),
        ] {
            let mut scenario = Scenario::new(json!({"canary": {"minRequests": 10}}));
            scenario.app["release"] = json!({"phase": "canary", "canary":
                {"instances": 1, "ready": ready, "automatic": automatic, "requests": requests}});
            scenario.observe(RESTART, &tasks);
            assert_eq!(scenario.observe(RESTART, &tasks), verdict);
            assert_eq!(scenario.progress.is_advancing, is_advancing);
            assert!(!scenario.progress.is_promoted);
            scenario.app["release"] = Value::Null;
            assert_eq!(scenario.observe(RESTART, &tasks), Pending);
            assert!(scenario.progress.is_promoted);
        }
    }

    #[test]
    fn stopped_deployment_is_not_a_success() {
        let mut upgrade = Scenario::new(json!({}));
        assert_eq!(upgrade.observe(RESTART, &["a.1 RUNNING 1"]), Pending);
        assert_eq!(upgrade.observe(None, &["a.1 RUNNING 1"]), Canceled);
        assert_eq!(Scenario::new(json!({})).observe(None, &[]), Canceled);
    }
}
