//! What one who asks may see of this agent, and may do here.

use super::context::App;
use crate::render::tasks;
use prost::Message;
use serde_json::Value;
use std::{os::unix::fs::MetadataExt, path::Path};
use tepui_agent_machine::{
    model::{
        link,
        wire::{
            self,
            agent::{Call, call::Type},
        },
    },
    output::{AgentView, FrameworkView, TaskView},
};
use tepui_containerizer::{sandbox, users};
use tepui_server::{
    access::{Client, Doorkeeper, permit, permit_all, refuse},
    auth::{
        acls::{Action, Forbidden},
        users::effective,
    },
    api_error::Failure,
};

/// Whom a task runs as; nothing where nobody knows that any more.
fn user_of(
    executors: &[link::KnownExecutor],
    framework: &FrameworkView,
    task: &TaskView,
) -> Option<String> {
    let info = tasks::info(task);
    let command = match (info.executor, task.task.under_executor) {
        // Whatever its task says: the sandbox is the executor's.
        (None, true) => {
            let container = &task.task.container_id;
            let executor = executors.iter().find(|it| it.container_id == *container)?;
            let info = wire::ExecutorInfo::decode(executor.info_payload.clone());
            info.unwrap_or_default().command
        }
        (executor, _) => info.command.or_else(|| executor?.command),
    };
    let own = command.and_then(|it| it.user);
    Some(effective(own.as_ref().unwrap_or(&framework.info.user)).to_owned())
}

/// The tasks with their frameworks.
fn all(view: &AgentView) -> impl DoubleEndedIterator<Item = (&FrameworkView, &TaskView)> {
    let frameworks = view.frameworks.iter();
    frameworks.flat_map(|it| it.tasks.iter().map(move |task| (it, task)))
}

/// Leaves out the frameworks that a client may not see, and tasks of users whose `kinds` it may not.
pub(super) fn limit(app: &App, client: &Client, view: &mut AgentView, kinds: &[Action]) {
    let rules = app.rules();
    if rules.show_everything() {
        return;
    }
    let may = |action: Action, user: &str| {
        let principal = client.principal.as_ref();
        rules.permits(principal, action, Some(user))
    };
    // One of which nothing runs here is nobody's that we know.
    let principal = client.principal.as_ref();
    view.operations.retain(|operation| {
        let mut known = view.frameworks.iter();
        let framework = known.find(|it| it.framework_id == operation.framework_id);
        match framework {
            Some(it) => may(Action::ViewFrameworks, effective(&it.info.user)),
            None => rules.permit_all(principal, Action::ViewFrameworks).is_ok(),
        }
    });
    view.frameworks
        .retain(|it| may(Action::ViewFrameworks, effective(&it.info.user)));
    for framework in &mut view.frameworks {
        let mut tasks = std::mem::take(&mut framework.tasks);
        tasks.retain(|task| {
            let user = user_of(&view.executors, framework, task);
            kinds.iter().all(|it| match &user {
                Some(user) => may(*it, user),
                None => rules.permit_all(principal, *it).is_ok(),
            })
        });
        framework.tasks = tasks;
    }
    view.executors.retain(|executor| {
        let mut known = view.frameworks.iter();
        let framework = known.find(|it| it.framework_id == executor.framework_id);
        let info = wire::ExecutorInfo::decode(executor.info_payload.clone());
        let own = info.unwrap_or_default().command.and_then(|it| it.user);
        framework.is_some_and(|framework| {
            let user = effective(own.as_ref().unwrap_or(&framework.info.user));
            kinds.iter().all(|it| may(*it, user))
        })
    });
}

/// Whether a client may see what is reserved to a role.
pub(super) fn role(app: &App, client: &Client, role: &str) -> bool {
    let rules = app.rules();
    rules.show_everything()
        || rules.permits(client.principal.as_ref(), Action::ViewRoles, Some(role))
}

/// Leaves out of `/state` what of the agent itself a client may not see.
pub(super) fn limit_state(app: &App, client: &Client, state: &mut Value) {
    if app.rules().show_everything() {
        return;
    }
    let Some(fields) = state.as_object_mut() else {
        return;
    };
    if permit(app, client, Action::ViewFlags, None).is_err() {
        fields.remove("flags");
        fields.remove("log_dir");
    }
    for by_role in [
        "reserved_resources",
        "reserved_resources_full",
        "reserved_resources_allocated",
    ] {
        if let Some(roles) = fields.get_mut(by_role).and_then(Value::as_object_mut) {
            roles.retain(|name, _| role(app, client, name));
        }
    }
}

