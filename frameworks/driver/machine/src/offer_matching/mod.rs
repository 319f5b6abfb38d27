//! What an offer has room for.
//!
//! A [`Room`] is an offer with what is left of it while instances are placed on it. [`Room::place`]
//! answers what the task is to be given, or the first [`Reason`] why there is no place.
//!
//! An instance can have a [`Claim`]: resources and volumes that are reserved for it alone. It is made with
//! the first launch, in the same ACCEPT, and later launches are bound to it.

mod requirements;
mod plan;
mod mismatch_reason;

pub use requirements::{Claim, Demand, Disk, Owner, Port, Volume};
pub use mismatch_reason::Reason;

use crate::{
    Timestamp,
    constraint::{Agent, Spread},
};
use plan::Plan;
use std::time::Duration;
use tepui_model::{
    Resource, Resources, Role, Scalar, hash,
    resources::{Error, Ranges},
    wire::{self, offer::operation},
};

/// What is known beside the offer.
#[derive(Clone, Debug, Default)]
pub struct Terms {
    /// The time.
    pub now: Timestamp,
    /// Machines that are taken down within this time are left alone; `None`: they are used to the end.
    pub draining: Option<Duration>,
    /// The masters' region: others are for those with a constraint about regions or zones.
    pub region: Option<String>,
    /// Ports are chosen by it.
    pub seed: u64,
}

/// An offer, and what is left of it.
#[derive(Clone, Debug)]
pub struct Room {
    /// The offer.
    pub id: wire::OfferId,
    /// The agent's id.
    pub agent_id: wire::AgentId,
    /// Where it is.
    pub agent: Agent,
    /// The role that it is offered to.
    pub role: Role,
    is_far: bool,
    is_leaving: bool,
    has_gpus: bool,
    pools: Vec<Pool>,
    /// Where the search for a free port begins.
    next_port: u64,
}

/// So much of one kind.
#[derive(Clone, Debug)]
struct Pool {
    left: Resource,
    owner: Option<Owner>,
}

/// What a task is given.
#[derive(Clone, Debug, PartialEq)]
pub struct Placement {
    /// For `TaskInfo.resources`.
    pub resources: Vec<wire::Resource>,
    /// For each port that was asked for.
    pub ports: Vec<Option<u16>>,
    /// What is to be done in the same ACCEPT, before LAUNCH: the claim is made.
    pub before: Vec<wire::offer::Operation>,
}

