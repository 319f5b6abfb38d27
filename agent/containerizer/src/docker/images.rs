//! Image garbage collection. The engine is shared with the operator and with other programs, so the
//! agent records the images that its own pulls added, and removes only those.

use super::{
    engine::{EngineClient, EngineError, parse_json},
    pull::parse_reference,
};
use crate::{
    config::DockerConfig,
    runtime::{read_json, write_json},
    spec::ContainerSpec,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
};

/// An image that a pull added to the engine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PulledImage {
    /// What was pulled, with its tag or digest. It may refer to another image by now.
    reference: String,
    id: String,
}

/// The images that the agent pulled.
pub(crate) struct PulledImages {
    client: EngineClient,
    file: Option<PathBuf>,
    excluded: Vec<String>,
    /// Least recently launched first.
    images: Mutex<Vec<PulledImage>>,
    /// One reference for each launch in progress. The engine does not know yet that it is in use.
    leased: Mutex<Vec<String>>,
    removed: AtomicU64,
}

/// Protects an image from removal until dropped.
pub(crate) struct ImageLease<'a> {
    images: &'a PulledImages,
    reference: String,
}

impl Drop for ImageLease<'_> {
    fn drop(&mut self) {
        let mut leased = self.images.leased.lock();
        if let Some(index) = leased.iter().position(|it| *it == self.reference) {
            leased.swap_remove(index);
        }
    }
}

impl PulledImages {
    pub fn load(client: EngineClient, config: &DockerConfig) -> PulledImages {
        let file = config.pulled_images_file.clone();
        let images = file.as_deref().map_or(Ok(None), read_json);
        let images = images.unwrap_or_else(|error| {
            tracing::warn!(?file, %error, "cannot read the list of pulled images; they will stay");
            None
        });
        PulledImages {
            client,
            file,
            excluded: config.excluded_images.clone(),
            images: Mutex::new(images.unwrap_or_default()),
            leased: Mutex::default(),
            removed: AtomicU64::new(0),
        }
    }

    /// Returns how many images have been removed.
    pub fn removed(&self) -> u64 {
        self.removed.load(Ordering::Relaxed)
    }

