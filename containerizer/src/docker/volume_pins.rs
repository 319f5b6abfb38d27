//! Volumes from a sandbox, under names that no task can swap before the engine has mounted them.
//!
//! The engine takes paths. What is at a path of a sandbox is the task's and its user's, who may put a link to
//! `/etc` there between our look and the engine's. So the engine is told another name for what we have found,
//! in a folder of ours (see [`Pin`]). That needs an engine which sees the machine as we do, and an agent that
//! may mount; others are told the path.

use super::create_request::Creation;
use crate::sandbox_paths::Place;
use std::{
    fs,
    path::{Path, PathBuf},
};
use tepui_beneath::{Beneath, Pin};
use tokio::net::UnixStream;

/// Below the runtime directory; no container is called so.
const FOLDER: &str = ".pins";

/// Where such names are.
pub(super) struct Pins {
    folder: PathBuf,
    /// The engine's.
    socket: PathBuf,
}

impl Pins {
    /// Takes away what an agent that was killed has left.
    pub fn new(runtime_dir: &Path, socket: &Path) -> Pins {
        let folder = runtime_dir.join(FOLDER);
        if let Err(error) = Pin::clear(&folder) {
            tracing::warn!(%error, folder = %folder.display(), "names of volumes are left over");
        }
        Pins {
            folder,
            socket: socket.to_owned(),
        }
    }

    /// Has a container's mounts name what is at these places now. The names hold until the answer is dropped,
    /// which is to be after the container's start.
    ///
    /// # Errors
    /// Names the volume that leaves the sandbox, or is not there.
    pub async fn hold(
        &self,
        container: &str,
        creation: &mut Creation,
        places: &[Place],
    ) -> Result<Vec<Pin>, String> {
        // The tops are ours.
        let swappable = |it: &&Place| !it.below.as_os_str().is_empty();
        let places: Vec<&Place> = places.iter().filter(swappable).collect();
        let mut pins = Vec::new();
        if places.is_empty() || !self.is_seen_by_engine().await {
            return Ok(pins);
        }
        // Ours alone as everything that is made here, and below a folder that is.
        match fs::create_dir(&self.folder) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(format!("{}: {error}", self.folder.display()));
            }
            _ => {}
        }
        for mount in creation.mounts() {
            let source = mount.source.as_deref().unwrap_or_default();
            let place = places.iter().find(|it| it.path() == Path::new(source));
            let Some(place) = place else { continue };
            let name = self.folder.join(format!("{container}.{}", pins.len()));
            let pinned = Beneath::open(&place.top).and_then(|it| it.pin(&place.below, name));
            let pin = match pinned {
                Ok(Some(pin)) => pin,
                Ok(None) => {
                    tracing::debug!(source, "the engine is told the path of a volume");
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
    async fn is_seen_by_engine(&self) -> bool {
        let Ok(connection) = UnixStream::connect(&self.socket).await else {
            return false;
        };
        let pid = connection.peer_cred().ok().and_then(|it| it.pid());
        let mounts = |whose: &str| fs::read_link(format!("/proc/{whose}/ns/mnt")).ok();
        let theirs = pid.and_then(|it| mounts(&it.to_string()));
        theirs.is_some() && theirs == mounts("self")
    }
}
