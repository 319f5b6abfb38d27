//! Runs a container from its launch to its end, in one tokio task: its driver.

use super::{
    Entry, LaunchPlan, MAX_ACTIVE, MAX_ENDED, NestedContainers, Outcome, Phase, SESSION_RETENTION,
    Stdio,
    logs::{LogFiles, run_blocking},
    plan::Runner,
};
use http::StatusCode;
use std::{sync::Arc, time::Instant};
use tepui_containerizer::{
    ContainerSpec, Exit, Session, SessionInput, SessionOutput, sandbox_paths::SandboxView,
};
use tepui_errors::chain;
use tepui_service::{
    http::api_error::ApiError,
    security::{access::ClientIdentity, audit},
};
use tokio::sync::{mpsc, oneshot};

/// The result of a launch call.
pub(crate) enum Launched {
    /// A container with this ID is running already.
    Already,
    /// The container has started.
    Started,
    /// The session has started. Dropping its output destroys it.
    Session(mpsc::Receiver<SessionOutput>),
}

/// The output of a container that the driver relays, and the files that it is written to.
type Relay = (Session, Option<LogFiles>);

impl NestedContainers {
    /// Launches a container and waits until it has started.
    ///
    /// # Errors
    /// Returns 400 if the launch fails, and 429 or 503 if too many containers are running.
    pub(crate) async fn launch(
        self: &Arc<Self>,
        plan: LaunchPlan,
        client: &ClientIdentity,
    ) -> Result<Launched, ApiError> {
        let slot = self.acquire(&self.launches, client)?;
        let entry = Arc::new(plan.entry);
        if !self.insert(&entry)? {
            return Ok(Launched::Already);
        }
        let (reply, launched) = oneshot::channel();
        let (this, client, name) = (self.clone(), client.clone(), self.audit_name(&entry.id));
        // In a task of its own, so that a client that disconnects cannot interrupt the launch.
        tokio::spawn(async move {
            let outcome = this.drive(entry, plan.runner, reply).await;
            drop(slot);
            let what = format_args!("end of container {name}: {outcome}");
            audit::record(&client, what, Ok(()));
        });
        let launched = launched.await.unwrap_or_else(|it| Err(it.to_string()));
        launched.map_err(|it| ApiError::bad_request(format!("cannot launch the container: {it}\n")))
    }

