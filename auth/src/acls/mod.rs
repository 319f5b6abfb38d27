//! Who may do what: the access rules of Mesos' `--acls`.
//!
//! A rule is about one [`Action`] and says whose principals may do it to which objects. The first
//! rule of the action that fits a request decides; when none does, `permissive`.
//!
//! # Invariants
//! - What a rule cannot mean is refused when it is read, never when somebody asks.
//! - Nobody in particular, and nothing in particular, fit only rules about all or none.

mod actions;
mod authorizer;
mod parse;

pub use actions::{Action, ActionInfo, DefaultPolicy, EnforcedBy, ObjectKind};
pub use authorizer::{Authorizer, Forbidden, OperatorSet};

use std::collections::{BTreeMap, BTreeSet};

/// Paths that `get_endpoints` can be about: those with nothing else to ask for.
pub const ENDPOINTS: [&str; 6] = [
    "/containers",
    "/containerizer/debug",
    "/files/debug",
    "/logging/toggle",
    "/metrics/snapshot",
    "/monitor/statistics",
];

/// Why a text holds no rules.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// It is not JSON.
    #[error("line {line}, column {column}: invalid JSON: {reason}")]
    Syntax {
        /// From 1 on.
        line: usize,
        /// From 1 on.
        column: usize,
        /// What the parser found.
        reason: String,
    },
    /// A field is not what it has to be.
    #[error("{field}: {reason}")]
    Field {
        /// Where it stands, such as `run_tasks[0].users`.
        field: String,
        /// What was found and what would be right.
        reason: String,
    },
}

/// One side of a rule: principals, or objects.
#[derive(Debug, Clone, PartialEq, Eq)]
enum AclEntity {
    /// Everybody, everything; also who or what is not known.
    Any,
    /// The same, and they may not.
    None,
    /// These.
    Some(NameSet),
}

/// Names, and roles all of whose descendants are meant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NameSet {
    exact: BTreeSet<String>,
    /// With a slash at the end: `a/%` is `a/` here.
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
    /// Whether a rule with this side is about a request that names `name`.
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

/// The rules of one `--acls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acls {
    permissive: bool,
    rules: BTreeMap<Action, Vec<AclRule>>,
}

impl Acls {
    /// Reads the JSON of `--acls`. What it has beyond what is known here is left out, and named in
    /// the second part: Mesos leaves it out, too, and a rule with a misspelt name protects nothing.
    ///
    /// # Errors
    /// It is not JSON, or a rule says what it cannot mean.
    pub fn parse(text: &str) -> Result<(Acls, Vec<String>), AclError> {
        parse::parse_acls(text)
    }

    /// What the first rule that is about this request says; nothing when there is none.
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

    /// Whether the rules permit it for everything there is; nothing when they leave that open.
    fn decide_for_all(&self, principal: Option<&str>, action: Action) -> Option<bool> {
        let rules = self.rules.get(&action)?.iter();
        for rule in rules.filter(|it| it.principals.matches(principal)) {
            match (&rule.principals, &rule.objects) {
                (AclEntity::None, _) | (_, AclEntity::None) => return Some(false),
                (_, AclEntity::Any) => return Some(true),
                // It says nothing of the other objects.
                (_, AclEntity::Some(_)) => {}
            }
        }
        None
    }

    /// Whether there is something for which the rules permit it; nothing when they leave that open.
    fn decide_for_some(&self, principal: Option<&str>, action: Action) -> Option<bool> {
        let rules = self.rules.get(&action)?.iter();
        for rule in rules.filter(|it| it.principals.matches(principal)) {
            match (&rule.principals, &rule.objects) {
                // It says nothing of the other objects.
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
