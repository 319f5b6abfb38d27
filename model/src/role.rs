//! Roles: hierarchical, `/`-separated names that resources are allocated to.

use std::{borrow::Borrow, fmt, sync::Arc, sync::LazyLock};

/// Maximum length of a role name. Each path component becomes a node in the allocator's role tree,
/// keyed by its full path.
const MAX_ROLE_BYTES: usize = 1024;

static STAR: LazyLock<Role> = LazyLock::new(|| Role("*".into()));

/// The reason a role name is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("role {role:?} {fault}")]
pub struct Error {
    /// The rejected name.
    pub role: String,
    /// The violation, phrased to follow the name in a sentence.
    pub fault: &'static str,
}

/// A role name: `*`, or path components joined by `/`. Ordered as strings, so a role sorts before
/// its descendants.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Role(Arc<str>);

impl Role {
    /// Returns the default role `*`, used for unreserved resources and for frameworks that specify
    /// no role.
    pub fn star() -> Role {
        STAR.clone()
    }

    /// Returns the name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name as a shared string.
    pub fn as_arc(&self) -> &Arc<str> {
        &self.0
    }

    /// Returns whether this is the default role `*`.
    pub fn is_star(&self) -> bool {
        &*self.0 == "*"
    }

    /// Creates a role from a name after validating it.
    ///
    /// # Errors
    /// Returns the violated rule.
    pub fn new(name: &str) -> Result<Role, Error> {
        validate(name)?;
        Ok(Role(name.into()))
    }

    /// Validates a role that was created without validation.
    ///
    /// # Errors
    /// Returns the violated rule.
    pub fn validate(&self) -> Result<(), Error> {
        validate(&self.0)
    }

    /// Returns whether this role is a strict descendant of `ancestor`, as `a/b` is of `a`.
    pub fn is_strict_subrole_of(&self, ancestor: &Role) -> bool {
        self.0
            .strip_prefix(&*ancestor.0)
            .is_some_and(|rest| rest.starts_with('/'))
    }

    /// Returns whether this role is `ancestor` or one of its descendants.
    pub fn is_within(&self, ancestor: &Role) -> bool {
        self == ancestor || self.is_strict_subrole_of(ancestor)
    }

    /// Returns whether the name has more than one component.
    pub fn is_hierarchical(&self) -> bool {
        self.0.contains('/')
    }

    /// Returns the parent role, if any.
    pub fn parent(&self) -> Option<Role> {
        self.0.rsplit_once('/').map(|(parent, _)| parent.into())
    }

    /// Returns the top-level ancestor, or the role itself if it has none. Quota is tracked at this
    /// level.
    pub fn top_level(&self) -> Role {
        match self.0.split_once('/') {
            None => self.clone(),
            Some((top, _)) => top.into(),
        }
    }

    /// Iterates over the path components, starting at the top level.
    pub fn components(&self) -> impl Iterator<Item = &str> {
        self.0.split('/')
    }

    /// Iterates over the ancestors, nearest first.
    pub fn ancestors(&self) -> impl Iterator<Item = Role> {
        std::iter::successors(self.parent(), Role::parent)
    }
}

/// Validates a role name.
///
/// By Mesos' rules, a name is `*` or a non-empty path without a leading, trailing or doubled `/`.
/// No component may be `.`, `..` or `*`, start with `-`, or contain whitespace, 0x08 or 0x7f. Tepui
/// also limits the name to 1,024 bytes.
///
/// # Errors
/// Returns the violated rule.
pub fn validate(name: &str) -> Result<(), Error> {
    match find_violation(name) {
        None => Ok(()),
        Some(fault) => Err(Error {
            role: name.chars().take(MAX_ROLE_BYTES).collect(),
            fault,
        }),
    }
}

fn find_violation(name: &str) -> Option<&'static str> {
    if name == "*" {
        return None;
    }
    if name.is_empty() {
        return Some("is empty");
    }
    if name.starts_with('/') {
        return Some("starts with '/'");
    }
    if name.ends_with('/') {
        return Some("ends with '/'");
    }
    let component_error = name.split('/').find_map(|component| match component {
        "" => Some("contains '//'"),
        "." | ".." => Some("has a component '.' or '..'"),
        "*" => Some("has a component '*'"),
        it if it.starts_with('-') => Some("has a component that starts with '-'"),
        it if it.chars().any(is_whitespace_or_control) => {
            Some("contains white space or a control character (0x08 to 0x0d, 0x20, 0x7f)")
        }
        _ => None,
    });
    let too_long = "(truncated) is longer than 1024 bytes";
    component_error.or_else(|| (name.len() > MAX_ROLE_BYTES).then_some(too_long))
}

fn is_whitespace_or_control(character: char) -> bool {
    matches!(character, '\u{8}'..='\u{d}' | ' ' | '\u{7f}')
}

impl From<&str> for Role {
    fn from(name: &str) -> Role {
        if name == "*" {
            Role::star()
        } else {
            Role(name.into())
        }
    }
}

impl From<String> for Role {
    fn from(name: String) -> Role {
        name.as_str().into()
    }
}

impl Borrow<str> for Role {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for Role {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_role_names() {
        for good in ["*", "a", "a/b", "a-b", "a.b", "...", "a/**", "ä"] {
            assert_eq!(validate(good), Ok(()), "{good}");
        }
        let bad = [
            "", "/", "/a", "a/", "a//b", ".", "a/..", "*/a", "a/*", "-a", "a/-b", "a b", "a\tb",
            "a\u{7f}",
        ];
        for bad in bad {
            assert!(validate(bad).is_err(), "{bad:?}");
        }
        assert_eq!(validate(&"a".repeat(1024)), Ok(()));
        for long in ["a".repeat(1025), vec!["a"; 60_000].join("/")] {
            let message = validate(&long).unwrap_err().to_string();
            assert!(message.len() < 1200, "{message}");
        }
    }

    #[test]
    fn hierarchy_follows_path_components() {
        let role = |it: &str| Role::from(it);
        assert!(role("a/b").is_strict_subrole_of(&role("a")));
        assert!(!role("ab").is_strict_subrole_of(&role("a")));
        assert!(!role("a").is_strict_subrole_of(&role("a")));
        assert!(role("a").is_within(&role("a")));
        assert_eq!(role("a/b/c").top_level(), role("a"));
        let ancestors: Vec<Role> = role("a/b/c").ancestors().collect();
        assert_eq!(ancestors, [role("a/b"), role("a")]);
    }
}
