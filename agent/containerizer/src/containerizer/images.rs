//! Gives a launching process task the root file system of its image.

use super::{ContainerHandle, ContainerizerInner};
use crate::{
    images::{RootFs, image_of},
    process::LaunchError,
    users::User,
};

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
        if spec.amounts.gpus > 0.0 {
            return Err(LaunchError::invalid(
                "gpus: with --image_runtime=native, an image gets GPUs only in a container of \
                 type DOCKER",
            ));
        }
        let image = tokio::select! {
            image = provisioner.fetch(spec, image, user) => image?,
            _ = handle.wait_for_kill() => return Err(LaunchError::killed()),
        };
        provisioner.provision(spec, image, user).await.map(Some)
    }
}
