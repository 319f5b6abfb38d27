//! Pseudo-terminals for tasks and sessions that request a TTY.

use crate::{protocol::ShimSpec, sys};
use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
};

/// Opens a pseudo-terminal of the given size. Returns the master (for the shim) and the slave (for
/// the task).
pub fn open(spec: &ShimSpec<'_>, size: (u16, u16)) -> io::Result<(OwnedFd, OwnedFd)> {
    let flags = libc::O_RDWR | libc::O_NOCTTY;
    let master = sys::openat(libc::AT_FDCWD, c"/dev/ptmx", flags, 0)?;
    let unlocked: libc::c_int = 0;
    // SAFETY: the descriptors are open, and each call gets a valid pointer to the data that it
    // reads or fills. An all-zero `termios` is a valid output buffer. The peer descriptor has no
    // other owner.
    unsafe {
        sys::check_errno(libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &unlocked))?;
        let flags = flags | libc::O_CLOEXEC;
        let slave = sys::check_errno(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags))?;
        let slave = OwnedFd::from_raw_fd(slave);
        resize(&master, size)?;
        let mut termios: libc::termios = std::mem::zeroed();
        sys::check_errno(libc::tcgetattr(slave.as_raw_fd(), &mut termios))?;
        // Erase whole characters, not bytes.
        termios.c_iflag |= libc::IUTF8;
        if !spec.open_stdin {
            // The output is meant for a log file, so do not translate newlines to CRLF.
            termios.c_oflag &= !libc::ONLCR;
        }
        sys::check_errno(libc::tcsetattr(slave.as_raw_fd(), libc::TCSANOW, &termios))?;
        if let Some((uid, _)) = spec.user {
            // Programs reopen the terminal by path.
            sys::check_errno(libc::fchown(slave.as_raw_fd(), uid, libc::gid_t::MAX))?;
        }
        Ok((master, slave))
    }
}

/// Sets the size of a terminal. The kernel tells its foreground processes.
pub fn resize(master: &OwnedFd, (rows, columns): (u16, u16)) -> io::Result<()> {
    let size = libc::winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: the descriptor is open, and the call only reads `size`.
    sys::check_errno(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCSWINSZ, &size) }).map(drop)
}
