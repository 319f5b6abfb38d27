//! Handlers for `/tepui/v1/orphans`: tasks and volumes of which the scheduler has no record.

use super::{
    request::{HandlerResult, RequestContext},
    response,
    types::{OrphanJson, OrphanListJson},
};
use crate::command::RequestedChange;
use http::StatusCode;

pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let orphans = ctx.view.orphans.values().map(|it| OrphanJson {
        service: it.id.app.to_string(),
        instance: it.id.to_string(),
        agent: it.agent_id().to_owned(),
        host: it.holdings.agent.hostname.to_string(),
        tasks: it.task_ids().map(str::to_owned).collect(),
        volumes: it.holdings.volume_ids().map(str::to_owned).collect(),
    });
    let orphans = orphans.collect();
    Ok(response::ok(&OrphanListJson { orphans }).into())
}

/// Kills a service's orphaned tasks and destroys its orphaned volumes.
pub(super) fn discard(ctx: &RequestContext<'_>) -> HandlerResult {
    ctx.submit(RequestedChange::DiscardOrphans(ctx.id.clone()), |_| {
        response::empty(StatusCode::NO_CONTENT)
    })
}
