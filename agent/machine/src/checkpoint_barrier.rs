//! The gate between the machine and the world: nothing leaves before the disk has what it rests
//! on.
//!
//! Whoever runs an agent hands every input to the gate, lets out what an [`Output`] holds, and
//! does with the disk what its [`Order`] says, one after the other; what became of an order is the
//! next input. On a full disk a reserve is given up for the refusals of tasks and the updates of
//! those that run. When that is used up, too, everything is held and tried again, but for answers
//! to pings, which promise nothing.

use crate::{
    input::{self, LinkId},
    machine::Machine,
    output::{self, ContainerCommand, Outgoing, SubscriptionCommand, VolumeCommand},
};
use core::time::Duration;
use std::sync::Arc;
use tepui_model::{
    link,
    link::agent_message::Kind,
    time::{Instant, WallTime},
};

/// How long records that nobody waits for are held for others, to share their sync.
const GROUP_COMMIT_DELAY: Duration = Duration::from_millis(20);

/// Between two tries of what the disk has refused.
const DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What the gate is told.
#[derive(Clone, Debug)]
pub enum BarrierInput {
    /// Something for the machine. What it answers is held.
    Machine(input::AgentInput),
    /// Nothing else waits: what is held is written, and what is due is tried again.
    Flush,
    /// As that, and no more will come: nothing is held for the sake of a shared sync.
    FinalFlush,
    /// The disk has obeyed the last order.
    DiskDone {
        /// The log has grown so much that it should be written anew.
        needs_compaction: bool,
    },
    /// The disk has refused the last order: nothing of it counts.
    DiskFailed,
}

/// What is to be done now, in the order of the fields.
#[must_use]
#[derive(Debug, Default)]
pub struct BarrierOutput {
    /// What it rests on is durable: it may leave.
    pub outgoing: Outgoing,
    /// For the disk. The next one comes when this one is done or refused.
    pub disk_request: Option<DiskRequest>,
}

/// An order for the disk.
#[derive(Clone, Debug)]
pub enum DiskRequest {
    /// Obey the commands about volumes, then append the records, all of them or none.
    Write {
        /// In order. They are never refused, and not repeated with the records.
        volumes: Vec<VolumeCommand>,
        /// In order; durable when this is done.
        records: Arc<Vec<link::Record>>,
    },
    /// Give the reserve up, so that the last words have room.
    ReleaseReserve,
    /// Keep a reserve again.
    AllocateReserve,
    /// Write the log anew with these records alone; refused, the old one stands.
    Compact(Vec<link::Record>),
}

/// What the disk is busy with.
#[derive(Debug)]
enum PendingDiskRequest {
    Write(Arc<Vec<link::Record>>, Outgoing),
    ReleaseReserve,
    AllocateReserve,
    Compact,
}

/// A machine with its gate; see the module's documentation.
#[derive(Debug)]
pub struct CheckpointBarrier {
    machine: Machine,
    /// What the disk was not asked to take yet, or has refused.
    held: output::AgentOutput,
    /// Until when what is held can wait for more, while nobody waits for any of it.
    flush_deadline: Option<Instant>,
    /// Records that may be held before inputs have to wait.
    max_held_records: usize,
    in_flight: Option<PendingDiskRequest>,
    /// When the disk refused records, though the reserve was given up.
    write_failed_at: Option<Instant>,
    reserve: DiskReserve,
    needs_compaction: bool,
}

/// Room for the last words on a full disk.
#[derive(Clone, Copy, Debug, PartialEq)]
enum DiskReserve {
    Allocated,
    /// There is none, and it was asked for last at this time.
    Missing(Option<Instant>),
}

impl CheckpointBarrier {
    /// The gate of a machine that was just born and has said this. If there are records, the log
    /// has to be written anew with them alone before anything else happens: what was forgotten at
    /// birth must not come back with the records before.
    #[must_use = "the returned records must be written first"]
    pub fn new(
        machine: Machine,
        recovery_output: output::AgentOutput,
        max_held_records: usize,
    ) -> (CheckpointBarrier, Vec<link::Record>) {
        let compacted = match recovery_output.records.is_empty() {
            true => Vec::new(),
            false => machine.snapshot(),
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
        };
        (barrier, compacted)
    }

