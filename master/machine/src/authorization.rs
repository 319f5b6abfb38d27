//! Who may do what to what: requests as the actions that `--acls` is about.
//!
//! Objects that only the state knows (whose a framework is, who reserved something) are looked up
//! here. Each `match` names every request, so that a new one does not compile without what it needs.

use tepui_auth::acls::{Action, Forbidden};
use tepui_auth::users::{effective, is_root};
use tepui_model::call::Call;
use tepui_model::executor::ExecutorInfo;
use tepui_model::framework::FrameworkInfo;
use tepui_model::id::{FrameworkId, Principal};
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::resources::{DiskKind, Reservation, Resource, Resources};
use tepui_model::task::TaskInfo;
use tepui_model::wire::resource::disk_info::source::Type as Disk;

use crate::input::OperatorRequest;
use crate::machine::Machine;
use crate::output::Denied;
use crate::privileged::reaches_machine;

/// Somebody's wish to do something to an object; without one, to nothing in particular.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Act {
    action: Action,
    object: Option<String>,
}

impl Act {
    /// To nothing in particular.
    fn whole(action: Action) -> Vec<Act> {
        vec![Act {
            action,
            object: None,
        }]
    }

    /// To what belongs to each of these, or to nobody.
    fn each_of<'a>(action: Action, owners: impl Iterator<Item = Option<&'a str>>) -> Vec<Act> {
        let acts = owners.map(|it| Act {
            action,
            object: it.map(str::to_owned),
        });
        let acts: Vec<Act> = acts.collect();
        match acts.is_empty() {
            true => Act::whole(action),
            false => acts,
        }
    }

    /// To each of these; to nothing in particular where there are none.
    fn each<T: AsRef<str>>(action: Action, objects: impl IntoIterator<Item = T>) -> Vec<Act> {
        let acts = objects.into_iter().map(|it| Act {
            action,
            object: Some(it.as_ref().to_owned()),
        });
        let acts: Vec<Act> = acts.collect();
        match acts.is_empty() {
            true => Act::whole(action),
            false => acts,
        }
    }
}

/// Every user that something of the task is run as: what its command or its executor's says, or the
/// framework's.
fn users<'a>(
    framework: &'a FrameworkInfo,
    task: &'a TaskInfo,
    executor: Option<&'a ExecutorInfo>,
) -> Vec<&'a str> {
    let executor = task.executor.as_ref().or(executor);
    let of_executor = executor.and_then(|it| it.wire.command.as_ref());
    let commands = task.wire.command.iter().chain(of_executor);
    let named = commands.map(|it| it.user.as_deref().unwrap_or(&framework.user));
    let mut users: Vec<&str> = named.collect();
    if users.is_empty() {
        users.push(&framework.user);
    }
    users
}

impl Machine {
    /// Whether all of this is permitted to somebody.
    ///
    /// # Errors
    /// The first thing that is not.
    pub(crate) fn permit(
        &self,
        principal: Option<&Principal>,
        acts: &[Act],
    ) -> Result<(), Forbidden> {
        let rules = &self.config.rules;
        acts.iter()
            .try_for_each(|it| rules.permit(principal, it.action, it.object.as_deref()))
    }

    /// Notes for the audit log what a framework may not do, and returns why.
    pub(crate) fn denied_to(
        &mut self,
        framework_id: &FrameworkId,
        what: &str,
        why: impl Into<String>,
    ) -> String {
        let (info, why) = (self.framework_infos.get(framework_id), why.into());
        self.out.denied.push(Denied {
            principal: info.and_then(|it| it.principal.clone()),
            what: format!("{what} of framework '{framework_id}'"),
            why: why.clone(),
        });
        why
    }

