//! Tasks as Docker containers, through the engine's API.

pub mod create_request;
mod credentials;
mod engine;
mod events;
mod gpus;
mod container_info;
mod logs;
pub mod mapping;
pub mod parameters;
mod volume_pins;
mod pull;
mod relay;
mod unified;
mod volumes;

pub(crate) use engine::EngineError;
pub(crate) use unified::{is_unified, translate};

use crate::{
    cgroups,
    config::{DockerConfig, LogBounds},
    blocking_io::patiently,
    event::{Exit, FailureClass, Limitation, Started, Termination},
    fetcher,
    process::Failure,
    runtime::{Folder, now_ms},
    spec::{Amounts, ContainerSpec},
    users::User,
    sandbox_paths::Place,
};
use bollard::{
    models::{ContainerInspectResponse, ContainerUpdateBody, ExecConfig},
    query_parameters::{KillContainerOptions, ListContainersOptions, RemoveContainerOptions},
};
use create_request::{Creation, ENGINE_LOG_DRIVER, Streams};
use engine::Client;
use events::Hub;
use futures_util::StreamExt;
use gpus::Gpus;
use mapping::{CONTAINER_LABEL, Machine, OWNER_LABEL};
use parameters::Pull;
use volume_pins::Pins;
use relay::Relay;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::{
    collections::HashMap,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_beneath::Beneath;
use tepui_model::wire;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};

/// How long the end of a container waits for the rest of its output. The engine's buffer is
/// bounded, so this is for an engine that stops answering.
const DRAIN: Duration = Duration::from_secs(60);
/// How long after a SIGKILL another one is tried.
const KILL_AGAIN: Duration = Duration::from_secs(10);
/// Between two looks for a container of which it is not known whether it was made.
const DOUBT_INTERVAL: Duration = Duration::from_secs(5);
/// Times that the engine has to say that there is none before it is believed.
const ABSENCES: u32 = 3;
/// Most bytes that are read of a file which a task names.
const MAX_TEXT: u64 = 1 << 20;
/// How long after an order, or a failed look, the engine is asked again.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// The Docker side.
pub(crate) struct Engine {
    client: Client,
    hub: Hub,
    config: DockerConfig,
    owner: String,
    machine: Machine,
    logs: LogBounds,
    shim: PathBuf,
    pins: Pins,
    gpus: Gpus,
    stream: JoinHandle<()>,
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.stream.abort();
    }
}

/// A container of ours on the engine.
pub(crate) struct Attached {
    wake: watch::Receiver<u64>,
    log: Option<JoinHandle<()>>,
    /// When the container ended, in milliseconds since the epoch.
    log_ended: watch::Sender<Option<u64>>,
    folder: Folder,
    /// `None` when the engine has not told yet.
    pub started: Option<Started>,
}

impl Attached {
    /// The container ended then: waits until its output is in the sandbox.
    async fn drain(&mut self, finished_ms: u64) {
        relay::drain(&self.folder);
        let _ = self.log_ended.send(Some(finished_ms));
        if let Some(log) = &mut self.log {
            let _ = tokio::time::timeout(DRAIN, log).await;
        }
        self.log = None;
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        if let Some(log) = &self.log {
            log.abort();
        }
    }
}

/// What the driver of a container wants done to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// The stop signal.
    Terminate,
    /// SIGKILL.
    Kill,
}

/// What the engine says of a container.
enum Look {
    Running(Box<ContainerInspectResponse>),
    /// Created, never started.
    Created,
    Ended {
        exit: Exit,
        out_of_memory: bool,
        memory_limit: u64,
        finished_ms: u64,
    },
    Missing,
}

/// Why a container was not started.
pub(crate) enum StartError {
    /// The image is not here: pull it and try again.
    NoImage,
    /// For good.
    Failed(Failure),
}

/// What recovery found.
pub(crate) enum Found {
    Running(Attached),
    Ended(Termination),
    Nothing,
}

