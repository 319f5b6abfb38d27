//! A test cluster of the built binaries, on loopback and in a temporary directory.

use crate::{cleanup, http};
use anyhow::{Context, Result, ensure};
use std::{
    net::{Ipv4Addr, SocketAddr},
    ops::{Deref, DerefMut},
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;
use tepui_test_support::server::{ServerProcess, daemon_command};

pub use tepui_test_support::{
    binaries::{binary, binary_dir, product_dir},
    ports::{free_address, free_port, free_ports},
    wait::wait_for,
};

/// Returns a Python interpreter with the unmodified PyPI releases of pymesos, kazoo and a Chronos
/// client, installing them if needed.
///
/// # Errors
/// If the installation fails.
pub fn pymesos_python() -> Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/pymesos.sh");
    let environment = binary_dir().join("pymesos-environment");
    let output = Command::new(script).arg(&environment).output()?;
    ensure!(
        output.status.success(),
        "failed to install pymesos: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Starts Docker and builds the image `tepui-test:1`, if needed. Call this before entering other
/// namespaces.
///
/// # Errors
/// If either fails, so that no test is skipped silently.
pub fn prepare_docker() -> Result<()> {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    for script in ["docker.sh", "test-image.sh"] {
        let output = Command::new(scripts.join(script)).output()?;
        ensure!(output.status.success(), "scripts/{script}: {output:?}");
    }
    Ok(())
}

/// Returns the `--resources` flag of an agent whose tasks listen on ports that no other test gets.
///
/// # Errors
/// If all ports are taken.
pub fn resources_with_free_ports(scalars: &str) -> Result<String> {
    let ports = free_ports(25)?;
    let (first, last) = (ports.start, ports.end - 1);
    Ok(format!("--resources={scalars};ports:[{first}-{last}]"))
}

/// Installs the Debian packages that a test needs.
///
/// # Errors
/// If the installation fails, so that no test is skipped silently.
pub fn install_packages(packages: &[&str]) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/packages.sh");
    let status = Command::new(script).args(packages).status()?;
    ensure!(status.success(), "failed to install {packages:?}");
    Ok(())
}

/// Installs a Debian package unless its program is in `PATH`.
///
/// # Errors
/// As for [`install_packages`].
pub fn require_program(program: &str, package: &str) -> Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| dir.join(program).is_file()) {
        Ok(())
    } else {
        install_packages(&[package])
    }
}

/// A master or agent process, killed on drop.
#[derive(Debug)]
pub struct DaemonProcess {
    server: ServerProcess,
    /// The value of `--work_dir`.
    pub work_dir: PathBuf,
}

impl Deref for DaemonProcess {
    type Target = ServerProcess;

    fn deref(&self) -> &ServerProcess {
        &self.server
    }
}

impl DerefMut for DaemonProcess {
    fn deref_mut(&mut self) -> &mut ServerProcess {
        &mut self.server
    }
}

/// A single master and any number of agents.
#[derive(Debug)]
pub struct Cluster {
    /// The master process.
    pub master: DaemonProcess,
    /// The agent processes, in start order.
    pub agents: Vec<DaemonProcess>,
    temp_dir: TempDir,
    master_flags: Vec<String>,
}

impl Cluster {
    /// Starts a master with the given flags and waits until it serves requests.
    ///
    /// # Errors
    /// If the master fails to start in time.
    pub fn start(master_flags: &[&str]) -> Result<Cluster> {
        let dir = tempfile::Builder::new().prefix("tepui-test-").tempdir()?;
        let flags: Vec<String> = master_flags.iter().map(|it| (*it).to_owned()).collect();
        let master = start_master(dir.path(), free_port()?, free_port()?, &flags)?;
        let cluster = Cluster {
            master,
            agents: Vec::new(),
            temp_dir: dir,
            master_flags: flags,
        };
        cluster.wait_for_master()?;
        Ok(cluster)
    }

    /// Returns the directory that holds all work directories and logs.
    pub fn dir(&self) -> &Path {
        self.temp_dir.path()
    }

    /// Starts an agent, waits until it has registered, and returns its index.
    ///
    /// # Errors
    /// If the agent does not register in time.
    pub fn add_agent(&mut self, flags: &[&str]) -> Result<usize> {
        let index = self.start_agent(flags)?;
        self.wait_for_agent(self.agents[index].address)?;
        Ok(index)
    }

