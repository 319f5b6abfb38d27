//! Memory budget for large request bodies, from their arrival until they are decoded.
//!
//! A body that arrives quickly reserves its full declared length, so that it never stalls halfway.
//! A slow body reserves only the bytes received so far, so a client that sends little or slowly
//! blocks no other client. When the budget is exhausted, the slow body with the most received bytes
//! is evicted.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Transfer rate in bytes per second below which a body counts as slow. A slow body is only
/// affected when the budget is exhausted.
pub(crate) const MIN_TRANSFER_RATE: usize = 8 << 20;
/// Time spent waiting for the client before a body can count as slow.
const GRACE_PERIOD: Duration = Duration::from_millis(100);
/// Interval at which a waiting body retries its reservation, because others may have become slow.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The process-wide memory budget for large bodies.
pub(crate) struct BodyBudget {
    capacity: usize,
    table: Mutex<ReservationTable>,
    /// Notified when a reservation is dropped.
    released: Notify,
}

#[derive(Default)]
struct ReservationTable {
    next_id: u64,
    bodies: BTreeMap<u64, ReservationState>,
}

struct ReservationState {
    declared_len: usize,
    received: usize,
    /// Total time spent waiting for the client, excluding the current wait, which began at
    /// `waiting_since`.
    waited: Duration,
    waiting_since: Option<Instant>,
    evicted: Arc<Notify>,
}

impl ReservationState {
    fn is_slow(&self, now: Instant) -> bool {
        let current = self
            .waiting_since
            .map_or(Duration::ZERO, |it| now.duration_since(it));
        let waited = self.waited + current;
        waited > GRACE_PERIOD
            && (self.received as f64) < waited.as_secs_f64() * MIN_TRANSFER_RATE as f64
    }

    fn reserved_bytes(&self, now: Instant) -> usize {
        if self.is_slow(now) {
            self.received
        } else {
            self.received.max(self.declared_len)
        }
    }
}

/// The body arrived too slowly and was evicted to free memory for other requests.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SlowBodyEvicted;

impl BodyBudget {
    /// Creates a budget of `capacity` bytes.
    pub(crate) const fn new(capacity: usize) -> BodyBudget {
        BodyBudget {
            capacity,
            table: Mutex::new(ReservationTable {
                next_id: 0,
                bodies: BTreeMap::new(),
            }),
            released: Notify::const_new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, ReservationTable> {
        self.table.lock()
    }

    /// Waits until the budget can admit a body of which `received` bytes have arrived within
    /// `waited`.
    pub(crate) async fn reserve(
        &'static self,
        received: usize,
        declared_len: usize,
        waited: Duration,
    ) -> BodyReservation {
        loop {
            let released = self.released.notified();
            if let Some(reservation) = self.try_reserve(received, declared_len, waited) {
                return reservation;
            }
            // Retry after either a release or the timeout.
            let _ = tokio::time::timeout(RETRY_INTERVAL, released).await;
        }
    }

    fn try_reserve(
        &'static self,
        received: usize,
        declared_len: usize,
        waited: Duration,
    ) -> Option<BodyReservation> {
        let (mut table, now) = (self.lock(), Instant::now());
        let evicted = Arc::new(Notify::new());
        let entry = ReservationState {
            declared_len,
            received,
            waited,
            waiting_since: None,
            evicted: evicted.clone(),
        };
        if !self.evict_until_fits(&mut table, entry.reserved_bytes(now), now) {
            return None;
        }
        let id = table.next_id;
        table.next_id += 1;
        table.bodies.insert(id, entry);
        Some(BodyReservation {
            budget: self,
            id,
            evicted,
        })
    }

    /// Evicts slow bodies, largest first, until `additional` bytes fit in the budget. Returns
    /// whether they fit.
    fn evict_until_fits(
        &self,
        table: &mut ReservationTable,
        additional: usize,
        now: Instant,
    ) -> bool {
        loop {
            let reserved: usize = table.bodies.values().map(|it| it.reserved_bytes(now)).sum();
            if reserved + additional <= self.capacity {
                return true;
            }
            let slow = table.bodies.iter().filter(|(_, it)| it.is_slow(now));
            let Some((id, _)) = slow.max_by_key(|(_, it)| it.received) else {
                return false;
            };
            let id = *id;
            if let Some(victim) = table.bodies.remove(&id) {
                victim.evicted.notify_one();
            }
        }
    }
}

/// A body's share of the budget, released on drop.
pub(crate) struct BodyReservation {
    budget: &'static BodyBudget,
    id: u64,
    evicted: Arc<Notify>,
}

impl std::fmt::Debug for BodyReservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("BodyReservation").field(&self.id).finish()
    }
}

