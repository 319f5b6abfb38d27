//! Per-framework state: subscribed roles, and the rules for which resources a framework can use.

use crate::{
    amounts::{ResourceDimensions, ScalarAmounts},
    constraints::RoleConstraints,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use tepui_model::{
    FrameworkId, Quantities, Resource, Role,
    framework::{Capability, FrameworkCapabilities},
    wire,
};

/// A framework's roles, capabilities and offer requirements.
#[derive(Clone, Debug, Default)]
pub struct FrameworkSpec {
    /// Subscribed roles.
    pub roles: BTreeSet<Role>,
    /// Roles for which offers are suppressed.
    pub suppressed: BTreeSet<Role>,
    /// The framework's capabilities.
    pub capabilities: FrameworkCapabilities,
    /// Minimum offer sizes by role, as alternatives; an empty list accepts any offer. Roles without
    /// an entry use [`crate::AllocatorOptions::min_allocatable`].
    pub offer_filters: BTreeMap<Role, Vec<Quantities>>,
    /// Offer constraints by role.
    pub constraints: wire::scheduler::OfferConstraints,
    /// Whether the framework receives offers.
    pub active: bool,
}

/// The allocator's state for one framework.
#[derive(Clone, Debug)]
pub(crate) struct FrameworkEntry {
    pub(crate) id: FrameworkId,
    /// `None` if the framework is known only from its allocations.
    pub(crate) spec: Option<FrameworkSpec>,
    /// Backpressure: the framework gets no offers until it has caught up on its event stream.
    pub(crate) paused: bool,
    /// The framework leaves offers idle and is served after all others.
    pub(crate) dormant: bool,
    /// The framework has only just subscribed and is served after all others.
    pub(crate) is_newcomer: bool,
    /// One client for each subscribed role and for each other role in which the framework still has
    /// allocations.
    pub(crate) clients: ClientsByRole,
    /// Roles whose clients are still to be added or removed, processed from the end.
    pub(crate) unsynced_roles: Vec<Role>,
}

impl FrameworkEntry {
    /// Returns whether the framework wants offers for `role`, which must be a subscribed role.
    pub(crate) fn wants_offers(&self, role: &Role) -> bool {
        let spec = self.spec.as_ref().filter(|it| it.active && !self.paused);
        spec.is_some_and(|it| !it.suppressed.contains(role))
    }
}

/// Client ordinals, sorted by role. A deque, because thousands of roles may be added or removed in
/// sorted order, that is, at either end.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientsByRole(VecDeque<(Role, u32)>);

impl ClientsByRole {
    /// Returns the role's index, or its insertion point as `Err`.
    fn search(&self, role: &Role) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some((first, _)), _) if first == role => Ok(0),
            (_, Some((last, _))) if last < role => Err(self.0.len()),
            _ => self.0.binary_search_by(|(it, _)| it.cmp(role)),
        }
    }

    pub(crate) fn get(&self, role: &Role) -> Option<u32> {
        self.search(role).ok().map(|at| self.0[at].1)
    }

    /// Adds a role. Does nothing if it is already present.
    pub(crate) fn insert(&mut self, role: Role, client: u32) {
        if let Err(at) = self.search(&role) {
            self.0.insert(at, (role, client));
        }
    }

    pub(crate) fn remove(&mut self, role: &Role) {
        if let Ok(at) = self.search(role) {
            self.0.remove(at);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Role, u32)> {
        self.0.iter().map(|(role, client)| (role, *client))
    }

    pub(crate) fn ordinals(&self) -> impl Iterator<Item = u32> {
        self.0.iter().map(|(_, client)| *client)
    }
}

/// Alternative minimums, of which an allocation must meet at least one. Empty means no minimum.
pub(crate) type MinAllocatable = Arc<[ScalarAmounts]>;

pub(crate) fn to_min_allocatable(
    dimensions: &mut ResourceDimensions,
    alternatives: &[Quantities],
) -> MinAllocatable {
    let amounts = alternatives
        .iter()
        .map(|it| dimensions.amounts_of_quantities(it));
    amounts.collect()
}

/// The rules that determine which agents and resources one client can use.
#[derive(Clone, Debug)]
pub(crate) struct ClientRules {
    pub(crate) minimum: MinAllocatable,
    pub(crate) needs_multi_role: bool,
    pub(crate) needs_hierarchical_role: bool,
    pub(crate) accepts_gpus: bool,
    pub(crate) accepts_remote: bool,
    pub(crate) visibility: ResourceVisibility,
    pub(crate) constraints: Option<RoleConstraints>,
    /// The sorted ordinals of the agents on its [shortlist](crate::shortlists).
    pub(crate) shortlist: Option<Arc<[u32]>>,
}

/// The kinds of capability-gated resources that are visible to a framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResourceVisibility {
    pub(crate) shared: bool,
    pub(crate) revocable: bool,
    pub(crate) refined: bool,
}

impl ResourceVisibility {
    pub(crate) const ALL: ResourceVisibility = ResourceVisibility {
        shared: true,
        revocable: true,
        refined: true,
    };

    /// Returns whether the resource is visible to a client in `role`.
    pub(crate) fn is_visible(self, resource: &Resource, role: &Role) -> bool {
        (self.shared || !resource.shared)
            && (self.revocable || !resource.revocable)
            && (self.refined || !resource.is_refined())
            && resource.is_allocatable_to(role)
    }
}

impl ClientRules {
    pub(crate) fn new(
        dimensions: &mut ResourceDimensions,
        spec: &FrameworkSpec,
        role: &Role,
        default: &MinAllocatable,
    ) -> ClientRules {
        let has_capability = |it| spec.capabilities.is(it);
        let role_minimum = spec.offer_filters.get(role);
        ClientRules {
            minimum: role_minimum
                .map_or_else(|| default.clone(), |it| to_min_allocatable(dimensions, it)),
            needs_multi_role: has_capability(Capability::MultiRole),
            needs_hierarchical_role: role.is_hierarchical(),
            accepts_gpus: has_capability(Capability::GpuResources),
            accepts_remote: has_capability(Capability::RegionAware),
            visibility: ResourceVisibility {
                shared: has_capability(Capability::SharedResources),
                revocable: has_capability(Capability::RevocableResources),
                refined: has_capability(Capability::ReservationRefinement),
            },
            constraints: RoleConstraints::for_role(&spec.constraints, role),
            shortlist: None,
        }
    }

    pub(crate) fn meets_minimum(&self, amounts: &ScalarAmounts) -> bool {
        self.minimum.is_empty() || self.minimum.iter().any(|it| amounts.contains(it))
    }
}
