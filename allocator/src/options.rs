//! Settings of the allocator and quotas of roles.

use core::time::Duration;
use std::collections::BTreeSet;
use tepui_model::{Quantities, Scalar, time::Instant};

/// Settings, after the Mesos flags of the same names.
#[derive(Clone, Debug)]
pub struct AllocatorOptions {
    /// `--allocation_interval`: the shortest time that a refusal holds, and the time between two
    /// beats, on which refusals end.
    pub allocation_interval: Duration,
    /// `--fair_sharing_excluded_resource_names`: they count in no share.
    pub fair_sharing_excluded: BTreeSet<String>,
    /// `--min_allocatable_resources`: an allotment has at least one of these; empty for no
    /// minimum. A framework's own filters replace it, role by role.
    pub min_allocatable: Vec<Quantities>,
    /// `--filter_gpu_resources`: agents with GPUs are only for frameworks with GPU_RESOURCES.
    pub filter_gpu_resources: bool,
    /// The region of the master, when it has a domain: agents of other regions are only for
    /// frameworks with REGION_AWARE.
    pub region: Option<String>,
    /// In which order a cycle visits agents.
    pub agent_order: AgentOrder,
    /// Roles of a framework that are looked at in one go, see [`crate::Allocator::settle_roles`]: about a
    /// tenth of a millisecond.
    pub role_batch_size: usize,
}

impl AllocatorOptions {
    /// The first beat that is not before `at`. Refusals end on beats, so that what was declined
    /// together comes back together, in one cycle: many frameworks plan with what one event
    /// offers, and would never see two agents at once.
    pub fn round_up_to_tick(&self, at: Instant) -> Instant {
        let interval = u64::try_from(self.allocation_interval.as_nanos()).unwrap_or(u64::MAX);
        // An interval of no time has a beat at any moment; at the end of time there is none left.
        let tick = at.0.checked_next_multiple_of(interval.max(1));
        Instant(tick.unwrap_or(u64::MAX))
    }
}

/// In which order a cycle visits agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AgentOrder {
    /// Drawn anew for each cycle from the seed, the round and the agent's id, so that no agent
    /// and no framework is preferred for its name.
    #[default]
    Hashed,
    /// By rising id: for comparisons with other allocators.
    Id,
}

impl Default for AllocatorOptions {
    /// Mesos' defaults: 1 s, 0.01 cpus or 32 MB.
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

/// Guarantees and limits of a top-level role, in amounts of unreserved resources; see
/// [`crate::Allocator::set_quota`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Kept free for the role until it has them.
    pub guarantees: Quantities,
    /// Never exceeded by an allotment to the role itself; an absent name is not limited, a zero
    /// is a limit of nothing.
    pub limits: Quantities,
}
