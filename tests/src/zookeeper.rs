//! Runs Debian's ZooKeeper server on loopback, and legacy clients that discover masters through it.

use crate::cluster::{free_port, pymesos_python, wait_for};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, Shutdown, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tepui_test_support::process::Process;

/// A ZooKeeper server with its own data directory.
#[derive(Debug)]
pub struct ZooKeeperServer {
    process: Option<Process>,
    /// The client port.
    pub port: u16,
    temp_dir: TempDir,
}

fn install_script() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/zookeeper.sh")
}

/// Returns a Python interpreter with kazoo, installing kazoo and the server if needed.
///
/// # Errors
/// If the installation fails.
pub fn kazoo_python() -> Result<String> {
    let output = Command::new(install_script())
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(
        output.status.success(),
        "scripts/zookeeper.sh failed to install Debian's ZooKeeper and kazoo: see above"
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

impl ZooKeeperServer {
    /// Allocates a port and directory for a server without starting it.
    ///
    /// # Errors
    /// If ZooKeeper cannot be installed.
    pub fn configure() -> Result<ZooKeeperServer> {
        kazoo_python()?;
        Ok(ZooKeeperServer {
            process: None,
            port: free_port()?,
            temp_dir: tempfile::Builder::new().prefix("tepui-zk-").tempdir()?,
        })
    }

    /// Starts a new server and waits until it responds.
    ///
    /// # Errors
    /// If it does not respond in time.
    pub fn start() -> Result<ZooKeeperServer> {
        let mut zookeeper = ZooKeeperServer::configure()?;
        zookeeper.start_process()?;
        Ok(zookeeper)
    }

    /// Starts the server on its existing data directory and waits until it responds.
    ///
    /// # Errors
    /// If it does not respond in time.
    pub fn start_process(&mut self) -> Result<()> {
        let dir = self.temp_dir.path();
        let data = dir.join("data");
        std::fs::create_dir_all(&data)?;
        let config = dir.join("zoo.cfg");
        let settings = format!(
            "tickTime=1000\ndataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\n\
             admin.enableServer=false\n4lw.commands.whitelist=ruok\nmaxClientCnxns=0\n",
            data.display(),
            self.port
        );
        std::fs::write(&config, settings)?;
        let mut command = Command::new("java");
        command
            .args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-cp"])
            .arg("/usr/share/java/zookeeper.jar")
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(&config);
        self.process = Some(Process::spawn(&mut command, dir.join("log"))?);
        let port = self.port;
        wait_for("ZooKeeper", Duration::from_secs(60), || {
            let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
            // A server that is still starting accepts the request but never responds.
            socket.set_read_timeout(Some(Duration::from_millis(500)))?;
            socket.write_all(b"ruok")?;
            socket.shutdown(Shutdown::Write)?;
            let mut response = String::new();
            socket.read_to_string(&mut response)?;
            Ok((response == "imok").then_some(()))
        })
        .with_context(|| std::fs::read_to_string(dir.join("log")).unwrap_or_default())
    }

    /// Kills the server with `SIGKILL`.
    ///
    /// # Errors
    /// If waiting for the process fails.
    pub fn kill(&mut self) -> Result<()> {
        self.process
            .take()
            .map_or(Ok(()), |mut process| process.kill())
    }

    /// Deletes the data directory, which invalidates all sessions.
    ///
    /// # Errors
    /// If the server is running or the directory cannot be deleted.
    pub fn wipe(&self) -> Result<()> {
        ensure!(
            self.process.is_none(),
            "ZooKeeper must be stopped before it is wiped"
        );
        Ok(std::fs::remove_dir_all(self.temp_dir.path().join("data"))?)
    }

    /// Returns the `zk://` URL for a path such as `/mesos`. `user` is `user:password@` or empty.
    pub fn url(&self, user: &str, path: &str) -> String {
        format!("zk://{user}127.0.0.1:{}{path}", self.port)
    }

    /// Runs a command of the legacy client and returns its last output line as JSON.
    ///
    /// # Errors
    /// If the command fails.
    pub fn run_legacy_client(&self, command: &str, path: &str) -> Result<Value> {
        let output = self.client_command(command, path)?.output()?;
        ensure!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout)?;
        let last = text.lines().last().context("the client printed nothing")?;
        Ok(serde_json::from_str(last)?)
    }

    fn client_command(&self, command: &str, path: &str) -> Result<Command> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/old_zookeeper_client.py");
        let mut client = Command::new(kazoo_python()?);
        client
            .arg(script)
            .args([command, &format!("127.0.0.1:{}", self.port), path])
            .stdin(Stdio::null());
        Ok(client)
    }

    /// Spawns a legacy client that watches for leader changes.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn_watcher(&self, path: &str) -> Result<LegacyZkClient> {
        self.spawn(self.client_command("watch", path)?)
    }

    /// Spawns a client that registers in ZooKeeper as a Mesos master would.
    ///
    /// # Errors
    /// If the process cannot be spawned or does not register in time.
    pub fn spawn_fake_mesos_master(&self, path: &str) -> Result<LegacyZkClient> {
        let master = self.spawn(self.client_command("mesos", path)?)?;
        wait_for("the fake Mesos master", Duration::from_secs(30), || {
            Ok(master.observations().first().map(|_| ()))
        })?;
        Ok(master)
    }

    /// Spawns a pymesos framework that discovers its masters through this server.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn_framework(&self, path: &str) -> Result<LegacyZkClient> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/zookeeper_framework.py");
        let mut framework = Command::new(pymesos_python()?);
        framework.arg(script).arg(self.url("", path));
        self.spawn(framework)
    }

    fn spawn(&self, mut client: Command) -> Result<LegacyZkClient> {
        let log = self
            .temp_dir
            .path()
            .join(format!("client-{}", free_port()?));
        Process::spawn(&mut client, log).map(LegacyZkClient)
    }
}

