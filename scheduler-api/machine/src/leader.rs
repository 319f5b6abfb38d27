//! Which master to try next.
//!
//! A master that does not lead names the one that does, or - asked to wait - answers as soon
//! as there is one. So after the end of a leader one question to one of the others is enough,
//! and nobody asks again and again.

use crate::error::{Error, Result};
use std::time::Duration;

/// How long a master is asked to wait for a leader before it says that it knows of none.
/// Longer than an election, short enough to leave a master that is cut off from the others.
pub const LEADER_WAIT: Duration = Duration::from_secs(2);

/// The masters known to a session and the one to try now.
#[derive(Debug)]
pub struct MasterSelector {
    /// Those that the framework was given.
    configured: Vec<String>,
    /// Those and what a leader named since.
    known: Vec<String>,
    position: usize,
    /// Named by another master as the leader; tried first, once.
    leader_hint: Option<String>,
    /// Where the last leader was that broke or could not be reached.
    dead_leader: Option<String>,
}

fn parse_address(master: &str) -> Result<String> {
    let address = master.strip_prefix("http://").unwrap_or(master);
    let valid = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    match valid {
        true => Ok(address.to_owned()),
        false => Err(Error::InvalidMaster(master.to_owned())),
    }
}

impl MasterSelector {
    /// Checks the list: at least one, each `host:port`.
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

    /// The master to try now.
    pub fn current(&self) -> &str {
        self.leader_hint
            .as_deref()
            .unwrap_or(&self.known[self.position % self.known.len()])
    }

    /// A leader that is none any more: not worth being sent to.
    pub fn dead_leader(&self) -> Option<&str> {
        self.dead_leader
            .as_deref()
            .filter(|it| *it != self.current())
    }

    /// A leader named every master.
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

    /// A master named `leader`. False when that is the one that was just tried, so that
    /// two masters that name each other do not make a busy loop.
    pub fn follow_redirect(&mut self, leader: &str) -> bool {
        if self.leader_hint.is_some() || self.current() == leader {
            return false;
        }
        self.leader_hint = Some(leader.to_owned());
        true
    }

    /// The current one did not work; `dead` when it could not be reached or broke.
    pub fn advance(&mut self, is_dead: bool) {
        // Once: it may be back before anybody else leads.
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
        // It may be back.
        assert_eq!((masters.current(), masters.dead_leader()), ("a:1", None));
        masters.advance(false);
        assert!(masters.follow_redirect("a:1"));
        masters.update_masters(&["a:1".into(), "b:2".into()]);
        assert_eq!((masters.current(), masters.dead_leader()), ("a:1", None));
        masters.advance(true);
        assert_eq!(masters.current(), "b:2");
    }
}
