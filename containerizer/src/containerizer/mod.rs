//! The face of the crate: the map of containers and a driver task for each.
//!
//! A driver owns its container from launch (or re-attach) to its end and is the only one that
//! emits its events. Others reach it through its [`Handle`]: a kill is a value that only gets
//! stricter, so repeating one is harmless and none can be lost.

mod driver;
mod handle;
mod recovery;
mod usage;

pub(crate) use handle::ContainerHandle;

use crate::{
    config::ContainerizerConfig,
    docker::DockerBackend,
    error::ContainerizerError,
    event::{ContainerEvent, Exit},
    process::{self, ProcessLauncher},
    readers::OutputReaders,
    runtime::validate_id,
    runtime_dirs::RuntimeDirs,
    secrets::SecretFiles,
    spec::{ContainerSpec, ContainerizerKind, ResourceAmounts},
    trash::Trash,
};
use handle::ContainerPhase;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tepui_model::wire;
use tokio::sync::{OnceCell, mpsc};

/// How long the engine gets at start to say that it is there.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a look at a task may wait for the machine's own name to be looked up.
const DNS_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs containers. Cheap to clone; all clones are one.
#[derive(Clone)]
pub struct Containerizer {
    inner: Arc<ContainerizerInner>,
}

/// What all containers share.
pub(crate) struct ContainerizerInner {
    config: ContainerizerConfig,
    events: mpsc::Sender<ContainerEvent>,
    containers: Mutex<BTreeMap<String, Arc<ContainerHandle>>>,
    docker: Option<DockerBackend>,
    process: Option<ProcessLauncher>,
    unavailable: BTreeMap<&'static str, String>,
    readers: OutputReaders,
    host_addresses: OnceCell<Vec<IpAddr>>,
    secrets: SecretFiles,
    runtime_dirs: Arc<RuntimeDirs>,
    trash: Trash,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No critical section here can panic half-way through a change.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Containerizer {
    /// Looks what is there (engine, cgroups, namespaces) and gets ready. Call
    /// [`recover`](Containerizer::recover) next, before any launch.
    ///
    /// A containerizer that is wanted and not there is no error; see
    /// [`unavailable`](Containerizer::unavailable).
    ///
    /// # Errors
    /// When the runtime directory cannot be made.
    pub async fn new(
        config: ContainerizerConfig,
        events: mpsc::Sender<ContainerEvent>,
    ) -> Result<Containerizer, ContainerizerError> {
        let runtime_dirs = RuntimeDirs::create(&config)
            .map_err(ContainerizerError::file("create", &config.runtime_dir))?;
        let runtime_dirs = Arc::new(runtime_dirs);
        let mut unavailable = BTreeMap::new();
        let shim = match &config.process {
            Some(process) => process.shim.clone(),
            None => process::default_shim(),
        };
        let docker = config.docker.as_ref().map(|it| {
            DockerBackend::new(it, &config.owner, runtime_dirs.disk(), config.logs, shim)
        });
        match &docker {
            None => {
                unavailable.insert("docker", "disabled by --containerizers".to_owned());
            }
            Some(engine) => match tokio::time::timeout(PING_TIMEOUT, engine.ping()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    unavailable.insert("docker", error.to_string());
                }
                Err(_) => {
                    unavailable.insert("docker", "the Docker engine is not responding".to_owned());
                }
            },
        }
        let mut process = None;
        match &config.process {
            None => {
                unavailable.insert("process", "disabled by --containerizers".to_owned());
            }
            Some(process_config) => {
                let (owner, legacy_owner) = (&config.owner, config.legacy_owner.as_deref());
                match ProcessLauncher::new(
                    process_config,
                    owner,
                    legacy_owner,
                    &runtime_dirs,
                    config.logs,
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
        Ok(Containerizer {
            inner: Arc::new(ContainerizerInner {
                readers: OutputReaders::new(runtime_dirs.clone()),
                secrets: SecretFiles::new(&config.owner),
                trash: Trash::new(runtime_dirs.disk()),
                runtime_dirs,
                config,
                events,
                containers: Mutex::default(),
                docker,
                process,
                unavailable,
                host_addresses: OnceCell::new(),
            }),
        })
    }

    /// Why a containerizer is not there; `None` when it is.
    pub fn unavailable_reason(&self, kind: ContainerizerKind) -> Option<String> {
        self.inner.unavailable.get(kind_name(kind)).cloned()
    }

    /// Why processes have no limits of cpus and memory; `None` when they have, or when there
    /// are no processes.
    pub fn no_limits_reason(&self) -> Option<&str> {
        self.inner.process.as_ref()?.cgroups_error()
    }

    /// Starts to launch. The answer only says that the launch is on disk and under way;
    /// `Started` or `LaunchFailed` follows as an event.
    ///
    /// # Errors
    /// A bad or known id, a containerizer that is not there, or a full disk. No event follows.
    pub async fn launch(&self, spec: ContainerSpec) -> Result<(), ContainerizerError> {
        validate_id(&spec.container_id)?;
        let is_available = match spec.kind {
            ContainerizerKind::Docker => self.inner.docker.is_some(),
            ContainerizerKind::Process => self.inner.process.is_some(),
        };
        if !is_available {
            let reason = self.unavailable_reason(spec.kind).unwrap_or_default();
            return Err(ContainerizerError::Unavailable(spec.kind, reason));
        }
        let id = spec.container_id.clone();
        let dir = self.inner.runtime_dirs.choose(&id, spec.kind);
        let handle = Arc::new(ContainerHandle::new(dir, spec));
        {
            let mut containers = lock(&self.inner.containers);
            if containers.contains_key(&id) {
                return Err(ContainerizerError::Duplicate(id));
            }
            containers.insert(id.clone(), handle.clone());
        }
        if let Err(error) = handle.folder.create(&handle.spec) {
            // On a full disk the folder may be there without its record.
            let _ = handle.folder.remove();
            lock(&self.inner.containers).remove(&id);
            return Err(error);
        }
        // Refused ones do not count: on a full disk, what waits has to go.
        self.inner.trash.record_launch();
        let inner = self.inner.clone();
        let driver = tokio::spawn(inner.run_container(handle.clone()));
        *lock(&handle.driver) = Some(driver.abort_handle());
        Ok(())
    }

    /// Sends SIGTERM to the whole process tree and SIGKILL after the grace (the spec's
    /// `kill_grace` when `None`). Repeated, it can only shorten a running grace. The end comes
    /// as an event, with `killed` set. No effect on a container that has ended.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn kill(&self, id: &str, grace: Option<Duration>) -> Result<(), ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.kill(grace.unwrap_or(handle.spec.kill_grace), None);
        Ok(())
    }

    /// Gives a running container other amounts. As with Mesos, its hard limit of memory only rises: what it has it may be
    /// using.
    ///
    /// # Errors
    /// Unknown or not running, or the engine or the kernel refuses.
    pub async fn resize(
        &self,
        id: &str,
        amounts: &ResourceAmounts,
    ) -> Result<(), ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.require_running()?;
        *lock(&handle.amounts) = amounts.clone();
        let result = match (handle.spec.kind, &self.inner.docker, &self.inner.process) {
            (ContainerizerKind::Docker, Some(engine), _) => {
                engine.resize(&handle.spec, amounts).await
            }
            (ContainerizerKind::Process, _, Some(launcher)) => launcher.resize(id, amounts),
            _ => Ok(()),
        };
        result.map_err(ContainerizerError::Engine)
    }

    /// Kills at once, without grace.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn destroy(&self, id: &str) -> Result<(), ContainerizerError> {
        self.kill(id, Some(Duration::ZERO)).await
    }

