//! Checks, as clients read them.

use super::{some, word};
use crate::definition::{
    Check, CheckKind, Command, HealthCheck, HealthProtocol, PortRef, ReadinessCheck, Scheme,
    parse::SCHEMES,
};
use serde::{Serialize, Serializer, ser::SerializeMap};

impl Serialize for HealthCheck {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        let (protocol, ipv6, port) = match &self.protocol {
            HealthProtocol::Http {
                mesos,
                scheme,
                path,
                port,
                ipv6,
            } => {
                some(&mut map, "path", path)?;
                // Whatever was said: Marathon does not keep it, and clients skip such answers anyway.
                some(&mut map, "ignoreHttp1xx", &(!mesos).then_some(false))?;
                let protocol = match (mesos, scheme) {
                    (true, Scheme::Http) => "MESOS_HTTP",
                    (true, Scheme::Https) => "MESOS_HTTPS",
                    (false, Scheme::Http) => "HTTP",
                    (false, Scheme::Https) => "HTTPS",
                };
                (protocol, *ipv6, *port)
            }
            HealthProtocol::Tcp { mesos, port, ipv6 } => {
                let protocol = if *mesos { "MESOS_TCP" } else { "TCP" };
                (protocol, *ipv6, *port)
            }
            HealthProtocol::Command(line) => {
                map.serialize_entry("command", &Line { value: line })?;
                ("COMMAND", false, PortRef::default())
            }
        };
        port.write(&mut map)?;
        map.serialize_entry("protocol", protocol)?;
        map.serialize_entry("ipProtocol", if ipv6 { "IPv6" } else { "IPv4" })?;
        map.serialize_entry("gracePeriodSeconds", &self.grace_seconds)?;
        map.serialize_entry("intervalSeconds", &self.interval_seconds)?;
        map.serialize_entry("timeoutSeconds", &self.timeout_seconds)?;
        map.serialize_entry("delaySeconds", &self.delay_seconds)?;
        map.serialize_entry("maxConsecutiveFailures", &self.max_failures)?;
        map.end()
    }
}

#[derive(Serialize)]
struct Line<'a> {
    value: &'a str,
}

impl PortRef {
    fn write<M: SerializeMap>(self, to: &mut M) -> Result<(), M::Error> {
        some(to, "port", &self.number)?;
        some(to, "portIndex", &self.index)
    }
}

impl Serialize for ReadinessCheck {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(8))?;
        map.serialize_entry("name", &self.name)?;
        map.serialize_entry("protocol", word(SCHEMES, self.scheme))?;
        map.serialize_entry("path", &self.path)?;
        map.serialize_entry("portName", &self.port_name)?;
        map.serialize_entry("intervalSeconds", &self.interval_seconds)?;
        map.serialize_entry("timeoutSeconds", &self.timeout_seconds)?;
        map.serialize_entry("httpStatusCodesForReady", &self.ready_statuses)?;
        map.serialize_entry("preserveLastResponse", &self.keeps_response)?;
        map.end()
    }
}

impl Serialize for Check {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        match &self.kind {
            CheckKind::Http { port, path } => {
                let (port, path, scheme) = (*port, path.as_deref(), Some(Scheme::Http));
                map.serialize_entry("http", &Asked { port, path, scheme })?;
            }
            CheckKind::Tcp { port } => {
                let (port, path, scheme) = (*port, None, None);
                map.serialize_entry("tcp", &Asked { port, path, scheme })?;
            }
            CheckKind::Command(command) => map.serialize_entry("exec", &Run { command })?,
        }
        map.serialize_entry("intervalSeconds", &self.interval_seconds)?;
        map.serialize_entry("timeoutSeconds", &self.timeout_seconds)?;
        map.serialize_entry("delaySeconds", &self.delay_seconds)?;
        map.end()
    }
}

/// What is asked of a port.
struct Asked<'a> {
    port: PortRef,
    path: Option<&'a str>,
    scheme: Option<Scheme>,
}

impl Serialize for Asked<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        self.port.write(&mut map)?;
        some(&mut map, "path", &self.path)?;
        some(&mut map, "scheme", &self.scheme.map(|it| word(SCHEMES, it)))?;
        map.end()
    }
}

#[derive(Serialize)]
struct Run<'a> {
    command: &'a Command,
}

impl Serialize for Command {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(1))?;
        match self {
            Command::Shell(line) => map.serialize_entry("shell", line)?,
            Command::Argv(argv) => map.serialize_entry("argv", argv)?,
        }
        map.end()
    }
}
