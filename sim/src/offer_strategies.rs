//! Strategies by which simulated frameworks respond to offers.

mod executors;

use crate::{
    agent::DISK,
    clock::SECOND,
    core::SimContext,
    framework::{FrameworkStore, TaskEntry},
    invalid_requests,
    random::SimRng,
    workload::{FrameworkSpec, TaskPlan, WorkloadKind},
};
use tepui_model::{
    Principal, Role, Scalar,
    resources::{DiskInfo, Persistence, Reservation, Resource, Value},
    wire::{
        self,
        offer::operation,
        scheduler::{self, call},
    },
};

/// A framework's record of one of its persistent volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumeUsage {
    /// Number of tasks launched on the volume.
    pub launch_count: u64,
    /// Whether several tasks may use the volume at once.
    pub shared: bool,
}

/// The call that responds to offers, and the ids of the tasks that it launches.
pub(crate) struct OfferResponse {
    pub(crate) call: scheduler::Call,
    pub(crate) tasks: Vec<String>,
}

/// The unreserved resources in a set of offers.
#[derive(Debug, Default)]
struct UnreservedResources {
    cpus: i64,
    mem: i64,
    disk: i64,
    ports: Vec<u64>,
}

impl UnreservedResources {
    fn from_offers(offers: &[wire::Offer]) -> UnreservedResources {
        let mut free = UnreservedResources::default();
        for it in offers
            .iter()
            .flat_map(|it| &it.resources)
            .filter(|it| it.reservations.is_empty())
        {
            let amount = it.scalar.map_or(0.0, |it| it.value);
            match it.name.as_str() {
                "cpus" => free.cpus += (amount * 1000.0).round() as i64,
                "mem" => free.mem += amount.round() as i64,
                "disk" => free.disk += amount.round() as i64,
                "ports" => {
                    let ranges = it.ranges.iter().flat_map(|it| &it.range);
                    free.ports.extend(ranges.flat_map(|it| it.begin..=it.end));
                }
                _ => {}
            }
        }
        free
    }
}

/// Builds the response to one offer.
pub(crate) fn respond_to_offer(
    core: &mut SimContext,
    style: &FrameworkSpec,
    number: usize,
    principal: &str,
    store: &mut FrameworkStore,
    random: &mut SimRng,
    offer: &wire::Offer,
) -> OfferResponse {
    if style.kind == WorkloadKind::Careless && !core.workload_stopped && random.chance(500) {
        return invalid_requests::respond_to_offer(core, number, principal, store, random, offer);
    }
    let pick_refuse_seconds = |random: &mut SimRng| match style.kind {
        WorkloadKind::Picky => 3600.0,
        _ => *random.pick(&[0.0, 1.0, 1.0, 5.0]),
    };
    let mut operations = Vec::new();
    let mut tasks = Vec::new();
    let launch_count = match style.kind {
        _ if core.workload_stopped => 0,
        WorkloadKind::Batch
        | WorkloadKind::Hoarder
        | WorkloadKind::Hostile
        | WorkloadKind::Careless
        | WorkloadKind::Executors => style.max_tasks.saturating_sub(store.tasks.len()).min(4),
        WorkloadKind::Service(count) => count.saturating_sub(store.tasks.len()).min(2),
        WorkloadKind::Reserver
        | WorkloadKind::Silent
        | WorkloadKind::Picky
        | WorkloadKind::Rough
        | WorkloadKind::Services { .. }
        | WorkloadKind::Pods
        | WorkloadKind::Jobs => 0,
    };
    let agent = agent_index_of(offer);
    let mut free = UnreservedResources::from_offers(std::slice::from_ref(offer));
    for _ in 0..launch_count {
        if style.kind == WorkloadKind::Executors {
            if let Some((operation, ids)) =
                executors::draw_launch(core, number, store, random, offer, &mut free)
            {
                operations.push(operation);
                tasks.extend(ids);
            }
            continue;
        }
        store.tasks_created += 1;
        let id = format!("t{number}-{}", store.tasks_created);
        let mut plan = TaskPlan::draw(random, id, number, agent);
        if let WorkloadKind::Service(_) = style.kind {
            plan.runs_for = random.chance(100).then(|| plan.runs_for.unwrap_or(0) * 3);
        }
        if free.cpus < plan.cpus || free.mem < plan.mem {
            continue;
        }
        if random.chance(300) {
            plan.port = free.ports.pop();
        }
        free.cpus -= plan.cpus;
        free.mem -= plan.mem;
        operations.push(launch_operation(&plan, offer, None));
        tasks.push(register_task(core, store, offer, plan));
    }
    if style.kind == WorkloadKind::Reserver {
        let strategy = VolumeStrategy {
            number,
            principal,
            role: &style.role,
            agent,
        };
        strategy.respond_to_offer(
            core,
            store,
            random,
            offer,
            &free,
            &mut operations,
            &mut tasks,
        );
    }
    let refuse_seconds = pick_refuse_seconds(random);
    let call = accept_or_decline(core, vec![offer.id.clone()], operations, refuse_seconds);
    OfferResponse { call, tasks }
}

