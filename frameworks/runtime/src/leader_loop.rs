//! The event loop of one leader term. It connects the state machine to the state service, the Mesos
//! session and the HTTP handlers.

use crate::{
    RuntimeOptions, SendScheduler,
    activity_writer::ActivityWriter,
    clock::SchedulerClock,
    features::{self, CandidateStream},
    handle::{QueuedCommand, SharedState},
    keys::StateKeys,
    leader_record::LeaderRecord,
    session::{MasterSession, MasterSessionEvent},
};
use futures_util::StreamExt as _;
use std::{
    collections::BTreeMap,
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
};
use tepui_framework_machine::{
    Journal, JournalEffects, JournalOutput, Poisoned, RecordWrite, RequestId, SchedulerInput,
    StorageLimitError, StoredRecord, feature_gate::Candidates, format,
};
use tepui_scheduler_api::{
    Error, Event, Result,
    state::{Commit, Committed, Elected, Expect, State, Variable},
};
use tepui_service::auth::teams::Directory;
use tokio::sync::{mpsc, oneshot, watch};

/// Why a leader term ended.
#[derive(Debug)]
pub(crate) enum TermEnd {
    /// Another process has become leader.
    Deposed,
    /// Leadership could not be confirmed, so another process may have become leader.
    Lost(String),
    /// This process cannot act as leader, but another one might.
    Failed(String),
    /// The last command could not be stored. The state machine must be recovered from the stored
    /// records, which are unaffected.
    Poisoned(StorageLimitError),
    /// This process was asked to resign.
    Resigned,
    /// The process is shutting down.
    Stopped,
}

/// Writes to the state service under one leader term's fencing token.
#[derive(Clone)]
pub(crate) struct FencedWriter {
    pub state: State,
    pub keys: StateKeys,
    pub token: u64,
}

struct LeaderLoop<S: SendScheduler> {
    journal: Journal<S>,
    clock: SchedulerClock,
    writer: FencedWriter,
    shared: Arc<SharedState<S>>,
    commands: mpsc::Receiver<QueuedCommand<S>>,
    reply_senders: BTreeMap<RequestId, oneshot::Sender<Result<S::Reply, StorageLimitError>>>,
    last_request_id: u64,
    in_flight_commit: Option<CommitFuture>,
    session: MasterSession,
    activity: ActivityWriter,
    candidates: CandidateStream,
    directories: watch::Receiver<Arc<Directory>>,
    /// The copy of the teams that the state machine has.
    directory: Arc<Directory>,
    /// The version in the format marker, once the commit in flight is durable.
    marked_version: u32,
}

type CommitFuture = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// An event that wakes the leader loop.
enum LoopEvent<S: SendScheduler> {
    CommitFinished(Result<()>),
    Command(QueuedCommand<S>),
    Session(MasterSessionEvent),
    Candidates(Result<Candidates, String>),
    Tick,
    /// Events for the history may be ready to write.
    ActivityDue,
}

/// Runs one leader term and returns why it ended.
pub(crate) async fn run<S: SendScheduler>(
    options: &RuntimeOptions<S::Settings>,
    keys: &StateKeys,
    state: &State,
    shared: &Arc<SharedState<S>>,
    elected: &Elected,
) -> TermEnd {
    let writer = FencedWriter {
        state: state.clone(),
        keys: keys.clone(),
        token: elected.token(),
    };
    let term = async {
        match LeaderLoop::recover(options, writer, shared.clone()).await {
            Ok(term) => term.run_loop().await,
            Err(end) => end,
        }
    };
    let deposed = async {
        let mut status = shared.leader_status.subscribe();
        let is_newer = |it: &(u64, LeaderRecord)| it.0 > elected.token();
        // Cannot fail, since `shared` owns the sender.
        let _ = status
            .wait_for(|it| it.other_leader.as_ref().is_some_and(is_newer))
            .await;
    };
    tokio::select! {
        end = term => end,
        () = elected.lost() => TermEnd::Lost("the leader lease could not be renewed in time".to_owned()),
        () = deposed => TermEnd::Deposed,
        () = shared.resign.notified() => TermEnd::Resigned,
        () = shared.wait_for_stop() => TermEnd::Stopped,
    }
}

