//! Tests that the log size of a change is independent of the cluster size, and that liveness
//! traffic logs nothing.
//!
//! `AGENTS=100,1000000 cargo test --release -p tepui-master-machine log_bytes:: --
//! --nocapture` prints the sizes for other agent counts.

use prost::Message as _;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use tepui_master_machine::input::{
    AcceptBatch, ConnectionId, MasterInput, SchedulerCall, SchedulerTransport, StreamRef,
    SubscribeInput,
};
use tepui_master_machine::output::{MasterOutput, ViewChange};
use tepui_master_machine::{Machine, MachineConfig};
use tepui_model::call::Call;
use tepui_model::resources::Resources;
use tepui_model::time::{Instant, WallTime};
use tepui_model::wire::{self, scheduler::call};
use tepui_protocol::link::agent_message::Kind;
use tepui_protocol::{link, log};
use tepui_state::{ClusterState, compress_entry, decompress_entry};

const FRAMEWORK: ConnectionId = ConnectionId(1);
const HOUR: u64 = 3600;
const TASKS: usize = 1000;

#[derive(Clone)]
struct Offer {
    id: String,
    agent_id: String,
}

struct TestMaster {
    machine: Machine,
    now: Instant,
    /// The offers so far.
    offers: Vec<Offer>,
}

impl TestMaster {
    fn step(&mut self, input: MasterInput) -> MasterOutput {
        let output = self.machine.step(self.now, WallTime(1.0), input);
        for change in &output.view_changes {
            if let ViewChange::OfferAdded(offer) = change {
                self.offers.push(Offer {
                    id: offer.id.to_string(),
                    agent_id: offer.agent_id.to_string(),
                });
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

impl TestMaster {
    fn with_agents(agents: u64) -> TestMaster {
        let (now, config) = (Instant(1_000_000_000), MachineConfig::default());
        let (machine, _) =
            Machine::recover(ClusterState::new(), 1, now, WallTime(1.0), 7, "m", config);
        let mut master = TestMaster {
            machine,
            now,
            offers: Vec::new(),
        };
        for index in 0..agents {
            drop(master.register(index));
        }
        master
    }

    /// Subscribes the framework, and waits for this many offers.
    fn subscribe(&mut self, offers: usize) {
        let subscribe = call::Subscribe {
            framework_info: wire::FrameworkInfo {
                user: "root".into(),
                name: "f".into(),
                ..Default::default()
            },
            ..Default::default()
        };
        drop(self.send_call(wire::scheduler::Call {
            framework_id: None,
            subscribe: Some(subscribe),
            ..new_call(call::Type::Subscribe)
        }));
        // Allocation is spread over several steps.
        while self.offers.len() < offers {
            self.now = self.machine.next_deadline().unwrap().max(self.now);
            drop(self.step(MasterInput::Tick));
        }
    }

    fn launch(&mut self, offer: &Offer, id: &str, command: &str) -> MasterOutput {
        let task = wire::TaskInfo {
            name: "t".into(),
            task_id: wire::TaskId { value: id.into() },
            agent_id: wire::AgentId {
                value: offer.agent_id.clone(),
            },
            resources: Resources::parse("cpus:0.1;mem:32", "*").unwrap().to_wire(),
            command: Some(wire::CommandInfo {
                value: Some(command.into()),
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
            offer_ids: vec![wire::OfferId {
                value: offer.id.clone(),
            }],
            operations: vec![launch],
            ..Default::default()
        };
        self.send_call(wire::scheduler::Call {
            accept: Some(accept),
            ..new_call(call::Type::Accept)
        })
    }

    /// Returns the outputs of a status update and of its acknowledgement.
    fn update(&mut self, offer: &Offer, id: &str, state: wire::TaskState) -> [MasterOutput; 2] {
        let index = offer.agent_id.rsplit('S').next().unwrap().parse().unwrap();
        let task_id = wire::TaskId { value: id.into() };
        let agent_id = wire::AgentId {
            value: offer.agent_id.clone(),
        };
        let uuid = [0, 1].map(|half| scramble((id, state as i32, half)).to_le_bytes());
        let status = wire::TaskStatus {
            task_id: task_id.clone(),
            state: state as i32,
            agent_id: Some(agent_id.clone()),
            uuid: Some(uuid.concat().into()),
            timestamp: Some(scramble(uuid) as f64),
            ..Default::default()
        };
        let update = self.send_from_agent(
            index,
            Kind::TaskUpdate(link::TaskUpdate {
                framework_id: "m-0000".into(),
                status_payload: status.encode_to_vec().into(),
                latest_state: status.state,
            }),
        );
        let acknowledge = call::Acknowledge {
            agent_id,
            task_id,
            uuid: uuid.concat().into(),
        };
        let acknowledged = self.send_call(wire::scheduler::Call {
            acknowledge: Some(acknowledge),
            ..new_call(call::Type::Acknowledge)
        });
        [update, acknowledged]
    }
}

/// Returns a number that does not compress.
fn scramble(seed: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(seed)
}

/// Returns the size of the log for the lives of 1,000 tasks on as many agents. As on a busy leader,
/// an entry has the steps of 50 tasks.
fn compressed_log_size(command: &str) -> usize {
    let mut master = TestMaster::with_agents(TASKS as u64);
    master.subscribe(TASKS);
    let mut size = 0;
    for offers in master.offers.clone().chunks(50) {
        let mut entry = Vec::new();
        for offer in offers {
            let id = format!(
                "{:016x}{:016x}",
                scramble(&offer.id),
                scramble(&offer.agent_id)
            );
            entry.extend(master.launch(offer, &id, command).encoded_operations);
            for state in [wire::TaskState::TaskRunning, wire::TaskState::TaskFinished] {
                let outputs = master.update(offer, &id, state);
                entry.extend(
                    outputs
                        .into_iter()
                        .flat_map(|output| output.encoded_operations),
                );
            }
        }
        let compressed = compress_entry(&entry.clone().into());
        assert_eq!(decompress_entry(&compressed).unwrap(), entry);
        size += compressed.len();
    }
    size
}

#[test]
fn a_task_takes_600_bytes_of_log_and_a_member_of_a_gang_twice_that() {
    let independent = compressed_log_size("true");
    let endpoints = (0..TASKS).map(|index| {
        let port = 31_000 + scramble(index) % 4;
        format!("10.0.{}.{}:{port},", index / 256, index % 256)
    });
    let gang = compressed_log_size(&String::from_iter(endpoints));
    println!("{independent} bytes for independent tasks, and {gang} for a gang");
    assert!(independent <= 600 * TASKS, "{independent}");
    assert!(gang <= 2 * independent, "{gang} and {independent}");
}

/// Returns the bytes logged for a registration, a launch, a status update, its acknowledgement, and
/// an hour of pings.
fn measure(agents: u64) -> [usize; 5] {
    let mut master = TestMaster::with_agents(agents);
    let registration = entry_size(&master.register(agents));
    master.subscribe(1);
    let offer = master.offers.last().unwrap().clone();
    let launch = master.launch(&offer, "t", "true");
    let [update, acknowledged] = master.update(&offer, "t", wire::TaskState::TaskRunning);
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
