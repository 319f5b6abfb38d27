//! The Docker containerizer: runs tasks as Docker containers through the Docker Engine API.

mod container_info;
pub mod create_request;
mod credentials;
mod engine;
mod events;
mod exec;
mod exec_processes;
mod images;
mod inspect;
mod kernel_log;
mod launch;
mod logs;
pub mod mapping;
#[cfg(test)]
mod mock_engine_tests;
mod native;
mod outputs;
pub mod parameters;
mod pause;
mod pause_image;
mod placement;
mod presence;
mod pull;
mod pull_credentials;
mod pull_times;
mod relay;
mod removal;
mod session;
mod supervise;
mod task_files;
mod unified;
mod volume_owner;
mod volume_pins;
mod volumes;

pub(crate) use engine::EngineError;
pub(crate) use inspect::EngineDirs;
pub(crate) use launch::StartError;
pub(crate) use mapping::{build_environment, check_host_port};
pub(crate) use native::read_env_files;
pub use native::to_native_spec;
pub(crate) use pause::{PAUSE_SUFFIX, PauseContainers};
pub(crate) use presence::detect_engine;
pub use presence::is_engine_installed;
pub(crate) use pull::{DOCKER_HUB, parse_reference};
pub(crate) use pull_credentials::PullCredentials;
pub(crate) use pull_times::PullTimes;
pub(crate) use relay::kill as kill_relay;
pub(crate) use supervise::{AttachedContainer, RecoveredDockerContainer, StopRequest};
pub use tepui_image_runtimes::find_engine_setting;
pub(crate) use unified::{MESOS_BRIDGE_NETWORK, is_unified, to_docker_spec};
pub(crate) use volume_owner::give_volume;

use crate::{
    cgroups::{self, shared_parent::SharedParent},
    config::{DockerConfig, LogLimits},
    gpus::Gpus,
    spec::{ContainerSpec, ResourceAmounts},
};
use bollard::models::ContainerUpdateBody;
use engine::EngineClient;
use events::EventHub;
use mapping::HostInfo;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::JoinHandle;
use volume_pins::VolumePinner;

/// Creates, watches, stops and recovers Docker containers.
pub(crate) struct DockerBackend {
    client: EngineClient,
    events: EventHub,
    config: DockerConfig,
    owner: String,
    host_info: HostInfo,
    log_limits: LogLimits,
    shim: PathBuf,
    /// The parent of the containers; `None` leaves the choice to the engine.
    shared_parent: Option<SharedParent>,
    volume_pinner: VolumePinner,
    gpus: Arc<Gpus>,
    event_task: JoinHandle<()>,
    /// The engine's data root when it last answered.
    data_root: Mutex<Option<PathBuf>>,
    pub(crate) pull_times: pull_times::PullTimes,
    pub(crate) images: images::PulledImages,
}

impl Drop for DockerBackend {
    fn drop(&mut self) {
        self.event_task.abort();
    }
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
        shared_parent: Option<SharedParent>,
        gpus: Arc<Gpus>,
    ) -> DockerBackend {
        let client = EngineClient::new(config.socket.clone(), config.call_timeout);
        let events = EventHub::default();
        let event_task = tokio::spawn(events.clone().run(client.clone(), events::LIST_INTERVAL));
        // 0 if unknown; every burstable task then gets an `oom_score_adj` of 999.
        let memory = total_memory();
        DockerBackend {
            images: images::PulledImages::load(client.clone(), config),
            client,
            events,
            config: config.clone(),
            owner: owner.to_owned(),
            host_info: HostInfo { memory },
            log_limits,
            shim,
            shared_parent,
            volume_pinner: VolumePinner::new(runtime_dir, &config.socket),
            gpus,
            event_task,
            data_root: Mutex::default(),
            pull_times: pull_times::PullTimes::default(),
        }
    }

    /// Checks that the engine responds.
    pub async fn ping(&self) -> Result<(), EngineError> {
        self.client.ping().await
    }

    /// Returns whether the engine answers within a few seconds, and learns its data root.
    pub async fn refresh(&self) -> bool {
        let answers = self.client.answers().await;
        if answers && let Ok(settings) = self.client.settings().await {
            *self.data_root.lock() = settings.data_root;
        }
        answers
    }

    /// Returns whether the engine runs its containers in a user namespace.
    pub async fn remaps_users(&self) -> bool {
        let settings = self.client.settings().await;
        settings.is_ok_and(|settings| settings.remaps_users)
    }

    /// Returns whether the engine is down, or has been since shortly before `start`.
    pub async fn had_outage_since(&self, start: std::time::Instant) -> bool {
        self.client.had_outage_since(start).await
    }

    /// Returns the data root as of the last [`refresh`](Self::refresh).
    pub fn data_root(&self) -> Option<PathBuf> {
        self.data_root.lock().clone()
    }

    /// Moves a running container to these CPUs, unless its parameters have chosen some.
    pub async fn set_cpus(&self, spec: &ContainerSpec, cpus: String) -> Result<(), EngineError> {
        if chooses_cpus(spec) {
            return Ok(());
        }
        let name = spec.docker_name();
        let mut update = ContainerUpdateBody {
            cpuset_cpus: Some(cpus),
            ..Default::default()
        };
        if self.shared_parent.as_ref().is_some_and(SharedParent::is_v2) {
            let host = self.client.inspect(&name).await?.host_config;
            placement::repeat_memory_limits(&mut update, &host.unwrap_or_default());
        }
        let updated = self.client.call("update", async |docker| {
            docker.update_container(&name, update.clone()).await
        });
        updated.await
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
        let host = inspect.host_config.unwrap_or_default();
        let current_memory = host.memory.unwrap_or(0);
        let memory = cgroups::memory_bytes(amounts.mem) as i64;
        if amounts.mem > 0.0 && current_memory > 0 && memory > current_memory {
            update.memory = Some(memory);
            if host.memory_reservation == host.memory {
                update.memory_reservation = Some(memory);
            }
            // Twice the memory limit is Docker's default for memory plus swap.
            update.memory_swap = Some(memory * 2);
        }
        if self.shared_parent.as_ref().is_some_and(SharedParent::is_v2) {
            placement::repeat_memory_limits(&mut update, &host);
        }
        let updated = self.client.call("update", async |docker| {
            docker.update_container(&name, update.clone()).await
        });
        updated.await.map_err(|error| error.to_string())?;
        let pid = inspect.state.and_then(|it| it.pid).unwrap_or(0) as u32;
        self.correct_cpu_weight(&name, pid, update.cpu_shares).await;
        Ok(())
    }

    /// Returns whether a launch in this process has got as far as creating its container.
    pub fn may_have_created(&self, id: &str) -> bool {
        self.events.is_registered(id)
    }

    /// Unregisters a container from events.
    pub fn unregister(&self, id: &str) {
        self.events.unregister(id);
    }
}

/// Returns the host's total memory in bytes, or 0 if unknown.
fn total_memory() -> u64 {
    use procfs::Current;
    procfs::Meminfo::current().map_or(0, |it| it.mem_total)
}

/// Returns whether a container without cores of its own has the parameter `cpuset-cpus`.
fn chooses_cpus(spec: &ContainerSpec) -> bool {
    let docker = spec
        .container
        .iter()
        .flat_map(|container| &container.docker);
    let mut parameters = docker.flat_map(|docker| &docker.parameters);
    spec.amounts.cores == 0 && parameters.any(|parameter| parameter.key == "cpuset-cpus")
}
