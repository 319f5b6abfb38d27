//! A file of the sandbox with a line for each of many moments, for who reads the task's output. It is bounded: when
//! there are too many lines, half of the older ones go.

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

/// Lines at most: some 100 KB.
pub const MAX_LINES: usize = 4096;

/// Bytes of a line, with two numbers.
const MAX_LINE_LEN: usize = 48;

/// The lines of one file, which is made for the first of them.
pub struct IndexFile {
    name: CString,
    temp_name: CString,
    file: Option<File>,
    line_count: usize,
    /// Of so many newest lines none goes.
    keep_newest: usize,
}

impl IndexFile {
    /// Of a stream that begins.
    pub fn new(name: &CStr, keep_newest: usize) -> IndexFile {
        // Neither has a NUL.
        let temp_name = CString::new([name.to_bytes(), b".tmp"].concat());
        IndexFile {
            name: name.to_owned(),
            temp_name: temp_name.unwrap_or_default(),
            file: None,
            line_count: 0,
            keep_newest,
        }
    }

    /// Adds a line of two numbers. The answer is whether others had to go for it.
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

    /// Keeps every second line, and the newest.
    fn downsample(&mut self, dir: RawFd) -> io::Result<()> {
        // Never by its name: root in a container can put a device there, and we may open any.
        let old = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        // The task may have written to it: no more is read than we would have written.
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
        // SAFETY: both names end in NUL.
        sys::check_errno(unsafe { libc::renameat(dir, from, dir, to) })?;
        self.line_count = retained.len();
        self.file = Some(new);
        Ok(())
    }
}

/// A file of ours in the place of whatever has that name.
fn replace_file(dir: RawFd, name: &CStr) -> io::Result<File> {
    // SAFETY: the name ends in NUL. Mostly there is nothing.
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
