//! Handlers for listing and killing tasks.

use super::{
    apps::{only_apps, require_group, wildcard_group},
    error::ErrorResponse,
    groups::current_tree,
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, LazySeq, SingleKey},
    serialize::{app_instances, service_ports},
    types::TaskJson,
};
use crate::{
    App, Instance, InstanceId, OrderedJson, State,
    command::{CommandReply, RequestedChange},
    instance::Condition,
};
use http::StatusCode;
use std::{collections::BTreeSet, fmt::Write, sync::Arc};

/// Handles `/v2/tasks`.
pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let state = &ctx.view.state;
    if wants_plain_text(ctx)? {
        return Ok(render_plain_text(state, only_apps(state.apps.values())).into());
    }
    let filter = StatusFilter::from_query(ctx);
    let tasks = || {
        only_apps(state.apps.values()).flat_map(move |app| {
            let ports = service_ports(app);
            app_instances(state, &app.id)
                .filter(move |it| filter.matches(it.condition))
                .filter_map(move |it| TaskJson::new(it, &ports))
        })
    };
    Ok(response::ok(&SingleKey("tasks", LazySeq(tasks))).into())
}

/// Lists the tasks of one app, or of all apps in a group (`/shop/*`).
pub(super) fn list_for_app(ctx: &RequestContext<'_>) -> HandlerResult {
    let state = &ctx.view.state;
    let is_plain_text = wants_plain_text(ctx)?;
    let tree = current_tree(state);
    let apps: Vec<&App> = match wildcard_group(&ctx.id) {
        Some(group) => {
            require_group(ctx, &group)?;
            only_apps(tree.apps_within(&group)).collect()
        }
        None => vec![ctx.app()?],
    };
    if is_plain_text {
        return Ok(render_plain_text(state, apps).into());
    }
    let tasks: Vec<TaskJson<'_>> = apps
        .into_iter()
        .flat_map(|it| app_tasks(state, it))
        .collect();
    Ok(response::ok(&SingleKey("tasks", tasks)).into())
}

fn app_tasks<'a>(state: &'a State, app: &'a App) -> Vec<TaskJson<'a>> {
    let ports = service_ports(app);
    let tasks = app_instances(state, &app.id).filter_map(|it| TaskJson::new(it, &ports));
    tasks.collect()
}

/// The `status` and `status[]` query filter. Unknown values are ignored.
#[derive(Clone, Copy, Debug, Default)]
struct StatusFilter {
    running: bool,
    staging: bool,
}

impl StatusFilter {
    fn from_query(ctx: &RequestContext<'_>) -> StatusFilter {
        let mut filter = StatusFilter::default();
        for status in ctx
            .query_values("status")
            .chain(ctx.query_values("status[]"))
        {
            filter.running |= status.eq_ignore_ascii_case("running");
            filter.staging |= status.eq_ignore_ascii_case("staging");
        }
        filter
    }

    fn matches(self, condition: Condition) -> bool {
        match condition {
            _ if !self.running && !self.staging => true,
            Condition::Running => self.running,
            // Provisioned and starting tasks match neither value.
            Condition::Staging => self.staging,
            _ => false,
        }
    }
}

/// Returns whether the client accepts plain text but not JSON, as legacy scripts do.
///
/// # Errors
/// 406 if the client accepts neither, or only plain text while that format is disabled.
fn wants_plain_text(ctx: &RequestContext<'_>) -> Result<bool, ErrorResponse> {
    if ctx.accepts("application/json") {
        return Ok(false);
    }
    let message = match ctx.accepts("text/plain") {
        true if ctx.server.plain_text_tasks => return Ok(true),
        true => {
            "tasks are only available as JSON; start the scheduler with \
             --deprecated_features=text_plain_tasks to enable text/plain"
        }
        false => "the response is application/json, which the Accept header does not allow",
    };
    Err(ErrorResponse::new(StatusCode::NOT_ACCEPTABLE, message))
}

/// Renders one tab-separated line per service port: the app ID with `_` for `/`, the port, and the
/// `host:port` of each running task.
fn render_plain_text<'a>(
    state: &State,
    apps: impl IntoIterator<Item = &'a App>,
) -> response::ApiResponse {
    let mut body = String::new();
    for app in apps {
        let running = || {
            app_instances(state, &app.id)
                .filter(|it| it.condition == Condition::Running)
                .filter_map(|it| it.location.as_deref())
        };
        let ports = service_ports(app);
        let id = app.id.to_task_id_prefix();
        let mut write_line = |port: &dyn std::fmt::Display, mut endpoints: Vec<String>| {
            endpoints.sort();
            // Writing to a `String` cannot fail.
            let _ = write!(body, "{id}\t{port}\t");
            for endpoint in endpoints {
                let _ = write!(body, "{endpoint}\t");
            }
            body.push('\n');
        };
        if ports.is_empty() {
            write_line(
                &' ',
                running().map(|it| it.agent.hostname.to_string()).collect(),
            );
        }
        for (index, port) in ports.iter().enumerate() {
            let endpoint = |it: &crate::instance::TaskLocation| {
                let port = it.ports.get(index).copied().unwrap_or(0);
                format!("{}:{port}", it.agent.hostname)
            };
            write_line(port, running().map(endpoint).collect());
        }
    }
    response::plain_text(StatusCode::OK, body)
}

