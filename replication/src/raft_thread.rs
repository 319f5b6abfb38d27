//! The loop that owns the listener and carries out what the driver of the node says.
//!
//! It waits for a command, a writer's progress or the next tick, tells the driver everything that
//! has come, and does what it answers. In which order is decided there
//! ([`tepui_replication_node::Driver`]). It is a task of its owner's runtime, whose one thread also
//! reads and writes the links to the peers: a message of a peer and the answer to it wake nobody
//! else, and the two never work at the same time anyway.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, mpsc::SyncSender},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use tepui_replication_node::{
    Cause, Driver, Effect, Flush, Input, MemberChange, News, Node, NodeId, Pace, Persist, Proposed,
    StepError, Ticket,
};
use tokio::{sync::mpsc::Receiver, time::timeout};

use crate::{
    fatal::Fatal,
    listener::Listener,
    options::Options,
    replica::{Fault, Permit, Shared, Status},
    rocks::LogDb,
    store::{self, RowsRecord},
    slow_ops::Strain,
    snapshot_transfer::{FetchedRows, RowsPart, RowsSink},
    writer_threads::{Progress, RowsWork},
};

/// Called with what became of something, on the raft thread; must not wait.
pub(crate) type Answer<T> = Box<dyn FnOnce(T) + Send>;

/// What the raft thread is told.
pub(crate) enum Command {
    /// A writer has come further.
    Wake,
    Propose {
        term: u64,
        sequence: u64,
        entry: Bytes,
    },
    Deliver {
        messages: Vec<Bytes>,
        permit: Permit,
    },
    Restore {
        ticket: Bytes,
        rows: Box<FetchedRows>,
        answer: Answer<bool>,
    },
    SendRows {
        min_index: u64,
        sink: RowsSink,
    },
    LinkLost {
        peer: NodeId,
    },
    Status {
        answer: Answer<Status>,
    },
    Unreachable {
        peer: NodeId,
    },
    Rows {
        peer: NodeId,
        arrived: bool,
    },
    Campaign,
    StepDown {
        to: Option<NodeId>,
    },
    ChangeMembers {
        changes: Vec<MemberChange>,
        notes: BTreeMap<NodeId, Bytes>,
        answer: Answer<Result<Proposed, String>>,
    },
}

/// Commands taken before the node is asked what to do: enough for one batch, few enough that ticks
/// are not late.
const COMMANDS_AT_ONCE: usize = 256;

/// Who waits for rows at a time, this thread among them.
const MAX_READERS: usize = 5;

pub(crate) struct RaftThread {
    driver: Driver<LogDb>,
    listener: Box<dyn Listener>,
    shared: Arc<Shared>,
    log: (SyncSender<Persist>, Progress),
    rows: (SyncSender<RowsWork>, Progress),
    fault: Fault,
    // What has come since the last step, and what limits the messages among it.
    inputs: Vec<Input>,
    permits: Vec<Permit>,
    // Rows that a ticket waits for to be swapped in, and who wants to know.
    fetched: Option<(FetchedRows, Answer<bool>)>,
    // The store's.
    dir: PathBuf,
    // Whoever reads all rows holds one.
    readers: Arc<()>,
    // The driver's time counts from here.
    began: Instant,
    // A tick that is later than this is worth a word.
    late: Duration,
    strain: Strain,
}

impl RaftThread {
    pub(crate) fn new(
        node: Node<LogDb>,
        listener: Box<dyn Listener>,
        options: &Options,
        shared: Arc<Shared>,
        log: (SyncSender<Persist>, Progress),
        rows: (SyncSender<RowsWork>, Progress),
        fault: Fault,
    ) -> RaftThread {
        let pace = Pace {
            tick: options.tick,
            flush_interval: options.flush_interval,
            flush_bytes: options.flush_bytes,
            keep_log_bytes: options.keep_log_bytes,
        };
        let began = Instant::now();
        RaftThread {
            driver: Driver::new(node, pace, Duration::ZERO),
            listener,
            shared,
            log,
            rows,
            fault,
            inputs: Vec::new(),
            permits: Vec::new(),
            fetched: None,
            dir: options.dir.clone(),
            readers: Arc::default(),
            began,
            late: options.tick * (options.election_ticks / 2) as u32,
            strain: Strain::new(began, SystemTime::now()),
        }
    }

