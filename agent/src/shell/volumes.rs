//! Directories of persistent volumes. They are created by a CREATE operation and removed only by
//! DESTROY, after which the data of a service's volume is [kept](super::released_volumes) for a time.
//!
//! Both commands are repeated if the agent crashes before it has checkpointed them.

use crate::shell::{
    container_spec::volume_path,
    disk_wipes::{DiskWipes, remove_durably},
    released_volumes::{ReleasedVolumes, prepare_release},
    volume_copy,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_agent_machine::{
    model::{Resource, hash, resources::DiskKind, wire},
    output::VolumeCommand,
};
use tepui_protocol::volumes::{VolumeInfo, reservation_label};
use tepui_safe_fs::create_shared_dir;
use tepui_workload::services::id::parse_instance_id;

/// Directory under `volumes` in which destroyed volumes await deletion.
const TRASH_DIR: &str = ".destroyed";

/// Directory under `volumes` with an empty file for each volume that was to be restored, but whose
/// data was gone.
const GONE_DIR: &str = ".gone";

/// Directory under `volumes` with an empty file for each volume that is to be a copy of another, until
/// the copy is complete. Only such a volume takes a copy. No task can use it, and it is not kept.
const INCOMING_DIR: &str = ".incoming";

/// The mode of a role's directory that only one team may enter.
const CLOSED_ROLE_MODE: u32 = 0o710;

/// Creates and destroys persistent volumes.
#[derive(Debug)]
pub(crate) struct VolumeManager {
    work_dir: PathBuf,
    trash_sequence: AtomicU64,
    wipes: Arc<DiskWipes>,
    /// The volumes that a pass of a copy is being applied to.
    receiving: Mutex<BTreeSet<PathBuf>>,
    pub(crate) released: ReleasedVolumes,
}

impl VolumeManager {
    /// Creates the manager for a work directory, and resumes deletions that the previous run did
    /// not finish.
    pub(crate) fn new(work_dir: &Path, retention: Duration) -> VolumeManager {
        let trash = work_dir.join("volumes").join(TRASH_DIR);
        if trash.exists() {
            delete_in_background(trash);
        }
        let wipes = DiskWipes::new(work_dir);
        VolumeManager {
            work_dir: work_dir.to_owned(),
            trash_sequence: AtomicU64::new(0),
            receiving: Mutex::default(),
            released: ReleasedVolumes::load(work_dir, retention, wipes.clone()),
            wipes,
        }
    }

    /// Blocks until no data of a destroyed volume is left at `path`.
    ///
    /// # Errors
    /// Fails if that takes too long, or if the volume's own data could not be restored.
    pub(crate) fn wait_until_usable(&self, path: &Path) -> Result<(), String> {
        self.check_data(path)?;
        self.wipes.wait(path)
    }

    /// Fails if what is at `path` is not the volume's own, complete data.
    pub(crate) fn check_data(&self, path: &Path) -> Result<(), String> {
        if self.gone_marker(path).exists() {
            return Err(format!(
                "the volume {} cannot be restored, because its data is gone; to start with an \
                 empty volume, run `tepui volume wipe SERVICE`",
                path.display()
            ));
        }
        if self.is_incoming(path) {
            let path = path.display();
            return Err(format!("the volume {path} is an incomplete copy"));
        }
        if self.released.occupies(path) {
            return Err(format!(
                "the disk {} holds the data of a released volume; restore or purge it",
                path.display()
            ));
        }
        Ok(())
    }

    fn gone_marker(&self, path: &Path) -> PathBuf {
        let dir = self.work_dir.join("volumes").join(GONE_DIR);
        dir.join(marker_name(path))
    }

    fn incoming_marker(&self, path: &Path) -> PathBuf {
        let dir = self.work_dir.join("volumes").join(INCOMING_DIR);
        dir.join(marker_name(path))
    }

    /// Returns whether the volume at `path` waits for a copy.
    pub(crate) fn is_incoming(&self, path: &Path) -> bool {
        self.incoming_marker(path).exists()
    }

    /// Applies one pass of a copy to the volume at `path`. After the last, tasks can use it. Blocks.
    pub(crate) fn receive(
        &self,
        path: &Path,
        pass: impl io::Read + Send,
        is_last: bool,
    ) -> io::Result<()> {
        if !self.receiving.lock().insert(path.to_owned()) {
            return Err(io::Error::other("the volume is receiving another copy"));
        }
        let receive = || {
            if !self.is_incoming(path) {
                return Err(io::Error::other("the volume does not wait for a copy"));
            }
            self.wipes.wait(path).map_err(io::Error::other)?;
            volume_copy::receive(path, pass)?;
            if is_last {
                remove_durably(&self.incoming_marker(path))?;
            }
            Ok(())
        };
        let result = receive();
        self.receiving.lock().remove(path);
        result
    }

    /// Executes a volume command. Failures are only logged: tasks that use a volume that could not
    /// be created fail at launch, and the operator has to clean up after a failed destroy.
    pub(crate) fn execute(&self, command: &VolumeCommand) {
        let (wire, action) = match command {
            VolumeCommand::Create(it) => (it, "created"),
            VolumeCommand::Destroy(it) => (it, "destroyed"),
        };
        let (volume, path) = match self.resolve(wire) {
            Ok(resolved) => resolved,
            Err(error) => {
                tracing::error!(
                    name = wire.name,
                    %error,
                    "persistent volume cannot be {action}: its path cannot be determined"
                );
                return;
            }
        };
        let result = match command {
            VolumeCommand::Create(_) => self.create(&volume, &path),
            VolumeCommand::Destroy(_) => self.destroy(&volume, &path),
        };
        match result {
            Ok(()) => tracing::info!(volume = %path.display(), "persistent volume {action}"),
            Err(error) => {
                tracing::error!(volume = %path.display(), %error, "persistent volume cannot be {action}");
            }
        }
    }

    fn resolve(&self, wire: &wire::Resource) -> Result<(Resource, PathBuf), String> {
        let volume = Resource::from_wire(wire).map_err(|error| error.to_string())?;
        let path = volume_path(&volume, &self.work_dir)
            .ok_or("the resource has no persistence ID or is not reserved")?;
        Ok((volume, path))
    }

    /// Creates a volume's directory, with the data that was kept for it, if any.
    fn create(&self, volume: &Resource, path: &Path) -> io::Result<()> {
        let is_mount = volume.is_disk(DiskKind::Mount);
        let (wire, gone) = (volume.to_wire(), self.gone_marker(path));
        let info = VolumeInfo::from_wire(&wire).filter(is_of_service);
        if !is_mount {
            create_parents(path)?;
            info.iter().try_for_each(|_| prepare_release(path))?;
        }
        let wants_data = info.is_some() && reservation_label(&wire, "restored") == Some("true");
        if info.map_or(Ok(false), |it| self.released.restore(&it, path))? {
            return remove_durably(&gone);
        }
        if wants_data && !self.has_own_data(path, is_mount) {
            create_marker(&gone)?;
            let reason = "it was to be restored, but its data is gone";
            return Err(io::Error::other(reason));
        }
        if reservation_label(&wire, "incoming") == Some("true") && !self.has_files(path) {
            create_marker(&self.incoming_marker(path))?;
        }
        self.released.vacate(path)?;
        create_shared_dir(path)?;
        remove_durably(&gone)
    }

    /// Returns whether `path` holds more than a new disk does, other than the data of a former volume.
    fn has_files(&self, path: &Path) -> bool {
        let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
        !self.released.occupies(path)
            && !self.wipes.is_wiping(path)
            && entries.any(|entry| entry.file_name() != "lost+found")
    }

    /// Returns whether there is a volume at `path` already, as there is when a CREATE is repeated.
    fn has_own_data(&self, path: &Path, is_mount: bool) -> bool {
        if is_mount {
            // In this order, because a purge turns the first state into the second.
            !self.released.occupies(path)
                && !self.wipes.is_wiping(path)
                && fs::read_dir(path).is_ok_and(|mut it| it.next().is_some())
        } else {
            path.exists()
        }
    }

    fn destroy(&self, volume: &Resource, path: &Path) -> io::Result<()> {
        let (gone, is_mount) = (self.gone_marker(path), volume.is_disk(DiskKind::Mount));
        if gone.exists() {
            remove_durably(&gone)?;
            // An agent of an earlier release ignores the marker, and may have run tasks here.
            if !self.has_own_data(path, is_mount) {
                return Ok(());
            }
        }
        self.set_aside(volume, path)?;
        // Only now, or a crash would leave an incomplete copy to be kept.
        remove_durably(&self.incoming_marker(path))
    }

    /// Releases the data of a destroyed volume, or starts to delete it.
    fn set_aside(&self, volume: &Resource, path: &Path) -> io::Result<()> {
        let is_mount = volume.is_disk(DiskKind::Mount);
        // No task has run on a disk that is occupied or being wiped.
        if !path.exists() || self.released.occupies(path) || self.wipes.is_wiping(path) {
            return Ok(());
        }
        if let Some(info) = VolumeInfo::from_wire(&volume.to_wire()).filter(is_of_service)
            && !self.is_incoming(path)
            && self.released.keep(info, path, is_mount)?
        {
            return Ok(());
        }
        if is_mount {
            // The directory is the mount point, so delete only its contents.
            self.wipes.mark(path, &marker_name(path))?;
            self.wipes.start(path, &marker_name(path));
            return Ok(());
        }
        // Deleting a large volume would block the agent, so rename it now and delete it in the
        // background.
        let volumes_dir = path.ancestors().nth(3).ok_or(io::ErrorKind::InvalidInput)?;
        let trash = volumes_dir.join(TRASH_DIR);
        fs::create_dir_all(&trash)?;
        let sequence = self.trash_sequence.fetch_add(1, Relaxed);
        let target = trash.join(format!("{}-{sequence}", std::process::id()));
        fs::rename(path, &target)?;
        delete_in_background(target);
        Ok(())
    }
}

fn delete_in_background(path: PathBuf) {
    let delete = move || {
        if let Err(error) = tepui_safe_fs::remove_all(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot delete a destroyed volume");
        }
    };
    if let Err(error) = std::thread::Builder::new()
        .name("volumes".to_owned())
        .spawn(delete)
    {
        // The agent deletes it at its next start.
        tracing::warn!(%error, "cannot spawn a thread to delete a volume");
    }
}

/// Creates the parents of a volume's directory. They are not listable (mode 0711), so only users who
/// know the volume's name can reach it.
fn create_parents(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), create_shared_dir)?;
    // A directory that `close_role_dir` has closed must stay so.
    let is_closed = |it: &Path| {
        fs::metadata(it).is_ok_and(|it| it.permissions().mode() & 0o777 == CLOSED_ROLE_MODE)
    };
    // The three parents are `volumes/roles/ROLE`.
    let parents = path.ancestors().skip(1).take(3);
    let mut parents = parents.filter(|it| !is_closed(it));
    parents.try_for_each(|it| fs::set_permissions(it, fs::Permissions::from_mode(0o711)))
}

