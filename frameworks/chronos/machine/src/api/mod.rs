//! Chronos' REST API: a request becomes an answer, or an [`Ask`] whose [`Reply`] becomes one.
//!
//! Everything here is pure. [`handle`] finds the route of a path (`routes`), below `/v1/scheduler` as in 3.0
//! and below `/scheduler` as in 2.4, and hands the request to the file of that noun. What pages ask beside that
//! is below `/tepui/v1` (`pages`, [`browse`]).

mod calendars;
mod create_update;
mod error;
mod graph;
mod jobs;
mod request;
mod response;
mod routes;
mod runs;
mod stats;
mod ui_handlers;
pub mod ui_stream;
mod versions;

pub use response::ChronosResponse;

use crate::{ChronosSettings, command::ChronosCommand, command::ChronosReply, state::ChronosView};
use bytes::Bytes;
use error::ChronosApiError;
use http::{Method, StatusCode, header};
use request::{ApiRequest, matches_media_type};
use routes::Route;
use tepui_driver_machine::Timestamp;

/// What there is, at one moment.
#[derive(Clone, Debug)]
pub struct ChronosSnapshot {
    /// What is stored, and what waits.
    pub view: ChronosView,
    /// The flags.
    pub settings: ChronosSettings,
    /// `host:port` of the leader; `None` while there is none.
    pub leader: Option<String>,
    /// The time.
    pub now: Timestamp,
}

/// What is to be done with a request.
pub enum ChronosApiAction {
    /// This is its answer.
    Respond(ChronosResponse),
    /// The machine decides.
    Submit(ChronosCommand, ReplyToResponse),
}

/// Makes the answer of a reply.
pub type ReplyToResponse = Box<dyn FnOnce(ChronosReply) -> ChronosResponse + Send>;

impl From<ChronosResponse> for ChronosApiAction {
    fn from(response: ChronosResponse) -> ChronosApiAction {
        ChronosApiAction::Respond(response)
    }
}

/// Decides what is to be done with a request. A body for HEAD is left to whoever sends the answer.
pub fn handle(snapshot: &ChronosSnapshot, http: &http::Request<Bytes>) -> ChronosApiAction {
    let path = http.uri().path();
    let decoded: Vec<_> = path
        .split('/')
        .filter(|it| !it.is_empty())
        .map(|it| percent_encoding::percent_decode_str(it).decode_utf8_lossy())
        .collect();
    let segments: Vec<&str> = decoded.iter().map(|it| &**it).collect();
    let (routes, is_v2, subpath) = match &segments[..] {
        // People are led to the pages for them.
        [] if matches_media_type(http.headers(), header::ACCEPT, "text/html") => {
            return response::redirect("/ui/").into();
        }
        ["ping"] => return response::pong().into(),
        ["scheduler", subpath @ ..] => (routes::CHRONOS_ROUTES, true, subpath),
        ["v1", "scheduler", subpath @ ..] => (routes::CHRONOS_ROUTES, false, subpath),
        ["tepui", "v1", subpath @ ..] => (routes::UI_ROUTES, false, subpath),
        _ => return response::empty(StatusCode::NOT_FOUND).into(),
    };
    let Some((route, path_params)) = routes::find(routes, subpath, is_v2) else {
        return response::empty(StatusCode::NOT_FOUND).into();
    };
    if http.method() == Method::OPTIONS {
        return response::with_allow_header(StatusCode::OK, &route.allow_header(is_v2)).into();
    }
    let query = http.uri().query().unwrap_or_default();
    let api_request = ApiRequest {
        snapshot,
        is_v2,
        http,
        path_params,
        query: form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect(),
    };
    let result = select_handler(route, is_v2, http).and_then(|handler| handler(&api_request));
    result.unwrap_or_else(|error| ChronosApiAction::Respond(error.into_response(is_v2)))
}

/// Who answers.
///
/// # Errors
/// 405, 415 and 406: nobody does so, of this, or in a way that the client understands.
fn select_handler(
    route: &Route,
    is_v2: bool,
    request: &http::Request<Bytes>,
) -> Result<routes::Handler, ChronosApiError> {
    let (method, headers) = (request.method().as_str(), request.headers());
    let Some(handler) = route.handler(method, is_v2) else {
        return Err(ChronosApiError::MethodNotAllowed(route.allow_header(is_v2)));
    };
    // A body has to say what it is; what says something else is refused even without one.
    let content_type = headers.get(header::CONTENT_TYPE);
    let may_omit_type = route.is_body_optional() && request.body().is_empty();
    let is_json = match content_type.and_then(|it| it.to_str().ok()) {
        Some(media_type) => route.accepts_content_type(media_type),
        None => content_type.is_none() && (method != "POST" || may_omit_type),
    };
    if !is_json {
        return Err(ChronosApiError::StatusOnly(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ));
    }
    match matches_media_type(headers, header::ACCEPT, route.response_content_type()) {
        true => Ok(handler),
        false => Err(ChronosApiError::StatusOnly(StatusCode::NOT_ACCEPTABLE)),
    }
}
