//! The Raft event loop: owns the listener and executes the driver's effects.
//!
//! It waits for a command, a writer's progress or the deadline, passes all inputs to the driver,
//! and executes the effects in the order that [`tepui_replication_node::RaftDriver`] returns them.
//! The loop is a task on the application's single-threaded runtime, which also serves the peer
//! connections. A peer's message and its response therefore need no cross-thread wakeup, and the
//! two kinds of work never overlap anyway.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, mpsc::SyncSender},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use tepui_replication_node::{
    DriverConfig, DriverEffect, DriverInput, FlushRequest, LeaderElectionCause, LogWrite,
    MemberChange, NodeId, ProposedMemberChange, RaftDriver, RaftEvent, RaftNode, SnapshotMeta,
    StepError,
};
use tokio::{sync::mpsc::Receiver, time::timeout};

use crate::{
    fatal::FatalReplicaError,
    listener::ReplicaListener,
    options::ReplicaOptions,
    replica::{DeliveryPermit, FatalErrorReporter, ReplicaStatus, SharedReplicaState},
    rocks::LogDb,
    slow_ops::SlowOps,
    snapshot_transfer::{FetchedSnapshot, SnapshotChunk, SnapshotSink},
    store::{self, StateDbMeta},
    writer_threads::{StateDbTask, WriterProgress},
};

/// Receives the result of a command. Runs on the Raft thread and must not block.
pub(crate) type ReplyCallback<T> = Box<dyn FnOnce(T) + Send>;

/// A command for the Raft thread.
pub(crate) enum RaftCommand {
    /// Wakes the loop to check shared state, such as the writers' progress.
    Wake,
    Propose {
        term: u64,
        sequence: u64,
        entry: Bytes,
    },
    Deliver {
        messages: Vec<Bytes>,
        permit: DeliveryPermit,
    },
    InstallSnapshot {
        message: Bytes,
        snapshot: Box<FetchedSnapshot>,
        reply: ReplyCallback<bool>,
    },
    SendSnapshot {
        min_index: u64,
        sink: SnapshotSink,
    },
    PeerDisconnected {
        peer: NodeId,
    },
    Status {
        reply: ReplyCallback<ReplicaStatus>,
    },
    PeerUnreachable {
        peer: NodeId,
    },
    SnapshotSent {
        peer: NodeId,
        delivered: bool,
    },
    StepDown {
        to: Option<NodeId>,
    },
    ChangeMembers {
        changes: Vec<MemberChange>,
        metadata: BTreeMap<NodeId, Bytes>,
        reply: ReplyCallback<Result<ProposedMemberChange, String>>,
    },
}

/// Maximum commands processed per driver step: enough to fill a batch, and few enough not to delay
/// ticks.
const MAX_COMMANDS_PER_STEP: usize = 256;

/// Maximum snapshot reads that may be queued for the state database thread.
const MAX_QUEUED_SNAPSHOT_READERS: usize = 5;

pub(crate) struct RaftThread {
    driver: RaftDriver<LogDb>,
    listener: Box<dyn ReplicaListener>,
    shared: Arc<SharedReplicaState>,
    log_writer: (SyncSender<LogWrite>, WriterProgress),
    state_writer: (SyncSender<StateDbTask>, WriterProgress),
    fatal_reporter: FatalErrorReporter,
    // Inputs received since the last step, and the backpressure permits of the messages among them.
    inputs: Vec<DriverInput>,
    permits: Vec<DeliveryPermit>,
    // A fetched snapshot that is waiting to be installed, and its reply callback.
    pending_snapshot: Option<(FetchedSnapshot, ReplyCallback<bool>)>,
    // Directory of the store.
    dir: PathBuf,
    // Reference count of queued snapshot reads. Each holds one clone.
    snapshot_readers: Arc<()>,
    // Zero point of the driver's clock.
    started_at: Instant,
    // A tick that is later than this is logged as a warning.
    late_tick_threshold: Duration,
    slow_ops: SlowOps,
}

