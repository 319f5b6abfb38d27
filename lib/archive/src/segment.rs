//! A stretch of a task's two logs. It is stored as a tar archive of `stdout`, `stderr` and
//! `segment.json`, which says where they start and in which order they were written.

use serde::{Deserialize, Serialize};
use std::io::{self, Read as _};

/// The positions in stdout and stderr, counted from the first byte that the task wrote.
pub type Cursor = [u64; 2];

/// The names of the two streams, in the order of a [`Cursor`].
pub const STREAM_NAMES: [&str; 2] = ["stdout", "stderr"];
/// About the most output in a segment.
pub const SEGMENT_BYTES: usize = 1 << 20;
const HEAD_NAME: &str = "segment.json";

/// Consecutive output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Where it starts. Output before that, which no other segment has, was lost.
    pub start: Cursor,
    /// The lengths of the writes to stdout and to stderr, in turn.
    pub order: Vec<u32>,
    /// Whether the task wrote nothing after it.
    pub is_last: bool,
    /// What each stream got.
    #[serde(skip)]
    pub streams: [Vec<u8>; 2],
}

impl Segment {
    /// Returns a segment without output.
    pub fn starting_at(start: Cursor) -> Segment {
        Segment {
            start,
            ..Segment::default()
        }
    }

    /// Adds output of stream 0 or 1.
    pub fn push(&mut self, stream: usize, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        while self.order.is_empty() || (self.order.len() - 1) % 2 != stream {
            self.order.push(0);
        }
        if let Some(length) = self.order.last_mut() {
            *length += data.len() as u32;
        }
        self.streams[stream].extend(data);
    }

    /// Returns the bytes of both streams together.
    pub fn bytes(&self) -> usize {
        self.streams[0].len() + self.streams[1].len()
    }

    /// Returns the cursor after its output.
    pub fn end(&self) -> Cursor {
        [0, 1].map(|stream| self.start[stream].saturating_add(self.streams[stream].len() as u64))
    }

    /// Returns each write with its stream. What `order` does not account for comes last.
    pub fn writes(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let mut rest = self.streams.each_ref().map(Vec::as_slice);
        let lengths = self.order.iter().copied().chain([u32::MAX; 2]);
        lengths.enumerate().filter_map(move |(turn, length)| {
            let stream = turn % 2;
            let length = rest[stream].len().min(length as usize);
            let data = rest[stream].split_off(..length)?;
            (length > 0).then_some((stream, data))
        })
    }

    /// Returns its output between two cursors.
    pub fn cut(&self, from: Cursor, until: Cursor) -> Segment {
        let mut part =
            Segment::starting_at([0, 1].map(|stream| from[stream].max(self.start[stream])));
        let mut position = self.start;
        for (stream, data) in self.writes() {
            let offset =
                |at: u64| at.saturating_sub(position[stream]).min(data.len() as u64) as usize;
            let wanted = data.get(offset(from[stream])..offset(until[stream]));
            part.push(stream, wanted.unwrap_or_default());
            position[stream] = position[stream].saturating_add(data.len() as u64);
        }
        part
    }

    /// Returns the cursor after the first `bytes` of its output.
    pub fn cursor_after(&self, mut bytes: usize) -> Cursor {
        let mut cursor = self.start;
        for (stream, data) in self.writes() {
            let length = data.len().min(bytes);
            cursor[stream] = cursor[stream].saturating_add(length as u64);
            bytes -= length;
        }
        cursor
    }

    /// Returns the positions of both streams at the time when `stream` was at `position`.
    pub fn cursor_at(&self, stream: usize, position: u64) -> Cursor {
        let mut cursor = self.start;
        for (written, data) in self.writes() {
            let end = cursor[written].saturating_add(data.len() as u64);
            if written == stream && end > position {
                break;
            }
            cursor[written] = end;
        }
        cursor[stream] = position;
        cursor
    }

