//! Partitions, dead hosts and restores stop no instance that still serves, and double none that
//! must run alone.

use crate::releases::{commands, end, with};
use crate::support::{self, CrashPoint, SchedulerHarness};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use tepui_framework_machine::{Scheduler, SchedulerInput, StoredRecord};
use tepui_marathon_machine::{
    InstanceId, PathId,
    api::ui_stream,
    command::{AgentFailures, RequestedChange},
};
use tepui_model::wire::{TaskState, task_status::Reason};

const AGENTS: [&str; 3] = ["a", "b", "c"];

fn cluster() -> SchedulerHarness {
    let mut world = SchedulerHarness::new(support::settings());
    for agent in AGENTS {
        add_agent(&mut world, agent);
    }
    world.subscribe();
    world
}

fn add_agent(world: &mut SchedulerHarness, name: &str) {
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31009]";
    world.cluster.add_agent(name, resources, "rack:r1");
}

fn deploy(world: &mut SchedulerHarness, id: &str, fields: Value) {
    let mut body = json!({"cmd": "serve", "cpus": 0.1, "mem": 16});
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    world.put_app(id, body, "force");
    run_for(world, 1);
}

/// Three instances with a health check, one on each agent.
fn web() -> Value {
    json!({"instances": 3, "healthChecks": [{"protocol": "TCP"}]})
}

/// A pod whose containers each have a health check.
fn checked_pod(names: &[&str]) -> Value {
    let exec = json!({"command": {"shell": "serve"}});
    let containers = names.iter().map(|name| {
        json!({"name": name, "exec": exec, "healthCheck": {"exec": exec},
            "resources": {"cpus": 0.1, "mem": 16}})
    });
    json!({"containers": Vec::from_iter(containers)})
}

fn database() -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    json!({"role": "dev", "acceptedResourceRoles": ["*"], "container": {"type": "MESOS", "volumes": [volume]}})
}

fn single_instance_apps() -> [Value; 2] {
    let external = json!({"name": "data", "provider": "dvdi", "options": {"dvdi/driver": "nfs"}});
    let volume = json!({"containerPath": "data", "mode": "RW", "external": external});
    [
        json!({
            "labels": {"MARATHON_SINGLE_INSTANCE_APP": "true"},
            "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
        }),
        json!({"container": {"type": "MESOS", "volumes": [volume]}}),
    ]
}

fn run_for(world: &mut SchedulerHarness, seconds: u32) {
    for _ in 0..seconds {
        world.deliver_status_updates();
        world.run_until_idle();
        world.advance(Duration::from_millis(900));
    }
}

/// Returns the IDs of the tasks that are not being killed, whether or not they are reachable.
fn tasks(world: &SchedulerHarness) -> Vec<String> {
    let live = world.cluster.tasks.iter().filter(|(_, it)| !it.is_killed);
    live.map(|(id, _)| id.clone()).collect()
}

/// Returns the agent and host ports of each task of an instance that is up.
fn instances_up(world: &SchedulerHarness) -> BTreeMap<String, (String, Vec<u16>)> {
    let view = world.scheduler.view();
    let instances = view.state.instances.values().flat_map(|it| it.values());
    let tasks = instances.filter(|it| it.is_up()).flat_map(|it| {
        let place = it.location.as_deref().unwrap();
        it.live_task_ids()
            .map(|id| (id, (place.agent_id.clone(), place.ports.clone())))
    });
    tasks.collect()
}

fn agent_of_first_task(world: &SchedulerHarness) -> String {
    instances_up(world).into_values().next().unwrap().0
}

/// Has the master mark agents unreachable, or see them return.
fn set_reachable(world: &mut SchedulerHarness, agents: &[&str], is_reachable: bool) {
    for agent in agents {
        world.cluster.agents.get_mut(*agent).unwrap().is_reachable = is_reachable;
        for task in world.cluster.tasks_on_agent(agent) {
            world.cluster.report_task(&task, None);
        }
    }
    world.deliver_status_updates();
}

