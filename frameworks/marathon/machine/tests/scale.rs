//! Tests requests that cover thousands of apps. They finish within seconds only if the work is not
//! quadratic in the number of apps.

use crate::support::{SchedulerHarness, settings};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_framework_machine::Scheduler;
use tepui_marathon_machine::{
    CommandReply, PathId, command::RequestedChange, event::MarathonEvent,
};

const APP_COUNT: usize = 5_000;

/// Deploys a group with these apps, none of which has instances.
fn deploy(apps: impl Iterator<Item = Value>) -> SchedulerHarness {
    let mut world = SchedulerHarness::new(settings());
    world.subscribe();
    let apps: Vec<Value> = apps.collect();
    let body = json!({ "apps": apps }).into();
    world.send_command(RequestedChange::UpdateGroup(PathId::new("/g"), body), "");
    world
}

#[test]
fn long_dependency_chain_deploys() {
    let app = |it: usize| {
        let previous = (it > 0).then(|| format!("a{}", it - 1));
        let previous = Vec::from_iter(previous);
        json!({ "id": format!("a{it}"), "cmd": "true", "instances": 0, "dependencies": previous })
    };
    let world = deploy((0..APP_COUNT).map(app));
    let reply = world.output.replies.last().map(|(_, it)| it);
    assert!(
        matches!(reply, Some(CommandReply::DeploymentStarted { .. })),
        "{reply:?}"
    );
    let state = world.scheduler.view().state;
    assert_eq!((state.apps.len(), state.deployments.len()), (APP_COUNT, 0));
    // Every step's event carries the whole plan, and all events share one copy of it.
    let plans = world.output.events.iter().filter_map(|it| match &it.event {
        MarathonEvent::DeploymentStepStarted(deployment, _) => Some(&deployment.steps),
        _ => None,
    });
    let plans: Vec<_> = plans.collect();
    assert_eq!(plans.len(), APP_COUNT + 1);
    assert!(plans.iter().all(|it| Arc::ptr_eq(it, plans[0])));
}

#[test]
fn external_volume_conflict_among_all_apps_is_rejected() {
    let volume = json!({
        "containerPath": "data", "mode": "RW",
        "external": { "name": "v", "provider": "dvdi", "options": { "dvdi/driver": "rexray" } },
    });
    let app = |it: usize| {
        json!({
            "id": format!("a{it}"), "cmd": "true", "instances": 0,
            "container": { "type": "MESOS", "volumes": [volume] },
        })
    };
    let world = deploy((0..APP_COUNT).map(app));
    let reply = world.output.replies.last().map(|(_, it)| it);
    assert!(
        matches!(reply, Some(CommandReply::Rejected(_))),
        "{reply:?}"
    );
}
