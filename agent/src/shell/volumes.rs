//! Directories of persistent volumes. They are created by a CREATE operation and deleted only by
//! DESTROY.

use crate::shell::container_spec::volume_path;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    os::unix::{
        ffi::{OsStrExt as _, OsStringExt as _},
        fs::PermissionsExt as _,
    },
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
use tepui_safe_fs::create_shared_dir;

/// Directory under `volumes` in which destroyed volumes await deletion.
const TRASH_DIR: &str = ".destroyed";

/// Directory under `volumes` with one marker file for each MOUNT disk that is being wiped. The file
/// contains the disk's path.
const WIPE_MARKER_DIR: &str = ".emptying";

/// How long a launch waits for a disk to be wiped.
const WIPE_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between attempts to wipe a disk.
const WIPE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Creates and destroys persistent volumes.
#[derive(Debug)]
pub(crate) struct VolumeManager {
    work_dir: PathBuf,
    trash_sequence: AtomicU64,
    wipes: Arc<PendingWipes>,
}

/// MOUNT disks that are being wiped. This runs in the background, because a disk may hold millions
/// of files. No task is launched on a disk until it is empty.
#[derive(Debug, Default)]
struct PendingWipes {
    disks: Mutex<BTreeSet<PathBuf>>,
    changed: Condvar,
}

impl PendingWipes {
    fn lock_disks(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.disks.lock()
    }

    /// Wipes a disk and removes its marker file, retrying until both succeed.
    fn wipe(&self, disk: &Path, marker: &Path) {
        while let Err(error) = remove_contents(disk).and_then(|()| remove_marker(marker)) {
            tracing::warn!(disk = %disk.display(), %error, "cannot wipe the disk; retrying");
            std::thread::sleep(WIPE_RETRY_INTERVAL);
        }
        self.lock_disks().remove(disk);
        self.changed.notify_all();
    }
}

fn remove_marker(marker: &Path) -> io::Result<()> {
    match fs::remove_file(marker) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn remove_contents(disk: &Path) -> io::Result<()> {
    for entry in fs::read_dir(disk)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => tepui_safe_fs::remove_all(&entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

impl VolumeManager {
    /// Creates the manager for a work directory, and resumes deletions that the previous run did
    /// not finish.
    pub(crate) fn new(work_dir: &Path) -> VolumeManager {
        let volumes = VolumeManager {
            work_dir: work_dir.to_owned(),
            trash_sequence: AtomicU64::new(0),
            wipes: Arc::default(),
        };
        let trash = work_dir.join("volumes").join(TRASH_DIR);
        if trash.exists() {
            delete_in_background(trash);
        }
        for marker in fs::read_dir(volumes.marker_dir())
            .into_iter()
            .flatten()
            .flatten()
        {
            let disk = fs::read(marker.path()).unwrap_or_default();
            let disk = PathBuf::from(OsString::from_vec(disk));
            if disk.is_absolute() {
                volumes.wipe_in_background(&disk, marker.path());
            }
        }
        volumes
    }

    fn marker_dir(&self) -> PathBuf {
        self.work_dir.join("volumes").join(WIPE_MARKER_DIR)
    }

    /// Blocks until no data of a destroyed volume is left at `path`.
    ///
    /// # Errors
    /// Fails if the wipe does not finish within [`WIPE_WAIT_TIMEOUT`].
    pub(crate) fn wait_until_wiped(&self, path: &Path) -> Result<(), String> {
        let mut disks = self.wipes.lock_disks();
        let changed = &self.wipes.changed;
        let waited =
            changed.wait_while_for(&mut disks, |disks| disks.contains(path), WIPE_WAIT_TIMEOUT);
        match waited.timed_out() {
            true => Err(format!(
                "the previous contents of the disk {} are still being deleted",
                path.display()
            )),
            false => Ok(()),
        }
    }

    /// Wipes a disk on a background thread. `marker` lets a restarted agent resume the wipe.
    fn wipe_in_background(&self, disk: &Path, marker: PathBuf) {
        if !self.wipes.lock_disks().insert(disk.to_owned()) {
            return;
        }
        let (wipes, disk_path) = (self.wipes.clone(), disk.to_owned());
        let run = move || wipes.wipe(&disk_path, &marker);
        let builder = std::thread::Builder::new().name("volumes".to_owned());
        if let Err(error) = builder.spawn(run) {
            // The disk stays marked, so nothing is launched on it until the agent restarts.
            tracing::error!(disk = %disk.display(), %error, "cannot spawn a thread to wipe the disk");
        }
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
            VolumeCommand::Create(_) => create(&volume, &path),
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

    fn destroy(&self, volume: &Resource, path: &Path) -> io::Result<()> {
        if !path.exists() {
            return Ok(());
        }
        if volume.is_disk(DiskKind::Mount) {
            // The directory is the mount point, so delete only its contents.
            fs::create_dir_all(self.marker_dir())?;
            let name = format!(
                "{:016x}",
                hash::bytes(hash::SEED, path.as_os_str().as_bytes())
            );
            let marker = self.marker_dir().join(name);
            let mut file = fs::File::create(&marker)?;
            file.write_all(path.as_os_str().as_bytes())?;
            file.sync_all()?;
            self.wipe_in_background(path, marker);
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

/// Creates a volume's directory. Its parents are not listable (mode 0711), so only users who know
/// the volume's name can reach it.
fn create(volume: &Resource, path: &Path) -> io::Result<()> {
    create_shared_dir(path)?;
    if volume.is_disk(DiskKind::Mount) {
        return Ok(());
    }
    // The three parents are `volumes/roles/ROLE`.
    let mut parents = path.ancestors().skip(1).take(3);
    parents.try_for_each(|it| fs::set_permissions(it, fs::Permissions::from_mode(0o711)))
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
        let mut volumes = VolumeManager::new(dir.path());
        for agent_survives in [true, false] {
            volumes.execute(&VolumeCommand::Create(volume()));
            volumes.wait_until_wiped(disk.path()).unwrap();
            for name in 0..100 {
                let dir = disk.path().join(format!("{name}/b"));
                fs::create_dir_all(&dir).unwrap();
                std::os::unix::fs::symlink("/", dir.join("root")).unwrap();
            }
            match agent_survives {
                true => volumes.execute(&VolumeCommand::Destroy(volume())),
                false => {
                    // Simulate an agent that exited early in the wipe.
                    let marker_dir = volumes.marker_dir();
                    fs::create_dir_all(&marker_dir).unwrap();
                    fs::write(marker_dir.join("0"), disk.path().display().to_string()).unwrap();
                    volumes = VolumeManager::new(dir.path());
                }
            }
            volumes.execute(&VolumeCommand::Create(volume()));
            volumes.wait_until_wiped(disk.path()).unwrap();
            assert!(fs::read_dir(disk.path()).unwrap().next().is_none());
        }
    }

    #[test]
    fn create_and_destroy_are_idempotent() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = VolumeManager::new(dir.path());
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
