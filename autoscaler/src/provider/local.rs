//! The local provider: a node is an agent process on this host.
//!
//! A node exists as long as its directory does. The directory is created before the process starts
//! and removed after it has ended, so a crash never leaves a process that is not listed. A process
//! is recognized by the directory in its command line, not by a stored process ID.

use super::{
    AgentLauncher, PortSlots,
    agent::{PortRange, parse_range},
    process,
};
use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use std::{
    fs::{self, File},
    io::ErrorKind,
    net::Ipv4Addr,
    os::unix::fs::MetadataExt as _,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{task::spawn_blocking, time::sleep};

/// The file in a node's directory that holds its range of task ports.
const PORTS_FILE: &str = "ports";
const LOG_FILE: &str = "agent.log";
/// The start of the line that an agent prints when it is ready.
const READY_LINE: &str = "tepui-agent at ";
/// How long an agent may take to start, and to stop its tasks.
const TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct LocalProvider {
    pub(crate) agent: AgentLauncher,
    pub(crate) ports: PortSlots,
}

impl LocalProvider {
    pub(super) async fn create(&self, node: &str, masters: &str) -> Result<()> {
        let dir = self.agent.work_dir.join(node);
        let ports = self.claim_ports(node);
        let ports = ports.with_context(|| format!("cannot prepare {}", dir.display()))?;
        // With an address of its own, each agent counts as a separate host.
        let [high, low] = ports.0.to_be_bytes();
        let ip = Ipv4Addr::new(127, 1, high, low);
        let defaults = vec![
            format!("--master={masters}"),
            format!("--ip={ip}"),
            format!("--hostname={ip}"),
        ];
        let log = File::create(dir.join(LOG_FILE))?;
        let mut command = process::command(&self.agent.program);
        command.args(self.agent.arguments(node, Some(ports), defaults));
        command.stdin(Stdio::null());
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        let program = self.agent.program.display();
        let mut child = child.with_context(|| format!("cannot run {program}"))?;
        // Waiting only serves to report a failed start. The join timeout covers a slow one.
        let started = Instant::now();
        while started.elapsed() < TIMEOUT {
            let status = child.try_wait()?;
            let output = fs::read(dir.join(LOG_FILE))?;
            if let Some(status) = status {
                let detail = process::describe_output(&output);
                bail!("the agent exited ({status}){detail}");
            }
            if String::from_utf8_lossy(&output).contains(READY_LINE) {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Creates the node's directory, and records in it a range of ports that no other node has.
    /// All calls of a leader are polled by one task, so this needs no lock.
    fn claim_ports(&self, node: &str) -> Result<PortRange> {
        let dir = &self.agent.work_dir;
        fs::create_dir_all(dir.join(node))?;
        let read = |it: fs::DirEntry| fs::read_to_string(it.path().join(PORTS_FILE)).ok();
        let taken = fs::read_dir(dir)?.filter_map(|it| parse_range(&read(it.ok()?)?));
        let (begin, end) = self.ports.choose(&taken.collect::<Vec<_>>())?;
        fs::write(dir.join(node).join(PORTS_FILE), format!("{begin}-{end}\n"))?;
        Ok((begin, end))
    }

    pub(crate) async fn delete(&self, node: &str) -> Result<()> {
        let dir = self.agent.work_dir.join(node);
        if !dir.try_exists()? {
            return Ok(());
        }
        let (started, mut is_signaled) = (Instant::now(), false);
        loop {
            let flag = self.agent.work_dir_flag(node);
            let Some(agent) = spawn_blocking(move || find_agent(&flag)).await?? else {
                break;
            };
            // The agent may have exited just now.
            let _ = match started.elapsed() {
                _ if !is_signaled => kill_process(agent, Signal::TERM),
                elapsed if elapsed > 2 * TIMEOUT => bail!("the agent does not exit on SIGKILL"),
                elapsed if elapsed > TIMEOUT => kill_process(agent, Signal::KILL),
                _ => Ok(()),
            };
            is_signaled = true;
            sleep(POLL_INTERVAL).await;
        }
        // Tasks outlive an agent that was killed. This fails if the agent could never start.
        let mut cleanup = process::command(&self.agent.program);
        let defaults = vec!["--master=127.0.0.1".to_owned()];
        cleanup.args(self.agent.arguments(node, None, defaults));
        if let Err(error) = process::run(cleanup.arg("--recover=cleanup"), "", TIMEOUT).await {
            tracing::warn!(node, %error, "cannot clean up after the agent");
        }
        let context = format!("cannot remove {}", dir.display());
        let removed = spawn_blocking(move || fs::remove_dir_all(dir)).await?;
        removed.context(context)
    }

    pub(crate) fn list(&self) -> Result<Vec<String>> {
        let dir = &self.agent.work_dir;
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(|| format!("cannot list {}", dir.display()))?,
        };
        let prefix = format!("{}-", self.agent.template.pool);
        let mut nodes = Vec::new();
        for entry in entries {
            let name = entry?.file_name().into_string().ok();
            nodes.extend(name.filter(|it| it.starts_with(&prefix)));
        }
        Ok(nodes)
    }
}

/// Returns this user's agent process that was started with `work_dir_flag`.
fn find_agent(work_dir_flag: &str) -> Result<Option<Pid>> {
    let expected = format!("\0server\0agent\0--ephemeral\0{work_dir_flag}\0");
    let mut processes = fs::read_dir("/proc").context("/proc")?.flatten();
    Ok(processes.find_map(|entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let is_own = entry.metadata().ok()?.uid() == geteuid().as_raw();
        let words = fs::read(entry.path().join("cmdline")).ok()?;
        (is_own && String::from_utf8_lossy(&words).contains(&expected)).then_some(pid)
    }))
}
