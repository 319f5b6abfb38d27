//! Tests of when the checkpoint barrier releases outputs, using a simulated disk.

use prost::Message as _;
use std::time::Duration;
use tepui_agent_machine::{
    AgentOptions, Machine,
    checkpoint_barrier::{BarrierInput, BarrierOutput, CheckpointBarrier, DiskRequest},
    input::{self, AgentTimeouts, LinkId},
    model::{
        time::{Instant, WallTime},
        wire,
    },
};
use tepui_protocol::{
    link::{self, agent_message, master_message},
    log,
};

const LINK: LinkId = LinkId(1);
const DONE: BarrierInput = BarrierInput::DiskDone {
    needs_compaction: false,
};
const DONE_NEEDS_COMPACTION: BarrierInput = BarrierInput::DiskDone {
    needs_compaction: true,
};

struct TestAgent {
    barrier: CheckpointBarrier,
    now: Instant,
}

impl TestAgent {
    /// Creates a registered agent with no pending output.
    fn new(max_held_records: usize) -> TestAgent {
        TestAgent::recover(Vec::new(), max_held_records)
    }

    fn recover(records: Vec<link::Record>, max_held_records: usize) -> TestAgent {
        let options = AgentOptions {
            info: wire::AgentInfo::default(),
            address: "127.0.0.1:5051".into(),
            version: "1.12.0".into(),
            capabilities: Vec::new(),
            boot_id: "b".into(),
            pid: 1,
            timeouts: AgentTimeouts::default(),
            detected_resources: Vec::new(),
            detected_attributes: Vec::new(),
            reconfiguration_policy: None,
        };
        let (machine, recovery_output) =
            Machine::recover(records, options, Instant(0), WallTime(0.0), 1).expect("new");
        let (barrier, compacted) =
            CheckpointBarrier::new(machine, recovery_output, max_held_records);
        assert!(!compacted.is_empty());
        let now = Instant(0);
        let mut agent = TestAgent { barrier, now };
        let output = agent.step(BarrierInput::Flush);
        assert!(matches!(
            output.disk_request,
            Some(DiskRequest::AllocateReserve)
        ));
        assert!(agent.step(DONE).disk_request.is_none());
        agent.step_machine(input::AgentInput::Recovered {
            containers: Vec::new(),
        });
        let link = LINK;
        agent.step_machine(input::AgentInput::LinkUp { link, term: 1 });
        let agent_id = "S0".to_owned();
        agent.send_from_master(master_message::Kind::Registered(link::Registered {
            agent_id,
            ..Default::default()
        }));
        assert!(matches!(
            agent.step(BarrierInput::Flush).disk_request,
            Some(DiskRequest::Write { .. })
        ));
        assert!(agent.step(DONE).disk_request.is_none());
        agent
    }

    fn step(&mut self, input: BarrierInput) -> BarrierOutput {
        self.barrier.step(self.now, WallTime(0.0), input)
    }

    /// Passes an input to the state machine, and describes the outputs released.
    fn step_machine(&mut self, input: input::AgentInput) -> String {
        describe_outgoing(&self.step(BarrierInput::Machine(input)))
    }

    fn send_from_master(&mut self, kind: master_message::Kind) -> String {
        let fence = link::Fence {
            cluster_id: "c".into(),
            incarnation: 1,
            term: 1,
        };
        let message = Box::new(link::MasterMessage {
            fence: Some(fence),
            kind: Some(kind),
        });
        self.step_machine(input::AgentInput::Master {
            link: LINK,
            message,
        })
    }

    /// Sends a `RunTask` command.
    fn run_task(&mut self, sequence: u64) -> String {
        let run = log::RunTask {
            framework_id: "f".into(),
            task_id: format!("t{sequence}"),
            container_id: format!("c{sequence}"),
            framework_info_payload: wire::FrameworkInfo::default().encode_to_vec().into(),
            ..Default::default()
        };
        self.send_from_master(master_message::Kind::Command(log::Command {
            sequence,
            kind: Some(log::command::Kind::RunTask(run)),
        }))
    }

    fn ping(&mut self) -> String {
        self.send_from_master(master_message::Kind::Ping(link::Ping { connected: true }))
    }

    /// Launches a task and fails its write, both before and after the reserve is released.
    fn fill_disk(&mut self) {
        assert_eq!(self.run_task(1), "");
        assert_eq!(written_task_count(&self.step(BarrierInput::Flush)), 1);
        assert!(matches!(
            self.step(BarrierInput::DiskFailed).disk_request,
            Some(DiskRequest::ReleaseReserve)
        ));
        assert_eq!(written_task_count(&self.step(DONE)), 1);
        let after_failure = self.step(BarrierInput::DiskFailed);
        assert!(after_failure.disk_request.is_none());
        assert_eq!(describe_outgoing(&after_failure), "");
    }
}

/// Describes the released outputs, in order.
fn describe_outgoing(output: &BarrierOutput) -> String {
    let messages = output
        .outgoing
        .master_messages
        .iter()
        .map(|(_, it)| match &it.kind {
            Some(agent_message::Kind::CommandsDone(it)) => format!("done {}", it.up_to),
            Some(agent_message::Kind::TaskUpdate(_)) => "update".to_owned(),
            Some(agent_message::Kind::Pong(_)) => "pong".to_owned(),
            other => format!("{other:?}"),
        });
    let containers = output
        .outgoing
        .containers
        .iter()
        .map(|_| "container".into());
    messages.chain(containers).collect::<Vec<_>>().join(", ")
}

/// Returns the number of task records in the write request.
fn written_task_count(output: &BarrierOutput) -> usize {
    let Some(DiskRequest::Write { records, .. }) = &output.disk_request else {
        panic!("{output:?}");
    };
    let is_task = |it: &&link::Record| matches!(it.kind, Some(link::record::Kind::Task(_)));
    records.iter().filter(is_task).count()
}

