//! Committed state is one history on all masters: the same entries in the same order, the same
//! state after each, one leader a term.

use std::collections::BTreeMap;

/// What is known of one entry.
#[derive(Clone, Copy, Debug, PartialEq)]
struct AppliedEntry {
    decision: (u64, u64),
    data_hash: u64,
    state_hash: u64,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct HistoryChecker {
    entries: BTreeMap<u64, AppliedEntry>,
    // Which entry a term's decision became.
    index_by_decision: BTreeMap<(u64, u64), u64>,
    // The last entry that each master applied in this life.
    last_applied: BTreeMap<usize, u64>,
    leaders: BTreeMap<u64, (usize, u64)>,
    // Hash that a leader expects before the entry after its decision.
    expected_state_hashes: BTreeMap<(u64, u64), u64>,
    // First applied anywhere, by term: since when the term counts.
    term_started_at: BTreeMap<u64, u64>,
}

impl HistoryChecker {
    /// A master starts from rows as of an entry.
    pub fn on_master_started(&mut self, master: usize, applied: u64) {
        self.last_applied.insert(master, applied);
    }

    /// A master's disk is gone.
    pub fn forget_master(&mut self, master: usize) {
        self.last_applied.remove(&master);
    }

    /// A master was elected.
    pub fn check_elected(&mut self, now: u64, master: usize, term: u64) -> Result<(), String> {
        match self.leaders.insert(term, (master, now)) {
            Some((other, _)) if other != master => Err(format!(
                "masters {other} and {master} were both elected in term {term}"
            )),
            _ => Ok(()),
        }
    }

    /// A leader says what the state is right after its decision.
    pub fn expect_state_hash(&mut self, decision: (u64, u64), state_hash: u64) {
        self.expected_state_hashes.insert(decision, state_hash);
    }

    /// A master applied an entry.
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
        // Between the two lie entries of consensus alone, or it has skipped one.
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

    /// The place of a decision in the log, once anybody has applied it.
    pub fn index_of(&self, decision: (u64, u64)) -> Option<u64> {
        self.index_by_decision.get(&decision).copied()
    }

    /// Whether this entry was applied before, by anybody.
    pub fn is_applied(&self, index: u64) -> bool {
        self.entries.contains_key(&index)
    }

    /// A term's first entry was applied.
    pub fn on_term_started(&mut self, now: u64, term: u64) {
        self.term_started_at.entry(term).or_insert(now);
    }

    /// The newest term of which something was applied before this time.
    pub fn latest_term_before(&self, before: u64) -> u64 {
        let newest = self
            .term_started_at
            .iter()
            .rev()
            .find(|(_, at)| **at < before);
        newest.map_or(0, |(term, _)| *term)
    }

    /// Entries applied so far.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether nothing was applied yet.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Terms that had a leader.
    pub fn term_count(&self) -> usize {
        self.leaders.len()
    }
}
