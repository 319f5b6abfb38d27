//! Expiry of state service leases, by this leader's clock.

use core::time::Duration;

use tepui_model::time::Instant;
use tepui_protocol::log;
use tepui_state::Owner;

use crate::timers::Timers;

/// Deadlines of all leases. They are not replicated: a new leader restarts each lease at its full
/// TTL.
#[derive(Debug)]
pub(crate) struct LeaseTimers(Timers<(Owner, u64)>);

impl LeaseTimers {
    pub(crate) fn new() -> LeaseTimers {
        LeaseTimers(Timers::new())
    }

    /// Restarts the lease at its full TTL.
    pub(crate) fn renew(&mut self, lease: &log::Lease, now: Instant) {
        let key = (lease.principal.as_str().into(), lease.lease_id);
        self.0.set(key, now + Duration::from_nanos(lease.ttl_ns));
    }

    pub(crate) fn remove(&mut self, owner: &Owner, lease_id: u64) {
        self.0.clear(&(owner.clone(), lease_id));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.next_deadline()
    }

    /// Removes and returns an expired lease.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<(Owner, u64)> {
        self.0.pop_due(now)
    }

    pub(crate) fn check_invariants(&self, leases: impl Iterator<Item = (Owner, u64)>) {
        self.0.check_invariants();
        let mut count = 0;
        for lease in leases {
            assert!(
                self.0.get(&lease).is_some(),
                "{lease:?} has no expiry timer"
            );
            count += 1;
        }
        assert_eq!(self.0.len(), count, "an expiry timer has no lease");
    }
}
