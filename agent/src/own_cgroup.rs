//! The cgroup that the agent was started in: its limits, and whether it is a Slurm job's.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Limits on the resources that the agent detects. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ResourceLimits {
    pub(crate) cpus: Option<f64>,
    pub(crate) memory_mb: Option<u64>,
}

/// The ways in which tasks can run outside the agent's cgroup.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TaskPlacement {
    /// The Docker engine runs tasks.
    pub(crate) docker: bool,
    /// The agent creates cgroups for tasks at the top of the hierarchy that it sees.
    pub(crate) own_cgroups: bool,
}

/// The cgroups of this process.
#[derive(Debug)]
pub(crate) struct OwnCgroup {
    hierarchy: PathBuf,
    /// The contents of `/proc/self/cgroup`: lines of `ID:CONTROLLERS:PATH`.
    membership: String,
}

impl OwnCgroup {
    /// Looks up this process in the hierarchy mounted at `hierarchy`.
    pub(crate) fn read(hierarchy: &Path) -> OwnCgroup {
        OwnCgroup {
            hierarchy: hierarchy.to_owned(),
            membership: read_text(Path::new("/proc/self"), "cgroup"),
        }
    }

    /// Returns whether this process is in the cgroup of a Slurm job step.
    pub(crate) fn is_slurm_job(&self) -> bool {
        let mut lines = self.membership.lines();
        lines.any(|it| it.contains("slurm") && it.contains("/step_"))
    }

    /// Returns the limits of the cgroup, its ancestors and the CPU affinity, which reflects the
    /// cpuset.
    pub(crate) fn limits(&self, placement: TaskPlacement) -> ResourceLimits {
        let stat = read_text(Path::new("/proc"), "stat");
        let is_cpu = |it: &&str| it.starts_with("cpu") && !it.starts_with("cpu ");
        let online = stat.lines().filter(is_cpu).count() as f64;
        let allowed = rustix::thread::sched_getaffinity(None).ok();
        let limits = self.cgroup_limits(placement);
        let cpus = allowed.map(|it| f64::from(it.count())).into_iter();
        let cpus = cpus.chain(limits.cpus).reduce(f64::min);
        ResourceLimits {
            cpus: cpus.filter(|it| *it < online),
            ..limits
        }
    }

    fn cgroup_limits(&self, placement: TaskPlacement) -> ResourceLimits {
        let (cpu, memory) = (self.dirs("cpu", placement), self.dirs("memory", placement));
        let bytes = memory.iter().filter_map(|it| memory_limit(it)).min();
        ResourceLimits {
            cpus: cpu.iter().filter_map(|it| cpu_quota(it)).reduce(f64::min),
            memory_mb: bytes.map(|it| it >> 20),
        }
    }

    /// Returns the directories whose limits of this controller apply: the cgroup and its ancestors.
    /// There are none for a systemd service or a container whose tasks run elsewhere, because its
    /// limits are meant for the agent alone.
    fn dirs(&self, controller: &str, placement: TaskPlacement) -> Vec<PathBuf> {
        let (mount, wanted) = if self.hierarchy.join("cgroup.controllers").exists() {
            (self.hierarchy.clone(), "")
        } else {
            (self.hierarchy.join(controller), controller)
        };
        let path = self.membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let matches = controllers.split(',').any(|it| it == wanted);
            matches.then_some(path)
        });
        // A path with `..` is outside the cgroup namespace, and so not in the mount.
        let Some(path) = path.filter(|it| !it.starts_with("..")) else {
            return Vec::new();
        };
        // A container usually has only its own cgroup mounted.
        let is_mount_root = path.is_empty() || !mount.join(path).is_dir();
        let name = path.rsplit('/').next().unwrap_or_default();
        let has_container_id = name
            .split(['-', '.'])
            .any(|it| it.len() == 64 && it.bytes().all(|it| it.is_ascii_hexdigit()));
        let is_agent_only = match is_mount_root {
            true => placement.docker,
            false if has_container_id || name.ends_with(".service") => {
                placement.docker || placement.own_cgroups
            }
            false => false,
        };
        let ancestors = Path::new(path).ancestors().filter(|_| !is_agent_only);
        ancestors.map(|it| mount.join(it)).collect()
    }
}

/// Returns an empty string if the file is unreadable, as are those of another cgroup version.
fn read_text(dir: &Path, file: &str) -> String {
    fs::read_to_string(dir.join(file)).unwrap_or_default()
}

/// Returns a cgroup's memory limit in bytes.
fn memory_limit(dir: &Path) -> Option<u64> {
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|it| read_text(dir, it));
    // With v1, this also covers the ancestors that are not mounted.
    let stat = read_text(dir, "memory.stat");
    let inherited = stat
        .lines()
        .filter_map(|it| it.strip_prefix("hierarchical_memory_limit "));
    let values = files.iter().map(|it| it.trim()).chain(inherited);
    let limit = values.filter_map(|it| it.parse::<u64>().ok()).min();
    // v1 reports "unlimited" as a value just below 2^63.
    limit.filter(|it| *it < 1 << 62)
}

