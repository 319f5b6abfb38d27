//! Gives the frameworks and tasks in a team's roles the team's Unix user, and confines them.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message as _;
use tepui_auth::acls::Action;
use tepui_auth::teams::{self, Component, Level, Need};
use tepui_model::executor::ExecutorInfo;
use tepui_model::framework::FrameworkInfo;
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::role::Role;
use tepui_model::task::TaskInfo;
use tepui_model::wire::CommandInfo;
use tepui_workload::scheduler::{GATEWAY_LABEL, claims_gateway};

use super::names::check_task_names;
use crate::machine::Machine;
use crate::offers::accept::AcceptContext;

/// Clients and DNS expect the shared schedulers under these names, even before they register.
const SCHEDULER_NAMES: [&str; 3] = ["marathon", "chronos", "metronome"];

/// Returns whether DNS could put a framework's tasks among a scheduler's. It keeps the dots of a
/// name, and drops some other characters.
fn is_within_name(framework: &str, scheduler: &str) -> bool {
    let parts = |name: &str| {
        let kept = name.replace(|it: char| it != '.' && !it.is_ascii_alphanumeric(), "");
        let parts = kept
            .split('.')
            .map(|it| it.trim_start_matches(char::is_numeric));
        let parts = parts.filter(|it| !it.is_empty());
        String::from_iter(parts.map(|it| format!(".{}", it.to_ascii_lowercase()))) + "."
    };
    let reserved = parts(scheduler);
    framework == scheduler || (reserved != "." && parts(framework).contains(&reserved))
}

/// Returns whether a framework says that it is a built-in scheduler.
pub(super) fn is_built_in(info: &FrameworkInfo) -> bool {
    claims_gateway(&info.wire)
}

fn framework_as(info: FrameworkInfo, user: &str) -> FrameworkInfo {
    if info.user == user {
        return info;
    }
    let mut wire = info.to_wire();
    user.clone_into(&mut wire.user);
    FrameworkInfo::from_wire(wire, None)
}

/// Sets the user of a command that names none. Returns whether it did.
fn set_default_user(command: &mut Option<CommandInfo>, user: &str) -> bool {
    let command = command.as_mut().filter(|it| it.user().is_empty());
    command.map(|it| it.user = Some(user.to_owned())).is_some()
}

fn executor_as(executor: &ExecutorInfo, user: &str) -> ExecutorInfo {
    let (mut executor, mut wire) = (executor.clone(), executor.to_wire());
    if set_default_user(&mut wire.command, user) {
        (executor.payload, executor.wire) = (wire.encode_to_vec().into(), wire.into());
    }
    executor
}

fn task_as(task: &TaskInfo, user: &str) -> Arc<TaskInfo> {
    let (mut task, mut wire) = (task.clone(), task.to_wire());
    let executor = wire.executor.as_mut();
    let has_changed = executor.is_some_and(|it| set_default_user(&mut it.command, user));
    if set_default_user(&mut wire.command, user) || has_changed {
        task.executor = task.executor.map(|it| executor_as(&it, user));
        (task.payload, task.wire) = (wire.encode_to_vec().into(), wire.into());
    }
    Arc::new(task)
}

