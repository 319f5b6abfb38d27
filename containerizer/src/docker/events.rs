//! The engine's event stream: one for the agent, kept alive.
//!
//! An event is only a reason to look: whoever waits for a container registers here, inspects,
//! and inspects again after each bump. So nothing depends on the content or the order of
//! events, and after a broken connection everybody is bumped once.

use super::{engine::EngineClient, mapping::CONTAINER_LABEL};
use crate::runtime::now_ms;
use bollard::query_parameters::EventsOptions;
use futures_util::StreamExt;
use std::{
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// First pause before a new connection; doubles up to [`LONGEST_PAUSE`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Longest pause before a new connection.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Milliseconds within which everybody on a busy machine notices that the engine is gone.
const DISCONNECT_SLACK_MS: u64 = 10_000;

/// Who waits for which container.
#[derive(Clone, Default)]
pub(crate) struct EventHub {
    watchers: Arc<Mutex<HashMap<String, watch::Sender<u64>>>>,
    /// When the engine last broke the stream off, in milliseconds since the epoch.
    disconnected_at_ms: Arc<AtomicU64>,
}

impl EventHub {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<u64>>> {
        // Nothing in a critical section here can panic half-way through a change.
        self.watchers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers for a container; the receiver changes whenever it may have changed.
    pub fn register(&self, id: &str) -> watch::Receiver<u64> {
        self.lock()
            .entry(id.to_owned())
            .or_insert_with(|| watch::channel(0).0)
            .subscribe()
    }

    /// Ends a registration.
    pub fn unregister(&self, id: &str) {
        self.lock().remove(id);
    }

    fn notify(&self, id: &str) {
        if let Some(sender) = self.lock().get(id) {
            sender.send_modify(|it| *it += 1);
        }
    }

    fn notify_all(&self) {
        for sender in self.lock().values() {
            sender.send_modify(|it| *it += 1);
        }
    }

    /// Whether the engine was cut off from us at this time or after it. Its other connections
    /// broke at the same moment, but who held them may have noticed later.
    pub fn disconnected_since(&self, time_ms: u64) -> bool {
        self.disconnected_at_ms.load(Ordering::Relaxed) + DISCONNECT_SLACK_MS >= time_ms
    }

    /// Reads events for ever.
    pub async fn run(self, client: EngineClient) {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            client.reset_api_version();
            match client.docker().await {
                Ok(docker) => {
                    // The engine repeats what happened since a time, so nothing is missed
                    // between the look that a bump causes and the first event read.
                    let since = now_ms() / 1000;
                    let stream = docker.events(Some(EventsOptions {
                        since: Some(since.to_string()),
                        until: None,
                        filters: Some(HashMap::from([
                            ("type".into(), vec!["container".into()]),
                            (
                                "event".into(),
                                vec!["die".into(), "destroy".into(), "oom".into()],
                            ),
                            // Those of other agents wake nobody. A container is ours by its id,
                            // also when the work directory has moved since.
                            ("label".into(), vec![CONTAINER_LABEL.into()]),
                        ])),
                    }));
                    let mut stream = pin!(stream);
                    self.notify_all();
                    while let Some(event) = stream.next().await {
                        match event {
                            Ok(event) => {
                                backoff = INITIAL_BACKOFF;
                                let id = event
                                    .actor
                                    .and_then(|it| it.attributes)
                                    .and_then(|mut it| it.remove(CONTAINER_LABEL));
                                if let Some(id) = id {
                                    self.notify(&id);
                                }
                            }
                            Err(error) => {
                                tracing::warn!(%error, "Docker event stream disconnected");
                                break;
                            }
                        }
                    }
                    self.disconnected_at_ms.store(now_ms(), Ordering::Relaxed);
                }
                Err(error) => tracing::debug!(%error, "cannot connect to the Docker engine"),
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}
