//! Readers of what agents have: their requests go out over the agent's link, the answers come back over
//! connections of their own, as fast as they are read.

use crate::shell::dispatcher::Destinations;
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
    output::{Destination, Message, Needs, Outgoing},
};
use tepui_server::{
    api_error::Failure,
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
const AT_ONCE: usize = 256;
/// The head of an answer arrives within this time: readers may ask to wait for news for half of it.
const PATIENCE: Duration = Duration::from_secs(60);
/// The first part of an answer follows its connection at once.
const FIRST_PART: Duration = Duration::from_secs(10);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Whole entries only are in the maps.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Requests under way.
#[derive(Debug)]
pub(crate) struct Relay {
    links: Mutex<HashMap<AgentId, ConnectionId>>,
    /// By token.
    waiting: Mutex<HashMap<String, oneshot::Sender<Answer>>>,
    places: Arc<Semaphore>,
}

impl Default for Relay {
    fn default() -> Relay {
        Relay {
            links: Mutex::default(),
            waiting: Mutex::default(),
            places: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }
}

impl Relay {
    /// An agent has registered on this link.
    pub(crate) fn linked(&self, agent: &AgentId, connection: ConnectionId) {
        lock(&self.links).insert(agent.clone(), connection);
    }

    /// The link has ended; the agent may have another one by now.
    pub(crate) fn left(&self, agent: &AgentId, connection: ConnectionId) {
        let mut links = lock(&self.links);
        if links.get(agent) == Some(&connection) {
            links.remove(agent);
        }
    }

    /// Asks an agent; `fetch` needs no token.
    ///
    /// # Errors
    /// 404 for one that is not connected; 503 when too many are asked, 504 when it does not answer.
    pub(crate) async fn ask(
        &self,
        destinations: &Destinations,
        agent: &AgentId,
        fetch: Fetch,
    ) -> Result<Answer, Failure> {
        let fail = |status, text: String| Failure::new(status, text);
        let place = self.places.clone().try_acquire_owned().map_err(|_| {
            let text = format!("{AT_ONCE} readers of agents are served already: try again\n");
            fail(StatusCode::SERVICE_UNAVAILABLE, text)
        })?;
        let link = lock(&self.links).get(agent).copied();
        let connection = link.ok_or_else(|| {
            let text = format!("agent {agent} is not connected to this master\n");
            fail(StatusCode::NOT_FOUND, text)
        })?;
        let (sender, answer) = oneshot::channel();
        let token = uuid::Uuid::new_v4().to_string();
        lock(&self.waiting).insert(token.clone(), sender);
        let _forget = Forget(self, token.clone());
        let message = MasterMessage {
            fence: None,
            kind: Some(master_message::Kind::Fetch(Fetch { token, ..fetch })),
        };
        // Nothing is decided by it: it waits for no commit.
        destinations.deliver(vec![Outgoing {
            to: Destination::Agent(connection),
            message: Message::ToAgent(Box::new(message)),
            needs: Needs::Committed,
        }]);
        match timeout(PATIENCE, answer).await {
            Ok(Ok(answer)) => Ok(Answer {
                _place: Some(place),
                ..answer
            }),
            _ => {
                let text = format!("agent {agent} does not answer\n");
                Err(fail(StatusCode::GATEWAY_TIMEOUT, text))
            }
        }
    }

    /// Gives an answer to who has asked.
    ///
    /// # Errors
    /// Nobody waits for it.
    pub(crate) fn hand_over(&self, answer: Answer) -> Result<(), Status> {
        let waiting = lock(&self.waiting).remove(&answer.head.token);
        let handed = waiting.and_then(|it| it.send(answer).ok());
        handed.ok_or_else(|| Status::not_found("nobody waits for this answer"))
    }
}

/// Nobody waits any more.
struct Forget<'a>(&'a Relay, String);

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        lock(&self.0.waiting).remove(&self.1);
    }
}

/// An answer that has begun.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) head: AnswerHead,
    parts: Streaming<AnswerPart>,
    /// Told at the end; dropped when it is read no further.
    read: oneshot::Sender<()>,
    /// Among those that are under way.
    _place: Option<OwnedSemaphorePermit>,
}

impl Answer {
    /// Reads the head; what is returned beside it says when the whole was read.
    ///
    /// # Errors
    /// Something else came first, or nothing.
    pub(crate) async fn begin(
        mut parts: Streaming<AnswerPart>,
    ) -> Result<(Answer, oneshot::Receiver<()>), Status> {
        let first = timeout(FIRST_PART, parts.next()).await;
        let head = match first.ok().flatten().transpose()?.and_then(|it| it.kind) {
            Some(Kind::Head(head)) => head,
            _ => return Err(Status::invalid_argument("expected the head of an answer")),
        };
        let (read, end) = oneshot::channel();
        let answer = Answer {
            head,
            parts,
            read,
            _place: None,
        };
        Ok((answer, end))
    }

    /// What follows the head.
    pub(crate) fn into_body(self) -> Body {
        Body::from_stream(self.into_parts())
    }

    fn into_parts(self) -> impl Stream<Item = io::Result<Bytes>> {
        futures_util::stream::unfold(Some(self), |answer| async {
            let mut answer = answer?;
            loop {
                let data = match answer.parts.next().await {
                    Some(Ok(part)) => part.kind,
                    // A body that breaks off must not look as if it had ended.
                    Some(Err(status)) => {
                        return Some((Err(io::Error::other(status.message().to_owned())), None));
                    }
                    None => {
                        // The agent may have gone at the same time.
                        let _ = answer.read.send(());
                        return None;
                    }
                };
                if let Some(Kind::Data(data)) = data {
                    return Some((Ok(data), Some(answer)));
                }
            }
        })
    }
}
