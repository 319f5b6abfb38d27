//! Runs `tepui dns`, `tepui lb` and `tepui consul` against a test cluster.

use crate::{
    cluster::{binary, free_port, require_program},
    masters::MultiMasterCluster,
};
use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::Command,
    sync::LazyLock,
};
use tepui_test_support::{ports::free_loopback_ip, process::Process};

pub use tepui_test_support::process::log_tail;

/// Returns the loopback address of a simulated host. Concurrent test processes get different ones.
pub fn host_address(host: u8) -> IpAddr {
    static NETWORK: LazyLock<Ipv4Addr> =
        LazyLock::new(|| free_loopback_ip().expect("a free loopback network"));
    let mut octets = NETWORK.octets();
    octets[3] = host;
    octets.into()
}

/// Returns the `cmd` of an app that runs `tests/src/bin/echo_server.rs`.
pub fn echo_server_command() -> String {
    format!("exec '{}'", binary("echo_server").display())
}

/// A process that logs to a file. It is killed on drop, with its descendants.
#[derive(Debug)]
pub struct ProcessTree(Process);

impl ProcessTree {
    /// Spawns a command, without waiting for it.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn(command: &mut Command, log: PathBuf) -> Result<ProcessTree> {
        Process::spawn(command, log).map(ProcessTree)
    }

    /// Returns the end of the log, for diagnosing a failed test.
    pub fn log_tail(&self) -> String {
        self.0.log_tail()
    }
}

impl Drop for ProcessTree {
    fn drop(&mut self) {
        let all = procfs::process::all_processes().into_iter().flatten();
        let all: Vec<_> = all.filter_map(|it| it.ok()?.stat().ok()).collect();
        let mut remaining = vec![self.0.id().cast_signed()];
        while let Some(parent) = remaining.pop() {
            remaining.extend(all.iter().filter(|it| it.ppid == parent).map(|it| it.pid));
            if let Some(pid) = Pid::from_raw(parent) {
                // The process may have exited already.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

/// Returns a `tepui` command that talks to the cluster.
pub fn tepui(cluster: &MultiMasterCluster, args: &[&str]) -> Command {
    let mut command = Command::new(binary("tepui"));
    command.args(["--master", &cluster.addresses()]).args(args);
    command.env("XDG_STATE_HOME", cluster.dir());
    command
}

/// A `tepui dns` process that forwards nothing.
#[derive(Debug)]
pub struct DnsProcess {
    /// The process.
    pub process: ProcessTree,
    /// The address for DNS, over UDP and TCP.
    pub address: SocketAddr,
    /// The address of the HTTP API.
    pub http: SocketAddr,
}

impl DnsProcess {
    /// Spawns the server at `ip`, without waiting for it.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn(cluster: &MultiMasterCluster, ip: IpAddr) -> Result<DnsProcess> {
        let (port, http_port) = (free_port()?, free_port()?);
        let mut command = tepui(cluster, &["dns", "--resolvers=none"]);
        command.arg(format!("--listen={ip}"));
        command.args([format!("--port={port}"), format!("--http_port={http_port}")]);
        Ok(DnsProcess {
            process: ProcessTree::spawn(&mut command, cluster.dir().join("dns.log"))?,
            address: (ip, port).into(),
            http: (ip, http_port).into(),
        })
    }
}

/// A `tepui lb` process and its HAProxy.
#[derive(Debug)]
pub struct BalancerProcess {
    /// The processes.
    pub process: ProcessTree,
    /// The address for virtual hosts over HTTP.
    pub http: SocketAddr,
    /// The address for virtual hosts over HTTPS.
    pub https: SocketAddr,
    /// The address that routes by the header `X-Marathon-App-Id`.
    pub app_id: SocketAddr,
}

impl BalancerProcess {
    /// Spawns the balancer with all its listeners at `ip`, without waiting for it.
    ///
    /// # Errors
    /// If HAProxy cannot be installed or the process cannot be spawned.
    pub fn spawn(
        cluster: &MultiMasterCluster,
        ip: IpAddr,
        flags: &[&str],
    ) -> Result<BalancerProcess> {
        require_program("haproxy", "haproxy")?;
        let mut command = tepui(cluster, &["lb", &format!("--bind={ip}")]);
        command.arg("--work_dir").arg(cluster.dir().join("lb"));
        command.args(flags);
        let mut listener = |flag: &str| -> Result<SocketAddr> {
            let port = free_port()?;
            command.arg(format!("--{flag}={port}"));
            Ok((ip, port).into())
        };
        listener("stats_port")?;
        Ok(BalancerProcess {
            http: listener("http_port")?,
            https: listener("https_port")?,
            app_id: listener("appid_port")?,
            process: ProcessTree::spawn(&mut command, cluster.dir().join("lb.log"))?,
        })
    }
}
