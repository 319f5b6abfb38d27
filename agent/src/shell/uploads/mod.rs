//! Sends the output of tasks off the host: to the cluster's archive, and to an OpenTelemetry collector.
//!
//! It only reads the files in the sandboxes, so it neither blocks a task nor keeps anything from being
//! rotated or deleted. What it misses that way is counted.

mod client;
mod collector;
mod inputs;
mod ledger;
mod logs;
mod results;

pub(crate) use client::ArchiveClient;
pub(crate) use collector::CollectorUrl;
pub(crate) use ledger::OutputSource;

use super::master_links::MasterLinks;
use client::TransferError;
use ledger::{Entry, Ledger, Losses};
use parking_lot::Mutex;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU64, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use tepui_containerizer::{chunk::index_folder, results::ResultRecord};
use tepui_protocol::link::{AgentMessage, ArchiveMode, UploadReport, agent_message::Kind};
use tepui_service::http::common_endpoints::run_blocking;
use tepui_workload::chunk::index_id;
use tokio::time::{sleep, timeout};

/// The directory in the work directory with a file for each stored [`Entry`].
const LEDGER_DIR: &str = "uploads";
/// The interval at which each loop looks for work.
const TICK: Duration = Duration::from_secs(1);
/// How long an agent that leaves waits for its uploads.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Follows the output of all containers.
pub(crate) struct Uploads {
    links: Arc<MasterLinks>,
    dir: PathBuf,
    ledger: Mutex<Ledger>,
    /// What the leader has been told.
    reported: Mutex<UploadReport>,
    collector: Option<CollectorUrl>,
    archived_bytes: AtomicU64,
    failures: AtomicU64,
    forwarding: collector::Counters,
}

impl Uploads {
    /// Loads what the previous agent had yet to send. Blocks on disk I/O.
    pub(crate) fn load(
        work_dir: &Path,
        links: Arc<MasterLinks>,
        collector: Option<CollectorUrl>,
    ) -> Uploads {
        let (dir, mut ledger) = (work_dir.join(LEDGER_DIR), Ledger::default());
        ledger.has_collector = collector.is_some();
        for file in fs::read_dir(&dir).into_iter().flatten().flatten() {
            let content = fs::read(file.path()).unwrap_or_default();
            match serde_json::from_slice::<Entry>(&content) {
                Ok(mut entry) => {
                    entry.is_stored = true;
                    ledger.entries.insert(entry.source.container.clone(), entry);
                }
                // It was not synced. If its container still runs, that is sent from the start.
                Err(_) => drop(fs::remove_file(file.path())),
            }
        }
        Uploads {
            links,
            dir,
            ledger: Mutex::new(ledger),
            reported: Mutex::default(),
            collector,
            archived_bytes: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            forwarding: collector::Counters::default(),
        }
    }

    /// Starts to follow a container, unless it is followed already.
    pub(crate) fn follow(&self, source: OutputSource) {
        let (container, entry) = (source.container.clone(), Entry::new(source, Instant::now()));
        self.ledger
            .lock()
            .entries
            .entry(container.clone())
            .or_insert(entry);
        self.update(&container, |_| {});
        // A drain must know of it before the task's end.
        if self.archive().is_some() && !self.reported.lock().is_pending {
            self.report(false);
        }
    }

    /// Follows each index before the last of a chunk like a task that has ended. The container's own output
    /// is that of the last index.
    pub(crate) fn follow_earlier_indexes(&self, container: &str) {
        let ledger = self.ledger.lock();
        let entry = ledger.entries.get(container);
        let entry = entry.filter(|entry| entry.is_stored && !entry.source.is_earlier_index);
        let Some((chunk, first)) =
            entry.and_then(|entry| Some((entry.source.clone(), entry.source.job.as_ref()?.index?)))
        else {
            return;
        };
        drop(ledger);
        // An entry that has the last index already has been through this.
        let record = ResultRecord::read(&chunk.sandbox);
        let Some(record) = record.filter(|record| record.earlier_indexes().contains(&first)) else {
            return;
        };
        for index in record.earlier_indexes() {
            let id = index_id(container, index);
            self.follow(OutputSource {
                container: id.clone(),
                task: index_id(&chunk.task, index),
                sandbox: index_folder(&chunk.sandbox, index),
                job: Some(record.of_earlier_index(index).task),
                is_earlier_index: true,
                ..chunk.clone()
            });
            self.end(&id);
        }
        self.update(container, |entry| entry.source.job = Some(record.task));
    }

