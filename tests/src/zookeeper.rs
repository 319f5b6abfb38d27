//! Debian's ZooKeeper server on loopback, and an old client that looks for masters in it.

use crate::cluster::{free_port, pymesos_python, wait_for};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    fs::File,
    io::{Read, Write},
    net::{Ipv4Addr, Shutdown, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// A server, with a disk of its own.
#[derive(Debug)]
pub struct ZooKeeperServer {
    child: Option<Child>,
    /// Where it listens.
    pub port: u16,
    temp_dir: TempDir,
}

fn install_script() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/zookeeper.sh")
}

/// The Python that has kazoo. Installs both it and the server when they are not there.
///
/// # Errors
/// When they cannot be had.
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
    /// A server that does not run yet.
    ///
    /// # Errors
    /// When it cannot be installed.
    pub fn configure() -> Result<ZooKeeperServer> {
        kazoo_python()?;
        Ok(ZooKeeperServer {
            child: None,
            port: free_port()?,
            temp_dir: tempfile::Builder::new().prefix("tepui-zk-").tempdir()?,
        })
    }

    /// A server that answers.
    ///
    /// # Errors
    /// When it does not.
    pub fn start() -> Result<ZooKeeperServer> {
        let mut zookeeper = ZooKeeperServer::configure()?;
        zookeeper.start_process()?;
        Ok(zookeeper)
    }

    /// Starts it with what its disk holds, and waits until it answers.
    ///
    /// # Errors
    /// When it does not.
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
        let log = File::options()
            .create(true)
            .append(true)
            .open(dir.join("log"))?;
        let child = Command::new("java")
            .args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-cp"])
            .arg("/usr/share/java/zookeeper.jar")
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("java")?;
        self.child = Some(child);
        let port = self.port;
        wait_for("ZooKeeper", Duration::from_secs(60), || {
            let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
            // One that has only begun takes the question and never answers it.
            socket.set_read_timeout(Some(Duration::from_millis(500)))?;
            socket.write_all(b"ruok")?;
            socket.shutdown(Shutdown::Write)?;
            let mut response = String::new();
            socket.read_to_string(&mut response)?;
            Ok((response == "imok").then_some(()))
        })
        .with_context(|| std::fs::read_to_string(dir.join("log")).unwrap_or_default())
    }

    /// `kill -9`.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            // It may have ended already.
            let _ = child.kill();
            child.wait()?;
        }
        Ok(())
    }

    /// Takes its disk: nobody's session is known any more.
    ///
    /// # Errors
    /// When it runs, or the disk cannot be taken.
    pub fn wipe(&self) -> Result<()> {
        ensure!(
            self.child.is_none(),
            "ZooKeeper must be stopped before it is wiped"
        );
        Ok(std::fs::remove_dir_all(self.temp_dir.path().join("data"))?)
    }

    /// `zk://` with this path, such as `/mesos`; `user` is `user:password@` or nothing.
    pub fn url(&self, user: &str, path: &str) -> String {
        format!("zk://{user}127.0.0.1:{}{path}", self.port)
    }

    /// Runs a command of the old client, and what it says last.
    ///
    /// # Errors
    /// When it fails.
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

    /// An old client that watches who leads.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn spawn_watcher(&self, path: &str) -> Result<LegacyZkClient> {
        self.spawn(self.client_command("watch", path)?)
    }

    /// A master of Mesos, as far as others see it here.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn spawn_fake_mesos_master(&self, path: &str) -> Result<LegacyZkClient> {
        let master = self.spawn(self.client_command("mesos", path)?)?;
        wait_for("the fake Mesos master", Duration::from_secs(30), || {
            Ok(master.observations().first().map(|_| ()))
        })?;
        Ok(master)
    }

    /// A framework with pymesos that finds its masters here.
    ///
    /// # Errors
    /// When it cannot be started.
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
        let file = File::create(&log)?;
        let client = client.stdin(Stdio::null()).stdout(file.try_clone()?);
        let child = client.stderr(file).spawn()?;
        Ok(LegacyZkClient { child, log })
    }
}

impl Drop for ZooKeeperServer {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// A client that runs and writes down what it sees.
#[derive(Debug)]
pub struct LegacyZkClient {
    child: Child,
    log: PathBuf,
}

impl LegacyZkClient {
    /// What it has seen, oldest first.
    pub fn observations(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        text.lines()
            .filter_map(|it| serde_json::from_str(it).ok())
            .collect()
    }

    /// What it wrote, as it is.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until it takes the master that listens on this port for the leader; the node's name,
    /// its content, and how long that took.
    ///
    /// # Errors
    /// When it does not.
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

    /// Waits until it knows these masters alone, by their ports, the leader first.
    ///
    /// # Errors
    /// When it does not.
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

    /// Waits until it finds nobody.
    ///
    /// # Errors
    /// When it does not.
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

impl Drop for LegacyZkClient {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