#[test]
fn outputs_are_held_until_records_are_durable() {
    let mut agent = TestAgent::new(1000);
    assert_eq!(agent.run_task(1), "");
    assert_eq!(agent.ping(), "");
    let output = agent.step(BarrierInput::Flush);
    assert_eq!(
        (
            describe_outgoing(&output).as_str(),
            written_task_count(&output)
        ),
        ("", 1)
    );
    // Input that arrives during a write waits for its own fsync.
    assert_eq!(agent.run_task(2), "");
    assert!(agent.step(BarrierInput::Flush).disk_request.is_none());
    let output = agent.step(DONE);
    assert_eq!(describe_outgoing(&output), "done 1, pong, container");
    assert_eq!(written_task_count(&output), 1);
    assert_eq!(describe_outgoing(&agent.step(DONE)), "done 2, container");
}

#[test]
fn full_disk_releases_reserve_and_rejects_new_tasks() {
    let mut agent = TestAgent::new(1000);
    agent.run_task(1);
    let _ = agent.step(BarrierInput::Flush);
    let after_failure = agent.step(BarrierInput::DiskFailed);
    assert!(matches!(
        after_failure.disk_request,
        Some(DiskRequest::ReleaseReserve)
    ));
    assert_eq!(written_task_count(&agent.step(DONE)), 1);
    assert_eq!(describe_outgoing(&agent.step(DONE)), "done 1, container");
    // New tasks are rejected while there is no reserve.
    agent.run_task(2);
    let _ = agent.step(BarrierInput::Flush);
    assert_eq!(describe_outgoing(&agent.step(DONE)), "update, done 2");
    assert!(agent.step(BarrierInput::Flush).disk_request.is_none());
    agent.now = agent.barrier.next_deadline().expect("a retry is scheduled");
    let retry = agent.step(BarrierInput::Flush).disk_request;
    assert!(matches!(retry, Some(DiskRequest::AllocateReserve)));
    assert!(agent.step(BarrierInput::DiskFailed).disk_request.is_none());
    agent.now = agent.now + Duration::from_secs(1);
    let retry = agent.step(BarrierInput::Flush).disk_request;
    assert!(matches!(retry, Some(DiskRequest::AllocateReserve)));
    let _ = agent.step(DONE);
    agent.run_task(3);
    let _ = agent.step(BarrierInput::Flush);
    assert_eq!(describe_outgoing(&agent.step(DONE)), "done 3, container");
}

#[test]
fn failing_disk_holds_all_outputs_except_pongs() {
    let mut agent = TestAgent::new(10);
    agent.fill_disk();
    assert_eq!(agent.ping(), "pong");
    assert_eq!(agent.run_task(2), "");
    assert!(agent.step(BarrierInput::Flush).disk_request.is_none());
    assert!(!agent.barrier.is_full());
    assert_eq!(agent.run_task(3), "");
    assert!(agent.barrier.is_full());
    agent.now = agent.barrier.next_deadline().expect("a retry is scheduled");
    assert_eq!(written_task_count(&agent.step(BarrierInput::Flush)), 3);
    let output = agent.step(DONE);
    assert_eq!(
        describe_outgoing(&output),
        "done 1, update, done 2, update, done 3, container"
    );
    assert!(!agent.barrier.is_full());
}

#[test]
fn log_is_compacted_only_when_nothing_is_held() {
    let mut agent = TestAgent::new(1000);
    agent.run_task(1);
    let _ = agent.step(BarrierInput::Flush);
    agent.run_task(2);
    assert_eq!(written_task_count(&agent.step(DONE_NEEDS_COMPACTION)), 1);
    let Some(DiskRequest::Compact(records)) = agent.step(DONE).disk_request else {
        panic!("expected a compaction request");
    };
    assert_eq!(records, agent.barrier.machine().snapshot());
    assert!(agent.step(DONE).disk_request.is_none());
}

#[test]
fn the_secrets_of_a_forgotten_task_are_purged_also_after_a_restart() {
    let secret = wire::Secret {
        value: Some(wire::secret::Value {
            data: b"hunter2".to_vec().into(),
        }),
        ..Default::default()
    };
    let variables = vec![wire::environment::Variable {
        secret: Some(secret),
        ..Default::default()
    }];
    let command = wire::CommandInfo {
        environment: Some(wire::Environment { variables }),
        ..Default::default()
    };
    for (command, is_purged) in [(None, false), (Some(command), true)] {
        let info = wire::TaskInfo {
            command,
            ..Default::default()
        };
        let launched = link::LaunchedTask {
            task_info_payload: info.encode_to_vec().into(),
            ..Default::default()
        };
        let kinds = [
            link::record::Kind::Task(launched),
            link::record::Kind::ForgetTask(Default::default()),
        ];
        let records = kinds.map(|kind| link::Record { kind: Some(kind) });
        let mut agent = TestAgent::recover(records.to_vec(), 1000);
        agent.now = agent.now + Duration::from_secs(20);
        let mut compacts = |input| {
            matches!(
                agent.step(input).disk_request,
                Some(DiskRequest::Compact(_))
            )
        };
        assert_eq!(compacts(BarrierInput::Flush), is_purged);
        if is_purged {
            assert!(!compacts(BarrierInput::DiskFailed));
            agent.now = agent.now + Duration::from_secs(20);
            let retry = agent.step(BarrierInput::Flush).disk_request;
            assert!(matches!(retry, Some(DiskRequest::Compact(_))));
            assert!(agent.step(DONE).disk_request.is_none());
        }
    }
}