impl RaftThread {
    pub(crate) fn new(
        node: RaftNode<LogDb>,
        listener: Box<dyn ReplicaListener>,
        options: &ReplicaOptions,
        shared: Arc<SharedReplicaState>,
        log_writer: (SyncSender<LogWrite>, WriterProgress),
        state_writer: (SyncSender<StateDbTask>, WriterProgress),
        fatal_reporter: FatalErrorReporter,
    ) -> RaftThread {
        let driver_config = DriverConfig {
            tick: options.tick,
            flush_interval: options.flush_interval,
            flush_bytes: options.flush_bytes,
            log_retention_bytes: options.log_retention_bytes,
        };
        let started_at = Instant::now();
        RaftThread {
            driver: RaftDriver::new(node, driver_config, Duration::ZERO),
            listener,
            shared,
            log_writer,
            state_writer,
            fatal_reporter,
            inputs: Vec::new(),
            permits: Vec::new(),
            pending_snapshot: None,
            dir: options.dir.clone(),
            snapshot_readers: Arc::default(),
            started_at,
            late_tick_threshold: options.tick * (options.election_ticks / 2) as u32,
            slow_ops: SlowOps::new(started_at, SystemTime::now()),
        }
    }

    /// Runs the loop until it is stopped or a fatal error occurs.
    pub(crate) async fn run(mut self, mut incoming: Receiver<RaftCommand>) {
        let mut stop = None;
        let members = self.driver.node().members().clone();
        self.listener.on_membership_changed(&members);
        // The first step needs no input: it writes the initial state and starts a sole voter's
        // election.
        let mut result = self.step();
        while stop.is_none()
            && let Ok(has_more) = result
        {
            // Let the connection tasks send and receive before more commands are processed.
            tokio::task::yield_now().await;
            if !has_more {
                let wait = self
                    .driver
                    .deadline()
                    .saturating_sub(self.started_at.elapsed());
                if let Ok(Some(command)) = timeout(wait, incoming.recv()).await {
                    self.handle_command(command);
                }
            }
            for _ in 1..MAX_COMMANDS_PER_STEP {
                let Ok(command) = incoming.try_recv() else {
                    break;
                };
                self.handle_command(command);
            }
            if self.fatal_reporter.has_reported() {
                break;
            }
            stop = self.shared.stop.get().copied();
            result = self.step();
        }
        self.shared.proposal_guard().begin_term(0);
        match result {
            Err(fatal) => self.fatal_reporter.report(&fatal),
            Ok(_) if stop == Some(true) => {
                // Queued after any flush in progress. The writer exits once its queue is empty.
                if let Some(flush) = self.driver.final_flush() {
                    self.flush_state(flush);
                }
            }
            Ok(_) => {}
        }
    }

    fn handle_command(&mut self, command: RaftCommand) {
        match command {
            RaftCommand::Wake => {}
            RaftCommand::Propose {
                term,
                sequence,
                entry,
            } => self.inputs.push(DriverInput::Propose {
                term,
                sequence,
                entry,
            }),
            RaftCommand::Deliver { messages, permit } => {
                self.inputs
                    .extend(messages.into_iter().map(DriverInput::Message));
                self.permits.push(permit);
            }
            RaftCommand::InstallSnapshot {
                message,
                snapshot,
                reply,
            } => self.queue_snapshot(message, *snapshot, reply),
            RaftCommand::SendSnapshot { min_index, sink } => self.send_snapshot(min_index, sink),
            RaftCommand::PeerDisconnected { peer } => {
                self.inputs.push(DriverInput::PeerDisconnected(peer))
            }
            RaftCommand::Status { reply } => reply(self.status()),
            RaftCommand::PeerUnreachable { peer } => {
                self.inputs.push(DriverInput::PeerUnreachable(peer))
            }
            RaftCommand::SnapshotSent { peer, delivered } => {
                self.inputs
                    .push(DriverInput::SnapshotSent { peer, delivered });
            }
            RaftCommand::StepDown { to } => {
                let input = to.map_or(DriverInput::StepDown, DriverInput::TransferLeadership);
                self.inputs.push(input);
            }
            RaftCommand::ChangeMembers {
                changes,
                metadata,
                reply,
            } => reply(self.driver.change_members(&changes, &metadata)),
        }
    }

    fn status(&self) -> ReplicaStatus {
        let node = self.driver.node();
        ReplicaStatus {
            role: node.role(),
            term: node.term(),
            applied: node.applied(),
            last_index: node.last_index(),
            compacted_index: node.compacted_index(),
            members: node.members().clone(),
            peers: node.peers(),
        }
    }

