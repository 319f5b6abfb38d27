//! Rate limit on failed password logins.
//!
//! Failures are counted per account and source network, so a brute-force attack from one network
//! does not lock the account out elsewhere. Repeating the same wrong password counts once, so a
//! client with an outdated password locks nobody out. While a client is throttled its password is
//! not checked, because the response would reveal a correct guess. Cookies and client certificates
//! are not throttled.

use crate::{
    http::respond,
    security::{access::network_prefix, failed_logins::FailedLogins},
};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    time::Instant,
};
use tepui_auth::parse_basic_auth;

/// Number of failures allowed before throttling starts.
const BURST: f64 = 20.0;
/// Failures forgiven per second, which is also the rate of attempts allowed after the burst.
const DECAY_PER_SECOND: f64 = 1.0;
/// Number of distinct wrong passwords remembered, to detect repeats.
const RECENT_SECRETS: usize = 4;
/// Maximum number of tracked (account, network) pairs, about 70 bytes each.
const MAX_ENTRIES: usize = 20_000;
/// The gRPC status code UNAUTHENTICATED.
const GRPC_UNAUTHENTICATED: &[u8] = b"16";

/// A password login attempt, stored as hashes because client input can have any length.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoginAttempt {
    /// Hash of the account and source network.
    key: u64,
    secret: u64,
}

/// Tracks the failed logins of one listener.
#[derive(Debug, Default)]
pub(crate) struct LoginThrottle {
    hasher: RandomState,
    failures: Mutex<HashMap<u64, LoginFailures>>,
    /// Logs the failures, also those of bearer tokens, which are not throttled.
    pub(crate) log: FailedLogins,
}

#[derive(Debug, Clone, Copy)]
struct LoginFailures {
    count: f64,
    updated_at: Instant,
    /// Hashes of the most recent distinct wrong passwords.
    recent_secrets: [u64; RECENT_SECRETS],
}

impl LoginFailures {
    /// Returns the failure count after decay.
    fn decayed_count(&self, now: Instant) -> f64 {
        let elapsed = now.saturating_duration_since(self.updated_at).as_secs_f64();
        (self.count - elapsed * DECAY_PER_SECOND).max(0.0)
    }
}

/// Returns whether a response is 401 or gRPC UNAUTHENTICATED.
pub(crate) fn is_unauthenticated(response: &Response) -> bool {
    let grpc_status = response.headers().get("grpc-status");
    response.status() == StatusCode::UNAUTHORIZED
        || grpc_status.is_some_and(|status| status.as_bytes() == GRPC_UNAUTHENTICATED)
}

impl LoginThrottle {
    /// Returns the login attempt in a request's `Authorization` header, if any.
    pub(crate) fn attempt(&self, peer: SocketAddr, headers: &HeaderMap) -> Option<LoginAttempt> {
        let header = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (principal, secret) = parse_basic_auth(Some(header)).ok()?;
        // All people of single sign-on send the same name, and must not lock each other out.
        let account = super::sso::find_signed(&secret).unwrap_or(&principal);
        Some(self.attempt_with(peer, account, &secret))
    }

    /// Returns the login attempt for a password, wherever the request carries it.
    pub(crate) fn attempt_with(
        &self,
        peer: SocketAddr,
        principal: &str,
        secret: &str,
    ) -> LoginAttempt {
        LoginAttempt {
            key: self.hasher.hash_one((network_prefix(peer.ip()), principal)),
            secret: self.hasher.hash_one(secret),
        }
    }

