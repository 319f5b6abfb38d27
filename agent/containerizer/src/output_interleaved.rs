//! Reads a task's stdout and stderr interleaved in write order. A single stream can be read through
//! the same interface.
//!
//! The writer (a shim) alternates between the two streams. Whenever it writes to stdout after
//! writing to stderr, it appends a *switch point* to `output.order`: the positions of both streams,
//! as `<stdout> <stderr>`. Between two switch points, all stdout therefore precedes all stderr.
//! Older switch points are thinned out, so old output is only approximately ordered.
//!
//! A reader's cursor is an [`OutputCursor`], which holds a position for each stream. Incremental
//! reads therefore never lose or duplicate data, however the switch points change in between.
//! Output copied from the Docker engine's log after the relay was disconnected has no switch
//! points.

use crate::{
    chunk,
    output::{OutputStream, StreamFiles},
};
use std::{
    io::{self, Read},
    path::Path,
};

/// Maximum number of bytes read from `output.order`. The writer keeps less, but the task can
/// enlarge the file.
const MAX_ORDER_FILE_BYTES: u64 = 256 << 10;

/// How far to scan for a line boundary, so that the other stream is not inserted in the middle of a
/// line.
const MAX_LINE_SCAN_BYTES: usize = 4 << 10;

/// Byte positions in stdout and stderr, in that order.
pub type OutputCursor = [u64; 2];

/// Both output streams.
pub const STREAMS: [OutputStream; 2] = [OutputStream::Stdout, OutputStream::Stderr];

/// Consecutive output of one stream.
#[derive(Debug, PartialEq, Eq)]
pub struct OutputChunk {
    /// The stream that the data was written to.
    pub stream: OutputStream,
    /// The output bytes.
    pub data: Vec<u8>,
}

/// The open log files of both streams, and the order in which they were written.
#[derive(Debug)]
pub struct InterleavedOutput {
    files: [Option<StreamFiles>; 2],
    begin: OutputCursor,
    end: OutputCursor,
    /// In ascending order.
    switch_points: Vec<OutputCursor>,
}

impl InterleavedOutput {
    /// Opens the existing files of `streams`. A stream that is not listed is treated as empty.
    /// Blocks on disk I/O.
    pub fn open(sandbox: &Path, streams: &[OutputStream]) -> InterleavedOutput {
        let open = |stream: OutputStream| {
            let is_wanted = streams.contains(&stream);
            is_wanted
                .then(|| StreamFiles::open(sandbox, stream.name()))
                .flatten()
        };
        // The order matters: stderr, stdout, then the switch points. If stderr output that precedes
        // the visible stdout is missing, a switch point reveals it and stderr is reopened below.
        let stderr = open(OutputStream::Stderr);
        let stdout = open(OutputStream::Stdout);
        let mut switch_points = match streams.len() {
            0 | 1 => Vec::new(),
            _ => read_switch_points(sandbox),
        };
        let end_of = |it: &Option<StreamFiles>| it.as_ref().map_or(0, StreamFiles::end);
        let mut end = [end_of(&stdout), end_of(&stderr)];
        switch_points.retain(|it| it[0] < end[0]);
        let mut files = [stdout, stderr];
        if let Some(last) = switch_points.last().filter(|it| it[1] > end[1]) {
            files[1] = open(OutputStream::Stderr);
            end[1] = end_of(&files[1]).min(last[1]);
        }
        let begin = files
            .each_ref()
            .map(|it| it.as_ref().map_or(0, StreamFiles::begin));
        InterleavedOutput {
            files,
            begin,
            end,
            switch_points,
        }
    }

    /// Returns the cursor just past the end of the output.
    pub fn end(&self) -> OutputCursor {
        self.end
    }

    /// Returns `cursor`, advanced past any output that rotation has deleted.
    pub fn skip_rotated(&self, cursor: OutputCursor) -> OutputCursor {
        [0, 1].map(|it| cursor[it].max(self.begin[it]))
    }

