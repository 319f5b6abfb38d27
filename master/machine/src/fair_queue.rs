//! Whose inputs the machine takes next.
//!
//! One queue per connection, served round robin with a quantum, so that a busy client delays
//! itself. Agents come first, but for some turns.
//!
//! # Invariants
//! - Inputs of one connection are taken in the order in which they came.
//! - None is left out but those that a later one of the same turn makes pointless, and those of nobody.
//! - Who waits has a turn, whatever the others send.

use std::collections::{BTreeMap, VecDeque};

use tepui_model::link::agent_message::Kind as FromAgent;

use crate::{
    input::{ConnectionId, Input},
    accept_batches,
};

/// Inputs taken from one connection before the next one has its turn.
pub const QUANTUM: usize = 16;

/// Every so manieth turn is a client's, if one waits: after a failover all agents of a large
/// cluster come back, and frameworks need not wait for the last of them.
const CLIENTS_TURN: u64 = 8;

/// What a connection is, in order of precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Class {
    /// Agents: their pongs and updates keep the cluster alive.
    Agent,
    /// Schedulers and operators.
    Client,
}

/// Inputs taken out of one queue.
#[derive(Debug)]
pub struct Turn<R> {
    /// The connection that sent them, and is to blame for them.
    pub source: ConnectionId,
    /// In order.
    pub inputs: Vec<Input>,
    /// How many places are free again in its queue.
    pub taken: usize,
    /// As [`Rota::connect`] was given it.
    pub room: R,
}

#[derive(Debug)]
struct Queue<R> {
    class: Class,
    inputs: VecDeque<Input>,
    room: R,
    // It is in its class's ring.
    listed: bool,
    // Nobody is left who could send: it goes when it is empty.
    closed: bool,
}

/// The queues; see the module's documentation. `R` is what the shell keeps with each of them, such
/// as the room that is left in it.
#[derive(Debug)]
pub struct Rota<R = ()> {
    // What a slice of a long call costs.
    budget: usize,
    queues: BTreeMap<ConnectionId, Queue<R>>,
    rings: [VecDeque<ConnectionId>; 2],
    turns: u64,
}

impl<R> Default for Rota<R> {
    fn default() -> Self {
        Rota {
            budget: accept_batches::BUDGET,
            queues: BTreeMap::new(),
            rings: [VecDeque::new(), VecDeque::new()],
            turns: 0,
        }
    }
}

impl<R: Clone> Rota<R> {
    /// The same, with slices that cost so much, see [`slices`].
    #[must_use]
    pub fn slicing(self, budget: usize) -> Rota<R> {
        Rota { budget, ..self }
    }

    /// A connection is open.
    pub fn connect(&mut self, source: ConnectionId, class: Class, room: R) {
        let queue = Queue {
            class,
            inputs: VecDeque::new(),
            room,
            listed: false,
            closed: false,
        };
        self.queues.insert(source, queue);
    }

    /// Queues what a connection says; what is said of one that is forgotten comes too late.
    pub fn push(&mut self, source: ConnectionId, input: Input) {
        let Some(queue) = self.queues.get_mut(&source) else {
            return;
        };
        accept_batches::push(&mut queue.inputs, input, self.budget);
        if !queue.listed {
            queue.listed = true;
            self.rings[queue.class as usize].push_back(source);
        }
    }

    /// A connection has ended: what it said before still counts.
    pub fn close(&mut self, source: ConnectionId) {
        if let Some(queue) = self.queues.get_mut(&source) {
            queue.closed = true;
            if queue.inputs.is_empty() {
                self.queues.remove(&source);
            }
        }
    }

    /// Takes out what a connection still wanted: it is to blame for a panic.
    pub fn discard(&mut self, source: ConnectionId) -> Option<Turn<R>> {
        let queue = self.queues.get_mut(&source)?;
        let inputs: Vec<Input> = queue.inputs.drain(..).collect();
        Some(Turn {
            source,
            taken: inputs.iter().filter(|it| !goes_on(it)).count(),
            inputs,
            room: queue.room.clone(),
        })
    }

    /// Inputs that wait.
    pub fn len(&self) -> usize {
        self.queues.values().map(|it| it.inputs.len()).sum()
    }

    /// Nobody waits for a turn.
    pub fn is_empty(&self) -> bool {
        self.rings.iter().all(VecDeque::is_empty)
    }

    /// One connection's turn.
    pub fn turn(&mut self) -> Option<Turn<R>> {
        self.turns = self.turns.wrapping_add(1);
        let clients_first = self.turns.is_multiple_of(CLIENTS_TURN);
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
            // Discarded, and perhaps closed since: its turn is nobody's.
            match self.queues.get_mut(&source) {
                Some(queue) if !queue.inputs.is_empty() => break (ring, source),
                Some(queue) => queue.listed = false,
                None => {}
            }
        };
        let queue = self.queues.get_mut(&source)?;
        // A slice is as much as a turn may cost.
        let slice = queue.inputs.iter().take(QUANTUM).position(goes_on);
        let length = slice.map_or(QUANTUM, |at| at + 1).min(queue.inputs.len());
        let gone = queue.closed;
        // An empty queue keeps no room: there is one for every agent.
        let inputs = match length == queue.inputs.len() {
            true => std::mem::take(&mut queue.inputs),
            false => queue.inputs.drain(..length).collect(),
        };
        let taken = inputs.iter().filter(|it| !goes_on(it)).count();
        let mut inputs = Vec::from(inputs);
        // Whoever asked has gone meanwhile, perhaps to another connection, whose subscription
        // this one would end.
        inputs.retain(|input| !(gone && matches!(input, Input::Subscribe(_))));
        drop_overtaken_confirmations(&mut inputs);
        let room = queue.room.clone();
        if queue.inputs.is_empty() {
            queue.listed = false;
            if queue.closed {
                self.queues.remove(&source);
            }
        } else {
            ring.push_back(source);
        }
        Some(Turn {
            source,
            inputs,
            taken,
            room,
        })
    }
}

