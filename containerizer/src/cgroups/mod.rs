//! Control groups: limits, accounting, and the news of an out-of-memory kill.
//!
//! One folder per agent and container in each hierarchy: `<root>/<owner>/<container>`. Version
//! 1 has a hierarchy per controller, version 2 one for all; which is there is found out from
//! what is mounted. The mount point is a setting, so tests use a directory of plain files.

pub mod devices;
mod v1;
mod v2;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::{
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::Duration,
};

/// Least memory limit, as in Mesos.
pub const MIN_MEMORY: u64 = 32 << 20;
/// Least number of cpu shares that the kernel takes.
pub const MIN_SHARES: u64 = 2;
/// Shares of one whole processor.
pub const SHARES_PER_CPU: f64 = 1024.0;
/// Shares of one whole processor that may be taken back, as in Mesos.
pub const SHARES_PER_REVOCABLE_CPU: f64 = 10.0;
/// Least quota, in microseconds, as in Mesos.
pub const MIN_QUOTA_US: u64 = 1000;
/// Period of the quota, in microseconds.
pub const PERIOD_US: u64 = 100_000;

/// Processes that are killed together where the kernel does not do it: each takes a descriptor.
const KILL_BATCH_SIZE: usize = 64;

/// What a container may use. `None` sets nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupLimits {
    /// Share of the processors when they are contended; 1024 is one.
    pub cpu_shares: Option<u64>,
    /// Processor time per [`PERIOD_US`], in microseconds.
    pub cpu_quota_us: Option<u64>,
    /// Hard limit of memory, in bytes.
    pub memory: Option<u64>,
    /// Memory that is kept when the machine runs short, in bytes.
    pub memory_reservation: Option<u64>,
    /// Whether the hard limit is for memory and swap together.
    pub limit_swap: bool,
    /// Most processes and threads.
    pub pids: Option<u64>,
}

/// `--cpu-shares` of a number of processors; next to nothing for one that comes last.
pub fn cpu_shares(cpus: f64, revocable: bool) -> u64 {
    let per_cpu = match revocable {
        true => SHARES_PER_REVOCABLE_CPU,
        false => SHARES_PER_CPU,
    };
    ((cpus * per_cpu) as u64).max(MIN_SHARES)
}

/// `--cpu-quota` of a number of processors, in microseconds.
pub fn cpu_quota_us(cpus: f64) -> u64 {
    ((cpus * PERIOD_US as f64) as u64).max(MIN_QUOTA_US)
}

/// Bytes of a memory amount in megabytes, at least [`MIN_MEMORY`].
pub fn memory_bytes(megabytes: f64) -> u64 {
    ((megabytes * (1 << 20) as f64) as u64).max(MIN_MEMORY)
}

/// What a container has used.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CgroupUsage {
    /// Processor time in user mode.
    pub cpu_user: Duration,
    /// Processor time in the kernel.
    pub cpu_system: Duration,
    /// Periods in which there was something to run.
    pub periods: Option<u64>,
    /// Periods in which the quota ran out.
    pub throttled_periods: Option<u64>,
    /// Time spent waiting for the next period.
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
    /// Hard limit in force, in bytes; `None` for no limit.
    pub memory_limit: Option<u64>,
    /// Processes.
    pub processes: Option<u32>,
    /// Threads.
    pub threads: Option<u32>,
}

/// The cgroup tree of this agent.
#[derive(Clone, Debug)]
pub enum CgroupTree {
    /// A hierarchy per controller.
    V1(v1::CgroupTreeV1),
    /// One hierarchy.
    V2(v2::CgroupTreeV2),
}

/// The cgroup of one container.
#[derive(Clone, Debug)]
pub enum Cgroup {
    /// Version 1.
    V1(v1::CgroupV1),
    /// Version 2.
    V2(v2::CgroupV2),
}

