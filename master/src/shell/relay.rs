//! Relays HTTP requests to agents. A request goes out over the agent link. The agent opens a
//! separate connection, on which it fetches the body of a POST and streams the response back, with
//! backpressure in both directions.

use crate::shell::dispatcher::Dispatcher;
use axum::body::Body;
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream, stream::BoxStream};
use http::StatusCode;
use parking_lot::Mutex;
use std::{collections::HashMap, io, time::Duration};
use tepui_master_machine::{
    input::ConnectionId,
    model::AgentId,
    output::{Destination, MessageBody, OutboxMessage, SendCondition},
};
use tepui_protocol::link::{
    AnswerHead, AnswerPart, Fetch, MasterMessage, RequestPart, answer_part::Kind, master_message,
};
use tepui_service::{
    auth::shares::{Pool, Slot, Slots},
    http::api_error::ApiError,
};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use tonic::{Status, Streaming};

/// Maximum number of relayed GET requests in flight.
const MAX_CONCURRENT_REQUESTS: u64 = 256;
/// Maximum number of exec sessions and relayed POST requests. They may last for hours, so they are
/// counted apart from reads.
const MAX_CONCURRENT_SESSIONS: u64 = 512;
/// Maximum size of one part of a request body.
const MAX_PART_BYTES: usize = 64 << 10;
/// Timeout for the head of a response. Clients may long-poll for up to half of it.
const RESPONSE_HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the first part of a response, which the agent sends right after connecting.
const FIRST_PART_TIMEOUT: Duration = Duration::from_secs(10);

/// Tracks agent links and the requests relayed over them.
#[derive(Debug)]
pub(crate) struct AgentRelay {
    links: Mutex<HashMap<AgentId, ConnectionId>>,
    /// Requests that wait for a response, by token.
    pending: Mutex<HashMap<String, oneshot::Sender<RelayedResponse>>>,
    /// POST requests whose body the agent has yet to fetch, by token.
    pending_posts: Mutex<HashMap<String, PendingPost>>,
    /// For each link that has carried a POST, a sender that is dropped when the link closes.
    link_guards: Mutex<HashMap<ConnectionId, watch::Sender<()>>>,
    pub(crate) readers: Slots,
    pub(crate) sessions: Slots,
}

impl Default for AgentRelay {
    fn default() -> AgentRelay {
        AgentRelay {
            links: Mutex::default(),
            pending: Mutex::default(),
            pending_posts: Mutex::default(),
            link_guards: Mutex::default(),
            readers: Slots::new(Pool::Readers, MAX_CONCURRENT_REQUESTS),
            sessions: Slots::new(Pool::Sessions, MAX_CONCURRENT_SESSIONS),
        }
    }
}

impl AgentRelay {
    /// Records the link on which an agent has registered.
    pub(crate) fn on_agent_connected(&self, agent: &AgentId, connection: ConnectionId) {
        self.links.lock().insert(agent.clone(), connection);
    }

    /// Returns whether an agent has registered on a link that is still open.
    pub(crate) fn is_connected(&self, agent: &AgentId) -> bool {
        self.links.lock().contains_key(agent)
    }

    /// Removes a closed link, unless the agent has already reconnected on another one.
    pub(crate) fn on_agent_disconnected(&self, agent: &AgentId, connection: ConnectionId) {
        let mut links = self.links.lock();
        self.link_guards.lock().remove(&connection);
        if links.get(agent) == Some(&connection) {
            links.remove(agent);
        }
    }

