//! Builder for the Docker container create request.

use super::parameters::PullPolicy;
use crate::{environment::Environment, sandbox_paths::ResolvedPath};
use bollard::models::{
    ContainerCreateBody, DeviceRequest, EndpointSettings, HostConfig, HostConfigLogConfig, Mount,
    PortBinding, RestartPolicyNameEnum,
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashMap},
    ops::{Bound, RangeBounds},
};
use tepui_model::wire;

/// Default options of the engine's own log. That log only serves `docker logs` and as a fallback if
/// the connection to the engine breaks; the sandbox gets its output directly from the container.
const DEFAULT_LOG_OPTIONS: [(&str, &str); 3] = [
    ("max-size", "10m"),
    ("max-file", "3"),
    // A slow log must not block the task.
    ("mode", "non-blocking"),
];
/// Log driver used unless the task or the engine configures another.
pub(super) const DEFAULT_LOG_DRIVER: &str = "json-file";

/// A container create request, plus the settings that the agent applies itself.
#[derive(Clone, Debug, Default)]
pub struct CreateRequest {
    /// The request body, except for the settings held in the other fields.
    pub body: ContainerCreateBody,
    /// Platform of the image, such as `linux/amd64`.
    pub platform: Option<String>,
    /// When to pull the image.
    pub pull: PullPolicy,
    /// Log driver named by the task. `None` selects the default size-limited log.
    pub log_driver: Option<String>,
    /// Options of the log driver.
    pub log_options: BTreeMap<String, String>,
    /// MAC address. Kept apart because its position in the body depends on the API version.
    pub mac_address: Option<String>,
    /// Kernel memory limit in bytes. Only API versions before 1.42 support it.
    pub kernel_memory: Option<i64>,
    /// Number of the host's GPUs allocated to the task.
    pub gpus: usize,
    pub(super) environment: Environment,
    pub(super) endpoint: Option<EndpointSettings>,
    /// Whether a `network` parameter has been applied.
    pub(super) has_network: bool,
    /// Networks after the first, each with its endpoint settings.
    pub(super) extra_networks: Vec<(String, EndpointSettings)>,
    /// Persistent volumes nested in a mounted sandbox directory. The task's own mount at the same
    /// target overrides one.
    pub(super) nested_mounts: Vec<Mount>,
    /// Locations in the sandbox or its volumes that are the source of an additional bind mount.
    pub(super) sandbox_sources: Vec<ResolvedPath>,
    pub(super) api_requirements: Vec<(&'static str, Bound<usize>, Bound<usize>)>,
}

impl CreateRequest {
    /// Returns the body's `HostConfig`, creating it if needed.
    pub fn host_config(&mut self) -> &mut HostConfig {
        self.body.host_config.get_or_insert_default()
    }

    /// Returns whether the engine is configured to restart the container after it exits.
    pub(super) fn has_restart_policy(&mut self) -> bool {
        let policy = self.host_config().restart_policy.as_ref();
        let name = policy.and_then(|it| it.name);
        name.is_some_and(|it| it != RestartPolicyNameEnum::NO && it != RestartPolicyNameEnum::EMPTY)
    }

    /// Returns the container's mounts.
    pub fn mounts(&mut self) -> &mut Vec<Mount> {
        self.host_config().mounts.get_or_insert_default()
    }

    /// Returns the endpoint settings of the container's first network.
    pub fn endpoint(&mut self) -> &mut EndpointSettings {
        self.endpoint.get_or_insert_default()
    }

    /// Maps a host port to a container port. The protocol defaults to `tcp`.
    pub(super) fn publish_port(
        &mut self,
        host_port: u32,
        container_port: u32,
        protocol: Option<&str>,
    ) {
        let protocol = protocol.unwrap_or("tcp").to_lowercase();
        let port = format!("{container_port}/{protocol}");
        let exposed = self.body.exposed_ports.get_or_insert_default();
        exposed.push(port.clone());
        let binding = PortBinding {
            host_ip: None,
            host_port: Some(host_port.to_string()),
        };
        let bindings = self.host_config().port_bindings.get_or_insert_default();
        let bindings = bindings.entry(port).or_default().get_or_insert_default();
        if !bindings.contains(&binding) {
            bindings.push(binding);
        }
    }

