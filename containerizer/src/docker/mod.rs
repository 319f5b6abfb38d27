//! The Docker containerizer: runs tasks as Docker containers through the Docker Engine API.

mod container_info;
pub mod create_request;
mod credentials;
mod engine;
mod events;
mod gpus;
mod logs;
pub mod mapping;
pub mod parameters;
mod pull;
mod relay;
mod unified;
mod volume_pins;
mod volumes;

pub(crate) use engine::EngineError;
pub(crate) use unified::{is_unified, to_docker_spec};

use crate::{
    blocking_io::run_blocking_with_timeout,
    cgroups,
    config::{DockerConfig, LogLimits},
    event::{Exit, FailureClass, Limitation, StartedContainer, Termination},
    fetcher,
    process::LaunchError,
    runtime::{ContainerDir, now_ms},
    sandbox_paths::ResolvedPath,
    spec::{ContainerSpec, ResourceAmounts},
    users::User,
};
use bollard::{
    models::{ContainerInspectResponse, ContainerUpdateBody, ExecConfig},
    query_parameters::{KillContainerOptions, ListContainersOptions, RemoveContainerOptions},
};
use create_request::{AttachedStreams, CreateRequest, DEFAULT_LOG_DRIVER};
use engine::EngineClient;
use events::EventHub;
use futures_util::StreamExt;
use gpus::GpuAllocator;
use mapping::{CONTAINER_LABEL, HostInfo, OWNER_LABEL};
use parameters::PullPolicy;
use relay::OutputRelay;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::{
    collections::HashMap,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_model::wire;
use tepui_safe_fs::SafeDir;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};
use volume_pins::VolumePinner;

/// How long an exit waits for the container's remaining output. The engine's buffer is bounded, so
/// this only matters if the engine stops responding.
const LOG_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between repeated SIGKILLs.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between attempts to remove a container whose creation had an unknown outcome.
const CLEANUP_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Number of 404 responses after which such a container is assumed not to exist.
const CLEANUP_NOT_FOUND_COUNT: u32 = 3;
/// Maximum size of a file that a task names.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Delay before the container is inspected again after a stop request or a failed inspect.
const INSPECT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Creates, watches, stops and recovers Docker containers.
pub(crate) struct DockerBackend {
    client: EngineClient,
    events: EventHub,
    config: DockerConfig,
    owner: String,
    host_info: HostInfo,
    log_limits: LogLimits,
    shim: PathBuf,
    volume_pinner: VolumePinner,
    gpu_allocator: GpuAllocator,
    event_task: JoinHandle<()>,
}

impl Drop for DockerBackend {
    fn drop(&mut self) {
        self.event_task.abort();
    }
}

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

/// State of a container according to the engine's inspect endpoint.
enum InspectedState {
    Running(Box<ContainerInspectResponse>),
    /// Created but never started.
    Created,
    Ended {
        exit: Exit,
        out_of_memory: bool,
        memory_limit: u64,
        finished_ms: u64,
    },
    Missing,
}

/// Error from starting a container.
pub(crate) enum StartError {
    /// The engine does not have the image. The caller should pull it and retry.
    ImageNotFound,
    /// A permanent failure.
    Failed(LaunchError),
}

/// State in which recovery found a Docker container.
pub(crate) enum RecoveredDockerContainer {
    Running(AttachedContainer),
    Ended(Termination),
    NeverStarted,
}

impl DockerBackend {
    /// Creates the backend; the engine need not be running yet. `shim` is the program that relays
    /// container output.
    pub fn new(
        config: &DockerConfig,
        owner: &str,
        runtime_dir: &Path,
        log_limits: LogLimits,
        shim: PathBuf,
    ) -> DockerBackend {
        let client = EngineClient::new(config.socket.clone(), config.call_timeout);
        let events = EventHub::default();
        let event_task = tokio::spawn(events.clone().run(client.clone()));
        // 0 if unknown; every burstable task then gets an `oom_score_adj` of 999.
        let memory = total_memory();
        DockerBackend {
            client,
            events,
            config: config.clone(),
            owner: owner.to_owned(),
            host_info: HostInfo { memory },
            log_limits,
            shim,
            volume_pinner: VolumePinner::new(runtime_dir, &config.socket),
            gpu_allocator: GpuAllocator::default(),
            event_task,
        }
    }

