//! Shows a task its own cgroup at the root of `/sys/fs/cgroup`, as in a Docker container. Runtimes
//! read the limits there to size their heaps and thread pools. Others append the path from
//! `/proc/self/cgroup`, which a cgroup namespace makes `/`.

use crate::sys;
use std::{
    ffi::{CStr, OsStr},
    io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
};

const OPEN_TREE_CLONE: libc::c_int = 1;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_int = 4;
const MOVE_MOUNT_T_SYMLINKS: libc::c_int = 0x10;

/// Replaces each mount point with a view of a cgroup's directory. Requires a mount namespace.
/// Changes nothing before Linux 5.2.
pub fn mount(views: &[(&CStr, &CStr)]) -> io::Result<()> {
    let trees = views.iter().map(|(dir, _)| clone_tree(dir, false).ok());
    let trees: Vec<OwnedFd> = trees.collect::<Option<_>>().unwrap_or_default();
    // SAFETY: the call takes no pointers.
    if trees.is_empty() || unsafe { libc::unshare(libc::CLONE_NEWCGROUP) } != 0 {
        return Ok(());
    }
    for (tree, (_, mount_point)) in trees.iter().zip(views) {
        // A covered mount would stay in `mountinfo`, where a JVM may take it for its own.
        // SAFETY: the path is NUL-terminated.
        unsafe { libc::umount2(mount_point.as_ptr(), libc::MNT_DETACH) };
        attach(tree, mount_point)?;
    }
    Ok(())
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
