//! Copies an unpacked layer with the IDs of a user namespace, where no idmapped mount can share it.

use super::id_map::IdMap;
use rustix::{
    fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags},
    io::Errno,
};
use std::{
    collections::HashMap,
    fs::{self, Metadata},
    io,
    os::unix::fs::{MetadataExt, lchown, symlink},
    path::{Path, PathBuf},
};
use tepui_safe_fs::SafeDir;

/// Stands in for an ID that the namespace lacks, as it does with an idmapped mount.
const NOBODY: u32 = 65_534;
/// The kernel's limit on an extended attribute, and on a list of their names.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

/// Copies the contents of `layer` into the empty directory `target`. Blocks.
pub(super) fn copy(layer: &Path, target: &Path, map: IdMap) -> io::Result<()> {
    let available = SafeDir::open(target)?.available_bytes();
    if SafeDir::open(layer)?.disk_usage(available) > available {
        return Err(Errno::NOSPC.into());
    }
    let mut buffer = vec![0; 2 * MAX_ATTRIBUTE_BYTES];
    let mut first_links: HashMap<u64, PathBuf> = HashMap::new();
    let mut dirs = vec![(layer.to_owned(), target.to_owned())];
    while let Some((from_dir, to_dir)) = dirs.pop() {
        for entry in fs::read_dir(&from_dir)? {
            let entry = entry?;
            let (from, to) = (entry.path(), to_dir.join(entry.file_name()));
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                fs::create_dir(&to)?;
                dirs.push((from, to));
            } else if let Some(first) = first_links.get(&metadata.ino()) {
                fs::hard_link(first, &to)?;
            } else {
                copy_content(&from, &to, &metadata)?;
                copy_attributes(&from, &to, map, &mut buffer)?;
                if metadata.nlink() > 1 {
                    first_links.insert(metadata.ino(), to);
                }
            }
        }
        // After its entries, which would change its time and inherit its default ACL.
        copy_attributes(&from_dir, &to_dir, map, &mut buffer)?;
    }
    Ok(())
}

fn copy_content(from: &Path, to: &Path, metadata: &Metadata) -> io::Result<()> {
    match FileType::from_raw_mode(metadata.mode()) {
        FileType::RegularFile => fs::copy(from, to).map(drop),
        FileType::Symlink => symlink(fs::read_link(from)?, to),
        // This includes whiteouts.
        kind => rustix::fs::mknodat(CWD, to, kind, Mode::empty(), metadata.rdev())
            .map_err(io::Error::from),
    }
}

fn copy_attributes(from: &Path, to: &Path, map: IdMap, buffer: &mut [u8]) -> io::Result<()> {
    let metadata = fs::symlink_metadata(from)?;
    let uid = map.uid(metadata.uid()).or(map.uid(NOBODY));
    let gid = map.gid(metadata.gid()).or(map.gid(NOBODY));
    // First, because it clears setuid bits and file capabilities.
    lchown(to, uid, gid)?;
    if !metadata.is_symlink() {
        fs::set_permissions(to, metadata.permissions())?;
    }
    let (names, value) = buffer.split_at_mut(MAX_ATTRIBUTE_BYTES);
    let length = rustix::fs::llistxattr(from, &mut *names)?;
    let names = names[..length].split(|byte| *byte == 0);
    for name in names.filter(|name| !name.is_empty()) {
        let length = rustix::fs::lgetxattr(from, name, &mut *value)?;
        let value = &mut value[..length];
        if name.starts_with(b"system.posix_acl_") {
            shift_acl(value, map);
        }
        rustix::fs::lsetxattr(to, name, value, XattrFlags::empty())?;
    }
    let time = Timespec {
        tv_sec: metadata.mtime(),
        tv_nsec: 0,
    };
    let times = Timestamps {
        last_access: time,
        last_modification: time,
    };
    rustix::fs::utimensat(CWD, to, &times, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from)
}

/// After four bytes of version, each entry has a tag, permissions and an ID, in little-endian.
fn shift_acl(acl: &mut [u8], map: IdMap) {
    const USER: u8 = 0x02;
    const GROUP: u8 = 0x08;
    let (entries, _) = acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>();
    for [tag, _, _, _, id @ ..] in entries {
        let shifted = match *tag {
            USER => map.uid(u32::from_le_bytes(*id)),
            GROUP => map.gid(u32::from_le_bytes(*id)),
            _ => None,
        };
        if let Some(shifted) = shifted {
            *id = shifted.to_le_bytes();
        }
    }
}
