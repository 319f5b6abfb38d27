//! Unpacks archives into a sandbox, and nowhere else.
//!
//! What `tar` and `unzip` unpack is unpacked here, with the same result: links to anywhere,
//! members with a leading `/` or below a linked folder, named pipes, sparse files, members that
//! come twice. But an archive is hostile until proven otherwise, and may name `..`, go through
//! links of its own, or swell without end:
//!
//! - [`Beneath`] makes everything, so nothing is written or linked outside, or with more rights than
//!   the sandbox's owner has;
//! - there are no set-user-id bits, and devices for root alone;
//! - bytes and entries are counted while unpacking, and no more is written than the disk can miss;
//! - what is held in memory has a bound: headers, dictionaries, holes, links that have to wait.
//!
//! Two things differ from `tar`: a hard link may come before its file, and the owner may always
//! write to his folders, so that read-only ones with files in them need no second pass.

use crate::users::User;
use std::{
    cell::Cell,
    ffi::OsStr,
    fs::File,
    io::{self, BufRead, Read, Seek, SeekFrom, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, SystemTime},
};
use tepui_beneath::Beneath;
use tepui_model::truncate::{MAX_NAME, cut};

/// What is unpacked, by its name alone. The content says how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Files in a `tar` or `zip` archive.
    Archive,
    /// One compressed file.
    Compressed,
}

impl Format {
    /// The names that Mesos' fetcher unpacks.
    pub fn of(name: &str) -> Option<Format> {
        const ARCHIVES: [&str; 8] = [
            ".tar", ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip",
        ];
        let ends = |suffix: &str| name.len() > suffix.len() && name.ends_with(suffix);
        if ARCHIVES.into_iter().any(ends) {
            Some(Format::Archive)
        } else {
            ends(".gz").then_some(Format::Compressed)
        }
    }
}

/// Bounds and circumstances of one extraction.
pub(crate) struct Extraction<'a> {
    pub destination: &'a Path,
    pub user: Option<&'a User>,
    pub max_bytes: u64,
    pub max_entries: u64,
    /// Set when nobody waits for the result any more.
    pub cancelled: &'a AtomicBool,
}

/// Unpacks `archive`, which has this name; the error says which entry and why.
pub(crate) fn extract(
    archive: File,
    name: &str,
    format: Format,
    to: &Extraction<'_>,
) -> Result<(), String> {
    let mut file = io::BufReader::with_capacity(64 << 10, archive);
    file.rewind().map_err(text)?;
    let beneath = Beneath::open(to.destination)?;
    let mut writer = Writer {
        to,
        room: beneath.room(),
        beneath,
        bytes: 0,
        entries: 0,
    };
    if format == Format::Compressed {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        // At the top, wherever the compressed file lies: so does Mesos.
        let name = Path::new(name).file_name().ok_or("no file name")?;
        let mut content = flate2::bufread::MultiGzDecoder::new(file);
        return writer.file(Path::new(name), 0o644, None, &mut content);
    }
    // Names lie: many a `.tar` is compressed, and many a `.tgz` with another method.
    let head = file.fill_buf().map_err(text)?;
    if head.starts_with(&[0x1f, 0x8b]) {
        writer.tar(flate2::bufread::MultiGzDecoder::new(file))
    } else if head.starts_with(b"BZh") {
        writer.tar(bzip2::bufread::MultiBzDecoder::new(file))
    } else if head.starts_with(b"\xfd7zXZ\0") {
        let decoder =
            xz2::stream::Stream::new_stream_decoder(MAX_MEMORY, xz2::stream::CONCATENATED);
        let decoder = decoder.map_err(|error| error.to_string())?;
        writer.tar(xz2::bufread::XzDecoder::new_stream(file, decoder))
    } else if head.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) {
        Err("compressed with zstd, which is not supported: use gzip, bzip2 or xz".into())
    } else if head.starts_with(b"PK") || name.ends_with(".zip") {
        // One that unpacks itself begins as a program.
        writer.zip(file)
    } else {
        writer.tar(file)
    }
}

struct Writer<'a> {
    to: &'a Extraction<'a>,
    beneath: Beneath,
    /// Bytes that may still be written, holes not counted.
    room: u64,
    bytes: u64,
    entries: u64,
}

