//! Plans which resources of an offer one instance would use. Nothing is subtracted until every
//! requirement is met.

use super::{
    DiskType, InstanceReservation, MismatchReason, OfferMatch, OfferRemainder, PortRequest,
    ResourcePool, ResourceRequirements, VolumeRequest,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_model::{
    Resource, Resources, Role, Scalar,
    resources::{DiskInfo, DiskKind, Persistence, Ranges, Value},
    wire::{self, offer::operation, volume::Mode},
};
use tepui_workload::constraint::AgentFields;

/// A tentative allocation from the resource pools of an offer.
pub(super) struct MatchPlan<'a> {
    offer: &'a OfferRemainder,
    requirements: &'a ResourceRequirements,
    pub allocations: Vec<PoolAllocation>,
    /// The host port for each requested port, in order.
    pub ports: Vec<Option<u16>>,
    /// The last port that was chosen for a [`PortRequest::Any`].
    pub last_port: Option<u64>,
    /// Set while ports are matched that an existing reservation does not have.
    lacks_reserved_ports: bool,
}

/// The part of one pool that a plan uses.
pub(super) struct PoolAllocation {
    pub pool: usize,
    pub value: Value,
    /// The index of the reservation's volume that is created on this part.
    pub volume: Option<usize>,
}

impl<'a> MatchPlan<'a> {
    pub fn new(offer: &'a OfferRemainder, requirements: &'a ResourceRequirements) -> MatchPlan<'a> {
        MatchPlan {
            offer,
            requirements,
            allocations: Vec::new(),
            ports: Vec::new(),
            last_port: None,
            lacks_reserved_ports: false,
        }
    }

    /// Returns whether the instance may use a pool, based on its reservation. Revocable and shared
    /// resources are never used.
    fn may_use(&self, pool: &ResourcePool) -> bool {
        let remaining = &pool.remaining;
        let is_eligible = match &self.requirements.reservation {
            Some(reservation) if reservation.is_new => remaining.is_unreserved(),
            Some(reservation) => {
                pool.owner.as_ref() == Some(&reservation.owner)
                    || self.lacks_reserved_ports && remaining.is_unreserved()
            }
            None => {
                let accepted_roles = &self.requirements.accepted_roles;
                let accepts = match remaining.reservation_role() {
                    Some(role) => accepted_roles.contains(role),
                    None => accepted_roles.iter().any(Role::is_star),
                };
                accepts && pool.owner.is_none()
            }
        };
        is_eligible && !remaining.revocable && !remaining.shared
    }

    /// Returns the usable pools of one resource, with their indexes.
    fn usable_pools(&self, name: &str) -> impl Iterator<Item = (usize, &'a ResourcePool)> {
        let pools = self.offer.pools.iter().enumerate();
        pools.filter(move |(_, it)| &*it.remaining.name == name && self.may_use(it))
    }

    pub fn has_usable_pool(&self) -> bool {
        self.offer.pools.iter().any(|it| self.may_use(it))
    }

    /// Returns the amount of a pool that is left after this plan's allocations so far.
    fn available(&self, index: usize, pool: &ResourcePool) -> Scalar {
        let planned = self.allocations.iter().filter(|it| it.pool == index);
        let planned = planned.filter_map(|it| it.value.as_scalar());
        let remaining = pool.remaining.amount().unwrap_or_default();
        planned.fold(remaining, Scalar::saturating_sub)
    }

    /// Allocates `needed` of a scalar resource, from several pools if necessary.
    pub fn match_scalar(
        &mut self,
        name: &str,
        needed: Scalar,
        reason: MismatchReason,
    ) -> Result<(), MismatchReason> {
        self.allocate_scalar(name, needed, None, |it| it.disk.is_none())
            .then_some(())
            .ok_or(reason)
    }

    fn allocate_scalar(
        &mut self,
        name: &str,
        mut needed: Scalar,
        volume: Option<usize>,
        fits: impl Fn(&Resource) -> bool,
    ) -> bool {
        let (offer, initial_len) = (self.offer, self.allocations.len());
        for (pool, it) in offer.pools.iter().enumerate() {
            if needed.is_zero() {
                break;
            }
            if &*it.remaining.name != name || !fits(&it.remaining) || !self.may_use(it) {
                continue;
            }
            let part = self.available(pool, it).min(needed);
            if !part.is_zero() {
                needed = needed.saturating_sub(part);
                let value = Value::Scalar(part);
                self.allocations.push(PoolAllocation {
                    pool,
                    value,
                    volume,
                });
            }
        }
        if !needed.is_zero() {
            self.allocations.truncate(initial_len);
        }
        needed.is_zero()
    }

    /// Allocates the volumes of an existing reservation. Returns `false` if a volume is missing or
    /// the offer contains no part of the reservation.
    pub fn match_existing_reservation(&mut self, reservation: &InstanceReservation) -> bool {
        for volume in &reservation.volumes {
            let mut pools = self.usable_pools("disk");
            let found = pools.find(|(_, it)| it.remaining.persistence_id() == Some(&volume.id));
            let Some((pool, it)) = found.filter(|(_, it)| !it.remaining.is_empty()) else {
                return false;
            };
            let value = it.remaining.value.clone();
            drop(pools);
            self.allocations.push(PoolAllocation {
                pool,
                value,
                volume: None,
            });
        }
        self.has_usable_pool()
    }

    /// Allocates new volumes, largest first, and then the sandbox's disk space.
    pub fn match_disks(&mut self) -> Result<(), MismatchReason> {
        let reservation = self
            .requirements
            .reservation
            .as_ref()
            .filter(|it| it.is_new);
        let volumes = reservation.map_or(&[][..], |it| &it.volumes);
        let mut order: Vec<usize> = (0..volumes.len()).collect();
        order.sort_by_key(|it| std::cmp::Reverse(volumes[*it].size));
        for index in order {
            if !self.match_volume(index, &volumes[index]) {
                return Err(MismatchReason::InsufficientDisk);
            }
        }
        self.match_scalar(
            "disk",
            self.requirements.disk,
            MismatchReason::InsufficientDisk,
        )
    }

    fn match_volume(&mut self, index: usize, volume: &VolumeRequest) -> bool {
        if volume.disk == DiskType::Root {
            return self.allocate_scalar("disk", volume.size, Some(index), |it| it.disk.is_none());
        }
        let candidates = self.usable_pools("disk");
        let candidates = candidates.filter(|(_, it)| disk_matches_volume(volume, &it.remaining));
        let candidates = candidates.map(|(pool, it)| (self.available(pool, it), pool));
        let found = match volume.disk {
            // Use the whole of the smallest disk that is large enough.
            DiskType::Mount => {
                let largest = volume.max_size.unwrap_or(Scalar::MAX);
                let range = volume.size..=largest;
                candidates
                    .filter(|(remaining, _)| range.contains(remaining))
                    .min()
            }
            // Use the disk with the most free space, so that disks fill evenly.
            _ => candidates
                .max()
                .filter(|(remaining, _)| *remaining >= volume.size),
        };
        let Some((remaining, pool)) = found else {
            return false;
        };
        let size = match volume.disk {
            DiskType::Mount => remaining,
            _ => volume.size,
        };
        self.allocations.push(PoolAllocation {
            pool,
            value: Value::Scalar(size),
            volume: Some(index),
        });
        true
    }

    /// Allocates a host port for each port request.
    pub fn match_ports(&mut self) -> Result<(), MismatchReason> {
        let reservation = self.requirements.reservation.as_ref();
        let mut result = self.match_usable_ports();
        // An instance that has moved to another network may need ports that it never reserved.
        if result.is_err() && reservation.is_some_and(|reservation| !reservation.is_new) {
            self.ports.clear();
            self.lacks_reserved_ports = true;
            result = self.match_usable_ports();
            self.lacks_reserved_ports = false;
        }
        result
    }

    fn match_usable_ports(&mut self) -> Result<(), MismatchReason> {
        let requested = &self.requirements.ports;
        if requested.is_empty() {
            return Ok(());
        }
        let pools: Vec<(usize, &Ranges)> = self
            .usable_pools("ports")
            .filter_map(|(index, it)| Some((index, it.remaining.value.as_ranges()?)))
            .collect();
        let exact = requested.iter().filter_map(|it| match it {
            PortRequest::Exactly(number) => Some(u64::from(*number)),
            PortRequest::None | PortRequest::Any => None,
        });
        let exact: BTreeSet<u64> = exact.collect();
        let mut taken: BTreeMap<usize, Vec<(u64, u64)>> = BTreeMap::new();
        let start = self.offer.next_port;
        let (mut from, mut wrapped) = (start, false);
        let freed = self.offer.freed_ports.as_deref();
        let is_skipped = |it: u64| exact.contains(&it) || freed.is_some_and(|all| all.contains(it));
        let holder = |number: u64| {
            let mut holding = pools.iter().filter(|(_, it)| it.contains_number(number));
            holding.next().map(|(pool, _)| (number, *pool))
        };
        let reusable = freed.into_iter().flat_map(|it| it.oldest_first());
        let mut reusable = reusable.filter(|it| !exact.contains(it)).filter_map(holder);
        for port in requested {
            let found = match port {
                PortRequest::None => {
                    self.ports.push(None);
                    continue;
                }
                PortRequest::Exactly(number) => holder(u64::from(*number)),
                PortRequest::Any => {
                    let mut found = next_free_port(&pools, from, &is_skipped);
                    if found.is_none() && !wrapped {
                        wrapped = true;
                        found = next_free_port(&pools, 1, &is_skipped);
                    }
                    let found = found.filter(|(number, _)| !wrapped || *number < start);
                    if let Some((number, _)) = found {
                        from = number + 1;
                        self.last_port = Some(number);
                    }
                    found.or_else(|| reusable.next())
                }
            };
            let Some((number, pool)) = found else {
                return Err(MismatchReason::InsufficientPorts);
            };
            taken.entry(pool).or_default().push((number, number));
            self.ports.push(u16::try_from(number).ok());
        }
        for (pool, numbers) in taken {
            // An instance never requests enough ports to exceed the limit on ranges.
            let numbers = Ranges::new("ports", numbers);
            let value = Value::Ranges(numbers.map_err(|_| MismatchReason::InsufficientPorts)?);
            self.allocations.push(PoolAllocation {
                pool,
                value,
                volume: None,
            });
        }
        Ok(())
    }
}

