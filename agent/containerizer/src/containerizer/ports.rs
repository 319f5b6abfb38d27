//! The `network/ports` isolator: finds containers of type `MESOS` that listen on TCP ports of the
//! host that they were not allocated.

use super::{ContainerHandle, ContainerizerInner};
use crate::{
    config::PortWatchConfig, docker, event::Limitation, process::protocol::ShimState,
    spec::ContainerizerKind,
};
use procfs::{
    net::{self, TcpState},
    process::{FDTarget, Process, all_processes},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::{Arc, Weak},
    time::Duration,
};

/// Maximum number of ports in a status message or a log line.
const MAX_REPORTED_PORTS: usize = 20;

/// Checks all containers once per interval, until the containerizer is dropped.
pub(super) async fn watch(inner: Weak<ContainerizerInner>, config: PortWatchConfig) {
    let mut reported = BTreeSet::new();
    loop {
        tokio::time::sleep(config.interval).await;
        let Some(inner) = inner.upgrade() else { return };
        let handles: Vec<_> = inner.containers.lock().values().cloned().collect();
        let ranges = config.ranges.clone();
        let found = tokio::task::spawn_blocking(move || find_offenders(&handles, &ranges));
        let previous = std::mem::take(&mut reported);
        for (handle, ports) in found.await.unwrap_or_default() {
            let (container, task) = (&handle.spec.container_id, &handle.spec.task_id);
            let offense = (container.clone(), ports.clone());
            if !previous.contains(&offense) {
                tracing::warn!(
                    container,
                    task,
                    ?ports,
                    "container is listening on unallocated ports"
                );
            }
            reported.insert(offense);
            if config.enforce {
                handle.kill(Duration::ZERO, Some(Limitation::Ports(ports)));
            }
        }
    }
}

fn find_offenders(
    handles: &[Arc<ContainerHandle>],
    ranges: &[RangeInclusive<u16>],
) -> Vec<(Arc<ContainerHandle>, Vec<u16>)> {
    let checked = handles.iter().filter(|it| is_checked(it, handles));
    let checked: Vec<_> = checked
        .filter_map(|it| Some((it, top_process(it)?)))
        .collect();
    if checked.is_empty() {
        return Vec::new();
    }
    // An executor's allocation may grow or shrink during the scan, so it is read before and after.
    let mut allocated: BTreeMap<&str, Vec<(u16, u16)>> = BTreeMap::new();
    let mut read_allocations = || {
        for handle in handles {
            let ports = allocated.entry(top_level_id(handle)).or_default();
            ports.extend(&handle.amounts.lock().ports);
        }
    };
    read_allocations();
    let (listeners, children) = (host_listeners(ranges), children_by_parent());
    read_allocations();
    let offense = |(handle, pid): (&Arc<ContainerHandle>, i32)| {
        let own = allocated.get(top_level_id(handle))?;
        let mut ports = listening_ports(pid, &children, &listeners);
        ports.retain(|port| {
            !own.iter()
                .any(|(first, last)| (first..=last).contains(&port))
        });
        let ports: Vec<u16> = ports.into_iter().take(MAX_REPORTED_PORTS).collect();
        (!ports.is_empty()).then(|| (handle.clone(), ports))
    };
    checked.into_iter().filter_map(offense).collect()
}

/// As in Mesos, a top-level container shares its ports with all containers that are nested in it.
fn top_level_id(handle: &ContainerHandle) -> &str {
    let id = &handle.spec.container_id;
    id.split_once('.').map_or(id, |it| it.0)
}

fn is_checked(handle: &ContainerHandle, all: &[Arc<ContainerHandle>]) -> bool {
    let awaits_resize = |it: &Arc<ContainerHandle>| {
        it.spec.container_id == top_level_id(handle) && it.awaits_resize()
    };
    let is_mesos =
        handle.spec.kind == ContainerizerKind::Process || docker::is_unified(&handle.spec);
    is_mesos && !all.iter().any(awaits_resize)
}

/// Returns the ancestor of all processes of a running container: its shim, or its init process.
fn top_process(handle: &ContainerHandle) -> Option<i32> {
    let started = handle.require_running().ok()?;
    if handle.spec.kind == ContainerizerKind::Docker {
        return i32::try_from(started.pid).ok().filter(|it| *it != 0);
    }
    let state = ShimState::read(&handle.container_dir.file("state"));
    Some(state.ok()??.shim.pid)
}

/// Returns the ports of listening sockets by inode. Other network namespaces are not included.
fn host_listeners(ranges: &[RangeInclusive<u16>]) -> BTreeMap<u64, u16> {
    // The second table is missing if IPv6 is disabled.
    let sockets = [net::tcp(), net::tcp6()].into_iter().flatten().flatten();
    sockets
        .filter(|it| it.state == TcpState::Listen)
        .map(|it| (it.inode, it.local_address.port()))
        .filter(|(_, port)| ranges.iter().any(|it| it.contains(port)))
        .collect()
}

fn children_by_parent() -> BTreeMap<i32, Vec<i32>> {
    let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    // Errors are ignored, because processes exit during the scan.
    let processes = all_processes().into_iter().flatten().flatten();
    for stat in processes.filter_map(|it| it.stat().ok()) {
        children.entry(stat.ppid).or_default().push(stat.pid);
    }
    children
}

/// Returns the ports of the `listeners` that a process or its descendants have open.
fn listening_ports(
    top: i32,
    children: &BTreeMap<i32, Vec<i32>>,
    listeners: &BTreeMap<u64, u16>,
) -> BTreeSet<u16> {
    let (mut ports, mut pending) = (BTreeSet::new(), vec![top]);
    while let Some(pid) = pending.pop() {
        // PID reuse during the scan can make `top` look like its own descendant.
        pending.extend(
            children
                .get(&pid)
                .into_iter()
                .flatten()
                .filter(|it| **it != top),
        );
        let files = Process::new(pid).and_then(|it| it.fd());
        for file in files.into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = file.target {
                ports.extend(listeners.get(&inode));
            }
        }
    }
    ports
}
