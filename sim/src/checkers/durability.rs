//! What any master applies is durable on a quorum: looked up on the disks themselves.

use crate::disk::SharedLog;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use tepui_replication_node::{NodeId, RaftMembership};

/// Changes of the members that are remembered.
const MAX_MEMBERSHIPS: usize = 4;

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct DurabilityChecker {
    logs: BTreeMap<NodeId, SharedLog>,
    // As of which entry each node's durable rows are.
    flushed_index: BTreeMap<NodeId, u64>,
    // Of the newest few changes: an entry may be older than a change that is known already.
    memberships: Vec<RaftMembership>,
    // Newest decision of each term that is durable on a quorum.
    durable: BTreeMap<u64, u64>,
}

impl DurabilityChecker {
    /// A node has this disk. That of a node whose disk is lost stays: an entry was durable there
    /// when it was acknowledged, and losing one disk of a quorum loses nothing.
    pub fn register_disk(&mut self, node: NodeId, log: &SharedLog, members: &RaftMembership) {
        self.logs.insert(node, log.clone());
        self.on_membership_changed(members);
    }

    /// A node's rows are durable as of an entry.
    pub fn on_records_flushed(&mut self, node: NodeId, applied: u64) {
        self.flushed_index.insert(node, applied);
    }

    /// The members changed, as some node sees it.
    pub fn on_membership_changed(&mut self, members: &RaftMembership) {
        if !self.memberships.contains(members) {
            self.memberships.push(members.clone());
            if self.memberships.len() > MAX_MEMBERSHIPS {
                self.memberships.remove(0);
            }
        }
    }

    /// A node applies an entry that nobody applied before.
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

    /// Whether everything that was decided up to this is durable.
    pub fn is_durable(&self, term: u64, sequence: u64) -> bool {
        sequence == 0 || self.durable.get(&term).is_some_and(|it| *it >= sequence)
    }

    /// A message leaves a node: a vote that it grants is on its disk.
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
        match state.term > message.term || (state.term, state.vote) == (message.term, message.to) {
            true => Ok(()),
            false => Err(format!(
                "node {node} voted for node {} in term {}, but its durable state is {state:?}",
                message.to, message.term
            )),
        }
    }

    fn has_quorum(&self, members: &RaftMembership, index: u64) -> bool {
        let majority = |voters: &BTreeSet<NodeId>| {
            // Who has rows of it needs no entry any more.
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

/// What matters here of a message between nodes, and of the record beside the log.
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
