//! Handlers for `/v2/pods`: pod definitions, their versions and their instances.
//!
//! A pod's subresources follow its ID after `::`, as in `/v2/pods/shop/web::status`.

use super::{
    apps::with_location,
    error::ErrorResponse,
    pod_status::{instance_json, pod_status_json},
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, ApiResponse, LazySeq},
    serialize::app_instances,
    tasks,
};
use crate::{
    App, Instance, InstanceId, OrderedJson, PathId, State, Version,
    command::{CommandReply, RequestedChange},
    definition::{json, pipeline::parse_rejection},
    path,
};
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeSet;

fn all_pods(state: &State) -> impl Iterator<Item = &App> {
    state.apps.values().map(|it| &**it).filter(|it| it.is_pod())
}

pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    Ok(response::ok(&LazySeq(|| all_pods(&ctx.view.state))).into())
}

/// Splits the path into the pod's ID and the subresource, which is empty for the pod itself.
///
/// # Errors
/// 422 if the ID is not valid.
fn split_path<'a>(ctx: &'a RequestContext<'_>) -> Result<(PathId, &'a str), ErrorResponse> {
    let path = ctx.id.as_str();
    let (id, subresource) = path.split_once("::").unwrap_or((path, ""));
    let id = PathId::resolve(id, &PathId::root());
    if !path::is_valid_group_id(&id) {
        let message = format!("'{id}' is not a valid pod id");
        return Err(ErrorResponse::invalid_field("/", message));
    }
    Ok((id, subresource))
}

fn unknown_subresource(subresource: &str, expected: &str) -> ErrorResponse {
    let message = format!("unknown pod resource '::{subresource}'; expected {expected}");
    ErrorResponse::invalid_field("/", message)
}

/// Returns a pod, its status or its versions, or the status of all pods.
pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let (state, (id, subresource)) = (&ctx.view.state, split_path(ctx)?);
    let status = |pod| without_empty_placement(pod_status_json(state, pod, ctx.now));
    let history = state.history.apps.get(&id).into_iter().flatten();
    let mut history = history.map(|(_, it)| &**it).filter(|it| it.is_pod());
    let response = match (subresource, subresource.strip_prefix("versions/")) {
        ("", _) => response::ok(ctx.pod(&id)?),
        ("status", _) if id.is_root() => response::ok(&LazySeq(|| all_pods(state).map(status))),
        ("status", _) => response::ok(&status(ctx.pod(&id)?)),
        ("versions", _) => {
            ctx.pod(&id)?;
            response::ok(&history.map(|it| it.version).collect::<Vec<_>>())
        }
        (_, Some(version)) => {
            let version = version.parse::<Version>();
            let version = version.map_err(|it| ErrorResponse::unprocessable(it.to_string()))?;
            let pod = history.find(|it| it.version == version).ok_or_else(|| {
                ErrorResponse::not_found(format!("Pod '{id}' does not exist in version {version}"))
            });
            response::ok(pod?)
        }
        _ => return Err(unknown_subresource(subresource, "::status or ::versions")),
    };
    Ok(response.into())
}

/// Removes an empty `placement` from a pod status. Marathon omits it only in `::status`.
fn without_empty_placement(mut status: Value) -> Value {
    if let Some(Value::Object(scheduling)) = status.pointer_mut("/spec/scheduling") {
        scheduling.retain(|_, it| it.as_object().is_none_or(|it| !it.is_empty()));
    }
    status
}

pub(super) fn create(ctx: &RequestContext<'_>) -> HandlerResult {
    let base = ctx.location(&PathId::root());
    let change = RequestedChange::CreatePod(ctx.parse_body()?);
    ctx.submit(change, move |reply| match reply {
        CommandReply::DeploymentStarted {
            id, app: Some(pod), ..
        } => {
            let created = response::json(StatusCode::CREATED, &pod);
            with_location(response::with_deployment_id(created, id), &base, &pod.id)
        }
        reply => render_deployment(reply),
    })
}

/// Replaces a pod's definition, or creates the pod.
pub(super) fn update(ctx: &RequestContext<'_>) -> HandlerResult {
    let change = RequestedChange::UpdatePod {
        pod: ctx.id.clone(),
        body: ctx.parse_body()?,
    };
    ctx.submit(change, |reply| match reply {
        CommandReply::DeploymentStarted {
            id, app: Some(pod), ..
        } => response::with_deployment_id(response::ok(&pod), id),
        reply => render_deployment(reply),
    })
}

