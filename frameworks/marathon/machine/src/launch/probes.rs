//! Translates an app's health checks, readiness checks and report-only check into probes and checks
//! that the agent runs.
//!
//! The checks that Marathon runs itself connect as clients do, which a task label tells the agent.
//! Their probes still carry the port inside the task's network, for agents that ignore the label.

use super::ports::{self, AssignedPort};
use crate::{
    App,
    definition::{
        self, CheckKind, HealthCheck, HealthProtocol, HttpScheme, PortRef, ReadinessCheck,
        UnhealthyStrategy,
    },
};
use tepui_model::{
    probe_address,
    probes::{Probe, probe},
    wire::{CheckInfo, CommandInfo, check_info},
};

/// The name of the readiness check's probe.
pub(crate) const READINESS_PROBE_NAME: &str = "ready";
const HEALTH_PROBE_PREFIX: &str = "health-";

/// Preserved readiness check responses are truncated to this length.
const MAX_RESPONSE_BYTES: u32 = 4096;

/// Delay before the first Marathon-level (HTTP, HTTPS, TCP) health check, unless its interval is
/// shorter.
const MAX_INITIAL_DELAY_SECONDS: u32 = 5;

/// The range of status codes that a probe may list.
const STATUS_CODES: std::ops::RangeInclusive<u32> = 100..=999;

fn health_probe_name(index: usize) -> String {
    format!("{HEALTH_PROBE_PREFIX}{index}")
}

/// Returns the index of the health check that a probe name refers to.
pub(crate) fn health_check_index(name: &str) -> Option<usize> {
    name.strip_prefix(HEALTH_PROBE_PREFIX)?.parse().ok()
}

