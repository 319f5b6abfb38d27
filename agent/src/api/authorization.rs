//! ACL enforcement on the agent: filters what a client may view, and authorizes its calls.

use super::context::ApiContext;
use crate::render::tasks;
use prost::Message;
use serde_json::Value;
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use tepui_agent_machine::{
    model::wire::{self, agent::call::Type},
    output::{AgentView, FrameworkView, TaskView},
    parent_container_id,
};
use tepui_containerizer::{results::ResultRecord, sandbox, users};
use tepui_protocol::link;
use tepui_service::{
    auth::{
        acls::{Action, Authorizer, CallRule, Forbidden},
        users::effective_user,
    },
    http::api_error::ApiError,
    security::access::{Authenticator, ClientIdentity, authorize, authorize_all, deny},
};

/// Returns the [owner](Authorizer::owner) of a task, which is the user that it runs as unless teams
/// are on. Returns `None` if its executor is no longer known.
fn task_user(
    rules: &Authorizer,
    executors: &[link::KnownExecutor],
    framework: &FrameworkView,
    task: &TaskView,
) -> Option<String> {
    let info = tasks::redacted_task_info(task);
    // A framework may leave the role out of its `TaskInfo`, as `tepui run` does.
    let mut resources = task.task.resources.iter().chain(&info.resources);
    let allocation = resources.find_map(|resource| resource.allocation_info.as_ref());
    // A framework with one role need not name it in its resources.
    #[allow(deprecated)]
    let role = allocation.map_or(framework.info.role(), |it| it.role());
    let command = match (info.executor, task.task.under_executor) {
        // The sandbox belongs to the executor, so the executor's user counts, whatever the task
        // specifies.
        (None, true) => {
            let container = &task.task.container_id;
            let executor = executors.iter().find(|it| it.container_id == *container)?;
            let info = wire::ExecutorInfo::decode(executor.info_payload.clone());
            info.unwrap_or_default().command
        }
        (executor, _) => info.command.or_else(|| executor?.command),
    };
    let command_user = command.and_then(|it| it.user);
    let user = effective_user(command_user.as_ref().unwrap_or(&framework.info.user));
    Some(rules.owner(user, role).into_owned())
}

/// Iterates over all tasks with their frameworks.
fn all_tasks(view: &AgentView) -> impl DoubleEndedIterator<Item = (&FrameworkView, &TaskView)> {
    let frameworks = view.frameworks.iter();
    frameworks.flat_map(|it| it.tasks.iter().map(move |task| (it, task)))
}

/// Returns the user of the task or executor that runs in a container.
pub(super) fn container_user(rules: &Authorizer, view: &AgentView, id: &str) -> Option<String> {
    if let Some(executor) = view.executors.iter().find(|it| it.container_id == id) {
        let info = wire::ExecutorInfo::decode(executor.info_payload.clone()).ok()?;
        return match info.command.and_then(|it| it.user) {
            Some(user) => Some(effective_user(&user).to_owned()),
            None => framework_user(view, &executor.framework_id),
        };
    }
    let (framework, task) = all_tasks(view).find(|(_, task)| task.task.container_id == id)?;
    task_user(rules, &view.executors, framework, task)
}

/// Removes the frameworks that the client may not view, and the tasks and executors of users for
/// which it is denied one of `actions`.
pub(super) fn filter_view(
    app: &ApiContext,
    client: &ClientIdentity,
    view: &mut AgentView,
    actions: &[Action],
) {
    let authorizer = app.rules();
    if authorizer.allows_all_reads() {
        return;
    }
    let is_allowed = |action: Action, user: &str| {
        let principal = client.principal.as_ref();
        authorizer.is_authorized(principal, action, Some(user))
    };
    // The user of a framework with no tasks here is unknown, so its operations require permission
    // to view all frameworks.
    let principal = client.principal.as_ref();
    view.operations.retain(|operation| {
        let mut frameworks = view.frameworks.iter();
        let framework = frameworks.find(|it| it.framework_id == operation.framework_id);
        match framework {
            Some(it) => is_allowed(Action::ViewFrameworks, effective_user(&it.info.user)),
            None => authorizer
                .authorize_all(principal, Action::ViewFrameworks)
                .is_ok(),
        }
    });
    view.frameworks
        .retain(|it| is_allowed(Action::ViewFrameworks, effective_user(&it.info.user)));
    for framework in &mut view.frameworks {
        let mut tasks = std::mem::take(&mut framework.tasks);
        tasks.retain(|task| {
            let user = task_user(&authorizer, &view.executors, framework, task);
            actions.iter().all(|it| match &user {
                Some(user) => is_allowed(*it, user),
                None => authorizer.authorize_all(principal, *it).is_ok(),
            })
        });
        framework.tasks = tasks;
    }
    view.executors.retain(|executor| {
        let mut frameworks = view.frameworks.iter();
        let framework = frameworks.find(|it| it.framework_id == executor.framework_id);
        let info = wire::ExecutorInfo::decode(executor.info_payload.clone());
        let command_user = info.unwrap_or_default().command.and_then(|it| it.user);
        framework.is_some_and(|framework| {
            let user = effective_user(command_user.as_ref().unwrap_or(&framework.info.user));
            actions.iter().all(|it| is_allowed(*it, user))
        })
    });
}

