//! The user namespace of a task with an image.
//!
//! A process enters it last, when its mounts and its other namespaces are complete. Those belong to
//! the host's user namespace, so the task's root can change none of them.

use crate::{
    cgroup_view::{attach, clone_tree},
    sys,
};
use libc::pid_t;
use std::{
    ffi::CStr,
    fs::{self, File},
    io,
    os::fd::{AsRawFd, OwnedFd},
};

/// The number of user IDs in a namespace, and of group IDs.
const ID_COUNT: u32 = 1 << 16;

/// Keeps the capabilities of a process that changes its user.
const SECBIT_NO_SETUID_FIXUP: libc::c_ulong = 1 << 2;

/// Maps one kind of ID to the host: 0 is `root`, and any other is added to `first`.
#[derive(Clone, Copy)]
pub struct IdRange {
    root: u32,
    first: u32,
}

impl IdRange {
    /// Returns the host's number for an ID of the namespace.
    pub fn outside(self, id: u32) -> Option<u32> {
        match id {
            0 => Some(self.root),
            _ => (id < ID_COUNT).then(|| self.first + id),
        }
    }

    /// Returns the namespace's number for an ID of the host.
    pub fn inside(self, id: u32) -> Option<u32> {
        let offset = id.checked_sub(self.first);
        let offset = offset.filter(|offset| (1..ID_COUNT).contains(offset));
        (id == self.root).then_some(0).or(offset)
    }

    fn to_kernel_format(self) -> String {
        format!("0 {} 1\n1 {} {}\n", self.root, self.first + 1, ID_COUNT - 1)
    }
}

/// The IDs of a user namespace.
#[derive(Clone, Copy)]
pub struct IdMap {
    pub users: IdRange,
    pub groups: IdRange,
}

impl IdMap {
    /// Parses `UID:GID:FIRST`. Refuses a map that includes the host's root user.
    pub fn parse(text: &str) -> Option<IdMap> {
        let numbers = text.split(':').map(|number| number.parse::<u32>().ok());
        let [uid, gid, first] = numbers.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        let is_valid = uid != 0 && first != 0 && first.checked_add(ID_COUNT).is_some();
        is_valid.then_some(IdMap {
            users: IdRange { root: uid, first },
            groups: IdRange { root: gid, first },
        })
    }
}

/// An open user namespace.
pub struct UserNamespace(File);

impl UserNamespace {
    /// Opens the namespace of a process. Needs the host's `/proc`.
    pub fn of_process(pid: u32) -> io::Result<UserNamespace> {
        File::open(format!("/proc/{pid}/ns/user")).map(UserNamespace)
    }

    /// Creates a namespace without entering it. Needs the host's `/proc`.
    pub fn create(map: IdMap) -> io::Result<UserNamespace> {
        let (reader, writer) = sys::pipe()?;
        let holder = sys::fork()?;
        if holder == 0 {
            let reply = unshare_as(map.users.first).unwrap_or_else(|error| -errno_of(&error));
            let _ = sys::write(writer.as_raw_fd(), &reply.to_ne_bytes());
            loop {
                sys::poll(&mut [], -1);
            }
        }
        drop(writer);
        let created = read_holder_pid(&reader).and_then(|pid| {
            fs::write(format!("/proc/{pid}/uid_map"), map.users.to_kernel_format())?;
            fs::write(
                format!("/proc/{pid}/gid_map"),
                map.groups.to_kernel_format(),
            )?;
            UserNamespace::of_process(pid)
        });
        sys::kill(holder, libc::SIGKILL);
        sys::wait(holder)?;
        created
    }

    /// Makes this process the namespace's root, with all capabilities there. `groups` are the host's,
    /// and need not be mapped. Fails for the namespace that the process is already in.
    pub fn enter(&self, groups: &[u32]) -> io::Result<()> {
        // SAFETY: the slice is valid for its length, and the other calls take no pointers.
        unsafe {
            sys::check_errno(libc::setgroups(groups.len(), groups.as_ptr()))?;
            sys::setns(&self.0, libc::CLONE_NEWUSER)?;
            sys::check_errno(libc::setgid(0))?;
            sys::check_errno(libc::setuid(0)).map(drop)
        }
    }

