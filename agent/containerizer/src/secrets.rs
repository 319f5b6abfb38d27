//! Secret volumes: task secrets as files. The files are kept in a private tmpfs directory of the
//! agent, so they never reach a disk, and are deleted with their container.
//!
//! Before a launch, [`SecretFiles::materialize`] writes a file for each secret volume, which is
//! then mounted like any host path. For a process task, the file belongs to the task's user. In a
//! Docker container it is world-readable, because only the image determines the user. So is a
//! mounted [configuration file](crate::config_files), because servers read theirs after they switch
//! users. The agent's directory still hides these files from the host's users.

use crate::{
    process::LaunchError,
    spec::ContainerSpec,
    tmpfs::{MOUNT_POINTS, PRIVATE, SEARCHABLE, ensure_own_dir, open_own_dir, usable_mount_points},
    users::User,
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    borrow::Cow,
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write},
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    },
    path::{Path, PathBuf},
};
use tepui_config_file::file_path;
use tepui_model::wire::{Secret, Volume, volume::Mode};

/// Maximum size of a secret. Its memory is charged to the agent, not to the task.
const MAX_SECRET_BYTES: usize = 1 << 20;

/// The error for a reference, which an agent cannot resolve.
pub(crate) const NEEDS_VALUE: &str = "must be given by value: only the master resolves references, \
    in LAUNCH and LAUNCH_GROUP";

/// The secret files of an agent's containers.
pub(crate) struct SecretFiles {
    private: SecretDir,
    /// For tasks that reach their files through a symlink, and so must search the directories.
    /// Only its owner can read a file here.
    linked: SecretDir,
}

/// A directory of the agent, with a subdirectory for each container.
struct SecretDir {
    /// The directory's name, under any of the tmpfs mount points.
    dir_name: String,
    mode: u32,
    /// Held while the agent's directory is created or removed: once it is gone, any user can create
    /// one of that name.
    dir_lock: Mutex<()>,
}

impl SecretFiles {
    /// Creates the store for the agent with this ownership label.
    pub fn new(owner: &str) -> SecretFiles {
        let dir = |name: &str, mode| SecretDir {
            dir_name: format!("tepui-{name}-{owner}"),
            mode,
            dir_lock: Mutex::default(),
        };
        SecretFiles {
            private: dir("secrets", PRIVATE),
            linked: dir("linked-secrets", SEARCHABLE),
        }
    }

    /// Writes the container's secrets to files, and returns a spec in which host volumes replace
    /// the secret volumes. `user` is the user of a process task, and `is_linked` says that
    /// its volumes are symlinks.
    ///
    /// # Errors
    /// No in-memory file system is available, a file cannot be written, or a secret is too large or
    /// not given by value.
    pub fn materialize<'a>(
        &self,
        spec: Cow<'a, ContainerSpec>,
        user: Option<&User>,
        is_linked: bool,
    ) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
        let volumes = spec.container.iter().flat_map(|it| &it.volumes);
        let mut secrets = volumes
            .filter_map(|it| Some((it, secret_of(it)?)))
            .peekable();
        if secrets.peek().is_none() {
            return Ok(spec);
        }
        let agent_dir = if is_linked && user.is_some() {
            &self.linked
        } else {
            &self.private
        };
        let dir = agent_dir.create_container_dir(&spec.container_id);
        let dir =
            dir.map_err(|it| LaunchError::runtime(format!("failed to store secrets: {it}")))?;
        let mut rewritten = ContainerSpec::clone(&spec);
        // The sandbox's owner is root in a user namespace, where the host's root would be `nobody`.
        let sandbox = spec
            .has_user_namespace()
            .then(|| fs::metadata(&spec.sandbox));
        let root = sandbox
            .and_then(Result::ok)
            .map(|dir| (dir.uid(), dir.gid()));
        let owner = user.map(|user| (user.uid, user.gid)).or(root);
        for (index, (volume, secret)) in secrets.enumerate() {
            let config_path = file_path(&volume.container_path);
            let path = config_path.unwrap_or(&volume.container_path);
            let invalid =
                |it: String| LaunchError::invalid(format!("volume at {path}: source.secret {it}"));
            let value = secret.value.as_ref();
            let value = value.ok_or_else(|| invalid(NEEDS_VALUE.into()))?;
            if value.data.len() > MAX_SECRET_BYTES {
                return Err(invalid(format!("is longer than {MAX_SECRET_BYTES} bytes")));
            }
            let read_only = volume.mode() == Mode::Ro;
            let file = dir.join(index.to_string());
            let mode = match user {
                _ if config_path.is_some() && !is_linked => 0o644,
                Some(_) => 0o600,
                None => 0o666,
            };
            let mode = if read_only { mode & 0o444 } else { mode };
            write_secret(&file, &value.data, mode, owner)
                .map_err(|it| LaunchError::runtime(format!("failed to store secrets: {it}")))?;
            rewritten.volumes.push((file, path.to_owned(), read_only));
        }
        if let Some(container) = &mut rewritten.container {
            container.volumes.retain(|it| secret_of(it).is_none());
        }
        Ok(Cow::Owned(rewritten))
    }

    /// Deletes the secrets of a terminated container. Most containers have none, and cause no file
    /// system access.
    pub fn remove(&self, spec: &ContainerSpec) {
        let mut volumes = spec.container.iter().flat_map(|it| &it.volumes);
        if volumes.any(|it| secret_of(it).is_some()) {
            self.private.remove_container_dir(&spec.container_id);
            self.linked.remove_container_dir(&spec.container_id);
        }
    }

    /// Deletes the secrets of all containers that are not running.
    pub fn retain(&self, is_running: impl Fn(&str) -> bool) {
        self.private.retain(&is_running);
        self.linked.retain(&is_running);
    }
}

