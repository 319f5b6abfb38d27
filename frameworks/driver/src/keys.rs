//! Names in the state service.

/// Where a scheduler has its rows.
#[derive(Debug, Clone)]
pub(crate) struct StateKeys {
    /// Who leads, under its lease: a [`Leader`](crate::Leader).
    pub leader: String,
    /// The framework's id.
    pub framework_id: String,
    /// The format version of the rows.
    pub format: String,
    /// Before the names of the machine's rows.
    pub records_prefix: String,
}

impl StateKeys {
    pub fn new(name: &str) -> StateKeys {
        StateKeys {
            leader: format!("{name}/leader"),
            framework_id: format!("{name}/framework"),
            format: format!("{name}/format"),
            records_prefix: format!("{name}/rows/"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_variable_names_are_unchanged() {
        let StateKeys {
            leader,
            framework_id,
            format,
            records_prefix,
        } = StateKeys::new("a");
        assert_eq!(
            [leader, framework_id, format, records_prefix],
            ["a/leader", "a/framework", "a/format", "a/rows/"]
        );
    }
}
