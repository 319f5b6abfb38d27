//! A simulated connection delivers frames in order, as TCP does, even if faults end in the same instant.

use std::rc::Rc;
use tepui_sim::{
    clock::MILLI,
    core::{Core, Event, Thoroughness},
    network::{Conn, End, Fate, Frame, Host, Quality},
    plan::Shape,
};

const AGENT: Host = Host::Agent(0);
/// The latency of every frame.
const LATENCY: u64 = MILLI;

/// One connection on which a master sends numbered frames to an agent.
struct Connection {
    core: Core,
    conn: Conn,
    received: Vec<u16>,
}

impl Connection {
    fn new() -> Connection {
        let shape = Shape {
            quality: Quality {
                delay_min: LATENCY,
                delay_max: LATENCY,
                ..Quality::CALM
            },
            ..Shape::calm(1)
        };
        let mut core = Core::new(Rc::new(shape), false, Thoroughness::Sampled, Rc::default());
        let conn = core.net.open(AGENT, 0);
        Connection {
            core,
            conn,
            received: Vec::new(),
        }
    }

    fn send(&mut self, number: u16) {
        let frame = Frame::Answer(number, String::new());
        self.core.send(self.conn, End::Client, frame);
    }

    fn partition(&mut self) -> u64 {
        let master = Host::Master(0);
        self.core.net.cut([master].into(), [AGENT].into(), false)
    }

    /// Processes events until none is left.
    fn run(&mut self) {
        while let Some(event) = self.core.next(u64::MAX) {
            match event {
                Event::Frame { conn, to, frame } => {
                    if let Fate::Deliver(host, frame) = self.core.net.arrive(conn, to, frame) {
                        self.receive(Event::Handed { host, conn, frame });
                    }
                }
                Event::Mend(partition) => self.core.mend(partition),
                Event::Resume(host, _) => self.core.resume(host),
                event => self.receive(event),
            }
        }
    }

    fn receive(&mut self, event: Event) {
        match self.core.unless_paused(AGENT, event) {
            Some(Event::Handed {
                frame: Frame::Answer(number, _),
                ..
            }) => self.received.push(number),
            Some(event) => panic!("unexpected event {event:?}"),
            None => {}
        }
    }
}

/// Frame 1 waits for the paused agent, and frame 2 is held up by a partition.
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
    connection.core.mend_all();
    connection.core.resume(AGENT);
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}

#[test]
fn frames_stay_in_order_when_a_pause_ends_just_before_a_partition() {
    let mut connection = paused_and_partitioned();
    connection.core.resume(AGENT);
    connection.core.mend_all();
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}

#[test]
fn a_frame_that_arrives_as_a_pause_ends_does_not_overtake() {
    let mut connection = Connection::new();
    connection.core.pause(AGENT);
    connection.send(1);
    connection.run();
    connection.core.after(LATENCY, Event::Resume(AGENT, 0));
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
    connection.core.after(LATENCY, Event::Mend(partition));
    connection.send(2);
    connection.run();
    assert_eq!(connection.received, [1, 2]);
}
