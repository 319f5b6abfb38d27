//! Test harness around one state machine. It provides named connections, a manual clock and a
//! replica that applies the log, and checks all invariants after every step.

#![allow(dead_code)] // each test binary uses only some of the helpers

pub mod command;
pub mod room;
pub mod trace;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_master_machine::input::{ConnectionId, MasterInput, RequestId, SchedulerTransport};
use tepui_master_machine::leader::panic_recovery::{SchedulerSubscription, VolatileState};
use tepui_master_machine::output::{
    Destination, MasterOutput, MessageBody, OutboxMessage, ViewChange,
};
use tepui_master_machine::{Machine, MachineConfig};
use tepui_model::event::Event;
use tepui_model::id::{AgentId, OfferId};
use tepui_model::offer::Offer;
use tepui_model::time::{Instant, WallTime};
use tepui_protocol::{link, log};
use tepui_state::ClusterState;

pub struct MasterHarness {
    pub machine: Option<Machine>,
    /// A follower's state, changed only by logged operations.
    pub replica: ClusterState,
    pub config: MachineConfig,
    pub now: Instant,
    pub seed: u64,
    term: u64,
    requests: u64,
    connections: BTreeMap<String, ConnectionId>,
    /// Outstanding offers, as seen by the read view.
    pub offers: BTreeMap<OfferId, Arc<Offer>>,
    /// The volatile state that the I/O shell would keep for panic recovery.
    pub volatile: VolatileState,
    /// Links of the agents that answer pings.
    pub responsive_agents: BTreeSet<ConnectionId>,
}

impl MasterHarness {
    pub fn new() -> MasterHarness {
        MasterHarness {
            machine: None,
            replica: ClusterState::new(),
            config: MachineConfig {
                cluster_id: "cluster".to_owned(),
                ..MachineConfig::default()
            },
            now: Instant(1_000_000_000),
            seed: 7,
            term: 0,
            requests: 0,
            connections: BTreeMap::new(),
            offers: BTreeMap::new(),
            volatile: VolatileState::default(),
            responsive_agents: BTreeSet::new(),
        }
    }

    pub fn wall(&self) -> WallTime {
        WallTime(self.now.as_nanos() as f64 / 1e9)
    }

    /// Returns the ID of a named connection. IDs are assigned in order of first use.
    pub fn connection(&mut self, name: &str) -> ConnectionId {
        let next = self.connections.len() as u64 + 1;
        *self
            .connections
            .entry(name.to_owned())
            .or_insert(ConnectionId(next))
    }

    pub fn connection_name(&self, connection: ConnectionId) -> String {
        self.connections
            .iter()
            .find(|(_, it)| **it == connection)
            .map_or_else(|| format!("{connection:?}"), |(name, _)| name.clone())
    }

    pub fn next_request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    /// Returns the latest offer of an agent to a framework.
    pub fn latest_offer(&self, framework: &str, agent: &str) -> Option<OfferId> {
        let is_match = |offer: &&Arc<Offer>| {
            offer.framework_id.as_str() == framework && offer.agent_id.as_str() == agent
        };
        // Newer IDs are longer or sort later.
        let newest = self
            .offers
            .values()
            .filter(is_match)
            .max_by_key(|offer| (offer.id.as_str().len(), offer.id.clone()));
        newest.map(|offer| offer.id.clone())
    }

    /// Simulates panic recovery: replaces the state machine within the term and restores its
    /// volatile state.
    pub fn recover_from_panic(&mut self) -> Vec<MasterOutput> {
        let mut volatile = std::mem::take(&mut self.volatile);
        volatile.offers = self.offers.values().cloned().collect();
        volatile.counters = Some(self.machine().counters().clone());
        let counters_before: Vec<_> = self.machine().counters().iter().collect();
        let master_id = self.machine().master_id().to_owned();
        let id_state = self.machine().id_generator_state();
        let (machine, recovered) = Machine::recover_after_panic(
            self.replica.clone(),
            self.term,
            self.now,
            self.wall(),
            id_state,
            self.config.clone(),
        );
        assert_eq!(
            machine.master_id(),
            master_id,
            "the master ID must not change within a term"
        );
        self.install_machine(machine, &recovered);
        self.volatile = VolatileState {
            offers: Vec::new(),
            ..volatile.clone()
        };
        let (now, wall) = (self.now, self.wall());
        let restored = self.machine().restore_volatile_state(now, wall, volatile);
        for (before, now) in counters_before.iter().zip(self.machine().counters().iter()) {
            assert!(
                now.1 >= before.1,
                "counter {now:?} decreased from {before:?}"
            );
        }
        self.replicate(&restored);
        vec![recovered, restored]
    }

    fn track_volatile_state(&mut self, output: &MasterOutput) {
        for change in &output.view_changes {
            if let ViewChange::Oversubscribed {
                agent_id,
                resources,
            } = change
            {
                let known = &mut self.volatile.oversubscribed;
                known.retain(|(id, _)| id != agent_id);
                known.push((agent_id.clone(), resources.clone()));
            }
        }
        for outgoing in &output.messages {
            match (&outgoing.to, &outgoing.message) {
                (Destination::Scheduler(connection), MessageBody::Event { event, .. }) => {
                    if let Event::Subscribed { framework_id, .. } = &**event {
                        let name = self.connection_name(*connection);
                        self.volatile
                            .schedulers
                            .retain(|it| it.framework_id != *framework_id);
                        self.volatile.schedulers.push(SchedulerSubscription {
                            connection: *connection,
                            stream_id: format!("stream-{name}").into(),
                            transport: SchedulerTransport::V1Json,
                            principal: None,
                            framework_id: framework_id.clone(),
                        });
                    }
                }
                (Destination::Agent(connection), MessageBody::ToAgent(message)) => {
                    if let Some(link::master_message::Kind::Registered(it)) = &message.kind {
                        let id = AgentId::from(it.agent_id.as_str());
                        self.volatile.agents.retain(|(_, known)| *known != id);
                        self.volatile.agents.push((*connection, id));
                    }
                }
                (
                    Destination::Scheduler(connection) | Destination::Agent(connection),
                    MessageBody::Close { .. },
                ) => self.forget_connection(*connection),
                _ => {}
            }
        }
    }

