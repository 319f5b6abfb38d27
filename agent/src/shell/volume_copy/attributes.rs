//! Reads and sets the owner, mode, time and extended attributes of an entry. No link is followed.

use super::to_bytes;
use bytes::Bytes;
use rustix::{
    fs::{AtFlags, CWD, FileType, Timespec, Timestamps, XattrFlags},
    io::Errno,
};
use std::{
    fs::{self, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown},
    path::Path,
};
use tepui_protocol::volumes::{CopyEntry, ExtendedAttribute, copy_entry::Form};

/// The kernel's limit on a value, and on a list of names.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;
/// Each host labels its own files.
const HOST_LABEL: &[u8] = b"security.selinux";

/// Describes an entry, without its extended attributes.
pub(super) fn describe(path: &Path, metadata: &Metadata, form: Form) -> CopyEntry {
    CopyEntry {
        path: to_bytes(path),
        form: form.into(),
        mode: metadata.mode(),
        uid: metadata.uid(),
        gid: metadata.gid(),
        modified_seconds: metadata.mtime(),
        modified_nanos: metadata.mtime_nsec(),
        size: metadata.len(),
        device: metadata.rdev(),
        link_target: Bytes::new(),
        attributes: Vec::new(),
    }
}

fn names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0_u8; MAX_ATTRIBUTE_BYTES];
    let length = match rustix::fs::llistxattr(path, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    let names = list[..length].split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty() && *name != HOST_LABEL);
    Ok(names.map(<[u8]>::to_vec).collect())
}

pub(super) fn read_extended(path: &Path) -> io::Result<Vec<ExtendedAttribute>> {
    let mut attributes = Vec::new();
    for name in names(path)? {
        let mut value = vec![0_u8; MAX_ATTRIBUTE_BYTES];
        let length = match rustix::fs::lgetxattr(path, &name[..], &mut value[..]) {
            Err(Errno::NODATA) => continue,
            length => length?,
        };
        attributes.push(ExtendedAttribute {
            name: name.into(),
            value: Bytes::copy_from_slice(&value[..length]),
        });
    }
    Ok(attributes)
}

pub(super) fn apply(path: &Path, entry: &CopyEntry) -> io::Result<()> {
    // First, because it clears the set-ID bits and the capabilities.
    lchown(path, Some(entry.uid), Some(entry.gid))?;
    for name in names(path)? {
        rustix::fs::lremovexattr(path, &name[..])?;
    }
    for ExtendedAttribute { name, value } in &entry.attributes {
        rustix::fs::lsetxattr(path, &name[..], value, XattrFlags::empty())?;
    }
    if FileType::from_raw_mode(entry.mode) != FileType::Symlink {
        fs::set_permissions(path, Permissions::from_mode(entry.mode & 0o7777))?;
    }
    let modified = Timespec {
        tv_sec: entry.modified_seconds,
        tv_nsec: entry.modified_nanos,
    };
    let times = Timestamps {
        last_access: modified,
        last_modification: modified,
    };
    let flags = AtFlags::SYMLINK_NOFOLLOW;
    Ok(rustix::fs::utimensat(CWD, path, &times, flags)?)
}
