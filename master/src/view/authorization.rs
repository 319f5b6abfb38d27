//! What one who asks may see: a [`View`] through the access rules.
//!
//! Endpoints get a [`Seen`], whose lists leave out what is not permitted. Whoever takes the
//! [whole](Seen::whole) view instead says why. Permissions are decided once for each user and role, and
//! not at all without rules: there may be hundreds of thousands of tasks.

use super::View;
use std::{cell::RefCell, collections::BTreeMap, sync::Arc};
use tepui_master_machine::{
    auth::{
        acls::{Action, Authorizer},
        users::effective_user,
    },
    model::{Principal, id::FrameworkId, log, wire},
};
use tepui_server::{acl_file::resource_roles, proto::wire as raw};
use tepui_state::TaskRecord;

/// The permissions of one reader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Approver {
    /// None for who sees everything.
    read_access: Option<ReadAccess>,
    write_access: Option<WriteAccess>,
}

/// As whom a reader would change something.
#[derive(Debug, Clone)]
struct WriteAccess {
    authorizer: Arc<Authorizer>,
    /// Nothing for who is not admitted.
    principal: Option<Option<Principal>>,
}

#[derive(Debug, Clone)]
struct ReadAccess {
    authorizer: Arc<Authorizer>,
    principal: Option<Principal>,
    /// What was decided already, by user or role.
    decision_cache: RefCell<BTreeMap<Action, BTreeMap<String, bool>>>,
}

impl Approver {
    /// Of who authenticated, if anybody.
    pub(crate) fn new(authorizer: Arc<Authorizer>, principal: Option<Principal>) -> Approver {
        Approver {
            read_access: (!authorizer.allows_all_reads()).then(|| ReadAccess {
                authorizer,
                principal,
                decision_cache: RefCell::default(),
            }),
            write_access: None,
        }
    }

