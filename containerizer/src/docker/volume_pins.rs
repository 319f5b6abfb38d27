//! Volumes from a sandbox, under names that no task can swap before the engine has mounted them.
//!
//! The engine takes paths. What is at a path of a sandbox is the task's and its user's, who may put a link to
//! `/etc` there between our look and the engine's. So the engine is told another name for what we have found,
//! in a folder of ours (see [`Pin`]). That needs an engine which sees the machine as we do, and an agent that
//! may mount; others are told the path.

use super::create_request::CreateRequest;
use crate::sandbox_paths::ResolvedPath;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tepui_beneath::{PinnedPath, SafeDir};
use tokio::net::UnixStream;

/// Below the runtime directory; no container is called so.
const PINS_DIR: &str = ".pins";

/// Where such names are.
pub(super) struct VolumePinner {
    dir: PathBuf,
    /// The engine's.
    engine_socket: PathBuf,
}

impl VolumePinner {
    /// Takes away what an agent that was killed has left.
    pub fn new(runtime_dir: &Path, socket: &Path) -> VolumePinner {
        let folder = runtime_dir.join(PINS_DIR);
        if let Err(error) = PinnedPath::remove_stale(&folder) {
            tracing::warn!(%error, folder = %folder.display(), "failed to remove stale volume pins");
        }
        VolumePinner {
            dir: folder,
            engine_socket: socket.to_owned(),
        }
    }

    /// Has a container's mounts name what is at these places now. The names hold until the answer is dropped,
    /// which is to be after the container's start.
    ///
    /// # Errors
    /// Names the volume that leaves the sandbox, or is not there.
    pub async fn pin_sources(
        &self,
        container: &str,
        request: &mut CreateRequest,
        locations: &[ResolvedPath],
    ) -> Result<Vec<PinnedPath>, String> {
        // The tops are ours.
        let is_swappable = |it: &&ResolvedPath| !it.relative.as_os_str().is_empty();
        let locations: Vec<&ResolvedPath> = locations.iter().filter(is_swappable).collect();
        let mut pins = Vec::new();
        if locations.is_empty() || !self.engine_shares_mount_namespace().await {
            return Ok(pins);
        }
        // Ours alone as everything that is made here, and below a folder that is.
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
            // An engine that comes too late is to find nothing, and to make nothing.
            if let Some(options) = &mut mount.bind_options {
                options.create_mountpoint = None;
            }
            pins.push(pin);
        }
        Ok(pins)
    }

    /// Whether what we mount is there for the engine, too: whoever listens on its socket has our mounts.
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
