//! The calls that start [sessions](crate::session) in a container or signal its command.

use super::{ContainerHandle, ContainerPhase, Containerizer};
use crate::{
    blocking_io::run_blocking_with_timeout,
    error::ContainerizerError,
    output_interleaved::{InterleavedOutput, STREAMS},
    process::TaskInput,
    session::{
        CommandInput, Follower, InputQueues, Session, SessionRequest, SessionSender, parse_signal,
    },
    spec::ContainerizerKind,
};
use std::sync::Arc;

const NO_PROCESS: &str = "it has no process of its own; name one of its tasks";

impl Containerizer {
    /// Runs a command in a running container. A command that cannot be run reports why on its
    /// output and exits with 126, or with 127 if it does not exist.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running, or if the request is invalid.
    pub async fn exec_session(
        &self,
        id: &str,
        request: SessionRequest,
    ) -> Result<Session, ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.require_running()?;
        let (input, queues) = InputQueues::new();
        let (session, output) = Session::new(input, request.tty.is_some());
        let started = match (handle.spec.kind, &self.inner.docker, &self.inner.process) {
            (ContainerizerKind::Docker, Some(engine), _) => {
                engine
                    .start_session(&handle, &request, queues, output)
                    .await
            }
            (ContainerizerKind::Process, _, Some(launcher)) => {
                launcher
                    .start_session(handle, &request, queues, output)
                    .await
            }
            _ => Err(NO_PROCESS.to_owned()),
        };
        started.map_err(|cause| ContainerizerError::Exec(id.to_owned(), cause))?;
        Ok(session)
    }

    /// Connects to a container's own command. Output begins at its first byte if `from_start` is
    /// set, and otherwise now. Input that was sent is delivered even if the session is dropped.
    ///
    /// # Errors
    /// Fails if the container is unknown or has not started yet.
    pub async fn attach(&self, id: &str, from_start: bool) -> Result<Session, ContainerizerError> {
        let handle = self.inner.handle(id)?;
        if matches!(*handle.phase.lock(), ContainerPhase::Launching) {
            return Err(ContainerizerError::NotRunning(id.to_owned()));
        }
        let sandbox = handle.spec.sandbox.clone();
        let find_end = move || InterleavedOutput::open(&sandbox, &STREAMS).end();
        let cursor = if from_start {
            Ok([0, 0])
        } else {
            run_blocking_with_timeout(find_end).await
        };
        let cursor = cursor.map_err(|cause| ContainerizerError::Exec(id.to_owned(), cause))?;
        let connected = handle.input.get_or_try_init(|| self.connect_input(&handle));
        let (input, no_input_reason) = match connected.await {
            Ok(input) => (input.clone(), None),
            Err(reason) => (InputQueues::new().0, Some(reason)),
        };
        let (spec, activity) = (&handle.spec, input.subscribe());
        let (mut session, output) = Session::new(input, spec.has_terminal());
        session.no_input_reason = no_input_reason;
        let follower = Follower {
            adds_carriage_returns: spec.kind == ContainerizerKind::Process
                && spec.has_terminal()
                && !spec.open_stdin,
            container: handle,
            cursor,
            activity,
            output,
        };
        let inner = self.inner.clone();
        tokio::spawn(async move { follower.run(&inner.readers).await });
        Ok(session)
    }

    /// Sends a signal to a container's own command.
    ///
    /// # Errors
    /// Fails if the container is unknown or not running, or if there is no such signal.
    pub async fn signal(&self, id: &str, signal: i32) -> Result<(), ContainerizerError> {
        let handle = self.inner.handle(id)?;
        handle.require_running()?;
        let sent = match (parse_signal(signal), handle.spec.kind, &self.inner.docker) {
            (Err(error), ..) => Err(error),
            (_, ContainerizerKind::Docker, Some(engine)) => {
                engine
                    .container_input(&handle.spec)
                    .try_signal(signal)
                    .await
            }
            (_, ContainerizerKind::Process, _) => {
                TaskInput::new(&handle.container_dir).try_signal(signal)
            }
            _ => Err(NO_PROCESS.to_owned()),
        };
        sent.map_err(|cause| ContainerizerError::Signal(id.to_owned(), cause))
    }

    /// Starts delivering input to a container's command. The error says why it takes none.
    async fn connect_input(&self, handle: &Arc<ContainerHandle>) -> Result<SessionSender, String> {
        let spec = &handle.spec;
        if !spec.open_stdin && !spec.has_terminal() {
            return Err(
                "the task has no standard input: launch it with container.tty_info or the \
                        label tepui.stdin=true"
                    .into(),
            );
        }
        handle.require_running().map_err(|it| it.to_string())?;
        let (input, queues) = InputQueues::new();
        let takes_input = match (spec.kind, &self.inner.docker) {
            (ContainerizerKind::Docker, Some(engine)) => {
                let command = engine.container_input(spec);
                let is_open = command.is_available().await?;
                is_open.then(|| tokio::spawn(forward_input(handle.clone(), queues, command)))
            }
            (ContainerizerKind::Process, _) => {
                let command = TaskInput::new(&handle.container_dir);
                let is_open = command.is_available();
                is_open.then(|| tokio::spawn(forward_input(handle.clone(), queues, command)))
            }
            _ => return Err(NO_PROCESS.to_owned()),
        };
        let reason = "the task was started by an older agent and takes no input: restart the task";
        takes_input.map(|_| input).ok_or_else(|| reason.to_owned())
    }
}

/// Delivers the input of all attached sessions until the container has exited.
async fn forward_input(
    handle: Arc<ContainerHandle>,
    queues: InputQueues,
    command: impl CommandInput,
) {
    tokio::select! {
        () = queues.forward(&command, handle.spec.has_terminal()) => {}
        () = handle.wait_for_end() => {}
    }
}
