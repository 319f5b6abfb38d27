//! Lists for people: pages of agents, tasks, frameworks, roles and offers, filtered, sorted and counted here, so
//! that no browser and no terminal is sent a whole cluster.
//!
//! [`tables`] have a row for each object, made again only where its source has changed ([`kept`]); [`query`] reads
//! `where` and `sort`; [`page`] picks rows and writes them. What a kind of row has is said once, by its list of
//! [`Field`](value::Field)s in [`fields`]: that is what can be shown, filtered and sorted by.
//!
//! Who reads shares the tables with all others. They are made again when they are older than fifty times
//! what making them took, so that readers never take more than a fiftieth of a processor by that.

pub(crate) mod amounts;
pub(crate) mod events;
pub(crate) mod fields;
pub(crate) mod fit;
pub(crate) mod heatmap;
mod index;
mod interner;
pub(crate) mod overview;
pub(crate) mod page;
pub(crate) mod query;
pub(crate) mod rows;
pub(crate) mod search;
pub(crate) mod series;
pub(crate) mod tables;
mod top_k;
pub(crate) mod value;

use crate::{shell::agent_reports::AgentReports, view::View};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tables::ListingTables;
use tepui_server::common_endpoints::run_blocking;
use tokio::sync::OnceCell;

/// A reader takes this part of a processor at most.
const PAUSE_FACTOR: u32 = 50;
/// What is made within this time is made anew for everybody: who has just changed something sees it.
const CHEAP_REBUILD_TIME: Duration = Duration::from_millis(5);
/// Tables that nobody has looked at for so long are forgotten.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// What the work of this thread takes of a processor; that others use it meanwhile does not count.
pub(crate) struct CpuTimer {
    /// Nanoseconds that the thread had run.
    start_cpu_nanos: Option<u64>,
    started_at: Instant,
}

impl CpuTimer {
    pub(crate) fn start() -> CpuTimer {
        CpuTimer {
            start_cpu_nanos: thread_cpu_nanos(),
            started_at: Instant::now(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        match (self.start_cpu_nanos, thread_cpu_nanos()) {
            (Some(before), Some(now)) => Duration::from_nanos(now.saturating_sub(before)),
            // A kernel that does not count.
            _ => self.started_at.elapsed(),
        }
    }
}

fn thread_cpu_nanos() -> Option<u64> {
    let schedstat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    schedstat.split(' ').next()?.parse().ok()
}

/// How long to wait after work that took `took`.
pub(crate) fn throttle_delay(cpu_time: Duration) -> Duration {
    cpu_time.saturating_mul(PAUSE_FACTOR)
}

/// Tables that are there, or are being made by the first who has asked for them.
#[derive(Debug, Default)]
struct CachedTables {
    cell: OnceCell<(Instant, Arc<ListingTables>)>,
    /// What did not change is taken from these.
    previous: Option<Arc<ListingTables>>,
    /// Of the usages in them.
    usage_version: u64,
}

impl CachedTables {
    /// Whether one who asks now can have them, whose view is `view`.
    fn is_reusable(&self, view: &Arc<View>, usage_version: u64) -> bool {
        let Some((built_at, tables)) = self.cell.get() else {
            // Somebody has begun a moment ago; the view may be newer by as much.
            return true;
        };
        let is_throttled = tables.build_time > CHEAP_REBUILD_TIME
            && built_at.elapsed() < throttle_delay(tables.build_time);
        is_throttled || Arc::ptr_eq(&tables.view, view) && self.usage_version == usage_version
    }
}

/// The newest tables.
#[derive(Debug, Default)]
pub(crate) struct TablesCache {
    latest: Mutex<Option<Arc<CachedTables>>>,
    /// What agents have told.
    pub(crate) usages: Arc<AgentReports>,
}

impl TablesCache {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<CachedTables>>> {
        // Replaced as a whole.
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tables of `view`, or a moment older where making them takes long.
    pub(crate) async fn get_or_build(self: &Arc<Self>, view: Arc<View>) -> Arc<ListingTables> {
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

/// Drops tables after a while, unless there are newer ones.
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
