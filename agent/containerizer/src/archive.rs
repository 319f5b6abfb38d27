//! Extracts archives into a sandbox without writing outside it.
//!
//! Accepts what `tar` and `unzip` accept, with the same result: symlinks to any target, entries
//! with a leading `/` or below a symlinked directory, named pipes, sparse files and duplicate
//! entries. Archives are untrusted, however. They may contain `..`, traverse their own symlinks, or
//! be decompression bombs, so:
//!
//! - all files are created through [`SafeDir`], which never writes or links outside the sandbox or
//!   uses more permissions than the sandbox's owner has;
//! - setuid bits are dropped, and device nodes are created only for root tasks;
//! - bytes and entries are counted during extraction, and writes stop at the disk's free-space
//!   reserve;
//! - memory use is limited for headers, compression dictionaries, sparse maps and pending hard
//!   links.
//!
//! There are two differences from `tar`: a hard link may precede its target, and directories are
//! always writable by their owner, so that read-only directories need no second pass.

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
use tepui_model::truncate::{MAX_NAME, truncate_str};
use tepui_safe_fs::SafeDir;

/// The kind of file to extract, determined by its name. The compression method is detected from the
/// content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArchiveFormat {
    /// A `tar` or `zip` archive.
    Archive,
    /// A single gzip-compressed file.
    Compressed,
}

impl ArchiveFormat {
    /// Returns the format for the file name suffixes that the Mesos fetcher extracts.
    pub fn from_file_name(name: &str) -> Option<ArchiveFormat> {
        const ARCHIVES: [&str; 8] = [
            ".tar", ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip",
        ];
        let has_suffix = |suffix: &str| name.len() > suffix.len() && name.ends_with(suffix);
        if ARCHIVES.into_iter().any(has_suffix) {
            Some(ArchiveFormat::Archive)
        } else {
            has_suffix(".gz").then_some(ArchiveFormat::Compressed)
        }
    }
}

/// Destination and limits of one extraction.
pub(crate) struct ExtractOptions<'a> {
    pub destination: &'a Path,
    pub user: Option<&'a User>,
    pub max_bytes: u64,
    pub max_entries: u64,
    /// Set when the caller has stopped waiting for the result.
    pub cancelled: &'a AtomicBool,
}

/// Extracts `archive`, whose file name is `name`. The error names the entry and the cause.
pub(crate) fn extract(
    archive: File,
    name: &str,
    format: ArchiveFormat,
    options: &ExtractOptions<'_>,
) -> Result<(), String> {
    let mut file = io::BufReader::with_capacity(64 << 10, archive);
    file.rewind().map_err(io_error_message)?;
    let dir = SafeDir::open(options.destination)?;
    let mut extractor = Extractor {
        options,
        available_bytes: dir.available_bytes(),
        dir,
        extracted_bytes: 0,
        entry_count: 0,
    };
    if format == ArchiveFormat::Compressed {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        // As in Mesos, the result goes to the top of the destination, wherever the compressed file
        // is.
        let name = Path::new(name)
            .file_name()
            .ok_or("the compressed file has no file name")?;
        let mut content = flate2::bufread::MultiGzDecoder::new(file);
        return extractor.write_file(Path::new(name), 0o644, None, &mut content);
    }
    // Suffixes are unreliable: a `.tar` is often compressed, and a `.tgz` often uses another
    // method.
    let magic = file.fill_buf().map_err(io_error_message)?;
    if magic.starts_with(&[0x1f, 0x8b]) {
        extractor.extract_tar(flate2::bufread::MultiGzDecoder::new(file))
    } else if magic.starts_with(b"BZh") {
        extractor.extract_tar(bzip2::bufread::MultiBzDecoder::new(file))
    } else if magic.starts_with(b"\xfd7zXZ\0") {
        let decoder =
            xz2::stream::Stream::new_stream_decoder(MAX_XZ_MEMORY, xz2::stream::CONCATENATED);
        let decoder = decoder.map_err(|error| error.to_string())?;
        extractor.extract_tar(xz2::bufread::XzDecoder::new_stream(file, decoder))
    } else if magic.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) {
        Err("compressed with zstd, which is not supported: use gzip, bzip2 or xz".into())
    } else if magic.starts_with(b"PK") || name.ends_with(".zip") {
        // A self-extracting zip file starts with an executable instead of `PK`.
        extractor.extract_zip(file)
    } else {
        extractor.extract_tar(file)
    }
}