/// Returns the index of an offer's agent, parsed from its host name.
pub(crate) fn agent_index_of(offer: &wire::Offer) -> usize {
    parse_agent_index(&offer.hostname)
}

pub(crate) fn parse_agent_index(hostname: &str) -> usize {
    let number = hostname.strip_prefix("host");
    let number = number.and_then(|it| it.parse().ok());
    number.unwrap_or(usize::MAX)
}

/// Builds an ACCEPT, or a DECLINE if there are no operations.
pub(crate) fn accept_or_decline(
    core: &mut SimContext,
    offer_ids: Vec<wire::OfferId>,
    operations: Vec<wire::offer::Operation>,
    refuse_seconds: f64,
) -> scheduler::Call {
    core.checkers.offers.on_answer_sent(&offer_ids);
    let filters = Some(wire::Filters {
        refuse_seconds: Some(refuse_seconds),
    });
    if operations.is_empty() {
        scheduler::Call {
            r#type: Some(call::Type::Decline as i32),
            decline: Some(call::Decline { offer_ids, filters }),
            ..scheduler::Call::default()
        }
    } else {
        scheduler::Call {
            r#type: Some(call::Type::Accept as i32),
            accept: Some(call::Accept {
                offer_ids,
                operations,
                filters,
            }),
            ..scheduler::Call::default()
        }
    }
}

/// Returns the role that an offer is allocated to.
pub(crate) fn role_of(offer: &wire::Offer) -> String {
    let allocation = offer.allocation_info.clone().unwrap_or_default();
    allocation.role.unwrap_or_default()
}

/// Returns the agent id and role of an offer.
pub(crate) fn agent_and_role(offer: &wire::Offer) -> (String, String) {
    (offer.agent_id.value.clone(), role_of(offer))
}

