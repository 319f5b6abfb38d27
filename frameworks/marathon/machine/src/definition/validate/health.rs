//! Whether checks fit the app that they are of.

use crate::definition::{
    Engine, PortDefinition, PortMapping,
    draft::{Draft, HealthDraft, HealthWord},
    validation_errors::Problems,
};
use std::collections::BTreeSet;

pub(super) fn check(draft: &Draft, to: &mut Problems) {
    let checks = draft.health_checks.as_deref().unwrap_or_default();
    let ports = ports(draft);
    let is_docker = draft
        .container
        .as_ref()
        .is_some_and(|it| it.engine == Engine::Docker);
    for (index, check) in checks.iter().enumerate() {
        let path = format!("/healthChecks({index})");
        to.expect(
            finds_port(check, ports),
            &path,
            &format!("its port is not one of the {ports} that the app has"),
        );
        let can_be_6 =
            is_docker && check.protocol.is_mesos() && check.protocol != HealthWord::Command;
        to.expect(
            !check.ipv6 || can_be_6,
            &path,
            "IPv6 is for MESOS_ protocols in containers of type DOCKER",
        );
    }
    let by_mesos = |it: &&HealthDraft| it.command.is_none() && it.protocol.is_mesos();
    to.expect(
        checks.iter().filter(by_mesos).count() <= 1,
        "/",
        "one health check with a MESOS_ protocol is enough",
    );
    check_readiness(draft, to);
}

/// How many ports can be named by their place.
fn ports(draft: &Draft) -> usize {
    let mappings = draft
        .container
        .as_ref()
        .and_then(|it| it.port_mappings.as_ref());
    let definitions = draft.port_definitions.as_ref().map_or(0, Vec::len);
    mappings.map_or(definitions, Vec::len)
}

fn finds_port(check: &HealthDraft, ports: usize) -> bool {
    if check.command.is_some() || check.protocol.is_mesos() {
        return true;
    }
    match check.port.index {
        Some(index) => usize::from(index) < ports,
        None => check.port.number.is_some() || ports == 1,
    }
}

fn check_readiness(draft: &Draft, to: &mut Problems) {
    let checks = draft.readiness_checks.as_deref().unwrap_or_default();
    to.expect(
        checks.len() <= 1,
        "/readinessChecks/size",
        "there can be one at most",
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
            let error = format!("no port has the name '{}'", check.port_name);
            to.add(path("portName"), error);
        }
        to.expect(
            check.timeout_seconds < check.interval_seconds,
            &path("timeoutSeconds"),
            "must be less than intervalSeconds",
        );
    }
}
