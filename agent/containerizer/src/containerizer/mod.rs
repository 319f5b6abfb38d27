//! The crate's entry point: the container map, and a driver task for each container.
//!
//! A driver owns its container from launch (or reattach) until exit, and is the only source of its
//! events. Other code reaches it through its [`ContainerHandle`]. A kill request is a value that
//! only ever becomes stricter, so kills are idempotent and cannot be lost.

mod core_assignment;
mod description;
mod disk_space;
mod driver;
mod freezing;
mod gpu_assignment;
mod handle;
mod images;
mod isolation;
mod nesting;
mod networks;
mod ports;
mod recovery;
mod results;
mod sessions;
mod shutdown;
mod usage;

pub use description::ContainerDescription;
pub use disk_space::ContainerFiles;
pub use freezing::{FreezeError, FrozenContainers};
pub(crate) use handle::ContainerHandle;
pub use handle::SandboxPreparation;

use crate::{
    cgroups::{protection::MemoryProtection, shared_parent::SharedParent},
    config::ContainerizerConfig,
    cores::CoreAllocator,
    docker::{self, DockerBackend, PauseContainers},
    error::ContainerizerError,
    event::{ContainerEvent, Exit},
    fetcher::{Fetcher, FetcherConfig},
    gpus::Gpus,
    images::{Provisioner, image_of},
    isolation::IpcNamespaces,
    network::Networks,
    process::{self, ProcessLauncher},
    readers::OutputReaders,
    runtime::validate_id,
    runtime_dirs::RuntimeDirs,
    secrets::SecretFiles,
    spec::{ContainerSpec, ContainerizerKind, ResourceAmounts},
    trash::Trash,
    volume_plugins::VolumePlugins,
};
use handle::ContainerPhase;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_image_runtimes::AgentRuntimes;
use tepui_model::wire;
use tokio::sync::{OnceCell, Semaphore, mpsc};

/// Timeout for the ping to the Docker engine at startup.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a probe waits for the host name to be resolved.
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Launches and manages containers. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct Containerizer {
    inner: Arc<ContainerizerInner>,
}

/// State shared by all containers.
pub(crate) struct ContainerizerInner {
    config: ContainerizerConfig,
    events: mpsc::Sender<ContainerEvent>,
    containers: Mutex<BTreeMap<String, Arc<ContainerHandle>>>,
    docker: Option<DockerBackend>,
    expects_engine: bool,
    process: Option<ProcessLauncher>,
    provisioner: Option<Provisioner>,
    /// `None` without cgroup v2.
    memory_protection: Option<MemoryProtection>,
    unavailable: BTreeMap<&'static str, String>,
    readers: OutputReaders,
    host_addresses: OnceCell<Vec<IpAddr>>,
    fetcher: Fetcher,
    gpus: Arc<Gpus>,
    cores: CoreAllocator,
    /// Its one permit is held while tasks are moved between CPUs.
    cpu_moves: Semaphore,
    secrets: SecretFiles,
    networks: Arc<Networks>,
    ipc_namespaces: IpcNamespaces,
    volume_plugins: VolumePlugins,
    runtime_dirs: Arc<RuntimeDirs>,
    trash: Trash,
    failed_removals: AtomicU64,
}

