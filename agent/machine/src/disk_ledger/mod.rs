//! Follows what containers and volumes hold on disk, and chooses the containers to evict.
//!
//! A container is to blame only for its *growth*: what it has written beyond its request, or
//! beyond the size of a volume, since its file system last had room or its team was last within its
//! limit. Whoever was large before that keeps what it has, unless only its eviction ends the pressure.

mod refills;

pub use refills::VolumeRefills;

use crate::disk_pressure::{DiskAmount, DiskSpace};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Growth below this is not held against a container whose team is above its limit.
const MIN_TEAM_GROWTH_BYTES: u64 = 8 << 20;
/// Containers cause pressure only if their growth together is at least the threshold divided by this.
const THRESHOLD_DIVISOR: u64 = 10;
/// Each of them has at least the greatest growth divided by this.
const GREATEST_DIVISOR: u64 = 4;

/// A directory tree and its size.
#[derive(Clone, Debug)]
pub struct MeasuredDir {
    /// Identifies it from one scan to the next.
    pub path: String,
    /// Identifies its file system.
    pub device: u64,
    /// Its size.
    pub used: DiskAmount,
}

/// A container that has not been removed.
#[derive(Clone, Debug, Default)]
pub struct ContainerUsage {
    /// Its ID.
    pub id: String,
    /// The team that it belongs to.
    pub team: Option<String>,
    /// Its disk request; 0 if it has none.
    pub request_bytes: u64,
    /// Whether it has ended or is being killed, so that `dirs` will be freed.
    pub is_stopping: bool,
    /// What is deleted with it: its sandbox, writable layer and logs.
    pub dirs: Vec<MeasuredDir>,
    /// The paths of the volumes that it can write to.
    pub volumes: Vec<String>,
}

/// A volume, whether or not it is in use.
#[derive(Clone, Debug)]
pub struct VolumeUsage {
    /// Its data.
    pub dir: MeasuredDir,
    /// The team that it belongs to.
    pub team: Option<String>,
    /// Its declared size; 0 if it has none.
    pub size_bytes: u64,
}

/// One measurement of an agent.
#[derive(Clone, Debug, Default)]
pub struct DiskScan {
    /// The containers.
    pub containers: Vec<ContainerUsage>,
    /// The volumes.
    pub volumes: Vec<VolumeUsage>,
    /// The file systems that can be under pressure, by device.
    pub file_systems: BTreeMap<u64, DiskSpace>,
}

/// A team's limit, as the leading master has stated it.
#[derive(Clone, Copy, Debug)]
pub struct TeamLimit {
    /// `None` if the team has none.
    pub limit_bytes: Option<u64>,
    /// What the team holds on other agents.
    pub elsewhere_bytes: u64,
}

/// Why a container is evicted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A file system is nearly out of bytes.
    Bytes,
    /// A file system is nearly out of inodes. The amounts of the eviction count files.
    Inodes,
    /// Its team is above its limit.
    Team {
        /// The team's name.
        name: String,
        /// What the team holds on all agents.
        used_bytes: u64,
        /// The team's limit.
        limit_bytes: u64,
    },
}

/// A container to evict, and the part of its usage that is most to blame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The container's ID.
    pub container_id: String,
    /// Why.
    pub cause: Cause,
    /// The path of the volume that is to blame; `None` for the container's own files.
    pub volume: Option<String>,
    /// What that part holds.
    pub used: u64,
    /// The request or the size that it exceeds.
    pub allowed: u64,
}

/// The size of every directory at one time, by path. A missing one did not exist yet.
type Sizes = Arc<BTreeMap<String, DiskAmount>>;

/// What growth on a file system is measured from.
#[derive(Clone, Debug)]
struct Baseline {
    sizes: Sizes,
    free: DiskAmount,
}

/// A container's own files, or one of its volumes.
struct Part<'a> {
    volume: Option<&'a str>,
    used: u64,
    before: u64,
    allowed: u64,
}

impl Part<'_> {
    fn growth(&self) -> u64 {
        self.used.saturating_sub(self.before.max(self.allowed))
    }
}

/// A container's usage in one unit, on one file system or on all.
struct Account<'a> {
    container: &'a ContainerUsage,
    own: Part<'a>,
    volumes: Vec<Part<'a>>,
}

impl Account<'_> {
    fn growth(&self) -> u64 {
        sum(self.volumes.iter().chain([&self.own]).map(Part::growth))
    }

    fn evict(&self, cause: &Cause) -> Eviction {
        let parts = self.volumes.iter().chain([&self.own]);
        let part = parts.max_by_key(|part| part.growth()).unwrap_or(&self.own);
        Eviction {
            container_id: self.container.id.clone(),
            cause: cause.clone(),
            volume: part.volume.map(str::to_owned),
            used: part.used,
            allowed: part.allowed,
        }
    }
}

