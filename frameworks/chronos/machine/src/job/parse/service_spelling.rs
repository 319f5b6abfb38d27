//! Reads the fields that a job may spell as a service does. They are stored and returned in Chronos'
//! spelling, which also wins if a definition has both.

use super::{container::parse_key_value, fields::FieldReader};
use crate::job::{
    ContainerEngine, EnvironmentVariable, JobContainer, JobNetwork, JobNetworkMode, KeyValuePair,
};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The network on which a bridged container of type `MESOS` runs.
const BRIDGE_NETWORK: &str = "mesos-bridge";

#[derive(Clone, Copy, PartialEq, Eq)]
enum NetworkMode {
    Container,
    Bridge,
    Host,
}

/// Reads `command`, or else `cmd`.
pub(super) fn parse_command(fields: &mut FieldReader<'_, '_>) -> String {
    let has_cmd = fields.is_set("cmd");
    if has_cmd && !fields.has("command") {
        return fields.string("cmd", "");
    }
    if has_cmd {
        fields.warn("cmd", "ignored because the job has command");
    }
    fields.string("command", "")
}

/// Applies `container.docker`. `fields` reads the container.
pub(super) fn apply_docker(fields: &mut FieldReader<'_, '_>, container: &mut JobContainer) {
    if fields.has("image") {
        if fields.is_set("docker") {
            fields.warn("docker", "ignored because the container has image");
        }
        return;
    }
    fields.object("docker", |docker| {
        container.image = docker.required_string("image");
        container.force_pull_image |= docker.strict_boolean("forcePullImage");
        let parameters = docker.objects("parameters", parse_key_value);
        container.parameters.extend(parameters);
    });
}

/// Adds the variables of `env` that `variables` lacks. A value is a string, or `{secret: NAME}` with a
/// name from `secrets`.
pub(super) fn add_env(fields: &mut FieldReader<'_, '_>, variables: &mut Vec<EnvironmentVariable>) {
    let secrets = fields.map_or_ignore("secrets");
    let named: BTreeSet<String> = variables.iter().map(|known| known.name.clone()).collect();
    for (name, given) in fields.map_or_ignore("env").into_iter().flatten() {
        let field = format!("env.{name}");
        if named.contains(name) {
            fields.warn(&field, "ignored because environmentVariables has it");
            continue;
        }
        match read_variable(name, given, secrets) {
            Ok(variable) => variables.push(variable),
            Err(message) => fields.reject(&field, message),
        }
    }
}

fn read_variable(
    name: &str,
    given: &Value,
    secrets: Option<&Map<String, Value>>,
) -> Result<EnvironmentVariable, String> {
    let (value, secret) = match (given, given["secret"].as_str()) {
        (Value::String(text), _) => (text.clone(), None),
        (Value::Number(_) | Value::Bool(_), _) => (given.to_string(), None),
        (_, Some(secret)) => {
            let source = secrets.and_then(|declared| declared.get(secret)?["source"].as_str());
            let source = source.filter(|source| !source.is_empty()).ok_or_else(|| {
                format!(
                    "the secret '{secret:.100}' is not declared; add it to secrets, with a source"
                )
            })?;
            (
                String::new(),
                Some(source.trim_start_matches('/').to_owned()),
            )
        }
        _ => return Err("expected a string, or {secret: NAME}".to_owned()),
    };
    Ok(EnvironmentVariable {
        name: name.to_owned(),
        value,
        secret,
    })
}

/// Applies `networks` to the job's container.
pub(super) fn apply_networks(
    fields: &mut FieldReader<'_, '_>,
    container: Option<&mut JobContainer>,
) {
    if !fields.is_list_with_subfield("networks", &["mode", "name"]) {
        return;
    }
    let networks = fields.objects("networks", parse_network);
    let is_named = |(mode, _): &(NetworkMode, JobNetwork)| *mode == NetworkMode::Container;
    let Some((mode, _)) = networks.first() else {
        return;
    };
    if networks.len() > 1 && !networks.iter().all(is_named) {
        return fields.reject(
            "networks",
            "only networks of the mode container can be combined",
        );
    }
    let mode = *mode;
    let container = match container {
        _ if mode == NetworkMode::Host => return,
        Some(container) => container,
        None => return fields.reject("networks", "a job needs an image to join a network"),
    };
    if container.network != JobNetworkMode::Host
        || container.network_name.is_some()
        || !container.network_infos.is_empty()
    {
        return fields.warn(
            "networks",
            "ignored because the container names its network",
        );
    }
    if container.engine == ContainerEngine::Docker && networks.len() > 1 {
        return fields.reject(
            "networks",
            "a container of type DOCKER joins only one network",
        );
    }
    if (mode, container.engine) == (NetworkMode::Bridge, ContainerEngine::Docker) {
        container.network = JobNetworkMode::Bridge;
    } else {
        container.network = JobNetworkMode::User;
        container.network_infos = networks.into_iter().map(|(_, network)| network).collect();
    }
}

fn parse_network(fields: &mut FieldReader<'_, '_>) -> (NetworkMode, JobNetwork) {
    let modes = [
        ("container", NetworkMode::Container),
        ("container/bridge", NetworkMode::Bridge),
        ("host", NetworkMode::Host),
    ];
    let mode = fields.strict_keyword("mode", &modes);
    let mode = mode.unwrap_or(NetworkMode::Container);
    let name = fields.strict_string("name");
    match (mode, &name) {
        (NetworkMode::Container, None) => fields.reject("name", "is missing"),
        (NetworkMode::Bridge | NetworkMode::Host, Some(_)) => {
            fields.reject("name", "needs the mode container");
        }
        _ => {}
    }
    let labels = fields.map_or_ignore("labels").into_iter().flatten();
    let labels = labels.map(|(key, value)| KeyValuePair {
        key: key.clone(),
        value: super::coerce::to_string(value).0,
    });
    let network = JobNetwork {
        name: name.unwrap_or_else(|| BRIDGE_NETWORK.to_owned()),
        protocol: None,
        labels: labels.collect(),
        port_mappings: Vec::new(),
    };
    (mode, network)
}
