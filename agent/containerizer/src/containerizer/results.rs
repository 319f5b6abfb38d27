//! Keeps the results of a job's task when its container ends.

use super::{ContainerHandle, Containerizer, ContainerizerInner};
use crate::{
    event::{Exit, Limitation, Termination},
    isolation::Restrictions,
    results::{OutputSaver, ResultRecord},
    sandbox,
    spec::{ContainerSpec, ContainerizerKind},
};
use std::io;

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
        write_record(spec, succeeded);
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
pub(super) fn write_record(spec: &ContainerSpec, succeeded: bool) {
    let Some(pending) = spec.result.as_deref() else {
        return;
    };
    let record = ResultRecord {
        succeeded,
        ..pending.clone()
    };
    if let Err(error) = record.write(&spec.sandbox) {
        let container = &spec.container_id;
        tracing::warn!(container, %error, "cannot record the task's results");
    }
}
