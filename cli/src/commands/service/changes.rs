//! `tepui service scale`, `restart`, `promote` and `delete`.

use super::{
    DeploymentOptions, app_path,
    client::{MarathonClient, is_not_found, subresource_path},
    definition, deployments,
    wait::{self, Targets},
};
use crate::{
    Context,
    commands::volume,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_marathon::responses::{ActionKind, DeploymentResultJson};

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
    let (method, path) = if app.is_pod() {
        ("POST", subresource_path(&app, "scale"))
    } else {
        ("PUT", app_path(id))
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

pub(super) async fn promote(
    context: &Context,
    client: &MarathonClient,
    service: &str,
    options: &DeploymentOptions,
) -> Result<()> {
    let app = client.resolve(service).await?;
    let id = app.id();
    let release = app.release.as_ref().filter(|it| it.canary.is_some());
    let all = client.fetch_deployments().await?;
    let Some(deployment) = release.and_then(|it| all.iter().find(|one| one.id == it.deployment))
    else {
        return Err(FailureKind::NotFound.error(format!(
            "{id} has no canaries that wait for a promotion; see `tepui service explain {id}`"
        )));
    };
    let question = format!("Promote the canaries of {id}?");
    confirm::prompt(context, Impact::Normal, &question)?;
    let (path, query) = (format!("/tepui/v1/promote{id}"), options.query());
    client.request("POST", &path, &query, &Value::Null).await?;
    let response = json!(DeploymentResultJson {
        deployment_id: deployment.id.clone(),
        version: Some(deployment.version)
    });
    // The deployment may go on to the canaries of another service.
    let targets = deployments::targets(deployment, ActionKind::Stop);
    let message = format!("promoted the canaries of {id}");
    wait::finish(context, client, options, targets, response, &message).await
}

pub(super) async fn delete(
    context: &Context,
    client: &MarathonClient,
    service: &str,
    options: &DeploymentOptions,
) -> Result<()> {
    let app = match client.resolve(service).await {
        Err(error) if is_not_found(&error) => {
            return delete_empty_group(context, client, service, error).await;
        }
        app => app?,
    };
    let id = app.id();
    if definition::has_persistent_volumes(&app.json) {
        volume::notice::print(client, &[id], false).await;
    }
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

/// Deletes the group `name` if it has no services. Fails with `not_found` if there is no such group.
async fn delete_empty_group(
    context: &Context,
    client: &MarathonClient,
    name: &str,
    not_found: anyhow::Error,
) -> Result<()> {
    let id = definition::resolve_id(name, "");
    let path = format!("/v2/groups{id}");
    let group = client.request("GET", &path, &[], &Value::Null).await;
    if id == "/" || !group.is_ok_and(|it| it["id"] == id) {
        return Err(not_found);
    }
    let (apps, prefix) = (client.fetch_apps(&[]).await?, format!("{id}/"));
    ensure!(
        !apps.iter().any(|it| it.id().starts_with(&prefix)),
        FailureKind::NotFound.error(format!(
            "{id} is a group; first delete its services, which `tepui service list {id}` lists"
        ))
    );
    let question = format!("Delete the empty group {id}?");
    confirm::prompt(context, Impact::Normal, &question)?;
    let query = [("force", "true")];
    let response = client.request("DELETE", &path, &query, &Value::Null);
    let message = format!("deleted the empty group {id}");
    output::print_result(context, &response.await?, &message)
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
