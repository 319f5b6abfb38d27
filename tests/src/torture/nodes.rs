//! The master and agent processes of a torture run, each in its own network namespace.

use super::{TortureOptions, net, net::NetworkNamespace};
use crate::http;
use anyhow::{Result, bail};
use serde_json::Value;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};
use tepui_test_support::{
    process::{Process, Signal},
    server::daemon_command,
};

const MASTER_PORT: u16 = 5050;
const RAFT_PORT: u16 = 5052;
const AGENT_PORT: u16 = 5051;
/// Size of a master's tmpfs work directory. It is small so that it can be filled.
const DISK_MB: u64 = 512;
/// Timeout for a request to a master.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A restartable master or agent process.
#[derive(Debug)]
pub struct TortureNode {
    /// The node's network namespace.
    pub netns: NetworkNamespace,
    /// The name used in reports.
    pub name: String,
    command: Command,
    log: PathBuf,
    process: Option<Process>,
    /// The value of `--work_dir`.
    pub work_dir: PathBuf,
}

impl TortureNode {
    /// Starts the process unless it is already running.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn start(&mut self) -> Result<()> {
        if self.is_running()? {
            return Ok(());
        }
        self.process = Some(Process::spawn(&mut self.command, self.log.clone())?);
        Ok(())
    }

    /// Returns whether the process is running.
    ///
    /// # Errors
    /// If its status cannot be queried.
    pub fn is_running(&mut self) -> Result<bool> {
        match &mut self.process {
            None => Ok(false),
            Some(process) => Ok(process.exit_status()?.is_none()),
        }
    }

    /// Sends a signal if the process is running.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        if self.is_running()?
            && let Some(process) = &self.process
        {
            process.signal(signal)?;
        }
        Ok(())
    }

    /// Waits for the process to exit after it has been signaled.
    ///
    /// # Errors
    /// On timeout.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> Result<()> {
        let started = Instant::now();
        while self.is_running()? {
            if started.elapsed() > timeout {
                bail!("{} did not exit in time", self.name);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// If waiting fails.
    pub fn kill(&mut self) -> Result<()> {
        self.process
            .take()
            .map_or(Ok(()), |mut process| process.kill())
    }

    fn log_text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

/// All nodes of a torture run.
#[derive(Debug)]
pub struct TortureCluster {
    /// The masters.
    pub masters: Vec<TortureNode>,
    /// The agents.
    pub agents: Vec<TortureNode>,
    dir: PathBuf,
}

impl TortureCluster {
    /// Creates the network and starts all nodes, without waiting for them.
    ///
    /// # Errors
    /// If a namespace or process cannot be created.
    pub async fn start(options: &TortureOptions) -> Result<TortureCluster> {
        net::create_bridge()?;
        let mut namespaces = Vec::new();
        for index in 0..options.masters {
            namespaces.push(NetworkNamespace::new(11 + u8::try_from(index)?)?);
        }
        let list = |port: u16| {
            let all: Vec<String> = namespaces
                .iter()
                .map(|it| format!("{}:{port}", it.address()))
                .collect();
            all.join(",")
        };
        let (peers, api) = (list(RAFT_PORT), list(MASTER_PORT));
        let mut masters = Vec::new();
        for (index, netns) in namespaces.iter().enumerate() {
            let work_dir = options.dir.join(format!("master-{index}"));
            std::fs::create_dir_all(&work_dir)?;
            net::run_command(&format!(
                "mount -t tmpfs -o size={DISK_MB}m tmpfs {}",
                work_dir.display()
            ))?;
            let address = (netns.address(), MASTER_PORT).into();
            let mut flags = vec![format!("--raft_port={RAFT_PORT}")];
            if options.masters > 1 {
                flags.push(format!("--peers={peers}"));
                flags.push("--insecure_peers".to_owned());
            }
            masters.push(TortureNode {
                netns: *netns,
                name: format!("m{index}"),
                command: netns.command(&daemon_command(
                    "tepui-master",
                    &work_dir,
                    address,
                    &flags,
                )?),
                log: options.dir.join(format!("master-{index}.log")),
                process: None,
                work_dir,
            });
        }
        let mut agents = Vec::new();
        for index in 0..options.agents {
            let netns = NetworkNamespace::new(31 + u8::try_from(index)?)?;
            let work_dir = options.dir.join(format!("agent-{index}"));
            let address = (netns.address(), AGENT_PORT).into();
            let flags: [&str; 3] = [
                &format!("--master={api}"),
                match options.docker_percent {
                    0 => "--containerizers=process",
                    _ => "--containerizers=docker,process",
                },
                "--resources=cpus:8;mem:4096;disk:4096;ports:[31000-32000]",
            ];
            agents.push(TortureNode {
                netns,
                name: format!("a{index}"),
                command: netns.command(&daemon_command("tepui-agent", &work_dir, address, &flags)?),
                log: options.dir.join(format!("agent-{index}.log")),
                process: None,
                work_dir,
            });
        }
        let mut nodes = TortureCluster {
            masters,
            agents,
            dir: options.dir.clone(),
        };
        for node in nodes.masters.iter_mut().chain(&mut nodes.agents) {
            node.start()?;
        }
        Ok(nodes)
    }

    /// Returns the masters' API addresses as `host:port`.
    pub fn master_addresses(&self) -> Vec<String> {
        let all = self.masters.iter();
        all.map(|it| format!("{}:{MASTER_PORT}", it.netns.address()))
            .collect()
    }

    async fn get(&self, master: usize, path: &str) -> Result<Value> {
        let address = SocketAddr::from((self.masters[master].netns.address(), MASTER_PORT));
        let path = path.to_owned();
        // If the master is paused, the blocking thread is abandoned until its own read timeout
        // expires.
        let response = tokio::task::spawn_blocking(move || http::get(address, &path));
        tokio::time::timeout(REQUEST_TIMEOUT, response).await??
    }

    /// Returns the master that reports itself as leader, or `None` unless exactly one does.
    pub async fn current_leader(&self) -> Option<usize> {
        let mut leaders = Vec::new();
        for index in 0..self.masters.len() {
            if let Ok(metrics) = self.get(index, "/metrics/snapshot").await
                && metrics["master/elected"].as_f64() == Some(1.0)
            {
                leaders.push(index);
            }
        }
        match leaders.as_slice() {
            [leader] => Some(*leader),
            _ => None,
        }
    }

    /// Deletes all state of a stopped master.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn wipe(&mut self, master: usize) -> Result<()> {
        // The directory itself is a mount point, so only its contents are removed.
        for entry in std::fs::read_dir(&self.masters[master].work_dir)? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(path)?
            } else {
                std::fs::remove_file(path)?
            }
        }
        Ok(())
    }

    /// Waits until the member at a master's address is a voter with an ID other than `old_id`, and
    /// returns that ID.
    ///
    /// # Errors
    /// On timeout.
    pub async fn wait_for_voter_other_than(
        &self,
        master: usize,
        old_id: Option<u64>,
        timeout: Duration,
    ) -> Result<u64> {
        let raft_address = format!("{}:{RAFT_PORT}", self.masters[master].netns.address());
        let started = Instant::now();
        loop {
            if let Some(leader) = self.current_leader().await
                && let Ok(list) = self.get(leader, "/tepui/v1/masters").await
            {
                let mut members = list["masters"].as_array().into_iter().flatten();
                let voter = members.find_map(|it| {
                    let is_voter = it["raft_address"] == *raft_address && it["votes"] == true;
                    is_voter.then_some(it["id"].as_u64()).flatten()
                });
                if let Some(id) = voter.filter(|it| Some(*it) != old_id) {
                    return Ok(id);
                }
            }
            if started.elapsed() > timeout {
                bail!("no new member at {raft_address} became a voter");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for a leader and returns its index.
    ///
    /// # Errors
    /// On timeout.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<usize> {
        let started = Instant::now();
        loop {
            if let Some(leader) = self.current_leader().await {
                return Ok(leader);
            }
            if started.elapsed() > timeout {
                bail!("no leader after {} s", timeout.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all agents are active on the leader.
    ///
    /// # Errors
    /// On timeout.
    pub async fn wait_for_agents(&self, timeout: Duration) -> Result<()> {
        let agent_count = self.agents.len() as f64;
        let description = format!("{agent_count} active agents");
        self.wait_for_metrics(timeout, &description, |it| {
            it["master/slaves_active"].as_f64() == Some(agent_count)
        })
        .await
    }

    async fn wait_for_metrics(
        &self,
        timeout: Duration,
        description: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        let started = Instant::now();
        let mut last = Value::Null;
        loop {
            if let Some(leader) = self.current_leader().await
                && let Ok(metrics) = self.get(leader, "/metrics/snapshot").await
            {
                if condition(&metrics) {
                    return Ok(());
                }
                last = metrics;
            }
            if started.elapsed() > timeout {
                let tasks: Vec<String> = ["slaves_active", "tasks_running", "tasks_staging"]
                    .iter()
                    .map(|it| format!("{it} {}", last[format!("master/{it}")]))
                    .collect();
                bail!(
                    "timed out after {} s waiting for {description} ({})",
                    timeout.as_secs(),
                    tasks.join(", ")
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until no resources are in use and no task process is left.
    ///
    /// # Errors
    /// On timeout.
    pub async fn wait_until_idle(&self, timeout: Duration) -> Result<()> {
        self.wait_for_metrics(timeout, "all resources to be released", |it| {
            it["master/cpus_used"].as_f64() == Some(0.0)
                && it["master/tasks_running"].as_f64() == Some(0.0)
                && it["master/tasks_staging"].as_f64() == Some(0.0)
        })
        .await?;
        let marker = self.dir.join("lives");
        let started = Instant::now();
        loop {
            let leftover = processes_with_argument(&marker)?;
            if leftover.is_empty() {
                return Ok(());
            }
            if started.elapsed() > timeout {
                bail!("task processes are still running: {leftover:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the panics in the nodes' logs. No injected fault justifies a panic.
    pub fn logged_panics(&self) -> Vec<String> {
        let mut panics = Vec::new();
        for node in self.masters.iter().chain(&self.agents) {
            for line in node.log_text().lines() {
                if line.contains("panicked at") {
                    panics.push(format!("{}: {line}", node.name));
                }
            }
        }
        panics
    }
}

impl Drop for TortureCluster {
    fn drop(&mut self) {
        for node in self.agents.iter_mut().chain(&mut self.masters) {
            let _ = node.kill();
        }
        crate::cleanup::remove_leftovers(&self.dir);
    }
}

/// Returns the PIDs of other processes whose command line contains the path.
fn processes_with_argument(path: &Path) -> Result<Vec<i32>> {
    let needle = path.display().to_string();
    let mut pids = Vec::new();
    for process in procfs::process::all_processes()?.flatten() {
        if process.pid() as u32 == std::process::id() {
            continue;
        }
        let args = process.cmdline().unwrap_or_default();
        if args.iter().any(|it| it.contains(&needle)) {
            pids.push(process.pid());
        }
    }
    Ok(pids)
}
