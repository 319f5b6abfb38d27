//! Records the order in which the task wrote to stdout and stderr.
//!
//! `output.order` gets a line `<position in stdout> <position in stderr>` whenever a write to
//! stdout follows a write to stderr. Between two lines, all stdout output therefore precedes all
//! stderr output.
//!
//! The order of output that arrives on both pipes between two polls cannot be determined. A task
//! that writes to only one stream has no such file.

use crate::{
    index_file::{IndexFile, MAX_LINES},
    logs::RotatingLog,
};
use std::os::fd::RawFd;

/// A task's two log files and their interleaving index.
pub struct TaskOutput {
    /// The sandbox directory.
    sandbox_fd: RawFd,
    /// `stdout` and `stderr`.
    logs: [RotatingLog; 2],
    order_index: IndexFile,
    /// The stderr position in the last line of the index.
    indexed_stderr_position: u64,
}

impl TaskOutput {
    /// Creates the output of a new task.
    pub fn new(sandbox_fd: RawFd, logs: [RotatingLog; 2]) -> TaskOutput {
        TaskOutput {
            sandbox_fd,
            logs,
            // Recent output is read most, so its lines are never downsampled.
            order_index: IndexFile::new(c"output.order", MAX_LINES / 4),
            indexed_stderr_position: 0,
        }
    }

    /// Calls [`RotatingLog::can_write`] for a stream: 0 is stdout, 1 is stderr.
    pub fn can_write(&mut self, stream: usize, length: usize, runtime_dir_fd: RawFd) -> bool {
        self.logs[stream].can_write(length, runtime_dir_fd)
    }

    /// Calls [`RotatingLog::write`] for a stream and updates the index.
    pub fn write(&mut self, stream: usize, bytes: &[u8], skip_rotation: bool) {
        let [stdout, stderr] = self.logs.each_ref().map(RotatingLog::position);
        if stream == 0 && stderr > self.indexed_stderr_position {
            self.indexed_stderr_position = stderr;
            // Written before the output that it describes, because readers read the index last. If
            // the write fails, they only see the streams interleaved differently.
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
