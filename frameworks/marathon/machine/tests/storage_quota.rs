//! Tests the storage quota. A change that cannot be stored is rejected before anything is modified,
//! and headroom remains for the records of instances.

use crate::support::{SchedulerHarness, settings};
use bytes::Bytes;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_framework_machine::{RecordWrite, Scheduler, StoredRecord};
use tepui_marathon_machine::{
    CommandReply, PathId, Settings,
    api::{self, ApiAction, ApiSnapshot, ClientInfo, ServerInfo},
    command::{CommandRejection, RequestedChange, SecretValue},
};
use tepui_model::wire::TaskState;

/// Returns the rejection of the last request.
fn last_rejection(world: &mut SchedulerHarness) -> CommandRejection {
    let replies = std::mem::take(&mut world.output.replies);
    match replies.into_iter().last() {
        Some((_, CommandReply::Rejected(rejection))) => rejection,
        other => panic!("{other:?}"),
    }
}

#[test]
fn oversized_deployment_record_is_rejected() {
    let mut world = SchedulerHarness::new(settings());
    world.subscribe();
    let name = "x".repeat(330);
    let app = |it: usize| json!({ "id": format!("{name}{it}"), "cmd": "true" });
    let apps: Vec<_> = (0..2_000).map(app).collect();
    let body = json!({ "apps": apps }).into();
    world.send_command(RequestedChange::UpdateGroup(PathId::new("/g"), body), "");
    let CommandRejection::Malformed(reason) = last_rejection(&mut world) else {
        panic!("unexpected kind of rejection");
    };
    assert!(
        reason.starts_with("record deployments/") && reason.contains("expected at most 1048576"),
        "{reason}"
    );
    assert!(world.records.is_empty() && world.scheduler.view().state.apps.is_empty());
}

#[test]
fn secrets_leave_quota_for_instances() {
    let mut world = SchedulerHarness::new(Settings {
        state_quota: 1_000_000,
        ..settings()
    });
    world.subscribe();
    world
        .cluster
        .add_agent("a", "cpus:4;mem:4096;disk:4096;ports:[31000-31099]", "");
    let count = (0..100).find(|it| {
        let value = SecretValue(vec![b'x'; 50_000].into());
        world.send_command(RequestedChange::SetSecret(it.to_string(), Some(value)), "");
        matches!(
            world.output.replies.last(),
            Some((_, CommandReply::Rejected(_)))
        )
    });
    assert_eq!(count, Some(15));
    let CommandRejection::QuotaExceeded(reason) = last_rejection(&mut world) else {
        panic!("unexpected kind of rejection");
    };
    assert!(reason.contains("--state_quota"), "{reason}");
    world.put_app("/web", json!({ "cmd": "true", "instances": 3 }), "");
    world.run_until_idle();
    assert_eq!(world.cluster.tasks.len(), 3);
}

#[test]
fn apps_can_be_deleted_when_the_quota_is_full() {
    let mut world = SchedulerHarness::new(Settings {
        state_quota: 200_000,
        ..settings()
    });
    world.subscribe();
    let is_rejected = |world: &SchedulerHarness| {
        matches!(
            world.output.replies.last(),
            Some((_, CommandReply::Rejected(_)))
        )
    };
    let mut count = 0;
    while !is_rejected(&world) {
        let app = json!({ "cmd": "x".repeat(1_000), "instances": 0 });
        world.put_app(&format!("/a{count}"), app, "");
        world.run_until_idle();
        count += 1;
    }
    assert!(count > 20, "{count}");
    // Fill the part of the quota that clients may use to the last byte.
    let set_small_secret = |world: &mut SchedulerHarness, name: usize| {
        let value = SecretValue(vec![b'x'].into());
        world.send_command(
            RequestedChange::SetSecret(name.to_string(), Some(value)),
            "",
        );
        !is_rejected(world)
    };
    assert!((0..1_000).any(|it| !set_small_secret(&mut world, it)));
    for app in 0..count - 1 {
        world.send_command(
            RequestedChange::DeleteApp(PathId::new(&format!("/a{app}"))),
            "",
        );
        assert!(
            !is_rejected(&world),
            "{app}: {:?}",
            world.output.replies.last()
        );
        world.run_until_idle();
    }
    world.put_app("/again", json!({ "cmd": "true" }), "");
    assert!(!is_rejected(&world));
}

/// Returns the response to `GET /v2/queue`.
pub fn get_launch_queue(world: &SchedulerHarness) -> Value {
    let snapshot = ApiSnapshot {
        view: world.scheduler.view(),
        leader: None,
        now: world.now.wall,
    };
    let client = ClientInfo {
        address: "127.0.0.1".into(),
        principal: None,
        scheme: "http",
    };
    let request = http::Request::get("/v2/queue").body(Bytes::new());
    let request = request.expect("valid request");
    match api::handle(&ServerInfo::default(), &snapshot, &client, &request) {
        ApiAction::Respond(response) => serde_json::from_slice(response.body()).expect("JSON"),
        _ => panic!("expected an immediate response"),
    }
}

