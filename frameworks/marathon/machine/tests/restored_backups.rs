//! A leader whose records may be older than the cluster, as after a restore, stops no instance that
//! serves and loses no volume.

use crate::control_plane_faults::{
    AGENTS, add_agent, cluster, database, deploy, instances_up, report, run_for, set_silent,
    summary, tasks, web,
};
use crate::releases::{commands, end, with};
use crate::support::{CrashPoint, SchedulerHarness};
use crate::volumes::has_idle_reservation;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use tepui_framework_machine::{Scheduler, StoredRecord};
use tepui_marathon_machine::{InstanceId, PathId, command::RequestedChange, demand};
use tepui_model::wire::TaskState;

fn restore(world: &mut SchedulerHarness, backup: BTreeMap<String, StoredRecord>) {
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    world.deliver_status_updates();
}

fn volume_count(world: &SchedulerHarness) -> usize {
    let free = world.cluster.agents.values().map(|it| &it.free);
    let all = free.chain(world.cluster.tasks.values().map(|it| &it.resources));
    all.map(|it| it.persistent_volumes().iter().count()).sum()
}

#[test]
fn instances_newer_than_the_backup_are_replaced_as_in_an_upgrade() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    let backup = world.records.clone();
    deploy(&mut world, "/web", json!({"cmd": "next"}));
    let newer = tasks(&world);
    restore(&mut world, backup);
    // What is still to be replaced survives a failover.
    world.fail_over();
    world.deliver_status_updates();
    assert_eq!(Vec::from_iter(instances_up(&world).into_keys()), newer);
    assert_eq!(tasks(&world), newer);
    run_for(&mut world, 10);
    let commands = world.cluster.tasks.values();
    let commands = commands.map(|it| it.info.command.as_ref().unwrap().value());
    assert_eq!(Vec::from_iter(commands), ["serve"; 3]);
}

#[test]
fn restored_deployment_does_not_wait_for_a_check_that_a_newer_task_lacks() {
    for is_stateful in [false, true] {
        let mut world = cluster();
        let first = json!({"cmd": "serve", "cpus": 0.1, "mem": 16, "stateful": is_stateful,
            "healthChecks": [{"protocol": "TCP"}]});
        world.put_app("/web", first, "");
        let backup = world.records.clone();
        let next = json!({"cmd": "next", "healthChecks": []});
        deploy(&mut world, "/web", next);
        run_for(&mut world, 10);
        restore(&mut world, backup);
        run_for(&mut world, 60);
        assert!(world.scheduler.view().state.deployments.is_empty());
        let commands = world.cluster.tasks.values();
        let commands = commands.map(|it| it.info.command.as_ref().unwrap().value());
        assert_eq!(Vec::from_iter(commands), ["serve"]);
    }
}

#[test]
fn adopted_member_is_not_taken_for_down_before_its_checks_can_have_been_reported() {
    let mut world = cluster();
    let first = json!({"stateful": true, "instances": 2, "healthChecks": [{"protocol": "TCP"}]});
    deploy(&mut world, "/web", first);
    let backup = world.records.clone();
    deploy(
        &mut world,
        "/web",
        json!({"cmd": "next", "healthChecks": []}),
    );
    run_for(&mut world, 20);
    assert_eq!(commands(&world), "next next");
    restore(&mut world, backup);
    run_for(&mut world, 5);
    assert_eq!(commands(&world), "next next");
    run_for(&mut world, 60);
    assert!(!commands(&world).contains("next"));
}

#[test]
fn tasks_relaunched_since_the_backup_stay() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    deploy(&mut world, "/dev/db", database());
    run_for(&mut world, 6);
    let backup = world.records.clone();
    for task in tasks(&world) {
        world
            .cluster
            .set_task_state(&task, TaskState::TaskFailed, "");
    }
    run_for(&mut world, 10);
    let relaunched = instances_up(&world);
    assert_eq!(relaunched.len(), 4);
    restore(&mut world, backup);
    run_for(&mut world, 10);
    assert_eq!(instances_up(&world), relaunched);
    assert_eq!((tasks(&world).len(), volume_count(&world)), (4, 1));
}

