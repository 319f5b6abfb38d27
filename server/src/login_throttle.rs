//! Wrong passwords, and who has to wait after too many of them.
//!
//! They are counted by account and by the network they came from: who guesses at an account from one place
//! keeps nobody out of it who comes from elsewhere. The same one again is no guess, so programs that still
//! have an old password keep out nobody at all. While somebody has to wait no password is looked at, since
//! the answer to a right one would tell. Cookies and certificates are no passwords, and are not concerned.

use crate::{access::network, respond};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::SocketAddr,
    sync::{Mutex, PoisonError},
    time::Instant,
};
use tepui_auth::pair;

/// Wrong ones that cost nothing.
const FREE: f64 = 20.0;
/// So many are forgotten in a second, and may be tried in it once the free ones are used up.
const FORGOTTEN: f64 = 1.0;
/// Of so many different ones it is known that they were tried before.
const KNOWN: usize = 4;
/// Accounts and places that are remembered, of some 70 bytes each.
const REMEMBERED: usize = 20_000;
/// UNAUTHENTICATED, as gRPC has it.
const UNAUTHENTICATED: &[u8] = b"16";

/// A password that was sent, as hashes: what strangers send is of any length.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Guess {
    /// Account and network.
    whose: u64,
    secret: u64,
}

/// Wrong passwords of a port's clients.
#[derive(Debug, Default)]
pub(crate) struct Guesses {
    hasher: RandomState,
    wrong: Mutex<HashMap<u64, Wrong>>,
}

#[derive(Debug, Clone, Copy)]
struct Wrong {
    count: f64,
    at: Instant,
    /// The newest different ones.
    secrets: [u64; KNOWN],
}

impl Wrong {
    /// How many count still.
    fn now(&self, now: Instant) -> f64 {
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        (self.count - passed * FORGOTTEN).max(0.0)
    }
}

impl Guesses {
    /// The password that a request brings, if it does.
    pub(crate) fn of(&self, peer: SocketAddr, headers: &HeaderMap) -> Option<Guess> {
        let header = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (principal, secret) = pair(Some(header)).ok()?;
        Some(Guess {
            whose: self.hasher.hash_one((network(peer.ip()), principal)),
            secret: self.hasher.hash_one(secret),
        })
    }

    /// 429 for who has to wait.
    pub(crate) fn refusal(&self, guess: Guess, now: Instant) -> Option<Response> {
        let wrong = self.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        wrong.get(&guess.whose).filter(|it| it.now(now) >= FREE)?;
        let reason = "too many wrong passwords for this account came from your address: \
                      one a second is looked at\n";
        let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, reason);
        let second = HeaderValue::from_static("1");
        response.headers_mut().insert(header::RETRY_AFTER, second);
        Some(response)
    }

    /// Counts it, if the answer says that it was wrong.
    pub(crate) fn learn(&self, guess: Guess, answer: &Response, now: Instant) {
        let grpc = answer.headers().get("grpc-status");
        let is_wrong = answer.status() == StatusCode::UNAUTHORIZED
            || grpc.is_some_and(|it| it.as_bytes() == UNAUTHENTICATED);
        if is_wrong {
            self.count(guess, now);
        }
    }

    /// Counts a wrong one, whatever the answer says: some answer everybody, and name whom they know.
    pub(crate) fn count(&self, guess: Guess, now: Instant) {
        let mut wrong = self.wrong.lock().unwrap_or_else(PoisonError::into_inner);
        if wrong.len() >= REMEMBERED && !wrong.contains_key(&guess.whose) {
            // Those with a single one are no guessers, or bring very many names to be forgotten.
            wrong.retain(|_, it| it.now(now) > 1.0);
            if wrong.len() >= REMEMBERED {
                wrong.clear();
            }
        }
        let known = wrong.entry(guess.whose).or_insert(Wrong {
            count: 0.0,
            at: now,
            secrets: [guess.secret.wrapping_add(1); KNOWN],
        });
        if !known.secrets.contains(&guess.secret) {
            known.secrets.rotate_right(1);
            known.secrets[0] = guess.secret;
            known.count = known.now(now) + 1.0;
            known.at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine as _, prelude::BASE64_STANDARD};
    use std::time::Duration;

    const HERE: &str = "[2001:db8::1]:1";

    struct Port {
        guesses: Guesses,
        start: Instant,
    }

    impl Port {
        fn new() -> Port {
            Port {
                guesses: Guesses::default(),
                start: Instant::now(),
            }
        }

        /// The answer's status after so many seconds; `right` is every account's password.
        fn ask(&self, address: &str, account: &str, secret: &str, seconds: f64) -> u16 {
            let mut headers = HeaderMap::new();
            let pair = BASE64_STANDARD.encode(format!("{account}:{secret}"));
            let header = format!("Basic {pair}").try_into().unwrap();
            headers.insert(header::AUTHORIZATION, header);
            let now = self.start + Duration::from_secs_f64(seconds);
            let guess = self.guesses.of(address.parse().unwrap(), &headers).unwrap();
            if let Some(refusal) = self.guesses.refusal(guess, now) {
                return refusal.status().as_u16();
            }
            let status = match secret == "right" {
                true => StatusCode::OK,
                false => StatusCode::UNAUTHORIZED,
            };
            self.guesses.learn(guess, &respond::empty(status), now);
            status.as_u16()
        }
    }

    #[test]
    fn who_guesses_waits_and_keeps_nobody_else_out() {
        let port = Port::new();
        for number in 0..20 {
            assert_eq!(port.ask(HERE, "ops", &number.to_string(), 0.0), 401);
        }
        // Whatever is tried next, and whatever address of his own he comes from.
        assert_eq!(port.ask(HERE, "ops", "right", 0.0), 429);
        assert_eq!(port.ask("[2001:db8::2]:1", "ops", "right", 0.0), 429);
        assert_eq!(port.ask(HERE, "web", "right", 0.0), 200);
        for elsewhere in ["[2001:db8:1::1]:1", "10.0.0.1:1"] {
            assert_eq!(port.ask(elsewhere, "ops", "right", 0.0), 200);
        }
        // One a second.
        assert_eq!(port.ask(HERE, "ops", "a", 0.5), 401);
        assert_eq!(port.ask(HERE, "ops", "b", 0.6), 429);
        assert_eq!(port.ask(HERE, "ops", "right", 9.0), 200);
    }

    #[test]
    fn an_old_password_is_no_guess() {
        let port = Port::new();
        for number in 0..100 {
            let old = ["old", "older"][number % 2];
            assert_eq!(port.ask(HERE, "agents", old, 0.0), 401);
        }
        assert_eq!(port.ask(HERE, "agents", "right", 0.0), 200);
    }

    #[test]
    fn what_is_remembered_has_a_bound() {
        let port = Port::new();
        let refused = respond::empty(StatusCode::UNAUTHORIZED);
        let learn = |whose, secret| {
            let guess = Guess { whose, secret };
            port.guesses.learn(guess, &refused, port.start);
        };
        (0..5).for_each(|secret| learn(0, secret));
        (1..=REMEMBERED as u64).for_each(|whose| learn(whose, 0));
        let wrong = port.guesses.wrong.lock().unwrap();
        assert!(wrong.len() < REMEMBERED);
        assert!(wrong.contains_key(&0));
    }
}
