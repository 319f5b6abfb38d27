//! Turns teams on in a cluster that a benchmark has started, to measure what authorization costs.

use crate::harness::parameters::{WorkloadParameter, number};
use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use std::{
    path::Path,
    time::{Duration, Instant},
};
use tepui_cli_connection::Context;
use tepui_scheduler_api::Credentials;

pub(crate) const TEAMS: WorkloadParameter = number(
    "teams",
    0,
    0,
    1,
    "1 turns teams on in the masters that are started, and runs the load with a team's token",
);
/// The team whose work the load is.
pub(crate) const TEAM: &str = "load";

/// The name and password of the harness, the agents and the schedulers.
const ACCOUNT: &str = "bench";
/// That account as a header. Masters without accounts ignore it.
pub(crate) const AUTHORIZATION: &str = "Basic YmVuY2g6YmVuY2g=";
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the masters' flags, and writes their file into `dir`.
pub(crate) fn master_flags(dir: &Path) -> Result<Vec<String>> {
    let file = dir.join("credentials");
    std::fs::write(&file, format!("{ACCOUNT} {ACCOUNT}\n"))?;
    Ok(vec![
        format!("--credentials={}", file.display()),
        format!("--operators={ACCOUNT}"),
    ])
}

/// Turns teams on, and gives `masters` the harness's account. Returns the token of the team's deployer.
pub(crate) async fn enable(masters: &mut Context) -> Result<Credentials> {
    masters.credentials = Some(Credentials {
        principal: ACCOUNT.to_owned(),
        secret: ACCOUNT.to_owned(),
    });
    let (api, started_at) = (masters.api()?, Instant::now());
    let change = async |it: Value| {
        api.request("POST", "/tepui/v1/teams/update", &[], &it)
            .await
    };
    let grants = json!({ACCOUNT: {"components": ["agent", "scheduler", "dns"]}});
    while let Err(error) = change(json!({"enable": {"grants": grants}})).await {
        anyhow::ensure!(started_at.elapsed() < ELECTION_TIMEOUT, error);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    change(json!({"create_team": {"name": TEAM}})).await?;
    let (principal, scope) = (format!("{TEAM}/ci"), json!({"teams": {TEAM: "deployer"}}));
    let token = json!({"name": principal, "scope": scope, "seconds": 86_400});
    let created = change(json!({ "create_token": token })).await?;
    let secret = created["token"].as_str().context("no token")?.to_owned();
    Ok(Credentials { principal, secret })
}