    // Flushes the dirty records first, so that the snapshot is at least as recent as the request.
    fn send_snapshot(&mut self, min_index: u64, mut sink: SnapshotSink) {
        if Arc::strong_count(&self.snapshot_readers) > MAX_QUEUED_SNAPSHOT_READERS {
            // Reject instead of queueing: the state database thread may be blocked on its disk, and
            // this thread must never block.
            sink(SnapshotChunk::Failed(
                "too many snapshot transfers are pending; retry later".to_owned(),
            ));
            return;
        }
        match self.driver.flush_for_snapshot(min_index) {
            Ok(flush) => {
                self.flush_state(flush);
                // Fails only if the state database thread has exited, which has already reported
                // why.
                let _ = self.state_writer.0.send(StateDbTask::SendSnapshot {
                    sink,
                    reader: self.snapshot_readers.clone(),
                });
            }
            Err(applied) => {
                let reason = format!(
                    "the snapshot is at entry {applied}, older than the required entry {min_index}"
                );
                sink(SnapshotChunk::Failed(reason));
            }
        }
    }

    fn queue_snapshot(
        &mut self,
        message: Bytes,
        snapshot: FetchedSnapshot,
        reply: ReplyCallback<bool>,
    ) {
        if self.pending_snapshot.is_some() {
            // Unexpected: the fetcher waits for the reply before it starts another transfer.
            tracing::warn!("received a snapshot while another one is being installed");
            return reply(false);
        }
        let origin = snapshot.origin.clone();
        self.inputs.push(DriverInput::Snapshot { message, origin });
        self.pending_snapshot = Some((snapshot, reply));
    }

    // Runs one driver step and executes its effects. Returns whether more work is pending.
    fn step(&mut self) -> Result<bool, FatalReplicaError> {
        let now = Instant::now();
        let elapsed = now - self.started_at;
        let late = elapsed.saturating_sub(self.driver.deadline());
        self.slow_ops.record_tick(now, SystemTime::now(), late);
        if late > self.late_tick_threshold {
            tracing::warn!(
                late_ms = late.as_millis(),
                "the Raft thread was stalled for most of an election timeout: the host or \
                     its disk is overloaded"
            );
        }
        self.inputs
            .extend(self.shared.proposal_guard().take_inputs());
        self.inputs
            .push(DriverInput::LogWritten(self.log_writer.1.get()));
        self.inputs
            .push(DriverInput::StateFlushed(self.state_writer.1.get()));
        let leader_messages = self.driver.node().leader_message_count();
        let output = self.driver.step(elapsed, self.inputs.drain(..));
        self.permits.clear();
        if self.driver.node().leader_message_count() != leader_messages {
            self.slow_ops.record_leader_message(now);
        }
        let slowest_completed = self.shared.log_write_counters.take_max_latency();
        let write_latency = slowest_completed.max(self.driver.disk_stall_duration(elapsed));
        self.slow_ops.record_write(now, write_latency);
        if output.resolved_bytes > 0 {
            self.shared
                .proposal_guard()
                .release_bytes(output.resolved_bytes);
        }
        for effect in output.effects {
            self.execute_effect(effect)?;
        }
        Ok(output.has_more)
    }

    fn execute_effect(&mut self, effect: DriverEffect) -> Result<(), FatalReplicaError> {
        match effect {
            DriverEffect::Send(message) => self.listener.on_send(message),
            DriverEffect::WriteLog(log_write) => {
                // Fails only if the log thread has exited, which has already reported why.
                let _ = self.log_writer.0.send(log_write);
            }
            DriverEffect::InstallSnapshot(snapshot_meta) => self.install_snapshot(snapshot_meta)?,
            DriverEffect::DiscardSnapshot => {
                if let Some((snapshot, reply)) = self.pending_snapshot.take() {
                    let index = snapshot.origin.index;
                    tracing::info!(index, "discarded a fetched snapshot that is not needed");
                    reply(false);
                }
            }
            DriverEffect::Apply(committed) => {
                let index = committed.index;
                self.listener
                    .on_committed(committed)
                    .map_err(|source| FatalReplicaError::Apply { index, source })?;
            }
            DriverEffect::FlushState(flush) => self.flush_state(flush),
            DriverEffect::BecameLeader(term) => {
                self.shared.proposal_guard().begin_term(term);
                self.listener.on_leader(term);
            }
            DriverEffect::BecameFollower(leader) => {
                self.shared.proposal_guard().begin_term(0);
                self.listener.on_follower(leader);
            }
            DriverEffect::LeadershipConfirmed(round) => {
                self.listener.on_leadership_confirmed(round)
            }
            DriverEffect::TermChanged(term) => self.listener.on_term_changed(term),
            DriverEffect::MembershipChanged(members) => {
                self.listener.on_membership_changed(&members)
            }
            DriverEffect::Report(event) => self.handle_event(event),
        }
        Ok(())
    }

