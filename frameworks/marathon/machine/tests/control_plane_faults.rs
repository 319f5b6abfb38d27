//! Partitions and dead hosts stop no instance that still serves, and double none that must run alone.

use crate::support::{self, SchedulerHarness};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};
use tepui_framework_machine::{Scheduler, SchedulerInput};
use tepui_marathon_machine::{
    PathId,
    api::ui_stream,
    command::{AgentFailures, RequestedChange},
};
use tepui_model::wire::{TaskState, task_status::Reason};

pub const AGENTS: [&str; 3] = ["a", "b", "c"];

pub fn cluster() -> SchedulerHarness {
    let mut world = SchedulerHarness::new(support::settings());
    for agent in AGENTS {
        add_agent(&mut world, agent);
    }
    world.subscribe();
    world
}

pub fn add_agent(world: &mut SchedulerHarness, name: &str) {
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31009]";
    world.cluster.add_agent(name, resources, "rack:r1");
}

pub fn deploy(world: &mut SchedulerHarness, id: &str, fields: Value) {
    let mut body = json!({"cmd": "serve", "cpus": 0.1, "mem": 16});
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    world.put_app(id, body, "force");
    run_for(world, 1);
}

/// Three instances with a health check, one on each agent.
pub fn web() -> Value {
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

pub fn database() -> Value {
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

pub fn run_for(world: &mut SchedulerHarness, seconds: u32) {
    for _ in 0..seconds {
        world.deliver_status_updates();
        world.run_until_idle();
        world.advance(Duration::from_millis(900));
    }
}

/// Returns the IDs of the tasks that are not being killed, whether or not they are reachable.
pub fn tasks(world: &SchedulerHarness) -> Vec<String> {
    let live = world.cluster.tasks.iter().filter(|(_, it)| !it.is_killed);
    live.map(|(id, _)| id.clone()).collect()
}

/// Returns the agent and host ports of each task of an instance that is up.
pub fn instances_up(world: &SchedulerHarness) -> BTreeMap<String, (String, Vec<u16>)> {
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

pub fn set_silent(world: &mut SchedulerHarness, agent: &str, is_silent: bool) {
    // A silent agent gets no offers either.
    world.cluster.agents.get_mut(agent).unwrap().is_draining = is_silent;
    if is_silent {
        world.silent_agents.insert(agent.to_owned());
    } else {
        world.silent_agents.remove(agent);
    };
}

pub fn report(world: &mut SchedulerHarness, down: &[&str], timed_out: &[&str], is_partition: bool) {
    let failures = AgentFailures {
        down: down.iter().map(|it| it.to_string()).collect(),
        timed_out: timed_out.iter().map(|it| it.to_string()).collect(),
        is_partition_suspected: is_partition,
    };
    world.send_command(RequestedChange::ReportAgentFailures(failures), "");
}

pub fn summary(world: &SchedulerHarness) -> Value {
    let snapshot = ui_stream::full_snapshot(&world.scheduler.view(), world.now.wall, false);
    serde_json::from_slice(&snapshot).unwrap()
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
fn dropped_container_of_a_starting_pod_has_finished_only_after_a_restore() {
    for (is_from_backup, expected_tasks) in [(true, 1), (false, 0)] {
        let mut world = cluster();
        world.put_pod("/pod", checked_pod(&["init", "main"]), "");
        world.advance(Duration::from_secs(1));
        world.send_offers();
        let init = tasks(&world).remove(0);
        world
            .cluster
            .report_task(&init, Some(Reason::Reconciliation));
        let mut update = world.cluster.pending_updates.pop().unwrap();
        world.cluster.pending_updates.clear();
        world.cluster.tasks.remove(&init);
        update.set_state(TaskState::TaskDropped);
        update.executor_id = Some(Default::default());
        if is_from_backup {
            tepui_workload::services::reconciliation::mark_from_backup(&mut update);
        }
        world.step(SchedulerInput::StatusUpdate(update.into()));
        assert_eq!(tasks(&world).len(), expected_tasks);
    }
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

#[test]
fn launch_times_out_although_the_clock_was_ahead_when_it_began() {
    let mut world = cluster();
    let true_time = world.now.wall;
    world.now.wall = true_time.after(Duration::from_secs(86_400));
    world.put_app("/web", json!({"cmd": "serve", "cpus": 0.1, "mem": 16}), "");
    world.advance(Duration::from_secs(1));
    world.send_offers();
    world.now.wall = true_time;
    world.fail_over();
    let is_killed = |world: &SchedulerHarness| {
        Vec::from_iter(world.cluster.tasks.values().map(|task| task.is_killed))
    };
    world.advance(Duration::from_secs(1));
    assert_eq!(is_killed(&world), [false]);
    world.advance(2 * world.settings.launch_timeouts.0);
    assert_eq!(is_killed(&world), [true]);
}

#[test]
fn release_of_a_reservation_outlasts_a_clock_that_jumps_ahead() {
    let world = &mut cluster();
    let unreserved = world.cluster.agents["a"].free.clone();
    deploy(world, "/dev/db", database());
    run_for(world, 6);
    let agent = agent_of_first_task(world);
    set_reachable(world, &[&agent], false);
    world.send_command(RequestedChange::DeleteApp(PathId::new("/dev/db")), "force");
    run_for(world, 60);

    // The agent's first offer lacks the reservation, which its task still uses.
    world.now.wall = world.now.wall.after(Duration::from_secs(7200));
    world.cluster.agents.get_mut(&agent).unwrap().is_reachable = true;
    assert!(world.send_offers());
    set_reachable(world, &[&agent], true);
    run_for(world, 60);
    assert!(world.cluster.agents[&agent].free.is_equivalent(&unreserved));
}
