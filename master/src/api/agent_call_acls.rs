//! Applies the master's ACLs to the agent API calls that it forwards. The agent may have no ACLs,
//! so a call whose result it would filter requires permission for all objects here.

use crate::api::context::AppContext;
use http::StatusCode;
use prost::Message;
use tepui_master_machine::model::{
    AgentId,
    wire::{
        CommandInfo, ContainerId, ContainerInfo, ExecutorInfo, TaskInfo,
        agent::{Call, call::Type},
        container_info,
    },
};
use tepui_master_query::view::authorization::{
    principal_of_framework, user_of_command, user_of_framework, user_of_task,
};
use tepui_service::{
    auth::{
        acls::{
            Action::{self, *},
            Authorizer, CallRule, ContainerRule,
        },
        privileged::{NestedRequest, classify_nested},
        users::{effective_user, is_root},
    },
    http::api_error::ApiError,
    security::access::{Authenticator, ClientIdentity, authorize, authorize_all, deny},
    security::audit,
};
use tepui_state::{ClusterState, TaskRecord};

/// The object that an action is authorized for.
#[derive(Clone, Copy)]
enum AclObject<'a> {
    All,
    /// A user or an endpoint.
    Named(&'a str),
    /// The user of the task that encloses this container.
    ContainerUser(&'a ContainerId),
    /// The default user of commands in this container. In Docker, only the agent knows it.
    CommandUser(&'a ContainerId),
}

/// The parts of a call that launches a container.
struct Launch<'a> {
    id: &'a ContainerId,
    command: Option<&'a CommandInfo>,
    container: Option<&'a ContainerInfo>,
}

#[allow(deprecated)]
fn launch_of(call: &Call) -> Option<Launch<'_>> {
    let (id, command, container) = match call.r#type() {
        Type::LaunchNestedContainer => {
            let it = call.launch_nested_container.as_ref()?;
            (&it.container_id, &it.command, &it.container)
        }
        Type::LaunchNestedContainerSession => {
            let it = call.launch_nested_container_session.as_ref()?;
            (&it.container_id, &it.command, &it.container)
        }
        Type::LaunchContainer => {
            let it = call.launch_container.as_ref()?;
            (&it.container_id, &it.command, &it.container)
        }
        _ => return None,
    };
    Some(Launch {
        id,
        command: command.as_ref(),
        container: container.as_ref(),
    })
}

impl<'a> Launch<'a> {
    fn user(&self) -> Option<&'a str> {
        self.command?.user.as_deref().filter(|it| !it.is_empty())
    }

    /// Returns whether the launch asks for root, or for anything but a command and a terminal in its
    /// parent, which could amount to the same.
    fn can_be_root(&self) -> bool {
        // Docker accepts `USER:GROUP`.
        self.user().is_some_and(|it| it.split(':').any(is_root))
            || self.id.parent.is_none()
            || classify_nested(self.command, self.container) != NestedRequest::Command
    }

    fn permissions(&self, [as_user, under]: [Action; 2]) -> Vec<(Action, AclObject<'a>)> {
        let user = self
            .user()
            .map_or(AclObject::CommandUser(self.id), AclObject::Named);
        let mut required = vec![(as_user, user), (under, AclObject::ContainerUser(self.id))];
        let name = self.user().and_then(|it| Some(it.split_once(':')?.0));
        let others = name
            .into_iter()
            .chain(self.can_be_root().then_some(effective_user("")));
        required.extend(others.map(|it| (as_user, AclObject::Named(it))));
        required
    }
}

/// Returns whether an action starts, controls or stops a process.
fn changes_container(action: Action) -> bool {
    matches!(
        action,
        LaunchNestedContainersUnderParentWithUser
            | LaunchNestedContainerSessionsUnderParentWithUser
            | AttachContainersInput
            | KillNestedContainers
            | RemoveNestedContainers
            | LaunchStandaloneContainers
            | KillStandaloneContainers
            | RemoveStandaloneContainers
    )
}

/// Checks that the master's ACLs permit a call to `agent`.
///
/// # Errors
/// 403, which is also recorded in the audit log.
pub(super) async fn authorize_call(
    app: &AppContext,
    client: &ClientIdentity,
    agent: &AgentId,
    call: &Call,
) -> Result<(), ApiError> {
    let kind = call.r#type().as_str_name();
    let operation = || format!("{kind} on agent {agent}");
    if !app.settings.machine.root_submissions && launch_of(call).is_some_and(|it| it.can_be_root())
    {
        let reason = "--root_submissions is off, so a command cannot ask for root, a container of \
                      its own or an external volume";
        audit::record(client, operation(), Err(reason));
        return Err(ApiError::new(StatusCode::FORBIDDEN, format!("{reason}\n")));
    }
    let rules = app.rules();
    let has_acls = rules.replaces_defaults();
    if !has_acls && client.principal.is_none() {
        return Ok(());
    }
    let view = app.snapshot().await?;
    let required = required_permissions(call).ok_or_else(|| {
        ApiError::bad_request(format!(
            "Expecting '{}' to be present",
            kind.to_ascii_lowercase()
        ))
    })?;
    for (action, object) in required {
        let state = view.state();
        let task = |id| enclosing_task(state, agent, id);
        // By default, a client may change only the containers that it could kill anyway.
        if !has_acls && changes_container(action) {
            let owner = match object {
                AclObject::ContainerUser(id) | AclObject::CommandUser(id) => task(id),
                AclObject::Named(_) => continue,
                // A task's own container has no parent, like a standalone one.
                AclObject::All if action == KillStandaloneContainers => {
                    let kill = call.kill_container.as_ref();
                    kill.and_then(|it| task(&it.container_id))
                }
                AclObject::All => None,
            };
            let owner = owner.and_then(|it| state.framework(&it.framework_id));
            let owner = owner.and_then(|it| principal_of_framework(it));
            let decision = authorize(app, client, TeardownFrameworks, owner.as_deref());
            decision.map_err(|it| deny(client, operation(), &it))?;
        }
        let object = match object {
            AclObject::All => None,
            AclObject::Named(name) => Some(name.to_owned()),
            AclObject::ContainerUser(id) => task(id).and_then(|it| task_owner(&rules, state, it)),
            AclObject::CommandUser(id) => {
                // A team's container confines whatever runs as its user.
                let is_known = |it: &&_| rules.teams().is_some() || !is_docker_type(state, it);
                let task = task(id).filter(is_known);
                task.and_then(|it| task_owner(&rules, state, it))
            }
        };
        let decision = match object {
            Some(object) => authorize(app, client, action, Some(&object)),
            None => authorize_all(app, client, action),
        };
        decision.map_err(|it| deny(client, operation(), &it))?;
    }
    Ok(())
}

