//! Opens files on this host as the task's user, and copies local and cached files.

use super::{
    run_blocking,
    transfer::{FILE_MODE, FileSizeLimit, TransferError},
};
use crate::users::User;
use rustix::fs::{FsWord, fstatfs};
use std::{
    borrow::Cow,
    ffi::OsStr,
    fs::File,
    io::{self, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{FileExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};
use tepui_safe_fs::{CredentialsGuard, SafeDir};

/// Opens a regular file, and returns it with the mode of its copy.
pub(super) async fn open(path: PathBuf, user: Option<User>) -> Result<(File, u32), String> {
    let opened = run_blocking(move |_| {
        let file = match open_as(&path, user.as_ref()) {
            // Mesos uses the path of a file URI literally, but other clients percent-encode it
            // (`%20` for a space).
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let decoded = percent_encoding::percent_decode(path.as_os_str().as_bytes());
                let decoded = Cow::from(decoded);
                open_as(Path::new(OsStr::from_bytes(&decoded)), user.as_ref())
            }
            other => other,
        }?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        // Preserve the execute bits, like the `cp` that Mesos runs.
        Ok((file, FILE_MODE | metadata.permissions().mode() & 0o111))
    });
    opened.await?.map_err(|error| error.to_string())
}

/// Copies a file without using its offset, so many copies can share one descriptor. Cancel safe.
pub(super) async fn copy(
    source: Arc<File>,
    mut destination: File,
    limit: FileSizeLimit,
) -> Result<(), TransferError> {
    let copied = run_blocking(move |cancelled| {
        let mut buffer = vec![0; 256 << 10];
        let mut total = 0;
        while !cancelled.load(Ordering::Relaxed) {
            let count = source.read_at(&mut buffer, total);
            let count = count.map_err(|error| TransferError::Source(error.to_string()))?;
            if count == 0 {
                return Ok(());
            }
            total += count as u64;
            limit.check(total)?;
            let written = destination.write_all(&buffer[..count]);
            written.map_err(TransferError::write)?;
        }
        Err(TransferError::Source("cancelled".into()))
    });
    copied.await.map_err(TransferError::Source)?
}

/// The `statfs` type of procfs.
const PROC_SUPER_MAGIC: FsWord = 0x9fa0;

/// Opens a file for reading with the permissions of `user`.
pub(crate) fn open_as(path: &Path, user: Option<&User>) -> io::Result<File> {
    let _credentials = match user.filter(|it| it.uid != 0) {
        Some(user) => Some(CredentialsGuard::switch_to(
            user.uid,
            user.gid,
            &user.groups,
        )?),
        None => None,
    };
    // Reject procfs: here `/proc/self` is the agent, which would expose its open files, including
    // other users', and its memory layout.
    let file = SafeDir::open(Path::new("/"))?.open_read(path)?;
    match fstatfs(&file)?.f_type {
        PROC_SUPER_MAGIC => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "files in /proc cannot be fetched",
        )),
        _ => Ok(file),
    }
}
