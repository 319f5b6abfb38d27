//! Checks on the simulated disks that every applied entry is durable on a quorum.

use crate::disk::SharedLog;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use tepui_replication_node::{NodeId, RaftMembership};

/// Number of recent Raft configurations that are remembered.
const MAX_MEMBERSHIPS: usize = 4;

/// Checks that applied entries and granted votes are durable.
#[derive(Debug, Default)]
pub struct DurabilityChecker {
    logs: BTreeMap<NodeId, SharedLog>,
    // The log index up to which each node's records are durable.
    flushed_index: BTreeMap<NodeId, u64>,
    // The most recent configurations, since an entry may predate a change that is already known.
    memberships: Vec<RaftMembership>,
    // Per term, the sequence number of the latest decision that is durable on a quorum.
    durable: BTreeMap<u64, u64>,
}

impl DurabilityChecker {
    /// Registers a node's disk. A lost disk stays registered: its entries were durable when they
    /// were acknowledged, and losing one disk of a quorum loses no data.
    pub fn register_disk(&mut self, node: NodeId, log: &SharedLog, members: &RaftMembership) {
        self.logs.insert(node, log.clone());
        self.on_membership_changed(members);
    }

    /// Notes that a node's records are durable up to the entry `applied`.
    pub fn on_records_flushed(&mut self, node: NodeId, applied: u64) {
        self.flushed_index.insert(node, applied);
    }

    /// Records a Raft configuration that some node has seen.
    pub fn on_membership_changed(&mut self, members: &RaftMembership) {
        if !self.memberships.contains(members) {
            self.memberships.push(members.clone());
            if self.memberships.len() > MAX_MEMBERSHIPS {
                self.memberships.remove(0);
            }
        }
    }

    /// Checks that an entry is durable on a quorum when the first node applies it.
    pub fn check_committed(
        &mut self,
        node: NodeId,
        index: u64,
        decision: (u64, u64),
    ) -> Result<(), String> {
        if !self.memberships.iter().any(|it| self.has_quorum(it, index)) {
            return Err(format!(
                "node {node} applied entry {index}, which is not durable on a quorum of {:?}",
                self.memberships.last().map(|it| &it.voters)
            ));
        }
        let durable = self.durable.entry(decision.0).or_default();
        *durable = (*durable).max(decision.1);
        Ok(())
    }

    /// Returns whether all decisions of `term` up to `sequence` are durable.
    pub fn is_durable(&self, term: u64, sequence: u64) -> bool {
        sequence == 0 || self.durable.get(&term).is_some_and(|it| *it >= sequence)
    }

    /// Checks that a vote granted by an outgoing Raft message is on the node's disk.
    pub fn check_vote_persisted(&self, node: NodeId, message: &[u8]) -> Result<(), String> {
        /// `MsgRequestVoteResponse`.
        const VOTE_RESPONSE: u32 = 6;
        let Some(message) = RaftMessageHeader::decode(message)
            .ok()
            .filter(|it| it.kind == VOTE_RESPONSE)
        else {
            return Ok(());
        };
        let Some(log) = self.logs.get(&node).filter(|_| !message.reject) else {
            return Ok(());
        };
        let log = log.0.borrow();
        let state = log.durable_state().cloned().unwrap_or_default();
        let state = RaftHardState::decode(state).unwrap_or_default();
        if state.term > message.term || (state.term, state.vote) == (message.term, message.to) {
            Ok(())
        } else {
            Err(format!(
                "node {node} voted for node {} in term {}, but its durable state is {state:?}",
                message.to, message.term
            ))
        }
    }

    fn has_quorum(&self, members: &RaftMembership, index: u64) -> bool {
        let majority = |voters: &BTreeSet<NodeId>| {
            // A node that has flushed the entry to its records counts even without the log entry.
            let has_flushed = |it: &&NodeId| {
                self.flushed_index
                    .get(*it)
                    .is_some_and(|flushed| *flushed >= index)
            };
            let copies: Vec<_> = voters
                .iter()
                .filter(|it| !has_flushed(it))
                .filter_map(|it| self.logs.get(it))
                .map(|it| it.0.borrow())
                .collect();
            let flushed_count = voters.iter().filter(has_flushed).count();
            let max_copies = copies
                .iter()
                .filter_map(|it| it.durable_entry(index))
                .map(|entry| {
                    let same = |it: &&std::cell::Ref<'_, _>| has_durable_entry(it, index, entry);
                    copies.iter().filter(same).count()
                })
                .max()
                .unwrap_or(0);
            2 * (max_copies + flushed_count) > voters.len()
        };
        !members.voters.is_empty()
            && majority(&members.voters)
            && (members.voters_outgoing.is_empty() || majority(&members.voters_outgoing))
    }
}

/// The fields of a Raft message that the vote check needs.
#[derive(Clone, PartialEq, prost::Message)]
struct RaftMessageHeader {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(uint64, tag = "4")]
    term: u64,
    #[prost(bool, tag = "12")]
    reject: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RaftHardState {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    vote: u64,
}

fn has_durable_entry(log: &crate::disk::LogStore, index: u64, entry: &bytes::Bytes) -> bool {
    log.durable_entry(index) == Some(entry)
}
