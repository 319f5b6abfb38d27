//! The actions that each call of the agent API needs. The agent checks them, and so does a master
//! that forwards the call, since the agent may have no ACLs.

use super::Action::{self, *};
use tepui_model::wire::agent::call::Type;

/// How a call is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallRule {
    /// Every client may make it.
    Open,
    /// Like `/metrics/snapshot`.
    Metrics,
    /// It needs this action, whatever its arguments.
    Always(Action),
    /// These actions decide for each object or file in the result.
    Filtered(&'static [Action]),
    /// It acts on one container.
    Container(ContainerRule),
}

/// The actions of a call on a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContainerRule {
    /// For the owner of the task that encloses the container.
    pub nested: Action,
    /// For a container without a parent.
    pub standalone: Option<Action>,
    /// For the user of a command that the call launches.
    pub as_user: Option<Action>,
}

impl CallRule {
    /// Returns the rule for a type of call.
    #[allow(deprecated)]
    pub fn of(kind: Type) -> CallRule {
        let container = |nested, standalone, as_user| {
            CallRule::Container(ContainerRule {
                nested,
                standalone,
                as_user,
            })
        };
        match kind {
            Type::Unknown | Type::GetHealth | Type::GetVersion | Type::GetLoggingLevel => {
                CallRule::Open
            }
            Type::GetMetrics => CallRule::Metrics,
            Type::GetFlags => CallRule::Always(ViewFlags),
            Type::SetLoggingLevel => CallRule::Always(SetLogLevel),
            Type::GetResourceProviders => CallRule::Always(ViewResourceProviders),
            Type::AddResourceProviderConfig
            | Type::UpdateResourceProviderConfig
            | Type::RemoveResourceProviderConfig => CallRule::Always(ModifyResourceProviderConfigs),
            Type::MarkResourceProviderGone => CallRule::Always(MarkResourceProvidersGone),
            Type::PruneImages => CallRule::Always(PruneImages),
            Type::ListFiles | Type::ReadFile => {
                CallRule::Filtered(&[AccessSandboxes, AccessMesosLogs])
            }
            Type::GetState => CallRule::Filtered(&[ViewFrameworks, ViewExecutors, ViewTasks]),
            Type::GetContainers => CallRule::Filtered(&[ViewFrameworks, ViewContainers]),
            Type::GetFrameworks | Type::GetOperations => CallRule::Filtered(&[ViewFrameworks]),
            Type::GetExecutors => CallRule::Filtered(&[ViewFrameworks, ViewExecutors]),
            Type::GetTasks => CallRule::Filtered(&[ViewFrameworks, ViewTasks]),
            Type::GetAgent => CallRule::Filtered(&[ViewRoles]),
            Type::LaunchContainer | Type::LaunchNestedContainer => container(
                LaunchNestedContainersUnderParentWithUser,
                Some(LaunchStandaloneContainers),
                Some(LaunchNestedContainersAsUser),
            ),
            Type::LaunchNestedContainerSession => container(
                LaunchNestedContainerSessionsUnderParentWithUser,
                None,
                Some(LaunchNestedContainerSessionsAsUser),
            ),
            Type::WaitContainer | Type::WaitNestedContainer => {
                container(WaitNestedContainers, Some(WaitStandaloneContainers), None)
            }
            Type::KillContainer | Type::KillNestedContainer => {
                container(KillNestedContainers, Some(KillStandaloneContainers), None)
            }
            Type::RemoveContainer | Type::RemoveNestedContainer => container(
                RemoveNestedContainers,
                Some(RemoveStandaloneContainers),
                None,
            ),
            Type::AttachContainerInput => container(AttachContainersInput, None, None),
            Type::AttachContainerOutput => container(AttachContainersOutput, None, None),
        }
    }
}
