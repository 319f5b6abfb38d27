//! Checks that Tepui's own actions never take a service below the ready instances that its upgrade
//! strategy requires, and that a single-instance app never runs twice.
//!
//! An action is the scheduler's decision to stop an instance, an agent's kill that no one asked for,
//! or the withdrawal of an endpoint. Whether an instance serves is judged by its containers and their
//! probes. The scheduler's view only supplies its decisions, and excuses what it cannot know yet.

use super::{launch_once::LaunchOnceChecker, tasks::TaskTracker};
use std::collections::{BTreeMap, BTreeSet};
use tepui_endpoints::{EndpointState, Table};
use tepui_marathon_machine::{
    App, Instance, InstanceId, PathId, command::RequestedChange, instance::Goal,
    state::SchedulerView,
};

/// An instance and its incarnation.
pub(super) type LaunchId = (InstanceId, u32);

/// What the other checkers know about tasks and containers.
#[derive(Clone, Copy, Debug)]
pub struct GroundTruth<'a> {
    /// The simulated time.
    pub now: u64,
    /// The requested tasks.
    pub tasks: &'a TaskTracker,
    /// The containers that ran.
    pub containers: &'a LaunchOnceChecker,
}

/// How an operator ends the tasks of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// By a drain, with SIGUSR1, or by deleting its checkpoints.
    Emptied,
    /// By taking its host down for maintenance.
    Down,
    /// By declaring it gone, which also gives its volumes up.
    Gone,
}

/// One launch of an instance: the task of an app, or the tasks of a pod.
#[derive(Debug, Default)]
struct Launch {
    tasks: Vec<String>,
    is_single_instance: bool,
    has_health_checks: bool,
    /// The latest result of each probe, by task and name.
    probes: BTreeMap<(String, String), bool>,
    has_failed_probe: bool,
    /// Its state in the leader's endpoint table.
    endpoint: Option<EndpointState>,
    /// Whether a table has ever listed it as ready.
    was_ready: bool,
    /// Whether a scheduler has ever counted it as up.
    was_up: bool,
    /// Whether the scheduler counts it as up and keeps it.
    is_up: bool,
    /// Whether the scheduler is stopping it.
    is_stopping: bool,
    /// Whether a scheduler has ever decided to stop it. That decision has been judged.
    was_stopped: bool,
    /// Whether a user has deleted its service, wiped it or discarded it.
    is_given_up: bool,
    /// Whether its record was lost in a restore.
    is_forgotten: bool,
    /// Until when its kill must wait for the balancer.
    drains_until: u64,
    /// Whether the balancer sends it requests, or has some in flight there.
    is_routed: bool,
}

impl Launch {
    /// Returns whether all its containers run or have finished, and pass their probes.
    fn is_serving(&self, truth: GroundTruth<'_>) -> bool {
        let executions = || self.tasks.iter().map(|it| truth.containers.get(it));
        let is_intact = executions().all(|it| {
            it.is_some_and(|it| match it.ended {
                None => !truth.containers.is_being_killed(it),
                Some((success, killed)) => success && !killed,
            })
        });
        is_intact
            && executions().flatten().any(|it| it.ended.is_none())
            && self.probes.values().all(|it| *it)
            && !(self.has_health_checks && self.probes.is_empty())
    }

    /// Returns whether an operator has torn its framework down, or one of `agents` is its agent.
    fn is_evicted(&self, truth: GroundTruth<'_>, agents: &BTreeSet<usize>) -> bool {
        let mut requests = self.tasks.iter().filter_map(|it| truth.tasks.get(it));
        requests.any(|it| {
            agents.contains(&it.plan.agent) || truth.tasks.is_framework_removed(&it.framework_id)
        })
    }

    fn is_kill_requested(&self, truth: GroundTruth<'_>) -> bool {
        let mut requests = self.tasks.iter().filter_map(|it| truth.tasks.get(it));
        requests.any(|it| it.kill_requested)
    }
}

/// Judges everything that takes a serving instance away from its service.
#[derive(Debug, Default)]
pub struct AvailabilityChecker {
    launches: BTreeMap<LaunchId, Launch>,
    /// The ready instances that each service needs. A restore removes no entry: only users delete.
    required: BTreeMap<PathId, usize>,
    /// The agents that an operator has evicted in any way.
    evicted_agents: BTreeSet<usize>,
    /// The agents that an operator has taken down or declared gone.
    removed_agents: BTreeSet<usize>,
    /// The agents that an operator has declared gone.
    gone_agents: BTreeSet<usize>,
    /// The instances that users have wiped.
    wiped_instances: BTreeSet<InstanceId>,
    /// The IDs of the agents in the backup. Restored masters can wait only for these.
    pub backed_up_agents: BTreeSet<String>,
    /// The services that the scheduler knows to have a balancer.
    balanced: BTreeSet<PathId>,
    /// Whether the masters were replaced from a backup.
    pub is_restored: bool,
    /// The number of serving instances that a scheduler adopted.
    pub adoptions: u64,
}

