//! Roles that an app may run under.

use std::collections::BTreeSet;

/// Which roles an app can have where it is.
#[derive(Clone, Debug)]
pub(crate) struct RoleSettings {
    /// The one that it has if it says nothing.
    pub default: String,
    /// Those that it may have.
    pub valid: BTreeSet<String>,
    /// The one that it has now.
    pub current: Option<String>,
    /// An app that stays where its volumes are may change it: what is reserved keeps the old one.
    pub force: bool,
    /// As before 1.9: the framework has one role, and what an app says of roles is cut down to that.
    pub lenient: bool,
}

impl RoleSettings {
    /// What is wrong with a role, if anything is.
    pub fn validation_error(&self, role: &str) -> Option<String> {
        let valid = self.valid.iter().map(|it| format!("'{it}'"));
        (!self.valid.contains(role)).then(|| {
            let valid: Vec<_> = valid.collect();
            format!(
                "'{role}' is not an allowed role for this app; expected {}",
                valid.join(" or ")
            )
        })
    }

    /// The roles whose resources an app accepts, in the old way: those that mean something.
    pub fn sanitize_accepted_roles(&self, accepted: &mut Vec<String>, role: &str) {
        accepted.retain(|it| it == "*" || it == role);
        if accepted.is_empty() {
            accepted.push("*".into());
        }
    }
}
