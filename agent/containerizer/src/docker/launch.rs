//! Creates and starts the container of a task.

use super::{
    AttachedContainer, DockerBackend, EngineError,
    create_request::{CreateRequest, DEFAULT_LOG_DRIVER},
    inspect::{InspectedState, started_from_inspect},
    mapping,
    parameters::PullPolicy,
    pause, placement,
    relay::OutputRelay,
    removal::{create_over_leftover, remove_after_ambiguous_create},
    task_files::read_parameter_file,
    unified, volumes,
};
use crate::{
    blocking_io::run_blocking_with_timeout,
    event::StartedContainer,
    network::JoinedNetwork,
    process::LaunchError,
    runtime::{ContainerDir, now_ms},
    sandbox_paths::ResolvedPath,
    spec::ContainerSpec,
    users::User,
};

/// Error from starting a container.
pub(crate) enum StartError {
    /// The engine does not have the image. The caller should pull it and retry.
    ImageNotFound,
    /// A permanent failure.
    Failed(LaunchError),
}

impl DockerBackend {
    /// Builds the container create request for a task.
    pub(super) async fn build_create_request(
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

    /// Creates and starts the container. Not cancel safe. Once the task is killed, slow engine
    /// calls are not given extra time.
    pub async fn start(
        &self,
        spec: &ContainerSpec,
        container_dir: &ContainerDir,
        user: Option<&User>,
        network: Option<&JoinedNetwork>,
        cpus: Option<&str>,
        is_killed: impl Fn() -> bool,
    ) -> Result<AttachedContainer, StartError> {
        let engine_error = |error: EngineError| {
            let message = format!("Failed to run the docker container: {error}");
            StartError::Failed(LaunchError::runtime(message))
        };
        let request = self.build_create_request(spec, user).await;
        let mut request = request.map_err(StartError::Failed)?;
        if let Some(network) = network {
            pause::join_network(&mut request, network);
        }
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
            let devices = self.config.gpu_devices.as_deref();
            let ids = self.gpus.allocate(id, request.gpus, devices);
            let ids = ids.map_err(|error| invalid(error.to_string()))?;
            request.assign_gpus(ids, self.gpus.engine_cdi_kind());
        } else if self.gpus.is_managed && self.gpus.inventory.own().next().is_some() {
            request.withhold_gpus();
        }
        if let Some(cpus) = cpus.filter(|_| !super::chooses_cpus(spec)) {
            request.host_config().cpuset_cpus = Some(cpus.to_owned());
        }
        if request.log_driver.is_none() {
            // A non-default log driver on the engine means that the operator collects all container
            // logs there, so keep it. If the query fails, create the container anyway.
            let default_driver = self
                .client
                .settings()
                .await
                .ok()
                .and_then(|it| it.log_driver);
            if default_driver.is_some_and(|it| it != DEFAULT_LOG_DRIVER) {
                request.use_engine_log_driver();
            }
        }
        if let Some(parent) = &self.shared_parent {
            placement::place_in(parent, &self.client, &mut request).await;
        }
        let cpu_shares = request.host_config().cpu_shares;
        let body = request.to_json(minor).map_err(invalid)?;
        // Register before creating the container, so that no event is missed.
        let event_rx = self.events.register(&spec.container_id);
        let name = spec.docker_name();
        let platform = request.platform.unwrap_or_default();
        let create = || self.client.create(&name, &platform, &body, &is_killed);
        let created = create_over_leftover(create, || self.remove(&spec.container_id)).await;
        let mut is_outcome_known = !created.as_ref().is_err_and(EngineError::is_outcome_unknown);
        let mut relay = None;
        let result = match created {
            Ok(()) => match self.give_volumes_to_user(spec, user).await {
                Ok(()) => {
                    let terminal = request.body.tty == Some(true);
                    relay = self.start_relay(spec, container_dir, terminal).await;
                    let started = self.client.start(&name, &is_killed);
                    started.await.map_err(engine_error)
                }
                Err(error) => Err(StartError::Failed(LaunchError::runtime(format!(
                    "cannot change the owner of a persistent volume: {error}"
                )))),
            },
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
            Ok(InspectedState::Running(inspect, json)) => {
                let started = started_from_inspect(&inspect, &json, spec);
                self.correct_cpu_weight(&name, started.pid, cpu_shares)
                    .await;
                Some(started)
            }
            // The container has already exited, which still counts as a successful start.
            Ok(_) => Some(StartedContainer {
                pid: 0,
                ip_addresses: Vec::new(),
                inspect: self.inspect_json(spec).await,
                image_id: None,
                image_digest: None,
                started_ms: now_ms(),
            }),
            Err(_) => None,
        };
        Ok(self.attach(spec, container_dir, event_rx, started, relay))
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
}

/// Returns whether an engine error means that the image is missing, or present only for another
/// platform.
fn is_missing_image_error(message: &str) -> bool {
    let message = message.to_lowercase();
    let phrases = [
        "no such image",
        "does not match the specified platform",
        // The containerd image store.
        "does not provide",
        // Podman.
        "image not known",
    ];
    phrases.iter().any(|it| message.contains(it))
}

/// Runs disk I/O on a blocking thread with a timeout, so that a hung disk does not stall other
/// tasks.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    run_blocking_with_timeout(work).await.unwrap_or_else(Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_image_is_recognized_for_every_image_store() {
        for message in [
            "No such image: a:1",
            "image with reference a:1 was found but does not match the specified platform",
            "image with reference a:1 was found but does not provide the specified platform",
            "image with reference a:1 was found but does not provide any platform",
            "a:1: image not known",
        ] {
            assert!(is_missing_image_error(message), "{message}");
        }
        assert!(!is_missing_image_error("network front not found"));
    }
}
