//! Serializes an app as Marathon JSON, without deprecated fields. The same format is used in
//! responses and in storage.
//!
//! Marathon's fields are written even when they have their default value. Tepui-specific fields are
//! written only when set.

mod checks;
mod container;
mod pod;
mod record;

pub use record::{from_record, to_record};

use super::{
    App, EnvValue, ExecutorResources, FetchUri, Network, PortDefinition, ResourceLimit,
    ResourceLimits, UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy, VersionInfo,
    parse::{KILL_SELECTIONS, NETWORK_MODES, PROTOCOLS, UNHEALTHY_STRATEGIES},
};
use crate::Version;
use serde::{
    Serialize, Serializer,
    ser::{SerializeMap, SerializeSeq},
};
use serde_json::Value;
use std::collections::BTreeMap;

impl Serialize for App {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match &self.pod {
            Some(pod) => pod::serialize_pod(self, pod, &mut map)?,
            None => self.serialize_fields(&mut map)?,
        }
        map.end()
    }
}

impl App {
    /// Serializes the app's fields into `map`, to which the caller may add others. For a pod, these
    /// are the fields that it shares with apps.
    ///
    /// # Errors
    /// Propagates serializer errors.
    pub fn serialize_fields<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        map.serialize_entry("id", &self.id)?;
        serialize_if_some(map, "acceptedResourceRoles", &self.accepted_resource_roles)?;
        serialize_list_if_non_empty(map, "args", &self.args)?;
        map.serialize_entry("backoffFactor", &self.backoff.factor)?;
        map.serialize_entry("backoffSeconds", &self.backoff.seconds)?;
        serialize_if_some(map, "cmd", &self.cmd)?;
        if !self.constraints.is_empty() {
            let parts = self.constraints.iter().map(|it| it.parts().collect());
            map.serialize_entry("constraints", &parts.collect::<Vec<Vec<&str>>>())?;
        }
        serialize_if_some(map, "container", &self.container)?;
        map.serialize_entry("cpus", &self.cpus)?;
        serialize_list_if_non_empty(map, "dependencies", &self.dependencies)?;
        map.serialize_entry("disk", &self.disk)?;
        serialize_map_if_non_empty(map, "env", &self.env)?;
        map.serialize_entry("executor", &self.executor)?;
        serialize_if_some(map, "executorResources", &self.executor_resources)?;
        serialize_list_if_non_empty(map, "fetch", &self.fetch)?;
        serialize_list_if_non_empty(map, "healthChecks", &self.health_checks)?;
        serialize_if_some(map, "check", &self.check)?;
        map.serialize_entry("instances", &self.instances)?;
        map.serialize_entry("labels", &self.labels)?;
        map.serialize_entry("maxLaunchDelaySeconds", &self.backoff.max_seconds)?;
        map.serialize_entry("mem", &self.mem)?;
        map.serialize_entry("gpus", &self.gpus)?;
        map.serialize_entry("networks", &self.networks)?;
        serialize_if_some(map, "portDefinitions", &self.port_definitions)?;
        serialize_list_if_non_empty(map, "readinessChecks", &self.readiness_checks)?;
        self.serialize_remaining_fields(map)
    }

    fn serialize_remaining_fields<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        if self.is_resident() {
            map.serialize_entry("residency", &ResidencyJson::DEFAULT)?;
        }
        serialize_if_some(map, "resourceLimits", &self.resource_limits)?;
        map.serialize_entry("requirePorts", &self.require_ports)?;
        serialize_secrets(map, &self.secrets)?;
        serialize_if_some(map, "taskKillGracePeriodSeconds", &self.kill_grace_seconds)?;
        map.serialize_entry("upgradeStrategy", &self.upgrade)?;
        serialize_if_some(map, "user", &self.user)?;
        map.serialize_entry("version", &self.version)?;
        if self.version_info != VersionInfo::default() {
            map.serialize_entry("versionInfo", &self.version_info)?;
        }
        map.serialize_entry(
            "killSelection",
            enum_name(KILL_SELECTIONS, self.kill_selection),
        )?;
        map.serialize_entry("unreachableStrategy", &self.unreachable)?;
        serialize_if_some(map, "tty", &self.tty)?;
        map.serialize_entry("role", &self.role)?;
        if self.unhealthy != UnhealthyStrategy::default() {
            map.serialize_entry(
                "unhealthyStrategy",
                enum_name(UNHEALTHY_STRATEGIES, self.unhealthy),
            )?;
        }
        if self.daemon {
            map.serialize_entry("daemon", &true)?;
        }
        serialize_if_some(map, "autoscale", &self.autoscale)
    }
}

fn serialize_secrets<M: SerializeMap>(
    map: &mut M,
    secrets: &BTreeMap<String, String>,
) -> Result<(), M::Error> {
    let sources = secrets.iter();
    let sources = sources.map(|(name, source)| (name.clone(), SecretSourceJson { source }));
    serialize_map_if_non_empty(map, "secrets", &sources.collect())
}

/// Returns the object without its `null` fields.
pub(crate) fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, it| !it.is_null());
    }
    object
}

