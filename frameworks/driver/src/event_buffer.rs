//! The last notes of a leadership, for those who follow them at their own pace.
//!
//! A ring holds them, and each follower has its place in it. Who is so slow that the ring has gone
//! round is left behind: its stream ends. Who comes again can say what it has seen last.

use std::{
    collections::VecDeque,
    fmt,
    str::FromStr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::sync::Notify;

/// Notes that are kept.
const KEPT: usize = 8192;

/// Names a note: those of a later leadership have a higher term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    /// Rises with each leadership.
    pub term: u64,
    /// From 0 in each term.
    pub number: u64,
}

impl fmt::Display for Id {
    /// `7-42`, without a blank: for `Last-Event-ID`.
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}-{}", self.term, self.number)
    }
}

/// A text that names no note.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no event's id: they look like 7-42")]
pub struct InvalidId(String);

impl FromStr for Id {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Id, InvalidId> {
        let parts = text.trim().split_once('-');
        let parts =
            parts.and_then(|(term, number)| Some((term.parse().ok()?, number.parse().ok()?)));
        let (term, number) = parts.ok_or_else(|| InvalidId(text.to_owned()))?;
        Ok(Id { term, number })
    }
}

/// The notes of one leadership.
#[derive(Debug)]
struct Ring<N> {
    /// The number of the first one that is kept.
    first: u64,
    notes: VecDeque<Arc<N>>,
    /// No more come.
    is_over: bool,
}

#[derive(Debug)]
struct Reign<N> {
    term: u64,
    ring: Mutex<Ring<N>>,
    changed: Notify,
}

impl<N> Reign<N> {
    /// Never held while something is waited for.
    fn ring(&self) -> MutexGuard<'_, Ring<N>> {
        self.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where notes are put.
#[derive(Debug)]
pub(crate) struct Board<N> {
    /// `None`: this process does not lead.
    present: Mutex<Option<Arc<Reign<N>>>>,
}

impl<N> Board<N> {
    pub fn new() -> Board<N> {
        Board {
            present: Mutex::new(None),
        }
    }

    /// Never held while something is waited for.
    fn present(&self) -> MutexGuard<'_, Option<Arc<Reign<N>>>> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A leadership begins, or ends: those who follow the last one come to their end when they have read all of it.
    pub fn turn(&self, term: Option<u64>) {
        let next = term.map(|term| {
            Arc::new(Reign {
                term,
                ring: Mutex::new(Ring {
                    first: 0,
                    notes: VecDeque::new(),
                    is_over: false,
                }),
                changed: Notify::new(),
            })
        });
        let last = std::mem::replace(&mut *self.present(), next);
        if let Some(last) = last {
            last.ring().is_over = true;
            last.changed.notify_waiters();
        }
    }

    pub fn put(&self, notes: Vec<N>) {
        let present = self.present().clone();
        let Some(reign) = present.filter(|_| !notes.is_empty()) else {
            return;
        };
        let mut ring = reign.ring();
        for note in notes {
            if ring.notes.len() == KEPT {
                ring.notes.pop_front();
                ring.first += 1;
            }
            ring.notes.push_back(Arc::new(note));
        }
        drop(ring);
        reign.changed.notify_waiters();
    }
}

/// Somebody who follows the notes of this leadership.
#[derive(Debug)]
pub struct Follower<N> {
    reign: Arc<Reign<N>>,
    next: u64,
}

impl<N> Follower<N> {
    /// From what comes next on, or with everything that is known after the one named; `None` when this
    /// process does not lead.
    pub(crate) fn new(board: &Board<N>, after: Option<Id>) -> Option<Follower<N>> {
        let reign = board.present().clone()?;
        let ring = reign.ring();
        let next = match after {
            None => ring.first + ring.notes.len() as u64,
            Some(after) if after.term == reign.term => {
                ring.first.max(after.number.saturating_add(1))
            }
            // All of this leadership is new to those who have seen another one.
            Some(_) => ring.first,
        };
        drop(ring);
        Some(Follower { reign, next })
    }

    /// The next one; `None` at the end of the leadership, or when too many were missed. Cancel safe.
    pub async fn next(&mut self) -> Option<(Id, Arc<N>)> {
        loop {
            let changed = self.reign.changed.notified();
            tokio::pin!(changed);
            // What comes from here on wakes it up.
            changed.as_mut().enable();
            {
                let ring = self.reign.ring();
                let at = self.next.checked_sub(ring.first)?;
                let at = usize::try_from(at).unwrap_or(usize::MAX);
                if let Some(note) = ring.notes.get(at) {
                    let (term, number) = (self.reign.term, self.next);
                    self.next += 1;
                    return Some((Id { term, number }, note.clone()));
                }
                if ring.is_over {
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

    async fn take(follower: &mut Follower<u64>, count: usize) -> Vec<u64> {
        let mut notes = Vec::new();
        while notes.len() < count
            && let Some((id, note)) = follower.next().await
        {
            assert_eq!(id.number, *note);
            notes.push(*note);
        }
        notes
    }

    #[tokio::test]
    async fn followers_go_on_where_they_were() {
        let board = Arc::new(Board::new());
        let follow =
            |after: Option<&str>| Follower::new(&board, after.map(|it| it.parse().unwrap()));
        assert!(follow(None).is_none(), "nobody leads here");
        board.turn(Some(7));
        board.put(vec![0, 1, 2]);
        let mut new = follow(None).unwrap();
        let late = tokio::spawn(async move { take(&mut new, 2).await });
        board.put(vec![3, 4]);
        assert_eq!(late.await.unwrap(), [3, 4]);
        assert_eq!(take(&mut follow(Some("7-1")).unwrap(), 3).await, [2, 3, 4]);
        assert_eq!(take(&mut follow(Some("6-9")).unwrap(), 2).await, [0, 1]);

        let mut slow = follow(Some("7-0")).unwrap();
        board.put((5..KEPT as u64 + 5).collect());
        assert!(take(&mut slow, 1).await.is_empty(), "it is left behind");
        let mut last = follow(None).unwrap();
        let end = KEPT as u64 + 5;
        board.put(vec![end, end + 1]);
        board.turn(None);
        assert_eq!(take(&mut last, 3).await, [end, end + 1]);
        assert!("x".parse::<Id>().is_err());
    }
}
