//! Folders in memory that are the agent's alone.

use rustix::{
    fs::{FsWord, OFlags, statfs},
    process::geteuid,
};
use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

/// Where machines have file systems in memory.
pub(crate) const PLACES: [&str; 2] = ["/run", "/dev/shm"];
/// Their kinds, as the kernel numbers them: `tmpfs` and `ramfs`.
const IN_MEMORY: [FsWord; 2] = [0x0102_1994, 0x8584_58f6];

/// The [`PLACES`] where files can be kept in memory, and nobody but us can rename ours.
pub(crate) fn places() -> impl Iterator<Item = &'static Path> {
    let (sticky, writable) = (0o1000, 0o022);
    let keeps = move |it: fs::Metadata| it.mode() & sticky != 0 || it.mode() & writable == 0;
    let is_fit = move |it: &&Path| {
        statfs(*it).is_ok_and(|it| IN_MEMORY.contains(&it.f_type))
            && fs::metadata(it).is_ok_and(keeps)
    };
    PLACES.into_iter().map(Path::new).filter(is_fit)
}

/// Makes a folder for us alone, where there is none of ours yet.
///
/// # Errors
/// `PermissionDenied` for one that somebody else has made.
pub(crate) fn private(folder: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open(folder).map(drop),
        other => other,
    }
}

/// Opens a folder that is ours alone. Everybody may make some where these are, and links to any other.
///
/// # Errors
/// As those of [`private`], and `NotFound`.
pub(crate) fn open(folder: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW;
    let opened = File::options()
        .read(true)
        .custom_flags(flags.bits() as i32)
        .open(folder);
    let foreign = || {
        let text = format!("{} belongs to somebody else", folder.display());
        io::Error::new(io::ErrorKind::PermissionDenied, text)
    };
    let opened = opened.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => error,
        _ => foreign(),
    })?;
    let found = opened.metadata()?;
    let ours = found.uid() == geteuid().as_raw() && found.mode() & 0o077 == 0;
    ours.then_some(opened).ok_or_else(foreign)
}
