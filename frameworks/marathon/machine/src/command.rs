//! Client commands for the state machine, and its replies.
//!
//! Checks that need only the request run beforehand (`api`, `definition`). Checks that depend on
//! other apps, deployments or instances run in the state machine, in arrival order.

use crate::{
    App, DeploymentId, OrderedJson, PathId, Version, autoscale::Measurements,
    deployment::DeploymentStep, instance::InstanceId, release::CanaryTraffic,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};
use tepui_framework_machine::StorageLimitError;

/// A client's write command.
#[derive(Clone, Debug, PartialEq)]
pub struct MarathonCommand {
    /// The change to apply.
    pub change: RequestedChange,
    /// Cancel conflicting deployments.
    pub force: bool,
    /// Return the plan without changing anything.
    pub dry_run: bool,
    /// Wait for conflicting deployments instead of being rejected.
    pub queue: bool,
    /// Options of a change of definitions that Marathon does not have.
    pub options: ChangeOptions,
    /// The client and request path, for events.
    pub origin: RequestOrigin,
}

impl From<RequestedChange> for MarathonCommand {
    /// Returns a command without options or a client.
    fn from(change: RequestedChange) -> MarathonCommand {
        MarathonCommand {
            change,
            force: false,
            dry_run: false,
            queue: false,
            options: ChangeOptions::default(),
            origin: RequestOrigin::default(),
        }
    }
}

/// Options of a change of definitions that Marathon does not have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeOptions {
    /// Accept what Marathon refuses: other resources for a service with volumes, a volume that is
    /// larger, at an absolute path or without a role, and a group's role in the group's file.
    pub relaxed: bool,
    /// The definitions are earlier ones. They need no `preDeploy` or canaries, and may name a
    /// smaller volume than the instances have.
    pub rollback: bool,
}

/// The released volumes of one instance, whose data an agent has kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedInstance {
    /// The ID of the instance that had them.
    pub instance: String,
    /// The agent's ID.
    pub agent: String,
    /// The agent's host name.
    pub host: String,
    /// The role that they were reserved for.
    pub role: String,
    /// The volumes.
    pub volumes: Vec<ReleasedVolume>,
}

/// One volume of a [`ReleasedInstance`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedVolume {
    /// The persistence ID.
    pub id: String,
    /// The root directory of its disk, unless that is the agent's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
}

/// The source of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// The client's address.
    pub address: String,
    /// The request path.
    pub uri: String,
    /// The authenticated principal, if authentication is enabled.
    pub principal: Option<String>,
    /// What the client may do.
    pub access: tepui_auth::teams::Access,
}

/// The change that a command requests.
///
/// Bodies are passed as raw JSON, because the meaning of an update depends on the state at the time
/// it is applied.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestedChange {
    /// `POST /v2/apps`: creates an app.
    CreateApp(OrderedJson),
    /// `PUT` or `PATCH` of one app.
    UpdateApp {
        /// The app named by the request path.
        app: PathId,
        /// The request body.
        body: OrderedJson,
        /// If set, omitted fields keep their values; otherwise they take their defaults.
        partial: bool,
        /// Create the app if it does not exist.
        create: bool,
    },
    /// `PUT` or `PATCH` of several apps in one step.
    UpdateApps {
        /// The body of each app, including its ID.
        apps: Vec<OrderedJson>,
        /// If set, omitted fields keep their values; otherwise they take their defaults.
        partial: bool,
        /// Create apps that do not exist.
        create: bool,
    },
    /// `POST` or `PUT` of `/tepui/v1/definitions`: deploys apps, pods and groups in one step.
    Apply {
        /// The complete definition of each app or group.
        definitions: Vec<OrderedJson>,
        /// Replace existing definitions instead of rejecting the change.
        replace: bool,
    },
    /// The master's report on the load balancers. It does not come from a client.
    ReportDrained {
        /// The apps that a balancer routes to, or `None` if they have not changed.
        balanced: Option<Vec<PathId>>,
        /// The IDs of the tasks that all their balancers have released.
        drained: Vec<String>,
    },
    /// The master's report on failed agents. It does not come from a client.
    ReportAgentFailures(AgentFailures),
    /// The load of an app with `autoscale`. It does not come from a client.
    ReportMeasurements(Measurements),
    /// The requests of an app's canaries, whose version is given. It does not come from a client.
    ReportTraffic(PathId, Version, CanaryTraffic),
    /// `POST /tepui/v1/promote/ID`
    Promote(PathId),
    /// `POST /tepui/v1/restore/ID`
    RestoreVolumes(PathId, Vec<ReleasedInstance>),
    /// `POST /tepui/v1/moves/ID`
    Move(PathId, crate::moves::MoveStep),
    /// `DELETE /v2/apps/ID`
    DeleteApp(PathId),
    /// `POST /v2/apps/ID/restart`
    RestartApp(PathId),
    /// `POST /v2/pods`: creates a pod.
    CreatePod(OrderedJson),
    /// `PUT /v2/pods/ID`: replaces or creates a pod.
    UpdatePod {
        /// The pod named by the request path.
        pod: PathId,
        /// The complete definition.
        body: OrderedJson,
    },
    /// `POST /v2/pods/ID::scale`, with the new instance count.
    ScalePod(PathId, u32),
    /// `POST /v2/pods/ID::restart`
    RestartPod(PathId),
    /// `DELETE /v2/pods/ID`
    DeletePod(PathId),
    /// `POST` of a group.
    CreateGroup(PathId, OrderedJson),
    /// `PUT` of a group, with new content, a `version` or `scaleBy`.
    UpdateGroup(PathId, OrderedJson),
    /// `PATCH` of a group, which sets `enforceRole`.
    PatchGroup(PathId, OrderedJson),
    /// `DELETE` of a group. Deleting the root removes everything.
    DeleteGroup(PathId),
    /// Kills instances.
    Kill {
        /// The instances to kill.
        instances: Vec<InstanceId>,
        /// Reduce the instance count accordingly, which starts a deployment.
        scale: bool,
        /// Release the instances' reservations and volumes.
        wipe: bool,
    },
    /// `DELETE /v2/deployments/ID`: rolls the deployment back or, with `force`, only stops it.
    CancelDeployment(DeploymentId),
    /// `DELETE /v2/queue/ID/delay`: resets the restart backoff.
    ResetDelay(PathId),
    /// `DELETE /tepui/v1/orphans/ID`
    DiscardOrphans(PathId),
    /// Sets the named secret, or deletes it if the value is `None`. Tasks receive the value that is
    /// current at launch.
    SetSecret(String, Option<SecretValue>),
}

