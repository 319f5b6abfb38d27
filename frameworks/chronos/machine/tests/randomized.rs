//! Randomized test with leader crashes, unreachable agents and clock jumps. Checks that each due
//! time has exactly one run or recorded skip, that no run has two tasks at once, and that a child
//! runs once per workflow run.

use crate::support::{ChronosHarness, CrashPoint, START};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tepui_chronos_machine::runs::{RunCause, RunId};
use tepui_framework_machine::{Scheduler, Timestamp};
use tepui_model::{hash, wire::TaskState};

/// The period of job `a`.
const PERIOD: Duration = Duration::from_secs(600);

struct SeededRng(u64, u64);

impl SeededRng {
    fn below(&mut self, limit: u64) -> u64 {
        self.1 += 1;
        hash::bytes(self.0, &self.1.to_le_bytes()) % limit
    }
}

fn diamond_harness() -> ChronosHarness {
    let mut harness = ChronosHarness::new();
    harness.settings.retained_runs = 10_000;
    harness.fail_over();
    for agent in ["two", "three"] {
        harness
            .cluster
            .add_agent(agent, "cpus:1;mem:1024;disk:1024", "");
    }
    let schedule = format!("R/{START}/PT10M");
    harness.post_job(json!({ "name": "a", "command": "true", "schedule": schedule }));
    for (name, parents) in [("b", vec!["a"]), ("c", vec!["a"]), ("d", vec!["b", "c"])] {
        harness.post_job(
            json!({ "name": name, "command": "true", "parents": parents, "softError": true }),
        );
    }
    harness
}

/// Applies one random fault or ordinary event.
fn apply_random_event(harness: &mut ChronosHarness, rng: &mut SeededRng) {
    let (agent, tasks) = (
        ["one", "two", "three"][rng.below(3) as usize],
        harness.tasks(),
    );
    match rng.below(12) {
        0 => {
            let crash =
                [CrashPoint::BeforeStoring, CrashPoint::BeforeSending][rng.below(2) as usize];
            harness.crash = Some((rng.below(4) as u32, crash));
        }
        1 => {
            // Shift the wall clock by up to an hour in either direction.
            let shift_millis = rng.below(7_200_000) as i64 - 3_600_000;
            harness.now.wall = Timestamp(harness.now.wall.0 + shift_millis);
        }
        2 => {
            let agent = harness.cluster.agents.get_mut(agent).expect("an agent");
            agent.is_reachable = !agent.is_reachable;
            tasks
                .iter()
                .for_each(|it| harness.cluster.report_task(it, None));
            harness.deliver_updates();
        }
        3 => harness.subscribe(),
        4 => {
            // Read the job and write it back unchanged.
            let job = harness.get_json("job/a");
            harness.crash = None;
            harness.post_job(job);
        }
        5..=7 if !tasks.is_empty() => {
            let task = &tasks[rng.below(tasks.len() as u64) as usize];
            let agent = &harness.cluster.tasks[task].info.agent_id.value;
            if harness.cluster.agents[agent].is_reachable {
                let ends = [TaskState::TaskFinished, TaskState::TaskFailed];
                harness.set_task_state(task, ends[rng.below(2) as usize]);
            }
        }
        8 | 9 => harness.launch_pending(),
        _ => harness.advance(Duration::from_secs(rng.below(900))),
    }
}

/// Terminates the tasks that were sent a KILL. If `all` is set, also finishes all other tasks on
/// reachable agents.
fn end_tasks(harness: &mut ChronosHarness, all: bool) {
    for id in harness.tasks() {
        let task = &harness.cluster.tasks[&id];
        let (is_killed, agent) = (task.is_killed, &task.info.agent_id.value);
        if !harness.cluster.agents[agent].is_reachable {
            continue;
        }
        if is_killed {
            harness.set_task_state(&id, TaskState::TaskKilled);
        } else if all {
            harness.set_task_state(&id, TaskState::TaskFinished);
        }
    }
}

fn assert_one_live_task_per_run(harness: &ChronosHarness, seed: u64) {
    let state = harness.scheduler.view().state;
    let mut tasks: BTreeMap<RunId, u32> = BTreeMap::new();
    for (id, run) in &state.runs {
        for attempt in &run.attempts {
            let task = harness.cluster.tasks.get(&attempt.task_id);
            let is_live = task.is_some_and(|it| {
                !it.is_killed && harness.cluster.agents[&it.info.agent_id.value].is_reachable
            });
            *tasks.entry(id.clone()).or_default() += u32::from(is_live);
        }
    }
    for (run, count) in tasks {
        assert!(count <= 1, "seed {seed}: {run} has {count} tasks");
    }
}

fn assert_due_times_accounted_for(harness: &ChronosHarness, seed: u64) {
    let state = harness.scheduler.view().state;
    let schedule = state.jobs["a"].schedule().expect("a schedule");
    let next = schedule.next_due().expect("the schedule has no end");
    let expected = next.since(START).as_millis() / PERIOD.as_millis();
    let mut due = 0;
    let mut workflows: BTreeMap<RunId, BTreeMap<String, u32>> = BTreeMap::new();
    for (id, run) in &state.runs {
        assert!(
            run.is_finished(),
            "seed {seed}: {id} has not ended: {run:?}"
        );
        if let RunCause::Schedule(it) = run.cause {
            due += u128::from(it.count);
        }
        let workflow = workflows.entry(run.flow.clone()).or_default();
        *workflow.entry(id.job.to_string()).or_default() += 1;
    }
    assert_eq!(
        due, expected,
        "seed {seed}: due times with a run or a recorded skip"
    );
    for (workflow, runs) in workflows {
        assert!(
            runs.values().all(|it| *it == 1),
            "seed {seed}: {workflow}: {runs:?}"
        );
    }
}

#[test]
fn every_due_time_has_a_run_or_a_recorded_skip() {
    for seed in 0..60 {
        let (mut harness, mut rng) = (diamond_harness(), SeededRng(seed, 0));
        for _ in 0..120 {
            apply_random_event(&mut harness, &mut rng);
            end_tasks(&mut harness, false);
            assert_one_live_task_per_run(&harness, seed);
        }
        // Heal all faults and run until the scheduler is idle between two due times.
        harness.crash = None;
        let agents = harness.cluster.agents.values_mut();
        agents.for_each(|it| it.is_reachable = true);
        harness.fail_over();
        harness.deliver_updates();
        for _ in 0..100 {
            harness.advance(Duration::from_secs(10));
            harness.launch_pending();
            end_tasks(&mut harness, true);
            let state = harness.scheduler.view().state;
            let next_due = state.jobs["a"].schedule().and_then(|it| it.next_due());
            let next_due = next_due.is_some_and(|it| it > harness.now.wall);
            if next_due && state.runs.values().all(|it| it.is_finished()) {
                break;
            }
        }
        assert_due_times_accounted_for(&harness, seed);
    }
}
