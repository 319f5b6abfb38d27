//! Gives a launching process task the root file system of its image, and names a container's image.

use super::{ContainerHandle, Containerizer, ContainerizerInner, PING_TIMEOUT};
use crate::{
    event::StartedContainer,
    images::{RootFs, image_of},
    process::LaunchError,
    spec::ContainerSpec,
    users::User,
};

impl Containerizer {
    /// Returns whether the Docker engine says that root in its containers is not the host's.
    pub async fn engine_remaps_users(&self) -> bool {
        let Some(engine) = &self.inner.docker else {
            return false;
        };
        let answer = tokio::time::timeout(PING_TIMEOUT, engine.remaps_users());
        answer.await.unwrap_or(false)
    }
}

impl ContainerizerInner {
    /// Returns `None` for a container without such an image. A kill aborts the pull.
    pub(super) async fn provision(
        &self,
        handle: &ContainerHandle,
        user: Option<&User>,
    ) -> Result<Option<RootFs>, LaunchError> {
        let spec = &handle.spec;
        let Some(image) = image_of(spec) else {
            return Ok(None);
        };
        let disabled = || LaunchError::runtime("the agent runs without --image_runtime=native");
        let provisioner = self.provisioner.as_ref().ok_or_else(disabled)?;
        // Boxed, or the future of every container's driver would have its size.
        let fetch = Box::pin(async {
            match &self.docker {
                Some(engine) => provisioner.fetch_beside(engine, spec, image, user).await,
                None => provisioner.fetch(spec, image, user).await,
            }
        });
        let image = tokio::select! {
            image = fetch => image?,
            _ = handle.wait_for_kill() => return Err(LaunchError::killed()),
        };
        provisioner.provision(spec, image, user).await.map(Some)
    }

    /// Adds the digest of the container's image, if it has one and that can be found out.
    pub(super) async fn with_image_digest(
        &self,
        spec: &ContainerSpec,
        mut started: StartedContainer,
    ) -> StartedContainer {
        started.image_digest = match (&started.image_id, &self.docker, &self.provisioner) {
            (Some(id), Some(engine), _) => engine.images.digest(id, spec).await,
            (None, _, Some(provisioner)) => provisioner.digest(&spec.container_id),
            _ => None,
        };
        started
    }
}
