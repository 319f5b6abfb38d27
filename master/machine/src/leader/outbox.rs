//! The outbox: holds messages until the state that they depend on is durable (output commit).
//!
//! It is pure, and the same in production and in simulation. The caller pushes each step's messages
//! with the index of the log entry that will hold the step's operations or, if the step logged
//! nothing, of the last entry that holds an earlier step's. Messages are released when the Raft
//! node reports a commit or a completed read index.
//!
//! # Invariants
//! - No message is released before its index is committed. A message that needs leadership also
//!   waits for a read index started after it was pushed.
//! - Messages to one destination are released in push order, whatever their conditions: a blocked
//!   message blocks those behind it.

use std::collections::{BTreeMap, VecDeque};

use crate::output::{Destination, OutboxMessage, SendCondition};

/// Numbers a Raft read index round, in which the other masters confirm that this one is the leader.
/// A round covers every message with the same or a lower number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ReadIndexRound(pub u64);

#[derive(Debug)]
struct QueuedMessage {
    index: u64,
    // `None` if the message waits only for the commit.
    round: Option<ReadIndexRound>,
    outgoing: OutboxMessage,
}

/// Messages waiting to be sent; see the module documentation.
#[derive(Debug, Default)]
pub struct Outbox {
    // In push order; indexes never decrease.
    awaiting_commit: VecDeque<QueuedMessage>,
    // Committed messages. The first one for each destination waits for its read index round.
    awaiting_read_index: BTreeMap<Destination, VecDeque<QueuedMessage>>,
    commit_index: u64,
    confirmed_round: ReadIndexRound,
    // The most recently started round.
    requested_round: ReadIndexRound,
    // The highest round assigned to a message.
    highest_round: ReadIndexRound,
    last_index: u64,
}

impl Outbox {
    /// Creates an empty outbox for a new term. Entries up to `committed` count as durable.
    pub fn new(commit_index: u64) -> Outbox {
        Outbox {
            commit_index,
            last_index: commit_index,
            ..Outbox::default()
        }
    }

    /// Queues the messages of one step and returns those that can be sent immediately. `index` is
    /// the entry that makes the step durable. An index below the previous one is raised to it,
    /// because a step depends on all earlier steps.
    pub fn push(&mut self, index: u64, messages: Vec<OutboxMessage>) -> Vec<OutboxMessage> {
        self.last_index = self.last_index.max(index);
        for outgoing in messages {
            let round = match outgoing.condition {
                // Not expected here: `LeaderTerm` sends such responses without the outbox.
                SendCondition::Immediate => None,
                SendCondition::Committed => None,
                // A round that was already requested may have started before this step, so use the
                // next one.
                SendCondition::LeadershipConfirmed => {
                    self.highest_round = ReadIndexRound(self.requested_round.0 + 1);
                    Some(self.highest_round)
                }
            };
            self.awaiting_commit.push_back(QueuedMessage {
                index: self.last_index,
                round,
                outgoing,
            });
        }
        self.release_committed()
    }

    /// Records that all entries up to `index` are committed, and returns the messages that this
    /// releases.
    pub fn on_committed(&mut self, index: u64) -> Vec<OutboxMessage> {
        self.commit_index = self.commit_index.max(index);
        self.release_committed()
    }

    /// Returns the read index round to start now, if messages wait for one that has not been
    /// requested, and marks it as started.
    pub fn start_read_index(&mut self) -> Option<ReadIndexRound> {
        if self.highest_round <= self.requested_round {
            return None;
        }
        self.requested_round = self.highest_round;
        Some(self.requested_round)
    }

    /// Records that a round from [`start_read_index`](Outbox::start_read_index) completed, and
    /// returns the messages that this releases. A round that was never started counts as the last
    /// started one.
    pub fn on_read_index(&mut self, round: ReadIndexRound) -> Vec<OutboxMessage> {
        self.confirmed_round = self.confirmed_round.max(round.min(self.requested_round));
        let mut released = Vec::new();
        let confirmed = self.confirmed_round;
        self.awaiting_read_index.retain(|_, queue| {
            while queue
                .front()
                .is_some_and(|first| first.round.is_none_or(|round| round <= confirmed))
            {
                released.extend(queue.pop_front().map(|first| first.outgoing));
            }
            !queue.is_empty()
        });
        released
    }

    /// Returns the number of queued messages, for backpressure and metrics.
    pub fn len(&self) -> usize {
        self.awaiting_commit.len()
            + self
                .awaiting_read_index
                .values()
                .map(VecDeque::len)
                .sum::<usize>()
    }

    /// Returns whether no message is queued.
    pub fn is_empty(&self) -> bool {
        self.awaiting_commit.is_empty() && self.awaiting_read_index.is_empty()
    }