/// Returns the lowest port from `from` upward that is not skipped, with its pool.
fn next_free_port(
    pools: &[(usize, &Ranges)],
    from: u64,
    is_skipped: &impl Fn(u64) -> bool,
) -> Option<(u64, usize)> {
    let lowest = |(pool, ranges): &(usize, &Ranges)| {
        let mut ranges = ranges.iter();
        let number = ranges.find_map(|it| {
            let end = it.end.min(u64::from(u16::MAX));
            (it.begin.max(from)..=end).find(|it| !is_skipped(*it))
        });
        number.map(|it| (it, *pool))
    };
    pools.iter().filter_map(lowest).min()
}

/// Returns whether a disk has the type, profile and path that a volume requires. Ignores the size.
fn disk_matches_volume(volume: &VolumeRequest, disk: &Resource) -> bool {
    let kind = match volume.disk {
        DiskType::Root => return disk.disk.is_none(),
        DiskType::Path => DiskKind::Path,
        DiskType::Mount => DiskKind::Mount,
    };
    let source = disk.disk.as_ref().and_then(|it| it.source.as_ref());
    let path = source.and_then(|it| it.root()).unwrap_or_default();
    let disk_fields = AgentFields {
        attributes: [("path".to_owned(), path.to_owned())].into(),
        ..AgentFields::default()
    };
    disk.is_disk(kind)
        && !disk.is_persistent_volume()
        && source.and_then(|it| it.profile()) == volume.profile.as_deref()
        && volume.constraints.first_violated(&disk_fields).is_none()
}

