//! Reads manifests and blobs from a registry.
//!
//! A task chooses its registry, so every response has a size limit. The crate `oci-client` reads
//! manifests, tokens and errors into memory without one.

mod challenge;
mod download;
mod exchange;
mod index;
mod repository;
mod retry;

pub(super) use repository::Repository;

use super::{digest::Digest, pull::Blob, store::LAYER_LIMITS};
use exchange::RemoteError;
use index::ChosenImage;
use oci_spec::{distribution::Reference, image::Arch};
use repository::Resource;
use std::{io, sync::Arc};

/// An image in a registry.
pub(super) struct RemoteImage {
    repository: Arc<Repository>,
    /// The digest of the manifest or index that the reference names.
    pub digest: Digest,
    chosen: ChosenImage,
}

impl RemoteImage {
    /// Reads the manifest and the configuration for this platform.
    pub async fn open(
        repository: Repository,
        reference: &Reference,
    ) -> Result<RemoteImage, String> {
        let read = async {
            let json = repository.read(&Resource::named_by(reference)?).await?;
            let digest = Digest::of(&json);
            Ok::<_, RemoteError>((digest, index::choose(&repository, json).await?))
        };
        let (digest, chosen) = read.await.map_err(|error| repository.explain(&error))?;
        Ok(RemoteImage {
            repository: Arc::new(repository),
            digest,
            chosen,
        })
    }

    pub fn config(&self) -> &[u8] {
        &self.chosen.config
    }

    /// Returns the architecture for which an index lists the image, if one does.
    pub fn listed_architecture(&self) -> Option<Arch> {
        self.chosen.is_listed.then(Arch::default)
    }

    pub fn layer(&self, index: usize) -> io::Result<Blob> {
        let layer = self.chosen.manifest.layers().get(index);
        let layer = layer.ok_or_else(|| io::Error::other("the manifest does not list it"))?;
        let digest = Digest::try_from(layer.digest().to_string()).map_err(io::Error::other)?;
        let repository = self.repository.clone();
        let (size, limit) = (layer.size(), LAYER_LIMITS.bytes);
        Ok(download::start(repository, digest, size, limit))
    }
}
