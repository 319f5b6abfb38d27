//! The operating system user that a task runs as, for authorization.

/// The default user. A task that names no user runs as the agent's user, which is usually root.
const ROOT: &str = "root";

/// Returns `user`, or root if it is empty.
pub fn effective_user(user: &str) -> &str {
    match user {
        "" => ROOT,
        user => user,
    }
}

/// Returns whether `user` is root: by name, by UID 0, or because it is empty.
pub fn is_root(user: &str) -> bool {
    effective_user(user) == ROOT || user.parse::<u64>() == Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_recognized_by_name_uid_or_default() {
        for user in ["root", "", "0", "00", "+0"] {
            assert!(is_root(user), "{user:?}");
        }
        for user in ["nobody", "1000", "root2", "-1"] {
            assert!(!is_root(user), "{user:?}");
        }
    }
}