/// Returns a cgroup's CPU quota in CPUs, rounded down to thousandths.
fn cpu_quota(dir: &Path) -> Option<f64> {
    let files = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"];
    let text = files.map(|it| read_text(dir, it)).join(" ");
    // Without a quota, the first value is `max` or -1.
    let mut values = text.split_whitespace().map(|it| it.parse::<u64>().ok());
    let (quota, period) = (values.next()??, values.next()??);
    Some(quota.saturating_mul(1000).checked_div(period)? as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT_AGENT: TaskPlacement = TaskPlacement {
        docker: false,
        own_cgroups: true,
    };
    const DOCKER_AGENT: TaskPlacement = TaskPlacement {
        docker: true,
        own_cgroups: false,
    };
    const V2: (&str, &str) = ("cgroup.controllers", "cpu memory");

    /// Returns the CPU and memory limits in a hierarchy of plain files.
    fn limits(
        membership: &str,
        files: &[(&str, &str)],
        placement: TaskPlacement,
    ) -> (Option<f64>, Option<u64>) {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{text}\n")).unwrap();
        }
        let cgroup = OwnCgroup {
            hierarchy: mount.path().to_owned(),
            membership: membership.to_owned(),
        };
        let limits = cgroup.cgroup_limits(placement);
        (limits.cpus, limits.memory_mb)
    }

    #[test]
    fn v1_takes_the_lowest_limit_of_all_ancestors() {
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/job/memory.limit_in_bytes", "419430400"),
            ("memory/job/step/memory.limit_in_bytes", "838860800"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
            ("cpu/other/cpu.cfs_quota_us", "75000"),
            ("cpu/other/cpu.cfs_period_us", "50000"),
        ];
        let membership = "5:cpuset:/job\n4:memory:/job/step\n2:cpuacct,cpu:/other\n0::/\n";
        let expected = (Some(1.5), Some(400));
        assert_eq!(limits(membership, &files, ROOT_AGENT), expected);
        let at_root = "4:memory:/\n2:cpu:/\n";
        assert_eq!(limits(at_root, &files, ROOT_AGENT), (None, None));
    }

    #[test]
    fn v2_takes_the_lowest_limit_of_all_ancestors() {
        let files = [
            V2,
            ("job/memory.max", "838860800"),
            ("job/memory.high", "419430400"),
            ("job/cpu.max", "20000 30000"),
            ("job/step/memory.max", "max"),
            ("job/step/cpu.max", "max 100000"),
        ];
        let expected = (Some(0.666), Some(400));
        assert_eq!(limits("0::/job/step\n", &files, DOCKER_AGENT), expected);
        assert_eq!(limits("0::/../job\n", &files, ROOT_AGENT), (None, None));
        assert_eq!(limits("", &files, ROOT_AGENT), (None, None));
    }

    #[test]
    fn limits_of_a_service_or_container_count_only_if_tasks_stay_in_it() {
        let container = format!("system.slice/docker-{}.scope", "0a".repeat(32));
        for path in ["system.slice/tepui-agent.service", &container] {
            let file = format!("{path}/memory.max");
            let (membership, files) = (format!("0::/{path}\n"), [V2, (&file, "419430400")]);
            let memory = |placement| limits(&membership, &files, placement).1;
            assert_eq!(memory(ROOT_AGENT), None, "{path}");
            assert_eq!(memory(DOCKER_AGENT), None, "{path}");
            assert_eq!(memory(TaskPlacement::default()), Some(400), "{path}");
        }
    }

    #[test]
    fn container_that_sees_only_its_own_cgroup() {
        let v1 = [("memory/memory.stat", "hierarchical_memory_limit 419430400")];
        let v2 = [V2, ("memory.max", "419430400")];
        for (membership, files) in [("4:memory:/docker/1\n", &v1[..]), ("0::/\n", &v2)] {
            assert_eq!(limits(membership, files, ROOT_AGENT).1, Some(400));
            assert_eq!(limits(membership, files, DOCKER_AGENT).1, None);
        }
    }

    #[test]
    fn slurm_jobs_are_recognized() {
        for (path, expected) in [
            ("/slurm/uid_0/job_7/step_batch", true),
            ("/system.slice/slurmstepd.scope/job_7/step_0/user", true),
            ("/system.slice/slurmd.service", false),
        ] {
            let cgroup = OwnCgroup {
                hierarchy: PathBuf::new(),
                membership: format!("1:cpu:/\n0::{path}\n"),
            };
            assert_eq!(cgroup.is_slurm_job(), expected, "{path}");
        }
    }
}
