//! Finds and removes the containers of an agent.

use super::{
    DockerBackend, EngineError,
    engine::EngineClient,
    mapping::{CONTAINER_LABEL, OWNER_LABEL},
};
use bollard::query_parameters::{ListContainersOptions, RemoveContainerOptions};
use std::{collections::HashMap, time::Duration};

/// Interval between attempts to remove a container whose creation had an unknown outcome.
const CLEANUP_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Number of 404 responses after which such a container is assumed not to exist.
const CLEANUP_NOT_FOUND_COUNT: u32 = 3;

impl DockerBackend {
    /// Returns the IDs of all containers that are labeled with `owner`.
    pub async fn list_owned(&self, owner: &str) -> Result<Vec<String>, EngineError> {
        let options = ListContainersOptions {
            all: true,
            filters: Some(HashMap::from([(
                "label".into(),
                vec![format!("{OWNER_LABEL}={owner}")],
            )])),
            ..ListContainersOptions::default()
        };
        let containers = self
            .client
            .call("list", async |docker| {
                docker.list_containers(Some(options)).await
            })
            .await?;
        Ok(containers
            .into_iter()
            .filter_map(|it| it.labels?.remove(CONTAINER_LABEL))
            .collect())
    }

    /// Removes a container, whether running or not. Succeeds if it does not exist.
    pub async fn remove(&self, id: &str) -> Result<(), EngineError> {
        remove(&self.client, id).await
    }
}

pub(super) async fn remove(client: &EngineClient, id: &str) -> Result<(), EngineError> {
    match force_remove(client, id).await {
        Ok(()) => Ok(()),
        // Already removed, or removal is in progress.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        Err(error) => Err(error),
    }
}

async fn force_remove(client: &EngineClient, id: &str) -> Result<(), EngineError> {
    let name = format!("mesos-{id}");
    let options = RemoveContainerOptions {
        v: true,
        force: true,
        link: false,
    };
    let removed = client.call("remove", async |docker| {
        docker.remove_container(&name, Some(options)).await
    });
    removed.await
}

/// Removes a container that the engine may still create: an unresponsive engine executes queued
/// requests when it recovers. If the agent exits first, its next recovery removes the container as
/// an orphan.
pub(super) async fn remove_after_ambiguous_create(client: EngineClient, id: String) {
    let mut not_found_count = 0;
    while not_found_count < CLEANUP_NOT_FOUND_COUNT {
        tokio::time::sleep(CLEANUP_RETRY_INTERVAL).await;
        match force_remove(&client, &id).await {
            Ok(()) => return,
            Err(error) if error.is_not_found() => not_found_count += 1,
            Err(error) => {
                tracing::debug!(container = id, %error, "failed to remove a possibly created container; retrying")
            }
        }
    }
}
