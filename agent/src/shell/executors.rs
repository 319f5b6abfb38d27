//! Subscriptions and authentication tokens of custom executors.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::{hmac, rand::SystemRandom};
use std::{
    collections::BTreeMap,
    fs, io,
    io::Write as _,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};
use tepui_agent_machine::{
    input::SubscriptionId, model::wire::executor::Event, output::SubscriptionCommand,
};
use tokio::sync::mpsc;

/// Capacity of an executor's event queue; more than it can have tasks. An executor that falls this
/// far behind is disconnected and must resubscribe.
const MAX_QUEUED_EVENTS: usize = 1 << 16;
/// Maximum bytes of framework messages queued for an executor. Further messages are dropped;
/// delivery is best-effort, as in Mesos.
const MAX_QUEUED_MESSAGE_BYTES: usize = 16 << 20;
/// The token signing key, kept in the work directory so that tokens stay valid across agent
/// restarts.
const KEY_FILE: &str = "executors.key";

/// The open executor subscriptions, and the key that signs executor tokens.
#[derive(Debug)]
pub(crate) struct ExecutorRegistry {
    key: hmac::Key,
    subscriptions: Mutex<BTreeMap<SubscriptionId, ExecutorEventSender>>,
    last_id: AtomicU64,
}

/// Sending side of an executor's event queue.
#[derive(Debug)]
struct ExecutorEventSender {
    sender: mpsc::Sender<Event>,
    /// Bytes of framework messages in the queue.
    queued_bytes: Arc<AtomicUsize>,
}

/// Receiving side of an executor's event queue.
#[derive(Debug)]
pub(crate) struct ExecutorEventReceiver {
    receiver: mpsc::Receiver<Event>,
    queued_bytes: Arc<AtomicUsize>,
}

impl ExecutorEventReceiver {
    /// Returns the next event, or `None` once the subscription is closed.
    pub(crate) async fn next(&mut self) -> Option<Event> {
        let event = self.receiver.recv().await?;
        self.queued_bytes
            .fetch_sub(message_len(&event), Ordering::Relaxed);
        Some(event)
    }
}

/// Returns the size of the framework message in an event, or 0 for other events.
fn message_len(event: &Event) -> usize {
    event.message.as_ref().map_or(0, |it| it.data.len())
}

impl ExecutorRegistry {
    /// Loads the token signing key, or generates one.
    ///
    /// # Errors
    /// Fails if the work directory cannot be read or written.
    pub(crate) fn new(work_dir: &Path) -> io::Result<ExecutorRegistry> {
        let file = work_dir.join(KEY_FILE);
        let secret = match fs::read(&file) {
            Ok(secret) if !secret.is_empty() => secret,
            Ok(_) => generate_key(&file)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => generate_key(&file)?,
            Err(error) => return Err(error),
        };
        Ok(ExecutorRegistry {
            key: hmac::Key::new(hmac::HMAC_SHA256, &secret),
            subscriptions: Mutex::default(),
            last_id: AtomicU64::new(0),
        })
    }

    /// Returns the authentication token of the executor in a container: `CONTAINER_ID.HMAC`.
    pub(crate) fn token(&self, container_id: &str) -> String {
        let signature = BASE64.encode(hmac::sign(&self.key, container_id.as_bytes()));
        format!("{container_id}.{signature}")
    }

