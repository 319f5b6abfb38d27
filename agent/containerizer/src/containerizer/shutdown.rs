//! Stops the containers of an agent that has exited, before their host shuts down.

use super::Containerizer;
use crate::{error::ContainerizerError, spec::ContainerizerKind};
use std::time::Duration;

/// How long a container may take to end after its grace period.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

impl Containerizer {
    /// Stops the containers of a previous run, each with its grace period, and waits for their end.
    /// Their records stay, so that the next run reports them.
    ///
    /// # Errors
    /// Fails if the runtime directory cannot be read.
    pub async fn stop_previous_run(&self) -> Result<(), ContainerizerError> {
        let specs = self.inner.runtime_dirs.read_specs()?;
        let ids: Vec<String> = specs.into_iter().map(|spec| spec.container_id).collect();
        self.recover(&ids).await?;
        let handles = ids.iter().filter_map(|id| self.inner.handle(id).ok());
        // A group has no process. Its tasks have their own grace periods.
        let handles = handles.filter(|handle| handle.spec.kind != ContainerizerKind::Group);
        let stops = handles.map(|handle| async move {
            let (grace, mut ended) = (handle.spec.kill_grace, handle.ended.subscribe());
            handle.kill(grace, None);
            let patience = grace.saturating_add(KILL_TIMEOUT);
            if tokio::time::timeout(patience, ended.wait_for(|ended| *ended))
                .await
                .is_err()
            {
                tracing::warn!(
                    container = handle.spec.container_id,
                    "the container did not stop"
                );
            }
        });
        futures_util::future::join_all(stops).await;
        Ok(())
    }
}
