//! Reads a task's rotated log files by absolute position: byte 0 is the first byte that the task
//! wrote, regardless of rotation.
//!
//! The writer (a shim) keeps `stdout`, `stdout.1` and so on, newest first, and records in
//! `stdout.position` where the newest file begins (`<inode> <position>`). Each older file ends
//! where the next one begins. A reader opens the files newest first, the direction in which
//! rotation renames them. It may therefore see a file twice but never misses one, and can still
//! read a file that is deleted after it was opened.
//!
//! `stdout.times` is a sparse time index, with lines of `<seconds since the epoch> <position>` in
//! ascending order.
//!
//! Shims of older releases do not write `stdout.position`. For their tasks, the first reader counts
//! from the oldest existing file and writes the record itself, marked with a third field. Later
//! readers continue from that record.

use crate::chunk;
use std::{
    fs::File,
    io::{self, Read, Write},
    os::unix::fs::{FileExt, MetadataExt},
    path::Path,
};
use tepui_safe_fs::SafeDir;

/// Attempts to open a set of files that matches the position record. A rotation takes microseconds.
const MAX_OPEN_ATTEMPTS: usize = 5;

/// Maximum number of files opened per stream. Rotation keeps fewer, but the task can create more.
const MAX_SEGMENTS: u32 = 64;

/// Maximum number of bytes read from `stdout.times`. The writer keeps less, but the task can
/// enlarge the file.
const MAX_TIME_INDEX_BYTES: usize = 256 << 10;

/// One of a task's two output streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutputStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl OutputStream {
    /// Returns the name of the stream's log file.
    pub fn name(self) -> &'static str {
        match self {
            OutputStream::Stdout => "stdout",
            OutputStream::Stderr => "stderr",
        }
    }
}

/// The open log files of one stream.
#[derive(Debug)]
pub struct StreamFiles {
    /// Newest first, never empty.
    segments: Vec<LogSegment>,
}

#[derive(Debug)]
struct LogSegment {
    file: File,
    inode: u64,
    begin: u64,
    size: u64,
    /// Modification time, in seconds since the epoch.
    modified: i64,
}

/// Largest accepted position: more than any task writes, and small enough that adding file sizes
/// cannot overflow.
const MAX_POSITION: u64 = 1 << 62;

/// File sizes are capped at this value. The task can create sparse files of any length, and the sum
/// of [`MAX_SEGMENTS`] sizes must not overflow.
const MAX_SEGMENT_BYTES: u64 = 1 << 50;

/// Contents of `stdout.position`.
#[derive(Clone, Copy)]
struct PositionRecord {
    inode: u64,
    begin: u64,
    /// A reader wrote the record, because the shim does not.
    written_by_reader: bool,
}

impl StreamFiles {
    /// Opens the log files of a stream, or returns `None` if there are none. Blocks on disk I/O.
    pub fn open(sandbox: &Path, name: &str) -> Option<StreamFiles> {
        StreamFiles::open_in(&chunk::open_results_dir(sandbox).ok()?, name)
    }

    /// Like [`StreamFiles::open`], for a sandbox that is already open.
    pub(crate) fn open_in(sandbox: &SafeDir, name: &str) -> Option<StreamFiles> {
        let mut opened = None;
        for _ in 0..MAX_OPEN_ATTEMPTS {
            let segments = open_segments(sandbox, name);
            // Read the record after opening the files: if it names none of them, it belongs to a
            // later rotation.
            let record = PositionRecord::read(sandbox, name);
            let is_consistent =
                record.is_none_or(|it| segments.iter().any(|segment| segment.inode == it.inode));
            opened = Some((segments, record));
            if is_consistent {
                break;
            }
        }
        let (segments, record) = opened.filter(|(segments, _)| !segments.is_empty())?;
        let mut files = StreamFiles { segments };
        files.assign_positions(record);
        let newest = &files.segments[0];
        // A writer that maintains the record writes it at its first rotation.
        let needs_record = match record {
            None => files.segments.len() > 2,
            Some(it) => it.written_by_reader && it.inode != newest.inode,
        };
        if needs_record {
            let text = format!("{} {} reader\n", newest.inode, newest.begin);
            // If this fails, the next reader recomputes the positions.
            let _ = write_position_file(sandbox, name, &text);
        }
        Some(files)
    }

