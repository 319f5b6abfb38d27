//! A simulated connection delivers frames in order, as TCP does, even if faults end in the same instant.

use std::rc::Rc;
use tepui_sim::{
    clock::MILLI,
    core::{InvariantCheckMode, SimContext, SimEvent},
    network::{ArrivalOutcome, ConnEnd, ConnId, NetworkQuality, SimFrame, SimHost},
    plan::ClusterSpec,
};

const AGENT: SimHost = SimHost::Agent(0);
/// The latency of every frame.
const LATENCY: u64 = MILLI;

/// A connection on which a master sends numbered frames to an agent.
struct Connection {
    core: SimContext,
    conn: ConnId,
    received: Vec<u16>,
}

impl Connection {
    fn new() -> Connection {
        let shape = ClusterSpec {
            network: NetworkQuality {
                delay_min: LATENCY,
                delay_max: LATENCY,
                ..NetworkQuality::RELIABLE
            },
            ..ClusterSpec::healthy(1)
        };
        let mut core = SimContext::new(
            Rc::new(shape),
            false,
            InvariantCheckMode::Sampled,
            Rc::default(),
        );
        let conn = core.net.open(AGENT, 0);
        Connection {
            core,
            conn,
            received: Vec::new(),
        }
    }

    fn send(&mut self, number: u16) {
        let frame = SimFrame::Response(number, String::new());
        self.core.send(self.conn, ConnEnd::Client, frame);
    }

    fn partition(&mut self) -> u64 {
        let master = SimHost::Master(0);
        self.core
            .net
            .partition([master].into(), [AGENT].into(), false)
    }

    /// Processes events until none is left.
    fn run(&mut self) {
        while let Some(event) = self.core.next_event(u64::MAX) {
            match event {
                SimEvent::Frame { conn, to, frame } => {
                    if let ArrivalOutcome::Deliver(host, frame) =
                        self.core.net.arrive(conn, to, frame)
                    {
                        self.receive(SimEvent::Delivery { host, conn, frame });
                    }
                }
                SimEvent::HealPartition(partition) => self.core.heal_partition(partition),
                SimEvent::Resume(host, _) => self.core.resume(host),
                event => self.receive(event),
            }
        }
    }

    fn receive(&mut self, event: SimEvent) {
        match self.core.defer_if_paused(AGENT, event) {
            Some(SimEvent::Delivery {
                frame: SimFrame::Response(number, _),
                ..
            }) => self.received.push(number),
            Some(event) => panic!("unexpected event {event:?}"),
            None => {}
        }
    }
}

/// Returns a connection on which frame 1 waits for the paused agent and frame 2 is held by a
/// partition.
fn paused_and_partitioned() -> Connection {
    let mut connection = Connection::new();
    connection.core.pause(AGENT);
    connection.send(1);
    connection.run();
    connection.partition();
    connection.send(2);
    connection.run();
    assert_eq!(connection.received, [0; 0]);
    connection
}

#[test]
fn frames_stay_in_order_when_a_partition_ends_just_before_a_pause() {
    let mut connection = paused_and_partitioned();
    connection.core.heal_all_partitions();
    connection.core.resume(AGENT);
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}

#[test]
fn frames_stay_in_order_when_a_pause_ends_just_before_a_partition() {
    let mut connection = paused_and_partitioned();
    connection.core.resume(AGENT);
    connection.core.heal_all_partitions();
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}

#[test]
fn a_frame_that_arrives_as_a_pause_ends_does_not_overtake() {
    let mut connection = Connection::new();
    connection.core.pause(AGENT);
    connection.send(1);
    connection.run();
    connection
        .core
        .schedule_after(LATENCY, SimEvent::Resume(AGENT, 0));
    connection.send(2);
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}

#[test]
fn a_frame_that_arrives_as_a_partition_ends_does_not_overtake() {
    let mut connection = Connection::new();
    let partition = connection.partition();
    connection.send(1);
    connection.run();
    connection
        .core
        .schedule_after(LATENCY, SimEvent::HealPartition(partition));
    connection.send(2);
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}
