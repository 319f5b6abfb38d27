//! `tepui-shim relay`: copies a Docker container's output from the engine to the sandbox.
//!
//! The agent starts the relay after creating the container and before starting it, so that no
//! output is missed. The relay keeps running if the agent dies. The engine applies the relay's
//! backpressure to the container, so nothing is lost when the container is faster than the disk or
//! a reader. The engine's own log is not a usable source: it rotates away output that was not read
//! in time, replaces bytes that are not valid text, and appends a final newline.
//!
//! The file `relay` in the directory is a spec as defined in [`protocol`]. `program` is the
//! engine's socket, the first `arg` is the container name, and the second is the attach query
//! (`&stdout=1&stderr=1`). A third, `tty`, means that the container writes to a terminal. Of the
//! other keys only `log_*` and `user` apply.
//!
//! The relay writes `relay.state` (`<pid> <start>`) before it replies `started`, and `relay.end`
//! (milliseconds since the epoch) when the engine closes the stream. A file named `drain` signals
//! that the container has exited; the relay then stops waiting for readers.

use crate::{
    interleave_index::TaskOutput,
    protocol,
    supervise::{READER_POLL_INTERVAL_MS, open_output, read_file, reply_and_detach},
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

/// Bytes read from the engine at a time.
const CHUNK_SIZE: usize = 16 << 10;
/// Maximum size of the HTTP response headers that precede the stream.
const MAX_RESPONSE_HEADER_LEN: usize = 4 << 10;

/// Copies output until the container exits. Returns exit code 1 if the relay could not start.
pub fn run(dir: OsString) -> i32 {
    match attach_and_copy(dir) {
        Ok(()) => 0,
        Err(message) => {
            reply_and_detach(&format!("failed {message}\n"));
            1
        }
    }
}

fn attach_and_copy(dir: OsString) -> Result<(), String> {
    // SAFETY: the call takes no pointers. Detaches from the agent's terminal.
    unsafe { libc::setsid() };
    let path = CString::new(dir.into_vec()).map_err(|_| "directory name contains a NUL byte")?;
    let flags = libc::O_RDONLY | libc::O_DIRECTORY;
    let dir = sys::openat(libc::AT_FDCWD, &path, flags, 0)
        .map_err(|error| format!("cannot open {}: {error}", path.to_string_lossy()))?
        .into_raw_fd();
    let bytes =
        read_file(dir, c"relay").map_err(|error| format!("cannot read the relay spec: {error}"))?;
    let spec = protocol::parse(&bytes)?;
    let output = open_output(&spec)?;
    let socket = spec.program.unwrap_or_default();
    let name = spec.args.first().copied().unwrap_or_default();
    let query = spec.args.get(1).copied().unwrap_or_default();
    let stream = attach(socket, name, query)
        .map_err(|error| format!("cannot attach to {}: {error}", name.to_string_lossy()))?;
    let pid = sys::getpid();
    let start_time = sys::start_time(pid).ok_or("cannot find the relay process in /proc")?;
    let mut content = String::with_capacity(32);
    let _ = writeln!(content, "{pid} {start_time}");
    sys::write_file(dir, c"relay.state", content.as_bytes())
        .map_err(|error| format!("cannot write relay.state: {error}"))?;
    reply_and_detach("started\n");
    let framed = spec.args.get(2).is_none_or(|it| it.to_bytes() != b"tty");
    if copy_output(stream, output, dir, framed).is_ok() {
        content.clear();
        let _ = writeln!(content, "{}", sys::wall_ms());
        // If this file is missing, the agent reads the remaining output from the engine's log.
        let _ = sys::write_file(dir, c"relay.end", content.as_bytes());
    }
    Ok(())
}

/// Attaches to the container's output streams through the Docker API.
fn attach(socket: &CStr, name: &CStr, query: &CStr) -> io::Result<UnixStream> {
    let socket = std::ffi::OsStr::from_bytes(socket.to_bytes());
    let mut stream = UnixStream::connect(socket)?;
    let (name, query) = (name.to_string_lossy(), query.to_string_lossy());
    write!(
        stream,
        "POST /containers/{name}/attach?stream=1{query} HTTP/1.1\r\nHost: docker\r\n\
         Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n"
    )?;
    // Read one byte at a time, because the container's output directly follows the headers.
    let mut headers = Vec::with_capacity(MAX_RESPONSE_HEADER_LEN);
    while !headers.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        headers.push(byte[0]);
        if headers.len() == MAX_RESPONSE_HEADER_LEN {
            return Err(io::Error::other("Docker response headers are too long"));
        }
    }
    let response = String::from_utf8_lossy(&headers);
    let status_line = response.lines().next().unwrap_or_default();
    match status_line.split(' ').nth(1) {
        Some("101" | "200") => Ok(stream),
        _ => Err(io::Error::other(format!(
            "Docker responded with {status_line}"
        ))),
    }
}

