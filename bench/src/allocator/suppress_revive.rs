//! `suppress-revive`: frameworks suppress offers and later revive them.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FOREVER, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::{Measurement, time_call},
    parameters::{ParameterValues, number},
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;

const NONE_SUPPRESSED: &str = "cycle, nobody suppressed";
const MOST_SUPPRESSED: &str = "cycle, most suppressed";
const SUPPRESS: &str = "suppress";
const REVIVE: &str = "revive";
const REVIVE_DECLINED: &str = "revive after declining everything";
const CYCLE_AFTER_REVIVE: &str = "cycle after that revive";

pub(super) static WORKLOAD: Workload = Workload {
    name: "suppress-revive",
    description: "most frameworks suppress and then revive offers while all resources are free",
    parameters: &[
        fixture::agents_parameter(10_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(10),
        number(
            "suppressed_percent",
            90,
            1,
            99,
            "percentage of frameworks that suppress offers",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 10,
    goals: &[
        PerformanceGoal {
            metric: NONE_SUPPRESSED,
            statistic: GoalStatistic::MedianRatio(baseline::BARE_LOOP),
            must: 30.0,
            aim: 10.0,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: MOST_SUPPRESSED,
            statistic: GoalStatistic::MedianRatio(NONE_SUPPRESSED),
            must: 1.5,
            aim: 1.1,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values: &ParameterValues| {
        values.number("agents") * (AGENT_BYTES + 128)
            + values.number("frameworks") * FRAMEWORK_BYTES
    },
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let suppressed = (frameworks * measure.number("suppressed_percent") / 100).min(frameworks - 1);
    baseline::measure(measure, agents, frameworks);
    let mut fixture = AllocatorFixture::new(measure.seed);
    fixture.add_frameworks(frameworks, measure.number("roles"));
    fixture.add_agents(agents, &fixture::default_agent_resources());
    let ids: Vec<_> = (0..frameworks).map(fixture::framework_id).collect();
    let suppressed_ids = &ids[..suppressed as usize];
    // The last framework is never in the suppressed group.
    let last = &ids[frameworks as usize - 1];
    measure.begin_phase("suppressing and reviving", measure.repeats);
    for _ in 0..measure.repeats {
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(NONE_SUPPRESSED, cycle.allocations.len(), agents)?;
        cycle.record(measure, NONE_SUPPRESSED);
        let (cost, ()) = time_call(|| {
            suppressed_ids
                .iter()
                .for_each(|it| fixture.allocator.suppress(it, &[]))
        });
        measure.record_per_call(SUPPRESS, cost, suppressed);
        fixture.recover_all(&cycle.allocations, None);
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(MOST_SUPPRESSED, cycle.allocations.len(), agents)?;
        cycle.record(measure, MOST_SUPPRESSED);
        let (cost, ()) = time_call(|| {
            suppressed_ids
                .iter()
                .for_each(|it| fixture.allocator.revive(it, &[]))
        });
        measure.record_per_call(REVIVE, cost, suppressed);
        fixture.recover_all(&cycle.allocations, None);
        // A single framework declines all offers permanently, then revives.
        for it in &ids[..frameworks as usize - 1] {
            fixture.allocator.suppress(it, &[]);
        }
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count("single framework", cycle.allocations.len(), agents)?;
        fixture.recover_all(&cycle.allocations, Some(FOREVER));
        fixture::check_allocation_count("declined", fixture.run_next_cycle().allocations.len(), 0)?;
        let (cost, ()) = time_call(|| fixture.allocator.revive(last, &[]));
        measure.record_per_call(REVIVE_DECLINED, cost, 1);
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(CYCLE_AFTER_REVIVE, cycle.allocations.len(), agents)?;
        cycle.record(measure, CYCLE_AFTER_REVIVE);
        for it in &ids {
            fixture.allocator.revive(it, &[]);
        }
        fixture.recover_all(&cycle.allocations, None);
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
