//! Allocator fixture with synthetic agents and frameworks.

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

/// Maximum number of agents in a workload.
pub(crate) const MAX_AGENTS: u64 = 1_000_000;
/// Maximum number of frameworks in a workload.
pub(crate) const MAX_FRAMEWORKS: u64 = 10_000;

/// Returns the `agents` parameter, which most workloads have.
pub(crate) const fn agents_parameter(default: u64) -> WorkloadParameter {
    number("agents", default, 1, MAX_AGENTS, "agents")
}

/// Returns the `frameworks` parameter.
pub(crate) const fn frameworks_parameter(default: u64) -> WorkloadParameter {
    number(
        "frameworks",
        default,
        1,
        MAX_FRAMEWORKS,
        "frameworks, all active",
    )
}

/// Returns the `roles` parameter: the number of roles that the frameworks are spread over.
pub(crate) const fn roles_parameter(default: u64) -> WorkloadParameter {
    number(
        "roles",
        default,
        1,
        MAX_FRAMEWORKS,
        "sibling roles, assigned to frameworks round robin",
    )
}

/// Time between allocation cycles.
pub(crate) const ALLOCATION_INTERVAL: Duration = Duration::from_secs(1);

/// A filter duration longer than any run.
pub(crate) const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Approximate bytes per agent, including its spec, its allocations and its share of a cycle's
/// output. Measured at 10,000 agents and rounded up.
pub(crate) const AGENT_BYTES: u64 = 4_000;

/// Approximate bytes per framework, including its allocator client.
pub(crate) const FRAMEWORK_BYTES: u64 = 3_000;

/// An allocator with a simulated clock.
pub(crate) struct AllocatorFixture {
    pub(crate) allocator: Allocator,
    pub(crate) now: Instant,
}

/// The output and cost of one allocation cycle.
pub(crate) struct TimedCycle {
    pub(crate) cost: CallCost,
    pub(crate) allocations: Vec<OfferAllocation>,
    stats_before: AllocatorStats,
    stats_after: AllocatorStats,
}

impl AllocatorFixture {
    /// Creates a fixture without agents or frameworks.
    pub(crate) fn new(seed: u64) -> AllocatorFixture {
        AllocatorFixture {
            allocator: Allocator::new(AllocatorOptions::default(), seed),
            now: Instant(0),
        }
    }

    /// Adds frameworks `0..count`, assigned round robin to `roles` roles. With one role, all use
    /// `*`.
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

    /// Adds identical agents `0..count`.
    pub(crate) fn add_agents(&mut self, count: u64, total: &Resources) {
        for index in 0..count {
            self.allocator
                .add_agent(&agent_id(index), agent_spec(index, total), true);
        }
    }

    /// Advances the clock by one allocation interval and runs a cycle.
    pub(crate) fn run_next_cycle(&mut self) -> TimedCycle {
        self.now = self.now + ALLOCATION_INTERVAL;
        self.run_cycle_now()
    }

    /// Runs a cycle without advancing the clock.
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

    /// Returns an allocation to the allocator, optionally with a decline filter.
    pub(crate) fn recover(&mut self, allocation: &OfferAllocation, refuse: Option<Duration>) {
        self.allocator.recover_allocation(
            self.now,
            &allocation.framework,
            &allocation.agent,
            (&allocation.role, &allocation.resources),
            refuse,
        );
    }

    /// Recovers all of the allocations and returns the cost of doing so.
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
    /// Records the cycle's cost and counters as a sample of `metric`.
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

/// Returns the resources of a typical agent: a larger version of those in the Mesos benchmarks.
pub(crate) fn default_agent_resources() -> Resources {
    parse_resources("cpus:16;mem:65536;disk:500000;ports:[31000-32000]")
}

/// Parses a hard-coded resource string.
pub(crate) fn parse_resources(spec: &str) -> Resources {
    Resources::parse(spec, "*").expect("hard-coded resource string is valid")
}

/// Returns the spec of an agent with all capabilities.
pub(crate) fn agent_spec(index: u64, total: &Resources) -> AgentSpec {
    AgentSpec {
        hostname: format!("host-{index}").into(),
        attributes: Attributes::default(),
        domain: None,
        capabilities: AgentCapabilities::all(),
        total: total.clone(),
    }
}

/// Returns an agent ID of the same length as those that masters assign.
pub(crate) fn agent_id(index: u64) -> AgentId {
    AgentId::from(format!("00000000-0000-0000-0000-000000000000-S{index}"))
}

/// Returns a framework ID of the same length as those that masters assign.
pub(crate) fn framework_id(index: u64) -> FrameworkId {
    FrameworkId::from(format!("00000000-0000-0000-0000-000000000000-{index:04}"))
}

/// Returns the role of the framework with the given index.
pub(crate) fn role(framework: u64, roles: u64) -> Role {
    match roles {
        1 => Role::star(),
        _ => Role::from(format!("role-{}", framework % roles)),
    }
}

/// Extracts the index from an ID created by [`agent_id`] or [`framework_id`].
pub(crate) fn index_from_id(id: &str) -> u64 {
    let digits = id.rsplit('-').next().unwrap_or_default();
    let digits = digits.strip_prefix('S').unwrap_or(digits);
    digits.parse().unwrap_or(0)
}

/// Checks that a cycle produced the expected number of allocations; otherwise the measurement is
/// invalid.
///
/// # Errors
/// Fails if the numbers differ.
pub(crate) fn check_allocation_count(label: &str, actual: usize, expected: u64) -> Result<()> {
    if actual as u64 != expected {
        bail!("{label}: {actual} allocations, expected {expected}");
    }
    Ok(())
}
