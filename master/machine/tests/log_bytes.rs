//! Tests that the log size of a change is independent of the cluster size, and that liveness
//! traffic logs nothing.
//!
//! `AGENTS=100,1000000 cargo test --release -p tepui-master-machine log_bytes:: --
//! --nocapture` prints the sizes for other agent counts.

use prost::Message as _;
use tepui_master_machine::input::{
    AcceptBatch, ConnectionId, MasterInput, SchedulerCall, SchedulerTransport, StreamRef,
    SubscribeInput,
};
use tepui_master_machine::output::{MasterOutput, ViewChange};
use tepui_master_machine::{Machine, MachineConfig};
use tepui_model::call::Call;
use tepui_model::resources::Resources;
use tepui_model::time::{Instant, WallTime};
use tepui_model::wire;
use tepui_protocol::link::agent_message::Kind;
use tepui_protocol::{link, log};
use tepui_state::ClusterState;

const FRAMEWORK: ConnectionId = ConnectionId(1);
const HOUR: u64 = 3600;

struct TestMaster {
    machine: Machine,
    now: Instant,
    /// Offer ID and agent ID of the latest offer.
    last_offer: Option<(String, String)>,
}

impl TestMaster {
    fn step(&mut self, input: MasterInput) -> MasterOutput {
        let output = self.machine.step(self.now, WallTime(1.0), input);
        for change in &output.view_changes {
            if let ViewChange::OfferAdded(offer) = change {
                self.last_offer = Some((offer.id.to_string(), offer.agent_id.to_string()));
            }
        }
        output
    }

    fn send_from_agent(&mut self, index: u64, kind: Kind) -> MasterOutput {
        self.step(MasterInput::AgentMessage {
            connection: ConnectionId(10 + index),
            principal: None,
            message: Box::new(link::AgentMessage { kind: Some(kind) }),
        })
    }

    fn register(&mut self, index: u64) -> MasterOutput {
        let total = Resources::parse("cpus:24;mem:65536;disk:65536;ports:[31000-32000]", "*");
        let total = total.unwrap().to_wire();
        let info = wire::AgentInfo {
            hostname: format!("host-{index:08}.example.org"),
            port: Some(5051),
            resources: total.clone(),
            ..Default::default()
        };
        let [_, a, b, c] = (0x0a00_0000 + index as u32).to_be_bytes();
        let register = link::Register {
            info_payload: info.encode_to_vec().into(),
            address: format!("10.{a}.{b}.{c}:{}", 10_000 + index % 50_000),
            version: "1.12.0".into(),
            boot_id: format!("boot-{index:08}"),
            total,
            ..Default::default()
        };
        self.send_from_agent(index, Kind::Register(Box::new(register)))
    }

    fn send_call(&mut self, call: wire::scheduler::Call) -> MasterOutput {
        let (framework_id, call) = Call::from_wire(call, None).unwrap();
        let input = match call {
            Call::Subscribe(subscribe) => MasterInput::Subscribe(SubscribeInput {
                connection: FRAMEWORK,
                stream_id: "stream".into(),
                transport: SchedulerTransport::Grpc,
                principal: None,
                subscribe,
            }),
            call => MasterInput::SchedulerCall(SchedulerCall {
                reply: None,
                framework_id: framework_id.unwrap(),
                stream: StreamRef::Connection(FRAMEWORK),
                principal: None,
                call,
                batch: AcceptBatch::default(),
            }),
        };
        self.step(input)
    }
}

fn entry_size(output: &MasterOutput) -> usize {
    let operations = output.operations.clone();
    let entry = log::Entry {
        operations,
        ..Default::default()
    };
    if entry.operations.is_empty() {
        0
    } else {
        entry.encoded_len()
    }
}

fn new_call(kind: wire::scheduler::call::Type) -> wire::scheduler::Call {
    wire::scheduler::Call {
        framework_id: Some(wire::FrameworkId {
            value: "m-0000".into(),
        }),
        r#type: Some(kind as i32),
        ..Default::default()
    }
}

