//! The roles that an app may run under.

use std::collections::BTreeSet;

/// The roles available to an app at its position in the group tree.
#[derive(Clone, Debug)]
pub(crate) struct RoleSettings {
    /// The role used if the app specifies none.
    pub default: String,
    /// The allowed roles.
    pub valid: BTreeSet<String>,
    /// The app's current role.
    pub current: Option<String>,
    /// Allows a resident app to change its role. Existing reservations keep the old role.
    pub force: bool,
    /// Behave like Marathon before 1.9: the framework has a single role, and the app's role fields
    /// are reduced to it.
    pub lenient: bool,
    /// See [`ChangeOptions::relaxed`](crate::command::ChangeOptions::relaxed).
    pub relaxed: bool,
    /// The name of the app's top-level group, if it is in one.
    pub group: Option<String>,
}

impl RoleSettings {
    /// Returns the role of an app that specifies none. Volumes cannot be reserved for `*`.
    pub fn default_for(&self, is_resident: bool) -> String {
        let needs_another = is_resident && self.relaxed && !self.lenient && self.default == "*";
        let current = self.current.as_ref().filter(|it| *it != "*");
        let other = current.or(self.group.as_ref()).filter(|_| needs_another);
        other.unwrap_or(&self.default).clone()
    }

    /// Returns an error message if `role` is not allowed.
    pub fn validation_error(&self, role: &str) -> Option<String> {
        let valid = self.valid.iter().map(|it| format!("'{it}'"));
        (!self.valid.contains(role)).then(|| {
            let valid: Vec<_> = valid.collect();
            let remedy = if role == "*" || self.group.as_deref() == Some(role) {
                String::new()
            } else {
                format!("; only the services in the group /{role} can use it")
            };
            format!(
                "'{role}' is not an allowed role for this app; expected {}{remedy}",
                valid.join(" or ")
            )
        })
    }

    /// Reduces `acceptedResourceRoles` to `*` and `role`, as Marathon did before 1.9. An empty
    /// result becomes `*`.
    pub fn sanitize_accepted_roles(&self, accepted: &mut Vec<String>, role: &str) {
        accepted.retain(|it| it == "*" || it == role);
        if accepted.is_empty() {
            accepted.push("*".into());
        }
    }
}
