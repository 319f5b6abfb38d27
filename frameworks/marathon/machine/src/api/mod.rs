//! Marathon's REST API: a request becomes an answer, or an [`Ask`] whose [`Reply`] becomes one.
//!
//! Everything here is pure. What leads a request here, and does what only the process can do
//! ([`Process`]), is in `tepui-marathon`.
//!
//! [`handle`] finds the route of a path (`routes`) and hands the request to the file of that noun:
//! `apps`, `tasks`, `groups`, `deployments`, `queue` ... `shown` writes apps and tasks the same way
//! in all of them.

mod apps;
mod deployments;
mod embed;
mod error;
pub mod events;
mod groups;
mod offers;
mod pods;
mod queue;
mod request;
mod response;
mod routes;
mod secrets;
mod selector;
mod serialize;
mod server;
mod tasks;
pub mod ui_stream;
mod versions;

pub use response::ApiResponse;

use crate::{CommandReply, MarathonCommand, state::SchedulerView};
use bytes::Bytes;
use error::ErrorResponse;
use http::{Method, StatusCode, header};
use request::{RequestContext, matches_media_type};
use serde_json::Value;
use std::{collections::BTreeMap, time::Duration};
use tepui_driver_machine::Timestamp;

/// As which version of Marathon clients may take us.
pub const VERSION: &str = "1.11.26";

/// What answers say of the process that the machine does not know: how it was started.
#[derive(Clone, Debug, Default)]
pub struct ServerInfo {
    /// Which version of ours it is.
    pub build: String,
    /// Every flag that has a value, without secrets.
    pub flags: BTreeMap<String, String>,
    /// `marathon_config`, `zookeeper_config` and `http_config` of `/v2/info`.
    pub config: Value,
    /// `--deprecated_features=text_plain_tasks`
    pub plain_text_tasks: bool,
    /// `--deprecated_features=api_heavy_events`: plans are heavy unless a client says otherwise.
    pub heavy_events: bool,
}

/// What there is, at one moment.
#[derive(Clone, Debug, Default)]
pub struct ApiSnapshot {
    /// What is stored, and what waits.
    pub view: SchedulerView,
    /// `host:port` of the leader; `None` while there is none.
    pub leader: Option<String>,
    /// The time.
    pub now: Timestamp,
}

/// Who sends a request, and over what.
#[derive(Clone, Debug, Default)]
pub struct ClientInfo {
    /// Its address, without a port.
    pub address: String,
    /// Who it is, where accounts are needed.
    pub principal: Option<String>,
    /// `http` or `https`
    pub scheme: &'static str,
}

/// What is to be done with a request.
pub enum ApiAction {
    /// This is its answer.
    Respond(ApiResponse),
    /// The machine decides.
    Submit(Box<MarathonCommand>, ReplyRenderer),
    /// What happens is told until the client goes away.
    StreamEvents(events::EventFilter),
    /// Only the process can do it.
    RunInShell(ShellAction),
}

/// Makes the answer of a reply.
pub type ReplyRenderer = Box<dyn FnOnce(CommandReply) -> ApiResponse + Send>;

/// What only the process can do.
#[derive(Debug)]
pub enum ShellAction {
    /// Says what is logged.
    ListLoggers,
    /// Logs from this level on.
    SetLogLevel {
        /// `trace`, `debug`, `info`, `warn` or `error`.
        level: String,
        /// Then it is again as it was.
        duration: Option<Duration>,
        /// When that is done.
        response: ApiResponse,
    },
    /// Shows metrics as JSON.
    Metrics,
    /// Shows them for Prometheus.
    Prometheus,
    /// Has somebody else lead, once the answer has left.
    Abdicate {
        /// For who asked for that.
        response: ApiResponse,
    },
}

impl From<ApiResponse> for ApiAction {
    fn from(response: ApiResponse) -> ApiAction {
        ApiAction::Respond(response)
    }
}

/// Decides what is to be done with a request. A body for HEAD is left to whoever sends the answer.
pub fn handle(
    server: &ServerInfo,
    snapshot: &ApiSnapshot,
    client: &ClientInfo,
    request: &http::Request<Bytes>,
) -> ApiAction {
    let path = request.uri().path();
    let decoded: Vec<_> = path
        .split('/')
        .filter(|it| !it.is_empty())
        .map(|it| percent_encoding::percent_decode_str(it).decode_utf8_lossy())
        .collect();
    let segments: Vec<&str> = decoded.iter().map(|it| &**it).collect();
    let Some((route, id, path_param)) = routes::find(&segments) else {
        let error = ErrorResponse::new(StatusCode::NOT_FOUND, format!("URI not found: {path}"));
        return ApiAction::Respond(error.into());
    };
    if request.method() == Method::OPTIONS {
        let response = response::with_header(
            response::empty(StatusCode::OK),
            header::ALLOW,
            &route.allow_header(),
        );
        return response::with_header(response, header::CONTENT_TYPE, "application/json").into();
    }
    let query = request.uri().query().unwrap_or_default();
    let ctx = RequestContext {
        view: &snapshot.view,
        server,
        leader: snapshot.leader.as_deref(),
        now: snapshot.now,
        client,
        request,
        id,
        path_param,
        query: form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect(),
    };
    let result = select_handler(route, request).and_then(|handler| handler(&ctx));
    result.unwrap_or_else(|error| ApiAction::Respond(error.into()))
}

/// Who answers.
///
/// # Errors
/// 405, 415 and 406: nobody does so, of this, or in a way that the client understands.
fn select_handler(
    route: &routes::Route,
    request: &http::Request<Bytes>,
) -> Result<routes::Handler, ErrorResponse> {
    let (method, headers) = (request.method().as_str(), request.headers());
    let Some(handler) = route.handler(method) else {
        let message = format!(
            "expected one of the methods {}, got {method}",
            route.allow_header()
        );
        return Err(ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, message));
    };
    let json = "application/json";
    // Also of a GET, which has no body.
    if route.consumes_json && !matches_media_type(headers, header::CONTENT_TYPE, json) {
        let message = "expected a body of Content-Type application/json";
        return Err(ErrorResponse::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            message,
        ));
    }
    if route.produces_json && !matches_media_type(headers, header::ACCEPT, json) {
        let message = "the response is application/json, which the Accept header does not allow";
        return Err(ErrorResponse::new(StatusCode::NOT_ACCEPTABLE, message));
    }
    Ok(handler)
}
