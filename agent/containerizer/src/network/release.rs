//! Releases a network: its pause container, its addresses and port mappings, and its namespace.

use super::{Networks, namespace, record::NetworkRecord};
use crate::{docker::EngineError, runtime::remove_dir_recursive};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// Number of attempts for which the end of a container is delayed.
const AWAITED_ATTEMPTS: u32 = 3;
/// Number of attempts, about 20 minutes, after which DEL is given up if ADD never succeeded. With
/// an invalid configuration both fail forever, and each launch would leave a namespace behind.
const ATTEMPTS_WITHOUT_RESULT: u32 = 16;

impl Networks {
    /// Releases the network of container `id`, if it owns one. If that keeps failing, returns
    /// anyway and retries in the background.
    pub async fn release(self: &Arc<Self>, id: &str) {
        if self.entries.lock().remove(id).is_none() {
            return;
        }
        let (waiter, done) = oneshot::channel();
        tokio::spawn(self.clone().retry_release(id.to_owned(), waiter));
        let _ = timeout(self.config.plugin_timeout * 2, done).await;
    }

    /// Retries until the network is released. Dropping `waiter` lets the caller continue.
    async fn retry_release(self: Arc<Self>, id: String, waiter: oneshot::Sender<()>) {
        let (mut waiter, mut backoff) = (Some(waiter), FIRST_BACKOFF);
        for attempt in 1.. {
            let Err(error) = self.try_release(&id, attempt).await else {
                return;
            };
            tracing::warn!(
                container = id,
                error,
                "failed to release the container's network; retrying"
            );
            waiter.take_if(|_| attempt >= AWAITED_ATTEMPTS);
            sleep(backoff).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    async fn try_release(&self, id: &str, attempt: u32) -> Result<(), String> {
        let dir = self.config.state_dir.join(id);
        let disk_error = |error: io::Error| format!("{}: {error}", dir.display());
        let record = NetworkRecord::read(&dir).or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                tracing::error!(container = id, %error, "the record of the container's network is damaged; release its addresses by hand");
                Ok(NetworkRecord::default())
            }
            _ => Err(disk_error(error)),
        })?;
        let mut outcome = Ok(());
        for attachment in record.attachments.iter().rev() {
            let deleted = self.plugin_runner(id, &dir).delete(attachment).await;
            if attachment.result.is_some() || attempt < ATTEMPTS_WITHOUT_RESULT {
                outcome = outcome.and(deleted);
            }
        }
        if let Some(pause) = self.pause.as_ref().filter(|_| record.has_pause) {
            match pause.remove(id).await {
                // The join has failed for the same reason. If a pause container exists after all,
                // recovery removes it as an orphan.
                Err(EngineError::Unreachable(_)) if record.addresses.is_empty() => {}
                removed => outcome = outcome.and(removed.map_err(|error| error.to_string())),
            }
        }
        outcome?;
        namespace::unpin(&dir.join(namespace::PIN)).map_err(disk_error)?;
        remove_dir_recursive(&dir).map_err(disk_error)
    }
}
