//! Adds up the counters of HAProxy's servers by service and version.
//!
//! Only the servers of tasks are counted, so a request counts once although it takes the handover.
//! One that is retried counts for each task that it was sent to.

use crate::{servers::Servers, stats::Row};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tepui_endpoints::{
    Table,
    balancer::{MAX_TRAFFIC_ENTRIES, Traffic, VersionTraffic},
};
use tokio::time::Instant;

/// A report is due at every third tick.
const PERIOD: Duration = Duration::from_millis(2500);
/// A version is no longer reported after this time without requests.
const MAX_IDLE: Duration = Duration::from_secs(300);
/// After this time it gives way to another one. The masters have its last totals by then.
const MIN_IDLE: Duration = Duration::from_secs(30);

/// A server's task ID, and its requests and errors at the last reading.
type Baseline = (Arc<str>, u64, u64);

#[derive(Debug)]
pub(crate) struct TrafficMeter {
    /// The PID of the worker that `backends` and `baselines` are of. A new worker starts at 0.
    worker: Option<u32>,
    /// The sessions of each backend, in total and in flight, when its servers were last read.
    backends: BTreeMap<Arc<str>, (u64, u64)>,
    /// By backend name and server ID.
    baselines: BTreeMap<Arc<str>, BTreeMap<u32, Baseline>>,
    /// The totals and the time of their last increase, by service key and version.
    totals: BTreeMap<(Arc<str>, i64), (VersionTraffic, Instant)>,
    next_series: u64,
    has_news: bool,
    reported_at: Instant,
}

/// Returns a server's requests and errors. A request counts when its outcome is known, so one that
/// hangs is no success.
fn outcomes(row: &Row, is_http: bool) -> (u64, u64) {
    if !is_http {
        return (row.sessions, row.failed_connections);
    }
    let unanswered = row.failed_responses.saturating_sub(row.aborted_responses);
    (
        row.responses + row.failed_connections + unanswered,
        row.responses_5xx + row.failed_connections + row.failed_responses,
    )
}

impl TrafficMeter {
    pub fn new() -> TrafficMeter {
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        TrafficMeter {
            worker: None,
            backends: BTreeMap::new(),
            baselines: BTreeMap::new(),
            totals: BTreeMap::new(),
            // No earlier process has used these numbers.
            next_series: since_epoch.as_micros() as u64,
            has_news: false,
            reported_at: Instant::now(),
        }
    }

    pub fn is_due(&self, now: Instant) -> bool {
        now - self.reported_at >= PERIOD
    }

    /// Returns whether a request has begun or ended at a backend since its servers were read.
    pub fn is_active(&self, backend: &Row, worker: Option<u32>) -> bool {
        let known = self.backends.get(&backend.backend);
        let known = known.filter(|_| worker == self.worker);
        *known.unwrap_or(&(0, 0)) != (backend.sessions, backend.in_flight)
    }

    /// Takes in the rows of some backends and of all their servers.
    pub fn record(
        &mut self,
        rows: &[Row],
        worker: Option<u32>,
        servers: &Servers,
        table: &Table,
        now: Instant,
    ) {
        if std::mem::replace(&mut self.worker, worker) != worker {
            self.backends.clear();
            self.baselines.clear();
        }
        let mut by_backend = BTreeMap::<_, BTreeMap<_, _>>::new();
        for row in rows {
            let of_backend = by_backend.entry(&row.backend).or_default();
            of_backend.insert(row.server_id, row);
        }
        for (name, rows) in by_backend {
            let sessions = rows.get(&0).map(|it| (it.sessions, it.in_flight));
            self.backends.extend(sessions.map(|it| (name.clone(), it)));
            let Some(pool) = servers.pool(name) else {
                continue;
            };
            let before = self.baselines.remove(name).unwrap_or_default();
            let mut baselines = BTreeMap::new();
            for ((task, _), server) in &pool.servers {
                let Some(row) = rows.get(&server.id) else {
                    continue;
                };
                let (requests, errors) = outcomes(row, pool.backend.is_http);
                baselines.insert(server.id, (task.clone(), requests, errors));
                // A later task at the same address gets the same ID, with new counters.
                let old = before.get(&server.id).filter(|it| it.0 == *task);
                let requests = requests.saturating_sub(old.map_or(0, |it| it.1));
                let errors = errors.saturating_sub(old.map_or(0, |it| it.2));
                let release = &server.release;
                if let Some(version) = release.version.filter(|_| requests + errors > 0)
                    && let Some(totals) = self.entry(&release.service, version, table, now)
                {
                    totals.requests += requests;
                    totals.errors += errors;
                    totals.total_ms += requests * row.response_ms;
                }
            }
            self.baselines.insert(name.clone(), baselines);
        }
    }

    /// Returns the totals that are about to increase, unless the report is full.
    pub fn entry(
        &mut self,
        service: &Arc<str>,
        version: i64,
        table: &Table,
        now: Instant,
    ) -> Option<&mut VersionTraffic> {
        let key = (service.clone(), version);
        let has_room = |totals: &BTreeMap<_, _>| totals.len() < MAX_TRAFFIC_ENTRIES;
        if !self.totals.contains_key(&key) {
            if !has_room(&self.totals) {
                self.totals.retain(|_, it| now - it.1 < MIN_IDLE);
            }
            let has_canary = (table.services.get(service)).is_some_and(|it| it.canary.is_some());
            if !has_room(&self.totals) && !has_canary {
                return None;
            }
            self.next_series += 1;
        }
        let new = VersionTraffic {
            service: service.clone(),
            version,
            series: self.next_series,
            ..VersionTraffic::default()
        };
        let (totals, increased_at) = self.totals.entry(key).or_insert((new, now));
        (*increased_at, self.has_news) = (now, true);
        Some(totals)
    }

    /// Returns the next report if a total has increased, so that an idle balancer writes nothing.
    pub fn take_report(&mut self, now: Instant) -> Option<Traffic> {
        self.reported_at = now;
        std::mem::take(&mut self.has_news).then(|| {
            self.totals.retain(|_, it| now - it.1 < MAX_IDLE);
            self.totals.values().map(|it| it.0.clone()).collect()
        })
    }
}
