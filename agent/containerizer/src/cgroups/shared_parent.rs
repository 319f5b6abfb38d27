//! The cgroup that holds the process tasks and the Docker tasks of all agents on a host.
//!
//! CPU weights only compare siblings, so both kinds of task need one parent. Each process task is a
//! directory `<owner>-<container>` in it, next to those that the Docker engine creates.
//!
//! With systemd and cgroup v2, the parent is the slice that `slice.rs` describes. Elsewhere it is a
//! plain directory: with cgroup v1, systemd moves processes out of a slice's subdirectories in the
//! controllers that its own units do not need.

use super::{
    Cgroup, CgroupError, CgroupTree, read_number,
    slice::{SLICE, TaskSlice},
};
use std::path::{Path, PathBuf};

/// The parent of all tasks.
#[derive(Clone, Debug)]
pub(crate) struct SharedParent {
    hierarchy: PathBuf,
    /// The path below the hierarchy.
    name: String,
    /// The parent, with the cgroups of all agents.
    tree: CgroupTree,
    slice: Option<TaskSlice>,
}

impl SharedParent {
    /// Creates the slice if the host has systemd and cgroup v2, and otherwise the directory `root`.
    /// Without process tasks there is no `root`, and no need for a plain parent.
    ///
    /// # Errors
    /// Fails if the hierarchy is not mounted or not writable.
    pub fn open(hierarchy: &Path, root: Option<&str>) -> Result<Option<SharedParent>, CgroupError> {
        let slice = TaskSlice::open(hierarchy)?;
        let (name, tree) = match (&slice, root) {
            (Some(slice), _) => (SLICE, CgroupTree::V2(slice.tree().clone())),
            (None, Some(root)) => (root, CgroupTree::open(hierarchy, root)?),
            (None, None) => return Ok(None),
        };
        Ok(Some(SharedParent {
            hierarchy: hierarchy.to_owned(),
            name: name.to_owned(),
            tree,
            slice,
        }))
    }

    /// Returns the path below the hierarchy.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the parent if it is a systemd slice.
    pub fn slice(&self) -> Option<&TaskSlice> {
        self.slice.as_ref()
    }

    pub fn is_v2(&self) -> bool {
        matches!(self.tree, CgroupTree::V2(_))
    }

    /// Returns the cgroups of one agent's process tasks.
    pub fn tree(&self, owner: &str) -> CgroupTree {
        let prefix = format!("{owner}-");
        match &self.tree {
            CgroupTree::V1(tree) => CgroupTree::V1(tree.with_prefix(prefix)),
            CgroupTree::V2(tree) => CgroupTree::V2(tree.with_prefix(prefix)),
        }
    }

    /// Returns the tree `<root>/<owner>`, where tasks ran before the agent used a shared parent, if
    /// it exists.
    pub fn previous_tree(&self, root: &str, owner: &str) -> Option<CgroupTree> {
        match &self.tree {
            // With cgroup v1, the parent is `root` itself.
            CgroupTree::V1(tree) => tree.child(owner).map(CgroupTree::V1),
            CgroupTree::V2(tree) => {
                let dir = self.hierarchy.join(root).join(owner);
                tree.at(dir).map(CgroupTree::V2)
            }
        }
    }

    /// Returns the cgroup v2 CPU weight with which a process competes in the parent; `None` if it
    /// is elsewhere.
    pub fn cpu_weight_of(&self, pid: u32) -> Option<u64> {
        let CgroupTree::V2(tree) = &self.tree else {
            return None;
        };
        let Cgroup::V2(group) = Cgroup::for_process(&self.hierarchy, pid)? else {
            return None;
        };
        read_number(&member_dir(tree.dir(), group.dir())?.join("cpu.weight"))
    }
}

/// Returns the child of `parent` that contains `cgroup`. Some runtimes put a container's process
/// one level deeper.
fn member_dir<'a>(parent: &Path, cgroup: &'a Path) -> Option<&'a Path> {
    cgroup.ancestors().find(|it| it.parent() == Some(parent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroups::CgroupLimits;
    use std::fs;

    /// Recovery kills everything that an agent lists and does not expect.
    #[test]
    fn an_agent_lists_only_its_own_process_tasks() {
        for (marker, init, old, parent) in [
            ("cgroup.controllers", "init.scope", "tepui", "tepui.slice"),
            ("cgroup.controllers", "init", "tepui", "tepui"),
            (
                "cpu/cgroup.procs",
                "systemd/init.scope",
                "cpu/tepui",
                "cpu/tepui",
            ),
        ] {
            let mount = tempfile::tempdir().expect("a temporary directory");
            let (old, parent) = (mount.path().join(old), mount.path().join(parent));
            let others = ["docker-1.scope", "0a0a", "b-c2"].map(|it| parent.join(it));
            for dir in others
                .iter()
                .chain(&[mount.path().join(init), old.join("a/c0")])
            {
                fs::create_dir_all(dir).expect("create");
            }
            fs::write(mount.path().join(marker), "cpu memory").expect("write");
            let shared = SharedParent::open(mount.path(), Some("tepui"));
            let shared = shared.expect("open").expect("used");
            let (tree, limits) = (shared.tree("a"), CgroupLimits::default());
            tree.cgroup("c1").create(&limits).expect("create");
            assert!(parent.join("a-c1").is_dir(), "{parent:?}");
            assert_eq!(tree.list(), ["c1"]);
            let previous = |owner| shared.previous_tree("tepui", owner);
            assert_eq!(previous("a").expect("old").list(), ["c0"]);
            assert!(previous("b").is_none());
        }
    }

    #[test]
    fn member_is_the_child_of_the_parent() {
        for (cgroup, expected) in [
            ("/cg/tepui.slice/a.scope", Some("/cg/tepui.slice/a.scope")),
            (
                "/cg/tepui.slice/a.scope/container",
                Some("/cg/tepui.slice/a.scope"),
            ),
            ("/cg/system.slice/a.scope", None),
            ("/cg/../tepui.slice/1", None),
        ] {
            let member = member_dir(Path::new("/cg/tepui.slice"), Path::new(cgroup));
            assert_eq!(member, expected.map(Path::new), "{cgroup}");
        }
    }
}
