//! The flags that a cluster gives to the servers of all its hosts.

use super::{Host, Hosts, Role};
use crate::teams::secrets;
use std::{collections::BTreeMap, fmt, str::FromStr};

/// Every renewal carries the settings.
const MAX_SETTINGS_BYTES: usize = 32 << 10;
const MAX_NAME_BYTES: usize = 100;

const SERVERS: [Role; 6] = [
    Role::Master,
    Role::Marathon,
    Role::Chronos,
    Role::Dns,
    Role::Agent,
    Role::Lb,
];

/// `tepui init` and `join` find the servers and their state by these flags' values.
const FIXED_AGENT_FLAGS: [&str; 2] = ["advertise_ip", "work_dir"];
const FIXED_MASTER_FLAGS: [&str; 9] = [
    "advertise_ip",
    "advertise_port",
    "hostname",
    "join",
    "peers",
    "port",
    "raft_advertise",
    "raft_port",
    "work_dir",
];

/// The flags that describe one host: its addresses, hardware, place and identity.
const HOST_FLAGS: [&str; 23] = [
    "advertise_port",
    "attributes",
    "bind",
    "credentials",
    "encryption_key_file",
    "hostname",
    "http_address",
    "http_credentials",
    "ip",
    "ip6",
    "listen",
    "master",
    "name",
    "nvidia_gpu_devices",
    "peer_tls_cert_file",
    "peer_tls_key_file",
    "resources",
    "tls_ca_file",
    "tls_cert_file",
    "tls_key_file",
    "vip_interface",
    "vip_priority",
    "work_dir",
];

/// Values by [`FlagName`]. The keys stay text, so that any release can read what another has stored.
pub type Settings = BTreeMap<String, String>;

/// Why a flag cannot be set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    /// The name has another form.
    #[error("expected SERVER.FLAG, where SERVER is master, marathon, chronos, dns, agent or lb")]
    Malformed,
    /// The flag of this name must keep its value.
    #[error("`tepui init` and `join` depend on {0}, so it cannot be changed")]
    Fixed(String),
    /// This server's flags are words of one variable, and the value is no plain word.
    #[error("put a value with spaces, quotes, \\ or $ into /etc/default/tepui-{} on each host", .0.name())]
    NoPlainWord(Role),
    /// See [`FlagName::belongs_to_host`].
    #[error("it describes one host; set it there with `tepui join --flag`")]
    OfOneHost,
    /// It was to be removed, but is not set.
    #[error("the cluster has no such setting; see `tepui host settings`")]
    NotSet,
}

/// Why the settings cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingsError {
    #[error("{name}: {reason}")]
    Flag { name: String, reason: FlagError },
    #[error(
        "values: the settings would exceed {MAX_SETTINGS_BYTES} bytes; put a long value into a file \
         on each host, and set the flag to file://PATH"
    )]
    TooLarge,
}

/// One flag of one server, written `SERVER.FLAG`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagName {
    /// The server.
    pub server: Role,
    /// The flag, without dashes. It is safe as the name of a file.
    pub flag: String,
}

impl FromStr for FlagName {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<FlagName, FlagError> {
        let (server, flag) = text.split_once('.').unwrap_or_default();
        let server = SERVERS.into_iter().find(|role| role.name() == server);
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        let is_name = (1..=MAX_NAME_BYTES).contains(&flag.len()) && flag.chars().all(is_allowed);
        let server = server.filter(|_| is_name).ok_or(FlagError::Malformed)?;
        let flag = flag.to_ascii_lowercase();
        let is_fixed = match server {
            Role::Master => FIXED_MASTER_FLAGS.contains(&flag.as_str()),
            Role::Agent => FIXED_AGENT_FLAGS.contains(&flag.as_str()),
            _ => false,
        };
        if is_fixed {
            return Err(FlagError::Fixed(flag));
        }
        Ok(FlagName { server, flag })
    }
}

impl fmt::Display for FlagName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.server.name(), self.flag)
    }
}

impl FlagName {
    /// Returns whether the flag describes one host, so that it is never a setting of the cluster.
    pub fn belongs_to_host(&self) -> bool {
        // For these two servers, it is the region and the zone.
        let is_fault_domain =
            self.flag == "domain" && matches!(self.server, Role::Master | Role::Agent);
        is_fault_domain || HOST_FLAGS.contains(&self.flag.as_str())
    }

    /// Checks that the server's configuration can hold a value.
    ///
    /// # Errors
    /// The flags of DNS and the balancer are words of one variable, and the value is no plain word.
    pub fn check_value(&self, value: &str) -> Result<(), FlagError> {
        let is_special = |letter: char| {
            letter.is_whitespace() || letter.is_control() || "\"'\\$`".contains(letter)
        };
        if matches!(self.server, Role::Dns | Role::Lb) && value.contains(is_special) {
            return Err(FlagError::NoPlainWord(self.server));
        }
        Ok(())
    }
}

/// Returns a short text that changes whenever the settings do.
pub fn digest(settings: &Settings) -> String {
    let json = serde_json::to_string(settings).unwrap_or_default();
    secrets::digest(&[&json])
}

impl Hosts {
    /// Returns the settings of the servers that a host runs. The others may hold passwords that it
    /// must not learn.
    pub fn settings_of(&self, host: &Host) -> Settings {
        let mut settings = self.settings.clone();
        settings.retain(|name, _| {
            let (server, _) = name.split_once('.').unwrap_or_default();
            host.roles().any(|role| role.name() == server)
        });
        settings
    }

    /// Sets the flags that have a value, and removes the others.
    pub(super) fn change_settings(
        &mut self,
        values: BTreeMap<String, Option<String>>,
    ) -> Result<(), SettingsError> {
        for (name, value) in values {
            let changed = self.change_setting(&name, value);
            changed.map_err(|reason| SettingsError::Flag { name, reason })?;
        }
        let sizes = self.settings.iter();
        let bytes: usize = sizes.map(|(name, value)| name.len() + value.len()).sum();
        if bytes > MAX_SETTINGS_BYTES {
            return Err(SettingsError::TooLarge);
        }
        Ok(())
    }

    fn change_setting(&mut self, name: &str, value: Option<String>) -> Result<(), FlagError> {
        let Some(value) = value else {
            let removed = self.settings.remove(name);
            return removed.map(drop).ok_or(FlagError::NotSet);
        };
        let name: FlagName = name.parse()?;
        name.check_value(&value)?;
        if name.belongs_to_host() {
            return Err(FlagError::OfOneHost);
        }
        self.settings.insert(name.to_string(), value);
        Ok(())
    }
}
