//! `constraints`: frameworks use offer constraints to select a small subset of the agents.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::Measurement,
    parameters::{choice, number},
    workload::{GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;
use tepui_allocator::FrameworkSpec;
use tepui_model::{
    attribute::Attributes,
    wire::scheduler::{
        AttributeConstraint, OfferConstraints,
        attribute_constraint::{
            Predicate, Selector,
            predicate::{self, Predicate as Kind},
            selector::{PseudoattributeType, Selector as From},
        },
        offer_constraints::{RoleConstraints, role_constraints::Group},
    },
};

const UNCONSTRAINED: &str = "first round without constraints";
const CONSTRAINED: &str = "first round with constraints";
const CONSTRAINED_SECOND_ROUND: &str = "second round with constraints";

pub(super) static WORKLOAD: Workload = Workload {
    name: "constraints",
    description: "each framework selects one class of agents by a constraint on an attribute or the \
         hostname; compared with the same cluster without constraints",
    parameters: &[
        fixture::agents_parameter(10_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(10),
        number(
            "classes",
            100,
            1,
            10_000,
            "number of agent classes; each framework can use one",
        ),
        choice(
            "constraint",
            &["equals", "regex", "host", "nobody"],
            "attribute equality, regex on the attribute, regex on the hostname, or a constraint \
             that matches no agent (for all frameworks but one)",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 5,
    goals: &[PerformanceGoal {
        metric: CONSTRAINED,
        statistic: GoalStatistic::MedianRatio(UNCONSTRAINED),
        must: 3.0,
        aim: 1.5,
        sizes: (0, 100_000),
    }],
    estimate_memory: |values| {
        let (agents, frameworks) = (values.number("agents"), values.number("frameworks"));
        // Two bits per agent and client mark clients to skip. A compiled regex takes several
        // thousand bytes, as do the cached match results per class.
        agents * (AGENT_BYTES + frameworks / 4)
            + frameworks * (FRAMEWORK_BYTES + 40_000 + values.number("classes"))
    },
    run,
};

fn build_constraint(kind: &str, framework: u64, classes: u64) -> AttributeConstraint {
    let class = framework % classes;
    let attribute = From::AttributeName("class".into());
    let (selector, predicate) = match kind {
        "regex" => {
            let regex = format!("(c|class)-0*{class}");
            (
                attribute,
                Kind::TextMatches(predicate::TextMatches { regex }),
            )
        }
        "host" => {
            let host = From::PseudoattributeType(PseudoattributeType::Hostname.into());
            let regex = format!("host-[0-9]*{}", framework % 10);
            (host, Kind::TextMatches(predicate::TextMatches { regex }))
        }
        "nobody" if framework > 0 => {
            let value = "none".into();
            (attribute, Kind::TextEquals(predicate::TextEquals { value }))
        }
        "nobody" => (attribute, Kind::Exists(predicate::Exists {})),
        _ => {
            let value = format!("c-{class}");
            (attribute, Kind::TextEquals(predicate::TextEquals { value }))
        }
    };
    AttributeConstraint {
        selector: Selector {
            selector: Some(selector),
        },
        predicate: Predicate {
            predicate: Some(predicate),
        },
    }
}

fn build_fixture(measure: &Measurement, constrained: bool) -> AllocatorFixture {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let (roles, classes) = (measure.number("roles"), measure.number("classes"));
    let mut fixture = AllocatorFixture::new(measure.seed);
    for index in 0..frameworks {
        let role = fixture::role(index, roles);
        let mut constraints = OfferConstraints::default();
        if constrained {
            let constraint = build_constraint(measure.values.text("constraint"), index, classes);
            let group = Group {
                attribute_constraints: vec![constraint],
            };
            let groups = RoleConstraints {
                groups: vec![group],
            };
            let by_role = &mut constraints.role_constraints;
            by_role.insert(role.as_str().to_owned(), groups);
        }
        let spec = FrameworkSpec {
            roles: [role].into(),
            constraints,
            active: true,
            ..FrameworkSpec::default()
        };
        fixture
            .allocator
            .add_framework(&fixture::framework_id(index), spec);
    }
    let total = fixture::default_agent_resources();
    for index in 0..agents {
        let mut spec = fixture::agent_spec(index, &total);
        let class = format!("class:c-{}", index % classes);
        spec.attributes = Attributes::parse(&class).unwrap_or_default();
        fixture
            .allocator
            .add_agent(&fixture::agent_id(index), spec, true);
    }
    fixture
}

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    baseline::measure(measure, agents, frameworks);
    measure.begin_phase("alternating rounds", measure.repeats);
    for _ in 0..measure.repeats {
        let cycle = build_fixture(measure, false).run_next_cycle();
        fixture::check_allocation_count(UNCONSTRAINED, cycle.allocations.len(), agents)?;
        cycle.record(measure, UNCONSTRAINED);
        let mut fixture = build_fixture(measure, true);
        let cycle = fixture.run_next_cycle();
        cycle.record(measure, CONSTRAINED);
        fixture.recover_all(&cycle.allocations, None);
        drop(cycle);
        fixture
            .run_next_cycle()
            .record(measure, CONSTRAINED_SECOND_ROUND);
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
