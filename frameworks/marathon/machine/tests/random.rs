//! Randomized test of the scheduler. For any sequence of events, its indexes agree between steps,
//! it never takes an app below the minimum or above the maximum of its upgrade strategy, and it
//! finally converges to the desired state.

use crate::support::{self, CrashPoint, SchedulerHarness};
use serde_json::{Value, json};
use std::{collections::BTreeSet, env, panic, time::Duration};
use tepui_framework_machine::{Scheduler, SchedulerInput};
use tepui_marathon_machine::{
    PathId, Settings, command::RequestedChange, instance::Goal, scheduler::upgrade_invariants,
    state::SchedulerView,
};
use tepui_model::{Resources, hash, wire::TaskState};

const APPS: [&str; 5] = ["/web", "/shop/front", "/shop/back", "/dev/db", "/log"];
const PODS: [&str; 2] = ["/shop/pod", "/dev/pod"];
const AGENTS: [&str; 3] = ["a", "b", "c"];

struct SeededRng(u64, u64);

impl SeededRng {
    /// Returns a random number less than `limit`.
    fn below(&mut self, limit: usize) -> usize {
        self.1 += 1;
        let number = hash::bytes(self.0, &self.1.to_le_bytes());
        usize::try_from(number >> 8).expect("56 bits fit in usize") % limit
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.below(items.len())].clone())
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

#[test]
fn random_operations_keep_invariants_and_converge() {
    let env_number = |name| env::var(name).ok().and_then(|it| it.parse::<u64>().ok());
    let (first, count) = (
        env_number("SEED").unwrap_or(1),
        env_number("SEEDS").unwrap_or(20),
    );
    for seed in first..first + count {
        let run = panic::catch_unwind(|| run(seed, 150, count == 1));
        assert!(
            run.is_ok(),
            "rerun with SEED={seed} SEEDS=1 to see the last steps"
        );
    }
}

fn run(seed: u64, steps: usize, show_steps: bool) {
    let mut rng = SeededRng(seed, 0);
    let mut world = SchedulerHarness::new(Settings {
        min_ready: Duration::from_secs(seed % 2 * 3),
        drain_timeout: Duration::from_secs(u64::from(seed.is_multiple_of(3))),
        ..support::settings()
    });
    world.step_log.is_enabled = show_steps;
    world.step_check = Some(upgrade_invariants::check);
    for agent in AGENTS {
        let resources = "cpus:40;mem:40960;disk:40960;ports:[31000-31199]";
        world
            .cluster
            .add_agent(agent, resources, &format!("rack:{agent}"));
    }
    world.subscribe();
    for _ in 0..steps {
        if rng.one_in(15) {
            let crash = rng.pick(&[CrashPoint::BeforeStoring, CrashPoint::BeforeSending]);
            world.crash = crash;
        }
        random_action(&mut world, &mut rng);
    }
    assert_converges(&mut world);
}

/// Performs one random client request or cluster event.
fn random_action(world: &mut SchedulerHarness, rng: &mut SeededRng) {
    let view = world.scheduler.view();
    match rng.below(28) {
        0..=3 => {
            let id = rng.pick(&APPS).expect("list is not empty");
            let options = rng.pick(&["", "force", "queue", ""]).expect("options");
            world.put_app(id, random_definition(id, rng), options);
        }
        4 => {
            let id = PathId::new(rng.pick(&APPS).expect("list is not empty"));
            let change = rng.pick(&[
                RequestedChange::RestartApp(id.clone()),
                RequestedChange::DeleteApp(id),
            ]);
            world.send_command(change.expect("list is not empty"), "force");
        }
        5 => {
            let instances = view.state.instances.values().flat_map(|it| it.values());
            let ids: Vec<_> = instances.map(|it| it.id.clone()).collect();
            if let Some(id) = rng.pick(&ids) {
                let change = RequestedChange::Kill {
                    instances: vec![id],
                    scale: rng.one_in(3),
                    wipe: rng.one_in(4),
                };
                world.send_command(change, "");
            }
        }
        6 => {
            let ids: Vec<_> = view.state.deployments.keys().copied().collect();
            if let Some(id) = rng.pick(&ids) {
                world.send_command(
                    RequestedChange::CancelDeployment(id),
                    if rng.one_in(2) { "force" } else { "" },
                );
            }
        }
        7..=9 => drop(world.send_offers()),
        22 | 23 => {
            let id = rng.pick(&PODS).expect("list is not empty");
            let options = rng.pick(&["", "force", "queue", ""]).expect("options");
            world.put_pod(id, random_pod(id, rng), options);
        }
        24 => {
            let id = PathId::new(rng.pick(&PODS).expect("list is not empty"));
            let change = if rng.one_in(2) {
                RequestedChange::RestartPod(id)
            } else {
                RequestedChange::DeletePod(id)
            };
            world.send_command(change, "force");
        }
        10..=15 | 25..=27 => random_task_transition(world, rng),
        16 => {
            let agent = rng.pick(&AGENTS).expect("list is not empty");
            let is_reached = &mut world
                .cluster
                .agents
                .get_mut(agent)
                .expect("agent exists")
                .is_reachable;
            *is_reached = !*is_reached;
            for task in world.cluster.tasks_on_agent(agent) {
                world.cluster.report_task(&task, None);
            }
            world.deliver_status_updates();
        }
        17 => {
            world.step(SchedulerInput::Disconnected);
            world.subscribe();
        }
        18 => drop(world.pass_checks()),
        19 => {
            let starts_in = rng.pick(&[None, Some(300), Some(620)]).flatten();
            let agent = rng.pick(&AGENTS).expect("list is not empty");
            world.announce_departure(agent, starts_in.map(Duration::from_secs));
        }
        20 => world.cancel_departure(rng.pick(&AGENTS).expect("list is not empty")),
        _ => world.advance(Duration::from_millis(rng.below(40_000) as u64)),
    }
}