impl Writer<'_> {
    fn tar(&mut self, mut content: impl Read) -> Result<(), String> {
        let mut first = Vec::new();
        let read = content.by_ref().take(512).read_to_end(&mut first);
        read.map_err(text)?;
        // The name of the whole archive (`tar --label`): a header without a size.
        if first.get(156) == Some(&b'V') {
            first.clear();
        }
        let left = Cell::new(0);
        let mut archive = tar::Archive::new(Bounded {
            content: first.chain(content),
            left: &left,
            what: "an entry with endless headers",
        });
        let mut entries = archive.entries().map_err(text)?;
        let mut next = || {
            left.set(MAX_HEADERS);
            let entry = entries.next();
            left.set(u64::MAX);
            entry
        };
        // Hard links whose files are still to come.
        let mut waiting: Vec<(PathBuf, PathBuf)> = Vec::new();
        let mut waiting_bytes = 0;
        while let Some(entry) = next() {
            let mut entry = entry.map_err(text)?;
            let mut path = entry.path().map_err(text)?.into_owned();
            let named = |path: &Path, error: String| format!("entry {}: {error}", shown(path));
            self.count_entry().map_err(|it| named(&path, it))?;
            let mode = entry.header().mode().unwrap_or(0o644);
            let modified = entry.header().mtime().ok();
            let link = entry.link_name().map_err(text)?.map(|it| it.into_owned());
            let target = || link.as_deref().ok_or("a link without a target");
            // The oldest archives know folders by their last letter alone.
            let is_folder = entry.path_bytes().ends_with(b"/");
            let result = match entry.header().entry_type().as_byte() {
                b'5' | b'D' => self.folder(&path, mode),
                b'2' => target()
                    .map_err(Into::into)
                    .and_then(|it| Ok(self.beneath.symlink(&path, it)?)),
                b'1' => match target().map(|it| self.beneath.hard_link(&path, it)) {
                    Ok(Ok(false)) => {
                        let target = target()?.to_owned();
                        waiting_bytes += path.as_os_str().len() + target.as_os_str().len();
                        waiting.push((path.clone(), target));
                        match waiting_bytes + waiting.len() * size_of::<(PathBuf, PathBuf)>() {
                            ..=MAX_WAITING => Ok(()),
                            _ => Err(format!(
                                "more than {} of hard links before their files",
                                crate::messages::bytes(MAX_WAITING as u64)
                            )),
                        }
                    }
                    Ok(other) => Ok(other.map(drop)?),
                    Err(error) => Err(error.into()),
                },
                b'6' => Ok(self.beneath.fifo(&path, mode & 0o755)?),
                b'3' | b'4' => self.device(&path, entry.header()),
                // A header for all members.
                b'g' => Ok(()),
                _ if is_folder => self.folder(&path, mode),
                // Whatever else there may be, `tar` takes it for a file.
                _ => match Sparse::of(&mut entry) {
                    Ok(None) => self.file(&path, mode, modified, &mut entry),
                    Ok(Some((name, map))) => {
                        path = name.unwrap_or(path);
                        self.file(&path, mode, modified, &mut Sparse::new(map, &mut entry))
                    }
                    Err(error) => Err(error),
                },
            };
            result.map_err(|it| named(&path, it))?;
        }
        for (path, target) in waiting {
            if !self.beneath.hard_link(&path, &target)? {
                let (path, target) = (shown(&path), shown(&target));
                return Err(format!(
                    "entry {path}: a hard link to {target}, which is not there"
                ));
            }
        }
        Ok(())
    }

    fn zip(&mut self, content: impl Read + Seek) -> Result<(), String> {
        // What it holds is listed at its end, and that list is held in memory.
        let left = Cell::new(MAX_LIST);
        let content = Bounded {
            content,
            left: &left,
            what: "a list of entries that is too long",
        };
        let mut archive = zip::ZipArchive::new(content).map_err(|it| it.to_string())?;
        left.set(u64::MAX);
        for at in 0..archive.len() {
            let mut entry = archive.by_index(at).map_err(|it| it.to_string())?;
            let mut name = entry.name().map_err(|it| it.to_string())?.into_owned();
            // Some programs of Windows write their own separators.
            if !name.contains('/') {
                name = name.replace('\\', "/");
            }
            let path = Path::new(&name);
            let mode = entry.unix_mode().unwrap_or(0o644);
            let modified = entry.extra_data_fields().find_map(|it| match it {
                zip::ExtraField::ExtendedTimestamp(it) => it.mod_time(),
                _ => None,
            });
            self.count_entry()
                .and_then(|()| {
                    if entry.is_symlink() {
                        let mut target = Vec::new();
                        // A path longer than the kernel takes is none.
                        let most = libc::PATH_MAX as u64;
                        (&mut entry)
                            .take(most)
                            .read_to_end(&mut target)
                            .map_err(text)?;
                        let target = Path::new(OsStr::from_bytes(&target));
                        Ok(self.beneath.symlink(path, target)?)
                    } else if name.ends_with('/') {
                        self.folder(path, mode)
                    } else if matches!(mode & libc::S_IFMT, 0 | libc::S_IFREG) {
                        self.file(path, mode, modified.map(u64::from), &mut entry)
                    } else {
                        Err("only files, folders and links are allowed".into())
                    }
                })
                .map_err(|error: String| format!("entry {}: {error}", cut(&name, MAX_NAME)))?;
        }
        Ok(())
    }

    fn count_entry(&mut self) -> Result<(), String> {
        self.entries += 1;
        if self.entries > self.to.max_entries {
            return Err(format!("more than {} entries", self.to.max_entries));
        }
        Ok(())
    }

    /// As `tar`, which the kernel lets make devices for root alone. An agent that is root's must
    /// not lend that right.
    fn device(&self, path: &Path, header: &tar::Header) -> Result<(), String> {
        if self.to.user.is_none_or(|it| it.uid != 0) {
            return Err("devices are for tasks of root alone".into());
        }
        let number = |it: io::Result<Option<u32>>| it.map(Option::unwrap_or_default).map_err(text);
        let number = (
            number(header.device_major())?,
            number(header.device_minor())?,
        );
        let is_block = header.entry_type().is_block_special();
        let mode = header.mode().unwrap_or(0o600) & 0o777;
        Ok(self.beneath.device(path, is_block, number, mode)?)
    }

    fn folder(&self, path: &Path, mode: u32) -> Result<(), String> {
        Ok(self.beneath.folder(path, mode & 0o755 | 0o700)?)
    }

    fn file(
        &mut self,
        path: &Path,
        mode: u32,
        modified: Option<u64>,
        content: &mut dyn Read,
    ) -> Result<(), String> {
        // Set-user-id bits and the like stay behind, as does writing by others.
        let mut file = self.beneath.file(path, mode & 0o755 | 0o400)?;
        let mut buffer = vec![0; 64 << 10];
        let mut length = 0;
        loop {
            if self.to.cancelled.load(Ordering::Relaxed) {
                return Err("cancelled".into());
            }
            let count = match content.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.to_string()),
            };
            self.bytes += count as u64;
            length += count as u64;
            if self.bytes > self.to.max_bytes {
                return Err(format!(
                    "unpacks to more than the limit of {}",
                    crate::messages::bytes(self.to.max_bytes)
                ));
            }
            // Holes stay holes.
            if count == buffer.len() && buffer.iter().all(|it| *it == 0) {
                file.seek(SeekFrom::Current(count as i64)).map_err(text)?;
            } else {
                let room = self.room.checked_sub(count as u64);
                self.room = room.ok_or("unpacks to more than the disk has room for")?;
                file.write_all(&buffer[..count]).map_err(text)?;
            }
        }
        file.set_len(length).map_err(text)?;
        // Compiled Python is valid for a source of one time only.
        match modified.and_then(|it| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(it))) {
            Some(time) => file.set_modified(time).map_err(text),
            None => Ok(()),
        }
    }
}