fn set_silent(world: &mut SchedulerHarness, agent: &str, is_silent: bool) {
    // A silent agent gets no offers either.
    world.cluster.agents.get_mut(agent).unwrap().is_draining = is_silent;
    if is_silent {
        world.silent_agents.insert(agent.to_owned());
    } else {
        world.silent_agents.remove(agent);
    };
}

fn report(world: &mut SchedulerHarness, down: &[&str], timed_out: &[&str], is_partition: bool) {
    let failures = AgentFailures {
        down: down.iter().map(|it| it.to_string()).collect(),
        timed_out: timed_out.iter().map(|it| it.to_string()).collect(),
        is_partition_suspected: is_partition,
    };
    world.send_command(RequestedChange::ReportAgentFailures(failures), "");
}

fn restore(world: &mut SchedulerHarness, backup: BTreeMap<String, StoredRecord>) {
    (world.records, world.is_restored) = (backup, true);
    world.fail_over();
    world.deliver_status_updates();
}

fn summary(world: &SchedulerHarness) -> Value {
    let snapshot = ui_stream::full_snapshot(&world.scheduler.view(), world.now.wall, false);
    serde_json::from_slice(&snapshot).unwrap()
}

fn volume_count(world: &SchedulerHarness) -> usize {
    let free = world.cluster.agents.values().map(|it| &it.free);
    let all = free.chain(world.cluster.tasks.values().map(|it| &it.resources));
    all.map(|it| it.persistent_volumes().iter().count()).sum()
}

#[test]
fn expunged_instances_are_adopted_when_all_agents_return() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    deploy(&mut world, "/log", json!({"daemon": true}));
    let container = |name| {
        json!({"name": name, "exec": {"command": {"shell": "serve"}},
            "resources": {"cpus": 0.1, "mem": 16}, "endpoints": [{"name": name, "hostPort": 0}]})
    };
    let containers = ["web", "proxy"].map(container);
    world.put_pod("/pod", json!({"containers": containers}), "");
    run_for(&mut world, 6);
    let (before, up_before) = (tasks(&world), instances_up(&world));
    assert_eq!(before.len(), 8);

    set_reachable(&mut world, &AGENTS, false);
    run_for(&mut world, 60);
    assert!(!world.records.keys().any(|it| it.starts_with("instances/")));
    set_reachable(&mut world, &AGENTS, true);
    run_for(&mut world, 10);
    assert_eq!((tasks(&world), instances_up(&world)), (before, up_before));
}

#[test]
fn returning_original_stays_and_its_replacement_goes() {
    for constraints in [json!([]), json!([["rack", "GROUP_BY"]])] {
        let mut world = cluster();
        let mut app = web();
        app["constraints"] = constraints;
        deploy(&mut world, "/web", app);
        let before = tasks(&world);
        set_reachable(&mut world, &["a"], false);
        run_for(&mut world, 60);
        assert_eq!((tasks(&world).len(), instances_up(&world).len()), (4, 3));
        set_reachable(&mut world, &["a"], true);
        run_for(&mut world, 2);
        assert_eq!(instances_up(&world).len(), 3);
        assert!(before.iter().all(|it| tasks(&world).contains(it)));
    }
}

#[test]
fn outdated_instances_serve_until_their_replacements_are_up() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    let before = tasks(&world);
    set_reachable(&mut world, &AGENTS, false);
    deploy(&mut world, "/web", json!({"cmd": "next"}));
    run_for(&mut world, 60);
    set_reachable(&mut world, &AGENTS, true);
    world.advance(Duration::from_secs(6));
    world.send_offers();
    assert_eq!(
        tasks(&world).len(),
        6,
        "nothing is killed before it is replaced"
    );
    run_for(&mut world, 2);
    assert_eq!(instances_up(&world).len(), 3);
    assert!(tasks(&world).iter().all(|it| !before.contains(it)));
}

#[test]
fn resent_update_does_not_take_a_running_task_back_to_starting() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    world.put_pod("/pod", checked_pod(&["web", "proxy"]), "");
    run_for(&mut world, 6);
    for task in tasks(&world) {
        world.cluster.report_task(&task, None);
        let update = world.cluster.pending_updates.last_mut().unwrap();
        update.set_state(TaskState::TaskStarting);
    }
    world.deliver_status_updates();
    assert_eq!(instances_up(&world).len(), 5);
}

