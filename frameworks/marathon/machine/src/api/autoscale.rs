//! Handler for `/tepui/v1/autoscale/ID`: what autoscaling does with an app or pod, and why.

use super::{
    error::ErrorResponse,
    request::{HandlerResult, RequestContext},
    response,
    types::{AutoscaleStatusJson, DecisionJson},
};
use crate::{autoscale::targets, definition::without_nulls};
use serde_json::json;
use tepui_framework_machine::api::ui_stream::epoch_seconds;

pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let id = &ctx.id;
    let not_found = |what| ErrorResponse::not_found(format!("Service '{id}' {what}"));
    let app = ctx.view.state.apps.get(id);
    let app = app.ok_or_else(|| not_found("does not exist"))?;
    let autoscale = app.autoscale.as_ref();
    let autoscale = autoscale.ok_or_else(|| not_found("has no autoscale field"))?;
    let state = ctx.view.autoscaling.get(id);
    let current = state.filter(|it| it.version == app.version);
    let measurements = targets(autoscale).map(|(kind, target)| {
        let metric = current.and_then(|it| it.metrics.iter().find(|it| it.kind == kind));
        let value = metric.and_then(|it| Some(it.load.as_ref().ok()?.per_instance()));
        without_nulls(json!({"metric": kind, "value": value, "target": target}))
    });
    let decisions = state.iter().flat_map(|state| &state.decisions);
    let decisions = decisions.map(|decision| DecisionJson {
        at: epoch_seconds(decision.at),
        from: decision.from,
        to: decision.to,
        text: &decision.text,
    });
    let reason = current.map_or("waiting for the first measurement", |state| &state.reason);
    let status = AutoscaleStatusJson {
        min: autoscale.min,
        max: autoscale.max,
        instances: app.instances,
        desired: current.and_then(|state| state.desired),
        reason: reason.into(),
        measurements: measurements.collect(),
        decisions: decisions.collect(),
    };
    Ok(response::ok(&status).into())
}
