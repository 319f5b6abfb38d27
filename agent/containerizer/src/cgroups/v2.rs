//! cgroups v2: a unified hierarchy in which controllers are enabled per directory.

use super::{
    CgroupError, CgroupLimits, CgroupUsage, PERIOD_US, TotalUsage, count_lines, create_dir,
    keyed_value, read_number, subdirectories, write_value,
};
use std::{
    ffi::CString,
    fs, io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
    time::Duration,
};

/// Controllers that are used if available.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

/// The agent's parent cgroup.
#[derive(Clone, Debug)]
pub struct CgroupTreeV2 {
    dir: PathBuf,
    /// Starts the names of the agent's containers, if others share the directory.
    prefix: String,
    controllers: Vec<&'static str>,
}

/// A container's cgroup.
#[derive(Clone, Debug)]
pub struct CgroupV2 {
    dir: PathBuf,
    controllers: Vec<&'static str>,
}

/// Converts v1 CPU shares (2 to 262144, default 1024) to a v2 weight (1 to 10000, default 100),
/// with the proportional formula of older container runtimes.
pub(crate) fn shares_to_weight(shares: u64) -> u64 {
    1 + (shares.clamp(2, 262_144) - 2) * 9999 / 262_142
}

impl CgroupTreeV2 {
    pub(super) fn open(hierarchy: &Path, root: &str) -> Result<CgroupTreeV2, CgroupError> {
        let read =
            |dir: &Path| fs::read_to_string(dir.join("cgroup.controllers")).unwrap_or_default();
        let available = read(hierarchy);
        let controllers: Vec<&'static str> = CONTROLLERS
            .into_iter()
            .filter(|it| available.split_ascii_whitespace().any(|name| name == *it))
            .collect();
        // A controller must be enabled in every ancestor of the cgroups that use it.
        let mut dir = hierarchy.to_owned();
        enable_controllers(&dir, &controllers)?;
        for component in Path::new(root) {
            dir.push(component);
            if !dir.is_dir() {
                create_dir(&dir)?;
            }
            enable_controllers(&dir, &controllers)?;
        }
        Ok(CgroupTreeV2 {
            dir,
            prefix: String::new(),
            controllers,
        })
    }

    pub(super) fn sibling(&self, owner: &str) -> Option<CgroupTreeV2> {
        self.at(self.dir.with_file_name(owner))
    }

    /// Returns the tree in another directory of the same hierarchy, if it exists.
    pub(super) fn at(&self, dir: PathBuf) -> Option<CgroupTreeV2> {
        dir.is_dir().then(|| CgroupTreeV2 {
            dir,
            prefix: String::new(),
            controllers: self.controllers.clone(),
        })
    }

