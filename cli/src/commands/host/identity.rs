//! A host's secret, keys and certificates on its disk.

use super::files::{self, Readers, identity_file};
use crate::{Context, time_format};
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fs::File, net::SocketAddr};
use tepui_scheduler_api::Tls;
use tepui_service::auth::hosts::{
    Authority, Host, Role, id_of,
    protocol::{HostFiles, Issuance, Issued, Renewal, Report},
};

pub(super) const MASTER_PORT: u16 = 5050;
/// The master's flag that names a member, which a master without state then joins.
pub(super) const JOIN_FLAG: &str = "/etc/tepui-master/join";

/// What a host remembers. Its JSON is a stored format.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Identity {
    secret: String,
    pub(super) host: Host,
    /// `None` until a cluster has admitted it.
    pub(super) cluster_id: Option<String>,
    pub(super) held: Issuance,
}

fn key_readers(role: Role) -> Readers {
    match role {
        Role::Master | Role::Peer => Readers::Unit("tepui-master"),
        Role::Marathon => Readers::Unit("tepui-marathon"),
        Role::Chronos => Readers::Unit("tepui-chronos"),
        Role::Dns => Readers::Unit("tepui-dns"),
        Role::Lb => Readers::Unit("tepui-lb"),
        Role::Operator | Role::Agent => Readers::Root,
    }
}

/// Waits until no other process changes the host's files, and keeps them out until it is dropped.
pub(super) fn lock() -> Result<File> {
    files::create_dir(files::IDENTITY_DIR.as_ref())?;
    let mut options = File::options();
    let options = std::os::unix::fs::OpenOptionsExt::mode(options.create(true).append(true), 0o600);
    let file = options.open(identity_file("host", "lock"));
    let file = file.with_context(|| format!("cannot write to {}", files::IDENTITY_DIR))?;
    file.lock()?;
    Ok(file)
}

pub(super) fn read_json<T: serde::de::DeserializeOwned>(name: &str) -> Result<Option<T>> {
    let path = identity_file(name, "json");
    let parsed = files::read(&path)?.map(|it| serde_json::from_str(&it));
    parsed
        .transpose()
        .with_context(|| format!("{path} is damaged"))
}

pub(super) fn write_json(name: &str, value: &impl Serialize) -> Result<()> {
    let (path, text) = (identity_file(name, "json"), serde_json::to_string(value)?);
    files::write(&path, &text, Readers::Root).map(drop)
}

/// Returns the copy of the CAs that a master's host has.
pub(super) fn read_authority() -> Result<Option<Authority>> {
    read_json("authority")
}

fn write_authority(authority: &Authority) -> Result<()> {
    let peer_ca = identity_file("peer-ca", "pem");
    files::write(&peer_ca, &authority.peers.trusted(), Readers::Everyone)?;
    write_json("authority", authority)
}

/// Returns the masters that the host knows.
pub(super) fn read_masters() -> Result<Vec<String>> {
    let text = files::read(files::MASTERS)?.unwrap_or_default();
    let masters = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    Ok(masters.map(str::to_owned).collect())
}

pub(super) fn write_masters(masters: &[String]) -> Result<()> {
    let text = masters.join(",") + "\n";
    files::write(files::MASTERS, &text, Readers::Everyone).map(drop)
}

/// Returns the context of root on a master's host, with `certificate` in place of its own.
pub(super) fn operator_context(masters: &[String], certificate: Option<&str>) -> Context {
    let [own, key] = ["pem", "key"].map(|it| identity_file(Role::Operator.name(), it));
    let tls = Tls::new(files::CA).with_client_cert(certificate.unwrap_or(&own), key);
    Context {
        tls: Some(tls),
        yes: true,
        ..Context::insecure(masters)
    }
}

impl Identity {
    pub(super) fn new(host: Host) -> Identity {
        Identity {
            secret: files::random_secret(),
            host,
            cluster_id: None,
            held: Issuance::default(),
        }
    }

