//! Removes the cgroups that Tepui or Nomad created during one measurement.

use anyhow::{Context as _, Result, ensure};
use procfs::process::Process;
use std::{fs, path::PathBuf};

/// Nomad's cgroups with cgroup v1 and v2. It ignores its setting `cgroup_parent`.
const NOMAD_ROOTS: [&str; 2] = ["nomad", "nomad.slice"];

/// The cgroups under some roots, as they were before a measurement.
pub(super) struct CgroupSnapshot {
    roots: Vec<PathBuf>,
    existing: Vec<PathBuf>,
}

impl CgroupSnapshot {
    /// Covers Nomad's cgroups and `tepui_root`, in every hierarchy.
    pub(super) fn take(tepui_root: &str) -> Result<CgroupSnapshot> {
        let mounts = Process::myself()?.mountinfo()?.into_iter();
        let hierarchies = mounts.filter(|it| matches!(it.fs_type.as_str(), "cgroup" | "cgroup2"));
        let names = [NOMAD_ROOTS[0], NOMAD_ROOTS[1], tepui_root];
        let roots = hierarchies.flat_map(|it| names.map(|name| it.mount_point.join(name)));
        CgroupSnapshot::of(roots.collect())
    }

    /// Fails if a process is in one of the cgroups, whose CPU sets a new Nomad client would reset.
    fn of(roots: Vec<PathBuf>) -> Result<CgroupSnapshot> {
        let existing = directories(&roots);
        for cgroup in &existing {
            let members = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
            ensure!(
                members.is_empty(),
                "another Nomad client has tasks in {}; stop them first",
                cgroup.display()
            );
        }
        Ok(CgroupSnapshot { roots, existing })
    }

    /// Removes the cgroups that are not in the snapshot. They must have no processes.
    pub(super) fn remove_new(&self) -> Result<()> {
        let current = directories(&self.roots);
        for cgroup in current.iter().filter(|it| !self.existing.contains(it)) {
            fs::remove_dir(cgroup)
                .with_context(|| format!("cannot remove {}", cgroup.display()))?;
        }
        Ok(())
    }
}

/// Returns those of `paths` that are directories and all directories in them, children first.
fn directories(paths: &[PathBuf]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in paths {
        if let Ok(entries) = fs::read_dir(path) {
            let children: Vec<PathBuf> = entries.flatten().map(|it| it.path()).collect();
            found.extend(directories(&children));
            found.push(path.clone());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_only_new_cgroups_under_the_roots() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir_all(path("old/idle")).unwrap();
        let snapshot = CgroupSnapshot::of(vec![path("old"), path("new")]).unwrap();
        for name in ["old/idle/task", "new/share/task", "other"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        snapshot.remove_new().unwrap();
        let mut left = directories(&[dir.path().to_owned()]);
        left.sort();
        assert_eq!(left, ["", "old", "old/idle", "other"].map(path));
    }

    #[test]
    fn refuses_cgroups_with_processes() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("cgroup.procs"), "1\n").unwrap();
        assert!(CgroupSnapshot::of(vec![dir.path().to_owned()]).is_err());
    }
}
