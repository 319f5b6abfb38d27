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
pub const LINES: usize = 4096;

/// Bytes of a line, with two numbers.
const LONGEST: usize = 48;

/// The lines of one file, which is made for the first of them.
pub struct Marks {
    name: CString,
    temporary: CString,
    file: Option<File>,
    lines: usize,
    /// Of so many newest lines none goes.
    whole: usize,
}

impl Marks {
    /// Of a stream that begins.
    pub fn new(name: &CStr, whole: usize) -> Marks {
        // Neither has a NUL.
        let temporary = CString::new([name.to_bytes(), b".tmp"].concat());
        Marks {
            name: name.to_owned(),
            temporary: temporary.unwrap_or_default(),
            file: None,
            lines: 0,
            whole,
        }
    }

    /// Adds a line of two numbers. The answer is whether others had to go for it.
    pub fn add(&mut self, folder: RawFd, one: u64, other: u64) -> io::Result<bool> {
        let is_full = self.lines >= LINES;
        if is_full {
            self.thin_out(folder)?;
        }
        let file = match &self.file {
            Some(file) => file,
            None => {
                let file = new_file(folder, &self.name)?;
                self.file.insert(file)
            }
        };
        sys::write(file.as_raw_fd(), format!("{one} {other}\n").as_bytes())?;
        self.lines += 1;
        Ok(is_full)
    }

    /// Keeps every second line, and the newest.
    fn thin_out(&mut self, folder: RawFd) -> io::Result<()> {
        // Never by its name: root in a container can put a device there, and we may open any.
        let old = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        // The task may have written to it: no more is read than we would have written.
        let mut text = vec![0; LINES * LONGEST];
        let mut length = 0;
        while let count @ 1.. = old.read_at(&mut text[length..], length as u64)? {
            length += count;
        }
        let lines: Vec<&[u8]> = text[..length].split_inclusive(|it| *it == b'\n').collect();
        let (older, newest) = lines.split_at(lines.len().saturating_sub(self.whole));
        let mut kept: Vec<&[u8]> = older.iter().copied().step_by(2).collect();
        kept.extend(newest);
        let new = new_file(folder, &self.temporary)?;
        sys::write(new.as_raw_fd(), &kept.concat())?;
        let (from, to) = (self.temporary.as_ptr(), self.name.as_ptr());
        // SAFETY: both names end in NUL.
        sys::check(unsafe { libc::renameat(folder, from, folder, to) })?;
        self.lines = kept.len();
        self.file = Some(new);
        Ok(())
    }
}

/// A file of ours in the place of whatever has that name.
fn new_file(folder: RawFd, name: &CStr) -> io::Result<File> {
    // SAFETY: the name ends in NUL. Mostly there is nothing.
    unsafe { libc::unlinkat(folder, name.as_ptr(), 0) };
    let flags = libc::O_RDWR | libc::O_APPEND | libc::O_CREAT | libc::O_EXCL | libc::O_NOFOLLOW;
    sys::openat(folder, name, flags, 0o644).map(File::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn what_has_taken_the_place_of_the_file_is_not_read() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let handle = File::open(folder.path())?;
        let mut marks = Marks::new(c"marks", 0);
        for number in 0..LINES as u64 {
            assert!(!marks.add(handle.as_raw_fd(), number, 7)?);
        }
        let path = folder.path().join("marks");
        fs::remove_file(&path)?;
        fs::write(&path, "of others\n")?;
        assert!(marks.add(handle.as_raw_fd(), LINES as u64, 7)?);
        let text = fs::read_to_string(&path)?;
        assert!(text.starts_with("0 7\n2 7\n"), "{text}");
        assert!(text.ends_with(&format!("\n{LINES} 7\n")), "{text}");
        Ok(())
    }
}
