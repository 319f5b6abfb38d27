//! How long the machine of services needs: `pace APPS INSTANCES_PER_APP`.
//!
//! Deploys so many apps, and prints the processor time of what a client and a new leader wait for.

use serde_json::json;
use std::collections::BTreeMap;
use tepui_driver_machine::{Input, Moment, Output, Row, Scheduler, Ticket, Timestamp, Write};
use tepui_marathon_machine::{
    Ask, Note, PathId, Reply, Services, Settings,
    command::{Change, Origin},
};
use tepui_model::{
    Resources,
    time::Instant,
    wire::{self, TaskInfo, TaskState, TaskStatus},
};

/// Time on a processor: other work on the machine does not count.
fn clock() -> u64 {
    let text = std::fs::read_to_string("/proc/self/schedstat").expect("Linux");
    let first = text.split(' ').next().and_then(|it| it.parse().ok());
    first.expect("nanoseconds")
}

struct World {
    services: Services,
    rows: BTreeMap<String, Row>,
    now: Moment,
    steps: u32,
    spent: u64,
}

impl World {
    fn step(&mut self, input: Input<Ask>) -> Output<Reply, Note> {
        let began = clock();
        let mut output = self.services.step(self.now, input);
        self.spent += clock() - began;
        self.steps += 1;
        self.services.room().note(&output.write);
        for write in output.write.drain(..) {
            match write {
                Write::Put(row) => drop(self.rows.insert(row.name.clone(), row)),
                Write::Remove(name) => drop(self.rows.remove(&name)),
            }
        }
        output
    }

    fn ask(&mut self, change: Change) {
        let ask = Ask {
            change,
            force: false,
            dry_run: false,
            queue: false,
            origin: Origin::default(),
        };
        let output = self.step(Input::Ask(Ticket(1), ask));
        let reply = output.reply.first().map(|(_, it)| it);
        assert!(matches!(reply, Some(Reply::Deploys { .. })), "{reply:?}");
    }

    /// What the last steps took.
    fn report(&mut self, what: &str) {
        let (spent, steps) = (self.spent as f64 / 1e6, self.steps);
        println!("{what:<44} {spent:>9.2} ms in {steps} steps");
        (self.spent, self.steps) = (0, 0);
    }
}

/// One after the other, each with room for a hundred tasks.
fn offer(number: usize) -> wire::Offer {
    let resources = Resources::parse("cpus:10;mem:10000;disk:10000;ports:[31000-31999]", "*");
    let resources = resources.expect("resources").allocate(&"*".into());
    wire::Offer {
        id: wire::OfferId {
            value: format!("O{number}"),
        },
        agent_id: wire::AgentId {
            value: format!("8d2f4a0e-5c1b-4f0a-9d53-0e2b7c9a1f64-S{number}"),
        },
        hostname: format!("host-{number}.example.org"),
        resources: resources.to_wire(),
        allocation_info: Some(wire::resource::AllocationInfo {
            role: Some("*".into()),
        }),
        ..wire::Offer::default()
    }
}

fn running(task: &TaskInfo) -> Input<Ask> {
    Input::Status(Box::new(TaskStatus {
        task_id: task.task_id.clone(),
        agent_id: Some(task.agent_id.clone()),
        state: TaskState::TaskRunning as i32,
        ..TaskStatus::default()
    }))
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter_map(|it| it.parse().ok());
    let apps: usize = arguments.next().unwrap_or(1000);
    let instances: usize = arguments.next().unwrap_or(10);
    let settings = Settings {
        max_instances_per_offer: Some(100),
        ..Settings::default()
    };
    let now = Moment {
        at: Instant::ZERO,
        wall: Timestamp(1_767_225_600_000),
    };
    let mut world = World {
        services: Services::birth(settings.clone(), Vec::new(), now, 1).expect("a birth"),
        rows: BTreeMap::new(),
        now,
        steps: 0,
        spent: 0,
    };
    let _ = world.step(Input::Subscribed {
        framework: wire::FrameworkId {
            value: "framework".into(),
        },
        region: None,
    });
    let update = |id: String, body: serde_json::Value| Change::Update {
        app: PathId::new(&id),
        body: body.into(),
        partial: true,
        create: true,
    };
    let body = json!({"cmd": "sleep 1000", "cpus": 0.01, "mem": 8, "instances": instances});
    for app in 0..apps {
        world.ask(update(format!("/group{}/app{app}", app % 10), body.clone()));
    }
    world.report("apps are made");
    let (mut launched, mut offers) = (Vec::new(), 0);
    while launched.len() < apps * instances {
        let some = (offers..offers + 100).map(offer).collect();
        offers += 100;
        let calls = world.step(Input::Offers(some)).call;
        let accepts = calls.into_iter().filter_map(|it| it.accept);
        let launches = accepts.flat_map(|it| it.operations);
        let launches = launches.filter_map(|it| it.launch);
        launched.extend(launches.flat_map(|it| it.task_infos));
    }
    world.report("instances are launched");
    for task in &launched {
        let _ = world.step(running(task));
    }
    world.report("they run");
    for app in 0..apps.min(100) {
        let body = json!({"instances": instances + 1});
        world.ask(update(format!("/group{}/app{app}", app % 10), body));
    }
    world.report("apps are scaled");
    let rows: Vec<Row> = world.rows.into_values().collect();
    let bytes: usize = rows.iter().map(|it| it.name.len() + it.value.len()).sum();
    println!("{} rows with {bytes} bytes", rows.len());
    for _ in 0..3 {
        let (rows, began) = (rows.clone(), clock());
        let services = Services::birth(settings.clone(), rows, now, 2).expect("a birth");
        println!("a birth: {:.1} ms", (clock() - began) as f64 / 1e6);
        drop(services);
    }
}