    fn forget_connection(&mut self, connection: ConnectionId) {
        self.volatile
            .schedulers
            .retain(|it| it.connection != connection);
        self.volatile.agents.retain(|(it, _)| *it != connection);
    }

    /// Starts a new leader term from the replica's state, discarding the previous state machine.
    pub fn start_term(&mut self) -> MasterOutput {
        self.term += 1;
        let (machine, output) = Machine::recover(
            self.replica.clone(),
            self.term,
            self.now,
            self.wall(),
            self.seed,
            &format!("m{}", self.term),
            self.config.clone(),
        );
        self.install_machine(machine, &output);
        output
    }

    fn install_machine(&mut self, machine: Machine, output: &MasterOutput) {
        self.volatile = VolatileState::default();
        self.machine = Some(machine);
        self.offers.clear();
        self.replicate(output);
    }

    pub fn machine(&mut self) -> &mut Machine {
        self.machine
            .as_mut()
            .expect("a scenario must begin with `birth`")
    }

    /// Steps the machine with a command of the scenario language.
    pub fn run(&mut self, line: &str) -> MasterOutput {
        let input = command::parse_input(self, line);
        self.step(input.unwrap_or_else(|| panic!("invalid command: {line}")))
    }

    pub fn step(&mut self, input: MasterInput) -> MasterOutput {
        let (now, wall) = (self.now, self.wall());
        if let MasterInput::SchedulerDisconnected { connection }
        | MasterInput::AgentDisconnected { connection } = &input
        {
            self.forget_connection(*connection);
        }
        let output = self.machine().step(now, wall, input);
        self.replicate(&output);
        self.track_volatile_state(&output);
        output
    }

    /// Advances the clock from deadline to deadline. Returns the time and output of every step
    /// whose output is not empty.
    pub fn advance(&mut self, duration: Duration) -> Vec<(Instant, MasterOutput)> {
        let end = self.now + duration;
        let mut outputs = Vec::new();
        let mut steps = 0;
        while let Some(next) = self.machine().next_deadline().filter(|next| *next <= end) {
            self.now = self.now.max(next);
            let output = self.step(MasterInput::Tick);
            let pongs = self.pongs_for(&output);
            if !output.is_empty() {
                outputs.push((self.now, output));
            }
            for pong in pongs {
                // Every step also does the work that is due.
                let deadline = self.machine().next_deadline();
                let output = self.step(pong);
                if !output.is_empty() {
                    assert!(
                        deadline.is_some_and(|it| it <= self.now),
                        "a pong produced output: {output:?}"
                    );
                    outputs.push((self.now, output));
                }
            }
            steps += 1;
            assert!(
                steps < 100_000,
                "the state machine is stuck on the deadline {next:?}"
            );
        }
        self.now = end;
        outputs
    }

    fn pongs_for(&self, output: &MasterOutput) -> Vec<MasterInput> {
        let pinged = |outgoing: &OutboxMessage| match (&outgoing.to, &outgoing.message) {
            (Destination::Agent(connection), MessageBody::ToAgent(message)) => {
                matches!(message.kind, Some(link::master_message::Kind::Ping(_)))
                    .then_some(*connection)
                    .filter(|connection| self.responsive_agents.contains(connection))
            }
            _ => None,
        };
        let pong = |connection| MasterInput::AgentMessage {
            connection,
            principal: None,
            message: Box::new(link::AgentMessage {
                kind: Some(link::agent_message::Kind::Pong(link::Pong {
                    connected: true,
                })),
            }),
        };
        output
            .messages
            .iter()
            .filter_map(pinged)
            .map(pong)
            .collect()
    }

    /// Applies a step's operations to the replica as one entry, as the I/O shell would, and asserts
    /// that the replica equals the state machine's state.
    fn replicate(&mut self, output: &MasterOutput) {
        let now = self.now;
        let machine = self.machine.as_mut().expect("a term has been started");
        if !output.operations.is_empty() || output.needs_timestamp {
            let stamp = machine.cluster_time(now);
            machine.advance_cluster_time(stamp);
            let entry = log::Entry {
                decided_term: self.term,
                cluster_time_ns: stamp.as_nanos(),
                operations: output.operations.clone(),
                ..log::Entry::default()
            };
            self.replica
                .apply_entry(&entry)
                .expect("the entry has only known operations");
        }
        assert_eq!(
            machine.state_hash(),
            self.replica.hash(),
            "the state machine changed its state without logging the change"
        );
        machine.check_invariants();
        for change in &output.view_changes {
            match change {
                ViewChange::OfferAdded(offer) => {
                    self.offers.insert(offer.id.clone(), offer.clone());
                }
                ViewChange::OfferRemoved(id) => {
                    assert!(
                        self.offers.remove(id).is_some(),
                        "offer {id} was removed twice"
                    );
                }
                _ => {}
            }
        }
    }
}