    /// Starts an agent without waiting for it to register, and returns its index.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn start_agent(&mut self, flags: &[&str]) -> Result<usize> {
        let index = self.agents.len();
        let work_dir = self.temp_dir.path().join(format!("agent-{index}"));
        let agent = start_agent(&work_dir, self.master.address, free_port()?, flags)?;
        self.agents.push(agent);
        Ok(index)
    }

    /// Kills an agent if it is running, and restarts it with the given flags.
    ///
    /// # Errors
    /// If the agent does not reregister in time.
    pub fn restart_agent(&mut self, index: usize, flags: &[&str]) -> Result<()> {
        self.agents[index].kill()?;
        let address = self.agents[index].address;
        // Otherwise the old process could be mistaken for the new one.
        wait_for("the agent to disconnect", http::DEFAULT_TIMEOUT, || {
            Ok((!self.is_agent_active(address)?).then_some(()))
        })?;
        self.respawn_agent(index, flags)?;
        self.wait_for_agent(self.agents[index].address)
    }

    /// Like [`Cluster::restart_agent`], but needs no master and does not wait.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn respawn_agent(&mut self, index: usize, flags: &[&str]) -> Result<()> {
        let old = &mut self.agents[index];
        old.kill()?;
        *old = start_agent(
            &old.work_dir,
            self.master.address,
            old.address.port(),
            flags,
        )?;
        Ok(())
    }

    /// Kills the master if it is running, and restarts it at the same address.
    ///
    /// # Errors
    /// If the master does not serve requests in time.
    pub fn restart_master(&mut self) -> Result<()> {
        self.master.kill()?;
        let port = self.master.address.port();
        self.master = start_master(self.temp_dir.path(), port, free_port()?, &self.master_flags)?;
        self.wait_for_master()
    }

    fn wait_for_master(&self) -> Result<()> {
        let address = self.master.address;
        wait_for("the master", http::DEFAULT_TIMEOUT, || {
            let health = r#"{"type":"GET_HEALTH"}"#;
            let json = [("Content-Type", "application/json")];
            let response = http::send(address, "POST", "/api/v1", &json, health.as_bytes())?;
            // A master refuses unauthenticated clients even before it leads.
            let is_leading = match response.status {
                401 => http::send(address, "GET", "/redirect", &[], &[])?.status == 307,
                status => status == 200,
            };
            Ok(is_leading.then_some(()))
        })
        .with_context(|| self.master.output())
    }

    /// Waits until the master lists an active agent at `address`.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_agent(&self, address: SocketAddr) -> Result<()> {
        wait_for("the agent", http::DEFAULT_TIMEOUT, || {
            Ok(self.is_agent_active(address)?.then_some(()))
        })
    }

    fn is_agent_active(&self, address: SocketAddr) -> Result<bool> {
        let pid = format!("slave(1)@{address}");
        let state = http::get(self.master.address, "/slaves")?;
        let mut agents = state["slaves"].as_array().context("slaves")?.iter();
        Ok(agents.any(|agent| agent["pid"] == pid && agent["active"] == true))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for agent in &mut self.agents {
            let _ = agent.kill();
        }
        cleanup::remove_leftovers(self.temp_dir.path());
    }
}

pub(crate) fn spawn_daemon(
    name: &str,
    dir: &Path,
    work_dir: PathBuf,
    address: SocketAddr,
    flags: &[String],
    environment: &[(String, String)],
) -> Result<DaemonProcess> {
    let mut command = daemon_command(name, &work_dir, address, flags)?;
    command.envs(environment.iter().cloned());
    let server = ServerProcess::spawn(&mut command, dir, address)?;
    Ok(DaemonProcess { server, work_dir })
}

fn start_master(dir: &Path, port: u16, raft_port: u16, flags: &[String]) -> Result<DaemonProcess> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut all_flags = vec![format!("--raft_port={raft_port}")];
    all_flags.extend_from_slice(flags);
    let work_dir = dir.join("master");
    spawn_daemon("tepui-master", dir, work_dir, address, &all_flags, &[])
}

pub(crate) fn start_agent(
    work_dir: &Path,
    master: impl std::fmt::Display,
    port: u16,
    flags: &[&str],
) -> Result<DaemonProcess> {
    start_agent_at(work_dir, master, (Ipv4Addr::LOCALHOST, port).into(), flags)
}

pub(crate) fn start_agent_at(
    work_dir: &Path,
    master: impl std::fmt::Display,
    address: SocketAddr,
    flags: &[&str],
) -> Result<DaemonProcess> {
    let mut all_flags = vec![format!("--master={master}")];
    let mut environment = Vec::new();
    for flag in flags {
        // As in a shell, NAME=VALUE sets a variable.
        match flag.split_once('=').filter(|_| !flag.starts_with('-')) {
            Some((name, value)) => environment.push((name.to_owned(), value.to_owned())),
            None => all_flags.push((*flag).to_owned()),
        }
    }
    let dir = work_dir.parent().context("work directory has no parent")?;
    let work_dir = work_dir.to_owned();
    spawn_daemon(
        "tepui-agent",
        dir,
        work_dir,
        address,
        &all_flags,
        &environment,
    )
}
