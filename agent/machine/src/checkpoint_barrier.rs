//! Checkpoint barrier (output commit): holds the state machine's outputs until the records they
//! depend on are durable.
//!
//! The I/O shell passes every input to the barrier, sends what each [`BarrierOutput`] releases, and
//! executes its [`DiskRequest`]s one at a time, passing each result back as the next input. When
//! the disk is full, reserved space is released so that task rejections and the status updates of
//! running tasks can still be written. Once that is used up too, all outputs are held and the write
//! is retried. Only pongs are still sent, because they promise nothing.

use crate::{
    input::{self, LinkId},
    machine::Machine,
    output::{self, ContainerCommand, Outgoing, SubscriptionCommand, VolumeCommand},
};
use core::time::Duration;
use std::sync::Arc;
use tepui_model::time::{Instant, WallTime};
use tepui_protocol::link::{self, agent_message::Kind};

/// Group commit: how long non-urgent records are held so that they can share an fsync with later
/// ones.
const GROUP_COMMIT_DELAY: Duration = Duration::from_millis(20);

/// Delay before a failed disk request is retried.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long the log may keep the secrets of a task that is gone. Tasks that end meanwhile share the
/// compaction that removes them.
const STALE_SECRETS_DELAY: Duration = Duration::from_secs(20);

/// An input to the [`CheckpointBarrier`].
#[derive(Clone, Debug)]
pub enum BarrierInput {
    /// An input for the state machine. The resulting output is held.
    Machine(input::AgentInput),
    /// The input queue is empty: write the held records and retry whatever is due.
    Flush,
    /// Like `Flush`, but before shutdown, so nothing is delayed for group commit.
    FinalFlush,
    /// The last disk request succeeded.
    DiskDone {
        /// Whether the log has grown enough to be compacted.
        needs_compaction: bool,
    },
    /// The last disk request failed and had no effect.
    DiskFailed,
}

/// Actions for the I/O shell, to be performed in field order.
#[must_use]
#[derive(Debug, Default)]
pub struct BarrierOutput {
    /// Outputs that may be sent, because the records they depend on are durable.
    pub outgoing: Outgoing,
    /// The next disk request. No other is issued until this one succeeds or fails.
    pub disk_request: Option<DiskRequest>,
}

/// A disk operation for the I/O shell to perform.
#[derive(Clone, Debug)]
pub enum DiskRequest {
    /// Executes the volume commands, then appends the records atomically.
    Write {
        /// Executed in order. They never fail the request, and are not repeated when the records
        /// are retried.
        volumes: Vec<VolumeCommand>,
        /// Appended in order; durable once the request succeeds.
        records: Arc<Vec<link::Record>>,
    },
    /// Frees the reserved disk space, so that essential records can be written to a full disk.
    ReleaseReserve,
    /// Allocates the reserved disk space.
    AllocateReserve,
    /// Replaces the log with these records. On failure, the log (old or new) remains valid.
    Compact(Vec<link::Record>),
}

/// The disk request in flight. A write keeps its records for a retry, and the outputs that wait for
/// it.
#[derive(Debug)]
enum PendingDiskRequest {
    Write(Arc<Vec<link::Record>>, Outgoing),
    ReleaseReserve,
    AllocateReserve,
    Compact,
}

/// Wraps the state machine and holds its outputs until they are checkpointed; see the module
/// documentation.
#[derive(Debug)]
pub struct CheckpointBarrier {
    machine: Machine,
    /// Output whose records have not been submitted to the disk yet, or whose write failed.
    held: output::AgentOutput,
    /// How long the flush may be delayed for group commit. `None` if any held output is urgent.
    flush_deadline: Option<Instant>,
    /// Number of held records at which backpressure is applied to inputs.
    max_held_records: usize,
    in_flight: Option<PendingDiskRequest>,
    /// When the last write failed. Cleared by a successful write or by releasing the reserve.
    write_failed_at: Option<Instant>,
    reserve: DiskReserve,
    needs_compaction: bool,
    /// When the log is compacted to remove stale secrets.
    purge_at: Option<Instant>,
}

/// State of the disk space reserved for essential records on a full disk.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DiskReserve {
    Allocated,
    /// No space is reserved. Holds the time of the last release or failed allocation.
    Missing(Option<Instant>),
}

impl CheckpointBarrier {
    /// Creates the barrier for a newly recovered state machine and its initial output. If the
    /// returned records are not empty, the caller must replace the log with them before doing
    /// anything else, so that state discarded during recovery is not restored from older records.
    #[must_use = "the returned records must be written first"]
    pub fn new(
        machine: Machine,
        recovery_output: output::AgentOutput,
        max_held_records: usize,
    ) -> (CheckpointBarrier, Vec<link::Record>) {
        let compacted = if recovery_output.records.is_empty() {
            Vec::new()
        } else {
            machine.snapshot()
        };
        let held = output::AgentOutput {
            records: Vec::new(),
            ..recovery_output
        };
        let barrier = CheckpointBarrier {
            machine,
            held,
            flush_deadline: None,
            max_held_records,
            in_flight: None,
            write_failed_at: None,
            reserve: DiskReserve::Missing(None),
            needs_compaction: false,
            purge_at: None,
        };
        (barrier, compacted)
    }