/// Returns the ready instances that an app's upgrade strategy requires. One that is replaced in place
/// may lack one, and a daemon's number follows the agents.
fn required_instances(app: &App) -> usize {
    let minimum = (f64::from(app.instances) * app.upgrade.minimum_health_capacity).ceil() as usize;
    match app.is_resident() || app.must_not_overlap() {
        _ if app.daemon => 0,
        _ if app.stateful => (app.instances as usize).saturating_sub(1),
        true => minimum.min((app.instances as usize).saturating_sub(1)),
        false => minimum,
    }
}

/// Returns the launch that a row of the endpoint table lists. A pod's row names no container.
pub(super) fn launch_of_row(row: &str) -> Option<LaunchId> {
    InstanceId::from_task_id(row).or_else(|| {
        let (instance, incarnation) = row.rsplit_once('.')?;
        Some((
            InstanceId::from_task_id(instance)?.0,
            incarnation.parse().ok()?,
        ))
    })
}

fn launched_instances(view: &SchedulerView) -> impl Iterator<Item = &Instance> {
    let all = view.state.instances.values().flat_map(|it| it.values());
    all.map(|it| &**it).filter(|it| it.condition.has_task())
}

fn has_launch(view: &SchedulerView, (id, incarnation): &LaunchId) -> bool {
    let instances = view.state.instances.get(&id.app);
    let instance = instances.and_then(|it| it.get(&id.uuid));
    instance.is_some_and(|it| it.incarnation == *incarnation && it.condition.has_task())
}

impl AvailabilityChecker {
    /// Records that an operator ends the tasks of an agent.
    pub fn on_agent_evicted(&mut self, agent: usize, eviction: Eviction) {
        self.evicted_agents.insert(agent);
        if eviction != Eviction::Emptied {
            self.removed_agents.insert(agent);
        }
        if eviction == Eviction::Gone {
            self.gone_agents.insert(agent);
        }
    }

    /// Records that the masters were replaced from a backup.
    pub fn on_backup_restored(&mut self) {
        self.is_restored = true;
    }

    /// Records the result of a probe in a container.
    pub fn on_probe(&mut self, task: &str, probe: &str, success: bool) {
        if let Some(launch) = self.launch_of(task) {
            let key = (task.to_owned(), probe.to_owned());
            launch.probes.insert(key, success);
            launch.has_failed_probe |= !success;
        }
    }

    /// Records the rows of the table that the balancer uses.
    pub fn on_routes_changed(&mut self, rows: &BTreeSet<String>) {
        let routed = rows.iter().filter_map(|it| launch_of_row(it));
        let routed: BTreeSet<LaunchId> = routed.collect();
        for (id, launch) in &mut self.launches {
            launch.is_routed = routed.contains(id);
        }
    }

    /// Follows a new leader of the scheduler. What it is stopping was judged under an earlier one.
    pub fn on_scheduler_recovered(&mut self, truth: GroundTruth<'_>, view: &SchedulerView) {
        self.balanced.clear();
        for (id, launch) in &mut self.launches {
            if self.is_restored && !has_launch(view, id) {
                (launch.is_forgotten, launch.drains_until) = (true, 0);
            }
        }
        // A restore may undo a promotion, and with it the new version's requirement.
        for deployment in view.state.deployments.values().filter(|_| self.is_restored) {
            let changes = deployment.changes.apps.iter();
            for (id, change) in changes.filter(|it| deployment.holds_back(it.0)) {
                if let (Some(stable), Some(required)) = (&change.from, self.required.get_mut(id)) {
                    *required = required_instances(stable).min(*required);
                }
            }
        }
        self.follow_view(truth, view, view, 0);
    }

