//! The images of an agent, on its disk.
//!
//! ```text
//! layers/<digest>/     an unpacked layer, named by the digest of its uncompressed archive, or
//!                      by a hash of that and its repository if a task's credentials pulled it
//! layers/<digest>.<map> a copy of it with the IDs of a user namespace, if it cannot be shared
//! images/<key>         an [`Image`], named by a hash of its reference and the task's credentials
//! containers/<ID>/     the directories of a container's overlay, and a copy of its [`Image`]
//! staging/             layers that are being unpacked or deleted; emptied at startup
//! ```
//!
//! A layer enters and leaves `layers` by a rename, and is synced before it enters, so it is always
//! whole. It stays while any [`Image`] in memory has it.

use super::{
    digest::Digest,
    id_map::IdMap,
    implied_dirs,
    layer::{self, LayerLimits},
    layer_copy,
    settings::RunSettings,
};
use crate::runtime::{read_json, write_json};
use parking_lot::Mutex;
use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::SystemTime,
};

const LAYERS: &str = "layers";
const IMAGES: &str = "images";
const CONTAINERS: &str = "containers";
const STAGING: &str = "staging";
const CONTAINER_IMAGE: &str = "image.json";

pub(super) const LAYER_LIMITS: LayerLimits = LayerLimits {
    bytes: 64 << 30,
    entries: 2_000_000,
};

/// What a reference named when it was pulled.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(super) reference: String,
    /// Their names in the store, lowest first.
    pub(super) layers: Vec<Digest>,
    pub(super) settings: RunSettings,
    /// The digest of the manifest or index that the reference named in its registry. An archive has
    /// neither, so the digest of its configuration stands in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) manifest: Option<Digest>,
}

/// All methods but [`find`](ImageStore::find) and [`hold`](ImageStore::hold) block on disk I/O.
pub(super) struct ImageStore {
    dir: PathBuf,
    index: Mutex<Index>,
    /// Whether user namespaces get the layers themselves, through idmapped mounts.
    pub maps_layers: bool,
    /// Held while a layer is copied, so that the instances of a service do not all copy it.
    copying: Mutex<()>,
}

#[derive(Default)]
struct Index {
    /// By file name, with the time of the last use.
    images: BTreeMap<String, (SystemTime, Arc<Image>)>,
    containers: BTreeMap<String, Arc<Image>>,
    /// Also has the images of pulls and launches in progress.
    held: Vec<Weak<Image>>,
    removed: u64,
}

/// Returns whether an agent has opened a store in `dir` before.
pub fn has_store(dir: &Path) -> bool {
    dir.join(LAYERS).is_dir()
}

impl ImageStore {
    pub fn open(dir: &Path, maps_layers: bool) -> io::Result<ImageStore> {
        remove(&dir.join(STAGING))?;
        for name in [LAYERS, IMAGES, CONTAINERS, STAGING] {
            fs::create_dir_all(dir.join(name))?;
        }
        let store = ImageStore {
            dir: dir.to_owned(),
            index: Mutex::default(),
            maps_layers,
            copying: Mutex::default(),
        };
        for name in store.list(IMAGES)? {
            let file = dir.join(IMAGES).join(&name);
            match read_json::<Image>(&file) {
                Ok(Some(image)) if image.layers.iter().all(|it| store.has_layer(it)) => {
                    let entry = (file.metadata()?.modified()?, store.hold(image));
                    store.index.lock().images.insert(name, entry);
                }
                // A power failure can leave an empty record. The image is pulled again.
                _ => remove(&file)?,
            }
        }
        for id in store.list(CONTAINERS)? {
            let file = dir.join(CONTAINERS).join(&id).join(CONTAINER_IMAGE);
            if let Ok(Some(image)) = read_json(&file) {
                let image = store.hold(image);
                store.index.lock().containers.insert(id, image);
            }
        }
        Ok(store)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(self.dir.join(dir))?;
        let names = entries.map(|it| Ok(it?.file_name().to_string_lossy().into_owned()));
        names.collect()
    }

