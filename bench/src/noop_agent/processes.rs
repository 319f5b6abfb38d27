//! No-op agents in child processes, so that the open-file limit of one process does not limit their
//! links.
//!
//! A child responds to each line on its standard input with its [`AgentCounts`] as a line of JSON,
//! and exits when that input ends.

use super::{AgentProfile, ConnectionPool, NoopAgent, NoopAgentCounters, TaskLifetime};
use anyhow::{Context, Result};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use std::{
    net::SocketAddr,
    process::Stdio,
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    runtime::Runtime,
};

/// File descriptors that a child keeps for other uses than links.
const RESERVED_FILES: u64 = 100;

/// Nice value of the agents' threads, which gives them a tenth of the default CPU share. Real agents
/// run on other hosts, so these should use only the CPU time that masters and frameworks leave idle.
const NICENESS: i32 = 10;

/// A reading of [`NoopAgentCounters`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AgentCounts {
    pub(crate) attached: u64,
    pub(crate) attached_by_digest: u64,
    pub(crate) attach_bytes: u64,
    pub(crate) running: u64,
    pub(crate) links: u64,
}

/// Processes with no-op agents whose tasks never finish. They are killed on drop.
#[derive(Debug, Default)]
pub(crate) struct AgentProcesses(Vec<AgentProcess>);

#[derive(Debug)]
struct AgentProcess {
    _child: Child,
    requests: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl AgentProcesses {
    /// Starts `agents` agents, in as few processes as the open-file limit allows.
    pub(crate) fn start(
        masters: &[SocketAddr],
        agents: usize,
        agents_per_connection: usize,
    ) -> Result<AgentProcesses> {
        let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        let connections = usize::try_from(limit.saturating_sub(RESERVED_FILES))? / masters.len();
        let per_process = connections.max(1).saturating_mul(agents_per_connection);
        let processes = (0..agents).step_by(per_process).map(|first| {
            let mut child = Command::new(std::env::current_exe()?)
                .arg("noop-agents")
                .arg(format!("--first={first}"))
                .arg(format!("--count={}", per_process.min(agents - first)))
                .arg(format!("--agents-per-connection={agents_per_connection}"))
                .args(masters.iter().map(SocketAddr::to_string))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .context("failed to start a process for no-op agents")?;
            let pipes = child.stdin.take().zip(child.stdout.take());
            let (requests, responses) = pipes.context("the child process has no pipes")?;
            Ok(AgentProcess {
                _child: child,
                requests,
                responses: BufReader::new(responses).lines(),
            })
        });
        Ok(AgentProcesses(processes.collect::<Result<_>>()?))
    }

    /// Returns the sums of all agents' counters.
    pub(crate) async fn counts(&mut self) -> Result<AgentCounts> {
        const EXITED: &str = "a process with no-op agents exited unexpectedly";
        let mut sums = AgentCounts::default();
        for process in &mut self.0 {
            process.requests.write_all(b"\n").await.context(EXITED)?;
            let line = process.responses.next_line().await?.context(EXITED)?;
            let counts: AgentCounts = serde_json::from_str(&line)?;
            sums.attached += counts.attached;
            sums.attached_by_digest += counts.attached_by_digest;
            sums.attach_bytes += counts.attach_bytes;
            sums.running += counts.running;
            sums.links += counts.links;
        }
        Ok(sums)
    }
}

/// Options of the hidden subcommand that [`AgentProcesses`] runs.
#[derive(Debug, clap::Args)]
pub(crate) struct NoopAgentsOptions {
    /// Index of the first agent
    #[arg(long)]
    first: usize,
    /// Number of agents
    #[arg(long)]
    count: usize,
    /// Agents that share one connection to each master
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    agents_per_connection: u8,
    /// Addresses of the masters
    masters: Vec<SocketAddr>,
}

/// Runs the agents of one child process.
pub(crate) fn run_agent_process(options: &NoopAgentsOptions) -> Result<()> {
    tepui_service::observability::system::raise_open_file_limit();
    // One thread for the links to each master, so that a new leader's messages do not queue behind
    // the ends of all links to the old one. A real agent has only one link to close.
    let runtimes = options.masters.iter().map(|_| low_priority_runtime());
    let runtimes = runtimes.collect::<std::io::Result<Vec<_>>>()?;
    let _guard = runtimes.first().map(Runtime::enter);
    let agents = options.first..options.first + options.count;
    let sharing = options.agents_per_connection.into();
    let connections = ConnectionPool::with_sharing(&options.masters, agents.end, sharing)?;
    let (connections, counters) = (Arc::new(connections), Arc::<NoopAgentCounters>::default());
    for index in agents {
        let profile = AgentProfile::with_task_lifetime(TaskLifetime::Unlimited);
        let agent = NoopAgent::new(index, profile, counters.clone());
        for (master, runtime) in runtimes.iter().enumerate() {
            runtime.spawn(agent.clone().maintain_link(connections.clone(), master));
        }
    }
    for request in std::io::stdin().lines() {
        request?;
        let counts = AgentCounts {
            attached: counters.attached.load(Relaxed),
            attached_by_digest: counters.attached_by_digest.load(Relaxed),
            attach_bytes: counters.attach_bytes.load(Relaxed),
            running: counters.running.load(Relaxed),
            links: counters.links.load(Relaxed),
        };
        println!("{}", serde_json::to_string(&counts)?);
    }
    Ok(())
}

fn low_priority_runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .thread_name("noop-agents")
        .on_thread_start(|| {
            // On Linux, `setpriority` applies to the calling thread. Lowering the priority needs no
            // privileges.
            let _ = rustix::process::setpriority_process(None, NICENESS);
        })
        .build()
}
