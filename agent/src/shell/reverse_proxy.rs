//! Serves HTTP requests that a master forwards for clients that cannot reach this agent directly.
//!
//! The agent's own router handles each request. The response goes back over a separate connection,
//! so a slow client delays neither commands nor status updates. The body of a POST arrives on that
//! connection too.

use super::master_links::MasterLinks;
use axum::{Router, body::Body};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::{Request, Response, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    io,
    pin::pin,
    sync::{Arc, OnceLock},
};
use tepui_protocol::link::{
    AnswerHead, AnswerPart, Fetch, Header, RequestPart, agent_exchange_client::AgentExchangeClient,
    agent_link_client::AgentLinkClient, answer_part::Kind,
};
use tepui_service::{
    auth::{
        Principal,
        shares::{Pool, Slots},
    },
    http::{api_error::ApiError, respond},
    links::TOKEN_METADATA,
    security::access::ForwardedPrincipal,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, transport::Channel};
use tower::ServiceExt;

/// Maximum number of responses to GET requests in flight, of which each team has a share. POST
/// requests may last for hours, so they do not count; the master limits them.
const MAX_CONCURRENT_RESPONSES: u64 = 128;
/// Maximum size of one part of a response body.
const MAX_PART_BYTES: usize = 64 << 10;
/// Maximum number of idle connections pooled per master.
const MAX_IDLE_CONNECTIONS: usize = 4;

/// Handles the requests that masters forward.
pub(crate) struct ReverseProxy {
    /// The agent's HTTP router; unset until the listener starts.
    router: OnceLock<Router>,
    /// Idle connections by master. Each carries one response at a time, because a slow client would
    /// fill the HTTP/2 flow-control window for all others.
    idle_connections: Mutex<BTreeMap<String, Vec<Channel>>>,
    readers: Slots,
}

impl Default for ReverseProxy {
    fn default() -> ReverseProxy {
        ReverseProxy {
            router: OnceLock::new(),
            idle_connections: Mutex::default(),
            readers: Slots::new(Pool::Readers, MAX_CONCURRENT_RESPONSES),
        }
    }
}

impl ReverseProxy {
    /// Sets the router, after which requests are served.
    pub(crate) fn set_router(&self, router: Router) {
        // Set only once: an agent has a single router.
        let _ = self.router.set(router);
    }

    /// Handles one request forwarded by `master`, in a new tokio task.
    pub(super) fn handle_fetch(&self, links: &Arc<MasterLinks>, master: &str, fetch: Fetch) {
        let (links, master) = (links.clone(), master.to_owned());
        if fetch.is_post {
            tokio::spawn(async move {
                if let Err(status) = serve_post(&links, &master, fetch).await {
                    tracing::debug!(master, error = status.message(), "a proxied request failed");
                }
            });
            return;
        }
        let rules = links.directory.rules();
        let slot = self.readers.acquire(rules.teams(), Some(&fetch.principal));
        tokio::spawn(async move {
            let token = fetch.token.clone();
            let response = match (&slot, links.reverse_proxy.router.get()) {
                (Ok(_), Some(router)) => call_router(router.clone(), fetch, Body::empty()).await,
                (Ok(_), None) => {
                    respond::text(StatusCode::SERVICE_UNAVAILABLE, "the agent is starting\n")
                }
                (Err(refusal), _) => {
                    let error = ApiError::from(refusal.clone());
                    error.prefixed("on this agent, ").into_response()
                }
            };
            if let Err(error) = send_response(&links, &master, token, response).await {
                tracing::debug!(master, error, "cannot deliver a proxied response");
            }
            drop(slot);
        });
    }

    fn lock_idle_connections(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Channel>>> {
        self.idle_connections.lock()
    }

    async fn take_connection(&self, links: &MasterLinks, master: &str) -> Result<Channel, String> {
        let idle = self
            .lock_idle_connections()
            .get_mut(master)
            .and_then(Vec::pop);
        match idle {
            Some(connection) => Ok(connection),
            None => links.connect(master).await,
        }
    }

    /// Returns a connection to the pool after its response was fully delivered.
    fn return_connection(&self, master: &str, connection: Channel) {
        let mut pool = self.lock_idle_connections();
        let idle = pool.entry(master.to_owned()).or_default();
        if idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(connection);
        }
    }
}

