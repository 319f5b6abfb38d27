//! Handlers for `/tepui/v1/pods`, which describes pods in the form of `/v2/apps`, so that the CLI
//! and the web UI treat both alike.
//!
//! `pod` holds the definition. Each entry of `tasks` is an instance, with its `containers`.

use super::{
    embed::EmbedOptions,
    request::{HandlerResult, RequestContext},
    response::{self, LazySeq, SingleKey},
    serialize::{AppRenderer, TaskJson, app_instances, task_state},
};
use crate::{
    App, Instance,
    instance::{Condition, ContainerTask},
};
use serde_json::{Value, json};
use std::sync::Arc;

/// Lists the pods whose IDs contain the `id` parameter.
pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let embed = EmbedOptions::for_app_list(ctx);
    let renderer = AppRenderer::new(&ctx.view.state, embed, ctx.now);
    let part = ctx.query_values("id").next().unwrap_or_default();
    let pods = || {
        let apps = ctx.view.state.apps.values();
        let pods = apps.filter(|it| it.is_pod() && it.id.as_str().contains(part));
        pods.map(|it| render(ctx, &renderer, it))
    };
    Ok(response::ok(&SingleKey("apps", LazySeq(pods))).into())
}

pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let state = &ctx.view.state;
    let pod = ctx.pod(&ctx.id)?;
    let renderer = AppRenderer::new(state, EmbedOptions::for_single_app(ctx), ctx.now);
    Ok(response::ok(&SingleKey("app", render(ctx, &renderer, pod))).into())
}

fn render<'a>(ctx: &RequestContext<'_>, renderer: &AppRenderer<'a>, pod: &'a App) -> Value {
    let mut json = json!(renderer.render(pod));
    json["pod"] = json!(pod);
    if let Some(tasks) = json.get_mut("tasks") {
        let instances = app_instances(&ctx.view.state, &pod.id);
        *tasks = instances.filter_map(instance_json).collect();
    }
    json
}

/// Returns `None` if the instance has never been launched. Its `id` is the task that explains its
/// state best: one that has failed, else one that is unhealthy, else the first.
fn instance_json(instance: &Instance) -> Option<Value> {
    let containers = &instance.containers;
    let task_id =
        |it: &ContainerTask| (instance.id).container_task_id(&it.name, instance.incarnation);
    let is_healthy = |it: &ContainerTask| instance.container_health(&it.name)?.alive;
    let main = containers.iter().min_by_key(|it| {
        let has_failed = matches!(it.condition, Condition::Failed | Condition::Error);
        (!has_failed, is_healthy(it) != Some(false))
    })?;
    let container_json = |it: &ContainerTask| {
        json!({
            "name": it.name,
            "id": task_id(it),
            "state": task_state(it.condition),
            "healthy": is_healthy(it),
            "message": it.message,
            "ports": it.ports,
        })
    };
    let mut json = json!(TaskJson::new(instance, &Arc::default())?);
    json["id"] = task_id(main).into();
    json["containers"] = containers.iter().map(container_json).collect();
    Some(json)
}