#[test]
fn upgrade_keeps_instances_that_started_since_the_backup() {
    let mut world = cluster();
    world.put_app("/web", json!({"cmd": "serve", "cpus": 0.1, "mem": 16}), "");
    world.advance(Duration::from_secs(1));
    world.send_offers();
    let backup = world.records.clone();
    run_for(&mut world, 1);
    let serving = tasks(&world);
    assert_eq!(serving.len(), 1);
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    // The change arrives before any status update, and its instance never starts.
    deploy(&mut world, "/web", json!({"cpus": 100}));
    run_for(&mut world, 10);
    assert_eq!(tasks(&world), serving);
}

#[test]
fn scaling_down_prefers_serving_instances_to_an_even_spread() {
    let mut world = cluster();
    let spread = |count| json!({"instances": count, "constraints": [["hostname", "GROUP_BY"]]});
    set_silent(&mut world, "b", true);
    set_silent(&mut world, "c", true);
    deploy(&mut world, "/web", spread(2));
    run_for(&mut world, 10);
    let serving = tasks(&world);
    set_silent(&mut world, "b", false);
    set_silent(&mut world, "a", true);
    world.put_app("/web", spread(3), "");
    world.advance(Duration::from_secs(6));
    world.send_offers();
    assert_eq!(world.cluster.tasks_on_agent("b").len(), 1);
    world.put_app("/web", spread(2), "force");
    run_for(&mut world, 10);
    assert_eq!(tasks(&world), serving);
}

#[test]
fn task_ids_used_since_the_backup_are_not_used_again() {
    // The backup has the instance either waiting for an offer, or launched but not yet started.
    for is_launched in [false, true] {
        let mut world = cluster();
        world.put_app("/web", json!({"cmd": "serve", "cpus": 0.1, "mem": 16}), "");
        if is_launched {
            world.send_offers();
        }
        let backup = world.records.clone();
        run_for(&mut world, 1);
        let mut used = tasks(&world);
        world
            .cluster
            .set_task_state(&used[0], TaskState::TaskFailed, "");
        run_for(&mut world, 10);
        used.extend(tasks(&world));
        for task in &used {
            world.cluster.remove_task(task);
        }
        (world.records, world.is_restored) = (backup, true);
        world.fail_over();
        // A presumed failure is no report from the agent.
        report(&mut world, &[], &AGENTS, true);
        world.deliver_status_updates();
        report(&mut world, &[], &[], false);
        run_for(&mut world, 10);
        let now = tasks(&world);
        assert_eq!((used.len(), now.len()), (2, 1));
        assert!(!used.contains(&now[0]), "{now:?} is among {used:?}");
    }
}

/// Ends all tasks, without an update for the scheduler.
fn lose_tasks(world: &mut SchedulerHarness) {
    for task in tasks(world) {
        world.cluster.remove_task(&task);
    }
}

fn instance_ids(world: &SchedulerHarness) -> Vec<InstanceId> {
    let tasks = instances_up(world).into_keys();
    Vec::from_iter(tasks.map(|it| InstanceId::from_task_id(&it).unwrap().0))
}

#[test]
fn instance_keeps_its_volume_and_gets_an_unused_task_id_after_a_restore() {
    // The backup has the instance waiting, launched or running.
    for (stage, stateful) in (0..3).flat_map(|it| [(it, false), (it, true)]) {
        let world = &mut cluster();
        let fields = json!({"cmd": "serve", "stateful": stateful});
        world.put_app("/dev/db", with(&database(), fields), "");
        let mut backups = vec![world.records.clone()];
        world.advance(Duration::from_secs(6));
        world.send_offers();
        backups.push(world.records.clone());
        let mut used = tasks(world);
        run_for(world, 1);
        backups.push(world.records.clone());
        end(world, "serve", TaskState::TaskFailed);
        run_for(world, 10);
        used.extend(tasks(world));
        let before = instance_ids(world);
        assert_eq!((used.len(), before.len()), (2, 1));

        lose_tasks(world);
        restore(world, backups.remove(stage));
        world.fail_over();
        run_for(world, 10);
        assert_eq!((instance_ids(world), volume_count(world)), (before, 1));
        assert!(!used.contains(&tasks(world)[0]), "stage {stage}");
    }
}

