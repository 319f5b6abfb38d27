//! Parses pod JSON into a draft, checking each field's type, allowed values and limits as Marathon
//! 1.11 does.

use super::{
    KILL_SELECTIONS, ParseLimits, REQUEST_LIMITS, SCHEMES, STORED_LIMITS, UNHEALTHY_STRATEGIES,
    autoscale::parse_autoscale,
    container::{parse_dvdi_volume, parse_linux_info, parse_persistent},
    extensions, fetch_parser, is_dns_label, network_parser, parse_env_value,
    parse_executor_resources, parse_limit, parse_path, parse_port, parse_priority, parse_secret,
    parse_unreachable_strategy, parse_upgrade_fields, parse_version,
};
use crate::{
    OrderedJson,
    definition::{
        CheckCommand, Endpoint, HttpScheme, PodBackoff, PodContainer, PodHealthCheck, PodHttpProbe,
        PodImage, PodResources, ResourceLimit, ResourceLimits, UpgradeStrategy, VolumeMount,
        build::{DEFAULT_CPUS, DEFAULT_MEM},
        draft::{AppDraft, PodDraft, VolumeKindDraft},
        json::{
            ObjectParser, ParseResult, boolean, bounded_list, integer, list, map_of,
            non_empty_string, non_negative_int, number, object, one_of, parse_error, string,
            string_matching,
        },
    },
};
use std::collections::BTreeMap;
use tepui_workload::constraint::ConstraintOperator;

/// Parses a client's pod definition.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn pod(value: &OrderedJson) -> ParseResult<PodDraft> {
    parse_pod(value, &REQUEST_LIMITS)
}

/// Parses a stored pod, to which the request limits do not apply.
///
/// # Errors
/// Lists every field that cannot be parsed.
pub(crate) fn stored_pod(value: &OrderedJson) -> ParseResult<PodDraft> {
    parse_pod(value, &STORED_LIMITS)
}

