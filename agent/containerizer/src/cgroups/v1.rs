//! cgroups v1: one hierarchy per controller, each mounted under the cgroup mount point.

use super::{
    CgroupError, CgroupLimits, CgroupUsage, TotalUsage, count_lines, create_dir, keyed_value,
    read_number, read_small_file, subdirectories, write_value,
};
use std::{
    fs, io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
    path::{Path, PathBuf},
    time::Duration,
};

/// Controllers that are used if available.
const CONTROLLERS: [&str; 4] = ["cpu", "cpuacct", "memory", "pids"];

/// The clock tick, which is the unit of `cpuacct.stat`.
const TICK: Duration = Duration::from_millis(10);

/// The agent's parent cgroup in each hierarchy.
#[derive(Clone, Debug)]
pub struct CgroupTreeV1 {
    dirs: Vec<(&'static str, PathBuf)>,
    /// Starts the names of the agent's containers, if others share the directories.
    prefix: String,
}

/// A container's cgroup directory in each hierarchy.
#[derive(Clone, Debug)]
pub struct CgroupV1 {
    dirs: Vec<(&'static str, PathBuf)>,
}

impl CgroupTreeV1 {
    pub(super) fn open(hierarchy: &Path, root: &str) -> Result<CgroupTreeV1, CgroupError> {
        let mut dirs: Vec<(&'static str, PathBuf)> = Vec::new();
        for controller in CONTROLLERS {
            let mount = hierarchy.join(controller);
            if !mount.join("cgroup.procs").exists() {
                continue;
            }
            // `cpu` and `cpuacct` are often symlinks to the same hierarchy.
            let mount = mount.canonicalize().unwrap_or(mount);
            let dir = mount.join(root);
            create_dir(&dir)?;
            if controller == "memory" {
                // Charge child cgroups to their parents, or a task could hide memory in a cgroup of
                // its own. The write is rejected where this is already on, as on all current
                // kernels.
                let _ = fs::write(dir.join("memory.use_hierarchy"), "1");
            }
            dirs.push((controller, dir));
        }
        if dirs.is_empty() {
            return Err(CgroupError::NotMounted(hierarchy.to_owned()));
        }
        Ok(CgroupTreeV1 {
            dirs,
            prefix: String::new(),
        })
    }

    pub(super) fn sibling(&self, owner: &str) -> Option<CgroupTreeV1> {
        self.at(|dir| dir.with_file_name(owner))
    }

    pub(super) fn child(&self, owner: &str) -> Option<CgroupTreeV1> {
        self.at(|dir| dir.join(owner))
    }

    /// Returns the tree in other directories of the same hierarchies, if any of them exists.
    fn at(&self, locate: impl Fn(&Path) -> PathBuf) -> Option<CgroupTreeV1> {
        let dirs: Vec<_> = self
            .dirs
            .iter()
            .map(|(controller, dir)| (*controller, locate(dir)))
            .filter(|(_, dir)| dir.is_dir())
            .collect();
        (!dirs.is_empty()).then_some(CgroupTreeV1 {
            dirs,
            prefix: String::new(),
        })
    }

    pub(super) fn with_prefix(&self, prefix: String) -> CgroupTreeV1 {
        CgroupTreeV1 {
            dirs: self.dirs.clone(),
            prefix,
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        !self.prefix.is_empty()
    }

    pub(super) fn list(&self) -> Vec<String> {
        let names = self.dirs().flat_map(|it| subdirectories(&it));
        names
            .filter_map(|it| it.strip_prefix(&self.prefix).map(str::to_owned))
            .collect()
    }

    pub(super) fn cgroup(&self, name: &str) -> CgroupV1 {
        let name = format!("{}{name}", self.prefix);
        CgroupV1 {
            dirs: self
                .dirs
                .iter()
                .map(|(controller, dir)| (*controller, dir.join(&name)))
                .collect(),
        }
    }

    pub(super) fn dirs(&self) -> impl Iterator<Item = PathBuf> {
        self.dirs.iter().map(|(_, dir)| dir.clone())
    }

    pub(super) fn controllers(&self) -> Vec<&'static str> {
        self.dirs.iter().map(|(it, _)| *it).collect()
    }
}

impl CgroupV1 {
    /// Parses `/proc/<pid>/cgroup`, whose lines are `<id>:<controllers>:<path>`.
    pub(super) fn from_proc_cgroup(hierarchy: &Path, text: &str) -> Option<CgroupV1> {
        let dirs: Vec<_> = CONTROLLERS
            .into_iter()
            .filter_map(|controller| {
                let path = text.lines().find_map(|line| {
                    let (_, rest) = line.split_once(':')?;
                    let (controllers, path) = rest.split_once(':')?;
                    controllers
                        .split(',')
                        .any(|it| it == controller)
                        .then_some(path)
                })?;
                // The root cgroup does not belong to a container.
                let path = path.strip_prefix('/').filter(|it| !it.is_empty())?;
                Some((controller, hierarchy.join(controller).join(path)))
            })
            .collect();
        (!dirs.is_empty()).then_some(CgroupV1 { dirs })
    }

    fn controller_dir(&self, controller: &str) -> Option<&Path> {
        self.dirs
            .iter()
            .find(|(it, _)| *it == controller)
            .map(|(_, dir)| dir.as_path())
    }

