//! Evaluates the outputs of TOSCA templates, with the apps' service ports and balancers.

use super::{ApplyOptions, files::Files};
use crate::{
    commands::service::{client::MarathonClient, routing},
    output::{self, try_println},
    spec_file,
};
use anyhow::Result;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tepui_operator_api::text;
use tepui_tosca::Endpoints;

/// How long a balancer may take to report that it routes to a new app.
const BALANCER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The names and values of the outputs, by deployment.
pub(super) type Values = BTreeMap<String, Vec<(String, Value)>>;

/// Evaluates the outputs with placeholders for what only a cluster knows.
pub(super) fn preview(files: &Files, options: &ApplyOptions) -> Result<Values> {
    let mut balancers = given_balancers(options);
    balancers.extend(balancers.is_empty().then(|| "LOAD_BALANCER".to_owned()));
    let endpoints = apps(files).map(|app| {
        let (balancers, ports) = (balancers.clone(), service_ports(app));
        (text(app, "id").to_owned(), Endpoints { balancers, ports })
    });
    evaluate(files, options, &endpoints.collect())
}

/// Evaluates the outputs of deployed templates.
pub(super) async fn fetch(
    client: Option<&MarathonClient>,
    files: &Files,
    options: &ApplyOptions,
) -> Result<Values> {
    let mut endpoints = BTreeMap::new();
    let deadline = Instant::now() + BALANCER_TIMEOUT;
    for (id, client) in apps(files).filter_map(|it| Some((text(it, "id"), client?))) {
        let ports = service_ports(&client.fetch_app_by_id(id).await?.json);
        let mut balancers = given_balancers(options);
        while balancers.is_empty() && !ports.is_empty() {
            let routing = routing::fetch(client, &[id]).await.remove(id);
            balancers = routing.unwrap_or_default().balancer_addresses;
            if !balancers.is_empty() || Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        endpoints.insert(id.to_owned(), Endpoints { balancers, ports });
    }
    evaluate(files, options, &endpoints)
}

/// Returns the apps of the templates that have outputs.
fn apps(files: &Files) -> impl Iterator<Item = &Value> {
    let templates = files
        .templates
        .iter()
        .filter(|it| it.template.has_outputs());
    templates.flat_map(|it| &it.apps)
}

fn given_balancers(options: &ApplyOptions) -> Vec<String> {
    let addresses = options.load_balancer.iter().map(|it| it.trim().to_owned());
    addresses.filter(|it| !it.is_empty()).collect()
}

/// Returns an app's service ports, with a placeholder for each that is not allocated yet.
fn service_ports(app: &Value) -> Vec<String> {
    let (ports, key) = match &app["container"]["portMappings"] {
        Value::Null => (&app["portDefinitions"], "port"),
        mappings => (mappings, "servicePort"),
    };
    let ports = ports.as_array().into_iter().flatten();
    let ports = ports.map(|it| it[key].as_u64().filter(|it| *it != 0));
    ports
        .map(|it| it.map_or_else(|| "SERVICE_PORT".to_owned(), |it| it.to_string()))
        .collect()
}

fn evaluate(
    files: &Files,
    options: &ApplyOptions,
    endpoints: &BTreeMap<String, Endpoints>,
) -> Result<Values> {
    let values = files.templates.iter().map(|it| {
        let outputs = it
            .template
            .outputs(it.settings(&files.inputs, options), endpoints);
        let outputs = outputs.map_err(|errors| spec_file::refuse(&it.file, &errors))?;
        spec_file::warn(&it.file, &outputs.warnings);
        Ok((it.name.clone(), outputs.values))
    });
    values.collect()
}

pub(super) fn to_json(values: &Values) -> Value {
    let deployments = values
        .iter()
        .map(|(name, it)| (name.as_str(), Value::from_iter(it.clone())));
    deployments.collect()
}

pub(super) fn print(values: &Values) {
    for (deployment, outputs) in values.iter().filter(|it| !it.1.is_empty()) {
        try_println!("outputs of {deployment}:");
        for (name, value) in outputs {
            let value = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            try_println!("  {}", output::sanitize(&format!("{name}: {value}")));
        }
    }
}
