//! Parses app JSON into a draft, checking each field's type, allowed values and limits as Marathon
//! 1.11 does.
//!
//! All errors are reported at once. Consistency between fields is checked later, in `validate`.

mod app;
mod autoscale;
mod checks;
mod container;
mod extensions;
mod pod;

pub(crate) use app::AppDraft;
pub(super) use checks::SCHEMES;
pub(super) use container::{DISK_TYPES, ENGINES, IPC_MODES, VOLUME_MODES};
pub(super) use pod::{pod, stored_pod};

use super::{
    EnvValue, ExecutorResources, FetchUri, KillSelection, Network, NetworkMode, PortDefinition,
    PortMapping, Protocol, ResourceLimit, UnhealthyStrategy, UnreachableStrategy, UpgradeStrategy,
    VersionInfo,
    draft::{LegacyIpAddress, LimitsDraft},
    field_table::UPGRADE_STRATEGY,
    json::{
        ObjectParser, ParseResult, boolean, integer, list, map_of, non_empty_string,
        non_negative_int, number, object, one_of, parse_error, string, string_matching,
    },
};
use crate::{OrderedJson, Version, path};
use app::parse_app_fields;
use std::time::Duration;
use tepui_fields::Type;
use tepui_framework_machine::now::InvalidTimestamp;

pub(crate) const PROTOCOLS: &[(&str, Protocol)] = &[
    ("tcp", Protocol::Tcp),
    ("udp", Protocol::Udp),
    ("udp,tcp", Protocol::UdpAndTcp),
];

/// Parses a complete app, in which `id` is required.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn app(value: &OrderedJson) -> ParseResult<AppDraft> {
    let mut fields = ObjectParser::new(value);
    let id = fields.required("id", parse_path);
    parse_app_fields(fields, Some(id), &REQUEST_LIMITS)
}

/// Parses a stored app. The request limits do not apply: the app was accepted once, and every later
/// leader must be able to read it.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn stored_app(value: &OrderedJson) -> ParseResult<AppDraft> {
    let mut fields = ObjectParser::new(value);
    let id = fields.required("id", string);
    parse_app_fields(fields, Some(id), &STORED_LIMITS)
}

/// Parses a partial app, in which `id` is optional.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn partial_app(value: &OrderedJson) -> ParseResult<AppDraft> {
    let mut fields = ObjectParser::new(value);
    let id = fields.optional("id", parse_path);
    parse_app_fields(fields, id, &REQUEST_LIMITS)
}

/// Limits on the size of an app definition.
struct ParseLimits {
    /// Limited because every port is matched against every offer.
    max_ports: usize,
    max_port_number: i64,
    max_constraints: usize,
    /// Limited because every volume is matched against every offer.
    max_volumes: usize,
    /// Limited because every instance record stores each check's result, and a task has at most 64
    /// probes, including readiness checks.
    max_health_checks: usize,
    /// Limited because every instance record of a pod stores each container's state.
    max_containers: usize,
    /// Skips the validation of fetch URIs and network names, which the deprecated fields did not
    /// restrict.
    allow_any_name: bool,
    /// Ignores unknown keys in the fields that Tepui adds, which a later release may have stored.
    allow_unknown_fields: bool,
}

/// The maximum number of ports in a client's definition.
pub(super) const MAX_PORTS: usize = 1_000;

/// Limits for client requests.
const REQUEST_LIMITS: ParseLimits = ParseLimits {
    max_ports: MAX_PORTS,
    max_port_number: u16::MAX as i64,
    max_constraints: 100,
    max_volumes: 100,
    max_health_checks: 50,
    max_containers: 50,
    allow_any_name: false,
    allow_unknown_fields: false,
};

/// Limits for stored apps. Port numbers may exceed 65535, because Marathon accepts such values in
/// the deprecated `ports` field.
const STORED_LIMITS: ParseLimits = ParseLimits {
    max_ports: usize::MAX,
    max_port_number: i32::MAX as i64,
    max_constraints: usize::MAX,
    max_volumes: usize::MAX,
    max_health_checks: usize::MAX,
    max_containers: usize::MAX,
    allow_any_name: true,
    allow_unknown_fields: true,
};

