//! Creates the standard streams of a task or session: pipes or a terminal.

use crate::{child::move_above_stdio, protocol::ShimSpec, sys, terminal};
use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
};

/// Both ends of stdin, stdout and stderr, in that order.
pub struct Stdio {
    /// The command's ends.
    pub command: [OwnedFd; 3],
    /// The other ends, which do not block. There is none for a stdin that is `/dev/null`, or for
    /// the stderr of a terminal.
    pub peer: [Option<OwnedFd>; 3],
}

impl Stdio {
    /// Creates the streams that the spec asks for.
    pub fn open(spec: &ShimSpec<'_>) -> Result<Stdio, String> {
        match spec.tty {
            Some(size) => Stdio::terminal(spec, size)
                .map_err(|error| format!("cannot allocate a terminal: {error}")),
            None => Stdio::pipes(spec).map_err(|error| format!("cannot create pipes: {error}")),
        }
    }

    fn terminal(spec: &ShimSpec<'_>, size: (u16, u16)) -> io::Result<Stdio> {
        let (master, slave) = terminal::open(spec, size)?;
        sys::set_nonblocking(&master)?;
        // Duplicates are always above 2.
        Ok(Stdio {
            command: [slave.try_clone()?, slave.try_clone()?, slave.try_clone()?],
            peer: [Some(master.try_clone()?), Some(master), None],
        })
    }

    fn pipes(spec: &ShimSpec<'_>) -> io::Result<Stdio> {
        let prepare = |(peer, command): (OwnedFd, OwnedFd)| {
            sys::set_nonblocking(&peer)?;
            if let Some((uid, gid)) = spec.user {
                // Programs reopen `/dev/stdout` and the others by path, which checks the pipe's
                // owner. SAFETY: the descriptor is open. On failure the pipe keeps its owner.
                unsafe { libc::fchown(command.as_raw_fd(), uid, gid) };
            }
            io::Result::Ok((Some(peer), move_above_stdio(command)?))
        };
        let stdin = if spec.open_stdin {
            sys::pipe().and_then(|(read, write)| prepare((write, read)))?
        } else {
            let null = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDONLY, 0)?;
            (None, move_above_stdio(null)?)
        };
        let (stdout, stderr) = (prepare(sys::pipe()?)?, prepare(sys::pipe()?)?);
        Ok(Stdio {
            command: [stdin.1, stdout.1, stderr.1],
            peer: [stdin.0, stdout.0, stderr.0],
        })
    }
}