/// The agents that have failed, but that the master has not marked unreachable yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentFailures {
    /// The IDs of the silent agents whose tasks do not answer either.
    pub down: BTreeSet<String>,
    /// The IDs of the agents that have been silent for the ping timeout.
    pub timed_out: BTreeSet<String>,
    /// Whether so many agents are silent that the network is the likely cause.
    pub is_partition_suspected: bool,
}

/// A secret value. Its `Debug` output is redacted so that it never reaches a log.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue(pub Bytes);

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} bytes)", self.0.len())
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandReply {
    /// The change was accepted, and this deployment applies it.
    DeploymentStarted {
        /// The deployment ID.
        id: DeploymentId,
        /// The new version.
        version: Version,
        /// The new app or the pod, for requests whose response is the definition.
        app: Option<Arc<App>>,
        /// Whether an app or group was newly created.
        created: bool,
    },
    /// The instances being killed, in their state before the kill.
    Killed(Vec<Arc<crate::Instance>>),
    /// The steps and changes that a dry run would deploy.
    Plan(Vec<DeploymentStep>, crate::state::RootGroupChanges),
    /// How far a move has come.
    Move(crate::moves::MoveStatus),
    /// The command succeeded and has no result.
    Done,
    /// The command was rejected and nothing changed.
    Rejected(CommandRejection),
}

/// The reason why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandRejection {
    /// 400: the request is malformed.
    Malformed(String),
    /// 403: there are too many deployments, or the action is not allowed.
    Forbidden(String),
    /// 404: the resource named in the message does not exist.
    NotFound(String),
    /// 409: the ID is already in use, or the service's state does not allow the command.
    AlreadyExists(String),
    /// 409: these deployments conflict with the change.
    Locked(Vec<DeploymentId>),
    /// 507: the storage quota is exhausted.
    QuotaExceeded(String),
    /// 422: the request cannot be processed (for example, it names an unknown version), and no
    /// single field is at fault.
    Unprocessable(String),
    /// 422: these fields could not be parsed.
    UnparsableFields(Vec<FieldError>),
    /// 422: these fields were parsed but failed validation.
    InvalidFields(Vec<FieldError>),
}

/// The error message for a body that cannot be parsed.
pub(crate) const INVALID_JSON_MESSAGE: &str = "Invalid JSON";

/// The error message for a body that fails validation.
pub(crate) const INVALID_OBJECT_MESSAGE: &str = "Object is not valid";

/// The error message for conflicting deployments. It is copied from Marathon, and scripts match on
/// it.
pub(crate) const LOCKED_MESSAGE: &str = "App is locked by one or more deployments. Override with the option \
     '?force=true'. View details at '/v2/deployments/<DEPLOYMENT_ID>'.";

impl From<StorageLimitError> for CommandRejection {
    fn from(error: StorageLimitError) -> CommandRejection {
        match error {
            StorageLimitError::QuotaExceeded { .. } => {
                CommandRejection::QuotaExceeded(error.to_string())
            }
            _ => CommandRejection::Malformed(error.to_string()),
        }
    }
}

impl fmt::Display for CommandRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommandRejection::Malformed(message)
            | CommandRejection::Forbidden(message)
            | CommandRejection::NotFound(message)
            | CommandRejection::AlreadyExists(message)
            | CommandRejection::QuotaExceeded(message)
            | CommandRejection::Unprocessable(message) => f.write_str(message),
            CommandRejection::Locked(_) => f.write_str(LOCKED_MESSAGE),
            CommandRejection::UnparsableFields(field_errors)
            | CommandRejection::InvalidFields(field_errors) => {
                let was_parsed = matches!(self, CommandRejection::InvalidFields(_));
                f.write_str(if was_parsed {
                    INVALID_OBJECT_MESSAGE
                } else {
                    INVALID_JSON_MESSAGE
                })?;
                let mut separator = ':';
                for FieldError { path, errors } in field_errors {
                    write!(f, "{separator} {path}: {}", errors.join(", "))?;
                    separator = ';';
                }
                Ok(())
            }
        }
    }
}

/// The errors of one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The field path in Marathon's notation: `/healthChecks(0)/portIndex`, or `/` for the whole
    /// object.
    pub path: String,
    /// Messages that describe the error and the expected value.
    pub errors: Vec<String>,
}