    /// Checks that the engine responds.
    pub async fn ping(&self) -> Result<(), EngineError> {
        self.client.ping().await
    }

    /// Builds the container create request for a task.
    async fn build_create_request(
        &self,
        spec: &ContainerSpec,
        user: Option<&User>,
    ) -> Result<CreateRequest, LaunchError> {
        let (spec, user, host_info) = (spec.clone(), user.cloned(), self.host_info);
        let (config, owner) = (self.config.clone(), self.owner.clone());
        let create = move || {
            let read = |location: &ResolvedPath| read_parameter_file(location, user.as_ref());
            mapping::build_create_request(&spec, &config, &owner, host_info, &read)
        };
        run_blocking(create).await.map_err(LaunchError::invalid)
    }

    /// Validates the task, and pulls the image if the task forces a pull. May be slow; cancel safe.
    pub async fn prepare(
        &self,
        spec: &ContainerSpec,
        user: Option<&User>,
    ) -> Result<(), LaunchError> {
        let request = self.build_create_request(spec, user).await?;
        let docker = spec.container.as_ref().and_then(|it| it.docker.as_ref());
        let forced = docker.is_some_and(|it| it.force_pull_image.unwrap_or(false));
        if forced || request.pull == PullPolicy::Always {
            self.pull(spec, user).await?;
        }
        Ok(())
    }

    /// Pulls the image with the task's registry credentials, or else the agent's. May be slow;
    /// cancel safe.
    pub async fn pull(&self, spec: &ContainerSpec, user: Option<&User>) -> Result<(), LaunchError> {
        let docker = spec.container.as_ref().and_then(|it| it.docker.as_ref());
        let image = docker.map(|it| it.image.as_str()).unwrap_or_default();
        let pull_error = |cause: String| {
            LaunchError::new(
                FailureClass::Image,
                format!("Failed to pull image '{image}': {cause}"),
            )
        };
        let request = self.build_create_request(spec, user).await?;
        if request.pull == PullPolicy::Never {
            return Err(pull_error(
                "the image is not present on the agent, and docker parameter pull=never disables \
                 pulling"
                    .into(),
            ));
        }
        let platform = request.platform.unwrap_or_default();
        let registry = pull::parse_reference(image).registry;
        let task = credentials::TaskIdentity {
            user: user.cloned(),
        };
        let inline_config =
            pull::inline_docker_config(spec.container.as_ref()).map_err(pull_error)?;
        let task_sources = [
            ("image.docker.config", inline_config),
            ("the sandbox", read_sandbox_docker_config(&spec.sandbox)),
        ];
        let task_sources = task_sources.map(|(name, content)| (name, content, Some(task.clone())));
        let login = || std::fs::read_to_string(self.config.login_config_path.as_ref()?).ok();
        let agent_source = match self.config.registry_config.clone() {
            Some(content) => ("--docker_config", Some(content), None),
            None => ("docker login on the agent", login(), None),
        };
        let sources: Vec<credentials::CredentialSource> = task_sources
            .into_iter()
            .chain([agent_source])
            .filter_map(|(name, content, task)| {
                let content = content?;
                Some(credentials::CredentialSource {
                    name,
                    content,
                    task,
                })
            })
            .collect();
        let timeout = self.config.call_timeout;
        let (credentials, errors) =
            credentials::find_credentials(&sources, registry, timeout).await;
        pull::pull_image(
            &self.client,
            image,
            &platform,
            credentials,
            self.config.pull_idle_timeout,
        )
        .await
        .map_err(|mut cause| {
            for error in &errors {
                cause.push_str(&format!("; cannot use credentials from {error}"));
            }
            pull_error(cause)
        })
    }