    pub(super) fn dirs(&self) -> impl Iterator<Item = PathBuf> {
        let mut dirs: Vec<PathBuf> = self.dirs.iter().map(|(_, it)| it.clone()).collect();
        dirs.dedup();
        dirs.into_iter()
    }

    pub(super) fn create(&self, limits: &CgroupLimits) -> Result<(), CgroupError> {
        for dir in self.dirs() {
            create_dir(&dir)?;
        }
        if let Some(cpu) = self.controller_dir("cpu") {
            if let Some(shares) = limits.cpu_shares {
                write_value(cpu.join("cpu.shares"), shares)?;
            }
            if let Some(quota) = limits.cpu_quota_us {
                // The period need not be set: every new cgroup has `PERIOD_US`.
                write_value(cpu.join("cpu.cfs_quota_us"), quota)?;
            }
        }
        if let Some(memory) = self.controller_dir("memory") {
            if let Some(bytes) = limits.memory_reservation {
                write_value(memory.join("memory.soft_limit_in_bytes"), bytes)?;
            }
            if let Some(bytes) = limits.memory {
                let memory_limit_file = memory.join("memory.limit_in_bytes");
                let memsw_limit_file = memory.join("memory.memsw.limit_in_bytes");
                let memsw_limit = limits
                    .limit_swap
                    .then(|| read_number(&memsw_limit_file))
                    .flatten();
                // Order matters: the kernel rejects a memory limit above the memory-plus-swap
                // limit.
                match memsw_limit {
                    Some(previous) if previous < bytes => {
                        write_value(memsw_limit_file, bytes)?;
                        write_value(memory_limit_file, bytes)?;
                    }
                    Some(_) => {
                        write_value(memory_limit_file, bytes)?;
                        write_value(memsw_limit_file, bytes)?;
                    }
                    None => write_value(memory_limit_file, bytes)?,
                }
            }
        }
        if let (Some(pids), Some(max_pids)) = (self.controller_dir("pids"), limits.pids) {
            write_value(pids.join("pids.max"), max_pids)?;
        }
        Ok(())
    }

    pub(super) fn oom_kills(&self) -> u64 {
        self.controller_dir("memory")
            .map(|it| read_small_file(&it.join("memory.oom_control")))
            .and_then(|it| keyed_value(&it, "oom_kill"))
            .unwrap_or(0)
    }

    /// Returns an eventfd that the kernel increments on each out-of-memory condition.
    pub(super) fn oom_events(&self) -> io::Result<OwnedFd> {
        let memory = self
            .controller_dir("memory")
            .ok_or(io::ErrorKind::Unsupported)?;
        // SAFETY: the call takes no pointers, and the new descriptor has no other owner.
        let event = unsafe {
            let fd = libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK);
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(fd)
        };
        let control = fs::File::open(memory.join("memory.oom_control"))?;
        fs::write(
            memory.join("cgroup.event_control"),
            format!("{} {}", event.as_raw_fd(), control.as_raw_fd()),
        )?;
        Ok(event)
    }

    pub(super) fn total_usage(&self) -> TotalUsage {
        let number = |controller, file| read_number(&self.controller_dir(controller)?.join(file));
        TotalUsage {
            peak_memory_bytes: number("memory", "memory.max_usage_in_bytes"),
            cpu_millis: number("cpuacct", "cpuacct.usage").map(|nanos| nanos / 1_000_000),
            ..TotalUsage::default()
        }
    }

    pub(super) fn usage(&self) -> CgroupUsage {
        let read = |controller: &str, file: &str| {
            self.controller_dir(controller)
                .and_then(|it| fs::read_to_string(it.join(file)).ok())
                .unwrap_or_default()
        };
        let number = |controller: &str, file: &str| {
            self.controller_dir(controller)
                .and_then(|it| read_number(&it.join(file)))
        };
        let times = read("cpuacct", "cpuacct.stat");
        let ticks = |key| {
            TICK * keyed_value(&times, key)
                .unwrap_or(0)
                .min(u64::from(u32::MAX)) as u32
        };
        let throttling = read("cpu", "cpu.stat");
        let memory = read("memory", "memory.stat");
        let count_entries = |file| {
            self.dirs
                .first()
                .and_then(|(_, it)| count_lines(&it.join(file)))
        };
        CgroupUsage {
            cpu_user: ticks("user"),
            cpu_system: ticks("system"),
            periods: keyed_value(&throttling, "nr_periods"),
            throttled_periods: keyed_value(&throttling, "nr_throttled"),
            throttled: keyed_value(&throttling, "throttled_time").map(Duration::from_nanos),
            memory_total: number("memory", "memory.usage_in_bytes"),
            memory_swap_total: number("memory", "memory.memsw.usage_in_bytes"),
            memory_rss: keyed_value(&memory, "total_rss"),
            memory_cache: keyed_value(&memory, "total_cache"),
            memory_mapped: keyed_value(&memory, "total_mapped_file"),
            swap: keyed_value(&memory, "total_swap"),
            unevictable: keyed_value(&memory, "total_unevictable"),
            // v1 reports "unlimited" as a page-aligned value just below 2^63.
            memory_limit: number("memory", "memory.limit_in_bytes").filter(|it| *it < 1 << 62),
            processes: count_entries("cgroup.procs"),
            threads: count_entries("tasks"),
        }
    }
}