impl<S: SendScheduler> LeaderLoop<S> {
    async fn recover(
        options: &RuntimeOptions<S::Settings>,
        writer: FencedWriter,
        shared: Arc<SharedState<S>>,
    ) -> Result<LeaderLoop<S>, TermEnd> {
        let lost = |error: Error| TermEnd::Lost(error.to_string());
        let (records, framework_id, marker) = tokio::try_join!(
            writer.state.list(writer.keys.records_prefix.clone()),
            writer.state.get(writer.keys.framework_id.clone()),
            writer.state.get(writer.keys.format.clone()),
        )
        .map_err(lost)?;
        // A newer leader may have raised the version while this process waited for the election.
        let marker = marker.as_ref().map(|variable| &*variable.value);
        let marked_version = format::check(marker, features::supported_version::<S>())
            .map_err(|error| TermEnd::Failed(error.to_string()))?;
        let clock = SchedulerClock::start();
        let records = records
            .into_iter()
            .map(|it| to_record(&writer.keys, it))
            .collect();
        let settings = options.settings.clone();
        let supported = features::supported::<S>();
        let recover = || {
            Journal::<S>::recover_with_features(
                &supported,
                settings,
                records,
                clock.now(),
                rand::random(),
            )
        };
        let (mut journal, mut output) =
            catch_panic(recover)?.map_err(|error| TermEnd::Failed(error.to_string()))?;
        let version = marked_version.to_string();
        if marker != Some(version.as_bytes()) {
            let commit = writer.new_commit().set(&writer.keys.format, version);
            writer
                .write(commit)
                .await
                .map_err(commit_error_to_term_end)?;
        }
        let mut candidates = features::poll_candidates(options, &writer.state, &writer.keys)
            .map_err(|error| TermEnd::Failed(format!("{error:#}")))?;
        if journal.feature_gate().has_pending_features()
            && let Some(list) = candidates.next().await
        {
            observe_candidates(&mut journal, list);
        }
        let session = MasterSession::new(options, writer.clone(), framework_id).await;
        let session = session.map_err(commit_error_to_term_end)?;
        // The view from recovery has no framework ID, so it must not be published.
        output.effects.view = None;
        let view = journal.restore_framework_id(session.framework_id());
        // Publish the view first: requests that wait for a leader read it as soon as the term
        // begins.
        shared.view.send_replace(Some(view));
        let mut directories = shared.directory.subscribe();
        directories.mark_changed();
        let mut leader_loop = LeaderLoop {
            commands: shared.begin_term(writer.token),
            journal,
            clock,
            writer,
            shared,
            reply_senders: BTreeMap::new(),
            last_request_id: 0,
            in_flight_commit: None,
            session,
            activity: ActivityWriter::default(),
            candidates,
            directories,
            directory: Arc::default(),
            marked_version,
        };
        leader_loop.apply_output(output)?;
        Ok(leader_loop)
    }

    async fn run_loop(mut self) -> TermEnd {
        loop {
            let loop_event = self.next_event().await;
            match self.handle_event(loop_event).await {
                Ok(Some(output)) => {
                    if let Err(end) = self.apply_output(output) {
                        return end;
                    }
                }
                Ok(None) => {}
                Err(end) => return end,
            }
            let (durable_steps, now) = (self.journal.durable_steps(), self.clock.now());
            self.activity.outbox.release(durable_steps, now.monotonic);
            self.activity.write_next(&self.writer);
        }
    }

