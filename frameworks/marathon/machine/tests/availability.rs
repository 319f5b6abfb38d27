//! A service stays available through a crashing release, a graceful drain and maintenance.

use crate::support;
use crate::support::SchedulerHarness;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{Scheduler, SchedulerInput};
use tepui_marathon_machine::{
    Instance, PathId, Settings, command::RequestedChange, instance::Goal,
};
use tepui_model::wire::TaskState;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(agents: &[&str]) -> SchedulerHarness {
    let mut world = SchedulerHarness::new(Settings {
        min_ready: 3 * SECOND,
        ..support::settings()
    });
    for agent in agents {
        add_agent(&mut world, agent);
    }
    world.subscribe();
    world
}

fn add_agent(world: &mut SchedulerHarness, name: &str) {
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31099]";
    world.cluster.add_agent(name, resources, "rack:r1");
}

/// Creates an app with these fields, and waits until it runs.
fn deploy(world: &mut SchedulerHarness, id: &str, mut fields: Value) {
    fields["cmd"] = json!("serve");
    world.put_app(id, fields, "");
    world.run_until_idle();
    assert!(!is_deploying(world), "a first start does not wait");
}

fn is_deploying(world: &SchedulerHarness) -> bool {
    !world.scheduler.view().state.deployments.is_empty()
}

fn instances(world: &SchedulerHarness, id: &str) -> Vec<Arc<Instance>> {
    let view = world.scheduler.view();
    let instances = view.state.instances.get(id).into_iter();
    instances.flat_map(|it| it.values()).cloned().collect()
}

/// Returns the agent of each task of the app that is not being killed, sorted.
fn agents(world: &SchedulerHarness, id: &str) -> Vec<String> {
    let instances = instances(world, id).into_iter();
    let live = instances.filter(|it| it.goal == Goal::Running && it.condition.has_task());
    let live = live.filter(|it| !it.is_restarting);
    let mut agents: Vec<_> = live
        .map(|it| it.location.clone().unwrap().agent_id.clone())
        .collect();
    agents.sort();
    agents
}

/// Returns the IDs of the tasks that run `command` and are not being killed.
fn tasks(world: &SchedulerHarness, command: &str) -> Vec<String> {
    let tasks = world.cluster.tasks.iter().filter(|(_, it)| !it.is_killed);
    let tasks = tasks.filter(|(_, it)| it.info.command.as_ref().unwrap().value() == command);
    tasks.map(|(id, _)| id.clone()).collect()
}

fn fail(world: &mut SchedulerHarness, task: &str) {
    world
        .cluster
        .set_task_state(task, TaskState::TaskFailed, "");
    world.deliver_status_updates();
}

fn run_for(world: &mut SchedulerHarness, seconds: u32) {
    for _ in 0..seconds {
        world.run_until_idle();
        world.advance(SECOND);
    }
    world.run_until_idle();
}

/// Lets every task of the command `crash` run briefly and fail, for some rounds.
fn crash_loop(world: &mut SchedulerHarness, rounds: u32) {
    for _ in 0..rounds {
        world.run_until_idle();
        for task in tasks(world, "crash") {
            fail(world, &task);
        }
        world.advance(5 * SECOND);
    }
}

#[test]
fn crashing_release_replaces_nothing() {
    let mut world = cluster(&["a"]);
    deploy(&mut world, "/web", json!({"instances": 2}));
    let old = tasks(&world, "serve");
    world.put_app("/web", json!({"cmd": "crash"}), "");
    crash_loop(&mut world, 5);
    assert_eq!(tasks(&world, "serve"), old);
    assert!(is_deploying(&world));
}

#[test]
fn max_failures_rolls_back_without_a_health_check() {
    let mut world = cluster(&["a"]);
    let strategy = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 1, "maxFailures": 2});
    deploy(
        &mut world,
        "/web",
        json!({"instances": 2, "upgradeStrategy": strategy}),
    );
    let old = tasks(&world, "serve");
    world.put_app("/web", json!({"cmd": "crash"}), "");
    crash_loop(&mut world, 3);
    assert_eq!(
        (tasks(&world, "serve"), tasks(&world, "crash")),
        (old, vec![])
    );
    assert!(!is_deploying(&world));
}

