//! What would be taken of an offer for one instance: nothing is, before all of it is found.

use super::{Claim, Demand, Disk, Placement, Pool, Port, Reason, Room, Volume};
use crate::constraint::Agent;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_model::{
    Resource, Resources, Role, Scalar,
    resources::{DiskInfo, DiskKind, Persistence, Ranges, Value},
    wire::{self, offer::operation, volume::Mode},
};

/// Parts of the pools of a room.
pub(super) struct Plan<'a> {
    room: &'a Room,
    demand: &'a Demand,
    pub takes: Vec<Take>,
    /// For each port that was asked for.
    pub ports: Vec<Option<u16>>,
    /// The last one of those that could be any.
    pub last_port: Option<u64>,
}

/// A part of one pool.
pub(super) struct Take {
    pub pool: usize,
    pub value: Value,
    /// Which of the claim's volumes it becomes.
    pub volume: Option<usize>,
}

impl<'a> Plan<'a> {
    pub fn new(room: &'a Room, demand: &'a Demand) -> Plan<'a> {
        Plan {
            room,
            demand,
            takes: Vec::new(),
            ports: Vec::new(),
            last_port: None,
        }
    }

    /// Whether the instance may use a pool at all.
    fn may_use(&self, pool: &Pool) -> bool {
        let left = &pool.left;
        let is_theirs = match &self.demand.claim {
            Some(claim) if claim.is_new => left.is_unreserved(),
            Some(claim) => pool.owner.as_ref() == Some(&claim.owner),
            None => {
                let accepted = &self.demand.accepted;
                let accepts = match left.reservation_role() {
                    Some(role) => accepted.contains(role),
                    None => accepted.iter().any(Role::is_star),
                };
                accepts && pool.owner.is_none()
            }
        };
        is_theirs && !left.revocable && !left.shared
    }

    /// Pools of one name that it may use, with their places.
    fn pools(&self, name: &str) -> impl Iterator<Item = (usize, &'a Pool)> {
        let pools = self.room.pools.iter().enumerate();
        pools.filter(move |(_, it)| &*it.left.name == name && self.may_use(it))
    }

    pub fn finds_anything(&self) -> bool {
        self.room.pools.iter().any(|it| self.may_use(it))
    }

    /// How much of a pool is neither taken nor planned for.
    fn left(&self, at: usize, pool: &Pool) -> Scalar {
        let planned = self.takes.iter().filter(|it| it.pool == at);
        let planned = planned.filter_map(|it| it.value.as_scalar());
        let left = pool.left.amount().unwrap_or_default();
        planned.fold(left, Scalar::saturating_sub)
    }

    /// So much of one kind, from as many pools as it needs.
    pub fn amount(&mut self, name: &str, needed: Scalar, reason: Reason) -> Result<(), Reason> {
        self.part(name, needed, None, |it| it.disk.is_none())
            .then_some(())
            .ok_or(reason)
    }

    fn part(
        &mut self,
        name: &str,
        mut needed: Scalar,
        volume: Option<usize>,
        fits: impl Fn(&Resource) -> bool,
    ) -> bool {
        let (room, before) = (self.room, self.takes.len());
        for (pool, it) in room.pools.iter().enumerate() {
            if needed.is_zero() {
                break;
            }
            if &*it.left.name != name || !fits(&it.left) || !self.may_use(it) {
                continue;
            }
            let part = self.left(pool, it).min(needed);
            if !part.is_zero() {
                needed = needed.saturating_sub(part);
                let value = Value::Scalar(part);
                self.takes.push(Take {
                    pool,
                    value,
                    volume,
                });
            }
        }
        if !needed.is_zero() {
            self.takes.truncate(before);
        }
        needed.is_zero()
    }

    /// The volumes of a claim that was made before, or at least something of it.
    pub fn hold(&mut self, claim: &Claim) -> bool {
        for volume in &claim.volumes {
            let mut pools = self.pools("disk");
            let found = pools.find(|(_, it)| it.left.persistence_id() == Some(&volume.id));
            let Some((pool, it)) = found.filter(|(_, it)| !it.left.is_empty()) else {
                return false;
            };
            let value = it.left.value.clone();
            drop(pools);
            self.takes.push(Take {
                pool,
                value,
                volume: None,
            });
        }
        self.finds_anything()
    }

    /// New volumes, the largest first, and then the disk for the sandbox.
    pub fn disks(&mut self) -> Result<(), Reason> {
        let claim = self.demand.claim.as_ref().filter(|it| it.is_new);
        let volumes = claim.map_or(&[][..], |it| &it.volumes);
        let mut order: Vec<usize> = (0..volumes.len()).collect();
        order.sort_by_key(|it| std::cmp::Reverse(volumes[*it].size));
        for at in order {
            if !self.volume(at, &volumes[at]) {
                return Err(Reason::InsufficientDisk);
            }
        }
        self.amount("disk", self.demand.disk, Reason::InsufficientDisk)
    }

    fn volume(&mut self, at: usize, volume: &Volume) -> bool {
        if volume.disk == Disk::Root {
            return self.part("disk", volume.size, Some(at), |it| it.disk.is_none());
        }
        let candidates = self.pools("disk");
        let candidates = candidates.filter(|(_, it)| fits(volume, &it.left));
        let candidates = candidates.map(|(pool, it)| (self.left(pool, it), pool));
        let found = match volume.disk {
            // The smallest that is large enough, and all of it.
            Disk::Mount => {
                let largest = volume.max_size.unwrap_or(Scalar::MAX);
                let range = volume.size..=largest;
                candidates.filter(|(left, _)| range.contains(left)).min()
            }
            // Where there is most, so that disks fill evenly.
            _ => candidates.max().filter(|(left, _)| *left >= volume.size),
        };
        let Some((left, pool)) = found else {
            return false;
        };
        let size = match volume.disk {
            Disk::Mount => left,
            _ => volume.size,
        };
        self.takes.push(Take {
            pool,
            value: Value::Scalar(size),
            volume: Some(at),
        });
        true
    }

    /// A port for each that is asked for.
    pub fn ports(&mut self) -> Result<(), Reason> {
        let demanded = &self.demand.ports;
        if demanded.is_empty() {
            return Ok(());
        }
        let pools: Vec<(usize, &Ranges)> = self
            .pools("ports")
            .filter_map(|(at, it)| Some((at, it.left.value.as_ranges()?)))
            .collect();
        let exact = demanded.iter().filter_map(|it| match it {
            Port::Exactly(number) => Some(u64::from(*number)),
            Port::None | Port::Any => None,
        });
        let exact: BTreeSet<u64> = exact.collect();
        let mut taken: BTreeMap<usize, Vec<(u64, u64)>> = BTreeMap::new();
        let start = self.room.next_port;
        let (mut from, mut wrapped) = (start, false);
        for port in demanded {
            let found = match port {
                Port::None => {
                    self.ports.push(None);
                    continue;
                }
                Port::Exactly(number) => {
                    let number = u64::from(*number);
                    let mut holding = pools.iter().filter(|(_, it)| it.contains_number(number));
                    holding.next().map(|(pool, _)| (number, *pool))
                }
                Port::Any => {
                    let mut found = next_free(&pools, from, &exact);
                    if found.is_none() && !wrapped {
                        wrapped = true;
                        found = next_free(&pools, 1, &exact);
                    }
                    let found = found.filter(|(number, _)| !wrapped || *number < start);
                    if let Some((number, _)) = found {
                        from = number + 1;
                        self.last_port = Some(number);
                    }
                    found
                }
            };
            let Some((number, pool)) = found else {
                return Err(Reason::InsufficientPorts);
            };
            taken.entry(pool).or_default().push((number, number));
            self.ports.push(u16::try_from(number).ok());
        }
        for (pool, numbers) in taken {
            // As many as are asked for are never too many for one list.
            let numbers = Ranges::new("ports", numbers);
            let value = Value::Ranges(numbers.map_err(|_| Reason::InsufficientPorts)?);
            self.takes.push(Take {
                pool,
                value,
                volume: None,
            });
        }
        Ok(())
    }
}

