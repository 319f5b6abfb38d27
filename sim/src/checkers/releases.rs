//! Checks indexes, `preDeploy`, canaries and resized volumes.
//!
//! A task's command names its [`Build`], so what runs is judged by the containers and the endpoint
//! table. The scheduler's view supplies its decisions, and which builds it has put on trial.

use super::availability::{AvailabilityChecker, GroundTruth, LaunchId, launch_of_row};
use crate::workload::scalar_millis;
use std::collections::{BTreeMap, BTreeSet};
use tepui_endpoints::{EndpointState, Table};
use tepui_marathon_machine::{
    App, Deployment, Instance, InstanceId, MarathonCommand, PathId,
    command::RequestedChange,
    definition::{Canary, CheckCommand},
    instance::Goal,
    state::SchedulerView,
};
use tepui_model::wire::TaskInfo;

/// One version of a service's program. Scaling, restarts and rollbacks bring no new build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Build {
    /// Tells it from all others.
    pub number: u64,
    /// Whether it has a `preDeploy` command.
    pub has_migration: bool,
    /// Whether that command fails.
    pub is_migration_broken: bool,
    /// Whether it fails many requests.
    pub is_bad: bool,
    /// The size of its volume in megabytes, or 0.
    pub volume_size: u64,
}

impl Build {
    /// The program of a service's instances.
    pub const SERVE: &str = "serve";
    /// The program of a `preDeploy` command.
    pub const MIGRATE: &str = "migrate";

    /// Returns the command that runs a program of this build.
    pub fn command(self, program: &str) -> String {
        let flags = [self.has_migration, self.is_migration_broken, self.is_bad];
        let [has_migration, is_broken, is_bad] = flags.map(u8::from);
        let (number, size) = (self.number, self.volume_size);
        format!("{program} {number} {has_migration} {is_broken} {is_bad} {size}")
    }

    fn parse(command: &str, program: &str) -> Option<Build> {
        let mut words = command.strip_prefix(program)?.split_whitespace();
        let mut next = || words.next()?.parse::<u64>().ok();
        Some(Build {
            number: next()?,
            has_migration: next()? == 1,
            is_migration_broken: next()? == 1,
            is_bad: next()? == 1,
            volume_size: next()?,
        })
    }

    /// Returns the build of a task that runs `program`.
    pub fn of_task(task: &TaskInfo, program: &str) -> Option<Build> {
        Build::parse(task.command.as_ref()?.value(), program)
    }

    /// Returns the build that an app or pod defines.
    pub fn of(app: &App) -> Option<Build> {
        match app.pod.as_ref().map(|it| &it.containers[0].command) {
            Some(Some(CheckCommand::Shell(command))) => Build::parse(command, Build::SERVE),
            _ => Build::parse(app.cmd.as_ref()?, Build::SERVE),
        }
    }
}

#[derive(Debug, Default)]
struct BuildHistory {
    /// The tasks of its `preDeploy` command that have started.
    migrations: Vec<String>,
    /// How often a user has interrupted that command, so that it may run again.
    interruptions: usize,
    /// Its canaries' rules, until they are promoted.
    trial: Option<Canary>,
    /// Whether a user has let it pass untested, or a restore has lost how far it had come.
    is_waived: bool,
}

/// What has happened in a run, so that a scenario can tell that it tested something.
#[derive(Debug, Default)]
pub struct ReleaseCounts {
    /// The running members that the scheduler stopped.
    pub stopped_members: u64,
    /// The `preDeploy` commands that started.
    pub migrations: u64,
    /// The canaries that started.
    pub canaries: u64,
    /// The tasks that started on a volume that had been smaller.
    pub resizes: u64,
    /// The tasks that started on a volume that had been used under another agent ID.
    pub returned_volumes: u64,
}

/// Judges the tasks that run a [`Build`].
#[derive(Debug, Default)]
pub struct ReleaseChecker {
    builds: BTreeMap<Build, BuildHistory>,
    /// The launch and build of each task that was sent to the masters.
    tasks: BTreeMap<String, (LaunchId, Build)>,
    /// The builds whose canaries wait for a decision.
    on_trial: BTreeSet<Build>,
    /// The copies of volumes.
    pub moves: super::moves::MoveChecker,
    /// What has happened so far.
    pub counts: ReleaseCounts,
}

pub(super) fn is_running(truth: GroundTruth<'_>, task: &str) -> bool {
    let execution = truth.containers.get(task);
    execution.is_some_and(|it| it.ended.is_none())
}

