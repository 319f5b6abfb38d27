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
    input::{ConnectionId, Input},
    fair_queue::{Rota, Turn},
};
use tokio::sync::Semaphore;

pub(crate) use tepui_master_machine::fair_queue::Class;

/// Inputs of one connection that may wait. A client that pipelines more waits at its
/// socket; agents send bursts of status updates, one ACCEPT's worth each.
const QUEUE: usize = 64;

/// Told to the machine's thread by the rest of the shell, before any input.
#[derive(Debug)]
pub(crate) enum Control<C> {
    /// Of the replica: elections and commits.
    Replica(C),
    /// End the thread.
    Stop,
}

/// What the consumer waits for: waking it is a call to the kernel, and it mostly does not wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waits {
    Nothing,
    Control,
    Anything,
}

#[derive(Debug)]
struct Inner<C> {
    waits: Waits,
    control: VecDeque<Control<C>>,
    /// Each queue has a place for so many more; closed with the queue.
    rota: Rota<Arc<Semaphore>>,
}

/// The intake; see the module's documentation.
#[derive(Debug)]
pub(crate) struct Intake<C> {
    inner: Mutex<Inner<C>>,
    wake: Condvar,
}

/// What the consumer got.
#[derive(Debug)]
pub(crate) enum Taken<C> {
    Control(Control<C>),
    /// Inputs of one connection's turn, in order.
    Inputs {
        /// Who is to blame for them.
        source: ConnectionId,
        inputs: Vec<Input>,
    },
    /// Nothing until the deadline.
    Timeout,
}

impl<C> Intake<C> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::new(Inner {
                waits: Waits::Nothing,
                control: VecDeque::new(),
                rota: Rota::default(),
            }),
            wake: Condvar::new(),
        })
    }

    /// The queues hold whole inputs only, so a panic elsewhere leaves them intact.
    fn lock(&self) -> MutexGuard<'_, Inner<C>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the consumer something that goes before every input.
    pub(crate) fn control(&self, control: Control<C>) {
        let mut inner = self.lock();
        inner.control.push_back(control);
        if std::mem::replace(&mut inner.waits, Waits::Nothing) != Waits::Nothing {
            drop(inner);
            self.wake.notify_one();
        }
    }

    /// A producer for one connection.
    pub(crate) fn connect(self: &Arc<Self>, source: ConnectionId, class: Class) -> Producer<C> {
        let room = Arc::new(Semaphore::new(QUEUE));
        self.lock().rota.connect(source, class, room.clone());
        Producer {
            intake: self.clone(),
            source,
            room,
        }
    }

    fn push(&self, source: ConnectionId, input: Input) {
        let mut inner = self.lock();
        let wakes = inner.waits == Waits::Anything;
        inner.rota.push(source, input);
        if wakes {
            inner.waits = Waits::Nothing;
            drop(inner);
            self.wake.notify_one();
        }
    }

    /// Queues what the shell itself has to say about a connection that is still open,
    /// without waiting.
    pub(crate) fn interject(&self, source: ConnectionId, input: Input) {
        self.push(source, input);
    }

    /// Takes out what a connection still wanted: it is to blame for a panic.
    pub(crate) fn discard(&self, source: ConnectionId) -> Vec<Input> {
        let discarded = self.lock().rota.discard(source);
        discarded.map_or_else(Vec::new, |it| {
            it.room.add_permits(it.taken);
            it.inputs
        })
    }

    /// The next thing to do, waiting until `deadline` at most (for ever when `None`).
    pub(crate) fn take(&self, deadline: Option<Instant>) -> Taken<C> {
        let mut inner = self.lock();
        loop {
            if let Some(control) = inner.control.pop_front() {
                return Taken::Control(control);
            }
            if let Some(turn) = inner.rota.turn() {
                return Taken::of(turn);
            }
            match self.wait(inner, Waits::Anything, deadline) {
                Some(woken) => inner = woken,
                None => return Taken::Timeout,
            }
        }
    }

    /// Waits until woken, by chance too; `None` when the deadline has come.
    fn wait<'a>(
        &'a self,
        mut inner: MutexGuard<'a, Inner<C>>,
        waits: Waits,
        deadline: Option<Instant>,
    ) -> Option<MutexGuard<'a, Inner<C>>> {
        inner.waits = waits;
        let mut woken = match deadline {
            None => self
                .wake
                .wait(inner)
                .unwrap_or_else(PoisonError::into_inner),
            Some(deadline) => {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    inner.waits = Waits::Nothing;
                    return None;
                }
                let woken = self.wake.wait_timeout(inner, left);
                woken.unwrap_or_else(PoisonError::into_inner).0
            }
        };
        woken.waits = Waits::Nothing;
        Some(woken)
    }

    /// As [`Intake::take`] without waiting.
    pub(crate) fn try_take(&self) -> Option<Taken<C>> {
        let mut inner = self.lock();
        if let Some(control) = inner.control.pop_front() {
            return Some(Taken::Control(control));
        }
        inner.rota.turn().map(Taken::of)
    }

    /// Inputs that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.lock().rota.len()
    }

    /// Only what the replica has to say, until `deadline`: used while no step may run.
    pub(crate) fn take_control(&self, deadline: Option<Instant>) -> Option<Control<C>> {
        let mut inner = self.lock();
        loop {
            if let Some(control) = inner.control.pop_front() {
                return Some(control);
            }
            inner = self.wait(inner, Waits::Control, deadline)?;
        }
    }
}