    pub(super) fn read() -> Result<Option<Identity>> {
        read_json("host")
    }

    pub(super) fn save(&self) -> Result<()> {
        write_json("host", self)
    }

    pub(super) fn id(&self) -> String {
        id_of(&self.secret)
    }

    /// Returns the host's `IP:PORT`.
    pub(super) fn address(&self, port: u16) -> String {
        SocketAddr::new(self.host.address, port).to_string()
    }

    /// Returns whether an `IP:PORT` is on this host.
    pub(super) fn has_address(&self, address: &str) -> bool {
        address
            .parse()
            .is_ok_and(|it: SocketAddr| it.ip() == self.host.address)
    }

    /// Returns the host's public keys, after making those that are missing.
    pub(super) fn public_keys(&self) -> Result<BTreeMap<Role, String>> {
        let keys = self.host.roles().map(|role| {
            let path = identity_file(role.name(), "key");
            let key = files::read_or_create(&path, key_readers(role), tepui_certificates::new_key)?;
            let public = tepui_certificates::public_key(&key);
            Ok((
                role,
                public.with_context(|| format!("{path} is damaged; delete it"))?,
            ))
        });
        keys.collect()
    }

    /// Returns a request for the host's files. It asks for certificates if one is missing.
    pub(super) fn renewal(&self, problem: Option<String>) -> Result<Renewal> {
        let has = |role: Role| {
            let mut paths = ["pem", "key"]
                .into_iter()
                .map(|it| identity_file(role.name(), it));
            paths.all(|it| files::exists(&it))
        };
        let is_complete = self.host.roles().all(has);
        Ok(Renewal {
            secret: self.secret.clone(),
            keys: self.public_keys()?,
            report: Report {
                held: if is_complete {
                    self.held
                } else {
                    Issuance::default()
                },
                time: time_format::now(),
                problem,
                servers: None,
            },
        })
    }

    fn store_certificates(&mut self, issued: &Issued) -> Result<()> {
        for (role, chain) in &issued.certificates {
            files::write(&identity_file(role.name(), "pem"), chain, Readers::Everyone)?;
        }
        self.held = issued.issuance;
        self.save()
    }

    /// Gives a master's host certificates without asking the cluster.
    pub(super) fn issue_locally(&mut self, authority: &Authority) -> Result<()> {
        write_authority(authority)?;
        files::write(files::CA, &authority.cluster.trusted(), Readers::Everyone)?;
        let (id, keys, now) = (self.id(), self.public_keys()?, time_format::now() as u64);
        self.store_certificates(&tepui_certificates::issue(
            authority,
            (&id, &self.host),
            &keys,
            now,
        )?)
    }

    /// Stores what the leader has sent: the CAs first, so that servers trust their own certificates.
    pub(super) fn store(&mut self, sent: &HostFiles) -> Result<()> {
        files::write(files::CA, &sent.trusted, Readers::Everyone)?;
        sent.authority.iter().try_for_each(write_authority)?;
        sent.issued
            .iter()
            .try_for_each(|it| self.store_certificates(it))?;
        write_masters(&sent.masters)?;
        // Without this flag, a master that has lost its state would start an empty cluster.
        let other = sent.raft_addresses.iter().find(|it| !self.has_address(it));
        if let Some(other) = other.filter(|_| self.host.is_master()) {
            files::write(JOIN_FLAG, &format!("{other}\n"), Readers::Everyone)?;
        }
        self.cluster_id = Some(sent.cluster_id.clone());
        self.save()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_identity_stays_readable() {
        let stored = r#"{"secret": "s", "cluster_id": "c", "held": {"generation": 2, "at": 7},
            "host": {"name": "h", "address": "::1", "components": ["agent"]}}"#;
        let identity: Identity = serde_json::from_str(stored).unwrap();
        assert_eq!(identity.address(MASTER_PORT), "[::1]:5050");
        assert_eq!((identity.id(), identity.held.generation), (id_of("s"), 2));
    }
}
