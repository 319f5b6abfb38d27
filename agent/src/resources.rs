//! The agent's total resources: `--resources`, completed by detecting the host's cpus, memory,
//! disk, ports and GPUs, within the limits of the agent's cgroup.

use crate::own_cgroup::ResourceLimits;
use anyhow::{Context, Result};
use std::path::Path;
use tepui_agent_machine::{
    disk_pressure::{DiskAmount, DiskSpace},
    model::{Resources, role},
};

/// Megabytes per gigabyte. Memory and disk are measured in megabytes.
const GB: u64 = 1024;
/// Megabytes of a cgroup's memory limit that are kept for the agent and its shims.
const AGENT_MEMORY_MB: u64 = 64;

/// Parses `--resources` and adds the detected amounts of the resources that it omits.
///
/// # Errors
/// Fails if `--resources` or `--default_role` is invalid.
pub(crate) fn total_resources(
    text: Option<&str>,
    default_role: &str,
    work_dir: &Path,
    limits: ResourceLimits,
) -> Result<Resources> {
    if default_role != "*" {
        role::validate(default_role).context("--default_role")?;
    }
    let text = text.unwrap_or_default();
    let mut resources = Resources::parse(text, default_role).context("--resources")?;
    let named: Vec<String> = resources.iter().map(|it| it.name.to_string()).collect();
    let listed = listed_names(text);
    let is_omitted =
        |name: &str| !named.iter().any(|it| it == name) && !listed.iter().any(|it| it == name);
    let mut detected = Vec::new();
    if is_omitted("cpus") {
        let cpus = limits.cpus.unwrap_or_else(|| detect_cpus() as f64);
        detected.push(format!("cpus:{cpus}"));
    }
    if is_omitted("mem") {
        let host = subtract_host_reserve(detect_memory_mb(), 2 * GB, GB);
        let limit = limits.memory_mb.unwrap_or(u64::MAX);
        let limit = subtract_host_reserve(limit, 2 * AGENT_MEMORY_MB, AGENT_MEMORY_MB);
        detected.push(format!("mem:{}", host.min(limit)));
    }
    if is_omitted("disk") {
        detected.push(format!(
            "disk:{}",
            subtract_host_reserve(detect_disk_mb(work_dir), 10 * GB, 5 * GB)
        ));
    }
    if is_omitted("ports") {
        detected.push("ports:[31000-32000]".to_owned());
    }
    if is_omitted("gpus") {
        let installed = || count_gpus(Path::new("/proc/driver/nvidia/gpus"));
        let gpus = crate::isolation_flags::inherited_gpus().map_or_else(installed, |it| it.len());
        if gpus > 0 {
            detected.push(format!("gpus:{gpus}"));
        }
    }
    let detected = Resources::parse(&detected.join(";"), default_role)
        .context("invalid detected resources")?;
    resources.add(&detected);
    Ok(resources)
}

/// Returns which of `mem` and `disk` are detected at each start because `--resources` omits them.
pub(crate) fn detected_resource_names(text: Option<&str>) -> Vec<String> {
    let text = text.unwrap_or_default();
    let given = Resources::parse(text, "*").unwrap_or_default();
    let mut named: Vec<String> = given.iter().map(|it| it.name.to_string()).collect();
    named.extend(listed_names(text));
    let detectable = ["mem", "disk"].into_iter().map(str::to_owned);
    detectable.filter(|it| !named.contains(it)).collect()
}

/// Returns all resource names in the flag. Unlike [`Resources`], this includes those set to zero,
/// such as `gpus:0`, which must not be detected either.
pub(crate) fn listed_names(text: &str) -> Vec<String> {
    if text.trim_start().starts_with('[') {
        let list: Vec<serde_json::Value> = serde_json::from_str(text).unwrap_or_default();
        let names = list.iter().filter_map(|it| it["name"].as_str());
        return names.map(str::to_owned).collect();
    }
    text.split(';')
        .filter_map(|part| part.split_once(':'))
        .map(|(name, _)| name.split('(').next().unwrap_or_default().trim().to_owned())
        .collect()
}

/// Returns `total` minus `reserve`, or half of `total` if it is below `threshold`, as in Mesos.
fn subtract_host_reserve(total: u64, threshold: u64, reserve: u64) -> u64 {
    if total < threshold {
        total / 2
    } else {
        total - reserve
    }
}

