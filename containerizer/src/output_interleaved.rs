//! Both streams of a task in the order in which they were written, or one of them in the same way.
//!
//! The writer - a shim - goes back and forth between the two. Whenever it turns to stdout after something came to stderr,
//! it notes in `output.order` how far both were, `<stdout> <stderr>`. So between two turns all of stdout came before all
//! of stderr. Long ago there are fewer turns: what was written then is roughly in order.
//!
//! Nothing is lost or doubled by reading piece after piece, whatever becomes of the turns meanwhile: how far a reader has
//! got is a [`Place`], which says it of each stream. What an engine's log brings after its relay was cut off has no turns.

use crate::output::{Files, Stream};
use std::{
    io::{self, Read},
    path::Path,
};
use tepui_beneath::Beneath;

/// Bytes of `output.order` that are read: more than a writer keeps. The task can put more there.
const MAX_ORDER: u64 = 256 << 10;

/// Bytes in which the end or the beginning of a line is looked for, so that the other stream does not come within it.
const LINE: usize = 4 << 10;

/// Positions in stdout and in stderr.
pub type Place = [u64; 2];

/// Both.
pub const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

/// What one stream got before the other got something.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame {
    /// Which one.
    pub stream: Stream,
    /// What came.
    pub data: Vec<u8>,
}

/// The open files of both streams.
#[derive(Debug)]
pub struct Merged {
    files: [Option<Files>; 2],
    begin: Place,
    end: Place,
    /// In rising order.
    turns: Vec<Place>,
}

impl Merged {
    /// Opens what is there of these streams. The other one is as if nothing had come to it. Reads the disk.
    pub fn open(sandbox: &Path, streams: &[Stream]) -> Merged {
        let open = |stream: Stream| {
            let is_wanted = streams.contains(&stream);
            is_wanted
                .then(|| Files::open(sandbox, stream.name()))
                .flatten()
        };
        // In this order: of what came to stderr before what is seen of stdout, nothing is missing then, or a turn tells
        // that it is.
        let stderr = open(Stream::Stderr);
        let stdout = open(Stream::Stdout);
        let mut turns = match streams.len() {
            0 | 1 => Vec::new(),
            _ => turns(sandbox),
        };
        let ends = |it: &Option<Files>| it.as_ref().map_or(0, Files::end);
        let mut end = [ends(&stdout), ends(&stderr)];
        turns.retain(|it| it[0] < end[0]);
        let mut files = [stdout, stderr];
        if let Some(last) = turns.last().filter(|it| it[1] > end[1]) {
            files[1] = open(Stream::Stderr);
            end[1] = ends(&files[1]).min(last[1]);
        }
        let begin = files
            .each_ref()
            .map(|it| it.as_ref().map_or(0, Files::begin));
        Merged {
            files,
            begin,
            end,
            turns,
        }
    }

    /// Behind everything that was written.
    pub fn end(&self) -> Place {
        self.end
    }

    /// Where a reader goes on who has got to `place`: what was rotated away is left out.
    pub fn existing(&self, place: Place) -> Place {
        [0, 1].map(|it| place[it].max(self.begin[it]))
    }

    /// What came from one place on until another one, in pieces of some `length` bytes.
    ///
    /// # Errors
    /// What the disk says.
    pub fn read(&self, from: Place, until: Place, length: usize) -> io::Result<Vec<Frame>> {
        let mut at = self.existing(from);
        let mut left = length;
        let mut frames: Vec<Frame> = Vec::new();
        for turn in self.turns.iter().chain([&self.end]) {
            for stream in STREAMS {
                let own = stream as usize;
                let last = until[own].min(self.end[own]);
                let wanted = turn[own].min(last).saturating_sub(at[own]);
                let wanted = left.min(usize::try_from(wanted).unwrap_or(left));
                if wanted == 0 {
                    continue;
                }
                let mut data = self.bytes(stream, at[own], wanted)?;
                // A line that had not ended: the other stream can wait for that.
                if data.len() == wanted && !data.ends_with(b"\n") {
                    let next = at[own] + wanted as u64;
                    let more = LINE.min(usize::try_from(last - next).unwrap_or(LINE));
                    let more = self.bytes(stream, next, more)?;
                    if let Some(end) = more.iter().position(|it| *it == b'\n') {
                        data.extend_from_slice(&more[..=end]);
                    }
                }
                at[own] += data.len() as u64;
                left = left.saturating_sub(data.len());
                match frames.last_mut().filter(|it| it.stream == stream) {
                    Some(frame) => frame.data.append(&mut data),
                    None if data.is_empty() => {}
                    None => frames.push(Frame { stream, data }),
                }
            }
            if left == 0 {
                break;
            }
        }
        Ok(frames)
    }