struct Extractor<'a> {
    options: &'a ExtractOptions<'a>,
    dir: SafeDir,
    /// Disk space that may still be used, in bytes. Holes do not count.
    available_bytes: u64,
    extracted_bytes: u64,
    entry_count: u64,
}

impl Extractor<'_> {
    fn extract_tar(&mut self, mut content: impl Read) -> Result<(), String> {
        let mut first_block = Vec::new();
        let read = content.by_ref().take(512).read_to_end(&mut first_block);
        read.map_err(io_error_message)?;
        // Skip a volume label (`tar --label`), whose header has no size.
        if first_block.get(156) == Some(&b'V') {
            first_block.clear();
        }
        let remaining = Cell::new(0);
        let mut archive = tar::Archive::new(SizeLimitedReader {
            inner: first_block.chain(content),
            remaining: &remaining,
            limit_error: "entry headers are too large",
        });
        let mut entries = archive.entries().map_err(io_error_message)?;
        let mut next = || {
            remaining.set(MAX_HEADER_BYTES);
            let entry = entries.next();
            remaining.set(u64::MAX);
            entry
        };
        // Hard links whose targets have not been extracted yet.
        let mut pending_links: Vec<(PathBuf, PathBuf)> = Vec::new();
        let mut pending_bytes = 0;
        while let Some(entry) = next() {
            let mut entry = entry.map_err(io_error_message)?;
            let mut path = entry.path().map_err(io_error_message)?.into_owned();
            let entry_error =
                |path: &Path, error: String| format!("entry {}: {error}", display_path(path));
            self.count_entry().map_err(|it| entry_error(&path, it))?;
            let mode = entry.header().mode().unwrap_or(0o644);
            let modified = entry.header().mtime().ok();
            let link = entry
                .link_name()
                .map_err(io_error_message)?
                .map(|it| it.into_owned());
            let target = || link.as_deref().ok_or("link has no target");
            // The oldest tar format marks directories only by a trailing slash.
            let is_dir = entry.path_bytes().ends_with(b"/");
            let result = match entry.header().entry_type().as_byte() {
                b'5' | b'D' => self.create_dir(&path, mode),
                b'2' => target()
                    .map_err(Into::into)
                    .and_then(|it| Ok(self.dir.symlink(&path, it)?)),
                b'1' => match target().map(|it| self.dir.hard_link(&path, it)) {
                    Ok(Ok(false)) => {
                        let target = target()?.to_owned();
                        pending_bytes += path.as_os_str().len() + target.as_os_str().len();
                        pending_links.push((path.clone(), target));
                        match pending_bytes + pending_links.len() * size_of::<(PathBuf, PathBuf)>()
                        {
                            ..=MAX_PENDING_LINK_BYTES => Ok(()),
                            _ => Err(format!(
                                "more than {} of hard links precede their targets",
                                crate::messages::format_bytes(MAX_PENDING_LINK_BYTES as u64)
                            )),
                        }
                    }
                    Ok(other) => Ok(other.map(drop)?),
                    Err(error) => Err(error.into()),
                },
                b'6' => Ok(self.dir.create_fifo(&path, mode & 0o755)?),
                b'3' | b'4' => self.create_device(&path, entry.header()),
                // A global pax header.
                b'g' => Ok(()),
                _ if is_dir => self.create_dir(&path, mode),
                // Like `tar`, treat any other entry type as a regular file.
                _ => match SparseReader::parse_headers(&mut entry) {
                    Ok(None) => self.write_file(&path, mode, modified, &mut entry),
                    Ok(Some((name, map))) => {
                        path = name.unwrap_or(path);
                        self.write_file(
                            &path,
                            mode,
                            modified,
                            &mut SparseReader::new(map, &mut entry),
                        )
                    }
                    Err(error) => Err(error),
                },
            };
            result.map_err(|it| entry_error(&path, it))?;
        }
        for (path, target) in pending_links {
            if !self.dir.hard_link(&path, &target)? {
                let (path, target) = (display_path(&path), display_path(&target));
                return Err(format!(
                    "entry {path}: hard link target {target} does not exist"
                ));
            }
        }
        Ok(())
    }

    fn extract_zip(&mut self, inner: impl Read + Seek) -> Result<(), String> {
        // The central directory at the end of the file is loaded into memory, so limit its size.
        let remaining = Cell::new(MAX_ZIP_DIRECTORY_BYTES);
        let inner = SizeLimitedReader {
            inner,
            remaining: &remaining,
            limit_error: "zip central directory is too large",
        };
        let mut archive = zip::ZipArchive::new(inner).map_err(|it| it.to_string())?;
        remaining.set(u64::MAX);
        for index in 0..archive.len() {
            let mut entry = archive.by_index(index).map_err(|it| it.to_string())?;
            let mut name = entry.name().map_err(|it| it.to_string())?.into_owned();
            // Some Windows tools use backslashes as separators.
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
                        // The kernel rejects longer paths anyway.
                        let max_len = libc::PATH_MAX as u64;
                        (&mut entry)
                            .take(max_len)
                            .read_to_end(&mut target)
                            .map_err(io_error_message)?;
                        let target = Path::new(OsStr::from_bytes(&target));
                        Ok(self.dir.symlink(path, target)?)
                    } else if name.ends_with('/') {
                        self.create_dir(path, mode)
                    } else if matches!(mode & libc::S_IFMT, 0 | libc::S_IFREG) {
                        self.write_file(path, mode, modified.map(u64::from), &mut entry)
                    } else {
                        Err("only regular files, directories and symlinks are allowed".into())
                    }
                })
                .map_err(|error: String| {
                    format!("entry {}: {error}", truncate_str(&name, MAX_NAME))
                })?;
        }
        Ok(())
    }

    fn count_entry(&mut self) -> Result<(), String> {
        self.entry_count += 1;
        if self.entry_count > self.options.max_entries {
            return Err(format!("more than {} entries", self.options.max_entries));
        }
        Ok(())
    }

    /// Creates a device node. The kernel allows `tar` to do this only as root, so an agent that
    /// runs as root must not do it for other users.
    fn create_device(&self, path: &Path, header: &tar::Header) -> Result<(), String> {
        if self.options.user.is_none_or(|it| it.uid != 0) {
            return Err("device nodes are allowed only for tasks that run as root".into());
        }
        let number = |it: io::Result<Option<u32>>| {
            it.map(Option::unwrap_or_default).map_err(io_error_message)
        };
        let number = (
            number(header.device_major())?,
            number(header.device_minor())?,
        );
        let is_block = header.entry_type().is_block_special();
        let mode = header.mode().unwrap_or(0o600) & 0o777;
        Ok(self.dir.create_device(path, is_block, number, mode)?)
    }

    fn create_dir(&self, path: &Path, mode: u32) -> Result<(), String> {
        Ok(self.dir.create_dir(path, mode & 0o755 | 0o700)?)
    }

    fn write_file(
        &mut self,
        path: &Path,
        mode: u32,
        modified: Option<u64>,
        content: &mut dyn Read,
    ) -> Result<(), String> {
        // Drop the setuid, setgid and sticky bits, and write permission for group and others.
        let mut file = self.dir.create_file(path, mode & 0o755 | 0o400)?;
        let mut buffer = vec![0; 64 << 10];
        let mut length = 0;
        loop {
            if self.options.cancelled.load(Ordering::Relaxed) {
                return Err("cancelled".into());
            }
            let count = match content.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.to_string()),
            };
            self.extracted_bytes += count as u64;
            length += count as u64;
            if self.extracted_bytes > self.options.max_bytes {
                return Err(format!(
                    "unpacks to more than the limit of {}",
                    crate::messages::format_bytes(self.options.max_bytes)
                ));
            }
            // Skip blocks of zeros, to keep sparse files sparse.
            if count == buffer.len() && buffer.iter().all(|it| *it == 0) {
                file.seek(SeekFrom::Current(count as i64))
                    .map_err(io_error_message)?;
            } else {
                let remaining = self.available_bytes.checked_sub(count as u64);
                self.available_bytes =
                    remaining.ok_or("unpacks to more than the disk has room for")?;
                file.write_all(&buffer[..count]).map_err(io_error_message)?;
            }
        }
        file.set_len(length).map_err(io_error_message)?;
        // Preserve the mtime: compiled Python files are valid only if their source's mtime matches.
        match modified.and_then(|it| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(it))) {
            Some(time) => file.set_modified(time).map_err(io_error_message),
            None => Ok(()),
        }
    }
}