/// Builds the match for a new reservation: RESERVE, then CREATE for its volumes, and the resulting
/// resources for the task.
pub(super) fn match_with_new_reservation(
    request: &InstanceReservation,
    role: &Role,
    allocated: Vec<(Resource, Option<usize>)>,
    ports: Vec<Option<u16>>,
) -> OfferMatch {
    let reservation = request.to_mesos_reservation(role);
    let (mut reserved, mut volumes) = (Resources::new(), Resources::new());
    let mut used = Resources::new();
    for (resource, volume) in allocated {
        let resource = resource.with_reservation(reservation.clone());
        reserved.push(resource.clone());
        let Some(volume) = volume.map(|it| &request.volumes[it]) else {
            used.push(resource);
            continue;
        };
        let resource = to_persistent_volume(resource, volume, request);
        volumes.push(resource.clone());
        used.push(resource);
    }
    let mut operations = vec![wire::offer::Operation {
        r#type: Some(operation::Type::Reserve as i32),
        reserve: Some(operation::Reserve {
            resources: reserved.to_wire(),
            source: Vec::new(),
        }),
        ..wire::offer::Operation::default()
    }];
    if !volumes.is_empty() {
        operations.push(wire::offer::Operation {
            r#type: Some(operation::Type::Create as i32),
            create: Some(operation::Create {
                volumes: volumes.to_wire(),
            }),
            ..wire::offer::Operation::default()
        });
    }
    OfferMatch {
        resources: used.to_wire(),
        ports,
        operations,
    }
}

/// Converts a disk resource into a persistent volume.
fn to_persistent_volume(
    disk: Resource,
    volume: &VolumeRequest,
    reservation: &InstanceReservation,
) -> Resource {
    let source = disk.disk.as_ref().and_then(|it| it.source.clone());
    Resource {
        disk: Some(Arc::new(DiskInfo {
            persistence: Some(Persistence {
                id: volume.id.clone(),
                principal: reservation.principal.clone(),
            }),
            volume: Some(wire::Volume {
                container_path: volume.container_path.clone(),
                mode: Mode::Rw as i32,
                ..wire::Volume::default()
            }),
            source,
        })),
        ..disk
    }
}