#[test]
fn replacement_waits_for_min_ready_seconds_unless_it_has_a_check() {
    let strategy = |seconds: u32| json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 1, "minReadySeconds": seconds});
    for (fields, wait) in [
        (json!({}), 3),
        (json!({"upgradeStrategy": strategy(20)}), 20),
        (json!({"upgradeStrategy": strategy(0)}), 0),
        (json!({"healthChecks": [{"protocol": "TCP"}]}), 0),
    ] {
        let mut world = cluster(&["a"]);
        deploy(&mut world, "/web", fields.clone());
        world.put_app("/web", json!({"cmd": "next"}), "");
        world.run_until_idle();
        if wait > 0 {
            world.advance((wait - 1) * SECOND);
            assert_eq!(tasks(&world, "serve").len(), 1, "{fields}");
            world.advance(SECOND);
        }
        assert!(tasks(&world, "serve").is_empty(), "{fields}");
        world.run_until_idle();
        world.put_app("/web", json!({"instances": 3}), "");
        world.run_until_idle();
        assert!(!is_deploying(&world), "scaling does not wait: {fields}");
    }
}

#[test]
fn crash_that_no_leader_saw_replaces_nothing() {
    for is_failover in [true, false] {
        let mut world = cluster(&["a"]);
        deploy(&mut world, "/web", json!({}));
        world.put_app("/web", json!({"cmd": "crash"}), "");
        world.run_until_idle();
        world.step(SchedulerInput::Disconnected);
        let task = tasks(&world, "crash").remove(0);
        world.cluster.remove_task(&task);
        world.advance(60 * SECOND);
        if is_failover {
            world.fail_over();
        } else {
            world.subscribe();
        }
        world.advance(SECOND);
        world.deliver_status_updates();
        world.advance(60 * SECOND);
        assert_eq!(tasks(&world, "serve").len(), 1);
    }
}

#[test]
fn crash_of_the_old_version_does_not_delay_the_new_one() {
    let mut world = cluster(&["a"]);
    let strategy = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 0});
    let fields = json!({"instances": 2, "backoffSeconds": 120, "upgradeStrategy": strategy});
    deploy(&mut world, "/web", fields);
    world.put_app("/web", json!({"cmd": "next"}), "");
    world.run_until_idle();
    let old = tasks(&world, "serve").remove(0);
    fail(&mut world, &old);
    world.run_until_idle();
    assert_eq!(tasks(&world, "next").len(), 2);
}

#[test]
fn instance_left_by_an_aborted_restart_backs_off() {
    let mut world = cluster(&["a"]);
    deploy(&mut world, "/web", json!({"backoffSeconds": 120}));
    world.send_command(RequestedChange::RestartApp(PathId::new("/web")), "");
    let id = *world
        .scheduler
        .view()
        .state
        .deployments
        .keys()
        .next()
        .unwrap();
    world.send_command(RequestedChange::CancelDeployment(id), "force");
    world.run_until_idle();
    let task = tasks(&world, "serve").remove(0);
    fail(&mut world, &task);
    run_for(&mut world, 10);
    assert!(tasks(&world, "serve").is_empty());
}

#[test]
fn upgrade_prefers_a_host_without_an_old_instance() {
    for (count, minimum) in [(3, 0.6), (2, 1.0)] {
        let mut world = cluster(&["a", "b", "c"]);
        let strategy = json!({"minimumHealthCapacity": minimum, "maximumOverCapacity": 0});
        let fields = json!({"instances": count, "upgradeStrategy": strategy, "constraints": [["hostname", "UNIQUE"]]});
        deploy(&mut world, "/web", fields);
        world.step_check = Some(|_, after| {
            let instances = after.state.instances.values().flat_map(|it| it.values());
            let locations = instances.filter_map(|it| it.location.as_ref());
            let mut seen = std::collections::BTreeSet::new();
            if locations
                .into_iter()
                .all(|it| seen.insert(it.agent_id.clone()))
            {
                Ok(())
            } else {
                Err("two instances share a host".to_owned())
            }
        });
        for release in 0..10 {
            world.put_app("/web", json!({"cmd": format!("release {release}")}), "");
            run_for(&mut world, 15);
            assert!(!is_deploying(&world));
        }
    }
}

#[test]
fn upgrade_starts_beside_an_old_instance_if_no_host_is_free() {
    let mut world = cluster(&["a", "b"]);
    let fields = json!({"instances": 2, "constraints": [["hostname", "UNIQUE"]]});
    deploy(&mut world, "/web", fields);
    world.put_app("/web", json!({"cmd": "next"}), "");
    run_for(&mut world, 6);
    assert!(!is_deploying(&world));
    assert_eq!(agents(&world, "/web"), ["a", "b"]);
}