/// Serves a POST request. When the master ends the call, the handler and its response are dropped.
async fn serve_post(links: &MasterLinks, master: &str, fetch: Fetch) -> Result<(), Status> {
    let proxy = &links.reverse_proxy;
    let connection = proxy
        .take_connection(links, master)
        .await
        .map_err(Status::unavailable)?;
    // One slot in each direction: a writer waits for its reader.
    let ((to_master, response), (to_handler, body)) = (mpsc::channel(1), mpsc::channel(1));
    let mut request = links.authorized_request(ReceiverStream::new(response));
    let token = fetch
        .token
        .parse()
        .map_err(|_| Status::invalid_argument("invalid token"))?;
    request.metadata_mut().insert(TOKEN_METADATA, token);
    let mut client = AgentExchangeClient::new(connection.clone());
    let mut parts = client.exchange(request).await?.into_inner();
    let receive = async {
        while let Some(part) = parts.message().await? {
            // The handler need not read the whole body.
            let _ = to_handler.send(part).await;
        }
        Ok::<_, Status>(())
    };
    let respond = async move {
        let token = fetch.token.clone();
        let response = match proxy.router.get() {
            Some(router) => call_router(router.clone(), fetch, request_body(body)).await,
            None => respond::text(StatusCode::SERVICE_UNAVAILABLE, "the agent is starting\n"),
        };
        let mut response = pin!(response_parts(token, response));
        while let Some(part) = response.next().await {
            to_master.send(part).await.ok()?;
        }
        None::<()>
    };
    tokio::select! {
        result = receive => result?,
        // Never matches: the master ends the call when it has read the response.
        Some(()) = respond => {}
    }
    proxy.return_connection(master, connection);
    Ok(())
}

/// Joins the parts of a request body. It fails unless the last one marks the end.
fn request_body(parts: mpsc::Receiver<RequestPart>) -> Body {
    Body::from_stream(stream::try_unfold(Some(parts), |parts| async move {
        let Some(mut parts) = parts else {
            return Ok(None);
        };
        let part = parts.recv().await.ok_or(io::ErrorKind::UnexpectedEof)?;
        io::Result::Ok(Some((part.data, (!part.end).then_some(parts))))
    }))
}

async fn call_router(router: Router, fetch: Fetch, body: Body) -> Response<Body> {
    let mut request = if fetch.is_post {
        Request::post(&fetch.path)
    } else {
        Request::get(&fetch.path)
    };
    for Header { name, value } in &fetch.headers {
        request = request.header(name, value);
    }
    let principal = Some(fetch.principal.as_str()).filter(|it| !it.is_empty());
    let forwarded = ForwardedPrincipal(principal.map(Principal::from));
    match request.extension(forwarded).body(body) {
        // The router's error type is `Infallible`.
        Ok(request) => (router.oneshot(request).await).unwrap_or_else(|never| match never {}),
        Err(error) => respond::bad_request(format!("{:?}: {error}\n", fetch.path)),
    }
}

async fn send_response(
    links: &MasterLinks,
    master: &str,
    token: String,
    response: Response<Body>,
) -> Result<(), String> {
    let connection = links.reverse_proxy.take_connection(links, master).await?;
    let request = links.authorized_request(response_parts(token, response));
    match AgentLinkClient::new(connection.clone())
        .answer(request)
        .await
    {
        Ok(_) => links.reverse_proxy.return_connection(master, connection),
        Err(status) => return Err(status.message().to_owned()),
    }
    Ok(())
}

fn response_part(kind: Kind) -> AnswerPart {
    AnswerPart { kind: Some(kind) }
}

/// Streams the response head, then the body in parts. A body error ends the stream early.
fn response_parts(
    token: String,
    response: Response<Body>,
) -> impl Stream<Item = AnswerPart> + Send + 'static {
    let (head, body) = response.into_parts();
    let headers = head.headers.iter().filter_map(|(name, value)| {
        Some(Header {
            name: name.to_string(),
            value: value.to_str().ok()?.to_owned(),
        })
    });
    let head = response_part(Kind::Head(AnswerHead {
        token,
        status: head.status.as_u16().into(),
        headers: headers.collect(),
    }));
    let data = body.into_data_stream();
    let data = data.take_while(|it| std::future::ready(it.is_ok()));
    let data = data.flat_map(|it| stream::iter(split_into_parts(it.unwrap_or_default())));
    stream::once(std::future::ready(head)).chain(data)
}

/// Splits a body chunk into parts that fit in a frame.
fn split_into_parts(mut data: Bytes) -> impl Iterator<Item = AnswerPart> {
    std::iter::from_fn(move || {
        let length = data.len().min(MAX_PART_BYTES);
        (length > 0).then(|| response_part(Kind::Data(data.split_to(length))))
    })
}
