//! The variables that masters keep for themselves.

use prost::Message;

/// Their owner. No client has this name, because one in HTTP Basic authentication has no colon.
pub const OWNER: &str = "tepui:masters";

/// The variable with the settings of `tepui preemption`, in JSON.
pub const PREEMPTION: &str = "preemption";

/// The variable with the archive's settings and credentials, in JSON.
pub const ARCHIVE: &str = "archive";

/// The variable with the teams, users, tokens and hosts in JSON, below
/// [`DIRECTORY_RECORDS_VERSION`](crate::DIRECTORY_RECORDS_VERSION).
pub const TEAMS: &str = "teams";

/// The variable with the virtual networks and their hosts in JSON, below the same version.
pub const NETWORKS: &str = "networks";

/// The variable with the latest event of a volume, below the same version: the agent's ID, a line
/// break and JSON.
pub const VOLUME_EVENT: &str = "tepui/volume-event";

/// The prefix of the variables that hold a [`Victim`].
pub const VICTIMS: &str = "victims/";

/// The prefix of the variables with the resources allocated on a day. Its number follows.
pub const USAGE_DAYS: &str = "usage/days/";

/// The variable with the time up to which [`USAGE_DAYS`] count, in decimal milliseconds.
pub const USAGE_WATERMARK: &str = "usage/watermark";

/// A task that was chosen for preemption and is not completed yet.
#[derive(Clone, PartialEq, Message)]
pub struct Victim {
    /// The task's launch time, which tells it from a later task with the same ID.
    #[prost(double, tag = "1")]
    pub wall_launched: f64,
    /// The framework that gets its room.
    #[prost(string, tag = "2")]
    pub for_framework: String,
    /// The role that gets its room.
    #[prost(string, tag = "3")]
    pub for_role: String,
    /// The name of the workload that gets its room; empty if it is unknown.
    #[prost(string, tag = "4")]
    pub for_workload: String,
}

impl Victim {
    /// Returns who gets the room, such as `/web in role prod`.
    pub fn beneficiary(&self) -> String {
        let name = Some(self.for_workload.as_str()).filter(|it| !it.is_empty());
        format!("{} in role {}", name.unwrap_or("a task"), self.for_role)
    }
}

/// Returns the name of a victim's variable.
pub fn victim_variable(framework_id: &str, task_id: &str) -> String {
    format!("{VICTIMS}{framework_id}/{task_id}")
}

/// Returns the framework ID and the task ID, if the variable is a victim's.
pub fn parse_victim_variable<'a>(owner: &str, name: &'a str) -> Option<(&'a str, &'a str)> {
    let ids = name.strip_prefix(VICTIMS).filter(|_| owner == OWNER)?;
    ids.split_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_victim_stays_readable() {
        let stored = b"\x09\0\0\0\0\0\0\xf0\x3f\x12\x01F\x1a\x04prod\x22\x04/web";
        let victim = Victim::decode(&stored[..]).unwrap();
        assert_eq!((victim.wall_launched, &*victim.for_framework), (1.0, "F"));
        assert_eq!(victim.beneficiary(), "/web in role prod");
        let ids = parse_victim_variable("tepui:masters", "victims/G/t");
        assert_eq!(ids, Some(("G", "t")));
        assert_eq!(parse_victim_variable("client", "victims/G/t"), None);
    }
}
