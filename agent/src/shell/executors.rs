//! How executors of frameworks are reached: where each listens, and how it proves who it is.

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

/// Events that wait for an executor to read them: more than it can have tasks. One that has read nothing for so long
/// has to subscribe again.
const MAX_QUEUED_EVENTS: usize = 1 << 16;
/// Bytes of messages of frameworks that wait: what is beyond is lost, as it may be with Mesos.
const MAX_QUEUED_MESSAGE_BYTES: usize = 16 << 20;
/// Of the work folder: agents that follow one another know the same executors.
const KEY_FILE: &str = "executors.key";

/// All executors of frameworks that run here.
#[derive(Debug)]
pub(crate) struct ExecutorRegistry {
    key: hmac::Key,
    subscriptions: Mutex<BTreeMap<SubscriptionId, ExecutorEventSender>>,
    last_id: AtomicU64,
}

/// The way to an executor.
#[derive(Debug)]
struct ExecutorEventSender {
    sender: mpsc::Sender<Event>,
    /// Bytes of messages that wait.
    queued_bytes: Arc<AtomicUsize>,
}

/// What an executor is told, in order.
#[derive(Debug)]
pub(crate) struct ExecutorEventReceiver {
    receiver: mpsc::Receiver<Event>,
    queued_bytes: Arc<AtomicUsize>,
}

impl ExecutorEventReceiver {
    /// The next one; nothing once the subscription has ended.
    pub(crate) async fn next(&mut self) -> Option<Event> {
        let event = self.receiver.recv().await?;
        self.queued_bytes
            .fetch_sub(message_len(&event), Ordering::Relaxed);
        Some(event)
    }
}

/// Bytes of the message in an event.
fn message_len(event: &Event) -> usize {
    event.message.as_ref().map_or(0, |it| it.data.len())
}

impl ExecutorRegistry {
    /// Reads the key by which executors prove themselves, or makes one.
    ///
    /// # Errors
    /// The work folder cannot be read or written.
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

    /// What the executor in a container is given, to prove that it is the one: `CONTAINER.PROOF`.
    pub(crate) fn token(&self, container_id: &str) -> String {
        let signature = BASE64.encode(hmac::sign(&self.key, container_id.as_bytes()));
        format!("{container_id}.{signature}")
    }

    /// The container whose executor was given this; nothing for what nobody was given.
    pub(crate) fn verify_token<'a>(&self, token: &'a str) -> Option<&'a str> {
        let (container_id, signature) = token.rsplit_once('.')?;
        let tag = BASE64.decode(signature).ok()?;
        hmac::verify(&self.key, container_id.as_bytes(), &tag).ok()?;
        Some(container_id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SubscriptionId, ExecutorEventSender>> {
        // Whole entries only are in the map.
        self.subscriptions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// A new subscription. Its events end when it is replaced, or not read.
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

    /// Nobody reads it any more.
    pub(crate) fn close(&self, id: SubscriptionId) {
        self.lock().remove(&id);
    }

    /// Hands on what the machine says, without waiting.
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
