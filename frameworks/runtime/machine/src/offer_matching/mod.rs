//! Offer matching: fits instances into the resources of an offer.
//!
//! An [`OfferRemainder`] tracks what is left of an offer while instances are placed on it.
//! [`OfferRemainder::place`] returns the resources for a task, or the first [`MismatchReason`] that
//! rules the offer out.
//!
//! An instance can have an [`InstanceReservation`]: resources and persistent volumes that are
//! dynamically reserved for it alone. The reservation is created in the same ACCEPT as the first
//! launch, and later launches must use it.

mod freed_ports;
mod mismatch_reason;
mod plan;
mod requirements;
mod resize;

pub use freed_ports::FreedPorts;
pub use mismatch_reason::MismatchReason;
pub use requirements::{
    DiskType, InstanceReservation, PortRequest, ReservationOwner, ResourceRequirements,
    VolumeContents, VolumeRequest,
};

use crate::Timestamp;
use plan::MatchPlan;
use std::{sync::Arc, time::Duration};
use tepui_model::{
    Resource, Resources, Role, Scalar, hash,
    resources::{Error, Ranges},
    wire::{self, offer::operation},
};
use tepui_workload::hardware::{CORES, cpus_of_cores};
use tepui_workload::offers::{
    ENGINE_DOWN_ATTRIBUTE, FAULTY_GPUS_ATTRIBUTE, HINTS_ATTRIBUTE, NETWORKS_DOWN_ATTRIBUTE,
    OfferHints, lacks_network,
};
use tepui_workload::room::Room;
use tepui_workload::{
    constraint::{AgentFields, ConstraintTracker},
    runtimes::{AgentRuntimes, EngineObstacle, RUNTIMES_ATTRIBUTE},
};

/// The inputs to offer matching other than the offer and the instance.
#[derive(Clone, Debug, Default)]
pub struct MatchContext {
    /// The current wall-clock time.
    pub now: Timestamp,
    /// Hosts whose maintenance starts within this time are not used. With `None`, maintenance
    /// schedules are ignored.
    pub draining_window: Option<Duration>,
    /// The masters' region. Agents in other regions take only instances that have a region or zone
    /// constraint.
    pub region: Option<String>,
    /// The seed for choosing random ports.
    pub seed: u64,
}

/// An offer and its resources that are not yet assigned to an instance.
#[derive(Clone, Debug)]
pub struct OfferRemainder {
    /// The offer's ID.
    pub id: wire::OfferId,
    /// The agent's ID.
    pub agent_id: wire::AgentId,
    /// The agent's IP address, or its host name if the offer has none.
    pub address: String,
    /// The agent's fields, for evaluating constraints.
    pub agent: AgentFields,
    /// The role that the offer is allocated to.
    pub role: Role,
    /// Ports that are chosen only if no other is free.
    pub freed_ports: Option<Arc<FreedPorts>>,
    /// What the master has added for the built-in schedulers.
    pub hints: OfferHints,
    is_remote_region: bool,
    is_draining: bool,
    is_engine_down: bool,
    runtimes: AgentRuntimes,
    networks_down: Option<String>,
    has_gpus: bool,
    pools: Vec<ResourcePool>,
    /// The port at which the next search for a free port starts.
    next_port: u64,
}

impl From<&OfferRemainder> for Room {
    fn from(offer: &OfferRemainder) -> Room {
        Room::from(Room::NAMES.map(|name| offer.remaining(name)))
    }
}

impl From<&ResourceRequirements> for Room {
    fn from(needs: &ResourceRequirements) -> Room {
        Room::from([needs.cpus, needs.mem, needs.disk, needs.gpus])
    }
}

/// The remaining amount of one resource in the offer.
#[derive(Clone, Debug)]
struct ResourcePool {
    remaining: Resource,
    owner: Option<ReservationOwner>,
}

/// The resources assigned to a task by a successful match.
#[derive(Clone, Debug, PartialEq)]
pub struct OfferMatch {
    /// The value for `TaskInfo.resources`.
    pub resources: Vec<wire::Resource>,
    /// The host port for each requested port, in order.
    pub ports: Vec<Option<u16>>,
    /// The RESERVE and CREATE operations for a new reservation. They must precede LAUNCH in the
    /// same ACCEPT.
    pub operations: Vec<wire::offer::Operation>,
}

