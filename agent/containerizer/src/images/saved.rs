//! Reads an image from an archive that `docker save` wrote, without extracting the archive.

use super::{digest::Digest, pull::MAX_JSON_BYTES};
use crate::docker::parse_reference;
use oci_spec::distribution::Reference;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};
use tokio::io::AsyncWriteExt;

/// An entry of `manifest.json`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: PathBuf,
    repo_tags: Option<Vec<String>>,
    layers: Vec<PathBuf>,
}

/// An archive that the agent has downloaded. It is deleted when this is dropped.
pub(super) struct TemporaryArchive(PathBuf);

impl TemporaryArchive {
    /// Writes the body of `response` into a new file.
    pub async fn download(path: PathBuf, mut response: reqwest::Response) -> io::Result<Self> {
        let archive = TemporaryArchive(path);
        let mut file = tokio::fs::File::from_std(File::create(&archive.0)?);
        while let Some(chunk) = response.chunk().await.map_err(io::Error::other)? {
            file.write_all(&chunk).await?;
        }
        file.flush().await?;
        Ok(archive)
    }

    /// Opens its only image. Blocks on disk I/O.
    pub fn image(&self) -> io::Result<SavedImage> {
        SavedImage::read(&self.0, |_| true)
    }
}

impl Drop for TemporaryArchive {
    fn drop(&mut self) {
        // The store's next start deletes what is left.
        let _ = fs::remove_file(&self.0);
    }
}

/// An image in an archive. All methods block on disk I/O.
pub(super) struct SavedImage {
    file: PathBuf,
    /// The offset and the size of each member.
    members: BTreeMap<PathBuf, (u64, u64)>,
    manifest: Manifest,
}

impl SavedImage {
    /// Finds the image `name`, which must be valid, in `NAME:TAG.tar` or else `NAME.tar`.
    pub fn open(dir: &Path, name: &str, reference: &Reference) -> Result<SavedImage, String> {
        if reference.digest().is_some() {
            return Err("--docker_registry is a directory, which has no digests; use a tag".into());
        }
        let parts = parse_reference(name);
        let tagged = format!("{}:{}.tar", parts.name, parts.tag);
        let plain = format!("{}.tar", parts.name);
        let mut files = [&tagged, &plain].map(|it| dir.join(it)).into_iter();
        let missing = || format!("{} has neither {tagged} nor {plain}", dir.display());
        let file = files.find(|it| it.is_file()).ok_or_else(missing)?;
        let is_wanted = |tag: &String| tag.parse::<Reference>().is_ok_and(|tag| tag == *reference);
        let has_tag = |manifest: &Manifest| manifest.repo_tags.iter().flatten().any(is_wanted);
        SavedImage::read(&file, has_tag).map_err(|error| {
            let file = file.display();
            format!("{file}: {error}; create it with `docker save {name}`, without compression")
        })
    }

    fn read(file: &Path, is_wanted: impl Fn(&Manifest) -> bool) -> io::Result<SavedImage> {
        let (mut members, mut links) = (BTreeMap::new(), Vec::new());
        for entry in tar::Archive::new(File::open(file)?).entries_with_seek()? {
            let entry = entry?;
            let path = entry.path()?;
            let path = path.strip_prefix(".").unwrap_or(&path).to_owned();
            match entry.link_name()? {
                Some(target) => links.push((path, target.into_owned())),
                None => drop(members.insert(path, (entry.raw_file_position(), entry.size()))),
            }
        }
        // A repeated layer is a link into a neighboring directory.
        for (path, target) in links {
            let range = members.get(target.strip_prefix("..").unwrap_or(&target));
            members.extend(range.map(|it| (path, *it)));
        }
        let mut image = SavedImage {
            file: file.to_owned(),
            members,
            manifest: Manifest::default(),
        };
        let manifests: Vec<Manifest> =
            serde_json::from_slice(&image.read_json(Path::new("manifest.json"))?)?;
        let manifest = manifests.into_iter().find(is_wanted);
        image.manifest = manifest.ok_or_else(|| io::Error::other("no image has this tag"))?;
        Ok(image)
    }

    fn member(&self, path: &Path) -> io::Result<io::Take<File>> {
        let missing = || io::Error::other(format!("{} is missing", path.display()));
        let (offset, size) = *self.members.get(path).ok_or_else(missing)?;
        let mut file = File::open(&self.file)?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(file.take(size))
    }

    fn read_json(&self, path: &Path) -> io::Result<Vec<u8>> {
        let (mut member, mut content) = (self.member(path)?, Vec::new());
        if member.limit() > MAX_JSON_BYTES {
            let path = path.display();
            return Err(io::Error::other(format!(
                "{path} exceeds {MAX_JSON_BYTES} bytes"
            )));
        }
        member.read_to_end(&mut content).map(|_| content)
    }

    /// The member's name has its digest.
    pub fn config(&self) -> io::Result<Vec<u8>> {
        let path = &self.manifest.config;
        let content = self.read_json(path)?;
        if path.to_string_lossy().contains(Digest::of(&content).hex()) {
            Ok(content)
        } else {
            Err(io::Error::other("it does not match its digest"))
        }
    }

    pub fn layer(&self, index: usize) -> io::Result<io::Take<File>> {
        let path = self.manifest.layers.get(index);
        self.member(path.ok_or_else(|| io::Error::other("manifest.json does not list it"))?)
    }
}
