//! Control groups: resource limits, usage accounting and out-of-memory notifications.
//!
//! Each container has a directory `<root>/<owner>/<container>` in each hierarchy, or one in the
//! parent that `shared_parent.rs` describes. cgroups v1 has one hierarchy per controller and v2 a
//! unified one; the version is detected from what is mounted.
//! The mount point is configurable, so that tests can use a directory of plain files.

pub mod devices;
mod error;
mod freezer;
pub(crate) mod hardware;
pub(crate) mod protection;
pub(crate) mod shared_parent;
pub(crate) mod slice;
mod v1;
mod v2;

pub use error::CgroupError;
pub(crate) use v2::shares_to_weight;

use crate::event::TotalUsage;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::{
    collections::BTreeMap,
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::Duration,
};

/// Minimum memory limit, as in Mesos.
pub const MIN_MEMORY: u64 = 32 << 20;
/// Minimum CPU shares that the kernel accepts.
pub const MIN_SHARES: u64 = 2;
/// CPU shares per CPU.
pub const SHARES_PER_CPU: f64 = 1024.0;
/// CPU shares per revocable CPU, as in Mesos.
pub const SHARES_PER_REVOCABLE_CPU: f64 = 10.0;
/// Minimum CFS quota in microseconds, as in Mesos.
pub const MIN_QUOTA_US: u64 = 1000;
/// CFS period in microseconds.
pub const PERIOD_US: u64 = 100_000;

/// Number of processes killed per batch when `cgroup.kill` is unavailable; each needs a pidfd.
const KILL_BATCH_SIZE: usize = 64;

/// Resource limits of a container. `None` leaves a limit unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupLimits {
    /// Relative CPU weight under contention; 1024 is one CPU.
    pub cpu_shares: Option<u64>,
    /// CPU time per [`PERIOD_US`], in microseconds.
    pub cpu_quota_us: Option<u64>,
    /// Hard memory limit, in bytes.
    pub memory: Option<u64>,
    /// Memory that is protected from reclaim when the host is under memory pressure, in bytes.
    pub memory_reservation: Option<u64>,
    /// Whether the hard limit applies to memory plus swap.
    pub limit_swap: bool,
    /// Whether the OOM killer kills all processes together, which only v2 can.
    pub oom_group: bool,
    /// Maximum number of processes and threads.
    pub pids: Option<u64>,
}

/// Converts a number of CPUs to `--cpu-shares`. Revocable CPUs get almost none.
pub fn cpu_shares(cpus: f64, revocable: bool) -> u64 {
    let per_cpu = if revocable {
        SHARES_PER_REVOCABLE_CPU
    } else {
        SHARES_PER_CPU
    };
    ((cpus * per_cpu) as u64).max(MIN_SHARES)
}

/// Converts a number of CPUs to `--cpu-quota`, in microseconds.
pub fn cpu_quota_us(cpus: f64) -> u64 {
    ((cpus * PERIOD_US as f64) as u64).max(MIN_QUOTA_US)
}

/// Converts megabytes to a memory limit in bytes, of at least [`MIN_MEMORY`].
pub fn memory_bytes(megabytes: f64) -> u64 {
    ((megabytes * (1 << 20) as f64) as u64).max(MIN_MEMORY)
}

/// Resource usage of a container.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CgroupUsage {
    /// CPU time in user mode.
    pub cpu_user: Duration,
    /// CPU time in kernel mode.
    pub cpu_system: Duration,
    /// CFS periods in which the container was runnable.
    pub periods: Option<u64>,
    /// CFS periods in which the container was throttled.
    pub throttled_periods: Option<u64>,
    /// Total time spent throttled.
    pub throttled: Option<Duration>,
    /// Memory in use, page cache included, in bytes.
    pub memory_total: Option<u64>,
    /// Memory and swap in use, in bytes.
    pub memory_swap_total: Option<u64>,
    /// Anonymous memory, in bytes.
    pub memory_rss: Option<u64>,
    /// Page cache, in bytes.
    pub memory_cache: Option<u64>,
    /// Mapped files, in bytes.
    pub memory_mapped: Option<u64>,
    /// Swap, in bytes.
    pub swap: Option<u64>,
    /// Memory that cannot be reclaimed, in bytes.
    pub unevictable: Option<u64>,
    /// Effective hard memory limit, in bytes; `None` if unlimited.
    pub memory_limit: Option<u64>,
    /// Number of processes.
    pub processes: Option<u32>,
    /// Number of threads.
    pub threads: Option<u32>,
}

