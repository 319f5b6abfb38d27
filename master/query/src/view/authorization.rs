//! Authorization of reads: a [`View`] filtered by the ACLs.
//!
//! Endpoints get an [`AuthorizedView`], whose lists omit the objects that the client may not view.
//! Code that uses the [unfiltered](AuthorizedView::unfiltered) view instead must say why. There may
//! be hundreds of thousands of tasks, so decisions are cached per user and role, and skipped
//! entirely without ACLs.

use super::View;
use std::{cell::RefCell, collections::BTreeMap, sync::Arc};
use tepui_master_machine::{
    auth::{
        acls::{Action, Authorizer},
        teams::{Level, Need},
        users::effective_user,
    },
    model::{Principal, id::FrameworkId, wire},
};
use tepui_protocol::log;
use tepui_service::{proto::wire::fields, security::acl_file::resource_roles};
use tepui_state::TaskRecord;

/// The permissions of one client, like `ObjectApprovers` in Mesos.
#[derive(Debug, Clone, Default)]
pub struct Approver {
    /// `None` if the ACLs allow all reads.
    read_access: Option<ReadAccess>,
    write_access: Option<WriteAccess>,
}

/// The identity that the client would have in a write request.
#[derive(Debug, Clone)]
struct WriteAccess {
    authorizer: Arc<Authorizer>,
    /// The outer `None` means that the client fails authentication for writes.
    principal: Option<Option<Principal>>,
}

#[derive(Debug, Clone)]
struct ReadAccess {
    authorizer: Arc<Authorizer>,
    principal: Option<Principal>,
    /// Cached decisions, by action and then by user or role.
    decision_cache: RefCell<BTreeMap<Action, BTreeMap<String, bool>>>,
}

impl Approver {
    /// Creates the approver for `principal`, which is `None` for an unauthenticated client.
    pub fn new(authorizer: Arc<Authorizer>, principal: Option<Principal>) -> Approver {
        Approver {
            read_access: (!authorizer.allows_all_reads()).then(|| ReadAccess {
                authorizer,
                principal,
                decision_cache: RefCell::default(),
            }),
            write_access: None,
        }
    }

    /// Sets the client's principal for write requests. The outer `None` means that it fails
    /// authentication for writes.
    #[must_use]
    pub fn with_write_principal(
        mut self,
        authorizer: Arc<Authorizer>,
        principal: Option<Option<Principal>>,
    ) -> Approver {
        self.write_access = Some(WriteAccess {
            authorizer,
            principal,
        });
        self
    }

    /// Returns whether the client is known to be denied `action` on `object`. Without a write
    /// principal this returns `false`, and the write request itself is left to be rejected.
    pub(crate) fn is_write_denied(&self, action: Action, object: Option<&str>) -> bool {
        self.write_access.as_ref().is_some_and(|it| {
            let principal = it.principal.as_ref().map(Option::as_ref);
            principal.is_none_or(|principal| match it.authorizer.teams() {
                // `object` does not tell the team, but the client sees little outside its own.
                Some(_) => !it.authorizer.is_authorized_for_any(principal, action),
                None => !it.authorizer.is_authorized(principal, action, object),
            })
        })
    }

    /// Returns the principal whose reads are filtered, or `None` if the ACLs allow all reads.
    pub fn restricted_principal(&self) -> Option<&Option<Principal>> {
        self.read_access.as_ref().map(|it| &it.principal)
    }

    /// Returns whether `action` is allowed on all objects.
    pub fn is_allowed(&self, action: Action) -> bool {
        self.read_access.as_ref().is_none_or(|it| {
            it.authorizer
                .is_authorized(it.principal.as_ref(), action, None)
        })
    }

    /// Returns whether `action` is allowed on `object`, a user or a role. The decision is cached.
    fn is_allowed_for(&self, action: Action, object: &str) -> bool {
        let Some(access) = &self.read_access else {
            return true;
        };
        let mut cache = access.decision_cache.borrow_mut();
        let cache = cache.entry(action).or_default();
        if let Some(permitted) = cache.get(object) {
            return *permitted;
        }
        let principal = access.principal.as_ref();
        let permitted = access
            .authorizer
            .is_authorized(principal, action, Some(object));
        cache.insert(object.to_owned(), permitted);
        permitted
    }

