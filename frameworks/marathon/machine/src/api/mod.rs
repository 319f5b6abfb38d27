//! Marathon's REST API. A request yields either an immediate response or a [`MarathonCommand`],
//! whose [`CommandReply`] is then rendered as the response.
//!
//! This module is pure. The I/O shell in `tepui-marathon` receives the requests and performs the
//! actions that have side effects ([`ShellAction`]).
//!
//! [`handle`] looks up the route in `routes` and dispatches to the module for that resource:
//! `apps`, `tasks`, `groups`, `deployments`, `queue` and so on. They share the JSON forms of apps
//! and tasks in `serialize`. The response bodies that the CLI reads too are in [`types`].

mod alerts;
mod apply;
mod apps;
mod audit;
mod autoscale;
mod deployments;
mod embed;
mod error;
pub mod events;
mod groups;
mod images;
mod moves;
mod offers;
mod orphans;
mod pod_status;
mod pods;
mod pods_as_apps;
mod queue;
mod releases;
mod request;
mod response;
mod routes;
mod secrets;
mod selector;
mod serialize;
mod server;
mod summary;
mod tasks;
pub mod types;
pub mod ui_stream;
mod versions;

pub use response::ApiResponse;

use crate::{CommandReply, MarathonCommand, state::SchedulerView, teams::visible_view};
use bytes::Bytes;
use error::ErrorResponse;
use http::{Method, StatusCode, header};
use request::RequestContext;
use serde_json::Value;
use std::{cell::LazyCell, collections::BTreeMap, time::Duration};
use tepui_framework_machine::{
    Timestamp,
    api::{
        audit::AuditedObjects,
        request::{QueryParams, matches_media_type, path_segments},
    },
};

/// The Marathon version reported to clients.
pub const VERSION: &str = "1.11.26";

/// Startup configuration of the process, which appears in responses but is unknown to the state
/// machine.
#[derive(Clone, Debug, Default)]
pub struct ServerInfo {
    /// The Tepui build version.
    pub build: String,
    /// All flags that have a value, excluding secrets.
    pub flags: BTreeMap<String, String>,
    /// The `marathon_config`, `zookeeper_config` and `http_config` fields of `/v2/info`.
    pub config: Value,
    /// Whether `--deprecated_features=text_plain_tasks` is set.
    pub plain_text_tasks: bool,
    /// Whether `--deprecated_features=api_heavy_events` is set, which makes the heavy plan format
    /// the default in events.
    pub heavy_events: bool,
}

/// The point-in-time state against which a request is handled.
#[derive(Clone, Debug, Default)]
pub struct ApiSnapshot {
    /// The stored state and the launch queue.
    pub view: SchedulerView,
    /// The leader's `host:port`, or `None` if there is no leader.
    pub leader: Option<String>,
    /// The current wall-clock time.
    pub now: Timestamp,
}

/// The client that sent a request, and the scheme it used.
#[derive(Clone, Debug, Default)]
pub struct ClientInfo {
    /// The client's address, without the port.
    pub address: String,
    /// The authenticated principal, if authentication is enabled.
    pub principal: Option<String>,
    /// The URL scheme: `http` or `https`.
    pub scheme: &'static str,
}

/// The action that the I/O shell must take for a request.
pub enum ApiAction {
    /// Send this response.
    Respond(ApiResponse),
    /// Submit the command to the state machine and render its reply as the response.
    Submit(Box<MarathonCommand>, ReplyRenderer),
    /// Stream events until the client disconnects.
    StreamEvents(events::EventFilter),
    /// Perform an action that needs access to the process.
    RunInShell(ShellAction),
}

/// Converts the state machine's reply into an HTTP response.
pub type ReplyRenderer = Box<dyn FnOnce(CommandReply) -> ApiResponse + Send>;

/// An action that only the I/O shell can perform.
#[derive(Debug)]
pub enum ShellAction {
    /// Report the current log levels.
    ListLoggers,
    /// Change the log level.
    SetLogLevel {
        /// The new level: `trace`, `debug`, `info`, `warn` or `error`.
        level: String,
        /// The time after which the previous level is restored.
        duration: Option<Duration>,
        /// The response to send once the level is set.
        response: ApiResponse,
    },
    /// Render the metrics as JSON.
    Metrics,
    /// Render the metrics in the Prometheus text format.
    Prometheus,
    /// Give up leadership after sending the response.
    Abdicate {
        /// The response to send first.
        response: ApiResponse,
    },
}

impl From<ApiResponse> for ApiAction {
    fn from(response: ApiResponse) -> ApiAction {
        ApiAction::Respond(response)
    }
}

/// Routes a request and returns the action to take. For HEAD, the caller must drop the response
/// body. While teams are on, the request has the client's `Access` as an extension, and handlers
/// get only what is [visible](visible_view) with it.
pub fn handle(
    server: &ServerInfo,
    snapshot: &ApiSnapshot,
    client: &ClientInfo,
    request: &http::Request<Bytes>,
) -> ApiAction {
    let path = request.uri().path();
    let decoded = path_segments(path);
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
    // Filtering takes time for each of a team's services, and most changes do not read the view.
    let view = LazyCell::new(|| {
        let access = request.extensions().get().cloned().unwrap_or_default();
        visible_view(&access, snapshot.view.clone())
    });
    let ctx = RequestContext {
        view: &view,
        server,
        leader: snapshot.leader.as_deref(),
        now: snapshot.now,
        client,
        request,
        id,
        path_param,
        query: QueryParams::of(request.uri()),
    };
    let result = select_handler(route, request).and_then(|handler| handler(&ctx));
    if let Ok(ApiAction::Submit(command, _)) = &result {
        let objects = audit::objects_of(command, &snapshot.view.state);
        AuditedObjects::record(request, objects);
    }
    result.unwrap_or_else(|error| ApiAction::Respond(error.into()))
}

/// Returns the route's handler for the request method, after content negotiation.
///
/// # Errors
/// 405 for an unsupported method, 415 for an unsupported `Content-Type`, 406 if the client does not
/// accept JSON.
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
    // This also applies to GET, although it has no body.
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
