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
mod top_k;
pub(crate) mod fit;
mod index;
pub(crate) mod heatmap;
mod interner;
pub(crate) mod overview;
pub(crate) mod page;
pub(crate) mod query;
pub(crate) mod rows;
pub(crate) mod search;
pub(crate) mod series;
pub(crate) mod tables;
pub(crate) mod value;

use crate::{shell::agent_reports::Usages, view::View};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tables::Tables;
use tepui_server::common_endpoints::disk;
use tokio::sync::OnceCell;

/// A reader takes this part of a processor at most.
const SHARE: u32 = 50;
/// What is made within this time is made anew for everybody: who has just changed something sees it.
const CHEAP: Duration = Duration::from_millis(5);
/// Tables that nobody has looked at for so long are forgotten.
const FORGET: Duration = Duration::from_secs(60);

/// What the work of this thread takes of a processor; that others use it meanwhile does not count.
pub(crate) struct Effort {
    /// Nanoseconds that the thread had run.
    ran: Option<u64>,
    began: Instant,
}

impl Effort {
    pub(crate) fn begin() -> Effort {
        Effort {
            ran: ran(),
            began: Instant::now(),
        }
    }

    pub(crate) fn took(&self) -> Duration {
        match (self.ran, ran()) {
            (Some(before), Some(now)) => Duration::from_nanos(now.saturating_sub(before)),
            // A kernel that does not count.
            _ => self.began.elapsed(),
        }
    }
}

fn ran() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok()
}

/// How long to wait after work that took `took`.
pub(crate) fn pause(took: Duration) -> Duration {
    took.saturating_mul(SHARE)
}

/// Tables that are there, or are being made by the first who has asked for them.
#[derive(Debug, Default)]
struct Made {
    cell: OnceCell<(Instant, Arc<Tables>)>,
    /// What did not change is taken from these.
    before: Option<Arc<Tables>>,
    /// Of the usages in them.
    version: u64,
}

impl Made {
    /// Whether one who asks now can have them, whose view is `view`.
    fn serves(&self, view: &Arc<View>, version: u64) -> bool {
        let Some((at, tables)) = self.cell.get() else {
            // Somebody has begun a moment ago; the view may be newer by as much.
            return true;
        };
        let is_dear = tables.took > CHEAP && at.elapsed() < pause(tables.took);
        is_dear || Arc::ptr_eq(&tables.view, view) && self.version == version
    }
}

/// The newest tables.
#[derive(Debug, Default)]
pub(crate) struct Browser {
    newest: Mutex<Option<Arc<Made>>>,
    /// What agents have told.
    pub(crate) usages: Arc<Usages>,
}

impl Browser {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<Made>>> {
        // Replaced as a whole.
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tables of `view`, or a moment older where making them takes long.
    pub(crate) async fn tables(self: &Arc<Self>, view: Arc<View>) -> Arc<Tables> {
        let version = self.usages.version();
        let (made, is_new) = {
            let mut newest = self.lock();
            match newest.as_ref().filter(|it| it.serves(&view, version)) {
                Some(made) => (made.clone(), false),
                None => {
                    let before = newest.as_ref().and_then(|it| it.cell.get());
                    let made = Arc::new(Made {
                        cell: OnceCell::new(),
                        before: before.map(|(_, tables)| tables.clone()),
                        version,
                    });
                    *newest = Some(made.clone());
                    (made, true)
                }
            }
        };
        if is_new {
            tokio::spawn(forget(Arc::downgrade(self), Arc::downgrade(&made)));
        }
        let cell = made.cell.get_or_init(|| async {
            let (before, usages) = (made.before.clone(), self.usages.clone());
            let make = move || {
                let tables = Tables::new(view, usages.all(), before.as_deref());
                Arc::new(tables)
            };
            let tables = disk(make).await;
            (Instant::now(), tables)
        });
        cell.await.1.clone()
    }
}

/// Drops tables after a while, unless there are newer ones.
async fn forget(browser: std::sync::Weak<Browser>, made: std::sync::Weak<Made>) {
    tokio::time::sleep(FORGET).await;
    if let (Some(browser), Some(made)) = (browser.upgrade(), made.upgrade()) {
        let mut newest = browser.lock();
        if newest.as_ref().is_some_and(|it| Arc::ptr_eq(it, &made)) {
            *newest = None;
        }
    }
}
