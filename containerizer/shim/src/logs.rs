//! The task's output: from a pipe into a file of bounded size.
//!
//! The sandbox belongs to the task's user, who may put anything in the place of our files. So
//! files are opened relative to the sandbox, links are not followed, a new file must not exist
//! before, and when a rotation is made impossible the file is emptied instead: the bound holds
//! in every case. A file that has another name elsewhere is not written to, and only new ones are
//! given to the sandbox's owner: it could be anybody's.
//!
//! Every byte of a stream has a position: the first one written is byte 0, and rotations do not
//! change that. `stdout.position` says where the current file begins, as `<inode> <position>`;
//! it appears with the first rotation. The files before it end where the next one begins. What a
//! reader still wants (see [`readers`]) is not rotated away: the task waits then, as it would for
//! a pipe that nobody empties, though not for ever for everybody. So it does on a full disk, where it gives up what was read first;
//! without a reader it goes on, and what the disk does not take is lost.

use crate::{
    readers::{self, Patience},
    sys,
    time_index::Times,
};
use std::{
    ffi::{CStr, CString},
    io,
    os::fd::{AsRawFd, OwnedFd, RawFd},
};

/// A disk with less free is full. More than what can be on its way when a task ends, for whose last
/// words nobody waits.
const LEAST_FREE: u64 = 4 << 20;
/// Of a small disk it is this part: less than what the agent keeps free by removing old sandboxes.
const LEAST_PART: u64 = 32;

/// For a file that nobody has made.
const NEW: libc::c_int = libc::O_WRONLY | libc::O_APPEND | libc::O_CREAT | libc::O_EXCL;

/// Gives a new file to the sandbox's owner, readable as Mesos has it.
fn give_away(folder: RawFd, file: &OwnedFd) {
    // SAFETY: descriptors of ours, and a valid place for the answer. Failing only leaves the file
    // to the agent's user.
    unsafe {
        libc::fchmod(file.as_raw_fd(), 0o644);
        let mut owner: libc::stat = std::mem::zeroed();
        if libc::fstat(folder, &mut owner) == 0 {
            libc::fchown(file.as_raw_fd(), owner.st_uid, owner.st_gid);
        }
    }
}

/// Opens a file that somebody else has made, if it is an ordinary one with no other name: with its size.
fn open_old(folder: RawFd, name: &CStr) -> io::Result<(OwnedFd, u64)> {
    // Without O_NONBLOCK a FIFO in the place of the file would stop us here for ever.
    let flags = libc::O_WRONLY | libc::O_APPEND | libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = sys::openat(folder, name, flags, 0)?;
    let stat = sys::status(&file)?;
    if stat.st_mode & libc::S_IFMT != libc::S_IFREG || stat.st_nlink > 1 {
        return Err(io::Error::from_raw_os_error(libc::EEXIST));
    }
    Ok((file, stat.st_size as u64))
}

/// One of `stdout` and `stderr`.
pub struct Log {
    folder: RawFd,
    name: &'static CStr,
    file: Option<OwnedFd>,
    /// Position of the first byte of `file`.
    begin: u64,
    size: u64,
    limit: u64,
    rotated: u32,
    /// Bytes that could not be written since the last that could: the disk is full.
    lost: u64,
    times: Times,
    patience: Patience,
}

