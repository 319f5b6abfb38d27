//! The authorizer of a process: its ACLs, its operators, and the defaults that apply if no rule
//! matches.

use super::{Acls, Action, DefaultPolicy, EnforcedBy, ObjectKind};
use crate::Principal;
use std::collections::BTreeSet;

/// An authorization failure. The message names the ACL key that would allow the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(String);

impl Forbidden {
    fn new(
        decision: AuthzDecision,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Forbidden {
        let key = action.row().key;
        let subject = match principal {
            Some(it) => format!("principal '{it}'"),
            None => "unauthenticated clients".to_owned(),
        };
        let target = object.map_or_else(String::new, |it| format!(" for '{it}'"));
        let hint = match decision {
            AuthzDecision::RequiresOperator => {
                ": no ACL rule matches, so the principal must be listed in --operators"
            }
            AuthzDecision::Allowed | AuthzDecision::Denied => "",
        };
        Forbidden(format!(
            "'{key}'{target} is not permitted to {subject}{hint}"
        ))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AuthzDecision {
    Allowed,
    Denied,
    RequiresOperator,
}

impl AuthzDecision {
    fn into_result(
        self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Result<(), Forbidden> {
        match self {
            AuthzDecision::Allowed => Ok(()),
            decision => Err(Forbidden::new(decision, principal, action, object)),
        }
    }
}

/// The principals that count as operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum OperatorSet {
    /// Every principal, because neither frameworks nor agents have credentials.
    #[default]
    All,
    /// Only the listed principals.
    Named(BTreeSet<String>),
}

impl OperatorSet {
    fn contains(&self, name: &str) -> bool {
        match self {
            OperatorSet::All => true,
            OperatorSet::Named(names) => names.contains(name),
        }
    }
}

/// Decides whether a principal may perform an action. A reload replaces the whole value. The
/// default allows everything, as Mesos does without ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    acls: Option<Acls>,
    operators: OperatorSet,
}

impl Authorizer {
    /// Creates an authorizer from `--acls`, if given, and the operators. Some actions are
    /// restricted to operators when no rule matches: see [`DefaultPolicy`].
    pub fn new(acls: Option<Acls>, operators: OperatorSet) -> Authorizer {
        Authorizer { acls, operators }
    }

    /// Returns whether all principals may view everything. Callers can then skip per-object checks,
    /// which matters with 100,000 tasks.
    pub fn allows_all_reads(&self) -> bool {
        !self.has_mesos_acls()
    }

    /// Returns whether ACLs replace the default permissions for the actions that Mesos has.
    pub fn has_mesos_acls(&self) -> bool {
        self.permissive().is_some()
    }

    /// Returns [`Acls::open_actions_warning`], if there are ACLs.
    pub fn open_actions_warning(&self, daemon: EnforcedBy) -> Option<String> {
        self.acls.as_ref()?.open_actions_warning(daemon)
    }

    fn permissive(&self) -> Option<bool> {
        self.acls.as_ref()?.permissive
    }

    /// Authorizes an action on an object. `None` stands for an unauthenticated client or an
    /// unspecified object.
    ///
    /// # Errors
    /// Fails if the action is denied.
    pub fn authorize(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Result<(), Forbidden> {
        let decision = self.evaluate(principal, action, object);
        decision.into_result(principal, action, object)
    }

    /// Like [`authorize`](Self::authorize), but returns a `bool`, for silently filtering responses.
    pub fn is_authorized(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> bool {
        self.evaluate(principal, action, object) == AuthzDecision::Allowed
    }

    /// Authorizes a reference to the secret `name`. `owner` is the principal of the secret store,
    /// or `None` if frameworks do not authenticate.
    ///
    /// # Errors
    /// Fails if the use is denied.
    pub fn authorize_secret(
        &self,
        principal: Option<&Principal>,
        name: &str,
        owner: Option<&Principal>,
    ) -> Result<(), Forbidden> {
        let (action, object) = (Action::UseSecrets, Some(name));
        let subject = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let acl_decision = acls
            .and_then(|it| it.decide(subject, action, object))
            .or(owner.map(|owner| principal == Some(owner)));
        let decision = self.decision_or_default(acl_decision, subject, action, object);
        decision.into_result(principal, action, object)
    }

    /// Authorizes an action on all objects, for requests whose object is unknown. A rule that
    /// denies a single object denies the request.
    ///
    /// # Errors
    /// Fails if the action is denied on at least one object.
    pub fn authorize_all(
        &self,
        principal: Option<&Principal>,
        action: Action,
    ) -> Result<(), Forbidden> {
        let name = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let acl_decision = acls.and_then(|it| it.decide_for_all(name, action));
        let decision = self.decision_or_default(acl_decision, name, action, None);
        decision.into_result(principal, action, None)
    }

    /// Returns whether the action may be allowed on at least one object, and so is worth offering
    /// to the user.
    pub fn is_authorized_for_any(&self, principal: Option<&Principal>, action: Action) -> bool {
        let name = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let acl_decision = acls.and_then(|it| it.decide_for_some(name, action));
        acl_decision.unwrap_or_else(|| {
            // A principal has the most rights over its own objects.
            let own_object = name.filter(|_| action.row().objects == ObjectKind::Principals);
            self.default_decision(name, action, own_object) == AuthzDecision::Allowed
        })
    }

    fn evaluate(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> AuthzDecision {
        let principal = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let acl_decision = acls.and_then(|it| it.decide(principal, action, object));
        self.decision_or_default(acl_decision, principal, action, object)
    }

    /// Returns the decision of the ACLs, or the default if they made none.
    fn decision_or_default(
        &self,
        acl_decision: Option<bool>,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> AuthzDecision {
        match acl_decision {
            Some(true) => AuthzDecision::Allowed,
            Some(false) => AuthzDecision::Denied,
            None => self.default_decision(principal, action, object),
        }
    }

    fn default_decision(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> AuthzDecision {
        match (action.row().default_policy, principal, self.permissive()) {
            (DefaultPolicy::OperatorsOnly, Some(name), _) => match self.operators.contains(name) {
                true => AuthzDecision::Allowed,
                false => AuthzDecision::RequiresOperator,
            },
            (DefaultPolicy::OwnerOrOperator, Some(name), None)
                if principal != object && !self.operators.contains(name) =>
            {
                AuthzDecision::RequiresOperator
            }
            // An unauthenticated client cannot be distinguished from an operator.
            (_, _, Some(false)) => AuthzDecision::Denied,
            _ => AuthzDecision::Allowed,
        }
    }
}