/// Demultiplexes the attach stream into the log files. A frame consists of the stream number, three
/// zero bytes, a four-byte length and the payload. Terminal output is a single unframed stream.
fn copy_output(
    mut stream: UnixStream,
    mut output: TaskOutput,
    runtime_dir_fd: RawFd,
    framed: bool,
) -> io::Result<()> {
    let mut chunk = [0; CHUNK_SIZE];
    let mut draining = false;
    loop {
        let (log_index, mut remaining) = if framed {
            match read_frame_header(&mut stream)? {
                Some(frame) => frame,
                None => return Ok(()),
            }
        } else {
            (0, usize::MAX)
        };
        while remaining > 0 {
            let count = match stream.read(&mut chunk[..remaining.min(CHUNK_SIZE)]) {
                Ok(0) if !framed => return Ok(()),
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            remaining -= count;
            let mut can_write = output.can_write(log_index, count, runtime_dir_fd);
            while !can_write && !draining {
                sys::poll(&mut [], READER_POLL_INTERVAL_MS);
                draining = sys::file_size_at(runtime_dir_fd, c"drain").is_some();
                can_write = output.can_write(log_index, count, runtime_dir_fd);
            }
            output.write(log_index, &chunk[..count], !can_write);
        }
    }
}

/// Reads the next frame header and returns the log index and payload length, or `None` at EOF.
fn read_frame_header(stream: &mut UnixStream) -> io::Result<Option<(usize, usize)>> {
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
    use crate::logs::RotatingLog;
    use std::os::fd::{AsFd, AsRawFd};

    #[test]
    fn frames_are_demultiplexed_byte_for_byte() {
        let dir = tempfile::tempdir().unwrap_or_else(|error| panic!("{error}"));
        let handle = std::fs::File::open(dir.path()).unwrap_or_else(|error| panic!("{error}"));
        let fd = handle.as_fd().as_raw_fd();
        let open = |name| {
            RotatingLog::open(fd, name, 1 << 20, 1).unwrap_or_else(|error| panic!("{error}"))
        };
        let (mut engine, relay_socket) =
            UnixStream::pair().unwrap_or_else(|error| panic!("{error}"));
        let long = vec![b'x'; 3 * CHUNK_SIZE + 1];
        for (stream, bytes) in [(1, &b"a\xff\0b"[..]), (2, b"error"), (1, &long), (1, b"")] {
            let mut frame = vec![stream, 0, 0, 0];
            frame.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
            frame.extend_from_slice(bytes);
            engine
                .write_all(&frame)
                .unwrap_or_else(|error| panic!("{error}"));
        }
        drop(engine);
        let output = TaskOutput::new(fd, [open(c"stdout"), open(c"stderr")]);
        copy_output(relay_socket, output, fd, true).unwrap_or_else(|it| panic!("{it}"));
        let read = |name| std::fs::read(dir.path().join(name)).unwrap_or_default();
        assert_eq!(read("stdout"), [b"a\xff\0b", &long[..]].concat());
        assert_eq!(read("stderr"), b"error");
        // The long stdout frame came after the stderr frame.
        assert_eq!(read("output.order"), b"4 5\n");
    }
}
