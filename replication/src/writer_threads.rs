//! The two threads that write: the log's, which makes many batches durable by one fsync, and the
//! rows', which never makes the log wait.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender},
    },
    time::{Duration, Instant},
};

use tepui_replication_node::LogWrite;
use tokio::sync::mpsc::Sender;

use crate::{
    fatal::FatalReplicaError,
    listener::DirtyRecords,
    raft_thread::RaftCommand,
    replica::{FatalErrorReporter, LogWriteStats},
    rocks::{LogDb, StateDb},
    snapshot_transfer::{FetchedSnapshot, SnapshotSink, send_snapshot},
    store::StateDbMeta,
};

/// How far a writer has come, and how the raft thread learns of it.
#[derive(Clone)]
pub(crate) struct WriterProgress {
    done: Arc<AtomicU64>,
    wake: Sender<RaftCommand>,
}

impl WriterProgress {
    /// Of a writer that has done everything up to `done` in an earlier life.
    pub(crate) fn new(done: u64, wake: Sender<RaftCommand>) -> WriterProgress {
        WriterProgress {
            done: Arc::new(AtomicU64::new(done)),
            wake,
        }
    }

    pub(crate) fn get(&self) -> u64 {
        self.done.load(Ordering::Acquire)
    }

    fn set(&self, done: u64) {
        self.done.store(done, Ordering::Release);
        // When the queue is full the raft thread is awake, and looks at `done` before it sleeps.
        let _ = self.wake.try_send(RaftCommand::Wake);
    }
}

/// What was written to the log.
#[derive(Debug, Default)]
pub(crate) struct LogWriteCounters {
    writes: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
    // Nanoseconds of the longest write since somebody asked.
    max_latency_nanos: AtomicU64,
}

impl LogWriteCounters {
    fn record_latency(&self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.max_latency_nanos.fetch_max(nanos, Ordering::Relaxed);
    }

    /// The longest write since this was called last.
    pub(crate) fn take_max_latency(&self) -> Duration {
        Duration::from_nanos(self.max_latency_nanos.swap(0, Ordering::Relaxed))
    }

    fn record_write(&self, group: &[LogWrite]) {
        let entries = group.iter().flat_map(|it| &it.batch.entries);
        let bytes: usize = entries.clone().map(|(_, entry)| entry.len()).sum();
        self.writes.fetch_add(1, Ordering::Relaxed);
        self.entries
            .fetch_add(entries.count() as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> LogWriteStats {
        LogWriteStats {
            writes: self.writes.load(Ordering::Relaxed),
            entries: self.entries.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}

/// What the rows' thread is asked for, in order.
pub(crate) enum StateDbTask {
    /// To write what changed.
    Flush {
        records: DirtyRecords,
        meta: StateDbMeta,
    },
    /// To read everything, as of now, on a thread of its own.
    SendSnapshot {
        sink: SnapshotSink,
        /// Until it is begun.
        reader: Arc<()>,
    },
    /// To go on with rows that came from another master; says when that is durable.
    InstallSnapshot {
        snapshot: FetchedSnapshot,
        done: SyncSender<()>,
    },
}

// Batches of one fsync, at most: what queues up while the one before is under way.
const MAX_GROUP_COMMIT_BATCHES: usize = 256;

/// Until the raft thread is gone.
pub(crate) fn run_log_writer(
    db: &LogDb,
    work: &Receiver<LogWrite>,
    progress: &WriterProgress,
    counters: &LogWriteCounters,
    fatal_reporter: &FatalErrorReporter,
) {
    let mut group = Vec::new();
    while let Ok(first) = work.recv() {
        group.push(first);
        while group.len() < MAX_GROUP_COMMIT_BATCHES
            && let Ok(next) = work.try_recv()
        {
            group.push(next);
        }
        let start = Instant::now();
        if let Err(error) = db.write(group.iter().map(|it| &it.batch)) {
            return fatal_reporter.report(&FatalReplicaError::Disk(error));
        }
        counters.record_latency(start.elapsed());
        counters.record_write(&group);
        if let Some(last) = group.last() {
            progress.set(last.number);
        }
        group.clear();
    }
}

/// Says in time that the disk fills up. The library that writes to it may end the process by an
/// assertion when a file that could not be written is written to again, and then says nothing
/// that an operator could use.
#[derive(Debug)]
pub(crate) struct DiskSpaceMonitor {
    dir: PathBuf,
    warned: bool,
}

// A write-ahead log and a flush of it, twice.
const LOW_DISK_SPACE_BYTES: u64 = 128 << 20;

impl DiskSpaceMonitor {
    pub(crate) fn new(dir: PathBuf) -> DiskSpaceMonitor {
        DiskSpaceMonitor { dir, warned: false }
    }

    fn check(&mut self) {
        // A file system that does not say is one that does not fill up.
        let Ok(stats) = rustix::fs::statvfs(&self.dir) else {
            return;
        };
        let free_bytes = stats.f_bavail.saturating_mul(stats.f_frsize);
        let is_low = free_bytes < LOW_DISK_SPACE_BYTES;
        if is_low && !self.warned {
            tracing::warn!(
                mebibytes_left = free_bytes >> 20,
                dir = %self.dir.display(),
                "the disk is nearly full: the master will exit if a write fails; free up disk \
                 space"
            );
        }
        self.warned = is_low;
    }
}

/// Until the raft thread is gone.
pub(crate) fn run_state_db_writer(
    mut db: StateDb,
    mut disk_space: DiskSpaceMonitor,
    tasks: &Receiver<StateDbTask>,
    progress: &WriterProgress,
    fatal_reporter: &FatalErrorReporter,
) {
    // Rows before a swap, which may still be read.
    let mut replaced: Vec<StateDb> = Vec::new();
    while let Ok(task) = tasks.recv() {
        replaced = replaced
            .into_iter()
            .filter_map(StateDb::remove_if_unused)
            .collect();
        match task {
            StateDbTask::Flush { records, meta } => {
                disk_space.check();
                if let Err(error) = db.write(&records(), &meta.encode()) {
                    return fatal_reporter.report(&FatalReplicaError::Disk(error));
                }
                progress.set(meta.applied());
            }
            StateDbTask::SendSnapshot { sink, reader } => {
                drop(reader);
                spawn_snapshot_sender(db.clone(), sink);
            }
            StateDbTask::InstallSnapshot {
                snapshot: records,
                done,
            } => {
                let applied = records.origin.index;
                match records.activate() {
                    Ok(new_db) => replaced.push(std::mem::replace(&mut db, new_db)),
                    Err(error) => {
                        return fatal_reporter.report(&FatalReplicaError::InstallSnapshot(error));
                    }
                }
                progress.set(applied);
                // Fails when the raft thread is gone.
                let _ = done.send(());
            }
        }
    }
}

// Returns when the moment as of which rows are sent has come.
fn spawn_snapshot_sender(db: StateDb, sink: SnapshotSink) {
    let (on_started, started_rx) = std::sync::mpsc::sync_channel::<()>(1);
    let body = move || {
        let on_started = || {
            // Nobody listens when the thread is gone, which is as good.
            let _ = on_started.send(());
        };
        send_snapshot(&db, on_started, sink);
    };
    let spawned = std::thread::Builder::new()
        .name("raft-send-rows".to_owned())
        .spawn(body);
    match spawned {
        // Ends with an error when the thread ended before.
        Ok(_) => drop(started_rx.recv()),
        Err(error) => tracing::warn!(%error, "cannot spawn a thread to send a snapshot"),
    }
}
