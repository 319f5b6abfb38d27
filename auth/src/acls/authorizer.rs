//! What holds in a process: its rules, its operators, and what is right where neither says anything.

use super::{Acls, Action, DefaultPolicy, ObjectKind};
use crate::Principal;
use std::collections::BTreeSet;

/// Somebody may not do something; the text names the key of the rules that would allow it.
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

/// Whose accounts are operators'.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum OperatorSet {
    /// All: neither frameworks nor agents have accounts.
    #[default]
    All,
    /// These principals.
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

/// Who may do what, as a snapshot that is replaced as a whole. The default permits everything, as
/// Mesos does without rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorizer {
    acls: Option<Acls>,
    operators: OperatorSet,
}

impl Authorizer {
    /// The rules of `--acls`, if it is given, and those who may do what is left to operators where
    /// no rule is about it ([`Unruled`]).
    pub fn new(acls: Option<Acls>, operators: OperatorSet) -> Authorizer {
        Authorizer { acls, operators }
    }

    /// Whether nobody is shown less than others: then nothing has to be asked for each of a hundred
    /// thousand tasks.
    pub fn allows_all_reads(&self) -> bool {
        self.acls.is_none()
    }

    /// Whether somebody may do something to an object; `None` stands for nobody, or nothing, in
    /// particular.
    ///
    /// # Errors
    /// He may not.
    pub fn authorize(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Result<(), Forbidden> {
        let decision = self.evaluate(principal, action, object);
        decision.into_result(principal, action, object)
    }

    /// The same as a plain answer, for what is left out in silence.
    pub fn is_authorized(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> bool {
        self.evaluate(principal, action, object) == AuthzDecision::Allowed
    }

    /// Whether somebody may do something to whatever there is. One rule that keeps him from an object is enough
    /// where nobody knows which it is.
    ///
    /// # Errors
    /// He may not, at least to some.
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

    /// Whether there may be something to which somebody may do it: what is worth offering.
    pub fn is_authorized_for_any(&self, principal: Option<&Principal>, action: Action) -> bool {
        let name = principal.map(Principal::as_str);
        let acls = self.acls.as_ref();
        let acl_decision = acls.and_then(|it| it.decide_for_some(name, action));
        acl_decision.unwrap_or_else(|| {
            // Its own is what everybody has most rights to.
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

    /// What the rules have decided, or what is right without one.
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
        match (action.row().default_policy, principal, self.acls.as_ref()) {
            (DefaultPolicy::OperatorsOnly, Some(name), _) => match self.operators.contains(name) {
                true => AuthzDecision::Allowed,
                false => AuthzDecision::RequiresOperator,
            },
            (DefaultPolicy::OwnerOrOperator, Some(name), None)
                if principal != object && !self.operators.contains(name) =>
            {
                AuthzDecision::RequiresOperator
            }
            // Who needs no account cannot be told from an operator.
            (_, _, Some(acls)) if !acls.permissive => AuthzDecision::Denied,
            _ => AuthzDecision::Allowed,
        }
    }
}
