//! Where a host that has joined keeps its files, and how they are written.

use anyhow::{Context as _, Result};
use std::{
    fs::{self, File, Permissions},
    io::{ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
    process::Command,
};

/// The CAs that the host trusts.
pub(super) const CA: &str = "/etc/tepui/ca.pem";
/// The masters' client addresses.
pub(super) const MASTERS: &str = "/etc/tepui/masters";
pub(super) const ENCRYPTION_KEYS: &str = "/etc/tepui/encryption.keys";
/// The directory of everything that proves the host's identity.
pub(super) const IDENTITY_DIR: &str = "/etc/tepui/host";
pub(super) const MASTER_WORK_DIR: &str = "/var/lib/tepui/master";
pub(super) const MASTER_STORE: &str = "/var/lib/tepui/master/replica";
pub(super) const AGENT_WORK_DIR: &str = "/var/lib/tepui/agent";
pub(super) const AGENT_STATE: &str = "/var/lib/tepui/agent/meta";
pub(super) const BACKUPS: &str = "/var/lib/tepui/backups";

/// Who can read a file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Readers {
    Everyone,
    Root,
    /// Root, and the user of a unit.
    Unit(&'static str),
}

/// Returns the path of a file in [`IDENTITY_DIR`].
pub(super) fn identity_file(name: &str, extension: &str) -> String {
    format!("{IDENTITY_DIR}/{name}.{extension}")
}

pub(super) fn exists(path: &str) -> bool {
    Path::new(path).exists()
}

/// Returns a file's text, or `None` if it does not exist.
pub(super) fn read(path: &str) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => Ok(Some(text.with_context(|| format!("cannot read {path}"))?)),
    }
}

/// Runs a program, and returns its output.
pub(super) fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let (command, error) = (arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    anyhow::ensure!(
        output.status.success(),
        "{program} {command}: {}",
        error.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(super) fn create_dir(path: &Path) -> Result<()> {
    let created = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o755)
        .create(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}

/// Replaces a file atomically and durably. Returns whether it had another content.
pub(super) fn write(path: &str, text: &str, readers: Readers) -> Result<bool> {
    if read(path)?.is_some_and(|it| it == text) {
        return Ok(false);
    }
    let replace = || {
        let dir = Path::new(path).parent().context("it has no directory")?;
        create_dir(dir)?;
        // Its name starts with a dot, so no server takes it for a flag.
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        let mode = match readers {
            Readers::Everyone => 0o644,
            Readers::Root => 0o600,
            Readers::Unit(user) => {
                fchown(&file, None, Some(run("id", &["-g", user])?.parse()?))?;
                0o640
            }
        };
        file.as_file()
            .set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        anyhow::Ok(File::open(dir)?.sync_all()?)
    };
    replace().with_context(|| format!("cannot write {path}"))?;
    Ok(true)
}

/// Returns a file's text, after writing `make`'s if it does not exist.
pub(super) fn read_or_create(
    path: &str,
    readers: Readers,
    make: impl FnOnce() -> Result<String>,
) -> Result<String> {
    if let Some(text) = read(path)? {
        return Ok(text);
    }
    let text = make()?;
    write(path, &text, readers)?;
    Ok(text)
}

/// Renames a file or directory, if it exists, so that it is neither used nor lost.
pub(super) fn set_aside(path: &str) -> Result<()> {
    if exists(path) {
        let new_path = format!("{path}.old-{:.0}", crate::time_format::now() * 1e3);
        fs::rename(path, &new_path).with_context(|| format!("cannot move {path} away"))?;
        eprintln!("tepui: moved {path} to {new_path}");
    }
    Ok(())
}

/// Returns the entries of a directory, or none if it cannot be read.
pub(super) fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Returns a path, and what [`set_aside`] has made of it.
pub(super) fn with_old_copies(path: &str) -> Vec<PathBuf> {
    let prefix = format!("{path}.old-");
    let mut paths = Path::new(path).parent().map(entries).unwrap_or_default();
    paths.retain(|copy| copy.to_string_lossy().starts_with(&prefix));
    paths.push(path.into());
    paths
}

/// Deletes a file or a directory, if it exists. A mount point is only emptied.
pub(super) fn remove(path: &Path) -> Result<()> {
    let removed = fs::symlink_metadata(path).and_then(|found| {
        if found.is_dir() {
            fs::remove_dir_all(path)
        } else {
            fs::remove_file(path)
        }
    });
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            entries(path).iter().try_for_each(|entry| remove(entry))
        }
        removed => removed.with_context(|| format!("cannot delete {}", path.display())),
    }
}

/// Returns 256 random bits in hexadecimal.
pub(super) fn random_secret() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}
