//! `tepui service scale`, `restart` and `delete`.

use super::{
    DeploymentOptions, app_path,
    client::{MarathonClient, subresource_path},
    deployments,
    wait::{self, Targets},
};
use crate::{
    Context,
    confirm::{self, Impact},
    output,
};
use anyhow::Result;
use serde_json::{Value, json};
use tepui_marathon::responses::DeploymentResultJson;

pub(super) async fn scale(
    context: &Context,
    client: &MarathonClient,
    service: &str,
    instances: u32,
    options: &DeploymentOptions,
) -> Result<()> {
    let app = client.resolve(service).await?;
    let id = app.id();
    let count = output::format_count(instances, "instance");
    confirm::prompt(context, Impact::Normal, &format!("Scale {id} to {count}?"))?;
    let (method, path) = match app.is_pod() {
        true => ("POST", subresource_path(&app, "scale")),
        false => ("PUT", app_path(id)),
    };
    let (query, body) = (options.query(), json!({ "instances": instances }));
    let response = client.request(method, &path, &query, &body).await?;
    let (targets, message) = (Targets::one(id), format!("scaling {id} to {count}"));
    wait::finish(context, client, options, targets, response, &message).await
}

pub(super) async fn restart(
    context: &Context,
    client: &MarathonClient,
    service: &str,
    options: &DeploymentOptions,
) -> Result<()> {
    let app = client.resolve(service).await?;
    let id = app.id();
    confirm::prompt(context, Impact::Normal, &format!("Restart {id}?"))?;
    let (path, query) = (subresource_path(&app, "restart"), options.query());
    let response = client.request("POST", &path, &query, &Value::Null).await?;
    let (targets, message) = (Targets::one(id), format!("restarting {id}"));
    wait::finish(context, client, options, targets, response, &message).await
}

pub(super) async fn delete(
    context: &Context,
    client: &MarathonClient,
    service: &str,
    options: &DeploymentOptions,
) -> Result<()> {
    let app = client.resolve(service).await?;
    let id = app.id();
    let question = format!("Delete {id} and stop all its instances?");
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let response = if app.is_pod() {
        delete_pod(client, id).await?
    } else {
        let (path, query) = (app_path(id), options.query());
        client
            .request("DELETE", &path, &query, &Value::Null)
            .await?
    };
    let message = format!("deleting {id}");
    let targets = Targets {
        deleted: vec![id.to_owned()],
        ..Targets::default()
    };
    wait::finish(context, client, options, targets, response, &message).await
}

/// Deletes a pod as an app is deleted: conflicting deployments are canceled, and the result names
/// the deployment unless it has finished already.
async fn delete_pod(client: &MarathonClient, id: &str) -> Result<Value> {
    let (path, query) = (format!("/v2/pods{id}"), [("force", "true")]);
    client
        .request("DELETE", &path, &query, &Value::Null)
        .await?;
    let all = client.fetch_deployments().await?;
    let latest = (all.iter()).rfind(|it| deployments::affected_services(it).contains(&id));
    Ok(latest.map_or_else(
        || json!({}),
        |deployment| {
            json!(DeploymentResultJson {
                deployment_id: deployment.id.clone(),
                version: Some(deployment.version)
            })
        },
    ))
}