    /// Until told to stop, or until something fails.
    pub(crate) async fn run(mut self, mut incoming: Receiver<Command>) {
        let mut stop = None;
        let members = self.driver.node().members().clone();
        self.listener.on_members(&members);
        // What the node wants before anything has happened: its first record, its campaign.
        let mut outcome = self.turn();
        while stop.is_none()
            && let Ok(more) = outcome
        {
            // What was sent leaves, and what has come is read, before more is taken in.
            tokio::task::yield_now().await;
            if !more {
                let wait = self.driver.next_tick().saturating_sub(self.began.elapsed());
                if let Ok(Some(command)) = timeout(wait, incoming.recv()).await {
                    self.take(command);
                }
            }
            for _ in 1..COMMANDS_AT_ONCE {
                let Ok(command) = incoming.try_recv() else {
                    break;
                };
                self.take(command);
            }
            if self.fault.is_told() {
                break;
            }
            stop = self.shared.stop.get().copied();
            outcome = self.turn();
        }
        self.shared.office().begin(0);
        match outcome {
            Err(fatal) => self.fault.report(&fatal),
            Ok(_) if stop == Some(true) => {
                // Waits for a flush under way; the writer ends when the queue is empty.
                if let Some(flush) = self.driver.last_flush() {
                    self.flush(flush);
                }
            }
            Ok(_) => {}
        }
    }

    fn take(&mut self, command: Command) {
        match command {
            Command::Wake => {}
            Command::Propose {
                term,
                sequence,
                entry,
            } => self.inputs.push(Input::Propose {
                term,
                sequence,
                entry,
            }),
            Command::Deliver { messages, permit } => {
                self.inputs.extend(messages.into_iter().map(Input::Message));
                self.permits.push(permit);
            }
            Command::Restore {
                ticket,
                rows,
                answer,
            } => self.take_rows(ticket, *rows, answer),
            Command::SendRows { min_index, sink } => self.send_rows(min_index, sink),
            Command::LinkLost { peer } => self.inputs.push(Input::LinkLost(peer)),
            Command::Status { answer } => answer(self.status()),
            Command::Unreachable { peer } => self.inputs.push(Input::Unreachable(peer)),
            Command::Rows { peer, arrived } => {
                self.inputs.push(Input::RowsSent { peer, arrived });
            }
            Command::Campaign => self.inputs.push(Input::Campaign),
            Command::StepDown { to } => {
                let input = to.map_or(Input::StepDown, Input::HandOver);
                self.inputs.push(input);
            }
            Command::ChangeMembers {
                changes,
                notes,
                answer,
            } => answer(self.driver.change_members(&changes, &notes)),
        }
    }

    fn status(&self) -> Status {
        let node = self.driver.node();
        Status {
            role: node.role(),
            term: node.term(),
            applied: node.applied(),
            last_index: node.last_index(),
            cut_index: node.cut_index(),
            members: node.members().clone(),
            peers: node.peers(),
            is_transferring: node.is_transferring(),
        }
    }

    // Rows as of now or later: what is dirty is written first.
    fn send_rows(&mut self, min_index: u64, mut sink: RowsSink) {
        if Arc::strong_count(&self.readers) > MAX_READERS {
            // The thread of rows may wait for its disk, and this one waits for nobody.
            sink(RowsPart::Failed("others get rows: ask again".to_owned()));
            return;
        }
        match self.driver.flush_for_peer(min_index) {
            Ok(flush) => {
                self.flush(flush);
                // Fails when the rows' thread has ended, which has told why.
                let _ = self.rows.0.send(RowsWork::Send {
                    sink,
                    reader: self.readers.clone(),
                });
            }
            Err(applied) => {
                let text = format!("rows are as of entry {applied}, before entry {min_index}");
                sink(RowsPart::Failed(text));
            }
        }
    }

    fn take_rows(&mut self, ticket: Bytes, rows: FetchedRows, answer: Answer<bool>) {
        if self.fetched.is_some() {
            // Whoever fetches waits for the answer before it begins again.
            tracing::warn!("rows of another master came while others are put in place");
            return answer(false);
        }
        let origin = rows.origin.clone();
        self.inputs.push(Input::Rows { ticket, origin });
        self.fetched = Some((rows, answer));
    }

    // One step, and what it wants done. Whether there is more to do.
    fn turn(&mut self) -> Result<bool, Fatal> {
        let now = Instant::now();
        let since = now - self.began;
        if let Some(late) = since.checked_sub(self.driver.next_tick()) {
            self.strain.ticked(now, SystemTime::now(), late);
            if late > self.late {
                tracing::warn!(
                    late_ms = late.as_millis(),
                    "the thread of the log did not run for most of an election time-out: this \
                     machine is overloaded, or its disk"
                );
            }
        }
        self.inputs.extend(self.shared.office().wishes());
        self.inputs.push(Input::Written(self.log.1.get()));
        self.inputs.push(Input::Flushed(self.rows.1.get()));
        let heard = self.driver.node().heard_leader();
        let output = self.driver.step(since, self.inputs.drain(..));
        self.permits.clear();
        if self.driver.node().heard_leader() != heard {
            self.strain.heard(now);
        }
        let longest = self.shared.written.take_longest();
        let wrote = longest.max(self.driver.disk_hangs(since));
        self.strain.wrote(now, wrote);
        if output.landed > 0 {
            self.shared.office().landed(output.landed);
        }
        for effect in output.effects {
            self.carry_out(effect)?;
        }
        Ok(output.more)
    }

