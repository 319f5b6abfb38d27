//! Brings the missing layers of an image into the store. Layers are unpacked while they arrive, and
//! several at a time.

use super::{
    ImageSource, Provisioner,
    digest::Digest,
    registry,
    remote::{RemoteImage, Repository},
    saved::SavedImage,
    settings,
    store::Image,
};
use crate::docker::PullCredentials;
use bytes::Bytes;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use oci_spec::distribution::Reference;
use std::{
    io::{self, Read},
    sync::Arc,
};
use tokio::{sync::mpsc, task::spawn_blocking};

/// Maximum size of a manifest or an image's configuration.
pub(super) const MAX_JSON_BYTES: u64 = 4 << 20;
/// Number of layers of one image that are in progress at a time.
const CONCURRENT_LAYERS: usize = 4;
/// Number of downloaded chunks that may wait to be unpacked.
const QUEUED_CHUNKS: usize = 8;

/// Content that arrives from a registry.
pub(super) type Blob = BoxStream<'static, io::Result<Bytes>>;

/// Where an image's configuration and layers are read from.
pub(super) enum Origin {
    Remote(Box<RemoteImage>),
    /// With the image's digest, if the engine has named one.
    Saved(Arc<SavedImage>, Option<Digest>),
}

impl Provisioner {
    /// Pulls the image from the first source that has it, and records it under `key`.
    pub(super) async fn pull(
        &self,
        key: &Digest,
        name: &str,
        reference: &Reference,
        credentials: &PullCredentials,
    ) -> Result<Arc<Image>, String> {
        if let Some(ImageSource::Directory(dir)) = self.config.source.clone() {
            let (name, wanted) = (name.to_owned(), reference.clone());
            let saved = spawn_blocking(move || SavedImage::open(&dir, &name, &wanted)).await;
            let origin = Origin::Saved(Arc::new(saved.map_err(|it| it.to_string())??), None);
            return self.pull_from(&origin, key, reference, false).await;
        }
        let (mut errors, is_private) = (Vec::new(), !credentials.of_task().is_empty());
        for registry in registry::candidates(reference, &self.config) {
            let pulled = async {
                let certs_dir = &self.config.certs_dir;
                let repository =
                    Repository::new(&registry, reference, credentials, certs_dir).await?;
                if let Some(stored) = self.store.find(key)
                    && let Some(digest) = &stored.manifest
                    && repository.still_has(reference, digest).await?
                {
                    return Ok(stored);
                }
                let remote = RemoteImage::open(repository, reference).await?;
                self.pull_from(&Origin::Remote(remote.into()), key, reference, is_private)
                    .await
            };
            match pulled.await {
                Ok(image) => return Ok(image),
                // It may quote the registry, and goes into a status update.
                Err(error) => errors.insert(0, format!("{error:.1000}")),
            }
        }
        Err(errors.join("; before that: "))
    }

    /// Stores the image of `origin`, and records it under `key`.
    pub(super) async fn pull_from(
        &self,
        origin: &Origin,
        key: &Digest,
        reference: &Reference,
        is_private: bool,
    ) -> Result<Arc<Image>, String> {
        let mut image = match origin {
            Origin::Remote(remote) => {
                let listed = remote.listed_architecture();
                let mut image = settings::parse(reference.whole(), remote.config(), listed)?;
                image.manifest = Some(remote.digest.clone());
                image
            }
            Origin::Saved(saved, digest) => {
                let saved = saved.clone();
                let json = blocking(move || saved.config()).await;
                let json =
                    json.map_err(|error| format!("cannot read its configuration: {error}"))?;
                let mut image = settings::parse(reference.whole(), &json, None)?;
                image.manifest = Some(digest.clone().unwrap_or_else(|| Digest::of(&json)));
                image
            }
        };
        let in_repository = |digest: &Digest| {
            let parts = [
                reference.registry(),
                reference.repository(),
                digest.as_str(),
            ];
            Digest::of(parts.join("/").as_bytes())
        };
        let digests = image.layers.clone();
        // Any image can claim a digest, so a private layer is found only through its repository.
        for name in &mut image.layers {
            if is_private && !self.store.has_layer(name) {
                *name = in_repository(name);
            }
        }
        let image = self.store.hold(image);
        let layers = stream::iter(image.layers.clone().into_iter().zip(digests));
        let pull = |(index, (name, digest)): (usize, (Digest, Digest))| async move {
            // A slow registry must not hold up the images of another.
            let flight = self.layer_pulls.join(&in_repository(&name));
            let pull = || self.pull_layer(origin, index, name, digest.clone());
            let pulled = flight.get_or_try_init(pull).await.copied();
            pulled.map_err(|error| format!("layer {}: {error}", digest.as_str()))
        };
        layers
            .enumerate()
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_LAYERS, pull)
            .await?;
        let (store, key) = (self.store.clone(), key.clone());
        let added = blocking(move || {
            let image = store.restore_implied_dirs(image)?;
            store.add_image(&key, image.clone())?;
            Ok(image)
        });
        let added = added.await;
        added.map_err(|error| format!("cannot record it: {error}"))
    }

    async fn pull_layer(
        &self,
        origin: &Origin,
        index: usize,
        name: Digest,
        digest: Digest,
    ) -> io::Result<()> {
        let store = self.store.clone();
        if store.has_layer(&name) {
            return Ok(());
        }
        let mut blob = match origin {
            Origin::Remote(remote) => remote.layer(index)?,
            Origin::Saved(saved, _) => {
                let saved = saved.clone();
                return blocking(move || store.add_layer(&name, &digest, saved.layer(index)?))
                    .await;
            }
        };
        let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);
        let current = Bytes::new();
        let unpack =
            blocking(move || store.add_layer(&name, &digest, ChunkReader { chunks, current }));
        let download = async move {
            while let Some(chunk) = blob.next().await {
                let has_failed = chunk.is_err();
                if sender.send(chunk).await.is_err() || has_failed {
                    break;
                }
            }
        };
        tokio::join!(unpack, download).0
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Hands a download to a thread. A canceled download ends early, and so fails the digest check.
struct ChunkReader {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.current = chunk?,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.current.len());
        buffer[..count].copy_from_slice(&self.current.split_to(count));
        Ok(count)
    }
}
