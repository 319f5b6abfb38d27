//! Both streams of a task in the order in which they were written.
//!
//! That order can be seen where both of ours come to the same place, such as a terminal. Where they do not, each is
//! copied by itself: who reads one of them to its end before the other would otherwise wait for ever.

use super::{ANSWERED, LINE, Piece, Source, Stream, To, last_lines};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use std::{
    fs::File,
    io::{self, Write},
    os::{fd::AsFd, unix::fs::MetadataExt},
    sync::atomic::Ordering::Relaxed,
};

const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];
/// What an agent gives of the end at once, in bytes.
const MOST: u64 = ANSWERED / 2;
/// Before the bytes of a frame: the stream's number, three zeros, and their count.
const HEAD: usize = 8;

/// What one stream got before the other got something.
type Frame = (Stream, Bytes);

/// How far before the end of both streams a copy begins.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Last {
    Lines(usize),
    Bytes(u64),
}

/// Whether what we write to our own two streams comes to the same place.
pub(crate) fn go_to_one_place() -> bool {
    let place = |stream: &dyn AsFd| {
        let file = File::from(stream.as_fd().try_clone_to_owned().ok()?);
        let metadata = file.metadata().ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    let stdout = place(&io::stdout());
    stdout.is_some() && stdout == place(&io::stderr())
}

/// The frames of an answer, as the agent's `merged.rs` writes them.
fn frames(mut data: Bytes) -> Result<Vec<Frame>> {
    let mut frames = Vec::new();
    while !data.is_empty() {
        let head = data.first_chunk::<HEAD>();
        let head = *head.context("the agent's answer ends within a frame")?;
        let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        let stream = if head[0] == 2 {
            Stream::Stderr
        } else {
            Stream::Stdout
        };
        let end = HEAD.saturating_add(length);
        anyhow::ensure!(end <= data.len(), "the agent's answer ends within a frame");
        frames.push((stream, data.slice(HEAD..end)));
        data = data.slice(end..);
    }
    Ok(frames)
}

/// How many bytes of each stream the last so many lines or bytes of these frames are; `None` when there may be more of
/// them before.
fn from_the_end(frames: &[Frame], last: Last) -> Option<[u64; 2]> {
    let (mut sizes, mut left) = ([0; 2], last);
    for (stream, data) in frames.iter().rev() {
        let (from, rest) = match left {
            Last::Lines(lines) => {
                let breaks = data.iter().filter(|it| **it == b'\n').count();
                let whole = breaks + usize::from(!data.ends_with(b"\n"));
                (
                    last_lines(data, lines),
                    Last::Lines(lines.saturating_sub(whole)),
                )
            }
            Last::Bytes(bytes) => {
                let length = data.len() as u64;
                let from = length.checked_sub(bytes).map(|it| it as usize);
                (from, Last::Bytes(bytes.saturating_sub(length)))
            }
        };
        sizes[*stream as usize] += (data.len() - from.unwrap_or(0)) as u64;
        if from.is_some() {
            return Some(sizes);
        }
        left = rest;
    }
    None
}

impl Source {
    fn position(&self, stream: Stream) -> u64 {
        self.inner.positions[stream as usize].load(Relaxed)
    }

    /// Goes to where the last so many lines or bytes of both streams together begin, as far as they are still there.
    ///
    /// # Errors
    /// As [`Source::copy`].
    pub(crate) async fn go_back_in_both(&self, last: Last) -> Result<()> {
        let mut bytes = match last {
            Last::Lines(lines) => LINE.saturating_mul((lines as u64).saturating_add(1)),
            Last::Bytes(bytes) => bytes,
        };
        loop {
            bytes = bytes.min(MOST);
            let back = bytes.to_string();
            let asked = [("streams", "both"), ("back", &*back)];
            let Some(piece) = self.output(&asked, false).await? else {
                return Ok(());
            };
            let begin = [piece.at("stdout")?, piece.at("stderr")?];
            let frames = frames(piece.data)?;
            let mut ends = begin;
            for (stream, data) in &frames {
                ends[*stream as usize] += data.len() as u64;
            }
            let sizes = from_the_end(&frames, last);
            let got = ends[0] - begin[0] + ends[1] - begin[1];
            if sizes.is_none() && bytes < MOST && got >= bytes {
                bytes = bytes.saturating_mul(8);
                continue;
            }
            for stream in STREAMS {
                let it = stream as usize;
                let from = sizes.map_or(begin[it], |sizes| ends[it] - sizes[it]);
                self.inner.positions[it].store(from, Relaxed);
            }
            return Ok(());
        }
    }

    /// Copies both streams until the task has ended, or to where they end now if `follow` is false. The answer is how
    /// many bytes of each were gone before they could be read.
    ///
    /// # Errors
    /// As [`Source::copy`].
    pub(crate) async fn copy_both(&self, follow: bool, to: &mut [To; 2]) -> Result<[u64; 2]> {
        let (mut lost, mut last) = ([0; 2], None);
        let mut waiting = Vec::new();
        loop {
            // The next piece comes while the last one is written.
            let written = write(to, std::mem::take(&mut waiting));
            let ((), piece) = tokio::try_join!(written, self.next_of_both(follow))?;
            let Some(piece) = piece else {
                return Ok(lost);
            };
            let ends = [piece.at("stdout-end")?, piece.at("stderr-end")?];
            for stream in STREAMS {
                let begin = piece.at(stream.name())?;
                lost[stream as usize] += begin.saturating_sub(self.position(stream));
                self.inner.positions[stream as usize].store(begin, Relaxed);
            }
            waiting = frames(piece.data)?;
            for (stream, data) in &waiting {
                let position = &self.inner.positions[*stream as usize];
                position.fetch_add(data.len() as u64, Relaxed);
            }
            let last = *last.get_or_insert(ends);
            let is_at = |ends: [u64; 2]| {
                STREAMS
                    .iter()
                    .all(|it| self.position(*it) >= ends[*it as usize])
            };
            if (piece.ended && is_at(ends)) || (!follow && is_at(last)) {
                write(to, waiting).await?;
                return Ok(lost);
            }
        }
    }

    async fn next_of_both(&self, follow: bool) -> Result<Option<Piece>> {
        let [stdout, stderr] = STREAMS.map(|it| self.position(it).to_string());
        let asked = [
            ("streams", "both"),
            ("stdout", &*stdout),
            ("stderr", &*stderr),
        ];
        self.output(&asked, follow).await
    }
}

/// Writes frames in their order, where that may take as long as it likes.
async fn write(to: &mut [To; 2], frames: Vec<Frame>) -> Result<()> {
    let mut own = Vec::new();
    for (stream, data) in frames {
        match &mut to[stream as usize] {
            To::Memory(all) => all.extend_from_slice(&data),
            To::Own(stream) => own.push((*stream, data)),
            To::Lines(stream, lines) => own.push((*stream, lines.take(&data).into())),
        }
    }
    if own.is_empty() {
        return Ok(());
    }
    let written = tokio::task::spawn_blocking(move || {
        let (mut stdout, mut stderr) = (io::stdout().lock(), io::stderr().lock());
        for (stream, data) in own {
            let to: &mut dyn Write = match stream {
                Stream::Stdout => &mut stdout,
                Stream::Stderr => &mut stderr,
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
    fn the_last_lines_of_both_are_found() {
        let frame = |stream, text: &'static str| (stream, Bytes::from_static(text.as_bytes()));
        let all = [
            frame(Stream::Stdout, "one\ntwo\n"),
            frame(Stream::Stderr, "oops\n"),
            frame(Stream::Stdout, "three\nfour"),
        ];
        for (last, expected) in [
            (Last::Lines(0), Some([0, 0])),
            (Last::Lines(1), Some([4, 0])),
            (Last::Lines(2), Some([10, 0])),
            (Last::Lines(3), Some([10, 5])),
            (Last::Lines(4), Some([14, 5])),
            (Last::Lines(5), None),
            (Last::Bytes(0), Some([0, 0])),
            (Last::Bytes(12), Some([10, 2])),
            (Last::Bytes(23), Some([18, 5])),
            (Last::Bytes(24), None),
        ] {
            assert_eq!(from_the_end(&all, last), expected, "{last:?}");
        }
    }

    #[test]
    fn frames_are_whole() {
        let written = [
            &[2, 0, 0, 0, 0, 0, 0, 2][..],
            b"ab",
            &[1, 0, 0, 0, 0, 0, 0, 1],
            b"c",
        ]
        .concat();
        let read = frames(Bytes::from(written.clone())).unwrap();
        let texts: Vec<_> = read
            .iter()
            .map(|(stream, data)| (*stream, &data[..]))
            .collect();
        assert_eq!(
            texts,
            [(Stream::Stderr, &b"ab"[..]), (Stream::Stdout, b"c")]
        );
        for length in [1, 9, 11, 18] {
            assert!(
                frames(Bytes::copy_from_slice(&written[..length])).is_err(),
                "{length}"
            );
        }
    }
}