/// Builds one response to several offers, which is sometimes invalid on purpose.
pub(crate) fn respond_erratically(
    core: &mut SimContext,
    style: &FrameworkSpec,
    number: usize,
    store: &mut FrameworkStore,
    random: &mut SimRng,
    offers: &[wire::Offer],
) -> OfferResponse {
    let first = &offers[0];
    let offer_ids = offers.iter().map(|it| it.id.clone()).collect();
    // An ACCEPT is valid only if all offers share one agent and role and belong to the framework.
    let is_mixed = offers
        .iter()
        .any(|it| agent_and_role(it) != agent_and_role(first));
    let foreign = if random.chance(100) {
        core.checkers
            .offers
            .find_foreign_offer(&first.framework_id.value)
    } else {
        None
    };
    let mut free = UnreservedResources::from_offers(offers);
    let (mut operations, mut tasks) = (Vec::new(), Vec::new());
    let launch_count = if core.workload_stopped {
        0
    } else {
        style.max_tasks.saturating_sub(store.tasks.len()).min(4)
    };
    for _ in 0..launch_count {
        store.tasks_created += 1;
        let id = format!("t{number}-{}", store.tasks_created);
        let mut plan = TaskPlan::draw(random, id.clone(), number, agent_index_of(first));
        let too_large = random.chance(150);
        if too_large {
            plan.cpus = free.cpus + 100;
        } else if free.cpus < plan.cpus || free.mem < plan.mem {
            continue;
        } else {
            free.cpus -= plan.cpus;
            free.mem -= plan.mem;
        }
        operations.push(launch_operation(&plan, first, None));
        let duplicate = !too_large && random.chance(100);
        if duplicate {
            operations.push(launch_operation(&plan, first, None));
        }
        tasks.push(register_task(core, store, first, plan));
        if too_large || is_mixed || foreign.is_some() {
            core.checkers.tasks.mark_invalid(&id);
        }
        if duplicate {
            core.checkers.tasks.mark_duplicated(&id);
        }
    }
    let refuse_seconds = *random.pick(&[0.0, 1.0, 5.0]);
    let mut call = accept_or_decline(core, offer_ids, operations, refuse_seconds);
    if let Some(accept) = &mut call.accept {
        accept.offer_ids.extend(foreign);
    } else if let Some(decline) = &mut call.decline {
        decline.offer_ids.extend(foreign);
    }
    OfferResponse { call, tasks }
}

/// Registers a task with the checkers and the framework's store before its launch is sent.
pub(crate) fn register_task(
    core: &mut SimContext,
    store: &mut FrameworkStore,
    offer: &wire::Offer,
    plan: TaskPlan,
) -> String {
    let id = plan.id.clone();
    store.tasks.insert(
        id.clone(),
        TaskEntry {
            agent_id: offer.agent_id.value.clone(),
            state: None,
            kill_requested: false,
            kill_acknowledged: false,
        },
    );
    core.checkers
        .tasks
        .on_launch_requested(core.now, &offer.framework_id.value, plan);
    id
}

pub(crate) fn launch_operation(
    plan: &TaskPlan,
    offer: &wire::Offer,
    volume: Option<wire::Resource>,
) -> wire::offer::Operation {
    launch_tasks(vec![task_info(plan, offer, volume)])
}

fn launch_tasks(task_infos: Vec<wire::TaskInfo>) -> wire::offer::Operation {
    wire::offer::Operation {
        r#type: Some(operation::Type::Launch as i32),
        launch: Some(operation::Launch { task_infos }),
        ..wire::offer::Operation::default()
    }
}

fn task_info(
    plan: &TaskPlan,
    offer: &wire::Offer,
    volume: Option<wire::Resource>,
) -> wire::TaskInfo {
    let mut resources = vec![
        Resource::scalar("cpus", Scalar::from_millis(plan.cpus)).to_wire(),
        Resource::scalar("mem", Scalar::from_units(plan.mem)).to_wire(),
    ];
    if let Some(port) = plan.port {
        resources.push(wire::Resource {
            name: "ports".to_owned(),
            r#type: wire::value::Type::Ranges as i32,
            ranges: Some(wire::value::Ranges {
                range: vec![wire::value::Range {
                    begin: port,
                    end: port,
                }],
            }),
            ..wire::Resource::default()
        });
    }
    resources.extend(volume);
    let command = wire::CommandInfo {
        value: Some("true".to_owned()),
        ..wire::CommandInfo::default()
    };
    let checked = plan.first_health_result.is_some();
    wire::TaskInfo {
        name: plan.id.clone(),
        task_id: wire::TaskId {
            value: plan.id.clone(),
        },
        agent_id: offer.agent_id.clone(),
        resources,
        check: checked.then(|| wire::CheckInfo {
            r#type: Some(wire::check_info::Type::Command as i32),
            command: Some(wire::check_info::Command {
                command: command.clone(),
            }),
            ..wire::CheckInfo::default()
        }),
        health_check: checked.then(|| wire::HealthCheck {
            command: Some(command.clone()),
            ..wire::HealthCheck::default()
        }),
        kill_policy: checked.then_some(wire::KillPolicy {
            grace_period: Some(wire::DurationInfo {
                nanoseconds: SECOND as i64,
            }),
        }),
        command: Some(command),
        ..wire::TaskInfo::default()
    }
}

