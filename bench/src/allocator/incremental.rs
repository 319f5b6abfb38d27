//! `incremental`: frees a few agents in a fully allocated cluster. The cost should depend only on
//! the freed agents.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::{Measurement, time_call},
    parameters::number,
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;
use tepui_model::{FrameworkId, Resources};

const CHANGE: &str = "change of k agents";
const CYCLE: &str = "its cycle";
const IDLE: &str = "nothing changed";

pub(super) static WORKLOAD: Workload = Workload {
    name: "incremental",
    description: "k agents of a fully allocated cluster are freed and allocated again",
    parameters: &[
        fixture::agents_parameter(10_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(10),
        number(
            "changed",
            100,
            1,
            fixture::MAX_AGENTS,
            "agents freed per sample (k)",
        ),
    ],
    size: Some("agents"),
    sizes: &[1_000, 10_000, 100_000],
    repeats: 50,
    goals: &[PerformanceGoal {
        metric: CHANGE,
        statistic: GoalStatistic::GrowthExponent,
        must: 0.2,
        aim: 0.1,
        sizes: ALL_SIZES,
    }],
    estimate_memory: |values| {
        values.number("agents") * AGENT_BYTES + values.number("frameworks") * FRAMEWORK_BYTES
    },
    run,
};

/// Builds a fully allocated cluster. Also returns, for each agent, the index of the framework that
/// holds it.
pub(super) fn fully_allocated_cluster(
    measure: &Measurement,
) -> Result<(AllocatorFixture, Vec<u32>)> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let mut fixture = AllocatorFixture::new(measure.seed);
    fixture.add_frameworks(frameworks, measure.number("roles"));
    fixture.add_agents(agents, &fixture::default_agent_resources());
    let allocations = fixture.run_next_cycle().allocations;
    fixture::check_allocation_count("first round", allocations.len(), agents)?;
    let mut owners = vec![0; agents as usize];
    for it in allocations {
        let agent = fixture::index_from_id(it.agent.as_str()) as usize;
        owners[agent] = fixture::index_from_id(it.framework.as_str()) as u32;
    }
    Ok((fixture, owners))
}

/// Framework IDs and resources, built in advance because building them is not part of the
/// allocator's cost.
pub(super) struct PrecomputedInputs {
    frameworks: Vec<FrameworkId>,
    /// The resources of one whole agent, allocated to each role.
    resources_by_role: Vec<Resources>,
}

impl PrecomputedInputs {
    pub(super) fn new(frameworks: u64, roles: u64) -> PrecomputedInputs {
        let resources =
            |it: u64| fixture::default_agent_resources().allocate(&fixture::role(it, roles));
        PrecomputedInputs {
            frameworks: (0..frameworks).map(fixture::framework_id).collect(),
            resources_by_role: (0..roles).map(resources).collect(),
        }
    }

    /// Returns the framework's ID and the resources of one agent allocated to its role.
    pub(super) fn framework_and_resources(&self, framework: u32) -> (&FrameworkId, &Resources) {
        let index = framework as usize;
        (
            &self.frameworks[index],
            &self.resources_by_role[index % self.resources_by_role.len()],
        )
    }
}

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let changed = measure.number("changed").min(agents);
    baseline::measure(measure, changed, frameworks);
    let (mut fixture, mut owners) = fully_allocated_cluster(measure)?;
    let inputs = PrecomputedInputs::new(frameworks, measure.number("roles"));
    let mut random = measure.random(3);
    measure.begin_phase(CHANGE, measure.repeats);
    for _ in 0..measure.repeats {
        let picked = random.distinct(changed, agents);
        let picked: Vec<_> = picked
            .iter()
            .map(|it| (*it, fixture::agent_id(*it)))
            .collect();
        let (recover_cost, ()) = time_call(|| {
            for (index, agent) in &picked {
                let (framework, resources) =
                    inputs.framework_and_resources(owners[*index as usize]);
                fixture
                    .allocator
                    .recover(fixture.now, framework, agent, resources, None);
            }
        });
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(CHANGE, cycle.allocations.len(), changed)?;
        let mut total_cost = recover_cost;
        total_cost.time += cycle.cost.time;
        total_cost.memory.bytes += cycle.cost.memory.bytes;
        measure.record_per_call(CHANGE, total_cost, 1);
        measure.record_count(CHANGE, "agents", changed as f64);
        cycle.record(measure, CYCLE);
        for it in cycle.allocations {
            let agent = fixture::index_from_id(it.agent.as_str()) as usize;
            owners[agent] = fixture::index_from_id(it.framework.as_str()) as u32;
        }
        fixture.run_next_cycle().record(measure, IDLE);
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
