//! The thread that owns the machine and its log.
//!
//! It takes all inputs that wait, hands them to the gate, and does what the gate says: with the
//! log and the folders of volumes here, with everything else through [`Outlets`].

use crate::{
    checkpoint::Log,
    api::metrics::Counters,
    shell::{
        clock::Clock, containers::Containers, executors::Executors, master_links::Links,
        volumes::Volumes,
    },
};
use std::{io, sync::Arc};
use tepui_agent_machine::{
    Standing,
    checkpoint_barrier::{self, Gate, Order},
    input::Input,
    output::{AgentView, Leave, ProcessCommand},
};
use tokio::sync::{oneshot, watch};

/// Inputs that wait: as many as a master can have under way on one link, with room for the
/// events of containers. Whoever sends more waits.
const INPUTS: usize = 4096;
/// Inputs stepped before their records are written, so that nobody waits for long.
const BATCH: usize = 1024;
/// Records held back for a disk that refuses before inputs wait, too.
pub(crate) const HELD: usize = 100_000;

/// What the thread is told.
enum Event {
    Input(Input),
    View(oneshot::Sender<AgentView>),
    /// Which executor of which framework; nothing is answered before it can be said.
    Executor(String, String, oneshot::Sender<Option<Standing>>),
    Stop,
}

/// Reaches the thread. Clones are one.
#[derive(Clone)]
pub(crate) struct Inbox {
    events: flume::Sender<Event>,
}

impl Inbox {
    /// Hands in an input; waits while too many do.
    pub(crate) async fn input(&self, input: Input) {
        // An agent that has ended takes no inputs.
        let _ = self.events.send_async(Event::Input(input)).await;
    }

    /// A copy of what endpoints show; nothing when the agent has ended.
    pub(crate) async fn view(&self) -> Option<AgentView> {
        let (answer, answered) = oneshot::channel();
        self.events.send_async(Event::View(answer)).await.ok()?;
        answered.await.ok()
    }

    /// How an executor of a framework stands, if there is one; nothing while nobody can say.
    pub(crate) async fn executor(
        &self,
        framework: &str,
        executor: &str,
    ) -> Option<Option<Standing>> {
        let (answer, answered) = oneshot::channel();
        let event = Event::Executor(framework.to_owned(), executor.to_owned(), answer);
        self.events.send_async(event).await.ok()?;
        answered.await.ok()
    }

    /// Ends the thread behind what was handed in before.
    pub(crate) async fn stop(&self) {
        let _ = self.events.send_async(Event::Stop).await;
    }
}

/// Where outputs go.
pub(crate) struct Outlets {
    pub(crate) links: Arc<Links>,
    pub(crate) executors: Arc<Executors>,
    pub(crate) containers: Arc<Containers>,
    /// Why the agent has to end.
    pub(crate) exit: watch::Sender<Option<String>>,
    /// Done by the thread itself, for they come before the records.
    pub(crate) volumes: Arc<Volumes>,
    /// For the metrics.
    pub(crate) counters: Arc<Counters>,
}

/// The other end of [`Inbox`].
pub(crate) struct Events(flume::Receiver<Event>);

/// The channel of inputs.
pub(crate) fn channel() -> (Inbox, Events) {
    let (sender, receiver) = flume::bounded(INPUTS);
    (Inbox { events: sender }, Events(receiver))
}

struct Loop {
    gate: Gate,
    log: Log,
    clock: Clock,
    outlets: Outlets,
    /// What the operator was told last of the disk.
    disk: Disk,
}

/// How the disk of the work folder is.
#[derive(Clone, Copy, PartialEq)]
enum Disk {
    Well,
    /// There is no reserve.
    Full,
    /// Nothing can be written at all.
    Stuck,
}

/// Starts the thread.
///
/// # Errors
/// The system has no more threads.
pub(crate) fn start(
    gate: Gate,
    log: Log,
    clock: Clock,
    events: Events,
    outlets: Outlets,
) -> io::Result<std::thread::JoinHandle<()>> {
    let mut it = Loop {
        gate,
        log,
        clock,
        outlets,
        disk: Disk::Well,
    };
    let thread = std::thread::Builder::new().name("agent".to_owned());
    thread.spawn(move || it.run(&events.0))
}

