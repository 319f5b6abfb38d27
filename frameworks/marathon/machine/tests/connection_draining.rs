//! Kills wait for the load balancers.

use crate::support;
use crate::support::SchedulerHarness;
use serde_json::json;
use std::time::Duration;
use tepui_framework_machine::Scheduler;
use tepui_marathon_machine::{PathId, Settings, command::RequestedChange};

/// Returns a cluster with two instances of `/web`, of which one is being scaled away.
fn scaling_down(balanced: Option<&[&str]>) -> SchedulerHarness {
    let mut world = SchedulerHarness::new(Settings {
        drain_timeout: Duration::from_secs(30),
        ..support::settings()
    });
    world
        .cluster
        .add_agent("a", "cpus:8;mem:4096;disk:100;ports:[31000-31099]", "");
    world.subscribe();
    if balanced.is_some() {
        report(&mut world, balanced, Vec::new());
    }
    world.put_app("/web", json!({"cmd": "serve", "instances": 2}), "");
    world.run_until_idle();
    world.put_app("/web", json!({"instances": 1}), "");
    world
}

fn report(world: &mut SchedulerHarness, balanced: Option<&[&str]>, drained: Vec<String>) {
    let balanced = balanced.map(|it| it.iter().map(|it| PathId::new(it)).collect());
    world.send_command(RequestedChange::ReportDrained { balanced, drained }, "");
}

fn killed(world: &SchedulerHarness) -> usize {
    world
        .cluster
        .tasks
        .values()
        .filter(|it| it.is_killed)
        .count()
}

#[test]
fn kill_waits_until_the_task_is_drained_also_on_a_new_leader() {
    let mut world = scaling_down(Some(&["/web"]));
    world.fail_over();
    report(&mut world, Some(&["/web"]), Vec::new());
    assert_eq!(killed(&world), 0);
    let tasks = world.cluster.tasks.keys().cloned().collect();
    report(&mut world, None, tasks);
    assert_eq!(killed(&world), 1);
}

#[test]
fn kill_waits_no_longer_than_the_timeout_or_the_balancer_lives() {
    let mut world = scaling_down(Some(&["/web"]));
    world.advance(Duration::from_secs(29));
    assert_eq!(killed(&world), 0);
    world.advance(Duration::from_secs(1));
    assert_eq!(killed(&world), 1);

    let mut world = scaling_down(Some(&["/web"]));
    report(&mut world, Some(&[]), Vec::new());
    assert_eq!(killed(&world), 1);
}

#[test]
fn app_without_a_balancer_waits_for_nothing_once_that_is_known() {
    assert_eq!(killed(&scaling_down(Some(&["/other"]))), 1);
    let mut world = scaling_down(None);
    assert_eq!(killed(&world), 0);
    report(&mut world, Some(&[]), Vec::new());
    assert_eq!(killed(&world), 1);
}

#[test]
fn no_container_is_killed_until_the_pod_instance_is_drained() {
    let mut world = scaling_down(Some(&["/pod"]));
    let container = |name| {
        let (exec, resources) = (
            json!({"command": {"shell": "serve"}}),
            json!({"cpus": 0.1, "mem": 8}),
        );
        json!({"name": name, "exec": exec, "resources": resources})
    };
    world.put_pod(
        "/pod",
        json!({"containers": [container("web"), container("sidecar")]}),
        "",
    );
    world.run_until_idle();
    let instances = &world.scheduler.view().state.instances["/pod"];
    let row = Vec::from_iter(instances.values().map(|it| it.task_id()));
    world.send_command(RequestedChange::DeletePod(PathId::new("/pod")), "");
    world.fail_over();
    report(&mut world, Some(&["/pod"]), Vec::new());
    assert_eq!(killed(&world), 0);
    report(&mut world, None, row);
    assert_eq!(killed(&world), 2);
}