/// Whether a client may see a file below a virtual path: the agent's log, or a sandbox, which is its
/// task's user's.
pub(super) async fn permit_file(app: &App, client: &Client, path: &str) -> Result<(), Forbidden> {
    if app.rules().show_everything() {
        return Ok(());
    }
    if path.trim_end_matches('/') == super::LOG {
        return permit(app, client, Action::AccessMesosLogs, None);
    }
    let view = app.view().await.unwrap_or_default();
    let run = Run::read(path, &app.settings.work_dir);
    // The newest last, which is what `latest` leads to.
    let task = run
        .as_ref()
        .and_then(|run| all(&view).rev().find(|(_, task)| run.is_of(task)));
    let user = task.and_then(|(framework, task)| user_of(&view.executors, framework, task));
    let user = match (user, &run) {
        (None, Some(run)) => match user_of_framework(&view, run.framework) {
            Some(user) => {
                // Whose it was is not known any more. What is forbidden to see of the framework's user stays so.
                permit(app, client, Action::AccessSandboxes, Some(&user))?;
                owner(app, &view, run, user).await
            }
            None => None,
        },
        (user, _) => user,
    };
    match user {
        Some(user) => permit(app, client, Action::AccessSandboxes, Some(&user)),
        None => permit_all(app, client, Action::AccessSandboxes),
    }
}

/// Whom a framework's tasks run as that say nothing else.
fn user_of_framework(view: &AgentView, id: &str) -> Option<String> {
    let mut frameworks = view.frameworks.iter();
    let framework = frameworks.find(|it| it.framework_id == id)?;
    Some(effective(&framework.info.user).to_owned())
}

/// The framework's user, if a sandbox is his whose task is forgotten: it is there for longer.
async fn owner(app: &App, view: &AgentView, run: &Run<'_>, user: String) -> Option<String> {
    let container = run.container.unwrap_or("latest");
    let (agent, executor) = (&view.agent_id, run.executor);
    let folder = sandbox::path(
        &app.settings.work_dir,
        agent,
        run.framework,
        executor,
        container,
    );
    let owner = std::fs::metadata(folder).ok()?.uid();
    let known = users::find_aside(&user).await.ok().flatten()?;
    (known.uid == owner).then_some(user)
}

/// Whose sandbox a virtual path is in.
#[derive(Debug, PartialEq, Eq)]
struct Run<'a> {
    framework: &'a str,
    executor: &'a str,
    /// None for the latest one.
    container: Option<&'a str>,
}

impl Run<'_> {
    /// Sandboxes are attached by their real paths, and the latest ones by shorter ones, too. What follows
    /// in a path is the task's to name, and says nothing.
    fn read<'a>(path: &'a str, work_dir: &Path) -> Option<Run<'a>> {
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
            ] => Some(Run {
                framework,
                executor,
                container: Some(container).filter(|it| *it != "latest"),
            }),
            _ => None,
        }
    }

    fn is_of(&self, task: &TaskView) -> bool {
        let its = &task.task;
        let container = self.container.is_none_or(|it| its.container_id == it);
        its.framework_id == self.framework && its.executor_id == self.executor && container
    }
}

/// Refuses a call that a client may not make. What only shows something leaves out what may not be seen.
///
/// # Errors
/// 403.
pub(super) async fn permit_call(
    app: &App,
    client: &Client,
    kind: Type,
    call: &Call,
) -> Result<(), Failure> {
    let needed = needed(kind, call);
    if needed.is_empty() || app.rules().show_everything() {
        return Ok(());
    }
    let view = app.view().await?;
    for (action, object) in needed {
        let user = match object {
            Object::Whole => None,
            Object::User(name) => name.map(|it| effective(it).to_owned()),
            Object::Around(id) => id.and_then(|id| {
                let id = outermost(id);
                let task = all(&view).find(|(_, task)| task.task.container_id == id);
                task.and_then(|(framework, task)| user_of(&view.executors, framework, task))
            }),
        };
        permit(app, client, action, user.as_deref())
            .map_err(|forbidden| refuse(client, kind.as_str_name(), &forbidden))?;
    }
    Ok(())
}

