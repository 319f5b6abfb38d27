//! What hosts and masters exchange below `/tepui/v1/hosts`, and the text of a join token.

use super::{Authority, Host, HostComponent, Role, component_names, settings::Settings};
use crate::teams::secrets;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The error for a cluster that has no CAs of its own.
pub const NOT_INITIALIZED: &str =
    "this cluster was not started with `tepui init`, so it manages no hosts or certificates";

/// Starts every join token, so that scanners can find a leaked one.
const TOKEN_PREFIX: &str = "tepui-join.";

/// The public parts of a join token, `tepui-join.COMPONENT-COMPONENT.PIN.SECRET`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenClaims {
    /// What it allows.
    pub components: BTreeSet<HostComponent>,
    /// The hash of the CA's public key.
    pub pin: String,
}

impl TokenClaims {
    /// Returns the text of a new token.
    pub fn seal(&self, random: &[u8; 32]) -> String {
        let components = component_names(&self.components, "-");
        let (pin, secret) = (&self.pin, secrets::encode(random));
        format!("{TOKEN_PREFIX}{components}.{pin}.{secret}")
    }

    /// Reads a token's text.
    pub fn parse(text: &str) -> Option<TokenClaims> {
        let parts = Vec::from_iter(text.strip_prefix(TOKEN_PREFIX)?.splitn(4, '.'));
        let [components, pin, _] = parts[..] else {
            return None;
        };
        let components = components.split('-').map(HostComponent::parse);
        Some(TokenClaims {
            components: components.collect::<Option<_>>()?,
            pin: pin.to_owned(),
        })
    }
}

/// Which CAs have signed a host's certificates, and when. The default means that it has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuance {
    /// [`Authority::generation`].
    pub generation: u64,
    /// In seconds since the epoch.
    pub at: u64,
}

/// A host's request for its current files.
#[derive(Clone, Serialize, Deserialize)]
pub struct Renewal {
    /// The host's secret.
    pub secret: String,
    /// Its public keys.
    pub keys: BTreeMap<Role, String>,
    /// Its state.
    pub report: Report,
}

/// What a host says about itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The certificates that it has.
    pub held: Issuance,
    /// Its clock, in seconds since the epoch.
    pub time: f64,
    /// Why it could not store its last files.
    pub problem: Option<String>,
    /// The state of its servers. Releases before 0.3.0 send none.
    pub servers: Option<ServerStatus>,
}

/// Whether a host's servers run the installed release with the cluster's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerStatus {
    /// The installed release, as `--version` prints it.
    pub release: String,
    /// The servers whose program or settings have changed since they started.
    pub outdated: BTreeSet<Role>,
    /// The servers that have failed, or are still trying to start.
    pub failing: BTreeSet<Role>,
    /// The [digest](super::settings::digest) of the settings that it has last received.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub settings_digest: String,
    /// The cluster's settings for which it has a value of its own.
    pub overridden: BTreeSet<String>,
    /// The last restart that it was asked for.
    pub restart: Option<RestartProgress>,
}

/// An operator's request that a host restart some of its servers, if they are outdated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartRequest {
    /// A random number. A host acts once on a request, however often it gets it.
    pub id: u32,
    /// The servers.
    pub servers: BTreeSet<Role>,
}

/// What has become of a [`RestartRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartProgress {
    /// The request's ID.
    pub id: u32,
    /// How far it is.
    pub state: RestartState,
}

/// How far a restart is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RestartState {
    /// The host is at it.
    Running,
    /// The servers run again.
    Done,
    /// It has stopped for this reason.
    Failed(String),
}

/// A host's request to become a member.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The text of a join token.
    pub token: String,
    /// The host.
    pub host: Host,
    /// The cluster that it belongs to already, if any.
    pub cluster_id: Option<String>,
    /// Its identity.
    pub renewal: Renewal,
}

/// New certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// Their CAs and time.
    pub issuance: Issuance,
    /// Each certificate with its chain, in PEM format.
    pub certificates: BTreeMap<Role, String>,
}

/// What a member stores.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HostFiles {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The masters' client addresses.
    pub masters: Vec<String>,
    /// The masters' Raft addresses, the leader's first.
    pub raft_addresses: Vec<String>,
    /// The content of the CA file.
    pub trusted: String,
    /// Is set when certificates are due.
    pub issued: Option<Issued>,
    /// Only for a master's host, which can then renew its certificates without a quorum.
    pub authority: Option<Authority>,
    /// When to ask again.
    pub poll_seconds: u64,
    /// The cluster's settings for its servers. `None` from a leader before 0.3.0, which also
    /// ignores [`Report::servers`].
    pub settings: Option<Settings>,
    /// A restart that an operator waits for.
    pub restart: Option<RestartRequest>,
}

/// The response to a [`JoinRequest`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Joined {
    /// The host's record.
    pub host: Host,
    /// Its files.
    pub files: HostFiles,
    /// Only for a master's host: the content of `--encryption_key_file`.
    pub encryption_keys: Option<String>,
    /// Whether its agent has registered.
    pub has_agent: bool,
}
