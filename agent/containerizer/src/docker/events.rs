//! The agent's single subscription to the Docker event stream, with automatic reconnection.
//!
//! Events are only wake-ups: a watcher registers for a container, inspects it, and inspects it
//! again after each notification. Nothing therefore depends on the content or order of events, and
//! after a reconnect every watcher is notified once. Events can also be missing altogether, so the
//! running containers are listed at a slow interval, and the watchers of all others are notified.

use super::{
    engine::{self, EngineClient, EngineError},
    mapping::CONTAINER_LABEL,
};
use crate::runtime::now_ms;
use bollard::query_parameters::EventsOptions;
use futures_util::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

/// Interval between listings of the running containers.
pub(super) const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// Initial reconnect backoff; doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Maximum reconnect backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Milliseconds within which all clients on a busy host are assumed to notice that the engine
/// disconnected.
const DISCONNECT_SLACK_MS: u64 = 10_000;

/// Dispatches Docker events to the watchers of each container.
#[derive(Clone, Default)]
pub(crate) struct EventHub {
    watchers: Arc<Mutex<HashMap<String, watch::Sender<u64>>>>,
    /// When the event stream last disconnected, in milliseconds since the epoch.
    disconnected_at_ms: Arc<AtomicU64>,
}

impl EventHub {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, watch::Sender<u64>>> {
        // No critical section of this lock can panic midway through an update.
        self.watchers.lock()
    }

    /// Registers a watcher. The receiver is notified whenever the container's state may have
    /// changed.
    pub fn register(&self, id: &str) -> watch::Receiver<u64> {
        self.lock()
            .entry(id.to_owned())
            .or_insert_with(|| watch::channel(0).0)
            .subscribe()
    }

    /// Returns whether a container is registered.
    pub fn is_registered(&self, id: &str) -> bool {
        self.lock().contains_key(id)
    }

    /// Removes a container's registration.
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

    /// Returns whether the event stream disconnected after `time_ms`, or at most
    /// [`DISCONNECT_SLACK_MS`] before it. The engine's other connections break at the same moment,
    /// but their clients may notice later.
    pub fn disconnected_since(&self, time_ms: u64) -> bool {
        self.disconnected_at_ms.load(Ordering::Relaxed) + DISCONNECT_SLACK_MS >= time_ms
    }

    /// Notifies watchers forever, from events and from a listing every `list_interval`.
    pub async fn run(self, client: EngineClient, list_interval: Duration) {
        let list = async {
            loop {
                tokio::time::sleep(list_interval).await;
                if let Err(error) = self.notify_stopped(&client).await {
                    tracing::debug!(%error, "failed to list the Docker containers");
                }
            }
        };
        tokio::join!(self.read_events(&client), list);
    }

    /// Notifies the watchers of containers that are not running.
    async fn notify_stopped(&self, client: &EngineClient) -> Result<(), EngineError> {
        if self.lock().values().all(watch::Sender::is_closed) {
            return Ok(());
        }
        // Bollard's struct would reject the additional states of Podman.
        let containers: Vec<Value> =
            engine::parse_json(&client.get("list", "containers/json").await?)?;
        let ids = containers.iter().map(|it| &it["Labels"][CONTAINER_LABEL]);
        let running: HashSet<&str> = ids.filter_map(Value::as_str).collect();
        for (id, sender) in self.lock().iter() {
            if !running.contains(id.as_str()) {
                sender.send_modify(|it| *it += 1);
            }
        }
        Ok(())
    }

    /// Reads events forever, reconnecting with backoff.
    async fn read_events(&self, client: &EngineClient) {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            client.reset_api_version();
            match client.docker().await {
                Ok(docker) => {
                    // The engine replays events from `since`, so none is missed between the inspect
                    // that a notification triggers and the first event read.
                    let since = now_ms() / 1000;
                    let stream = docker.events(Some(EventsOptions {
                        since: Some(since.to_string()),
                        until: None,
                        // Do not filter by label: the owner changes if the work directory moves,
                        // and before Podman 5.7 a key alone matches nothing. Events of other
                        // containers match no registered ID and are ignored.
                        filters: Some(HashMap::from([
                            ("type".into(), vec!["container".into()]),
                            (
                                "event".into(),
                                vec!["die".into(), "destroy".into(), "oom".into()],
                            ),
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
                Err(error) => {
                    client.record_outage();
                    tracing::debug!(%error, "cannot connect to the Docker engine");
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}