    /// With who he is to those who ask when something is to be changed; nothing for who is not admitted then.
    #[must_use]
    pub(crate) fn with_write_principal(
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

    /// Whether he may not do something to an object. Where it is not known who he is, that is left to be refused.
    pub(crate) fn is_write_denied(&self, action: Action, object: Option<&str>) -> bool {
        self.write_access.as_ref().is_some_and(|it| {
            let principal = it.principal.as_ref().map(Option::as_ref);
            principal
                .is_none_or(|principal| !it.authorizer.is_authorized(principal, action, object))
        })
    }

    /// Who sees something of his own; `None` for all who see everything.
    pub(crate) fn restricted_principal(&self) -> Option<&Option<Principal>> {
        self.read_access.as_ref().map(|it| &it.principal)
    }

    /// Whether all of something may be seen.
    pub(crate) fn is_allowed(&self, action: Action) -> bool {
        self.read_access.as_ref().is_none_or(|it| {
            it.authorizer
                .is_authorized(it.principal.as_ref(), action, None)
        })
    }

    /// Whether what belongs to a user, or is a role's, may be seen.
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

    /// Whether a role may be seen.
    pub(crate) fn can_view_role(&self, role: &str) -> bool {
        self.is_allowed_for(Action::ViewRoles, role)
    }

    /// Whether a role's quota may be seen.
    pub(crate) fn can_view_quota(&self, role: &str) -> bool {
        self.is_allowed_for(Action::GetQuotas, role)
    }

    /// Whether a framework may be seen whose tasks run as this user.
    pub(crate) fn can_view_framework(&self, user: &str) -> bool {
        self.is_allowed_for(Action::ViewFrameworks, effective_user(user))
    }

    /// Whether a task may be seen that runs as this user.
    pub(crate) fn can_view_task(&self, user: &str) -> bool {
        self.is_allowed_for(Action::ViewTasks, effective_user(user))
    }

    /// The same for an executor.
    fn can_view_executor(&self, user: &str) -> bool {
        self.is_allowed_for(Action::ViewExecutors, effective_user(user))
    }

    /// Leaves out what is reserved or allocated to roles that may not be seen.
    pub(crate) fn filter_resources(&self, resources: &mut Vec<wire::Resource>) {
        if self.read_access.is_some() {
            resources.retain(|it| resource_roles(it).all(|it| self.can_view_role(it)));
        }
    }
}

/// Numbers of fields on the way to users, which are found without decoding the rest.
mod field {
    /// `FrameworkInfo.user`.
    pub(super) const FRAMEWORK_USER: u32 = 1;
    /// `TaskInfo.executor`.
    pub(super) const EXECUTOR: u32 = 5;
    /// `command` of `TaskInfo` and of `ExecutorInfo`.
    pub(super) const COMMAND: u32 = 7;
    /// `CommandInfo.user`.
    pub(super) const COMMAND_USER: u32 = 5;
}

fn string_field(message: &[u8], field: u32) -> Option<String> {
    let bytes = raw::fields(message, field).last()?;
    Some(String::from_utf8_lossy(bytes).into_owned())
}

/// Whom a task is run as, where it says so itself.
pub(crate) fn user_of_task(info: &[u8]) -> Option<String> {
    user_of_command(info).or_else(|| {
        let executor = raw::fields(info, field::EXECUTOR).last()?;
        user_of_command(executor)
    })
}

/// Whether a task names its executor itself: of a group the executor is told apart.
pub(crate) fn has_executor_info(info: &[u8]) -> bool {
    raw::fields(info, field::EXECUTOR).last().is_some()
}

/// The same for what has a command: a task or an executor.
pub(crate) fn user_of_command(info: &[u8]) -> Option<String> {
    let command = raw::fields(info, field::COMMAND).last()?;
    string_field(command, field::COMMAND_USER)
}

/// Whom a framework's tasks run as when they do not say it.
pub(crate) fn user_of_framework(record: &log::Framework) -> String {
    string_field(&record.info_payload, field::FRAMEWORK_USER).unwrap_or_default()
}

/// A view as somebody may see it.
#[derive(Debug, Clone)]
pub(crate) struct AuthorizedView {
    view: Arc<View>,
    /// Of whom.
    pub(crate) approver: Approver,
}

impl AuthorizedView {
    /// What `sight` leaves of a view.
    pub(crate) fn new(view: Arc<View>, approver: Approver) -> AuthorizedView {
        AuthorizedView { view, approver }
    }

    /// Everything: for sums that are nobody's, and for what belongs to an object that is seen.
    pub(crate) fn unfiltered(&self) -> &View {
        &self.view
    }

    /// Frameworks that are not completed.
    pub(crate) fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let all = self.view.state().frameworks();
        all.filter(|(_, record)| self.is_framework_visible(record))
    }

    /// Those that are.
    pub(crate) fn completed_frameworks(
        &self,
    ) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let all = self.view.state().completed_frameworks();
        all.filter(|(_, record)| self.is_framework_visible(record))
    }

    /// Whether a framework is seen.
    pub(crate) fn is_framework_visible(&self, record: &log::Framework) -> bool {
        self.approver.read_access.is_none()
            || self.approver.can_view_framework(&user_of_framework(record))
    }

    /// Tasks of a framework that are not completed, unreachable ones among them.
    pub(crate) fn tasks(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<TaskRecord>> {
        let is_visible = self.task_filter(framework);
        let all = self.view.state().tasks_of_framework(id);
        all.map(|(_, record)| record)
            .filter(move |record| is_visible(record))
    }

    /// Those that are completed, as far as they are remembered.
    pub(crate) fn completed_tasks(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<TaskRecord>> {
        let is_visible = self.task_filter(framework);
        let all = self.view.state().completed_tasks(id);
        all.filter(move |record| is_visible(record))
    }

    /// Executors of a framework.
    pub(crate) fn executors(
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

    /// Which tasks of a framework are seen; users are read where that matters alone.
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
                    .can_view_task(own_user.as_ref().unwrap_or(framework))
            })
        }
    }
}
