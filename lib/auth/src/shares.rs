//! Each team's share of the pools that all teams have in common.
//!
//! [`Pool`] lists them, and [`Share::of`] is the rule that divides them. Whoever owns a pool counts
//! its use, checks a change with [`Share::check`], and adds the share to a [`ShareReport`]. [`Slots`]
//! does the first two for concurrent requests.

use crate::teams::Directory;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, sync::Arc};

/// One part in this many of a pool is kept for what belongs to no team.
const OPERATORS_PART: u64 = 20;

/// Defines [`Pool`] from rows of a variant, its name, what it counts and the remedy.
macro_rules! pools {
    ($($pool:ident: $name:literal, $noun:literal, $remedy:literal;)*) => {
        /// Something finite that all teams draw on. It displays as what it counts.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Pool {
            $(#[doc = $noun] $pool,)*
        }

        impl Pool {
            /// Every pool, in the order of reports.
            pub const ALL: &[Pool] = &[$(Pool::$pool),*];

            /// Returns its name in reports and metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(Pool::$pool => $name,)*
                }
            }

            fn remedy(self) -> &'static str {
                match self {
                    $(Pool::$pool => $remedy,)*
                }
            }
        }

        impl fmt::Display for Pool {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Pool::$pool => $noun,)*
                })
            }
        }
    };
}

pools! {
    MemoryLimits: "memory_limits", "MB of memory in one task",
        "lower the task's limit, or have an operator raise the team's --mem";
    Disk: "disk", "MB of disk",
        "delete files or volumes, or have an operator raise the team's --disk";
    DiskRequests: "disk_requests", "MB of one agent's disk",
        "request less, or have an operator set the team's --disk";
    HostPorts: "host_ports", "ports of one agent",
        "use fewer host ports, or have an operator add to the agents' ports";
    Addresses: "addresses", "addresses of a shared network on one agent",
        "use a network of the team's own";
    Networks: "networks", "automatic networks",
        "stop the tasks of networks that are no longer needed";
    Processes: "processes", "processes and threads on one agent",
        "start fewer, or spread the tasks over more agents";
    Readers: "readers", "open reads of logs and files",
        "close some, or try again later";
    Sessions: "sessions", "open sessions in tasks",
        "close some shells or copies";
    EventStreams: "event_streams", "subscriptions to the masters' events",
        "close some";
    GatewayRequests: "gateway_requests", "open requests to frameworks' web servers",
        "close some, or try again later";
    FinishedFrameworks: "finished_frameworks", "finished frameworks",
        "its oldest are deleted";
    FinishedTasks: "finished_tasks", "finished tasks of one framework",
        "its oldest are deleted";
    Events: "events", "events in a minute",
        "its further events of this minute are dropped";
    Archive: "archive", "MB in the archive",
        "its oldest logs and results are deleted";
    Services: "services", "services",
        "delete services, or have an operator raise --max_apps";
    Instances: "instances", "instances",
        "scale down or delete services, or have an operator raise --max_instances";
    ServicePorts: "service_ports", "service ports",
        "remove ports or services, or have an operator raise --local_port_max";
    Routes: "routes", "routes",
        "remove routes";
    ServiceState: "service_state", "bytes of service state",
        "delete services or secrets, or have an operator raise --state_quota";
    ServiceRequests: "service_requests", "open requests to the service scheduler",
        "close some event streams or console tabs";
    QueuedRuns: "queued_runs", "queued runs",
        "wait for runs to finish, or stop some";
    JobRoles: "job_roles", "roles of jobs",
        "use fewer roles below the team's";
    JobState: "job_state", "bytes of job state",
        "delete jobs or stop queued runs, or have an operator raise --state_quota";
    JobRequests: "job_requests", "open requests to the job scheduler",
        "close some event streams or console tabs";
}

impl Pool {
    /// Returns the pool with this [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<Pool> {
        Pool::ALL.iter().copied().find(|pool| pool.name() == name)
    }
}

/// One team's part of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// The pool.
    pub pool: Pool,
    /// What the team uses.
    pub used: u64,
    /// What it may use.
    pub limit: u64,
}

/// A change that would take a team beyond its share.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "team '{team}' would have {needed} {pool}, but its share is {limit}: {}; see `tepui team show {team}`",
    pool.remedy()
)]
pub struct ShareExceeded {
    /// The team's name.
    pub team: String,
    /// The pool.
    pub pool: Pool,
    /// What the team would use.
    pub needed: u64,
    /// What it may use.
    pub limit: u64,
}

