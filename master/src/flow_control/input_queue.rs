//! Input queue of the state machine thread.
//!
//! Control messages (commits, elections) have priority, because the cluster's safety depends on
//! them. Connections are then served in [`FairQueue`] order. Producers are async tasks, each
//! subject to backpressure from its own queue. The single consumer is the state machine thread.

use crate::flow_control::fair_queue::{FairQueue, QueueTurn};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{collections::VecDeque, sync::Arc, time::Instant};
use tepui_master_machine::input::{ConnectionId, MasterInput};
use tokio::sync::Semaphore;

pub(crate) use crate::flow_control::fair_queue::ConnectionClass;

/// Maximum number of queued inputs per connection. A client that pipelines more is blocked at its
/// socket. Agents send status updates in bursts of one ACCEPT's worth of tasks.
const CONNECTION_QUEUE_CAPACITY: usize = 64;

/// A message from the I/O shell to the state machine thread. It takes priority over all inputs.
#[derive(Debug)]
pub(crate) enum ControlMessage<C> {
    /// An event from the Raft replica, such as an election or a commit.
    Replica(C),
    /// Stops the thread.
    Stop,
}

/// What the consumer is blocked on. Tracked to avoid needless wakeups: each costs a system call,
/// and the consumer is usually running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitingFor {
    Nothing,
    ControlMessage,
    Anything,
}

#[derive(Debug)]
struct InputQueueState<C> {
    waiting_for: WaitingFor,
    control: VecDeque<ControlMessage<C>>,
    /// One queue per connection, each with a semaphore that counts its free slots.
    connections: FairQueue<Arc<Semaphore>>,
}

/// Control messages and per-connection inputs waiting for the state machine thread.
#[derive(Debug)]
pub(crate) struct InputQueue<C> {
    inner: Mutex<InputQueueState<C>>,
    wakeup: Condvar,
}

/// The result of taking from the [`InputQueue`].
#[derive(Debug)]
pub(crate) enum Dequeued<C> {
    ControlMessage(ControlMessage<C>),
    /// The inputs of one connection's turn, in order.
    Inputs {
        /// The connection that sent the inputs. It is closed if one of them causes a panic.
        source: ConnectionId,
        inputs: Vec<MasterInput>,
    },
    /// Nothing arrived before the deadline.
    Timeout,
}

impl<C> InputQueue<C> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::new(InputQueueState {
                waiting_for: WaitingFor::Nothing,
                control: VecDeque::new(),
                connections: FairQueue::default(),
            }),
            wakeup: Condvar::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, InputQueueState<C>> {
        self.inner.lock()
    }

    /// Queues a control message ahead of all inputs.
    pub(crate) fn send_control(&self, control: ControlMessage<C>) {
        let mut inner = self.lock();
        inner.control.push_back(control);
        if std::mem::replace(&mut inner.waiting_for, WaitingFor::Nothing) != WaitingFor::Nothing {
            drop(inner);
            self.wakeup.notify_one();
        }
    }

    /// Registers a connection and returns its sender.
    pub(crate) fn connect(
        self: &Arc<Self>,
        source: ConnectionId,
        class: ConnectionClass,
    ) -> InputSender<C> {
        let permits = Arc::new(Semaphore::new(CONNECTION_QUEUE_CAPACITY));
        self.lock()
            .connections
            .connect(source, class, permits.clone());
        InputSender {
            queue: self.clone(),
            source,
            permits,
        }
    }

    fn push(&self, source: ConnectionId, input: MasterInput) {
        let mut inner = self.lock();
        let should_wake = inner.waiting_for == WaitingFor::Anything;
        inner.connections.push(source, input);
        if should_wake {
            inner.waiting_for = WaitingFor::Nothing;
            drop(inner);
            self.wakeup.notify_one();
        }
    }

    /// Queues an input that the I/O shell generates about an open connection. Bypasses backpressure
    /// and never blocks.
    pub(crate) fn push_internal(&self, source: ConnectionId, input: MasterInput) {
        self.push(source, input);
    }

    /// Removes and returns the queued inputs of a connection that caused a panic.
    pub(crate) fn discard(&self, source: ConnectionId) -> Vec<MasterInput> {
        let discarded = self.lock().connections.discard(source);
        discarded.map_or_else(Vec::new, |it| {
            it.permits.add_permits(it.freed_slots);
            it.inputs
        })
    }

    /// Returns the next control message or batch of inputs. Blocks until `deadline`, or
    /// indefinitely if it is `None`.
    pub(crate) fn take(&self, deadline: Option<Instant>) -> Dequeued<C> {
        let mut inner = self.lock();
        loop {
            if let Some(control) = inner.control.pop_front() {
                return Dequeued::ControlMessage(control);
            }
            if let Some(turn) = inner.connections.next_turn() {
                return Dequeued::from_turn(turn);
            }
            match self.wait(inner, WaitingFor::Anything, deadline) {
                Some(woken) => inner = woken,
                None => return Dequeued::Timeout,
            }
        }
    }

    /// Blocks until woken, possibly spuriously. Returns `None` if the deadline has already passed.
    fn wait<'a>(
        &'a self,
        mut inner: MutexGuard<'a, InputQueueState<C>>,
        waiting_for: WaitingFor,
        deadline: Option<Instant>,
    ) -> Option<MutexGuard<'a, InputQueueState<C>>> {
        inner.waiting_for = waiting_for;
        match deadline {
            None => self.wakeup.wait(&mut inner),
            Some(deadline) => {
                let remaining = deadline.saturating_duration_since(Instant::now());
                if remaining.is_zero() {
                    inner.waiting_for = WaitingFor::Nothing;
                    return None;
                }
                self.wakeup.wait_for(&mut inner, remaining);
            }
        }
        inner.waiting_for = WaitingFor::Nothing;
        Some(inner)
    }

    /// Non-blocking version of [`InputQueue::take`].
    pub(crate) fn try_take(&self) -> Option<Dequeued<C>> {
        let mut inner = self.lock();
        if let Some(control) = inner.control.pop_front() {
            return Some(Dequeued::ControlMessage(control));
        }
        inner.connections.next_turn().map(Dequeued::from_turn)
    }

    /// Returns the number of queued inputs.
    pub(crate) fn queued_inputs(&self) -> usize {
        self.lock().connections.len()
    }

    /// Like [`InputQueue::take`], but returns only control messages. Used while the state machine
    /// is paused.
    pub(crate) fn take_control(&self, deadline: Option<Instant>) -> Option<ControlMessage<C>> {
        let mut inner = self.lock();
        loop {
            if let Some(control) = inner.control.pop_front() {
                return Some(control);
            }
            inner = self.wait(inner, WaitingFor::ControlMessage, deadline)?;
        }
    }
}

