//! `graph`: who runs after whom.

use super::{
    response,
    request::{Call, Outcome},
    jobs::{activity, status},
};
use crate::graph::{self, Node};
use http::StatusCode;

fn nodes(call: &Call<'_>) -> Vec<Node> {
    let jobs = call.view().state.jobs.iter();
    let nodes = jobs.map(|(name, job)| Node {
        name: name.clone(),
        status: status(job),
        activity: activity(call.view(), name),
    });
    nodes.collect()
}

/// `GET graph/csv`
pub(super) fn csv(call: &Call<'_>) -> Outcome {
    let text = graph::csv(&call.view().state.graph, nodes(call));
    Ok(response::text(StatusCode::OK, text).into())
}

/// `GET graph/dot`
pub(super) fn dot(call: &Call<'_>) -> Outcome {
    let text = graph::dot(&call.view().state.graph, nodes(call));
    Ok(response::text(StatusCode::OK, text).into())
}
