//! The Marathon scheduler in the simulator: settings, user commands and convergence checks.

mod calm_users;
mod elastic_users;
mod moving_users;
mod pod_users;
mod release_users;
mod users;

use super::leader::{ConvergenceContext, SimulatedScheduler, TrackedTask};
use crate::{
    checkers::availability::GroundTruth,
    checkers::services::check_up_instances,
    core::SimContext,
    offer_strategies::parse_agent_index,
    random::SimRng,
    workload::{Contest, FrameworkSpec, WorkloadKind},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_endpoints::balancer::DrainStatus;
use tepui_framework_machine::Timestamp;
use tepui_marathon_machine::{
    CommandReply, Instance, InstanceId, MarathonCommand, MarathonScheduler, PathId, Settings,
    command::{AgentFailures, RequestOrigin, RequestedChange},
    scheduler::upgrade_invariants,
    state::SchedulerView,
};
use tepui_model::wire;
use tepui_protocol::log::AgentState;
use tepui_workload::demand::DemandReport;

impl SimulatedScheduler for MarathonScheduler {
    const CHECKER: &'static str = "services";

    fn settings(spec: &FrameworkSpec, principal: String) -> Settings {
        let seconds = Duration::from_secs;
        Settings {
            role: spec.role.clone(),
            principal: Some(principal),
            failover_timeout: seconds(spec.failover_timeout_secs),
            max_instances_per_offer: Some(20),
            max_versions: 5,
            drain_timeout: if spec.has_balancer() {
                seconds(3)
            } else {
                // Without a report, every kill of a running task waits this long.
                Duration::from_millis(200)
            },
            decline_duration: seconds(10),
            revive_interval: seconds(2),
            launch_timeouts: (seconds(20), seconds(20)),
            kill_retry_timeout: seconds(5),
            reconcile_interval: seconds(15),
            expunge_interval: seconds(5),
            ..Settings::default()
        }
    }

    fn draw_command(
        random: &mut SimRng,
        spec: &FrameworkSpec,
        view: &SchedulerView,
    ) -> Option<MarathonCommand> {
        if spec.moves_instances && random.chance(300) {
            return moving_users::draw_start(random, view);
        }
        if !spec.released.is_empty() {
            return release_users::draw_command(random, spec, view);
        }
        if spec.is_calm && !random.chance(100) {
            return calm_users::create_missing(random, spec, view);
        }
        if spec.kind == WorkloadKind::Pods {
            return pod_users::draw_command(random, view);
        }
        let has_volumes = spec.kind == WorkloadKind::Services { has_volumes: true };
        if spec.is_elastic {
            elastic_users::draw_command(random, has_volumes, view)
        } else {
            users::draw_command(random, has_volumes, view)
        }
    }

    fn contest_command(
        contest: Contest,
        now: u64,
        view: &SchedulerView,
    ) -> Option<MarathonCommand> {
        users::next_contest_command(contest, now, view)
    }

    fn draw_decision(
        core: &SimContext,
        random: &mut SimRng,
        spec: &FrameworkSpec,
        view: &SchedulerView,
    ) -> Option<MarathonCommand> {
        calm_users::decide_on_orphans(random, spec, view)
            .or_else(|| release_users::attend_canaries(random, view))
            .or_else(|| wipe_instance_without_volume(core, view))
            .or_else(|| moving_users::draw_step(core, random))
    }

    fn drain_command(status: DrainStatus) -> Option<MarathonCommand> {
        let change = match status.agents {
            Some(agents) => RequestedChange::ReportAgentFailures(AgentFailures {
                down: agents.down.into_iter().collect(),
                timed_out: agents.timed_out.into_iter().collect(),
                is_partition_suspected: agents.is_partition_suspected,
            }),
            None => RequestedChange::ReportDrained {
                balanced: (status.balanced).map(|it| it.iter().map(|it| PathId::new(it)).collect()),
                drained: status.drained.iter().map(|it| it.to_string()).collect(),
            },
        };
        Some(MarathonCommand {
            change,
            force: false,
            dry_run: false,
            options: Default::default(),
            queue: false,
            origin: RequestOrigin::default(),
        })
    }

    fn demand(view: &SchedulerView, _: &Settings, now: Timestamp) -> DemandReport {
        tepui_marathon_machine::demand::report(view, now)
    }

    fn on_reply(core: &mut SimContext, framework: usize, reply: &CommandReply) {
        if let CommandReply::DeploymentStarted { version, .. } = reply {
            core.checkers
                .services
                .on_version_acknowledged(framework, *version);
        } else if let CommandReply::Move(status) = reply {
            core.check_releases(|releases, truth, _| releases.moves.check_reply(truth, status));
        }
    }

    fn observe_view(core: &mut SimContext, _: usize, view: &SchedulerView) {
        let checkers = &core.checkers;
        let is_restored = checkers.availability.is_restored;
        let verdict = check_up_instances(view, &checkers.launches, &checkers.tasks, is_restored);
        core.report_if_err(Self::CHECKER, verdict);
    }

    fn validate_recovery(
        core: &mut SimContext,
        framework: usize,
        view: &SchedulerView,
    ) -> Result<(), String> {
        core.check_availability(|it, truth| {
            it.on_scheduler_recovered(truth, view);
            Ok(())
        });
        core.checkers.services.check_recovered(framework, view)
    }

    fn check_transition(
        core: &mut SimContext,
        command: Option<&MarathonCommand>,
        from: &SchedulerView,
        to: &SchedulerView,
    ) -> Result<(), String> {
        let change = command.map(|it| &it.change);
        core.check_availability(|it, truth| it.check_step(truth, change, from, to));
        core.check_releases(|it, truth, _| it.check_step(truth, command, from, to));
        // An explicit kill or a canceled deployment may stop any number of instances.
        let is_exempt = |it: &MarathonCommand| {
            matches!(
                it.change,
                RequestedChange::Kill { .. } | RequestedChange::CancelDeployment(_)
            )
        };
        if command.is_some_and(is_exempt) {
            Ok(())
        } else {
            upgrade_invariants::check(from, to)
        }
    }

    fn assert_invariants(&self) {
        self.check_invariants();
    }

    fn tracked_tasks(view: &SchedulerView) -> Vec<TrackedTask> {
        let with_task = instances(view).filter(|it| it.condition.has_task());
        let located = with_task.filter_map(|it| Some((it, it.location.as_ref()?)));
        let tasks = located.flat_map(|(it, location)| {
            it.live_task_ids().map(|task_id| TrackedTask {
                name: without_incarnation(&task_id).to_owned(),
                task_id,
                agent_id: location.agent_id.clone(),
                hostname: location.agent.hostname.to_string(),
                is_unreachable: it.condition.is_unreachable(),
            })
        });
        tasks.collect()
    }

    fn task_owner(_: &SchedulerView, task_id: &str) -> Option<String> {
        InstanceId::from_task_id(task_id).map(|_| without_incarnation(task_id).to_owned())
    }

    fn unconverged(
        context: &ConvergenceContext<'_>,
        view: &SchedulerView,
        next: &SchedulerView,
    ) -> Option<String> {
        if let Some(it) = view.state.deployments.values().next() {
            return Some(format!(
                "deployment {} has not finished: {:?}",
                it.id, it.steps
            ));
        }
        if let Some(id) = view.orphans.keys().next() {
            return Some(format!("the operator has not decided on the orphan {id}"));
        }
        if let Some((id, it)) = view.queue.iter().next() {
            return Some(format!(
                "{} instances of {id} are waiting for an offer: {:?}, {:?}",
                it.count, it.launch_blocker, it.offers
            ));
        }
        unconverged_apps(view, context.usable_agents)
            .or_else(|| leaked_reservations(view, context))
            .or_else(|| unconverged_records(view, next))
    }
}

fn instances(view: &SchedulerView) -> impl Iterator<Item = &Instance> {
    let all = view.state.instances.values().flat_map(|it| it.values());
    all.map(|it| &**it)
}

/// Gives up an instance that waits for a volume which was on a wiped disk, which no task has used,
/// or which was destroyed after a backup.
fn wipe_instance_without_volume(
    core: &SimContext,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let checkers = &core.checkers;
    // The task of a host that returned under a new ID, without volumes, stays unreachable.
    let is_stranded = |instance: &Instance| core.healed && instance.condition.is_unreachable();
    let mut waiting =
        instances(view).filter(|instance| instance.is_waiting() || is_stranded(instance));
    let instance = waiting.find(|instance| {
        let queued = view.queue.get(&instance.id.app);
        let missing = queued.and_then(|queued| queued.missing_volume.as_ref());
        let is_removed = core.healed && missing.is_some_and(|volume| volume.is_host_removed);
        let is_noticed = is_removed || is_stranded(instance);
        let location = instance.location.as_ref().filter(|_| is_noticed);
        let host = location.map(|location| parse_agent_index(&location.agent.hostname));
        let mut volumes = instance.reservation.iter().flat_map(|own| &own.volumes);
        volumes.any(|volume| {
            let id = volume.persistence_id(&instance.id.app);
            let is_destroyed =
                checkers.availability.is_restored && checkers.volumes.may_be_destroyed(&id);
            is_destroyed && instance.is_waiting()
                || host.is_some_and(|host| {
                    checkers.volumes.is_lost(host, &id) || checkers.volumes.is_unused(host, &id)
                })
        })
    })?;
    let change = RequestedChange::Kill {
        instances: vec![instance.id.clone()],
        scale: false,
        wipe: true,
    };
    Some(change.into())
}

/// Returns the part of a task ID that names the instance and its container.
fn without_incarnation(task_id: &str) -> &str {
    task_id.rsplit_once('.').map_or(task_id, |(name, _)| name)
}

/// Checks that the next leader would recover the same state.
fn unconverged_records(view: &SchedulerView, next: &SchedulerView) -> Option<String> {
    let known = |view: &SchedulerView| -> BTreeMap<String, _> {
        let all = instances(view).map(|it| {
            (
                it.task_id(),
                (it.goal, it.is_up(), it.live_task_ids().collect::<Vec<_>>()),
            )
        });
        all.collect()
    };
    let (current, recovered) = (known(view), known(next));
    if current != recovered {
        return Some(format!(
            "the leader has instances {current:?}, but the next leader would recover {recovered:?}"
        ));
    }
    let is_same = view.state.apps == next.state.apps
        && view.state.groups == next.state.groups
        && view.state.version == next.state.version
        && next.state.deployments.is_empty();
    (!is_same).then(|| "the next leader would recover a different target state".to_owned())
}

/// Checks that every app has its target number of instances up.
fn unconverged_apps(view: &SchedulerView, agents: usize) -> Option<String> {
    view.state.apps.iter().find_map(|(id, app)| {
        let instances = view.state.instances.get(id);
        let instances = || instances.into_iter().flat_map(|it| it.values());
        if instances().any(|it| it.condition.is_unreachable()) {
            return Some(format!(
                "instances of {id} are unreachable although all agents are connected"
            ));
        }
        let up = instances().filter(|it| it.is_up()).count();
        let target = app.instances as usize;
        let is_at_target = if app.daemon && target > 0 {
            up >= agents
        } else {
            up == target
        };
        (!is_at_target).then(|| format!("{up} instances of {id} are up, expected {target}"))
    })
}

/// Checks that agents hold reservations only for existing instances, and for those that were lost in
/// a restore or with a gone agent: the scheduler finds their volumes only when it needs offers.
fn leaked_reservations(view: &SchedulerView, context: &ConvergenceContext<'_>) -> Option<String> {
    let checkers = &context.core.checkers;
    let truth = GroundTruth {
        now: context.core.now,
        tasks: &checkers.tasks,
        containers: &checkers.launches,
    };
    let forgotten = checkers.availability.forgotten_instances();
    let lost = forgotten.chain(checkers.availability.instances_of_gone_agents(truth));
    let known = instances(view).map(|instance| &instance.id).chain(lost);
    let known: BTreeSet<String> = known.map(|it| it.to_string()).collect();
    // The former ID of a host that lost its checkpoints stays unreachable, and makes no offers.
    let agents = context
        .state
        .agents()
        .filter(|(_, agent)| agent.state() == AgentState::Admitted);
    let all: Vec<_> = agents.flat_map(|(_, it)| it.total()).collect();
    let mut reserved = all.iter().filter_map(reservation_owner);
    let leaked = reserved.find(|it| !known.contains(*it))?;
    Some(format!("resources are still reserved for {leaked}"))
}

/// Returns the ID of the instance for which a resource is reserved.
fn reservation_owner(resource: &wire::Resource) -> Option<&str> {
    let labels = resource.reservations.last()?.labels.as_ref()?;
    let mut labels = labels.labels.iter();
    labels.find(|it| it.key == "instance_id")?.value.as_deref()
}