impl Engine {
    /// Gets ready; the engine need not be there yet. `shim` copies what containers write.
    pub fn new(
        config: &DockerConfig,
        owner: &str,
        runtime_dir: &Path,
        logs: LogBounds,
        shim: PathBuf,
    ) -> Engine {
        let client = Client::new(config.socket.clone(), config.call_timeout);
        let hub = Hub::default();
        let stream = tokio::spawn(hub.clone().run(client.clone()));
        // Unknown counts as none: every burstable task is then killed last but one.
        let memory = total_memory();
        Engine {
            client,
            hub,
            config: config.clone(),
            owner: owner.to_owned(),
            machine: Machine { memory },
            logs,
            shim,
            pins: Pins::new(runtime_dir, &config.socket),
            gpus: Gpus::default(),
            stream,
        }
    }

    /// Whether the engine answers.
    pub async fn ping(&self) -> Result<(), EngineError> {
        self.client.ping().await
    }

    /// The create call of a task.
    async fn creation(
        &self,
        spec: &ContainerSpec,
        user: Option<&User>,
    ) -> Result<Creation, Failure> {
        let (spec, user, machine) = (spec.clone(), user.cloned(), self.machine);
        let (config, owner) = (self.config.clone(), self.owner.clone());
        let create = move || {
            let read = |place: &Place| read_named(place, user.as_ref());
            mapping::create(&spec, &config, &owner, machine, &read)
        };
        aside(create).await.map_err(Failure::invalid)
    }

    /// Refuses what is invalid, and pulls the image if the task insists on a fresh one. May
    /// take long, and may be dropped at any time.
    pub async fn prepare(&self, spec: &ContainerSpec, user: Option<&User>) -> Result<(), Failure> {
        let creation = self.creation(spec, user).await?;
        let docker = spec.container.as_ref().and_then(|it| it.docker.as_ref());
        let forced = docker.is_some_and(|it| it.force_pull_image.unwrap_or(false));
        if forced || creation.pull == Pull::Always {
            self.pull(spec, user).await?;
        }
        Ok(())
    }

    /// Pulls the image with the credentials of the task, else of the agent. May take long, and
    /// may be dropped at any time.
    pub async fn pull(&self, spec: &ContainerSpec, user: Option<&User>) -> Result<(), Failure> {
        let docker = spec.container.as_ref().and_then(|it| it.docker.as_ref());
        let image = docker.map(|it| it.image.as_str()).unwrap_or_default();
        let failed = |cause: String| {
            Failure::new(
                FailureClass::Image,
                format!("Failed to pull image '{image}': {cause}"),
            )
        };
        let creation = self.creation(spec, user).await?;
        if creation.pull == Pull::Never {
            return Err(failed(
                "the engine does not have it, and docker parameter pull=never forbids to pull it"
                    .into(),
            ));
        }
        let platform = creation.platform.unwrap_or_default();
        let registry = pull::parse_reference(image).registry;
        let task = credentials::Task {
            user: user.cloned(),
        };
        let own = pull::task_config(spec.container.as_ref()).map_err(failed)?;
        let of_task = [
            ("image.docker.config", own),
            ("the sandbox", sandbox_config(&spec.sandbox)),
        ];
        let of_task = of_task.map(|(name, text)| (name, text, Some(task.clone())));
        let login = || std::fs::read_to_string(self.config.login.as_ref()?).ok();
        let of_agent = match self.config.registry_config.clone() {
            Some(text) => ("--docker_config", Some(text), None),
            None => ("docker login on the agent", login(), None),
        };
        let sources: Vec<credentials::Source> = of_task
            .into_iter()
            .chain([of_agent])
            .filter_map(|(name, text, task)| {
                let text = text?;
                Some(credentials::Source { name, text, task })
            })
            .collect();
        let limit = self.config.call_timeout;
        let (found, problems) = credentials::find(&sources, registry, limit).await;
        pull::pull(&self.client, image, &platform, found, self.config.pull_idle)
            .await
            .map_err(|mut cause| {
                for problem in &problems {
                    cause.push_str(&format!("; credentials of {problem}"));
                }
                failed(cause)
            })
    }