/// It took no place in the queue of its own: the last slice stands for all.
fn goes_on(input: &Input) -> bool {
    matches!(input, Input::SchedulerCall(it) if it.slice.goes_on)
}

/// An agent confirms each command, and with it all before. A turn is in one entry of the log, for which its last
/// confirmation is enough.
fn drop_overtaken_confirmations(inputs: &mut Vec<Input>) {
    let confirmed = |input: &Input| match input {
        Input::AgentMessage { message, .. } => match &message.kind {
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
    use crate::input::{SubscribeInput, Transport};
    use tepui_model::{call::Call, link, wire};

    fn rota(connections: &[(u64, Class)]) -> Rota {
        let mut rota = Rota::default();
        for (id, class) in connections {
            rota.connect(ConnectionId(*id), *class, ());
        }
        rota
    }

    /// Connection and number of inputs of the next turn.
    fn turn(rota: &mut Rota) -> Option<(u64, usize)> {
        rota.turn().map(|it| (it.source.0, it.inputs.len()))
    }

    #[test]
    fn a_busy_connection_does_not_hold_up_the_others() {
        let mut rota = rota(&[(1, Class::Client), (2, Class::Client), (3, Class::Agent)]);
        for source in [vec![1; 40], vec![2, 3]].concat() {
            rota.push(ConnectionId(source), Input::Tick);
        }
        let turns: Vec<_> = std::iter::from_fn(|| turn(&mut rota)).collect();
        assert_eq!(turns, [(3, 1), (1, QUANTUM), (2, 1), (1, QUANTUM), (1, 8)]);
        assert!(rota.is_empty());
    }

    #[test]
    fn a_client_need_not_wait_for_the_last_of_many_agents() {
        let agents = (2..22).map(|id| (id, Class::Agent));
        let all: Vec<_> = agents.chain([(1, Class::Client)]).collect();
        let mut rota = rota(&all);
        for (id, _) in &all {
            rota.push(ConnectionId(*id), Input::Tick);
        }
        let turns: Vec<u64> = std::iter::from_fn(|| Some(turn(&mut rota)?.0)).collect();
        assert_eq!(turns[6..10], [8, 1, 9, 10]);
        assert_eq!(turns.len(), 21);
    }

    #[test]
    fn the_last_confirmation_of_a_turn_is_enough() {
        let says = |kind| Input::AgentMessage {
            connection: ConnectionId(1),
            principal: None,
            message: Box::new(link::AgentMessage { kind: Some(kind) }),
        };
        let done = |up_to| FromAgent::CommandsDone(link::CommandsDone { up_to });
        let pong = || FromAgent::Pong(link::Pong::default());
        let mut rota = rota(&[(1, Class::Agent)]);
        // What cannot be true is for the machine to find.
        for kind in [done(1), pong(), done(900), done(2), done(3), pong()] {
            rota.push(ConnectionId(1), says(kind));
        }
        let turn = rota.turn().expect("a turn");
        assert_eq!(turn.taken, 6);
        let kinds = turn.inputs.into_iter().filter_map(|it| match it {
            Input::AgentMessage { message, .. } => message.kind,
            _ => None,
        });
        assert_eq!(
            kinds.collect::<Vec<_>>(),
            [pong(), done(900), done(3), pong()]
        );
    }

    fn subscribe(connection: u64) -> Input {
        let call = wire::scheduler::Call {
            r#type: Some(wire::scheduler::call::Type::Subscribe as i32),
            subscribe: Some(wire::scheduler::call::Subscribe::default()),
            ..Default::default()
        };
        let Ok((_, Call::Subscribe(subscribe))) = Call::from_wire(call, None) else {
            panic!("it is a SUBSCRIBE")
        };
        Input::Subscribe(SubscribeInput {
            connection: ConnectionId(connection),
            stream_id: "stream".into(),
            transport: Transport::Grpc,
            principal: None,
            subscribe,
        })
    }

    #[test]
    fn who_has_gone_does_not_subscribe() {
        let mut rota = rota(&[(1, Class::Client), (2, Class::Client)]);
        rota.push(ConnectionId(1), subscribe(1));
        rota.push(ConnectionId(1), Input::Tick);
        rota.push(ConnectionId(2), subscribe(2));
        rota.close(ConnectionId(1));
        // What else it has sent counts.
        let first = rota.turn().expect("a turn");
        assert!(matches!(first.inputs[..], [Input::Tick]) && first.taken == 2);
        assert_eq!(turn(&mut rota), Some((2, 1)));
    }

    #[test]
    fn what_is_discarded_has_no_turn() {
        let mut rota = rota(&[(1, Class::Client)]);
        rota.push(ConnectionId(1), Input::Tick);
        let discarded = rota.discard(ConnectionId(1));
        assert_eq!(discarded.map(|it| it.taken), Some(1));
        assert_eq!(turn(&mut rota), None);
        rota.push(ConnectionId(1), Input::Tick);
        rota.close(ConnectionId(1));
        assert_eq!(turn(&mut rota), Some((1, 1)));
        rota.push(ConnectionId(1), Input::Tick);
        assert_eq!(turn(&mut rota), None);
    }
}
