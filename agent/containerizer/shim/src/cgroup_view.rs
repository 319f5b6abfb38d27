//! Shows a task its own cgroup at the root of `/sys/fs/cgroup`, as in a Docker container. Runtimes
//! read the limits there to size their heaps and thread pools. Others append the path from
//! `/proc/self/cgroup`, which must lead to the same files.

use crate::sys;
use std::{
    ffi::{CStr, OsStr},
    fs, io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::{ffi::OsStrExt, fs::symlink},
    },
    path::Path,
};

const OPEN_TREE_CLONE: libc::c_int = 1;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_int = 4;
const MOVE_MOUNT_T_SYMLINKS: libc::c_int = 0x10;

/// Replaces each mount point with a view of a cgroup's directory. Requires a mount namespace.
/// Changes nothing before Linux 5.2.
pub fn mount(views: &[(&CStr, &CStr)]) -> io::Result<()> {
    for (dir, mount_point) in views {
        let Ok(tree) = clone_tree(dir, false) else {
            return Ok(());
        };
        let is_v2 = path(dir).join("cgroup.controllers").exists();
        // SAFETY: the call takes no pointers.
        if is_v2 && unsafe { libc::unshare(libc::CLONE_NEWCGROUP) } != 0 {
            return Ok(());
        }
        // A covered mount would stay in `mountinfo`, where a JVM may take it for its own.
        // SAFETY: the path is NUL-terminated.
        unsafe { libc::umount2(mount_point.as_ptr(), libc::MNT_DETACH) };
        if is_v2 {
            // Programs recognize v2 by the type of this file system, so it must be the cgroup.
            attach(&tree, mount_point)?
        } else {
            link_files(&tree, dir, mount_point)?
        }
    }
    Ok(())
}

/// Keeps a v1 cgroup at its path, which is also valid on the host, and links to its files from the
/// root of the hierarchy.
fn link_files(tree: &OwnedFd, dir: &CStr, mount_point: &CStr) -> io::Result<()> {
    let (tmpfs, options) = (c"tmpfs".as_ptr(), c"mode=755".as_ptr().cast());
    let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    // SAFETY: the strings are NUL-terminated. The task gets this umask anyway.
    unsafe {
        libc::umask(0o022);
        sys::check_errno(libc::mount(
            tmpfs,
            mount_point.as_ptr(),
            tmpfs,
            flags,
            options,
        ))?;
    }
    fs::create_dir_all(path(dir))?;
    attach(tree, dir)?;
    for entry in fs::read_dir(path(dir))? {
        let entry = entry?;
        symlink(entry.path(), path(mount_point).join(entry.file_name()))?;
    }
    // A directory that the task made there would only look like a cgroup.
    sys::add_mount_flags(mount_point, libc::MS_RDONLY)
}

/// Converts a path of the spec.
pub fn path(text: &CStr) -> &Path {
    Path::new(OsStr::from_bytes(text.to_bytes()))
}

/// Returns a detached copy of the mount at a path.
pub fn clone_tree(dir: &CStr, with_submounts: bool) -> io::Result<OwnedFd> {
    let flags = OPEN_TREE_CLONE
        | libc::O_CLOEXEC
        | if with_submounts {
            libc::AT_RECURSIVE
        } else {
            0
        };
    // SAFETY: the path is NUL-terminated, and the new descriptor has no other owner.
    unsafe {
        let fd = libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, dir.as_ptr(), flags);
        Ok(OwnedFd::from_raw_fd(sys::check_errno(fd as libc::c_int)?))
    }
}

/// Mounts the result of [`clone_tree`], which then refers to the new mount.
pub fn attach(tree: &OwnedFd, target: &CStr) -> io::Result<()> {
    // SAFETY: the paths are NUL-terminated, and the descriptor is open.
    let moved = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_FDCWD,
            target.as_ptr(),
            MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_SYMLINKS,
        )
    };
    sys::check_errno(moved as libc::c_int).map(drop)
}
