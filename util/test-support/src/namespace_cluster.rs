//! A master, and agents that each have a network namespace as their host. It runs inside
//! [`run_isolated`](crate::namespaces::run_isolated).

use crate::{
    binaries::binary_path,
    http::DEFAULT_TIMEOUT,
    namespaces::{HUB, NetworkNamespace, create_bridge, run_command},
    process::Process,
    server::{ServerProcess, daemon_command},
    wait::wait_for,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::{net::SocketAddr, path::PathBuf, process::Command};
use tempfile::TempDir;

/// The master's address.
pub const MASTER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(HUB), 5050);

/// The cluster. Its tasks are killed on drop.
#[derive(Debug)]
pub struct NamespaceCluster {
    /// The master.
    pub master: ServerProcess,
    /// The hosts. The agent of each has its index as the attribute `host`.
    pub hosts: Vec<NetworkNamespace>,
    /// Their agents.
    pub agents: Vec<Process>,
    /// Holds the work directories and logs.
    pub dir: TempDir,
}

fn start_master(dir: &TempDir) -> Result<ServerProcess> {
    let flags = [format!("--hostname={HUB}")];
    let mut command = daemon_command("tepui-master", &dir.path().join("master"), MASTER, &flags)?;
    ServerProcess::spawn(&mut command, dir.path(), MASTER)?.listening()
}

impl NamespaceCluster {
    /// Starts it with this many hosts, and with an empty `/run`.
    ///
    /// # Errors
    /// If a server does not start.
    pub fn start(hosts: usize) -> Result<NamespaceCluster> {
        run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
        create_bridge()?;
        let dir = tempfile::Builder::new().prefix("tepui-hosts-").tempdir()?;
        let master = start_master(&dir)?;
        let mut cluster = NamespaceCluster {
            master,
            hosts: Vec::new(),
            agents: Vec::new(),
            dir,
        };
        (0..hosts).try_for_each(|_| cluster.add_host())?;
        Ok(cluster)
    }

    /// Adds a host, and waits until its agent has registered.
    ///
    /// # Errors
    /// On timeout.
    pub fn add_host(&mut self) -> Result<()> {
        let index = self.hosts.len();
        self.hosts
            .push(NetworkNamespace::new(u8::try_from(10 + index)?)?);
        self.agents.push(self.spawn_agent(index, &[])?);
        let registered = wait_for("the agent", DEFAULT_TIMEOUT, || {
            self.agent_id(index).map(Some)
        });
        registered
            .map(drop)
            .with_context(|| self.agents[index].log_tail())
    }

    /// Returns the ID of a host's agent.
    ///
    /// # Errors
    /// If it has not registered.
    pub fn agent_id(&self, index: usize) -> Result<String> {
        let agents = self.json(&format!(
            "agent list --where host={}",
            self.hosts[index].address()
        ))?;
        Ok(agents[0]["id"]
            .as_str()
            .context("no such agent")?
            .to_owned())
    }

    /// Returns the work directory of a host's agent.
    pub fn work_dir(&self, index: usize) -> PathBuf {
        self.dir.path().join(format!("agent-{index}"))
    }

    /// Starts a host's agent, without waiting for it.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn_agent(&self, index: usize, flags: &[&str]) -> Result<Process> {
        let (host, dir) = (self.hosts[index], self.work_dir(index));
        let mut command =
            daemon_command("tepui-agent", &dir, (host.address(), 5051).into(), flags)?;
        command.args([
            &format!("--master={MASTER}"),
            &format!("--hostname={}", host.address()),
            &format!("--attributes=host:{index}"),
            "--containerizers=process",
            "--resources=cpus:16;mem:4096",
        ]);
        Process::spawn(&mut host.command(&command), dir.with_extension("log"))
    }

    /// Starts the master again after it was killed.
    ///
    /// # Errors
    /// If it does not start.
    pub fn restart_master(&mut self) -> Result<()> {
        self.master = start_master(&self.dir)?;
        Ok(())
    }

    /// Returns a `tepui` command with these words, without the user's proxies and contexts.
    ///
    /// # Errors
    /// If the program is missing.
    pub fn command(&self, words: &str) -> Result<Command> {
        let mut command = Command::new("env");
        command
            .args(["-i", &format!("PATH={}", std::env::var("PATH")?)])
            .arg(format!("HOME={}", self.dir.path().display()))
            .arg(binary_path("tepui")?)
            .arg(format!("--master={MASTER}"))
            .args(words.split_whitespace());
        Ok(command)
    }

    /// Runs `tepui` with these words and further arguments, and returns its output.
    ///
    /// # Errors
    /// If it fails, with what it printed.
    pub fn tepui(&self, words: &str, more: &[&str]) -> Result<String> {
        let output = self.command(words)?.args(more).output()?;
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        ensure!(
            output.status.success(),
            "tepui {words} {more:?}: {stdout}{stderr}"
        );
        Ok(stdout.trim().to_owned())
    }

    /// Runs `tepui --json`.
    ///
    /// # Errors
    /// If it fails.
    pub fn json(&self, words: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.tepui(&format!("--json {words}"), &[])?,
        )?)
    }
}

impl Drop for NamespaceCluster {
    fn drop(&mut self) {
        for (index, mut agent) in std::mem::take(&mut self.agents).into_iter().enumerate() {
            let _ = agent.kill();
            let cleanup = self.spawn_agent(index, &["--recover=cleanup"]);
            let _ = cleanup.and_then(|mut it| it.wait_for_exit(DEFAULT_TIMEOUT));
        }
    }
}
