//! Serializes a job for API responses.

use super::{ChronosApiVersion, FetchUri, Job, JobContainer, JobTrigger, ParentRule, RetryPolicy};
use crate::schedule::{MisfireConfig, MisfirePolicy};
use serde::{
    Serialize, Serializer,
    ser::{Error as _, SerializeMap},
};
use serde_json::Value;
use std::time::Duration;

/// A job in Chronos' JSON format. Fields that Chronos lacks are included only if they differ from
/// their default.
#[derive(Clone, Copy, Debug)]
pub struct JobJson<'a> {
    /// The job to serialize.
    pub job: &'a Job,
    /// The API version whose format is used.
    pub api_version: ChronosApiVersion,
    /// How `uris` and `fetch` are serialized.
    pub uri_format: UriFormat,
}

/// How `uris` and `fetch` are serialized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UriFormat {
    /// Both as submitted.
    Stored,
    /// If one is empty, it is derived from the other, as in `GET jobs`.
    Filled,
}

impl Serialize for JobJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let job = self.job;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &job.name)?;
        map.serialize_entry("command", &job.command)?;
        map.serialize_entry("shell", &job.shell)?;
        if self.api_version == ChronosApiVersion::V2 {
            map.serialize_entry("epsilon", job.epsilon.as_deref().unwrap_or("PT60S"))?;
            map.serialize_entry("async", &job.reported)?;
        }
        map.serialize_entry("executor", &job.executor)?;
        map.serialize_entry("executorFlags", &job.executor_flags)?;
        map.serialize_entry("taskInfoData", &job.task_info_data)?;
        map.serialize_entry("retries", &job.retries)?;
        map.serialize_entry("owner", &job.owner)?;
        map.serialize_entry("ownerName", &job.owner_name)?;
        map.serialize_entry("description", &job.description)?;
        map.serialize_entry("successCount", &job.tally.success_count)?;
        map.serialize_entry("errorCount", &job.tally.error_count)?;
        map.serialize_entry("lastSuccess", &job.tally.last_success)?;
        map.serialize_entry("lastError", &job.tally.last_error)?;
        map.serialize_entry("cpus", &job.cpus)?;
        map.serialize_entry("disk", &job.disk)?;
        map.serialize_entry("mem", &job.mem)?;
        map.serialize_entry("disabled", &job.disabled)?;
        map.serialize_entry("softError", &job.soft_error)?;
        map.serialize_entry("dataProcessingJobType", &job.data_processing)?;
        let failed = job.tally.errors_since_last_success;
        map.serialize_entry("errorsSinceLastSuccess", &failed)?;
        self.serialize_uris_and_fetch(&mut map)?;
        map.serialize_entry("environmentVariables", &job.environment)?;
        map.serialize_entry("arguments", &job.arguments)?;
        map.serialize_entry("highPriority", &job.high_priority)?;
        map.serialize_entry("runAsUser", &job.run_as_user)?;
        map.serialize_entry("concurrent", &job.concurrent)?;
        if let Some(container) = &job.container {
            match self.api_version {
                ChronosApiVersion::V3 => map.serialize_entry("container", container)?,
                ChronosApiVersion::V2 => {
                    map.serialize_entry("container", &ContainerV2Json(container))?
                }
            }
        }
        map.serialize_entry("constraints", &job.constraints)?;
        self.serialize_trigger(&mut map)?;
        self.serialize_extensions(&mut map)?;
        map.end()
    }
}

/// A container with its type in lowercase, as before Chronos 3. Clients compare the string.
struct ContainerV2Json<'a>(&'a JobContainer);

impl Serialize for ContainerV2Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut container = serde_json::to_value(self.0).map_err(S::Error::custom)?;
        if let Some(Value::String(engine)) = container.get_mut("type") {
            engine.make_ascii_lowercase();
        }
        container.serialize(serializer)
    }
}

impl JobJson<'_> {
    fn serialize_uris_and_fetch<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let Job { uris, fetch, .. } = self.job;
        // `fetch` did not exist before Chronos 3, and clients send back what they read.
        let is_filled =
            self.uri_format == UriFormat::Filled && self.api_version == ChronosApiVersion::V3;
        if is_filled && fetch.is_empty() {
            let fetch: Vec<FetchUri> = uris.iter().map(|it| default_fetch(it)).collect();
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

    fn serialize_trigger<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        match &self.job.trigger {
            JobTrigger::Schedule(schedule) => {
                map.serialize_entry("schedule", &schedule.current_expression())?;
                map.serialize_entry("scheduleTimeZone", schedule.zone_name())?;
                if let Some(id) = schedule.id() {
                    map.serialize_entry("scheduleId", id)?;
                }
                if let Some(end) = schedule.formatted_end() {
                    map.serialize_entry("scheduleEnd", &end)?;
                }
                if !schedule.excluded_days().is_empty() {
                    map.serialize_entry("excludedDays", schedule.excluded_days())?;
                }
                if !schedule.calendars().is_empty() {
                    map.serialize_entry("excludedCalendars", schedule.calendars())?;
                }
            }
            JobTrigger::Parents(parents) => {
                map.serialize_entry("parents", &parents.names)?;
                if parents.rule != ParentRule::All {
                    map.serialize_entry("parentRule", &parents.rule)?;
                }
            }
        }
        Ok(())
    }

    /// Serializes the fields that Chronos 3.0.2 does not have.
    fn serialize_extensions<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let job = self.job;
        if job.awaiting_hand_over {
            map.serialize_entry("awaitingHandOver", &true)?;
        }
        if job.gpus != 0 {
            map.serialize_entry("gpus", &job.gpus)?;
        }
        if let Some(seconds) = job.max_completion_time {
            map.serialize_entry("maxCompletionTime", &seconds)?;
        }
        if let Some(role) = &job.role {
            map.serialize_entry("role", role)?;
        }
        let MisfireConfig { policy, window } = job.misfire;
        if policy != MisfirePolicy::Once {
            map.serialize_entry("misfirePolicy", &policy)?;
        }
        if let Some(window) = window {
            map.serialize_entry("misfireWindow", &seconds_to_json(window))?;
        }
        let (retry, default_retry) = (job.retry, RetryPolicy::default());
        if let Some(delay) = retry.delay {
            map.serialize_entry("retryDelay", &seconds_to_json(delay))?;
        }
        if retry.backoff != default_retry.backoff {
            map.serialize_entry("retryBackoff", &retry.backoff)?;
        }
        if retry.most != default_retry.most {
            map.serialize_entry("retryMaxDelay", &seconds_to_json(retry.most))?;
        }
        Ok(())
    }
}

/// Returns the `fetch` entry that Chronos uses for an entry of `uris`.
fn default_fetch(uri: &str) -> FetchUri {
    FetchUri {
        uri: uri.to_owned(),
        executable: false,
        cache: false,
        extract: true,
        output_file: String::new(),
    }
}

/// Converts a duration to seconds, as an integer if it has no fractional part.
fn seconds_to_json(duration: Duration) -> serde_json::Number {
    let fraction = serde_json::Number::from_f64(duration.as_secs_f64());
    let fraction = fraction.filter(|_| duration.subsec_nanos() != 0);
    fraction.unwrap_or_else(|| duration.as_secs().into())
}