    /// Reads about `length` bytes of the output between two cursors, in write order.
    ///
    /// # Errors
    /// A log file cannot be read.
    pub fn read(
        &self,
        from: OutputCursor,
        until: OutputCursor,
        length: usize,
    ) -> io::Result<Vec<OutputChunk>> {
        let mut cursor = self.skip_rotated(from);
        let mut remaining = length;
        let mut chunks: Vec<OutputChunk> = Vec::new();
        for switch_point in self.switch_points.iter().chain([&self.end]) {
            for stream in STREAMS {
                let index = stream as usize;
                let last = until[index].min(self.end[index]);
                let read_len = switch_point[index].min(last).saturating_sub(cursor[index]);
                let read_len = remaining.min(usize::try_from(read_len).unwrap_or(remaining));
                if read_len == 0 {
                    continue;
                }
                let mut data = self.read_stream(stream, cursor[index], read_len)?;
                // Finish an incomplete line before switching to the other stream.
                if data.len() == read_len && !data.ends_with(b"\n") {
                    let next = cursor[index] + read_len as u64;
                    let more = MAX_LINE_SCAN_BYTES
                        .min(usize::try_from(last - next).unwrap_or(MAX_LINE_SCAN_BYTES));
                    let more = self.read_stream(stream, next, more)?;
                    if let Some(end) = more.iter().position(|it| *it == b'\n') {
                        data.extend_from_slice(&more[..=end]);
                    }
                }
                cursor[index] += data.len() as u64;
                remaining = remaining.saturating_sub(data.len());
                match chunks.last_mut().filter(|it| it.stream == stream) {
                    Some(chunk) => chunk.data.append(&mut data),
                    None if data.is_empty() => {}
                    None => chunks.push(OutputChunk { stream, data }),
                }
            }
            if remaining == 0 {
                break;
            }
        }
        Ok(chunks)
    }

    /// Returns the cursor about `length` bytes before `cursor`, aligned to line starts.
    ///
    /// # Errors
    /// A log file cannot be read.
    pub fn seek_back(&self, cursor: OutputCursor, length: u64) -> io::Result<OutputCursor> {
        let mut at = self.skip_rotated([0, 1].map(|it| cursor[it].min(self.end[it])));
        let mut remaining = length;
        for switch_point in self.switch_points.iter().rev().chain([&self.begin]) {
            // Between two switch points, stderr was written last.
            for index in [1, 0] {
                let step = at[index].saturating_sub(switch_point[index].max(self.begin[index]));
                let step = step.min(remaining);
                at[index] -= step;
                remaining -= step;
            }
        }
        for stream in STREAMS {
            let index = stream as usize;
            let from = at[index]
                .saturating_sub(MAX_LINE_SCAN_BYTES as u64)
                .max(self.begin[index]);
            let length =
                usize::try_from(at[index].saturating_sub(from)).unwrap_or(MAX_LINE_SCAN_BYTES);
            let line = self.read_stream(stream, from, length)?;
            if let Some(end) = line.iter().rposition(|it| *it == b'\n') {
                at[index] = from + end as u64 + 1;
            } else if from == self.begin[index] {
                at[index] = from;
            }
        }
        Ok(at)
    }

    /// Returns the positions of both streams at the time when `stream` was at `position`.
    pub fn cursor_at(&self, stream: OutputStream, position: u64) -> OutputCursor {
        let index = stream as usize;
        let next = self
            .switch_points
            .partition_point(|it| it[index] <= position);
        // Between two switch points, stdout was written first.
        let other = match stream {
            OutputStream::Stdout => next
                .checked_sub(1)
                .map_or(0, |it| self.switch_points[it][1]),
            OutputStream::Stderr => self.switch_points.get(next).map_or(self.end[0], |it| it[0]),
        };
        match stream {
            OutputStream::Stdout => [position, other],
            OutputStream::Stderr => [other, position],
        }
    }

    fn read_stream(
        &self,
        stream: OutputStream,
        position: u64,
        length: usize,
    ) -> io::Result<Vec<u8>> {
        match &self.files[stream as usize] {
            Some(files) if length > 0 => files.read(position, length),
            _ => Ok(Vec::new()),
        }
    }
}