/// Returns the permissions that a call requires, or `None` if it lacks the field for its type.
fn required_permissions(call: &Call) -> Option<Vec<(Action, AclObject<'_>)>> {
    Some(match CallRule::of(call.r#type()) {
        CallRule::Open => Vec::new(),
        CallRule::Metrics => vec![(GetEndpoints, AclObject::Named("/metrics/snapshot"))],
        CallRule::Always(action) => vec![(action, AclObject::All)],
        CallRule::Filtered(actions) => actions
            .iter()
            .map(|action| (*action, AclObject::All))
            .collect(),
        CallRule::Container(rule) => container_permissions(call, rule)?,
    })
}

#[allow(deprecated)]
fn container_permissions(call: &Call, rule: ContainerRule) -> Option<Vec<(Action, AclObject<'_>)>> {
    // The calls that have NESTED in their name are never about a standalone container.
    let (id, may_be_standalone) = match call.r#type() {
        Type::WaitContainer => (&call.wait_container.as_ref()?.container_id, true),
        Type::KillContainer => (&call.kill_container.as_ref()?.container_id, true),
        Type::RemoveContainer => (&call.remove_container.as_ref()?.container_id, true),
        Type::WaitNestedContainer => (&call.wait_nested_container.as_ref()?.container_id, false),
        Type::KillNestedContainer => (&call.kill_nested_container.as_ref()?.container_id, false),
        Type::RemoveNestedContainer => {
            (&call.remove_nested_container.as_ref()?.container_id, false)
        }
        Type::AttachContainerOutput => {
            (&call.attach_container_output.as_ref()?.container_id, false)
        }
        Type::AttachContainerInput => match &call.attach_container_input.as_ref()?.container_id {
            Some(id) => (id, false),
            None => return Some(vec![(rule.nested, AclObject::All)]),
        },
        kind => (launch_of(call)?.id, kind == Type::LaunchContainer),
    };
    Some(match (rule.standalone, rule.as_user) {
        (Some(action), _) if may_be_standalone && id.parent.is_none() => {
            vec![(action, AclObject::All)]
        }
        (_, Some(as_user)) => launch_of(call)?.permissions([as_user, rule.nested]),
        (_, None) => vec![(rule.nested, AclObject::ContainerUser(id))],
    })
}

/// Returns the container that a task runs in. In a group, its record has the ID as `PARENT.OWN`.
pub(super) fn task_container(task: &TaskRecord) -> ContainerId {
    let id = |value: &str, parent| ContainerId {
        value: value.to_owned(),
        parent,
    };
    match task.container_id().split_once('.') {
        Some((parent, own)) => id(own, Some(Box::new(id(parent, None)))),
        None => id(task.container_id(), None),
    }
}

/// Returns the task whose container is or encloses `id`.
fn enclosing_task<'a>(
    state: &'a ClusterState,
    agent: &'a AgentId,
    id: &ContainerId,
) -> Option<&'a TaskRecord> {
    let ancestors = || std::iter::successors(Some(id), |it| it.parent.as_deref());
    let mut tasks = state
        .tasks_of_agent(agent)
        .map(|(_, _, task)| -> &TaskRecord { task });
    tasks.find(|task| {
        let container = task_container(task);
        ancestors().any(|it| *it == container)
    })
}

/// Returns the encoded `ExecutorInfo` of the custom executor in whose container a task runs.
fn custom_executor<'a>(state: &'a ClusterState, task: &TaskRecord) -> Option<&'a [u8]> {
    let executor = state.executor(
        &task.framework_id,
        &task.agent_id,
        &task.executor_id().into(),
    )?;
    (executor.container_id == task.container_id()).then_some(&executor.executor_info_payload)
}

/// Returns whether the container that a task runs in is of type DOCKER.
fn is_docker_type(state: &ClusterState, task: &TaskRecord) -> bool {
    let container = match custom_executor(state, task) {
        Some(info) => ExecutorInfo::decode(info).unwrap_or_default().container,
        None => {
            TaskInfo::decode(task.info_payload())
                .unwrap_or_default()
                .container
        }
    };
    container.is_some_and(|it| it.r#type() == container_info::Type::Docker)
}

/// Returns the [owner](Authorizer::owner) of the container that a task runs in, or `None` if its
/// framework is unknown.
pub(super) fn task_owner(
    rules: &Authorizer,
    state: &ClusterState,
    task: &TaskRecord,
) -> Option<String> {
    let user = match custom_executor(state, task) {
        Some(executor) => user_of_command(executor),
        None => user_of_task(task.info_payload()),
    };
    let user = user.or_else(|| Some(user_of_framework(state.framework(&task.framework_id)?)))?;
    Some(rules.owner(effective_user(&user), task.role()).into_owned())
}
