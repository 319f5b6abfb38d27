//! What begins an election, or ends a leadership: noticed here, told by the owner.

use raft::{Raft, StateRole, Storage};

/// Why there is an election, as this node knows it; see [`crate::Ready::unrest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderElectionCause {
    /// Nobody has led since this node was started.
    Startup,
    /// The leader was not heard of for an election time-out.
    ElectionTimeout,
    /// The connection on which the leader sends broke.
    LeaderDisconnected,
    /// The leader hands over, to this node or to another.
    LeadershipTransfer,
    /// This node led, and heard of no majority for [`crate::Config::quorum_ticks`].
    QuorumLost,
    /// This node led, and its owner had it give up.
    SteppedDown,
    /// This node led, and the others have elected somebody else.
    Replaced,
}

impl LeaderElectionCause {
    /// All of them, in order.
    pub const ALL: [LeaderElectionCause; 7] = [
        LeaderElectionCause::Startup,
        LeaderElectionCause::ElectionTimeout,
        LeaderElectionCause::LeaderDisconnected,
        LeaderElectionCause::LeadershipTransfer,
        LeaderElectionCause::QuorumLost,
        LeaderElectionCause::SteppedDown,
        LeaderElectionCause::Replaced,
    ];

    /// Its name in metrics and logs.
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

/// Watches the role of consensus. Between two leaders there is one cause, however often somebody
/// asks for votes until the next one is found.
#[derive(Debug)]
pub(crate) struct LeaderElectionTracker {
    role: StateRole,
    // A leader was known, and no cause was told since.
    is_armed: bool,
    had_leader: bool,
    // What will have been the cause, should there be an election.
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

    /// If an election begins or a leadership ends before the next leader is known, this was it.
    pub(crate) fn expect_cause(&mut self, cause: LeaderElectionCause) {
        self.expected_cause = Some(cause);
    }

    /// After anything that may have changed the role.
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
        // Whoever has just lost its office may know its successor already.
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