    /// Returns whether the client may view a role.
    pub fn can_view_role(&self, role: &str) -> bool {
        self.is_allowed_for(Action::ViewRoles, role)
    }

    /// Returns whether the client may view a role's quota.
    pub fn can_view_quota(&self, role: &str) -> bool {
        self.is_allowed_for(Action::GetQuotas, role)
    }

    /// Returns whether the client may view frameworks that run as `user`.
    pub fn can_view_framework(&self, user: &str) -> bool {
        self.is_allowed_for(Action::ViewFrameworks, effective_user(user))
    }

    /// Returns whether the client may view tasks that run as `user` in `role`. Only teams depend on
    /// the role, and the ID of a service can stand in for it.
    pub fn can_view_task(&self, user: &str, role: &str) -> bool {
        self.is_allowed_for_workload(Action::ViewTasks, user, role)
    }

    fn is_allowed_for_workload(&self, action: Action, user: &str, role: &str) -> bool {
        self.read_access.as_ref().is_none_or(|it| {
            let owner = (it.authorizer).owner(effective_user(user), role.trim_start_matches('/'));
            self.is_allowed_for(action, &owner)
        })
    }

    /// Returns whether the client may view what a visible framework has in `role`. A shared
    /// scheduler is in the roles of all teams.
    pub fn can_view_framework_in(&self, role: &str) -> bool {
        !self.has_teams() || self.can_view_role(role)
    }

    /// Returns whether the client may view the changes of access in a team, or outside all teams if
    /// `team` is empty. The cluster's viewers can read them in the audit log too.
    pub(crate) fn can_view_access(&self, team: &str) -> bool {
        self.read_access.as_ref().is_none_or(|access| {
            let Some(directory) = access.authorizer.teams() else {
                return self.is_allowed(Action::ManageMasters);
            };
            let grants = directory.grants(access.principal.as_ref().map(Principal::as_str));
            grants.permit(Need::Cluster(Level::Viewer), &[])
                || grants.permit(Need::Team(team, Level::Operator), &[])
        })
    }

    /// Returns whether teams are on, and one of them lacks `--allow_root`.
    pub(crate) fn has_team_without_root(&self) -> bool {
        let access = self.read_access.as_ref();
        let directory = access.and_then(|access| access.authorizer.teams());
        directory.is_some_and(|directory| directory.teams.values().any(|team| !team.root))
    }

    /// Returns whether teams are on.
    pub fn has_teams(&self) -> bool {
        (self.read_access.as_ref()).is_some_and(|it| it.authorizer.teams().is_some())
    }

    /// Returns whether the client may view all frameworks and tasks, whatever their users.
    pub(crate) fn can_view_all_workloads(&self) -> bool {
        self.read_access.as_ref().is_none_or(|it| {
            let is_allowed = |action| {
                it.authorizer
                    .authorize_all(it.principal.as_ref(), action)
                    .is_ok()
            };
            is_allowed(Action::ViewFrameworks) && is_allowed(Action::ViewTasks)
        })
    }

    /// Returns whether the client may view every role.
    pub(crate) fn can_view_all_roles(&self) -> bool {
        self.read_access.as_ref().is_none_or(|it| {
            let decision = (it.authorizer).authorize_all(it.principal.as_ref(), Action::ViewRoles);
            decision.is_ok()
        })
    }

    /// Returns whether the client may view executors that run as `user`.
    fn can_view_executor(&self, user: &str) -> bool {
        self.is_allowed_for(Action::ViewExecutors, effective_user(user))
    }

    /// Removes the resources that are reserved or allocated to roles that the client may not view.
    pub fn filter_resources(&self, resources: &mut Vec<wire::Resource>) {
        if self.read_access.is_some() {
            resources.retain(|it| resource_roles(it).all(|it| self.can_view_role(it)));
        }
    }
}

/// Protobuf field numbers for extracting the user without decoding the whole message.
mod field {
    /// `FrameworkInfo.user`.
    pub(super) const FRAMEWORK_USER: u32 = 1;
    /// `FrameworkInfo.principal`.
    pub(super) const FRAMEWORK_PRINCIPAL: u32 = 8;
    /// `TaskInfo.executor`.
    pub(super) const EXECUTOR: u32 = 5;
    /// `command` of `TaskInfo` and of `ExecutorInfo`.
    pub(super) const COMMAND: u32 = 7;
    /// `CommandInfo.user`.
    pub(super) const COMMAND_USER: u32 = 5;
}