fn random_definition(id: &str, rng: &mut SeededRng) -> Value {
    let capacities = [(1.0, 1.0), (0.5, 0.0), (0.0, 0.0), (1.0, 0.0), (0.3, 0.4)];
    let (minimum, maximum) = rng.pick(&capacities).expect("list is not empty");
    let mut body = json!({
        "cmd": "sleep 1000", "cpus": 0.1, "mem": 16,
        "instances": rng.below(5),
        "env": {"A": rng.below(3).to_string()},
        "backoffSeconds": 1, "maxLaunchDelaySeconds": 3,
        "upgradeStrategy": {"minimumHealthCapacity": minimum, "maximumOverCapacity": maximum},
    });
    match id {
        "/dev/db" => {
            let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
            body["container"] = json!({"type": "MESOS", "volumes": [volume]});
            body["role"] = json!("dev");
            body["acceptedResourceRoles"] = json!(["*"]);
            body["upgradeStrategy"] =
                json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0});
        }
        "/log" => body["daemon"] = json!(true),
        "/shop/front" => {
            let check = json!({"protocol": "HTTP", "maxConsecutiveFailures": 2});
            body["healthChecks"] = json!([check]);
        }
        "/shop/back" => body["constraints"] = json!([["rack", "GROUP_BY", "3"]]),
        _ => {}
    }
    body
}

fn random_pod(id: &str, rng: &mut SeededRng) -> Value {
    let container = |name: &str| {
        json!({
            "name": name, "exec": {"command": {"shell": "sleep 1000"}},
            "resources": {"cpus": 0.1, "mem": 16}, "endpoints": [{"name": name, "hostPort": 0}],
        })
    };
    let names = &["web", "sidecar", "init"][..=rng.below(3)];
    let mut body = json!({
        "containers": Value::from_iter(names.iter().map(|it| container(it))),
        "scaling": {"kind": "fixed", "instances": rng.below(4)},
        "environment": {"A": rng.below(3).to_string()},
        "scheduling": {"backoff": {"maxLaunchDelay": 3}},
    });
    body["containers"][0]["healthCheck"] = json!({"tcp": {"endpoint": "web"}});
    if id == "/dev/pod" {
        // The resources of a resident pod cannot change.
        body["containers"] = json!([container("web"), container("sidecar")]);
        body["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "data"}]);
        body["volumes"] = json!([{"name": "data", "persistent": {"size": 10}}]);
        body["role"] = json!("dev");
        body["scheduling"]["upgrade"] =
            json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0});
        body["scheduling"]["unreachableStrategy"] = json!("disabled");
    }
    body
}