/// Builds all health and readiness probes of a task.
pub(super) fn build_probes(app: &App, ports: &[AssignedPort<'_>]) -> Vec<Probe> {
    let health = app.health_checks.iter().enumerate();
    let health = health.map(|(index, it)| build_health_probe(app, ports, index, it));
    let readiness = app.readiness_checks.iter();
    health
        .chain(readiness.map(|it| build_readiness_probe(ports, it)))
        .collect()
}

/// Returns the task labels that make Marathon-level health checks and the readiness check connect
/// as clients do.
pub(super) fn address_labels(app: &App, ports: &[AssignedPort<'_>]) -> Vec<(String, String)> {
    let health = app.health_checks.iter().enumerate();
    let health = health.filter_map(|(index, it)| match it.protocol {
        HealthProtocol::Http { port, mesos, .. } | HealthProtocol::Tcp { port, mesos, .. } => {
            (!mesos).then(|| (health_probe_name(index), port))
        }
        HealthProtocol::Command(_) | HealthProtocol::Argv(_) => None,
    });
    let readiness = app.readiness_checks.iter();
    let readiness =
        readiness.map(|it| (READINESS_PROBE_NAME.to_owned(), readiness_port(ports, it)));
    let labels = health.chain(readiness).map(|(name, port)| {
        let address = ports::client_address(app, ports, port);
        (probe_address::label_key(&name), address.to_string())
    });
    labels.collect()
}

/// Prepends the slash that Marathon lets a path omit and that the master requires.
fn absolute_path(path: &str) -> String {
    format!("/{}", path.strip_prefix('/').unwrap_or(path))
}

pub(super) fn build_health_probe(
    app: &App,
    ports: &[AssignedPort<'_>],
    index: usize,
    check: &HealthCheck,
) -> Probe {
    let is_marathon_check = !check.is_mesos_check();
    let inner_port = |port: PortRef| {
        if is_marathon_check {
            ports::port_behind(ports, ports::client_address(app, ports, port))
        } else {
            ports::resolve_check_port(ports, port)
        }
    };
    // For the checks that Marathon runs itself, it starts early and kills an instance only on the
    // failure after the last allowed one.
    let (delay, failures) = if is_marathon_check {
        (
            check.interval_seconds.min(MAX_INITIAL_DELAY_SECONDS),
            check.max_failures.saturating_add(1),
        )
    } else {
        (check.delay_seconds, check.max_failures)
    };
    let mut probe = Probe {
        name: health_probe_name(index),
        delay_seconds: Some(delay.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.max(0).into()),
        grace_period_seconds: Some(check.grace_seconds.into()),
        consecutive_failures: Some(failures),
        kill: Some(check.max_failures > 0 && app.unhealthy == UnhealthyStrategy::KillFirst),
        health: Some(true),
        ..Probe::default()
    };
    match &check.protocol {
        HealthProtocol::Http {
            scheme,
            path,
            port,
            ipv6,
            mesos,
        } => {
            probe.http = Some(probe::Http {
                port: inner_port(*port),
                path: path.as_deref().map(absolute_path),
                tls: Some(*scheme == HttpScheme::Https),
                ipv6: Some(*ipv6),
                follow_redirects: Some(*mesos),
                ..probe::Http::default()
            });
        }
        HealthProtocol::Tcp { port, ipv6, .. } => {
            probe.tcp = Some(probe::Tcp {
                port: inner_port(*port),
                ipv6: Some(*ipv6),
            });
        }
        HealthProtocol::Argv(argv) => {
            probe.command = Some(probe::Command {
                value: argv.first().cloned().unwrap_or_default(),
                arguments: argv.clone(),
                shell: Some(false),
            });
        }
        HealthProtocol::Command(line) => {
            probe.command = Some(probe::Command {
                // An empty shell command succeeds, but a probe cannot have one.
                value: if line.is_empty() { "true" } else { line }.to_owned(),
                ..probe::Command::default()
            });
        }
    }
    probe
}

fn readiness_port(ports: &[AssignedPort<'_>], check: &ReadinessCheck) -> PortRef {
    // The definition has been validated, so a port with this name exists.
    let index = ports
        .iter()
        .position(|it| it.name == Some(&check.port_name));
    PortRef {
        number: None,
        index: index.and_then(|it| it.try_into().ok()),
    }
}

/// Returns the statuses that mean ready, without the numbers that no response can have.
fn ready_statuses(check: &ReadinessCheck) -> Vec<u32> {
    let statuses = check.ready_statuses.iter();
    let statuses = statuses.filter_map(|it| u32::try_from(*it).ok());
    let statuses: Vec<u32> = statuses.filter(|it| STATUS_CODES.contains(it)).collect();
    if statuses.is_empty() {
        // An empty list would accept 200 to 399, so list an unassigned code.
        vec![*STATUS_CODES.end()]
    } else {
        statuses
    }
}

fn build_readiness_probe(ports: &[AssignedPort<'_>], check: &ReadinessCheck) -> Probe {
    Probe {
        name: READINESS_PROBE_NAME.to_owned(),
        http: Some(probe::Http {
            port: ports::resolve_check_port(ports, readiness_port(ports, check)),
            path: Some(absolute_path(&check.path)),
            tls: Some(check.scheme == HttpScheme::Https),
            success_statuses: ready_statuses(check),
            body_bytes: Some(if check.preserve_last_response {
                MAX_RESPONSE_BYTES
            } else {
                0
            }),
            ..probe::Http::default()
        }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        grace_period_seconds: Some(0.0),
        consecutive_failures: Some(1),
        until_success: Some(true),
        ..Probe::default()
    }
}

/// Builds the `CheckInfo` for the app's report-only `check`.
pub(super) fn build_check_info(app: &App, ports: &[AssignedPort<'_>]) -> Option<CheckInfo> {
    use check_info::Type;
    let check = app.check.as_ref()?;
    let mut info = CheckInfo {
        delay_seconds: Some(check.delay_seconds.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        ..CheckInfo::default()
    };
    let r#type = match &check.kind {
        CheckKind::Http { port, path, .. } => {
            info.http = Some(check_info::Http {
                port: ports::resolve_check_port(ports, *port),
                path: path.as_deref().map(absolute_path),
            });
            Type::Http
        }
        CheckKind::Tcp { port } => {
            info.tcp = Some(check_info::Tcp {
                port: ports::resolve_check_port(ports, *port),
            });
            Type::Tcp
        }
        CheckKind::Command(command) => {
            let command = match command {
                definition::CheckCommand::Shell(line) => CommandInfo {
                    value: Some(line.clone()),
                    ..CommandInfo::default()
                },
                definition::CheckCommand::Argv(argv) => CommandInfo {
                    shell: Some(false),
                    value: argv.first().cloned(),
                    arguments: argv.clone(),
                    ..CommandInfo::default()
                },
            };
            info.command = Some(check_info::Command { command });
            Type::Command
        }
    };
    info.r#type = Some(r#type as i32);
    Some(info)
}
