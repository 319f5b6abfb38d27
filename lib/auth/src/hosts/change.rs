//! The changes to a cluster's hosts, settings, join tokens and CAs.

use super::{Authority, Host, HostComponent, Hosts, JoinToken, component_names};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
};

/// Every change rewrites all of them.
const MAX_HOSTS: usize = 10_000;
const MAX_TOKENS: usize = 200;
const MAX_REMOVED: usize = 1000;
const MAX_NAMES: usize = 16;
const MAX_NAME_BYTES: usize = 253;
const TOKEN_SECONDS: RangeInclusive<u64> = 1..=3650 * 86_400;

/// A change that the masters' I/O shell has prepared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostChange {
    /// Adds the first host, or the one that has restored a backup. The later CAs are kept.
    Init {
        /// The host's ID.
        id: String,
        /// The host.
        host: Host,
        /// The CAs with which it has started.
        authority: Authority,
    },
    /// Adds a host, or components to a member.
    Join {
        /// The ID of its token.
        token: String,
        /// The host's ID.
        id: String,
        /// The host.
        host: Host,
    },
    /// Ends a host's identity.
    Remove {
        /// The host's ID.
        id: String,
    },
    /// Adds a join token.
    CreateToken {
        /// Its ID.
        id: String,
        /// What it allows.
        components: BTreeSet<HostComponent>,
        /// How long it works.
        seconds: u64,
    },
    /// Adds the join token of one of the autoscaler's nodes.
    InviteNode {
        /// The token's ID.
        id: String,
        /// The node's name.
        name: String,
        /// How long the token works.
        seconds: u64,
    },
    /// Ends the token and the identity of one of the autoscaler's nodes, if it has them.
    RemoveNode {
        /// The node's name.
        name: String,
    },
    /// Removes a join token.
    RevokeToken {
        /// Its ID.
        id: String,
    },
    /// Sets the settings that have a value, and removes the others.
    SetSettings(BTreeMap<String, Option<String>>),
    /// Signs with the next CAs from now on.
    StartRotation(Authority),
    /// Stops trusting the CAs before this generation.
    FinishRotation {
        /// The current generation.
        generation: u64,
    },
}

impl HostChange {
    /// Returns the number of the CAs that it brings, or 0.
    pub(crate) fn generation(&self) -> u64 {
        match self {
            HostChange::Init { authority, .. } | HostChange::StartRotation(authority) => {
                authority.generation
            }
            _ => 0,
        }
    }

    /// Describes the change for the audit log, without any secret.
    pub fn describe(&self) -> String {
        match self {
            HostChange::Init { host, .. } | HostChange::Join { host, .. } => {
                let components = component_names(&host.components, ", ");
                format!("adding host {:?} ({components})", host.name)
            }
            HostChange::Remove { id } => format!("removing host {id:?}"),
            HostChange::CreateToken { components, .. } => {
                let components = component_names(components, ", ");
                format!("creating a join token ({components})")
            }
            HostChange::InviteNode { name, .. } => {
                format!("creating a join token for node {name:?}")
            }
            HostChange::RemoveNode { name } => format!("removing node {name:?}"),
            HostChange::RevokeToken { id } => format!("revoking join token {id:?}"),
            HostChange::SetSettings(values) => {
                let names: Vec<&String> = values.keys().collect();
                format!("changing the hosts' settings {names:?}")
            }
            HostChange::StartRotation(_) => "replacing the cluster's CA".to_owned(),
            HostChange::FinishRotation { .. } => "retiring the cluster's previous CA".to_owned(),
        }
    }
}

fn check(condition: bool, message: impl FnOnce() -> String) -> Result<(), String> {
    condition.then_some(()).ok_or_else(message)
}

fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let is_label = |it: &str| !it.is_empty() && it.chars().all(is_allowed);
    let is_name = name.len() <= MAX_NAME_BYTES && name.split('.').all(is_label);
    check(is_name, || {
        format!(
            "name: expected a host name of at most {MAX_NAME_BYTES} letters, digits, '-', '_' and '.'"
        )
    })
}

impl Host {
    /// Checks the fields by themselves.
    ///
    /// # Errors
    /// Names the field that is invalid.
    pub fn validate(&self) -> Result<(), String> {
        check_name(&self.name)?;
        let mut names = self.names.iter();
        let are_names = names.all(|it| check_name(it).is_ok() || it.parse::<IpAddr>().is_ok());
        check(are_names && self.names.len() <= MAX_NAMES, || {
            format!("names: expected at most {MAX_NAMES} DNS names or IP addresses")
        })?;
        check(self.names.is_empty() || self.is_master(), || {
            "names: only a master's certificate has further names".to_owned()
        })?;
        check(!self.components.is_empty(), || {
            "components: expected master, agent or balancer".to_owned()
        })
    }

