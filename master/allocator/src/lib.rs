//! The resource allocator: hierarchical Dominant Resource Fairness (DRF) over roles and frameworks.
//!
//! # Rules
//!
//! The rules match Mesos, except for the deviations in `docs/internals/allocator.md`, which also covers
//! tie-breaking, costs and the mapping from Mesos terms. A *client* is one framework in one role.
//!
//! - Roles form a tree. A node's share is the largest fraction of any cluster resource allocated to
//!   its subtree, divided by its weight. Siblings are served in order of increasing share. In a
//!   role that has subroles, the role's own frameworks compete with them as one extra sibling,
//!   named `.`, with weight 1. Within a role, frameworks are served in order of increasing share.
//!   Ties go to the client with fewer allocations so far (counted while it is subscribed or holds
//!   resources), then to the smaller name.
//! - Agents are visited in a new pseudorandom order in each cycle. The client order is fixed at the
//!   start of each visit. The first client that can take anything gets everything it is eligible
//!   for (unreserved resources, and reservations for its role or an ancestor); the other clients
//!   share the remainder.
//! - A client gets nothing from an agent that it cannot use (capabilities, GPUs, region,
//!   constraints) or that is inactive or not whitelisted. It also gets nothing if the offer would
//!   be below the minimum, or is contained in resources that it declined with an unexpired filter.
//! - Shared and revocable resources and refined reservations are omitted for frameworks that lack
//!   the matching capability. Shared volumes are offered even while in use, once per agent and
//!   cycle.
//! - Roles at any level can have a quota. The first stage of a cycle allocates to clients that can
//!   claim part of an unsatisfied guarantee, on agents that have such resources. Headroom for the
//!   guarantees that remain unsatisfied is withheld from all other allocations. Limits reduce
//!   unreserved resources, never reservations, and also apply to all subroles.
//! - Dormant frameworks (those that leave offers idle) and newly subscribed frameworks are served
//!   after all others.
//! - A client with a [`Claim`] on an agent is served first there, and the claimed amounts are
//!   withheld from all other clients.
//! - A client with a shortlist is offered only the agents on it, and those where room is claimed or
//!   held for it.
//!
//! # Design
//!
//! Allocation is incremental. Each call charges its delta to the nodes above the client and marks
//! the affected agents as pending; a cycle visits only pending agents. Each agent caches which
//! clients refuse its available resources (one bit per client), so those clients are skipped
//! without evaluation, as are clients whose constraints do not match the agent's class. A single
//! function, `select_offer`, determines what a client gets from an agent; cycles, explanations and
//! the starvation check all call it. `tests/oracle` contains a reference allocator that computes
//! everything from scratch; the two produce identical results.
//!
//! # Invariants
//!
//! - On each agent, allocated plus available resources equal the total.
//! - An allocation is taken from the resources available at that time; nothing is allocated twice.
//! - Amounts are integers; shares are compared exactly by cross-multiplication.
//! - The same calls at the same times with the same seed produce the same allocations, however
//!   cycles are sliced.
//! - An unexpired filter withholds the declined resources, and any subset, from the client that
//!   declined them.
//! - An agent that is not pending has nothing that any client would be offered.
//! - There is no clock, randomness or I/O. No call panics, even with invalid arguments that
//!   originate from a client.

mod agent_classes;
mod agent_order;
mod agents;
mod allocations;
mod allocator;
mod amounts;
mod bitset;
mod ceilings;
mod claims;
mod clients;
mod constraints;
mod cycle;
mod dirty_agents;
mod explain;
mod filters;
mod frameworks;
mod index;
mod invariants;
mod offer_selection;
mod options;
mod quota;
pub mod random;
mod reclaimable;
mod share;
mod shortlists;
mod starvation;
mod stats;
mod tie_break;
mod tree;
mod visit;

pub use agent_order::AgentSortKey;
pub use agents::AgentSpec;
pub use allocations::{ResourcesByRole, split_by_role};
pub use allocator::Allocator;
pub use ceilings::Ceilings;
pub use claims::{Claim, Hold};
pub use constraints::{InvalidRegexError, validate_constraint_regexes};
pub use cycle::{CycleProgress, CycleSlice, OfferAllocation};
pub use explain::{
    AgentGroup, AllocationExplanation, AllocationReason, ClientExplanation, MAX_LISTED_AGENTS,
};
pub use frameworks::FrameworkSpec;
pub use options::{AgentOrder, AllocatorOptions, Lending, Quota};
pub use shortlists::FreeAgent;
pub use starvation::{MAX_SCANS_PER_INTERVAL, StarvedFrameworks};
pub use stats::AllocatorStats;