    /// What an operator's request needs.
    pub(crate) fn acts_of_operator(&self, request: &OperatorRequest) -> Vec<Act> {
        match request {
            OperatorRequest::RaiseClusterVersion { .. } => Act::whole(Action::ManageMasters),
            OperatorRequest::Teardown { framework_id }
            | OperatorRequest::KillTask { framework_id, .. } => {
                let principal = self.principal_of(framework_id);
                Act::each(Action::TeardownFrameworks, principal)
            }
            OperatorRequest::MarkAgentGone { .. } => Act::whole(Action::MarkAgentsGone),
            OperatorRequest::DeactivateAgent { .. } => Act::whole(Action::DeactivateAgents),
            OperatorRequest::ReactivateAgent { .. } => Act::whole(Action::ReactivateAgents),
            OperatorRequest::DrainAgent { mark_gone, .. } => {
                let mut acts = Act::whole(Action::DrainAgents);
                if *mark_gone {
                    acts.extend(Act::whole(Action::MarkAgentsGone));
                }
                acts
            }
            OperatorRequest::UpdateWeights { weights } => {
                let roles = weights.iter().map(|(role, _)| role);
                Act::each(Action::UpdateWeights, roles)
            }
            OperatorRequest::UpdateQuota { configs, .. } => {
                let roles = configs.iter().map(|it| &it.role);
                Act::each(Action::UpdateQuotas, roles)
            }
            OperatorRequest::AgentOperation { operation, .. } => {
                let operation = OfferOperation::from_wire((**operation).clone(), None);
                acts_of_operation(&operation.kind)
            }
            OperatorRequest::Explain { framework_id, role } => {
                let info = framework_id
                    .as_ref()
                    .and_then(|it| self.framework_infos.get(it));
                let mut acts = Vec::new();
                if let Some(info) = info {
                    acts = Act::each(Action::ViewFrameworks, [effective(&info.user)]);
                }
                if let Some(role) = role {
                    acts.extend(Act::each(Action::ViewRoles, [role.as_str()]));
                }
                acts
            }
            OperatorRequest::UpdateMaintenanceSchedule { .. } => {
                Act::whole(Action::UpdateMaintenanceSchedules)
            }
            OperatorRequest::StartMaintenance { .. } => Act::whole(Action::StartMaintenances),
            OperatorRequest::StopMaintenance { .. } => Act::whole(Action::StopMaintenances),
        }
    }

    /// What a scheduler's call needs as a whole.
    pub(crate) fn acts_of_call(&self, call: &Call) -> Vec<Act> {
        match call {
            Call::Subscribe(it) | Call::UpdateFramework(it) => {
                acts_of_framework(&it.framework_info)
            }
            // Each of its operations is asked for on its own.
            Call::Accept { .. } => Vec::new(),
            // They are about the framework's own, and that it is its own was seen before.
            Call::Teardown
            | Call::Decline { .. }
            | Call::AcceptInverseOffers { .. }
            | Call::DeclineInverseOffers { .. }
            | Call::Revive { .. }
            | Call::Suppress { .. }
            | Call::Kill { .. }
            | Call::Shutdown { .. }
            | Call::Acknowledge { .. }
            | Call::AcknowledgeOperationStatus { .. }
            | Call::Reconcile { .. }
            | Call::ReconcileOperations { .. }
            | Call::Message { .. }
            | Call::Request { .. } => Vec::new(),
        }
    }

    /// Whether the framework may run the task as who it would be run as.
    ///
    /// # Errors
    /// Why not.
    pub(crate) fn permit_task(
        &self,
        framework_id: &FrameworkId,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let Some(framework) = self.framework_infos.get(framework_id) else {
            return Ok(());
        };
        let of_executor = task.executor.as_ref().or(executor);
        let of_executor = of_executor.and_then(|it| it.wire.container.as_ref());
        let mut containers = task.wire.container.iter().chain(of_executor);
        if !self.config.root_submissions
            && let Some(what) = containers.find_map(reaches_machine)
        {
            return Err(format!(
                "Task '{}' would be root of its agent by {what}, and --root_submissions is off",
                task.task_id
            ));
        }
        for user in users(framework, task, executor) {
            if is_root(user) && !self.config.root_submissions {
                return Err(format!(
                    "Task '{}' would run as {}, and --root_submissions is off: name another user \
                     in command.user or framework_info.user",
                    task.task_id,
                    match user {
                        "" => "the agent's own user",
                        _ => "root",
                    }
                ));
            }
            let user = Some(effective(user));
            let principal = framework.principal.as_ref();
            let permitted = self.config.rules.permit(principal, Action::RunTasks, user);
            permitted.map_err(|it| format!("Task '{}' is not authorized: {it}", task.task_id))?;
        }
        Ok(())
    }

    /// Whether the framework may do this with what it was offered. Tasks are asked for one by one.
    ///
    /// # Errors
    /// Why not.
    pub(crate) fn permit_operation(
        &self,
        framework_id: &FrameworkId,
        kind: &OperationKind,
    ) -> Result<(), Forbidden> {
        let info = self.framework_infos.get(framework_id);
        let principal = info.and_then(|it| it.principal.as_ref());
        self.permit(principal, &acts_of_operation(kind))
    }

