//! Authorization: maps requests to the ACL actions of `--acls`.
//!
//! Objects that only the cluster state knows (a framework's principal, the principal of a
//! reservation) are looked up here. Each `match` is exhaustive, so a new request type does not
//! compile until its required permissions are defined.

use tepui_auth::acls::{Action, Forbidden};
use tepui_auth::privileged::find_privileged_task_setting;
use tepui_auth::teams;
use tepui_auth::users::{effective_user, is_root};
use tepui_model::call::Call;
use tepui_model::executor::ExecutorInfo;
use tepui_model::framework::FrameworkInfo;
use tepui_model::id::{FrameworkId, Principal};
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::resources::{DiskKind, Reservation, Resource, Resources};
use tepui_model::role::Role;
use tepui_model::task::TaskInfo;
use tepui_model::wire::resource::disk_info::source::Type as Disk;

use crate::input::OperatorRequest;
use crate::machine::Machine;
use crate::output::AuditDenial;

/// An ACL action to authorize, and the object that it applies to, if any.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AuthzRequest {
    action: Action,
    object: Option<String>,
}

impl AuthzRequest {
    /// Returns a single request without an object.
    fn without_object(action: Action) -> Vec<AuthzRequest> {
        vec![AuthzRequest {
            action,
            object: None,
        }]
    }

    /// Returns one request per owner (`None` is an unowned object), or a single request without an
    /// object if there are no owners.
    fn for_each_owner<'a>(
        action: Action,
        owners: impl Iterator<Item = Option<&'a str>>,
    ) -> Vec<AuthzRequest> {
        let authz_requests = owners.map(|it| AuthzRequest {
            action,
            object: it.map(str::to_owned),
        });
        let authz_requests: Vec<AuthzRequest> = authz_requests.collect();
        if authz_requests.is_empty() {
            AuthzRequest::without_object(action)
        } else {
            authz_requests
        }
    }

    /// Returns one request per object, or a single request without an object if there are none.
    fn for_each_object<T: AsRef<str>>(
        action: Action,
        objects: impl IntoIterator<Item = T>,
    ) -> Vec<AuthzRequest> {
        let authz_requests = objects.into_iter().map(|it| AuthzRequest {
            action,
            object: Some(it.as_ref().to_owned()),
        });
        let authz_requests: Vec<AuthzRequest> = authz_requests.collect();
        if authz_requests.is_empty() {
            AuthzRequest::without_object(action)
        } else {
            authz_requests
        }
    }
}

/// Returns every user that the task would run as: the users of its command and of its executor's
/// command, defaulting to the framework's user.
fn task_users<'a>(
    framework: &'a FrameworkInfo,
    task: &'a TaskInfo,
    executor: Option<&'a ExecutorInfo>,
) -> Vec<&'a str> {
    let executor = task.executor.as_ref().or(executor);
    let executor_command = executor.and_then(|it| it.wire.command.as_ref());
    let commands = task.wire.command.iter().chain(executor_command);
    let command_users = commands.map(|it| it.user.as_deref().unwrap_or(&framework.user));
    let mut users: Vec<&str> = command_users.collect();
    if users.is_empty() {
        users.push(&framework.user);
    }
    users
}

impl Machine {
    /// Checks that the principal is authorized for all of the requests.
    ///
    /// # Errors
    /// Returns the first denial.
    pub(crate) fn authorize(
        &self,
        principal: Option<&Principal>,
        authz_requests: &[AuthzRequest],
    ) -> Result<(), Forbidden> {
        let rules = &self.config.authorizer;
        authz_requests
            .iter()
            .try_for_each(|it| rules.authorize(principal, it.action, it.object.as_deref()))
    }

    /// Records a denied framework action for the audit log and returns the reason.
    pub(crate) fn record_denial(
        &mut self,
        framework_id: &FrameworkId,
        action: &str,
        reason: impl Into<String>,
    ) -> String {
        let (info, reason) = (self.framework_infos.get(framework_id), reason.into());
        self.output.denials.push(AuditDenial {
            principal: info.and_then(|it| it.principal.clone()),
            action: format!("{action} of framework '{framework_id}'"),
            reason: reason.clone(),
        });
        reason
    }