fn parse_pod(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<PodDraft> {
    let mut fields = ObjectParser::new(value);
    let scheduling = fields.optional("scheduling", |value| parse_scheduling(value, limits));
    let (scheduling, backoff) = scheduling.unwrap_or_default();
    let containers = bounded_list(limits.max_containers, |it| parse_container(it, limits));
    let draft = PodDraft {
        shared: AppDraft {
            id: fields.required_opt("id", parse_path),
            labels: fields.optional("labels", map_of(string)),
            version: fields.optional("version", parse_version),
            user: fields.optional("user", string),
            env: fields.optional("environment", map_of(parse_env_value)),
            secrets: fields.optional("secrets", map_of(parse_secret)),
            networks: fields.optional("networks", list(network_parser(limits.allow_any_name))),
            instances: fields.optional("scaling", parse_scaling),
            executor_resources: fields.optional("executorResources", parse_executor_resources),
            role: fields.optional("role", non_empty_string),
            daemon: fields.optional("daemon", boolean),
            priority: parse_priority(&mut fields),
            gpu_model: fields.optional("gpuModel", string),
            gpu_memory: fields.optional("gpuMemory", non_negative_int),
            autoscale: fields.optional("autoscale", |it| parse_autoscale(it, limits)),
            stateful: fields.optional("stateful", boolean),
            short_names: fields.optional("shortNames", boolean),
            files: fields.optional("files", |it| extensions::parse_files(it, limits)),
            pre_deploy: fields.optional("preDeploy", |it| {
                extensions::parse_pre_deploy(it, true, limits)
            }),
            routes: fields.optional("routes", |it| extensions::parse_routes(it, limits)),
            ..scheduling
        },
        containers: fields.required("containers", |value| match containers(value)? {
            containers if containers.is_empty() => parse_error("must have at least one container"),
            containers => Ok(containers),
        }),
        volumes: fields.with_default(
            "volumes",
            Vec::new(),
            bounded_list(limits.max_volumes, parse_volume),
        ),
        linux_info: fields.optional("linuxInfo", parse_linux_info),
        legacy_shared_cgroups: fields.with_default("legacySharedCgroups", false, boolean),
        backoff,
    };
    fields.finish(draft)
}

/// Parses the name of a container, endpoint or volume.
fn parse_name(value: &OrderedJson) -> ParseResult<String> {
    string_matching(
        |it| it.len() <= 63 && is_dns_label(it),
        "up to 63 lowercase letters, digits and dashes, with no dash at either end",
    )(value)
}

/// Parses a file path, URL path or image name.
fn parse_short_text(value: &OrderedJson) -> ParseResult<String> {
    let has_valid_length = |it: &str| (1..=1024).contains(&it.chars().count());
    string_matching(has_valid_length, "1 to 1024 characters long")(value)
}

fn parse_scaling(value: &OrderedJson) -> ParseResult<u32> {
    if value.get("kind").and_then(OrderedJson::as_str) != Some("fixed") {
        return parse_error("expected {\"kind\": \"fixed\", \"instances\": N}");
    }
    let mut fields = ObjectParser::new(value);
    let instances = fields.with_default("instances", 1, non_negative_int);
    fields.finish(instances)
}

fn parse_scheduling(
    value: &OrderedJson,
    limits: &ParseLimits,
) -> ParseResult<(AppDraft, PodBackoff)> {
    let mut fields = ObjectParser::new(value);
    let backoff = fields.with_default("backoff", PodBackoff::default(), parse_backoff);
    let placement = fields.optional("placement", |value| {
        let mut fields = ObjectParser::new(value);
        let constraints = bounded_list(limits.max_constraints, parse_constraint);
        let roles = fields.optional("acceptedResourceRoles", list(string));
        let placement = AppDraft {
            constraints: fields.optional("constraints", constraints),
            accepted_resource_roles: roles.filter(|it| !it.is_empty()),
            ..AppDraft::default()
        };
        fields.finish(placement)
    });
    let scheduling = AppDraft {
        upgrade: fields.optional("upgrade", |it| {
            parse_upgrade_fields(it, Some(UpgradeStrategy::default()), limits)
        }),
        kill_selection: fields.optional("killSelection", one_of(KILL_SELECTIONS)),
        unreachable: fields.optional("unreachableStrategy", parse_unreachable_strategy),
        unhealthy: fields.optional("unhealthyStrategy", one_of(UNHEALTHY_STRATEGIES)),
        ..placement.unwrap_or_default()
    };
    fields.finish((scheduling, backoff))
}

/// Parses a number of seconds, to the millisecond.
fn parse_seconds(value: &OrderedJson) -> ParseResult<f64> {
    match number(0.0)(value)? {
        seconds if seconds <= i32::MAX.into() => Ok((seconds * 1000.0).round() / 1000.0),
        seconds => parse_error(format!("{seconds} exceeds the maximum of {}", i32::MAX)),
    }
}

fn parse_backoff(value: &OrderedJson) -> ParseResult<PodBackoff> {
    let (mut fields, default) = (ObjectParser::new(value), PodBackoff::default());
    let backoff = PodBackoff {
        seconds: fields.with_default("backoff", default.seconds, parse_seconds),
        factor: fields.with_default("backoffFactor", default.factor, number(0.0)),
        max_seconds: fields.with_default("maxLaunchDelay", default.max_seconds, parse_seconds),
    };
    fields.finish(backoff)
}

/// Parses a constraint into the list of parts that apps use.
fn parse_constraint(value: &OrderedJson) -> ParseResult<Vec<String>> {
    let Ok(mut fields) = object(value) else {
        return parse_error("expected {\"fieldName\": ..., \"operator\": ..., \"value\": ...}");
    };
    let mut parts = vec![
        fields.required("fieldName", string),
        fields.required("operator", |value| {
            match string(value)?.parse::<ConstraintOperator>() {
                Ok(operator) => Ok(operator.to_string()),
                Err(error) => parse_error(error.to_string()),
            }
        }),
    ];
    parts.extend(fields.optional("value", string));
    fields.finish(parts)
}

/// Parses a volume into its name and its source, which an ephemeral volume lacks.
///
/// Marathon takes a volume whose source is malformed for an ephemeral one. That would lose data, so
/// it is an error here.
fn parse_volume(value: &OrderedJson) -> ParseResult<(String, Option<VolumeKindDraft>)> {
    let mut fields = ObjectParser::new(value);
    let sources = ["persistent", "secret", "host", "external"];
    let source = sources.into_iter().find(|it| fields.has(it));
    let kind = source.and_then(|source| {
        fields.optional(source, |value| match source {
            "persistent" => parse_persistent(value),
            "secret" => non_empty_string(value).map(VolumeKindDraft::Secret),
            "host" => string(value).map(VolumeKindDraft::Host),
            _ if value.get("provider").and_then(OrderedJson::as_str) == Some("csi") => {
                parse_error("CSI volumes are not supported; use a Docker volume plugin (dvdi)")
            }
            _ => parse_dvdi_volume(value),
        })
    });
    let name = match source {
        // As in Marathon, these names are checked only in the mounts that refer to them.
        Some("persistent" | "secret") => fields.required("name", non_empty_string),
        _ => fields.required("name", parse_name),
    };
    fields.finish((name, kind))
}

fn parse_container(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<PodContainer> {
    let mut fields = ObjectParser::new(value);
    // Marathon parses `check` and then drops it.
    let _ = fields.optional("check", parse_health_check);
    let exec = fields.optional("exec", |value| {
        let mut fields = object(value)?;
        let command = fields.required_opt("command", parse_command);
        let override_entrypoint = fields.optional("overrideEntrypoint", boolean);
        fields.finish((command, override_entrypoint))
    });
    let (command, override_entrypoint) = exec.unwrap_or_default();
    let endpoints = bounded_list(limits.max_ports, parse_endpoint);
    let mounts = bounded_list(limits.max_volumes, parse_volume_mount);
    let container = PodContainer {
        name: fields.required("name", parse_name),
        command,
        override_entrypoint,
        resources: fields.required("resources", parse_resources),
        resource_limits: fields.optional("resourceLimits", parse_resource_limits),
        endpoints: fields.with_default("endpoints", Vec::new(), endpoints),
        image: fields.optional("image", parse_image),
        env: fields.with_default("environment", BTreeMap::new(), map_of(parse_env_value)),
        user: fields.optional("user", string),
        health_check: fields.optional("healthCheck", parse_health_check),
        volume_mounts: fields.with_default("volumeMounts", Vec::new(), mounts),
        artifacts: fields.with_default("artifacts", Vec::new(), list(fetch_parser(false))),
        labels: fields.with_default("labels", BTreeMap::new(), map_of(string)),
        lifecycle: fields.optional("lifecycle", |value| {
            let mut fields = ObjectParser::new(value);
            let seconds = fields.optional("killGracePeriodSeconds", parse_seconds);
            fields.finish(seconds)
        }),
        tty: fields.optional("tty", boolean),
        linux_info: fields.optional("linuxInfo", parse_linux_info),
    };
    fields.finish(container)
}

/// Parses a shell command or, failing that, an argument list.
fn parse_command(value: &OrderedJson) -> ParseResult<CheckCommand> {
    let shell = value.get("shell").and_then(OrderedJson::as_str);
    if let Some(line) = shell.filter(|it| !it.is_empty()) {
        return Ok(CheckCommand::Shell(line.to_owned()));
    }
    let mut fields = ObjectParser::new(value);
    let argv = fields.required("argv", |value| match list(string)(value)? {
        argv if argv.is_empty() => parse_error("must contain at least the program to run"),
        argv => Ok(argv),
    });
    fields.finish(CheckCommand::Argv(argv))
}

fn parse_resources(value: &OrderedJson) -> ParseResult<PodResources> {
    let mut fields = ObjectParser::new(value);
    let resources = PodResources {
        cpus: fields.with_default("cpus", DEFAULT_CPUS, number(0.0)),
        mem: fields.with_default("mem", DEFAULT_MEM, number(0.0)),
        disk: fields.with_default("disk", 0.0, number(0.0)),
        gpus: fields.with_default("gpus", 0, non_negative_int),
    };
    fields.finish(resources)
}

fn parse_resource_limits(value: &OrderedJson) -> ParseResult<ResourceLimits> {
    let limit = |value: &OrderedJson| -> ParseResult<ResourceLimit> {
        parse_limit(value)?
            .or_else(|it| parse_error(format!("expected a number or \"unlimited\", not '{it}'")))
    };
    let mut fields = object(value)?;
    let limits = ResourceLimits {
        cpus: fields.optional("cpus", limit),
        mem: fields.optional("mem", limit),
    };
    fields.finish(limits)
}

fn parse_endpoint(value: &OrderedJson) -> ParseResult<Endpoint> {
    let protocols = |value: &OrderedJson| match list(string)(value)? {
        protocols if protocols.is_empty() => parse_error("must not be empty; omit it for tcp"),
        protocols => Ok(protocols),
    };
    let mut fields = ObjectParser::new(value);
    let endpoint = Endpoint {
        name: fields.required("name", parse_name),
        container_port: fields.optional("containerPort", integer(1, u16::MAX.into())),
        host_port: fields.optional("hostPort", parse_port),
        protocols: fields.with_default("protocol", Vec::new(), protocols),
        labels: fields.with_default("labels", BTreeMap::new(), map_of(string)),
        network_names: fields.with_default("networkNames", Vec::new(), list(string)),
    };
    fields.finish(endpoint)
}

fn parse_image(value: &OrderedJson) -> ParseResult<PodImage> {
    let mut fields = ObjectParser::new(value);
    fields.required("kind", one_of(&[("DOCKER", ())]));
    let image = PodImage {
        id: fields.required("id", parse_short_text),
        force_pull: fields.optional("forcePull", boolean),
        pull_secret: fields.optional("pullConfig", |value| {
            let mut fields = ObjectParser::new(value);
            let secret = fields.required("secret", non_empty_string);
            fields.finish(secret)
        }),
        labels: fields.with_default("labels", BTreeMap::new(), map_of(string)),
    };
    fields.finish(image)
}

fn parse_volume_mount(value: &OrderedJson) -> ParseResult<VolumeMount> {
    let mut fields = ObjectParser::new(value);
    let mount = VolumeMount {
        name: fields.required("name", parse_name),
        mount_path: fields.required("mountPath", parse_short_text),
        read_only: fields.with_default("readOnly", false, boolean),
    };
    fields.finish(mount)
}

fn parse_health_check(value: &OrderedJson) -> ParseResult<PodHealthCheck> {
    let mut fields = ObjectParser::new(value);
    let exec = fields.optional("exec", |value| {
        let mut fields = object(value)?;
        let command = fields.required_opt("command", parse_command);
        fields.finish(command)
    });
    let check = PodHealthCheck {
        http: fields.optional("http", |value| {
            let mut fields = ObjectParser::new(value);
            let probe = PodHttpProbe {
                endpoint: fields.required("endpoint", parse_name),
                path: fields.optional("path", parse_short_text),
                scheme: fields.with_default("scheme", HttpScheme::Http, one_of(SCHEMES)),
            };
            fields.finish(probe)
        }),
        tcp: fields.optional("tcp", |value| {
            let mut fields = ObjectParser::new(value);
            let endpoint = fields.required("endpoint", parse_name);
            fields.finish(endpoint)
        }),
        exec: exec.flatten(),
        grace_seconds: fields.with_default("gracePeriodSeconds", 300, non_negative_int),
        interval_seconds: fields.with_default("intervalSeconds", 60, non_negative_int),
        max_failures: fields.with_default("maxConsecutiveFailures", 3, non_negative_int),
        timeout_seconds: fields.with_default("timeoutSeconds", 20, non_negative_int),
        delay_seconds: fields.with_default("delaySeconds", 15, non_negative_int),
    };
    fields.finish(check)
}