impl<C> Taken<C> {
    /// Its places are free again.
    fn of(turn: Turn<Arc<Semaphore>>) -> Taken<C> {
        turn.room.add_permits(turn.taken);
        Taken::Inputs {
            source: turn.source,
            inputs: turn.inputs,
        }
    }
}

/// The producing end of one connection's queue.
#[derive(Debug)]
pub(crate) struct Producer<C> {
    intake: Arc<Intake<C>>,
    source: ConnectionId,
    room: Arc<Semaphore>,
}

impl<C> Producer<C> {
    /// The connection.
    pub(crate) fn source(&self) -> ConnectionId {
        self.source
    }

    /// Queues an input; waits while the queue is full.
    pub(crate) async fn send(&self, input: Input) {
        self.send_with(|| input).await;
    }

    /// As [`Producer::send`] for an input that is made when there is room: whoever waits holds
    /// less.
    pub(crate) async fn send_with(&self, input: impl FnOnce() -> Input) {
        // The semaphore is never closed.
        if let Ok(permit) = self.room.acquire().await {
            permit.forget();
            self.intake.push(self.source, input());
        }
    }

    /// Queues the last input of a connection, without waiting: there is one of them.
    pub(crate) fn send_last(&self, input: Input) {
        // The permit that its removal gives back is one too many, which does no harm to
        // a queue that gets nothing more.
        self.intake.push(self.source, input);
    }
}

impl<C> Drop for Producer<C> {
    fn drop(&mut self) {
        self.intake.lock().rota.close(self.source);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::Future, task::Poll, time::Duration};
    use tepui_master_machine::fair_queue::QUANTUM;

    /// Connection and number of inputs of a turn.
    fn turn(taken: Taken<u32>) -> (u64, usize) {
        match taken {
            Taken::Inputs { source, inputs } => (source.0, inputs.len()),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn the_replica_comes_before_every_input() {
        let intake = Intake::<u32>::new();
        let client = intake.connect(ConnectionId(1), Class::Client);
        client.send(Input::Tick).await;
        intake.control(Control::Replica(7));
        assert!(matches!(
            intake.take(None),
            Taken::Control(Control::Replica(7))
        ));
        assert_eq!(turn(intake.take(None)), (1, 1));
        let soon = Instant::now() + Duration::from_millis(1);
        assert!(matches!(intake.take(Some(soon)), Taken::Timeout));
    }

    #[tokio::test]
    async fn a_full_queue_makes_its_own_producer_wait() {
        let intake = Intake::<u32>::new();
        let producer = intake.connect(ConnectionId(1), Class::Client);
        for _ in 0..QUEUE {
            producer.send(Input::Tick).await;
        }
        let mut more = std::pin::pin!(producer.send(Input::Tick));
        let polled = std::future::poll_fn(|context| Poll::Ready(more.as_mut().poll(context)));
        assert!(polled.await.is_pending());
        assert_eq!(turn(intake.take(None)), (1, QUANTUM));
        more.await;
    }

    #[tokio::test]
    async fn what_was_queued_before_the_end_is_still_served() {
        let intake = Intake::<u32>::new();
        let producer = intake.connect(ConnectionId(1), Class::Client);
        producer.send_last(Input::Tick);
        drop(producer);
        assert_eq!(turn(intake.take(None)), (1, 1));
        assert!(intake.try_take().is_none());
    }
}