    /// Returns the state machine for read-only access.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns whether too many records are held. If so, all state machine inputs except ticks must
    /// wait.
    pub fn is_full(&self) -> bool {
        self.held.records.len() >= self.max_held_records
    }

    /// Returns the latest time to step with [`input::AgentInput::Tick`] and
    /// [`BarrierInput::Flush`].
    pub fn next_deadline(&self) -> Option<Instant> {
        let machine = self.machine.next_deadline().filter(|_| !self.is_full());
        let last_attempt = match (self.write_failed_at, self.reserve) {
            (None, DiskReserve::Missing(last_attempt)) => last_attempt,
            (failed_at, _) => failed_at,
        };
        let retry_at = last_attempt
            .filter(|_| self.in_flight.is_none())
            .map(|it| it + DISK_RETRY_INTERVAL);
        let can_purge = self.in_flight.is_none() && self.write_failed_at.is_none();
        machine
            .into_iter()
            .chain(retry_at)
            .chain(self.purge_at.filter(|_| can_purge))
            .chain(self.flush_deadline)
            .min()
    }

    /// Processes one input.
    pub fn step(&mut self, now: Instant, wall: WallTime, input: BarrierInput) -> BarrierOutput {
        let mut outgoing = Outgoing::default();
        match input {
            BarrierInput::Machine(input) => {
                outgoing.master_messages = self.step_machine(now, wall, input);
                // More inputs may be queued, and one fsync can cover them all.
                return BarrierOutput {
                    outgoing,
                    disk_request: None,
                };
            }
            BarrierInput::Flush if self.can_delay_flush(now) => return BarrierOutput::default(),
            BarrierInput::Flush | BarrierInput::FinalFlush => {}
            BarrierInput::DiskDone { needs_compaction } => {
                outgoing = self.handle_disk_done(now, wall, needs_compaction)
            }
            BarrierInput::DiskFailed => self.handle_disk_failure(now, wall),
        }
        let disk_request = self.next_disk_request(now, &mut outgoing);
        BarrierOutput {
            outgoing,
            disk_request,
        }
    }

    /// Steps the state machine and holds its output. While writes are failing, returns the pongs,
    /// which need not wait.
    fn step_machine(
        &mut self,
        now: Instant,
        wall: WallTime,
        input: input::AgentInput,
    ) -> Vec<(LinkId, link::AgentMessage)> {
        let mut output = self.machine.step(now, wall, input);
        let mut pongs = Vec::new();
        if self.write_failed_at.is_some() {
            let mut messages = std::mem::take(&mut output.outgoing.master_messages);
            // Executor and framework messages are best-effort, so drop them rather than buffer them
            // indefinitely.
            messages.retain(|(_, it)| !matches!(it.kind, Some(Kind::ExecutorMessage(_))));
            let is_message = |it: &SubscriptionCommand| matches!(it, SubscriptionCommand::Event(it) if it.message.is_some());
            output.outgoing.executors.retain(|(_, it)| !is_message(it));
            (pongs, output.outgoing.master_messages) = messages.into_iter().partition(is_pong);
        }
        self.hold(now, output);
        pongs
    }

    fn hold(&mut self, now: Instant, output: output::AgentOutput) {
        let until = is_deferrable(&output).then(|| now + GROUP_COMMIT_DELAY);
        self.flush_deadline = if self.held.is_empty() {
            until.filter(|_| !output.records.is_empty())
        } else {
            self.flush_deadline
                .zip(until)
                .map(|(before, now)| before.min(now))
        };
        self.held.append(output);
    }

    /// Group commit: returns whether the held records may wait for more.
    fn can_delay_flush(&self, now: Instant) -> bool {
        self.in_flight.is_none() && self.flush_deadline.is_some_and(|it| now < it)
    }

    /// Handles a successful disk request, and returns the outputs that were waiting for it.
    fn handle_disk_done(
        &mut self,
        now: Instant,
        wall: WallTime,
        needs_compaction: bool,
    ) -> Outgoing {
        match self.in_flight.take() {
            Some(PendingDiskRequest::Write(_, outgoing)) => {
                // Only a write can trigger compaction: a freshly compacted log cannot shrink
                // further.
                self.needs_compaction |= needs_compaction;
                self.write_failed_at = None;
                return outgoing;
            }
            Some(PendingDiskRequest::ReleaseReserve) => self.handle_reserve_released(now, wall),
            Some(PendingDiskRequest::AllocateReserve) => {
                self.reserve = DiskReserve::Allocated;
                self.set_writable(now, wall, true);
            }
            Some(PendingDiskRequest::Compact) => self.purge_at = None,
            None => {}
        }
        Outgoing::default()
    }

