//! Authorizes the calls on containers, for principals and for executors.

use super::{
    authorization,
    container_calls::{ContainerCall, Operation},
    context::ApiContext,
};
use crate::nested::LaunchPlan;
use http::{HeaderMap, StatusCode, header};
use tepui_agent_machine::model::{ContainerId, wire::agent::call::Type};
use tepui_service::{
    auth::{
        Principal, Realm,
        acls::{Action, CallRule},
        teams::team_of_unix_user,
        users::{effective_user, is_root},
    },
    http::{api_error::ApiError, body::HttpRejection},
    security::{
        access::{Authenticator, ClientIdentity, authorize, authorize_all, deny},
        audit,
    },
};

/// Returns the ID of the executor's container if the request has a valid executor token.
pub(super) fn token_container<'a>(app: &ApiContext, headers: &'a HeaderMap) -> Option<&'a str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    app.executors.verify_token(value.strip_prefix("Bearer ")?)
}

/// The sender of an operator call.
pub(super) struct Caller {
    pub(super) client: ClientIdentity,
    /// Whether it is an executor, and the call is on a container nested in its own.
    is_owner: bool,
}

/// Records the end of an operation in the audit log when dropped.
pub(super) struct AuditedEnd(ClientIdentity, String);

impl Drop for AuditedEnd {
    fn drop(&mut self) {
        audit::record(&self.0, format_args!("end of {}", self.1), Ok(()));
    }
}

impl Caller {
    /// Identifies the sender of a call on the container `id`, if any. A request with an executor
    /// token has bypassed the route's authentication, and is authenticated here unless the
    /// container is the executor's.
    ///
    /// # Errors
    /// Returns 401 if that authentication fails.
    pub(super) fn identify(
        app: &ApiContext,
        mut client: ClientIdentity,
        headers: &HeaderMap,
        id: Option<&ContainerId>,
    ) -> Result<Caller, HttpRejection> {
        let mut is_owner = false;
        if let Some(container) = token_container(app, headers) {
            is_owner = id.is_some_and(|it| it.depth() > 0 && &*it.outermost().value == container);
            client.principal = if is_owner {
                Some(Principal::from(format!("executor in {container}")))
            } else {
                app.admit(Realm::ReadWrite, headers)?
            };
        }
        Ok(Caller { client, is_owner })
    }

    /// Returns a guard that records the end of the operation `what`.
    pub(super) fn audit_end(&self, what: &str) -> AuditedEnd {
        AuditedEnd(self.client.clone(), what.to_owned())
    }

    /// Authorizes a call against the [`owner`] of its container.
    ///
    /// # Errors
    /// Returns 403 if the call is denied.
    pub(super) async fn authorize(
        &self,
        app: &ApiContext,
        call: &ContainerCall,
        what: &str,
    ) -> Result<(), ApiError> {
        if self.is_owner || !app.rules().replaces_defaults() {
            return Ok(());
        }
        let CallRule::Container(rule) = CallRule::of(call.kind) else {
            unreachable!("a container call has a rule for containers");
        };
        if let Some(action) = rule.standalone.filter(|_| call.id.parent.is_none()) {
            let permitted = authorize(app, &self.client, action, None);
            permitted.map_err(|it| deny(&self.client, what, &it))?;
            // The rules for the user of a task must also hold if its container has no parent.
            if !app.nested.is_task(&call.id) {
                return Ok(());
            }
        }
        let user = owner(app, &call.id).await?;
        self.require(app, rule.nested, user.as_deref(), what)?;
        // Check this before the parent is looked up, so that a denial is not hidden by a 400.
        if let Operation::Launch(launch) = &call.operation
            && let Some(user) = launch.command.as_ref().and_then(|it| it.user.as_deref())
        {
            self.require(app, as_user_action(call.kind), Some(user), what)?;
        }
        Ok(())
    }

    /// Authorizes a launch against the users that its command can run as.
    ///
    /// # Errors
    /// Returns 403 if the launch is denied.
    pub(super) async fn authorize_users(
        &self,
        app: &ApiContext,
        kind: Type,
        id: &ContainerId,
        plan: &LaunchPlan,
        what: &str,
    ) -> Result<(), ApiError> {
        let has_teams = app.rules().teams().is_some();
        // Such a container counts against no quota, and the masters have not confined it.
        let escapes_team = has_teams
            && plan.is_own_container()
            && (owner(app, id).await?).is_some_and(|it| team_of_unix_user(&it).is_some());
        if self.is_owner && escapes_team {
            let reason = "a team's executor can launch only commands in its own container; \
                 launch a task group instead\n";
            audit::record(&self.client, what, Err(reason.trim_end()));
            return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
        } else if escapes_team {
            self.require(app, Action::LaunchStandaloneContainers, None, what)?;
        } else if self.is_owner {
            // The masters have allowed the framework only the executor's user.
            if plan.gains_rights && !owner(app, id).await?.is_some_and(|it| is_root(&it)) {
                let reason = "an executor that does not run as root cannot launch a container \
                     with another user, an image, an external volume or the host's PID namespace\n";
                audit::record(&self.client, what, Err(reason.trim_end()));
                return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
            }
        } else if id.parent.is_some() && (plan.gains_rights || !has_teams) {
            // A team's deployers may do what its containers can.
            for user in &plan.users {
                self.require(app, as_user_action(kind), user.as_deref(), what)?;
            }
        }
        Ok(())
    }

    /// Requires `action` for a user, or for all users if the user is unknown.
    fn require(
        &self,
        app: &ApiContext,
        action: Action,
        user: Option<&str>,
        what: &str,
    ) -> Result<(), ApiError> {
        let user = user.map(|it| if is_root(it) { effective_user("") } else { it });
        let permitted = match user {
            Some(_) => authorize(app, &self.client, action, user),
            None => authorize_all(app, &self.client, action),
        };
        permitted.map_err(|it| deny(&self.client, what, &it))
    }
}

fn as_user_action(kind: Type) -> Action {
    let as_user = match CallRule::of(kind) {
        CallRule::Container(rule) => rule.as_user,
        _ => None,
    };
    as_user.unwrap_or(Action::LaunchNestedContainersAsUser)
}

/// Returns the user of the task, executor or standalone container that encloses a container.
pub(super) async fn owner(app: &ApiContext, id: &ContainerId) -> Result<Option<String>, ApiError> {
    if let Some(user) = app.nested.standalone_user(id.outermost()) {
        return Ok(Some(user));
    }
    let (view, rules) = (app.view().await?, app.rules());
    let mut ancestors = std::iter::successors(Some(id), |it| it.parent.as_deref());
    Ok(ancestors.find_map(|it| authorization::container_user(&rules, &view, &it.to_string())))
}
