//! `tepui-shim relay`: the output of a Docker container, from the engine into the sandbox.
//!
//! The agent starts it between the container's creation and its start, so that it sees the
//! first byte, and may then die: the relay goes on. What it does not take, the engine does not
//! take from the container either, so nothing is lost when the container is faster than the
//! disk or than a reader. The engine's own log would be no source: it rotates away what was not
//! read in time, replaces bytes that are no text, and adds a newline at the end.
//!
//! `relay` in the folder is a spec as of [`protocol`]: `program` is the engine's socket, the
//! first `arg` the container's name, the second what to ask for (`&stdout=1&stderr=1`), and a third,
//! `tty`, says that the container writes to a terminal; of the rest only `log_*` and `user` count. The relay writes
//! `relay.state` (`<pid> <start>`) before it says `started`, and `relay.end` (milliseconds since
//! the epoch) when the engine has closed the stream. A file `drain` tells it that the container
//! has ended: it waits for no reader then.

use crate::{
    interleave_index::Output,
    protocol,
    supervise::{READER_PAUSE, answer, open_output, read_all},
    sys,
};
use std::{
    ffi::{CStr, CString, OsString},
    fmt::Write as _,
    io::{self, Read, Write as _},
    os::{
        fd::{IntoRawFd, RawFd},
        unix::{
            ffi::{OsStrExt, OsStringExt},
            net::UnixStream,
        },
    },
};

/// Read from the engine in one go.
const CHUNK: usize = 16 << 10;
/// The engine's answer before the stream begins is shorter.
const LONGEST_ANSWER: usize = 4 << 10;

/// Copies until the container has ended; the exit code says whether it could.
pub fn run(folder: OsString) -> i32 {
    match start(folder) {
        Ok(()) => 0,
        Err(message) => {
            answer(&format!("failed {message}\n"));
            1
        }
    }
}

fn start(folder: OsString) -> Result<(), String> {
    // SAFETY: plain system call. The agent's terminal does not reach us from here on.
    unsafe { libc::setsid() };
    let path = CString::new(folder.into_vec()).map_err(|_| "folder: NUL in its name")?;
    let directory = libc::O_RDONLY | libc::O_DIRECTORY;
    let folder = sys::openat(libc::AT_FDCWD, &path, directory, 0)
        .map_err(|error| format!("open {}: {error}", path.to_string_lossy()))?
        .into_raw_fd();
    let bytes = read_all(folder, c"relay").map_err(|error| format!("relay: {error}"))?;
    let spec = protocol::parse(&bytes)?;
    let output = open_output(&spec)?;
    let socket = spec.program.unwrap_or_default();
    let name = spec.args.first().copied().unwrap_or_default();
    let wanted = spec.args.get(1).copied().unwrap_or_default();
    let stream = attach(socket, name, wanted)
        .map_err(|error| format!("attach to {}: {error}", name.to_string_lossy()))?;
    let pid = std::process::id() as libc::pid_t;
    let born = sys::start_time(pid).ok_or("it is not in /proc")?;
    let mut text = String::with_capacity(32);
    let _ = writeln!(text, "{pid} {born}");
    sys::write_file(folder, c"relay.state", text.as_bytes())
        .map_err(|error| format!("write relay.state: {error}"))?;
    answer("started\n");
    let framed = spec.args.get(2).is_none_or(|it| it.to_bytes() != b"tty");
    if copy(stream, output, folder, framed).is_ok() {
        text.clear();
        let _ = writeln!(text, "{}", sys::wall_ms());
        // Without it the agent looks for the rest in the engine's log.
        let _ = sys::write_file(folder, c"relay.end", text.as_bytes());
    }
    Ok(())
}

