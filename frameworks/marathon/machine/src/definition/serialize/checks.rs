//! Serializes health checks, readiness checks and report-only checks as Marathon JSON.

use super::{enum_name, serialize_if_some};
use crate::definition::{
    Check, CheckCommand, CheckKind, HealthCheck, HealthProtocol, HttpScheme, PortRef,
    ReadinessCheck, parse::SCHEMES,
};
use serde::{Serialize, Serializer, ser::SerializeMap};

impl Serialize for HealthCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        let (protocol, ipv6, port) = match &self.protocol {
            HealthProtocol::Http {
                mesos,
                scheme,
                path,
                port,
                ipv6,
            } => {
                serialize_if_some(&mut map, "path", path)?;
                // Always `false`, regardless of the request: Marathon does not store the value, and
                // HTTP clients skip 1xx responses anyway.
                serialize_if_some(&mut map, "ignoreHttp1xx", &(!mesos).then_some(false))?;
                let protocol = match (mesos, scheme) {
                    (true, HttpScheme::Http) => "MESOS_HTTP",
                    (true, HttpScheme::Https) => "MESOS_HTTPS",
                    (false, HttpScheme::Http) => "HTTP",
                    (false, HttpScheme::Https) => "HTTPS",
                };
                (protocol, *ipv6, *port)
            }
            HealthProtocol::Tcp { mesos, port, ipv6 } => {
                let protocol = if *mesos { "MESOS_TCP" } else { "TCP" };
                (protocol, *ipv6, *port)
            }
            HealthProtocol::Command(line) => {
                map.serialize_entry("command", &HealthCommandJson { value: line })?;
                ("COMMAND", false, PortRef::default())
            }
            HealthProtocol::Argv(argv) => {
                let value = &argv.join(" ");
                map.serialize_entry("command", &HealthCommandJson { value })?;
                ("COMMAND", false, PortRef::default())
            }
        };
        port.serialize_fields(&mut map)?;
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
struct HealthCommandJson<'a> {
    value: &'a str,
}

impl PortRef {
    fn serialize_fields<M: SerializeMap>(self, map: &mut M) -> Result<(), M::Error> {
        serialize_if_some(map, "port", &self.number)?;
        serialize_if_some(map, "portIndex", &self.index)
    }
}

impl Serialize for ReadinessCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(8))?;
        map.serialize_entry("name", &self.name)?;
        map.serialize_entry("protocol", enum_name(SCHEMES, self.scheme))?;
        map.serialize_entry("path", &self.path)?;
        map.serialize_entry("portName", &self.port_name)?;
        map.serialize_entry("intervalSeconds", &self.interval_seconds)?;
        map.serialize_entry("timeoutSeconds", &self.timeout_seconds)?;
        map.serialize_entry("httpStatusCodesForReady", &self.ready_statuses)?;
        map.serialize_entry("preserveLastResponse", &self.preserve_last_response)?;
        map.end()
    }
}

impl Serialize for Check {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match &self.kind {
            CheckKind::Http { port, path } => {
                let (port, path, scheme) = (*port, path.as_deref(), Some(HttpScheme::Http));
                map.serialize_entry("http", &PortCheckJson { port, path, scheme })?;
            }
            CheckKind::Tcp { port } => {
                let (port, path, scheme) = (*port, None, None);
                map.serialize_entry("tcp", &PortCheckJson { port, path, scheme })?;
            }
            CheckKind::Command(command) => {
                map.serialize_entry("exec", &ExecCheckJson { command })?
            }
        }
        map.serialize_entry("intervalSeconds", &self.interval_seconds)?;
        map.serialize_entry("timeoutSeconds", &self.timeout_seconds)?;
        map.serialize_entry("delaySeconds", &self.delay_seconds)?;
        map.end()
    }
}

/// The `http` or `tcp` object of a report-only check.
struct PortCheckJson<'a> {
    port: PortRef,
    path: Option<&'a str>,
    scheme: Option<HttpScheme>,
}

impl Serialize for PortCheckJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.port.serialize_fields(&mut map)?;
        serialize_if_some(&mut map, "path", &self.path)?;
        serialize_if_some(
            &mut map,
            "scheme",
            &self.scheme.map(|it| enum_name(SCHEMES, it)),
        )?;
        map.end()
    }
}

#[derive(Serialize)]
struct ExecCheckJson<'a> {
    command: &'a CheckCommand,
}

impl Serialize for CheckCommand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(1))?;
        match self {
            CheckCommand::Shell(line) => map.serialize_entry("shell", line)?,
            CheckCommand::Argv(argv) => map.serialize_entry("argv", argv)?,
        }
        map.end()
    }
}
