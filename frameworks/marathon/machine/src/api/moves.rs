//! Handler for `/tepui/v1/moves`.

use super::{
    request::{HandlerResult, RequestContext, render_deployment},
    response,
};
use crate::{CommandRejection, CommandReply, command::RequestedChange};

pub(super) fn step(ctx: &RequestContext<'_>) -> HandlerResult {
    if ctx.query_flag("dryRun") {
        let message = "dryRun: a move has no dry run; leave it out".to_owned();
        return Err(CommandRejection::Malformed(message).into());
    }
    let change = RequestedChange::Move(ctx.id.clone(), ctx.parse_body()?);
    ctx.submit(change, |reply| match reply {
        CommandReply::Move(status) => response::ok(&status),
        reply => render_deployment(reply),
    })
}