#[test]
fn instance_whose_volume_was_never_created_is_replaced() {
    for (has_offers, seconds) in [(true, 40), (false, 320)] {
        let world = &mut cluster();
        world.cluster.agents.retain(|name, _| name == "a");
        world.put_app("/dev/db", with(&database(), json!({"cmd": "serve"})), "");
        world.advance(Duration::from_secs(6));
        world.crash = Some(CrashPoint::BeforeSending);
        assert!(world.send_offers());
        set_silent(world, "a", !has_offers);
        run_for(world, seconds);
        if !has_offers {
            add_agent(world, "b");
            run_for(world, 10);
        }
        assert_eq!((instances_up(world).len(), volume_count(world)), (1, 1));
    }
}

#[test]
fn wait_for_a_volume_that_was_never_created_ignores_the_wall_clock() {
    let world = &mut cluster();
    world.cluster.agents.retain(|name, _| name == "a");
    world.put_app("/dev/db", with(&database(), json!({"cmd": "serve"})), "");
    world.advance(Duration::from_secs(6));
    world.crash = Some(CrashPoint::BeforeSending);
    assert!(world.send_offers());
    run_for(world, 20);
    world.now.wall.0 -= 18_000;
    run_for(world, 20);
    assert_eq!((instances_up(world).len(), volume_count(world)), (1, 1));
}

#[test]
fn volume_that_was_never_created_keeps_no_node_from_the_autoscaler() {
    for (crash, expected) in [(Some(CrashPoint::BeforeSending), 0), (None, 1)] {
        let world = &mut cluster();
        world.put_app("/dev/db", with(&database(), json!({"cmd": "serve"})), "");
        world.advance(Duration::from_secs(6));
        world.crash = crash;
        assert!(world.send_offers());
        run_for(world, 1);
        world.put_app("/dev/db", json!({"instances": 0}), "force");
        run_for(world, 5);
        let report = demand::report(&world.scheduler.view(), world.now.wall);
        let placed = report.workloads.iter().flat_map(|demand| &demand.placed);
        assert_eq!(placed.count(), expected);
    }
}

#[test]
fn instance_whose_reservation_lacks_its_volume_is_replaced() {
    let world = &mut cluster();
    world.put_app("/dev/db", with(&database(), json!({"cmd": "serve"})), "");
    world.advance(Duration::from_secs(6));
    world.crash = Some(CrashPoint::AfterFirstOperation);
    assert!(world.send_offers());
    assert!(has_idle_reservation(world) && volume_count(world) == 0);
    run_for(world, 40);
    assert_eq!((instances_up(world).len(), volume_count(world)), (1, 1));
    assert!(!has_idle_reservation(world));
}

/// Returns a restored cluster in which a database runs that the backup does not know.
fn cluster_with_orphaned_database() -> SchedulerHarness {
    let mut world = cluster();
    // Its role keeps the offers for the database coming.
    deploy(&mut world, "/dev/huge", json!({"role": "dev", "cpus": 100}));
    let backup = world.records.clone();
    deploy(&mut world, "/dev/db", database());
    run_for(&mut world, 6);
    let before = tasks(&world);
    restore(&mut world, backup);
    run_for(&mut world, 10);
    assert_eq!((before.len(), tasks(&world)), (1, before));
    let alert = summary(&world)["orphans"][0]["text"].to_string();
    assert!(alert.contains("/dev/db has 1 task and 1 volume"), "{alert}");
    world
}

#[test]
fn orphans_are_kept_until_their_service_is_created_again() {
    for has_ended in [false, true] {
        let mut world = cluster_with_orphaned_database();
        if has_ended {
            let task = tasks(&world).remove(0);
            world
                .cluster
                .set_task_state(&task, TaskState::TaskFailed, "");
            world.fail_over();
            run_for(&mut world, 10);
        }
        let orphan = world.scheduler.view().orphans.keys().next().cloned();
        deploy(&mut world, "/dev/db", database());
        run_for(&mut world, 10);
        assert_eq!(instance_ids(&world), [orphan.unwrap()]);
        assert_eq!(
            (volume_count(&world), &summary(&world)["orphans"]),
            (1, &Value::Null)
        );
    }
}

