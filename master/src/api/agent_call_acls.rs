//! Applies the master's ACLs to the agent API calls that it forwards. The agent may have no ACLs,
//! so a call whose result it would filter requires permission for all objects here.

use crate::api::context::AppContext;
use tepui_master_machine::model::{
    AgentId,
    wire::{
        CommandInfo, ContainerId,
        agent::{Call, call::Type},
    },
};
use tepui_master_query::view::authorization::{user_of_command, user_of_framework, user_of_task};
use tepui_service::{
    auth::{
        acls::Action::{self, *},
        users::effective_user,
    },
    http::api_error::ApiError,
    security::access::{Authenticator, ClientIdentity, authorize, authorize_all, deny},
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
    if app.rules().allows_all_reads() {
        return Ok(());
    }
    let view = app.snapshot().await?;
    let kind = call.r#type().as_str_name();
    let required = required_permissions(call).ok_or_else(|| {
        ApiError::bad_request(format!(
            "Expecting '{}' to be present",
            kind.to_ascii_lowercase()
        ))
    })?;
    for (action, object) in required {
        let object = match object {
            AclObject::All => None,
            AclObject::Named(name) => Some(name.to_owned()),
            AclObject::ContainerUser(id) => container_user(view.state(), agent, id),
        };
        let decision = match object {
            Some(object) => authorize(app, client, action, Some(&object)),
            None => authorize_all(app, client, action),
        };
        decision.map_err(|it| deny(client, format_args!("{kind} on agent {agent}"), &it))?;
    }
    Ok(())
}

/// Returns the permissions that a call requires, or `None` if it lacks the field for its type.
#[allow(deprecated)]
fn required_permissions<'a>(call: &'a Call) -> Option<Vec<(Action, AclObject<'a>)>> {
    let all = |actions: &[Action]| {
        actions
            .iter()
            .map(|it| (*it, AclObject::All))
            .collect::<Vec<_>>()
    };
    let on = |action, id: &'a ContainerId| vec![(action, AclObject::ContainerUser(id))];
    let either = |nested, standalone, id: &'a ContainerId| match id.parent {
        Some(_) => on(nested, id),
        None => all(&[standalone]),
    };
    let launch =
        |[as_user, under]: [Action; 2], id: &'a ContainerId, command: &'a Option<CommandInfo>| {
            let parent = AclObject::ContainerUser(id);
            let user = command.as_ref().and_then(|it| it.user.as_deref());
            let user = user.map_or(parent, |it| AclObject::Named(effective_user(it)));
            vec![(as_user, user), (under, parent)]
        };
    let nested = [
        LaunchNestedContainersAsUser,
        LaunchNestedContainersUnderParentWithUser,
    ];
    Some(match call.r#type() {
        Type::Unknown | Type::GetHealth | Type::GetVersion | Type::GetLoggingLevel => Vec::new(),
        Type::GetMetrics => vec![(GetEndpoints, AclObject::Named("/metrics/snapshot"))],
        Type::GetFlags => all(&[ViewFlags]),
        Type::SetLoggingLevel => all(&[SetLogLevel]),
        Type::ListFiles | Type::ReadFile => all(&[AccessSandboxes, AccessMesosLogs]),
        Type::GetState => all(&[ViewFrameworks, ViewExecutors, ViewTasks]),
        Type::GetContainers => all(&[ViewFrameworks, ViewContainers]),
        Type::GetFrameworks | Type::GetOperations => all(&[ViewFrameworks]),
        Type::GetExecutors => all(&[ViewFrameworks, ViewExecutors]),
        Type::GetTasks => all(&[ViewFrameworks, ViewTasks]),
        Type::GetAgent => all(&[ViewRoles]),
        Type::GetResourceProviders => all(&[ViewResourceProviders]),
        Type::AddResourceProviderConfig
        | Type::UpdateResourceProviderConfig
        | Type::RemoveResourceProviderConfig => all(&[ModifyResourceProviderConfigs]),
        Type::MarkResourceProviderGone => all(&[MarkResourceProvidersGone]),
        Type::PruneImages => all(&[PruneImages]),
        Type::LaunchNestedContainer => {
            let it = call.launch_nested_container.as_ref()?;
            launch(nested, &it.container_id, &it.command)
        }
        Type::LaunchContainer => match call.launch_container.as_ref()? {
            it if it.container_id.parent.is_some() => launch(nested, &it.container_id, &it.command),
            _ => all(&[LaunchStandaloneContainers]),
        },
        Type::LaunchNestedContainerSession => {
            let it = call.launch_nested_container_session.as_ref()?;
            let actions = [
                LaunchNestedContainerSessionsAsUser,
                LaunchNestedContainerSessionsUnderParentWithUser,
            ];
            launch(actions, &it.container_id, &it.command)
        }
        Type::AttachContainerInput => match &call.attach_container_input.as_ref()?.container_id {
            Some(id) => on(AttachContainersInput, id),
            None => all(&[AttachContainersInput]),
        },
        Type::AttachContainerOutput => on(
            AttachContainersOutput,
            &call.attach_container_output.as_ref()?.container_id,
        ),
        Type::WaitNestedContainer => on(
            WaitNestedContainers,
            &call.wait_nested_container.as_ref()?.container_id,
        ),
        Type::KillNestedContainer => on(
            KillNestedContainers,
            &call.kill_nested_container.as_ref()?.container_id,
        ),
        Type::RemoveNestedContainer => on(
            RemoveNestedContainers,
            &call.remove_nested_container.as_ref()?.container_id,
        ),
        Type::WaitContainer => either(
            WaitNestedContainers,
            WaitStandaloneContainers,
            &call.wait_container.as_ref()?.container_id,
        ),
        Type::KillContainer => either(
            KillNestedContainers,
            KillStandaloneContainers,
            &call.kill_container.as_ref()?.container_id,
        ),
        Type::RemoveContainer => either(
            RemoveNestedContainers,
            RemoveStandaloneContainers,
            &call.remove_container.as_ref()?.container_id,
        ),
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

/// Returns the user of the task whose container is or encloses `id`, or `None` if it is unknown.
fn container_user(state: &ClusterState, agent: &AgentId, id: &ContainerId) -> Option<String> {
    let ancestors = || std::iter::successors(Some(id), |it| it.parent.as_deref());
    let mut tasks = state.tasks_of_agent(agent).map(|(_, _, task)| task);
    let task = tasks.find(|task| {
        let container = task_container(task);
        ancestors().any(|it| *it == container)
    })?;
    task_user(state, task)
}

/// Returns the user that a task runs as, or `None` if its framework is unknown.
pub(super) fn task_user(state: &ClusterState, task: &TaskRecord) -> Option<String> {
    let (framework, agent) = (&task.framework_id, &task.agent_id);
    let executor_user = || {
        let executor = state.executor(framework, agent, &task.executor_id().into())?;
        user_of_command(&executor.executor_info_payload)
    };
    let user = user_of_task(task.info_payload())
        .or_else(executor_user)
        .or_else(|| Some(user_of_framework(state.framework(framework)?)))?;
    Some(effective_user(&user).to_owned())
}