/// Maximum size of one entry's headers, which are held in memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// Maximum size of a `zip` central directory: about 150,000 entries with typical names.
const MAX_ZIP_DIRECTORY_BYTES: u64 = 16 << 20;

/// Maximum memory for hard links whose targets have not been extracted yet.
const MAX_PENDING_LINK_BYTES: usize = 16 << 20;

/// Memory limit of the `xz` decoder; files from `xz -9` need half of it.
const MAX_XZ_MEMORY: u64 = 128 << 20;

/// A reader that fails once its byte limit is used up.
struct SizeLimitedReader<'a, R> {
    inner: R,
    remaining: &'a Cell<u64>,
    /// Error message when the limit is reached.
    limit_error: &'static str,
}

impl<R: Seek> Seek for SizeLimitedReader<'_, R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.inner.seek(position)
    }
}

impl<R: Read> Read for SizeLimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = self.remaining.get();
        if remaining == 0 {
            return Err(io::Error::other(self.limit_error));
        }
        let max_len = usize::try_from(remaining).map_or(buffer.len(), |it| it.min(buffer.len()));
        let count = self.inner.read(&mut buffer[..max_len])?;
        self.remaining.set(remaining - count as u64);
        Ok(count)
    }
}

/// Maximum number of data segments in a sparse file. The map is held in memory and takes up to 16
/// MB.
const MAX_SPARSE_SEGMENTS: u64 = 1 << 20;

