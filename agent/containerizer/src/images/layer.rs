//! Unpacks a layer into a directory in the form that overlayfs reads.
//!
//! The work is done by a thread whose root directory is the layer's, so no name or link in the
//! archive can lead outside it.

use super::{
    digest::Digest,
    implied_dirs,
    tar_reader::{BUFFER_BYTES, MAX_HEADER_BYTES, Member, TarReader, too_large},
};
use ring::digest::{Context, SHA256};
use rustix::{
    fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags},
    io::Errno,
    thread::{UnshareFlags, unshare_unsafe},
};
use std::{
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::{self, BufReader, Read},
    os::unix::{
        ffi::OsStrExt,
        fs::{PermissionsExt, chroot, lchown, symlink},
    },
    path::{Component, Path, PathBuf},
};
use tar::EntryType;

/// Maximum total length of the paths of a layer's directories, which are held in memory.
pub(super) const MAX_DIRECTORY_BYTES: usize = 128 << 20;
/// Marks a directory that hides its copies in the lower layers.
pub(super) const OPAQUE: &str = "trusted.overlay.opaque";

/// Disk pressure starts below this much free space, or below a tenth of a smaller disk.
const PRESSURE_BYTES: u64 = 1 << 30;
/// The free space is checked after each this many unpacked bytes.
const RESERVE_CHECK_BYTES: u64 = 1 << 20;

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
        let guarded = ReserveGuard {
            inner: decompress(input)?,
            unchecked_bytes: RESERVE_CHECK_BYTES,
        };
        unpack_into_root(BufReader::with_capacity(BUFFER_BYTES, guarded), limits)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, confined)?;
        (thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Goes by the content, because the archives of `docker save` have no media types.
fn decompress<'a>(mut input: impl Read + 'a) -> io::Result<impl Read + 'a> {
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
    Ok(decoder)
}

/// Fails before the file system of the thread's root is so full that the agent has disk pressure.
struct ReserveGuard<R> {
    inner: R,
    unchecked_bytes: u64,
}

impl<R: Read> Read for ReserveGuard<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked_bytes >= RESERVE_CHECK_BYTES {
            self.unchecked_bytes = 0;
            let disk = rustix::fs::statvfs("/")?;
            let [total, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks * disk.f_frsize);
            let reserve = (total / 10).min(PRESSURE_BYTES) + 4 * RESERVE_CHECK_BYTES;
            if total > 0 && free < reserve {
                return Err(Errno::NOSPC.into());
            }
        }
        let length = self.inner.read(buffer)?;
        self.unchecked_bytes += length as u64;
        Ok(length)
    }
}