    /// Computes the start position of each segment.
    fn assign_positions(&mut self, record: Option<PositionRecord>) {
        let recorded = record.and_then(|record| {
            let index = self
                .segments
                .iter()
                .position(|it| it.inode == record.inode)?;
            Some((index, record.begin))
        });
        // If the recorded file is gone, the recorded position is only a lower bound for the start
        // of the oldest segment.
        let (index, begin) =
            recorded.unwrap_or((self.segments.len() - 1, record.map_or(0, |it| it.begin)));
        self.segments[index].begin = begin;
        for i in (0..index).rev() {
            self.segments[i].begin = self.segments[i + 1].begin + self.segments[i + 1].size;
        }
        for i in index + 1..self.segments.len() {
            self.segments[i].begin = self.segments[i - 1]
                .begin
                .saturating_sub(self.segments[i].size);
        }
    }

    /// Returns the position of the oldest retained byte.
    pub fn begin(&self) -> u64 {
        self.segments.last().map_or(0, |it| it.begin)
    }

    /// Returns the position just past the newest byte.
    pub fn end(&self) -> u64 {
        self.segments.first().map_or(0, |it| it.begin + it.size)
    }

    /// Returns the time of the last write, in seconds since the epoch.
    pub fn modified(&self) -> i64 {
        self.segments.first().map_or(0, |it| it.modified)
    }

    /// Returns the approximate position of the output at `time`, in seconds since the epoch. Output
    /// written at or after `time` begins at that position or shortly after it. `sandbox` and `name`
    /// must be the values that the files were opened with.
    pub fn position_at(&self, sandbox: &Path, name: &str, time: i64) -> u64 {
        if self.modified() < time {
            return self.end();
        }
        // A file last modified before `time` holds only older output.
        let since = self.segments.iter().rev().find(|it| it.modified >= time);
        let since = since.map_or(self.end(), |it| it.begin);
        let indexed = read_time_index(sandbox, name).unwrap_or_default();
        let indexed = indexed.lines().filter_map(|line| {
            let (timestamp, position) = line.split_once(' ')?;
            Some((
                timestamp.parse::<i64>().ok()?,
                position.parse::<u64>().ok()?,
            ))
        });
        let indexed = indexed
            .take_while(|(timestamp, _)| *timestamp <= time)
            .last();
        let indexed = indexed.map_or(0, |(_, position)| position);
        indexed.max(since).min(self.end())
    }

    /// Reads up to `length` bytes from `position`. The result is empty if nothing has been written
    /// there yet.
    ///
    /// # Errors
    /// A log file cannot be read.
    pub fn read(&self, position: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut data = Vec::new();
        for segment in self.segments.iter().rev() {
            let next_position = position + data.len() as u64;
            let Some(offset) = next_position
                .checked_sub(segment.begin)
                .filter(|it| *it < segment.size)
            else {
                continue;
            };
            let read_len = (segment.size - offset).min((length - data.len()) as u64) as usize;
            let start = data.len();
            data.resize(start + read_len, 0);
            let mut filled = start;
            while filled < start + read_len {
                let offset = offset + (filled - start) as u64;
                match segment.file.read_at(&mut data[filled..], offset)? {
                    // The task has truncated its log file.
                    0 => {
                        data.truncate(filled);
                        return Ok(data);
                    }
                    count => filled += count,
                }
            }
            if data.len() == length {
                break;
            }
        }
        Ok(data)
    }
}

