//! Invalid requests from frameworks and operators. Each is well-formed, and the leader rejects each
//! for a different reason. A client cycles through them in order.

use crate::{
    core::SimContext,
    framework::FrameworkStore,
    offer_strategies::{self, OfferResponse},
    random::SimRng,
    workload::TaskPlan,
};
use tepui_master_machine::input::OperatorRequest;
use tepui_model::{
    Principal, Resources, Role, Scalar,
    operation::{OfferOperation, OperationKind},
    resources::{DiskInfo, DiskSource, Reservation, Resource},
    wire::{self, offer::operation::Type, resource::disk_info::source::Type as DiskType},
};

/// Edits that each turn a valid launch into an invalid one.
const INVALID_LAUNCHES: &[fn(&mut wire::offer::Operation)] = &[
    |it| task(it).agent_id.value = "no agent".to_owned(),
    |it| task(it).command = None,
    |it| task(it).resources.clear(),
    // If one launch in a call cannot be parsed, none of the call's tasks runs.
    |it| task(it).resources[0].scalar = Some(wire::value::Scalar { value: -1.0 }),
    |it| task(it).max_completion_time = Some(wire::DurationInfo { nanoseconds: -1 }),
    |it| task(it).check = Some(wire::CheckInfo::default()),
    |it| task(it).health_check = Some(wire::HealthCheck::default()),
    |it| task(it).executor = Some(wire::ExecutorInfo::default()),
    |it| {
        let limit = wire::value::Scalar { value: 9.0 };
        task(it).limits = [("cpus".to_owned(), limit)].into();
    },
    // A launch may not have an operation ID: tasks have their own status updates.
    |it| it.id = Some(operation_id()),
    // The executor of a task group lacks a disk.
    |it| {
        let tasks = it.launch.take().unwrap_or_default().task_infos;
        it.r#type = Some(Type::LaunchGroup as i32);
        it.launch_group = Some(wire::offer::operation::LaunchGroup {
            executor: wire::ExecutorInfo {
                r#type: Some(wire::executor_info::Type::Default as i32),
                executor_id: wire::ExecutorId {
                    value: "group".to_owned(),
                },
                framework_id: None,
                resources: tasks[0].resources.clone(),
                ..wire::ExecutorInfo::default()
            },
            task_group: wire::TaskGroupInfo { tasks },
        });
    },
];

/// Invalid offer operations. Each is given more reserved disk than any agent has.
const INVALID_OPERATIONS: &[fn(Resource) -> OperationKind] = &[
    |it| OperationKind::Reserve {
        source: Resources::new(),
        resources: it.into(),
    },
    |_| OperationKind::Unreserve {
        resources: Resources::new(),
    },
    |it| OperationKind::Destroy { volumes: it.into() },
    |it| OperationKind::GrowVolume {
        volume: it.clone(),
        addition: it,
    },
    // Agents do not support resource provider disks.
    |mut it| {
        let source = wire::resource::disk_info::Source {
            r#type: DiskType::Raw as i32,
            ..wire::resource::disk_info::Source::default()
        };
        it.provider_id = Some("provider".into());
        OperationKind::CreateDisk {
            source: it.with_disk(DiskInfo {
                persistence: None,
                volume: None,
                source: Some(DiskSource::from_wire(&source)),
            }),
            target_type: DiskType::Mount,
            target_profile: Some("profile".to_owned()),
        }
    },
];

fn task(operation: &mut wire::offer::Operation) -> &mut wire::TaskInfo {
    &mut operation.launch.get_or_insert_default().task_infos[0]
}

fn operation_id() -> wire::OperationId {
    wire::OperationId {
        value: "mistake".to_owned(),
    }
}

/// Responds to an offer with the next invalid call.
pub(crate) fn respond_to_offer(
    core: &mut SimContext,
    number: usize,
    principal: &str,
    store: &mut FrameworkStore,
    random: &mut SimRng,
    offer: &wire::Offer,
) -> OfferResponse {
    let owner = Reservation::dynamic(
        Role::from(offer_strategies::role_of(offer)),
        Some(Principal::from(principal)),
    );
    let disk = Resource::scalar("disk", Scalar::from_units(1 << 30)).with_reservation(owner);
    store.tasks_created += 1;
    let case =
        store.tasks_created as usize % (INVALID_LAUNCHES.len() + INVALID_OPERATIONS.len() + 1);
    let mut offer_ids = vec![offer.id.clone()];
    let mut tasks = Vec::new();
    let operation = match INVALID_OPERATIONS.get(case) {
        Some(kind) => OfferOperation {
            id: Some("mistake".into()),
            kind: kind(disk),
        }
        .to_wire(),
        None => {
            let name = format!("t{number}-{}", store.tasks_created);
            let plan = TaskPlan {
                cpus: 100,
                mem: 32,
                ..TaskPlan::draw(
                    random,
                    name,
                    number,
                    offer_strategies::agent_index_of(offer),
                )
            };
            let mut launch = offer_strategies::launch_operation(&plan, offer, None);
            match INVALID_LAUNCHES.get(case - INVALID_OPERATIONS.len()) {
                Some(invalidate) => invalidate(&mut launch),
                None => offer_ids.push(offer.id.clone()),
            }
            let name = offer_strategies::register_task(core, store, offer, plan);
            core.checkers.tasks.mark_invalid(&name);
            tasks.push(name);
            launch
        }
    };
    let call = offer_strategies::accept_or_decline(core, offer_ids, vec![operation], 0.0);
    OfferResponse { call, tasks }
}

