//! Serializes health checks, readiness checks and report-only checks as Marathon JSON.

use super::{enum_name, serialize_if_some};
use crate::definition::{
    Check, CheckCommand, CheckKind, HealthCheck, HealthProtocol, HttpScheme, PortRef,
    ReadinessCheck, parse::SCHEMES,
};
use serde::{Serialize, Serializer, ser::SerializeMap};

impl Serialize for HealthCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let HealthCheck {
            protocol,
            grace_seconds,
            interval_seconds,
            timeout_seconds,
            delay_seconds,
            max_failures,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        let (protocol, ipv6, port) = match protocol {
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
        map.serialize_entry("gracePeriodSeconds", grace_seconds)?;
        map.serialize_entry("intervalSeconds", interval_seconds)?;
        map.serialize_entry("timeoutSeconds", timeout_seconds)?;
        map.serialize_entry("delaySeconds", delay_seconds)?;
        map.serialize_entry("maxConsecutiveFailures", max_failures)?;
        map.end()
    }
}

#[derive(Serialize)]
struct HealthCommandJson<'a> {
    value: &'a str,
}

impl PortRef {
    fn serialize_fields<M: SerializeMap>(self, map: &mut M) -> Result<(), M::Error> {
        let PortRef { number, index } = &self;
        serialize_if_some(map, "port", number)?;
        serialize_if_some(map, "portIndex", index)
    }
}

impl Serialize for ReadinessCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ReadinessCheck {
            name,
            scheme,
            path,
            port_name,
            interval_seconds,
            timeout_seconds,
            ready_statuses,
            preserve_last_response,
        } = self;
        let mut map = serializer.serialize_map(Some(8))?;
        map.serialize_entry("name", name)?;
        map.serialize_entry("protocol", enum_name(SCHEMES, *scheme))?;
        map.serialize_entry("path", path)?;
        map.serialize_entry("portName", port_name)?;
        map.serialize_entry("intervalSeconds", interval_seconds)?;
        map.serialize_entry("timeoutSeconds", timeout_seconds)?;
        map.serialize_entry("httpStatusCodesForReady", ready_statuses)?;
        map.serialize_entry("preserveLastResponse", preserve_last_response)?;
        map.end()
    }
}

impl Serialize for Check {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Check {
            kind,
            interval_seconds,
            timeout_seconds,
            delay_seconds,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        match kind {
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
        map.serialize_entry("intervalSeconds", interval_seconds)?;
        map.serialize_entry("timeoutSeconds", timeout_seconds)?;
        map.serialize_entry("delaySeconds", delay_seconds)?;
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
