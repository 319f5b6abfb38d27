//! Handlers for `/v2/apps`: app definitions and their running instances.

use super::{
    embed::EmbedOptions,
    error::ErrorResponse,
    groups::current_tree,
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, ApiResponse, LazySeq, SingleKey},
    selector::AppFilter,
    serialize::{self, AppRenderer},
    types::{AppListJson, SingleAppJson},
};
use crate::{
    App, OrderedJson, PathId,
    command::{CommandReply, RequestedChange},
};
use http::{StatusCode, header};
use std::sync::Arc;

/// Leaves out the pods, which the routes of apps and tasks do not show.
pub(super) fn only_apps<'a>(
    all: impl Iterator<Item = &'a Arc<App>>,
) -> impl Iterator<Item = &'a App> {
    all.map(|it| &**it).filter(|it| !it.is_pod())
}

pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let filter = AppFilter::from_query(ctx)?;
    let state = &ctx.view.state;
    let renderer = AppRenderer::new(state, EmbedOptions::for_app_list(ctx), ctx.now);
    let apps = || {
        let selected = only_apps(state.apps.values()).filter(|it| filter.matches(it));
        selected.map(|it| renderer.render(it))
    };
    let apps = LazySeq(apps);
    Ok(response::ok(&AppListJson { apps }).into())
}

/// Returns one app or, if the path ends in `*`, all apps in that group and its subgroups.
pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let state = &ctx.view.state;
    let renderer = AppRenderer::new(state, EmbedOptions::for_single_app(ctx), ctx.now);
    if let Some(group) = wildcard_group(&ctx.id) {
        require_group(ctx, &group)?;
        let tree = current_tree(state);
        let apps = || only_apps(tree.apps_within(&group)).map(|it| renderer.render(it));
        return Ok(response::ok(&SingleKey("*", LazySeq(apps))).into());
    }
    let app = renderer.render(ctx.app()?);
    Ok(response::ok(&SingleAppJson { app }).into())
}

/// Returns the group of a wildcard path such as `/shop/*`.
pub(super) fn wildcard_group(id: &PathId) -> Option<PathId> {
    let last = id.segments().next_back();
    id.parent().filter(|_| last == Some("*"))
}

/// Checks that a group exists.
///
/// # Errors
/// 404 if it does not.
pub(super) fn require_group(ctx: &RequestContext<'_>, group: &PathId) -> Result<(), ErrorResponse> {
    if group.is_root() || ctx.view.state.groups.contains_key(group) {
        Ok(())
    } else {
        Err(ErrorResponse::not_found(format!(
            "Group '{group}' does not exist"
        )))
    }
}

pub(super) fn create(ctx: &RequestContext<'_>) -> HandlerResult {
    let base = ctx.location(&PathId::root());
    ctx.submit(
        RequestedChange::CreateApp(ctx.parse_body()?),
        move |reply| {
            let CommandReply::DeploymentStarted {
                id, app: Some(app), ..
            } = reply
            else {
                return render_deployment(reply);
            };
            let created =
                response::json(StatusCode::CREATED, &serialize::created_app_json(&app, id));
            with_location(response::with_deployment_id(created, id), &base, &app.id)
        },
    )
}

/// Sets the `Location` header to the created resource. `base` is the URL of the root group.
pub(super) fn with_location(response: ApiResponse, base: &str, id: &PathId) -> ApiResponse {
    let location = format!("{}{id}", base.trim_end_matches('/'));
    response::with_header(response, header::LOCATION, &location)
}

pub(super) fn update(ctx: &RequestContext<'_>) -> HandlerResult {
    update_app(ctx, ctx.query_flag_or("partialUpdate", true), true)
}

pub(super) fn patch(ctx: &RequestContext<'_>) -> HandlerResult {
    update_app(ctx, true, false)
}

fn update_app(ctx: &RequestContext<'_>, partial: bool, create: bool) -> HandlerResult {
    let change = RequestedChange::UpdateApp {
        app: ctx.id.clone(),
        body: ctx.parse_body()?,
        partial,
        create,
    };
    let (base, path) = (ctx.location(&PathId::root()), ctx.id.clone());
    ctx.submit(change, move |reply| match reply {
        CommandReply::DeploymentStarted {
            id,
            version,
            created: true,
            ..
        } => {
            let response = response::deployment_result(StatusCode::CREATED, id, version);
            with_location(response, &base, &path)
        }
        reply => render_deployment(reply),
    })
}

pub(super) fn update_all(ctx: &RequestContext<'_>) -> HandlerResult {
    update_apps(ctx, ctx.query_flag_or("partialUpdate", true), true)
}

pub(super) fn patch_all(ctx: &RequestContext<'_>) -> HandlerResult {
    update_apps(ctx, true, false)
}

fn update_apps(ctx: &RequestContext<'_>, partial: bool, create: bool) -> HandlerResult {
    let OrderedJson::Array(apps) = ctx.parse_body()? else {
        return Err(ErrorResponse::unparsable_field(
            "",
            "expected an array of apps: [{\"id\": ...}]",
        ));
    };
    let change = RequestedChange::UpdateApps {
        apps,
        partial,
        create,
    };
    ctx.submit(change, render_deployment)
}

/// Deletes an app. `force` defaults to true, so conflicting deployments are canceled.
pub(super) fn delete(ctx: &RequestContext<'_>) -> HandlerResult {
    let force = ctx.query_flag_or("force", true);
    ctx.submit_with_force(
        force,
        RequestedChange::DeleteApp(ctx.id.clone()),
        render_deployment,
    )
}

/// Handles `DELETE .../restart` by treating `restart` as the last segment of the app ID. The name
/// is reserved, so no such app exists.
pub(super) fn delete_restart(ctx: &RequestContext<'_>) -> HandlerResult {
    let force = ctx.query_flag_or("force", true);
    ctx.submit_with_force(
        force,
        RequestedChange::DeleteApp(ctx.id.join("restart")),
        render_deployment,
    )
}

pub(super) fn restart(ctx: &RequestContext<'_>) -> HandlerResult {
    ctx.submit(
        RequestedChange::RestartApp(ctx.id.clone()),
        render_deployment,
    )
}
