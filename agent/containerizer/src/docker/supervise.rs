//! Follows a started container until it exits: its output, stop signals and recovery after an agent
//! restart.

use super::{
    DockerBackend, EngineError,
    create_request::AttachedStreams,
    inspect::{InspectedState, started_from_inspect},
    logs,
    relay::{self, OutputRelay},
};
use crate::{
    event::{Exit, Limitation, StartedContainer, Termination},
    runtime::{ContainerDir, now_ms},
    spec::ContainerSpec,
};
use bollard::{models::ContainerInspectResponse, query_parameters::KillContainerOptions};
use std::{path::Path, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};

/// How long an exit waits for the container's remaining output. The engine's buffer is bounded, so
/// this only matters if the engine stops responding.
const LOG_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between repeated SIGKILLs.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before the container is inspected again after a stop request or a failed inspect.
const INSPECT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A Docker container whose events and output this agent follows.
pub(crate) struct AttachedContainer {
    event_rx: watch::Receiver<u64>,
    log_task: Option<JoinHandle<()>>,
    /// Sends the container's exit time, in milliseconds since the epoch, to the log task.
    finished_tx: watch::Sender<Option<u64>>,
    container_dir: ContainerDir,
    /// `None` if the container could not be inspected while running.
    pub started: Option<StartedContainer>,
}

impl AttachedContainer {
    /// Waits until the output of a container that exited at `finished_ms` has reached the sandbox.
    async fn drain_output(&mut self, finished_ms: u64) {
        relay::request_drain(&self.container_dir);
        let _ = self.finished_tx.send(Some(finished_ms));
        if let Some(log) = &mut self.log_task {
            let _ = tokio::time::timeout(LOG_DRAIN_TIMEOUT, log).await;
        }
        self.log_task = None;
    }
}

impl Drop for AttachedContainer {
    fn drop(&mut self) {
        if let Some(log) = &self.log_task {
            log.abort();
        }
    }
}

/// A request from the driver task to stop its container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopRequest {
    /// Send the container's stop signal.
    Terminate,
    /// Send SIGKILL.
    Kill,
}

/// State in which recovery found a Docker container.
pub(crate) enum RecoveredDockerContainer {
    Running(AttachedContainer),
    Ended(Termination),
    NeverStarted,
}

impl DockerBackend {
    pub(super) fn attach(
        &self,
        spec: &ContainerSpec,
        container_dir: &ContainerDir,
        event_rx: watch::Receiver<u64>,
        started: Option<StartedContainer>,
        relay: Option<OutputRelay>,
    ) -> AttachedContainer {
        let (finished_tx, finished_rx) = watch::channel(None);
        let copier = logs::LogCopier {
            client: self.client.clone(),
            events: self.events.clone(),
            name: spec.docker_name(),
            sandbox: spec.sandbox.clone(),
            cursor_file: container_dir.file("cursor"),
            limits: self.log_limits,
            streams: AttachedStreams::from_container(spec.container.as_ref()),
        };
        AttachedContainer {
            event_rx,
            log_task: Some(tokio::spawn(logs::copy_output(copier, relay, finished_rx))),
            finished_tx,
            container_dir: container_dir.clone(),
            started,
        }
    }