impl Log {
    /// Opens the file for appending, as Mesos' default logger does.
    pub fn open(folder: RawFd, name: &'static CStr, limit: u64, rotated: u32) -> io::Result<Log> {
        let (file, size) = match sys::openat(folder, name, NEW, 0o644) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open_old(folder, name)?,
            new => (new.inspect(|it| give_away(folder, it))?, 0),
        };
        Ok(Log {
            folder,
            name,
            file: Some(file),
            begin: 0,
            size,
            limit,
            rotated,
            lost: 0,
            times: Times::new(name),
            patience: Patience::new(),
        })
    }

    /// Whether so many bytes can be written without losing any that a reader still wants. The
    /// readers are told in `folder`, the shim's own.
    pub fn has_room(&mut self, length: usize, folder: RawFd) -> bool {
        let is_full = sys::room(self.folder)
            .is_some_and(|(free, all)| free < LEAST_FREE.min(all / LEAST_PART));
        self.has_room_on(is_full, length, folder)
    }

    fn has_room_on(&mut self, full_disk: bool, length: usize, folder: RawFd) -> bool {
        let for_all = self.patience.look(sys::monotonic_ms());
        let deleted = match self.is_full(length) {
            true => self.deleted_next(),
            false => None,
        };
        if deleted.is_none() && !full_disk {
            return true;
        }
        let Some(reader) = readers::slowest(folder, self.name, for_all) else {
            return true;
        };
        if full_disk {
            self.give_up(reader.position);
        }
        let has_room = !full_disk && deleted.is_none_or(|it| reader.position >= it);
        if !has_room && !reader.owns {
            self.patience.wait();
        }
        has_room
    }

    /// Deletes what has been read up to `read`, file by file, as far as that makes room.
    fn give_up(&mut self, read: u64) {
        let mut end = self.begin;
        for number in 1..=self.rotated {
            let name = self.rotated_name(number);
            let Some(size) = sys::size_at(self.folder, &name) else {
                break;
            };
            if end <= read {
                // SAFETY: the name ends in NUL. What cannot be deleted stays.
                unsafe { libc::unlinkat(self.folder, name.as_ptr(), 0) };
            }
            end = end.saturating_sub(size);
        }
        if self.size >= LEAST_FREE && self.begin + self.size <= read {
            self.rotate();
        }
    }

    fn is_full(&self, length: usize) -> bool {
        self.size > 0 && self.size + length as u64 > self.limit
    }

    /// Where that ends which the next rotation deletes, if it deletes anything.
    fn deleted_next(&self) -> Option<u64> {
        if self.rotated == 0 {
            return Some(self.begin + self.size);
        }
        let size = |number| sys::size_at(self.folder, &self.rotated_name(number));
        size(self.rotated)?;
        let kept = (1..self.rotated).filter_map(size).sum();
        Some(self.begin.saturating_sub(kept))
    }

    /// Position behind the last byte.
    pub fn position(&self) -> u64 {
        self.begin + self.size
    }

    /// Appends; output that the disk does not take is counted, never waited for, so that a
    /// full disk does not stop the task. With `whole` no rotation makes room first.
    pub fn write(&mut self, mut bytes: &[u8], whole: bool) {
        if self.is_full(bytes.len()) && !whole {
            self.rotate();
        }
        if self.file.is_none() {
            self.create();
        }
        let now = sys::wall_ms() / 1000;
        self.times.mark(self.folder, now, self.position());
        if self.lost > 0 {
            let note = format!("\n[{} bytes of output were lost: no room]\n", self.lost);
            if self.append(note.as_bytes()) == note.len() {
                self.lost = 0;
            }
        }
        while !bytes.is_empty() {
            match self.append(bytes) {
                0 => {
                    self.lost += bytes.len() as u64;
                    return;
                }
                count => bytes = &bytes[count..],
            }
        }
    }

    fn append(&mut self, bytes: &[u8]) -> usize {
        let Some(file) = &self.file else { return 0 };
        let count = sys::write(file.as_raw_fd(), bytes).unwrap_or(0);
        self.size += count as u64;
        count
    }

    fn rotate(&mut self) {
        for number in (0..self.rotated).rev() {
            let from = self.rotated_name(number);
            let to = self.rotated_name(number + 1);
            // SAFETY: both names end in NUL. Failures are normal (no such file yet) or the
            // task's doing; `create` copes with both.
            unsafe { libc::renameat(self.folder, from.as_ptr(), self.folder, to.as_ptr()) };
        }
        if self.rotated == 0 {
            // SAFETY: the name ends in NUL.
            unsafe { libc::unlinkat(self.folder, self.name.as_ptr(), 0) };
        }
        let old = self.file.take();
        let begin = self.begin + self.size;
        self.create();
        if self.file.is_none() {
            // The name is occupied by something that would not move. Go on in the old file.
            if let Some(old) = old {
                // SAFETY: a descriptor of ours.
                unsafe { libc::ftruncate(old.as_raw_fd(), 0) };
                self.file = Some(old);
                self.size = 0;
            }
        }
        self.begin = begin;
        // Without it - the name may be occupied, the disk full - readers reckon from the last.
        let _ = self.record();
    }

    /// Tells readers where the current file begins.
    fn record(&self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let inode = sys::status(file)?.st_ino;
        let name = |end: &str| CString::new([self.name.to_bytes(), end.as_bytes()].concat());
        let (name, temporary) = (name(".position")?, name(".position.tmp")?);
        // SAFETY: the name ends in NUL. Whatever is there is not ours to write into.
        unsafe { libc::unlinkat(self.folder, temporary.as_ptr(), 0) };
        let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_EXCL | libc::O_NOFOLLOW;
        let target = sys::openat(self.folder, &temporary, flags, 0o644)?;
        let text = format!("{inode} {}\n", self.begin);
        if sys::write(target.as_raw_fd(), text.as_bytes())? != text.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let (from, to) = (temporary.as_ptr(), name.as_ptr());
        // SAFETY: both names end in NUL.
        sys::check(unsafe { libc::renameat(self.folder, from, self.folder, to) })?;
        Ok(())
    }

    fn create(&mut self) {
        self.file = sys::openat(self.folder, self.name, NEW, 0o644).ok();
        self.size = 0;
        if let Some(file) = &self.file {
            give_away(self.folder, file);
        }
    }

    fn rotated_name(&self, number: u32) -> CString {
        let mut name = self.name.to_bytes().to_vec();
        if number > 0 {
            name.extend_from_slice(format!(".{number}").as_bytes());
        }
        CString::new(name).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::fd::AsFd};

    fn log(folder: &fs::File, limit: u64, rotated: u32) -> Log {
        Log::open(folder.as_fd().as_raw_fd(), c"stdout", limit, rotated)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    fn sizes(folder: &std::path::Path) -> Vec<(String, u64)> {
        let mut all: Vec<_> = fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| {
                let size = it.metadata().map_or(0, |it| it.len());
                (it.file_name().to_string_lossy().into_owned(), size)
            })
            .filter(|(name, _)| name != "stdout.position")
            .collect();
        all.sort();
        all
    }

    #[test]
    fn an_endless_writer_holds_a_bounded_number_of_bytes() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut log = log(&handle, 100, 2);
        for round in 0..1000_u32 {
            log.write(format!("{round:09}\n").as_bytes(), false);
        }
        let all = sizes(folder.path());
        assert_eq!(
            all,
            [("stdout", 100), ("stdout.1", 100), ("stdout.2", 100)].map(|(n, s)| (n.into(), s))
        );
        let newest = fs::read_to_string(folder.path().join("stdout")).unwrap_or_default();
        assert!(newest.ends_with("000000999\n"));
    }

    #[test]
    fn without_rotation_the_file_starts_anew() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut log = log(&handle, 100, 0);
        (0..55).for_each(|_| log.write(b"123456789\n", false));
        assert_eq!(sizes(folder.path()), [("stdout".into(), 50)]);
    }

    #[test]
    fn the_bound_holds_when_the_task_blocks_the_rotation() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut log = log(&handle, 100, 1);
        log.write(&[b'a'; 90], false);
        // A directory cannot be replaced by a file, so `stdout` stays where it is.
        fs::create_dir(folder.path().join("stdout.1")).unwrap_or_else(|error| panic!("{error}"));
        log.write(&[b'b'; 90], false);
        assert_eq!(
            fs::read(folder.path().join("stdout")).unwrap_or_default(),
            vec![b'b'; 90]
        );
    }

    #[test]
    fn on_a_full_disk_a_reader_is_waited_for_and_what_it_has_read_goes() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let own = handle.as_raw_fd();
        let large = LEAST_FREE as usize;
        let mut log = log(&handle, LEAST_FREE, 4);
        for _ in 0..3 {
            log.write(&vec![b'x'; large], false);
        }
        let reads = |position: u64| {
            let line = format!("stdout {position} {} me\n", u64::MAX);
            fs::write(folder.path().join("readers"), line).unwrap_or_else(|it| panic!("{it}"));
        };
        let kept = || {
            let all = sizes(folder.path());
            all.iter().filter(|(_, size)| *size == LEAST_FREE).count()
        };
        assert!(log.has_room_on(true, 1, own), "nobody reads");
        reads(LEAST_FREE + 1);
        assert!(log.has_room_on(false, 1, own));
        assert_eq!(kept(), 3);
        assert!(!log.has_room_on(true, 1, own));
        assert_eq!(kept(), 2, "the first was read");
        reads(3 * LEAST_FREE);
        while kept() > 0 {
            assert!(!log.has_room_on(true, 1, own));
        }
        assert!(log.has_room_on(false, 1, own));
        log.write(b"end", false);
        let record = fs::read_to_string(folder.path().join("stdout.position"));
        let begin = record.unwrap_or_default();
        assert!(
            begin.ends_with(&format!(" {}\n", 3 * LEAST_FREE)),
            "{begin}"
        );
    }

    #[test]
    fn a_reader_that_does_not_read_stops_a_task_for_a_minute_unless_it_is_its_owner() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let own = handle.as_raw_fd();
        let mut log = log(&handle, 100, 0);
        log.write(&[b'x'; 100], false);
        let is_there = |name: &str| {
            let line = format!("stdout 0 {} {name}\n", u64::MAX);
            fs::write(folder.path().join("readers"), line).unwrap_or_else(|it| panic!("{it}"));
        };
        is_there("me");
        for full_disk in [false, true] {
            assert!(!log.has_room_on(full_disk, 1, own));
            // As if it had waited for so long.
            log.patience.look(sys::monotonic_ms() - 61_000);
            log.patience.wait();
            assert!(log.has_room_on(full_disk, 1, own));
            log.patience = Patience::new();
        }
        is_there("me owner");
        assert!(!log.has_room_on(false, 1, own));
        log.patience.look(sys::monotonic_ms() - 61_000);
        log.patience.wait();
        assert!(!log.has_room_on(false, 1, own));
    }

    #[test]
    fn a_link_in_the_place_of_the_file_is_not_followed() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let target = folder.path().join("elsewhere");
        fs::write(&target, "precious").unwrap_or_else(|error| panic!("{error}"));
        std::os::unix::fs::symlink(&target, folder.path().join("stdout"))
            .unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        assert!(Log::open(handle.as_raw_fd(), c"stdout", 100, 1).is_err());
        assert_eq!(fs::read(&target).unwrap_or_default(), b"precious");
    }
}