/// Returns the app whose tasks are to be killed.
///
/// # Errors
/// 400 if both `scale` and `wipe` are set, which is checked first. 404 if the app does not exist,
/// or if `scale` is set and it has no instances.
fn app_to_kill<'a>(ctx: &'a RequestContext<'_>) -> Result<&'a App, ErrorResponse> {
    let (scale, _) = parse_kill_flags(ctx)?;
    let has_instances = app_instances(&ctx.view.state, &ctx.id).next().is_some();
    if scale && !has_instances {
        let message = format!("Path '{}' does not exist", ctx.id);
        Err(ErrorResponse::new(StatusCode::NOT_FOUND, message))
    } else {
        ctx.app().map(|it| &**it)
    }
}

/// Kills all tasks of an app, or only those on the given `host`.
pub(super) fn kill_all(ctx: &RequestContext<'_>) -> HandlerResult {
    let app = app_to_kill(ctx)?.id.clone();
    let host = ctx.query_value("host").filter(|it| *it != "*");
    let instances = app_instances(&ctx.view.state, &app).filter(|it| {
        let placement = it.location.as_deref();
        host.is_none_or(|host| placement.is_some_and(|it| &*it.agent.hostname == host))
    });
    kill(ctx, instances.collect(), |tasks| {
        response::ok(&SingleKey("tasks", tasks))
    })
}

/// Kills one task of an app.
pub(super) fn kill_one(ctx: &RequestContext<'_>) -> HandlerResult {
    let app = app_to_kill(ctx)?;
    let instance_id = InstanceId::from_task_id(&ctx.path_param).map(|it| it.0);
    let instance_id = instance_id.filter(|it| it.app == app.id);
    let instance = instance_id.and_then(|it| find_instance(&ctx.view.state, &it));
    if instance.is_none() && !ctx.query_flag("scale") {
        let message = format!("Task '{}' does not exist", ctx.path_param);
        return Err(ErrorResponse::not_found(message));
    }
    kill(ctx, instance.into_iter().collect(), |tasks| {
        response::ok(&SingleKey("task", tasks.first()))
    })
}

/// Kills tasks of any apps by ID. Unknown IDs are skipped.
pub(super) fn kill_by_ids(ctx: &RequestContext<'_>) -> HandlerResult {
    parse_kill_flags(ctx)?;
    let body: OrderedJson = ctx.parse_body()?;
    let Some(OrderedJson::Array(ids)) = body.get("ids") else {
        return Err(ErrorResponse::unparsable_field(
            "",
            "expected {\"ids\": [\"<task id>\"]}",
        ));
    };
    let mut instance_ids = BTreeSet::new();
    for (index, id) in ids.iter().enumerate() {
        let Some(id) = id.as_str() else {
            let message = format!("expected a task id as a string, not {id}");
            return Err(ErrorResponse::unparsable_field(
                &format!("({index})"),
                message,
            ));
        };
        if !id.contains(['.', '_']) {
            return Err(ErrorResponse::bad_request(format!(
                "'{id}' is not a valid task id"
            )));
        }
        instance_ids.extend(InstanceId::from_task_id(id).map(|it| it.0));
    }
    let instances = instance_ids
        .iter()
        .filter_map(|it| find_instance(&ctx.view.state, it));
    kill(ctx, instances.collect(), |tasks| {
        response::ok(&SingleKey("tasks", tasks))
    })
}

/// Returns an instance of an app, but not of a pod.
fn find_instance<'a>(state: &'a State, id: &InstanceId) -> Option<&'a Instance> {
    let instance = state.instances.get(&id.app)?.get(&id.uuid)?;
    (!instance.app.is_pod()).then_some(instance)
}

/// Returns the `scale` (reduce the instance count) and `wipe` (release reservations and volumes)
/// flags, which are mutually exclusive.
fn parse_kill_flags(ctx: &RequestContext<'_>) -> Result<(bool, bool), ErrorResponse> {
    match (ctx.query_flag("scale"), ctx.query_flag("wipe")) {
        (true, true) => Err(ErrorResponse::bad_request(
            "You cannot use scale and wipe at the same time.",
        )),
        flags => Ok(flags),
    }
}

/// Kills instances of apps. The response shows their tasks before the kill.
fn kill(
    ctx: &RequestContext<'_>,
    instances: Vec<&Instance>,
    render: fn(&[TaskJson<'_>]) -> response::ApiResponse,
) -> HandlerResult {
    kill_instances(ctx, instances, move |killed| {
        let task = |it| TaskJson::new(it, &service_ports(&it.app));
        let tasks: Vec<TaskJson<'_>> = killed.iter().map(|it| &**it).filter_map(task).collect();
        render(&tasks)
    })
}

/// Kills instances, with the request's `scale` and `wipe` flags. Without `scale`, `render` gets their
/// state before the kill.
pub(super) fn kill_instances(
    ctx: &RequestContext<'_>,
    instances: Vec<&Instance>,
    render: impl FnOnce(&[Arc<Instance>]) -> response::ApiResponse + Send + 'static,
) -> HandlerResult {
    let (scale, wipe) = parse_kill_flags(ctx)?;
    // An instance that is waiting for an offer has no task to kill, but may have a reservation to
    // release.
    let is_killable = |it: &&Instance| wipe || it.condition.has_task();
    let instances: Vec<InstanceId> = instances
        .into_iter()
        .filter(is_killable)
        .map(|it| it.id.clone())
        .collect();
    if instances.is_empty() && !scale {
        return Ok(render(&[]).into());
    }
    let change = RequestedChange::Kill {
        instances,
        scale,
        wipe,
    };
    ctx.submit(change, move |reply| match reply {
        CommandReply::Killed(killed) => render(&killed),
        reply => render_deployment(reply),
    })
}
