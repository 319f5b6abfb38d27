//! Operations on offers, with their tasks and resources.

use tepui_model::id::Principal;
use tepui_model::resources::{DiskInfo, Persistence, Reservation, Resource, Resources, Scalar};
use tepui_model::wire::{self, offer::operation};

use super::Words;

/// `launch ID RES [agent=] [executor=] [cpus=-1] [nocommand]`, `group ID RES ...`, and
/// the conversions.
pub fn offer_operation(text: &str) -> wire::offer::Operation {
    let words = Words::parse(text);
    let mut operation = wire::offer::Operation {
        id: words.get("opid").map(|it| wire::OperationId {
            value: it.to_owned(),
        }),
        ..wire::offer::Operation::default()
    };
    let kind = match words.plain(0) {
        "launch" => {
            let tasks = words
                .plain(1)
                .split(',')
                .map(|id| task_info(id, words.plain(2), &words));
            operation.launch = Some(operation::Launch {
                task_infos: tasks.collect(),
            });
            operation::Type::Launch
        }
        "group" => {
            let tasks = words
                .plain(1)
                .split(',')
                .map(|id| task_info(id, words.plain(2), &words));
            operation.launch_group = Some(operation::LaunchGroup {
                executor: wire::ExecutorInfo {
                    r#type: Some(wire::executor_info::Type::Default as i32),
                    executor_id: wire::ExecutorId {
                        value: "default".to_owned(),
                    },
                    framework_id: words.get("fw").map(|it| wire::FrameworkId {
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
                resources: reserved(&words).to_wire(),
                ..operation::Reserve::default()
            });
            operation::Type::Reserve
        }
        "unreserve" => {
            operation.unreserve = Some(operation::Unreserve {
                resources: reserved(&words).to_wire(),
            });
            operation::Type::Unreserve
        }
        "create" => {
            operation.create = Some(operation::Create {
                volumes: volume(&words).to_wire(),
            });
            operation::Type::Create
        }
        "destroy" => {
            operation.destroy = Some(operation::Destroy {
                volumes: volume(&words).to_wire(),
            });
            operation::Type::Destroy
        }
        "grow" => {
            let addition = Resources::from(reserved_one(
                "disk",
                words.number("by").expect("by"),
                &words,
            ));
            operation.grow_volume = Some(operation::GrowVolume {
                volume: volume(&words).to_wire().remove(0),
                addition: addition.to_wire().remove(0),
            });
            operation::Type::GrowVolume
        }
        "shrink" => {
            operation.shrink_volume = Some(operation::ShrinkVolume {
                volume: volume(&words).to_wire().remove(0),
                subtract: wire::value::Scalar {
                    value: words.number("by").expect("by"),
                },
            });
            operation::Type::ShrinkVolume
        }
        other => panic!("no operation {other}"),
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

#[allow(deprecated)] // `source` takes part in the comparison of executors
pub(super) fn task_info(id: &str, resources: &str, words: &Words<'_>) -> wire::TaskInfo {
    let mut all = match resources {
        "none" => Vec::new(),
        text => Resources::parse(text, "*").expect("resources").to_wire(),
    };
    if let Some(value) = words.number("cpus") {
        let mut cpus = Resource::scalar("cpus", Scalar::from_units(1)).to_wire();
        cpus.scalar = Some(wire::value::Scalar { value });
        all.push(cpus);
    }
    if let Some(text) = words.get("revocable") {
        all.extend(revocable(text).to_wire());
    }
    if words.get("volume").is_some() {
        all.extend(volume(words).to_wire());
    }
    if words.get("role").is_some() && words.get("volume").is_none() {
        all = reserved_all(Resources::parse(resources, "*").expect("resources"), words).to_wire();
    }
    let command = wire::CommandInfo {
        value: Some("true".to_owned()),
        user: words.get("user").map(str::to_owned),
        ..wire::CommandInfo::default()
    };
    let priority = words.get("priority").map(|it| wire::Labels {
        labels: vec![wire::Label {
            key: "priority".to_owned(),
            value: Some(it.to_owned()),
        }],
    });
    wire::TaskInfo {
        name: id.to_owned(),
        labels: priority,
        task_id: wire::TaskId {
            value: id.to_owned(),
        },
        agent_id: wire::AgentId {
            value: words.get("agent").unwrap_or("m1-S0").to_owned(),
        },
        resources: all,
        command: (words.get("executor").is_none() && words.get("nocommand").is_none())
            .then(|| command.clone()),
        executor: words.get("executor").map(|executor| wire::ExecutorInfo {
            executor_id: wire::ExecutorId {
                value: executor.to_owned(),
            },
            command: Some(command),
            source: words.get("source").map(str::to_owned),
            resources: Resources::parse("cpus:0.5;mem:32", "*")
                .expect("valid")
                .to_wire(),
            ..wire::ExecutorInfo::default()
        }),
        kill_policy: words.number("grace").map(|nanoseconds| wire::KillPolicy {
            grace_period: Some(wire::DurationInfo { nanoseconds }),
        }),
        ..wire::TaskInfo::default()
    }
}

fn reservation(words: &Words<'_>) -> Reservation {
    Reservation::dynamic(
        words.get("role").expect("role").into(),
        words.get("principal").map(Principal::from),
    )
}

fn reserved_all(resources: Resources, words: &Words<'_>) -> Resources {
    resources.push_reservation(&reservation(words))
}

pub(super) fn reserved(words: &Words<'_>) -> Resources {
    reserved_all(
        Resources::parse(words.plain(1), "*").expect("resources"),
        words,
    )
}

fn reserved_one(name: &str, amount: i64, words: &Words<'_>) -> Resource {
    Resource::scalar(name, Scalar::from_units(amount)).with_reservation(reservation(words))
}

pub(super) fn volume(words: &Words<'_>) -> Resources {
    let size = words.number("size").unwrap_or(64);
    let mut volume = reserved_one("disk", size, words).with_disk(DiskInfo {
        persistence: Some(Persistence {
            id: words.get("volume").expect("volume").into(),
            principal: words.get("principal").map(Principal::from),
        }),
        volume: Some(wire::Volume {
            mode: wire::volume::Mode::Rw as i32,
            container_path: "data".to_owned(),
            ..wire::Volume::default()
        }),
        source: None,
    });
    volume.shared = words.get("shared").is_some();
    volume.into()
}