    fn has_address(&self, address: IpAddr) -> bool {
        self.address == address || self.names.iter().any(|it| it.parse() == Ok(address))
    }
}

impl Authority {
    /// The shortest life of a certificate leaves time for a few attempts to renew it.
    const CERTIFICATE_SECONDS: RangeInclusive<u64> = 60..=365 * 86_400;

    /// Checks a value of `certificate_seconds`.
    ///
    /// # Errors
    /// States the range.
    pub fn check_certificate_seconds(seconds: u64) -> Result<(), String> {
        check(Self::CERTIFICATE_SECONDS.contains(&seconds), || {
            "certificate_lifetime: expected one minute to 365 days".to_owned()
        })
    }
}

impl Hosts {
    /// Returns the record that a host has after it joins with a token.
    ///
    /// # Errors
    /// The token does not allow it, or the host conflicts with a member.
    pub fn admit(&self, token: &str, id: &str, mut host: Host, now: u64) -> Result<Host, String> {
        let token = self.tokens.get(token).filter(|it| it.expires > now);
        let token = token.ok_or(
            "token: it is unknown, expired or revoked; create another with `tepui host token create`",
        )?;
        check(token.components.is_superset(&host.components), || {
            let allowed = component_names(&token.components, ", ");
            format!("components: the token allows only {allowed}")
        })?;
        host.validate()?;
        if let Some(node) = &token.node {
            let is_own = |it: &Host| it.name == *node && self.nodes.contains(id);
            check(self.members.get(id).is_none_or(is_own), || {
                "token: it is for a new node, and this host has joined already; remove it first"
                    .to_owned()
            })?;
            host.name.clone_from(node);
        }
        let is_trusted =
            token.components.contains(&HostComponent::Master) || self.members.contains_key(id);
        check(
            is_trusted || !self.former_masters.contains(&host.address),
            || {
                "address: a master had it, and clients may still trust it as one; join with a token for \
             masters, and choose the components with --components"
                .to_owned()
            },
        )?;
        if let Some(member) = self.members.get(id) {
            host.components.extend(&member.components);
            host.names.extend(member.names.iter().cloned());
        }
        self.check_member(id, &host, self.replaced(token, id, &host).as_deref())?;
        Ok(host)
    }

    fn find_node(&self, name: &str) -> Option<String> {
        let mut members = self.members.iter();
        let found = members.find(|(id, host)| host.name == name && self.nodes.contains(*id));
        found.map(|it| it.0.clone())
    }

    /// Returns the ID of the member whose place a new host takes, because it has its address: a
    /// master's host that was installed again, or a node that the cloud has lost.
    fn replaced(&self, token: &JoinToken, id: &str, host: &Host) -> Option<String> {
        let mut others = self.members.iter().filter(|it| it.0 != id);
        let (old_id, old) = others.find(|it| it.1.address == host.address)?;
        let may_replace = match &token.node {
            Some(name) => self.nodes.contains(old_id) && old.name != *name,
            None => old.is_master() && host.is_master(),
        };
        may_replace.then(|| old_id.clone())
    }

    /// Makes every master join again. A backup from before a rotation has the hosts and tokens that
    /// the rotation was meant to lock out.
    fn distrust_masters(&mut self) {
        for host in self.members.values_mut() {
            if host.components.remove(&HostComponent::Master) {
                host.names.clear();
                self.former_masters.insert(0, host.address);
            }
        }
        self.members.retain(|_, it| !it.components.is_empty());
        self.tokens.clear();
    }

    /// Returns the number of the current CAs, or 0.
    pub(crate) fn generation(&self) -> u64 {
        self.authority.as_ref().map_or(0, |it| it.generation)
    }

    fn remove(&mut self, id: String) -> Result<(), String> {
        let host = self.members.remove(&id);
        let host = host.ok_or("id: there is no such host; see `tepui host list`")?;
        if host.is_master() {
            self.former_masters.insert(0, host.address);
            self.former_masters.truncate(MAX_REMOVED);
        }
        self.revoke_node_token(&host.name);
        self.nodes.remove(&id);
        self.removed.insert(0, id);
        self.removed.truncate(MAX_REMOVED);
        Ok(())
    }

    fn revoke_node_token(&mut self, name: &str) {
        self.tokens.retain(|_, it| it.node.as_deref() != Some(name));
    }

    fn add_token(&mut self, id: String, token: JoinToken, now: u64) -> Result<(), String> {
        check(!token.components.is_empty(), || {
            "components: expected master, agent or balancer".to_owned()
        })?;
        check(TOKEN_SECONDS.contains(&(token.expires - now)), || {
            "seconds: a token expires after one second to ten years".to_owned()
        })?;
        let is_for_node = token.node.is_some();
        let limit = if is_for_node { MAX_HOSTS } else { MAX_TOKENS };
        let alike = self.tokens.iter();
        let alike = alike.filter(|(_, other)| other.node.is_some() == is_for_node);
        // An expired token stays until its place is needed, since the clock may be wrong.
        if alike.clone().count() >= limit {
            let expired = alike.filter(|(_, other)| other.expires <= now);
            let oldest = expired.min_by_key(|(_, other)| other.expires);
            let oldest = oldest.map(|(id, _)| id.clone());
            let oldest =
                oldest.ok_or(format!("there are {limit} join tokens: revoke one first"))?;
            self.tokens.remove(&oldest);
        }
        self.tokens.insert(id, token);
        Ok(())
    }

