//! Commands inside a container: creates, signals and kills execs, and runs those of checks.

use super::{
    DockerBackend, EngineError,
    engine::EngineClient,
    exec_processes::{ExecProcesses, MARKER_VARIABLE},
};
use crate::{blocking_io::run_blocking_with_timeout, event::Exit, spec::ContainerSpec};
use bollard::models::{ExecConfig, ExecInspectResponse};
use futures_util::StreamExt;
use rustix::process::Signal;
use std::time::Duration;
use tepui_model::wire;

/// How long and how often the engine is asked for the process of an exec that it is still starting.
const START_POLL_ATTEMPTS: usize = 500;
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl DockerBackend {
    /// Runs a command inside a container. If it times out, all of its processes are killed.
    pub async fn exec(
        &self,
        spec: &ContainerSpec,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, String> {
        let name = spec.docker_name();
        // No user is set, so the command runs as the container's user, like the task.
        let exec = Exec::create(&self.client, spec, command, ExecConfig::default()).await?;
        let output = self
            .client
            .call("start exec", async |docker| {
                docker.start_exec(&exec.id, None).await
            })
            .await
            .map_err(|it| it.to_string())?;
        if let bollard::exec::StartExecResults::Attached { mut output, .. } = output {
            // The output stream ends when the command exits.
            let drained = async { while output.next().await.is_some() {} };
            let done = match timeout {
                Some(limit) => tokio::time::timeout(limit, drained).await.is_ok(),
                None => {
                    drained.await;
                    true
                }
            };
            if !done {
                if let Err(error) = exec.kill().await {
                    tracing::warn!(
                        container = name,
                        error,
                        "failed to kill a timed-out command"
                    );
                }
                let limit = timeout.unwrap_or_default().as_millis();
                return Err(format!("timed out after {limit} ms"));
            }
        }
        let exit_code = exec.inspect().await.map(|it| it.exit_code);
        if !matches!(exit_code, Ok(Some(_))) {
            // The output ended before the command, or a restarted engine has forgotten it.
            self.client.record_outage();
        }
        let exit_code = exit_code.map_err(|it| it.to_string())?;
        Ok(exit_code.map_or(Exit::Unknown, |it| Exit::Code(it as i32)))
    }
}

/// An exec of the engine.
pub(super) struct Exec {
    pub client: EngineClient,
    pub id: String,
    /// Value of [`MARKER_VARIABLE`] in its processes.
    pub marker: String,
}

impl Exec {
    /// Creates an exec without starting it. `config` has the options other than the command and its
    /// output.
    pub async fn create(
        client: &EngineClient,
        spec: &ContainerSpec,
        command: &wire::CommandInfo,
        config: ExecConfig,
    ) -> Result<Exec, String> {
        let (name, marker) = (spec.docker_name(), uuid::Uuid::new_v4().to_string());
        let variables = crate::environment::command_variables(command).map_err(|it| it.message)?;
        let variables = variables
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let config = ExecConfig {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(exec_argv(command)?),
            env: Some(
                variables
                    .chain([format!("{MARKER_VARIABLE}={marker}")])
                    .collect(),
            ),
            ..config
        };
        let created = client.call("create exec", async |docker| {
            docker.create_exec(&name, config).await
        });
        Ok(Exec {
            client: client.clone(),
            id: created.await.map_err(|it| it.to_string())?.id,
            marker,
        })
    }

    pub async fn inspect(&self) -> Result<ExecInspectResponse, EngineError> {
        let inspect = self.client.call("inspect exec", async |docker| {
            docker.inspect_exec(&self.id).await
        });
        inspect.await
    }

    /// Signals the command, but not its children.
    pub async fn signal(&self, signal: Signal) -> Result<(), String> {
        let Some(processes) = self.processes().await? else {
            return Ok(());
        };
        processes.signal_command(signal);
        Ok(())
    }

    /// See [`ExecProcesses::prefer_for_oom_kills`].
    pub async fn prefer_for_oom_kills(&self) {
        if let Ok(Some(processes)) = self.processes().await {
            processes.prefer_for_oom_kills();
        }
    }

    /// Kills the command and everything that it started.
    pub async fn kill(&self) -> Result<(), String> {
        let Some(processes) = self.processes().await? else {
            return Ok(());
        };
        if run_blocking_with_timeout(move || processes.kill()).await? {
            Ok(())
        } else {
            Err("some of its processes are still running".into())
        }
    }

    /// Identifies the exec's processes, or returns `None` if the engine has forgotten it. The engine
    /// accepts a start before the command runs, so this waits for that.
    async fn processes(&self) -> Result<Option<ExecProcesses>, String> {
        let mut attempts = 0;
        loop {
            let state = match self.inspect().await {
                Err(error) if error.is_not_found() => return Ok(None),
                state => state.map_err(|it| it.to_string())?,
            };
            // Inside a PID namespace, 0 is also the parent of every process started from outside.
            let pid = state
                .pid
                .and_then(|it| i32::try_from(it).ok())
                .filter(|it| *it > 0);
            attempts += 1;
            if pid.is_some() || state.exit_code.is_some() || attempts == START_POLL_ATTEMPTS {
                let container = state.container_id.filter(|it| !it.is_empty());
                return Ok(Some(ExecProcesses {
                    container: container.ok_or("the engine did not name the container")?,
                    marker: self.marker.clone(),
                    pid,
                    is_running: state.running == Some(true),
                }));
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }
}

/// Returns the argv that runs a command inside a container.
fn exec_argv(command: &wire::CommandInfo) -> Result<Vec<String>, String> {
    let value = command.value.clone().ok_or("command.value is missing")?;
    if command.shell.unwrap_or(true) {
        return Ok(vec!["/bin/sh".into(), "-c".into(), value]);
    }
    // Skip `arguments[0]`: the engine uses the program path as `argv[0]`.
    Ok([value]
        .into_iter()
        .chain(command.arguments.iter().skip(1).cloned())
        .collect())
}
