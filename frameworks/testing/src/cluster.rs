//! Fake Mesos cluster that models only the behavior visible to a framework.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_model::{
    Resources, Role,
    operation::{OfferOperation, OperationKind},
    probes::ProbeStatus,
    validation,
    wire::{
        self, TaskInfo, TaskState, TaskStatus,
        scheduler::{Call, call},
        task_status::Reason,
    },
};
use tepui_workload::request::{WorkloadRequest, workload_json};

/// A simulated agent.
pub struct FakeAgent {
    /// The attributes in its offers.
    pub attributes: Vec<wire::Attribute>,
    /// Its fault domain.
    pub domain: Option<wire::DomainInfo>,
    /// Unused resources, including their reservations and volumes.
    pub free: Resources,
    /// Whether the master can reach it.
    pub is_reachable: bool,
    /// Whether the agent is in a graceful drain, and so sends no offers.
    pub is_draining: bool,
    /// The agent's maintenance window.
    pub unavailability: Option<wire::Unavailability>,
    /// Whether the agent's release is too old for task groups.
    pub is_outdated: bool,
}

/// A task on an agent.
pub struct FakeTask {
    /// The task as it was launched.
    pub info: Arc<TaskInfo>,
    /// The resources that it uses.
    pub resources: Resources,
    /// Its latest state.
    pub state: TaskState,
    /// The latest results of its probes.
    pub probes: Vec<ProbeStatus>,
    /// Whether the framework has sent KILL for it, or another task of its group has failed.
    pub is_killed: bool,
    /// The executor of its group, which ends with its last task.
    pub executor: Option<Arc<wire::ExecutorInfo>>,
}

/// A simulated master with its agents.
#[derive(Default)]
pub struct FakeCluster {
    /// The agents by ID.
    pub agents: BTreeMap<String, FakeAgent>,
    /// The master's clock, if replies about unknown tasks carry it.
    pub time: Option<tepui_framework_machine::Timestamp>,
    /// The tasks by ID.
    pub tasks: BTreeMap<String, FakeTask>,
    /// Outstanding offers by ID: agent, role and resources.
    offers: BTreeMap<String, (String, String, Resources)>,
    /// Roles that are not suppressed.
    pub roles: BTreeSet<String>,
    /// Decline filters: the declined resources by role and agent.
    declined: BTreeMap<(String, String), Resources>,
    offer_count: u64,
    /// The workloads of the latest REQUEST of this session.
    pub requested: Vec<WorkloadRequest>,
    /// Status updates that have not been delivered to the framework yet.
    pub pending_updates: Vec<TaskStatus>,
}

impl FakeCluster {
    /// Adds an agent. `resources` and `attributes` use the syntax of the agent's flags.
    pub fn add_agent(&mut self, name: &str, resources: &str, attributes: &str) {
        let resources = Resources::parse(resources, "*").expect("resources");
        let attributes = tepui_model::attribute::Attributes::parse(attributes);
        let agent = FakeAgent {
            attributes: attributes.expect("attributes").to_wire(),
            free: resources,
            domain: None,
            is_reachable: true,
            is_draining: false,
            unavailability: None,
            is_outdated: false,
        };
        self.agents.insert(name.to_owned(), agent);
    }

    /// Offers all free, unfiltered resources: one offer per agent and unsuppressed role.
    pub fn make_offers(&mut self) -> Vec<wire::Offer> {
        let mut offers = Vec::new();
        for role in &self.roles {
            for (name, agent) in self
                .agents
                .iter_mut()
                .filter(|(_, it)| it.is_reachable && !it.is_draining)
            {
                let offered = agent.free.allocatable_to(&Role::from(role.as_str()));
                let declined = self.declined.get(&(role.clone(), name.clone()));
                if offered.is_empty() || declined.is_some_and(|it| it.contains(&offered)) {
                    continue;
                }
                assert!(
                    agent.free.try_sub(&offered),
                    "{name} offers resources that it does not have"
                );
                self.offer_count += 1;
                let id = format!("O{}", self.offer_count);
                offers.push(wire::Offer {
                    id: wire::OfferId { value: id.clone() },
                    framework_id: framework_id(),
                    agent_id: wire::AgentId {
                        value: name.clone(),
                    },
                    hostname: format!("{name}.host"),
                    resources: offered.allocate(&Role::from(role.as_str())).to_wire(),
                    attributes: agent.attributes.clone(),
                    domain: agent.domain.clone(),
                    unavailability: agent.unavailability,
                    allocation_info: Some(wire::resource::AllocationInfo {
                        role: Some(role.clone()),
                    }),
                    ..wire::Offer::default()
                });
                self.offers
                    .insert(id, (name.clone(), role.clone(), offered));
            }
        }
        offers
    }

