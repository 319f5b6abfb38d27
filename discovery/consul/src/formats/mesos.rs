//! The services of mesos-consul: masters, agents and the tasks of every framework.

use super::{distinct, host_of, list};
use crate::{
    Options,
    entry::{Check, CheckKind, Entry, Host, Registration},
};
use regex::Regex;
use std::net::IpAddr;
use tepui_endpoints::{Address, Agent, EndpointState, Labels, Masters, Service, Task};

const CHECK_INTERVAL: &str = "10s";

pub(super) fn masters(options: &Options, masters: &Masters) -> Vec<Entry> {
    let entry = |master: &Address| {
        let roles: &[&str] =
            if (&master.host, master.port) == (&masters.leader.host, masters.leader.port) {
                &["leader", "master"]
            } else {
                &["master"]
            };
        let host = Host {
            name: master.host.clone(),
            // For a name, Consul's DNS answers with an alias that it cannot resolve.
            address: master
                .ip
                .map_or_else(|| master.host.clone(), |it| it.to_string()),
        };
        let registration = Registration {
            // The table lists a master whether or not it responds.
            needs_agent: true,
            ..server(
                options,
                host,
                master.port,
                roles,
                "master",
                masters.uses_tls,
            )
        };
        let (prefix, name) = (&options.service_id_prefix, &options.service_name);
        registration.into_entry(format!("{prefix}:{name}:{}:{}", master.host, master.port))
    };
    masters.members.iter().map(entry).collect()
}

pub(super) fn agent(options: &Options, agent: &Agent, uses_tls: bool) -> Entry {
    let host = Host {
        name: agent.host.clone(),
        address: agent.address.to_string(),
    };
    let (prefix, name) = (&options.service_id_prefix, &options.service_name);
    server(
        options,
        host,
        agent.port,
        &["agent", "follower"],
        "slave(1)",
        uses_tls,
    )
    .into_entry(format!("{prefix}:{name}:{}:{}", agent.id, agent.host))
}

fn server(
    options: &Options,
    host: Host,
    port: u16,
    roles: &[&str],
    process: &str,
    uses_tls: bool,
) -> Registration {
    let suffixed = |role| list(&options.service_tags).map(move |it| format!("{role}.{it}"));
    let mut tags = distinct(roles.iter().flat_map(suffixed));
    if tags.is_empty() {
        tags = distinct(roles.iter().copied());
    }
    let address = format!("{}:{port}", bracketed(&host.address));
    let check = if uses_tls {
        // Consul may lack the certificates for an HTTPS check.
        CheckKind::Tcp(address)
    } else {
        CheckKind::Http(format!("http://{address}/{process}/health"))
    };
    Registration {
        name: options.service_name.clone(),
        address: host.address.clone(),
        host,
        port,
        tags,
        checks: vec![check.every(Some(CHECK_INTERVAL.to_owned()))],
        is_ready: true,
        needs_agent: false,
    }
}

