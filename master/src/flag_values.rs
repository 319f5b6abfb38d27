//! Parsers for the flag value types that only the master uses.

use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use tepui_master_machine::{
    config::{MAX_GRACE_SECONDS, MachineConfig, PreemptionConfig, RolePriority, StateQuota},
    model::{Quantities, Scalar, role},
};
use tepui_service::flags::{
    FlagValue, FlagValueError, ValueKind,
    value::{ByteSize, split_list},
};
use tepui_service::text_file::JsonFile;

/// A master's Raft address, `HOST:RAFT_PORT`.
#[derive(Debug, Clone)]
pub(crate) struct RaftAddress(pub(crate) String);

impl FlagValue for RaftAddress {
    fn parse(text: &str) -> Result<RaftAddress, FlagValueError> {
        let parts = text.rsplit_once(':');
        let is_valid = parts.is_some_and(|(host, port)| {
            !host.is_empty() && port.parse::<u16>().is_ok_and(|it| it != 0)
        });
        if is_valid {
            Ok(RaftAddress(text.to_owned()))
        } else {
            Err(format!("invalid address {text:?}: expected HOST:RAFT_PORT").into())
        }
    }
}

/// The value of `--network_pool`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NetworkPool(pub(crate) tepui_network::Pool);

impl FlagValue for NetworkPool {
    fn parse(text: &str) -> Result<NetworkPool, FlagValueError> {
        let pool = text
            .parse()
            .map_err(|expected| format!("invalid range {text:?}: {expected}"))?;
        Ok(NetworkPool(pool))
    }
}

/// The value of `--join`: a master's Raft address, or `wait`.
#[derive(Debug, Clone)]
pub(crate) struct JoinTarget(pub(crate) String);

impl FlagValue for JoinTarget {
    fn parse(text: &str) -> Result<JoinTarget, FlagValueError> {
        match text {
            "wait" => Ok(JoinTarget(text.to_owned())),
            _ => RaftAddress::parse(text).map(|it| JoinTarget(it.0)),
        }
    }
}

/// The value of `--peers`: Raft addresses, sorted.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerAddresses(pub(crate) Vec<String>);

impl FlagValue for PeerAddresses {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<PeerAddresses, FlagValueError> {
        // An empty value is more likely an unset shell variable than a request for a single-master
        // cluster.
        if text.trim().is_empty() {
            let remedy = "list every master as HOST:RAFT_PORT, including this one";
            return Err(format!(
                "the list is empty: {remedy}, or omit the flag to run a single master"
            )
            .into());
        }
        let peers = split_list(text).map(|it| RaftAddress::parse(it).map(|it| it.0));
        let peers = peers.collect::<Result<BTreeSet<_>, _>>()?;
        if peers.len() == split_list(text).count() {
            Ok(PeerAddresses(peers.into_iter().collect()))
        } else {
            Err("duplicate address: list each master only once".into())
        }
    }
}

/// The value of `--roles`: a set of role names.
#[derive(Debug, Clone)]
pub(crate) struct AllowedRoles(pub(crate) BTreeSet<String>);

impl FlagValue for AllowedRoles {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<AllowedRoles, FlagValueError> {
        for name in split_list(text) {
            role::validate(name).with_context(|| format!("role {name:?}"))?;
        }
        Ok(AllowedRoles(split_list(text).map(str::to_owned).collect()))
    }
}

/// The value of `--gateway_services`: the principal that may serve each name.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServicePins(pub(crate) BTreeMap<String, String>);

impl FlagValue for ServicePins {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<ServicePins, FlagValueError> {
        let mut pins = BTreeMap::new();
        for entry in split_list(text) {
            let (name, principal) = entry.split_once('=').unwrap_or_default();
            let (name, principal) = (name.trim(), principal.trim());
            if name.is_empty() || principal.is_empty() {
                return Err(format!("invalid entry {entry:?}: expected NAME=PRINCIPAL").into());
            }
            if pins.insert(name.to_owned(), principal.to_owned()).is_some() {
                return Err(format!("duplicate name {name:?}: list each name only once").into());
            }
        }
        Ok(ServicePins(pins))
    }
}

/// The value of `--gateway_networks`: addresses with prefix lengths.
#[derive(Debug, Clone, Default)]
pub(crate) struct Networks(pub(crate) Vec<(IpAddr, u32)>);

impl Networks {
    /// Returns whether one of the networks contains `address`. An IPv4-mapped address counts as
    /// IPv4.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|(network, length)| {
            let common_bits = match (network, address.to_canonical()) {
                (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
                (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
                _ => return false,
            };
            common_bits >= *length
        })
    }
}

impl FlagValue for Networks {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<Networks, FlagValueError> {
        let parse = |entry: &str| {
            let (address, length) = entry.split_once('/')?;
            let (address, length): (IpAddr, u32) = (address.parse().ok()?, length.parse().ok()?);
            let max_length = if address.is_ipv4() { 32 } else { 128 };
            (length <= max_length).then_some((address, length))
        };
        let networks = split_list(text).map(|entry| {
            parse(entry).ok_or_else(|| {
                format!("invalid network {entry:?}: expected ADDRESS/LENGTH, such as 10.0.0.0/8")
            })
        });
        Ok(Networks(networks.collect::<Result<_, String>>()?))
    }
}

