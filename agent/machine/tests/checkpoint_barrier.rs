//! What leaves the gate, and when, on a disk that the test plays.

use prost::Message as _;
use std::time::Duration;
use tepui_agent_machine::{
    Machine, Options,
    checkpoint_barrier::{Gate, Input, Order, Output},
    input::{self, Intervals, LinkId},
    model::{
        link::{self, agent_message, master_message},
        log,
        time::{Instant, WallTime},
        wire,
    },
};

const LINK: LinkId = LinkId(1);
const DONE: Input = Input::Done { long: false };
const LONG: Input = Input::Done { long: true };

struct World {
    gate: Gate,
    now: Instant,
}

impl World {
    /// An agent that is registered and has nothing to say.
    fn new(room: usize) -> World {
        let options = Options {
            info: wire::AgentInfo::default(),
            address: "127.0.0.1:5051".into(),
            version: "1.12.0".into(),
            capabilities: Vec::new(),
            boot_id: "b".into(),
            pid: 1,
            intervals: Intervals::default(),
            measured: Vec::new(),
            reconfiguration_additive: false,
        };
        let (machine, birth) =
            Machine::birth(Vec::new(), options, Instant(0), WallTime(0.0), 1).expect("new");
        let (gate, anew) = Gate::new(machine, birth, room);
        assert!(!anew.is_empty());
        let now = Instant(0);
        let mut world = World { gate, now };
        let output = world.step(Input::Flush);
        assert!(matches!(output.order, Some(Order::Reserve)));
        assert!(world.step(DONE).order.is_none());
        world.machine(input::Input::Recovered {
            containers: Vec::new(),
        });
        let link = LINK;
        world.machine(input::Input::LinkUp { link, term: 1 });
        let agent_id = "S0".to_owned();
        world.master(master_message::Kind::Registered(link::Registered {
            agent_id,
            ..Default::default()
        }));
        assert!(matches!(
            world.step(Input::Flush).order,
            Some(Order::Write { .. })
        ));
        assert!(world.step(DONE).order.is_none());
        world
    }

    fn step(&mut self, input: Input) -> Output {
        self.gate.step(self.now, WallTime(0.0), input)
    }

    /// What leaves with an input, in words.
    fn machine(&mut self, input: input::Input) -> String {
        said(&self.step(Input::Machine(input)))
    }

    fn master(&mut self, kind: master_message::Kind) -> String {
        let fence = link::Fence {
            cluster_id: "c".into(),
            incarnation: 1,
            term: 1,
        };
        let message = Box::new(link::MasterMessage {
            fence: Some(fence),
            kind: Some(kind),
        });
        self.machine(input::Input::Master {
            link: LINK,
            message,
        })
    }

    /// A command to run a task.
    fn run(&mut self, sequence: u64) -> String {
        let run = log::RunTask {
            framework_id: "f".into(),
            task_id: format!("t{sequence}"),
            container_id: format!("c{sequence}"),
            framework_info_payload: wire::FrameworkInfo::default().encode_to_vec().into(),
            ..Default::default()
        };
        self.master(master_message::Kind::Command(log::Command {
            sequence,
            kind: Some(log::command::Kind::RunTask(run)),
        }))
    }

    fn ping(&mut self) -> String {
        self.master(master_message::Kind::Ping(link::Ping { connected: true }))
    }

    /// The disk is full, and a task was ordered.
    fn stuck(&mut self) {
        assert_eq!(self.run(1), "");
        assert_eq!(written(&self.step(Input::Flush)), 1);
        assert!(matches!(
            self.step(Input::Refused).order,
            Some(Order::Release)
        ));
        assert_eq!(written(&self.step(DONE)), 1);
        let refused = self.step(Input::Refused);
        assert!(refused.order.is_none());
        assert_eq!(said(&refused), "");
    }
}