/// Returns whether the client may view the resources reserved for `role`.
pub(super) fn can_view_role(app: &ApiContext, client: &ClientIdentity, role: &str) -> bool {
    let authorizer = app.rules();
    authorizer.allows_all_reads()
        || authorizer.is_authorized(client.principal.as_ref(), Action::ViewRoles, Some(role))
}

/// Removes from `/state` the flags, log directory and reservations that the client may not view.
pub(super) fn filter_state_json(app: &ApiContext, client: &ClientIdentity, state: &mut Value) {
    if app.rules().allows_all_reads() {
        return;
    }
    let Some(fields) = state.as_object_mut() else {
        return;
    };
    if authorize(app, client, Action::ViewFlags, None).is_err() {
        fields.remove("flags");
        fields.remove("log_dir");
    }
    for by_role in [
        "reserved_resources",
        "reserved_resources_full",
        "reserved_resources_allocated",
    ] {
        if let Some(roles) = fields.get_mut(by_role).and_then(Value::as_object_mut) {
            roles.retain(|name, _| can_view_role(app, client, name));
        }
    }
}

/// Authorizes access to a virtual path: the agent's log, or a sandbox, which belongs to its task's
/// user.
pub(super) async fn authorize_file(
    app: &ApiContext,
    client: &ClientIdentity,
    path: &str,
) -> Result<(), Forbidden> {
    let rules = app.rules();
    if rules.allows_all_reads() {
        return Ok(());
    }
    if path.trim_end_matches('/') == super::LOG_VIRTUAL_PATH {
        return authorize(app, client, Action::AccessMesosLogs, None);
    }
    let view = app.view().await.unwrap_or_default();
    let run = SandboxPath::parse(path, &app.settings.work_dir);
    // Search from the end: the newest run is last, and `latest` refers to it.
    let task = run.as_ref().and_then(|run| {
        all_tasks(&view)
            .rev()
            .find(|(_, task)| run.matches_task(task))
    });
    if let (Some((_, task)), Some(run)) = (task, &run)
        && run.container != Some(&task.task.container_id)
        && let Some(group) = parent_container_id(&task.task.container_id)
    {
        // The sandboxes of all of a group's tasks are linked in its own.
        let mut members = all_tasks(&view)
            .filter(|(_, it)| parent_container_id(&it.task.container_id) == Some(group));
        return members.try_for_each(|(framework, task)| {
            let user = task_user(&rules, &view.executors, framework, task);
            authorize(app, client, Action::AccessSandboxes, user.as_deref())
        });
    }
    let user =
        task.and_then(|(framework, task)| task_user(&rules, &view.executors, framework, task));
    let user = user.or_else(|| recorded_owner(app, &run.as_ref()?.real_path(app)?));
    let user = match (user, &run) {
        (None, Some(run)) => match framework_user(&view, run.framework) {
            Some(user) => {
                // The task is no longer known. Require at least access to the sandboxes of the
                // framework's user.
                authorize(app, client, Action::AccessSandboxes, Some(&user))?;
                user_if_sandbox_owner(app, &view, run, user).await
            }
            None => None,
        },
        (user, _) => user,
    };
    match user {
        Some(user) => authorize(app, client, Action::AccessSandboxes, Some(&user)),
        None => authorize_all(app, client, Action::AccessSandboxes),
    }
}

/// Returns the [owner](Authorizer::owner) of a job's task that has ended.
pub(super) fn owner_of(rules: &Authorizer, record: &ResultRecord) -> String {
    rules.owner(&record.user, &record.role).into_owned()
}

/// Like [`owner_of`], for the task of a sandbox.
pub(super) fn recorded_owner(app: &ApiContext, sandbox: &Path) -> Option<String> {
    Some(owner_of(&app.rules(), &ResultRecord::read(sandbox)?))
}

/// Returns the default user of a framework's tasks.
fn framework_user(view: &AgentView, id: &str) -> Option<String> {
    let mut frameworks = view.frameworks.iter();
    let framework = frameworks.find(|it| it.framework_id == id)?;
    Some(effective_user(&framework.info.user).to_owned())
}