/// Parses `priority`. A value that is not a 32-bit integer is ignored like an unknown field, which it
/// is to Marathon and to older releases: clients may send a `priority` with a meaning of their own.
fn parse_priority(fields: &mut ObjectParser<'_>) -> Option<i32> {
    let parse = integer(i32::MIN.into(), i32::MAX.into());
    fields
        .optional("priority", |it| Ok(parse(it).ok()))
        .flatten()
}

/// Returns a parser that has an error for the first key that is not in `table`.
fn strict_object<'a>(
    value: &'a OrderedJson,
    table: &Type,
    limits: &ParseLimits,
) -> ParseResult<ObjectParser<'a>> {
    let known = Vec::from_iter(table.fields().iter().map(|field| field.name));
    let mut parser = object(value)?;
    if let OrderedJson::Object(entries) = value
        && !limits.allow_unknown_fields
        && let Some(key) =
            (entries.keys()).find(|it| !known.contains(&it.as_str()) && parser.has(it))
    {
        let error = format!("unknown field; expected one of {}", known.join(", "));
        parser.optional(key, |_| parse_error::<()>(error));
    }
    Ok(parser)
}

/// Parses the path of an app or group. It may be relative and contain `..` and redundant slashes.
pub(crate) fn parse_path(value: &OrderedJson) -> ParseResult<String> {
    if let OrderedJson::String(text) = value
        && text.len() > path::MAX_PATH_BYTES
    {
        let (length, max) = (text.len(), path::MAX_PATH_BYTES);
        return parse_error(format!("is {length} bytes long: expected at most {max}"));
    }
    let expected = "segments of lowercase letters, digits, dots and dashes, separated by slashes";
    string_matching(path::is_valid_path, expected)(value)
}

pub(crate) const UNHEALTHY_STRATEGIES: &[(&str, UnhealthyStrategy)] = &[
    ("KILL_FIRST", UnhealthyStrategy::KillFirst),
    ("REPLACE_FIRST", UnhealthyStrategy::ReplaceFirst),
];

pub(crate) const KILL_SELECTIONS: &[(&str, KillSelection)] = &[
    ("YOUNGEST_FIRST", KillSelection::YoungestFirst),
    ("OLDEST_FIRST", KillSelection::OldestFirst),
];

pub(crate) const NETWORK_MODES: &[(&str, NetworkMode)] = &[
    ("container", NetworkMode::Container),
    ("container/bridge", NetworkMode::Bridge),
    ("host", NetworkMode::Host),
];

/// Returns whether `executor` is empty, `//cmd`, or a path without empty segments.
fn is_valid_executor(executor: &str) -> bool {
    let path = executor.strip_prefix('/').unwrap_or(executor);
    executor.is_empty() || executor == "//cmd" || path.split('/').all(|it| !it.is_empty())
}

/// Returns whether `name` consists of lowercase letters, digits and inner dashes, as port and
/// network names must.
pub(super) fn is_dns_label(name: &str) -> bool {
    let is_alphanumeric = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit();
    let bytes = name.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| is_alphanumeric(*first) && is_alphanumeric(*last))
        && bytes.iter().all(|it| is_alphanumeric(*it) || *it == b'-')
}

/// Parses a port name.
pub(super) fn parse_port_name(value: &OrderedJson) -> ParseResult<String> {
    string_matching(
        is_dns_label,
        "lowercase letters, digits and dashes, with no dash at either end",
    )(value)
}

/// Parses a network name, which may also contain inner underscores, and dots as in `TEAM.NAME`.
fn parse_network_name(value: &OrderedJson) -> ParseResult<String> {
    let is_valid = |it: &str| it.len() <= 63 && is_dns_label(&it.replace(['_', '.'], "-"));
    let expected = "up to 63 lowercase letters, digits, dashes, dots and underscores, starting and ending \
         with a letter or digit";
    string_matching(is_valid, expected)(value)
}

pub(super) fn parse_port(value: &OrderedJson) -> ParseResult<u16> {
    integer(0, u16::MAX.into())(value)
}

fn parse_env_value(value: &OrderedJson) -> ParseResult<EnvValue> {
    if let OrderedJson::String(text) = value {
        return Ok(EnvValue::Literal(text.clone()));
    }
    let mut reference = match object(value) {
        Ok(fields) => fields,
        Err(_) => return parse_error("expected a string or {\"secret\": NAME}"),
    };
    let name = reference.required("secret", string);
    reference.finish(EnvValue::Secret(name))
}

