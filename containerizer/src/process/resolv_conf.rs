//! The files that the shim mounts over the host's in `/etc`: the `resolv.conf` that process tasks on
//! the host's network share, or the files of a task's network.

use super::SpecWriter;
use crate::{dns::DnsSettings, network::JoinedNetwork, runtime::write_atomic};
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

/// Writes the file and returns its path, or warns and returns `None` if tasks cannot be given it.
/// Running tasks keep the file that they started with.
pub(super) fn prepare(
    dns: &DnsSettings,
    runtime_dir: &Path,
    has_mount_namespace: bool,
) -> Result<Option<PathBuf>, String> {
    let obstacle = if !has_mount_namespace {
        "the agent cannot create mount namespaces"
    } else if fs::symlink_metadata("/etc/resolv.conf").is_err() {
        "the host has no /etc/resolv.conf to mount over"
    } else {
        // No container ID starts with a dot.
        let file = runtime_dir.join(".resolv.conf");
        write_atomic(&file, dns.to_resolv_conf().as_bytes())
            .and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(0o644)))
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        return Ok(Some(file));
    };
    tracing::warn!(
        "--default_container_dns does not apply to process tasks, which use the host's name \
         servers: {obstacle}"
    );
    Ok(None)
}