/// Returns whether the scheduler may have been told that a task is lost, whether or not it is.
pub(super) fn may_be_lost(truth: GroundTruth<'_>, task: &str) -> bool {
    let GroundTruth { now, tasks, .. } = truth;
    tasks.get(task).is_none_or(|it| {
        tasks.may_be_lost(now, it.plan.agent, it.requested_at)
            || tasks.is_framework_removed(&it.framework_id)
    })
}

fn volume_of<'a>(truth: GroundTruth<'a>, task: &str) -> Option<&'a str> {
    truth.tasks.get(task)?.plan.volume.as_deref()
}

/// Returns the new definitions of all deployments, each with its build.
fn deployed(view: &SchedulerView) -> impl Iterator<Item = (&Deployment, &App, Build)> {
    view.state.deployments.values().flat_map(|deployment| {
        let apps = deployment.changes.apps.values();
        let apps = apps.filter_map(|it| it.to.as_deref());
        apps.filter_map(move |it| Some((&**deployment, it, Build::of(it)?)))
    })
}

fn is_stopping(instance: &Instance) -> bool {
    instance.goal != Goal::Running || instance.is_restarting
}

impl ReleaseChecker {
    fn history(&mut self, build: Build) -> &mut BuildHistory {
        self.builds.entry(build).or_default()
    }

    fn trial(&self, build: Build) -> Option<Canary> {
        self.builds.get(&build).filter(|it| !it.is_waived)?.trial
    }

    /// Records that the masters were replaced from a backup.
    pub fn on_backup_restored(&mut self) {
        self.builds.values_mut().for_each(|it| it.is_waived = true);
    }

    /// Checks that a task is launched with the volume size of its build.
    pub fn check_launch_sent(&mut self, task: &TaskInfo) -> Result<(), String> {
        let (id, served) = (&task.task_id.value, Build::of_task(task, Build::SERVE));
        let build = served.or(Build::of_task(task, Build::MIGRATE));
        let launch = InstanceId::from_task_id(id);
        self.tasks
            .extend(launch.zip(build).map(|it| (id.clone(), it)));
        let size = (scalar_millis(&task.resources, "disk") / 1000).unsigned_abs();
        if served.is_some_and(|it| size < it.volume_size) {
            Err(format!("{id} gets {size} MB, less than it asks for"))
        } else {
            Ok(())
        }
    }

    /// Checks that a volume that is to be destroyed has no data, unless a user gave that up.
    pub fn check_destroy_sent(
        &self,
        truth: GroundTruth<'_>,
        services: &AvailabilityChecker,
        volume: &str,
    ) -> Result<(), String> {
        let mut tasks = self.tasks.iter();
        let user = tasks.find(|(task, (launch, _))| {
            volume_of(truth, task) == Some(volume) && services.has_data(truth, launch)
        });
        let user = user.filter(|_| !self.moves.is_replaced(volume));
        user.map_or(Ok(()), |(task, _)| {
            Err(format!("the scheduler destroys the volume of {task}"))
        })
    }

    /// Checks one step of the scheduler, which may have handled a command.
    pub fn check_step(
        &mut self,
        truth: GroundTruth<'_>,
        command: Option<&MarathonCommand>,
        before: &SchedulerView,
        after: &SchedulerView,
    ) -> Result<(), String> {
        if let Some(command) = command {
            self.follow_command(command, before, after);
        }
        let change = command.map(|it| &it.change);
        self.follow_trials(change, after)?;
        self.moves.follow(after);
        if matches!(change, Some(RequestedChange::Move(..))) {
            self.moves.reply = None;
        }
        if matches!(change, Some(RequestedChange::Kill { .. })) {
            return Ok(());
        }
        let mut services = after.state.apps.keys();
        services.try_for_each(|id| self.check_stops(truth, id, before, after))
    }

    /// Records the builds that a user lets pass, and the `preDeploy` commands that one interrupts.
    fn follow_command(
        &mut self,
        command: &MarathonCommand,
        before: &SchedulerView,
        after: &SchedulerView,
    ) {
        let mut waived = Vec::new();
        match &command.change {
            RequestedChange::CancelDeployment(id) => {
                let canceled = before.state.deployments.get(id);
                let is_rollback = canceled.is_some_and(|it| it.is_rollback);
                for change in canceled.iter().flat_map(|it| it.changes.apps.values()) {
                    match command.force {
                        true => waived.extend(&change.to),
                        false if is_rollback => waived.extend(&change.from),
                        false => {}
                    }
                }
            }
            RequestedChange::UpdateApp { app, body, .. } if body.get("version").is_some() => {
                let is_accepted = after.state.version != before.state.version;
                waived.extend(after.state.apps.get(app).filter(|_| is_accepted));
            }
            _ => {}
        }
        for build in waived.into_iter().filter_map(|it| Build::of(it)) {
            self.history(build).is_waived = true;
        }
        for (deployment, app, build) in deployed(before) {
            let is_wiped = matches!(&command.change, RequestedChange::Kill { instances, wipe: true, .. }
                if instances[0].app == app.id.pre_deploy_run());
            let is_canceled =
                command.force && !after.state.deployments.contains_key(&deployment.id);
            if deployment.pre_deploys.contains(&app.id) && (is_wiped || is_canceled) {
                self.history(build).interruptions += 1;
            }
        }
    }