    fn release_committed(&mut self) -> Vec<OutboxMessage> {
        let mut released = Vec::new();
        while self
            .awaiting_commit
            .front()
            .is_some_and(|first| first.index <= self.commit_index)
        {
            let Some(first) = self.awaiting_commit.pop_front() else {
                break;
            };
            let to = first.outgoing.to;
            let needs_read_index = first
                .round
                .is_some_and(|round| round > self.confirmed_round);
            match self.awaiting_read_index.get_mut(&to) {
                Some(queue) => queue.push_back(first),
                None if needs_read_index => {
                    self.awaiting_read_index.insert(to, VecDeque::from([first]));
                }
                None => released.push(first.outgoing),
            }
        }
        released
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{ConnectionId, MessageBody, RequestId, ResponseStatus};

    fn message(to: Destination, condition: SendCondition, body: &str) -> OutboxMessage {
        OutboxMessage {
            to,
            condition,
            message: MessageBody::Response {
                status: ResponseStatus::Ok,
                message: body.to_owned(),
            },
        }
    }

    fn bodies(sent: Vec<OutboxMessage>) -> Vec<String> {
        sent.into_iter()
            .map(|outgoing| match outgoing.message {
                MessageBody::Response { message, .. } => message,
                other => format!("{other:?}"),
            })
            .collect()
    }

    const A: Destination = Destination::Scheduler(ConnectionId(1));
    const B: Destination = Destination::Reply(RequestId(1));

    #[test]
    fn messages_wait_for_their_commit() {
        let mut outbox = Outbox::new(4);
        assert!(
            outbox
                .push(5, vec![message(A, SendCondition::Committed, "one")])
                .is_empty()
        );
        assert!(
            outbox
                .push(6, vec![message(B, SendCondition::Committed, "two")])
                .is_empty()
        );
        assert!(outbox.on_committed(4).is_empty());
        assert_eq!(bodies(outbox.on_committed(5)), ["one"]);
        assert_eq!(bodies(outbox.on_committed(9)), ["two"]);
        assert!(outbox.is_empty());
    }

    #[test]
    fn step_without_operations_waits_for_earlier_steps() {
        let mut outbox = Outbox::new(0);
        assert!(outbox.push(7, vec![]).is_empty());
        // The caller passes the last index that it knows; a stale one has no effect.
        assert!(
            outbox
                .push(3, vec![message(A, SendCondition::Committed, "late")])
                .is_empty()
        );
        assert!(outbox.on_committed(6).is_empty());
        assert_eq!(bodies(outbox.on_committed(7)), ["late"]);
    }

    #[test]
    fn message_for_committed_index_is_released_immediately() {
        let mut outbox = Outbox::new(3);
        assert_eq!(
            bodies(outbox.push(3, vec![message(A, SendCondition::Committed, "now")])),
            ["now"]
        );
    }

    #[test]
    fn pending_read_index_blocks_only_its_destination() {
        let mut outbox = Outbox::new(3);
        let sent = outbox.push(
            3,
            vec![
                message(A, SendCondition::LeadershipConfirmed, "read"),
                message(A, SendCondition::Committed, "behind"),
                message(B, SendCondition::Committed, "other"),
            ],
        );
        assert_eq!(bodies(sent), ["other"]);
        assert_eq!(outbox.len(), 2);
        let round = outbox
            .start_read_index()
            .expect("a message needs a read index");
        assert_eq!(outbox.start_read_index(), None);
        assert_eq!(bodies(outbox.on_read_index(round)), ["read", "behind"]);
        assert!(outbox.is_empty());
    }

    #[test]
    fn earlier_read_index_does_not_release_later_messages() {
        let mut outbox = Outbox::new(3);
        assert!(
            outbox
                .push(
                    3,
                    vec![message(A, SendCondition::LeadershipConfirmed, "first")]
                )
                .is_empty()
        );
        let earlier = outbox
            .start_read_index()
            .expect("a message needs a read index");
        assert!(
            outbox
                .push(
                    3,
                    vec![message(B, SendCondition::LeadershipConfirmed, "second")]
                )
                .is_empty()
        );
        assert_eq!(bodies(outbox.on_read_index(earlier)), ["first"]);
        let later = outbox
            .start_read_index()
            .expect("the second message needs a read index");
        assert_eq!(bodies(outbox.on_read_index(later)), ["second"]);
    }

    #[test]
    fn leadership_condition_also_waits_for_commit() {
        let mut outbox = Outbox::new(3);
        assert!(
            outbox
                .push(
                    4,
                    vec![message(A, SendCondition::LeadershipConfirmed, "both")]
                )
                .is_empty()
        );
        let round = outbox
            .start_read_index()
            .expect("a message needs a read index");
        assert!(outbox.on_read_index(round).is_empty());
        assert_eq!(bodies(outbox.on_committed(4)), ["both"]);
    }
}
