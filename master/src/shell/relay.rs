//! Readers of what agents have: their requests go out over the agent's link, the answers come back over
//! connections of their own, as fast as they are read.

use crate::shell::dispatcher::Dispatcher;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::StatusCode;
use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tepui_master_machine::{
    input::ConnectionId,
    model::AgentId,
    output::{Destination, MessageBody, OutboxMessage, SendCondition},
};
use tepui_server::{
    api_error::ApiError,
    proto::tepui::agent::v1::{
        AnswerHead, AnswerPart, Fetch, MasterMessage, answer_part::Kind, master_message,
    },
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::timeout,
};
use tonic::{Status, Streaming};

/// Answers on their way at the same time.
const MAX_CONCURRENT_REQUESTS: usize = 256;
/// The head of an answer arrives within this time: readers may ask to wait for news for half of it.
const RESPONSE_HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The first part of an answer follows its connection at once.
const FIRST_PART_TIMEOUT: Duration = Duration::from_secs(10);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Whole entries only are in the maps.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Requests under way.
#[derive(Debug)]
pub(crate) struct AgentRelay {
    links: Mutex<HashMap<AgentId, ConnectionId>>,
    /// By token.
    pending: Mutex<HashMap<String, oneshot::Sender<RelayedResponse>>>,
    permits: Arc<Semaphore>,
}

impl Default for AgentRelay {
    fn default() -> AgentRelay {
        AgentRelay {
            links: Mutex::default(),
            pending: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS)),
        }
    }
}

impl AgentRelay {
    /// An agent has registered on this link.
    pub(crate) fn on_agent_connected(&self, agent: &AgentId, connection: ConnectionId) {
        lock(&self.links).insert(agent.clone(), connection);
    }

    /// The link has ended; the agent may have another one by now.
    pub(crate) fn on_agent_disconnected(&self, agent: &AgentId, connection: ConnectionId) {
        let mut links = lock(&self.links);
        if links.get(agent) == Some(&connection) {
            links.remove(agent);
        }
    }

    /// Asks an agent; `fetch` needs no token.
    ///
    /// # Errors
    /// 404 for one that is not connected; 503 when too many are asked, 504 when it does not answer.
    pub(crate) async fn request(
        &self,
        dispatcher: &Dispatcher,
        agent: &AgentId,
        fetch: Fetch,
    ) -> Result<RelayedResponse, ApiError> {
        let api_error = |status, error_message: String| ApiError::new(status, error_message);
        let permit = self.permits.clone().try_acquire_owned().map_err(|_| {
            let error_message = format!(
                "{MAX_CONCURRENT_REQUESTS} requests to agents are already in progress: try again \
                 later\n"
            );
            api_error(StatusCode::SERVICE_UNAVAILABLE, error_message)
        })?;
        let link = lock(&self.links).get(agent).copied();
        let connection = link.ok_or_else(|| {
            let error_message = format!("agent {agent} is not connected to this master\n");
            api_error(StatusCode::NOT_FOUND, error_message)
        })?;
        let (sender, response) = oneshot::channel();
        let token = uuid::Uuid::new_v4().to_string();
        lock(&self.pending).insert(token.clone(), sender);
        let _guard = PendingRequestGuard(self, token.clone());
        let message = MasterMessage {
            fence: None,
            kind: Some(master_message::Kind::Fetch(Fetch { token, ..fetch })),
        };
        // Nothing is decided by it: it waits for no commit.
        dispatcher.deliver(vec![OutboxMessage {
            to: Destination::Agent(connection),
            message: MessageBody::ToAgent(Box::new(message)),
            condition: SendCondition::Committed,
        }]);
        match timeout(RESPONSE_HEAD_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(RelayedResponse {
                _permit: Some(permit),
                ..response
            }),
            _ => {
                let error_message = format!("request to agent {agent} timed out\n");
                Err(api_error(StatusCode::GATEWAY_TIMEOUT, error_message))
            }
        }
    }

    /// Gives an answer to who has asked.
    ///
    /// # Errors
    /// Nobody waits for it.
    pub(crate) fn deliver_response(&self, response: RelayedResponse) -> Result<(), Status> {
        let sender = lock(&self.pending).remove(&response.head.token);
        let delivered = sender.and_then(|it| it.send(response).ok());
        delivered.ok_or_else(|| Status::not_found("no pending request for this response"))
    }
}

/// Nobody waits any more.
struct PendingRequestGuard<'a>(&'a AgentRelay, String);

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        lock(&self.0.pending).remove(&self.1);
    }
}

/// An answer that has begun.
#[derive(Debug)]
pub(crate) struct RelayedResponse {
    pub(crate) head: AnswerHead,
    parts: Streaming<AnswerPart>,
    /// Told at the end; dropped when it is read no further.
    done: oneshot::Sender<()>,
    /// Among those that are under way.
    _permit: Option<OwnedSemaphorePermit>,
}

impl RelayedResponse {
    /// Reads the head; what is returned beside it says when the whole was read.
    ///
    /// # Errors
    /// Something else came first, or nothing.
    pub(crate) async fn read_head(
        mut parts: Streaming<AnswerPart>,
    ) -> Result<(RelayedResponse, oneshot::Receiver<()>), Status> {
        let first = timeout(FIRST_PART_TIMEOUT, parts.next()).await;
        let head = match first.ok().flatten().transpose()?.and_then(|it| it.kind) {
            Some(Kind::Head(head)) => head,
            _ => {
                return Err(Status::invalid_argument(
                    "expected a response head as the first part",
                ));
            }
        };
        let (done, done_receiver) = oneshot::channel();
        let response = RelayedResponse {
            head,
            parts,
            done,
            _permit: None,
        };
        Ok((response, done_receiver))
    }

    /// What follows the head.
    pub(crate) fn into_body(self) -> Body {
        Body::from_stream(self.into_parts())
    }

    fn into_parts(self) -> impl Stream<Item = io::Result<Bytes>> {
        futures_util::stream::unfold(Some(self), |response| async {
            let mut response = response?;
            loop {
                let data = match response.parts.next().await {
                    Some(Ok(part)) => part.kind,
                    // A body that breaks off must not look as if it had ended.
                    Some(Err(status)) => {
                        return Some((Err(io::Error::other(status.message().to_owned())), None));
                    }
                    None => {
                        // The agent may have gone at the same time.
                        let _ = response.done.send(());
                        return None;
                    }
                };
                if let Some(Kind::Data(data)) = data {
                    return Some((Ok(data), Some(response)));
                }
            }
        })
    }
}
