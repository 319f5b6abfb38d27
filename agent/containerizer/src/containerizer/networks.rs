//! Connects containers to their networks: their own, or that of the container they are nested in.

use super::{ContainerHandle, ContainerPhase, Containerizer, ContainerizerInner};
use crate::{
    event::StartedContainer,
    network::{BridgeProvider, JoinedNetwork, VirtualNetworks, has_own_network},
    process::LaunchError,
    sandbox,
    spec::{ContainerSpec, ContainerizerKind},
};
use futures_util::future::join_all;
use std::{borrow::Cow, sync::Arc};

impl Containerizer {
    /// Returns the host's virtual networks, of which it knows none until it is given a table.
    pub fn virtual_networks(&self) -> Arc<VirtualNetworks> {
        self.inner.networks.virtual_networks.clone()
    }
}

impl ContainerizerInner {
    /// Returns the container whose network `spec` uses: itself or an ancestor. `None` means the
    /// host's network.
    ///
    /// # Errors
    /// An ancestor is unknown.
    pub(crate) fn network_owner<'a>(
        &self,
        spec: &'a ContainerSpec,
    ) -> Result<Option<Cow<'a, ContainerSpec>>, String> {
        let mut spec = Cow::Borrowed(spec);
        while !has_own_network(&spec) {
            let Some(id) = &spec.parent else {
                return Ok(None);
            };
            // During recovery, the parent may not be in the map yet.
            let from_disk = || self.runtime_dirs.find(id).read_spec().ok().flatten();
            let parent = self.handle(id).ok().map(|it| it.spec.clone());
            let parent = parent.or_else(from_disk);
            spec = Cow::Owned(parent.ok_or(format!("the parent container {id} has ended"))?);
        }
        Ok(Some(spec))
    }

    /// Sets up or finds the network of a container that is launching. Returns `None` for the host's
    /// network and for one that the Docker engine sets up. Not cancel safe.
    pub(super) async fn join_network(
        &self,
        handle: &ContainerHandle,
    ) -> Result<Option<JoinedNetwork>, LaunchError> {
        let spec = &handle.spec;
        let Some(owner) = self.network_owner(spec).map_err(LaunchError::runtime)? else {
            return Ok(None);
        };
        let id = &owner.container_id;
        let failed = |problem: String| {
            LaunchError::runtime(format!(
                "Failed to join the network of container {id}: {problem}"
            ))
        };
        if *id == spec.container_id {
            let is_killed = || handle.kill.borrow().is_some();
            if !self
                .networks
                .create(spec, self.bridge_provider(), is_killed)
                .await?
            {
                return Ok(None);
            }
        } else {
            let running = self.handle(id).and_then(|it| it.require_running());
            let running = running.map_err(|error| failed(error.to_string()))?;
            self.networks.adopt(id, &running).map_err(failed)?;
        }
        let mut network = self.networks.join(id).map_err(failed)?;
        if spec.kind == ContainerizerKind::Docker {
            let pause = self.networks.running_pause(id).await;
            let peer = pause.or_else(|| self.running_docker_peer(id));
            let problem = "a container with an image can join only if one was launched with the \
                           group, and one is still running";
            network.docker_peer = Some(peer.ok_or_else(|| failed(problem.into()))?);
        }
        Ok(Some(network))
    }

    fn bridge_provider(&self) -> BridgeProvider {
        let has_engine = self.docker.is_some() && !self.unavailable.contains_key("docker");
        match (has_engine, &self.provisioner) {
            (false, _) => BridgeProvider::Agent,
            // Native images should not depend on the engine's health.
            (true, Some(_)) => BridgeProvider::AgentOrEngine,
            (true, None) => BridgeProvider::Engine,
        }
    }

    fn running_docker_peer(&self, owner: &str) -> Option<String> {
        let containers = self.containers.lock();
        let mut peers = containers.values().filter(|it| is_docker_in(it, owner));
        let peer = peers.find(|it| it.require_running().is_ok())?;
        Some(peer.spec.docker_name())
    }

    /// Removes the pause container from the network of a Docker container that has just started,
    /// unless another one is about to join. Later ones join through a running container.
    pub(super) fn remove_spare_pause(&self, spec: &ContainerSpec) {
        if spec.kind == ContainerizerKind::Docker
            && let Ok(Some(owner)) = self.network_owner(spec)
        {
            let id = &owner.container_id;
            let containers = self.containers.lock();
            let mut peers = containers.values().filter(|it| is_docker_in(it, id));
            if !peers.any(|it| matches!(*it.phase.lock(), ContainerPhase::Launching)) {
                self.networks.remove_spare_pause(id);
            }
        }
    }

    /// Kills a container that has lost its network, so that its scheduler replaces it. Checks would
    /// not notice, because they run inside the namespace. Never returns.
    pub(super) async fn kill_if_disconnected(&self, handle: &ContainerHandle) {
        let spec = &handle.spec;
        let reason = self.networks.wait_for_disconnect(&spec.container_id).await;
        let message = format!("Killed because {reason}");
        tracing::warn!(container = spec.container_id, "{message}");
        let _ = sandbox::append_to_stderr(&spec.sandbox, &message);
        handle.kill(spec.kill_grace, None);
        std::future::pending().await
    }

    /// Adds the addresses of a container in a network that the agent manages.
    pub(super) fn with_addresses(
        &self,
        spec: &ContainerSpec,
        mut started: StartedContainer,
    ) -> StartedContainer {
        if let Ok(Some(owner)) = self.network_owner(spec)
            && let Some(addresses) = self.networks.addresses(&owner.container_id)
        {
            started.ip_addresses = addresses;
        }
        started
    }

    /// Releases the networks of all containers that recovery did not find running.
    pub(super) async fn release_unused_networks(&self) {
        let mut owners = self.networks.owners();
        owners.retain(|id| match self.handle(id) {
            Ok(handle) => handle.require_running().is_err(),
            // One that still has its files was left running for another agent.
            Err(_) => !self.runtime_dirs.find(id).path().exists(),
        });
        let release = |id: String| async move { self.networks.release(&id).await };
        join_all(owners.into_iter().map(release)).await;
    }
}

/// Returns whether the container is a Docker container that is `owner`, or shares the network of
/// its parent `owner`.
fn is_docker_in(handle: &ContainerHandle, owner: &str) -> bool {
    let spec = &handle.spec;
    let is_member = spec.parent.as_deref() == Some(owner) && !has_own_network(spec);
    spec.kind == ContainerizerKind::Docker && (spec.container_id == owner || is_member)
}

/// Returns the spec to start in a network that is already set up: one without network settings.
pub(super) fn without_network_settings(spec: &ContainerSpec) -> ContainerSpec {
    let mut spec = spec.clone();
    if let Some(container) = &mut spec.container {
        container.network_infos.clear();
        container.hostname = None;
        if let Some(docker) = &mut container.docker {
            docker.network = None;
            docker.port_mappings.clear();
        }
    }
    // The agent's address cannot be bound there.
    spec.environment.retain(|(name, _)| name != "LIBPROCESS_IP");
    spec
}