    async fn next_event(&mut self) -> LoopEvent<S> {
        // Backpressure: while the journal or the call queue is full, commands wait in their
        // handlers and events wait in the socket.
        let is_full = self.journal.is_full();
        let accepts_input = !is_full && !self.session.is_full();
        let needs_candidates = self.journal.feature_gate().has_pending_features();
        let deadline = self.journal.next_deadline();
        let activity_deadline = self.activity.outbox.next_deadline();
        let framework_info = || self.journal.machine().framework_info();
        let committed = async {
            match &mut self.in_flight_commit {
                Some(commit) => commit.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            result = committed => LoopEvent::CommitFinished(result),
            session_event = self.session.next_event(accepts_input, framework_info) => LoopEvent::Session(session_event),
            Some(command) = self.commands.recv(), if accepts_input => LoopEvent::Command(command),
            Some(list) = self.candidates.next(), if needs_candidates => LoopEvent::Candidates(list),
            // A full journal has a commit in flight, whose completion is handled first.
            () = self.clock.sleep_until(deadline), if !is_full => LoopEvent::Tick,
            Ok(()) = self.directories.changed(), if !is_full => LoopEvent::Tick,
            () = self.activity.wait_for_write() => LoopEvent::ActivityDue,
            () = self.clock.sleep_until(activity_deadline) => LoopEvent::ActivityDue,
        }
    }

    async fn handle_event(
        &mut self,
        loop_event: LoopEvent<S>,
    ) -> Result<Option<JournalOutput<S>>, TermEnd> {
        let mut principal = None;
        let input = match loop_event {
            LoopEvent::CommitFinished(result) => {
                self.in_flight_commit = None;
                result.map_err(commit_error_to_term_end)?;
                return Ok(Some(
                    self.journal.handle_committed(self.clock.now().monotonic),
                ));
            }
            LoopEvent::Command((command, sender, reply_sender)) => {
                principal = sender;
                self.last_request_id += 1;
                let request_id = RequestId(self.last_request_id);
                self.reply_senders.insert(request_id, reply_sender);
                SchedulerInput::Command(request_id, command)
            }
            LoopEvent::Session(session_event) => {
                if let MasterSessionEvent::Event(event) = &session_event
                    && let Event::Subscribed {
                        master,
                        framework_id,
                        ..
                    } = &**event
                {
                    self.shared.master.send_replace(master.clone());
                    let framework_id = Some(framework_id.value.clone());
                    self.shared.framework_id.send_replace(framework_id);
                    self.activity.is_subscribed = true;
                }
                match self
                    .session
                    .translate_event(session_event)
                    .await
                    .map_err(commit_error_to_term_end)?
                {
                    Some(input) => input,
                    None => return Ok(None),
                }
            }
            LoopEvent::Candidates(list) => {
                observe_candidates(&mut self.journal, list);
                if !self.journal.feature_gate().must_raise() || self.journal.is_full() {
                    return Ok(None);
                }
                // Only a step stores the raised format.
                SchedulerInput::Tick
            }
            LoopEvent::Tick => SchedulerInput::Tick,
            LoopEvent::ActivityDue => return Ok(None),
        };
        let directory = self.directories.borrow_and_update().clone();
        if !Arc::ptr_eq(&directory, &self.directory) {
            self.journal.observe_directory(&directory);
            self.directory = directory;
        }
        let now = self.clock.now();
        let output = catch_panic(|| self.journal.step(now, input))?;
        let (events, step) = (self.journal.take_activity(), self.journal.steps());
        self.activity
            .outbox
            .hold(step, events, principal.as_deref(), &self.directory);
        Ok(Some(output))
    }

    fn apply_output(&mut self, output: JournalOutput<S>) -> Result<(), TermEnd> {
        let JournalEffects {
            calls,
            replies,
            events,
            view,
        } = output.effects;
        // Publish the view before replying, so that clients read their own writes.
        if let Some(view) = view {
            self.shared.view.send_replace(Some(view));
        }
        self.shared.events.publish(events);
        for (request_id, replies) in replies {
            if let Some(reply_sender) = self.reply_senders.remove(&request_id) {
                // The client may have disconnected.
                let _ = reply_sender.send(Ok(replies));
            }
        }
        self.session.queue_calls(calls);
        if let Some(writes) = output.commit {
            let mut commit = self.writer.new_commit();
            let version = self.journal.feature_gate().format_version();
            if version > self.marked_version {
                tracing::warn!(
                    version,
                    "raising the format version for a new feature; older releases can no longer lead"
                );
                commit = commit.set(&self.writer.keys.format, version.to_string());
                self.marked_version = version;
            }
            self.in_flight_commit =
                Some(Box::pin(commit_writes(self.writer.clone(), commit, writes)));
        }
        for error in output.dropped_writes {
            tracing::error!(%error, "dropped a write that exceeds a storage limit; the change will be lost at the \
                 next leader change");
        }
        let Some(Poisoned { request_id, error }) = output.poisoned else {
            return Ok(());
        };
        if let Some(reply_sender) = self.reply_senders.remove(&request_id) {
            // The client may have disconnected.
            let _ = reply_sender.send(Err(error.clone()));
        }
        Err(TermEnd::Poisoned(error))
    }
}

/// Passes a list of candidates to the feature gate, and logs it if the decision changes.
fn observe_candidates<S: SendScheduler>(
    journal: &mut Journal<S>,
    list: Result<Candidates, String>,
) {
    let (gate, version) = (journal.feature_gate(), features::supported_version::<S>());
    let before = gate.blocker(version);
    gate.observe(list);
    match gate.blocker(version) {
        blocker if blocker == before => {}
        Some(reason) => tracing::warn!(version, reason, "new features are refused"),
        None => tracing::info!(version, "new features are available"),
    }
}

/// Runs a step and ends the term if it panics. None of that step's output has been sent or stored.
fn catch_panic<T>(step: impl FnOnce() -> T) -> Result<T, TermEnd> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|_| {
        let reason = "the scheduler's state machine panicked; this is a bug";
        TermEnd::Failed(reason.to_owned())
    })
}

