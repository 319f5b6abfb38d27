//! Reads the balancers' request counts for the apps that have canaries, and passes them to the state
//! machine, while this process leads.

use futures_util::{StreamExt, stream};
use serde::Deserialize;
use std::time::Duration;
use tepui_framework_runtime::{LeaderLocation, SchedulerHandle};
use tepui_marathon_machine::{
    MarathonScheduler, PathId, Version,
    command::RequestedChange,
    release::{CanaryStatus, CanaryTraffic, ReleasePhase, RequestCounts},
};
use tepui_operator_api::Api;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_REQUESTS: usize = 20;

/// The response of the masters' `/tepui/v1/traffic`.
#[derive(Deserialize)]
struct Traffic {
    versions: Vec<VersionTraffic>,
}

#[derive(Deserialize)]
struct VersionTraffic {
    version: Option<Version>,
    #[serde(flatten)]
    counts: RequestCounts,
}

/// Never returns.
pub(super) async fn follow(handle: &SchedulerHandle<MarathonScheduler>, api: &Api) {
    loop {
        sleep(INTERVAL).await;
        let is_leader = handle.leader_location() == LeaderLocation::Local;
        let (Some(view), Some(master)) = (handle.view().filter(|_| is_leader), handle.master())
        else {
            continue;
        };
        let canaries = view
            .state
            .releases
            .iter()
            .filter_map(|(id, it)| match it.phase {
                ReleasePhase::Canary(status) => Some((id.clone(), status)),
                _ => None,
            });
        let canaries = Vec::from_iter(canaries);
        let framework = &view.framework_id.clone().unwrap_or_default();
        drop(view);
        let api = &api.first(format!("{}:{}", master.hostname(), master.port));
        let reports = stream::iter(canaries).for_each_concurrent(
            MAX_CONCURRENT_REQUESTS,
            |(id, status)| async move {
                // Without counts, only canaries that need no requests are promoted.
                let traffic = read(api, framework, &id, status).await.unwrap_or_default();
                let report = RequestedChange::ReportTraffic(id, status.version, traffic);
                // This fails only if the term has ended.
                let _ = handle.execute(report.into()).await;
            },
        );
        reports.await;
    }
}

async fn read(
    api: &Api,
    framework: &str,
    id: &PathId,
    status: CanaryStatus,
) -> Option<CanaryTraffic> {
    let since = (status.since.0 / 1000).to_string();
    let query = [
        ("framework", framework),
        ("service", id.as_str()),
        ("since", &since),
    ];
    let response = timeout(TIMEOUT, api.master("/tepui/v1/traffic", &query))
        .await
        .ok()?;
    let response = response.inspect_err(|error| {
        tracing::warn!(service = %id, %error, "cannot read the canaries' requests from the masters");
    });
    let Traffic { versions } = serde_json::from_value(response.ok()?).ok()?;
    let mut traffic = CanaryTraffic::default();
    for VersionTraffic { version, counts } in versions {
        let side = match version >= Some(status.version) {
            true => &mut traffic.canary,
            false => &mut traffic.stable,
        };
        side.requests = side.requests.saturating_add(counts.requests);
        side.errors = side.errors.saturating_add(counts.errors);
    }
    Some(traffic)
}
