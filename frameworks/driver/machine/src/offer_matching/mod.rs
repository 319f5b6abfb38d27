//! What an offer has room for.
//!
//! A [`Room`] is an offer with what is left of it while instances are placed on it. [`Room::place`]
//! answers what the task is to be given, or the first [`Reason`] why there is no place.
//!
//! An instance can have a [`Claim`]: resources and volumes that are reserved for it alone. It is made with
//! the first launch, in the same ACCEPT, and later launches are bound to it.

mod mismatch_reason;
mod plan;
mod requirements;

pub use mismatch_reason::MismatchReason;
pub use requirements::{
    DiskType, InstanceReservation, PortRequest, ReservationOwner, ResourceRequirements,
    VolumeRequest,
};

use crate::{
    Timestamp,
    constraint::{AgentFields, ConstraintTracker},
};
use plan::MatchPlan;
use std::time::Duration;
use tepui_model::{
    Resource, Resources, Role, Scalar, hash,
    resources::{Error, Ranges},
    wire::{self, offer::operation},
};

/// What is known beside the offer.
#[derive(Clone, Debug, Default)]
pub struct MatchContext {
    /// The time.
    pub now: Timestamp,
    /// Machines that are taken down within this time are left alone; `None`: they are used to the end.
    pub draining_window: Option<Duration>,
    /// The masters' region: others are for those with a constraint about regions or zones.
    pub region: Option<String>,
    /// Ports are chosen by it.
    pub seed: u64,
}

/// An offer, and what is left of it.
#[derive(Clone, Debug)]
pub struct OfferRemainder {
    /// The offer.
    pub id: wire::OfferId,
    /// The agent's id.
    pub agent_id: wire::AgentId,
    /// Where it is.
    pub agent: AgentFields,
    /// The role that it is offered to.
    pub role: Role,
    is_remote_region: bool,
    is_draining: bool,
    has_gpus: bool,
    pools: Vec<ResourcePool>,
    /// Where the search for a free port begins.
    next_port: u64,
}

/// So much of one kind.
#[derive(Clone, Debug)]
struct ResourcePool {
    remaining: Resource,
    owner: Option<ReservationOwner>,
}

/// What a task is given.
#[derive(Clone, Debug, PartialEq)]
pub struct OfferMatch {
    /// For `TaskInfo.resources`.
    pub resources: Vec<wire::Resource>,
    /// For each port that was asked for.
    pub ports: Vec<Option<u16>>,
    /// What is to be done in the same ACCEPT, before LAUNCH: the claim is made.
    pub operations: Vec<wire::offer::Operation>,
}

impl OfferRemainder {
    /// All of an offer.
    ///
    /// # Errors
    /// Its resources make no sense.
    pub fn new(offer: &wire::Offer, context: &MatchContext) -> Result<OfferRemainder, Error> {
        let resources = Resources::from_wire(&offer.resources)?;
        let pools = resources.iter().map(|it| ResourcePool {
            owner: it
                .reservations
                .last()
                .and_then(ReservationOwner::from_reservation),
            remaining: it.clone(),
        });
        let mut pools: Vec<ResourcePool> = pools.collect();
        // What others cannot use goes first.
        pools.sort_by_key(|it| it.remaining.is_unreserved());
        let allocation = offer.allocation_info.as_ref();
        let role = allocation.and_then(|it| it.role.as_deref());
        let agent = AgentFields::from(offer);
        let is_remote_region = match (&context.region, &agent.region) {
            (Some(local_region), Some(region)) => **region != **local_region,
            _ => false,
        };
        Ok(OfferRemainder {
            is_remote_region,
            is_draining: is_draining(offer, context),
            has_gpus: resources.gpus().is_some_and(|it| !it.is_zero()),
            next_port: random_start_port(
                &resources.ports(),
                hash_offer_id(context.seed, &offer.id),
            ),
            id: offer.id.clone(),
            agent_id: offer.agent_id.clone(),
            agent,
            role: role.map_or_else(Role::star, Role::from),
            pools,
        })
    }

    /// Places an instance. `others` are those of the same definition; who is placed is to be
    /// [added](Spread::add) to them.
    ///
    /// # Errors
    /// Why there is no place. Nothing is taken then.
    pub fn place(
        &mut self,
        requirements: &ResourceRequirements,
        tracker: &ConstraintTracker,
    ) -> Result<OfferMatch, MismatchReason> {
        let MatchPlan {
            allocations,
            ports,
            last_port,
            ..
        } = self.plan(requirements, tracker)?;
        if let Some(last) = last_port {
            self.next_port = last + 1;
        }
        let mut allocated = Vec::with_capacity(allocations.len());
        for allocation in allocations {
            let remaining = &mut self.pools[allocation.pool].remaining;
            remaining.value.subtract(&allocation.value);
            let value = allocation.value;
            let part = Resource {
                value,
                ..remaining.clone()
            };
            allocated.push((part, allocation.volume));
        }
        let reservation = requirements.reservation.as_ref().filter(|it| it.is_new);
        let Some(reservation) = reservation else {
            let resources = allocated.iter().map(|(it, _)| it.to_wire());
            return Ok(OfferMatch {
                resources: resources.collect(),
                ports,
                operations: Vec::new(),
            });
        };
        Ok(plan::match_with_new_reservation(
            reservation,
            &requirements.role,
            allocated,
            ports,
        ))
    }