/// Most bytes of the headers of one entry, which are held in memory.
const MAX_HEADERS: u64 = 1 << 20;

/// Most bytes of the list in a `zip` file: some 150,000 entries with names of usual length.
const MAX_LIST: u64 = 16 << 20;

/// Most bytes of hard links that wait for their files.
const MAX_WAITING: usize = 16 << 20;

/// Most memory that may be needed to read an `xz` file; `xz -9` needs half of it.
const MAX_MEMORY: u64 = 128 << 20;

/// A reader that fails behind so many bytes.
struct Bounded<'a, R> {
    content: R,
    left: &'a Cell<u64>,
    /// What it is then.
    what: &'static str,
}

impl<R: Seek> Seek for Bounded<'_, R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.content.seek(to)
    }
}

impl<R: Read> Read for Bounded<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.left.get();
        if left == 0 {
            return Err(io::Error::other(self.what));
        }
        let most = usize::try_from(left).map_or(buffer.len(), |it| it.min(buffer.len()));
        let count = self.content.read(&mut buffer[..most])?;
        self.left.set(left - count as u64);
        Ok(count)
    }
}

/// Pieces of one file with holes that are held in memory: 16 MB.
const MAX_PIECES: u64 = 1 << 20;

/// Pieces of a file with holes: where each begins, and how long it is.
type Map = Vec<(u64, u64)>;

/// A file with holes as the newer formats of `tar` write it: the map of its pieces, then the
/// pieces. (Those of the old format are put together by the library.)
struct Sparse<R> {
    /// The pieces ahead, the next one last; behind the last an empty one at the file's end.
    pieces: Map,
    at: u64,
    content: R,
}

