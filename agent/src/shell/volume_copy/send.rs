//! Reads a volume, which a task may be changing.

use super::{
    Digest, MAX_ENTRIES, PIECE_BYTES, at, attributes, digest, inside, to_bytes, write_record,
};
use bytes::Bytes;
use rustix::{
    fs::{Mode, OFlags, SeekFrom},
    io::Errno,
};
use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File, Metadata},
    io::{self, Write},
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};
use tepui_protocol::volumes::{CopyEntry, CopyPiece, copy_entry::Form, copy_record::Kind};

/// A file that has changed this shortly before a pass may change again without a new time.
const TIME_GRANULARITY_SECONDS: i64 = 2;

/// The regular files that a pass has sent.
#[derive(Debug, Default)]
pub(crate) struct Manifest(HashMap<PathBuf, SentFile>);

#[derive(Debug)]
struct SentFile {
    /// `None` if it may change without getting another.
    stamp: Option<Stamp>,
    /// By offset.
    pieces: Vec<(u64, Digest)>,
}

/// A file's inode, size and time of change.
type Stamp = (u64, u64, i64, i64);

fn stamp(file: &Metadata) -> Stamp {
    (file.ino(), file.len(), file.ctime(), file.ctime_nsec())
}

/// Writes one pass over `dir`, as a difference to the `previous` one. A failure is written too. Unless
/// it `is_last`, entries may vanish meanwhile. Blocks.
pub(crate) fn send(
    dir: &Path,
    previous: Manifest,
    is_last: bool,
    output: &mut (impl Write + Send),
) -> io::Result<Manifest> {
    let result = inside(dir, || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = i64::try_from(now.unwrap_or_default().as_secs()).unwrap_or_default();
        if !is_last {
            // A write to a mapped page sets the file's time only if the page was clean.
            rustix::fs::syncfs(File::open(".")?)?;
        }
        let pass = Pass {
            output: &mut *output,
            previous,
            sent: Manifest::default(),
            first_names: HashMap::new(),
            settled_before: now - TIME_GRANULARITY_SECONDS,
            entries: 0,
        };
        pass.run(is_last)
    });
    if let Err(error) = &result {
        write_record(output, Kind::Failure(error.to_string()))?;
    }
    output.flush().and(result)
}

struct Pass<'a, W> {
    output: &'a mut W,
    previous: Manifest,
    sent: Manifest,
    /// The first path of each file with several, by device and inode.
    first_names: HashMap<(u64, u64), PathBuf>,
    settled_before: i64,
    entries: u64,
}

impl<W: Write> Pass<'_, W> {
    fn run(mut self, is_last: bool) -> io::Result<Manifest> {
        let mut remaining = vec![PathBuf::from(".")];
        while let Some(path) = remaining.pop() {
            match self.send_path(&path) {
                Ok(children) => remaining.extend(children),
                Err(error) if !is_last && has_vanished(&error) => {}
                Err(error) => return Err(at(&path)(error)),
            }
            if self.entries + remaining.len() as u64 > MAX_ENTRIES {
                let message = format!("the volume has more than {MAX_ENTRIES} files");
                return Err(io::Error::other(message));
            }
        }
        write_record(self.output, Kind::End(self.entries))?;
        Ok(self.sent)
    }

    /// Returns what a directory holds.
    fn send_path(&mut self, path: &Path) -> io::Result<BTreeSet<PathBuf>> {
        let metadata = fs::symlink_metadata(path)?;
        let (inode, mut children) = ((metadata.dev(), metadata.ino()), BTreeSet::new());
        let mut entry = attributes::describe(path, &metadata, Form::Whole);
        if let Some(first) = self.first_names.get(&inode) {
            (entry.form, entry.link_target) = (Form::HardLink.into(), to_bytes(first));
            self.send_entry(entry)?;
            return Ok(children);
        }
        if metadata.is_file() {
            self.send_file(path, &metadata)?;
        } else {
            if metadata.is_dir() {
                let paths = fs::read_dir(path)?.map(|child| Ok(child?.path()));
                children = paths.collect::<io::Result<_>>()?;
            } else if metadata.is_symlink() {
                entry.link_target = to_bytes(&fs::read_link(path)?);
            }
            entry.attributes = attributes::read_extended(path)?;
            self.send_entry(entry)?;
        }
        if !metadata.is_dir() && metadata.nlink() > 1 {
            self.first_names.insert(inode, path.to_owned());
        }
        Ok(children)
    }

    fn send_entry(&mut self, entry: CopyEntry) -> io::Result<()> {
        self.entries += 1;
        write_record(self.output, Kind::Entry(entry))
    }

    fn send_file(&mut self, path: &Path, listed: &Metadata) -> io::Result<()> {
        let previous = match self.previous.0.remove(path) {
            Some(previous) if previous.stamp == Some(stamp(listed)) => {
                self.sent.0.insert(path.to_owned(), previous);
                return self.send_entry(attributes::describe(path, listed, Form::Unchanged));
            }
            previous => previous,
        };
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let form = previous.as_ref().map_or(Form::Whole, |_| Form::Changed);
        let mut entry = attributes::describe(path, &metadata, form);
        entry.attributes = attributes::read_extended(path)?;
        self.send_entry(entry)?;
        let known = previous.map_or(Vec::new(), |previous| previous.pieces);
        let sent = SentFile {
            pieces: self.send_pieces(&file, metadata.len(), &known)?,
            stamp: (metadata.ctime() < self.settled_before).then(|| stamp(&metadata)),
        };
        self.sent.0.insert(path.to_owned(), sent);
        Ok(())
    }

    fn send_pieces(
        &mut self,
        file: &File,
        size: u64,
        known: &[(u64, Digest)],
    ) -> io::Result<Vec<(u64, Digest)>> {
        let (mut pieces, mut buffer) = (Vec::new(), vec![0; size.min(PIECE_BYTES) as usize]);
        let (mut offset, mut data_end) = (0, 0);
        while offset < size {
            if offset >= data_end {
                let Some(data) = next_data(file, offset)? else {
                    break;
                };
                (offset, data_end) = (data.0, data.1.min(size));
                continue;
            }
            let end = data_end.min((offset / PIECE_BYTES + 1) * PIECE_BYTES);
            let length = file.read_at(&mut buffer[..(end - offset) as usize], offset)?;
            if length == 0 {
                break;
            }
            let piece = (offset, digest(&buffer[..length]));
            let is_new = known.binary_search(&piece).is_err();
            let record = CopyPiece {
                offset,
                length: length as u32,
                digest: Bytes::copy_from_slice(&piece.1),
                data: is_new.then(|| Bytes::copy_from_slice(&buffer[..length])),
            };
            write_record(self.output, Kind::Piece(record))?;
            pieces.push(piece);
            offset += length as u64;
        }
        Ok(pieces)
    }
}

/// Returns the start and the end of the first data at or after `offset`.
fn next_data(file: &File, offset: u64) -> io::Result<Option<(u64, u64)>> {
    let start = rustix::fs::seek(file, SeekFrom::Data(offset));
    let range = start.and_then(|start| Ok((start, rustix::fs::seek(file, SeekFrom::Hole(start))?)));
    match range {
        Err(Errno::NXIO) => Ok(None),
        range => Ok(Some(range?)),
    }
}

/// Returns whether an entry was removed or replaced after it was listed.
fn has_vanished(error: &io::Error) -> bool {
    let replaced = [Errno::NOTDIR, Errno::LOOP, Errno::INVAL, Errno::NXIO];
    error.kind() == io::ErrorKind::NotFound
        || Errno::from_io_error(error).is_some_and(|errno| replaced.contains(&errno))
}
