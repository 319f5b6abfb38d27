//! The thread that owns the state machine and its checkpoint log.
//!
//! It drains the waiting inputs in batches, passes them to the [`CheckpointBarrier`], and executes
//! its outputs: log writes and volume operations on this thread, everything else through
//! [`OutputSinks`].

use crate::{
    checkpoint::CheckpointLog,
    first_start,
    shell::{
        clock::AgentClock, containers::ContainerManager, counters::AgentCounters,
        executors::ExecutorRegistry, master_links::MasterLinks, volumes::VolumeManager,
    },
};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tepui_agent_machine::{
    ExecutorStatus,
    checkpoint_barrier::{self, CheckpointBarrier, DiskRequest},
    input::AgentInput,
    output::{AgentView, Outgoing, ProcessCommand},
};
use tepui_protocol::link::{Record, record::Kind};
use tokio::sync::{oneshot, watch};

/// Capacity of the input queue: as many messages as a master can have in flight on one link, plus
/// headroom for container events. Senders wait when it is full.
const INPUT_QUEUE_CAPACITY: usize = 4096;
/// Maximum number of inputs processed before a flush, to limit latency.
const MAX_BATCH_INPUTS: usize = 1024;
/// Maximum number of records buffered while disk writes fail. Beyond that, the thread stops reading
/// inputs.
pub(crate) const MAX_HELD_RECORDS: usize = 100_000;

/// A message to the state machine thread.
enum ThreadMessage {
    Input(AgentInput),
    View(oneshot::Sender<AgentView>),
    /// Queries an executor by framework ID and executor ID. The reply channel is dropped during
    /// recovery.
    Executor(String, String, oneshot::Sender<Option<ExecutorStatus>>),
    Stop,
}

/// Cloneable handle for sending messages to the state machine thread.
#[derive(Clone)]
pub(crate) struct MachineInbox {
    sender: flume::Sender<ThreadMessage>,
}

impl MachineInbox {
    /// Queues an input, waiting while the queue is full.
    pub(crate) async fn send(&self, input: AgentInput) {
        // Fails only if the thread has exited.
        let _ = self.sender.send_async(ThreadMessage::Input(input)).await;
    }

    /// Returns a snapshot of the state for the HTTP endpoints, or `None` if the thread has exited.
    pub(crate) async fn view(&self) -> Option<AgentView> {
        let (reply, reply_receiver) = oneshot::channel();
        self.sender
            .send_async(ThreadMessage::View(reply))
            .await
            .ok()?;
        reply_receiver.await.ok()
    }

    /// Returns the status of a custom executor: `Some(None)` if it is unknown, and `None` during
    /// recovery or after the thread has exited.
    pub(crate) async fn executor_status(
        &self,
        framework: &str,
        executor: &str,
    ) -> Option<Option<ExecutorStatus>> {
        let (reply, reply_receiver) = oneshot::channel();
        let message = ThreadMessage::Executor(framework.to_owned(), executor.to_owned(), reply);
        self.sender.send_async(message).await.ok()?;
        reply_receiver.await.ok()
    }

    /// Stops the thread once it has processed all earlier messages.
    pub(crate) async fn stop(&self) {
        let _ = self.sender.send_async(ThreadMessage::Stop).await;
    }
}

/// Why the agent has to exit.
#[derive(Clone)]
pub(crate) struct AgentExit {
    pub(crate) reason: String,
    /// See [`tepui_agent_machine::Machine::has_left`].
    pub(crate) has_left: bool,
}

/// Destinations of the state machine's outputs.
pub(crate) struct OutputSinks {
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) executors: Arc<ExecutorRegistry>,
    pub(crate) containers: Arc<ContainerManager>,
    /// Receives the reason when the agent has to exit.
    pub(crate) exit: watch::Sender<Option<AgentExit>>,
    /// Volume commands run on this thread, because they must complete before their records are
    /// written.
    pub(crate) volumes: Arc<VolumeManager>,
    /// Counters for the metrics endpoint.
    pub(crate) counters: Arc<AgentCounters>,
    /// Set while the disk has no room for checkpoints, or for their reserve.
    pub(crate) checkpoints_failing: Arc<AtomicBool>,
}

/// Receiving side of [`MachineInbox`].
pub(crate) struct InboxReceiver(flume::Receiver<ThreadMessage>);

/// Creates the input channel.
pub(crate) fn channel() -> (MachineInbox, InboxReceiver) {
    let (sender, receiver) = flume::bounded(INPUT_QUEUE_CAPACITY);
    (MachineInbox { sender }, InboxReceiver(receiver))
}