/// Returns `user` if that user owns the sandbox directory. Needed because a sandbox outlives the
/// agent's record of its task.
async fn user_if_sandbox_owner(
    app: &ApiContext,
    view: &AgentView,
    run: &SandboxPath<'_>,
    user: String,
) -> Option<String> {
    let container = run.container.unwrap_or("latest");
    let (agent, executor) = (&view.agent_id, run.executor);
    let dir = sandbox::path(
        &app.settings.work_dir,
        agent,
        run.framework,
        executor,
        container,
    );
    let owner = std::fs::metadata(dir).ok()?.uid();
    let account = users::find_async(&user).await.ok().flatten()?;
    (account.uid == owner).then_some(user)
}

/// The sandbox that a virtual path lies in.
#[derive(Debug, PartialEq, Eq)]
struct SandboxPath<'a> {
    framework: &'a str,
    executor: &'a str,
    /// `None` for the latest run.
    container: Option<&'a str>,
}

impl SandboxPath<'_> {
    /// Parses a virtual path. Sandboxes are attached under their real paths, and the latest runs
    /// also under shorter ones. Components after the run are controlled by the task and are
    /// ignored.
    fn parse<'a>(path: &'a str, work_dir: &Path) -> Option<SandboxPath<'a>> {
        let slaves = work_dir.join("slaves");
        let real = path.strip_prefix(slaves.to_str()?);
        let rest = match real.and_then(|it| it.strip_prefix('/')) {
            Some(rest) => rest.split_once('/')?.1,
            None => path.strip_prefix('/')?,
        };
        let parts: Vec<&str> = rest.splitn(7, '/').collect();
        match parts[..] {
            [
                "frameworks",
                framework,
                "executors",
                executor,
                "runs",
                container,
                ..,
            ] => Some(SandboxPath {
                framework,
                executor,
                container: Some(container).filter(|it| *it != "latest"),
            }),
            _ => None,
        }
    }

    /// Returns the sandbox's directory, if it is the executor's latest.
    fn real_path(&self, app: &ApiContext) -> Option<PathBuf> {
        let (framework, executor) = (self.framework, self.executor);
        let latest = format!("/frameworks/{framework}/executors/{executor}/runs/latest");
        let latest = app.files.real_path(&latest)?;
        let is_meant = self.container.is_none_or(|id| latest.ends_with(id));
        is_meant.then_some(latest)
    }

    fn matches_task(&self, task: &TaskView) -> bool {
        let launched = &task.task;
        let group = parent_container_id(&launched.container_id);
        let container_matches = self
            .container
            .is_none_or(|it| launched.container_id == it || group == Some(it));
        launched.framework_id == self.framework
            && launched.executor_id == self.executor
            && container_matches
    }
}

/// Authorizes an operator call. Those whose rule depends on their arguments or results pass here,
/// and are checked by `filter_view`, `authorize_file` or `container_access`.
///
/// # Errors
/// Returns 403 if the client is not authorized.
pub(super) fn authorize_call(
    app: &ApiContext,
    client: &ClientIdentity,
    kind: Type,
) -> Result<(), ApiError> {
    let CallRule::Always(action) = CallRule::of(kind) else {
        return Ok(());
    };
    authorize(app, client, action, None).map_err(|it| deny(client, kind.as_str_name(), &it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_path_is_parsed_into_its_sandbox() {
        let work_dir = Path::new("/w/frameworks/x/executors/y/runs/z");
        let parse = |path: &str| {
            let path = path.replace("WORK", work_dir.to_str().unwrap());
            let run = SandboxPath::parse(&path, work_dir);
            run.map(|it| {
                let container = it.container.unwrap_or("-");
                format!("{} {} {container}", it.framework, it.executor)
            })
        };
        for (path, expected) in [
            ("/frameworks/f/executors/e/runs/latest", Some("f e -")),
            ("/frameworks/f/executors/e/runs/latest/a/b", Some("f e -")),
            (
                "WORK/slaves/S/frameworks/f/executors/e/runs/c",
                Some("f e c"),
            ),
            (
                "WORK/slaves/S/frameworks/f/executors/e/runs/latest/x",
                Some("f e -"),
            ),
            // A task can create directories with any name.
            (
                "/frameworks/f/executors/e/runs/latest/frameworks/g/executors/h/runs/i",
                Some("f e -"),
            ),
            ("WORK/slaves/S", None),
            ("/slave/log", None),
            ("", None),
        ] {
            assert_eq!(parse(path).as_deref(), expected, "{path}");
        }
    }
}
