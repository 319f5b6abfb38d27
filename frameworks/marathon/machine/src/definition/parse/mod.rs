//! JSON of an app to a draft: types, words and bounds of each field, as Marathon 1.11 has them.
//!
//! Everything that is wrong is told at once. Whether fields go together is looked at later (`check`).

mod checks;
mod container;

pub(super) use checks::SCHEMES;
pub(super) use container::{DISKS, ENGINES, IPC_MODES, READ_MODES};

use super::{
    EnvValue, ExecutorResources, Fetch, KillSelection, Limit, Network, NetworkMode, PortDefinition,
    PortMapping, Protocol, Unhealthy, Unreachable, Upgrade, VersionInfo,
    draft::{Draft, IpAddress, LimitsDraft},
    json::{
        Fields, Read, choice, count, filled, flag, list, number, object, short_list, table, text,
        text_that, whole, wrong,
    },
};
use crate::{Json, Version, path};

use std::time::Duration;
use tepui_driver_machine::now::InvalidTimestamp;

pub(crate) const PROTOCOLS: &[(&str, Protocol)] = &[
    ("tcp", Protocol::Tcp),
    ("udp", Protocol::Udp),
    ("udp,tcp", Protocol::Both),
];

/// Reads what is said of a whole app, which has an id.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn app(value: &Json) -> Read<Draft> {
    let mut it = Fields::of(value);
    let id = it.required("id", path);
    fields(it, Some(id), &ASKED)
}

/// Reads an app that we have written. It was taken once, and whatever bounds there are now, whoever leads has to read it.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn stored(value: &Json) -> Read<Draft> {
    let mut it = Fields::of(value);
    let id = it.required("id", text);
    fields(it, Some(id), &STORED)
}

/// Reads what is said of an app that may be known.
///
/// # Errors
/// Every field that cannot be read.
pub(crate) fn part(value: &Json) -> Read<Draft> {
    let mut it = Fields::of(value);
    let id = it.optional("id", path);
    fields(it, id, &ASKED)
}

/// How much there may be in an app.
struct Bounds {
    /// Each is looked for on each offer.
    ports: usize,
    largest_port: i64,
    constraints: usize,
    /// For each one a place is looked for on each offer.
    volumes: usize,
    /// What is known of each is in the row of each instance, and tasks have 64 probes at most, those for readiness among them.
    health_checks: usize,
    /// Files and networks may be called anything: old fields had no form for that.
    any_name: bool,
}

/// Of what clients send.
const ASKED: Bounds = Bounds {
    ports: 1_000,
    largest_port: u16::MAX as i64,
    constraints: 100,
    volumes: 100,
    health_checks: 50,
    any_name: false,
};

/// Of what was taken before. Ports may be larger than there are any: Marathon takes such numbers in the old field `ports`.
const STORED: Bounds = Bounds {
    ports: usize::MAX,
    largest_port: i32::MAX as i64,
    constraints: usize::MAX,
    volumes: usize::MAX,
    health_checks: usize::MAX,
    any_name: true,
};

fn fields(mut it: Fields, id: Option<String>, most: &Bounds) -> Read<Draft> {
    let draft = Draft {
        id,
        cmd: it.optional("cmd", filled),
        args: it.optional("args", list(text)),
        user: it.optional("user", text),
        env: it.optional("env", table(variable)),
        instances: it.optional("instances", count),
        daemon: it.optional("daemon", flag),
        cpus: it.optional("cpus", number(0.0)),
        mem: it.optional("mem", number(0.0)),
        disk: it.optional("disk", number(0.0)),
        gpus: it.optional("gpus", count),
        resource_limits: it.optional("resourceLimits", limits),
        executor: it.optional(
            "executor",
            text_that(is_executor, "empty, //cmd, or a path"),
        ),
        executor_resources: it.optional("executorResources", executor_resources),
        constraints: it.optional("constraints", short_list(most.constraints, list(text))),
        accepted_resource_roles: it.optional("acceptedResourceRoles", list(text)),
        role: it.optional("role", filled),
        fetch: it.optional("fetch", list(artifact(most.any_name))),
        uris: it.optional("uris", list(text)),
        networks: it.optional("networks", list(network(most.any_name))),
        ip_address: it.optional("ipAddress", ip_address),
        ports: it.optional(
            "ports",
            short_list(most.ports, whole(i32::MIN.into(), i32::MAX.into())),
        ),
        port_definitions: it.optional(
            "portDefinitions",
            short_list(most.ports, port_definition(most.largest_port)),
        ),
        require_ports: it.optional("requirePorts", flag),
        container: it.optional("container", container::container(most)),
        backoff_seconds: it.optional("backoffSeconds", count),
        backoff_factor: it.optional("backoffFactor", number(1.0)),
        max_launch_delay_seconds: it.optional("maxLaunchDelaySeconds", count),
        health_checks: it.optional(
            "healthChecks",
            short_list(most.health_checks, checks::health),
        ),
        readiness_checks: it.optional("readinessChecks", list(checks::readiness)),
        check: it.optional("check", checks::check),
        kill_grace_seconds: it.optional("taskKillGracePeriodSeconds", count),
        dependencies: it.optional("dependencies", list(text)),
        upgrade: it.optional("upgradeStrategy", upgrade),
        unreachable: it.optional("unreachableStrategy", unreachable),
        unhealthy: it.optional("unhealthyStrategy", choice(UNHEALTHY)),
        kill_selection: it.optional("killSelection", choice(KILL_SELECTIONS)),
        labels: it.optional("labels", table(text)),
        secrets: it.optional("secrets", table(secret)),
        residency: it.optional("residency", residency),
        tty: it.optional("tty", flag),
        version: it.optional("version", version),
        version_info: it.optional("versionInfo", version_info),
    };
    it.end(draft)
}

