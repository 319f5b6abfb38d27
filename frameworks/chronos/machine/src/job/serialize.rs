//! Serializes a job for API responses.
//!
//! Structs are destructured without `..`, so a field that is left out does not compile.

#![deny(unused_variables)]

use super::{
    ChronosApiVersion, FetchUri, Job, JobContainer, JobCounters, JobTrigger, ParentJobs,
    ParentRule, RetryPolicy,
};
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
        let Job {
            name,
            trigger,
            command,
            shell,
            arguments,
            executor,
            executor_flags,
            task_info_data,
            retries,
            retry,
            owner,
            owner_name,
            description,
            tally,
            cpus,
            mem,
            disk,
            gpus,
            hardware,
            submission,
            disabled,
            awaiting_hand_over,
            soft_error,
            data_processing,
            reported,
            concurrent,
            max_completion_time,
            high_priority,
            priority,
            run_as_user: _,
            uris,
            fetch,
            files,
            outputs,
            inputs,
            array,
            gang,
            environment,
            constraints,
            container,
            misfire,
            role,
            epsilon,
            // Only the version history shows it.
            version: _,
        } = self.job;
        let JobCounters {
            success_count,
            error_count,
            last_success,
            last_error,
            errors_since_last_success,
        } = tally;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", name)?;
        map.serialize_entry("command", command)?;
        map.serialize_entry("shell", shell)?;
        if self.api_version == ChronosApiVersion::V2 {
            map.serialize_entry("epsilon", epsilon.as_deref().unwrap_or("PT60S"))?;
            map.serialize_entry("async", reported)?;
        }
        map.serialize_entry("executor", executor)?;
        map.serialize_entry("executorFlags", executor_flags)?;
        map.serialize_entry("taskInfoData", task_info_data)?;
        map.serialize_entry("retries", retries)?;
        map.serialize_entry("owner", owner)?;
        map.serialize_entry("ownerName", owner_name)?;
        map.serialize_entry("description", description)?;
        map.serialize_entry("successCount", success_count)?;
        map.serialize_entry("errorCount", error_count)?;
        map.serialize_entry("lastSuccess", last_success)?;
        map.serialize_entry("lastError", last_error)?;
        map.serialize_entry("cpus", cpus)?;
        map.serialize_entry("disk", disk)?;
        map.serialize_entry("mem", mem)?;
        map.serialize_entry("disabled", disabled)?;
        map.serialize_entry("softError", soft_error)?;
        map.serialize_entry("dataProcessingJobType", data_processing)?;
        map.serialize_entry("errorsSinceLastSuccess", errors_since_last_success)?;
        self.serialize_uris_and_fetch(uris, fetch, &mut map)?;
        map.serialize_entry("environmentVariables", environment)?;
        map.serialize_entry("arguments", arguments)?;
        map.serialize_entry("highPriority", high_priority)?;
        map.serialize_entry("runAsUser", self.job.shown_user())?;
        map.serialize_entry("concurrent", concurrent)?;
        if let Some(container) = container {
            match self.api_version {
                ChronosApiVersion::V3 => map.serialize_entry("container", container)?,
                ChronosApiVersion::V2 => {
                    map.serialize_entry("container", &ContainerV2Json(container))?
                }
            }
        }
        map.serialize_entry("constraints", constraints)?;
        serialize_trigger(trigger, &mut map)?;
        // Chronos 3.0.2 does not have the remaining fields.
        if *awaiting_hand_over {
            map.serialize_entry("awaitingHandOver", &true)?;
        }
        if *priority != 0 {
            map.serialize_entry("priority", priority)?;
        }
        if !files.is_empty() {
            map.serialize_entry("files", files)?;
        }
        if !outputs.is_empty() {
            map.serialize_entry("outputs", outputs)?;
        }
        if !inputs.is_empty() {
            map.serialize_entry("inputs", inputs)?;
        }
        if let Some(array) = array {
            map.serialize_entry("array", array)?;
        }
        if let Some(gang) = gang {
            map.serialize_entry("gang", gang)?;
        }
        if *gpus != 0 {
            map.serialize_entry("gpus", gpus)?;
        }
        hardware.serialize_into(&mut map)?;
        if let Some(submission) = submission {
            map.serialize_entry("submission", &submission.summary())?;
        }
        if let Some(seconds) = *max_completion_time {
            map.serialize_entry("maxCompletionTime", &seconds)?;
        }
        if let Some(role) = role {
            map.serialize_entry("role", role)?;
        }
        serialize_misfire(*misfire, &mut map)?;
        serialize_retry(*retry, &mut map)?;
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
    fn serialize_uris_and_fetch<M: SerializeMap>(
        &self,
        uris: &[String],
        fetch: &[FetchUri],
        map: &mut M,
    ) -> Result<(), M::Error> {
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
}

fn serialize_trigger<M: SerializeMap>(trigger: &JobTrigger, map: &mut M) -> Result<(), M::Error> {
    match trigger {
        JobTrigger::Schedule(schedule) => schedule.serialize_fields(map),
        JobTrigger::Parents(ParentJobs { names, rule }) => {
            map.serialize_entry("parents", names)?;
            if *rule != ParentRule::All {
                map.serialize_entry("parentRule", rule)?;
            }
            Ok(())
        }
    }
}

fn serialize_misfire<M: SerializeMap>(misfire: MisfireConfig, map: &mut M) -> Result<(), M::Error> {
    let MisfireConfig { policy, window } = misfire;
    if policy != MisfirePolicy::Once {
        map.serialize_entry("misfirePolicy", &policy)?;
    }
    if let Some(window) = window {
        map.serialize_entry("misfireWindow", &seconds_to_json(window))?;
    }
    Ok(())
}

fn serialize_retry<M: SerializeMap>(retry: RetryPolicy, map: &mut M) -> Result<(), M::Error> {
    let RetryPolicy {
        delay,
        backoff,
        most,
    } = retry;
    let default_retry = RetryPolicy::default();
    if let Some(delay) = delay {
        map.serialize_entry("retryDelay", &seconds_to_json(delay))?;
    }
    if backoff != default_retry.backoff {
        map.serialize_entry("retryBackoff", &backoff)?;
    }
    if most != default_retry.most {
        map.serialize_entry("retryMaxDelay", &seconds_to_json(most))?;
    }
    Ok(())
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
