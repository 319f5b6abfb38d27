//! Sets of Linux capabilities, and the rules by which a task's sets combine with the agent's.

use super::IsolationConfig;
use serde::{Deserialize, Serialize};
use tepui_model::wire::{CapabilityInfo, LinuxInfo, capability_info::Capability};

/// Mesos numbers a capability as the kernel does, plus this offset.
const WIRE_OFFSET: i32 = 1000;

/// The capabilities that Docker grants by default.
const DOCKER_DEFAULT: CapabilitySet = CapabilitySet(0xa804_25fb);

/// A set of Linux capabilities, as the kernel's bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapabilitySet(u64);

impl CapabilitySet {
    pub(super) const ALL: CapabilitySet = CapabilitySet(u64::MAX);

    /// Converts a `CapabilityInfo`.
    ///
    /// # Errors
    /// A capability is unknown.
    pub fn from_wire(info: &CapabilityInfo) -> Result<CapabilitySet, String> {
        let mut bits = 0;
        for number in &info.capabilities {
            match Capability::try_from(*number) {
                Ok(Capability::Unknown) | Err(_) => {
                    return Err("unknown capability; use names such as NET_RAW".to_owned());
                }
                Ok(_) => bits |= 1_u64 << (number - WIRE_OFFSET),
            }
        }
        Ok(CapabilitySet(bits))
    }

    /// Applies Docker's `cap-drop` and `cap-add` to `base`, or else to Docker's default set.
    pub(crate) fn from_docker(
        base: Option<&CapabilityInfo>,
        added: &[String],
        dropped: &[String],
    ) -> Result<CapabilitySet, String> {
        let is_all = |name: &String| name.eq_ignore_ascii_case("ALL");
        let named_bits = |key: &str, names: &[String]| {
            let mut bits = 0;
            for name in names.iter().filter(|name| !is_all(name)) {
                let upper = name.to_ascii_uppercase();
                let capability = Capability::from_str_name(upper.trim_start_matches("CAP_"));
                let capability = capability.filter(|known| *known != Capability::Unknown);
                let capability = capability.ok_or_else(|| {
                    format!("invalid docker parameter {key}={name:?}: expected a name like NET_RAW")
                })?;
                bits |= 1_u64 << (i32::from(capability) - WIRE_OFFSET);
            }
            Ok::<u64, String>(bits)
        };
        let added_bits = named_bits("cap-add", added)?;
        let dropped_bits = named_bits("cap-drop", dropped)?;
        if added.iter().any(is_all) {
            return Ok(CapabilitySet(!dropped_bits));
        }
        let kept = if dropped.iter().any(is_all) {
            0
        } else {
            base.map_or(Ok(DOCKER_DEFAULT), CapabilitySet::from_wire)?.0 & !dropped_bits
        };
        Ok(CapabilitySet(kept | added_bits))
    }

    pub(crate) fn to_wire(self) -> CapabilityInfo {
        CapabilityInfo {
            capabilities: self.iter().map(i32::from).collect(),
        }
    }

    pub(super) fn bits(self) -> u64 {
        self.0
    }

    fn iter(self) -> impl Iterator<Item = Capability> {
        let numbers = (0..64_i32).filter(move |it| self.0 & (1_u64 << it) != 0);
        numbers.filter_map(|it| Capability::try_from(it + WIRE_OFFSET).ok())
    }

    /// Returns whether the set has a capability that is named as in `CAP_SYS_ADMIN`.
    pub(super) fn contains_name(self, name: &str) -> bool {
        let name = name.strip_prefix("CAP_").unwrap_or(name);
        self.iter().any(|it| it.as_str_name() == name)
    }

    fn intersection(self, other: CapabilitySet) -> CapabilitySet {
        CapabilitySet(self.0 & other.0)
    }

    /// Fails with the capabilities that `limit`, which is described as `name`, lacks.
    pub(super) fn require_within(self, limit: CapabilitySet, name: &str) -> Result<(), String> {
        let excess = CapabilitySet(self.0 & !limit.0).iter();
        let excess: Vec<&str> = excess.map(|it| it.as_str_name()).collect();
        if excess.is_empty() {
            Ok(())
        } else {
            Err(format!("{} must also be in {name}", excess.join(", ")))
        }
    }
}