    /// Resets the framework's session: rescinds its offers, and clears its filters and pending
    /// updates.
    pub fn reset_framework(&mut self) {
        for (agent, _, offered) in std::mem::take(&mut self.offers).into_values() {
            self.return_resources(&agent, &offered);
        }
        self.declined.clear();
        self.requested.clear();
        self.pending_updates.clear();
    }

    fn return_resources(&mut self, agent: &str, offered: &Resources) {
        if let Some(agent) = self.agents.get_mut(agent) {
            agent.free.add(offered);
        }
    }

    /// Executes a scheduler call. An invalid call fails the test.
    pub fn handle_call(&mut self, call: &Call) {
        match call.r#type() {
            call::Type::Accept => {
                self.handle_accept(call.accept.as_ref().expect("ACCEPT has a body"))
            }
            call::Type::Decline => {
                let decline = call.decline.as_ref().expect("DECLINE has a body");
                let filters = decline.filters.as_ref();
                for offer in &decline.offer_ids {
                    self.decline_offer(&offer.value, filters);
                }
            }
            call::Type::Revive => {
                let roles = &call.revive.as_ref().expect("REVIVE has a body").roles;
                self.roles.extend(roles.iter().cloned());
                self.declined.retain(|(role, _), _| !roles.contains(role));
            }
            call::Type::Suppress => {
                let roles = &call.suppress.as_ref().expect("SUPPRESS has a body").roles;
                self.roles.retain(|it| !roles.contains(it));
            }
            call::Type::UpdateFramework => {
                let update = call
                    .update_framework
                    .as_ref()
                    .expect("UPDATE_FRAMEWORK has a body");
                // A real master rejects an update with any other framework ID.
                assert_eq!(update.framework_info.id, Some(framework_id()));
                let roles = update.framework_info.roles.iter();
                let unsuppressed = roles.filter(|it| !update.suppressed_roles.contains(it));
                self.roles = unsuppressed.cloned().collect();
            }
            call::Type::Kill => {
                let id = &call.kill.as_ref().expect("KILL has a body").task_id.value;
                match self.tasks.get_mut(id) {
                    Some(task) => task.is_killed = true,
                    None => self.queue_status_update(
                        id,
                        None,
                        TaskState::TaskLost,
                        Some(Reason::Reconciliation),
                    ),
                }
            }
            call::Type::Reconcile => {
                let requested = &call.reconcile.as_ref().expect("RECONCILE has a body").tasks;
                let all_tasks: Vec<String> = self.tasks.keys().cloned().collect();
                let requested: Vec<String> = if requested.is_empty() {
                    all_tasks
                } else {
                    requested
                        .iter()
                        .map(|it| it.task_id.value.clone())
                        .collect()
                };
                requested
                    .iter()
                    .for_each(|it| self.report_task(it, Some(Reason::Reconciliation)));
            }
            call::Type::Request => {
                let requests = &call.request.as_ref().expect("REQUEST has a body").requests;
                let workloads = requests.iter().filter_map(workload_json);
                let parse = |it| serde_json::from_str(it).expect("a workload in JSON");
                self.requested = workloads.map(parse).collect();
            }
            call::Type::Acknowledge => {}
            other => panic!("unexpected call {other:?}"),
        }
    }

    fn decline_offer(&mut self, offer: &str, filters: Option<&wire::Filters>) {
        // The offer may have been rescinded already.
        let Some((agent, role, offered)) = self.offers.remove(offer) else {
            return;
        };
        let has_filter = filters
            .and_then(|it| it.refuse_seconds)
            .is_some_and(|it| it > 0.0);
        if has_filter {
            self.declined.insert((role, agent.clone()), offered.clone());
        }
        self.return_resources(&agent, &offered);
    }

    fn handle_accept(&mut self, accept: &call::Accept) {
        let offer = &accept.offer_ids[0].value;
        let Some((agent, role, offered)) = self.offers.remove(offer) else {
            let tasks: Vec<String> = (accept.operations.iter())
                .flat_map(launched_tasks)
                .map(|it| it.task_id.value.clone())
                .collect();
            for id in tasks {
                self.queue_status_update(
                    &id,
                    None,
                    TaskState::TaskDropped,
                    Some(Reason::InvalidOffers),
                );
            }
            return;
        };
        let mut pool = offered.clone();
        for operation in &accept.operations {
            let executor = operation
                .launch_group
                .as_ref()
                .map(|it| Arc::new(it.executor.clone()));
            if let Some(executor) = &executor {
                validate_group(operation, &agent);
                if self.agents[&agent].is_outdated {
                    for info in launched_tasks(operation) {
                        self.refuse_group_task(&info.task_id.value, &agent);
                    }
                    continue;
                }
                let used = executor_resources(executor);
                assert!(
                    pool.try_sub(&used),
                    "an executor needs {used}, but the offer has {pool}"
                );
            }
            if operation.launch.is_some() || executor.is_some() {
                for info in launched_tasks(operation) {
                    let used = Resources::from_wire(&info.resources).expect("resources");
                    let used = used.unallocate();
                    assert!(
                        pool.try_sub(&used),
                        "{} needs {used}, but the offer has {pool}",
                        info.name
                    );
                    assert_eq!(info.agent_id.value, agent);
                    let task = FakeTask {
                        info: Arc::new(info.clone()),
                        resources: used,
                        state: TaskState::TaskStaging,
                        probes: Vec::new(),
                        is_killed: false,
                        executor: executor.clone(),
                    };
                    let previous = self.tasks.insert(info.task_id.value.clone(), task);
                    assert!(
                        previous.is_none(),
                        "{} is launched twice",
                        info.task_id.value
                    );
                }
                continue;
            }
            let operation = OfferOperation::from_wire(operation.clone(), None);
            let conversion = operation.conversion().expect("valid operation");
            let conversion = tepui_model::resources::Conversion {
                consumed: conversion.consumed.unallocate(),
                converted: conversion.converted.unallocate(),
            };
            pool.apply(&conversion)
                .expect("operation applies to the offered resources");
        }
        let refuse_seconds = accept.filters.as_ref().and_then(|it| it.refuse_seconds);
        if refuse_seconds.is_some_and(|it| it > 0.0) {
            // What an operation has produced is not filtered.
            let untouched = pool.difference(&pool.difference(&offered));
            self.declined.insert((role, agent.clone()), untouched);
        }
        self.return_resources(&agent, &pool);
    }

    fn refuse_group_task(&mut self, id: &str, agent: &str) {
        let reason = Some(Reason::TaskGroupInvalid);
        self.queue_status_update(id, Some(agent.to_owned()), TaskState::TaskError, reason);
        let status = self.pending_updates.last_mut().expect("update is queued");
        status.message = Some(format!("Agent '{agent}' does not support task groups"));
    }

    /// Sets the state of a task and queues a status update.
    pub fn set_task_state(&mut self, id: &str, state: TaskState, message: &str) {
        let task = self
            .tasks
            .get_mut(id)
            .unwrap_or_else(|| panic!("unknown task {id}"));
        task.state = state;
        self.report_task(id, None);
        if let Some(status) = self
            .pending_updates
            .last_mut()
            .filter(|_| !message.is_empty())
        {
            status.message = Some(message.to_owned());
        }
        if is_terminal(state) {
            self.remove_task(id);
        }
    }

    /// Removes a task and frees its resources, without a status update.
    pub fn remove_task(&mut self, id: &str) {
        if let Some(task) = self.tasks.remove(id) {
            let agent = task.info.agent_id.value.clone();
            self.return_resources(&agent, &task.resources);
            if let Some(executor) = &task.executor {
                let mut is_last = true;
                for it in self
                    .tasks
                    .values_mut()
                    .filter(|it| it.executor == task.executor)
                {
                    it.is_killed |= task.state != TaskState::TaskFinished;
                    is_last = false;
                }
                if is_last {
                    self.return_resources(&agent, &executor_resources(executor));
                }
            }
            // The agent now has more free resources than were declined, so its filters no longer
            // match.
            self.declined.retain(|(_, it), _| *it != agent);
        }
    }

    /// Queues a status update with the task's current state, or TASK_GONE if the task is unknown.
    pub fn report_task(&mut self, id: &str, reason: Option<Reason>) {
        let Some(task) = self.tasks.get(id) else {
            self.queue_status_update(id, None, TaskState::TaskGone, reason);
            if let Some(status) = self.pending_updates.last_mut() {
                status.timestamp = self.time.map(|time| time.0 as f64 / 1e3);
            }
            return;
        };
        let agent = task.info.agent_id.value.clone();
        let state = if self.agents[&agent].is_reachable {
            task.state
        } else {
            TaskState::TaskUnreachable
        };
        let probes = task.probes.clone();
        let healthy = (!probes.is_empty()).then(|| probes.iter().all(|it| it.success));
        self.queue_status_update(id, Some(agent), state, reason);
        if let Some(status) = self.pending_updates.last_mut() {
            status.probe_statuses = probes;
            status.healthy = healthy;
            // Real agents report addresses from TASK_STARTING on.
            let address = wire::network_info::IpAddress {
                ip_address: Some("10.0.0.1".to_owned()),
                ..wire::network_info::IpAddress::default()
            };
            status.container_status = Some(wire::ContainerStatus {
                network_infos: vec![wire::NetworkInfo {
                    ip_addresses: vec![address],
                    ..wire::NetworkInfo::default()
                }],
                ..wire::ContainerStatus::default()
            });
        }
    }

    fn queue_status_update(
        &mut self,
        id: &str,
        agent: Option<String>,
        state: TaskState,
        reason: Option<Reason>,
    ) {
        self.pending_updates.push(TaskStatus {
            task_id: wire::TaskId {
                value: id.to_owned(),
            },
            state: state as i32,
            reason: reason.map(|it| it as i32),
            agent_id: agent.map(|value| wire::AgentId { value }),
            ..TaskStatus::default()
        });
    }

    /// Returns the IDs of the tasks on an agent.
    pub fn tasks_on_agent(&self, agent: &str) -> Vec<String> {
        let tasks = self.tasks.iter();
        let tasks = tasks.filter(|(_, it)| it.info.agent_id.value == agent);
        tasks.map(|(id, _)| id.clone()).collect()
    }
}