/// The offer strategy of a framework that uses reservations and persistent volumes.
struct VolumeStrategy<'a> {
    number: usize,
    principal: &'a str,
    role: &'a str,
    agent: usize,
}

/// Initial size of a volume.
const VOLUME_SIZE_MB: i64 = 128;
/// Number of tasks launched on a volume before it is destroyed.
const LAUNCHES_PER_VOLUME: u64 = 3;

impl VolumeStrategy<'_> {
    #[allow(clippy::too_many_arguments)] // the inputs and outputs of one response
    fn respond_to_offer(
        &self,
        core: &mut SimContext,
        store: &mut FrameworkStore,
        random: &mut SimRng,
        offer: &wire::Offer,
        free: &UnreservedResources,
        operations: &mut Vec<wire::offer::Operation>,
        tasks: &mut Vec<String>,
    ) {
        let volumes = offer.resources.iter().filter_map(|it| {
            let persistence = it.disk.as_ref()?.persistence.as_ref()?;
            Some((persistence.id.clone(), it.clone()))
        });
        // Unreserve the disk space that shrinking a volume has freed.
        let leftovers = offer.resources.iter();
        for leftover in leftovers.filter(|it| it.disk.is_none() && self.is_own_reservation(it)) {
            operations.push(self.unreserve("rest", leftover.clone()));
        }
        for (id, resource) in volumes.collect::<Vec<_>>() {
            // The volume may belong to another framework in the same role.
            let Some(VolumeUsage {
                launch_count,
                shared,
            }) = store.volumes.get(&id).copied()
            else {
                continue;
            };
            if launch_count >= LAUNCHES_PER_VOLUME || core.workload_stopped && random.chance(300) {
                core.checkers.volumes.on_destroy_requested(&id);
                operations.push(self.destroy(&id, resource.clone()));
                operations.push(self.unreserve(&id, resource));
                continue;
            }
            if !shared && random.chance(300) {
                operations.extend(self.resize(&resource, random.chance(500)));
                return;
            }
            if core.workload_stopped || free.cpus < 500 || free.mem < 64 || store.tasks.len() >= 4 {
                continue;
            }
            // Each task needs half a CPU.
            let count = if shared { (free.cpus / 500).min(3) } else { 1 };
            for _ in 0..count {
                store.tasks_created += 1;
                let mut plan = TaskPlan::draw(
                    random,
                    format!("t{}-{}", self.number, store.tasks_created),
                    self.number,
                    self.agent,
                );
                (plan.cpus, plan.mem, plan.volume) = (500, 16, Some(id.clone()));
                operations.push(launch_operation(&plan, offer, Some(resource.clone())));
                tasks.push(register_task(core, store, offer, plan));
                store.volumes.entry(id.clone()).or_default().launch_count += 1;
            }
            return;
        }
        if core.workload_stopped
            || store.volumes.len() >= 6
            || free.disk < VOLUME_SIZE_MB
            || free.disk > DISK
        {
            return;
        }
        let id = format!("v{}-{}", self.number, store.volumes.len() + 1);
        let shared = random.chance(500);
        store.volumes.insert(
            id.clone(),
            VolumeUsage {
                launch_count: 0,
                shared,
            },
        );
        core.checkers.volumes.on_create_requested(&id, shared);
        let reserved = self.reserved_disk();
        operations.push(wire::offer::Operation {
            r#type: Some(operation::Type::Reserve as i32),
            id: Some(operation_id("reserve", &id)),
            reserve: Some(operation::Reserve {
                resources: vec![reserved.clone().to_wire()],
                ..operation::Reserve::default()
            }),
            ..wire::offer::Operation::default()
        });
        let volume = reserved.with_disk(DiskInfo {
            persistence: Some(Persistence {
                id: id.as_str().into(),
                principal: Some(Principal::from(self.principal)),
            }),
            volume: Some(wire::Volume {
                mode: wire::volume::Mode::Rw as i32,
                container_path: "data".to_owned(),
                ..wire::Volume::default()
            }),
            source: None,
        });
        let volume = Resource { shared, ..volume };
        operations.push(wire::offer::Operation {
            r#type: Some(operation::Type::Create as i32),
            id: Some(operation_id("create", &id)),
            create: Some(operation::Create {
                volumes: vec![volume.to_wire()],
            }),
            ..wire::offer::Operation::default()
        });
    }

    fn reserved_disk(&self) -> Resource {
        Resource::scalar("disk", Scalar::from_units(VOLUME_SIZE_MB)).with_reservation(
            Reservation::dynamic(Role::from(self.role), Some(Principal::from(self.principal))),
        )
    }

    /// Returns whether this framework made the reservation; operators also reserve for its role.
    fn is_own_reservation(&self, resource: &wire::Resource) -> bool {
        let reservation = resource.reservations.last();
        reservation.is_some_and(|it| it.principal.as_deref() == Some(self.principal))
    }

    /// Returns the operations that grow or shrink a volume by half of its initial size.
    fn resize(&self, volume: &wire::Resource, grows: bool) -> Vec<wire::offer::Operation> {
        let half = Scalar::from_units(VOLUME_SIZE_MB / 2);
        let disk = Resource {
            value: Value::Scalar(half),
            ..self.reserved_disk()
        };
        let disk = disk.to_wire();
        if !grows {
            return vec![wire::offer::Operation {
                r#type: Some(operation::Type::ShrinkVolume as i32),
                id: Some(operation_id("shrink", "volume")),
                shrink_volume: Some(operation::ShrinkVolume {
                    volume: volume.clone(),
                    subtract: half.to_wire(),
                }),
                ..wire::offer::Operation::default()
            }];
        }
        let reserve = wire::offer::Operation {
            r#type: Some(operation::Type::Reserve as i32),
            id: Some(operation_id("reserve", "more")),
            reserve: Some(operation::Reserve {
                resources: vec![disk.clone()],
                ..operation::Reserve::default()
            }),
            ..wire::offer::Operation::default()
        };
        let grow = wire::offer::Operation {
            r#type: Some(operation::Type::GrowVolume as i32),
            id: Some(operation_id("grow", "volume")),
            grow_volume: Some(operation::GrowVolume {
                volume: volume.clone(),
                addition: disk,
            }),
            ..wire::offer::Operation::default()
        };
        vec![reserve, grow]
    }

    fn destroy(&self, id: &str, resource: wire::Resource) -> wire::offer::Operation {
        wire::offer::Operation {
            r#type: Some(operation::Type::Destroy as i32),
            id: Some(operation_id("destroy", id)),
            destroy: Some(operation::Destroy {
                volumes: vec![resource],
            }),
            ..wire::offer::Operation::default()
        }
    }

    fn unreserve(&self, id: &str, resource: wire::Resource) -> wire::offer::Operation {
        wire::offer::Operation {
            r#type: Some(operation::Type::Unreserve as i32),
            id: Some(operation_id("unreserve", id)),
            unreserve: Some(operation::Unreserve {
                resources: vec![wire::Resource {
                    disk: None,
                    ..resource
                }],
            }),
            ..wire::offer::Operation::default()
        }
    }
}