    /// Forgets a container: kills it if it still runs, then deletes its Docker container, its
    /// cgroup and its runtime files; the sandbox stays. Call it once the end is durable at the
    /// agent. May be called twice and for unknown ids.
    ///
    /// # Errors
    /// When something could not be deleted; call again later.
    pub async fn remove(&self, id: &str) -> Result<(), ContainerizerError> {
        let Ok(handle) = self.inner.handle(id) else {
            return Ok(());
        };
        let mut ended = handle.ended.subscribe();
        if !*ended.borrow_and_update() {
            handle.kill(Duration::ZERO, None);
            // The sender lives in the handle that we hold.
            let _ = ended.wait_for(|it| *it).await;
        }
        self.inner.move_to_trash(&handle).await?;
        lock(&self.inner.containers).remove(id);
        Ok(())
    }

    /// Runs a command inside a running container, as its user and in its namespaces, and waits
    /// for it; it is killed when `timeout` passes.
    ///
    /// # Errors
    /// Unknown or not running, or the command cannot be started, or it took too long.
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

    /// Who reads the containers' output.
    pub fn readers(&self) -> &OutputReaders {
        &self.inner.readers
    }

    /// Whether a container has ended, with all that it wrote in its sandbox; `None` for one that
    /// is not known: not launched yet, or removed.
    pub fn has_ended(&self, id: &str) -> Option<bool> {
        let handle = self.inner.handle(id).ok()?;
        Some(*handle.ended.borrow())
    }

    /// Ids of all containers that are known and not removed.
    pub fn containers(&self) -> Vec<String> {
        lock(&self.inner.containers).keys().cloned().collect()
    }

    /// Lets go of every container without touching it, as the death of the agent would: no
    /// more events come. [`recover`](Containerizer::recover) of another one finds them again.
    pub fn detach(&self) {
        let containers = std::mem::take(&mut *lock(&self.inner.containers));
        for handle in containers.values() {
            if let Some(driver) = lock(&handle.driver).take() {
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
    }
}

impl ContainerizerInner {
    fn handle(&self, id: &str) -> Result<Arc<ContainerHandle>, ContainerizerError> {
        lock(&self.containers)
            .get(id)
            .cloned()
            .ok_or_else(|| ContainerizerError::NotFound(id.to_owned()))
    }

    pub(crate) async fn emit(&self, event: ContainerEvent) {
        // The receiver goes away with the agent only.
        let _ = self.events.send(event).await;
    }

    /// The addresses behind [`Config::hostname`]; none while they cannot be found out.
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
                    .exec(&handle.spec, &handle.folder, command, timeout)
                    .await
            }
            _ => Err("the container's containerizer is unavailable".into()),
        }
    }
}