    /// Waits for a container to exit, executing stop requests meanwhile. Returns the exit status,
    /// whether it was OOM-killed, and its memory limit.
    ///
    /// Returns `None` if `stop_requests` is closed: the containerizer is shutting down and the
    /// container keeps running.
    pub async fn wait(
        &self,
        spec: &ContainerSpec,
        attached: &mut AttachedContainer,
        stop_requests: &mut mpsc::Receiver<StopRequest>,
    ) -> Option<(Exit, bool, u64)> {
        let name = spec.docker_name();
        let mut next_inspect_at: Option<Instant>;
        let (mut stop_requested, mut killing) = (false, false);
        // Many servers treat a second stop signal as "exit immediately". The marker file keeps a
        // restarted agent from sending it again.
        let marker_file = attached.container_dir.file("told");
        let mut stop_signal_sent = marker_file.exists();
        let (outcome, finished_ms) = loop {
            attached.event_rx.borrow_and_update();
            match self.inspect_state(&name).await {
                Ok(InspectedState::Running(inspect, _)) => {
                    self.recover_gpus(spec, &inspect);
                    let state = inspect.state.unwrap_or_default();
                    let delay = match state.restarting {
                        // The engine cancels a pending restart without emitting an event.
                        Some(true) if stop_requested => Some(INSPECT_RETRY_INTERVAL),
                        _ if killing => Some(KILL_RETRY_INTERVAL),
                        _ => {
                            (stop_requested && !stop_signal_sent).then_some(INSPECT_RETRY_INTERVAL)
                        }
                    };
                    next_inspect_at = delay.map(|it| Instant::now() + it);
                }
                Ok(InspectedState::Ended {
                    exit,
                    out_of_memory,
                    memory_limit,
                    finished_ms,
                }) => break ((exit, out_of_memory, memory_limit), finished_ms),
                Ok(InspectedState::Created | InspectedState::Missing) => {
                    break ((Exit::Unknown, false, 0), 0);
                }
                // Retry the failed inspect. Otherwise the event hub reports exits.
                Err(error) => {
                    tracing::warn!(container = name, %error, "failed to inspect the Docker container; retrying");
                    next_inspect_at = Some(Instant::now() + INSPECT_RETRY_INTERVAL);
                }
            }
            loop {
                tokio::select! {
                    changed = attached.event_rx.changed() => match changed {
                        Ok(()) => break,
                        // The event registration is gone, so fall back to polling.
                        Err(_) => {
                            tokio::time::sleep(INSPECT_RETRY_INTERVAL).await;
                            break;
                        }
                    },
                    request = stop_requests.recv() => {
                        stop_requested = true;
                        killing |= request? == StopRequest::Kill;
                        stop_signal_sent |= self.send_stop_signal(&name, killing, stop_signal_sent, &marker_file).await;
                        // If the engine was restarted meanwhile, no event will arrive.
                        next_inspect_at = Some(Instant::now() + INSPECT_RETRY_INTERVAL);
                    }
                    () = sleep_until_opt(next_inspect_at) => {
                        if stop_requested {
                            stop_signal_sent |= self.send_stop_signal(&name, killing, stop_signal_sent, &marker_file).await;
                        }
                        break;
                    }
                }
            }
        };
        attached.drain_output(finished_ms).await;
        Some(outcome)
    }

    /// Sends SIGKILL if `killing`, or else the stop signal unless it was already sent. Returns
    /// whether the engine accepted a signal, and records that in `marker_file`.
    async fn send_stop_signal(
        &self,
        name: &str,
        killing: bool,
        stop_signal_sent: bool,
        marker_file: &Path,
    ) -> bool {
        let signal = killing.then_some("SIGKILL");
        let is_sent = (killing || !stop_signal_sent) && self.send_signal(name, signal).await;
        if is_sent {
            let _ = std::fs::write(marker_file, "");
        }
        is_sent
    }

    /// Records the GPUs of a container that a previous run of the agent started.
    fn recover_gpus(&self, spec: &ContainerSpec, inspect: &ContainerInspectResponse) {
        if spec.amounts.gpus > 0.0 {
            let host = inspect.host_config.as_ref();
            let requests = host.and_then(|it| it.device_requests.as_ref());
            let requests = requests.into_iter().flatten();
            let ids = requests.flat_map(|it| it.device_ids.iter().flatten());
            let count = spec.amounts.gpus as usize;
            self.gpus.recover(&spec.container_id, count, ids);
        }
    }

