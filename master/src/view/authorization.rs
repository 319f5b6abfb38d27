//! What one who asks may see: a [`View`] through the access rules.
//!
//! Endpoints get a [`Seen`], whose lists leave out what is not permitted. Whoever takes the
//! [whole](Seen::whole) view instead says why. Permissions are decided once for each user and role, and
//! not at all without rules: there may be hundreds of thousands of tasks.

use super::View;
use std::{cell::RefCell, collections::BTreeMap, sync::Arc};
use tepui_master_machine::{
    auth::{
        acls::{Action, Rules},
        users::effective,
    },
    model::{Principal, id::FrameworkId, log, wire},
};
use tepui_server::{proto::wire as raw, acl_file::roles_of};
use tepui_state::Task;

/// The permissions of one reader.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sight {
    /// None for who sees everything.
    limits: Option<Limits>,
    writer: Option<Writer>,
}

/// As whom a reader would change something.
#[derive(Debug, Clone)]
struct Writer {
    rules: Arc<Rules>,
    /// Nothing for who is not admitted.
    principal: Option<Option<Principal>>,
}

#[derive(Debug, Clone)]
struct Limits {
    rules: Arc<Rules>,
    principal: Option<Principal>,
    /// What was decided already, by user or role.
    known: RefCell<BTreeMap<Action, BTreeMap<String, bool>>>,
}

impl Sight {
    /// Of who authenticated, if anybody.
    pub(crate) fn new(rules: Arc<Rules>, principal: Option<Principal>) -> Sight {
        Sight {
            limits: (!rules.show_everything()).then(|| Limits {
                rules,
                principal,
                known: RefCell::default(),
            }),
            writer: None,
        }
    }

    /// With who he is to those who ask when something is to be changed; nothing for who is not admitted then.
    #[must_use]
    pub(crate) fn writing_as(
        mut self,
        rules: Arc<Rules>,
        principal: Option<Option<Principal>>,
    ) -> Sight {
        self.writer = Some(Writer { rules, principal });
        self
    }

    /// Whether he may not do something to an object. Where it is not known who he is, that is left to be refused.
    pub(crate) fn forbids(&self, action: Action, object: Option<&str>) -> bool {
        self.writer.as_ref().is_some_and(|it| {
            let principal = it.principal.as_ref().map(Option::as_ref);
            principal.is_none_or(|who| !it.rules.permits(who, action, object))
        })
    }

    /// Who sees something of his own; `None` for all who see everything.
    pub(crate) fn of(&self) -> Option<&Option<Principal>> {
        self.limits.as_ref().map(|it| &it.principal)
    }

    /// Whether all of something may be seen.
    pub(crate) fn permits(&self, action: Action) -> bool {
        self.limits
            .as_ref()
            .is_none_or(|it| it.rules.permits(it.principal.as_ref(), action, None))
    }

    /// Whether what belongs to a user, or is a role's, may be seen.
    fn permits_of(&self, action: Action, object: &str) -> bool {
        let Some(limits) = &self.limits else {
            return true;
        };
        let mut known = limits.known.borrow_mut();
        let known = known.entry(action).or_default();
        if let Some(permitted) = known.get(object) {
            return *permitted;
        }
        let principal = limits.principal.as_ref();
        let permitted = limits.rules.permits(principal, action, Some(object));
        known.insert(object.to_owned(), permitted);
        permitted
    }

    /// Whether a role may be seen.
    pub(crate) fn role(&self, role: &str) -> bool {
        self.permits_of(Action::ViewRoles, role)
    }

    /// Whether a role's quota may be seen.
    pub(crate) fn quota(&self, role: &str) -> bool {
        self.permits_of(Action::GetQuotas, role)
    }

    /// Whether a framework may be seen whose tasks run as this user.
    pub(crate) fn framework(&self, user: &str) -> bool {
        self.permits_of(Action::ViewFrameworks, effective(user))
    }

    /// Whether a task may be seen that runs as this user.
    pub(crate) fn task(&self, user: &str) -> bool {
        self.permits_of(Action::ViewTasks, effective(user))
    }

    /// The same for an executor.
    fn executor(&self, user: &str) -> bool {
        self.permits_of(Action::ViewExecutors, effective(user))
    }

    /// Leaves out what is reserved or allocated to roles that may not be seen.
    pub(crate) fn limit(&self, resources: &mut Vec<wire::Resource>) {
        if self.limits.is_some() {
            resources.retain(|it| roles_of(it).all(|it| self.role(it)));
        }
    }
}

