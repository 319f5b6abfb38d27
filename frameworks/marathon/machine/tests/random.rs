//! Whatever happens, in whatever order: between two steps all tables agree, nothing falls below the
//! minimum or rises above the maximum by our own act, and in the end everything is as it is wanted.

mod support;

use serde_json::{Value, json};
use std::{collections::BTreeSet, env, panic, time::Duration};
use support::{Crash, World};
use tepui_driver_machine::{Input, Scheduler};
use tepui_marathon_machine::{
    PathId, command::Change, instance::Goal, scheduler::upgrade_invariants, state::View,
};
use tepui_model::{Resources, hash, wire::TaskState};

const APPS: [&str; 5] = ["/web", "/shop/front", "/shop/back", "/dev/db", "/log"];
const AGENTS: [&str; 3] = ["a", "b", "c"];

struct Dice(u64, u64);

impl Dice {
    /// Less than this.
    fn roll(&mut self, sides: usize) -> usize {
        self.1 += 1;
        let number = hash::bytes(self.0, &self.1.to_le_bytes());
        usize::try_from(number >> 8).expect("56 bits") % sides
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        (!all.is_empty()).then(|| all[self.roll(all.len())].clone())
    }

    fn is(&mut self, one_in: usize) -> bool {
        self.roll(one_in) == 0
    }
}

#[test]
fn whatever_happens_it_comes_to_rest() {
    let number = |name| env::var(name).ok().and_then(|it| it.parse::<u64>().ok());
    let (first, count) = (number("SEED").unwrap_or(1), number("SEEDS").unwrap_or(20));
    for seed in first..first + count {
        let run = panic::catch_unwind(|| run(seed, 150, count == 1));
        assert!(run.is_ok(), "SEED={seed} SEEDS=1 shows the last steps");
    }
}

fn run(seed: u64, steps: usize, is_shown: bool) {
    let mut dice = Dice(seed, 0);
    let mut world = World::new(support::settings());
    world.history.is_kept = is_shown;
    world.judge = Some(upgrade_invariants::check);
    for agent in AGENTS {
        let resources = "cpus:40;mem:40960;disk:40960;ports:[31000-31199]";
        world
            .cluster
            .add(agent, resources, &format!("rack:{agent}"));
    }
    world.subscribe();
    for _ in 0..steps {
        if dice.is(15) {
            let crash = dice.pick(&[Crash::BeforeStoring, Crash::BeforeSpeaking]);
            world.crash = crash;
        }
        act(&mut world, &mut dice);
    }
    rest(&mut world);
}

/// Something happens.
fn act(world: &mut World, dice: &mut Dice) {
    let view = world.services.view();
    match dice.roll(20) {
        0..=3 => {
            let id = dice.pick(&APPS).expect("an app");
            let options = dice.pick(&["", "force", "queue", ""]).expect("options");
            world.put(id, definition(id, dice), options);
        }
        4 => {
            let id = PathId::new(dice.pick(&APPS).expect("an app"));
            let change = dice.pick(&[Change::Restart(id.clone()), Change::Delete(id)]);
            world.ask(change.expect("a change"), "force");
        }
        5 => {
            let instances = view.state.instances.values().flat_map(|it| it.values());
            let ids: Vec<_> = instances.map(|it| it.id.clone()).collect();
            if let Some(id) = dice.pick(&ids) {
                let change = Change::Kill {
                    instances: vec![id],
                    scale: dice.is(3),
                    wipe: dice.is(4),
                };
                world.ask(change, "");
            }
        }
        6 => {
            let ids: Vec<_> = view.state.deployments.keys().copied().collect();
            if let Some(id) = dice.pick(&ids) {
                world.ask(Change::Cancel(id), if dice.is(2) { "force" } else { "" });
            }
        }
        7..=9 => drop(world.offer()),
        10..=15 => task(world, dice),
        16 => {
            let agent = dice.pick(&AGENTS).expect("an agent");
            let is_reached = &mut world
                .cluster
                .agents
                .get_mut(agent)
                .expect("an agent")
                .is_reached;
            *is_reached = !*is_reached;
            for task in world.cluster.tasks_of(agent) {
                world.cluster.tell_of(&task, None);
            }
            world.deliver();
        }
        17 => {
            world.step(Input::Disconnected);
            world.subscribe();
        }
        18 => drop(world.pass_checks()),
        _ => world.advance(Duration::from_millis(dice.roll(40_000) as u64)),
    }
}

