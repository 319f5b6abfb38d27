//! What the holder of a lease knows of it.

use crate::{Error, Instant, Result};
use std::time::Duration;

/// A lease, as its holder may count on it.
///
/// The masters count its time from the moment at which they serve a renewal, the holder from the
/// moment at which it asks: so [`Lease::is_held`] ends before the lease does, as long as clocks
/// run at the same pace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    id: u64,
    ttl: Duration,
    held_until: Instant,
    renew_at: Option<Instant>,
}

impl Lease {
    /// One that was granted to who asked for it then.
    pub fn granted(id: u64, ttl: Duration, requested_at: Instant) -> Lease {
        Lease {
            id,
            ttl,
            held_until: requested_at + ttl,
            renew_at: Some(requested_at + ttl / 3),
        }
    }

    /// Its number.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Until when it is certainly held.
    pub fn held_until(&self) -> Instant {
        self.held_until
    }

    /// Whether it is certainly held.
    pub fn is_held(&self, now: Instant) -> bool {
        now < self.held_until
    }

    /// When it is to be renewed: three times in its life, until it is lost.
    pub fn renew_at(&self) -> Option<Instant> {
        self.renew_at
    }

    /// What came of a renewal that was asked for then.
    pub fn handle_renewal(&mut self, now: Instant, requested_at: Instant, result: &Result<()>) {
        match result {
            Ok(()) => self.held_until = requested_at + self.ttl,
            // It is gone for good.
            Err(Error::Rejected { status: 404, .. }) => self.held_until = self.held_until.min(now),
            Err(_) => {}
        }
        self.renew_at = self.is_held(now).then(|| now + self.ttl / 3);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(9);

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn ttl_counts_from_request_not_response() {
        let mut lease = Lease::granted(1, TTL, at(10));
        assert_eq!(lease.renew_at(), Some(at(13)));
        lease.handle_renewal(at(17), at(13), &Ok(()));
        assert!(lease.is_held(at(21)) && !lease.is_held(at(22)));
        assert_eq!(lease.renew_at(), Some(at(20)));
        let disconnected = Err(Error::Disconnected(String::new()));
        lease.handle_renewal(at(21), at(20), &disconnected);
        assert!(
            lease.is_held(at(21)),
            "a failed renewal must not shorten the lease"
        );
        lease.handle_renewal(at(22), at(21), &disconnected);
        assert_eq!((lease.is_held(at(22)), lease.renew_at()), (false, None));
    }

    #[test]
    fn unknown_lease_is_lost_immediately() {
        let mut lease = Lease::granted(1, TTL, at(0));
        let (status, message) = (404, String::new());
        lease.handle_renewal(at(4), at(3), &Err(Error::Rejected { status, message }));
        assert_eq!((lease.is_held(at(4)), lease.renew_at()), (false, None));
    }
}
