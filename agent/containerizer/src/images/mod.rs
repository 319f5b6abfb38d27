//! The image provisioner, which gives process tasks a root file system without the Docker engine.
//!
//! The agent pulls an image's layers into its store and mounts nothing. The shim mounts
//! the overlay in the task's own mount namespace, where it ends with the task.

pub(crate) mod accounts;
mod digest;
mod docker_options;
mod host;
mod id_map;
mod implied_dirs;
mod import;
pub(crate) mod layer;
mod layer_copy;
mod owners;
mod pull;
mod registry;
mod remote;
mod root_fs;
mod saved;
mod settings;
mod single_flight;
mod store;
mod tar_reader;
mod task_user;

pub use docker_options::DockerOptions;
pub(crate) use docker_options::NameFiles;
pub use host::check_host;
pub(crate) use host::in_mount_namespace;
pub(crate) use id_map::IdMap;
pub use registry::{ImageSource, Registry};
pub(crate) use root_fs::{ImageContext, RootFs, unshift_volumes};
pub use store::has_store;

use crate::{
    docker::{PullCredentials, PullTimes},
    event::FailureClass,
    http_client::DOCKER_CERTS_DIR,
    process::LaunchError,
    spec::{ContainerSpec, ContainerizerKind},
    users::User,
};
use digest::Digest;
use single_flight::SingleFlight;
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};
use store::{Image, ImageStore};
use tepui_model::wire::{self, container_info::Type};
use tokio::task::spawn_blocking;

/// Configuration of the provisioner.
#[derive(Clone, Debug)]
pub struct ImageConfig {
    /// Directory of the store, as an absolute path. No other agent may use it.
    pub store_dir: PathBuf,
    /// `--docker_registry`; `None` for Docker Hub.
    pub source: Option<ImageSource>,
    /// `--docker_registry_mirrors`.
    pub mirrors: Vec<Registry>,
    /// `--docker_http_registries`.
    pub http_registries: Vec<Registry>,
    /// Has a directory of trusted certificates for each registry that needs one.
    pub certs_dir: PathBuf,
    /// Path of the sandbox inside containers (`--sandbox_directory`).
    pub sandbox_directory: String,
    /// Content of `--docker_config` at startup; used while `login_config_path` names no file.
    pub registry_config: Option<String>,
    /// The file of `--docker_config`, or else of `docker login`. It is read for each pull.
    pub login_config_path: Option<PathBuf>,
    /// Images that are never removed.
    pub excluded_images: Vec<String>,
    /// Whether user namespaces share layers if the host allows it. Otherwise each team gets a copy.
    pub may_map_layers: bool,
}

impl ImageConfig {
    /// Returns a configuration that pulls from Docker Hub without credentials.
    pub fn new(store_dir: PathBuf) -> ImageConfig {
        ImageConfig {
            store_dir,
            source: None,
            mirrors: Vec::new(),
            http_registries: Vec::new(),
            certs_dir: DOCKER_CERTS_DIR.into(),
            sandbox_directory: "/mnt/mesos/sandbox".into(),
            registry_config: None,
            login_config_path: None,
            excluded_images: Vec::new(),
            may_map_layers: true,
        }
    }
}

/// Returns the image of a process task, if it has one.
pub fn image_of(spec: &ContainerSpec) -> Option<&wire::Image> {
    let container = spec.container.as_ref()?;
    let is_native = spec.kind == ContainerizerKind::Process && container.r#type() == Type::Mesos;
    let image = container.mesos.as_ref()?.image.as_ref();
    image.filter(|_| is_native)
}

/// Pulls images, and prepares root file systems from them.
pub(crate) struct Provisioner {
    config: ImageConfig,
    store: Arc<ImageStore>,
    image_pulls: SingleFlight<Result<Arc<Image>, String>>,
    layer_pulls: SingleFlight<()>,
    pub pull_times: PullTimes,
}

impl Provisioner {
    /// Opens the store. Blocks on disk I/O.
    pub fn open(config: &ImageConfig, shim: Option<&Path>) -> Result<Provisioner, String> {
        let dir = &config.store_dir;
        check_host(dir)?;
        let shim = shim.filter(|_| config.may_map_layers);
        let maps_layers = shim.is_some_and(|shim| {
            let checked = host::check_mapped_layers(dir, shim);
            if let Err(error) = &checked {
                tracing::info!(%error, "no idmapped mounts: each team gets a copy of its layers");
            }
            checked.is_ok()
        });
        let store = ImageStore::open(dir, maps_layers)
            .map_err(|error| format!("cannot open {}: {error}", dir.display()))?;
        Ok(Provisioner {
            config: config.clone(),
            store: Arc::new(store),
            image_pulls: SingleFlight::default(),
            layer_pulls: SingleFlight::default(),
            pull_times: PullTimes::default(),
        })
    }