    /// Keeps an image's `NVIDIA_VISIBLE_DEVICES=all` from taking every GPU, as it does where NVIDIA's
    /// runtime is the engine's default. Parameters that ask for GPUs still get them.
    pub(super) fn withhold_gpus(&mut self) {
        let host = self.host_config();
        if host.device_requests.is_none() && host.runtime.is_none() {
            let variables = self.body.env.get_or_insert_default();
            variables.retain(|entry| !entry.starts_with("NVIDIA_VISIBLE_DEVICES="));
            variables.push("NVIDIA_VISIBLE_DEVICES=void".to_owned());
        }
    }

    /// Requests the host's GPUs with the given indices, as CDI devices if they have a `cdi_kind`.
    pub(super) fn assign_gpus(&mut self, ids: Vec<String>, cdi_kind: Option<String>) {
        let request = match cdi_kind {
            Some(kind) => DeviceRequest {
                driver: Some("cdi".to_owned()),
                device_ids: Some(ids.iter().map(|id| format!("{kind}={id}")).collect()),
                ..DeviceRequest::default()
            },
            None => DeviceRequest {
                device_ids: Some(ids),
                capabilities: Some(vec![vec!["gpu".to_owned()]]),
                ..DeviceRequest::default()
            },
        };
        let requests = self.host_config().device_requests.get_or_insert_default();
        requests.push(request);
    }

    /// Records that `feature` works only with the given minor API versions. Engines silently ignore
    /// fields that they do not know, so the agent has to check.
    pub fn require_api_version(&mut self, feature: &'static str, minor: impl RangeBounds<usize>) {
        let bounds = (minor.start_bound().cloned(), minor.end_bound().cloned());
        self.api_requirements.push((feature, bounds.0, bounds.1));
    }

