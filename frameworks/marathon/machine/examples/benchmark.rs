//! CPU benchmark of the Marathon state machine. Usage: `benchmark APPS INSTANCES_PER_APP`.
//!
//! Deploys the given number of apps and prints the CPU time of the operations that a client or a
//! new leader waits for.

use serde_json::json;
use std::collections::BTreeMap;
use tepui_framework_machine::{
    Now, RecordWrite, RequestId, Scheduler, SchedulerInput, SchedulerOutput, StoredRecord,
    Timestamp,
};
use tepui_marathon_machine::{
    CommandReply, MarathonCommand, MarathonScheduler, PathId, Settings, TimestampedEvent,
    command::{RequestOrigin, RequestedChange},
};
use tepui_model::{
    Resources,
    time::Instant,
    wire::{self, TaskInfo, TaskState, TaskStatus},
};

/// Returns the CPU time of this process in nanoseconds, which excludes other load on the host.
fn cpu_time_nanos() -> u64 {
    let schedstat = std::fs::read_to_string("/proc/self/schedstat").expect("Linux");
    let first = schedstat.split(' ').next().and_then(|it| it.parse().ok());
    first.expect("nanoseconds")
}

struct Harness {
    services: MarathonScheduler,
    records: BTreeMap<String, StoredRecord>,
    now: Now,
    steps: u32,
    cpu_nanos: u64,
}

impl Harness {
    fn step(
        &mut self,
        input: SchedulerInput<MarathonCommand>,
    ) -> SchedulerOutput<CommandReply, TimestampedEvent> {
        let started_at = cpu_time_nanos();
        let mut output = self.services.step(self.now, input);
        self.cpu_nanos += cpu_time_nanos() - started_at;
        self.steps += 1;
        self.services.storage_quota().apply_writes(&output.writes);
        for write in output.writes.drain(..) {
            match write {
                RecordWrite::Put(record) => drop(self.records.insert(record.name.clone(), record)),
                RecordWrite::Remove(name) => drop(self.records.remove(&name)),
            }
        }
        output
    }

    fn submit(&mut self, change: RequestedChange) {
        let command = MarathonCommand {
            change,
            force: false,
            dry_run: false,
            options: Default::default(),
            queue: false,
            origin: RequestOrigin::default(),
        };
        let output = self.step(SchedulerInput::Command(RequestId(1), command));
        let reply = output.replies.first().map(|(_, it)| it);
        assert!(
            matches!(reply, Some(CommandReply::DeploymentStarted { .. })),
            "{reply:?}"
        );
    }

    /// Prints the CPU time of the steps since the last report and resets the counters.
    fn report(&mut self, phase: &str) {
        let (spent, steps) = (self.cpu_nanos as f64 / 1e6, self.steps);
        println!("{phase:<44} {spent:>9.2} ms in {steps} steps");
        (self.cpu_nanos, self.steps) = (0, 0);
    }
}

/// Builds an offer from agent number `index`, with enough resources for 100 tasks.
fn make_offer(index: usize) -> wire::Offer {
    let resources = Resources::parse("cpus:10;mem:10000;disk:10000;ports:[31000-31999]", "*");
    let resources = resources.expect("resources").allocate(&"*".into());
    wire::Offer {
        id: wire::OfferId {
            value: format!("O{index}"),
        },
        agent_id: wire::AgentId {
            value: format!("8d2f4a0e-5c1b-4f0a-9d53-0e2b7c9a1f64-S{index}"),
        },
        hostname: format!("host-{index}.example.org"),
        resources: resources.to_wire(),
        allocation_info: Some(wire::resource::AllocationInfo {
            role: Some("*".into()),
        }),
        ..wire::Offer::default()
    }
}

fn running_update(task: &TaskInfo) -> SchedulerInput<MarathonCommand> {
    SchedulerInput::StatusUpdate(Box::new(TaskStatus {
        task_id: task.task_id.clone(),
        agent_id: Some(task.agent_id.clone()),
        state: TaskState::TaskRunning as i32,
        ..TaskStatus::default()
    }))
}

fn main() {
    let mut args = std::env::args().skip(1).filter_map(|it| it.parse().ok());
    let apps: usize = args.next().unwrap_or(1000);
    let instances: usize = args.next().unwrap_or(10);
    let settings = Settings {
        max_instances_per_offer: Some(100),
        // No master reports that there is no load balancer.
        drain_timeout: std::time::Duration::ZERO,
        ..Settings::default()
    };
    let now = Now {
        monotonic: Instant::ZERO,
        wall: Timestamp(1_767_225_600_000),
    };
    let mut world = Harness {
        services: MarathonScheduler::recover(settings.clone(), Vec::new(), now, 1)
            .expect("recovery should succeed"),
        records: BTreeMap::new(),
        now,
        steps: 0,
        cpu_nanos: 0,
    };
    let _ = world.step(SchedulerInput::Subscribed {
        framework_id: wire::FrameworkId {
            value: "framework".into(),
        },
        region: None,
    });
    let update = |id: String, body: serde_json::Value| RequestedChange::UpdateApp {
        app: PathId::new(&id),
        body: body.into(),
        partial: true,
        create: true,
    };
    let body = json!({"cmd": "sleep 1000", "cpus": 0.01, "mem": 8, "instances": instances});
    for app in 0..apps {
        world.submit(update(format!("/group{}/app{app}", app % 10), body.clone()));
    }
    world.report("create apps");
    let (mut launched, mut offers) = (Vec::new(), 0);
    while launched.len() < apps * instances {
        let batch = (offers..offers + 100).map(make_offer).collect();
        offers += 100;
        let calls = world.step(SchedulerInput::Offers(batch)).calls;
        let accepts = calls.into_iter().filter_map(|it| it.accept);
        let launches = accepts.flat_map(|it| it.operations);
        let launches = launches.filter_map(|it| it.launch);
        launched.extend(launches.flat_map(|it| it.task_infos));
    }
    world.report("launch instances");
    for task in &launched {
        let _ = world.step(running_update(task));
    }
    world.report("handle TASK_RUNNING updates");
    for app in 0..apps.min(100) {
        let body = json!({"instances": instances + 1});
        world.submit(update(format!("/group{}/app{app}", app % 10), body));
    }
    world.report("scale apps");
    let records: Vec<StoredRecord> = world.records.into_values().collect();
    let bytes: usize = records
        .iter()
        .map(|it| it.name.len() + it.value.len())
        .sum();
    println!("{} records, {bytes} bytes", records.len());
    for _ in 0..3 {
        let (records, started_at) = (records.clone(), cpu_time_nanos());
        let services = MarathonScheduler::recover(settings.clone(), records, now, 2)
            .expect("recovery should succeed");
        println!(
            "recovery: {:.1} ms",
            (cpu_time_nanos() - started_at) as f64 / 1e6
        );
        drop(services);
    }
}