    /// Returns the task's image, and pulls it if necessary. May be slow; cancel safe.
    pub async fn fetch(
        &self,
        spec: &ContainerSpec,
        image: &wire::Image,
        user: Option<&User>,
    ) -> Result<Arc<Image>, LaunchError> {
        let missing = || LaunchError::invalid("container.mesos.image.docker is missing");
        let name = &image.docker.as_ref().ok_or_else(missing)?.name;
        let failed = |cause: String| {
            let message = format!("Failed to pull image '{name}': {cause}");
            LaunchError::new(FailureClass::Image, message)
        };
        let config = &self.config;
        let reference = registry::resolve(name, config).map_err(failed)?;
        let (content, login) = (&config.registry_config, &config.login_config_path);
        let credentials = PullCredentials::read(spec, user, content.as_deref(), login.as_deref());
        let credentials = credentials.map_err(failed)?;
        // A task with other credentials finds no record, so the registry decides on its access.
        let key = Digest::of(format!("{reference}\0{}", credentials.of_task()).as_bytes());
        if let Some(cached) = self.store.find(&key).filter(|_| image.cached()) {
            return Ok(cached);
        }
        let pull = async {
            let started_at = Instant::now();
            let pull = || self.pull(&key, name, &reference, &credentials);
            let mut result = pull().await;
            // An image can be too large for a disk that is not under pressure.
            if result
                .as_ref()
                .is_err_and(|it| it.contains("No space left"))
                && (self.prune(&[], async || false).await).is_ok_and(|it| it > 0)
            {
                result = pull().await;
            }
            result.inspect(|_| self.pull_times.record(started_at.elapsed()))
        };
        let flight = self.image_pulls.join(&key);
        flight.get_or_init(|| pull).await.clone().map_err(failed)
    }

    /// Creates the container's writable layer. Not cancel safe.
    pub async fn provision(
        &self,
        spec: &ContainerSpec,
        image: Arc<Image>,
        user: Option<&User>,
    ) -> Result<RootFs, LaunchError> {
        let (store, spec, user) = (self.store.clone(), spec.clone(), user.cloned());
        let sandbox = self.config.sandbox_directory.clone();
        let created = spawn_blocking(move || RootFs::create(&store, &image, &spec, user, sandbox));
        (created.await).map_err(|error| LaunchError::runtime(error.to_string()))?
    }

    /// Returns the directory of a container's writable layer and anonymous volumes.
    pub fn container_dir(&self, id: &str) -> PathBuf {
        self.store.container_dir(id)
    }

    /// Returns the directory with what an ended container has written to its working directory, if
    /// anything. Blocks on disk I/O.
    pub fn written_dir(&self, id: &str, image: &ImageContext) -> Option<PathBuf> {
        let upper = self.container_dir(id).join("upper");
        let layers = [std::slice::from_ref(&upper), &image.layers].concat();
        let top = accounts::find_entry(&layers, image.working_dir.clone())?;
        top.starts_with(&upper).then_some(top)
    }

    /// Returns the digest of a container's image.
    pub fn digest(&self, id: &str) -> Option<String> {
        let image = self.store.image_of_container(id)?;
        Some(image.manifest.as_ref()?.as_str().to_owned())
    }

    /// Deletes what an ended container wrote to its root file system. Idempotent.
    pub async fn release(&self, id: &str) {
        let (store, owned) = (self.store.clone(), id.to_owned());
        if let Ok(Err(error)) = spawn_blocking(move || store.remove_container(&owned)).await {
            tracing::warn!(container = id, %error, "failed to delete the root file system");
        }
    }

    /// Releases the root file systems of the containers that are not running.
    pub async fn retain(&self, is_running: impl Fn(&str) -> bool) {
        for id in self.store.containers() {
            if !is_running(&id) {
                self.release(&id).await;
            }
        }
    }

    /// Removes unused images until `is_enough`, least recently used first. Returns their number.
    pub async fn prune<F: Future<Output = bool>>(
        &self,
        excluded: &[String],
        is_enough: impl Fn() -> F,
    ) -> io::Result<usize> {
        let names = excluded.iter().chain(&self.config.excluded_images);
        let references = names.flat_map(|it| registry::resolve(it, &self.config));
        let excluded: Arc<[String]> = references.map(|it| it.whole()).collect();
        let mut count = 0;
        while !is_enough().await {
            let (store, excluded) = (self.store.clone(), excluded.clone());
            if !spawn_blocking(move || store.remove_oldest(&excluded)).await?? {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Returns how many images have been removed.
    pub fn removed(&self) -> u64 {
        self.store.removed()
    }
}
