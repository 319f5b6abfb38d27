//! The hosts that `tepui init` and `tepui join` have added, their join tokens and the cluster's CAs.
//!
//! A host proves its identity with a secret of its own, whose hash is its ID. It has a key and a
//! certificate for each [`Role`], with the common name `host:ID:ROLE`. Such a name has grants only
//! while the host is a member, so removing a host needs no revocation list.

mod change;
mod names;
pub mod protocol;
mod records;
pub mod settings;
#[cfg(test)]
mod tests;

pub use change::HostChange;

use crate::teams::{Component, secrets};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

/// Starts the common name of every host's certificate. No user's name has a colon.
pub const CERTIFICATE_PREFIX: &str = "host:";

/// What a host runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostComponent {
    /// A master, both schedulers and a DNS server.
    Master,
    /// An agent.
    Agent,
    /// A load balancer.
    Balancer,
}

impl HostComponent {
    /// All components.
    pub const ALL: [HostComponent; 3] = [Self::Master, Self::Agent, Self::Balancer];

    /// Returns its name in commands and tokens.
    pub fn name(self) -> &'static str {
        match self {
            HostComponent::Master => "master",
            HostComponent::Agent => "agent",
            HostComponent::Balancer => "balancer",
        }
    }

    /// Returns the component of this name.
    pub fn parse(name: &str) -> Option<HostComponent> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns the certificates that it needs.
    pub fn roles(self) -> &'static [Role] {
        use Role::*;
        match self {
            HostComponent::Master => &[Master, Peer, Marathon, Chronos, Dns, Operator],
            HostComponent::Agent => &[Agent],
            HostComponent::Balancer => &[Lb],
        }
    }
}

/// Joins the names of components with `separator`.
pub fn component_names(components: &BTreeSet<HostComponent>, separator: &str) -> String {
    Vec::from_iter(components.iter().map(|it| it.name())).join(separator)
}

/// The purpose of one of a host's certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A master's client port.
    Master,
    /// A master's Raft port, which has a CA of its own.
    Peer,
    /// The service scheduler.
    Marathon,
    /// The job scheduler.
    Chronos,
    /// The DNS server.
    Dns,
    /// Root's `tepui` command on a master's host.
    Operator,
    /// The agent.
    Agent,
    /// The load balancer.
    Lb,
}

impl Role {
    /// Returns its name in certificates and files.
    pub fn name(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Peer => "peer",
            Role::Marathon => "marathon",
            Role::Chronos => "chronos",
            Role::Dns => "dns",
            Role::Operator => "operator",
            Role::Agent => "agent",
            Role::Lb => "lb",
        }
    }

    /// Returns the common name of this certificate on a host.
    pub fn common_name(self, host_id: &str) -> String {
        format!("{CERTIFICATE_PREFIX}{host_id}:{}", self.name())
    }
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Its name for people. Of the certificates, only a master's contains it.
    pub name: String,
    /// Where other hosts reach it.
    pub address: IpAddr,
    /// Further names and addresses in a master's certificate.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub names: BTreeSet<String>,
    /// What it runs.
    pub components: BTreeSet<HostComponent>,
}

impl Host {
    /// Returns the certificates that it may have.
    pub fn roles(&self) -> impl Iterator<Item = Role> {
        self.components.iter().flat_map(|it| it.roles()).copied()
    }

    /// Returns whether it runs a master.
    pub fn is_master(&self) -> bool {
        self.components.contains(&HostComponent::Master)
    }
}

/// Lets hosts join until it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// What they may run.
    pub components: BTreeSet<HostComponent>,
    /// In seconds since the epoch.
    pub expires: u64,
    /// The principal that created it.
    pub created_by: String,
    /// The autoscaler's node that it is for. It then admits one host, which gets this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// One CA. Keys and certificates are in PEM format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ca {
    /// Its common name.
    pub name: String,
    /// Its private key.
    pub key: String,
    /// Its self-signed certificate.
    pub root: String,
    /// What a server presents after its own certificate. It leads to the earlier CAs too, so a client
    /// that has missed a rotation can still connect.
    pub chain: Vec<String>,
    /// The CA that it replaces, which is trusted until the rotation ends.
    pub previous_root: Option<String>,
}

impl Ca {
    /// Returns the content of a CA file.
    pub fn trusted(&self) -> String {
        let previous = self.previous_root.as_deref().unwrap_or_default();
        format!("{}{previous}", self.root)
    }
}

/// The CAs of a cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// Starts at 1, and counts the rotations.
    pub generation: u64,
    /// How long a host's certificate is valid.
    pub certificate_seconds: u64,
    /// Signs all certificates but those for the Raft port.
    pub cluster: Ca,
    /// Signs only those.
    pub peers: Ca,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

impl Authority {
    /// Returns whether the previous CAs are still trusted.
    pub fn is_rotating(&self) -> bool {
        self.cluster.previous_root.is_some()
    }

    /// Returns whether certificates need renewal: they are of another CA, or a third of their life is
    /// over, or the clock has been set back.
    pub fn is_due(&self, held: protocol::Issuance, now: u64) -> bool {
        let fresh = held.at..held.at.saturating_add(self.certificate_seconds / 3);
        held.generation != self.generation || !fresh.contains(&now)
    }
}

/// The hosts of a cluster. Its JSON is a stored format, as part of the directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hosts {
    /// `None` in a cluster that `tepui init` has not started.
    pub authority: Option<Authority>,
    /// The members by [ID](id_of).
    pub members: BTreeMap<String, Host>,
    /// The IDs of the members that are the autoscaler's nodes. They run only an agent.
    pub nodes: BTreeSet<String>,
    /// The join tokens by [ID](id_of).
    pub tokens: BTreeMap<String, JoinToken>,
    /// The IDs of the latest removed hosts. Such a host stops itself. One that is merely unknown, as
    /// after a restore, must not.
    pub removed: Vec<String>,
    /// The addresses of the latest removed masters, to which clients may still send credentials.
    pub former_masters: Vec<IpAddr>,
    /// The flags of all hosts' servers. Masters store any only from cluster version 5.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: settings::Settings,
}

/// Returns the ID of a host's secret or of a join token: half of its SHA-256, in hexadecimal.
pub fn id_of(secret: &str) -> String {
    let digest = secrets::sha256(&[secret]);
    digest[..16].iter().map(|it| format!("{it:02x}")).collect()
}

impl Hosts {
    /// Returns whether there is nothing to store.
    pub fn is_unused(&self) -> bool {
        self.authority.is_none()
    }

    fn role_of(&self, common_name: &str) -> Option<Role> {
        let (id, role) = common_name
            .strip_prefix(CERTIFICATE_PREFIX)?
            .split_once(':')?;
        self.members.get(id)?.roles().find(|it| it.name() == role)
    }

    /// Returns the account that a member's certificate shares with those of other hosts. A framework
    /// keeps one principal wherever it runs, and root is the user `operator`.
    pub fn shared_principal(&self, common_name: &str) -> Option<&'static str> {
        let role = self.role_of(common_name)?;
        matches!(role, Role::Marathon | Role::Chronos | Role::Operator).then(|| role.name())
    }

    /// Returns what a member's certificate that is a principal of its own may act as.
    pub(crate) fn component_of(&self, principal: &str) -> Option<Component> {
        match self.role_of(principal)? {
            Role::Agent => Some(Component::Agent),
            Role::Lb => Some(Component::Balancer),
            Role::Dns => Some(Component::Dns),
            _ => None,
        }
    }
}