/// Numbers of fields on the way to users, which are found without decoding the rest.
mod field {
    /// `FrameworkInfo.user`.
    pub(super) const OF_FRAMEWORK: u32 = 1;
    /// `TaskInfo.executor`.
    pub(super) const EXECUTOR: u32 = 5;
    /// `command` of `TaskInfo` and of `ExecutorInfo`.
    pub(super) const COMMAND: u32 = 7;
    /// `CommandInfo.user`.
    pub(super) const USER: u32 = 5;
}

fn text(message: &[u8], field: u32) -> Option<String> {
    let text = raw::fields(message, field).last()?;
    Some(String::from_utf8_lossy(text).into_owned())
}

/// Whom a task is run as, where it says so itself.
pub(crate) fn user_of_task(info: &[u8]) -> Option<String> {
    user_of_command(info).or_else(|| {
        let executor = raw::fields(info, field::EXECUTOR).last()?;
        user_of_command(executor)
    })
}

/// Whether a task names its executor itself: of a group the executor is told apart.
pub(crate) fn names_executor(info: &[u8]) -> bool {
    raw::fields(info, field::EXECUTOR).last().is_some()
}

/// The same for what has a command: a task or an executor.
pub(crate) fn user_of_command(info: &[u8]) -> Option<String> {
    let command = raw::fields(info, field::COMMAND).last()?;
    text(command, field::USER)
}

/// Whom a framework's tasks run as when they do not say it.
pub(crate) fn user_of_framework(row: &log::Framework) -> String {
    text(&row.info_payload, field::OF_FRAMEWORK).unwrap_or_default()
}

/// A view as somebody may see it.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    view: Arc<View>,
    /// Of whom.
    pub(crate) sight: Sight,
}

impl Seen {
    /// What `sight` leaves of a view.
    pub(crate) fn new(view: Arc<View>, sight: Sight) -> Seen {
        Seen { view, sight }
    }

    /// Everything: for sums that are nobody's, and for what belongs to an object that is seen.
    pub(crate) fn whole(&self) -> &View {
        &self.view
    }

    /// Frameworks that are not completed.
    pub(crate) fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let all = self.view.state().frameworks();
        all.filter(|(_, row)| self.shows(row))
    }

    /// Those that are.
    pub(crate) fn completed_frameworks(
        &self,
    ) -> impl Iterator<Item = (&FrameworkId, &Arc<log::Framework>)> {
        let all = self.view.state().completed_frameworks();
        all.filter(|(_, row)| self.shows(row))
    }

    /// Whether a framework is seen.
    pub(crate) fn shows(&self, row: &log::Framework) -> bool {
        self.sight.limits.is_none() || self.sight.framework(&user_of_framework(row))
    }

    /// Tasks of a framework that are not completed, unreachable ones among them.
    pub(crate) fn tasks(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<Task>> {
        let permitted = self.of_tasks(framework);
        let all = self.view.state().tasks_of_framework(id);
        all.map(|(_, row)| row).filter(move |row| permitted(row))
    }

    /// Those that are completed, as far as they are remembered.
    pub(crate) fn completed_tasks(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<Task>> {
        let permitted = self.of_tasks(framework);
        let all = self.view.state().completed_tasks(id);
        all.filter(move |row| permitted(row))
    }

    /// Executors of a framework.
    pub(crate) fn executors(
        &self,
        id: &FrameworkId,
        framework: &log::Framework,
    ) -> impl Iterator<Item = &Arc<log::Executor>> {
        let limited = self
            .sight
            .limits
            .is_some()
            .then(|| user_of_framework(framework));
        let all = self.view.state().executors_of_framework(id);
        all.filter(move |row| {
            limited.as_ref().is_none_or(|framework| {
                let own = user_of_command(&row.executor_info_payload);
                self.sight.executor(own.as_ref().unwrap_or(framework))
            })
        })
    }

    /// Which tasks of a framework are seen; users are read where that matters alone.
    fn of_tasks(&self, framework: &log::Framework) -> impl Fn(&Task) -> bool {
        let limited = self
            .sight
            .limits
            .is_some()
            .then(|| user_of_framework(framework));
        move |row| {
            limited.as_ref().is_none_or(|framework| {
                let own = user_of_task(row.info_payload());
                self.sight.task(own.as_ref().unwrap_or(framework))
            })
        }
    }
}