    /// Checks the decisions of one step of the scheduler, which may have handled a command.
    pub fn check_step(
        &mut self,
        truth: GroundTruth<'_>,
        change: Option<&RequestedChange>,
        before: &SchedulerView,
        after: &SchedulerView,
    ) -> Result<(), String> {
        self.follow_request(change, before, after);
        let (old, new) = (&before.state, &after.state);
        if old.instances.ptr_eq(&new.instances) && old.apps.ptr_eq(&new.apps) {
            return Ok(());
        }
        // Scaling to zero also withdraws the lost instances that the table keeps as a last resort.
        for (id, launch) in &mut self.launches {
            let is_suspended = new.apps.get(&id.0.app).is_some_and(|it| it.instances == 0);
            launch.was_stopped |= is_suspended && !has_launch(after, id);
        }
        let drain_timeout = after.settings.drain_timeout.as_nanos() as u64;
        for id in self.follow_view(truth, before, after, drain_timeout) {
            let target = |view: &SchedulerView| Some(view.state.apps.get(&id.0.app)?.instances);
            // The surplus members of a stateful service are stopped in later steps.
            let is_scaled_down = target(after) < target(before)
                || id
                    .0
                    .index()
                    .is_some_and(|it| Some(it.into()) >= target(after));
            if !is_scaled_down && !matches!(change, Some(RequestedChange::Kill { .. })) {
                self.check_loss(truth, &id, "the scheduler stops")?;
            }
        }
        Ok(())
    }

    /// Records what a step's command asked for.
    fn follow_request(
        &mut self,
        change: Option<&RequestedChange>,
        before: &SchedulerView,
        after: &SchedulerView,
    ) {
        match change {
            None => {}
            Some(RequestedChange::ReportDrained {
                balanced: Some(balanced),
                ..
            }) => self.balanced = balanced.iter().cloned().collect(),
            Some(RequestedChange::Kill {
                instances,
                wipe: true,
                ..
            }) => {
                self.wiped_instances.extend(instances.iter().cloned());
                self.give_up(|id| instances.contains(id));
            }
            Some(RequestedChange::DiscardOrphans(service)) => self.give_up(|it| it.app == *service),
            Some(_) => {
                let services = before.state.apps.keys();
                for deleted in services.filter(|it| !after.state.apps.contains_key(*it)) {
                    self.required.remove(deleted);
                    self.give_up(|it| it.app == *deleted);
                }
            }
        }
    }

    fn give_up(&mut self, is_affected: impl Fn(&InstanceId) -> bool) {
        for ((id, _), launch) in &mut self.launches {
            launch.is_given_up |= is_affected(id);
        }
    }

    /// Records the scheduler's targets and beliefs. Returns the launches that it has just decided
    /// to stop, apart from replacements of which it has not heard yet that they are up.
    fn follow_view(
        &mut self,
        truth: GroundTruth<'_>,
        before: &SchedulerView,
        after: &SchedulerView,
        drain_timeout: u64,
    ) -> Vec<LaunchId> {
        for (id, app) in &after.state.apps {
            // A version that is held back cannot raise the requirement yet.
            let mut deployments = [before, after]
                .into_iter()
                .flat_map(|it| it.state.deployments.values());
            let is_held = deployments.any(|it| it.holds_back(id));
            let earlier = self.required.get(id).copied().filter(|_| is_held);
            let required = required_instances(app).min(earlier.unwrap_or(usize::MAX));
            self.required.insert(id.clone(), required);
        }
        let mut stopped = Vec::new();
        let mut listed = BTreeSet::new();
        for instance in launched_instances(after) {
            let id = (instance.id.clone(), instance.incarnation);
            let launch = self.launches.entry(id.clone()).or_default();
            // A launch that was never stored is made again, perhaps with another definition.
            let is_requested = launch.tasks.iter().any(|it| truth.tasks.get(it).is_some());
            if launch.tasks.is_empty() || !is_requested && !has_launch(before, &id) {
                *launch = Launch {
                    tasks: instance.live_task_ids().collect(),
                    is_single_instance: instance.app.is_single_instance(),
                    has_health_checks: !instance.app.health_checks.is_empty(),
                    ..Launch::default()
                };
            } else if !has_launch(before, &id) {
                self.adoptions += u64::from(launch.is_serving(truth));
            }
            let is_stopping = instance.goal != Goal::Running || instance.is_restarting;
            let was_stopping = std::mem::replace(&mut launch.is_stopping, is_stopping);
            launch.is_up = instance.is_up() && !is_stopping;
            launch.was_up |= instance.is_up();
            launch.was_stopped |= is_stopping;
            if !is_stopping {
                launch.drains_until = 0;
            } else if !was_stopping {
                if instance.is_up() && self.balanced.contains(&id.0.app) {
                    launch.drains_until = truth.now + drain_timeout;
                }
                let is_unhealthy = launch.has_failed_probe && instance.is_healthy() == Some(false);
                let is_known = launch.was_up && !instance.is_warming_up;
                stopped.extend((is_known && !is_unhealthy).then(|| id.clone()));
            }
            listed.insert(id);
        }
        for (id, launch) in &mut self.launches {
            if (launch.is_up || launch.is_stopping) && !listed.contains(id) {
                (launch.is_up, launch.is_stopping) = (false, false);
            }
        }
        stopped
    }

