//! Agents and frameworks to measure with.

use crate::harness::{
    measurement::{CallCost, Measurement, time_call},
    parameters::{WorkloadParameter, number},
};
use anyhow::{Result, bail};
use core::time::Duration;
use tepui_allocator::{
    AgentSpec, Allocator, AllocatorOptions, AllocatorStats, FrameworkSpec, OfferAllocation,
};
use tepui_model::{
    AgentId, FrameworkId, Resources, Role, agent::AgentCapabilities, attribute::Attributes,
    time::Instant,
};

/// Most agents of a workload.
pub(crate) const MAX_AGENTS: u64 = 1_000_000;
/// Most frameworks of a workload.
pub(crate) const MAX_FRAMEWORKS: u64 = 10_000;

/// The parameter of most workloads.
pub(crate) const fn agents_parameter(default: u64) -> WorkloadParameter {
    number("agents", default, 1, MAX_AGENTS, "agents")
}

/// The other one.
pub(crate) const fn frameworks_parameter(default: u64) -> WorkloadParameter {
    number(
        "frameworks",
        default,
        1,
        MAX_FRAMEWORKS,
        "frameworks, all active",
    )
}

/// How many roles the frameworks are in.
pub(crate) const fn roles_parameter(default: u64) -> WorkloadParameter {
    number(
        "roles",
        default,
        1,
        MAX_FRAMEWORKS,
        "sibling roles, assigned to frameworks round robin",
    )
}

/// Between two cycles.
pub(crate) const ALLOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// Longer than any run.
pub(crate) const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Bytes of an agent with what it says, what it holds and its part in a cycle's answer, about;
/// measured at 10,000 agents and rounded up.
pub(crate) const AGENT_BYTES: u64 = 4_000;

/// Bytes of a framework and its client, about.
pub(crate) const FRAMEWORK_BYTES: u64 = 3_000;

/// An allocator with a clock of its own.
pub(crate) struct AllocatorFixture {
    pub(crate) allocator: Allocator,
    pub(crate) now: Instant,
}

/// What a cycle gave and took.
pub(crate) struct TimedCycle {
    pub(crate) cost: CallCost,
    pub(crate) allocations: Vec<OfferAllocation>,
    stats_before: AllocatorStats,
    stats_after: AllocatorStats,
}

impl AllocatorFixture {
    /// An empty one.
    pub(crate) fn new(seed: u64) -> AllocatorFixture {
        AllocatorFixture {
            allocator: Allocator::new(AllocatorOptions::default(), seed),
            now: Instant(0),
        }
    }

    /// Adds frameworks `0..count`, by turns in roles `role-0..roles`, or all in `*` for one role.
    pub(crate) fn add_frameworks(&mut self, count: u64, roles: u64) {
        for index in 0..count {
            let spec = FrameworkSpec {
                roles: [role(index, roles)].into(),
                active: true,
                ..FrameworkSpec::default()
            };
            self.allocator.add_framework(&framework_id(index), spec);
        }
    }

    /// Adds agents `0..count`, all alike.
    pub(crate) fn add_agents(&mut self, count: u64, total: &Resources) {
        for index in 0..count {
            self.allocator
                .add_agent(&agent_id(index), agent_spec(index, total), true);
        }
    }

    /// A cycle, one interval later.
    pub(crate) fn run_next_cycle(&mut self) -> TimedCycle {
        self.now = self.now + ALLOCATION_INTERVAL;
        self.run_cycle_now()
    }

    /// A cycle, now.
    pub(crate) fn run_cycle_now(&mut self) -> TimedCycle {
        let now = self.now;
        let stats_before = self.allocator.stats();
        let (cost, cycle) = time_call(|| self.allocator.allocate(now, u32::MAX));
        TimedCycle {
            cost,
            allocations: cycle.allocations,
            stats_before,
            stats_after: self.allocator.stats(),
        }
    }

    /// Gives an allotment back.
    pub(crate) fn recover(&mut self, allocation: &OfferAllocation, refuse: Option<Duration>) {
        self.allocator.recover_allocation(
            self.now,
            &allocation.framework,
            &allocation.agent,
            (&allocation.role, &allocation.resources),
            refuse,
        );
    }

    /// Gives all of them back.
    pub(crate) fn recover_all(
        &mut self,
        allocations: &[OfferAllocation],
        refuse: Option<Duration>,
    ) -> CallCost {
        time_call(|| {
            for allocation in allocations {
                self.recover(allocation, refuse);
            }
        })
        .0
    }
}

impl TimedCycle {
    /// Adds it to a metric.
    pub(crate) fn record(&self, measure: &mut Measurement, metric: &str) {
        measure.record_per_call(metric, self.cost, 1);
        let (before, after) = (&self.stats_before, &self.stats_after);
        for (counter, before, after) in [
            ("allotments", before.allocations, after.allocations),
            (
                "agents visited",
                before.agents_visited,
                after.agents_visited,
            ),
            (
                "clients asked",
                before.clients_evaluated,
                after.clients_evaluated,
            ),
            (
                "clients skipped",
                before.clients_skipped,
                after.clients_skipped,
            ),
            ("heap operations", before.moves, after.moves),
        ] {
            measure.record_count(metric, counter, after.saturating_sub(before) as f64);
        }
    }
}

/// What Mesos' own agents look like in its benchmarks, larger.
pub(crate) fn default_agent_resources() -> Resources {
    parse_resources("cpus:16;mem:65536;disk:500000;ports:[31000-32000]")
}

/// Resources from a text of this file's callers.
pub(crate) fn parse_resources(spec: &str) -> Resources {
    Resources::parse(spec, "*").expect("hard-coded resource string is valid")
}

/// An agent that understands everything.
pub(crate) fn agent_spec(index: u64, total: &Resources) -> AgentSpec {
    AgentSpec {
        hostname: format!("host-{index}").into(),
        attributes: Attributes::default(),
        domain: None,
        capabilities: AgentCapabilities::all(),
        total: total.clone(),
    }
}

/// Ids are as long as those that masters give.
pub(crate) fn agent_id(index: u64) -> AgentId {
    AgentId::from(format!("00000000-0000-0000-0000-000000000000-S{index}"))
}

/// As [`agent_id`].
pub(crate) fn framework_id(index: u64) -> FrameworkId {
    FrameworkId::from(format!("00000000-0000-0000-0000-000000000000-{index:04}"))
}

/// The role that a framework is in.
pub(crate) fn role(framework: u64, roles: u64) -> Role {
    match roles {
        1 => Role::star(),
        _ => Role::from(format!("role-{}", framework % roles)),
    }
}

/// The number in an id that this file made.
pub(crate) fn index_from_id(id: &str) -> u64 {
    let digits = id.rsplit('-').next().unwrap_or_default();
    let digits = digits.strip_prefix('S').unwrap_or(digits);
    digits.parse().unwrap_or(0)
}

/// A workload whose cycle gave another number of allotments than it must measures nothing.
///
/// # Errors
/// The numbers differ.
pub(crate) fn check_allocation_count(label: &str, actual: usize, expected: u64) -> Result<()> {
    if actual as u64 != expected {
        bail!("{label}: {actual} allocations, expected {expected}");
    }
    Ok(())
}