#[test]
fn adopted_instance_of_unknown_health_is_kept_while_its_updates_may_be_queued() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    let original = world.cluster.tasks_on_agent("a").remove(0);
    set_reachable(&mut world, &["a"], false);
    run_for(&mut world, 60);
    let task = world.cluster.tasks.get_mut(&original).unwrap();
    task.probes.clear();
    set_reachable(&mut world, &["a"], true);
    world.advance(Duration::from_secs(20));
    assert!(tasks(&world).contains(&original));
    world.advance(Duration::from_secs(20));
    assert!(!tasks(&world).contains(&original));
}

#[test]
fn returning_pod_that_fits_no_stored_definition_is_kept() {
    let mut world = cluster();
    world.put_pod("/pod", checked_pod(&["web", "proxy"]), "");
    run_for(&mut world, 6);
    let before = tasks(&world);
    assert_eq!(before.len(), 2);
    set_reachable(&mut world, &AGENTS, false);
    run_for(&mut world, 60);
    for version in 0..2 * world.settings.max_versions {
        world.put_pod("/pod", checked_pod(&[&format!("web{version}")]), "force");
        run_for(&mut world, 1);
    }
    set_reachable(&mut world, &AGENTS, true);
    run_for(&mut world, 10);
    assert!(before.iter().all(|it| tasks(&world).contains(it)));
    assert_eq!(world.scheduler.view().orphans.len(), 1);
}

#[test]
fn container_on_an_unknown_agent_has_not_finished() {
    let mut world = cluster();
    world.put_pod("/pod", checked_pod(&["web", "proxy"]), "");
    run_for(&mut world, 6);
    assert_eq!(instances_up(&world).len(), 2);
    let task = tasks(&world).remove(0);
    world
        .cluster
        .report_task(&task, Some(Reason::Reconciliation));
    let mut reply = world.cluster.pending_updates.pop().unwrap();
    reply.set_state(TaskState::TaskUnknown);
    world.step(SchedulerInput::StatusUpdate(reply.into()));
    assert!(instances_up(&world).is_empty());
}

#[test]
fn overall_health_in_a_reply_counts_for_its_container() {
    let mut world = cluster();
    world.put_pod("/pod", checked_pod(&["web", "proxy"]), "");
    world.advance(Duration::from_secs(1));
    world.send_offers();
    for task in tasks(&world) {
        world
            .cluster
            .set_task_state(&task, TaskState::TaskRunning, "");
    }
    for task in tasks(&world) {
        world.deliver_status_updates();
        assert!(instances_up(&world).is_empty());
        world
            .cluster
            .report_task(&task, Some(Reason::Reconciliation));
        world.cluster.pending_updates.last_mut().unwrap().healthy = Some(true);
    }
    world.deliver_status_updates();
    assert_eq!(instances_up(&world).len(), 2);
}

#[test]
fn returning_task_of_a_deleted_service_is_killed() {
    for is_restored in [false, true] {
        let mut world = cluster();
        world.is_restored = is_restored;
        deploy(&mut world, "/web", web());
        set_reachable(&mut world, &AGENTS, false);
        world.send_command(RequestedChange::DeleteApp(PathId::new("/web")), "force");
        run_for(&mut world, 60);
        set_reachable(&mut world, &AGENTS, true);
        run_for(&mut world, 1);
        assert!(world.cluster.tasks.is_empty());
    }
}

