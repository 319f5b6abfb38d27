//! Pseudo-terminal for tasks that request a TTY. It receives no input, and its output is logged
//! like that of any other task.

use crate::{protocol::ShimSpec, sys};
use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
};

/// Opens a pseudo-terminal of the given size. Returns the master (for the shim) and the slave (for
/// the task).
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
    // SAFETY: the descriptors are open, and each call gets a valid pointer to the data that it
    // reads or fills. An all-zero `termios` is a valid output buffer. The peer descriptor has no
    // other owner.
    unsafe {
        sys::check_errno(libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &unlocked))?;
        let flags = flags | libc::O_CLOEXEC;
        let slave = sys::check_errno(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags))?;
        let slave = OwnedFd::from_raw_fd(slave);
        sys::check_errno(libc::ioctl(slave.as_raw_fd(), libc::TIOCSWINSZ, &size))?;
        // The output goes to a log file, so do not translate newlines to CRLF.
        let mut termios: libc::termios = std::mem::zeroed();
        sys::check_errno(libc::tcgetattr(slave.as_raw_fd(), &mut termios))?;
        termios.c_oflag &= !libc::ONLCR;
        sys::check_errno(libc::tcsetattr(slave.as_raw_fd(), libc::TCSANOW, &termios))?;
        if let Some((uid, _)) = spec.user {
            // Programs reopen the terminal by path.
            sys::check_errno(libc::fchown(slave.as_raw_fd(), uid, libc::gid_t::MAX))?;
        }
        Ok((master, slave))
    }
}
