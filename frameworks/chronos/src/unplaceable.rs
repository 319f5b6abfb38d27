//! Reads the agents' total resources and the quotas from the master while gangs wait, to tell which
//! of them can never fit.

use anyhow::{Context as _, Result};
use std::{collections::BTreeMap, time::Duration};
use tepui_chronos_machine::{ChronosScheduler, ChronosSettings, command::ChronosCommand, demand};
use tepui_framework_runtime::{
    LeaderLocation, SchedulerHandle, agents::read_agents, machine::gang_fit::ClusterTotals,
};
use tepui_operator_api::Api;
use tepui_service::{http::common_endpoints::run_blocking, proto::json};
use tokio::time::Instant;

/// The pause between two checks is this many times as long as the last one, within the bounds. That
/// limits the load on the master of a large cluster.
const PAUSE_FACTOR: u32 = 50;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

type Handle = SchedulerHandle<ChronosScheduler>;

/// Keeps the state machine informed. Never returns.
pub(crate) async fn follow(handle: &Handle, api: &Api, settings: &ChronosSettings) {
    let mut has_reported = false;
    loop {
        let started_at = Instant::now();
        let result = check(handle, api, settings.clone()).await;
        let pause = started_at.elapsed() * PAUSE_FACTOR;
        match result {
            // A report is repeated, because a new term starts without one.
            Ok(jobs) if has_reported || !jobs.is_empty() => {
                has_reported = !jobs.is_empty();
                let _ = handle
                    .execute(ChronosCommand::ReportUnplaceable(jobs))
                    .await;
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot read the agents' resources"),
        }
        tokio::time::sleep(pause.clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

async fn check(
    handle: &Handle,
    api: &Api,
    settings: ChronosSettings,
) -> Result<BTreeMap<String, String>> {
    let is_leader = handle.leader_location() == LeaderLocation::Local;
    let (true, Some(view), Some(master)) = (is_leader, handle.view(), handle.master()) else {
        return Ok(BTreeMap::new());
    };
    let mut gangs = run_blocking(move || demand::report(&view, &settings).workloads).await;
    gangs.retain(|it| it.is_gang && it.pending > 0);
    gangs.dedup_by(|one, other| one.name == other.name);
    if gangs.is_empty() {
        return Ok(BTreeMap::new());
    }
    // The leading master may not be among those configured at startup.
    let api = api.first(format!("{}:{}", master.hostname(), master.port));
    let agents = read_agents(&api).await?;
    let roles = api.master("/roles", &[]).await?;
    run_blocking(move || {
        let totals = ClusterTotals::new(json::from_value(&agents)?, &roles);
        let totals = totals.context("unexpected response")?;
        let explained = gangs
            .iter()
            .filter_map(|it| Some((it.name.clone(), totals.explain(it)?)));
        Ok(explained.collect())
    })
    .await
}
