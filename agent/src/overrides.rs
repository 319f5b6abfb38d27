//! The attributes and resources of `tepui agent set`, which replace those of the same name in the
//! flags. They are kept beside the checkpoint log, until their flag is changed.

use crate::{first_start, flags::AgentFlags};
use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::Path};
use tepui_agent_machine::model::{Resources, attribute::Attributes};

const FILE: &str = "meta/overrides.json";
const MAX_ENTRIES: usize = 100;

/// A request to change them.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Change {
    /// Whether to return to the flags first.
    reset: bool,
    /// `None` removes an attribute.
    attributes: BTreeMap<String, Option<String>>,
    resources: BTreeMap<String, String>,
}

/// Its JSON is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Overrides {
    /// The flags at the time of the last change.
    attributes_flag: String,
    resources_flag: String,
    attributes: BTreeMap<String, Option<String>>,
    resources: BTreeMap<String, String>,
}

impl Overrides {
    /// Reads those that still apply.
    pub(crate) fn load(work_dir: &Path, flags: &AgentFlags) -> Result<Overrides> {
        let file = work_dir.join(FILE);
        let saved = first_start::load(&file)?.map(serde_json::from_value);
        let saved = saved
            .transpose()
            .with_context(|| first_start::invalid_message(&file))?;
        let mut overrides: Overrides = saved.unwrap_or_default();
        let attributes = flags.attributes.0.to_string();
        if overrides.attributes_flag != attributes {
            (overrides.attributes_flag, overrides.attributes) = (attributes, BTreeMap::new());
        }
        if overrides.resources_flag != flags.resources.0 {
            overrides.resources_flag.clone_from(&flags.resources.0);
            overrides.resources.clear();
        }
        Ok(overrides)
    }

    /// Writes them, unless there never were any.
    pub(crate) fn save(&self, work_dir: &Path) -> Result<()> {
        let file = work_dir.join(FILE);
        if self.attributes.is_empty() && self.resources.is_empty() && !file.exists() {
            Ok(())
        } else {
            first_start::save(&file, &serde_json::to_value(self)?)
        }
    }

    pub(crate) fn changed(mut self, change: Change) -> Result<Overrides> {
        if change.reset {
            self.attributes.clear();
            self.resources.clear();
        }
        self.attributes.extend(change.attributes);
        self.resources.extend(change.resources);
        ensure!(
            self.attributes.len() + self.resources.len() <= MAX_ENTRIES,
            "at most {MAX_ENTRIES} attributes and resources can be set; move some into the flags"
        );
        Ok(self)
    }

    pub(crate) fn has_resource(&self, name: &str) -> bool {
        self.resources.contains_key(name)
    }

    pub(crate) fn apply_to_attributes(&self, flag: &Attributes) -> Result<Attributes> {
        let kept = flag
            .iter()
            .filter(|it| !self.attributes.contains_key(&*it.name));
        let mut all = Vec::from_iter(kept.cloned());
        for (name, value) in &self.attributes {
            let Some(value) = value else { continue };
            let entry = single_entry("attributes", name, value)?;
            let parsed =
                Attributes::parse(&entry).with_context(|| format!("attributes: {name}"))?;
            all.extend(parsed.iter().cloned());
        }
        Ok(all.into_iter().collect())
    }

    /// Replaces amounts in the default role. Other roles' reservations and extra disks stay.
    pub(crate) fn apply_to_resources(&self, mut total: Resources, role: &str) -> Result<Resources> {
        let sample = Resources::parse("cpus:1", role)?;
        let reservations = sample.iter().next().map(|it| &it.reservations);
        for (name, value) in &self.resources {
            let entry = single_entry("resources", name, value)?;
            let parsed =
                Resources::parse(&entry, role).with_context(|| format!("resources: {name}"))?;
            total = total.filter(|it| {
                *it.name != **name || it.disk.is_some() || Some(&it.reservations) != reservations
            });
            total.add(&parsed);
        }
        Ok(total)
    }
}

/// Returns `NAME:VALUE`, provided that it is one entry of a flag.
fn single_entry(field: &str, name: &str, value: &str) -> Result<String> {
    let is_allowed = |it: char| it.is_alphanumeric() || "_-./".contains(it);
    let is_name = !name.is_empty() && name.chars().all(is_allowed);
    let is_value = !value.is_empty() && !value.contains(|it: char| it == ';' || it.is_control());
    ensure!(
        is_name && is_value,
        "{field}: {name:?}: expected a name of letters, digits and any of \"_-./\", and a value \
         without \";\""
    );
    Ok(format!("{name}:{value}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FLAG_TABLE;

    fn flags(attributes: &str) -> AgentFlags {
        let arguments = [
            format!("--attributes={attributes}"),
            "--resources=cpus:2".into(),
        ];
        FLAG_TABLE.parse(arguments, [], None).unwrap().flags
    }

    #[test]
    fn stored_overrides_apply_until_their_flag_changes() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("meta")).unwrap();
        let stored = r#"{"attributes_flag": "a:x; b:y", "resources_flag": "cpus:2",
            "attributes": {"a": null, "c": "z"}, "resources": {"cpus": "8"}}"#;
        std::fs::write(dir.path().join(FILE), stored).unwrap();
        let attributes = |text| {
            let (flags, total) = (flags(text), Resources::parse("cpus:2;cpus(r):1", "*"));
            let overrides = Overrides::load(dir.path(), &flags).unwrap();
            let total = overrides.apply_to_resources(total.unwrap(), "*").unwrap();
            assert!(total.is_equivalent(&Resources::parse("cpus:8;cpus(r):1", "*").unwrap()));
            overrides.apply_to_attributes(&flags.attributes.0).unwrap()
        };
        assert_eq!(attributes("a:x;b:y"), Attributes::parse("b:y;c:z").unwrap());
        assert_eq!(attributes("a:new"), Attributes::parse("a:new").unwrap());
    }

    #[test]
    fn one_value_cannot_hold_several_entries() {
        assert!(single_entry("attributes", "rack", "r1;zone:z").is_err());
        assert!(single_entry("resources", "cpus(web)", "1").is_err());
    }
}
