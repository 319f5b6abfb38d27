//! Pause containers: idle containers that hold a network namespace. The engine connects only
//! containers to its networks, and starts a container only in the namespace of another one.

use super::{
    DockerBackend, EngineError,
    create_request::CreateRequest,
    engine::EngineClient,
    inspect,
    mapping::{self, CONTAINER_LABEL, OWNER_LABEL},
    pause_image::PauseImage,
    placement, removal, unified,
};
use crate::{
    cgroups::shared_parent::SharedParent,
    config::DockerConfig,
    event::StartedContainer,
    network::{ETC_FILES, JoinedNetwork, named_networks},
    process,
    runtime::now_ms,
    spec::{ContainerSpec, ContainerizerKind},
};
use bollard::models::{ContainerInspectResponse, Mount, MountType};
use std::{sync::Arc, time::Duration};
use tepui_model::wire::{
    self,
    container_info::{DockerInfo, Type, docker_info::Network},
};

/// A pause container is named and labeled like the container `<owner's ID>-pause`.
pub(crate) const PAUSE_SUFFIX: &str = "-pause";

/// Delay before the engine is asked again whether a pause container runs.
const INSPECT_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Starts and removes the pause containers of an agent.
#[derive(Clone)]
pub(crate) struct PauseContainers {
    client: EngineClient,
    config: DockerConfig,
    owner: String,
    image: Arc<PauseImage>,
    shared_parent: Option<SharedParent>,
}

impl PauseContainers {
    pub fn new(backend: &DockerBackend) -> PauseContainers {
        PauseContainers {
            client: backend.client.clone(),
            config: backend.config.clone(),
            owner: backend.owner.clone(),
            image: Arc::new(PauseImage::new(backend.shim.clone())),
            shared_parent: backend.shared_parent.clone(),
        }
    }

    /// Starts the pause container of `spec`: without a network if `is_cni`, and otherwise on the
    /// Docker network that `spec` names. After an error, call [`PauseContainers::remove`].
    pub async fn start(
        &self,
        spec: &ContainerSpec,
        hostname: &str,
        is_cni: bool,
        is_killed: impl Fn() -> bool,
    ) -> Result<StartedContainer, String> {
        let failed = |error: EngineError| format!("cannot start the pause container: {error}");
        let id = &spec.container_id;
        let name = docker_name(id);
        let minor = self.client.minor_version().await.map_err(failed)?;
        let image = self.image.ensure(&self.client).await?;
        let mut request = self.request(spec, hostname, is_cni, image)?;
        if let Some(parent) = &self.shared_parent {
            placement::place_in(parent, &self.client, &mut request).await;
        }
        let body = request.to_json(minor)?;
        let create = || self.client.create(&name, "", &body, &is_killed);
        let created = removal::create_over_leftover(create, || self.remove(id)).await;
        if created.as_ref().is_err_and(EngineError::is_outcome_unknown) {
            let (client, id) = (self.client.clone(), format!("{id}{PAUSE_SUFFIX}"));
            tokio::spawn(removal::remove_after_ambiguous_create(client, id));
        }
        created.map_err(failed)?;
        self.client.start(&name, &is_killed).await.map_err(failed)?;
        let details = self.client.inspect(&name).await.map_err(failed)?;
        Ok(StartedContainer {
            pid: running_pid(&details).ok_or("the pause container exited at once")?,
            ip_addresses: inspect::ip_addresses(&details),
            inspect: None,
            image_id: None,
            image_digest: None,
            started_ms: now_ms(),
        })
    }

    fn request(
        &self,
        spec: &ContainerSpec,
        hostname: &str,
        is_cni: bool,
        image: String,
    ) -> Result<CreateRequest, String> {
        let mut container = wire::ContainerInfo {
            r#type: Type::Mesos as i32,
            hostname: Some(hostname.to_owned()),
            network_infos: named_networks(spec).filter(|_| !is_cni).cloned().collect(),
            ..Default::default()
        };
        let network = if is_cni {
            Network::None
        } else {
            unified::network_mode(&mut container.network_infos)
        };
        let docker = DockerInfo {
            network: Some(network as i32),
            ..Default::default()
        };
        let mut request = CreateRequest::default();
        mapping::apply_network(&mut request, spec, &container, &docker)?;
        let as_mesos_container = ContainerSpec {
            kind: ContainerizerKind::Docker,
            container: Some(container),
            ..spec.clone()
        };
        mapping::apply_default_dns(request.host_config(), &as_mesos_container, &self.config);
        let id = format!("{}{PAUSE_SUFFIX}", spec.container_id);
        let labels = [(OWNER_LABEL, self.owner.clone()), (CONTAINER_LABEL, id)];
        request.body.labels = Some(labels.map(|(key, value)| (key.to_owned(), value)).into());
        request.body.image = Some(image);
        request.body.cmd = Some(vec!["/tepui-shim".into(), "pause".into()]);
        request.body.user = Some("65534:65534".into());
        request.host_config().cap_drop = Some(vec!["ALL".into()]);
        request.log_driver = Some("none".into());
        request.finish();
        Ok(request)
    }

    /// Returns the name of the pause container of `id`, if it is running.
    pub async fn running_name(&self, id: &str) -> Option<String> {
        let name = docker_name(id);
        running_pid(&self.client.inspect(&name).await.ok()?).map(|_| name)
    }

    /// Waits until the engine reports that the pause container of `id` is not running.
    pub async fn wait_for_exit(&self, id: &str) {
        loop {
            match self.client.inspect(&docker_name(id)).await {
                Ok(details) => {
                    let Some(pid) = running_pid(&details) else {
                        return;
                    };
                    let start_time = process::protocol::start_time(pid as i32).unwrap_or(0);
                    process::wait_for_exit(&format!("{pid} {start_time}")).await;
                }
                Err(error) if error.is_not_found() => return,
                Err(_) => {}
            }
            tokio::time::sleep(INSPECT_RETRY_INTERVAL).await;
        }
    }

    /// Removes the pause container of `id`. Succeeds if there is none.
    pub async fn remove(&self, id: &str) -> Result<(), EngineError> {
        removal::remove(&self.client, &format!("{id}{PAUSE_SUFFIX}")).await
    }
}

fn running_pid(details: &ContainerInspectResponse) -> Option<u32> {
    let pid = details.state.as_ref()?.pid?;
    u32::try_from(pid).ok().filter(|it| *it > 0)
}

fn docker_name(id: &str) -> String {
    format!("mesos-{id}{PAUSE_SUFFIX}")
}

/// Moves the container of `request` from the host's network to `network`.
pub(super) fn join_network(request: &mut CreateRequest, network: &JoinedNetwork) {
    let peer = network.docker_peer.as_deref().unwrap_or_default();
    let host = request.host_config();
    host.network_mode = Some(format!("container:{peer}"));
    (host.dns, host.dns_search, host.dns_options) = (None, None, None);
    for name in ETC_FILES {
        let target = Some(format!("/etc/{name}"));
        if !request.mounts().iter().any(|it| it.target == target) {
            request.mounts().push(Mount {
                typ: Some(MountType::BIND),
                source: Some(network.dir.join(name).to_string_lossy().into_owned()),
                target,
                // The setuid programs of process tasks in the same network trust these files.
                read_only: Some(true),
                ..Mount::default()
            });
        }
    }
}