impl Machine {
    /// Returns a framework's info with the user of its team. Drivers default that field to the user
    /// that runs the scheduler, so it is replaced, not refused. So is a name whose zone in DNS is
    /// another's. `known` is the framework's stored info.
    ///
    /// # Errors
    /// A team's framework has the roles of two teams, or could pass for a shared scheduler.
    pub(crate) fn assign_framework_to_team(
        &self,
        info: FrameworkInfo,
        known: Option<&FrameworkInfo>,
    ) -> Result<FrameworkInfo, String> {
        let mut info = match known.filter(|it| teams::team_of_unix_user(&it.user).is_some()) {
            Some(known) => framework_as(info, &known.user),
            None => info,
        };
        let Some(directory) = self.config.authorizer.teams() else {
            return Ok(info);
        };
        let grants = directory.grants(info.principal.as_ref().map(|it| it.as_str()));
        if grants.components.contains(&Component::Scheduler) {
            return Ok(info);
        }
        let all_roles = info.roles.clone();
        let roles = all_roles.iter();
        let owners = BTreeSet::from_iter(roles.map(|it| directory.team_of_role(it.as_str())));
        if !grants.permit(Need::Cluster(Level::Operator), &[]) {
            // A framework stays in its team, whose tasks it controls.
            let first = known.and_then(|it| teams::team_of_unix_user(&it.user));
            let first = first.filter(|it| directory.teams.contains_key(*it));
            if owners.iter().flatten().count() > 1
                || first.is_some_and(|it| !owners.contains(&Some(it)))
            {
                return Err(
                    "framework_info.roles: expected the roles of one team, which cannot change"
                        .to_owned(),
                );
            }
            let schedulers = self.framework_infos.values().filter(|it| is_built_in(it));
            let mut names = schedulers.map(|it| &*it.name).chain(SCHEDULER_NAMES);
            if is_built_in(&info) || names.any(|it| is_within_name(&info.name, it)) {
                return Err(format!(
                    "framework_info: a shared scheduler's name, also as a part between dots, or the label {GATEWAY_LABEL}, needs \
                     the grant `tepui auth grant PRINCIPAL scheduler`; choose another name"
                ));
            }
            if let Some(team) = owners.iter().flatten().next() {
                info = self.with_own_zone(directory, team, info, known)?;
            }
        }
        let user = match Vec::from_iter(owners)[..] {
            [Some(team)] if known.is_none() && !is_built_in(&info) => teams::unix_user(team),
            _ => return Ok(info),
        };
        Ok(framework_as(info, &user))
    }

    /// Returns a launch in a team's role with the team's user in each command that would otherwise
    /// get another by default. Returns `None` for any other operation or role.
    pub(crate) fn launch_as_team(
        &self,
        accept: &AcceptContext,
        operation: &OfferOperation,
    ) -> Option<OfferOperation> {
        let directory = self.config.authorizer.teams()?;
        let user = teams::unix_user(directory.team_of_role(accept.role.as_str())?);
        let framework = self.framework_infos.get(&accept.framework_id);
        let is_default = framework.is_some_and(|it| it.user == user);
        // An empty user means the agent's own, not the framework's.
        let needs_user = |command: &Option<CommandInfo>| {
            (command.iter()).any(|it| it.user.as_ref().map_or(!is_default, String::is_empty))
        };
        let tasks_as = |tasks: &[Arc<TaskInfo>]| {
            let tasks = tasks.iter().map(|task| {
                let executor = task.wire.executor.as_ref();
                if needs_user(&task.wire.command)
                    || executor.is_some_and(|it| needs_user(&it.command))
                {
                    task_as(task, &user)
                } else {
                    Arc::clone(task)
                }
            });
            tasks.collect()
        };
        let kind = match &operation.kind {
            OperationKind::Launch { tasks } => OperationKind::Launch {
                tasks: tasks_as(tasks),
            },
            OperationKind::LaunchGroup { executor, tasks } => OperationKind::LaunchGroup {
                executor: if needs_user(&executor.wire.command) {
                    executor_as(executor, &user).into()
                } else {
                    Arc::clone(executor)
                },
                tasks: tasks_as(tasks),
            },
            _ => return None,
        };
        Some(OfferOperation {
            kind,
            ..operation.clone()
        })
    }

    /// Checks a task while teams are on. Whichever framework launches it, its role decides what it
    /// may use.
    pub(crate) fn check_team_task(
        &self,
        framework: &FrameworkInfo,
        role: &Role,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let (rules, principal) = (&self.config.authorizer, framework.principal.as_ref());
        let Some(directory) = rules.teams() else {
            return Ok(());
        };
        let decision = rules.authorize(principal, Action::RegisterFrameworks, Some(role.as_str()));
        decision.map_err(|it| it.to_string())?;
        check_task_names(directory, framework, role, task, executor)?;
        match directory.team_of_role(role.as_str()) {
            Some(name) => {
                let mut team = std::borrow::Cow::Borrowed(&directory.teams[name]);
                let grants = directory.grants(principal.map(|principal| principal.as_str()));
                if grants.permit(
                    teams::Need::Cluster(teams::Level::Operator),
                    &[teams::Component::Scheduler],
                ) {
                    team = directory.rules_for_job(&directory.teams[name], &task.wire);
                }
                team.check_task(name, &task.wire, executor.map(|it| &*it.wire))
            }
            None => Ok(()),
        }
    }
}