impl CgroupTree {
    /// Finds out what is mounted at `hierarchy` and makes our folder (`root` names it, such as
    /// `tepui/<owner>`) where containers go.
    ///
    /// # Errors
    /// In words for the log, when there is nothing usable or we may not use it.
    pub fn open(hierarchy: &Path, root: &str) -> Result<CgroupTree, String> {
        if hierarchy.join("cgroup.controllers").exists() {
            v2::CgroupTreeV2::open(hierarchy, root).map(CgroupTree::V2)
        } else {
            v1::CgroupTreeV1::open(hierarchy, root).map(CgroupTree::V1)
        }
    }

    /// The group of a container, made or not.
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

    /// Removes the owner's directories, unless they still contain a container's cgroup.
    pub fn remove_if_empty(&self) {
        let dirs: Vec<PathBuf> = match self {
            CgroupTree::V1(tree) => tree.dirs().collect(),
            CgroupTree::V2(tree) => vec![tree.dir().to_owned()],
        };
        for dir in dirs {
            // Fails while there are some.
            let _ = fs::remove_dir(dir);
        }
    }

    /// Names of all containers' groups that are there.
    pub fn list(&self) -> Vec<String> {
        let mut names: Vec<String> = match self {
            CgroupTree::V1(tree) => tree.dirs().flat_map(|it| subdirectories(&it)).collect(),
            CgroupTree::V2(tree) => subdirectories(tree.dir()),
        };
        names.sort();
        names.dedup();
        names
    }

    /// For the log: `version 1 (cpu, memory...)`.
    pub fn describe(&self) -> String {
        match self {
            CgroupTree::V1(tree) => format!("version 1 ({})", tree.controllers().join(", ")),
            CgroupTree::V2(tree) => format!("version 2 ({})", tree.controllers().join(", ")),
        }
    }
}

impl Cgroup {
    /// The group that a process is in, whoever made it.
    pub fn for_process(hierarchy: &Path, pid: u32) -> Option<Cgroup> {
        let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        if hierarchy.join("cgroup.controllers").exists() {
            v2::CgroupV2::from_proc_cgroup(hierarchy, &text).map(Cgroup::V2)
        } else {
            v1::CgroupV1::from_proc_cgroup(hierarchy, &text).map(Cgroup::V1)
        }
    }

    /// Whether a wake-up of [`Group::oom_events`] means an out-of-memory kill.
    pub fn is_out_of_memory(&self) -> bool {
        match self {
            // The descriptor tells nothing else, and it tells before the kernel counts.
            Cgroup::V1(_) => true,
            Cgroup::V2(group) => group.oom_kills() > 0,
        }
    }

    /// Makes the group with these limits.
    ///
    /// # Errors
    /// Names the file that the kernel refused.
    pub fn create(&self, limits: &CgroupLimits) -> Result<(), String> {
        match self {
            Cgroup::V1(group) => group.create(limits),
            Cgroup::V2(group) => group.create(limits),
        }
    }

    /// Returns whether the group exists in at least one hierarchy.
    pub fn exists(&self) -> bool {
        match self {
            Cgroup::V1(group) => group.dirs().any(|it| it.is_dir()),
            Cgroup::V2(group) => group.dir().is_dir(),
        }
    }

    /// Files that tell which processes are in the group.
    fn procs_files(&self) -> Vec<PathBuf> {
        match self {
            Cgroup::V1(group) => group.dirs().map(|it| it.join("cgroup.procs")).collect(),
            Cgroup::V2(group) => vec![group.dir().join("cgroup.procs")],
        }
    }

    /// The files that a process of a single thread joins by writing `0`. Version 1 takes a thread alone, without
    /// the lock on all processes that may wait for milliseconds.
    pub fn join_files(&self) -> Vec<PathBuf> {
        match self {
            Cgroup::V1(group) => group.dirs().map(|it| it.join("tasks")).collect(),
            Cgroup::V2(_) => self.procs_files(),
        }
    }

