//! Checks that a lease-based election has at most one leader at a time.

use crate::clock::MILLI;
use std::collections::BTreeMap;

/// Checks mutual exclusion and fencing tokens of elected clients.
#[derive(Debug)]
pub struct LeaseElectionChecker {
    // The time until which each client believes that it is the leader.
    leads_until: BTreeMap<usize, u64>,
    highest_token: u64,
    // Maximum drift of the service's clocks in nanoseconds per second, and their total forward
    // jump.
    drift: u64,
    max_clock_jump: u64,
}

impl LeaseElectionChecker {
    /// Creates a checker for clocks that drift by up to `drift` nanoseconds per second and jump by
    /// up to `max_clock_jump` in total.
    pub fn new(drift: u64, max_clock_jump: u64) -> LeaseElectionChecker {
        LeaseElectionChecker {
            leads_until: BTreeMap::new(),
            highest_token: 0,
            drift,
            max_clock_jump,
        }
    }

    /// Checks a client that has acquired or renewed leadership.
    ///
    /// # Errors
    /// Another client is still the leader, or an earlier leader had a higher token.
    pub fn check_leader(
        &mut self,
        now: u64,
        client: usize,
        token: u64,
        until: u64,
    ) -> Result<(), String> {
        // Leases last at most ten seconds.
        let clock_error = self.max_clock_jump + 10 * self.drift;
        if until > now + clock_error {
            let mut others = self.leads_until.iter().filter(|it| *it.0 != client);
            if let Some((other, expires_at)) = others.find(|it| *it.1 > now + clock_error) {
                let remaining_ms = (expires_at - now) / MILLI;
                return Err(format!(
                    "state client {client} is leader while state client {other} is leader for \
                     another {remaining_ms} ms"
                ));
            }
            if token < self.highest_token {
                let newest = self.highest_token;
                return Err(format!(
                    "state client {client} is leader with token {token}, but an earlier leader \
                     had {newest}"
                ));
            }
            self.highest_token = token;
        }
        self.leads_until.insert(client, until);
        Ok(())
    }

    /// Records that a client resigned.
    pub fn on_resigned(&mut self, client: usize) {
        self.leads_until.remove(&client);
    }
}