/// Asks the engine for what the container is going to write.
fn attach(socket: &CStr, name: &CStr, wanted: &CStr) -> io::Result<UnixStream> {
    let socket = std::ffi::OsStr::from_bytes(socket.to_bytes());
    let mut stream = UnixStream::connect(socket)?;
    let (name, wanted) = (name.to_string_lossy(), wanted.to_string_lossy());
    write!(
        stream,
        "POST /containers/{name}/attach?stream=1{wanted} HTTP/1.1\r\nHost: docker\r\n\
         Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n"
    )?;
    // Byte by byte, since what follows the headers belongs to the container.
    let mut headers = Vec::with_capacity(LONGEST_ANSWER);
    while !headers.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        headers.push(byte[0]);
        if headers.len() == LONGEST_ANSWER {
            return Err(io::Error::other("the engine's answer does not end"));
        }
    }
    let answer = String::from_utf8_lossy(&headers);
    let line = answer.lines().next().unwrap_or_default();
    match line.split(' ').nth(1) {
        Some("101" | "200") => Ok(stream),
        _ => Err(io::Error::other(format!("the engine answered {line}"))),
    }
}

/// Copies frames: the stream's number, three zeros, the length in four bytes, the bytes. A
/// terminal's output comes without frames and is one stream.
fn copy(mut stream: UnixStream, mut output: Output, folder: RawFd, framed: bool) -> io::Result<()> {
    let mut chunk = [0; CHUNK];
    let mut drains = false;
    loop {
        let (number, mut left) = match framed {
            true => match frame(&mut stream)? {
                Some(frame) => frame,
                None => return Ok(()),
            },
            false => (0, usize::MAX),
        };
        while left > 0 {
            let count = match stream.read(&mut chunk[..left.min(CHUNK)]) {
                Ok(0) if !framed => return Ok(()),
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            left -= count;
            let mut has_room = output.has_room(number, count, folder);
            while !has_room && !drains {
                sys::poll(&mut [], READER_PAUSE);
                drains = sys::size_at(folder, c"drain").is_some();
                has_room = output.has_room(number, count, folder);
            }
            output.write(number, &chunk[..count], !has_room);
        }
    }
}

/// The head of the next frame: which log it goes to, and its length.
fn frame(stream: &mut UnixStream) -> io::Result<Option<(usize, usize)>> {
    let mut header = [0; 8];
    loop {
        match stream.read(&mut header[..1]) {
            Ok(0) => return Ok(None),
            Ok(_) => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    stream.read_exact(&mut header[1..])?;
    let length = u32::from_be_bytes([header[4], header[5], header[6], header[7]]);
    Ok(Some((usize::from(header[0] == 2), length as usize)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::Log;
    use std::os::fd::{AsFd, AsRawFd};

    #[test]
    fn frames_go_to_their_files_byte_for_byte() {
        let folder = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = std::fs::File::open(folder.path()).unwrap_or_else(|error| panic!("{error}"));
        let fd = handle.as_fd().as_raw_fd();
        let open = |name| Log::open(fd, name, 1 << 20, 1).unwrap_or_else(|error| panic!("{error}"));
        let (mut engine, ours) = UnixStream::pair().unwrap_or_else(|error| panic!("{error}"));
        let long = vec![b'x'; 3 * CHUNK + 1];
        for (stream, bytes) in [(1, &b"a\xff\0b"[..]), (2, b"error"), (1, &long), (1, b"")] {
            let mut frame = vec![stream, 0, 0, 0];
            frame.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
            frame.extend_from_slice(bytes);
            engine
                .write_all(&frame)
                .unwrap_or_else(|error| panic!("{error}"));
        }
        drop(engine);
        let output = Output::new(fd, [open(c"stdout"), open(c"stderr")]);
        copy(ours, output, fd, true).unwrap_or_else(|it| panic!("{it}"));
        let read = |name| std::fs::read(folder.path().join(name)).unwrap_or_default();
        assert_eq!(read("stdout"), [b"a\xff\0b", &long[..]].concat());
        assert_eq!(read("stderr"), b"error");
        // What is long came after it.
        assert_eq!(read("output.order"), b"4 5\n");
    }
}
