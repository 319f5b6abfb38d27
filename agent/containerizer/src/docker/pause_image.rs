//! The image of pause containers: the shim and its libraries, imported without a registry.

use super::engine::EngineClient;
use bollard::query_parameters::{CreateImageOptions, InspectImageOptions};
use futures_util::TryStreamExt;
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};
use tokio::{
    sync::{OnceCell, Semaphore},
    task::spawn_blocking,
};

const REPOSITORY: &str = "tepui-pause";

/// Imports the image when the engine lacks it.
pub(super) struct PauseImage {
    shim: PathBuf,
    /// A hash of the shim.
    tag: OnceCell<String>,
    /// One permit, so that concurrent launches import the image once.
    import: Semaphore,
}

impl PauseImage {
    pub fn new(shim: PathBuf) -> PauseImage {
        PauseImage {
            shim,
            tag: OnceCell::new(),
            import: Semaphore::new(1),
        }
    }

    /// Returns the name of the image. Asks the engine every time, because it may have been pruned.
    pub async fn ensure(&self, client: &EngineClient) -> Result<String, String> {
        let tag = self.tag.get_or_try_init(|| self.read_shim(hash)).await?;
        let name = format!("{REPOSITORY}:{tag}");
        let _permit = self.import.acquire().await;
        let inspected = client.call("inspect image", async |docker| {
            docker
                .inspect_image(&name, None::<InspectImageOptions>)
                .await
        });
        match inspected.await {
            Ok(_) => return Ok(name),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(format!("cannot inspect the image {name}: {error}")),
        }
        let archive = bollard::body_full(self.read_shim(archive).await?.into());
        let options = CreateImageOptions {
            from_src: Some("-".into()),
            repo: Some(REPOSITORY.into()),
            tag: Some(tag.clone()),
            ..Default::default()
        };
        let imported = client.call("import image", async |docker| {
            let progress = docker.create_image(Some(options), Some(archive), None);
            progress.try_collect::<Vec<_>>().await
        });
        match imported.await {
            Ok(_) => Ok(name),
            Err(error) => Err(format!("cannot import the image {name}: {error}")),
        }
    }

    /// Calls `read` with the path of the shim, on a blocking thread.
    async fn read_shim<T: Send + 'static>(
        &self,
        read: fn(&Path) -> io::Result<T>,
    ) -> Result<T, String> {
        let shim = crate::process::find_shim(&self.shim);
        let result = spawn_blocking(move || read(&shim)).await;
        let result = result.unwrap_or_else(|error| Err(error.into()));
        let shim = self.shim.display();
        result.map_err(|error| format!("cannot build the pause image from {shim}: {error}"))
    }
}

fn hash(shim: &Path) -> io::Result<String> {
    let digest = ring::digest::digest(&ring::digest::SHA256, &fs::read(shim)?);
    let bytes = digest.as_ref().iter().take(6);
    Ok(bytes.map(|it| format!("{it:02x}")).collect())
}

/// Returns the root file system as a tar archive.
fn archive(shim: &Path) -> io::Result<Vec<u8>> {
    // As for `ldd`, the dynamic linker lists the libraries. A static shim prints its version.
    let mut list = Command::new(shim);
    let list = list.arg("--version").env("LD_TRACE_LOADED_OBJECTS", "1");
    let list = String::from_utf8_lossy(&list.output()?.stdout).into_owned();
    // The linker finds a library outside its usual directories only through its cache.
    let cache = Some("/etc/ld.so.cache").filter(|path| Path::new(path).exists());
    let libraries = list.split_whitespace().chain(cache).filter_map(|path| {
        let name = path.strip_prefix('/')?;
        Some((Path::new(path), name))
    });
    let (mut archive, mut dirs) = (tar::Builder::new(Vec::new()), BTreeSet::new());
    for (path, name) in libraries.chain([(shim, "tepui-shim")]) {
        let mut append = |name: &str, kind, content: &[u8]| {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o755);
            archive.append_data(&mut header, name, content)
        };
        // Only root could enter the directories that the engine would create.
        for (end, _) in name.match_indices('/') {
            if dirs.insert(&name[..end]) {
                append(&name[..end], tar::EntryType::Directory, &[])?;
            }
        }
        append(name, tar::EntryType::Regular, &fs::read(path)?)?;
    }
    archive.into_inner()
}
