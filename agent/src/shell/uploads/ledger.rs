//! What the agent has yet to send of each container's output, to the archive and to a collector.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};
use tepui_archive::segment::Cursor;
use tepui_protocol::link::UploadReport;
use tepui_workload::results::JobTask;

/// How often the logs of a running task are uploaded.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A smaller delay is not reported, and a larger one in these steps.
const BEHIND_STEP_SECONDS: u64 = 20;
/// How long a loss is reported.
const LOSS_MEMORY: Duration = Duration::from_secs(3600);

/// A container that writes output.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct OutputSource {
    pub(crate) container: String,
    pub(crate) framework: String,
    /// The ID of its task, or else of its executor.
    pub(crate) task: String,
    /// The Unix user for which the masters authorize a read.
    pub(crate) owner: String,
    pub(crate) sandbox: PathBuf,
    pub(crate) job: Option<JobTask>,
    /// Whether it stands for an index that has succeeded before the last of a chunk. `sandbox` is then its
    /// folder, beside which the task could forge a record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_earlier_index: bool,
}

/// How far a container's output has been sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The start of the segment that still grows.
    pub segment: Cursor,
    pub archived: Cursor,
    /// Whether its logs go into segments. Those of a job's short task are only in its pack.
    pub has_segments: bool,
    pub are_logs_archived: bool,
    pub are_results_archived: bool,
    pub forwarded: Cursor,
    pub is_forwarded: bool,
}

/// It is stored while it has a destination, so that the next agent goes on with it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub source: OutputSource,
    pub progress: Progress,
    #[serde(skip)]
    pub is_stored: bool,
    #[serde(skip)]
    pub has_ended: bool,
    /// When its next upload is or was due.
    #[serde(skip, default = "Instant::now")]
    pub due_at: Instant,
}

impl Entry {
    pub fn new(source: OutputSource, now: Instant) -> Entry {
        Entry {
            source,
            progress: Progress::default(),
            is_stored: false,
            has_ended: false,
            due_at: now + LOG_INTERVAL,
        }
    }

    pub fn needs_segment(&self, now: Instant) -> bool {
        let is_left_to_pack = self.needs_pack() && !self.progress.has_segments;
        !self.progress.are_logs_archived && self.due_at <= now && !is_left_to_pack
    }

    pub fn needs_pack(&self) -> bool {
        self.has_ended && self.source.job.is_some() && !self.progress.are_results_archived
    }

    fn is_archived(&self) -> bool {
        self.progress.are_logs_archived && !self.needs_pack()
    }
}

/// What was deleted before it could be archived.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Losses {
    pub bytes: u64,
    pub tasks: u32,
}

/// All entries, by container ID.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub entries: BTreeMap<String, Entry>,
    /// Whether the cluster has an archive, once a leader has said.
    pub has_archive: Option<bool>,
    pub has_collector: bool,
    /// Why the last upload has failed.
    pub problem: Option<String>,
    pub all_losses: Losses,
    /// With the time of the last.
    recent_losses: Option<(Losses, Instant)>,
}

impl Ledger {
    pub fn has_destination(&self) -> bool {
        self.has_archive == Some(true) || self.has_collector
    }

    fn awaits_archive(&self, entry: &Entry) -> bool {
        self.has_archive.unwrap_or(entry.is_stored) && !entry.is_archived()
    }

    /// Removes an entry of which nothing is left to send.
    pub fn remove_if_finished(&mut self, container: &str) -> Option<Entry> {
        let entry = self.entries.get(container)?;
        let is_finished = entry.has_ended
            && !self.awaits_archive(entry)
            && (entry.progress.is_forwarded || !self.has_collector);
        is_finished.then(|| self.entries.remove(container))?
    }

    pub fn record_loss(&mut self, lost: Losses, now: Instant) {
        let mut recent = self.recent_losses(now);
        for losses in [&mut self.all_losses, &mut recent] {
            losses.bytes = losses.bytes.saturating_add(lost.bytes);
            losses.tasks = losses.tasks.saturating_add(lost.tasks);
        }
        self.recent_losses = Some((recent, now));
    }

    fn recent_losses(&self, now: Instant) -> Losses {
        let recent = self
            .recent_losses
            .filter(|(_, last)| now - *last < LOSS_MEMORY);
        recent.map(|(losses, _)| losses).unwrap_or_default()
    }

    pub fn report(&self, now: Instant) -> UploadReport {
        let pending = || {
            self.entries
                .values()
                .filter(|entry| self.awaits_archive(entry))
        };
        let has_outputs = |entry: &&Entry| {
            entry.needs_pack() && entry.source.job.iter().any(|job| !job.outputs.is_empty())
        };
        let oldest = pending().map(|entry| entry.due_at).min();
        let behind = oldest.map_or(0, |due_at| (now - due_at).as_secs());
        let losses = self.recent_losses(now);
        UploadReport {
            is_pending: oldest.is_some(),
            unsent_outputs: pending().filter(has_outputs).count() as u32,
            behind_seconds: (behind - behind % BEHIND_STEP_SECONDS) as u32,
            dropped_bytes: losses.bytes,
            dropped_tasks: losses.tasks,
            problem: self.problem.clone().filter(|_| oldest.is_some()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"source":{"container":"c","framework":"F","task":"t","owner":"root","sandbox":"/s","job":{"job":"fit","run_time":1,"outputs":["a"]}},"progress":{"segment":[1,2],"archived":[3,4],"has_segments":false,"are_logs_archived":false,"are_results_archived":false,"forwarded":[5,6],"is_forwarded":false}}"#;

    #[test]
    fn an_ended_task_stays_until_the_archive_has_it_or_is_unset() {
        let stored: Entry = serde_json::from_str(STORED).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), STORED);
        let now = stored.due_at + Duration::from_secs(45);
        let entry = Entry {
            is_stored: true,
            has_ended: true,
            ..stored
        };
        assert!(entry.needs_pack() && !entry.needs_segment(now));
        let mut ledger = Ledger::default();
        ledger.entries.insert("c".to_owned(), entry);
        for has_archive in [None, Some(true)] {
            ledger.has_archive = has_archive;
            assert!(ledger.remove_if_finished("c").is_none());
            let report = ledger.report(now);
            assert_eq!(
                (
                    report.is_pending,
                    report.unsent_outputs,
                    report.behind_seconds
                ),
                (true, 1, 40)
            );
        }
        ledger.has_archive = Some(false);
        assert!(ledger.remove_if_finished("c").is_some());
    }

    #[test]
    fn a_loss_is_reported_for_an_hour() {
        let (mut ledger, now) = (Ledger::default(), Instant::now());
        ledger.record_loss(Losses { bytes: 5, tasks: 0 }, now);
        assert_eq!(ledger.report(now).dropped_bytes, 5);
        assert_eq!(ledger.report(now + LOSS_MEMORY), UploadReport::default());
    }
}
