//! Writes the cluster's settings into this host's configuration.
//!
//! The host remembers what it has written. A flag with any other value was set by an operator, and
//! stays.

use super::{
    config, files, identity, servers,
    units::{self, Unit},
};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tepui_service::auth::hosts::{
    Host,
    settings::{self, FlagName, Settings},
};

const FILE_NAME: &str = "settings";

/// The settings that the host has last received. Its JSON is a stored format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Applied {
    pub(super) digest: String,
    /// Those of the servers that it has configured.
    values: Settings,
}

impl Applied {
    pub(super) fn read() -> Result<Applied> {
        Ok(identity::read_json(FILE_NAME)?.unwrap_or_default())
    }

    /// Returns the settings for which the host has a value of its own.
    pub(super) fn overridden(&self, host: &Host) -> BTreeSet<String> {
        let differing = self.values.iter().filter(|(name, value)| {
            locate(host, name).is_some_and(|(unit, flag)| {
                let own = config::read(unit, &flag).ok().flatten();
                !own.is_some_and(|own| satisfies(name, value, &own))
            })
        });
        differing.map(|(name, _)| name.clone()).collect()
    }
}

/// Returns whether a host's `own` value does what the cluster's setting asks for. Without a setting,
/// `tepui join` writes `native` on a host that has no Docker, which is what `auto` chooses there.
fn satisfies(name: &str, wanted: &str, own: &str) -> bool {
    own == wanted || (name, wanted, own) == ("agent.image_runtime", "auto", "native")
}

/// Returns the server and the flag of a setting, if the host has configured that server.
fn locate(host: &Host, name: &str) -> Option<(Unit, String)> {
    let name: FlagName = name.parse().ok()?;
    let mut all = units::of(host).into_iter();
    let unit = all.find(|unit| unit.role == name.server)?;
    files::exists(&unit.config_path()).then_some((unit, name.flag))
}

/// Returns whether a flag that has the value `current` is to get the value `wanted`.
fn should_write(current: Option<&str>, written: Option<&str>, wanted: Option<&str>) -> bool {
    current != wanted && (current.is_none() || current == written)
}

/// Brings the configuration in line with `settings`, and marks the servers that need a restart.
pub(super) fn apply(host: &Host, settings: &Settings) -> Result<()> {
    let previous = Applied::read()?.values;
    let names: BTreeSet<&String> = previous.keys().chain(settings.keys()).collect();
    let mut values = Settings::new();
    for name in names {
        let Some((unit, flag)) = locate(host, name) else {
            continue;
        };
        values.extend(
            settings
                .get(name)
                .map(|value| (name.clone(), value.clone())),
        );
        // What cannot be read is reported as overridden.
        let Ok(current) = config::read(unit, &flag) else {
            continue;
        };
        let initial = unit.initial_value(host, &flag);
        let [written, wanted] =
            [&previous, settings].map(|all| all.get(name).or(initial.as_ref()).map(String::as_str));
        if should_write(current.as_deref(), written, wanted) {
            servers::mark_outdated(&[unit])?;
            config::write(unit, &flag, wanted)?;
        }
    }
    let digest = settings::digest(settings);
    identity::write_json(FILE_NAME, &Applied { digest, values })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_operators_value_stays() {
        let (old, new, own) = (Some("old"), Some("new"), Some("own"));
        for (case, current, written, wanted, expected) in [
            ("a new setting", None, None, new, true),
            ("a changed setting", old, old, new, true),
            ("a removed setting", old, old, None, true),
            ("a deleted file", None, new, new, true),
            ("no change", new, new, new, false),
            ("a value from before the setting", own, None, new, false),
            ("an edited file", own, old, new, false),
            ("an edited file of a removed setting", own, old, None, false),
        ] {
            assert_eq!(should_write(current, written, wanted), expected, "{case}");
        }
    }

    #[test]
    fn a_native_runtime_does_not_differ_from_the_automatic_one() {
        assert!(satisfies("agent.image_runtime", "auto", "native"));
        assert!(!satisfies("agent.image_runtime", "native", "auto"));
        assert!(!satisfies("agent.image_runtime", "auto", "docker"));
    }

    #[test]
    fn stored_settings_stay_readable() {
        let stored = r#"{"digest": "d", "values": {"lb.vip": "10.0.0.100/24"}}"#;
        let applied: Applied = serde_json::from_str(stored).unwrap();
        assert_eq!(applied.digest, "d");
        assert_eq!(applied.values["lb.vip"], "10.0.0.100/24");
    }
}