/// To what something is done.
enum Object<'a> {
    /// All there is.
    Whole,
    /// What runs as this user.
    User(Option<&'a str>),
    /// What runs as the user of the task that this container is in.
    Around(Option<&'a wire::ContainerId>),
}

fn outermost(mut id: &wire::ContainerId) -> &str {
    while let Some(parent) = &id.parent {
        id = parent;
    }
    &id.value
}

/// What a call needs before it is served.
#[allow(deprecated)]
fn needed(kind: Type, call: &Call) -> Vec<(Action, Object<'_>)> {
    use Object::{Around, User, Whole};
    fn user(command: Option<&wire::CommandInfo>) -> Option<&str> {
        command.and_then(|it| it.user.as_deref())
    }
    /// Containers in a task are its user's; others nobody's.
    fn container(
        id: Option<&wire::ContainerId>,
        nested: Action,
        standalone: Action,
    ) -> Vec<(Action, Object<'_>)> {
        match id.is_some_and(|it| it.parent.is_some()) {
            true => vec![(nested, Around(id))],
            false => vec![(standalone, Whole)],
        }
    }
    match kind {
        // The same for everybody.
        Type::Unknown | Type::GetHealth | Type::GetVersion | Type::GetLoggingLevel => Vec::new(),
        // Asked for as `/metrics/snapshot`: `service::get_metrics`.
        Type::GetMetrics => Vec::new(),
        // Left out where they may not be seen: `limit`.
        Type::GetState
        | Type::GetContainers
        | Type::GetFrameworks
        | Type::GetExecutors
        | Type::GetOperations
        | Type::GetTasks
        | Type::GetAgent => Vec::new(),
        // Asked for each file: `permit_file`.
        Type::ListFiles | Type::ReadFile => Vec::new(),
        Type::GetFlags => vec![(Action::ViewFlags, Whole)],
        Type::SetLoggingLevel => vec![(Action::SetLogLevel, Whole)],
        Type::GetResourceProviders => vec![(Action::ViewResourceProviders, Whole)],
        Type::LaunchNestedContainer => {
            let it = call.launch_nested_container.as_ref();
            vec![
                (
                    Action::LaunchNestedContainersAsUser,
                    User(user(it.and_then(|it| it.command.as_ref()))),
                ),
                (
                    Action::LaunchNestedContainersUnderParentWithUser,
                    Around(it.map(|it| &it.container_id)),
                ),
            ]
        }
        Type::LaunchNestedContainerSession => {
            let it = call.launch_nested_container_session.as_ref();
            vec![
                (
                    Action::LaunchNestedContainerSessionsAsUser,
                    User(user(it.and_then(|it| it.command.as_ref()))),
                ),
                (
                    Action::LaunchNestedContainerSessionsUnderParentWithUser,
                    Around(it.map(|it| &it.container_id)),
                ),
            ]
        }
        Type::WaitNestedContainer => {
            let id = call.wait_nested_container.as_ref();
            let id = id.map(|it| &it.container_id);
            vec![(Action::WaitNestedContainers, Around(id))]
        }
        Type::KillNestedContainer => {
            let id = call.kill_nested_container.as_ref();
            let id = id.map(|it| &it.container_id);
            vec![(Action::KillNestedContainers, Around(id))]
        }
        Type::RemoveNestedContainer => {
            let id = call.remove_nested_container.as_ref();
            let id = id.map(|it| &it.container_id);
            vec![(Action::RemoveNestedContainers, Around(id))]
        }
        Type::AttachContainerInput => {
            let id = call.attach_container_input.as_ref();
            let id = id.and_then(|it| it.container_id.as_ref());
            vec![(Action::AttachContainersInput, Around(id))]
        }
        Type::AttachContainerOutput => {
            let id = call.attach_container_output.as_ref();
            let id = id.map(|it| &it.container_id);
            vec![(Action::AttachContainersOutput, Around(id))]
        }
        Type::LaunchContainer => {
            let it = call.launch_container.as_ref();
            let id = it.map(|it| &it.container_id);
            let mut needed = container(
                id,
                Action::LaunchNestedContainersUnderParentWithUser,
                Action::LaunchStandaloneContainers,
            );
            if id.is_some_and(|it| it.parent.is_some()) {
                let command = it.and_then(|it| it.command.as_ref());
                needed.push((Action::LaunchNestedContainersAsUser, User(user(command))));
            }
            needed
        }
        Type::WaitContainer => container(
            call.wait_container.as_ref().map(|it| &it.container_id),
            Action::WaitNestedContainers,
            Action::WaitStandaloneContainers,
        ),
        Type::KillContainer => container(
            call.kill_container.as_ref().map(|it| &it.container_id),
            Action::KillNestedContainers,
            Action::KillStandaloneContainers,
        ),
        Type::RemoveContainer => container(
            call.remove_container.as_ref().map(|it| &it.container_id),
            Action::RemoveNestedContainers,
            Action::RemoveStandaloneContainers,
        ),
        Type::AddResourceProviderConfig
        | Type::UpdateResourceProviderConfig
        | Type::RemoveResourceProviderConfig => {
            vec![(Action::ModifyResourceProviderConfigs, Whole)]
        }
        Type::MarkResourceProviderGone => vec![(Action::MarkResourceProvidersGone, Whole)],
        Type::PruneImages => vec![(Action::PruneImages, Whole)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whose_a_path_is() {
        let work_dir = Path::new("/w/frameworks/x/executors/y/runs/z");
        let read = |path: &str| {
            let path = path.replace("WORK", work_dir.to_str().unwrap());
            let run = Run::read(&path, work_dir);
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
            // A task can name its folders as it likes.
            (
                "/frameworks/f/executors/e/runs/latest/frameworks/g/executors/h/runs/i",
                Some("f e -"),
            ),
            ("WORK/slaves/S", None),
            ("/slave/log", None),
            ("", None),
        ] {
            assert_eq!(read(path).as_deref(), expected, "{path}");
        }
    }
}