    /// Sends a request to an agent and waits for the head of the response. The token in `fetch` is
    /// filled in here. The response keeps `slot`, one of [`Self::readers`], until it ends.
    ///
    /// # Errors
    /// Returns 404 if the agent is not connected, and 504 on timeout.
    pub(crate) async fn request(
        &self,
        dispatcher: &Dispatcher,
        agent: &AgentId,
        fetch: Fetch,
        slot: Slot,
    ) -> Result<RelayedResponse, ApiError> {
        let link = self.links.lock().get(agent).copied();
        let connection = link.ok_or_else(|| not_connected(agent))?;
        let guard = PendingRequestGuard(self, uuid::Uuid::new_v4().to_string());
        let response = guard.send(dispatcher, connection, fetch);
        match timeout(RESPONSE_HEAD_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(RelayedResponse {
                _slot: Some(slot),
                ..response
            }),
            _ => {
                let error_message = format!("request to agent {agent} timed out\n");
                Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, error_message))
            }
        }
    }

    /// Sends a POST request to an agent and waits, without a timeout, for the head of the response.
    /// Dropping the future or the returned body cancels the request, and so does losing the link.
    ///
    /// # Errors
    /// Returns 404 if the agent is not connected, 501 if its release cannot serve the request, and
    /// 502 or 504 if it does not respond.
    pub(crate) async fn post(
        &self,
        dispatcher: &Dispatcher,
        agent: &AgentId,
        fetch: Fetch,
        body: Body,
    ) -> Result<(AnswerHead, Body), ApiError> {
        let (connection, mut link) = {
            let links = self.links.lock();
            let connection = *links.get(agent).ok_or_else(|| not_connected(agent))?;
            (
                connection,
                self.link_guards
                    .lock()
                    .entry(connection)
                    .or_default()
                    .subscribe(),
            )
        };
        let guard = PendingRequestGuard(self, uuid::Uuid::new_v4().to_string());
        let ((opened, parts), (cancel, canceled)) = (oneshot::channel(), oneshot::channel());
        self.pending_posts.lock().insert(
            guard.1.clone(),
            PendingPost {
                body,
                opened,
                canceled,
            },
        );
        let answer = guard.send(
            dispatcher,
            connection,
            Fetch {
                is_post: true,
                ..fetch
            },
        );
        let failure = |status, text: &str| ApiError::new(status, format!("agent {agent} {text}\n"));
        let lost = || failure(StatusCode::BAD_GATEWAY, "disconnected");
        let parts = tokio::select! {
            Ok(parts) = parts => parts,
            Ok(_) = answer => {
                let text = "runs an older release that does not support this request: upgrade it";
                return Err(failure(StatusCode::NOT_IMPLEMENTED, text));
            }
            _ = link.changed() => return Err(lost()),
            () = tokio::time::sleep(FIRST_PART_TIMEOUT) => {
                let text = "did not accept the request: it is unresponsive or runs an older release";
                return Err(failure(StatusCode::GATEWAY_TIMEOUT, text));
            }
        };
        let mut response = PostResponse {
            parts,
            link,
            _cancel: cancel,
        };
        let Ok(Some(Kind::Head(head))) = response.next_part().await else {
            return Err(lost());
        };
        let chunks = stream::try_unfold(response, |mut response| async move {
            io::Result::Ok(match response.next_part().await? {
                Some(Kind::Data(data)) => Some((data, response)),
                _ => None,
            })
        });
        Ok((head, Body::from_stream(chunks)))
    }

    /// Passes an agent's response to the POST request with `token`, and returns the request's body.
    /// The returned stream stays open after the body, until the request is complete or canceled.
    ///
    /// # Errors
    /// Returns `NOT_FOUND` if no such request is pending.
    pub(crate) fn open_exchange(
        &self,
        token: &str,
        response: Streaming<AnswerPart>,
    ) -> Result<BoxStream<'static, Result<RequestPart, Status>>, Status> {
        let post = self.pending_posts.lock().remove(token);
        let post = post.ok_or_else(|| Status::not_found("no pending request has this token"))?;
        // If the client is gone, `canceled` ends the stream.
        let _ = post.opened.send(response);
        let parts = post.body.into_data_stream().flat_map(|chunk| {
            let parts = match chunk {
                Ok(data) => {
                    let part = |it| {
                        Ok(RequestPart {
                            data: data.slice_ref(it),
                            end: false,
                        })
                    };
                    data.chunks(MAX_PART_BYTES).map(part).collect()
                }
                Err(error) => vec![Err(Status::aborted(error.to_string()))],
            };
            stream::iter(parts)
        });
        let end = stream::iter([Ok(RequestPart {
            data: Bytes::new(),
            end: true,
        })]);
        Ok(parts
            .chain(end)
            .chain(stream::pending())
            .take_until(post.canceled)
            .boxed())
    }

    /// Passes an agent's response to the request with the same token.
    ///
    /// # Errors
    /// Returns `NOT_FOUND` if no such request is pending.
    pub(crate) fn deliver_response(&self, response: RelayedResponse) -> Result<(), Status> {
        let sender = self.pending.lock().remove(&response.head.token);
        let delivered = sender.and_then(|it| it.send(response).ok());
        delivered.ok_or_else(|| Status::not_found("no pending request for this response"))
    }
}