/// The value of `--weights`: role weights in millionths.
#[derive(Debug, Clone, Default)]
pub(crate) struct RoleWeights(pub(crate) Vec<(String, u64)>);

impl FlagValue for RoleWeights {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<RoleWeights, FlagValueError> {
        let parse_pair = |pair: &str| {
            let invalid = |expected: &str| format!("invalid weight {pair:?}: expected {expected}");
            let (name, weight) = pair
                .split_once('=')
                .with_context(|| invalid("ROLE=WEIGHT, such as role=2.5"))?;
            let (name, weight) = (name.trim(), weight.trim());
            role::validate(name).with_context(|| format!("role {name:?}"))?;
            let weight = weight.parse::<f64>().ok().and_then(weight_to_millionths);
            let weight = weight.with_context(|| invalid("a number from 0.000001 to 1000000000"))?;
            Ok((name.to_owned(), weight))
        };
        split_list(text)
            .map(parse_pair)
            .collect::<Result<_, _>>()
            .map(RoleWeights)
    }
}

/// Converts a weight to millionths. Returns `None` unless the result is between 1 and 10^15.
pub(crate) fn weight_to_millionths(weight: f64) -> Option<u64> {
    let millionths = (weight * 1e6).round();
    ((1.0..=1e15).contains(&millionths)).then_some(millionths as u64)
}

/// The value of `--state_quota`: a default size and per-principal overrides, such as
/// `64MB,chronos=1GB`.
#[derive(Debug, Clone)]
pub(crate) struct StateQuotas(pub(crate) StateQuota);

impl FlagValue for StateQuotas {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<StateQuotas, FlagValueError> {
        let mut quota = MachineConfig::default().state_quota;
        for part in split_list(text) {
            // Split at the last `=`, because a principal may contain one but a size cannot.
            let (principal, size) = match part.rsplit_once('=') {
                Some((principal, size)) => (Some(principal.trim()), size.trim()),
                None => (None, part),
            };
            let size = ByteSize::parse(size)?.0;
            match principal {
                Some(principal) => drop(quota.by_principal.insert(principal.to_owned(), size)),
                None => quota.default_bytes = size,
            }
        }
        Ok(StateQuotas(quota))
    }
}

/// The value of `--min_allocatable_resources`: alternative sets of quantities, such as
/// `cpus:0.01|mem:32`.
#[derive(Debug, Clone)]
pub(crate) struct MinAllocatableResources(pub(crate) Vec<Quantities>);

impl FlagValue for MinAllocatableResources {
    fn parse(text: &str) -> Result<MinAllocatableResources, FlagValueError> {
        let invalid =
            || format!("invalid resources {text:?}: expected a value such as cpus:0.01|mem:32");
        let alternative = |alternative: &str| {
            let mut quantities = Quantities::new();
            for part in alternative.split(';') {
                let (name, amount) = part.split_once(':').with_context(invalid)?;
                let (name, amount) = (
                    name.trim(),
                    amount.trim().parse().ok().with_context(invalid)?,
                );
                let amount = Scalar::from_f64(name, amount).ok().with_context(invalid)?;
                quantities.insert(name, amount);
            }
            Ok(quantities)
        };
        let alternatives = text.split('|').filter(|it| !it.trim().is_empty());
        alternatives
            .map(alternative)
            .collect::<Result<_, _>>()
            .map(MinAllocatableResources)
    }
}

/// The value of `--preemption`: role priorities and the grace period.
#[derive(Debug, Clone, Default)]
pub(crate) struct PreemptionPriorities(pub(crate) PreemptionConfig);

impl FlagValue for PreemptionPriorities {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<PreemptionPriorities, FlagValueError> {
        Ok(PreemptionPriorities(parse_preemption(text)?))
    }
}

fn parse_preemption(text: &str) -> Result<PreemptionConfig> {
    let file = JsonFile::parse(text)?;
    let value = &file.value;
    let mut preemption = PreemptionConfig::default();
    reject_unknown_keys(&file, "", value, &["grace_seconds", "roles"])?;
    if let Some(grace) = value.get("grace_seconds") {
        let seconds = grace.as_f64().unwrap_or(-1.0);
        preemption.grace_period = Duration::try_from_secs_f64(seconds)
            .ok()
            .filter(|_| seconds <= MAX_GRACE_SECONDS)
            .with_context(|| format!("grace_seconds: expected 0 to {MAX_GRACE_SECONDS}"))?;
    }
    let roles = value.get("roles").and_then(serde_json::Value::as_array);
    for (index, it) in roles.context("roles: expected a list")?.iter().enumerate() {
        let role = it.get("role").and_then(serde_json::Value::as_str);
        let role = role.context("roles: role: expected a name")?;
        role::validate(role).with_context(|| format!("role {role:?}"))?;
        reject_unknown_keys(
            &file,
            &format!("roles[{index}]."),
            it,
            &[
                "role",
                "priority",
                "preempts",
                "preemptible",
                "by_priority",
                "lends",
            ],
        )?;
        let flag = |name: &str| match it.get(name) {
            None => Ok(false),
            Some(value) => value
                .as_bool()
                .with_context(|| format!("role {role:?}: {name}: expected true or false")),
        };
        let priority = RolePriority {
            priority: match it.get("priority") {
                None => 0,
                Some(value) => value
                    .as_i64()
                    .with_context(|| format!("role {role:?}: priority: expected an integer"))?,
            },
            preempts: flag("preempts")?,
            preemptible: flag("preemptible")?,
            by_priority: flag("by_priority")?,
            lends: flag("lends")?,
        };
        if let Err(problem) = priority.validate() {
            bail!("role {role:?}: {problem}");
        }
        ensure!(
            preemption.roles.insert(role.to_owned(), priority).is_none(),
            "role {role:?} is listed twice"
        );
    }
    Ok(preemption)
}

