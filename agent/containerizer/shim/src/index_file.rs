//! Size-limited index files in the sandbox, used by readers of the task's output. Each line holds
//! two numbers. When the file is full, every second one of the older lines is dropped.

use crate::sys;
use std::{
    ffi::{CStr, CString},
    fs::File,
    io,
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::FileExt,
    },
};

/// Maximum number of lines, about 100 KB.
pub const MAX_LINES: usize = 4096;

/// Maximum length of a line of two numbers, in bytes.
const MAX_LINE_LEN: usize = 48;

/// An index file, created when its first line is appended.
pub struct IndexFile {
    name: CString,
    temp_name: CString,
    file: Option<File>,
    line_count: usize,
    /// Number of newest lines that downsampling never drops.
    keep_newest: usize,
}

impl IndexFile {
    /// Creates an empty index for a new stream.
    pub fn new(name: &CStr, keep_newest: usize) -> IndexFile {
        // Cannot fail: neither part contains a NUL.
        let temp_name = CString::new([name.to_bytes(), b".tmp"].concat());
        IndexFile {
            name: name.to_owned(),
            temp_name: temp_name.unwrap_or_default(),
            file: None,
            line_count: 0,
            keep_newest,
        }
    }

    /// Appends a line of two numbers. Returns whether the file had to be downsampled first.
    pub fn append(&mut self, dir: RawFd, first: u64, second: u64) -> io::Result<bool> {
        let is_full = self.line_count >= MAX_LINES;
        if is_full {
            self.downsample(dir)?;
        }
        let file = match &self.file {
            Some(file) => file,
            None => {
                let file = replace_file(dir, &self.name)?;
                self.file.insert(file)
            }
        };
        sys::write(file.as_raw_fd(), format!("{first} {second}\n").as_bytes())?;
        self.line_count += 1;
        Ok(is_full)
    }

    /// Drops every second line, except among the newest `keep_newest` lines.
    fn downsample(&mut self, dir: RawFd) -> io::Result<()> {
        // Never reopen by name: a task that is root in its container could put a device node there,
        // and the shim is allowed to open any device.
        let old = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        // The task may have appended to the file, so read no more than the shim could have written.
        let mut buffer = vec![0; MAX_LINES * MAX_LINE_LEN];
        let mut length = 0;
        while let count @ 1.. = old.read_at(&mut buffer[length..], length as u64)? {
            length += count;
        }
        let lines: Vec<&[u8]> = buffer[..length]
            .split_inclusive(|it| *it == b'\n')
            .collect();
        let (older, newest) = lines.split_at(lines.len().saturating_sub(self.keep_newest));
        let mut retained: Vec<&[u8]> = older.iter().copied().step_by(2).collect();
        retained.extend(newest);
        let new = replace_file(dir, &self.temp_name)?;
        sys::write(new.as_raw_fd(), &retained.concat())?;
        let (from, to) = (self.temp_name.as_ptr(), self.name.as_ptr());
        // SAFETY: both names are NUL-terminated.
        sys::check_errno(unsafe { libc::renameat(dir, from, dir, to) })?;
        self.line_count = retained.len();
        self.file = Some(new);
        Ok(())
    }
}

/// Creates a new file, unlinking any existing one with that name.
fn replace_file(dir: RawFd, name: &CStr) -> io::Result<File> {
    // SAFETY: the name is NUL-terminated. Usually there is nothing to unlink.
    unsafe { libc::unlinkat(dir, name.as_ptr(), 0) };
    let flags = libc::O_RDWR | libc::O_APPEND | libc::O_CREAT | libc::O_EXCL | libc::O_NOFOLLOW;
    sys::openat(dir, name, flags, 0o644).map(File::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn replaced_index_file_is_not_read() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let handle = File::open(dir.path())?;
        let mut index = IndexFile::new(c"marks", 0);
        for number in 0..MAX_LINES as u64 {
            assert!(!index.append(handle.as_raw_fd(), number, 7)?);
        }
        let path = dir.path().join("marks");
        fs::remove_file(&path)?;
        fs::write(&path, "of others\n")?;
        assert!(index.append(handle.as_raw_fd(), MAX_LINES as u64, 7)?);
        let text = fs::read_to_string(&path)?;
        assert!(text.starts_with("0 7\n2 7\n"), "{text}");
        assert!(text.ends_with(&format!("\n{MAX_LINES} 7\n")), "{text}");
        Ok(())
    }
}
