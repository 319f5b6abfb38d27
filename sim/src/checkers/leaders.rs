//! Of those who stand for election with a lease, one leads at a time.

use crate::clock::MILLI;
use std::collections::BTreeMap;

/// See the module's documentation.
#[derive(Debug)]
pub struct LeaseElectionChecker {
    // Until when each believes that it leads.
    leads_until: BTreeMap<usize, u64>,
    highest_token: u64,
    // Nanoseconds a second by which clocks of the service may be wrong, and how far they leap.
    drift: u64,
    max_clock_jump: u64,
}

impl LeaseElectionChecker {
    /// Clocks of the service run wrong by up to `drift` nanoseconds a second, and may leap by
    /// `leaps` in all.
    pub fn new(drift: u64, max_clock_jump: u64) -> LeaseElectionChecker {
        LeaseElectionChecker {
            leads_until: BTreeMap::new(),
            highest_token: 0,
            drift,
            max_clock_jump,
        }
    }

    /// Somebody is told that it leads, or goes on to.
    ///
    /// # Errors
    /// Another one leads, or led with a higher token.
    pub fn check_leader(
        &mut self,
        now: u64,
        client: usize,
        token: u64,
        until: u64,
    ) -> Result<(), String> {
        // No lease is longer than ten seconds.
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

    /// It makes way.
    pub fn on_resigned(&mut self, client: usize) {
        self.leads_until.remove(&client);
    }
}
