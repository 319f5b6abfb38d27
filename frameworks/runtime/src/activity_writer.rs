//! Writes a scheduler's events to the state variable from which the masters derive their history.
//! The scheduler never waits for such a write, and does not fail with it.

use crate::leader_loop::FencedWriter;
use std::time::Duration;
use tepui_framework_machine::activity::ActivityOutbox;
use tokio::task::JoinHandle;

/// A batch ends with the event that reaches this size. It then stays below the masters' limit of
/// 32 KiB, and takes little of the storage quota.
const BATCH_BYTES: usize = 8 << 10;
/// The masters' limit on the events of one batch.
const MAX_BATCH_EVENTS: usize = 100;
/// The pause after a write, so that a burst of events takes few log entries.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Writes the events of one leader term, one batch at a time.
#[derive(Default)]
pub(crate) struct ActivityWriter {
    pub outbox: ActivityOutbox,
    /// Whether the framework has subscribed. The masters ignore events of an unknown framework.
    pub is_subscribed: bool,
    in_flight: Option<JoinHandle<()>>,
}

impl ActivityWriter {
    /// Starts writing the next batch, unless one is in flight.
    pub fn write_next(&mut self, writer: &FencedWriter) {
        if !self.is_subscribed || self.in_flight.is_some() {
            return;
        }
        let (mut events, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && events.len() < MAX_BATCH_EVENTS
            && let Some(activity) = self.outbox.pop()
        {
            // Serializing plain data cannot fail.
            let event = serde_json::to_string(&activity).unwrap_or_default();
            bytes += event.len();
            events.push(event);
        }
        if events.is_empty() {
            return;
        }
        let value = format!(r#"{{"events":[{}]}}"#, events.join(","));
        let (writer, count) = (writer.clone(), events.len());
        self.in_flight = Some(tokio::spawn(async move {
            let commit = writer.new_commit().set(&writer.keys.events, value);
            if let Err(error) = writer.write(commit).await {
                tracing::warn!(%error, count, "cannot report events to the masters; the event history will lack them");
            }
            tokio::time::sleep(WRITE_INTERVAL).await;
        }));
    }

    /// Waits until the batch in flight is done, or forever if there is none. Cancel safe.
    pub async fn wait_for_write(&mut self) {
        match &mut self.in_flight {
            Some(write) => drop(write.await),
            None => std::future::pending().await,
        }
        self.in_flight = None;
    }
}