/// A running ZooKeeper client that logs its observations as JSON lines.
#[derive(Debug)]
pub struct LegacyZkClient(Process);

impl LegacyZkClient {
    /// Returns the client's observations, oldest first.
    pub fn observations(&self) -> Vec<Value> {
        let text = self.0.output();
        text.lines()
            .filter_map(|it| serde_json::from_str(it).ok())
            .collect()
    }

    /// Returns the client's raw output.
    pub fn output(&self) -> String {
        self.0.output()
    }

    /// Waits until the client sees the master on this port as the leader. Returns the znode's name,
    /// its content and the elapsed time.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_leader(
        &self,
        port: u16,
        timeout: Duration,
    ) -> Result<(String, Value, Duration)> {
        let started = Instant::now();
        let description = format!("the legacy client to find the master on {port}");
        let result = wait_for(&description, timeout, || {
            let observations = self.observations();
            let last = observations
                .last()
                .context("the client has observed nothing yet")?;
            let result = last["info"]["port"] == port;
            let name = last["nodes"][0].as_str().unwrap_or_default();
            Ok(result.then(|| (name.to_owned(), last["info"].clone())))
        });
        let (name, info) = result.with_context(|| format!("{:?}", self.observations().last()))?;
        Ok((name, info, started.elapsed()))
    }

    /// Waits until the client lists exactly the masters on these ports, with the first as leader.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_masters(&self, ports: &[u16], timeout: Duration) -> Result<()> {
        let result = wait_for("the legacy client to list all masters", timeout, || {
            let observations = self.observations();
            let last = observations
                .last()
                .context("the client has observed nothing yet")?;
            let masters = last["masters"]
                .as_array()
                .context("the observation has no master list")?;
            let mut actual: Vec<u64> = masters.iter().filter_map(Value::as_u64).collect();
            let is_leader_first = actual.first() == ports.first().map(|it| u64::from(*it)).as_ref();
            let mut expected: Vec<u64> = ports.iter().map(|it| (*it).into()).collect();
            actual.sort_unstable();
            expected.sort_unstable();
            Ok((is_leader_first && actual == expected).then_some(()))
        });
        result.with_context(|| format!("expected {ports:?}, got {:?}", self.observations().last()))
    }

    /// Waits until the client finds no master, and returns the elapsed time.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_no_leader(&self, timeout: Duration) -> Result<Duration> {
        let started = Instant::now();
        wait_for("the legacy client to find no master", timeout, || {
            let observations = self.observations();
            let last = observations
                .last()
                .context("the client has observed nothing yet")?;
            Ok((last["nodes"].as_array().is_some_and(Vec::is_empty)).then_some(()))
        })?;
        Ok(started.elapsed())
    }
}
