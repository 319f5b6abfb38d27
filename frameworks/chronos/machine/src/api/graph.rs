//! Handlers that export the job dependency graph.

use super::{
    jobs::{activity, last_run_status},
    request::{ApiRequest, HandlerResult},
    response,
};
use crate::graph::{self, GraphNode};
use http::StatusCode;

fn nodes(request: &ApiRequest<'_>) -> Vec<GraphNode> {
    let jobs = request.view().state.jobs.iter();
    let nodes = jobs.map(|(name, job)| GraphNode {
        name: name.clone(),
        status: last_run_status(job),
        activity: activity(request.view(), name),
    });
    nodes.collect()
}

/// `GET graph/csv`
pub(super) fn csv(request: &ApiRequest<'_>) -> HandlerResult {
    let body = graph::to_csv(&request.view().state.graph, nodes(request));
    Ok(response::plain_text(StatusCode::OK, body).into())
}

/// `GET graph/dot`
pub(super) fn dot(request: &ApiRequest<'_>) -> HandlerResult {
    let body = graph::to_dot(&request.view().state.graph, nodes(request));
    Ok(response::plain_text(StatusCode::OK, body).into())
}
