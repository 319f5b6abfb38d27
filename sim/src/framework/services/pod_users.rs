//! Simulated Marathon users who define pods.

use super::users::{draw_kill, draw_options, draw_upgrade_strategy};
use crate::{
    random::SimRng,
    workload::{EXECUTOR_CPUS, EXECUTOR_DISK, EXECUTOR_MEM},
};
use serde_json::{Value, json};
use tepui_marathon_machine::{
    MarathonCommand, PathId, command::RequestedChange, state::SchedulerView,
};

/// The IDs of the pods that users define.
pub(super) const PODS: [&str; 3] = ["/web", "/shop/front", "/shop/back"];

/// Draws the next user command.
pub(super) fn draw_command(random: &mut SimRng, view: &SchedulerView) -> Option<MarathonCommand> {
    let id = *random.pick(&PODS);
    let pod = PathId::new(id);
    let change = match random.below(12) {
        0 => RequestedChange::RestartPod(pod),
        1 => RequestedChange::DeletePod(pod),
        2 => RequestedChange::ScalePod(pod, random.below(4) as u32),
        3 | 4 => draw_kill(random, view)?,
        5 => RequestedChange::CancelDeployment(*view.state.deployments.keys().next()?),
        _ => draw_update(random, id, 0),
    };
    Some(draw_options(random, change))
}

/// Draws a change that creates or updates a pod.
pub(super) fn draw_update(random: &mut SimRng, id: &str, min_instances: u64) -> RequestedChange {
    RequestedChange::UpdatePod {
        pod: PathId::new(id),
        body: draw_definition(random, id, min_instances).into(),
    }
}

/// Draws a pod definition, small enough that all pods fit on any one agent. The number of containers
/// varies between versions.
fn draw_definition(random: &mut SimRng, id: &str, min_instances: u64) -> Value {
    let container = |name: &&str| {
        json!({
            "name": name,
            "resources": {"cpus": 0.05, "mem": 16},
            "exec": {"command": {"shell": "sleep 1000"}},
        })
    };
    let names = &["main", "sidecar", "log"][..random.between(2, 3) as usize];
    let mut containers: Vec<Value> = names.iter().map(container).collect();
    if id == "/shop/front" {
        containers[0]["endpoints"] = json!([{"name": "http", "hostPort": 0}]);
        containers[0]["healthCheck"] =
            json!({"http": {"endpoint": "http"}, "maxConsecutiveFailures": 2});
        containers[1]["healthCheck"] = json!({"exec": {"command": {"shell": "true"}}});
    }
    json!({
        "id": id,
        "containers": containers,
        "executorResources": {
            "cpus": EXECUTOR_CPUS as f64 / 1000.0, "mem": EXECUTOR_MEM, "disk": EXECUTOR_DISK,
        },
        "environment": {"A": random.below(3).to_string()},
        "scaling": {"kind": "fixed", "instances": random.between(min_instances, 3)},
        "scheduling": {
            "backoff": {"backoff": 1, "backoffFactor": 1.15, "maxLaunchDelay": 3},
            "upgrade": draw_upgrade_strategy(random),
        },
    })
}