fn detect_cpus() -> u64 {
    std::thread::available_parallelism().map_or(1, |it| it.get() as u64)
}

/// Returns the host's total memory in megabytes.
fn detect_memory_mb() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with("MemTotal:"));
    let kilobytes = line.and_then(|it| it.split_whitespace().nth(1)?.parse::<u64>().ok());
    kilobytes.unwrap_or(0) / 1024
}

/// Returns the size in megabytes of the file system that holds the work directory.
fn detect_disk_mb(work_dir: &Path) -> u64 {
    match rustix::fs::statvfs(work_dir) {
        Ok(stats) => stats.f_blocks.saturating_mul(stats.f_frsize) >> 20,
        Err(_) => 0,
    }
}

/// Returns the used fraction (0 to 1) of the file system that holds `dir`, or `None` if it is
/// unknown.
pub(crate) fn disk_usage(dir: &Path) -> Option<f64> {
    let stats = rustix::fs::statvfs(dir).ok()?;
    (stats.f_blocks > 0).then(|| 1.0 - stats.f_bavail as f64 / stats.f_blocks as f64)
}

/// Measures the file system that holds `dir`. Returns `None` if it is not on this host.
pub(crate) fn disk_space(dir: &Path) -> Option<DiskSpace> {
    let stats = rustix::fs::statvfs(dir).ok()?;
    let amount = |blocks: u64, inodes| DiskAmount {
        bytes: blocks.saturating_mul(stats.f_frsize),
        inodes,
    };
    Some(DiskSpace {
        total: amount(stats.f_blocks, stats.f_files),
        free: amount(stats.f_bavail, stats.f_favail),
    })
}

/// Returns the device and the space of the file system that holds `dir`.
pub(crate) fn file_system(dir: &Path) -> Option<(u64, DiskSpace)> {
    Some((rustix::fs::stat(dir).ok()?.st_dev, disk_space(dir)?))
}

/// Counts GPUs. The NVIDIA driver has one directory for each.
fn count_gpus(dir: &Path) -> usize {
    std::fs::read_dir(dir).map_or(0, |it| it.flatten().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_total(text: &str) -> Resources {
        total_resources(Some(text), "*", Path::new("/"), ResourceLimits::default()).unwrap()
    }

    #[test]
    fn limits_apply_only_to_detected_resources() {
        let limits = ResourceLimits {
            cpus: Some(0.5),
            memory_mb: Some(200),
        };
        let amounts = |text| {
            let all = total_resources(Some(text), "*", Path::new("/"), limits).unwrap();
            (all.cpus().unwrap().as_f64(), all.mem().unwrap().as_f64())
        };
        assert_eq!(amounts(""), (0.5, 136.0));
        assert_eq!(amounts("cpus:8;mem:999"), (8.0, 999.0));
    }

    #[test]
    fn omitted_resources_are_detected() {
        let all = parse_total("cpus:0.5;mem(web):64;gpus:0");
        assert_eq!(all.cpus().unwrap().as_f64(), 0.5);
        assert_eq!(all.mem().unwrap().as_f64(), 64.0);
        assert!(all.disk().unwrap().as_f64() > 0.0);
        assert_eq!(all.ports().count(), 1001);
        assert!(all.gpus().is_none());
    }

    #[test]
    fn json_format_is_accepted() {
        let all = parse_total(
            r#"[{"name":"cpus","type":"SCALAR","scalar":{"value":3}},
                {"name":"ports","type":"RANGES","ranges":{"range":[{"begin":1,"end":2}]}}]"#,
        );
        assert_eq!(all.cpus().unwrap().as_f64(), 3.0);
        assert_eq!(all.ports().count(), 2);
    }

    #[test]
    fn host_reserve_is_subtracted() {
        assert_eq!(subtract_host_reserve(8192, 2 * GB, GB), 7168);
        assert_eq!(subtract_host_reserve(1000, 2 * GB, GB), 500);
    }

    #[test]
    fn gpus_are_counted_by_directory() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("0000:01:00.0")).unwrap();
        assert_eq!(count_gpus(dir.path()), 1);
        assert_eq!(count_gpus(&dir.path().join("none")), 0);
    }

    #[test]
    fn parse_error_names_the_flag() {
        let limits = ResourceLimits::default();
        let error = total_resources(Some("cpus"), "*", Path::new("/"), limits).unwrap_err();
        assert!(format!("{error:#}").contains("--resources"), "{error:#}");
    }
}
