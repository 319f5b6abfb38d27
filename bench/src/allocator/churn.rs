//! `churn`: adds agents to a fully allocated cluster and removes them again.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, FRAMEWORK_BYTES},
    incremental,
};
use crate::harness::{
    measurement::{Measurement, time_call},
    parameters::number,
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;

const ADD: &str = "add";
const REMOVE: &str = "remove";
const REMOVE_ALLOCATED: &str = "remove, given away";
const CYCLE: &str = "cycle after adding";

pub(super) static WORKLOAD: Workload = Workload {
    name: "churn",
    description: "agents join a fully allocated cluster, are allocated, and are removed",
    parameters: &[
        fixture::agents_parameter(10_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(10),
        number("batch", 100, 1, 100_000, "agents added per batch"),
    ],
    size: Some("agents"),
    sizes: &[1_000, 10_000, 100_000],
    repeats: 30,
    goals: &[
        PerformanceGoal {
            metric: ADD,
            statistic: GoalStatistic::Median,
            must: 20e-6,
            aim: 2e-6,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: REMOVE,
            statistic: GoalStatistic::Median,
            must: 20e-6,
            aim: 2e-6,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: REMOVE_ALLOCATED,
            statistic: GoalStatistic::Median,
            must: 20e-6,
            aim: 2e-6,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: REMOVE,
            statistic: GoalStatistic::GrowthExponent,
            must: 0.2,
            aim: 0.1,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values| {
        let agents = values.number("agents") + values.number("batch");
        agents * AGENT_BYTES + values.number("frameworks") * FRAMEWORK_BYTES
    },
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let batch = measure.number("batch");
    baseline::measure(measure, batch, frameworks);
    let (mut fixture, _) = incremental::fully_allocated_cluster(measure)?;
    let total = fixture::default_agent_resources();
    measure.begin_phase("adding and removing agents", measure.repeats);
    let mut next_index = agents;
    for _ in 0..measure.repeats {
        let make_batch = |first: u64| -> Vec<_> {
            let make_agent = |index| (fixture::agent_id(index), fixture::agent_spec(index, &total));
            (first..first + batch).map(make_agent).collect()
        };
        // Add and remove a batch without allocating it.
        let new_agents = make_batch(next_index);
        let ids: Vec<_> = new_agents.iter().map(|it| it.0.clone()).collect();
        let (cost, ()) = time_call(|| {
            for (id, spec) in new_agents {
                fixture.allocator.add_agent(&id, spec, true);
            }
        });
        measure.record_per_call(ADD, cost, batch);
        let (cost, ()) = time_call(|| ids.iter().for_each(|it| fixture.allocator.remove_agent(it)));
        measure.record_per_call(REMOVE, cost, batch);
        next_index += batch;
        // Add a batch, allocate it in a cycle, then remove it.
        let new_agents = make_batch(next_index);
        let ids: Vec<_> = new_agents.iter().map(|it| it.0.clone()).collect();
        for (id, spec) in new_agents {
            fixture.allocator.add_agent(&id, spec, true);
        }
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(CYCLE, cycle.allocations.len(), batch)?;
        cycle.record(measure, CYCLE);
        let (cost, ()) = time_call(|| ids.iter().for_each(|it| fixture.allocator.remove_agent(it)));
        measure.record_per_call(REMOVE_ALLOCATED, cost, batch);
        next_index += batch;
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
