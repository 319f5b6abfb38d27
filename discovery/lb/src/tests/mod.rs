//! Tests of the decisions, and of the balancer with a real HAProxy.

mod certificates;
mod connections;
mod decisions;
mod haproxy;
mod releases;
mod rig;
mod routing;

use crate::Options;
use clap::Parser;
use std::net::Ipv4Addr;
use tepui_endpoints::{
    Endpoint, EndpointState, NetworkMode, Protocol, RouteSummary, Service, ServicePort, Task,
};

fn options(flags: &str) -> Options {
    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }
    Command::parse_from(std::iter::once("lb").chain(flags.split_whitespace())).options
}

/// Returns an app of the group `external` with one port. Keys are given without `HAPROXY_`.
fn app(name: &str, service_port: u16, labels: &[(&str, &str)]) -> Service {
    let labels = [("GROUP", "external")].iter().chain(labels);
    Service {
        key: name.into(),
        name: name.to_owned(),
        is_app: true,
        version: Some("2020".to_owned()),
        labels: labels
            .map(|(key, value)| (format!("HAPROXY_{key}"), value.to_string()))
            .collect(),
        ports: vec![ServicePort {
            protocols: vec![Protocol::Tcp],
            service_port: Some(service_port),
            ..ServicePort::default()
        }],
        ..Service::default()
    }
}

/// Returns an app without labels, with `routes` such as `a.test/api` to its port.
fn routed(name: &str, service_port: u16, routes: &[&str]) -> Service {
    let route = |text: &&str| {
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        RouteSummary {
            https: false,
            host: host.to_owned(),
            path: Some(path.to_owned()).filter(|it| !it.is_empty()),
            port_index: Some(0),
        }
    };
    Service {
        labels: Default::default(),
        routes: routes.iter().map(route).collect(),
        ..app(name, service_port, &[])
    }
}

/// Returns a task that has a check and a port on the loopback address.
fn task(service: &str, id: &str, port: u16, state: EndpointState) -> Task {
    let address = Ipv4Addr::LOCALHOST.into();
    Task {
        service: service.into(),
        id: id.into(),
        name: service.to_owned(),
        discovery_name: None,
        state,
        since: 0,
        is_checked: true,
        agent_id: "agent".into(),
        host: "localhost".to_owned(),
        host_address: address,
        network: NetworkMode::Host,
        addresses: vec![address],
        host_ports: vec![port],
        endpoints: vec![Endpoint {
            index: 0,
            name: None,
            protocol: Protocol::Tcp,
            address,
            port,
            labels: Default::default(),
        }],
        labels: Default::default(),
        version: None,
        index: None,
        inner_addresses: Box::default(),
        launched_at: 0,
        user: "".into(),
    }
}

fn unchecked(task: Task) -> Task {
    Task {
        is_checked: false,
        ..task
    }
}
