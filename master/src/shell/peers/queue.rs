//! What waits to be sent to one peer: bounded by bytes, and filled without waiting.

use super::lock;
use bytes::Bytes;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};
use tepui_replication::NodeId;
use tokio::sync::Notify;

/// Bytes that may wait for one peer: more than consensus has on its way to one that answers
/// (32 MiB of entries), so that only one that does not take what it is sent comes to it.
const MAX_QUEUED_BYTES: usize = 48 << 20;
/// Bytes of one frame, about: many small messages share one, and a heartbeat waits for no more
/// than this.
const TARGET_FRAME_BYTES: usize = 512 << 10;

/// A message of the raft thread.
#[derive(Debug)]
pub(crate) struct PeerMessage {
    pub(crate) bytes: Bytes,
    /// It promises rows.
    pub(crate) is_snapshot_notice: bool,
}

#[derive(Debug, Default)]
struct PeerQueueState {
    open: bool,
    messages: VecDeque<PeerMessage>,
    bytes: usize,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct PeerQueue {
    state: Mutex<PeerQueueState>,
    message_queued: Notify,
    peer_connected: Notify,
}

impl PeerQueue {
    /// Adds a message; false when it is dropped: nobody takes it, or too much waits.
    pub(crate) fn push(&self, message: PeerMessage) -> bool {
        let mut state = lock(&self.state);
        let size = message.bytes.len();
        let full = !state.messages.is_empty() && state.bytes + size > MAX_QUEUED_BYTES;
        if !state.open || full {
            return false;
        }
        state.bytes += size;
        state.messages.push_back(message);
        drop(state);
        self.message_queued.notify_one();
        true
    }

    /// The peer has linked to this master, so it can probably be reached.
    pub(crate) fn notify_peer_connected(&self) {
        self.peer_connected.notify_one();
    }

    /// Waits until the peer links to this master.
    pub(crate) async fn wait_for_peer_connected(&self) {
        self.peer_connected.notified().await;
    }

    /// From here on it takes messages, until [`Queue::close`].
    pub(crate) fn open(&self) {
        lock(&self.state).open = true;
    }

    /// Drops what waits, and what comes. Returns whether a ticket was among it.
    pub(crate) fn close(&self) -> bool {
        let dropped = std::mem::take(&mut *lock(&self.state));
        dropped.messages.iter().any(|it| it.is_snapshot_notice)
    }

    /// Waits for messages and takes as many as make a frame.
    pub(crate) async fn take(&self) -> Vec<PeerMessage> {
        loop {
            let batch = self.try_take();
            if !batch.is_empty() {
                return batch;
            }
            self.message_queued.notified().await;
        }
    }

    fn try_take(&self) -> Vec<PeerMessage> {
        let mut state = lock(&self.state);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < TARGET_FRAME_BYTES
            && let Some(message) = state.messages.pop_front()
        {
            bytes += message.bytes.len();
            state.bytes -= message.bytes.len();
            batch.push(message);
        }
        batch
    }
}

/// The queues of all peers.
#[derive(Debug, Default)]
pub(crate) struct PeerQueues(Mutex<BTreeMap<NodeId, Arc<PeerQueue>>>);

impl PeerQueues {
    /// That of one.
    pub(crate) fn get_or_create(&self, peer: NodeId) -> Arc<PeerQueue> {
        lock(&self.0).entry(peer).or_default().clone()
    }

    /// Forgets a peer that is no member any more.
    pub(crate) fn remove(&self, peer: NodeId) {
        lock(&self.0).remove(&peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message_of_size(size: usize) -> PeerMessage {
        PeerMessage {
            bytes: vec![0; size].into(),
            is_snapshot_notice: false,
        }
    }

    #[tokio::test]
    async fn queue_of_a_slow_peer_is_limited_in_bytes() {
        let queue = PeerQueue::default();
        assert!(!queue.push(message_of_size(1)), "the queue is not open yet");
        queue.open();
        let mut queued = 0;
        while queue.push(message_of_size(1 << 20)) {
            queued += 1;
        }
        assert_eq!(queued, MAX_QUEUED_BYTES >> 20);
        // One that alone is larger than everything must pass all the same.
        while !queue.try_take().is_empty() {}
        assert!(queue.push(message_of_size(MAX_QUEUED_BYTES + 1)));
        assert_eq!(queue.take().await.len(), 1);
    }

    #[tokio::test]
    async fn small_messages_are_batched_into_one_frame_in_order() {
        let queue = PeerQueue::default();
        queue.open();
        for size in 1..=100 {
            queue.push(message_of_size(size));
        }
        queue.push(message_of_size(TARGET_FRAME_BYTES));
        queue.push(message_of_size(7));
        let sizes: Vec<_> = queue.take().await.iter().map(|it| it.bytes.len()).collect();
        let mut expected: Vec<_> = (1..=100).collect();
        expected.push(TARGET_FRAME_BYTES);
        assert_eq!(sizes, expected);
        assert_eq!(queue.take().await.len(), 1);
        queue.push(PeerMessage {
            is_snapshot_notice: true,
            ..message_of_size(1)
        });
        assert!(queue.close(), "close reports the dropped snapshot notice");
        assert!(!queue.push(message_of_size(1)));
    }
}
