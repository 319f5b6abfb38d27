//! Forwards a request to the `webui_url` of a framework that is not a built-in scheduler.
//!
//! The framework chooses that URL, so the master resolves it once, checks every address against
//! `--gateway_networks`, connects to a checked address and follows no redirect.

use super::{Refusal, ServiceRequest, Upstream, names::Service, parse_uri};
use crate::api::context::AppContext;
use http::{HeaderValue, Uri, header};
use hyper_util::rt::TokioIo;
use std::{net::SocketAddr, time::Duration};
use tepui_service::auth::shares::NoSlot;
use tokio::{net::TcpStream, time::timeout};

/// Maximum number of concurrent requests, each of which has its own connection.
pub(super) const MAX_REQUESTS: u64 = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the framework's `webui_url`, if the master may forward to such URLs.
pub(super) fn base_url(app: &AppContext, service: &Service<'_>) -> Result<Uri, Refusal> {
    let name = service.name;
    if app.settings.flags.gateway_networks.0.is_empty() {
        return Err(Refusal::Denied(format!(
            "{name:?} is not a built-in scheduler of this release: open its web UI directly, or \
             set --gateway_networks on the masters to let them forward to its webui_url"
        )));
    }
    let url = service.webui_url().and_then(|it| it.parse::<Uri>().ok());
    let url = url.filter(|it| {
        let has_plain_host = it.authority().is_some_and(|it| !it.as_str().contains('@'));
        it.scheme_str() == Some("http") && has_plain_host
    });
    url.ok_or_else(|| {
        Refusal::Denied(format!(
            "{name:?} has no webui_url of the form http://HOST:PORT/PATH; open its web UI directly"
        ))
    })
}

/// Returns whether a master listens on `port`. The port alone decides, because a host can have any
/// number of addresses.
fn is_master_port(app: &AppContext, port: u16) -> bool {
    let suffix = format!(":{port}");
    let leadership = app.leadership.borrow();
    [app.gateway.own_port, app.settings.raft_listen.port()].contains(&port)
        || leadership.masters.iter().any(|it| it.ends_with(&suffix))
}

async fn connect(app: &AppContext, base: &Uri) -> Result<TcpStream, Refusal> {
    let host = base.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = base.port_u16().unwrap_or(80);
    if is_master_port(app, port) {
        return Err(Refusal::Denied(format!(
            "the webui_url {base} has the port of a master; give the framework another port"
        )));
    }
    let unreachable = |error| Refusal::Unavailable(format!("cannot connect to {base}: {error}"));
    let addresses = tokio::net::lookup_host((host, port)).await;
    let addresses: Vec<SocketAddr> = addresses.map_err(unreachable)?.collect();
    let networks = &app.settings.flags.gateway_networks;
    if !addresses.iter().all(|it| networks.contains(it.ip())) {
        return Err(Refusal::Denied(format!(
            "the webui_url {base} has an address outside the masters' --gateway_networks; add its \
             network there, or open it directly"
        )));
    }
    let connected = TcpStream::connect(&addresses[..]).await;
    connected.map_err(unreachable)
}

/// Sends a request, without identity or credentials, to the web server at `base`.
pub(super) async fn send(
    app: &AppContext,
    base: &Uri,
    request: &ServiceRequest,
) -> Result<Upstream, Refusal> {
    let slot = app.acquire(
        &app.gateway.web_server_slots,
        request.client.principal.as_ref(),
    );
    let slot = slot.map_err(|refusal| match refusal {
        NoSlot::Share(_) => Refusal::TooMany(refusal.to_string()),
        NoSlot::Full { .. } => Refusal::Unavailable(refusal.to_string()),
    })?;
    let base_path = base.path().trim_end_matches('/');
    let mut outgoing = request.for_framework(&parse_uri(format!("{base_path}{}", request.target))?);
    let host = base
        .authority()
        .map(|it| HeaderValue::try_from(it.as_str()));
    if let Some(Ok(host)) = host {
        outgoing.headers_mut().insert(header::HOST, host);
    }
    let socket = timeout(CONNECT_TIMEOUT, connect(app, base)).await;
    let socket = socket
        .map_err(|_| Refusal::Unavailable(format!("cannot connect to {base}: timed out")))??;
    let failed = |error: hyper::Error| Refusal::failed(&base.to_string(), &error.to_string());
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await;
    let (mut sender, connection) = handshake.map_err(failed)?;
    // The connection ends when the response has been read or dropped.
    tokio::spawn(connection);
    let response = sender.send_request(outgoing).await.map_err(failed)?;
    Ok((response, Box::new(slot)))
}
