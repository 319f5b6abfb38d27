//! Wrong passwords, and who has to wait after too many of them.
//!
//! They are counted by account and by the network they came from: who guesses at an account from one place
//! keeps nobody out of it who comes from elsewhere. The same one again is no guess, so programs that still
//! have an old password keep out nobody at all. While somebody has to wait no password is looked at, since
//! the answer to a right one would tell. Cookies and certificates are no passwords, and are not concerned.

use crate::{access::network_prefix, respond};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::{Mutex, PoisonError},
    time::Instant,
};
use tepui_auth::parse_basic_auth;

/// Wrong ones that cost nothing.
const BURST: f64 = 20.0;
/// So many are forgotten in a second, and may be tried in it once the free ones are used up.
const DECAY_PER_SECOND: f64 = 1.0;
/// Of so many different ones it is known that they were tried before.
const RECENT_SECRETS: usize = 4;
/// Accounts and places that are remembered, of some 70 bytes each.
const MAX_ENTRIES: usize = 20_000;
/// UNAUTHENTICATED, as gRPC has it.
const GRPC_UNAUTHENTICATED: &[u8] = b"16";

/// A password that was sent, as hashes: what strangers send is of any length.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoginAttempt {
    /// Account and network.
    key: u64,
    secret: u64,
}

/// Wrong passwords of a port's clients.
#[derive(Debug, Default)]
pub(crate) struct LoginThrottle {
    hasher: RandomState,
    failures: Mutex<HashMap<u64, LoginFailures>>,
}

#[derive(Debug, Clone, Copy)]
struct LoginFailures {
    count: f64,
    updated_at: Instant,
    /// The newest different ones.
    recent_secrets: [u64; RECENT_SECRETS],
}

impl LoginFailures {
    /// How many count still.
    fn decayed_count(&self, now: Instant) -> f64 {
        let elapsed = now.saturating_duration_since(self.updated_at).as_secs_f64();
        (self.count - elapsed * DECAY_PER_SECOND).max(0.0)
    }
}

impl LoginThrottle {
    /// The password that a request brings, if it does.
    pub(crate) fn attempt(&self, peer: SocketAddr, headers: &HeaderMap) -> Option<LoginAttempt> {
        let header = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (principal, secret) = parse_basic_auth(Some(header)).ok()?;
        Some(LoginAttempt {
            key: self.hasher.hash_one((network_prefix(peer.ip()), principal)),
            secret: self.hasher.hash_one(secret),
        })
    }

    /// 429 for who has to wait.
    pub(crate) fn reject_if_throttled(
        &self,
        attempt: LoginAttempt,
        now: Instant,
    ) -> Option<Response> {
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Counts it, if the answer says that it was wrong.
    pub(crate) fn record_response(&self, attempt: LoginAttempt, response: &Response, now: Instant) {
        let grpc_status = response.headers().get("grpc-status");
        let is_wrong = response.status() == StatusCode::UNAUTHORIZED
            || grpc_status.is_some_and(|it| it.as_bytes() == GRPC_UNAUTHENTICATED);
        if is_wrong {
            self.record_failure(attempt, now);
        }
    }

    /// Counts a wrong one, whatever the answer says: some answer everybody, and name whom they know.
    pub(crate) fn record_failure(&self, attempt: LoginAttempt, now: Instant) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        if failures.len() >= MAX_ENTRIES && !failures.contains_key(&attempt.key) {
            // Those with a single one are no guessers, or bring very many names to be forgotten.
            failures.retain(|_, it| it.decayed_count(now) > 1.0);
            if failures.len() >= MAX_ENTRIES {
                failures.clear();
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

        /// The answer's status after so many seconds; `right` is every account's password.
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
            let status = match secret == "right" {
                true => StatusCode::OK,
                false => StatusCode::UNAUTHORIZED,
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
        // Whatever is tried next, and whatever address of his own he comes from.
        assert_eq!(fixture.login(CLIENT_ADDRESS, "ops", "right", 0.0), 429);
        assert_eq!(fixture.login("[2001:db8::2]:1", "ops", "right", 0.0), 429);
        assert_eq!(fixture.login(CLIENT_ADDRESS, "web", "right", 0.0), 200);
        for other_network in ["[2001:db8:1::1]:1", "10.0.0.1:1"] {
            assert_eq!(fixture.login(other_network, "ops", "right", 0.0), 200);
        }
        // One a second.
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
        let failures = fixture.throttle.failures.lock().unwrap();
        assert!(failures.len() < MAX_ENTRIES);
        assert!(failures.contains_key(&0));
    }
}
