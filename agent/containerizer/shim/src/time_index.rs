//! Timestamp index of the task's output, which lets a reader seek to a point in time.
//! `stdout.times` has a line `<seconds since the epoch> <position>` for a sample of the writes.
//!
//! The file is created once output has continued for a minute. Whenever it is full, half of its
//! lines are dropped and the sampling interval doubles.

use crate::index_file::IndexFile;
use std::{
    ffi::{CStr, CString},
    os::fd::RawFd,
};

/// Delay before the first line. Readers that want output from the first minute start at the
/// beginning.
const INITIAL_DELAY_SECS: u64 = 60;
/// Initial interval between two lines.
const INITIAL_INTERVAL_SECS: u64 = 10;

/// The timestamp index of one stream.
pub struct TimeIndex {
    file: IndexFile,
    /// When the next line is due; 0 before the first write.
    next_due: u64,
    interval_secs: u64,
}

impl TimeIndex {
    /// Creates an empty index for a new stream.
    pub fn new(stream: &CStr) -> TimeIndex {
        // Cannot fail: neither part contains a NUL.
        let name = CString::new([stream.to_bytes(), b".times"].concat()).unwrap_or_default();
        TimeIndex {
            file: IndexFile::new(&name, 0),
            next_due: 0,
            interval_secs: INITIAL_INTERVAL_SECS,
        }
    }

    /// Records an upcoming write at `position` if a line is due. `now` is in seconds since the
    /// epoch.
    pub fn record_write(&mut self, sandbox_fd: RawFd, now: u64, position: u64) {
        if self.next_due == 0 {
            self.next_due = now + INITIAL_DELAY_SECS;
        }
        if now < self.next_due {
            return;
        }
        self.next_due = now + self.interval_secs;
        // If this fails, readers just start earlier than requested. The next interval tries again.
        if let Ok(true) = self.file.append(sandbox_fd, now, position) {
            self.interval_secs *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index_file::MAX_LINES;
    use std::{
        fs,
        os::fd::{AsFd, AsRawFd},
    };

    #[test]
    fn index_size_is_bounded_for_long_running_task() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let handle = handle.as_fd().as_raw_fd();
        let path = dir.path().join("stdout.times");
        let mut index = TimeIndex::new(c"stdout");
        for second in 1..=59 {
            index.record_write(handle, 1000 + second, second);
        }
        assert!(!path.exists());
        let end = 20 * MAX_LINES as u64 * INITIAL_INTERVAL_SECS;
        for second in 60..end {
            index.record_write(handle, 1000 + second, second);
        }
        let text = fs::read_to_string(&path).unwrap_or_default();
        let lines: Vec<(u64, u64)> = text
            .lines()
            .filter_map(|it| it.split_once(' '))
            .filter_map(|(time, position)| Some((time.parse().ok()?, position.parse().ok()?)))
            .collect();
        assert!(lines.len() <= MAX_LINES && lines.len() > MAX_LINES / 4);
        assert!(
            lines
                .iter()
                .all(|(time, position)| *time == 1000 + position)
        );
        assert!(lines.is_sorted());
        assert!(
            lines
                .last()
                .is_some_and(|(_, it)| end - it <= index.interval_secs)
        );
    }
}
