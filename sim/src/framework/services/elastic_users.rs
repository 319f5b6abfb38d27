//! Simulated Marathon users in a cluster with an autoscaler, who scale apps that fill several
//! nodes.

use super::users::{draw_kill, draw_options, draw_upgrade_strategy};
use crate::{framework::DAEMON_CPUS, random::SimRng};
use serde_json::{Value, json};
use tepui_marathon_machine::{
    MarathonCommand, PathId, command::RequestedChange, state::SchedulerView,
};

/// The IDs of the apps that users define. The last app has a persistent volume.
const APPS: [&str; 6] = ["/web", "/web", "/unique", "/rack", "/log", "/db"];

/// Draws the next user command. Commands are rare, so that nodes get time to become idle.
pub(super) fn draw_command(
    random: &mut SimRng,
    has_volumes: bool,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let id = *random.pick(&APPS[..APPS.len() - usize::from(!has_volumes)]);
    let change = match random.below(20) {
        0 => RequestedChange::RestartApp(PathId::new("/web")),
        1 => RequestedChange::DeleteApp(PathId::new(id)),
        2 => draw_kill(random, view)?,
        3..=9 => RequestedChange::UpdateApp {
            app: PathId::new(id),
            body: draw_app_definition(random, id).into(),
            partial: true,
            create: true,
        },
        _ => return None,
    };
    Some(draw_options(random, change))
}

/// Draws an app definition. All apps together fit on the pools at their maximum, wherever their
/// instances are placed.
fn draw_app_definition(random: &mut SimRng, id: &str) -> Value {
    let mut body = json!({
        "cmd": "sleep 1000", "cpus": 0.5, "mem": 16, "portDefinitions": [],
        "instances": random.below(3),
        "backoffSeconds": 1, "maxLaunchDelaySeconds": 3,
    });
    match id {
        "/web" => {
            body["cpus"] = json!(3);
            body["instances"] = json!(random.pick(&[0, 0, 1, 2, 4, 5]));
            body["portDefinitions"] = json!([{"port": 0}]);
            body["upgradeStrategy"] = draw_upgrade_strategy(random);
            body["upgradeStrategy"]["maximumOverCapacity"] = json!(0.2);
        }
        "/unique" => body["constraints"] = json!([["hostname", "UNIQUE"]]),
        "/rack" => body["constraints"] = json!([["rack", "IS", "1"]]),
        "/log" => {
            body["daemon"] = json!(true);
            body["cpus"] = json!(DAEMON_CPUS);
        }
        _ => {
            let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
            body["container"] = json!({"type": "MESOS", "volumes": [volume]});
            body["acceptedResourceRoles"] = json!(["*"]);
            body["upgradeStrategy"] =
                json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0});
        }
    }
    body
}
