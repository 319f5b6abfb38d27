//! What clients read of an app, which is also how it is stored: Marathon's JSON, in the newest form.
//!
//! What is Marathon's own default stands there; what is ours, only when somebody asked for it.

mod checks;
mod container;
mod record;

pub use record::{from_row, to_row};

use super::{
    App, EnvValue, ExecutorResources, Fetch, Limit, Network, PortDefinition, ResourceLimits,
    Unhealthy, Unreachable, Upgrade, VersionInfo,
    parse::{KILL_SELECTIONS, MODES, PROTOCOLS, UNHEALTHY},
};
use crate::Version;
use serde::{
    Serialize, Serializer,
    ser::{SerializeMap, SerializeSeq},
};
use std::collections::BTreeMap;

impl Serialize for App {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        self.write(&mut map)?;
        map.end()
    }
}

impl App {
    /// Writes its fields into an object, which may have others beside them.
    ///
    /// # Errors
    /// Those of the writer.
    pub fn write<M: SerializeMap>(&self, to: &mut M) -> Result<(), M::Error> {
        to.serialize_entry("id", &self.id)?;
        some(to, "acceptedResourceRoles", &self.accepted_resource_roles)?;
        filled(to, "args", &self.args)?;
        to.serialize_entry("backoffFactor", &self.backoff.factor)?;
        to.serialize_entry("backoffSeconds", &self.backoff.seconds)?;
        some(to, "cmd", &self.cmd)?;
        if !self.constraints.is_empty() {
            let parts = self.constraints.iter().map(|it| it.parts().collect());
            to.serialize_entry("constraints", &parts.collect::<Vec<Vec<&str>>>())?;
        }
        some(to, "container", &self.container)?;
        to.serialize_entry("cpus", &self.cpus)?;
        filled(to, "dependencies", &self.dependencies)?;
        to.serialize_entry("disk", &self.disk)?;
        table(to, "env", &self.env)?;
        to.serialize_entry("executor", &self.executor)?;
        some(to, "executorResources", &self.executor_resources)?;
        filled(to, "fetch", &self.fetch)?;
        filled(to, "healthChecks", &self.health_checks)?;
        some(to, "check", &self.check)?;
        to.serialize_entry("instances", &self.instances)?;
        to.serialize_entry("labels", &self.labels)?;
        to.serialize_entry("maxLaunchDelaySeconds", &self.backoff.max_seconds)?;
        to.serialize_entry("mem", &self.mem)?;
        to.serialize_entry("gpus", &self.gpus)?;
        to.serialize_entry("networks", &self.networks)?;
        some(to, "portDefinitions", &self.port_definitions)?;
        filled(to, "readinessChecks", &self.readiness_checks)?;
        self.write_strategies(to)
    }

    fn write_strategies<M: SerializeMap>(&self, to: &mut M) -> Result<(), M::Error> {
        if self.is_resident() {
            to.serialize_entry("residency", &Residency::ONLY)?;
        }
        some(to, "resourceLimits", &self.resource_limits)?;
        to.serialize_entry("requirePorts", &self.require_ports)?;
        if !self.secrets.is_empty() {
            let sources = self
                .secrets
                .iter()
                .map(|(name, source)| (name, Secret { source }));
            to.serialize_entry("secrets", &sources.collect::<BTreeMap<_, _>>())?;
        }
        some(to, "taskKillGracePeriodSeconds", &self.kill_grace_seconds)?;
        to.serialize_entry("upgradeStrategy", &self.upgrade)?;
        some(to, "user", &self.user)?;
        to.serialize_entry("version", &self.version)?;
        if self.version_info != VersionInfo::default() {
            to.serialize_entry("versionInfo", &self.version_info)?;
        }
        to.serialize_entry("killSelection", word(KILL_SELECTIONS, self.kill_selection))?;
        to.serialize_entry("unreachableStrategy", &self.unreachable)?;
        some(to, "tty", &self.tty)?;
        to.serialize_entry("role", &self.role)?;
        if self.unhealthy != Unhealthy::default() {
            to.serialize_entry("unhealthyStrategy", word(UNHEALTHY, self.unhealthy))?;
        }
        if self.daemon {
            to.serialize_entry("daemon", &true)?;
        }
        Ok(())
    }
}

/// A field that is left out when there is nothing in it.
fn some<M: SerializeMap, T: Serialize>(
    to: &mut M,
    name: &'static str,
    value: &Option<T>,
) -> Result<(), M::Error> {
    match value {
        Some(value) => to.serialize_entry(name, value),
        None => Ok(()),
    }
}