/// The cgroup tree of this agent.
#[derive(Clone, Debug)]
pub enum CgroupTree {
    /// cgroups v1: one hierarchy per controller.
    V1(v1::CgroupTreeV1),
    /// cgroups v2: the unified hierarchy.
    V2(v2::CgroupTreeV2),
}

/// The cgroup of one container.
#[derive(Clone, Debug)]
pub enum Cgroup {
    /// A cgroup in the v1 hierarchies.
    V1(v1::CgroupV1),
    /// A cgroup in the v2 hierarchy.
    V2(v2::CgroupV2),
}

impl CgroupTree {
    /// Detects the cgroup version mounted at `hierarchy` and creates `root` (such as
    /// `tepui/<owner>`), the parent of all container cgroups.
    ///
    /// # Errors
    /// Fails if no usable hierarchy is mounted or access is denied.
    pub fn open(hierarchy: &Path, root: &str) -> Result<CgroupTree, CgroupError> {
        if hierarchy.join("cgroup.controllers").exists() {
            v2::CgroupTreeV2::open(hierarchy, root).map(CgroupTree::V2)
        } else {
            v1::CgroupTreeV1::open(hierarchy, root).map(CgroupTree::V1)
        }
    }

    /// Returns a container's cgroup, whether or not it exists.
    pub fn cgroup(&self, name: &str) -> Cgroup {
        match self {
            CgroupTree::V1(tree) => Cgroup::V1(tree.cgroup(name)),
            CgroupTree::V2(tree) => Cgroup::V2(tree.cgroup(name)),
        }
    }

    /// Returns the tree of another owner under the same root, if it exists. Creates nothing.
    pub fn sibling(&self, owner: &str) -> Option<CgroupTree> {
        match self {
            CgroupTree::V1(tree) => tree.sibling(owner).map(CgroupTree::V1),
            CgroupTree::V2(tree) => tree.sibling(owner).map(CgroupTree::V2),
        }
    }

    /// Removes the owner's directories, unless they still contain a container's cgroup. A
    /// parent that is shared with other agents stays.
    pub fn remove_if_empty(&self) {
        let dirs: Vec<PathBuf> = match self {
            CgroupTree::V1(tree) if tree.is_shared() => return,
            CgroupTree::V2(tree) if tree.is_shared() => return,
            CgroupTree::V1(tree) => tree.dirs().collect(),
            CgroupTree::V2(tree) => vec![tree.dir().to_owned()],
        };
        for dir in dirs {
            // Fails if the directory still has child cgroups.
            let _ = fs::remove_dir(dir);
        }
    }

    /// Gives the owner's directory the sum of its containers' CPU weights, so that they keep their
    /// share among containers that are its siblings.
    pub(crate) fn sum_cpu_weights(&self) {
        let (dirs, file, max) = match self {
            CgroupTree::V1(tree) => (tree.dirs().collect(), "cpu.shares", 262_144),
            CgroupTree::V2(tree) => (vec![tree.dir().to_owned()], "cpu.weight", 10_000),
        };
        for dir in dirs {
            let children = subdirectories(&dir).into_iter();
            let sum: u64 = children
                .filter_map(|it| read_number(&dir.join(it).join(file)))
                .sum();
            if sum > 0 {
                // Fails only if the directory has just been removed.
                let _ = write_value(dir.join(file), sum.min(max));
            }
        }
    }

    /// Returns the cgroups whose `memory.low` must cover the containers', children first.
    pub(crate) fn protected_parents(&self, hierarchy: &Path) -> Vec<PathBuf> {
        match self {
            CgroupTree::V1(_) => Vec::new(),
            CgroupTree::V2(tree) => protection::managed_ancestors(hierarchy, tree.dir()),
        }
    }

