//! Reads the records of an app or pod: its definitions, and which of them is current.

use crate::services::pod;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeMap};

/// Returns the version in a record under [`APPS`](crate::services::keys::APPS).
pub fn current_version(value: &[u8]) -> Option<String> {
    let record: Value = serde_json::from_slice(value).ok()?;
    record["version"].as_str().map(str::to_owned)
}

/// Formats a version, given in milliseconds since the Unix epoch, as the Marathon API does.
pub fn format_version(version_ms: i64) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(version_ms).ok()?;
    Some(format!("{time:.3}"))
}

/// Reverses [`format_version`].
pub fn parse_version(version: &str) -> Option<i64> {
    Some(version.parse::<jiff::Timestamp>().ok()?.as_millisecond())
}

/// Returns the version of the definition that a task was launched with.
pub fn definition_version(task: &tepui_model::wire::TaskInfo) -> Option<&str> {
    let of_executor = task.executor.as_ref().and_then(|it| it.command.as_ref());
    let environment = task
        .command
        .as_ref()
        .or(of_executor)?
        .environment
        .as_ref()?;
    // `--env_vars_prefix` may precede the name.
    let mut variables = environment.variables.iter();
    let variable = variables.find(|it| it.name.ends_with(crate::services::VERSION_VARIABLE))?;
    variable.value.as_deref()
}

/// The fields of a definition that affect its endpoints. A pod is described in an app's terms.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefinitionSummary {
    /// The desired number of instances.
    pub instances: u32,
    /// The service's labels.
    pub labels: BTreeMap<String, String>,
    /// The user that its tasks run as, if not the framework's.
    pub user: Option<String>,
    /// The definition's version.
    pub version: Option<String>,
    /// The health checks, as in the Marathon API.
    pub health_checks: Vec<Value>,
    networks: Value,
    autoscale: Value,
    routes: Value,
    port_definitions: Option<Vec<PortSummary>>,
    container: Option<ContainerPorts>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerPorts {
    port_mappings: Option<Vec<PortSummary>>,
}

/// A port definition, a port mapping or a pod's endpoint.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortSummary {
    /// The port's name.
    pub name: Option<String>,
    /// `tcp` (the default), `udp` or `udp,tcp`.
    pub protocol: Option<String>,
    /// The port of the balancers, or 0 for none.
    #[serde(alias = "port")]
    pub service_port: u32,
    /// The port's labels.
    pub labels: BTreeMap<String, String>,
    container_port: Option<u32>,
}

/// A public address of a service. Its text is unchecked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSummary {
    /// A host name, or a wildcard such as `*.example.org`.
    pub host: String,
    /// A prefix of whole path segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The index of the service's port, or `None` if it has no such port.
    pub port_index: Option<usize>,
    /// Whether it wants a certificate, and its HTTP requests redirected.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub https: bool,
}

/// The record of a pod. It does not parse as an app's.
#[derive(Deserialize)]
struct PodRecord {
    pod: Value,
}

impl DefinitionSummary {
    /// Returns the JSON text of an app or pod, and its fields.
    pub fn parse(value: &[u8]) -> Option<(Cow<'_, str>, DefinitionSummary)> {
        let text = std::str::from_utf8(value).ok()?;
        if let Ok(app) = serde_json::from_str(text) {
            return Some((text.into(), app));
        }
        let PodRecord { pod } = serde_json::from_str(text).ok()?;
        let app = serde_json::from_value(pod::as_app(&pod)).ok()?;
        Some((pod.to_string().into(), app))
    }

    /// Returns the version in milliseconds since the Unix epoch, as instances have it.
    pub fn version_ms(&self) -> Option<i64> {
        parse_version(self.version.as_ref()?)
    }

    /// Returns the names of its container networks.
    pub fn network_names(&self) -> Vec<String> {
        let networks = self.networks.as_array().into_iter().flatten();
        let names = networks.filter_map(|network| network["name"].as_str());
        names.map(str::to_owned).collect()
    }

    /// Returns the ports, in definition order.
    pub fn ports(&self) -> &[PortSummary] {
        let mappings = || self.container.as_ref()?.port_mappings.as_deref();
        self.port_definitions
            .as_deref()
            .or_else(mappings)
            .unwrap_or_default()
    }

    /// Returns the routes, in definition order.
    pub fn routes(&self) -> Vec<RouteSummary> {
        let route = |route: &Value| {
            let is_meant = |port: &PortSummary| match &route["port"] {
                Value::Null => true,
                Value::String(name) => port.name.as_ref() == Some(name),
                number => *number == port.container_port.unwrap_or(port.service_port),
            };
            RouteSummary {
                host: route["host"].as_str().unwrap_or_default().to_owned(),
                path: route["path"].as_str().map(str::to_owned),
                port_index: self.ports().iter().position(is_meant),
                https: route["https"] == true,
            }
        };
        let routes = self.routes.as_array().into_iter().flatten();
        routes.map(route).collect()
    }

    /// Returns whether the service is scaled by the request rate that balancers report.
    pub fn needs_request_rate(&self) -> bool {
        self.autoscale["requestsPerSecond"].is_number()
    }
}
