//! When the task wrote what: `stdout.times` has a line `<seconds since the epoch> <position>` for some of the
//! moments at which something came, so that a reader can begin at a time of day.
//!
//! It appears when output has gone on for a minute. A long life thins it out: half of the lines go when there
//! are too many, and new ones come half as often.

use crate::index_file::Marks;
use std::{
    ffi::{CStr, CString},
    os::fd::RawFd,
};

/// Until the first line. Whoever wants something of the first minute reads from the beginning.
const FIRST: u64 = 60;
/// Seconds between two lines, at first.
const APART: u64 = 10;

/// The lines of one stream.
pub struct Times {
    marks: Marks,
    /// When the next line is due; 0 before anything was written.
    due: u64,
    apart: u64,
}

impl Times {
    /// Of a stream that begins.
    pub fn new(stream: &CStr) -> Times {
        // Neither has a NUL.
        let name = CString::new([stream.to_bytes(), b".times"].concat()).unwrap_or_default();
        Times {
            marks: Marks::new(&name, 0),
            due: 0,
            apart: APART,
        }
    }

    /// Something is about to be written at `position`, at `now` in seconds since the epoch.
    pub fn mark(&mut self, folder: RawFd, now: u64, position: u64) {
        if self.due == 0 {
            self.due = now + FIRST;
        }
        if now < self.due {
            return;
        }
        self.due = now + self.apart;
        // Without the line readers begin earlier than they asked for; it is tried again.
        if let Ok(true) = self.marks.add(folder, now, position) {
            self.apart *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index_file::LINES;
    use std::{
        fs,
        os::fd::{AsFd, AsRawFd},
    };

    #[test]
    fn a_long_life_has_a_bounded_number_of_lines() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let handle = handle.as_fd().as_raw_fd();
        let path = folder.path().join("stdout.times");
        let mut times = Times::new(c"stdout");
        for second in 1..=59 {
            times.mark(handle, 1000 + second, second);
        }
        assert!(!path.exists());
        let end = 20 * LINES as u64 * APART;
        for second in 60..end {
            times.mark(handle, 1000 + second, second);
        }
        let text = fs::read_to_string(&path).unwrap_or_default();
        let lines: Vec<(u64, u64)> = text
            .lines()
            .filter_map(|it| it.split_once(' '))
            .filter_map(|(time, position)| Some((time.parse().ok()?, position.parse().ok()?)))
            .collect();
        assert!(lines.len() <= LINES && lines.len() > LINES / 4);
        assert!(
            lines
                .iter()
                .all(|(time, position)| *time == 1000 + position)
        );
        assert!(lines.is_sorted());
        assert!(lines.last().is_some_and(|(_, it)| end - it <= times.apart));
    }
}