    /// Checks a KILL that the scheduler sends, before the task counts as requested to be killed.
    pub fn check_kill_sent(&mut self, truth: GroundTruth<'_>, task: &str) -> Result<(), String> {
        let Some(id) = InstanceId::from_task_id(task) else {
            return Ok(());
        };
        let Some(launch) = self.launches.get_mut(&id) else {
            return Ok(());
        };
        if launch.is_routed
            && truth.now < launch.drains_until
            && launch.is_serving(truth)
            && !launch.is_kill_requested(truth)
            && !launch.is_evicted(truth, &self.removed_agents)
        {
            return Err(format!("{task} is killed before the balancer released it"));
        }
        if std::mem::replace(&mut launch.was_stopped, true) {
            Ok(())
        } else {
            self.check_loss(truth, &id, "the scheduler kills the unknown task of")
        }
    }

    /// Checks that an agent kills the container of a task. A requested kill has been judged already.
    pub fn check_container_killed(&self, truth: GroundTruth<'_>, task: &str) -> Result<(), String> {
        match InstanceId::from_task_id(task) {
            Some(id) => self.check_loss(truth, &id, "an agent kills"),
            None => Ok(()),
        }
    }

    /// Checks the leader's endpoint table. An instance on a host that the masters cannot reach may be
    /// withdrawn while its service has another ready endpoint: they cannot tell that it is alive.
    pub fn check_table(&mut self, truth: GroundTruth<'_>, table: &Table) -> Result<(), String> {
        let rows = table.tasks.values();
        let rows = rows.filter_map(|it| Some((launch_of_row(&it.id)?, it.state)));
        let rows: BTreeMap<LaunchId, EndpointState> = rows.collect();
        let ready = rows.iter().filter(|(_, it)| **it == EndpointState::Ready);
        let served: BTreeSet<&PathId> = ready.map(|((id, _), _)| &id.app).collect();
        let mut withdrawn = Vec::new();
        for (id, launch) in &mut self.launches {
            let state = rows.get(id).copied();
            let before = std::mem::replace(&mut launch.endpoint, state);
            launch.was_ready |= state == Some(EndpointState::Ready);
            // Restored masters know neither newer tasks nor their health until the agents report.
            let is_unknown = launch.has_failed_probe || self.is_restored;
            let is_excused = match state {
                Some(EndpointState::Ready) => true,
                Some(EndpointState::Draining) => false,
                Some(EndpointState::Starting) => is_unknown,
                Some(EndpointState::Unreachable) | None => is_unknown || served.contains(&id.0.app),
            };
            if state != before && !is_excused && !launch.was_stopped {
                withdrawn.push((id.clone(), state));
            }
        }
        withdrawn.into_iter().try_for_each(|(id, state)| {
            self.check_loss(truth, &id, &format!("the endpoint table has {state:?} for"))
        })
    }

    /// Checks that a service can do without a launch, if that serves and no one asked for its end.
    fn check_loss(
        &self,
        truth: GroundTruth<'_>,
        id: &LaunchId,
        action: &str,
    ) -> Result<(), String> {
        let is_protected = |it: &Launch| {
            it.was_ready
                && it.is_serving(truth)
                && !it.is_given_up
                && !it.is_kill_requested(truth)
                && !it.is_evicted(truth, &self.evicted_agents)
        };
        if !self.launches.get(id).is_some_and(is_protected) {
            return Ok(());
        }
        let (service, (instance, incarnation)) = (&id.0.app, id);
        let others = self.launches.iter();
        let others = others.filter(|(it, _)| it.0.app == *service && *it != id);
        let available = others.filter(|(_, it)| {
            let is_withdrawn =
                it.endpoint == Some(EndpointState::Draining) && !it.was_stopped && is_protected(it);
            // Its failure may not have been reported yet.
            let has_run = it.tasks.iter().any(|it| truth.containers.get(it).is_some());
            let is_believed = it.is_up && has_run && !is_withdrawn;
            // A stop that was never stored ends with its leader, and the launch goes on serving.
            let is_kept = !it.is_stopping && !it.is_kill_requested(truth);
            let is_ready = it.endpoint == Some(EndpointState::Ready) && it.is_serving(truth);
            is_believed || is_kept && is_ready
        });
        let available = available.count();
        let required = self.required.get(service).copied().unwrap_or(0);
        if available < required {
            Err(format!(
                "{action} {instance}.{incarnation}, which serves: {service} keeps {available} \
                 ready instances, but requires {required}"
            ))
        } else {
            Ok(())
        }
    }

