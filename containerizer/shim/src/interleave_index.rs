//! In which order the task wrote to its two streams: `output.order` has a line `<position in stdout> <position in stderr>`
//! for each time that something comes to stdout after something came to stderr. So between two lines all that came to
//! stdout came first.
//!
//! What comes to both between two looks at the pipes has no order that anybody could know. A task that writes to one
//! stream alone has no such file.

use crate::{
    index_file::{IndexFile, MAX_LINES},
    logs::RotatingLog,
};
use std::os::fd::RawFd;

/// What a task writes.
pub struct TaskOutput {
    /// The sandbox.
    sandbox_fd: RawFd,
    /// `stdout` and `stderr`.
    logs: [RotatingLog; 2],
    order_index: IndexFile,
    /// Position in stderr of the last line.
    indexed_stderr_position: u64,
}

impl TaskOutput {
    /// Of a task that begins.
    pub fn new(sandbox_fd: RawFd, logs: [RotatingLog; 2]) -> TaskOutput {
        TaskOutput {
            sandbox_fd,
            logs,
            // What was written lately is what people read.
            order_index: IndexFile::new(c"output.order", MAX_LINES / 4),
            indexed_stderr_position: 0,
        }
    }

    /// [`Log::has_room`] of a stream, 0 being stdout.
    pub fn can_write(&mut self, stream: usize, length: usize, runtime_dir_fd: RawFd) -> bool {
        self.logs[stream].can_write(length, runtime_dir_fd)
    }

    /// [`Log::write`] to a stream.
    pub fn write(&mut self, stream: usize, bytes: &[u8], skip_rotation: bool) {
        let [stdout, stderr] = self.logs.each_ref().map(RotatingLog::position);
        if stream == 0 && stderr > self.indexed_stderr_position {
            self.indexed_stderr_position = stderr;
            // Before what it is about, since readers look here last. Without the line they see the two in another order.
            let _ = self.order_index.append(self.sandbox_fd, stdout, stderr);
        }
        self.logs[stream].write(bytes, skip_rotation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::fd::AsRawFd};

    #[test]
    fn newest_stream_switches_are_all_indexed() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let handle = handle.as_raw_fd();
        let open = |name| {
            RotatingLog::open(handle, name, 1 << 20, 1).unwrap_or_else(|error| panic!("{error}"))
        };
        let mut output = TaskOutput::new(handle, [open(c"stdout"), open(c"stderr")]);
        output.write(0, b"first", false);
        output.write(0, b"\n", false);
        let path = dir.path().join("output.order");
        assert!(!path.exists());
        let switches = 10 * MAX_LINES as u64;
        for _ in 0..switches {
            output.write(1, b"e", false);
            output.write(0, b"ab", false);
            output.write(0, b"c", false);
        }
        let text = fs::read_to_string(path).unwrap_or_default();
        let numbers = |line: &str| line.split(' ').filter_map(|it| it.parse().ok()).collect();
        let lines: Vec<Vec<u64>> = text.lines().map(numbers).collect();
        assert!(lines.len() <= MAX_LINES && lines.is_sorted());
        assert!(lines.iter().all(|it| it[..] == [3 * it[1] + 3, it[1]]));
        let newest: Vec<u64> = lines
            .iter()
            .rev()
            .take(MAX_LINES / 4)
            .map(|it| it[1])
            .collect();
        let expected: Vec<u64> = (0..MAX_LINES as u64 / 4).map(|it| switches - it).collect();
        assert_eq!(newest, expected);
    }
}
