//! What the cluster knows about the programs that serve its table: which balancers exist, which
//! programs keep an earlier table, and which earlier tables an operator has given up. All of it is
//! in variables of the state service.

use crate::balancer::{self, Routes};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};
use tepui_state::ClusterState;

/// The name prefix of each balancer's [`Registration`]. It differs from [`balancer::PREFIX`], under
/// which every variable stands for a live balancer.
pub const REGISTRATION_PREFIX: &str = "tepui/discovery/balancers/";
/// The name prefix of the leased variables that hold a program's [`KeptTable`].
pub const KEPT_PREFIX: &str = "tepui/discovery/kept/";
/// The name prefix of the variables that `tepui discovery accept` sets. A [`KeptTable::id`] follows.
pub const REPLACES_PREFIX: &str = "tepui/discovery/replaces/";

/// How long a registration that is not renewed counts.
pub const REGISTRATION_TTL: Duration = Duration::from_secs(24 * 3600);
/// The most variables of one kind that are read.
const MAX_VARIABLES: usize = 1000;

/// A balancer that has started and was not stopped in order. It has no lease, so it outlasts the
/// balancer's contact with the masters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Registration {
    /// Where other balancers reach its status route.
    pub status_address: Option<SocketAddr>,
    /// The values of `--group`.
    pub groups: BTreeSet<String>,
    /// Its virtual IP.
    pub vip: Option<String>,
    /// When the balancer last wrote this, in seconds since the epoch.
    pub renewed_at: u64,
}

impl Registration {
    /// Returns whether the balancer has been gone for too long, at `now` seconds since the epoch.
    pub fn has_expired(&self, now: u64) -> bool {
        now.saturating_sub(self.renewed_at) > REGISTRATION_TTL.as_secs()
    }

    /// Returns whether this balancer can take all the requests of `other`.
    pub fn can_replace(&self, other: &Registration) -> bool {
        self.vip == other.vip
            && (self.groups.contains("*") || self.groups.is_superset(&other.groups))
    }
}

/// An earlier table from which a program still serves, although a master offers another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptTable {
    /// The ID of its cluster. After a restore, a dot and the earlier incarnation follow.
    pub id: String,
    /// Whether this is the same cluster, restored from a backup.
    pub is_restore: bool,
    /// The number of services that are served from it.
    pub services: usize,
}

fn variables<'a>(
    state: &'a ClusterState,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str, &'a [u8])> {
    let found = state.variables_with_prefix(prefix).take(MAX_VARIABLES);
    found.map(|it| (&it.principal[..], &it.name[prefix.len()..], &it.value[..]))
}

/// Returns the IDs of the earlier tables that an operator has given up.
pub fn replaced_tables(state: &ClusterState) -> Vec<String> {
    let ids = variables(state, REPLACES_PREFIX).map(|(_, id, _)| id.to_owned());
    ids.collect()
}

/// Returns the names of the programs that keep an earlier table, and those tables.
pub fn kept_tables(state: &ClusterState) -> Vec<(&str, KeptTable)> {
    let kept = variables(state, KEPT_PREFIX)
        .filter_map(|(_, name, value)| Some((name, serde_json::from_slice(value).ok()?)));
    kept.collect()
}

/// The names of the balancers that do not route by the current table.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LaggingBalancers<'a> {
    /// Those whose lease has ended: they are dead or cut off.
    pub lost: Vec<&'a str>,
    /// Those that reach the masters, and report a stale table.
    pub stale: Vec<&'a str>,
}

/// Returns the lagging balancers at `now` seconds since the epoch.
pub fn lagging_balancers(state: &ClusterState, now: u64) -> LaggingBalancers<'_> {
    let mut lagging = LaggingBalancers::default();
    for (owner, name, value) in variables(state, REGISTRATION_PREFIX) {
        let registration = serde_json::from_slice::<Registration>(value).unwrap_or_default();
        match state.variable(owner, &balancer::routes_variable(name)) {
            None if registration.has_expired(now) => {}
            None => lagging.lost.push(name),
            Some(routes) => {
                if serde_json::from_slice::<Routes>(&routes.value).is_ok_and(|it| it.is_stale) {
                    lagging.stale.push(name);
                }
            }
        }
    }
    lagging
}
