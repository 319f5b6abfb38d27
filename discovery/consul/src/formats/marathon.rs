//! The services of Allegro's marathon-consul: the healthy tasks of apps with the label `consul`.

use super::{distinct, host_of, list};
use crate::{
    Options,
    entry::{Check, CheckKind, Entry, Registration},
};
use regex::{Captures, Regex};
use serde_json::Value;
use std::{net::SocketAddr, sync::LazyLock};
use tepui_endpoints::{Endpoint, EndpointState, Labels, Service, Task};

const LABEL: &str = "consul";

pub(super) fn task(options: &Options, app: &Service, task: &Task) -> Vec<Entry> {
    let Some(app_label) = app.labels.get(LABEL) else {
        return Vec::new();
    };
    let (checks, _) = task.checks(app);
    if task.state != EndpointState::Ready || checks.is_empty() {
        return Vec::new();
    }
    let no_labels = Labels::new();
    let mut ports = Vec::new();
    for (index, port) in app.ports.iter().enumerate() {
        if let Some(names) = port.labels.get(LABEL) {
            let default = list(names).next().is_none().then_some("");
            ports.extend(
                list(names)
                    .chain(default)
                    .map(|it| (index, it, &port.labels)),
            );
        }
    }
    if ports.is_empty() {
        ports.push((0, app_label, &no_labels));
    }

    let checks: Vec<_> = checks
        .iter()
        .filter_map(|it| check(options, app, task, it))
        .collect();
    let entry = |(index, label, port_labels): (usize, &str, &Labels)| {
        let endpoint = endpoint(app, task, index)?;
        let name = match label.trim().trim_matches('/') {
            "" | "true" => app.name.trim_matches('/'),
            name => name,
        };
        let name = name.replace('/', &options.name_separator);
        let is_tag = |value: &str| value == "tag" || value.strip_prefix("tag:") == Some(&name);
        let labels = app.labels.iter().chain(port_labels);
        let tags = labels.filter(|it| is_tag(it.1));
        let tags = [options.consul_tag.clone()]
            .into_iter()
            .chain(tags.map(|it| with_ports(it.0, task)))
            .chain([format!("marathon-task:{}", task.id)]);
        let id = format!("{}_{name}_{}", task.id, endpoint.port);
        let registration = Registration {
            host: host_of(task),
            tags: distinct(tags),
            name,
            address: endpoint.address.to_string(),
            port: endpoint.port,
            checks: checks.clone(),
            is_ready: true,
            needs_agent: false,
        };
        Some(registration.into_entry(id))
    };
    ports.into_iter().filter_map(entry).collect()
}

fn endpoint<'a>(app: &Service, task: &'a Task, index: usize) -> Option<&'a Endpoint> {
    let mut protocols = app.ports.get(index)?.protocols.iter();
    protocols.find_map(|it| task.endpoint(app, index, *it))
}

/// Replaces `{port:NAME}` with the number of the task's port of that name.
fn with_ports(tag: &str, task: &Task) -> String {
    let ports = task.endpoints.iter();
    let ports = ports.filter_map(|it| Some((it.name.as_ref()?, it.port)));
    ports.fold(tag.to_owned(), |tag, (name, port)| {
        tag.replace(&format!("{{port:{name}}}"), &port.to_string())
    })
}

/// Translates one of Marathon's health checks.
fn check(options: &Options, app: &Service, task: &Task, definition: &Value) -> Option<Check> {
    let protocol = definition["protocol"].as_str().unwrap_or("HTTP");
    let mut ignored = options.ignored_healthchecks.iter();
    if ignored.any(|it| it.eq_ignore_ascii_case(protocol)) {
        return None;
    }
    let target = || match definition["port"].as_u64() {
        Some(port) => Some(SocketAddr::new(
            *task.addresses.first()?,
            port.try_into().ok()?,
        )),
        None => {
            let index = definition["portIndex"].as_u64().unwrap_or(0);
            // The index is that of the task's own version.
            let mut endpoints = task.endpoints.iter();
            endpoints
                .find(|it| it.index as u64 == index)
                .map(Endpoint::socket_address)
        }
    };
    let path = definition["path"].as_str().unwrap_or_default();
    let path = path.strip_prefix('/').unwrap_or(path);
    let protocol = protocol.trim_start_matches("MESOS_");
    let kind = match protocol {
        "HTTP" => CheckKind::Http(format!("http://{}/{path}", target()?)),
        "HTTPS" => CheckKind::Http(format!("https://{}/{path}", target()?)),
        "TCP" => CheckKind::Tcp(target()?.to_string()),
        "COMMAND" if options.script_checks => CheckKind::shell(with_variables(
            definition["command"]["value"].as_str()?,
            app,
            task,
        )),
        _ => return None,
    };
    let seconds = |key: &str, default| format!("{}s", definition[key].as_u64().unwrap_or(default));
    Some(Check {
        kind,
        interval: Some(seconds("intervalSeconds", 60)),
        timeout: Some(seconds("timeoutSeconds", 20)),
        // Marathon's checks accept any certificate too.
        skip_verify: protocol == "HTTPS",
    })
}

/// Replaces `$HOST`, `$PORT` and `$PORTn`, which the Consul agent's environment lacks.
fn with_variables(command: &str, app: &Service, task: &Task) -> String {
    static VARIABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\$(?:(\w+)|\{(\w+)\})").expect("the pattern is valid"));
    let value = |name: &str| match name {
        "HOST" => Some(task.addresses.first()?.to_string()),
        "PORT" => Some(endpoint(app, task, 0)?.port.to_string()),
        _ => Some(
            endpoint(app, task, name.strip_prefix("PORT")?.parse().ok()?)?
                .port
                .to_string(),
        ),
    };
    let replace = |found: &Captures| {
        let (whole, [name]) = found.extract();
        value(name).unwrap_or_else(|| whole.to_owned())
    };
    VARIABLE.replace_all(command, replace).into_owned()
}