impl Loop {
    fn run(&mut self, events: &flume::Receiver<Event>) {
        self.tell(checkpoint_barrier::Input::Flush);
        loop {
            let mut stop = false;
            let mut views = Vec::new();
            let mut taken = 0;
            match self.wait(events) {
                Ok(Some(event)) => {
                    let mut next = Some(event);
                    while let Some(event) = next.take() {
                        match event {
                            Event::Input(input) => self.tell(checkpoint_barrier::Input::Machine(input)),
                            Event::View(answer) => views.push(answer),
                            Event::Executor(framework, executor, answer) => {
                                let machine = self.gate.machine();
                                if machine.has_recovered() {
                                    // Who asked may have gone.
                                    let _ = answer.send(machine.executor(&framework, &executor));
                                }
                            }
                            Event::Stop => stop = true,
                        }
                        taken += 1;
                        if taken < BATCH && !stop {
                            next = events.try_recv().ok();
                        }
                    }
                }
                Ok(None) => self.tell(checkpoint_barrier::Input::Machine(Input::Tick)),
                // Nobody is left to hand anything in.
                Err(()) => stop = true,
            }
            self.tell(match stop {
                true => checkpoint_barrier::Input::LastFlush,
                false => checkpoint_barrier::Input::Flush,
            });
            for answer in views {
                // Who asked may have gone.
                let _ = answer.send(self.gate.machine().view());
            }
            if stop {
                return;
            }
        }
    }

    /// The next event, or nothing when something is due.
    fn wait(&self, events: &flume::Receiver<Event>) -> Result<Option<Event>, ()> {
        let due = self.gate.next_deadline().map(|it| self.clock.until(it));
        if self.gate.is_full() {
            std::thread::sleep(due.unwrap_or_default());
            return Ok(None);
        }
        let result = match due {
            Some(patience) => events.recv_timeout(patience),
            None => return events.recv().map(Some).map_err(drop),
        };
        match result {
            Ok(event) => Ok(Some(event)),
            Err(flume::RecvTimeoutError::Timeout) => Ok(None),
            Err(flume::RecvTimeoutError::Disconnected) => Err(()),
        }
    }

    /// Steps the gate, and does what it says until it waits for inputs.
    fn tell(&mut self, input: checkpoint_barrier::Input) {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let output = self.gate.step(self.clock.now(), self.clock.wall(), input);
            self.let_out(output.leave);
            next = output.order.map(|it| self.obey(it));
        }
    }

    /// Asks the disk, and says what became of it.
    fn obey(&mut self, order: Order) -> checkpoint_barrier::Input {
        let result = match order {
            Order::Write { volumes, records } => {
                for command in &volumes {
                    self.outlets.volumes.obey(command);
                }
                let result = self.log.append(&records);
                self.note_written(&result);
                result.map(|()| self.outlets.counters.observe(&records))
            }
            Order::Release => {
                self.note_reserve(false);
                self.log.release()
            }
            Order::Reserve => {
                let result = self.log.reserve();
                self.note_reserve(result.is_ok());
                result
            }
            Order::Rewrite(records) => self.log.compact(&records).inspect_err(|error| {
                tracing::warn!(%error, "the checkpoint log cannot be made shorter: it grows on");
            }),
        };
        match result {
            Ok(()) => checkpoint_barrier::Input::Done {
                long: self.log.wants_compaction(),
            },
            Err(_) => checkpoint_barrier::Input::Refused,
        }
    }

    /// Tells the operator when tasks are refused, and when they are not any more.
    fn note_reserve(&mut self, kept: bool) {
        match (self.disk, kept) {
            (Disk::Well, false) => {
                tracing::error!(
                    "the disk of the work folder is full: no new tasks until it is not"
                );
                self.disk = Disk::Full;
            }
            (Disk::Full | Disk::Stuck, true) => {
                tracing::info!("the disk of the work folder has room again");
                self.disk = Disk::Well;
            }
            _ => {}
        }
    }

    /// Tells the operator when nothing leaves any more, and when it does again.
    fn note_written(&mut self, result: &io::Result<()>) {
        match (self.disk, result) {
            (Disk::Full, Err(error)) => {
                tracing::error!(
                    %error,
                    "the checkpoints cannot be written: nothing leaves until they can"
                );
                self.disk = Disk::Stuck;
            }
            (Disk::Stuck, Ok(())) => {
                tracing::info!("the checkpoints can be written again");
                self.disk = Disk::Full;
            }
            // A disk that refuses for the first time gets the reserve.
            _ => {}
        }
    }

    fn let_out(&self, leave: Leave) {
        for (link, frame) in leave.send {
            self.outlets.links.send(link, frame);
        }
        for command in leave.containers {
            self.outlets.containers.order(command);
        }
        for (to, what) in leave.executors {
            self.outlets.executors.say(to, what);
        }
        for command in leave.process {
            match command {
                ProcessCommand::Reconnect { link, after } => self.outlets.links.close(link, after),
                ProcessCommand::FollowLeader(address) => self.outlets.links.follow(&address),
                ProcessCommand::Exit(reason) => {
                    // It would only register again, as somebody new.
                    self.outlets.links.open_no_more();
                    self.outlets.exit.send_if_modified(|it| {
                        let first = it.is_none();
                        it.get_or_insert(reason);
                        first
                    });
                }
            }
        }
    }
}