impl<C> Dequeued<C> {
    /// Converts a turn and releases the queue slots of its inputs.
    fn from_turn(turn: QueueTurn<Arc<Semaphore>>) -> Dequeued<C> {
        turn.permits.add_permits(turn.freed_slots);
        Dequeued::Inputs {
            source: turn.source,
            inputs: turn.inputs,
        }
    }
}

/// The sending half of one connection's queue.
#[derive(Debug)]
pub(crate) struct InputSender<C> {
    queue: Arc<InputQueue<C>>,
    source: ConnectionId,
    permits: Arc<Semaphore>,
}

impl<C> InputSender<C> {
    /// Returns the ID of the connection.
    pub(crate) fn source(&self) -> ConnectionId {
        self.source
    }

    /// Returns whether everything that [`InputSender::send`] has queued was taken.
    pub(crate) fn is_empty(&self) -> bool {
        self.permits.available_permits() >= CONNECTION_QUEUE_CAPACITY
    }

    /// Queues an input, waiting while the queue is full.
    pub(crate) async fn send(&self, input: MasterInput) {
        self.send_with(|| input).await;
    }

    /// Like [`InputSender::send`], but builds the input only once a slot is free, so that a blocked
    /// sender holds less memory.
    pub(crate) async fn send_with(&self, input: impl FnOnce() -> MasterInput) {
        // The semaphore is never closed.
        if let Ok(permit) = self.permits.acquire().await {
            permit.forget();
            self.queue.push(self.source, input());
        }
    }

    /// Queues the final input of a connection without waiting. A connection has only one, so the
    /// queue stays bounded.
    pub(crate) fn send_last(&self, input: MasterInput) {
        // Dequeuing this input releases a permit that was never acquired. That is harmless, because
        // nothing more is sent on this queue.
        self.queue.push(self.source, input);
    }
}

impl<C> Drop for InputSender<C> {
    fn drop(&mut self) {
        self.queue.lock().connections.close(self.source);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow_control::fair_queue::QUANTUM;
    use std::{future::Future, task::Poll, time::Duration};

    /// Returns the connection ID and the number of inputs of a turn.
    fn source_and_count(dequeued: Dequeued<u32>) -> (u64, usize) {
        match dequeued {
            Dequeued::Inputs { source, inputs } => (source.0, inputs.len()),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn control_messages_take_priority_over_inputs() {
        let queue = InputQueue::<u32>::new();
        let client = queue.connect(ConnectionId(1), ConnectionClass::Client);
        client.send(MasterInput::Tick).await;
        queue.send_control(ControlMessage::Replica(7));
        assert!(matches!(
            queue.take(None),
            Dequeued::ControlMessage(ControlMessage::Replica(7))
        ));
        assert_eq!(source_and_count(queue.take(None)), (1, 1));
        let soon = Instant::now() + Duration::from_millis(1);
        assert!(matches!(queue.take(Some(soon)), Dequeued::Timeout));
    }

    #[tokio::test]
    async fn full_queue_blocks_its_sender() {
        let queue = InputQueue::<u32>::new();
        let sender = queue.connect(ConnectionId(1), ConnectionClass::Client);
        for _ in 0..CONNECTION_QUEUE_CAPACITY {
            sender.send(MasterInput::Tick).await;
        }
        let mut blocked_send = std::pin::pin!(sender.send(MasterInput::Tick));
        let polled =
            std::future::poll_fn(|context| Poll::Ready(blocked_send.as_mut().poll(context)));
        assert!(polled.await.is_pending());
        assert_eq!(source_and_count(queue.take(None)), (1, QUANTUM));
        blocked_send.await;
    }

    #[tokio::test]
    async fn queued_inputs_are_served_after_sender_is_dropped() {
        let queue = InputQueue::<u32>::new();
        let sender = queue.connect(ConnectionId(1), ConnectionClass::Client);
        sender.send_last(MasterInput::Tick);
        drop(sender);
        assert_eq!(source_and_count(queue.take(None)), (1, 1));
        assert!(queue.try_take().is_none());
    }
}
