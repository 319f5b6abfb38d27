//! The engine's create call while it is put together.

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

/// The engine's own log is for `docker logs`, and for an agent that was cut off from the engine:
/// the sandbox gets its output from the container itself.
const DEFAULT_LOG_OPTIONS: [(&str, &str); 3] = [
    ("max-size", "10m"),
    ("max-file", "3"),
    // The task does not wait for it.
    ("mode", "non-blocking"),
];
/// The driver that keeps it.
pub(super) const DEFAULT_LOG_DRIVER: &str = "json-file";

/// A create call, and what is to be done around it.
#[derive(Clone, Debug, Default)]
pub struct CreateRequest {
    /// What the engine is asked for, but for what this struct has fields for.
    pub body: ContainerCreateBody,
    /// Of the image.
    pub platform: Option<String>,
    /// Whether the image is pulled.
    pub pull: PullPolicy,
    /// `None` for our own bounded log.
    pub log_driver: Option<String>,
    /// Options of that driver.
    pub log_options: BTreeMap<String, String>,
    /// Its place in the call has moved with the versions of the API.
    pub mac_address: Option<String>,
    /// Bytes; only older engines know it.
    pub kernel_memory: Option<i64>,
    /// How many of the machine's GPUs the task has.
    pub gpus: usize,
    pub(super) environment: Environment,
    pub(super) endpoint: Option<EndpointSettings>,
    /// A parameter has named the network.
    pub(super) has_network: bool,
    /// Further networks, and the container's end of each.
    pub(super) extra_networks: Vec<(String, EndpointSettings)>,
    /// Volumes below a folder that is mounted: what the task itself mounts there covers them.
    pub(super) nested_mounts: Vec<Mount>,
    /// Places of the sandbox and of its volumes that are mounted once more.
    pub(super) sandbox_sources: Vec<ResolvedPath>,
    pub(super) api_requirements: Vec<(&'static str, Bound<usize>, Bound<usize>)>,
}

impl CreateRequest {
    /// The part of the body about the machine.
    pub fn host_config(&mut self) -> &mut HostConfig {
        self.body.host_config.get_or_insert_default()
    }

    /// Whether the engine is to start it again after its end.
    pub(super) fn has_restart_policy(&mut self) -> bool {
        let policy = self.host_config().restart_policy.as_ref();
        let name = policy.and_then(|it| it.name);
        name.is_some_and(|it| it != RestartPolicyNameEnum::NO && it != RestartPolicyNameEnum::EMPTY)
    }

    /// Everything that is mounted.
    pub fn mounts(&mut self) -> &mut Vec<Mount> {
        self.host_config().mounts.get_or_insert_default()
    }

    /// The container's end of its network.
    pub fn endpoint(&mut self) -> &mut EndpointSettings {
        self.endpoint.get_or_insert_default()
    }

    /// Maps a port of the host to one of the container; `tcp` unless it says otherwise.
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

    /// Asks for these GPUs of the machine, by their indices.
    pub(super) fn assign_gpus(&mut self, ids: Vec<String>) {
        let request = DeviceRequest {
            device_ids: Some(ids),
            capabilities: Some(vec![vec!["gpu".to_owned()]]),
            ..DeviceRequest::default()
        };
        let requests = self.host_config().device_requests.get_or_insert_default();
        requests.push(request);
    }

    /// Notes that something works with these minor versions of the API alone: engines silently
    /// leave out what they do not know.
    pub fn require_api_version(&mut self, feature: &'static str, minor: impl RangeBounds<usize>) {
        let bounds = (minor.start_bound().cloned(), minor.end_bound().cloned());
        self.api_requirements.push((feature, bounds.0, bounds.1));
    }

    /// Puts the parts together that can come in any order.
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
        // Named volumes without a driver of their own, as `--volume-driver` of the command line.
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

    /// Has the engine's own driver keep the log, with the task's options.
    pub(super) fn use_engine_log_driver(&mut self) {
        let options = self.log_options.clone();
        let config = HostConfigLogConfig {
            typ: None,
            config: Some(options.into_iter().collect()),
        };
        self.host_config().log_config = Some(config);
    }

    /// Refuses an engine whose API has this minor version when it does not know all that is asked for.
    ///
    /// # Errors
    /// What the engine would leave out.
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

    /// The body of the call for an engine that [suits](Creation::suits) it.
    ///
    /// # Errors
    /// It cannot be written as JSON.
    pub fn to_json(&self, minor: usize) -> Result<Value, String> {
        let mut body = self.body.clone();
        if minor < 42 {
            convert_mounts_to_binds(body.host_config.get_or_insert_default());
        }
        let mut json = serde_json::to_value(&body).map_err(|error| error.to_string())?;
        if minor < 28 && self.log_driver.is_none() {
            // Its engines refuse what they do not know of a log.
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

/// Older engines make missing folders of the host only for volumes that are given as text. An
/// agent cannot always make them itself: it may not be root's, or run in a container. What a text
/// cannot say stays a structure.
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

/// Which output of a container comes to its sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AttachedStreams {
    pub stdout: bool,
    pub stderr: bool,
}

impl AttachedStreams {
    /// Of a task.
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
