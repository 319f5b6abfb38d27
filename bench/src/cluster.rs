//! Starts local masters, agents and schedulers with the flags that benchmarks need.

use anyhow::Result;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};
use tepui_cli_connection::Context;
use tepui_scheduler_api::Credentials;
use tepui_test_support::server::{daemon_command, scheduler_command};

pub(crate) use tepui_test_support::{
    binaries::binary_path, ports::free_address, server::ServerProcess,
};

/// The masters of one cluster, listening on loopback.
#[derive(Debug)]
pub(crate) struct LocalMasters {
    /// In the same order as `addresses`; `None` while a master is down.
    processes: Vec<Option<ServerProcess>>,
    addresses: Vec<SocketAddr>,
    raft_addresses: Vec<SocketAddr>,
    dir: PathBuf,
    flags: Vec<String>,
}

impl LocalMasters {
    /// Starts `count` masters with their files under `dir` and waits until they listen.
    pub(crate) async fn start(dir: &Path, count: usize) -> Result<LocalMasters> {
        LocalMasters::start_with(dir, count, Vec::new()).await
    }

    /// Like [`Self::start`], with further flags.
    pub(crate) async fn start_with(
        dir: &Path,
        count: usize,
        flags: Vec<String>,
    ) -> Result<LocalMasters> {
        let mut masters = LocalMasters {
            flags,
            processes: Vec::new(),
            addresses: Vec::new(),
            raft_addresses: Vec::new(),
            dir: dir.to_owned(),
        };
        for _ in 0..count {
            masters.addresses.push(free_address()?);
            masters.raft_addresses.push(free_address()?);
            masters.processes.push(None);
        }
        for index in 0..count {
            masters.restart(index).await?;
        }
        Ok(masters)
    }

    /// Starts the master at `index`, which must be down.
    pub(crate) async fn restart(&mut self, index: usize) -> Result<()> {
        let work_dir = self.dir.join(format!("master-{index}"));
        // Workloads may store a lot of data in the state service.
        let mut flags = vec!["--state_quota=8GB".to_owned()];
        flags.extend(self.flags.iter().cloned());
        if self.raft_addresses.len() > 1 {
            let peers: Vec<String> = self
                .raft_addresses
                .iter()
                .map(SocketAddr::to_string)
                .collect();
            flags.push(format!("--peers={}", peers.join(",")));
        }
        let (address, raft) = (self.addresses[index], self.raft_addresses[index]);
        let process = start_master_at(address, &self.dir, &work_dir, raft, &flags).await?;
        self.processes[index] = Some(process);
        Ok(())
    }

    /// Kills the master at `index` with SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) {
        self.processes[index] = None;
    }

    /// Returns the HTTP addresses of the masters.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the PID of the master at `index`, if it is running.
    pub(crate) fn id(&self, index: usize) -> Option<u32> {
        self.processes[index].as_ref().map(|process| process.id())
    }

    /// Returns the PIDs of all running masters.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().flatten().map(|process| process.id())
    }
}

/// Starts a master with its own work directory and flags, and waits until it listens.
pub(crate) async fn start_master(
    dir: &Path,
    work_dir: &Path,
    raft: SocketAddr,
    flags: &[String],
) -> Result<ServerProcess> {
    start_master_at(free_address()?, dir, work_dir, raft, flags).await
}

async fn start_master_at(
    address: SocketAddr,
    dir: &Path,
    work_dir: &Path,
    raft: SocketAddr,
    flags: &[String],
) -> Result<ServerProcess> {
    let mut command = daemon_command("tepui-master", work_dir, address, flags)?;
    command.arg(format!("--raft_port={}", raft.port()));
    start(&mut command, dir, address).await
}

/// Starts an agent with its files under `dir` and waits until it listens.
pub(crate) async fn start_agent(
    dir: &Path,
    master: impl std::fmt::Display,
    flags: &[&str],
) -> Result<ServerProcess> {
    let address = free_address()?;
    let mut command = daemon_command("tepui-agent", &dir.join("agent"), address, flags)?;
    let mut agent = start(command.arg(format!("--master={master}")), dir, address).await?;
    agent.graceful_shutdown = true;
    Ok(agent)
}

/// Starts the Chronos scheduler with its log under `dir` and waits until it listens.
pub(crate) async fn start_chronos(dir: &Path, masters: &Context) -> Result<ServerProcess> {
    start_scheduler("tepui-chronos", dir, masters, &[]).await
}

/// Starts the Marathon scheduler with its log under `dir` and waits until it listens.
pub(crate) async fn start_marathon(
    dir: &Path,
    masters: &Context,
    flags: &[&str],
) -> Result<ServerProcess> {
    start_scheduler("tepui-marathon", dir, masters, flags).await
}

async fn start_scheduler(
    name: &str,
    dir: &Path,
    masters: &Context,
    extra_flags: &[&str],
) -> Result<ServerProcess> {
    let address = free_address()?;
    let mut flags = vec![
        // Same quota as on the masters.
        "--state_quota=8GB".to_owned(),
        "--http_address=127.0.0.1".to_owned(),
    ];
    flags.extend(extra_flags.iter().map(|it| (*it).to_owned()));
    if let Some(tls) = &masters.tls {
        // Pass only the CA: a certificate would also enable TLS on the scheduler's own port.
        flags.push(format!("--tls_ca_file={}", tls.authorities().display()));
    }
    if let Some(credentials) = &masters.credentials {
        let secret_file = write_secret(dir, credentials)?;
        flags.push(format!(
            "--mesos_authentication_principal={}",
            credentials.principal
        ));
        flags.push(format!(
            "--mesos_authentication_secret_file={}",
            secret_file.display()
        ));
    }
    let mut command = scheduler_command(name, &masters.master, address.port(), &flags)?;
    start(&mut command, dir, address).await
}

/// Writes a secret into a directory that is private to this run, and returns the file.
pub(crate) fn write_secret(dir: &Path, credentials: &Credentials) -> Result<PathBuf> {
    let file = dir.join("secret");
    std::fs::write(&file, &credentials.secret)?;
    Ok(file)
}

/// Starts a program that gets SIGTERM first when it is dropped, and waits until it listens.
pub(crate) async fn start_program(
    program: &Path,
    dir: &Path,
    address: SocketAddr,
    flags: &[String],
) -> Result<ServerProcess> {
    let mut process = start(Command::new(program).args(flags), dir, address).await?;
    process.graceful_shutdown = true;
    Ok(process)
}

/// Starts a server with its log under `dir` and waits until it listens.
pub(crate) async fn start(
    command: &mut Command,
    dir: &Path,
    address: SocketAddr,
) -> Result<ServerProcess> {
    let server = ServerProcess::spawn(command, dir, address)?;
    tokio::task::spawn_blocking(|| server.listening()).await?
}
