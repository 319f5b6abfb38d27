//! Creates network namespaces, and pins them with a bind mount so that they need no process.

use rustix::{
    fs::{FsWord, statfs},
    io::Errno,
    mount::{UnmountFlags, mount_bind, unmount},
    net::{AddressFamily, SocketFlags, SocketType, socket_with},
    thread::{UnshareFlags, unshare_unsafe},
};
use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::Path,
};

/// Name of the mount point in a network's directory.
pub(super) const PIN: &str = "ns";

const NSFS_MAGIC: FsWord = 0x6e73_6673;
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";
/// As in Docker, any user may send pings and listen on low ports. The namespace has no other tenant.
const SETTINGS: [(&str, &str); 2] = [
    ("/proc/sys/net/ipv4/ping_group_range", "0 2147483647"),
    ("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0"),
];

/// Creates a namespace whose loopback interface is up, and pins it.
pub(super) fn create(pin: &Path) -> io::Result<()> {
    let create = || {
        // SAFETY: the flag does not affect file descriptors, and the thread exits afterwards.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
        set_loopback_up()?;
        for (setting, value) in SETTINGS {
            // An old kernel lacks the second, and an agent in a container may not write either.
            if let Err(error) = fs::write(setting, value) {
                tracing::debug!(setting, %error, "cannot change a setting of a task's network");
            }
        }
        bind(OWN_NAMESPACE, pin)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, create)?;
        let panicked = |_| Err(io::Error::other("the thread panicked"));
        thread.join().unwrap_or_else(panicked)
    })
}

/// Pins the namespace of a process, which must not be the agent's.
pub(super) fn pin_process(pid: u32, pin: &Path) -> io::Result<()> {
    bind(&format!("/proc/{pid}/ns/net"), pin)?;
    if fs::metadata(pin)?.ino() == fs::metadata(OWN_NAMESPACE)?.ino() {
        unpin(pin)?;
        return Err(io::Error::other(
            "the container has no network of its own, or the agent is not in the PID namespace \
             of the Docker engine",
        ));
    }
    Ok(())
}

pub(super) fn is_pinned(pin: &Path) -> bool {
    statfs(pin).is_ok_and(|it| it.f_type == NSFS_MAGIC)
}

/// Removes a pin. Idempotent. Deleting the mount point also removes the copies of the mount that
/// other tasks' mount namespaces have.
pub(super) fn unpin(pin: &Path) -> io::Result<()> {
    if is_pinned(pin) {
        unmount(pin, UnmountFlags::DETACH)?;
    }
    match rustix::fs::unlink(pin) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn bind(namespace: &str, pin: &Path) -> io::Result<()> {
    File::create(pin)?;
    Ok(mount_bind(namespace, pin)?)
}

fn set_loopback_up() -> io::Result<()> {
    let flags = SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, flags, None)?;
    // SAFETY: all zeros are a valid `ifreq`, and the call reads only that struct.
    let result = unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[..2].copy_from_slice(&[b'l' as _, b'o' as _]);
        request.ifr_ifru.ifru_flags = libc::IFF_UP as _;
        libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &request)
    };
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