fn to_record(keys: &StateKeys, variable: Variable) -> StoredRecord {
    let name = variable.name.strip_prefix(&keys.records_prefix);
    StoredRecord {
        name: name.unwrap_or(&variable.name).to_owned(),
        value: variable.value,
    }
}

/// Adds the writes to `commit`, which is conditional on this leader term, and submits it.
async fn commit_writes(
    writer: FencedWriter,
    commit: Commit,
    writes: Vec<RecordWrite>,
) -> Result<()> {
    let prefix = &writer.keys.records_prefix;
    let commit = writes.into_iter().fold(commit, |all, it| match it {
        RecordWrite::Put(record) => all.set(format!("{prefix}{}", record.name), record.value),
        RecordWrite::Remove(name) => all.expunge(format!("{prefix}{name}")),
    });
    writer.write(commit).await
}

impl FencedWriter {
    /// Starts a commit that succeeds only while this leader term is current.
    pub fn new_commit(&self) -> Commit {
        Commit::new().expect(&self.keys.leader, Expect::Version(self.token))
    }

    /// Submits a commit.
    ///
    /// # Errors
    /// Returns [`Error::Closed`] if another process has become leader, or the state service's
    /// error.
    pub async fn write(&self, commit: Commit) -> Result<()> {
        match self.state.commit(commit).await? {
            Committed::Done(_) => Ok(()),
            Committed::Unmet(_) => Err(Error::Closed),
        }
    }
}

fn commit_error_to_term_end(error: Error) -> TermEnd {
    match error {
        Error::Closed => TermEnd::Deposed,
        // The quota is exceeded, or a permission is missing.
        Error::Rejected { .. } => {
            TermEnd::Failed(format!("the masters rejected a commit: {error}"))
        }
        other => TermEnd::Lost(other.to_string()),
    }
}
