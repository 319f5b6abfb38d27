//! Gives each volume that tasks share a group from `--volume_gid_range`.
//!
//! Each group that is in use has a record file, named by its ID. The directory's own group cannot
//! serve as the record, because its owner can change it.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs, io,
    ops::RangeInclusive,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
};

/// Setgid, and all access for the group.
const GROUP_ACCESS: u32 = 0o2070;

/// The stored record of a group: the volume's directory and, if that is in the sandbox of a task
/// group, the container ID of the task group.
type Record = (PathBuf, Option<String>);

/// Allocates the groups of volumes.
#[derive(Debug)]
pub(crate) struct VolumeGids {
    ranges: Vec<RangeInclusive<u32>>,
    records_dir: Mutex<PathBuf>,
}

impl VolumeGids {
    pub(crate) fn new(work_dir: &Path, ranges: Vec<RangeInclusive<u32>>) -> VolumeGids {
        let records_dir = Mutex::new(work_dir.join("volume-gids"));
        VolumeGids {
            ranges,
            records_dir,
        }
    }

    /// Gives a volume's group access to its directory, and returns the group. `owner` takes over a
    /// directory that belongs to root. The group can be reused once the directory is gone and its data
    /// is not kept, or once `container` is no longer running.
    ///
    /// # Errors
    /// No group is free, or a file system operation fails.
    pub(super) fn share(
        &self,
        dir: &Path,
        owner: Option<u32>,
        container: Option<&str>,
        is_running: impl Fn(&str) -> bool,
        is_kept: impl Fn(&Path) -> bool,
    ) -> io::Result<u32> {
        let metadata = fs::metadata(dir)?;
        let record = (dir.to_owned(), container.map(str::to_owned));
        let gid = self.allocate(record, is_running, is_kept)?;
        chown(dir, owner.filter(|_| metadata.uid() == 0), Some(gid))?;
        fs::set_permissions(
            dir,
            fs::Permissions::from_mode(metadata.mode() | GROUP_ACCESS),
        )?;
        Ok(gid)
    }

    fn allocate(
        &self,
        record: Record,
        is_running: impl Fn(&str) -> bool,
        is_kept: impl Fn(&Path) -> bool,
    ) -> io::Result<u32> {
        let records_dir = self.records_dir.lock();
        let records = read_records(&records_dir)?;
        if let Some((gid, _)) = records.iter().find(|it| *it.1 == record) {
            return Ok(*gid);
        }
        let is_stale = |(dir, container): &Record| match container {
            Some(id) => !is_running(id),
            None => !is_kept(dir) && dir.try_exists().is_ok_and(|exists| !exists),
        };
        let mut gids = self.ranges.iter().cloned().flatten();
        let free = gids.find(|gid| records.get(gid).is_none_or(is_stale));
        let gid = free.ok_or_else(|| {
            io::Error::other("all groups are in use; extend the agent's --volume_gid_range")
        })?;
        // A record that a power failure loses would give two volumes the same group.
        tepui_safe_fs::replace_file(
            &records_dir.join(gid.to_string()),
            &serde_json::to_vec(&record)?,
        )?;
        Ok(gid)
    }
}

fn read_records(dir: &Path) -> io::Result<BTreeMap<u32, Record>> {
    fs::create_dir_all(dir)?;
    let mut records = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Ok(gid) = entry.file_name().to_string_lossy().parse() {
            let record = serde_json::from_slice(&fs::read(entry.path())?);
            let invalid = |error| io::Error::other(format!("{}: {error}", entry.path().display()));
            records.insert(gid, record.map_err(invalid)?);
        }
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_reused_only_after_its_volume_or_task_group_is_gone() {
        let work_dir = tempfile::tempdir().unwrap();
        let allocate = |name: &str, container: Option<&str>, is_running: bool| {
            let dir = work_dir.path().join(name);
            fs::create_dir_all(&dir).unwrap();
            let gids = VolumeGids::new(work_dir.path(), vec![7..=7, 9..=9]);
            let record = (dir, container.map(str::to_owned));
            let gid = gids.allocate(record, |_| is_running, |it| it.ends_with("kept"));
            gid.map_err(|error| error.to_string())
        };
        assert_eq!(allocate("a", None, true), Ok(7));
        assert_eq!(allocate("b", Some("group"), true), Ok(9));
        assert_eq!(allocate("a", None, true), Ok(7));
        assert!(
            allocate("c", None, true)
                .unwrap_err()
                .contains("--volume_gid_range")
        );
        assert_eq!(allocate("c", None, false), Ok(9));
        fs::remove_dir(work_dir.path().join("a")).unwrap();
        assert_eq!(allocate("kept", None, true), Ok(7));
        fs::remove_dir(work_dir.path().join("kept")).unwrap();
        assert!(allocate("d", None, true).is_err());
    }
}
