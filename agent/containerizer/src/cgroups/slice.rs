//! The systemd slice that holds all tasks on a host with systemd and cgroup v2.
//!
//! With the engine's systemd driver, the parent of a container must be a slice, which rules out a
//! delegated subtree. Each process task is therefore a plain directory in the slice. systemd leaves
//! such a directory alone while it has processes.

use super::{
    CgroupError,
    v2::{self, CgroupTreeV2},
};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Name of the slice. All agents of a host share it.
pub const SLICE: &str = "tepui.slice";

/// An empty child of the slice. Whenever systemd configures the slice, it disables the controllers
/// that none of its own units there need, which would drop the limits of all other tasks. The
/// kernel refuses that for controllers that a child has enabled.
pub(super) const CONTROLLER_PIN: &str = "controllers";

/// The cgroup of [`SLICE`].
#[derive(Clone, Debug)]
pub(crate) struct TaskSlice {
    hierarchy: PathBuf,
    /// The slice, with the cgroups of all agents.
    tree: CgroupTreeV2,
}

impl TaskSlice {
    /// Creates the slice's cgroup. Returns `None` unless systemd manages `hierarchy` and it has the
    /// v2 memory controller, which a hybrid host binds to v1.
    ///
    /// # Errors
    /// Fails if the hierarchy is not writable.
    pub fn open(hierarchy: &Path) -> Result<Option<TaskSlice>, CgroupError> {
        let controllers = fs::read_to_string(hierarchy.join("cgroup.controllers"));
        let has_memory = controllers.is_ok_and(|it| it.split_whitespace().any(|it| it == "memory"));
        // Unlike `/run/systemd`, the cgroup of systemd itself is also visible to an agent in a
        // container that shares the host's hierarchy.
        if !has_memory || !hierarchy.join("init.scope").is_dir() {
            return Ok(None);
        }
        let slice = TaskSlice {
            hierarchy: hierarchy.to_owned(),
            tree: CgroupTreeV2::open(hierarchy, SLICE)?,
        };
        slice.pin_controllers()?;
        Ok(Some(slice))
    }

    pub fn dir(&self) -> &Path {
        self.tree.dir()
    }

    /// Keeps the slice's controllers enabled, including those that only the Docker engine uses.
    /// Recreates the slice if it was stopped. Idempotent.
    pub fn pin_controllers(&self) -> Result<(), CgroupError> {
        let pin = CgroupTreeV2::open(&self.hierarchy, &format!("{SLICE}/{CONTROLLER_PIN}"))?;
        let enabled = fs::read_to_string(pin.dir().join("cgroup.controllers")).unwrap_or_default();
        v2::enable_controllers(pin.dir(), &enabled.split_whitespace().collect::<Vec<_>>())
    }

    pub(super) fn tree(&self) -> &CgroupTreeV2 {
        &self.tree
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hierarchy(controllers: Option<&str>, dirs: &[&str]) -> tempfile::TempDir {
        let mount = tempfile::tempdir().expect("a temporary directory");
        if let Some(controllers) = controllers {
            fs::write(mount.path().join("cgroup.controllers"), controllers).expect("write");
        }
        for dir in dirs {
            fs::create_dir_all(mount.path().join(dir)).expect("create");
        }
        mount
    }

    #[test]
    fn slice_needs_systemd_and_the_unified_hierarchy() {
        for (host, controllers, dir, expected) in [
            ("unified", Some("cpu memory pids\n"), "init.scope", true),
            ("no systemd", Some("cpu memory pids\n"), "docker", false),
            ("hybrid", Some("hugetlb\n"), "init.scope", false),
            ("v1", None, "systemd/init.scope", false),
        ] {
            let mount = hierarchy(controllers, &[dir]);
            let slice = TaskSlice::open(mount.path()).expect("open");
            assert_eq!(slice.is_some(), expected, "{host}");
            let pin = mount.path().join("tepui.slice/controllers");
            assert_eq!(pin.join("cgroup.subtree_control").exists(), expected);
        }
    }
}