#[test]
fn unknown_task_is_left_alone_until_a_master_describes_it() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    let before = tasks(&world);
    set_reachable(&mut world, &AGENTS, false);
    run_for(&mut world, 60);
    world.describes_tasks = false;
    set_reachable(&mut world, &AGENTS, true);
    run_for(&mut world, 20);
    assert_eq!(tasks(&world).len(), 6, "replacements do not wait for long");
    world.describes_tasks = true;
    run_for(&mut world, 10);
    assert_eq!(tasks(&world), before);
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
fn single_instance_waits_until_its_task_is_gone() {
    let changes = [json!({}), json!({"cmd": "next"}), json!({"instances": 0})];
    for app in single_instance_apps() {
        for change in &changes {
            let mut world = cluster();
            deploy(&mut world, "/solo", app.clone());
            let (before, agent) = (tasks(&world), agent_of_first_task(&world));
            set_reachable(&mut world, &[&agent], false);
            deploy(&mut world, "/solo", change.clone());
            world.put_app("/solo", json!({"instances": 1}), "force");
            world.fail_over();
            run_for(&mut world, 60);
            assert_eq!(tasks(&world), before, "{app} after {change}");
            let alert = summary(&world)["apps"][0]["alert"]["text"].to_string();
            assert!(
                alert.contains(&format!("`tepui agent gone {agent}`")),
                "{alert}"
            );

            world.cluster.remove_task(&before[0]);
            world.cluster.report_task(&before[0], None);
            run_for(&mut world, 10);
            assert_eq!(instances_up(&world).len(), 1, "{app} after {change}");
        }
    }
}

#[test]
fn single_instance_is_stopped_before_its_upgrade_starts() {
    for app in single_instance_apps() {
        let mut world = cluster();
        deploy(&mut world, "/solo", app);
        world.advance(Duration::from_secs(10));
        world.put_app("/solo", json!({"cmd": "next"}), "");
        world.send_offers();
        assert_eq!((world.cluster.tasks.len(), tasks(&world).len()), (1, 0));
    }
}

#[test]
fn deletion_does_not_wait_for_an_unreachable_single_instance() {
    let mut world = cluster();
    deploy(&mut world, "/solo", single_instance_apps()[0].clone());
    set_reachable(&mut world, &AGENTS, false);
    deploy(&mut world, "/solo", json!({"instances": 0}));
    world.send_command(RequestedChange::DeleteApp(PathId::new("/solo")), "force");
    assert!(world.scheduler.view().state.deployments.is_empty());
}

#[test]
fn dead_host_loses_only_interchangeable_instances_before_the_ping_timeout() {
    let mut world = cluster();
    deploy(&mut world, "/only", json!({}));
    let agent = agent_of_first_task(&world);
    deploy(&mut world, "/web", web());
    let mut explicit = web();
    explicit["unreachableStrategy"] =
        json!({"inactiveAfterSeconds": 0, "expungeAfterSeconds": 600});
    deploy(&mut world, "/explicit", explicit);
    run_for(&mut world, 6);
    assert_eq!(tasks(&world).len(), 7);

    set_silent(&mut world, &agent, true);
    report(&mut world, &[&agent], &[], false);
    run_for(&mut world, 6);
    assert_eq!(tasks(&world).len(), 8);
    report(&mut world, &[&agent], &[&agent], false);
    run_for(&mut world, 6);
    assert_eq!(tasks(&world).len(), 10);
    assert!(instances_up(&world).values().all(|it| it.0 != agent));
}

#[test]
fn replacement_outlasts_elections_and_goes_when_the_host_returns() {
    // With the longer outage, the original has been expunged.
    for seconds in [6, 60] {
        let mut world = cluster();
        deploy(&mut world, "/web", web());
        let before = tasks(&world);
        set_silent(&mut world, "a", true);
        report(&mut world, &["a"], &[], false);
        run_for(&mut world, seconds);
        let replaced = instances_up(&world);
        // Neither a new master nor a new scheduler knows yet that the host is down.
        report(&mut world, &[], &[], false);
        run_for(&mut world, 3);
        world.fail_over();
        run_for(&mut world, 3);
        assert_eq!((tasks(&world).len(), instances_up(&world)), (4, replaced));

        set_silent(&mut world, "a", false);
        run_for(&mut world, 4);
        assert_eq!(tasks(&world), before);
    }
}

#[test]
fn suspected_partition_slows_replacement_down() {
    let mut world = cluster();
    deploy(&mut world, "/web", web());
    add_agent(&mut world, "spare");
    report(&mut world, &[], &[], true);
    set_reachable(&mut world, &AGENTS, false);
    run_for(&mut world, 10);
    world.fail_over();
    report(&mut world, &[], &[], true);
    run_for(&mut world, 40);
    assert_eq!(instances_up(&world).len(), 0);
    run_for(&mut world, 30);
    assert_eq!(instances_up(&world).len(), 1);
    report(&mut world, &[], &[], false);
    run_for(&mut world, 6);
    assert_eq!(instances_up(&world).len(), 3);
}

