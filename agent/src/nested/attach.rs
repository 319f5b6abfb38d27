//! Connects clients to the input and output of running containers.

use super::{Entry, NestedContainers, Phase, Target, not_running};
use http::StatusCode;
use tepui_agent_machine::model::ContainerId;
use tepui_containerizer::{ContainerizerError, Session, SessionOutput, SessionSender};
use tepui_service::{
    auth::shares::Slot, http::api_error::ApiError, security::access::ClientIdentity,
};
use tokio::sync::mpsc;

/// Messages queued for a reader. A few keep its socket busy; when they are unread, the container
/// has to wait.
const READER_QUEUE_CAPACITY: usize = 4;

/// The input of a container.
#[derive(Clone)]
pub(crate) struct Stdio {
    pub(crate) input: SessionSender,
    pub(crate) has_terminal: bool,
    /// Why the container takes no input, if it takes none.
    pub(crate) no_input_reason: Option<String>,
}

impl Stdio {
    pub(super) fn of(session: &Session) -> Stdio {
        Stdio {
            input: session.input.clone(),
            has_terminal: session.has_terminal,
            no_input_reason: session.no_input_reason.clone(),
        }
    }
}

/// A connection to a container.
pub(crate) struct Attachment {
    /// Closes when the container has ended.
    pub(crate) output: mpsc::Receiver<SessionOutput>,
    /// `None` if the container has ended.
    pub(crate) stdio: Option<Stdio>,
    /// Counts the connection against the agent's limit.
    pub(crate) permit: Slot,
}

/// The exclusive right to send input to a container.
pub(crate) struct InputClaim<'a>(&'a NestedContainers, &'a ContainerId);

impl Drop for InputClaim<'_> {
    fn drop(&mut self) {
        self.0.inputs.lock().remove(self.1);
    }
}

/// Converts the failure of a call on a running container.
pub(super) fn api_error(id: &ContainerId, error: &ContainerizerError) -> ApiError {
    match error {
        ContainerizerError::NotFound(_) | ContainerizerError::NotRunning(_) => not_running(id),
        _ => {
            let message = format!("container '{id}': {}\n", tepui_errors::chain(error));
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
        }
    }
}

impl Entry {
    /// Adds a queue that receives the output from now on. The queue closes when the container has
    /// ended and the returned sender is dropped.
    pub(super) fn add_reader(
        &self,
    ) -> (mpsc::Sender<SessionOutput>, mpsc::Receiver<SessionOutput>) {
        let (sender, receiver) = mpsc::channel(READER_QUEUE_CAPACITY);
        if let Some(readers) = &mut *self.readers.lock() {
            readers.retain(|it| !it.is_closed());
            readers.push(sender.clone());
        }
        (sender, receiver)
    }
}

impl NestedContainers {
    /// Connects to a container. Its output begins now, or at its first byte with `from_start`.
    ///
    /// # Errors
    /// Returns 404 if the container is unknown, and 429 or 503 if there are too many connections.
    pub(crate) async fn attach(
        &self,
        id: &ContainerId,
        from_start: bool,
        client: &ClientIdentity,
    ) -> Result<Attachment, ApiError> {
        let target = self.resolve(id)?;
        let permit = self.acquire(&self.attachments, client)?;
        let runtime_id = match target {
            Target::Task(task) => {
                self.wait_for_start(&task).await;
                task
            }
            Target::Launched(entry) => match entry.phase_after_launch().await {
                Phase::Running(None) => entry.runtime_id.clone(),
                _ if from_start => {
                    return Err(ApiError::bad_request(format!(
                        "'from_start' needs a task or a container of its own that is running, \
                         which '{id}' is not; read the files in its sandbox\n"
                    )));
                }
                phase => {
                    return Ok(Attachment {
                        output: entry.add_reader().1,
                        stdio: match phase {
                            Phase::Running(stdio) => stdio,
                            _ => None,
                        },
                        permit,
                    });
                }
            },
        };
        let session = self.containerizer.attach(&runtime_id, from_start).await;
        let session = session.map_err(|error| api_error(id, &error))?;
        let container = self.containerizer.describe(&runtime_id);
        let is_running = container.is_some_and(|it| it.is_running);
        Ok(Attachment {
            stdio: is_running.then(|| Stdio::of(&session)),
            output: session.output,
            permit,
        })
    }

    /// Reserves the input of a container for one connection.
    ///
    /// # Errors
    /// Returns 409 if another connection has it.
    pub(crate) fn claim_input<'a>(
        &'a self,
        id: &'a ContainerId,
    ) -> Result<InputClaim<'a>, ApiError> {
        if !self.inputs.lock().insert(id.clone()) {
            let message = format!("another connection is attached to the input of '{id}'\n");
            return Err(ApiError::new(StatusCode::CONFLICT, message));
        }
        Ok(InputClaim(self, id))
    }
}
