//! Outbox invariants: a master sends a message only after the decisions it depends on are durable
//! on a quorum; sends no response that depends on the absence of state once a later term has begun;
//! and keeps messages to one destination in order.

use super::{durability::DurabilityChecker, history::HistoryChecker};
use std::collections::{BTreeMap, VecDeque};
use tepui_master_machine::output::{Destination, OutboxMessage, SendCondition};

#[derive(Debug)]
struct PendingMessage {
    sequence: u64,
    condition: SendCondition,
    queued_at: u64,
    // Comparing debug output would be exact but slow; the kind is enough to detect reordering.
    kind: std::mem::Discriminant<tepui_master_machine::output::MessageBody>,
}

#[derive(Debug)]
struct TermQueues {
    term: u64,
    pending: BTreeMap<Destination, VecDeque<PendingMessage>>,
}

/// Checks the send conditions and the order of outgoing messages.
#[derive(Debug, Default)]
pub struct OutboxChecker {
    terms: BTreeMap<usize, TermQueues>,
}

impl OutboxChecker {
    /// Records that a master's leader term started.
    pub fn on_term_started(&mut self, _now: u64, master: usize, term: u64) {
        let pending = BTreeMap::new();
        self.terms.insert(master, TermQueues { term, pending });
    }

    /// Records that a master's leader term ended.
    pub fn on_term_ended(&mut self, master: usize) {
        self.terms.remove(&master);
    }

    /// Records the messages of one batch of steps. Its operations, if any, are decision `sequence`
    /// of `term`.
    pub fn on_messages_queued(
        &mut self,
        now: u64,
        master: usize,
        term: u64,
        sequence: u64,
        messages: &[OutboxMessage],
    ) {
        let Some(queues) = self.terms.get_mut(&master).filter(|it| it.term == term) else {
            return;
        };
        for outgoing in messages {
            let queue = queues.pending.entry(outgoing.to).or_default();
            queue.push_back(PendingMessage {
                sequence,
                condition: outgoing.condition,
                queued_at: now,
                kind: std::mem::discriminant(&outgoing.message),
            });
        }
    }

    /// Checks a message that a master sends.
    pub fn check_sent(
        &mut self,
        now: u64,
        master: usize,
        outgoing: &OutboxMessage,
        durability: &DurabilityChecker,
        history: &HistoryChecker,
    ) -> Result<(), String> {
        let Some(queues) = self.terms.get_mut(&master) else {
            return Err(format!(
                "master {master} sent a message but is not the leader: {outgoing:?}"
            ));
        };
        if outgoing.condition == SendCondition::Immediate {
            return match outgoing.to {
                Destination::Reply(_) => Ok(()),
                _ => Err(format!(
                    "only replies may be sent immediately: {outgoing:?}"
                )),
            };
        }
        let queue = queues.pending.entry(outgoing.to).or_default();
        let Some(first) = queue.pop_front() else {
            return Err(format!("a message was sent but never queued: {outgoing:?}"));
        };
        let term = queues.term;
        if queue.is_empty() {
            queues.pending.remove(&outgoing.to);
        }
        let kind = std::mem::discriminant(&outgoing.message);
        if first.kind != kind || first.condition != outgoing.condition {
            return Err(format!(
                "a message to {:?} was sent out of order: {outgoing:?}",
                outgoing.to
            ));
        }
        if !durability.is_durable(term, first.sequence) {
            return Err(format!(
                "a message was sent before decision {} of term {term}, on which it depends, was \
                 durable on a quorum: {outgoing:?}",
                first.sequence
            ));
        }
        if first.condition == SendCondition::LeadershipConfirmed
            && history.latest_term_before(first.queued_at) > term
        {
            return Err(format!(
                "the leader of term {term} sent a response that requires confirmed leadership, \
                 but it was decided {} ns ago, after term {} had begun: {outgoing:?}",
                now - first.queued_at,
                history.latest_term_before(first.queued_at)
            ));
        }
        Ok(())
    }
}
