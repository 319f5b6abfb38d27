//! Authorization with Mesos ACLs (`--acls`).
//!
//! A rule belongs to one [`Action`] and says which principals may perform it on which objects. The
//! first rule of the action that matches a request decides. If none matches, `permissive` decides.
//! ACLs that have only Tepui's own actions and no `permissive` keep the default permissions instead.
//!
//! # Invariants
//! - Invalid rules are rejected when they are parsed, never when a request is authorized.
//! - A missing principal or object matches only `ANY` and `NONE`.

mod actions;
mod agent_calls;
mod authorizer;
mod open_actions;
mod parse;

pub use actions::{Action, ActionInfo, DefaultPolicy, EnforcedBy, ObjectKind};
pub use agent_calls::{CallRule, ContainerRule};
pub use authorizer::{Authorizer, Forbidden, OperatorSet};
pub use open_actions::OPEN_ACTIONS_REMEDY;

use std::collections::{BTreeMap, BTreeSet};

/// The paths that `get_endpoints` rules may name: the endpoints that no other action covers.
pub const ENDPOINTS: [&str; 6] = [
    "/containers",
    "/containerizer/debug",
    "/files/debug",
    "/logging/toggle",
    "/metrics/snapshot",
    "/monitor/statistics",
];

/// An error in the `--acls` JSON.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// The input is not valid JSON.
    #[error(transparent)]
    Syntax(#[from] tepui_text_file::JsonError),
    /// A field has an invalid value.
    #[error("line {line}: {field}: {reason}")]
    Field {
        /// Line number, starting at 1.
        line: usize,
        /// Path of the field, such as `run_tasks[0].users`.
        field: String,
        /// What was found and what was expected.
        reason: String,
    },
}

/// The principals or the objects of a rule (`ACL.Entity` in Mesos).
#[derive(Debug, Clone, PartialEq, Eq)]
enum AclEntity {
    /// Matches everything, including a missing principal or object, and allows the request.
    Any,
    /// Matches everything, including a missing principal or object, and denies the request.
    None,
    /// Matches only the listed names.
    Some(NameSet),
}

/// Exact names, and prefixes that match all descendants of a role or all secrets below a path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NameSet {
    exact: BTreeSet<String>,
    /// Each ends with a slash: `a/%` is stored as `a/`.
    prefixes: Vec<String>,
}

impl NameSet {
    fn contains(&self, name: &str) -> bool {
        let is_descendant =
            |prefix: &String| name.len() > prefix.len() && name.starts_with(prefix.as_str());
        self.exact.contains(name) || self.prefixes.iter().any(is_descendant)
    }
}

impl AclEntity {
    /// Returns whether this entity matches the principal or object of a request.
    fn matches(&self, name: Option<&str>) -> bool {
        match (self, name) {
            (AclEntity::Any | AclEntity::None, _) => true,
            (AclEntity::Some(names), Some(name)) => names.contains(name),
            (AclEntity::Some(_), None) => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct AclRule {
    principals: AclEntity,
    objects: AclEntity,
}

/// The parsed rules of `--acls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acls {
    /// `None` if the ACLs only add rules for Tepui's own actions to the default permissions.
    permissive: Option<bool>,
    rules: BTreeMap<Action, Vec<AclRule>>,
}

impl Acls {
    /// Parses the `--acls` JSON and returns the rules, and a warning for each key of an older Mesos
    /// version. Mesos ignores those keys too.
    ///
    /// # Errors
    /// Fails if the input is not JSON, a rule is invalid, or a key is unknown or repeated: a rule
    /// under such a key would protect nothing.
    pub fn parse(text: &str) -> Result<(Acls, Vec<String>), AclError> {
        parse::parse_acls(text)
    }

    /// Returns whether the first matching rule allows the request, or `None` if no rule matches.
    fn decide(
        &self,
        principal: Option<&str>,
        action: Action,
        object: Option<&str>,
    ) -> Option<bool> {
        let rules = self.rules.get(&action)?;
        let matches =
            |rule: &&AclRule| rule.principals.matches(principal) && rule.objects.matches(object);
        let first = rules.iter().find(matches)?;
        Some(first.principals != AclEntity::None && first.objects != AclEntity::None)
    }

    /// Returns whether the rules allow the action on every object, or `None` if they do not decide.
    fn decide_for_all(&self, principal: Option<&str>, action: Action) -> Option<bool> {
        let rules = self.rules.get(&action)?.iter();
        for rule in rules.filter(|it| it.principals.matches(principal)) {
            match (&rule.principals, &rule.objects) {
                (AclEntity::None, _) | (_, AclEntity::None) => return Some(false),
                (_, AclEntity::Any) => return Some(true),
                // The rule does not cover the remaining objects.
                (_, AclEntity::Some(_)) => {}
            }
        }
        None
    }

    /// Returns whether the rules allow the action on at least one object, or `None` if they do not
    /// decide.
    fn decide_for_some(&self, principal: Option<&str>, action: Action) -> Option<bool> {
        let rules = self.rules.get(&action)?.iter();
        for rule in rules.filter(|it| it.principals.matches(principal)) {
            match (&rule.principals, &rule.objects) {
                // The rule does not cover the remaining objects.
                (AclEntity::None, AclEntity::Some(_)) => {}
                (AclEntity::None, _) | (_, AclEntity::None) => return Some(false),
                _ => return Some(true),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