/// Sends a message that changes no replicated state, and so waits for no commit.
pub(crate) fn send_to_agent(
    dispatcher: &Dispatcher,
    connection: ConnectionId,
    kind: master_message::Kind,
) {
    let message = MasterMessage {
        fence: None,
        kind: Some(kind),
    };
    dispatcher.deliver(vec![OutboxMessage {
        to: Destination::Agent(connection),
        message: MessageBody::ToAgent(Box::new(message)),
        condition: SendCondition::Committed,
    }]);
}

fn not_connected(agent: &AgentId) -> ApiError {
    let message = format!("agent {agent} is not connected to this master\n");
    ApiError::new(StatusCode::NOT_FOUND, message)
}

/// A POST request that has been announced to the agent.
#[derive(Debug)]
struct PendingPost {
    body: Body,
    opened: oneshot::Sender<Streaming<AnswerPart>>,
    /// Completes when the client drops the request or its response.
    canceled: oneshot::Receiver<()>,
}

/// An agent's response to a POST request.
struct PostResponse {
    parts: Streaming<AnswerPart>,
    /// Closed with the agent link.
    link: watch::Receiver<()>,
    _cancel: oneshot::Sender<()>,
}

impl PostResponse {
    async fn next_part(&mut self) -> io::Result<Option<Kind>> {
        let part = tokio::select! {
            part = self.parts.message() => part.ok(),
            _ = self.link.changed() => None,
        };
        let part = part.ok_or_else(|| io::Error::other("the agent disconnected"))?;
        Ok(part.and_then(|it| it.kind))
    }
}

/// Removes a pending request, whose token it holds, when it completes or is canceled.
struct PendingRequestGuard<'a>(&'a AgentRelay, String);

impl PendingRequestGuard<'_> {
    /// Sends the request over a link. The receiver gets the response of an `Answer` call.
    fn send(
        &self,
        dispatcher: &Dispatcher,
        connection: ConnectionId,
        fetch: Fetch,
    ) -> oneshot::Receiver<RelayedResponse> {
        let (sender, response) = oneshot::channel();
        let token = self.1.clone();
        self.0.pending.lock().insert(token.clone(), sender);
        let fetch = master_message::Kind::Fetch(Fetch { token, ..fetch });
        send_to_agent(dispatcher, connection, fetch);
        response
    }
}

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        self.0.pending.lock().remove(&self.1);
        self.0.pending_posts.lock().remove(&self.1);
    }
}

/// An agent's response whose head has been received.
#[derive(Debug)]
pub(crate) struct RelayedResponse {
    pub(crate) head: AnswerHead,
    parts: Streaming<AnswerPart>,
    /// Signaled when the body has been read completely; dropped if the client stops early.
    done: oneshot::Sender<()>,
    /// Counts this response against [`MAX_CONCURRENT_REQUESTS`].
    _slot: Option<Slot>,
}

impl RelayedResponse {
    /// Reads the head of a response. The returned receiver completes once the whole body has been
    /// read.
    ///
    /// # Errors
    /// Fails if the first part is not a head or does not arrive in time.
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
            _slot: None,
        };
        Ok((response, done_receiver))
    }

    /// Returns the response body as a stream.
    pub(crate) fn into_body(self) -> Body {
        Body::from_stream(self.into_parts())
    }

    fn into_parts(self) -> impl Stream<Item = io::Result<Bytes>> {
        stream::unfold(Some(self), |response| async {
            let mut response = response?;
            loop {
                let data = match response.parts.next().await {
                    Some(Ok(part)) => part.kind,
                    // Propagate the error, so that a truncated body does not look complete.
                    Some(Err(status)) => {
                        return Some((Err(io::Error::other(status.message().to_owned())), None));
                    }
                    None => {
                        // The agent may have disconnected in the meantime.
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
