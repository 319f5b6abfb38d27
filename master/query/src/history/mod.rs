//! The event history. Every master derives the events from the replicated log, so they survive a
//! leader change.
//!
//! `collector` inspects each entry on the Raft thread before it is applied and queues the notable
//! changes. A dedicated thread formats them (`describe`), merges repeated failures (`coalesce`)
//! and writes them to disk (`segments`), under `history` in the work directory. Each cluster
//! incarnation has its own subdirectory, because a restored cluster numbers its entries anew.
//! Deployments, job runs and scaling decisions reach the log as writes of a state variable
//! (`reported`).
//!
//! Entries that are reapplied after a restart are deduplicated by log position. A master that
//! joined later, or lagged so far that it received a snapshot, has only the events since then, and
//! records a `history_missing` event. Exec sessions are not in the log, so only the master that led
//! at the time has their events. Each team has a share of a minute's events (`team_budget`).

mod coalesce;
mod collector;
mod describe;
mod event;
mod format;
mod reported;
mod segments;
mod team_budget;

pub use collector::{EntryEvents, EventCollector};
pub(crate) use event::EventLevel;
pub use event::{HistoryEvent, LogPosition};
pub use segments::RetentionLimits;

use coalesce::FailureCoalescer;
use collector::{RawEventBatch, RawEventKind};
use parking_lot::{Mutex, MutexGuard};
use segments::{HistorySegment, SegmentStore, scan_backward};
use std::{
    collections::VecDeque,
    fs, io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread::JoinHandle,
    time::{Duration, SystemTime},
};
use team_budget::TeamBudget;
use tepui_master_machine::auth::{acls::Authorizer, shares::Share};
use tepui_safe_fs::ensure_private_dir;
use tepui_service::{
    observability::{log_throttle::LogThrottle, system},
    reload::Reloadable,
};
use tepui_state::{ClusterState, TaskRecord};
use tokio::sync::watch;

/// Number of recent events cached in memory (about 5 MB). Most result pages are served from the
/// cache alone.
const MAX_RECENT_EVENTS: usize = 10_000;
/// Clock skew between masters that a time range query tolerates without missing events.
const MAX_CLOCK_SKEW_SECS: f64 = 600.0;
/// The writer stops draining its queue and writes once it has this many events.
const WRITE_BATCH_EVENTS: usize = 1000;
/// Interval between retention checks while no events arrive.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between checks for coalesced failures that are due.
const COALESCE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state that the writer thread shares with readers.
#[derive(Debug, Default)]
struct HistoryState {
    /// The most recent events, oldest first.
    recent: VecDeque<Arc<HistoryEvent>>,
    /// All segment files. They also contain the events in `recent`.
    segments: Vec<HistorySegment>,
    budget: TeamBudget,
}

/// This master's event history.
#[derive(Debug, Default)]
pub struct EventHistory {
    state: Mutex<HistoryState>,
    latest_position: watch::Sender<LogPosition>,
    /// The writer's queue. Weak, so that the thread still exits with the collector.
    queue: OnceLock<flume::WeakSender<RawEventBatch>>,
}