    /// Sends `signal`, or the container's configured stop signal if `None`. Returns whether the
    /// engine accepted it.
    async fn send_signal(&self, name: &str, signal: Option<&str>) -> bool {
        let signal = match signal {
            Some(signal) => signal.to_owned(),
            None => {
                let inspect = self.client.inspect(name);
                // Do not guess the stop signal: a different one could skip the graceful shutdown.
                let Ok(inspect) = inspect.await else {
                    return false;
                };
                let config = inspect.config;
                config
                    .and_then(|it| it.stop_signal)
                    .filter(|it| !it.is_empty())
                    .unwrap_or_else(|| "SIGTERM".into())
            }
        };
        let options = KillContainerOptions { signal };
        let sent = self.client.call("kill", async |docker| {
            docker.kill_container(name, Some(options)).await
        });
        match sent.await {
            Ok(()) => true,
            // The container has already exited.
            Err(error) if error.is_conflict() || error.is_not_found() => false,
            Err(error) => {
                tracing::warn!(container = name, %error, "failed to signal the Docker container");
                false
            }
        }
    }

    /// Builds a container's [`Termination`]. `detected` is an exceeded limit that the containerizer
    /// itself enforced.
    pub fn build_termination(
        (exit, out_of_memory, memory_limit): (Exit, bool, u64),
        detected: Option<Limitation>,
        killed: bool,
    ) -> Termination {
        let limitation = match detected {
            Some(it) if !exit.is_success() => Some(it),
            _ if out_of_memory && !exit.is_success() => Some(Limitation::Memory {
                limit_bytes: memory_limit,
            }),
            _ => None,
        };
        Termination {
            exit,
            killed,
            message: Termination::describe("Container", exit, limitation.as_ref(), false),
            limitation,
            finished_ms: now_ms(),
            last_output: Vec::new(),
            chunk: None,
            usage: Default::default(),
        }
    }

    /// Recovers a container that a previous run of the agent launched.
    pub async fn recover(
        &self,
        spec: &ContainerSpec,
        container_dir: &ContainerDir,
    ) -> Result<RecoveredDockerContainer, EngineError> {
        let event_rx = self.events.register(&spec.container_id);
        let progress = container_dir.read_progress();
        self.kill_abandoned_sessions(container_dir);
        match self.inspect_state(&spec.docker_name()).await {
            Ok(InspectedState::Running(inspect, json)) => {
                let mut started = started_from_inspect(&inspect, &json, spec);
                if progress.started_ms > 0 {
                    started.started_ms = progress.started_ms;
                }
                let relay = OutputRelay::recover(container_dir);
                let attached = self.attach(spec, container_dir, event_rx, Some(started), relay);
                Ok(RecoveredDockerContainer::Running(attached))
            }
            Ok(InspectedState::Ended {
                exit,
                out_of_memory,
                memory_limit,
                finished_ms,
            }) => {
                // First copy the output written while the agent was down to the sandbox.
                let relay = OutputRelay::recover(container_dir);
                let mut attached = self.attach(spec, container_dir, event_rx, None, relay);
                attached.drain_output(finished_ms).await;
                Ok(RecoveredDockerContainer::Ended(
                    DockerBackend::build_termination(
                        (exit, out_of_memory, memory_limit),
                        progress.limitation,
                        progress.killed,
                    ),
                ))
            }
            Ok(InspectedState::Created | InspectedState::Missing) if progress.started_ms == 0 => {
                self.remove(&spec.container_id).await?;
                Ok(RecoveredDockerContainer::NeverStarted)
            }
            Ok(InspectedState::Created | InspectedState::Missing) => Ok(
                RecoveredDockerContainer::Ended(DockerBackend::build_termination(
                    (Exit::Unknown, false, 0),
                    progress.limitation,
                    progress.killed,
                )),
            ),
            Err(error) => {
                tracing::warn!(container = spec.container_id, %error, "failed to inspect the Docker container; assuming that it is running");
                let relay = OutputRelay::recover(container_dir);
                Ok(RecoveredDockerContainer::Running(self.attach(
                    spec,
                    container_dir,
                    event_rx,
                    None,
                    relay,
                )))
            }
        }
    }
}

async fn sleep_until_opt(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