impl OfferRemainder {
    /// Starts with all of an offer's resources.
    ///
    /// # Errors
    /// The offer's resources are invalid.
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
        // Use reserved resources first, since other roles cannot use them.
        pools.sort_by_key(|it| it.remaining.is_unreserved());
        let allocation = offer.allocation_info.as_ref();
        let role = allocation.and_then(|it| it.role.as_deref());
        let mut agent = AgentFields::from(offer);
        // Instances store their agent's attributes, and these are transient.
        let hints = agent.attributes.remove(HINTS_ATTRIBUTE);
        let hints: OfferHints = hints
            .and_then(|it| serde_json::from_str(&it).ok())
            .unwrap_or_default();
        let is_engine_down = agent.attributes.remove(ENGINE_DOWN_ATTRIBUTE).is_some();
        agent.attributes.remove(FAULTY_GPUS_ATTRIBUTE);
        let runtimes = agent.attributes.remove(RUNTIMES_ATTRIBUTE);
        let is_remote_region = match (&context.region, &agent.region) {
            (Some(local_region), Some(region)) => **region != **local_region,
            _ => false,
        };
        let ip = offer.url.as_ref().and_then(|it| it.address.ip.as_ref());
        Ok(OfferRemainder {
            address: ip.unwrap_or(&offer.hostname).clone(),
            freed_ports: None,
            is_remote_region,
            is_engine_down,
            runtimes: AgentRuntimes::from_name(runtimes.as_deref()),
            networks_down: agent
                .attributes
                .remove(NETWORKS_DOWN_ATTRIBUTE)
                .map(|it| it.to_string()),
            is_draining: is_draining(offer, context),
            has_gpus: !hints.has_detected_gpus && resources.gpus().is_some_and(|it| !it.is_zero()),
            hints,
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

    /// Matches an instance against the offer and subtracts its resources. `tracker` holds the other
    /// instances of the same app or job; on success the caller must [add](ConstraintTracker::add)
    /// the new one to it.
    ///
    /// # Errors
    /// Returns why the offer does not match. Nothing is subtracted in that case.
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

    /// Returns why an instance does not match, if it does not, without consuming resources.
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
        let obstacle = requirements
            .runtime
            .obstacle(self.runtimes, self.is_engine_down);
        if self.is_draining
            || obstacle == Some(EngineObstacle::Down)
            || lacks_network(self.networks_down.as_deref(), &requirements.networks)
        {
            return Err(MismatchReason::AgentMaintenance);
        }
        if obstacle == Some(EngineObstacle::Absent) {
            return Err(MismatchReason::NoDockerEngine);
        }
        let cores = requirements.scalars.get(CORES);
        let cpus = cores.map_or(requirements.cpus, |cores| {
            cpus_of_cores(*cores, &self.agent)
        });
        plan.match_scalar("cpus", cpus, MismatchReason::InsufficientCpus)?;
        plan.match_scalar("mem", requirements.mem, MismatchReason::InsufficientMemory)?;
        plan.match_disks()?;
        plan.match_scalar("gpus", requirements.gpus, MismatchReason::InsufficientGpus)?;
        for (name, amount) in &requirements.scalars {
            let reason = match name.as_str() {
                CORES => MismatchReason::InsufficientCores,
                _ => MismatchReason::InsufficientCustomResources,
            };
            plan.match_scalar(name, *amount, reason)?;
        }
        plan.match_ports()?;
        let wastes_gpus =
            self.has_gpus && requirements.gpus.is_zero() && !requirements.may_waste_gpus;
        if wastes_gpus && existing.is_none() {
            return Err(MismatchReason::DeclinedScarceResources);
        }
        Ok(plan)
    }

    /// Returns the owners of the instance reservations in this offer.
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

    /// Returns the part of the offer that is reserved for an owner, whether or not the agent takes
    /// new instances now.
    pub fn reserved_for(&self, owner: &ReservationOwner) -> OfferRemainder {
        let mut part = self.clone();
        part.pools.retain(|it| it.owner.as_ref() == Some(owner));
        (part.is_remote_region, part.is_draining, part.is_engine_down) = (false, false, false);
        (part.runtimes, part.networks_down) = (AgentRuntimes::Engine, None);
        part
    }

    /// Returns the role of the first instance reservation in this offer.
    pub fn reservation_role(&self) -> Option<&Role> {
        let pool = self.pools.iter().find(|it| it.owner.is_some())?;
        pool.remaining.reservation_role()
    }

    /// Returns the persistence IDs of the volumes in this offer.
    pub fn volume_ids(&self) -> impl Iterator<Item = &str> {
        let ids = self.pools.iter();
        ids.filter_map(|it| Some(it.remaining.persistence_id()?.as_str()))
    }

    /// Releases an owner's reservation, including its volumes and their data. Returns the DESTROY
    /// and UNRESERVE operations for an ACCEPT, or none if the offer holds nothing of that owner.
    pub fn release_reservation(&mut self, owner: &ReservationOwner) -> Vec<wire::offer::Operation> {
        let is_owned = |it: &mut ResourcePool| it.owner.as_ref() == Some(owner);
        let released = self.pools.extract_if(.., is_owned);
        let all: Resources = released.map(|it| it.remaining).collect();
        let volumes = all.persistent_volumes().to_wire();
        let mut operations = Vec::new();
        if !volumes.is_empty() {
            operations.push(wire::offer::Operation {
                r#type: Some(operation::Type::Destroy as i32),
                destroy: Some(operation::Destroy { volumes }),
                ..wire::offer::Operation::default()
            });
        }
        operations.extend(resize::unreserve(&all.without_volumes()));
        operations
    }

    /// Returns the remaining amount of `cpus`, `mem`, `disk` or `gpus`, reserved or not.
    pub fn remaining(&self, name: &str) -> Scalar {
        let pools = self.pools.iter().filter(|it| &*it.remaining.name == name);
        let amounts = pools.filter_map(|it| it.remaining.amount());
        amounts.fold(Scalar::ZERO, Scalar::saturating_add)
    }
}

/// Returns whether the host is in a maintenance window or will enter one within the draining
/// window.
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

/// Picks a random port from `ports`. A port that was freed by another framework or leader term,
/// and so is not among the [`FreedPorts`], is then unlikely to be reused at once.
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
