//! The systemd slice that holds all tasks on a host with systemd and cgroup v2.
//!
//! CPU weights only compare siblings, so process tasks and Docker tasks need one parent. With the
//! engine's systemd driver that parent must be a slice, which rules out a delegated subtree. Each
//! process task is therefore a plain directory `<owner>-<container>` in the slice. systemd leaves
//! such a directory alone while it has processes.

use super::{
    CgroupTree, read_number,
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
const CONTROLLER_PIN: &str = "controllers";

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
    pub fn open(hierarchy: &Path) -> Result<Option<TaskSlice>, String> {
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
    pub fn pin_controllers(&self) -> Result<(), String> {
        let pin = CgroupTreeV2::open(&self.hierarchy, &format!("{SLICE}/{CONTROLLER_PIN}"))?;
        let enabled = fs::read_to_string(pin.dir().join("cgroup.controllers")).unwrap_or_default();
        v2::enable_controllers(pin.dir(), &enabled.split_whitespace().collect::<Vec<_>>())
    }

    /// Returns the cgroups of one agent's process tasks.
    pub fn tree(&self, owner: &str) -> CgroupTree {
        CgroupTree::V2(self.tree.with_prefix(format!("{owner}-")))
    }

    /// Returns the tree at `root`, where tasks ran before the agent used the slice, if it exists.
    pub fn previous_tree(&self, root: &str) -> Option<CgroupTree> {
        self.tree.at(self.hierarchy.join(root)).map(CgroupTree::V2)
    }

    /// Returns the CPU weight with which a process competes in the slice; `None` if it is elsewhere.
    pub fn cpu_weight_of(&self, pid: u32) -> Option<u64> {
        let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        read_number(&self.dir().join(member_name(&text)?).join("cpu.weight"))
    }
}

/// Returns the child of the slice that contains a process, given its `/proc/<pid>/cgroup`. Some
/// runtimes put the process one level deeper.
fn member_name(proc_cgroup: &str) -> Option<&str> {
    let path = proc_cgroup.lines().find_map(|it| it.strip_prefix("0::/"))?;
    let mut names = path.split('/');
    names.next().filter(|it| *it == SLICE).and(names.next())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroups::CgroupLimits;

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

    /// Recovery kills everything that an agent lists and does not expect.
    #[test]
    fn an_agent_lists_only_its_own_process_tasks() {
        let others = ["tepui.slice/docker-1.scope", "tepui.slice/b-c2"];
        let dirs = [&others[..], &["init.scope", "tepui/a/c0"]].concat();
        let mount = hierarchy(Some("cpu memory"), &dirs);
        let slice = TaskSlice::open(mount.path()).expect("open").expect("used");
        let (tree, limits) = (slice.tree("a"), CgroupLimits::default());
        tree.cgroup("c1").create(&limits).expect("create");
        assert!(mount.path().join("tepui.slice/a-c1").is_dir());
        assert_eq!(tree.list(), ["c1"]);
        assert_eq!(slice.previous_tree("tepui/a").expect("old").list(), ["c0"]);
        assert!(slice.previous_tree("tepui/b").is_none());
    }

    #[test]
    fn member_is_the_child_of_the_slice() {
        for (text, expected) in [
            ("0::/tepui.slice/docker-1.scope\n", Some("docker-1.scope")),
            ("0::/tepui.slice/a.scope/container\n", Some("a.scope")),
            ("0::/system.slice/docker-1.scope\n", None),
            ("0::/../tepui.slice/1\n", None),
        ] {
            assert_eq!(member_name(text), expected, "{text}");
        }
    }
}