    /// Notes that a container writes no more.
    pub(crate) fn end(&self, container: &str) {
        self.follow_earlier_indexes(container);
        let mut ledger = self.ledger.lock();
        if let Some(entry) = ledger.entries.get_mut(container) {
            entry.has_ended = true;
            entry.due_at = entry.due_at.min(Instant::now());
        }
        let finished = ledger.remove_if_finished(container);
        drop(ledger);
        self.forget(finished);
    }

    /// Returns the containers that it follows.
    pub(crate) fn containers(&self) -> Vec<String> {
        self.ledger.lock().entries.keys().cloned().collect()
    }

    /// Changes an entry, and stores or deletes its file.
    fn update(&self, container: &str, change: impl FnOnce(&mut Entry)) {
        let mut ledger = self.ledger.lock();
        let has_destination = ledger.has_destination();
        let Some(entry) = ledger.entries.get_mut(container) else {
            return;
        };
        let changeable = |entry: &Entry| {
            (
                entry.progress,
                entry.source.job.as_ref().map(|job| job.index),
            )
        };
        let stored = entry.is_stored.then(|| changeable(entry));
        change(entry);
        if let Some(finished) = ledger.remove_if_finished(container) {
            drop(ledger);
            return self.forget(Some(finished));
        }
        let entry = ledger.entries.get_mut(container);
        // Under the lock, so that the file of a finished entry is not written again.
        if let Some(entry) =
            entry.filter(|entry| has_destination && stored != Some(changeable(entry)))
        {
            entry.is_stored = true;
            let (path, content) = (
                self.dir.join(container),
                serde_json::json!(entry).to_string(),
            );
            let write = || fs::write(&path, &content);
            if let Err(error) =
                write().or_else(|_| fs::create_dir_all(&self.dir).and_then(|()| write()))
            {
                tracing::warn!(container, %error, "cannot record what is left to upload");
            }
        }
    }

    fn forget(&self, finished: Option<Entry>) {
        if let Some(entry) = finished.filter(|entry| entry.is_stored) {
            let _ = fs::remove_file(self.dir.join(&entry.source.container));
        }
    }

    /// Returns copies of some entries, those that have waited longest first.
    fn select(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let ledger = self.ledger.lock();
        let entries = ledger.entries.values().filter(|entry| is_wanted(entry));
        let mut entries: Vec<Entry> = entries.cloned().collect();
        entries.sort_by_key(|entry| entry.due_at);
        entries
    }

    fn archive(&self) -> Option<ArchiveMode> {
        let mode = self.links.archive.mode.borrow();
        mode.clone().filter(|mode| !mode.location.is_empty())
    }

    async fn upload(
        &self,
        folder: &str,
        name: &str,
        content: bytes::Bytes,
    ) -> Result<(), TransferError> {
        let bytes = content.len() as u64;
        let result = self
            .links
            .archive
            .upload(&self.links, folder, name, content)
            .await;
        match &result {
            Ok(()) => self.archived_bytes.fetch_add(bytes, Relaxed),
            Err(_) => self.failures.fetch_add(1, Relaxed),
        };
        let problem = result.as_ref().err().map(TransferError::to_string);
        let previous = std::mem::replace(&mut self.ledger.lock().problem, problem.clone());
        if let (None, Some(problem)) = (previous, problem) {
            tracing::warn!(problem, "cannot write to the archive; retrying");
        }
        result
    }

    fn record_loss(&self, lost: Losses) {
        self.ledger.lock().record_loss(lost, Instant::now());
    }

