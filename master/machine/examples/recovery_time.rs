//! Measures how long a new leader takes to recover its state machine:
//! `recovery_time AGENTS TASKS_PER_AGENT`.
//!
//! Prints the CPU time needed to hash the cluster state, clone it, recover a state machine from it
//! and drop that state machine.

use prost::Message;
use tepui_master_machine::{
    Machine, MachineConfig,
    model::{
        time::{Instant, WallTime},
        wire,
    },
};
use tepui_model::Resources;
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::ClusterState;

/// CPU time of this process in nanoseconds, which excludes other load on the host.
#[derive(Clone, Copy)]
struct CpuTime(u64);

impl CpuTime {
    fn now() -> CpuTime {
        let schedstat = std::fs::read_to_string("/proc/self/schedstat").expect("Linux");
        let first = schedstat.split(' ').next().and_then(|it| it.parse().ok());
        CpuTime(first.expect("nanoseconds"))
    }

    fn elapsed(self) -> f64 {
        (CpuTime::now().0 - self.0) as f64
    }
}

fn apply(state: &mut ClusterState, kind: Kind) {
    let operation = log::Operation { kind: Some(kind) };
    state
        .apply(&operation)
        .expect("the operation is supported by this release");
}

fn put_agent(state: &mut ClusterState, index: usize) -> String {
    let total = Resources::parse("cpus:24;mem:65536;disk:65536;ports:[31000-32000]", "*");
    let total = total.expect("resources").to_wire();
    let info = wire::AgentInfo {
        hostname: format!("host-{index}.example.org"),
        port: Some(5051),
        resources: total.clone(),
        ..Default::default()
    };
    let agent_id = format!("8d2f4a0e-5c1b-4f0a-9d53-0e2b7c9a1f64-S{index}");
    let agent = log::Agent {
        agent_id: agent_id.clone(),
        state: log::AgentState::Admitted as i32,
        info_payload: info.encode_to_vec().into(),
        address: format!(
            "10.{}.{}.{}:5051",
            index >> 16,
            index >> 8 & 255,
            index & 255
        ),
        version: "1.12.0".into(),
        capabilities: ["MULTI_ROLE", "HIERARCHICAL_ROLE", "RESERVATION_REFINEMENT"]
            .map(str::to_owned)
            .to_vec(),
        boot_id: format!("boot-{index}"),
        total,
        ..Default::default()
    };
    apply(
        state,
        Kind::PutAgent(Box::new(log::PutAgent { agent: Some(agent) })),
    );
    agent_id
}

fn put_task(state: &mut ClusterState, agent_id: &str, framework_id: &str, index: usize) {
    let resources = Resources::parse("cpus:0.1;mem:32", "*").expect("resources");
    let resources = resources.allocate(&"*".into()).to_wire();
    let task = log::Task {
        framework_id: framework_id.to_owned(),
        task_id: format!("task-{index}"),
        agent_id: agent_id.to_owned(),
        container_id: format!("0e2b7c9a-5c1b-4f0a-9d53-{index:012}"),
        task_info_payload: vec![7; 300].into(),
        resources,
        role: "*".into(),
        state: wire::TaskState::TaskRunning as i32,
        statuses: vec![log::TaskStatus::default()],
        ..Default::default()
    };
    let launch = log::LaunchTask {
        task: Some(task),
        executor: None,
        command: None,
    };
    apply(state, Kind::LaunchTask(Box::new(launch)));
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter_map(|it| it.parse().ok());
    let agents: usize = arguments.next().unwrap_or(40_000);
    let tasks: usize = arguments.next().unwrap_or(10);
    let mut state = ClusterState::new();
    apply(
        &mut state,
        Kind::FormCluster(log::FormCluster {
            cluster_id: "cluster".into(),
            incarnation: 1,
            wall_time: 0.0,
        }),
    );
    for index in 0..10 {
        let info = wire::FrameworkInfo {
            user: "u".into(),
            name: format!("f{index}"),
            id: Some(wire::FrameworkId {
                value: format!("f{index}"),
            }),
            ..Default::default()
        };
        let framework = log::Framework {
            framework_id: format!("f{index}"),
            info_payload: info.encode_to_vec().into(),
            ..Default::default()
        };
        let framework = Some(framework);
        apply(
            &mut state,
            Kind::PutFramework(Box::new(log::PutFramework { framework })),
        );
    }
    for agent in 0..agents {
        let agent_id = put_agent(&mut state, agent);
        for task in 0..tasks {
            let framework = format!("f{}", (agent + task) % 10);
            put_task(&mut state, &agent_id, &framework, agent * tasks + task);
        }
    }
    let records = agents * (tasks + 1);
    let report = |label: &str, start: CpuTime| {
        let elapsed_ns = start.elapsed();
        let ns_per_record = elapsed_ns / records as f64;
        println!(
            "{label:<28} {:>9.1} ms {ns_per_record:>8.0} ns per record",
            elapsed_ns / 1e6
        );
    };
    println!("{records} agent and task records");
    let start = CpuTime::now();
    state.hash();
    report("hash the state", start);
    let start = CpuTime::now();
    let copy = state.clone();
    report("clone the state", start);
    let start = CpuTime::now();
    let (machine, output) = Machine::recover(
        copy,
        2,
        Instant(0),
        WallTime(0.0),
        7,
        "m2",
        MachineConfig {
            cluster_id: "cluster".into(),
            ..MachineConfig::default()
        },
    );
    report("recover the state machine", start);
    assert!(!output.operations.is_empty());
    let start = CpuTime::now();
    drop(machine);
    report("drop the state machine", start);
}
