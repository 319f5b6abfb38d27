//! A job as clients read it.

use super::{Container, Dialect, Fetch, Job, ParentRule, Retry, Trigger};
use crate::schedule::{Misfire, Policy};
use serde::{
    Serialize, Serializer,
    ser::{Error as _, SerializeMap},
};
use serde_json::Value;
use std::time::Duration;

/// A job in the words of Chronos. What Chronos does not have is there when it is not the default.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    /// The job.
    pub job: &'a Job,
    /// Whose words.
    pub dialect: Dialect,
    /// What its files are shown as.
    pub uris: Uris,
}

/// How `uris` and `fetch` are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uris {
    /// As somebody sent them.
    Stored,
    /// One that is empty is made of the other, as in the list of all jobs.
    Filled,
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let it = self.job;
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("name", &it.name)?;
        map.serialize_entry("command", &it.command)?;
        map.serialize_entry("shell", &it.shell)?;
        if self.dialect == Dialect::V2 {
            map.serialize_entry("epsilon", it.epsilon.as_deref().unwrap_or("PT60S"))?;
            map.serialize_entry("async", &it.reported)?;
        }
        map.serialize_entry("executor", &it.executor)?;
        map.serialize_entry("executorFlags", &it.executor_flags)?;
        map.serialize_entry("taskInfoData", &it.task_info_data)?;
        map.serialize_entry("retries", &it.retries)?;
        map.serialize_entry("owner", &it.owner)?;
        map.serialize_entry("ownerName", &it.owner_name)?;
        map.serialize_entry("description", &it.description)?;
        map.serialize_entry("successCount", &it.tally.success_count)?;
        map.serialize_entry("errorCount", &it.tally.error_count)?;
        map.serialize_entry("lastSuccess", &it.tally.last_success)?;
        map.serialize_entry("lastError", &it.tally.last_error)?;
        map.serialize_entry("cpus", &it.cpus)?;
        map.serialize_entry("disk", &it.disk)?;
        map.serialize_entry("mem", &it.mem)?;
        map.serialize_entry("disabled", &it.disabled)?;
        map.serialize_entry("softError", &it.soft_error)?;
        map.serialize_entry("dataProcessingJobType", &it.data_processing)?;
        let failed = it.tally.errors_since_last_success;
        map.serialize_entry("errorsSinceLastSuccess", &failed)?;
        self.files(&mut map)?;
        map.serialize_entry("environmentVariables", &it.environment)?;
        map.serialize_entry("arguments", &it.arguments)?;
        map.serialize_entry("highPriority", &it.high_priority)?;
        map.serialize_entry("runAsUser", &it.run_as_user)?;
        map.serialize_entry("concurrent", &it.concurrent)?;
        if let Some(container) = &it.container {
            match self.dialect {
                Dialect::V3 => map.serialize_entry("container", container)?,
                Dialect::V2 => map.serialize_entry("container", &Before3(container))?,
            }
        }
        map.serialize_entry("constraints", &it.constraints)?;
        self.trigger(&mut map)?;
        self.own(&mut map)?;
        map.end()
    }
}

/// A container with its type in small letters, as before Chronos 3: clients compare it.
struct Before3<'a>(&'a Container);

impl Serialize for Before3<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut container = serde_json::to_value(self.0).map_err(S::Error::custom)?;
        if let Some(Value::String(engine)) = container.get_mut("type") {
            engine.make_ascii_lowercase();
        }
        container.serialize(to)
    }
}

impl Shown<'_> {
    fn files<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let Job { uris, fetch, .. } = self.job;
        // Before Chronos 3 there was no `fetch`, and clients send back what they have read.
        let is_filled = self.uris == Uris::Filled && self.dialect == Dialect::V3;
        if is_filled && fetch.is_empty() {
            let fetch: Vec<Fetch> = uris.iter().map(|it| plain(it)).collect();
            map.serialize_entry("fetch", &fetch)?;
        } else {
            map.serialize_entry("fetch", fetch)?;
        }
        if is_filled && uris.is_empty() {
            let uris: Vec<&str> = fetch.iter().map(|it| it.uri.as_str()).collect();
            map.serialize_entry("uris", &uris)
        } else {
            map.serialize_entry("uris", uris)
        }
    }

    fn trigger<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        match &self.job.trigger {
            Trigger::Schedule(schedule) => {
                map.serialize_entry("schedule", &schedule.text())?;
                map.serialize_entry("scheduleTimeZone", schedule.zone_name())?;
                if let Some(end) = schedule.end() {
                    map.serialize_entry("scheduleEnd", &end)?;
                }
                if !schedule.days_off().is_empty() {
                    map.serialize_entry("excludedDays", schedule.days_off())?;
                }
                if !schedule.calendars().is_empty() {
                    map.serialize_entry("excludedCalendars", schedule.calendars())?;
                }
            }
            Trigger::Parents(parents) => {
                map.serialize_entry("parents", &parents.names)?;
                if parents.rule != ParentRule::All {
                    map.serialize_entry("parentRule", &parents.rule)?;
                }
            }
        }
        Ok(())
    }

    /// What Chronos 3.0.2 does not have.
    fn own<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let it = self.job;
        if it.gpus != 0 {
            map.serialize_entry("gpus", &it.gpus)?;
        }
        if let Some(seconds) = it.max_completion_time {
            map.serialize_entry("maxCompletionTime", &seconds)?;
        }
        if let Some(role) = &it.role {
            map.serialize_entry("role", role)?;
        }
        let Misfire { policy, window } = it.misfire;
        if policy != Policy::Once {
            map.serialize_entry("misfirePolicy", &policy)?;
        }
        if let Some(window) = window {
            map.serialize_entry("misfireWindow", &seconds(window))?;
        }
        let (retry, usual) = (it.retry, Retry::default());
        if let Some(delay) = retry.delay {
            map.serialize_entry("retryDelay", &seconds(delay))?;
        }
        if retry.backoff != usual.backoff {
            map.serialize_entry("retryBackoff", &retry.backoff)?;
        }
        if retry.most != usual.most {
            map.serialize_entry("retryMaxDelay", &seconds(retry.most))?;
        }
        Ok(())
    }
}

/// A file as Chronos fetches one of `uris`.
fn plain(uri: &str) -> Fetch {
    Fetch {
        uri: uri.to_owned(),
        executable: false,
        cache: false,
        extract: true,
        output_file: String::new(),
    }
}

/// Whole seconds as a whole number.
fn seconds(duration: Duration) -> serde_json::Number {
    let fraction = serde_json::Number::from_f64(duration.as_secs_f64());
    let fraction = fraction.filter(|_| duration.subsec_nanos() != 0);
    fraction.unwrap_or_else(|| duration.as_secs().into())
}
