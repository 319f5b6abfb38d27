//! Copies images from the Docker engine into the store, such as those of `docker build`.

use super::{
    ImageSource, Provisioner,
    digest::Digest,
    pull::{Origin, blocking},
    registry,
    saved::TemporaryArchive,
    store::Image,
};
use crate::{
    docker::DockerBackend, event::FailureClass, process::LaunchError, spec::ContainerSpec,
    users::User,
};
use oci_spec::distribution::Reference;
use std::{sync::Arc, time::Duration};
use tepui_model::wire;

/// A hung engine delays a native launch this long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl Provisioner {
    /// Like [`fetch`](Provisioner::fetch), on a host with an engine. A `DOCKER` container prefers the
    /// engine's image, as it does in Docker. A `MESOS` container takes it if a registry fails.
    pub async fn fetch_beside(
        &self,
        engine: &DockerBackend,
        spec: &ContainerSpec,
        image: &wire::Image,
        user: Option<&User>,
    ) -> Result<Arc<Image>, LaunchError> {
        if spec.docker_options.is_some() {
            return match self.import(engine, image).await? {
                Some(imported) => Ok(imported),
                None => self.fetch(spec, image, user).await,
            };
        }
        let has_archives = matches!(self.config.source, Some(ImageSource::Directory(_)));
        match self.fetch(spec, image, user).await {
            Err(error) if !has_archives => self.import(engine, image).await?.ok_or(error),
            fetched => fetched,
        }
    }

    /// Returns the engine's image, or its last copy while the engine does not answer.
    async fn import(
        &self,
        engine: &DockerBackend,
        image: &wire::Image,
    ) -> Result<Option<Arc<Image>>, LaunchError> {
        let Some(docker) = image.docker.as_ref().filter(|_| image.cached()) else {
            return Ok(None);
        };
        let name = &docker.name;
        // Only a valid name may become part of the engine's URL. The pull reports any other.
        let Ok(reference) = registry::resolve(name, &self.config) else {
            return Ok(None);
        };
        let key = Digest::of(format!("engine\0{name}").as_bytes());
        let stored = self.store.find(&key);
        let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_TIMEOUT, engine.images.find(name)).await
        else {
            return Ok(stored);
        };
        let Some((id, digest)) = found else {
            return Ok(None);
        };
        let failed = |cause: String| {
            let message = format!("Failed to copy image '{name}' from the Docker engine: {cause}");
            LaunchError::new(FailureClass::Image, message)
        };
        let digest = Digest::try_from(digest).map_err(failed)?;
        if let Some(stored) = stored.filter(|stored| stored.manifest.as_ref() == Some(&digest)) {
            return Ok(Some(stored));
        }
        let copy = || self.copy(engine, &id, digest, &key, &reference);
        let flight = self.image_pulls.join(&key);
        let copied = flight.get_or_init(copy).await.clone();
        copied.map(Some).map_err(failed)
    }

    async fn copy(
        &self,
        engine: &DockerBackend,
        id: &str,
        digest: Digest,
        key: &Digest,
        reference: &Reference,
    ) -> Result<Arc<Image>, String> {
        let response = engine.images.save(id).await;
        let response = response.map_err(|error| error.to_string())?;
        let archive = TemporaryArchive::download(self.store.staging_path(), response).await;
        let archive = archive.map_err(|error| error.to_string())?;
        let opened = blocking(move || Ok((archive.image()?, archive))).await;
        let (saved, _archive) = opened.map_err(|error| error.to_string())?;
        let origin = Origin::Saved(Arc::new(saved), Some(digest));
        self.pull_from(&origin, key, reference, false).await
    }
}