/// A path of an app or a group, as it may be written: relative, with `..` and superfluous slashes.
pub(crate) fn path(value: &Json) -> Read<String> {
    if let Json::String(text) = value
        && text.len() > path::LONGEST
    {
        let (length, most) = (text.len(), path::LONGEST);
        return wrong(format!("has {length} bytes: expected at most {most}"));
    }
    let should = "segments of lower case letters, digits, dots and dashes, joined by slashes";
    text_that(path::is_path, should)(value)
}

pub(crate) const UNHEALTHY: &[(&str, Unhealthy)] = &[
    ("KILL_FIRST", Unhealthy::Kill),
    ("REPLACE_FIRST", Unhealthy::Replace),
];

pub(crate) const KILL_SELECTIONS: &[(&str, KillSelection)] = &[
    ("YOUNGEST_FIRST", KillSelection::Youngest),
    ("OLDEST_FIRST", KillSelection::Oldest),
];

pub(crate) const MODES: &[(&str, NetworkMode)] = &[
    ("container", NetworkMode::Container),
    ("container/bridge", NetworkMode::Bridge),
    ("host", NetworkMode::Host),
];

/// `//cmd`, or a path without empty segments.
fn is_executor(text: &str) -> bool {
    let path = text.strip_prefix('/').unwrap_or(text);
    text.is_empty() || text == "//cmd" || path.split('/').all(|it| !it.is_empty())
}

/// A label of a port or a network: lower case letters, digits and dashes inside.
pub(super) fn is_name(text: &str) -> bool {
    let plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit();
    let bytes = text.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| plain(*first) && plain(*last))
        && bytes.iter().all(|it| plain(*it) || *it == b'-')
}

/// A name as ports have it.
pub(super) fn port_name(value: &Json) -> Read<String> {
    text_that(is_name, "lower case letters, digits, and dashes inside")(value)
}

/// A name as networks have it: underscores may be inside, too.
fn network_name(value: &Json) -> Read<String> {
    let fits = |it: &str| it.len() <= 63 && is_name(&it.replace('_', "-"));
    let should = "up to 63 lower case letters, digits, and dashes or underscores inside";
    text_that(fits, should)(value)
}

pub(super) fn port(value: &Json) -> Read<u16> {
    whole(0, u16::MAX.into())(value)
}

fn variable(value: &Json) -> Read<EnvValue> {
    if let Json::String(text) = value {
        return Ok(EnvValue::Text(text.clone()));
    }
    let mut it = match object(value) {
        Ok(fields) => fields,
        Err(_) => return wrong("expected a text, or {\"secret\": NAME}"),
    };
    let name = it.required("secret", text);
    it.end(EnvValue::Secret(name))
}

fn secret(value: &Json) -> Read<String> {
    let mut it = Fields::of(value);
    let source = it.required("source", filled);
    it.end(source)
}

fn limits(value: &Json) -> Read<LimitsDraft> {
    let mut it = object(value)?;
    let limits = LimitsDraft {
        cpus: it.optional("cpus", limit),
        mem: it.optional("mem", limit),
    };
    it.end(limits)
}

fn limit(value: &Json) -> Read<Result<Limit, String>> {
    match value {
        Json::String(text) if text == "unlimited" => Ok(Ok(Limit::Unlimited)),
        Json::String(text) => Ok(Err(text.clone())),
        Json::Number(_) => number(0.0)(value).map(|it| Ok(Limit::Amount(it))),
        _ => wrong("expected a number or \"unlimited\""),
    }
}

fn executor_resources(value: &Json) -> Read<ExecutorResources> {
    let mut it = Fields::of(value);
    let resources = ExecutorResources {
        cpus: it.or("cpus", 0.1, number(0.0)),
        mem: it.or("mem", 32.0, number(32.0)),
        disk: it.or("disk", 10.0, number(10.0)),
    };
    it.end(resources)
}

