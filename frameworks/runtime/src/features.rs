//! The inputs of the feature gate: this process's features, and the masters' list of the processes
//! that could lead.

use crate::{RuntimeOptions, keys::StateKeys, operator_client};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use std::time::Duration;
use tepui_framework_machine::{
    Feature, Scheduler,
    feature_gate::{self, Candidates},
};
use tepui_operator_api::Api;
use tepui_scheduler_api::state::State;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A new leader waits for the first list, so this can delay a failover.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Successive lists of candidates, or the errors of the requests for them. It never ends.
pub(crate) type CandidateStream = BoxStream<'static, Result<Candidates, String>>;

/// Returns the features of this process. To act as the next release, upgrade tests add one through
/// the environment, which any record with the word `synthetic-feature` uses.
pub(crate) fn supported<S: Scheduler>() -> Vec<Feature> {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| value == "1");
    let mut features = S::FEATURES.to_vec();
    if is_set("TEPUI_TEST") && is_set("TEPUI_TEST_FEATURE") {
        features.push(Feature {
            name: "synthetic-feature",
            format_version: feature_gate::supported_version(S::FEATURES) + 1,
            cluster_version: 1,
            is_used_by: |record| {
                String::from_utf8_lossy(&record.value).contains("synthetic-feature")
            },
        });
    }
    features
}

/// Returns the newest format version that this process reads.
pub(crate) fn supported_version<S: Scheduler>() -> u32 {
    feature_gate::supported_version(&supported::<S>())
}

/// Returns a stream that asks the masters for the candidates for as long as it is polled.
pub(crate) fn poll_candidates<T>(
    options: &RuntimeOptions<T>,
    state: &State,
    keys: &StateKeys,
) -> anyhow::Result<CandidateStream> {
    let api = operator_client(
        &options.masters,
        options.tls.as_ref(),
        options.credentials.as_ref(),
    )?;
    let start = (api, state.clone(), keys.leader.clone(), Duration::ZERO);
    let lists = stream::unfold(start, |(api, state, leader_key, delay)| async move {
        tokio::time::sleep(delay).await;
        // The configured masters may have been replaced.
        let known = state.masters().into_iter().rev();
        let current = known.fold(api.clone(), |api, master| api.first(master));
        let list = list_candidates(&current, &leader_key).await;
        let list = list.map_err(|error| format!("{error:#}"));
        Some((list, (api, state, leader_key, POLL_INTERVAL)))
    });
    Ok(lists.boxed())
}

async fn list_candidates(api: &Api, leader_key: &str) -> anyhow::Result<Candidates> {
    let body = serde_json::json!({"prefix": leader_key});
    let request = api.post("/tepui/v1/state/watchers", &body);
    let response = tokio::time::timeout(POLL_TIMEOUT, request).await??;
    Ok(serde_json::from_str(&response)?)
}
