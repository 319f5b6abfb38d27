//! Reads the balancers' request counts for the apps that have canaries, and passes them to the state
//! machine, while this process leads.

use futures_util::{StreamExt, stream};
use serde::Deserialize;
use std::{collections::BTreeSet, time::Duration};
use tepui_framework_runtime::{LeaderLocation, SchedulerHandle};
use tepui_marathon_machine::{
    MarathonScheduler, PathId, State, Version,
    command::RequestedChange,
    instance::Goal,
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
                ReleasePhase::Canary(status) => {
                    Some((id.clone(), status, stable_versions(&view.state, id, status)))
                }
                _ => None,
            });
        let canaries = Vec::from_iter(canaries);
        let framework = &view.framework_id.clone().unwrap_or_default();
        drop(view);
        let api = &api.first(format!("{}:{}", master.hostname(), master.port));
        let reports = stream::iter(canaries).for_each_concurrent(
            MAX_CONCURRENT_REQUESTS,
            |(id, status, stable)| async move {
                // Without counts, only canaries that need no requests are promoted.
                let versions = read(api, framework, &id, status).await.unwrap_or_default();
                let traffic = add_up(versions, status.version, &stable);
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
) -> Option<Vec<VersionTraffic>> {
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
    Some(versions)
}

/// Returns the versions that the canaries are compared with. Canaries that were rolled back just
/// before are not among them, although their last errors may be counted late.
fn stable_versions(state: &State, id: &PathId, status: CanaryStatus) -> BTreeSet<Version> {
    let instances = state
        .instances
        .get(id)
        .into_iter()
        .flat_map(|it| it.values());
    let staying = instances.filter(|it| it.goal == Goal::Running);
    let versions = staying.map(|it| it.app.version);
    versions.chain([status.stable_version]).collect()
}

fn add_up(
    versions: Vec<VersionTraffic>,
    canary: Version,
    stable: &BTreeSet<Version>,
) -> CanaryTraffic {
    let mut traffic = CanaryTraffic::default();
    for VersionTraffic { version, counts } in versions {
        let side = match version {
            Some(it) if it >= canary => &mut traffic.canary,
            Some(it) if stable.contains(&it) => &mut traffic.stable,
            _ => continue,
        };
        side.requests = side.requests.saturating_add(counts.requests);
        side.errors = side.errors.saturating_add(counts.errors);
    }
    traffic
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_an_earlier_canary_count_for_neither_side() {
        let versions =
            [(1, 0), (2, 9), (3, 1), (4, 2), (5, 3)].map(|(version, errors)| VersionTraffic {
                version: Some(Version(version)),
                counts: RequestCounts {
                    requests: 10,
                    errors,
                },
            });
        let traffic = add_up(
            versions.into(),
            Version(4),
            &[Version(1), Version(3)].into(),
        );
        assert_eq!((traffic.canary.errors, traffic.canary.requests), (5, 20));
        assert_eq!((traffic.stable.errors, traffic.stable.requests), (1, 20));
    }
}
