//! `hoarders`: frameworks hold offers without accepting or declining them, while a new framework
//! waits for resources.
//!
//! Offers are rescinded by the master's rule: if a framework without offers is waiting for the
//! resources of an offer, that offer is rescinded after an idle timeout, and its framework is
//! served last from then on. The master scans up to 50 times per allocation interval. The idle
//! timeout is one interval here. The wait is reported in intervals, from the start of the framework's
//! turn.

use super::{
    baseline,
    fixture::{self, AGENT_BYTES, AllocatorFixture, FRAMEWORK_BYTES},
};
use crate::harness::{
    measurement::{Measurement, time_call},
    parameters::number,
    result::MetricUnit,
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
};
use anyhow::Result;
use std::collections::BTreeSet;
use tepui_allocator::{FrameworkSpec, MAX_SCANS_PER_INTERVAL, OfferAllocation};
use tepui_model::{FrameworkId, time::Instant};

const NEWCOMER_WAIT: &str = "intervals until the newcomer is offered something";
const CYCLE: &str = "cycle while it waits";
const IDLE_OFFER_SCAN: &str = "look for offers to take back";
const INITIAL_CYCLE: &str = "cycle that gives everything to hoarders";

pub(super) static WORKLOAD: Workload = Workload {
    name: "hoarders",
    description: "a thousand frameworks hold every offer without responding; a new framework then \
         subscribes, and the offers it is waiting for are rescinded",
    parameters: &[
        fixture::agents_parameter(1_000),
        fixture::frameworks_parameter(1_000),
        fixture::roles_parameter(10),
        number(
            "patience",
            20,
            1,
            10_000,
            "maximum number of allocation intervals that the new framework waits",
        ),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 10,
    goals: &[PerformanceGoal {
        metric: NEWCOMER_WAIT,
        statistic: GoalStatistic::Median,
        must: 2.0,
        aim: 1.0,
        sizes: ALL_SIZES,
    }],
    estimate_memory: |values| {
        values.number("agents") * (AGENT_BYTES + values.number("frameworks") / 4)
            + values.number("frameworks") * FRAMEWORK_BYTES
    },
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    let (agents, frameworks) = (measure.number("agents"), measure.number("frameworks"));
    let (roles, max_intervals) = (measure.number("roles"), measure.number("patience"));
    baseline::measure(measure, agents, frameworks);
    measure.begin_phase("waiting", measure.repeats);
    for repeat in 0..measure.repeats {
        let mut fixture = AllocatorFixture::new(measure.seed + repeat);
        fixture.add_frameworks(frameworks, roles);
        fixture.add_agents(agents, &fixture::default_agent_resources());
        let cycle = fixture.run_next_cycle();
        fixture::check_allocation_count(INITIAL_CYCLE, cycle.allocations.len(), agents)?;
        cycle.record(measure, INITIAL_CYCLE);
        let mut outstanding = Vec::new();
        let hold_offers =
            |now: Instant,
             offers: Vec<OfferAllocation>,
             outstanding: &mut Vec<(Instant, OfferAllocation)>| {
                outstanding.extend(offers.into_iter().map(|it| (now, it)));
            };
        hold_offers(fixture.now, cycle.allocations, &mut outstanding);
        let newcomer = fixture::framework_id(frameworks);
        let spec = FrameworkSpec {
            roles: [fixture::role(frameworks, roles)].into(),
            active: true,
            ..FrameworkSpec::default()
        };
        fixture.allocator.add_framework(&newcomer, spec);
        let (mut scans, mut served) = (0, false);
        while !served && scans < max_intervals * u64::from(MAX_SCANS_PER_INTERVAL) {
            scans += 1;
            fixture.now = fixture.now + fixture::ALLOCATION_INTERVAL / MAX_SCANS_PER_INTERVAL;
            let (cost, rescinded) =
                time_call(|| rescind_idle_offers(&mut fixture, &mut outstanding));
            measure.record_per_call(IDLE_OFFER_SCAN, cost, 1);
            measure.record_count(IDLE_OFFER_SCAN, "offers taken back", rescinded as f64);
            let cycle = fixture.run_cycle_now();
            cycle.record(measure, CYCLE);
            served = cycle.allocations.iter().any(|it| it.framework == newcomer);
            hold_offers(fixture.now, cycle.allocations, &mut outstanding);
        }
        // If the newcomer received no offer, record one interval more than it waited.
        let waited = scans as f64 / f64::from(MAX_SCANS_PER_INTERVAL);
        measure.record_sample(
            NEWCOMER_WAIT,
            MetricUnit::Count,
            waited + f64::from(u8::from(!served)),
        );
        if !served && repeat == 0 {
            measure.add_note(format!(
                "the new framework received no offer within {max_intervals} intervals"
            ));
        }
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}

/// Rescinds idle offers the way the master does. Returns the number rescinded.
fn rescind_idle_offers(
    fixture: &mut AllocatorFixture,
    outstanding: &mut Vec<(Instant, OfferAllocation)>,
) -> usize {
    /// Maximum number of clients evaluated per scan.
    const SCAN_BUDGET: usize = 2_048;
    let offered: BTreeSet<&FrameworkId> = outstanding
        .iter()
        .map(|(_, offer)| &offer.framework)
        .collect();
    let mut starved = fixture
        .allocator
        .starved_frameworks(|it| !offered.contains(it));
    let idle_timeout = starved.idle_offer_timeout(fixture::ALLOCATION_INTERVAL, outstanding.len());
    let (now, mut budget) = (fixture.now, SCAN_BUDGET);
    let mut rescinded = Vec::new();
    for (index, (created_at, offer)) in outstanding.iter().enumerate() {
        if starved.is_empty() || budget == 0 {
            break;
        }
        if now < *created_at + idle_timeout {
            continue;
        }
        let recipient = fixture.allocator.find_starved_recipient(
            &offer.agent,
            (&offer.framework, &offer.role),
            &offer.resources,
            &mut starved,
            &mut budget,
        );
        if recipient.is_some() {
            rescinded.push(index);
        }
    }
    for index in rescinded.iter().rev() {
        let (_, offer) = outstanding.swap_remove(*index);
        fixture.allocator.set_dormant(&offer.framework, true);
        fixture.recover(&offer, None);
    }
    rescinded.len()
}