    fn check_member(&self, id: &str, host: &Host, replaced: Option<&str>) -> Result<(), String> {
        host.validate()?;
        let member = self.members.get(id);
        check(!self.removed.iter().any(|it| it == id), || {
            "this host was removed from the cluster".to_owned()
        })?;
        check(member.is_some() || self.members.len() < MAX_HOSTS, || {
            format!("the cluster has {MAX_HOSTS} hosts: remove some")
        })?;
        if let Some(member) = member.filter(|it| it.address != host.address) {
            return Err(format!(
                "address: this host has joined as {}; to change that, remove it first",
                member.address
            ));
        }
        let stays = |it: &str| it != id && Some(it) != replaced;
        for (_, other) in self.members.iter().filter(|it| stays(it.0)) {
            // A host that is no master must not be able to pose as one.
            let field = match other.name == host.name {
                true => "name",
                false if other.has_address(host.address) || host.has_address(other.address) => {
                    "address"
                }
                false => continue,
            };
            let name = &other.name;
            return Err(format!(
                "{field}: it belongs to the host {name}; if this host replaces it, run `tepui host \
                 remove {name}` first"
            ));
        }
        Ok(())
    }

    /// Makes a change.
    ///
    /// # Errors
    /// Names the field that is invalid. The hosts must then be discarded.
    pub(crate) fn change(
        &mut self,
        caller: &str,
        change: HostChange,
        now: u64,
    ) -> Result<(), String> {
        let generation = self.generation();
        let new_token = |components, seconds, node| JoinToken {
            components,
            expires: now.saturating_add(seconds),
            created_by: caller.to_owned(),
            node,
        };
        match change {
            HostChange::Init {
                id,
                host,
                authority,
            } => {
                Authority::check_certificate_seconds(authority.certificate_seconds)?;
                // A host that was installed again takes the place of its earlier self.
                let is_earlier = |it: &Host| {
                    it.address == host.address || (it.is_master() && it.name == host.name)
                };
                self.members.retain(|_, it| !is_earlier(it));
                if authority.generation > generation {
                    self.distrust_masters();
                    self.authority = Some(authority);
                }
                self.check_member(&id, &host, None)?;
                self.nodes.remove(&id);
                self.members.insert(id, host);
            }
            _ if generation == 0 => return Err(super::protocol::NOT_INITIALIZED.to_owned()),
            HostChange::Join { token, id, host } => {
                let host = self.admit(&token, &id, host, now)?;
                let token = &self.tokens[&token];
                if token.node.is_some() {
                    self.nodes.insert(id.clone());
                } else if host.components != [HostComponent::Agent].into() {
                    self.nodes.remove(&id);
                }
                if let Some(replaced) = self.replaced(token, &id, &host) {
                    self.remove(replaced)?;
                }
                self.members.insert(id, host);
            }
            HostChange::Remove { id } => self.remove(id)?,
            HostChange::CreateToken {
                id,
                components,
                seconds,
            } => self.add_token(id, new_token(components, seconds, None), now)?,
            HostChange::InviteNode { id, name, seconds } => {
                check_name(&name)?;
                let token = new_token([HostComponent::Agent].into(), seconds, Some(name));
                self.add_token(id, token, now)?;
            }
            HostChange::RemoveNode { name } => match self.find_node(&name) {
                Some(id) => self.remove(id)?,
                None => self.revoke_node_token(&name),
            },
            HostChange::RevokeToken { id } => check(self.tokens.remove(&id).is_some(), || {
                "id: there is no such join token; see `tepui host token list`".to_owned()
            })?,
            HostChange::SetSettings(values) => {
                let changed = self.change_settings(values);
                changed.map_err(|error| error.to_string())?;
            }
            HostChange::StartRotation(next) => {
                Authority::check_certificate_seconds(next.certificate_seconds)?;
                let is_rotating = self.authority.iter().any(Authority::is_rotating);
                check(!is_rotating && next.generation == generation + 1, || {
                    "another rotation is in progress".to_owned()
                })?;
                self.authority = Some(next);
            }
            HostChange::FinishRotation { generation } => {
                let current = self.authority.as_mut();
                if let Some(it) = current.filter(|it| it.generation == generation) {
                    (it.cluster.previous_root, it.peers.previous_root) = (None, None);
                }
            }
        }
        Ok(())
    }
}
