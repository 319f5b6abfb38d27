//! On-disk storage of the event history: segment files with one JSON event per line. Events are
//! appended to the newest segment. The oldest segments are deleted when the size limit is exceeded
//! or all their events have expired.
//!
//! Writes are never fsynced, so the last few seconds may be lost in a power failure. Lines that
//! cannot be parsed are skipped.

use super::event::{HistoryEvent, LogPosition};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    ops::ControlFlow,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_safe_fs::ensure_private_dir;

/// File name suffix that follows the segment number.
const SEGMENT_SUFFIX: &str = ".jsonl";
/// Number of segments that the size limit is divided into. Retention deletes one whole segment at a
/// time.
const TARGET_SEGMENT_COUNT: u64 = 64;
/// Upper limit of the segment size threshold, because a segment is read into memory whole.
const MAX_SEGMENT_BYTES: u64 = 4 << 20;
/// Number of bytes at the start of a segment that are searched for its first event.
const MAX_FIRST_LINE_BYTES: u64 = 64 << 10;

/// Retention limits of the event history.
#[derive(Debug, Clone, Copy)]
pub struct RetentionLimits {
    /// Segments whose events are all older than this are removed.
    pub max_age: Duration,
    /// The oldest segments are removed while the total size exceeds this.
    pub max_bytes: u64,
}

impl RetentionLimits {
    /// Returns the size at which a new segment is started.
    fn segment_bytes(self) -> u64 {
        (self.max_bytes / TARGET_SEGMENT_COUNT).clamp(1, MAX_SEGMENT_BYTES)
    }
}

/// Metadata of one segment file.
#[derive(Debug, Clone)]
pub(super) struct HistorySegment {
    number: u64,
    path: PathBuf,
    /// Position of the segment's first event.
    first_position: LogPosition,
    first_timestamp: f64,
    bytes: u64,
}

/// The segment files of one cluster.
#[derive(Debug)]
pub(super) struct SegmentStore {
    directory: PathBuf,
    limits: RetentionLimits,
    /// Oldest first. Events are appended to the last one.
    segments: Vec<HistorySegment>,
    active_file: Option<File>,
}

impl SegmentStore {
    /// Opens the segments in `directory`, which is created if necessary.
    ///
    /// # Errors
    /// The directory cannot be created or read.
    pub(super) fn open(directory: PathBuf, limits: RetentionLimits) -> io::Result<SegmentStore> {
        ensure_private_dir(&directory)?;
        let mut segments = Vec::new();
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|it| it.to_str());
            let number = name.and_then(|it| it.strip_suffix(SEGMENT_SUFFIX));
            let Some(number) = number.and_then(|it| it.parse().ok()) else {
                continue;
            };
            let bytes = path.metadata()?.len();
            // Delete segments that have no readable event.
            match read_first_event(&path) {
                Some(first) => segments.push(HistorySegment {
                    number,
                    path,
                    first_position: first.place,
                    first_timestamp: first.at,
                    bytes,
                }),
                None => fs::remove_file(&path)?,
            }
        }
        segments.sort_by_key(|it| it.number);
        Ok(SegmentStore {
            directory,
            limits,
            segments,
            active_file: None,
        })
    }

    /// Returns all segments, oldest first. Their files may be deleted before the caller reads them.
    pub(super) fn segments(&self) -> &[HistorySegment] {
        &self.segments
    }

    /// Appends events, starting a new segment if the current one is too large or too old.
    ///
    /// # Errors
    /// The write fails. These events are lost, but later appends can succeed.
    pub(super) fn append(&mut self, events: &[HistoryEvent]) -> io::Result<()> {
        let Some(first) = events.first() else {
            return Ok(());
        };
        let needs_new_segment = self.segments.last().is_none_or(|segment| {
            let max_span = self.limits.max_age.as_secs_f64() / 8.0;
            segment.bytes >= self.limits.segment_bytes()
                || segment.first_timestamp + max_span < first.at
        });
        if needs_new_segment {
            self.start_segment(first)?;
        }
        let mut lines = Vec::new();
        for event in events {
            serde_json::to_writer(&mut lines, event)?;
            lines.push(b'\n');
        }
        let last = self.segments.last_mut().ok_or(io::ErrorKind::NotFound)?;
        let file = match &mut self.active_file {
            Some(file) => file,
            none => {
                let mut file = OpenOptions::new().append(true).open(&last.path)?;
                // Terminate a possibly truncated last line, so that readers skip only that line.
                file.write_all(b"\n")?;
                none.insert(file)
            }
        };
        let result = file.write_all(&lines);
        if result.is_err() {
            self.active_file = None;
        }
        last.bytes += lines.len() as u64;
        result
    }

    fn start_segment(&mut self, first: &HistoryEvent) -> io::Result<()> {
        let number = self.segments.last().map_or(1, |it| it.number + 1);
        let path = self.directory.join(format!("{number:08}{SEGMENT_SUFFIX}"));
        self.active_file = Some(
            OpenOptions::new()
                .append(true)
                .create_new(true)
                .open(&path)?,
        );
        self.segments.push(HistorySegment {
            number,
            path,
            first_position: first.place,
            first_timestamp: first.at,
            bytes: 0,
        });
        Ok(())
    }

    /// Deletes the oldest segments while they exceed the size limit or have expired at `now`.
    pub(super) fn apply_retention(&mut self, now: f64) {
        let cutoff = now - self.limits.max_age.as_secs_f64();
        let total_bytes =
            |segments: &[HistorySegment]| segments.iter().map(|it| it.bytes).sum::<u64>();
        while let [first, second, ..] = self.segments.as_slice()
            && (second.first_timestamp < cutoff
                || total_bytes(&self.segments) > self.limits.max_bytes)
        {
            // A file that cannot be deleted now is picked up again at the next start.
            let _ = fs::remove_file(&first.path);
            self.segments.remove(0);
        }
    }
}