    pub fn staging_path(&self) -> PathBuf {
        self.dir
            .join(STAGING)
            .join(uuid::Uuid::new_v4().to_string())
    }

    pub fn layer_dir(&self, digest: &Digest) -> PathBuf {
        self.dir.join(LAYERS).join(digest.hex())
    }

    /// Returns the directory that a container with the user namespace `map` mounts for a layer, whose
    /// image must be held.
    pub fn layer_for(&self, digest: &Digest, map: Option<IdMap>) -> io::Result<PathBuf> {
        let layer = self.layer_dir(digest);
        let Some(map) = map.filter(|_| !self.maps_layers) else {
            return Ok(layer);
        };
        let copy = layer.with_extension(map.to_string());
        if copy.exists() {
            return Ok(copy);
        }
        let _copying = self.copying.lock();
        if !copy.exists() {
            let staged = self.staging_path();
            fs::create_dir(&staged)?;
            let added = layer_copy::copy(&layer, &staged, map).and_then(|()| {
                rustix::fs::syncfs(File::open(&staged)?)?;
                fs::rename(&staged, &copy)
            });
            added.and(remove(&staged))?;
        }
        Ok(copy)
    }

    pub fn has_layer(&self, digest: &Digest) -> bool {
        self.layer_dir(digest).exists()
    }

    /// Unpacks a layer, and keeps it if it has the expected digest.
    pub fn add_layer(
        &self,
        name: &Digest,
        expected: &Digest,
        input: impl Read + Send,
    ) -> io::Result<()> {
        let staged = self.staging_path();
        fs::create_dir(&staged)?;
        let added = layer::unpack(input, &staged, LAYER_LIMITS).and_then(|actual| {
            if actual != *expected {
                let actual = actual.as_str();
                return Err(io::Error::other(format!(
                    "its content has the digest {actual}"
                )));
            }
            rustix::fs::syncfs(File::open(&staged)?)?;
            let target = self.layer_dir(name);
            match renameat_with(CWD, &staged, CWD, target, RenameFlags::NOREPLACE) {
                // The pull of a killed launch has finished meanwhile.
                Ok(()) | Err(Errno::EXIST) => Ok(()),
                Err(error) => Err(error.into()),
            }
        });
        added.and(remove(&staged))
    }

    /// Returns an image whose layers are all present, with one more on top if they leave out
    /// directories whose attributes matter.
    pub fn restore_implied_dirs(&self, image: Arc<Image>) -> io::Result<Arc<Image>> {
        let dirs = image.layers.iter().rev().map(|name| self.layer_dir(name));
        let Some(archive) = implied_dirs::restoring_layer(&dirs.collect::<Vec<_>>())? else {
            return Ok(image);
        };
        let digest = Digest::of(&archive);
        let mut restored = Image::clone(&image);
        restored.layers.push(digest.clone());
        let restored = self.hold(restored);
        if !self.has_layer(&digest) {
            self.add_layer(&digest, &digest, &archive[..])?;
        }
        Ok(restored)
    }

    /// Protects the layers of an image, present or not, until the result is dropped.
    pub fn hold(&self, image: Image) -> Arc<Image> {
        let held = &mut self.index.lock().held;
        held.retain(|it| it.strong_count() > 0);
        let equal = held
            .iter()
            .filter_map(Weak::upgrade)
            .find(|it| **it == image);
        equal.unwrap_or_else(|| {
            let image = Arc::new(image);
            held.push(Arc::downgrade(&image));
            image
        })
    }

    /// Records an image whose layers are all present.
    pub fn add_image(&self, key: &Digest, image: Arc<Image>) -> io::Result<()> {
        let mut index = self.index.lock();
        write_json(&self.dir.join(IMAGES).join(key.hex()), &*image)?;
        index
            .images
            .insert(key.hex().to_owned(), (SystemTime::now(), image));
        Ok(())
    }

