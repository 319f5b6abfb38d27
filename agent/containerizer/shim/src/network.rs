//! The task's network identity: its network namespace, host name and name resolution files. Also
//! `tepui-shim pause`, which keeps a Docker container alive for its network.

use crate::{child::bind_mount, protocol::ShimSpec, sys};
use std::{
    ffi::{CStr, CString},
    io,
    os::fd::{AsRawFd, OwnedFd},
    ptr,
};

/// Sleeps until a signal asks it to end. As an init process it gets no default signal actions.
pub fn pause() -> i32 {
    sys::block_signals();
    let mut signals = sys::handled_signals();
    // SAFETY: the set is initialized, and the signal's details are not requested.
    unsafe {
        libc::sigdelset(&mut signals, libc::SIGCHLD);
        while libc::sigwaitinfo(&signals, ptr::null_mut()) < 0 {}
    }
    0
}

/// Joins the task's network namespace and sets its host name. Must be called before the task's
/// mounts can redirect the namespace's path.
pub fn enter_namespaces(spec: &ShimSpec<'_>) -> Result<(), (String, io::Error)> {
    if let Some(path) = spec.net_namespace {
        let namespace = sys::openat(libc::AT_FDCWD, path, libc::O_RDONLY, 0);
        let entered = namespace.and_then(|it| sys::setns(&it, libc::CLONE_NEWNET));
        entered.map_err(|error| {
            let path = path.to_string_lossy();
            (format!("cannot join the network namespace {path}"), error)
        })?;
    }
    if let Some(name) = spec.hostname {
        // SAFETY: the name is valid for its length.
        let result = unsafe {
            sys::check_errno(libc::unshare(libc::CLONE_NEWUTS)).and_then(|_| {
                sys::check_errno(libc::sethostname(name.as_ptr(), name.count_bytes()))
            })
        };
        result.map_err(|error| (format!("cannot set the host name {name:?}"), error))?;
    }
    Ok(())
}

/// Mounts the files that describe the task's network. Requires a mount namespace.
pub fn mount_files(spec: &ShimSpec<'_>) -> Result<(), (String, io::Error)> {
    for (file, path, is_optional) in [
        (spec.resolv_conf, c"/etc/resolv.conf", false),
        (spec.hosts_file, c"/etc/hosts", false),
        // Not every distribution has this file.
        (spec.hostname_file, c"/etc/hostname", true),
    ] {
        let Some(file) = file else { continue };
        let target = sys::openat(libc::AT_FDCWD, path, libc::O_PATH | libc::O_NOFOLLOW, 0);
        if target.is_ok() || !is_optional {
            let mounted = target.and_then(|it| mount_read_only(file, &it, path));
            mounted.map_err(|error| (format!("cannot mount {}", path.to_string_lossy()), error))?;
        }
    }
    if spec.net_namespace.is_some() {
        // Best effort: an agent in a container may not be allowed to mount sysfs.
        let _ = mount_sysfs();
    }
    Ok(())
}

/// Mounts `file` at `path`, which is open as `target`. If that is a symlink, the link itself is
/// covered: resolvers such as systemd-resolved replace its target, which would remove a mount
/// there. Unlike a volume, the file comes from the agent, so setuid programs may trust it.
fn mount_read_only(file: &CStr, target: &OwnedFd, path: &CStr) -> io::Result<()> {
    bind_mount(file, &fd_path(target)?)?;
    sys::add_mount_flags(path, libc::MS_RDONLY)
}

/// Mounts a `/sys` that lists the interfaces of this network namespace. The cgroup mounts are kept,
/// because language runtimes read their limits there.
fn mount_sysfs() -> io::Result<()> {
    let (sysfs, cgroups) = (c"sysfs".as_ptr(), c"/sys/fs/cgroup");
    let host_cgroups = sys::openat(libc::AT_FDCWD, cgroups, libc::O_PATH, 0)?;
    let flags = libc::MS_RDONLY | libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
    // SAFETY: paths are NUL-terminated, and `mount` accepts NULL for the unused argument.
    sys::check_errno(unsafe { libc::mount(sysfs, c"/sys".as_ptr(), sysfs, flags, ptr::null()) })?;
    bind_mount(&fd_path(&host_cgroups)?, cgroups)
}

fn fd_path(fd: &OwnedFd) -> io::Result<CString> {
    Ok(CString::new(format!("/proc/self/fd/{}", fd.as_raw_fd()))?)
}
