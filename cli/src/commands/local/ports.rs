//! Chooses the ports of a local cluster, so that several can run on one host.

use super::STARTUP_TIMEOUT;
use crate::output::format_count;
use anyhow::{Context as _, Result, bail, ensure};
use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::RangeInclusive,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{self as unix, UnixListener},
    },
    time::{Duration, Instant},
};

/// Default port of a Mesos master.
const DEFAULT_PORT: u16 = 5050;
/// Default port of Marathon.
const SERVICES_PORT: u16 = 8080;
/// Default port of Chronos.
const JOBS_PORT: u16 = 4400;

/// Acquires the lock that serializes the startup of local clusters, so that they do not choose the
/// same ports.
///
/// The lock is an abstract Unix socket: like the ports it is scoped to the network namespace, and
/// it is released however its owner exits. Returns `None` after [`STARTUP_TIMEOUT`], so that a
/// stuck owner cannot block other clusters forever.
pub(super) async fn acquire_startup_lock() -> Option<UnixListener> {
    let name = unix::SocketAddr::from_abstract_name("tepui-local-ports").ok()?;
    let started = Instant::now();
    loop {
        match UnixListener::bind_addr(&name) {
            Ok(lock) => return Some(lock),
            Err(_) if started.elapsed() > STARTUP_TIMEOUT => return None,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

pub(super) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// The ports of all components of a local cluster.
#[derive(Debug, PartialEq)]
pub(super) struct PortAssignment {
    /// Client port and Raft port of each master.
    pub(super) masters: Vec<(u16, u16)>,
    pub(super) agents: Vec<u16>,
    /// Port of `tepui-marathon`.
    pub(super) services: u16,
    /// Port of `tepui-chronos`.
    pub(super) jobs: u16,
    /// Ports that were skipped because another process uses them.
    pub(super) in_use: Vec<u16>,
}

impl PortAssignment {
    /// Assigns ports to all components.
    ///
    /// The first master gets `port` or, if it is `None`, the first free port from 5050. The agents
    /// and the other masters get the free ports after it. So do `tepui-marathon` and
    /// `tepui-chronos` if `port` is given; otherwise they search from their default ports.
    pub(super) fn choose(
        port: Option<u16>,
        masters: u16,
        agents: u16,
        is_free: impl Fn(u16) -> bool,
    ) -> Result<PortAssignment> {
        let first = port.unwrap_or(DEFAULT_PORT);
        if port.is_some() && !is_free(first) {
            let holder = tepui_master::port_holder(loopback(first));
            bail!(
                "--port={first} is in use by {}; choose another port, or omit --port to use the \
                 next free one",
                holder.as_deref().unwrap_or("another program")
            );
        }
        let agents = usize::from(agents);
        let needed = 2 * usize::from(masters) + agents;
        let (mut free, mut in_use) = (Vec::new(), Vec::new());
        for port in first..=u16::MAX {
            if free.len() == needed {
                break;
            }
            if is_free(port) {
                free.push(port);
            } else {
                in_use.push(port);
            }
        }
        ensure!(
            free.len() == needed,
            "not enough free ports from {first} for {} and {}; choose a lower --port",
            format_count(masters, "master"),
            format_count(agents, "agent")
        );
        let mut next_port = free.last().map_or(first, |it| it.saturating_add(1));
        let mut choose_scheduler_port = |default_port: u16, binary: &str| {
            let near = if port.is_some() {
                next_port
            } else {
                default_port
            };
            let found = (near..=u16::MAX).find(|it| !free.contains(it) && is_free(*it));
            let found = found.with_context(|| format!("no free port for {binary}"))?;
            in_use.extend((near..found).filter(|it| !free.contains(it)));
            next_port = found.saturating_add(1);
            anyhow::Ok(found)
        };
        let services = choose_scheduler_port(SERVICES_PORT, "tepui-marathon")?;
        let jobs = choose_scheduler_port(JOBS_PORT, "tepui-chronos")?;
        // The first agent gets the port between the first master's two ports, which is normally the
        // default agent port, 5051.
        let raft = 1 + agents.min(1);
        let (near, extra_master_ports) = free.split_at(2 + agents);
        let (pairs, _) = extra_master_ports.as_chunks::<2>();
        let others = pairs.iter().copied().map(<(u16, u16)>::from);
        Ok(PortAssignment {
            masters: std::iter::once((near[0], near[raft]))
                .chain(others)
                .collect(),
            agents: [&near[1..raft], &near[raft + 1..]].concat(),
            services,
            jobs,
            in_use,
        })
    }
}

/// Returns the service ports of the cluster whose first master has `master_port`. The scheduler
/// assigns the lowest one first, so the ranges of clusters on one host start 100 ports apart.
pub(super) fn service_ports(master_port: u16) -> RangeInclusive<u16> {
    let first = 10_000 + master_port.wrapping_sub(DEFAULT_PORT) % 100 * 100;
    first..=first + 10_000
}

pub(super) fn is_port_free(port: u16) -> bool {
    TcpListener::bind(loopback(port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::PortAssignment;

    fn choose(
        port: Option<u16>,
        masters: u16,
        agents: u16,
        in_use: &[u16],
    ) -> Result<PortAssignment, String> {
        PortAssignment::choose(port, masters, agents, |it| !in_use.contains(&it))
            .map_err(|it| it.to_string())
    }

    #[test]
    fn skips_ports_in_use() {
        type TestCase<'a> = (
            Option<u16>,
            &'a [u16],
            &'a [(u16, u16)],
            &'a [u16],
            [u16; 2],
        );
        let cases: &[TestCase] = &[
            (None, &[], &[(5050, 5052)], &[5051, 5053], [8080, 4400]),
            (
                None,
                &[5050, 5052, 8080, 4400],
                &[(5051, 5054)],
                &[5053, 5055],
                [8081, 4401],
            ),
            (None, &[5051], &[(5050, 5052)], &[], [8080, 4400]),
            (
                Some(7000),
                &[7001, 7005],
                &[(7000, 7003)],
                &[7002],
                [7004, 7006],
            ),
            (
                None,
                &[5053],
                &[(5050, 5052), (5054, 5055), (5056, 5057)],
                &[5051],
                [8080, 4400],
            ),
        ];
        for (port, in_use, masters, agents, [services, jobs]) in cases {
            let chosen = choose(*port, masters.len() as u16, agents.len() as u16, in_use);
            let expected = PortAssignment {
                masters: masters.to_vec(),
                agents: agents.to_vec(),
                services: *services,
                jobs: *jobs,
                in_use: in_use.to_vec(),
            };
            assert_eq!(chosen, Ok(expected), "{port:?} {in_use:?}");
        }
    }

    #[test]
    fn explicit_port_has_no_fallback() {
        let error = choose(Some(7000), 1, 1, &[7000]).unwrap_err();
        assert!(error.starts_with("--port=7000 is in use by"), "{error}");
        let error = choose(Some(65534), 1, 2, &[]).unwrap_err();
        assert!(error.contains("not enough free ports"), "{error}");
    }
}
