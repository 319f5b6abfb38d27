//! A bounded channel from the state machine thread to the task that writes a stream.
//!
//! A master has one per agent, and almost all are empty almost all the time. An empty mailbox holds
//! no buffer, whereas a tokio channel preallocates space for dozens of messages.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

/// The reason why a message could not be queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MailboxSendError {
    /// The mailbox is at capacity.
    Full,
    /// The receiver was dropped.
    Closed,
}

#[derive(Debug)]
struct MailboxState<T> {
    messages: VecDeque<T>,
    receiver_waker: Option<Waker>,
    /// Whether the sender or the receiver was dropped.
    closed: bool,
}

#[derive(Debug)]
struct Mailbox<T> {
    inner: Mutex<MailboxState<T>>,
    capacity: usize,
}

impl<T> Mailbox<T> {
    fn lock(&self) -> MutexGuard<'_, MailboxState<T>> {
        self.inner.lock()
    }
}

/// Creates a mailbox for up to `capacity` messages and returns both halves.
pub(crate) fn mailbox<T>(capacity: usize) -> (MailboxSender<T>, MailboxReceiver<T>) {
    let inner = Mutex::new(MailboxState {
        messages: VecDeque::new(),
        receiver_waker: None,
        closed: false,
    });
    let shared = Arc::new(Mailbox { inner, capacity });
    (MailboxSender(shared.clone()), MailboxReceiver(shared))
}

/// The sending half. Queued messages can still be received after it is dropped.
#[derive(Debug)]
pub(crate) struct MailboxSender<T>(Arc<Mailbox<T>>);

impl<T> MailboxSender<T> {
    /// Queues a message without blocking.
    ///
    /// # Errors
    /// Fails if the mailbox is full or the receiver was dropped.
    pub(crate) fn try_send(&self, message: T) -> Result<(), MailboxSendError> {
        let mut inner = self.0.lock();
        if inner.closed {
            return Err(MailboxSendError::Closed);
        }
        if inner.messages.len() >= self.0.capacity {
            return Err(MailboxSendError::Full);
        }
        inner.messages.push_back(message);
        let waker = inner.receiver_waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }

    /// Returns the number of queued messages.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().messages.len()
    }
}

impl<T> Drop for MailboxSender<T> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.closed = true;
        let waker = inner.receiver_waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The receiving half.
#[derive(Debug)]
pub(crate) struct MailboxReceiver<T>(Arc<Mailbox<T>>);

impl<T> MailboxReceiver<T> {
    /// Receives the next message, or `None` once the sender is dropped and the queue is empty.
    /// Cancel safe.
    pub(crate) async fn recv(&mut self) -> Option<T> {
        poll_fn(|context| {
            let mut inner = self.0.lock();
            if let Some(message) = inner.messages.pop_front() {
                if inner.messages.is_empty() {
                    inner.messages = VecDeque::new();
                }
                return Poll::Ready(Some(message));
            }
            if inner.closed {
                return Poll::Ready(None);
            }
            inner.receiver_waker = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Returns the number of queued messages.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().messages.len()
    }
}

impl<T> Drop for MailboxReceiver<T> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.closed = true;
        let messages = std::mem::take(&mut inner.messages);
        drop(inner);
        drop(messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_arrive_in_order_even_after_sender_is_dropped() {
        let (sender, mut receiver) = mailbox(2);
        let receive_task = tokio::spawn(async move {
            let first = receiver.recv().await;
            (first, receiver)
        });
        tokio::task::yield_now().await;
        sender.try_send(1).unwrap();
        let (first, mut receiver) = receive_task.await.unwrap();
        assert_eq!(first, Some(1));
        sender.try_send(2).unwrap();
        sender.try_send(3).unwrap();
        assert_eq!(sender.try_send(4), Err(MailboxSendError::Full));
        drop(sender);
        assert_eq!(receiver.recv().await, Some(2));
        assert_eq!(receiver.recv().await, Some(3));
        assert_eq!(receiver.recv().await, None);
    }

    #[tokio::test]
    async fn dropping_either_half_closes_the_mailbox() {
        let (sender, mut receiver) = mailbox::<u32>(1);
        let receive_task = tokio::spawn(async move { receiver.recv().await });
        tokio::task::yield_now().await;
        drop(sender);
        assert_eq!(receive_task.await.unwrap(), None);
        let (sender, receiver) = mailbox(1);
        drop(receiver);
        assert_eq!(sender.try_send(1), Err(MailboxSendError::Closed));
    }

    #[tokio::test]
    async fn empty_mailbox_frees_its_buffer() {
        let (sender, mut receiver) = mailbox(100);
        for number in 0..100 {
            sender.try_send(number).unwrap();
        }
        for number in 0..100 {
            assert_eq!(receiver.recv().await, Some(number));
        }
        assert_eq!(receiver.0.lock().messages.capacity(), 0);
    }
}