    /// Assembles the settings that may arrive in any order: networks, ports, environment, mounts
    /// and logging.
    pub(super) fn finish(&mut self) {
        super::parameters::finish_endpoints(self);
        if let Some(exposed) = &mut self.body.exposed_ports {
            exposed.sort_unstable();
            exposed.dedup();
        }
        let variables = std::mem::take(&mut self.environment);
        self.body.env = Some(variables.into_lines().collect());
        for mount in std::mem::take(&mut self.nested_mounts) {
            if !self.mounts().iter().any(|it| it.target == mount.target) {
                self.mounts().push(mount);
            }
        }
        // Like `docker run --volume-driver`, this applies to named volumes without a driver of
        // their own.
        if let Some(driver) = self.host_config().volume_driver.clone() {
            let volumes = self.mounts().iter_mut();
            let volumes = volumes.filter(|it| it.typ == Some(bollard::models::MountType::VOLUME));
            for volume in volumes {
                let options = volume.volume_options.get_or_insert_default();
                let config = options.driver_config.get_or_insert_default();
                config.name.get_or_insert_with(|| driver.clone());
            }
        }
        let driver = self.log_driver.as_deref().unwrap_or(DEFAULT_LOG_DRIVER);
        let mut options = HashMap::new();
        if driver == DEFAULT_LOG_DRIVER {
            options
                .extend(DEFAULT_LOG_OPTIONS.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        options.extend(self.log_options.clone());
        let config = HostConfigLogConfig {
            typ: Some(driver.to_owned()),
            config: Some(options),
        };
        self.host_config().log_config = Some(config);
    }

    /// Selects the engine's default log driver, with the task's log options.
    pub(super) fn use_engine_log_driver(&mut self) {
        let options = self.log_options.clone();
        let config = HostConfigLogConfig {
            typ: None,
            config: Some(options.into_iter().collect()),
        };
        self.host_config().log_config = Some(config);
    }

    /// Checks that an engine with this minor API version supports every requested feature.
    ///
    /// # Errors
    /// Names the first feature that the engine would ignore.
    pub fn check_api_version(&self, minor: usize) -> Result<(), String> {
        for (feature, from, to) in &self.api_requirements {
            if !(*from, *to).contains(&minor) {
                return Err(format!(
                    "{feature} is not supported by this Docker engine (API version 1.{minor})"
                ));
            }
        }
        Ok(())
    }

    /// Returns the request body for an API version that passed
    /// [`CreateRequest::check_api_version`].
    ///
    /// # Errors
    /// Fails if the body cannot be serialized as JSON.
    pub fn to_json(&self, minor: usize) -> Result<Value, String> {
        let mut body = self.body.clone();
        if minor < 42 {
            convert_mounts_to_binds(body.host_config.get_or_insert_default());
        }
        let mut json = serde_json::to_value(&body).map_err(|error| error.to_string())?;
        if minor < 28 && self.log_driver.is_none() {
            // Engines before API 1.28 reject `mode` as an unknown log option.
            let log = &mut json["HostConfig"]["LogConfig"]["Config"];
            let log = log.as_object_mut();
            log.and_then(|it| it.remove("mode"));
        }
        if let Some(bytes) = self.kernel_memory {
            json["HostConfig"]["KernelMemory"] = json!(bytes);
        }
        if let Some(address) = &self.mac_address {
            let host = self.body.host_config.as_ref();
            let mode = host.and_then(|it| it.network_mode.as_deref());
            match minor {
                ..44 => json["MacAddress"] = json!(address),
                _ => {
                    let endpoints = &mut json["NetworkingConfig"]["EndpointsConfig"];
                    endpoints[mode.unwrap_or("default")]["MacAddress"] = json!(address);
                }
            }
        }
        Ok(json)
    }
}

/// Converts bind mounts whose source should be created to `Binds` strings, because older engines
/// create missing host directories only for those. The agent cannot always create them itself: it
/// may be unprivileged or run in a container. Paths with a colon do not fit the string form and
/// stay in `Mounts`.
fn convert_mounts_to_binds(host: &mut HostConfig) {
    let mounts = host.mounts.take().unwrap_or_default();
    let (as_binds, as_mounts) = mounts.into_iter().partition::<Vec<_>, _>(|it| {
        let options = it.bind_options.as_ref();
        let paths = [&it.source, &it.target];
        options.is_some_and(|it| it.create_mountpoint == Some(true))
            && paths.into_iter().flatten().all(|it| !it.contains(':'))
    });
    host.mounts = Some(as_mounts);
    for it in as_binds {
        let mode = if it.read_only == Some(true) {
            "ro"
        } else {
            "rw"
        };
        let (source, target) = (it.source.unwrap_or_default(), it.target.unwrap_or_default());
        let mut bind = format!("{source}:{target}:{mode}");
        if let Some(propagation) = it.bind_options.and_then(|it| it.propagation) {
            bind.push_str(&format!(",{propagation}"));
        }
        host.binds.get_or_insert_default().push(bind);
    }
}

/// Which output streams of a container are copied to its sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AttachedStreams {
    pub stdout: bool,
    pub stderr: bool,
}

impl AttachedStreams {
    /// Returns the streams selected by the task's `attach` parameters, or both if it has none.
    pub fn from_container(container: Option<&wire::ContainerInfo>) -> AttachedStreams {
        let parameters = container
            .and_then(|it| it.docker.as_ref())
            .map_or(&[][..], |it| &it.parameters);
        let is_attached = |stream: &str| {
            let mut attach_parameters = parameters
                .iter()
                .filter(|it| matches!(it.key.as_str(), "attach" | "a"))
                .peekable();
            attach_parameters.peek().is_none()
                || attach_parameters.any(|it| it.value.eq_ignore_ascii_case(stream))
        };
        AttachedStreams {
            stdout: is_attached("stdout"),
            stderr: is_attached("stderr"),
        }
    }
}