    /// Returns the names of all existing container cgroups.
    pub fn list(&self) -> Vec<String> {
        let mut names: Vec<String> = match self {
            CgroupTree::V1(tree) => tree.list(),
            CgroupTree::V2(tree) => tree.list(),
        };
        names.sort();
        names.dedup();
        names
    }

    /// Describes the tree for the log, such as `version 1 (cpu, memory)`.
    pub fn describe(&self) -> String {
        match self {
            CgroupTree::V1(tree) => format!("version 1 ({})", tree.controllers().join(", ")),
            CgroupTree::V2(tree) => {
                let (controllers, dir) = (tree.controllers().join(", "), tree.dir().display());
                format!("version 2 ({controllers}) in {dir}")
            }
        }
    }
}

impl Cgroup {
    /// Returns the cgroup of a process, regardless of which program created it.
    pub fn for_process(hierarchy: &Path, pid: u32) -> Option<Cgroup> {
        let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        if hierarchy.join("cgroup.controllers").exists() {
            v2::CgroupV2::from_proc_cgroup(hierarchy, &text).map(Cgroup::V2)
        } else {
            v1::CgroupV1::from_proc_cgroup(hierarchy, &text).map(Cgroup::V1)
        }
    }

    /// Returns whether every notification from [`Cgroup::oom_events`] means an out-of-memory kill.
    /// On v1 it does, and precedes the kernel's count of the kill.
    pub fn notifies_only_of_oom(&self) -> bool {
        matches!(self, Cgroup::V1(_))
    }

    /// Sets whether the OOM killer kills all processes of the cgroup together. Only v2 can.
    pub fn set_oom_group(&self, is_enabled: bool) {
        if let Cgroup::V2(group) = self {
            // Fails without the memory controller.
            let _ = write_value(group.dir().join("memory.oom.group"), u8::from(is_enabled));
        }
    }

    /// Returns the cgroup's directories, each with the mount point of its hierarchy.
    pub fn mounted_dirs(&self, hierarchy: &Path) -> BTreeMap<PathBuf, PathBuf> {
        match self {
            Cgroup::V1(group) => {
                let with_mount_point = |dir: PathBuf| {
                    let mount_point = dir.ancestors().find(|it| it.parent() == Some(hierarchy))?;
                    Some((dir.clone(), mount_point.to_owned()))
                };
                group.dirs().filter_map(with_mount_point).collect()
            }
            Cgroup::V2(group) => [(group.dir().to_owned(), hierarchy.to_owned())].into(),
        }
    }

    /// Adds the v1 `cpuset` cgroup to the result of [`mounted_dirs`](Self::mounted_dirs): the task's `own`,
    /// or else the one that it inherits from its agent. A JVM that lacks it ignores its memory limit too.
    pub fn add_cpuset_dir(
        &self,
        hierarchy: &Path,
        own: Option<&Path>,
        dirs: &mut BTreeMap<PathBuf, PathBuf>,
    ) {
        let (Cgroup::V1(_), Ok(mount_point)) = (self, hierarchy.join("cpuset").canonicalize())
        else {
            return;
        };
        if dirs.values().any(|shown| *shown == mount_point) {
            return;
        }
        let inherited = || {
            let path = std::fs::read_to_string("/proc/self/cpuset").unwrap_or_default();
            mount_point.join(path.trim().trim_start_matches('/'))
        };
        let dir = own.map_or_else(inherited, Path::to_owned);
        // In a container, the mount may already be the agent's cgroup.
        let dir = Some(dir).filter(|dir| dir.is_dir());
        dirs.insert(dir.unwrap_or_else(|| mount_point.clone()), mount_point);
    }

    /// Creates the cgroup with these limits.
    ///
    /// # Errors
    /// The message names the file that could not be created or written.
    pub fn create(&self, limits: &CgroupLimits) -> Result<(), CgroupError> {
        match self {
            Cgroup::V1(group) => group.create(limits),
            Cgroup::V2(group) => group.create(limits),
        }
    }

