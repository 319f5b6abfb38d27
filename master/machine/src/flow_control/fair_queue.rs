//! Fair queue of the state machine's inputs.
//!
//! Each connection has its own queue. The queues are served round robin with a quantum, so a busy
//! client delays only itself. Agents have priority, except that a fixed share of the turns goes to
//! clients.
//!
//! # Invariants
//! - The inputs of a connection are dequeued in arrival order.
//! - An input is dropped only if a later one in the same turn supersedes it, or if its connection
//!   is gone.
//! - No connection starves, whatever the others send.

use std::collections::{BTreeMap, VecDeque};

use tepui_protocol::link::agent_message::Kind as FromAgent;

use crate::{
    flow_control::accept_batches,
    input::{ConnectionId, MasterInput},
};

/// Maximum number of inputs dequeued from one connection per turn.
pub const QUANTUM: usize = 16;

/// Every n-th turn goes to a waiting client. After a failover all agents of a large cluster
/// re-register, and frameworks should not have to wait for the last of them.
const CLIENT_TURN_INTERVAL: u64 = 8;

/// The priority class of a connection, highest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConnectionClass {
    /// Agents, whose pongs and status updates keep the cluster alive.
    Agent,
    /// Schedulers and operators.
    Client,
}

/// The inputs dequeued from one connection in one turn.
#[derive(Debug)]
pub struct QueueTurn<R> {
    /// The connection that sent the inputs; it is held responsible if one of them causes a panic.
    pub source: ConnectionId,
    /// The inputs, in arrival order.
    pub inputs: Vec<MasterInput>,
    /// Number of slots freed in the connection's queue.
    pub freed_slots: usize,
    /// The value passed to [`FairQueue::connect`].
    pub permits: R,
}

#[derive(Debug)]
struct ConnectionQueue<R> {
    class: ConnectionClass,
    inputs: VecDeque<MasterInput>,
    permits: R,
    // The connection is in the round-robin ring of its class.
    is_in_ring: bool,
    // The sender is gone; the queue is removed once it is empty.
    closed: bool,
}

/// Per-connection input queues, served round robin; see the module documentation. `R` is data that
/// the I/O shell attaches to each queue, such as the permits that limit its length.
#[derive(Debug)]
pub struct FairQueue<R = ()> {
    // Maximum cost of one batch of a large ACCEPT.
    batch_budget: usize,
    queues: BTreeMap<ConnectionId, ConnectionQueue<R>>,
    rings: [VecDeque<ConnectionId>; 2],
    turns: u64,
}

impl<R> Default for FairQueue<R> {
    fn default() -> Self {
        FairQueue {
            batch_budget: accept_batches::BATCH_BUDGET,
            queues: BTreeMap::new(),
            rings: [VecDeque::new(), VecDeque::new()],
            turns: 0,
        }
    }
}

impl<R: Clone> FairQueue<R> {
    /// Sets the maximum cost of one ACCEPT batch; see [`accept_batches`].
    #[must_use]
    pub fn with_batch_budget(self, batch_budget: usize) -> FairQueue<R> {
        FairQueue {
            batch_budget,
            ..self
        }
    }

    /// Adds a queue for a new connection.
    pub fn connect(&mut self, source: ConnectionId, class: ConnectionClass, permits: R) {
        let queue = ConnectionQueue {
            class,
            inputs: VecDeque::new(),
            permits,
            is_in_ring: false,
            closed: false,
        };
        self.queues.insert(source, queue);
    }

    /// Enqueues an input. Drops it if the connection's queue has already been removed.
    pub fn push(&mut self, source: ConnectionId, input: MasterInput) {
        let Some(queue) = self.queues.get_mut(&source) else {
            return;
        };
        accept_batches::push(&mut queue.inputs, input, self.batch_budget);
        if !queue.is_in_ring {
            queue.is_in_ring = true;
            self.rings[queue.class as usize].push_back(source);
        }
    }

    /// Marks a connection as closed. Inputs that are already queued are still delivered.
    pub fn close(&mut self, source: ConnectionId) {
        if let Some(queue) = self.queues.get_mut(&source) {
            queue.closed = true;
            if queue.inputs.is_empty() {
                self.queues.remove(&source);
            }
        }
    }

    /// Removes and returns the queued inputs of a connection that caused a panic.
    pub fn discard(&mut self, source: ConnectionId) -> Option<QueueTurn<R>> {
        let queue = self.queues.get_mut(&source)?;
        let inputs: Vec<MasterInput> = queue.inputs.drain(..).collect();
        Some(QueueTurn {
            source,
            freed_slots: inputs.iter().filter(|it| !is_non_final_batch(it)).count(),
            inputs,
            permits: queue.permits.clone(),
        })
    }

