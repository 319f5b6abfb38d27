//! Handlers for `/tepui/v1/pods`, which describes pods in the form of `/v2/apps`, so that the CLI
//! and the web UI treat both alike.
//!
//! `pod` holds the definition. Each entry of `tasks` is an instance, with its `containers`.

use super::{
    embed::EmbedOptions,
    request::{HandlerResult, RequestContext},
    response::{self, LazySeq},
    serialize::{AppRenderer, app_instances, task_state},
    types::{AppListJson, ContainerTaskJson, SingleAppJson, TaskJson},
};
use crate::{
    App, Instance,
    instance::{Condition, ContainerTask},
};
use serde_json::{Value, json};
use std::{borrow::Cow, sync::Arc};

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
    let apps = LazySeq(pods);
    Ok(response::ok(&AppListJson { apps }).into())
}

pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let state = &ctx.view.state;
    let pod = ctx.pod(&ctx.id)?;
    let renderer = AppRenderer::new(state, EmbedOptions::for_single_app(ctx), ctx.now);
    let app = render(ctx, &renderer, pod);
    Ok(response::ok(&SingleAppJson { app }).into())
}

fn render<'a>(ctx: &RequestContext<'_>, renderer: &AppRenderer<'a>, pod: &'a App) -> Value {
    let mut app = renderer.render(pod);
    if let Some(tasks) = &mut app.tasks {
        let instances = app_instances(&ctx.view.state, &pod.id);
        *tasks = instances.filter_map(instance_json).collect();
    }
    let mut json = json!(app);
    json["pod"] = json!(pod);
    json
}

/// Returns `None` if the instance has never been launched. Its `id` is the task that explains its
/// state best: one that has failed, else one that is unhealthy, else the first.
fn instance_json(instance: &Instance) -> Option<TaskJson<'_>> {
    let containers = &instance.containers;
    let task_id =
        |it: &ContainerTask| (instance.id).container_task_id(&it.name, instance.incarnation);
    let is_healthy = |it: &ContainerTask| instance.container_health(&it.name)?.alive;
    let main = containers.iter().min_by_key(|it| {
        let has_failed = matches!(it.condition, Condition::Failed | Condition::Error);
        (!has_failed, is_healthy(it) != Some(false))
    })?;
    let containers = containers.iter().map(|container| ContainerTaskJson {
        name: Cow::Borrowed(&container.name),
        id: task_id(container),
        state: task_state(container.condition).into(),
        healthy: is_healthy(container),
        message: container.message.as_deref(),
        ports: Cow::Borrowed(&container.ports),
    });
    Some(TaskJson {
        id: task_id(main),
        containers: containers.collect(),
        ..TaskJson::new(instance, &Arc::default())?
    })
}