    /// Tells the leader what has changed, or everything if it `is_new`.
    fn report(&self, is_new: bool) {
        let mut reported = self.reported.lock();
        if is_new {
            *reported = UploadReport::default();
        }
        let report = self.ledger.lock().report(Instant::now());
        let kind = Some(Kind::UploadReport(report.clone()));
        if report != *reported && self.links.try_broadcast(&AgentMessage { kind }) {
            *reported = report;
        }
    }

    /// Sends until it is aborted.
    pub(crate) async fn run(self: Arc<Self>, host: String) {
        tokio::join!(
            self.follow_masters(),
            self.archive_output(),
            self.forward_output(&host)
        );
    }

    async fn follow_masters(self: &Arc<Self>) {
        let (mut modes, mut leaders) = (
            self.links.archive.mode.subscribe(),
            self.links.watch_registered_master(),
        );
        modes.mark_changed();
        loop {
            // With a collector, entries are kept until the leader says whether there is an archive. A leader
            // without one says so only in reply to a report.
            let awaits_mode = self.collector.is_some() && modes.borrow().is_none();
            let is_quiet = self.archive().is_none()
                && !awaits_mode
                && *self.reported.lock() == UploadReport::default();
            let is_new = tokio::select! {
                _ = modes.changed() => true,
                _ = leaders.changed() => true,
                () = sleep(TICK), if !is_quiet => false,
            };
            if is_new {
                let has_archive = modes
                    .borrow()
                    .as_ref()
                    .map(|mode| !mode.location.is_empty());
                self.ledger.lock().has_archive = has_archive;
                let uploads = self.clone();
                let settle = move || {
                    for container in uploads.containers() {
                        uploads.update(&container, |_| {});
                    }
                };
                run_blocking(settle).await;
            }
            self.report(is_new);
        }
    }

    /// Starts over when the archive is replaced, because a pack must be in one.
    async fn archive_output(&self) {
        let mut modes = self.links.archive.mode.subscribe();
        loop {
            let current = modes.borrow().clone();
            let send = async {
                match current.as_ref().filter(|mode| !mode.location.is_empty()) {
                    Some(mode) => drop(tokio::join!(
                        self.archive_logs(),
                        self.archive_results(mode)
                    )),
                    None => std::future::pending().await,
                }
            };
            let replaced = async { modes.wait_for(|mode| *mode != current).await.is_ok() };
            tokio::select! {
                () = send => {}
                _ = replaced => {}
            }
        }
    }

    /// Uploads at once what there is, and waits briefly for that.
    pub(crate) async fn flush(&self) {
        let now = Instant::now();
        for entry in self.ledger.lock().entries.values_mut() {
            entry.due_at = entry.due_at.min(now);
        }
        let caught_up = async {
            while self.archive().is_some()
                && !self
                    .select(|entry| entry.needs_segment(now) || entry.needs_pack())
                    .is_empty()
            {
                sleep(TICK / 10).await;
            }
        };
        let _ = timeout(FLUSH_TIMEOUT, caught_up).await;
    }

    /// Returns the agent's metrics about uploads.
    pub(crate) fn metrics(&self) -> [(&'static str, f64); 9] {
        let ledger = self.ledger.lock();
        let (report, lost) = (ledger.report(Instant::now()), ledger.all_losses);
        [
            (
                "tepui/archive/uploaded_bytes",
                self.archived_bytes.load(Relaxed),
            ),
            ("tepui/archive/upload_failures", self.failures.load(Relaxed)),
            ("tepui/archive/behind_secs", report.behind_seconds.into()),
            ("tepui/archive/unsent_outputs", report.unsent_outputs.into()),
            ("tepui/archive/dropped_bytes", lost.bytes),
            ("tepui/archive/dropped_tasks", lost.tasks.into()),
            ("tepui/otlp/sent_lines", self.forwarding.lines.load(Relaxed)),
            (
                "tepui/otlp/failures",
                self.forwarding.failures.load(Relaxed),
            ),
            (
                "tepui/otlp/dropped_bytes",
                self.forwarding.dropped_bytes.load(Relaxed),
            ),
        ]
        .map(|(name, value)| (name, value as f64))
    }
}