    /// Adds an entry and drops old results. Returns `false` if its ID is in use.
    fn insert(&self, entry: &Arc<Entry>) -> Result<bool, ApiError> {
        let mut table = self.table.lock();
        if table
            .get(&entry.id)
            .is_some_and(|it| it.ended_at().is_none())
        {
            return Ok(false);
        }
        let parent = entry.id.parent.as_deref().and_then(|it| table.get(it));
        if parent.is_some_and(|it| it.ended_at().is_some()) {
            return Err(ApiError::bad_request(
                "the parent container is not running\n",
            ));
        }
        // The garbage collector identifies a sandbox by its name.
        if entry.id.parent.is_none() && self.collector.sandbox_of(&entry.id.value).is_some() {
            let message = format!("the ID '{}' is in use; choose another one\n", entry.id);
            return Err(ApiError::bad_request(message));
        }
        let is_expired = |time: Instant| time.elapsed() > SESSION_RETENTION;
        table.retain(|_, it| !(it.is_session && it.ended_at().is_some_and(is_expired)));
        let ended = table.values().filter(|it| it.ended_at().is_some());
        let ended_count = ended.clone().count();
        if table.len() - ended_count >= MAX_ACTIVE {
            let message = format!(
                "this agent already runs {MAX_ACTIVE} nested and standalone containers; retry \
                 when one has ended\n"
            );
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        if ended_count >= MAX_ENDED
            && let Some(oldest) = ended.min_by_key(|it| (!it.is_session, it.ended_at()))
        {
            let id = oldest.id.clone();
            table.remove(&id);
        }
        table.insert(entry.id.clone(), entry.clone());
        Ok(true)
    }

    async fn drive(
        &self,
        entry: Arc<Entry>,
        runner: Runner,
        reply: oneshot::Sender<Result<Launched, String>>,
    ) -> Outcome {
        let relay = match self.start(&entry, runner).await {
            Ok(relay) => relay,
            Err(message) => {
                let outcome = Outcome::Failed(message.clone());
                self.finish(&entry, outcome.clone()).await;
                self.forget(&entry);
                let _ = reply.send(Err(message));
                return outcome;
            }
        };
        let stdio = relay.as_ref().map(|(session, _)| Stdio::of(session));
        entry.phase.send_replace(Phase::Running(stdio));
        let (client, output) = entry.is_session.then(|| entry.add_reader()).unzip();
        // If the client has left, this drops the output of its session.
        let _ = reply.send(Ok(output.map_or(Launched::Started, Launched::Session)));
        self.supervise(&entry, relay, client).await
    }

    async fn start(&self, entry: &Entry, runner: Runner) -> Result<Option<Relay>, String> {
        let request = match runner {
            Runner::Exec(request) => request,
            Runner::Container(spec) => return self.start_container(entry, *spec).await,
        };
        let mut logs = None;
        if let Some(dir) = entry.exec_dir.clone().filter(|_| !entry.is_session) {
            let sandbox = entry.sandbox.clone();
            let created = run_blocking(move || LogFiles::create(&sandbox, &dir)).await;
            logs = Some(created.map_err(|it| format!("cannot create its sandbox: {it}"))?);
        }
        let session = self.containerizer.exec_session(&entry.runtime_id, *request);
        let mut session = session.await.map_err(|it| chain(&it))?;
        if !entry.is_session && !session.has_terminal {
            // Fails only if the command has ended.
            let _ = session.input.send(SessionInput::CloseStdin).await;
            session.no_input_reason = Some("it was launched without 'tty_info'".to_owned());
        }
        Ok(Some((session, logs)))
    }

    async fn start_container(
        &self,
        entry: &Entry,
        spec: ContainerSpec,
    ) -> Result<Option<Relay>, String> {
        let id = &entry.runtime_id;
        // Without a record, the next agent destroys the container.
        if !entry.is_session {
            let written = self.write_record(entry).await;
            written.map_err(|it| format!("cannot record it in the work directory: {it}"))?;
        }
        self.collector
            .register(&SandboxView::new(&entry.sandbox, &[])?);
        let launched = self.containerizer.launch(spec).await;
        launched.map_err(|it| chain(&it))?;
        tokio::select! {
            () = self.wait_for_start(id) => {}
            () = entry.stop.notified() => return Err("it was killed during its launch".to_owned()),
        }
        if let Some(Outcome::Failed(message)) = self.exits.get(id) {
            return Err(message);
        }
        if !entry.is_session {
            return Ok(None);
        }
        let session = self.containerizer.attach(id, true).await;
        Ok(Some((session.map_err(|it| chain(&it))?, None)))
    }

    /// Waits until the containerizer has finished launching a container, successfully or not.
    pub(super) async fn wait_for_start(&self, runtime_id: &str) {
        let has_started = || {
            let container = self.containerizer.describe(runtime_id);
            container.is_some_and(|it| it.is_running)
                || self.containerizer.has_ended(runtime_id) == Some(true)
        };
        self.exits.wait_for_start(runtime_id, has_started).await;
    }

    /// Waits until a running container ends, is stopped or loses its client, and then cleans up.
    pub(super) async fn supervise(
        &self,
        entry: &Entry,
        relay: Option<Relay>,
        client: Option<mpsc::Sender<SessionOutput>>,
    ) -> Outcome {
        let exited = async {
            match relay {
                Some(relay) => relay_output(entry, relay).await,
                None => self.exits.wait(&entry.runtime_id).await,
            }
        };
        let disconnected = async {
            match &client {
                Some(client) => client.closed().await,
                None => std::future::pending().await,
            }
        };
        // Dropping `exited` drops the session, which kills the processes of a command.
        let outcome = tokio::select! {
            biased;
            outcome = exited => outcome,
            () = entry.stop.notified() => Outcome::KILLED,
            () = disconnected => Outcome::KILLED,
        };
        self.finish(entry, outcome.clone()).await;
        outcome
    }

    /// Releases everything but the sandbox, publishes the outcome and stops the children.
    pub(super) async fn finish(&self, entry: &Entry, outcome: Outcome) {
        if entry.exec_dir.is_none() {
            if let Err(error) = self.containerizer.remove(&entry.runtime_id).await {
                tracing::warn!(
                    container = %entry.id,
                    error = chain(&error),
                    "cannot remove the container; the agent retries at its next start"
                );
            }
            self.remove_record(entry).await;
            self.collector.release(&entry.sandbox);
        }
        let ended = Phase::Ended(outcome, Instant::now());
        entry.phase.send_replace(ended);
        *entry.readers.lock() = None;
        self.stop_matching(|it| it.id.parent.as_deref() == Some(&entry.id));
    }
}

/// Copies output to the log files and to all readers, at the pace of the slowest.
async fn relay_output(entry: &Entry, (mut session, mut logs): Relay) -> Outcome {
    while let Some(message) = session.output.recv().await {
        if let SessionOutput::Exited(exit) = message {
            return Outcome::Exited(exit, None);
        }
        if let Some(mut files) = logs.take() {
            let message = message.clone();
            let written = run_blocking(move || files.write(&message).map(|()| files)).await;
            let warn = |error: &std::io::Error| {
                tracing::warn!(container = %entry.id, %error, "cannot write the container's output to its sandbox");
            };
            logs = written.inspect_err(warn).ok();
        }
        let readers = entry.readers.lock().clone();
        for reader in readers.into_iter().flatten() {
            // Fails if the reader has disconnected.
            let _ = reader.send(message.clone()).await;
        }
    }
    Outcome::Exited(Exit::Unknown, None)
}