    /// Creates and starts the container. Not cancel safe. Once the task is killed, slow engine
    /// calls are not given extra time.
    pub async fn start(
        &self,
        spec: &ContainerSpec,
        container_dir: &ContainerDir,
        user: Option<&User>,
        is_killed: impl Fn() -> bool,
    ) -> Result<AttachedContainer, StartError> {
        let engine_error = |error: EngineError| {
            let message = format!("Failed to run the docker container: {error}");
            StartError::Failed(LaunchError::runtime(message))
        };
        let request = self.build_create_request(spec, user).await;
        let mut request = request.map_err(StartError::Failed)?;
        if unified::is_unified(spec) {
            unified::set_default_working_dir(
                &self.client,
                &self.config.sandbox_directory,
                &mut request,
            )
            .await?;
        }
        let minor = self.client.minor_version().await.map_err(engine_error)?;
        let invalid = |it: String| StartError::Failed(LaunchError::invalid(it));
        // Check the API version before creating anything for the container.
        request.check_api_version(minor).map_err(invalid)?;
        let locations = std::mem::take(&mut request.sandbox_sources);
        let create_dirs = move || {
            let result = volumes::create_missing_sources(&mut request, &locations);
            result.map(|()| (request, locations))
        };
        let (mut request, locations) = run_blocking(create_dirs).await.map_err(invalid)?;
        let id = &spec.container_id;
        let pins = self
            .volume_pinner
            .pin_sources(id, &mut request, &locations)
            .await;
        // The pins must live until the container has started.
        let pins = pins.map_err(invalid)?;
        if !pins.is_empty() && request.has_restart_policy() {
            let reason = "docker parameter 'restart' cannot be combined with a volume from the sandbox: \
                 the volume's temporary source path is gone after the first start";
            return Err(invalid(reason.to_owned()));
        }
        if request.gpus > 0 {
            let ids = self.gpu_allocator.allocate(id, request.gpus);
            request.assign_gpus(ids);
        }
        if request.log_driver.is_none() {
            // A non-default log driver on the engine means that the operator collects all container
            // logs there, so keep it. If the query fails, create the container anyway.
            let default_driver = self.client.log_driver().await.ok().flatten();
            if default_driver.is_some_and(|it| it != DEFAULT_LOG_DRIVER) {
                request.use_engine_log_driver();
            }
        }
        let body = request.to_json(minor).map_err(invalid)?;
        // Register before creating the container, so that no event is missed.
        let event_rx = self.events.register(&spec.container_id);
        let name = spec.docker_name();
        let platform = request.platform.unwrap_or_default();
        let create = || self.client.create(&name, &platform, &body, &is_killed);
        let mut created = create().await;
        let mut is_outcome_known = !created.as_ref().is_err_and(EngineError::is_outcome_unknown);
        if created.as_ref().is_err_and(EngineError::is_conflict) {
            // The name belongs to this agent, so the container is left from a launch that an agent
            // crash interrupted.
            self.remove(&spec.container_id)
                .await
                .map_err(engine_error)?;
            created = create().await;
            is_outcome_known &= !created.as_ref().is_err_and(EngineError::is_outcome_unknown);
        }
        let mut relay = None;
        let result = match created {
            Ok(()) => {
                let terminal = request.body.tty == Some(true);
                relay = self.start_relay(spec, container_dir, terminal).await;
                let started = self.client.start(&name, &is_killed);
                started.await.map_err(engine_error)
            }
            Err(EngineError::Rejected {
                status: 404,
                message,
            }) if is_missing_image_error(&message) => Err(StartError::ImageNotFound),
            Err(error) => Err(engine_error(error)),
        };
        if let Err(failure) = result {
            // Without the image nothing was created, so skip the remove call.
            if !matches!(failure, StartError::ImageNotFound) {
                is_outcome_known &= self.remove(&spec.container_id).await.is_ok();
            }
            if !is_outcome_known {
                let id = spec.container_id.clone();
                tokio::spawn(remove_after_ambiguous_create(self.client.clone(), id));
            }
            return Err(failure);
        }
        let started = match self.inspect_state(&name).await {
            Ok(InspectedState::Running(inspect)) => Some(started_from_inspect(&inspect, spec)),
            // The container has already exited, which still counts as a successful start.
            Ok(_) => Some(StartedContainer {
                pid: 0,
                ip_addresses: Vec::new(),
                inspect: self.inspect_json(spec).await,
                started_ms: now_ms(),
            }),
            Err(_) => None,
        };
        Ok(self.attach(spec, container_dir, event_rx, started, relay))
    }

