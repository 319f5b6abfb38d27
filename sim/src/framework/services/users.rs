//! Simulated Marathon users, who send random commands.

use crate::{agent::CPUS, random::SimRng, workload::Contest};
use serde_json::{Value, json};
use tepui_marathon_machine::{
    MarathonCommand, PathId,
    command::{RequestOrigin, RequestedChange},
    definition::SINGLE_INSTANCE_LABEL,
    state::SchedulerView,
};

/// The IDs of the apps that users define. The last app has a persistent volume.
const APPS: [&str; 6] = [
    "/solo",
    "/web",
    "/shop/front",
    "/shop/back",
    "/log",
    "/dev/db",
];

/// Returns the IDs of the apps that users define.
pub(super) fn app_ids(has_volumes: bool) -> &'static [&'static str] {
    &APPS[..APPS.len() - usize::from(!has_volumes)]
}

/// Draws the next user command.
pub(super) fn draw_command(
    random: &mut SimRng,
    has_volumes: bool,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let id = *random.pick(app_ids(has_volumes));
    let change = match random.below(12) {
        0 => RequestedChange::RestartApp(PathId::new(id)),
        1 => RequestedChange::DeleteApp(PathId::new(id)),
        2..=4 => draw_kill(random, view)?,
        5 => RequestedChange::CancelDeployment(*view.state.deployments.keys().next()?),
        _ => draw_update(random, id, 0),
    };
    Some(draw_options(random, change))
}

/// Returns the next user command of a contest, if any.
pub(super) fn next_contest_command(
    contest: Contest,
    now: u64,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let app = PathId::new("/large");
    let is_withdrawn = contest == Contest::WithdrawnService && now >= Contest::WITHDRAWN_AT;
    let is_wanted = now >= Contest::LARGE_AT && !is_withdrawn;
    let change = match (is_wanted, view.state.apps.contains_key(&app)) {
        (true, false) => RequestedChange::UpdateApp {
            app,
            body: json!({"cmd": "sleep 1000", "cpus": CPUS, "mem": 16}).into(),
            partial: true,
            create: true,
        },
        (false, true) => RequestedChange::DeleteApp(app),
        _ => return None,
    };
    Some(MarathonCommand {
        change,
        force: true,
        dry_run: false,
        options: Default::default(),
        queue: false,
        origin: RequestOrigin::default(),
    })
}

/// Draws a change that creates or updates an app.
pub(super) fn draw_update(random: &mut SimRng, id: &str, min_instances: u64) -> RequestedChange {
    RequestedChange::UpdateApp {
        app: PathId::new(id),
        body: draw_app_definition(random, id, min_instances).into(),
        partial: true,
        create: true,
    }
}

/// Draws a kill of one instance.
pub(super) fn draw_kill(random: &mut SimRng, view: &SchedulerView) -> Option<RequestedChange> {
    let instances = view.state.instances.values().flat_map(|it| it.values());
    let ids: Vec<_> = instances.map(|it| it.id.clone()).collect();
    (!ids.is_empty()).then(|| RequestedChange::Kill {
        instances: vec![random.pick(&ids).clone()],
        scale: random.chance(300),
        wipe: random.chance(200),
    })
}

/// Makes a command of a change.
pub(super) fn draw_options(random: &mut SimRng, change: RequestedChange) -> MarathonCommand {
    MarathonCommand {
        change,
        force: random.chance(600),
        dry_run: false,
        options: Default::default(),
        queue: false,
        origin: RequestOrigin::default(),
    }
}

/// Draws an upgrade strategy.
pub(super) fn draw_upgrade_strategy(random: &mut SimRng) -> Value {
    let capacities = [(1.0, 1.0), (0.5, 0.0), (0.0, 0.0), (1.0, 0.0), (0.3, 0.4)];
    let (minimum, maximum) = *random.pick(&capacities);
    json!({"minimumHealthCapacity": minimum, "maximumOverCapacity": maximum})
}

/// Draws an app definition, small enough that all apps fit on any one agent.
fn draw_app_definition(random: &mut SimRng, id: &str, min_instances: u64) -> Value {
    let upgrade = draw_upgrade_strategy(random);
    let mut body = json!({
        "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "portDefinitions": [],
        "instances": random.between(min_instances, 4),
        "env": {"A": random.below(3).to_string()},
        "backoffSeconds": 1, "maxLaunchDelaySeconds": 3,
        "upgradeStrategy": upgrade,
    });
    match id {
        "/solo" => {
            body["instances"] = json!(1);
            body["labels"] = json!({SINGLE_INSTANCE_LABEL: "true"});
            body["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
        }
        "/log" => body["daemon"] = json!(true),
        "/shop/front" => {
            body["portDefinitions"] = json!([{"port": 0}]);
            let check = json!({"protocol": "HTTP", "maxConsecutiveFailures": 2});
            body["healthChecks"] = json!([check]);
        }
        "/dev/db" => {
            let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
            body["container"] = json!({"type": "MESOS", "volumes": [volume]});
            body["acceptedResourceRoles"] = json!(["*"]);
            body["upgradeStrategy"] =
                json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0});
        }
        "/shop/back" => body["constraints"] = json!([["rack", "GROUP_BY"]]),
        _ => {}
    }
    body
}
