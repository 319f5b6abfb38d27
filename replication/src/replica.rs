//! A running replica: its owner's end and the machine's.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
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
    store::{RaftStore, StoreOpenError},
    thread_priority::raise_thread_priority,
    writer_threads::{self, WriterProgress},
};

/// Commands waiting for the raft thread. Full means that it is busy for longer than a thousand
/// proposals take, so who proposes had better wait.
const COMMAND_QUEUE_CAPACITY: usize = 1024;

/// Batches waiting for the log's thread. The raft thread must not wait for a slow disk, or its
/// heartbeats would: a leader's machine stops at 512 entries that are not committed, a follower is
/// sent 256 messages ahead of what it has acknowledged, and either may come as a batch each.
const LOG_QUEUE_CAPACITY: usize = 1024;

/// One flush of rows is asked for at a time, since the next one coalesces what changes meanwhile;
/// the rest is for rows that go to other masters or come from them, which are few.
const STATE_QUEUE_CAPACITY: usize = 16;
/// The thread that nobody waits for.
const STATE_THREAD_NAME: &str = "raft-rows";

/// Names a proposal: [`crate::Committed`] has the same term and sequence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProposalId {
    /// The term of the leadership.
    pub term: u64,
    /// 1 for the first proposal of the term, rising by one.
    pub sequence: u64,
}

/// Why a proposal was not taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Too much is under way: try again when something has been committed.
    #[error("too many proposals are waiting to be committed")]
    Full,
    /// This master does not lead the term named. [`Listener::on_follower`] has been or will be
    /// called.
    #[error("this master is not the leader of term {term}")]
    NotLeader {
        /// The term of the proposal.
        term: u64,
    },
    /// The replica has stopped.
    #[error("the replicated log has stopped")]
    Stopped,
}

/// How a replica stands.
#[derive(Clone, Debug)]
pub struct ReplicaStatus {
    /// What it is.
    pub role: RaftRole,
    /// The newest term seen.
    pub term: u64,
    /// Last entry applied.
    pub applied: u64,
    /// Last entry of the log.
    pub last_index: u64,
    /// Last entry that is not in the log any more.
    pub compacted_index: u64,
    /// The members.
    pub members: RaftMembership,
    /// On a leader: everybody's progress.
    pub peers: Vec<PeerProgress>,
    /// Leadership is being handed over.
    pub is_transferring_leadership: bool,
}

/// What the log's thread has written since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogWriteStats {
    /// Writes, each with one fsync unless nothing in it had to be durable.
    pub writes: u64,
    /// Entries in them.
    pub entries: u64,
    /// Bytes of these entries.
    pub bytes: u64,
}

/// Held while messages wait; see [`Handle::deliver`].
pub type DeliveryPermit = Box<dyn std::any::Any + Send>;

/// Why a command was not taken: too many are waiting, or the replica has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the replicated log has stopped or its command queue is full")]
pub struct CommandQueueFull;

#[derive(Debug, Default)]
pub(crate) struct SharedReplicaState {
    proposal_guard: Mutex<ProposalGuard>,
    /// The replica is to stop, with whether to write the rows.
    pub(crate) stop: OnceLock<bool>,
    pub(crate) log_write_counters: writer_threads::LogWriteCounters,
    leader_election_counts: [AtomicU64; LeaderElectionCause::ALL.len()],
}