impl EventHistory {
    fn lock(&self) -> MutexGuard<'_, HistoryState> {
        self.state.lock()
    }

    /// Opens the history of `cluster` (its ID and incarnation) in `work_dir` and starts the writer
    /// thread. Returns the collector, which must be given every entry after `applied`. The thread
    /// exits when the collector is dropped.
    ///
    /// If `is_existing_cluster` is set and no history is stored, a `history_missing` event is
    /// recorded. `authorizer` decides which principals may report the autoscaler's events.
    ///
    /// # Errors
    /// An I/O error occurs or the thread cannot be spawned. Also fails if the history has an
    /// unsupported format version; nothing is written or removed in that case.
    pub fn open(
        self: &Arc<Self>,
        work_dir: &Path,
        cluster: &str,
        limits: RetentionLimits,
        applied: u64,
        is_existing_cluster: bool,
        authorizer: Reloadable<Authorizer>,
    ) -> io::Result<(EventCollector, JoinHandle<()>)> {
        let history_root = work_dir.join("history");
        ensure_private_dir(&history_root)?;
        let directory = history_root.join(cluster);
        ensure_private_dir(&directory)?;
        // Check the format first: the steps below delete files, including segments that they cannot
        // parse.
        format::write_version_marker(&directory)?;
        remove_expired_other_clusters(&history_root, cluster, limits.max_age)?;
        let segments = SegmentStore::open(directory, limits)?;
        let (mut collector, batches) = EventCollector::new(applied, authorizer.clone());
        if is_existing_cluster && segments.segments().is_empty() {
            collector.record_missing_history();
        }
        let _ = self.queue.set(collector.queue.downgrade());
        let history = self.clone();
        let thread = std::thread::Builder::new().name("history".into());
        let thread = thread
            .spawn(move || HistoryWriter::new(history, segments, authorizer).run(&batches))?;
        Ok((collector, thread))
    }

    /// Records that `principal` ran `program` in a task, or attached to the task. Never blocks: if
    /// the queue is full, the session is only in the audit log.
    pub fn record_session(
        &self,
        state: &ClusterState,
        task: Arc<TaskRecord>,
        principal: &str,
        program: Option<String>,
    ) {
        if let Some(queue) = self.queue.get().and_then(flume::WeakSender::upgrade) {
            let _ = queue.try_send(RawEventBatch::for_session(state, task, principal, program));
        }
    }

    /// Returns a team's share of the current minute's events, on a cluster with this many `teams`.
    pub fn share(&self, team: &str, teams: usize, now: f64) -> Share {
        self.lock().budget.share(team, teams, now)
    }

    /// Returns a receiver for the position of the latest event. It changes whenever events are
    /// added.
    pub fn watch_latest_position(&self) -> watch::Receiver<LogPosition> {
        self.latest_position.subscribe()
    }

    /// Returns the cached events at or after `since`, newest first. Does not read the disk, so it
    /// suits only the last few minutes.
    pub fn recent_since(&self, since: f64) -> Vec<Arc<HistoryEvent>> {
        let state = self.lock();
        let recent = state.recent.iter().rev().take_while(|it| it.at >= since);
        recent.cloned().collect()
    }

    /// Returns up to `limit` events in the time range `from..=to`, newest first. Reads the disk if
    /// the cache does not cover the range.
    pub fn query_range(&self, from: f64, to: f64, limit: usize) -> Vec<Arc<HistoryEvent>> {
        let (recent, segments) = {
            let state = self.lock();
            let recent: Vec<_> = state.recent.iter().cloned().collect();
            (recent, state.segments.clone())
        };
        let oldest = recent.first().cloned();
        let mut events: Vec<_> = recent.into_iter().rev().collect();
        events.retain(|it| (from..=to).contains(&it.at));
        events.truncate(limit);
        // Timestamps are not monotonic: a leader's clock may be slightly behind its predecessor's.
        let is_before_range = |at: f64| at < from - MAX_CLOCK_SKEW_SECS;
        if events.len() == limit || oldest.as_ref().is_some_and(|it| is_before_range(it.at)) {
            return events;
        }
        // It does not matter here whether the scan stopped early.
        let _ = scan_backward(&segments, oldest.map(|it| it.place), to, |event| {
            let is_past_range = is_before_range(event.at);
            if event.at >= from {
                events.push(Arc::new(event));
            }
            if is_past_range || events.len() == limit {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        events
    }
}

/// Removes the histories of other clusters once they are older than `age`. Until then they are kept
/// for inspection. A history in an unsupported format is never removed.
fn remove_expired_other_clusters(
    history_root: &Path,
    cluster: &str,
    age: Duration,
) -> io::Result<()> {
    for entry in fs::read_dir(history_root)? {
        let entry = entry?;
        let modified = entry.metadata()?.modified()?;
        let is_expired = SystemTime::now()
            .duration_since(modified)
            .is_ok_and(|it| it > age);
        if entry.file_name() != cluster
            && is_expired
            && format::check_version(&entry.path()).is_ok()
        {
            let path: PathBuf = entry.path();
            tracing::info!(path = %path.display(), "removing the expired event history of another cluster");
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// The state of the writer thread.
struct HistoryWriter {
    history: Arc<EventHistory>,
    segments: SegmentStore,
    coalescer: FailureCoalescer,
    /// Position of the last event written before this process started.
    recovered_position: LogPosition,
    last_position: LogPosition,
    log_throttle: LogThrottle,
    /// Has the names of the hosts.
    authorizer: Reloadable<Authorizer>,
}

impl HistoryWriter {
    fn new(
        history: Arc<EventHistory>,
        segments: SegmentStore,
        authorizer: Reloadable<Authorizer>,
    ) -> HistoryWriter {
        let mut recent = VecDeque::new();
        // It does not matter here whether the scan stopped early.
        let _ = scan_backward(segments.segments(), None, f64::INFINITY, |it| {
            recent.push_front(Arc::new(it));
            if recent.len() < MAX_RECENT_EVENTS {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        let recovered_position = recent.back().map_or(LogPosition::default(), |it| it.place);
        *history.lock() = HistoryState {
            recent,
            segments: segments.segments().to_vec(),
            budget: TeamBudget::default(),
        };
        history.latest_position.send_replace(recovered_position);
        HistoryWriter {
            history,
            segments,
            coalescer: FailureCoalescer::default(),
            recovered_position,
            last_position: recovered_position,
            log_throttle: LogThrottle::default(),
            authorizer,
        }
    }

    /// Writes events until the collector is dropped.
    fn run(&mut self, batches: &flume::Receiver<RawEventBatch>) {
        loop {
            let poll_interval = if self.coalescer.is_empty() {
                IDLE_POLL_INTERVAL
            } else {
                COALESCE_POLL_INTERVAL
            };
            let mut events = Vec::new();
            let next = batches.recv_timeout(poll_interval);
            let is_disconnected = matches!(next, Err(flume::RecvTimeoutError::Disconnected));
            let mut next = next.ok();
            while let Some(batch) = next.take() {
                self.process_batch(batch, &mut events);
                if events.len() < WRITE_BATCH_EVENTS {
                    next = batches.try_recv().ok();
                }
            }
            let now = if is_disconnected {
                f64::INFINITY
            } else {
                system::now()
            };
            self.coalescer.flush_expired(now, &mut events);
            self.write_events(events);
            if is_disconnected {
                return;
            }
        }
    }

    fn process_batch(&mut self, batch: RawEventBatch, events: &mut Vec<HistoryEvent>) {
        let RawEventBatch {
            events: raw_events,
            dropped,
        } = batch;
        if let Some(first) = raw_events.first().filter(|_| dropped > 0) {
            events.push(HistoryEvent {
                place: first.position,
                at: first.timestamp,
                event: "history_missing".into(),
                level: EventLevel::Warning,
                text: format!(
                    "the history queue was full, so this master dropped {dropped} of its events"
                )
                .into(),
                ..HistoryEvent::default()
            });
        }
        let hosts = self.authorizer.current().directory().hosts.clone();
        for raw_event in raw_events {
            // Skip events of entries that were already recorded and are being reapplied after a
            // restart.
            let is_session = matches!(raw_event.kind, RawEventKind::SessionOpened(_));
            if is_session || raw_event.position > self.recovered_position {
                for event in describe::to_history_events(raw_event, &hosts) {
                    self.coalescer.push(event, events);
                }
            }
        }
    }

    fn write_events(&mut self, mut events: Vec<HistoryEvent>) {
        if let Some(directory) = self.authorizer.current().teams() {
            let mut state = self.history.lock();
            events.retain_mut(|event| state.budget.admit(directory, event));
        }
        let events = events.into_iter().map(|event| {
            // Keep positions increasing: a coalesced event is written after events that occurred
            // later.
            let next = LogPosition(self.last_position.0, self.last_position.1 + 1);
            self.last_position = event.place.max(next);
            event.with_position(self.last_position)
        });
        let events: Vec<_> = events.collect();
        if let Err(error) = self.segments.append(&events)
            && let Some(times) = self.log_throttle.record("append")
        {
            tracing::warn!(%error, times, "failed to write the event history to --work_dir; events were lost");
        }
        self.segments
            .apply_retention(tepui_service::observability::settled_clock::earliest_now());
        let mut state = self.history.lock();
        state.segments = self.segments.segments().to_vec();
        let has_new_events = !events.is_empty();
        state.recent.extend(events.into_iter().map(Arc::new));
        let excess = state.recent.len().saturating_sub(MAX_RECENT_EVENTS);
        state.recent.drain(..excess);
        drop(state);
        if has_new_events {
            self.history
                .latest_position
                .send_replace(self.last_position);
        }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod stored_format_tests;