impl PositionRecord {
    fn read(sandbox: &SafeDir, name: &str) -> Option<PositionRecord> {
        let file = sandbox.open_no_follow(Path::new(&format!("{name}.position")))?;
        // The task can write to this file, so its contents are untrusted.
        let mut buffer = [0; 64];
        let length = file.read_at(&mut buffer, 0).ok()?;
        let mut fields = std::str::from_utf8(&buffer[..length])
            .ok()?
            .split_whitespace();
        Some(PositionRecord {
            inode: fields.next()?.parse().ok()?,
            begin: fields
                .next()?
                .parse::<u64>()
                .ok()
                .filter(|it| *it <= MAX_POSITION)?,
            written_by_reader: fields.next().is_some(),
        })
    }
}

/// Reads `<name>.times`. Returns `None` if it is missing or not UTF-8.
fn read_time_index(sandbox: &Path, name: &str) -> Option<String> {
    let sandbox = chunk::open_results_dir(sandbox).ok()?;
    let file = sandbox.open_no_follow(Path::new(&format!("{name}.times")))?;
    let mut text = Vec::new();
    file.take(MAX_TIME_INDEX_BYTES as u64)
        .read_to_end(&mut text)
        .ok()?;
    String::from_utf8(text).ok()
}

/// Records the start position of the newest file, in the format that a shim uses.
///
/// # Errors
/// The record cannot be written. Readers then count from the previous record.
pub(crate) fn write_position(
    sandbox: &SafeDir,
    name: &str,
    inode: u64,
    begin: u64,
) -> io::Result<()> {
    write_position_file(sandbox, name, &format!("{inode} {begin}\n"))
}

fn write_position_file(sandbox: &SafeDir, name: &str, text: &str) -> io::Result<()> {
    let temporary = format!("{name}.position.tmp");
    // Replaces any existing entry of that name.
    let mut file = sandbox.create_file(Path::new(&temporary), 0o644)?;
    file.write_all(text.as_bytes())?;
    let name = format!("{name}.position");
    Ok(sandbox.rename(Path::new(&temporary), Path::new(&name))?)
}

/// Returns the name of a stream's log file; number 0 is the newest.
pub(crate) fn file_name(stream: &str, number: u32) -> String {
    match number {
        0 => stream.to_owned(),
        _ => format!("{stream}.{number}"),
    }
}

