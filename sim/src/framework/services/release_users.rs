//! Simulated Marathon users who run stateful services, resize volumes and release versions through
//! `preDeploy` and canaries. The balancers' reports on canaries come from here too.

use super::users::{draw_kill, draw_options, draw_upgrade_strategy};
use crate::{
    checkers::releases::Build,
    random::SimRng,
    workload::{
        EXECUTOR_CPUS, EXECUTOR_DISK, EXECUTOR_MEM, FrameworkSpec, ReleasedService, WorkloadKind,
    },
};
use serde_json::{Value, json};
use tepui_marathon_machine::{
    MarathonCommand, PathId,
    command::RequestedChange,
    release::{CanaryTraffic, ReleasePhase, RequestCounts},
    state::SchedulerView,
};

/// Draws the next user command. Most deployments get time to finish.
pub(super) fn draw_command(
    random: &mut SimRng,
    spec: &FrameworkSpec,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let id = PathId::new(random.pick(spec.released).id());
    let mut deployments = view.state.deployments.values();
    let deployment = deployments.find(|it| it.changes.apps.contains_key(&id));
    if deployment.is_some() && random.chance(700) {
        return None;
    }
    let update = |body: Value| RequestedChange::UpdateApp {
        app: id.clone(),
        body: body.into(),
        partial: true,
        create: false,
    };
    let (is_pod, count) = (spec.kind == WorkloadKind::Pods, random.below(5) as u32);
    let is_deleted = spec.recreates_services && random.chance(250);
    let choice = if is_deleted { 0 } else { random.below(20) };
    let change = match (choice, deployment) {
        _ if !view.state.apps.contains_key(&id) => draw_release(random, spec, &id, view)?,
        (0, _) if is_pod => RequestedChange::DeletePod(id),
        (0, _) => RequestedChange::DeleteApp(id),
        (1, _) if is_pod => RequestedChange::RestartPod(id),
        (1, _) => RequestedChange::RestartApp(id),
        (2..=4, _) if is_pod => RequestedChange::ScalePod(id, count),
        (2..=4, _) => update(json!({"instances": count})),
        (5 | 6, _) => draw_kill(random, view)?,
        (7, _) if !is_pod => {
            let versions = Vec::from_iter(view.state.history.apps.get(&id)?.keys());
            update(json!({"version": random.pick(&versions).to_string()}))
        }
        (8..=12, Some(it)) => RequestedChange::CancelDeployment(it.id),
        _ => draw_release(random, spec, &id, view)?,
    };
    let mut command = draw_options(random, change);
    command.options.relaxed = true;
    Some(command)
}

/// Sooner or later reports the requests of waiting canaries, or decides on those that need a user.
pub(super) fn attend_canaries(
    random: &mut SimRng,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let (id, release, status) = view
        .state
        .releases
        .iter()
        .find_map(|(id, it)| match it.phase {
            ReleasePhase::Canary(status) => Some((id.clone(), it, status)),
            _ => None,
        })?;
    let is_manual = status.rules.promote_after_seconds.is_none();
    let is_bad = Build::of(view.state.apps.get(&id)?)?.is_bad;
    let change = match random.below(10) {
        0 if is_manual => RequestedChange::CancelDeployment(release.deployment),
        1..=3 if is_manual => RequestedChange::Promote(id),
        0..=6 => {
            // The counts may fall, as when a new master has lost the earlier ones.
            let requests = random.below(8) * 50 * u64::from(status.rules.weight > 0);
            let errors = requests / if is_bad { 5 } else { 25 };
            let stable = RequestCounts {
                requests: 1000,
                errors: random.below(40),
            };
            let canary = RequestCounts { requests, errors };
            RequestedChange::ReportTraffic(id, status.version, CanaryTraffic { canary, stable })
        }
        _ => return None,
    };
    Some(change.into())
}

/// Draws a change that gives a service a new build. All services fit on any one agent.
pub(super) fn draw_release(
    random: &mut SimRng,
    spec: &FrameworkSpec,
    id: &PathId,
    view: &SchedulerView,
) -> Option<RequestedChange> {
    use ReleasedService::*;
    let service = *spec.released.iter().find(|it| it.id() == id.as_str())?;
    let has_volume = service.has_volume();
    let size = view.state.apps.get(id).and_then(|it| Build::of(it));
    let size = size.map_or(10, |it| it.volume_size + 5 * random.below(2));
    let weight = *random.pick(&[0, 10, 50]);
    let build = Build {
        number: random.next(),
        has_migration: random.chance(if service == Migrating { 900 } else { 200 }),
        is_migration_broken: random.chance(250),
        is_bad: weight > 0 && random.chance(400),
        volume_size: size * u64::from(has_volume),
    };
    let mut upgrade = match service {
        Members | Database | Cache => {
            json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0})
        }
        Migrating | Canaried => draw_upgrade_strategy(random),
    };
    if service == Canaried {
        upgrade["canary"] = json!({"instances": random.between(1, 2), "weight": weight});
        if random.chance(600) {
            upgrade["canary"]["promoteAfterSeconds"] = json!(2);
            upgrade["canary"]["minRequests"] = json!(weight.min(1) * 200);
        }
    }
    let (cmd, instances) = (build.command(Build::SERVE), random.between(1, 3));
    let resources = json!({"cpus": random.pick(&[0.05, 0.1]), "mem": random.pick(&[16, 32])});
    let is_pod = spec.kind == WorkloadKind::Pods;
    let container =
        |name| json!({"name": name, "resources": resources, "exec": {"command": {"shell": cmd}}});
    let mut body = if is_pod {
        json!({
            "containers": [container("main"), container("sidecar")],
            "executorResources": {
                "cpus": EXECUTOR_CPUS as f64 / 1000.0, "mem": EXECUTOR_MEM, "disk": EXECUTOR_DISK,
            },
            "scaling": {"kind": "fixed", "instances": instances},
            "scheduling": {"backoff": {"backoff": 1, "maxLaunchDelay": 3}, "upgrade": upgrade},
        })
    } else {
        json!({
            "cmd": cmd, "cpus": resources["cpus"], "mem": resources["mem"],
            "instances": instances, "portDefinitions": [],
            "backoffSeconds": 1, "maxLaunchDelaySeconds": 3, "upgradeStrategy": upgrade,
        })
    };
    body["id"] = json!(id.as_str());
    body["stateful"] = json!(matches!(service, Members | Database));
    if build.has_migration {
        body["preDeploy"] = json!({"cmd": build.command(Build::MIGRATE)});
    }
    if has_volume {
        let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": size}});
        body["container"] = json!({"type": "MESOS", "volumes": [volume]});
        body["acceptedResourceRoles"] = json!(["*"]);
    } else if !is_pod && random.chance(500) {
        body["portDefinitions"] = json!([{"port": 0}]);
        body["healthChecks"] = json!([{"protocol": "HTTP", "maxConsecutiveFailures": 2}]);
    }
    Some(RequestedChange::Apply {
        definitions: vec![body.into()],
        replace: true,
    })
}