fn sum(amounts: impl Iterator<Item = u64>) -> u64 {
    amounts.fold(0, u64::saturating_add)
}

fn in_unit(cause: &Cause, amount: DiskAmount) -> u64 {
    match cause {
        Cause::Inodes => amount.inodes,
        Cause::Bytes | Cause::Team { .. } => amount.bytes,
    }
}

/// The latest scan, and the earlier sizes that it is compared with.
#[derive(Debug, Default)]
pub struct DiskLedger {
    scan: DiskScan,
    /// Those of `scan`; `None` before the first.
    sizes: Option<Sizes>,
    file_systems: BTreeMap<u64, Baseline>,
    teams: BTreeMap<String, Sizes>,
}

impl DiskLedger {
    /// Takes a new measurement. Nothing in the first one counts as growth.
    pub fn record(&mut self, scan: DiskScan) {
        let own = scan.containers.iter().flat_map(|container| &container.dirs);
        let dirs = own.chain(scan.volumes.iter().map(|volume| &volume.dir));
        let sizes: Sizes = Arc::new(dirs.map(|dir| (dir.path.clone(), dir.used)).collect());
        for (device, space) in &scan.file_systems {
            if space.has_room() || !self.file_systems.contains_key(device) {
                let (sizes, free) = (sizes.clone(), space.free);
                self.file_systems.insert(*device, Baseline { sizes, free });
            }
        }
        let previous = self.sizes.replace(sizes.clone()).unwrap_or(sizes);
        self.scan = scan;
        let present = self.team_bytes();
        self.teams.retain(|team, _| present.contains_key(team));
        for team in present.into_keys() {
            self.teams.entry(team).or_insert_with(|| previous.clone());
        }
    }

    /// Returns what each team holds on this agent, without what is about to be freed.
    pub fn team_bytes(&self) -> BTreeMap<String, u64> {
        let running = (self.scan.containers.iter()).filter(|container| !container.is_stopping);
        let own =
            running.flat_map(|container| container.dirs.iter().map(|dir| (&container.team, dir)));
        let volumes = (self.scan.volumes.iter()).map(|volume| (&volume.team, &volume.dir));
        let mut totals = BTreeMap::<String, u64>::new();
        for (team, dir) in own.chain(volumes) {
            if let Some(team) = team {
                let total = totals.entry(team.clone()).or_default();
                *total = total.saturating_add(dir.used.bytes);
            }
        }
        totals
    }

    /// Returns the containers whose growth has taken their team above its limit, or further above it.
    pub fn enforce_limits(&mut self, limits: &BTreeMap<String, TeamLimit>) -> Vec<Eviction> {
        let mut evictions = Vec::new();
        for (team, here) in self.team_bytes() {
            let Some(limit) = limits.get(&team) else {
                continue;
            };
            let used_bytes = here.saturating_add(limit.elsewhere_bytes);
            let limit_bytes = limit.limit_bytes.unwrap_or(u64::MAX);
            let chosen = self.choose_in_team(&team, used_bytes, limit_bytes);
            // After an eviction too, so that a task can start on its overfull volume and clean it.
            if used_bytes <= limit_bytes || !chosen.is_empty() {
                self.teams
                    .insert(team, self.sizes.clone().unwrap_or_default());
            }
            evictions.extend(chosen);
        }
        self.mark_stopping(&evictions);
        evictions
    }

    /// Returns the volumes that exceed their sizes while their teams are above their limits.
    pub fn overfull_volumes(&self, limits: &BTreeMap<String, TeamLimit>) -> BTreeSet<&str> {
        let here = self.team_bytes();
        let is_above_limit = |team: &String| {
            let Some((limit, here)) = limits.get(team).zip(here.get(team)) else {
                return false;
            };
            let used_bytes = here.saturating_add(limit.elsewhere_bytes);
            limit.limit_bytes.is_some_and(|most| used_bytes > most)
        };
        self.scan
            .volumes
            .iter()
            .filter(|volume| volume.dir.used.bytes > volume.size_bytes)
            .filter(|volume| volume.team.as_ref().is_some_and(is_above_limit))
            .map(|volume| volume.dir.path.as_str())
            .collect()
    }

    fn choose_in_team(&self, team: &str, used_bytes: u64, limit_bytes: u64) -> Vec<Eviction> {
        let Some(before) = self.teams.get(team).filter(|_| used_bytes > limit_bytes) else {
            return Vec::new();
        };
        let cause = Cause::Team {
            name: team.to_owned(),
            used_bytes,
            limit_bytes,
        };
        let (mut excess, mut chosen) = (used_bytes - limit_bytes, Vec::new());
        for account in self.accounts(&cause, None, before) {
            let container = account.container;
            if excess > 0
                && container.team.as_deref() == Some(team)
                && !container.is_stopping
                && account.growth() >= MIN_TEAM_GROWTH_BYTES
            {
                excess = excess.saturating_sub(account.growth());
                chosen.push(account.evict(&cause));
            }
        }
        chosen
    }

