//! Frameworks: what they want, and what they can use.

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

/// What a framework is and wants.
#[derive(Clone, Debug, Default)]
pub struct FrameworkSpec {
    /// Roles that it subscribes to.
    pub roles: BTreeSet<Role>,
    /// Roles for which it wants no offers.
    pub suppressed: BTreeSet<Role>,
    /// What it understands.
    pub capabilities: FrameworkCapabilities,
    /// Smallest useful offers by role, alternatives; an empty list means that every offer is.
    /// Roles that are absent have [`crate::Options::min_allocatable`].
    pub offer_filters: BTreeMap<Role, Vec<Quantities>>,
    /// Which agents are of use, by role.
    pub constraints: wire::scheduler::OfferConstraints,
    /// Whether it gets offers at all.
    pub active: bool,
}

/// One framework.
#[derive(Clone, Debug)]
pub(crate) struct FrameworkEntry {
    pub(crate) id: FrameworkId,
    /// None for one that is known only by what it holds.
    pub(crate) spec: Option<FrameworkSpec>,
    /// It is behind with reading: no offers until it has caught up.
    pub(crate) paused: bool,
    /// It lets offers lie: it is served after all others.
    pub(crate) dormant: bool,
    /// It came a moment ago: so it is as well.
    pub(crate) is_newcomer: bool,
    /// Its clients: roles that it subscribes to, and others in which it still holds something.
    pub(crate) clients: ClientsByRole,
    /// Roles whose clients are yet to be made or dropped, the last one first.
    pub(crate) unsynced_roles: Vec<Role>,
}

impl FrameworkEntry {
    /// Whether it wants offers for a role that it subscribes to.
    pub(crate) fn wants_offers(&self, role: &Role) -> bool {
        let spec = self.spec.as_ref().filter(|it| it.active && !self.paused);
        spec.is_some_and(|it| !it.suppressed.contains(role))
    }
}

/// Clients by role, in order. Thousands of them come and go in order, at the ends of a queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientsByRole(VecDeque<(Role, u32)>);

impl ClientsByRole {
    /// Where the role is, or where it belongs.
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

    /// Adds a role that is not there.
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

/// Alternatives of which an allotment has at least one; empty for no minimum.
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

/// What one client can use.
#[derive(Clone, Debug)]
pub(crate) struct ClientRules {
    pub(crate) minimum: MinAllocatable,
    pub(crate) needs_multi_role: bool,
    pub(crate) needs_hierarchical_role: bool,
    pub(crate) accepts_gpus: bool,
    pub(crate) accepts_remote: bool,
    pub(crate) visibility: ResourceVisibility,
    pub(crate) constraints: Option<RoleConstraints>,
}

/// Resources that only frameworks with a capability understand; others do not see them.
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

    /// Whether a client of the role sees the resource.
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
        }
    }

    pub(crate) fn meets_minimum(&self, amounts: &ScalarAmounts) -> bool {
        self.minimum.is_empty() || self.minimum.iter().any(|it| amounts.contains(it))
    }
}