#[test]
fn freed_ports_are_reused_last() {
    let mut world = cluster();
    world.cluster.agents.retain(|name, _| name == "a");
    deploy(&mut world, "/web", json!({}));
    let mut ports = Vec::new();
    for _ in 0..20 {
        ports.extend(instances_up(&world).into_values().flat_map(|it| it.1));
        world.send_command(RequestedChange::RestartApp(PathId::new("/web")), "");
        run_for(&mut world, 6);
    }
    let (first_round, second_round) = ports.split_at(10);
    assert_eq!(first_round, second_round);
    let mut distinct = first_round.to_vec();
    distinct.sort_unstable();
    assert_eq!(distinct, Vec::from_iter(31000..=31009));
}

#[test]
fn daemon_upgrade_passes_over_a_deactivated_agent() {
    let mut world = cluster();
    deploy(&mut world, "/log", json!({"daemon": true}));
    let before = tasks(&world);
    world.cluster.agents.get_mut("b").unwrap().is_draining = true;
    deploy(&mut world, "/log", json!({"daemon": true, "cmd": "new"}));
    run_for(&mut world, 40);
    assert!(world.scheduler.view().state.deployments.is_empty());
    let after = instances_up(&world);
    assert_eq!(after.len(), 2);
    assert!(after.keys().all(|it| !before.contains(it)));
}

#[test]
fn daemon_upgrade_waits_for_a_replacement_that_does_not_fit() {
    let mut world = cluster();
    deploy(&mut world, "/log", json!({"daemon": true}));
    deploy(&mut world, "/log", json!({"daemon": true, "cpus": 100}));
    run_for(&mut world, 60);
    assert_eq!(instances_up(&world).len(), 2);
}

#[test]
fn launch_does_not_time_out_while_the_scheduler_is_disconnected() {
    let mut world = cluster();
    world.put_app("/web", json!({"cmd": "serve", "cpus": 0.1, "mem": 16}), "");
    world.advance(Duration::from_secs(1));
    world.send_offers();
    let launched = tasks(&world);
    assert_eq!(launched.len(), 1);
    world.step(SchedulerInput::Disconnected);
    world.advance(Duration::from_secs(3600));
    world.subscribe();
    run_for(&mut world, 60);
    assert_eq!(Vec::from_iter(instances_up(&world).into_keys()), launched);
}

#[test]
fn pod_outlives_a_container_that_finished_unnoticed() {
    let mut world = cluster();
    let container = |name| json!({"name": name, "exec": {"command": {"shell": "run"}}, "resources": {"cpus": 0.1, "mem": 16}});
    world.put_pod(
        "/pod",
        json!({"containers": [container("init"), container("main")]}),
        "",
    );
    run_for(&mut world, 6);
    let before = tasks(&world);
    world.cluster.tasks.remove(&before[0]);
    world.subscribe();
    run_for(&mut world, 10);
    assert_eq!(
        Vec::from_iter(instances_up(&world).into_keys()),
        before[1..]
    );
}

#[test]
fn stopped_instance_gives_up_its_volume_only_if_its_agent_is_gone() {
    for (state, expected) in [
        (TaskState::TaskUnreachable, 0),
        (TaskState::TaskGoneByOperator, 1),
    ] {
        let world = &mut cluster();
        deploy(world, "/dev/db", database());
        run_for(world, 6);
        let agent = agent_of_first_task(world);
        deploy(world, "/dev/db", json!({"instances": 0}));
        set_reachable(world, &[&agent], false);
        world.advance(world.settings.reconcile_interval);
        let reply = world.cluster.pending_updates.last_mut();
        reply.expect("a query about the agent").set_state(state);
        deploy(world, "/dev/db", json!({"instances": 1}));
        run_for(world, 10);
        assert_eq!(instances_up(world).len(), expected);
    }
}