/// Handles `::restart` and `::scale`, which are Tepui-specific.
pub(super) fn post(ctx: &RequestContext<'_>) -> HandlerResult {
    let change = match split_path(ctx)? {
        (id, "restart") => RequestedChange::RestartPod(id),
        (id, "scale") => {
            let body: OrderedJson = ctx.parse_body()?;
            let mut fields = json::ObjectParser::new(&body);
            let instances = fields.required("instances", json::non_negative_int);
            RequestedChange::ScalePod(id, fields.finish(instances).map_err(parse_rejection)?)
        }
        _ => {
            let message =
                "POST is for /v2/pods, ID::restart and ID::scale; use PUT to change a pod";
            return Err(ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, message));
        }
    };
    ctx.submit(change, render_deployment)
}

/// Deletes a pod, or kills some of its instances.
pub(super) fn delete(ctx: &RequestContext<'_>) -> HandlerResult {
    let (id, subresource) = split_path(ctx)?;
    match (subresource, subresource.strip_prefix("instances/")) {
        ("", _) => delete_pod(ctx, id),
        ("instances", _) => kill_instances(ctx, &id),
        (_, Some(instance)) => kill_instance(ctx, &id, instance),
        _ => Err(unknown_subresource(subresource, "::instances")),
    }
}

fn delete_pod(ctx: &RequestContext<'_>, id: PathId) -> HandlerResult {
    ctx.pod(&id)?;
    let base = ctx.location(&PathId::root());
    ctx.submit(RequestedChange::DeletePod(id), move |reply| {
        let CommandReply::DeploymentStarted { id, .. } = reply else {
            return render_deployment(reply);
        };
        let accepted = response::with_deployment_id(response::empty(StatusCode::ACCEPTED), id);
        with_location(accepted, &base, &PathId::root().join(&id.to_string()))
    })
}

/// Parses an instance ID. `path` is its position in the request, for errors.
///
/// Returns `None` for the format of Marathon before 1.8, which no instance here has.
fn parse_instance_id(id: &str, path: &str) -> Result<Option<InstanceId>, ErrorResponse> {
    let message = format!("'{id}' is not an instance id, such as shop_web.instance-UUID");
    let last = id.rsplit_once('.').map_or("", |(_, last)| last);
    match InstanceId::from_task_id(id) {
        Some((instance, 0)) => Ok(Some(instance)),
        _ if last.starts_with("marathon-") => Ok(None),
        _ if last.starts_with("instance-") => Err(ErrorResponse::unprocessable(message)),
        _ => Err(ErrorResponse::invalid_field(path, message)),
    }
}

/// Returns those instances of a pod that are in `ids`.
fn find_instances<'a>(
    ctx: &'a RequestContext<'_>,
    pod: &PathId,
    ids: &BTreeSet<InstanceId>,
) -> Result<Vec<&'a Instance>, ErrorResponse> {
    if ctx.pod(pod).is_err() {
        let message = format!("Pod '{pod}' does not exist");
        return Err(ErrorResponse::new(StatusCode::NOT_FOUND, message));
    }
    let instances = app_instances(&ctx.view.state, pod);
    Ok(instances.filter(|it| ids.contains(&it.id)).collect())
}

fn kill_instance(ctx: &RequestContext<'_>, pod: &PathId, id: &str) -> HandlerResult {
    let ids = parse_instance_id(id, "/")?.into_iter().collect();
    let instances = find_instances(ctx, pod, &ids)?;
    let Some(instance) = instances.first().map(|it| instance_json(it)) else {
        let message = format!("Instance '{id}' does not exist");
        return Err(ErrorResponse::not_found(message));
    };
    tasks::kill_instances(ctx, instances, move |_| response::ok(&instance))
}

/// Kills the instances listed in the body. Unknown IDs are skipped.
fn kill_instances(ctx: &RequestContext<'_>, pod: &PathId) -> HandlerResult {
    let body: OrderedJson = ctx.parse_body()?;
    let listed = json::list(json::string)(&body).map_err(parse_rejection)?;
    let mut ids = BTreeSet::new();
    for (index, id) in listed.iter().enumerate() {
        ids.extend(parse_instance_id(id, &format!("({index})"))?);
    }
    tasks::kill_instances(ctx, find_instances(ctx, pod, &ids)?, render_killed)
}

fn render_killed(killed: &[std::sync::Arc<Instance>]) -> ApiResponse {
    response::ok(&LazySeq(|| killed.iter().map(|it| instance_json(it))))
}
