//! Changes the owners of a task's files, so that its data follows it into and out of a user namespace.
//!
//! The team's other tasks may write to these directories meanwhile, so every entry is reached by
//! descriptor. A directory is changed after its contents, so a later launch finishes what a crash has
//! interrupted.

use super::id_map::{IdMap, Owner};
use crate::{docker::give_volume, users::User};
use rustix::{
    fs::{AtFlags, CWD, Dir, FileType, Gid, Mode, OFlags, Stat, Uid, chownat, fstat, openat},
    io::Errno,
};
use std::{
    collections::HashMap,
    fs, io,
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::Path,
};
use tepui_auth::teams::{ALL_ID_RANGES, IDS_PER_TEAM};

/// Each level holds two descriptors.
const MAX_DEPTH: usize = 256;
/// How many entries at the top of a volume are searched for the IDs of a user namespace.
const MAX_SEARCHED_ENTRIES: usize = 4096;

/// Moves a volume that is new, or was written without a user namespace, to the IDs of `map`. Its files
/// keep the numbers that the image knows.
pub(super) fn shift_volume(volume: &Path, map: IdMap) -> io::Result<()> {
    let shift = |id: u32, root: u32, to_host: fn(IdMap, u32) -> Option<u32>| match id {
        _ if id == root => id,
        // The range of a removed team, whose volumes this one has inherited.
        _ if ALL_ID_RANGES.contains(&id) => map.first + id % IDS_PER_TEAM,
        _ => to_host(map, id).unwrap_or(id),
    };
    let shift_uid = |uid| shift(uid, map.root_uid, IdMap::uid);
    // The agent may have given only the top directory to the task's user.
    if !has_owner(volume, |uid| shift_uid(uid) != uid)? {
        return Ok(());
    }
    let shift_owner = |(uid, gid)| (shift_uid(uid), shift(gid, map.root_gid, IdMap::gid));
    OwnerChange::new(shift_owner).apply_to_tree(volume)
}

/// Gives a shifted volume to the user that the image runs as. With `takes_data`, that includes what the
/// task wrote while it ran as its user on the host.
pub(super) fn give_volume_to_user(
    volume: &Path,
    map: IdMap,
    user: &User,
    takes_data: bool,
) -> io::Result<()> {
    if user.uid == map.root_uid {
        Ok(())
    } else if takes_data && fs::metadata(volume)?.uid() == map.root_uid {
        OwnerChange::new(from_root_to(user, map)).apply_to_tree(volume)
    } else {
        give_volume(volume, None, user)
    }
}

/// Gives the files in a sandbox to the user that the image runs as.
pub(super) fn give_sandbox_files(sandbox: &Path, map: IdMap, user: &User) -> io::Result<()> {
    OwnerChange::new(from_root_to(user, map)).apply_below(&open_top(sandbox)?, 0)
}

/// Undoes [`shift_volume`] for an image that has left its user namespace, as when its team is allowed
/// root. What root wrote stays with the team's user.
pub(super) fn unshift_volume(volume: &Path) -> io::Result<()> {
    if !has_owner(volume, is_shifted)? {
        return Ok(());
    }
    let unshift = |id| {
        if is_shifted(id) {
            id % IDS_PER_TEAM
        } else {
            id
        }
    };
    OwnerChange::new(|(uid, gid)| (unshift(uid), unshift(gid))).apply_to_tree(volume)
}

fn is_shifted(id: u32) -> bool {
    ALL_ID_RANGES.contains(&id)
}

/// Returns whether the top directory of a volume, or an entry of it, has such an owner.
fn has_owner(volume: &Path, is_wanted: impl Fn(u32) -> bool) -> io::Result<bool> {
    let top = fs::metadata(volume)?.uid();
    let entries = fs::read_dir(volume)?.take(MAX_SEARCHED_ENTRIES).flatten();
    let owners = entries.filter_map(|entry| Some(entry.metadata().ok()?.uid()));
    Ok([top].into_iter().chain(owners).any(is_wanted))
}

/// Returns to `user` of the host what the accounts of a user namespace own in a volume, if anything.
pub(super) fn reclaim_volume(volume: &Path, user: &User) -> io::Result<()> {
    if !has_owner(volume, is_shifted)? {
        return Ok(());
    }
    let reclaim = |owner: Owner| match owner {
        (uid, _) if is_shifted(uid) => (user.uid, user.gid),
        _ => owner,
    };
    OwnerChange::new(reclaim).apply_to_tree(volume)
}

fn from_root_to(user: &User, map: IdMap) -> impl Fn(Owner) -> Owner {
    move |owner| match owner {
        (uid, _) if uid == map.root_uid => (user.uid, user.gid),
        _ => owner,
    }
}

/// A directory that no task can replace.
fn open_top(dir: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(openat(CWD, dir, flags, Mode::empty())?)
}

/// A walk over one tree, which stays on its file system.
struct OwnerChange<F> {
    new_owner: F,
    /// How many names have been seen of each file that has several, by inode.
    links: HashMap<u64, u64>,
}

impl<F: Fn(Owner) -> Owner> OwnerChange<F> {
    fn new(new_owner: F) -> OwnerChange<F> {
        let links = HashMap::new();
        OwnerChange { new_owner, links }
    }

    fn apply_to_tree(mut self, dir: &Path) -> io::Result<()> {
        let top = open_top(dir)?;
        self.apply_below(&top, 0)?;
        self.apply(&top, &fstat(&top)?)
    }

    fn apply_below(&mut self, dir: &OwnedFd, depth: usize) -> io::Result<()> {
        if depth == MAX_DEPTH {
            let problem = format!("it has more than {MAX_DEPTH} levels of directories");
            return Err(io::Error::other(problem));
        }
        let device = fstat(dir)?.st_dev;
        let listing = openat(dir, c".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        for entry in Dir::new(listing)? {
            let entry = entry?;
            if [c".", c".."].contains(&entry.file_name()) {
                continue;
            }
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let file = match openat(dir, entry.file_name(), flags, Mode::empty()) {
                Err(Errno::NOENT) => continue,
                opened => opened?,
            };
            let stat = fstat(&file)?;
            if stat.st_dev != device {
                continue;
            }
            if FileType::from_raw_mode(stat.st_mode).is_dir() {
                self.apply_below(&file, depth + 1)?;
                self.apply(&file, &stat)?;
            } else if self.is_last_link(&stat) {
                self.apply(&file, &stat)?;
            }
        }
        Ok(())
    }

    /// A file that also has a name outside the tree may be somebody else's, and keeps its owner.
    #[allow(clippy::useless_conversion)] // The width of `st_nlink` depends on the architecture.
    fn is_last_link(&mut self, stat: &Stat) -> bool {
        if stat.st_nlink <= 1 {
            return true;
        }
        let seen = self.links.entry(stat.st_ino).or_default();
        *seen += 1;
        *seen == u64::from(stat.st_nlink)
    }

    fn apply(&self, file: &OwnedFd, stat: &Stat) -> io::Result<()> {
        let (uid, gid) = (self.new_owner)((stat.st_uid, stat.st_gid));
        if (uid, gid) != (stat.st_uid, stat.st_gid) {
            let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
            chownat(file, c"", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
        }
        Ok(())
    }
}