    fn handle_disk_failure(&mut self, now: Instant, wall: WallTime) {
        match self.in_flight.take() {
            Some(PendingDiskRequest::Write(records, outgoing)) => {
                let later = std::mem::take(&mut self.held);
                self.held.records = Arc::unwrap_or_clone(records);
                self.held.outgoing = outgoing;
                self.held.append(later);
                self.flush_deadline = None;
                self.write_failed_at = Some(now);
            }
            // Treat the reserve as released even if part of it remains.
            Some(PendingDiskRequest::ReleaseReserve) => self.handle_reserve_released(now, wall),
            Some(PendingDiskRequest::AllocateReserve) => {
                self.reserve = DiskReserve::Missing(Some(now));
                self.set_writable(now, wall, false);
            }
            // Without stale secrets, it is requested again once the log has grown further.
            Some(PendingDiskRequest::Compact) => {
                self.purge_at = self.purge_at.map(|_| now + STALE_SECRETS_DELAY);
            }
            None => {}
        }
    }

    /// Clears the write failure after the reserve is released, so that the held records are retried
    /// immediately.
    fn handle_reserve_released(&mut self, now: Instant, wall: WallTime) {
        self.write_failed_at = None;
        self.reserve = DiskReserve::Missing(Some(now));
        self.set_writable(now, wall, false);
    }

    /// Notifies the state machine when the reserve is lost or restored. It rejects new tasks while
    /// there is none.
    fn set_writable(&mut self, now: Instant, wall: WallTime, writable: bool) {
        if self.machine.writable != writable {
            let input = input::AgentInput::Disk { writable };
            self.held.append(self.machine.step(now, wall, input));
        }
    }

    /// Returns the next disk request, if any. Held outputs that need no write are moved to
    /// `outgoing`.
    fn next_disk_request(&mut self, now: Instant, outgoing: &mut Outgoing) -> Option<DiskRequest> {
        let due = |last_attempt: Option<Instant>| {
            last_attempt.is_none_or(|it| it + DISK_RETRY_INTERVAL <= now)
        };
        if self.in_flight.is_some() {
            return None;
        }
        if std::mem::take(&mut self.machine.state.has_stale_secrets) {
            self.purge_at.get_or_insert(now + STALE_SECRETS_DELAY);
        }
        let is_purge_due = self.purge_at.is_some_and(|at| at <= now);
        let (in_flight, disk_request) =
            if self.write_failed_at.is_some() && self.reserve == DiskReserve::Allocated {
                (
                    PendingDiskRequest::ReleaseReserve,
                    DiskRequest::ReleaseReserve,
                )
            } else if !due(self.write_failed_at) {
                return None;
            } else if !self.held.records.is_empty() || !self.held.volumes.is_empty() {
                let held = std::mem::take(&mut self.held);
                self.flush_deadline = None;
                let (volumes, records) = (held.volumes, Arc::new(held.records));
                let in_flight = PendingDiskRequest::Write(records.clone(), held.outgoing);
                (in_flight, DiskRequest::Write { volumes, records })
            } else {
                outgoing.append(std::mem::take(&mut self.held.outgoing));
                match self.reserve {
                    DiskReserve::Missing(last_attempt) if due(last_attempt) => (
                        PendingDiskRequest::AllocateReserve,
                        DiskRequest::AllocateReserve,
                    ),
                    // Nothing is held, so the state machine's snapshot matches the log.
                    _ if std::mem::take(&mut self.needs_compaction) || is_purge_due => (
                        PendingDiskRequest::Compact,
                        DiskRequest::Compact(self.machine.snapshot()),
                    ),
                    _ => return None,
                }
            };
        self.in_flight = Some(in_flight);
        Some(disk_request)
    }
}

/// Returns whether a step's output may be delayed. Records of acknowledged updates matter only
/// after a restart, and removing a terminated container is not urgent.
fn is_deferrable(output: &output::AgentOutput) -> bool {
    let is_cleanup = |it: &link::Record| {
        use link::record::Kind::{ForgetFramework, ForgetTask, PopUpdate};
        matches!(
            it.kind,
            Some(PopUpdate(_) | ForgetTask(_) | ForgetFramework(_))
        )
    };
    let is_removal = |it: &ContainerCommand| matches!(it, ContainerCommand::Remove { .. });
    let outgoing = &output.outgoing;
    output.records.iter().all(is_cleanup)
        && output.volumes.is_empty()
        && outgoing.master_messages.is_empty()
        && outgoing.executors.is_empty()
        && outgoing.containers.iter().all(is_removal)
        && outgoing.process.is_empty()
}

fn is_pong((_, message): &(LinkId, link::AgentMessage)) -> bool {
    matches!(message.kind, Some(Kind::Pong(_)))
}
