//! Extracts an archive from a task, which is not trusted.
//!
//! The archive is unpacked into a new private directory, which it cannot leave. Only the requested
//! entry is then moved to the destination, without following any symbolic link there. Owners and
//! set-user-ID bits are not restored.

use anyhow::{Context as _, Result, bail, ensure};
use std::{
    fs::{self, Permissions},
    io::Read,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

/// The copy of one file or directory from a task.
pub(super) struct Extraction {
    staging: TempDir,
    /// The entry's name in the archive; `.` for all entries.
    name: String,
    target: PathBuf,
    needs_directory: bool,
}

impl Extraction {
    /// Prepares to copy the entry `name` to `destination`, or into it if it is a directory.
    pub(super) fn prepare(destination: &str, name: &str) -> Result<Extraction> {
        let path = Path::new(destination);
        let (directory, target) = match fs::symlink_metadata(path) {
            Ok(it) if it.is_dir() => (path, path.join(name)),
            // An earlier copy may have created the link.
            Ok(it) if !it.is_file() => bail!(
                "{destination} is neither a regular file nor a directory; for a link to a \
                 directory, append a slash"
            ),
            _ => (path.parent().unwrap_or(path), path.to_owned()),
        };
        let staging = tempfile::Builder::new()
            .prefix(".tepui-cp-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(directory);
        Ok(Extraction {
            staging: staging.with_context(|| format!("cannot write to {destination}"))?,
            name: name.to_owned(),
            needs_directory: destination.ends_with('/') && !path.is_dir(),
            target,
        })
    }

    fn root(&self) -> PathBuf {
        self.staging.path().join("root")
    }

    pub(super) fn unpack(&self, archive: impl Read) -> Result<()> {
        let unpacked = tar::Archive::new(archive).unpack(self.root());
        unpacked.context("cannot extract the archive from the task")
    }

    /// Moves the unpacked entry to the destination.
    pub(super) fn install(self) -> Result<()> {
        let (entry, target) = (self.root().join(&self.name), self.target.display());
        let metadata = fs::symlink_metadata(&entry);
        let metadata = metadata.with_context(|| format!("the task did not send {}", self.name))?;
        ensure!(
            metadata.is_dir() || !self.needs_directory,
            "there is no directory {target}"
        );
        merge(&entry, &self.target).with_context(|| format!("cannot write to {target}"))
    }
}

/// Moves a file, or the contents of a directory, replacing files of the same name.
fn merge(from: &Path, to: &Path) -> Result<()> {
    let (source, existing) = (fs::symlink_metadata(from)?, fs::symlink_metadata(to).ok());
    ensure!(
        existing
            .as_ref()
            .is_none_or(|it| it.is_dir() == source.is_dir()),
        "cannot replace {}: only one of the two is a directory",
        to.display()
    );
    if !source.is_dir() {
        return Ok(fs::rename(from, to)?);
    }
    // The archive may have made the directory read-only.
    fs::set_permissions(from, Permissions::from_mode(0o700))?;
    if existing.is_none() {
        fs::create_dir(to)?;
    }
    for entry in fs::read_dir(from)?.collect::<Result<Vec<_>, _>>()? {
        merge(&entry.path(), &to.join(entry.file_name()))?;
    }
    if existing.is_none() {
        fs::set_permissions(to, source.permissions())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tar::EntryType::{self, Link, Regular, Symlink};

    /// Extracts `d` from an archive of empty entries: a type, a raw path and a link target.
    fn extract(destination: &Path, entries: &[(EntryType, &str, &str)]) -> Result<()> {
        let mut archive = tar::Builder::new(Vec::new());
        for (kind, path, link) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4755);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, &[][..])?;
        }
        let extraction = Extraction::prepare(destination.to_str().unwrap(), "d")?;
        extraction.unpack(&archive.into_inner()?[..])?;
        extraction.install()
    }

    #[test]
    fn archive_cannot_write_outside_its_entry() {
        let root = tempfile::tempdir().unwrap();
        let (inside, outside) = (root.path().join("in"), root.path().join("out"));
        for directory in [&inside, &outside] {
            fs::create_dir(directory).unwrap();
        }
        fs::write(outside.join("kept"), "kept").unwrap();
        let out = outside.to_str().unwrap();
        let (absolute, kept) = (format!("{out}/new"), format!("{out}/kept"));
        let stray =
            ["d/file", "sibling", "../../../out/new", &absolute].map(|it| (Regular, it, ""));
        extract(&inside, &stray).unwrap();
        assert!(
            extract(
                &inside,
                &[(Symlink, "d/link", out), (Regular, "d/link/new", "")]
            )
            .is_err()
        );
        assert!(extract(&inside, &[(Link, "d/hard", &kept)]).is_err());
        // The links of one copy are not followed by the next.
        extract(
            &inside,
            &[(Symlink, "d/link", out), (Symlink, "d/kept", &kept)],
        )
        .unwrap();
        assert!(extract(&inside, &[(Regular, "d/link/new", "")]).is_err());
        extract(&inside, &[(Regular, "d/kept", "")]).unwrap();

        assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(&kept).unwrap(), "kept");
        assert_eq!(fs::read_dir(&inside).unwrap().count(), 1);
        let mode = fs::metadata(inside.join("d/file"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o7777, 0o755);
    }
}