impl Share {
    /// Returns the share of a team on a cluster with this many `teams`: half of what the `others`
    /// leave, or all of that for a single team. Teams never get the last twentieth.
    pub fn of(pool: Pool, capacity: u64, used: u64, others: u64, teams: usize) -> Share {
        let left = capacity.saturating_sub(others);
        let open_to_teams = left.saturating_sub(capacity / OPERATORS_PART);
        let limit = if teams > 1 {
            open_to_teams.min(left.div_ceil(2))
        } else {
            open_to_teams
        };
        Share { pool, used, limit }
    }

    /// Returns the share of a history with this many `holders`, which refuses nothing. When it is
    /// full, the holder that has the most loses its oldest entry.
    pub fn of_history(pool: Pool, capacity: u64, used: u64, others: u64, holders: usize) -> Share {
        let even_part = capacity / holders.max(1) as u64;
        let limit = capacity.saturating_sub(others).max(even_part);
        Share { pool, used, limit }
    }

    /// Checks a change after which the team uses `needed`. A team above its share keeps what it has.
    ///
    /// # Errors
    /// The use would grow beyond the share.
    pub fn check(&self, team: &str, needed: u64) -> Result<(), ShareExceeded> {
        if needed <= self.limit.max(self.used) {
            return Ok(());
        }
        Err(ShareExceeded {
            team: team.to_owned(),
            pool: self.pool,
            needed,
            limit: self.limit,
        })
    }

    /// Returns how much more the team may use.
    pub fn room(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// Returns the share to report for a pool that each agent or framework has: the fuller of two.
    #[must_use]
    pub fn or_fuller(self, other: Share) -> Share {
        let fill = |share: Share| (share.used as f64 / share.limit.max(1) as f64, share.limit);
        if fill(other) > fill(self) {
            other
        } else {
            self
        }
    }
}

/// Who uses how much of one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolUse {
    by_team: BTreeMap<String, u64>,
    total: u64,
}

impl PoolUse {
    /// Counts an amount for a team, or for none.
    pub fn add(&mut self, team: Option<&str>, amount: u64) {
        self.total = self.total.saturating_add(amount);
        if let Some(team) = team.filter(|_| amount > 0) {
            let used = self.by_team.entry(team.to_owned()).or_default();
            *used = used.saturating_add(amount);
        }
    }

    /// Returns what a team uses.
    pub fn of(&self, team: &str) -> u64 {
        self.by_team.get(team).copied().unwrap_or_default()
    }

    /// Returns what everybody uses together.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Applies [`Share::of`] to a team.
    pub fn share(&self, pool: Pool, capacity: u64, team: &str, teams: usize) -> Share {
        let used = self.of(team);
        Share::of(pool, capacity, used, self.total - used, teams)
    }

    /// Applies [`Share::of_history`] to a team. All that belongs to no team counts as one holder.
    pub fn history_share(&self, pool: Pool, capacity: u64, team: &str) -> Share {
        let used = self.of(team);
        let has_outsiders = self.by_team.values().sum::<u64>() < self.total;
        let holders = self.by_team.len() + usize::from(used == 0) + usize::from(has_outsiders);
        Share::of_history(pool, capacity, used, self.total - used, holders)
    }

    fn remove_one(&mut self, team: Option<&str>) {
        self.total -= 1;
        if let Some(used) = team.and_then(|team| self.by_team.get_mut(team)) {
            *used -= 1;
        }
        self.by_team.retain(|_, used| *used > 0);
    }
}

/// A row of a [`ShareReport`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareUse {
    /// The team's name.
    pub team: String,
    /// The pool's [name](Pool::name). A later release may have more.
    pub pool: String,
    /// What the team uses.
    pub used: u64,
    /// What it may use.
    pub limit: u64,
}

/// The response of `GET /tepui/v1/shares`, at the masters and at each scheduler.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareReport {
    /// A row for each team and pool.
    pub shares: Vec<ShareUse>,
}

impl ShareReport {
    /// Adds a team's share.
    pub fn add(&mut self, team: &str, share: Share) {
        self.shares.push(ShareUse {
            team: team.to_owned(),
            pool: share.pool.name().to_owned(),
            used: share.used,
            limit: share.limit,
        });
    }
}

/// A pool of concurrent requests, which count for their caller's team.
#[derive(Debug)]
pub struct Slots {
    pool: Pool,
    capacity: u64,
    taken: Arc<Mutex<PoolUse>>,
}

/// One of the [`Slots`], until it is dropped.
#[derive(Debug)]
pub struct Slot {
    team: Option<String>,
    taken: Arc<Mutex<PoolUse>>,
}

