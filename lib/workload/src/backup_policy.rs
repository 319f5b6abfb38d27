//! When the volumes of a service's instance are backed up. Its task tells the masters in a label.

use crate::encoded;
use croner::parser::{CronParser, Seconds, Year};
use jiff::{Timestamp, civil::date, tz::TimeZone};
use serde::{Deserialize, Serialize};

/// The label with the policy, in JSON.
pub const BACKUP_LABEL: &str = "tepui.backup";
/// How many backups are kept if the policy does not say, or there is none.
pub const DEFAULT_KEEP: u32 = 7;
/// The largest `keep`.
pub const MAX_KEEP: u32 = 1000;
const MAX_SCHEDULE_BYTES: usize = 200;
const MAX_COMMAND_BYTES: usize = 4096;

/// The `backup` of a persistent volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// A cron expression in UTC.
    pub schedule: String,
    /// How many backups of each instance are kept.
    pub keep: u32,
    /// A shell command that runs in the instance first. Without one, the instance is frozen briefly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// A field of a policy is wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPolicy {
    /// The schedule cannot be parsed, or never matches.
    #[error("schedule must be a cron expression of five fields, such as '0 3 * * *', or @daily")]
    Schedule,
    /// The command is empty or too long.
    #[error("command must have 1 to {MAX_COMMAND_BYTES} bytes")]
    Command,
}

impl BackupPolicy {
    /// Returns the policy of a task. `info` is its encoded `TaskInfo`.
    pub fn of_task(info: &[u8]) -> Option<BackupPolicy> {
        let policy: BackupPolicy =
            serde_json::from_str(encoded::task_label(info, BACKUP_LABEL)?).ok()?;
        (policy.keep <= MAX_KEEP && policy.validate().is_ok()).then_some(policy)
    }

    /// Returns the key and the value of its label.
    pub fn to_label(&self) -> (String, String) {
        (BACKUP_LABEL.to_owned(), serde_json::json!(self).to_string())
    }

    fn cron(&self) -> Option<croner::Cron> {
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed);
        let schedule = Some(&self.schedule).filter(|text| text.len() <= MAX_SCHEDULE_BYTES);
        parser.build().parse(schedule?).ok()
    }

    /// Checks the schedule and the command.
    ///
    /// # Errors
    /// Names the field that is wrong.
    pub fn validate(&self) -> Result<(), InvalidPolicy> {
        // The library searches up to the year 5000, and whatever can match does so within 40 years.
        let search_start = date(4960, 1, 1).at(0, 0, 0, 0);
        self.cron()
            .and_then(|cron| cron.find_next_occurrence(&search_start, true).ok())
            .ok_or(InvalidPolicy::Schedule)?;
        let fits = |command: &String| (1..=MAX_COMMAND_BYTES).contains(&command.len());
        let is_valid = self.command.as_ref().is_none_or(fits);
        is_valid.then_some(()).ok_or(InvalidPolicy::Command)
    }

    /// Returns the first time of the schedule after another, both in seconds since the epoch.
    pub fn next_after(&self, seconds: u64) -> Option<u64> {
        let after =
            TimeZone::UTC.to_datetime(Timestamp::from_second(seconds.try_into().ok()?).ok()?);
        let next = self.cron()?.find_next_occurrence(&after, false).ok()?;
        TimeZone::UTC
            .to_timestamp(next)
            .ok()?
            .as_second()
            .try_into()
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(schedule: &str) -> BackupPolicy {
        BackupPolicy {
            schedule: schedule.to_owned(),
            keep: 1,
            command: None,
        }
    }

    #[test]
    fn a_schedule_is_cron_in_utc() {
        assert_eq!(policy("0 3 * * *").next_after(0), Some(3 * 3600));
        assert_eq!(policy("@daily").next_after(0), Some(86_400));
        assert_eq!(policy("@daily").validate(), Ok(()));
        for wrong in ["", "daily", "* * * * * *", "0 0 30 2 *"] {
            assert_eq!(
                policy(wrong).validate(),
                Err(InvalidPolicy::Schedule),
                "{wrong}"
            );
        }
    }
}