    /// Returns the containers to evict from a file system, after all other space has been freed.
    pub fn relieve(&mut self, device: u64, space: DiskSpace) -> Vec<Eviction> {
        let mut evictions = self.choose_under_pressure(&Cause::Bytes, device, space);
        if evictions.is_empty() {
            evictions = self.choose_under_pressure(&Cause::Inodes, device, space);
        }
        if !evictions.is_empty() {
            let (sizes, free) = (self.sizes.clone().unwrap_or_default(), space.free);
            self.file_systems.insert(device, Baseline { sizes, free });
        }
        self.mark_stopping(&evictions);
        evictions
    }

    fn choose_under_pressure(&self, cause: &Cause, device: u64, space: DiskSpace) -> Vec<Eviction> {
        let Some(baseline) = self.file_systems.get(&device) else {
            return Vec::new();
        };
        let accounts = self.accounts(cause, Some(device), &baseline.sizes);
        let (stopping, running): (Vec<_>, Vec<_>) =
            (accounts.iter()).partition(|account| account.container.is_stopping);
        let freed = sum(stopping.iter().map(|account| account.own.used));
        let mut free = in_unit(cause, space.free).saturating_add(freed);
        let threshold = in_unit(cause, space.threshold());
        if free >= threshold {
            return Vec::new();
        }

        let greatest = running.first().map_or(0, |account| account.growth());
        let min_growth = (greatest / GREATEST_DIVISOR).max(1);
        let growing = (running.iter()).take_while(|account| account.growth() >= min_growth);
        let growth = sum(growing.clone().map(|account| account.growth()));
        // Otherwise, something else has taken most of the space.
        let lost = in_unit(cause, baseline.free).saturating_sub(free);
        if growth >= (threshold / THRESHOLD_DIVISOR).max(lost / 2).max(1) {
            let mut chosen = Vec::new();
            for account in growing {
                if free < threshold {
                    free = free.saturating_add(account.own.used);
                    chosen.push(account.evict(cause));
                }
            }
            return chosen;
        }

        // Others do not pay for the data in a volume.
        let mut volumes = (self.scan.volumes.iter()).filter(|volume| volume.dir.device == device);
        let needed = in_unit(cause, space.room()) - free;
        let has_overfull_volume = volumes.any(|volume| {
            let allowed = in_unit(cause, DiskAmount::of_bytes(volume.size_bytes));
            in_unit(cause, volume.dir.used).saturating_sub(allowed) >= needed
        });
        let helpful = running.iter().filter(|account| {
            !has_overfull_volume
                && account.own.used >= needed
                && account.own.used > account.own.allowed
        });
        let worst = helpful.max_by_key(|account| account.own.used - account.own.allowed);
        Vec::from_iter(worst.map(|account| Eviction {
            volume: None,
            used: account.own.used,
            allowed: account.own.allowed,
            ..account.evict(cause)
        }))
    }

    /// Returns the usage of every container on `device`, or on all, the greatest growth first.
    fn accounts(&self, cause: &Cause, device: Option<u64>, before: &Sizes) -> Vec<Account<'_>> {
        let is_counted = |dir: &MeasuredDir| device.is_none_or(|device| dir.device == device);
        let used = |dir: &MeasuredDir| in_unit(cause, dir.used);
        let earlier =
            |dir: &MeasuredDir| in_unit(cause, before.get(&dir.path).copied().unwrap_or_default());
        let allowed = |bytes| in_unit(cause, DiskAmount::of_bytes(bytes));
        let volumes = (self.scan.volumes.iter()).filter(|volume| is_counted(&volume.dir));
        let volumes = BTreeMap::from_iter(volumes.map(|volume| (&volume.dir.path, volume)));
        let accounts = self.scan.containers.iter().map(|container| {
            let dirs = || container.dirs.iter().filter(|dir| is_counted(dir));
            let own = Part {
                volume: None,
                used: sum(dirs().map(used)),
                before: sum(dirs().map(earlier)),
                allowed: allowed(container.request_bytes),
            };
            let mounted = (container.volumes.iter()).filter_map(|path| volumes.get(path).copied());
            let mounted = mounted.map(|volume| Part {
                volume: Some(&volume.dir.path),
                used: used(&volume.dir),
                before: earlier(&volume.dir),
                allowed: allowed(volume.size_bytes),
            });
            Account {
                container,
                own,
                volumes: mounted.collect(),
            }
        });
        let mut accounts: Vec<Account> = accounts.collect();
        accounts.sort_by_key(|account| Reverse(account.growth()));
        accounts
    }

    fn mark_stopping(&mut self, evictions: &[Eviction]) {
        for container in &mut self.scan.containers {
            container.is_stopping |=
                (evictions.iter()).any(|eviction| eviction.container_id == container.id);
        }
    }
}

#[cfg(test)]
mod tests;