/// The data segments of a sparse file, as offset and length.
type SparseMap = Vec<(u64, u64)>;

/// Reads a sparse file in the pax formats of `tar`: a map of the data segments, then their data.
/// The `tar` crate handles the old GNU format itself.
struct SparseReader<R> {
    /// Remaining segments in reverse order. An empty segment marks the end of the file.
    segments: SparseMap,
    position: u64,
    inner: R,
}

impl<R: Read> SparseReader<R> {
    fn new(mut segments: SparseMap, inner: R) -> SparseReader<R> {
        segments.reverse();
        SparseReader {
            segments,
            position: 0,
            inner,
        }
    }
}

impl SparseReader<()> {
    /// Returns the real name and the segment map if the entry is a sparse file. Consumes the map if
    /// it is stored in the entry's content.
    fn parse_headers(
        entry: &mut tar::Entry<'_, impl Read>,
    ) -> Result<Option<(Option<PathBuf>, SparseMap)>, String> {
        let mut map_in_content = false;
        let (mut size, mut name) = (None, None);
        let mut numbers = Vec::new();
        for extension in entry
            .pax_extensions()
            .map_err(io_error_message)?
            .into_iter()
            .flatten()
        {
            let extension = extension.map_err(io_error_message)?;
            match extension.key().unwrap_or_default() {
                "GNU.sparse.major" => map_in_content = extension.value_bytes() == b"1",
                "GNU.sparse.realsize" | "GNU.sparse.size" => {
                    size = Some(parse_sparse_number(extension.value_bytes())?);
                }
                "GNU.sparse.name" => {
                    name = Some(PathBuf::from(OsStr::from_bytes(extension.value_bytes())))
                }
                // Sparse formats 0.0 and 0.1 store the map in the headers, as separate numbers or
                // as one list.
                "GNU.sparse.offset" | "GNU.sparse.numbytes" | "GNU.sparse.map" => {
                    for digits in extension.value_bytes().split(|it| *it == b',') {
                        numbers.push(parse_sparse_number(digits)?);
                    }
                }
                _ => {}
            }
        }
        let Some(size) = size else {
            return Ok(None);
        };
        let mut segments: SparseMap = if map_in_content {
            SparseReader::read_map(entry)?
        } else {
            let (pairs, _) = numbers.as_chunks();
            pairs
                .iter()
                .map(|&[offset, length]| (offset, length))
                .collect()
        };
        segments.push((size, 0));
        Ok(Some((name, segments)))
    }

