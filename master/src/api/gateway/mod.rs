//! The gateway: `/service/NAME/PATH` on any master reaches the framework of that name.
//!
//! ```text
//!  client ──► follower ──► leader: authorizes ──┬─ tunnel ──► built-in scheduler
//!             authenticates                     └─ webui_url, if --gateway_networks allows it
//! ```
//!
//! A framework is not trusted: it gets no credentials ([`headers`]), chooses no address outside the
//! permitted networks ([`web_server`]), and its responses are never active content in the master's
//! origin. [`paths`] also maps `/mesos/`, `/slave/` and `/agent/` onto the master's other routes.

mod access;
mod headers;
mod names;
pub(super) mod paths;
pub(super) mod tunnels;
mod web_server;

use crate::api::{
    agent_calls::principal_for_agent,
    context::{AppContext, LeaderLocation},
    forward::{self, NotSent},
};
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::StreamExt;
use http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header, request::Parts};
use hyper::body::Incoming;
use names::{Kind, Service};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tepui_service::{
    auth::shares::{Pool, Slots},
    http::{
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    security::{access::ClientIdentity, audit::PendingAuditRecord},
    tunnel::{self, percent_encode},
    web_ui::is_mutating,
};
use tokio::time::timeout;

/// Response header that tells a framework's response (`forwarded`) from the gateway's own.
const OUTCOME_HEADER: HeaderName = HeaderName::from_static("tepui-gateway");
/// How long a framework may take to start its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The gateway's connections.
#[derive(Debug)]
pub(crate) struct Gateway {
    tunnels: tunnels::Tunnels,
    /// Limits the concurrent requests to frameworks' web servers.
    pub(super) web_server_slots: Slots,
    /// The port that this master's client listener is bound to.
    own_port: u16,
}

impl Gateway {
    pub(crate) fn new(own_port: u16) -> Gateway {
        Gateway {
            tunnels: tunnels::Tunnels::default(),
            web_server_slots: Slots::new(Pool::GatewayRequests, web_server::MAX_REQUESTS),
            own_port,
        }
    }
}

/// Why the gateway has no response from a framework. Each variant holds the message.
#[derive(Debug)]
enum Refusal {
    /// No framework has the name, or the caller may not view it.
    Unknown(String),
    /// The request was certainly not delivered, so the client may repeat it.
    Unavailable(String),
    /// The caller is anonymous, and may be admitted after logging in.
    Unauthenticated(String),
    Denied(String),
    /// The caller's team has its share of requests.
    TooMany(String),
    /// The request may have been delivered.
    Failed(String),
}

impl Refusal {
    fn parts(&self) -> (StatusCode, &'static str, &str) {
        match self {
            Refusal::Unknown(it) => (StatusCode::NOT_FOUND, "unknown", it),
            Refusal::Unavailable(it) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable", it),
            Refusal::Unauthenticated(it) => (StatusCode::UNAUTHORIZED, "denied", it),
            Refusal::Denied(it) => (StatusCode::FORBIDDEN, "denied", it),
            Refusal::TooMany(text) => (StatusCode::TOO_MANY_REQUESTS, "unavailable", text),
            Refusal::Failed(it) => (StatusCode::BAD_GATEWAY, "failed", it),
        }
    }

    fn failed(peer: &str, cause: &str) -> Refusal {
        Refusal::Failed(format!(
            "no response from {peer}; the request may or may not have been applied: {cause}"
        ))
    }

    fn no_leader() -> Refusal {
        Refusal::Unavailable("no leader is currently elected; try again".to_owned())
    }
}

impl From<Refusal> for HttpRejection {
    fn from(refusal: Refusal) -> HttpRejection {
        let (status, outcome, message) = refusal.parts();
        let message = format!("{message}\n");
        let mut response = match status {
            StatusCode::UNAUTHORIZED => respond::unauthorized(message, "mesos-master-readwrite"),
            _ => respond::text(status, message),
        };
        set_outcome(&mut response, outcome);
        Box::new(response)
    }
}

fn set_outcome(response: &mut Response, outcome: &'static str) {
    let outcome = HeaderValue::from_static(outcome);
    response.headers_mut().insert(OUTCOME_HEADER, outcome);
}

/// Marks a rejection of a request for a service that came before its handler: failed
/// authentication or a read-only web UI.
pub(super) fn mark_denied(response: &mut Response) {
    if let StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN = response.status() {
        set_outcome(response, "denied");
    }
}

/// A framework's response, and the permit that it holds until its body ends.
type Upstream = (http::Response<Incoming>, Box<dyn Send + Sync>);

/// A request for a framework. The body is buffered, so that a request that was not delivered can be
/// sent again.
struct ServiceRequest {
    /// The client's request. Its URI is that of the master.
    parts: Parts,
    body: Bytes,
    client: ClientIdentity,
    name: String,
    /// The path and query below `/service/NAME`.
    target: String,
}

impl ServiceRequest {
    fn is_write(&self) -> bool {
        is_mutating(&self.parts.method)
    }

    /// Builds the request that a framework receives.
    fn for_framework(&self, uri: &Uri) -> http::Request<Body> {
        let mut request = http::Request::new(Body::from(self.body.clone()));
        *request.method_mut() = self.parts.method.clone();
        *request.uri_mut() = uri.clone();
        *request.headers_mut() = headers::for_framework(&self.parts.headers);
        request
    }

    /// Builds the request that a follower sends to the leader.
    fn for_leader(&self) -> Result<RoutedRequest, Refusal> {
        let mut parts = self.parts.clone();
        if !paths::is_service_path(parts.uri.path()) {
            let name = percent_encode(&self.name);
            parts.uri = parse_uri(format!("/service/{name}{}", self.target))?;
        }
        // The body has been decompressed.
        parts.headers.remove(header::CONTENT_ENCODING);
        parts.headers.remove(header::CONTENT_LENGTH);
        Ok(RoutedRequest {
            parts,
            body: self.body.clone().into(),
            subpath: String::new(),
            client: self.client.clone(),
        })
    }
}

fn parse_uri(text: String) -> Result<Uri, Refusal> {
    Uri::try_from(text).map_err(|error| Refusal::Unknown(format!("invalid URL: {error}")))
}

/// Returns the name and the principal of each built-in scheduler.
pub(super) fn built_in_schedulers(
    state: &tepui_state::ClusterState,
) -> impl Iterator<Item = (&str, &str)> {
    let services = state.frameworks().map(|it| Service::new(it.1));
    let built_in = services.filter(|it| it.kind() != Kind::Other);
    built_in.map(|it| (it.name, it.record.principal.as_str()))
}

/// Handles `/tepui/v1/gateway`: lists the names that the caller may view.
pub(super) async fn handle_list(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    respond::check_method(&request.parts.method, "GET")?;
    app.redirect_if_follower(&request.parts).await?;
    let view = app.authorized_view(&request.client).await?;
    let flags = &app.settings.flags;
    // Unfiltered, because a framework that the caller may not view still owns its name.
    let frameworks = view.unfiltered().state().frameworks();
    let mut services = names::owners(frameworks.map(|it| &**it.1), &flags.gateway_services);
    services.retain(|it| view.is_framework_visible(it.record));
    let rows = services.iter().map(|service| {
        let (id, kind) = (&service.record.framework_id, service.kind());
        let is_available = match kind {
            Kind::Other => !flags.gateway_networks.0.is_empty() && service.webui_url().is_some(),
            _ => app.gateway.tunnels.is_open(id),
        };
        json!({
            "name": service.name,
            "kind": service.listed_kind(&flags.gateway_services).as_str(),
            "framework": id,
            "available": is_available,
        })
    });
    let list = json!({ "services": rows.collect::<Vec<Value>>() });
    Ok(ResponseOptions::from_request(&request.parts).json(list.to_string()))
}

/// Handles `/service/NAME/PATH`.
pub(super) async fn handle_service(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (name, target) = paths::split_service(&request.parts.uri).ok_or_else(|| {
        let reason = "expected /service/NAME/PATH; /tepui/v1/gateway lists the names";
        Refusal::Unknown(reason.to_owned())
    })?;
    forward_to_service(&app, &name, &target, request).await
}

/// Sends an admitted request to the framework that owns `name`, from any master. `path_and_query`
/// starts with a slash.
pub(crate) async fn forward_to_service(
    app: &Arc<AppContext>,
    name: &str,
    path_and_query: &str,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    if paths::has_dot_segment(path_and_query) {
        let reason = "the path has a '.' or '..' segment; send the normalized path";
        return Err(Refusal::Unknown(reason.to_owned()).into());
    }
    let mut parts = request.parts;
    let body = body::read(&parts.headers, request.body).await?;
    forward::wait_for_elections(&mut parts);
    let request = ServiceRequest {
        parts,
        body,
        client: request.client,
        name: name.to_owned(),
        target: path_and_query.to_owned(),
    };
    loop {
        let leader = match app.locate_leader(&request.parts.headers).await {
            LeaderLocation::Local => return Ok(serve_and_audit(app, &request).await?),
            LeaderLocation::Remote(leader) if !forward::is_forwarded(&request.parts) => leader,
            _ => return Err(Refusal::no_leader().into()),
        };
        let error = tokio::select! {
            biased;
            result = forward::send_to_leader(app, request.for_leader()?) => match result {
                Ok(response) => return Ok(response),
                Err(error) => error,
            },
            () = forward::wait_for_leader_change(app, &leader) => {
                anyhow::anyhow!("it lost leadership")
            }
        };
        if request.is_write() && !error.is::<NotSent>() {
            return Err(Refusal::failed("the leading master", &format!("{error:#}")).into());
        }
        if !forward::leader_changes_soon(app, &leader).await {
            let reason = format!("no response from the leading master {leader}: {error:#}");
            return Err(Refusal::Unavailable(reason).into());
        }
    }
}

/// Serves a request on the leader, and writes an audit line for a write or a denial.
async fn serve_and_audit(app: &AppContext, request: &ServiceRequest) -> Result<Response, Refusal> {
    // A scheduler may require a principal even if the master's reads do not.
    let identity = ClientIdentity {
        principal: principal_for_agent(app, &request.client, &request.parts.headers),
        address: request.client.address,
    };
    let start_audit = || {
        let path = request.target.split('?').next().unwrap_or_default();
        let (method, name) = (&request.parts.method, percent_encode(&request.name));
        PendingAuditRecord::new(&identity, format!("{method} /service/{name}{path}"))
    };
    let audit = request.is_write().then(start_audit);
    let result = timeout(RESPONSE_TIMEOUT, serve(app, request, &identity)).await;
    let result = result.unwrap_or_else(|_| Err(Refusal::failed("the framework", "timed out")));
    let is_denied = matches!(result, Err(Refusal::Denied(_)));
    if let Some(audit) = audit.or_else(|| is_denied.then(start_audit)) {
        audit.finish(match &result {
            Ok(it) if it.status().as_u16() < 400 => Ok(()),
            Ok(it) => Err(it.status().canonical_reason().unwrap_or_default()),
            Err(refusal) => Err(refusal.parts().2),
        });
    }
    result
}

async fn serve(
    app: &AppContext,
    request: &ServiceRequest,
    identity: &ClientIdentity,
) -> Result<Response, Refusal> {
    let (name, pins) = (&request.name, &app.settings.flags.gateway_services);
    let view = app.snapshot().await.map_err(|_| Refusal::no_leader())?;
    let frameworks = view.state().frameworks().map(|it| &**it.1);
    let found = names::resolve(frameworks, pins, name);
    let found =
        found.filter(|(it, _)| app.approver(&request.client).can_view_framework(&it.user()));
    let (Service { record, .. }, base_path) = found.ok_or_else(|| {
        Refusal::Unknown(format!(
            "no framework named {name:?} is registered and visible to you: start it, or check the \
             masters' --gateway_services and the ACL 'view_frameworks'"
        ))
    })?;
    // A request may wait for seconds, and must not keep a whole snapshot alive meanwhile.
    let record = record.clone();
    drop(view);
    let service = Service::new(&record);
    let kind = service.kind();
    if kind != Kind::Other
        && is_browser_navigation(&request.parts)
        && let Some(page) = paths::console_page(&request.parts.uri, kind.as_str(), &request.target)
    {
        return Ok(respond::redirect(&page));
    }
    let prefix = format!("/service/{}", percent_encode(name));
    let (path, query) = (request.parts.uri.path(), request.target.strip_prefix('/'));
    if let Some(query) = query.filter(|it| it.is_empty() || it.starts_with('?'))
        && !path.ends_with('/')
        && is_browser_navigation(&request.parts)
    {
        // Without the slash, a page's relative links would leave the prefix.
        return Ok(respond::redirect(&format!("{prefix}/{query}")));
    }
    let policy = access::Policy::current(app);
    let caller = policy.caller(identity, &service);
    let (upstream, base) = match kind {
        Kind::Other => {
            let base = web_server::base_url(app, &service)?;
            policy.check_web_request(&caller, &service, request.is_write())?;
            (web_server::send(app, &base, request).await?, base)
        }
        _ => {
            let base = parse_uri(format!("http://scheduler{base_path}"))?;
            let uri = parse_uri(format!("http://scheduler{base_path}{}", request.target))?;
            let sent = tunnels::send(app, &service, &caller, &uri, request).await?;
            if let Some(refusal) = sent.0.headers().get(tunnel::REFUSAL_HEADER) {
                return Err(policy.refusal(identity, &service, refusal == tunnel::NO_ACCOUNT));
            }
            (sent, base)
        }
    };
    let rewrite = |it: &str| paths::rewrite_location(it, &base, &prefix, &request.target);
    Ok(client_response(upstream, kind, rewrite))
}

fn is_browser_navigation(parts: &Parts) -> bool {
    let accept = parts.headers.get(header::ACCEPT);
    let accept = accept.and_then(|it| it.to_str().ok()).unwrap_or_default();
    parts.method == Method::GET && accept.contains("text/html")
}

/// Converts a framework's response into one that is safe to serve from the master's origin.
fn client_response(
    upstream: Upstream,
    kind: Kind,
    rewrite_location: impl Fn(&str) -> Option<String>,
) -> Response {
    let (upstream, permit) = upstream;
    let (parts, body) = upstream.into_parts();
    let chunks = Body::new(body).into_data_stream().inspect(move |_| {
        // The permit is held for as long as the body.
        let _ = &permit;
    });
    let mut response = Response::new(Body::from_stream(chunks));
    *response.status_mut() = match parts.status {
        // The master's credentials are never passed on, so logging in again would not help.
        StatusCode::UNAUTHORIZED => StatusCode::FORBIDDEN,
        status if status.is_informational() => StatusCode::BAD_GATEWAY,
        status => status,
    };
    *response.headers_mut() = headers::for_client(&parts.headers, kind == Kind::Other);
    let location = parts.headers.get(header::LOCATION);
    let location = location.and_then(|it| rewrite_location(it.to_str().ok()?));
    if let Some(location) = location.and_then(|it| HeaderValue::try_from(it).ok()) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    set_outcome(&mut response, "forwarded");
    response
}
