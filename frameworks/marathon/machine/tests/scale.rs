//! One request may be about very many apps. These tests end within seconds, as long as none of them is looked at once for
//! each other.

mod support;

use serde_json::{Value, json};
use std::sync::Arc;
use support::{World, settings};
use tepui_driver_machine::Scheduler;
use tepui_marathon_machine::{PathId, Reply, command::Change, event::Event};

const MANY: usize = 5_000;

/// A group with all these apps, none of which has an instance.
fn deploy(apps: impl Iterator<Item = Value>) -> World {
    let mut world = World::new(settings());
    world.subscribe();
    let apps: Vec<Value> = apps.collect();
    let body = json!({ "apps": apps }).into();
    world.ask(Change::UpdateGroup(PathId::new("/g"), body), "");
    world
}

#[test]
fn each_app_may_wait_for_another_one() {
    let app = |it: usize| {
        let before = (it > 0).then(|| format!("a{}", it - 1));
        let before = Vec::from_iter(before);
        json!({ "id": format!("a{it}"), "cmd": "true", "instances": 0, "dependencies": before })
    };
    let world = deploy((0..MANY).map(app));
    let reply = world.output.reply.last().map(|(_, it)| it);
    assert!(matches!(reply, Some(Reply::Deploys { .. })), "{reply:?}");
    let state = world.services.view().state;
    assert_eq!((state.apps.len(), state.deployments.len()), (MANY, 0));
    // Each step is told with the whole plan, of which there is one.
    let plans = world.output.tell.iter().filter_map(|it| match &it.event {
        Event::StepBegins(deployment, _) => Some(&deployment.steps),
        _ => None,
    });
    let plans: Vec<_> = plans.collect();
    assert_eq!(plans.len(), MANY + 1);
    assert!(plans.iter().all(|it| Arc::ptr_eq(it, plans[0])));
}

#[test]
fn one_volume_may_be_wanted_by_all() {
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
    let world = deploy((0..MANY).map(app));
    let reply = world.output.reply.last().map(|(_, it)| it);
    assert!(matches!(reply, Some(Reply::Refused(_))), "{reply:?}");
}
