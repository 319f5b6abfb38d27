//! The client of HAProxy's runtime socket and master socket, which report errors only as text.

use crate::{
    config::RUNTIME_SOCKET,
    stats::{self, Row},
    work_dir::WorkDir,
};
use anyhow::{Context as _, Result, bail, ensure};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

pub(crate) const MASTER_SOCKET: &str = "master.sock";
const TIMEOUT: Duration = Duration::from_secs(5);
/// Half of HAProxy's buffer.
const MAX_LINE: usize = 8192;

/// HAProxy's processes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Processes {
    /// The number of reloads, including those that failed.
    pub reloads: u64,
    pub worker: Option<u32>,
    /// The workers that finish their connections after a reload, from oldest to newest.
    pub old_workers: Vec<u32>,
}

#[derive(Clone, Debug)]
pub(crate) struct Runtime(pub Arc<WorkDir>);

impl Runtime {
    async fn send(&self, socket: &str, line: &str) -> Result<String> {
        let exchange = async {
            let mut stream = UnixStream::connect(self.0.socket(socket)).await?;
            stream.write_all(format!("{line}\n").as_bytes()).await?;
            if socket == MASTER_SOCKET {
                // The master keeps the connection open for further commands.
                stream.shutdown().await?;
            }
            let mut reply = Vec::new();
            stream.read_to_end(&mut reply).await?;
            std::io::Result::Ok(String::from_utf8_lossy(&reply).into_owned())
        };
        let reply = tokio::time::timeout(TIMEOUT, exchange).await;
        let reply = reply.context("HAProxy does not respond")?;
        reply.with_context(|| format!("cannot use HAProxy's {socket}"))
    }

    /// Sends commands to the current worker, and returns all replies.
    async fn ask(&self, commands: &[String]) -> Result<String> {
        let (mut line, mut replies) = (String::new(), String::new());
        for (position, command) in commands.iter().enumerate() {
            line += command;
            match commands.get(position + 1) {
                Some(next) if line.len() + next.len() < MAX_LINE => line.push(';'),
                _ => {
                    replies += &self
                        .send(RUNTIME_SOCKET, &std::mem::take(&mut line))
                        .await?
                }
            }
        }
        Ok(replies)
    }

    /// Runs commands that must all succeed.
    pub async fn run(&self, commands: &[String]) -> Result<()> {
        let replies = self.ask(commands).await?;
        let is_success = |it: &str| it.is_empty() || it == "New server registered.";
        match replies.lines().find(|it| !is_success(it)) {
            Some(error) => bail!("HAProxy refused a command: {error}"),
            None => Ok(()),
        }
    }

    /// Sets one of the worker's boolean variables.
    pub async fn set_flag(&self, variable: &str, value: bool) -> Result<()> {
        let set = format!("set var {variable} bool({})", u8::from(value));
        self.run(&["experimental-mode on".to_owned(), set]).await
    }

    /// Deletes a server. Returns false if it still has connections.
    pub async fn delete_server(&self, path: &str) -> Result<bool> {
        let reply = self.ask(&[format!("del server {path}")]).await?;
        Ok(reply.contains("Server deleted") || reply.contains("No such"))
    }

    /// Replaces the entries of a map atomically.
    pub async fn replace_map(&self, name: &str, lines: &[String]) -> Result<()> {
        let reply = self.ask(&[format!("prepare map {name}")]).await?;
        if reply.starts_with("Unknown map") {
            // The frontend that would use it is turned off.
            return Ok(());
        }
        let version = reply.trim().strip_prefix("New version created: ");
        let version = version.with_context(|| format!("HAProxy refused a map: {reply}"))?;
        let add = |it| format!("add map @{version} {name} {it}");
        self.run(&lines.iter().map(add).collect::<Vec<_>>()).await?;
        self.run(&[format!("commit map @{version} {name}")]).await
    }