/// A list that is left out when it is empty.
fn filled<M: SerializeMap, T: Serialize>(
    to: &mut M,
    name: &'static str,
    list: &[T],
) -> Result<(), M::Error> {
    match list {
        [] => Ok(()),
        list => to.serialize_entry(name, list),
    }
}

/// A table that is left out when it is empty.
fn table<M: SerializeMap, T: Serialize>(
    to: &mut M,
    name: &'static str,
    table: &BTreeMap<String, T>,
) -> Result<(), M::Error> {
    match table.is_empty() {
        true => Ok(()),
        false => to.serialize_entry(name, table),
    }
}

/// What one of these words is called.
fn word<T: Copy + PartialEq>(words: &[(&'static str, T)], value: T) -> &'static str {
    let mut words = words.iter();
    words
        .find(|(_, it)| *it == value)
        .map_or("", |(word, _)| word)
}

/// What Marathon says of every app that stays where its volumes are.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Residency {
    relaunch_escalation_timeout_seconds: u32,
    task_lost_behavior: &'static str,
}

impl Residency {
    const ONLY: Residency = Residency {
        relaunch_escalation_timeout_seconds: 3600,
        task_lost_behavior: "WAIT_FOREVER",
    };
}

#[derive(Serialize)]
struct Secret<'a> {
    source: &'a str,
}

impl Serialize for EnvValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            EnvValue::Text(text) => to.serialize_str(text),
            EnvValue::Secret(secret) => {
                let mut map = to.serialize_map(Some(1))?;
                map.serialize_entry("secret", secret)?;
                map.end()
            }
        }
    }
}

impl Serialize for VersionInfo {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(2))?;
        map.serialize_entry::<_, Version>("lastScalingAt", &self.scaled_at)?;
        map.serialize_entry::<_, Version>("lastConfigChangeAt", &self.configured_at)?;
        map.end()
    }
}

impl Serialize for ExecutorResources {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(3))?;
        map.serialize_entry("cpus", &self.cpus)?;
        map.serialize_entry("mem", &self.mem)?;
        map.serialize_entry("disk", &self.disk)?;
        map.end()
    }
}

impl Serialize for ResourceLimits {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        some(&mut map, "cpus", &self.cpus)?;
        some(&mut map, "mem", &self.mem)?;
        map.end()
    }
}

impl Serialize for Limit {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Limit::Amount(amount) => to.serialize_f64(*amount),
            Limit::Unlimited => to.serialize_str("unlimited"),
        }
    }
}

impl Serialize for Fetch {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("uri", &self.uri)?;
        map.serialize_entry("extract", &self.extract)?;
        map.serialize_entry("executable", &self.executable)?;
        map.serialize_entry("cache", &self.cache)?;
        some(&mut map, "destPath", &self.dest_path)?;
        map.end()
    }
}

impl Serialize for Network {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        some(&mut map, "name", &self.name)?;
        map.serialize_entry("mode", word(MODES, self.mode))?;
        table(&mut map, "labels", &self.labels)?;
        map.end()
    }
}

impl Serialize for PortDefinition {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("port", &self.port)?;
        table(&mut map, "labels", &self.labels)?;
        some(&mut map, "name", &self.name)?;
        map.serialize_entry("protocol", word(PROTOCOLS, self.protocol))?;
        map.end()
    }
}

impl Serialize for Upgrade {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("maximumOverCapacity", &self.maximum_over)?;
        map.serialize_entry("minimumHealthCapacity", &self.minimum_health)?;
        some(&mut map, "inPlace", &self.in_place.then_some(true))?;
        some(&mut map, "deadlineSeconds", &self.deadline_seconds)?;
        some(&mut map, "maxFailures", &self.max_failures)?;
        map.end()
    }
}

impl Serialize for Unreachable {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Unreachable::Replace {
            inactive_after,
            expunge_after,
        } = self
        else {
            return to.serialize_str("disabled");
        };
        let mut map = to.serialize_map(Some(2))?;
        map.serialize_entry("inactiveAfterSeconds", &inactive_after.as_secs())?;
        map.serialize_entry("expungeAfterSeconds", &expunge_after.as_secs())?;
        map.end()
    }
}

/// Things that are written one by one as something else.
fn sequence<S: Serializer, T: Serialize>(
    to: S,
    items: impl ExactSizeIterator<Item = T>,
) -> Result<S::Ok, S::Error> {
    let mut list = to.serialize_seq(Some(items.len()))?;
    for item in items {
        list.serialize_element(&item)?;
    }
    list.end()
}
