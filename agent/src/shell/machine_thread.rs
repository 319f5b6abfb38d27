//! The thread that owns the machine and its log.
//!
//! It takes all inputs that wait, hands them to the gate, and does what the gate says: with the
//! log and the folders of volumes here, with everything else through [`Outlets`].

use crate::{
    api::metrics::AgentCounters,
    checkpoint::CheckpointLog,
    shell::{
        clock::AgentClock, containers::ContainerManager, executors::ExecutorRegistry,
        master_links::MasterLinks, volumes::VolumeManager,
    },
};
use std::{io, sync::Arc};
use tepui_agent_machine::{
    ExecutorStatus,
    checkpoint_barrier::{self, CheckpointBarrier, DiskRequest},
    input::AgentInput,
    output::{AgentView, Outgoing, ProcessCommand},
};
use tokio::sync::{oneshot, watch};

/// Inputs that wait: as many as a master can have under way on one link, with room for the
/// events of containers. Whoever sends more waits.
const INPUT_QUEUE_CAPACITY: usize = 4096;
/// Inputs stepped before their records are written, so that nobody waits for long.
const MAX_BATCH_INPUTS: usize = 1024;
/// Records held back for a disk that refuses before inputs wait, too.
pub(crate) const MAX_HELD_RECORDS: usize = 100_000;

/// What the thread is told.
enum ThreadMessage {
    Input(AgentInput),
    View(oneshot::Sender<AgentView>),
    /// Which executor of which framework; nothing is answered before it can be said.
    Executor(String, String, oneshot::Sender<Option<ExecutorStatus>>),
    Stop,
}

/// Reaches the thread. Clones are one.
#[derive(Clone)]
pub(crate) struct MachineInbox {
    sender: flume::Sender<ThreadMessage>,
}

impl MachineInbox {
    /// Hands in an input; waits while too many do.
    pub(crate) async fn send(&self, input: AgentInput) {
        // An agent that has ended takes no inputs.
        let _ = self.sender.send_async(ThreadMessage::Input(input)).await;
    }

    /// A copy of what endpoints show; nothing when the agent has ended.
    pub(crate) async fn view(&self) -> Option<AgentView> {
        let (reply, reply_receiver) = oneshot::channel();
        self.sender
            .send_async(ThreadMessage::View(reply))
            .await
            .ok()?;
        reply_receiver.await.ok()
    }

    /// How an executor of a framework stands, if there is one; nothing while nobody can say.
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

    /// Ends the thread behind what was handed in before.
    pub(crate) async fn stop(&self) {
        let _ = self.sender.send_async(ThreadMessage::Stop).await;
    }
}

/// Where outputs go.
pub(crate) struct OutputSinks {
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) executors: Arc<ExecutorRegistry>,
    pub(crate) containers: Arc<ContainerManager>,
    /// Why the agent has to end.
    pub(crate) exit: watch::Sender<Option<String>>,
    /// Done by the thread itself, for they come before the records.
    pub(crate) volumes: Arc<VolumeManager>,
    /// For the metrics.
    pub(crate) counters: Arc<AgentCounters>,
}

/// The other end of [`Inbox`].
pub(crate) struct InboxReceiver(flume::Receiver<ThreadMessage>);

/// The channel of inputs.
pub(crate) fn channel() -> (MachineInbox, InboxReceiver) {
    let (sender, receiver) = flume::bounded(INPUT_QUEUE_CAPACITY);
    (MachineInbox { sender }, InboxReceiver(receiver))
}

struct MachineLoop {
    barrier: CheckpointBarrier,
    log: CheckpointLog,
    clock: AgentClock,
    sinks: OutputSinks,
    /// What the operator was told last of the disk.
    disk_state: DiskState,
}

/// How the disk of the work folder is.
#[derive(Clone, Copy, PartialEq)]
enum DiskState {
    Healthy,
    /// There is no reserve.
    Full,
    /// Nothing can be written at all.
    Unwritable,
}

/// Starts the thread.
///
/// # Errors
/// The system has no more threads.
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
                                    // Who asked may have gone.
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
                // Nobody is left to hand anything in.
                Err(()) => stop = true,
            }
            self.step(match stop {
                true => checkpoint_barrier::BarrierInput::FinalFlush,
                false => checkpoint_barrier::BarrierInput::Flush,
            });
            for reply in view_requests {
                // Who asked may have gone.
                let _ = reply.send(self.barrier.machine().view());
            }
            if stop {
                return;
            }
        }
    }

    /// The next event, or nothing when something is due.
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

    /// Steps the gate, and does what it says until it waits for inputs.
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

    /// Asks the disk, and says what became of it.
    fn execute_disk_request(&mut self, request: DiskRequest) -> checkpoint_barrier::BarrierInput {
        let result = match request {
            DiskRequest::Write { volumes, records } => {
                for command in &volumes {
                    self.sinks.volumes.execute(command);
                }
                let result = self.log.append(&records);
                self.log_write_state(&result);
                result.map(|()| self.sinks.counters.observe(&records))
            }
            DiskRequest::ReleaseReserve => {
                self.log_reserve_state(false);
                self.log.release_reserve()
            }
            DiskRequest::AllocateReserve => {
                let result = self.log.allocate_reserve();
                self.log_reserve_state(result.is_ok());
                result
            }
            DiskRequest::Compact(records) => self.log.compact(&records).inspect_err(|error| {
                tracing::warn!(%error, "cannot compact the checkpoint log; it will keep growing");
            }),
        };
        match result {
            Ok(()) => checkpoint_barrier::BarrierInput::DiskDone {
                needs_compaction: self.log.needs_compaction(),
            },
            Err(_) => checkpoint_barrier::BarrierInput::DiskFailed,
        }
    }

    /// Tells the operator when tasks are refused, and when they are not any more.
    fn log_reserve_state(&mut self, has_reserve: bool) {
        match (self.disk_state, has_reserve) {
            (DiskState::Healthy, false) => {
                tracing::error!(
                    "the disk of --work_dir is full; rejecting new tasks until space is freed"
                );
                self.disk_state = DiskState::Full;
            }
            (DiskState::Full | DiskState::Unwritable, true) => {
                tracing::info!("the disk of --work_dir has free space again; accepting new tasks");
                self.disk_state = DiskState::Healthy;
            }
            _ => {}
        }
    }

    /// Tells the operator when nothing leaves any more, and when it does again.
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
            // A disk that refuses for the first time gets the reserve.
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
                    // It would only register again, as somebody new.
                    self.sinks.links.stop_connecting();
                    self.sinks.exit.send_if_modified(|it| {
                        let first = it.is_none();
                        it.get_or_insert(reason);
                        first
                    });
                }
            }
        }
    }
}