#[test]
fn drain_replaces_before_it_kills() {
    let mut world = cluster(&["a"]);
    deploy(
        &mut world,
        "/web",
        json!({"constraints": [["rack", "UNIQUE"]]}),
    );
    world.announce_departure("a", None);
    run_for(&mut world, 30);
    assert_eq!(agents(&world, "/web"), ["a"], "there is no room elsewhere");
    add_agent(&mut world, "b");
    world.run_until_idle();
    assert_eq!(agents(&world, "/web"), ["a", "b"]);
    // A new master repeats the inverse offer, and the replacement is kept.
    let before = tasks(&world, "serve");
    world.step(SchedulerInput::Disconnected);
    world.subscribe();
    assert_eq!(tasks(&world, "serve"), before);
    run_for(&mut world, 4);
    assert_eq!(agents(&world, "/web"), ["b"]);
}

#[test]
fn drain_stays_within_the_maximum_surge() {
    let mut world = cluster(&["a"]);
    let strategy = json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0});
    deploy(
        &mut world,
        "/web",
        json!({"instances": 3, "upgradeStrategy": strategy}),
    );
    add_agent(&mut world, "b");
    world.step_check = Some(|_, after| {
        let instances = after.state.instances.get("/web").unwrap();
        let up = instances
            .values()
            .filter(|it| it.goal == Goal::Running && it.is_up());
        match (up.count(), instances.len()) {
            (3.., ..=4) => Ok(()),
            counts => Err(format!("up and total: {counts:?}")),
        }
    });
    world.announce_departure("a", None);
    run_for(&mut world, 15);
    assert_eq!(agents(&world, "/web"), ["b", "b", "b"]);
}

#[test]
fn canceled_drain_moves_nothing() {
    let mut world = cluster(&["a"]);
    deploy(&mut world, "/web", json!({}));
    let before = tasks(&world, "serve");
    world.announce_departure("a", None);
    run_for(&mut world, 2);
    world.cancel_departure("a");
    run_for(&mut world, 20);
    assert_eq!(tasks(&world, "serve"), before);
    assert_eq!(instances(&world, "/web").len(), 1);
}

#[test]
fn services_move_ten_minutes_before_maintenance() {
    let mut world = cluster(&["a"]);
    deploy(&mut world, "/web", json!({}));
    world.announce_departure("a", Some(3600 * SECOND));
    world.advance(2990 * SECOND);
    assert_eq!(instances(&world, "/web").len(), 1);
    run_for(&mut world, 20);
    assert_eq!(
        agents(&world, "/web"),
        ["a"],
        "the replacement avoids the agent"
    );
    // The agent still takes instances that have nowhere else to run.
    world.put_app("/late", json!({"cmd": "late"}), "");
    run_for(&mut world, 3);
    assert_eq!(agents(&world, "/late"), ["a"]);
    add_agent(&mut world, "b");
    run_for(&mut world, 5);
    assert_eq!(agents(&world, "/web"), ["b"]);
    assert_eq!(agents(&world, "/late"), ["b"]);
}

#[test]
fn drain_never_runs_a_singleton_twice_and_leaves_volumes_in_place() {
    let mut world = cluster(&["a"]);
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    deploy(&mut world, "/one", json!({"upgradeStrategy": strategy}));
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let container = json!({"type": "MESOS", "volumes": [volume]});
    deploy(
        &mut world,
        "/dev/db",
        json!({"container": container, "role": "dev", "acceptedResourceRoles": ["*"]}),
    );
    add_agent(&mut world, "b");
    world.step_check = Some(
        |_, after| match after.state.instances.get("/one").unwrap().len() {
            1 => Ok(()),
            count => Err(format!("{count} instances")),
        },
    );
    world.announce_departure("a", None);
    run_for(&mut world, 10);
    assert_eq!(agents(&world, "/one"), ["b"]);
    assert_eq!(agents(&world, "/dev/db"), ["a"]);
}

#[test]
fn drain_stops_daemons_last() {
    let mut world = cluster(&["a"]);
    deploy(&mut world, "/web", json!({}));
    deploy(&mut world, "/log", json!({"daemon": true}));
    add_agent(&mut world, "b");
    world.announce_departure("a", None);
    world.run_until_idle();
    assert_eq!(agents(&world, "/log"), ["a", "b"]);
    run_for(&mut world, 4);
    assert_eq!(agents(&world, "/log"), ["b"]);
}
