//! Log rotation: copies task output from a pipe to size-limited files.
//!
//! The sandbox is owned by the task's user, who can replace the log files with anything. Files are
//! therefore opened relative to the sandbox, symlinks are not followed, and new files are created
//! with `O_EXCL`. If the task blocks a rotation, the file is truncated instead, so the size limit
//! always holds. A file with other hard links is never written, and only newly created files are
//! chowned to the sandbox's owner, because an existing file could belong to any user.
//!
//! Every byte of a stream has a position, counted from 0 and unaffected by rotation.
//! `stdout.position` holds the start of the current file as `<inode> <position>`, and is created by
//! the first rotation. Each rotated file ends where the next newer one starts.
//!
//! Output that a reader still needs (see [`readers`]) is not rotated away. The task blocks instead,
//! as it would on a full pipe; only owning readers can block it indefinitely. On a full disk the
//! task also blocks for readers, and output that has been read is deleted first. Without a reader
//! the task continues, and output that cannot be written is lost.

use crate::{
    readers::{self, WaitBudget},
    sys,
    time_index::TimeIndex,
};
use std::{
    ffi::{CStr, CString},
    io,
    os::fd::{AsRawFd, OwnedFd, RawFd},
};

/// Free space below which a disk counts as full. It exceeds the output that can be in flight when a
/// task exits, because that final output is written without waiting.
const MIN_FREE_BYTES: u64 = 4 << 20;
/// On a small disk the threshold is the disk size divided by this. That is less than the agent
/// keeps free by garbage-collecting sandboxes.
const MIN_FREE_DIVISOR: u64 = 32;

/// Flags that create a log file and fail if the name exists.
const CREATE_NEW_FLAGS: libc::c_int =
    libc::O_WRONLY | libc::O_APPEND | libc::O_CREAT | libc::O_EXCL;

/// Chowns a new file to the sandbox's owner and makes it world-readable, as Mesos does.
fn chown_to_sandbox_owner(sandbox_fd: RawFd, file: &OwnedFd) {
    // SAFETY: the descriptors are open, and `owner` is a valid output buffer. On failure the file
    // just remains owned by the agent's user.
    unsafe {
        libc::fchmod(file.as_raw_fd(), 0o644);
        let mut owner: libc::stat = std::mem::zeroed();
        if libc::fstat(sandbox_fd, &mut owner) == 0 {
            libc::fchown(file.as_raw_fd(), owner.st_uid, owner.st_gid);
        }
    }
}

/// Opens an existing file and returns it with its size. Fails unless it is a regular file with a
/// single link.
fn open_existing(sandbox_fd: RawFd, name: &CStr) -> io::Result<(OwnedFd, u64)> {
    // Without O_NONBLOCK, opening a FIFO at this path would block forever.
    let flags = libc::O_WRONLY | libc::O_APPEND | libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = sys::openat(sandbox_fd, name, flags, 0)?;
    let stat = sys::fstat(&file)?;
    if stat.st_mode & libc::S_IFMT != libc::S_IFREG || stat.st_nlink > 1 {
        return Err(io::Error::from_raw_os_error(libc::EEXIST));
    }
    Ok((file, stat.st_size as u64))
}

/// The rotating log file of one stream, `stdout` or `stderr`.
pub struct RotatingLog {
    sandbox_fd: RawFd,
    name: &'static CStr,
    file: Option<OwnedFd>,
    /// Stream position of the first byte of `file`.
    start_position: u64,
    size: u64,
    max_size: u64,
    max_rotated: u32,
    /// Bytes dropped because of a full disk since the last successful write.
    lost_bytes: u64,
    time_index: TimeIndex,
    wait_budget: WaitBudget,
}

