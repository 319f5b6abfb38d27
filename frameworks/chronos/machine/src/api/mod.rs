//! Chronos' REST API. A request yields either a response, or a [`ChronosCommand`] whose
//! [`ChronosReply`] is turned into a response.
//!
//! This module does no I/O. [`handle`] looks up the route (`routes`) under `/v1/scheduler` (Chronos
//! 3.0) or `/scheduler` (Chronos 2.4) and calls the handler in the module for that resource.
//! Additional endpoints for the web UI are under `/tepui/v1` (`ui_handlers`, [`ui_stream`]), and
//! Metronome's API, which the DC/OS CLI uses, is under `/metronome/v1` (`metronome`). The response
//! bodies that the CLI reads too are in [`types`].

mod calendars;
mod create_update;
mod error;
mod graph;
mod jobs;
mod metronome;
mod queue;
mod request;
mod response;
mod routes;
mod runs;
mod stats;
mod submissions;
mod tasks;
mod teams;
pub mod types;
mod ui_handlers;
pub mod ui_stream;
mod versions;

pub use response::ChronosResponse;
pub use teams::visible_view;

use crate::{ChronosSettings, command::ChronosCommand, command::ChronosReply, state::ChronosView};
use bytes::Bytes;
use error::ChronosApiError;
use http::{Method, StatusCode, header};
use request::ApiRequest;
use routes::Route;
use tepui_framework_machine::{
    Timestamp,
    api::{
        audit::AuditedObjects,
        request::{QueryParams, matches_media_type, path_segments},
    },
};

/// The point-in-time state that a request is served from.
#[derive(Clone, Debug)]
pub struct ChronosSnapshot {
    /// Stored state and queued runs.
    pub view: ChronosView,
    /// The scheduler's configuration.
    pub settings: ChronosSettings,
    /// `host:port` of the leader, or `None` while there is no leader.
    pub leader: Option<String>,
    /// The current time.
    pub now: Timestamp,
}

/// What the I/O shell must do to complete a request.
pub enum ChronosApiAction {
    /// Send this response.
    Respond(ChronosResponse),
    /// Submit the command to the state machine and build the response from its reply.
    Submit(ChronosCommand, ReplyToResponse),
}

/// Builds the HTTP response from the reply to a command.
pub type ReplyToResponse = Box<dyn FnOnce(ChronosReply) -> ChronosResponse + Send>;

impl From<ChronosResponse> for ChronosApiAction {
    fn from(response: ChronosResponse) -> ChronosApiAction {
        ChronosApiAction::Respond(response)
    }
}

/// Routes a request and runs its handler. For HEAD requests, the sender of the response must drop
/// the body. While teams are on, the request has the client's `Access` as an extension, and the
/// snapshot has only what is [visible](visible_view) with it.
pub fn handle(snapshot: &ChronosSnapshot, http: &http::Request<Bytes>) -> ChronosApiAction {
    let path = http.uri().path();
    let decoded = path_segments(path);
    let segments: Vec<&str> = decoded.iter().map(|it| &**it).collect();
    let (routes, is_v2, subpath) = match &segments[..] {
        // Redirect browsers to the web UI.
        [] if matches_media_type(http.headers(), header::ACCEPT, "text/html") => {
            return response::redirect("/ui/").into();
        }
        ["ping"] => return response::pong().into(),
        ["scheduler", subpath @ ..] => (routes::CHRONOS_ROUTES, true, subpath),
        ["v1", "scheduler", subpath @ ..] => (routes::CHRONOS_ROUTES, false, subpath),
        ["tepui", "v1", subpath @ ..] => (routes::UI_ROUTES, false, subpath),
        ["metronome", "v1", subpath @ ..] => (routes::METRONOME_ROUTES, false, subpath),
        _ => return response::empty(StatusCode::NOT_FOUND).into(),
    };
    let Some((route, path_params)) = routes::find(routes, subpath, is_v2) else {
        return response::empty(StatusCode::NOT_FOUND).into();
    };
    if http.method() == Method::OPTIONS {
        return response::with_allow_header(StatusCode::OK, &route.allow_header(is_v2)).into();
    }
    let api_request = ApiRequest {
        snapshot,
        access: &http.extensions().get().cloned().unwrap_or_default(),
        is_v2,
        http,
        path_params,
        query: QueryParams::of(http.uri()),
    };
    let result = select_handler(route, is_v2, http).and_then(|handler| {
        let (mut command, to_response) = match handler(&api_request)? {
            ChronosApiAction::Submit(command, to_response) => (command, to_response),
            response => return Ok(response),
        };
        let job = command.job();
        AuditedObjects::record(
            http,
            job.filter(|job| !api_request.path_params.contains(job)),
        );
        teams::authorize(&api_request, &mut command)?;
        // Those who deploy in all teams are not held to shares.
        if api_request.access.deployed_teams().is_some() {
            command = ChronosCommand::WithinShares(Box::new(command));
        }
        Ok(ChronosApiAction::Submit(command, to_response))
    });
    result.unwrap_or_else(|error| ChronosApiAction::Respond(error.into_response(is_v2)))
}

/// Returns the handler for the request's method, after content negotiation.
///
/// # Errors
/// 405 if the route does not support the method, 415 for an unsupported `Content-Type`, and 406 if
/// the client does not accept the response's media type.
fn select_handler(
    route: &Route,
    is_v2: bool,
    request: &http::Request<Bytes>,
) -> Result<routes::Handler, ChronosApiError> {
    let (method, headers) = (request.method().as_str(), request.headers());
    let Some(handler) = route.handler(method, is_v2) else {
        return Err(ChronosApiError::MethodNotAllowed(route.allow_header(is_v2)));
    };
    // A POST needs a `Content-Type`, unless its body is optional and empty. A wrong type is
    // rejected even without a body.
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
    if matches_media_type(headers, header::ACCEPT, route.response_content_type()) {
        Ok(handler)
    } else {
        Err(ChronosApiError::StatusOnly(StatusCode::NOT_ACCEPTABLE))
    }
}