    /// Checks that only a user, or a good report, lets a build out of its trial.
    fn follow_trials(
        &mut self,
        change: Option<&RequestedChange>,
        view: &SchedulerView,
    ) -> Result<(), String> {
        self.on_trial.clear();
        for (deployment, app, build) in deployed(view) {
            let history = self.history(build);
            if deployment.canaries.contains(&app.id) {
                history.trial = app.upgrade.canary;
                self.on_trial.insert(build);
            }
        }
        for (id, app) in &view.state.apps {
            let build = Build::of(app).filter(|it| !self.on_trial.contains(it));
            let Some(build) = build.filter(|it| self.trial(*it).is_some()) else {
                continue;
            };
            match change {
                None => return Err(format!("the canaries of {id} end without a decision")),
                Some(RequestedChange::ReportTraffic(..)) if build.is_bad => {
                    return Err(format!("the bad canaries of {id} are promoted"));
                }
                Some(_) => self.history(build).trial = None,
            }
        }
        Ok(())
    }

    /// Checks that the scheduler stops one member at a time, and no old instance beside canaries.
    fn check_stops(
        &mut self,
        truth: GroundTruth<'_>,
        id: &PathId,
        before: &SchedulerView,
        after: &SchedulerView,
    ) -> Result<(), String> {
        let (Some(old), Some(new)) = (
            before.state.instances.get(id),
            after.state.instances.get(id),
        ) else {
            return Ok(());
        };
        let running_task = |it: &Instance| it.live_task_ids().find(|it| is_running(truth, it));
        let stopped = new.values().filter(|it| {
            let earlier = old.get(&it.id.uuid);
            is_stopping(it) && earlier.is_some_and(|it| it.is_up() && !is_stopping(it))
        });
        let trial = |view| {
            let mut held = deployed(view).filter(|it| !it.0.pre_deploys.contains(id));
            held.find(|it| it.0.canaries.contains(id)).map(|it| it.2)
        };
        for (instance, task) in stopped.filter_map(|it| Some((it, running_task(it)?))) {
            let build = self.tasks.get(&task).map(|it| it.1);
            if trial(before).is_some_and(|it| Some(it) != build) && trial(before) == trial(after) {
                return Err(format!("the scheduler stops {task} before a promotion"));
            }
            let Some(index) = instance.id.index() else {
                continue;
            };
            self.counts.stopped_members += 1;
            // A second instance of an index is no member.
            let has_successor = |index| {
                new.values()
                    .any(|it| it.id.index() == index && it.goal == Goal::Running)
            };
            let others = new.values().filter(|it| it.id.index() != Some(index));
            let others = others.filter(|it| !has_successor(it.id.index()));
            // The masters report a silent agent to the scheduler before they mark it unreachable.
            let others = others.filter(|other| !other.condition.is_unreachable());
            let mut others = others.filter_map(|it| running_task(it));
            if let Some(other) = others.find(|it| !may_be_lost(truth, it))
                && (instance.is_restarting || !has_successor(Some(index)))
            {
                return Err(format!("the scheduler stops {task} before {other} ends"));
            }
        }
        Ok(())
    }