impl SharedReplicaState {
    pub(crate) fn count_leader_election(&self, cause: LeaderElectionCause) {
        self.leader_election_counts[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn proposal_guard(&self) -> MutexGuard<'_, ProposalGuard> {
        // Some numbers, which no panic can leave half-changed.
        self.proposal_guard
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tells, once, that the process must end.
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

/// The machine's end of a replica. Clones share it.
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
    /// What was written to the log so far.
    pub fn log_write_stats(&self) -> LogWriteStats {
        self.shared.log_write_counters.get()
    }

    /// Elections that began here, and leaderships that ended here, by cause, since the start.
    pub fn leader_election_counts(
        &self,
    ) -> [(LeaderElectionCause, u64); LeaderElectionCause::ALL.len()] {
        let counts = &self.shared.leader_election_counts;
        LeaderElectionCause::ALL.map(|it| (it, counts[it as usize].load(Ordering::Relaxed)))
    }

    /// Proposes one entry, decided in `term`; never waits. It comes back through
    /// [`Listener::on_committed`] with the same term and sequence, or the leadership ends.
    ///
    /// # Errors
    /// It was not taken, and will not be committed; see [`ProposeError`].
    pub fn propose(&self, term: u64, entry: Bytes) -> Result<ProposalId, ProposeError> {
        // Held while the command is queued, so that sequences are queued in order. Nobody waits
        // for anything while holding it.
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

    /// Bytes proposed and not yet committed.
    pub fn bytes_in_flight(&self) -> usize {
        self.shared.proposal_guard().bytes_in_flight()
    }

    /// The term that this master leads, if it does.
    pub fn leader_term(&self) -> Option<u64> {
        self.shared.proposal_guard().term()
    }

    /// Asks whether this master still leads `term`; [`Listener::on_confirmed`] answers with
    /// `round` or a later one, or never when it does not. Cannot be lost.
    pub fn confirm_leadership(&self, term: u64, round: u64) {
        self.shared
            .proposal_guard()
            .request_confirmation(term, round);
        // When the queue is full the raft thread is awake, and looks before it sleeps.
        let _ = self.commands.try_send(RaftCommand::Wake);
    }

    /// Ends the leadership of `term`: what was decided in it cannot be proposed. Cannot be lost.
    pub fn end_leader_term(&self, term: u64) {
        self.shared.proposal_guard().request_step_down(term);
        // As above.
        let _ = self.commands.try_send(RaftCommand::Wake);
    }

    /// Messages of a peer, as its [`Listener::on_send`] gave them out, but for tickets. `permit` is
    /// dropped when they have been taken in: who limits permits limits what waits here.
    ///
    /// # Errors
    /// Not taken: given back, unless the replica has stopped.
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

    /// A peer's ticket, with rows of committed state: they take the place of this master's, unless
    /// they turn out not to be needed. [`Listener::on_restored`] tells, and then `answer` whether
    /// they are in place; on the raft thread, where it must not wait.
    ///
    /// # Errors
    /// Not taken: both are given back, unless the replica has stopped.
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

    /// Reads all rows, as of now and at least of `min_index`, into `sink`, which is called on a
    /// thread of its own.
    ///
    /// # Errors
    /// Not taken.
    pub fn send_snapshot(
        &self,
        min_index: u64,
        sink: SnapshotSink,
    ) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::SendSnapshot { min_index, sink })
    }

    /// The connection on which a peer sends has broken: if it leads, others may.
    ///
    /// # Errors
    /// Not taken.
    pub fn report_disconnected(&self, peer: NodeId) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::PeerDisconnected { peer })
    }

    /// How it stands; `answer` is called on the raft thread and must not wait.
    ///
    /// # Errors
    /// Not taken.
    pub fn status(
        &self,
        reply: impl FnOnce(ReplicaStatus) + Send + 'static,
    ) -> Result<(), CommandQueueFull> {
        let reply: ReplyCallback<ReplicaStatus> = Box::new(reply);
        self.send(RaftCommand::Status { reply })
    }

    /// A peer could not be reached.
    ///
    /// # Errors
    /// Not taken; report it again.
    pub fn report_unreachable(&self, peer: NodeId) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::PeerUnreachable { peer })
    }

    /// A peer has got, or failed to get, the rows that a ticket promised.
    ///
    /// # Errors
    /// Not taken; report it again, or the peer gets nothing any more.
    pub fn report_snapshot(&self, peer: NodeId, delivered: bool) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::SnapshotSent { peer, delivered })
    }

    /// Asks for votes at once: the leader's connection broke.
    ///
    /// # Errors
    /// Not taken.
    pub fn start_leader_election(&self) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::StartLeaderElection)
    }

    /// Gives up the leadership, or hands it to a voter.
    ///
    /// # Errors
    /// Not taken.
    pub fn step_down(&self, to: Option<NodeId>) -> Result<(), CommandQueueFull> {
        self.send(RaftCommand::StepDown { to })
    }

    /// Changes the members, and notes what is to be known of some; `answer` has the place of the
    /// entry, or why there is none, and is called on the raft thread, where it must not wait.
    /// [`Listener::on_members`] tells when it is done.
    ///
    /// # Errors
    /// Not taken.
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

/// A running replica. Dropping it stops it at once, as a crash would, without writing rows: the log
/// holds everything. Not to be dropped on the runtime's own thread, which then waits for itself.
#[derive(Debug)]
pub struct Replica {
    handle: RaftHandle,
    threads: Vec<JoinHandle<()>>,
}

impl Replica {
    /// Starts it: its loop on `runtime`, which reads and writes the links to the peers as well and
    /// has one thread, and the threads that write. A group of one has a leader as soon as its log
    /// is written.
    ///
    /// # Errors
    /// The store's parts contradict each other, or no thread could be made.
    pub fn start(
        store: RaftStore,
        options: &ReplicaOptions,
        listener: Box<dyn ReplicaListener>,
        runtime: &runtime::Handle,
    ) -> Result<Replica, StoreOpenError> {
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
        let disk_space = writer_threads::DiskSpaceMonitor::new(dir.clone());
        spawn(
            "raft-log",
            Box::new(move || {
                writer_threads::run_log_writer(
                    &log,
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
                    disk_space,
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

    /// The machine's end.
    pub fn handle(&self) -> RaftHandle {
        self.handle.clone()
    }

    /// Stops after writing the rows, so that the next start has little to do.
    pub fn stop(mut self) {
        self.shut_down(true);
    }

    fn shut_down(&mut self, flush: bool) {
        // Dropped after it was stopped, it has nothing more to say.
        let _ = self.handle.shared.stop.set(flush);
        // When the queue is full the raft thread is awake, and looks before it sleeps; when it is
        // gone there is nothing to stop. The writers end after it.
        let _ = self.handle.commands.try_send(RaftCommand::Wake);
        for thread in self.threads.drain(..) {
            // Panics are caught inside.
            let _ = thread.join();
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.shut_down(false);
    }
}
