//! Chronos' REST API: a request becomes an answer, or an [`Ask`] whose [`Reply`] becomes one.
//!
//! Everything here is pure. [`handle`] finds the route of a path (`routes`), below `/v1/scheduler` as in 3.0
//! and below `/scheduler` as in 2.4, and hands the request to the file of that noun. What pages ask beside that
//! is below `/tepui/v1` (`pages`, [`browse`]).

mod response;
pub mod ui_stream;
mod calendars;
mod request;
mod create_update;
mod error;
mod graph;
mod jobs;
mod ui_handlers;
mod routes;
mod runs;
mod stats;
mod versions;

pub use response::Answer;

use crate::{Settings, command::Ask, command::Reply, state::View};
use bytes::Bytes;
use request::{Call, takes};
use error::Error;
use http::{Method, StatusCode, header};
use routes::Route;
use tepui_driver_machine::Timestamp;

/// What there is, at one moment.
#[derive(Clone, Debug)]
pub struct Present {
    /// What is stored, and what waits.
    pub view: View,
    /// The flags.
    pub settings: Settings,
    /// `host:port` of the leader; `None` while there is none.
    pub leader: Option<String>,
    /// The time.
    pub now: Timestamp,
}

/// What is to be done with a request.
pub enum Handled {
    /// This is its answer.
    Answer(Answer),
    /// The machine decides.
    Ask(Ask, Then),
}

/// Makes the answer of a reply.
pub type Then = Box<dyn FnOnce(Reply) -> Answer + Send>;

impl From<Answer> for Handled {
    fn from(answer: Answer) -> Handled {
        Handled::Answer(answer)
    }
}

/// Decides what is to be done with a request. A body for HEAD is left to whoever sends the answer.
pub fn handle(present: &Present, request: &http::Request<Bytes>) -> Handled {
    let path = request.uri().path();
    let decoded: Vec<_> = path
        .split('/')
        .filter(|it| !it.is_empty())
        .map(|it| percent_encoding::percent_decode_str(it).decode_utf8_lossy())
        .collect();
    let segments: Vec<&str> = decoded.iter().map(|it| &**it).collect();
    let (routes, is_old, below) = match &segments[..] {
        // People are led to the pages for them.
        [] if takes(request.headers(), header::ACCEPT, "text/html") => {
            return response::found("/ui/").into();
        }
        ["ping"] => return response::pong().into(),
        ["scheduler", below @ ..] => (routes::CHRONOS, true, below),
        ["v1", "scheduler", below @ ..] => (routes::CHRONOS, false, below),
        ["tepui", "v1", below @ ..] => (routes::PAGES, false, below),
        _ => return response::empty(StatusCode::NOT_FOUND).into(),
    };
    let Some((route, names)) = routes::find(routes, below, is_old) else {
        return response::empty(StatusCode::NOT_FOUND).into();
    };
    if request.method() == Method::OPTIONS {
        return response::allow(StatusCode::OK, &route.allowed(is_old)).into();
    }
    let query = request.uri().query().unwrap_or_default();
    let call = Call {
        present,
        is_old,
        request,
        names,
        query: form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect(),
    };
    let handled = fit(route, is_old, request).and_then(|handler| handler(&call));
    handled.unwrap_or_else(|error| Handled::Answer(error.answer(is_old)))
}

/// Who answers.
///
/// # Errors
/// 405, 415 and 406: nobody does so, of this, or in a way that the client understands.
fn fit(
    route: &Route,
    is_old: bool,
    request: &http::Request<Bytes>,
) -> Result<routes::Handler, Error> {
    let (method, headers) = (request.method().as_str(), request.headers());
    let Some(handler) = route.handler(method, is_old) else {
        return Err(Error::NotAllowed(route.allowed(is_old)));
    };
    // A body has to say what it is; what says something else is refused even without one.
    let content_type = headers.get(header::CONTENT_TYPE);
    let is_nothing = route.takes_nothing() && request.body().is_empty();
    let is_json = match content_type.and_then(|it| it.to_str().ok()) {
        Some(given) => route.takes(given),
        None => content_type.is_none() && (method != "POST" || is_nothing),
    };
    if !is_json {
        return Err(Error::Bare(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    match takes(headers, header::ACCEPT, route.makes()) {
        true => Ok(handler),
        false => Err(Error::Bare(StatusCode::NOT_ACCEPTABLE)),
    }
}