/// A container's sets. `None` leaves a set as it is for the container's user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Capabilities {
    pub effective: Option<CapabilitySet>,
    pub bounding: Option<CapabilitySet>,
}

impl Capabilities {
    /// Returns the sets that a container names itself.
    #[allow(deprecated)]
    fn requested(info: Option<&LinuxInfo>) -> Result<Capabilities, String> {
        let Some(info) = info else {
            return Ok(Capabilities::default());
        };
        let convert = |field: &str, set: &Option<CapabilityInfo>| {
            let set = set.as_ref().map(CapabilitySet::from_wire).transpose();
            set.map_err(|it| format!("{field}: {it}"))
        };
        let deprecated = convert("capability_info", &info.capability_info)?;
        let effective = convert("effective_capabilities", &info.effective_capabilities)?;
        if deprecated.is_some() && effective.is_some() {
            return Err("capability_info: set only effective_capabilities".to_owned());
        }
        Ok(Capabilities {
            effective: effective.or(deprecated),
            bounding: convert("bounding_capabilities", &info.bounding_capabilities)?,
        })
    }
}

/// Returns the limit that a container's ancestors set. An ancestor without a bounding set is
/// limited to its effective set, unless the agent has a bounding set.
fn inherited_limit<'a>(
    config: &IsolationConfig,
    ancestors: impl Iterator<Item = &'a LinuxInfo>,
) -> Result<Option<CapabilitySet>, String> {
    let mut limits = Vec::new();
    for info in ancestors {
        let sets = Capabilities::requested(Some(info))?;
        limits.extend(
            sets.bounding
                .or(config.bounding_capabilities)
                .or(sets.effective),
        );
    }
    Ok(limits.into_iter().reduce(CapabilitySet::intersection))
}

/// Combines a container's sets with the agent's, as Mesos does, within those of its ancestors. An
/// error starts with the name of the field.
pub(super) fn resolve<'a>(
    config: &IsolationConfig,
    own: Option<&LinuxInfo>,
    ancestors: impl Iterator<Item = &'a LinuxInfo>,
) -> Result<Capabilities, String> {
    let own = Capabilities::requested(own)?;
    let inherited = inherited_limit(config, ancestors)?;
    for (field, set) in [("effective", own.effective), ("bounding", own.bounding)] {
        for (limit, name) in [
            (
                config.bounding_capabilities,
                "the agent's --bounding_capabilities",
            ),
            (inherited, "the capabilities of the parent container"),
        ] {
            if let (Some(set), Some(limit)) = (set, limit) {
                let checked = set.require_within(limit, name);
                checked.map_err(|it| format!("{field}_capabilities: {it}"))?;
            }
        }
    }
    let clamp = |it: CapabilitySet| it.intersection(inherited.unwrap_or(CapabilitySet::ALL));
    let effective = own.effective.or(config.effective_capabilities.map(clamp));
    let bounding = own.bounding.or(config.bounding_capabilities.map(clamp));
    let bounding = bounding.or(effective).or(inherited);
    if let (Some(effective), Some(bounding)) = (effective, bounding) {
        let checked = effective.require_within(bounding, "bounding_capabilities");
        checked.map_err(|it| match own.effective {
            Some(_) => format!("effective_capabilities: {it}"),
            None => format!("effective_capabilities, which defaults to the agent's flag: {it}"),
        })?;
    }
    Ok(Capabilities {
        effective,
        bounding,
    })
}

/// Like [`resolve`], for a container with an image, which has a single set. Returns `None` if
/// neither the agent nor an ancestor has a say.
pub(super) fn resolve_for_image<'a>(
    config: &IsolationConfig,
    own: Option<&LinuxInfo>,
    ancestors: impl Iterator<Item = &'a LinuxInfo>,
) -> Result<Option<CapabilitySet>, String> {
    let ancestors: Vec<&LinuxInfo> = ancestors.collect();
    if resolve(config, None, ancestors.iter().copied())? == Capabilities::default() {
        return Ok(None);
    }
    image_set(resolve(config, own, ancestors.into_iter())?, own).map(Some)
}

