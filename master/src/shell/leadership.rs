//! Who leads, as this master knows it: what followers tell clients, agents and ZooKeeper.
//!
//! One [`Board`] is written by the replica and by the peers' links; everybody else holds a
//! `watch::Receiver` of [`Leadership`].

use std::sync::Arc;
use tokio::sync::watch;

/// Who leads, as this master knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LeadershipStatus {
    /// The newest Raft term seen.
    pub(crate) term: u64,
    /// This master leads (its machine may not be born yet).
    pub(crate) is_leader: bool,
    /// Client address (host:port of the 5050 port) of the leader, when known; also when `here`.
    pub(crate) leader: Option<String>,
    /// Client addresses of every member, this one included, in order of member id.
    pub(crate) masters: Vec<String>,
}

impl LeadershipStatus {
    /// The leader, when it is another master.
    pub(crate) fn remote_leader(&self) -> Option<&str> {
        self.leader.as_deref().filter(|_| !self.is_leader)
    }
}

/// Where it is written.
#[derive(Debug, Clone)]
pub(crate) struct LeadershipPublisher(Arc<watch::Sender<LeadershipStatus>>);

impl LeadershipPublisher {
    /// Nobody leads yet.
    pub(crate) fn new() -> LeadershipPublisher {
        LeadershipPublisher(Arc::new(watch::Sender::new(LeadershipStatus::default())))
    }

    /// For a reader.
    pub(crate) fn subscribe(&self) -> watch::Receiver<LeadershipStatus> {
        self.0.subscribe()
    }

    /// Changes it; readers wake only when something did change.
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