    /// Marks the image of a launching container as used. Returns `None` if it has no image.
    pub fn lease(&self, spec: &ContainerSpec) -> Option<ImageLease<'_>> {
        let reference = full_reference(image_name(spec)?);
        self.images
            .lock()
            .sort_by_key(|it| it.reference == reference);
        self.leased.lock().push(reference.clone());
        Some(ImageLease {
            images: self,
            reference,
        })
    }

    /// Returns the digest under which the image `id` was pulled for a container, or else its ID.
    pub async fn digest(&self, id: &str, spec: &ContainerSpec) -> Option<String> {
        digest_of(&self.inspect(id).await.ok()??, image_name(spec)?)
    }

    /// Returns the ID and the digest of the engine's image `name`, whoever put it there.
    pub async fn find(&self, name: &str) -> Result<Option<(String, String)>, EngineError> {
        let image = self.inspect(name).await?;
        Ok(image.and_then(|image| image_id(&image["Id"]).zip(digest_of(&image, name))))
    }

    /// Starts to read the image `id` as an archive of `docker save`.
    pub async fn save(&self, id: &str) -> Result<reqwest::Response, EngineError> {
        self.client.download(&format!("images/{id}/get"), &[]).await
    }

    /// Runs the `pull` of `image`, and records the image unless someone else had put it there.
    pub async fn record_pull(
        &self,
        image: &str,
        pull: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let before = self.list("images/json?all=1", "Id").await;
        pull.await?;
        let reference = full_reference(image);
        if let (Ok(before), Ok(Some(id))) = (before, self.resolve(&reference).await) {
            self.update(|images| {
                if !before.contains(&id) || images.iter().any(|it| it.id == id) {
                    let pulled = PulledImage { reference, id };
                    images.retain(|it| *it != pulled);
                    images.push(pulled);
                }
            });
        }
        Ok(())
    }

    /// Removes unused images until `is_enough`, and returns their number.
    pub async fn prune<F: Future<Output = bool>>(
        &self,
        excluded: &[String],
        is_enough: impl Fn() -> F,
    ) -> Result<usize, EngineError> {
        let candidates = self.images.lock().clone();
        if candidates.is_empty() || is_enough().await {
            return Ok(0);
        }
        // A launch that begins after this pulls its image again, if it has to.
        let leased = self.leased.lock().clone();
        let mut kept = self.list("containers/json?all=1", "ImageID").await?;
        for name in leased.iter().chain(excluded).chain(&self.excluded) {
            kept.extend(self.resolve(name).await?);
        }
        let mut count = 0;
        for image in &candidates {
            if kept.contains(&image.id) || self.leased.lock().contains(&image.reference) {
                continue;
            }
            match self.remove(image).await {
                Ok(is_removed) => {
                    self.update(|images| images.retain(|it| it != image));
                    count += usize::from(is_removed);
                }
                Err(error) if error.is_outcome_unknown() => return Err(error),
                // Another image is built on it, or a container has just been created from it.
                Err(error) => tracing::debug!(image.reference, %error, "cannot remove the image"),
            }
            if is_enough().await {
                break;
            }
        }
        Ok(count)
    }

    /// Removes the agent's reference to an image, and with the last reference the image. Returns
    /// `false` if there is nothing left that the agent may remove.
    async fn remove(&self, image: &PulledImage) -> Result<bool, EngineError> {
        let name = if self.resolve(&image.reference).await?.as_ref() == Some(&image.id) {
            &image.reference
        } else {
            // The tag has moved on. Deleting by ID would also delete a tag that someone else set.
            let has_no_tag = |it: Value| it["RepoTags"].as_array().is_none_or(Vec::is_empty);
            if !self.inspect(&image.id).await?.is_some_and(has_no_tag) {
                return Ok(false);
            }
            &image.id
        };
        let path = format!("images/{name}");
        self.client.delete("remove image", &path).await?;
        self.removed.fetch_add(1, Ordering::Relaxed);
        tracing::info!(image.reference, image.id, "removed unused image");
        Ok(true)
    }

    /// Changes the list and saves it. On a full disk, the next change saves both.
    fn update(&self, change: impl FnOnce(&mut Vec<PulledImage>)) {
        let mut images = self.images.lock();
        change(&mut images);
        if let Some(Err(error)) = self.file.as_ref().map(|it| write_json(it, &*images)) {
            tracing::warn!(%error, "cannot save the list of pulled images");
        }
    }

    /// Returns the image ID in `field` of each entry of a listing.
    async fn list(&self, path: &str, field: &str) -> Result<BTreeSet<String>, EngineError> {
        let entries: Vec<Value> = parse_json(&self.client.get("list", path).await?)?;
        Ok(entries
            .iter()
            .filter_map(|it| image_id(&it[field]))
            .collect())
    }

    /// Returns the ID of the image with this name, if there is one.
    async fn resolve(&self, name: &str) -> Result<Option<String>, EngineError> {
        Ok(self.inspect(name).await?.and_then(|it| image_id(&it["Id"])))
    }

    async fn inspect(&self, name: &str) -> Result<Option<Value>, EngineError> {
        let path = format!("images/{name}/json");
        match self.client.get("inspect image", &path).await {
            Ok(json) => parse_json(&json).map(Some),
            // The name is invalid or unknown.
            Err(EngineError::Rejected {
                status: 400 | 404, ..
            }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn image_name(spec: &ContainerSpec) -> Option<&str> {
    let container = spec.container.as_ref()?;
    if super::is_unified(spec) {
        let image = container.mesos.as_ref()?.image.as_ref()?;
        Some(&image.docker.as_ref()?.name)
    } else {
        Some(&container.docker.as_ref()?.image)
    }
}

/// An image has a digest for each repository that it was pulled from. The engine shortens their names.
fn digest_of(image: &Value, name: &str) -> Option<String> {
    if let Some((_, pinned)) = name.split_once('@') {
        return Some(pinned.to_owned());
    }
    let wanted = parse_reference(name).name;
    let entries = image["RepoDigests"].as_array().into_iter().flatten();
    let entries = entries.filter_map(|entry| entry.as_str()?.split_once('@'));
    let closest = entries
        .max_by_key(|(repository, _)| (*repository == wanted, wanted.ends_with(*repository)));
    closest.map_or_else(
        || image_id(&image["Id"]),
        |(_, digest)| Some(digest.to_owned()),
    )
}

/// Returns an image ID with its algorithm, which Podman omits in some responses.
fn image_id(value: &Value) -> Option<String> {
    let id = value.as_str()?;
    Some(if id.contains(':') {
        id.to_owned()
    } else {
        format!("sha256:{id}")
    })
}

/// Returns what a pull of `image` names: its repository, and its digest or else its tag.
fn full_reference(image: &str) -> String {
    let reference = parse_reference(image);
    let separator = if image.contains('@') { '@' } else { ':' };
    format!("{}{separator}{}", reference.name, reference.tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_is_that_of_the_named_repository() {
        let digests = ["nginx@sha256:a", "mirror.example/nginx@sha256:b"];
        let image = serde_json::json!({"Id": "c", "RepoDigests": digests});
        for (name, expected) in [
            ("docker.io/library/nginx:stable", "sha256:a"),
            ("mirror.example/nginx", "sha256:b"),
            ("nginx@sha256:d", "sha256:d"),
        ] {
            assert_eq!(digest_of(&image, name).unwrap(), expected);
        }
        let built = serde_json::json!({"Id": "c", "RepoDigests": []});
        assert_eq!(digest_of(&built, "shop").unwrap(), "sha256:c");
    }
}