    /// Returns the number of queued inputs.
    pub fn len(&self) -> usize {
        self.queues.values().map(|it| it.inputs.len()).sum()
    }

    /// Returns whether no connection is waiting for a turn.
    pub fn is_empty(&self) -> bool {
        self.rings.iter().all(VecDeque::is_empty)
    }

    /// Dequeues the inputs of the next connection, or returns `None` if all queues are empty.
    pub fn next_turn(&mut self) -> Option<QueueTurn<R>> {
        self.turns = self.turns.wrapping_add(1);
        let clients_first = self.turns.is_multiple_of(CLIENT_TURN_INTERVAL);
        let (ring, source) = loop {
            let [agents, clients] = &mut self.rings;
            let ring = match (agents.is_empty(), clients.is_empty()) {
                (false, true) => agents,
                (true, false) => clients,
                (false, false) if clients_first => clients,
                (false, false) => agents,
                (true, true) => return None,
            };
            let source = ring.pop_front()?;
            // Skip a connection whose inputs were discarded; it may also have been closed since.
            match self.queues.get_mut(&source) {
                Some(queue) if !queue.inputs.is_empty() => break (ring, source),
                Some(queue) => queue.is_in_ring = false,
                None => {}
            }
        };
        let queue = self.queues.get_mut(&source)?;
        // One ACCEPT batch uses up a whole turn.
        let batch_position = queue
            .inputs
            .iter()
            .take(QUANTUM)
            .position(is_non_final_batch);
        let length = batch_position
            .map_or(QUANTUM, |at| at + 1)
            .min(queue.inputs.len());
        let is_closed = queue.closed;
        // Release the buffer of an empty queue, because there is one queue per agent.
        let inputs = if length == queue.inputs.len() {
            std::mem::take(&mut queue.inputs)
        } else {
            queue.inputs.drain(..length).collect()
        };
        let freed_slots = inputs.iter().filter(|it| !is_non_final_batch(it)).count();
        let mut inputs = Vec::from(inputs);
        // Drop a SUBSCRIBE from a closed connection. The client may have resubscribed on another
        // connection, and this call would end that subscription.
        inputs.retain(|input| !(is_closed && matches!(input, MasterInput::Subscribe(_))));
        drop_superseded_confirmations(&mut inputs);
        let permits = queue.permits.clone();
        if queue.inputs.is_empty() {
            queue.is_in_ring = false;
            if queue.closed {
                self.queues.remove(&source);
            }
        } else {
            ring.push_back(source);
        }
        Some(QueueTurn {
            source,
            inputs,
            freed_slots,
            permits,
        })
    }
}

/// Returns whether the input is an ACCEPT batch other than the last. It occupies no queue slot: the
/// last batch accounts for the whole call.
fn is_non_final_batch(input: &MasterInput) -> bool {
    matches!(input, MasterInput::SchedulerCall(it) if it.batch.has_next)
}

