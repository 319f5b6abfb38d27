//! A read-only mount of the shim, from which it runs on an agent with images.
//!
//! An image can execute `/proc/self/exe`, and so obtain the file of the program that started it. On
//! a writable mount, its root user could replace that program or make it setuid.

use super::find_shim;
use crate::images::in_mount_namespace;
use rustix::{
    fs::CWD,
    mount::{MountFlags, OpenTreeFlags, mount_bind, mount_remount, open_tree},
};
use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

/// A mount of the shim's directory that belongs to no namespace, and so cannot leak.
pub(super) struct ReadOnlyShim {
    _mount: OwnedFd,
    /// Valid in this process, and for starting a child.
    pub path: PathBuf,
}

impl ReadOnlyShim {
    pub fn mount(shim: &Path) -> Result<ReadOnlyShim, String> {
        let mount = || {
            let file = find_shim(shim).canonicalize()?;
            let (dir, name) = file
                .parent()
                .zip(file.file_name())
                .ok_or(io::ErrorKind::NotFound)?;
            mount_bind(dir, dir)?;
            mount_remount(dir, MountFlags::BIND | MountFlags::RDONLY, "")?;
            let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
            let mount = open_tree(CWD, dir, flags)?;
            io::Result::Ok(ReadOnlyShim {
                path: Path::new(&format!("/proc/self/fd/{}", mount.as_raw_fd())).join(name),
                _mount: mount,
            })
        };
        let failed = |error| format!("cannot mount {} read-only: {error}", shim.display());
        in_mount_namespace(|| mount().map_err(failed))
    }
}