impl<R: Read> Sparse<R> {
    fn new(mut pieces: Map, content: R) -> Sparse<R> {
        pieces.reverse();
        Sparse {
            pieces,
            at: 0,
            content,
        }
    }
}

impl Sparse<()> {
    /// The true name and the map, if it is such a file. Reads the map off its content.
    fn of(entry: &mut tar::Entry<'_, impl Read>) -> Result<Option<(Option<PathBuf>, Map)>, String> {
        let mut in_content = false;
        let (mut size, mut name) = (None, None);
        let mut numbers = Vec::new();
        for it in entry.pax_extensions().map_err(text)?.into_iter().flatten() {
            let it = it.map_err(text)?;
            match it.key().unwrap_or_default() {
                "GNU.sparse.major" => in_content = it.value_bytes() == b"1",
                "GNU.sparse.realsize" | "GNU.sparse.size" => {
                    size = Some(number(it.value_bytes())?);
                }
                "GNU.sparse.name" => {
                    name = Some(PathBuf::from(OsStr::from_bytes(it.value_bytes())))
                }
                // The versions before had the map here: number by number, or as one list.
                "GNU.sparse.offset" | "GNU.sparse.numbytes" | "GNU.sparse.map" => {
                    for digits in it.value_bytes().split(|it| *it == b',') {
                        numbers.push(number(digits)?);
                    }
                }
                _ => {}
            }
        }
        let Some(size) = size else {
            return Ok(None);
        };
        let mut pieces: Map = match in_content {
            true => Sparse::map(entry)?,
            false => numbers.chunks_exact(2).map(|it| (it[0], it[1])).collect(),
        };
        pieces.push((size, 0));
        Ok(Some((name, pieces)))
    }

    /// Reads the map that stands before the pieces.
    fn map(entry: &mut tar::Entry<'_, impl Read>) -> Result<Map, String> {
        // Numbers, a line each, filled up to a whole block: how many pieces, then the pieces.
        let mut read = 0_usize;
        let mut line = || {
            let mut digits = Vec::new();
            let mut byte = [0];
            loop {
                entry.read_exact(&mut byte).map_err(text)?;
                read += 1;
                match byte[0] {
                    b'\n' => return Ok((number(&digits)?, read)),
                    digit if digits.len() < 20 => digits.push(digit),
                    _ => return Err("a map of holes that is none".to_owned()),
                }
            }
        };
        let (count, mut read) = line()?;
        if count > MAX_PIECES {
            return Err(format!("more than {MAX_PIECES} holes"));
        }
        let mut pieces = Vec::new();
        for _ in 0..count {
            let (offset, (length, now)) = (line()?.0, line()?);
            read = now;
            pieces.push((offset, length));
        }
        let rest = (read.next_multiple_of(512) - read) as u64;
        io::copy(&mut entry.take(rest), &mut io::sink()).map_err(text)?;
        Ok(pieces)
    }
}

impl<R: Read> Read for Sparse<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some((offset, length)) = self.pieces.last_mut() {
            let most =
                |left: u64| usize::try_from(left).map_or(buffer.len(), |it| it.min(buffer.len()));
            if self.at < *offset {
                let count = most(*offset - self.at);
                buffer[..count].fill(0);
                self.at += count as u64;
                return Ok(count);
            }
            if *length > 0 {
                let most = most(*length);
                let count = self.content.read(&mut buffer[..most])?;
                if count == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                self.at += count as u64;
                *offset += count as u64;
                *length -= count as u64;
                return Ok(count);
            }
            self.pieces.pop();
        }
        Ok(0)
    }
}

fn number(digits: &[u8]) -> Result<u64, String> {
    let digits = std::str::from_utf8(digits)
        .ok()
        .and_then(|it| it.parse().ok());
    digits.ok_or_else(|| "a map of holes that is none".to_owned())
}

/// A name of the archive's, as a message may have it.
fn shown(path: &Path) -> String {
    cut(&path.to_string_lossy(), MAX_NAME).into_owned()
}

fn text(error: io::Error) -> String {
    let packed = error.get_ref().and_then(|it| it.downcast_ref());
    match packed {
        Some(xz2::stream::Error::MemLimit) => format!(
            "it cannot be unpacked with {} of memory: pack it with `xz -9` at most",
            crate::messages::bytes(MAX_MEMORY)
        ),
        _ => error.to_string(),
    }
}

#[cfg(test)]
#[path = "archive_tests.rs"]
mod tests;
