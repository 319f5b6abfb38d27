//! A running replica: [`Replica`] owns the threads, and [`RaftHandle`] is the state machine's
//! interface to them.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::sync_channel,
    },
    thread::JoinHandle,
};

use bytes::Bytes;
use tepui_replication_node::{
    LeaderElectionCause, MemberChange, NodeId, PeerProgress, ProposalGuard, ProposalRejection,
    ProposedMemberChange, RaftMembership, RaftRole,
};
use tokio::{
    runtime,
    sync::mpsc::{self, Sender, error::TrySendError},
};

use crate::{
    fatal::FatalReplicaError,
    listener::ReplicaListener,
    options::ReplicaOptions,
    raft_thread::{RaftCommand, RaftThread, ReplyCallback},
    snapshot_transfer::{FetchedSnapshot, SnapshotSink},
    store::RaftStore,
    store_error::StoreOpenError,
    thread_priority::raise_thread_priority,
    writer_threads::{self, WriterProgress},
};

/// Capacity of the Raft thread's command queue. A full queue means that the thread is a thousand
/// proposals behind, so proposers should back off.
const COMMAND_QUEUE_CAPACITY: usize = 1024;

/// Capacity of the log thread's queue, in batches. The Raft thread must not block on a slow disk,
/// which would delay heartbeats. A leader's state machine stops at 512 uncommitted entries, and a
/// follower is sent at most 256 unacknowledged messages. Each of these may be a separate batch.
const LOG_QUEUE_CAPACITY: usize = 1024;

/// Capacity of the state database thread's queue. Only one flush is pending at a time, because the
/// next one coalesces the changes made meanwhile. The rest is for snapshot transfers, which are
/// rare.
const STATE_QUEUE_CAPACITY: usize = 16;
/// Name of the state database thread. Commits do not wait for it, so it keeps the default priority.
const STATE_THREAD_NAME: &str = "raft-rows";

/// Identifies a proposal. Its [`crate::CommittedEntry`] has the same term and sequence number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProposalId {
    /// The leader term.
    pub term: u64,
    /// Sequence number within the term, starting at 1.
    pub sequence: u64,
}

/// The reason a proposal was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Too many proposals are in flight. Retry after the next commit.
    #[error("too many proposals are waiting to be committed")]
    Full,
    /// This master is not the leader of the given term. [`ReplicaListener::on_follower`] has been
    /// or will be called.
    #[error("this master is not the leader of term {term}")]
    NotLeader {
        /// The term of the proposal.
        term: u64,
    },
    /// The replica has stopped.
    #[error("the replicated log has stopped")]
    Stopped,
}

/// The Raft status of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaStatus {
    /// The current role.
    pub role: RaftRole,
    /// The current term.
    pub term: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// Index of the last entry removed by log compaction.
    pub compacted_index: u64,
    /// The current membership.
    pub members: RaftMembership,
    /// Replication progress of all members. Empty unless this master is the leader.
    pub peers: Vec<PeerProgress>,
}

/// Totals of the log thread's writes since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogWriteStats {
    /// Number of writes. Each has one fsync, unless none of its data had to be durable.
    pub writes: u64,
    /// Number of entries written.
    pub entries: u64,
    /// Total size of those entries.
    pub bytes: u64,
}

/// A backpressure permit that is held while messages are queued. See [`RaftHandle::deliver`].
pub type DeliveryPermit = Box<dyn std::any::Any + Send>;

/// Error for a command that was not queued, because the queue is full or the replica has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the replicated log has stopped or its command queue is full")]
pub struct CommandQueueFull;

#[derive(Debug, Default)]
pub(crate) struct SharedReplicaState {
    proposal_guard: Mutex<ProposalGuard>,
    /// Set when the replica must stop. The value says whether to flush the records first.
    pub(crate) stop: OnceLock<bool>,
    pub(crate) log_write_counters: writer_threads::LogWriteCounters,
    leader_election_counts: [AtomicU64; LeaderElectionCause::ALL.len()],
}

