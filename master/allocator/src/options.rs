//! Allocator options and role quotas.

use core::time::Duration;
use std::collections::BTreeSet;
use tepui_model::{Quantities, Scalar, time::Instant};

/// Allocator options, named after the corresponding Mesos flags.
#[derive(Clone, Debug)]
pub struct AllocatorOptions {
    /// `--allocation_interval`: the minimum lifetime of an offer filter, and the period of the
    /// ticks on which filters expire.
    pub allocation_interval: Duration,
    /// `--fair_sharing_excluded_resource_names`: resources that are ignored when computing shares.
    pub fair_sharing_excluded: BTreeSet<String>,
    /// `--min_allocatable_resources`: an allocation must contain at least one of these; empty means
    /// no minimum. A framework's own offer filters override this per role.
    pub min_allocatable: Vec<Quantities>,
    /// `--filter_gpu_resources`: offer agents with GPUs only to frameworks with GPU_RESOURCES.
    pub filter_gpu_resources: bool,
    /// The master's region, if it has a fault domain. Agents in other regions are offered only to
    /// frameworks with REGION_AWARE.
    pub region: Option<String>,
    /// The order in which a cycle visits agents.
    pub agent_order: AgentOrder,
    /// Number of a framework's roles processed per batch, which takes about 0.1 ms. See
    /// [`crate::Allocator::sync_next_role_batch`].
    pub role_batch_size: usize,
}

impl AllocatorOptions {
    /// Returns the first multiple of the allocation interval (a tick) at or after `at`.
    ///
    /// Filters expire on ticks so that offers declined together are offered again in the same
    /// cycle. Many frameworks plan with the offers of a single event and would otherwise never see
    /// two agents at once.
    pub fn round_up_to_tick(&self, at: Instant) -> Instant {
        let interval = u64::try_from(self.allocation_interval.as_nanos()).unwrap_or(u64::MAX);
        // With a zero interval every instant is a tick. Saturate on overflow.
        let tick = at.0.checked_next_multiple_of(interval.max(1));
        Instant(tick.unwrap_or(u64::MAX))
    }
}

/// The order in which a cycle visits agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AgentOrder {
    /// A new order for each cycle, derived from the seed, the round and the agent ID, so that no
    /// agent or framework is favored by its name.
    #[default]
    Hashed,
    /// Ascending agent ID, for comparisons with other allocators.
    Id,
}

impl Default for AllocatorOptions {
    /// Returns the Mesos defaults: a 1 s interval and a minimum of 0.01 cpus or 32 MB.
    fn default() -> AllocatorOptions {
        let single_quantity = |name: &str, amount| {
            let mut quantities = Quantities::new();
            quantities.insert(name, amount);
            quantities
        };
        let cpus = single_quantity("cpus", Scalar::from_millis(10));
        let mem = single_quantity("mem", Scalar::from_units(32));
        AllocatorOptions {
            allocation_interval: Duration::from_secs(1),
            fair_sharing_excluded: BTreeSet::new(),
            min_allocatable: vec![cpus, mem],
            filter_gpu_resources: true,
            region: None,
            agent_order: AgentOrder::Hashed,
            role_batch_size: 128,
        }
    }
}

/// The guarantees and limits of a role and its subroles, in amounts of unreserved resources; see
/// [`crate::Allocator::set_quota`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Amounts withheld from other roles until this role consumes them.
    pub guarantees: Quantities,
    /// Amounts that allocations to the role and its subroles never exceed. A missing name is
    /// unlimited; zero allows nothing.
    pub limits: Quantities,
    /// The part in lending of the role, and of the subroles that have no quota of their own.
    pub lending: Lending,
}

/// A role's part in the lending of unused guarantees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lending {
    /// Its guarantee is withheld from all others, and it is offered no other's.
    #[default]
    None,
    /// Its unused guarantee is offered to borrowers.
    Lends,
    /// It is offered the lenders' unused guarantees. Each lender must be able to preempt it.
    Borrows,
}
