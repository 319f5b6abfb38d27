//! Reads a job's outputs from the working directory of a container that has exited.

use super::{DockerBackend, EngineError, engine, inspect::is_anonymous_volume};
use crate::{results::OutputSaver, spec::ContainerSpec};
use futures_util::TryStreamExt as _;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};
use tepui_workload::results::OutputPatterns;
use tokio_util::io::{StreamReader, SyncIoBridge};

/// For each request, the engine mounts the container. Beyond this many, one for the whole working
/// directory is faster.
const MAX_SEPARATE_ENTRIES: usize = 16;

/// A path at which a container differs from its image.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    path: PathBuf,
}

impl DockerBackend {
    /// Does nothing if the container has been removed.
    pub async fn save_outputs(
        &self,
        spec: &ContainerSpec,
        mut saver: OutputSaver,
    ) -> io::Result<()> {
        let name = spec.docker_name();
        let (working_dir, entries) = match self.written_entries(spec, &saver.patterns).await {
            Err(error) if error.is_not_found() => return Ok(()),
            found => found.map_err(io::Error::other)?,
        };
        for entry in entries {
            let path: PathBuf = working_dir.components().chain(entry.components()).collect();
            let query = [("path", &*path.to_string_lossy())];
            let route = format!("containers/{name}/archive");
            let response = match self.client.download(&route, &query).await {
                // The change was a deletion.
                Err(error) if error.is_not_found() => continue,
                response => response.map_err(io::Error::other)?,
            };
            let body = StreamReader::new(response.bytes_stream().map_err(io::Error::other));
            let archive = SyncIoBridge::new(Box::pin(body));
            let save = move || saver.save_tar(&entry, archive).map(|()| saver);
            saver = tokio::task::spawn_blocking(save).await??;
        }
        Ok(())
    }

    /// Returns the working directory, and those of its entries that may hold outputs. An empty path
    /// stands for the whole directory.
    async fn written_entries(
        &self,
        spec: &ContainerSpec,
        patterns: &OutputPatterns,
    ) -> Result<(PathBuf, BTreeSet<PathBuf>), EngineError> {
        let name = spec.docker_name();
        let inspect = self.client.inspect(&name).await?;
        let working_dir = inspect.config.and_then(|config| config.working_dir);
        let working_dir = Path::new("/").join(working_dir.unwrap_or_default());
        let route = format!("containers/{name}/changes");
        let changes = self.client.get("changes", &route).await?;
        let changes: Option<Vec<Change>> = engine::parse_json(&changes)?;
        let changed = changes.into_iter().flatten().map(|change| change.path);
        // The engine lists no changes in the image's own volumes.
        let mounts = inspect.mounts.into_iter().flatten();
        let volumes = mounts.filter(|mount| mount.name.as_deref().is_some_and(is_anonymous_volume));
        let volumes: Vec<PathBuf> = volumes
            .filter_map(|mount| Some(mount.destination?.into()))
            .collect();
        let is_in_volume = volumes.iter().any(|volume| working_dir.starts_with(volume));
        let entries = changed.chain(volumes).filter_map(|path| {
            let entry = path.strip_prefix(&working_dir).ok()?.iter().next()?;
            Some(PathBuf::from(entry)).filter(|entry| patterns.may_select_below(entry))
        });
        let mut entries: BTreeSet<PathBuf> = entries.collect();
        let is_root = working_dir.parent().is_none();
        if is_in_volume || entries.len() > MAX_SEPARATE_ENTRIES && !is_root {
            entries = [PathBuf::new()].into();
        }
        Ok((working_dir, entries))
    }
}
