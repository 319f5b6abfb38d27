//! This master's knowledge of the current leader, which followers pass on to clients, agents and
//! ZooKeeper.
//!
//! The replica and the peer links write to one [`LeadershipPublisher`]. All other components hold a
//! `watch::Receiver` of [`LeadershipStatus`].

use std::sync::Arc;
use tokio::sync::watch;

/// The current leader and members, as far as this master knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeadershipStatus {
    /// The highest Raft term seen.
    pub(crate) term: u64,
    /// Whether this master is the leader. Its state machine may not have been recovered yet.
    pub(crate) is_leader: bool,
    /// Client address of the leader (`host:port` of the API, 5050 by default), if known. Also set
    /// if this master is the leader.
    pub(crate) leader: Option<String>,
    /// Client addresses of all members, including this one, ordered by member ID.
    pub(crate) masters: Vec<String>,
}

impl LeadershipStatus {
    /// Returns the leader's address if the leader is another master.
    pub(crate) fn remote_leader(&self) -> Option<&str> {
        self.leader.as_deref().filter(|_| !self.is_leader)
    }
}

/// The sending half of the [`LeadershipStatus`] watch channel.
#[derive(Debug, Clone)]
pub(crate) struct LeadershipPublisher(Arc<watch::Sender<LeadershipStatus>>);

impl LeadershipPublisher {
    /// Creates a publisher with no known leader.
    pub(crate) fn new() -> LeadershipPublisher {
        LeadershipPublisher(Arc::new(watch::Sender::new(LeadershipStatus::default())))
    }

    /// Returns a receiver of status changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<LeadershipStatus> {
        self.0.subscribe()
    }

    /// Modifies the status, and notifies subscribers only if it changed.
    pub(crate) fn update(&self, change: impl FnOnce(&mut LeadershipStatus)) {
        self.0.send_if_modified(|current| {
            let before = current.clone();
            change(current);
            *current != before
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribers_are_notified_only_of_changes() {
        let publisher = LeadershipPublisher::new();
        let mut subscriber = publisher.subscribe();
        publisher.update(|it| it.term = 0);
        assert!(!subscriber.has_changed().unwrap());
        publisher.update(|it| it.is_leader = true);
        assert!(subscriber.has_changed().unwrap());
        assert!(subscriber.borrow_and_update().is_leader);
    }
}