    /// Returns a 429 response if the account is throttled for this network.
    pub(crate) fn reject_if_throttled(
        &self,
        attempt: LoginAttempt,
        now: Instant,
    ) -> Option<Response> {
        let failures = self.failures.lock();
        failures
            .get(&attempt.key)
            .filter(|it| it.decayed_count(now) >= BURST)?;
        let reason = "too many wrong passwords for this account from your address: limited to one attempt \
             per second\n";
        let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, reason);
        let retry_after = HeaderValue::from_static("1");
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, retry_after);
        Some(response)
    }

    /// Records a failure if the response is 401 or gRPC UNAUTHENTICATED.
    pub(crate) fn record_response(&self, attempt: LoginAttempt, response: &Response, now: Instant) {
        if is_unauthenticated(response) {
            self.record_failure(attempt, now);
        }
    }

    /// Records a failure regardless of the response. Some public endpoints always succeed, but
    /// reveal whether the password was correct.
    pub(crate) fn record_failure(&self, attempt: LoginAttempt, now: Instant) {
        let mut failures = self.failures.lock();
        if failures.len() >= MAX_ENTRIES && !failures.contains_key(&attempt.key) {
            // Evict the quarter with the fewest failures, so that a client cannot flush a throttled
            // entry by filling the table with made-up accounts.
            let counts = failures
                .iter()
                .map(|(key, it)| (it.decayed_count(now), *key));
            let mut counts: Vec<(f64, u64)> = counts.collect();
            counts.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
            for (_, key) in counts.into_iter().take(MAX_ENTRIES / 4) {
                failures.remove(&key);
            }
        }
        let entry = failures.entry(attempt.key).or_insert(LoginFailures {
            count: 0.0,
            updated_at: now,
            recent_secrets: [attempt.secret.wrapping_add(1); RECENT_SECRETS],
        });
        if !entry.recent_secrets.contains(&attempt.secret) {
            entry.recent_secrets.rotate_right(1);
            entry.recent_secrets[0] = attempt.secret;
            entry.count = entry.decayed_count(now) + 1.0;
            entry.updated_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine as _, prelude::BASE64_STANDARD};
    use std::time::Duration;

    const CLIENT_ADDRESS: &str = "[2001:db8::1]:1";

    struct Fixture {
        throttle: LoginThrottle,
        start: Instant,
    }

    impl Fixture {
        fn new() -> Fixture {
            Fixture {
                throttle: LoginThrottle::default(),
                start: Instant::now(),
            }
        }

        /// Attempts a login `seconds` after the start and returns the status. Every account's
        /// password is `right`.
        fn login(&self, address: &str, account: &str, secret: &str, seconds: f64) -> u16 {
            let mut headers = HeaderMap::new();
            let pair = BASE64_STANDARD.encode(format!("{account}:{secret}"));
            let header = format!("Basic {pair}").try_into().unwrap();
            headers.insert(header::AUTHORIZATION, header);
            let now = self.start + Duration::from_secs_f64(seconds);
            let attempt = self
                .throttle
                .attempt(address.parse().unwrap(), &headers)
                .unwrap();
            if let Some(rejection) = self.throttle.reject_if_throttled(attempt, now) {
                return rejection.status().as_u16();
            }
            let status = if secret == "right" {
                StatusCode::OK
            } else {
                StatusCode::UNAUTHORIZED
            };
            self.throttle
                .record_response(attempt, &respond::empty(status), now);
            status.as_u16()
        }
    }

    #[test]
    fn throttles_only_the_failing_account_and_network() {
        let fixture = Fixture::new();
        for number in 0..20 {
            assert_eq!(
                fixture.login(CLIENT_ADDRESS, "ops", &number.to_string(), 0.0),
                401
            );
        }
        // Even the correct password is throttled, from any address in the same /64.
        assert_eq!(fixture.login(CLIENT_ADDRESS, "ops", "right", 0.0), 429);
        assert_eq!(fixture.login("[2001:db8::2]:1", "ops", "right", 0.0), 429);
        assert_eq!(fixture.login(CLIENT_ADDRESS, "web", "right", 0.0), 200);
        for other_network in ["[2001:db8:1::1]:1", "10.0.0.1:1"] {
            assert_eq!(fixture.login(other_network, "ops", "right", 0.0), 200);
        }
        // One attempt per second is allowed.
        assert_eq!(fixture.login(CLIENT_ADDRESS, "ops", "a", 0.5), 401);
        assert_eq!(fixture.login(CLIENT_ADDRESS, "ops", "b", 0.6), 429);
        assert_eq!(fixture.login(CLIENT_ADDRESS, "ops", "right", 9.0), 200);
    }

    #[test]
    fn repeated_wrong_password_counts_once() {
        let fixture = Fixture::new();
        for number in 0..100 {
            let old = ["old", "older"][number % 2];
            assert_eq!(fixture.login(CLIENT_ADDRESS, "agents", old, 0.0), 401);
        }
        assert_eq!(fixture.login(CLIENT_ADDRESS, "agents", "right", 0.0), 200);
    }

    #[test]
    fn table_size_is_limited() {
        let fixture = Fixture::new();
        let unauthorized = respond::empty(StatusCode::UNAUTHORIZED);
        let record = |key, secret| {
            let attempt = LoginAttempt { key, secret };
            fixture
                .throttle
                .record_response(attempt, &unauthorized, fixture.start);
        };
        (0..5).for_each(|secret| record(0, secret));
        (1..=MAX_ENTRIES as u64).for_each(|key| record(key, 0));
        let failures = fixture.throttle.failures.lock();
        assert!(failures.len() < MAX_ENTRIES);
        assert!(failures.contains_key(&0));
    }

    #[test]
    fn full_table_keeps_throttled_entries() {
        let Fixture { throttle, start } = Fixture::new();
        let record = |key, secret| throttle.record_failure(LoginAttempt { key, secret }, start);
        (0..30).for_each(|secret| record(0, secret));
        for key in 1..=2 * MAX_ENTRIES as u64 {
            record(key, 10);
            record(key, 20);
        }
        let attempt = LoginAttempt { key: 0, secret: 0 };
        assert!(throttle.reject_if_throttled(attempt, start).is_some());
        assert!(throttle.failures.lock().len() <= MAX_ENTRIES);
    }
}
