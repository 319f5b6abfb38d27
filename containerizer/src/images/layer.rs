//! Unpacks a layer into a directory in the form that overlayfs reads.
//!
//! The work is done by a thread whose root directory is the layer's, so no name or link in the
//! archive can lead outside it.

use super::digest::Digest;
use ring::digest::{Context, SHA256};
use rustix::{
    fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags},
    io::Errno,
    thread::{UnshareFlags, unshare_unsafe},
};
use std::{
    cell::Cell,
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, chroot, lchown, symlink},
    },
    path::{Component, Path, PathBuf},
};
use tar::{Entry, EntryType};

/// Maximum size of an entry's headers, which are held in memory, and of the archive's padding.
const MAX_HEADER_BYTES: u64 = 2 << 20;
/// Maximum total length of the paths of a layer's directories, which are held in memory too.
const MAX_DIRECTORY_BYTES: usize = 128 << 20;
const BUFFER_BYTES: usize = 128 << 10;

/// The most that a layer may unpack to.
#[derive(Clone, Copy)]
pub(crate) struct LayerLimits {
    pub bytes: u64,
    pub entries: u64,
}

/// Unpacks a tar archive, plain or compressed with gzip or zstd, into the empty directory `dir`.
/// Returns the digest of the uncompressed archive. Reading `input` must not start threads or open
/// files. Blocks, and needs root.
pub(crate) fn unpack(
    input: impl Read + Send,
    dir: &Path,
    limits: LayerLimits,
) -> io::Result<Digest> {
    let confined = || {
        // SAFETY: the flag does not affect file descriptors, and the thread exits afterwards.
        unsafe { unshare_unsafe(UnshareFlags::FS) }?;
        chroot(dir)?;
        std::env::set_current_dir("/")?;
        rustix::process::umask(Mode::from_raw_mode(0o022));
        unpack_into_root(decompress(input)?, limits)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, confined)?;
        (thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Goes by the content, because the archives of `docker save` have no media types.
fn decompress<'a>(mut input: impl Read + 'a) -> io::Result<impl BufRead + 'a> {
    let mut magic = Vec::new();
    input.by_ref().take(4).read_to_end(&mut magic)?;
    let input = io::Cursor::new(magic.clone()).chain(input);
    let decoder: Box<dyn Read + 'a> = match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(input)),
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            Box::new(zstd::Decoder::new(input)?)
        }
        _ => Box::new(input),
    };
    Ok(BufReader::with_capacity(BUFFER_BYTES, decoder))
}

/// Hashes what it reads, and fails beyond its allowance.
struct MeteredReader<'a, R> {
    inner: R,
    hash: Context,
    allowance: &'a Cell<u64>,
}

impl<R: Read> Read for MeteredReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        let left = self.allowance.get().checked_sub(count as u64);
        let exceeded = || too_large(MAX_HEADER_BYTES, "bytes of headers for one file");
        self.allowance.set(left.ok_or_else(exceeded)?);
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

fn too_large(limit: u64, unit: &str) -> io::Error {
    io::Error::other(format!("it has more than the limit of {limit} {unit}"))
}

fn unpack_into_root(inner: impl Read, limits: LayerLimits) -> io::Result<Digest> {
    let allowance = Cell::new(MAX_HEADER_BYTES);
    let mut reader = MeteredReader {
        inner,
        hash: Context::new(&SHA256),
        allowance: &allowance,
    };
    let (mut bytes, mut dirs, mut dir_bytes) = (0_u64, Vec::new(), 0);
    for (index, entry) in (0..).zip(tar::Archive::new(&mut reader).entries()?) {
        let mut entry = entry?;
        bytes = bytes.saturating_add(entry.size());
        if bytes > limits.bytes {
            return Err(too_large(limits.bytes, "bytes"));
        }
        if index == limits.entries {
            return Err(too_large(limits.entries, "files"));
        }
        allowance.set(entry.size());
        let path = clean(&entry.path()?)?;
        let named = |error: io::Error| {
            let path = path.to_string_lossy();
            io::Error::new(error.kind(), format!("{path:.200}: {error}"))
        };
        unpack_entry(&mut entry, &path).map_err(named)?;
        io::copy(&mut entry, &mut io::sink())?;
        if entry.header().entry_type().is_dir() {
            dir_bytes += path.as_os_str().len();
            if dir_bytes > MAX_DIRECTORY_BYTES {
                return Err(too_large(MAX_DIRECTORY_BYTES as u64, "bytes of paths"));
            }
            dirs.push((path, entry.header().mtime().unwrap_or(0)));
        }
        allowance.set(MAX_HEADER_BYTES);
    }
    // Their entries have changed their times. A later entry may also have replaced them.
    for (path, time) in dirs {
        let _ = set_time(&path, time);
    }
    io::copy(&mut reader, &mut io::sink())?;
    Ok(reader.hash.finish().into())
}

/// Returns the absolute form of a path in the archive.
fn clean(path: &Path) -> io::Result<PathBuf> {
    let mut cleaned = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => cleaned.push(name),
            Component::ParentDir if !cleaned.pop() => {
                let path = path.to_string_lossy();
                return Err(io::Error::other(format!("{path:.200} leads outside it")));
            }
            _ => {}
        }
    }
    Ok(cleaned)
}

