//! Wipes MOUNT disks. This runs in the background, because a disk may hold millions of files. No
//! task is launched on a disk until it is empty.
//!
//! A marker file holds the path of each disk that must be wiped before it is used again. An agent
//! of any release wipes the marked disks when it starts.

use parking_lot::{Condvar, Mutex};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The directory of the markers, in the work directory.
const MARKER_DIR: &str = "volumes/.emptying";
/// How long a launch waits for a disk to be wiped.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between attempts to wipe a disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The disks that are being wiped.
#[derive(Debug)]
pub(super) struct DiskWipes {
    marker_dir: PathBuf,
    disks: Mutex<BTreeSet<PathBuf>>,
    changed: Condvar,
}

impl DiskWipes {
    pub(super) fn new(work_dir: &Path) -> Arc<DiskWipes> {
        Arc::new(DiskWipes {
            marker_dir: work_dir.join(MARKER_DIR),
            disks: Mutex::default(),
            changed: Condvar::new(),
        })
    }

    /// Starts to wipe every marked disk, except those whose marker's name `is_kept` accepts.
    pub(super) fn resume(self: &Arc<Self>, is_kept: impl Fn(&str) -> bool) {
        let markers = fs::read_dir(&self.marker_dir).into_iter().flatten();
        for marker in markers.flatten() {
            let name = marker.file_name().to_string_lossy().into_owned();
            let disk = fs::read(marker.path()).unwrap_or_default();
            let disk = PathBuf::from(OsString::from_vec(disk));
            if disk.is_absolute() && !is_kept(&name) {
                self.start(&disk, &name);
            }
        }
    }

    /// Writes the marker `name` for a disk.
    pub(super) fn mark(&self, disk: &Path, name: &str) -> io::Result<()> {
        fs::create_dir_all(&self.marker_dir)?;
        let mut file = fs::File::create(self.marker_dir.join(name))?;
        file.write_all(disk.as_os_str().as_bytes())?;
        file.sync_all()?;
        sync_dir(&self.marker_dir)
    }

    pub(super) fn has_marker(&self, name: &str) -> bool {
        self.marker_dir.join(name).exists()
    }

    /// Removes a marker durably: one that came back would wipe the disk's next volume.
    pub(super) fn unmark(&self, name: &str) -> io::Result<()> {
        remove_durably(&self.marker_dir.join(name))
    }

    pub(super) fn is_wiping(&self, disk: &Path) -> bool {
        self.disks.lock().contains(disk)
    }

    /// Wipes a disk on a background thread, and then removes its marker `name`.
    pub(super) fn start(self: &Arc<Self>, disk: &Path, name: &str) {
        if !self.disks.lock().insert(disk.to_owned()) {
            // The wipe in progress has a marker of its own.
            if let Err(error) = self.unmark(name) {
                tracing::error!(disk = %disk.display(), %error, "cannot remove a second wipe marker");
            }
            return;
        }
        let (wipes, path, name) = (self.clone(), disk.to_owned(), name.to_owned());
        let builder = std::thread::Builder::new().name("volumes".to_owned());
        if let Err(error) = builder.spawn(move || wipes.wipe(&path, &name)) {
            // The disk stays marked, so nothing is launched on it until the agent restarts.
            tracing::error!(disk = %disk.display(), %error, "cannot spawn a thread to wipe the disk");
        }
    }

    /// Wipes a disk and removes its marker, retrying until both succeed.
    fn wipe(&self, disk: &Path, name: &str) {
        while let Err(error) = remove_contents(disk).and_then(|()| self.unmark(name)) {
            tracing::warn!(disk = %disk.display(), %error, "cannot wipe the disk; retrying");
            std::thread::sleep(RETRY_INTERVAL);
        }
        self.disks.lock().remove(disk);
        self.changed.notify_all();
    }

    /// Blocks while `path` is being wiped.
    ///
    /// # Errors
    /// Fails if the wipe does not finish within [`WAIT_TIMEOUT`].
    pub(super) fn wait(&self, path: &Path) -> Result<(), String> {
        let mut disks = self.disks.lock();
        let changed = &self.changed;
        let waited = changed.wait_while_for(&mut disks, |it| it.contains(path), WAIT_TIMEOUT);
        if waited.timed_out() {
            Err(format!(
                "the previous contents of the disk {} are still being deleted",
                path.display()
            ))
        } else {
            Ok(())
        }
    }
}

/// Makes the creation, renaming and removal of a directory's entries durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()
}

/// Removes a file, if it exists, so that it stays removed after a power failure.
pub(super) fn remove_durably(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| file.parent().map_or(Ok(()), sync_dir)),
    }
}

fn remove_contents(disk: &Path) -> io::Result<()> {
    for entry in fs::read_dir(disk)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            tepui_safe_fs::remove_all(&entry.path())?
        } else {
            fs::remove_file(entry.path())?
        }
    }
    Ok(())
}
