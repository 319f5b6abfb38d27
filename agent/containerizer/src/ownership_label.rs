//! The ownership label that ties a container to its agent.
//!
//! Containers outlive their agent, and may outlive its work directory, which operators delete to
//! reset an agent. The containers must still be found and killed after that, so the label is
//! derived from the *location* of the work directory, not from its contents. Only one agent at a
//! time uses a location (it holds a lock there), so an unexpected container with that label is an
//! orphan.
//!
//! A location consists of the host, the file system and the path within that file system. The path
//! that the agent sees is not enough: agents that run in containers of the same Docker engine often
//! see the same path.

use crate::{error::ContainerizerError, runtime::validate_id};
use procfs::process::{MountInfo, Process};
use std::{fs, io, path::Path};

/// Returns the ownership label of a work directory, and creates the directory if necessary. The
/// label has 32 hexadecimal digits and is stable until the host reboots, even if the directory is
/// deleted.
///
/// # Errors
/// The directory cannot be created, or its path cannot be resolved.
pub fn for_work_dir(directory: &Path) -> Result<String, ContainerizerError> {
    tepui_safe_fs::create_shared_dir(directory)
        .map_err(ContainerizerError::file("create", directory))?;
    let path = directory
        .canonicalize()
        .map_err(ContainerizerError::file("resolve", directory))?;
    // Without a mount table (in a bare chroot), fall back to the path alone.
    let mounts = Process::myself().and_then(|it| it.mountinfo());
    let (device, path) = match mounts.ok().and_then(|all| resolve_on_device(all.0, &path)) {
        Some(found) => found,
        None => (String::new(), path),
    };
    let machine_id = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    Ok(hash_parts(&[
        machine_id.trim().as_bytes(),
        device.as_bytes(),
        path.as_os_str().as_encoded_bytes(),
    ]))
}

/// Returns the owner in `<work_dir>/meta/owner`, if there is one.
///
/// Release 1bcbccf generated a random owner and stored it there. Its tasks keep that name in their
/// cgroup paths and Docker labels for as long as they run.
///
/// # Errors
/// The file exists but cannot be read.
pub fn read_legacy(work_dir: &Path) -> Result<Option<String>, ContainerizerError> {
    let file = work_dir.join("meta/owner");
    match fs::read_to_string(&file) {
        // That release replaced an invalid owner before it launched anything, so no container has one.
        Ok(text) => Ok(Some(text.trim().to_owned()).filter(|it| validate_id(it).is_ok())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ContainerizerError::file("read", &file)(error)),
    }
}

/// Returns an identifier of the file system that holds `path`, and the path within that file
/// system.
fn resolve_on_device(mounts: Vec<MountInfo>, path: &Path) -> Option<(String, std::path::PathBuf)> {
    // Of several mounts at the same mount point, the last one is visible.
    let mount = mounts
        .into_iter()
        .filter(|it| path.starts_with(&it.mount_point))
        .max_by_key(|it| it.mount_point.components().count())?;
    let relative = path.strip_prefix(&mount.mount_point).ok()?;
    // The device number of an overlay file system changes each time its container starts.
    let upper_dir = mount.super_options.get("upperdir").cloned().flatten();
    Some((
        upper_dir.unwrap_or(mount.majmin),
        Path::new(&mount.root).join(relative),
    ))
}

fn hash_parts(parts: &[&[u8]]) -> String {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    for part in parts {
        digest.update(&(part.len() as u64).to_le_bytes());
        digest.update(part);
    }
    let digest = digest.finish();
    // Half of the digest is unique enough, and keeps cgroup paths short.
    let half = &digest.as_ref()[..16];
    half.iter().map(|it| format!("{it:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_survives_recreation_of_work_dir() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let work = dir.path().join("agent");
        let before = for_work_dir(&work).expect("label");
        fs::remove_dir_all(&work).expect("remove");
        // Let another directory take over the inode.
        fs::create_dir(dir.path().join("other")).expect("create");
        assert_eq!(for_work_dir(&work).expect("label"), before);
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&work, &link).expect("link");
        assert_eq!(
            for_work_dir(&link).expect("label"),
            before,
            "label via symlink"
        );
        assert_eq!(before.len(), 32);
    }

    #[test]
    fn legacy_owner_must_be_a_single_path_component() {
        let work = tempfile::tempdir().expect("create temp dir");
        assert_eq!(read_legacy(work.path()).expect("read"), None);
        fs::create_dir(work.path().join("meta")).expect("create");
        for (content, owner) in [("5f0e-11\n", Some("5f0e-11")), ("", None), ("..", None)] {
            fs::write(work.path().join("meta/owner"), content).expect("write");
            assert_eq!(read_legacy(work.path()).expect("read").as_deref(), owner);
        }
    }

    #[test]
    fn different_directories_have_different_labels() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let labels =
            ["a", "b", "a/b", "a b"].map(|it| for_work_dir(&dir.path().join(it)).expect("label"));
        for (i, label) in labels.iter().enumerate() {
            assert!(!labels[..i].contains(label), "{labels:?}");
        }
    }

    #[test]
    fn same_path_in_two_containers_is_two_locations() {
        let mounts = |line: &str| {
            let root = "22 1 8:1 / / rw - ext4 /dev/sda1 rw";
            [root, line].map(|it| MountInfo::from_line(it).expect("parse mountinfo line"))
        };
        let work = Path::new("/var/lib/tepui/agent");
        let locate = |line: &str| resolve_on_device(mounts(line).into(), work).expect("find mount");
        let one = locate("40 22 8:1 /volumes/one /var/lib/tepui rw - ext4 /dev/sda1 rw");
        let other = locate("40 22 8:1 /volumes/two /var/lib/tepui rw - ext4 /dev/sda1 rw");
        assert_eq!(one, ("8:1".into(), "/volumes/one/agent".into()));
        assert_ne!(one, other);
        let overlay = |upper: &str, number: u8| {
            locate(&format!(
                "40 22 0:{number} / /var rw - overlay overlay rw,lowerdir=/l,upperdir={upper}"
            ))
        };
        assert_eq!(overlay("/o/1", 50), overlay("/o/1", 51));
        assert_ne!(overlay("/o/1", 50), overlay("/o/2", 50));
    }
}