    /// Returns those of the servers, given by backend name and ID, that have no request in flight.
    pub async fn idle_servers(
        &self,
        servers: &[(Arc<str>, u32)],
    ) -> Result<BTreeSet<(Arc<str>, u32)>> {
        let query = |(backend, id): &(Arc<str>, u32)| format!("show stat {backend} 4 {id}");
        let queries = Vec::from_iter(servers.iter().map(query));
        let rows = stats::parse(&self.ask(&queries).await?).into_iter();
        let idle = rows.filter(|it| it.queued == 0 && it.in_flight == 0);
        Ok(idle.map(|it| (it.backend, it.server_id)).collect())
    }

    /// Returns the current worker's counters of all backends.
    pub async fn backend_stats(&self) -> Result<Vec<Row>> {
        let reply = self.send(RUNTIME_SOCKET, "show stat -1 2 -1").await?;
        Ok(stats::parse(&reply))
    }

    /// Returns the current worker's counters of the servers of these backends.
    pub async fn server_stats(&self, backends: &[Row]) -> Result<Vec<Row>> {
        let query = |it: &Row| format!("show stat {} 4 -1", it.backend);
        let queries = Vec::from_iter(backends.iter().map(query));
        Ok(stats::parse(&self.ask(&queries).await?))
    }

    /// Connects to the current worker, which then outlives a reload until the connection ends.
    pub async fn hold_worker(&self) -> Result<HeldWorker> {
        let connect = async {
            let mut stream = UnixStream::connect(self.0.socket(RUNTIME_SOCKET)).await?;
            // The prompt shows that this worker has accepted the connection.
            stream.write_all(b"set timeout cli 60;prompt\n").await?;
            let mut reply = Vec::new();
            while !reply.ends_with(b"> ") {
                ensure!(stream.read_buf(&mut reply).await? > 0, "HAProxy hung up");
            }
            Ok(HeldWorker(stream))
        };
        let held = tokio::time::timeout(TIMEOUT, connect).await;
        held.context("HAProxy does not respond")?
    }

    /// Returns the names, without a suffix, of the servers on which an old worker has requests.
    pub async fn busy_servers(&self, worker: u32) -> Result<BTreeSet<String>> {
        let reply = self
            .send(MASTER_SOCKET, &format!("@!{worker} show sess"))
            .await?;
        let names = reply
            .split(' ')
            .filter_map(|it| it.strip_prefix("srv=")?.split('.').next());
        Ok(names.map(str::to_owned).collect())
    }

    pub async fn processes(&self) -> Result<Processes> {
        let reply = self.send(MASTER_SOCKET, "show proc").await?;
        ensure!(reply.contains("# workers"), "HAProxy is starting");
        let (mut processes, mut is_old, mut old) = (Processes::default(), false, Vec::new());
        for line in reply.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["#", "old", "workers"] => is_old = true,
                [_, "master", reloads, ..] => processes.reloads = reloads.parse()?,
                [pid, "worker", reloads, ..] if is_old => {
                    old.push((Reverse(reloads.parse::<u64>()?), pid.parse()?));
                }
                [pid, "worker", ..] => processes.worker = Some(pid.parse()?),
                _ => {}
            }
        }
        old.sort_unstable();
        processes.old_workers = old.into_iter().map(|it| it.1).collect();
        Ok(processes)
    }

    /// Asks the master to load the configuration again.
    pub async fn request_reload(&self) {
        // The master drops the connection when it restarts. The caller checks the outcome.
        _ = self.send(MASTER_SOCKET, "reload").await;
    }
}

/// A connection to one worker.
pub(crate) struct HeldWorker(UnixStream);

impl HeldWorker {
    /// Returns the counters of all servers, and lets the worker go.
    pub async fn server_stats(mut self) -> Result<Vec<Row>> {
        let mut reply = Vec::new();
        let exchange = async {
            // Without the prompt, the worker closes the connection after the reply.
            self.0.write_all(b"prompt;show stat -1 4 -1\n").await?;
            self.0.read_to_end(&mut reply).await
        };
        let result = tokio::time::timeout(TIMEOUT, exchange).await;
        result.context("HAProxy does not respond")??;
        Ok(stats::parse(&String::from_utf8_lossy(&reply)))
    }
}
