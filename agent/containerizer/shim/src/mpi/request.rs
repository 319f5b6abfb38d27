//! The protocol between launchers: one request for each connection.
//!
//! The worker sends a nonce. The client sends the request's length, the request, and an HMAC of the
//! nonce, the worker's index and the request. So the key never leaves the task, and a request cannot
//! be replayed. The worker responds with an exit status, or closes the connection to refuse.
//!
//! The members of a gang may run different releases.

use ring::{hmac, rand};
use std::{
    fs,
    io::{self, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    path::Path,
    time::Duration,
};

/// The first byte of a request, which only asks for a response.
pub const PING: u8 = b'p';
/// Runs a shell command. It follows, and then its variables as `NAME=VALUE`, each after a NUL.
pub const RUN: u8 = b'r';
/// Like [`RUN`], but the command's output comes back in [frames](super::output) before the status.
pub const EXEC: u8 = b'x';
/// Ends the worker with status 0.
pub const FINISH: u8 = b'f';

const MAX_REQUEST_BYTES: usize = 256 << 10;
/// The timeout for connecting, and for each read until the request is complete.
const TIMEOUT: Duration = Duration::from_secs(10);

type Nonce = [u8; 16];

pub fn read_key(path: &Path) -> io::Result<hmac::Key> {
    // An empty file is the key's mount point, as seen from outside the task.
    let key = fs::read(path).ok().filter(|it| !it.is_empty());
    let key = key.ok_or_else(|| io::Error::other(format!("no key in {}", path.display())))?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &key))
}

fn signed_bytes(nonce: &Nonce, index: u32, request: &[u8]) -> Vec<u8> {
    [nonce.as_slice(), &index.to_be_bytes(), request].concat()
}

pub fn read_array<const N: usize>(mut stream: &TcpStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

/// Sends a request to the member with this index, and waits for the exit status.
pub fn send(key: &hmac::Key, index: u32, address: &str, request: &[u8]) -> io::Result<u8> {
    let exchange = || {
        if request.len() > MAX_REQUEST_BYTES {
            return Err(io::Error::other(format!(
                "the command and its variables exceed {MAX_REQUEST_BYTES} bytes"
            )));
        }
        let address = address.to_socket_addrs()?.next();
        let address = address.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let tag = hmac::sign(key, &signed_bytes(&read_array(&stream)?, index, request));
        let length = (request.len() as u32).to_be_bytes();
        stream.write_all(&[&length, request, tag.as_ref()].concat())?;
        stream.set_read_timeout(None)?;
        let closed = |_| io::Error::other("it has stopped, or has refused this gang's key");
        if request.first() == Some(&EXEC) {
            super::output::print(&stream).map_err(closed)?;
        }
        read_array(&stream).map(|[status]| status).map_err(closed)
    };
    exchange().map_err(|it| io::Error::other(format!("member {index} at {address}: {it}")))
}

/// Reads and authenticates a request to the member with this index.
pub fn receive(key: &hmac::Key, index: u32, mut stream: &TcpStream) -> io::Result<Vec<u8>> {
    let nonce = rand::generate::<Nonce>(&rand::SystemRandom::new());
    let nonce = nonce.map_err(|_| io::ErrorKind::Unsupported)?.expose();
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&nonce)?;
    let length = u32::from_be_bytes(read_array(stream)?) as usize;
    if length > MAX_REQUEST_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut request = vec![0; length];
    stream.read_exact(&mut request)?;
    let tag: [u8; 32] = read_array(stream)?;
    let verified = hmac::verify(key, &signed_bytes(&nonce, index, &request), &tag);
    verified.map_err(|_| io::ErrorKind::PermissionDenied)?;
    Ok(request)
}
