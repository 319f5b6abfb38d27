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

/// Interval between attempts to take the name of a leftover container, and their number.
const NAME_RETRY_INTERVAL: Duration = Duration::from_millis(250);
const NAME_ATTEMPTS: u32 = 120;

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

/// Creates a container whose name a launch that an agent crash interrupted may still hold. While the
/// engine is creating or removing that container, its name is taken, but it cannot be removed.
pub(super) async fn create_over_leftover<Create, Remove>(
    create: impl Fn() -> Create,
    remove: impl Fn() -> Remove,
) -> Result<(), EngineError>
where
    Create: Future<Output = Result<(), EngineError>>,
    Remove: Future<Output = Result<(), EngineError>>,
{
    for attempt in 1..NAME_ATTEMPTS {
        match create().await {
            Err(error) if error.is_conflict() => {}
            result => return result,
        }
        if attempt > 1 {
            tokio::time::sleep(NAME_RETRY_INTERVAL).await;
        }
        remove().await?;
    }
    create().await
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn create_waits_until_the_leftover_can_be_removed() {
        // The first removal comes while the engine is still creating the leftover.
        let removals = Cell::new(0);
        let create = || async {
            match removals.get() {
                0 | 1 => Err(EngineError::Rejected {
                    status: 409,
                    message: "the name is in use".to_owned(),
                }),
                _ => Ok(()),
            }
        };
        let remove = || async {
            removals.set(removals.get() + 1);
            Ok(())
        };
        create_over_leftover(create, remove).await.unwrap();
        assert_eq!(removals.get(), 2);
    }
}
