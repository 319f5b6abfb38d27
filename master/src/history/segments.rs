//! Events on the disk: files of lines, the newest of which grows. The oldest go when there is too much,
//! or when everything in them is too old.
//!
//! Nothing waits for the disk here, and nothing is synced: after a power cut the last seconds may be
//! missing. Lines that cannot be read are passed over.

use super::event::{HistoryEvent, LogPosition};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    ops::ControlFlow,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_beneath::ensure_private_dir;

/// What files are called, behind their number.
const SEGMENT_SUFFIX: &str = ".jsonl";
/// Files that there are at most, nearly: what is removed is one of them.
const TARGET_SEGMENT_COUNT: u64 = 64;
/// A file is read as a whole, so it is no larger than this.
const MAX_SEGMENT_BYTES: u64 = 4 << 20;
/// Bytes of a line at most that are looked for at the beginning of a file.
const MAX_FIRST_LINE_BYTES: u64 = 64 << 10;

/// How much is kept.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetentionLimits {
    pub(crate) max_age: Duration,
    pub(crate) max_bytes: u64,
}

impl RetentionLimits {
    /// Bytes at which the next file begins.
    fn segment_bytes(self) -> u64 {
        (self.max_bytes / TARGET_SEGMENT_COUNT).clamp(1, MAX_SEGMENT_BYTES)
    }
}

/// One file.
#[derive(Debug, Clone)]
pub(super) struct HistorySegment {
    number: u64,
    path: PathBuf,
    /// Of its first event.
    first_position: LogPosition,
    first_timestamp: f64,
    bytes: u64,
}

/// The files of one cluster.
#[derive(Debug)]
pub(super) struct SegmentStore {
    directory: PathBuf,
    limits: RetentionLimits,
    /// Oldest first; the last one grows.
    segments: Vec<HistorySegment>,
    active_file: Option<File>,
}

impl SegmentStore {
    /// Opens what is there.
    ///
    /// # Errors
    /// The folder cannot be made or read.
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
            // One without any event that can be read is of no use.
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

    /// What there is to read; the files may be removed meanwhile.
    pub(super) fn segments(&self) -> &[HistorySegment] {
        &self.segments
    }

    /// Writes events behind those that are there.
    ///
    /// # Errors
    /// The disk does not take them. They are lost, unlike those that come next.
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
                // What was cut off is a line of its own, and passed over.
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

    /// Removes what is too much or too old at `now`.
    pub(super) fn apply_retention(&mut self, now: f64) {
        let cutoff = now - self.limits.max_age.as_secs_f64();
        let total_bytes =
            |segments: &[HistorySegment]| segments.iter().map(|it| it.bytes).sum::<u64>();
        while let [first, second, ..] = self.segments.as_slice()
            && (second.first_timestamp < cutoff
                || total_bytes(&self.segments) > self.limits.max_bytes)
        {
            // What cannot be removed now is found again at the next start.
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

/// Shows events from the newest back to `see`, those before `before` and not after `to`, until it has enough.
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
        // Removed meanwhile, or damaged: the others are there.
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
        // Everything younger than 800 seconds is there, and up to a file more.
        assert!(
            oldest.is_some_and(|it| (1800..=1900).contains(&it)),
            "{oldest:?}"
        );
    }
}