fn open_segments(sandbox: &SafeDir, name: &str) -> Vec<LogSegment> {
    let mut segments: Vec<LogSegment> = Vec::new();
    // During a rotation, one name can be missing briefly.
    let mut missing = 0;
    for number in 0..MAX_SEGMENTS {
        let file = sandbox.open_no_follow(Path::new(&file_name(name, number)));
        match file.and_then(|it| Some((it.metadata().ok()?, it))) {
            Some((metadata, file)) => {
                missing = 0;
                let inode = metadata.ino();
                if segments.iter().all(|it| it.inode != inode) {
                    segments.push(LogSegment {
                        file,
                        inode,
                        begin: 0,
                        size: metadata.len().min(MAX_SEGMENT_BYTES),
                        modified: metadata.mtime(),
                    });
                }
            }
            None if missing == 1 => break,
            None => missing += 1,
        }
    }
    segments
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, OpenOptions};

    fn rotate(dir: &Path, retained: u32) {
        let name = |number| match number {
            0 => dir.join("stdout"),
            _ => dir.join(format!("stdout.{number}")),
        };
        for number in (0..retained).rev() {
            let _ = fs::rename(name(number), name(number + 1));
        }
        fs::write(name(0), "").expect("write");
    }

    fn append(dir: &Path, text: &str) {
        let mut file = OpenOptions::new()
            .append(true)
            .open(dir.join("stdout"))
            .expect("open");
        file.write_all(text.as_bytes()).expect("write");
    }

    /// Reads everything from `position` in small chunks. Returns the actual start position and the
    /// data.
    fn read_from(dir: &Path, position: u64) -> (u64, String) {
        let files = StreamFiles::open(dir, "stdout").expect("files");
        let from = position.max(files.begin());
        let mut text = Vec::new();
        loop {
            let chunk = files.read(from + text.len() as u64, 7).expect("read");
            if chunk.is_empty() {
                assert_eq!(files.end(), from + text.len() as u64);
                return (from, String::from_utf8(text).expect("text"));
            }
            text.extend(chunk);
        }
    }

    #[test]
    fn positions_are_stable_across_rotation() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let dir = dir.path();
        rotate(dir, 2);
        append(dir, "0123456789");
        assert_eq!(read_from(dir, 4), (4, "456789".into()));
        let mut begin = 0;
        for round in 1..=4 {
            rotate(dir, 2);
            begin += 10;
            let inode = fs::metadata(dir.join("stdout")).expect("metadata").ino();
            // Until the new record is written, the previous one applies.
            assert_eq!(read_from(dir, begin - 1), (begin - 1, "9".into()));
            let sandbox = SafeDir::open(dir).expect("open");
            write_position(&sandbox, "stdout", inode, begin).expect("record");
            append(dir, "0123456789");
            let oldest = 10 * u64::saturating_sub(round, 2);
            assert_eq!(read_from(dir, 0).0, oldest);
            assert_eq!(
                read_from(dir, begin - 3),
                (begin - 3, "7890123456789".into())
            );
        }
    }

    #[test]
    fn rotation_is_followed_without_position_file() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let dir = dir.path();
        rotate(dir, 3);
        let mut written = 0;
        let mut read = String::new();
        for round in 0..9 {
            append(dir, &format!("line {round}\n"));
            written += 7;
            let (from, text) = read_from(dir, read.len() as u64);
            assert_eq!(from, read.len() as u64);
            read += &text;
            assert_eq!(read.len(), written);
            rotate(dir, 3);
        }
        assert!(read.ends_with("line 7\nline 8\n"), "{read}");
    }

    #[test]
    fn timestamp_maps_to_position() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let dir = dir.path();
        rotate(dir, 2);
        append(dir, "0123456789");
        rotate(dir, 2);
        append(dir, "0123456789");
        let set_mtime = |name: &str, seconds: u64| {
            let file = File::options().append(true).open(dir.join(name));
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            file.and_then(|it| it.set_modified(time))
                .expect("set mtime");
        };
        set_mtime("stdout.1", 1000);
        set_mtime("stdout", 2000);
        let position = |time| {
            let files = StreamFiles::open(dir, "stdout").expect("files");
            files.position_at(dir, "stdout", time)
        };
        // Without a time index, only the modification times are used.
        assert_eq!(
            [500, 1000, 1001, 2000, 2001].map(position),
            [0, 0, 10, 10, 20]
        );
        fs::write(dir.join("stdout.times"), "900 4\n1500 12\nrubbish\n1900 18").expect("write");
        assert_eq!(
            [500, 900, 1001, 1600, 1950].map(position),
            [0, 4, 10, 12, 18]
        );
        fs::write(dir.join("stdout.times"), "1 99999").expect("write");
        assert_eq!(position(1950), 20);
    }

    #[test]
    fn huge_sparse_files_do_not_overflow_positions() {
        // Few file systems support files of this length; tmpfs does.
        let dir = tempfile::tempdir_in("/dev/shm").expect("create temp dir");
        let dir = dir.path();
        for name in ["stdout", "stdout.1", "stdout.2"] {
            let file = File::create(dir.join(name)).expect("create file");
            file.set_len(i64::MAX as u64).expect("set length");
        }
        let newest = fs::metadata(dir.join("stdout")).expect("metadata");
        for record in [None, Some(format!("{} {MAX_POSITION}", newest.ino()))] {
            if let Some(text) = record {
                fs::write(dir.join("stdout.position"), text).expect("write");
            }
            let files = StreamFiles::open(dir, "stdout").expect("files");
            assert!(files.begin() < files.end());
            assert!(files.read(files.end(), 10).expect("nothing").is_empty());
        }
    }

    #[test]
    fn missing_file_and_symlink_are_not_read() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let dir = dir.path();
        assert!(StreamFiles::open(dir, "stdout").is_none());
        let other = dir.join("other");
        fs::write(&other, "text").expect("write");
        std::os::unix::fs::symlink(other, dir.join("stdout")).expect("link");
        assert!(StreamFiles::open(dir, "stdout").is_none());
    }
}
