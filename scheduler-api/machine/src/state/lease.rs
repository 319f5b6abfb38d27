//! Client-side tracking of a lease's expiry and renewal.

use crate::{Error, Instant, Result};
use std::time::Duration;

/// The holder's conservative view of a lease.
///
/// The masters count the TTL from when they process a renewal, and the holder from when it sends
/// the request. [`Lease::is_held`] therefore turns false before the lease expires, provided that
/// the clocks run at the same rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    id: u64,
    ttl: Duration,
    held_until: Instant,
    renew_at: Option<Instant>,
}

impl Lease {
    /// Creates a lease that was granted in response to a request sent at `requested_at`.
    pub fn granted(id: u64, ttl: Duration, requested_at: Instant) -> Lease {
        Lease {
            id,
            ttl,
            held_until: requested_at + ttl,
            renew_at: Some(requested_at + ttl / 3),
        }
    }

    /// Returns the lease id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the time until which the lease is known to be held.
    pub fn held_until(&self) -> Instant {
        self.held_until
    }

    /// Returns whether the lease is known to be held at `now`.
    pub fn is_held(&self, now: Instant) -> bool {
        now < self.held_until
    }

    /// Returns when the next renewal is due, or `None` once the lease is lost. Renewals are a third
    /// of the TTL apart.
    pub fn renew_at(&self) -> Option<Instant> {
        self.renew_at
    }

    /// Handles the result of a renewal that was requested at `requested_at`.
    pub fn handle_renewal(&mut self, now: Instant, requested_at: Instant, result: &Result<()>) {
        match result {
            Ok(()) => self.held_until = requested_at + self.ttl,
            // The lease has expired or was revoked.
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