    /// Returns the permissions that an operator request requires.
    pub(crate) fn operator_authz_requests(&self, request: &OperatorRequest) -> Vec<AuthzRequest> {
        let directory = self.config.authorizer.teams();
        match request {
            // The directory authorizes each change itself.
            OperatorRequest::ChangeTeams(_) if directory.is_some() => Vec::new(),
            // Their host names decide.
            OperatorRequest::ChangeCertificates(change)
                if directory.is_some()
                    && !matches!(**change, tepui_https::Change::SetAccount(_)) =>
            {
                Vec::new()
            }
            // No quota limits this way to reserve resources.
            OperatorRequest::AgentOperation { .. } if directory.is_some() => {
                AuthzRequest::without_object(Action::ReserveResources)
            }
            OperatorRequest::Teardown { framework_id } if directory.is_some() => {
                let user = self.framework_infos.get(framework_id).map(|it| &it.user);
                AuthzRequest::for_each_object(Action::TeardownFrameworks, user)
            }
            OperatorRequest::KillTask {
                framework_id,
                task_id,
            } if directory.is_some() => {
                let task = self.state.task(framework_id, task_id);
                let team = task.and_then(|it| directory?.team_of_role(it.role()));
                AuthzRequest::for_each_object(
                    Action::TeardownFrameworks,
                    team.map(teams::unix_user),
                )
            }
            OperatorRequest::RaiseClusterVersion { .. }
            | OperatorRequest::UpdatePreemption(_)
            | OperatorRequest::ChangeNetworks(_)
            | OperatorRequest::ChangeCertificates(_)
            | OperatorRequest::SetArchive { .. }
            | OperatorRequest::ChangeTeams(_)
            | OperatorRequest::PlanTeams(_) => AuthzRequest::without_object(Action::ManageMasters),
            // The response omits what the principal may not view.
            OperatorRequest::GetPreemption
            | OperatorRequest::GetClaims
            | OperatorRequest::GetDemand
            | OperatorRequest::GetNetworks { .. } => Vec::new(),
            OperatorRequest::Teardown { framework_id }
            | OperatorRequest::KillTask { framework_id, .. } => {
                let principal = self.framework_principal(framework_id);
                AuthzRequest::for_each_object(Action::TeardownFrameworks, principal)
            }
            OperatorRequest::MarkAgentGone { .. } => {
                AuthzRequest::without_object(Action::MarkAgentsGone)
            }
            OperatorRequest::DeactivateAgent { .. } => {
                AuthzRequest::without_object(Action::DeactivateAgents)
            }
            OperatorRequest::ReactivateAgent { .. } => {
                AuthzRequest::without_object(Action::ReactivateAgents)
            }
            OperatorRequest::DrainAgent { mark_gone, .. }
            | OperatorRequest::DrainAgentGracefully { mark_gone, .. } => {
                let mut authz_requests = AuthzRequest::without_object(Action::DrainAgents);
                if *mark_gone {
                    authz_requests.extend(AuthzRequest::without_object(Action::MarkAgentsGone));
                }
                authz_requests
            }
            OperatorRequest::UpdateWeights { weights } => {
                let roles = weights.iter().map(|(role, _)| role);
                AuthzRequest::for_each_object(Action::UpdateWeights, roles)
            }
            OperatorRequest::UpdateQuota { configs, .. } => {
                let roles = configs.iter().map(|it| &it.role);
                AuthzRequest::for_each_object(Action::UpdateQuotas, roles)
            }
            OperatorRequest::AgentOperation { operation, .. } => {
                let operation = OfferOperation::from_wire((**operation).clone(), None);
                operation_authz_requests(&operation.kind)
            }
            OperatorRequest::Explain { framework_id, role } => {
                let info = framework_id
                    .as_ref()
                    .and_then(|it| self.framework_infos.get(it));
                let mut authz_requests = Vec::new();
                if let Some(info) = info {
                    authz_requests = AuthzRequest::for_each_object(
                        Action::ViewFrameworks,
                        [effective_user(&info.user)],
                    );
                }
                if let Some(role) = role {
                    authz_requests.extend(AuthzRequest::for_each_object(
                        Action::ViewRoles,
                        [role.as_str()],
                    ));
                }
                authz_requests
            }
            OperatorRequest::UpdateMaintenanceSchedule { .. } => {
                AuthzRequest::without_object(Action::UpdateMaintenanceSchedules)
            }
            OperatorRequest::StartMaintenance { .. } => {
                AuthzRequest::without_object(Action::StartMaintenances)
            }
            OperatorRequest::StopMaintenance { .. } => {
                AuthzRequest::without_object(Action::StopMaintenances)
            }
        }
    }

