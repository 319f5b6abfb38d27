//! A ring buffer of the leader term's most recent events, which subscribers read at their own pace.
//!
//! Each subscriber has its own position in the ring. If a subscriber is so slow that its next event
//! is overwritten, its stream ends. A client that reconnects can resume from the last event ID it
//! received.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::VecDeque, fmt, str::FromStr, sync::Arc};
use tokio::sync::Notify;

const MAX_BUFFERED_EVENTS: usize = 8192;

/// Identifies an event. Events of a later leader term have a higher `term`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId {
    /// The leader term, which increases with every election.
    pub term: u64,
    /// The sequence number, starting at 0 in each term.
    pub number: u64,
}

impl fmt::Display for EventId {
    /// Formats the ID as `7-42`, without spaces, for use in `Last-Event-ID`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.term, self.number)
    }
}

/// A string that is not a valid event ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid event ID {0:?}: expected TERM-NUMBER, such as 7-42")]
pub struct InvalidEventId(String);

impl FromStr for EventId {
    type Err = InvalidEventId;

    fn from_str(text: &str) -> Result<EventId, InvalidEventId> {
        let parts = text.trim().split_once('-');
        let parts =
            parts.and_then(|(term, number)| Some((term.parse().ok()?, number.parse().ok()?)));
        let (term, number) = parts.ok_or_else(|| InvalidEventId(text.to_owned()))?;
        Ok(EventId { term, number })
    }
}

/// The buffered events of one leader term.
#[derive(Debug)]
struct EventRing<N> {
    /// The sequence number of the oldest buffered event.
    first_number: u64,
    events: VecDeque<Arc<N>>,
    /// Whether the term has ended, so that no more events follow.
    is_closed: bool,
}

#[derive(Debug)]
struct TermEvents<N> {
    term: u64,
    ring: Mutex<EventRing<N>>,
    changed: Notify,
}

impl<N> TermEvents<N> {
    /// Locks the ring. The guard must not be held across an `await`.
    fn ring(&self) -> MutexGuard<'_, EventRing<N>> {
        self.ring.lock()
    }
}

/// Publishes events to the subscribers of the current leader term.
#[derive(Debug)]
pub(crate) struct EventBuffer<N> {
    /// `None` while this process is not the leader.
    current_term: Mutex<Option<Arc<TermEvents<N>>>>,
}

impl<N> EventBuffer<N> {
    pub fn new() -> EventBuffer<N> {
        EventBuffer {
            current_term: Mutex::new(None),
        }
    }

    /// Locks the current term. The guard must not be held across an `await`.
    fn current_term(&self) -> MutexGuard<'_, Option<Arc<TermEvents<N>>>> {
        self.current_term.lock()
    }

    /// Starts a new leader term, or none. Streams of the previous term end once its remaining
    /// events are read.
    pub fn set_term(&self, term: Option<u64>) {
        let next = term.map(|term| {
            Arc::new(TermEvents {
                term,
                ring: Mutex::new(EventRing {
                    first_number: 0,
                    events: VecDeque::new(),
                    is_closed: false,
                }),
                changed: Notify::new(),
            })
        });
        let previous = std::mem::replace(&mut *self.current_term(), next);
        if let Some(previous) = previous {
            previous.ring().is_closed = true;
            previous.changed.notify_waiters();
        }
    }

    pub fn publish(&self, events: Vec<N>) {
        let current = self.current_term().clone();
        let Some(term_events) = current.filter(|_| !events.is_empty()) else {
            return;
        };
        let mut ring = term_events.ring();
        for event in events {
            if ring.events.len() == MAX_BUFFERED_EVENTS {
                ring.events.pop_front();
                ring.first_number += 1;
            }
            ring.events.push_back(Arc::new(event));
        }
        drop(ring);
        term_events.changed.notify_waiters();
    }
}

/// A subscriber to the events of one leader term.
#[derive(Debug)]
pub struct EventSubscriber<N> {
    term_events: Arc<TermEvents<N>>,
    next_number: u64,
}

impl<N> EventSubscriber<N> {
    /// Subscribes to new events or, given `after`, to all buffered events after that ID. Returns
    /// `None` if this process is not the leader.
    pub(crate) fn new(
        buffer: &EventBuffer<N>,
        after: Option<EventId>,
    ) -> Option<EventSubscriber<N>> {
        let term_events = buffer.current_term().clone()?;
        let ring = term_events.ring();
        let next_number = match after {
            None => ring.first_number + ring.events.len() as u64,
            Some(after) if after.term == term_events.term => {
                ring.first_number.max(after.number.saturating_add(1))
            }
            // The ID is from another term, so all of this term's events are new to the client.
            Some(_) => ring.first_number,
        };
        drop(ring);
        Some(EventSubscriber {
            term_events,
            next_number,
        })
    }

    /// Returns the next event, or `None` if the term has ended or the subscriber has fallen too far
    /// behind. Cancel safe.
    pub async fn next(&mut self) -> Option<(EventId, Arc<N>)> {
        loop {
            let changed = self.term_events.changed.notified();
            tokio::pin!(changed);
            // Register before checking the ring, so that no notification is missed.
            changed.as_mut().enable();
            {
                let ring = self.term_events.ring();
                let index = self.next_number.checked_sub(ring.first_number)?;
                let index = usize::try_from(index).unwrap_or(usize::MAX);
                if let Some(event) = ring.events.get(index) {
                    let (term, number) = (self.term_events.term, self.next_number);
                    self.next_number += 1;
                    return Some((EventId { term, number }, event.clone()));
                }
                if ring.is_closed {
                    return None;
                }
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_events(subscriber: &mut EventSubscriber<u64>, count: usize) -> Vec<u64> {
        let mut events = Vec::new();
        while events.len() < count
            && let Some((id, event)) = subscriber.next().await
        {
            assert_eq!(id.number, *event);
            events.push(*event);
        }
        events
    }

    #[tokio::test]
    async fn subscribers_resume_after_their_last_event_id() {
        let buffer = Arc::new(EventBuffer::new());
        let subscribe = |after: Option<&str>| {
            EventSubscriber::new(&buffer, after.map(|it| it.parse().unwrap()))
        };
        assert!(subscribe(None).is_none(), "a follower has no events");
        buffer.set_term(Some(7));
        buffer.publish(vec![0, 1, 2]);
        let mut new = subscribe(None).unwrap();
        let late = tokio::spawn(async move { read_events(&mut new, 2).await });
        buffer.publish(vec![3, 4]);
        assert_eq!(late.await.unwrap(), [3, 4]);
        assert_eq!(
            read_events(&mut subscribe(Some("7-1")).unwrap(), 3).await,
            [2, 3, 4]
        );
        assert_eq!(
            read_events(&mut subscribe(Some("6-9")).unwrap(), 2).await,
            [0, 1]
        );

        let mut slow = subscribe(Some("7-0")).unwrap();
        buffer.publish((5..MAX_BUFFERED_EVENTS as u64 + 5).collect());
        assert!(
            read_events(&mut slow, 1).await.is_empty(),
            "a subscriber that falls behind is disconnected"
        );
        let mut last = subscribe(None).unwrap();
        let end = MAX_BUFFERED_EVENTS as u64 + 5;
        buffer.publish(vec![end, end + 1]);
        buffer.set_term(None);
        assert_eq!(read_events(&mut last, 3).await, [end, end + 1]);
        assert!("x".parse::<EventId>().is_err());
    }
}