    /// Returns an image, and marks it as used.
    pub fn find(&self, key: &Digest) -> Option<Arc<Image>> {
        let mut index = self.index.lock();
        let (used_at, image) = index.images.get_mut(key.hex())?;
        *used_at = SystemTime::now();
        Some(image.clone())
    }

    pub fn container_dir(&self, id: &str) -> PathBuf {
        self.dir.join(CONTAINERS).join(id)
    }

    /// Creates and returns the directory of a container's overlay.
    pub fn add_container(&self, id: &str, image: &Arc<Image>) -> io::Result<PathBuf> {
        let dir = self.container_dir(id);
        remove(&dir)?;
        self.index
            .lock()
            .containers
            .insert(id.to_owned(), image.clone());
        for name in ["", "upper", "work"] {
            fs::create_dir(dir.join(name))?;
        }
        fs::set_permissions(dir.join("upper"), Permissions::from_mode(0o755))?;
        write_json(&dir.join(CONTAINER_IMAGE), &**image)?;
        Ok(dir)
    }

    pub fn image_of_container(&self, id: &str) -> Option<Arc<Image>> {
        self.index.lock().containers.get(id).cloned()
    }

    pub fn containers(&self) -> Vec<String> {
        self.list(CONTAINERS).unwrap_or_default()
    }

    pub fn remove_container(&self, id: &str) -> io::Result<()> {
        self.index.lock().containers.remove(id);
        remove(&self.container_dir(id))
    }

    /// Removes the least recently used image that nothing uses, and all layers without an image.
    /// Returns whether there was such an image.
    pub fn remove_oldest(&self, excluded: &[String]) -> io::Result<bool> {
        let mut index = self.index.lock();
        // Tasks with different credentials have a record each for the same image.
        let is_unused = |image: &Arc<Image>| {
            let records = index.images.values().filter(|it| Arc::ptr_eq(&it.1, image));
            Arc::strong_count(image) == records.count() && !excluded.contains(&image.reference)
        };
        let unused = index.images.iter().filter(|(_, it)| is_unused(&it.1));
        let oldest = unused.min_by_key(|(_, it)| it.0).map(|it| it.0.clone());
        if let Some(name) = &oldest {
            remove(&self.dir.join(IMAGES).join(name))?;
            let reference = index.images.remove(name).map(|it| it.1.reference.clone());
            index.removed += 1;
            tracing::info!(reference, "removed unused image");
        }
        let held = Vec::from_iter(index.held.iter().filter_map(Weak::upgrade));
        let used = BTreeSet::from_iter(held.iter().flat_map(|it| &it.layers).map(Digest::hex));
        let mut discarded = Vec::new();
        for name in self.list(LAYERS)? {
            let (digest, _) = name.split_once('.').unwrap_or((&name, ""));
            if !used.contains(digest) {
                let staged = self.staging_path();
                fs::rename(self.dir.join(LAYERS).join(name), &staged)?;
                discarded.push(staged);
            }
        }
        drop((held, index));
        discarded.iter().try_for_each(|it| remove(it))?;
        Ok(oldest.is_some())
    }

    pub fn removed(&self) -> u64 {
        self.index.lock().removed
    }
}

/// Deletes a file or a tree of any depth, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match tepui_safe_fs::remove_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{images::ImageContext, stored_format_tests::samples_of};
    use tepui_format_test::Coverage;

    #[test]
    fn records_round_trip_and_cover_every_field() {
        let coverage = Coverage::default();
        for sample in &samples_of(CONTAINER_IMAGE) {
            sample.assert_serialized(&coverage.read::<Image>(&sample.value));
        }
        let sample = &samples_of("restrictions.image")[0];
        sample.assert_serialized(&coverage.read::<ImageContext>(&sample.value));
        coverage.assert_complete();
    }
}
