//! Secrets of tasks as files. They are in memory, so that no disk ever has them, in a folder that is
//! the agent's alone, and go with their container.
//!
//! Before a launch [`Secrets::place`] makes a file of each volume that is a secret; from there on it is
//! mounted like any folder of the machine. A process gets it as its user's own. In a Docker container
//! everybody may read it, since only the image knows who runs in it.

use crate::{
    tmpfs::{PLACES, open, places, private},
    process::Failure,
    spec::ContainerSpec,
    users::User,
};
use std::{
    borrow::Cow,
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write},
    os::{
        fd::AsRawFd,
        unix::fs::{OpenOptionsExt, PermissionsExt, fchown},
    },
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};
use tepui_model::wire::{Secret, Volume, volume::Mode};

/// Longest secret. Nobody else pays for the memory.
const MAX_BYTES: usize = 1 << 20;

/// The secrets of an agent's containers.
pub(crate) struct Secrets {
    /// Of our folder, in whichever place it is.
    name: String,
    /// Held while our folder comes or goes: everybody may make one of its name as soon as there is none.
    shared: Mutex<()>,
}

impl Secrets {
    /// Of the agent whose containers have this owner.
    pub fn new(owner: &str) -> Secrets {
        Secrets {
            name: format!("tepui-secrets-{owner}"),
            shared: Mutex::default(),
        }
    }

    /// The container with its secrets among the folders of the machine that it sees; `user` is whom a
    /// process runs as.
    ///
    /// # Errors
    /// No place in memory, or a secret that cannot be had.
    pub fn place<'a>(
        &self,
        spec: &'a ContainerSpec,
        user: Option<&User>,
    ) -> Result<Cow<'a, ContainerSpec>, Failure> {
        let volumes = spec.container.iter().flat_map(|it| &it.volumes);
        let mut secrets = volumes
            .filter_map(|it| Some((it, secret_of(it)?)))
            .peekable();
        if secrets.peek().is_none() {
            return Ok(Cow::Borrowed(spec));
        }
        let folder = self.folder(&spec.container_id);
        let folder = folder.map_err(|it| Failure::runtime(format!("keep secrets: {it}")))?;
        let mut placed = spec.clone();
        for (at, (volume, secret)) in secrets.enumerate() {
            let named = |it: String| {
                let path = &volume.container_path;
                Failure::invalid(format!("volume at {path}: source.secret {it}"))
            };
            let value = secret.value.as_ref();
            let value = value.ok_or_else(|| named("must be given by value".into()))?;
            if value.data.len() > MAX_BYTES {
                return Err(named(format!("is longer than {MAX_BYTES} bytes")));
            }
            let read_only = volume.mode() == Mode::Ro;
            let file = folder.join(at.to_string());
            write(&file, &value.data, read_only, user)
                .map_err(|it| Failure::runtime(format!("keep secrets: {it}")))?;
            let path = volume.container_path.clone();
            placed.volumes.push((file, path, read_only));
        }
        if let Some(container) = &mut placed.container {
            container.volumes.retain(|it| secret_of(it).is_none());
        }
        Ok(Cow::Owned(placed))
    }

    /// Forgets those of a container that has ended. Most have none, and no place is looked at for them.
    pub fn remove(&self, spec: &ContainerSpec) {
        let mut volumes = spec.container.iter().flat_map(|it| &it.volumes);
        if volumes.any(|it| secret_of(it).is_some()) {
            self.forget(&spec.container_id);
        }
    }

    fn forget(&self, id: &str) {
        let _alone = self.alone();
        for place in PLACES {
            let top = Path::new(place).join(&self.name);
            let Ok(ours) = open(&top) else { continue };
            match fs::remove_dir_all(within(&ours).join(id)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(container = id, %error, "forget its secrets");
                }
                // The last one takes our folder along; with others in it, it stays.
                Ok(()) => drop(fs::remove_dir(top)),
                Err(_) => {}
            }
        }
    }

    /// Forgets those of all other containers.
    pub fn keep_only(&self, is_running: impl Fn(&str) -> bool) {
        let tops = PLACES.map(|it| open(&Path::new(it).join(&self.name)));
        let folders = tops.iter().flatten().map(|it| fs::read_dir(within(it)));
        for entry in folders.flatten().flatten().flatten() {
            let id = entry.file_name().to_string_lossy().into_owned();
            if !is_running(&id) {
                self.forget(&id);
            }
        }
    }

    fn alone(&self) -> MutexGuard<'_, ()> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the folder of a container. As long as it is there, ours stays.
    fn folder(&self, id: &str) -> io::Result<PathBuf> {
        let _alone = self.alone();
        let mut problem = io::Error::other("no file system in memory at /run or /dev/shm");
        for place in places() {
            let top = place.join(&self.name);
            let make = || private(&top).and_then(|()| private(&top.join(id)));
            let made = match make() {
                // Somebody wants us to have none: root may put what is his out of the way.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    let aside = top.with_extension(format!("not-ours-{id}"));
                    fs::rename(&top, aside)
                        .map_err(|_| error)
                        .and_then(|()| make())
                }
                other => other,
            };
            match made {
                Ok(()) => return Ok(top.join(id)),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }
}

fn secret_of(volume: &Volume) -> Option<&Secret> {
    volume.source.as_ref()?.secret.as_ref()
}

/// The path of an open folder, whatever is at its name by now.
fn within(folder: &File) -> PathBuf {
    format!("/proc/self/fd/{}", folder.as_raw_fd()).into()
}

fn write(path: &Path, data: &[u8], read_only: bool, user: Option<&User>) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(data)?;
    let mode = match (user, read_only) {
        (Some(_), true) => 0o400,
        (Some(_), false) => 0o600,
        (None, true) => 0o444,
        (None, false) => 0o666,
    };
    if let Some(user) = user {
        fchown(&file, Some(user.uid), Some(user.gid))?;
    }
    file.set_permissions(Permissions::from_mode(mode))
}