impl SharedReplicaState {
    pub(crate) fn count_leader_election(&self, cause: LeaderElectionCause) {
        self.leader_election_counts[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn proposal_guard(&self) -> MutexGuard<'_, ProposalGuard> {
        self.proposal_guard.lock()
    }
}

/// Reports the first fatal error and ignores later ones.
#[derive(Clone)]
pub(crate) struct FatalErrorReporter {
    on_fatal: Arc<dyn Fn(&FatalReplicaError) + Send + Sync>,
    reported: Arc<AtomicBool>,
    wake: Sender<RaftCommand>,
}

impl FatalErrorReporter {
    pub(crate) fn report(&self, fatal: &FatalReplicaError) {
        if !self.reported.swap(true, Ordering::AcqRel) {
            (self.on_fatal)(fatal);
            let _ = self.wake.try_send(RaftCommand::Wake);
        }
    }

    pub(crate) fn has_reported(&self) -> bool {
        self.reported.load(Ordering::Acquire)
    }
}

/// The state machine's interface to a replica. Clones refer to the same replica.
#[derive(Clone)]
pub struct RaftHandle {
    commands: Sender<RaftCommand>,
    shared: Arc<SharedReplicaState>,
    max_bytes_in_flight: usize,
}

impl std::fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftHandle")
            .field("shared", &self.shared)
            .finish_non_exhaustive()
    }
}

impl RaftHandle {
    /// Returns the totals of log writes so far.
    pub fn log_write_stats(&self) -> LogWriteStats {
        self.shared.log_write_counters.get()
    }

    /// Returns whether the last few syncs of the log have all been slow.
    pub fn is_disk_slow(&self) -> bool {
        self.shared.log_write_counters.is_disk_slow()
    }

    /// Returns how many leader elections this master has started and leaderships it has lost since
    /// startup, by cause.
    pub fn leader_election_counts(
        &self,
    ) -> [(LeaderElectionCause, u64); LeaderElectionCause::ALL.len()] {
        let counts = &self.shared.leader_election_counts;
        LeaderElectionCause::ALL.map(|it| (it, counts[it as usize].load(Ordering::Relaxed)))
    }

    /// Proposes an entry for leader term `term`, without blocking. Either
    /// [`ReplicaListener::on_committed`] receives it with the same term and sequence number, or the
    /// leadership ends.
    ///
    /// # Errors
    /// The entry was rejected and will not be committed; see [`ProposeError`].
    pub fn propose(&self, term: u64, entry: Bytes) -> Result<ProposalId, ProposeError> {
        // Hold the lock while queueing the command, so that sequence numbers are queued in order.
        // No holder of the lock ever blocks.
        let mut guard = self.shared.proposal_guard();
        let bytes = entry.len();
        let sequence = guard.next_sequence(term, bytes, self.max_bytes_in_flight);
        let sequence = sequence.map_err(|it| match it {
            ProposalRejection::NotLeader => ProposeError::NotLeader { term },
            ProposalRejection::Full => ProposeError::Full,
        })?;
        let command = RaftCommand::Propose {
            term,
            sequence,
            entry,
        };
        self.commands.try_send(command).map_err(|it| match it {
            TrySendError::Full(_) => ProposeError::Full,
            TrySendError::Closed(_) => ProposeError::Stopped,
        })?;
        guard.record_proposal(bytes);
        Ok(ProposalId { term, sequence })
    }

    /// Returns the bytes proposed but not yet committed.
    pub fn bytes_in_flight(&self) -> usize {
        self.shared.proposal_guard().bytes_in_flight()
    }

    /// Returns the leader term, or `None` if this master is not the leader.
    pub fn leader_term(&self) -> Option<u64> {
        self.shared.proposal_guard().term()
    }

    /// Requests confirmation that this master is still the leader of `term`. If it is,
    /// [`ReplicaListener::on_leadership_confirmed`] is called with `round` or a later one. A full
    /// queue does not lose the request.
    pub fn confirm_leadership(&self, term: u64, round: u64) {
        self.shared
            .proposal_guard()
            .request_confirmation(term, round);
        // If the queue is full, the Raft thread is awake and checks the guard before it sleeps.
        let _ = self.commands.try_send(RaftCommand::Wake);
    }

    /// Steps down as the leader of `term`, because one of its entries could not be proposed. A full
    /// queue does not lose the request.
    pub fn end_leader_term(&self, term: u64) {
        self.shared.proposal_guard().request_step_down(term);
        // If the queue is full, the Raft thread is awake and checks the guard before it sleeps.
        let _ = self.commands.try_send(RaftCommand::Wake);
    }

