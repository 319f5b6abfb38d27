//! The listing engine: filters, sorts, counts and paginates agents, tasks, frameworks, roles and
//! offers on the server, so that the web UI and the CLI never download a whole cluster.
//!
//! `tables` has one row per object, updated incrementally by `index`. `query` parses `where`
//! and `sort`, and `page` selects and serializes rows. Each row type declares its
//! `ListField`s once, in `fields`; they determine what can be displayed,
//! filtered and sorted by.
//!
//! All readers share the same tables. Expensive tables are rebuilt only once their age exceeds 50
//! times their build time, which limits rebuilding to 2% of one CPU.

mod absent_agents;
mod amounts;
mod drain_plan;
mod events;
mod failures;
mod fields;
mod fit;
mod heatmap;
mod index;
mod interner;
mod overview;
mod page;
mod query;
mod rows;
mod search;
mod series;
mod tables;
mod task_sums;
#[cfg(test)]
mod test_cluster;
mod top_k;
mod usage;
mod usage_series;
mod value;

pub use drain_plan::render_drain_plan;
pub use fit::{FitQuery, render_fit};
pub use heatmap::render_heatmap;
pub use overview::{ClusterSummary, all_alerts, render_overview};
pub use page::{ListKind, ListPage, PageQuery, RenderedRow, build_history_page};
pub use query::InvalidQuery;
pub use search::render_search;
pub use series::{ClusterTimeSeries, collect_sample};
pub use tables::ListingTables;
pub use usage::render_usage;
pub use usage_series::{AgentSamples, MeasuredTask, ServiceUsageSeries};

use crate::{agent_reports::AgentReports, view::View};
use parking_lot::{Mutex, MutexGuard};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_service::http::common_endpoints::run_blocking;
use tokio::sync::OnceCell;

/// Ratio of idle time to work time. Limits a reader to 1/50 of one CPU.
const PAUSE_FACTOR: u32 = 50;
/// Tables that build within this time are rebuilt on every change, so that clients read their own
/// writes.
const CHEAP_REBUILD_TIME: Duration = Duration::from_millis(5);
/// Cached tables are dropped this long after they were built.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// Measures the CPU time of the current thread, excluding time in which other threads run.
pub struct CpuTimer {
    /// The thread's CPU time at the start, in nanoseconds.
    start_cpu_nanos: Option<u64>,
    started_at: Instant,
}

impl CpuTimer {
    /// Starts measuring the current thread.
    pub fn start() -> CpuTimer {
        CpuTimer {
            start_cpu_nanos: thread_cpu_nanos(),
            started_at: Instant::now(),
        }
    }

    /// Returns the CPU time used since the start. Must be called on the same thread.
    pub fn elapsed(&self) -> Duration {
        match (self.start_cpu_nanos, thread_cpu_nanos()) {
            (Some(before), Some(now)) => Duration::from_nanos(now.saturating_sub(before)),
            // The kernel has no scheduler statistics, so fall back to elapsed time.
            _ => self.started_at.elapsed(),
        }
    }
}

fn thread_cpu_nanos() -> Option<u64> {
    let schedstat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    schedstat.split(' ').next()?.parse().ok()
}

/// Returns how long to pause after work that used `cpu_time`.
pub fn throttle_delay(cpu_time: Duration) -> Duration {
    cpu_time.saturating_mul(PAUSE_FACTOR)
}

/// A cache entry: tables that are built, or being built by the first request that needs them.
#[derive(Debug, Default)]
struct CachedTables {
    cell: OnceCell<(Instant, Arc<ListingTables>)>,
    /// The previous tables, from which unchanged rows are reused.
    previous: Option<Arc<ListingTables>>,
    /// The version of the agent usage reports that the tables contain.
    usage_version: u64,
}

impl CachedTables {
    /// Returns whether these tables may serve a request whose current view is `view`.
    fn is_reusable(&self, view: &Arc<View>, usage_version: u64) -> bool {
        let Some((built_at, tables)) = self.cell.get() else {
            // The build has just started, so the tables will be at most one build time out of date.
            return true;
        };
        let is_throttled = tables.build_time > CHEAP_REBUILD_TIME
            && built_at.elapsed() < throttle_delay(tables.build_time);
        is_throttled || Arc::ptr_eq(&tables.view, view) && self.usage_version == usage_version
    }
}

/// Caches the latest listing tables for all readers.
#[derive(Debug, Default)]
pub struct TablesCache {
    latest: Mutex<Option<Arc<CachedTables>>>,
    /// The usage reports received from agents.
    pub usages: Arc<AgentReports>,
}

impl TablesCache {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<CachedTables>>> {
        self.latest.lock()
    }

    /// Returns tables for `view`, or slightly older ones if rebuilding is expensive.
    pub async fn get_or_build(self: &Arc<Self>, view: Arc<View>) -> Arc<ListingTables> {
        let usage_version = self.usages.version();
        let (entry, is_new) = {
            let mut latest = self.lock();
            match latest
                .as_ref()
                .filter(|it| it.is_reusable(&view, usage_version))
            {
                Some(entry) => (entry.clone(), false),
                None => {
                    let previous = latest.as_ref().and_then(|it| it.cell.get());
                    let entry = Arc::new(CachedTables {
                        cell: OnceCell::new(),
                        previous: previous.map(|(_, tables)| tables.clone()),
                        usage_version,
                    });
                    *latest = Some(entry.clone());
                    (entry, true)
                }
            }
        };
        if is_new {
            tokio::spawn(evict_after_ttl(
                Arc::downgrade(self),
                Arc::downgrade(&entry),
            ));
        }
        let cell = entry.cell.get_or_init(|| async {
            let (previous, usages) = (entry.previous.clone(), self.usages.clone());
            let build = move || {
                let tables = ListingTables::new(view, usages.snapshot(), previous.as_deref());
                Arc::new(tables)
            };
            let tables = run_blocking(build).await;
            (Instant::now(), tables)
        });
        cell.await.1.clone()
    }
}

/// Evicts a cache entry after [`CACHE_TTL`], unless a newer one has replaced it.
async fn evict_after_ttl(
    cache: std::sync::Weak<TablesCache>,
    entry: std::sync::Weak<CachedTables>,
) {
    tokio::time::sleep(CACHE_TTL).await;
    if let (Some(cache), Some(entry)) = (cache.upgrade(), entry.upgrade()) {
        let mut latest = cache.lock();
        if latest.as_ref().is_some_and(|it| Arc::ptr_eq(it, &entry)) {
            *latest = None;
        }
    }
}
