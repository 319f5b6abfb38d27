//! `decline`: offers all resources and declines them permanently, until every framework has a
//! filter on every agent.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FOREVER, FRAMEWORK_BYTES, TimedCycle},
};
use crate::harness::{
    measurement::Measurement,
    memory,
    parameters::{ParameterValues, choice, number},
    random::WorkloadRng,
    result::MetricUnit,
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;
use tepui_model::{Resource, Resources, resources::Ranges};

const FIRST_ROUND: &str = "first round";
const MIDDLE_ROUNDS: &str = "middle rounds";
const LAST_ROUNDS: &str = "last rounds";
const EMPTY_CYCLE: &str = "offers nothing";
const DECLINE: &str = "decline";
const BYTES_PER_FILTER: &str = "bytes a filter";

/// Number of rounds sampled for the "middle rounds" and "last rounds" metrics.
const WINDOW_ROUNDS: u64 = 5;

/// Estimated bytes per filter. Measured with a few hundred filters per agent and rounded up.
const FILTER_BYTES: u64 = 32;

pub(super) static WORKLOAD: Workload = Workload {
    name: "decline",
    description: "agents with 24 cpus, of which some cpus and 16 port ranges are in use, are offered \
         repeatedly and declined permanently",
    parameters: &[
        fixture::agents_parameter(10_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(1),
        choice(
            "usage",
            &["varied", "equal"],
            "random CPUs and memory in use on each agent, or 16 CPUs on all",
        ),
        number(
            "rounds",
            0,
            0,
            fixture::MAX_FRAMEWORKS,
            "decline rounds; 0 means one per framework, after which nothing can be offered",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 10,
    goals: &[
        PerformanceGoal {
            metric: FIRST_ROUND,
            statistic: GoalStatistic::MedianRatio(baseline::BARE_LOOP),
            must: 30.0,
            aim: 10.0,
            sizes: (0, 100_000),
        },
        PerformanceGoal {
            metric: FIRST_ROUND,
            statistic: GoalStatistic::MedianRatio(baseline::BARE_LOOP),
            must: 50.0,
            aim: 50.0,
            sizes: (100_001, u64::MAX),
        },
        PerformanceGoal {
            metric: LAST_ROUNDS,
            statistic: GoalStatistic::MedianRatio(FIRST_ROUND),
            must: 3.0,
            aim: 1.2,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: BYTES_PER_FILTER,
            statistic: GoalStatistic::Median,
            must: 64.0,
            aim: 16.0,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values| {
        let (agents, frameworks) = (values.number("agents"), values.number("frameworks"));
        // One filter per round, plus two bits per client that mark clients to skip.
        agents * (AGENT_BYTES + round_count(values) * FILTER_BYTES + frameworks / 4)
            + frameworks * FRAMEWORK_BYTES
    },
    run,
};

fn round_count(values: &ParameterValues) -> u64 {
    match values.number("rounds") {
        0 => values.number("frameworks"),
        it => it,
    }
}

/// Returns 16 non-adjacent port ranges, which differ for each agent.
fn used_ports(random: &mut WorkloadRng) -> Resource {
    let range = |it: u64| {
        let begin = 31_000 + it * 62 + random.below(30);
        (begin, begin + random.below(30))
    };
    let ranges = Ranges::new("ports", (0..16).map(range)).expect("port ranges are ordered");
    Resource::ranges("ports", ranges)
}

fn build_fixture(measure: &Measurement) -> AllocatorFixture {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let roles = measure.number("roles");
    let mut fixture = AllocatorFixture::new(measure.seed);
    fixture.add_frameworks(frameworks, roles);
    let total = fixture::parse_resources("cpus:24;mem:4096;disk:4096;ports:[31000-32000]");
    fixture.add_agents(agents, &total);
    let mut random = measure.random(2);
    for index in 0..agents {
        let framework = index % frameworks;
        let mut used: Resources = if measure.values.text("usage") == "equal" {
            fixture::parse_resources("cpus:16")
        } else {
            let (cpus, mem) = (1 + random.below(22), 32 + random.below(3968));
            fixture::parse_resources(&format!("cpus:{cpus};mem:{mem}"))
        };
        used.push(used_ports(&mut random));
        let used = used.allocate(&fixture::role(framework, roles));
        let (framework, agent) = (fixture::framework_id(framework), fixture::agent_id(index));
        fixture.allocator.add_allocation(&framework, &agent, &used);
    }
    fixture
}

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    baseline::measure(measure, agents, frameworks);
    measure.begin_phase(FIRST_ROUND, measure.repeats);
    for sample in 1..=measure.repeats {
        let mut fixture = build_fixture(measure);
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(FIRST_ROUND, cycle.allocations.len(), agents)?;
        cycle.record(measure, FIRST_ROUND);
        if !measure.finish_step() {
            return Ok(());
        }
        if sample == measure.repeats {
            return accumulate_filters(measure, fixture, cycle);
        }
    }
    Ok(())
}

/// Declines every offer, round after round, so that filters accumulate.
fn accumulate_filters(
    measure: &mut Measurement,
    mut fixture: AllocatorFixture,
    mut cycle: TimedCycle,
) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let rounds = round_count(&measure.values);
    let mut filters = 0;
    let mut after_first_round = (0, 0);
    measure.begin_phase("declining", rounds);
    for round in 1..=rounds {
        let declined = cycle.allocations.len() as u64;
        let cost = fixture.recover_all(&cycle.allocations, Some(FOREVER));
        measure.record_per_call(DECLINE, cost, declined);
        filters += declined;
        // Free the cycle's output so that it is not counted as filter memory.
        drop(cycle);
        let live_bytes = memory::thread_counts().live_bytes;
        if round == 1 {
            // Exclude the one-time memory that each agent allocates for its first filter.
            after_first_round = (live_bytes, filters);
        }
        if round == rounds && filters > after_first_round.1 {
            let bytes =
                (live_bytes - after_first_round.0) as f64 / (filters - after_first_round.1) as f64;
            measure.record_sample(BYTES_PER_FILTER, MetricUnit::Bytes, bytes);
            measure.record_count(BYTES_PER_FILTER, "filters", filters as f64);
        }
        cycle = fixture.run_next_cycle();
        let next = round + 1;
        if round >= frameworks {
            fixture::check_allocation_count(EMPTY_CYCLE, cycle.allocations.len(), 0)?;
            cycle.record(measure, EMPTY_CYCLE);
            break;
        }
        fixture::check_allocation_count("decline round", cycle.allocations.len(), agents)?;
        let middle = rounds.div_ceil(2);
        if (middle.saturating_sub(2)..middle.saturating_sub(2) + WINDOW_ROUNDS).contains(&next) {
            cycle.record(measure, MIDDLE_ROUNDS);
        }
        if next + WINDOW_ROUNDS > rounds && next <= rounds {
            cycle.record(measure, LAST_ROUNDS);
            measure.record_count(LAST_ROUNDS, "filters", filters as f64);
        }
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