    fn principal_of(&self, framework_id: &FrameworkId) -> Option<&str> {
        let row = self.state.framework(framework_id)?;
        Some(row.principal.as_str()).filter(|it| !it.is_empty())
    }
}

/// What a framework needs to be what it says.
pub(crate) fn acts_of_framework(info: &FrameworkInfo) -> Vec<Act> {
    let roles = info.roles.iter().map(|it| it.as_str());
    Act::each(Action::RegisterFrameworks, roles)
}

/// What an agent needs to be one.
pub(crate) fn acts_of_agent() -> Vec<Act> {
    Act::whole(Action::RegisterAgents)
}

/// What an operation on resources needs.
fn acts_of_operation(kind: &OperationKind) -> Vec<Act> {
    match kind {
        // See `permit_task`; and operators launch nothing.
        OperationKind::Launch { .. } | OperationKind::LaunchGroup { .. } => Vec::new(),
        OperationKind::Reserve { source, resources } => acts_of_reserve(source, resources),
        OperationKind::Unreserve { resources } => {
            let reservations = resources.iter().filter_map(|it| it.reservations.last());
            Act::each_of(Action::UnreserveResources, reservers(reservations))
        }
        OperationKind::Create { volumes } => Act::each(Action::CreateVolumes, roles(volumes)),
        OperationKind::Destroy { volumes } => {
            let disks = volumes.iter().filter_map(|it| it.disk.as_ref());
            let volumes = disks.filter_map(|it| it.persistence.as_ref());
            let creators = volumes.map(|it| it.principal.as_ref().map(|it| it.as_str()));
            Act::each_of(Action::DestroyVolumes, creators)
        }
        OperationKind::GrowVolume { volume, .. } | OperationKind::ShrinkVolume { volume, .. } => {
            Act::each(Action::ResizeVolumes, role(volume))
        }
        OperationKind::CreateDisk {
            source,
            target_type,
            ..
        } => {
            let action = match target_type {
                Disk::Block => Action::CreateBlockDisks,
                _ => Action::CreateMountDisks,
            };
            Act::each(action, role(source))
        }
        OperationKind::DestroyDisk { source } => {
            let kind = source.disk.as_ref().and_then(|it| it.source.as_ref());
            let action = match kind.map(|it| it.kind()) {
                Some(DiskKind::Block) => Action::DestroyBlockDisks,
                Some(DiskKind::Mount) => Action::DestroyMountDisks,
                _ => Action::DestroyRawDisks,
            };
            Act::each(action, role(source))
        }
        // It is refused in any case, with what is wrong about it.
        OperationKind::Invalid { .. } => Vec::new(),
    }
}

/// The role that a resource is reserved to.
fn role(resource: &Resource) -> Option<&str> {
    resource.reservation_role().map(|it| it.as_str())
}

fn roles(resources: &Resources) -> impl Iterator<Item = &str> {
    resources.iter().filter_map(role)
}

fn reservers<'a>(
    reservations: impl Iterator<Item = &'a Reservation>,
) -> impl Iterator<Item = Option<&'a str>> {
    let dynamic = reservations.filter(|it| it.is_dynamic());
    dynamic.map(|it| it.principal.as_ref().map(|it| it.as_str()))
}

/// With a source, everything that its reservations have beyond those of the result is taken away,
/// and the rest of the result's is put there; without one it is the innermost.
fn acts_of_reserve(source: &Resources, resources: &Resources) -> Vec<Act> {
    let Some(source) = source.iter().next() else {
        return Act::each(Action::ReserveResources, roles(resources));
    };
    let mut acts = Vec::new();
    for resource in resources.iter() {
        let (before, after) = (&source.reservations, &resource.reservations);
        let pairs = before.iter().zip(after);
        let common = pairs.take_while(|(one, other)| one == other).count();
        let taken = reservers(before[common..].iter());
        if before.len() > common {
            acts.extend(Act::each_of(Action::UnreserveResources, taken));
        }
        let given = after[common..].iter().map(|it| it.role.as_str());
        acts.extend(Act::each(Action::ReserveResources, given));
    }
    match acts.is_empty() {
        true => Act::whole(Action::ReserveResources),
        false => acts,
    }
}