struct MachineLoop {
    barrier: CheckpointBarrier,
    log: CheckpointLog,
    /// False while the copy of the reservations is outdated, as after a full disk.
    are_reservations_copied: bool,
    clock: AgentClock,
    sinks: OutputSinks,
    /// The disk state that was last logged.
    disk_state: DiskState,
}

/// State of the disk that holds the work directory.
#[derive(Clone, Copy, PartialEq)]
enum DiskState {
    Healthy,
    /// The reserved space has been released or cannot be allocated.
    Full,
    /// Checkpoints cannot be written even without the reserve.
    Unwritable,
}

/// Spawns the state machine thread.
///
/// # Errors
/// Fails if the OS cannot create a thread.
pub(crate) fn start(
    barrier: CheckpointBarrier,
    log: CheckpointLog,
    clock: AgentClock,
    receiver: InboxReceiver,
    sinks: OutputSinks,
) -> io::Result<std::thread::JoinHandle<()>> {
    let mut machine_loop = MachineLoop {
        barrier,
        log,
        are_reservations_copied: false,
        clock,
        sinks,
        disk_state: DiskState::Healthy,
    };
    let thread = std::thread::Builder::new().name("agent".to_owned());
    thread.spawn(move || machine_loop.run(&receiver.0))
}

impl MachineLoop {
    fn run(&mut self, receiver: &flume::Receiver<ThreadMessage>) {
        self.step(checkpoint_barrier::BarrierInput::Flush);
        loop {
            let mut stop = false;
            let mut view_requests = Vec::new();
            let mut batch_len = 0;
            match self.next_message(receiver) {
                Ok(Some(message)) => {
                    let mut next = Some(message);
                    while let Some(message) = next.take() {
                        match message {
                            ThreadMessage::Input(input) => {
                                self.step(checkpoint_barrier::BarrierInput::Machine(input))
                            }
                            ThreadMessage::View(reply) => view_requests.push(reply),
                            ThreadMessage::Executor(framework, executor, reply) => {
                                let machine = self.barrier.machine();
                                if machine.has_recovered() {
                                    // The requester may have disconnected.
                                    let _ =
                                        reply.send(machine.find_executor(&framework, &executor));
                                }
                            }
                            ThreadMessage::Stop => stop = true,
                        }
                        batch_len += 1;
                        if batch_len < MAX_BATCH_INPUTS && !stop {
                            next = receiver.try_recv().ok();
                        }
                    }
                }
                Ok(None) => self.step(checkpoint_barrier::BarrierInput::Machine(AgentInput::Tick)),
                // All senders have been dropped.
                Err(()) => stop = true,
            }
            self.step(if stop {
                checkpoint_barrier::BarrierInput::FinalFlush
            } else {
                checkpoint_barrier::BarrierInput::Flush
            });
            for reply in view_requests {
                let counters = self.barrier.machine().counters();
                self.sinks.counters.set_message_counters(counters);
                // The requester may have disconnected.
                let _ = reply.send(self.barrier.machine().view());
            }
            if stop {
                return;
            }
        }
    }

    /// Waits for the next message. Returns `None` when a deadline is due, and an error if all
    /// senders are gone.
    fn next_message(
        &self,
        receiver: &flume::Receiver<ThreadMessage>,
    ) -> Result<Option<ThreadMessage>, ()> {
        let until_deadline = self.barrier.next_deadline().map(|it| self.clock.until(it));
        if self.barrier.is_full() {
            std::thread::sleep(until_deadline.unwrap_or_default());
            return Ok(None);
        }
        let result = match until_deadline {
            Some(timeout) => receiver.recv_timeout(timeout),
            None => return receiver.recv().map(Some).map_err(drop),
        };
        match result {
            Ok(message) => Ok(Some(message)),
            Err(flume::RecvTimeoutError::Timeout) => Ok(None),
            Err(flume::RecvTimeoutError::Disconnected) => Err(()),
        }
    }