    /// Creates and starts the container. Not to be dropped half-way; an engine that takes its time is not waited for
    /// any more when the task is killed.
    pub async fn start(
        &self,
        spec: &ContainerSpec,
        folder: &Folder,
        user: Option<&User>,
        is_killed: impl Fn() -> bool,
    ) -> Result<Attached, StartError> {
        let engine = |error: EngineError| {
            let message = format!("Failed to run the docker container: {error}");
            StartError::Failed(Failure::runtime(message))
        };
        let creation = self.creation(spec, user).await;
        let mut creation = creation.map_err(StartError::Failed)?;
        if unified::is_unified(spec) {
            unified::begin(&self.client, &self.config.sandbox_directory, &mut creation).await?;
        }
        let minor = self.client.minor_version().await.map_err(engine)?;
        let invalid = |it: String| StartError::Failed(Failure::invalid(it));
        // Before anything is made for it.
        creation.suits(minor).map_err(invalid)?;
        let places = std::mem::take(&mut creation.places);
        let make = move || {
            let made = volumes::make_missing(&mut creation, &places);
            made.map(|()| (creation, places))
        };
        let (mut creation, places) = aside(make).await.map_err(invalid)?;
        let id = &spec.container_id;
        let pins = self.pins.hold(id, &mut creation, &places).await;
        // Until the container has started.
        let pins = pins.map_err(invalid)?;
        if !pins.is_empty() && creation.restarts() {
            let text = "the parameter 'restart' does not go with a volume from the sandbox: the engine would look \
                        for it under a name that is gone";
            return Err(invalid(text.to_owned()));
        }
        if creation.gpus > 0 {
            let ids = self.gpus.take(id, creation.gpus);
            creation.give_gpus(ids);
        }
        if creation.log_driver.is_none() {
            // Who has set another one on the engine collects the logs of all containers there. An
            // engine that does not say so is asked for the container all the same.
            let own = self.client.log_driver().await.ok().flatten();
            if own.is_some_and(|it| it != ENGINE_LOG_DRIVER) {
                creation.leave_log_driver();
            }
        }
        let body = creation.json(minor).map_err(invalid)?;
        // First, so that no event is missed.
        let wake = self.hub.register(&spec.container_id);
        let name = spec.docker_name();
        let platform = creation.platform.unwrap_or_default();
        let create = || self.client.create(&name, &platform, &body, &is_killed);
        let mut created = create().await;
        let mut certain = !created.as_ref().is_err_and(EngineError::leaves_doubt);
        if created.as_ref().is_err_and(EngineError::is_conflict) {
            // Left by a launch that died with an earlier agent; its name is ours.
            self.remove(&spec.container_id).await.map_err(engine)?;
            created = create().await;
            certain &= !created.as_ref().is_err_and(EngineError::leaves_doubt);
        }
        let mut relay = None;
        let result = match created {
            Ok(()) => {
                let terminal = creation.body.tty == Some(true);
                relay = self.relay(spec, folder, terminal).await;
                let started = self.client.start(&name, &is_killed);
                started.await.map_err(engine)
            }
            Err(EngineError::Refused {
                status: 404,
                message,
            }) if lacks_image(&message) => Err(StartError::NoImage),
            Err(error) => Err(engine(error)),
        };
        if let Err(failure) = result {
            // Nothing was made; asking the engine to remove it would only take time.
            if !matches!(failure, StartError::NoImage) {
                certain &= self.remove(&spec.container_id).await.is_ok();
            }
            if !certain {
                let id = spec.container_id.clone();
                tokio::spawn(remove_doubtful(self.client.clone(), id));
            }
            return Err(failure);
        }
        let started = match self.look(&name).await {
            Ok(Look::Running(inspect)) => Some(started(&inspect, spec)),
            // It ended at once: it ran all the same.
            Ok(_) => Some(Started {
                pid: 0,
                ip_addresses: Vec::new(),
                inspect: self.inspect_text(spec).await,
                started_ms: now_ms(),
            }),
            Err(_) => None,
        };
        Ok(self.attach(spec, folder, wake, started, relay))
    }