/// Returns the tasks of a LAUNCH or LAUNCH_GROUP operation.
pub fn launched_tasks(operation: &wire::offer::Operation) -> impl Iterator<Item = &TaskInfo> {
    let single = operation.launch.iter().flat_map(|it| &it.task_infos);
    single.chain(
        operation
            .launch_group
            .iter()
            .flat_map(|it| &it.task_group.tasks),
    )
}

fn executor_resources(executor: &wire::ExecutorInfo) -> Resources {
    let resources = Resources::from_wire(&executor.resources);
    resources.expect("resources").unallocate()
}

/// Applies the master's rules for LAUNCH_GROUP.
fn validate_group(operation: &wire::offer::Operation, agent: &str) {
    let operation = OfferOperation::from_wire(operation.clone(), None);
    let OperationKind::LaunchGroup { executor, tasks } = &operation.kind else {
        panic!("invalid LAUNCH_GROUP: {operation:?}");
    };
    let context = validation::TaskContext {
        framework_id: &framework_id().value.as_str().into(),
        agent_id: &agent.into(),
        agent_capabilities: tepui_model::agent::AgentCapabilities::all(),
    };
    validation::group(executor, tasks, &context).expect("the group is valid");
}

/// Returns the ID of the only framework.
pub fn framework_id() -> wire::FrameworkId {
    wire::FrameworkId {
        value: "framework".into(),
    }
}

fn is_terminal(state: TaskState) -> bool {
    !matches!(
        state,
        TaskState::TaskStaging
            | TaskState::TaskStarting
            | TaskState::TaskRunning
            | TaskState::TaskKilling
            | TaskState::TaskUnreachable
    )
}
