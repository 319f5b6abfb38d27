//! Where containers have their folders.
//!
//! What is kept of a process means nothing once the machine was started anew, so it is kept in memory where that can
//! be: to make and to delete files on a disk takes long beside all else that is done for a short task. Docker's
//! containers outlive more than that. Their folders are on the disk, and so are those of processes for which there is
//! no room.

use crate::{config::Config, error::Error, tmpfs, runtime::Folder, spec::Kind, users};
use rustix::fs::FsWord;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tepui_beneath::private_folder;

/// Bytes that have to be left in memory for one more container. Each takes some 16 KiB.
const LEAST_ROOM: u64 = 1 << 20;
/// The same for files and folders, of which each has four and more.
const LEAST_FILES: u64 = 64;

/// Number of the pid namespace that the kernel begins with (`PID_NS_INIT_INO`).
const FIRST_PIDS: u64 = 0xefff_fffc;
/// Number of the file systems of most containers (`OVERLAYFS_SUPER_MAGIC`).
const OVERLAY: FsWord = 0x794c_7630;

/// The folders of all containers of an agent.
#[derive(Debug)]
pub(crate) struct Places {
    disk: PathBuf,
    memory: Option<PathBuf>,
    /// New processes have theirs in memory.
    in_memory: bool,
}

impl Places {
    /// Makes both, for nobody else to look into: tasks may be secret.
    ///
    /// # Errors
    /// The one on the disk cannot be made; without the other one it goes, too.
    pub fn make(config: &Config) -> io::Result<Places> {
        private_folder(&config.runtime_dir)?;
        let name = format!("tepui-{}", config.owner);
        // What is another user's than root's may be deleted when he logs out.
        let places = tmpfs::places().filter(|it| users::is_root() && is_of_the_machine(it));
        let folders: Vec<PathBuf> = places.map(|it| it.join(&name)).collect();
        // One with containers in it is the place for as long as it has some, whatever could be had by now.
        let has_some = |it: &&PathBuf| fs::remove_dir(it).is_err() && tmpfs::open(it).is_ok();
        let is_made = |it: &&PathBuf| config.in_memory && tmpfs::private(it).is_ok();
        let memory = folders.iter().find(has_some);
        let memory = memory.or_else(|| folders.iter().find(is_made)).cloned();
        Ok(Places {
            in_memory: config.in_memory,
            // Shims work elsewhere, and are found again by this path.
            disk: config.runtime_dir.canonicalize()?,
            memory,
        })
    }

    /// For tests that launch nothing.
    #[cfg(test)]
    pub fn on_disk(folder: &Path) -> Places {
        Places {
            disk: folder.to_owned(),
            memory: None,
            in_memory: false,
        }
    }

    /// The agent ends: without containers nothing of it is left in memory.
    pub fn leave(&self) {
        if let Some(memory) = &self.memory {
            // Fails while there are some.
            let _ = fs::remove_dir(memory);
        }
    }

    /// The folder on the disk.
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// Each folder that has containers' in it.
    pub fn all(&self) -> impl Iterator<Item = &Path> {
        let all = [self.memory.as_ref(), Some(&self.disk)];
        all.into_iter().flatten().map(PathBuf::as_path)
    }

    /// The folder of a container; where it would be on the disk, if there is none.
    pub fn find(&self, id: &str) -> Folder {
        let in_memory = self.memory.as_ref().map(|it| Folder::of(it, id));
        in_memory
            .filter(|it| it.path().exists())
            .unwrap_or_else(|| Folder::of(&self.disk, id))
    }

    /// The folder for a container that is launched.
    pub fn choose(&self, id: &str, kind: Kind) -> Folder {
        let found = self.find(id);
        let wanted = self.in_memory && kind == Kind::Process && !found.path().exists();
        let memory = self.memory.as_ref().filter(|it| wanted && has_room(it));
        memory.map_or(found, |it| Folder::of(it, id))
    }

    /// Whether it costs next to nothing to delete a folder.
    pub fn is_in_memory(&self, folder: &Folder) -> bool {
        self.memory.as_deref() == folder.path().parent()
    }

    /// Names of the folders, of whatever state.
    ///
    /// # Errors
    /// One of the places cannot be read.
    pub fn list(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        for place in self.all() {
            let entries = fs::read_dir(place).map_err(Error::file("read", place))?;
            let entries = entries.flatten();
            let folders = entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
            names.extend(folders.filter_map(|it| it.file_name().into_string().ok()));
        }
        Ok(names)
    }
}

fn has_room(place: &Path) -> bool {
    // What has no bound has no size.
    rustix::fs::statvfs(place).is_ok_and(|it| {
        (it.f_blocks == 0 || it.f_bavail.saturating_mul(it.f_frsize) >= LEAST_ROOM)
            && (it.f_files == 0 || it.f_favail >= LEAST_FILES)
    })
}

/// Whether our processes and what is in a place in memory end with the machine alone. A container has a life of its own,
/// and gets new memory with the next one: by then nobody could say what its tasks have done.
fn is_of_the_machine(place: &Path) -> bool {
    let pids = fs::metadata("/proc/self/ns/pid");
    // One that sees the machine's processes still has a root of its own, and its first process may not tell.
    let is_layered = rustix::fs::statfs("/").is_ok_and(|it| it.f_type == OVERLAY);
    let first = fs::metadata(format!("/proc/1/root{}", place.display())).map(|it| it.dev());
    let own = fs::metadata(place).map(|it| it.dev());
    let is_another = first.is_ok_and(|first| own.is_ok_and(|own| own != first));
    pids.is_ok_and(|it| it.ino() == FIRST_PIDS) && !is_layered && !is_another
}
