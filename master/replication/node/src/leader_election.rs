//! Leader election tracking: records why an election started or a leadership ended, for the I/O
//! shell to log.
//!
//! raft-rs implements the voting, with pre-vote. An election is triggered by the timeout in
//! [`crate::RaftNode::tick`], by [`crate::RaftNode::start_leader_election`], by
//! [`crate::RaftNode::on_peer_disconnected`] or by [`crate::RaftNode::transfer_leadership`].

use raft::{Raft, StateRole, Storage};

/// The cause of a leader election, as seen by this node. See [`crate::Ready::election_cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderElectionCause {
    /// This node has seen no leader since it started.
    Startup,
    /// No message arrived from the leader within the election timeout.
    ElectionTimeout,
    /// The inbound connection from the leader was closed.
    LeaderDisconnected,
    /// The leader is transferring leadership, to this node or another.
    LeadershipTransfer,
    /// This node was the leader and had no quorum for [`crate::NodeConfig::quorum_timeout_ticks`].
    QuorumLost,
    /// This node was the leader and was asked to step down.
    SteppedDown,
    /// This node was the leader, and the others elected a new one.
    Replaced,
}

impl LeaderElectionCause {
    /// All causes, in declaration order.
    pub const ALL: [LeaderElectionCause; 7] = [
        LeaderElectionCause::Startup,
        LeaderElectionCause::ElectionTimeout,
        LeaderElectionCause::LeaderDisconnected,
        LeaderElectionCause::LeadershipTransfer,
        LeaderElectionCause::QuorumLost,
        LeaderElectionCause::SteppedDown,
        LeaderElectionCause::Replaced,
    ];

    /// Returns the label used in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            LeaderElectionCause::Startup => "start",
            LeaderElectionCause::ElectionTimeout => "silence",
            LeaderElectionCause::LeaderDisconnected => "link_lost",
            LeaderElectionCause::LeadershipTransfer => "handed_over",
            LeaderElectionCause::QuorumLost => "no_majority",
            LeaderElectionCause::SteppedDown => "given_up",
            LeaderElectionCause::Replaced => "replaced",
        }
    }
}

/// Watches the raft-rs role and reports one cause per leaderless period, however many election
/// rounds it takes.
#[derive(Debug)]
pub(crate) struct LeaderElectionTracker {
    role: StateRole,
    // Whether no cause has been reported since startup or since a leader was last known.
    is_armed: bool,
    had_leader: bool,
    // The cause to report if an election starts.
    expected_cause: Option<LeaderElectionCause>,
    is_transferring: bool,
    pending_cause: Option<LeaderElectionCause>,
}

impl LeaderElectionTracker {
    pub(crate) fn new() -> LeaderElectionTracker {
        LeaderElectionTracker {
            role: StateRole::Follower,
            is_armed: true,
            had_leader: false,
            expected_cause: None,
            is_transferring: false,
            pending_cause: None,
        }
    }

    /// Sets the cause to report if an election starts or the leadership ends before the next leader
    /// is known.
    pub(crate) fn expect_cause(&mut self, cause: LeaderElectionCause) {
        self.expected_cause = Some(cause);
    }

    /// Checks for a role change. Call it after every operation that may cause one.
    pub(crate) fn observe<S: Storage>(&mut self, raft: &Raft<S>) {
        let previous_role = std::mem::replace(&mut self.role, raft.state);
        let lost_leadership = previous_role == StateRole::Leader && self.role != StateRole::Leader;
        let started_election =
            previous_role == StateRole::Follower && self.role != StateRole::Follower;
        if self.is_armed && (lost_leadership || started_election) {
            let default_cause = match (lost_leadership, self.had_leader) {
                (true, _) if self.is_transferring => LeaderElectionCause::LeadershipTransfer,
                (true, _) => LeaderElectionCause::Replaced,
                (false, true) => LeaderElectionCause::ElectionTimeout,
                (false, false) => LeaderElectionCause::Startup,
            };
            self.pending_cause = Some(self.expected_cause.take().unwrap_or(default_cause));
            self.is_armed = false;
        }
        self.is_transferring = raft.lead_transferee.is_some();
        // A node that has just lost leadership may already know its successor.
        if raft.leader_id != 0 {
            self.had_leader = true;
            self.is_armed = true;
            if !lost_leadership {
                self.expected_cause = None;
            }
        }
    }

    pub(crate) fn has_pending_cause(&self) -> bool {
        self.pending_cause.is_some()
    }

    pub(crate) fn take_pending_cause(&mut self) -> Option<LeaderElectionCause> {
        self.pending_cause.take()
    }
}