#[test]
fn orphans_wait_for_the_first_pre_deploy_to_succeed() {
    let world = &mut cluster_with_orphaned_database();
    let before = tasks(world);
    let migrating = with(&database(), json!({"preDeploy": {"cmd": "migrate"}}));
    deploy(world, "/dev/db", migrating.clone());
    world.fail_over();
    run_for(world, 10);
    end(world, "migrate", TaskState::TaskFailed);
    run_for(world, 10);
    assert_eq!(tasks(world), before);

    deploy(world, "/dev/db", migrating);
    end(world, "serve", TaskState::TaskFailed);
    run_for(world, 10);
    assert_eq!(commands(world), "migrate");
    end(world, "migrate", TaskState::TaskFinished);
    run_for(world, 10);
    let (orphan, _) = InstanceId::from_task_id(&before[0]).unwrap();
    assert_eq!(
        (instance_ids(world), volume_count(world)),
        (vec![orphan], 1)
    );
}

#[test]
fn rollback_of_a_new_service_makes_its_adopted_instances_orphans_again() {
    let world = &mut cluster_with_orphaned_database();
    let before = tasks(world);
    let fields = json!({"cmd": "serve", "cpus": 0.1, "mem": 16, "instances": 2});
    world.put_app("/dev/db", with(&database(), fields), "");
    let view = world.scheduler.view();
    assert!(view.orphans.is_empty());
    let newest = view.state.deployments.keys().next_back().unwrap();
    world.send_command(RequestedChange::CancelDeployment(*newest), "");
    run_for(world, 10);
    assert_eq!((tasks(world), volume_count(world)), (before, 1));
    assert_eq!(world.scheduler.view().orphans.len(), 1);
}

#[test]
fn service_that_cannot_use_an_orphaned_volume_leaves_it_alone() {
    let mut world = cluster_with_orphaned_database();
    let orphan = tasks(&world).remove(0);
    let mut larger = database();
    larger["cpus"] = json!(2);
    deploy(&mut world, "/dev/db", larger);
    run_for(&mut world, 10);
    assert!(tasks(&world).contains(&orphan));
    assert_eq!(
        (volume_count(&world), world.scheduler.view().orphans.len()),
        (2, 1)
    );
}

#[test]
fn discarded_orphans_are_killed_and_destroyed() {
    let mut world = cluster_with_orphaned_database();
    world.send_command(RequestedChange::DiscardOrphans(PathId::new("/dev/db")), "");
    run_for(&mut world, 10);
    assert_eq!((world.cluster.tasks.len(), volume_count(&world)), (0, 0));
    assert!(world.scheduler.view().orphans.is_empty());
}

#[test]
fn volume_can_be_wiped_and_then_discarded_as_an_orphan() {
    let mut world = cluster();
    deploy(&mut world, "/dev/db", database());
    run_for(&mut world, 6);
    let backup = world.records.clone();
    deploy(&mut world, "/dev/db", json!({"cmd": "next"}));
    run_for(&mut world, 20);
    let (instance, _) = InstanceId::from_task_id(&tasks(&world)[0]).unwrap();
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    // The newer task is not adopted, because its reservation is too small by now.
    world.put_app("/dev/db", json!({"cpus": 2}), "relaxed");
    world.deliver_status_updates();
    assert_eq!(world.scheduler.view().orphans.len(), 1);
    let wipe = RequestedChange::Kill {
        instances: vec![instance.clone()],
        scale: false,
        wipe: true,
    };
    world.send_command(wipe, "");
    world.send_command(RequestedChange::DiscardOrphans(PathId::new("/dev/db")), "");
    run_for(&mut world, 10);
    assert!(world.scheduler.view().orphans.is_empty());
    assert!(!tasks(&world)[0].starts_with(&instance.to_string()));
    assert_eq!(volume_count(&world), 1);
}

#[test]
fn member_beyond_the_restored_count_serves_until_the_others_are_up() {
    let mut world = cluster();
    deploy(
        &mut world,
        "/web",
        json!({"stateful": true, "instances": 2}),
    );
    run_for(&mut world, 10);
    let (backup, older) = (world.records.clone(), tasks(&world));
    deploy(&mut world, "/web", json!({"instances": 3}));
    run_for(&mut world, 10);
    let mut third = tasks(&world);
    third.retain(|task| !older.contains(task));
    for task in &older {
        world
            .cluster
            .set_task_state(task, TaskState::TaskFailed, "");
    }
    restore(&mut world, backup);
    // No offer arrives.
    world.advance(Duration::from_secs(10));
    world.deliver_status_updates();
    assert_eq!(tasks(&world), third);
    run_for(&mut world, 30);
    let remaining = tasks(&world);
    assert!(
        remaining.len() == 2 && !remaining.contains(&third[0]),
        "{remaining:?}"
    );
}