    pub(super) fn with_prefix(&self, prefix: String) -> CgroupTreeV2 {
        CgroupTreeV2 {
            prefix,
            ..self.clone()
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        !self.prefix.is_empty()
    }

    pub(super) fn list(&self) -> Vec<String> {
        let names = subdirectories(&self.dir).into_iter();
        names
            .filter_map(|it| it.strip_prefix(&self.prefix).map(str::to_owned))
            .collect()
    }

    pub(super) fn cgroup(&self, name: &str) -> CgroupV2 {
        CgroupV2 {
            dir: self.dir.join(format!("{}{name}", self.prefix)),
            controllers: self.controllers.clone(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn controllers(&self) -> &[&'static str] {
        &self.controllers
    }
}

pub(super) fn enable_controllers(dir: &Path, controllers: &[&str]) -> Result<(), CgroupError> {
    let file = dir.join("cgroup.subtree_control");
    let enabled = fs::read_to_string(&file).unwrap_or_default();
    for controller in controllers {
        if !enabled.split_ascii_whitespace().any(|it| it == *controller) {
            write_value(file.clone(), format!("+{controller}"))?;
        }
    }
    Ok(())
}

impl CgroupV2 {
    /// Parses the `0::<path>` line of `/proc/<pid>/cgroup`.
    pub(super) fn from_proc_cgroup(hierarchy: &Path, text: &str) -> Option<CgroupV2> {
        let path = text.lines().find_map(|it| it.strip_prefix("0::/"))?;
        (!path.is_empty()).then(|| CgroupV2 {
            dir: hierarchy.join(path),
            controllers: CONTROLLERS.to_vec(),
        })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    fn has_controller(&self, controller: &str) -> bool {
        self.controllers.contains(&controller)
    }

    pub(super) fn create(&self, limits: &CgroupLimits) -> Result<(), CgroupError> {
        let file = |name: &str| self.dir.join(name);
        create_dir(&self.dir)?;
        if self.has_controller("cpu") {
            if let Some(shares) = limits.cpu_shares {
                write_value(file("cpu.weight"), shares_to_weight(shares))?;
            }
            if let Some(quota) = limits.cpu_quota_us {
                write_value(file("cpu.max"), format!("{quota} {PERIOD_US}"))?;
            }
        }
        if self.has_controller("memory") {
            // A task that cannot burst requests its limit. Unprotected, it would lose memory before
            // the tasks that can.
            if let Some(bytes) = limits.memory_reservation.or(limits.memory) {
                write_value(file("memory.low"), bytes)?;
            }
            if let Some(bytes) = limits.memory {
                write_value(file("memory.max"), bytes)?;
                // v2 limits swap separately. Allowing none keeps memory plus swap within
                // `memory.max`.
                if limits.limit_swap && file("memory.swap.max").exists() {
                    write_value(file("memory.swap.max"), 0)?;
                }
                if file("memory.oom.group").exists() {
                    write_value(file("memory.oom.group"), u8::from(limits.oom_group))?;
                }
            }
        }
        if let (true, Some(max_pids)) = (self.has_controller("pids"), limits.pids) {
            write_value(file("pids.max"), max_pids)?;
        }
        Ok(())
    }

    pub(super) fn oom_kills(&self) -> u64 {
        fs::read_to_string(self.dir.join("memory.events"))
            .ok()
            .and_then(|it| keyed_value(&it, "oom_kill"))
            .unwrap_or(0)
    }

    /// Returns an inotify descriptor; the kernel reports each change of `memory.events` as a
    /// modification.
    pub(super) fn oom_events(&self) -> io::Result<OwnedFd> {
        let file = self.dir.join("memory.events");
        let path = CString::new(file.as_os_str().as_bytes())?;
        // SAFETY: the path is NUL-terminated, and the new descriptor has no other owner.
        unsafe {
            let fd = libc::inotify_init1(libc::IN_CLOEXEC | libc::IN_NONBLOCK);
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            let fd = OwnedFd::from_raw_fd(fd);
            if libc::inotify_add_watch(fd.as_raw_fd(), path.as_ptr(), libc::IN_MODIFY) < 0 {
                return Err(io::Error::last_os_error());
            }
            Ok(fd)
        }
    }

    pub(super) fn total_usage(&self) -> TotalUsage {
        let cpu = fs::read_to_string(self.dir.join("cpu.stat")).unwrap_or_default();
        TotalUsage {
            peak_memory_bytes: read_number(&self.dir.join("memory.peak")),
            cpu_millis: keyed_value(&cpu, "usage_usec").map(|micros| micros / 1000),
            ..TotalUsage::default()
        }
    }

    pub(super) fn usage(&self) -> CgroupUsage {
        let read = |name: &str| fs::read_to_string(self.dir.join(name)).unwrap_or_default();
        let number = |name: &str| read_number(&self.dir.join(name));
        let cpu = read("cpu.stat");
        let micros = |key| keyed_value(&cpu, key).map(Duration::from_micros);
        let memory = read("memory.stat");
        let (total, swap) = (number("memory.current"), number("memory.swap.current"));
        CgroupUsage {
            cpu_user: micros("user_usec").unwrap_or_default(),
            cpu_system: micros("system_usec").unwrap_or_default(),
            periods: keyed_value(&cpu, "nr_periods"),
            throttled_periods: keyed_value(&cpu, "nr_throttled"),
            throttled: micros("throttled_usec"),
            memory_total: total,
            memory_swap_total: total.map(|it| it + swap.unwrap_or(0)),
            memory_rss: keyed_value(&memory, "anon"),
            memory_cache: keyed_value(&memory, "file"),
            memory_mapped: keyed_value(&memory, "file_mapped"),
            swap,
            unevictable: keyed_value(&memory, "unevictable"),
            memory_limit: number("memory.max"),
            processes: count_lines(&self.dir.join("cgroup.procs")),
            threads: count_lines(&self.dir.join("cgroup.threads")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a directory of plain files that stands in for the cgroup filesystem.
    fn fake_hierarchy() -> (tempfile::TempDir, CgroupV2) {
        let mount = tempfile::tempdir().expect("a temporary directory");
        fs::write(
            mount.path().join("cgroup.controllers"),
            "cpuset cpu io memory pids\n",
        )
        .expect("write");
        let tree = CgroupTreeV2::open(mount.path(), "tepui/owner").expect("open");
        let group = tree.cgroup("c1");
        (mount, group)
    }

    #[test]
    fn limits_are_written_to_v2_files() {
        let (_mount, group) = fake_hierarchy();
        fs::create_dir_all(group.dir()).expect("create");
        fs::write(group.dir().join("memory.swap.max"), "max").expect("write");
        fs::write(group.dir().join("memory.oom.group"), "0").expect("write");
        group
            .create(&CgroupLimits {
                cpu_shares: Some(512),
                cpu_quota_us: Some(50_000),
                memory: Some(64 << 20),
                memory_reservation: Some(32 << 20),
                limit_swap: true,
                oom_group: true,
                pids: Some(100),
            })
            .expect("create");
        for (name, value) in [
            ("cpu.weight", "20"),
            ("cpu.max", "50000 100000"),
            ("memory.max", "67108864"),
            ("memory.low", "33554432"),
            ("memory.swap.max", "0"),
            ("memory.oom.group", "1"),
            ("pids.max", "100"),
        ] {
            let actual = fs::read_to_string(group.dir().join(name)).unwrap_or_default();
            assert_eq!(actual, value, "{name}");
        }
        let ungrouped = CgroupLimits {
            memory: Some(64 << 20),
            ..CgroupLimits::default()
        };
        group.create(&ungrouped).expect("create");
        let setting = fs::read_to_string(group.dir().join("memory.oom.group"));
        assert_eq!(setting.expect("read"), "0");
    }

    #[test]
    fn controllers_are_enabled_in_all_ancestors() {
        let (mount, _group) = fake_hierarchy();
        for dir in ["", "tepui", "tepui/owner"] {
            let file = mount.path().join(dir).join("cgroup.subtree_control");
            // A plain file keeps only the last write; the kernel would keep all three.
            assert_eq!(
                fs::read_to_string(file).unwrap_or_default(),
                "+pids",
                "{dir}"
            );
        }
    }

    #[test]
    fn usage_and_oom_kills_are_read() {
        let (_mount, group) = fake_hierarchy();
        fs::create_dir_all(group.dir()).expect("create");
        for (name, text) in [
            (
                "cpu.stat",
                "usage_usec 9000\nuser_usec 5\nsystem_usec 4\nnr_periods 7\nnr_throttled 6\nthrottled_usec 8\n",
            ),
            (
                "memory.events",
                "low 0\nhigh 0\nmax 12\noom 2\noom_kill 1\n",
            ),
            ("memory.current", "4096\n"),
            ("memory.peak", "8192\n"),
            ("memory.max", "max\n"),
            ("memory.stat", "anon 10\nfile 20\nfile_mapped 5\n"),
            ("cgroup.procs", "1\n2\n"),
        ] {
            fs::write(group.dir().join(name), text).expect("write");
        }
        let total = group.total_usage();
        assert_eq!(
            (total.peak_memory_bytes, total.cpu_millis),
            (Some(8192), Some(9))
        );
        let usage = group.usage();
        assert_eq!(usage.cpu_user, Duration::from_micros(5));
        assert_eq!(usage.throttled, Some(Duration::from_micros(8)));
        assert_eq!((usage.memory_rss, usage.memory_limit), (Some(10), None));
        assert_eq!((usage.memory_total, usage.processes), (Some(4096), Some(2)));
        assert_eq!(group.oom_kills(), 1);
    }

    #[test]
    fn min_default_and_max_shares_convert_to_weights() {
        assert_eq!([2, 1024, 262_144].map(shares_to_weight), [1, 39, 10_000]);
    }
}
