//! Builds a task's environment from its definition and the variables generated for every task.

use super::{LaunchContext, MissingSecret, ports::AssignedPort, resolve_secret};
use crate::definition::{EnvValue, NetworkMode, Pod, PodContainer};
use std::collections::BTreeMap;
use tepui_model::wire::{Environment, environment::Variable};
use tepui_workload::services::VERSION_VARIABLE;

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
    let generated = generated.map(|(name, it)| (format!("{prefix}{name}"), EnvValue::Literal(it)));
    resolve(launch, generated.chain(launch.app.env.clone()))
}

/// Builds the environment of a pod's container. Its variables override the pod's and, unlike in an
/// app, generated variables override both. `shared` is the result of [`pod_variables`].
pub(super) fn build_container_environment(
    launch: &LaunchContext<'_>,
    container: &PodContainer,
    task_id: &str,
    shared: &BTreeMap<String, String>,
) -> Result<Environment, MissingSecret> {
    let (app, resources) = (launch.app, container.resources);
    let mut generated = shared.clone();
    let mut set = |name: &str, value: String| drop(generated.insert(name.to_owned(), value));
    set("MESOS_TASK_ID", task_id.to_owned());
    set("MARATHON_CONTAINER_ID", container.name.clone());
    set(
        "MARATHON_CONTAINER_RESOURCE_CPUS",
        format!("{:?}", resources.cpus),
    );
    set(
        "MARATHON_CONTAINER_RESOURCE_MEM",
        format!("{:?}", resources.mem),
    );
    set(
        "MARATHON_CONTAINER_RESOURCE_DISK",
        format!("{:?}", resources.disk),
    );
    set(
        "MARATHON_CONTAINER_RESOURCE_GPUS",
        resources.gpus.to_string(),
    );
    let mut labels = app.labels.clone();
    labels.extend(container.labels.clone());
    generated.extend(label_variables(&labels));
    let generated = generated.into_iter();
    let generated = generated.map(|(name, value)| (name, EnvValue::Literal(value)));
    let defined = app.env.clone().into_iter().chain(container.env.clone());
    resolve(launch, defined.chain(generated))
}

/// Returns the variables that all containers of a pod instance get. Only those of endpoints have
/// the configured prefix.
pub(super) fn pod_variables(
    launch: &LaunchContext<'_>,
    pod: &Pod,
    ports: &[AssignedPort<'_>],
    executor_id: &str,
) -> BTreeMap<String, String> {
    let mut variables = instance_variables(launch);
    variables.insert("MESOS_EXECUTOR_ID".to_owned(), executor_id.to_owned());
    let prefix = launch.settings.env_prefix.as_deref().unwrap_or_default();
    let prefix = prefix.to_uppercase();
    let is_host = super::ports::network_mode(launch.app) == NetworkMode::Host;
    for (endpoint, port) in pod.endpoints().zip(ports) {
        let name = sanitize_variable_name(&endpoint.name);
        let container_port = if is_host {
            endpoint.container_port
        } else {
            Some(port.container_port)
        };
        for (kind, number) in [
            ("ENDPOINT", Some(port.container_port)),
            ("EP_HOST", port.host_port),
            ("EP_CONTAINER", container_port),
        ] {
            variables.extend(number.map(|it| (format!("{prefix}{kind}_{name}"), it.to_string())));
        }
    }
    variables
}

/// Resolves the secrets among the variables. Of those with the same name, the last one counts.
fn resolve(
    launch: &LaunchContext<'_>,
    variables: impl Iterator<Item = (String, EnvValue)>,
) -> Result<Environment, MissingSecret> {
    let variables: BTreeMap<String, EnvValue> = variables.collect();
    let variables = variables.into_iter().map(|(name, value)| match value {
        EnvValue::Literal(text) => Ok(value_variable(name, text)),
        EnvValue::Secret(secret_name) => Ok(Variable {
            name,
            r#type: Some(tepui_model::wire::environment::variable::Type::Secret as i32),
            secret: Some(resolve_secret(launch, &secret_name)?),
            value: None,
        }),
    });
    Ok(Environment {
        variables: variables.collect::<Result<_, _>>()?,
    })
}

fn value_variable(name: String, value: String) -> Variable {
    Variable {
        name,
        value: Some(value),
        ..Variable::default()
    }
}

/// Returns the variables that apps and pods have in common.
fn instance_variables(launch: &LaunchContext<'_>) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    let mut set = |name: &str, value: String| drop(variables.insert(name.to_owned(), value));
    set("HOST", launch.hostname.to_owned());
    let id = &launch.app.id;
    set(
        "MARATHON_APP_ID",
        id.pre_deploy_of().as_ref().unwrap_or(id).to_string(),
    );
    if let Some((index, count)) = launch.member {
        set("TEPUI_TASK_INDEX", index.to_string());
        set("TEPUI_TASK_COUNT", count.to_string());
    }
    set(VERSION_VARIABLE, launch.app.version.to_string());
    if let Some(enforces) = launch.enforces_role {
        set("MARATHON_APP_ENFORCE_GROUP_ROLE", enforces.to_string());
    }
    variables
}

fn generated_variables(
    launch: &LaunchContext<'_>,
    ports: &[AssignedPort<'_>],
) -> BTreeMap<String, String> {
    let app = launch.app;
    let mut variables = instance_variables(launch);
    let mut set = |name: &str, value: String| drop(variables.insert(name.to_owned(), value));
    set("MESOS_TASK_ID", launch.task_id.clone());
    // Formatted like Java doubles: `16.0`.
    set("MARATHON_APP_RESOURCE_CPUS", format!("{:?}", app.cpus));
    set("MARATHON_APP_RESOURCE_MEM", format!("{:?}", app.mem));
    set("MARATHON_APP_RESOURCE_DISK", format!("{:?}", app.disk));
    set("MARATHON_APP_RESOURCE_GPUS", app.gpus.to_string());
    let container = app.container.as_ref();
    if let Some(docker) = container.and_then(|it| it.docker.as_ref()) {
        set("MARATHON_APP_DOCKER_IMAGE", docker.image.clone());
    }
    variables.extend(label_variables(&app.labels));
    variables.extend(port_variables(ports));
    let project = app.labels.get(tepui_workload::services::PROJECT_LABEL);
    if project.is_some_and(|group| app.id.as_str().starts_with(&format!("{group}/"))) {
        // Compose sets neither, and many images take them for the address to listen on.
        variables.remove("HOST");
        variables.remove("PORT");
    }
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