    /// Returns the container ID that a token was issued for, or `None` if the token is invalid.
    pub(crate) fn verify_token<'a>(&self, token: &'a str) -> Option<&'a str> {
        let (container_id, signature) = token.rsplit_once('.')?;
        let tag = BASE64.decode(signature).ok()?;
        hmac::verify(&self.key, container_id.as_bytes(), &tag).ok()?;
        Some(container_id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SubscriptionId, ExecutorEventSender>> {
        // The map never holds partial entries, so a poisoned lock is safe to use.
        self.subscriptions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a subscription. Its stream ends when it is replaced or its queue overflows.
    pub(crate) fn subscribe(&self) -> (SubscriptionId, ExecutorEventReceiver) {
        let id = SubscriptionId(self.last_id.fetch_add(1, Ordering::Relaxed) + 1);
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_EVENTS);
        let queued_bytes = Arc::<AtomicUsize>::default();
        let subscription = ExecutorEventSender {
            sender,
            queued_bytes: queued_bytes.clone(),
        };
        self.lock().insert(id, subscription);
        (
            id,
            ExecutorEventReceiver {
                receiver,
                queued_bytes,
            },
        )
    }

    /// Removes a subscription whose executor has disconnected.
    pub(crate) fn close(&self, id: SubscriptionId) {
        self.lock().remove(&id);
    }

    /// Applies a command from the state machine to a subscription, without blocking.
    pub(crate) fn send(&self, id: SubscriptionId, command: SubscriptionCommand) {
        let mut subscriptions = self.lock();
        let SubscriptionCommand::Event(event) = command else {
            subscriptions.remove(&id);
            return;
        };
        let Some(subscription) = subscriptions.get(&id) else {
            return;
        };
        let length = message_len(&event);
        if length > 0
            && subscription.queued_bytes.load(Ordering::Relaxed) + length > MAX_QUEUED_MESSAGE_BYTES
        {
            return;
        }
        subscription
            .queued_bytes
            .fetch_add(length, Ordering::Relaxed);
        if subscription.sender.try_send(*event).is_err() {
            subscriptions.remove(&id);
        }
    }
}

fn generate_key(file: &Path) -> io::Result<Vec<u8>> {
    let unspecified = |_| io::Error::other("the system random number generator failed");
    let secret: [u8; 32] = ring::rand::generate(&SystemRandom::new())
        .map_err(unspecified)?
        .expose();
    let mut options = fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(file)?;
    file.write_all(&secret)?;
    file.sync_all()?;
    Ok(secret.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_agent_machine::model::wire::executor::event;

    #[test]
    fn token_is_bound_to_its_container_and_survives_restart() {
        let dir = tempfile::tempdir().unwrap();
        let token = ExecutorRegistry::new(dir.path()).unwrap().token("c1");
        let restarted = ExecutorRegistry::new(dir.path()).unwrap();
        assert_eq!(restarted.verify_token(&token), Some("c1"));
        let forged = token.replace("c1.", "c2.");
        for invalid in [forged.as_str(), "", "x", "c1.", "c1.x"] {
            assert_eq!(restarted.verify_token(invalid), None, "{invalid}");
        }
        let other = tempfile::tempdir().unwrap();
        let other = ExecutorRegistry::new(other.path()).unwrap();
        assert_eq!(other.verify_token(&token), None);
    }

    #[tokio::test]
    async fn framework_messages_do_not_crowd_out_other_events() {
        let dir = tempfile::tempdir().unwrap();
        let executors = ExecutorRegistry::new(dir.path()).unwrap();
        let (id, mut events) = executors.subscribe();
        let message = event::Message {
            data: vec![0; MAX_QUEUED_MESSAGE_BYTES / 4].into(),
        };
        let message = Event {
            message: Some(message),
            ..Event::default()
        };
        for _ in 0..10 {
            executors.send(id, SubscriptionCommand::Event(Box::new(message.clone())));
        }
        executors.send(id, SubscriptionCommand::Event(Box::default()));
        executors.send(id, SubscriptionCommand::Close);
        let mut lengths = Vec::new();
        while let Some(event) = events.next().await {
            lengths.push(message_len(&event));
        }
        assert_eq!(
            lengths,
            [
                MAX_QUEUED_MESSAGE_BYTES / 4,
                MAX_QUEUED_MESSAGE_BYTES / 4,
                MAX_QUEUED_MESSAGE_BYTES / 4,
                MAX_QUEUED_MESSAGE_BYTES / 4,
                0
            ]
        );
    }
}
