//! Decides what `tepui host upgrade` restarts, from what the masters say. It has no I/O.

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use std::{collections::BTreeSet, net::SocketAddr};
use tepui_service::auth::hosts::{Host, Role, protocol::ServerStatus};

/// The servers that follow the masters, in order. Each group restarts on all hosts before the next.
pub(super) const LATER_GROUPS: [&[Role]; 3] = [
    &[Role::Agent],
    &[Role::Marathon, Role::Chronos, Role::Dns],
    &[Role::Lb],
];

/// A server that is still starting after this long counts as failed.
const START_SECONDS: f64 = 12.0;
/// A busy leader is always a few entries ahead.
const MAX_ENTRIES_BEHIND: u64 = 100;

/// The response to `GET /tepui/v1/hosts`.
#[derive(Debug, Deserialize)]
pub(in crate::commands::host) struct HostList {
    pub(in crate::commands::host) hosts: Vec<HostRow>,
    /// A leader before 0.3.0 gives neither version, and nothing about the hosts' servers.
    pub(in crate::commands::host) cluster_version: Option<u64>,
    pub(super) supported_cluster_version: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(in crate::commands::host) struct HostRow {
    pub(super) id: String,
    #[serde(flatten)]
    pub(in crate::commands::host) host: Host,
    state: String,
    pub(in crate::commands::host) servers: Option<ServerStatus>,
    report_age_seconds: Option<f64>,
    #[serde(default)]
    settings_pending: bool,
}

impl HostRow {
    fn is_silent(&self) -> bool {
        self.state == "silent"
    }

    /// Returns whether there is no point in waiting for a later report.
    pub(super) fn is_settled(&self, waited_seconds: f64) -> bool {
        let age = self.report_age_seconds;
        let is_fresh = age.is_some_and(|age| age <= waited_seconds);
        let status = self.servers.as_ref();
        let may_be_starting = waited_seconds < START_SECONDS
            && status.is_some_and(|status| !status.failing.is_empty());
        self.is_silent() || (is_fresh && !self.settings_pending && !may_be_starting)
    }

    /// Returns those of `group` that need a restart.
    pub(super) fn outdated(&self, group: &[Role]) -> BTreeSet<Role> {
        let outdated = self.servers.iter().flat_map(|status| &status.outdated);
        outdated
            .filter(|role| group.contains(role))
            .copied()
            .collect()
    }

    /// Returns why the host's servers are not restarted, given the masters' release.
    pub(super) fn obstacle(&self, release: &str) -> Option<String> {
        match &self.servers {
            _ if self.is_silent() => Some("it does not report; start its unit tepui-host".into()),
            Some(_) if self.settings_pending => {
                Some("it has not stored the settings; see `journalctl -u tepui-host` there".into())
            }
            Some(status) if status.release == release => None,
            _ => Some(format!("install release {release} there")),
        }
    }
}

impl HostList {
    pub(super) fn masters(&self) -> impl Iterator<Item = &HostRow> {
        self.hosts.iter().filter(|row| row.host.is_master())
    }

    /// Returns the release that all masters' hosts have installed.
    ///
    /// # Errors
    /// They differ, or a server is down already, so that a restart could make things worse.
    pub(super) fn check(&self) -> Result<String> {
        let mut releases = BTreeSet::new();
        for row in self.masters() {
            let Some(status) = row.servers.as_ref().filter(|_| !row.is_silent()) else {
                let account = match self.cluster_version {
                    Some(_) => "",
                    None => {
                        ". Until the leader runs 0.3.0, only the user `operator`, or root on a \
                             master's host, can run this command"
                    }
                };
                bail!(
                    "{} does not report its servers: install the new package there, and check its \
                     unit tepui-host{account}",
                    row.host.name
                );
            };
            releases.insert(status.release.as_str());
        }
        let releases: Vec<&str> = releases.into_iter().collect();
        let [release] = releases[..] else {
            bail!(
                "the masters' hosts have different releases ({}): install the same package on all",
                releases.join(", ")
            );
        };
        for row in self.hosts.iter().filter(|row| !row.is_silent()) {
            if let Some(role) = row.servers.iter().flat_map(|status| &status.failing).next() {
                bail!(
                    "tepui-{0} does not run on {1}: see `journalctl -u tepui-{0}` there, and repair \
                     or stop it first",
                    role.name(),
                    row.host.name
                );
            }
        }
        Ok(release.to_owned())
    }
}

/// The response to `GET /tepui/v1/masters`.
#[derive(Debug, Deserialize)]
pub(super) struct Membership {
    masters: Vec<Member>,
}

#[derive(Debug, Deserialize)]
struct Member {
    address: String,
    role: String,
    votes: bool,
    connected: bool,
    entries_behind: Option<u64>,
}

impl Membership {
    fn leader(&self) -> Option<&Member> {
        self.masters.iter().find(|member| member.role == "leader")
    }

