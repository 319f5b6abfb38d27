//! Resource usage and network status of running containers.

use super::{Containerizer, ContainerizerInner};
use crate::{
    cgroups::Cgroup,
    error::ContainerizerError,
    event::TotalUsage,
    runtime::now_ms,
    spec::{ContainerizerKind, ResourceAmounts},
};
use std::{
    path::Path,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tepui_model::wire;

/// Between these limits, a Docker container is sampled at intervals of a tenth of its age.
const MIN_SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const MAX_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The length of the engine's ID of a container.
const ENGINE_ID_DIGITS: usize = 64;

/// The processes and threads of a running container.
#[derive(Debug)]
pub struct ProcessLimit {
    /// How many it has.
    pub current: u64,
    /// Its own limit.
    ceiling: u64,
    cgroup: Cgroup,
}

impl ProcessLimit {
    /// Lets the container start at most `growth` more.
    pub fn allow(&self, growth: u64) {
        let max = self.current.saturating_add(growth);
        self.cgroup.set_max_pids(max.min(self.ceiling));
    }
}

/// Returns whether a cgroup is named after a container of the engine.
fn is_of_engine(dir: &Path) -> bool {
    let path = dir.to_string_lossy();
    let mut numbers = path.split(|character: char| !character.is_ascii_hexdigit());
    numbers.any(|number| number.len() == ENGINE_ID_DIGITS)
}

impl Containerizer {
    /// Returns a container's processes, if it is running in a cgroup of its own that counts them.
    pub fn process_limit(&self, id: &str) -> Option<ProcessLimit> {
        let handle = self.inner.handle(id).ok()?;
        let pid = handle.require_running().ok()?.pid;
        let (cgroup, default) = match handle.spec.kind {
            ContainerizerKind::Group => return None,
            ContainerizerKind::Process => (
                self.inner.process.as_ref()?.find_cgroup(id)?,
                self.inner.config.process.as_ref()?.pids_limit,
            ),
            ContainerizerKind::Docker => (self.inner.docker_cgroup(pid)?, None),
        };
        let (dir, current) = cgroup.pids()?;
        // The engine may be in another PID namespace.
        if handle.spec.kind == ContainerizerKind::Docker && !is_of_engine(&dir) {
            return None;
        }
        let docker = handle
            .spec
            .container
            .iter()
            .flat_map(|container| &container.docker);
        let parameters = docker.flat_map(|docker| &docker.parameters);
        let requested = parameters
            .filter(|parameter| parameter.key == "pids-limit")
            .filter_map(|parameter| parameter.value.parse().ok())
            .find(|limit| *limit > 0);
        Some(ProcessLimit {
            current,
            ceiling: requested.or(default).unwrap_or(u64::MAX),
            cgroup,
        })
    }

    /// Returns a container's current CPU, memory and process usage, read from its cgroup, and its
    /// last measured disk usage.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running.
    pub async fn statistics(
        &self,
        id: &str,
    ) -> Result<wire::ResourceStatistics, ContainerizerError> {
        let handle = self.inner.handle(id)?;
        let started = handle.require_running()?;
        let usage = match handle.spec.kind {
            ContainerizerKind::Group => return Ok(self.group_statistics(id).await),
            ContainerizerKind::Process => self
                .inner
                .process
                .as_ref()
                .map(|it| it.usage(id, started.pid as i32)),
            ContainerizerKind::Docker => self.inner.docker_cgroup(started.pid).map(|it| it.usage()),
        };
        let usage = usage.unwrap_or_default();
        let amounts = handle.amounts.lock().clone();
        let to_bytes = |megabytes: f64| (megabytes * (1 << 20) as f64) as u64;
        let requested = Some(amounts.mem).filter(|it| *it > 0.0).map(to_bytes);
        Ok(wire::ResourceStatistics {
            timestamp: now_ms() as f64 / 1000.0,
            processes: usage.processes,
            threads: usage.threads,
            cpus_user_time_secs: Some(usage.cpu_user.as_secs_f64()),
            cpus_system_time_secs: Some(usage.cpu_system.as_secs_f64()),
            cpus_limit: self.inner.cpus_limit(handle.spec.kind, &amounts),
            cpus_soft_limit: Some(amounts.cpus),
            cpus_nr_periods: usage.periods.map(|it| it as u32),
            cpus_nr_throttled: usage.throttled_periods.map(|it| it as u32),
            cpus_throttled_time_secs: usage.throttled.map(|it| it.as_secs_f64()),
            mem_total_bytes: usage.memory_total,
            mem_total_memsw_bytes: usage.memory_swap_total,
            // As in Mesos, report the requested memory if no limit is enforced.
            mem_limit_bytes: usage.memory_limit.or(requested),
            mem_soft_limit_bytes: requested,
            mem_rss_bytes: usage.memory_rss,
            mem_anon_bytes: usage.memory_rss,
            mem_cache_bytes: usage.memory_cache,
            mem_file_bytes: usage.memory_cache,
            mem_mapped_file_bytes: usage.memory_mapped,
            mem_swap_bytes: usage.swap,
            mem_unevictable_bytes: usage.unevictable,
            disk_used_bytes: Some(handle.disk_used.load(Relaxed)).filter(|it| *it > 0),
            disk_limit_bytes: Some(amounts.disk)
                .filter(|it| *it > 0.0 && self.inner.config.disk_watch_interval.is_some())
                .map(to_bytes),
            ..Default::default()
        })
    }

    /// Returns the total usage of a group's running tasks.
    async fn group_statistics(&self, id: &str) -> wire::ResourceStatistics {
        let mut total = wire::ResourceStatistics {
            timestamp: now_ms() as f64 / 1000.0,
            ..Default::default()
        };
        for child in self.inner.children(id) {
            let Ok(part) = Box::pin(self.statistics(&child.spec.container_id)).await else {
                continue;
            };
            macro_rules! add {
                ($($field:ident),*) => {$(
                    if let Some(value) = part.$field {
                        *total.$field.get_or_insert_default() += value;
                    }
                )*};
            }
            add!(
                processes,
                threads,
                cpus_user_time_secs,
                cpus_system_time_secs
            );
            add!(
                cpus_limit,
                cpus_soft_limit,
                mem_limit_bytes,
                mem_soft_limit_bytes
            );
            add!(
                mem_total_bytes,
                mem_rss_bytes,
                mem_anon_bytes,
                mem_cache_bytes,
                mem_file_bytes
            );
        }
        total
    }

    /// Returns the PID and IP addresses of a container. A container on the host network has no
    /// address of its own.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running.
    pub async fn status(&self, id: &str) -> Result<wire::ContainerStatus, ContainerizerError> {
        let handle = self.inner.handle(id)?;
        let started = handle.require_running()?;
        let declared = handle
            .spec
            .container
            .as_ref()
            .and_then(|it| it.network_infos.first().cloned());
        let addresses = started
            .ip_addresses
            .iter()
            .map(|ip| wire::network_info::IpAddress {
                protocol: None,
                ip_address: Some(ip.clone()),
            });
        let mut network = declared.unwrap_or_default();
        network.ip_addresses = addresses.collect();
        Ok(wire::ContainerStatus {
            container_id: id.split('.').fold(None, |parent, value| {
                let (value, parent) = (value.to_owned(), parent.map(Box::new));
                Some(wire::ContainerId { value, parent })
            }),
            network_infos: vec![network],
            executor_pid: Some(started.pid).filter(|it| *it != 0),
            ..Default::default()
        })
    }
}

impl ContainerizerInner {
    /// Returns the container's hard CPU limit, or `None` if none is enforced.
    fn cpus_limit(&self, kind: ContainerizerKind, amounts: &ResourceAmounts) -> Option<f64> {
        let enforced = match (kind, &self.config.docker, &self.process) {
            (ContainerizerKind::Docker, Some(config), _) => config.enable_cfs,
            (ContainerizerKind::Process, _, Some(launcher)) => launcher.limits_cpus()?,
            _ => return None,
        };
        amounts.cpu_quota(enforced)
    }

    /// Keeps `total` current, because the engine deletes a container's cgroup before it reports the
    /// exit. Never returns.
    pub(super) async fn sample_docker_usage(&self, pid: u32, total: &mut TotalUsage) {
        // On cgroups v1, a process that has just exited appears to be in the root cgroup.
        let is_own = |it: &Cgroup| it.processes().contains(&(pid as i32));
        let Some(group) = self.docker_cgroup(pid).filter(is_own) else {
            return std::future::pending().await;
        };
        let start = Instant::now();
        loop {
            *total = group.total_usage().or(*total);
            let interval = (start.elapsed() / 10).clamp(MIN_SAMPLE_INTERVAL, MAX_SAMPLE_INTERVAL);
            tokio::time::sleep(interval).await;
        }
    }

    pub(super) fn docker_cgroup(&self, pid: u32) -> Option<Cgroup> {
        let hierarchy = self
            .config
            .process
            .as_ref()
            .and_then(|it| it.cgroups_hierarchy.as_deref())
            .unwrap_or(Path::new("/sys/fs/cgroup"));
        Cgroup::for_process(hierarchy, pid)
    }
}
