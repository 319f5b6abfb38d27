//! A test cluster of the built binaries, on loopback and in a temporary directory.

use crate::{cleanup, http};
use anyhow::{Context, Result, bail, ensure};
use std::{
    fs::File,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU16, Ordering},
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// Returns the directory of the built binaries, derived from the path of this test executable.
///
/// # Panics
/// If the path of the test executable cannot be determined.
pub fn binary_dir() -> PathBuf {
    let mut dir = std::env::current_exe().expect("path of the test executable is unknown");
    dir.pop();
    if dir.ends_with("deps") {
        dir.pop();
    }
    dir
}

/// Returns the path of a built binary.
///
/// # Panics
/// If it has not been built. `make test` builds all binaries before it runs the tests.
pub fn binary(name: &str) -> PathBuf {
    let path = binary_dir().join(name);
    assert!(
        path.exists(),
        "{} is missing: run `cargo build --workspace --bins` first",
        path.display()
    );
    path
}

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
    match std::env::split_paths(&path).any(|dir| dir.join(program).is_file()) {
        true => Ok(()),
        false => install_packages(&[package]),
    }
}

/// Ports below the kernel's ephemeral range, so that another test's outgoing connection cannot take
/// a port between its selection and the `listen` call.
const TEST_PORT_RANGE: std::ops::Range<u16> = 11_000..31_000;

/// Returns a currently free port that this process has not returned before.
///
/// # Errors
/// If no loopback port in the range is free.
pub fn free_port() -> Result<u16> {
    static NEXT_OFFSET: AtomicU16 = AtomicU16::new(0);
    let size = u32::from(TEST_PORT_RANGE.end - TEST_PORT_RANGE.start);
    // Tests run as concurrent processes, so each starts at a different offset.
    let start_offset = std::process::id().wrapping_mul(7919);
    for _ in 0..size {
        let next = u32::from(NEXT_OFFSET.fetch_add(1, Ordering::Relaxed));
        let port = TEST_PORT_RANGE.start + (start_offset.wrapping_add(next) % size) as u16;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return Ok(port);
        }
    }
    bail!("loopback has no free port in {TEST_PORT_RANGE:?}")
}

/// Polls `condition` until it returns a value.
///
/// # Errors
/// If `timeout` expires. The error includes that of the last attempt, if any.
pub fn wait_for<T>(
    description: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let result = condition();
        if let Ok(Some(value)) = result {
            return Ok(value);
        }
        if started.elapsed() > timeout {
            return match result {
                Err(error) => Err(error.context(format!("timed out waiting for {description}"))),
                _ => bail!("timed out waiting for {description}"),
            };
        }
        // Poll interval.
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

/// A master or agent process, killed on drop.
#[derive(Debug)]
pub struct DaemonProcess {
    child: Child,
    /// The listen address.
    pub address: SocketAddr,
    /// The value of `--work_dir`.
    pub work_dir: PathBuf,
    /// The file that captures stdout and stderr.
    pub log: PathBuf,
}

impl DaemonProcess {
    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// If waiting fails.
    pub fn kill(&mut self) -> Result<()> {
        // The process may have exited already.
        let _ = self.child.kill();
        self.child.wait()?;
        Ok(())
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the process does not exist.
    pub fn signal(&self, signal: rustix::process::Signal) -> Result<()> {
        let pid = rustix::process::Pid::from_child(&self.child);
        Ok(rustix::process::kill_process(pid, signal)?)
    }

    /// Returns the exit status, or `None` while the process is running.
    ///
    /// # Errors
    /// If the status cannot be queried.
    pub fn exit_status(&mut self) -> Result<Option<std::process::ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Returns the last 60 lines of the log, for diagnosing a failed test.
    pub fn log_tail(&self) -> String {
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        let tail = lines[lines.len().saturating_sub(60)..].join("\n");
        format!("--- tail of {} ---\n{tail}", self.log.display())
    }

    /// Returns everything logged so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for DaemonProcess {
    fn drop(&mut self) {
        let _ = self.kill();
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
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
        let old = &mut self.agents[index];
        old.kill()?;
        let (work_dir, old_address) = (old.work_dir.clone(), old.address);
        // Otherwise the old process could be mistaken for the new one.
        wait_for("the agent to disconnect", http::DEFAULT_TIMEOUT, || {
            Ok((!self.is_agent_active(old_address)?).then_some(()))
        })?;
        let agent = start_agent(&work_dir, self.master.address, old_address.port(), flags)?;
        let address = agent.address;
        self.agents[index] = agent;
        self.wait_for_agent(address)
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
    std::fs::create_dir_all(dir)?;
    let log = dir.join(format!("{name}-{}.log", address.port()));
    let file = File::options().create(true).append(true).open(&log)?;
    let child = Command::new(binary(name))
        .args(flags)
        .envs(environment.iter().cloned())
        .arg(format!("--work_dir={}", work_dir.display()))
        .arg(format!("--ip={}", address.ip()))
        .arg(format!("--port={}", address.port()))
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .spawn()
        .with_context(|| format!("starting {name}"))?;
    Ok(DaemonProcess {
        child,
        address,
        work_dir,
        log,
    })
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
    all_flags.extend(flags.iter().map(|it| (*it).to_owned()));
    let dir = work_dir.parent().context("work directory has no parent")?;
    let work_dir = work_dir.to_owned();
    spawn_daemon("tepui-agent", dir, work_dir, address, &all_flags, &[])
}