fn artifact(any_name: bool) -> impl Fn(&Json) -> Read<Fetch> {
    let short = move |text: &str| any_name || (1..=1024).contains(&text.len());
    move |value| {
        let mut it = Fields::of(value);
        let fetch = Fetch {
            uri: it.required("uri", text_that(short, "1 to 1024 characters long")),
            extract: it.or("extract", true, flag),
            executable: it.or("executable", false, flag),
            cache: it.or("cache", false, flag),
            dest_path: it.optional("destPath", text_that(short, "1 to 1024 characters long")),
        };
        it.end(fetch)
    }
}

fn network(any_name: bool) -> impl Fn(&Json) -> Read<Network> {
    move |value| {
        let mut it = Fields::of(value);
        let network = Network {
            mode: it.or("mode", NetworkMode::Container, choice(MODES)),
            name: match any_name {
                true => it.optional("name", text),
                false => it.optional("name", network_name),
            },
            labels: it.or("labels", Default::default(), table(text)),
        };
        it.end(network)
    }
}

fn port_definition(largest: i64) -> impl Fn(&Json) -> Read<PortDefinition> {
    move |value| {
        let mut it = Fields::of(value);
        let definition = PortDefinition {
            port: it.or("port", 0, whole(0, largest)),
            name: it.optional("name", port_name),
            protocol: it.or("protocol", Protocol::Tcp, choice(PROTOCOLS)),
            labels: it.or("labels", Default::default(), table(text)),
        };
        it.end(definition)
    }
}

fn ip_address(value: &Json) -> Read<IpAddress> {
    let mut it = Fields::of(value);
    let _ = it.optional("groups", list(text));
    let address = IpAddress {
        network: it.optional("networkName", filled),
        labels: it.or("labels", Default::default(), table(text)),
        discovery: it.optional("discovery", |value| {
            let mut it = Fields::of(value);
            let ports = it.or("ports", Vec::new(), list(discovery_port));
            it.end(ports)
        }),
    };
    it.end(address)
}

fn discovery_port(value: &Json) -> Read<PortMapping> {
    let mut it = Fields::of(value);
    // Marathon reads them, and forgets them on the way to a mapping.
    let _ = it.optional("labels", table(text));
    let mapping = PortMapping {
        container_port: it.or("number", 0, port),
        name: Some(it.required("name", port_name)),
        protocol: it.or("protocol", Protocol::Tcp, choice(PROTOCOLS)),
        ..PortMapping::default()
    };
    it.end(mapping)
}

fn upgrade(value: &Json) -> Read<Upgrade> {
    let share = |value: &Json| match number(0.0)(value)? {
        share if share <= 1.0 => Ok(share),
        share => wrong(format!("{share} is more than 1")),
    };
    let mut it = Fields::of(value);
    let upgrade = Upgrade {
        maximum_over: it.required("maximumOverCapacity", share),
        minimum_health: it.required("minimumHealthCapacity", share),
        in_place: it.or("inPlace", false, flag),
        deadline_seconds: it.optional("deadlineSeconds", whole(1, i32::MAX.into())),
        max_failures: it.optional("maxFailures", count),
    };
    it.end(upgrade)
}

fn unreachable(value: &Json) -> Read<Unreachable> {
    // Marathon takes any text for `disabled`.
    if value.as_str().is_some() {
        return Ok(Unreachable::Disabled);
    }
    let seconds = |value: &Json| whole(0, i64::MAX)(value).map(Duration::from_secs);
    let mut it = Fields::of(value);
    let unreachable = Unreachable::Replace {
        inactive_after: it.or("inactiveAfterSeconds", Duration::ZERO, seconds),
        expunge_after: it.or("expungeAfterSeconds", Duration::ZERO, seconds),
    };
    it.end(unreachable)
}

fn residency(value: &Json) -> Read<()> {
    let words = &[("WAIT_FOREVER", ()), ("RELAUNCH_AFTER_TIMEOUT", ())];
    let mut it = Fields::of(value);
    let _: Option<i64> = it.optional("relaunchEscalationTimeoutSeconds", whole(0, i64::MAX));
    let _ = it.optional("taskLostBehavior", choice(words));
    it.end(())
}

pub(crate) fn version(value: &Json) -> Read<Version> {
    let text = text(value)?;
    text.parse()
        .or_else(|it: InvalidTimestamp| wrong(it.to_string()))
}

fn version_info(value: &Json) -> Read<VersionInfo> {
    let mut it = object(value)?;
    let info = VersionInfo {
        scaled_at: it.required("lastScalingAt", version),
        configured_at: it.required("lastConfigChangeAt", version),
        ..VersionInfo::default()
    };
    it.end(info)
}