fn unpack_entry(entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
    let kind = entry.header().entry_type();
    // The attributes of the root directory come from the container's own layer.
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(());
    };
    if kind == EntryType::XGlobalHeader {
        return Ok(());
    }
    if !parent.is_dir() {
        fs::create_dir_all(parent)?;
    }
    match name.as_bytes().strip_prefix(b".wh.") {
        Some(b".wh..opq") => return make_opaque(parent),
        Some(hidden) => return white_out(&parent.join(OsStr::from_bytes(hidden))),
        None => {}
    }
    let existing = fs::symlink_metadata(path).ok().map(|it| it.is_dir());
    if existing.is_some_and(|is_dir| !(is_dir && kind.is_dir())) {
        tepui_safe_fs::remove_all(path)?;
    }
    let target = entry.link_name()?.unwrap_or_default().into_owned();
    match kind {
        EntryType::Directory if existing == Some(true) => {}
        EntryType::Directory => {
            fs::create_dir(path)?;
            // What it replaces, such as a whiteout, hid the lower layers.
            existing.map_or(Ok(()), |_| make_opaque(path))?;
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            let capacity = entry.size().min(BUFFER_BYTES as u64) as usize;
            let mut file = BufWriter::with_capacity(capacity, File::create_new(path)?);
            if io::copy(entry, &mut file)? < entry.size() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            file.flush()?;
        }
        EntryType::Symlink => symlink(target, path)?,
        EntryType::Link => return fs::hard_link(clean(&target)?, path),
        EntryType::Fifo => make_node(path, FileType::Fifo, 0)?,
        EntryType::Char => make_node(path, FileType::CharacterDevice, device(entry.header())?)?,
        EntryType::Block => make_node(path, FileType::BlockDevice, device(entry.header())?)?,
        other => return Err(io::Error::other(format!("unknown type {other:?}"))),
    }
    set_attributes(entry, path)
}

/// Hides `path` in the lower layers. What this layer has there stays.
fn white_out(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(own) if own.is_dir() => make_opaque(path),
        Ok(_) => Ok(()),
        Err(_) => make_node(path, FileType::CharacterDevice, 0),
    }
}

fn make_opaque(dir: &Path) -> io::Result<()> {
    let name = "trusted.overlay.opaque";
    Ok(rustix::fs::setxattr(dir, name, b"y", XattrFlags::empty())?)
}

fn device(header: &tar::Header) -> io::Result<u64> {
    let (major, minor) = (header.device_major()?, header.device_minor()?);
    Ok(rustix::fs::makedev(major.unwrap_or(0), minor.unwrap_or(0)))
}

fn make_node(path: &Path, kind: FileType, device: u64) -> io::Result<()> {
    Ok(rustix::fs::mknodat(CWD, path, kind, Mode::empty(), device)?)
}

fn set_attributes(entry: &mut Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
    let header = entry.header().clone();
    // Some builders leave the fields blank for root.
    let id = |field: &[u8], value: io::Result<u64>| {
        if field.iter().all(|it| b"\0 ".contains(it)) {
            Ok(0)
        } else {
            u32::try_from(value?).map_err(io::Error::other)
        }
    };
    let uid = id(&header.as_old().uid, header.uid())?;
    let gid = id(&header.as_old().gid, header.gid())?;
    // First, because it clears setuid bits and file capabilities.
    lchown(path, Some(uid), Some(gid))?;
    if !header.entry_type().is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(header.mode()? & 0o7777))?;
    }
    for record in entry.pax_extensions()?.into_iter().flatten() {
        // The `tar` crate takes a newline for the end of a record.
        let record = record.map_err(|_| {
            io::Error::other("an extended attribute is invalid or contains the byte 0x0a")
        })?;
        if record.key_bytes().starts_with(b"GNU.sparse.") {
            return Err(io::Error::other(
                "layers cannot have sparse files in the PAX format",
            ));
        }
        let name = record.key_bytes().strip_prefix(b"SCHILY.xattr.");
        if let Some(name) = name.filter(|it| is_kept_attribute(it)) {
            match rustix::fs::lsetxattr(path, name, record.value_bytes(), XattrFlags::empty()) {
                // The file system, or this kind of file, cannot have the attribute.
                Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    set_time(path, header.mtime().unwrap_or(0))
}

/// Other attributes would instruct overlayfs or the host's security modules.
fn is_kept_attribute(name: &[u8]) -> bool {
    name == b"security.capability"
        || name.starts_with(b"user.")
        || name.starts_with(b"system.posix_acl_")
}

fn set_time(path: &Path, seconds: u64) -> io::Result<()> {
    let time = Timespec {
        tv_sec: seconds.try_into().unwrap_or(0),
        tv_nsec: 0,
    };
    let times = Timestamps {
        last_access: time,
        last_modification: time,
    };
    Ok(rustix::fs::utimensat(
        CWD,
        path,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

#[cfg(test)]
#[path = "layer_tests.rs"]
mod tests;
