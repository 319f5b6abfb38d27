//! What cannot be stored is refused before anything is changed, and leaves room for what happens.

mod support;

use bytes::Bytes;
use serde_json::{Value, json};
use std::time::Duration;
use support::{World, settings};
use tepui_driver_machine::{Row, Scheduler, Write};
use tepui_marathon_machine::{
    PathId, Reply, Settings,
    api::{self, Client, Handled, Present, Server},
    command::{Change, Confidential, Refusal},
};
use tepui_model::wire::TaskState;

/// Why the last request was refused.
fn refusal(world: &mut World) -> Refusal {
    let replies = std::mem::take(&mut world.output.reply);
    match replies.into_iter().last() {
        Some((_, Reply::Refused(why))) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_plan_of_a_large_group_is_looked_at_too() {
    let mut world = World::new(settings());
    world.subscribe();
    let name = "x".repeat(330);
    let app = |it: usize| json!({ "id": format!("{name}{it}"), "cmd": "true" });
    let apps: Vec<_> = (0..2_000).map(app).collect();
    let body = json!({ "apps": apps }).into();
    world.ask(Change::UpdateGroup(PathId::new("/g"), body), "");
    let Refusal::Malformed(why) = refusal(&mut world) else {
        panic!("another refusal");
    };
    assert!(
        why.starts_with("deployments/") && why.contains("expected at most 1048576"),
        "{why}"
    );
    assert!(world.rows.is_empty() && world.services.view().state.apps.is_empty());
}

#[test]
fn secrets_leave_room_for_instances() {
    let mut world = World::new(Settings {
        state_quota: 1_000_000,
        ..settings()
    });
    world.subscribe();
    world
        .cluster
        .add("a", "cpus:4;mem:4096;disk:4096;ports:[31000-31099]", "");
    let count = (0..100).find(|it| {
        let value = Confidential(vec![b'x'; 50_000].into());
        world.ask(Change::Secret(it.to_string(), Some(value)), "");
        matches!(world.output.reply.last(), Some((_, Reply::Refused(_))))
    });
    assert_eq!(count, Some(15));
    let Refusal::Full(why) = refusal(&mut world) else {
        panic!("another refusal");
    };
    assert!(why.contains("--state_quota"), "{why}");
    world.put("/web", json!({ "cmd": "true", "instances": 3 }), "");
    world.settle();
    assert_eq!(world.cluster.tasks.len(), 3);
}

#[test]
fn a_full_store_can_be_emptied() {
    let mut world = World::new(Settings {
        state_quota: 200_000,
        ..settings()
    });
    world.subscribe();
    let is_refused =
        |world: &World| matches!(world.output.reply.last(), Some((_, Reply::Refused(_))));
    let mut count = 0;
    while !is_refused(&world) {
        let app = json!({ "cmd": "x".repeat(1_000), "instances": 0 });
        world.put(&format!("/a{count}"), app, "");
        world.settle();
        count += 1;
    }
    assert!(count > 20, "{count}");
    // Up to the last byte that clients have.
    let small = |world: &mut World, name: usize| {
        let value = Confidential(vec![b'x'].into());
        world.ask(Change::Secret(name.to_string(), Some(value)), "");
        !is_refused(world)
    };
    assert!((0..1_000).any(|it| !small(&mut world, it)));
    for app in 0..count - 1 {
        world.ask(Change::Delete(PathId::new(&format!("/a{app}"))), "");
        assert!(
            !is_refused(&world),
            "{app}: {:?}",
            world.output.reply.last()
        );
        world.settle();
    }
    world.put("/again", json!({ "cmd": "true" }), "");
    assert!(!is_refused(&world));
}

/// What waits, as clients read it.
fn queue(world: &World) -> Value {
    let present = Present {
        view: world.services.view(),
        leader: None,
        now: world.now.wall,
    };
    let client = Client {
        address: "127.0.0.1".into(),
        principal: None,
        scheme: "http",
    };
    let request = http::Request::get("/v2/queue").body(Bytes::new());
    let request = request.expect("a request");
    match api::handle(&Server::default(), &present, &client, &request) {
        Handled::Answer(answer) => serde_json::from_slice(answer.body()).expect("JSON"),
        _ => panic!("no answer"),
    }
}

#[test]
fn nothing_new_is_launched_without_room_and_all_when_there_is_some() {
    let mut world = World::new(settings());
    world.subscribe();
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add("a", resources, "rack:a");
    world.put("/old", json!({ "cmd": "true" }), "");
    let elsewhere = json!([["rack", "CLUSTER", "b"]]);
    let new = json!({ "cmd": "true", "instances": 3, "constraints": elsewhere });
    world.put("/new", new, "");
    world.settle();
    let others = Row {
        name: "others".to_owned(),
        value: vec![0; (64 << 20) / 100 * 96].into(),
    };
    world.services.room().note(&[Write::Put(others)]);
    world.cluster.add("b", resources, "rack:b");
    // Who has a row runs again.
    let task = world.cluster.tasks.keys().next().cloned();
    let task = task.expect("a task");
    world.cluster.set(&task, TaskState::TaskFailed, "");
    world.deliver();
    world.advance(Duration::from_secs(600));
    world.settle();
    let tasks: Vec<&String> = world.cluster.tasks.keys().collect();
    assert!(tasks.len() == 1 && *tasks[0] != task, "{tasks:?}");
    let waiting = &queue(&world)["queue"];
    let obstacle = waiting[0]["obstacle"].to_string();
    assert!(obstacle.contains("--state_quota"), "{waiting}");
    // What is in the way can go.
    world.ask(Change::Delete(PathId::new("/old")), "");
    let reply = world.output.reply.last();
    assert!(
        matches!(reply, Some((_, Reply::Deploys { .. }))),
        "{reply:?}"
    );
    world.settle();
    assert!(world.cluster.tasks.is_empty());

    let others = Write::Remove("others".to_owned());
    world.services.room().note(std::slice::from_ref(&others));
    world.settle();
    assert_eq!(world.cluster.tasks.len(), 3);
}

#[test]
fn what_is_lost_is_replaced_also_without_room_for_anything_new() {
    let mut world = World::new(settings());
    world.subscribe();
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add("a", resources, "");
    world.put("/web", json!({ "cmd": "true" }), "");
    world.put("/log", json!({ "cmd": "true", "daemon": true }), "");
    world.settle();
    let others = Row {
        name: "others".to_owned(),
        value: vec![0; (64 << 20) / 100 * 96].into(),
    };
    world.services.room().note(&[Write::Put(others)]);
    let before = world.cluster.tasks_of("a");
    for task in &before {
        let state = match task.starts_with("web.") {
            true => TaskState::TaskUnreachable,
            false => TaskState::TaskFailed,
        };
        world.cluster.set(task, state, "");
    }
    world.deliver();
    world.advance(Duration::from_secs(600));
    world.settle();
    let after = world.cluster.tasks_of("a");
    let new = |app: &str| {
        let is_new = |it: &&String| it.starts_with(app) && !before.contains(it);
        after.iter().filter(is_new).count()
    };
    assert_eq!((new("web."), new("log.")), (1, 1), "{after:?}");
}

#[test]
fn launches_leave_room_for_what_becomes_of_them() {
    let quota = 200_000;
    let mut world = World::new(Settings {
        state_quota: quota,
        ..settings()
    });
    world.subscribe();
    world.cluster.add(
        "a",
        "cpus:4096;mem:4096000;disk:4096;ports:[1000-60000]",
        "",
    );
    let ports = vec![json!({ "port": 0 }); 100];
    let app = json!({ "cmd": "true", "instances": 1_000, "cpus": 0.1, "mem": 1, "portDefinitions": ports });
    world.put("/a", app, "");
    world.settle();
    let rows = world.rows.iter();
    let used: usize = rows
        .map(|(name, it)| 160 + name.len() + it.value.len())
        .sum();
    let count = world.cluster.tasks.len();
    assert!(
        (50..500).contains(&count) && used < quota as usize,
        "{count} tasks, {used} bytes"
    );
    world.put("/b", json!({ "cmd": "true" }), "");
    let reply = world.output.reply.last();
    assert!(matches!(reply, Some((_, Reply::Refused(_)))), "{reply:?}");
    world.ask(Change::Delete(PathId::new("/a")), "force");
    world.settle();
    assert!(world.cluster.tasks.is_empty());
    world.put("/b", json!({ "cmd": "true" }), "");
    world.settle();
    assert_eq!(world.cluster.tasks.len(), 1);
}

#[test]
fn what_started_while_nobody_led_is_not_started_again() {
    let mut world = World::new(settings());
    world.subscribe();
    let resources = "cpus:4;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add("a", resources, "");
    world.put("/web", json!({ "cmd": "true", "instances": 1 }), "");
    world.advance(Duration::from_millis(100));
    assert!(world.offer());
    let tasks: Vec<String> = world.cluster.tasks.keys().cloned().collect();
    let [task] = &tasks[..] else {
        panic!("{tasks:?}")
    };
    world.cluster.set(task, TaskState::TaskRunning, "");
    world.cluster.statuses.clear();
    let day = Duration::from_secs(86_400);
    world.now.at = world.now.at + day;
    world.now.wall = world.now.wall.after(day);
    world.succeed();
    world.settle();
    assert!(world.cluster.tasks.keys().eq(&tasks));
    assert!(!world.cluster.tasks[task].is_killed);
}