    /// The machine, to be looked at.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Too much is held already: inputs for the machine have to wait, but for ticks.
    pub fn is_full(&self) -> bool {
        self.held.records.len() >= self.max_held_records
    }

    /// When to step with [`input::Input::Tick`] and [`Input::Flush`] at the latest.
    pub fn next_deadline(&self) -> Option<Instant> {
        let machine = self.machine.next_deadline().filter(|_| !self.is_full());
        let last_attempt = match (self.write_failed_at, self.reserve) {
            (None, DiskReserve::Missing(last_attempt)) => last_attempt,
            (failed_at, _) => failed_at,
        };
        let retry_at = last_attempt
            .filter(|_| self.in_flight.is_none())
            .map(|it| it + DISK_RETRY_INTERVAL);
        machine
            .into_iter()
            .chain(retry_at)
            .chain(self.flush_deadline)
            .min()
    }

    /// Takes one input.
    pub fn step(&mut self, now: Instant, wall: WallTime, input: BarrierInput) -> BarrierOutput {
        let mut outgoing = Outgoing::default();
        match input {
            BarrierInput::Machine(input) => {
                outgoing.master_messages = self.step_machine(now, wall, input);
                // Others may wait, and one sync is enough for all.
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

    /// Steps the machine and holds what it says. Returns what need not wait for a disk that
    /// refuses.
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
            // They may be lost, and nobody knows how long this takes.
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
        self.flush_deadline = match self.held.is_empty() {
            true => until.filter(|_| !output.records.is_empty()),
            false => self
                .flush_deadline
                .zip(until)
                .map(|(before, now)| before.min(now)),
        };
        self.held.append(output);
    }

    /// Whether what is held can wait for more.
    fn can_delay_flush(&self, now: Instant) -> bool {
        self.in_flight.is_none() && self.flush_deadline.is_some_and(|it| now < it)
    }

    /// The disk has obeyed. Returns what has waited for that.
    fn handle_disk_done(
        &mut self,
        now: Instant,
        wall: WallTime,
        needs_compaction: bool,
    ) -> Outgoing {
        match self.in_flight.take() {
            Some(PendingDiskRequest::Write(_, outgoing)) => {
                // One that was just written anew gets no shorter.
                self.needs_compaction |= needs_compaction;
                self.write_failed_at = None;
                return outgoing;
            }
            Some(PendingDiskRequest::ReleaseReserve) => self.handle_reserve_released(now, wall),
            Some(PendingDiskRequest::AllocateReserve) => {
                self.reserve = DiskReserve::Allocated;
                self.set_writable(now, wall, true);
            }
            Some(PendingDiskRequest::Compact) | None => {}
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
            // Whatever is left of it, it is none.
            Some(PendingDiskRequest::ReleaseReserve) => self.handle_reserve_released(now, wall),
            Some(PendingDiskRequest::AllocateReserve) => {
                self.reserve = DiskReserve::Missing(Some(now));
                self.set_writable(now, wall, false);
            }
            // It is asked for again when the log has grown on.
            Some(PendingDiskRequest::Compact) | None => {}
        }
    }

    /// There is room for the last words: they are tried at once.
    fn handle_reserve_released(&mut self, now: Instant, wall: WallTime) {
        self.write_failed_at = None;
        self.reserve = DiskReserve::Missing(Some(now));
        self.set_writable(now, wall, false);
    }

    /// The machine takes no tasks while there is no reserve.
    fn set_writable(&mut self, now: Instant, wall: WallTime, writable: bool) {
        if self.machine.writable != writable {
            let input = input::AgentInput::Disk { writable };
            self.held.append(self.machine.step(now, wall, input));
        }
    }

    /// What the disk is asked for next. What needs nothing of it leaves.
    fn next_disk_request(&mut self, now: Instant, outgoing: &mut Outgoing) -> Option<DiskRequest> {
        let due = |last_attempt: Option<Instant>| {
            last_attempt.is_none_or(|it| it + DISK_RETRY_INTERVAL <= now)
        };
        if self.in_flight.is_some() {
            return None;
        }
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
                    // Nothing is held: what the machine knows is what the log says.
                    _ if std::mem::take(&mut self.needs_compaction) => (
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

/// Whether nobody waits for what a step has said: that an update was acknowledged is of use to the next agent alone,
/// and what is left of a container has time.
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