fn parse_secret(value: &OrderedJson) -> ParseResult<String> {
    let mut fields = ObjectParser::new(value);
    let source = fields.required("source", non_empty_string);
    fields.finish(source)
}

fn parse_resource_limits(value: &OrderedJson) -> ParseResult<LimitsDraft> {
    let mut fields = object(value)?;
    let limits = LimitsDraft {
        cpus: fields.optional("cpus", parse_limit),
        mem: fields.optional("mem", parse_limit),
    };
    fields.finish(limits)
}

fn parse_limit(value: &OrderedJson) -> ParseResult<Result<ResourceLimit, String>> {
    match value {
        OrderedJson::String(text) if text == "unlimited" => Ok(Ok(ResourceLimit::Unlimited)),
        OrderedJson::String(text) => Ok(Err(text.clone())),
        OrderedJson::Number(_) => number(0.0)(value).map(|it| Ok(ResourceLimit::Amount(it))),
        _ => parse_error("expected a number or \"unlimited\""),
    }
}

fn parse_executor_resources(value: &OrderedJson) -> ParseResult<ExecutorResources> {
    let mut fields = ObjectParser::new(value);
    let default = ExecutorResources::DEFAULT;
    let resources = ExecutorResources {
        cpus: fields.with_default("cpus", default.cpus, number(0.0)),
        mem: fields.with_default("mem", default.mem, number(default.mem)),
        disk: fields.with_default("disk", default.disk, number(default.disk)),
    };
    fields.finish(resources)
}

fn fetch_parser(allow_any_name: bool) -> impl Fn(&OrderedJson) -> ParseResult<FetchUri> {
    let has_valid_length = move |text: &str| allow_any_name || (1..=1024).contains(&text.len());
    move |value| {
        let mut fields = ObjectParser::new(value);
        let fetch = FetchUri {
            uri: fields.required(
                "uri",
                string_matching(has_valid_length, "1 to 1024 characters long"),
            ),
            extract: fields.with_default("extract", true, boolean),
            executable: fields.with_default("executable", false, boolean),
            cache: fields.with_default("cache", false, boolean),
            dest_path: fields.optional(
                "destPath",
                string_matching(has_valid_length, "1 to 1024 characters long"),
            ),
        };
        fields.finish(fetch)
    }
}

fn network_parser(allow_any_name: bool) -> impl Fn(&OrderedJson) -> ParseResult<Network> {
    move |value| {
        let mut fields = ObjectParser::new(value);
        let network = Network {
            mode: fields.with_default("mode", NetworkMode::Container, one_of(NETWORK_MODES)),
            name: if allow_any_name {
                fields.optional("name", string)
            } else {
                fields.optional("name", parse_network_name)
            },
            labels: fields.with_default("labels", Default::default(), map_of(string)),
        };
        fields.finish(network)
    }
}

fn port_definition_parser(max_port: i64) -> impl Fn(&OrderedJson) -> ParseResult<PortDefinition> {
    move |value| {
        let mut fields = ObjectParser::new(value);
        let definition = PortDefinition {
            port: fields.with_default("port", 0, integer(0, max_port)),
            name: fields.optional("name", parse_port_name),
            protocol: fields.with_default("protocol", Protocol::Tcp, one_of(PROTOCOLS)),
            labels: fields.with_default("labels", Default::default(), map_of(string)),
        };
        fields.finish(definition)
    }
}

fn parse_ip_address(value: &OrderedJson) -> ParseResult<LegacyIpAddress> {
    let mut fields = ObjectParser::new(value);
    let _ = fields.optional("groups", list(string));
    let address = LegacyIpAddress {
        network: fields.optional("networkName", non_empty_string),
        labels: fields.with_default("labels", Default::default(), map_of(string)),
        discovery: fields.optional("discovery", |value| {
            let mut fields = ObjectParser::new(value);
            let ports = fields.with_default("ports", Vec::new(), list(parse_discovery_port));
            fields.finish(ports)
        }),
    };
    fields.finish(address)
}