    /// Gives a running container other amounts.
    pub async fn resize(&self, spec: &ContainerSpec, amounts: &Amounts) -> Result<(), String> {
        let name = spec.docker_name();
        let mut update = ContainerUpdateBody {
            cpu_shares: Some(cgroups::shares(amounts.cpus, amounts.comes_last) as i64),
            ..Default::default()
        };
        if let Some(cpus) = amounts.cpu_quota(self.config.enable_cfs) {
            update.cpu_period = Some(cgroups::PERIOD_US as i64);
            update.cpu_quota = Some(cgroups::quota_us(cpus) as i64);
        }
        let inspect = self.client.inspect(&name);
        let inspect = inspect.await.map_err(|error| error.to_string())?;
        let before = inspect.host_config.and_then(|it| it.memory).unwrap_or(0);
        let memory = cgroups::memory_bytes(amounts.mem) as i64;
        if amounts.mem > 0.0 && before > 0 && memory > before {
            update.memory = Some(memory);
            // The engine's own measure for one that names none.
            update.memory_swap = Some(memory * 2);
        }
        let updated = self.client.call("update", async |docker| {
            docker.update_container(&name, update.clone()).await
        });
        updated.await.map_err(|error| error.to_string())
    }

    /// Starts what copies the output of a container that was made and not started. Without it
    /// the output comes from the engine's log.
    async fn relay(&self, spec: &ContainerSpec, folder: &Folder, terminal: bool) -> Option<Relay> {
        let socket = &self.config.socket;
        match Relay::start(&self.shim, socket, spec, folder, self.logs, terminal).await {
            Ok(relay) => Some(relay),
            Err(error) => {
                tracing::warn!(
                    container = spec.container_id,
                    error,
                    "no relay for its output"
                );
                None
            }
        }
    }

    fn attach(
        &self,
        spec: &ContainerSpec,
        folder: &Folder,
        wake: watch::Receiver<u64>,
        started: Option<Started>,
        relay: Option<Relay>,
    ) -> Attached {
        let (log_ended, ended) = watch::channel(None);
        let copy = logs::Copy {
            client: self.client.clone(),
            hub: self.hub.clone(),
            name: spec.docker_name(),
            sandbox: spec.sandbox.clone(),
            cursor_file: folder.file("cursor"),
            bounds: self.logs,
            streams: Streams::of(spec.container.as_ref()),
        };
        Attached {
            wake,
            log: Some(tokio::spawn(logs::copy(copy, relay, ended))),
            log_ended,
            folder: folder.clone(),
            started,
        }
    }

