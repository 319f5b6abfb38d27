//! The files that the shim mounts over the host's in `/etc`: the `resolv.conf` that process tasks on
//! the host's network share, or the files of a task's network.

use super::SpecWriter;
use crate::{
    cluster_dns::Route, config::ProcessConfig, dns::DnsSettings, network::JoinedNetwork,
    runtime::write_atomic,
};
use parking_lot::Mutex;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// Tells the shim to start the task in `network`.
pub(super) fn put_network(out: &mut SpecWriter, network: &JoinedNetwork) {
    out.put("net_namespace", &network.namespace);
    out.put("hostname", &network.hostname);
    for (key, name) in [
        ("resolv_conf", "resolv.conf"),
        ("hosts_file", "hosts"),
        ("hostname_file", "hostname"),
    ] {
        // A file can only be mounted over another.
        if fs::symlink_metadata(Path::new("/etc").join(name)).is_ok() {
            out.put(key, network.dir.join(name));
        }
    }
}

/// The `resolv.conf` of tasks on the host's network. Running tasks keep the file that they started with.
pub(super) struct SharedResolvConf {
    file: PathBuf,
    /// The settings in the file. Locked while it is replaced.
    written: Mutex<Option<DnsSettings>>,
}

impl SharedResolvConf {
    /// Returns `None` if tasks cannot be given the file.
    pub fn new(
        config: &ProcessConfig,
        runtime_dir: &Path,
        has_mount_namespace: bool,
    ) -> Option<SharedResolvConf> {
        let obstacle = if !has_mount_namespace {
            "the agent cannot create mount namespaces"
        } else if fs::symlink_metadata("/etc/resolv.conf").is_err() {
            "the host has no /etc/resolv.conf to mount over"
        } else {
            return Some(SharedResolvConf {
                // No container ID starts with a dot.
                file: runtime_dir.join(".resolv.conf"),
                written: Mutex::default(),
            });
        };
        if config.dns.is_some() || config.cluster_dns.is_enabled() {
            tracing::warn!(
                "--default_container_dns and --cluster_dns do not apply to process tasks, which \
                 use the host's name servers: {obstacle}"
            );
        }
        None
    }

    /// Tells the shim to mount the file, unless the task is to use the host's.
    pub fn put(&self, out: &mut SpecWriter, config: &ProcessConfig) -> Result<(), String> {
        let cluster = || config.cluster_dns.settings(Route::HostNetwork);
        let Some(dns) = config.dns.clone().or_else(cluster) else {
            return Ok(());
        };
        let (file, mut written) = (&self.file, self.written.lock());
        if written.as_ref() != Some(&dns) {
            write_atomic(file, dns.to_resolv_conf().as_bytes())
                .and_then(|()| fs::set_permissions(file, fs::Permissions::from_mode(0o644)))
                .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
            *written = Some(dns);
        }
        out.put("resolv_conf", file);
        Ok(())
    }
}