pub(crate) fn operation_id(kind: &str, volume: &str) -> wire::OperationId {
    wire::OperationId {
        value: format!("{kind}-{volume}"),
    }
}

fn invalid_framework_info(store: &FrameworkStore) -> wire::FrameworkInfo {
    wire::FrameworkInfo {
        user: "nobody".to_owned(),
        name: "nobody".to_owned(),
        id: store.id.clone().map(|value| wire::FrameworkId { value }),
        roles: vec!["no/../role".to_owned()],
        ..wire::FrameworkInfo::default()
    }
}

/// Returns a random call that is malformed or refers to nonexistent objects.
pub(crate) fn invalid_call(random: &mut SimRng, store: &FrameworkStore) -> scheduler::Call {
    let task = if random.chance(500) {
        store.tasks.keys().next().cloned()
    } else {
        None
    };
    let task_id = wire::TaskId {
        value: task.unwrap_or_else(|| format!("no task {}", random.below(9))),
    };
    let agent_id = wire::AgentId {
        value: format!("no agent {}", random.below(9)),
    };
    let offer_ids = vec![wire::OfferId {
        value: format!("no offer {}", random.below(9)),
    }];
    let uuid: bytes::Bytes = random.next().to_le_bytes().repeat(2).into();
    let mut call = scheduler::Call::default();
    let kind = match random.below(14) {
        0 => {
            call.acknowledge = Some(call::Acknowledge {
                agent_id,
                task_id,
                uuid,
            });
            call::Type::Acknowledge
        }
        1 => {
            call.kill = Some(call::Kill {
                task_id: wire::TaskId {
                    value: "no task".to_owned(),
                },
                agent_id: Some(agent_id),
                ..call::Kill::default()
            });
            call::Type::Kill
        }
        2 => {
            let tasks = vec![call::reconcile::Task {
                task_id: wire::TaskId {
                    value: "no task".to_owned(),
                },
                agent_id: Some(agent_id),
            }];
            call.reconcile = Some(call::Reconcile { tasks });
            call::Type::Reconcile
        }
        3 => {
            call.decline = Some(call::Decline {
                offer_ids: [offer_ids.clone(), offer_ids].concat(),
                filters: None,
            });
            call::Type::Decline
        }
        4 => {
            call.accept = Some(call::Accept {
                offer_ids: if random.chance(500) {
                    offer_ids
                } else {
                    Vec::new()
                },
                ..call::Accept::default()
            });
            call::Type::Accept
        }
        5 => {
            call.revive = Some(call::Revive {
                roles: vec!["no role".to_owned()],
            });
            call::Type::Revive
        }
        6 => {
            call.message = Some(call::Message {
                agent_id,
                executor_id: wire::ExecutorId {
                    value: "no executor".to_owned(),
                },
                data: uuid,
            });
            call::Type::Message
        }
        7 => {
            call.shutdown = Some(call::Shutdown {
                executor_id: wire::ExecutorId {
                    value: "no executor".to_owned(),
                },
                agent_id,
            });
            call::Type::Shutdown
        }
        8 => {
            let request = wire::Request {
                agent_id: Some(agent_id),
                resources: Vec::new(),
            };
            call.request = Some(call::Request {
                requests: vec![request],
            });
            call::Type::Request
        }
        9 => {
            let operation = call::reconcile_operations::Operation {
                operation_id: operation_id("no", "operation"),
                agent_id: Some(agent_id),
                resource_provider_id: None,
            };
            call.reconcile_operations = Some(call::ReconcileOperations {
                operations: vec![operation],
            });
            call::Type::ReconcileOperations
        }
        10 => {
            call.subscribe = Some(call::Subscribe {
                framework_info: invalid_framework_info(store),
                ..call::Subscribe::default()
            });
            call::Type::Subscribe
        }
        11 => {
            call.update_framework = Some(call::UpdateFramework {
                framework_info: invalid_framework_info(store),
                ..call::UpdateFramework::default()
            });
            call::Type::UpdateFramework
        }
        _ => {
            call.acknowledge_operation_status = Some(call::AcknowledgeOperationStatus {
                agent_id: Some(agent_id),
                resource_provider_id: None,
                uuid,
                operation_id: operation_id("no", "operation"),
            });
            call::Type::AcknowledgeOperationStatus
        }
    };
    call.r#type = Some(kind as i32);
    call
}
