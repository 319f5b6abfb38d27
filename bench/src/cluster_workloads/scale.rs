//! `scale`: time and memory that a master's state needs for up to millions of agents and tasks, in
//! one process.

use crate::harness::{
    measurement::{Measurement, time_call},
    memory,
    parameters::number,
    result::MetricUnit,
    workload::Workload,
};
use crate::large_state;
use anyhow::Result;
use tepui_master_machine::{Machine, MachineConfig};
use tepui_model::time::{Instant, WallTime};
use tepui_state::ClusterState;

const AGENT_APPLY_TIME: &str = "an agent is applied";
const AGENT_BYTES: &str = "memory of an agent";
const TASK_APPLY_TIME: &str = "a task is applied";
const TASK_BYTES: &str = "memory of a task";
const STATE_HASH_TIME: &str = "hash of all rows";
const RECOVERY_TIME: &str = "birth of a leader's machine";
const RECOVERY_BYTES: &str = "memory that the machine adds";

/// Records per sample. Timing single calls would mostly measure the timer.
const BATCH_SIZE: u64 = 1_000;
const FRAMEWORKS: u64 = 10;

pub(super) static WORKLOAD: Workload = Workload {
    name: "scale",
    description: "applies agents and running tasks to one copy of the state, then recovers a leader's \
         state machine from it; measures time and memory of each step, in one process without \
         sockets",
    parameters: &[
        number("agents", 100_000, 1, 2_000_000, "agents"),
        number("tasks_per_agent", 1, 0, 100, "running tasks per agent"),
    ],
    size: Some("agents"),
    sizes: &[10_000, 100_000],
    repeats: 1,
    goals: &[],
    estimate_memory: |values| {
        let agents = values.number("agents");
        agents * 6_000 + agents * values.number("tasks_per_agent") * 4_000
    },
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, tasks_per_agent) = (measure.number("agents"), measure.number("tasks_per_agent"));
    let mut state = ClusterState::new();
    for index in 0..FRAMEWORKS {
        large_state::apply(&mut state, large_state::put_framework_op(index as usize))?;
    }
    let id = |index: u64| format!("8d2f4a0e-5c1b-4f0a-9d53-0e2b7c9a1f64-S{index}");
    let mut live = memory::thread_counts().live_bytes;
    let mut record_memory = |measure: &mut Measurement, name: &str, count: u64| {
        let now = memory::thread_counts().live_bytes;
        measure.record_sample(
            name,
            MetricUnit::Bytes,
            (now - live) as f64 / count.max(1) as f64,
        );
        live = now;
    };
    measure.begin_phase("agents", agents.div_ceil(BATCH_SIZE));
    for first in (0..agents).step_by(BATCH_SIZE as usize) {
        let batch = first..agents.min(first + BATCH_SIZE);
        let count = batch.end - batch.start;
        let operations: Result<Vec<_>> = batch
            .map(|index| large_state::put_agent_op(&id(index), index as usize))
            .collect();
        let operations = operations?;
        let (cost, applied) = time_call(|| {
            let mut remaining = operations.into_iter();
            remaining.try_for_each(|it| large_state::apply(&mut state, it))
        });
        applied?;
        state.take_dirty();
        measure.record_per_call(AGENT_APPLY_TIME, cost, count);
        if !measure.finish_step() {
            return Ok(());
        }
    }
    record_memory(measure, AGENT_BYTES, agents);
    measure.begin_phase("tasks", (agents * tasks_per_agent).div_ceil(BATCH_SIZE));
    for first in (0..agents * tasks_per_agent).step_by(BATCH_SIZE as usize) {
        let batch = first..(agents * tasks_per_agent).min(first + BATCH_SIZE);
        let count = batch.end - batch.start;
        let operations: Result<Vec<_>> = batch
            .map(|index| large_state::launch_task_op(&id(index / tasks_per_agent), index as usize))
            .collect();
        let operations = operations?;
        let (cost, applied) = time_call(|| {
            let mut remaining = operations.into_iter();
            remaining.try_for_each(|it| large_state::apply(&mut state, it))
        });
        applied?;
        state.take_dirty();
        measure.record_per_call(TASK_APPLY_TIME, cost, count);
        if !measure.finish_step() {
            return Ok(());
        }
    }
    if tasks_per_agent > 0 {
        record_memory(measure, TASK_BYTES, agents * tasks_per_agent);
    }
    let (cost, _) = time_call(|| state.hash());
    measure.record_per_call(STATE_HASH_TIME, cost, 1);
    let config = MachineConfig {
        cluster_id: "cluster".into(),
        ..MachineConfig::default()
    };
    let copy = state.clone();
    let (cost, machine) = time_call(|| {
        Machine::recover(
            copy,
            2,
            Instant(0),
            WallTime(0.0),
            measure.seed,
            "m2",
            config,
        )
    });
    measure.record_per_call(RECOVERY_TIME, cost, 1);
    measure.record_sample(
        RECOVERY_BYTES,
        MetricUnit::Bytes,
        cost.memory.live_bytes as f64,
    );
    drop(machine);
    Ok(())
}
