//! The format version of the event history.
//!
//! The version is a decimal number in the file `format`, beside a cluster's segments. A directory
//! without that file has version 1. The version is not a header line in the segments, because
//! release 343276d would show that line as an event.

use std::{
    fs,
    io::{self, ErrorKind},
    path::Path,
};

/// The version that this binary writes, and the newest that it reads.
const FORMAT_VERSION: u32 = 1;
const MARKER_FILE_NAME: &str = "format";

/// Checks that this binary may use the history in `directory`, which need not exist. Returns the
/// version in its marker, if it has one. Writes nothing.
///
/// # Errors
/// The marker names a newer version, is not a version number, or cannot be read.
pub(super) fn check_version(directory: &Path) -> io::Result<Option<u32>> {
    let path = directory.join(MARKER_FILE_NAME);
    let marker = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        marker => marker?,
    };
    let marker = String::from_utf8_lossy(&marker);
    let problem = match marker.trim().parse() {
        Ok(version @ 1..=FORMAT_VERSION) => return Ok(Some(version)),
        Ok(version @ 1..) => format!("the event history has format version {version}"),
        _ => format!("'{:.40}' is not a format version", marker.trim()),
    };
    let message = format!(
        "{}: {problem}, and this binary supports up to version {FORMAT_VERSION}: run the release that \
         wrote it, or move {} away and restart the master to begin an empty history",
        path.display(),
        directory.display()
    );
    Err(io::Error::new(ErrorKind::InvalidData, message))
}

/// Writes the current version marker to `directory`, unless it is already there.
///
/// # Errors
/// [`check_version`] fails, or the marker cannot be written.
pub(super) fn write_version_marker(directory: &Path) -> io::Result<()> {
    if check_version(directory)? == Some(FORMAT_VERSION) {
        return Ok(());
    }
    // An empty marker after a power failure would disable the history.
    let marker = format!("{FORMAT_VERSION}\n");
    tepui_safe_fs::replace_file(&directory.join(MARKER_FILE_NAME), marker.as_bytes())
}