    /// Updates the CPU and memory limits of a running container. The memory limit is only ever
    /// raised.
    pub async fn resize(
        &self,
        spec: &ContainerSpec,
        amounts: &ResourceAmounts,
    ) -> Result<(), String> {
        let name = spec.docker_name();
        let mut update = ContainerUpdateBody {
            cpu_shares: Some(cgroups::cpu_shares(amounts.cpus, amounts.comes_last) as i64),
            ..Default::default()
        };
        if let Some(cpus) = amounts.cpu_quota(self.config.enable_cfs) {
            update.cpu_period = Some(cgroups::PERIOD_US as i64);
            update.cpu_quota = Some(cgroups::cpu_quota_us(cpus) as i64);
        }
        let inspect = self.client.inspect(&name);
        let inspect = inspect.await.map_err(|error| error.to_string())?;
        let current_memory = inspect.host_config.and_then(|it| it.memory).unwrap_or(0);
        let memory = cgroups::memory_bytes(amounts.mem) as i64;
        if amounts.mem > 0.0 && current_memory > 0 && memory > current_memory {
            update.memory = Some(memory);
            // Twice the memory limit is Docker's default for memory plus swap.
            update.memory_swap = Some(memory * 2);
        }
        let updated = self.client.call("update", async |docker| {
            docker.update_container(&name, update.clone()).await
        });
        updated.await.map_err(|error| error.to_string())
    }

    /// Starts the output relay for a container that is created but not yet started. Without a
    /// relay, the output is copied from the engine's log.
    async fn start_relay(
        &self,
        spec: &ContainerSpec,
        container_dir: &ContainerDir,
        terminal: bool,
    ) -> Option<OutputRelay> {
        let socket = &self.config.socket;
        match OutputRelay::start(
            &self.shim,
            socket,
            spec,
            container_dir,
            self.log_limits,
            terminal,
        )
        .await
        {
            Ok(relay) => Some(relay),
            Err(error) => {
                tracing::warn!(
                    container = spec.container_id,
                    error,
                    "failed to start the output relay; using the Docker log instead"
                );
                None
            }
        }
    }

