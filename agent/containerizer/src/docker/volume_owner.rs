//! Gives a task's new persistent volumes to the user that its container runs as.

use super::{DockerBackend, is_unified};
use crate::{
    blocking_io::run_blocking_with_timeout,
    images::accounts::{Accounts, MAX_ACCOUNT_FILE_BYTES},
    spec::ContainerSpec,
    users::User,
};
use bollard::query_parameters::DownloadFromContainerOptions;
use futures_util::StreamExt as _;
use rustix::fs::{Mode, OFlags, openat};
use std::os::fd::OwnedFd;
use std::{
    fs,
    io::{self, Read as _},
    os::unix::fs::{MetadataExt as _, fchown},
    path::{Path, PathBuf},
};

/// A volume with more directories than this is not new.
const MAX_EMPTY_DIRECTORIES: usize = 256;

impl DockerBackend {
    /// Changes the owner of the volumes of a container that is created but not started. `host_user`
    /// is the task's user on the host, to whom the agent has just given them.
    ///
    /// # Errors
    /// The engine fails, or a directory cannot be changed.
    pub(super) async fn give_volumes_to_user(
        &self,
        spec: &ContainerSpec,
        host_user: Option<&User>,
    ) -> Result<(), String> {
        let writable = spec.volumes.iter().filter(|(_, _, read_only)| !read_only);
        let dirs: Vec<_> = writable.map(|it| it.0.clone()).collect();
        // A `MESOS` container runs as the host's user, and groups give access to shared volumes.
        let is_host_user = is_unified(spec) && !host_user.is_some_and(User::is_unknown);
        let has_access = is_host_user || !spec.volume_gids.is_empty();
        if dirs.is_empty() || has_access || !crate::users::is_root() {
            return Ok(());
        }
        let name = spec.docker_name();
        let inspect = self.client.inspect(&name).await;
        let config = inspect.map_err(|it| it.to_string())?.config;
        let Some(user) = config.and_then(|it| it.user).filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        let passwd = self.read_account_file(&name, "/etc/passwd").await;
        let groups = self.read_account_file(&name, "/etc/group").await;
        // The engine refuses to start a container with an unknown user.
        let user = Accounts { passwd, groups }.resolve(&user);
        let Some(user) = user.filter(|it| it.uid != 0) else {
            return Ok(());
        };
        let host_uid = host_user.map(|it| it.uid).filter(|it| *it != 0);
        let change = move || {
            for volume in dirs {
                let changed = give_volume(&volume, host_uid, &user);
                changed.map_err(|error| format!("{}: {error}", volume.display()))?;
            }
            Ok(())
        };
        run_blocking_with_timeout(change).await?
    }

    /// Returns nothing if the image lacks the file.
    async fn read_account_file(&self, container: &str, path: &str) -> String {
        let download = self.client.call("read a file", async |docker| {
            let options = DownloadFromContainerOptions {
                path: path.to_owned(),
            };
            let mut chunks = docker.download_from_container(container, Some(options));
            let mut archive = Vec::new();
            while archive.len() < MAX_ACCOUNT_FILE_BYTES
                && let Some(chunk) = chunks.next().await
            {
                archive.extend(chunk?);
            }
            Ok(archive)
        });
        let (bytes, mut content) = (download.await.unwrap_or_default(), Vec::new());
        let mut archive = tar::Archive::new(&bytes[..]);
        if let Some(Ok(mut entry)) = archive.entries().ok().and_then(|mut it| it.next()) {
            // What was read before the limit is still usable.
            let _ = entry.read_to_end(&mut content);
        }
        String::from_utf8_lossy(&content).into_owned()
    }
}

/// Gives a volume to an image's user if it is new, or was that user's before `host_uid` got it.
pub(crate) fn give_volume(volume: &Path, host_uid: Option<u32>, user: &User) -> io::Result<()> {
    let to_change = if has_own_data(volume, host_uid, user.uid) {
        vec![PathBuf::from(".")]
    } else {
        empty_tree(volume).unwrap_or_default()
    };
    chown_all(volume, &to_change, user.uid, user.gid)
}

/// Returns the relative directories of a new volume, parents first. It has no files, but the agent
/// may have created directories for the task's mounts. Other volumes keep their owner.
fn empty_tree(volume: &Path) -> Option<Vec<PathBuf>> {
    let (mut dirs, mut next) = (vec![PathBuf::from(".")], 0);
    while let Some(dir) = dirs.get(next).cloned() {
        let entries = fs::read_dir(volume.join(&dir)).ok()?.flatten();
        for entry in entries.filter(|it| it.file_name() != "lost+found") {
            if !entry.file_type().ok()?.is_dir() || dirs.len() == MAX_EMPTY_DIRECTORIES {
                return None;
            }
            dirs.push(dir.join(entry.file_name()));
        }
        next += 1;
    }
    Some(dirs)
}

/// Another task may write to the volume, so its directories are changed by descriptor.
fn chown_all(volume: &Path, dirs: &[PathBuf], uid: u32, gid: u32) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    for dir in dirs.iter().rev() {
        let mut opened = OwnedFd::from(fs::File::open(volume)?);
        for name in dir {
            opened = openat(&opened, name, flags, Mode::empty())?;
        }
        fchown(opened, Some(uid), Some(gid))?;
    }
    Ok(())
}

/// Returns whether the agent has given a volume with data of `uid` to the task's user on the host.
fn has_own_data(dir: &Path, host_uid: Option<u32>, uid: u32) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    fs::metadata(dir).is_ok_and(|it| Some(it.uid()) == host_uid)
        && entries.any(|it| it.metadata().is_ok_and(|it| it.uid() == uid))
}