fn read_first_event(path: &Path) -> Option<HistoryEvent> {
    let mut text = Vec::new();
    let file = File::open(path).ok()?;
    file.take(MAX_FIRST_LINE_BYTES)
        .read_to_end(&mut text)
        .ok()?;
    text.split(|it| *it == b'\n').find_map(parse_line)
}

fn parse_line(line: &[u8]) -> Option<HistoryEvent> {
    let event: HistoryEvent = serde_json::from_slice(line).ok()?;
    let position = event.place;
    Some(event.with_position(position))
}

/// Calls `visit` for each event, newest first, until it breaks. Only events with a position below
/// `before` and a timestamp up to `to` are visited.
pub(super) fn scan_backward(
    segments: &[HistorySegment],
    before: Option<LogPosition>,
    to: f64,
    mut visit: impl FnMut(HistoryEvent) -> ControlFlow<()>,
) -> ControlFlow<()> {
    for segment in segments.iter().rev() {
        if before.is_some_and(|it| segment.first_position >= it) || segment.first_timestamp > to {
            continue;
        }
        // Skip a segment that was deleted meanwhile or cannot be read.
        let Ok(text) = fs::read(&segment.path) else {
            continue;
        };
        for event in text.rsplit(|it| *it == b'\n').filter_map(parse_line) {
            if before.is_none_or(|it| event.place < it) && event.at <= to {
                visit(event)?;
            }
        }
    }
    ControlFlow::Continue(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: RetentionLimits = RetentionLimits {
        max_age: Duration::from_secs(800),
        max_bytes: 64 * 400,
    };

    fn event(number: u64) -> HistoryEvent {
        HistoryEvent {
            place: LogPosition(number, 0),
            at: number as f64,
            event: "agent_back".into(),
            ..HistoryEvent::default()
        }
    }

    fn scanned_indexes(segments: &SegmentStore, before: Option<LogPosition>, to: f64) -> Vec<u64> {
        let mut indexes = Vec::new();
        let scan = scan_backward(segments.segments(), before, to, |it| {
            indexes.push(it.place.0);
            ControlFlow::Continue(())
        });
        assert!(scan.is_continue());
        indexes
    }

    #[test]
    fn backward_scan_skips_a_truncated_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("history");
        let mut segments = SegmentStore::open(path.clone(), LIMITS).unwrap();
        for number in 1..=20 {
            segments.append(&[event(number)]).unwrap();
        }
        assert!(segments.segments().len() > 1);
        let last = segments.segments().last().unwrap().path.clone();
        let length = last.metadata().unwrap().len();
        let file = OpenOptions::new().write(true).open(&last).unwrap();
        file.set_len(length - 5).unwrap();
        let mut segments = SegmentStore::open(path, LIMITS).unwrap();
        segments.append(&[event(21), event(22)]).unwrap();
        let expected: Vec<u64> = (1..=22).rev().filter(|it| *it != 20).collect();
        assert_eq!(scanned_indexes(&segments, None, f64::MAX), expected);
        assert_eq!(
            scanned_indexes(&segments, Some(LogPosition(4, 0)), f64::MAX),
            [3, 2, 1]
        );
        assert_eq!(scanned_indexes(&segments, None, 2.0), [2, 1]);
    }

    #[test]
    fn retention_removes_oldest_segments_by_size_and_age() {
        let directory = tempfile::tempdir().unwrap();
        let mut segments = SegmentStore::open(directory.path().join("history"), LIMITS).unwrap();
        for number in 1..=2000 {
            segments.append(&[event(number)]).unwrap();
            segments.apply_retention(0.0);
        }
        let directory_size = |path: &Path| -> u64 {
            let files = fs::read_dir(path).unwrap();
            files.map(|it| it.unwrap().metadata().unwrap().len()).sum()
        };
        let bytes = directory_size(&directory.path().join("history"));
        assert!(
            bytes <= LIMITS.max_bytes && bytes > LIMITS.max_bytes / 2,
            "{bytes}"
        );
        segments.apply_retention(2700.0);
        let oldest = scanned_indexes(&segments, None, f64::MAX).last().copied();
        // All events of the last 800 seconds remain, plus at most one more segment.
        assert!(
            oldest.is_some_and(|it| (1800..=1900).contains(&it)),
            "{oldest:?}"
        );
    }
}
