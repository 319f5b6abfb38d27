//! The client of HAProxy's runtime socket and master socket, which report errors only as text.

use crate::{config::RUNTIME_SOCKET, rates::Counters, work_dir::WorkDir};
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
        let replies = self
            .ask(&servers.iter().map(query).collect::<Vec<_>>())
            .await?;
        let idle = |row: &str| {
            // The columns pxname, qcur, scur and sid.
            let fields: Vec<_> = row.split(',').take(29).collect();
            let id = fields.get(28)?.parse().ok()?;
            (fields[2] == "0" && fields[4] == "0").then(|| (fields[0].into(), id))
        };
        Ok(replies.lines().filter_map(idle).collect())
    }

    /// Returns how many requests, or in TCP mode connections, the current worker has sent to each
    /// of the backends.
    pub async fn request_counters(
        &self,
        backends: impl Iterator<Item = &Arc<str>>,
    ) -> Result<Counters> {
        let queries = Vec::from_iter(backends.map(|it| format!("show stat {it} 2 -1")));
        let counter = |row: &str| {
            // The columns pxname and stot.
            let mut fields = row.split(',');
            Some((fields.next()?.into(), fields.nth(6)?.parse().ok()?))
        };
        let replies = self.ask(&queries).await?;
        Ok(replies.lines().filter_map(counter).collect())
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