    /// The folder, if a process may be born in the group instead of joining it: the kernel has that
    /// for version 2 alone.
    pub fn clone_into_dir(&self) -> Option<&Path> {
        match self {
            Cgroup::V1(_) => None,
            Cgroup::V2(group) => Some(group.dir()),
        }
    }

    /// The file that kills all processes of the group, where the kernel has it.
    pub fn kill_file(&self) -> Option<PathBuf> {
        match self {
            Cgroup::V1(_) => None,
            Cgroup::V2(group) => Some(group.dir().join("cgroup.kill")).filter(|it| it.exists()),
        }
    }

    /// How many out-of-memory kills there were in the group.
    pub fn oom_kills(&self) -> u64 {
        match self {
            Cgroup::V1(group) => group.oom_kills(),
            Cgroup::V2(group) => group.oom_kills(),
        }
    }

    /// A descriptor that becomes readable when the group may have run out of memory; look at
    /// [`Group::oom_kills`] then.
    ///
    /// # Errors
    /// When the kernel does not offer it; the count at the end still tells.
    pub fn oom_events(&self) -> io::Result<OwnedFd> {
        match self {
            Cgroup::V1(group) => group.oom_events(),
            Cgroup::V2(group) => group.oom_events(),
        }
    }

    /// What was used so far.
    pub fn usage(&self) -> CgroupUsage {
        match self {
            Cgroup::V1(group) => group.usage(),
            Cgroup::V2(group) => group.usage(),
        }
    }

    /// Processes in the group.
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

    /// SIGKILL to every process in it, in one go where the kernel can, by list otherwise.
    pub fn kill(&self) {
        if let Some(file) = self.kill_file()
            && fs::write(file, "1").is_ok()
        {
            return;
        }
        let open = |pid: &i32| {
            let process = pidfd_open(Pid::from_raw(*pid)?, PidfdFlags::empty());
            Some((*pid, process.ok()?))
        };
        // Not by number: that may be another process's by now. Who is in the group when the descriptors are open is
        // who they stand for.
        for batch in self.processes().chunks(KILL_BATCH_SIZE) {
            let pidfds: Vec<(i32, OwnedFd)> = batch.iter().filter_map(open).collect();
            let members = self.processes();
            for (_, process) in pidfds.iter().filter(|(pid, _)| members.contains(pid)) {
                // Gone already is as good as killed.
                let _ = pidfd_send_signal(process, Signal::KILL);
            }
        }
    }

    /// Removes the group; no error when it is gone.
    ///
    /// # Errors
    /// When a process is still in it: kill first, then try again.
    pub fn remove(&self) -> io::Result<()> {
        match self {
            Cgroup::V1(group) => group.dirs().try_for_each(|it| remove_recursive(&it)),
            Cgroup::V2(group) => remove_recursive(group.dir()),
        }
    }
}

/// Removes a group and those that a task made below it.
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

/// A file of a line or a few, which the kernel gives in one go: half the system calls of who asks for its size and
/// its end. Empty if it cannot be read.
fn read_small_file(file: &Path) -> String {
    let mut bytes = [0; 512];
    let length = fs::File::open(file).and_then(|mut it| io::Read::read(&mut it, &mut bytes));
    String::from_utf8_lossy(&bytes[..length.unwrap_or(0)]).into_owned()
}

/// A number alone in a file; `max` and anything else is `None`.
fn read_number(file: &Path) -> Option<u64> {
    read_small_file(file).trim().parse().ok()
}

/// The value of a `key value` line.
fn keyed_value(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        line.strip_prefix(key)?
            .strip_prefix(' ')?
            .trim()
            .parse()
            .ok()
    })
}

fn write_value(file: PathBuf, value: impl ToString) -> Result<(), String> {
    let value = value.to_string();
    fs::write(&file, &value)
        .map_err(|error| format!("cannot write {value} to {}: {error}", file.display()))
}

/// Lines of a file: processes or threads.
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
