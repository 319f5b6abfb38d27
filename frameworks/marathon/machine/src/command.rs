//! What clients ask the machine to change, and what they are answered.
//!
//! Whatever needs no more than the request is checked before (`api`, `definition`); what rests on
//! other apps, on deployments or on instances is decided here, in the order in which it arrives.

use crate::{
    App, DeploymentId, OrderedJson, PathId, Version, deployment::DeploymentStep,
    instance::InstanceId,
};
use bytes::Bytes;
use std::{fmt, sync::Arc};
use tepui_driver_machine::StorageLimitError;

/// A change that a client asks for.
#[derive(Clone, Debug, PartialEq)]
pub struct MarathonCommand {
    /// What.
    pub change: RequestedChange,
    /// Deployments in its way are cancelled.
    pub force: bool,
    /// Nothing is done; the answer is the plan.
    pub dry_run: bool,
    /// It waits for deployments in its way instead of being refused.
    pub queue: bool,
    /// Who asks, for the events: address, and path of the request.
    pub origin: RequestOrigin,
}

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// The client's address.
    pub address: String,
    /// The path of the request.
    pub uri: String,
    /// Who it is, where accounts are needed.
    pub principal: Option<String>,
}

/// Kinds of changes.
///
/// Bodies travel as JSON: what an update means depends on what is there when its turn comes.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestedChange {
    /// `POST /v2/apps`: a new app.
    CreateApp(OrderedJson),
    /// `PUT` and `PATCH` of one app.
    UpdateApp {
        /// The one that the request names.
        app: PathId,
        /// What is said of it.
        body: OrderedJson,
        /// What is left out stays as it is; otherwise it takes its default.
        partial: bool,
        /// It is made if it is not there.
        create: bool,
    },
    /// `PUT` and `PATCH` of several apps in one step.
    UpdateApps {
        /// What is said of each, with its id.
        apps: Vec<OrderedJson>,
        /// What is left out stays as it is; otherwise it takes its default.
        partial: bool,
        /// Apps that are not there are made.
        create: bool,
    },
    /// `DELETE /v2/apps/ID`
    DeleteApp(PathId),
    /// `POST /v2/apps/ID/restart`
    RestartApp(PathId),
    /// `POST` of a group.
    CreateGroup(PathId, OrderedJson),
    /// `PUT` of a group: its new content, `version` or `scaleBy`.
    UpdateGroup(PathId, OrderedJson),
    /// `PATCH` of a group: `enforceRole`.
    PatchGroup(PathId, OrderedJson),
    /// `DELETE` of a group; of the root: everything.
    DeleteGroup(PathId),
    /// Ends instances.
    Kill {
        /// These.
        instances: Vec<InstanceId>,
        /// There will be so many fewer: a deployment.
        scale: bool,
        /// What is reserved for them is given back.
        wipe: bool,
    },
    /// `DELETE /v2/deployments/ID`: goes back, or with `force` stays where it is.
    CancelDeployment(DeploymentId),
    /// `DELETE /v2/queue/ID/delay`: the pause after failures ends now.
    ResetDelay(PathId),
    /// What a secret is from now on; `None`: there is none of this name. Tasks get what it is when they
    /// are launched.
    SetSecret(String, Option<SecretValue>),
}

/// What no log may have.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue(pub Bytes);

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} bytes)", self.0.len())
    }
}

/// What came of an ask.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandReply {
    /// It is accepted: this deployment leads there.
    DeploymentStarted {
        /// Its name.
        id: DeploymentId,
        /// The new version.
        version: Version,
        /// The app that was made, for `Create`.
        app: Option<Arc<App>>,
        /// Something was made that was not there before.
        created: bool,
    },
    /// These end; they are shown as they were.
    Killed(Vec<Arc<crate::Instance>>),
    /// The plan of a dry run.
    Plan(Vec<DeploymentStep>),
    /// Done, with nothing to say.
    Done,
    /// Nothing was done.
    Rejected(CommandRejection),
}

/// Why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandRejection {
    /// 400: the request makes no sense.
    Malformed(String),
    /// 403: too many deployments, or not allowed.
    Forbidden(String),
    /// 404: it is not there; the text names it.
    NotFound(String),
    /// 409: the name is taken.
    AlreadyExists(String),
    /// 409: these deployments are in its way.
    Locked(Vec<DeploymentId>),
    /// 507: no more can be kept.
    QuotaExceeded(String),
    /// 422: something is named that is not known, and no field is to blame.
    Unprocessable(String),
    /// 422: fields that cannot be read, and why.
    UnparsableFields(Vec<FieldError>),
    /// 422: fields that can be read, and what is wrong with each.
    InvalidFields(Vec<FieldError>),
}

/// What clients are told of a body that cannot be read.
pub(crate) const INVALID_JSON_MESSAGE: &str = "Invalid JSON";

/// What clients are told of a body whose fields do not go together.
pub(crate) const INVALID_OBJECT_MESSAGE: &str = "Object is not valid";

/// What clients are told of deployments in their way: Marathon's words, which scripts compare.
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

/// What is wrong with a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// As Marathon writes paths: `/healthChecks(0)/portIndex`; `/` for the whole.
    pub path: String,
    /// What is wrong, and what would be right.
    pub errors: Vec<String>,
}
