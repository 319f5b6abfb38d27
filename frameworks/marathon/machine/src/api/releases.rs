//! Handlers for `/tepui/v1/promote` and `/tepui/v1/restore`, and the `release` field of a service.

use super::{
    request::{HandlerResult, RequestContext, render_deployment},
    response,
    types::{CanaryJson, ReleaseJson, RestoreJson},
};
use crate::{
    CommandReply,
    command::RequestedChange,
    release::{Release, ReleasePhase},
};
use http::StatusCode;

pub(super) fn promote(ctx: &RequestContext<'_>) -> HandlerResult {
    ctx.submit(RequestedChange::Promote(ctx.id.clone()), |_| {
        response::empty(StatusCode::NO_CONTENT)
    })
}

/// Returns the number of instances that a restore has room for, also in a deleted service.
pub(super) fn restore_capacity(ctx: &RequestContext<'_>) -> HandlerResult {
    let versions = ctx.view.state.history.apps.get(&ctx.id);
    let last = versions.and_then(|versions| versions.values().next_back());
    let app = last.map_or_else(|| ctx.app(), Ok)?;
    Ok(response::ok(&serde_json::json!({ "instances": app.instances })).into())
}

pub(super) fn restore(ctx: &RequestContext<'_>) -> HandlerResult {
    let RestoreJson { instances } = ctx.parse_body()?;
    ctx.submit(
        RequestedChange::RestoreVolumes(ctx.id.clone(), instances),
        |reply| match reply {
            CommandReply::Done => response::empty(StatusCode::NO_CONTENT),
            reply => render_deployment(reply),
        },
    )
}

impl From<&Release> for ReleaseJson {
    fn from(release: &Release) -> ReleaseJson {
        let (phase, text, task, canary) = match &release.phase {
            ReleasePhase::PreDeploy(task) => {
                let text = match task {
                    Some(_) => "running the preDeploy command",
                    None => "waiting to launch the preDeploy command",
                };
                ("preDeploy", text.to_owned(), task.clone(), None)
            }
            ReleasePhase::Canary(status) => ("canary", status.describe(), None, Some(status)),
            ReleasePhase::Resize(text) => ("resize", text.clone(), None, None),
        };
        ReleaseJson {
            phase: phase.to_owned(),
            deployment: release.deployment.to_string(),
            text,
            task,
            canary: canary.map(|it| CanaryJson {
                version: it.version,
                stable_version: it.stable_version,
                instances: it.rules.instances,
                ready: it.up,
                weight: it.rules.weight,
                automatic: it.rules.promote_after_seconds.is_some(),
                requests: it.traffic.canary.requests,
                errors: it.traffic.canary.errors,
                stable_requests: it.traffic.stable.requests,
                stable_errors: it.traffic.stable.errors,
            }),
        }
    }
}
