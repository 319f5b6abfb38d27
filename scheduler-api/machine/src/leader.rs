//! Leader discovery: chooses the master to try next.
//!
//! A follower redirects to the leader or, if asked to wait, responds as soon as a leader is
//! elected. After a leader fails, one request to any other master is therefore enough, and clients
//! do not poll.

use crate::error::{Error, Result};
use std::time::Duration;

#[doc(hidden)]
pub use crate::deprecated::in_leader::*;

/// How long a master is asked to wait for a leader before it reports that there is none. It is
/// longer than an election, but short enough to move on from a partitioned master.
pub const LEADER_WAIT: Duration = Duration::from_secs(2);

/// The masters known to a client, and the one to try now.
#[derive(Debug)]
pub struct MasterSelector {
    /// The masters that the client was configured with.
    configured: Vec<String>,
    /// The configured masters plus those that the leader reported.
    known: Vec<String>,
    position: usize,
    /// The presumed leader. It is tried first, once.
    leader_hint: Option<String>,
    /// The address of the last master tried, if it failed or was unreachable.
    dead_leader: Option<String>,
}

fn parse_address(master: &str) -> Result<String> {
    let address = master.strip_prefix("http://").unwrap_or(master);
    let valid = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if valid {
        Ok(address.to_owned())
    } else {
        Err(Error::InvalidMaster(master.to_owned()))
    }
}

impl MasterSelector {
    /// Creates a selector. The list must be non-empty, and every entry must be `host:port`.
    pub fn new(masters: &[String]) -> Result<Self> {
        if masters.is_empty() {
            return Err(Error::InvalidMaster(String::new()));
        }
        let configured: Vec<String> = masters
            .iter()
            .map(|it| parse_address(it))
            .collect::<Result<_>>()?;
        Ok(Self {
            known: configured.clone(),
            configured,
            position: 0,
            leader_hint: None,
            dead_leader: None,
        })
    }

    /// Returns the master to try now.
    pub fn current(&self) -> &str {
        self.leader_hint
            .as_deref()
            .unwrap_or(&self.known[self.position % self.known.len()])
    }

    /// Returns the failed leader that other masters should not redirect to.
    pub fn dead_leader(&self) -> Option<&str> {
        self.dead_leader
            .as_deref()
            .filter(|it| *it != self.current())
    }

    /// Updates the known masters from the leader's list, and records the current master as the
    /// leader.
    pub fn update_masters(&mut self, masters: &[String]) {
        let current = self.current().to_owned();
        self.known.clone_from(&self.configured);
        for master in masters.iter().filter_map(|it| parse_address(it).ok()) {
            if !self.known.contains(&master) {
                self.known.push(master);
            }
        }
        self.position = self.known.iter().position(|it| *it == current).unwrap_or(0);
        self.leader_hint = Some(current);
        self.dead_leader = None;
    }

    /// Follows a redirect to `leader`. Returns false if that is the current master or the current
    /// master was itself the presumed leader, so that two masters that redirect to each other cause
    /// no busy loop.
    pub fn follow_redirect(&mut self, leader: &str) -> bool {
        if self.leader_hint.is_some() || self.current() == leader {
            return false;
        }
        self.leader_hint = Some(leader.to_owned());
        true
    }

    /// Moves on to the next master. `is_dead` means that the current one failed or was unreachable.
    pub fn advance(&mut self, is_dead: bool) {
        // Reported for one attempt only: the master may come back before another one is elected.
        self.dead_leader = is_dead.then(|| self.current().to_owned());
        let tried = self.leader_hint.take();
        let at_position = &self.known[self.position % self.known.len()];
        if tried.is_none_or(|tried| tried == *at_position) {
            self.position = (self.position + 1) % self.known.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selector(list: &[&str]) -> Result<MasterSelector> {
        MasterSelector::new(&list.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn rejects_invalid_addresses() {
        for invalid in [
            &[][..],
            &["host"],
            &["host:"],
            &[":5050"],
            &["h:1", "h:70000"],
        ] {
            assert!(selector(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn rotates_masters_and_follows_one_redirect() {
        let mut masters = selector(&["a:1", "http://b:2"]).unwrap();
        assert_eq!(masters.current(), "a:1");
        assert!(masters.follow_redirect("c:3"));
        assert_eq!(masters.current(), "c:3");
        assert!(
            !masters.follow_redirect("a:1"),
            "only one redirect is followed"
        );
        masters.advance(false);
        assert_eq!(masters.current(), "a:1");
        masters.advance(false);
        assert_eq!(masters.current(), "b:2");
        masters.advance(false);
        assert_eq!(masters.current(), "a:1");
    }

    #[test]
    fn dead_leader_is_reported_to_the_next_master() {
        let mut masters = selector(&["a:1"]).unwrap();
        masters.update_masters(&["b:2".into(), "a:1".into(), "nonsense".into()]);
        assert_eq!((masters.current(), masters.dead_leader()), ("a:1", None));
        masters.advance(true);
        assert_eq!(
            (masters.current(), masters.dead_leader()),
            ("b:2", Some("a:1"))
        );
        masters.advance(false);
        // The failed leader may have come back.
        assert_eq!((masters.current(), masters.dead_leader()), ("a:1", None));
        masters.advance(false);
        assert!(masters.follow_redirect("a:1"));
        masters.update_masters(&["a:1".into(), "b:2".into()]);
        assert_eq!((masters.current(), masters.dead_leader()), ("a:1", None));
        masters.advance(true);
        assert_eq!(masters.current(), "b:2");
    }
}