/// What leaves, in order.
fn said(output: &Output) -> String {
    let frames = output.leave.send.iter().map(|(_, it)| match &it.kind {
        Some(agent_message::Kind::CommandsDone(it)) => format!("done {}", it.up_to),
        Some(agent_message::Kind::TaskUpdate(_)) => "update".to_owned(),
        Some(agent_message::Kind::Pong(_)) => "pong".to_owned(),
        other => format!("{other:?}"),
    });
    let containers = output.leave.containers.iter().map(|_| "container".into());
    frames.chain(containers).collect::<Vec<_>>().join(", ")
}

/// Tasks whose records are to be written.
fn written(output: &Output) -> usize {
    let Some(Order::Write { records, .. }) = &output.order else {
        panic!("{output:?}");
    };
    let is_task = |it: &&link::Record| matches!(it.kind, Some(link::record::Kind::Task(_)));
    records.iter().filter(is_task).count()
}

#[test]
fn nothing_leaves_before_it_is_written() {
    let mut world = World::new(1000);
    assert_eq!(world.run(1), "");
    assert_eq!(world.ping(), "");
    let output = world.step(Input::Flush);
    assert_eq!((said(&output).as_str(), written(&output)), ("", 1));
    // What comes while the disk is busy waits for a sync of its own.
    assert_eq!(world.run(2), "");
    assert!(world.step(Input::Flush).order.is_none());
    let output = world.step(DONE);
    assert_eq!(said(&output), "done 1, pong, container");
    assert_eq!(written(&output), 1);
    assert_eq!(said(&world.step(DONE)), "done 2, container");
}

#[test]
fn the_reserve_takes_the_last_words() {
    let mut world = World::new(1000);
    world.run(1);
    let _ = world.step(Input::Flush);
    let refused = world.step(Input::Refused);
    assert!(matches!(refused.order, Some(Order::Release)));
    assert_eq!(written(&world.step(DONE)), 1);
    assert_eq!(said(&world.step(DONE)), "done 1, container");
    // No new tasks while there is no reserve.
    world.run(2);
    let _ = world.step(Input::Flush);
    assert_eq!(said(&world.step(DONE)), "update, done 2");
    assert!(world.step(Input::Flush).order.is_none());
    world.now = world.gate.next_deadline().expect("another try");
    let again = world.step(Input::Flush).order;
    assert!(matches!(again, Some(Order::Reserve)));
    assert!(world.step(Input::Refused).order.is_none());
    world.now = world.now + Duration::from_secs(1);
    let again = world.step(Input::Flush).order;
    assert!(matches!(again, Some(Order::Reserve)));
    let _ = world.step(DONE);
    world.run(3);
    let _ = world.step(Input::Flush);
    assert_eq!(said(&world.step(DONE)), "done 3, container");
}

#[test]
fn a_disk_that_refuses_holds_everything_but_pongs() {
    let mut world = World::new(10);
    world.stuck();
    assert_eq!(world.ping(), "pong");
    assert_eq!(world.run(2), "");
    assert!(world.step(Input::Flush).order.is_none());
    assert!(!world.gate.is_full());
    assert_eq!(world.run(3), "");
    assert!(world.gate.is_full());
    world.now = world.gate.next_deadline().expect("another try");
    assert_eq!(written(&world.step(Input::Flush)), 3);
    let output = world.step(DONE);
    assert_eq!(
        said(&output),
        "done 1, update, done 2, update, done 3, container"
    );
    assert!(!world.gate.is_full());
}

#[test]
fn the_log_is_written_anew_when_nothing_is_held() {
    let mut world = World::new(1000);
    world.run(1);
    let _ = world.step(Input::Flush);
    world.run(2);
    assert_eq!(written(&world.step(LONG)), 1);
    let Some(Order::Rewrite(records)) = world.step(DONE).order else {
        panic!("the log is long");
    };
    assert_eq!(records, world.gate.machine().snapshot());
    assert!(world.step(DONE).order.is_none());
}