    /// Delivers messages from a peer's [`ReplicaListener::on_send`], except snapshot messages.
    /// `permit` is dropped once they are processed, so limiting permits limits the queued messages.
    ///
    /// # Errors
    /// Returns the messages and permit if the queue is full, or `None` if the replica has stopped.
    pub fn deliver(
        &self,
        messages: Vec<Bytes>,
        permit: DeliveryPermit,
    ) -> Result<(), Option<(Vec<Bytes>, DeliveryPermit)>> {
        let command = RaftCommand::Deliver { messages, permit };
        self.commands.try_send(command).map_err(|it| match it {
            TrySendError::Full(RaftCommand::Deliver { messages, permit }) => {
                Some((messages, permit))
            }
            _ => None,
        })
    }

    /// Delivers a peer's snapshot message with the fetched snapshot, which replaces this master's
    /// records unless it turns out not to be needed.
    ///
    /// On installation, [`ReplicaListener::on_snapshot_installed`] is called. `reply` then receives
    /// whether the snapshot was installed. It runs on the Raft thread and must not block.
    ///
    /// # Errors
    /// Returns the message and snapshot if the queue is full, or `None` if the replica has stopped.
    pub fn install_snapshot(
        &self,
        message: Bytes,
        snapshot: FetchedSnapshot,
        reply: impl FnOnce(bool) + Send + 'static,
    ) -> Result<(), Option<Box<(Bytes, FetchedSnapshot)>>> {
        let command = RaftCommand::InstallSnapshot {
            message,
            snapshot: Box::new(snapshot),
            reply: Box::new(reply),
        };
        self.commands.try_send(command).map_err(|it| match it {
            TrySendError::Full(RaftCommand::InstallSnapshot {
                message, snapshot, ..
            }) => Some(Box::new((message, *snapshot))),
            _ => None,
        })
    }

    /// Streams a current snapshot that includes at least `min_index` into `sink`, which is called
    /// on a separate thread.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped.
    pub fn send_snapshot(
        &self,
        min_index: u64,
        sink: SnapshotSink,
    ) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::SendSnapshot { min_index, sink })
    }

    /// Reports that the inbound connection from a peer was closed. If the peer is the leader, this
    /// triggers an early leader election.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped.
    pub fn report_disconnected(&self, peer: NodeId) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::PeerDisconnected { peer })
    }

    /// Requests the Raft status. `reply` runs on the Raft thread and must not block.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped.
    pub fn status(
        &self,
        reply: impl FnOnce(ReplicaStatus) + Send + 'static,
    ) -> Result<(), CommandQueueFull> {
        let reply: ReplyCallback<ReplicaStatus> = Box::new(reply);
        self.send(RaftCommand::Status { reply })
    }

    /// Reports that a peer is unreachable.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped. Retry the report.
    pub fn report_unreachable(&self, peer: NodeId) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::PeerUnreachable { peer })
    }

    /// Reports whether a snapshot was delivered to a peer.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped. Retry the report, or replication to the peer
    /// stays paused.
    pub fn report_snapshot(&self, peer: NodeId, delivered: bool) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::SnapshotSent { peer, delivered })
    }

    /// Steps down as leader, or transfers leadership to the voter `to`.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped.
    pub fn step_down(&self, to: Option<NodeId>) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::StepDown { to })
    }

    /// Proposes a membership change, with new metadata for some members. `reply` receives the log
    /// position of the entry or the reason for the rejection. It runs on the Raft thread and must
    /// not block. [`ReplicaListener::on_membership_changed`] reports completion.
    ///
    /// # Errors
    /// The queue is full or the replica has stopped.
    pub fn change_members(
        &self,
        changes: Vec<MemberChange>,
        metadata: BTreeMap<NodeId, Bytes>,
        reply: impl FnOnce(Result<ProposedMemberChange, String>) + Send + 'static,
    ) -> Result<(), CommandQueueFull> {
        let reply: ReplyCallback<Result<ProposedMemberChange, String>> = Box::new(reply);
        self.send(RaftCommand::ChangeMembers {
            changes,
            metadata,
            reply,
        })
    }

    fn send(&self, command: RaftCommand) -> Result<(), CommandQueueFull> {
        self.commands
            .try_send(command)
            .map_err(|_| CommandQueueFull)
    }
}

/// A running replica. Dropping it stops it immediately without flushing the records, like a crash;
/// the log holds all data. Dropping it on the runtime's own thread deadlocks.
#[derive(Debug)]
pub struct Replica {
    handle: RaftHandle,
    threads: Vec<JoinHandle<()>>,
}

