//! Readers who cannot reach this agent, and come through its master.
//!
//! What they ask for is answered by the agent's own port, and goes back over a connection of its own:
//! a reader who is slow holds up neither commands nor status updates.

use super::master_links::Links;
use axum::{Router, body::Body};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::{Request, Response, StatusCode};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};
use tepui_server::{
    access::Vouched,
    auth::Principal,
    proto::tepui::agent::v1::{
        AnswerHead, AnswerPart, Fetch, Header, agent_link_client::AgentLinkClient,
        answer_part::Kind,
    },
    respond,
};
use tokio::sync::Semaphore;
use tonic::transport::Channel;
use tower::ServiceExt;

/// Answers on their way at the same time; who comes when there are more is told so.
const AT_ONCE: usize = 64;
/// Bytes of a part at most.
const PART: usize = 64 << 10;
/// Connections to a master that are kept for the next answers.
const IDLE: usize = 4;

/// Answers what masters pass on.
pub(crate) struct Readers {
    /// What answers at the port; there is none before it is open.
    router: OnceLock<Router>,
    /// Connections that no answer is on, by master. Each carries one at a time: what a slow reader does not take
    /// would fill the window of all others.
    ways: Mutex<BTreeMap<String, Vec<AgentLinkClient<Channel>>>>,
    places: Arc<Semaphore>,
}

impl Default for Readers {
    fn default() -> Readers {
        Readers {
            router: OnceLock::new(),
            ways: Mutex::default(),
            places: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }
}

impl Readers {
    /// From now on requests are answered.
    pub(crate) fn serve(&self, router: Router) {
        // Set once: an agent has one port.
        let _ = self.router.set(router);
    }

    /// Answers one request of `master`.
    pub(super) fn answer(&self, links: &Arc<Links>, master: &str, fetch: Fetch) {
        let (links, master) = (links.clone(), master.to_owned());
        let place = self.places.clone().try_acquire_owned();
        tokio::spawn(async move {
            let token = fetch.token.clone();
            let response = match (place.as_ref(), links.readers.router.get()) {
                (Ok(_), Some(router)) => respond(router.clone(), fetch).await,
                _ => {
                    let text = "this agent answers as many readers as it can: try again\n";
                    respond::text(StatusCode::SERVICE_UNAVAILABLE, text)
                }
            };
            if let Err(problem) = send(&links, &master, token, response).await {
                tracing::debug!(master, problem, "an answer did not reach its reader");
            }
            drop(place);
        });
    }

    fn ways(&self) -> MutexGuard<'_, BTreeMap<String, Vec<AgentLinkClient<Channel>>>> {
        // Whole connections only are in it.
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn way(&self, links: &Links, master: &str) -> Result<AgentLinkClient<Channel>, String> {
        let idle = self.ways().get_mut(master).and_then(Vec::pop);
        match idle {
            Some(way) => Ok(way),
            None => links.connect(master).await,
        }
    }

    /// The whole answer was taken: the next one may have the connection.
    fn keep(&self, master: &str, way: AgentLinkClient<Channel>) {
        let mut ways = self.ways();
        let idle = ways.entry(master.to_owned()).or_default();
        if idle.len() < IDLE {
            idle.push(way);
        }
    }
}

async fn respond(router: Router, fetch: Fetch) -> Response<Body> {
    let mut request = Request::get(&fetch.path);
    for Header { name, value } in &fetch.headers {
        request = request.header(name, value);
    }
    let principal = Some(fetch.principal.as_str()).filter(|it| !it.is_empty());
    let vouched = Vouched(principal.map(Principal::from));
    match request.extension(vouched).body(Body::empty()) {
        // Its error type has no values.
        Ok(request) => (router.oneshot(request).await).unwrap_or_else(|never| match never {}),
        Err(error) => respond::bad_request(format!("{:?}: {error}\n", fetch.path)),
    }
}

async fn send(
    links: &Links,
    master: &str,
    token: String,
    response: Response<Body>,
) -> Result<(), String> {
    let mut way = links.readers.way(links, master).await?;
    let request = links.request(parts(token, response));
    match way.answer(request).await {
        Ok(_) => links.readers.keep(master, way),
        Err(status) => return Err(status.message().to_owned()),
    }
    Ok(())
}

fn part(kind: Kind) -> AnswerPart {
    AnswerPart { kind: Some(kind) }
}

/// The head, then the body in parts. A body that fails ends early, and the whole with it.
fn parts(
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
    let head = part(Kind::Head(AnswerHead {
        token,
        status: head.status.as_u16().into(),
        headers: headers.collect(),
    }));
    let data = body.into_data_stream();
    let data = data.take_while(|it| std::future::ready(it.is_ok()));
    let data = data.flat_map(|it| stream::iter(cut(it.unwrap_or_default())));
    stream::once(std::future::ready(head)).chain(data)
}

/// Parts of a piece of a body that are small enough for a frame.
fn cut(mut data: Bytes) -> impl Iterator<Item = AnswerPart> {
    std::iter::from_fn(move || {
        let length = data.len().min(PART);
        (length > 0).then(|| part(Kind::Data(data.split_to(length))))
    })
}
