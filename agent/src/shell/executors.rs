//! Subscriptions and authentication tokens of custom executors.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use parking_lot::{Mutex, MutexGuard};
use ring::{hmac, rand::SystemRandom};
use std::{
    collections::BTreeMap,
    fs, io,
    io::Write as _,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};
use tepui_agent_machine::{
    input::SubscriptionId,
    model::wire::executor::{Event, event},
    output::SubscriptionCommand,
};
use tepui_libprocess::Inflow;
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
const V0_ACTOR_PREFIX: &str = "slave(1)-";

/// The open executor subscriptions, and the key that signs executor tokens.
#[derive(Debug)]
pub(crate) struct ExecutorRegistry {
    key: hmac::Key,
    subscriptions: Mutex<BTreeMap<SubscriptionId, ExecutorEventSender>>,
    last_id: AtomicU64,
    /// The messages of each v0 executor, by its container ID.
    pub(crate) v0_inflows: Mutex<BTreeMap<String, Inflow>>,
}

/// Sending side of an executor's event queue.
#[derive(Debug)]
struct ExecutorEventSender {
    framework_id: String,
    executor_id: String,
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
            v0_inflows: Mutex::default(),
        })
    }

    /// Returns the authentication token of the executor in a container: `CONTAINER_ID.HMAC`.
    pub(crate) fn token(&self, container_id: &str) -> String {
        let signature = BASE64.encode(hmac::sign(&self.key, container_id.as_bytes()));
        format!("{container_id}.{signature}")
    }

    /// Returns the container ID that a token was issued for, or `None` if the token is invalid.
    pub(crate) fn verify_token<'a>(&self, token: &'a str) -> Option<&'a str> {
        self.signed_text(token)
            .filter(|it| !it.starts_with(V0_ACTOR_PREFIX))
    }

    /// Returns the actor name under which the v0 executor in a container addresses the agent. It
    /// takes the place of a token, which v0 drivers cannot send. Drivers may log it, so it is not
    /// valid as one.
    pub(crate) fn v0_actor(&self, container_id: &str) -> String {
        self.token(&format!("{V0_ACTOR_PREFIX}{container_id}"))
    }

    /// Returns the container ID that an actor name was issued for, or `None` if it is invalid.
    pub(crate) fn verify_v0_actor<'a>(&self, actor: &'a str) -> Option<&'a str> {
        self.signed_text(actor)?.strip_prefix(V0_ACTOR_PREFIX)
    }

    fn signed_text<'a>(&self, token: &'a str) -> Option<&'a str> {
        let (text, signature) = token.rsplit_once('.')?;
        let tag = BASE64.decode(signature).ok()?;
        hmac::verify(&self.key, text.as_bytes(), &tag).ok()?;
        Some(text)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SubscriptionId, ExecutorEventSender>> {
        self.subscriptions.lock()
    }

    /// Opens a subscription. Its stream ends when it is replaced or its queue overflows.
    pub(crate) fn subscribe(
        &self,
        framework_id: &str,
        executor_id: &str,
    ) -> (SubscriptionId, ExecutorEventReceiver) {
        let id = SubscriptionId(self.last_id.fetch_add(1, Ordering::Relaxed) + 1);
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_EVENTS);
        let queued_bytes = Arc::<AtomicUsize>::default();
        let subscription = ExecutorEventSender {
            framework_id: framework_id.to_owned(),
            executor_id: executor_id.to_owned(),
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

    /// Queues a framework message that has bypassed the master. It is dropped if the executor is
    /// not subscribed.
    pub(crate) fn send_message(&self, framework_id: &str, executor_id: &str, data: bytes::Bytes) {
        let newest = self.lock().iter().rev().find_map(|(id, it)| {
            (it.framework_id == framework_id && it.executor_id == executor_id).then_some(*id)
        });
        if let Some(id) = newest {
            let event = Event {
                r#type: Some(event::Type::Message.into()),
                message: Some(event::Message { data }),
                ..Event::default()
            };
            self.send(id, SubscriptionCommand::Event(Box::new(event)));
        }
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
        let actor = restarted.v0_actor("c1");
        assert_eq!(restarted.verify_v0_actor(&actor), Some("c1"));
        assert_eq!(restarted.verify_token(&actor), None);
        assert_eq!(restarted.verify_v0_actor(&token), None);
        let other = tempfile::tempdir().unwrap();
        let other = ExecutorRegistry::new(other.path()).unwrap();
        assert_eq!(other.verify_token(&token), None);
    }

    #[tokio::test]
    async fn framework_messages_do_not_crowd_out_other_events() {
        let dir = tempfile::tempdir().unwrap();
        let executors = ExecutorRegistry::new(dir.path()).unwrap();
        let (id, mut events) = executors.subscribe("f", "e");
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