    /// Why there is no place for an instance, if there is none.
    pub fn mismatch_reason(
        &self,
        requirements: &ResourceRequirements,
        tracker: &ConstraintTracker,
    ) -> Option<MismatchReason> {
        self.plan(requirements, tracker).err()
    }

    fn plan<'a>(
        &'a self,
        requirements: &'a ResourceRequirements,
        tracker: &ConstraintTracker,
    ) -> Result<MatchPlan<'a>, MismatchReason> {
        let mut plan = MatchPlan::new(self, requirements);
        let existing = requirements.reservation.as_ref().filter(|it| !it.is_new);
        match existing {
            Some(reservation) if !plan.match_existing_reservation(reservation) => {
                return Err(MismatchReason::NoCorrespondingReservationFound);
            }
            None if self.role != requirements.role || !plan.has_usable_pool() => {
                return Err(MismatchReason::UnfulfilledRole);
            }
            _ => {}
        }
        if self.is_remote_region && !tracker.has_fault_domain_constraint()
            || tracker.first_violated(&self.agent).is_some()
        {
            return Err(MismatchReason::UnfulfilledConstraint);
        }
        if self.is_draining {
            return Err(MismatchReason::AgentMaintenance);
        }
        plan.match_scalar("cpus", requirements.cpus, MismatchReason::InsufficientCpus)?;
        plan.match_scalar("mem", requirements.mem, MismatchReason::InsufficientMemory)?;
        plan.match_disks()?;
        plan.match_scalar("gpus", requirements.gpus, MismatchReason::InsufficientGpus)?;
        plan.match_ports()?;
        let wastes_gpus =
            self.has_gpus && requirements.gpus.is_zero() && !requirements.may_waste_gpus;
        if wastes_gpus && existing.is_none() {
            return Err(MismatchReason::DeclinedScarceResources);
        }
        Ok(plan)
    }

    /// Whose claims are here, unused.
    pub fn reservation_owners(&self) -> Vec<ReservationOwner> {
        let mut owners: Vec<ReservationOwner> = self
            .pools
            .iter()
            .filter_map(|it| it.owner.clone())
            .collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }

    /// Gives back what is claimed here by one who does not need it any more, volumes and their data
    /// included: the operations for an ACCEPT, none when nothing is left.
    pub fn release_reservation(&mut self, owner: &ReservationOwner) -> Vec<wire::offer::Operation> {
        let is_owned = |it: &mut ResourcePool| it.owner.as_ref() == Some(owner);
        let released = self.pools.extract_if(.., is_owned);
        let all: Resources = released.map(|it| it.remaining).collect();
        let volumes = all.persistent_volumes().to_wire();
        let resources = all.without_volumes().to_wire();
        let mut operations = Vec::new();
        if !volumes.is_empty() {
            operations.push(wire::offer::Operation {
                r#type: Some(operation::Type::Destroy as i32),
                destroy: Some(operation::Destroy { volumes }),
                ..wire::offer::Operation::default()
            });
        }
        if !resources.is_empty() {
            operations.push(wire::offer::Operation {
                r#type: Some(operation::Type::Unreserve as i32),
                unreserve: Some(operation::Unreserve { resources }),
                ..wire::offer::Operation::default()
            });
        }
        operations
    }

    /// What is left, whoever may use it: `cpus`, `mem`, `disk` or `gpus`.
    pub fn remaining(&self, name: &str) -> Scalar {
        let pools = self.pools.iter().filter(|it| &*it.remaining.name == name);
        let amounts = pools.filter_map(|it| it.remaining.amount());
        amounts.fold(Scalar::ZERO, Scalar::saturating_add)
    }
}

/// Whether the machine is, or will soon be, taken down.
fn is_draining(offer: &wire::Offer, context: &MatchContext) -> bool {
    let (Some(draining_window), Some(unavailability)) =
        (context.draining_window, &offer.unavailability)
    else {
        return false;
    };
    let start = Timestamp(unavailability.start.nanoseconds / 1_000_000);
    let duration = unavailability.duration.map(|it| it.nanoseconds / 1_000_000);
    let is_over = duration.is_some_and(|it| start.0.saturating_add(it) < context.now.0);
    context.now.after(draining_window) >= start && !is_over
}

fn hash_offer_id(seed: u64, id: &wire::OfferId) -> u64 {
    hash::bytes(seed, id.value.as_bytes())
}

/// One of the ports by chance, so that a port is not used again as soon as its task has ended: load
/// balancers may not know yet.
fn random_start_port(ports: &Ranges, random: u64) -> u64 {
    let mut nth = random % ports.count().max(1);
    for range in ports.iter() {
        if nth < range.len() {
            return range.begin + nth;
        }
        nth -= range.len();
    }
    0
}
