//! Finds and removes the Docker containers of one measurement, by a label whose value is unique.

use crate::docker::{self, DEFAULT_SOCKET};
use anyhow::{Result, ensure};
use bollard::{
    Docker,
    query_parameters::{ListContainersOptionsBuilder, RemoveContainerOptionsBuilder},
};
use futures_util::future::join_all;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

pub(super) const LABEL: &str = "tepui-bench";

const REMOVAL_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct LabeledContainers {
    pub(super) docker: Docker,
    /// The label as `key=value`.
    pub(super) label: String,
}

impl LabeledContainers {
    /// Connects to the engine. Fails if it lacks the image, which an agent would try to pull.
    pub(super) async fn connect(image: &str, label_value: &str) -> Result<LabeledContainers> {
        let docker = docker::connect(DEFAULT_SOCKET, image).await?;
        let label = format!("{LABEL}={label_value}");
        Ok(LabeledContainers { docker, label })
    }

    pub(super) async fn count_running(&self) -> Result<usize> {
        Ok(self.list(false).await?.len())
    }

    pub(super) async fn are_removed(&self) -> Result<bool> {
        Ok(self.list(true).await?.is_empty())
    }

    pub(super) async fn remove_all(&self) -> Result<()> {
        let start = Instant::now();
        let options = RemoveContainerOptionsBuilder::default().force(true).build();
        loop {
            let ids = self.list(true).await?;
            if ids.is_empty() {
                return Ok(());
            }
            // A removal fails while the engine is creating or already removing the container.
            let remove = |id| self.docker.remove_container(id, Some(options.clone()));
            let outcomes = join_all(ids.iter().map(String::as_str).map(remove)).await;
            ensure!(
                start.elapsed() < REMOVAL_TIMEOUT,
                "cannot remove the containers with the label {}: {outcomes:?}",
                self.label
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn list(&self, include_stopped: bool) -> Result<Vec<String>> {
        let filters = HashMap::from([("label", vec![self.label.as_str()])]);
        let options = ListContainersOptionsBuilder::default();
        let options = options.all(include_stopped).filters(&filters).build();
        let containers = self.docker.list_containers(Some(options)).await?;
        Ok(containers.into_iter().filter_map(|it| it.id).collect())
    }
}
