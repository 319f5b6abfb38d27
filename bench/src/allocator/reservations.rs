//! `reservations`: a single agent with thousands of distinct reservations.

use super::{
    baseline,
    fixture::{self, AllocatorFixture},
};
use crate::harness::{
    measurement::{Measurement, time_call},
    parameters::number,
    workload::{GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;
use tepui_allocator::FrameworkSpec;
use tepui_model::{
    FrameworkId, Resource, Resources, Role, Scalar,
    framework::Capability,
    label::Labels,
    resources::{Reservation, ReservationKind},
    wire,
};

const UPDATE_TOTAL: &str = "update of the total";
const CYCLE: &str = "cycle after the update";
const CONVERT: &str = "conversion of what a framework holds";
const FIRST_CYCLE: &str = "first cycle";

pub(super) static WORKLOAD: Workload = Workload {
    name: "reservations",
    description: "one agent with thousands of distinct dynamic reservations for hundreds of frameworks; \
         each sample changes one reservation",
    parameters: &[
        number(
            "reservations",
            6_400,
            1,
            100_000,
            "distinct reservations on the agent",
        ),
        number(
            "frameworks",
            1_600,
            1,
            fixture::MAX_FRAMEWORKS,
            "frameworks, each with its own role",
        ),
    ],
    size: Some("reservations"),
    sizes: &[],
    repeats: 10,
    goals: &[
        PerformanceGoal {
            metric: UPDATE_TOTAL,
            statistic: GoalStatistic::Median,
            must: 10e-3,
            aim: 1e-3,
            sizes: (0, 6_400),
        },
        PerformanceGoal {
            metric: CONVERT,
            statistic: GoalStatistic::Median,
            must: 10e-3,
            aim: 1e-3,
            sizes: (0, 6_400),
        },
    ],
    estimate_memory: |values| {
        // Each reservation is stored in the total, the available resources, an allocation, and
        // views of both.
        values.number("reservations") * 6_000
            + values.number("frameworks") * fixture::FRAMEWORK_BYTES
            + (64 << 20)
    },
    run,
};

fn framework_role(framework: u64) -> Role {
    Role::from(format!("role-{framework}"))
}

/// Returns 0.1 cpus reserved for a framework's role, with a unique label.
fn reserved_cpu(index: u64, frameworks: u64, generation: u64) -> Resource {
    let label = wire::Label {
        key: "slot".into(),
        value: Some(format!("{index}-{generation}")),
    };
    let labels = Labels::from_wire(&wire::Labels {
        labels: vec![label],
    });
    let reservation = Reservation {
        kind: ReservationKind::Dynamic,
        role: framework_role(index % frameworks),
        principal: None,
        labels: Some(labels),
    };
    Resource::scalar("cpus", Scalar::from_millis(100)).with_reservation(reservation)
}

fn run(measure: &mut Measurement) -> Result<()> {
    let (reservations, frameworks) = (measure.number("reservations"), measure.number("frameworks"));
    baseline::measure(measure, reservations, frameworks);
    let mut fixture = AllocatorFixture::new(measure.seed);
    let ids: Vec<FrameworkId> = (0..frameworks).map(fixture::framework_id).collect();
    for (index, id) in ids.iter().enumerate() {
        let spec = FrameworkSpec {
            roles: [framework_role(index as u64)].into(),
            capabilities: [Capability::ReservationRefinement].into_iter().collect(),
            active: true,
            // Disable the minimum offer size, because the reservations are small.
            offer_filters: [(framework_role(index as u64), Vec::new())].into(),
            ..FrameworkSpec::default()
        };
        fixture.allocator.add_framework(id, spec);
    }
    let mut generations = vec![0_u64; reservations as usize];
    let total = |generations: &[u64]| -> Resources {
        let mut resources = fixture::parse_resources("cpus:16;mem:65536");
        let each = generations.iter().zip(0..);
        for (generation, index) in each {
            resources.push(reserved_cpu(index, frameworks, *generation));
        }
        resources
    };
    let agent = fixture::agent_id(0);
    fixture
        .allocator
        .add_agent(&agent, fixture::agent_spec(0, &total(&generations)), true);
    let mut outstanding = fixture.run_next_cycle();
    outstanding.record(measure, FIRST_CYCLE);
    let mut random = measure.random(4);
    measure.begin_phase(UPDATE_TOTAL, measure.repeats);
    for _ in 0..measure.repeats {
        // Operator change: replace one reservation while it is not allocated.
        let index = random.below(reservations);
        let holder = &ids[(index % frameworks) as usize];
        let held_position = outstanding
            .allocations
            .iter()
            .position(|it| it.framework == *holder);
        if let Some(position) = held_position {
            let allocation = outstanding.allocations.swap_remove(position);
            fixture.recover(&allocation, None);
        }
        generations[index as usize] += 1;
        let changed = total(&generations);
        let (cost, ()) = time_call(|| fixture.allocator.set_agent_total(&agent, &changed));
        measure.record_per_call(UPDATE_TOTAL, cost, 1);
        let cycle = fixture.run_next_cycle();
        cycle.record(measure, CYCLE);
        outstanding.allocations.extend(cycle.allocations);
        // Framework change: convert allocated resources into a new reservation.
        let Some(allocation) = outstanding
            .allocations
            .iter_mut()
            .find(|it| it.framework == *holder)
        else {
            continue;
        };
        let before = allocation.resources.clone();
        let old = reserved_cpu(index, frameworks, generations[index as usize]);
        generations[index as usize] += 1;
        let new = reserved_cpu(index, frameworks, generations[index as usize]);
        let mut after = (*before).clone();
        let (from, to): (Resources, Resources) = (single_resource(old), single_resource(new));
        if !after.try_sub(&from) {
            continue;
        }
        after.add(&to);
        let (from, to) = (
            from.allocate(&allocation.role),
            to.allocate(&allocation.role),
        );
        let changed = total(&generations);
        let (cost, ()) = time_call(|| {
            let allocator = &mut fixture.allocator;
            allocator.update_allocation(&allocation.framework, &agent, &from, &to);
            allocator.set_agent_total(&agent, &changed);
        });
        measure.record_per_call(CONVERT, cost, 1);
        allocation.resources = after.into();
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}

fn single_resource(resource: Resource) -> Resources {
    let mut resources = Resources::new();
    resources.push(resource);
    resources
}
