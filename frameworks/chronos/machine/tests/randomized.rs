//! Whatever masters, leaders, agents and clocks do: each due time has one run or one entry, no run has two
//! tasks at a time, and a child runs once in each workflow run.

mod support;

use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use support::{Crash, START, World};
use tepui_chronos_machine::runs::{Cause, RunId};
use tepui_driver_machine::{Scheduler, Timestamp};
use tepui_model::{hash, wire::TaskState};

/// Of the schedule of `a`.
const PERIOD: Duration = Duration::from_secs(600);

struct Chance(u64, u64);

impl Chance {
    fn below(&mut self, limit: u64) -> u64 {
        self.1 += 1;
        hash::bytes(self.0, &self.1.to_le_bytes()) % limit
    }
}

fn world() -> World {
    let mut world = World::new();
    world.settings.kept_runs = 10_000;
    world.succeed();
    for agent in ["two", "three"] {
        world.cluster.add(agent, "cpus:1;mem:1024;disk:1024", "");
    }
    let schedule = format!("R/{START}/PT10M");
    world.post(json!({ "name": "a", "command": "true", "schedule": schedule }));
    for (name, parents) in [("b", vec!["a"]), ("c", vec!["a"]), ("d", vec!["b", "c"])] {
        world.post(
            json!({ "name": name, "command": "true", "parents": parents, "softError": true }),
        );
    }
    world
}

/// Something happens.
fn disturb(world: &mut World, chance: &mut Chance) {
    let (agent, tasks) = (
        ["one", "two", "three"][chance.below(3) as usize],
        world.tasks(),
    );
    match chance.below(12) {
        0 => {
            let crash = [Crash::BeforeStoring, Crash::BeforeSpeaking][chance.below(2) as usize];
            world.crash = Some((chance.below(4) as u32, crash));
        }
        1 => {
            // Somebody sets the clock.
            let by = chance.below(7_200_000) as i64 - 3_600_000;
            world.now.wall = Timestamp(world.now.wall.0 + by);
        }
        2 => {
            let agent = world.cluster.agents.get_mut(agent).expect("an agent");
            agent.is_reached = !agent.is_reached;
            tasks.iter().for_each(|it| world.cluster.tell_of(it, None));
            world.deliver();
        }
        3 => world.subscribe(),
        4 => {
            // Read, and sent back as it is.
            let job = world.get("job/a");
            world.crash = None;
            world.post(job);
        }
        5..=7 if !tasks.is_empty() => {
            let task = &tasks[chance.below(tasks.len() as u64) as usize];
            let agent = &world.cluster.tasks[task].info.agent_id.value;
            if world.cluster.agents[agent].is_reached {
                let ends = [TaskState::TaskFinished, TaskState::TaskFailed];
                world.set(task, ends[chance.below(2) as usize]);
            }
        }
        8 | 9 => world.run(),
        _ => world.advance(Duration::from_secs(chance.below(900))),
    }
}

/// Tasks that were told to end do; so does everything else when `all` do.
fn end_tasks(world: &mut World, all: bool) {
    for id in world.tasks() {
        let task = &world.cluster.tasks[&id];
        let (is_killed, agent) = (task.is_killed, &task.info.agent_id.value);
        if !world.cluster.agents[agent].is_reached {
            continue;
        }
        if is_killed {
            world.set(&id, TaskState::TaskKilled);
        } else if all {
            world.set(&id, TaskState::TaskFinished);
        }
    }
}

fn check_tasks(world: &World, seed: u64) {
    let state = world.jobs.view().state;
    let mut tasks: BTreeMap<RunId, u32> = BTreeMap::new();
    for (id, run) in &state.runs {
        for attempt in &run.attempts {
            let task = world.cluster.tasks.get(&attempt.task_id);
            let is_live = task.is_some_and(|it| {
                !it.is_killed && world.cluster.agents[&it.info.agent_id.value].is_reached
            });
            *tasks.entry(id.clone()).or_default() += u32::from(is_live);
        }
    }
    for (run, count) in tasks {
        assert!(count <= 1, "seed {seed}: {run} has {count} tasks");
    }
}

fn check_ends(world: &World, seed: u64) {
    let state = world.jobs.view().state;
    let schedule = state.jobs["a"].schedule().expect("a schedule");
    let next = schedule.due().expect("it never ends");
    let expected = next.since(START).as_millis() / PERIOD.as_millis();
    let mut due = 0;
    let mut flows: BTreeMap<RunId, BTreeMap<String, u32>> = BTreeMap::new();
    for (id, run) in &state.runs {
        assert!(run.is_over(), "seed {seed}: {id} is not over: {run:?}");
        if let Cause::Schedule(it) = run.cause {
            due += u128::from(it.count);
        }
        let flow = flows.entry(run.flow.clone()).or_default();
        *flow.entry(id.job.to_string()).or_default() += 1;
    }
    assert_eq!(
        due, expected,
        "seed {seed}: due times with a run or an entry"
    );
    for (flow, runs) in flows {
        assert!(
            runs.values().all(|it| *it == 1),
            "seed {seed}: {flow}: {runs:?}"
        );
    }
}

#[test]
fn every_due_time_has_its_run_or_its_entry() {
    for seed in 0..60 {
        let (mut world, mut chance) = (world(), Chance(seed, 0));
        for _ in 0..120 {
            disturb(&mut world, &mut chance);
            end_tasks(&mut world, false);
            check_tasks(&world, seed);
        }
        // Then all is well, and comes to rest between two due times.
        world.crash = None;
        let agents = world.cluster.agents.values_mut();
        agents.for_each(|it| it.is_reached = true);
        world.succeed();
        world.deliver();
        for _ in 0..100 {
            world.advance(Duration::from_secs(10));
            world.run();
            end_tasks(&mut world, true);
            let state = world.jobs.view().state;
            let has_time = state.jobs["a"].schedule().and_then(|it| it.due());
            let has_time = has_time.is_some_and(|it| it > world.now.wall);
            if has_time && state.runs.values().all(|it| it.is_over()) {
                break;
            }
        }
        check_ends(&world, seed);
    }
}