impl SecretDir {
    fn remove_container_dir(&self, id: &str) {
        let _guard = self.lock_dir();
        for mount_point in MOUNT_POINTS {
            let agent_dir = Path::new(mount_point).join(&self.dir_name);
            let Ok(opened) = open_own_dir(&agent_dir, self.mode) else {
                continue;
            };
            match fs::remove_dir_all(fd_path(&opened).join(id)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(container = id, %error, "failed to delete the container's secrets");
                }
                // Remove the agent's directory with the last container's. This fails while others
                // remain.
                Ok(()) => drop(fs::remove_dir(agent_dir)),
                Err(_) => {}
            }
        }
    }

    fn retain(&self, is_running: impl Fn(&str) -> bool) {
        let agent_dirs =
            MOUNT_POINTS.map(|it| open_own_dir(&Path::new(it).join(&self.dir_name), self.mode));
        let listings = agent_dirs
            .iter()
            .flatten()
            .map(|it| fs::read_dir(fd_path(it)));
        for entry in listings.flatten().flatten().flatten() {
            let id = entry.file_name().to_string_lossy().into_owned();
            if !is_running(&id) {
                self.remove_container_dir(&id);
            }
        }
    }

    fn lock_dir(&self) -> MutexGuard<'_, ()> {
        self.dir_lock.lock()
    }

    /// Creates a container's secrets directory, which keeps the agent's directory from being
    /// removed.
    fn create_container_dir(&self, id: &str) -> io::Result<PathBuf> {
        let _guard = self.lock_dir();
        let mut last_error = io::Error::other("no tmpfs is mounted at /run or /dev/shm");
        for mount_point in usable_mount_points() {
            let agent_dir = mount_point.join(&self.dir_name);
            let create = || {
                ensure_own_dir(&agent_dir, self.mode)
                    .and_then(|()| ensure_own_dir(&agent_dir.join(id), self.mode))
            };
            let result = match create() {
                // Another user has taken the name. An agent that runs as root can rename that entry
                // away.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    let renamed = agent_dir.with_extension(format!("not-ours-{id}"));
                    fs::rename(&agent_dir, renamed)
                        .map_err(|_| error)
                        .and_then(|()| create())
                }
                other => other,
            };
            match result {
                Ok(()) => return Ok(agent_dir.join(id)),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

fn secret_of(volume: &Volume) -> Option<&Secret> {
    volume.source.as_ref()?.secret.as_ref()
}

/// Returns a path that refers to an open directory, even if its name has since been replaced.
fn fd_path(dir: &File) -> PathBuf {
    format!("/proc/self/fd/{}", dir.as_raw_fd()).into()
}

fn write_secret(path: &Path, data: &[u8], mode: u32, owner: Option<(u32, u32)>) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(data)?;
    if let Some((uid, gid)) = owner {
        fchown(&file, Some(uid), Some(gid))?;
    }
    file.set_permissions(Permissions::from_mode(mode))
}