/// Changes the state of a random task.
fn random_task_transition(world: &mut SchedulerHarness, rng: &mut SeededRng) {
    let tasks: Vec<String> = world.cluster.tasks.keys().cloned().collect();
    let Some(task) = rng.pick(&tasks).filter(|it| world.is_reachable(it)) else {
        return;
    };
    let state = if world.cluster.tasks[&task].is_killed {
        TaskState::TaskKilled
    } else {
        match rng.below(8) {
            0 => TaskState::TaskStarting,
            1 => TaskState::TaskFailed,
            2 => TaskState::TaskFinished,
            3 => TaskState::TaskLost,
            _ => TaskState::TaskRunning,
        }
    };
    world.cluster.set_task_state(&task, state, "");
    // An update may be lost in a leader change; the next leader reconciles.
    if !rng.one_in(20) {
        world.deliver_status_updates();
    }
}

/// Stops injecting faults, then asserts that every deployment ends and that exactly the desired
/// instances run.
fn assert_converges(world: &mut SchedulerHarness) {
    (world.crash, world.step_check) = (None, None);
    for agent in AGENTS {
        world
            .cluster
            .agents
            .get_mut(agent)
            .expect("agent exists")
            .is_reachable = true;
        world.cancel_departure(agent);
    }
    // Subscribing reconciles the changes that the scheduler missed.
    world.subscribe();
    let (mut rounds, mut idle_rounds) = (0, 0);
    while idle_rounds < 10 && rounds < 100 {
        world.output.writes.clear();
        world.deliver_status_updates();
        world.run_until_idle();
        world.advance(Duration::from_secs(10));
        idle_rounds = if world.output.writes.is_empty() {
            idle_rounds + 1
        } else {
            0
        };
        rounds += 1;
    }
    let view = world.scheduler.view();
    assert!(
        view.state.deployments.is_empty(),
        "unfinished deployments: {:?}",
        view.state.deployments
    );
    assert!(
        view.queue.is_empty(),
        "launch queue is not empty: {:?}",
        view.queue
    );
    let mut tasks = BTreeSet::new();
    for app in view.state.apps.values() {
        let instances = view.state.instances.get(&app.id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let up: Vec<_> = instances
            .filter(|it| it.goal == Goal::Running && it.is_up())
            .collect();
        let expected = if app.daemon && app.instances > 0 {
            AGENTS.len()
        } else {
            app.instances as usize
        };
        assert_eq!(up.len(), expected, "app {}: {up:#?}", app.id);
        tasks.extend(up.iter().flat_map(|it| it.live_task_ids()));
    }
    let running: BTreeSet<String> = world.cluster.tasks.keys().cloned().collect();
    assert_eq!(
        running, tasks,
        "running tasks differ from the tasks of instances that are up"
    );
    check_reservations(world, &view);
    check_recovery(world, &view);
}

/// Asserts that the agents hold reservations for exactly the instances that have one.
fn check_reservations(world: &SchedulerHarness, view: &SchedulerView) {
    let instances = view.state.instances.values().flat_map(|it| it.values());
    let reserved = instances.filter(|it| it.reservation.is_some());
    let known: BTreeSet<String> = reserved.map(|it| it.id.to_string()).collect();
    let used = world.cluster.tasks.values().map(|it| &it.resources);
    let all = world.cluster.agents.values().map(|it| &it.free).chain(used);
    let reserved_on_agents = all.flat_map(Resources::iter).filter_map(|it| {
        let labels = it.reservations.last()?.labels.as_ref()?;
        let mut labels = labels.iter().filter(|(key, _)| *key == "instance_id");
        labels.find_map(|(_, value)| value).map(str::to_owned)
    });
    assert_eq!(
        reserved_on_agents.collect::<BTreeSet<String>>(),
        known,
        "reservations on agents differ from those of instances"
    );
}

/// Asserts that a new leader recovers the same state from the stored records.
fn check_recovery(world: &mut SchedulerHarness, view: &SchedulerView) {
    world.fail_over();
    world.deliver_status_updates();
    let recovered = world.scheduler.view();
    assert_eq!(recovered.state.apps, view.state.apps);
    assert_eq!(recovered.state.groups, view.state.groups);
    assert_eq!(recovered.state.version, view.state.version);
    assert_eq!(recovered.state.history.changes, view.state.history.changes);
    assert_eq!(recovered.state.history.apps, view.state.history.apps);
    let tasks = |view: &SchedulerView| -> BTreeSet<String> {
        let all = || view.state.instances.values().flat_map(|it| it.values());
        let live = all().flat_map(|it| it.live_task_ids());
        all().map(|it| it.task_id()).chain(live).collect()
    };
    assert_eq!(tasks(&recovered), tasks(view));
}
