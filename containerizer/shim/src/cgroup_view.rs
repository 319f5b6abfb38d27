//! Shows a task its own cgroup at the root of `/sys/fs/cgroup`, as in a Docker container. Runtimes
//! read the limits there to size their heaps and thread pools.

use crate::sys;
use std::{
    ffi::CStr,
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
};

const OPEN_TREE_CLONE: libc::c_int = 1;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_int = 4;

/// Replaces each mount point with a cgroup's directory, and enters a cgroup namespace so that
/// `/proc/self/cgroup` agrees. Requires a mount namespace. Changes nothing before Linux 5.2.
pub fn mount(views: &[(&CStr, &CStr)]) -> io::Result<()> {
    let trees: io::Result<Vec<_>> = views.iter().map(|it| clone_tree(it.0)).collect();
    let Some(trees) = trees.ok().filter(|it| !it.is_empty()) else {
        return Ok(());
    };
    // SAFETY: the call takes no pointers.
    if unsafe { libc::unshare(libc::CLONE_NEWCGROUP) } != 0 {
        return Ok(());
    }
    for (tree, (_, target)) in trees.iter().zip(views) {
        // SAFETY: the paths are NUL-terminated, and the descriptor is open.
        let moved = unsafe {
            // A covered mount would stay in `mountinfo`, where a JVM may take it for its own.
            libc::umount2(target.as_ptr(), libc::MNT_DETACH);
            libc::syscall(
                libc::SYS_move_mount,
                tree.as_raw_fd(),
                c"".as_ptr(),
                libc::AT_FDCWD,
                target.as_ptr(),
                MOVE_MOUNT_F_EMPTY_PATH,
            )
        };
        sys::check_errno(moved as libc::c_int)?;
    }
    Ok(())
}

fn clone_tree(dir: &CStr) -> io::Result<OwnedFd> {
    let flags = OPEN_TREE_CLONE | libc::O_CLOEXEC;
    // SAFETY: the path is NUL-terminated, and the new descriptor has no other owner.
    unsafe {
        let fd = libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, dir.as_ptr(), flags);
        Ok(OwnedFd::from_raw_fd(sys::check_errno(fd as libc::c_int)?))
    }
}