    /// Reads the segment map that precedes the data.
    fn read_map(entry: &mut tar::Entry<'_, impl Read>) -> Result<SparseMap, String> {
        // One number per line, padded to a full block: the segment count, then each offset and
        // length.
        let mut bytes_read = 0_usize;
        let mut read_line = || {
            let mut digits = Vec::new();
            let mut byte = [0];
            loop {
                entry.read_exact(&mut byte).map_err(io_error_message)?;
                bytes_read += 1;
                match byte[0] {
                    b'\n' => return Ok((parse_sparse_number(&digits)?, bytes_read)),
                    digit if digits.len() < 20 => digits.push(digit),
                    _ => return Err("invalid sparse file map".to_owned()),
                }
            }
        };
        let (count, mut bytes_read) = read_line()?;
        if count > MAX_SPARSE_SEGMENTS {
            return Err(format!(
                "more than {MAX_SPARSE_SEGMENTS} segments in a sparse file"
            ));
        }
        let mut segments = Vec::new();
        for _ in 0..count {
            let (offset, (length, total_read)) = (read_line()?.0, read_line()?);
            bytes_read = total_read;
            segments.push((offset, length));
        }
        let padding = (bytes_read.next_multiple_of(512) - bytes_read) as u64;
        io::copy(&mut entry.take(padding), &mut io::sink()).map_err(io_error_message)?;
        Ok(segments)
    }
}

impl<R: Read> Read for SparseReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some((offset, length)) = self.segments.last_mut() {
            let max_len = |remaining: u64| {
                usize::try_from(remaining).map_or(buffer.len(), |it| it.min(buffer.len()))
            };
            if self.position < *offset {
                let count = max_len(*offset - self.position);
                buffer[..count].fill(0);
                self.position += count as u64;
                return Ok(count);
            }
            if *length > 0 {
                let max_len = max_len(*length);
                let count = self.inner.read(&mut buffer[..max_len])?;
                if count == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                self.position += count as u64;
                *offset += count as u64;
                *length -= count as u64;
                return Ok(count);
            }
            self.segments.pop();
        }
        Ok(0)
    }
}

fn parse_sparse_number(digits: &[u8]) -> Result<u64, String> {
    let digits = std::str::from_utf8(digits)
        .ok()
        .and_then(|it| it.parse().ok());
    digits.ok_or_else(|| "invalid sparse file map".to_owned())
}

/// Truncates an entry's path for use in an error message.
fn display_path(path: &Path) -> String {
    truncate_str(&path.to_string_lossy(), MAX_NAME).into_owned()
}

fn io_error_message(error: io::Error) -> String {
    let xz_error = error.get_ref().and_then(|it| it.downcast_ref());
    match xz_error {
        Some(xz2::stream::Error::MemLimit) => format!(
            "the archive cannot be extracted with {} of memory; compress it with `xz -9` or a \
             lower level",
            crate::messages::format_bytes(MAX_XZ_MEMORY)
        ),
        _ => error.to_string(),
    }
}

#[cfg(test)]
#[path = "archive_tests.rs"]
mod tests;
