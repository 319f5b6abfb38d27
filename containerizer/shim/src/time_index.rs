//! When the task wrote what: `stdout.times` has a line `<seconds since the epoch> <position>` for some of the
//! moments at which something came, so that a reader can begin at a time of day.
//!
//! It appears when output has gone on for a minute. A long life thins it out: half of the lines go when there
//! are too many, and new ones come half as often.

use crate::index_file::IndexFile;
use std::{
    ffi::{CStr, CString},
    os::fd::RawFd,
};

/// Until the first line. Whoever wants something of the first minute reads from the beginning.
const INITIAL_DELAY_SECS: u64 = 60;
/// Seconds between two lines, at first.
const INITIAL_INTERVAL_SECS: u64 = 10;

/// The lines of one stream.
pub struct TimeIndex {
    file: IndexFile,
    /// When the next line is due; 0 before anything was written.
    next_due: u64,
    interval_secs: u64,
}

impl TimeIndex {
    /// Of a stream that begins.
    pub fn new(stream: &CStr) -> TimeIndex {
        // Neither has a NUL.
        let name = CString::new([stream.to_bytes(), b".times"].concat()).unwrap_or_default();
        TimeIndex {
            file: IndexFile::new(&name, 0),
            next_due: 0,
            interval_secs: INITIAL_INTERVAL_SECS,
        }
    }

    /// Something is about to be written at `position`, at `now` in seconds since the epoch.
    pub fn record_write(&mut self, sandbox_fd: RawFd, now: u64, position: u64) {
        if self.next_due == 0 {
            self.next_due = now + INITIAL_DELAY_SECS;
        }
        if now < self.next_due {
            return;
        }
        self.next_due = now + self.interval_secs;
        // Without the line readers begin earlier than they asked for; it is tried again.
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