    /// The place some `length` bytes before another one, at the beginning of lines.
    ///
    /// # Errors
    /// What the disk says.
    pub fn before(&self, place: Place, length: u64) -> io::Result<Place> {
        let mut at = self.existing([0, 1].map(|it| place[it].min(self.end[it])));
        let mut left = length;
        for turn in self.turns.iter().rev().chain([&self.begin]) {
            // Behind a turn stderr came last.
            for own in [1, 0] {
                let step = at[own].saturating_sub(turn[own].max(self.begin[own]));
                let step = step.min(left);
                at[own] -= step;
                left -= step;
            }
        }
        for stream in STREAMS {
            let own = stream as usize;
            let from = at[own].saturating_sub(LINE as u64).max(self.begin[own]);
            let length = usize::try_from(at[own].saturating_sub(from)).unwrap_or(LINE);
            let line = self.bytes(stream, from, length)?;
            if let Some(end) = line.iter().rposition(|it| *it == b'\n') {
                at[own] = from + end as u64 + 1;
            } else if from == self.begin[own] {
                at[own] = from;
            }
        }
        Ok(at)
    }

    /// How far both were when one of them was at `position`.
    pub fn place_of(&self, stream: Stream, position: u64) -> Place {
        let own = stream as usize;
        let next = self.turns.partition_point(|it| it[own] <= position);
        // Until the next turn stdout comes first.
        let other = match stream {
            Stream::Stdout => next.checked_sub(1).map_or(0, |it| self.turns[it][1]),
            Stream::Stderr => self.turns.get(next).map_or(self.end[0], |it| it[0]),
        };
        match stream {
            Stream::Stdout => [position, other],
            Stream::Stderr => [other, position],
        }
    }

    fn bytes(&self, stream: Stream, position: u64, length: usize) -> io::Result<Vec<u8>> {
        match &self.files[stream as usize] {
            Some(files) if length > 0 => files.read(position, length),
            _ => Ok(Vec::new()),
        }
    }
}

/// The last lines of both streams, of at most `length` bytes together. Reads the disk.
///
/// # Errors
/// What the disk says.
pub(crate) fn last(sandbox: &Path, length: usize) -> io::Result<Vec<u8>> {
    let merged = Merged::open(sandbox, &STREAMS);
    let from = merged.before(merged.end(), length as u64)?;
    let frames = merged.read(from, merged.end(), usize::MAX)?;
    let mut lines: Vec<u8> = frames.into_iter().flat_map(|it| it.data).collect();
    if let Some(surplus) = lines.len().checked_sub(length).filter(|it| *it > 0) {
        // Whole lines, but of one that is longer than that its end.
        let end = lines[surplus - 1..].iter().position(|it| *it == b'\n');
        let begin = end.map(|it| surplus + it).filter(|it| *it < lines.len());
        lines.drain(..begin.unwrap_or(surplus));
    }
    Ok(lines)
}