impl Room {
    /// All of an offer.
    ///
    /// # Errors
    /// Its resources make no sense.
    pub fn new(offer: &wire::Offer, terms: &Terms) -> Result<Room, Error> {
        let resources = Resources::from_wire(&offer.resources)?;
        let pools = resources.iter().map(|it| Pool {
            owner: it.reservations.last().and_then(Owner::of),
            left: it.clone(),
        });
        let mut pools: Vec<Pool> = pools.collect();
        // What others cannot use goes first.
        pools.sort_by_key(|it| it.left.is_unreserved());
        let allocation = offer.allocation_info.as_ref();
        let role = allocation.and_then(|it| it.role.as_deref());
        let agent = Agent::from(offer);
        let is_far = match (&terms.region, &agent.region) {
            (Some(near), Some(region)) => **region != **near,
            _ => false,
        };
        Ok(Room {
            is_far,
            is_leaving: is_leaving(offer, terms),
            has_gpus: resources.gpus().is_some_and(|it| !it.is_zero()),
            next_port: first_port(&resources.ports(), hash_of(terms.seed, &offer.id)),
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
    pub fn place(&mut self, demand: &Demand, others: &Spread) -> Result<Placement, Reason> {
        let Plan {
            takes,
            ports,
            last_port,
            ..
        } = self.plan(demand, others)?;
        if let Some(last) = last_port {
            self.next_port = last + 1;
        }
        let mut given = Vec::with_capacity(takes.len());
        for take in takes {
            let left = &mut self.pools[take.pool].left;
            left.value.subtract(&take.value);
            let value = take.value;
            let part = Resource {
                value,
                ..left.clone()
            };
            given.push((part, take.volume));
        }
        let claim = demand.claim.as_ref().filter(|it| it.is_new);
        let Some(claim) = claim else {
            let resources = given.iter().map(|(it, _)| it.to_wire());
            return Ok(Placement {
                resources: resources.collect(),
                ports,
                before: Vec::new(),
            });
        };
        Ok(plan::claimed(claim, &demand.role, given, ports))
    }

    /// Why there is no place for an instance, if there is none.
    pub fn refusal(&self, demand: &Demand, others: &Spread) -> Option<Reason> {
        self.plan(demand, others).err()
    }

    fn plan<'a>(&'a self, demand: &'a Demand, others: &Spread) -> Result<Plan<'a>, Reason> {
        let mut plan = Plan::new(self, demand);
        let held = demand.claim.as_ref().filter(|it| !it.is_new);
        match held {
            Some(claim) if !plan.hold(claim) => {
                return Err(Reason::NoCorrespondingReservationFound);
            }
            None if self.role != demand.role || !plan.finds_anything() => {
                return Err(Reason::UnfulfilledRole);
            }
            _ => {}
        }
        if self.is_far && !others.names_domains() || others.obstacle(&self.agent).is_some() {
            return Err(Reason::UnfulfilledConstraint);
        }
        if self.is_leaving {
            return Err(Reason::AgentMaintenance);
        }
        plan.amount("cpus", demand.cpus, Reason::InsufficientCpus)?;
        plan.amount("mem", demand.mem, Reason::InsufficientMemory)?;
        plan.disks()?;
        plan.amount("gpus", demand.gpus, Reason::InsufficientGpus)?;
        plan.ports()?;
        let wastes_gpus = self.has_gpus && demand.gpus.is_zero() && !demand.may_waste_gpus;
        if wastes_gpus && held.is_none() {
            return Err(Reason::DeclinedScarceResources);
        }
        Ok(plan)
    }

    /// Whose claims are here, unused.
    pub fn owners(&self) -> Vec<Owner> {
        let mut owners: Vec<Owner> = self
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
    pub fn release(&mut self, owner: &Owner) -> Vec<wire::offer::Operation> {
        let is_theirs = |it: &mut Pool| it.owner.as_ref() == Some(owner);
        let released = self.pools.extract_if(.., is_theirs);
        let all: Resources = released.map(|it| it.left).collect();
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
    pub fn left(&self, name: &str) -> Scalar {
        let pools = self.pools.iter().filter(|it| &*it.left.name == name);
        let amounts = pools.filter_map(|it| it.left.amount());
        amounts.fold(Scalar::ZERO, Scalar::saturating_add)
    }
}

/// Whether the machine is, or will soon be, taken down.
fn is_leaving(offer: &wire::Offer, terms: &Terms) -> bool {
    let (Some(draining), Some(unavailability)) = (terms.draining, &offer.unavailability) else {
        return false;
    };
    let start = Timestamp(unavailability.start.nanoseconds / 1_000_000);
    let duration = unavailability.duration.map(|it| it.nanoseconds / 1_000_000);
    let is_over = duration.is_some_and(|it| start.0.saturating_add(it) < terms.now.0);
    terms.now.after(draining) >= start && !is_over
}

fn hash_of(seed: u64, id: &wire::OfferId) -> u64 {
    hash::bytes(seed, id.value.as_bytes())
}

/// One of the ports by chance, so that a port is not used again as soon as its task has ended: load
/// balancers may not know yet.
fn first_port(ports: &Ranges, draw: u64) -> u64 {
    let mut nth = draw % ports.count().max(1);
    for range in ports.iter() {
        if nth < range.len() {
            return range.begin + nth;
        }
        nth -= range.len();
    }
    0
}