    fn attach(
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

    async fn inspect_state(&self, name: &str) -> Result<InspectedState, EngineError> {
        let inspect = self.client.inspect(name).await;
        let inspect = match inspect {
            Ok(inspect) => inspect,
            Err(error) if error.is_not_found() => return Ok(InspectedState::Missing),
            Err(error) => return Err(error),
        };
        let state = inspect.state.clone().unwrap_or_default();
        if state.running == Some(true) {
            return Ok(InspectedState::Running(Box::new(inspect)));
        }
        use bollard::models::ContainerStateStatusEnum as Status;
        if state.status == Some(Status::CREATED) {
            return Ok(InspectedState::Created);
        }
        let finished = state.finished_at.as_deref().and_then(logs::parse_millis);
        Ok(InspectedState::Ended {
            finished_ms: finished.unwrap_or_else(now_ms),
            exit: state
                .exit_code
                .map_or(Exit::Unknown, |it| Exit::Code(it as i32)),
            out_of_memory: state.oom_killed == Some(true),
            memory_limit: inspect
                .host_config
                .and_then(|it| it.memory)
                .map_or(0, |it| it.max(0) as u64),
        })
    }

    async fn inspect_json(&self, spec: &ContainerSpec) -> Option<String> {
        let name = spec.docker_name();
        let inspect = self.client.inspect(&name);
        redacted_inspect_json(&inspect.await.ok()?, spec)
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
                Ok(InspectedState::Running(inspect)) => {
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
                // Retry the failed inspect. Otherwise exits are detected by events, not by polling.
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
        // Free the GPUs first: the next task may get them as soon as this exit is reported.
        self.gpu_allocator.release(&spec.container_id);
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
            self.gpu_allocator.recover(&spec.container_id, count, ids);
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
        match self.inspect_state(&spec.docker_name()).await {
            Ok(InspectedState::Running(inspect)) => {
                let mut started = started_from_inspect(&inspect, spec);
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

    /// Returns the IDs of all containers that are labeled with `owner`.
    pub async fn list_owned(&self, owner: &str) -> Result<Vec<String>, EngineError> {
        let options = ListContainersOptions {
            all: true,
            filters: Some(HashMap::from([(
                "label".into(),
                vec![format!("{OWNER_LABEL}={owner}")],
            )])),
            ..ListContainersOptions::default()
        };
        let containers = self
            .client
            .call("list", async |docker| {
                docker.list_containers(Some(options)).await
            })
            .await?;
        Ok(containers
            .into_iter()
            .filter_map(|it| it.labels?.remove(CONTAINER_LABEL))
            .collect())
    }

    /// Removes a container, whether running or not. Succeeds if it does not exist.
    pub async fn remove(&self, id: &str) -> Result<(), EngineError> {
        match force_remove(&self.client, id).await {
            Ok(()) => Ok(()),
            // Already removed, or removal is in progress.
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Unregisters a container from events and frees its GPUs.
    pub fn unregister(&self, id: &str) {
        self.events.unregister(id);
        self.gpu_allocator.release(id);
    }

    /// Runs a command inside a container.
    pub async fn exec(
        &self,
        spec: &ContainerSpec,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, String> {
        let name = spec.docker_name();
        let config = ExecConfig {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(exec_argv(command)?),
            env: Some(
                crate::environment::command_variables(command)
                    .map_err(|it| it.message)?
                    .into_iter()
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect(),
            ),
            // No user is set, so the command runs as the container's user, like the task.
            ..ExecConfig::default()
        };
        let exec = self
            .client
            .call("create exec", async |docker| {
                docker.create_exec(&name, config).await
            })
            .await
            .map_err(|it| it.to_string())?;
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
                self.kill_exec(&exec.id).await;
                let limit = timeout.unwrap_or_default().as_millis();
                return Err(format!("timed out after {limit} ms"));
            }
        }
        let state = self
            .client
            .call("inspect exec", async |docker| {
                docker.inspect_exec(&exec.id).await
            })
            .await
            .map_err(|it| it.to_string())?;
        Ok(state
            .exit_code
            .map_or(Exit::Unknown, |it| Exit::Code(it as i32)))
    }

    /// Kills an exec by its PID, since the Engine API has no call for that.
    async fn kill_exec(&self, id: &str) {
        // Query the PID again after opening the pidfd, to rule out PID reuse.
        if let Some(pid) = self.exec_pid(id).await
            && let Ok(process) = pidfd_open(pid, PidfdFlags::empty())
            && self.exec_pid(id).await == Some(pid)
        {
            let _ = pidfd_send_signal(process, Signal::KILL);
        }
    }

    /// Returns the PID of an exec, if it is running.
    async fn exec_pid(&self, id: &str) -> Option<Pid> {
        let state = self
            .client
            .call("inspect exec", async |docker| docker.inspect_exec(id).await)
            .await
            .ok()?;
        let pid = state.pid.filter(|_| state.running == Some(true))?;
        Pid::from_raw(i32::try_from(pid).ok()?)
    }
}

/// Returns whether an engine error means that the image is missing, or present only for another
/// platform.
fn is_missing_image_error(message: &str) -> bool {
    let message = message.to_lowercase();
    message.contains("no such image") || message.contains("does not match the specified platform")
}

/// Returns the argv that runs a check's command inside a container.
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

/// Runs disk I/O on a blocking thread with a timeout, so that a hung disk does not stall other
/// tasks.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    run_blocking_with_timeout(work).await.unwrap_or_else(Err)
}

/// Reads a file that a Docker parameter names. An absolute path is opened with the permissions of
/// the task's user.
fn read_parameter_file(location: &ResolvedPath, user: Option<&User>) -> Result<String, String> {
    let read_error = |error: std::io::Error| format!("a readable file: {error}");
    let file = match location.relative.as_os_str().is_empty() {
        true => fetcher::open_as(&location.root, user).map_err(read_error)?,
        false => SafeDir::open(&location.root)
            .and_then(|it| it.open_read(&location.relative))
            .map_err(|error| read_error(error.into()))?,
    };
    // Reading a device or a FIFO might never finish.
    if !file.metadata().map_err(read_error)?.is_file() {
        return Err("a regular file".into());
    }
    read_limited(file).map_err(|error| match error.kind() {
        std::io::ErrorKind::FileTooLarge => format!("a file of at most {MAX_FILE_BYTES} bytes"),
        _ => read_error(error),
    })
}

/// Reads a text file. Fails with `FileTooLarge` if it exceeds [`MAX_FILE_BYTES`].
fn read_limited(file: File) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(std::io::ErrorKind::FileTooLarge.into());
    }
    String::from_utf8(bytes).map_err(std::io::Error::other)
}

/// Returns the Docker config that the task fetched into its sandbox, from where `docker pull` would
/// look with the sandbox as home directory. Symlinks out of the sandbox are not followed, because
/// those files do not belong to the task.
fn read_sandbox_docker_config(sandbox: &Path) -> Option<String> {
    let sandbox = SafeDir::open(sandbox).ok()?;
    [".docker/config.json", ".dockercfg"]
        .iter()
        .filter_map(|it| sandbox.open_no_follow(Path::new(it)))
        .find_map(|it| read_limited(it).ok())
}

fn started_from_inspect(
    inspect: &ContainerInspectResponse,
    spec: &ContainerSpec,
) -> StartedContainer {
    let state = inspect.state.as_ref();
    let networks = inspect
        .network_settings
        .as_ref()
        .and_then(|it| it.networks.as_ref());
    let mut ip_addresses: Vec<String> = networks
        .into_iter()
        .flat_map(HashMap::values)
        .flat_map(|it| [it.ip_address.clone(), it.global_ipv6_address.clone()])
        .flatten()
        .filter(|it| !it.is_empty())
        .collect();
    ip_addresses.sort();
    StartedContainer {
        pid: state
            .and_then(|it| it.pid)
            .and_then(|it| u32::try_from(it).ok())
            .unwrap_or(0),
        ip_addresses,
        inspect: redacted_inspect_json(inspect, spec),
        started_ms: now_ms(),
    }
}

/// Returns the inspect response as JSON for frameworks and operators, with the values of secret
/// environment variables removed. As in Mesos, containers of type `MESOS` have none.
fn redacted_inspect_json(
    inspect: &ContainerInspectResponse,
    spec: &ContainerSpec,
) -> Option<String> {
    if unified::is_unified(spec) {
        return None;
    }
    use wire::environment::variable::Type;
    let variables = spec.command.environment.iter().flat_map(|it| &it.variables);
    let secret_names: Vec<&str> = variables
        .filter(|it| it.r#type() == Type::Secret)
        .map(|it| it.name.as_str())
        .collect();
    let mut inspect = inspect.clone();
    let env = inspect.config.as_mut().and_then(|it| it.env.as_mut());
    for variable in env.into_iter().flatten() {
        let name = variable.split('=').next().unwrap_or_default();
        if secret_names.contains(&name) {
            *variable = format!("{name}=");
        }
    }
    serde_json::to_string(&[inspect]).ok()
}

async fn sleep_until_opt(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Returns the host's total memory in bytes, or 0 if unknown.
fn total_memory() -> u64 {
    use procfs::Current;
    procfs::Meminfo::current().map_or(0, |it| it.mem_total)
}

async fn force_remove(client: &EngineClient, id: &str) -> Result<(), EngineError> {
    let name = format!("mesos-{id}");
    let options = RemoveContainerOptions {
        v: true,
        force: true,
        link: false,
    };
    let removed = client.call("remove", async |docker| {
        docker.remove_container(&name, Some(options)).await
    });
    removed.await
}

/// Removes a container that the engine may still create: an unresponsive engine executes queued
/// requests when it recovers. If the agent exits first, its next recovery removes the container as
/// an orphan.
async fn remove_after_ambiguous_create(client: EngineClient, id: String) {
    let mut not_found_count = 0;
    while not_found_count < CLEANUP_NOT_FOUND_COUNT {
        tokio::time::sleep(CLEANUP_RETRY_INTERVAL).await;
        match force_remove(&client, &id).await {
            Ok(()) => return,
            Err(error) if error.is_not_found() => not_found_count += 1,
            Err(error) => {
                tracing::debug!(container = id, %error, "failed to remove a possibly created container; retrying")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox_paths::SandboxView;

    #[test]
    fn parameter_file_over_the_size_limit_is_rejected() {
        let sandbox = tempfile::tempdir().expect("temporary directory");
        let path = sandbox.path().join("vars");
        let resolver = SandboxView::new(sandbox.path(), &[]).expect("no volumes");
        let read = |location: &ResolvedPath| read_parameter_file(location, None);
        let files = parameters::ParameterFiles::new(&resolver, &read);
        let apply =
            |key: &str| parameters::apply(&mut CreateRequest::default(), key, "vars", &files);
        let at_limit = "A=1\n#".to_owned() + &"x".repeat(MAX_FILE_BYTES as usize - 5);
        for key in ["env-file", "label-file"] {
            std::fs::write(&path, &at_limit).expect("write");
            assert_eq!(apply(key), Ok(()));
            std::fs::write(&path, format!("{at_limit}x")).expect("write");
            let error = apply(key).expect_err(key);
            let expected = format!("{key}=\"vars\": expected a file of at most 1048576 bytes");
            assert!(error.ends_with(&expected), "{error}");
        }
    }
}