    /// Returns the permissions that a scheduler call requires as a whole.
    pub(crate) fn call_authz_requests(
        &self,
        call: &Call,
        info: Option<&FrameworkInfo>,
    ) -> Vec<AuthzRequest> {
        match call {
            Call::Subscribe(it) | Call::UpdateFramework(it) => {
                framework_authz_requests(&it.framework_info)
            }
            // Each operation is authorized separately.
            Call::Accept { .. } => Vec::new(),
            // Its principal may have lost its level since it subscribed.
            Call::Teardown | Call::Kill { .. } | Call::Shutdown { .. } | Call::Message { .. }
                if self.config.authorizer.teams().is_some() =>
            {
                info.map(framework_authz_requests).unwrap_or_default()
            }
            // These calls affect only the framework's own objects, and the caller has already been
            // verified as that framework.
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

    /// Checks that the framework may run the task as the task's users, or as its team may. With `--root_submissions`
    /// off, also rejects root users and privileged containers.
    ///
    /// # Errors
    /// Returns the reason for the denial.
    pub(crate) fn check_task_permissions(
        &self,
        framework_id: &FrameworkId,
        role: &Role,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let Some(framework) = self.framework_infos.get(framework_id) else {
            return Ok(());
        };
        self.check_team_task(framework, role, task, executor)
            .map_err(|it| format!("Task '{}' is not authorized: {it}", task.task_id))?;
        let executor_info = task.executor.as_ref().or(executor).map(|it| &*it.wire);
        let team = self.config.authorizer.teams().and_then(|directory| {
            let team = directory.teams.get(directory.team_of_role(role.as_str())?);
            team.filter(|team| !team.root && !team.directories.is_empty())
        });
        let find_setting = || find_privileged_task_setting(&task.wire, executor_info);
        if team.is_some() {
            // The team's own check has left only its directories.
            let agent = self.agents.get(&task.agent_id);
            if agent.is_some_and(|agent| !agent.capabilities.confined_teams)
                && let Some(mount) = find_setting()
            {
                return Err(format!(
                    "Task '{}' is not authorized: {mount} needs an agent with \
                     --confine_team_images; see `tepui doctor`",
                    task.task_id
                ));
            }
        } else if !self.config.root_submissions
            && let Some(setting) = find_setting()
        {
            return Err(format!(
                "Task '{}' would gain root privileges on the agent host through {setting}, but \
                 --root_submissions is off",
                task.task_id
            ));
        }
        for user in task_users(framework, task, executor) {
            if is_root(user) && !self.config.root_submissions {
                return Err(format!(
                    "Task '{}' would run as {}, but --root_submissions is off: set another user \
                     in command.user or framework_info.user",
                    task.task_id,
                    match user {
                        "" => "the agent's own user",
                        _ => "root",
                    }
                ));
            }
            if self.config.authorizer.teams().is_some() {
                continue;
            }
            let user = Some(effective_user(user));
            let principal = framework.principal.as_ref();
            let permitted = self
                .config
                .authorizer
                .authorize(principal, Action::RunTasks, user);
            permitted.map_err(|it| format!("Task '{}' is not authorized: {it}", task.task_id))?;
        }
        Ok(())
    }

    /// Checks that the framework may apply this offer operation. Tasks are authorized individually
    /// by [`Machine::check_task_permissions`].
    ///
    /// # Errors
    /// Returns the first denial.
    pub(crate) fn check_operation_permissions(
        &self,
        framework_id: &FrameworkId,
        kind: &OperationKind,
    ) -> Result<(), Forbidden> {
        let info = self.framework_infos.get(framework_id);
        let principal = info.and_then(|it| it.principal.as_ref());
        let requests = match (self.config.authorizer.teams(), info) {
            (Some(_), _)
                if matches!(
                    kind,
                    OperationKind::Launch { .. } | OperationKind::LaunchGroup { .. }
                ) =>
            {
                return Ok(());
            }
            // An operation uses only what was offered to one of the framework's roles.
            (Some(_), Some(info)) => framework_authz_requests(info),
            _ => operation_authz_requests(kind),
        };
        self.authorize(principal, &requests)
    }

    fn framework_principal(&self, framework_id: &FrameworkId) -> Option<&str> {
        let record = self.state.framework(framework_id)?;
        Some(record.principal.as_str()).filter(|it| !it.is_empty())
    }
}

/// Returns the permissions that a framework requires to subscribe with its roles.
pub(crate) fn framework_authz_requests(info: &FrameworkInfo) -> Vec<AuthzRequest> {
    let roles = info.roles.iter().map(|it| it.as_str());
    AuthzRequest::for_each_object(Action::RegisterFrameworks, roles)
}

/// Returns the permissions that an agent requires to register.
pub(crate) fn agent_authz_requests() -> Vec<AuthzRequest> {
    AuthzRequest::without_object(Action::RegisterAgents)
}

/// Returns the permissions that an offer operation requires.
fn operation_authz_requests(kind: &OperationKind) -> Vec<AuthzRequest> {
    match kind {
        // Launches are checked by `check_task_permissions`; operators cannot launch tasks.
        OperationKind::Launch { .. } | OperationKind::LaunchGroup { .. } => Vec::new(),
        OperationKind::Reserve { source, resources } => reserve_authz_requests(source, resources),
        OperationKind::Unreserve { resources } => {
            let reservations = resources.iter().filter_map(|it| it.reservations.last());
            AuthzRequest::for_each_owner(
                Action::UnreserveResources,
                reservation_principals(reservations),
            )
        }
        OperationKind::Create { volumes } => {
            AuthzRequest::for_each_object(Action::CreateVolumes, reservation_roles(volumes))
        }
        OperationKind::Destroy { volumes } => {
            let disks = volumes.iter().filter_map(|it| it.disk.as_ref());
            let volumes = disks.filter_map(|it| it.persistence.as_ref());
            let creators = volumes.map(|it| it.principal.as_ref().map(|it| it.as_str()));
            AuthzRequest::for_each_owner(Action::DestroyVolumes, creators)
        }
        OperationKind::GrowVolume { volume, .. } | OperationKind::ShrinkVolume { volume, .. } => {
            AuthzRequest::for_each_object(Action::ResizeVolumes, reservation_role(volume))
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
            AuthzRequest::for_each_object(action, reservation_role(source))
        }
        OperationKind::DestroyDisk { source } => {
            let kind = source.disk.as_ref().and_then(|it| it.source.as_ref());
            let action = match kind.map(|it| it.kind()) {
                Some(DiskKind::Block) => Action::DestroyBlockDisks,
                Some(DiskKind::Mount) => Action::DestroyMountDisks,
                _ => Action::DestroyRawDisks,
            };
            AuthzRequest::for_each_object(action, reservation_role(source))
        }
        // Validation rejects it anyway, with a more specific error.
        OperationKind::Invalid { .. } => Vec::new(),
    }
}

/// Returns the role that a resource is reserved for.
fn reservation_role(resource: &Resource) -> Option<&str> {
    resource.reservation_role().map(|it| it.as_str())
}

fn reservation_roles(resources: &Resources) -> impl Iterator<Item = &str> {
    resources.iter().filter_map(reservation_role)
}

fn reservation_principals<'a>(
    reservations: impl Iterator<Item = &'a Reservation>,
) -> impl Iterator<Item = Option<&'a str>> {
    let dynamic = reservations.filter(|it| it.is_dynamic());
    dynamic.map(|it| it.principal.as_ref().map(|it| it.as_str()))
}

