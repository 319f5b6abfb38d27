//! Handlers for `/tepui/v1/definitions`, which deploys a list of apps, pods and groups as one change.
//!
//! Its dry run also returns the definitions before and after. A client cannot compute them,
//! because it does not know the defaults or the assigned service ports.

use super::{
    ApiAction,
    error::ErrorResponse,
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, ApiResponse},
    types::{ChangeJson, PlanJson, StepJson},
};
use crate::{
    OrderedJson,
    command::{CommandReply, RequestedChange},
    deployment::DeploymentStep,
    state::{Group, RootGroupChanges},
};
use serde_json::{Value, json};

/// Creates the apps and groups, none of which may exist.
pub(super) fn create(ctx: &RequestContext<'_>) -> HandlerResult {
    submit(ctx, false)
}

/// Creates the apps and groups, or replaces their definitions.
pub(super) fn replace(ctx: &RequestContext<'_>) -> HandlerResult {
    submit(ctx, true)
}

fn submit(ctx: &RequestContext<'_>, replace: bool) -> HandlerResult {
    let OrderedJson::Array(definitions) = ctx.parse_body()? else {
        return Err(ErrorResponse::unparsable_field(
            "",
            "expected an array of apps, pods and groups: [{\"id\": ...}]",
        ));
    };
    let change = RequestedChange::Apply {
        definitions,
        replace,
    };
    let render = |reply| match reply {
        CommandReply::Rejected(rejection) => ErrorResponse::from(rejection).into(),
        CommandReply::Plan(steps, changes) => render_plan(&steps, &changes),
        reply => render_deployment(reply),
    };
    let mut command = ctx.command(ctx.query_flag("force"), change);
    command.options.relaxed = ctx.query_flag_or("relaxed", true);
    Ok(ApiAction::Submit(Box::new(command), Box::new(render)))
}

fn render_plan(steps: &[DeploymentStep], changes: &RootGroupChanges) -> ApiResponse {
    let apps = changes.apps.iter().map(|(id, change)| ChangeJson {
        id: id.to_string(),
        from: json!(change.from.as_deref()),
        to: json!(change.to.as_deref()),
    });
    let groups = changes.groups.iter().map(|(id, change)| ChangeJson {
        id: id.to_string(),
        from: change.from.as_deref().map(group_json).into(),
        to: change.to.as_deref().map(group_json).into(),
    });
    response::ok(&PlanJson {
        apps: apps.collect(),
        groups: groups.collect(),
        steps: steps.iter().map(StepJson::new).collect(),
    })
}

fn group_json(group: &Group) -> Value {
    json!({"dependencies": group.dependencies, "enforceRole": group.enforce_role})
}