impl RotatingLog {
    /// Opens the file for appending, like Mesos' default container logger.
    pub fn open(
        sandbox_fd: RawFd,
        name: &'static CStr,
        max_size: u64,
        max_rotated: u32,
    ) -> io::Result<RotatingLog> {
        let (file, size) = match sys::openat(sandbox_fd, name, CREATE_NEW_FLAGS, 0o644) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                open_existing(sandbox_fd, name)?
            }
            new => (new.inspect(|it| chown_to_sandbox_owner(sandbox_fd, it))?, 0),
        };
        Ok(RotatingLog {
            sandbox_fd,
            name,
            file: Some(file),
            start_position: 0,
            size,
            max_size,
            max_rotated,
            lost_bytes: 0,
            time_index: TimeIndex::new(name),
            wait_budget: WaitBudget::new(),
        })
    }

    /// Returns whether `length` bytes can be written without losing output that a reader still
    /// needs. The readers are listed in the container's runtime directory, `runtime_dir_fd`.
    pub fn can_write(&mut self, length: usize, runtime_dir_fd: RawFd) -> bool {
        let disk_full = sys::disk_space(self.sandbox_fd)
            .is_some_and(|(free, total)| free < MIN_FREE_BYTES.min(total / MIN_FREE_DIVISOR));
        self.can_write_given_disk(disk_full, length, runtime_dir_fd)
    }

    fn can_write_given_disk(
        &mut self,
        disk_full: bool,
        length: usize,
        runtime_dir_fd: RawFd,
    ) -> bool {
        let include_non_owners = self.wait_budget.update(sys::monotonic_ms());
        let deletion_end = if self.needs_rotation(length) {
            self.end_of_next_deletion()
        } else {
            None
        };
        if deletion_end.is_none() && !disk_full {
            return true;
        }
        let Some(reader) = readers::slowest_reader(runtime_dir_fd, self.name, include_non_owners)
        else {
            return true;
        };
        if disk_full {
            self.delete_consumed(reader.position);
        }
        let can_write = !disk_full && deletion_end.is_none_or(|it| reader.position >= it);
        if !can_write && !reader.is_owner {
            self.wait_budget.start_waiting();
        }
        can_write
    }

    /// Frees disk space by deleting the files that lie entirely before `read_position`.
    fn delete_consumed(&mut self, read_position: u64) {
        let mut end = self.start_position;
        for number in 1..=self.max_rotated {
            let name = self.rotated_name(number);
            let Some(size) = sys::file_size_at(self.sandbox_fd, &name) else {
                break;
            };
            if end <= read_position {
                // SAFETY: the name is NUL-terminated. Failures are ignored.
                unsafe { libc::unlinkat(self.sandbox_fd, name.as_ptr(), 0) };
            }
            end = end.saturating_sub(size);
        }
        if self.size >= MIN_FREE_BYTES && self.start_position + self.size <= read_position {
            self.rotate();
        }
    }

    fn needs_rotation(&self, length: usize) -> bool {
        self.size > 0 && self.size + length as u64 > self.max_size
    }

    /// Returns the end position of the output that the next rotation would delete, or `None` if it
    /// deletes nothing.
    fn end_of_next_deletion(&self) -> Option<u64> {
        if self.max_rotated == 0 {
            return Some(self.start_position + self.size);
        }
        let size = |number| sys::file_size_at(self.sandbox_fd, &self.rotated_name(number));
        size(self.max_rotated)?;
        let retained_bytes = (1..self.max_rotated).filter_map(size).sum();
        Some(self.start_position.saturating_sub(retained_bytes))
    }

    /// Returns the stream position after the last byte written.
    pub fn position(&self) -> u64 {
        self.start_position + self.size
    }

    /// Appends `bytes`. Output that cannot be written is counted and dropped, so that a full disk
    /// does not block the task. With `skip_rotation`, the file may grow beyond its size limit.
    pub fn write(&mut self, mut bytes: &[u8], skip_rotation: bool) {
        if self.needs_rotation(bytes.len()) && !skip_rotation {
            self.rotate();
        }
        if self.file.is_none() {
            self.create_file();
        }
        let now = sys::wall_ms() / 1000;
        self.time_index
            .record_write(self.sandbox_fd, now, self.position());
        if self.lost_bytes > 0 {
            let notice = format!(
                "\n[{} bytes of output were lost: disk full]\n",
                self.lost_bytes
            );
            if self.append(notice.as_bytes()) == notice.len() {
                self.lost_bytes = 0;
            }
        }
        while !bytes.is_empty() {
            match self.append(bytes) {
                0 => {
                    self.lost_bytes += bytes.len() as u64;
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
        for number in (0..self.max_rotated).rev() {
            let from = self.rotated_name(number);
            let to = self.rotated_name(number + 1);
            // SAFETY: both names are NUL-terminated. A failure is either normal (the file does not
            // exist yet) or caused by the task; `create_file` handles both.
            unsafe { libc::renameat(self.sandbox_fd, from.as_ptr(), self.sandbox_fd, to.as_ptr()) };
        }
        if self.max_rotated == 0 {
            // SAFETY: the name is NUL-terminated.
            unsafe { libc::unlinkat(self.sandbox_fd, self.name.as_ptr(), 0) };
        }
        let old = self.file.take();
        let start_position = self.start_position + self.size;
        self.create_file();
        if self.file.is_none() {
            // The name is taken by something that could not be renamed. Truncate and reuse the old
            // file.
            if let Some(old) = old {
                // SAFETY: the descriptor is open and owned by `old`.
                unsafe { libc::ftruncate(old.as_raw_fd(), 0) };
                self.file = Some(old);
                self.size = 0;
            }
        }
        self.start_position = start_position;
        // If this fails (name taken, disk full), readers compute positions from the previous
        // position file.
        let _ = self.write_position_file();
    }

    /// Writes `<stream>.position`, which tells readers where the current file starts.
    fn write_position_file(&self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let inode = sys::fstat(file)?.st_ino;
        let name = |suffix: &str| CString::new([self.name.to_bytes(), suffix.as_bytes()].concat());
        let (name, temp_name) = (name(".position")?, name(".position.tmp")?);
        // SAFETY: the name is NUL-terminated. An existing file was not created by the shim and must
        // not be written.
        unsafe { libc::unlinkat(self.sandbox_fd, temp_name.as_ptr(), 0) };
        let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_EXCL | libc::O_NOFOLLOW;
        let target = sys::openat(self.sandbox_fd, &temp_name, flags, 0o644)?;
        let content = format!("{inode} {}\n", self.start_position);
        if sys::write(target.as_raw_fd(), content.as_bytes())? != content.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let (from, to) = (temp_name.as_ptr(), name.as_ptr());
        // SAFETY: both names are NUL-terminated.
        sys::check_errno(unsafe { libc::renameat(self.sandbox_fd, from, self.sandbox_fd, to) })?;
        Ok(())
    }

    fn create_file(&mut self) {
        self.file = sys::openat(self.sandbox_fd, self.name, CREATE_NEW_FLAGS, 0o644).ok();
        self.size = 0;
        if let Some(file) = &self.file {
            chown_to_sandbox_owner(self.sandbox_fd, file);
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

    fn open_log(dir: &fs::File, max_size: u64, max_rotated: u32) -> RotatingLog {
        RotatingLog::open(dir.as_fd().as_raw_fd(), c"stdout", max_size, max_rotated)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    fn file_sizes(dir: &std::path::Path) -> Vec<(String, u64)> {
        let mut files: Vec<_> = fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| {
                let size = it.metadata().map_or(0, |it| it.len());
                (it.file_name().to_string_lossy().into_owned(), size)
            })
            .filter(|(name, _)| name != "stdout.position")
            .collect();
        files.sort();
        files
    }

    #[test]
    fn rotation_limits_total_size() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut log = open_log(&handle, 100, 2);
        for round in 0..1000_u32 {
            log.write(format!("{round:09}\n").as_bytes(), false);
        }
        let files = file_sizes(dir.path());
        assert_eq!(
            files,
            [("stdout", 100), ("stdout.1", 100), ("stdout.2", 100)].map(|(n, s)| (n.into(), s))
        );
        let newest = fs::read_to_string(dir.path().join("stdout")).unwrap_or_default();
        assert!(newest.ends_with("000000999\n"));
    }

    #[test]
    fn file_restarts_empty_without_rotated_files() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut log = open_log(&handle, 100, 0);
        (0..55).for_each(|_| log.write(b"123456789\n", false));
        assert_eq!(file_sizes(dir.path()), [("stdout".into(), 50)]);
    }

    #[test]
    fn size_limit_holds_when_task_blocks_rotation() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut log = open_log(&handle, 100, 1);
        log.write(&[b'a'; 90], false);
        // A file cannot be renamed over a directory, so `stdout` is not rotated.
        fs::create_dir(dir.path().join("stdout.1")).unwrap_or_else(|error| panic!("{error}"));
        log.write(&[b'b'; 90], false);
        assert_eq!(
            fs::read(dir.path().join("stdout")).unwrap_or_default(),
            vec![b'b'; 90]
        );
    }

    #[test]
    fn full_disk_waits_for_reader_and_deletes_consumed_files() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let runtime_dir_fd = handle.as_raw_fd();
        let large = MIN_FREE_BYTES as usize;
        let mut log = open_log(&handle, MIN_FREE_BYTES, 4);
        for _ in 0..3 {
            log.write(&vec![b'x'; large], false);
        }
        let set_reader_position = |position: u64| {
            let line = format!("stdout {position} {} me\n", u64::MAX);
            fs::write(dir.path().join("readers"), line).unwrap_or_else(|it| panic!("{it}"));
        };
        let full_files = || {
            let files = file_sizes(dir.path());
            files
                .iter()
                .filter(|(_, size)| *size == MIN_FREE_BYTES)
                .count()
        };
        assert!(
            log.can_write_given_disk(true, 1, runtime_dir_fd),
            "must not block without readers"
        );
        set_reader_position(MIN_FREE_BYTES + 1);
        assert!(log.can_write_given_disk(false, 1, runtime_dir_fd));
        assert_eq!(full_files(), 3);
        assert!(!log.can_write_given_disk(true, 1, runtime_dir_fd));
        assert_eq!(full_files(), 2, "the consumed file must be deleted");
        set_reader_position(3 * MIN_FREE_BYTES);
        while full_files() > 0 {
            assert!(!log.can_write_given_disk(true, 1, runtime_dir_fd));
        }
        assert!(log.can_write_given_disk(false, 1, runtime_dir_fd));
        log.write(b"end", false);
        let position_file = fs::read_to_string(dir.path().join("stdout.position"));
        let content = position_file.unwrap_or_default();
        assert!(
            content.ends_with(&format!(" {}\n", 3 * MIN_FREE_BYTES)),
            "{content}"
        );
    }

    #[test]
    fn stalled_reader_blocks_task_for_one_minute_unless_it_is_owner() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let runtime_dir_fd = handle.as_raw_fd();
        let mut log = open_log(&handle, 100, 0);
        log.write(&[b'x'; 100], false);
        let register_reader = |name: &str| {
            let line = format!("stdout 0 {} {name}\n", u64::MAX);
            fs::write(dir.path().join("readers"), line).unwrap_or_else(|it| panic!("{it}"));
        };
        register_reader("me");
        for disk_full in [false, true] {
            assert!(!log.can_write_given_disk(disk_full, 1, runtime_dir_fd));
            // Simulate 61 seconds of waiting.
            log.wait_budget.update(sys::monotonic_ms() - 61_000);
            log.wait_budget.start_waiting();
            assert!(log.can_write_given_disk(disk_full, 1, runtime_dir_fd));
            log.wait_budget = WaitBudget::new();
        }
        register_reader("me owner");
        assert!(!log.can_write_given_disk(false, 1, runtime_dir_fd));
        log.wait_budget.update(sys::monotonic_ms() - 61_000);
        log.wait_budget.start_waiting();
        assert!(!log.can_write_given_disk(false, 1, runtime_dir_fd));
    }

    #[test]
    fn symlink_at_log_path_is_not_followed() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let target = dir.path().join("elsewhere");
        fs::write(&target, "precious").unwrap_or_else(|error| panic!("{error}"));
        std::os::unix::fs::symlink(&target, dir.path().join("stdout"))
            .unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        assert!(RotatingLog::open(handle.as_raw_fd(), c"stdout", 100, 1).is_err());
        assert_eq!(fs::read(&target).unwrap_or_default(), b"precious");
    }
}
