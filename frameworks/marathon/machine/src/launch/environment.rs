//! Builds a task's environment from the app's `env` and the variables generated for every task.

use super::{LaunchContext, MissingSecret, ports::AssignedPort, resolve_secret};
use crate::definition::EnvValue;
use std::collections::BTreeMap;
use tepui_model::wire::{Environment, environment::Variable};

/// A label is omitted if its value or its prefixed name reaches this length.
const MAX_LABEL_LENGTH: usize = 512;
const LABEL_PREFIX: &str = "MARATHON_APP_LABEL_";

/// Builds the environment. Variables from the app definition override generated ones.
pub(super) fn build_environment(
    launch: &LaunchContext<'_>,
    ports: &[AssignedPort<'_>],
) -> Result<Environment, MissingSecret> {
    let prefix = launch.settings.env_prefix.as_deref().unwrap_or_default();
    let generated = generated_variables(launch, ports).into_iter();
    let generated = generated.map(|(name, value)| (format!("{prefix}{name}"), value));
    let mut variables: BTreeMap<String, Variable> = generated
        .map(|(name, value)| (name.clone(), value_variable(name, value)))
        .collect();
    for (name, value) in &launch.app.env {
        let variable = match value {
            EnvValue::Literal(text) => value_variable(name.clone(), text.clone()),
            EnvValue::Secret(secret_name) => Variable {
                name: name.clone(),
                r#type: Some(tepui_model::wire::environment::variable::Type::Secret as i32),
                secret: Some(resolve_secret(launch, secret_name)?),
                value: None,
            },
        };
        variables.insert(name.clone(), variable);
    }
    Ok(Environment {
        variables: variables.into_values().collect(),
    })
}

fn value_variable(name: String, value: String) -> Variable {
    Variable {
        name,
        value: Some(value),
        ..Variable::default()
    }
}

fn generated_variables(
    launch: &LaunchContext<'_>,
    ports: &[AssignedPort<'_>],
) -> BTreeMap<String, String> {
    let app = launch.app;
    let mut variables = BTreeMap::new();
    let mut set = |name: &str, value: String| drop(variables.insert(name.to_owned(), value));
    set("HOST", launch.hostname.to_owned());
    set("MESOS_TASK_ID", launch.task_id.clone());
    set("MARATHON_APP_ID", app.id.to_string());
    set("MARATHON_APP_VERSION", app.version.to_string());
    // Formatted like Java doubles: `16.0`.
    set("MARATHON_APP_RESOURCE_CPUS", format!("{:?}", app.cpus));
    set("MARATHON_APP_RESOURCE_MEM", format!("{:?}", app.mem));
    set("MARATHON_APP_RESOURCE_DISK", format!("{:?}", app.disk));
    set("MARATHON_APP_RESOURCE_GPUS", app.gpus.to_string());
    let container = app.container.as_ref();
    if let Some(docker) = container.and_then(|it| it.docker.as_ref()) {
        set("MARATHON_APP_DOCKER_IMAGE", docker.image.clone());
    }
    if let Some(enforces) = launch.enforces_role {
        set("MARATHON_APP_ENFORCE_GROUP_ROLE", enforces.to_string());
    }
    variables.extend(label_variables(&app.labels));
    variables.extend(port_variables(ports));
    variables
}

/// Returns the port variables: `PORT0`, `PORT_8080`, `PORT_WEB`, `PORT` and `PORTS`.
fn port_variables(ports: &[AssignedPort<'_>]) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for (index, port) in ports.iter().enumerate() {
        let number = port.advertised_port().to_string();
        let declared = match port.declared_port {
            0 => number.clone(),
            declared => declared.to_string(),
        };
        variables.insert(format!("PORT{index}"), number.clone());
        variables.insert(format!("PORT_{declared}"), number.clone());
        if let Some(name) = port.name {
            variables.insert(format!("PORT_{}", name.to_uppercase()), number);
        }
    }
    let numbers: Vec<String> = ports
        .iter()
        .map(|it| it.advertised_port().to_string())
        .collect();
    if let Some(first) = numbers.first() {
        variables.insert("PORT".to_owned(), first.clone());
        variables.insert("PORTS".to_owned(), numbers.join(","));
    }
    variables
}

fn label_variables(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let exported = labels.iter().filter(|(name, value)| {
        name.len() + LABEL_PREFIX.len() < MAX_LABEL_LENGTH && value.len() < MAX_LABEL_LENGTH
    });
    let exported = exported.map(|(name, value)| (sanitize_variable_name(name), value.clone()));
    let exported: BTreeMap<String, String> =
        exported.filter(|(name, _)| !name.is_empty()).collect();
    let names: Vec<&str> = exported.keys().map(String::as_str).collect();
    let names = names.join(" ");
    let values = exported
        .iter()
        .map(|(name, it)| (format!("{LABEL_PREFIX}{name}"), it.clone()));
    let mut variables: BTreeMap<String, String> = values.collect();
    variables.insert("MARATHON_APP_LABELS".to_owned(), names);
    variables
}

/// Converts a label name to an uppercase shell variable name. Each run of invalid characters
/// becomes one `_`.
fn sanitize_variable_name(name: &str) -> String {
    let mut sanitized = String::with_capacity(name.len());
    for character in name.chars() {
        match character {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => {
                sanitized.push(character.to_ascii_uppercase())
            }
            // NUL stands in for the run, so that it does not merge with existing underscores.
            _ if sanitized.ends_with('\0') => {}
            _ => sanitized.push('\0'),
        }
    }
    sanitized.replace('\0', "_")
}
