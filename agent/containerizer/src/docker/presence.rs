//! Decides whether a host has a Docker engine, from what is installed and never from a ping. An engine
//! that is down keeps its containers and volumes, so its tasks must wait for it.

use crate::{
    config::DockerConfig,
    error::ContainerizerError,
    runtime::{ContainerDir, write_atomic},
    runtime_dirs::RuntimeDirs,
    spec::ContainerizerKind,
};
use std::path::Path;

/// The runtime file with the socket at which the agent has seen an engine. A stopped engine may
/// delete its socket. No container ID starts with a dot.
const SEEN_FILE: &str = ".engine";

/// Returns whether `socket` exists, or the program that serves it by default is installed.
pub fn is_engine_installed(socket: &Path) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut dirs = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    let is_default = socket == DockerConfig::default().socket;
    socket.exists() || is_default && dirs.any(|dir| dir.join("dockerd").is_file())
}

/// Returns whether an engine is installed, was there at an earlier start, or has started one of the
/// agent's containers. Blocks on disk I/O.
///
/// Without an engine, the records of Docker containers are deleted. Their launches reached none, and
/// nothing else could ever remove them.
pub(crate) fn detect_engine(socket: &Path, dirs: &RuntimeDirs) -> Result<bool, ContainerizerError> {
    let (file, name) = (dirs.disk().join(SEEN_FILE), socket.as_os_str());
    if std::fs::read(&file).is_ok_and(|seen| seen == name.as_encoded_bytes()) {
        return Ok(true);
    }
    if is_engine_installed(socket) {
        // The agent must also start on a full disk.
        if let Err(error) = write_atomic(&file, name.as_encoded_bytes()) {
            tracing::warn!(%error, "cannot record that this host has a Docker engine");
        }
        return Ok(true);
    }
    let mut specs = dirs.read_specs()?;
    specs.retain(|spec| spec.kind == ContainerizerKind::Docker);
    let records = specs.iter().map(|spec| dirs.find(&spec.container_id));
    let records: Vec<ContainerDir> = records.collect();
    if records.iter().any(|dir| dir.read_progress().started_ms > 0) {
        return Ok(true);
    }
    for dir in records {
        let removed = dir.remove();
        removed.map_err(ContainerizerError::file("remove", dir.path()))?;
    }
    Ok(false)
}