    /// Returns whether the cgroup exists in at least one hierarchy.
    pub fn exists(&self) -> bool {
        match self {
            Cgroup::V1(group) => group.dirs().any(|it| it.is_dir()),
            Cgroup::V2(group) => group.dir().is_dir(),
        }
    }

    /// Returns the `cgroup.procs` files, which list the cgroup's processes.
    fn procs_files(&self) -> Vec<PathBuf> {
        match self {
            Cgroup::V1(group) => group.dirs().map(|it| it.join("cgroup.procs")).collect(),
            Cgroup::V2(group) => vec![group.dir().join("cgroup.procs")],
        }
    }

    /// Returns the files to which a single-threaded process writes `0` to join the cgroup. For v1
    /// these are the `tasks` files, which move one thread without the global process lock that can
    /// take milliseconds.
    pub fn join_files(&self) -> Vec<PathBuf> {
        match self {
            Cgroup::V1(group) => group.dirs().map(|it| it.join("tasks")).collect(),
            Cgroup::V2(_) => self.procs_files(),
        }
    }

    /// Returns the directory for `CLONE_INTO_CGROUP`, which starts a process directly in the
    /// cgroup. The kernel supports this only for v2.
    pub fn clone_into_dir(&self) -> Option<&Path> {
        match self {
            Cgroup::V1(_) => None,
            Cgroup::V2(group) => Some(group.dir()),
        }
    }

    /// Returns the path of `cgroup.kill`, if the kernel provides it.
    pub fn kill_file(&self) -> Option<PathBuf> {
        match self {
            Cgroup::V1(_) => None,
            Cgroup::V2(group) => Some(group.dir().join("cgroup.kill")).filter(|it| it.exists()),
        }
    }

    /// Returns the number of out-of-memory kills in the cgroup.
    pub fn oom_kills(&self) -> u64 {
        match self {
            Cgroup::V1(group) => group.oom_kills(),
            Cgroup::V2(group) => group.oom_kills(),
        }
    }

    /// Returns a descriptor that becomes readable when the cgroup may have run out of memory.
    /// Confirm with [`Cgroup::oom_kills`].
    ///
    /// # Errors
    /// Fails if the kernel does not support notifications. The kill count can still be read after
    /// the container exits.
    pub fn oom_events(&self) -> io::Result<OwnedFd> {
        match self {
            Cgroup::V1(group) => group.oom_events(),
            Cgroup::V2(group) => group.oom_events(),
        }
    }

    /// Reads the current resource usage.
    pub fn usage(&self) -> CgroupUsage {
        match self {
            Cgroup::V1(group) => group.usage(),
            Cgroup::V2(group) => group.usage(),
        }
    }

    /// Reads the usage since the cgroup was created. v2 has the peak from Linux 5.19.
    pub fn total_usage(&self) -> TotalUsage {
        match self {
            Cgroup::V1(group) => group.total_usage(),
            Cgroup::V2(group) => group.total_usage(),
        }
    }

    /// Returns the directory of the `pids` controller, and the processes and threads that it counts.
    pub(crate) fn pids(&self) -> Option<(PathBuf, u64)> {
        let count = |dir: PathBuf| read_number(&dir.join("pids.current")).map(|count| (dir, count));
        match self {
            Cgroup::V1(group) => group.dirs().find_map(count),
            Cgroup::V2(group) => count(group.dir().to_owned()),
        }
    }

    /// Changes the limit of processes and threads.
    pub(crate) fn set_max_pids(&self, max: u64) {
        if let Some((dir, _)) = self.pids() {
            // Fails only if the cgroup has just been removed.
            let _ = write_value(dir.join("pids.max"), max);
        }
    }

