//! Queue of the view thread, which is woken only when a client is waiting for a message.
//!
//! A leader publishes several thousand entries per second, usually with no reader. Waking the
//! thread for each would cost both sides more than the entry itself.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;

/// Queue length at which the receiver is woken regardless, to limit the memory that the messages
/// hold.
const WAKEUP_THRESHOLD: usize = 256;

#[derive(Debug)]
struct ViewQueueState<T> {
    messages: Vec<T>,
    /// Set when a queued message is urgent or the queue has reached [`WAKEUP_THRESHOLD`].
    should_wake: bool,
    /// Whether the receiver wants to be woken for every message.
    wake_on_any: bool,
    is_receiver_asleep: bool,
    /// Whether the receiver was dropped.
    is_closed: bool,
}

#[derive(Debug)]
struct ViewQueue<T> {
    inner: Mutex<ViewQueueState<T>>,
    wakeup: Condvar,
}

impl<T> ViewQueue<T> {
    fn lock(&self) -> MutexGuard<'_, ViewQueueState<T>> {
        self.inner.lock()
    }
}

/// Creates an empty queue and returns both halves.
pub(crate) fn queue<T>() -> (ViewQueueSender<T>, ViewQueueReceiver<T>) {
    let inner = Mutex::new(ViewQueueState {
        messages: Vec::new(),
        should_wake: false,
        wake_on_any: true,
        is_receiver_asleep: false,
        is_closed: false,
    });
    let wakeup = Condvar::new();
    let shared = Arc::new(ViewQueue { inner, wakeup });
    (ViewQueueSender(shared.clone()), ViewQueueReceiver(shared))
}

/// The sending half.
#[derive(Debug)]
pub(crate) struct ViewQueueSender<T>(Arc<ViewQueue<T>>);

impl<T> ViewQueueSender<T> {
    /// Queues a message. An urgent one wakes the receiver; others may be deferred. The message is
    /// dropped if the receiver is gone.
    pub(crate) fn push(&self, message: T, is_urgent: bool) {
        let mut inner = self.0.lock();
        if inner.is_closed {
            drop(inner);
            return drop(message);
        }
        inner.messages.push(message);
        inner.should_wake |=
            is_urgent || inner.wake_on_any || inner.messages.len() >= WAKEUP_THRESHOLD;
        if inner.should_wake && std::mem::take(&mut inner.is_receiver_asleep) {
            drop(inner);
            self.0.wakeup.notify_one();
        }
    }
}

/// The receiving half, owned by the view thread.
#[derive(Debug)]
pub(crate) struct ViewQueueReceiver<T>(Arc<ViewQueue<T>>);

impl<T> ViewQueueReceiver<T> {
    /// Blocks until a message is urgent or the threshold is reached, or with `wake_on_any` until
    /// there is any message. Returns all queued messages in order.
    pub(crate) fn take(&self, wake_on_any: bool) -> Vec<T> {
        let mut inner = self.0.lock();
        inner.wake_on_any = wake_on_any;
        inner.should_wake |= wake_on_any && !inner.messages.is_empty();
        while !inner.should_wake {
            inner.is_receiver_asleep = true;
            self.0.wakeup.wait(&mut inner);
        }
        inner.should_wake = false;
        std::mem::take(&mut inner.messages)
    }
}

impl<T> Drop for ViewQueueReceiver<T> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.is_closed = true;
        let messages = std::mem::take(&mut inner.messages);
        drop(inner);
        drop(messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferred_messages_are_delivered_with_the_next_urgent_one() {
        let (sender, receiver) = queue();
        // Before the first `take`, any message wakes the receiver.
        sender.push(0, false);
        assert_eq!(receiver.take(false), [0]);
        let receive_thread = std::thread::spawn(move || (receiver.take(false), receiver));
        sender.push(1, false);
        sender.push(2, false);
        sender.push(3, true);
        let (received, receiver) = receive_thread.join().unwrap();
        assert_eq!(received, [1, 2, 3]);
        sender.push(4, false);
        assert_eq!(receiver.take(true), [4]);
    }

    #[test]
    fn receiver_wakes_at_threshold_without_urgent_messages() {
        let (sender, receiver) = queue();
        sender.push(0, true);
        receiver.take(false);
        let receive_thread = std::thread::spawn(move || receiver.take(false).len());
        for number in 0..WAKEUP_THRESHOLD {
            sender.push(number, false);
        }
        assert_eq!(receive_thread.join().unwrap(), WAKEUP_THRESHOLD);
    }

    #[test]
    fn messages_are_dropped_without_a_receiver() {
        let (sender, receiver) = queue();
        let message = Arc::new(());
        sender.push(message.clone(), true);
        drop(receiver);
        sender.push(message.clone(), true);
        assert_eq!(Arc::strong_count(&message), 1);
    }
}