/// Returns the bytes logged for a registration, a launch, a status update, its acknowledgement, and
/// an hour of pings.
fn measure(agents: u64) -> [usize; 5] {
    use wire::scheduler::call;
    let now = Instant(1_000_000_000);
    let (machine, _) = Machine::recover(
        ClusterState::new(),
        1,
        now,
        WallTime(1.0),
        7,
        "m",
        MachineConfig::default(),
    );
    let mut master = TestMaster {
        machine,
        now,
        last_offer: None,
    };
    for index in 0..agents {
        drop(master.register(index));
    }
    let registration = entry_size(&master.register(agents));

    let subscribe = call::Subscribe {
        framework_info: wire::FrameworkInfo {
            user: "root".into(),
            name: "f".into(),
            ..Default::default()
        },
        ..Default::default()
    };
    drop(master.send_call(wire::scheduler::Call {
        framework_id: None,
        subscribe: Some(subscribe),
        ..self::new_call(call::Type::Subscribe)
    }));
    // Allocation is spread over several steps.
    while master.last_offer.is_none() {
        master.now = master.machine.next_deadline().unwrap().max(master.now);
        drop(master.step(MasterInput::Tick));
    }
    let (offer, agent_id) = master.last_offer.clone().unwrap();
    let task = wire::TaskInfo {
        name: "t".into(),
        task_id: wire::TaskId { value: "t".into() },
        agent_id: wire::AgentId {
            value: agent_id.clone(),
        },
        resources: Resources::parse("cpus:0.1;mem:32", "*").unwrap().to_wire(),
        command: Some(wire::CommandInfo {
            value: Some("true".into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    let launch = wire::offer::Operation {
        r#type: Some(wire::offer::operation::Type::Launch as i32),
        launch: Some(wire::offer::operation::Launch {
            task_infos: vec![task],
        }),
        ..Default::default()
    };
    let accept = call::Accept {
        offer_ids: vec![wire::OfferId { value: offer }],
        operations: vec![launch],
        ..Default::default()
    };
    let launch = master.send_call(wire::scheduler::Call {
        accept: Some(accept),
        ..self::new_call(call::Type::Accept)
    });

    let index = agent_id.rsplit('S').next().unwrap().parse().unwrap();
    let status = wire::TaskStatus {
        task_id: wire::TaskId { value: "t".into() },
        state: wire::TaskState::TaskRunning as i32,
        agent_id: Some(wire::AgentId {
            value: agent_id.clone(),
        }),
        uuid: Some(vec![5; 16].into()),
        timestamp: Some(1.0),
        ..Default::default()
    };
    let update = master.send_from_agent(
        index,
        Kind::TaskUpdate(link::TaskUpdate {
            framework_id: "m-0000".into(),
            status_payload: status.encode_to_vec().into(),
            latest_state: status.state,
        }),
    );
    let acknowledge = call::Acknowledge {
        agent_id: wire::AgentId { value: agent_id },
        task_id: wire::TaskId { value: "t".into() },
        uuid: vec![5; 16].into(),
    };
    let acknowledged = master.send_call(wire::scheduler::Call {
        acknowledge: Some(acknowledge),
        ..self::new_call(call::Type::Acknowledge)
    });
    for output in [&launch, &update, &acknowledged] {
        assert!(entry_size(output) > 0);
    }

    // Every agent answers its pings, and nothing should be logged.
    let until = Instant(master.now.0 + HOUR * 1_000_000_000);
    let mut liveness_bytes = 0;
    while agents <= 10_000 && master.now < until {
        master.now = master.machine.next_deadline().unwrap().max(master.now);
        liveness_bytes += entry_size(&master.step(MasterInput::Tick));
        for index in 0..=agents {
            liveness_bytes += entry_size(
                &master.send_from_agent(index, Kind::Pong(link::Pong { connected: true })),
            );
        }
        master.now = Instant(master.now.0 + 5_000_000_000);
    }
    [
        registration,
        entry_size(&launch),
        entry_size(&update),
        entry_size(&acknowledged),
        liveness_bytes,
    ]
}

#[test]
fn entry_size_is_independent_of_cluster_size() {
    let sizes = std::env::var_os("AGENTS").and_then(|it| it.into_string().ok());
    let sizes = sizes.unwrap_or_else(|| "100,900".to_owned());
    let sizes = sizes.split(',').map(|it| it.parse().expect("AGENTS=N,N"));
    // IDs in the log grow with their number of digits, in at most three places: a launch names its
    // agent in the `TaskInfo`, in the task's key, and as the destination of the command.
    let digits = |agents: u64| agents.to_string().len();
    let measured: Vec<_> = sizes.map(|it| (digits(it), measure(it))).collect();
    println!("registration, launch, update, acknowledgement, hour of pings: {measured:?}");
    let (baseline_digits, baseline) = measured[0];
    for (digits, other) in &measured {
        let tolerance = 3 * digits.abs_diff(baseline_digits);
        for (a, b) in baseline.iter().zip(other) {
            assert!(a.abs_diff(*b) <= tolerance, "{baseline:?} and {other:?}");
        }
        assert_eq!(other[4], 0, "liveness traffic was logged");
    }
}