/// Returns the permissions that a RESERVE operation requires.
///
/// With a source, the source's reservations beyond the prefix shared with the result are
/// unreserved, and the result's remaining reservations are reserved. Without a source, only the
/// innermost reservation is added.
fn reserve_authz_requests(source: &Resources, resources: &Resources) -> Vec<AuthzRequest> {
    let Some(source) = source.iter().next() else {
        return AuthzRequest::for_each_object(
            Action::ReserveResources,
            reservation_roles(resources),
        );
    };
    let mut authz_requests = Vec::new();
    for resource in resources.iter() {
        let (before, after) = (&source.reservations, &resource.reservations);
        let pairs = before.iter().zip(after);
        let common = pairs.take_while(|(one, other)| one == other).count();
        let unreserved_owners = reservation_principals(before[common..].iter());
        if before.len() > common {
            authz_requests.extend(AuthzRequest::for_each_owner(
                Action::UnreserveResources,
                unreserved_owners,
            ));
        }
        let reserved_roles = after[common..].iter().map(|it| it.role.as_str());
        authz_requests.extend(AuthzRequest::for_each_object(
            Action::ReserveResources,
            reserved_roles,
        ));
    }
    if authz_requests.is_empty() {
        AuthzRequest::without_object(Action::ReserveResources)
    } else {
        authz_requests
    }
}
