//! Validation of health and readiness checks against their app.

use crate::definition::{
    ContainerEngine, PortDefinition, PortMapping,
    draft::{AppDraft, HealthCheckDraft, HealthProtocolName},
    validation_errors::ValidationErrors,
};
use std::collections::BTreeSet;

pub(super) fn validate(draft: &AppDraft, errors: &mut ValidationErrors) {
    let checks = draft.health_checks.as_deref().unwrap_or_default();
    let num_ports = port_count(draft);
    let is_docker = draft
        .container
        .as_ref()
        .is_some_and(|it| it.engine == ContainerEngine::Docker);
    for (index, check) in checks.iter().enumerate() {
        let path = format!("/healthChecks({index})");
        errors.ensure(
            has_valid_port(check, num_ports),
            &path,
            &format!("must refer to one of the app's ports (it has {num_ports})"),
        );
        let supports_ipv6 =
            is_docker && check.protocol.is_mesos() && check.protocol != HealthProtocolName::Command;
        errors.ensure(
            !check.ipv6 || supports_ipv6,
            &path,
            "IPv6 is only supported for MESOS_ protocols in containers of type DOCKER",
        );
    }
    let is_mesos_network_check =
        |it: &&HealthCheckDraft| it.command.is_none() && it.protocol.is_mesos();
    errors.ensure(
        checks.iter().filter(is_mesos_network_check).count() <= 1,
        "/",
        "at most one health check may use a MESOS_ protocol",
    );
    check_readiness(draft, errors);
}

/// Returns the number of ports that `portIndex` can refer to.
fn port_count(draft: &AppDraft) -> usize {
    let mappings = draft
        .container
        .as_ref()
        .and_then(|it| it.port_mappings.as_ref());
    let definitions = draft.port_definitions.as_ref().map_or(0, Vec::len);
    mappings.map_or(definitions, Vec::len)
}

fn has_valid_port(check: &HealthCheckDraft, num_ports: usize) -> bool {
    if check.command.is_some() || check.protocol.is_mesos() {
        return true;
    }
    match check.port.index {
        Some(index) => usize::from(index) < num_ports,
        None => check.port.number.is_some() || num_ports == 1,
    }
}

fn check_readiness(draft: &AppDraft, errors: &mut ValidationErrors) {
    let checks = draft.readiness_checks.as_deref().unwrap_or_default();
    errors.ensure(
        checks.len() <= 1,
        "/readinessChecks/size",
        "at most one readiness check is allowed",
    );
    let definitions = draft.port_definitions.iter().flatten();
    let definitions = definitions.flat_map(|it: &PortDefinition| it.name.as_deref());
    let mappings = draft
        .container
        .as_ref()
        .and_then(|it| it.port_mappings.as_ref());
    let names: BTreeSet<&str> = match mappings {
        Some(mappings) => mappings
            .iter()
            .flat_map(|it: &PortMapping| it.name.as_deref())
            .collect(),
        None => definitions.collect(),
    };
    for (index, check) in checks.iter().enumerate() {
        let path = |field: &str| format!("/readinessChecks({index})/{field}");
        if !names.contains(check.port_name.as_str()) {
            let error = format!("the app has no port named '{}'", check.port_name);
            errors.add(path("portName"), error);
        }
        errors.ensure(
            check.timeout_seconds < check.interval_seconds,
            &path("timeoutSeconds"),
            "must be less than intervalSeconds",
        );
    }
}
