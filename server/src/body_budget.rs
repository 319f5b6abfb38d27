//! Memory for large bodies, while they come and until they are decoded.
//!
//! A body that comes quickly has room for all that it announced, so that it never stops half-way; one
//! that comes slowly has room for no more than was sent of it. So whoever sends little, or slowly, keeps
//! nobody waiting, and when all the room is really used, the slowest goes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Bytes a second that a client sends at least, or its body counts as slow. That harms nobody who is,
/// as long as there is room.
pub(crate) const RATE: usize = 8 << 20;
/// Before that is judged.
const BEGINNING: Duration = Duration::from_millis(100);
/// Between two looks of a body that waits for room: others may have become slow.
const LOOK: Duration = Duration::from_millis(20);

/// The room of a process.
pub(crate) struct Room {
    bytes: usize,
    table: Mutex<Table>,
    /// Somebody has left.
    left: Notify,
}

#[derive(Default)]
struct Table {
    next: u64,
    bodies: BTreeMap<u64, Entry>,
}

struct Entry {
    announced: usize,
    received: usize,
    /// For how long the client was waited for, and since when it is now.
    waited: Duration,
    since: Option<Instant>,
    out: Arc<Notify>,
}

impl Entry {
    fn is_slow(&self, now: Instant) -> bool {
        let current = self
            .since
            .map_or(Duration::ZERO, |it| now.duration_since(it));
        let waited = self.waited + current;
        waited > BEGINNING && (self.received as f64) < waited.as_secs_f64() * RATE as f64
    }

    fn claim(&self, now: Instant) -> usize {
        match self.is_slow(now) {
            true => self.received,
            false => self.received.max(self.announced),
        }
    }
}

/// Others needed the room, and this body came too slowly.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TooSlow;

impl Room {
    /// For so many bytes.
    pub(crate) const fn new(bytes: usize) -> Room {
        Room {
            bytes,
            table: Mutex::new(Table {
                next: 0,
                bodies: BTreeMap::new(),
            }),
            left: Notify::const_new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until there is room for a body of which `received` bytes have come within `waited`.
    pub(crate) async fn enter(
        &'static self,
        received: usize,
        announced: usize,
        waited: Duration,
    ) -> Place {
        loop {
            let left = self.left.notified();
            if let Some(place) = self.try_enter(received, announced, waited) {
                return place;
            }
            // Another look is due in any case.
            let _ = tokio::time::timeout(LOOK, left).await;
        }
    }

    fn try_enter(
        &'static self,
        received: usize,
        announced: usize,
        waited: Duration,
    ) -> Option<Place> {
        let (mut table, now) = (self.lock(), Instant::now());
        let out = Arc::new(Notify::new());
        let entry = Entry {
            announced,
            received,
            waited,
            since: None,
            out: out.clone(),
        };
        if !self.make_room(&mut table, entry.claim(now), now) {
            return None;
        }
        let id = table.next;
        table.next += 1;
        table.bodies.insert(id, entry);
        Some(Place {
            room: self,
            id,
            out,
        })
    }

    /// Whether there is room for so much more, after the slowest have gone.
    fn make_room(&self, table: &mut Table, more: usize, now: Instant) -> bool {
        loop {
            let claimed: usize = table.bodies.values().map(|it| it.claim(now)).sum();
            if claimed + more <= self.bytes {
                return true;
            }
            let slow = table.bodies.iter().filter(|(_, it)| it.is_slow(now));
            let Some((id, _)) = slow.max_by_key(|(_, it)| it.received) else {
                return false;
            };
            let id = *id;
            if let Some(gone) = table.bodies.remove(&id) {
                gone.out.notify_one();
            }
        }
    }
}

/// A body's part of the room, until it is dropped.
pub(crate) struct Place {
    room: &'static Room,
    id: u64,
    out: Arc<Notify>,
}

impl std::fmt::Debug for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Place").field(&self.id).finish()
    }
}

impl Place {
    /// Waits for something of the client, which `size` measures.
    ///
    /// # Errors
    /// The room was needed for others meanwhile.
    pub(crate) async fn wait<T>(
        &self,
        coming: impl Future<Output = T>,
        size: impl Fn(&T) -> usize,
    ) -> Result<T, TooSlow> {
        self.note(|it, now| it.since = Some(now))?;
        let came = tokio::select! {
            came = coming => came,
            () = self.out.notified() => return Err(TooSlow),
        };
        let more = size(&came);
        self.note(|it, now| {
            it.waited += it
                .since
                .take()
                .map_or(Duration::ZERO, |it| now.duration_since(it));
            it.received += more;
        })?;
        let (mut table, now) = (self.room.lock(), Instant::now());
        // What it claimed has room already; a slow one claims more with each byte.
        if table.bodies.get(&self.id).is_some_and(|it| it.is_slow(now)) {
            self.room.make_room(&mut table, 0, now);
        }
        Ok(came)
    }

    /// It has come whole, and is `size` bytes long by now: it stays until it is decoded, and no longer
    /// counts as slow.
    pub(crate) fn complete(&self, size: usize) {
        let done = self.note(|it, _| {
            (it.announced, it.received) = (size, size);
            it.waited = Duration::ZERO;
        });
        // Gone a moment ago, and whole all the same.
        let _ = done;
    }

    fn note(&self, change: impl FnOnce(&mut Entry, Instant)) -> Result<(), TooSlow> {
        let mut table = self.room.lock();
        let entry = table.bodies.get_mut(&self.id).ok_or(TooSlow)?;
        change(entry, Instant::now());
        Ok(())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.room.lock().bodies.remove(&self.id);
        self.room.left.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Duration = Duration::ZERO;

    /// Makes the client of a place one that was waited for so long.
    fn delay(place: &Place, waited: Duration) {
        place.note(|it, _| it.waited = waited).unwrap();
    }

    #[test]
    fn slow_bodies_have_room_for_what_was_sent_of_them() {
        let room: &'static Room = Box::leak(Box::new(Room::new(100)));
        let slow: Vec<_> = (0..4).map_while(|_| room.try_enter(1, 25, NONE)).collect();
        assert_eq!(slow.len(), 4);
        assert!(room.try_enter(1, 25, NONE).is_none());
        for it in &slow {
            delay(it, Duration::from_secs(2));
        }
        // Ninety-six bytes are free now.
        let large = room.try_enter(1, 96, NONE).unwrap();
        assert!(slow.iter().all(|it| it.note(|_, _| {}).is_ok()));
        assert!(room.try_enter(1, 2, NONE).is_some(), "a slow one goes");
        assert_eq!(
            slow.iter().filter(|it| it.note(|_, _| {}).is_err()).count(),
            2
        );
        drop(large);
    }

    #[tokio::test]
    async fn who_waits_enters_when_somebody_leaves_and_who_is_pushed_out_hears_of_it() {
        let room: &'static Room = Box::leak(Box::new(Room::new(100)));
        let first = room.try_enter(90, 90, NONE).unwrap();
        let second = tokio::spawn(room.enter(1, 90, NONE));
        drop(first);
        let second = second.await.unwrap();
        delay(&second, Duration::from_secs(2));
        second.note(|it, _| it.received = 90).unwrap();
        let waits = second.wait(std::future::pending::<()>(), |()| 0);
        let (pushed, third) = tokio::join!(waits, room.enter(1, 90, NONE));
        assert_eq!(pushed, Err(TooSlow));
        drop(third);
    }
}
