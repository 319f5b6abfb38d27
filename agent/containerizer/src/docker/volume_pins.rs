//! Pins volume sources in a sandbox, to prevent a symlink race (TOCTOU) before the engine mounts
//! them.
//!
//! The engine accepts only paths. The task and its user control sandbox paths, and could replace
//! one with a symlink to `/etc` between the agent's check and the engine's mount. The agent
//! therefore mounts what it resolved in a private directory (see [`PinnedPath`]) and gives that
//! path to the engine. This requires an engine in the agent's mount namespace and an agent that may
//! mount; otherwise the original path is used.

use super::create_request::CreateRequest;
use crate::sandbox_paths::ResolvedPath;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tepui_safe_fs::{PinnedPath, SafeDir};
use tokio::net::UnixStream;

/// Subdirectory of the runtime directory. Container IDs cannot start with a dot, so it cannot
/// collide.
const PINS_DIR: &str = ".pins";

/// Creates pinned paths for volume sources.
pub(super) struct VolumePinner {
    dir: PathBuf,
    engine_socket: PathBuf,
}

impl VolumePinner {
    /// Creates the pinner and removes stale pins left by an agent crash.
    pub fn new(runtime_dir: &Path, socket: &Path) -> VolumePinner {
        let pins_dir = runtime_dir.join(PINS_DIR);
        if let Err(error) = PinnedPath::remove_stale(&pins_dir) {
            tracing::warn!(%error, pins_dir = %pins_dir.display(), "failed to remove stale volume pins");
        }
        VolumePinner {
            dir: pins_dir,
            engine_socket: socket.to_owned(),
        }
    }

    /// Pins what is currently at `locations` and points the request's mounts at the pins. The
    /// caller must keep the returned pins until the container has started.
    ///
    /// # Errors
    /// Names the volume that escapes the sandbox or does not exist.
    pub async fn pin_sources(
        &self,
        container: &str,
        request: &mut CreateRequest,
        locations: &[ResolvedPath],
    ) -> Result<Vec<PinnedPath>, String> {
        // The roots of the sandbox and its volumes belong to the agent and cannot be swapped.
        let is_swappable = |it: &&ResolvedPath| !it.relative.as_os_str().is_empty();
        let locations: Vec<&ResolvedPath> = locations.iter().filter(is_swappable).collect();
        let mut pins = Vec::new();
        if locations.is_empty() || !self.engine_shares_mount_namespace().await {
            return Ok(pins);
        }
        // Like its parent and everything else created here, the directory is private to the agent.
        match fs::create_dir(&self.dir) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(format!("{}: {error}", self.dir.display()));
            }
            _ => {}
        }
        for mount in request.mounts() {
            let source = mount.source.as_deref().unwrap_or_default();
            let location = locations.iter().find(|it| it.path() == Path::new(source));
            let Some(location) = location else { continue };
            let pin_path = self.dir.join(format!("{container}.{}", pins.len()));
            let pinned =
                SafeDir::open(&location.root).and_then(|it| it.pin(&location.relative, pin_path));
            let pin = match pinned {
                Ok(Some(pin)) => pin,
                Ok(None) => {
                    tracing::debug!(
                        source,
                        "cannot pin the volume; passing its original path to Docker"
                    );
                    continue;
                }
                Err(error) => return Err(format!("volume {source}: {error}")),
            };
            mount.source = Some(pin.path().to_string_lossy().into_owned());
            // If the engine mounts after the pin is gone, it must fail instead of creating the
            // path.
            if let Some(options) = &mut mount.bind_options {
                options.create_mountpoint = None;
            }
            pins.push(pin);
        }
        Ok(pins)
    }

    /// Returns whether the process that listens on the engine's socket is in the agent's mount
    /// namespace, and so sees the pins.
    async fn engine_shares_mount_namespace(&self) -> bool {
        let Ok(connection) = UnixStream::connect(&self.engine_socket).await else {
            return false;
        };
        let pid = connection.peer_cred().ok().and_then(|it| it.pid());
        let mount_namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
        let engine_namespace = pid.and_then(|it| mount_namespace(&it.to_string()));
        engine_namespace.is_some() && engine_namespace == mount_namespace("self")
    }
}