/// Hashes what it reads.
struct HashingReader<R> {
    inner: R,
    hash: Context,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

/// What a layer has used of its limits.
struct Usage {
    limits: LayerLimits,
    bytes: u64,
    entries: u64,
    directory_bytes: usize,
}

impl Usage {
    fn add(&mut self, path: &Path, size: u64, is_dir: bool) -> io::Result<()> {
        self.bytes = self.bytes.saturating_add(size);
        self.entries += 1;
        if is_dir {
            self.directory_bytes += path.as_os_str().len();
        }
        if self.bytes > self.limits.bytes {
            Err(too_large(self.limits.bytes, "bytes"))
        } else if self.entries > self.limits.entries {
            Err(too_large(self.limits.entries, "files"))
        } else if self.directory_bytes > MAX_DIRECTORY_BYTES {
            Err(too_large(MAX_DIRECTORY_BYTES as u64, "bytes of paths"))
        } else {
            Ok(())
        }
    }
}

fn unpack_into_root(inner: impl Read, limits: LayerLimits) -> io::Result<Digest> {
    let mut reader = HashingReader {
        inner,
        hash: Context::new(&SHA256),
    };
    let mut usage = Usage {
        limits,
        bytes: 0,
        entries: 0,
        directory_bytes: 0,
    };
    let (mut archive, mut dirs) = (TarReader::new(&mut reader), Vec::new());
    while let Some(member) = archive.next_member()? {
        let (path, is_dir) = (clean(&member.path)?, member.header.entry_type().is_dir());
        usage.add(&path, member.size, is_dir)?;
        let named = |error: io::Error| {
            let path = path.to_string_lossy();
            io::Error::new(error.kind(), format!("{path:.200}: {error}"))
        };
        create_parents(&path, &mut usage).map_err(named)?;
        unpack_member(&mut archive, &member, &path).map_err(named)?;
        if is_dir {
            dirs.push((path, member.header.mtime().unwrap_or(0)));
        }
    }
    // Their entries have changed their times. A later entry may also have replaced them.
    for (path, time) in dirs {
        let _ = set_time(&path, time);
    }
    let mut padding = reader.by_ref().take(MAX_HEADER_BYTES + 1);
    if io::copy(&mut padding, &mut io::sink())? > MAX_HEADER_BYTES {
        return Err(too_large(MAX_HEADER_BYTES, "bytes after its last file"));
    }
    Ok(reader.hash.finish().into())
}

/// Creates the directories above `path` for which the archive has had no entry.
fn create_parents(path: &Path, usage: &mut Usage) -> io::Result<()> {
    let mut missing = Vec::new();
    for parent in path.ancestors().skip(1) {
        match fs::metadata(parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push(parent),
            Err(error) => return Err(error),
            Ok(_) => break,
        }
    }
    for parent in missing.into_iter().rev() {
        usage.add(parent, 0, true)?;
        implied_dirs::create(parent)?;
    }
    Ok(())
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

fn unpack_member(
    archive: &mut TarReader<impl Read>,
    member: &Member,
    path: &Path,
) -> io::Result<()> {
    let kind = member.header.entry_type();
    // The attributes of the root directory come from the container's own layer.
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(());
    };
    match name.as_bytes().strip_prefix(b".wh.") {
        Some(b".wh..opq") => return make_opaque(parent),
        Some(hidden) => return white_out(&parent.join(OsStr::from_bytes(hidden))),
        None => {}
    }
    let existing = fs::symlink_metadata(path).ok().map(|it| it.is_dir());
    if existing.is_some_and(|is_dir| !(is_dir && kind.is_dir())) {
        tepui_safe_fs::remove_all(path)?;
    }
    let target = &member.link_target;
    match kind {
        EntryType::Directory if existing == Some(true) => implied_dirs::unmark(path),
        EntryType::Directory => {
            fs::create_dir(path)?;
            // What it replaces, such as a whiteout, hid the lower layers.
            existing.map_or(Ok(()), |_| make_opaque(path))?;
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            archive.write_content(member, File::create_new(path)?)?;
        }
        EntryType::Symlink => symlink(target, path)?,
        EntryType::Link => return fs::hard_link(clean(target)?, path),
        EntryType::Fifo => make_node(path, FileType::Fifo, 0)?,
        EntryType::Char => make_node(path, FileType::CharacterDevice, device(&member.header)?)?,
        EntryType::Block => make_node(path, FileType::BlockDevice, device(&member.header)?)?,
        other => return Err(io::Error::other(format!("unknown type {other:?}"))),
    }
    set_attributes(member, path)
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
    Ok(rustix::fs::setxattr(
        dir,
        OPAQUE,
        b"y",
        XattrFlags::empty(),
    )?)
}

fn device(header: &tar::Header) -> io::Result<u64> {
    let (major, minor) = (header.device_major()?, header.device_minor()?);
    Ok(rustix::fs::makedev(major.unwrap_or(0), minor.unwrap_or(0)))
}

fn make_node(path: &Path, kind: FileType, device: u64) -> io::Result<()> {
    Ok(rustix::fs::mknodat(CWD, path, kind, Mode::empty(), device)?)
}

fn set_attributes(member: &Member, path: &Path) -> io::Result<()> {
    let header = &member.header;
    // First, because it clears setuid bits and file capabilities.
    lchown(path, Some(member.uid), Some(member.gid))?;
    if !header.entry_type().is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(header.mode()? & 0o7777))?;
    }
    for (name, value) in member.attributes() {
        if is_kept_attribute(name) {
            match rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()) {
                // The file system, or this kind of file, cannot have the attribute.
                Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    set_time(path, header.mtime().unwrap_or(0))
}

/// Other attributes would instruct overlayfs or the host's security modules.
pub(super) fn is_kept_attribute(name: &[u8]) -> bool {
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