    async fn look(&self, name: &str) -> Result<Look, EngineError> {
        let inspect = self.client.inspect(name).await;
        let inspect = match inspect {
            Ok(inspect) => inspect,
            Err(error) if error.is_not_found() => return Ok(Look::Missing),
            Err(error) => return Err(error),
        };
        let state = inspect.state.clone().unwrap_or_default();
        if state.running == Some(true) {
            return Ok(Look::Running(Box::new(inspect)));
        }
        use bollard::models::ContainerStateStatusEnum as Status;
        if state.status == Some(Status::CREATED) {
            return Ok(Look::Created);
        }
        let finished = state.finished_at.as_deref().and_then(logs::parse_millis);
        Ok(Look::Ended {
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

    async fn inspect_text(&self, spec: &ContainerSpec) -> Option<String> {
        let name = spec.docker_name();
        let inspect = self.client.inspect(&name);
        told(&inspect.await.ok()?, spec)
    }

    /// Waits for the end of a container, carrying out orders meanwhile. `None` when `orders`
    /// was closed: the containerizer goes away, the container stays.
    pub async fn wait(
        &self,
        spec: &ContainerSpec,
        attached: &mut Attached,
        orders: &mut mpsc::Receiver<Order>,
    ) -> Option<(Exit, bool, u64)> {
        let name = spec.docker_name();
        let mut look_at: Option<Instant>;
        let (mut ordered, mut killing) = (false, false);
        // To many a server a second stop signal means "at once": an agent that was restarted
        // meanwhile does not repeat it.
        let told = attached.folder.file("told");
        let mut is_told = told.exists();
        let (found, finished_ms) = loop {
            attached.wake.borrow_and_update();
            match self.look(&name).await {
                Ok(Look::Running(inspect)) => {
                    self.know_gpus(spec, &inspect);
                    let state = inspect.state.unwrap_or_default();
                    let pause = match state.restarting {
                        // Without an event an engine gives up a restart that is ahead.
                        Some(true) if ordered => Some(LOOK_AGAIN),
                        _ if killing => Some(KILL_AGAIN),
                        _ => (ordered && !is_told).then_some(LOOK_AGAIN),
                    };
                    look_at = pause.map(|it| Instant::now() + it);
                }
                Ok(Look::Ended {
                    exit,
                    out_of_memory,
                    memory_limit,
                    finished_ms,
                }) => break ((exit, out_of_memory, memory_limit), finished_ms),
                Ok(Look::Created | Look::Missing) => break ((Exit::Unknown, false, 0), 0),
                // Not polling: the engine has just refused to say.
                Err(error) => {
                    tracing::warn!(container = name, %error, "docker inspect");
                    look_at = Some(Instant::now() + LOOK_AGAIN);
                }
            }
            loop {
                tokio::select! {
                    changed = attached.wake.changed() => match changed {
                        Ok(()) => break,
                        // Nobody keeps our registration: look without events, in time.
                        Err(_) => {
                            tokio::time::sleep(LOOK_AGAIN).await;
                            break;
                        }
                    },
                    order = orders.recv() => {
                        ordered = true;
                        killing |= order? == Order::Kill;
                        is_told |= self.stop(&name, killing, is_told, &told).await;
                        // No event comes from an engine that was restarted meanwhile.
                        look_at = Some(Instant::now() + LOOK_AGAIN);
                    }
                    () = until(look_at) => {
                        if ordered {
                            is_told |= self.stop(&name, killing, is_told, &told).await;
                        }
                        break;
                    }
                }
            }
        };
        // The next task may have them as soon as this one is known to have ended.
        self.gpus.forget(&spec.container_id);
        attached.drain(finished_ms).await;
        Some(found)
    }

    /// Sends SIGKILL, or the stop signal unless the container has had it, and writes that down in `told`. Whether the
    /// engine has taken one.
    async fn stop(&self, name: &str, killing: bool, is_told: bool, told: &Path) -> bool {
        let signal = killing.then_some("SIGKILL");
        let is_sent = (killing || !is_told) && self.signal(name, signal).await;
        if is_sent {
            let _ = std::fs::write(told, "");
        }
        is_sent
    }

    /// Which GPUs a container has that this agent did not start.
    fn know_gpus(&self, spec: &ContainerSpec, inspect: &ContainerInspectResponse) {
        if spec.amounts.gpus > 0.0 {
            let host = inspect.host_config.as_ref();
            let requests = host.and_then(|it| it.device_requests.as_ref());
            let requests = requests.into_iter().flatten();
            let ids = requests.flat_map(|it| it.device_ids.iter().flatten());
            let number = spec.amounts.gpus as usize;
            self.gpus.know(&spec.container_id, number, ids);
        }
    }

    /// Sends a signal, the image's own stop signal by default. Whether the engine has taken it.
    async fn signal(&self, name: &str, signal: Option<&str>) -> bool {
        let signal = match signal {
            Some(signal) => signal.to_owned(),
            None => {
                let inspect = self.client.inspect(name);
                // Another signal than its own would end it in another way than it wishes.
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
            // Ended already.
            Err(error) if error.is_conflict() || error.is_not_found() => false,
            Err(error) => {
                tracing::warn!(container = name, %error, "docker kill");
                false
            }
        }
    }

    /// Builds the one end of a container.
    pub fn termination(
        (exit, out_of_memory, memory_limit): (Exit, bool, u64),
        noticed: Option<Limitation>,
        killed: bool,
    ) -> Termination {
        let limitation = match noticed {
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

    /// Finds a container of an earlier agent.
    pub async fn find(&self, spec: &ContainerSpec, folder: &Folder) -> Result<Found, EngineError> {
        let wake = self.hub.register(&spec.container_id);
        let progress = folder.progress();
        match self.look(&spec.docker_name()).await {
            Ok(Look::Running(inspect)) => {
                let mut started = started(&inspect, spec);
                if progress.started_ms > 0 {
                    started.started_ms = progress.started_ms;
                }
                let relay = Relay::find(folder);
                let attached = self.attach(spec, folder, wake, Some(started), relay);
                Ok(Found::Running(attached))
            }
            Ok(Look::Ended {
                exit,
                out_of_memory,
                memory_limit,
                finished_ms,
            }) => {
                // What it wrote after the agent's death goes to the sandbox first.
                let relay = Relay::find(folder);
                let mut attached = self.attach(spec, folder, wake, None, relay);
                attached.drain(finished_ms).await;
                Ok(Found::Ended(Engine::termination(
                    (exit, out_of_memory, memory_limit),
                    progress.limitation,
                    progress.killed,
                )))
            }
            Ok(Look::Created | Look::Missing) if progress.started_ms == 0 => {
                self.remove(&spec.container_id).await?;
                Ok(Found::Nothing)
            }
            Ok(Look::Created | Look::Missing) => Ok(Found::Ended(Engine::termination(
                (Exit::Unknown, false, 0),
                progress.limitation,
                progress.killed,
            ))),
            Err(error) => {
                tracing::warn!(container = spec.container_id, %error, "waiting for docker");
                let relay = Relay::find(folder);
                Ok(Found::Running(self.attach(spec, folder, wake, None, relay)))
            }
        }
    }

    /// Returns the ids of all containers that are labelled with this owner.
    pub async fn list(&self, owner: &str) -> Result<Vec<String>, EngineError> {
        let options = ListContainersOptions {
            all: true,
            filters: Some(HashMap::from([(
                "label".into(),
                vec![format!("{OWNER_LABEL}={owner}")],
            )])),
            ..ListContainersOptions::default()
        };
        let all = self
            .client
            .call("list", async |docker| {
                docker.list_containers(Some(options)).await
            })
            .await?;
        Ok(all
            .into_iter()
            .filter_map(|it| it.labels?.remove(CONTAINER_LABEL))
            .collect())
    }

    /// Deletes a container, running or not; no error when it is gone.
    pub async fn remove(&self, id: &str) -> Result<(), EngineError> {
        match remove(&self.client, id).await {
            Ok(()) => Ok(()),
            // Gone, or going.
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Ends the registration for events.
    pub fn forget(&self, id: &str) {
        self.hub.forget(id);
        self.gpus.forget(id);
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
            cmd: Some(words_of(command)?),
            env: Some(
                crate::environment::of_command(command)
                    .map_err(|it| it.message)?
                    .into_iter()
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect(),
            ),
            // Without a user: it runs as the container does, as the task itself.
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
            // Its end is the end of the command.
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

    /// The engine cannot kill an exec, but it tells its process.
    async fn kill_exec(&self, id: &str) {
        // Asked again, it says whether the descriptor is that process's and not a later one's of its number.
        if let Some(pid) = self.exec_process(id).await
            && let Ok(process) = pidfd_open(pid, PidfdFlags::empty())
            && self.exec_process(id).await == Some(pid)
        {
            let _ = pidfd_send_signal(process, Signal::KILL);
        }
    }

    /// The process of an exec that runs.
    async fn exec_process(&self, id: &str) -> Option<Pid> {
        let state = self
            .client
            .call("inspect exec", async |docker| docker.inspect_exec(id).await)
            .await
            .ok()?;
        let pid = state.pid.filter(|_| state.running == Some(true))?;
        Pid::from_raw(i32::try_from(pid).ok()?)
    }
}

/// Whether the engine refuses a container because its image is not here: not at all, or for
/// another platform only.
fn lacks_image(message: &str) -> bool {
    let message = message.to_lowercase();
    message.contains("no such image") || message.contains("does not match the specified platform")
}

/// The words that a check's command comes to inside of a container.
fn words_of(command: &wire::CommandInfo) -> Result<Vec<String>, String> {
    let value = command.value.clone().ok_or("command.value is missing")?;
    if command.shell.unwrap_or(true) {
        return Ok(vec!["/bin/sh".into(), "-c".into(), value]);
    }
    // arguments[0] is argv[0], which the engine takes from the program.
    Ok([value]
        .into_iter()
        .chain(command.arguments.iter().skip(1).cloned())
        .collect())
}

/// Does what reads the disk where no other task waits for it: the disk may not answer.
async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    patiently(work).await.unwrap_or_else(Err)
}

/// Reads a file that a parameter names, with the rights of the task's user.
fn read_named(place: &Place, user: Option<&User>) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("a file that can be read: {error}");
    let file = match place.below.as_os_str().is_empty() {
        true => fetcher::open_as(&place.top, user).map_err(failed)?,
        false => Beneath::open(&place.top)
            .and_then(|it| it.read(&place.below))
            .map_err(|error| failed(error.into()))?,
    };
    // A device or a FIFO would never end.
    if !file.metadata().map_err(failed)?.is_file() {
        return Err("a regular file".into());
    }
    read_text(file).map_err(failed)
}

fn read_text(file: File) -> std::io::Result<String> {
    let mut text = String::new();
    file.take(MAX_TEXT).read_to_string(&mut text)?;
    Ok(text)
}

/// Credentials that the task fetched into its sandbox, as `docker pull` with the sandbox as
/// home directory would find them. Not through links that leave it: those files are not the
/// task's.
fn sandbox_config(sandbox: &Path) -> Option<String> {
    let sandbox = Beneath::open(sandbox).ok()?;
    [".docker/config.json", ".dockercfg"]
        .iter()
        .filter_map(|it| sandbox.existing(Path::new(it)))
        .find_map(|it| read_text(it).ok())
}

fn started(inspect: &ContainerInspectResponse, spec: &ContainerSpec) -> Started {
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
    Started {
        pid: state
            .and_then(|it| it.pid)
            .and_then(|it| u32::try_from(it).ok())
            .unwrap_or(0),
        ip_addresses,
        inspect: told(inspect, spec),
        started_ms: now_ms(),
    }
}

/// What frameworks and operators are told of a container: all that the engine says, but for the
/// values of secrets. Who did not ask for Docker is told nothing, as by Mesos.
fn told(inspect: &ContainerInspectResponse, spec: &ContainerSpec) -> Option<String> {
    if unified::is_unified(spec) {
        return None;
    }
    use wire::environment::variable::Type;
    let variables = spec.command.environment.iter().flat_map(|it| &it.variables);
    let secret: Vec<&str> = variables
        .filter(|it| it.r#type() == Type::Secret)
        .map(|it| it.name.as_str())
        .collect();
    let mut inspect = inspect.clone();
    let config = inspect.config.as_mut().and_then(|it| it.env.as_mut());
    for variable in config.into_iter().flatten() {
        let name = variable.split('=').next().unwrap_or_default();
        if secret.contains(&name) {
            *variable = format!("{name}=");
        }
    }
    serde_json::to_string(&[inspect]).ok()
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// All memory of the machine in bytes.
fn total_memory() -> u64 {
    use procfs::Current;
    procfs::Meminfo::current().map_or(0, |it| it.mem_total)
}

async fn remove(client: &Client, id: &str) -> Result<(), EngineError> {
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

/// Removes a container that the engine may still make: it did not answer, and carries out what
/// waited when it comes to life again. Should the agent end before, the container is an orphan
/// of its next start.
async fn remove_doubtful(client: Client, id: String) {
    let mut absences = 0;
    while absences < ABSENCES {
        tokio::time::sleep(DOUBT_INTERVAL).await;
        match remove(&client, &id).await {
            Ok(()) => return,
            Err(error) if error.is_not_found() => absences += 1,
            Err(error) => tracing::debug!(container = id, %error, "remove what may be there"),
        }
    }
}