/// Returns the last lines of both streams, at most `length` bytes in total. Blocks on disk I/O.
///
/// # Errors
/// A log file cannot be read.
pub(crate) fn tail(sandbox: &Path, length: usize) -> io::Result<Vec<u8>> {
    let output = InterleavedOutput::open(sandbox, &STREAMS);
    let from = output.seek_back(output.end(), length as u64)?;
    let chunks = output.read(from, output.end(), usize::MAX)?;
    let mut lines: Vec<u8> = chunks.into_iter().flat_map(|it| it.data).collect();
    if let Some(surplus) = lines.len().checked_sub(length).filter(|it| *it > 0) {
        // Keep whole lines. If the last line alone exceeds `length`, keep its end.
        let end = lines[surplus - 1..].iter().position(|it| *it == b'\n');
        let begin = end.map(|it| surplus + it).filter(|it| *it < lines.len());
        lines.drain(..begin.unwrap_or(surplus));
    }
    Ok(lines)
}

/// Reads the switch points from `output.order`, skipping malformed and out-of-order lines.
fn read_switch_points(sandbox: &Path) -> Vec<OutputCursor> {
    let read = || {
        let sandbox = chunk::open_results_dir(sandbox).ok()?;
        let file = sandbox.open_no_follow(Path::new("output.order"))?;
        let mut text = Vec::new();
        file.take(MAX_ORDER_FILE_BYTES)
            .read_to_end(&mut text)
            .ok()?;
        String::from_utf8(text).ok()
    };
    let text = read().unwrap_or_default();
    // In an unterminated line, the last number may be truncated.
    let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    let mut previous = [0, 0];
    let points = lines.filter_map(|line| {
        let (stdout, stderr) = line.trim_end().split_once(' ')?;
        let cursor = [stdout.parse().ok()?, stderr.parse().ok()?];
        let is_ascending = cursor[0] >= previous[0] && cursor[1] >= previous[1];
        is_ascending.then(|| {
            previous = cursor;
            cursor
        })
    });
    points.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs::{self, File, OpenOptions},
        io::Write,
    };

    /// Writes output and switch points the way a shim does.
    struct TestWriter {
        files: [File; 3],
        cursor: OutputCursor,
        recorded_stderr: u64,
    }

    impl TestWriter {
        fn new(dir: &Path) -> TestWriter {
            let open = |name: &str| {
                let mut options = OpenOptions::new();
                let file = options.create(true).append(true).open(dir.join(name));
                file.expect("open")
            };
            TestWriter {
                files: ["stdout", "stderr", "output.order"].map(open),
                cursor: [0, 0],
                recorded_stderr: 0,
            }
        }

        fn write(&mut self, stream: OutputStream, text: &str) {
            let [_, _, order] = &mut self.files;
            if stream == OutputStream::Stdout && self.cursor[1] > self.recorded_stderr {
                self.recorded_stderr = self.cursor[1];
                let switch_point = format!("{} {}\n", self.cursor[0], self.cursor[1]);
                order.write_all(switch_point.as_bytes()).expect("write");
            }
            self.files[stream as usize]
                .write_all(text.as_bytes())
                .expect("write");
            self.cursor[stream as usize] += text.len() as u64;
        }
    }

    /// Returns the chunks as strings, prefixed with `1` for stdout and `2` for stderr.
    fn read_chunks(
        output: &InterleavedOutput,
        from: OutputCursor,
        until: OutputCursor,
        length: usize,
    ) -> Vec<String> {
        let chunks = output.read(from, until, length).expect("read").into_iter();
        let chunks = chunks.map(|it| {
            let text = String::from_utf8(it.data).expect("text");
            format!("{}{text}", it.stream as usize + 1)
        });
        chunks.collect()
    }

    const END: OutputCursor = [u64::MAX; 2];

    #[test]
    fn streams_are_interleaved_in_order_without_splitting_lines() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let mut writer = TestWriter::new(dir.path());
        for (stream, text) in [
            (OutputStream::Stderr, "begin\n"),
            (OutputStream::Stdout, "one\ntw"),
            (OutputStream::Stderr, "oops\n"),
            (OutputStream::Stdout, "o\nthree\n"),
            (OutputStream::Stderr, "again\n"),
            (OutputStream::Stderr, "and again\n"),
            (OutputStream::Stdout, "no end"),
        ] {
            writer.write(stream, text);
        }
        let output = InterleavedOutput::open(dir.path(), &STREAMS);
        let all_chunks = [
            "2begin\n",
            "1one\ntwo\n",
            "2oops\n",
            "1three\n",
            "2again\nand again\n",
            "1no end",
        ];
        assert_eq!(read_chunks(&output, [0, 0], END, 1000), all_chunks);
        assert_eq!(read_chunks(&output, [8, 11], END, 1000), all_chunks[3..]);
        assert_eq!(output.end(), [20, 27]);
        // Seeking backwards gives the same order, aligned to lines.
        for (length, expected) in [
            (0, &all_chunks[6..]),
            (7, &["2and again\n", "1no end"]),
            (99, &all_chunks),
        ] {
            let from = output.seek_back(output.end(), length).expect("read");
            let until = output.end();
            let actual = read_chunks(&output, from, until, 1000);
            // The cursor moves back to the start of the unterminated last line.
            let expected = if length == 0 {
                &all_chunks[5..]
            } else {
                expected
            };
            assert_eq!(actual, expected, "{length}");
        }
        assert_eq!(output.seek_back([8, 11], 3).expect("read"), [4, 6]);
        assert_eq!(read_chunks(&output, [0, 6], [8, 6], 1000), all_chunks[1..2]);
        // A single stream.
        let stderr_only = InterleavedOutput::open(dir.path(), &[OutputStream::Stderr]);
        assert_eq!(stderr_only.end(), [0, 27]);
        assert_eq!(
            read_chunks(&stderr_only, [0, 0], END, 1000),
            ["2begin\noops\nagain\nand again\n"]
        );
        assert_eq!(stderr_only.cursor_at(OutputStream::Stderr, 12), [0, 12]);
        // A position in one stream determines the position in the other.
        assert_eq!(output.cursor_at(OutputStream::Stdout, 9), [9, 11]);
        assert_eq!(output.cursor_at(OutputStream::Stderr, 12), [14, 12]);
        assert_eq!(output.cursor_at(OutputStream::Stderr, 27), [20, 27]);
    }

    #[test]
    fn concurrent_reader_gets_every_line_once_and_in_order() {
        const LINES: usize = 3000;
        let dir = tempfile::tempdir().expect("create temp dir");
        let path = dir.path().to_owned();
        let writer = std::thread::spawn(move || {
            let mut writer = TestWriter::new(&path);
            for number in 0..LINES {
                let stream = STREAMS[usize::from(number % 7 == 0 || number % 2 == 0)];
                writer.write(stream, &format!("{number}\n"));
            }
        });
        let mut cursor = [0, 0];
        let mut next = 0;
        while next < LINES {
            let output = InterleavedOutput::open(dir.path(), &STREAMS);
            for chunk in output.read(cursor, output.end(), 100).expect("read") {
                cursor[chunk.stream as usize] += chunk.data.len() as u64;
                for line in String::from_utf8(chunk.data).expect("text").lines() {
                    assert_eq!(line.parse(), Ok(next));
                    next += 1;
                }
            }
        }
        writer.join().expect("join writer thread");
    }

    #[test]
    fn corrupt_order_file_is_tolerated() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let path = dir.path();
        let order = "2 9\n9 9\n1 1\nx\n99999 2\n7 99999999999\n18446744073709551615 18446744073709551615\n5";
        for (name, text) in [
            ("stdout", "a\nb\n"),
            ("stderr", "c\n"),
            ("output.order", order),
        ] {
            fs::write(path.join(name), text).expect("write");
        }
        let output = InterleavedOutput::open(path, &STREAMS);
        let all = ["1a\n", "2c\n", "1b\n"];
        assert_eq!(read_chunks(&output, [0, 0], END, 1000), all);
        assert_eq!(output.seek_back(output.end(), 1000).expect("read"), [0, 0]);
        assert_eq!(read_chunks(&output, END, END, 1000), [""; 0]);
        // Only stdout exists.
        fs::remove_file(path.join("stderr")).expect("remove");
        let output = InterleavedOutput::open(path, &STREAMS);
        assert_eq!(read_chunks(&output, [2, 0], END, 1000), ["1b\n"]);
    }
}
