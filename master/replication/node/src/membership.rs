//! Membership of the Raft group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::NodeId;

/// The members of the Raft group. A change of several members passes through a joint configuration
/// (joint consensus).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMembership {
    /// Members that count toward the quorum.
    pub voters: BTreeSet<NodeId>,
    /// Members that replicate the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// In a joint configuration, the old voters, a majority of which must also agree.
    pub voters_outgoing: BTreeSet<NodeId>,
    /// In a joint configuration, the old voters that become learners afterwards.
    pub learners_next: BTreeSet<NodeId>,
    /// Whether the leader leaves the joint configuration automatically.
    pub auto_leave: bool,
    /// Opaque application data for each member, such as its addresses. It is supplied with the
    /// change that adds the member.
    pub metadata: BTreeMap<NodeId, Bytes>,
    /// The highest ID that any member has ever had. IDs are never reused, because a delayed message
    /// from a removed member could be attributed to its successor.
    pub max_assigned_id: NodeId,
}

impl RaftMembership {
    /// Creates a membership that has only voters, as used to bootstrap a cluster.
    pub fn from_voters(voters: impl IntoIterator<Item = NodeId>) -> RaftMembership {
        let voters: BTreeSet<NodeId> = voters.into_iter().collect();
        RaftMembership {
            max_assigned_id: voters.last().copied().unwrap_or_default(),
            voters,
            ..RaftMembership::default()
        }
    }

    /// Returns the IDs of all members in ascending order.
    pub fn ids(&self) -> BTreeSet<NodeId> {
        let mut ids = self.voters.clone();
        ids.extend(&self.learners);
        ids.extend(&self.voters_outgoing);
        ids.extend(&self.learners_next);
        ids
    }

    /// Returns whether `id` is a voter, in either half of a joint configuration.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.voters_outgoing.contains(&id)
    }

    /// Carries over the fields that raft-rs does not track from `previous`, adds `metadata`, and
    /// drops the metadata of removed members.
    pub(crate) fn inherit_metadata(
        &mut self,
        previous: &RaftMembership,
        metadata: BTreeMap<NodeId, Bytes>,
    ) {
        self.metadata = previous.metadata.clone();
        self.metadata.extend(metadata);
        let ids = self.ids();
        self.metadata.retain(|id, _| ids.contains(id));
        self.max_assigned_id = previous
            .max_assigned_id
            .max(ids.last().copied().unwrap_or_default());
    }

    /// Returns whether `id` is the only voter.
    pub fn is_sole_voter(&self, id: NodeId) -> bool {
        self.voters_outgoing.is_empty() && self.voters.len() == 1 && self.voters.contains(&id)
    }
}

/// One step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a voter, or promotes a learner.
    AddVoter(NodeId),
    /// Adds a learner, or demotes a voter.
    AddLearner(NodeId),
    /// Removes a voter or learner.
    Remove(NodeId),
}
