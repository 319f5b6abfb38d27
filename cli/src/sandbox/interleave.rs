//! Copies a task's stdout and stderr interleaved, in the order in which they were written.
//!
//! The order is observable only if this process's stdout and stderr are the same file, such as a
//! terminal. Otherwise each stream is copied independently, because a consumer that reads one to
//! its end before the other would deadlock.

use super::{
    ESTIMATED_LINE_BYTES, LogChunk, LogDestination, LogStream, MAX_CHUNK_BYTES, TaskLogReader,
    find_last_lines,
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use std::{
    fs::File,
    io::{self, Write},
    os::{fd::AsFd, unix::fs::MetadataExt},
    sync::atomic::Ordering::Relaxed,
};

const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];
/// Maximum size of a tail that the agent returns in one response.
const MAX_TAIL_BYTES: u64 = MAX_CHUNK_BYTES / 2;
/// Size of a frame header: the stream number, three zero bytes, and the payload length as a
/// big-endian `u32`.
const FRAME_HEADER_LEN: usize = 8;

/// A run of consecutive output on one stream.
type LogFrame = (LogStream, Bytes);

/// How much of the end of the combined output to copy.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TailSize {
    Lines(usize),
    Bytes(u64),
}

/// Returns whether this process's stdout and stderr refer to the same file.
pub(crate) fn stdout_and_stderr_are_same_file() -> bool {
    let file_id = |stream: &dyn AsFd| {
        let file = File::from(stream.as_fd().try_clone_to_owned().ok()?);
        let metadata = file.metadata().ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    let stdout = file_id(&io::stdout());
    stdout.is_some() && stdout == file_id(&io::stderr())
}

/// Parses a response body into frames. The agent writes this format in `merged.rs`.
fn parse_frames(mut data: Bytes) -> Result<Vec<LogFrame>> {
    let mut frames = Vec::new();
    while !data.is_empty() {
        let header = data.first_chunk::<FRAME_HEADER_LEN>();
        let header = *header.context("the agent's response contains a truncated frame")?;
        let length = u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize;
        let stream = if header[0] == 2 {
            LogStream::Stderr
        } else {
            LogStream::Stdout
        };
        let end = FRAME_HEADER_LEN.saturating_add(length);
        anyhow::ensure!(
            end <= data.len(),
            "the agent's response contains a truncated frame"
        );
        frames.push((stream, data.slice(FRAME_HEADER_LEN..end)));
        data = data.slice(end..);
    }
    Ok(frames)
}

/// Returns how many bytes of each stream belong to the `tail` of these frames, or `None` if the
/// tail may start before them.
fn tail_lengths(frames: &[LogFrame], tail: TailSize) -> Option<[u64; 2]> {
    let (mut sizes, mut remaining) = ([0; 2], tail);
    for (stream, data) in frames.iter().rev() {
        let (from, rest) = match remaining {
            TailSize::Lines(lines) => {
                let breaks = data.iter().filter(|it| **it == b'\n').count();
                let line_count = breaks + usize::from(!data.ends_with(b"\n"));
                (
                    find_last_lines(data, lines),
                    TailSize::Lines(lines.saturating_sub(line_count)),
                )
            }
            TailSize::Bytes(bytes) => {
                let length = data.len() as u64;
                let from = length.checked_sub(bytes).map(|it| it as usize);
                (from, TailSize::Bytes(bytes.saturating_sub(length)))
            }
        };
        sizes[*stream as usize] += (data.len() - from.unwrap_or(0)) as u64;
        if from.is_some() {
            return Some(sizes);
        }
        remaining = rest;
    }
    None
}

impl TaskLogReader {
    fn position(&self, stream: LogStream) -> u64 {
        self.inner.positions[stream as usize].load(Relaxed)
    }

    /// Seeks to the start of the `tail` of the combined output, or as far back as output is
    /// available.
    ///
    /// # Errors
    /// See [`TaskLogReader::copy`].
    pub(crate) async fn seek_to_interleaved_tail(&self, tail: TailSize) -> Result<()> {
        let mut bytes = match tail {
            TailSize::Lines(lines) => {
                ESTIMATED_LINE_BYTES.saturating_mul((lines as u64).saturating_add(1))
            }
            TailSize::Bytes(bytes) => bytes,
        };
        loop {
            bytes = bytes.min(MAX_TAIL_BYTES);
            let back = bytes.to_string();
            let params = [("streams", "both"), ("back", &*back)];
            let Some(chunk) = self.fetch_output(&params, false).await? else {
                return Ok(());
            };
            let begin = [chunk.position("stdout")?, chunk.position("stderr")?];
            let frames = parse_frames(chunk.data)?;
            let mut ends = begin;
            for (stream, data) in &frames {
                ends[*stream as usize] += data.len() as u64;
            }
            let sizes = tail_lengths(&frames, tail);
            let received = ends[0] - begin[0] + ends[1] - begin[1];
            if sizes.is_none() && bytes < MAX_TAIL_BYTES && received >= bytes {
                bytes = bytes.saturating_mul(8);
                continue;
            }
            for stream in STREAMS {
                let index = stream as usize;
                let from = sizes.map_or(begin[index], |sizes| ends[index] - sizes[index]);
                self.inner.positions[index].store(from, Relaxed);
            }
            return Ok(());
        }
    }

    /// Copies both streams until the task terminates or, if `follow` is false, up to their current
    /// ends. Returns the number of bytes of each that were rotated away before they could be read.
    ///
    /// # Errors
    /// See [`TaskLogReader::copy`].
    pub(crate) async fn copy_interleaved(
        &self,
        follow: bool,
        sinks: &mut [LogDestination; 2],
    ) -> Result<[u64; 2]> {
        let (mut lost, mut initial_ends) = ([0; 2], None);
        let mut pending = Vec::new();
        loop {
            // Fetch the next chunk while the previous one is being written.
            let written = write_frames(sinks, std::mem::take(&mut pending));
            let ((), chunk) = tokio::try_join!(written, self.next_interleaved_chunk(follow))?;
            let Some(chunk) = chunk else {
                return Ok(lost);
            };
            let ends = [chunk.position("stdout-end")?, chunk.position("stderr-end")?];
            for stream in STREAMS {
                let begin = chunk.position(stream.name())?;
                lost[stream as usize] += begin.saturating_sub(self.position(stream));
                self.inner.positions[stream as usize].store(begin, Relaxed);
            }
            pending = parse_frames(chunk.data)?;
            for (stream, data) in &pending {
                let position = &self.inner.positions[*stream as usize];
                position.fetch_add(data.len() as u64, Relaxed);
            }
            let initial_ends = *initial_ends.get_or_insert(ends);
            let has_reached = |ends: [u64; 2]| {
                STREAMS
                    .iter()
                    .all(|it| self.position(*it) >= ends[*it as usize])
            };
            if (chunk.ended && has_reached(ends)) || (!follow && has_reached(initial_ends)) {
                write_frames(sinks, pending).await?;
                return Ok(lost);
            }
        }
    }

    async fn next_interleaved_chunk(&self, follow: bool) -> Result<Option<LogChunk>> {
        let [stdout, stderr] = STREAMS.map(|it| self.position(it).to_string());
        let params = [
            ("streams", "both"),
            ("stdout", &*stdout),
            ("stderr", &*stderr),
        ];
        self.fetch_output(&params, follow).await
    }
}

/// Writes frames in order, without blocking the async runtime.
async fn write_frames(to: &mut [LogDestination; 2], frames: Vec<LogFrame>) -> Result<()> {
    let mut stdio_frames = Vec::new();
    for (stream, data) in frames {
        match &mut to[stream as usize] {
            LogDestination::Memory(buffer) => buffer.extend_from_slice(&data),
            LogDestination::Stdio(stream) => stdio_frames.push((*stream, data)),
            LogDestination::Prefixed(stream, prefixer) => {
                stdio_frames.push((*stream, prefixer.push(&data).into()))
            }
        }
    }
    if stdio_frames.is_empty() {
        return Ok(());
    }
    let written = tokio::task::spawn_blocking(move || {
        let (mut stdout, mut stderr) = (io::stdout().lock(), io::stderr().lock());
        for (stream, data) in stdio_frames {
            let to: &mut dyn Write = match stream {
                LogStream::Stdout => &mut stdout,
                LogStream::Stderr => &mut stderr,
            };
            to.write_all(&data)?;
            to.flush()?;
        }
        Ok::<_, io::Error>(())
    });
    Ok(written.await??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_spans_both_streams() {
        let frame = |stream, text: &'static str| (stream, Bytes::from_static(text.as_bytes()));
        let frames = [
            frame(LogStream::Stdout, "one\ntwo\n"),
            frame(LogStream::Stderr, "oops\n"),
            frame(LogStream::Stdout, "three\nfour"),
        ];
        for (tail, expected) in [
            (TailSize::Lines(0), Some([0, 0])),
            (TailSize::Lines(1), Some([4, 0])),
            (TailSize::Lines(2), Some([10, 0])),
            (TailSize::Lines(3), Some([10, 5])),
            (TailSize::Lines(4), Some([14, 5])),
            (TailSize::Lines(5), None),
            (TailSize::Bytes(0), Some([0, 0])),
            (TailSize::Bytes(12), Some([10, 2])),
            (TailSize::Bytes(23), Some([18, 5])),
            (TailSize::Bytes(24), None),
        ] {
            assert_eq!(tail_lengths(&frames, tail), expected, "{tail:?}");
        }
    }

    #[test]
    fn parses_frames_and_rejects_truncated_ones() {
        let written = [
            &[2, 0, 0, 0, 0, 0, 0, 2][..],
            b"ab",
            &[1, 0, 0, 0, 0, 0, 0, 1],
            b"c",
        ]
        .concat();
        let read = parse_frames(Bytes::from(written.clone())).unwrap();
        let texts: Vec<_> = read
            .iter()
            .map(|(stream, data)| (*stream, &data[..]))
            .collect();
        assert_eq!(
            texts,
            [(LogStream::Stderr, &b"ab"[..]), (LogStream::Stdout, b"c")]
        );
        for length in [1, 9, 11, 18] {
            assert!(
                parse_frames(Bytes::copy_from_slice(&written[..length])).is_err(),
                "{length}"
            );
        }
    }
}
