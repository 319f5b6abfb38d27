//! `tepui service rollback`: returns a service to an earlier version.

use super::{
    DeploymentOptions, app_path,
    apply::DEFINITIONS_PATH,
    client::{MarathonClient, Service},
    definition, deployments, history, instance,
    wait::{self, Targets},
};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
};
use anyhow::Result;
use serde_json::{Value, json};
use tepui_marathon::responses::Version;
use tepui_operator_api::text;

/// Rolls a service back to `version`, or by default to the last version that worked. A deployment
/// of the service that is in progress is canceled.
pub(super) async fn run(
    context: &Context,
    client: &MarathonClient,
    service: &str,
    version: Option<String>,
    options: &DeploymentOptions,
) -> Result<()> {
    let app = client.fetch_app(service).await?;
    let (id, current) = (app.id(), app.definition.version.unwrap_or_default());
    let mut earlier = client.fetch_versions(&app).await?;
    earlier.retain(|version| *version < current);
    let mut deployments = client.fetch_deployments().await?;
    deployments.retain(|it| deployments::affected_services(it).contains(&id));
    let is_explicit = version.is_some();
    // Canaries may have taken the place of others, whose version never ran alone.
    let canary = app.release.as_ref().and_then(|it| it.canary);
    let stable = canary.map(|it| it.stable_version);
    let version = match version.or(stable.map(|it| it.to_string())) {
        Some(version) => version,
        None => {
            let failed = failed_versions(context, id).await;
            last_working_version(client, &app, &earlier, &failed, !deployments.is_empty()).await?
        }
    };
    let mut subject = format!("{id} to version {version}");
    if let [deployment] = deployments.as_slice()
        && deployment.version == current
        && stable
            .or(earlier.first().copied())
            .is_some_and(|previous| previous.to_string() == version)
    {
        let mut others = deployments::affected_services(deployment);
        others.retain(|it| *it != id);
        if others.is_empty() || !is_explicit {
            let mut impact = Impact::Normal;
            if !others.is_empty() {
                subject += &format!(", and {} of the same deployment", others.join(", "));
                impact = Impact::Irreversible;
            }
            deployments::print_released_volumes(client, deployment).await;
            confirm::prompt(context, impact, &format!("Roll back {subject}?"))?;
            let message = format!("rolling back {subject}");
            return deployments::roll_back(context, client, deployment, options, &message).await;
        }
    }
    confirm::prompt(context, Impact::Normal, &format!("Roll back {subject}?"))?;
    // Stopping a deployment would leave its other services half deployed, so that takes --force.
    let is_alone = deployments
        .iter()
        .all(|it| deployments::affected_services(it) == [id]);
    let force = (options.force || is_alone).to_string();
    let (path, body) = if app.is_pod() {
        let pod = definition::without_status_fields(&client.fetch_version(&app, &version).await?);
        (DEFINITIONS_PATH.to_owned(), json!([pod]))
    } else {
        (app_path(id), json!({ "version": version }))
    };
    let query = [("force", force.as_str()), ("rollback", "true")];
    let response = client.request("PUT", &path, &query, &body).await?;
    let message = format!("rolling back {subject}");
    wait::finish(
        context,
        client,
        options,
        Targets::one(id),
        response,
        &message,
    )
    .await
}

/// Returns the versions of a service whose deployment failed, according to the event history. The
/// result is empty if the masters are unreachable, or of a release without such events.
async fn failed_versions(context: &Context, id: &str) -> Vec<String> {
    let events = history::fetch(context, "deployment_failed", id).await;
    events
        .iter()
        .flatten()
        .map(|it| text(it, "version").to_owned())
        .collect()
}

/// Returns the newest of the `earlier` versions that differs from the current definition and is not
/// known to have failed.
async fn last_working_version(
    client: &MarathonClient,
    app: &Service,
    earlier: &[Version],
    failed: &[String],
    is_deploying: bool,
) -> Result<String> {
    let id = app.id();
    let tasks = app.tasks().iter();
    let ready = tasks.filter(|it| instance::is_ready(app, it));
    let oldest = match ready.filter_map(|task| task.version).min() {
        Some(version) => client.fetch_version(app, version).await.ok(),
        None => None,
    };
    let current = restored_fields(&app.json);
    for (index, version) in earlier.iter().enumerate() {
        let candidate = client.fetch_version(app, version).await?;
        let has_failed = failed.contains(&version.to_string())
            || oldest
                .as_ref()
                .is_some_and(|it| was_never_completed(&candidate, it));
        // A restart in progress is undone although it does not change the definition.
        let is_different = is_deploying && index == 0 || restored_fields(&candidate) != current;
        if is_different && !has_failed {
            return Ok(version.to_string());
        }
    }
    Err(FailureKind::NotFound.error(format!(
        "{id} has no earlier working version to roll back to; apply a corrected definition, name a \
         version that `tepui service show {id}` lists, or delete the service"
    )))
}

/// Returns the fields that a rollback restores. An autoscaled service keeps its instance count.
fn restored_fields(app: &Value) -> Value {
    let mut app = definition::without_status_fields(app);
    if app["autoscale"].is_object() {
        (app["instances"], app["scaling"]) = (Value::Null, Value::Null);
    }
    app
}

/// Returns whether the deployment of `candidate` should have replaced the instances of `surviving`,
/// which are still running.
fn was_never_completed(candidate: &Value, surviving: &Value) -> bool {
    text(surviving, "version") < text(candidate, "version")
        && candidate["upgradeStrategy"]["inPlace"] != true
        && candidate["scheduling"]["upgrade"]["inPlace"] != true
        && launch_settings(candidate) != launch_settings(surviving)
}

/// Returns a definition without the fields whose change keeps the instances.
fn launch_settings(app: &Value) -> Value {
    let mut app = definition::without_status_fields(app);
    app["instances"] = Value::Null;
    app["scaling"] = Value::Null;
    app["autoscale"] = Value::Null;
    app["routes"] = Value::Null;
    app["executorResources"] = Value::Null;
    // Any update makes the default port of a health check explicit.
    let checks = app.get_mut("healthChecks").and_then(Value::as_array_mut);
    for check in checks
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        check.entry("portIndex").or_insert(0.into());
    }
    app
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surviving_instances_reveal_a_failed_version() {
        let surviving = json!({"version": "2", "cmd": "a", "instances": 1, "healthChecks": [{}]});
        for (candidate, expected) in [
            (
                json!({"version": "3", "cmd": "b", "instances": 1, "healthChecks": [{}]}),
                true,
            ),
            (
                json!({"version": "3", "cmd": "a", "instances": 2, "healthChecks": [{"portIndex": 0}]}),
                false,
            ),
            (
                json!({"version": "3", "cmd": "a", "upgradeStrategy": {"inPlace": true}}),
                false,
            ),
            (json!({"version": "1", "cmd": "b"}), false),
        ] {
            assert_eq!(
                was_never_completed(&candidate, &surviving),
                expected,
                "{candidate}"
            );
        }
    }
}