/// What `output.order` says, as far as it can be true.
fn turns(sandbox: &Path) -> Vec<Place> {
    let read = || {
        let sandbox = Beneath::open(sandbox).ok()?;
        let file = sandbox.existing(Path::new("output.order"))?;
        let mut text = Vec::new();
        file.take(MAX_ORDER).read_to_end(&mut text).ok()?;
        String::from_utf8(text).ok()
    };
    let text = read().unwrap_or_default();
    // Without its end a number may lack digits.
    let lines = text.split_inclusive('\n').filter(|it| it.ends_with('\n'));
    let mut last = [0, 0];
    let places = lines.filter_map(|line| {
        let (stdout, stderr) = line.trim_end().split_once(' ')?;
        let place = [stdout.parse().ok()?, stderr.parse().ok()?];
        let follows = place[0] >= last[0] && place[1] >= last[1];
        follows.then(|| {
            last = place;
            place
        })
    });
    places.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs::{self, File, OpenOptions},
        io::Write,
    };

    /// Writes as a shim does.
    struct Writer {
        files: [File; 3],
        at: Place,
        noted: u64,
    }

    impl Writer {
        fn new(folder: &Path) -> Writer {
            let open = |name: &str| {
                let mut options = OpenOptions::new();
                let file = options.create(true).append(true).open(folder.join(name));
                file.expect("open")
            };
            Writer {
                files: ["stdout", "stderr", "output.order"].map(open),
                at: [0, 0],
                noted: 0,
            }
        }

        fn write(&mut self, stream: Stream, text: &str) {
            let [_, _, order] = &mut self.files;
            if stream == Stream::Stdout && self.at[1] > self.noted {
                self.noted = self.at[1];
                let turn = format!("{} {}\n", self.at[0], self.at[1]);
                order.write_all(turn.as_bytes()).expect("write");
            }
            self.files[stream as usize]
                .write_all(text.as_bytes())
                .expect("write");
            self.at[stream as usize] += text.len() as u64;
        }
    }

    /// Frames as they are read, `1` before those of stdout.
    fn read(merged: &Merged, from: Place, until: Place, length: usize) -> Vec<String> {
        let frames = merged.read(from, until, length).expect("read").into_iter();
        let frames = frames.map(|it| {
            let text = String::from_utf8(it.data).expect("text");
            format!("{}{text}", it.stream as usize + 1)
        });
        frames.collect()
    }

    const ALL: Place = [u64::MAX; 2];

    #[test]
    fn both_come_in_order_and_lines_stay_whole() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut writer = Writer::new(folder.path());
        for (stream, text) in [
            (Stream::Stderr, "begin\n"),
            (Stream::Stdout, "one\ntw"),
            (Stream::Stderr, "oops\n"),
            (Stream::Stdout, "o\nthree\n"),
            (Stream::Stderr, "again\n"),
            (Stream::Stderr, "and again\n"),
            (Stream::Stdout, "no end"),
        ] {
            writer.write(stream, text);
        }
        let merged = Merged::open(folder.path(), &STREAMS);
        let all = [
            "2begin\n",
            "1one\ntwo\n",
            "2oops\n",
            "1three\n",
            "2again\nand again\n",
            "1no end",
        ];
        assert_eq!(read(&merged, [0, 0], ALL, 1000), all);
        assert_eq!(read(&merged, [8, 11], ALL, 1000), all[3..]);
        assert_eq!(merged.end(), [20, 27]);
        // Backwards it is the same, at lines.
        for (length, expected) in [
            (0, &all[6..]),
            (7, &["2and again\n", "1no end"]),
            (99, &all),
        ] {
            let from = merged.before(merged.end(), length).expect("read");
            let until = merged.end();
            let found = read(&merged, from, until, 1000);
            // The beginning of the last line belongs to it.
            let expected = if length == 0 { &all[5..] } else { expected };
            assert_eq!(found, expected, "{length}");
        }
        assert_eq!(merged.before([8, 11], 3).expect("read"), [4, 6]);
        assert_eq!(read(&merged, [0, 6], [8, 6], 1000), all[1..2]);
        // One alone.
        let alone = Merged::open(folder.path(), &[Stream::Stderr]);
        assert_eq!(alone.end(), [0, 27]);
        assert_eq!(
            read(&alone, [0, 0], ALL, 1000),
            ["2begin\noops\nagain\nand again\n"]
        );
        assert_eq!(alone.place_of(Stream::Stderr, 12), [0, 12]);
        // Of a place in one stream the other's is known.
        assert_eq!(merged.place_of(Stream::Stdout, 9), [9, 11]);
        assert_eq!(merged.place_of(Stream::Stderr, 12), [14, 12]);
        assert_eq!(merged.place_of(Stream::Stderr, 27), [20, 27]);
    }

    #[test]
    fn who_reads_along_gets_everything_once_and_in_order() {
        const LINES: usize = 3000;
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().to_owned();
        let writer = std::thread::spawn(move || {
            let mut writer = Writer::new(&path);
            for number in 0..LINES {
                let stream = STREAMS[usize::from(number % 7 == 0 || number % 2 == 0)];
                writer.write(stream, &format!("{number}\n"));
            }
        });
        let mut at = [0, 0];
        let mut next = 0;
        while next < LINES {
            let merged = Merged::open(folder.path(), &STREAMS);
            for frame in merged.read(at, merged.end(), 100).expect("read") {
                at[frame.stream as usize] += frame.data.len() as u64;
                for line in String::from_utf8(frame.data).expect("text").lines() {
                    assert_eq!(line.parse(), Ok(next));
                    next += 1;
                }
            }
        }
        writer.join().expect("the writer");
    }

    #[test]
    fn what_a_task_puts_there_does_no_harm() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path();
        let order = "2 9\n9 9\n1 1\nx\n99999 2\n7 99999999999\n18446744073709551615 18446744073709551615\n5";
        for (name, text) in [
            ("stdout", "a\nb\n"),
            ("stderr", "c\n"),
            ("output.order", order),
        ] {
            fs::write(path.join(name), text).expect("write");
        }
        let merged = Merged::open(path, &STREAMS);
        let all = ["1a\n", "2c\n", "1b\n"];
        assert_eq!(read(&merged, [0, 0], ALL, 1000), all);
        assert_eq!(merged.before(merged.end(), 1000).expect("read"), [0, 0]);
        assert_eq!(read(&merged, ALL, ALL, 1000), [""; 0]);
        // One stream alone.
        fs::remove_file(path.join("stderr")).expect("remove");
        let merged = Merged::open(path, &STREAMS);
        assert_eq!(read(&merged, [2, 0], ALL, 1000), ["1b\n"]);
    }
}
