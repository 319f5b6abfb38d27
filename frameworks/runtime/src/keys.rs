//! The names of a scheduler's variables in the state service.

/// The state service keys of one scheduler.
#[derive(Debug, Clone)]
pub(crate) struct StateKeys {
    /// The [`LeaderRecord`](crate::LeaderRecord), which is held under the leader's lease.
    pub leader: String,
    /// The framework ID.
    pub framework_id: String,
    /// The format version of the records.
    pub format: String,
    /// The latest batch of events for the masters' history.
    pub events: String,
    /// The prefix of the state machine's records.
    pub records_prefix: String,
}

impl StateKeys {
    pub fn new(name: &str) -> StateKeys {
        StateKeys {
            leader: format!("{name}/leader"),
            framework_id: format!("{name}/framework"),
            format: format!("{name}/format"),
            events: format!("{name}/events"),
            records_prefix: format!("{name}/rows/"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_workload::services::keys::{FRAMEWORK_ID, variable};

    #[test]
    fn masters_read_the_same_variables() {
        let keys = StateKeys::new("a");
        assert_eq!(keys.framework_id, format!("a{FRAMEWORK_ID}"));
        assert_eq!(keys.records_prefix, variable("a", ""));
    }

    #[test]
    fn stored_variable_names_are_unchanged() {
        let StateKeys {
            leader,
            framework_id,
            format,
            events,
            records_prefix,
        } = StateKeys::new("a");
        assert_eq!(
            [leader, framework_id, format, events, records_prefix],
            ["a/leader", "a/framework", "a/format", "a/events", "a/rows/"]
        );
    }
}
