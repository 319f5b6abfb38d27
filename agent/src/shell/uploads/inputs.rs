//! Copies the outputs of a job's parents from the archive into its task's sandbox.

use super::{TICK, Uploads, client::TransferError};
use futures_util::{StreamExt as _, stream};
use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_archive::segment::STREAM_NAMES;
use tepui_containerizer::{ContainerSpec, SandboxPreparation};
use tepui_protocol::link::{InputPack, InputsOfTask, archive_request::Subject};
use tepui_safe_fs::SafeDir;
use tepui_service::http::{blocking_pipe, common_endpoints::run_blocking};
use tokio::time::sleep;

/// How long a task waits for its parents' uploads, and for each part of them.
const PATIENCE: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error("cannot get the job's inputs: {0}")]
    Archive(#[from] TransferError),
    #[error("cannot copy the job's inputs: {0}")]
    Copy(#[from] io::Error),
}

async fn patiently<T, F>(attempt: impl Fn() -> F) -> Result<T, TransferError>
where
    F: Future<Output = Result<T, TransferError>>,
{
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(
                error @ TransferError::Refused {
                    is_temporary: false,
                    ..
                },
            ) => return Err(error),
            Err(_) if started.elapsed() < PATIENCE => sleep(TICK.max(started.elapsed() / 10)).await,
            result => return result,
        }
    }
}

impl Uploads {
    /// Returns the work that gives a task its inputs.
    pub(crate) fn fetch_inputs(self: &Arc<Self>, spec: &ContainerSpec) -> SandboxPreparation {
        let task = InputsOfTask {
            framework_id: spec.framework_id.clone(),
            task_id: spec.task_id.clone(),
        };
        let (uploads, sandbox) = (self.clone(), spec.sandbox.clone());
        Box::pin(async move { Ok(uploads.copy_inputs(task, sandbox).await?) })
    }

    async fn copy_inputs(&self, task: InputsOfTask, sandbox: PathBuf) -> Result<(), InputError> {
        let archive = &self.links.archive;
        let ask = || archive.ask(&self.links, Subject::InputsOfTask(task.clone()));
        for InputPack { parts, folders } in patiently(ask).await?.inputs {
            let parts = stream::iter(parts).then(move |address| async move {
                let part = patiently(|| archive.read(address.clone())).await;
                part.map_err(io::Error::other)
            });
            let ((pack, feed), sandbox) = (blocking_pipe::reader(parts.boxed()), sandbox.clone());
            tokio::join!(feed, run_blocking(move || unpack(pack, &folders, &sandbox))).1?;
        }
        Ok(())
    }
}

/// Writes the outputs in some folders of a pack to their paths in a sandbox, as its owner.
fn unpack(pack: impl Read, folders: &BTreeMap<String, String>, sandbox: &Path) -> io::Result<()> {
    let dir = SafeDir::open(sandbox)?;
    for path in folders.values() {
        dir.open_or_create_dir(path.as_ref())?;
    }
    for entry in tar::Archive::new(pack).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let mut names = path.components();
        let folder = names
            .next()
            .and_then(|name| folders.get(name.as_os_str().to_str()?));
        let is_log = STREAM_NAMES
            .iter()
            .any(|name| names.as_path() == Path::new(name));
        let Some(folder) = folder.filter(|_| !is_log) else {
            continue;
        };
        if !names
            .clone()
            .all(|name| matches!(name, Component::Normal(_)))
        {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if entry.size() > dir.available_bytes() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mode = entry.header().mode()? & 0o755 | 0o644;
        let mut file = dir.create_file(&Path::new(folder).join(names.as_path()), mode)?;
        if io::copy(&mut entry, &mut file)? != entry.size() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