    /// Steps the barrier and executes its outputs until it issues no further disk request.
    fn step(&mut self, input: checkpoint_barrier::BarrierInput) {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let output = self
                .barrier
                .step(self.clock.now(), self.clock.wall(), input);
            self.dispatch_outgoing(output.outgoing);
            next = output.disk_request.map(|it| self.execute_disk_request(it));
        }
    }

    /// Executes a disk request and returns the result as the barrier's next input.
    fn execute_disk_request(&mut self, request: DiskRequest) -> checkpoint_barrier::BarrierInput {
        let result = match request {
            DiskRequest::Write { volumes, records } => {
                for command in &volumes {
                    self.sinks.volumes.execute(command);
                }
                self.write_records(&records)
            }
            DiskRequest::ReleaseReserve => {
                self.log_reserve_state(false);
                self.log.release_reserve()
            }
            DiskRequest::AllocateReserve => {
                let result = self.log.allocate_reserve();
                self.log_reserve_state(result.is_ok());
                // An idle agent writes nothing else once its disk has room again.
                if result.is_ok() {
                    // A failure is logged, and the next write tries again.
                    let _ = self.copy_reservations();
                }
                result
            }
            DiskRequest::Compact(records) => self.log.compact(&records).inspect_err(|error| {
                tracing::warn!(%error, "cannot compact the checkpoint log; it will keep growing");
            }),
        };
        let is_failing = self.disk_state != DiskState::Healthy;
        self.sinks
            .checkpoints_failing
            .store(is_failing, Ordering::Relaxed);
        match result {
            Ok(()) => checkpoint_barrier::BarrierInput::DiskDone {
                needs_compaction: self.log.needs_compaction(),
            },
            Err(_) => checkpoint_barrier::BarrierInput::DiskFailed,
        }
    }

    /// Appends records to the log, after the copy of any reservations that they change.
    fn write_records(&mut self, records: &[Record]) -> io::Result<()> {
        let is_total = |record: &Record| matches!(record.kind, Some(Kind::Totals(_)));
        let changes_totals = records.iter().any(is_total);
        self.are_reservations_copied &= !changes_totals;
        // On a full disk, fail once: the barrier then frees the reserved space and repeats this write,
        // so the copy lists a new volume before any task uses it.
        if let Err(error) = self.copy_reservations()
            && error.kind() == io::ErrorKind::StorageFull
            && changes_totals
            && self.disk_state == DiskState::Healthy
        {
            return Err(error);
        }
        let result = self.log.append(records);
        self.log_write_state(&result);
        result.map(|()| self.sinks.counters.observe(records))
    }

    /// Writes the copy of the reservations beside the volumes, unless it is up to date.
    fn copy_reservations(&mut self) -> io::Result<()> {
        if !self.are_reservations_copied
            && let Some(current) = self.barrier.machine().confirmed_resources()
        {
            super::former_resources::save(self.log.work_dir(), &current)?;
            self.are_reservations_copied = true;
        }
        Ok(())
    }

    /// Logs when a full disk starts and stops causing tasks to be rejected.
    fn log_reserve_state(&mut self, has_reserve: bool) {
        match (self.disk_state, has_reserve) {
            (DiskState::Healthy, false) => {
                tracing::error!(
                    "the disk of --work_dir={} is full; rejecting new tasks until space is freed",
                    self.log.work_dir().display()
                );
                self.disk_state = DiskState::Full;
            }
            (DiskState::Full | DiskState::Unwritable, true) => {
                tracing::info!(
                    "the disk of --work_dir={} has free space again; accepting new tasks",
                    self.log.work_dir().display()
                );
                self.disk_state = DiskState::Healthy;
            }
            _ => {}
        }
    }

    /// Logs when checkpoint writes start failing, which holds back all outputs, and when they
    /// recover.
    fn log_write_state(&mut self, result: &io::Result<()>) {
        match (self.disk_state, result) {
            (DiskState::Full, Err(error)) => {
                tracing::error!(
                    %error,
                    "cannot write checkpoints; holding status updates and container commands \
                     until writes succeed"
                );
                self.disk_state = DiskState::Unwritable;
            }
            (DiskState::Unwritable, Ok(())) => {
                tracing::info!("checkpoint writes have recovered");
                self.disk_state = DiskState::Full;
            }
            // After the first failure, the barrier releases the reserve and retries.
            _ => {}
        }
    }

    fn dispatch_outgoing(&self, outgoing: Outgoing) {
        for (link, frame) in outgoing.master_messages {
            self.sinks.links.send(link, frame);
        }
        for command in outgoing.containers {
            self.sinks.containers.submit(command);
        }
        for (subscription, subscription_command) in outgoing.executors {
            self.sinks
                .executors
                .send(subscription, subscription_command);
        }
        for command in outgoing.process {
            match command {
                ProcessCommand::Reconnect { link, after } => self.sinks.links.close(link, after),
                ProcessCommand::FollowLeader(address) => self.sinks.links.follow_leader(&address),
                ProcessCommand::Exit(reason) => {
                    // A new link would only register it again, as a new agent.
                    self.sinks.links.stop_connecting();
                    let has_left = self.barrier.machine().has_left();
                    if has_left {
                        first_start::remove_lifetime(self.log.work_dir());
                    } else if self.barrier.machine().is_gone() {
                        first_start::remember_gone(self.log.work_dir(), &reason);
                    }
                    self.sinks.exit.send_if_modified(|it| {
                        let first = it.is_none();
                        it.get_or_insert(AgentExit { reason, has_left });
                        first
                    });
                }
            }
        }
    }
}
