//! The face of the crate: the map of containers and a driver task for each.
//!
//! A driver owns its container from launch (or re-attach) to its end and is the only one that
//! emits its events. Others reach it through its [`Handle`]: a kill is a value that only gets
//! stricter, so repeating one is harmless and none can be lost.

mod driver;
mod handle;
mod recovery;
mod usage;

pub(crate) use handle::Handle;

use crate::{
    trash::Attic,
    config::Config,
    docker::Engine,
    error::Error,
    event::{ContainerEvent, Exit},
    runtime_dirs::Places,
    process::{self, Launcher},
    readers::Readers,
    runtime::validate_id,
    secrets::Secrets,
    spec::{Amounts, ContainerSpec, Kind},
};
use handle::Phase;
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
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs containers. Cheap to clone; all clones are one.
#[derive(Clone)]
pub struct Containerizer {
    inner: Arc<Inner>,
}

/// What all containers share.
pub(crate) struct Inner {
    config: Config,
    events: mpsc::Sender<ContainerEvent>,
    containers: Mutex<BTreeMap<String, Arc<Handle>>>,
    docker: Option<Engine>,
    process: Option<Launcher>,
    unavailable: BTreeMap<&'static str, String>,
    readers: Readers,
    host_addresses: OnceCell<Vec<IpAddr>>,
    secrets: Secrets,
    places: Arc<Places>,
    attic: Attic,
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
        config: Config,
        events: mpsc::Sender<ContainerEvent>,
    ) -> Result<Containerizer, Error> {
        let places = Places::make(&config).map_err(Error::file("create", &config.runtime_dir))?;
        let places = Arc::new(places);
        let mut unavailable = BTreeMap::new();
        let shim = match &config.process {
            Some(process) => process.shim.clone(),
            None => process::default_shim(),
        };
        let docker = config
            .docker
            .as_ref()
            .map(|it| Engine::new(it, &config.owner, places.disk(), config.logs, shim));
        match &docker {
            None => {
                unavailable.insert("docker", "switched off by --containerizers".to_owned());
            }
            Some(engine) => match tokio::time::timeout(PING_TIMEOUT, engine.ping()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    unavailable.insert("docker", error.to_string());
                }
                Err(_) => {
                    unavailable.insert("docker", "the engine does not answer".to_owned());
                }
            },
        }
        let mut process = None;
        match &config.process {
            None => {
                unavailable.insert("process", "switched off by --containerizers".to_owned());
            }
            Some(settings) => {
                let (owner, legacy_owner) = (&config.owner, config.legacy_owner.as_deref());
                match Launcher::new(settings, owner, legacy_owner, &places, config.logs).await {
                    Ok(launcher) => process = Some(launcher),
                    Err(error) => {
                        unavailable.insert("process", error);
                    }
                }
            }
        }
        Ok(Containerizer {
            inner: Arc::new(Inner {
                readers: Readers::new(places.clone()),
                secrets: Secrets::new(&config.owner),
                attic: Attic::new(places.disk()),
                places,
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
    pub fn unavailable(&self, kind: Kind) -> Option<String> {
        self.inner.unavailable.get(name(kind)).cloned()
    }

    /// Why processes have no limits of cpus and memory; `None` when they have, or when there
    /// are no processes.
    pub fn unlimited(&self) -> Option<&str> {
        self.inner.process.as_ref()?.unlimited()
    }

    /// Starts to launch. The answer only says that the launch is on disk and under way;
    /// `Started` or `LaunchFailed` follows as an event.
    ///
    /// # Errors
    /// A bad or known id, a containerizer that is not there, or a full disk. No event follows.
    pub async fn launch(&self, spec: ContainerSpec) -> Result<(), Error> {
        validate_id(&spec.container_id)?;
        let there = match spec.kind {
            Kind::Docker => self.inner.docker.is_some(),
            Kind::Process => self.inner.process.is_some(),
        };
        if !there {
            let reason = self.unavailable(spec.kind).unwrap_or_default();
            return Err(Error::Unavailable(spec.kind, reason));
        }
        let id = spec.container_id.clone();
        let folder = self.inner.places.choose(&id, spec.kind);
        let handle = Arc::new(Handle::new(folder, spec));
        {
            let mut containers = lock(&self.inner.containers);
            if containers.contains_key(&id) {
                return Err(Error::Duplicate(id));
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
        self.inner.attic.launched();
        let inner = self.inner.clone();
        let driver = tokio::spawn(inner.drive(handle.clone()));
        *lock(&handle.driver) = Some(driver.abort_handle());
        Ok(())
    }

    /// Sends SIGTERM to the whole process tree and SIGKILL after the grace (the spec's
    /// `kill_grace` when `None`). Repeated, it can only shorten a running grace. The end comes
    /// as an event, with `killed` set. No effect on a container that has ended.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn kill(&self, id: &str, grace: Option<Duration>) -> Result<(), Error> {
        let handle = self.inner.handle(id)?;
        handle.kill(grace.unwrap_or(handle.spec.kill_grace), None);
        Ok(())
    }

    /// Gives a running container other amounts. As with Mesos, its hard limit of memory only rises: what it has it may be
    /// using.
    ///
    /// # Errors
    /// Unknown or not running, or the engine or the kernel refuses.
    pub async fn resize(&self, id: &str, amounts: &Amounts) -> Result<(), Error> {
        let handle = self.inner.handle(id)?;
        handle.running()?;
        *lock(&handle.amounts) = amounts.clone();
        let resized = match (handle.spec.kind, &self.inner.docker, &self.inner.process) {
            (Kind::Docker, Some(engine), _) => engine.resize(&handle.spec, amounts).await,
            (Kind::Process, _, Some(launcher)) => launcher.resize(id, amounts),
            _ => Ok(()),
        };
        resized.map_err(Error::Engine)
    }

    /// Kills at once, without grace.
    ///
    /// # Errors
    /// An unknown container.
    pub async fn destroy(&self, id: &str) -> Result<(), Error> {
        self.kill(id, Some(Duration::ZERO)).await
    }

    /// Forgets a container: kills it if it still runs, then deletes its Docker container, its
    /// cgroup and its runtime files; the sandbox stays. Call it once the end is durable at the
    /// agent. May be called twice and for unknown ids.
    ///
    /// # Errors
    /// When something could not be deleted; call again later.
    pub async fn remove(&self, id: &str) -> Result<(), Error> {
        let Ok(handle) = self.inner.handle(id) else {
            return Ok(());
        };
        let mut ended = handle.ended.subscribe();
        if !*ended.borrow_and_update() {
            handle.kill(Duration::ZERO, None);
            // The sender lives in the handle that we hold.
            let _ = ended.wait_for(|it| *it).await;
        }
        self.inner.put_aside(&handle).await?;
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
    ) -> Result<Exit, Error> {
        let handle = self.inner.handle(id)?;
        handle.running()?;
        self.inner
            .exec(&handle, command, timeout)
            .await
            .map_err(|cause| Error::Exec(id.to_owned(), cause))
    }

    /// Who reads the containers' output.
    pub fn readers(&self) -> &Readers {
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
        self.inner.places.leave();
        if let Some(launcher) = &self.inner.process {
            launcher.leave();
        }
    }
}

fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Docker => "docker",
        Kind::Process => "process",
    }
}

impl Inner {
    fn handle(&self, id: &str) -> Result<Arc<Handle>, Error> {
        lock(&self.containers)
            .get(id)
            .cloned()
            .ok_or_else(|| Error::NotFound(id.to_owned()))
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
        let look_up = async || match tokio::net::lookup_host((name.as_str(), 0)).await {
            Ok(found) => Ok(found.map(|it| it.ip()).collect()),
            Err(error) => Err(error),
        };
        let found = self.host_addresses.get_or_try_init(look_up);
        match tokio::time::timeout(LOOK_UP_TIMEOUT, found).await {
            Ok(Ok(found)) => found.clone(),
            _ => Vec::new(),
        }
    }

    pub(crate) async fn exec(
        &self,
        handle: &Handle,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, String> {
        handle.running().map_err(|it| it.to_string())?;
        match (handle.spec.kind, &self.docker, &self.process) {
            (Kind::Docker, Some(engine), _) => engine.exec(&handle.spec, command, timeout).await,
            (Kind::Process, _, Some(launcher)) => {
                launcher
                    .exec(&handle.spec, &handle.folder, command, timeout)
                    .await
            }
            _ => Err("its containerizer is not there".into()),
        }
    }
}