/// Serializes an optional field, omitting it if it is `None`.
fn serialize_if_some<M: SerializeMap, T: Serialize>(
    map: &mut M,
    name: &'static str,
    value: &Option<T>,
) -> Result<(), M::Error> {
    match value {
        Some(value) => map.serialize_entry(name, value),
        None => Ok(()),
    }
}

/// Serializes a list field, omitting it if it is empty.
fn serialize_list_if_non_empty<M: SerializeMap, T: Serialize>(
    map: &mut M,
    name: &'static str,
    list: &[T],
) -> Result<(), M::Error> {
    match list {
        [] => Ok(()),
        list => map.serialize_entry(name, list),
    }
}

/// Serializes a map field, omitting it if it is empty.
fn serialize_map_if_non_empty<M: SerializeMap, T: Serialize>(
    map: &mut M,
    name: &'static str,
    entries: &BTreeMap<String, T>,
) -> Result<(), M::Error> {
    match entries.is_empty() {
        true => Ok(()),
        false => map.serialize_entry(name, entries),
    }
}

/// Returns the JSON name of `value` from a table of names and values.
fn enum_name<T: Copy + PartialEq>(names: &[(&'static str, T)], value: T) -> &'static str {
    let mut names = names.iter();
    names
        .find(|(_, it)| *it == value)
        .map_or("", |(name, _)| name)
}

/// The constant `residency` object that Marathon reports for every resident app.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResidencyJson {
    relaunch_escalation_timeout_seconds: u32,
    task_lost_behavior: &'static str,
}

impl ResidencyJson {
    const DEFAULT: ResidencyJson = ResidencyJson {
        relaunch_escalation_timeout_seconds: 3600,
        task_lost_behavior: "WAIT_FOREVER",
    };
}

#[derive(Serialize)]
struct SecretSourceJson<'a> {
    source: &'a str,
}

impl Serialize for EnvValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            EnvValue::Literal(text) => serializer.serialize_str(text),
            EnvValue::Secret(secret) => {
                let mut map = serializer.serialize_map(Some(1))?;
                map.serialize_entry("secret", secret)?;
                map.end()
            }
        }
    }
}

impl Serialize for VersionInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry::<_, Version>("lastScalingAt", &self.scaled_at)?;
        map.serialize_entry::<_, Version>("lastConfigChangeAt", &self.configured_at)?;
        map.end()
    }
}

impl Serialize for ExecutorResources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(3))?;
        map.serialize_entry("cpus", &self.cpus)?;
        map.serialize_entry("mem", &self.mem)?;
        map.serialize_entry("disk", &self.disk)?;
        map.end()
    }
}

impl Serialize for ResourceLimits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        serialize_if_some(&mut map, "cpus", &self.cpus)?;
        serialize_if_some(&mut map, "mem", &self.mem)?;
        map.end()
    }
}

impl Serialize for ResourceLimit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            ResourceLimit::Amount(amount) => serializer.serialize_f64(*amount),
            ResourceLimit::Unlimited => serializer.serialize_str("unlimited"),
        }
    }
}

impl Serialize for FetchUri {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("uri", &self.uri)?;
        map.serialize_entry("extract", &self.extract)?;
        map.serialize_entry("executable", &self.executable)?;
        map.serialize_entry("cache", &self.cache)?;
        serialize_if_some(&mut map, "destPath", &self.dest_path)?;
        map.end()
    }
}

impl Serialize for Network {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        serialize_if_some(&mut map, "name", &self.name)?;
        map.serialize_entry("mode", enum_name(NETWORK_MODES, self.mode))?;
        serialize_map_if_non_empty(&mut map, "labels", &self.labels)?;
        map.end()
    }
}

impl Serialize for PortDefinition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("port", &self.port)?;
        serialize_map_if_non_empty(&mut map, "labels", &self.labels)?;
        serialize_if_some(&mut map, "name", &self.name)?;
        map.serialize_entry("protocol", enum_name(PROTOCOLS, self.protocol))?;
        map.end()
    }
}

impl Serialize for UpgradeStrategy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("maximumOverCapacity", &self.maximum_over_capacity)?;
        map.serialize_entry("minimumHealthCapacity", &self.minimum_health_capacity)?;
        serialize_if_some(&mut map, "inPlace", &self.in_place.then_some(true))?;
        serialize_if_some(&mut map, "deadlineSeconds", &self.deadline_seconds)?;
        serialize_if_some(&mut map, "maxFailures", &self.max_failures)?;
        serialize_if_some(&mut map, "minReadySeconds", &self.min_ready_seconds)?;
        map.end()
    }
}

impl Serialize for UnreachableStrategy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let UnreachableStrategy::Replace {
            inactive_after,
            expunge_after,
        } = self
        else {
            return serializer.serialize_str("disabled");
        };
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("inactiveAfterSeconds", &inactive_after.as_secs())?;
        map.serialize_entry("expungeAfterSeconds", &expunge_after.as_secs())?;
        map.end()
    }
}

/// Serializes the items of an iterator as a sequence.
fn serialize_iter<S: Serializer, T: Serialize>(
    serializer: S,
    items: impl ExactSizeIterator<Item = T>,
) -> Result<S::Ok, S::Error> {
    let mut list = serializer.serialize_seq(Some(items.len()))?;
    for item in items {
        list.serialize_element(&item)?;
    }
    list.end()
}
