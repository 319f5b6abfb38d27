//! In which order the task wrote to its two streams: `output.order` has a line `<position in stdout> <position in stderr>`
//! for each time that something comes to stdout after something came to stderr. So between two lines all that came to
//! stdout came first.
//!
//! What comes to both between two looks at the pipes has no order that anybody could know. A task that writes to one
//! stream alone has no such file.

use crate::{
    logs::Log,
    index_file::{LINES, Marks},
};
use std::os::fd::RawFd;

/// What a task writes.
pub struct Output {
    /// The sandbox.
    folder: RawFd,
    /// `stdout` and `stderr`.
    logs: [Log; 2],
    order: Marks,
    /// Position in stderr of the last line.
    noted: u64,
}

impl Output {
    /// Of a task that begins.
    pub fn new(folder: RawFd, logs: [Log; 2]) -> Output {
        Output {
            folder,
            logs,
            // What was written lately is what people read.
            order: Marks::new(c"output.order", LINES / 4),
            noted: 0,
        }
    }

    /// [`Log::has_room`] of a stream, 0 being stdout.
    pub fn has_room(&mut self, stream: usize, length: usize, folder: RawFd) -> bool {
        self.logs[stream].has_room(length, folder)
    }

    /// [`Log::write`] to a stream.
    pub fn write(&mut self, stream: usize, bytes: &[u8], whole: bool) {
        let [stdout, stderr] = self.logs.each_ref().map(Log::position);
        if stream == 0 && stderr > self.noted {
            self.noted = stderr;
            // Before what it is about, since readers look here last. Without the line they see the two in another order.
            let _ = self.order.add(self.folder, stdout, stderr);
        }
        self.logs[stream].write(bytes, whole);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::fd::AsRawFd};

    #[test]
    fn the_newest_turns_are_all_there() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let handle = handle.as_raw_fd();
        let open =
            |name| Log::open(handle, name, 1 << 20, 1).unwrap_or_else(|error| panic!("{error}"));
        let mut output = Output::new(handle, [open(c"stdout"), open(c"stderr")]);
        output.write(0, b"first", false);
        output.write(0, b"\n", false);
        let path = folder.path().join("output.order");
        assert!(!path.exists());
        let turns = 10 * LINES as u64;
        for _ in 0..turns {
            output.write(1, b"e", false);
            output.write(0, b"ab", false);
            output.write(0, b"c", false);
        }
        let text = fs::read_to_string(path).unwrap_or_default();
        let numbers = |line: &str| line.split(' ').filter_map(|it| it.parse().ok()).collect();
        let lines: Vec<Vec<u64>> = text.lines().map(numbers).collect();
        assert!(lines.len() <= LINES && lines.is_sorted());
        assert!(lines.iter().all(|it| it[..] == [3 * it[1] + 3, it[1]]));
        let newest: Vec<u64> = lines.iter().rev().take(LINES / 4).map(|it| it[1]).collect();
        let expected: Vec<u64> = (0..LINES as u64 / 4).map(|it| turns - it).collect();
        assert_eq!(newest, expected);
    }
}