fn definition(id: &str, dice: &mut Dice) -> Value {
    let capacities = [(1.0, 1.0), (0.5, 0.0), (0.0, 0.0), (1.0, 0.0), (0.3, 0.4)];
    let (minimum, maximum) = dice.pick(&capacities).expect("a strategy");
    let mut body = json!({
        "cmd": "sleep 1000", "cpus": 0.1, "mem": 16,
        "instances": dice.roll(5),
        "env": {"A": dice.roll(3).to_string()},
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

/// Something happens to a task.
fn task(world: &mut World, dice: &mut Dice) {
    let tasks: Vec<String> = world.cluster.tasks.keys().cloned().collect();
    let Some(task) = dice.pick(&tasks).filter(|it| world.is_reached(it)) else {
        return;
    };
    let state = match world.cluster.tasks[&task].is_killed {
        true => TaskState::TaskKilled,
        false => match dice.roll(8) {
            0 => TaskState::TaskStarting,
            1 => TaskState::TaskFailed,
            2 => TaskState::TaskFinished,
            3 => TaskState::TaskLost,
            _ => TaskState::TaskRunning,
        },
    };
    world.cluster.set(&task, state, "");
    // A status may be lost with a leader; the next one asks.
    if !dice.is(20) {
        world.deliver();
    }
}

/// From now on all goes well: every deployment ends, and there is exactly what is wanted.
fn rest(world: &mut World) {
    (world.crash, world.judge) = (None, None);
    for agent in AGENTS {
        world
            .cluster
            .agents
            .get_mut(agent)
            .expect("an agent")
            .is_reached = true;
    }
    // The masters tell what changed while nobody listened.
    world.subscribe();
    let (mut rounds, mut calm) = (0, 0);
    while calm < 10 && rounds < 100 {
        world.output.write.clear();
        world.deliver();
        world.settle();
        world.advance(Duration::from_secs(10));
        calm = if world.output.write.is_empty() {
            calm + 1
        } else {
            0
        };
        rounds += 1;
    }
    let view = world.services.view();
    assert!(
        view.state.deployments.is_empty(),
        "still under way: {:?}",
        view.state.deployments
    );
    assert!(view.queue.is_empty(), "still waiting: {:?}", view.queue);
    let mut tasks = BTreeSet::new();
    for app in view.state.apps.values() {
        let instances = view.state.instances.get(&app.id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let up: Vec<_> = instances
            .filter(|it| it.goal == Goal::Running && it.is_up())
            .collect();
        let wanted = match app.daemon && app.instances > 0 {
            true => AGENTS.len(),
            false => app.instances as usize,
        };
        assert_eq!(up.len(), wanted, "of {}: {up:#?}", app.id);
        tasks.extend(up.iter().map(|it| it.task_id()));
    }
    let running: BTreeSet<String> = world.cluster.tasks.keys().cloned().collect();
    assert_eq!(
        running, tasks,
        "tasks that nobody wants, or that are not there"
    );
    check_reservations(world, &view);
    check_rows(world, &view);
}

/// Agents keep something for those instances alone that there are.
fn check_reservations(world: &World, view: &View) {
    let instances = view.state.instances.values().flat_map(|it| it.values());
    let reserved = instances.filter(|it| it.reservation.is_some());
    let known: BTreeSet<String> = reserved.map(|it| it.id.to_string()).collect();
    let used = world.cluster.tasks.values().map(|it| &it.resources);
    let all = world.cluster.agents.values().map(|it| &it.free).chain(used);
    let kept = all.flat_map(Resources::iter).filter_map(|it| {
        let labels = it.reservations.last()?.labels.as_ref()?;
        let mut labels = labels.iter().filter(|(key, _)| *key == "instance_id");
        labels.find_map(|(_, value)| value).map(str::to_owned)
    });
    assert_eq!(
        kept.collect::<BTreeSet<String>>(),
        known,
        "what is reserved"
    );
}

/// A new leader knows the same.
fn check_rows(world: &mut World, view: &View) {
    world.succeed();
    world.deliver();
    let again = world.services.view();
    assert_eq!(again.state.apps, view.state.apps);
    assert_eq!(again.state.groups, view.state.groups);
    assert_eq!(again.state.version, view.state.version);
    assert_eq!(again.state.history.changes, view.state.history.changes);
    assert_eq!(again.state.history.apps, view.state.history.apps);
    let tasks = |view: &View| -> BTreeSet<String> {
        let instances = view.state.instances.values().flat_map(|it| it.values());
        instances.map(|it| it.task_id()).collect()
    };
    assert_eq!(tasks(&again), tasks(view));
}
