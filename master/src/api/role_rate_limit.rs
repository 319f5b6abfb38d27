//! How often somebody may bring frameworks of very many roles.
//!
//! A role that comes or goes costs the leader some microseconds. It takes them in slices, but who brings thousands
//! again and again would leave others what remains of a processor. So one such framework comes at once, and the next
//! one from there when its predecessor's roles are paid for. Nearly all frameworks have a handful, and never wait.

use http::StatusCode;
use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};
use tepui_server::{
    access::{Client, Origin},
    api_error::Failure,
};

/// Roles of a framework that cost nothing here.
const FREE: usize = 128;
/// For each further one: 2,000 take a second.
const EACH: Duration = Duration::from_micros(500);
/// Nobody waits longer: clients try again after some 15 s without an answer.
const LONGEST: Duration = Duration::from_secs(10);

/// When somebody may come again with very many roles.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    next: Mutex<HashMap<Origin, Instant>>,
}

impl Turns {
    /// Waits until a client may have a framework written down that has so many roles, or is as long as if it had.
    ///
    /// # Errors
    /// 503: too many others from there wait.
    pub(crate) async fn wait(&self, client: &Client, roles: usize) -> Result<(), Failure> {
        let many = roles.saturating_sub(FREE);
        if many == 0 {
            return Ok(());
        }
        let origin = client.origin();
        let turn = self.turn(origin.clone(), many, Instant::now());
        let turn = turn.ok_or_else(|| {
            let reason = format!(
                "frameworks of more than {FREE} roles, or 64 KB, change too quickly from this account or address: \
                 2000 roles a second are taken, or 1 MB"
            );
            Failure::new(StatusCode::SERVICE_UNAVAILABLE, reason)
        })?;
        let mut place = Place {
            turns: self,
            origin,
            many,
            came: false,
        };
        tokio::time::sleep_until(turn.into()).await;
        place.came = true;
        Ok(())
    }

    /// When it may go on; nothing when that is too far away.
    fn turn(&self, origin: Origin, many: usize, now: Instant) -> Option<Instant> {
        let mut all = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, next| *next > now);
        let next = all.entry(origin).or_insert(now);
        let turn = *next;
        if turn > now + LONGEST {
            return None;
        }
        *next += cost(many);
        Some(turn)
    }

    /// Who waited has gone, and others come earlier.
    fn give_back(&self, origin: &Origin, many: usize) {
        let mut all = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(next) = all.get_mut(origin) {
            *next = next.checked_sub(cost(many)).unwrap_or(*next);
        }
    }
}

fn cost(many: usize) -> Duration {
    EACH * u32::try_from(many).unwrap_or(u32::MAX)
}

/// Of one who waits.
struct Place<'a> {
    turns: &'a Turns,
    origin: Origin,
    many: usize,
    came: bool,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if !self.came {
            self.turns.give_back(&self.origin, self.many);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str) -> Origin {
        let address = address.parse().expect("an address");
        Client {
            principal: None,
            address: Some(address),
        }
        .origin()
    }

    #[test]
    fn the_first_comes_at_once_and_others_wait_for_their_like() {
        let turns = Turns::default();
        let now = Instant::now();
        let seconds = |it: u64| Some(now + Duration::from_secs(it));
        assert_eq!(turns.turn(from("192.0.2.1:1"), 2000, now), seconds(0));
        assert_eq!(turns.turn(from("192.0.2.1:2"), 2000, now), seconds(1));
        assert_eq!(turns.turn(from("192.0.2.2:1"), 2000, now), seconds(0));
        let later = now + Duration::from_secs(9);
        assert_eq!(turns.turn(from("192.0.2.1:3"), 2000, later), seconds(9));
    }

    #[test]
    fn nobody_waits_for_ever() {
        let turns = Turns::default();
        let now = Instant::now();
        let waits = (0..100).filter(|_| turns.turn(from("192.0.2.1:1"), 2000, now).is_some());
        assert_eq!(waits.count(), 11);
        // Those that go leave their place to others.
        turns.give_back(&from("192.0.2.1:1"), 2000);
        assert!(turns.turn(from("192.0.2.1:1"), 2000, now).is_some());
    }
}
