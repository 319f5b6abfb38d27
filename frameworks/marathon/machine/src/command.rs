//! What clients ask the machine to change, and what they are answered.
//!
//! Whatever needs no more than the request is checked before (`api`, `definition`); what rests on
//! other apps, on deployments or on instances is decided here, in the order in which it arrives.

use crate::{App, DeploymentId, Json, PathId, Version, deployment::Step, instance::InstanceId};
use bytes::Bytes;
use std::{fmt, sync::Arc};
use tepui_driver_machine::Unfit;

/// A change that a client asks for.
#[derive(Clone, Debug, PartialEq)]
pub struct Ask {
    /// What.
    pub change: Change,
    /// Deployments in its way are cancelled.
    pub force: bool,
    /// Nothing is done; the answer is the plan.
    pub dry_run: bool,
    /// It waits for deployments in its way instead of being refused.
    pub queue: bool,
    /// Who asks, for the events: address, and path of the request.
    pub origin: Origin,
}

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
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
pub enum Change {
    /// `POST /v2/apps`: a new app.
    Create(Json),
    /// `PUT` and `PATCH` of one app.
    Update {
        /// The one that the request names.
        app: PathId,
        /// What is said of it.
        body: Json,
        /// What is left out stays as it is; otherwise it takes its default.
        partial: bool,
        /// It is made if it is not there.
        create: bool,
    },
    /// `PUT` and `PATCH` of several apps in one step.
    UpdateAll {
        /// What is said of each, with its id.
        apps: Vec<Json>,
        /// What is left out stays as it is; otherwise it takes its default.
        partial: bool,
        /// Apps that are not there are made.
        create: bool,
    },
    /// `DELETE /v2/apps/ID`
    Delete(PathId),
    /// `POST /v2/apps/ID/restart`
    Restart(PathId),
    /// `POST` of a group.
    CreateGroup(PathId, Json),
    /// `PUT` of a group: its new content, `version` or `scaleBy`.
    UpdateGroup(PathId, Json),
    /// `PATCH` of a group: `enforceRole`.
    PatchGroup(PathId, Json),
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
    Cancel(DeploymentId),
    /// `DELETE /v2/queue/ID/delay`: the pause after failures ends now.
    EndDelay(PathId),
    /// What a secret is from now on; `None`: there is none of this name. Tasks get what it is when they
    /// are launched.
    Secret(String, Option<Confidential>),
}

/// What no log may have.
#[derive(Clone, PartialEq, Eq)]
pub struct Confidential(pub Bytes);

impl fmt::Debug for Confidential {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "({} bytes)", self.0.len())
    }
}

/// What came of an ask.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// It is accepted: this deployment leads there.
    Deploys {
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
    Kills(Vec<Arc<crate::Instance>>),
    /// The plan of a dry run.
    Plan(Vec<Step>),
    /// Done, with nothing to say.
    Done,
    /// Nothing was done.
    Refused(Refusal),
}

/// Why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// 400: the request makes no sense.
    Malformed(String),
    /// 403: too many deployments, or not allowed.
    Forbidden(String),
    /// 404: it is not there; the text names it.
    Absent(String),
    /// 409: the name is taken.
    Taken(String),
    /// 409: these deployments are in its way.
    Locked(Vec<DeploymentId>),
    /// 507: no more can be kept.
    Full(String),
    /// 422: something is named that is not known, and no field is to blame.
    Unclear(String),
    /// 422: fields that cannot be read, and why.
    Unread(Vec<Problem>),
    /// 422: fields that can be read, and what is wrong with each.
    Invalid(Vec<Problem>),
}

/// What clients are told of a body that cannot be read.
pub(crate) const UNREAD: &str = "Invalid JSON";

/// What clients are told of a body whose fields do not go together.
pub(crate) const INVALID: &str = "Object is not valid";

/// What clients are told of deployments in their way: Marathon's words, which scripts compare.
pub(crate) const LOCKED: &str = "App is locked by one or more deployments. Override with the option \
     '?force=true'. View details at '/v2/deployments/<DEPLOYMENT_ID>'.";

impl From<Unfit> for Refusal {
    fn from(unfit: Unfit) -> Refusal {
        match unfit {
            Unfit::Full { .. } => Refusal::Full(unfit.to_string()),
            _ => Refusal::Malformed(unfit.to_string()),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Malformed(why)
            | Refusal::Forbidden(why)
            | Refusal::Absent(why)
            | Refusal::Taken(why)
            | Refusal::Full(why)
            | Refusal::Unclear(why) => to.write_str(why),
            Refusal::Locked(_) => to.write_str(LOCKED),
            Refusal::Unread(problems) | Refusal::Invalid(problems) => {
                let is_read = matches!(self, Refusal::Invalid(_));
                to.write_str(if is_read { INVALID } else { UNREAD })?;
                let mut mark = ':';
                for Problem { path, errors } in problems {
                    write!(to, "{mark} {path}: {}", errors.join(", "))?;
                    mark = ';';
                }
                Ok(())
            }
        }
    }
}

/// What is wrong with a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// As Marathon writes paths: `/healthChecks(0)/portIndex`; `/` for the whole.
    pub path: String,
    /// What is wrong, and what would be right.
    pub errors: Vec<String>,
}