pub(super) fn task(options: &Options, service: &Service, task: &Task) -> Vec<Entry> {
    let (labels, (_, check_labels)) = (task.labels(service), task.checks(service));
    let name = labels.get("overrideTaskName").filter(|it| !it.is_empty());
    let name = clean_name(name.unwrap_or(&task.name), &options.group_separator);
    let is_listed = match task.state {
        EndpointState::Ready => true,
        // A check keeps the task out of Consul's answers until it passes.
        EndpointState::Starting => check(options, check_labels, "", 0).is_some(),
        EndpointState::Draining | EndpointState::Unreachable => false,
    };
    if !is_listed
        || !is_allowed(&name, &options.whitelist, &options.blacklist)
        || !is_allowed(
            &service.framework,
            &options.fw_whitelist,
            &options.fw_blacklist,
        )
    {
        return Vec::new();
    }

    let rules = options.task_tag.iter();
    let rules = rules.filter(|it| name.contains(&it.pattern));
    let tags: Vec<_> = tags_label(labels)
        .chain(rules.flat_map(|it| list(&it.tags)))
        .collect();
    let (prefix, agent) = (&options.service_id_prefix, task.host_address);
    let entry = |position: usize, address: IpAddr, port: u16, port_tags: Vec<&str>| {
        let name = match position {
            0 => name.clone(),
            _ => format!("{name}-port{}", position + 1),
        };
        let address = match options.mesos_ip_order.first().map(String::as_str) {
            Some("host") => agent.to_string(),
            _ => address.to_string(),
        };
        let id = match port {
            0 => format!("{prefix}:{agent}-{name}:{address}"),
            _ => format!("{prefix}:{agent}:{name}:{address}:{port}"),
        };
        let check = check(options, check_labels, &address, port);
        // A script is meant for the task's own host.
        let is_remote = |it: &Check| !matches!(it.kind, CheckKind::Script(_));
        let registration = Registration {
            host: host_of(task),
            name,
            address,
            port,
            tags: distinct(tags.iter().copied().chain(port_tags)),
            needs_agent: check.as_ref().is_some_and(is_remote),
            checks: check.into_iter().collect(),
            is_ready: task.state == EndpointState::Ready,
        };
        registration.into_entry(id)
    };

    let mut entries = Vec::new();
    // A port with two protocols takes two positions, as it does in `DiscoveryInfo`.
    for (position, endpoint) in task.endpoints.iter().enumerate() {
        if let Some(port_name) = endpoint.name.as_deref().filter(|it| !it.is_empty()) {
            let tags = [port_name].into_iter().chain(tags_label(&endpoint.labels));
            entries.push(entry(
                position,
                endpoint.address,
                endpoint.port,
                tags.collect(),
            ));
        }
    }
    let selected = options.service_port_label.as_ref();
    let selected = selected.and_then(|it| labels.get(it).filter(|it| !it.is_empty()));
    // Host ports need not be allocated in ascending order, and `NAME` must be the first declared one.
    let mut host_ports = task.host_ports.clone();
    host_ports.sort_by_key(|port| {
        let declared = task
            .endpoints
            .iter()
            .find(|it| it.port == *port && it.address == agent);
        declared.map_or(usize::MAX, |it| it.index)
    });
    for (position, port) in host_ports.iter().enumerate() {
        if selected.is_none_or(|it| list(it).any(|index| index.parse() == Ok(position))) {
            entries.push(entry(position, agent, *port, Vec::new()));
        }
    }
    if entries.is_empty() {
        let address = task.addresses.first().copied().unwrap_or(agent);
        entries.push(entry(0, address, 0, Vec::new()));
    }
    entries
}

fn clean_name(name: &str, separator: &str) -> String {
    let name = name.replace(|it: char| !it.is_ascii_alphanumeric() && it != '_', "-");
    name.replace('_', separator).to_lowercase()
}

fn is_allowed(name: &str, whitelist: &[Regex], blacklist: &[Regex]) -> bool {
    let matches = |list: &[Regex]| list.iter().any(|it| it.is_match(name));
    (whitelist.is_empty() || matches(whitelist)) && !matches(blacklist)
}

fn tags_label(labels: &Labels) -> impl Iterator<Item = &str> {
    list(labels.get("tags").map_or("", String::as_str))
}

fn bracketed(address: &str) -> String {
    if address.contains(':') {
        format!("[{address}]")
    } else {
        address.to_owned()
    }
}

/// Returns the check that the `check_*` labels define.
fn check(options: &Options, labels: &Labels, address: &str, port: u16) -> Option<Check> {
    let label = |key: &str| {
        let mut labels = labels.iter();
        let found = labels.find(|it| it.0.eq_ignore_ascii_case(key) && !it.1.is_empty());
        found.map(|it| it.1.as_str())
    };
    let expanded = |key, host: &str| {
        let text = label(key)?.replace("{host}", host);
        Some(text.replace("{port}", &port.to_string()))
    };
    let host = bracketed(address);
    let script = expanded("check_script", address).filter(|_| options.script_checks);
    let periodic = (expanded("check_http", &host).map(CheckKind::Http))
        .or(expanded("check_tcp", &host).map(CheckKind::Tcp))
        .or(script.map(CheckKind::shell));
    let interval = label("check_interval").unwrap_or(CHECK_INTERVAL);
    match periodic {
        Some(kind) => Some(kind.every(Some(interval.to_owned()))),
        None => label("check_ttl").map(|it| CheckKind::Ttl(it.to_owned()).every(None)),
    }
}
