//! Queries the resource usage of a container, with a timeout.

use std::time::Duration;
use tepui_agent_machine::model::wire;
use tepui_containerizer::Containerizer;

/// A container that does not report its statistics within this time is listed without them.
pub(crate) const STATISTICS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a container's resource usage, or `None` if it has just exited or the query times out.
pub(crate) async fn fetch_statistics(
    containerizer: &Containerizer,
    id: &str,
) -> Option<wire::ResourceStatistics> {
    // Reading a cgroup never yields, and there may be a thousand of them. Let other tasks run in
    // between.
    tokio::task::yield_now().await;
    let result = tokio::time::timeout(STATISTICS_TIMEOUT, containerizer.statistics(id)).await;
    result.ok().and_then(Result::ok)
}