    /// Runs `work` in a child that is the namespace's root. What it creates belongs to that user, and it
    /// has no more rights than the task will have.
    pub fn as_root(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let child = sys::fork()?;
        if child == 0 {
            let result = self.enter(&[]).and_then(|()| work());
            // SAFETY: exits the child without running the parent's exit handlers.
            unsafe { libc::_exit(result.map_or_else(|error| errno_of(&error), |()| 0)) }
        }
        match sys::wait(child)? {
            0 => Ok(()),
            status if libc::WIFEXITED(status) => {
                Err(io::Error::from_raw_os_error(libc::WEXITSTATUS(status)))
            }
            _ => Err(io::Error::other("the helper process was killed")),
        }
    }

    /// Covers a directory with an idmapped mount of itself, and returns that. A file then has the owner
    /// in the namespace that it has on the disk. Requires a mount namespace.
    pub fn mount_mapped(&self, dir: &CStr) -> io::Result<OwnedFd> {
        let tree = clone_tree(dir, false)?;
        // The kernel's `struct mount_attr`: flags to set and to clear, propagation, and the namespace.
        let attributes = [libc::MOUNT_ATTR_IDMAP, 0, 0, self.0.as_raw_fd() as u64];
        // SAFETY: the descriptors are open, and the array is valid for its length.
        let result = unsafe {
            libc::syscall(
                libc::SYS_mount_setattr,
                tree.as_raw_fd(),
                c"".as_ptr(),
                libc::AT_EMPTY_PATH,
                &attributes,
                size_of_val(&attributes),
            )
        };
        sys::check_errno(result as libc::c_int)?;
        // Before Linux 6.15, overlayfs takes no detached mount.
        attach(&tree, dir)?;
        Ok(tree)
    }
}

/// Moves this process into a new user namespace, and returns its PID in `/proc`. The kernel charges
/// the namespace's inotify watches and queued signals to `owner`, so that is not root. No process runs
/// as the first ID of a range.
fn unshare_as(owner: u32) -> io::Result<pid_t> {
    let pid = sys::own_pid_in_proc().ok_or(io::ErrorKind::NotFound)?;
    // SAFETY: the calls take no pointers. Some hosts let only a process with capabilities create one.
    unsafe {
        let kept = libc::prctl(libc::PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP, 0, 0, 0);
        sys::check_errno(kept)?;
        sys::check_errno(libc::seteuid(owner))?;
        sys::check_errno(libc::unshare(libc::CLONE_NEWUSER))?;
    }
    Ok(pid)
}

/// Reads the result of [`unshare_as`]: a PID, or a negated error number.
fn read_holder_pid(reader: &OwnedFd) -> io::Result<u32> {
    let mut reply = [0; size_of::<pid_t>()];
    if sys::read(reader.as_raw_fd(), &mut reply)? != reply.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let reply = pid_t::from_ne_bytes(reply);
    u32::try_from(reply).map_err(|_| io::Error::from_raw_os_error(-reply))
}

fn errno_of(error: &io::Error) -> libc::c_int {
    error.raw_os_error().unwrap_or(libc::EINVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_translated_both_ways() {
        let users = IdMap::parse("7:8:65536").unwrap().users;
        for (inside, outside) in [(0, 7), (1, 65_537), (65_535, 131_071)] {
            assert_eq!(users.outside(inside), Some(outside));
            assert_eq!(users.inside(outside), Some(inside));
        }
        assert_eq!(users.outside(65_536), None);
        assert_eq!([0, 65_536, 131_072].map(|id| users.inside(id)), [None; 3]);
    }

    #[test]
    fn invalid_maps_are_refused() {
        for text in ["0:8:65536", "7:8:0", "7:8", "7:8:9:1", "7:8:4294967295"] {
            assert!(IdMap::parse(text).is_none(), "{text}");
        }
    }
}
