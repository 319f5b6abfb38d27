//! Per-peer queue of outgoing Raft messages. It is limited in bytes, and pushing never blocks.

use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tepui_replication::NodeId;
use tokio::sync::Notify;

/// Maximum number of bytes queued per peer. It exceeds Raft's in-flight limit (32 MiB of entries),
/// so only a peer that has stopped reading reaches it.
const MAX_QUEUED_BYTES: usize = 48 << 20;
/// Approximate size of a frame. Small messages are batched up to this size, which also limits how
/// long one frame delays a heartbeat.
const TARGET_FRAME_BYTES: usize = 512 << 10;

/// An encoded message from the Raft thread.
#[derive(Debug)]
pub(crate) struct PeerMessage {
    pub(crate) bytes: Bytes,
    /// Whether the message announces a snapshot that the peer must fetch.
    pub(crate) is_snapshot_notice: bool,
}

#[derive(Debug, Default)]
struct PeerQueueState {
    open: bool,
    messages: VecDeque<PeerMessage>,
    bytes: usize,
}

/// The outgoing messages for one peer.
#[derive(Debug, Default)]
pub(crate) struct PeerQueue {
    state: Mutex<PeerQueueState>,
    message_queued: Notify,
    peer_connected: Notify,
}

impl PeerQueue {
    /// Queues a message. Drops it and returns `false` if the link is down or the queue is full.
    pub(crate) fn push(&self, message: PeerMessage) -> bool {
        let mut state = self.state.lock();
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

    /// Signals that the peer has opened a link to this master, so it is probably reachable.
    pub(crate) fn notify_peer_connected(&self) {
        self.peer_connected.notify_one();
    }

    /// Waits until the peer opens a link to this master.
    pub(crate) async fn wait_for_peer_connected(&self) {
        self.peer_connected.notified().await;
    }

    /// Starts accepting messages, until [`PeerQueue::close`].
    pub(crate) fn open(&self) {
        self.state.lock().open = true;
    }

    /// Drops the queued messages and stops accepting new ones. Returns whether a snapshot notice
    /// was dropped.
    pub(crate) fn close(&self) -> bool {
        let dropped = std::mem::take(&mut *self.state.lock());
        dropped.messages.iter().any(|it| it.is_snapshot_notice)
    }

    /// Waits for messages and returns one frame's worth.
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
        let mut state = self.state.lock();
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
    /// Returns the queue of a peer, creating it if necessary.
    pub(crate) fn get_or_create(&self, peer: NodeId) -> Arc<PeerQueue> {
        self.0.lock().entry(peer).or_default().clone()
    }

    /// Removes the queue of a peer that has left the cluster.
    pub(crate) fn remove(&self, peer: NodeId) {
        self.0.lock().remove(&peer);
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
        // A single message larger than the limit must still be accepted.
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
