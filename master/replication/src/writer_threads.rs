//! The two writer threads. The log thread uses group commit (one fsync for many batches). The state
//! database thread flushes records without ever blocking the log.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender},
    },
    time::{Duration, Instant},
};

use tepui_replication_node::LogWrite;
use tokio::sync::mpsc::Sender;

use crate::{
    disk_space::{DiskSpaceMonitor, StoreReserve},
    fatal::FatalReplicaError,
    listener::DirtyRecords,
    raft_thread::RaftCommand,
    replica::{FatalErrorReporter, LogWriteStats},
    rocks::{LogDb, StateDb},
    snapshot_transfer::{FetchedSnapshot, SnapshotSink, send_snapshot},
    store::StateDbMeta,
};

/// Publishes a writer's progress and wakes the Raft thread when it advances.
#[derive(Clone)]
pub(crate) struct WriterProgress {
    done: Arc<AtomicU64>,
    wake: Sender<RaftCommand>,
}

impl WriterProgress {
    /// Creates the progress of a writer that completed everything up to `done` before this start.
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
        // If the queue is full, the Raft thread is awake and checks `done` before it sleeps.
        let _ = self.wake.try_send(RaftCommand::Wake);
    }
}

/// A disk is slow while [`SLOW_SYNCS`] syncs in a row have taken this long.
const SLOW_SYNC_TIME: Duration = Duration::from_millis(500);
const SLOW_SYNCS: u64 = 3;

/// Counters of log writes.
#[derive(Debug, Default)]
pub(crate) struct LogWriteCounters {
    writes: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
    // The longest write since the last call to `take_max_latency`.
    max_latency_nanos: AtomicU64,
    // The number of slow syncs since the last one that was not.
    slow_syncs: AtomicU64,
}

impl LogWriteCounters {
    fn record_latency(&self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.max_latency_nanos.fetch_max(nanos, Ordering::Relaxed);
    }

    fn record_sync(&self, latency: Duration) {
        if latency >= SLOW_SYNC_TIME {
            self.slow_syncs.fetch_add(1, Ordering::Relaxed);
        } else {
            self.slow_syncs.store(0, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_disk_slow(&self) -> bool {
        self.slow_syncs.load(Ordering::Relaxed) >= SLOW_SYNCS
    }

    /// Returns the longest write latency since the last call.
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

/// A task for the state database thread. Tasks run in order.
pub(crate) enum StateDbTask {
    /// Writes the dirty records.
    Flush {
        records: DirtyRecords,
        meta: StateDbMeta,
    },
    /// Streams a snapshot of the current records on a separate thread.
    SendSnapshot {
        sink: SnapshotSink,
        /// Counts this task as queued until it starts.
        reader: Arc<()>,
    },
    /// Switches to a snapshot from another master, and signals `done` once that is durable.
    InstallSnapshot {
        snapshot: FetchedSnapshot,
        done: SyncSender<()>,
    },
}

// Maximum batches per fsync. A group consists of the batches queued during the previous write.
const MAX_GROUP_COMMIT_BATCHES: usize = 256;

/// Writes log batches with group commit until the Raft thread exits.
pub(crate) fn run_log_writer(
    db: &LogDb,
    reserve: Option<&StoreReserve>,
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
        if let Err(error) = db.write(group.iter().map(|it| &it.batch), reserve) {
            return fatal_reporter.report(&FatalReplicaError::Disk(error));
        }
        let latency = start.elapsed();
        counters.record_latency(latency);
        if group.iter().any(|write| write.batch.must_sync) {
            counters.record_sync(latency);
        }
        counters.record_write(&group);
        if let Some(last) = group.last() {
            progress.set(last.number);
        }
        group.clear();
    }
}

/// The longest time between checks of the free space and the reserve.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs state database tasks until the Raft thread exits.
pub(crate) fn run_state_db_writer(
    mut db: StateDb,
    reserve: Option<&StoreReserve>,
    tasks: &Receiver<StateDbTask>,
    progress: &WriterProgress,
    fatal_reporter: &FatalErrorReporter,
) {
    // Databases replaced by a snapshot, which a snapshot sender may still be reading.
    let mut replaced: Vec<StateDb> = Vec::new();
    let mut disk_space = reserve.cloned().map(DiskSpaceMonitor::new);
    loop {
        disk_space.iter_mut().for_each(DiskSpaceMonitor::check);
        let task = match tasks.recv_timeout(DISK_CHECK_INTERVAL) {
            Ok(task) => task,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        replaced = replaced
            .into_iter()
            .filter_map(StateDb::remove_if_unused)
            .collect();
        match task {
            StateDbTask::Flush { records, meta } => {
                if let Err(error) = db.write(&records(), &meta.encode(), reserve) {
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
                // Fails only if the Raft thread has exited.
                let _ = done.send(());
            }
        }
    }
}

// Spawns a thread that streams a snapshot. Returns once the snapshot's point in time is fixed.
fn spawn_snapshot_sender(db: StateDb, sink: SnapshotSink) {
    let (on_started, started_rx) = std::sync::mpsc::sync_channel::<()>(1);
    let body = move || {
        let on_started = || {
            // Fails only if the waiting thread has exited, which is harmless.
            let _ = on_started.send(());
        };
        send_snapshot(&db, on_started, sink);
    };
    let spawned = std::thread::Builder::new()
        .name("raft-send-rows".to_owned())
        .spawn(body);
    match spawned {
        // `recv` fails if the sender exited before it took the snapshot.
        Ok(_) => drop(started_rx.recv()),
        Err(error) => tracing::warn!(%error, "cannot spawn a thread to send a snapshot"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_only_while_every_sync_is() {
        let counters = LogWriteCounters::default();
        let after = |millis| {
            counters.record_sync(Duration::from_millis(millis));
            counters.is_disk_slow()
        };
        let slow = [900, 900, 5, 900, 900, 900, 5].map(after);
        assert_eq!(slow, [false, false, false, false, false, true, false]);
    }
}