    /// Moves a cursor within the segment back to the starts of its lines.
    pub fn line_starts(&self, cursor: Cursor) -> Cursor {
        [0, 1].map(|stream| {
            let length = cursor[stream].saturating_sub(self.start[stream]) as usize;
            let before = self.streams[stream].get(..length).unwrap_or_default();
            let line_break = before.iter().rposition(|byte| *byte == b'\n');
            self.start[stream].saturating_add(line_break.map_or(0, |at| at as u64 + 1))
        })
    }

    /// Returns the object to store.
    ///
    /// # Errors
    /// None, since it is written to memory.
    pub fn encode(&self, modified: u64) -> io::Result<Vec<u8>> {
        let (head, mut archive) = (serde_json::to_vec(self)?, tar::Builder::new(Vec::new()));
        let streams = STREAM_NAMES.into_iter().zip(&self.streams);
        for (name, content) in [(HEAD_NAME, &head)].into_iter().chain(streams) {
            let mut header = crate::pack::file_header(content.len() as u64, 0o644, modified);
            archive.append_data(&mut header, name, &content[..])?;
        }
        archive.into_inner()
    }

    /// Reverses [`Segment::encode`].
    ///
    /// # Errors
    /// The object is not a segment.
    pub fn decode(object: &[u8]) -> io::Result<Segment> {
        let mut archive = tar::Archive::new(object);
        let mut entries = archive.entries()?;
        let mut next = |name: &str| {
            let entry = entries.next().transpose()?;
            let is_expected = |entry: &tar::Entry<_>| {
                entry.header().entry_type().is_file() && *entry.path_bytes() == *name.as_bytes()
            };
            let mut entry = entry
                .filter(is_expected)
                .ok_or(io::ErrorKind::InvalidData)?;
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            let is_whole = content.len() as u64 == entry.size();
            io::Result::Ok(
                is_whole
                    .then_some(content)
                    .ok_or(io::ErrorKind::UnexpectedEof)?,
            )
        };
        let head = serde_json::from_slice(&next(HEAD_NAME)?)?;
        let streams = [next(STREAM_NAMES[0])?, next(STREAM_NAMES[1])?];
        Ok(Segment { streams, ..head })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Segment {
        let mut segment = Segment::starting_at([100, 10]);
        for (stream, text) in [
            (1, "e1\n"),
            (0, "one\n"),
            (0, "two\n"),
            (1, "e2\n"),
            (0, "3"),
        ] {
            segment.push(stream, text.as_bytes());
        }
        segment
    }

    fn text(segment: &Segment) -> String {
        let writes = segment.writes();
        writes
            .map(|(_, data)| String::from_utf8_lossy(data))
            .collect()
    }

    #[test]
    fn a_stored_segment_keeps_its_order() {
        let object = sample().encode(0).unwrap();
        let head = br#"{"start":[100,10],"order":[0,3,8,3,1],"is_last":false}"#;
        assert_eq!(&object[512..][..head.len()], head);
        let decoded = Segment::decode(&object).unwrap();
        assert_eq!(
            (&*text(&decoded), decoded.end()),
            ("e1\none\ntwo\ne2\n3", [109, 16])
        );
        for length in [0, 600, 1540, 2561] {
            assert!(Segment::decode(&object[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn cursors_select_output() {
        let segment = sample();
        assert_eq!(
            text(&segment.cut([104, 0], [108, u64::MAX])),
            "e1\ntwo\ne2\n"
        );
        assert_eq!(text(&segment.cut([0, 0], [u64::MAX, 0])), "one\ntwo\n3");
        assert_eq!(segment.cut([0, 50], [u64::MAX; 2]).start, [100, 50]);
        assert_eq!(segment.cursor_after(9), [106, 13]);
        assert_eq!(segment.line_starts([106, 12]), [104, 10]);
        assert_eq!(segment.cursor_at(1, 13), [108, 13]);
    }

    #[test]
    fn a_wrong_order_loses_no_output() {
        for order in [vec![], vec![u32::MAX], vec![1]] {
            assert_eq!(text(&Segment { order, ..sample() }).len(), 15);
        }
    }
}