/// Returns the single set of a container with an image, given its resolved `sets`.
pub(super) fn image_set(
    sets: Capabilities,
    own: Option<&LinuxInfo>,
) -> Result<CapabilitySet, String> {
    let requested = sets.effective.or(Capabilities::requested(own)?.bounding);
    // A limit must not add to what the container would have without it.
    let limit = sets.bounding.unwrap_or(CapabilitySet::ALL);
    Ok(requested.unwrap_or(limit.intersection(DOCKER_DEFAULT)))
}

/// Checks that the operator lets users other than root have these capabilities. Otherwise any
/// framework could make its tasks root in all but name.
pub(super) fn authorize_ambient(
    config: &IsolationConfig,
    ambient: CapabilitySet,
) -> Result<(), String> {
    let allowed = config
        .bounding_capabilities
        .or(config.effective_capabilities);
    let name = "the agent's --bounding_capabilities for a task that does not run as root";
    let checked = ambient.require_within(allowed.unwrap_or_default(), name);
    checked.map_err(|it| format!("effective_capabilities: {it}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The effective and the bounding set.
    type Sets = (Option<u64>, Option<u64>);

    const NONE: Sets = (None, None);

    fn config((effective, bounding): Sets) -> IsolationConfig {
        IsolationConfig {
            effective_capabilities: effective.map(CapabilitySet),
            bounding_capabilities: bounding.map(CapabilitySet),
            ..IsolationConfig::default()
        }
    }

    fn info((effective, bounding): Sets) -> LinuxInfo {
        LinuxInfo {
            effective_capabilities: effective.map(|it| CapabilitySet(it).to_wire()),
            bounding_capabilities: bounding.map(|it| CapabilitySet(it).to_wire()),
            ..LinuxInfo::default()
        }
    }

    fn combine(agent: Sets, parent: Sets, task: Sets) -> Result<Sets, String> {
        let sets = resolve(&config(agent), Some(&info(task)), [info(parent)].iter())?;
        Ok((sets.effective.map(|it| it.0), sets.bounding.map(|it| it.0)))
    }

    #[test]
    fn task_sets_override_defaults_within_the_limits() {
        let both = |effective, bounding| (Some(effective), Some(bounding));
        for (agent, parent, task, expected) in [
            (NONE, NONE, NONE, NONE),
            (NONE, NONE, (Some(1), None), both(1, 1)),
            ((Some(1), None), NONE, NONE, both(1, 1)),
            ((Some(1), None), NONE, (Some(6), None), both(6, 6)),
            ((None, Some(7)), NONE, NONE, (None, Some(7))),
            (both(1, 7), NONE, (Some(2), None), both(2, 7)),
            (both(1, 7), NONE, (None, Some(3)), both(1, 3)),
            (NONE, (Some(3), None), NONE, (None, Some(3))),
            (both(3, 7), (None, Some(5)), NONE, both(1, 5)),
        ] {
            assert_eq!(combine(agent, parent, task), Ok(expected));
        }
        for (agent, parent, task, expected) in [
            ((None, Some(2)), NONE, (Some(3), None), "--bounding_"),
            ((None, Some(2)), NONE, (None, Some(3)), "--bounding_"),
            (NONE, NONE, both(3, 2), "in bounding_capabilities"),
            ((Some(1), None), NONE, (None, Some(2)), "the agent's flag"),
            (NONE, (None, Some(2)), (Some(1), None), "parent"),
        ] {
            let error = combine(agent, parent, task).expect_err(expected);
            assert!(
                error.contains("CHOWN must") && error.contains(expected),
                "{error}"
            );
        }
    }

    #[test]
    fn a_limit_grants_nothing_to_an_image() {
        let set = |agent| resolve_for_image(&config(agent), None, [].iter());
        assert_eq!(set(NONE), Ok(None));
        let chown_and_sys_admin = 1 | 1 << 21;
        assert_eq!(
            set((None, Some(chown_and_sys_admin))),
            Ok(Some(CapabilitySet(1)))
        );
    }
}
