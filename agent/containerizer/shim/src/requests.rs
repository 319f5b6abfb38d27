//! Requests of the agent to a running shim or session, as documented in
//! [`protocol`](crate::protocol), and the socket on which a task's shim serves them.

use crate::{packets, sys, terminal};
use libc::c_int;
use std::{
    ffi::CStr,
    io::{self, Write as _},
    os::{
        fd::{AsRawFd, OwnedFd, RawFd},
        unix::net::UnixDatagram,
    },
};

/// Longer than any request.
const MAX_REQUEST_LEN: usize = 32;

/// One request.
#[derive(Debug, PartialEq, Eq)]
pub enum Request {
    Environment,
    Stdin,
    CloseStdin,
    Resize((u16, u16)),
    Signal(c_int),
    Release,
}

impl Request {
    /// Receives a packet: the request, unless it is unknown, and the descriptor passed with it.
    /// Returns `None` at EOF or if no packet is waiting.
    pub fn receive(socket: RawFd) -> Option<(Option<Request>, Option<OwnedFd>)> {
        let mut packet = Vec::new();
        let mut descriptors = packets::receive(socket, &mut packet, MAX_REQUEST_LEN).ok()?;
        (!packet.is_empty()).then(|| (Request::parse(&packet), descriptors.pop()))
    }

    fn parse(packet: &[u8]) -> Option<Request> {
        let mut words = std::str::from_utf8(packet).ok()?.split(' ');
        Some(match (words.next()?, words.next(), words.next()) {
            ("environment", None, _) => Request::Environment,
            ("stdin", None, _) => Request::Stdin,
            ("close", None, _) => Request::CloseStdin,
            ("release", None, _) => Request::Release,
            ("signal", Some(number), None) => Request::Signal(number.parse().ok()?),
            ("resize", Some(rows), Some(columns)) => {
                Request::Resize((rows.parse().ok()?, columns.parse().ok()?))
            }
            _ => return None,
        })
    }
}

/// The `socket` of a task's shim. It never waits for the agent.
pub struct RequestServer<'a> {
    /// `None` on a file system without sockets, which must not prevent a launch.
    pub socket: Option<UnixDatagram>,
    pub environment: &'a [&'a CStr],
    /// The task's terminal, or the pipe to its standard input.
    pub stdin: Option<OwnedFd>,
}

impl RequestServer<'_> {
    /// Creates the socket in a container's runtime directory.
    pub fn bind(runtime_dir_fd: RawFd) -> io::Result<UnixDatagram> {
        // The directory's own path may be too long for a socket address.
        let socket = UnixDatagram::bind(format!("/proc/self/fd/{runtime_dir_fd}/socket"))?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    }

    /// Returns the descriptor to poll; negative if there is no socket.
    pub fn fd(&self) -> RawFd {
        self.socket.as_ref().map_or(-1, AsRawFd::as_raw_fd)
    }

    /// Serves one request.
    pub fn serve(&mut self) {
        let Some((Some(request), reply_socket)) = Request::receive(self.fd()) else {
            return;
        };
        let reply = |file: Option<&OwnedFd>| {
            // The socket is new and empty, so this cannot block.
            let _ = reply_socket.map(|it| packets::send(it.as_raw_fd(), b"file", file));
        };
        match (request, &self.stdin) {
            (Request::Environment, ..) => reply(self.environment_file().ok().as_ref()),
            (Request::Stdin, stdin) => reply(stdin.as_ref()),
            (Request::CloseStdin, ..) => self.stdin = None,
            (Request::Resize(size), Some(master)) => drop(terminal::resize(master, size)),
            _ => {}
        }
    }

    /// Returns a file in memory with the task's variables, in the format of `/proc/<pid>/environ`.
    fn environment_file(&self) -> io::Result<OwnedFd> {
        let mut file = sys::memory_file(c"environment")?;
        for variable in self.environment {
            file.write_all(variable.to_bytes_with_nul())?;
        }
        io::Seek::rewind(&mut file)?;
        Ok(file.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_requests_are_not_parsed() {
        assert_eq!(
            Request::parse(b"resize 24 80"),
            Some(Request::Resize((24, 80)))
        );
        assert_eq!(Request::parse(b"signal 2"), Some(Request::Signal(2)));
        for packet in [
            &b"resize 24"[..],
            b"resize 1 70000",
            b"signal",
            b"close 1",
            b"\xff",
        ] {
            assert_eq!(Request::parse(packet), None);
        }
    }
}
