//! Runs HAProxy in master-worker mode.

use crate::{
    config::CONFIG_FILE,
    runtime::{MASTER_SOCKET, Processes, Runtime},
    stats::Row,
    work_dir::WorkDir,
};
use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, ChildStderr, Command},
    time::{Instant, sleep, timeout},
};

const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long requests in flight may take when the balancer stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a replaced worker without connections may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// A shell in HAProxy's process group, which kills the group when its standard input closes. That
/// happens however this process ends.
const GUARD: &str = "read -r _; kill -s KILL 0";

/// Returns the path of the `haproxy` in `PATH` or in the system's `sbin` directories.
pub fn find_haproxy() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let others = ["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from);
    let directories = std::env::split_paths(&path).chain(others);
    directories
        .map(|it| it.join("haproxy"))
        .find(|it| it.is_file())
}

/// The HAProxy program and the directory in which it runs.
#[derive(Clone, Debug)]
pub(crate) struct Haproxy {
    program: PathBuf,
    pub dir: Arc<WorkDir>,
}

impl Haproxy {
    pub fn new(program: Option<&Path>, dir: Arc<WorkDir>) -> Result<Haproxy> {
        let program = program.map(Path::to_owned).or_else(find_haproxy);
        let program = program.context("HAProxy is not installed: install it, or give --haproxy")?;
        let program = std::path::absolute(program)?;
        Ok(Haproxy { program, dir })
    }

    /// Runs `haproxy -c`. Returns its complaint, if it has one.
    pub async fn check(&self, config: &str) -> Result<Option<String>> {
        const FILE: &str = "candidate.cfg";
        self.dir.write(FILE, config)?;
        let mut command = Command::new(&self.program);
        command.args(["-c", "-f", FILE]).current_dir(&self.dir.path);
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
        let Ok(output) = timeout(LOAD_TIMEOUT, output).await else {
            return Ok(Some("the check did not finish".to_owned()));
        };
        let output = output.with_context(|| format!("cannot run {}", self.program.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        // An alert can go on in indented lines.
        let errors = errors.replace("\n  ", "");
        let alert = errors.lines().find(|it| it.starts_with("[ALERT]"));
        let alert = alert.unwrap_or(errors.trim());
        // The position in the file means nothing to the author of a label.
        let reason = alert.split_once(FILE).and_then(|it| it.1.split_once(']'));
        let reason = reason.map_or(alert, |it| it.1.trim_start_matches([' ', ':']));
        Ok((!output.status.success()).then(|| reason.chars().take(300).collect()))
    }

    /// Starts HAProxy with the configuration file, and waits until it serves.
    pub async fn start(&self) -> Result<Process> {
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD]).process_group(0);
        guard
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let guard = guard.spawn().context("cannot start /bin/sh")?;
        let group = pid(&guard).context("/bin/sh has ended")?;
        let mut command = Command::new(&self.program);
        command.args(["-W", "-db", "-f", CONFIG_FILE, "-S"]);
        command.arg(format!("unix@{MASTER_SOCKET},mode,600"));
        command.current_dir(&self.dir.path);
        command.process_group(group.as_raw_pid());
        // The service manager's notifications are this process's to send.
        command.env_remove("NOTIFY_SOCKET");
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start HAProxy")?;
        if let Some(stderr) = child.stderr.take() {
            tokio::spawn(forward_log(stderr));
        }
        let mut process = Process {
            guard,
            child,
            runtime: Runtime(self.dir.clone()),
            known: Processes::default(),
        };
        process.known = process.wait_for(|it| it.worker.is_some()).await?;
        Ok(process)
    }
}

/// Returns a child's process ID, unless it has been reaped and could be another's.
fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.try_into().ok()?)
}

async fn forward_log(stderr: ChildStderr) {
    let mut lines = BufReader::new(stderr).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        // A service without ready tasks is no fault of the balancer.
        if line.starts_with("[ALERT]") && !line.contains("has no server available") {
            tracing::warn!("HAProxy: {line}")
        } else {
            tracing::debug!("HAProxy: {line}")
        }
    }
}

/// A running HAProxy, which is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    guard: Child,
    pub runtime: Runtime,
    /// The processes when they were last listed.
    pub known: Processes,
}

impl Process {
    async fn wait_for(&mut self, is_done: impl Fn(&Processes) -> bool) -> Result<Processes> {
        let deadline = Instant::now() + LOAD_TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait()? {
                bail!("HAProxy ended with {status}; the log has its messages");
            }
            if let Some(processes) = self.runtime.processes().await.ok().filter(&is_done) {
                return Ok(processes);
            }
            if Instant::now() > deadline {
                self.kill();
                bail!("HAProxy did not load its configuration in {LOAD_TIMEOUT:?}");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Replaces the worker. The new one inherits the listening sockets. After a failure, the old
    /// one goes on. Stops the oldest workers beyond `max_old_workers`. Returns the PID of the replaced
    /// worker, and the last counters of its servers.
    pub async fn reload(&mut self, max_old_workers: usize) -> Result<(Option<u32>, Vec<Row>)> {
        let before = self.wait_for(|_| true).await?;
        let held = self.runtime.hold_worker().await;
        self.runtime.request_reload().await;
        self.known = self.wait_for(|it| it.reloads > before.reloads).await?;
        let is_new = self.known.worker.is_some() && self.known.worker != before.worker;
        ensure!(is_new, "HAProxy could not reload; the log has its messages");
        let rows = async { held?.server_stats().await }.await;
        let rows =
            rows.inspect_err(|error| tracing::debug!("cannot count the requests: {error:#}"));
        if self.known.old_workers.len() > max_old_workers {
            // If only `held` has kept the replaced worker, it must not displace one with clients.
            let fits = self.wait_for(|it| it.old_workers.len() <= max_old_workers);
            if let Ok(Ok(processes)) = timeout(EXIT_TIMEOUT, fits).await {
                self.known = processes;
            }
        }
        // HAProxy's `mworker-max-reloads` would also stop a worker that is the only old one.
        for worker in self.known.old_workers.iter().rev().skip(max_old_workers) {
            tracing::warn!(
                worker,
                "closing the connections of the oldest HAProxy worker; see --max_old_workers"
            );
            let pid = i32::try_from(*worker).ok().and_then(Pid::from_raw);
            _ = pid.map(|it| kill_process(it, Signal::TERM));
        }
        Ok((before.worker, rows.unwrap_or_default()))
    }

    /// Waits until HAProxy has ended. Cancel safe.
    pub async fn ended(&mut self) -> String {
        self.child
            .wait()
            .await
            .map_or_else(|it| it.to_string(), |it| it.to_string())
    }

    fn kill(&self) {
        _ = pid(&self.guard).map(|it| kill_process_group(it, Signal::KILL));
    }

    /// Stops accepting connections, and gives the requests in flight some time to finish.
    pub async fn stop(mut self) {
        if let Err(error) = self.runtime.set_flag("proc.closing", true).await {
            tracing::warn!("cannot prepare HAProxy to stop: {error:#}");
        }
        _ = pid(&self.child).map(|it| kill_process(it, Signal::USR1));
        if timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
            self.kill();
            _ = self.child.wait().await;
        }
    }
}
