//! Rate limit for frameworks with very many roles.
//!
//! Adding or removing a role costs the leader a few microseconds. Roles are processed in batches,
//! but a client that keeps subscribing with thousands could still starve the others of CPU. Its
//! first such framework is admitted immediately; the next from the same source is delayed according
//! to the previous one's role count. Typical frameworks have a few roles and are never delayed.

use http::StatusCode;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};
use tepui_service::{
    http::api_error::ApiError,
    security::access::{AccountingKey, ClientIdentity},
};

/// Number of roles per framework that are exempt from the rate limit.
const FREE_ROLES: usize = 128;
/// Delay for each role beyond [`FREE_ROLES`]: 2,000 roles per second.
const DELAY_PER_ROLE: Duration = Duration::from_micros(500);
/// Requests that would wait longer are rejected, because clients retry after about 15 s without a
/// response.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Tracks when each account or address may next submit a framework with very many roles.
#[derive(Debug, Default)]
pub(crate) struct RoleRateLimiter {
    next_admission: Mutex<HashMap<AccountingKey, Instant>>,
}

impl RoleRateLimiter {
    /// Waits until the client may store a framework with `roles` roles. Callers express the size of
    /// a large framework record as an equivalent number of roles.
    ///
    /// # Errors
    /// 503 if the wait would exceed [`MAX_DELAY`] because of earlier requests from the same source.
    pub(crate) async fn acquire(
        &self,
        client: &ClientIdentity,
        roles: usize,
    ) -> Result<(), ApiError> {
        let excess_roles = roles.saturating_sub(FREE_ROLES);
        if excess_roles == 0 {
            return Ok(());
        }
        let source = client.accounting_key();
        let admit_at = self.reserve(source.clone(), excess_roles, Instant::now());
        let admit_at = admit_at.ok_or_else(|| {
            let reason = format!(
                "rate limit exceeded: this account or address changes frameworks with more than \
                 {FREE_ROLES} roles or 64 KB too quickly (limit: 2000 roles or 1 MB per second); \
                 retry later"
            );
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)
        })?;
        let mut reservation = RoleReservation {
            limiter: self,
            source,
            excess_roles,
            is_admitted: false,
        };
        tokio::time::sleep_until(admit_at.into()).await;
        reservation.is_admitted = true;
        Ok(())
    }

    /// Reserves an admission time for a request. Returns `None` if it is more than [`MAX_DELAY`]
    /// away.
    fn reserve(&self, source: AccountingKey, excess_roles: usize, now: Instant) -> Option<Instant> {
        let mut by_source = self.next_admission.lock();
        by_source.retain(|_, next| *next > now);
        let next = by_source.entry(source).or_insert(now);
        let admit_at = *next;
        if admit_at > now + MAX_DELAY {
            return None;
        }
        *next += delay_for(excess_roles);
        Some(admit_at)
    }

    /// Refunds the reservation of a canceled request, so that later requests are admitted sooner.
    fn refund(&self, source: &AccountingKey, excess_roles: usize) {
        let mut by_source = self.next_admission.lock();
        if let Some(next) = by_source.get_mut(source) {
            *next = next.checked_sub(delay_for(excess_roles)).unwrap_or(*next);
        }
    }
}

fn delay_for(excess_roles: usize) -> Duration {
    DELAY_PER_ROLE * u32::try_from(excess_roles).unwrap_or(u32::MAX)
}

/// The reservation of a waiting request. It is refunded if the request is dropped before admission.
struct RoleReservation<'a> {
    limiter: &'a RoleRateLimiter,
    source: AccountingKey,
    excess_roles: usize,
    is_admitted: bool,
}

impl Drop for RoleReservation<'_> {
    fn drop(&mut self) {
        if !self.is_admitted {
            self.limiter.refund(&self.source, self.excess_roles);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source_key(address: &str) -> AccountingKey {
        let address = address.parse().expect("valid socket address");
        ClientIdentity {
            principal: None,
            address: Some(address),
        }
        .accounting_key()
    }

    #[test]
    fn first_request_is_immediate_and_later_ones_from_the_same_source_wait() {
        let limiter = RoleRateLimiter::default();
        let now = Instant::now();
        let seconds = |it: u64| Some(now + Duration::from_secs(it));
        assert_eq!(
            limiter.reserve(source_key("192.0.2.1:1"), 2000, now),
            seconds(0)
        );
        assert_eq!(
            limiter.reserve(source_key("192.0.2.1:2"), 2000, now),
            seconds(1)
        );
        assert_eq!(
            limiter.reserve(source_key("192.0.2.2:1"), 2000, now),
            seconds(0)
        );
        let later = now + Duration::from_secs(9);
        assert_eq!(
            limiter.reserve(source_key("192.0.2.1:3"), 2000, later),
            seconds(9)
        );
    }

    #[test]
    fn requests_beyond_the_maximum_delay_are_rejected() {
        let limiter = RoleRateLimiter::default();
        let now = Instant::now();
        let admitted = (0..100).filter(|_| {
            limiter
                .reserve(source_key("192.0.2.1:1"), 2000, now)
                .is_some()
        });
        assert_eq!(admitted.count(), 11);
        // A canceled request frees capacity for the next one.
        limiter.refund(&source_key("192.0.2.1:1"), 2000);
        assert!(
            limiter
                .reserve(source_key("192.0.2.1:1"), 2000, now)
                .is_some()
        );
    }
}
