//! Copies a volume to another agent in passes, of which only the last needs its task to be stopped.
//!
//! The sender remembers what it has sent, so a pass reads only the files that have changed, and
//! carries only their changed pieces. The receiver remembers nothing. Each works on a thread whose
//! root directory is the volume, so no link that a task makes can lead outside it.

mod attributes;
mod receive;
mod send;
#[cfg(test)]
mod tests;

pub(crate) use receive::receive;
pub(crate) use send::{Manifest, send};

use bytes::Bytes;
use rustix::thread::{UnshareFlags, unshare_unsafe};
use std::{
    ffi::OsStr,
    io,
    os::unix::{ffi::OsStrExt as _, fs::chroot},
    path::Path,
};
use tepui_protocol::volumes::{read_record, write_record};

/// The largest piece of a file. Pieces begin at its multiples, or at the end of a hole.
const PIECE_BYTES: u64 = 128 << 10;
/// The most entries of a volume. Both ends keep their paths in memory.
const MAX_ENTRIES: u64 = 5_000_000;

type Digest = [u8; 16];

fn digest(data: &[u8]) -> Digest {
    let full = ring::digest::digest(&ring::digest::SHA256, data);
    std::array::from_fn(|index| full.as_ref()[index])
}

fn to_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

fn to_bytes(path: &Path) -> Bytes {
    Bytes::copy_from_slice(path.as_os_str().as_bytes())
}

/// Adds the path to an error.
fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Runs `work` on a thread whose working directory is `dir`. An agent without root cannot confine it,
/// and need not: its tasks have its own rights.
#[expect(
    unsafe_code,
    reason = "only `unshare` gives a thread a root directory of its own"
)]
fn inside<T: Send>(dir: &Path, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let confined = || {
        // SAFETY: the flag does not affect file descriptors, and the thread exits afterwards.
        unsafe { unshare_unsafe(UnshareFlags::FS) }?;
        std::env::set_current_dir(dir)?;
        if rustix::process::geteuid().is_root() {
            chroot(".")?;
        }
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, confined)?;
        (thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
