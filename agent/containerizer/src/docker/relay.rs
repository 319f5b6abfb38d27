//! Starts and tracks the output relay: a shim that copies a Docker container's output into its
//! sandbox (see the shim's `relay.rs`).
//!
//! The relay starts after the container is created and before it is started. It survives agent
//! restarts.

use super::create_request::AttachedStreams;
use crate::{
    config::LogLimits,
    process::{self, SpecWriter, protocol::ProcessIdentity},
    runtime::{ContainerDir, write_atomic},
    spec::ContainerSpec,
};
use rustix::process::Signal;
use std::{path::Path, process::Stdio, time::Duration};
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
};

/// How long the relay may take to connect to the engine.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A relay process started by this or a previous run of the agent.
pub(super) struct OutputRelay {
    container_dir: ContainerDir,
    /// Set if the relay is a child of this process. Tokio reaps it even if this is dropped before
    /// it exits.
    child: Option<Child>,
}

impl OutputRelay {
    /// Starts a relay attached to a container that has not been started yet. With `terminal`, the
    /// container has a single output stream.
    pub async fn start(
        shim: &Path,
        socket: &Path,
        spec: &ContainerSpec,
        container_dir: &ContainerDir,
        log_limits: LogLimits,
        terminal: bool,
    ) -> Result<OutputRelay, String> {
        let streams = AttachedStreams::from_container(spec.container.as_ref());
        let query = [("stdout", streams.stdout), ("stderr", streams.stderr)];
        let query = query.map(|(name, enabled)| format!("&{name}={}", u8::from(enabled)));
        let mut writer = SpecWriter::new();
        writer.put("program", socket).put("arg", spec.docker_name());
        writer.put("arg", query.concat());
        if terminal {
            writer.put("arg", "tty");
        }
        writer.put("log_dir", &spec.sandbox);
        writer.put("log_bytes", log_limits.bytes.to_string());
        writer.put("log_rotated", log_limits.rotated.to_string());
        let content = writer.finish()?;
        write_atomic(&container_dir.file("relay"), &content).map_err(|it| it.to_string())?;
        let mut child = Command::new(shim)
            .arg("relay")
            .arg(container_dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .env_clear()
            .current_dir("/")
            .spawn()
            .map_err(|error| format!("failed to start {}: {error}", shim.display()))?;
        let status_line = async {
            let mut output = child.stdout.take().ok_or(std::io::ErrorKind::BrokenPipe)?;
            let mut line = String::new();
            // The shim closes its output after one line.
            output.read_to_string(&mut line).await?;
            Ok::<_, std::io::Error>(line)
        };
        let status_line = tokio::time::timeout(START_TIMEOUT, status_line).await;
        match status_line {
            Ok(Ok(line)) if line.starts_with("started") => Ok(OutputRelay {
                container_dir: container_dir.clone(),
                child: Some(child),
            }),
            other => {
                let _ = child.kill().await;
                Err(match other {
                    Ok(Ok(line)) => line.trim_end().to_owned(),
                    Ok(Err(error)) => error.to_string(),
                    Err(_) => "timed out waiting for the relay to start".to_owned(),
                })
            }
        }
    }

    /// Returns the relay that a previous run of the agent started, whether or not it still runs, or
    /// `None` if the container never had one.
    pub fn recover(container_dir: &ContainerDir) -> Option<OutputRelay> {
        container_dir
            .file("relay.state")
            .exists()
            .then(|| OutputRelay {
                container_dir: container_dir.clone(),
                child: None,
            })
    }

    /// Waits for the relay to exit. Returns when the engine closed the stream, in milliseconds
    /// since the epoch.
    pub async fn wait_for_exit(&mut self) -> Option<u64> {
        let read = |name| std::fs::read_to_string(self.container_dir.file(name)).ok();
        process::wait_for_exit(read("relay.state").as_deref().unwrap_or_default()).await;
        if let Some(child) = &mut self.child {
            let _ = child.wait().await;
        }
        read("relay.end")?.trim_end().parse().ok()
    }
}

/// Tells the relay, if any, that the container has exited, so that slow output readers do not delay
/// the exit event.
pub(super) fn request_drain(container_dir: &ContainerDir) {
    let _ = std::fs::write(container_dir.file("drain"), "");
}

/// Kills the relay, if any, of a container that has been removed. The engine never closes the
/// stream of a container that was not started.
pub(crate) fn kill(container_dir: &ContainerDir) {
    let state = std::fs::read_to_string(container_dir.file("relay.state")).unwrap_or_default();
    if let Some(relay) = ProcessIdentity::parse(state.trim_end()) {
        process::signal_process(relay, Signal::KILL);
    }
}
