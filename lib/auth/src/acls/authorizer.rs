//! The authorizer of a process: its ACLs, its operators, and the defaults that apply if no rule
//! matches. While teams are on, their grants decide instead.

use super::{Acls, Action, DefaultPolicy, EnforcedBy, ObjectKind};
use crate::{
    Principal, Realm,
    teams::{self, Component, Denial, Directory, Level, Need, is_open_to_teams, need_for},
};
use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

/// An authorization failure. The message names the ACL key or the level that would allow the
/// request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(String);

impl From<Denial> for Forbidden {
    fn from(denial: Denial) -> Forbidden {
        Forbidden(denial.to_string())
    }
}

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
    directory: Arc<Directory>,
}

impl Authorizer {
    /// Creates an authorizer from `--acls`, if given, and the operators. Some actions are
    /// restricted to operators when no rule matches: see [`DefaultPolicy`].
    pub fn new(acls: Option<Acls>, operators: OperatorSet) -> Authorizer {
        Authorizer {
            acls,
            operators,
            directory: Arc::default(),
        }
    }

    /// Returns a copy with another directory.
    #[must_use]
    pub fn with_directory(&self, directory: Arc<Directory>) -> Authorizer {
        Authorizer {
            directory,
            ..self.clone()
        }
    }

    /// Returns the teams, users and tokens, whether or not they are enforced.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Returns the directory while teams are on.
    pub fn teams(&self) -> Option<&Directory> {
        self.directory.enforced.then_some(&*self.directory)
    }

    /// Returns the principals that `--operators` names.
    pub fn named_operators(&self) -> BTreeSet<String> {
        match &self.operators {
            OperatorSet::All => BTreeSet::new(),
            OperatorSet::Named(names) => names.clone(),
        }
    }

    /// Returns the object for which actions on a workload are authorized: its Unix user or, in the
    /// role of a team that may use that user, the team's. A person's account stays the owner.
    pub fn owner<'a>(&self, user: &'a str, role: &str) -> Cow<'a, str> {
        let team = self.teams().and_then(|directory| {
            let name = directory.team_of_role(role)?;
            let is_other = teams::team_of_unix_user(user) != Some(name)
                && !directory.is_personal_account(user);
            (is_other && directory.teams.get(name)?.allows_user(name, user)).then_some(name)
        });
        team.map_or(Cow::Borrowed(user), |it| teams::unix_user(it).into())
    }

    /// Checks that an authenticated principal may use a realm at all.
    ///
    /// # Errors
    /// Teams are on, and the principal has no grant that is of use there.
    pub fn authorize_realm(
        &self,
        principal: Option<&Principal>,
        realm: Realm,
    ) -> Result<(), Forbidden> {
        let (name, need) = (
            principal.map(Principal::as_str),
            Need::Anywhere(Level::Viewer),
        );
        match self.teams() {
            None => Ok(()),
            Some(_) if realm == Realm::Agents => {
                self.authorize(principal, Action::RegisterAgents, None)
            }
            Some(it) if it.grants(name).permit(need, &Component::CLIENTS) => Ok(()),
            Some(_) => Err(Denial::new(name, "every request", need).into()),
        }
    }

    /// Returns the decision of the teams' grants, or `None` if teams are off.
    fn decide_by_grants(
        &self,
        principal: Option<&Principal>,
        action: Action,
        object: Option<&str>,
    ) -> Option<Result<(), Forbidden>> {
        let (directory, name) = (self.teams()?, principal.map(Principal::as_str));
        let (need, components) = need_for(directory, action, object);
        let grants = directory.grants(name);
        let is_own =
            || object.is_some() && name.and_then(|name| directory.unix_account(name)) == object;
        let own_need = || teams::need_for_own_tasks(action).filter(|_| is_own());
        if grants.permit(need, components)
            || own_need().is_some_and(|need| grants.permit(need, &[]))
        {
            return Some(Ok(()));
        }
        let key = action.row().key;
        let what = match (object, need) {
            (Some(it), Need::Cluster(_)) if is_open_to_teams(action) => {
                format!("'{key}' for '{it}', which belongs to no team,")
            }
            (Some(it), _) => format!("'{key}' for '{it}'"),
            (None, _) => format!("'{key}'"),
        };
        Some(Err(Denial::new(name, what, need).into()))
    }

    /// Returns whether all principals may view everything. Callers can then skip per-object checks,
    /// which matters with 100,000 tasks.
    pub fn allows_all_reads(&self) -> bool {
        !self.replaces_defaults()
    }

    /// Returns whether ACLs or teams replace the default permissions for the actions that Mesos has.
    pub fn replaces_defaults(&self) -> bool {
        self.permissive().is_some() || self.directory.enforced
    }

    /// Returns [`Acls::open_actions_problem`], if there are ACLs.
    pub fn open_actions_problem(&self, daemon: EnforcedBy) -> Option<String> {
        let acls = self.acls.as_ref().filter(|_| !self.directory.enforced);
        acls?.open_actions_problem(daemon)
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
        if let Some(decision) = self.decide_by_grants(principal, action, object) {
            return decision;
        }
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
        match self.decide_by_grants(principal, action, object) {
            Some(decision) => decision.is_ok(),
            None => self.evaluate(principal, action, object) == AuthzDecision::Allowed,
        }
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
        if let Some(decision) = self.decide_by_grants(principal, action, object) {
            return decision;
        }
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
        if let Some(decision) = self.decide_by_grants(principal, action, None) {
            return decision;
        }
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
        if let Some(directory) = self.teams() {
            let grants = directory.grants(name);
            let in_team = |team: &String| {
                let object = match action.row().objects {
                    ObjectKind::Users | ObjectKind::Principals => teams::unix_user(team),
                    _ => format!("{team}/any"),
                };
                self.is_authorized(principal, action, Some(&object))
            };
            let any_team = grants.cluster.and(directory.teams.keys().next());
            return self.is_authorized(principal, action, None)
                || grants.teams.keys().chain(any_team).any(in_team);
        }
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
            (DefaultPolicy::OperatorsOnly, Some(name), _) => {
                if self.operators.contains(name) {
                    AuthzDecision::Allowed
                } else {
                    AuthzDecision::RequiresOperator
                }
            }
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