impl Containerizer {
    /// Detects the available features (Docker engine, cgroups, namespaces) and creates the
    /// containerizer. Call [`recover`](Containerizer::recover) next, before any launch.
    ///
    /// An enabled containerizer that is unavailable is not an error; see
    /// [`unavailable_reason`](Containerizer::unavailable_reason).
    ///
    /// # Errors
    /// Fails if the runtime directory cannot be created, or the host cannot run the provisioner.
    pub async fn new(
        mut config: ContainerizerConfig,
        events: mpsc::Sender<ContainerEvent>,
    ) -> Result<Containerizer, ContainerizerError> {
        let runtime_dirs = RuntimeDirs::create(&config)
            .map_err(ContainerizerError::file("create", &config.runtime_dir))?;
        let runtime_dirs = Arc::new(runtime_dirs);
        let mut unavailable = BTreeMap::new();
        if let Some(docker) = &config.docker
            && !docker::detect_engine(&docker.socket, &runtime_dirs)?
            && docker.is_optional
            && config.images.is_some()
        {
            let reason = "no Docker engine was installed when the agent started";
            unavailable.insert("docker", reason.to_owned());
            config.docker = None;
        }
        let shim = match &config.process {
            Some(process) => process.shim.clone(),
            None => process::default_shim(),
        };
        let shared_parent = config.slice_hierarchy.as_deref().and_then(|hierarchy| {
            let root = config.process.as_ref().map(|it| it.cgroups_root.as_str());
            SharedParent::open(hierarchy, root).unwrap_or_else(|error| {
                tracing::info!(%error, "tasks cannot share a parent cgroup");
                None
            })
        });
        let gpus = Gpus::start(config.gpus.clone(), config.manage_gpus);
        let docker = config.docker.as_ref().map(|it| {
            DockerBackend::new(
                it,
                &config.owner,
                runtime_dirs.disk(),
                config.logs,
                shim,
                shared_parent.clone(),
                gpus.clone(),
            )
        });
        match docker.as_ref().zip(config.docker.as_ref()) {
            None => {
                let reason = unavailable.entry("docker");
                reason.or_insert_with(|| "disabled by --containerizers".to_owned());
            }
            Some((engine, docker_config)) => {
                match tokio::time::timeout(PING_TIMEOUT, engine.ping()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => {
                        unavailable.insert("docker", error.to_string());
                    }
                    Err(_) => {
                        let reason = format!(
                            "the Docker engine is not responding at --docker_socket={}",
                            docker_config.socket.display()
                        );
                        unavailable.insert("docker", reason);
                    }
                }
            }
        }
        // Tasks keep running while the engine restarts, and are lost if their agent stays away.
        if docker.is_some()
            && let Some(reason) = unavailable.get("docker")
            && (runtime_dirs.read_specs()?.iter()).any(|it| it.kind == ContainerizerKind::Docker)
        {
            tracing::warn!(reason, "recovering Docker tasks without their engine");
            unavailable.remove("docker");
        }
        // Beside native images, the backend exists only if an engine does. Otherwise Docker is
        // optional, and a host on which it has never answered is healthy.
        let expects_engine =
            docker.is_some() && (config.images.is_some() || !unavailable.contains_key("docker"));
        let mut process = None;
        match &config.process {
            None => {
                unavailable.insert("process", "disabled by --containerizers".to_owned());
            }
            Some(process_config) => {
                let (owner, legacy_owner) = (&config.owner, config.legacy_owner.as_deref());
                // Running tasks keep their images after `--image_runtime=native` is removed.
                let has_images = config.images.is_some()
                    || runtime_dirs
                        .read_specs()?
                        .iter()
                        .any(|it| image_of(it).is_some());
                match ProcessLauncher::new(
                    process_config,
                    owner,
                    legacy_owner,
                    shared_parent.as_ref(),
                    &runtime_dirs,
                    config.logs,
                    has_images,
                )
                .await
                {
                    Ok(launcher) => process = Some(launcher),
                    Err(error) => {
                        unavailable.insert("process", error);
                    }
                }
            }
        }
        let shim = config
            .process
            .as_ref()
            .map(|process| process.shim.as_path());
        let open_store = |images| Provisioner::open(images, shim);
        let provisioner = config.images.as_ref().map(open_store).transpose();
        let provisioner = provisioner.map_err(ContainerizerError::NoProvisioner)?;
        if provisioner.is_some() && !process.as_ref().is_some_and(|it| it.has_namespaces()) {
            let reason = unavailable.remove("process");
            let reason = reason.unwrap_or("the agent cannot create PID namespaces".into());
            return Err(ContainerizerError::NoProvisioner(reason));
        }
        let networks = Networks::open(&config.network, docker.as_ref().map(PauseContainers::new))
            .map_err(ContainerizerError::file("read", &config.network.state_dir))?;
        tokio::spawn(Networks::keep_repaired(Arc::downgrade(&networks)));
        let parents = process.iter().flat_map(ProcessLauncher::protected_parents);
        let slice = shared_parent.and_then(|it| it.slice().cloned());
        let memory_protection = MemoryProtection::start(slice, parents.collect());
        let fetcher = Fetcher::new(FetcherConfig {
            closed_subnets: networks.virtual_networks.closed_subnets.clone(),
            ..config.fetcher.clone()
        });
        let containerizer = Containerizer {
            inner: Arc::new(ContainerizerInner {
                networks,
                gpus,
                cores: CoreAllocator::new(config.cores.clone().unwrap_or_default()),
                cpu_moves: Semaphore::new(1),
                readers: OutputReaders::new(runtime_dirs.clone()),
                secrets: SecretFiles::new(&config.owner),
                volume_plugins: VolumePlugins::new(
                    &config.volume_records_dir,
                    &config.volume_plugin_dirs,
                ),
                fetcher,
                ipc_namespaces: IpcNamespaces::new(runtime_dirs.disk()),
                trash: Trash::new(runtime_dirs.disk()),
                failed_removals: AtomicU64::new(0),
                runtime_dirs,
                config,
                events,
                containers: Mutex::default(),
                docker,
                expects_engine,
                process,
                provisioner,
                memory_protection,
                unavailable,
                host_addresses: OnceCell::new(),
            }),
        };
        if let Some(config) = containerizer.inner.config.port_watch.clone() {
            tokio::spawn(ports::watch(Arc::downgrade(&containerizer.inner), config));
        }
        Ok(containerizer)
    }

