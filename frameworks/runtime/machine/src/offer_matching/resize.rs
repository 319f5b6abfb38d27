//! Changes the size of an instance's reservation, on the agent that has its volumes.
//!
//! Amounts are CPUs, memory and the disk space outside volumes, in this order.

use super::{InstanceReservation, MismatchReason, OfferRemainder, ReservationOwner, ResourcePool};
use tepui_model::{
    Resource, Resources, Scalar,
    resources::{Reservation, Value},
    wire::offer::{Operation, operation},
};

const RESIZABLE: [(&str, MismatchReason); 3] = [
    ("cpus", MismatchReason::InsufficientCpus),
    ("mem", MismatchReason::InsufficientMemory),
    ("disk", MismatchReason::InsufficientDisk),
];

impl ResourcePool {
    /// Returns whether this is an ordinary amount of `name` that is reserved for `owner`, or with
    /// `None` unreserved.
    fn is_plain(&self, name: &str, owner: Option<&ReservationOwner>) -> bool {
        let it = &self.remaining;
        &*it.name == name
            && it.disk.is_none()
            && !it.revocable
            && self.owner.as_ref() == owner
            && it.is_unreserved() == owner.is_none()
    }
}

fn with_amount(resource: &Resource, amount: Scalar) -> Resource {
    Resource {
        value: Value::Scalar(amount),
        ..resource.clone()
    }
}

impl OfferRemainder {
    /// Makes the offered part of a reservation hold at least `amounts`. Returns no operation if it
    /// does already, which is the only proof that an earlier one has succeeded.
    ///
    /// # Errors
    /// Returns the resource that the agent lacks.
    pub fn enlarge_reservation(
        &mut self,
        reservation: &InstanceReservation,
        amounts: [Scalar; 3],
    ) -> Result<Vec<Operation>, MismatchReason> {
        let mut missing = self.plain_amounts(Some(&reservation.owner));
        for (missing, needed) in missing.iter_mut().zip(amounts) {
            *missing = needed.saturating_sub(*missing);
        }
        self.check_free(missing, [Scalar::ZERO; 3])?;
        let reservation = reservation.to_mesos_reservation(&self.role);
        Ok(Vec::from_iter(self.reserve(missing, &reservation)))
    }

    /// Unreserves what the offered part of a reservation holds beyond `amounts`.
    pub fn shrink_reservation(
        &mut self,
        owner: &ReservationOwner,
        amounts: [Scalar; 3],
    ) -> Option<Operation> {
        let mut surplus = self.plain_amounts(Some(owner));
        for (surplus, kept) in surplus.iter_mut().zip(amounts) {
            *surplus = surplus.saturating_sub(kept);
        }
        unreserve(&self.take(surplus, Some(owner)))
    }

    /// Gives a reservation that no task uses exactly `amounts`, and grows its volumes to their
    /// sizes. Returns no operation if it fits already, or if a volume is not on offer. The result can
    /// be used only with the next offer.
    ///
    /// # Errors
    /// Returns the resource that the agent lacks.
    pub fn refit_reservation(
        &mut self,
        reservation: &InstanceReservation,
        mut amounts: [Scalar; 3],
    ) -> Result<Vec<Operation>, MismatchReason> {
        let volumes = reservation.volumes.iter().map(|request| {
            let mut offered = self.pools.iter().map(|it| &it.remaining);
            let volume = offered.find(|it| it.persistence_id() == Some(&request.id))?;
            Some((
                volume.clone(),
                request.size.saturating_sub(volume.amount()?),
            ))
        });
        let mut volumes: Vec<(Resource, Scalar)> =
            volumes.collect::<Option<_>>().unwrap_or_default();
        // An addition must be reserved exactly as its volume is.
        let Some(identity) = volumes
            .first()
            .and_then(|it| it.0.reservations.last().cloned())
        else {
            return Ok(Vec::new());
        };
        volumes.retain(|(_, growth)| !growth.is_zero());
        let held = self.plain_amounts(Some(&reservation.owner));
        if held == amounts && volumes.is_empty() {
            return Ok(Vec::new());
        }
        amounts[2] = volumes
            .iter()
            .fold(amounts[2], |sum, it| sum.saturating_add(it.1));
        self.check_free(amounts, held)?;
        let released = self.take(held, Some(&reservation.owner));
        self.pools.extend(released.iter().map(|it| ResourcePool {
            remaining: Resource {
                reservations: Default::default(),
                ..it.clone()
            },
            owner: None,
        }));
        let mut operations = Vec::new();
        operations.extend(unreserve(&released));
        operations.extend(self.reserve(amounts, &identity));
        for (volume, growth) in volumes {
            let addition = Resource {
                disk: None,
                ..with_amount(&volume, growth)
            };
            operations.push(Operation {
                r#type: Some(operation::Type::GrowVolume as i32),
                grow_volume: Some(operation::GrowVolume {
                    volume: volume.to_wire(),
                    addition: addition.to_wire(),
                }),
                ..Operation::default()
            });
        }
        Ok(operations)
    }

    fn plain_amounts(&self, owner: Option<&ReservationOwner>) -> [Scalar; 3] {
        RESIZABLE.map(|(name, _)| {
            let pools = self.pools.iter().filter(|it| it.is_plain(name, owner));
            let amounts = pools.filter_map(|it| it.remaining.amount());
            amounts.fold(Scalar::ZERO, Scalar::saturating_add)
        })
    }

    /// Checks that the unreserved resources cover `needed` together with `held`.
    fn check_free(&self, needed: [Scalar; 3], held: [Scalar; 3]) -> Result<(), MismatchReason> {
        let free = self.plain_amounts(None);
        let lacking =
            (0..RESIZABLE.len()).find(|it| free[*it].saturating_add(held[*it]) < needed[*it]);
        lacking.map_or(Ok(()), |it| Err(RESIZABLE[it].1))
    }

    /// Subtracts up to `amounts` from the pools of `owner`, and returns them.
    fn take(&mut self, amounts: [Scalar; 3], owner: Option<&ReservationOwner>) -> Resources {
        let mut taken = Resources::new();
        for ((name, _), mut needed) in RESIZABLE.into_iter().zip(amounts) {
            for pool in self.pools.iter_mut().filter(|it| it.is_plain(name, owner)) {
                let part = needed.min(pool.remaining.amount().unwrap_or_default());
                if !part.is_zero() {
                    needed = needed.saturating_sub(part);
                    taken.push(with_amount(&pool.remaining, part));
                    pool.remaining.value.subtract(&Value::Scalar(part));
                }
            }
        }
        taken
    }

    fn reserve(&mut self, amounts: [Scalar; 3], reservation: &Reservation) -> Option<Operation> {
        let taken = self.take(amounts, None);
        let resources = taken
            .map(|it| it.with_reservation(reservation.clone()))
            .to_wire();
        (!resources.is_empty()).then(|| Operation {
            r#type: Some(operation::Type::Reserve as i32),
            reserve: Some(operation::Reserve {
                resources,
                source: Vec::new(),
            }),
            ..Operation::default()
        })
    }
}

/// Returns the operation that unreserves `resources`, unless there are none.
pub(super) fn unreserve(resources: &Resources) -> Option<Operation> {
    (!resources.is_empty()).then(|| Operation {
        r#type: Some(operation::Type::Unreserve as i32),
        unreserve: Some(operation::Unreserve {
            resources: resources.to_wire(),
        }),
        ..Operation::default()
    })
}
