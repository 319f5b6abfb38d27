//! A terminal for a task that asks for one. Nobody types into it; what the task prints is read like
//! the output of any other.

use crate::{protocol::ShimSpec, sys};
use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
};

/// Makes a terminal of so many rows and columns: our end, and the task's.
pub fn open(spec: &ShimSpec<'_>, (rows, columns): (u16, u16)) -> io::Result<(OwnedFd, OwnedFd)> {
    let flags = libc::O_RDWR | libc::O_NOCTTY;
    let master = sys::openat(libc::AT_FDCWD, c"/dev/ptmx", flags, 0)?;
    let size = libc::winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    let unlocked: libc::c_int = 0;
    // SAFETY: the descriptors are open, and each call gets what it reads or fills; an all-zero
    // `termios` is a valid place for the answer. The peer is ours alone on success.
    unsafe {
        sys::check_errno(libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &unlocked))?;
        let flags = flags | libc::O_CLOEXEC;
        let slave = sys::check_errno(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags))?;
        let slave = OwnedFd::from_raw_fd(slave);
        sys::check_errno(libc::ioctl(slave.as_raw_fd(), libc::TIOCSWINSZ, &size))?;
        // A file is read, which needs no carriage returns.
        let mut termios: libc::termios = std::mem::zeroed();
        sys::check_errno(libc::tcgetattr(slave.as_raw_fd(), &mut termios))?;
        termios.c_oflag &= !libc::ONLCR;
        sys::check_errno(libc::tcsetattr(slave.as_raw_fd(), libc::TCSANOW, &termios))?;
        if let Some((uid, _)) = spec.user {
            // Programs open it again by its name.
            sys::check_errno(libc::fchown(slave.as_raw_fd(), uid, libc::gid_t::MAX))?;
        }
        Ok((master, slave))
    }
}
