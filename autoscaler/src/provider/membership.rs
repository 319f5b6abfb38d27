//! Gets the join token of a node, and ends its identity, in a cluster that `tepui init` has started.

use anyhow::{Context as _, Result};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tepui_operator_api::Api;

const ROUTE: &str = "/tepui/v1/hosts/nodes";

/// The arguments of a node's `tepui join`.
#[derive(Deserialize)]
pub(super) struct Invitation {
    pub(super) token: String,
    pub(super) masters: Vec<String>,
}

pub(super) async fn invite(api: &Api, node: &str, lifetime: Duration) -> Result<Invitation> {
    let request = json!({"invite": {"name": node, "seconds": lifetime.as_secs().max(1)}});
    let response = api.post(ROUTE, &request).await;
    Ok(serde_json::from_str(
        &response.context("cannot get a join token")?,
    )?)
}

/// Succeeds also for a node that has never joined.
pub(super) async fn remove(api: &Api, node: &str) -> Result<()> {
    let response = api.post(ROUTE, &json!({"remove": {"name": node}})).await;
    response.map(drop).context("cannot remove its host")
}
