//! The indexes of stateful services.

use crate::kept_room::run_for;
use crate::releases::{apply, cluster, commands, is_settled, outcome, submit, variable, with};
use crate::support::SchedulerHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_marathon_machine::{InstanceId, command::RequestedChange};
use tepui_model::wire::TaskState;

fn etcd(version: &str) -> Value {
    json!({"id": "/shop/etcd", "cmd": version, "stateful": true, "instances": 3, "portDefinitions": [],
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "true"}}]})
}

/// Returns the index and ID of the tasks that are being killed, or of all.
pub fn members(world: &SchedulerHarness, only_killed: bool) -> Vec<(u32, String)> {
    let tasks = world
        .cluster
        .tasks
        .iter()
        .filter(|it| it.1.is_killed || !only_killed);
    let index = |task| variable(task, "TEPUI_TASK_INDEX").unwrap().parse().unwrap();
    let mut members = Vec::from_iter(tasks.map(|(id, it)| (index(&it.info), id.clone())));
    members.sort();
    members
}

fn indexes(world: &SchedulerHarness, only_killed: bool) -> Vec<u32> {
    members(world, only_killed)
        .into_iter()
        .map(|it| it.0)
        .collect()
}

/// Ends the killed tasks, and starts their replacements without letting their checks pass.
fn replace_killed(world: &mut SchedulerHarness) {
    for (_, id) in members(world, true) {
        world.cluster.set_task_state(&id, TaskState::TaskKilled, "");
    }
    world.deliver_status_updates();
    for _ in 0..4 {
        world.advance(Duration::from_secs(1));
        world.send_offers();
    }
    for (_, id) in members(world, false) {
        if world.cluster.tasks[&id].state != TaskState::TaskRunning {
            world
                .cluster
                .set_task_state(&id, TaskState::TaskRunning, "");
        }
    }
    world.deliver_status_updates();
}

#[test]
fn upgrade_takes_one_member_at_a_time_and_waits_for_its_health() {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    for extra in [
        json!({}),
        json!({"container": {"type": "MESOS", "volumes": [volume]}}),
    ] {
        let world = &mut cluster(&[("a", 8)]);
        apply(world, &with(&etcd("v1"), extra.clone()), "");
        submit(world, &with(&etcd("v2"), extra), "").unwrap();
        for index in [2, 1, 0] {
            assert_eq!(indexes(world, true), [index]);
            replace_killed(world);
            world.fail_over();
            world.deliver_status_updates();
            assert_eq!(
                (indexes(world, false), indexes(world, true)),
                (vec![0, 1, 2], vec![])
            );
            world.pass_checks();
        }
        assert_eq!(commands(world), "v2 v2 v2");
        assert!(is_settled(world));
    }
}

#[test]
fn scaling_down_removes_the_highest_index() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &etcd("v1"), "");
    let first = members(world, false).remove(0);
    submit(world, &with(&etcd("v1"), json!({"instances": 1})), "").unwrap();
    assert_eq!(indexes(world, true), [2]);
    run_for(world, 1);
    assert_eq!(members(world, false), [first]);
    apply(world, &with(&etcd("v1"), json!({"instances": 2})), "");
    let (index, id) = members(world, false).remove(1);
    assert_eq!(
        (
            index,
            variable(&world.cluster.tasks[&id].info, "TEPUI_TASK_COUNT")
        ),
        (1, Some("2"))
    );
    let error = submit(world, &with(&etcd("v1"), json!({"stateful": false})), "").unwrap_err();
    assert!(error.contains("/stateful: cannot be changed"), "{error}");
}

#[test]
fn unreachable_index_is_replaced_only_once_it_is_gone() {
    let world = &mut cluster(&[("a", 1), ("b", 4)]);
    apply(world, &etcd("v1"), "");
    let lost = world.cluster.tasks_on_agent("a").remove(0);
    world.cluster.agents.get_mut("a").unwrap().is_reachable = false;
    world.cluster.report_task(&lost, None);
    run_for(world, 100);
    apply(world, &etcd("v2"), "");
    assert_eq!(commands(world), "v1 v1 v1");
    world
        .cluster
        .set_task_state(&lost, TaskState::TaskGoneByOperator, "");
    world.cluster.pending_updates.last_mut().unwrap().state = TaskState::TaskGoneByOperator as i32;
    run_for(world, 5);
    assert_eq!(
        (commands(world).as_str(), indexes(world, false)),
        ("v2 v2 v2", vec![0, 1, 2])
    );
}

#[test]
fn drain_moves_one_member_at_a_time() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &etcd("v1"), "");
    world.cluster.add_agent("b", "cpus:8;mem:4096", "");
    world.announce_departure("a", None);
    for index in [2, 1, 0] {
        assert_eq!(indexes(world, true), [index]);
        replace_killed(world);
        assert_eq!(indexes(world, true), [0; 0]);
        world.pass_checks();
    }
    assert_eq!(world.cluster.tasks_on_agent("b").len(), 3);
}

#[test]
fn kill_with_scale_takes_only_the_highest_index() {
    let world = &mut cluster(&[("a", 8)]);
    apply(world, &with(&etcd("v1"), json!({"healthChecks": []})), "");
    run_for(world, 10);
    for (index, left) in [(0, vec![0, 1, 2]), (2, vec![0, 1])] {
        let task = &members(world, false)[index].1;
        let kill = RequestedChange::Kill {
            instances: vec![InstanceId::from_task_id(task).unwrap().0],
            scale: true,
            wipe: false,
        };
        world.send_command(kill, "");
        assert_eq!(outcome(world).is_ok(), index == 2);
        run_for(world, 5);
        assert_eq!(indexes(world, false), left);
    }
}

#[test]
fn a_service_that_is_applied_again_waits_for_its_unreachable_member() {
    let world = &mut cluster(&[("a", 1), ("b", 4)]);
    apply(world, &etcd("v1"), "");
    let lost = world.cluster.tasks_on_agent("a").remove(0);
    world.cluster.agents.get_mut("a").unwrap().is_reachable = false;
    world.cluster.report_task(&lost, None);
    run_for(world, 5);
    let id = InstanceId::from_task_id(&lost).unwrap().0;
    world.send_command(RequestedChange::DeleteApp(id.app.clone()), "force");
    run_for(world, 5);
    assert!(is_settled(world));
    world.fail_over();
    apply(world, &etcd("v2"), "");
    run_for(world, 100);
    assert_eq!(world.cluster.tasks_on_agent("b").len(), 2);
    world
        .cluster
        .set_task_state(&lost, TaskState::TaskGoneByOperator, "");
    world.cluster.pending_updates.last_mut().unwrap().state = TaskState::TaskGoneByOperator as i32;
    run_for(world, 5);
    assert_eq!(commands(world), "v2 v2 v2");
}
