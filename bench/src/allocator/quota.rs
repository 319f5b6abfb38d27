//! `quota`: compares the cost of an allocation cycle with and without quotas.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::Measurement,
    parameters::{choice, number},
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;
use tepui_allocator::Quota;
use tepui_model::{Quantities, Role, Scalar};

const FIRST_WITHOUT_QUOTA: &str = "first round without quota";
const FIRST_WITH_QUOTA: &str = "first round with quota";
const SECOND_WITHOUT_QUOTA: &str = "second round without quota";
const SECOND_WITH_QUOTA: &str = "second round with quota";

pub(super) static WORKLOAD: Workload = Workload {
    name: "quota",
    description: "alternates between the same cluster with and without quotas; it is fully allocated in \
         both cases",
    parameters: &[
        fixture::agents_parameter(10_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(100),
        number(
            "quota_percent",
            50,
            0,
            100,
            "percentage of roles that have a quota",
        ),
        choice(
            "kind",
            &["both", "guarantees", "limits"],
            "quota type: guarantees of half the fair share, limits of twice the fair share, or \
             both",
        ),
    ],
    size: Some("agents"),
    sizes: &[1_000, 10_000],
    repeats: 10,
    goals: &[
        PerformanceGoal {
            metric: FIRST_WITH_QUOTA,
            statistic: GoalStatistic::MedianRatio(FIRST_WITHOUT_QUOTA),
            must: 1.5,
            aim: 1.2,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: SECOND_WITH_QUOTA,
            statistic: GoalStatistic::MedianRatio(SECOND_WITHOUT_QUOTA),
            must: 1.5,
            aim: 1.2,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values| {
        values.number("agents") * 2 * AGENT_BYTES
            + values.number("frameworks") * 2 * FRAMEWORK_BYTES
    },
    run,
};

/// Returns the cpus and memory of the given (fractional) number of agents.
fn agent_quantities(agents: f64) -> Quantities {
    let mut quantities = Quantities::new();
    let millis = |per_agent: f64| Scalar::from_millis((per_agent * agents * 1000.0) as i64);
    quantities.insert("cpus", millis(16.0));
    quantities.insert("mem", millis(65_536.0));
    quantities
}

fn build_fixture(measure: &Measurement, has_quota: bool) -> AllocatorFixture {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let roles = measure.number("roles");
    let mut fixture = AllocatorFixture::new(measure.seed);
    fixture.add_frameworks(frameworks, roles);
    fixture.add_agents(agents, &fixture::default_agent_resources());
    let kind = measure.values.text("kind");
    let share = agents as f64 / roles as f64;
    let with_quota = roles * measure.number("quota_percent") / 100;
    for index in (0..with_quota).filter(|_| has_quota) {
        let role = match roles {
            1 => Role::star(),
            _ => Role::from(format!("role-{index}")),
        };
        let quota = Quota {
            lending: Default::default(),
            guarantees: match kind {
                "limits" => Quantities::new(),
                _ => agent_quantities(share / 2.0),
            },
            limits: match kind {
                "guarantees" => Quantities::new(),
                _ => agent_quantities(share.max(1.0) * 2.0),
            },
        };
        fixture.allocator.set_quota(role, Some(quota));
    }
    fixture
}

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    baseline::measure(measure, agents, frameworks);
    measure.begin_phase("alternating rounds", measure.repeats);
    for repeat in 0..measure.repeats {
        let variants = [
            (false, FIRST_WITHOUT_QUOTA, SECOND_WITHOUT_QUOTA),
            (true, FIRST_WITH_QUOTA, SECOND_WITH_QUOTA),
        ];
        for turn in 0..2 {
            let (has_quota, first_metric, second_metric) = variants[(turn + repeat as usize) % 2];
            let mut fixture = build_fixture(measure, has_quota);
            let cycle = fixture.run_next_cycle();
            cycle.record(measure, first_metric);
            let allocated = cycle.allocations.len();
            if !has_quota {
                fixture::check_allocation_count(first_metric, allocated, agents)?;
            }
            fixture.recover_all(&cycle.allocations, None);
            drop(cycle);
            fixture.run_next_cycle().record(measure, second_metric);
        }
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