/// Drops `CommandsDone` messages that are below the last one of the turn. Confirmations are
/// cumulative and a turn goes into a single log entry, so the last one is enough.
fn drop_superseded_confirmations(inputs: &mut Vec<MasterInput>) {
    let confirmed = |input: &MasterInput| match input {
        MasterInput::AgentMessage { message, .. } => match &message.kind {
            Some(FromAgent::CommandsDone(done)) => Some(done.up_to),
            _ => None,
        },
        _ => None,
    };
    if let Some(last) = inputs.iter().rev().find_map(confirmed) {
        inputs.retain(|it| confirmed(it).is_none_or(|up_to| up_to >= last));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::{SchedulerTransport, SubscribeInput};
    use tepui_model::{call::Call, wire};
    use tepui_protocol::link;

    fn queue_with(connections: &[(u64, ConnectionClass)]) -> FairQueue {
        let mut fair_queue = FairQueue::default();
        for (id, class) in connections {
            fair_queue.connect(ConnectionId(*id), *class, ());
        }
        fair_queue
    }

    /// Returns the connection ID and the number of inputs of the next turn.
    fn next_turn_summary(fair_queue: &mut FairQueue) -> Option<(u64, usize)> {
        fair_queue
            .next_turn()
            .map(|it| (it.source.0, it.inputs.len()))
    }

    #[test]
    fn busy_connection_does_not_starve_others() {
        let mut fair_queue = queue_with(&[
            (1, ConnectionClass::Client),
            (2, ConnectionClass::Client),
            (3, ConnectionClass::Agent),
        ]);
        for source in [vec![1; 40], vec![2, 3]].concat() {
            fair_queue.push(ConnectionId(source), MasterInput::Tick);
        }
        let turns: Vec<_> = std::iter::from_fn(|| next_turn_summary(&mut fair_queue)).collect();
        assert_eq!(turns, [(3, 1), (1, QUANTUM), (2, 1), (1, QUANTUM), (1, 8)]);
        assert!(fair_queue.is_empty());
    }

    #[test]
    fn client_is_served_before_all_agents_are() {
        let agents = (2..22).map(|id| (id, ConnectionClass::Agent));
        let all: Vec<_> = agents.chain([(1, ConnectionClass::Client)]).collect();
        let mut fair_queue = queue_with(&all);
        for (id, _) in &all {
            fair_queue.push(ConnectionId(*id), MasterInput::Tick);
        }
        let turns: Vec<u64> =
            std::iter::from_fn(|| Some(next_turn_summary(&mut fair_queue)?.0)).collect();
        assert_eq!(turns[6..10], [8, 1, 9, 10]);
        assert_eq!(turns.len(), 21);
    }

    #[test]
    fn superseded_confirmations_in_a_turn_are_dropped() {
        let agent_input = |kind| MasterInput::AgentMessage {
            connection: ConnectionId(1),
            principal: None,
            message: Box::new(link::AgentMessage { kind: Some(kind) }),
        };
        let done = |up_to| FromAgent::CommandsDone(link::CommandsDone { up_to });
        let pong = || FromAgent::Pong(link::Pong::default());
        let mut fair_queue = queue_with(&[(1, ConnectionClass::Agent)]);
        // An implausible confirmation is kept, for the state machine to detect.
        for kind in [done(1), pong(), done(900), done(2), done(3), pong()] {
            fair_queue.push(ConnectionId(1), agent_input(kind));
        }
        let turn = fair_queue.next_turn().expect("inputs are queued");
        assert_eq!(turn.freed_slots, 6);
        let kinds = turn.inputs.into_iter().filter_map(|it| match it {
            MasterInput::AgentMessage { message, .. } => message.kind,
            _ => None,
        });
        assert_eq!(
            kinds.collect::<Vec<_>>(),
            [pong(), done(900), done(3), pong()]
        );
    }

    fn subscribe(connection: u64) -> MasterInput {
        let call = wire::scheduler::Call {
            r#type: Some(wire::scheduler::call::Type::Subscribe as i32),
            subscribe: Some(wire::scheduler::call::Subscribe::default()),
            ..Default::default()
        };
        let Ok((_, Call::Subscribe(subscribe))) = Call::from_wire(call, None) else {
            panic!("expected a SUBSCRIBE call")
        };
        MasterInput::Subscribe(SubscribeInput {
            connection: ConnectionId(connection),
            stream_id: "stream".into(),
            transport: SchedulerTransport::Grpc,
            principal: None,
            subscribe,
        })
    }

    #[test]
    fn subscribe_from_closed_connection_is_dropped() {
        let mut fair_queue =
            queue_with(&[(1, ConnectionClass::Client), (2, ConnectionClass::Client)]);
        fair_queue.push(ConnectionId(1), subscribe(1));
        fair_queue.push(ConnectionId(1), MasterInput::Tick);
        fair_queue.push(ConnectionId(2), subscribe(2));
        fair_queue.close(ConnectionId(1));
        // The connection's other inputs are still delivered.
        let first = fair_queue.next_turn().expect("inputs are queued");
        assert!(matches!(first.inputs[..], [MasterInput::Tick]) && first.freed_slots == 2);
        assert_eq!(next_turn_summary(&mut fair_queue), Some((2, 1)));
    }

    #[test]
    fn discarded_inputs_get_no_turn() {
        let mut fair_queue = queue_with(&[(1, ConnectionClass::Client)]);
        fair_queue.push(ConnectionId(1), MasterInput::Tick);
        let discarded = fair_queue.discard(ConnectionId(1));
        assert_eq!(discarded.map(|it| it.freed_slots), Some(1));
        assert_eq!(next_turn_summary(&mut fair_queue), None);
        fair_queue.push(ConnectionId(1), MasterInput::Tick);
        fair_queue.close(ConnectionId(1));
        assert_eq!(next_turn_summary(&mut fair_queue), Some((1, 1)));
        fair_queue.push(ConnectionId(1), MasterInput::Tick);
        assert_eq!(next_turn_summary(&mut fair_queue), None);
    }
}
