//! Uploads logs in segments. A small segment is written again as it grows, so a task that writes a
//! line now and then leaves few objects.

use super::{
    TICK, Uploads,
    client::TransferError,
    ledger::{Entry, LOG_INTERVAL, Losses, Progress},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{io, path::Path, time::Instant};
use tepui_archive::{
    layout,
    segment::{Cursor, SEGMENT_BYTES, Segment},
};
use tepui_containerizer::output_interleaved::{InterleavedOutput, STREAMS};
use tepui_service::{http::common_endpoints::run_blocking, observability::system};
use tokio::time::sleep;

/// A segment of this size is not written again.
const FULL_SEGMENT_BYTES: usize = SEGMENT_BYTES / 4;
const PARALLEL_UPLOADS: usize = 8;
/// Older output is skipped. Rotation keeps far less, but a task can make its log a sparse file.
const MAX_BACKLOG_BYTES: u64 = 1 << 30;

/// A container's logs, as far as they were written when they were opened.
pub(super) struct LogReader(InterleavedOutput);

impl LogReader {
    /// Blocks on disk I/O, as [`LogReader::read`] does.
    pub(super) fn open(sandbox: &Path) -> LogReader {
        LogReader(InterleavedOutput::open(sandbox, &STREAMS))
    }

    pub(super) fn has_more(&self, cursor: Cursor) -> bool {
        let end = self.0.end();
        cursor[0] < end[0] || cursor[1] < end[1]
    }

    /// Moves a cursor past the output that is gone.
    fn skip_lost(&self, cursor: Cursor) -> Cursor {
        let (kept, end) = (self.0.skip_rotated(cursor), self.0.end());
        [0, 1].map(|stream| kept[stream].max(end[stream].saturating_sub(MAX_BACKLOG_BYTES)))
    }

    /// Reads about `bytes` of what is left after a cursor.
    pub(super) fn read(&self, from: Cursor, bytes: usize) -> io::Result<Segment> {
        let mut segment = Segment::starting_at(self.skip_lost(from));
        for chunk in self.0.read(segment.start, self.0.end(), bytes)? {
            segment.push(chunk.stream as usize, &chunk.data);
        }
        Ok(segment)
    }
}

/// Returns the bytes that a reader at `cursor` misses if it goes on with `segment`.
pub(super) fn gap_before(segment: &Segment, cursor: Cursor) -> u64 {
    let gaps = [0, 1].map(|stream| segment.start[stream].saturating_sub(cursor[stream]));
    gaps[0].saturating_add(gaps[1])
}

/// Returns the segment to write, if any, and whether more follows it.
fn next_segment(
    sandbox: &Path,
    progress: Progress,
    has_ended: bool,
) -> io::Result<Option<(Segment, bool)>> {
    let logs = LogReader::open(sandbox);
    if has_ended {
        std::fs::metadata(sandbox)?;
    } else if !logs.has_more(progress.archived) {
        return Ok(None);
    }
    let mut segment = logs.read(progress.segment, SEGMENT_BYTES)?;
    let end = segment.end();
    // The stored segment stays if a part of it was rotated away or truncated since.
    if segment.start != progress.segment
        || end[0] < progress.archived[0]
        || end[1] < progress.archived[1]
    {
        segment = logs.read(progress.archived, SEGMENT_BYTES)?;
    }
    let has_more = segment.bytes() > 0 && logs.has_more(segment.end());
    segment.is_last = has_ended && !has_more;
    Ok(Some((segment, has_more)))
}

impl Uploads {
    /// Each round sends one segment of every task that is due, so none holds up the others.
    pub(super) async fn archive_logs(&self) {
        loop {
            let now = Instant::now();
            let due = self.select(|entry| entry.needs_segment(now));
            let is_idle = due.is_empty();
            let round = stream::iter(due).map(Ok);
            let round = round
                .try_for_each_concurrent(PARALLEL_UPLOADS, |entry| self.archive_segment(entry));
            if round.await.is_err() || is_idle {
                sleep(TICK).await;
            }
        }
    }

    async fn archive_segment(&self, Entry { source, .. }: Entry) -> Result<(), TransferError> {
        let (container, started, mut claimed) = (&source.container, Instant::now(), None);
        self.update(container, |entry| {
            if entry.needs_segment(started) {
                entry.progress.has_segments = true;
                claimed = Some((entry.progress, entry.has_ended));
            }
        });
        let Some((progress, has_ended)) = claimed else {
            return Ok(());
        };
        let wait_for_more = |entry: &mut Entry| {
            if !entry.has_ended {
                entry.due_at = started + LOG_INTERVAL;
            }
        };
        let sandbox = source.sandbox.clone();
        let read = move || {
            let next = next_segment(&sandbox, progress, has_ended)?;
            let encode = |(segment, has_more): (Segment, bool)| {
                io::Result::Ok((segment.encode(system::now() as u64)?, segment, has_more))
            };
            next.map(encode).transpose()
        };
        let (object, segment, has_more) = match run_blocking(read).await {
            Ok(Some(next)) => next,
            Err(error) if has_ended => {
                tracing::warn!(container, %error, "cannot archive the end of the task's logs");
                self.record_loss(Losses { bytes: 0, tasks: 1 });
                self.update(container, |entry| entry.progress.are_logs_archived = true);
                return Ok(());
            }
            Ok(None) | Err(_) => {
                self.update(container, wait_for_more);
                return Ok(());
            }
        };
        let folder = [
            layout::task_logs(&source.owner, &source.task),
            layout::escape(&source.framework),
            layout::escape(container),
        ];
        let folder = folder.join("/");
        self.upload(&folder, &layout::segment_name(segment.start), object.into())
            .await?;
        let bytes = gap_before(&segment, progress.archived);
        if bytes > 0 {
            self.record_loss(Losses { bytes, tasks: 0 });
        }
        self.update(container, |entry| {
            let is_full = segment.bytes() >= FULL_SEGMENT_BYTES;
            entry.progress.segment = if is_full {
                segment.end()
            } else {
                segment.start
            };
            entry.progress.archived = segment.end();
            entry.progress.are_logs_archived = segment.is_last;
            if !has_more {
                wait_for_more(entry);
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::MetadataExt as _};

    fn after(segment: Cursor, archived: Cursor) -> Progress {
        Progress {
            segment,
            archived,
            ..Progress::default()
        }
    }

    #[test]
    fn a_segment_grows_unless_its_start_is_gone() {
        let sandbox = tempfile::tempdir().unwrap();
        let (dir, stdout) = (sandbox.path(), sandbox.path().join("stdout"));
        let next = |progress, has_ended| {
            next_segment(dir, progress, has_ended)
                .unwrap()
                .map(|next| next.0)
        };
        fs::write(&stdout, "one\ntwo\n").unwrap();
        assert_eq!(next(after([0, 0], [8, 0]), false), None);
        assert_eq!(
            next(after([0, 0], [4, 0]), false).unwrap().streams[0],
            b"one\ntwo\n"
        );

        fs::write(&stdout, "").unwrap();
        let truncated = next(after([0, 0], [8, 0]), true).unwrap();
        assert_eq!((truncated.start, truncated.is_last), ([8, 0], true));

        fs::write(&stdout, "late\n").unwrap();
        let inode = fs::metadata(&stdout).unwrap().ino();
        fs::write(dir.join("stdout.position"), format!("{inode} 100\n")).unwrap();
        let rotated = next(after([0, 0], [8, 0]), false).unwrap();
        assert_eq!(
            (rotated.end(), gap_before(&rotated, [8, 0])),
            ([105, 0], 92)
        );
    }
}