    /// Returns the pids in the cgroup.
    pub fn processes(&self) -> Vec<i32> {
        let mut pids: Vec<i32> = self
            .procs_files()
            .iter()
            .filter_map(|it| fs::read_to_string(it).ok())
            .flat_map(|it| {
                it.lines()
                    .filter_map(|it| it.parse().ok())
                    .collect::<Vec<_>>()
            })
            .collect();
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Sends SIGKILL to every process in the cgroup: through `cgroup.kill` if available, otherwise
    /// one by one.
    pub fn kill(&self) {
        if let Some(file) = self.kill_file()
            && fs::write(file, "1").is_ok()
        {
            return;
        }
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        let open = |pid: &i32| {
            let process = pidfd_open(Pid::from_raw(*pid)?, PidfdFlags::empty());
            Some((*pid, process.ok()?))
        };
        // Signal by pidfd, because a pid may have been reused. A pid that is still in the cgroup
        // after its pidfd was opened proves that the pidfd is safe to signal.
        for batch in self.processes().chunks(KILL_BATCH_SIZE) {
            let pidfds: Vec<(i32, OwnedFd)> = batch.iter().filter_map(open).collect();
            let members = self.processes();
            for (_, process) in pidfds.iter().filter(|(pid, _)| members.contains(pid)) {
                // The process may have exited already.
                let _ = pidfd_send_signal(process, signal);
            }
        }
    }

    /// Removes the cgroup. Succeeds if it does not exist.
    ///
    /// # Errors
    /// Fails if it still contains a process; kill it and retry.
    pub fn remove(&self) -> io::Result<()> {
        match self {
            Cgroup::V1(group) => group.dirs().try_for_each(|it| remove_recursive(&it)),
            Cgroup::V2(group) => remove_recursive(group.dir()),
        }
    }
}

/// Removes a cgroup and any child cgroups that the task created.
fn remove_recursive(dir: &Path) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => {
            let children = subdirectories(dir);
            if children.is_empty() {
                return Err(error);
            }
            children
                .iter()
                .try_for_each(|it| remove_recursive(&dir.join(it)))?;
            fs::remove_dir(dir)
        }
    }
}

fn subdirectories(dir: &Path) -> Vec<String> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()))
        .filter_map(|it| it.file_name().into_string().ok())
        .collect()
}

/// Reads a file of a few lines with a single `read`, which takes half the system calls of also
/// querying its size and reading to EOF. Returns an empty string on error.
fn read_small_file(file: &Path) -> String {
    let mut bytes = [0; 512];
    let length = fs::File::open(file).and_then(|mut it| io::Read::read(&mut it, &mut bytes));
    String::from_utf8_lossy(&bytes[..length.unwrap_or(0)]).into_owned()
}

/// Reads a file that contains a single number. Returns `None` for `max` or any other content.
fn read_number(file: &Path) -> Option<u64> {
    read_small_file(file).trim().parse().ok()
}

/// Returns the value of the `key value` line with this key.
fn keyed_value(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        line.strip_prefix(key)?
            .strip_prefix(' ')?
            .trim()
            .parse()
            .ok()
    })
}

fn create_dir(dir: &Path) -> Result<(), CgroupError> {
    tepui_safe_fs::create_shared_dir(dir).map_err(|cause| CgroupError::Create {
        dir: dir.to_owned(),
        cause,
    })
}

fn write_value(file: PathBuf, value: impl ToString) -> Result<(), CgroupError> {
    let value = value.to_string();
    fs::write(&file, &value).map_err(|cause| CgroupError::Write { file, value, cause })
}

/// Counts the lines of a process or thread list.
fn count_lines(file: &Path) -> Option<u32> {
    Some(fs::read_to_string(file).ok()?.lines().count() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_have_mesos_minimums() {
        assert_eq!(
            [0.0, 0.5, 2.0].map(|it| cpu_shares(it, false)),
            [2, 512, 2048]
        );
        assert_eq!([0.0, 0.5, 2.0].map(|it| cpu_shares(it, true)), [2, 5, 20]);
        assert_eq!([cpu_quota_us(0.001), cpu_quota_us(0.5)], [1000, 50_000]);
        assert_eq!(
            [memory_bytes(1.0), memory_bytes(64.0)],
            [32 << 20, 64 << 20]
        );
    }

    #[test]
    fn keyed_value_matches_whole_keys() {
        let text = "oom 3\noom_kill 2\noom_group_kill 1\n";
        assert_eq!(keyed_value(text, "oom_kill"), Some(2));
        assert_eq!(keyed_value(text, "oom_k"), None);
    }
}
