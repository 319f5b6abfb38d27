//! Keeps the results of a job's task when its container ends.

use super::{ContainerHandle, Containerizer, ContainerizerInner};
use crate::{
    chunk::{self, ChunkProgress},
    event::{ContainerEvent, Exit, Limitation, Termination},
    isolation::Restrictions,
    results::{OutputSaver, ResultRecord},
    sandbox,
    spec::{ContainerSpec, ContainerizerKind},
};
use std::{io, time::Duration};
use tepui_workload::chunk::{ChunkReport, LONG_INDEX};

/// How often a chunk is checked for an index that runs long.
const CHUNK_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Containerizer {
    /// Returns what will be recorded of a job's task, until its container is removed.
    pub fn pending_result(&self, id: &str) -> Option<ResultRecord> {
        let handle = self.inner.handle(id).ok()?;
        handle.spec.result.as_deref().cloned()
    }
}

impl ContainerizerInner {
    /// Saves the outputs and writes the record. A task whose outputs are lost has not succeeded.
    pub(super) async fn keep_results(&self, handle: &ContainerHandle, end: &mut Termination) {
        let spec = &handle.spec;
        let Some(record) = &spec.result else {
            return;
        };
        let outputs = &record.task.outputs;
        // A task that has exceeded its disk gets no more.
        let is_over_disk = matches!(end.limitation, Some(Limitation::Disk { .. }));
        if spec.has_image()
            && !outputs.is_empty()
            && !is_over_disk
            && let Err(error) = Box::pin(self.save_outputs(handle, outputs)).await
        {
            let problem = format!("its outputs could not be saved: {error}");
            let _ = sandbox::append_to_stderr(&spec.sandbox, &format!("tepui: {problem}"));
            end.message = format!("{}, but {problem}", end.message);
            if end.exit.is_success() {
                end.exit = Exit::Unknown;
            }
        }
        let succeeded = end.exit.is_success() && !end.killed && end.limitation.is_none();
        let progress =
            chunk::first_index(spec).and_then(|_| ChunkProgress::read(&handle.container_dir));
        end.chunk = progress.map(|progress| progress.report);
        write_record(spec, |record| {
            record.succeeded = succeeded;
            record.task.index = end.chunk.map(|report| report.index).or(record.task.index);
        });
    }

    /// Reports a chunk whose last index runs long, so that the scheduler starts the later ones elsewhere.
    /// Never returns.
    pub(super) async fn watch_chunk(&self, handle: &ContainerHandle) {
        let spec = &handle.spec;
        if let Some(first) = chunk::first_index(spec) {
            tokio::time::sleep(LONG_INDEX).await;
            let report = loop {
                match ChunkProgress::read(&handle.container_dir) {
                    Some(ChunkProgress {
                        report,
                        is_last: true,
                    }) if report.age >= LONG_INDEX => break report,
                    // The engine runs only the first index.
                    None if spec.kind != ContainerizerKind::Process => {
                        break ChunkReport {
                            index: first,
                            age: LONG_INDEX,
                        };
                    }
                    _ => tokio::time::sleep(CHUNK_POLL_INTERVAL).await,
                }
            };
            write_record(spec, |record| {
                (record.task.index, record.is_running) = (Some(report.index), true);
            });
            let container_id = spec.container_id.clone();
            self.emit(ContainerEvent::LastIndex {
                container_id,
                report,
            })
            .await;
        }
        std::future::pending().await
    }

    async fn save_outputs(&self, handle: &ContainerHandle, outputs: &[String]) -> io::Result<()> {
        let spec = &handle.spec;
        let mut saver = OutputSaver::new(&spec.sandbox, outputs)?;
        if let (ContainerizerKind::Docker, Some(engine)) = (spec.kind, &self.docker) {
            return engine.save_outputs(spec, saver).await;
        }
        let restrictions = Restrictions::read(&handle.container_dir).map_err(io::Error::other)?;
        let image = self.provisioner.as_ref().zip(restrictions.image);
        match image.and_then(|(images, image)| images.written_dir(&spec.container_id, &image)) {
            Some(dir) => tokio::task::spawn_blocking(move || saver.save_dir(&dir)).await?,
            None => Ok(()),
        }
    }
}

/// Does nothing unless the container is a job's task.
pub(super) fn write_record(spec: &ContainerSpec, complete: impl FnOnce(&mut ResultRecord)) {
    let Some(mut record) = spec.result.as_deref().cloned() else {
        return;
    };
    complete(&mut record);
    if let Err(error) = record.write(&spec.sandbox) {
        let container = &spec.container_id;
        tracing::warn!(container, %error, "cannot record the task's results");
    }
}
