//! Serializes an app as Marathon JSON, without deprecated fields. The same format is used in
//! responses and in storage.
//!
//! Marathon's fields are written even when they have their default value. Tepui-specific fields are
//! written only when set.
//!
//! Serializers destructure their structs without `..`, so a field that one omits does not compile.

#![deny(unused_variables)]

mod app;
mod checks;
mod container;
mod pod;
mod record;

pub use record::{from_record, to_record};

use super::{
    EnvValue, ExecutorResources, FetchUri, Network, PortDefinition, ResourceLimit, ResourceLimits,
    UnreachableStrategy, UpgradeStrategy, VersionInfo,
    parse::{NETWORK_MODES, PROTOCOLS},
};
use crate::Version;
use serde::{
    Serialize, Serializer,
    ser::{SerializeMap, SerializeSeq},
};
use serde_json::Value;
use std::collections::BTreeMap;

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
    if entries.is_empty() {
        Ok(())
    } else {
        map.serialize_entry(name, entries)
    }
}

/// Returns the JSON name of `value` from a table of names and values.
fn enum_name<T: Copy + PartialEq>(names: &[(&'static str, T)], value: T) -> &'static str {
    let mut names = names.iter();
    names
        .find(|(_, it)| *it == value)
        .map_or("", |(name, _)| name)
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
        let VersionInfo {
            scaled_at,
            configured_at,
            // Only stored records have these.
            renewed_at: _,
            has_short_names: _,
        } = self;
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry::<_, Version>("lastScalingAt", scaled_at)?;
        map.serialize_entry::<_, Version>("lastConfigChangeAt", configured_at)?;
        map.end()
    }
}

impl Serialize for ExecutorResources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ExecutorResources { cpus, mem, disk } = self;
        let mut map = serializer.serialize_map(Some(3))?;
        map.serialize_entry("cpus", cpus)?;
        map.serialize_entry("mem", mem)?;
        map.serialize_entry("disk", disk)?;
        map.end()
    }
}

impl Serialize for ResourceLimits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ResourceLimits { cpus, mem } = self;
        let mut map = serializer.serialize_map(None)?;
        serialize_if_some(&mut map, "cpus", cpus)?;
        serialize_if_some(&mut map, "mem", mem)?;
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
        let FetchUri {
            uri,
            extract,
            executable,
            cache,
            dest_path,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("uri", uri)?;
        map.serialize_entry("extract", extract)?;
        map.serialize_entry("executable", executable)?;
        map.serialize_entry("cache", cache)?;
        serialize_if_some(&mut map, "destPath", dest_path)?;
        map.end()
    }
}

impl Serialize for Network {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Network { mode, name, labels } = self;
        let mut map = serializer.serialize_map(None)?;
        serialize_if_some(&mut map, "name", name)?;
        map.serialize_entry("mode", enum_name(NETWORK_MODES, *mode))?;
        serialize_map_if_non_empty(&mut map, "labels", labels)?;
        map.end()
    }
}

impl Serialize for PortDefinition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PortDefinition {
            port,
            name,
            protocol,
            labels,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("port", port)?;
        serialize_map_if_non_empty(&mut map, "labels", labels)?;
        serialize_if_some(&mut map, "name", name)?;
        map.serialize_entry("protocol", enum_name(PROTOCOLS, *protocol))?;
        map.end()
    }
}

impl Serialize for UpgradeStrategy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let UpgradeStrategy {
            minimum_health_capacity,
            maximum_over_capacity,
            in_place,
            deadline_seconds,
            max_failures,
            min_ready_seconds,
            canary,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("maximumOverCapacity", maximum_over_capacity)?;
        map.serialize_entry("minimumHealthCapacity", minimum_health_capacity)?;
        serialize_if_some(&mut map, "inPlace", &in_place.then_some(true))?;
        serialize_if_some(&mut map, "deadlineSeconds", deadline_seconds)?;
        serialize_if_some(&mut map, "maxFailures", max_failures)?;
        serialize_if_some(&mut map, "minReadySeconds", min_ready_seconds)?;
        serialize_if_some(&mut map, "canary", canary)?;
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
