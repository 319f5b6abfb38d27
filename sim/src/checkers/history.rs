//! Checks that all masters share one committed history: the same entries in the same order, the
//! same state after each entry, and one leader per term.

use std::collections::BTreeMap;

/// The decision (term and sequence number) and hashes of an applied entry.
#[derive(Clone, Copy, Debug, PartialEq)]
struct AppliedEntry {
    decision: (u64, u64),
    data_hash: u64,
    state_hash: u64,
}

/// Compares the entries that the masters apply.
#[derive(Debug, Default)]
pub struct HistoryChecker {
    entries: BTreeMap<u64, AppliedEntry>,
    // The log index of each decision, keyed by term and sequence number.
    index_by_decision: BTreeMap<(u64, u64), u64>,
    // The last entry that each master has applied since it started.
    last_applied: BTreeMap<usize, u64>,
    leaders: BTreeMap<u64, (usize, u64)>,
    // The state hash that the leader had after each decision.
    expected_state_hashes: BTreeMap<(u64, u64), u64>,
    // When the first entry of each term was applied on any master.
    term_started_at: BTreeMap<u64, u64>,
}

impl HistoryChecker {
    /// Notes that a master starts from records that are current up to the entry `applied`.
    pub fn on_master_started(&mut self, master: usize, applied: u64) {
        self.last_applied.insert(master, applied);
    }

    /// Forgets a master whose disk was lost.
    pub fn forget_master(&mut self, master: usize) {
        self.last_applied.remove(&master);
    }

    /// Checks that no other master was elected in the same term.
    pub fn check_elected(&mut self, now: u64, master: usize, term: u64) -> Result<(), String> {
        match self.leaders.insert(term, (master, now)) {
            Some((other, _)) if other != master => Err(format!(
                "masters {other} and {master} were both elected in term {term}"
            )),
            _ => Ok(()),
        }
    }

    /// Records the leader's state hash right after a decision.
    pub fn expect_state_hash(&mut self, decision: (u64, u64), state_hash: u64) {
        self.expected_state_hashes.insert(decision, state_hash);
    }

    /// Checks an entry that a master applied against the leader and the other masters.
    pub fn check_applied(
        &mut self,
        master: usize,
        index: u64,
        decision: (u64, u64),
        data_hash: u64,
        state_hash: u64,
    ) -> Result<(), String> {
        let last = self.last_applied.insert(master, index).unwrap_or(0);
        if index <= last {
            return Err(format!(
                "master {master} applied entry {index} after entry {last}"
            ));
        }
        // Only Raft-internal entries may lie in between; any other was skipped.
        if let Some((missed, _)) = self.entries.range(last + 1..index).next() {
            return Err(format!(
                "master {master} applied entry {index} but skipped entry {missed}"
            ));
        }
        if let Some(expected) = self.expected_state_hashes.get(&decision)
            && *expected != state_hash
        {
            return Err(format!(
                "state of master {master} after entry {index} differs from the leader's"
            ));
        }
        let entry = AppliedEntry {
            decision,
            data_hash,
            state_hash,
        };
        if let Some(other) = self.index_by_decision.insert(decision, index)
            && other != index
        {
            return Err(format!(
                "decision {decision:?} was committed twice, as entries {other} and {index}"
            ));
        }
        match self.entries.get(&index) {
            None => {
                self.entries.insert(index, entry);
                Ok(())
            }
            Some(before) if before.data_hash != data_hash || before.decision != decision => {
                Err(format!(
                    "master {master} applied decision {decision:?} as entry {index}, but other \
                 masters applied {:?}",
                    before.decision
                ))
            }
            Some(before) if before.state_hash != state_hash => Err(format!(
                "state of master {master} after entry {index} differs from that of other masters"
            )),
            Some(_) => Ok(()),
        }
    }

    /// Returns whether any master has applied the entry.
    pub fn is_applied(&self, index: u64) -> bool {
        self.entries.contains_key(&index)
    }

    /// Records when the first entry of a term was applied.
    pub fn on_term_started(&mut self, now: u64, term: u64) {
        self.term_started_at.entry(term).or_insert(now);
    }

    /// Returns the latest term that had an entry applied before the time `before`.
    pub fn latest_term_before(&self, before: u64) -> u64 {
        let newest = self
            .term_started_at
            .iter()
            .rev()
            .find(|(_, at)| **at < before);
        newest.map_or(0, |(term, _)| *term)
    }

    /// Returns the number of applied entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether no entry has been applied.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of terms that had a leader.
    pub fn term_count(&self) -> usize {
        self.leaders.len()
    }
}