    pub(super) fn leader_address(&self) -> Result<String> {
        let leader = self.leader().context("the cluster has no leader")?;
        Ok(leader.address.clone())
    }

    pub(super) fn is_led_by(&self, host: &Host) -> bool {
        let address = self
            .leader()
            .map(|leader| leader.address.parse::<SocketAddr>());
        matches!(address, Some(Ok(address)) if address.ip() == host.address)
    }

    pub(super) fn has_other_voters(&self) -> bool {
        self.masters.iter().filter(|member| member.votes).count() > 1
    }

    /// Checks that there is a leader, and that every voter keeps up with it.
    pub(super) fn check(&self) -> Result<()> {
        ensure!(self.leader().is_some(), "the cluster has no leader");
        for member in self.masters.iter().filter(|member| member.role == "voter") {
            let address = &member.address;
            ensure!(member.connected, "the master {address} is unreachable");
            let keeps_up = member
                .entries_behind
                .is_some_and(|count| count <= MAX_ENTRIES_BEHIND);
            ensure!(keeps_up, "the master {address} has not caught up");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn list(hosts: &[(&str, &str, Value)]) -> HostList {
        let rows = hosts.iter().map(|(name, component, servers)| {
            json!({"id": name, "name": name, "address": "10.0.0.1", "components": [component],
                "state": "current", "servers": servers})
        });
        let rows: Vec<Value> = rows.collect();
        serde_json::from_value(json!({"hosts": rows, "cluster_version": 4})).unwrap()
    }

    #[test]
    fn nothing_restarts_unless_the_masters_agree_and_no_server_is_down() {
        let new = json!({"release": "2", "outdated": ["master", "dns"]});
        for (component, servers, reason) in [
            ("master", Value::Null, "b does not report"),
            (
                "master",
                json!({"release": "1"}),
                "different releases (1, 2)",
            ),
            (
                "agent",
                json!({"failing": ["agent"]}),
                "tepui-agent does not run on b",
            ),
        ] {
            let hosts = list(&[("a", "master", new.clone()), ("b", component, servers)]);
            let error = hosts.check().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        let hosts = list(&[("a", "master", new), ("b", "agent", Value::Null)]);
        assert_eq!(hosts.check().unwrap(), "2");
        let [first, second] = [&hosts.hosts[0], &hosts.hosts[1]];
        assert_eq!(first.obstacle("2"), None);
        assert_eq!(first.outdated(LATER_GROUPS[1]), [Role::Dns].into());
        assert_eq!(second.obstacle("2").unwrap(), "install release 2 there");
    }

    #[test]
    fn every_voter_must_keep_up() {
        let check = |connected: bool, behind: u64| {
            let masters = json!({"masters": [
                {"address": "a", "role": "leader", "votes": true, "connected": true},
                {"address": "b", "role": "voter", "votes": true, "connected": connected,
                    "entries_behind": behind},
            ]});
            serde_json::from_value::<Membership>(masters)
                .unwrap()
                .check()
                .is_ok()
        };
        assert!(check(true, 3) && !check(false, 0) && !check(true, 5000));
    }
}
