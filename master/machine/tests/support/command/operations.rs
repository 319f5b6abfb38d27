//! Scenario commands for offer operations, and their tasks and resources.

use tepui_model::id::Principal;
use tepui_model::resources::{DiskInfo, Persistence, Reservation, Resource, Resources, Scalar};
use tepui_model::wire::{self, offer::operation};

use super::CommandArgs;

/// Parses `launch ID RES [agent=] [executor=] [cpus=-1] [nocommand]`, `group ID RES ...`, or a
/// reservation or volume operation.
pub fn offer_operation(text: &str) -> wire::offer::Operation {
    let args = CommandArgs::parse(text);
    let mut operation = wire::offer::Operation {
        id: args.get("opid").map(|it| wire::OperationId {
            value: it.to_owned(),
        }),
        ..wire::offer::Operation::default()
    };
    let kind = match args.arg(0) {
        "launch" => {
            let tasks = args
                .arg(1)
                .split(',')
                .map(|id| task_info(id, args.arg(2), &args));
            operation.launch = Some(operation::Launch {
                task_infos: tasks.collect(),
            });
            operation::Type::Launch
        }
        "group" => {
            let tasks = args
                .arg(1)
                .split(',')
                .map(|id| task_info(id, args.arg(2), &args));
            operation.launch_group = Some(operation::LaunchGroup {
                executor: wire::ExecutorInfo {
                    r#type: Some(wire::executor_info::Type::Default as i32),
                    executor_id: wire::ExecutorId {
                        value: "default".to_owned(),
                    },
                    framework_id: args.get("fw").map(|it| wire::FrameworkId {
                        value: it.to_owned(),
                    }),
                    resources: Resources::parse("cpus:0.1;mem:32;disk:1", "*")
                        .expect("valid")
                        .to_wire(),
                    ..wire::ExecutorInfo::default()
                },
                task_group: wire::TaskGroupInfo {
                    tasks: tasks.collect(),
                },
            });
            operation::Type::LaunchGroup
        }
        "reserve" => {
            operation.reserve = Some(operation::Reserve {
                resources: reserved_resources(&args).to_wire(),
                ..operation::Reserve::default()
            });
            operation::Type::Reserve
        }
        "unreserve" => {
            operation.unreserve = Some(operation::Unreserve {
                resources: reserved_resources(&args).to_wire(),
            });
            operation::Type::Unreserve
        }
        "create" => {
            operation.create = Some(operation::Create {
                volumes: volume(&args).to_wire(),
            });
            operation::Type::Create
        }
        "destroy" => {
            operation.destroy = Some(operation::Destroy {
                volumes: volume(&args).to_wire(),
            });
            operation::Type::Destroy
        }
        "grow" => {
            let addition = Resources::from(reserved_scalar(
                "disk",
                args.number("by").expect("by"),
                &args,
            ));
            operation.grow_volume = Some(operation::GrowVolume {
                volume: volume(&args).to_wire().remove(0),
                addition: addition.to_wire().remove(0),
            });
            operation::Type::GrowVolume
        }
        "shrink" => {
            operation.shrink_volume = Some(operation::ShrinkVolume {
                volume: volume(&args).to_wire().remove(0),
                subtract: wire::value::Scalar {
                    value: args.number("by").expect("by"),
                },
            });
            operation::Type::ShrinkVolume
        }
        other => panic!("unknown operation {other}"),
    };
    operation.r#type = Some(kind as i32);
    operation
}

pub(super) fn revocable(text: &str) -> Resources {
    let mut resources = Resources::default();
    for it in Resources::parse(text, "*").expect("resources").iter() {
        let revocable = Resource {
            revocable: true,
            ..it.clone()
        };
        resources.add(&revocable.into());
    }
    resources
}

#[allow(deprecated)] // `source` is part of the comparison of executors
pub(super) fn task_info(id: &str, resources: &str, args: &CommandArgs<'_>) -> wire::TaskInfo {
    let mut all = match resources {
        "none" => Vec::new(),
        text => Resources::parse(text, "*").expect("resources").to_wire(),
    };
    if let Some(value) = args.number("cpus") {
        let mut cpus = Resource::scalar("cpus", Scalar::from_units(1)).to_wire();
        cpus.scalar = Some(wire::value::Scalar { value });
        all.push(cpus);
    }
    if let Some(text) = args.get("revocable") {
        all.extend(revocable(text).to_wire());
    }
    if args.get("volume").is_some() {
        all.extend(volume(args).to_wire());
    }
    if args.get("role").is_some() && args.get("volume").is_none() {
        all = reserve_all(Resources::parse(resources, "*").expect("resources"), args).to_wire();
    }
    let command = wire::CommandInfo {
        value: Some("true".to_owned()),
        user: args.get("user").map(str::to_owned),
        ..wire::CommandInfo::default()
    };
    let label = |key: &str, option: &str| {
        Some(wire::Label {
            key: key.to_owned(),
            value: Some(args.get(option)?.to_owned()),
        })
    };
    let labels = [label("priority", "priority"), label("tepui.gang", "gang")];
    let labels: Vec<_> = labels.into_iter().flatten().collect();
    wire::TaskInfo {
        name: id.to_owned(),
        labels: (!labels.is_empty()).then_some(wire::Labels { labels }),
        task_id: wire::TaskId {
            value: id.to_owned(),
        },
        agent_id: wire::AgentId {
            value: args.get("agent").unwrap_or("m1-S0").to_owned(),
        },
        resources: all,
        command: (args.get("executor").is_none() && args.get("nocommand").is_none())
            .then(|| command.clone()),
        executor: args.get("executor").map(|executor| wire::ExecutorInfo {
            executor_id: wire::ExecutorId {
                value: executor.to_owned(),
            },
            command: Some(command),
            source: args.get("source").map(str::to_owned),
            resources: Resources::parse("cpus:0.5;mem:32", "*")
                .expect("valid")
                .to_wire(),
            ..wire::ExecutorInfo::default()
        }),
        kill_policy: args.number("grace").map(|nanoseconds| wire::KillPolicy {
            grace_period: Some(wire::DurationInfo { nanoseconds }),
        }),
        ..wire::TaskInfo::default()
    }
}

fn reservation(args: &CommandArgs<'_>) -> Reservation {
    Reservation::dynamic(
        args.get("role").expect("role").into(),
        args.get("principal").map(Principal::from),
    )
}

fn reserve_all(resources: Resources, args: &CommandArgs<'_>) -> Resources {
    resources.push_reservation(&reservation(args))
}

pub(super) fn reserved_resources(args: &CommandArgs<'_>) -> Resources {
    reserve_all(Resources::parse(args.arg(1), "*").expect("resources"), args)
}

fn reserved_scalar(name: &str, amount: i64, args: &CommandArgs<'_>) -> Resource {
    Resource::scalar(name, Scalar::from_units(amount)).with_reservation(reservation(args))
}

pub(super) fn volume(args: &CommandArgs<'_>) -> Resources {
    let size = args.number("size").unwrap_or(64);
    let mut volume = reserved_scalar("disk", size, args).with_disk(DiskInfo {
        persistence: Some(Persistence {
            id: args.get("volume").expect("volume").into(),
            principal: args.get("principal").map(Principal::from),
        }),
        volume: Some(wire::Volume {
            mode: wire::volume::Mode::Rw as i32,
            container_path: "data".to_owned(),
            ..wire::Volume::default()
        }),
        source: None,
    });
    volume.shared = args.get("shared").is_some();
    volume.into()
}