impl Replica {
    /// Starts the writer threads and spawns the Raft loop on `runtime`, which must have one thread
    /// and also serves the peer connections. A single-node group has a leader as soon as its log is
    /// written.
    ///
    /// # Errors
    /// The store is inconsistent, or a thread cannot be spawned.
    pub fn start(
        mut store: RaftStore,
        options: &ReplicaOptions,
        listener: Box<dyn ReplicaListener>,
        runtime: &runtime::Handle,
    ) -> Result<Replica, StoreOpenError> {
        store.change_key(options.keys.current.as_ref())?;
        let node = store.start_node(options)?;
        let (commands, incoming) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        let (log_tx, log_rx) = sync_channel(LOG_QUEUE_CAPACITY);
        let (state_tx, state_rx) = sync_channel(STATE_QUEUE_CAPACITY);
        let shared = Arc::new(SharedReplicaState::default());
        let fatal_reporter = FatalErrorReporter {
            on_fatal: Arc::clone(&options.on_fatal),
            reported: Arc::default(),
            wake: commands.clone(),
        };
        let log_progress = WriterProgress::new(0, commands.clone());
        let state_progress = WriterProgress::new(node.applied(), commands.clone());
        let raft = RaftThread::new(
            node,
            listener,
            options,
            Arc::clone(&shared),
            (log_tx, log_progress.clone()),
            (state_tx, state_progress.clone()),
            fatal_reporter.clone(),
        );
        let dir = store.dir.clone();
        let RaftStore { log, state_db, .. } = store;
        let mut replica = Replica {
            handle: RaftHandle {
                commands,
                shared,
                max_bytes_in_flight: options.max_bytes_in_flight,
            },
            threads: Vec::new(),
        };
        let mut spawn = |name, body: Box<dyn FnOnce() + Send>| {
            let fatal_reporter = fatal_reporter.clone();
            let guarded = move || {
                if name != STATE_THREAD_NAME {
                    raise_thread_priority();
                }
                if let Err(panic) = catch_unwind(AssertUnwindSafe(body)) {
                    fatal_reporter.report(&FatalReplicaError::from_panic(name, &*panic));
                }
            };
            let builder = std::thread::Builder::new().name(name.to_owned());
            let thread = builder.spawn(guarded).map_err(|it| StoreOpenError::Io {
                dir: dir.clone(),
                reason: format!("cannot spawn thread {name}: {it}"),
            })?;
            replica.threads.push(thread);
            Ok(())
        };
        let log_reporter = fatal_reporter.clone();
        let log_shared = Arc::clone(&replica.handle.shared);
        let state_reporter = fatal_reporter.clone();
        let (log_reserve, state_reserve) = (options.reserve.clone(), options.reserve.clone());
        spawn(
            "raft-log",
            Box::new(move || {
                writer_threads::run_log_writer(
                    &log,
                    log_reserve.as_ref(),
                    &log_rx,
                    &log_progress,
                    &log_shared.log_write_counters,
                    &log_reporter,
                );
            }),
        )?;
        spawn(
            STATE_THREAD_NAME,
            Box::new(move || {
                writer_threads::run_state_db_writer(
                    state_db,
                    state_reserve.as_ref(),
                    &state_rx,
                    &state_progress,
                    &state_reporter,
                )
            }),
        )?;
        let raft = runtime.spawn(raft.run(incoming));
        runtime.spawn(async move {
            if let Err(join_error) = raft.await
                && let Ok(panic) = join_error.try_into_panic()
            {
                fatal_reporter.report(&FatalReplicaError::from_panic("raft", &*panic));
            }
        });
        Ok(replica)
    }

    /// Returns a handle for the state machine.
    pub fn handle(&self) -> RaftHandle {
        self.handle.clone()
    }

    /// Flushes the records and stops, so that the next start has few entries to replay.
    pub fn stop(mut self) {
        self.shut_down(true);
    }

    fn shut_down(&mut self, flush: bool) {
        // The first call wins, so the drop after `stop` does not cancel the flush.
        let _ = self.handle.shared.stop.set(flush);
        // If the queue is full, the Raft thread is awake and checks `stop` before it sleeps. If the
        // queue is closed, it has already exited. The writers exit after it.
        let _ = self.handle.commands.try_send(RaftCommand::Wake);
        for thread in self.threads.drain(..) {
            // Each thread catches its own panics.
            let _ = thread.join();
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.shut_down(false);
    }
}