/// Why a request gets no [`Slot`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoSlot {
    /// The caller's team has its share.
    #[error(transparent)]
    Share(#[from] ShareExceeded),
    /// All are taken.
    #[error("there are already {capacity} {pool}: try again later")]
    Full {
        /// The pool.
        pool: Pool,
        /// Its number of slots.
        capacity: u64,
    },
}

impl Slots {
    /// Creates a pool whose slots are all free.
    pub fn new(pool: Pool, capacity: u64) -> Slots {
        Slots {
            pool,
            capacity,
            taken: Arc::default(),
        }
    }

    /// Takes a slot. `directory` is `None` while teams are off. A member of several teams uses the
    /// one with the most room, and a component or a caller with a level for the cluster uses none.
    ///
    /// # Errors
    /// The caller's team has its share, or no slot is free.
    pub fn acquire(
        &self,
        directory: Option<&Directory>,
        principal: Option<&str>,
    ) -> Result<Slot, NoSlot> {
        let teams = directory.map_or(0, |directory| directory.teams.len());
        let grants = directory.map(|directory| directory.grants(principal));
        let member = grants.filter(|held| held.cluster.is_none() && held.components.is_empty());
        let mut taken = self.taken.lock();
        let own_teams = member.iter().flat_map(|held| held.teams.keys());
        let shares =
            own_teams.map(|team| (team, taken.share(self.pool, self.capacity, team, teams)));
        let chosen = shares.max_by_key(|(_, share)| share.room());
        if let Some((team, share)) = chosen {
            share.check(team, share.used + 1)?;
        }
        if taken.total() >= self.capacity {
            return Err(NoSlot::Full {
                pool: self.pool,
                capacity: self.capacity,
            });
        }
        let team = chosen.map(|(team, _)| team.clone());
        taken.add(team.as_deref(), 1);
        Ok(Slot {
            team,
            taken: self.taken.clone(),
        })
    }

    /// Returns the share of a team on a cluster with this many `teams`.
    pub fn share(&self, team: &str, teams: usize) -> Share {
        let taken = self.taken.lock();
        taken.share(self.pool, self.capacity, team, teams)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.taken.lock().remove_one(self.team.as_deref());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::teams::{Account, Grants, Level, Team};

    #[test]
    fn a_team_gets_half_of_the_rest_and_a_single_one_nearly_all() {
        let limit = |others, teams| Share::of(Pool::Routes, 1000, 0, others, teams).limit;
        assert_eq!([limit(0, 2), limit(500, 2), limit(920, 2)], [500, 250, 30]);
        assert_eq!([limit(0, 1), limit(500, 1), limit(2000, 1)], [950, 450, 0]);
        assert_eq!(Share::of(Pool::HostPorts, 1, 0, 0, 2).limit, 1);
    }

    #[test]
    fn a_team_above_its_share_keeps_what_it_has() {
        let share = Share::of(Pool::ServicePorts, 1000, 900, 0, 2);
        assert_eq!(share.check("lab", 900), Ok(()));
        assert_eq!(
            share.check("lab", 901).unwrap_err().to_string(),
            "team 'lab' would have 901 service ports, but its share is 500: remove ports or \
             services, or have an operator raise --local_port_max; see `tepui team show lab`"
        );
    }

    #[test]
    fn operators_get_slots_after_all_teams_have_taken_theirs() {
        let mut directory = Directory::locked();
        directory.operators.insert("ops".to_owned());
        let names = Vec::from_iter((0..10).map(|number| format!("t{number}")));
        for name in &names {
            let account = Account {
                grants: Grants::of(Some(name), Level::Viewer),
                ..Account::default()
            };
            directory.teams.insert(name.clone(), Team::default());
            directory.users.insert(name.clone(), account);
        }
        let slots = Slots::new(Pool::Readers, 64);
        let acquire = |name: &str| slots.acquire(Some(&directory), Some(name));
        let take_all = |name: &str| Vec::from_iter(std::iter::from_fn(|| acquire(name).ok()));
        let held = Vec::from_iter(names.iter().map(|name| take_all(name)));
        assert_eq!(Vec::from_iter(held.iter().map(Vec::len))[..3], [32, 16, 8]);
        assert!(matches!(acquire("t0"), Err(NoSlot::Share(_))));
        let of_operator = take_all("ops");
        assert_eq!(of_operator.len(), 3);
        assert!(matches!(acquire("ops"), Err(NoSlot::Full { .. })));
        drop((held, of_operator));
        assert_eq!(*slots.taken.lock(), PoolUse::default());
    }
}