fn parse_discovery_port(value: &OrderedJson) -> ParseResult<PortMapping> {
    let mut fields = ObjectParser::new(value);
    // Marathon parses the labels but drops them when it converts the port to a mapping.
    let _ = fields.optional("labels", map_of(string));
    let mapping = PortMapping {
        container_port: fields.with_default("number", 0, parse_port),
        name: Some(fields.required("name", parse_port_name)),
        protocol: fields.with_default("protocol", Protocol::Tcp, one_of(PROTOCOLS)),
        ..PortMapping::default()
    };
    fields.finish(mapping)
}

/// Parses an app's upgrade strategy. Marathon requires both capacities, so they have their defaults
/// only beside a field that Marathon does not know.
fn parse_upgrade_strategy(
    value: &OrderedJson,
    default: UpgradeStrategy,
    limits: &ParseLimits,
) -> ParseResult<UpgradeStrategy> {
    let mut fields = UPGRADE_STRATEGY.fields().iter();
    let has_extension = fields.any(|it| it.is_extension && value.get(it.name).is_some());
    parse_upgrade_fields(value, has_extension.then_some(default), limits)
}

/// Parses an upgrade strategy. Without a `default`, both capacities are required.
fn parse_upgrade_fields(
    value: &OrderedJson,
    default: Option<UpgradeStrategy>,
    limits: &ParseLimits,
) -> ParseResult<UpgradeStrategy> {
    let fraction = |value: &OrderedJson| match number(0.0)(value)? {
        fraction if fraction <= 1.0 => Ok(fraction),
        fraction => parse_error(format!("{fraction} is greater than 1")),
    };
    let mut fields = ObjectParser::new(value);
    let mut capacity = |name, default| match default {
        Some(default) => fields.with_default(name, default, fraction),
        None => fields.required(name, fraction),
    };
    let upgrade = UpgradeStrategy {
        maximum_over_capacity: capacity(
            "maximumOverCapacity",
            default.map(|it| it.maximum_over_capacity),
        ),
        minimum_health_capacity: capacity(
            "minimumHealthCapacity",
            default.map(|it| it.minimum_health_capacity),
        ),
        in_place: fields.with_default("inPlace", false, boolean),
        deadline_seconds: fields.optional("deadlineSeconds", integer(1, i32::MAX.into())),
        max_failures: fields.optional("maxFailures", non_negative_int),
        min_ready_seconds: fields.optional("minReadySeconds", non_negative_int),
        canary: fields.optional("canary", |it| extensions::parse_canary(it, limits)),
    };
    fields.finish(upgrade)
}

fn parse_unreachable_strategy(value: &OrderedJson) -> ParseResult<UnreachableStrategy> {
    // Marathon treats any string as `disabled`.
    if value.as_str().is_some() {
        return Ok(UnreachableStrategy::Disabled);
    }
    let seconds = |value: &OrderedJson| integer(0, i64::MAX)(value).map(Duration::from_secs);
    let mut fields = ObjectParser::new(value);
    let unreachable = UnreachableStrategy::Replace {
        inactive_after: fields.with_default("inactiveAfterSeconds", Duration::ZERO, seconds),
        expunge_after: fields.with_default("expungeAfterSeconds", Duration::ZERO, seconds),
    };
    fields.finish(unreachable)
}

fn parse_residency(value: &OrderedJson) -> ParseResult<()> {
    let behaviors = &[("WAIT_FOREVER", ()), ("RELAUNCH_AFTER_TIMEOUT", ())];
    let mut fields = ObjectParser::new(value);
    let _: Option<i64> = fields.optional("relaunchEscalationTimeoutSeconds", integer(0, i64::MAX));
    let _ = fields.optional("taskLostBehavior", one_of(behaviors));
    fields.finish(())
}

pub(crate) fn parse_version(value: &OrderedJson) -> ParseResult<Version> {
    let text = string(value)?;
    text.parse()
        .or_else(|it: InvalidTimestamp| parse_error(it.to_string()))
}

pub(super) fn parse_version_info(value: &OrderedJson) -> ParseResult<VersionInfo> {
    let mut fields = object(value)?;
    let info = VersionInfo {
        scaled_at: fields.required("lastScalingAt", parse_version),
        configured_at: fields.required("lastConfigChangeAt", parse_version),
        ..VersionInfo::default()
    };
    fields.finish(info)
}