impl BodyReservation {
    /// Awaits `read`, a read from the client, and accounts for the time waited and for the bytes
    /// that `size` reports.
    ///
    /// # Errors
    /// The body has been evicted.
    pub(crate) async fn track_read<T>(
        &self,
        read: impl Future<Output = T>,
        size: impl Fn(&T) -> usize,
    ) -> Result<T, SlowBodyEvicted> {
        self.update(|it, now| it.waiting_since = Some(now))?;
        let output = tokio::select! {
            output = read => output,
            () = self.evicted.notified() => return Err(SlowBodyEvicted),
        };
        let received = size(&output);
        self.update(|it, now| {
            it.waited += it
                .waiting_since
                .take()
                .map_or(Duration::ZERO, |it| now.duration_since(it));
            it.received += received;
        })?;
        let (mut table, now) = (self.budget.lock(), Instant::now());
        // A fast body has reserved its full length already, but the reservation of a slow one grows
        // with every byte.
        if table.bodies.get(&self.id).is_some_and(|it| it.is_slow(now)) {
            self.budget.evict_until_fits(&mut table, 0, now);
        }
        Ok(output)
    }

    /// Marks the body as complete, with its current `size` in bytes. It no longer counts as slow,
    /// and keeps its reservation until it is decoded.
    pub(crate) fn complete(&self, size: usize) {
        let result = self.update(|it, _| {
            (it.declared_len, it.received) = (size, size);
            it.waited = Duration::ZERO;
        });
        // The body is complete even if it has just been evicted.
        let _ = result;
    }

    fn update(
        &self,
        change: impl FnOnce(&mut ReservationState, Instant),
    ) -> Result<(), SlowBodyEvicted> {
        let mut table = self.budget.lock();
        let entry = table.bodies.get_mut(&self.id).ok_or(SlowBodyEvicted)?;
        change(entry, Instant::now());
        Ok(())
    }
}

impl Drop for BodyReservation {
    fn drop(&mut self) {
        self.budget.lock().bodies.remove(&self.id);
        self.budget.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_WAIT: Duration = Duration::ZERO;

    /// Sets how long the reservation has been waiting for its client.
    fn set_waited(reservation: &BodyReservation, waited: Duration) {
        reservation.update(|it, _| it.waited = waited).unwrap();
    }

    #[test]
    fn slow_bodies_reserve_only_received_bytes() {
        let budget: &'static BodyBudget = Box::leak(Box::new(BodyBudget::new(100)));
        let slow: Vec<_> = (0..4)
            .map_while(|_| budget.try_reserve(1, 25, NO_WAIT))
            .collect();
        assert_eq!(slow.len(), 4);
        assert!(budget.try_reserve(1, 25, NO_WAIT).is_none());
        for it in &slow {
            set_waited(it, Duration::from_secs(2));
        }
        // 96 bytes are free now.
        let large = budget.try_reserve(1, 96, NO_WAIT).unwrap();
        assert!(slow.iter().all(|it| it.update(|_, _| {}).is_ok()));
        assert!(
            budget.try_reserve(1, 2, NO_WAIT).is_some(),
            "slow bodies must be evicted"
        );
        assert_eq!(
            slow.iter()
                .filter(|it| it.update(|_, _| {}).is_err())
                .count(),
            2
        );
        drop(large);
    }

    #[tokio::test]
    async fn release_admits_waiter_and_eviction_is_reported() {
        let budget: &'static BodyBudget = Box::leak(Box::new(BodyBudget::new(100)));
        let first = budget.try_reserve(90, 90, NO_WAIT).unwrap();
        let second = tokio::spawn(budget.reserve(1, 90, NO_WAIT));
        drop(first);
        let second = second.await.unwrap();
        set_waited(&second, Duration::from_secs(2));
        second.update(|it, _| it.received = 90).unwrap();
        let pending_read = second.track_read(std::future::pending::<()>(), |()| 0);
        let (read_result, third) = tokio::join!(pending_read, budget.reserve(1, 90, NO_WAIT));
        assert_eq!(read_result, Err(SlowBodyEvicted));
        drop(third);
    }
}