    /// Returns why the containerizer of this kind is unavailable, or `None` if it is available.
    pub fn unavailable_reason(&self, kind: ContainerizerKind) -> Option<String> {
        self.inner.unavailable.get(kind_name(kind)).cloned()
    }

    /// Returns what runs images on this agent.
    pub fn runtimes(&self) -> AgentRuntimes {
        match (&self.inner.provisioner, &self.inner.docker) {
            (None, _) => AgentRuntimes::Engine,
            (Some(_), Some(_)) => AgentRuntimes::Both,
            (Some(_), None) => AgentRuntimes::Native,
        }
    }

    /// Returns whether the agent has an engine at which it expects an answer.
    pub fn expects_engine(&self) -> bool {
        self.inner.expects_engine
    }

    /// Returns whether the Docker engine answers within a few seconds, or `None` if Docker is disabled.
    pub async fn ping_engine(&self) -> Option<bool> {
        Some(self.inner.docker.as_ref()?.refresh().await)
    }

    /// Returns where the Docker engine stores images and containers, once it has answered
    /// [`ping_engine`](Containerizer::ping_engine). The path need not exist for this process.
    pub fn engine_data_root(&self) -> Option<PathBuf> {
        self.inner.docker.as_ref()?.data_root()
    }

    /// Returns why CPU and memory limits cannot be enforced for process tasks. Returns `None` if
    /// they can, or if process tasks are unavailable.
    pub fn no_limits_reason(&self) -> Option<&str> {
        self.inner.process.as_ref()?.cgroups_error()
    }

    /// Returns the `containerizer/fetcher/*` metrics by name.
    pub fn fetcher_metrics(&self) -> [(&'static str, f64); 4] {
        self.inner.fetcher.metrics()
    }

    /// Starts launching a container. Success only means that the launch is checkpointed and in
    /// progress; a `Started` or `LaunchFailed` event follows.
    ///
    /// # Errors
    /// Fails if the id is invalid or in use, the parent is not running, the containerizer is
    /// unavailable, or the disk is full.
    /// No event follows an error.
    pub async fn launch(&self, spec: ContainerSpec) -> Result<(), ContainerizerError> {
        self.launch_after(spec, None).await
    }

    /// Like [`launch`](Containerizer::launch). The command starts once `preparation` has succeeded.
    ///
    /// # Errors
    /// The same.
    pub async fn launch_after(
        &self,
        spec: ContainerSpec,
        preparation: Option<SandboxPreparation>,
    ) -> Result<(), ContainerizerError> {
        validate_id(&spec.container_id)?;
        let is_available = match spec.kind {
            ContainerizerKind::Docker => self.inner.docker.is_some(),
            ContainerizerKind::Process => self.inner.process.is_some(),
            ContainerizerKind::Group => true,
        };
        if !is_available {
            let reason = self.unavailable_reason(spec.kind).unwrap_or_default();
            return Err(ContainerizerError::Unavailable(spec.kind, reason));
        }
        let id = spec.container_id.clone();
        let dir = self.inner.runtime_dirs.choose(&id, spec.kind);
        let handle = Arc::new(ContainerHandle::new(dir, spec, &self.inner.config));
        *handle.preparation.lock() = preparation;
        {
            let mut containers = self.inner.containers.lock();
            if containers.contains_key(&id) {
                return Err(ContainerizerError::Duplicate(id));
            }
            if let Some(parent) = &handle.spec.parent {
                nesting::check_parent(&containers, parent)?;
            }
            containers.insert(id.clone(), handle.clone());
        }
        if let Err(error) = handle.container_dir.create(&handle.spec) {
            // On a full disk, the directory may have been created without its launch record.
            let _ = handle.container_dir.remove();
            self.inner.containers.lock().remove(&id);
            return Err(error);
        }
        // Rejected launches must not postpone deletion: on a full disk, the trash has to be
        // emptied.
        self.inner.trash.record_launch();
        let inner = self.inner.clone();
        let driver = tokio::spawn(inner.run_container(handle.clone()));
        *handle.driver.lock() = Some(driver.abort_handle());
        Ok(())
    }

    /// Sends SIGTERM to the whole process tree, then SIGKILL after the grace period (the spec's
    /// `kill_grace` if `None`). Repeated calls can only shorten the grace period. The exit is
    /// reported as an event with `killed` set. Has no effect on a container that has exited.
    ///
    /// # Errors
    /// Fails if the container is unknown.
    pub async fn kill(&self, id: &str, grace: Option<Duration>) -> Result<(), ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.kill(grace.unwrap_or(handle.spec.kill_grace), None);
        Ok(())
    }