/// Lets only a team's group reach the volumes of a role. A Docker task's volume cannot itself be
/// closed, because its image may use any user.
pub(super) fn close_role_dir(volume: &Path, gid: u32) -> io::Result<()> {
    let is_role_dir = |it: &&Path| it.parent().is_some_and(|it| it.ends_with("volumes/roles"));
    volume.parent().filter(is_role_dir).map_or(Ok(()), |dir| {
        std::os::unix::fs::chown(dir, None, Some(gid))?;
        fs::set_permissions(dir, fs::Permissions::from_mode(CLOSED_ROLE_MODE))
    })
}

/// Returns whether `tepui-marathon` made a volume.
fn is_of_service(volume: &VolumeInfo) -> bool {
    let instance = volume.instance.as_deref();
    volume.framework_id.is_some() && instance.and_then(parse_instance_id).is_some()
}

fn create_marker(file: &Path) -> io::Result<()> {
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    tepui_safe_fs::replace_file(file, &[])
}

fn marker_name(path: &Path) -> String {
    let hash = hash::bytes(hash::SEED, path.as_os_str().as_bytes());
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume() -> Box<wire::Resource> {
        let text = r#"{"name":"disk","type":"SCALAR","scalar":{"value":5},
            "reservations":[{"type":"DYNAMIC","role":"a/b"}],
            "disk":{"persistence":{"id":"v"},
                "volume":{"mode":"RW","container_path":"data"}}}"#;
        Box::new(tepui_service::proto::json::decode(text.as_bytes()).unwrap())
    }

    #[test]
    fn mount_disk_is_wiped_in_background_before_reuse() {
        let disk = tempfile::tempdir().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let volume = || {
            let mut volume = volume();
            let info = volume.disk.as_mut().unwrap();
            info.source = Some(wire::resource::disk_info::Source {
                r#type: wire::resource::disk_info::source::Type::Mount as i32,
                mount: Some(wire::resource::disk_info::source::Mount {
                    root: Some(disk.path().display().to_string()),
                }),
                ..Default::default()
            });
            volume
        };
        let mut volumes = VolumeManager::new(dir.path(), Duration::MAX);
        for agent_survives in [true, false] {
            volumes.execute(&VolumeCommand::Create(volume()));
            volumes.wait_until_usable(disk.path()).unwrap();
            for name in 0..100 {
                let dir = disk.path().join(format!("{name}/b"));
                fs::create_dir_all(&dir).unwrap();
                std::os::unix::fs::symlink("/", dir.join("root")).unwrap();
            }
            if agent_survives {
                volumes.execute(&VolumeCommand::Destroy(volume()));
            } else {
                // Simulate an agent that exited early in the wipe.
                let marker_dir = dir.path().join("volumes/.emptying");
                fs::create_dir_all(&marker_dir).unwrap();
                fs::write(marker_dir.join("0"), disk.path().display().to_string()).unwrap();
                volumes = VolumeManager::new(dir.path(), Duration::MAX);
            }
            volumes.execute(&VolumeCommand::Create(volume()));
            volumes.wait_until_usable(disk.path()).unwrap();
            assert!(fs::read_dir(disk.path()).unwrap().next().is_none());
        }
    }

    #[test]
    fn create_and_destroy_are_idempotent() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = VolumeManager::new(dir.path(), Duration::MAX);
        volumes.execute(&VolumeCommand::Create(volume()));
        let path = dir.path().join("volumes/roles/a b/v");
        fs::write(path.join("file"), "kept").unwrap();
        volumes.execute(&VolumeCommand::Create(volume()));
        assert_eq!(fs::read_to_string(path.join("file")).unwrap(), "kept");
        volumes.execute(&VolumeCommand::Destroy(volume()));
        assert!(!path.exists());
        volumes.execute(&VolumeCommand::Destroy(volume()));
        volumes.execute(&VolumeCommand::Create(volume()));
        assert!(
            fs::read_dir(&path).unwrap().next().is_none(),
            "a new volume is empty"
        );
    }
}