/// The lowest port from there on that nobody asks for by its number, and its pool.
fn next_free(pools: &[(usize, &Ranges)], from: u64, exact: &BTreeSet<u64>) -> Option<(u64, usize)> {
    let lowest = |(pool, ranges): &(usize, &Ranges)| {
        let mut ranges = ranges.iter();
        let number = ranges.find_map(|it| {
            let end = it.end.min(u64::from(u16::MAX));
            (it.begin.max(from)..=end).find(|it| !exact.contains(it))
        });
        number.map(|it| (it, *pool))
    };
    pools.iter().filter_map(lowest).min()
}

/// Whether a disk is one for a volume, whatever its size.
fn fits(volume: &Volume, disk: &Resource) -> bool {
    let kind = match volume.disk {
        Disk::Root => return disk.disk.is_none(),
        Disk::Path => DiskKind::Path,
        Disk::Mount => DiskKind::Mount,
    };
    let source = disk.disk.as_ref().and_then(|it| it.source.as_ref());
    let path = source.and_then(|it| it.root()).unwrap_or_default();
    let folder = Agent {
        attributes: [("path".to_owned(), path.to_owned())].into(),
        ..Agent::default()
    };
    disk.is_disk(kind)
        && !disk.is_persistent_volume()
        && source.and_then(|it| it.profile()) == volume.profile.as_deref()
        && volume.constraints.obstacle(&folder).is_none()
}

/// What a new claim is made of: reserved first, then with its volumes, then used.
pub(super) fn claimed(
    claim: &Claim,
    role: &Role,
    given: Vec<(Resource, Option<usize>)>,
    ports: Vec<Option<u16>>,
) -> Placement {
    let reservation = claim.reservation(role);
    let (mut reserved, mut volumes) = (Resources::new(), Resources::new());
    let mut used = Resources::new();
    for (resource, volume) in given {
        let resource = resource.with_reservation(reservation.clone());
        reserved.push(resource.clone());
        let Some(volume) = volume.map(|it| &claim.volumes[it]) else {
            used.push(resource);
            continue;
        };
        let resource = persistent(resource, volume, claim);
        volumes.push(resource.clone());
        used.push(resource);
    }
    let mut before = vec![wire::offer::Operation {
        r#type: Some(operation::Type::Reserve as i32),
        reserve: Some(operation::Reserve {
            resources: reserved.to_wire(),
            source: Vec::new(),
        }),
        ..wire::offer::Operation::default()
    }];
    if !volumes.is_empty() {
        before.push(wire::offer::Operation {
            r#type: Some(operation::Type::Create as i32),
            create: Some(operation::Create {
                volumes: volumes.to_wire(),
            }),
            ..wire::offer::Operation::default()
        });
    }
    Placement {
        resources: used.to_wire(),
        ports,
        before,
    }
}

/// A part of a disk as a volume.
fn persistent(disk: Resource, volume: &Volume, claim: &Claim) -> Resource {
    let source = disk.disk.as_ref().and_then(|it| it.source.clone());
    Resource {
        disk: Some(Arc::new(DiskInfo {
            persistence: Some(Persistence {
                id: volume.id.clone(),
                principal: claim.principal.clone(),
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