    /// Updates the resources of a running container. As in Mesos, the hard memory limit is never
    /// lowered, because the container may be using that memory.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running, or if the engine or kernel rejects the
    /// update.
    pub async fn resize(
        &self,
        id: &str,
        amounts: &ResourceAmounts,
    ) -> Result<(), ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.require_running()?;
        *handle.amounts.lock() = amounts.clone();
        handle.was_resized.store(true, Ordering::Release);
        let resized = match (handle.spec.kind, &self.inner.docker, &self.inner.process) {
            (ContainerizerKind::Docker, Some(engine), _) => engine
                .resize(&handle.spec, amounts)
                .await
                .map_err(ContainerizerError::Engine),
            (ContainerizerKind::Process, _, Some(launcher)) => launcher
                .resize(&handle, amounts)
                .map_err(ContainerizerError::Cgroup),
            _ => Ok(()),
        };
        self.inner.refresh_memory_protection();
        resized
    }

    /// Kills a container immediately, without a grace period.
    ///
    /// # Errors
    /// Fails if the container is unknown.
    pub async fn destroy(&self, id: &str) -> Result<(), ContainerizerError> {
        self.kill(id, Some(Duration::ZERO)).await
    }

    /// Removes a container: kills it if it is still running, then deletes its Docker container,
    /// cgroup and runtime files. The sandbox is kept. Call this once the agent has checkpointed the
    /// exit. Idempotent, and succeeds for unknown ids.
    ///
    /// # Errors
    /// Fails if something could not be deleted; retry later.
    pub async fn remove(&self, id: &str) -> Result<(), ContainerizerError> {
        let Ok(handle) = self.inner.handle(id) else {
            return Ok(());
        };
        let mut ended = handle.ended.subscribe();
        if !*ended.borrow_and_update() {
            handle.kill(Duration::ZERO, None);
            // Cannot fail: the sender is owned by `handle`.
            let _ = ended.wait_for(|it| *it).await;
        }
        if let Err(error) = self.inner.move_to_trash(&handle).await {
            self.inner.failed_removals.fetch_add(1, Ordering::Relaxed);
            return Err(error);
        }
        self.inner.containers.lock().remove(id);
        Ok(())
    }

    /// Returns how many calls of [`remove`](Containerizer::remove) have failed.
    pub fn failed_removals(&self) -> u64 {
        self.inner.failed_removals.load(Ordering::Relaxed)
    }

    /// Returns the durations of the last 1000 successful image pulls of each runtime.
    pub fn image_pull_times(&self) -> Vec<Duration> {
        let docker = self.inner.docker.iter().map(|it| &it.pull_times);
        let native = self.inner.provisioner.iter().map(|it| &it.pull_times);
        docker.chain(native).flat_map(|it| it.samples()).collect()
    }

    /// Runs a command inside a running container, as its user and in its namespaces, and waits for
    /// it to exit. The command is killed after `timeout`.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running, or if the command cannot be started or
    /// times out.
    pub async fn exec(
        &self,
        id: &str,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.require_running()?;
        self.inner
            .exec(&handle, command, timeout)
            .await
            .map_err(|cause| ContainerizerError::Exec(id.to_owned(), cause))
    }

    /// Returns the registry of readers of container output.
    pub fn readers(&self) -> &OutputReaders {
        &self.inner.readers
    }

    /// Returns whether a container has exited and all of its output is in the sandbox. Returns
    /// `None` if it has not been launched yet or has been removed.
    pub fn has_ended(&self, id: &str) -> Option<bool> {
        let handle = self.inner.handle(id).ok()?;
        Some(*handle.ended.borrow())
    }

    /// Returns the ids of all containers that have not been removed.
    pub fn containers(&self) -> Vec<String> {
        self.inner.containers.lock().keys().cloned().collect()
    }

    /// Detaches from all containers and leaves them running, as an agent crash would. No more
    /// events are emitted. Another instance can reattach with [`recover`](Containerizer::recover).
    pub fn detach(&self) {
        let containers = std::mem::take(&mut *self.inner.containers.lock());
        for handle in containers.values() {
            if let Some(driver) = handle.driver.lock().take() {
                driver.abort();
            }
        }
        self.inner.runtime_dirs.remove_if_empty();
        if let Some(launcher) = &self.inner.process {
            launcher.remove_agent_cgroups();
        }
    }
}

