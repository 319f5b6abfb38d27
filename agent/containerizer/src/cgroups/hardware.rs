//! Confines single tasks to some CPUs or devices.
//!
//! With v2, that is a setting of the task's cgroup. With v1, the task gets a cgroup in the `cpuset` or
//! `devices` hierarchy too, but only when it needs one, since each costs time at every launch.

use super::{
    Cgroup, CgroupError, create_dir, devices::DevicePolicy, slice::CONTROLLER_PIN, v2, write_value,
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

const CPUSET: &str = "cpuset";
const DEVICES: &str = "devices";
/// How often a running task's processes are moved, in case it keeps starting new ones.
const MAX_MOVE_ROUNDS: usize = 10;

/// The agent's cgroups for cores and devices.
#[derive(Debug)]
pub(crate) struct HardwareGroups {
    hierarchy: PathBuf,
    /// The parent of the tasks' v1 cgroups, below each mount point.
    parent: PathBuf,
    /// Whether any task may have such a cgroup.
    is_used: AtomicBool,
}

impl HardwareGroups {
    /// `root` is the agent's parent cgroup, as for [`super::CgroupTree::open`].
    pub fn new(hierarchy: &Path, root: &str) -> HardwareGroups {
        let groups = HardwareGroups {
            hierarchy: hierarchy.to_owned(),
            // A child could not be allowed more devices than the cgroup that the other tasks share.
            parent: format!("{root}.hardware").into(),
            is_used: AtomicBool::new(false),
        };
        let exists = [CPUSET, DEVICES].map(|controller| groups.parent_dir(controller).is_dir());
        groups.is_used.store(exists.contains(&true), Relaxed);
        groups
    }

    fn parent_dir(&self, controller: &str) -> PathBuf {
        self.hierarchy.join(controller).join(&self.parent)
    }

    fn existing_dir(&self, controller: &str, id: &str) -> Option<PathBuf> {
        let dir = self
            .is_used
            .load(Relaxed)
            .then(|| self.parent_dir(controller).join(id));
        dir.filter(|dir| dir.is_dir())
    }

    /// Returns the file through which a process joins the task's v1 cgroup for CPUs, if it has one.
    pub fn cpuset_join_file(&self, id: &str) -> Option<PathBuf> {
        Some(self.existing_dir(CPUSET, id)?.join("tasks"))
    }

    /// The same for devices.
    pub fn devices_join_file(&self, id: &str) -> Option<PathBuf> {
        Some(self.existing_dir(DEVICES, id)?.join("tasks"))
    }

    pub fn can_restrict_devices(&self) -> bool {
        let files = ["cgroup.controllers", "devices/cgroup.procs"];
        files.iter().any(|file| self.hierarchy.join(file).exists())
    }

    pub fn restrict_devices(
        &self,
        id: &str,
        group: &Cgroup,
        policy: &DevicePolicy,
    ) -> Result<(), CgroupError> {
        match group {
            Cgroup::V1(_) => policy.write_v1(&self.create_v1(DEVICES, id)?),
            Cgroup::V2(group) => policy.attach_v2(group.dir()),
        }
    }

    /// Lets a task run only on `cpus`, a list such as `0,2`.
    pub fn set_cpus(&self, id: &str, group: &Cgroup, cpus: &str) -> Result<(), CgroupError> {
        if let Cgroup::V2(group) = group {
            self.enable_cpuset_above(group.dir())?;
            return write_value(group.dir().join("cpuset.cpus"), cpus);
        }
        let dir = self.create_v1(CPUSET, id)?;
        write_value(dir.join("cpuset.cpus"), cpus)?;
        let members = dir.join("cgroup.procs");
        for _ in 0..MAX_MOVE_ROUNDS {
            let inside = fs::read_to_string(&members).unwrap_or_default();
            let inside: Vec<i32> = inside.lines().filter_map(|pid| pid.parse().ok()).collect();
            let mut outside = group.processes();
            outside.retain(|pid| !inside.contains(pid));
            if outside.is_empty() {
                break;
            }
            for pid in outside {
                // Fails for a process that has just ended.
                let _ = write_value(members.clone(), pid);
            }
        }
        Ok(())
    }

    fn enable_cpuset_above(&self, dir: &Path) -> Result<(), CgroupError> {
        let above = dir.ancestors().skip(1);
        let above: Vec<&Path> = above
            .filter(|dir| dir.starts_with(&self.hierarchy))
            .collect();
        let pin = dir.with_file_name(CONTROLLER_PIN);
        let mut dirs = above.into_iter().rev().chain(pin.is_dir().then_some(&*pin));
        dirs.try_for_each(|dir| v2::enable_controllers(dir, &[CPUSET]))
    }

    /// Creates a task's v1 cgroup and those above it, unless they exist.
    fn create_v1(&self, controller: &str, id: &str) -> Result<PathBuf, CgroupError> {
        let mut dir = self.hierarchy.join(controller);
        if !dir.join("cgroup.procs").exists() {
            return Err(CgroupError::NotMounted(dir));
        }
        self.is_used.store(true, Relaxed);
        for name in &self.parent.join(id) {
            let above = dir.clone();
            dir.push(name);
            create_dir(&dir)?;
            // A new cpuset has neither CPUs nor memory.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                let read = |dir: &Path| fs::read_to_string(dir.join(file));
                if read(&dir).is_ok_and(|own| own.trim().is_empty()) {
                    write_value(dir.join(file), read(&above).unwrap_or_default().trim())?;
                }
            }
        }
        Ok(dir)
    }

    /// Removes the v1 cgroups of a task that has no processes left.
    pub fn remove(&self, id: &str) {
        for controller in [CPUSET, DEVICES] {
            if let Some(Err(error)) = self.existing_dir(controller, id).map(fs::remove_dir) {
                tracing::warn!(container = id, controller, %error, "cannot remove a cgroup");
            }
        }
    }

    /// Removes the parents of the v1 cgroups, unless tasks still have some.
    pub fn remove_if_empty(&self) {
        for controller in [CPUSET, DEVICES] {
            let _ = fs::remove_dir(self.parent_dir(controller));
        }
    }
}
