//! What each ACL action needs while teams are on.

use super::{
    Component::{self, Agent, Autoscaler, Balancer, Dns, Scheduler},
    Directory,
    Level::{Deployer, Operator, Viewer},
    Need, team_of_unix_user,
};
use crate::acls::{Action, ObjectKind};

/// Returns what `action` needs on `object`, or on all objects, and the components that may perform
/// it on all. A workload's object is its [owner](crate::acls::Authorizer::owner).
pub(crate) fn need_for<'a>(
    directory: &Directory,
    action: Action,
    object: Option<&'a str>,
) -> (Need<'a>, &'static [Component]) {
    let team = object.and_then(|it| match action.row().objects {
        ObjectKind::Roles => directory.team_of_role(it),
        ObjectKind::Secrets => directory.team_of_path(it),
        ObjectKind::Users | ObjectKind::Principals => {
            team_of_unix_user(it).filter(|it| directory.teams.contains_key(*it))
        }
        ObjectKind::Paths | ObjectKind::AnyOrNone => None,
    });
    let (need, components) = need_in(team, action, object);
    let is_private = matches!(
        action,
        Action::AccessSandboxes | Action::AttachContainersOutput
    ) && object.is_some_and(|user| directory.is_personal_account(user));
    // Not even the schedulers, which would pass the logs on to any viewer of the cluster.
    if is_private {
        return (Need::Cluster(Operator), &[]);
    }
    (need, components)
}

/// Returns what `action` needs on the tasks of the caller's own Unix account, if that is less than for
/// other people's.
pub(crate) fn need_for_own_tasks(action: Action) -> Option<Need<'static>> {
    use Action::*;
    match action {
        ViewTasks
        | ViewExecutors
        | ViewContainers
        | AccessSandboxes
        | AttachContainersOutput
        | WaitNestedContainers => Some(Need::Anywhere(Viewer)),
        LaunchNestedContainerSessionsAsUser
        | LaunchNestedContainerSessionsUnderParentWithUser
        | KillNestedContainers
        | RemoveNestedContainers
        | AttachContainersInput => Some(Need::Anywhere(Deployer)),
        _ => None,
    }
}

/// Returns whether a level in a team permits `action` on that team's objects.
pub(crate) fn is_open_to_teams(action: Action) -> bool {
    let has_owners = !matches!(
        action.row().objects,
        ObjectKind::Paths | ObjectKind::AnyOrNone
    );
    has_owners && matches!(need_in(Some(""), action, None).0, Need::Team(..))
}

fn need_in<'a>(
    team: Option<&'a str>,
    action: Action,
    object: Option<&str>,
) -> (Need<'a>, &'static [Component]) {
    use Action::*;
    let (view, deploy) = (Need::on(team, Viewer), Need::on(team, Deployer));
    let (member, operate) = (Need::Anywhere(Viewer), Need::Cluster(Operator));
    let clients = &Component::CLIENTS;
    match action {
        // The shared schedulers belong to no team, and a task is visible only with its framework.
        ViewFrameworks if object.is_some() && team.is_none() => (member, clients),
        ViewFrameworks | ViewTasks => (view, clients),
        ViewRoles | GetQuotas | ViewExecutors => (view, &[Scheduler, Autoscaler]),
        GetMaintenanceSchedules | GetMaintenanceStatuses => (member, &[Scheduler, Autoscaler]),
        AccessSandboxes => (view, &[Scheduler]),
        GetEndpoints if object == Some("/logging/toggle") => (operate, &[]),
        ViewContainers
        | AttachContainersOutput
        | WaitNestedContainers
        | GetEndpoints
        | ViewFlags
        | AccessMesosLogs
        | ViewStandaloneContainers
        | WaitStandaloneContainers
        | ViewResourceProviders => (view, &[]),
        RegisterFrameworks | RunTasks | UseSecrets | ReserveResources | UnreserveResources
        | CreateVolumes | DestroyVolumes | ResizeVolumes | CreateBlockDisks | DestroyBlockDisks
        | CreateMountDisks | DestroyMountDisks | DestroyRawDisks => (deploy, &[Scheduler]),
        TeardownFrameworks
        | LaunchNestedContainersAsUser
        | LaunchNestedContainersUnderParentWithUser
        | LaunchNestedContainerSessionsAsUser
        | LaunchNestedContainerSessionsUnderParentWithUser
        | KillNestedContainers
        | RemoveNestedContainers
        | AttachContainersInput => (deploy, &[]),
        // Variables publish routes, balancers and the autoscaler's status.
        UseVariables => (operate, clients),
        RegisterAgents => (operate, &[Agent]),
        DrainAgents | DeactivateAgents | ReactivateAgents | MarkAgentsGone => {
            (operate, &[Autoscaler])
        }
        UpdateWeights
        | UpdateQuotas
        | SetLogLevel
        | UpdateMaintenanceSchedules
        | StartMaintenances
        | StopMaintenances
        | LaunchStandaloneContainers
        | KillStandaloneContainers
        | RemoveStandaloneContainers
        | ModifyResourceProviderConfigs
        | MarkResourceProvidersGone
        | PruneImages
        | BackupState
        | ManageMasters => (operate, &[]),
    }
}

impl Component {
    /// The components that use the masters' APIs. Agents use only their links.
    pub const CLIENTS: [Component; 4] = [Scheduler, Balancer, Dns, Autoscaler];
}