fn kind_name(kind: ContainerizerKind) -> &'static str {
    match kind {
        ContainerizerKind::Docker => "docker",
        ContainerizerKind::Process => "process",
        ContainerizerKind::Group => "group",
    }
}

impl ContainerizerInner {
    fn handle(&self, id: &str) -> Result<Arc<ContainerHandle>, ContainerizerError> {
        self.containers
            .lock()
            .get(id)
            .cloned()
            .ok_or_else(|| ContainerizerError::NotFound(id.to_owned()))
    }

    fn refresh_memory_protection(&self) {
        if let Some(protection) = &self.memory_protection {
            protection.refresh();
        }
    }

    pub(crate) async fn emit(&self, event: ContainerEvent) {
        // The receiver is dropped only when the agent shuts down.
        let _ = self.events.send(event).await;
    }

    /// Returns whether a container's engine is down, or has been since shortly before `start`.
    pub(crate) async fn had_engine_outage(&self, spec: &ContainerSpec, start: Instant) -> bool {
        match (spec.kind, &self.docker) {
            (ContainerizerKind::Docker, Some(engine)) => engine.had_outage_since(start).await,
            _ => false,
        }
    }

    /// Returns [`ContainerizerConfig::hostname`].
    pub(crate) fn host_name(&self) -> Option<&str> {
        self.config.hostname.as_deref()
    }

    /// Resolves [`ContainerizerConfig::hostname`]. Returns no addresses while the lookup fails or
    /// times out.
    pub(crate) async fn host_addresses(&self) -> Vec<IpAddr> {
        let Some(name) = &self.config.hostname else {
            return Vec::new();
        };
        let resolve = async || match tokio::net::lookup_host((name.as_str(), 0)).await {
            Ok(addresses) => Ok(addresses.map(|it| it.ip()).collect()),
            Err(error) => Err(error),
        };
        let addresses = self.host_addresses.get_or_try_init(resolve);
        match tokio::time::timeout(DNS_LOOKUP_TIMEOUT, addresses).await {
            Ok(Ok(addresses)) => addresses.clone(),
            _ => Vec::new(),
        }
    }

    pub(crate) async fn exec(
        &self,
        handle: &ContainerHandle,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, String> {
        handle.require_running().map_err(|it| it.to_string())?;
        match (handle.spec.kind, &self.docker, &self.process) {
            (ContainerizerKind::Docker, Some(engine), _) => {
                engine.exec(&handle.spec, command, timeout).await
            }
            (ContainerizerKind::Process, _, Some(launcher)) => {
                launcher
                    .exec(&handle.spec, &handle.container_dir, command, timeout)
                    .await
            }
            (kind, _, _) => {
                let reason = self.unavailable.get(kind_name(kind)).cloned();
                Err(ContainerizerError::Unavailable(kind, reason.unwrap_or_default()).to_string())
            }
        }
    }
}