#[test]
fn new_launches_wait_until_quota_is_available() {
    let mut world = SchedulerHarness::new(settings());
    world.subscribe();
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add_agent("a", resources, "rack:a");
    world.put_app("/old", json!({ "cmd": "true" }), "");
    let on_rack_b = json!([["rack", "CLUSTER", "b"]]);
    let new = json!({ "cmd": "true", "instances": 3, "constraints": on_rack_b });
    world.put_app("/new", new, "");
    world.run_until_idle();
    let filler = StoredRecord {
        name: "others".to_owned(),
        value: vec![0; (64 << 20) / 100 * 96].into(),
    };
    world
        .scheduler
        .storage_quota()
        .apply_writes(&[RecordWrite::Put(filler)]);
    world.cluster.add_agent("b", resources, "rack:b");
    // An instance that already has a record is relaunched.
    let task = world.cluster.tasks.keys().next().cloned();
    let task = task.expect("one task is running");
    world
        .cluster
        .set_task_state(&task, TaskState::TaskFailed, "");
    world.deliver_status_updates();
    world.advance(Duration::from_secs(600));
    world.run_until_idle();
    let tasks: Vec<&String> = world.cluster.tasks.keys().collect();
    assert!(tasks.len() == 1 && *tasks[0] != task, "{tasks:?}");
    let waiting = &get_launch_queue(&world)["queue"];
    let blocker = waiting[0]["obstacle"].to_string();
    assert!(blocker.contains("--state_quota"), "{waiting}");
    // Apps can still be deleted to free space.
    world.send_command(RequestedChange::DeleteApp(PathId::new("/old")), "");
    let reply = world.output.replies.last();
    assert!(
        matches!(reply, Some((_, CommandReply::DeploymentStarted { .. }))),
        "{reply:?}"
    );
    world.run_until_idle();
    assert!(world.cluster.tasks.is_empty());

    let filler = RecordWrite::Remove("others".to_owned());
    world
        .scheduler
        .storage_quota()
        .apply_writes(std::slice::from_ref(&filler));
    world.run_until_idle();
    assert_eq!(world.cluster.tasks.len(), 3);
}

#[test]
fn lost_instances_are_replaced_while_new_launches_are_blocked() {
    let mut world = SchedulerHarness::new(settings());
    world.subscribe();
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add_agent("a", resources, "");
    world.put_app("/web", json!({ "cmd": "true" }), "");
    world.put_app("/log", json!({ "cmd": "true", "daemon": true }), "");
    world.run_until_idle();
    let filler = StoredRecord {
        name: "others".to_owned(),
        value: vec![0; (64 << 20) / 100 * 96].into(),
    };
    world
        .scheduler
        .storage_quota()
        .apply_writes(&[RecordWrite::Put(filler)]);
    let before = world.cluster.tasks_on_agent("a");
    for task in &before {
        let state = if task.starts_with("web.") {
            TaskState::TaskUnreachable
        } else {
            TaskState::TaskFailed
        };
        world.cluster.set_task_state(task, state, "");
        world.cluster.remove_task(task);
    }
    world.deliver_status_updates();
    world.advance(Duration::from_secs(600));
    world.run_until_idle();
    let after = world.cluster.tasks_on_agent("a");
    let new = |app: &str| {
        let is_new = |it: &&String| it.starts_with(app) && !before.contains(it);
        after.iter().filter(is_new).count()
    };
    assert_eq!((new("web."), new("log.")), (1, 1), "{after:?}");
}

#[test]
fn launches_leave_quota_for_later_updates() {
    let quota = 200_000;
    let mut world = SchedulerHarness::new(Settings {
        state_quota: quota,
        ..settings()
    });
    world.subscribe();
    world.cluster.add_agent(
        "a",
        "cpus:4096;mem:4096000;disk:4096;ports:[1000-60000]",
        "",
    );
    let ports = vec![json!({ "port": 0 }); 100];
    let app = json!({ "cmd": "true", "instances": 1_000, "cpus": 0.1, "mem": 1, "portDefinitions": ports });
    world.put_app("/a", app, "");
    world.run_until_idle();
    let records = world.records.iter();
    let used: usize = records
        .map(|(name, it)| 160 + name.len() + it.value.len())
        .sum();
    let count = world.cluster.tasks.len();
    assert!(
        (50..500).contains(&count) && used < quota as usize,
        "{count} tasks, {used} bytes"
    );
    world.put_app("/b", json!({ "cmd": "true" }), "");
    let reply = world.output.replies.last();
    assert!(
        matches!(reply, Some((_, CommandReply::Rejected(_)))),
        "{reply:?}"
    );
    world.send_command(RequestedChange::DeleteApp(PathId::new("/a")), "force");
    world.run_until_idle();
    assert!(world.cluster.tasks.is_empty());
    world.put_app("/b", json!({ "cmd": "true" }), "");
    world.run_until_idle();
    assert_eq!(world.cluster.tasks.len(), 1);
}

#[test]
fn task_started_during_failover_is_not_relaunched() {
    let mut world = SchedulerHarness::new(settings());
    world.subscribe();
    let resources = "cpus:4;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add_agent("a", resources, "");
    world.put_app("/web", json!({ "cmd": "true", "instances": 1 }), "");
    world.advance(Duration::from_millis(100));
    assert!(world.send_offers());
    let tasks: Vec<String> = world.cluster.tasks.keys().cloned().collect();
    let [task] = &tasks[..] else {
        panic!("{tasks:?}")
    };
    world
        .cluster
        .set_task_state(task, TaskState::TaskRunning, "");
    world.cluster.pending_updates.clear();
    let day = Duration::from_secs(86_400);
    world.now.monotonic = world.now.monotonic + day;
    world.now.wall = world.now.wall.after(day);
    world.fail_over();
    world.run_until_idle();
    assert!(world.cluster.tasks.keys().eq(&tasks));
    assert!(!world.cluster.tasks[task].is_killed);
}
