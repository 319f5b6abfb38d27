//! Users of the operating system, as far as rules care: who something is run as.

/// Who nobody in particular is: what names no user runs as the agent's own, which is root as a rule.
const ROOT: &str = "root";

/// The user that a name stands for.
pub fn effective_user(user: &str) -> &str {
    match user {
        "" => ROOT,
        user => user,
    }
}

/// Whether a user is root: by name, by number, or by saying nothing.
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