fn string_field(message: &[u8], field: u32) -> Option<String> {
    let bytes = fields(message, field).last()?;
    Some(String::from_utf8_lossy(bytes).into_owned())
}

/// Returns the user set in an encoded `TaskInfo`, by its command or else by its executor's.
pub fn user_of_task(info: &[u8]) -> Option<String> {
    user_of_command(info).or_else(|| {
        let executor = fields(info, field::EXECUTOR).last()?;
        user_of_command(executor)
    })
}

/// Returns whether an encoded `TaskInfo` has an `executor`. Tasks of a task group do not: their
/// executor is specified separately.
pub fn has_executor_info(info: &[u8]) -> bool {
    fields(info, field::EXECUTOR).last().is_some()
}

/// Returns `command.user` of an encoded `TaskInfo` or `ExecutorInfo`.
pub fn user_of_command(info: &[u8]) -> Option<String> {
    let command = fields(info, field::COMMAND).last()?;
    string_field(command, field::COMMAND_USER)
}

/// Returns the framework's user, which is the default for its tasks.
pub fn user_of_framework(record: &log::Framework) -> String {
    string_field(&record.info_payload, field::FRAMEWORK_USER).unwrap_or_default()
}

/// Returns the framework's principal.
pub fn principal_of_framework(record: &log::Framework) -> Option<String> {
    string_field(&record.info_payload, field::FRAMEWORK_PRINCIPAL)
}

/// A view filtered by the permissions of one client.
#[derive(Debug, Clone)]
pub struct AuthorizedView {
    view: Arc<View>,
    /// The client's permissions.
    pub approver: Approver,
}

impl AuthorizedView {
    /// Filters `view` through `approver`.
    pub fn new(view: Arc<View>, approver: Approver) -> AuthorizedView {
        AuthorizedView { view, approver }
    }

    /// Returns the unfiltered view. Use it only for cluster-wide totals and for details of an
    /// object that the client may view.
    pub fn unfiltered(&self) -> &View {
        &self.view
    }

    /// Returns the visible frameworks that are not completed.
    pub fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let all = self.view.state().frameworks();
        all.filter(|(_, record)| self.is_framework_visible(record))
    }

    /// Returns the visible completed frameworks.
    pub fn completed_frameworks(
        &self,
    ) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let all = self.view.state().completed_frameworks();
        all.filter(|(_, record)| self.is_framework_visible(record))
    }

    /// Returns whether the client may view a framework.
    pub fn is_framework_visible(&self, record: &log::Framework) -> bool {
        self.approver.read_access.is_none()
            || self.approver.can_view_framework(&user_of_framework(record))
    }

    /// Returns the visible tasks of a framework that are not completed, including unreachable ones.
    pub fn tasks(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<TaskRecord>> {
        let is_visible = self.task_filter(framework);
        let all = self.view.state().tasks_of_framework(id);
        all.map(|(_, record)| record)
            .filter(move |record| is_visible(record))
    }

    /// Returns the visible completed tasks of a framework that are still retained.
    pub fn completed_tasks(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<TaskRecord>> {
        let is_visible = self.task_filter(framework);
        let all = self.view.state().completed_tasks(id);
        all.filter(move |record| is_visible(record))
    }

    /// Returns the visible executors of a framework.
    pub fn executors(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<log::Executor>> {
        let framework_user = self
            .approver
            .read_access
            .is_some()
            .then(|| user_of_framework(framework));
        let all = self.view.state().executors_of_framework(id);
        all.filter(move |record| {
            framework_user.as_ref().is_none_or(|framework| {
                let own_user = user_of_command(&record.executor_info_payload);
                self.approver
                    .can_view_executor(own_user.as_ref().unwrap_or(framework))
            })
        })
    }

    /// Returns a predicate for the visible tasks of a framework. It decodes users only if reads are
    /// restricted.
    fn task_filter(&self, framework: &log::Framework) -> impl Fn(&TaskRecord) -> bool {
        let framework_user = self
            .approver
            .read_access
            .is_some()
            .then(|| user_of_framework(framework));
        move |record| {
            framework_user.as_ref().is_none_or(|framework| {
                let own_user = user_of_task(record.info_payload());
                self.approver
                    .can_view_task(own_user.as_ref().unwrap_or(framework), record.role())
            })
        }
    }
}