    fn carry_out(&mut self, effect: Effect) -> Result<(), Fatal> {
        match effect {
            Effect::Send(message) => self.listener.on_send(message),
            Effect::Write(persist) => {
                // Fails when the log's thread has ended, which has told why.
                let _ = self.log.0.send(persist);
            }
            Effect::Restore(begins) => self.restore(begins)?,
            Effect::Refuse => {
                if let Some((rows, answer)) = self.fetched.take() {
                    let index = rows.origin.index;
                    tracing::info!(index, "rows of another master were not needed");
                    answer(false);
                }
            }
            Effect::Apply(committed) => {
                let index = committed.index;
                self.listener
                    .on_committed(committed)
                    .map_err(|source| Fatal::Apply { index, source })?;
            }
            Effect::Flush(flush) => self.flush(flush),
            Effect::Lead(term) => {
                self.shared.office().begin(term);
                self.listener.on_leader(term);
            }
            Effect::Follow(leader) => {
                self.shared.office().begin(0);
                self.listener.on_follower(leader);
            }
            Effect::Confirmed(round) => self.listener.on_confirmed(round),
            Effect::Term(term) => self.listener.on_term(term),
            Effect::Members(members) => self.listener.on_members(&members),
            Effect::Tell(news) => self.tell(news),
        }
        Ok(())
    }

    // Rows of another master take the place of ours. Its leader and we agree that the log begins
    // behind them.
    fn restore(&mut self, begins: Ticket) -> Result<(), Fatal> {
        let Some((mut rows, answer)) = self.fetched.take() else {
            return Err(Fatal::Restore("a ticket came without its rows".into()));
        };
        let origin = rows.origin.clone();
        if (origin.index, origin.term) != (begins.index, begins.term) {
            let text = format!("rows of {origin:?} for a log that begins behind {begins:?}");
            return Err(Fatal::Restore(text.into()));
        }
        let prepared = rows.prepared.take();
        let (done, when) = std::sync::mpsc::sync_channel(1);
        if self.rows.0.send(RowsWork::Swap { rows, done }).is_err() || when.recv().is_err() {
            // It has told why, which was heard first.
            return Err(Fatal::Restore("the rows' thread has ended".into()));
        }
        let restored = self.listener.on_restored(&origin, prepared);
        restored.map_err(Fatal::Restore)?;
        tracing::info!(
            index = origin.index,
            "rows of another master are in place of ours"
        );
        answer(true);
        Ok(())
    }

    fn flush(&mut self, flush: Flush) {
        let Flush { origin, fetched } = flush;
        let work = RowsWork::Flush {
            rows: self.listener.take_dirty_rows(),
            record: RowsRecord::At { origin, fetched },
        };
        // Fails when the rows' thread has ended, which has told why.
        let _ = self.rows.0.send(work);
    }

    fn tell(&mut self, news: News) {
        match news {
            News::Unrest(cause) => self.tell_unrest(cause),
            News::DiskHangs(next) => tracing::error!(
                next,
                "the log's disk hangs: handing leadership to another master"
            ),
            News::Refused { term, error } => {
                tracing::info!(%error, term, "a proposal was refused; leadership ends");
            }
            News::Dropped(error @ StepError::Forgotten { .. }) => {
                // It must not vote, for a leader without what it has confirmed.
                if let Err(error) = store::condemn(&self.dir, &error.to_string()) {
                    tracing::error!(%error, "the store cannot be marked");
                }
                self.fault.report(&Fatal::Forgotten(error));
            }
            News::Dropped(error) => tracing::debug!(%error, "dropped a message of a peer"),
        }
    }

    // The one line that says why there is an election, while it can still be known.
    fn tell_unrest(&mut self, cause: Cause) {
        self.shared.count_election(cause);
        let now = self.strain.report(Instant::now());
        let why = match cause {
            Cause::Start => "an election begins: nobody has led since this master was started",
            Cause::Silence => "an election begins: the leader is silent",
            Cause::LinkLost => "an election begins: the connection of the leader broke",
            Cause::HandedOver => "an election begins: the leader hands over",
            Cause::NoMajority => "this leader gives up: it does not hear of a majority",
            Cause::GivenUp => "this leader gives up, as it was told to",
            Cause::Replaced => "this leader is replaced: the others have elected another one",
        };
        tracing::info!(
            cause = cause.name(),
            term = self.driver.node().term(),
            leader_heard_ms_ago = now.heard.map(|it| it as u64),
            timers_late_ms = now.late as u64,
            slowest_write_ms = now.wrote as u64,
            clock_jumped_ms = now.jumped as u64,
            "{why}"
        );
    }
}