    /// Checks a task whose container has started.
    pub fn check_started(
        &mut self,
        truth: GroundTruth<'_>,
        services: &AvailabilityChecker,
        task: &str,
    ) -> Result<(), String> {
        let Some((launch, build)) = self.tasks.get(task).cloned() else {
            return Ok(());
        };
        if launch.0.app.pre_deploy_of().is_some() {
            return self.check_migration(truth, task, build);
        }
        if let Some(volume) = volume_of(truth, task) {
            self.moves.check_started(task, volume)?;
        }
        let history = self.history(build);
        let mut migrations = history.migrations.iter();
        let is_migrated = migrations.any(|it| {
            let execution = truth.containers.get(it);
            execution.is_some_and(|it| it.ended == Some((true, false)))
        });
        if build.has_migration && !is_migrated && !history.is_waived {
            return Err(format!("{task} starts before its preDeploy has succeeded"));
        }
        if let Some(rules) = self.trial(build) {
            self.counts.canaries += 1;
            let canaries = self.tasks.iter().filter(|(task, (launch, of))| {
                *of == build
                    && is_running(truth, task)
                    && !may_be_lost(truth, task)
                    && !services.was_stopped(launch)
            });
            let canaries = BTreeSet::from_iter(canaries.map(|(_, (launch, _))| launch));
            if canaries.len() > rules.instances as usize {
                return Err(format!("{task} is canary number {}", canaries.len()));
            }
        }
        self.check_predecessors(truth, services, task)
    }

    fn check_migration(
        &mut self,
        truth: GroundTruth<'_>,
        task: &str,
        build: Build,
    ) -> Result<(), String> {
        self.counts.migrations += 1;
        let history = self.history(build);
        // `LaunchOnceChecker` judges whether one task may start again.
        if !history.migrations.iter().any(|it| it == task) {
            history.migrations.push(task.to_owned());
        }
        // A teardown takes the masters' knowledge of a task with it.
        let requests = history.migrations.iter();
        let requests = requests.filter_map(|it| truth.tasks.get(it));
        let known = requests.filter(|it| !truth.tasks.is_framework_removed(&it.framework_id));
        if known.count() > 1 + history.interruptions && !history.is_waived {
            Err(format!("a preDeploy runs again: {:?}", history.migrations))
        } else {
            Ok(())
        }
    }

    /// Checks that the earlier tasks of an index or instance have ended, and had the same volume.
    fn check_predecessors(
        &mut self,
        truth: GroundTruth<'_>,
        services: &AvailabilityChecker,
        task: &str,
    ) -> Result<(), String> {
        let (launch, build) = &self.tasks[task];
        let (instance, index) = (&launch.0, launch.0.index());
        let others = self.tasks.iter().filter(|(_, (other, _))| {
            let has_index = index.is_some() && other.0.index() == index;
            other != launch && (other.0 == *instance || has_index && other.0.app == instance.app)
        });
        let (mut is_resized, mut has_returned) = (false, false);
        for (other, (other_launch, other_build)) in others {
            if let Some(index) = index.filter(|_| is_running(truth, other))
                && !services.may_overlap(truth, launch, task)
                && !services.may_overlap(truth, other_launch, other)
            {
                return Err(format!("index {index} runs twice: {other} and {task}"));
            }
            // A moved instance may be given up before its first task.
            let volume = volume_of(truth, other).into_iter();
            let mut successors = volume.flat_map(|volume| self.moves.successors(volume));
            if successors.any(|(id, agent)| services.is_data_given_up(&id, agent))
                || services.may_change_volume(truth, launch)
                || services.may_change_volume(truth, other_launch)
            {
                continue;
            }
            // After a restore, an instance may come back to displace its empty replacement.
            let is_back = other_launch.0 != *instance
                && services.forgotten_instances().any(|it| it == instance);
            if services.has_data(truth, other_launch) && !is_back {
                let origin = |task| volume_of(truth, task).map(|own| self.moves.origin(own));
                if origin(other) != origin(task) {
                    return Err(format!("{task} lacks the volume of {other}"));
                }
                let agent_id = |task| truth.containers.agent_id_of(task);
                has_returned |= volume_of(truth, task).is_some()
                    && volume_of(truth, task) == volume_of(truth, other)
                    && agent_id(other).is_some_and(|id| Some(id) != agent_id(task));
                is_resized |= other_build.volume_size < build.volume_size;
            }
        }
        self.counts.resizes += u64::from(is_resized);
        self.counts.returned_volumes += u64::from(has_returned);
        Ok(())
    }

    /// Checks that no canary of weight 0 is ready in the leader's endpoint table.
    pub fn check_table(&self, table: &Table) -> Result<(), String> {
        let rows = table.tasks.values();
        let ready = rows.filter(|it| it.state == EndpointState::Ready);
        let ready = BTreeSet::from_iter(ready.filter_map(|it| launch_of_row(&it.id)));
        let mut canaries = self.tasks.iter().filter(|(_, (_, build))| {
            self.on_trial.contains(build) && self.trial(*build).is_some_and(|it| it.weight == 0)
        });
        match canaries.find(|(_, (launch, _))| ready.contains(launch)) {
            Some((task, _)) => Err(format!("{task} is ready, but a canary of weight 0")),
            None => Ok(()),
        }
    }
}