/// Fails if the JSON object has a key that is not in `allowed_keys`. `prefix` is the object's path in
/// `file`, with a final dot unless it is the root.
fn reject_unknown_keys(
    file: &JsonFile,
    prefix: &str,
    value: &serde_json::Value,
    allowed_keys: &[&str],
) -> Result<()> {
    let mut fields = value.as_object().into_iter().flatten();
    match fields.find(|(name, _)| !allowed_keys.contains(&name.as_str())) {
        None => Ok(()),
        Some((name, _)) => bail!(
            "line {}: {name}: unknown key; expected one of {}",
            file.line(&format!("{prefix}{name}")),
            allowed_keys.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_flags_are_validated() {
        let networks = Networks::parse("10.1.0.0/16,::/1").unwrap();
        for (address, expected) in [
            ("10.1.255.1", true),
            ("::ffff:10.1.0.1", true),
            ("2001:db8::1", true),
            ("10.0.255.1", false),
            ("::ffff:127.0.0.1", false),
        ] {
            let actual = networks.contains(address.parse().unwrap());
            assert_eq!(actual, expected, "{address}");
        }
        for text in ["10.0.0.0", "10.0.0.0/33", "example/8"] {
            assert!(Networks::parse(text).is_err(), "{text}");
        }
        for text in ["marathon", "marathon=", "a=b,a=c"] {
            assert!(ServicePins::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn state_quota_can_be_overridden_per_principal() {
        let parse = |text: &str| StateQuotas::parse(text).map(|it| it.0);
        let quota = parse("32MB, a=b=1GB,=2KB").unwrap();
        let limits = ["x", "a=b", ""].map(|it| quota.limit_for(it));
        assert_eq!(limits, [32 << 20, 1 << 30, 2 << 10]);
        let quota = parse("chronos=1GB").unwrap();
        assert_eq!(
            (quota.limit_for("chronos"), quota.limit_for("x")),
            (1 << 30, 192 << 20)
        );
        assert!(parse("chronos=much").is_err());
    }

    #[test]
    fn invalid_preemption_config_is_rejected_with_the_field_name() {
        let text = r#"{"grace_seconds": 2.5, "roles": [
            {"role": "prod", "priority": 10, "preempts": true},
            {"role": "batch/night", "preemptible": true}]}"#;
        let config = parse_preemption(text).unwrap();
        assert_eq!(config.grace_period, Duration::from_millis(2_500));
        let prod = RolePriority {
            priority: 10,
            preempts: true,
            ..RolePriority::default()
        };
        assert_eq!(config.roles["prod"], prod);
        assert!(config.roles["batch/night"].preemptible);
        for (text, expected_in_error) in [
            ("{", "JSON"),
            ("{}", "roles"),
            (r#"{"roles": {}}"#, "roles"),
            (r#"{"roles": [], "grace": 1}"#, "grace"),
            (r#"{"roles": [], "grace_seconds": -1}"#, "grace_seconds"),
            (r#"{"roles": [], "grace_seconds": 1e9}"#, "grace_seconds"),
            (r#"{"roles": [{}]}"#, "role"),
            (r#"{"roles": [{"role": "a//b"}]}"#, "a//b"),
            (r#"{"roles": [{"role": "a", "priority": 1.5}]}"#, "priority"),
            (r#"{"roles": [{"role": "a", "preempts": 1}]}"#, "preempts"),
            (r#"{"roles": [{"role": "a", "preempt": true}]}"#, "preempt:"),
            (r#"{"roles": [{"role": "a"}, {"role": "a"}]}"#, "twice"),
        ] {
            let error = format!("{:#}", parse_preemption(text).unwrap_err());
            assert!(error.contains(expected_in_error), "{text}: {error}");
        }
    }

    #[test]
    fn weights_are_parsed_as_millionths() {
        let weights = RoleWeights::parse("a=2.5,b=1").unwrap();
        assert_eq!(
            weights.0,
            [("a".to_owned(), 2_500_000), ("b".to_owned(), 1_000_000)]
        );
    }
}
