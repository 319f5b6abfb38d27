//! The master's decisions about a caller of the gateway. The scheduler combines them with its own
//! accounts.

use super::{Refusal, names::Service};
use crate::api::context::AppContext;
use std::sync::Arc;
use tepui_service::{
    auth::{
        BasicAuthenticator, Principal, Realm,
        acls::{Action, Authorizer, OperatorSet},
        users::effective_user,
    },
    security::access::ClientIdentity,
    tunnel::Caller,
};

/// The master's accounts, ACLs and operators.
pub(super) struct Policy {
    authenticator: Arc<BasicAuthenticator>,
    authorizer: Arc<Authorizer>,
    operators: OperatorSet,
}

impl Policy {
    pub(super) fn current(app: &AppContext) -> Policy {
        Policy {
            authenticator: app.settings.authenticator.current(),
            authorizer: app.settings.authorizer.current(),
            operators: app.settings.operators(),
        }
    }

    pub(super) fn caller(&self, identity: &ClientIdentity, service: &Service<'_>) -> Caller {
        let principal = identity.principal.as_ref();
        if let Some(directory) = self.authorizer.teams() {
            // These two matter only to a scheduler of an earlier release, which knows no teams.
            let is_operator =
                (self.authorizer).is_authorized(principal, Action::ManageMasters, None);
            return Caller {
                identity: identity.clone(),
                is_operator,
                may_register: is_operator,
                directory_version: Some(directory.version),
            };
        }
        let may_register = self.check_registration(principal, service).is_ok();
        Caller {
            identity: identity.clone(),
            is_operator: principal.is_some_and(|it| match &self.operators {
                // Nobody named these operators, so the ACLs still restrict them.
                OperatorSet::All => may_register && self.authenticator.requires(Realm::ReadWrite),
                OperatorSet::Named(names) => names.contains(it.as_str()),
            }),
            may_register,
            directory_version: None,
        }
    }

    /// Checks a request to a framework's web server. It learns no identity, so only the master can
    /// restrict its callers.
    pub(super) fn check_web_request(
        &self,
        caller: &Caller,
        service: &Service<'_>,
        is_write: bool,
    ) -> Result<(), Refusal> {
        if self.authorizer.teams().is_some() {
            let action = if is_write {
                Action::RunTasks
            } else {
                Action::AccessSandboxes
            };
            let (principal, user) = (caller.identity.principal.as_ref(), service.user());
            let decision =
                self.authorizer
                    .authorize(principal, action, Some(effective_user(&user)));
            return decision.map_err(|it| Refusal::Denied(it.to_string()));
        }
        if is_write && !caller.may_register {
            Err(self.refusal(&caller.identity, service, false))
        } else {
            Ok(())
        }
    }

    /// Checks that the caller could have registered the framework and run its tasks.
    fn check_registration(
        &self,
        caller: Option<&Principal>,
        service: &Service<'_>,
    ) -> Result<(), String> {
        let realms = [Realm::Frameworks, Realm::ReadWrite];
        if caller.is_none() && realms.iter().any(|it| self.authenticator.requires(*it)) {
            return Err("the masters require authentication for that".to_owned());
        }
        let rules = &self.authorizer;
        let check = |action, object: Option<&str>| {
            let decision = rules.authorize(caller, action, object);
            decision.map_err(|it| it.to_string())
        };
        for role in service.roles() {
            check(Action::RegisterFrameworks, Some(role))?;
        }
        // The scheduler launches tasks under its own principal, as whichever user the caller names.
        let owner = Some(service.record.principal.as_str()).filter(|it| !it.is_empty());
        let owner = owner.map(Principal::from);
        if rules
            .authorize_all(owner.as_ref(), Action::RunTasks)
            .is_ok()
        {
            let decision = rules.authorize_all(caller, Action::RunTasks);
            decision.map_err(|it| it.to_string())?;
        }
        let default_user = service.user();
        let can_run_any = rules.is_authorized_for_any(caller, Action::RunTasks);
        for user in [Some(effective_user(&default_user)), Some("root")] {
            if !can_run_any || rules.is_authorized(owner.as_ref(), Action::RunTasks, user) {
                check(Action::RunTasks, user)?;
            }
        }
        Ok(())
    }

    /// Explains why a caller was not admitted. `has_accounts` tells whether the framework has
    /// accounts of its own.
    pub(super) fn refusal(
        &self,
        identity: &ClientIdentity,
        service: &Service<'_>,
        has_accounts: bool,
    ) -> Refusal {
        let (name, principal) = (service.name, identity.principal.as_ref());
        let can_log_in = !self.authenticator.credentials().is_empty();
        match (principal, has_accounts) {
            (None, _) if can_log_in => Refusal::Unauthenticated(format!(
                "{name:?} admits no anonymous clients; authenticate with an account of the masters"
            )),
            (None, true) => Refusal::Denied(format!(
                "{name:?} has accounts and the masters have none: set --credentials on the \
                 masters, or use the scheduler's own port"
            )),
            (Some(principal), true) => Refusal::Denied(format!(
                "principal '{principal}' has no account at {name:?}: add an account of that name \
                 to the scheduler's --credentials, or add the principal to the masters' --operators"
            )),
            (_, false) => {
                let cause = self.check_registration(principal, service).err();
                Refusal::Denied(format!(
                    "{name:?} admits only callers that could register such a framework and run \
                     its tasks ({}): change the masters' --acls, or give the scheduler accounts \
                     with --credentials",
                    cause.unwrap_or_else(|| "it refused this one".to_owned())
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::gateway::names::tests::framework;
    use tepui_service::auth::acls::Acls;

    #[test]
    fn caller_needs_the_permissions_of_the_framework() {
        let acls = r#"{
            "register_frameworks": [
                {"principals": {"values": ["guest"]}, "roles": {"type": "NONE"}}],
            "run_tasks": [
                {"principals": {"values": ["limited", "peer"]}, "users": {"values": ["nobody"]}},
                {"principals": {"values": ["limited", "peer"]}, "users": {"type": "NONE"}}]
        }"#;
        let acls = Acls::parse(acls).unwrap().0;
        let policy = Policy {
            authenticator: Arc::new(BasicAuthenticator::disabled().require(Realm::ReadWrite, true)),
            authorizer: Arc::new(Authorizer::new(Some(acls), OperatorSet::All)),
            operators: OperatorSet::All,
        };
        for (owner, caller, expected) in [
            ("marathon", Some("alice"), true),
            ("marathon", None, false),
            ("marathon", Some("guest"), false),
            ("marathon", Some("limited"), false),
            ("peer", Some("limited"), true),
        ] {
            let record = framework("marathon", owner, "services", 1.0);
            let principal = caller.map(Principal::from);
            let result = policy.check_registration(principal.as_ref(), &Service::new(&record));
            assert_eq!(result.is_ok(), expected, "{owner} {caller:?}: {result:?}");
            let identity = ClientIdentity {
                principal,
                address: None,
            };
            let caller = policy.caller(&identity, &Service::new(&record));
            assert_eq!(caller.is_operator, expected, "{caller:?}");
        }
    }
}