    /// Checks that a task that has started is not the second of a single-instance app.
    pub fn check_started(&self, truth: GroundTruth<'_>, task: &str) -> Result<(), String> {
        let Some((started, _)) = InstanceId::from_task_id(task) else {
            return Ok(());
        };
        let launches = self.launches.iter().filter(|(id, it)| {
            it.is_single_instance && id.0.app == started.app && !self.is_written_off(truth, id)
        });
        let running = launches.flat_map(|(_, it)| &it.tasks).filter(|it| {
            let execution = truth.containers.get(it);
            execution.is_some_and(|it| it.ended.is_none())
        });
        match running.collect::<Vec<_>>()[..] {
            [first, second, ..] => Err(format!(
                "the single-instance app {} runs twice: {first} and {second}",
                started.app
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether a user, an operator or a restore has made the scheduler give a launch up.
    fn is_written_off(&self, truth: GroundTruth<'_>, id: &LaunchId) -> bool {
        self.launches.get(id).is_some_and(|it| {
            it.is_given_up || it.is_forgotten || it.is_evicted(truth, &self.removed_agents)
        })
    }

    /// Returns whether a task that has started may run beside another of its index. Someone must have
    /// vouched for its end, or a restore must have lost its agent.
    pub(super) fn may_overlap(&self, truth: GroundTruth<'_>, id: &LaunchId, task: &str) -> bool {
        let agent_id = truth.containers.agent_id_of(task);
        let is_agent_lost = agent_id.is_some_and(|id| !self.backed_up_agents.contains(id));
        self.launches.get(id).is_some_and(|launch| {
            self.wiped_instances.contains(&id.0)
                || launch.is_evicted(truth, &self.gone_agents)
                || launch.is_forgotten && is_agent_lost
        })
    }

    /// Returns whether a launch need not have the volume of the others of its index or instance.
    pub(super) fn may_change_volume(&self, truth: GroundTruth<'_>, id: &LaunchId) -> bool {
        self.launches.get(id).is_some_and(|launch| {
            launch.is_given_up || launch.is_forgotten || launch.is_evicted(truth, &self.gone_agents)
        })
    }

    /// Returns whether a user has wiped an instance, or an operator has declared its agent gone.
    pub(super) fn is_data_given_up(&self, instance: &InstanceId, agent: usize) -> bool {
        self.wiped_instances.contains(instance) || self.gone_agents.contains(&agent)
    }

    /// Returns the instances of which a restore has lost a launch.
    pub fn forgotten_instances(&self) -> impl Iterator<Item = &InstanceId> {
        let forgotten = self.launches.iter().filter(|it| it.1.is_forgotten);
        forgotten.map(|((id, _), _)| id)
    }

    /// Returns the instances that have run on an agent that an operator declared gone.
    pub fn instances_of_gone_agents<'a>(
        &'a self,
        truth: GroundTruth<'a>,
    ) -> impl Iterator<Item = &'a InstanceId> {
        let launches = self.launches.iter();
        let evicted =
            launches.filter(move |(_, launch)| launch.is_evicted(truth, &self.gone_agents));
        evicted.map(|((id, _), _)| id)
    }

    /// Returns whether a launch has been up, so that its volume must be kept.
    pub(super) fn has_data(&self, truth: GroundTruth<'_>, id: &LaunchId) -> bool {
        self.launches.get(id).is_some_and(|it| {
            it.was_up && !it.is_given_up && !it.is_evicted(truth, &self.gone_agents)
        })
    }

    /// Returns whether a scheduler has ever decided to stop a launch.
    pub(super) fn was_stopped(&self, id: &LaunchId) -> bool {
        self.launches.get(id).is_some_and(|it| it.was_stopped)
    }

    /// Describes a serving instance that gets no requests, if there is one.
    pub fn find_missing_route(&self, truth: GroundTruth<'_>) -> Option<String> {
        let mut launches = self.launches.iter();
        let ((id, _), launch) = launches.find(|(_, it)| it.is_serving(truth) && !it.is_routed)?;
        Some(format!(
            "{id} serves, but has no route; its endpoint is {:?}",
            launch.endpoint
        ))
    }

    fn launch_of(&mut self, task: &str) -> Option<&mut Launch> {
        self.launches.get_mut(&InstanceId::from_task_id(task)?)
    }
}