    // Replaces the local records with the fetched snapshot. This node and the leader agree that the
    // log restarts after it.
    fn install_snapshot(&mut self, snapshot_meta: SnapshotMeta) -> Result<(), FatalReplicaError> {
        let Some((mut snapshot, reply)) = self.pending_snapshot.take() else {
            return Err(FatalReplicaError::LoadSnapshot(
                "no fetched snapshot is pending".into(),
            ));
        };
        let origin = snapshot.origin.clone();
        if (origin.index, origin.term) != (snapshot_meta.index, snapshot_meta.term) {
            let reason = format!(
                "the snapshot at {origin:?} does not match the log, which starts after \
                 {snapshot_meta:?}"
            );
            return Err(FatalReplicaError::LoadSnapshot(reason.into()));
        }
        let prepared = snapshot.prepared.take();
        let (done_tx, done_rx) = std::sync::mpsc::sync_channel(1);
        if self
            .state_writer
            .0
            .send(StateDbTask::InstallSnapshot {
                snapshot,
                done: done_tx,
            })
            .is_err()
            || done_rx.recv().is_err()
        {
            // The thread has already reported the real cause, and only the first report counts.
            return Err(FatalReplicaError::LoadSnapshot(
                "the state database thread has exited".into(),
            ));
        }
        let result = self.listener.on_snapshot_installed(&origin, prepared);
        result.map_err(FatalReplicaError::LoadSnapshot)?;
        tracing::info!(
            index = origin.index,
            "installed a snapshot from another master"
        );
        reply(true);
        Ok(())
    }

    fn flush_state(&mut self, flush: FlushRequest) {
        let FlushRequest {
            origin,
            from_snapshot,
        } = flush;
        let task = StateDbTask::Flush {
            records: self.listener.take_dirty_records(),
            meta: StateDbMeta::WithOrigin {
                origin,
                from_snapshot,
            },
        };
        // Fails only if the state database thread has exited, which has already reported why.
        let _ = self.state_writer.0.send(task);
    }

    fn handle_event(&mut self, event: RaftEvent) {
        match event {
            RaftEvent::LeaderElection(cause) => self.log_leader_election(cause),
            RaftEvent::DiskStalled(next) => tracing::error!(
                next,
                "the log disk is stalled or much slower than another master's: transferring leadership to another master"
            ),
            RaftEvent::ProposalRejected { term, error } => {
                tracing::info!(%error, term, "a proposal was rejected; stepping down as leader");
            }
            RaftEvent::MessageDropped(error @ StepError::LogRolledBack { .. }) => {
                // This node must never vote again: it could elect a leader that lacks entries it
                // has acknowledged.
                if let Err(error) = store::mark_unusable(&self.dir, &error.to_string()) {
                    tracing::error!(%error, "cannot mark the store as unusable");
                }
                self.fatal_reporter
                    .report(&FatalReplicaError::LogRolledBack(error));
            }
            RaftEvent::MessageDropped(error) => {
                tracing::debug!(%error, "dropped a message from a peer")
            }
        }
    }

    // Logs the cause of a leader election with the recent worst-case latencies, while they are
    // still known.
    fn log_leader_election(&mut self, cause: LeaderElectionCause) {
        self.shared.count_leader_election(cause);
        let report = self.slow_ops.report(Instant::now());
        let message = match cause {
            LeaderElectionCause::Startup => {
                "starting leader election: no leader seen since this master started"
            }
            LeaderElectionCause::ElectionTimeout => {
                "starting leader election: no message from the leader within the election timeout"
            }
            LeaderElectionCause::LeaderDisconnected => {
                "starting leader election: lost the connection to the leader"
            }
            LeaderElectionCause::LeadershipTransfer => {
                "starting leader election: leadership is being transferred"
            }
            LeaderElectionCause::QuorumLost => {
                "stepping down as leader: lost contact with a quorum"
            }
            LeaderElectionCause::SteppedDown => "stepping down as leader: requested by this master",
            LeaderElectionCause::Replaced => "stepping down as leader: another master was elected",
        };
        tracing::info!(
            cause = cause.name(),
            term = self.driver.node().term(),
            leader_heard_ms_ago = report.leader_message_age_ms.map(|it| it as u64),
            timers_late_ms = report.timer_delay_ms as u64,
            slowest_write_ms = report.write_latency_ms as u64,
            clock_jumped_ms = report.clock_jump_ms as u64,
            "{message}"
        );
    }
}
