//! Finds the image for this platform behind a tag, which names a manifest or a tree of indexes.

use super::{
    exchange::RemoteError,
    repository::{Repository, Resource},
};
use crate::images::digest::Digest;
use oci_spec::image::{Arch, Descriptor, ImageIndex, ImageManifest, Os};
use serde::Deserialize;

/// Maximum number of entries of indexes that are read for one image.
const MAX_ENTRIES_READ: usize = 16;

/// The image to run.
pub(super) struct ChosenImage {
    pub manifest: ImageManifest,
    pub config: Vec<u8>,
    /// Whether an index lists it for this platform.
    pub is_listed: bool,
}

/// An entry of an index that may lead to the image.
struct Candidate {
    digest: String,
    is_listed: bool,
}

/// The part of a configuration that tells where it runs.
#[derive(Deserialize)]
struct Platform {
    os: Os,
    architecture: Arch,
}

/// `top` is the document that the reference names.
pub(super) async fn choose(
    repository: &Repository,
    top: Vec<u8>,
) -> Result<ChosenImage, RemoteError> {
    let Ok(index) = serde_json::from_slice(&top) else {
        return read_image(repository, &top, false).await;
    };
    // The next one to try is last.
    let mut pending = candidates(&index, false);
    for _ in 0..MAX_ENTRIES_READ {
        let Some(Candidate { digest, is_listed }) = pending.pop() else {
            break;
        };
        let digest = Digest::try_from(digest).map_err(RemoteError::Invalid)?;
        let json = repository.read(&Resource::Manifest(digest)).await?;
        if let Ok(index) = serde_json::from_slice(&json) {
            pending.extend(candidates(&index, is_listed));
            continue;
        }
        let image = read_image(repository, &json, is_listed).await?;
        let platform = serde_json::from_slice::<Platform>(&image.config);
        if is_listed || platform.is_ok_and(|named| is_own(&named.os, &named.architecture)) {
            return Ok(image);
        }
    }
    let own = Arch::default();
    Err(RemoteError::Invalid(if pending.is_empty() {
        format!("it is not built for linux/{own}")
    } else {
        format!("the first {MAX_ENTRIES_READ} entries of its indexes have no image for linux/{own}")
    }))
}

fn is_own(os: &Os, architecture: &Arch) -> bool {
    *os == Os::Linux && *architecture == Arch::default()
}

/// Returns the entries to try, in reverse order. Those for this platform come first, starting with
/// the variant that asks the least of the processor, and then those that name no platform.
fn candidates(index: &ImageIndex, is_index_listed: bool) -> Vec<Candidate> {
    let may_fit = |entry: &&Descriptor| match entry.platform() {
        Some(platform) => is_own(platform.os(), platform.architecture()),
        // Signatures and other artifacts are no images.
        None => entry.artifact_type().is_none(),
    };
    let mut entries: Vec<&Descriptor> = index.manifests().iter().filter(may_fit).collect();
    entries.sort_by_key(|entry| match entry.platform() {
        Some(platform) => (0, platform.variant().clone()),
        None => (1, None),
    });
    let candidates = entries.into_iter().rev().map(|entry| Candidate {
        digest: entry.digest().to_string(),
        is_listed: is_index_listed || entry.platform().is_some(),
    });
    candidates.collect()
}

async fn read_image(
    repository: &Repository,
    json: &[u8],
    is_listed: bool,
) -> Result<ChosenImage, RemoteError> {
    let manifest: ImageManifest = serde_json::from_slice(json).map_err(|error| {
        RemoteError::Invalid(format!(
            "expected an OCI or Docker schema 2 manifest: {error}"
        ))
    })?;
    let digest = Digest::try_from(manifest.config().digest().to_string());
    let blob = Resource::Blob(digest.map_err(RemoteError::Invalid)?);
    let config = repository.read(&blob).await;
    let unreadable =
        |error| RemoteError::Invalid(format!("cannot read its configuration: {error}"));
    Ok(ChosenImage {
        config: config.map_err(unreadable)?,
        manifest,
        is_listed,
    })
}