/// Operator requests that the master must reject.
pub(crate) const INVALID_OPERATOR_REQUESTS: &[fn() -> OperatorRequest] = &[
    || OperatorRequest::RaiseClusterVersion { version: 0 },
    || OperatorRequest::RaiseClusterVersion { version: u64::MAX },
    || OperatorRequest::Teardown {
        framework_id: "no framework".into(),
    },
    || OperatorRequest::MarkAgentGone {
        agent_id: "no agent".into(),
    },
    || OperatorRequest::DrainAgent {
        agent_id: "no agent".into(),
        max_grace_period_ns: None,
        mark_gone: false,
    },
    || OperatorRequest::KillTask {
        framework_id: "no framework".into(),
        task_id: "no task".into(),
    },
    || OperatorRequest::AgentOperation {
        agent_id: "no agent".into(),
        operation: Box::default(),
    },
    || weights(&[]),
    || weights(&[("d", 1), ("d", 2)]),
    || weights(&[("d", 0)]),
    || weights(&[("d//e", 1)]),
    || quotas(&[("*", Some(1), None)]),
    || quotas(&[("d", Some(1), None), ("d", Some(1), None)]),
    || quotas(&[("d", Some(1), Some(2))]),
    || quotas(&[("d", Some(1), None), ("d/e", Some(2), None)]),
    || quotas(&[("d", None, Some(1)), ("d/e", None, Some(2))]),
    || quotas(&[("d", None, Some(1 << 20))]),
    || OperatorRequest::StartMaintenance {
        machines: Vec::new(),
    },
    || OperatorRequest::StartMaintenance {
        machines: vec![machine_id("nowhere", None), machine_id("nowhere", None)],
    },
    || OperatorRequest::StartMaintenance {
        machines: vec![wire::MachineId::default()],
    },
    || OperatorRequest::StopMaintenance {
        machines: vec![machine_id("nowhere", Some("10.0.0.300"))],
    },
    || schedule(&[(&[], 1)]),
    || schedule(&[(&["host0"], -1)]),
    || schedule(&[(&["host0"], 1), (&["host0"], 1)]),
];

fn weights(weights: &[(&str, u64)]) -> OperatorRequest {
    let weights = weights.iter().map(|(role, it)| ((*role).to_owned(), *it));
    OperatorRequest::UpdateWeights {
        weights: weights.collect(),
    }
}

/// Builds a quota update from `(role, limit, guarantee)` tuples.
fn quotas(quotas: &[(&str, Option<u64>, Option<u64>)]) -> OperatorRequest {
    let configs = quotas.iter();
    let configs = configs.map(|(role, limit, guarantee)| quota(role, *limit, *guarantee));
    OperatorRequest::UpdateQuota {
        force: false,
        configs: configs.collect(),
    }
}

/// Builds a role's quota, with the limit and guarantee in whole CPUs.
pub(crate) fn quota(
    role: &str,
    limit: Option<u64>,
    guarantee: Option<u64>,
) -> wire::quota::QuotaConfig {
    let cpus = |it: Option<u64>| {
        let amount = it.map(|it| wire::value::Scalar { value: it as f64 });
        amount.into_iter().map(|it| ("cpus".to_owned(), it))
    };
    wire::quota::QuotaConfig {
        role: role.to_owned(),
        limits: cpus(limit).collect(),
        guarantees: cpus(guarantee).collect(),
    }
}

fn machine_id(hostname: &str, ip: Option<&str>) -> wire::MachineId {
    wire::MachineId {
        hostname: Some(hostname.to_owned()),
        ip: ip.map(str::to_owned),
    }
}

/// Builds a maintenance schedule from each window's host names and duration.
fn schedule(windows: &[(&[&str], i64)]) -> OperatorRequest {
    let window = |(machines, nanoseconds): &(&[&str], i64)| wire::maintenance::Window {
        machine_ids: machines.iter().map(|it| machine_id(it, None)).collect(),
        unavailability: wire::Unavailability {
            start: wire::TimeInfo { nanoseconds: 1 },
            duration: Some(wire::DurationInfo {
                nanoseconds: *nanoseconds,
            }),
        },
    };
    let windows = windows.iter().map(window).collect();
    OperatorRequest::UpdateMaintenanceSchedule {
        schedule: wire::maintenance::Schedule { windows },
    }
}
