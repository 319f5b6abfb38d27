//! The folders of persistent volumes: made with their operation, destroyed with theirs and
//! never otherwise.

use crate::shell::container_spec::volume_path;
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
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_agent_machine::{
    model::{Resource, hash, resources::DiskKind, wire},
    output::VolumeCommand,
};
use tepui_beneath::shared_folder;

/// Destroyed volumes wait here for their deletion, beside the others.
const TRASH: &str = ".destroyed";

/// Beside the volumes: a file for each disk that is a volume as a whole and from which a destroyed one is still deleted, with
/// the disk's path in it.
const EMPTYING: &str = ".emptying";

/// A task waits so long for that.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two tries to empty a disk.
const AGAIN: Duration = Duration::from_secs(10);

/// Makes and destroys volumes.
#[derive(Debug)]
pub(crate) struct Volumes {
    work_dir: PathBuf,
    destroyed: AtomicU64,
    emptying: Arc<Emptying>,
}

/// Disks from which a volume is deleted. They may have millions of files, and the agent has other things to do. Nothing is
/// launched with one before it is empty.
#[derive(Debug, Default)]
struct Emptying {
    disks: Mutex<BTreeSet<PathBuf>>,
    changed: Condvar,
}

impl Emptying {
    fn disks(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        // Nothing can panic half-way through a change.
        self.disks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Empties a disk, and forgets the mark that says so.
    fn run(&self, disk: &Path, mark: &Path) {
        while let Err(error) = empty(disk).and_then(|()| forget(mark)) {
            tracing::warn!(disk = %disk.display(), %error, "cannot be emptied yet");
            std::thread::sleep(AGAIN);
        }
        self.disks().remove(disk);
        self.changed.notify_all();
    }
}

fn forget(mark: &Path) -> io::Result<()> {
    match fs::remove_file(mark) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn empty(disk: &Path) -> io::Result<()> {
    for entry in fs::read_dir(disk)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => tepui_beneath::remove_all(&entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

impl Volumes {
    /// Of a work folder. Deletes what an earlier life did not come to delete.
    pub(crate) fn new(work_dir: &Path) -> Volumes {
        let volumes = Volumes {
            work_dir: work_dir.to_owned(),
            destroyed: AtomicU64::new(0),
            emptying: Arc::default(),
        };
        let trash = work_dir.join("volumes").join(TRASH);
        if trash.exists() {
            delete_later(trash);
        }
        for mark in fs::read_dir(volumes.marks())
            .into_iter()
            .flatten()
            .flatten()
        {
            let disk = fs::read(mark.path()).unwrap_or_default();
            let disk = PathBuf::from(OsString::from_vec(disk));
            if disk.is_absolute() {
                volumes.empty_later(&disk, mark.path());
            }
        }
        volumes
    }

    fn marks(&self) -> PathBuf {
        self.work_dir.join("volumes").join(EMPTYING)
    }

    /// Waits until nothing of an earlier volume is left in the folder of one. Blocks.
    ///
    /// # Errors
    /// That takes too long, or does not work.
    pub(crate) fn settle(&self, path: &Path) -> Result<(), String> {
        let disks = self.emptying.disks();
        let changed = &self.emptying.changed;
        let waited = changed.wait_timeout_while(disks, PATIENCE, |it| it.contains(path));
        match waited.unwrap_or_else(PoisonError::into_inner).1.timed_out() {
            true => Err(format!(
                "what was on the disk {} before is still being deleted",
                path.display()
            )),
            false => Ok(()),
        }
    }

    /// Deletes what a disk has, aside. `mark` says so to the next agent.
    fn empty_later(&self, disk: &Path, mark: PathBuf) {
        if !self.emptying.disks().insert(disk.to_owned()) {
            return;
        }
        let (emptying, own) = (self.emptying.clone(), disk.to_owned());
        let run = move || emptying.run(&own, &mark);
        let builder = std::thread::Builder::new().name("volumes".to_owned());
        if let Err(error) = builder.spawn(run) {
            // It stays marked, and nothing is launched there until the next start.
            tracing::error!(disk = %disk.display(), %error, "no thread to empty a disk");
        }
    }

    /// Carries out an order. A disk that refuses is reported: tasks that ask for a volume that
    /// could not be made fail with that, and what is left of a destroyed one is for the
    /// operator.
    pub(crate) fn obey(&self, command: &VolumeCommand) {
        let (wire, action) = match command {
            VolumeCommand::Create(it) => (it, "made"),
            VolumeCommand::Destroy(it) => (it, "destroyed"),
        };
        let Some((volume, path)) = self.find(wire) else {
            tracing::error!(
                name = wire.name,
                "a volume cannot be {action}: it has no place"
            );
            return;
        };
        let result = match command {
            VolumeCommand::Create(_) => create(&volume, &path),
            VolumeCommand::Destroy(_) => self.destroy(&volume, &path),
        };
        match result {
            Ok(()) => tracing::info!(volume = %path.display(), "{action}"),
            Err(error) => {
                tracing::error!(volume = %path.display(), %error, "cannot be {action}");
            }
        }
    }

    fn find(&self, wire: &wire::Resource) -> Option<(Resource, PathBuf)> {
        let volume = Resource::from_wire(wire).ok()?;
        let path = volume_path(&volume, &self.work_dir)?;
        Some((volume, path))
    }

    fn destroy(&self, volume: &Resource, path: &Path) -> io::Result<()> {
        if !path.exists() {
            return Ok(());
        }
        if volume.is_disk(DiskKind::Mount) {
            // The folder is the mount itself: only what is in it goes.
            fs::create_dir_all(self.marks())?;
            let name = format!(
                "{:016x}",
                hash::bytes(hash::SEED, path.as_os_str().as_bytes())
            );
            let mark = self.marks().join(name);
            let mut file = fs::File::create(&mark)?;
            file.write_all(path.as_os_str().as_bytes())?;
            file.sync_all()?;
            self.empty_later(path, mark);
            return Ok(());
        }
        // A large volume must not keep the agent waiting: out of the way at once, deleted after.
        let above = path.ancestors().nth(3).ok_or(io::ErrorKind::InvalidInput)?;
        let trash = above.join(TRASH);
        fs::create_dir_all(&trash)?;
        let number = self.destroyed.fetch_add(1, Relaxed);
        let target = trash.join(format!("{}-{number}", std::process::id()));
        fs::rename(path, &target)?;
        delete_later(target);
        Ok(())
    }
}

fn delete_later(path: PathBuf) {
    let delete = move || {
        if let Err(error) = tepui_beneath::remove_all(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot be deleted");
        }
    };
    if let Err(error) = std::thread::Builder::new()
        .name("volumes".to_owned())
        .spawn(delete)
    {
        // The next start of the agent deletes it.
        tracing::warn!(%error, "no thread to delete a volume");
    }
}

/// Makes the folder of a volume. Its name is known to those alone who may know of the volume: nobody can list it.
fn create(volume: &Resource, path: &Path) -> io::Result<()> {
    shared_folder(path)?;
    if volume.is_disk(DiskKind::Mount) {
        return Ok(());
    }
    // `volumes/roles/ROLE`
    let mut above = path.ancestors().skip(1).take(3);
    above.try_for_each(|it| fs::set_permissions(it, fs::Permissions::from_mode(0o711)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume() -> Box<wire::Resource> {
        let text = r#"{"name":"disk","type":"SCALAR","scalar":{"value":5},
            "reservations":[{"type":"DYNAMIC","role":"a/b"}],
            "disk":{"persistence":{"id":"v"},
                "volume":{"mode":"RW","container_path":"data"}}}"#;
        Box::new(tepui_server::proto::json::decode(text.as_bytes()).unwrap())
    }

    #[test]
    fn a_disk_is_emptied_aside_and_used_again_after_that() {
        let disk = tempfile::tempdir().unwrap();
        let folder = tempfile::tempdir().unwrap();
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
        let mut volumes = Volumes::new(folder.path());
        for lives_on in [true, false] {
            volumes.obey(&VolumeCommand::Create(volume()));
            volumes.settle(disk.path()).unwrap();
            for name in 0..100 {
                let folder = disk.path().join(format!("{name}/b"));
                fs::create_dir_all(&folder).unwrap();
                std::os::unix::fs::symlink("/", folder.join("root")).unwrap();
            }
            match lives_on {
                true => volumes.obey(&VolumeCommand::Destroy(volume())),
                false => {
                    // The agent ended before it had deleted much.
                    let marks = volumes.marks();
                    fs::create_dir_all(&marks).unwrap();
                    fs::write(marks.join("0"), disk.path().display().to_string()).unwrap();
                    volumes = Volumes::new(folder.path());
                }
            }
            volumes.obey(&VolumeCommand::Create(volume()));
            volumes.settle(disk.path()).unwrap();
            assert!(fs::read_dir(disk.path()).unwrap().next().is_none());
        }
    }

    #[test]
    fn volumes_are_made_kept_and_destroyed() {
        let folder = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(folder.path());
        volumes.obey(&VolumeCommand::Create(volume()));
        let path = folder.path().join("volumes/roles/a b/v");
        fs::write(path.join("file"), "kept").unwrap();
        volumes.obey(&VolumeCommand::Create(volume()));
        assert_eq!(fs::read_to_string(path.join("file")).unwrap(), "kept");
        volumes.obey(&VolumeCommand::Destroy(volume()));
        assert!(!path.exists());
        volumes.obey(&VolumeCommand::Destroy(volume()));
        volumes.obey(&VolumeCommand::Create(volume()));
        assert!(
            fs::read_dir(&path).unwrap().next().is_none(),
            "a new volume is empty"
        );
    }
}
