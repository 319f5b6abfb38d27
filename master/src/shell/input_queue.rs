//! Where inputs wait for the machine.
//!
//! What the cluster's safety hangs on (commits, elections) comes first, then connections in
//! [`Rota`]'s order. Producers are async tasks that wait for room in their own queue; the one
//! consumer is the machine's thread.

use std::{
    collections::VecDeque,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Instant,
};
use tepui_master_machine::{
    fair_queue::{FairQueue, QueueTurn},
    input::{ConnectionId, MasterInput},
};
use tokio::sync::Semaphore;

pub(crate) use tepui_master_machine::fair_queue::ConnectionClass;

/// Inputs of one connection that may wait. A client that pipelines more waits at its
/// socket; agents send bursts of status updates, one ACCEPT's worth each.
const CONNECTION_QUEUE_CAPACITY: usize = 64;

/// Told to the machine's thread by the rest of the shell, before any input.
#[derive(Debug)]
pub(crate) enum ControlMessage<C> {
    /// Of the replica: elections and commits.
    Replica(C),
    /// End the thread.
    Stop,
}

/// What the consumer waits for: waking it is a call to the kernel, and it mostly does not wait.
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
    /// Each queue has a place for so many more; closed with the queue.
    connections: FairQueue<Arc<Semaphore>>,
}

/// The intake; see the module's documentation.
#[derive(Debug)]
pub(crate) struct InputQueue<C> {
    inner: Mutex<InputQueueState<C>>,
    wakeup: Condvar,
}

/// What the consumer got.
#[derive(Debug)]
pub(crate) enum Dequeued<C> {
    ControlMessage(ControlMessage<C>),
    /// Inputs of one connection's turn, in order.
    Inputs {
        /// Who is to blame for them.
        source: ConnectionId,
        inputs: Vec<MasterInput>,
    },
    /// Nothing until the deadline.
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

    /// The queues hold whole inputs only, so a panic elsewhere leaves them intact.
    fn lock(&self) -> MutexGuard<'_, InputQueueState<C>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the consumer something that goes before every input.
    pub(crate) fn send_control(&self, control: ControlMessage<C>) {
        let mut inner = self.lock();
        inner.control.push_back(control);
        if std::mem::replace(&mut inner.waiting_for, WaitingFor::Nothing) != WaitingFor::Nothing {
            drop(inner);
            self.wakeup.notify_one();
        }
    }

    /// A producer for one connection.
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

    /// Queues what the shell itself has to say about a connection that is still open,
    /// without waiting.
    pub(crate) fn push_internal(&self, source: ConnectionId, input: MasterInput) {
        self.push(source, input);
    }

    /// Takes out what a connection still wanted: it is to blame for a panic.
    pub(crate) fn discard(&self, source: ConnectionId) -> Vec<MasterInput> {
        let discarded = self.lock().connections.discard(source);
        discarded.map_or_else(Vec::new, |it| {
            it.permits.add_permits(it.freed_slots);
            it.inputs
        })
    }

    /// The next thing to do, waiting until `deadline` at most (for ever when `None`).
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

    /// Waits until woken, by chance too; `None` when the deadline has come.
    fn wait<'a>(
        &'a self,
        mut inner: MutexGuard<'a, InputQueueState<C>>,
        waiting_for: WaitingFor,
        deadline: Option<Instant>,
    ) -> Option<MutexGuard<'a, InputQueueState<C>>> {
        inner.waiting_for = waiting_for;
        let mut guard = match deadline {
            None => self
                .wakeup
                .wait(inner)
                .unwrap_or_else(PoisonError::into_inner),
            Some(deadline) => {
                let remaining = deadline.saturating_duration_since(Instant::now());
                if remaining.is_zero() {
                    inner.waiting_for = WaitingFor::Nothing;
                    return None;
                }
                let guard = self.wakeup.wait_timeout(inner, remaining);
                guard.unwrap_or_else(PoisonError::into_inner).0
            }
        };
        guard.waiting_for = WaitingFor::Nothing;
        Some(guard)
    }

    /// As [`Intake::take`] without waiting.
    pub(crate) fn try_take(&self) -> Option<Dequeued<C>> {
        let mut inner = self.lock();
        if let Some(control) = inner.control.pop_front() {
            return Some(Dequeued::ControlMessage(control));
        }
        inner.connections.next_turn().map(Dequeued::from_turn)
    }

    /// Inputs that wait.
    pub(crate) fn queued_inputs(&self) -> usize {
        self.lock().connections.len()
    }

    /// Only what the replica has to say, until `deadline`: used while no step may run.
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
    /// Its places are free again.
    fn from_turn(turn: QueueTurn<Arc<Semaphore>>) -> Dequeued<C> {
        turn.permits.add_permits(turn.freed_slots);
        Dequeued::Inputs {
            source: turn.source,
            inputs: turn.inputs,
        }
    }
}

/// The producing end of one connection's queue.
#[derive(Debug)]
pub(crate) struct InputSender<C> {
    queue: Arc<InputQueue<C>>,
    source: ConnectionId,
    permits: Arc<Semaphore>,
}

impl<C> InputSender<C> {
    /// The connection.
    pub(crate) fn source(&self) -> ConnectionId {
        self.source
    }

    /// Queues an input; waits while the queue is full.
    pub(crate) async fn send(&self, input: MasterInput) {
        self.send_with(|| input).await;
    }

    /// As [`Producer::send`] for an input that is made when there is room: whoever waits holds
    /// less.
    pub(crate) async fn send_with(&self, input: impl FnOnce() -> MasterInput) {
        // The semaphore is never closed.
        if let Ok(permit) = self.permits.acquire().await {
            permit.forget();
            self.queue.push(self.source, input());
        }
    }

    /// Queues the last input of a connection, without waiting: there is one of them.
    pub(crate) fn send_last(&self, input: MasterInput) {
        // The permit that its removal gives back is one too many, which does no harm to
        // a queue that gets nothing more.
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
    use std::{future::Future, task::Poll, time::Duration};
    use tepui_master_machine::fair_queue::QUANTUM;

    /// Connection and number of inputs of a turn.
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
